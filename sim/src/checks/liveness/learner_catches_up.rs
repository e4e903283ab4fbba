//! `LearnerCatchesUp`: a healthy member catches up with a healthy leader while clients write.
//!
//! The member must serve within twice the bound on an election after its last progress, which
//! [`crate::model::stalled`] defines. The deadline also restarts if the load is not sustainable, which
//! means that the writes have exceeded the leader's backlog limit; see `RetainedHistory`.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{FactKind, Observation};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::deadline::Deadline;
use gamekeeper_reports::rundir::{Evidence, seconds};

#[derive(Default)]
struct LearnerCatchesUp;

inventory::submit!(Registration::new::<LearnerCatchesUp>(
    &[Invariant::LearnerCatchesUp],
    Lifetime::Run,
    &[FactKind::Tick]
));

impl Check for LearnerCatchesUp {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let health = model.health();
        for (&id, stall) in &model.stalled().learners {
            let is_in_time = seen.at_ns < stall.since_ns + 2 * health.bounds.election_ns;
            let exemptions = health.bounds.timing_exemption() | stall.exemptions;
            findings.require_unless(Invariant::LearnerCatchesUp, exemptions, is_in_time, || {
                let what = format!(
                    "has not caught up, although it and its leader have been healthy since {}",
                    seconds(health.learners.all[&id].since_ns)
                );
                let deadline = Deadline::after("its last progress or fault", stall.since_ns);
                let records = vec![
                    model.source(id, seen.at_ns).cite(what),
                    Evidence::stall(stall.since_ns),
                    health.bounds.plus_elections(deadline, 2).explain(),
                ];
                with_cluster_state(records, model, &[])
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::base::event::Role;
    use gamekeeper_core::base::{Event, Limit, Offender, ServerId};
    use gamekeeper_core::replication::zab::message::Message;

    /// Server 2 begins to synchronise but never serves, and `progress` happens every 10 s.
    fn synchronises(progress: impl Fn(&mut Script)) -> Script {
        let mut script = Script::checking(Invariant::LearnerCatchesUp);
        script.restart(1, |config, _| config.zab.limits.sync_backlog_bytes = 1);
        script.elect(1, 1, &[3]);
        script.open_session(1, SESSION, 30_000);
        script.event(2, Event::Role(Role::Looking));
        script.link(2, 1);
        begin(&mut script);
        for _ in 0..60 {
            progress(&mut script);
            script.wait_s(10);
        }
        script
    }

    fn begin(script: &mut Script) {
        script.receive(2, 1, &Message::SnapBegin { zxid: z(1, 1) });
    }

    #[test]
    fn transfer_may_be_long_but_may_not_stall_or_repeat() {
        let chunk = Message::SnapChunk(vec![0].into());
        synchronises(|script| script.receive(2, 1, &chunk))
            .assert_holds(Invariant::LearnerCatchesUp);
        synchronises(|_| ()).assert_violates(Invariant::LearnerCatchesUp);
        synchronises(begin).assert_violates(Invariant::LearnerCatchesUp);
    }

    #[test]
    fn learner_with_a_fault_is_exempt() {
        synchronises(|script| script.machine(2).works = false)
            .assert_exempt(Invariant::LearnerCatchesUp, Exemption::Unavailable);
    }

    #[test]
    fn overload_restarts_the_deadline() {
        let dropped = [Limit::LearnerBacklog.exceeded_by(Offender::Peer(ServerId(2)))];
        synchronises(|script| script.emit(1, &dropped)).assert_holds(Invariant::LearnerCatchesUp);
    }

    #[test]
    fn operator_is_an_excuse_only_while_an_action_may_keep_the_server_out() {
        let during_action = |moving| {
            synchronises(|script| {
                script.world.is_operator_busy = true;
                script.deploy(|deployment| deployment.moving = moving);
            })
        };
        during_action(None).assert_violates(Invariant::LearnerCatchesUp);
        during_action(Some(ServerId(2)))
            .assert_exempt(Invariant::LearnerCatchesUp, Exemption::OperatorAction);
    }
}
