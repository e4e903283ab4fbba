//! How long a request may wait for its response.
//!
//! * `LatencyRecovers`: not long, once the ensemble has settled after a fault.
//! * `LeaderOutlastsDisk`: not long, while a quorum commits without the leader's slow or hung disk.
//!   It is measured at the server, so that a client's upload and download do not count.

use super::client_view::ClientView;
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::causes::{Cause, CauseKind};
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::client_records::cite;
use crate::scenario::Kind;
use crate::setup::deadline::Deadline;
use crate::setup::exemption::{Exemption, ExemptionSet};
use crate::setup::time_bounds::request_deadline;
use gamekeeper_checker::history::{Body, SessionEvent};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, seconds};
use gamekeeper_runner::plan::{Fault, Target};
use std::collections::BTreeMap;
use std::ops::Range;

/// What each write adds to a leader's lag besides its size.
const LAG_BYTES_PER_WRITE: u64 = 128;

#[derive(Default)]
struct Latency {
    /// From when each request was due until its server queued the response, by session and xid.
    handled_ns: BTreeMap<(i64, i32), Range<u64>>,
}

inventory::submit!(Registration::new::<Latency>(
    &[Invariant::LatencyRecovers, Invariant::LeaderOutlastsDisk],
    Lifetime::Run,
    &[FactKind::Response, FactKind::History]
));

impl Check for Latency {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::Response { conn, .. } = seen.fact {
            if model.scenario().settings.kind == Kind::Episode
                && let connections = &model.process(seen).connections
                && let Some(request) = connections.answered(conn)
                && let Some(grant) = connections.grant(conn)
            {
                let handled_ns = request.due_since_ns..seen.at_ns;
                self.handled_ns
                    .insert((grant.session.0, request.xid), handled_ns);
            }
        } else if let Some(run) = &ClientView::of_episode(seen, model) {
            check_latency(run, &self.handled_ns, findings);
        }
    }
}

/// The wait for one response.
struct Wait {
    ns: Range<u64>,
    /// The server's part of it, if the server has responded.
    handled_ns: Option<Range<u64>>,
    /// The time that the client needs to notice a dead connection.
    notice_ms: u64,
    exemptions: ExemptionSet,
}

/// Checks the wait for each request. That of a pipelined one begins at the previous response.
fn check_latency(
    run: &ClientView<'_>,
    handled_ns: &BTreeMap<(i64, i32), Range<u64>>,
    findings: &mut Findings,
) {
    let mut requests = BTreeMap::new();
    let mut responded_ns = BTreeMap::new();
    let mut timeouts_ms = BTreeMap::new();
    for (index, record) in run.history.records.iter().enumerate() {
        let xid = match record.body {
            Body::Invoke { session, xid, .. } => {
                requests.insert((record.process, xid), (index, session));
                continue;
            }
            Body::Session(SessionEvent::Connected { timeout_ms, .. }) => {
                timeouts_ms.insert(record.process, timeout_ms);
                continue;
            }
            Body::Return { xid, .. } | Body::Indeterminate { xid } => xid,
            _ => continue,
        };
        let previous_ns = responded_ns
            .insert(record.process, record.time)
            .unwrap_or(0);
        let Some((request, session)) = requests.remove(&(record.process, xid)) else {
            continue;
        };
        let since_ns = previous_ns.max(run.history.records[request].time);
        let wait_ns = since_ns..record.time.min(run.end_ns);
        if since_ns >= run.end_ns {
            findings.count(Invariant::LatencyRecovers, Exemption::AfterFaults.into());
        }
        if wait_ns.is_empty() {
            continue;
        }
        let records = |what: String, deadline: Deadline| {
            vec![
                what.into(),
                cite(run.history, request),
                cite(run.history, index),
                deadline.explain(),
            ]
        };
        // A response shows that the client was not waiting on a dead connection.
        let notice_ms = match record.body {
            Body::Return { .. } => 0,
            _ => timeouts_ms
                .get(&record.process)
                .copied()
                .unwrap_or(run.history.header.timeout_ms_max),
        };
        let lag = record.server.map_or(ExemptionSet::NONE, |server| {
            run.lag(server as u16, wait_ns.clone())
        });
        let wait = Wait {
            ns: wait_ns,
            handled_ns: handled_ns
                .get(&(session, xid))
                .map(|ns| ns.start..ns.end.min(run.end_ns)),
            notice_ms,
            exemptions: run.rollback | lag,
        };
        check_settled_wait(run, &wait, records, findings);
        for cause in run.causes {
            check_disk_wait(run, cause, &wait, records, findings);
        }
    }
}

/// `LatencyRecovers`.
fn check_settled_wait(
    run: &ClientView<'_>,
    wait: &Wait,
    records: impl Fn(String, Deadline) -> Vec<Evidence>,
    findings: &mut Findings,
) {
    let bound_ns = run.delays.request_ms() * NS_PER_MS;
    // A server that has granted a session has completed its bootstrap.
    let is_settled = |ns| {
        run.causes_at(ns, wait.notice_ms)
            .iter()
            .all(|cause| cause.kind == CauseKind::Bootstrap)
    };
    let has_settled = is_settled(wait.ns.end.saturating_sub(bound_ns)) && is_settled(wait.ns.end);
    findings.require_unless(
        Invariant::LatencyRecovers,
        wait.exemptions | Exemption::RecentFault.when(!has_settled),
        wait.ns.end <= wait.ns.start + bound_ns,
        || {
            let what = format!(
                "a request waited for more than {} after the ensemble had settled",
                seconds(bound_ns)
            );
            records(what, request_deadline(&run.delays, wait.ns.start))
        },
    );
}

/// `LeaderOutlastsDisk`.
fn check_disk_wait(
    run: &ClientView<'_>,
    cause: &Cause,
    wait: &Wait,
    records: impl Fn(String, Deadline) -> Vec<Evidence>,
    findings: &mut Findings,
) {
    let CauseKind::Fault(Fault::StuckDisk { target } | Fault::SlowDisk { target, .. }) = cause.kind
    else {
        return;
    };
    let settings = &run.scenario.settings;
    // The disk may have been writing when the fault began.
    let behind_ns = cause
        .start_ns
        .saturating_sub(run.delays.commit_ms() * NS_PER_MS);
    let sync_limit_ns = settings.timing.sync_limit * settings.timing.tick_ms * NS_PER_MS;
    let step_down_ns = behind_ns + sync_limit_ns * 99 / 100;
    let (start, wait_ns) = match &wait.handled_ns {
        Some(ns) => (
            Deadline::after("the request's turn at its server", ns.start),
            ns,
        ),
        // The request may never have arrived, so only the client's wait is known.
        None => {
            let start = Deadline::after("the request", wait.ns.start)
                .plus_ms("the client's transfers", run.delays.client_transfer_ms);
            (start, &wait.ns)
        }
    };
    let deadline = start
        .or_after("the fault", cause.start_ns)
        .plus_ms(
            "its response and one before it",
            2 * run.delays.response_ms(),
        )
        .plus_ms("a lease renewal", run.delays.renewal_ms());
    let due_ns = deadline.due_ns();
    let bound_ns = due_ns - wait_ns.start.max(cause.start_ns);
    if target != Target::Leader || wait_ns.end <= cause.start_ns || cause.end_ns <= wait_ns.start {
        return;
    }
    let undue = Exemption::TooFewVoters.when(cause.voters.len() < 3)
        | Exemption::LongOutage.when(step_down_ns <= due_ns)
        | Exemption::ShortFault.when(cause.end_ns <= due_ns);
    if undue != ExemptionSet::NONE {
        return findings.count(Invariant::LeaderOutlastsDisk, undue);
    }
    let is_only_cause = run.causes_at(due_ns, wait.notice_ms).len() == 1;
    let may_lack_space = run
        .causes
        .iter()
        .take_while(|cause| cause.start_ns <= due_ns)
        .any(|cause| {
            matches!(
                cause.kind,
                CauseKind::Fault(Fault::DiskFull { .. }) | CauseKind::Action(_)
            )
        });
    let writes = run.log.sizes_during(behind_ns..due_ns);
    let lag_bytes: u64 = writes.map(|bytes| bytes + LAG_BYTES_PER_WRITE).sum();
    let exemptions = wait.exemptions
        | Exemption::OverlappingFaults.when(!is_only_cause)
        | Exemption::ConfigurationWaits.when(run.log.reconfigures_during(behind_ns..due_ns))
        | Exemption::MayLackSpace.when(may_lack_space)
        | Exemption::LeaderLags.when(lag_bytes >= settings.sizes.leader_lag_bytes_max / 2);
    let what = || {
        format!(
            "a request waited for more than {}, although a quorum could commit without the \
             leader's disk, which was at most {lag_bytes} bytes behind",
            seconds(bound_ns)
        )
    };
    findings.require_unless(
        Invariant::LeaderOutlastsDisk,
        exemptions,
        wait_ns.end <= due_ns,
        || records(what(), deadline),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::promises::testing::*;

    #[test]
    fn responses_are_timely_from_the_first_session_on() {
        let episode = || Episode::new(Invariant::LatencyRecovers, &[]).write(2);
        episode()
            .respond(4)
            .end()
            .assert_holds(Invariant::LatencyRecovers);
        episode()
            .respond(5)
            .end()
            .assert_violates(Invariant::LatencyRecovers);
    }

    #[test]
    fn a_fault_excuses_a_late_response_only_for_an_election() {
        let episode =
            || Episode::new(Invariant::LatencyRecovers, &[isolate(1, 90..100)]).write(130);
        episode()
            .respond(133)
            .end()
            .assert_exempt(Invariant::LatencyRecovers, Exemption::RecentFault);
        episode()
            .respond(134)
            .end()
            .assert_violates(Invariant::LatencyRecovers);
    }

    #[test]
    fn a_client_may_wait_on_a_dead_connection_for_its_own_timeout() {
        let episode =
            || Episode::new(Invariant::LatencyRecovers, &[isolate(1, 90..100)]).write(160);
        episode()
            .time_out(163)
            .end()
            .assert_exempt(Invariant::LatencyRecovers, Exemption::RecentFault);
        episode()
            .time_out(164)
            .end()
            .assert_violates(Invariant::LatencyRecovers);
    }

    #[test]
    fn a_write_does_not_wait_for_the_leaders_disk() {
        let episode = || {
            Episode::new(Invariant::LeaderOutlastsDisk, &[hang_leader_disk(100..150)]).write(101)
        };
        episode()
            .respond(102)
            .end()
            .assert_holds(Invariant::LeaderOutlastsDisk);
        episode()
            .respond(103)
            .end()
            .assert_violates(Invariant::LeaderOutlastsDisk);
    }

    #[test]
    fn only_the_time_at_the_server_counts_against_the_leaders_disk() {
        let handled = |during_s| {
            Episode::new(Invariant::LeaderOutlastsDisk, &[hang_leader_disk(100..150)])
                .write(101)
                .handle(during_s)
                .respond(109)
                .end()
        };
        handled(104..105).assert_holds(Invariant::LeaderOutlastsDisk);
        handled(104..106).assert_violates(Invariant::LeaderOutlastsDisk);
    }

    #[test]
    fn a_response_that_is_due_after_the_promise_is_counted() {
        let write_during = |fault_s, at_s| {
            Episode::new(Invariant::LeaderOutlastsDisk, &[hang_leader_disk(fault_s)])
                .write(at_s)
                .respond(at_s + 5)
                .end()
        };
        write_during(100..102, 101)
            .assert_exempt(Invariant::LeaderOutlastsDisk, Exemption::ShortFault);
        write_during(100..150, 110)
            .assert_exempt(Invariant::LeaderOutlastsDisk, Exemption::LongOutage);
    }

    #[test]
    fn a_leader_may_need_its_disk_until_a_follower_has_recovered() {
        let after = |end_s| {
            let faults = [isolate(2, 50..end_s), hang_leader_disk(100..150)];
            Episode::new(Invariant::LeaderOutlastsDisk, &faults)
                .write(101)
                .respond(103)
                .end()
        };
        after(69).assert_exempt(Invariant::LeaderOutlastsDisk, Exemption::OverlappingFaults);
        after(68).assert_violates(Invariant::LeaderOutlastsDisk);
    }
}
