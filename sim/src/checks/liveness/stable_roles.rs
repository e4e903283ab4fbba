//! `StableRoles`: a member keeps serving if it, its leader and a quorum have served together without a
//! fault for as long as a cluster needs to become stable. Faults of other servers and links are no
//! excuse, and neither is what the operator does to those. In a stable cluster, every server keeps serving.
//! A slow network excuses one election, and another only after its faults have changed.
//!
//! `NoDisconnect` depends on this check, because it excuses a server that has left its role.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Tick};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::{Epoch, Event, ServerId};
use gamekeeper_reports::rundir::seconds;
use std::collections::BTreeMap;

#[derive(Default)]
struct StableRoles {
    /// The servers that served at the previous tick.
    serving: BTreeMap<ServerId, Tenure>,
    /// The latest epoch that any server has accepted.
    accepted: Epoch,
    /// When the latest epoch was established.
    established_ns: u64,
}

/// The service of one server in one epoch.
struct Tenure {
    leadership: (ServerId, Epoch),
    /// Since when the server, its leader and their link have had no fault.
    healthy_since: Option<u64>,
}

inventory::submit!(
    Registration::new::<StableRoles>(
        &[Invariant::StableRoles],
        Lifetime::Run,
        &[FactKind::Event, FactKind::Tick]
    )
    .with_topics(&[])
);

impl Check for StableRoles {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(Event::EpochAccepted(accepted) | Event::Recovered { accepted, .. })
                if !model.is_in_other_ensemble(seen.server()) =>
            {
                self.accepted = self.accepted.max(*accepted);
            }
            Fact::Event(Event::Established { .. })
                if !model.is_in_other_ensemble(seen.server()) =>
            {
                self.check_election(seen, model, findings);
                self.established_ns = seen.at_ns;
            }
            Fact::Tick(tick) => {
                self.check(seen.at_ns, tick, model, findings);
                self.update(seen.at_ns, model);
            }
            _ => {}
        }
    }
}

impl StableRoles {
    fn check(&self, now_ns: u64, tick: &Tick, model: &ClusterModel, findings: &mut Findings) {
        for (&id, tenure) in &self.serving {
            let server = model.server(id);
            let exemptions = if server.role().is_none() {
                Exemption::OwnServerStopped.into()
            } else if model.health().stability.is_stable {
                ExemptionSet::NONE
            } else {
                findings.outside(Scope::FaultModel) | self.excuse(id, now_ns, model)
            };
            let has_role = server.leadership() == Some(tenure.leadership);
            findings.require_unless(Invariant::StableRoles, exemptions, has_role, || {
                let what =
                    "stopped serving, although it, its leader and a quorum had no recent fault";
                let records = vec![model.source(id, now_ns).cite(what)];
                with_cluster_state(records, model, &tick.outstanding)
            });
        }
    }

    fn check_election(
        &self,
        seen: &Observation<'_>,
        model: &ClusterModel,
        findings: &mut Findings,
    ) {
        let Some(period) = &model.health().slow_network.period else {
            return;
        };
        let is_first = self.established_ns <= period.changed_ns;
        findings.require(Invariant::StableRoles, is_first, || {
            let what = format!(
                "won the second election since {}, although round trips took at most {}",
                seconds(period.changed_ns),
                seconds(period.round_trip_ns)
            );
            with_cluster_state(vec![seen.cite(what)], model, &[])
        });
    }

    /// Why a server of a cluster that is not stable may stop serving.
    fn excuse(&self, id: ServerId, now_ns: u64, model: &ClusterModel) -> ExemptionSet {
        let health = model.health();
        let (leader, epoch) = self.serving[&id].leadership;
        let is_old = |ns: u64| ns + health.bounds.settle_ns <= now_ns;
        let is_steady = |id: ServerId| {
            self.serving
                .get(&id)
                .filter(|tenure| tenure.leadership == (leader, epoch))
                .and_then(|tenure| tenure.healthy_since)
                .is_some_and(is_old)
                && model.is_healthy_pair(id, leader)
        };
        // A removed server serves only while some connected member's file lists it, even if the
        // operator wants it back.
        let is_planned = !is_old(health.stability.planned_ns) || !model.voters().is_member(id);
        let is_supported = is_steady(id) && is_steady(leader) && health.quorum.is_met(is_steady);
        health.bounds.timing_exemption()
            | Exemption::RecentFault.when(!is_supported)
            | Exemption::PlannedRoleChange.when(is_planned)
            | Exemption::LaterEpoch.when(self.accepted > epoch)
    }

    fn update(&mut self, now_ns: u64, model: &ClusterModel) {
        for server in model.servers().iter() {
            let before = self.serving.remove(&server.id);
            if let Some(leadership @ (leader, _)) = server.leadership() {
                let since = before
                    .filter(|tenure| tenure.leadership == leadership)
                    .and_then(|tenure| tenure.healthy_since);
                let healthy_since = model
                    .is_healthy_pair(server.id, leader)
                    .then(|| since.unwrap_or(now_ns));
                self.serving.insert(
                    server.id,
                    Tenure {
                        leadership,
                        healthy_since,
                    },
                );
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Probe;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_runner::nemesis::LinkFault;

    /// Lets a server leave its role after `change`, in a stable ensemble that server 1 leads.
    fn leave(id: u16, change: impl FnOnce(&mut Script)) -> Script {
        let mut script = Script::checking(Invariant::StableRoles);
        script.elect(1, 1, &[2, 3]);
        script.wait_s(30);
        script.assert_holds(Invariant::StableRoles);
        change(&mut script);
        script.event(id, Event::Role(Role::Looking));
        script.tick();
        script
    }

    #[test]
    fn only_a_fault_of_the_server_its_leader_or_their_quorum_is_an_excuse() {
        let with_faults = |id, faulty: &[u16]| {
            leave(id, |script| {
                for id in faulty {
                    script.machine(*id).works = false;
                }
            })
        };
        with_faults(2, &[]).assert_violates(Invariant::StableRoles);
        with_faults(2, &[3]).assert_violates(Invariant::StableRoles);
        with_faults(1, &[3]).assert_violates(Invariant::StableRoles);
        with_faults(2, &[2]).assert_holds(Invariant::StableRoles);
        with_faults(2, &[1]).assert_holds(Invariant::StableRoles);
        with_faults(1, &[2, 3]).assert_holds(Invariant::StableRoles);
    }

    #[test]
    fn a_server_that_was_killed_is_counted() {
        let mut script = Script::checking(Invariant::StableRoles);
        script.settle();
        script.report_of(2, Fact::Killed);
        script.tick();
        script.assert_exempt(Invariant::StableRoles, Exemption::OwnServerStopped);
    }

    #[test]
    fn a_busy_operator_does_not_prolong_the_excuse_of_a_fault() {
        let after_s = |seconds| {
            leave(2, |script| {
                script.world.is_operator_busy = true;
                script.machine(2).links.insert((1, LinkFault::Clogged));
                script.tick();
                script.machine(2).links.clear();
                script.tick();
                script.wait_s(seconds);
            })
        };
        after_s(15).assert_holds(Invariant::StableRoles);
        after_s(18).assert_violates(Invariant::StableRoles);
    }

    #[test]
    fn a_leader_may_step_down_for_a_transfer_or_a_later_epoch() {
        let script = leave(1, |script| {
            script.event(1, Event::Probe(Probe::Transferred))
        });
        script.assert_exempt(Invariant::StableRoles, Exemption::PlannedRoleChange);
        let script = leave(1, |script| {
            script.machine(3).breaks += 1;
            script.event(3, Event::EpochAccepted(Epoch(2)));
        });
        script.assert_exempt(Invariant::StableRoles, Exemption::LaterEpoch);
    }

    #[test]
    fn the_configuration_decides_who_is_a_member_and_not_the_operator() {
        let after_removal = |id| {
            leave(id, |script| {
                script.world.is_operator_busy = true;
                let zxid = z(1, 1);
                script.event(1, proposed(zxid, 7));
                script.events(1, [configured(zxid, &[1, 2]), delivered(zxid, 7)]);
                script.deploy(|deployment| {
                    deployment.desired.voters = [1, 3].map(ServerId).into();
                });
                script.wait_s(30);
            })
        };
        after_removal(3).assert_exempt(Invariant::StableRoles, Exemption::PlannedRoleChange);
        after_removal(2).assert_violates(Invariant::StableRoles);
    }

    #[test]
    fn lasting_jitter_excuses_one_election() {
        let mut script = Script::checking(Invariant::StableRoles);
        script.settle();
        script.add_jitter(700);
        script.elect(2, 2, &[1, 3]);
        script.wait_s(100);
        script.assert_holds(Invariant::StableRoles);
        script.elect(3, 3, &[1, 2]);
        script.assert_violates(Invariant::StableRoles);
    }

    #[test]
    fn a_short_partition_excuses_no_election_if_it_repeats_a_recent_one() {
        let flap = |down_s: [u64; 2], up_s| {
            let mut script = Script::checking(Invariant::StableRoles);
            script.settle();
            for (epoch, seconds) in (2..).zip(down_s) {
                script.isolate_for_s(1, seconds);
                script.elect(1, epoch, &[2, 3]);
                script.wait_s(up_s);
            }
            script
        };
        flap([2, 2], 4).assert_violates(Invariant::StableRoles);
        flap([2, 2], 18).assert_violates(Invariant::StableRoles);
        flap([2, 2], 0).assert_holds(Invariant::StableRoles);
        flap([2, 2], 21).assert_holds(Invariant::StableRoles);
        flap([1, 2], 4).assert_holds(Invariant::StableRoles);
        flap([4, 4], 4).assert_holds(Invariant::StableRoles);
    }
}
