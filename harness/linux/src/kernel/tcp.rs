//! TCP between machines. A background task moves the data of each connection between the buffers of
//! its socket and the simulated network, even while the processes are paused.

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
use gamekeeper_world::{PeerState, SimRead, SimTimer, SimWrite};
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

impl Kernel {
    pub(super) fn connections(&self) -> RefMut<'_, ConnectionHistory> {
        RefMut::map(self.machine.diagnostics.borrow_mut(), |it| {
            &mut it.connections
        })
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
            let connected = kernel.runtime.connect_from(port, to.into()).await;
            kernel.connections().has_failed |= connected.is_err();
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
            alive_ns: self.monotonic_ns(),
            failed_probes: 0,
            unacknowledged_ns: None,
            timer: self.runtime.timer(),
        };
        self.executor
            .spawn_background(poll_fn(move |cx| connection.poll(cx)));
    }
}

/// One end of a connection between machines. It outlives its socket until all data is sent.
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
    /// When the peer last sent data or acknowledged a keepalive probe.
    alive_ns: u64,
    failed_probes: u64,
    /// The time since which sent data has remained unacknowledged.
    unacknowledged_ns: Option<u64>,
    timer: SimTimer,
}

type Step = std::result::Result<(), Errno>;

impl Connection {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let sent = self.send(cx);
        let Some(socket) = self.socket.upgrade() else {
            if self.outgoing.error.get().is_some() {
                self.write.reset();
            } else if sent.is_ok() && !self.outgoing.is_empty() {
                return Poll::Pending;
            }
            return Poll::Ready(());
        };
        let received = self.receive(cx);
        if let Err(errno) = sent.and(received).and_then(|()| self.watch(&socket, cx)) {
            self.kernel.connections().has_failed = true;
            // Linux reports a reset after the end of the stream as a broken pipe (`tcp_reset`).
            socket.set_broken(if self.has_peer_closed {
                Errno::EPIPE
            } else {
                errno
            });
            self.write.reset();
            return Poll::Ready(());
        }
        self.incoming.waiters.listen(cx.waker());
        self.outgoing.waiters.listen(cx.waker());
        Poll::Pending
    }

    fn send(&mut self, cx: &mut Context<'_>) -> Step {
        while !self.outgoing.is_empty() {
            let (data, _) = self
                .outgoing
                .take_bytes(CHUNK_BYTES as u64, true)
                .unwrap_or_default();
            let Poll::Ready(written) = Pin::new(&mut self.write).poll_write(cx, &data) else {
                return Ok(());
            };
            let written = written.map_err(|_| Errno::ECONNRESET)?;
            self.outgoing.discard(written);
            self.kernel.machine.announce_message(
                Direction::Sent,
                [self.local, self.remote],
                &data[..written],
            );
            self.kernel.machine.note_message_sent();
            let since_ns = self.unacknowledged_ns.unwrap_or(self.kernel.monotonic_ns());
            self.unacknowledged_ns =
                (self.write.peer_state() != PeerState::Responds).then_some(since_ns);
        }
        // A socket that was closed abortively sends a reset instead of a FIN.
        if self.outgoing.is_write_closed.get() && self.outgoing.error.get().is_none() {
            let _ = Pin::new(&mut self.write).poll_shutdown(cx);
        }
        Ok(())
    }

    fn receive(&mut self, cx: &mut Context<'_>) -> Step {
        while !self.has_peer_closed {
            let free = CHUNK_BYTES.min(self.incoming.free() as usize);
            let mut into = ReadBuf::new(&mut self.buffer[..free]);
            match Pin::new(&mut self.read).poll_read(cx, &mut into) {
                Poll::Ready(Err(_)) => return Err(Errno::ECONNRESET),
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(())) if free == 0 => return Ok(()),
                Poll::Ready(Ok(())) if into.filled().is_empty() => {
                    self.has_peer_closed = true;
                    if let Some((ip, start)) = self.peer {
                        self.kernel
                            .connections()
                            .closed_by
                            .entry(ip)
                            .or_insert(start);
                    }
                    self.incoming.close_write();
                }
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
            self.alive_ns = self.kernel.monotonic_ns();
            self.failed_probes = 0;
        }
        // After the end of the stream, reads no longer report a reset, so poll for one separately.
        if self.write.poll_reset(cx).is_ready() {
            Err(Errno::ECONNRESET)
        } else {
            Ok(())
        }
    }

    /// Implements `SO_KEEPALIVE` and the timeout for unacknowledged data.
    fn watch(&mut self, socket: &Socket, cx: &mut Context<'_>) -> Step {
        let tcp = |name| socket.option(IPPROTO_TCP, name);
        loop {
            let probe_ns = (socket.option(SOL_SOCKET, SO_KEEPALIVE) != 0).then(|| {
                let seconds = tcp(TCP_KEEPIDLE).max(1) + self.failed_probes * tcp(TCP_KEEPINTVL);
                self.alive_ns
                    .saturating_add(seconds.saturating_mul(NS_PER_S))
            });
            let expiry_ns = self.unacknowledged_ns.map(|since_ns| {
                let timeout_ms = Some(tcp(TCP_USER_TIMEOUT)).filter(|ms| *ms > 0);
                since_ns + timeout_ms.unwrap_or(RETRANSMISSION_MS) * NS_PER_MS
            });
            let Some(due_ns) = probe_ns.into_iter().chain(expiry_ns).min() else {
                return Ok(());
            };
            let now_ns = self.kernel.monotonic_ns();
            if now_ns < due_ns {
                self.timer.arm(Mono(due_ns));
                if self.timer.poll_due(cx).is_pending() {
                    return Ok(());
                }
                continue;
            }
            match self.write.peer_state() {
                PeerState::Responds => {
                    self.alive_ns = now_ns;
                    self.failed_probes = 0;
                    self.unacknowledged_ns = None;
                }
                PeerState::Resets => return Err(Errno::ECONNRESET),
                PeerState::Unreachable
                    if Some(due_ns) == expiry_ns || self.failed_probes >= tcp(TCP_KEEPCNT) =>
                {
                    return Err(Errno::ETIMEDOUT);
                }
                PeerState::Unreachable => self.failed_probes += 1,
            }
        }
    }
}
