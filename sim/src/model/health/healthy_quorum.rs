//! A quorum is *healthy* if its voters are running, have intact disks and normal latencies, and are
//! connected with each other. Their links to all other servers may have any fault.

use super::machines::Machines;
use crate::model::servers::Servers;
use crate::model::voter_sets::{VoterSet, Voters};
use crate::setup::exemption::{Exemption, Exemptions};
use gamekeeper_core::base::ServerId;
use std::collections::BTreeMap;
use std::mem::take;

#[derive(Default)]
pub struct HealthyQuorum {
    /// The voters of every configuration that may be in force.
    sets: Vec<VoterSet>,
    /// For each voter of the quorum, the time since which it has been healthy.
    pub members: BTreeMap<ServerId, u64>,
}

impl HealthyQuorum {
    /// True if these servers are a quorum of every configuration that may be in force.
    pub fn is_met(&self, is_available: impl Fn(ServerId) -> bool) -> bool {
        self.sets.iter().all(|set| set.is_met(&is_available))
    }

    /// Returns the time since which a quorum of the members has been healthy.
    pub fn healthy_since(&self) -> Option<u64> {
        let mut quorum_ns = 0;
        for set in &self.sets {
            let mut all: Vec<u64> = set
                .intact
                .iter()
                .filter_map(|id| self.members.get(id))
                .copied()
                .collect();
            all.sort_unstable();
            quorum_ns = quorum_ns.max(*all.get(set.needed - 1)?);
        }
        Some(quorum_ns)
    }

    pub(super) fn tick(
        &mut self,
        now_ns: u64,
        machines: &Machines,
        servers: &Servers,
        voters: Voters<'_>,
        exemptions: &mut Exemptions,
    ) {
        self.sets = voters.needed_for_progress();
        let deployment = voters.deployment;
        let working = servers.iter().filter(|server| {
            let is_in_place =
                deployment.moving != Some(server.id) && !deployment.files[&server.id].is_hidden;
            machines.now[&server.id.0].works
                && !exemptions.grant_if(!is_in_place, Exemption::Misconfigured)
                && !exemptions.grant_if(server.process.is_importing, Exemption::Importing)
                && self.sets.iter().any(|set| set.intact.contains(&server.id))
        });
        let members = self.connected_voters(working.map(|server| server.id).collect(), machines);
        let since_before = take(&mut self.members);
        for member in members {
            let is_quiet = machines.before.get(&member.0).map(|machine| machine.breaks)
                == Some(machines.now[&member.0].breaks);
            let since_ns = match since_before.get(&member) {
                Some(&since_ns) if is_quiet => since_ns,
                _ => now_ns,
            };
            self.members.insert(member, since_ns);
        }
    }

    /// The healthy voters that are connected with each other; empty if they are not a quorum. The
    /// group of the last tick is preferred, so that its deadline keeps running.
    fn connected_voters(&self, mut all: Vec<ServerId>, machines: &Machines) -> Vec<ServerId> {
        all.sort_by_key(|server| !self.members.contains_key(server));
        let grow = |first: usize| {
            let mut group: Vec<ServerId> = Vec::new();
            for server in all[first..].iter().chain(&all[..first]) {
                if group
                    .iter()
                    .all(|other| machines.are_linked(*server, *other))
                {
                    group.push(*server);
                }
            }
            group
        };
        let group = (0..all.len())
            .map(grow)
            .find(|group| self.is_met(|id| group.contains(&id)));
        group.unwrap_or_default()
    }
}
