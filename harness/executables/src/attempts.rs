//! Repeats a run that has ended in an endless computation, because the thread may only have been
//! polling. The tracer can make a loop that counts yield only if it knows the loop in advance.

use crate::conductor::Observation;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::Run;
use gamekeeper_tracee::{CountingLoop, Tracer};
use std::fs;
use std::io::{self, Write};

/// Limits the repetitions, each of which costs `compute_limit_s`.
const LOOPS_MAX: usize = 8;

pub struct Attempt {
    run: Run,
    /// The loop in which the run has ended.
    endless: Option<CountingLoop>,
    /// Whether every loop that was made to yield has ended.
    were_polling: bool,
}

impl Attempt {
    pub fn new(run: Run, tracer: &Tracer, loops: &[CountingLoop]) -> Attempt {
        Attempt {
            run,
            endless: tracer.endless_loop(),
            were_polling: loops.iter().all(|it| tracer.has_ended(*it)),
        }
    }
}

/// Calls `attempt` with a growing list of loops that yield. If a loop does not end although it
/// yields, the result is the run that has reported it as endless.
pub fn run(
    observation: Observation,
    attempt: impl Fn(Observation, &[CountingLoop]) -> Result<Attempt, String>,
) -> Result<Run, String> {
    let silent = Observation {
        stalled_places: observation.stalled_places.clone(),
        ..Observation::default()
    };
    let mut loops = Vec::new();
    let mut accepted = attempt(observation.clone(), &loops)?;
    let mut cpu_ns = accepted.run.outcome.cpu_ns;
    while let Some(endless) = accepted.endless.filter(|_| loops.len() < LOOPS_MAX) {
        let more = [&loops[..], &[endless]].concat();
        let next = attempt(silent.clone(), &more)?;
        cpu_ns += next.run.outcome.cpu_ns;
        // An attempt that was cut short does not show that the loop is endless.
        if !next.were_polling && !matches!(next.run.outcome.verdict, Verdict::Unknown { .. }) {
            break;
        }
        accepted = next;
        loops = more;
    }
    if !loops.is_empty() && (observation.export.is_some() || observation.printed_calls.is_some()) {
        let _ = writeln!(
            io::stdout(),
            "the run starts again, because a polling loop has to yield"
        );
        if let Some(export) = &observation.export {
            // The directory was empty before the first attempt.
            let clear = |entry: io::Result<fs::DirEntry>| fs::remove_dir_all(entry?.path());
            let mut entries = fs::read_dir(&export.to).into_iter().flatten();
            (entries.try_for_each(clear))
                .map_err(|error| format!("{}: {error}", export.to.display()))?;
        }
        accepted = attempt(observation, &loops)?;
    }
    accepted.run.outcome.cpu_ns = cpu_ns;
    Ok(accepted.run)
}
