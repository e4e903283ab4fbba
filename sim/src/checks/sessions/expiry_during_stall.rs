//! `ExpiryDuringStall`: a sole voter expires no session while a write has taken more than a tick, because
//! no client can reattach meanwhile. Neither does a leader that has heard no quorum for a leader timeout
//! and a ping, because it cannot learn of the activity of clients.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::quorum::is_quorum;
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::Role;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;

#[derive(Default)]
struct ExpiryDuringStall;

inventory::submit!(Registration::new::<ExpiryDuringStall>(
    &[Invariant::ExpiryDuringStall],
    Lifetime::Process,
    &[FactKind::StepEnded]
));

impl Check for ExpiryDuringStall {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::StepEnded(step) = seen.fact else {
            return;
        };
        check_disk(seen, step, model, findings);
        check_quorum(seen, step, model, findings);
    }
}

fn check_disk(
    seen: &Observation<'_>,
    step: &Step<'_>,
    model: &ClusterModel,
    findings: &mut Findings,
) {
    let process = model.process(seen);
    let Some((waits_ns, outstanding_ns)) = process
        .io
        .log_waits_since_ns()
        .zip(model.progress().outstanding_since_ns())
    else {
        return;
    };
    let stalled_ns = seen.at_ns - outstanding_ns.max(waits_ns);
    // The server's clock may run slow by the tolerated drift.
    let tick_ns = process.config().zab.tick_ms * NS_PER_MS * 101 / 100;
    if stalled_ns > tick_ns && model.voters().is_sole_voter(seen.server()) {
        let found = step.events().find_map(|event| match event {
            Event::SessionExpiring(session) => Some(seen.cite(format!(
                "is the sole voter, and expires session {:#x} {} into a write",
                session.0,
                seconds(stalled_ns)
            ))),
            _ => None,
        });
        findings.forbid(Invariant::ExpiryDuringStall, found);
    }
}

fn check_quorum(
    seen: &Observation<'_>,
    step: &Step<'_>,
    model: &ClusterModel,
    findings: &mut Findings,
) {
    let expiring = step.events().find_map(|event| match event {
        Event::SessionExpiring(session) => Some(session),
        _ => None,
    });
    if let Some(session) = expiring
        && let Role::Leading { .. } = step.before.role
        && let Some(configuration) = step.server.logged_configuration()
    {
        let process = model.process(seen);
        let delays = &model.health().bounds.delays;
        let silence_ns = (delays.leader_timeout_ms + delays.ping_ms) * NS_PER_MS;
        let since_ns = seen.at_ns.saturating_sub(silence_ns);
        let has_quorum = is_quorum(configuration, |voter| {
            voter.server == seen.server() || process.links.has_heard(voter.server, since_ns)
        });
        // The leader may have heard a quorum of the previous configuration.
        let is_reconfigured = process.reported.configured_ns >= since_ns;
        findings.require(
            Invariant::ExpiryDuringStall,
            has_quorum || is_reconfigured,
            || {
                seen.cite(format!(
                    "expires session {:#x}, although it has heard no quorum for more than {}",
                    session.0,
                    seconds(silence_ns)
                ))
            },
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn a_sole_voter_expires_nothing_once_a_write_has_taken_a_tick() {
        let mut script = Script::checking_in(Invariant::ExpiryDuringStall, |scenario| {
            scenario.cluster.voters = 1;
            scenario.cluster.spares = 0;
        });
        script.elect(1, 1, &[]);
        script.event(1, proposed(z(1, 1), 1));
        script.emit(1, &[sync_file(&segment_of(z(1, 1)))]);
        script.advance_ms(2_000);
        script.event(1, Event::SessionExpiring(SESSION));
        script.advance_ms(100);
        script.emit(1, &[]);
        script.assert_holds(Invariant::ExpiryDuringStall);
        script.event(1, Event::SessionExpiring(SESSION));
        script.assert_violates(Invariant::ExpiryDuringStall);
    }

    #[test]
    fn a_leader_expires_nothing_while_its_quorum_is_unresponsive() {
        let mut script = Script::checking(Invariant::ExpiryDuringStall);
        script.settle();
        script.hear(1, 2);
        script.advance_ms(1_199);
        script.event(1, Event::SessionExpiring(SESSION));
        script.assert_holds(Invariant::ExpiryDuringStall);
        script.advance_ms(2);
        script.event(1, Event::SessionExpiring(SESSION));
        script.assert_violates(Invariant::ExpiryDuringStall);
    }
}
