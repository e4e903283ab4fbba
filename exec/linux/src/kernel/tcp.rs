//! The calls of TCP sockets. `crate::tcp` has the protocol, `tcp_table` the endpoints of a machine,
//! and `network` the segments in flight.

use super::abi::{self, Linger};
use super::descriptors::Buffers;
use super::diagnostics::ConnectionHistory;
use super::socket::{Address, Socket, State};
use super::task::{Task, Wait};
use super::tcp_table::ControlBlock;
use super::{Kernel, Result, fail};
use crate::tcp::{Endpoint, Keepalive, Settings, TcpState};
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_reports::rundir::TraceKind;
use libc::*;
use nix::errno::Errno;
use std::cell::RefMut;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;

/// The size to which a send buffer grows unless `SO_SNDBUF` is set (`tcp_wmem`).
const SEND_BUFFER_BYTES: u64 = 4 << 20;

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

    /// Binds a socket that starts to listen, and checks that it can share its port.
    pub(super) fn claim_listening_port(&self, socket: &Rc<Socket>) -> Result<()> {
        let bound = self.ensure_bound(socket)?;
        let endpoints = socket.endpoints(bound);
        let mut others = Vec::from_iter(endpoints.iter().flat_map(|it| self.bound_to(it)));
        others.retain(|other| other.is_listening());
        let shares = |socket: &Rc<Socket>| socket.option(SOL_SOCKET, SO_REUSEPORT) != 0;
        if others.iter().any(|other| !shares(socket) || !shares(other)) {
            return fail(Errno::EADDRINUSE);
        }
        Ok(())
    }
}

impl Socket {
    pub(super) fn tcp(&self) -> Option<Rc<ControlBlock>> {
        self.tcp.borrow().clone()
    }

    pub(super) fn tcp_state(&self) -> TcpState {
        match (self.tcp(), self.state.get()) {
            (Some(tcp), _) if !tcp.endpoint().has_ended() => tcp.endpoint().state(),
            (None, State::Listening { .. }) => TcpState::Listen,
            (None, State::Connected) => TcpState::Established,
            _ => TcpState::Close,
        }
    }

    pub(super) fn tcp_settings(&self) -> Settings {
        let tcp = |name| self.option(IPPROTO_TCP, name);
        let has_send_buffer = self.options.borrow().contains_key(&(SOL_SOCKET, SO_SNDBUF));
        Settings {
            send_buffer_bytes: if has_send_buffer {
                self.option(SOL_SOCKET, SO_SNDBUF)
            } else {
                SEND_BUFFER_BYTES
            },
            receive_buffer_bytes: self.option(SOL_SOCKET, SO_RCVBUF),
            keepalive: (self.option(SOL_SOCKET, SO_KEEPALIVE) != 0).then(|| Keepalive {
                idle_ns: tcp(TCP_KEEPIDLE) * NS_PER_S,
                interval_ns: tcp(TCP_KEEPINTVL) * NS_PER_S,
                probes_max: tcp(TCP_KEEPCNT),
            }),
            user_timeout_ns: Some(tcp(TCP_USER_TIMEOUT) * NS_PER_MS).filter(|ns| *ns > 0),
        }
    }

    /// The time of `SO_LINGER`, if that is enabled.
    pub(super) fn linger_ns(&self) -> Option<u64> {
        let linger: Linger = abi::decode(self.options.borrow().get(&(SOL_SOCKET, SO_LINGER))?)?;
        (linger.enabled != 0).then(|| u64::from(linger.seconds as u32) * NS_PER_S)
    }

    /// Returns the result of `connect`, or `EAGAIN`. After a failure, the socket can connect again.
    pub(super) fn take_connect_result(&self) -> Result {
        match self.tcp_state() {
            TcpState::SynSent => fail(Errno::EAGAIN),
            TcpState::Close => {
                let errno = self.take_error().unwrap_or(Errno::ECONNABORTED);
                self.tcp.take().inspect(|tcp| tcp.close(self, false));
                self.peer.take();
                self.state.set(State::Idle);
                fail(errno)
            }
            _ => Ok(0),
        }
    }
}

impl Task {
    /// Begins a handshake.
    pub(super) fn connect_tcp(&self, socket: &Rc<Socket>, mut to: SocketAddr) -> Result<()> {
        let kernel = &self.kernel;
        let machine = &kernel.machine;
        if to.ip().is_unspecified() {
            to.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        kernel.reset_source_address(socket);
        let mut from = kernel.source_address(socket, to.ip())?;
        socket.local.replace(Address::Inet(from));
        let there = match to.ip() {
            IpAddr::V4(ip) if !kernel.is_local(to.ip()) => {
                machine.note_peer(ip);
                from.set_ip(machine.ip.into());
                machine.neighbour(ip)
            }
            _ => Some(machine.clone()),
        };
        let there = there.ok_or(Errno::ENETUNREACH)?;
        let flow = machine.shared.new_flow(machine.site(from), there.site(to));
        machine.shared.trace_request(&flow, TraceKind::Dial, 0);
        let tcp = ControlBlock::open(machine, flow, socket, None);
        tcp.attach(socket);
        tcp.flush(machine, machine.true_ns());
        Ok(())
    }

    /// Writes as much as fits, after skipping `done` bytes.
    pub(super) fn send_tcp(&self, socket: &Socket, from: &Buffers, done: u64) -> Result {
        // After a partial write, the error is left for the next call.
        let tcp = socket
            .tcp()
            .filter(|it| done == 0 || !it.endpoint().has_error())
            .ok_or(Errno::EPIPE)?;
        match tcp.query(Endpoint::begin_write)? {
            _ if from.len() == 0 => Ok(0),
            0 => fail(Errno::EAGAIN),
            free => {
                let data = self.gather(from, done, free)?;
                tcp.update(|endpoint, now_ns| endpoint.write(&data, now_ns));
                tcp.note_write(&self.kernel.machine, data.len() as u64);
                Ok(data.len() as u64)
            }
        }
    }

    /// Continues a read that has `count` bytes so far. Fails with `EAGAIN` if it has to wait.
    pub(super) fn receive_tcp(
        &self,
        socket: &Socket,
        into: &Buffers,
        flags: i32,
        count: &mut u64,
    ) -> Result<()> {
        let tcp = socket.tcp().ok_or(Errno::ENOTCONN)?;
        let has = |flag: i32| flags & flag != 0;
        if has(MSG_PEEK) {
            *count = 0;
        }
        loop {
            // After a partial read, the error is left for the next call.
            if *count > 0 && socket.unread_bytes() == 0 && tcp.endpoint().has_error() {
                return Ok(());
            }
            let data = tcp.query(|endpoint| endpoint.peek(into.len() - *count))?;
            if data.is_empty() {
                if tcp.endpoint().has_fin() || tcp.endpoint().has_ended() {
                    self.kernel.note_end_of_stream(socket);
                }
                return Ok(());
            }
            // The data stays in the buffer if it cannot be copied.
            if !has(MSG_TRUNC) {
                self.scatter(into, *count, &data)?;
            }
            *count += data.len() as u64;
            self.end_call_at_pause();
            let is_complete = *count == into.len() || !has(MSG_WAITALL);
            if has(MSG_PEEK) {
                let waits = !is_complete && !tcp.endpoint().is_read_shut();
                return if waits { fail(Errno::EAGAIN) } else { Ok(()) };
            }
            tcp.note_read(self, &data);
            tcp.update(|endpoint, _| endpoint.consume(data.len()));
            if is_complete {
                return Ok(());
            }
        }
    }

    /// Implements `close`, which waits for the acknowledgements of a socket with `SO_LINGER`.
    pub(super) async fn sys_close_lingering(&self, fd: i32) -> Result {
        let socket = self.socket(fd).ok();
        self.sys_close(fd)?;
        if let Some(socket) = socket.filter(|it| Rc::strong_count(it) == 1)
            && let Some(tcp) = socket.tcp()
        {
            if tcp.endpoint().is_opening() {
                // The program's own timeout for connecting has expired.
                self.note_connection_failure(&socket);
            } else if let Some(linger_ns @ 1..) = socket.linger_ns() {
                tcp.close(&socket, false);
                let attempt = || match socket.tcp_state() {
                    TcpState::FinWait2 | TcpState::Close => Ok(()),
                    _ => fail(Errno::EAGAIN),
                };
                self.end_call_at_pause();
                // The call also succeeds after a timeout or a signal (`sk_stream_wait_close`).
                let _ = self
                    .wait(Wait::Io, self.kernel.deadline_in(linger_ns), attempt)
                    .await;
            }
        }
        Ok(0)
    }
}
