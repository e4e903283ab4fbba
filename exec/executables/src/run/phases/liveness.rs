//! The recovery check: each kind of operation that is invoked or pending after the faults needs an
//! answer. Without one, the run is `invalid` if the workload has kept trying, and `unknown` if not.
//!
//! The same rule applies from the beginning of a minority's outage. Then only the requests to the
//! majority count, and only its answers.

use super::sides::Sides;
use crate::run::answers::{Attempt, Invocation, Response, Scope};
use crate::run::conductor::Conductor;
use crate::run::faults::Outage;
use crate::run::judge::Checked;
use crate::run::judge::evidence::with_stacks;
use crate::run::properties::{FAILOVER, RECOVERY};
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_reports::rundir::{Evidence, Verdict, seconds};
use gamekeeper_world::Backoff;

/// Fewer operations of a kind may all have failed by chance.
const ATTEMPTS_MIN: usize = 3;
/// How often the history is examined while an answer is missing.
pub(super) const POLL_NS: u64 = NS_PER_S;
/// The number of refusals of a kind that one examination judges, because each needs a search.
const REFUSALS_MAX: usize = 32;

const SIDE_TRAFFIC: &str = "any traffic to the majority counts as a request, so check that the client sends it more than heartbeats";

/// The recovery check for one end of the faults, or for one outage of a minority.
pub(super) struct Liveness {
    scope: Scope,
    /// Set for an outage.
    sides: Option<Sides>,
    limit: Limit,
}

/// A kind of operation that lacks an answer.
struct Unanswered<'c> {
    name: &'c str,
    answered_ns: Option<u64>,
    /// In the order of their invocations. Never empty.
    attempts: Vec<&'c Attempt>,
}

impl Unanswered<'_> {
    /// Says what the client can do if the system is not to blame.
    fn advice(&self) -> String {
        let has = |response| self.attempts.iter().any(|it| it.response == response);
        let name = self.name;
        if has(Response::UnexplainedRefusal) {
            format!("no possible state of the model explains the refusals of {name}")
        } else if has(Response::Fail) {
            format!(
                "if the system has evaluated and declined a failed {name}, add `\"refused\": true` to its `fail`"
            )
        } else {
            format!(
                "give each {name} a timeout, and retry it; `recovery_limit_ms = 0` turns this check off"
            )
        }
    }
}

impl Liveness {
    pub(super) fn new(conductor: &Conductor, healed_ns: u64) -> Liveness {
        Liveness {
            scope: Scope::since(healed_ns),
            sides: None,
            limit: Limit::new(conductor, conductor.supervisor.servers()),
        }
    }

    /// Creates the check for an outage that is in effect.
    pub(super) fn during(conductor: &Conductor, outage: &Outage) -> Liveness {
        let sides = Sides::new(conductor, outage);
        let mut liveness = Liveness::new(conductor, outage.during_ns.start);
        liveness.scope.excluded.clone_from(&sides.minority);
        liveness.sides = Some(sides);
        liveness
    }

    /// Runs until the workload has its answers or has ended, for at most the limit.
    pub(super) async fn await_recovery(&self, conductor: &mut Conductor<'_>) -> Checked {
        if is_disabled(conductor) {
            return Ok(());
        }
        // Give the workload time to notice the last faults.
        let least_ms = conductor
            .spec
            .phases
            .recovery_limit_ms
            .min(conductor.scenario.phases.recovery_ms);
        conductor
            .run_until(self.scope.since_ns + least_ms * NS_PER_MS, |_| false)
            .await?;
        let end_ns = |it: &Conductor| {
            let is_waiting = self.stalled(it).is_some()
                || self.deadline_ns(it).is_some()
                || self.expects_retry(it);
            is_waiting.then_some(self.scope.since_ns + self.limit.ns)
        };
        self.wait(conductor, end_ns).await?;
        let failures = self.failures(conductor);
        conductor
            .judge
            .record_recovery(self.count_answered(conductor) > 0);
        conductor.judge.known.tolerate_all(failures)
    }

    /// Runs until the majority has answered each kind that the workload uses, for at most the limit.
    pub(super) async fn await_failover(&self, conductor: &mut Conductor<'_>) -> Checked {
        let end_ns = |it: &Conductor| {
            let is_waiting = self.expects_operation(it) || self.deadline_ns(it).is_some();
            is_waiting.then_some(self.scope.since_ns + self.limit.ns)
        };
        self.wait(conductor, end_ns).await?;
        self.judge_failover(conductor)
    }

    /// Judges an outage that has lasted for the limit, or in which no further answer is expected.
    pub(super) fn judge_failover(&self, conductor: &mut Conductor) -> Checked {
        self.judge_refusals(conductor);
        let failures = self.failures(conductor);
        if !failures.is_empty() {
            return conductor.judge.known.tolerate_all(failures);
        }
        let has_answer = self.count_answered(conductor) > 0;
        let unanswered = self.unanswered(conductor);
        let overdue = unanswered.iter().find(|kind| {
            kind.attempts
                .iter()
                .any(|it| can_retry(conductor, it) && !self.is_recent(conductor, it.call.at_ns))
        });
        if let Some(why) = reason_to_skip(conductor) {
            conductor.judge.skip_failover(why);
        } else if let Some(name) = overdue.map(|it| it.name) {
            let why = format!(
                "the majority answered no {name} during the outage of a minority, but the workload did not keep asking it; give each {name} a timeout, and retry it on another server"
            );
            conductor.judge.history_mut().doubt = Some(why);
        } else if has_answer && unanswered.is_empty() {
            conductor.judge.record_failover();
        } else {
            conductor.judge.skip_failover(
                "no workload kept asking the majority; let a client without `wait` print operations on all servers until it is stopped",
            );
        }
        Ok(())
    }

    /// True if a running workload has no answer yet, or none to a kind that it has used repeatedly.
    fn expects_operation(&self, conductor: &Conductor) -> bool {
        let least = if self.count_answered(conductor) == 0 {
            1
        } else {
            ATTEMPTS_MIN
        };
        conductor
            .judge
            .history()
            .answers()
            .kinds
            .values()
            .filter(|it| !it.has_answer(&self.scope))
            .any(|kind| {
                conductor
                    .members()
                    .iter()
                    .filter(|it| !it.has_ended)
                    .filter_map(|it| kind.answer_counts.get(&it.machine.name))
                    .sum::<usize>()
                    >= least
            })
    }

    fn failures(&self, conductor: &Conductor) -> Vec<Verdict> {
        match self.stalled(conductor) {
            Some((at_ns, member)) if at_ns >= self.halfway_ns() => {
                vec![self.total_outage(conductor, member)]
            }
            _ => self.partial_outages(conductor),
        }
    }

    fn halfway_ns(&self) -> u64 {
        self.scope.since_ns + self.limit.ns / 2
    }

    /// Gives the kinds that the workload has first invoked after the recovery the same time.
    pub(super) async fn await_late_kinds(&self, conductor: &mut Conductor<'_>) -> Checked {
        self.wait(conductor, |it| self.deadline_ns(it)).await?;
        let failures = self.partial_outages(conductor);
        conductor.judge.known.tolerate_all(failures)
    }

    /// Keeps a run that ends with a missing answer from being valid, or says what was not checked.
    pub(super) fn conclude(&self, conductor: &mut Conductor) {
        if conductor.judge.history().is_empty() {
            return;
        }
        if let Some(why) = reason_to_skip(conductor) {
            conductor.judge.note(format!(
                "the recovery check of each kind of operation was skipped, because {why}"
            ));
        } else if let Some(kind) = self.unanswered(conductor).first() {
            let why = format!(
                "no {} was answered after the faults, but the workload did not keep trying; {}",
                kind.name,
                kind.advice()
            );
            conductor.judge.history_mut().doubt = Some(why);
        }
    }

    /// Runs until the time that `end_ns` returns, or until it returns none. A refusal by that time
    /// may turn out to be an answer, so this also waits until it can be judged.
    async fn wait(
        &self,
        conductor: &mut Conductor<'_>,
        end_ns: impl Fn(&Conductor) -> Option<u64>,
    ) -> Checked {
        loop {
            self.judge_refusals(conductor);
            let now_ns = conductor.now_ns();
            let next_ns = match end_ns(conductor) {
                Some(end_ns) if end_ns > now_ns => end_ns.min(now_ns + POLL_NS),
                Some(end_ns) if self.has_waiting_refusal(conductor, end_ns) => now_ns + POLL_NS,
                _ => return Ok(()),
            };
            let answered = self.count_answered(conductor);
            conductor
                .run_until(next_ns, |it| self.count_answered(it) > answered)
                .await?;
        }
    }

    fn count_answered(&self, conductor: &Conductor) -> usize {
        conductor
            .judge
            .history()
            .answers()
            .count_answered(&self.scope)
    }

    fn unanswered<'c>(&self, conductor: &'c Conductor) -> Vec<Unanswered<'c>> {
        let all = conductor
            .judge
            .history()
            .answers()
            .kinds
            .iter()
            .map(|(name, kind)| {
                let mut attempts = kind.owed(&self.scope, |it| is_live(conductor, it));
                attempts.retain(|it| {
                    let caller = member_of(conductor, &it.call).machine.ip;
                    !self.scope.excluded.contains(&caller)
                        && (it.response != Response::Refusal
                            || self.scope.includes(it.call.responder))
                });
                Unanswered {
                    name,
                    answered_ns: kind.answered_ns(&self.scope),
                    attempts,
                }
            });
        all.filter(|it| !it.attempts.is_empty() && !is_disabled(conductor))
            .collect()
    }

    /// The line from which on refusals cannot be judged yet. An `acquire` in flight would explain the
    /// refusal of another, although it is about to be refused too. Only an operation that has itself
    /// exceeded the limit counts as indeterminate.
    fn first_open_line(&self, conductor: &Conductor) -> usize {
        // An outage may end at the limit, so its refusals cannot wait any longer.
        if self.sides.is_some() && conductor.now_ns() >= self.scope.since_ns + self.limit.ns {
            return usize::MAX;
        }
        let in_flight = conductor.judge.history().answers().in_flight();
        let open = in_flight.filter(|it| {
            is_live(conductor, it)
                && conductor.now_ns() < it.at_ns.max(self.scope.since_ns) + self.limit.ns
        });
        open.map(|it| it.line).min().unwrap_or(usize::MAX)
    }

    /// True if a refusal that was printed by `end_ns` still waits for a concurrent operation.
    fn has_waiting_refusal(&self, conductor: &Conductor, end_ns: u64) -> bool {
        let first_open = self.first_open_line(conductor);
        self.unanswered(conductor)
            .into_iter()
            .flat_map(|it| it.attempts)
            .any(|it| {
                it.response == Response::Refusal && it.printed_ns <= end_ns && it.line > first_open
            })
    }

    fn judge_refusals(&self, conductor: &mut Conductor) {
        let first_open = self.first_open_line(conductor);
        let is_due = |it: &&Attempt| it.response == Response::Refusal && it.line < first_open;
        let batches = Vec::from_iter(self.unanswered(conductor).into_iter().map(|kind| {
            Vec::from_iter(
                kind.attempts
                    .into_iter()
                    .rev()
                    .filter(is_due)
                    .take(REFUSALS_MAX)
                    .cloned(),
            )
        }));
        for refusals in batches.into_iter().filter(|it| !it.is_empty()) {
            let history = conductor.judge.history_mut();
            if let Some(note) = history.judge_refusals(refusals, conductor.spec) {
                conductor.judge.note(note);
            }
        }
    }

    fn is_recent(&self, conductor: &Conductor, at_ns: u64) -> bool {
        conductor.now_ns() - at_ns <= self.limit.ns / 2
    }

    /// When every kind that can still get its missing answer has had the limit for that.
    fn deadline_ns(&self, conductor: &Conductor) -> Option<u64> {
        if reason_to_skip(conductor).is_some() {
            return None;
        }
        let is_open = |it: &&Attempt| it.response == Response::Refusal || can_retry(conductor, it);
        self.unanswered(conductor)
            .into_iter()
            .filter(|kind| kind.attempts.iter().any(is_open))
            .map(|kind| kind.attempts[0].call.at_ns.max(self.scope.since_ns) + self.limit.ns)
            .max()
    }

    /// True if the last operation of some kind has failed, so that its client may be backing off.
    fn expects_retry(&self, conductor: &Conductor) -> bool {
        let mut failed = conductor
            .judge
            .history()
            .answers()
            .kinds
            .values()
            .filter(|it| !it.has_answer(&self.scope))
            .filter_map(|kind| {
                let last = kind.attempts.values().next_back()?;
                (!kind.has_answer(&Scope::since(last.call.at_ns))).then_some(last)
            });
        reason_to_skip(conductor).is_none() && failed.any(|it| is_live(conductor, &it.call))
    }

    /// Returns the [`last_attempt`] of a workload that has no answer at all, not even from a minority.
    fn stalled<'c>(&self, conductor: &'c Conductor) -> Option<(u64, &'c Member)> {
        let is_witness = |member: &Member| {
            self.sides
                .iter()
                .all(|it| it.waits_for_majority(member, self.halfway_ns()))
        };
        let answers = conductor.judge.history().answers();
        let answered = answers.count_answered(&Scope::since(self.scope.since_ns));
        last_attempt(conductor, is_witness).filter(|_| answered == 0 && !is_disabled(conductor))
    }

    fn total_outage(&self, conductor: &Conductor, waiting: &Member) -> Verdict {
        let history = conductor.judge.history();
        let success = match history.last_success_ns() {
            Some(at_ns) => format!("the last successful operation began at {}", seconds(at_ns)),
            None => "no operation has ever succeeded; check the workload with --intensity 0".into(),
        };
        let mut records = vec![
            self.headline("operation"),
            format!("{}, and {success}", self.describe_beginning()).into(),
        ];
        let name = waiting.machine.label();
        if let Some(activity) = history.activity(&waiting.machine.name) {
            records.push(history.cite(activity.last));
            if activity.start != waiting.machine.starts() {
                records.push(format!("{name} has printed no operation since its restart; if its workload has ended, let it read after every start").into());
            } else if activity.in_flight > 0 && activity.printed_ns < self.scope.since_ns {
                records.push(format!("{name} has waited since then").into());
            } else if activity.in_flight == 0 && must_resume(conductor) {
                records.push(format!("{name} has begun no operation since then, although the workload was steady before the faults; if it ends on purpose, let it keep reading").into());
            }
        }
        records.extend(
            self.unanswered(conductor)
                .iter()
                .map(|it| it.advice().into()),
        );
        self.failure(conductor, records, waiting)
    }

    /// Returns a verdict for each kind that the workload has kept trying without an answer.
    fn partial_outages(&self, conductor: &Conductor) -> Vec<Verdict> {
        if reason_to_skip(conductor).is_some() {
            return Vec::new();
        }
        let judge = |mut kind: Unanswered| {
            if let Some(sides) = &self.sides {
                kind.attempts
                    .retain(|it| sides.has_asked_majority(&it.call));
            }
            let count = kind.attempts.len();
            let latest = kind
                .attempts
                .iter()
                .rfind(|it| self.is_recent(conductor, it.printed_ns) && can_retry(conductor, it))?;
            if count < ATTEMPTS_MIN || self.is_recent(conductor, kind.attempts[0].call.at_ns) {
                return None;
            }
            let answered = match kind.answered_ns {
                Some(at_ns) => format!("the last one with an answer began at {}", seconds(at_ns)),
                None => "none has ever succeeded".into(),
            };
            let beginning = self.describe_beginning();
            let records = vec![
                self.headline(kind.name),
                answered.into(),
                format!("{count} were tried after {beginning}").into(),
                conductor.judge.history().cite(latest.line),
                kind.advice().into(),
            ];
            Some(self.failure(conductor, records, member_of(conductor, &latest.call)))
        };
        self.unanswered(conductor)
            .into_iter()
            .filter_map(judge)
            .collect()
    }

    fn describe_beginning(&self) -> String {
        let time = seconds(self.scope.since_ns);
        match &self.sides {
            Some(sides) => format!("{} became unavailable at {time}", sides.label),
            None => format!("the faults ended at {time}"),
        }
    }

    fn headline(&self, name: &str) -> Evidence {
        let limit = &self.limit.text;
        if self.sides.is_some() {
            let what = format!("the majority answered no {name}");
            return Evidence::from(format!(
                "{what} within {limit} of losing a minority of the `voters`"
            ))
            .with_cause(what);
        }
        Evidence::from(format!(
            "no {name} succeeded within {limit} of the last fault"
        ))
        .with_cause(format!("no {name} succeeded after the last fault"))
    }

    /// Completes a verdict with the output and the stacks of the machines.
    fn failure(
        &self,
        conductor: &Conductor,
        mut records: Vec<Evidence>,
        waiting: &Member,
    ) -> Verdict {
        let servers = conductor.supervisor.servers();
        for member in servers.chain((waiting.spec.role == Role::Client).then_some(waiting)) {
            let line = member.output.reason(conductor.now_ns());
            records.extend(
                line.map(|line| format!("output of {}: {line}", member.machine.label()).into()),
            );
        }
        let property = if self.sides.is_some() {
            records.push(SIDE_TRAFFIC.to_owned().into());
            FAILOVER
        } else {
            RECOVERY
        };
        with_stacks(
            Verdict::invalid(property, records),
            waiting,
            conductor.members(),
        )
    }
}

fn member_of<'c>(conductor: &'c Conductor, call: &Invocation) -> &'c Member {
    conductor
        .members()
        .iter()
        .find(|it| it.machine.name == call.host)
        .expect("a machine has printed the operation")
}

/// True unless the command that has invoked an operation has exited or been restarted.
fn is_live(conductor: &Conductor, call: &Invocation) -> bool {
    let member = member_of(conductor, call);
    !member.has_ended && member.machine.starts() == call.start
}

fn can_retry(conductor: &Conductor, attempt: &Attempt) -> bool {
    let member = member_of(conductor, &attempt.call);
    member.is_server() || member.is_up() && !member.has_ended
}

/// True if no operation at all needs an answer.
fn is_disabled(conductor: &Conductor) -> bool {
    // A workload that has never worked, although there was no fault, is vacuous instead.
    let is_vacuous =
        !conductor.faults.have_begun() && conductor.judge.history().last_success_ns().is_none();
    conductor.spec.phases.recovery_limit_ms == 0 || is_vacuous || may_be_unavailable(conductor)
}

/// Says why a kind of operation may stay without an answer, if it may.
fn reason_to_skip(conductor: &Conductor) -> Option<&'static str> {
    let mut servers = conductor.supervisor.servers();
    if conductor.spec.phases.recovery_limit_ms == 0 {
        Some("`recovery_limit_ms` is 0")
    } else if may_be_unavailable(conductor) {
        Some("no majority is free of file corruption and known failures")
    } else if conductor.operator.is_busy() {
        Some("an action has not ended after file corruption")
    } else if servers.any(|it| it.has_ended && it.may_stay_down()) {
        // The only client that tries a kind may depend on that server.
        Some("a server is down after file corruption or a known failure")
    } else {
        None
    }
}

/// How long servers may take to recover.
pub(super) struct Limit {
    pub(super) ns: u64,
    /// The duration with the keys that set it.
    pub(super) text: String,
}

impl Limit {
    pub(super) fn new<'m>(
        conductor: &Conductor,
        servers: impl Iterator<Item = &'m Member>,
    ) -> Limit {
        let limit_ms = conductor.spec.phases.recovery_limit_ms;
        // The longest period applies to all, because a server may be waiting for any other.
        let periods = servers.map(|it| it.spec.start.allowance.period_ms);
        let period_ms = periods.max().unwrap_or(0);
        let mut text = format!("{limit_ms} ms (`recovery_limit_ms`)");
        if period_ms > 0 {
            text += &format!(" plus {period_ms} ms (`start_period`)");
        }
        // A connection can stay silent for as long again as the faults have lasted.
        let mut backoff_ms = 0;
        if conductor.scenario.settings.tcp_backoff {
            backoff_ms =
                Backoff::wait_ns_max(conductor.scenario.phases.faults_ms * NS_PER_MS) / NS_PER_MS;
            text += &format!(" plus {backoff_ms} ms (`tcp_backoff`)");
        }
        Limit {
            ns: (limit_ms + period_ms + backoff_ms) * NS_PER_MS,
            text,
        }
    }
}

/// True if file corruption and known failures have hit more servers than a majority can do without.
pub(super) fn may_be_unavailable(conductor: &Conductor) -> bool {
    let lost = conductor
        .supervisor
        .servers()
        .filter(|it| it.may_stay_down());
    lost.count() > conductor.scenario.cluster.tolerated().into()
}

/// True if the system expects a workload, and an operation has succeeded late in the warm-up. Such a
/// workload does not merely react to faults, so if it falls silent, it is stuck between two operations.
fn must_resume(conductor: &Conductor) -> bool {
    let warmup_ns = conductor.scenario.phases.warmup_ms * NS_PER_MS;
    let end_ns = conductor.judge.setup_ns() + warmup_ns;
    let late_ns = end_ns - warmup_ns / 2..end_ns;
    let mut answers_ns = conductor.judge.history().answer_times_ns();
    conductor.spec.expects_workload
        && answers_ns
            .find(|at_ns| *at_ns >= late_ns.start)
            .is_some_and(|at_ns| at_ns < late_ns.end)
}

/// Returns the time and the machine of the latest attempt, among the selected machines that still wait
/// for a success. An operation in flight is an attempt now. A client also attempts by
/// connecting, because many workloads print an operation only once they are connected.
fn last_attempt<'c>(
    conductor: &'c Conductor,
    selects: impl Fn(&Member) -> bool,
) -> Option<(u64, &'c Member)> {
    let attempt = |member: &Member| {
        let machine = &member.machine;
        let is_client = member.spec.role == Role::Client;
        let connected_ns = machine.activity().connected_ns.filter(|_| is_client);
        match conductor.judge.history().activity(&machine.name) {
            _ if is_client && member.has_ended => None,
            Some(_) if must_resume(conductor) => Some(conductor.now_ns()),
            // A standby may have nothing to print after its restart.
            Some(activity)
                if activity.start != machine.starts() && conductor.spec.expects_workload =>
            {
                None
            }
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
    conductor
        .members()
        .iter()
        .filter(|member| selects(member))
        .filter_map(|member| Some((attempt(member)?, member)))
        .max_by_key(|(at_ns, _)| *at_ns)
}
