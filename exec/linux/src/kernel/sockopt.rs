//! Socket options, and the network interfaces of a machine.

use super::abi::{self, Ifconf, Ifreq, Linger, TcpInfo, TimeValue, Timeval};
use super::descriptors::OpenFile;
use super::netlink::{Interface, MTU, NETMASK};
use super::socket::{Address, BUFFER_BYTES, Socket, State};
use super::task::Task;
use super::time::Deadline;
use super::unimplemented::socket_option;
use super::{Result, fail};
use gamekeeper_io::time::US_PER_S;
use libc::*;
use nix::errno::Errno;
use std::mem::offset_of;
use std::net::Ipv4Addr;

/// An option of Linux 6.15.
const TCP_RTO_MAX_MS: i32 = 44;
const SIOCATMARK: u64 = 0x8905;
/// The size of the name of a congestion control algorithm.
const ALGORITHM_BYTES: usize = 16;

/// True for the options that are either on or off, and initially off.
fn is_flag(level: i32, name: i32) -> bool {
    match (level, name) {
        (SOL_SOCKET, SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE) => true,
        (SOL_SOCKET, SO_TIMESTAMP | SO_TIMESTAMPNS) => true,
        (IPPROTO_IP, IP_PKTINFO | IP_RECVTTL | IP_RECVTOS | IP_RECVORIGDSTADDR) => true,
        (IPPROTO_IP, IP_RECVERR | IP_FREEBIND) => true,
        (IPPROTO_IPV6, IPV6_V6ONLY | IPV6_RECVPKTINFO) => true,
        (IPPROTO_IPV6, IPV6_RECVHOPLIMIT | IPV6_RECVTCLASS) => true,
        // The remaining options affect only timing, or features that the network does not have.
        (SOL_SOCKET, SO_BROADCAST | SO_OOBINLINE) | (IPPROTO_UDP, UDP_GRO) => true,
        (IPPROTO_TCP, TCP_NODELAY | TCP_CORK | TCP_FASTOPEN_CONNECT) => true,
        (IPPROTO_IPV6, IPV6_DONTFRAG) => true,
        (SOL_NETLINK, NETLINK_EXT_ACK) => true,
        _ => false,
    }
}

/// Returns the default value and the size of an option that can be set. Any other option fails
/// with `ENOPROTOOPT`.
fn default_of(level: i32, name: i32) -> Option<(u64, usize)> {
    let value = match (level, name) {
        (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => return Some((0, size_of::<Timeval>())),
        (SOL_SOCKET, SO_LINGER) => return Some((0, size_of::<Linger>())),
        (SOL_SOCKET, SO_RCVBUF | SO_SNDBUF) => BUFFER_BYTES,
        _ if is_flag(level, name) => 0,
        (SOL_SOCKET, SO_RCVLOWAT) => 1,
        (IPPROTO_TCP, TCP_KEEPIDLE) => 7_200,
        (IPPROTO_TCP, TCP_KEEPINTVL) => 75,
        (IPPROTO_TCP, TCP_KEEPCNT) => 9,
        (IPPROTO_TCP, TCP_USER_TIMEOUT) => 0,
        // The remaining options affect only timing, or features that the network does not have.
        (SOL_SOCKET, SO_PRIORITY | SO_BUSY_POLL | SO_MARK) => 0,
        (SOL_SOCKET, SO_INCOMING_CPU | SO_MAX_PACING_RATE) => u32::MAX.into(),
        (IPPROTO_TCP, TCP_CONGESTION) => {
            return Some((abi::decode_padded(b"cubic"), ALGORITHM_BYTES));
        }
        (IPPROTO_IP, IP_MULTICAST_TTL | IP_MULTICAST_LOOP) => 1,
        (IPPROTO_TCP, TCP_QUICKACK | TCP_DEFER_ACCEPT) => 0,
        (IPPROTO_TCP, TCP_FASTOPEN | TCP_NOTSENT_LOWAT) => 0,
        (IPPROTO_TCP, TCP_WINDOW_CLAMP | TCP_THIN_LINEAR_TIMEOUTS) => 0,
        (IPPROTO_TCP, TCP_MAXSEG) => 1_460,
        (IPPROTO_IP, IP_TOS | IP_MTU_DISCOVER | IP_MULTICAST_ALL) => 0,
        (IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT) => 0,
        (IPPROTO_IP, IP_TTL) | (IPPROTO_IPV6, IPV6_UNICAST_HOPS) => 64,
        (IPPROTO_IPV6, IPV6_TCLASS | IPV6_MTU_DISCOVER | IPV6_RECVERR) => 0,
        (IPPROTO_IPV6, IPV6_MULTICAST_HOPS | IPV6_MULTICAST_LOOP | IPV6_MULTICAST_ALL) => 1,
        _ => return None,
    };
    Some((value, 4))
}

impl Socket {
    fn option_bytes(&self, level: i32, name: i32) -> Option<Vec<u8>> {
        let (default, size) = default_of(level, name)?;
        let set = self.options.borrow().get(&(level, name)).cloned();
        set.or_else(|| Some(u128::from(default).to_le_bytes()[..size].to_vec()))
    }

    /// Returns a `tcp_info` with the state, the segment sizes, and the unacknowledged segments or
    /// the queue of a listener. The other statistics are zero.
    fn tcp_info(&self) -> Vec<u8> {
        let backlog = match self.state.get() {
            State::Listening { backlog } => backlog as u32 - 1,
            _ => 0,
        };
        let mss = self.option(IPPROTO_TCP, TCP_MAXSEG) as u32;
        let queued = match self.tcp() {
            Some(tcp) if !tcp.endpoint().has_ended() => {
                let in_flight = self.queued_bytes() - tcp.endpoint().unsent_bytes();
                (in_flight as u32).div_ceil(mss.max(1))
            }
            _ => self.pending.borrow().len() as u32,
        };
        abi::encode(TcpInfo {
            state: self.tcp_state() as u8,
            send_mss: mss,
            receive_mss: mss,
            queued,
            backlog,
            ..Default::default()
        })
    }

    /// True for a UDP socket with `IP_RECVERR`.
    pub(super) fn queues_errors(&self) -> bool {
        self.kind == SOCK_DGRAM && self.option(IPPROTO_IP, IP_RECVERR) != 0
    }

    /// The value of an integer option.
    pub(super) fn option(&self, level: i32, name: i32) -> u64 {
        match self.options.borrow().get(&(level, name)) {
            Some(bytes) => abi::decode_padded(bytes),
            None => default_of(level, name).map_or(0, |(default, _)| default),
        }
    }
}

impl Task {
    /// The deadline of a call with these flags. `option` is `SO_RCVTIMEO` or `SO_SNDTIMEO`.
    pub(super) fn socket_deadline(
        &self,
        file: &OpenFile,
        option: i32,
        flags: i32,
    ) -> Result<Deadline> {
        if file.has_flag(O_NONBLOCK) || flags & MSG_DONTWAIT != 0 {
            return Ok(Deadline::Now);
        }
        let time = file
            .socket()?
            .option_bytes(SOL_SOCKET, option)
            .unwrap_or_default();
        Ok(match abi::decode_padded::<Timeval>(&time).to_ns()? {
            0 => Deadline::Never,
            ns => {
                self.end_call_at_pause();
                self.kernel.deadline_in(ns)
            }
        })
    }

    pub(super) fn sys_setsockopt(
        &self,
        fd: i32,
        level: i32,
        name: i32,
        at: u64,
        len: u32,
    ) -> Result {
        let socket = self.socket(fd)?;
        if level != SOL_SOCKET && socket.family == AF_UNIX {
            return fail(Errno::EOPNOTSUPP);
        }
        if level == IPPROTO_IPV6 && !socket.is_ipv6.get() {
            return fail(Errno::ENOPROTOOPT);
        }
        let is_bound = matches!(*socket.local.borrow(), Address::Inet(it) if it.port() != 0);
        if (level, name) == (IPPROTO_IPV6, IPV6_V6ONLY) && is_bound {
            return fail(Errno::EINVAL);
        }
        if level == IPPROTO_TCP && socket.kind != SOCK_STREAM {
            return fail(Errno::ENOPROTOOPT);
        }
        // The simulated version of Linux predates this option, so its absence is no limit to report.
        if (level, name) == (IPPROTO_TCP, TCP_RTO_MAX_MS) {
            return fail(Errno::ENOPROTOOPT);
        }
        if let (SOL_SOCKET, SO_MARK | SO_RCVBUFFORCE | SO_SNDBUFFORCE) = (level, name) {
            return fail(Errno::EPERM);
        }
        let reject = || {
            self.reject(
                format!("setsockopt({})", socket_option(level, name)),
                Errno::ENOPROTOOPT,
            )
        };
        let Some((_, size)) = default_of(level, name) else {
            return reject();
        };
        let len = match (level, name, len as usize) {
            (.., len) if len >= size => size,
            (IPPROTO_IP, _, 1..) => 1,
            (IPPROTO_TCP, TCP_CONGESTION, len @ 1..) => len,
            _ => return fail(Errno::EINVAL),
        };
        let mut value = self.read_bytes(at, len as u64)?;
        value.resize(size, 0);
        match (level, name, abi::decode_padded::<i32>(&value)) {
            (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO, _)
                if abi::decode_padded::<Timeval>(&value).microseconds >= US_PER_S =>
            {
                return fail(Errno::EDOM);
            }
            (IPPROTO_TCP, TCP_KEEPIDLE | TCP_KEEPINTVL, ..1 | 32_768..)
            | (IPPROTO_TCP, TCP_KEEPCNT, ..1 | 128..)
            | (IPPROTO_TCP, TCP_USER_TIMEOUT, ..0) => return fail(Errno::EINVAL),
            (IPPROTO_TCP, TCP_CONGESTION, _)
                if !value.starts_with(b"cubic\0") && !value.starts_with(b"reno\0") =>
            {
                return fail(Errno::ENOENT);
            }
            (SOL_SOCKET, SO_RCVLOWAT, ..0 | 2..) => return reject(),
            (.., flag) if is_flag(level, name) => {
                value = u32::from(flag != 0).to_le_bytes().to_vec()
            }
            _ => {}
        }
        if let (SOL_SOCKET, SO_RCVBUF | SO_SNDBUF) = (level, name) {
            // Linux limits the size, and doubles it (`socket(7)`).
            let pipe = if name == SO_RCVBUF {
                socket.incoming.clone()
            } else {
                socket.outgoing()
            };
            pipe.set_capacity(abi::decode_padded::<u64>(&value).min(4 << 20) * 2);
            value = (pipe.capacity() as u32).to_le_bytes().to_vec();
        }
        socket.options.borrow_mut().insert((level, name), value);
        if let Some(tcp) = socket.tcp() {
            tcp.update(|endpoint, now_ns| endpoint.configure(socket.tcp_settings(), now_ns));
        }
        Ok(0)
    }

    pub(super) fn sys_getsockopt(
        &self,
        fd: i32,
        level: i32,
        name: i32,
        at: u64,
        len_at: u64,
    ) -> Result {
        let socket = self.socket(fd)?;
        let number = |value: i32| value.to_le_bytes().to_vec();
        let mut value = match (level, name) {
            (SOL_SOCKET, SO_ERROR) => number(socket.take_error().map_or(0, |errno| errno as i32)),
            (SOL_SOCKET, SO_TYPE) => number(socket.kind),
            (IPPROTO_IPV6, _) if !socket.is_ipv6.get() => return fail(Errno::EOPNOTSUPP),
            (SOL_SOCKET, SO_DOMAIN) if socket.is_ipv6.get() => number(AF_INET6),
            (SOL_SOCKET, SO_DOMAIN) => number(socket.family),
            (SOL_SOCKET, SO_ACCEPTCONN) => number(socket.is_listening().into()),
            (SOL_SOCKET, SO_PROTOCOL) => number(match (socket.family, socket.kind) {
                (AF_INET, SOCK_STREAM) => IPPROTO_TCP,
                (AF_INET, _) => IPPROTO_UDP,
                _ => socket.option(SOL_SOCKET, SO_PROTOCOL) as i32,
            }),

            (SOL_SOCKET, SO_PEERCRED) => abi::encode(socket.peer_owner.get()),
            (SOL_SOCKET, SO_SNDLOWAT) => number(1),
            (SOL_SOCKET, SO_INCOMING_NAPI_ID) => number(0),
            (IPPROTO_IP | IPPROTO_TCP, _) if socket.family == AF_UNIX => {
                return fail(Errno::EOPNOTSUPP);
            }
            (SOL_SOCKET, SO_BINDTODEVICE) | (IPPROTO_IP, IP_OPTIONS) => Vec::new(),
            (IPPROTO_IP, IP_MTU) if socket.peer.borrow().is_none() => return fail(Errno::ENOTCONN),
            (IPPROTO_IP, IP_MTU) => number(MTU as i32),
            (IPPROTO_TCP, _) if socket.kind != SOCK_STREAM => return fail(Errno::EOPNOTSUPP),
            (IPPROTO_TCP, TCP_INFO) => socket.tcp_info(),
            _ => match socket.option_bytes(level, name) {
                Some(value) => value,
                None => {
                    let request = format!("getsockopt({})", socket_option(level, name));
                    return self.reject(request, Errno::ENOPROTOOPT);
                }
            },
        };
        value.truncate(self.read::<u32>(len_at)? as usize);
        self.write_sized(at, len_at, &value)
    }

    pub(super) fn socket_ioctl(&self, socket: &Socket, request: u64, at: u64) -> Result {
        let inet = |ip: Ipv4Addr| Address::Inet((ip, 0).into()).encode();
        let interfaces = self.kernel.interfaces();
        let value_at = at.wrapping_add(offset_of!(Ifreq, value) as u64);
        match request {
            FIONREAD if socket.is_listening() => return fail(Errno::EINVAL),
            FIONREAD if socket.kind == SOCK_DGRAM => {
                let next =
                    (!socket.incoming.is_empty()).then(|| socket.incoming.take_message(true));
                return self.write::<u32>(
                    at,
                    next.transpose()?.map_or(0, |(data, _)| data.len() as u32),
                );
            }
            FIONREAD => return self.write(at, socket.unread_bytes() as u32),
            SIOCATMARK => return self.write::<u32>(at, 0),
            TIOCOUTQ => return self.write(at, socket.queued_bytes() as u32),
            SIOCOUTQNSD => {
                let unsent = socket.tcp().map(|tcp| tcp.endpoint().unsent_bytes());
                return self.write(at, unsent.unwrap_or(socket.queued_bytes()) as u32);
            }
            SIOCGIFCONF => {
                let mut list = Vec::new();
                for Interface { name, ip, .. } in interfaces {
                    list.extend(abi::encode(Ifreq {
                        name: abi::decode_padded(name),
                        value: abi::decode_padded(&inet(ip)),
                    }));
                }
                let Ifconf { len, buffer, .. } = self.read(at)?;
                if buffer != 0 {
                    list.truncate(len as usize / size_of::<Ifreq>() * size_of::<Ifreq>());
                    self.write_bytes(buffer, &list)?;
                }
                return self.write(at, list.len() as u32);
            }
            SIOCGIFNAME => {
                let index = self.read::<u32>(value_at)?;
                let found = interfaces.iter().find(|it| it.index == index);
                let name = [found.ok_or(Errno::ENODEV)?.name, &[0]].concat();
                return self.write_bytes(at, &name).map(|()| 0);
            }
            SIOCGIFINDEX | SIOCGIFFLAGS | SIOCGIFMTU | SIOCGIFADDR | SIOCGIFNETMASK
            | SIOCGIFBRDADDR | SIOCGIFHWADDR | SIOCGIFTXQLEN | SIOCGIFMETRIC => {}
            _ => return self.reject_ioctl(request),
        }
        let name = self.read_string(at, IFNAMSIZ)?;
        let found = interfaces.iter().find(|it| it.name == name);
        let interface = found.ok_or(Errno::ENODEV)?;
        let (hardware, address) = interface.hardware();
        let value = match request {
            SIOCGIFINDEX => abi::encode::<u64>(interface.index.into()),
            SIOCGIFFLAGS => abi::encode::<u64>(interface.flags().into()),
            SIOCGIFTXQLEN => abi::encode::<u64>(1_000),
            SIOCGIFMETRIC => abi::encode::<u64>(0),
            SIOCGIFMTU => abi::encode::<u64>(MTU.into()),
            SIOCGIFADDR => inet(interface.ip),
            SIOCGIFNETMASK => inet(NETMASK),
            SIOCGIFBRDADDR => inet(Ipv4Addr::UNSPECIFIED),
            _ => [&hardware.to_le_bytes()[..], &address].concat(),
        };
        self.write_bytes(value_at, &value).map(|()| 0)
    }
}
