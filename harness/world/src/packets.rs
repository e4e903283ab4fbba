//! Access to routes, timers and the trace for a simulated kernel that carries its own packets.

use super::conn::corrupted;
use super::host_id::HostId;
use super::hosts::World;
use super::route::{NetConfig, Route, purpose};
use gamekeeper_io::simulated::Key;
use gamekeeper_reports::rundir::TraceKind;
use std::fmt;
use std::task::Waker;

/// The state of a route and of its two machines at one time.
pub struct RouteView {
    route: Route,
    pub is_sender_powered: bool,
    pub is_receiver_powered: bool,
    /// Whether a fault makes the receiver reject new connections.
    pub is_refusing: bool,
}

impl RouteView {
    pub fn is_partitioned(&self) -> bool {
        self.route.partitions > 0
    }

    pub fn is_clogged(&self) -> bool {
        self.route.clogs > 0
    }

    /// The latency of the packet that `key` identifies.
    pub fn latency_ns(&self, key: Key) -> u64 {
        self.route.latency(key)
    }

    pub fn least_latency_ns(&self) -> u64 {
        self.route.latency.base_ns
    }

    /// Flips a bit if a fault hits the packet that `key` identifies.
    pub fn corrupt(&self, data: &mut Vec<u8>, key: Key) {
        if !data.is_empty()
            && key
                .and(purpose::CORRUPT)
                .chance(self.route.corrupt_permille)
        {
            *data = corrupted(data, key);
        }
    }
}

impl World {
    pub fn net_config(&self) -> &NetConfig {
        &self.inner.config.network
    }

    pub fn route(&self, from: HostId, to: HostId) -> RouteView {
        self.inner.with(|state, _| RouteView {
            route: *state.net.routes.get(from, to),
            is_sender_powered: state.net.machine(from).powered,
            is_receiver_powered: state.net.machine(to).powered,
            is_refusing: state.net.machine(to).refusals > 0,
        })
    }

    /// Counts a connection request, and returns the prefix of the connection's random keys.
    pub fn count_dial(&self, from: HostId, to: HostId) -> Key {
        self.inner.with(|state, _| state.net.count_dial(from, to))
    }

    /// Wakes a task at a point in true time.
    pub fn wake_at(&self, at_ns: u64, waker: &Waker) {
        self.inner.timers.wake_at(at_ns, waker);
    }

    /// Adds an event to the trace, and thus to the fingerprint.
    pub fn record(&self, host: HostId, kind: TraceKind, numbers: [u64; 3]) {
        self.inner
            .with(|_, env| env.trace.numbers(env.now_ns, host.0, kind, numbers));
    }

    /// Like [`Self::record`], for a fault between two hosts.
    pub fn record_link(&self, from: HostId, to: HostId, what: fmt::Arguments<'_>) {
        self.inner
            .with(|_, env| env.trace.link(env.now_ns, from.0, to.0, what));
    }
}
