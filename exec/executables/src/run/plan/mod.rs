//! Generates the faults of a run. Each seed has a [`Theme`], because faults compete: a server that
//! is killed every second never reaches a timeout, a compaction or a race.

mod actions;
mod aimed;
mod corruption;
mod disks;
mod outages;
mod races;
mod replies;
mod restarts;
pub mod schedule;
mod sessions;
mod splits;
mod timeouts;
mod turns;
pub mod variation;

pub use outages::sample_minority_outage;
pub use races::shrink_stalls;
pub use replies::shrink_replies;

use crate::run::events::EventKind;
use crate::run::scenario::{Settings, params};
use crate::spec::faults::{DATAGRAM_FAULTS, KILL_MODES, Theme};
use crate::spec::system::SystemSpec;
use gamekeeper_runner::plan::{
    CrashPoint, Family, Fault, FaultKind, KillMode, PlannedFault, Target, Trigger, generate,
};
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, MS_MAX, Scenario};
use gamekeeper_world::random::{RandomStream, fork};

/// The warm-up of a run whose faults begin while the servers bootstrap.
const NO_WARMUP_MS: u64 = 1;
const NO_WARMUP_PERMILLE: u64 = 400;
/// The probability of each kind of datagram fault in a theme with network faults.
const DATAGRAM_FAULT_PERMILLE: u64 = 300;

/// Adapts the phases that the system file asks for to the theme.
pub fn adjust_phases(scenario: &mut Scenario<Settings>, spec: &SystemSpec) {
    // A clean restart should precede the first write of a client, but not the start of a server.
    let restarts_early = spec.starts_before_warmup() && aimed::has_clean_restart(scenario, spec);
    let begins_early = matches!(
        scenario.settings.theme,
        Theme::Mixed | Theme::Durability | Theme::RarePaths | Theme::Restarts
    ) && fork(scenario.seed, "early faults").chance(NO_WARMUP_PERMILLE);
    let extension_ms = replies::extension_ms(scenario, spec);
    let phases = &mut scenario.phases;
    match scenario.settings.theme {
        Theme::Timeouts => phases.faults_ms = phases.faults_ms.max(timeouts::phase_ms(spec)),
        Theme::Leases if scenario.intensity_permille > 0 => {
            phases.faults_ms = phases.faults_ms.max(sessions::leases_phase_ms(spec));
        }
        Theme::Outages if scenario.intensity_permille > 0 => {
            phases.faults_ms = phases.faults_ms.max(outages::phase_ms(spec));
        }
        _ => {}
    }
    phases.faults_ms = MS_MAX.min(phases.faults_ms + extension_ms);
    if restarts_early || begins_early {
        phases.faults_ms += phases.warmup_ms - NO_WARMUP_MS;
        phases.warmup_ms = NO_WARMUP_MS;
    }
}

/// Generates the plan for a scenario whose other parts are complete.
pub fn generate(scenario: &Scenario<Settings>, spec: &SystemSpec) -> Vec<PlannedFault> {
    if scenario.intensity_permille == 0 || spec.is_test || !scenario.settings.site_faults.is_empty()
    {
        return Vec::new();
    }
    let mut themed = scenario.clone();
    themed.phases.faults_ms = replies::theme_end_ms(scenario, spec);
    let mut plan = generate_theme(&themed, spec);
    plan.extend(replies::generate(scenario, spec));
    plan.sort_by_key(|planned| planned.at_ms);
    plan
}

/// Generates all faults except those that most themes add at replies.
fn generate_theme(scenario: &Scenario<Settings>, spec: &SystemSpec) -> Vec<PlannedFault> {
    let rng = fork(scenario.seed, "executables");
    let mut planner = Planner {
        scenario,
        spec,
        rng,
        plan: Vec::new(),
    };
    let is_starting = scenario.phases.warmup_ms == NO_WARMUP_MS && !spec.starts_before_warmup();
    // A server has one crash point at a time, and that of `rare_paths` also covers the first start.
    if is_starting && scenario.settings.theme != Theme::RarePaths {
        disks::first_start(&mut planner);
    } else if aimed::has_clean_restart(scenario, spec) {
        aimed::clean_restart(&mut planner);
    }
    match scenario.settings.theme {
        Theme::Mixed => planner.mixed(),
        Theme::Durability => disks::durability(&mut planner),
        Theme::RarePaths => disks::rare_paths(&mut planner),
        Theme::Restarts => restarts::generate(&mut planner),
        Theme::DiskErrors => disks::errors(&mut planner),
        Theme::Timeouts => timeouts::generate(&mut planner),
        Theme::Outages => outages::generate(&mut planner),
        Theme::Network => planner.network(),
        Theme::Races => races::generate(&mut planner),
        Theme::Leases => return planner.finish_alone(sessions::expire_leases),
        Theme::LostReplies => return planner.finish_alone(sessions::lose_replies),
    }
    corruption::generate(&mut planner);
    disks::last_power_cut(&mut planner);
    actions::generate(&mut planner);
    if matches!(
        scenario.settings.theme,
        Theme::Mixed | Theme::Network | Theme::Outages
    ) {
        planner.disturb_datagrams();
    }
    turns::generate(&mut planner);
    splits::generate(&mut planner);
    aimed::power_cuts(&mut planner);
    planner.await_datagrams();
    planner.plan
}

struct Planner<'a> {
    scenario: &'a Scenario<Settings>,
    spec: &'a SystemSpec,
    rng: RandomStream,
    plan: Vec<PlannedFault>,
}

impl Planner<'_> {
    /// Adds a fault, unless the system file excludes it or it begins too late.
    fn add(&mut self, at_ms: u64, for_ms: u64, mut fault: Fault) {
        if let Some(mode) = fault.kill_mode_mut() {
            *mode = self.spec.skip_faults.substitute(*mode);
        }
        if at_ms < self.end_ms() && self.spec.generates(fault.kind()) {
            self.plan.push(PlannedFault::new(
                at_ms,
                for_ms.min(self.end_ms() - at_ms),
                fault,
            ));
        }
    }

    /// Like [`Self::add`], for a fault that waits for an event from `at_ms` on.
    fn add_triggered(&mut self, at_ms: u64, for_ms: u64, fault: Fault, trigger: Trigger) {
        let index = self.plan.len();
        self.add(at_ms, for_ms, fault);
        if let Some(added) = self.plan.get_mut(index) {
            added.trigger = Some(trigger);
        }
    }

    /// Completes the plan of a theme that no other faults accompany.
    fn finish_alone(mut self, generate: fn(&mut Planner)) -> Vec<PlannedFault> {
        generate(&mut self);
        actions::generate(&mut self);
        self.plan
    }

    fn end_ms(&self) -> u64 {
        self.scenario.phases.faults_ms
    }

    /// Samples a pause, whose mean is `mean_ms` at the normal intensity.
    fn pause_ms(&mut self, mean_ms: u64) -> u64 {
        let mean_ms =
            mean_ms * u64::from(INTENSITY_NORMAL) / u64::from(self.scenario.intensity_permille);
        self.rng.range(mean_ms / 4, mean_ms * 7 / 4) + 1
    }

    /// Calls `episode` with start times that are separated by pauses, until the faults end.
    /// `episode` returns its duration.
    fn repeat(&mut self, pause_ms: u64, mut episode: impl FnMut(&mut Self, u64) -> u64) {
        let mut at_ms = self.pause_ms(pause_ms.min(self.end_ms()) / 2);
        while at_ms < self.end_ms() {
            at_ms += episode(self, at_ms) + self.pause_ms(pause_ms);
        }
    }

    /// All servers that faults may hit.
    fn all_servers(&self) -> Vec<Target> {
        self.spec
            .fault_targets()
            .into_iter()
            .map(Target::Server)
            .collect()
    }

    fn any_server(&mut self) -> Target {
        let all = self.all_servers();
        self.rng.pick(&all)
    }

    /// Picks one server, preferring the leader.
    fn target(&mut self) -> Target {
        if self.rng.chance(500) {
            Target::Leader
        } else {
            self.any_server()
        }
    }

    /// Picks one server or all, because replication hides most faults of a single disk.
    fn one_or_all(&mut self) -> Vec<Target> {
        if self.rng.chance(500) {
            vec![self.target()]
        } else {
            self.all_servers()
        }
    }

    /// Samples a fault of this kind and its duration. The caller chooses when it begins.
    fn sample(&mut self, kind: FaultKind) -> PlannedFault {
        let target = self.target();
        let rng = &mut self.rng;
        let for_ms = rng.range(500, 4_000);
        let permille = rng.range(50, 700);
        let extra_us = rng.log_range(8_000, 2_000_000);
        let (for_ms, fault) = match kind {
            FaultKind::DropDatagrams => (for_ms, Fault::DropDatagrams { target, permille }),
            FaultKind::DuplicateDatagrams => (
                for_ms,
                Fault::DuplicateDatagrams {
                    target,
                    permille,
                    extra_us,
                },
            ),
            FaultKind::ReorderDatagrams => (
                for_ms,
                Fault::ReorderDatagrams {
                    target,
                    permille,
                    extra_us,
                },
            ),
            FaultKind::SlowCpu => {
                let extra_us = rng.log_range(races::SLOW_CALL_US.0, races::SLOW_CALL_US.1);
                (for_ms, Fault::SlowCpu { target, extra_us })
            }
            FaultKind::WallJump => {
                // A clock that is ahead is set back when the faults end. A correct server may then
                // wait for as long, which must leave it time to recover.
                let (sign, longest_ms) = rng.pick(&[(1, 8_000), (-1, 600_000)]);
                let by_ms = sign * rng.log_range(500, longest_ms) as i64;
                (0, Fault::WallJump { target, by_ms })
            }
            FaultKind::Terminate => (0, Fault::Terminate { target }),
            FaultKind::BitRot => {
                let target = corruption::victim(self);
                (0, Fault::BitRot { target })
            }
            FaultKind::ReadError => (
                0,
                Fault::ReadError {
                    target,
                    skip_files: 0,
                    after: 0,
                    times: 1,
                },
            ),
            _ => {
                let rng = fork(rng.word(), "fault");
                let servers = self.spec.fault_targets();
                return generate::PlanGenerator::new(
                    self.scenario,
                    &params(self.scenario),
                    servers,
                    rng,
                )
                .planned(kind, 0);
            }
        };
        PlannedFault::new(0, for_ms, fault)
    }

    /// Adds long faults of datagrams. They take no time from other faults, because most systems
    /// use only TCP.
    fn disturb_datagrams(&mut self) {
        for kind in DATAGRAM_FAULTS {
            if self.rng.chance(DATAGRAM_FAULT_PERMILLE) {
                let at_ms = self.rng.range(0, self.end_ms() / 2);
                let for_ms = self.rng.range(self.end_ms().div_ceil(4), self.end_ms());
                let fault = self.sample(kind).fault;
                self.add(at_ms, for_ms, fault);
            }
        }
    }

    /// Makes the faults of datagrams wait for one, because only the run shows whether UDP is used.
    fn await_datagrams(&mut self) {
        for planned in &mut self.plan {
            if DATAGRAM_FAULTS.contains(&planned.fault.kind()) {
                let mut trigger = Trigger::on(EventKind::Datagram);
                if let [Target::Server(id)] = planned.fault.targets()[..] {
                    trigger.server = Some(id);
                }
                planned.trigger = Some(trigger);
            }
        }
    }

    /// Generates faults of a random subset of all kinds.
    fn swarm(&self, scenario: &Scenario<Settings>) -> Vec<PlannedFault> {
        generate::generate_for(scenario, &params(scenario), self.spec.fault_targets())
    }

    fn mixed(&mut self) {
        for planned in self.swarm(self.scenario) {
            match planned.fault {
                Fault::Kill {
                    target,
                    mode: KillMode::Crash,
                } if self.spec.generates(FaultKind::Terminate) && self.rng.chance(400) => {
                    self.add(planned.at_ms, 0, Fault::Terminate { target });
                }
                // This theme has no stalls.
                Fault::KillAt {
                    target,
                    point: CrashPoint::DuringStall,
                    mode,
                    times,
                } => {
                    let fault =
                        disks::kill_at(target, CrashPoint::AmongDiskOperations, mode, times);
                    self.add(planned.at_ms, planned.for_ms, fault);
                }
                fault => self.add(planned.at_ms, planned.for_ms, fault),
            }
        }
    }

    fn network(&mut self) {
        let mut denser = self.scenario.clone();
        denser.intensity_permille *= 4;
        for planned in self.swarm(&denser) {
            if matches!(
                planned.fault.family(),
                Family::Partition | Family::Link | Family::Clock
            ) {
                self.add(planned.at_ms, planned.for_ms, planned.fault);
            }
        }
    }
}
