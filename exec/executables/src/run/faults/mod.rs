//! The faults of one run. The nemesis decides when each begins and ends, and the injector applies it.

mod disruptions;
mod injector;
mod outages;

pub use disruptions::{Disruption, Disruptions};
pub use injector::{ActionRequest, Policies};
pub use outages::Outage;

use crate::run::events::Events;
use crate::run::recorder::Recorder;
use crate::run::scenario::{Settings, params};
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use gamekeeper_linux::kernel::Machine;
use gamekeeper_reports::rundir::Outcome;
use gamekeeper_runner::nemesis::{FaultCounts, Nemesis};
use gamekeeper_runner::plan::{FaultKind, PlannedFault};
use gamekeeper_runner::scenario::Scenario;
use gamekeeper_world::{HostId, World};
use injector::Injector;
use outages::Impact;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The nemesis of a run, with the machines on which it acts.
pub struct Faults {
    world: World,
    nemesis: Nemesis,
    injector: Injector,
    events: Rc<Events>,
    are_in_effect: bool,
    /// The ids of all servers.
    servers: BTreeSet<u16>,
    /// When each operator action has ended.
    action_ends_ns: Vec<u64>,
    aimed_kills: Vec<Impact>,
}

impl Faults {
    /// Gives the `machines` of the system their latencies and clocks. No fault is scheduled yet.
    pub fn new(
        spec: &SystemSpec,
        scenario: &Scenario<Settings>,
        world: World,
        machines: &[Rc<Machine>],
        policies: Policies,
        recorder: Option<Arc<Recorder>>,
    ) -> Faults {
        let hosts: Vec<HostId> = machines.iter().map(|machine| machine.host).collect();
        let (servers, others) = hosts.split_at(scenario.cluster.voters.into());
        scenario.set_latencies(
            &world,
            servers,
            &Vec::from_iter(others.iter().map(|host| (*host, None))),
        );
        let clients = spec
            .machines
            .iter()
            .zip(machines)
            .filter(|(it, _)| it.role == Role::Client);
        let clients = Vec::from_iter(clients.map(|(_, machine)| machine.clone()));
        // Exempt servers also have exact clocks.
        let targets = spec.fault_targets();
        let indices = targets.iter().map(|id| usize::from(*id) - 1);
        let skewed = Vec::from_iter(indices.clone().map(|index| servers[index]));
        let mut drifts = vec![0; servers.len()];
        // The end of the faults would set back a clock that starts ahead. That delays every timer
        // on the wall clock by minutes, and so must not happen without a `wall-jump` in the plan.
        for (index, ppm) in indices.zip(scenario.set_lagging_clocks(&world, &skewed)) {
            drifts[index] = ppm;
        }
        policies.events.set_hosts(spec, &hosts);
        Faults {
            events: policies.events.clone(),
            nemesis: Nemesis::idle(scenario, &params(scenario), clients.len() as u32)
                .with_targets(targets)
                .with_names(spec.names.clone()),
            injector: Injector::new(
                spec,
                &world,
                &machines[..servers.len()],
                clients,
                drifts,
                policies,
                recorder,
            ),
            world,
            are_in_effect: false,
            servers: (1..=scenario.cluster.voters).collect(),
            action_ends_ns: Vec::new(),
            aimed_kills: Vec::new(),
        }
    }

    /// True from the first fault to the end of the run.
    pub fn have_begun(&self) -> bool {
        !self.counts().is_empty() || self.injector.aimed_cuts.have_begun()
    }

    /// True during a phase with faults, in which a server may keep exiting.
    pub fn are_in_effect(&self) -> bool {
        self.are_in_effect
    }

    pub fn set_in_effect(&mut self, are_in_effect: bool) {
        self.are_in_effect = are_in_effect;
    }

    pub fn disruptions(&self) -> &Disruptions {
        &self.injector.disruptions
    }

    /// The outages of a minority of `voters` that the plan has caused so far.
    pub fn outages(&self, voters: &BTreeSet<u16>) -> Vec<Outage> {
        let mut action_ends_ns = self.action_ends_ns.iter().copied();
        let planned = self
            .nemesis
            .injected()
            .iter()
            .filter_map(|it| Impact::new(it, &self.servers, &mut action_ends_ns));
        // The clients follow the servers in the order of the machines.
        let pauses_ns = self.disruptions().pauses_ns(self.servers.len());
        let pauses = pauses_ns.map(|it| Impact::of_client_pause(&self.servers, it));
        let impacts = planned
            .chain(pauses)
            .chain(self.aimed_kills.iter().cloned());
        outages::find(&Vec::from_iter(impacts), voters)
    }

    pub fn has_replaced_disk(&self, server: u16) -> bool {
        self.injector.replaced.contains(&server)
    }

    pub fn counts(&self) -> FaultCounts {
        self.nemesis.counts()
    }

    /// Schedules a plan whose times are relative to `start_ns`.
    pub fn schedule(&mut self, scenario: &Scenario<Settings>, start_ns: u64) {
        self.nemesis.schedule_plan(&scenario.plan, start_ns);
        self.events.arm(scenario, start_ns);
    }

    /// Begins the faults whose triggers have just fired, or schedules them if they have a delay.
    pub fn inject_fired(&mut self) {
        for due in self.events.take_due() {
            self.injector.reply = due.reply;
            self.nemesis.schedule_fired(due.fired);
            self.nemesis.step(self.world.now_ns(), &mut self.injector);
        }
    }

    /// Reports what has become of the faults and their triggers.
    pub fn add_to(&self, outcome: &mut Outcome) {
        self.counts().add_to(outcome);
        self.events.add_to(outcome);
    }

    /// When [`Self::advance`] next has something to do.
    pub fn next_ns(&self) -> Option<u64> {
        let timers = [
            self.nemesis.next_ns(),
            self.injector.aimed_cuts.next_ns(),
            self.injector.next_resume_ns(),
        ];
        timers.into_iter().flatten().min()
    }

    /// Begins and ends the faults that are due.
    pub fn advance(&mut self) {
        let now_ns = self.world.now_ns();
        self.injector.resume_due_threads(now_ns);
        self.nemesis.step(now_ns, &mut self.injector);
        while let Some((server, kind)) = self.injector.take_aimed_cut() {
            self.aimed_kills.push(Impact::of_aimed_kill(server, now_ns));
            self.nemesis
                .cut_power(now_ns, server, kind, &mut self.injector);
        }
    }

    /// Begins a fault that is not in the plan.
    pub fn inject(&mut self, fault: &PlannedFault) {
        self.nemesis
            .inject(self.world.now_ns(), fault, &mut self.injector);
    }

    /// Counts a fault that could not be injected.
    pub fn skip(&mut self, kind: FaultKind, reason: &str) {
        self.nemesis.skip(kind, reason);
    }

    /// Ends all faults, and restarts the servers that they have stopped.
    pub fn heal(&mut self) {
        for kind in self.injector.aimed_cuts.unreached() {
            self.skip(kind, "the disk did not reach a new state to aim at");
        }
        self.nemesis.heal(&mut self.injector);
        self.injector.heal();
    }

    /// Ends clock skew, whether it is initial or the result of faults.
    pub fn synchronize_clocks(&self) {
        self.injector.synchronize_clocks(&self.world);
    }

    /// Ends the faults of disks, CPUs and the network, but restarts no server.
    pub fn heal_devices(&mut self) {
        self.injector.heal();
    }

    /// Cancels the crash point of a machine.
    pub fn disarm(&self, machine: &Machine) {
        self.injector.disarm(machine);
    }

    /// The ids of the servers that faults may hit. There is at least one.
    pub fn targets(&self) -> &[u16] {
        self.nemesis.targets()
    }

    /// Keeps faults from starting a server before [`Self::start_server`].
    pub fn keep_down(&mut self, server: u16) {
        self.nemesis.keep_down(server);
    }

    /// Powers on a server that has been kept down.
    pub fn start_server(&mut self, server: u16) {
        self.nemesis.start_server(server, &mut self.injector);
    }

    /// Redirects the faults of a server that has turned out to be a job. Another target must remain.
    pub fn retire(&mut self, server: u16) {
        self.nemesis.retire(server);
    }

    pub fn observe_start(&mut self, server: u16) {
        self.nemesis.observe_recovery(server);
    }

    /// Lets the faults aim at the leader. `term` is `None` for a server that does not lead.
    pub fn observe_role(&mut self, server: u16, term: Option<u64>) {
        self.nemesis
            .observe_role(server, term, true, &self.injector);
    }

    /// Restarts a server that has stopped by itself, unless a fault keeps it down.
    pub fn observe_halt(&mut self, server: u16) {
        self.nemesis
            .observe_halt(self.world.now_ns(), server, &mut self.injector);
    }

    /// Kills a server that has reached its crash point.
    pub fn observe_crash_point(&mut self, server: u16) {
        self.aimed_kills
            .push(Impact::of_aimed_kill(server, self.world.now_ns()));
        self.nemesis
            .observe_crash_point(self.world.now_ns(), server, &mut self.injector);
    }

    /// The operator action that the nemesis has requested. It requests no other until this one ends.
    pub fn action(&self) -> Option<&ActionRequest> {
        self.injector.action.as_ref()
    }

    pub fn end_action(&mut self) {
        self.injector.action = None;
        self.action_ends_ns.push(self.world.now_ns());
    }
}
