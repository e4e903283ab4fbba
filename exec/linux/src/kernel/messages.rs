//! Sending and receiving on sockets, and UDP between machines.

use super::abi::{Mmsghdr, Msghdr, TimeValue, Timespec};
use super::control::{Overrides, Packet};
use super::descriptors::{Buffers, OpenFile};
use super::hooks::Direction;
use super::ipv6::AddressUse;
use super::ports::choose_receiver;
use super::socket::{Address, Endpoint, Socket, State};
use super::task::{Task, Wait, optional, without_restart};
use super::time::Deadline;
use super::{Failure, Kernel, Result, fail, unsupported};
use crate::dns::{self, NAME_SERVER};
use gamekeeper_reports::rundir::TraceKind;
use libc::*;
use nix::errno::Errno;
use std::mem::offset_of;
use std::net::IpAddr;
use std::rc::{Rc, Weak};

const UDP_BYTES_MAX: u64 = 65_507;
/// The length field of IPv6 does not count the IP header.
const UDP_IPV6_BYTES_MAX: u64 = 65_527;

/// The metadata of a message: its address and its ancillary data.
#[derive(Clone, Default)]
pub(super) struct Envelope {
    /// The destination of a message that is being sent, or the source of one that has arrived.
    address: Option<Address>,
    /// The descriptors of `SCM_RIGHTS`.
    pub(super) files: Vec<Rc<OpenFile>>,
    pub(super) overrides: Overrides,
    /// The headers of a UDP datagram that has arrived, and the wall-clock time of its arrival.
    pub(super) arrival: Option<(Packet, u64)>,
}

impl Envelope {
    pub(super) fn sent_by(source: Address) -> Envelope {
        Envelope {
            address: Some(source),
            ..Envelope::default()
        }
    }

    /// The `sockaddr` of the source, which is empty for a stream.
    fn source_for(&self, socket: &Socket) -> Vec<u8> {
        let address = self.address.as_ref().map(|it| socket.encode(it));
        address.unwrap_or_default()
    }
}

pub(super) struct Received {
    /// The result of the call.
    pub(super) count: u64,
    is_truncated: bool,
    envelope: Envelope,
}

/// What becomes of a datagram that has reached a machine.
#[derive(PartialEq, Eq)]
enum Delivery {
    Queued,
    BufferFull,
    PortClosed,
}

impl Kernel {
    /// Hands a datagram to the socket that is bound to its port.
    fn deliver_datagram(&self, packet: Packet, data: Vec<u8>) -> Delivery {
        let Packet { from, to, .. } = packet;
        let address = Some(Address::Inet(from));
        let mut bound = self.bound_to(&Endpoint::Inet(SOCK_DGRAM, to));
        bound.retain(|it| it.peer.borrow().is_none() || *it.peer.borrow() == address);
        let Some(socket) = choose_receiver(bound, from) else {
            return Delivery::PortClosed;
        };
        if socket.incoming.free() < data.len() as u64 {
            return Delivery::BufferFull;
        }
        self.machine
            .announce_message(Direction::Received, [packet.from, packet.to], &data);
        socket.incoming.push(
            data,
            Envelope {
                address,
                arrival: Some((packet, self.wall_ns())),
                ..Envelope::default()
            },
        );
        Delivery::Queued
    }

    /// Sends a datagram. It is lost if the route is blocked or the receiver's buffer is full.
    /// Faults affect neither local datagrams nor the name server.
    fn send_datagram(&self, sender: &Rc<Socket>, packet: Packet, data: Vec<u8>) {
        self.machine
            .announce_message(Direction::Sent, [packet.from, packet.to], &data);
        if packet.to == NAME_SERVER.into() {
            if let Some(response) = dns::respond(self.machine.image.dns_records(), &data) {
                let reverse = Packet {
                    from: packet.to,
                    to: packet.from,
                    ..packet
                };
                self.deliver_datagram(reverse, response);
            }
            return;
        }
        // By default, only a connected socket learns that the port is closed (`__udp4_lib_err`).
        let connected = if sender.peer.borrow().is_some() || sender.queues_errors() {
            Rc::downgrade(sender)
        } else {
            Weak::new()
        };
        let len = data.len();
        let deliver = move |kernel: &Kernel| {
            let delivery = kernel.deliver_datagram(packet, data);
            if delivery == Delivery::PortClosed
                && let Some(sender) = connected.upgrade()
            {
                sender.was_refused.set(true);
                sender.incoming.set_error(Errno::ECONNREFUSED);
            }
            delivery
        };
        let remote = match packet.to.ip() {
            IpAddr::V4(ip) if !self.is_local(ip.into()) => ip,
            _ => {
                deliver(self);
                return;
            }
        };
        self.machine.note_message_sent();
        let number = self.machine.log_datagram(remote, packet.to.port(), len);
        let Some((there, latencies_ns)) = self.machine.datagram_route(remote) else {
            return;
        };
        for (deliver, latency_ns) in
            std::iter::repeat_n(deliver, latencies_ns.len()).zip(latencies_ns)
        {
            let kernel = there.clone();
            there.executor.spawn_background(async move {
                kernel.sleep_ns(latency_ns).await;
                if deliver(&kernel) == Delivery::Queued {
                    kernel
                        .machine
                        .log_as(TraceKind::Delivery, format_args!("{number}"));
                }
            });
        }
    }
}

impl Task {
    /// Fails for an address outside the simulated network.
    pub(super) fn check_route(&self, to: IpAddr) -> Result<()> {
        let exists = self.kernel.is_local(to)
            || matches!(to, IpAddr::V4(ip) if self.kernel.machine.neighbour(ip).is_some());
        if exists {
            Ok(())
        } else {
            fail(Errno::ENETUNREACH)
        }
    }

    pub(super) async fn send(
        &self,
        file: &OpenFile,
        from: &Buffers,
        mut envelope: Envelope,
        flags: i32,
    ) -> Result {
        if flags & MSG_OOB != 0 {
            return unsupported("MSG_OOB is not simulated");
        }
        // Behave as if `net.ipv4.tcp_fastopen` were 0.
        if flags & MSG_FASTOPEN != 0 {
            return self.reject("send(MSG_FASTOPEN)", Errno::EOPNOTSUPP);
        }
        let socket = file.socket()?;
        let deadline = self.socket_deadline(file, SO_SNDTIMEO, flags)?;
        if flags & MSG_MORE != 0 && (socket.family, socket.kind) == (AF_INET, SOCK_DGRAM) {
            return unsupported("MSG_MORE is not simulated for UDP");
        }
        let put = |done: u64| match socket.incoming.error.get() {
            _ if socket.is_tcp() => self.send_tcp(socket, from, done),
            Some(_) if done > 0 => fail(Errno::EPIPE),
            Some(_) => fail(socket.incoming.error.take().unwrap_or(Errno::EPIPE)),
            None if socket.kind == SOCK_STREAM => {
                self.send_unix_bytes(socket, from, done, &mut envelope)
            }
            None if socket.is_write_shut.get() => fail(Errno::EPIPE),
            None => self.send_message(socket, from, &envelope),
        };
        let raises_sigpipe = flags & MSG_NOSIGNAL == 0 && socket.kind == SOCK_STREAM;
        let result = self.write_stream(deadline, from, raises_sigpipe, put).await;
        if deadline == Deadline::Never {
            result
        } else {
            without_restart(result)
        }
    }

    fn send_unix_bytes(
        &self,
        socket: &Socket,
        from: &Buffers,
        done: u64,
        envelope: &mut Envelope,
    ) -> Result {
        let pipe = socket.outgoing();
        match socket.state.get() {
            State::Connected if !pipe.is_write_closed.get() => {}
            State::Idle => return fail(Errno::ENOTCONN),
            _ => return fail(Errno::EPIPE),
        }
        if from.len() == 0 {
            return Ok(0);
        }
        if pipe.is_read_closed.get() {
            return fail(Errno::EPIPE);
        }
        if pipe.free() == 0 {
            return fail(Errno::EAGAIN);
        }
        let data = self.gather(from, done, pipe.free())?;
        let count = data.len() as u64;
        let files = std::mem::take(&mut envelope.files);
        pipe.push(
            data,
            Envelope {
                files,
                ..Envelope::default()
            },
        );
        Ok(count)
    }

    fn send_message(&self, socket: &Rc<Socket>, from: &Buffers, envelope: &Envelope) -> Result {
        let pipe = match (&envelope.address, socket.peer.borrow().as_ref()) {
            (Some(Address::Inet(to)), _) | (None, Some(Address::Inet(to))) => {
                if to.port() == 0 {
                    return fail(Errno::EINVAL);
                }
                let bytes_max = if to.is_ipv4() {
                    UDP_BYTES_MAX
                } else {
                    UDP_IPV6_BYTES_MAX
                };
                if from.len() > bytes_max {
                    return fail(Errno::EMSGSIZE);
                }
                self.check_route(to.ip())?;
                let local = self.kernel.source_address(socket, to.ip())?;
                let packet = envelope.overrides.build_packet(socket, local, *to)?;
                self.kernel
                    .send_datagram(socket, packet, self.gather(from, 0, u64::MAX)?);
                return Ok(from.len());
            }
            _ if socket.family == AF_NETLINK => {
                self.send_netlink(socket, &self.gather(from, 0, u64::MAX)?)?;
                return Ok(from.len());
            }
            (Some(Address::Unix(name)), _) => self.unix_peer(name, SOCK_DGRAM)?.incoming.clone(),
            (None, Some(Address::Unix(_))) => socket.outgoing(),
            (None, None) if socket.family == AF_INET => return fail(Errno::EDESTADDRREQ),
            _ => return fail(Errno::ENOTCONN),
        };
        match from.len() {
            _ if pipe.is_read_closed.get() && socket.kind == SOCK_DGRAM => {
                socket.peer.take();
                socket.state.set(State::Idle);
                fail(Errno::ECONNREFUSED)
            }
            _ if pipe.is_read_closed.get() || pipe.is_write_closed.get() => fail(Errno::EPIPE),
            len if len > pipe.capacity() => fail(Errno::EMSGSIZE),
            _ if !pipe.is_writable() => fail(Errno::EAGAIN),
            len => {
                let local = Some(socket.local.borrow().clone());
                let address = local.filter(|name| *name != Address::Unix(Vec::new()));
                let files = envelope.files.clone();
                pipe.push(
                    self.gather(from, 0, len)?,
                    Envelope {
                        address,
                        files,
                        ..Envelope::default()
                    },
                );
                Ok(len)
            }
        }
    }

    pub(super) async fn receive(
        &self,
        file: &OpenFile,
        into: &Buffers,
        flags: i32,
    ) -> Result<Received> {
        let socket = file.socket()?;
        let deadline = self.socket_deadline(file, SO_RCVTIMEO, flags)?;
        let has = |flag: i32| flags & flag != 0;
        let is_unconnected = matches!(socket.state.get(), State::Idle | State::Listening { .. });
        match socket.kind {
            _ if has(MSG_OOB) => return fail(Errno::EINVAL),
            // The queue is certainly empty until a datagram has been refused.
            _ if has(MSG_ERRQUEUE) && socket.queues_errors() && socket.was_refused.get() => {
                return unsupported("the error queue of IP_RECVERR is not simulated");
            }
            _ if has(MSG_ERRQUEUE) => return fail(Errno::EAGAIN),
            SOCK_STREAM if is_unconnected && socket.family == AF_UNIX => {
                return fail(Errno::EINVAL);
            }
            SOCK_STREAM | SOCK_SEQPACKET if is_unconnected => return fail(Errno::ENOTCONN),
            _ => {}
        }
        let mut received = Received {
            count: 0,
            is_truncated: false,
            envelope: Envelope::default(),
        };
        let attempt = || {
            if socket.is_tcp() {
                return self.receive_tcp(socket, into, flags, &mut received.count);
            }
            let incoming = &socket.incoming;
            let has_ended = socket.is_read_shut.get() && deadline != Deadline::Now;
            if has_ended && incoming.is_empty() && incoming.error.get().is_none() {
                return Ok(());
            }
            if socket.kind != SOCK_STREAM {
                // A pending error comes before the queued messages (`__skb_recv_udp`).
                if let Some(errno) = incoming.error.take() {
                    return fail(errno);
                }
                let (data, envelope) = socket.incoming.take_message(has(MSG_PEEK))?;
                let copied = self.scatter(into, 0, &data)?;
                let len = data.len() as u64;
                let count = if has(MSG_TRUNC) { len } else { copied };
                received = Received {
                    count,
                    is_truncated: copied < len,
                    envelope,
                };
                return Ok(());
            }
            loop {
                if received.count > 0
                    && socket.incoming.is_empty()
                    && socket.incoming.error.get().is_some()
                {
                    return Ok(());
                }
                let (data, envelope) = socket.incoming.peek_bytes(into.len() - received.count)?;
                received.count += self.scatter(into, received.count, &data)?;
                self.end_call_at_pause();
                // The data stays in the buffer if it cannot be copied.
                if !has(MSG_PEEK) {
                    incoming.discard(data.len());
                }
                received.envelope.files.extend(envelope.files);
                let is_complete = received.count == into.len()
                    || data.is_empty()
                    || !received.envelope.files.is_empty();
                if !has(MSG_WAITALL) || is_complete || has(MSG_PEEK) {
                    return Ok(());
                }
            }
        };
        match self.wait(Wait::Io, deadline, attempt).await {
            Err(Failure::Interrupted) if received.count == 0 && deadline != Deadline::Never => {
                fail(Errno::EINTR)
            }
            Err(failure) if received.count == 0 => Err(failure),
            Ok(()) | Err(_) => Ok(received),
        }
    }

    fn destination(&self, file: &OpenFile, at: u64, len: u32) -> Result<Option<Address>> {
        let socket = file.socket()?;
        if at == 0 || len == 0 || socket.kind != SOCK_DGRAM {
            return Ok(None);
        }
        self.read_address(socket, at, len, AddressUse::Destination)
    }

    pub(super) async fn sys_sendto(
        &self,
        fd: i32,
        from: &Buffers,
        flags: i32,
        at: u64,
        len: u32,
    ) -> Result {
        let file = self.file(fd)?;
        let envelope = Envelope {
            address: self.destination(&file, at, len)?,
            ..Envelope::default()
        };
        self.send(&file, from, envelope, flags).await
    }

    pub(super) async fn sys_recvfrom(
        &self,
        fd: i32,
        into: &Buffers,
        flags: i32,
        at: u64,
        len_at: u64,
    ) -> Result {
        let file = self.file(fd)?;
        let received = self.receive(&file, into, flags).await?;
        if let Some(at) = optional(at) {
            self.write_sized(at, len_at, &received.envelope.source_for(file.socket()?))?;
        }
        Ok(received.count)
    }

    pub(super) async fn sys_sendmsg(&self, fd: i32, header: u64, flags: i32) -> Result {
        let file = self.file(fd)?;
        let message: Msghdr = self.read(header)?;
        let address = self.destination(&file, message.name, message.name_len)?;
        let control = self.read_bytes(message.control, message.control_len)?;
        let envelope = self.parse_control(&control)?;
        self.send(
            &file,
            &self.buffers(message.parts, message.part_count)?,
            Envelope {
                address,
                ..envelope
            },
            flags,
        )
        .await
    }

    pub(super) async fn sys_recvmsg(&self, fd: i32, header: u64, flags: i32) -> Result {
        let message: Msghdr = self.read(header)?;
        let file = self.file(fd)?;
        let received = self
            .receive(
                &file,
                &self.buffers(message.parts, message.part_count)?,
                flags,
            )
            .await?;
        let source = received.envelope.source_for(file.socket()?);
        let field = |offset: usize| header + offset as u64;
        if let Some(at) = optional(message.name) {
            self.write_sized(at, field(offset_of!(Msghdr, name_len)), &source)?;
        }
        let capacity = match message.control {
            0 => 0,
            _ => message.control_len as usize,
        };
        let built = self.build_control(file.socket()?, received.envelope, capacity, flags)?;
        let mut result_flags = if received.is_truncated { MSG_TRUNC } else { 0 };
        result_flags |= flags & MSG_CMSG_CLOEXEC;
        result_flags |= if built.is_truncated { MSG_CTRUNC } else { 0 };
        self.write_bytes(message.control, &built.bytes)?;
        self.write(field(offset_of!(Msghdr, control_len)), built.bytes.len())?;
        self.write(field(offset_of!(Msghdr, flags)), result_flags as u32)?;
        Ok(received.count)
    }

    /// `sendmmsg` and `recvmmsg`: calls `transfer` with the address of each header and its flags.
    pub(super) async fn for_each_message(
        &self,
        headers: u64,
        count: u32,
        mut flags: i32,
        transfer: impl AsyncFn(u64, i32) -> Result,
    ) -> Result {
        for index in 0..count.into() {
            let header = headers + index * size_of::<Mmsghdr>() as u64;
            match transfer(header, flags).await {
                Ok(len) => self.write(header + offset_of!(Mmsghdr, len) as u64, len as u32)?,
                Err(Failure::Errno(_) | Failure::Interrupted) if index > 0 => return Ok(index),
                Err(failure) => return Err(failure),
            };
            self.end_call_at_pause();
            flags |= if flags & MSG_WAITFORONE != 0 {
                MSG_DONTWAIT
            } else {
                0
            };
        }
        Ok(count.into())
    }

    /// Linux checks the timeout only after each message (`recvmmsg(2)`, BUGS).
    pub(super) async fn sys_recvmmsg(
        &self,
        fd: i32,
        headers: u64,
        count: u32,
        flags: i32,
        timeout: u64,
    ) -> Result {
        let deadline = self.deadline_after(timeout)?;
        let receive = async |header, flags| {
            let due_ns = deadline.monotonic_ns(&self.kernel);
            if header != headers && due_ns.is_some_and(|ns| ns <= self.kernel.monotonic_ns()) {
                return fail(Errno::EAGAIN);
            }
            self.sys_recvmsg(fd, header, flags).await
        };
        let received = self
            .for_each_message(headers, count, flags, receive)
            .await?;
        if timeout != 0 {
            self.write(
                timeout,
                Timespec::from_ns(deadline.remaining_ns(&self.kernel)),
            )?;
        }
        Ok(received)
    }
}
