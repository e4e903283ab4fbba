//! `TimelyExpiry`: a leader expires a session one timeout after the last moment at which it *may* have
//! learned of activity. Its pauses, the time without a quorum and a backlog of other expiries suspend that
//! deadline, and do not restart it. An available leader also commits the expiry in time.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::health::HealthModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::sessions::{Session, Tenure};
use crate::record::cluster_state::with_cluster_state;
use crate::scenario::{TIMEOUT_TICKS_MAX, session_margin_ms};
use crate::setup::deadline::Deadline;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Epoch, Event, ServerId, SessionId};
use gamekeeper_core::server::Input;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::seconds;
use std::ops::Range;

/// The time in which clients can reconnect after a pause. A session gets it once per heartbeat.
const RECONNECT_TICKS: u64 = 2;

#[derive(Default)]
struct TimelyExpiry {
    /// The clock of the leader with the latest epoch.
    clock: Option<ExpiryClock>,
}

inventory::submit!(Registration::new::<TimelyExpiry>(
    &[Invariant::TimelyExpiry],
    Lifetime::Run,
    &[FactKind::StepBegan, FactKind::StepEnded, FactKind::Tick]
));

impl Check for TimelyExpiry {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let now_ns = seen.at_ns;
        let Fact::Tick(tick) = seen.fact else {
            if let Some(clock) = &mut self.clock
                && clock.leader == seen.server()
            {
                match seen.fact {
                    Fact::StepEnded(step) => clock.backlog.observe(now_ns, step, model),
                    _ => clock.sample(now_ns, model),
                }
            }
            return;
        };
        let leadership = model.servers().leadership();
        self.clock
            .take_if(|clock| leadership != Some((clock.leader, clock.epoch)));
        if let Some((leader, epoch)) = leadership {
            self.clock
                .get_or_insert_with(|| ExpiryClock::new(leader, epoch, now_ns));
        }
        let sessions = model.sessions();
        let mut unresponsive = sessions
            .open
            .iter()
            .filter(|(_, session)| session.active_ns + session.timeout_ns_max < now_ns)
            .peekable();
        if unresponsive.peek().is_none() {
            return;
        }
        let tenure = leadership.and_then(|(_, epoch)| sessions.tenures.get(&epoch));
        let (Some(clock), Some(tenure)) = (&self.clock, tenure) else {
            return findings.count(Invariant::TimelyExpiry, Exemption::Unavailable.into());
        };
        let ExpiryClock { leader, epoch, .. } = *clock;
        let health = model.health();
        let pauses = &model.server(leader).process.pauses;
        let is_decided = |id: &SessionId, session: &Session| {
            session.is_closing || sessions.expiring.contains(&(epoch, *id))
        };
        let awaits_quorum = health.availability.leader_since.is_none()
            && unresponsive
                .clone()
                .all(|(id, session)| is_decided(id, session));
        let overdue = unresponsive.find_map(|(id, session)| {
            let is_decided = is_decided(id, session);
            // A pause that is too short for the leader to notice still delays its last heartbeat.
            let paused_ns = pauses.paused_ns(session.active_ns..now_ns);
            let unnoticed_ns = paused_ns.saturating_sub(tenure.paused_ns(session.active_ns));
            let backlog_ns = clock
                .backlog
                .since_ns(session.active_ns + session.timeout_ns_max);
            let missed = |deadline: Option<Deadline>, by_ns: u64| {
                let deadline = deadline?
                    .plus_ns("short pauses", unnoticed_ns)
                    .plus_ns("earlier expiries", backlog_ns);
                (deadline.due_ns() < by_ns).then_some(deadline)
            };
            let available = available_deadline(session, is_decided, tenure, health);
            let suspended = clock.deadline(session, is_decided, tenure, health);
            let deadline = missed(available, now_ns).or(missed(suspended, clock.handled_ns))?;
            Some((id, session, deadline))
        });
        let found = overdue.map(|(id, session, deadline)| {
            let what = format!(
                "has not expired session {:#x}, with a timeout of {}, although its client has been \
                 unresponsive since {}",
                id.0,
                seconds(session.timeout_ns_max),
                seconds(session.active_ns)
            );
            let cited = model.source(leader, now_ns).cite(what);
            with_cluster_state(vec![cited, deadline.explain()], model, &tick.outstanding)
        });
        findings.forbid_unless(
            Invariant::TimelyExpiry,
            health.bounds.timing_exemption() | Exemption::Unavailable.when(awaits_quorum),
            found,
        );
    }
}

/// Adds the time from the end of a session's timeout to the decision to expire it.
fn plus_decision(deadline: Deadline, health: &HealthModel) -> Deadline {
    let bounds = &health.bounds;
    let margin_ms = session_margin_ms(TIMEOUT_TICKS_MAX * bounds.tick_ms);
    deadline
        .plus_ms("the longest session's margin", margin_ms)
        .plus_ms("rounding to a tick", bounds.tick_ms)
        .plus_ns(
            "the last report of activity",
            bounds.renewal_ns + bounds.response_ns,
        )
}

/// When the session must have ended, if the leader is available. However long the earlier outages
/// were, they extend a session no further than a heartbeat at their end.
fn available_deadline(
    session: &Session,
    is_decided: bool,
    tenure: &Tenure,
    health: &HealthModel,
) -> Option<Deadline> {
    let running_ns = tenure
        .pauses
        .last()
        .map_or(tenure.established_ns, |pause| pause.end);
    let start = Deadline::after("the client's last activity", session.active_ns)
        .or_after("the leader's election or last pause", running_ns)
        .or_after(
            "the leader's return to health",
            health.availability.leader_since?,
        )
        .or_after(
            "the end of a transfer",
            health.stability.transfer_deadline_ns,
        );
    let commit_ns = u64::from(is_decided) * health.bounds.request_ns;
    // A stable cluster has no backlog, so it gets no extra time to commit.
    let stable_ns = health.stability.disturbed_ns + health.bounds.settle_ns;
    let backlog_ns = stable_ns.saturating_sub(start.due_ns()).min(commit_ns);
    let deadline = start
        .plus_ns("its timeout", session.timeout_ns_max)
        .plus_ns("a backlog", backlog_ns);
    Some(plus_decision(deadline, health))
}

/// The time in which more sessions were due than one step of the leader may expire. It matters if other
/// work makes the steps long.
#[derive(Default)]
struct ExpiryBacklog {
    /// When the last timer step ended, if it expired a full batch.
    full_batch_ns: Option<u64>,
    /// From each full batch to the next timer step, if that step expired a session too.
    intervals_ns: Vec<Range<u64>>,
}

impl ExpiryBacklog {
    fn observe(&mut self, now_ns: u64, step: &Step<'_>, model: &ClusterModel) {
        if !matches!(step.input, Some(Input::Timer)) {
            return;
        }
        let expiries = step
            .events()
            .filter(|event| matches!(event, Event::SessionExpiring(_)))
            .count() as u64;
        if let Some(start_ns) = self.full_batch_ns
            && expiries > 0
        {
            self.intervals_ns.push(start_ns..now_ns);
        }
        let is_full = expiries == model.scenario().settings.sizes.expiries_per_step;
        self.full_batch_ns = is_full.then_some(now_ns);
    }

    /// For how long there has been a backlog since `start_ns`.
    fn since_ns(&self, start_ns: u64) -> u64 {
        self.intervals_ns
            .iter()
            .rev()
            .take_while(|interval| interval.end > start_ns)
            .map(|interval| interval.end - interval.start.max(start_ns))
            .sum()
    }
}

/// The time in which one leader's timeouts run. It is sampled at the leader's steps, because the
/// conductor's ticks are further apart than repeated faults can be.
struct ExpiryClock {
    leader: ServerId,
    epoch: Epoch,
    since_ns: u64,
    sampled_ns: u64,
    /// The sample before that. The leader has had time to act on all that was due by then.
    handled_ns: u64,
    /// The intervals in which the leader may have had no quorum, in order and without overlaps.
    outages_ns: Vec<Range<u64>>,
    backlog: ExpiryBacklog,
}

impl ExpiryClock {
    fn new(leader: ServerId, epoch: Epoch, now_ns: u64) -> ExpiryClock {
        ExpiryClock {
            leader,
            epoch,
            since_ns: now_ns,
            sampled_ns: now_ns,
            handled_ns: now_ns,
            outages_ns: Vec::new(),
            backlog: ExpiryBacklog::default(),
        }
    }

    fn sample(&mut self, now_ns: u64, model: &ClusterModel) {
        if now_ns < self.sampled_ns + model.health().bounds.delays.ping_ms * NS_PER_MS {
            return;
        }
        self.handled_ns = std::mem::replace(&mut self.sampled_ns, now_ns);
        let Some(mut outage) = self.find_outage(now_ns, model) else {
            return;
        };
        while let Some(earlier) = self
            .outages_ns
            .pop_if(|earlier| earlier.end >= outage.start)
        {
            outage.start = outage.start.min(earlier.start);
            outage.end = outage.end.max(earlier.end);
        }
        self.outages_ns.push(outage);
    }

    /// If the leader may now be unable to renew sessions, returns the interval that this sample covers.
    fn find_outage(&self, now_ns: u64, model: &ClusterModel) -> Option<Range<u64>> {
        let HealthModel { bounds, quorum, .. } = model.health();
        let process = &model.server(self.leader).process;
        let tick_ns = bounds.tick_ms * NS_PER_MS;
        let timeout_ns = bounds.delays.leader_timeout_ms * NS_PER_MS;
        let next_sample_ns = now_ns + 2 * bounds.delays.ping_ms * NS_PER_MS;
        // A sole voter's quorum is its disk, whose stall is rounded up to ticks.
        if quorum.is_met(|voter| voter == self.leader)
            && let Some(since_ns) = model.progress().outstanding_since_ns()
            && since_ns + tick_ns < next_sample_ns
        {
            return Some(since_ns..next_sample_ns + tick_ns);
        }
        let following = Role::Following {
            leader: self.leader,
            epoch: self.epoch,
        };
        // A silence of a whole leader timeout has a sample in its second half.
        let recent_ns = now_ns.saturating_sub(timeout_ns / 2);
        let has_quorum = quorum.is_met(|voter| {
            voter == self.leader
                || model.server(voter).role() == Some(following)
                    && process.links.has_heard(voter, recent_ns)
        });
        // A leader that is shutting down drops the requests of clients.
        (!has_quorum || process.is_stopping)
            .then(|| now_ns.saturating_sub(timeout_ns)..next_sample_ns)
    }

    /// When the leader must have decided to expire the session or, if it has, committed that.
    fn deadline(
        &self,
        session: &Session,
        is_decided: bool,
        tenure: &Tenure,
        health: &HealthModel,
    ) -> Option<Deadline> {
        let start = Deadline::after("the client's last activity", session.active_ns)
            .or_after("the leader's election", self.since_ns);
        let start_ns = start.due_ns();
        let overlap = |outage: &Range<u64>| outage.end.saturating_sub(outage.start.max(start_ns));
        let mut suspended_ns = tenure.paused_ns(start_ns);
        if suspended_ns > 0 {
            suspended_ns += RECONNECT_TICKS * health.bounds.tick_ms * NS_PER_MS;
        }
        suspended_ns += self.outages_ns.iter().map(overlap).sum::<u64>();
        let mut deadline = start
            .plus_ns("its timeout", session.timeout_ns_max)
            .plus_ns("pauses and times without a quorum", suspended_ns);
        if is_decided {
            let available_ns = health.availability.leader_since?;
            let can_commit_ns = available_ns.max(health.stability.transfer_deadline_ns);
            deadline = deadline
                .plus_ns(
                    "the wait for a healthy quorum",
                    can_commit_ns.saturating_sub(deadline.due_ns()),
                )
                .plus_ns("the commit", health.bounds.request_ns);
        }
        Some(plus_decision(deadline, health))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Mono;
    use gamekeeper_core::jute::Record;
    use gamekeeper_core::proto::ConnectRequest;
    use gamekeeper_core::proto::ErrorCode;
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::server::Output;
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
    fn expiry_without_a_leader_or_its_quorum_is_counted() {
        let mut script = abandoned();
        script.event(1, Event::Role(Role::Looking));
        script.wait_s(600);
        script.assert_exempt(Invariant::TimelyExpiry, Exemption::Unavailable);

        let mut script = abandoned();
        script.event(1, Event::SessionExpiring(SESSION));
        script.machine(2).works = false;
        script.run_s(600);
        script.assert_exempt(Invariant::TimelyExpiry, Exemption::Unavailable);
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
    fn the_last_write_of_a_disconnected_client_restarts_the_timeout_when_it_completes() {
        let mut script = Script::checking(Invariant::TimelyExpiry);
        script.elect(1, 1, &[2, 3]);
        script.run_s(600);
        script.open_session(1, SESSION, 30_000);
        let conn = script.connect(1, SESSION, 30_000);
        script.step(1, Input::ClientClosed { conn }, &[]);
        script.run_s(25);
        script.emit(1, &[reply(conn, 1, z(1, 2), ErrorCode::Ok)]);
        script.run_s(30);
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(30);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    #[test]
    fn a_socket_that_drains_restarts_the_timeout_and_one_that_fills_does_not() {
        let after_report = |is_full| {
            let mut script = Script::checking(Invariant::TimelyExpiry);
            script.elect(1, 1, &[2, 3]);
            script.run_s(600);
            script.open_session(1, SESSION, 30_000);
            let conn = script.connect(1, SESSION, 30_000);
            script.run_s(25);
            script.step(1, Input::ClientSocketFull { conn, is_full }, &[]);
            script.run_s(30);
            script
        };
        after_report(true).assert_violates(Invariant::TimelyExpiry);
        let mut script = after_report(false);
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(30);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    #[test]
    fn a_late_connect_response_restarts_the_timeout() {
        let mut script = Script::checking(Invariant::TimelyExpiry);
        script.elect(1, 1, &[2, 3]);
        script.run_s(600);
        script.open_session(1, SESSION, 30_000);
        script.run_s(25);
        script.connect(1, SESSION, 30_000);
        script.run_s(31);
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(30);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    #[test]
    fn only_full_batches_of_other_expiries_postpone_an_expiry() {
        let expires_batches_of = |count| {
            let mut script = Script::checking_in(Invariant::TimelyExpiry, |scenario| {
                scenario.settings.sizes.expiries_per_step = 2;
            });
            script.elect(1, 1, &[2, 3]);
            script.run_s(600);
            script.open_session(1, SESSION, 30_000);
            script.run_s(31);
            let batch = vec![Output::Event(Event::SessionExpiring(SessionId(-1))); count];
            for _ in 0..600 {
                script.step(1, Input::Timer, &batch);
                script.advance_ms(100);
                script.hear(1, 2);
                script.tick();
            }
            script
        };
        expires_batches_of(1).assert_violates(Invariant::TimelyExpiry);
        let mut script = expires_batches_of(2);
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(60);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    #[test]
    fn pauses_that_the_leader_cannot_notice_suspend_the_timeout_too() {
        let mut script = abandoned();
        for _ in 0..30 {
            script.report_of(1, Fact::Paused(true));
            script.advance_ms(900);
            script.report_of(1, Fact::Paused(false));
            script.hear(1, 2);
            script.tick();
        }
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(60);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    #[test]
    fn a_reattachment_at_the_leader_raises_the_timeout_before_it_is_committed() {
        let mut script = Script::checking(Invariant::TimelyExpiry);
        script.elect(1, 1, &[2, 3]);
        script.run_s(600);
        script.open_session(1, SESSION, 4_000);
        let request = ConnectRequest {
            session: SESSION,
            timeout_ms: 30_000,
            ..ConnectRequest::default()
        };
        let conn = script.accept(1);
        let input = script.read(1, conn, request.to_bytes());
        script.step(1, input, &[]);
        script.run_s(31);
        script.assert_holds(Invariant::TimelyExpiry);
        script.run_s(30);
        script.assert_violates(Invariant::TimelyExpiry);
    }

    /// Repeats a fault, with three seconds in between in which the leader hears server 2.
    fn repeat(script: &mut Script, rounds: u64, fault: fn(&mut Script)) {
        for _ in 0..rounds {
            script.machine(2).works = false;
            fault(script);
            script.machine(2).works = true;
            for _ in 0..15 {
                script.hear(1, 2);
                script.advance_ms(200);
                script.tick();
            }
        }
    }

    #[test]
    fn pauses_and_losses_of_the_quorum_suspend_a_timeout_but_do_not_restart_it() {
        let faults: [fn(&mut Script); 2] = [|script| script.wait_s(8), |script| script.run_s(8)];
        for fault in faults {
            let mut script = abandoned();
            repeat(&mut script, 10, fault);
            script.assert_holds(Invariant::TimelyExpiry);
            repeat(&mut script, 20, fault);
            script.assert_violates(Invariant::TimelyExpiry);
        }
    }
}
