//! Runs the `health` command of a server, and retries it until it succeeds.

use crate::run::job::Job;
use crate::run::judge::{Checked, unknown};
use crate::run::output::Transcript;
use crate::run::supervisor::Member;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Evidence, Symptom, Verdict};

const RETRY_NS: u64 = 500 * NS_PER_MS;
/// The timeout of the first attempt. It doubles whenever it expires, so that a slow command succeeds.
const TIMEOUT_NS: u64 = 2_000 * NS_PER_MS;

/// The health check of one server.
#[derive(Default)]
pub struct Probe {
    state: State,
    /// When the next attempt begins, or the current one times out.
    due_ns: u64,
    timeouts: u32,
    /// The output of the current attempt.
    output: Transcript,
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

impl Probe {
    pub fn record_output(&mut self, line: &str, now_ns: u64) {
        self.output.push(line, now_ns);
    }

    pub fn record_exit(&mut self, status: Status) {
        // An attempt that was killed at its timeout has already failed.
        if self.state == State::Running {
            self.state = State::Exited(status);
        }
    }

    pub fn has_passed(&self) -> bool {
        self.state == State::Passed
    }

    /// True if an attempt has ended, and [`Self::advance`] has not seen that yet.
    pub fn has_result(&self) -> bool {
        matches!(self.state, State::Exited(_))
    }

    /// When [`Self::advance`] next has something to do.
    pub fn next_ns(&self) -> Option<u64> {
        (!self.has_passed()).then_some(self.due_ns)
    }

    /// Begins or ends an attempt if that is due. Fails if the command cannot be started.
    pub fn advance(&mut self, server: &Member) -> Checked {
        let now_ns = server.now_ns();
        match self.state {
            State::Exited(Status::Code(0)) => {
                server
                    .machine
                    .log(format_args!("the health command succeeds"));
                self.end_attempt(server, State::Passed);
            }
            State::Exited(status) => self.fail_attempt(server, &status.to_string(), now_ns),
            State::Running if now_ns >= self.due_ns => {
                self.timeouts += 1;
                self.fail_attempt(server, "timed out", now_ns);
            }
            State::Idle if now_ns >= self.due_ns => {
                let is_running = server.is_up() && !server.has_ended;
                let Some(command) = server.spec.health_command().filter(|_| is_running) else {
                    self.due_ns = now_ns + RETRY_NS;
                    return Ok(());
                };
                server.start(Job::Health, &command).map_err(unknown)?;
                self.state = State::Running;
                self.due_ns = now_ns + (TIMEOUT_NS << self.timeouts);
                self.output = Transcript::default();
            }
            State::Idle | State::Running | State::Passed => {}
        }
        Ok(())
    }

    /// Disregards a success, and schedules another attempt.
    pub fn repeat(&mut self, now_ns: u64) {
        assert!(self.has_passed(), "no attempt is running");
        self.state = State::Idle;
        self.due_ns = now_ns + RETRY_NS;
    }

    /// Kills any attempt, and forgets the earlier ones.
    pub fn abandon(&mut self, server: &Member) {
        self.end_attempt(server, State::Idle);
        *self = Probe::default();
    }

    fn end_attempt(&mut self, server: &Member, next: State) {
        server.kill(Job::Health);
        self.state = next;
    }

    fn fail_attempt(&mut self, server: &Member, how: &str, now_ns: u64) {
        let what = format!("the health command {how}");
        server.machine.log(format_args!("{what}"));
        let output = &self.output;
        let lines = [format!("its last attempt {how}")]
            .into_iter()
            .chain(output.quote());
        self.last_failure = Some(FailedAttempt {
            symptom: output.symptom(what, None, now_ns),
            records: lines.map(Evidence::from).collect(),
        });
        self.due_ns = now_ns + RETRY_NS;
        self.end_attempt(server, State::Idle);
    }

    /// The verdict on a server that has not passed within `limit`.
    pub fn unhealthy(&self, server: &Member, property: &str, limit: &str) -> Verdict {
        let now_ns = server.now_ns();
        let what = format!("the health command has not succeeded within {limit}");
        let mut records = vec![server.cite(now_ns, what)];
        let Some(attempt) = &self.last_failure else {
            return Verdict::invalid(property, records);
        };
        records.extend(attempt.records.iter().cloned());
        let reason = server.output.reason(now_ns);
        records.extend(reason.map(|line| format!("output of the server: {line}").into()));
        Verdict::with_symptom(property, attempt.symptom.clone(), records)
    }
}
