//! Implements the faults of routes, connections and machines.
//!
//! A partition is not reported to either side. When a connection breaks, a prefix of the data in
//! flight arrives, and each side detects the failure later or never. No fault reorders or
//! duplicates data within a connection.

use super::conn::{Conn, Env, Net, SideState};
use super::host_id::HostId;
use super::route::purpose;

/// Each side fails to detect a broken connection with probability 1 / `UNNOTICED_IN`.
const UNNOTICED_IN: u64 = 4;

/// How the end of a process appears to its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Termination {
    /// The kernel closes its connections: written data arrives, then the end of the stream.
    Close,
    /// Peers are not notified, and receive a reset when they send data.
    ResetOnWrite,
    /// Peers are not notified and receive no response.
    PowerLoss,
}

/// A connection that is still silent after a partition, because its sender has backed off.
#[derive(Clone, Copy, Debug)]
pub struct PendingRetransmission {
    pub from: HostId,
    pub to: HostId,
    /// When the route's last partition began, in true time.
    pub partitioned_ns: u64,
    /// When the sender retransmits, in true time.
    pub due_ns: u64,
}

impl Net {
    /// Partitions a route and holds the data in flight.
    pub(super) fn partition(&mut self, env: &mut Env<'_>, from: HostId, to: HostId) {
        let now_ns = env.now_ns;
        let route = self.routes.get_mut(from, to);
        if route.partitions == 0 {
            route.partitioned_since_ns = now_ns;
        }
        route.partitions += 1;
        self.hold(now_ns, from, to);
        self.trace(env, from, to, format_args!("cut"));
    }

    /// Heals one partition of a route, if there is any.
    pub(super) fn heal(&mut self, env: &mut Env<'_>, from: HostId, to: HostId) {
        let route = self.routes.get_mut(from, to);
        if route.partitions == 0 {
            return;
        }
        route.partitions -= 1;
        self.trace(env, from, to, format_args!("heal"));
        self.release(env, from, to);
    }

    /// Holds all traffic on a route.
    pub(super) fn clog(&mut self, env: &mut Env<'_>, from: HostId, to: HostId) {
        let route = self.routes.get_mut(from, to);
        route.clogs += 1;
        self.hold(env.now_ns, from, to);
        self.trace(env, from, to, format_args!("clog"));
    }

    /// Ends one clog. All held data is delivered without a retransmission delay.
    pub(super) fn unclog(&mut self, env: &mut Env<'_>, from: HostId, to: HostId) {
        let route = self.routes.get_mut(from, to);
        if route.clogs == 0 {
            return;
        }
        route.clogs -= 1;
        self.trace(env, from, to, format_args!("unclog"));
        self.release(env, from, to);
    }

    /// Ends every partition, clog, delay, corruption and connection refusal.
    pub(super) fn heal_all(&mut self, env: &mut Env<'_>) {
        let hosts: Vec<HostId> = (0..self.machines.len()).map(HostId::at).collect();
        for &from in &hosts {
            self.machine_mut(from).refusals = 0;
            for &to in &hosts {
                let route = self.routes.get_mut(from, to);
                route.extra_ns = 0;
                route.corrupt_permille = 0;
                route.partitions = route.partitions.min(1);
                route.clogs = route.clogs.min(1);
                self.heal(env, from, to);
                self.unclog(env, from, to);
            }
        }
    }

    fn hold(&mut self, now_ns: u64, from: HostId, to: HostId) {
        for conn in self.conns.iter_mut().flatten() {
            if let Some(side) = conn.side_towards(from, to) {
                let pipe = &mut conn.pipes[side];
                pipe.hold(now_ns);
                if pipe.is_held() && self.routes.is_partitioned(from, to) {
                    pipe.retransmission.record_loss(now_ns);
                }
            }
        }
    }

    fn release(&mut self, env: &mut Env<'_>, from: HostId, to: HostId) {
        if self.routes.is_blocked(from, to) {
            return;
        }
        let routes = &self.routes;
        let timers = env.timers;
        let now_ns = env.now_ns;
        for conn in self.conns.iter_mut().flatten() {
            let Some(side) = conn.side_towards(from, to) else {
                continue;
            };
            let key = conn.pipes[side].key.and(now_ns);
            conn.pipes[side].release(timers, now_ns, |nth| {
                routes.latency_when_free(from, to, key.and(nth))
            });
            // The route also carries acknowledgements of data in the other direction.
            let ack_ns = routes.ack_latency(from, to);
            conn.pipes[1 - side].acknowledge(timers, now_ns, 0, ack_ns);
            for owed in 0..2 {
                if conn.sides[owed].reset_pending {
                    conn.schedule_reset(env, routes, owed);
                }
            }
        }
    }

    pub(super) fn pending_retransmissions(&self, now_ns: u64) -> Vec<PendingRetransmission> {
        let mut pending = Vec::new();
        for conn in self.conns.iter().flatten() {
            for (side, pipe) in conn.pipes.iter().enumerate() {
                let receiver = &conn.sides[1 - side];
                if let Some(due_ns) = pipe.pending_retransmission_ns(now_ns)
                    && receiver.state == SideState::Open
                {
                    let from = conn.sides[side].host;
                    let to = receiver.host;
                    pending.push(PendingRetransmission {
                        from,
                        to,
                        partitioned_ns: self.routes.get(from, to).partitioned_since_ns,
                        due_ns,
                    });
                }
            }
        }
        pending
    }

    /// Changes the sum of the delays on a route.
    pub(super) fn delay(
        &mut self,
        env: &mut Env<'_>,
        from: HostId,
        to: HostId,
        extra_ns: u64,
        begins: bool,
    ) {
        let route = self.routes.get_mut(from, to);
        route.extra_ns = if begins {
            route.extra_ns.saturating_add(extra_ns)
        } else {
            route.extra_ns.saturating_sub(extra_ns)
        };
        let sum_ns = route.extra_ns;
        self.trace(env, from, to, format_args!("delay {sum_ns} ns"));
    }

    pub(super) fn corrupt(&mut self, env: &mut Env<'_>, from: HostId, to: HostId, permille: u64) {
        self.routes.get_mut(from, to).corrupt_permille = permille;
        self.trace(env, from, to, format_args!("corrupt {permille} permille"));
    }

    /// Breaks the connections between two hosts, and returns their number.
    pub(super) fn break_between(&mut self, env: &mut Env<'_>, a: HostId, b: HostId) -> usize {
        let notice_ns = self.config.notice_ns_max;
        let mut broken = 0;
        for conn in self.conns.iter_mut().flatten() {
            if !conn.is_between(a, b) || conn.sides.iter().any(|side| side.state != SideState::Open)
            {
                continue;
            }
            broken += 1;
            for side in 0..2 {
                let key = conn.pipes[side].key.and(env.now_ns);
                let keep = key
                    .and(purpose::PREFIX)
                    .upto(conn.pipes[side].unread() as u64);
                conn.pipes[side].sever(keep as usize);
                let notices = key.and(purpose::NOTICE);
                if notices.below(UNNOTICED_IN) > 0 {
                    let at_ns = env.now_ns + notices.and(1).upto(notice_ns);
                    conn.breaks_at(env, side, at_ns);
                }
            }
        }
        self.trace(env, a, b, format_args!("break {broken} connections"));
        broken
    }

    /// Creates half-open connections: `closing_end` drops its connections to `other`, which is not
    /// notified. Returns the number of connections.
    pub(super) fn make_half_open(
        &mut self,
        env: &mut Env<'_>,
        closing_end: HostId,
        other: HostId,
    ) -> usize {
        let mut forgotten = 0;
        for conn in self.conns.iter_mut().flatten() {
            if !conn.is_between(closing_end, other)
                || conn.sides.iter().any(|side| side.state != SideState::Open)
            {
                continue;
            }
            let Some(side) = conn.side_on(closing_end) else {
                continue;
            };
            forgotten += 1;
            conn.is_silent = self.config.silent_half_open;
            conn.pipes[1 - side].sever(0);
            let unread = conn.pipes[side].unread();
            conn.pipes[side].sever(unread);
            conn.breaks_at(env, side, env.now_ns);
        }
        let event = format_args!("forget {forgotten} connections");
        self.trace(env, closing_end, other, event);
        forgotten
    }

    /// Begins or ends a fault that refuses connections to a host.
    pub(super) fn refuse(&mut self, env: &mut Env<'_>, host: HostId, begins: bool) {
        let machine = self.machine_mut(host);
        machine.refusals = if begins {
            machine.refusals + 1
        } else {
            machine.refusals.saturating_sub(1)
        };
        let refusals = machine.refusals;
        self.trace(env, host, host, format_args!("refuse {refusals}"));
    }

    pub(super) fn host_died(&mut self, env: &mut Env<'_>, host: HostId, termination: Termination) {
        let machine = self.machine_mut(host);
        machine.up = false;
        if termination == Termination::PowerLoss {
            machine.powered = false;
        }
        self.forget_listeners(host);
        for slot in 0..self.conns.len() {
            let Some(conn) = &mut self.conns[slot] else {
                continue;
            };
            for side in 0..2 {
                if conn.sides[side].host == host {
                    conn.side_died(env, &self.routes, side, termination);
                }
            }
            self.free_if_done(slot);
        }
    }

    /// Marks a host as running, and returns the id of its new process. A rebooted machine has no
    /// record of its old connections, so a peer that awaits an acknowledgement receives a reset
    /// when it retransmits.
    pub(super) fn host_started(&mut self, env: &mut Env<'_>, host: HostId) -> u64 {
        let machine = self.machine_mut(host);
        let was_powered = machine.powered;
        machine.powered = true;
        machine.up = true;
        machine.pid += 1;
        let pid = machine.pid;
        if was_powered {
            return pid;
        }
        for conn in self.conns.iter_mut().flatten() {
            for side in 0..2 {
                let far = &conn.sides[1 - side];
                let lost = far.host == host && far.state == SideState::Lost;
                if lost
                    && conn.sides[side].state == SideState::Open
                    && conn.pipes[side].awaits_ack()
                {
                    conn.schedule_reset(env, &self.routes, side);
                }
            }
        }
        pid
    }

    fn trace(&self, env: &mut Env<'_>, from: HostId, to: HostId, what: std::fmt::Arguments<'_>) {
        env.trace.link(env.now_ns, from.0, to.0, what);
    }
}

impl Conn {
    /// Returns the side that writes from host `from` to host `to`, or `None` if the connection is
    /// not between these hosts.
    fn side_towards(&self, from: HostId, to: HostId) -> Option<usize> {
        (0..2).find(|side| self.sides[*side].host == from && self.sides[1 - side].host == to)
    }

    fn side_died(
        &mut self,
        env: &mut Env<'_>,
        routes: &super::route::Routes,
        side: usize,
        termination: Termination,
    ) {
        if self.sides[side].state != SideState::Open {
            if self.sides[side].state == SideState::Dead && termination == Termination::PowerLoss {
                self.sides[side].state = SideState::Lost;
            }
            return;
        }
        self.pipes[1 - side].reader.forget();
        self.pipes[side].writer.forget();
        match termination {
            Termination::Close => {
                self.shut(env, routes, side);
                self.sides[side].state = SideState::Dead;
                if self.pipes[1 - side].holds_bytes() {
                    self.schedule_reset(env, routes, 1 - side);
                }
            }
            Termination::ResetOnWrite => self.sides[side].state = SideState::Dead,
            Termination::PowerLoss => {
                self.sides[side].state = SideState::Lost;
                let arrived = self.pipes[side].arrived(env.now_ns);
                let missing = self.pipes[side].unread() - arrived;
                let key = self.pipes[side].key.and(env.now_ns);
                let more = key.and(purpose::PREFIX).upto(missing as u64);
                self.pipes[side].sever(arrived + more as usize);
            }
        }
    }
}
