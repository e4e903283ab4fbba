//! `TimelyExpiry`: an available leader expires a session one timeout after the last moment at which it
//! *may* have learned of activity. The time in which it had no healthy quorum does not count.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::health::HealthModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::sessions::Sessions;
use crate::record::cluster_state::with_cluster_state;
use crate::scenario::{TIMEOUT_TICKS_MAX, session_margin_ms};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::Epoch;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;
use std::ops::Range;

#[derive(Default)]
struct TimelyExpiry {
    /// The intervals without an available leader, oldest first.
    outages_ns: Vec<Range<u64>>,
    /// The last tick with an available leader.
    available_ns: u64,
}

inventory::submit!(Registration::new::<TimelyExpiry>(
    &[Invariant::TimelyExpiry],
    Lifetime::Run,
    &[FactKind::Tick]
));

impl Check for TimelyExpiry {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::Tick(tick) = seen.fact else { return };
        let now_ns = seen.at_ns;
        if let Some(since_ns) = model.health().availability.leader_since {
            if self.available_ns < since_ns {
                self.outages_ns.push(self.available_ns..since_ns);
            }
            self.available_ns = now_ns;
        }
        let sessions = model.sessions();
        let has_unresponsive = sessions
            .open
            .values()
            .any(|it| it.active_ns + it.timeout_ns_max < now_ns);
        let Some((leader, epoch)) = model.servers().leadership().filter(|_| has_unresponsive)
        else {
            return;
        };
        let HealthModel {
            bounds,
            availability,
            stability,
            ..
        } = model.health();
        let available_since = availability.servers[&leader].available_since;
        let exemptions =
            bounds.timing_exemption() | Exemption::Unavailable.when(available_since.is_none());
        let available_ns = available_since.unwrap_or(0);
        // One tick for rounding, and the margin of the longest session.
        let late_ms = bounds.tick_ms + session_margin_ms(TIMEOUT_TICKS_MAX * bounds.tick_ms);
        let available = Deadline {
            since_ns: available_ns.max(stability.transfer_deadline_ns),
            decide_ns: late_ms * NS_PER_MS + bounds.renewal_ns + bounds.response_ns,
            commit_ns: bounds.request_ns,
            outages_ns: &[],
        };
        // A stable cluster has no backlog, so it gets no extra time to commit.
        let stable = Deadline {
            since_ns: available
                .since_ns
                .max(stability.disturbed_ns + bounds.settle_ns),
            commit_ns: 0,
            ..available
        };
        // Only a fault of the leader itself may restart the timeouts. Other outages suspend them.
        let healthy_ns = availability.servers[&leader]
            .healthy_since
            .unwrap_or(now_ns);
        let suspended = Deadline {
            since_ns: healthy_ns.max(stability.transfer_deadline_ns),
            outages_ns: &self.outages_ns,
            ..available
        };
        let what = [available, stable, suspended]
            .into_iter()
            .find_map(|deadline| find_overdue(sessions, now_ns, epoch, deadline));
        let found = what.map(|it| {
            with_cluster_state(
                vec![model.source(leader, now_ns).cite(it)],
                model,
                &tick.outstanding,
            )
        });
        findings.forbid_unless(Invariant::TimelyExpiry, exemptions, found);
    }
}

/// How long a leader has to expire a session, in addition to the session's timeout.
#[derive(Clone, Copy, Debug)]
struct Deadline<'a> {
    /// No timeout is assumed to have started before this time.
    since_ns: u64,
    decide_ns: u64,
    /// The further time to commit the decision.
    commit_ns: u64,
    /// The intervals in which no timeout is assumed to have run, oldest first.
    outages_ns: &'a [Range<u64>],
}

impl Deadline<'_> {
    /// The end of a timeout that began at `start_ns`, or of the last outage if that is later.
    fn timeout_end_ns(&self, start_ns: u64, timeout_ns: u64) -> u64 {
        let overlap = |outage: &Range<u64>| outage.end.saturating_sub(outage.start.max(start_ns));
        let suspended_ns: u64 = self.outages_ns.iter().map(overlap).sum();
        let resumed_ns = self.outages_ns.last().map_or(0, |it| it.end);
        resumed_ns.max(start_ns + timeout_ns + suspended_ns)
    }
}

/// Describes a session that the leader of `epoch` should have expired by now.
fn find_overdue(
    sessions: &Sessions,
    now_ns: u64,
    epoch: Epoch,
    deadline: Deadline<'_>,
) -> Option<String> {
    let tenure = sessions.tenures.get(&epoch)?;
    let last_pause = tenure.pauses.last();
    let running_ns = last_pause.map_or(tenure.established_ns, |pause| pause.end);
    let (id, session) = sessions.open.iter().find(|(id, session)| {
        let is_decided = session.is_closing || sessions.expiring.contains(&(epoch, **id));
        let slack_ns = deadline.decide_ns + u64::from(is_decided) * deadline.commit_ns;
        let start_ns = session.active_ns.max(running_ns).max(deadline.since_ns);
        deadline.timeout_end_ns(start_ns, session.timeout_ns_max) + slack_ns < now_ns
    })?;
    Some(format!(
        "has not expired session {:#x}, with a timeout of {}, although its client has been \
         unresponsive since {}",
        id.0,
        seconds(session.timeout_ns_max),
        seconds(session.active_ns)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{Event, Mono};
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::service::forwarding::ForwardedRequest;

    /// A session with a timeout of 30 s, whose client is dead. Server 3 is not available.
    fn abandoned() -> Script {
        let mut script = Script::checking(Invariant::TimelyExpiry);
        script.elect(1, 1, &[2, 3]);
        script.machine(3).works = false;
        script.run_s(600);
        script.open_session(1, SESSION, 30_000);
        script.run_s(31);
        script
    }

    #[test]
    fn decided_expiry_must_be_committed() {
        let mut script = abandoned();
        script.event(1, Event::SessionExpiring(SESSION));
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(600);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    #[test]
    fn only_a_report_that_may_be_late_postpones_the_expiry() {
        let report = ForwardedRequest::Touch {
            sessions: vec![SESSION],
            at: Mono(0),
        };
        let reported_by = |server| {
            let mut script = abandoned();
            for _ in 0..30 {
                script.receive(1, server, &Message::App(report.encode()));
                script.run_s(20);
            }
            script
        };
        reported_by(2).assert_violates(Invariant::TimelyExpiry);
        reported_by(3).assert_holds(Invariant::TimelyExpiry);
    }

    #[test]
    fn the_loss_of_the_quorum_suspends_a_timeout_but_does_not_restart_it() {
        let mut script = abandoned();
        script.machine(2).works = false;
        script.run_s(8);
        script.machine(2).works = true;
        script.run_s(5);
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(10);
        script.assert_violates(Invariant::TimelyExpiry);
    }
}
