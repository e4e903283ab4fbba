//! Network and clock faults.
//!
//! Overlapping faults accumulate: each partition, clog, delay and connection refusal must be ended
//! by its own call. A route is the path *from* one host *to* another; the opposite direction is a
//! separate route.

use super::conn::{Env, Net};
use super::disk::Directory;
use super::disk::control::DiskControl;
use super::host_id::HostId;
use super::hosts::World;
use super::latency::LatencyModel;
use super::net_faults::PendingRetransmission;
use gamekeeper_reports::rundir::TraceKind;

impl World {
    fn net<T>(&self, act: impl FnOnce(&mut Net, &mut Env<'_>) -> T) -> T {
        self.inner.with(|state, env| act(&mut state.net, env))
    }

    pub fn set_latency(&self, from: HostId, to: HostId, latency: LatencyModel) {
        self.net(|net, _| net.routes.get_mut(from, to).latency = latency);
    }

    /// Limits the bandwidth of each connection on a route; 0 removes the limit. Connections do not
    /// compete with each other.
    pub fn set_bandwidth(&self, from: HostId, to: HostId, bytes_per_s: u64) {
        self.net(|net, _| net.routes.get_mut(from, to).bytes_per_s = bytes_per_s.try_into().ok());
    }

    /// Partitions a route without notifying either host. Data in flight is held until the sender's
    /// first [retransmission](crate::Backoff) after the last partition has healed.
    pub fn partition(&self, from: HostId, to: HostId) {
        assert!(from != to, "{from:?} cannot be partitioned from itself");
        self.net(|net, env| net.partition(env, from, to));
    }

    pub fn partition_both(&self, a: HostId, b: HostId) {
        self.partition(a, b);
        self.partition(b, a);
    }

    /// Heals one partition of a route.
    pub fn heal(&self, from: HostId, to: HostId) {
        self.net(|net, env| net.heal(env, from, to));
    }

    /// Heals one partition in each direction.
    pub fn heal_both(&self, a: HostId, b: HostId) {
        self.heal(a, b);
        self.heal(b, a);
    }

    /// Partitions a host from the hosts in `from`, in both directions.
    pub fn isolate(&self, host: HostId, from: &[HostId]) {
        for &other in from.iter().filter(|other| **other != host) {
            self.partition_both(host, other);
        }
    }

    /// Ends one [`World::isolate`].
    pub fn rejoin(&self, host: HostId, with: &[HostId]) {
        for &other in with.iter().filter(|other| **other != host) {
            self.heal_both(host, other);
        }
    }

    /// The retransmissions for which a process still waits, although their partitions have healed.
    pub fn pending_retransmissions(&self) -> Vec<PendingRetransmission> {
        self.net(|net, env| net.pending_retransmissions(env.now_ns))
    }

    /// Holds all traffic on a route.
    pub fn clog(&self, from: HostId, to: HostId) {
        assert!(
            from != to,
            "the route from {from:?} to itself cannot be clogged"
        );
        self.net(|net, env| net.clog(env, from, to));
    }

    /// Ends one clog. All held data is delivered without a retransmission delay.
    pub fn unclog(&self, from: HostId, to: HostId) {
        self.net(|net, env| net.unclog(env, from, to));
    }

    /// Delays all traffic on a route by up to `extra_ns`.
    pub fn delay(&self, from: HostId, to: HostId, extra_ns: u64) {
        self.net(|net, env| net.delay(env, from, to, extra_ns, true));
    }

    /// Ends one [`World::delay`].
    pub fn undelay(&self, from: HostId, to: HostId, extra_ns: u64) {
        self.net(|net, env| net.delay(env, from, to, extra_ns, false));
    }

    /// Flips a bit in each chunk with probability `permille` / 1000; 0 ends the fault. Only
    /// connections to corruptible ports are affected.
    pub fn corrupt(&self, from: HostId, to: HostId, permille: u64) {
        self.net(|net, env| net.corrupt(env, from, to, permille));
    }

    /// Breaks every connection between two hosts, and returns their number. A prefix of the data in
    /// flight arrives, possibly ending in the middle of a frame. Each side detects the failure
    /// after a delay, or only through its own timeout.
    pub fn break_connections(&self, a: HostId, b: HostId) -> usize {
        self.net(|net, env| net.break_between(env, a, b))
    }

    /// Creates half-open connections: `closing_end` loses its connections to `other`, which is not
    /// notified. It receives a reset when it sends data, unless the network has
    /// [`silent_half_open`](super::NetConfig::silent_half_open). Returns the number of connections.
    pub fn make_half_open(&self, closing_end: HostId, other: HostId) -> usize {
        self.net(|net, env| net.make_half_open(env, closing_end, other))
    }

    /// Refuses new connections to a host, even if a process is listening.
    pub fn refuse_connects(&self, host: HostId) {
        self.net(|net, env| net.refuse(env, host, true));
    }

    /// Ends one [`World::refuse_connects`].
    pub fn allow_connects(&self, host: HostId) {
        self.net(|net, env| net.refuse(env, host, false));
    }

    /// Ends all route faults.
    pub fn heal_network(&self) {
        self.net(Net::heal_all);
    }

    /// The number of connection attempts from one host to another.
    pub fn dials(&self, from: HostId, to: HostId) -> u64 {
        self.net(|net, _| net.routes.get_mut(from, to).dials)
    }

    /// Samples the latency of a datagram. Returns `None` if the route is blocked.
    pub fn datagram_latency_ns(&self, from: HostId, to: HostId, random: u64) -> Option<u64> {
        self.net(|net, _| net.routes.latency(from, to, net.key.and(random)))
    }

    /// Number of connections, including half-open ones.
    pub fn connections(&self) -> usize {
        self.net(|net, _| net.open())
    }

    /// Sets the drift of a host's clocks, in parts per million. Timers that are already armed may
    /// fire late.
    pub fn set_drift(&self, host: HostId, ppm: i64) {
        self.inner.with(|state, env| {
            let clock = &mut state.host_mut(host).clock;
            clock.set_drift(env.now_ns, ppm);
            let text = format_args!("drift {ppm} ppm");
            env.trace.hash(env.now_ns, host.0, TraceKind::Clock, text);
            env.trace
                .log_line(env.now_ns, host.0, TraceKind::Adjust, text);
        });
    }

    pub fn jump_wall(&self, host: HostId, by_ms: i64) {
        self.inner.with(|state, env| {
            state.host_mut(host).clock.jump_wall(by_ms);
            let text = format_args!("wall jumps {by_ms} ms");
            env.trace.text(env.now_ns, host.0, TraceKind::Clock, text);
        });
    }

    /// Ends the drift of a host's clocks, and corrects its wall clock. Returns false if neither
    /// was necessary.
    pub fn synchronize_clock(&self, host: HostId) -> bool {
        let clock = self.inner.with(|state, _| state.host_mut(host).clock);
        let by_ms = clock.correction_ms(self.now_ns());
        if clock.has_drift() {
            self.set_drift(host, 0);
        }
        if by_ms != 0 {
            self.jump_wall(host, by_ms);
        }
        clock.has_drift() || by_ms != 0
    }

    pub fn disk(&self, host: HostId) -> DiskControl {
        DiskControl {
            world: self.clone(),
            host,
            is_passive: false,
        }
    }

    /// Calls `act` with the first directory that a host opened, if there is one.
    pub(super) fn with_directory<T>(
        &self,
        host: HostId,
        act: impl FnOnce(&mut Directory, &mut Env<'_>) -> T,
    ) -> Option<T> {
        self.inner.with(|state, env| {
            let directory = state
                .directories
                .iter_mut()
                .find(|directory| directory.host == host)?;
            Some(act(directory, env))
        })
    }
}
