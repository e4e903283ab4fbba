//! `ConnectedAfterExpiry`: no frame lets a client consider itself connected after its session's expiry
//! is committed.

use super::client_view::ClientView;
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::causes::Cause;
use crate::model::client_history::ClientConnection;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{FactKind, Observation};
use crate::setup::exemption::Exemption;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;
use gamekeeper_workload::WorkloadKind;

/// The longest time for which a `swarm` client stops reading.
const READ_PAUSE_MS_MAX: u64 = 100;

#[derive(Default)]
struct ConnectedAfterExpiry;

inventory::submit!(Registration::new::<ConnectedAfterExpiry>(
    &[Invariant::ConnectedAfterExpiry],
    Lifetime::Run,
    &[FactKind::History]
));

impl Check for ConnectedAfterExpiry {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Some(run) = &ClientView::of(seen, model) {
            for connection in &run.connections.all {
                check_notice(run, connection, findings);
            }
        }
    }
}

/// A client considers itself connected for two thirds of its timeout
/// after each frame. The check ignores an earlier close, because the server could have frozen
/// instead. It thus finds the wrong frame without waiting for that coincidence.
fn check_notice(run: &ClientView<'_>, connection: &ClientConnection, findings: &mut Findings) {
    let Some(expired_ns) = run.expired_ns(connection) else {
        return;
    };
    let received_ns = run.history.records[connection.last_frame].time;
    let transit_ns = transit_ms_max(run) * NS_PER_MS;
    let trusted_ns = received_ns + connection.timeout_ms * 2 / 3 * NS_PER_MS;
    let may_have_delayed = |cause: &Cause| {
        cause.delays_clients_of(connection.server)
            && cause.start_ns <= received_ns
            && received_ns <= cause.end_ns + transit_ns
    };
    let exemptions =
        run.rollback | Exemption::DelayedFrame.when(run.causes.iter().any(may_have_delayed));
    let what = || {
        format!(
            "a frame from server {} let the client of session {:#x} consider itself connected \
             until {}, but the session expired at {}",
            connection.server,
            connection.session,
            seconds(trusted_ns),
            seconds(expired_ns)
        )
    };
    findings.require_unless(
        Invariant::ConnectedAfterExpiry,
        exemptions,
        trusted_ns <= expired_ns + transit_ns,
        || run.records(what(), connection, expired_ns, "its expiry is committed"),
    );
}

/// The longest time from a server's buffer to a client without a fault. A frame may wait behind
/// the responses to a whole pipeline.
fn transit_ms_max(run: &ClientView<'_>) -> u64 {
    let workloads = run.scenario.settings.workloads.iter();
    let burst_bytes = workloads
        .clone()
        // These pipelines are not in the history, and delay no client that is.
        .filter(|workload| workload.kind != WorkloadKind::Slow)
        // Without a pipeline, this workload only writes, so its responses are short.
        .filter(|workload| workload.kind != WorkloadKind::Bursts || workload.pipeline > 1)
        .map(|workload| workload.pipeline * workload.value_bytes_max)
        .max();
    let round_trips = 1 + 2 * burst_bytes.unwrap_or(0) / run.scenario.network.window_bytes;
    let pauses = workloads
        .clone()
        .any(|workload| workload.kind == WorkloadKind::Swarm);
    round_trips * run.delays.client_round_trip_ms
        + run.delays.network_tail_ms
        + u64::from(pauses) * READ_PAUSE_MS_MAX
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::promises::testing::*;
    use gamekeeper_runner::plan::Direction;

    #[test]
    fn a_session_outlasts_its_last_frame_by_two_thirds_of_its_timeout() {
        let episode = || {
            Episode::new(Invariant::ConnectedAfterExpiry, &[])
                .write(99)
                .respond(100)
        };
        episode()
            .expire(120)
            .end()
            .assert_holds(Invariant::ConnectedAfterExpiry);
        episode()
            .expire(119)
            .end()
            .assert_violates(Invariant::ConnectedAfterExpiry);
    }

    #[test]
    fn a_partition_excuses_only_the_frames_that_it_may_have_held() {
        let until = |end_s| {
            let faults = [partition_clients(Direction::Both, 90..end_s)];
            Episode::new(Invariant::ConnectedAfterExpiry, &faults)
                .write(89)
                .respond(100)
                .expire(119)
                .end()
        };
        until(100).assert_exempt(Invariant::ConnectedAfterExpiry, Exemption::DelayedFrame);
        until(99).assert_violates(Invariant::ConnectedAfterExpiry);
    }
}
