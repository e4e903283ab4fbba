//! Executes each run in a worker process, so that a step that never ends yields a verdict.
//!
//! Only the exit of its process stops a spinning thread and frees its memory. The worker's
//! watchdog therefore reports the number of the endless step, and the worker exits. A second
//! worker stops just before that step, which gives a reproducible fingerprint and a complete run
//! directory.
//!
//! A kill from outside, as when memory is short, says nothing about the run. The supervisor repeats
//! the job once, and then reports that the run has no result.
//!
//! A worker is the same binary with the same arguments. Its standard input is a socket that carries
//! one `Job` and then the `Report`s, as lines of JSON. Standard output stays free for custom
//! clients.

mod watchdog;
pub(crate) mod worker;

use crate::run::unrecorded_run;
use crate::scenario::Scenario;
use gamekeeper_reports::rundir::{Outcome, Verdict};
use gamekeeper_runner::{Keep, Run};
use gamekeeper_world::steps::ENDLESS_STEP;
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP};
use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::Path;
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use watchdog::Alarm;

pub use watchdog::Limits;

/// The name of the property in verdicts.
pub const TERMINATION: &str = "Termination";

/// The running binary, even if its file has since been rebuilt.
const OWN_BINARY: &str = "/proc/self/exe";

/// The signals with which the code of a run can end its own process. Any other comes from outside.
const CRASH_SIGNALS: [i32; 6] = [SIGABRT, SIGBUS, SIGFPE, SIGILL, SIGSEGV, SIGTRAP];

/// Starts workers, and turns their failures into verdicts.
#[derive(Clone)]
pub struct Supervisor {
    /// The command line of a worker, beginning with its name.
    pub args: Vec<OsString>,
    pub limits: Limits,
    /// The virtual second that a worker has reported last.
    pub second: Arc<AtomicU64>,
}

/// A run, with the step before which it had to be stopped, if any.
pub struct Supervised {
    pub run: Run,
    pub stop_at: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Job {
    scenario: Scenario,
    keeps_everything: bool,
    limits: Limits,
    stop_at: Option<u64>,
    /// Send [`Report::Step`], which costs a system call per step.
    reports_steps: bool,
}

#[derive(Serialize, Deserialize)]
enum Report {
    Step(u64),
    /// The run has reached this virtual second.
    Second(u64),
    Alarm {
        alarm: Alarm,
        cpu_ns: u64,
    },
    Finished {
        outcome: Box<Outcome>,
        history: String,
        events: String,
        trace: String,
    },
}

impl Supervisor {
    /// Returns `None` if the user wants runs in this process, for a debugger or a profiler, or if
    /// the system has no `/proc` for the watchdog.
    pub fn new() -> Option<Supervisor> {
        let is_wanted = std::env::var_os("SIM_IN_PROCESS").is_none();
        (is_wanted && Path::new(OWN_BINARY).exists()).then(|| Supervisor {
            args: std::env::args_os().collect(),
            limits: Limits::DEFAULT,
            second: Arc::default(),
        })
    }

    /// Runs a scenario.
    ///
    /// # Errors
    /// If no worker can finish, returns a run that has only a verdict.
    pub fn run(&self, scenario: &Scenario, keep: Keep) -> Result<Supervised, Box<Run>> {
        let mut job = Job {
            scenario: scenario.clone(),
            keeps_everything: keep == Keep::Everything,
            limits: self.limits,
            stop_at: None,
            reports_steps: false,
        };
        let mut lost_cpu_ns = 0;
        let mut was_killed = false;
        let mut has_no_result = false;
        let unknown = |why| Verdict::Unknown { why };
        let invalid = |what: String| Verdict::invalid(TERMINATION, vec![what.into()]);
        let verdict = loop {
            let (report, status) = match self.execute(&job) {
                Ok(ended) => ended,
                Err(_) if job.stop_at.is_some() => break invalid(ENDLESS_STEP.into()),
                Err(error) => {
                    has_no_result = true;
                    break unknown(format!(
                        "no result, because no worker process could be run: {error}"
                    ));
                }
            };
            let is_killed = status
                .signal()
                .is_some_and(|signal| !CRASH_SIGNALS.contains(&signal));
            match report {
                Some(Report::Finished {
                    outcome,
                    history,
                    events,
                    trace,
                }) => {
                    let mut run = Run {
                        outcome: *outcome,
                        history: history.into_bytes(),
                        events: events.into_bytes(),
                        trace,
                        ..Run::new(scenario.seed)
                    };
                    run.outcome.cpu_ns += lost_cpu_ns;
                    let stop_at = job.stop_at;
                    return Ok(Supervised { run, stop_at });
                }
                Some(Report::Alarm { alarm, cpu_ns }) => {
                    lost_cpu_ns += cpu_ns;
                    match alarm {
                        Alarm::Step(step) if job.stop_at.is_none() => job.stop_at = Some(step),
                        // Stopping a run drops its tasks, so it cannot avoid a destructor.
                        Alarm::Step(_) => break invalid("the cleanup of a task never ends".into()),
                        Alarm::Clock => break invalid("virtual time has stopped advancing".into()),
                        Alarm::Memory => break unknown("the run needs too much memory".into()),
                    }
                }
                _ if is_killed && !was_killed => was_killed = true,
                // An earlier worker has found the violation, and only its timeline is lost.
                _ if is_killed && job.stop_at.is_some() => break invalid(ENDLESS_STEP.into()),
                _ if is_killed => {
                    has_no_result = true;
                    break unknown(format!(
                        "no result, because the worker process was killed twice from outside \
                         ({status}); free some memory, and run the seed again or resume the sweep"
                    ));
                }
                // A stack overflow or a failed allocation aborts the worker. Find out in which step.
                None if !job.reports_steps => job.reports_steps = true,
                Some(Report::Step(step)) if job.stop_at.is_none() => job.stop_at = Some(step),
                None | Some(Report::Step(_) | Report::Second(_)) => {
                    break unknown(format!("the worker process has ended with {status}"));
                }
            }
        };
        let mut run = unrecorded_run(scenario, verdict);
        run.outcome.cpu_ns = lost_cpu_ns;
        run.outcome.has_no_result = has_no_result;
        Err(Box::new(run))
    }

    /// Runs one worker until it exits, and returns its last report.
    fn execute(&self, job: &Job) -> io::Result<(Option<Report>, ExitStatus)> {
        let (socket, workers_end) = UnixStream::pair()?;
        let mut worker = Command::new(OWN_BINARY)
            .arg0(&self.args[0])
            .args(&self.args[1..])
            .env(worker::MARKER, std::process::id().to_string())
            // mimalloc returns free memory to the system after a delay. The resident memory, which the
            // watchdog limits, would then depend on real time.
            .env("MIMALLOC_PURGE_DELAY", "-1")
            .stdin(OwnedFd::from(workers_end))
            .spawn()?;
        // An error on the socket means that the worker has died, which its status shows.
        let _sent = send(&socket, job);
        let mut last = None;
        for line in BufReader::new(socket).lines().map_while(Result::ok) {
            match serde_json::from_str(&line).ok() {
                Some(Report::Second(second)) => self.second.store(second, Ordering::Relaxed),
                report if matches!(last, None | Some(Report::Step(_))) => last = report,
                // After an alarm, the run may begin more steps before its process exits.
                _ => {}
            }
        }
        Ok((last, worker.wait()?))
    }
}

fn send(mut socket: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    socket.write_all(&line)
}
