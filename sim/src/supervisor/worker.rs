//! The process that executes one run, while its main thread watches.

use super::watchdog::{RunThread, Watchdog};
use super::{Job, Report, send};
use crate::scenario::Scenario;
use gamekeeper_runner::{Keep, Run};
use gamekeeper_world::steps::StepCounter;
use rlimit::Resource;
use signal_hook::consts::{SIGINT, SIGTERM};
use std::io::{self, BufRead, BufReader};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::parent_id;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The environment variable that makes a process a worker. It holds the supervisor's process id.
pub(super) const MARKER: &str = "SIM_WORKER_OF";

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Whether this process is the worker of a supervisor that is still running.
fn has_supervisor() -> bool {
    std::env::var(MARKER).is_ok_and(|id| id == parent_id().to_string())
}

/// What the thread of a run must call first.
pub type Prepare = Box<dyn FnOnce() + Send>;

/// If this process is a worker, passes its job to `execute` and exits.
pub fn serve_if_worker(execute: impl FnOnce(&Scenario, Keep, Prepare) -> Run + Send + 'static) {
    if std::env::var_os(MARKER).is_none() {
        return;
    }
    let served = serve(execute);
    if let Err(error) = &served
        && has_supervisor()
    {
        eprintln!("the worker process has failed: {error}");
    }
    std::process::exit(served.is_err().into());
}

fn serve(execute: impl FnOnce(&Scenario, Keep, Prepare) -> Run + Send + 'static) -> io::Result<()> {
    // Ctrl-C reaches the whole process group, but a sweep lets its current runs finish.
    for signal in [SIGINT, SIGTERM] {
        signal_hook::flag::register(signal, Arc::default())?;
    }
    let socket = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut line = String::new();
    BufReader::new(&socket).read_line(&mut line)?;
    let job: Job = serde_json::from_str(&line)?;
    limit_address_space(job.limits.address_space_bytes)?;

    let mut counter = StepCounter {
        stop_at: job.stop_at,
        ..StepCounter::default()
    };
    if job.reports_steps {
        let socket = socket.try_clone()?;
        // This fails only if the supervisor is gone, which the main thread notices.
        counter.on_step = Some(Box::new(move |step| _ = send(&socket, &Report::Step(step))));
    }
    let progress = counter.progress.clone();
    let mut watchdog = Watchdog::new(job.limits);
    let keep = if job.keeps_everything {
        Keep::Everything
    } else {
        Keep::Outcome
    };
    let (announce, announced) = mpsc::channel();
    let (finish, finished) = mpsc::channel();
    std::thread::Builder::new().spawn(move || {
        let prepare = Box::new(move || {
            counter.install();
            _ = announce.send(RunThread::current());
        });
        _ = finish.send(execute(&job.scenario, keep, prepare));
    })?;
    let thread = announced.recv().map_err(io::Error::other)??;
    while has_supervisor() {
        match finished.recv_timeout(SAMPLE_INTERVAL) {
            Ok(run) => return send(&socket, &report_of(run)?),
            Err(RecvTimeoutError::Timeout) => send(&socket, &Report::Second(progress.second()))?,
            Err(error @ RecvTimeoutError::Disconnected) => return Err(io::Error::other(error)),
        }
        if let Some(sample) = thread.sample(&progress)
            && let Some(alarm) = watchdog.check(sample)
        {
            let cpu_ns = sample.cpu.as_nanos() as u64;
            return send(&socket, &Report::Alarm { alarm, cpu_ns });
        }
    }
    Ok(())
}

/// Makes a larger allocation fail, which aborts the worker.
fn limit_address_space(bytes: u64) -> io::Result<()> {
    let (soft, hard) = Resource::AS.get()?;
    Resource::AS.set(soft.min(bytes), hard)
}

fn report_of(run: Run) -> io::Result<Report> {
    Ok(Report::Finished {
        outcome: Box::new(run.outcome),
        history: String::from_utf8(run.history).map_err(io::Error::other)?,
        events: String::from_utf8(run.events).map_err(io::Error::other)?,
        trace: run.trace,
    })
}
