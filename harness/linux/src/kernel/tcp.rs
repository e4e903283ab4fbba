//! TCP between machines. A background task moves the data of each connection between the buffers of
//! its socket and the simulated network, even while the processes are paused.
//!
//! The network holds data during a partition, so nothing is really sent twice. A *probe* stands for
//! a retransmission, a window update or a keepalive probe, and finds out whether the peer still has
//! the connection. `ci/harness/tcp-model.sh` compares the results with Linux.

use super::diagnostics::ConnectionHistory;
use super::hooks::Direction;
use super::messages::Envelope;
use super::pipe::Pipe;
use super::ports::choose_receiver;
use super::socket::{Address, Endpoint, Socket, State};
use super::{Kernel, Result, fail};
use gamekeeper_io::Mono;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_runtime::{Accepted, Listener, Runtime, Timer};
use gamekeeper_world::{SimRead, SimTimer, SimWrite};
use libc::*;
use nix::errno::Errno;
use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum number of bytes that are moved in one step.
const CHUNK_BYTES: usize = 16 << 10;
/// How long unacknowledged data is resent with the default value of `tcp_retries2`.
const RETRANSMISSION_MS: u64 = 924_600;
/// The time between probes for unacknowledged data. Linux backs off from 0.2 s to 120 s, but that
/// would extend a fault far into the recovery phase.
const PROBE_INTERVAL_NS: u64 = 500 * NS_PER_MS;

impl Kernel {
    pub(super) fn connections(&self) -> RefMut<'_, ConnectionHistory> {
        RefMut::map(self.machine.diagnostics.borrow_mut(), |it| {
            &mut it.connections
        })
    }

    pub(super) fn note_connection_failure(&self) {
        self.connections().failures_ns.push(self.runtime.true_ns());
    }

    pub(super) fn note_end_of_stream(&self, socket: &Socket) {
        if let Some(Address::Inet(SocketAddr::V4(peer))) = &*socket.peer.borrow() {
            let ends_ns = &mut self.connections().ends_ns;
            ends_ns
                .entry(*peer.ip())
                .or_default()
                .push(self.runtime.true_ns());
        }
    }

    /// Makes a socket that starts to listen receive connections from other machines.
    pub(super) fn listen_on_network(self: &Rc<Self>, socket: &Rc<Socket>) -> Result<()> {
        let bound = self.ensure_bound(socket)?;
        let endpoints = socket.endpoints(bound);
        let mut others = Vec::from_iter(endpoints.iter().flat_map(|it| self.bound_to(it)));
        others.retain(|other| other.is_listening());
        let shares = |socket: &Rc<Socket>| socket.option(SOL_SOCKET, SO_REUSEPORT) != 0;
        if others.iter().any(|other| !shares(socket) || !shares(other)) {
            return fail(Errno::EADDRINUSE);
        }
        if bound.ip().is_loopback() || socket.is_ipv6_only() {
            return Ok(());
        }
        let address = self.source_address(socket, self.machine.ip.into())?;
        let endpoint = Endpoint::Inet(SOCK_STREAM, address);
        let listening =
            pin!(self.runtime.listen(address)).poll(&mut Context::from_waker(Waker::noop()));
        let listener = match listening {
            Poll::Ready(Ok(listener)) => Some(Rc::new(RefCell::new(listener))),
            _ => others
                .iter()
                .find_map(|other| other.listener.borrow().clone()),
        };
        socket
            .listener
            .replace(Some(listener.ok_or(Errno::EADDRINUSE)?));
        let kernel = self.clone();
        let socket = Rc::downgrade(socket);
        self.executor.spawn_background(poll_fn(move |cx| {
            let accepting = socket
                .upgrade()
                .and_then(|socket| kernel.accept_from_network(&socket, address, cx));
            if accepting.is_some() {
                return Poll::Pending;
            }
            // The network wakes only one task per listener, so wake the other sockets on this port
            // to let one of them continue accepting.
            for other in kernel.bound_to(&endpoint) {
                other.incoming.waiters.notify_all();
            }
            Poll::Ready(())
        }));
        Ok(())
    }

    /// Moves new connections to the queues of the socket and of those that share its port. Returns
    /// `None` if the socket no longer listens.
    fn accept_from_network(
        self: &Rc<Self>,
        socket: &Rc<Socket>,
        local: SocketAddr,
        cx: &mut Context<'_>,
    ) -> Option<()> {
        let listener = socket.listener.borrow().clone()?;
        let mut open = match socket.option(SOL_SOCKET, SO_REUSEPORT) {
            0 => vec![socket.clone()],
            _ => self.bound_to(&Endpoint::Inet(SOCK_STREAM, local)),
        };
        let mut listener = listener.borrow_mut();
        loop {
            open.retain(|socket| socket.can_admit());
            listener.set_full(open.is_empty());
            if !open.is_empty()
                && let Poll::Ready(Ok(Accepted {
                    read,
                    write,
                    addr: peer,
                })) = pin!(listener.accept()).poll(cx)
            {
                let accepted =
                    choose_receiver(open.clone(), peer)?.admit(self, Address::Inet(local));
                accepted.peer.replace(Some(Address::Inet(peer)));
                accepted.incoming.set_capacity(socket.incoming.capacity());
                (accepted.outgoing()).set_capacity(socket.outgoing().capacity());
                self.carry(&accepted, read, write);
            } else {
                break;
            }
        }
        socket.incoming.waiters.listen(cx.waker());
        Some(())
    }

    pub(super) fn connect_over_network(
        self: &Rc<Self>,
        socket: &Rc<Socket>,
        port: u16,
        to: SocketAddrV4,
    ) {
        self.connections().has_used_network = true;
        if self.machine.neighbour(*to.ip()).is_some() {
            self.machine.activity.borrow_mut().has_addressed_neighbour = true;
        }
        assert!(
            socket.state.get() == State::Idle,
            "a socket has one connection"
        );
        assert!(
            !self.is_local((*to.ip()).into()),
            "local traffic bypasses the network"
        );
        socket.state.set(State::Connecting);
        socket.peer.replace(Some(Address::Inet(to.into())));
        let kernel = self.clone();
        let socket = Rc::downgrade(socket);
        self.executor.spawn_background(async move {
            let _pending = kernel.pending_timers.clone();
            let mut connecting = pin!(kernel.runtime.connect_from(port, to.into()));
            // A closed socket does not repeat its request.
            let while_open = poll_fn(|cx| match socket.upgrade() {
                Some(_) => connecting.as_mut().poll(cx).map(Some),
                None => Poll::Ready(None),
            });
            let Some(connected) = while_open.await else {
                kernel.note_connection_failure();
                return;
            };
            if connected.is_err() {
                kernel.note_connection_failure();
            }
            let Some(socket) = socket.upgrade() else {
                return;
            };
            match connected.map_err(|error| error.kind()) {
                Ok((read, write)) => kernel.carry(&socket, read, write),
                Err(ErrorKind::ConnectionRefused) => socket.set_broken(Errno::ECONNREFUSED),
                Err(ErrorKind::TimedOut) => socket.set_broken(Errno::ETIMEDOUT),
                Err(_) => socket.set_broken(Errno::ENETUNREACH),
            }
        });
    }

    fn carry(self: &Rc<Self>, socket: &Rc<Socket>, read: SimRead, write: SimWrite) {
        assert!(
            (socket.family, socket.kind) == (libc::AF_INET, SOCK_STREAM),
            "only TCP has connections between machines"
        );
        socket.set_connected();
        self.connections().has_used_network = true;
        let peer = match &*socket.peer.borrow() {
            Some(Address::Inet(SocketAddr::V4(address))) => self.machine.neighbour(*address.ip()),
            _ => None,
        };
        let inet = |address: Option<&Address>| match address {
            Some(Address::Inet(address)) => *address,
            _ => socket.unbound_address(),
        };
        let mut connection = Connection {
            local: inet(Some(&socket.local.borrow())),
            remote: inet(socket.peer.borrow().as_ref()),
            peer: peer.map(|machine| (machine.ip, machine.starts())),
            kernel: self.clone(),
            socket: Rc::downgrade(socket),
            incoming: socket.incoming.clone(),
            outgoing: socket.outgoing(),
            read,
            write,
            buffer: vec![0; CHUNK_BYTES],
            has_peer_closed: false,
            was_full: false,
            alive_ns: self.monotonic_ns(),
            failed_probes: 0,
            probed_ns: 0,
            has_sent_end: false,
            retransmission: None,
            timer: self.runtime.timer(),
        };
        self.executor
            .spawn_background(poll_fn(move |cx| connection.poll(cx)));
    }
}

/// One end of a connection between machines. Dropping it closes the connection.
struct Connection {
    local: SocketAddr,
    remote: SocketAddr,
    /// The other machine, and its start count when the connection was opened.
    peer: Option<(Ipv4Addr, u64)>,
    kernel: Rc<Kernel>,
    socket: Weak<Socket>,
    incoming: Rc<Pipe>,
    outgoing: Rc<Pipe>,
    read: SimRead,
    write: SimWrite,
    buffer: Vec<u8>,
    has_peer_closed: bool,
    /// Whether `incoming` had no free space at the last attempt to receive.
    was_full: bool,
    /// When the peer last sent data or responded to a probe.
    alive_ns: u64,
    /// The number of keepalive probes since then, and the time of the last one.
    failed_probes: u64,
    probed_ns: u64,
    has_sent_end: bool,
    retransmission: Option<Retransmission>,
    timer: SimTimer,
}

/// The timer that runs while data or the end of the stream may be unacknowledged.
#[derive(Clone, Copy)]
struct Retransmission {
    due_ns: u64,
    /// The time of the first probe since the peer's last response.
    unanswered_since_ns: Option<u64>,
    /// When the window last admitted something.
    sent_ns: u64,
}

type Step = std::result::Result<(), Errno>;

impl Connection {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let sent = self.send(cx);
        let Some(socket) = self.socket.upgrade() else {
            return Poll::Ready(());
        };
        let received = self.receive(&socket, cx);
        if let Err(errno) = sent.and(received).and_then(|()| self.watch(&socket, cx)) {
            self.kernel.note_connection_failure();
            match errno {
                Errno::ECONNRESET => socket.receive_reset(),
                _ => socket.set_broken(errno),
            }
            self.outgoing.clear();
            self.write.reset();
            return Poll::Ready(());
        }
        self.incoming.waiters.listen(cx.waker());
        self.outgoing.waiters.listen(cx.waker());
        Poll::Pending
    }

    /// True if the socket was closed abortively, so that it sends a reset instead of a FIN.
    fn is_aborted(&self) -> bool {
        self.outgoing.error.get().is_some()
    }

    /// True if both streams have ended.
    fn has_finished(&self) -> bool {
        self.has_sent_end && self.has_peer_closed
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Step {
        while self.send_chunk(cx)? {
            self.kernel.machine.note_message_sent();
            self.note_sent();
        }
        let is_at_end = self.outgoing.is_empty() && self.outgoing.is_write_closed.get();
        if is_at_end && !self.has_sent_end && !self.is_aborted() {
            self.has_sent_end = true;
            let _ = Pin::new(&mut self.write).poll_shutdown(cx);
            self.note_sent();
        }
        Ok(())
    }

    /// Moves data to the network. Returns false if there is none, or if the window is full.
    fn send_chunk(&mut self, cx: &mut Context<'_>) -> std::result::Result<bool, Errno> {
        if self.outgoing.is_empty() {
            return Ok(false);
        }
        let (data, _) = (self.outgoing.peek_bytes(CHUNK_BYTES as u64)).unwrap_or_default();
        let Poll::Ready(written) = Pin::new(&mut self.write).poll_write(cx, &data) else {
            return Ok(false);
        };
        let written = written.map_err(|_| Errno::ECONNRESET)?;
        self.outgoing.discard(written);
        self.kernel.machine.announce_message(
            Direction::Sent,
            [self.local, self.remote],
            &data[..written],
        );
        Ok(true)
    }

    fn receive(&mut self, socket: &Socket, cx: &mut Context<'_>) -> Step {
        while !self.has_peer_closed {
            let free = CHUNK_BYTES.min(self.incoming.free() as usize);
            if self.was_full && free > 0 {
                self.read.reopen_window();
                if !socket.is_read_shut.get() {
                    // The window update is not repeated if it is lost (`tcp_cleanup_rbuf`).
                    self.write.probe();
                }
            }
            self.was_full = free == 0;
            let mut into = ReadBuf::new(&mut self.buffer[..free]);
            match Pin::new(&mut self.read).poll_read(cx, &mut into) {
                Poll::Ready(Err(_)) => return Err(Errno::ECONNRESET),
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(())) if free == 0 => break,
                Poll::Ready(Ok(())) if into.filled().is_empty() => {
                    self.has_peer_closed = true;
                    if let Some((ip, start)) = self.peer {
                        self.kernel
                            .connections()
                            .closed_by
                            .entry(ip)
                            .or_insert(start);
                        self.kernel.note_end_of_stream(socket);
                    }
                    self.incoming.close_write();
                }
                Poll::Ready(Ok(())) if socket.resets_on_data() => return Err(Errno::ECONNRESET),
                Poll::Ready(Ok(())) => {
                    self.kernel.machine.announce_message(
                        Direction::Received,
                        [self.remote, self.local],
                        into.filled(),
                    );
                    self.incoming
                        .push(into.filled().to_vec(), Envelope::default());
                }
            }
            self.note_response();
        }
        // A reset also arrives while the buffer is full, and after the end of the stream.
        if self.write.poll_reset(cx).is_ready() {
            Err(Errno::ECONNRESET)
        } else {
            Ok(())
        }
    }

    /// Runs the retransmission timer or, while everything is acknowledged, the keepalive timer.
    fn watch(&mut self, socket: &Socket, cx: &mut Context<'_>) -> Step {
        loop {
            let due_ns = self.retransmission.map(|it| it.due_ns);
            let Some(due_ns) = due_ns.or_else(|| self.keepalive_due_ns(socket)) else {
                return Ok(());
            };
            if self.kernel.monotonic_ns() < due_ns {
                self.timer.arm(Mono(due_ns));
                if self.timer.poll_due(cx).is_pending() {
                    return Ok(());
                }
            } else if let Some(retransmission) = self.retransmission {
                self.retransmit(socket, retransmission)?;
            } else {
                self.keep_alive(socket)?;
            }
        }
    }

    /// Starts the retransmission timer unless it is running, and probes the peer.
    fn note_sent(&mut self) {
        let now_ns = self.kernel.monotonic_ns();
        let running = self.retransmission;
        let mut timer = Retransmission {
            due_ns: running.map_or(now_ns + PROBE_INTERVAL_NS, |it| it.due_ns),
            unanswered_since_ns: running.and_then(|it| it.unanswered_since_ns),
            sent_ns: now_ns,
        };
        self.probe_for_ack(&mut timer);
        self.retransmission = Some(timer);
    }

    fn probe_for_ack(&mut self, timer: &mut Retransmission) {
        if self.write.probe() {
            timer.unanswered_since_ns = None;
            self.note_response();
        } else if timer.unanswered_since_ns.is_none() {
            timer.unanswered_since_ns = Some(self.kernel.monotonic_ns());
        }
    }

    fn note_response(&mut self) {
        self.alive_ns = self.kernel.monotonic_ns();
        self.failed_probes = 0;
    }

    /// Handles the expiry of the retransmission timer (`tcp_write_timeout`, `tcp_probe_timer`).
    fn retransmit(&mut self, socket: &Socket, mut timer: Retransmission) -> Step {
        if timer.unanswered_since_ns.is_none() && !self.write.awaits_ack() {
            self.retransmission = None;
            return Ok(());
        }
        self.probe_for_ack(&mut timer);
        let now_ns = self.kernel.monotonic_ns();
        let user_ns = user_timeout_ns(socket);
        let timeout_ns = user_ns.unwrap_or(RETRANSMISSION_MS * NS_PER_MS);
        let has_expired = |since_ns: u64| now_ns >= since_ns + timeout_ns;
        // Only `TCP_USER_TIMEOUT` limits the wait for a peer that responds with a closed window.
        let is_stalled =
            user_ns.is_some() && !self.outgoing.is_empty() && has_expired(timer.sent_ns);
        if is_stalled || timer.unanswered_since_ns.is_some_and(has_expired) {
            self.write.abandon();
            return Err(Errno::ETIMEDOUT);
        }
        timer.due_ns = now_ns + PROBE_INTERVAL_NS;
        self.retransmission = Some(timer);
        Ok(())
    }

    fn keepalive_due_ns(&self, socket: &Socket) -> Option<u64> {
        if socket.option(SOL_SOCKET, SO_KEEPALIVE) == 0 || self.has_finished() {
            return None;
        }
        let tcp = |name| socket.option(IPPROTO_TCP, name).max(1);
        Some(match self.failed_probes {
            0 => self.alive_ns + tcp(TCP_KEEPIDLE) * NS_PER_S,
            _ => self.probed_ns + tcp(TCP_KEEPINTVL) * NS_PER_S,
        })
    }

    /// Handles the expiry of the keepalive timer (`tcp_keepalive_timer`).
    fn keep_alive(&mut self, socket: &Socket) -> Step {
        let now_ns = self.kernel.monotonic_ns();
        let is_over = match user_timeout_ns(socket) {
            Some(timeout_ns) => now_ns >= self.alive_ns + timeout_ns,
            None => self.failed_probes >= socket.option(IPPROTO_TCP, TCP_KEEPCNT),
        };
        if is_over && self.failed_probes > 0 {
            return Err(Errno::ETIMEDOUT);
        }
        self.probed_ns = now_ns;
        if self.write.probe() {
            self.note_response();
        } else {
            self.failed_probes += 1;
        }
        Ok(())
    }
}

impl Drop for Connection {
    /// Leaves unsent data to the network, because Linux sends it even if the process has died. After
    /// a power cut, the network ignores these calls.
    fn drop(&mut self) {
        if self.is_aborted() && !self.has_finished() {
            return self.write.reset();
        }
        self.write.lift_window();
        while self.send_chunk(&mut Context::from_waker(Waker::noop())) == Ok(true) {}
    }
}

/// The value of `TCP_USER_TIMEOUT`, if it is set.
fn user_timeout_ns(socket: &Socket) -> Option<u64> {
    Some(socket.option(IPPROTO_TCP, TCP_USER_TIMEOUT) * NS_PER_MS).filter(|ns| *ns > 0)
}
