//! Draws the settings from a seed. Each part has its own random stream.

use super::constraints::{client_bytes_min, link_bytes_min};
use super::profile::Feature;
use super::{Scenario, Settings, Sizes, Start, Workload, operator};
use gamekeeper_rundir::{Cluster, Timing};
use gamekeeper_workload::WorkloadKind;
use gamekeeper_world::random::{RandomStream, fork};

/// Steps per virtual second of all clients together: enough for 500 committed transactions in 60 s,
/// and not more, because more seeds find more than longer runs.
const STEPS_PER_S: (u64, u64) = (8, 14);

/// The random stream of the hostile clients. If it had another name, every seed would be another run.
const HOSTILE: &str = "raw";

/// Leaves room for the epochs of a run before zxids become negative numbers.
pub(super) const EPOCH_MAX: u64 = 0x7fff_f000;
/// Fewest voters of a scenario without an operator plan.
pub(crate) const VOTERS_MIN: u16 = 3;
/// As in production.
pub(super) const EPOCH_TXNS_MAX: u64 = u32::MAX as u64 - 1;

/// Everything but the plans of faults and operator actions, which depend on the rest.
pub(crate) fn draw(seed: u64) -> Scenario {
    let cluster = cluster(&mut fork(seed, "cluster"));
    let settings = Settings {
        profile: Vec::new(),
        start: start(&mut fork(seed, "start")),
        timing: timing(&mut fork(seed, "timing")),
        sizes: sizes(&mut fork(seed, "sizes")),
        workloads: workloads(seed),
        operator: operator::draw_files(seed),
    };
    Scenario::draw(seed, cluster, settings)
}

/// Generates the operator's plan. A file that sets faults or the cluster gets one only if it has an
/// `[operator]` table without a plan.
pub(crate) fn add_operator(scenario: &mut Scenario, is_set: &dyn Fn(&str) -> bool) {
    let is_handwritten = is_set("cluster") || operator::names_servers(is_set);
    let is_generated = !is_handwritten
        && !scenario.settings.has(Feature::Calm)
        && scenario.intensity_permille > 0
        && operator::is_operated(scenario.seed);
    if !is_set("operator.plan") && (is_set("operator") || is_generated) {
        operator::draw_plan(scenario, is_set);
    }
}

fn cluster(draws: &mut RandomStream) -> Cluster {
    Cluster {
        voters: if draws.chance(650) { VOTERS_MIN } else { 5 },
        observers: [0, 1, 2][draws.weighted(&[6, 3, 1])],
        spares: 0,
    }
}

/// Mostly a new ensemble, sometimes one whose zxids are near a numeric limit.
fn start(draws: &mut RandomStream) -> Start {
    if !draws.chance(100) {
        return Start {
            epoch: 0,
            counter: 0,
        };
    }
    Start {
        epoch: draws.pick(&[1, 0xffff, EPOCH_MAX]),
        counter: u64::from(u32::MAX) - draws.range(0, 2),
    }
}

fn timing(draws: &mut RandomStream) -> Timing {
    let tick_ms = draws.pick(&[150, 200, 250, 300, 400]);
    let notify_wait_ms_min = draws.range(100, 250);
    Timing {
        tick_ms,
        init_limit: draws.range(8, 12),
        sync_limit: draws.range(3, 6),
        session_timeout_ms: tick_ms * draws.range(4, 16),
        finalize_wait_ms: draws.range(50, 200),
        notify_wait_ms_min,
        notify_wait_ms_max: notify_wait_ms_min * draws.range(4, 16),
        restart_ms: draws.log_range(50, 1500),
        // Up to twice the time after which the others give up waiting for it.
        recovery_ms_max: match draws.chance(200) {
            true => tick_ms * draws.range(1, 10),
            false => 0,
        },
    }
}

fn sizes(draws: &mut RandomStream) -> Sizes {
    let mut sizes = Sizes {
        segment_bytes: draws.log_range(1 << 10, 1 << 18),
        batch_bytes_max: draws.log_range(512, 1 << 16),
        read_bytes: draws.log_range(512, 1 << 16),
        snapshot_every_txns: draws.log_range(16, 600),
        snapshots_kept: draws.range(2, 3),
        snapshot_chunk_bytes: draws.log_range(128, 1 << 15),
        // With very small values, a slow observer needs a snapshot instead of a DIFF.
        history_entries_max: draws.log_range(1, 512),
        history_bytes_max: draws.log_range(4 << 10, 1 << 20),
        drain_limit: draws.pick(&[1, 4, 256]),
        expiry_check_ms: draws.log_range(50, 3_000),
        proposals_max: draws.log_range(1, 4096),
        proposal_bytes_max: draws.log_range(256, 1 << 20),
        conn_requests_max: draws.log_range(1, 1000),
        conn_bytes_max: draws.log_range(64, 1 << 20),
        request_bytes_max: draws.log_range(256, 1 << 20),
        // Less would not hold what is written while a snapshot is sent, and the learner would start
        // over again and again.
        sync_backlog_bytes_max: draws.log_range(128 << 10, 1 << 20),
        backlog_max: draws.log_range(1, 4096),
        epoch_txns_max: match draws.chance(100) {
            true => draws.log_range(20, 400),
            false => EPOCH_TXNS_MAX,
        },
        backlog_bytes_max: draws.log_range(16 << 10, 1 << 20),
        // A few entries at least. With less, learners stay behind what busy clients write.
        learner_window_bytes: draws.log_range(1 << 10, 1 << 17),
        // Both are added to what the other limits let through.
        link_backlog_bytes_max: draws.log_range(1 << 10, 1 << 18),
        client_backlog_bytes_max: draws.log_range(64 << 10, 1 << 20),
        watch_bytes_max: draws.log_range(256 << 10, 1 << 22),
        conn_watch_bytes_max: draws.log_range(64 << 10, 1 << 20),
    };
    sizes.link_backlog_bytes_max += link_bytes_min(&sizes);
    sizes.client_backlog_bytes_max += client_bytes_min(&sizes);
    sizes.backlog_max = sizes.backlog_max.min(sizes.proposals_max);
    sizes
}

/// Each run has some of the kinds, never all of them. Some also have one of the kinds that are only for this
/// server.
fn workloads(seed: u64) -> Vec<Workload> {
    let draws = &mut fork(seed, "workload");
    let mut kinds = WorkloadKind::RECORDED;
    draws.shuffle(&mut kinds);
    let groups = draws.range(2, 4) as usize;
    let clients: Vec<u64> = (0..groups).map(|_| draws.range(1, 3)).collect();
    let all: u64 = clients.iter().sum();
    let mean = all * 1000 / draws.range(STEPS_PER_S.0, STEPS_PER_S.1);
    let mut workloads: Vec<Workload> = kinds
        .iter()
        .zip(clients)
        .map(|(&kind, clients)| Workload {
            kind,
            clients,
            servers: Vec::new(),
            think_ms_min: mean / 4,
            think_ms_max: mean * 7 / 4 + 1,
            keys: draws.log_range(1, 24),
            value_bytes_max: draws.log_range(8, 8191),
            pipeline: draws.log_range(1, 16),
            roam_permille: draws.pick(&[0, 50, 150, 400]),
        })
        .collect();
    for (kind, stream, permille) in [
        (WorkloadKind::Hostile, HOSTILE, 200),
        (WorkloadKind::Private, "private", 250),
        (WorkloadKind::Members, "members", 200),
    ] {
        let mut draws = fork(seed, stream);
        if draws.chance(permille) {
            workloads.push(Workload {
                kind,
                clients: match kind {
                    WorkloadKind::Members => 1,
                    _ => draws.range(1, 2),
                },
                roam_permille: 0,
                ..workloads[0].clone()
            });
        }
    }
    workloads
}
