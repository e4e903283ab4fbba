//! The phase after the faults. Each kind of operation must get an answer within a limit, provided
//! that the workload keeps trying, and every server must stay up and become healthy.

use super::health;
use crate::run::answers::{Attempt, Kind};
use crate::run::conductor::Conductor;
use crate::run::judge::Checked;
use crate::run::judge::evidence::with_stacks;
use crate::run::properties::RECOVERY;
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Verdict, seconds};

/// Fewer operations of a kind may all have failed by chance.
const ATTEMPTS_MIN: usize = 3;

/// One recovery. A run with site faults has one after each of them.
pub(super) struct Recovery<'c, 'a> {
    conductor: &'c mut Conductor<'a>,
    /// When the faults ended.
    healed_ns: u64,
}

impl<'c, 'a> Recovery<'c, 'a> {
    pub(super) fn begin(conductor: &'c mut Conductor<'a>) -> Self {
        conductor.faults.set_in_effect(false);
        conductor.supervisor.begin_recovery();
        Recovery {
            healed_ns: conductor.now_ns(),
            conductor,
        }
    }

    /// Runs until the system works again and every server has been up for the recovery time.
    pub(super) async fn run(mut self) -> Checked {
        self.await_success().await?;
        loop {
            let recovery_ns = self.conductor.scenario.phases.recovery_ms * NS_PER_MS;
            let end_of = |server: &Member| {
                let since_ns = if server.has_ended {
                    self.conductor.now_ns()
                } else {
                    server.started_ns
                };
                // If the server's uptime at its last unexpected exit was long, wait beyond the
                // recovery time, so that a repeat of that failure is still detected.
                since_ns + (server.failed_after_ns * 5 / 4).clamp(recovery_ns, 3 * recovery_ns)
            };
            let required = self
                .conductor
                .supervisor
                .servers()
                .filter(|server| !(server.has_ended && server.may_stay_down()));
            let end_ns = required.map(end_of).max().unwrap_or(0);
            if self.conductor.now_ns() >= end_ns {
                return self.check_health().await;
            }
            self.conductor.run_until(end_ns, |_| false).await?;
        }
    }

    /// Runs until the operations that are invoked from now on get answers, or the workload has ended.
    async fn await_success(&mut self) -> Checked {
        let healed_ns = self.healed_ns;
        if !self.conductor.scenario.settings.site_faults.is_empty() {
            self.await_workload().await?;
        }
        let limit_ms = self.conductor.spec.phases.recovery_limit_ms;
        // A workload that has never worked, although there was no fault, is vacuous instead.
        let is_vacuous = !self.conductor.faults.have_begun()
            && self.conductor.judge.history().last_success_ns().is_none();
        if limit_ms == 0 || is_vacuous || may_be_unavailable(self.conductor) {
            return Ok(());
        }
        // Give the workload time to notice the last faults.
        let least_ms = limit_ms.min(self.conductor.scenario.phases.recovery_ms);
        self.conductor
            .run_until(healed_ns + least_ms * NS_PER_MS, |_| false)
            .await?;
        let limit = Limit::new(self.conductor, self.conductor.supervisor.servers());
        let has_answer = |it: &Conductor| it.judge.history().answers().has_any(healed_ns);
        let is_settled =
            |it: &Conductor| has_answer(it) || last_attempt(it).is_none() || may_be_unavailable(it);
        self.conductor
            .run_until(healed_ns + limit.ns, is_settled)
            .await?;
        // A workload that gave up early says nothing about the limit.
        let recent_ns = healed_ns + limit.ns / 2;
        match last_attempt(self.conductor) {
            Some((at_ns, member)) if at_ns >= recent_ns && !is_settled(self.conductor) => {
                let verdict = self.no_recovery(member, &limit);
                self.conductor.judge.known.tolerate(verdict)?;
            }
            _ => self.await_each_kind(&limit).await?,
        }
        let has_recovered = has_answer(self.conductor);
        self.conductor.judge.record_recovery(has_recovered);
        Ok(())
    }

    /// Runs until each kind of operation that used to succeed has an answer, or is no longer tried.
    async fn await_each_kind(&mut self, limit: &Limit) -> Checked {
        let healed_ns = self.healed_ns;
        let is_settled = |it: &Conductor| {
            let mut missing = it.judge.history().answers().missing(healed_ns);
            // The only client that tries a kind may depend on the server that is down.
            it.supervisor
                .servers()
                .any(|server| server.has_ended && server.may_stay_down())
                || missing.all(|(_, kind)| recent_attempt(it, kind, limit).is_none())
        };
        self.conductor
            .run_until(healed_ns + limit.ns, is_settled)
            .await?;
        let has_timed_out = !is_settled(self.conductor);
        let history = self.conductor.judge.history();
        let mut notes = Vec::new();
        let mut failures = Vec::new();
        for (name, kind) in history.answers().missing(healed_ns) {
            let count = kind
                .attempts
                .values()
                .filter(|it| it.printed_ns >= healed_ns)
                .count();
            if has_timed_out
                && count >= ATTEMPTS_MIN
                && let Some((attempt, member)) = recent_attempt(self.conductor, kind, limit)
            {
                let what = format!(
                    "no {name} succeeded within {} of the last fault",
                    limit.text
                );
                let cause = format!("no {name} succeeded after the last fault");
                let healed = seconds(healed_ns);
                let answered = seconds(kind.answered_ns);
                let records = vec![
                    Evidence::from(what).with_cause(cause),
                    format!("the last one with an answer began at {answered}").into(),
                    format!("{count} were tried after the faults ended at {healed}").into(),
                    history.cite(attempt.line),
                ];
                failures.push(self.failure(records, member));
            } else if count > 0 {
                notes.push(format!("no {name} succeeded after the faults; that fails a run only if it is retried until `recovery_limit_ms` while all servers are up"));
            }
        }
        let judge = &mut self.conductor.judge;
        notes.into_iter().for_each(|note| judge.note(note));
        judge.known.tolerate_all(failures)
    }

    fn no_recovery(&self, waiting: &Member, limit: &Limit) -> Verdict {
        let healed_ns = self.healed_ns;
        let history = self.conductor.judge.history();
        let success = match history.last_success_ns() {
            Some(at_ns) => format!("the last successful operation began at {}", seconds(at_ns)),
            None => "no operation has ever succeeded; check the workload with --intensity 0".into(),
        };
        let mut records = vec![
            Evidence::from(format!(
                "no operation succeeded within {} of the last fault",
                limit.text
            ))
            .with_cause("no operation succeeded after the last fault"),
            format!("the faults ended at {}, and {success}", seconds(healed_ns)).into(),
        ];
        let name = waiting.machine.label();
        if let Some(activity) = history.activity(&waiting.machine.name) {
            records.push(history.cite(activity.last));
            if activity.start != waiting.machine.starts() {
                records.push(format!("{name} has printed no operation since its restart; if its workload has ended, let it read after every start").into());
            } else if activity.in_flight > 0 && activity.printed_ns < healed_ns {
                records.push(
                    format!(
                        "{name} has waited since then; a client needs a timeout on every request"
                    )
                    .into(),
                );
            }
        }
        self.failure(records, waiting)
    }

    /// Completes a verdict with the output and the stacks of the machines.
    fn failure(&self, mut records: Vec<Evidence>, waiting: &Member) -> Verdict {
        let servers = self.conductor.supervisor.servers();
        for member in servers.chain((waiting.spec.role == Role::Client).then_some(waiting)) {
            let line = member.output.reason(self.conductor.now_ns());
            records.extend(
                line.map(|line| format!("output of {}: {line}", member.machine.label()).into()),
            );
        }
        with_stacks(
            Verdict::invalid(RECOVERY, records),
            waiting,
            self.conductor.members(),
        )
    }

    /// A site fault ends the fault phase early. This gives a workload that is slow to start or to
    /// return the time that it would have had, because only its next operation can show a loss.
    async fn await_workload(&mut self) -> Checked {
        let healed_ns = self.healed_ns;
        let has_history =
            self.conductor.spec.model.is_some() || !self.conductor.judge.history().is_empty();
        let phases = self.conductor.scenario.phases;
        let mut limit_ms = phases.warmup_ms + phases.faults_ms;
        if self.conductor.judge.history().last_success_ns().is_none() {
            limit_ms += self.conductor.spec.phases.recovery_limit_ms;
        }
        let end_ns = healed_ns + limit_ms * NS_PER_MS;
        let has_returned = |it: &Conductor| {
            !has_history
                || it.judge.history().last_success_ns() >= Some(healed_ns)
                || it.supervisor.servers().all(|server| server.is_abandoned)
        };
        self.conductor.run_until(end_ns, has_returned).await
    }

    /// Checks that every server becomes healthy after the faults.
    async fn check_health(&mut self) -> Checked {
        let limit_ms = self.conductor.spec.phases.recovery_limit_ms;
        if limit_ms == 0 || !self.conductor.spec.has_health_commands() {
            return Ok(());
        }
        if may_be_unavailable(self.conductor) {
            self.conductor.judge.list_skipped(
                "all health commands were skipped: no majority is free of file corruption and can start",
            );
            return Ok(());
        }
        if self
            .conductor
            .supervisor
            .servers()
            .any(|it| it.spec.health_command().is_some() && it.has_corrupt_files())
        {
            self.conductor
                .judge
                .list_skipped("the health command of a server with file corruption was skipped");
        }
        let has_checked = health::pending(self.conductor).next().is_some();
        self.conductor.judge.record_health_check(has_checked);
        let limit = Limit::new(self.conductor, health::pending(self.conductor));
        let end_ns = self.conductor.now_ns() + limit.ns;
        health::wait(self.conductor, end_ns, &limit.text).await
    }
}

/// How long servers may take to recover.
struct Limit {
    ns: u64,
    /// The duration with the keys that set it.
    text: String,
}

impl Limit {
    fn new<'m>(conductor: &Conductor, servers: impl Iterator<Item = &'m Member>) -> Limit {
        let limit_ms = conductor.spec.phases.recovery_limit_ms;
        // The longest period applies to all, because a server may be waiting for any other.
        let periods = servers.map(|it| it.spec.start.allowance.period_ms);
        let period_ms = periods.max().unwrap_or(0);
        let mut text = format!("{limit_ms} ms (`recovery_limit_ms`)");
        if period_ms > 0 {
            text += &format!(" plus {period_ms} ms (`start_period`)");
        }
        Limit {
            ns: (limit_ms + period_ms) * NS_PER_MS,
            text,
        }
    }
}

/// Returns the latest unanswered operation of a kind, and its machine. A client that has exited, or
/// has not tried for half of the limit, has given up.
fn recent_attempt<'c>(
    conductor: &'c Conductor,
    kind: &'c Kind,
    limit: &Limit,
) -> Option<(&'c Attempt, &'c Member)> {
    let is_recent = |it: &&Attempt| conductor.now_ns() - it.printed_ns <= limit.ns / 2;
    kind.attempts
        .values()
        .rev()
        .take_while(is_recent)
        .find_map(|attempt| {
            let member = conductor
                .members()
                .iter()
                .find(|it| it.machine.name == attempt.host)?;
            (member.is_server() || !member.has_ended).then_some((attempt, member))
        })
}

/// True if file corruption and known failures have hit more servers than a majority can do without.
pub(super) fn may_be_unavailable(conductor: &Conductor) -> bool {
    let lost = conductor
        .supervisor
        .servers()
        .filter(|it| it.may_stay_down());
    lost.count() > conductor.scenario.cluster.tolerated().into()
}

/// Returns the time and the machine of the latest attempt, among the machines that still wait
/// for a success. An operation in flight is an attempt now. A client also attempts by
/// connecting, because many workloads print an operation only once they are connected.
fn last_attempt<'c>(conductor: &'c Conductor) -> Option<(u64, &'c Member)> {
    let attempt = |member: &Member| {
        let machine = &member.machine;
        let is_client = member.spec.role == Role::Client;
        let connected_ns = machine.activity().connected_ns.filter(|_| is_client);
        match conductor.judge.history().activity(&machine.name) {
            _ if is_client && member.has_ended => None,
            // A server that prints the history may hang before it has opened its store.
            Some(it) if it.start != machine.starts() && member.is_server() => {
                Some(conductor.now_ns())
            }
            Some(it) if it.in_flight > 0 && it.start == machine.starts() => {
                Some(conductor.now_ns())
            }
            Some(it) if it.has_succeeded => connected_ns.filter(|ns| *ns > it.printed_ns),
            Some(it) => connected_ns.max(Some(it.printed_ns)),
            None => connected_ns
                .filter(|_| conductor.spec.model.is_some() && conductor.judge.history().is_empty()),
        }
    };
    let attempts = conductor
        .members()
        .iter()
        .filter_map(|member| Some((attempt(member)?, member)));
    attempts.max_by_key(|(at_ns, _)| *at_ns)
}
