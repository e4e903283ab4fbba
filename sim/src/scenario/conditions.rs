//! The timing conditions under which an ensemble stays live, as `docs/operating/sizing.md` states them.

use super::limits::TIMEOUT_TICKS_MIN;
use super::types::{Scenario, Timing, Workload};
use gamekeeper_core::base::limits::LEADER_TIMEOUT_MS_MIN;
use gamekeeper_runner::scenario::Latency;
use gamekeeper_workload::{WorkloadKind, bulk_change_bytes};

/// The time that a busy server needs for a lease renewal even if the network and disk are fast.
const PROCESSING_MS: u64 = 20;
/// The most for which an election waits for further votes and statuses.
const VOTING_MS: u64 = 500;
/// An election and a synchronisation take at most as long as this many commits.
const COMMITS_PER_ELECTION_MAX: u64 = 4;
/// How long a busy server may need for a response even if network and disk are fast.
pub const RESPONSE_MS_MIN: u64 = 300;
/// A request may wait behind this many commits, because the generated limits are small.
const COMMITS_PER_REQUEST_MAX: u64 = 8;
/// The usual size of a write between servers, without its value.
const WRITE_OVERHEAD_BYTES: u64 = 128;
/// The most values in a `multi` of a workload with large values.
const VALUES_PER_REQUEST_MAX: u64 = 3;
/// A server notices the bytes of an encrypted link only in records of this size.
const RECORD_BYTES: u64 = 4096;
/// A slow network must not stop an ensemble while this many round trips fit into `syncLimit`.
const ROUND_TRIPS_PER_SYNC_LIMIT: u64 = 3;
/// A slow network must not stop an ensemble while this many round trips fit into `initLimit`.
const ROUND_TRIPS_PER_INIT_LIMIT: u64 = 6;
/// The least number of ticks for which a silence prolongs the leader timeout.
const SILENCE_MEMORY_TICKS_MIN: u64 = 10;
/// The least time that an isolated server leaves a client to move its session.
const MOVE_MS_MIN: u64 = 3_000;

/// The delays of a scenario's network and disks without faults, in milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct Delays {
    /// The longest usual round trip between two servers. "Usual" excludes the tail latency.
    pub round_trip_ms: u64,
    /// The longest usual round trip between a client and a server.
    pub client_round_trip_ms: u64,
    /// The longest usual write and fsync.
    pub fsync_ms: u64,
    /// The tail latency of a message.
    pub network_tail_ms: u64,
    /// The tail latency of a disk operation.
    pub disk_tail_ms: u64,
    /// How long the link between two servers needs for the largest burst of writes.
    pub transfer_ms: u64,
    /// How long the messages of one lease renewal wait behind data. Beyond a quantum and the path's
    /// buffers, larger writes do not prolong it.
    pub queueing_ms: u64,
    /// How long a client's own connection needs for the largest request or response, and for the
    /// notifications ahead of that response.
    pub client_transfer_ms: u64,
    /// The interval of the leader's pings.
    pub ping_ms: u64,
    /// The timeout after which a follower suspects an unresponsive leader, on a calm network.
    pub leader_timeout_ms: u64,
}

fn usual_ms(latency: Latency) -> u64 {
    latency.usual_us() / 1000 + 1
}

fn tail_ms(latencies: [Latency; 2]) -> u64 {
    let tails = latencies.map(|latency| latency.tail_us * latency.tail_permille.min(1));
    tails[0].max(tails[1]) / 1000
}

/// The most that one client has in flight. Even without a pipeline, a step may have two writes.
fn pipeline_bytes(workload: &Workload) -> u64 {
    workload.pipeline.max(2) * (workload.value_bytes_max + WRITE_OVERHEAD_BYTES)
}

/// The most that the connection of a `caches` client carries for one response: its own bulk change, and
/// the notifications for that of every such client.
fn cache_bytes(workloads: &[Workload]) -> u64 {
    workloads
        .iter()
        .filter(|workload| workload.kind == WorkloadKind::Caches)
        .map(|workload| (1 + workload.clients) * bulk_change_bytes(workload.value_bytes_max))
        .sum()
}

impl Delays {
    pub fn of(scenario: &Scenario) -> Delays {
        let network = &scenario.network;
        let disk = scenario.disk;
        let timing = &scenario.settings.timing;
        let far_ms = network.links.iter().map(|link| link.round_trip_ms).max();
        let round_trip_ms = 2 * usual_ms(network.peers) + far_ms.unwrap_or(0);
        // A slow client writes only one value, and its reads must not relax any condition.
        let workloads = scenario
            .settings
            .workloads
            .iter()
            .filter(|workload| workload.kind != WorkloadKind::Slow);
        let value_bytes = workloads
            .clone()
            .map(|workload| workload.value_bytes_max)
            .max()
            .unwrap_or(0);
        let burst_bytes: u64 = workloads
            .map(|workload| workload.clients * pipeline_bytes(workload))
            .sum();
        let links = scenario.settings.peer_links;
        let transmission_ms =
            |bytes: u64| (1000 * bytes).checked_div(links.bytes_per_s).unwrap_or(0);
        // Each round trip carries half a window, because a sender continues only when half of its
        // window is free.
        let round_trips = |bytes: u64| 2 * bytes / network.window_bytes.max(1);
        // A value crosses two links, to the leader and then to a follower.
        let transfer_ms =
            (round_trips(2 * value_bytes) * round_trip_ms).max(transmission_ms(2 * burst_bytes));
        // A renewal takes two round trips.
        let queued_bytes = 4 * (links.quantum_bytes + network.window_bytes);
        let queueing_ms =
            (round_trips(queued_bytes) * round_trip_ms).max(transmission_ms(queued_bytes));
        let client_round_trip_ms = 2 * usual_ms(network.clients) + far_ms.unwrap_or(0);
        let client_bytes =
            (VALUES_PER_REQUEST_MAX * value_bytes).max(cache_bytes(&scenario.settings.workloads));
        let leader_timeout_ms = (timing.tick_ms / 2)
            .max(LEADER_TIMEOUT_MS_MIN)
            .min(timing.tick_ms * timing.sync_limit);
        Delays {
            round_trip_ms: round_trip_ms + transmission_ms(RECORD_BYTES),
            client_round_trip_ms,
            fsync_ms: usual_ms(disk.write) + usual_ms(disk.sync),
            network_tail_ms: tail_ms([network.peers, network.clients]),
            disk_tail_ms: tail_ms([disk.write, disk.sync]),
            transfer_ms,
            queueing_ms: queueing_ms.min(transfer_ms),
            client_transfer_ms: round_trips(client_bytes) * client_round_trip_ms,
            ping_ms: (leader_timeout_ms / 5).min(timing.tick_ms * TIMEOUT_TICKS_MIN / 6),
            leader_timeout_ms,
        }
    }

    /// The delays of exchanges that cannot overtake data.
    pub(super) fn behind_data(self) -> Delays {
        Delays {
            queueing_ms: self.transfer_ms,
            ..self
        }
    }

    /// The longest round trip between two servers, including the tail latency.
    pub fn round_trip_ms_max(&self) -> u64 {
        self.round_trip_ms + 2 * self.network_tail_ms
    }

    /// The time from a client's request until its lease is renewed.
    pub fn renewal_ms(&self) -> u64 {
        let network_ms = 2 * (self.round_trip_ms + self.network_tail_ms) + self.queueing_ms;
        2 * self.ping_ms + network_ms + PROCESSING_MS
    }

    /// The time from a proposal until every healthy server has applied it. The proposal may wait
    /// for an earlier batch or a new segment.
    pub fn commit_ms(&self) -> u64 {
        let network_ms = 2 * self.round_trip_ms + self.network_tail_ms + self.transfer_ms;
        network_ms + 4 * self.fsync_ms + 2 * self.disk_tail_ms
    }

    /// The longest wait for a response that is not queued behind other writes.
    pub fn response_ms(&self) -> u64 {
        let way_ms = self.client_round_trip_ms + 2 * self.network_tail_ms;
        RESPONSE_MS_MIN + 2 * way_ms + 2 * self.commit_ms()
    }

    /// The longest wait for any response.
    pub fn request_ms(&self) -> u64 {
        COMMITS_PER_REQUEST_MAX * self.response_ms() + self.client_transfer_ms
    }

    /// How long a fault has consequences after its end, through timeouts that are about to fire.
    pub fn aftermath_ms(&self) -> u64 {
        2 * self.leader_timeout_ms
    }

    /// The time in which healthy servers notice the loss of their leader, and follow a new one.
    pub fn failover_ms(&self) -> u64 {
        2 * self.leader_timeout_ms + VOTING_MS + COMMITS_PER_ELECTION_MAX * self.commit_ms()
    }

    /// The shortest `syncLimit` that meets the conditions, in milliseconds.
    pub fn sync_limit_ms_min(&self) -> u64 {
        2 * (self.renewal_ms() + self.commit_ms())
    }

    /// The shortest session timeout for which the lease is always renewed in time.
    pub fn session_ms_min(&self) -> u64 {
        2 * self.renewal_ms() + self.client_round_trip_ms
    }

    /// The time from a client's write on an idle ensemble until its response.
    pub fn write_ms(&self) -> u64 {
        self.client_round_trip_ms + self.client_transfer_ms + self.commit_ms()
    }

    /// The shortest leader timeout with which followers never suspect a healthy leader.
    pub fn leader_timeout_ms_min(&self) -> u64 {
        2 * (self.round_trip_ms + self.network_tail_ms)
    }

    /// True if followers never suspect a healthy leader.
    pub fn fit_leader_timeout(&self) -> bool {
        self.leader_timeout_ms_min() <= self.leader_timeout_ms
    }
}

/// How long a session outlasts its timeout, as `docs/server/guarantees.md` states it.
pub fn session_margin_ms(timeout_ms: u64) -> u64 {
    (timeout_ms / 50).max(1_000)
}

/// The part of a session's timeout that an isolated server leaves its client to reach another server.
pub fn move_ms(timeout_ms: u64) -> u64 {
    (timeout_ms / 3).max(MOVE_MS_MIN)
}

/// The round trip below which jitter and short partitions must not stop an ensemble.
pub fn slow_round_trip_ms_max(timing: &Timing) -> u64 {
    let for_sync_ms = timing.tick_ms * timing.sync_limit / ROUND_TRIPS_PER_SYNC_LIMIT;
    let for_init_ms = timing.tick_ms * timing.init_limit / ROUND_TRIPS_PER_INIT_LIMIT;
    for_sync_ms.min(for_init_ms)
}

/// How long a silence prolongs the leader timeout after it has ended.
pub fn silence_memory_ms(timing: &Timing) -> u64 {
    timing.tick_ms * (2 * timing.sync_limit).max(SILENCE_MEMORY_TICKS_MIN)
}

/// True if the ensemble of this scenario has to be stable while there is no fault.
pub fn meets_conditions(scenario: &Scenario) -> bool {
    let delays = Delays::of(scenario);
    let timing = &scenario.settings.timing;
    delays.fit_leader_timeout() && delays.sync_limit_ms_min() <= timing.tick_ms * timing.sync_limit
}
