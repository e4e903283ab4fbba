//! `TimelyFailover`: if the leader of an episode crashes, freezes or is isolated while the other running
//! voters are a connected, synchronised quorum, a new leader commits within a few leader timeouts.
//!
//! Each such fault is one occasion. Earlier delays or restarts of one voter of that quorum are no excuse.

use super::client_view::{causes_at, faults_end_ns};
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::causes::{Cause, CauseKind, Severity};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::servers::ServerModel;
use crate::record::cluster_state::with_cluster_state;
use crate::scenario::Kind;
use crate::setup::deadline::Deadline;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{Epoch, ServerId};
use gamekeeper_reports::rundir::{Evidence, seconds};
use gamekeeper_runner::plan::Fault;

#[derive(Default)]
struct TimelyFailover {
    /// The leadership at the previous tick. A killed leader has lost its role before its fault is reported.
    leadership: Option<(ServerId, Epoch)>,
    failover: Option<Failover>,
}

struct Failover {
    leader: ServerId,
    epoch: Epoch,
    /// The index of the leader's fault among the causes.
    cause: usize,
}

inventory::submit!(Registration::new::<TimelyFailover>(
    &[Invariant::TimelyFailover],
    Lifetime::Run,
    &[FactKind::FaultInjected, FactKind::Event, FactKind::Tick]
));

impl Check for TimelyFailover {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if model.scenario().settings.kind != Kind::Episode {
            return;
        }
        self.failover
            .take_if(|failover| failover.conclude(seen.at_ns, model, findings));
        match seen.fact {
            Fact::Tick(_) => self.leadership = model.servers().leadership(),
            Fact::FaultInjected(injected) => {
                if let Some((leader, epoch)) = self.leadership
                    && let Fault::Kill { .. } | Fault::Pause { .. } | Fault::Isolate { .. } =
                        injected.fault
                    && injected.servers == [leader.0]
                {
                    let cause = model.causes().len() - 1;
                    let failover = Failover {
                        leader,
                        epoch,
                        cause,
                    };
                    match failover.excuse(model) {
                        ExemptionSet::NONE => self.failover = Some(failover),
                        exemptions => findings.count(Invariant::TimelyFailover, exemptions),
                    }
                }
            }
            _ => {}
        }
    }
}

impl Failover {
    /// Why the state in which the leader has failed allows a slow failover.
    fn excuse(&self, model: &ClusterModel) -> ExemptionSet {
        let scenario = model.scenario();
        let failure = &model.causes()[self.cause];
        let earlier = causes_at(scenario, &model.causes()[..self.cause], failure.start_ns, 0);
        let established_ns = model.sessions().tenures[&self.epoch].established_ns;
        // A fault of this leader, or of an earlier one, may have raised the timeouts of all voters.
        let spares_leaders = |cause: &&Cause| {
            let is_restart = matches!(
                cause.kind,
                CauseKind::Fault(Fault::Kill { .. } | Fault::Terminate { .. })
            );
            cause.kind == CauseKind::Bootstrap
                || (is_restart || cause.severity() == Severity::Delay)
                    && established_ns < cause.start_ns
                    && !cause.may_affect(self.leader.0)
        };
        let recovered_ns = |id: ServerId| {
            let own = earlier.iter().filter(|cause| cause.may_affect(id.0));
            own.map(|cause| cause.end_ns).max()
        };
        let mut voters = Vec::from_iter(failure.voters.iter().copied().map(ServerId));
        voters.retain(|id| *id != self.leader && model.server(*id).role().is_some());
        let is_calm = |id| voters.contains(&id) && recovered_ns(id).is_none();
        let quorum = &model.health().quorum;
        let completes_quorum = |recent: &ServerId| quorum.is_met(|id| id == *recent || is_calm(id));
        // Each link recovers from a partition on its own, with the next retransmission of TCP.
        let has_reconnected = |id: ServerId, peer: ServerId| {
            let links = &model.server(id).process.links;
            let since_ns = recovered_ns(id).max(recovered_ns(peer));
            since_ns.is_none_or(|since_ns| links.is_connected(peer, since_ns))
        };
        let is_ready = |id: &ServerId| {
            let voter = model.server(*id);
            let mut peers = voters.iter().filter(|peer| *peer != id);
            self.has_caught_up(voter, recovered_ns(*id).unwrap_or(0), model)
                && peers.all(|peer| has_reconnected(*id, *peer))
                && !may_have_penalty(voter, failure.start_ns, model)
        };
        Exemption::OverlappingFaults.when(!earlier.iter().all(spares_leaders))
            | Exemption::TooFewVoters.when(failure.voters.len() < 3)
            | Exemption::RecentFault
                .when(!voters.iter().any(completes_quorum) || !voters.iter().all(is_ready))
            | Exemption::AfterFaults.when(failure.start_ns >= faults_end_ns(model))
    }

    /// True if a voter follows the leader again, and has applied what it missed until `recovered_ns`.
    fn has_caught_up(&self, voter: &ServerModel, recovered_ns: u64, model: &ClusterModel) -> bool {
        let applied = voter.process.reported.applied.unwrap_or_default();
        let missing = model.log().next_after(applied);
        voter.leadership() == Some((self.leader, self.epoch))
            && voter.process.links.has_heard(self.leader, recovered_ns)
            && missing.is_none_or(|commit| commit.at_ns >= recovered_ns)
    }

    /// Judges the failover if it is complete, overdue or disturbed. Returns false if it is none of these.
    fn conclude(&self, now_ns: u64, model: &ClusterModel, findings: &mut Findings) -> bool {
        let failure = &model.causes()[self.cause];
        let deadline_ns = failure.start_ns + model.health().bounds.failover_ns;
        let overlaps = |(index, other): (usize, &Cause)| {
            // The quorum was chosen without the servers that stay down.
            let stays_down = matches!(other.kind, CauseKind::Fault(Fault::Kill { .. }))
                && index < self.cause
                && other.healed_ns > deadline_ns;
            let is_active = other.start_ns <= deadline_ns && failure.start_ns <= other.end_ns;
            index != self.cause && is_active && !stays_down
        };
        let is_disturbed = model.causes().iter().enumerate().any(overlaps);
        let progress = model.progress();
        let leadership = model.servers().leadership();
        let has_successor = leadership.is_some_and(|(_, epoch)| epoch > self.epoch);
        let has_committed = progress.delivered.epoch() > self.epoch
            || has_successor && progress.outstanding_since_ns().is_none();
        let is_in_time = now_ns <= deadline_ns;
        if is_in_time && !has_committed && !is_disturbed {
            return false;
        }
        let healed_ns = failure.healed_ns.min(faults_end_ns(model));
        let exemptions = Exemption::OverlappingFaults.when(is_disturbed)
            | Exemption::ShortFault.when(!is_in_time && healed_ns <= deadline_ns);
        findings.require_unless(Invariant::TimelyFailover, exemptions, is_in_time, || {
            let what = format!(
                "leader {} failed at {}, and no new leader had committed by {}, although the \
                 other voters were a healthy quorum",
                self.leader,
                seconds(failure.start_ns),
                seconds(deadline_ns)
            );
            let stall = Evidence::stall(failure.start_ns);
            let deadline = Deadline::after("the fault", failure.start_ns);
            let deadline = model.health().bounds.plus_failover(deadline);
            with_cluster_state(vec![what.into(), stall, deadline.explain()], model, &[])
        });
        true
    }
}

/// True if the voter's process may have failed as a leader, too recently for every server to have had
/// an election since.
fn may_have_penalty(voter: &ServerModel, now_ns: u64, model: &ClusterModel) -> bool {
    let servers = u64::from(model.scenario().cluster.servers());
    let penalty_ns = servers * model.health().bounds.election_ns;
    let led_ns = voter.process.reported.led_ns;
    led_ns.is_some_and(|led_ns| now_ns < led_ns + penalty_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::promises::testing::settled_episode;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{Event, LinkId, LinkKind};
    use gamekeeper_core::replication::zab::status::PeerState;
    use gamekeeper_core::replication::zab::wire;
    use gamekeeper_core::server::Input;
    use gamekeeper_runner::plan::{KillMode, Target};

    fn settled(voters: u16) -> Script {
        settled_episode(Invariant::TimelyFailover, voters)
    }

    /// Lets the followers hear server 1, and then freezes it.
    fn freeze_leader(script: &mut Script, followers: &[u16], for_s: u64) {
        for id in followers {
            script.hear(*id, 1);
        }
        let target = Target::Leader;
        script.inject(1, Fault::Pause { target }, for_s);
    }

    /// The ends of the election links between servers 2 and 3: the server, its peer and the link.
    const ELECTION_LINKS: [(u16, u16, LinkId); 4] = [
        (2, 3, LinkId(10)),
        (2, 3, LinkId::dialled(10)),
        (3, 2, LinkId(10)),
        (3, 2, LinkId::dialled(10)),
    ];

    /// Delivers a status on each of these links.
    fn connect(script: &mut Script, links: &[(u16, u16, LinkId)]) {
        for &(id, peer, link) in links {
            let up = Input::LinkUp {
                link,
                peer: ServerId(peer),
                kind: LinkKind::Election,
                remote: ([10, 0, 0, 1], 3888).into(),
            };
            script.step(id, up, &[]);
            let leader = ServerId(1);
            let message = wire::encode(&status_of(peer, PeerState::Following { leader }));
            script.step(id, Input::LinkMessage { link, message }, &[]);
        }
    }

    fn replace_leader(mut script: Script, after_s: u64) -> Script {
        script.wait_s(after_s);
        script.elect(2, 9, &[3]);
        script.tick();
        script
    }

    /// Freezes the leader shortly after a fault of each of these servers.
    fn fail_over(recent: &[u16], after_s: u64) -> Script {
        let mut script = settled(3);
        for id in recent {
            script.isolate_for_s(*id, 2);
        }
        script.wait_s(3);
        connect(&mut script, &ELECTION_LINKS);
        freeze_leader(&mut script, &[2, 3], 60);
        replace_leader(script, after_s)
    }

    #[test]
    fn only_recent_faults_of_the_leader_or_of_several_followers_excuse_a_slow_failover() {
        fail_over(&[], 2).assert_holds(Invariant::TimelyFailover);
        for recent in [&[][..], &[2], &[2, 2]] {
            fail_over(recent, 5).assert_violates(Invariant::TimelyFailover);
        }
        fail_over(&[2, 3], 5).assert_exempt(Invariant::TimelyFailover, Exemption::RecentFault);
        fail_over(&[1], 5).assert_exempt(Invariant::TimelyFailover, Exemption::OverlappingFaults);
    }

    #[test]
    fn follower_must_have_heard_the_leader_since_its_fault() {
        let mut script = settled(3);
        script.hear(2, 1);
        script.isolate_for_s(2, 2);
        script.wait_s(3);
        connect(&mut script, &ELECTION_LINKS);
        freeze_leader(&mut script, &[3], 60);
        replace_leader(script, 5).assert_exempt(Invariant::TimelyFailover, Exemption::RecentFault);
    }

    #[test]
    fn every_election_link_of_a_follower_must_have_recovered_from_its_fault() {
        for silent in ELECTION_LINKS {
            let mut script = settled(3);
            connect(&mut script, &ELECTION_LINKS);
            script.isolate_for_s(2, 2);
            script.wait_s(3);
            let mut recovered = ELECTION_LINKS.to_vec();
            recovered.retain(|link| *link != silent);
            connect(&mut script, &recovered);
            freeze_leader(&mut script, &[2, 3], 60);
            replace_leader(script, 5)
                .assert_exempt(Invariant::TimelyFailover, Exemption::RecentFault);
        }
    }

    #[test]
    fn former_leader_is_an_excuse_only_until_it_restarts() {
        let after_leading = |restarts| {
            let mut script = settled(3);
            script.elect(2, 2, &[1, 3]);
            script.event(2, Event::Role(Role::Looking));
            if restarts {
                script.recover(2, |_| ());
            }
            script.elect(1, 3, &[2, 3]);
            script.wait_s(40);
            freeze_leader(&mut script, &[2, 3], 60);
            replace_leader(script, 5)
        };
        after_leading(false).assert_exempt(Invariant::TimelyFailover, Exemption::RecentFault);
        after_leading(true).assert_violates(Invariant::TimelyFailover);
    }

    #[test]
    fn voter_that_stays_down_is_no_excuse() {
        let down_for = |seconds| {
            let mut script = settled(5);
            let target = Target::Server(5);
            let mode = KillMode::Crash;
            script.report_of(5, Fact::Killed);
            script.inject(5, Fault::Kill { target, mode }, seconds);
            script.wait_s(1);
            freeze_leader(&mut script, &[2, 3, 4], 60);
            replace_leader(script, 5)
        };
        down_for(60).assert_violates(Invariant::TimelyFailover);
        down_for(2).assert_exempt(Invariant::TimelyFailover, Exemption::OverlappingFaults);
    }

    #[test]
    fn failover_that_another_fault_or_the_leaders_return_ends_is_counted() {
        let mut script = settled(3);
        freeze_leader(&mut script, &[2, 3], 60);
        let target = Target::Server(2);
        let extra_us = 1;
        script.inject(2, Fault::SlowDisk { target, extra_us }, 0);
        replace_leader(script, 5)
            .assert_exempt(Invariant::TimelyFailover, Exemption::OverlappingFaults);

        let mut script = settled(3);
        freeze_leader(&mut script, &[2, 3], 1);
        script.wait_s(5);
        script.assert_exempt(Invariant::TimelyFailover, Exemption::ShortFault);
    }
}
