//! Generates the parts of a scenario that are common to all systems. Each part has its own random
//! stream.

use super::types::{ClockSkew, DiskLatency, INTENSITY_NORMAL, Latency, Network, Scenario};
use gamekeeper_reports::rundir::{Cluster, Phases};
use gamekeeper_world::random::{RandomStream, fork};

/// The largest drift that is generated for every system, which is also the most that NTP corrects.
pub(super) const USUAL_DRIFT_PPM_MAX: u64 = 500;
/// The largest initial offset of a wall clock that a seed generates.
pub const WALL_OFFSET_MS_MAX: u64 = 600_000;

impl<S> Scenario<S> {
    /// Generates the network, disks, clocks and phases. The fault plan is left empty.
    pub fn sample(seed: u64, cluster: Cluster, settings: S) -> Scenario<S> {
        Scenario {
            seed,
            intensity_permille: INTENSITY_NORMAL,
            cluster,
            settings,
            network: network(&mut fork(seed, "network")),
            disk: disk(&mut fork(seed, "disk")),
            clock: clock(&mut fork(seed, "clock")),
            phases: phases(&mut fork(seed, "phases"), cluster),
            plan: Vec::new(),
        }
    }
}

fn network(rng: &mut RandomStream) -> Network {
    Network {
        peers: Latency {
            base_us: rng.log_range(50, 2_000),
            spread_us: rng.log_range(20, 4_000),
            tail_permille: rng.range(0, 20),
            tail_us: rng.log_range(1_000, 100_000),
        },
        clients: Latency {
            base_us: rng.log_range(50, 4_000),
            spread_us: rng.log_range(20, 8_000),
            tail_permille: rng.range(0, 20),
            tail_us: rng.log_range(1_000, 100_000),
        },
        links: Vec::new(),
        window_bytes: rng.log_range(512, 1 << 18),
        notice_ms_max: rng.log_range(1, 200),
        silent_half_open: false,
    }
}

fn disk(rng: &mut RandomStream) -> DiskLatency {
    DiskLatency {
        write: Latency {
            base_us: rng.log_range(5, 200),
            spread_us: rng.log_range(5, 400),
            tail_permille: rng.range(0, 10),
            tail_us: rng.log_range(1_000, 30_000),
        },
        sync: Latency {
            base_us: rng.log_range(100, 4_000),
            spread_us: rng.log_range(100, 8_000),
            tail_permille: rng.range(0, 20),
            tail_us: rng.log_range(5_000, 120_000),
        },
    }
}

fn clock(rng: &mut RandomStream) -> ClockSkew {
    ClockSkew {
        wall_offset_ms_max: if rng.chance(500) {
            0
        } else {
            rng.log_range(10, WALL_OFFSET_MS_MAX)
        },
        drift_ppm_max: if rng.chance(400) {
            0
        } else {
            rng.log_range(10, USUAL_DRIFT_PPM_MAX)
        },
    }
}

fn phases(rng: &mut RandomStream, cluster: Cluster) -> Phases {
    Phases {
        warmup_ms: rng.range(3_000, 5_000),
        faults_ms: rng.range(60_000, 68_000),
        recovery_ms: 60_000,
        bare_quorum: cluster.has_roles.then(|| rng.chance(400)),
    }
}
