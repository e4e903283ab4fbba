//! All connections and listeners of a simulation.
//!
//! A connection has two sides and two pipes. A side ends when its process closes it or dies. The
//! peer detects this only by reading the end of the stream, or by receiving a reset, which the process
//! has requested or the peer's data has provoked. Partitions are not reported to either side.
//!
//! A reference identifies a connection by slot and serial number, so it never refers to a later
//! connection in the same slot. Only the current process of a host can use its connections. A
//! connection is freed when both sides have ended.

use super::backoff::Backoff;
use super::dial::{Backlog, Dial};
use super::host_id::HostId;
use super::pipe::{Pipe, ReadResult};
use super::route::{NetConfig, Routes, purpose};
use super::timers::{NEVER, Timers};
use crate::trace::Trace;
use gamekeeper_io::simulated::Key;
use gamekeeper_reports::rundir::TraceKind;
use std::collections::BTreeMap;
use std::io;
use std::task::{Context, Poll};
use tokio::io::ReadBuf;

/// What happens to data that is written to a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum WriteEffect {
    /// The data is delivered.
    Delivered,
    /// The data is lost, and the sender receives a reset after a round trip.
    Reset,
    Lost,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SideState {
    /// In use by its process.
    Open,
    /// Closed by its process.
    Closed,
    /// The process is dead, and the machine responds with resets.
    Dead,
    /// The machine has lost power and does not respond. After a restart it responds with resets.
    Lost,
}

pub(super) struct Side {
    pub(super) host: HostId,
    pid: u64,
    has_read: bool,
    has_write: bool,
    /// The close of this side resets the connection.
    must_reset: bool,
    pub(super) state: SideState,
    /// The time at which this side detects that the connection is broken.
    pub(super) broken_ns: u64,
    /// A reset is delivered as soon as both routes are unblocked.
    pub(super) reset_pending: bool,
}

impl Side {
    fn new(host: HostId, pid: u64) -> Side {
        Side {
            host,
            pid,
            has_read: true,
            has_write: true,
            must_reset: false,
            state: SideState::Open,
            broken_ns: NEVER,
            reset_pending: false,
        }
    }
}

/// A connection. Side 0 dialled it and side 1 accepted it. Pipe `i` carries what side `i` writes.
pub(super) struct Conn {
    pub(super) serial: u64,
    pub(super) sides: [Side; 2],
    pub(super) pipes: [Pipe; 2],
    /// The port that was dialled.
    port: u16,
    /// The connection is half-open, and a firewall drops its packets.
    pub(super) is_silent: bool,
}

/// A process's reference to its side of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ConnRef {
    pub(super) slot: usize,
    pub(super) serial: u64,
    pub(super) side: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Half {
    Read,
    Write,
}

/// The network state of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Machine {
    pub(super) pid: u64,
    pub(super) up: bool,
    pub(super) powered: bool,
    /// Number of active faults that refuse new connections.
    pub(super) refusals: u32,
    next_port: u16,
}

impl Machine {
    fn new() -> Machine {
        Machine {
            next_port: 32_768,
            ..Machine::default()
        }
    }

    /// True if `pid` is the running process of this host.
    pub(super) fn runs(&self, pid: u64) -> bool {
        self.up && self.pid == pid
    }

    pub(super) fn take_port(&mut self) -> u16 {
        let port = self.next_port;
        self.next_port = if port == u16::MAX { 32_768 } else { port + 1 };
        port
    }
}

/// What every operation needs: time, timers and the trace.
pub(super) struct Env<'a> {
    pub(super) timers: &'a Timers,
    pub(super) now_ns: u64,
    pub(super) trace: &'a mut Trace,
}

pub(super) struct Net {
    pub(super) config: NetConfig,
    pub(super) key: Key,
    pub(super) machines: Vec<Machine>,
    pub(super) routes: Routes,
    pub(super) conns: Vec<Option<Conn>>,
    free: Vec<usize>,
    pub(super) listeners: BTreeMap<(HostId, u16), Backlog>,
    serials: u64,
}

/// An open connection, and the parts of the network that its operations read.
struct Usable<'a> {
    conn: &'a mut Conn,
    routes: &'a Routes,
    machines: &'a [Machine],
}

impl Net {
    pub(super) fn new(config: NetConfig, key: Key) -> Net {
        assert!(
            config.window_bytes > 0,
            "the window must be at least one byte"
        );
        Net {
            config,
            key,
            machines: Vec::new(),
            routes: Routes::new(&config),
            conns: Vec::new(),
            free: Vec::new(),
            listeners: BTreeMap::new(),
            serials: 0,
        }
    }

    pub(super) fn add_host(&mut self) {
        self.machines.push(Machine::new());
        self.routes.add_host();
    }

    pub(super) fn machine(&self, host: HostId) -> &Machine {
        &self.machines[host.index()]
    }

    pub(super) fn machine_mut(&mut self, host: HostId) -> &mut Machine {
        &mut self.machines[host.index()]
    }

    pub(super) fn serial(&mut self) -> u64 {
        self.serials += 1;
        self.serials
    }

    /// The number of connections that have not been freed.
    pub(super) fn open(&self) -> usize {
        self.conns.len() - self.free.len()
    }

    /// Returns the connection if the process that holds the reference is still running.
    fn usable(&mut self, me: ConnRef) -> Option<Usable<'_>> {
        let conn = self.conns.get_mut(me.slot)?.as_mut()?;
        let side = &conn.sides[me.side];
        let runs = conn.serial == me.serial
            && side.state == SideState::Open
            && self.machines[side.host.index()].runs(side.pid);
        runs.then_some(Usable {
            conn,
            routes: &self.routes,
            machines: &self.machines,
        })
    }

    pub(super) fn poll_read(
        &mut self,
        env: &mut Env<'_>,
        me: ConnRef,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let now_ns = env.now_ns;
        let Some(Usable { conn, routes, .. }) = self.usable(me) else {
            return Poll::Pending;
        };
        if into.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        let here = conn.sides[me.side].host;
        let there = conn.sides[1 - me.side].host;
        let broken_ns = conn.sides[me.side].broken_ns;
        let serial = conn.serial;
        let pipe = &mut conn.pipes[1 - me.side];
        match pipe.take(now_ns, into) {
            ReadResult::Bytes(count) => {
                let back_ns = routes.ack_latency(here, there);
                pipe.acknowledge(env.timers, now_ns, count, back_ns);
                let numbers = [serial, me.side as u64, count as u64];
                env.trace
                    .numbers(now_ns, here.0, TraceKind::Receive, numbers);
                Poll::Ready(Ok(()))
            }
            ReadResult::End => Poll::Ready(Ok(())),
            ReadResult::Nothing(_) if broken_ns <= now_ns => {
                Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
            }
            ReadResult::Nothing(next_ns) => {
                let at_ns = next_ns.min(broken_ns);
                pipe.reader.wait(env.timers, cx, now_ns, at_ns);
                Poll::Pending
            }
        }
    }

    pub(super) fn poll_write(
        &mut self,
        env: &mut Env<'_>,
        me: ConnRef,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let now_ns = env.now_ns;
        let config = self.config;
        let Some(Usable {
            conn,
            routes,
            machines,
        }) = self.usable(me)
        else {
            return Poll::Pending;
        };
        let broken_ns = conn.sides[me.side].broken_ns;
        if broken_ns <= now_ns {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        if conn.pipes[me.side].is_shut() {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if data.is_empty() {
            return Poll::Ready(Ok(0));
        }
        let effect = conn.effect(me.side, now_ns, machines);
        let pipe = &mut conn.pipes[me.side];
        let count = accepted(pipe, &config, data.len());
        if count == 0 {
            pipe.writer.wait(env.timers, cx, now_ns, broken_ns);
            return Poll::Pending;
        }
        match effect {
            WriteEffect::Delivered => conn.send(env, routes, &config, me.side, &data[..count]),
            WriteEffect::Reset => {
                pipe.discard(count);
                conn.schedule_reset(env, routes, me.side);
            }
            WriteEffect::Lost => {
                pipe.discard(count);
                pipe.retransmission.record_loss(now_ns);
            }
        }
        Poll::Ready(Ok(count))
    }

    pub(super) fn shut(&mut self, env: &mut Env<'_>, me: ConnRef) {
        if let Some(Usable { conn, routes, .. }) = self.usable(me) {
            conn.shut(env, routes, me.side);
        }
    }

    /// True if written data has not arrived yet, and this side still retransmits it.
    pub(super) fn is_sending(&mut self, env: &Env<'_>, me: ConnRef) -> bool {
        self.usable(me).is_some_and(|Usable { conn, .. }| {
            let pipe = &conn.pipes[me.side];
            env.now_ns < conn.sides[me.side].broken_ns && pipe.arrived(env.now_ns) < pipe.unread()
        })
    }

    pub(super) fn reset_on_close(&mut self, me: ConnRef) {
        if let Some(Usable { conn, .. }) = self.usable(me) {
            conn.sides[me.side].must_reset = true;
        }
    }

    pub(super) fn drop_half(&mut self, env: &mut Env<'_>, me: ConnRef, half: Half) {
        let Some(Usable { conn, routes, .. }) = self.usable(me) else {
            return;
        };
        match half {
            Half::Read => {
                conn.sides[me.side].has_read = false;
                conn.pipes[1 - me.side].reader.forget();
            }
            Half::Write => {
                conn.sides[me.side].has_write = false;
                conn.pipes[me.side].writer.forget();
                conn.shut(env, routes, me.side);
            }
        }
        let side = &mut conn.sides[me.side];
        if !side.has_read && !side.has_write {
            side.state = SideState::Closed;
            let host = side.host;
            let numbers = [conn.serial, me.side as u64, 0];
            env.trace
                .numbers(env.now_ns, host.0, TraceKind::Close, numbers);
            if conn.sides[me.side].must_reset {
                conn.reset(env, routes, me.side);
            }
            if conn.pipes[1 - me.side].holds_bytes() {
                conn.schedule_reset(env, routes, 1 - me.side);
            }
            self.free_if_done(me.slot);
        }
    }

    pub(super) fn insert(&mut self, conn: Conn) -> usize {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.conns.push(None);
            self.conns.len() - 1
        });
        self.conns[slot] = Some(conn);
        slot
    }

    pub(super) fn remove(&mut self, slot: usize) {
        self.conns[slot] = None;
        self.free.push(slot);
    }

    /// Frees a connection when both sides have ended.
    pub(super) fn free_if_done(&mut self, slot: usize) {
        let done = |conn: &Conn| conn.sides.iter().all(|side| side.state != SideState::Open);
        if self.conns[slot].as_ref().is_some_and(done) {
            self.remove(slot);
        }
    }

    /// Breaks the reference cycle between wakers, tasks and the world.
    pub(super) fn clear(&mut self) {
        self.listeners.clear();
        self.conns.clear();
        self.free.clear();
    }
}

/// How many of `len` bytes a write accepts.
fn accepted(pipe: &Pipe, config: &NetConfig, len: usize) -> usize {
    let fits = pipe.free_capacity().min(len);
    let key = pipe.key.and(purpose::SHORT).and(pipe.chunks);
    if fits > 1 && key.chance(config.short_write_permille) {
        1 + key.and(1).below(fits as u64 - 1) as usize
    } else {
        fits
    }
}

impl Conn {
    pub(super) fn new(
        serial: u64,
        dial: &Dial,
        pid_there: u64,
        config: &NetConfig,
        round_trip_ns: u64,
    ) -> Conn {
        let open_pipe = |key: Key| {
            let mut backoff = Backoff::new(round_trip_ns, key.and(purpose::RETRANSMIT));
            if config.capped_port == Some(dial.port) {
                backoff = backoff.capped();
            }
            Pipe::new(key, config.window_bytes as usize, backoff)
        };
        Conn {
            serial,
            sides: [
                Side::new(dial.from, dial.pid),
                Side::new(dial.to, pid_there),
            ],
            pipes: [3, 4].map(|way| open_pipe(dial.key.and(way))),
            port: dial.port,
            is_silent: false,
        }
    }

    pub(super) fn is_between(&self, a: HostId, b: HostId) -> bool {
        let hosts = [self.sides[0].host, self.sides[1].host];
        hosts == [a, b] || hosts == [b, a]
    }

    /// The side on this host; 0 if the host is connected to itself.
    pub(super) fn side_on(&self, host: HostId) -> Option<usize> {
        self.sides.iter().position(|side| side.host == host)
    }

    /// Determines what happens to data written by `side`.
    fn effect(&self, side: usize, now_ns: u64, machines: &[Machine]) -> WriteEffect {
        let far = &self.sides[1 - side];
        if self.pipes[side].is_severed() {
            let knows = far.broken_ns <= now_ns || far.state != SideState::Open;
            return if knows && !self.is_silent {
                WriteEffect::Reset
            } else {
                WriteEffect::Lost
            };
        }
        match far.state {
            SideState::Open => WriteEffect::Delivered,
            SideState::Closed | SideState::Dead => WriteEffect::Reset,
            SideState::Lost if machines[far.host.index()].powered => WriteEffect::Reset,
            SideState::Lost => WriteEffect::Lost,
        }
    }

    fn send(
        &mut self,
        env: &mut Env<'_>,
        routes: &Routes,
        config: &NetConfig,
        side: usize,
        data: &[u8],
    ) {
        let here = self.sides[side].host;
        let there = self.sides[1 - side].host;
        let pipe = &mut self.pipes[side];
        let key = pipe.key.and(pipe.chunks);
        let latency_ns = routes.latency(here, there, key);
        pipe.bytes_per_s = routes.get(here, there).bytes_per_s;
        let (first, last) = config.corruptible_ports;
        let corrupt = if (first..=last).contains(&self.port) {
            routes.get(here, there).corrupt_permille
        } else {
            0
        };
        let due_ns = if key.and(purpose::CORRUPT).chance(corrupt) {
            pipe.push(&corrupted(data, key), env.now_ns, latency_ns)
        } else {
            pipe.push(data, env.now_ns, latency_ns)
        };
        if pipe.is_held() && routes.is_partitioned(here, there) {
            pipe.retransmission.record_loss(env.now_ns);
        }
        pipe.reader.wake_at(env.timers, env.now_ns, due_ns);
        let numbers = [self.serial, data.len() as u64, due_ns];
        env.trace
            .numbers(env.now_ns, here.0, TraceKind::Send, numbers);
    }

    pub(super) fn shut(&mut self, env: &mut Env<'_>, routes: &Routes, side: usize) {
        let here = self.sides[side].host;
        let there = self.sides[1 - side].host;
        let pipe = &mut self.pipes[side];
        let key = pipe.key.and(purpose::FIN);
        let latency_ns = routes.latency(here, there, key);
        let due_ns = pipe.shut(env.now_ns, latency_ns);
        if pipe.is_held() && routes.is_partitioned(here, there) {
            pipe.retransmission.record_loss(env.now_ns);
        }
        pipe.reader.wake_at(env.timers, env.now_ns, due_ns);
    }

    /// Discards what `side` has not transmitted, and sends one reset. A blocked route or a broken
    /// connection loses that reset, so the peer learns nothing until it sends data.
    fn reset(&mut self, env: &mut Env<'_>, routes: &Routes, side: usize) {
        let here = self.sides[side].host;
        let there = self.sides[1 - side].host;
        let pipe = &mut self.pipes[side];
        let latency_ns = routes.latency(here, there, pipe.key.and(purpose::FIN));
        let arrival_ns = latency_ns.map(|latency_ns| env.now_ns + latency_ns);
        let is_broken = pipe.is_severed();
        let last_due_ns = pipe.abandon(env.now_ns, arrival_ns);
        if !is_broken && let Some(arrival_ns) = arrival_ns {
            self.breaks_at(env, 1 - side, arrival_ns.max(last_due_ns));
        }
    }

    /// Schedules a reset for `side` a round trip after its next transmission. The reset never
    /// overtakes data in flight to that side, and is deferred while either route is blocked.
    pub(super) fn schedule_reset(&mut self, env: &mut Env<'_>, routes: &Routes, side: usize) {
        let here = self.sides[side].host;
        let there = self.sides[1 - side].host;
        let key = self.pipes[side]
            .key
            .and(purpose::RESET)
            .and(self.pipes[side].chunks);
        let out = routes.latency(here, there, key);
        let back = routes.latency(there, here, key.and(1));
        let (Some(out_ns), Some(back_ns)) = (out, back) else {
            self.sides[side].reset_pending = true;
            if routes.is_partitioned(here, there) || routes.is_partitioned(there, here) {
                self.pipes[side].retransmission.record_loss(env.now_ns);
            }
            return;
        };
        self.sides[side].reset_pending = false;
        let last_due_ns = match self.pipes[1 - side].next_due_ns() {
            NEVER => 0,
            _ => self.pipes[1 - side].last_due_ns(),
        };
        let wait_ns = self.pipes[side].retransmission.resume(env.now_ns);
        let at_ns = (env.now_ns + wait_ns + out_ns + back_ns).max(last_due_ns);
        self.breaks_at(env, side, at_ns);
    }

    /// Makes `side` detect at `at_ns` that the connection is broken.
    pub(super) fn breaks_at(&mut self, env: &mut Env<'_>, side: usize, at_ns: u64) {
        let known = &mut self.sides[side];
        if at_ns >= known.broken_ns {
            return;
        }
        known.broken_ns = at_ns;
        let numbers = [self.serial, side as u64, at_ns];
        env.trace
            .numbers(env.now_ns, known.host.0, TraceKind::Reset, numbers);
        let timers = env.timers;
        let now_ns = env.now_ns;
        self.pipes[1 - side].reader.wake_at(timers, now_ns, at_ns);
        self.pipes[side].writer.wake_at(timers, now_ns, at_ns);
    }
}

/// Flips one bit. Half of the flips are aimed at the first four bytes, where protocols usually have
/// a length that must be used before any checksum can be verified.
pub(super) fn corrupted(data: &[u8], key: Key) -> Vec<u8> {
    let mut data = data.to_vec();
    let key = key.and(purpose::CORRUPT);
    let is_aimed = key.and(2).below(2) == 0;
    let bytes = if is_aimed {
        data.len().min(4)
    } else {
        data.len()
    };
    let bit = key.and(1).below(bytes as u64 * 8);
    data[bit as usize / 8] ^= 1 << (bit % 8);
    data
}
