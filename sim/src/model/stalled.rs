//! A *stall* is a time in which the ensemble commits nothing although it has no leader or has outstanding
//! proposals, or in which a running member does not serve. The plan of a storm waits for stalls, and
//! `QuorumCommits` limits how long they last.
//!
//! The size of the data is unbounded, so a transfer of the history is progress for its learner. It is
//! also progress for a quorum that needs this learner.

use super::health::HealthModel;
use super::progress::Progress;
use super::servers::Servers;
use super::voter_sets::Voters;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::event::Role;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_runner::nemesis::LinkFault;
use std::collections::{BTreeMap, BTreeSet};

/// What makes no progress in a stall.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stuck {
    Quorum,
    Learner,
}

/// The test that has followed a stall.
pub struct RecoveryTest {
    pub began_ns: u64,
    /// The servers that it does not stop.
    pub spared: BTreeSet<ServerId>,
}

#[derive(Clone, Copy)]
pub struct Stall {
    pub stuck: Stuck,
    /// The time of the last progress, or since which progress has been possible.
    pub since_ns: u64,
    /// Why the stall may last.
    pub exemptions: ExemptionSet,
}

#[derive(Default)]
pub struct Stalled {
    pub quorum: Option<Stall>,
    pub learners: BTreeMap<ServerId, Stall>,
    leaderless_since_ns: Option<u64>,
    /// When a transfer last advanced that the quorum needed.
    transferred_ns: u64,
}

impl Stalled {
    pub(super) fn tick(
        &mut self,
        now_ns: u64,
        health: &HealthModel,
        servers: &Servers,
        voters: Voters<'_>,
        progress: &Progress,
    ) {
        self.quorum = self.find_quorum_stall(now_ns, health, servers, progress);
        if let Some(stall) = &mut self.quorum {
            if let Some(healthy_ns) = health.must_commit_since() {
                let since_ns = stall.since_ns.max(healthy_ns);
                let transferred_ns = find_needed_transfer(since_ns, health, servers);
                self.transferred_ns = self.transferred_ns.max(transferred_ns.unwrap_or(0));
                stall.since_ns = since_ns.max(self.transferred_ns);
            } else {
                let excuse = voters.excuse_stall(|id| health.machines.now[&id.0].works);
                stall.exemptions = stall.exemptions | excuse.into();
            }
        }
        self.learners.clear();
        for id in voters.deployment.desired.members() {
            let sync = &servers[id].process.sync;
            let stall = match health.learners.all.get(&id) {
                Some(learner) if !learner.interval.serves => Stall {
                    stuck: Stuck::Learner,
                    since_ns: learner
                        .since_ns
                        .max(sync.last_counted_ns(learner.since_ns).end),
                    exemptions: Exemption::OperatorAction.when(learner.awaits_operator),
                },
                None if servers[id].role().is_some_and(|role| !role.serves()) => Stall {
                    stuck: Stuck::Learner,
                    since_ns: now_ns,
                    exemptions: Exemption::Unavailable.into(),
                },
                _ => continue,
            };
            self.learners.insert(id, stall);
        }
    }

    fn find_quorum_stall(
        &mut self,
        now_ns: u64,
        health: &HealthModel,
        servers: &Servers,
        progress: &Progress,
    ) -> Option<Stall> {
        let machines = &health.machines;
        let reaches_quorum = |leader: ServerId| {
            health.quorum.is_met(|voter| match servers[voter].role() {
                // A name outage does not matter here, because the follower dials the leader and is
                // already connected.
                Some(Role::Following { leader: other, .. }) if other == leader => machines
                    .link_faults(leader, voter)
                    .all(|fault| fault == LinkFault::Unresolved),
                role => role.is_some() && machines.are_linked(leader, voter),
            })
        };
        if health.availability.leader_since.is_some()
            || servers
                .iter()
                .any(|server| server.led_epoch().is_some() && reaches_quorum(server.id))
        {
            self.leaderless_since_ns = None;
            return Some(Stall {
                stuck: Stuck::Quorum,
                since_ns: progress.outstanding_since_ns()?,
                exemptions: ExemptionSet::NONE,
            });
        }
        let has_changed = |id: ServerId| machines.before.get(&id.0) != machines.now.get(&id.0);
        let is_candidate_hit = health.quorum.members.keys().any(|id| {
            matches!(servers[*id].role(), Some(Role::Electing { leader }) if has_changed(leader))
        });
        self.leaderless_since_ns.take_if(|_| is_candidate_hit);
        let leaderless_ns = *self.leaderless_since_ns.get_or_insert(now_ns);
        // A leader whose links never count as healthy can still commit whenever they work.
        let committed_ns = progress.delivered_by.map_or(0, |delivery| delivery.at_ns);
        Some(Stall {
            stuck: Stuck::Quorum,
            since_ns: leaderless_ns.max(committed_ns),
            exemptions: Exemption::CandidateHit.when(is_candidate_hit),
        })
    }
}

/// When a transfer last advanced to a voter without which the healthy voters are no quorum.
fn find_needed_transfer(stall_ns: u64, health: &HealthModel, servers: &Servers) -> Option<u64> {
    let members = &health.quorum.members;
    let is_behind = |id: ServerId| servers[id].process.sync.is_behind;
    if health
        .quorum
        .is_met(|id| members.contains_key(&id) && !is_behind(id))
    {
        return None;
    }
    // Every election has a short transfer, which its deadline already allows for.
    let long_ns = health.bounds.delays.leader_timeout_ms * NS_PER_MS;
    members
        .keys()
        .filter(|id| is_behind(**id))
        .map(|id| servers[*id].process.sync.last_counted_ns(stall_ns))
        .filter(|attempt_ns| attempt_ns.start + long_ns <= attempt_ns.end)
        .map(|attempt_ns| attempt_ns.end)
        .max()
}
