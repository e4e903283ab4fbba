//! Listeners, and how connections are established.
//!
//! Whether a connection is accepted is decided when the request arrives, not when it is sent.
//! Requests are numbered separately for each pair of source and destination host, so the random
//! choices for a connection do not depend on other hosts.

use super::conn::{Conn, ConnRef, Env, Half, Net};
use super::host_id::HostId;
use super::timers::{NEVER, Waiter};
use gamekeeper_io::simulated::Key;
use gamekeeper_reports::rundir::TraceKind;
use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::task::{Context, Poll};

/// Maximum number of connections that wait for `accept` on one listener.
const BACKLOG_MAX: usize = 128;

/// A connection in an accept queue.
#[derive(Debug)]
struct Incoming {
    /// The time from which the connection can be accepted.
    ready_ns: u64,
    conn: ConnRef,
    from: SocketAddr,
}

/// A listener with the connections that wait for `accept`.
pub(super) struct Backlog {
    serial: u64,
    waiting: VecDeque<Incoming>,
    waiter: Waiter,
}

/// The result of a connection request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DialResult {
    /// The connection is established. The dialling side is notified at this time.
    Connected(ConnRef, u64),
    /// The connection is refused. The dialling side is notified at this time.
    Refused(u64),
    Lost,
}

/// A connection request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Dial {
    pub(super) from: HostId,
    pub(super) pid: u64,
    pub(super) to: HostId,
    pub(super) port: u16,
    pub(super) from_addr: SocketAddr,
    pub(super) key: Key,
}

impl Net {
    /// Opens a listener. Port 0 selects a free port.
    pub(super) fn listen(&mut self, host: HostId, port: u16) -> io::Result<(u16, u64)> {
        let port = match port {
            0 => self.free_port(host),
            port => port,
        };
        if self.listeners.contains_key(&(host, port)) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let serial = self.serial();
        let backlog = Backlog {
            serial,
            waiting: VecDeque::new(),
            waiter: Waiter::default(),
        };
        self.listeners.insert((host, port), backlog);
        Ok((port, serial))
    }

    fn free_port(&mut self, host: HostId) -> u16 {
        loop {
            let port = self.machine_mut(host).take_port();
            if !self.listeners.contains_key(&(host, port)) {
                return port;
            }
        }
    }

    /// Closes a listener and resets the connections that it has not accepted.
    pub(super) fn unlisten(&mut self, env: &mut Env<'_>, host: HostId, port: u16, serial: u64) {
        let ours = self.listeners.get(&(host, port));
        if ours.is_none_or(|backlog| backlog.serial != serial) {
            return;
        }
        let backlog = self.listeners.remove(&(host, port));
        for Incoming { conn, .. } in backlog.into_iter().flat_map(|backlog| backlog.waiting) {
            self.drop_half(env, conn, Half::Read);
            self.drop_half(env, conn, Half::Write);
        }
    }

    pub(super) fn forget_listeners(&mut self, host: HostId) {
        self.listeners.retain(|(at, _), _| *at != host);
    }

    pub(super) fn poll_accept(
        &mut self,
        env: &mut Env<'_>,
        host: HostId,
        port: u16,
        serial: u64,
        cx: &mut Context<'_>,
    ) -> Poll<(ConnRef, SocketAddr)> {
        let Some(backlog) = self
            .listeners
            .get_mut(&(host, port))
            .filter(|backlog| backlog.serial == serial)
        else {
            return Poll::Pending;
        };
        let is_ready = |first: &mut Incoming| first.ready_ns <= env.now_ns;
        if let Some(Incoming { conn, from, .. }) = backlog.waiting.pop_front_if(is_ready) {
            return Poll::Ready((conn, from));
        }
        let at_ns = backlog
            .waiting
            .front()
            .map_or(NEVER, |first| first.ready_ns);
        backlog.waiter.wait(env.timers, cx, env.now_ns, at_ns);
        Poll::Pending
    }

    pub(super) fn count_dial(&mut self, from: HostId, to: HostId) -> Key {
        let route = self.routes.get_mut(from, to);
        route.dials += 1;
        let nth = route.dials;
        self.key
            .and(from.index() as u64)
            .and(to.index() as u64)
            .and(nth)
    }

    pub(super) fn dial(&mut self, from: HostId, from_ip: IpAddr, to: HostId, port: u16) -> Dial {
        let key = self.count_dial(from, to);
        let machine = self.machine_mut(from);
        Dial {
            from,
            pid: machine.pid,
            to,
            port,
            from_addr: SocketAddr::new(from_ip, machine.take_port()),
            key,
        }
    }

    /// Handles the arrival of a connection request at its destination.
    pub(super) fn arrive(&mut self, env: &mut Env<'_>, dial: &Dial) -> DialResult {
        let now_ns = env.now_ns;
        let there = *self.machine(dial.to);
        let back = self.routes.latency(dial.to, dial.from, dial.key.and(2));
        let Some(back_ns) = back else {
            return DialResult::Lost;
        };
        if self.routes.is_blocked(dial.from, dial.to) || !there.powered {
            return DialResult::Lost;
        }
        let at_ns = now_ns + back_ns;
        let numbers = [dial.to.index() as u64, dial.port.into(), at_ns];
        let listening = self.listeners.contains_key(&(dial.to, dial.port));
        if !listening || there.refusals > 0 {
            env.trace
                .numbers(now_ns, dial.from.0, TraceKind::Refuse, numbers);
            return DialResult::Refused(at_ns);
        }
        let conn = self.connect(dial, there.pid);
        let backlog = self
            .listeners
            .get_mut(&(dial.to, dial.port))
            .expect("the listener exists");
        if backlog.waiting.len() >= BACKLOG_MAX {
            self.remove(conn.slot);
            return DialResult::Lost;
        }
        let accepted = ConnRef { side: 1, ..conn };
        // Latencies differ, so a later request may be ready earlier.
        let place = backlog
            .waiting
            .partition_point(|other| other.ready_ns <= at_ns);
        backlog.waiting.insert(
            place,
            Incoming {
                ready_ns: at_ns,
                conn: accepted,
                from: dial.from_addr,
            },
        );
        backlog.waiter.wake_at(env.timers, now_ns, at_ns);
        env.trace
            .numbers(now_ns, dial.from.0, TraceKind::Connect, numbers);
        DialResult::Connected(conn, at_ns)
    }

    fn connect(&mut self, dial: &Dial, pid_there: u64) -> ConnRef {
        let serial = self.serial();
        let round_trip_ns = self.routes.round_trip_ns(dial.from, dial.to);
        let conn = Conn::new(serial, dial, pid_there, &self.config, round_trip_ns);
        let slot = self.insert(conn);
        ConnRef {
            slot,
            serial,
            side: 0,
        }
    }
}
