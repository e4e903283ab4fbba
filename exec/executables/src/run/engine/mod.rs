//! Runs the kernels of all machines on one thread, within the budget of the run.

mod budget;

use crate::run::output::sanitizer;
use crate::run::recorder::Recorder;
use crate::run::replay_options::{DebugAgent, ReplayOptions};
use crate::run::scenario::Settings;
use crate::spec::image::Image;
use crate::spec::system::SystemSpec;
use budget::{Budget, Overrun};
use gamekeeper_linux::kernel::hooks::{FaultPolicy, Hooks};
use gamekeeper_linux::kernel::{Event, Machine, Options, Shared};
use gamekeeper_linux::vfs::SharedVolume;
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_runtime::Runtime;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::{EPOCH_WALL_MS, HostId, SimRuntime, World, lock};
use std::collections::VecDeque;
use std::future::{pending, poll_fn};
use std::net::Ipv4Addr;
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};

/// The delay between the start of a machine and the start of its command, so that a fault at time
/// zero precedes the command.
const BOOT_MS: u64 = 2;

/// The machines that have been powered on and wait for a kernel.
#[derive(Default)]
struct Booted {
    runtimes: VecDeque<SimRuntime>,
    conductor: Option<Waker>,
}

/// A machine that has been powered on, with what its kernel needs.
pub struct Boot {
    /// The index of the machine.
    pub index: usize,
    pub runtime: SimRuntime,
    pub waker: Waker,
}

/// Advances the machines, and collects their events without interpreting them. Dropping it kills
/// all processes.
pub struct Engine<'a> {
    spec: &'a SystemSpec,
    shared: Rc<Shared>,
    machines: Vec<Rc<Machine>>,
    booted: Arc<Mutex<Booted>>,
    budget: Budget,
    debug_agent: Option<Rc<dyn DebugAgent>>,
    /// The time at which a visit ends the run.
    visit_ns: Option<u64>,
    recorder: Option<Arc<Recorder>>,
}

impl<'a> Engine<'a> {
    pub fn new(
        spec: &'a SystemSpec,
        scenario: &Scenario<Settings>,
        world: World,
        tracer: Rc<Tracer>,
        fault_policies: Vec<Rc<dyn FaultPolicy>>,
        options: &ReplayOptions,
    ) -> Engine<'a> {
        let kernel_options = Options {
            seed: scenario.seed,
            disk_model: scenario.settings.disk_model,
            sync_latency: scenario.disk.sync.into(),
            timer_slack_ns: u64::from(scenario.settings.timer_slack_us) * 1000,
            pauses_interrupt: scenario.settings.pauses_interrupt,
            tcp_backoff: scenario.settings.tcp_backoff,
            wall_offset_ms: scenario
                .settings
                .start_time_in(spec)
                .map_or(0, |seconds| i64::from(seconds) * 1000 - EPOCH_WALL_MS),
            output_in_write: sanitizer::lines_in_write,
        };
        let debug_agent = options.debug.as_ref().map(|it| (it.create_agent)());
        let hooks = Hooks {
            observers: options.observers(),
            fault_policies,
            control: debug_agent.clone().map(|agent| agent as _),
        };
        let volumes = spec
            .volumes
            .iter()
            .cloned()
            .map(SharedVolume::new)
            .collect();
        let shared = Shared::new(
            world,
            tracer,
            kernel_options,
            hooks,
            spec.inputs.clone(),
            volumes,
        );

        Engine {
            spec,
            shared,
            machines: Vec::new(),
            booted: Arc::default(),
            budget: Budget::default(),
            debug_agent,
            visit_ns: options.visit.as_ref().and_then(|it| it.at_ns),
            recorder: options.recorder.clone(),
        }
    }

    /// Adds a machine that is powered off. Machines are indexed in the order of these calls.
    pub fn add_machine(&mut self, name: &str, ip: Ipv4Addr, image: Image) -> Rc<Machine> {
        let booted = self.booted.clone();
        let host = self.shared.world.host(name, ip.into(), move |runtime| {
            boot(runtime, booted.clone())
        });
        assert_eq!(
            index_of(host),
            self.machines.len(),
            "every host is a machine"
        );
        let label = self.spec.names.get(name).unwrap_or(name);
        let machine = Machine::new(&self.shared, name, label, ip, host, image);
        self.machines.push(machine.clone());
        machine
    }

    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    pub fn machines(&self) -> &[Rc<Machine>] {
        &self.machines
    }

    /// Runs the kernels until a time, or until something needs the conductor's attention.
    pub async fn run(&mut self, until_ns: u64) {
        let world = self.shared.world.clone();
        let mut sleep = pin!(world.sleep_until_ns(until_ns));
        poll_fn(|cx| {
            if let Some(agent) = &self.debug_agent {
                agent.advance_clock(world.now_ns());
            }
            // The export time may have passed since the last poll. No disk has changed since that
            // poll, so the export still shows the disk as it was at the requested time.
            self.export_if_due(world.now_ns());
            let has_booted = {
                let mut booted = lock(&self.booted);
                booted.conductor.get_or_insert_with(|| cx.waker().clone());
                !booted.runtimes.is_empty()
            };
            if has_booted || self.is_visit_due() || sleep.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            self.shared.run_network(cx.waker());
            while !self.shared.has_events() && self.budget.overrun.is_none() {
                if !self
                    .machines
                    .iter()
                    .filter_map(|machine| machine.kernel())
                    .any(|kernel| kernel.run_next())
                {
                    return Poll::Pending;
                }
                let calls_max = self.debug_agent.as_ref().and_then(|it| it.calls_max());
                self.budget.account(self.spec, &self.shared, calls_max);
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Returns the machines that have been powered on since the last call.
    pub fn take_boots(&mut self) -> Vec<Boot> {
        let Booted {
            runtimes,
            conductor,
        } = &mut *lock(&self.booted);
        runtimes
            .drain(..)
            .map(|runtime| Boot {
                index: index_of(runtime.host()),
                runtime,
                waker: conductor.clone().expect("the engine has run"),
            })
            .collect()
    }

    /// Returns the events since the last call, each with the index of its machine.
    pub fn take_events(&mut self) -> impl Iterator<Item = (usize, Event)> + use<> {
        self.shared
            .take_events()
            .into_iter()
            .map(|(host, event)| (index_of(host), event))
    }

    /// Fails with the reason if the run has exceeded its budget or has been interrupted.
    pub fn check_budget(&self) -> Result<(), String> {
        match self.budget.overrun {
            Some(overrun) => Err(overrun.describe(self.spec, &self.shared)),
            None => Ok(()),
        }
    }

    pub fn has_exceeded_cpu_time(&self) -> bool {
        self.budget.overrun == Some(Overrun::CpuTime)
    }

    /// True if the time of a visit has passed. A timer would change the schedule, so the run ends
    /// before the first event that follows that time.
    pub fn is_visit_due(&self) -> bool {
        self.visit_ns
            .is_some_and(|at_ns| at_ns < self.shared.world.now_ns())
    }

    /// Lets the machines continue after the end of the run, with a new budget.
    pub fn begin_visit(&mut self) {
        self.visit_ns = None;
        self.budget = Budget::default();
        self.shared.reset_calls();
        self.shared.take_events();
    }

    /// Saves the disks if an export has asked for a time before `now_ns`.
    pub fn export_if_due(&self, now_ns: u64) {
        if let Some(recorder) = &self.recorder {
            recorder.advance_clock(now_ns, self.machines.iter().map(Rc::as_ref));
        }
    }
}

impl Drop for Engine<'_> {
    fn drop(&mut self) {
        self.machines.iter().for_each(|machine| machine.stop());
        *lock(&self.booted) = Booted::default();
    }
}

/// The first host of the world is the conductor's.
fn index_of(host: HostId) -> usize {
    host.index() - 1
}

/// The main task of a host, which only hands its runtime to the conductor.
async fn boot(runtime: SimRuntime, booted: Arc<Mutex<Booted>>) {
    runtime
        .sleep_until(runtime.now().mono.plus_ms(BOOT_MS))
        .await;
    {
        let mut booted = lock(&booted);
        booted.runtimes.push_back(runtime);
        booted.conductor.iter().for_each(Waker::wake_by_ref);
    }
    pending().await
}
