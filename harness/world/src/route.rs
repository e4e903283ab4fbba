//! The routes between hosts: latency and faults of each direction.
//!
//! Overlapping faults are counted: a route that was partitioned twice must be healed twice.

use super::host_id::HostId;
use super::latency::LatencyModel;
use gamekeeper_io::simulated::Key;
use std::num::NonZeroU64;

/// Distinguishes the random numbers that belong to one chunk of data.
pub(super) mod purpose {
    pub(crate) const EXTRA: u64 = 101;
    pub(crate) const RETRANSMIT: u64 = 102;
    pub(crate) const RESET: u64 = 103;
    pub(crate) const SHORT: u64 = 104;
    pub(crate) const CORRUPT: u64 = 105;
    pub(crate) const PREFIX: u64 = 106;
    pub(crate) const NOTICE: u64 = 107;
    pub(crate) const FIN: u64 = 108;
}

/// The network without faults, and how connections break.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NetConfig {
    /// Latency of every route without a setting of its own.
    pub latency: LatencyModel,
    /// Latency of a host to itself.
    pub loopback: LatencyModel,
    /// Bytes in one direction of a connection that may be unread or in flight before the writer has
    /// to wait; at least 1. A kernel that has its own windows uses it as the size of a segment.
    pub window_bytes: u64,
    /// The probability that a write accepts only part of the data, in thousandths.
    pub short_write_permille: u64,
    /// Maximum time until a side detects that its connection is broken. Some sides never detect it.
    pub notice_ns_max: u64,
    /// The port whose connections wait at most a second or two round trips between two
    /// retransmissions, as with `TCP_RTO_MAX_MS`.
    pub capped_port: Option<u16>,
    /// Whether a half-open connection never responds, as behind a stateful firewall.
    pub silent_half_open: bool,
    /// First and last port whose connections may be corrupted: ports whose protocol has checksums.
    pub corruptible_ports: (u16, u16),
}

impl Default for NetConfig {
    fn default() -> NetConfig {
        NetConfig {
            latency: LatencyModel::us(100, 400),
            loopback: LatencyModel::us(5, 5),
            window_bytes: 256 * 1024,
            short_write_permille: 0,
            notice_ns_max: 2_000_000_000,
            capped_port: None,
            silent_half_open: false,
            corruptible_ports: (0, 0),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Route {
    pub(super) latency: LatencyModel,
    /// The bandwidth of each connection, if it is limited.
    pub(super) bytes_per_s: Option<NonZeroU64>,
    pub(super) partitions: u32,
    pub(super) clogs: u32,
    /// The start of the oldest active partition.
    pub(super) partitioned_since_ns: u64,
    /// Sum of the active delays, which is the upper bound for the extra delay of each chunk.
    pub(super) extra_ns: u64,
    pub(super) corrupt_permille: u64,
    /// Number of connection requests so far.
    pub(super) dials: u64,
}

impl Route {
    fn new(latency: LatencyModel) -> Route {
        Route {
            latency,
            ..Route::default()
        }
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.partitions > 0 || self.clogs > 0
    }

    pub(super) fn latency(&self, key: Key) -> u64 {
        let extra = match self.extra_ns {
            0 => 0,
            most => key.and(purpose::EXTRA).upto(most),
        };
        self.latency.sample(key) + extra
    }
}

pub(super) struct Routes {
    from_to: Vec<Vec<Route>>,
    latency: LatencyModel,
    loopback: LatencyModel,
}

impl Routes {
    pub(super) fn new(config: &NetConfig) -> Routes {
        Routes {
            from_to: Vec::new(),
            latency: config.latency,
            loopback: config.loopback,
        }
    }

    pub(super) fn add_host(&mut self) {
        for routes in &mut self.from_to {
            routes.push(Route::new(self.latency));
        }
        let hosts = self.from_to.len() + 1;
        let mut routes = vec![Route::new(self.latency); hosts];
        routes[hosts - 1] = Route::new(self.loopback);
        self.from_to.push(routes);
    }

    pub(super) fn get(&self, from: HostId, to: HostId) -> &Route {
        &self.from_to[from.index()][to.index()]
    }

    pub(super) fn get_mut(&mut self, from: HostId, to: HostId) -> &mut Route {
        &mut self.from_to[from.index()][to.index()]
    }

    pub(super) fn is_blocked(&self, from: HostId, to: HostId) -> bool {
        self.get(from, to).is_blocked()
    }

    /// True if the route drops packets. A clog only delays them.
    pub(super) fn is_partitioned(&self, from: HostId, to: HostId) -> bool {
        self.get(from, to).partitions > 0
    }

    /// The shortest round trip between two hosts.
    pub(super) fn round_trip_ns(&self, a: HostId, b: HostId) -> u64 {
        self.get(a, b).latency.base_ns + self.get(b, a).latency.base_ns
    }

    /// Latency of the chunk identified by `key`; `None` while the route is blocked.
    pub(super) fn latency(&self, from: HostId, to: HostId, key: Key) -> Option<u64> {
        let route = self.get(from, to);
        (!route.is_blocked()).then(|| route.latency(key))
    }

    /// Latency of the chunk identified by `key`, even if the route is blocked.
    pub(super) fn latency_when_free(&self, from: HostId, to: HostId, key: Key) -> u64 {
        self.get(from, to).latency(key)
    }

    /// Latency of an acknowledgement; `None` while the route is blocked.
    pub(super) fn ack_latency(&self, from: HostId, to: HostId) -> Option<u64> {
        let route = self.get(from, to);
        (!route.is_blocked()).then_some(route.latency.base_ns)
    }
}
