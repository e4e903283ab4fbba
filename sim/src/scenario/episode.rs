//! Generates an *episode*: a settled ensemble with dozens of mostly idle clients, and one to three
//! faults or operator actions, or another [`Theme`]. `checks::promises` checks what the clients observe.
//!
//! Most faults of an episode hit one server, the *victim*, because a server's mistakes with its
//! clients usually need a second fault during its recovery from the first.

use super::conditions::{Delays, silence_memory_ms};
use super::constraints::election_ms_max;
use super::event_kind::Change;
use super::feature::Feature;
use super::io_errors::generate_error;
use super::limits::TIMEOUT_TICKS_MAX;
use super::operator::{Action, PlannedAction};
use super::operator_plan::{generate_action, names_servers};
use super::profile::{PRODUCTION_TICK_MS, near_a_timeout};
use super::triggers::interrupt_reconfigurations;
use super::types::{EPOCH_TXNS_MAX, STORM_MS, Scenario, Start, Workload};
use super::{repeated_faults, slow_network};
use gamekeeper_runner::SystemParams;
use gamekeeper_runner::plan::generate::generate;
use gamekeeper_runner::plan::{Direction, Fault, KillMode, PlannedFault, Target, Trigger};
use gamekeeper_runner::scenario::{INTENSITY_NORMAL, MS_MAX, ScenarioFile};
use gamekeeper_workload::WorkloadKind;
use gamekeeper_world::random::{RandomStream, fork};

/// One in this many consecutive seeds is an episode with only a failure of the leader. By chance alone,
/// a short sweep would miss some kinds of failure.
const FAILOVER_PERIOD: u64 = 11;
/// Share of the other seeds that are storms.
const STORM_PERMILLE: u64 = 550;
/// Maximum number of faults and actions.
const CAUSES_MAX: u64 = 3;
/// Share of the episodes with busy pipelines on slow disks.
const BUSY_PERMILLE: u64 = 80;
/// Share of the other episodes that begin with an operator action.
const OPERATED_PERMILLE: u64 = 150;
/// Share of the other episodes of an ensemble in which the operator transfers the leadership.
const TRANSFER_PERMILLE: u64 = 100;
/// Share of the rest in which the leader's disk lags behind steady writes.
const LEADER_DISK_PERMILLE: u64 = 150;
/// Share of the remaining episodes of an ensemble in which the network stays slow.
const SLOW_NETWORK_PERMILLE: u64 = 250;
/// Share of the rest in which the leader fails while some followers remember a short fault.
const FAILOVER_PERMILLE: u64 = 250;
/// Share of the episodes without any of these in which a short fault repeats.
const REPEATED_PERMILLE: u64 = 200;
/// That share for a sole voter, which has no other lasting condition.
const SOLE_REPEATED_PERMILLE: u64 = 400;
/// Share of the faults after a leader's fault that wait for the victim to change its role.
const TRIGGERED_PERMILLE: u64 = 800;
/// Share of the later faults that are taken from a storm, so that every kind occurs.
const ANY_FAULT_PERMILLE: u64 = 400;

/// What an episode is about.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Theme {
    /// Writes queue for most of the session timeout, and there is no fault.
    Busy,
    Failover,
    Action,
    Transfer,
    LeaderDisk,
    SlowNetwork,
    FailoverAfterFault,
    RepeatedFault,
    AnyFault,
}

impl Theme {
    fn of(scenario: &Scenario) -> Theme {
        let chance = |label, permille| fork(scenario.seed, label).chance(permille);
        let is_ensemble = scenario.cluster.voters > 1;
        let repeated_permille = if is_ensemble {
            REPEATED_PERMILLE
        } else {
            SOLE_REPEATED_PERMILLE
        };
        if scenario.settings.has(Feature::Bursts) {
            Theme::Busy
        } else if is_ensemble && scheduled_failure(scenario.seed).is_some() {
            Theme::Failover
        } else if chance("operated episode", OPERATED_PERMILLE) {
            Theme::Action
        } else if is_ensemble && chance("transfer", TRANSFER_PERMILLE) {
            Theme::Transfer
        } else if is_ensemble && chance("leader's disk", LEADER_DISK_PERMILLE) {
            Theme::LeaderDisk
        } else if is_ensemble && chance("slow network", SLOW_NETWORK_PERMILLE) {
            Theme::SlowNetwork
        } else if is_ensemble && chance("failover", FAILOVER_PERMILLE) {
            Theme::FailoverAfterFault
        } else if chance("repeated faults", repeated_permille) {
            Theme::RepeatedFault
        } else {
            Theme::AnyFault
        }
    }
}

/// True if `seed` makes the run an episode. An episode derives its phases and clients from its own
/// faults, so a file that sets any of these gets a storm, as does another intensity.
pub(super) fn is_generated(scenario: &Scenario, file: &ScenarioFile, seed: u64) -> bool {
    let keys = ["kind", "plan", "operator", "phases", "start", "workloads"];
    !keys.iter().any(|key| file.has_key(key))
        && !scenario.settings.faults_wait
        && scenario.intensity_permille == INTENSITY_NORMAL
        && (scheduled_failure(scenario.seed).is_some()
            || !fork(seed, "episode").chance(STORM_PERMILLE))
}

/// Returns the failure of the leader whose turn it is with this seed, if any.
fn scheduled_failure(seed: u64) -> Option<Fault> {
    let target = Target::Leader;
    let kill = |mode| Fault::Kill { target, mode };
    let isolate = |direction| Fault::Isolate { target, direction };
    let failures = [
        kill(KillMode::Crash),
        kill(KillMode::PowerLoss),
        Fault::Pause { target },
        isolate(Direction::In),
        isolate(Direction::Out),
    ];
    let turn = seed / FAILOVER_PERIOD % failures.len() as u64;
    (seed % FAILOVER_PERIOD == FAILOVER_PERIOD - 1).then(|| failures[turn as usize].clone())
}

/// True if an episode can have this feature, because it adds no faults or load to the script.
pub(super) fn supports(feature: Feature) -> bool {
    use Feature::*;
    matches!(feature, Production | ShortTick | LongTick | SlowFsync | Wan) || feature.is_incident()
}

/// Generates a profile without faults. Only that of a busy episode has a load.
pub(super) fn generate_features(
    seed: u64,
    file: &ScenarioFile,
    rng: &mut RandomStream,
) -> Vec<Feature> {
    use Feature::*;
    // The length of a busy episode's queue depends on all of these.
    let keys = "cluster disk network operator peer_links plan sizes timing workloads";
    let is_open =
        !keys.split(' ').any(|key| file.has_key(key)) && scheduled_failure(seed).is_none();
    if is_open && fork(seed, "busy").chance(BUSY_PERMILLE) {
        return vec![SlowFsync, Bursts];
    }
    let profiles: [(u64, &[Feature]); 7] = [
        (4, &[]),
        (6, &[Production]),
        (3, &[LongTick]),
        (1, &[ShortTick]),
        (2, &[Production, SlowFsync]),
        (3, &[SlowFsync]),
        (1, &[Wan]),
    ];
    profiles[rng.weighted(&profiles.map(|(weight, _)| weight))]
        .1
        .to_vec()
}

/// Generates the cluster, and the ratios between the timeouts.
pub(super) fn generate_ensemble(
    scenario: &mut Scenario,
    file: &ScenarioFile,
    rng: &mut RandomStream,
) {
    if Theme::of(scenario) == Theme::Busy {
        return generate_busy_ensemble(scenario, rng);
    }
    if !names_servers(scenario, file) {
        let sole_weight = if scheduled_failure(scenario.seed).is_some() {
            0
        } else {
            3
        };
        scenario.cluster.voters = [1, 3, 5][rng.weighted(&[sole_weight, 5, 4])];
        scenario.cluster.observers = rng.chance(150).into();
        scenario.cluster.spares = (Theme::of(scenario) == Theme::Action).into();
        file.restore(scenario);
    }
    // With short ticks, a third of `syncLimit` is below the leader timeout, so no server would notice.
    let has_default_tick = matches!(
        Theme::of(scenario),
        Theme::SlowNetwork | Theme::FailoverAfterFault
    ) && !scenario.settings.has(Feature::ShortTick);
    let cluster = scenario.cluster;
    let settings = &mut scenario.settings;
    // As in ZooKeeper, a standalone server cannot be reconfigured.
    settings.operator.standalone_enabled &= cluster.spares == 0 || cluster.voters > 1;
    // A server that needs a snapshot disconnects its clients, which would hide other mistakes.
    if fork(scenario.seed, "long history").chance(750) {
        let sizes = &mut settings.sizes;
        sizes.history_entries_max = sizes.history_entries_max.max(10_000);
        sizes.history_bytes_max = sizes.history_bytes_max.max(1 << 20);
    }
    let timing = &mut settings.timing;
    // A sole voter must outlast faults that are longer than `syncLimit`.
    timing.sync_limit = if cluster.voters == 1 {
        rng.pick(&[2, 2, 2, 5])
    } else {
        rng.pick(&[2, 3, 5, 5, 7, 10])
    };
    if has_default_tick {
        timing.tick_ms = PRODUCTION_TICK_MS.into();
        timing.sync_limit = rng.pick(&[2, 5, 5, 5, 7]);
        timing.init_limit = (2 * timing.sync_limit).max(10);
    }
    let ticks = [
        rng.range(3, 7),
        rng.range(8, TIMEOUT_TICKS_MAX),
        TIMEOUT_TICKS_MAX,
    ];
    timing.session_timeout_ms = timing.tick_ms * ticks[rng.weighted(&[2, 2, 1])];
    // The lag needs time to grow before the leader steps down.
    if Theme::of(scenario) == Theme::LeaderDisk && rng.chance(800) {
        scenario.settings.timing.sync_limit = rng.range(7, 10);
    }
}

/// Leaves the session timeout as short as the timing conditions allow, because the number of clients
/// that fill it grows with it. More servers and a tail latency would require a longer one.
fn generate_busy_ensemble(scenario: &mut Scenario, rng: &mut RandomStream) {
    scenario.cluster.voters = rng.pick(&[1, 3]);
    scenario.cluster.observers = 0;
    scenario.settings.timing.session_timeout_ms = 0;
    // A server gives a handshake ten seconds, in which it must get through the queue.
    scenario.disk.sync.base_us = rng.log_range(20_000, 200_000);
    scenario.disk.write.tail_permille = 0;
    scenario.disk.sync.tail_permille = 0;
    scenario.network.peers.tail_permille = 0;
    scenario.network.clients.tail_permille = 0;
}

/// Replaces the clients of a busy episode. The timeouts must be final.
///
/// A write waits for longer than a client's read timeout, so only the responses to pings keep the
/// clients connected. The pipelines stay below the limits of a connection, because a server under
/// backpressure may answer a ping late.
pub(super) fn add_busy_clients(scenario: &mut Scenario) {
    if Theme::of(scenario) != Theme::Busy {
        return;
    }
    let fsync_ms = Delays::of(scenario).fsync_ms;
    scenario.settings.workloads = vec![Workload {
        kind: WorkloadKind::Bursts,
        clients: scenario.settings.timing.session_timeout_ms * 4 / 5 / fsync_ms,
        // A client that knows several servers has only a share of its timeout for a handshake, so
        // the other servers must stay idle.
        servers: vec![victim(scenario)],
        think_ms_min: 0,
        think_ms_max: fsync_ms,
        value_bytes_max: 64,
        pipeline: fork(scenario.seed, "pipeline").range(2, 8),
        varied_timeout_percent: 0,
        ..Workload::default()
    }];
    // Without group commit, each write in the queue takes an fsync.
    scenario.settings.sizes.proposals_max = 1;
    scenario.settings.sizes.backlog_max = 1;
}

/// Lowers the limits on a log's lag to what the writes of an episode can reach. Slow disks keep their
/// large limits, because they could otherwise not serve that many clients.
pub(crate) fn fit_sizes(scenario: &mut Scenario, is_set: &dyn Fn(&str) -> bool) {
    let is_generated = !["plan", "disk"].into_iter().any(is_set);
    if !is_generated
        || Theme::of(scenario) != Theme::LeaderDisk
        || scenario.settings.has(Feature::SlowFsync)
    {
        return;
    }
    let sizes = &mut scenario.settings.sizes;
    if !is_set("sizes.batch_bytes_max") {
        sizes.batch_bytes_max = 1 << 10;
    }
    if !is_set("sizes.leader_lag_bytes_max") {
        sizes.leader_lag_bytes_max = fork(scenario.seed, "lag").log_range(16 << 10, 256 << 10);
    }
}

/// Adds the idle clients, and removes what would keep the ensemble from settling.
pub(crate) fn add_clients(scenario: &mut Scenario, is_set: &dyn Fn(&str) -> bool) {
    let settings = &mut scenario.settings;
    if !is_set("start") {
        settings.start = Start {
            epoch: 0,
            counter: 0,
        };
    }
    if !is_set("sizes.epoch_txns_max") {
        settings.sizes.epoch_txns_max = EPOCH_TXNS_MAX;
    }
    if is_set("workloads") {
        return;
    }
    let rng = &mut fork(scenario.seed, "idle clients");
    let timeout_ms = settings.timing.session_timeout_ms.min(MS_MAX);
    let tick_ms = settings.timing.tick_ms.min(MS_MAX);
    // The clients of a storm stay, at a lower rate, so that all kinds of requests are in flight.
    settings
        .workloads
        .retain(|workload| workload.kind != WorkloadKind::Hostile);
    for workload in &mut settings.workloads {
        workload.think_ms_min = tick_ms;
        workload.think_ms_max = 10 * tick_ms;
        workload.value_bytes_max = workload.value_bytes_max.min(256);
    }
    // The longest backoff with which a client is promised to keep its session.
    let backoff_ms_max = timeout_ms
        / if scenario.cluster.servers() == 1 {
            2
        } else {
            6
        };
    let idle = Workload {
        kind: WorkloadKind::Register,
        clients: rng.range(12, 20),
        think_ms_min: timeout_ms / 8,
        think_ms_max: 2 * timeout_ms,
        pipeline: 1,
        roam_permille: rng.pick(&[0, 300, 600]),
        backoff_ms_max: backoff_ms_max.max(50),
        ..Workload::default()
    };
    // These clients cannot move, so their sessions expire, which shows when that was possible.
    let pinned = Workload {
        kind: WorkloadKind::Reader,
        clients: rng.range(12, 16),
        servers: vec![victim(scenario)],
        think_ms_min: timeout_ms / 20,
        think_ms_max: timeout_ms * 2 / 3 + 1,
        roam_permille: 0,
        varied_timeout_percent: 80,
        ..idle.clone()
    };
    // These clients abandon their sessions, so that some are always about to expire.
    let leaving = Workload {
        kind: WorkloadKind::Sessions,
        clients: 3,
        think_ms_max: timeout_ms / 2 + 1,
        ..idle.clone()
    };
    let steady = (Theme::of(scenario) == Theme::LeaderDisk).then(|| Workload {
        clients: 3,
        think_ms_min: 0,
        think_ms_max: tick_ms,
        value_bytes_max: 4 << 10,
        roam_permille: 0,
        ..idle.clone()
    });
    scenario.settings.workloads.extend([idle, pinned, leaving]);
    scenario.settings.workloads.extend(steady);
}

fn victim(scenario: &Scenario) -> u16 {
    let members = scenario.cluster.members().max(1);
    fork(scenario.seed, "victim").range(1, members.into()) as u16
}

/// Generates the operator's plan and the phases. The timeouts must be final.
pub(crate) fn add_script(
    scenario: &mut Scenario,
    params: &SystemParams,
    is_set: &dyn Fn(&str) -> bool,
) {
    let timing = scenario.settings.timing;
    let settle_ms = election_ms_max(&timing).max(timing.session_timeout_ms);
    let mut plan = scenario.plan.clone();
    if !["plan", "operator.plan"].into_iter().any(is_set) {
        let mut script = Script::generate(scenario, params);
        if is_set("phases.faults_ms") {
            script.end_at(scenario.phases.faults_ms);
        }
        plan = script.plan;
        scenario.settings.operator.plan.extend(script.action);
    }
    let (triggered, timed): (Vec<_>, Vec<_>) = plan
        .into_iter()
        .partition(|planned| planned.trigger.is_some());
    let fixed_ms = scenario
        .settings
        .operator
        .plan
        .iter()
        .map(|planned| planned.at_ms)
        .fold(end_ms(&timed), u64::max);
    // An event may occur only when the last fixed fault ends.
    let latest_end_ms = |planned: &PlannedFault| {
        let start_ms = planned
            .at_ms
            .max(fixed_ms)
            .saturating_add(planned.delay_ms());
        start_ms.saturating_add(planned.for_ms)
    };
    let span_ms = triggered.iter().map(latest_end_ms).fold(fixed_ms, u64::max);
    let phases = &mut scenario.phases;
    if !is_set("phases.warmup_ms") {
        // The random part varies the phase of the first fault within a tick.
        phases.warmup_ms = settle_ms + fork(scenario.seed, "warm-up").range(1, timing.tick_ms);
    }
    if !is_set("phases.faults_ms") {
        phases.faults_ms = span_ms.saturating_add(2 * settle_ms + timing.session_timeout_ms / 2);
    }
    if !is_set("phases.bare_quorum") {
        phases.bare_quorum = Some(false);
    }
}

/// Generates the faults, unless a file has its own actions.
pub(crate) fn plan(scenario: &Scenario, params: &SystemParams) -> Vec<PlannedFault> {
    let mut script = Script::generate(scenario, params);
    script.end_at(scenario.phases.faults_ms);
    if scenario
        .settings
        .operator
        .plan
        .iter()
        .all(|planned| script.action == Some(*planned))
    {
        script.plan.sort_by_key(|planned| planned.at_ms);
        script.plan
    } else {
        Vec::new()
    }
}

fn end_ms(plan: &[PlannedFault]) -> u64 {
    plan.iter()
        .map(|planned| planned.at_ms.saturating_add(planned.for_ms))
        .max()
        .unwrap_or(0)
}

/// What happens in an episode. It depends only on the seed, the cluster and the timeouts.
#[derive(Default)]
struct Script {
    action: Option<PlannedAction>,
    plan: Vec<PlannedFault>,
}

impl Script {
    fn generate(scenario: &Scenario, params: &SystemParams) -> Script {
        let mut script = Script::default();
        if scenario.intensity_permille == 0 {
            return script;
        }
        let mut generator = Generator {
            scenario,
            params,
            rng: fork(scenario.seed, "script"),
        };
        let theme = Theme::of(scenario);
        script.plan = match theme {
            Theme::Busy => Vec::new(),
            Theme::Failover => {
                let failure = scheduled_failure(scenario.seed).expect("the theme has a failure");
                vec![generator.outlast_failover(0, failure)]
            }
            Theme::Action => {
                let action = generator.action();
                script.action = Some(action);
                interrupt_reconfigurations(scenario, &[action])
            }
            Theme::Transfer => return generator.transfer(),
            Theme::LeaderDisk => vec![generator.leader_disk_fault()],
            Theme::SlowNetwork => slow_network::generate(scenario, &mut generator.rng),
            Theme::FailoverAfterFault => generator.failover_after_fault(),
            Theme::RepeatedFault => repeated_faults::generate(scenario, &mut generator.rng),
            Theme::AnyFault => generator.first_fault(),
        };
        // A further fault would end the promise of the other themes. Storms have those combinations.
        if !matches!(theme, Theme::Action | Theme::LeaderDisk | Theme::AnyFault) {
            return script;
        }
        // Clients are promised most about a single fault, and an election offers most to aim at.
        let hits_leader = |planned: &PlannedFault| planned.fault.targets() == [Target::Leader];
        let is_election = scenario.cluster.voters > 1
            && (script.action.is_some() || script.plan.iter().all(hits_leader));
        let weights = if is_election && theme != Theme::LeaderDisk {
            [2, 6, 2]
        } else {
            [6, 3, 1]
        };
        let later_faults = generator.rng.weighted(&weights) as u64;
        let mut start_ms = 0;
        if script.action.is_none() {
            // Spare faults come first, each on its own, because they share the cost of the run.
            let main = std::mem::take(&mut script.plan);
            let spare = CAUSES_MAX - 1 - later_faults;
            for _ in 0..generator.rng.range(0, CAUSES_MAX).min(spare) {
                script.add(start_ms, generator.first_fault());
                start_ms = end_ms(&script.plan) + generator.settle_ms();
            }
            script.add(start_ms, main);
        }
        if later_faults == 0 {
            return script;
        }
        // The duration of an action is unknown, so only a triggered fault can follow it closely.
        if script.action.is_some() || is_election && generator.rng.chance(TRIGGERED_PERMILLE) {
            script
                .plan
                .extend(generator.triggered_faults(start_ms, later_faults));
            return script;
        }
        for _ in 0..later_faults {
            let previous = script.plan.last().expect("the script has its first fault");
            script.plan.push(generator.fault_after(previous));
        }
        script
    }

    /// Drops the faults and the action that cannot begin before this time.
    fn end_at(&mut self, end_ms: u64) {
        self.plan
            .retain(|planned| planned.at_ms + planned.delay_ms() < end_ms);
        self.action
            .take_if(|planned| planned.at_ms >= end_ms.max(1));
    }

    fn add(&mut self, at_ms: u64, parts: Vec<PlannedFault>) {
        self.plan
            .extend(parts.into_iter().map(|part| PlannedFault { at_ms, ..part }));
    }
}

struct Generator<'a> {
    scenario: &'a Scenario,
    params: &'a SystemParams,
    rng: RandomStream,
}

impl Generator<'_> {
    fn action(&mut self) -> PlannedAction {
        let action = generate_action(&mut self.rng, self.scenario.cluster);
        PlannedAction { at_ms: 0, action }
    }

    /// Generates a transfer of the leadership, which may begin during a fault of another follower.
    fn transfer(&mut self) -> Script {
        let mut followers = Vec::from_iter((1..self.scenario.cluster.voters).map(Target::Follower));
        self.rng.shuffle(&mut followers);
        let action = Action::Transfer {
            target: followers[0],
        };
        let mut plan = Vec::new();
        if followers.len() > 1 && self.rng.chance(500) {
            let fault = self.server_fault(followers[1]);
            plan.push(PlannedFault::new(0, self.duration_ms(), fault));
        }
        let at_ms = plan.first().map_or(0, |planned| self.time_after(planned));
        let action = Some(PlannedAction { at_ms, action });
        Script { action, plan }
    }

    /// Generates a fault that can always be injected. An outage of the network has several parts.
    fn first_fault(&mut self) -> Vec<PlannedFault> {
        let cluster = self.scenario.cluster;
        let failover_weight = if cluster.voters > 1 { 10 } else { 0 };
        let faults = match self.rng.weighted(&[10, 3, failover_weight, 2]) {
            0 => vec![self.server_fault(Target::Server(victim(self.scenario)))],
            1 => vec![self.server_fault(Target::Leader)],
            2 => vec![self.stop(Target::Leader)],
            _ => self.network_outage(),
        };
        let for_ms = self.duration_ms();
        Vec::from_iter(
            faults
                .into_iter()
                .map(|fault| PlannedFault::new(0, for_ms, fault)),
        )
    }

    /// Generates short faults of a minority of followers, and then a failure of the leader.
    fn failover_after_fault(&mut self) -> Vec<PlannedFault> {
        let timing = &self.scenario.settings.timing;
        let sync_limit_ms = timing.sync_limit * timing.tick_ms;
        let mut plan = Vec::new();
        for nth in 1..=self.scenario.cluster.voters / 2 {
            let target = Target::Follower(nth);
            let mut at_ms = 0;
            for _ in 0..self.rng.range(1, 2) {
                let direction = self.direction();
                let fault = if self.rng.chance(600) {
                    Fault::Isolate { target, direction }
                } else {
                    self.server_fault(target)
                };
                // The longest faults end the follower's role.
                let for_ms = self
                    .rng
                    .log_range(timing.tick_ms.div_ceil(2), 2 * sync_limit_ms);
                let planned = PlannedFault::new(at_ms, for_ms, fault);
                at_ms = self.time_after(&planned);
                plan.push(planned);
            }
        }
        let target = Target::Leader;
        let direction = self.direction();
        let mode = self.rng.pick(&[KillMode::Crash, KillMode::PowerLoss]);
        let failure = match self.rng.below(3) {
            0 => Fault::Kill { target, mode },
            1 => Fault::Pause { target },
            _ => Fault::Isolate { target, direction },
        };
        let at_ms = end_ms(&plan) + self.rng.range(1, silence_memory_ms(timing));
        plan.push(self.outlast_failover(at_ms, failure));
        plan
    }

    /// Plans a failure of the leader that lasts beyond the deadline of the failover.
    fn outlast_failover(&mut self, at_ms: u64, failure: Fault) -> PlannedFault {
        let for_ms_min = 2 * Delays::of(self.scenario).failover_ms();
        PlannedFault::new(at_ms, self.duration_ms().max(for_ms_min), failure)
    }

    /// Generates a hung disk, or one that makes progress but falls behind.
    fn leader_disk_fault(&mut self) -> PlannedFault {
        let timing = &self.scenario.settings.timing;
        let target = Target::Leader;
        let fault = if self.rng.chance(600) {
            Fault::StuckDisk { target }
        } else {
            let extra_us = timing.tick_ms * self.rng.range(250, 1000);
            Fault::SlowDisk { target, extra_us }
        };
        PlannedFault::new(0, self.duration_ms(), fault)
    }

    /// Generates a sequence of faults that begins when the victim next changes its role, from
    /// `armed_ms` on.
    fn triggered_faults(&mut self, armed_ms: u64, count: u64) -> Vec<PlannedFault> {
        let victim = victim(self.scenario);
        let roles = [Change::Looking, Change::Synchronising, Change::Serving];
        let role = roles[self.rng.weighted(&[1, 3, 1])];
        // A partition is most likely, because it leaves the victim running with an outdated view of
        // its peers.
        let target = Target::Server(victim);
        let direction = self.direction();
        let first = if self.rng.chance(400) {
            Fault::Isolate { target, direction }
        } else {
            self.server_fault(target)
        };
        let mut sequence = vec![PlannedFault::new(0, self.duration_ms(), first)];
        for previous in 0..count as usize - 1 {
            let next = self.fault_after(&sequence[previous]);
            sequence.push(next);
        }
        let wait_for_role = |planned: PlannedFault| {
            let trigger = Trigger {
                server: Some(victim),
                delay_us: 1000 * planned.at_ms,
                ..Trigger::on(role)
            };
            PlannedFault::new(armed_ms, planned.for_ms, planned.fault).with_trigger(trigger)
        };
        sequence.into_iter().map(wait_for_role).collect()
    }

    /// The time after a fault in which a server restarts, the ensemble recovers, and all clients notice.
    fn settle_ms(&self) -> u64 {
        let timing = &self.scenario.settings.timing;
        timing.restart_ms + election_ms_max(timing) + timing.session_timeout_ms
    }

    fn fault_after(&mut self, previous: &PlannedFault) -> PlannedFault {
        let at_ms = self.time_after(previous);
        if self.rng.chance(ANY_FAULT_PERMILLE) {
            let mut storm = self.scenario.clone();
            // The script must not depend on the phases, which are derived from it.
            storm.phases.faults_ms = STORM_MS;
            storm.phases.bare_quorum = Some(false);
            let mut plan = generate(&storm, self.params);
            super::constraints::limit_drift(&storm, &mut plan);
            self.rng.shuffle(&mut plan);
            if let Some(planned) = plan.pop() {
                return PlannedFault { at_ms, ..planned };
            }
        }
        let victim = Target::Server(victim(self.scenario));
        let target = self
            .rng
            .pick(&[victim, victim, victim, victim, Target::Leader]);
        PlannedFault::new(at_ms, self.duration_ms(), self.server_fault(target))
    }

    fn server_fault(&mut self, target: Target) -> Fault {
        let direction = self.direction();
        let extra_us = 250
            * self
                .rng
                .log_range(1, 4 * self.scenario.settings.timing.tick_ms);
        let mode = KillMode::PowerLoss;
        let isolate_weight = if self.scenario.cluster.members() > 1 {
            16
        } else {
            0
        };
        let faults = [
            (isolate_weight, Fault::Isolate { target, direction }),
            (10, Fault::StuckDisk { target }),
            (6, Fault::Pause { target }),
            (1, self.stop(target)),
            (1, Fault::Kill { target, mode }),
            (2, generate_error(&mut self.rng, target)),
            (1, Fault::DiskFull { target }),
            (1, Fault::SlowDisk { target, extra_us }),
            (1, Fault::PartitionClients { target, direction }),
        ];
        let weights = faults.each_ref().map(|(weight, _)| *weight);
        faults[self.rng.weighted(&weights)].1.clone()
    }

    fn stop(&mut self, target: Target) -> Fault {
        if self.rng.chance(500) {
            Fault::Terminate { target }
        } else {
            Fault::Kill {
                target,
                mode: KillMode::Crash,
            }
        }
    }

    fn network_outage(&mut self) -> Vec<Fault> {
        let members = self.scenario.cluster.members();
        let hits_clients = members == 1 || self.rng.chance(500);
        let direction = self.direction();
        let mut faults = Vec::new();
        for target in (1..=members).map(Target::Server) {
            faults.extend((members > 1).then_some(Fault::Isolate { target, direction }));
            faults.extend(hits_clients.then_some(Fault::PartitionClients { target, direction }));
        }
        faults
    }

    fn direction(&mut self) -> Direction {
        [Direction::Both, Direction::In, Direction::Out][self.rng.weighted(&[4, 1, 1])]
    }

    /// A duration that is short, is close to a timeout, or lets sessions expire.
    fn duration_ms(&mut self) -> u64 {
        let timing = &self.scenario.settings.timing;
        let timeout_ms = timing.session_timeout_ms;
        let expiry_ms = timeout_ms + 2 * timing.tick_ms + 2_000;
        match self.rng.weighted(&[2, 1, 4]) {
            0 => self.rng.range(timeout_ms / 10, timeout_ms * 2 / 3).max(1),
            1 => near_a_timeout(self.scenario, &mut self.rng),
            _ => self.rng.range(expiry_ms, 2 * expiry_ms),
        }
    }

    /// A time at which the servers are detecting a fault, enduring it, or recovering from it.
    fn time_after(&mut self, previous: &PlannedFault) -> u64 {
        let soon_ms = self
            .rng
            .range(1, 2 * Delays::of(self.scenario).leader_timeout_ms);
        let during_ms = self.rng.range(0, previous.for_ms);
        previous.at_ms
            + self
                .rng
                .pick(&[soon_ms, during_ms, previous.for_ms + soon_ms])
    }
}
