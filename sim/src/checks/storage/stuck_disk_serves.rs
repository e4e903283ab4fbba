//! `StuckDiskServes`: a server whose log has not completed a write for `syncLimit` does not serve, and a
//! server does not take part in an election before its epoch record is durable. A sole voter may serve
//! for the longest session timeout instead. Time in which the process is paused does not count, because
//! it cannot learn that an operation has completed.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::deadline::Deadline;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::replication::zab::status::PeerState;
use gamekeeper_core::server::Input;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;

#[derive(Default)]
struct StuckDiskServes {
    /// What the server has announced in this step, if it is looking for a leader.
    announced: Option<PeerState>,
}

inventory::submit!(
    Registration::new::<StuckDiskServes>(
        &[Invariant::StuckDiskServes],
        Lifetime::Process,
        &[FactKind::Sent, FactKind::StepEnded]
    )
    .with_topics(&[Topic::Status])
);

impl Check for StuckDiskServes {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Sent {
                step,
                message,
                is_last_status: true,
                ..
            } if step.server.role() == Role::Looking => {
                self.announced = message.status().map(|status| status.state)
            }
            Fact::StepEnded(step) => {
                if let Some(state) = self.announced.take()
                    && model.process(seen).io.is_writing_epoch()
                {
                    let what = "takes part in an election while its epoch record is not durable";
                    findings.require(
                        Invariant::StuckDiskServes,
                        state == PeerState::Unavailable,
                        || seen.cite(what),
                    );
                }
                if let Some(Input::Timer) = step.input
                    && step.server.role() != Role::Halted
                    && let Some((stuck_ms, deadline)) = find_stall(seen, model)
                {
                    let stuck = seconds(stuck_ms * NS_PER_MS);
                    let serves = step.server.role().serves();
                    findings.require(Invariant::StuckDiskServes, !serves, || {
                        let what = format!(
                            "still serves clients, although its log I/O has been stalled for \
                             {stuck}"
                        );
                        vec![seen.cite(what), deadline.explain()]
                    });
                }
            }
            _ => {}
        }
    }
}

/// If the server must have noticed that its log waits for the disk, the wait in ms and its deadline.
fn find_stall(seen: &Observation<'_>, model: &ClusterModel) -> Option<(u64, Deadline)> {
    let process = model.process(seen);
    let config = process.config();
    let since_ns = process.io.log_waits_since_ns()?;
    let stuck_ms = process.pauses.running_ns(since_ns..seen.at_ns) / NS_PER_MS;
    let sync_limit_ms = config.zab.sync_limit * config.zab.tick_ms;
    // A server detects the stall by its next tick.
    let detection_ms = 2 * config.zab.tick_ms;
    if stuck_ms <= sync_limit_ms + detection_ms {
        return None;
    }
    let sole_ms = if model.voters().is_sole_voter(seen.server()) {
        u64::from(config.service.timeouts.max_ms).saturating_sub(sync_limit_ms)
    } else {
        0
    };
    let deadline = Deadline::after("the disk's last progress", since_ns)
        .plus_ms("syncLimit", sync_limit_ms)
        .plus_ms("a sole voter's rest of the longest session", sole_ms)
        .plus_ms("two ticks", detection_ms)
        .plus_ns("pauses", process.pauses.paused_ns(since_ns..seen.at_ns));
    (stuck_ms > sync_limit_ms + sole_ms + detection_ms).then_some((stuck_ms, deadline))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Epoch, Event};

    /// Lets a leader's write hang for `ms`, after which the server has `role`.
    fn stall(voters: u16, ms: u64, role: Role) -> Script {
        let mut script = Script::checking_in(Invariant::StuckDiskServes, |scenario| {
            scenario.cluster.voters = voters
        });
        script.restart(1, |config, _| config.service.timeouts.max_ms = 40_000);
        script.elect(1, 1, &[]);
        script.emit(1, &[write_log(z(1, 1), b"")]);
        script.advance_ms(ms);
        script.event(1, Event::Role(role));
        script
    }

    #[test]
    fn server_stops_serving_two_ticks_after_its_limit() {
        let leading = Role::Leading { epoch: Epoch(1) };
        for (voters, ms_max) in [(3, 14_000), (1, 44_000)] {
            assert_eq!(stall(voters, ms_max, leading).violation(), None);
            stall(voters, ms_max + 1, Role::Looking).assert_holds(Invariant::StuckDiskServes);
            stall(voters, ms_max + 1, leading).assert_violates(Invariant::StuckDiskServes);
        }
    }

    #[test]
    fn pause_of_the_process_suspends_the_deadline() {
        let mut script = stall(3, 10_000, Role::Leading { epoch: Epoch(1) });
        script.report_of(1, Fact::Paused(true));
        script.advance_ms(60_000);
        script.report_of(1, Fact::Paused(false));
        script.emit(1, &[]);
        assert_eq!(script.violation(), None);
        script.advance_ms(4_001);
        script.emit(1, &[]);
        script.assert_violates(Invariant::StuckDiskServes);
    }

    #[test]
    fn server_is_unavailable_while_it_writes_its_epoch() {
        let vote = status_of(1, looking(0, 2));
        let mut script = Script::checking(Invariant::StuckDiskServes);
        script.event(1, Event::Role(Role::Looking));
        script.send(1, 2, &vote);
        script.emit(1, &[sync_file("epoch.a")]);
        script.send(1, 2, &status_of(1, PeerState::Unavailable));
        script.assert_holds(Invariant::StuckDiskServes);
        script.send(1, 2, &vote);
        script.assert_violates(Invariant::StuckDiskServes);
    }
}
