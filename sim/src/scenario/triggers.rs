//! Generates the faults that begin at an event.
//!
//! Bugs live in phases that last milliseconds, which a fault at a random time nearly always misses.
//! Every kind of event therefore gets the same number of triggers, however often it occurs.

use super::conditions::Delays;
use super::event_kind::{Change, EventKind};
use super::feature::Feature;
use super::operator::{Action, PlannedAction};
use super::types::{Kind, STORM_MS, Scenario};
use gamekeeper_core::base::Probe;
use gamekeeper_runner::plan::{
    Direction, DiskOperation, Fault, KillMode, Party, PlannedFault, Target, Trigger,
};
use gamekeeper_runner::scenario::INTENSITY_NORMAL;
use gamekeeper_world::random::{RandomStream, fork};

/// The probability that a kind of event gets a trigger for its first occurrence, in thousandths. A
/// storm has one of these. More would keep the ensemble down, so that fewer events occur.
const FIRST_OCCURRENCE_PERMILLE: [u64; 3] = [130, 260, 520];
/// The last occurrence that gets a trigger. The probability for the n-th falls with n².
const NTH_MAX: u64 = 8;
/// Share of the faults that hit the peer instead of the server of the event.
const PEER_PERMILLE: u64 = 250;
/// Share of the faults that follow their event after a delay, and the range of that delay.
const DELAYED_PERMILLE: u64 = 400;
const DELAY_US: (u64, u64) = (10, 5_000);
/// Share of the faults whose event also slows its server's disk. That stretches the phase which the event
/// begins, so that the server notices the fault within it.
const STRETCHED_PERMILLE: u64 = 300;
/// The events that begin a change of several disk operations, which a server must finish or undo.
const LONG_CHANGES: [EventKind; 3] = [
    EventKind::Probe(Probe::LogTruncated),
    EventKind::Probe(Probe::SnapshotReceived),
    EventKind::Change(Change::SessionExpiring),
];
/// For each of them, the share of the storms in which its server loses its connections in the middle.
const BROKEN_CHANGE_PERMILLE: u64 = 250;
/// Share of the operator's reconfigurations that are interrupted.
const INTERRUPTED_PERMILLE: u64 = 500;
/// Share of a storm's interruptions that last long, and how long. The other servers then commit more
/// than their leader keeps in memory, so the isolated one returns by a snapshot.
const LONG_INTERRUPTION_PERMILLE: u64 = 900;
const LONG_INTERRUPTION_MS: (u64, u64) = (8_000, 24_000);
/// Share of the other reconfigurations in which the leader's disk is slow.
const SLOWED_PERMILLE: u64 = 600;
/// The time in which a configuration entry usually reaches the disk.
const LOGGED_US: u64 = 20_000;

/// Generates the triggered faults of a storm. `usual_ms` is the length of its fault phase, scaled to
/// the usual tick.
pub(super) fn generate(scenario: &Scenario, usual_ms: u64) -> Vec<PlannedFault> {
    let settings = &scenario.settings;
    let mut plan = interrupt_reconfigurations(scenario, &settings.operator.plan);
    // A trigger could fire during the calm.
    if settings.has(Feature::Calm) {
        return plan;
    }
    let mut rng = fork(scenario.seed, "triggers");
    let mut permille = rng.pick(&FIRST_OCCURRENCE_PERMILLE);
    permille = permille * u64::from(scenario.intensity_permille) / u64::from(INTENSITY_NORMAL);
    permille = permille * usual_ms.min(STORM_MS) / STORM_MS;
    if settings.has_long_fault() {
        permille /= 4;
    }
    let mut generator = Generator {
        weights: std::array::from_fn(|_| rng.pick(&[1, 1, 4])),
        timeout_ms: Delays::of(scenario).leader_timeout_ms,
        faults_ms: scenario.phases.faults_ms,
        rng,
    };
    for kind in LONG_CHANGES {
        let rng = &mut fork(scenario.seed, &format!("break {kind}"));
        if permille > 0 && rng.chance(BROKEN_CHANGE_PERMILLE) {
            let target = Target::Event(Party::Server);
            let at_ms = rng.below(generator.faults_ms / 2 + 1);
            let broken = PlannedFault::new(at_ms, 0, Fault::BreakConnections { target })
                .with_trigger(Trigger::on(kind));
            plan.push(stretch(&broken, generator.timeout_ms, rng));
            plan.push(broken);
        }
    }
    for kind in EventKind::all() {
        // A stream for each kind, so that a new probe changes only the runs that reach it.
        generator.rng = fork(scenario.seed, &format!("trigger {kind}"));
        let stretches = &mut fork(scenario.seed, &format!("stretch {kind}"));
        for nth in 1..=NTH_MAX {
            if generator.rng.below(1000 * nth * nth) < permille {
                let planned = generator.planned(kind, nth);
                if stretches.chance(STRETCHED_PERMILLE) {
                    plan.push(stretch(&planned, generator.timeout_ms, stretches));
                }
                plan.push(planned);
            }
        }
    }
    plan
}

/// Generates a slow disk that begins at the event of `planned`. `timeout_ms` is the leader timeout.
fn stretch(planned: &PlannedFault, timeout_ms: u64, rng: &mut RandomStream) -> PlannedFault {
    let slow = Fault::SlowDisk {
        target: Target::Event(Party::Server),
        extra_us: timeout_ms * rng.log_range(20, 1000),
    };
    let mut trigger = planned.trigger.clone().expect("the fault has an event");
    trigger.delay_us = 0;
    let for_ms = rng.log_range(timeout_ms, 10 * timeout_ms);
    PlannedFault::new(planned.at_ms, for_ms, slow).with_trigger(trigger)
}

/// Isolates the leader in the middle of some of the operator's reconfigurations, before its peers
/// receive the entry. Like a feature, this creates a rare situation: an uncommitted configuration.
/// In most others, the leader's disk is slow, which prolongs each of their phases.
pub(super) fn interrupt_reconfigurations(
    scenario: &Scenario,
    actions: &[PlannedAction],
) -> Vec<PlannedFault> {
    let rng = &mut fork(scenario.seed, "interrupted reconfigurations");
    let lengths = &mut fork(scenario.seed, "long interruptions");
    let mut moments = Vec::from_iter(
        actions
            .iter()
            .filter(|planned| planned.action.reconfigures())
            .map(|planned| {
                // A new feature level changes no voter, so it needs no joint configuration.
                let may_be_joint = !matches!(planned.action, Action::RaiseLevel { .. });
                (planned.at_ms, may_be_joint)
            }),
    );
    // Without a warm-up, the first configuration is created during the faults.
    if scenario.phases.warmup_ms == 1 {
        moments.push((0, false));
    }
    let target = Target::Event(Party::Server);
    let mut plan = Vec::new();
    for (at_ms, may_be_joint) in moments {
        if scenario.intensity_permille == 0 {
            continue;
        }
        if !rng.chance(INTERRUPTED_PERMILLE) {
            if may_be_joint && rng.chance(SLOWED_PERMILLE) {
                let tick_ms = scenario.settings.timing.tick_ms;
                let extra_us = tick_ms * rng.range(250, 1000);
                let slow =
                    PlannedFault::new(at_ms, 4 * tick_ms, Fault::SlowDisk { target, extra_us });
                plan.push(slow.with_trigger(Trigger::on(Change::JointConfigurationCreated)));
            }
            continue;
        }
        let trigger = Trigger::on(if may_be_joint && rng.chance(350) {
            Change::JointConfigurationCreated
        } else {
            Change::ConfigurationCreated
        });
        let mut for_ms = rng.log_range(500, 8_000);
        if scenario.settings.kind == Kind::Storm && lengths.chance(LONG_INTERRUPTION_PERMILLE) {
            for_ms = lengths.range(LONG_INTERRUPTION_MS.0, LONG_INTERRUPTION_MS.1);
        }
        let direction = Direction::Both;
        let isolate = Fault::Isolate { target, direction };
        plan.push(PlannedFault::new(at_ms, for_ms, isolate).with_trigger(trigger.clone()));
        if rng.chance(300) {
            let mode = KillMode::Crash;
            let later = Trigger {
                delay_us: LOGGED_US,
                ..trigger
            };
            let kill = PlannedFault::new(at_ms, for_ms, Fault::Kill { target, mode });
            plan.push(kill.with_trigger(later));
        }
    }
    plan
}

struct Generator {
    rng: RandomStream,
    /// The weights of the faults in [`Generator::fault`]. As in swarm testing, each storm has others.
    weights: [u64; 8],
    /// The time after which a follower suspects its leader.
    timeout_ms: u64,
    faults_ms: u64,
}

impl Generator {
    fn planned(&mut self, kind: EventKind, nth: u64) -> PlannedFault {
        // Early times are more likely, because a rare event may occur only once. If all triggers were
        // armed at the start, those of the common events would fire together.
        let at_ms = self
            .rng
            .below(self.faults_ms)
            .min(self.rng.below(self.faults_ms));
        let fault = self.fault(kind);
        let for_ms = match fault {
            Fault::BreakConnections { .. } | Fault::HalfOpen { .. } => 0,
            _ if self.rng.chance(500) => self.rng.log_range(1, self.timeout_ms),
            _ => self.rng.range(self.timeout_ms, 3 * self.timeout_ms),
        };
        let mut trigger = Trigger::on(kind);
        trigger.nth = nth;
        if self.rng.chance(DELAYED_PERMILLE) {
            trigger.delay_us = self.rng.log_range(DELAY_US.0, DELAY_US.1);
        }
        PlannedFault::new(at_ms, for_ms, fault).with_trigger(trigger)
    }

    fn fault(&mut self, kind: EventKind) -> Fault {
        let server = Target::Event(Party::Server);
        let peer = Target::Event(Party::Peer);
        let (target, other) = if self.rng.chance(PEER_PERMILLE) {
            (peer, server)
        } else {
            (server, peer)
        };
        let kill = |mode| Fault::Kill { target, mode };
        let direction = Direction::Both;
        let faults = [
            kill(KillMode::Crash),
            kill(KillMode::PowerLoss),
            Fault::BreakConnections { target },
            Fault::HalfOpen { target, other },
            Fault::Isolate { target, direction },
            Fault::Pause { target },
            self.io_error(kind, target),
            Fault::DiskFull { target },
        ];
        faults[self.rng.weighted(&self.weights)].clone()
    }

    /// Generates an error for the disk operation that is the event, or else for one that may follow.
    fn io_error(&mut self, kind: EventKind, target: Target) -> Fault {
        let any = self.rng.pick(&[DiskOperation::Write, DiskOperation::Sync]);
        let (operation, file) = match kind {
            EventKind::Disk(operation, file) | EventKind::EarlyDisk(_, operation, file) => {
                (operation, file)
            }
            _ => (any, None),
        };
        Fault::IoError {
            target,
            operation,
            file: file.map_or("", |kind| kind.prefix()).into(),
            after: 0,
            restart: None,
        }
    }
}
