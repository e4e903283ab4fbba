//! Reacts to what the kernels report: output, assertions and exits.

use super::members::{Member, Part, Service};
use super::operator::ACTION_FAILED;
use super::output::{Ending, Output};
use super::test::TEST_FAILED;
use super::{Action, Checked, Conductor, OUT_OF_MEMORY, SETUP_FAILED};
use crate::run::assertions::is_setup_complete;
use crate::run::job::{Job, ProcessEvidence};
use crate::run::sanitizer;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Backtrace;
use gamekeeper_linux::kernel::{Event, ProcessName, Status};
use gamekeeper_reports::rundir::{
    self, Evidence, ExcusedStop, Role, ServerEvent, Symptom, TraceKind, Verdict,
};

/// The delay before a server that has exited is restarted. It doubles with each consecutive exit.
const RESTART_NS: u64 = 50 * NS_PER_MS;
const RESTART_DOUBLINGS_MAX: u32 = 6;
/// Before the first fault, an exit counts as a crash only if the server has been up for this long.
/// A server that fails sooner may merely have started before a server that it depends on.
const STARTED_NS: u64 = 1_000 * NS_PER_MS;
/// The uptime from which an exit no longer counts as part of a crash loop.
const STABLE_NS: u64 = 5_000 * NS_PER_MS;
/// A server that exits this many times in the absence of faults fails the run.
const EXITS_MAX: u32 = 3;
/// The same for a server that exits until its dependencies are up. This allows them about 15 s.
const PATIENT_EXITS_MAX: u32 = 10;
pub(super) const CANNOT_START: &str = "server cannot start";
pub(super) const ENDLESS_COMPUTATION: &str = "endless computation";
pub(super) const SERVER_CRASHED: &str = "server crashed";
/// The beginning of the reason why a run is `unknown` if a program needs what the simulator lacks.
pub const NOT_SIMULATED: &str = "not simulated";

impl Conductor<'_> {
    pub(super) fn handle(&mut self, index: usize, event: Event) -> Checked {
        let member = &self.members[index];
        let is_test = self.config.is_test;
        match (event, member.part) {
            (Event::Output { lines, .. }, _) if is_test => {
                for line in lines.iter().filter(|line| !line.trim().is_empty()) {
                    self.record_output(index, None, line);
                }
                Ok(())
            }
            (
                Event::Exited {
                    process,
                    status,
                    is_main: true,
                    ..
                },
                _,
            ) if is_test => self.handle_test_exit(&process, status),
            (Event::Exited { .. } | Event::FatalAccess(_) | Event::Assertions(_), _) if is_test => {
                Ok(())
            }
            (Event::Output { job, lines }, _) if let Job::Main | Job::Step = job.into() => {
                self.handle_output(index, None, lines)
            }
            (Event::Output { job, lines }, _) if let Job::TestCommand(job) = job.into() => {
                self.handle_output(index, Some(job), lines)
            }
            (
                Event::Exited {
                    job,
                    status,
                    is_main,
                    ..
                },
                _,
            ) if let Job::TestCommand(job) = job.into() => {
                if is_main {
                    self.handle_command_exit(job, status)?;
                }
                Ok(())
            }
            (Event::StopRequested, Part::Server(server)) => {
                if let Some(container) = &member.node.container {
                    self.schedule(
                        server,
                        container.stop_grace_ns,
                        Action::KillAfterGracePeriod,
                    );
                }
                Ok(())
            }
            (Event::Output { job, lines }, _) if let Job::Health = job.into() => {
                for line in lines {
                    if !self.handle_assertion(index, &line)? {
                        self.members[index].record_probe_output(&line);
                    }
                }
                Ok(())
            }
            (
                Event::Exited {
                    job,
                    status,
                    is_main,
                    ..
                },
                _,
            ) if let Job::Health = job.into() => {
                if is_main {
                    self.members[index].record_probe_exit(status);
                }
                Ok(())
            }
            (Event::Assertions(lines), _) => lines
                .iter()
                .try_for_each(|line| self.handle_assertion(index, line).map(drop)),
            (Event::Replayed, _) => self.finish_setup(index),
            (Event::Unsupported { process, what }, _) => {
                Err(not_simulated(member, &process.did(what).signature()))
            }
            (Event::Computing { process, location }, _) => {
                let what = process.at(&location);
                let limit_s = self.config.compute_limit_s;
                Err(self.failure(
                    member,
                    ENDLESS_COMPUTATION,
                    what.followed_by(&format!(
                        " has computed for {limit_s} s without a system call"
                    )),
                ))
            }
            (Event::OutOfMemory(what), _) => {
                let limit_mb = self.config.memory_limit_mb;
                let what = format!("{what} need more than {limit_mb} MiB (`memory_limit_mb`)");
                Err(self.failure(
                    member,
                    OUT_OF_MEMORY,
                    Evidence::from(what).with_cause("`memory_limit_mb` is exceeded"),
                ))
            }
            (Event::CrashPoint(delay_ns), Part::Server(server)) => {
                self.schedule(server, delay_ns, Action::KillAtCrashPoint);
                Ok(())
            }
            (
                Event::Exited {
                    job,
                    process,
                    status,
                    is_main,
                    ..
                },
                _,
            ) if let Job::Step = job.into() => {
                self.handle_step_exit(index, &process, status, is_main)
            }
            (Event::FatalAccess(process), Part::Server(_)) => {
                let what = process.did("ended in its handler for an invalid memory access");
                Err(self.command_failure(member, SERVER_CRASHED, what))
            }
            (
                Event::Exited {
                    status: Status::Code(0),
                    is_main: true,
                    ..
                },
                _,
            ) if member.pending_setup().is_some() && !member.is_terminating() => {
                self.finish_setup(index)
            }
            (
                Event::Exited {
                    status,
                    is_main: true,
                    ..
                },
                _,
            ) if member.pending_setup().is_some() && self.nemesis.counts().is_empty() => Err(
                self.command_failure(member, SETUP_FAILED, format!("the set-up command {status}"))
            ),
            (
                Event::Exited {
                    process,
                    status,
                    is_main,
                    is_last,
                    ..
                },
                Part::Server(server),
            ) => self.handle_server_exit(
                server,
                &describe_exit(&process, status, is_main),
                status,
                [is_main, is_last],
            ),
            (
                Event::Exited {
                    process,
                    status,
                    is_main: true,
                    ..
                },
                part,
            ) => {
                let what = describe_exit(&process, status, true);
                member.machine.log(format_args!("{what}"));
                if part == Part::Setup {
                    let has_succeeded = status == Status::Code(0);
                    member.machine.is_set_up.set(has_succeeded);
                    // Compose would not retry, so its users must learn that the simulator has.
                    if !has_succeeded && self.config.advice.lists_setup_retries {
                        self.excuse(index, format!("{what} and was retried"));
                    }
                } else if status != Status::Code(0) {
                    return Err(self.command_failure(member, failed_property(part), what));
                }
                self.members[index].has_ended = true;
                Ok(())
            }
            (
                Event::Exited { .. }
                | Event::CrashPoint(_)
                | Event::FaultBegun
                | Event::StopRequested
                | Event::Output { .. }
                | Event::FatalAccess(_),
                _,
            ) => Ok(()),
        }
    }

    /// Makes the result of a server's set-up durable, and starts the server's command.
    fn finish_setup(&mut self, index: usize) -> Checked {
        let now_ns = self.now_ns();
        let member = &mut self.members[index];
        let Some(kernel) = member.machine.kernel() else {
            return Ok(());
        };
        let disk = member.machine.disk();
        disk.sync_all(now_ns);
        member.machine.is_set_up.set(true);
        member.started_ns = now_ns;
        member.output = Output::default();
        let started = Job::Main.start(
            &kernel,
            &member.node.main_command(),
            &member.env,
            &member.node.data[0],
        );
        started.map_err(|why| Verdict::Unknown { why })
    }

    pub(super) fn sanitizer_verdict(&self) -> Option<Verdict> {
        let report = self.sanitizer.as_ref()?;
        let member = &self.members[report.machine];
        let what = format!("a sanitizer reported {}", report.finding);
        let first = member.cite(report.began_ns, what);
        let records = [first]
            .into_iter()
            .chain(report.lines.iter().map(Evidence::from));
        Some(Verdict::with_symptom(
            if self.config.is_test {
                TEST_FAILED
            } else {
                failed_property(member.part)
            },
            report.symptom(),
            records.collect(),
        ))
    }

    /// Records a stop that does not fail the run, unless an earlier one had the same reason.
    pub(super) fn excuse(&mut self, index: usize, what: String) {
        let output = self.members[index].output.reason(self.now_ns());
        self.record_excuse(what, output.cloned());
    }

    pub(super) fn record_excuse(&mut self, what: String, output: Option<String>) {
        let output = output.unwrap_or_default();
        let stop = ExcusedStop { what, output };
        if !self
            .excused
            .iter()
            .any(|known| known.signature() == stop.signature())
        {
            self.excused.push(stop);
        }
    }

    fn handle_assertion(&mut self, index: usize, line: &str) -> Result<bool, Verdict> {
        if is_setup_complete(line) {
            self.handle_setup_complete(index);
            return Ok(true);
        }
        let member = &self.members[index];
        let now_ns = self.now_ns();
        let recorded =
            (self.assertions).record(line, || member.cite(now_ns, "the assertion does not hold"));
        if let Err(Verdict::Invalid { property, .. }) = &recorded {
            (self.members[index].machine).log(format_args!("fails: {property}"));
        }
        recorded
    }

    /// Handles lines of the machine's own command, or of the test command with the number `job`.
    fn handle_output(&mut self, index: usize, job: Option<u32>, lines: Vec<String>) -> Checked {
        let machine = self.members[index].machine.clone();
        let count = lines.len();
        let recorded = self.history.len();
        let others = self.history.record(
            &machine.name,
            machine.starts(),
            self.shared.world.now_ns(),
            lines,
        )?;
        if others.len() < count {
            // For the crash point `AfterUnsyncedMessage`, printing an invocation or a completion
            // counts as sending a message, even if nothing crosses the network.
            machine.note_message_sent();
            self.count_acknowledgements(recorded);
        }
        for line in others.iter().filter(|line| !line.trim().is_empty()) {
            if self.handle_assertion(index, line)? {
                continue;
            }
            self.record_output(index, job, line);
            let member = &self.members[index];
            let found = member
                .leader_pattern
                .as_ref()
                .filter(|_| job.is_none())
                .and_then(|pattern| pattern.captures(line));
            if let (Some(found), Part::Server(server)) = (found, member.part) {
                self.handle_new_leader(
                    server,
                    found.get(1).and_then(|term| term.as_str().parse().ok()),
                );
            }
        }
        Ok(())
    }

    /// Keeps a line for the timeline and for the evidence of a failure.
    fn record_output(&mut self, index: usize, job: Option<u32>, line: &str) {
        let machine = &self.members[index].machine;
        machine.log_as(TraceKind::Output, format_args!("| {line}"));
        let now_ns = self.now_ns();
        self.sanitizer = self
            .sanitizer
            .take()
            .or_else(|| sanitizer::Report::begin(index, line, now_ns));
        if let Some(report) = &mut self.sanitizer {
            report.push(index, line);
        }
        match job {
            Some(job) => self.record_command_output(job, line),
            None => self.members[index].output.push(line, now_ns),
        }
    }

    /// Records that a server has announced its leadership. If announcements carry no term, the most
    /// recent one determines the leader.
    fn handle_new_leader(&mut self, server: u16, term: Option<u64>) {
        let term = term.unwrap_or(self.leader.map_or(1, |(_, latest)| latest + 1));
        if self.leader.is_some_and(|(_, latest)| term <= latest) {
            return;
        }
        if let Some((old, _)) = self.leader.replace((server, term))
            && self.members[usize::from(old) - 1]
                .machine
                .kernel()
                .is_some()
        {
            self.set_role(old, None);
        }
        self.set_role(server, Some(term));
    }

    pub(super) fn set_role(&mut self, server: u16, term: Option<u64>) {
        self.nemesis
            .observe_role(server, term, true, &self.injector);
        let role = term.map_or(Role::Running, |term| Role::Leading { epoch: term as u32 });
        let process = self.members[usize::from(server) - 1].machine.starts() as u32;
        self.roles.push(ServerEvent {
            time: self.now_ns(),
            server,
            process,
            event: rundir::Event::Role(role),
        });
    }

    /// Handles the exit of one of a server's processes. The server counts as stopped once its last
    /// process has exited or its main process has failed. A main process that exits with 0 may have
    /// left a daemon running.
    fn handle_server_exit(
        &mut self,
        server: u16,
        what: &Evidence,
        status: Status,
        [is_main, is_last]: [bool; 2],
    ) -> Checked {
        let index = usize::from(server) - 1;
        let now_ns = self.now_ns();
        let has_faults = self.has_faults;
        let member = &mut self.members[index];
        let is_expected = member.is_terminating();
        let has_failed = is_main && !is_expected && status != Status::Code(0);
        let has_ended = !member.has_ended && (is_last || has_failed);
        if let Status::Code(code) = status {
            member.output.tail.note_exit(code, now_ns);
        }
        let ending = member.output.ending(status, has_ended);
        if let (Status::Signal(signal), Ending::Exit) = (status, ending) {
            member.signalled = Some((what.clone(), signal));
        }
        // A shell exits with 128 plus the signal that has killed its command.
        let is_cause = |(_, signal): &(Evidence, i32)| {
            let is_passed_on =
                matches!(status, Status::Code(code) if i32::from(code) == 128 + signal);
            has_ended && !is_expected && (status == Status::Signal(*signal) || is_passed_on)
        };
        let crash = match (ending, member.excuse()) {
            (Ending::Exit, _) => member
                .signalled
                .clone()
                .filter(is_cause)
                .map(|(cause, _)| cause),
            (Ending::Defect, _) if matches!(status, Status::Signal(_)) => Some(what.clone()),
            (Ending::Defect, _) => Some(what.followed_by(" after a runtime error")),
            (Ending::Panic, None) => {
                Some(what.followed_by(" after a panic or abort (see `allow_panics`)"))
            }
            (Ending::Panic, Some(excuse)) => {
                member.has_panicked = true;
                self.excuse(index, format!("{what} {excuse}"));
                None
            }
        };
        if let Some(what) = crash {
            return Err(self.command_failure(&self.members[index], SERVER_CRASHED, what));
        }
        if !has_ended {
            return Ok(());
        }
        self.judge_exception(index, what)?;
        let member = &mut self.members[index];
        member
            .machine
            .log_as(TraceKind::Stop, format_args!("exit: {what}"));
        let uptime_ns = now_ns - member.started_ns;
        if !is_expected {
            member.failed_after_ns = uptime_ns;
        }
        let may_be_waiting =
            uptime_ns < STARTED_NS || member.node.relies_on_restarts && self.setup_ns == 0;
        if has_failed && !may_be_waiting && self.nemesis.counts().is_empty() {
            let what = what.followed_by(" before the first fault");
            return Err(self.command_failure(&self.members[index], SERVER_CRASHED, what));
        }
        let is_isolated = is_expected || has_faults && uptime_ns >= STABLE_NS;
        member.exits = if is_isolated { 0 } else { member.exits + 1 };
        member.has_ended = true;
        // After a `SIGTERM` of the nemesis, the machine restarts first.
        if member.service == Service::Stopping && !member.machine.is_terminating() {
            member.service = Service::Stopped;
            self.set_role(server, None);
            return Ok(());
        }
        let exits = member.exits;
        let exits_max = if member.node.relies_on_restarts {
            PATIENT_EXITS_MAX
        } else {
            EXITS_MAX
        };
        if exits >= EXITS_MAX && !has_faults && member.has_bit_rot() {
            self.excuse(index, format!("{what} and stays down after bit rot"));
            return Ok(());
        }
        if exits >= exits_max && !has_faults {
            let mut what = what.clone();
            what.text +=
                &format!("; the server has exited {exits} times without a fault in effect");
            if status == Status::Code(0)
                && let Some(remedy) = self.config.advice.on_clean_exits
            {
                what.text += &format!("; {remedy}");
            }
            return Err(self.command_failure(&self.members[index], CANNOT_START, what));
        }
        // After a panic, this is the same stop, or a shell that passes it on.
        if !is_expected && !member.has_panicked {
            self.excuse(index, format!("{what} and was restarted"));
        }
        self.schedule(
            server,
            RESTART_NS << exits.min(RESTART_DOUBLINGS_MAX),
            Action::Restart,
        );
        Ok(())
    }

    /// Builds a verdict that quotes the last output of the machine.
    pub(super) fn failure(
        &self,
        member: &Member,
        property: &str,
        what: impl Into<Evidence>,
    ) -> Verdict {
        Verdict::invalid(property, self.evidence(member, &member.output, what.into()))
    }

    /// Like [`Self::failure`], for a command whose output or stack shows why it has failed.
    pub(super) fn command_failure(
        &self,
        member: &Member,
        property: &str,
        what: impl Into<Evidence>,
    ) -> Verdict {
        self.failure_with_symptom(member, &member.output, property, what.into(), None)
    }

    /// Like [`Self::command_failure`], for the command with this `output`. The symptom may be known
    /// already.
    pub(super) fn failure_with_symptom(
        &self,
        member: &Member,
        output: &Output,
        property: &str,
        what: Evidence,
        symptom: Option<Symptom>,
    ) -> Verdict {
        let backtrace = &member.machine.diagnostics().backtrace;
        let tail = &output.tail;
        let symptom = symptom
            .unwrap_or_else(|| tail.symptom(what.signature(), backtrace.as_ref(), self.now_ns()));
        // The set-up fails at its timeout, some time after its last attempt.
        let ended_ns = if member.part == Part::Setup {
            member.started_ns
        } else {
            self.now_ns()
        };
        if let Some(rejection) = &member.machine.diagnostics().rejection
            && rejection.explains(&tail.last_error(ended_ns), member.machine.activity().calls)
        {
            let what = format!(
                "{} has failed without `{}`",
                rejection.program, rejection.request
            );
            return not_simulated(member, &what);
        }
        Verdict::with_symptom(property, symptom, self.evidence(member, output, what))
    }

    pub(super) fn evidence(
        &self,
        member: &Member,
        output: &Output,
        what: Evidence,
    ) -> Vec<Evidence> {
        let first = member.cite(self.now_ns(), what);
        let backtrace = &member.machine.diagnostics().backtrace;
        let lines = output
            .quote()
            .chain(backtrace.iter().flat_map(Backtrace::lines));
        [first]
            .into_iter()
            .chain(lines.map(Evidence::from))
            .collect()
    }
}

fn not_simulated(member: &Member, what: &str) -> Verdict {
    let why = format!("{NOT_SIMULATED}: {what} (on {})", member.machine.label());
    Verdict::Unknown { why }
}

/// The property that a failing process on such a machine violates.
pub(super) fn failed_property(part: Part) -> &'static str {
    match part {
        Part::Server(_) => SERVER_CRASHED,
        Part::Client => "client failed",
        Part::Check => "check failed",
        Part::Setup => SETUP_FAILED,
        Part::Operator => ACTION_FAILED,
    }
}

/// Describes the end of a process. The main process is not named, because it is usually the shell.
fn describe_exit(process: &ProcessName, status: Status, is_main: bool) -> Evidence {
    match status {
        Status::Code(_) if is_main => {
            let what = format!("the command {status}");
            Evidence::from(&what).with_cause(what)
        }
        _ => process.did(status),
    }
}
