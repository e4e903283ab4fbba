//! `TimelyFailover`: if the leader crashes, freezes or is isolated while the other running voters are a
//! healthy, synchronised quorum, a new leader commits within a few leader timeouts.
//!
//! A recent fault of one voter of that quorum is no excuse. The deadline ends with the leader's fault, and
//! with any further fault of a voter.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::causes::{Cause, CauseKind};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Tick};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Epoch, Event, ServerId, Zxid};
use gamekeeper_reports::rundir::{Evidence, seconds};
use gamekeeper_runner::plan::Fault;
use std::collections::BTreeMap;

#[derive(Default)]
struct TimelyFailover {
    /// The leadership at the previous tick, and its followers without a fault.
    leadership: Option<(ServerId, Epoch)>,
    followers: BTreeMap<ServerId, Follower>,
    /// When each server was last seen as a leader, established or not.
    led_ns: BTreeMap<ServerId, u64>,
    /// The number of causes at the previous tick.
    known_causes: usize,
    failover: Option<Failover>,
}

struct Follower {
    healthy_ns: u64,
    /// What was committed at that time.
    missed: Zxid,
}

struct Failover {
    leader: ServerId,
    epoch: Epoch,
    since_ns: u64,
    /// The index of the leader's fault, whose end a waiting plan postpones.
    cause: usize,
    voters: Vec<ServerId>,
    exemptions: ExemptionSet,
}

inventory::submit!(Registration::new::<TimelyFailover>(
    &[Invariant::TimelyFailover],
    Lifetime::Run,
    &[FactKind::Event, FactKind::Tick]
));

impl Check for TimelyFailover {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let now_ns = seen.at_ns;
        match seen.fact {
            Fact::Tick(tick) => {
                self.check(now_ns, model, findings);
                let known = std::mem::replace(&mut self.known_causes, model.causes().len());
                match &model.causes()[known..] {
                    causes if causes.iter().all(spares_voters) => {}
                    [_] => self.failover = self.begin(known, model),
                    _ => self.failover = None,
                }
                self.failover
                    .take_if(|failover| failover.is_disturbed(tick, model));
                self.update(now_ns, model);
            }
            Fact::Event(Event::Delivered { .. }) => self.check(now_ns, model, findings),
            _ => {}
        }
    }
}

impl TimelyFailover {
    fn check(&mut self, now_ns: u64, model: &ClusterModel, findings: &mut Findings) {
        let Some(failover) = &self.failover else {
            return;
        };
        let until_ns = now_ns.min(model.causes()[failover.cause].healed_ns);
        let is_in_time = until_ns <= failover.since_ns + model.health().bounds.failover_ns;
        let progress = model.progress();
        let leadership = model.servers().leadership();
        let has_successor = leadership.is_some_and(|(_, epoch)| epoch > failover.epoch);
        let has_committed = progress.delivered.epoch() > failover.epoch
            || has_successor && progress.outstanding_since_ns().is_none();
        if is_in_time && !has_committed {
            return;
        }
        let records = || {
            let what = format!(
                "leader {} failed at {}, and no new leader had committed by {}, although the \
                 other voters were a healthy quorum",
                failover.leader,
                seconds(failover.since_ns),
                seconds(until_ns)
            );
            let stall = Evidence::stall(failover.since_ns);
            with_cluster_state(vec![what.into(), stall], model, &[])
        };
        let exemptions = failover.exemptions;
        findings.require_unless(Invariant::TimelyFailover, exemptions, is_in_time, records);
        self.failover = None;
    }

    /// Starts the deadline if the cause at `index` is a failure of the leader.
    fn begin(&self, index: usize, model: &ClusterModel) -> Option<Failover> {
        let cause = &model.causes()[index];
        let (leader, epoch) = self.leadership?;
        let is_failure = matches!(
            cause.kind,
            CauseKind::Fault(Fault::Kill { .. } | Fault::Pause { .. } | Fault::Isolate { .. })
        );
        if !is_failure || cause.servers != [leader.0] {
            return None;
        }
        let health = model.health();
        let bounds = &health.bounds;
        let voters = other_running_voters(leader, model);
        let is_synchronised = |voter: &ServerId| {
            let process = &model.server(*voter).process;
            self.followers.get(voter).is_some_and(|follower| {
                process.links.has_heard(leader, follower.healthy_ns)
                    && process.reported.applied.unwrap_or_default() >= follower.missed
            })
        };
        let is_forgotten =
            |fault_ns: u64| fault_ns + bounds.renewal_ns + bounds.memory_ns < cause.start_ns;
        let is_calm = |voter: ServerId| {
            self.followers
                .get(&voter)
                .is_some_and(|follower| is_forgotten(follower.healthy_ns))
        };
        let completes_quorum =
            |recent: &ServerId| health.quorum.is_met(|id| id == *recent || is_calm(id));
        let penalty_ns = u64::from(model.scenario().cluster.servers()) * bounds.election_ns;
        let may_have_penalty = |voter: &ServerId| {
            self.led_ns
                .get(voter)
                .is_some_and(|led_ns| cause.start_ns < led_ns + penalty_ns)
        };
        let is_ready = voters.iter().all(is_synchronised)
            && voters.iter().any(completes_quorum)
            && !voters.iter().any(may_have_penalty);
        Some(Failover {
            leader,
            epoch,
            since_ns: cause.start_ns,
            cause: index,
            voters,
            exemptions: bounds.timing_exemption() | Exemption::RecentFault.when(!is_ready),
        })
    }

    fn update(&mut self, now_ns: u64, model: &ClusterModel) {
        let leadership = model.servers().leadership();
        if std::mem::replace(&mut self.leadership, leadership) != leadership {
            self.followers.clear();
        }
        for server in model.servers().iter() {
            let id = server.id;
            if server.led_epoch().is_some() || server.role() == Some(Role::Electing { leader: id })
            {
                self.led_ns.insert(id, now_ns);
            }
            let follows = leadership.is_some_and(|(leader, epoch)| {
                server.role() == Some(Role::Following { leader, epoch })
                    && model.is_healthy_pair(id, leader)
            });
            if follows {
                self.followers.entry(id).or_insert(Follower {
                    healthy_ns: now_ns,
                    missed: model.progress().delivered,
                });
            } else {
                self.followers.remove(&id);
            }
        }
    }
}

fn spares_voters(cause: &Cause) -> bool {
    let is_voter = |server: &u16| cause.voters.contains(server);
    matches!(cause.kind, CauseKind::Fault(Fault::WallJump { .. }))
        || !cause.servers.is_empty() && !cause.servers.iter().any(is_voter)
}

impl Failover {
    /// True unless the same voters still run, as a healthy quorum.
    fn is_disturbed(&self, tick: &Tick, model: &ClusterModel) -> bool {
        let is_connected = |a: &ServerId| self.voters.iter().all(|b| model.is_healthy_pair(*a, *b));
        tick.is_operator_busy
            || self.voters != other_running_voters(self.leader, model)
            || !self.voters.iter().all(is_connected)
            || !model.health().quorum.is_met(|id| self.voters.contains(&id))
    }
}

fn other_running_voters(leader: ServerId, model: &ClusterModel) -> Vec<ServerId> {
    let voters = model.deployment().desired.voter_ids();
    voters
        .into_iter()
        .map(ServerId)
        .filter(|id| *id != leader && model.server(*id).role().is_some())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Mono;
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_runner::plan::Target;

    /// Freezes the leader shortly after a fault of these followers, and replaces it after some time.
    fn fail_over(recent: &[u16], seconds: u64) -> Script {
        let mut script = Script::checking(Invariant::TimelyFailover);
        script.settle();
        for id in recent {
            script.isolate_for_s(*id, 2);
        }
        script.wait_s(3);
        let ping = Message::Ping {
            round: 1,
            sent: Mono(0),
            has_lost_quorum: false,
        };
        script.receive(2, 1, &ping);
        script.receive(3, 1, &ping);
        let target = Target::Leader;
        script.inject(1, Fault::Pause { target }, 60);
        script.machine(1).works = false;
        script.tick();
        script.wait_s(seconds);
        script.elect(2, 2, &[3]);
        script.tick();
        script
    }

    #[test]
    fn only_recent_faults_of_several_followers_excuse_a_slow_failover() {
        fail_over(&[], 2).assert_holds(Invariant::TimelyFailover);
        fail_over(&[], 5).assert_violates(Invariant::TimelyFailover);
        fail_over(&[2], 5).assert_violates(Invariant::TimelyFailover);
        fail_over(&[2, 3], 5).assert_exempt(Invariant::TimelyFailover, Exemption::RecentFault);
    }
}
