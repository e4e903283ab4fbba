//! Decides the verdict of a run. The judge sees the machines, and never starts or stops one.

mod broadcast;
mod causes;
mod crashes;
pub mod evidence;
mod known;
mod workload;

pub use broadcast::{blame_broadcast, may_lack_broadcast};
pub use causes::Circumstances;

use crate::run::answers::Traffic;
use crate::run::assertions::{Assertion, Assertions};
use crate::run::faults::Faults;
use crate::run::history::{History, OperationLine};
use crate::run::job::{Exit, ProcessEvidence};
use crate::run::output::{Ending, Text, Transcript, certificate, processor, sanitizer};
use crate::run::properties::{
    ACTION_FAILED, CANNOT_START, ENDLESS_COMPUTATION, FAILOVER, NOT_SIMULATED, OUT_OF_MEMORY,
    RECOVERY, SERVER_CRASHED, SERVER_UNHEALTHY, SETUP_FAILED, TEST_FAILED, TIMEOUT,
    failed_property, history_property, properties, selected,
};
use crate::run::supervisor::{Member, Reaction};
use crate::spec::action::OperatorAction;
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use crashes::{CrashDetector, Manner, awaits_servers};
use evidence::{command_failure, failure, with_remedy};
use gamekeeper_linux::kernel::{ProcessName, Status};
use gamekeeper_reports::rundir::{AssertionKind, Evidence, ExcusedStop, Outcome, Source, Verdict};
use gamekeeper_tracee::Cpu;
use known::{KnownFailures, Origin};
use std::collections::BTreeSet;

const SANITIZER_REPORTED: &str = "a sanitizer reported";
/// Go's runtime detects a deadlock before the simulator can, and exits with this message.
const GO_DEADLOCK: &str = "all goroutines are asleep";
const NOT_RESTARTED: &str = ", and Docker would not restart it; if it needs another service, set `restart`, or `depends_on` with `service_healthy`";

/// An error ends the run with its verdict.
pub type Checked = Result<(), Verdict>;

/// The verdict on a run that the simulator cannot continue.
pub fn unknown(why: String) -> Verdict {
    Verdict::Unknown { why }
}

/// Collects what a run shows, and says when that is a failure.
pub struct Judge<'a> {
    spec: &'a SystemSpec,
    history: History,
    assertions: Assertions,
    pub known: KnownFailures<'a>,
    /// The first report of a sanitizer. Unless it is known, it is the verdict, whatever ends the run.
    sanitizer: Option<sanitizer::Report>,
    /// By the index of the server.
    crashes: Vec<CrashDetector>,
    /// The crashes that may be the beginning of a crash loop, each with the index of its server. They
    /// fail the run at its end, unless `server cannot start` turns out to describe them better.
    postponed: Vec<(usize, Verdict)>,
    excused: Vec<ExcusedStop>,
    /// What the verdict does not cover.
    notes: BTreeSet<String>,
    /// When the set-up ended and the warm-up began, or 0 until then.
    setup_ns: u64,
    /// Whether the recovery check has seen an operation succeed after the faults.
    has_recovered: bool,
    /// Whether a majority has answered during the outage of a minority.
    has_failed_over: bool,
    /// Whether a health command has run after the faults.
    has_checked_health: bool,
    /// Whether a signal or a message suggests that a program needs a newer processor.
    may_lack_cpu_feature: bool,
}

impl<'a> Judge<'a> {
    pub fn new(spec: &'a SystemSpec) -> Judge<'a> {
        Judge {
            spec,
            history: History::new(spec),
            assertions: Assertions::default(),
            known: KnownFailures::new(spec),
            sanitizer: None,
            crashes: vec![CrashDetector::default(); spec.servers().count()],
            postponed: Vec::new(),
            excused: Vec::new(),
            notes: BTreeSet::from_iter(spec.notes.iter().cloned()),
            setup_ns: 0,
            has_recovered: false,
            has_failed_over: false,
            has_checked_health: false,
            may_lack_cpu_feature: false,
        }
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    pub fn history_mut(&mut self) -> &mut History {
        &mut self.history
    }

    /// Adds the operations of one write to the history. Fails if they are malformed.
    pub fn record_operations(
        &mut self,
        member: &Member,
        lines: Vec<OperationLine>,
        members: &[Member],
    ) -> Checked {
        let machine = &member.machine;
        let traffic = self.recent_traffic(member, members);
        self.history.answers_mut().attribute(&machine.name, traffic);
        self.history
            .record(&machine.name, machine.starts(), member.now_ns(), lines)
    }

    /// The traffic of a machine since its last line in the history. A server serves its own operations.
    fn recent_traffic(&self, member: &Member, members: &[Member]) -> Traffic {
        let machine = &member.machine;
        if member.is_server() {
            return Traffic {
                addressed: vec![machine.ip],
                last_sender: Some(machine.ip),
            };
        }
        let since_ns = self
            .history
            .activity(&machine.name)
            .map_or(0, |it| it.printed_ns);
        let connections = &machine.diagnostics().connections;
        let addressed = connections.addressed_ns.iter();
        let is_voter = |ip| {
            members.iter().any(|it| {
                it.machine.ip == ip && it.is_server() && self.spec.voters.contains(&it.server_id())
            })
        };
        // A client that hears from a voter uses no proxy, so later data from another server is unrelated.
        let last_sender = connections
            .received_ns
            .iter()
            .max_by_key(|&(&ip, &at_ns)| (at_ns >= since_ns && is_voter(ip), at_ns));
        Traffic {
            addressed: addressed
                .filter_map(|(ip, at_ns)| (*at_ns >= since_ns).then_some(*ip))
                .collect(),
            last_sender: last_sender.map(|(ip, _)| *ip),
        }
    }

    /// Counts an assertion. Fails if it is malformed or does not hold.
    pub fn record_assertion(
        &mut self,
        member: &Member,
        assertion: Result<Assertion, Verdict>,
    ) -> Checked {
        let origin = || member.cite(member.now_ns(), "the assertion does not hold");
        let recorded = assertion.and_then(|it| self.assertions.record(it, origin));
        if let Err(Verdict::Invalid { property, .. }) = &recorded {
            member.machine.log(format_args!("fails: {property}"));
        }
        recorded.or_else(|it| self.known.tolerate_report(member, Origin::Assertion, it))
    }

    /// Passes on what was `checked` about the end of a process, unless a known failure explains it.
    pub fn tolerate_exit(&mut self, member: &Member, status: Status, checked: Checked) -> Checked {
        checked.or_else(|verdict| {
            // The machine may have been waiting for a lagging replica.
            self.history.is_interrupted |= self.history.has_final_reads(&member.machine.name);
            self.dismiss_known_report(member);
            self.known.tolerate_exit(member, status, verdict)
        })
    }

    /// Forgets the report of a sanitizer on this machine if it is known, so that the next one counts.
    fn dismiss_known_report(&mut self, member: &Member) {
        if let Some(verdict) = self.sanitizer_verdict(member)
            && self.spec.is_known(&verdict)
            && self
                .known
                .tolerate_report(member, Origin::Sanitizer, verdict)
                .is_ok()
        {
            self.sanitizer = None;
        }
    }

    /// Fails if a sanitizer has had the time to print its report, and that is not known.
    pub fn examine_sanitizer(&mut self, members: &[Member], now_ns: u64) -> Checked {
        if self.sanitizer_due_ns().is_none_or(|ns| now_ns < ns) {
            return Ok(());
        }
        members.iter().try_for_each(|member| {
            self.dismiss_known_report(member);
            self.sanitizer_verdict(member).map_or(Ok(()), Err)
        })
    }

    /// Looks in a line of output for errors that the default date or processor may have caused.
    pub fn advise_on_output(&mut self, line: &str) {
        self.may_lack_cpu_feature |= processor::is_error(line);
        if self.spec.start_time.is_none() && certificate::is_error(line) {
            self.note(certificate::ADVICE.into());
        }
    }

    pub fn record_failed_process(&mut self, member: &Member, status: Status) {
        self.may_lack_cpu_feature |= status == Status::Signal(libc::SIGILL);
        self.known.record_failed_process(member);
    }

    /// Keeps a line that belongs to the first report of a sanitizer, or that hides an operation.
    pub fn record_text(&mut self, member: &Member, line: &Text, members: &[Member]) {
        let machine = &member.machine;
        self.history
            .record_text(&machine.name, machine.starts(), &line.text);
        if line.finding.is_some() {
            members.iter().for_each(|it| self.dismiss_known_report(it));
        }
        if let (None, Some(finding)) = (&self.sanitizer, &line.finding) {
            self.sanitizer = Some(sanitizer::Report::new(
                member.index,
                finding.clone(),
                member.now_ns(),
            ));
        }
        if let Some(report) = &mut self.sanitizer {
            report.push(member.index, &line.text);
        }
    }

    /// Records the end of an operator action.
    pub fn record_action(&mut self, action: &OperatorAction, has_completed: bool) {
        self.assertions.count(completion(action), has_completed);
    }

    pub fn record_start(&mut self, server: &Member) {
        self.crashes[server.index] = CrashDetector::default();
        self.known.record_start(server);
    }

    pub fn record_setup_end(&mut self, now_ns: u64) {
        self.setup_ns = now_ns;
    }

    /// When the warm-up began.
    pub fn setup_ns(&self) -> u64 {
        self.setup_ns
    }

    pub fn record_recovery(&mut self, has_recovered: bool) {
        self.has_recovered = has_recovered;
    }

    pub fn record_failover(&mut self) {
        self.has_failed_over = true;
    }

    /// Tells the user why the outage of a minority was not judged.
    pub fn skip_failover(&mut self, why: &str) {
        self.note(format!("the failover check was skipped, because {why}"));
    }

    pub fn record_health_check(&mut self, has_checked: bool) {
        self.has_checked_health = has_checked;
    }

    /// Tells the user about something that the verdict does not cover.
    pub fn note(&mut self, text: String) {
        self.notes.insert(text);
    }

    /// Lists a stop that does not fail the run, unless an earlier one had the same reason.
    pub fn excuse(&mut self, what: String, output: &Transcript, now_ns: u64) {
        let output = output.reason(now_ns).cloned().unwrap_or_default();
        let stop = ExcusedStop { what, output };
        if !self
            .excused
            .iter()
            .any(|known| known.signature() == stop.signature())
        {
            self.excused.push(stop);
        }
    }

    fn excuse_stop(&mut self, member: &Member, what: String) {
        self.excuse(what, &member.output, member.now_ns());
    }

    /// Lists a check that a fault has made pointless.
    pub fn list_skipped(&mut self, what: &str) {
        self.excused.push(ExcusedStop {
            what: what.into(),
            output: String::new(),
        });
    }

    pub fn has_excuses(&self) -> bool {
        !self.excused.is_empty() || self.known.first().is_some()
    }

    /// Fails if the exit of one of a server's processes is a crash that is neither excused nor known.
    pub fn examine_server_exit(
        &mut self,
        server: &Member,
        exit: &Exit,
        now: Circumstances,
    ) -> Checked {
        let Some(mut stop) = self.crashes[server.index].examine(server, exit) else {
            return Ok(());
        };
        if let Some(excuse) = stop.excuse(self.spec, server, exit, now) {
            self.excuse_stop(server, format!("{} {excuse}", stop.what));
            return Ok(());
        }
        let manner = stop.manner;
        if manner == Manner::Exit {
            stop.what.text += if now.faults.have_begun() {
                " without a request to stop"
            } else {
                " before the first fault"
            };
        }
        let Err(verdict) = self.tolerate_exit(server, exit.status, Err(stop.into_verdict(server)))
        else {
            return Ok(());
        };
        let verdict = with_remedy(verdict, manner.remedy(server, now));
        let may_be_loop = server.machine.starts() > 1 || server.has_just_launched();
        if manner == Manner::Exit && may_be_loop {
            self.postponed.push((server.index, verdict));
            return Ok(());
        }
        Err(verdict)
    }

    /// Forgets the postponed crashes of a server that the verdict on its crash loop covers.
    fn merge_postponed(&mut self, server: &Member, loop_verdict: &Verdict) {
        self.postponed.retain(|(index, verdict)| {
            let mut renamed = verdict.clone();
            if let Verdict::Invalid { property, .. } = &mut renamed {
                *property = CANNOT_START.into();
            }
            let is_same =
                renamed.signature() == loop_verdict.signature() || self.spec.is_known(&renamed);
            *index != server.index || !is_same
        });
    }

    /// Fails if the supervisor has given up on a server.
    pub fn examine_reaction(
        &mut self,
        server: &Member,
        exit: &Exit,
        reaction: Reaction,
    ) -> Checked {
        let mut what = exit.describe();
        match reaction {
            Reaction::AwaitOperator | Reaction::Restart => {}
            Reaction::LeaveCorrupt => self.excuse_stop(
                server,
                format!("{what} and stays down after file corruption"),
            ),
            Reaction::LeaveByPolicy => {
                what.text += " in its first start";
                if server.fails_with(exit) {
                    what.text += NOT_RESTARTED;
                }
                return Err(self.cannot_start(server, what));
            }
            Reaction::GiveUp { exits } => {
                what.text +=
                    &format!("; the server has exited {exits} times without a fault in effect");
                let verdict = self.cannot_start(server, what);
                self.merge_postponed(server, &verdict);
                return Err(verdict);
            }
        }
        Ok(())
    }

    /// The verdict on a server that has just stopped, and gets no further attempt.
    pub fn cannot_start(&self, server: &Member, mut what: Evidence) -> Verdict {
        if server.has_exited_cleanly
            && let Some(remedy) = self.spec.advice.on_clean_exits
        {
            what.text += &format!("; {remedy}");
        }
        command_failure(server, CANNOT_START, what)
    }

    /// Explains why the exit of a service that may be a slow job needs an excuse.
    pub fn note_late_job(&mut self, server: &Member) {
        let name = server.machine.label();
        self.note(format!("{name} counted as a server, because it exited with 0 only after the stack was up; if it must run only once, list it under `setup` in `x-sim`"));
    }

    /// Lists the inference that a server is a job. Fails if it was the last target of the faults.
    pub fn examine_job(&mut self, job: &Member, targets: &[u16]) -> Checked {
        let name = job.machine.label();
        self.note(format!("{name} counted as a job, because it exited with 0 in the first start and never listened"));
        if targets == [job.server_id()] {
            let why = format!(
                "{name} has exited with 0, and no server is left for the faults; keep one running in the foreground"
            );
            return Err(Verdict::Vacuous { why });
        }
        Ok(())
    }

    /// Fails if the command of a client or of the check has failed. A set-up machine is retried,
    /// unless its restart policy forbids that.
    pub fn examine_command_exit(&mut self, member: &Member, exit: &Exit) -> Checked {
        let what = exit.describe();
        match member.spec.role {
            _ if exit.is_success() => {}
            Role::Setup if member.policy_restarts(true) == Some(false) => {
                return Err(command_failure(
                    member,
                    SETUP_FAILED,
                    what.followed_by(NOT_RESTARTED),
                ));
            }
            Role::Setup if self.spec.advice.lists_setup_retries => {
                self.excuse_stop(member, format!("{what} and was retried"))
            }
            Role::Setup => {}
            role => return Err(command_failure(member, failed_property(role), what)),
        }
        Ok(())
    }

    /// Examines a process of an operator action. A tool may fail, but like a server it must not crash.
    pub fn examine_step_exit(
        &mut self,
        member: &Member,
        exit: &Exit,
        now: Circumstances,
    ) -> Checked {
        let manner = match member.output.ending(exit.status, false, member.now_ns()) {
            Ending::Exit => return Ok(()),
            Ending::Panic => Manner::Panic,
            Ending::Defect => Manner::MemoryError,
        };
        let what = exit.process.did(exit.status);
        let Some(excuse) = manner.excuse(member, now) else {
            let remedy = manner.remedy(member, now).filter(|_| member.is_server());
            return Err(with_remedy(
                command_failure(member, ACTION_FAILED, what),
                remedy,
            ));
        };
        self.excuse_stop(member, format!("{what} {excuse}"));
        Ok(())
    }

    /// Examines the end of a `[test]`. Its exit code decides, even if a sanitizer has reported.
    pub fn examine_test_exit(&mut self, member: &Member, exit: &Exit) -> Checked {
        if !exit.is_success() {
            return Err(command_failure(
                member,
                TEST_FAILED,
                exit.process.did(exit.status),
            ));
        }
        self.sanitizer = None;
        self.known = KnownFailures::new(self.spec);
        Ok(())
    }

    /// Fails if it is a server whose process has ended in its handler for an invalid access.
    pub fn examine_fatal_access(&mut self, member: &Member, process: &ProcessName) -> Checked {
        if !member.is_server() {
            return Ok(());
        }
        let what = process.did("ended in its handler for an invalid memory access");
        let verdict = command_failure(member, SERVER_CRASHED, what);
        self.tolerate_exit(member, Status::Signal(libc::SIGSEGV), Err(verdict))
    }

    /// The verdict on a `thread` that has exceeded `compute_limit_s`.
    pub fn endless_computation(&self, member: &Member, thread: Evidence) -> Verdict {
        let limit_s = self.spec.compute_limit_s;
        let what = format!(" has computed for {limit_s} s without a system call");
        failure(member, ENDLESS_COMPUTATION, thread.followed_by(&what))
    }

    /// The verdict on the processes or files that have exceeded `memory_limit_mb`.
    pub fn out_of_memory(&self, member: &Member, what: &str) -> Verdict {
        let limit_mb = self.spec.memory_limit_mb;
        let what = format!("{what} need more than {limit_mb} MiB (`memory_limit_mb`)");
        let what = Evidence::from(what).with_cause("`memory_limit_mb` is exceeded");
        failure(member, OUT_OF_MEMORY, what)
    }

    /// When a sanitizer's report ends the run. A test runs until it exits.
    pub fn sanitizer_due_ns(&self) -> Option<u64> {
        let report = self.sanitizer.as_ref()?;
        (!self.spec.is_test).then(|| report.due_ns())
    }

    fn sanitizer_verdict(&self, member: &Member) -> Option<Verdict> {
        let report = self
            .sanitizer
            .as_ref()
            .filter(|it| it.machine == member.index)?;
        let what = format!("{SANITIZER_REPORTED} {}", report.finding);
        let first = member.cite(report.began_ns, what);
        let records = [first]
            .into_iter()
            .chain(report.lines.iter().map(Evidence::from));
        Some(Verdict::with_symptom(
            if self.spec.is_test {
                TEST_FAILED
            } else {
                failed_property(member.spec.role)
            },
            report.symptom(),
            records.collect(),
        ))
    }

    /// Completes an `outcome` that has its fault counts, for a run that has ended with `checked`.
    /// Returns the history, for [`check_history`].
    pub fn conclude(
        mut self,
        checked: Checked,
        members: &[Member],
        faults: &Faults,
        outcome: &mut Outcome,
    ) -> History {
        let has_ended_early = checked.is_err();
        outcome.verdict = self.choose_verdict(checked, members);
        outcome.setup_ns = self.setup_ns;
        outcome.may_be_unsupported = self.may_be_unsupported(&outcome.verdict, members);
        outcome.ops = self.history.ops();
        self.history.is_interrupted |= matches!(outcome.verdict, Verdict::Unknown { .. })
            || has_ended_early && self.spec.is_known(&outcome.verdict);
        for action in &self.spec.actions {
            self.assertions
                .declare(completion(action), AssertionKind::Sometimes);
        }
        self.assertions.add_to(outcome);
        outcome.unchecked = self.unchecked_properties(members, outcome);
        outcome.notes.extend(self.notes.iter().cloned());
        workload::examine(self.spec, &self.history, outcome);
        if !faults.have_begun() {
            outcome.notes.extend(self.suggest_processor(outcome));
        }
        outcome.excused = self.excused;
        self.history
    }

    /// Prefers a new violation to a known one, and that to any other end of the run.
    fn choose_verdict(&mut self, checked: Checked, members: &[Member]) -> Verdict {
        let report = members.iter().find_map(|it| self.sanitizer_verdict(it));
        // A sanitizer's report is the reason for the exit code of a test.
        let ending = checked
            .err()
            .filter(|_| !self.spec.is_test || report.is_none());
        let mut verdicts = Vec::from_iter(report.into_iter().chain(ending));
        verdicts.extend(self.postponed.drain(..).map(|(_, verdict)| verdict));
        verdicts.sort_by_key(|it| !matches!(it, Verdict::Invalid { .. }));
        let new = self.known.tolerate_all(verdicts);
        match (new, self.known.first().cloned()) {
            (Err(Verdict::Unknown { why } | Verdict::Vacuous { why }), Some(known)) => {
                self.note(format!(
                    "the run ended early after the known failure: {why}"
                ));
                known
            }
            (Err(verdict), Some(known)) => {
                let name = self.spec.known_finding(&known).unwrap_or_default();
                self.note(format!(
                    "the known failure `{name}` came first, and may be the cause"
                ));
                verdict
            }
            (Err(verdict), None) => verdict,
            (Ok(()), known) => known.unwrap_or(Verdict::Valid),
        }
    }

    /// True if a program has failed before the system was up, on a machine with a rejected request.
    fn may_be_unsupported(&self, verdict: &Verdict, members: &[Member]) -> bool {
        let Verdict::Invalid {
            property, records, ..
        } = verdict
        else {
            return false;
        };
        let mut rejected = members
            .iter()
            .filter(|it| it.machine.activity().has_rejected_request);
        let cited = records
            .first()
            .and_then(|it| it.cites.as_ref())
            .map(|it| &it.source);
        let is_early = |server: &Member| {
            // A crash loop can outlast the faults, while the other servers work.
            let has_served = property != CANNOT_START && self.history.last_success_ns().is_some();
            server.is_in_first_start
                || !awaits_servers(self.spec) && server.has_just_launched() && !has_served
        };
        match property.as_str() {
            _ if self.sanitizer.is_some() => false,
            // The set-up may have been waiting for any machine.
            SETUP_FAILED => rejected.any(|it| it.is_in_first_start),
            CANNOT_START | SERVER_CRASHED => rejected
                .any(|it| Source::of_host(&it.machine.name).as_ref() == cited && is_early(it)),
            _ => false,
        }
    }

    /// Returns a note for a program that has failed by itself. One that was built for a newer
    /// processor may crash, hang or exhaust the memory.
    fn suggest_processor(&self, outcome: &Outcome) -> Option<String> {
        let Verdict::Invalid { property, .. } = &outcome.verdict else {
            return None;
        };
        let is_of_program = [
            CANNOT_START,
            ENDLESS_COMPUTATION,
            OUT_OF_MEMORY,
            SERVER_CRASHED,
            SERVER_UNHEALTHY,
            TEST_FAILED,
            TIMEOUT,
        ]
        .into_iter()
        .chain([Role::Setup, Role::Client, Role::Check].map(failed_property))
        .any(|it| it == property);
        (is_of_program && self.may_lack_cpu_feature && self.spec.cpu == Cpu::V2)
            .then(|| processor::ADVICE.into())
    }

    /// Returns the enabled properties that this run has had no occasion to check.
    fn unchecked_properties(&self, members: &[Member], outcome: &Outcome) -> Vec<String> {
        let is_unfinished =
            |selects: fn(&Member) -> bool| members.iter().any(|it| selects(it) && !it.has_ended);
        let lacks_check = is_unfinished(|it| it.spec.role == Role::Check);
        let mut unchecked = selected([
            (history_property(self.spec), self.history.is_empty()),
            (RECOVERY, !self.has_recovered),
            (FAILOVER, !self.has_failed_over),
            (SERVER_UNHEALTHY, !self.has_checked_health),
            (TIMEOUT, lacks_check || is_unfinished(|it| it.spec.wait)),
            (failed_property(Role::Check), lacks_check),
            (
                failed_property(Role::Operator),
                !outcome.faults.contains_key("action"),
            ),
        ]);
        let enabled = properties(self.spec);
        unchecked.retain(|name| enabled.contains(name));
        unchecked
    }
}

/// The message of the `sometimes` assertion that every action has.
fn completion(action: &OperatorAction) -> String {
    format!("the action `{}` completes", action.name)
}

/// Updates the verdict of a run that has ended with the check of its history.
pub fn check_history(verdict: &mut Verdict, history: &History, spec: &SystemSpec) {
    if *verdict == Verdict::Valid {
        *verdict = match (history.check(spec), history.reason_to_doubt()) {
            (Verdict::Valid, Some(why)) => unknown(why),
            (checked, _) => checked,
        };
    } else if (yields_to_history(verdict) || spec.is_known(verdict))
        && let violation @ Verdict::Invalid { .. } = history.check(spec)
        && !(spec.is_known(&violation) && matches!(verdict, Verdict::Invalid { .. }))
    {
        *verdict = violation;
    }
}

/// Returns whether a violation in the history replaces this verdict. A lost write matters more than
/// the outage or the unsupported call that follows it.
fn yields_to_history(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Invalid { property, .. } => {
            [RECOVERY, FAILOVER, SERVER_UNHEALTHY].contains(&property.as_str())
        }
        Verdict::Unknown { why } => why.starts_with(NOT_SIMULATED),
        Verdict::Valid | Verdict::Vacuous { .. } => false,
    }
}

/// True if a test has failed without a deadlock or a sanitizer's report, which would prove a bug.
pub fn is_plain_test_failure(verdict: &Verdict) -> bool {
    let Verdict::Invalid {
        property, records, ..
    } = verdict
    else {
        return false;
    };
    property == TEST_FAILED
        && !records[0].text.contains(SANITIZER_REPORTED)
        && !verdict.signature().contains(GO_DEADLOCK)
}

/// Makes the verdict of a test `unknown` if it is due to a limit. Unlike a server, a test may compute
/// for long or need much memory.
pub fn excuse_limits(verdict: &mut Verdict) {
    if let Verdict::Invalid {
        property, records, ..
    } = verdict
        && (property == ENDLESS_COMPUTATION || property == OUT_OF_MEMORY)
    {
        let why = format!("the run exceeded its budget: {}", records[0].text);
        *verdict = Verdict::Unknown { why };
    }
}
