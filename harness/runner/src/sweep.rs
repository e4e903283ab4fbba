//! Runs a range of seeds, or a shard of it, each seed on its own thread. The outcome of a seed does
//! not depend on the number of parallel jobs.
//!
//! Every run is written to a results file when it ends. [`gamekeeper_reports::results`] describes
//! the file, [`gamekeeper_reports::sweep`] summarizes it.

use crate::plan::Family;
use crate::rundir::{self, REVISION};
use crate::scenario::{INTENSITY_NORMAL, Scenario, ScenarioSource, binary_name, quoted};
use crate::search::Trial;
use crate::{Keep, Run, System};
use anyhow::Context as _;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::results::{ResultsWriter, Seeds, Sweep, SweepRun};
use gamekeeper_reports::rundir::{Identity, Outcome, Symptom, Verdict};
use gamekeeper_reports::sweep::{SweepSummary, Tally};
use gamekeeper_world::lock;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

/// If runs are not hermetic, a sweep repeats one in this many valid ones, starting with the first.
/// The number is prime, so that the repeated runs are spread over all shards unless the shard count is
/// a multiple of it.
const REPEATED_ONE_IN: u64 = 11;

pub(crate) const DETERMINISM: &str = "determinism";
const CHANGED_FILES_LISTED: usize = 5;

/// How often a sweep prints its progress if it has no progress bar.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// How often a sweep checks whether it has been interrupted.
const INTERRUPTION_POLL: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub struct SweepOptions {
    /// The command line with the arguments that determine the set of runs, excluding the shard.
    pub command: String,
    pub seeds: Seeds,
    /// The index of the shard to run, from 0, and the number of shards.
    pub shard: (u64, u64),
    /// Every seed runs with each of these. An empty one leaves everything to the seed.
    pub scenarios: Vec<ScenarioSource>,
    /// Takes precedence over the intensity in the files.
    pub intensity_permille: Option<u32>,
    /// The number of parallel runs.
    pub jobs: usize,
    /// No run is started once the finished ones of this shard, including resumed ones, have used
    /// this CPU time.
    pub budget: Option<Duration>,
    /// No run is started after this wall-clock time.
    pub minutes_max: Option<u64>,
    /// No run is started after the first violation. One that the control run has too counts only
    /// once another seed has a different result.
    pub stop_at_first: bool,
    /// Directory for the results file and the run directories of failures.
    pub out: PathBuf,
    /// Skip the runs that are already in the results file.
    pub resume: bool,
    /// Show no progress bar.
    pub quiet: bool,
}

/// Runs every scenario with every seed of the shard.
pub fn sweep(system: &impl System, options: &SweepOptions) -> anyhow::Result<SweepSummary> {
    let jobs = runs(options).map(|(seed, source)| Job::Seed(seed, source));
    run_jobs(system, options, None, jobs)
}

/// One run of a sweep or of a search.
pub(crate) enum Job<'a, S> {
    Seed(u64, &'a ScenarioSource),
    Trial(Box<Trial<S>>),
}

impl<'a, S> Job<'a, S> {
    fn number(&self) -> u64 {
        match self {
            Job::Seed(seed, _) => *seed,
            Job::Trial(trial) => trial.record.number,
        }
    }

    fn source(&self) -> Option<&'a ScenarioSource> {
        match self {
            Job::Seed(_, source) => Some(source),
            Job::Trial(_) => None,
        }
    }

    fn label(&self) -> String {
        match self {
            Job::Seed(seed, source) if source.is_empty() => format!("seed {seed}"),
            Job::Seed(seed, source) => format!("seed {seed} of {source}"),
            Job::Trial(trial) => format!("trial {}", trial.record.number),
        }
    }
}

pub(crate) fn run_jobs<'a, S: System>(
    system: &S,
    options: &SweepOptions,
    search_seed: Option<u64>,
    jobs: impl Iterator<Item = Job<'a, S::Settings>> + Send,
) -> anyhow::Result<SweepSummary> {
    let shard = options.shard;
    let mut sweep = Sweep::new(options.command.clone(), &REVISION, options.seeds, shard);
    sweep.search = search_seed;
    sweep.system = system.file().map(base_name);
    sweep.start_time = system.start_time();
    sweep.intensity_permille = options.intensity_permille;
    for source in &options.scenarios {
        if let Some(name) = source.name() {
            let hash = crc32fast::hash(format!("{:?}", source.content).as_bytes());
            sweep.scenarios.insert(name, format!("{hash:08x}"));
        }
        sweep.variants.extend(source.to_variant());
    }
    let goals = system.coverage_goals();
    sweep.properties = goals.properties;
    sweep.probes = goals.probes;
    sweep.messages = goals.messages;
    let mut tally = Tally::default();
    let part = tally.expect(&sweep, shard.0..shard.0 + 1, &options.out);
    let mut inputs = BTreeMap::new();
    let known = |mut run: SweepRun| {
        if let Some(name) = outdated_input(system, &run.inputs) {
            return Err(name);
        }
        inputs.append(&mut run.inputs);
        tally.add(part, run);
        Ok(())
    };
    let writer = ResultsWriter::open(&options.out, &sweep, options.resume, known)?;
    let bar = progress_bar(&sweep, tally.runs(), options.quiet);
    let results = Mutex::new(SweepResults {
        writer,
        tally,
        part,
        inputs,
        announced: BTreeSet::new(),
        is_stopped: false,
        has_found_first: false,
        budget: options.budget,
    });

    let deadline = options
        .minutes_max
        .map(|minutes| Instant::now() + Duration::from_secs(minutes * 60));
    let todo = Mutex::new(jobs);
    let exits = Arc::new(AtomicBool::new(false));
    let interrupted = interruption(&exits).context("cannot install signal handlers")?;
    let has_time_ended =
        || lock(&results).has_spent_budget() || deadline.is_some_and(|at| Instant::now() >= at);
    let is_aborted = || interrupted.load(Ordering::Relaxed) || lock(&results).is_stopped;
    let has_found_first = || lock(&results).has_found_first;
    let should_continue = || !is_aborted() && !has_time_ended() && !has_found_first();
    let running = Mutex::new(BTreeSet::new());
    let running = || running.lock().expect("a worker does not panic");
    let control = Control::default();
    let work = || {
        while should_continue() {
            let next = todo.lock().expect("a worker does not panic").next();
            let Some(job) = next else {
                break;
            };
            let label = job.label();
            running().insert(label.clone());
            let done = run_one(system, options, job, &results, &control, &bar);
            running().remove(&label);
            done?;
        }
        Ok(())
    };
    thread::scope(|scope| {
        // The channel is disconnected once every worker has ended.
        let (alive, ended) = mpsc::channel::<()>();
        let workers: Vec<_> = std::iter::repeat_n(alive, options.jobs)
            .map(|alive| {
                scope.spawn(|| {
                    let done: anyhow::Result<()> = work();
                    lock(&results).is_stopped |= done.is_err();
                    drop(alive);
                    done
                })
            })
            .collect();
        let mut shown = Instant::now();
        while ended.recv_timeout(INTERRUPTION_POLL) == Err(RecvTimeoutError::Timeout) {
            bar.tick();
            if bar.is_hidden() && !options.quiet && shown.elapsed() >= PROGRESS_INTERVAL {
                shown = Instant::now();
                let of = bar
                    .length()
                    .map_or(String::new(), |left| format!(" of {left}"));
                print_error(&format!("{}{of} runs, {}", bar.position(), bar.message()));
            }
            if interrupted.load(Ordering::Relaxed) {
                bar.suspend(|| report_running(&running()));
                break;
            }
        }
        // From here on, a signal exits the process. This is not enabled earlier because the
        // `timeout` command sends two signals in quick succession.
        exits.store(true, Ordering::Relaxed);
        let mut done = Ok(());
        for worker in workers {
            done = done.and(worker.join().expect("a worker does not panic"));
        }
        done
    })?;
    bar.finish_and_clear();
    // The first violation is the limit only of a sweep that has no time.
    let has_time = options.budget.is_some() || deadline.is_some();
    let is_at_limit = has_time_ended() || has_found_first() && !has_time;
    sweep.has_reached_limit = sweep.seeds.is_open() && is_at_limit && !is_aborted();
    let mut results = results.into_inner().expect("a worker does not panic");
    let mut save_error = None;
    if sweep.has_reached_limit {
        match results.writer.replace_header(&sweep) {
            Ok(()) => {
                _ = results
                    .tally
                    .expect(&sweep, shard.0..shard.0 + 1, &options.out)
            }
            Err(error) => save_error = Some(error.to_string()),
        }
    }
    let mut summary = results.tally.summary();
    summary.save_error = save_error.or(summary.save_error);
    Ok(summary)
}

/// Prints the runs that are in progress, because the process may be killed before a stalled run
/// ends.
fn report_running(running: &BTreeSet<String>) {
    for run in running {
        let name = binary_name();
        print_error(&format!("{name}: interrupted; waiting for {run} to end"));
    }
}

/// Returns a flag that SIGINT or SIGTERM sets, so that the sweep stops starting runs and prints its
/// summary. Once `exits` is set, a signal exits the process immediately.
fn interruption(exits: &Arc<AtomicBool>) -> std::io::Result<Arc<AtomicBool>> {
    const EXIT_INTERRUPTED: i32 = 130;
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_shutdown(signal, EXIT_INTERRUPTED, exits.clone())?;
        flag::register(signal, interrupted.clone())?;
    }
    Ok(interrupted)
}

/// Like [`interruption`], for a command without a supervising thread. A second signal exits the
/// process, unless it follows immediately, as that of `timeout` does.
pub(crate) fn interruption_with_grace() -> std::io::Result<Arc<AtomicBool>> {
    let exits = Arc::new(AtomicBool::new(false));
    let interrupted = interruption(&exits)?;
    let watched = interrupted.clone();
    thread::spawn(move || {
        while !watched.load(Ordering::Relaxed) {
            thread::park_timeout(INTERRUPTION_POLL);
        }
        thread::park_timeout(INTERRUPTION_POLL);
        exits.store(true, Ordering::Relaxed);
    });
    Ok(interrupted)
}

/// All runs of the shard: all scenarios with the first seed, then with the next.
fn runs(options: &SweepOptions) -> impl Iterator<Item = (u64, &ScenarioSource)> {
    let Range { start, end } = options.seeds.range();
    let (shard, shards) = options.shard;
    let seeds = start.saturating_add(shard)..end;
    seeds
        .step_by(usize::try_from(shards).expect("the number of shards is bounded"))
        .flat_map(move |seed| options.scenarios.iter().map(move |source| (seed, source)))
}

/// The results of a running sweep.
struct SweepResults {
    writer: ResultsWriter,
    tally: Tally,
    /// The index that identifies this sweep in `tally`, which can combine several sweeps.
    part: usize,
    /// The hashes of the real files that are in the results file.
    inputs: BTreeMap<String, String>,
    /// The failures that have been printed.
    announced: BTreeSet<Identity>,
    /// Whether an error has ended the sweep.
    is_stopped: bool,
    /// Whether a violation has ended the sweep, because of [`SweepOptions::stop_at_first`].
    has_found_first: bool,
    budget: Option<Duration>,
}

impl SweepResults {
    fn cpu_time(&self) -> Duration {
        Duration::from_nanos(self.tally.cpu_ns())
    }

    fn has_spent_budget(&self) -> bool {
        self.budget.is_some_and(|it| self.cpu_time() >= it)
    }

    fn progress(&self) -> String {
        let mut text = format!("{} failures", self.tally.failed());
        if let Some(search) = self.tally.search(self.part) {
            text += &format!(", {}", search.progress());
        }
        if let Some(budget) = self.budget {
            text += &format!(
                ", {} of {} s of CPU time",
                self.cpu_time().as_secs(),
                budget.as_secs()
            );
        }
        text
    }

    /// Names an input of the run of which the sweep has, or is about to get, another version.
    fn changed_input(&self, system: &impl System, run: &Run) -> Option<String> {
        let mut new = run.inputs.clone();
        new.retain(|name, hash| self.inputs.get(name) != Some(hash));
        let changed = new.keys().find(|name| self.inputs.contains_key(*name));
        changed.cloned().or_else(|| outdated_input(system, &new))
    }

    fn add(&mut self, mut run: SweepRun) {
        run.inputs
            .retain(|name, hash| self.inputs.get(name) != Some(hash));
        match self.writer.add(&run) {
            Ok(()) => self.inputs.append(&mut run.inputs),
            Err(error) => {
                self.is_stopped = true;
                run.save_error = Some(error.to_string());
            }
        }
        // The verdict counts even if the result could not be written.
        self.tally.add(self.part, run);
    }
}

/// The failure, if any, of the sweep's first seed at the intensity 0. It is the same in all shards.
#[derive(Default)]
struct Control(OnceLock<Option<Identity>>);

impl Control {
    /// Compares an outcome with the control run. The first outcome to need that run pays its CPU time.
    fn fails_like(
        &self,
        system: &impl System,
        options: &SweepOptions,
        outcome: &mut Outcome,
    ) -> bool {
        let Range { start: first, end } = options.seeds.range();
        if end - first < 2 || !system.needs_control(outcome) {
            return false;
        }
        let failure = self.0.get_or_init(|| {
            let control = system
                .run(&system.generate(first, 0), Keep::Outcome)
                .outcome;
            outcome.add_cpu_time(&control);
            control
                .identity()
                .filter(|_| system.needs_control(&control))
        });
        *failure == outcome.identity()
    }
}

/// Names an input that no longer has its recorded hash.
fn outdated_input(system: &impl System, inputs: &BTreeMap<String, String>) -> Option<String> {
    let (name, _) = inputs
        .iter()
        .find(|(name, hash)| system.hash_input(name).as_ref() != Some(hash))?;
    Some(name.clone())
}

fn base_name(path: impl AsRef<Path>) -> String {
    let name = path.as_ref().file_name().unwrap_or_default();
    name.to_string_lossy().into_owned()
}

/// Runs a job unless it already has a result.
fn run_one<S: System>(
    system: &S,
    options: &SweepOptions,
    job: Job<'_, S::Settings>,
    results: &Mutex<SweepResults>,
    control: &Control,
    bar: &ProgressBar,
) -> anyhow::Result<()> {
    let number = job.number();
    let label = job.label();
    let source = job.source();
    let file = source.and_then(ScenarioSource::name);
    let part = lock(results).part;
    if lock(results).tally.has(part, number, file.as_deref()) {
        return Ok(());
    }
    let (scenario, trial, run) = match job {
        Job::Seed(seed, source) => (scenario_of(system, options, source, seed)?, None, None),
        Job::Trial(trial) => (trial.scenario, Some(trial.record), trial.run),
    };
    let mut run = run.unwrap_or_else(|| system.run(&scenario, first_keep(system)));
    let (dir_name, replay) = match source {
        None => (
            format!("trial-{number}"),
            format!("{}   # {label}", options.command),
        ),
        Some(source) => (
            source.run_name(number),
            source.replay_line(system, &scenario),
        ),
    };
    let mut result = SweepRun {
        outcome: run.outcome.clone(),
        scenario: file,
        file_triggers: source
            .map(|source| source.content.match_triggers(&scenario, &run.outcome))
            .unwrap_or_default(),
        coverage: coverage(&scenario, &run.outcome),
        trial,
        fails_like_control: false,
        replay,
        dir: None,
        save_error: None,
        inputs: BTreeMap::new(),
    };
    let is_sampled = (number - options.seeds.first).is_multiple_of(REPEATED_ONE_IN);
    let is_kept = lock(results).tally.wants_directory(&result);
    if is_kept || is_sampled && !system.is_hermetic() {
        if let Some(identity) = run.outcome.identity()
            && !options.quiet
            && lock(results).announced.insert(identity.clone())
        {
            bar.suspend(|| print_error(&format!("{label}: {identity}")));
        }
        let first_inputs = run.inputs.clone();
        run = run_again(system, &scenario, run);
        // The older hashes reveal a file that has changed between the two runs.
        run.inputs.extend(first_inputs);
    }
    let changed = lock(results).changed_input(system, &run);
    if let Some(input) = changed {
        lock(results).is_stopped = true;
        let remedy = "restore it and use --resume, or sweep again";
        let line = format!(
            "{label} is not counted, because {input} has changed during the sweep: {remedy}"
        );
        bar.suspend(|| print_error(&line));
        return Ok(());
    }
    let is_violation =
        matches!(run.outcome.verdict, Verdict::Invalid { .. }) && run.outcome.known.is_none();
    result.fails_like_control =
        is_violation && control.fails_like(system, options, &mut run.outcome);
    lock(results).has_found_first |=
        is_violation && !result.fails_like_control && options.stop_at_first;
    result.outcome = run.outcome.clone();
    result.inputs = run.inputs.clone();
    if !result.outcome.has_no_result && lock(results).tally.wants_directory(&result) {
        let dir = rundir::choose_dir(system, &options.out, &dir_name, &scenario);
        run.outcome.origin = source.map(|source| source.to_origin(system, &scenario));
        match rundir::write(system, &dir, &scenario, &run) {
            Ok(()) => result.dir = Some(dir.display().to_string()),
            Err(error) => result.save_error = Some(error.to_string()),
        }
    }
    let dir = result.dir.clone();
    // No seed generates the scenario of a trial.
    if let Some(dir) = dir.as_ref().filter(|_| result.trial.is_some()) {
        result.replay = format!("{} replay {}", system.command(), quoted(dir));
    }
    lock(results).add(result);
    let is_confirmed = lock(results).tally.has_runs_like_and_unlike_control(part);
    lock(results).has_found_first |= is_confirmed && options.stop_at_first;
    bar.set_message(lock(results).progress());
    bar.inc(1);
    if let Some(dir) = dir
        && let Err(error) = rundir::explain(system, Path::new(&dir), &run)
    {
        bar.suspend(|| print_error(&error.to_string()));
    }
    Ok(())
}

/// The coverage goals that a run has reached.
fn coverage<S>(scenario: &Scenario<S>, outcome: &Outcome) -> Vec<String> {
    let injected = |family| {
        scenario
            .plan
            .iter()
            .map(|planned| &planned.fault)
            .any(|fault| {
                fault.family() == family && outcome.faults.contains_key(&fault.kind().to_string())
            })
    };
    let recovered = outcome.crashes > 0 && outcome.recoveries > 0;
    let all = [
        ("leader change", outcome.elections > 1),
        ("restart and recovery", recovered),
        ("partition", injected(Family::Partition)),
        ("disk fault", injected(Family::Disk)),
    ];
    all.into_iter()
        .filter(|(_, happened)| *happened)
        .map(|(name, _)| name.to_string())
        .collect()
}

/// What the first execution of a scenario records. A run that is not hermetic must record
/// everything, because it is not repeated if it exceeds its budget.
pub(crate) fn first_keep(system: &impl System) -> Keep {
    if system.is_hermetic() {
        Keep::Outcome
    } else {
        Keep::Everything
    }
}

/// Repeats a run and records everything. If the fingerprint differs, that is reported instead of
/// the original verdict, because the simulator must be deterministic. Runs are compared only if
/// both have finished. The result has the CPU time of both runs.
pub fn run_again<S: System>(system: &S, scenario: &Scenario<S::Settings>, mut first: Run) -> Run {
    let is_unfinished =
        |run: &Run| !system.is_hermetic() && matches!(run.outcome.verdict, Verdict::Unknown { .. });
    if is_unfinished(&first) {
        return first;
    }
    let mut again = system.run(scenario, Keep::Everything);
    if is_unfinished(&again) {
        first.outcome.add_cpu_time(&again.outcome);
        return first;
    }
    if first.outcome.fingerprint.is_empty() || again.outcome.fingerprint.is_empty() {
        return choose_run(first, again);
    }
    again.outcome.add_cpu_time(&first.outcome);
    let was = &first.outcome.fingerprint;
    let is = &again.outcome.fingerprint;
    if was != is {
        let [before, now] = [&first, &again].map(|run| run.outcome.verdict.signature());
        let mut records = changed_files(&first, &again);
        records.extend([
            format!("the first run had fingerprint {was}, the replay {is}"),
            format!("the verdict of the first run was {before}"),
            format!("the verdict of the replay was {now}"),
        ]);
        let records = records.into_iter().map(Into::into).collect();
        let text = "two runs of one scenario differ".into();
        again.outcome.verdict =
            Verdict::with_symptom(DETERMINISM, Symptom::Message { text }, records);
        again.outcome.known = None;
    }
    again
}

/// Chooses between two runs of which at least one did not finish. A kill from outside thus hides no
/// result, and a run that has exceeded a limit hides no violation.
fn choose_run(mut first: Run, mut again: Run) -> Run {
    let rank = |outcome: &Outcome| match outcome.verdict {
        _ if outcome.has_no_result => 0,
        Verdict::Valid => 1,
        Verdict::Unknown { .. } | Verdict::Vacuous { .. } => 2,
        Verdict::Invalid { .. } if outcome.fingerprint.is_empty() => 3,
        Verdict::Invalid { .. } => 4,
    };
    if rank(&again.outcome) >= rank(&first.outcome) {
        again.outcome.add_cpu_time(&first.outcome);
        return again;
    }
    first.outcome.add_cpu_time(&again.outcome);
    if first.history.is_empty() {
        // Even an empty history has a header, without which a run directory is unreadable.
        first.history = again.history;
        let note = "the run has no recorded events, because its repetition did not finish; \
                    run the seed again with --out";
        first.outcome.notes.push(note.into());
    }
    first
}

/// Describes the real files that differ between two runs, or else those that only one has read.
fn changed_files(first: &Run, again: &Run) -> Vec<String> {
    let mut changed = Vec::new();
    let mut unshared = Vec::new();
    for path in BTreeSet::from_iter(first.inputs.keys().chain(again.inputs.keys())) {
        match first.inputs.get(path).zip(again.inputs.get(path)) {
            Some((was, is)) if was == is => {}
            Some(_) => changed.push(format!(
                "the file {path} changed between the two runs; run the seed again"
            )),
            None => unshared.push(format!("only one of the two runs read the file {path}")),
        }
    }
    let mut records = if changed.is_empty() {
        unshared
    } else {
        changed
    };
    records.truncate(CHANGED_FILES_LISTED);
    records
}

fn scenario_of<S: System>(
    system: &S,
    options: &SweepOptions,
    source: &ScenarioSource,
    seed: u64,
) -> anyhow::Result<Scenario<S::Settings>> {
    if source.is_empty() {
        let intensity = options.intensity_permille.unwrap_or(INTENSITY_NORMAL);
        return Ok(system.generate(seed, intensity));
    }
    source.resolve(system, Some(seed), options.intensity_permille)
}

/// Creates the bar for the runs that follow the `resumed` ones. Their number is not known in advance
/// for a search or an open sweep.
fn progress_bar(sweep: &Sweep, resumed: u64, quiet: bool) -> ProgressBar {
    let runs = sweep.runs(sweep.shard.0).filter(|_| sweep.search.is_none());
    let runs = runs.map(|runs| runs.saturating_sub(resumed));
    let bar = runs
        .map_or_else(ProgressBar::no_length, ProgressBar::new)
        .with_message("0 failures");
    if quiet {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    let template = match runs {
        Some(_) => "{bar:40} {pos}/{len} seeds in {elapsed}, {per_sec}, {msg}, {eta} left",
        None if sweep.search.is_some() => "{pos} trials in {elapsed}, {msg}",
        None => "{pos} seeds in {elapsed}, {msg}",
    };
    bar.set_style(ProgressStyle::with_template(template).expect("the template is well-formed"));
    bar
}
