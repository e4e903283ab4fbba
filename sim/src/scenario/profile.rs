//! Generates the *profile* of a scenario: the extreme conditions under which it runs, such as a WAN
//! or slow fsyncs.
//!
//! As in swarm testing, a run has extreme values in at most two dimensions and ordinary values in
//! the others. Its timeouts are then raised until they meet the timing conditions of
//! [`super::conditions`], as an operator would raise them.

use super::conditions::{Delays, meets_conditions};
use super::constraints::{client_bytes_min, limit_drift, link_bytes_min};
use super::feature::Feature;
use super::limits::{REQUEST_WORK_MIN, TIMEOUT_TICKS_MAX, TIMEOUT_TICKS_MIN};
use super::types::{STORM_MS, Scenario, Settings, Sizes, Start, Workload};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::limits::LINK_BACKLOG_BYTES_MAX;
use gamekeeper_core::members::Members;
use gamekeeper_core::server::ServerConfig;
use gamekeeper_runner::SystemParams;
use gamekeeper_runner::plan::generate::generate;
use gamekeeper_runner::plan::{Direction, Fault, KillMode, PlannedFault, Target};
use gamekeeper_runner::scenario::{Link, Problems, ScenarioFile};
use gamekeeper_workload::WorkloadKind;
use gamekeeper_world::random::{RandomStream, fork};
use std::ops::RangeInclusive;

pub(super) const QUANTUM: &str = "peer_links.quantum_bytes";
const PRODUCTION_PERMILLE: u64 = 333;
const COSTLY_PERMILLE: u64 = 40;
const FOCUSED_PERMILLE: u64 = 125;
const INCIDENT_PERMILLE: u64 = 120;
const UNMOUNTED_LOGS_PERMILLE: u64 = 40;
const LOST_LOG_PERMILLE: u64 = 250;
const SLOW_NETWORK_PERMILLE: u64 = 100;
const REPEATED_PERMILLE: u64 = 50;
const STANDBY_PERMILLE: u64 = 700;
const SWARM_PERMILLE: u64 = 500;
/// The probability that a run with a swarm gets one of [`INTERLEAVINGS`], if it has room for it.
const INTERLEAVING_PERMILLE: u64 = 600;
/// The shares of the storms without production's settings that have a busy uplink, or a small quantum.
const BUSY_UPLINK_PERMILLE: u64 = 80;
const SMALL_QUANTUM_PERMILLE: u64 = 400;
/// The share of the storms whose links have the bandwidth of an ordinary network.
const BANDWIDTH_PERMILLE: u64 = 250;
/// The bandwidths of a busy uplink. They are low, because a run's CPU time grows with its bytes.
pub(super) const UPLINK_BYTES_PER_S: RangeInclusive<u64> = 64_000..=200_000;
const LAG_FAULTS_MAX: usize = 150;
const LAGGING_DISK_PERMILLE: u64 = 600;
pub(super) const PRODUCTION_TICK_MS: u32 = 2_000;
pub(super) const PRODUCTION_SESSION_MS: RangeInclusive<u64> = 4_000..=40_000;
pub(super) const TICK_MS_MAX: u64 = 4_000;
/// Faults have their usual length and spacing with ticks in this range of milliseconds. Outside it,
/// they are scaled with the tick.
const USUAL_TICK_MS: (u64, u64) = (100, 700);

/// An upper bound for the fsyncs of the import that prepares a disk.
const IMPORT_FSYNCS_MAX: u64 = 25;

/// The features that are selected at random, with their weights.
pub(super) const EXTREMES: [(Feature, u64); 16] = [
    (Feature::ShortTick, 5),
    (Feature::LongTick, 2),
    (Feature::Wan, 5),
    (Feature::SlowFsync, 4),
    (Feature::LargeValues, 3),
    (Feature::Idle, 4),
    (Feature::Busy, 3),
    (Feature::Bursts, 5),
    (Feature::LongFault, 6),
    (Feature::EarlyFaults, 2),
    (Feature::Calm, 3),
    (Feature::NameOutage, 3),
    (Feature::Restarts, 4),
    (Feature::Overload, 3),
    (Feature::LeaderDoesNotServe, 2),
    (Feature::ReadOnlyMode, 3),
];

/// Whole profiles, each for a situation that independent choices almost never produce.
const FOCUSED: [&[Feature]; 5] = [
    &[Feature::Absence, Feature::Calm],
    &[Feature::Pacing],
    &[Feature::FanOut],
    &[Feature::Snapshots],
    &[Feature::Production, Feature::DoubleFailover, Feature::Calm],
];

/// Features that separate steps which usually follow each other immediately. A run gets one that
/// fits its profile.
const INTERLEAVINGS: [Feature; 2] = [Feature::ShortEpochs, Feature::Lag];

fn generate_features(rng: &mut RandomStream) -> Vec<Feature> {
    let is_production = rng.chance(PRODUCTION_PERMILLE);
    let mut features = Vec::from_iter(is_production.then_some(Feature::Production));
    for _ in 0..rng.weighted(&[3, 4, 3]) {
        let feature = EXTREMES[rng.weighted(&EXTREMES.map(|(_, weight)| weight))].0;
        if !features.iter().any(|other| conflict(*other, feature)) {
            features.push(feature);
        }
    }
    if features.contains(&Feature::ShortTick) && rng.chance(300) {
        use Feature::*;
        return vec![ShortTick, SingleServer, Idle, Calm];
    }
    if features.is_empty() && rng.chance(400) {
        return vec![Feature::Stalls];
    }
    // These loads can cause lost connections and elections, which count as violations only if no
    // fault could explain them. They therefore need a long period without faults.
    let needs_calm = |feature: &Feature| matches!(feature, Feature::Busy | Feature::LargeValues);
    let allows_calm = !features.iter().any(|other| conflict(*other, Feature::Calm));
    if features.iter().any(needs_calm) && allows_calm && rng.chance(600) {
        features.push(Feature::Calm);
    }
    features
}

/// True if two features are incompatible: they set the same values, or no timeouts would meet the
/// conditions.
pub(super) fn conflict(a: Feature, b: Feature) -> bool {
    use Feature::*;
    let groups: [&[Feature]; 7] = [
        &[Production, ShortTick, LongTick],
        &[ShortTick, Wan, LargeValues],
        &[ShortTick, SlowFsync],
        &[Idle, Busy, Bursts, LargeValues],
        &[Wan, Bursts],
        &[Calm, Costly, ShortEpochs, Lag],
        &[Calm, LongFault, Overload, NameOutage],
    ];
    let has_both = |group: &&[Feature]| group.contains(&a) && group.contains(&b);
    // An epoch must outlast a learner's synchronisation, and production's epochs are long.
    let needs_long_epochs = |feature| {
        matches!(
            feature,
            Production | Wan | SlowFsync | LargeValues | Bursts | Snapshots
        )
    };
    let shortens_epochs =
        [a, b].contains(&ShortEpochs) && [a, b].into_iter().any(needs_long_epochs);
    // These need more bandwidth, or shorter delays.
    let needs_fast_links = |feature| {
        matches!(
            feature,
            ShortTick | LargeValues | Bursts | FanOut | ShortEpochs
        )
    };
    let slows_links = [a, b].contains(&BusyUplink) && [a, b].into_iter().any(needs_fast_links);
    a == b || shortens_epochs || slows_links || groups.iter().any(has_both)
}

/// Chooses the features of a storm, among those that the file allows.
pub(super) fn choose(
    scenario: &mut Scenario,
    file: &ScenarioFile,
    seed: u64,
    rng: &mut RandomStream,
) {
    let is_allowed = |feature: &Feature| feature.is_generated_for(scenario, file);
    let mut features = generate_features(rng);
    features.retain(is_allowed);
    let focus = &mut fork(seed, "focus");
    if focus.chance(FOCUSED_PERMILLE) {
        let focused = focus.pick(&FOCUSED);
        if focused.iter().all(is_allowed) {
            features = focused.to_vec();
        }
    }
    if scenario.intensity_permille > 0 {
        features.extend(generate_incident(seed).iter().copied().filter(is_allowed));
    }
    let costly = [Feature::Production, Feature::Costly];
    if fork(seed, "costly").chance(COSTLY_PERMILLE) && costly.iter().all(is_allowed) {
        features = costly.to_vec();
    }
    let mut interleavings = Vec::from_iter(INTERLEAVINGS.into_iter().filter(is_allowed));
    let swarm = &mut fork(seed, "swarm");
    if swarm.chance(SWARM_PERMILLE) {
        if !file.has_key("workloads") {
            add_swarm(&mut scenario.settings, swarm);
        }
        let extremes = features
            .iter()
            .filter(|feature| **feature != Feature::Production);
        if extremes.count() < 2 && swarm.chance(INTERLEAVING_PERMILLE) {
            let fits = |feature: &Feature| !features.iter().any(|other| conflict(*other, *feature));
            swarm.shuffle(&mut interleavings);
            features.extend(interleavings.into_iter().find(fits));
        }
    }
    scenario.settings.profile = features;
}

/// Gives some storms links of 40 Mbit/s to 1 Gbit/s.
pub(super) fn choose_bandwidth(scenario: &mut Scenario, file: &ScenarioFile, seed: u64) {
    let rng = &mut fork(seed, "bandwidth");
    // Fixed timeouts may leave no time for the transfers.
    let is_open = !file.has_key("peer_links.bytes_per_s") && !file.has_key("timing");
    if is_open && !scenario.settings.has(Feature::ShortTick) && rng.chance(BANDWIDTH_PERMILLE) {
        scenario.settings.peer_links.bytes_per_s = rng.log_range(5_000_000, 125_000_000);
    }
}

/// Gives some storms a busy uplink instead of their chosen features. Others get a small quantum, so that
/// heartbeats overtake ordinary writes too, during every kind of fault.
pub(super) fn choose_peer_links(scenario: &mut Scenario, file: &ScenarioFile, seed: u64) {
    let settings = &scenario.settings;
    if settings.has(Feature::Production) || settings.has(Feature::LargeValues) {
        return;
    }
    let rng = &mut fork(seed, "peer links");
    let is_allowed = |feature: Feature| feature.is_generated_for(scenario, file);
    if rng.chance(BUSY_UPLINK_PERMILLE) && is_allowed(Feature::BusyUplink) {
        let mut features = vec![Feature::BusyUplink];
        if rng.chance(500) && is_allowed(Feature::Calm) {
            features.push(Feature::Calm);
        }
        scenario.settings.profile = features;
    } else if rng.chance(SMALL_QUANTUM_PERMILLE) && !file.has_key(QUANTUM) {
        scenario.settings.peer_links.quantum_bytes = rng.log_range(128, 4 << 10);
    }
}

fn generate_incident(seed: u64) -> &'static [Feature] {
    const BOTH: &[Feature] = &[Feature::ReadErrors, Feature::WideCorruption];
    let rng = &mut fork(seed, "has incident");
    if rng.chance(INCIDENT_PERMILLE) {
        [&BOTH[..1], &BOTH[1..], BOTH][rng.weighted(&[2, 2, 1])]
    } else if rng.chance(UNMOUNTED_LOGS_PERMILLE) {
        &[Feature::UnmountedLogs]
    } else {
        &[]
    }
}

/// Applies features to the values of a storm that the file leaves open. The operator's plan is
/// generated afterwards.
pub(super) fn apply(
    scenario: &mut Scenario,
    file: &ScenarioFile,
    features: &[Feature],
    rng: &mut RandomStream,
) {
    let sampled_ms = scenario.phases.faults_ms;
    if file.has_key("phases.faults_ms") {
        // The features' clients derive their pauses from the fault phase. They must not become
        // busier because a file shortens it.
        scenario.phases.faults_ms = STORM_MS;
    }
    for feature in features {
        set_values(scenario, *feature, rng);
    }
    let faults_ms = scenario.phases.faults_ms;
    file.restore(scenario);
    meet_conditions(scenario, file);
    let pace = pace_permille(scenario);
    scenario.phases.faults_ms = faults_ms * pace / 1000;
    if !file.has_key("workloads") {
        for workload in &mut scenario.settings.workloads {
            for ms in [&mut workload.think_ms_min, &mut workload.think_ms_max] {
                *ms = (*ms * (1000 + pace) / 2000).max(1);
            }
        }
        add_clients(scenario, rng);
        if !file.has_key("plan") {
            add_standbys(scenario);
        }
    }
    // The times in a file's plans are not scaled, so neither is the phase that contains them.
    let fixed_times = ["phases.faults_ms", "plan", "operator.plan"];
    if fixed_times.iter().any(|key| file.has_key(key)) {
        scenario.phases.faults_ms = sampled_ms;
    }
    meet_conditions(scenario, file);
}

/// Replaces one workload with a swarm that takes as many steps per second.
fn add_swarm(settings: &mut Settings, rng: &mut RandomStream) {
    let replaced = &settings.workloads[1];
    let clients = rng.range(3, 4);
    settings.workloads[1] = Workload {
        kind: WorkloadKind::Swarm,
        clients,
        think_ms_min: replaced.think_ms_min * clients / replaced.clients,
        think_ms_max: replaced.think_ms_max * clients / replaced.clients,
        pipeline: rng.log_range(6, 24),
        ..replaced.clone()
    };
    // With a small limit on work, dozens of ephemeral nodes suffice for a close in batches. The
    // requests of hostile clients could exceed that limit.
    let is_hostile = |workload: &Workload| workload.kind == WorkloadKind::Hostile;
    if !settings.workloads.iter().any(is_hostile) {
        settings.sizes.request_work_max = REQUEST_WORK_MIN;
    }
}

/// Sets what depends on the size of the cluster, which the operator's plan may have changed.
pub(super) fn fit_cluster(scenario: &mut Scenario, file: &ScenarioFile, features: &[Feature]) {
    // A feature that the file names must take effect with every seed.
    let is_named = file.has_key("profile");
    let servers = scenario.cluster.servers();
    if features.contains(&Feature::Wan) {
        let rng = &mut fork(scenario.seed, "links");
        let far_ms = scenario.network.links[0].round_trip_ms;
        let pairs = (1..=servers).flat_map(|a| (a + 1..=servers).map(move |b| (a, b)));
        let link = |(a, b)| Link {
            servers: vec![a],
            to: vec![b],
            round_trip_ms: rng.pick(&[0, far_ms / 4, far_ms / 2, far_ms, far_ms]),
        };
        scenario.network.links = pairs.map(link).collect();
        if is_named {
            scenario.network.links[0].round_trip_ms = far_ms;
        }
    }
    let operator = &scenario.settings.operator;
    if !operator.plan.is_empty() || operator.recover {
        // The leader must serve clients, because the operator's clients connect to specific
        // servers, which may include the leader.
        let profile = &mut scenario.settings.profile;
        profile.retain(|feature| *feature != Feature::LeaderDoesNotServe);
    }
    // The import that prepares the disks is not under test, so the warm-up must last until the
    // import has ended. If it cannot, the servers start with empty disks.
    let import_ms = import_ms(scenario);
    let has_early_faults = features.contains(&Feature::EarlyFaults);
    let is_warmup_fixed = file.has_key("phases.warmup_ms");
    let has_no_time = is_warmup_fixed && scenario.phases.warmup_ms < import_ms;
    let is_nonzero = |key| file.value::<u64>(key).is_some_and(|value| value > 0);
    let needs_import = is_nonzero("start.epoch") || is_nonzero("start.counter");
    if has_no_time && !needs_import || has_early_faults && is_named {
        scenario.settings.start = Start {
            epoch: 0,
            counter: 0,
        };
    }
    if has_early_faults && scenario.settings.start.epoch == 0 {
        scenario.phases.warmup_ms = 1;
    } else if !is_warmup_fixed {
        scenario.phases.warmup_ms = scenario.phases.warmup_ms.max(import_ms);
        if scenario.phases.warmup_ms > 1 && !file.has_key("plan") {
            let data_ms = import_ms + first_data_ms(scenario);
            scenario.phases.warmup_ms = scenario.phases.warmup_ms.max(data_ms);
        }
    }
}

/// The time in which servers start and elect a leader, and clients open sessions and create nodes.
fn first_data_ms(scenario: &Scenario) -> u64 {
    let timing = &scenario.settings.timing;
    let delays = Delays::of(scenario);
    timing.recovery_ms_max
        + timing.notify_wait_ms_max
        + delays.failover_ms()
        + 2 * delays.response_ms()
}

/// An upper bound for the time that prepares the disks.
fn import_ms(scenario: &Scenario) -> u64 {
    match scenario.settings.start.epoch {
        0 => 0,
        _ => IMPORT_FSYNCS_MAX * Delays::of(scenario).fsync_ms,
    }
}

pub(super) fn set_values(scenario: &mut Scenario, feature: Feature, rng: &mut RandomStream) {
    let timing = &mut scenario.settings.timing;
    let sizes = &mut scenario.settings.sizes;
    let network = &mut scenario.network;
    let disk = &mut scenario.disk;
    match feature {
        Feature::Production => {
            let defaults = production().zab;
            timing.tick_ms = defaults.tick_ms;
            timing.init_limit = defaults.init_limit;
            timing.sync_limit = defaults.sync_limit;
            timing.finalize_wait_ms = defaults.finalize_wait_ms;
            (timing.notify_wait_ms_min, timing.notify_wait_ms_max) = defaults.redial_wait_ms;
            timing.session_timeout_ms =
                rng.log_range(*PRODUCTION_SESSION_MS.start(), *PRODUCTION_SESSION_MS.end());
            *sizes = production_sizes();
        }
        Feature::ShortTick | Feature::LongTick => {
            let tick_ms = if feature == Feature::ShortTick {
                rng.log_range(20, 100)
            } else {
                rng.log_range(500, TICK_MS_MAX)
            };
            timing.session_timeout_ms = timing.session_timeout_ms / timing.tick_ms * tick_ms;
            timing.tick_ms = tick_ms;
            timing.recovery_ms_max = timing.recovery_ms_max.min(10 * tick_ms);
            for latency in [
                &mut network.peers,
                &mut network.clients,
                &mut disk.write,
                &mut disk.sync,
            ] {
                latency.tail_us = latency.tail_us.min(tick_ms * 250);
            }
        }
        Feature::Wan => {
            network.links = vec![Link {
                servers: vec![1],
                to: vec![2],
                round_trip_ms: rng.log_range(10, 400).max(rng.range(10, 400)),
            }];
            network.window_bytes = 1 << 18;
            raise_flow_limits(sizes);
        }
        Feature::SlowFsync => {
            disk.sync.base_us = rng.log_range(20_000, 1_000_000);
            raise_flow_limits(sizes);
        }
        Feature::LargeValues => {
            network.peers.base_us = rng.range(8_000, 15_000);
            network.window_bytes = rng.log_range(10 << 10, 32 << 10);
            *sizes = production_sizes();
            // Slow transfers need long timeouts, which must elapse before stability is checked.
            scenario.phases.faults_ms *= 2;
        }
        Feature::BusyUplink => {
            let links = &mut scenario.settings.peer_links;
            links.bytes_per_s =
                rng.log_range(*UPLINK_BYTES_PER_S.start(), *UPLINK_BYTES_PER_S.end());
            links.quantum_bytes = rng.log_range(512, 4 << 10);
            network.window_bytes = rng.log_range(4 << 10, 16 << 10);
            // The links between servers must be the bottleneck.
            network.clients.base_us = network.clients.base_us.min(400);
            network.clients.spread_us = network.clients.spread_us.min(400);
            raise_flow_limits(sizes);
            // The links must sustain the load, of which the large writes are the greater part.
            scenario.settings.workloads.truncate(2);
            for workload in &mut scenario.settings.workloads {
                workload.value_bytes_max = workload.value_bytes_max.min(64);
            }
            scenario.phases.faults_ms /= 2;
        }
        Feature::Bursts => {
            sizes.conn_requests_max = sizes.conn_requests_max.max(100);
            sizes.conn_bytes_max = sizes.conn_bytes_max.max(64 << 10);
            network.window_bytes = network.window_bytes.clamp(2 << 10, 8 << 10);
            if rng.chance(500) {
                // Slow the responses down, so that a failover can occur in the middle of a burst.
                network.clients.base_us = network.clients.base_us.max(rng.range(1_000, 3_000));
            } else {
                // Slow down fsync, so that a whole burst arrives before its first write is
                // committed. The responses then exceed the buffer.
                disk.sync.base_us = disk.sync.base_us.max(5_000);
                sizes.conn_requests_max = sizes.conn_requests_max.min(200);
                sizes.client_backlog_bytes_max = (64 << 10) + client_bytes_min(sizes);
            }
        }
        Feature::SingleServer => {
            scenario.cluster.voters = 1;
            scenario.cluster.observers = 0;
            scenario.settings.workloads[0].kind = WorkloadKind::Sessions;
            scenario.settings.workloads[0].pipeline = 1;
        }
        Feature::Stalls => {
            timing.sync_limit = rng.range(10, 16);
            // Short sessions could expire in a stall, and long ones stay connected through it.
            let short_ticks = rng.range(4, 6);
            timing.session_timeout_ms =
                timing.tick_ms * rng.pick(&[short_ticks, TIMEOUT_TICKS_MAX]);
            sizes.proposals_max = rng.range(1, 4);
        }
        Feature::Costly => {
            sizes.step_work = rng.log_range(16 << 10, 64 << 10);
            scenario.phases.faults_ms /= 3;
            sizes.request_work_max = REQUEST_WORK_MIN;
            sizes.proposal_bytes_max = 32 << 10;
            network.window_bytes = 1 << 18;
        }
        Feature::Pacing => {
            sizes.congested_event_bytes = rng.log_range(1, 512);
            sizes.unpaced_event_bytes = rng.log_range(128, 1024);
            sizes.step_work = rng.log_range(1 << 9, 1 << 12);
            scenario.settings.workloads[0].kind = WorkloadKind::Watches;
            scenario.settings.workloads[0].keys = rng.range(1, 4);
        }
        Feature::FanOut => {
            sizes.event_bytes_max = rng.log_range(256 << 10, 1 << 20);
            sizes.congested_event_bytes = sizes.event_bytes_max / 16;
            sizes.step_work = rng.log_range(1 << 9, 1 << 12);
            sizes.conn_requests_max = rng.range(4, 32);
            network.window_bytes = network.window_bytes.clamp(2 << 10, 4 << 10);
        }
        Feature::Snapshots => {
            sizes.snapshot_every_txns = 1;
            sizes.snapshot_chunk_bytes = rng.range(64, 128);
            sizes.history_entries_max = 1;
            scenario.phases.faults_ms /= 2;
        }
        Feature::ShortEpochs => {
            sizes.epoch_txns_max = rng.log_range(20, 80);
            // Elections are expensive to simulate.
            scenario.phases.faults_ms /= 2;
            sizes.snapshot_chunk_bytes = sizes.snapshot_chunk_bytes.max(4 << 10);
        }
        Feature::Lag => {
            // Lag shows only if a client of another server writes meanwhile, so the run has more
            // clients and longer pipelines, for a shorter time.
            if let Some(swarm) = scenario.settings.workloads.get_mut(1) {
                swarm.clients *= 2;
                swarm.pipeline = swarm.pipeline.max(20);
                swarm.think_ms_max = swarm.think_ms_max.min(800);
                swarm.think_ms_min = swarm.think_ms_min.min(200);
            }
            // A slow disk makes a follower fall behind only if each fsync covers few entries.
            if sizes.learner_window_bytes < production_sizes().learner_window_bytes {
                let small_bytes = rng.log_range(1 << 10, 4 << 10);
                sizes.learner_window_bytes = sizes.learner_window_bytes.min(small_bytes);
            }
            scenario.phases.faults_ms /= 4;
        }
        Feature::Absence => scenario.cluster.voters = 5,
        Feature::DoubleFailover => scenario.cluster.voters = 3,
        Feature::LongFault | Feature::NameOutage => scenario.phases.faults_ms *= 2,
        Feature::Idle
        | Feature::Busy
        | Feature::EarlyFaults
        | Feature::Calm
        | Feature::Restarts
        | Feature::Overload
        | Feature::ReadErrors
        | Feature::WideCorruption
        | Feature::UnmountedLogs
        | Feature::LeaderDoesNotServe
        | Feature::ReadOnlyMode => {}
    }
}

fn add_clients(scenario: &mut Scenario, rng: &mut RandomStream) {
    let settings = &mut scenario.settings;
    let faults_ms = scenario.phases.faults_ms;
    let one = |kind, think_ms: u64, value_bytes_max, pipeline| Workload {
        kind,
        clients: 1,
        think_ms_min: think_ms / 2,
        think_ms_max: think_ms * 3 / 2 + 1,
        value_bytes_max,
        pipeline,
        ..Workload::default()
    };
    if settings.has(Feature::Idle) {
        settings.workloads.truncate(1);
        let workload = &mut settings.workloads[0];
        workload.think_ms_min = faults_ms / 30;
        workload.think_ms_max = faults_ms / 4;
    }
    if settings.has(Feature::Busy) {
        // Keep the pauses short, so that several reads fall between two pings of the leader.
        let think_ms = settings.timing.tick_ms.min(800) / 20;
        let reader = one(WorkloadKind::Reader, think_ms, 8, 1);
        settings.workloads.push(Workload {
            clients: 3,
            ..reader
        });
    }
    if settings.has(Feature::Bursts) {
        let bytes = rng.range(4_000, 8_000);
        let depth = rng.range(100, 400);
        settings
            .workloads
            .push(one(WorkloadKind::Bursts, faults_ms / 40, bytes, depth));
        settings
            .workloads
            .push(one(WorkloadKind::Mix, faults_ms / 6, 64, depth));
        // These bursts fit into the request queue, but their responses exceed the buffer.
        let depth = settings.sizes.conn_requests_max.min(150);
        settings
            .workloads
            .push(one(WorkloadKind::Bursts, faults_ms / 20, 3 * bytes, depth));
    }
    if settings.has(Feature::FanOut) {
        let cache = one(WorkloadKind::Caches, faults_ms / 30, 8, 24);
        settings.workloads.push(Workload {
            clients: 4,
            ..cache
        });
    }
    if settings.has(Feature::LargeValues) {
        settings
            .workloads
            .push(one(WorkloadKind::Bursts, faults_ms / 16, 1_000_000, 2));
    }
    if settings.has(Feature::BusyUplink) {
        let value_ms = rng.range(500, 2_000);
        let bytes = settings.peer_links.bytes_per_s * value_ms / 1000;
        let writer = one(WorkloadKind::Bursts, 2 * value_ms, bytes, 1);
        let readers = Workload {
            clients: 3,
            ..one(WorkloadKind::Reader, 300, 8, 1)
        };
        settings.workloads.extend([writer, readers]);
    }
    if settings.has(Feature::Stalls) {
        let sessions = one(WorkloadKind::Sessions, faults_ms / 60, 8, 1);
        settings.workloads.extend([sessions.clone(), sessions]);
    }
    if settings.has(Feature::Costly) {
        // Remove the hostile clients, whose requests could exceed this profile's limit on work.
        settings
            .workloads
            .retain(|workload| workload.kind != WorkloadKind::Hostile);
        settings
            .workloads
            .push(one(WorkloadKind::Costly, faults_ms / 200, 8, 1));
    }
    if !settings.has(Feature::Idle) && rng.chance(250) {
        let reader = one(WorkloadKind::SyncReader, faults_ms / 120, 8, 1);
        settings.workloads.extend([reader.clone(), reader]);
    }
    if settings.has(Feature::ReadOnlyMode) {
        settings
            .workloads
            .push(one(WorkloadKind::ReadOnly, faults_ms / 200, 8, 1));
    }
}

/// Gives most storms clients that hold state through the faults, and one that changes what they watch.
fn add_standbys(scenario: &mut Scenario) {
    let rng = &mut fork(scenario.seed, "standbys");
    if scenario.settings.has(Feature::Idle) || !rng.chance(STANDBY_PERMILLE) {
        return;
    }
    let faults_ms = scenario.phases.faults_ms;
    let standbys = Workload {
        kind: WorkloadKind::Standby,
        keys: 3,
        clients: rng.range(2, 3),
        think_ms_min: faults_ms / 20,
        think_ms_max: 1 + faults_ms / rng.log_range(1, 4),
        value_bytes_max: 8,
        ..Workload::default()
    };
    let changes = Workload {
        kind: WorkloadKind::Changes,
        clients: 1,
        think_ms_min: 1,
        think_ms_max: 1 + faults_ms / rng.log_range(10, 60),
        ..standbys.clone()
    };
    scenario.settings.workloads.extend([standbys, changes]);
}

pub(super) fn production() -> ServerConfig {
    ServerConfig::new(ServerId(1), Members::default(), PRODUCTION_TICK_MS, 1)
}

pub(super) fn production_sizes() -> Sizes {
    let ServerConfig {
        zab,
        store,
        snapshot_txns,
        ..
    } = production();
    let limits = zab.limits;
    Sizes {
        segment_bytes: store.segment_bytes,
        batch_bytes_max: store.batch_bytes_max as u64,
        read_bytes: store.read_bytes,
        snapshot_every_txns: snapshot_txns,
        snapshots_kept: store.snapshots_kept as u64,
        snapshot_chunk_bytes: zab.snapshot_chunk_bytes as u64,
        transfer_chunks: limits.transfer_chunks as u64,
        history_entries_max: zab.history_entries_max as u64,
        history_bytes_max: zab.history_bytes_max as u64,
        drain_limit: 256,
        // The end of a run waits for two of these intervals, so a long one would slow the run down.
        expiry_check_ms: 10_000,
        proposals_max: limits.proposals.into(),
        proposal_bytes_max: limits.proposal_bytes as u64,
        backlog_max: limits.backlog as u64,
        conn_requests_max: limits.conn_requests as u64,
        conn_bytes_max: limits.conn_bytes as u64,
        budget_bytes: limits.budget_bytes as u64,
        sync_backlog_bytes_max: limits.sync_backlog_bytes as u64,
        leader_lag_bytes_max: limits.leader_lag_bytes as u64,
        epoch_txns_max: limits.epoch_txns.into(),
        backlog_bytes_max: limits.backlog_bytes as u64,
        learner_window_bytes: limits.window_bytes as u64,
        link_backlog_bytes_max: LINK_BACKLOG_BYTES_MAX as u64,
        client_backlog_bytes_max: limits.client_backlog_bytes as u64,
        watch_bytes_max: limits.watches.bytes as u64,
        event_bytes_max: limits.watches.log_bytes,
        congested_event_bytes: limits.watches.congested_bytes,
        unpaced_event_bytes: limits.watches.unpaced_bytes as u64,
        step_work: limits.step_work as u64,
        request_work_max: limits.request_work as u64,
        close_bytes_max: limits.close_bytes as u64,
        expiries_per_step: limits.expiries_per_step as u64,
        expiry_checks_per_step: limits.expiry_checks_per_step as u64,
        countable_nodes_max: limits.countable_nodes as u64,
        countable_node_us: limits.countable_node_ns / 1000,
    }
}

/// Raises the flow-control limits to their production values. Small limits allow only a few bytes
/// per round trip or fsync, which is too little when those are slow.
pub(super) fn raise_flow_limits(sizes: &mut Sizes) {
    *sizes = Sizes {
        segment_bytes: sizes.segment_bytes.max(1 << 18),
        snapshot_every_txns: sizes.snapshot_every_txns,
        snapshots_kept: sizes.snapshots_kept,
        transfer_chunks: sizes.transfer_chunks,
        history_entries_max: sizes.history_entries_max,
        history_bytes_max: sizes.history_bytes_max,
        drain_limit: sizes.drain_limit,
        expiry_check_ms: sizes.expiry_check_ms,
        ..production_sizes()
    };
    assert!(sizes.link_backlog_bytes_max >= link_bytes_min(sizes));
}

/// Raises `tickTime`, `syncLimit`, `initLimit` and the session timeout as far as the delays
/// require, unless the file sets them.
pub(super) fn meet_conditions(scenario: &mut Scenario, file: &ScenarioFile) {
    let is_open = |key: &str| !file.has_key(&format!("timing.{key}"));
    loop {
        // Elections and the opening of sessions wait behind data, so their timeouts allow for a transfer.
        // The sessions of a busy uplink do not, because they test that renewals need no such allowance.
        let delays = Delays::of(scenario).behind_data();
        let session_delays = if scenario.settings.has(Feature::BusyUplink) {
            Delays::of(scenario)
        } else {
            delays
        };
        let timing = &mut scenario.settings.timing;
        let session_ms_min = if is_open("session_timeout_ms") {
            session_ms_min(&session_delays)
        } else {
            timing.session_timeout_ms
        };
        let sync_limit_min = delays.sync_limit_ms_min().div_ceil(timing.tick_ms);
        let lacks_ticks = timing.sync_limit < sync_limit_min;
        let raises_sync_limit = lacks_ticks && is_open("sync_limit");
        let is_tick_enough = session_ms_min <= TIMEOUT_TICKS_MAX * timing.tick_ms
            && (raises_sync_limit || delays.fit_leader_timeout() && !lacks_ticks);
        if !is_tick_enough && timing.tick_ms < TICK_MS_MAX && is_open("tick_ms") {
            timing.tick_ms = TICK_MS_MAX.min(timing.tick_ms * 5 / 4);
        } else if raises_sync_limit {
            timing.sync_limit = sync_limit_min;
        } else {
            if is_open("init_limit") {
                timing.init_limit = timing.init_limit.max(timing.sync_limit + 2);
            }
            if is_open("session_timeout_ms") {
                let ticks_ms = [TIMEOUT_TICKS_MIN, TIMEOUT_TICKS_MAX].map(|n| n * timing.tick_ms);
                let session_ms = timing.session_timeout_ms.max(session_ms_min);
                timing.session_timeout_ms = session_ms.clamp(ticks_ms[0], ticks_ms[1]);
            }
            return;
        }
    }
}

fn session_ms_min(delays: &Delays) -> u64 {
    // A client gives each server an equal share of its timeout to open a session.
    let open_ms = delays.commit_ms() - 2 * delays.disk_tail_ms - delays.transfer_ms;
    delays.session_ms_min().max(4 * open_ms)
}

/// Reports the times in the file that are too short for the delays or the tick of the profile.
pub(super) fn check_timeouts(scenario: &Scenario, file: &ScenarioFile, problems: &mut Problems) {
    use Feature::*;
    let affects_timing = |feature: &Feature| {
        matches!(
            feature,
            ShortTick | Wan | SlowFsync | LargeValues | BusyUplink | Bursts
        )
    };
    if !scenario.settings.profile.iter().any(affects_timing) {
        return;
    }
    let timing = &scenario.settings.timing;
    let session_ms_min = session_ms_min(&Delays::of(scenario));
    let granted_ms = session_ms_min..=TIMEOUT_TICKS_MAX * timing.tick_ms;
    let is_live = meets_conditions(scenario) && granted_ms.contains(&timing.session_timeout_ms);
    for (key, is_enough) in [
        ("timing.tick_ms", is_live),
        ("timing.sync_limit", is_live),
        ("timing.session_timeout_ms", is_live),
        ("timing.init_limit", timing.init_limit >= timing.sync_limit),
        (
            "phases.warmup_ms",
            scenario.phases.warmup_ms >= import_ms(scenario),
        ),
    ] {
        if !is_enough && file.has_key(key) {
            let what = "is too short for the timing conditions; raise it, or remove it";
            problems.add(key, what);
        }
    }
}

/// The factor by which faults and the pauses between them are stretched, in thousandths.
fn pace_permille(scenario: &Scenario) -> u64 {
    if scenario.settings.profile.is_empty() {
        return 1000;
    }
    let tick_ms = scenario.settings.timing.tick_ms;
    (tick_ms * 1000 / tick_ms.clamp(USUAL_TICK_MS.0, USUAL_TICK_MS.1)).clamp(400, 4000)
}

/// Generates the usual faults, scaled to the scenario's timeouts, and the faults of its profile.
pub(crate) fn plan(scenario: &Scenario, params: &SystemParams) -> Vec<PlannedFault> {
    let settings = &scenario.settings;
    let faults_ms = scenario.phases.faults_ms;
    let pace = pace_permille(scenario);
    let mut usual = scenario.clone();
    usual.phases.faults_ms = faults_ms * 1000 / pace;
    if settings.has(Feature::Calm) {
        usual.phases.faults_ms /= 4;
    }
    let usual_params = SystemParams {
        step_down_ms: params.step_down_ms * 1000 / pace,
        election_timeout_ms: params.election_timeout_ms * 1000 / pace,
        ..*params
    };
    let mut plan = generate(&usual, &usual_params);
    limit_drift(scenario, &mut plan);
    lose_logs(&mut plan, scenario.seed);
    plan.extend(super::io_errors::generate(&usual));
    let rng = &mut fork(scenario.seed, "profile plan");
    if settings.has_long_fault() {
        plan.retain(|_| rng.chance(250));
    }
    for planned in &mut plan {
        planned.at_ms = planned.at_ms * pace / 1000;
        planned.for_ms = (planned.for_ms * pace).div_ceil(1000);
        if matches!(planned.fault, Fault::Pause { .. }) && rng.chance(400) {
            planned.for_ms = near_a_timeout(scenario, rng);
        }
        if let Fault::Depose { keeps_clients, .. } = &mut planned.fault {
            *keeps_clients = rng.chance(500);
        }
    }
    if scenario.intensity_permille > 0 {
        for feature in &settings.profile {
            plan.extend(faults_of(*feature, scenario, rng));
        }
        plan.extend(generate_lasting_condition(scenario));
    }
    plan.extend(super::triggers::generate(scenario, usual.phases.faults_ms));
    plan.retain(|planned| planned.at_ms + planned.delay_ms() < faults_ms);
    plan.sort_by_key(|planned| planned.at_ms);
    plan
}

/// Gives some storms a slow network or a short fault that repeats, so that their other faults meet
/// timeouts that have adapted.
fn generate_lasting_condition(scenario: &Scenario) -> Vec<PlannedFault> {
    if scenario.settings.has(Feature::Calm) {
        return Vec::new();
    }
    let rng = &mut fork(scenario.seed, "slow network");
    let generate = if scenario.cluster.voters > 1 && rng.chance(SLOW_NETWORK_PERMILLE) {
        super::slow_network::generate
    } else if rng.chance(REPEATED_PERMILLE) {
        super::repeated_faults::generate
    } else {
        return Vec::new();
    };
    let start_ms = rng.range(0, scenario.phases.faults_ms * 3 / 4);
    let mut plan = generate(scenario, rng);
    for planned in &mut plan {
        planned.at_ms += start_ms;
    }
    plan
}

/// A duration just below or just above one of the timeouts.
pub(super) fn near_a_timeout(scenario: &Scenario, rng: &mut RandomStream) -> u64 {
    let timing = &scenario.settings.timing;
    let timeout_ms = rng.pick(&[
        timing.tick_ms,
        Delays::of(scenario).leader_timeout_ms,
        2 * Delays::of(scenario).leader_timeout_ms,
        timing.tick_ms * timing.sync_limit,
        timing.tick_ms * timing.init_limit,
        timing.session_timeout_ms * 2 / 3,
        timing.session_timeout_ms,
    ]);
    (timeout_ms * rng.range(85, 115) / 100).max(1)
}

fn faults_of(feature: Feature, scenario: &Scenario, rng: &mut RandomStream) -> Vec<PlannedFault> {
    let faults_ms = scenario.phases.faults_ms;
    let timing = &scenario.settings.timing;
    let planned = PlannedFault::new;
    let start_ms = rng.range(faults_ms / 20, faults_ms / 3);
    let members = (1..=scenario.cluster.members()).map(Target::Server);
    let lose_leader = |rng: &mut RandomStream, at_ms| {
        let target = Target::Leader;
        let mode = KillMode::Crash;
        let fault = rng.pick(&[0, 1]);
        let fault = [Fault::Terminate { target }, Fault::Kill { target, mode }][fault].clone();
        planned(at_ms, rng.log_range(100, faults_ms), fault)
    };
    match feature {
        Feature::LongFault => {
            // Among equal logs, the highest id wins the next election.
            let successor = match scenario.cluster.voters - 1 {
                0 => Target::Leader,
                followers => Target::Follower(followers),
            };
            let last_member = Target::Server(scenario.cluster.members());
            let target = rng.pick(&[Target::Leader, successor, successor, last_member]);
            let direction = rng.pick(&[Direction::Both, Direction::In, Direction::Out]);
            let faults = [
                Fault::StuckDisk { target },
                Fault::DiskFull { target },
                Fault::Pause { target },
                Fault::Isolate { target, direction },
            ];
            let fault = faults[rng.weighted(&[5, 1, 1, 1])].clone();
            let soon_ms = rng.log_range(1, faults_ms / 8);
            vec![
                planned(start_ms, rng.range(faults_ms / 3, faults_ms), fault),
                lose_leader(rng, start_ms + soon_ms),
            ]
        }
        Feature::NameOutage => {
            let hangs = rng.chance(500);
            let succeeds = rng.chance(400);
            let soon_ms = rng.log_range(1, faults_ms / 8);
            vec![
                planned(start_ms, faults_ms, Fault::NameOutage { hangs, succeeds }),
                lose_leader(rng, start_ms + soon_ms),
            ]
        }
        Feature::Restarts => {
            let pause_ms = timing.restart_ms + rng.log_range(100, faults_ms / 8);
            let times = (start_ms..faults_ms).step_by(pause_ms as usize);
            let rounds = members.clone().chain(members);
            let restart = |(at_ms, target)| planned(at_ms, 0, Fault::Terminate { target });
            times.zip(rounds).map(restart).collect()
        }
        Feature::Overload => {
            let extra_us = 1000 * rng.log_range(timing.tick_ms, timing.tick_ms * timing.sync_limit);
            let is_network = rng.chance(500);
            let slow = |target| {
                let fault = if is_network {
                    Fault::LatencySpike { target, extra_us }
                } else {
                    Fault::SlowDisk { target, extra_us }
                };
                planned(start_ms, faults_ms, fault)
            };
            members.map(slow).collect()
        }
        Feature::Calm if fork(scenario.seed, "lost clients").chance(500) => {
            // A client that can reach any server moves its session there, so only a partition from
            // all servers leaves a session to expire behind an open connection.
            let direction = Direction::Both;
            let partition = |target| Fault::PartitionClients { target, direction };
            let at_the_end = |fault| planned(faults_ms * 3 / 4, faults_ms / 4, fault);
            members.map(partition).map(at_the_end).collect()
        }
        Feature::Stalls if scenario.cluster.voters > 1 => {
            let leader = Target::Leader;
            let limit_ms = timing.tick_ms * timing.sync_limit;
            let mut faults = Vec::new();
            for at_ms in (start_ms..faults_ms).step_by(2 * limit_ms as usize) {
                let for_ms = limit_ms * rng.range(60, 105) / 100;
                faults.push(planned(at_ms, for_ms, Fault::StuckDisk { target: leader }));
                if rng.chance(700) {
                    // Requests queue longest if no quorum can commit without the leader's disk.
                    for target in (2..scenario.cluster.voters).map(Target::Follower) {
                        faults.push(planned(at_ms, for_ms, Fault::StuckDisk { target }));
                    }
                }
                if rng.chance(800) {
                    // A follower rejoins the leader while its requests are queued there.
                    let target = Target::Follower(1);
                    let other = leader;
                    // It keeps its clients only if the stall ends soon after it has rejoined.
                    let rejoin_ms =
                        Delays::of(scenario).leader_timeout_ms + rng.range(1, 2 * timing.tick_ms);
                    let late_ms = for_ms.saturating_sub(rejoin_ms);
                    let any_ms = rng.below(for_ms);
                    let at_ms = at_ms + rng.pick(&[late_ms, late_ms, any_ms]);
                    faults.push(planned(at_ms, 0, Fault::HalfOpen { target, other }));
                }
            }
            faults
        }
        Feature::Snapshots if scenario.cluster.voters > 1 => {
            let target = Target::Follower(1);
            let other = Target::Leader;
            let period_ms = timing.tick_ms * timing.init_limit;
            let lag = |at_ms| {
                let extra_us = rng.range(20_000, 80_000);
                let break_ms = at_ms + rng.below(period_ms);
                let mut faults = vec![
                    planned(at_ms, period_ms, Fault::SlowDisk { target, extra_us }),
                    planned(break_ms, 0, Fault::HalfOpen { target, other }),
                    planned(
                        break_ms,
                        timing.tick_ms,
                        Fault::RefuseConnects { target: other },
                    ),
                ];
                if rng.chance(250) {
                    // The disk fills up while the leader's snapshot may be arriving.
                    let full_ms = break_ms + rng.below(period_ms / 4);
                    faults.push(planned(full_ms, period_ms / 2, Fault::DiskFull { target }));
                } else if rng.chance(500) {
                    // A follower that reconnects immediately is still writing its own snapshot.
                    faults.extend(
                        (at_ms..at_ms + period_ms)
                            .step_by(2 * timing.tick_ms as usize)
                            .map(|ms| planned(ms, 0, Fault::BreakConnections { target })),
                    );
                }
                faults
            };
            (start_ms..faults_ms)
                .step_by(period_ms as usize)
                .flat_map(lag)
                .collect()
        }
        Feature::Lag if scenario.cluster.voters > 1 => {
            // The leader's messages are held and retransmitted within the follower's timeout.
            let timeout_ms = Delays::of(scenario).leader_timeout_ms;
            let a = Target::Leader;
            let direction = Direction::Out;
            let hold = |at_ms| {
                let b =
                    Target::Follower(rng.range(1, u64::from(scenario.cluster.voters) - 1) as u16);
                planned(
                    at_ms,
                    timeout_ms * 2 / 5,
                    Fault::PartitionLink { a, b, direction },
                )
            };
            let times = (0..faults_ms).step_by(timeout_ms as usize);
            let mut faults = Vec::from_iter(times.take(LAG_FAULTS_MAX).map(hold));
            // A follower whose disk cannot keep up lags further and further, but does not time out.
            if rng.chance(LAGGING_DISK_PERMILLE) {
                let target = Target::Follower(1);
                let extra_us = timing.tick_ms * rng.range(300, 1200);
                let slow = Fault::SlowDisk { target, extra_us };
                faults.push(planned(faults_ms / 4, faults_ms / 2, slow));
            }
            faults
        }
        Feature::Absence if scenario.cluster.voters > 4 => {
            let mut voters = Vec::from_iter(members.take(scenario.cluster.voters.into()));
            rng.shuffle(&mut voters);
            let tenth_ms = faults_ms / 10;
            let mode = KillMode::Crash;
            let kill = |target| Fault::Kill { target, mode };
            let replace = |target| Fault::ReplaceDisk { target };
            vec![
                planned(3 * tenth_ms, 3 * tenth_ms, kill(voters[0])),
                planned(3 * tenth_ms + 1, 1, replace(voters[1])),
                planned(4 * tenth_ms, 1, replace(voters[2])),
                planned(5 * tenth_ms, faults_ms, kill(voters[3])),
                planned(5 * tenth_ms, faults_ms, kill(voters[4])),
            ]
        }
        Feature::DoubleFailover if scenario.cluster.voters > 2 => {
            let timeout_ms = Delays::of(scenario).leader_timeout_ms;
            (start_ms..faults_ms)
                .step_by(20 * timeout_ms as usize)
                .flat_map(|at_ms| fail_over_twice(at_ms, timeout_ms, rng))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Deposes the leader, and then its successor, which has had no clients. Meanwhile the first
/// leader's messages to the third voter are held, so that this voter may return to it with a more
/// recent log. `timeout_ms` is the leader timeout.
fn fail_over_twice(at_ms: u64, timeout_ms: u64, rng: &mut RandomStream) -> Vec<PlannedFault> {
    // Among equal logs, the highest id wins.
    let leader = Target::Leader;
    let low = Target::Follower(1);
    let high = Target::Follower(2);
    let planned = PlannedFault::new;
    let direction = Direction::Both;
    let partition = |a, b, direction| Fault::PartitionLink { a, b, direction };
    let idle_ms = at_ms + 6 * timeout_ms;
    let first_ms = idle_ms + timeout_ms / 4;
    let held_ms = first_ms + rng.range(timeout_ms / 4, timeout_ms);
    // By this time, the successor is established.
    let second_ms = first_ms + rng.range(3 * timeout_ms, 4 * timeout_ms);
    let held = partition(low, high, Direction::In);
    let mode = KillMode::Crash;
    let depose = Fault::Depose {
        target: leader,
        keeps: 0,
        keeps_clients: true,
    };
    let mut faults = vec![
        // A restart clears the penalties of earlier leaders, which would delay both elections.
        planned(at_ms, timeout_ms, Fault::KillAll { mode }),
        planned(first_ms, 5 * timeout_ms, partition(leader, high, direction)),
        planned(held_ms, second_ms - held_ms, held),
        planned(second_ms, 2 * timeout_ms, depose),
    ];
    for target in [low, high] {
        let other = leader;
        let idle = Fault::PartitionClients { target, direction };
        faults.push(planned(idle_ms, second_ms - idle_ms, idle));
        faults.push(planned(first_ms, 0, Fault::HalfOpen { target, other }));
    }
    faults
}

/// Turns some of the faults that destroy a server's data into the loss of its log. The runner does
/// not generate that fault, because other systems have no separate volume for a log.
fn lose_logs(plan: &mut [PlannedFault], seed: u64) {
    let rng = &mut fork(seed, "lost logs");
    for planned in plan.iter_mut().filter(|planned| planned.for_ms > 0) {
        if let Fault::ReplaceDisk { target } | Fault::CorruptLog { target } = planned.fault
            && rng.chance(LOST_LOG_PERMILLE)
        {
            planned.fault = Fault::LoseLog { target };
        }
    }
}
