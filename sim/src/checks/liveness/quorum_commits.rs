//! `QuorumCommits`: even during faults, a healthy quorum elects a leader and commits.
//!
//! Progress is required while every configuration that may be in force has a healthy quorum, and
//! while the leader is available, even if its followers could not elect it again. The election deadline
//! restarts when a fault hits the server that the voters are electing, and with all progress that
//! [`crate::model::stalled`] defines.
//!
//! A slow network is no excuse, but its deadline is measured in round trips.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::health::slow_network::SlowPeriod;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::stalled::Stall;
use crate::record::cluster_state::with_cluster_state;
use crate::setup::deadline::Deadline;
use gamekeeper_reports::rundir::{Evidence, seconds};

/// The elections within which a healthy quorum commits: one for itself, and one for the attempts of
/// unhealthy servers, which can win while the healthy ones have penalties.
const ELECTIONS_MAX: u64 = 2;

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
    &[FactKind::Tick, FactKind::WroteAfterDivergence]
));

impl Check for QuorumCommits {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Tick(_) => self.check(seen.at_ns, model, findings),
            Fact::WroteAfterDivergence { has_committed } => {
                findings.require(Invariant::QuorumCommits, has_committed, || {
                    Evidence::from("no write was committed after the servers had diverged")
                })
            }
            _ => {}
        }
    }
}

impl QuorumCommits {
    fn check(&mut self, now_ns: u64, model: &ClusterModel, findings: &mut Findings) {
        let health = model.health();
        if model.servers().leader().is_some() && model.progress().outstanding_since_ns().is_none() {
            self.idle_ns = now_ns;
        } else if let Some(period) = &health.slow_network.period {
            self.check_slow_network(now_ns, period, model, findings);
        }
        let Some(Stall {
            since_ns,
            exemptions,
        }) = model.stalled().quorum
        else {
            return;
        };
        let records = || {
            let from = seconds(since_ns);
            let to = seconds(now_ns);
            let members = Vec::from_iter(health.quorum.members.keys().map(|id| id.0));
            let reason = if members.is_empty() {
                "a healthy quorum followed the leader".into()
            } else {
                format!("the voters {members:?} were a healthy quorum")
            };
            let what = format!("from {from} to {to} nothing was committed, although {reason}");
            let deadline = Deadline::after("the last progress or fault", since_ns);
            let deadline = health.bounds.plus_elections(deadline, ELECTIONS_MAX);
            let records = vec![what.into(), Evidence::stall(since_ns), deadline.explain()];
            with_cluster_state(records, model, &[])
        };
        let exemptions = exemptions | health.bounds.progress_exemption();
        let is_in_time = now_ns - since_ns < ELECTIONS_MAX * health.bounds.election_ns;
        findings.require_unless(Invariant::QuorumCommits, exemptions, is_in_time, records);
    }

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
        findings.require(Invariant::QuorumCommits, now_ns < deadline.due_ns(), || {
            let what = format!(
                "from {} to {} nothing was committed, although round trips took at most {}",
                seconds(since_ns),
                seconds(now_ns),
                seconds(period.round_trip_ns)
            );
            let records = vec![what.into(), Evidence::stall(since_ns), deadline.explain()];
            with_cluster_state(records, model, &[])
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{DiskDone, DiskToken, DiskValue, Event, ServerId, Zxid};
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
    fn ensemble_must_commit_after_a_divergence() {
        let mut script = Script::checking(Invariant::QuorumCommits);
        script.report(Fact::WroteAfterDivergence {
            has_committed: false,
        });
        script.assert_violates(Invariant::QuorumCommits);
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
}
