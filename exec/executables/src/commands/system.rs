//! The executables of a system file as a system under test for the runner.

use crate::commands::archive;
use crate::run::events::{EventKind, check_triggers};
use crate::run::history::JsonHistory;
use crate::run::judge::is_plain_test_failure;
use crate::run::plan::{self, schedule, variation};
use crate::run::platform;
use crate::run::properties::properties;
use crate::run::replay_options::{Recording, ReplayOptions};
use crate::run::saved;
use crate::run::scenario::{MinorityOutage, Settings, allow_overtime, clear_faults, params};
use crate::run::setup::Setups;
use crate::run::simulation::Simulation;
use crate::run::sites::Occurrence;
use crate::spec::compose::{self, Project, Translation};
use crate::spec::container::Images;
use crate::spec::faults;
use crate::spec::file;
use crate::spec::start_time::StartTime;
use crate::spec::system::SystemSpec;
use anyhow::bail;
use gamekeeper_linux::inputs::is_listing;
use gamekeeper_linux::source::Source;
use gamekeeper_reports::rundir::archive::is_archive;
use gamekeeper_reports::rundir::{
    Cluster, LISTINGS, MachineNames, Outcome, RunDir, SystemFile, Verdict,
};
use gamekeeper_reports::system::Interpreter;
use gamekeeper_runner::plan::{Fault, FaultKind, KillMode, PlannedFault, StallPlace, Target};
use gamekeeper_runner::rundir::recorded_inputs;
use gamekeeper_runner::scenario::{Problems, Scenario, ScenarioFile, quoted, started_name};
use gamekeeper_runner::shrink::Shrinker;
use gamekeeper_runner::{CoverageGoals, Keep, Run, System, SystemParams};
use gamekeeper_tracee::{Cpu, Limits, Tracer};
use gamekeeper_world as world;
use gamekeeper_world::random::{RandomStream, fork};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use syscalls::Sysno;

pub(crate) const NAME: &str = "sim-exec";
/// Most seeds have a large timer slack, because it makes runs cheaper.
const TIMER_SLACKS_US: [u32; 8] = [0, 4_000, 10_000, 10_000, 20_000, 20_000, 20_000, 20_000];

/// What a replay of executables shows in addition to the outcome.
#[derive(Clone, PartialEq, Eq, Debug, Default, clap::Args)]
pub struct Inspection {
    /// Print the system calls on this machine, such as s1 or its name, or of one process: s1:1000.
    /// `*` selects all machines. `crc` is a checksum of what a call has written to the process.
    #[arg(long, value_name = "HOST[:PID]")]
    pub strace: Option<String>,
    /// Print the contents of the messages between this machine and others.
    #[arg(long, value_name = "HOST")]
    pub messages: Option<String>,
}

/// A system, and where it was read from.
pub struct Executables {
    pub(crate) spec: SystemSpec,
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
        let packed = archive::read(path)?;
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
        let (spec, translation) = compose::translate(source, project, images)?;
        Ok(Executables {
            compose: Some(translation),
            ..Executables::new(spec)?
        })
    }

    /// Opens the same system with the files of another source.
    pub(crate) fn reopen_in(&self, source: Source) -> Result<Executables, String> {
        let images = self.spec.images.clone();
        match &self.compose {
            Some(compose) => Executables::translate(source, compose.project.clone(), images),
            None => Executables::new(file::read(source, &self.spec.path, images)?),
        }
    }

    /// Names a path that a recorded run has looked up, and that has changed since.
    pub(crate) fn changed_input(&self, run: &Path) -> Option<String> {
        let changed = recorded_inputs(run)
            .into_iter()
            .find(|(name, hash)| !is_listing(name) && self.spec.inputs.current_hash(name) != *hash);
        changed
            .map(|(name, _)| name)
            .or_else(|| self.other_system_file(run))
    }

    /// Names the system file if a recorded run had another one, by name and by contents.
    fn other_system_file(&self, run: &Path) -> Option<String> {
        let recorded = recorded_inputs(run);
        // A Compose project is one input, whatever its files are called.
        if recorded.is_empty() || self.compose.is_some() {
            return None;
        }
        let name = self.spec.inputs.name_of(&self.spec.path);
        let hash = self.spec.inputs.current_hash(&name);
        let is_recorded = recorded.contains_key(&name) || recorded.values().any(|it| *it == hash);
        (!is_recorded).then_some(name)
    }

    /// Shows machines the directory listings of a recorded run, and names the entries in which the
    /// real ones differ. A changed program gets the real listings, because it may need a new file.
    ///
    /// # Errors
    ///
    /// If the recorded listings are malformed.
    pub(crate) fn pin_listings(&mut self, run: &Path) -> Result<Vec<String>, String> {
        if self.spec.source().tree().is_some() {
            return Ok(Vec::new());
        }
        let recorded = RunDir::open(run)?.optional_text(LISTINGS);
        let Some(text) = recorded.filter(|_| self.changed_input(run).is_none()) else {
            return Ok(Vec::new());
        };
        let inputs = &mut self.spec.inputs;
        let pinned = serde_json::from_str(&text)
            .map_err(|error| error.to_string())
            .and_then(|listings| inputs.resolve(&listings))
            .map_err(|why| {
                let path = run.join(LISTINGS);
                format!(
                    "{}: {why}; remove it to use the current listings",
                    path.display()
                )
            })?;
        let differences = pinned.differences();
        inputs.source = Source::Pinned(Arc::new(pinned));
        Ok(differences.iter().map(|it| inputs.name_of(it)).collect())
    }

    fn new(spec: SystemSpec) -> Result<Executables, String> {
        platform::check_cpu(spec.cpu, Cpu::Host)?;
        gamekeeper_tracee::raise_limits()?;
        // Run the check on a new thread, because a tracer pins its thread to one CPU.
        world::on_new_thread(0, check_tracing).unwrap_or(Ok(())).map_err(|reason| {
            format!(
                "the simulator needs ptrace, seccomp, /proc and personality(ADDR_NO_RANDOMIZE), which this machine does not \
                 allow ({reason}); in Docker, use --security-opt seccomp=unconfined"
            )
        })?;
        Ok(Executables {
            file: spec.path.clone(),
            spec,
            compose: None,
            setups: Setups::default(),
            is_recorded: false,
        })
    }

    /// Runs a scenario with [`Simulation::run`], and records where its system is.
    pub(crate) fn simulate_on_new_thread(
        &self,
        scenario: &Scenario<Settings>,
        keep: Keep,
        options: ReplayOptions,
    ) -> Result<Run, String> {
        let simulation = Simulation {
            spec: &self.spec,
            setups: &self.setups,
        };
        let mut run = simulation.run(scenario, keep, options)?;
        run.outcome.system = Some(SystemFile {
            path: self.file.display().to_string(),
            disk_model: scenario.settings.disk_model.to_string(),
            settings: scenario.settings.assignments().collect(),
            host: platform::HOST.clone(),
        });
        Ok(run)
    }

    /// Runs a scenario, and returns the places of its stalls in order.
    fn stalled_places(&self, scenario: &Scenario<Settings>) -> Vec<StallPlace> {
        let (sender, places) = mpsc::channel();
        let options = ReplayOptions {
            stalled_places: Some(sender),
            ..ReplayOptions::default()
        };
        let run = self.simulate_on_new_thread(scenario, Keep::Outcome, options);
        run.map_or(Vec::new(), |_| places.try_iter().collect())
    }

    /// Runs a scenario. An error of the simulator becomes the verdict `unknown`.
    fn observe(&self, scenario: &Scenario<Settings>, keep: Keep, options: ReplayOptions) -> Run {
        self.simulate_on_new_thread(scenario, keep, options)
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
        let options = ReplayOptions {
            recording: Some(Recording { phase, occurrences }),
            ..ReplayOptions::default()
        };
        let run = self.observe(scenario, Keep::Everything, options);
        (run, attempts.try_iter().last().unwrap_or_default())
    }

    /// The command that opens this system.
    fn command_with_files(&self) -> String {
        let here = std::env::current_dir().unwrap_or_default();
        let mut command = started_name();
        // An archive has the whole project.
        let project = self
            .compose
            .as_ref()
            .map(|it| &it.project)
            .filter(|_| self.file == self.spec.path);
        for file in project.map_or(vec![self.file.as_path()], Project::paths) {
            let file = file.strip_prefix(&here).unwrap_or(file);
            command += &format!(" --system {}", quoted(&file.to_string_lossy()));
        }
        if project.is_some_and(|it| it.all_faults) {
            command += " --all-faults";
        }
        command
    }

    fn check_site_faults(&self, scenario: &Scenario<Settings>, problems: &mut Problems) {
        let faults = &scenario.settings.site_faults;
        if !faults.is_empty() && !scenario.plan.is_empty() {
            problems.add(
                "site_faults",
                "a scenario cannot also have a `plan`; remove one of them",
            );
        }
        let targets = self.spec.fault_targets();
        for (index, fault) in faults.iter().enumerate() {
            if let Err(what) = fault.check(&targets) {
                problems.add(format!("site_faults[{index}]"), what);
            }
        }
    }

    /// Reports the crashes or power cuts that the system's fault model excludes.
    fn check_kill_modes(&self, scenario: &Scenario<Settings>, problems: &mut Problems) {
        let mut check = |key: String, mode: Option<KillMode>| {
            if let Some(mode) = mode.filter(|it| self.spec.skip_faults.has_mode(*it)) {
                let what = format!(
                    "the system has `{mode}` in `skip_faults`; remove it there, or change this fault"
                );
                problems.add(key, what);
            }
        };
        for (index, it) in scenario.plan.iter().enumerate() {
            check(format!("plan[{index}].fault"), it.fault.kill_mode());
        }
        if let Some(fault) = scenario.settings.minority_outage.fault(Target::Leader) {
            check("minority_outage".into(), fault.kill_mode());
        }
        for (index, it) in scenario.settings.site_faults.iter().enumerate() {
            check(format!("site_faults[{index}]"), it.fault.kill_mode());
        }
    }

    /// Reports the faults that name an exempt server. An operator action may name one.
    fn check_exemptions(&self, plan: &[PlannedFault], problems: &mut Problems) {
        let targets = self.spec.fault_targets();
        for id in (1..=self.smallest_cluster().voters).filter(|id| !targets.contains(id)) {
            for (index, PlannedFault { fault, .. }) in plan.iter().enumerate() {
                if fault.kind() != FaultKind::Action
                    && fault.targets().contains(&Target::Server(id))
                {
                    let name = self.spec.names.describe_server(id);
                    let what = format!(
                        "{name} has `faults = false` in the system file; choose another server"
                    );
                    problems.add(format!("plan[{index}].fault"), what);
                }
            }
        }
    }
}

fn check_tracing() -> Result<(), String> {
    let probed = Tracer::new(Limits::default()).and_then(|tracer| tracer.probe());
    probed.map_err(|errno| errno.to_string())
}

impl System for Executables {
    type Settings = Settings;
    type Inspection = Inspection;

    const ADDED_KEYS: &str = saved::ADDED_KEYS;

    fn upgrade(&self, scenario: &mut toml::Table) {
        saved::upgrade(scenario);
    }

    fn sample(&self, seed: u64) -> Scenario<Settings> {
        let values = self.spec.settings.iter().map(|(name, values)| {
            let index = fork(seed, &format!("setting {name}")).below(values.len() as u64);
            (name.clone(), values[index as usize].clone())
        });
        let settings = Settings {
            values: values.collect(),
            site_faults: Vec::new(),
            overtime_ms: 0,
            minority_outage: MinorityOutage::None,
            start_time: self.start_time(),
            schedule: None,
            disk_model: self.spec.disk_model,
            timer_slack_us: fork(seed, "timer slack").pick(&TIMER_SLACKS_US),
            pauses_interrupt: fork(seed, "kind of pause").chance(500),
            tcp_backoff: false,
            theme: self.spec.theme_of(seed),
        };
        let mut scenario = Scenario::sample(seed, self.smallest_cluster(), settings);
        if self.spec.is_test {
            // Only the schedule and the random bytes depend on the seed.
            scenario = Scenario::sample(0, scenario.cluster, scenario.settings);
            scenario.seed = seed;
            scenario.clock.wall_offset_ms_max = 0;
            scenario.clock.drift_ppm_max = 0;
            scenario.settings.timer_slack_us = 0;
            scenario.settings.schedule = Some(schedule::sample(seed));
        }
        let phases = &mut scenario.phases;
        let wanted = self.spec.phases;
        phases.warmup_ms = wanted.warmup_ms;
        phases.faults_ms = wanted.faults_ms;
        phases.recovery_ms = wanted.recovery_ms;
        scenario
    }

    fn adjust(&self, scenario: &mut Scenario<Settings>, file: &ScenarioFile, _: &mut Problems) {
        let is_set = |key: &str| file.has_key(key);
        let is_generated =
            !is_set("phases.warmup_ms") && !is_set("phases.faults_ms") && !is_set("plan");
        let has_site_faults = !scenario.settings.site_faults.is_empty();
        if has_site_faults && !is_set("overtime_ms") {
            allow_overtime(scenario);
        }
        let has_plan = if is_set("plan") {
            !scenario.plan.is_empty()
        } else {
            scenario.intensity_permille > 0 && !has_site_faults
        };
        if has_plan && !is_set("plan") && !is_set("minority_outage") {
            scenario.settings.minority_outage =
                plan::sample_minority_outage(scenario.seed, &self.spec);
        }
        // An initial offset ends with a jump of the clock, which is a fault.
        let may_jump = has_plan && self.spec.generates(FaultKind::WallJump);
        if !may_jump && !is_set("clock.wall_offset_ms_max") {
            scenario.clock.wall_offset_ms_max = 0;
        }
        if !self.spec.generates(FaultKind::Drift) && !is_set("clock.drift_ppm_max") {
            scenario.clock.drift_ppm_max = 0;
        }
        if is_generated && !has_site_faults {
            plan::adjust_phases(scenario, &self.spec);
        }
    }

    fn smallest_cluster(&self) -> Cluster {
        Cluster::without_roles(self.spec.servers().count() as u16)
    }

    fn check(&self, scenario: &Scenario<Settings>, cluster: Cluster, problems: &mut Problems) {
        if cluster != self.smallest_cluster() {
            problems.add(
                "cluster",
                format!("the system file has {}", self.smallest_cluster().describe()),
            );
        }
        if !self.spec.suits(scenario.settings.theme) {
            problems.add(
                "theme",
                "the system file excludes the faults of this theme, or has too few servers",
            );
        }
        match (&scenario.settings.schedule, self.spec.is_test) {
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
        if scenario.settings.minority_outage.is_planned() && self.spec.voters.is_empty() {
            problems.add(
                "minority_outage",
                "the system has no `voters`; list them, or remove this key",
            );
        }
        self.check_exemptions(&scenario.plan, problems);
        self.check_site_faults(scenario, problems);
        self.check_kill_modes(scenario, problems);
        check_triggers(&scenario.plan, problems);
        for (index, planned) in scenario.plan.iter().enumerate() {
            if let Fault::Action {
                name, interrupt, ..
            } = &planned.fault
            {
                let key = format!("plan[{index}].fault");
                match self
                    .spec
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
        faults::is_supported(kind) && self.spec.check_fault(kind).is_ok()
    }

    fn event_kinds(&self) -> Vec<String> {
        EventKind::names()
    }

    fn params(&self, scenario: &Scenario<Settings>) -> SystemParams {
        params(scenario)
    }

    fn plan(&self, scenario: &Scenario<Settings>) -> Vec<PlannedFault> {
        plan::generate(scenario, &self.spec)
    }

    fn shrink(&self, shrinker: &mut Shrinker<'_, Self>) {
        shrinker.try_with(|it| it.settings.minority_outage = MinorityOutage::None);
        for index in (0..shrinker.best().settings.site_faults.len()).rev() {
            if !shrinker.try_with(|it| _ = it.settings.site_faults.remove(index)) {
                shrinker.try_with(|it| it.settings.site_faults[index].all_servers = false);
                shrinker.try_with(|it| it.settings.site_faults[index].hold_ms = 0);
            }
        }
        for (name, values) in &self.spec.settings {
            shrinker.try_with(|it| _ = it.settings.values.insert(name.clone(), values[0].clone()));
        }
        for index in 0..shrinker.best().plan.len() {
            shrinker.try_with(|it| {
                if let Fault::Action { interrupt, .. } = &mut it.plan[index].fault {
                    *interrupt = None;
                }
            });
        }
        plan::shrink_replies(shrinker);
        plan::shrink_stalls(shrinker, |scenario| self.stalled_places(scenario));
        schedule::shrink(shrinker);
    }

    fn vary(
        &self,
        scenario: &mut Scenario<Settings>,
        _: &Scenario<Settings>,
        rng: &mut RandomStream,
    ) {
        variation::vary(scenario, &self.spec, rng);
    }

    fn generalize(&self, scenario: &mut Scenario<Settings>) {
        variation::generalize(scenario, &self.spec);
    }

    fn count_faults(&self, scenario: &Scenario<Settings>) -> usize {
        scenario.plan.len()
            + scenario.settings.site_faults.len()
            + usize::from(scenario.settings.minority_outage.is_planned())
    }

    fn clear_faults(&self, scenario: &mut Scenario<Settings>) {
        clear_faults(scenario);
    }

    fn name(&self) -> String {
        NAME.into()
    }

    fn command(&self) -> String {
        let mut command = self.command_with_files();
        command.extend(self.start_time().map(|it| format!(" --start-time {it}")));
        command
    }

    fn start_time(&self) -> Option<u32> {
        self.spec.start_time?.to_record()
    }

    fn adopt_start_time(&mut self, recorded: u32) {
        if let Some(StartTime::Today(seconds)) = &mut self.spec.start_time {
            *seconds = recorded;
        }
    }

    fn replay_command(&self) -> String {
        if self.is_recorded {
            started_name()
        } else {
            self.command_with_files()
        }
    }

    fn compose_project(&self) -> Option<Vec<u8>> {
        self.compose.as_ref().map(|it| it.project.to_json())
    }

    fn hash_input(&self, name: &str) -> Option<String> {
        Some(self.spec.inputs.current_hash(name))
    }

    fn other_changes(&self, dir: &Path) -> Vec<String> {
        Vec::from_iter(self.other_system_file(dir))
    }

    fn is_hermetic(&self) -> bool {
        false
    }

    fn machine_names(&self) -> MachineNames {
        self.spec.names.clone()
    }

    fn check_file(&self, file: &ScenarioFile) -> anyhow::Result<()> {
        if file.has_key("server") || file.has_key("test") {
            bail!("this is a system file, not a scenario; pass it with --system")
        } else if file.has_key("workloads") {
            bail!("this scenario has workloads for Gamekeeper; use `sim`")
        } else {
            Ok(())
        }
    }

    fn file(&self) -> Option<&Path> {
        Some(&self.file)
    }

    fn run(&self, scenario: &Scenario<Settings>, keep: Keep) -> Run {
        self.observe(scenario, keep, ReplayOptions::default())
    }

    fn needs_control(&self, outcome: &Outcome) -> bool {
        outcome.may_be_unsupported || is_plain_test_failure(&outcome.verdict)
    }

    fn inspect(
        &self,
        scenario: &Scenario<Settings>,
        inspection: &Inspection,
    ) -> anyhow::Result<Run> {
        let mut options = ReplayOptions {
            printed_calls: inspection
                .strace
                .as_deref()
                .map(str::parse)
                .transpose()
                .map_err(anyhow::Error::msg)?,
            ..ReplayOptions::default()
        };
        if let Some(host) = &inspection.messages {
            options.printed_messages = Some(self.spec.find_host(host).map_err(anyhow::Error::msg)?);
        }
        if let Some(filter) = &mut options.printed_calls
            && let Some(host) = &mut filter.host
        {
            *host = self.spec.find_host(host).map_err(anyhow::Error::msg)?;
        }
        self.simulate_on_new_thread(scenario, Keep::Everything, options)
            .map_err(anyhow::Error::msg)
    }

    fn coverage_goals(&self) -> CoverageGoals {
        CoverageGoals {
            properties: properties(&self.spec),
            ..CoverageGoals::default()
        }
    }

    fn interpreter(&self) -> &dyn Interpreter {
        &JsonHistory
    }
}
