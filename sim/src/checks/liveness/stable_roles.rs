//! `StableRoles`: in a stable cluster, every server keeps serving, unless its link carries less than the
//! writes. A slow network excuses one election, and another only after its faults have changed.
//!
//! `NoDisconnect` depends on this check, because it excuses a server that has left its role.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Tick};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{Epoch, Event, ServerId};
use gamekeeper_reports::rundir::seconds;
use std::collections::BTreeMap;

#[derive(Default)]
struct StableRoles {
    /// The servers that served at the previous tick, each with its leader and epoch.
    serving: BTreeMap<ServerId, (ServerId, Epoch)>,
    /// When the latest epoch was established.
    established_ns: u64,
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
            Fact::Event(Event::Established { .. })
                if !model.is_in_other_ensemble(seen.server()) =>
            {
                self.check_election(seen, model, findings);
                self.established_ns = seen.at_ns;
            }
            Fact::Tick(tick) => {
                self.check(seen.at_ns, tick, model, findings);
                self.serving = model
                    .servers()
                    .iter()
                    .filter_map(|server| Some((server.id, server.leadership()?)))
                    .collect();
            }
            _ => {}
        }
    }
}

impl StableRoles {
    fn check(&self, now_ns: u64, tick: &Tick, model: &ClusterModel, findings: &mut Findings) {
        let health = model.health();
        for (&id, &leadership) in &self.serving {
            let server = model.server(id);
            let exemptions = health.bounds.timing_exemption()
                | Exemption::OwnServerStopped.when(server.role().is_none())
                | Exemption::RecentFault.when(!health.stability.is_stable)
                | Exemption::LearnerBehind.when(server.closes.was_behind(now_ns..now_ns));
            let has_role = server.leadership() == Some(leadership);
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{Limit, Offender, Probe};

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
    fn a_fault_or_a_transfer_is_an_excuse() {
        leave(2, |_| ()).assert_violates(Invariant::StableRoles);
        leave(2, |script| script.machine(1).works = false)
            .assert_exempt(Invariant::StableRoles, Exemption::RecentFault);
        leave(1, |script| {
            script.event(1, Event::Probe(Probe::Transferred))
        })
        .assert_holds(Invariant::StableRoles);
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
    fn an_overload_excuses_only_its_learner_and_only_for_a_while() {
        let after_overload = |id, seconds| {
            let mut script = Script::checking(Invariant::StableRoles);
            script.restart(1, |config, _| config.zab.limits.sync_backlog_bytes = 1);
            script.elect(1, 1, &[2, 3]);
            script.open_session(1, SESSION, 30_000);
            for follower in [2, 3] {
                let zxid = z(1, 1);
                script.event(
                    follower,
                    Event::Applied {
                        zxid,
                        digest: Default::default(),
                    },
                );
            }
            script.wait_s(30);
            let dropped = Limit::LearnerBacklog.exceeded_by(Offender::Peer(ServerId(2)));
            script.emit(1, &[dropped]);
            script.wait_s(seconds);
            script.event(id, Event::Role(Role::Looking));
            script.tick();
            script
        };
        after_overload(2, 1).assert_exempt(Invariant::StableRoles, Exemption::LearnerBehind);
        after_overload(2, 20).assert_violates(Invariant::StableRoles);
        after_overload(3, 1).assert_violates(Invariant::StableRoles);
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
