//! The servers that are healthy and connected with a healthy leader. Such a server is *settled* once it
//! has served for as long as an election may take.

use super::machines::Machines;
use crate::model::observation::Tick;
use crate::model::servers::{ServerModel, Servers};
use crate::model::voter_sets::Voters;
use crate::setup::time_bounds::TimeBounds;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Epoch, ServerId};
use std::collections::BTreeMap;
use std::mem::take;

#[derive(Default)]
pub struct HealthyLearners {
    /// Includes the leader.
    pub all: BTreeMap<ServerId, HealthyLearner>,
    /// The settled servers, each with the epoch of its leader.
    pub settled: BTreeMap<ServerId, Epoch>,
}

#[derive(Clone, Copy, PartialEq)]
pub struct HealthyLearner {
    pub interval: Interval,
    pub since_ns: u64,
    /// The server may be unable to join until the operator has finished.
    pub awaits_operator: bool,
}

/// Identifies an interval in which a server and its leader are healthy and connected.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Interval {
    epoch: Epoch,
    process: u32,
    /// How often the connections of the two servers have been broken.
    breaks: u64,
    overloads: u64,
    /// The server serves in `epoch`.
    pub serves: bool,
}

impl HealthyLearners {
    pub(super) fn tick(
        &mut self,
        now_ns: u64,
        tick: &Tick,
        bounds: &TimeBounds,
        machines: &Machines,
        servers: &Servers,
        voters: Voters<'_>,
    ) {
        let mut before = take(&mut self.all);
        self.settled.clear();
        let may_settle = bounds.meets_conditions && !voters.ensembles.is_rolled_back;
        for server in servers
            .iter()
            .filter(|server| !voters.ensembles.is_in_other_ensemble(server.id))
        {
            let Some(interval) = interval_of(server, machines, servers) else {
                continue;
            };
            let awaits_operator = tick.is_operator_busy && may_be_kept_out(server, servers, voters);
            let may_wait = awaits_operator || !voters.deployment.desired.contains(server.id);
            let lasts = |learner: &HealthyLearner| {
                learner.interval == interval && (interval.serves || !may_wait)
            };
            let mut learner = before
                .remove(&server.id)
                .filter(lasts)
                .unwrap_or(HealthyLearner {
                    interval,
                    since_ns: now_ns,
                    awaits_operator,
                });
            learner.awaits_operator = awaits_operator;
            // A disk that is nearly full delays the log without being a fault.
            if may_settle
                && interval.serves
                && now_ns >= learner.since_ns + bounds.election_ns
                && !server.disk.was_limited
            {
                self.settled.insert(server.id, interval.epoch);
            }
            self.all.insert(server.id, learner);
        }
    }
}

/// True if an unfinished action may keep a server from joining: it has not been added yet, some file
/// has a wrong address or creates another ensemble, or its disk or the leader's is nearly full.
fn may_be_kept_out(server: &ServerModel, servers: &Servers, voters: Voters<'_>) -> bool {
    let is_low = |id: ServerId| servers[id].process.io.is_limited();
    !voters.is_member(server.id)
        || voters.deployment.moving.is_some()
        || voters.deployment.files.values().any(|file| file.is_hidden)
        || is_low(server.id)
        || servers.leader().is_some_and(is_low)
}

/// Returns `None` unless the server and the leader are healthy, and the server has no link fault.
fn interval_of(server: &ServerModel, machines: &Machines, servers: &Servers) -> Option<Interval> {
    let (leader, epoch) = servers.leadership()?;
    let serves = match server.role()? {
        Role::Recovering => return None,
        Role::Leading { epoch: own }
        | Role::Following { epoch: own, .. }
        | Role::Observing { epoch: own, .. } => own == epoch,
        Role::Looking | Role::Electing { .. } | Role::Halted => false,
    };
    let own = &machines.now[&server.id.0];
    let leaders = &machines.now[&leader.0];
    let is_healthy = own.works && leaders.works && own.links.is_empty();
    is_healthy.then_some(Interval {
        epoch,
        process: server.process.number,
        breaks: own.breaks + leaders.breaks,
        overloads: server.process.sync.overloads,
        serves,
    })
}
