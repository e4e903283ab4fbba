//! Socket options, and the network interfaces of a machine.

use super::descriptors::OpenFile;
use super::netlink::{Interface, MTU, NETMASK};
use super::socket::{Address, BUFFER_BYTES, Socket};
use super::task::{Task, bytes_of, integer};
use super::time::{Deadline, TIMEVAL, nanoseconds};
use super::{Result, USER, fail};
use libc::*;
use nix::errno::Errno;
use std::net::{Ipv4Addr, SocketAddrV4};

const INTERFACE_REQUEST_BYTES: usize = 40;

/// Returns the default value and the size of an option that can be set. Any other option fails
/// with `ENOPROTOOPT`.
fn default_of(level: i32, name: i32) -> Option<(u64, usize)> {
    let value = match (level, name) {
        (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO) => return Some((0, 16)),
        (SOL_SOCKET, SO_LINGER) => return Some((0, 8)),
        (SOL_SOCKET, SO_RCVBUF | SO_SNDBUF) => BUFFER_BYTES,
        (SOL_SOCKET, SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE) => 0,
        (IPPROTO_TCP, TCP_KEEPIDLE) => 7_200,
        (IPPROTO_TCP, TCP_KEEPINTVL) => 75,
        (IPPROTO_TCP, TCP_KEEPCNT) => 9,
        (IPPROTO_TCP, TCP_USER_TIMEOUT) | (IPPROTO_IPV6, IPV6_V6ONLY) => 0,
        (IPPROTO_IP, IP_RECVERR) => 0,
        // The remaining options affect only timing, or features that the network does not have.
        (SOL_SOCKET, SO_BROADCAST | SO_OOBINLINE | SO_PRIORITY) => 0,
        (IPPROTO_TCP, TCP_NODELAY | TCP_CORK | TCP_QUICKACK | TCP_DEFER_ACCEPT) => 0,
        (IPPROTO_TCP, TCP_FASTOPEN | TCP_NOTSENT_LOWAT) => 0,
        (IPPROTO_TCP, TCP_MAXSEG) => 1_460,
        (IPPROTO_IP, IP_TOS | IP_MTU_DISCOVER | IP_MULTICAST_ALL) => 0,
        (IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT) => 0,
        (IPPROTO_IP, IP_TTL) | (IPPROTO_IPV6, IPV6_UNICAST_HOPS) => 64,
        (IPPROTO_IPV6, IPV6_TCLASS | IPV6_MTU_DISCOVER | IPV6_RECVERR) => 0,
        (IPPROTO_IPV6, IPV6_MULTICAST_HOPS | IPV6_MULTICAST_ALL) => 1,
        _ => return None,
    };
    Some((value, 4))
}

impl Socket {
    fn option_bytes(&self, level: i32, name: i32) -> Option<Vec<u8>> {
        let (default, size) = default_of(level, name)?;
        let set = self.options.borrow().get(&(level, name)).cloned();
        set.or_else(|| Some(bytes_of(&[default, 0])[..size].to_vec()))
    }

    /// True for a UDP socket with `IP_RECVERR`.
    pub(super) fn queues_errors(&self) -> bool {
        self.kind == SOCK_DGRAM && self.option(IPPROTO_IP, IP_RECVERR) != 0
    }

    /// The value of an integer option.
    pub(super) fn option(&self, level: i32, name: i32) -> u64 {
        match self.options.borrow().get(&(level, name)) {
            Some(bytes) => integer(bytes),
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
        Ok(
            match nanoseconds([integer(&time), integer(&time[8..])], TIMEVAL)? {
                0 => Deadline::Never,
                ns => self.kernel.deadline_in(ns),
            },
        )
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
        let (_, size) = default_of(level, name).ok_or(Errno::ENOPROTOOPT)?;
        if (len as usize) < size {
            return fail(Errno::EINVAL);
        }
        let mut value = self.read_bytes(at, size as u64)?;
        match (level, name, integer(&value) as i32) {
            (SOL_SOCKET, SO_RCVTIMEO | SO_SNDTIMEO, _) if integer(&value[8..]) >= 1_000_000 => {
                return fail(Errno::EDOM);
            }
            (IPPROTO_TCP, TCP_KEEPIDLE | TCP_KEEPINTVL, ..1 | 32_768..)
            | (IPPROTO_TCP, TCP_KEEPCNT, ..1 | 128..)
            | (IPPROTO_TCP, TCP_USER_TIMEOUT, ..0) => return fail(Errno::EINVAL),
            (
                SOL_SOCKET,
                SO_REUSEADDR | SO_REUSEPORT | SO_KEEPALIVE | SO_BROADCAST | SO_OOBINLINE,
                flag,
            )
            | (IPPROTO_TCP, TCP_NODELAY | TCP_CORK, flag) => {
                value = u32::from(flag != 0).to_le_bytes().to_vec()
            }
            _ => {}
        }
        if let (SOL_SOCKET, SO_RCVBUF | SO_SNDBUF) = (level, name) {
            // Linux limits the size, and doubles it.
            let pipe = if name == SO_RCVBUF {
                socket.incoming.clone()
            } else {
                socket.outgoing()
            };
            pipe.set_capacity(integer(&value).min(4 << 20) * 2);
            value = (pipe.capacity() as u32).to_le_bytes().to_vec();
        }
        socket.options.borrow_mut().insert((level, name), value);
        socket.incoming.waiters.notify_all();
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
            (SOL_SOCKET, SO_ERROR) => {
                number(socket.incoming.error.take().map_or(0, |errno| errno as i32))
            }
            (SOL_SOCKET, SO_TYPE) => number(socket.kind),
            (IPPROTO_IPV6, _) if !socket.is_ipv6.get() => return fail(Errno::EOPNOTSUPP),
            (SOL_SOCKET, SO_DOMAIN) if socket.is_ipv6.get() => number(AF_INET6),
            (SOL_SOCKET, SO_DOMAIN) => number(socket.family),
            (SOL_SOCKET, SO_ACCEPTCONN) => number(socket.is_listening().into()),
            (SOL_SOCKET, SO_PROTOCOL) => number(match (socket.family, socket.kind) {
                (AF_INET, SOCK_STREAM) => IPPROTO_TCP,
                (AF_INET, _) => IPPROTO_UDP,
                _ => 0,
            }),

            (SOL_SOCKET, SO_PEERCRED) => [socket.peer_owner.get() as u32, USER, USER]
                .map(u32::to_le_bytes)
                .concat(),
            _ => socket.option_bytes(level, name).ok_or(Errno::ENOPROTOOPT)?,
        };
        value.truncate(self.read_u32(len_at)? as usize);
        self.write_sized(at, len_at, &value)
    }

    pub(super) fn socket_ioctl(&self, socket: &Socket, request: u64, at: u64) -> Result {
        let inet = |ip: Ipv4Addr| Address::Inet(SocketAddrV4::new(ip, 0)).encode();
        let interfaces = self.kernel.interfaces();
        match request {
            FIONREAD if socket.is_listening() => return fail(Errno::EINVAL),
            FIONREAD if socket.kind == SOCK_DGRAM => {
                let next =
                    (!socket.incoming.is_empty()).then(|| socket.incoming.take_message(true));
                return self.write_u32(
                    at,
                    next.transpose()?.map_or(0, |(data, _)| data.len() as u32),
                );
            }
            FIONREAD => return self.write_u32(at, socket.incoming.len() as u32),
            TIOCOUTQ => return self.write_u32(at, socket.outgoing().len() as u32),
            SIOCGIFCONF => {
                let mut list = Vec::new();
                for Interface { name, ip, .. } in interfaces {
                    list.extend([name, &[0; IFNAMSIZ][name.len()..], &inet(ip), &[0; 8]].concat());
                }
                let [capacity, buffer] = self.read_words(at)?;
                if buffer != 0 {
                    list.truncate(
                        capacity as u32 as usize / INTERFACE_REQUEST_BYTES
                            * INTERFACE_REQUEST_BYTES,
                    );
                    self.write_bytes(buffer, &list)?;
                }
                return self.write_u32(at, list.len() as u32);
            }
            SIOCGIFNAME => {
                let index = self.read_u32(at + IFNAMSIZ as u64)?;
                let found = interfaces.iter().find(|it| it.index == index);
                let name = [found.ok_or(Errno::ENODEV)?.name, &[0]].concat();
                return self.write_bytes(at, &name).map(|()| 0);
            }
            SIOCGIFINDEX | SIOCGIFFLAGS | SIOCGIFMTU | SIOCGIFADDR | SIOCGIFNETMASK
            | SIOCGIFBRDADDR | SIOCGIFHWADDR => {}
            _ => return fail(Errno::ENOTTY),
        }
        let name = self.read_string(at, IFNAMSIZ)?;
        let found = interfaces.iter().find(|it| it.name == name);
        let interface = found.ok_or(Errno::ENODEV)?;
        let (hardware, address) = interface.hardware();
        let value = match request {
            SIOCGIFINDEX => bytes_of(&[interface.index.into()]),
            SIOCGIFFLAGS => bytes_of(&[interface.flags().into()]),
            SIOCGIFMTU => bytes_of(&[MTU.into()]),
            SIOCGIFADDR => inet(interface.ip),
            SIOCGIFNETMASK => inet(NETMASK),
            SIOCGIFBRDADDR => inet(Ipv4Addr::UNSPECIFIED),
            _ => [&hardware.to_le_bytes()[..], &address].concat(),
        };
        self.write_bytes(at + IFNAMSIZ as u64, &value).map(|()| 0)
    }
}
