//! The simulated world of a scenario: latencies, clocks, buffers.

use super::sample::USUAL_DRIFT_PPM_MAX;
use super::types::{Latency, Scenario};
use crate::Keep;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_world::random::fork;
use gamekeeper_world::trace::LogDetail;
use gamekeeper_world::{DiskConfig, HostId, LatencyModel, NetConfig, World, WorldConfig};

const LOG_LINES_MAX: usize = 200_000;
/// The probability that a write to a connection accepts only part of the data, in thousandths.
const SHORT_WRITE_PERMILLE: u64 = 20;

impl<S> Scenario<S> {
    /// Builds the world configuration. Only connections to `corruptible_ports` may have flipped
    /// bits.
    pub fn world(&self, corruptible_ports: (u16, u16), keep: Keep) -> WorldConfig {
        WorldConfig {
            seed: self.seed,
            network: NetConfig {
                latency: LatencyModel::from(self.network.peers),
                window_bytes: self.network.window_bytes,
                short_write_permille: SHORT_WRITE_PERMILLE,
                notice_ns_max: self.network.notice_ms_max * NS_PER_MS,
                silent_half_open: self.network.silent_half_open,
                corruptible_ports,
                ..NetConfig::default()
            },
            disk: DiskConfig {
                write: LatencyModel::from(self.disk.write),
                sync: LatencyModel::from(self.disk.sync),
            },
            log: match keep {
                Keep::Outcome => LogDetail::Off,
                Keep::Everything => LogDetail::All,
            },
            log_lines_max: LOG_LINES_MAX,
        }
    }

    /// Sets the latencies of all routes. Each entry of `clients` holds a client's host and the id
    /// of the server with which it is colocated, if any.
    pub fn set_latencies(
        &self,
        world: &World,
        servers: &[HostId],
        clients: &[(HostId, Option<u16>)],
    ) {
        let network = &self.network;
        let set = |latency: Latency, a: HostId, b: HostId, round_trip_ms: u64| {
            let mut latency = LatencyModel::from(latency);
            latency.base_ns += round_trip_ms * NS_PER_MS / 2;
            world.set_latency(a, b, latency);
            world.set_latency(b, a, latency);
        };
        for (id, server) in (1..).zip(servers) {
            for (client, near) in clients {
                let round_trip_ms = network.round_trip_ms(*near, Some(id));
                set(network.clients, *server, *client, round_trip_ms);
            }
            for (other_id, other) in (1..id).zip(servers) {
                let round_trip_ms = network.round_trip_ms(Some(id), Some(other_id));
                set(network.peers, *server, *other, round_trip_ms);
            }
        }
    }

    /// Sets the initial offset and drift of every server's clocks. Returns the drift of each
    /// server.
    pub fn set_clocks(&self, world: &World, servers: &[HostId]) -> Vec<i64> {
        self.set_clocks_with(world, servers, |offset_ms| offset_ms)
    }

    /// Like [`Self::set_clocks`], but no wall clock starts ahead of the true time.
    pub fn set_lagging_clocks(&self, world: &World, servers: &[HostId]) -> Vec<i64> {
        self.set_clocks_with(world, servers, |offset_ms| -offset_ms.abs())
    }

    fn set_clocks_with(
        &self,
        world: &World,
        servers: &[HostId],
        adapt: fn(i64) -> i64,
    ) -> Vec<i64> {
        let clock = self.clock;
        let mut rng = fork(self.seed, "clocks");
        let mut either_way = |most: u64| {
            let size = rng.below(most + 1) as i64;
            if rng.chance(500) { size } else { -size }
        };
        let mut extremes = fork(self.seed, "extreme clocks");
        let mut drifts = Vec::new();
        for server in servers {
            let offset_ms = adapt(either_way(clock.wall_offset_ms_max));
            let mut ppm = either_way(clock.drift_ppm_max);
            // A large bound tests a tolerance, which only two clocks at opposite ends reach.
            if clock.drift_ppm_max > USUAL_DRIFT_PPM_MAX && extremes.chance(800) {
                ppm = ppm.signum() * clock.drift_ppm_max as i64;
            }
            if offset_ms != 0 {
                world.jump_wall(*server, offset_ms);
            }
            if ppm != 0 {
                world.set_drift(*server, ppm);
            }
            drifts.push(ppm);
        }
        drifts
    }

    /// How long the faults lasted. Shorter than planned if the run ended early.
    pub fn faults_ns(&self, virtual_ns: u64) -> u64 {
        let begin_ns = self.phases.warmup_ms * NS_PER_MS;
        let whole_ns = self.phases.faults_ms * NS_PER_MS;
        virtual_ns.saturating_sub(begin_ns).min(whole_ns)
    }
}

impl From<Latency> for LatencyModel {
    fn from(latency: Latency) -> LatencyModel {
        LatencyModel {
            base_ns: latency.base_us * 1000,
            spread_ns: latency.spread_us * 1000,
            tail_permille: latency.tail_permille,
            tail_ns: latency.tail_us * 1000,
        }
    }
}
