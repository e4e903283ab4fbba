//! Sockets: addresses, binding, connecting and accepting.
//!
//! A connection of Unix sockets is a pair of buffers that both sockets share. For TCP, see `tcp`.

use super::abi::{self, Sockaddr, SockaddrIn, SockaddrIn6, SockaddrNl, Ucred};
use super::descriptors::{Object, OpenFile};
use super::ipv6::AddressUse;
use super::pipe::Pipe;
use super::poll::Readiness;
use super::task::{Task, Wait, optional, without_restart};
use super::tcp_table::ControlBlock;
use super::time::Deadline;
use super::{Failure, Kernel, Result, check_flags, fail, unimplemented};
use crate::disk::{InodeId, Kind};
use crate::tcp::TcpState;
use crate::vfs::Last;
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::mem::offset_of;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

/// The default of `rmem_default` and `wmem_default`.
pub(super) const BUFFER_BYTES: u64 = 208 << 10;
const ADDRESS_BYTES_MAX: u32 = 128;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Address {
    /// An IP address. An IPv4-mapped one is stored as IPv4.
    Inet(SocketAddr),
    /// A path, an abstract name that starts with a zero byte, or nothing.
    Unix(Vec<u8>),
    /// A netlink port id. The kernel's port id is 0.
    Netlink(u32),
}

/// What a socket is bound to.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Endpoint {
    /// An IP endpoint. It includes the socket type, because TCP and UDP have separate ports.
    Inet(i32, SocketAddr),
    Netlink(u32),
    Path(InodeId),
    Abstract(Vec<u8>),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Idle,
    /// For TCP, the socket has an endpoint, which may still be connecting or may have failed.
    Connected,
    Listening {
        backlog: usize,
    },
}

pub(super) struct Socket {
    /// `AF_INET`, `AF_UNIX` or `AF_NETLINK`. An IPv6 socket has `AF_INET` here.
    pub(super) family: i32,
    pub(super) is_ipv6: Cell<bool>,
    /// `SOCK_STREAM`, `SOCK_DGRAM` or `SOCK_SEQPACKET`.
    pub(super) kind: i32,
    pub(super) state: Cell<State>,
    pub(super) local: RefCell<Address>,
    pub(super) peer: RefCell<Option<Address>>,
    pub(super) incoming: Rc<Pipe>,
    pub(super) outgoing: RefCell<Rc<Pipe>>,
    /// The values that were set, by level and name.
    pub(super) options: RefCell<BTreeMap<(i32, i32), Vec<u8>>>,
    /// The connections that wait for `accept`.
    pub(super) pending: RefCell<VecDeque<Rc<Socket>>>,
    pub(super) tcp: RefCell<Option<Rc<ControlBlock>>>,
    /// Whether `connect` has started a connection and has not returned its outcome yet.
    is_outcome_due: Cell<bool>,
    /// Whether a datagram of this socket has ever met a closed port.
    pub(super) was_refused: Cell<bool>,
    /// The effects of `shutdown` on a datagram socket.
    pub(super) is_read_shut: Cell<bool>,
    pub(super) is_write_shut: Cell<bool>,
    /// The processes that have created this socket and its peer, for `SO_PEERCRED`.
    pub(super) owner: Cell<Ucred>,
    pub(super) peer_owner: Cell<Ucred>,
}

impl Socket {
    pub(super) fn new(kernel: &Kernel, family: i32, kind: i32) -> Rc<Socket> {
        let local = match family {
            AF_INET => Address::Inet((Ipv4Addr::UNSPECIFIED, 0).into()),
            AF_NETLINK => Address::Netlink(0),
            _ => Address::Unix(Vec::new()),
        };
        Rc::new(Socket {
            family,
            is_ipv6: Cell::new(false),
            kind,
            state: Cell::new(State::Idle),
            local: RefCell::new(local),
            peer: RefCell::default(),
            incoming: Pipe::new(kernel, BUFFER_BYTES),
            outgoing: RefCell::new(Pipe::new(kernel, BUFFER_BYTES)),
            options: RefCell::default(),
            pending: RefCell::default(),
            tcp: RefCell::default(),
            is_outcome_due: Cell::new(false),
            was_refused: Cell::new(false),
            is_read_shut: Cell::new(false),
            is_write_shut: Cell::new(false),
            owner: Cell::default(),
            peer_owner: Cell::new(Ucred {
                process: 0,
                user: u32::MAX,
                group: u32::MAX,
            }),
        })
    }

    pub(super) fn outgoing(&self) -> Rc<Pipe> {
        self.outgoing.borrow().clone()
    }

    pub(super) fn unread_bytes(&self) -> u64 {
        self.tcp()
            .map_or(self.incoming.len(), |tcp| tcp.endpoint().unread_bytes())
    }

    /// The written bytes that the peer has not acknowledged or, for a Unix socket, not read.
    pub(super) fn queued_bytes(&self) -> u64 {
        self.tcp()
            .map_or(self.outgoing().len(), |tcp| tcp.endpoint().unacked_bytes())
    }

    pub(super) fn take_error(&self) -> Option<Errno> {
        match self.tcp() {
            Some(tcp) => tcp.query(|endpoint| endpoint.take_error()),
            None => self.incoming.error.take(),
        }
    }

    pub(super) fn is_tcp(&self) -> bool {
        self.family == AF_INET && self.kind == SOCK_STREAM
    }

    pub(super) fn is_listening(&self) -> bool {
        matches!(self.state.get(), State::Listening { .. })
    }

    /// True if the socket listens and its queue is not full.
    pub(super) fn can_admit(&self) -> bool {
        let queued = self.pending.borrow().len();
        matches!(self.state.get(), State::Listening { backlog } if queued < backlog)
    }

    /// Connects two Unix sockets.
    fn join(self: &Rc<Self>, other: &Rc<Socket>) {
        assert!(
            (self.family, self.kind) == (other.family, other.kind),
            "both ends have the same protocol"
        );
        for (from, to) in [(self, other), (other, self)] {
            let before = from.outgoing.replace(to.incoming.clone());
            to.incoming.drains.inherit(&before.drains);
            from.peer.replace(Some(to.local.borrow().clone()));
            from.peer_owner.set(to.owner.get());
            from.state.set(State::Connected);
            to.incoming.notify(&to.incoming.drains);
        }
    }

    /// Stops listening, and resets the connections that have not been accepted.
    fn stop_listening(&self) {
        for socket in self.pending.take() {
            match socket.tcp() {
                Some(tcp) => tcp.close(&socket, true),
                None => socket.outgoing().set_error(Errno::ECONNRESET),
            }
        }
    }

    /// Creates the socket for a new connection to this listener, and queues it for `accept`.
    pub(super) fn admit(&self, kernel: &Kernel, local: Address) -> Rc<Socket> {
        assert!(self.can_admit(), "the caller checks the backlog");
        let socket = Socket::new(kernel, self.family, self.kind);
        socket.is_ipv6.set(self.is_ipv6.get());
        if let Address::Inet(address) = local {
            // The connection occupies the port even after the listener is closed.
            kernel
                .bindings
                .borrow_mut()
                .push((Endpoint::Inet(self.kind, address), Rc::downgrade(&socket)));
        }
        socket.owner.set(self.owner.get());
        socket.local.replace(local);
        socket.options.replace(self.options.borrow().clone());
        self.pending.borrow_mut().push_back(socket.clone());
        self.incoming.notify(&self.incoming.arrivals);
        socket
    }

    pub(super) fn readiness(&self) -> Readiness {
        let incoming = &self.incoming;
        let outgoing = self.outgoing();
        if let Some(tcp) = &*self.tcp.borrow() {
            let events = tcp.endpoint().events();
            return Readiness::new(&events, incoming.arrivals.count(), outgoing.drains.count());
        }
        let state = self.state.get();
        let has_ended = incoming.is_write_closed.get() || self.is_read_shut.get();
        let is_peer_gone = self.family == AF_UNIX && outgoing.is_read_closed.get();
        let cannot_send =
            outgoing.is_write_closed.get() || self.is_write_shut.get() || is_peer_gone;
        // A stream socket reports a hang-up before it has connected (`tcp_poll`).
        let is_unconnected = state == State::Idle && self.kind != SOCK_DGRAM;
        let can_send = !self.is_listening();
        let events = [
            (
                EPOLLIN,
                !incoming.is_empty() || has_ended || !self.pending.borrow().is_empty(),
            ),
            (EPOLLRDHUP, has_ended),
            (
                EPOLLOUT,
                can_send && (outgoing.is_writable() || cannot_send),
            ),
            (EPOLLHUP, has_ended && cannot_send || is_unconnected),
            (EPOLLERR, incoming.error.get().is_some()),
        ];
        Readiness::new(&events, incoming.arrivals.count(), outgoing.drains.count())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        let outgoing = self.outgoing();
        if let Some(tcp) = self.tcp() {
            tcp.close(self, self.linger_ns() == Some(0));
        } else if self.kind != SOCK_DGRAM {
            if !self.incoming.is_empty() {
                outgoing.set_error(Errno::ECONNRESET);
            }
            outgoing.close_write();
        }
        self.incoming.close_read();
        self.incoming.clear();
        self.stop_listening();
    }
}

impl Address {
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Address::Inet(SocketAddr::V4(address)) => abi::encode(SockaddrIn {
                family: AF_INET as u16,
                port: address.port().to_be_bytes(),
                ip: address.ip().octets(),
                ..Default::default()
            }),
            Address::Inet(SocketAddr::V6(address)) => abi::encode(SockaddrIn6 {
                family: AF_INET6 as u16,
                port: address.port().to_be_bytes(),
                ip: address.ip().octets(),
                ..Default::default()
            }),
            Address::Netlink(port) => abi::encode(SockaddrNl {
                family: AF_NETLINK as u16,
                port: *port,
                ..Default::default()
            }),
            Address::Unix(name) => {
                let terminator: &[u8] = if matches!(name.first(), Some(1..)) {
                    &[0]
                } else {
                    &[]
                };
                [&(AF_UNIX as u16).to_le_bytes()[..], name, terminator].concat()
            }
        }
    }
}

impl OpenFile {
    pub(super) fn socket(&self) -> Result<&Rc<Socket>> {
        match &self.object {
            Object::Socket(socket) => Ok(socket),
            _ => fail(Errno::ENOTSOCK),
        }
    }
}

impl Task {
    pub(super) fn socket(&self, fd: i32) -> Result<Rc<Socket>> {
        self.file(fd)?.socket().cloned()
    }

    /// Reads a `sockaddr`. Returns `None` for the family `AF_UNSPEC`.
    pub(super) fn read_address(
        &self,
        socket: &Socket,
        at: u64,
        len: u32,
        purpose: AddressUse,
    ) -> Result<Option<Address>> {
        if !(2..=ADDRESS_BYTES_MAX).contains(&len) {
            return fail(Errno::EINVAL);
        }
        let bytes = self.read_bytes(at, len.into())?;
        if socket.kind == SOCK_DGRAM {
            self.note_datagram_address(&bytes);
        }
        let Sockaddr { family, .. } = abi::decode_padded(&bytes);
        let address = match (i32::from(family), &bytes[offset_of!(Sockaddr, data)..]) {
            (AF_UNSPEC, _) => return Ok(None),
            (AF_INET6, _) if socket.is_ipv6.get() => socket.decode_ipv6(&bytes, purpose)?,
            // An IPv6 socket accepts an IPv4 address only as the destination of datagrams.
            (AF_INET, _)
                if socket.is_ipv6.get()
                    && (purpose, socket.kind) != (AddressUse::Destination, SOCK_DGRAM) =>
            {
                return fail(Errno::EINVAL);
            }
            (AF_INET, _) if socket.is_ipv6_only() => return fail(Errno::ENETUNREACH),
            (family, _) if family != socket.family => return fail(Errno::EAFNOSUPPORT),
            (AF_INET, _) if bytes.len() >= offset_of!(SockaddrIn, _padding) => {
                let SockaddrIn { ip, port, .. } = abi::decode_padded(&bytes);
                Address::Inet(SocketAddr::new(ip.into(), u16::from_be_bytes(port)))
            }
            (AF_NETLINK, _) => match abi::decode::<SockaddrNl>(&bytes).ok_or(Errno::EINVAL)?.port {
                // Only a privileged process can send to other processes.
                1.. if purpose == AddressUse::Destination => return fail(Errno::EPERM),
                port => Address::Netlink(port),
            },
            (AF_UNIX, name @ [0, ..]) => Address::Unix(name.to_vec()),
            (AF_UNIX, path) => {
                Address::Unix(path.iter().copied().take_while(|byte| *byte != 0).collect())
            }
            _ => return fail(Errno::EINVAL),
        };
        self.decode(at, || match &address {
            Address::Inet(address) => address.to_string(),
            Address::Netlink(port) => format!("netlink:{port}"),
            Address::Unix(name) => format!("\"{}\"", name.escape_ascii()),
        });
        Ok(Some(address))
    }

    /// Writes a value to a buffer whose capacity is stored at `len_at`, and then stores the value's
    /// untruncated length at `len_at`.
    pub(super) fn write_sized(&self, at: u64, len_at: u64, value: &[u8]) -> Result {
        let fitting = value.len().min(self.read::<u32>(len_at)? as usize);
        self.write_bytes(at, &value[..fitting])?;
        self.write(len_at, value.len() as u32)
    }

    fn new_socket(&self, family: i32, flags: i32, protocol: i32) -> Result<Rc<OpenFile>> {
        let (family, is_ipv6) = match family {
            AF_INET6 => (AF_INET, true),
            _ => (family, false),
        };
        let kind = match (family, flags & !(SOCK_NONBLOCK | SOCK_CLOEXEC)) {
            (AF_NETLINK, SOCK_RAW) => SOCK_DGRAM,
            (_, kind) => kind,
        };
        match (family, kind, protocol) {
            (AF_INET, SOCK_STREAM, 0 | IPPROTO_TCP) | (AF_INET, SOCK_DGRAM, 0 | IPPROTO_UDP) => {}
            (AF_UNIX, SOCK_STREAM | SOCK_DGRAM | SOCK_SEQPACKET, _) => {}
            (AF_NETLINK, SOCK_DGRAM, NETLINK_ROUTE | NETLINK_SOCK_DIAG) => {}
            (AF_INET, SOCK_RAW, _) => return fail(Errno::EPERM),
            (AF_INET | AF_UNIX | AF_NETLINK, ..) => {
                return self.reject(
                    unimplemented::socket(family, kind, protocol),
                    Errno::EPROTONOSUPPORT,
                );
            }
            // Behave like a kernel that was built without the other address families.
            _ => {
                return self.reject(
                    unimplemented::socket(family, kind, protocol),
                    Errno::EAFNOSUPPORT,
                );
            }
        }
        let socket = Socket::new(&self.kernel, family, kind);
        let owner = self.credentials().owner();
        socket.owner.set(Ucred {
            process: self.process.id,
            user: owner.user,
            group: owner.group,
        });
        if family == AF_NETLINK {
            let mut options = socket.options.borrow_mut();
            options.insert((SOL_SOCKET, SO_PROTOCOL), abi::encode(protocol));
        }
        socket.is_ipv6.set(is_ipv6);
        if is_ipv6 {
            socket
                .local
                .replace(Address::Inet(socket.unbound_address()));
        }
        Ok(OpenFile::new(
            Object::Socket(socket),
            O_RDWR | flags & SOCK_NONBLOCK,
        ))
    }

    pub(super) fn sys_socket(&self, family: i32, flags: i32, protocol: i32) -> Result {
        self.add_file(self.new_socket(family, flags, protocol)?, 0, flags)
    }

    pub(super) fn sys_socketpair(&self, family: i32, flags: i32, address: u64) -> Result {
        if family != AF_UNIX {
            return fail(Errno::EOPNOTSUPP);
        }
        let files = [
            self.new_socket(family, flags, 0)?,
            self.new_socket(family, flags, 0)?,
        ];
        files[0].socket()?.join(files[1].socket()?);
        self.add_pair(files, address, flags)
    }

    pub(super) fn sys_bind(&self, fd: i32, at: u64, len: u32) -> Result {
        let socket = self.socket(fd)?;
        let address = self
            .read_address(&socket, at, len, AddressUse::Local)?
            .ok_or(Errno::EAFNOSUPPORT)?;
        let local = socket.local.borrow().clone();
        let name = match (local, address) {
            (Address::Inet(old), Address::Inet(new)) if old.port() == 0 => {
                if socket.kind == SOCK_DGRAM && new.port() != 0 {
                    self.kernel.machine.activity.borrow_mut().has_listened = true;
                }
                return self.kernel.bind_inet(&socket, new, true);
            }
            (_, Address::Netlink(port)) => return self.bind_netlink(&socket, port).map(|_| 0),
            (Address::Unix(old), Address::Unix(new)) if old.is_empty() && !new.is_empty() => new,
            // Linux chooses an abstract name of five hexadecimal digits (`unix_autobind`).
            (Address::Unix(old), Address::Unix(_)) if old.is_empty() => {
                format!("\0{:05x}", socket.incoming.number & 0xf_ffff).into_bytes()
            }
            _ => return fail(Errno::EINVAL),
        };
        let endpoint = if name[0] == 0 {
            Endpoint::Abstract(name.clone())
        } else {
            let entry = self.resolve_path(&self.context(), AT_FDCWD, &name, Last::Name)?;
            if entry.target.is_some() {
                return fail(Errno::EADDRINUSE);
            }
            let mode = socket.incoming.permissions.get().unwrap_or(0o777);
            let inode = self.create(&entry, Kind::Socket, mode)?.inode;
            self.kernel.claim_channel(inode.id, "a Unix socket")?;
            Endpoint::Path(inode.id)
        };
        if !self.kernel.bound_to(&endpoint).is_empty() {
            return fail(Errno::EADDRINUSE);
        }
        self.kernel
            .bindings
            .borrow_mut()
            .push((endpoint, Rc::downgrade(&socket)));
        socket.local.replace(Address::Unix(name));
        Ok(0)
    }

    pub(super) fn sys_listen(&self, fd: i32, backlog: u32) -> Result {
        let socket = self.socket(fd)?;
        match socket.state.get() {
            _ if socket.kind == SOCK_DGRAM => return fail(Errno::EOPNOTSUPP),
            State::Idle if socket.family == AF_INET => self.kernel.claim_listening_port(&socket)?,
            State::Idle if *socket.local.borrow() == Address::Unix(Vec::new()) => {
                return fail(Errno::EINVAL);
            }
            State::Idle | State::Listening { .. } => {}
            State::Connected => return fail(Errno::EINVAL),
        }
        self.kernel.machine.activity.borrow_mut().has_listened = true;
        // The limit is `somaxconn`, and the queue holds one more (`sk_acceptq_is_full`).
        socket.state.set(State::Listening {
            backlog: backlog.min(4096) as usize + 1,
        });
        socket.incoming.notify(&socket.incoming.drains);
        Ok(0)
    }

    pub(super) async fn sys_accept(&self, fd: i32, at: u64, len_at: u64, flags: i32) -> Result {
        let file = self.file(fd)?;
        let listener = file.socket()?;
        check_flags(flags, SOCK_NONBLOCK | SOCK_CLOEXEC)?;
        if listener.kind == SOCK_DGRAM {
            return fail(Errno::EOPNOTSUPP);
        }
        // Check for a free descriptor first, so that the connection stays in the queue if there is
        // none.
        self.free_descriptor(0)?;
        let attempt = || {
            let errno = if listener.is_listening() {
                Errno::EAGAIN
            } else {
                Errno::EINVAL
            };
            Ok(listener.pending.borrow_mut().pop_front().ok_or(errno)?)
        };
        let socket = self.wait_on_socket(&file, SO_RCVTIMEO, attempt).await?;
        listener.incoming.notify(&listener.incoming.drains);
        let peer = socket.peer.borrow().as_ref().map(|it| socket.encode(it));
        if let Some(at) = optional(at) {
            self.write_sized(at, len_at, &peer.unwrap_or_default())?;
        }
        self.add_object(Object::Socket(socket), O_RDWR | flags)
    }

    /// Retries `attempt` until it completes or times out. `option` selects the timeout:
    /// `SO_RCVTIMEO` or `SO_SNDTIMEO`. A call with a timeout is not restarted after a signal.
    async fn wait_on_socket<T>(
        &self,
        file: &OpenFile,
        option: i32,
        attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let deadline = self.socket_deadline(file, option, 0)?;
        let result = self.wait(Wait::Io, deadline, attempt).await;
        if deadline == Deadline::Never {
            result
        } else {
            without_restart(result)
        }
    }

    /// Finds the socket that is bound to a Unix address. It must be of the given type.
    pub(super) fn unix_peer(&self, name: &[u8], kind: i32) -> Result<Rc<Socket>> {
        let endpoint = match name {
            [0, ..] => Endpoint::Abstract(name.to_vec()),
            _ => {
                let context = self.context();
                let inode = self
                    .resolve_path(&context, AT_FDCWD, name, Last::Follow)?
                    .into_existing()?
                    .inode;
                context.check_permission(&inode, W_OK)?;
                self.kernel.claim_channel(inode.id, "a Unix socket")?;
                Endpoint::Path(inode.id)
            }
        };
        match self.kernel.bound_to(&endpoint).pop() {
            Some(peer) if peer.kind == kind => Ok(peer),
            Some(_) => fail(Errno::EPROTOTYPE),
            None => fail(Errno::ECONNREFUSED),
        }
    }

    pub(super) async fn sys_connect(&self, fd: i32, at: u64, len: u32) -> Result {
        let file = self.file(fd)?;
        let socket = file.socket()?;
        let address = self.read_address(socket, at, len, AddressUse::Destination)?;
        let machine = &self.kernel.machine;
        machine.activity.borrow_mut().connected_ns = Some(machine.true_ns());
        match (socket.state.get(), address) {
            (_, address) if socket.kind == SOCK_DGRAM => {
                return self.connect_datagram(socket, address);
            }
            _ if socket.tcp_state() == TcpState::SynSent && file.has_flag(O_NONBLOCK) => {
                return fail(Errno::EALREADY);
            }
            _ if socket.is_outcome_due.get() => {}
            (State::Idle, None | Some(Address::Netlink(_))) => return fail(Errno::EAFNOSUPPORT),
            (State::Idle, Some(Address::Unix(name))) => {
                return self
                    .wait_on_socket(&file, SO_SNDTIMEO, || self.connect_unix(socket, &name))
                    .await;
            }
            (State::Idle, Some(Address::Inet(to))) => {
                self.connect_tcp(socket, to)?;
                socket.is_outcome_due.set(true);
                if file.has_flag(O_NONBLOCK) {
                    return fail(Errno::EINPROGRESS);
                }
            }
            _ => return fail(Errno::EISCONN),
        }
        let attempt = || {
            socket
                .is_outcome_due
                .set(socket.tcp_state() == TcpState::SynSent);
            socket.take_connect_result()
        };
        match self.wait_on_socket(&file, SO_SNDTIMEO, attempt).await {
            // The attempt continues after `SO_SNDTIMEO` has passed (`socket(7)`).
            Err(Failure::Errno(Errno::EAGAIN)) => fail(Errno::EINPROGRESS),
            result => result,
        }
    }

    fn connect_unix(&self, socket: &Rc<Socket>, name: &[u8]) -> Result {
        let listener = self.unix_peer(name, socket.kind)?;
        if !listener.is_listening() {
            return fail(Errno::ECONNREFUSED);
        }
        if !listener.can_admit() {
            return fail(Errno::EAGAIN);
        }
        socket.join(&listener.admit(&self.kernel, listener.local.borrow().clone()));
        Ok(0)
    }

    fn connect_datagram(&self, socket: &Rc<Socket>, peer: Option<Address>) -> Result {
        match &peer {
            Some(Address::Inet(to)) => {
                self.check_route(to.ip())?;
                socket
                    .local
                    .replace(Address::Inet(self.kernel.source_address(socket, to.ip())?));
            }
            Some(Address::Unix(name)) => drop(
                socket
                    .outgoing
                    .replace(self.unix_peer(name, SOCK_DGRAM)?.incoming.clone()),
            ),
            Some(Address::Netlink(_)) => drop(self.bind_netlink(socket, 0)?),
            None => self.kernel.reset_source_address(socket),
        }
        socket.state.set(if peer.is_some() {
            State::Connected
        } else {
            State::Idle
        });
        socket.peer.replace(peer);
        Ok(0)
    }

    pub(super) fn sys_shutdown(&self, fd: i32, how: i32) -> Result {
        let socket = self.socket(fd)?;
        match socket.state.get() {
            _ if !(SHUT_RD..=SHUT_RDWR).contains(&how) => return fail(Errno::EINVAL),
            State::Listening { .. } if how != SHUT_WR => {
                socket.state.set(State::Idle);
                socket.stop_listening();
            }
            State::Listening { .. } => {}
            _ if socket.kind == SOCK_DGRAM => {
                socket
                    .is_read_shut
                    .update(|is_shut| is_shut || how != SHUT_WR);
                socket
                    .is_write_shut
                    .update(|is_shut| is_shut || how != SHUT_RD);
            }
            State::Idle => return fail(Errno::ENOTCONN),
            State::Connected => match socket.tcp() {
                Some(tcp) => tcp.update(|endpoint, now_ns| endpoint.shut_down(how, now_ns))?,
                None => {
                    if how != SHUT_WR {
                        socket.incoming.close_write();
                    }
                    if how != SHUT_RD {
                        socket.outgoing().close_write();
                    }
                }
            },
        }
        socket.incoming.notify(&socket.incoming.arrivals);
        // On an unconnected UDP socket, `shutdown` takes effect but still returns an error
        // (`inet_shutdown`).
        if (socket.family, socket.kind, socket.state.get()) == (AF_INET, SOCK_DGRAM, State::Idle) {
            return fail(Errno::ENOTCONN);
        }
        Ok(0)
    }

    pub(super) fn sys_getsockname(&self, fd: i32, at: u64, len_at: u64) -> Result {
        let socket = self.socket(fd)?;
        self.write_sized(at, len_at, &socket.encode(&socket.local.borrow()))
    }

    pub(super) fn sys_getpeername(&self, fd: i32, at: u64, len_at: u64) -> Result {
        let socket = self.socket(fd)?;
        let peer = socket
            .peer
            .borrow()
            .clone()
            .filter(|_| !matches!(socket.tcp_state(), TcpState::SynSent | TcpState::Close));
        self.write_sized(at, len_at, &socket.encode(&peer.ok_or(Errno::ENOTCONN)?))
    }
}
