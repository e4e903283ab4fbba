//! The executables of a system file as a system under test for the runner.

use crate::commands::cli::{self, Inspection};
use crate::run::attempts::{self, Attempt};
use crate::run::conductor::{
    Conductor, NOT_SIMULATED, Observation, RECOVERY, Recording, SERVER_UNHEALTHY, excuse_limits,
    properties,
};
use crate::run::history::JsonHistory;
use crate::run::plan::{self, schedule};
use crate::run::platform;
use crate::run::setup::{Prepared, Setups};
use crate::run::sites::{Occurrence, SiteFault};
use crate::spec::compose::{self, Project, Translation};
use crate::spec::container::Images;
use crate::spec::faults::{self, Theme};
use crate::spec::file;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::fs::DiskModel;
use gamekeeper_linux::schedule::Schedule;
use gamekeeper_linux::source::Source;
use gamekeeper_reports::rundir::archive::is_archive;
use gamekeeper_reports::rundir::{Cluster, MachineNames, SystemFile, Verdict};
use gamekeeper_reports::system::Interpreter;
use gamekeeper_runner::plan::{CrashPoint, Fault, FaultKind, PlannedFault, StallPlace, Target};
use gamekeeper_runner::scenario::{MS_MAX, Problems, Scenario, ScenarioFile, quoted};
use gamekeeper_runner::shrink::Shrinker;
use gamekeeper_runner::{CoverageGoals, Keep, Run, System, SystemParams};
use gamekeeper_tracee::{CountingLoop, Cpu, Limits, Tracer};
use gamekeeper_world::random::fork;
use gamekeeper_world::{self as world, World};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use syscalls::Sysno;

/// The timeouts that the generated faults assume. They are typical of replicated systems.
const STEP_DOWN_MS: u64 = 2_000;
const ELECTION_TIMEOUT_MS: u64 = 1_000;
/// Most seeds have a large timer slack, because it makes runs cheaper.
const TIMER_SLACKS_US: [u32; 8] = [0, 4_000, 10_000, 10_000, 20_000, 20_000, 20_000, 20_000];

/// The part of a scenario that is specific to executables.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Settings {
    pub disk_model: DiskModel,
    /// The maximum time by which a sleep or a timeout of a system call is late.
    #[serde(default)]
    pub timer_slack_us: u32,
    /// Has no effect if the scenario has a plan.
    #[serde(default)]
    pub theme: Theme,
    /// The value of each key in the system file's `[settings]`.
    #[serde(
        default,
        rename = "settings",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub values: BTreeMap<String, serde_json::Value>,
    /// Faults at exact calls, instead of a plan.
    #[serde(default)]
    pub site_faults: Vec<SiteFault>,
    /// For how long after the fault phase these faults may last, because each waits for a recovery.
    #[serde(default)]
    pub overtime_ms: u32,
    /// Set if the system file has a `[test]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schedule: Option<Schedule>,
}

impl Settings {
    fn assignments(&self) -> impl Iterator<Item = String> {
        self.values
            .iter()
            .map(|(name, value)| format!("{name} = {value}"))
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(schedule) = &self.schedule {
            return writeln!(f, "schedule   {schedule}");
        }
        if self.site_faults.is_empty() {
            writeln!(f, "theme      {}", self.theme)?;
        }
        for fault in &self.site_faults {
            writeln!(f, "site fault {fault}")?;
        }
        writeln!(f, "timeouts   up to {} µs late", self.timer_slack_us)?;
        for assignment in self.assignments() {
            writeln!(f, "setting    {assignment}")?;
        }
        writeln!(f, "disk model {}", self.disk_model)
    }
}

pub struct Executables {
    pub(crate) config: SystemSpec,
    /// Set if the system is a Compose project.
    pub(crate) compose: Option<Translation>,
    setups: Setups,
    /// The real path of the system file, or of the archive that contains it.
    file: PathBuf,
    /// Whether the system comes from the run that a command reads, and not from `--system`.
    pub(crate) is_recorded: bool,
}

impl Executables {
    /// Reads a system file, a Compose file, or the archive of a run.
    ///
    /// # Errors
    ///
    /// One line, if the file is invalid or this machine does not allow tracing processes.
    pub fn open(path: &Path) -> Result<Executables, String> {
        if compose::is_compose_file(path) {
            let project = Project::resolve(&[path.into()], false)?;
            return Executables::open_project(project, Images::new());
        }
        if !is_archive(path) {
            return Executables::new(file::read(Source::Host, path, Images::new())?);
        }
        let packed = crate::commands::pack::read(path)?;
        let at_path = |error: String| format!("{}: {error}", path.display());
        let opened = match Project::read(path)? {
            Some(project) => {
                let project = project.moved_to(&packed.system, &packed.source);
                Executables::translate(packed.source, project, packed.images)
            }
            None => {
                file::read(packed.source, &packed.system, packed.images).and_then(Executables::new)
            }
        };
        Ok(Executables {
            file: path
                .canonicalize()
                .map_err(|error| at_path(error.to_string()))?,
            ..opened.map_err(at_path)?
        })
    }

    /// Opens a Compose project. An image is loaded unless `images` has it.
    pub(crate) fn open_project(project: Project, images: Images) -> Result<Executables, String> {
        Executables::translate(Source::Host, project, images)
    }

    fn translate(source: Source, project: Project, images: Images) -> Result<Executables, String> {
        let (config, translation) = compose::translate(source, project, images)?;
        Ok(Executables {
            compose: Some(translation),
            ..Executables::new(config)?
        })
    }

    /// Opens the same system with the files of another source.
    pub(crate) fn reopen_in(&self, source: Source) -> Result<Executables, String> {
        let images = self.config.images.clone();
        match &self.compose {
            Some(compose) => Executables::translate(source, compose.project.clone(), images),
            None => Executables::new(file::read(source, &self.config.path, images)?),
        }
    }

    fn new(config: SystemSpec) -> Result<Executables, String> {
        platform::check_cpu(config.cpu, Cpu::Host)?;
        gamekeeper_tracee::raise_limits()?;
        // Run the check on a new thread, because a tracer pins its thread to one CPU.
        world::on_new_thread(0, check_tracing).unwrap_or(Ok(())).map_err(|reason| {
            format!(
                "the simulator needs ptrace, seccomp, /proc and personality(ADDR_NO_RANDOMIZE), which this machine does not \
                 allow ({reason}); in Docker, use --security-opt seccomp=unconfined"
            )
        })?;
        Ok(Executables {
            file: config.path.clone(),
            config,
            compose: None,
            setups: Setups::default(),
            is_recorded: false,
        })
    }

    fn simulate(
        &self,
        scenario: &Scenario<Settings>,
        keep: Keep,
        observation: Observation,
        loops: &[CountingLoop],
        prepared: &Prepared,
    ) -> Result<Attempt, String> {
        let tracer = attempts::create_tracer(&self.config, loops)?;
        let ran = world::run_here(scenario.world((1, u16::MAX), keep), async |world: World| {
            Conductor::new(&self.config, scenario, world, tracer.clone(), observation)
                .with_setups(prepared)
                .run()
                .await
        });
        let mut run = Run::new(scenario.seed);
        match ran {
            Ok(finished) => {
                run = finished.run;
                let verdict = &mut run.outcome.verdict;
                if *verdict == Verdict::Valid {
                    *verdict = finished.history.check(&self.config);
                } else if yields_to_history(verdict)
                    && let violation @ Verdict::Invalid { .. } =
                        finished.history.check(&self.config)
                {
                    *verdict = violation;
                }
                if keep == Keep::Everything {
                    run.history = finished.history.to_json_lines();
                }
                if let Err(why) = finished.inputs.check_available() {
                    run.outcome.verdict = Verdict::Unknown { why };
                }
                run.inputs = finished.inputs.finish();
            }
            Err(panic) => {
                let why = format!(
                    "the simulator has panicked at {}: {}",
                    panic.location, panic.message
                );
                run.outcome.verdict = Verdict::Unknown { why };
            }
        }
        self.describe(scenario, &mut run);
        Ok(Attempt::new(run, &tracer, loops))
    }

    /// Adds what the system file says about a run to its outcome.
    fn describe(&self, scenario: &Scenario<Settings>, run: &mut Run) {
        run.outcome.known = self.config.known_finding(&run.outcome);
        run.outcome.names = self.machine_names();
        run.outcome.system = Some(SystemFile {
            path: self.file.display().to_string(),
            disk_model: scenario.settings.disk_model.to_string(),
            settings: scenario.settings.assignments().collect(),
            host: platform::HOST.clone(),
        });
    }

    pub(crate) fn simulate_on_new_thread(
        &self,
        scenario: &Scenario<Settings>,
        keep: Keep,
        observation: Observation,
    ) -> Result<Run, String> {
        let mut setup = Run::new(scenario.seed);
        let printed_calls = observation.printed_calls.as_ref();
        let prepared =
            match self
                .setups
                .prepare(&self.config, scenario, printed_calls, &mut setup.outcome)
            {
                Ok(prepared) => prepared,
                Err(why) => {
                    setup.outcome.verdict = Verdict::Unknown { why };
                    self.describe(scenario, &mut setup);
                    return Ok(setup);
                }
            };
        let mut run = attempts::run(&self.config, observation, |observation, loops| {
            let run = world::on_new_thread(scenario.seed, || {
                self.simulate(scenario, keep, observation, loops, &prepared)
            });
            run.unwrap_or_else(|| Err("the simulator has panicked".into()))
        })?;
        run.outcome.add_cpu_time(&setup.outcome);
        if self.config.is_test {
            excuse_limits(&mut run.outcome.verdict);
        }
        Ok(run)
    }

    /// Runs a scenario, and returns the places of its stalls in order.
    pub(crate) fn stalled_places(&self, scenario: &Scenario<Settings>) -> Vec<StallPlace> {
        let (sender, places) = mpsc::channel();
        let observation = Observation {
            stalled_places: Some(sender),
            ..Observation::default()
        };
        let run = self.simulate_on_new_thread(scenario, Keep::Outcome, observation);
        run.map_or(Vec::new(), |_| places.try_iter().collect())
    }

    /// Runs a scenario. An error of the simulator becomes the verdict `unknown`.
    fn observe(&self, scenario: &Scenario<Settings>, keep: Keep, observation: Observation) -> Run {
        self.simulate_on_new_thread(scenario, keep, observation)
            .unwrap_or_else(|why| {
                let mut run = Run::new(scenario.seed);
                run.outcome.verdict = Verdict::Unknown { why };
                run
            })
    }

    /// Runs a scenario, and lists the sites that follow its first `phase` site faults.
    pub(crate) fn record_sites(
        &self,
        scenario: &Scenario<Settings>,
        phase: usize,
    ) -> (Run, Vec<Occurrence>) {
        let (occurrences, attempts) = mpsc::channel();
        let observation = Observation {
            recording: Some(Recording { phase, occurrences }),
            ..Observation::default()
        };
        let run = self.observe(scenario, Keep::Everything, observation);
        (run, attempts.try_iter().last().unwrap_or_default())
    }

    fn check_site_faults(&self, scenario: &Scenario<Settings>, problems: &mut Problems) {
        let faults = &scenario.settings.site_faults;
        if !faults.is_empty() && !scenario.plan.is_empty() {
            problems.add(
                "site_faults",
                "a scenario cannot also have a `plan`; remove one of them",
            );
        }
        let targets = self.config.fault_targets();
        for (index, fault) in faults.iter().enumerate() {
            if let Err(what) = fault.check(&targets) {
                problems.add(format!("site_faults[{index}]"), what);
            }
        }
    }

    /// Reports the faults that name an exempt server. An operator action may name one.
    fn check_exemptions(&self, plan: &[PlannedFault], problems: &mut Problems) {
        let targets = self.config.fault_targets();
        for id in (1..=self.smallest_cluster().voters).filter(|id| !targets.contains(id)) {
            for (index, PlannedFault { fault, .. }) in plan.iter().enumerate() {
                if fault.kind() != FaultKind::Action
                    && fault.targets().contains(&Target::Server(id))
                {
                    let name = self.config.names.describe_server(id);
                    let what = format!(
                        "{name} has `faults = false` in the system file; choose another server"
                    );
                    problems.add(format!("plan[{index}].fault"), what);
                }
            }
        }
    }
}

/// Returns whether a violation in the history replaces this verdict. A lost write matters more than
/// the outage or the unsupported call that follows it.
fn yields_to_history(verdict: &Verdict) -> bool {
    match verdict {
        Verdict::Invalid { property, .. } => property == RECOVERY || property == SERVER_UNHEALTHY,
        Verdict::Unknown { why } => why.starts_with(NOT_SIMULATED),
        Verdict::Valid | Verdict::Vacuous { .. } => false,
    }
}

/// The name by which this binary was started, quoted for a shell.
fn binary() -> String {
    quoted(
        &std::env::args_os()
            .next()
            .unwrap_or_default()
            .to_string_lossy(),
    )
}

fn check_tracing() -> Result<(), String> {
    let probed = Tracer::new(Limits::default()).and_then(|tracer| tracer.probe());
    probed.map_err(|errno| errno.to_string())
}

impl System for Executables {
    type Settings = Settings;
    type Inspection = Inspection;

    fn sample(&self, seed: u64) -> Scenario<Settings> {
        let values = self.config.settings.iter().map(|(name, values)| {
            let index = fork(seed, &format!("setting {name}")).below(values.len() as u64);
            (name.clone(), values[index as usize].clone())
        });
        let settings = Settings {
            values: values.collect(),
            site_faults: Vec::new(),
            overtime_ms: 0,
            schedule: None,
            disk_model: self.config.disk_model,
            timer_slack_us: fork(seed, "timer slack").pick(&TIMER_SLACKS_US),
            theme: self.config.theme_of(seed),
        };
        let mut scenario = Scenario::sample(seed, self.smallest_cluster(), settings);
        if self.config.is_test {
            // Only the schedule depends on the seed.
            scenario = Scenario::sample(0, scenario.cluster, scenario.settings);
            scenario.seed = seed;
            scenario.clock.wall_offset_ms_max = 0;
            scenario.clock.drift_ppm_max = 0;
            scenario.settings.timer_slack_us = 0;
            scenario.settings.schedule = Some(schedule::sample(seed));
        }
        let phases = &mut scenario.phases;
        let wanted = self.config.phases;
        phases.warmup_ms = wanted.warmup_ms;
        phases.faults_ms = wanted.faults_ms;
        phases.recovery_ms = wanted.recovery_ms;
        scenario
    }

    fn adjust(&self, scenario: &mut Scenario<Settings>, is_set: &dyn Fn(&str) -> bool) {
        let is_generated =
            !is_set("phases.warmup_ms") && !is_set("phases.faults_ms") && !is_set("plan");
        let has_site_faults = !scenario.settings.site_faults.is_empty();
        if has_site_faults && !is_set("overtime_ms") {
            allow_overtime(scenario);
        }
        if is_generated && !has_site_faults {
            plan::adjust_phases(scenario, &self.config);
        }
    }

    fn smallest_cluster(&self) -> Cluster {
        Cluster::without_roles(self.config.servers().count() as u16)
    }

    fn check(&self, scenario: &Scenario<Settings>, cluster: Cluster, problems: &mut Problems) {
        if cluster != self.smallest_cluster() {
            problems.add(
                "cluster",
                format!("the system file has {}", self.smallest_cluster().describe()),
            );
        }
        if !self.config.suits(scenario.settings.theme) {
            problems.add("theme", "the system file excludes the faults of this theme");
        }
        match (&scenario.settings.schedule, self.config.is_test) {
            (Some(_), true) if self.count_faults(scenario) > 0 => {
                problems.add("plan", "a [test] has no faults; remove them")
            }
            (Some(schedule), true) => schedule::check(schedule, problems),
            (None, false) => {}
            _ => problems.add(
                "schedule",
                "set it if and only if the system file has a [test]",
            ),
        }
        self.check_exemptions(&scenario.plan, problems);
        self.check_site_faults(scenario, problems);
        for (index, planned) in scenario.plan.iter().enumerate() {
            if let Fault::Action {
                name, interrupt, ..
            } = &planned.fault
            {
                let key = format!("plan[{index}].fault");
                match self
                    .config
                    .action(name)
                    .map(|it| it.step_count(cluster.voters))
                {
                    None => problems.add(key, format!("the system file has no action `{name}`")),
                    Some(steps) if interrupt.is_some_and(|it| !(1..=steps).contains(&it.step)) => {
                        problems.add(key, format!("`interrupt.step` must be 1 to {steps}"))
                    }
                    Some(_) => {}
                }
            }
            if let Fault::Stall {
                at: StallPlace::SystemCall(name),
                ..
            } = &planned.fault
                && name.parse::<Sysno>().is_err()
            {
                let what =
                    format!("`{name}` is not a system call; use a name that --strace prints");
                problems.add(format!("plan[{index}].fault.at"), what);
            }
        }
    }

    fn supports(&self, kind: FaultKind) -> bool {
        faults::is_supported(kind)
            && !(kind == FaultKind::ReplaceDisk && self.config.has_shared_disk)
    }

    fn params(&self, scenario: &Scenario<Settings>) -> SystemParams {
        params(scenario)
    }

    fn plan(&self, scenario: &Scenario<Settings>) -> Vec<PlannedFault> {
        plan::generate(scenario, &self.config)
    }

    fn shrink(&self, shrinker: &mut Shrinker<'_, Self>) {
        for index in (0..shrinker.best().settings.site_faults.len()).rev() {
            if !shrinker.try_with(|it| _ = it.settings.site_faults.remove(index)) {
                shrinker.try_with(|it| it.settings.site_faults[index].all_servers = false);
                shrinker.try_with(|it| it.settings.site_faults[index].hold_ms = 0);
            }
        }
        for (name, values) in &self.config.settings {
            shrinker.try_with(|it| _ = it.settings.values.insert(name.clone(), values[0].clone()));
        }
        for index in 0..shrinker.best().plan.len() {
            shrinker.try_with(|it| {
                if let Fault::Action { interrupt, .. } = &mut it.plan[index].fault {
                    *interrupt = None;
                }
            });
        }
        plan::shrink_stalls(self, shrinker);
        schedule::shrink(shrinker);
    }

    fn count_faults(&self, scenario: &Scenario<Settings>) -> usize {
        scenario.plan.len() + scenario.settings.site_faults.len()
    }

    fn name(&self) -> String {
        cli::NAME.into()
    }

    fn command(&self) -> String {
        let here = std::env::current_dir().unwrap_or_default();
        let mut command = binary();
        // An archive has the whole project.
        let project = self
            .compose
            .as_ref()
            .map(|it| &it.project)
            .filter(|_| self.file == self.config.path);
        for file in project.map_or(vec![self.file.as_path()], Project::paths) {
            let file = file.strip_prefix(&here).unwrap_or(file);
            command += &format!(" --system {}", quoted(&file.to_string_lossy()));
        }
        if project.is_some_and(|it| it.all_faults) {
            command += " --all-faults";
        }
        command
    }

    fn replay_command(&self) -> String {
        if self.is_recorded {
            binary()
        } else {
            self.command()
        }
    }

    fn compose_project(&self) -> Option<Vec<u8>> {
        self.compose.as_ref().map(|it| it.project.to_json())
    }

    fn hash_input(&self, name: &str) -> Option<String> {
        Some(self.config.inputs.current_hash(name))
    }

    fn is_hermetic(&self) -> bool {
        false
    }

    fn machine_names(&self) -> MachineNames {
        self.config.names.clone()
    }

    fn check_file(&self, file: &ScenarioFile) -> Result<(), String> {
        if file.has_key("server") || file.has_key("test") {
            Err("this is a system file, not a scenario; pass it with --system".into())
        } else if file.has_key("workloads") {
            Err("this scenario has workloads for Gamekeeper; use `sim`".into())
        } else {
            Ok(())
        }
    }

    fn file(&self) -> Option<&Path> {
        Some(&self.file)
    }

    fn run(&self, scenario: &Scenario<Settings>, keep: Keep) -> Run {
        self.observe(scenario, keep, Observation::default())
    }

    fn inspect(
        &self,
        scenario: &Scenario<Settings>,
        inspection: &Inspection,
    ) -> Result<Run, String> {
        let mut observation = Observation {
            printed_calls: inspection.strace.as_deref().map(str::parse).transpose()?,
            ..Observation::default()
        };
        if let Some(host) = &inspection.messages {
            observation.printed_messages = Some(self.config.find_host(host)?);
        }
        if let Some(filter) = &mut observation.printed_calls
            && let Some(host) = &mut filter.host
        {
            *host = self.config.find_host(host)?;
        }
        self.simulate_on_new_thread(scenario, Keep::Everything, observation)
    }

    fn coverage_goals(&self) -> CoverageGoals {
        CoverageGoals {
            properties: properties(&self.config),
            ..CoverageGoals::default()
        }
    }

    fn interpreter(&self) -> &dyn Interpreter {
        &JsonHistory
    }
}

/// Leaves time for two slow recoveries between site faults.
pub fn allow_overtime(scenario: &mut Scenario<Settings>) {
    const RESTART_MS: u64 = 10_000;
    let recovery_ms = scenario.phases.recovery_ms.min(MS_MAX);
    scenario.settings.overtime_ms = 2 * (RESTART_MS + recovery_ms) as u32;
}

/// The time from the start of the warm-up after which there is no fault.
pub fn faults_end_ms(scenario: &Scenario<Settings>) -> u64 {
    scenario.phases.warmup_ms + scenario.phases.faults_ms + u64::from(scenario.settings.overtime_ms)
}

pub fn params(scenario: &Scenario<Settings>) -> SystemParams {
    SystemParams {
        tolerated: scenario.cluster.tolerated(),
        restart_ms: fork(scenario.seed, "restart").log_range(20, 1_500),
        step_down_ms: STEP_DOWN_MS,
        election_timeout_ms: ELECTION_TIMEOUT_MS,
        loses_power_often: true,
        crash_points: &[
            CrashPoint::AfterUnsyncedMessage,
            CrashPoint::AmongDiskOperations,
            CrashPoint::DuringSync,
            CrashPoint::RareDiskOperations,
            CrashPoint::DuringStall,
        ],
    }
}
