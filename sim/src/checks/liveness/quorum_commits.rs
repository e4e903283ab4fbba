//! `QuorumCommits`: even during faults, a healthy quorum elects a leader and commits, and a healthy member
//! catches up with it. A stall that misses its deadline begins the recovery test.
//!
//! Progress is required while every configuration that may be in force has a healthy quorum, and
//! while the leader is available, even if its followers could not elect it again. The election deadline
//! restarts when a fault hits the server that the voters are electing, and with all progress that
//! [`crate::model::stalled`] defines. A learner's deadline also restarts if the writes have exceeded
//! the leader's backlog limit; see `RetainedHistory`.
//!
//! A slow network is no excuse, but its deadline is measured in round trips.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::model::cluster::ClusterModel;
use crate::model::health::slow_network::SlowPeriod;
use crate::model::observation::{FactKind, Observation};
use crate::model::stalled::{Stall, Stuck};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::deadline::Deadline;
use crate::setup::exemption::ExemptionSet;
use crate::setup::time_bounds::STALL_ELECTIONS;
use gamekeeper_reports::rundir::{Evidence, seconds};

/// The round trips within which a write commits on a slow network. An election takes about ten, its
/// first attempt may be abandoned, and the suspicion before it and the commit take two each.
const ROUND_TRIPS_PER_COMMIT_MAX: u64 = 24;

#[derive(Default)]
struct QuorumCommits {
    /// The last tick at which the ensemble had a leader without outstanding proposals.
    idle_ns: u64,
}

inventory::submit!(Registration::new::<QuorumCommits>(
    &[Invariant::QuorumCommits],
    Lifetime::Run,
    &[FactKind::Tick]
));

impl Check for QuorumCommits {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let now_ns = seen.at_ns;
        let health = model.health();
        if model.servers().leader().is_some() && model.progress().outstanding_since_ns().is_none() {
            self.idle_ns = now_ns;
        } else if let Some(period) = &health.slow_network.period {
            self.check_slow_network(now_ns, period, model, findings);
        }
        let deadline = |stall: Stall| {
            let start = Deadline::after("the last progress or fault", stall.since_ns);
            health.bounds.plus_elections(start, STALL_ELECTIONS)
        };
        if let Some(mut stall) = model.stalled().quorum {
            stall.exemptions = stall.exemptions | health.bounds.progress_exemption();
            judge(stall, deadline(stall), now_ns, model, findings, || {
                let members = Vec::from_iter(health.quorum.members.keys().map(|id| id.0));
                let reason = if members.is_empty() {
                    "a healthy quorum followed the leader".into()
                } else {
                    format!("the voters {members:?} were a healthy quorum")
                };
                describe_gap(stall.since_ns, now_ns, &reason)
            });
        }
        for (&id, &(mut stall)) in &model.stalled().learners {
            stall.exemptions = stall.exemptions
                | health.bounds.timing_exemption()
                | findings.outside(Scope::FaultModel);
            judge(stall, deadline(stall), now_ns, model, findings, || {
                model.source(id, now_ns).cite(format!(
                    "has not caught up, although it and its leader have been healthy since {}",
                    seconds(health.learners.all[&id].since_ns)
                ))
            });
        }
    }
}

fn judge(
    stall: Stall,
    deadline: Deadline,
    now_ns: u64,
    model: &ClusterModel,
    findings: &mut Findings,
    describe: impl FnOnce() -> Evidence,
) {
    let is_in_time = now_ns < deadline.due_ns();
    if !is_in_time && stall.exemptions == ExemptionSet::NONE {
        findings.add_overdue_stall(stall.stuck);
    }
    findings.require_unless(
        Invariant::QuorumCommits,
        stall.exemptions,
        is_in_time,
        || {
            let records = vec![
                describe(),
                Evidence::stall(stall.since_ns),
                deadline.explain(),
            ];
            with_cluster_state(records, model, &[])
        },
    );
}

fn describe_gap(from_ns: u64, to_ns: u64, although: &str) -> Evidence {
    let [from, to] = [from_ns, to_ns].map(seconds);
    format!("from {from} to {to} nothing was committed, although {although}").into()
}

impl QuorumCommits {
    fn check_slow_network(
        &self,
        now_ns: u64,
        period: &SlowPeriod,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let committed_ns = model
            .progress()
            .delivered_by
            .map_or(0, |delivery| delivery.at_ns);
        let since_ns = period.since_ns.max(self.idle_ns).max(committed_ns);
        let deadline = Deadline::after("the last progress or change of the network", since_ns)
            .plus_ns(
                "24 round trips",
                ROUND_TRIPS_PER_COMMIT_MAX * period.round_trip_ns,
            )
            .plus_ns(
                "a request on the usual network",
                model.health().bounds.request_ns,
            );
        let stall = Stall {
            stuck: Stuck::Quorum,
            since_ns,
            exemptions: ExemptionSet::NONE,
        };
        judge(stall, deadline, now_ns, model, findings, || {
            let reason = format!("round trips took at most {}", seconds(period.round_trip_ns));
            describe_gap(since_ns, now_ns, &reason)
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::model::observation::Fact;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{
        DiskDone, DiskToken, DiskValue, Event, Limit, Offender, ServerId, Zxid,
    };
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::server::Input;
    use gamekeeper_runner::nemesis::LinkFault;
    use gamekeeper_runner::plan::{Fault, Target};

    #[test]
    fn healthy_quorum_must_elect_a_leader() {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.event(3, established(1, Zxid::ZERO));
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 2)] {
            script
                .machine(from)
                .links
                .insert((to, LinkFault::PartitionedTo));
        }
        script.machine(1).works = false;
        script.wait_s(600);
        script.assert_exempt(Invariant::QuorumCommits, Exemption::NoHealthyQuorum);
        script.machine(1).works = true;
        script.wait_s(2);
        script.assert_holds(Invariant::QuorumCommits);
        script.wait_s(600);
        script.assert_violates(Invariant::QuorumCommits);
    }

    #[test]
    fn growing_sole_voter_may_wait_only_until_the_new_voter_has_its_list() {
        let growing = |updated: &[u16]| {
            let mut script = Script::checking_in(Invariant::QuorumCommits, |scenario| {
                scenario.cluster.voters = 1;
                scenario.cluster.spares = 1;
                scenario.settings.operator.reconfig_enabled = false;
            });
            script.event(1, established(1, Zxid::ZERO));
            script.deploy(|deployment| {
                deployment.desired.voters.insert(ServerId(2));
                for id in updated {
                    deployment.update_file(ServerId(*id));
                }
            });
            script
        };
        let mut script = growing(&[1]);
        script.wait_s(600);
        script.assert_exempt(Invariant::QuorumCommits, Exemption::GrowingSoleVoter);

        let mut script = growing(&[1, 2]);
        script.wait_s(600);
        script.assert_violates(Invariant::QuorumCommits);

        // Until its own file changes, the sole voter needs no other server.
        let mut script = growing(&[2]);
        script.machine(2).works = false;
        script.wait_s(600);
        script.assert_violates(Invariant::QuorumCommits);
    }

    #[test]
    fn leader_must_commit_its_proposals() {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.elect(1, 1, &[2]);
        script.event(1, proposed(z(1, 1), 0));
        script.wait_s(2);
        script.event(1, delivered(z(1, 1), 0));
        script.wait_s(600);
        script.assert_holds(Invariant::QuorumCommits);
        script.event(1, proposed(z(1, 2), 0));
        script.wait_s(600);
        script.assert_violates(Invariant::QuorumCommits);
    }

    #[test]
    fn leader_that_is_mostly_cut_off_may_stay_while_it_commits() {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.event(3, established(1, Zxid::ZERO));
        for (from, to) in [(1, 3), (3, 1), (2, 3), (3, 2)] {
            let cut = (to, LinkFault::PartitionedTo);
            script.machine(from).links.insert(cut);
        }
        for counter in 1..=600 {
            script.event(3, proposed(z(1, counter), 0));
            script.event(3, delivered(z(1, counter), 0));
            script.wait_s(1);
        }
        script.assert_holds(Invariant::QuorumCommits);
        script.wait_s(600);
        script.assert_violates(Invariant::QuorumCommits);
    }

    #[test]
    fn links_that_cannot_carry_a_write_within_the_deadline_are_an_excuse() {
        let stall = |bytes_per_s| {
            let mut script = Script::checking_in(Invariant::QuorumCommits, |scenario| {
                scenario.settings.peer_links.bytes_per_s = bytes_per_s;
                scenario.settings.workloads[0].value_bytes_max = 900_000;
            });
            script.elect(1, 1, &[2, 3]);
            script.event(1, proposed(z(1, 1), 0));
            script.wait_s(600);
            script
        };
        stall(20_000).assert_exempt(Invariant::QuorumCommits, Exemption::TimingConditions);
        stall(1_000_000_000).assert_violates(Invariant::QuorumCommits);
    }

    /// A proposal is outstanding while server 2 synchronises, and `progress` happens every 10 s.
    fn synchronises(is_needed: bool, progress: impl Fn(&mut Script)) -> Script {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.elect(1, 1, &[3]);
        script.machine(3).works = !is_needed;
        script.link(2, 1);
        begin_transfer(&mut script);
        script.event(1, proposed(z(1, 1), 0));
        for _ in 0..60 {
            script.wait_s(10);
            progress(&mut script);
        }
        script
    }

    fn begin_election(script: &mut Script) {
        let leader = ServerId(1);
        script.event(2, Event::Role(Role::Electing { leader }));
    }

    fn begin_transfer(script: &mut Script) {
        begin_election(script);
        script.receive(2, 1, &Message::SnapBegin { zxid: z(1, 0) });
    }

    fn receive_chunk(script: &mut Script) {
        script.receive(2, 1, &Message::SnapChunk(vec![0].into()));
    }

    #[test]
    fn transfer_is_progress_only_if_the_quorum_needs_its_voter() {
        synchronises(true, receive_chunk).assert_holds(Invariant::QuorumCommits);
        synchronises(false, receive_chunk).assert_violates(Invariant::QuorumCommits);
    }

    #[test]
    fn transfer_that_stalls_repeats_or_was_abandoned_is_no_progress() {
        let stall = |_: &mut Script| ();
        let repeat = |script: &mut Script| {
            begin_transfer(script);
            script.wait_s(2);
            receive_chunk(script);
        };
        let abandon = |script: &mut Script| {
            begin_election(script);
            let token = DiskToken(1);
            let result = Ok(DiskValue::Done);
            script.step(2, Input::Disk(DiskDone { token, result }), &[]);
        };
        for progress in [stall, repeat, abandon] {
            synchronises(true, progress).assert_violates(Invariant::QuorumCommits);
        }
    }

    #[test]
    fn only_an_overdue_stall_begins_the_recovery_test() {
        let overdue = |script: Script| script.findings().overdue_stall();
        assert_eq!(overdue(synchronises(true, receive_chunk)), None);
        assert_eq!(
            overdue(synchronises(false, receive_chunk)),
            Some(Stuck::Quorum)
        );
        assert_eq!(overdue(rejoins(|_| ())), Some(Stuck::Learner));
        let has_fault = |script: &mut Script| script.machine(2).works = false;
        assert_eq!(overdue(rejoins(has_fault)), None);
    }

    #[test]
    fn nothing_is_due_during_the_recovery_test() {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.report(Fact::RecoveryTestBegan(&Default::default()));
        script.wait_s(600);
        script.assert_exempt(Invariant::QuorumCommits, Exemption::RecoveryTest);
    }

    #[test]
    fn leader_must_commit_although_its_followers_are_partitioned_from_each_other() {
        let stalls = |followers: &[u16]| {
            let mut script = Script::checking_in(Invariant::QuorumCommits, |scenario| {
                scenario.cluster.voters = 4
            });
            script.elect(1, 1, followers);
            script.machine(4).works = false;
            script
                .machine(2)
                .links
                .insert((3, LinkFault::PartitionedTo));
            script
                .machine(3)
                .links
                .insert((2, LinkFault::PartitionedFrom));
            script.event(1, proposed(z(1, 1), 0));
            script.wait_s(600);
            script
        };
        stalls(&[2, 3]).assert_violates(Invariant::QuorumCommits);
        stalls(&[2, 4]).assert_exempt(Invariant::QuorumCommits, Exemption::NoHealthyQuorum);
    }

    #[test]
    fn jitter_is_an_excuse_only_beyond_a_third_of_sync_limit_or_with_another_fault() {
        let stall = |extra_ms, other: Option<Fault>, seconds| {
            let mut script = Script::checking(Invariant::QuorumCommits);
            script.settle();
            script.add_jitter(extra_ms);
            if let Some(fault) = other {
                script.inject(2, fault, 1);
            }
            script.event(1, proposed(z(1, 1), 0));
            script.wait_s(seconds);
            script
        };
        stall(700, None, 67).assert_holds(Invariant::QuorumCommits);
        stall(700, None, 90).assert_violates(Invariant::QuorumCommits);
        let target = Target::Server(2);
        for script in [
            stall(850, None, 600),
            stall(700, Some(Fault::Pause { target }), 600),
        ] {
            script.assert_exempt(Invariant::QuorumCommits, Exemption::NoHealthyQuorum);
        }
    }

    /// Server 2 begins to synchronise but never serves, and `progress` happens every 10 s.
    fn rejoins(progress: impl Fn(&mut Script)) -> Script {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.restart(1, |config, _| config.zab.limits.sync_backlog_bytes = 1);
        script.elect(1, 1, &[3]);
        script.open_session(1, SESSION, 30_000);
        script.event(2, Event::Role(Role::Looking));
        script.link(2, 1);
        begin_snapshot(&mut script);
        for _ in 0..60 {
            progress(&mut script);
            script.wait_s(10);
        }
        script
    }

    fn begin_snapshot(script: &mut Script) {
        script.receive(2, 1, &Message::SnapBegin { zxid: z(1, 1) });
    }

    #[test]
    fn transfer_to_a_learner_may_be_long_but_may_not_stall_or_repeat() {
        let chunk = Message::SnapChunk(vec![0].into());
        rejoins(|script| script.receive(2, 1, &chunk)).assert_holds(Invariant::QuorumCommits);
        rejoins(|_| ()).assert_violates(Invariant::QuorumCommits);
        rejoins(begin_snapshot).assert_violates(Invariant::QuorumCommits);
    }

    #[test]
    fn learner_with_a_fault_is_exempt() {
        rejoins(|script| script.machine(2).works = false)
            .assert_exempt(Invariant::QuorumCommits, Exemption::Unavailable);
    }

    #[test]
    fn overload_restarts_the_deadline() {
        let dropped = [Limit::LearnerBacklog.exceeded_by(Offender::Peer(ServerId(2)))];
        rejoins(|script| script.emit(1, &dropped)).assert_holds(Invariant::QuorumCommits);
    }

    #[test]
    fn operator_is_an_excuse_only_while_an_action_may_keep_the_server_out() {
        let during_action = |moving| {
            rejoins(|script| {
                script.world.is_operator_busy = true;
                script.deploy(|deployment| deployment.moving = moving);
            })
        };
        during_action(None).assert_violates(Invariant::QuorumCommits);
        during_action(Some(ServerId(2)))
            .assert_exempt(Invariant::QuorumCommits, Exemption::OperatorAction);
    }
}
