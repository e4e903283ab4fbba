//! Runs the `health` commands of the servers concurrently, and retries each until it succeeds.

use super::members::{Member, Part};
use super::output::Output;
use super::{Checked, Conductor};
use crate::run::job::Job;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Evidence, ExcusedStop, Symptom, TraceKind, Verdict};

pub const SERVER_UNHEALTHY: &str = "server unhealthy";
const RETRY_NS: u64 = 500 * NS_PER_MS;
/// The timeout of the first attempt. It doubles whenever it expires, so that a slow command succeeds.
const TIMEOUT_NS: u64 = 2_000 * NS_PER_MS;

/// The health check of one server.
#[derive(Default)]
pub(super) struct Probe {
    state: State,
    /// When the next attempt begins, or the current one times out.
    due_ns: u64,
    timeouts: u32,
    /// The output of the current attempt.
    output: Output,
    last_failure: Option<FailedAttempt>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Idle,
    Running,
    Exited(Status),
    Passed,
}

struct FailedAttempt {
    symptom: Symptom,
    records: Vec<Evidence>,
}

impl Member {
    /// Whether the server has yet to pass its health check. After bit rot it may stay down.
    fn needs_probe(&self) -> bool {
        matches!(self.part, Part::Server(_))
            && self.node.health_command().is_some()
            && self.probe.state != State::Passed
            && !self.has_bit_rot()
    }

    pub(super) fn record_probe_output(&mut self, line: &str) {
        self.machine
            .log_as(TraceKind::Output, format_args!("| health: {line}"));
        self.probe.output.push(line, self.machine.true_ns());
    }

    pub(super) fn record_probe_exit(&mut self, status: Status) {
        // An attempt that was killed at its timeout has already failed.
        if self.probe.state == State::Running {
            self.probe.state = State::Exited(status);
        }
    }

    pub(super) fn has_passed_probe(&self) -> bool {
        self.probe.state == State::Passed
    }

    /// True if an attempt has ended, and [`Self::advance_probe`] has not seen that yet.
    pub(super) fn has_probe_result(&self) -> bool {
        matches!(self.probe.state, State::Exited(_))
    }

    pub(super) fn probe_due_ns(&self) -> Option<u64> {
        (!self.has_passed_probe()).then_some(self.probe.due_ns)
    }

    pub(super) fn advance_probe(&mut self, now_ns: u64) -> Result<(), String> {
        match self.probe.state {
            State::Exited(Status::Code(0)) => {
                self.machine
                    .log(format_args!("the health command succeeds"));
                self.end_attempt(State::Passed);
            }
            State::Exited(status) => self.fail_attempt(&status.to_string(), now_ns),
            State::Running if now_ns >= self.probe.due_ns => {
                self.probe.timeouts += 1;
                self.fail_attempt("timed out", now_ns);
            }
            State::Idle if now_ns >= self.probe.due_ns => {
                let kernel = self.machine.kernel().filter(|_| !self.has_ended);
                let Some((kernel, command)) = kernel.zip(self.node.health_command()) else {
                    self.probe.due_ns = now_ns + RETRY_NS;
                    return Ok(());
                };
                Job::Health.start(&kernel, &command, &self.env, &self.node.data[0])?;
                self.probe.state = State::Running;
                self.probe.due_ns = now_ns + (TIMEOUT_NS << self.probe.timeouts);
                self.probe.output = Output::default();
            }
            State::Idle | State::Running | State::Passed => {}
        }
        Ok(())
    }

    pub(super) fn abandon_probe(&mut self) {
        self.end_attempt(State::Idle);
        self.probe = Probe::default();
    }

    fn end_attempt(&mut self, next: State) {
        self.machine
            .kernel()
            .inspect(|it| it.kill(Job::Health.into()));
        self.probe.state = next;
    }

    fn fail_attempt(&mut self, how: &str, now_ns: u64) {
        let what = format!("the health command {how}");
        self.machine.log(format_args!("{what}"));
        let output = &self.probe.output;
        let lines = [format!("its last attempt {how}")]
            .into_iter()
            .chain(output.quote());
        self.probe.last_failure = Some(FailedAttempt {
            symptom: output.tail.symptom(what, None, now_ns),
            records: lines.map(Evidence::from).collect(),
        });
        self.probe.due_ns = now_ns + RETRY_NS;
        self.end_attempt(State::Idle);
    }
}

impl Conductor<'_> {
    /// Checks that every server becomes healthy after the faults.
    pub(super) async fn check_health(&mut self) -> Checked {
        let limit_ms = self.config.phases.recovery_limit_ms;
        if limit_ms == 0 || !self.config.has_health_commands() {
            return Ok(());
        }
        if self.may_be_unavailable() {
            self.list_skipped("all health commands were skipped: no majority is free of bit rot");
            return Ok(());
        }
        if self
            .servers()
            .any(|it| it.node.health_command().is_some() && it.has_bit_rot())
        {
            self.list_skipped("the health command of a server with bit rot was skipped");
        }
        let has_checked = self.servers().any(Member::needs_probe);
        self.has_checked_health = has_checked;
        let end_ns = self.now_ns() + limit_ms * NS_PER_MS;
        let limit = format!("{limit_ms} ms (`recovery_limit_ms`)");
        self.await_health(end_ns, SERVER_UNHEALTHY, &limit).await
    }

    fn list_skipped(&mut self, what: &str) {
        self.excused.push(ExcusedStop {
            what: what.into(),
            output: String::new(),
        });
    }

    /// Runs until each health command has succeeded once. Fails with `property` at `end_ns`, which
    /// `limit` describes.
    pub(super) async fn await_health(
        &mut self,
        end_ns: u64,
        property: &str,
        limit: &str,
    ) -> Checked {
        loop {
            let now_ns = self.now_ns();
            for server in self.members.iter_mut().filter(|it| it.needs_probe()) {
                server
                    .advance_probe(now_ns)
                    .map_err(|why| Verdict::Unknown { why })?;
            }
            let pending = Vec::from_iter(self.servers().filter(|it| it.needs_probe()));
            let Some(server) = pending.first() else {
                break;
            };
            if now_ns >= end_ns {
                return Err(self.with_stacks(self.unhealthy(server, property, limit), server));
            }
            let next_ns = pending
                .iter()
                .map(|it| it.probe.due_ns)
                .fold(end_ns, u64::min);
            let has_exited = |it: &Member| it.needs_probe() && it.has_probe_result();
            self.run_until(next_ns, |it| it.servers().any(has_exited))
                .await?;
        }
        for member in &mut self.members {
            member.probe = Probe::default();
        }
        Ok(())
    }

    pub(super) fn unhealthy(&self, server: &Member, property: &str, limit: &str) -> Verdict {
        let now_ns = self.now_ns();
        let what = format!("the health command has not succeeded within {limit}");
        let mut records = vec![server.cite(now_ns, what)];
        let Some(attempt) = &server.probe.last_failure else {
            return Verdict::invalid(property, records);
        };
        records.extend(attempt.records.iter().cloned());
        let reason = server.output.reason(now_ns);
        records.extend(reason.map(|line| format!("output of the server: {line}").into()));
        Verdict::with_symptom(property, attempt.symptom.clone(), records)
    }
}
