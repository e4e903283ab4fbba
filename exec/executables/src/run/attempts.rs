//! Repeats a run that has ended in an endless computation, because the thread may only have been
//! polling. The tracer can make a loop that counts yield only if it knows the loop in advance.
//!
//! A known loop changes the schedule. A run therefore never learns loops from another seed, only
//! from `polling_loops` in the system file.

use crate::run::replay_options::ReplayOptions;
use crate::spec::system::SystemSpec;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::Run;
use gamekeeper_tracee::{CountingLoop, DeclaredLoop, Limits, Tracer};
use gamekeeper_world::lock;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

/// Limits the repetitions, each of which costs `compute_limit_s`.
const LOOPS_MAX: usize = 8;

pub struct Attempt {
    run: Run,
    /// The loop in which the run has ended.
    endless: Option<CountingLoop>,
    endless_name: Option<DeclaredLoop>,
    stale: Vec<DeclaredLoop>,
    /// Whether every loop that was made to yield has ended.
    were_polling: bool,
}

impl Attempt {
    /// Completes `run` with the CPU time of its tracer.
    pub fn new(mut run: Run, tracer: &Tracer, loops: &[CountingLoop]) -> Attempt {
        for (machine, time) in tracer.cpu_time_by_owner() {
            run.outcome
                .machine_cpu_ns
                .insert(machine, time.as_nanos() as u64);
        }
        run.outcome.cpu_ns = tracer.cpu_time().as_nanos() as u64;
        Attempt {
            run,
            endless: tracer.endless_loop(),
            endless_name: tracer.endless_loop_name(),
            stale: tracer.stale_loops(),
            were_polling: loops.iter().all(|it| tracer.has_ended(*it)),
        }
    }
}

/// Creates the tracer of an attempt, in which `loops` and the declared loops yield.
pub fn create_tracer(spec: &SystemSpec, loops: &[CountingLoop]) -> Result<Rc<Tracer>, String> {
    let tracer = Tracer::new(Limits {
        compute: Duration::from_secs(spec.compute_limit_s.into()),
        memory_bytes: u64::from(spec.memory_limit_mb) << 20,
    });
    let tracer = tracer.map_err(|errno| format!("cannot create a tracer: {errno}"))?;
    tracer.set_profile(spec.cpu);
    tracer.yield_in(loops);
    tracer.declare_loops(&spec.polling_loops);
    Ok(tracer)
}

/// Calls `attempt` with a growing list of loops that yield. If a loop does not end although it
/// yields, the result is the run that has reported it as endless.
pub fn run(
    spec: &SystemSpec,
    mut options: ReplayOptions,
    attempt: impl Fn(ReplayOptions, &[CountingLoop]) -> Result<Attempt, String>,
) -> Result<Run, String> {
    let visit = options.visit.take();
    let known_loops = options.debug.as_ref().map(|it| it.loops.clone());
    if let Some(loops) = known_loops.as_ref().and_then(|it| it.get()) {
        return attempt(options, loops).map(|it| it.run);
    }
    let silent = ReplayOptions {
        stalled_places: options.stalled_places.clone(),
        recording: options.recording.clone(),
        ..ReplayOptions::default()
    };
    let mut loops = Vec::new();
    let mut accepted = attempt(options.clone(), &loops)?;
    let mut discovered = Vec::new();
    while let Some(endless) = accepted.endless.filter(|_| loops.len() < LOOPS_MAX) {
        let more = [&loops[..], &[endless]].concat();
        let mut next = attempt(silent.clone(), &more)?;
        // An attempt that was cut short does not show that the loop is endless.
        if !next.were_polling && !matches!(next.run.outcome.verdict, Verdict::Unknown { .. }) {
            accepted.run.outcome.add_cpu_time(&next.run.outcome);
            break;
        }
        next.run.outcome.add_cpu_time(&accepted.run.outcome);
        discovered.extend(accepted.endless_name.filter(|_| next.were_polling));
        accepted = next;
        loops = more;
    }
    let has_output = options.debug.is_some()
        || options.printed_calls.is_some()
        || options.printed_messages.is_some()
        || options.recorder.is_some();
    if !loops.is_empty() && has_output {
        let _ = writeln!(
            io::stdout(),
            "the run starts again, because a polling loop has to yield"
        );
        if let Some(recorder) = &options.recorder {
            recorder.reset()?;
        }
        let earlier = accepted.run.outcome;
        accepted = attempt(options, &loops)?;
        accepted.run.outcome.add_cpu_time(&earlier);
    }
    // Only a complete run shows which loops have to yield.
    if visit.is_some() {
        attempt(
            ReplayOptions {
                visit,
                ..ReplayOptions::default()
            },
            &loops,
        )?;
    }
    if let Some(known) = known_loops {
        known.get_or_init(|| loops);
    }
    advise(spec, &discovered, &accepted.stale);
    Ok(accepted.run)
}

/// Prints how to update `polling_loops`. A sweep prints each piece of advice once.
fn advise(spec: &SystemSpec, discovered: &[DeclaredLoop], stale: &[DeclaredLoop]) {
    static STALE: Mutex<BTreeSet<DeclaredLoop>> = Mutex::new(BTreeSet::new());
    static DISCOVERED: Mutex<BTreeSet<DeclaredLoop>> = Mutex::new(BTreeSet::new());
    for name in stale {
        if lock(&STALE).insert(name.clone()) {
            print_error(&format!(
                "warning: `{name}` is ignored, because the file has changed; remove it from `polling_loops`"
            ));
        }
    }
    let declared = &spec.polling_loops;
    let mut undeclared = lock(&DISCOVERED);
    let before = undeclared.len();
    undeclared.extend(
        discovered
            .iter()
            .filter(|it| !declared.contains(it))
            .cloned(),
    );
    if undeclared.len() > before {
        let valid = declared.iter().filter(|it| !stale.contains(it));
        let names = Vec::from_iter(valid.chain(&*undeclared).map(ToString::to_string));
        print_error(&format!(
            "note: discovering a polling loop takes {} s of CPU time in each run; to avoid that, put \
             this line at the top of the system file:",
            spec.compute_limit_s
        ));
        print_error(&format!("polling_loops = {}", toml::Value::from(names)));
    }
}
