//! Simulates a server's `setup` command once, for all seeds.
//!
//! The command runs alone, with a fixed seed for each machine. A run then restores the files and
//! replays the output, whether they are new or cached, so the cache cannot change a fingerprint.
//! A command that fails, contacts another machine or leaves a process behind runs within each run
//! instead, as it does on a replaced disk.

pub mod cache;

use crate::run::attempts::{self, Attempt};
use crate::run::conductor::Conductor;
use crate::run::observers::SyscallFilter;
use crate::run::phases::setup::{self, Simulated};
use crate::run::platform::HOST;
use crate::run::recorded_setup::{Entry, Prepared};
use crate::run::replay_options::ReplayOptions;
use crate::run::scenario::Settings;
use crate::run::supervisor::placeholders;
use crate::spec::image::Image;
use crate::spec::machine::MachineSpec;
use crate::spec::system::SystemSpec;
use crate::spec::wiring::HostNames;
use gamekeeper_linux::inputs::hash_text;
use gamekeeper_linux::source::{CACHE_VARIABLE, cache_directory};
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::{Outcome, Verdict};
use gamekeeper_runner::rundir::REVISION;
use gamekeeper_runner::scenario::{Scenario, WALL_OFFSET_MS_MAX};
use gamekeeper_runner::{Keep, Run};
use gamekeeper_tracee::CountingLoop;
use gamekeeper_world::random::fork;
use gamekeeper_world::{self as world, World, lock};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, Once};

/// It is locked during a simulation, so that parallel jobs wait for the first one.
type Slot = Mutex<Option<Arc<Entry>>>;

/// The set-ups that this process has used, by key.
#[derive(Default)]
pub struct Setups(Mutex<BTreeMap<String, Arc<Slot>>>);

impl Setups {
    /// Finds or simulates the set-ups of a scenario, and adds the CPU time to `cost`.
    ///
    /// # Errors
    ///
    /// The reason why the run is `unknown`, if a set-up has reached a limit of the simulator.
    pub fn prepare(
        &self,
        spec: &SystemSpec,
        scenario: &Scenario<Settings>,
        printed_calls: Option<&SyscallFilter>,
        cost: &mut Outcome,
    ) -> Result<Prepared, String> {
        let mut prepared = Prepared::new();
        for (index, node) in spec
            .servers()
            .enumerate()
            .filter(|(_, it)| it.setup.is_some())
        {
            let request = Request::new(spec, scenario, index);
            let entry = self.find_or_simulate(&request, &request.key(node), cost);
            let is_in_run = entry.as_ref().is_ok_and(|it| it.setup.is_none());
            if !is_in_run && printed_calls.is_some_and(|it| it.has_host(&request.host())) {
                request.simulate(printed_calls, cost)?;
            }
            prepared.insert(index, entry?);
        }
        Ok(prepared)
    }

    fn find_or_simulate(
        &self,
        request: &Request<'_>,
        key: &str,
        cost: &mut Outcome,
    ) -> Result<Arc<Entry>, String> {
        static WARNING: Once = Once::new();
        let slot = self.slot(key);
        let source = request.spec.source();
        let known = lock(&slot).clone();
        if let Some(entry) = known.filter(|it| it.observed.is_current(source)) {
            return Ok(entry);
        }
        let mut slot = lock(&slot);
        let directory = cache_directory();
        let is_current = |entry: &Arc<Entry>| entry.observed.is_current(source);
        let load = || {
            cache::load(directory.as_ref()?, key)
                .map(Arc::new)
                .filter(is_current)
        };
        if let Some(entry) = slot.take().filter(is_current).or_else(load) {
            return Ok(slot.insert(entry).clone());
        }
        let Simulated { entry, has_failed } = request.simulate(None, cost)?;
        let entry = Arc::new(entry);
        // A failure is not cached, because its cause may be a shortage on the real machine.
        if has_failed || !is_current(&entry) {
            return Ok(entry);
        }
        if let Some(directory) = directory
            && let Err(error) = cache::store(&directory, key, &entry)
        {
            WARNING.call_once(|| {
                print_error(&format!(
                    "warning: cannot cache a set-up in {}: {error}; set {} to another directory, or to nothing",
                    directory.display(),
                    CACHE_VARIABLE
                ));
            });
        }
        Ok(slot.insert(entry).clone())
    }

    /// Returns the slot of a key. A new key empties a full cache.
    fn slot(&self, key: &str) -> Arc<Slot> {
        let mut slots = lock(&self.0);
        let size = |slot: &Arc<Slot>| Some(slot.try_lock().ok()?.as_ref()?.data().len() as u64);
        if !slots.contains_key(key)
            && slots.values().filter_map(size).sum::<u64>() > cache::BYTES_MAX
        {
            slots.clear();
        }
        slots.entry(key.into()).or_default().clone()
    }
}

/// The simulation of one server's set-up.
struct Request<'a> {
    spec: &'a SystemSpec,
    scenario: Scenario<Settings>,
    index: usize,
    /// How far the wall clock is behind. No skew in the run may put the set-up into the future.
    lag_ms: u64,
}

impl<'a> Request<'a> {
    fn new(spec: &'a SystemSpec, run: &Scenario<Settings>, index: usize) -> Request<'a> {
        // A run with the same seed would repeat the random bytes of its set-up.
        let seed = fork(index as u64, "set-up").word();
        let mut scenario = Scenario::sample(seed, run.cluster, run.settings.clone());
        scenario.settings.timer_slack_us = 0;
        scenario.settings.tcp_backoff = false;
        scenario.clock.wall_offset_ms_max = 0;
        scenario.clock.drift_ppm_max = 0;
        let skew_ms = run.clock.wall_offset_ms_max.max(WALL_OFFSET_MS_MAX);
        let start_ms = run
            .settings
            .start_time_in(spec)
            .map_or(u64::MAX, |seconds| u64::from(seconds) * 1000);
        Request {
            spec,
            scenario,
            index,
            lag_ms: skew_ms.min(start_ms),
        }
    }

    fn host(&self) -> String {
        format!("s{}", self.index + 1)
    }

    /// Hashes what the result depends on, apart from [`Entry::observed`]. A setting counts only if
    /// the set-up can see it.
    fn key(&self, node: &MachineSpec) -> String {
        let spec = self.spec;
        let settings = &self.scenario.settings;
        let host = self.host();
        let ip = Ipv4Addr::new(10, 0, 0, self.index as u8 + 1);
        let node = node.expand(&placeholders(spec, settings, &host, ip));
        let key = serde_json::json!({
            "simulator": *REVISION,
            "platform": *HOST,
            "directory": spec.directory().to_string_lossy(),
            "system file": spec.inputs.clone().finish(),
            "host": host,
            "command": node.setup,
            "env": node.env,
            "files": node.files,
            "data": node.data,
            "mounts": Image::new(spec, &node, HostNames::default()).describe_mounts(spec.source()),
            "tree": spec.source().tree().map(|tree| &tree.digest),
            "disk model": settings.disk_model,
            "start time": settings.start_time,
            "lag": self.lag_ms,
        });
        hash_text(&key.to_string())
    }

    fn simulate(
        &self,
        printed_calls: Option<&SyscallFilter>,
        cost: &mut Outcome,
    ) -> Result<Simulated, String> {
        let options = ReplayOptions {
            printed_calls: printed_calls.cloned(),
            ..ReplayOptions::default()
        };
        let last = Mutex::new(None);
        let run = attempts::run(self.spec, options, |options, loops| {
            world::on_new_thread(self.scenario.seed, || self.attempt(options, loops, &last))
                .unwrap_or_else(|| Err("the simulator has panicked".into()))
        })?;
        cost.add_cpu_time(&run.outcome);
        match run.outcome.verdict {
            Verdict::Unknown { why } => Err(why),
            Verdict::Valid => Ok(lock(&last).take().expect("the last attempt has a result")),
            _ => Err(format!(
                "the set-up has exceeded a limit: {}",
                run.outcome.records().join("; ")
            )),
        }
    }

    /// Sets `result`, unless the attempt reaches a limit.
    fn attempt(
        &self,
        options: ReplayOptions,
        loops: &[CountingLoop],
        result: &Mutex<Option<Simulated>>,
    ) -> Result<Attempt, String> {
        let tracer = attempts::create_tracer(self.spec, loops)?;
        let world = self.scenario.world((1, u16::MAX), Keep::Outcome);
        let ran = world::run_here(world, async |world: World| {
            let conductor =
                Conductor::new(self.spec, &self.scenario, world, tracer.clone(), &options);
            setup::record(conductor, self.index, self.lag_ms).await
        });
        let ran = ran.map_err(|panic| {
            format!(
                "the simulator has panicked at {}: {}",
                panic.location, panic.message
            )
        })?;
        let mut run = Run::new(self.scenario.seed);
        match ran {
            Ok(entry) => {
                run.outcome.verdict = Verdict::Valid;
                *lock(result) = Some(entry);
            }
            Err(verdict) => run.outcome.verdict = verdict,
        }
        Ok(Attempt::new(run, &tracer, loops))
    }
}
