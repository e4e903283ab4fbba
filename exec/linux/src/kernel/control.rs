//! The control messages of `sendmsg` and `recvmsg`.

use super::abi::{self, Cmsghdr, In6Pktinfo, InPktinfo, TimeValue, Timespec, Timeval};
use super::ipv6::to_ipv6;
use super::messages::Envelope;
use super::socket::{Address, Socket};
use super::task::Task;
use super::{Result, fail, unsupported};
use libc::*;
use nix::errno::Errno;
use std::mem::offset_of;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

const HEADER_BYTES: usize = size_of::<Cmsghdr>();

/// The fields of a datagram's IP header that the sender sets with control messages.
#[derive(Clone, Copy, Default)]
pub(super) struct Overrides {
    source: Option<IpAddr>,
    ttl: Option<u8>,
    tos: Option<u8>,
    /// The counterparts of `ttl` and `tos` in IPv6. Each protocol ignores those of the other.
    hop_limit: Option<u8>,
    traffic_class: Option<u8>,
}

impl Overrides {
    /// Returns the headers of a datagram. The socket's options supply the fields that are not set.
    pub(super) fn build_packet(
        self,
        socket: &Socket,
        mut from: SocketAddr,
        to: SocketAddr,
    ) -> Result<Packet> {
        let option = |level, name| socket.option(level, name) as u8;
        if to.is_ipv6() {
            let ttl = self
                .hop_limit
                .unwrap_or(option(IPPROTO_IPV6, IPV6_UNICAST_HOPS));
            let tos = self
                .traffic_class
                .unwrap_or(option(IPPROTO_IPV6, IPV6_TCLASS));
            return Ok(Packet { from, to, ttl, tos });
        }
        match self.source {
            Some(IpAddr::V6(_)) => return fail(Errno::EINVAL),
            Some(ip) if !ip.is_unspecified() => from.set_ip(ip),
            _ => {}
        }
        let ttl = self.ttl.unwrap_or(option(IPPROTO_IP, IP_TTL));
        let tos = self.tos.unwrap_or(option(IPPROTO_IP, IP_TOS));
        Ok(Packet { from, to, ttl, tos })
    }
}

/// The IP and UDP headers of a datagram.
#[derive(Clone, Copy)]
pub(super) struct Packet {
    pub(super) from: SocketAddr,
    pub(super) to: SocketAddr,
    pub(super) ttl: u8,
    pub(super) tos: u8,
}

/// The control buffer of `recvmsg`.
pub(super) struct Control {
    capacity: usize,
    pub(super) bytes: Vec<u8>,
    pub(super) is_truncated: bool,
}

impl Control {
    fn push(&mut self, level: i32, kind: i32, data: &[u8]) {
        let len = (HEADER_BYTES + data.len()).min(self.capacity - self.bytes.len());
        self.is_truncated |= len < HEADER_BYTES + data.len();
        if len >= HEADER_BYTES {
            self.bytes.extend(abi::encode(Cmsghdr { len, level, kind }));
            self.bytes.extend(&data[..len - HEADER_BYTES]);
            let padded = self.bytes.len().next_multiple_of(8);
            self.bytes.resize(padded.min(self.capacity), 0);
        }
    }
}

impl Task {
    pub(super) fn parse_control(&self, mut control: &[u8]) -> Result<Envelope> {
        let mut envelope = Envelope::default();
        while let Some(Cmsghdr { len, level, kind }) = abi::decode(control) {
            let data = control.get(HEADER_BYTES..len).ok_or(Errno::EINVAL)?;
            let byte = u8::try_from(abi::decode_padded::<u32>(data)).or(fail(Errno::EINVAL));
            let overrides = &mut envelope.overrides;
            match (level, kind, data) {
                (SOL_SOCKET, SCM_RIGHTS, _) => {
                    for fd in abi::decode_array(data) {
                        envelope.files.push(self.file(fd)?);
                    }
                }
                (IPPROTO_IP, IP_PKTINFO, _) if data.len() == size_of::<InPktinfo>() => {
                    let info: InPktinfo = abi::decode_padded(data);
                    overrides.source = Some(self.check_source(info.local.into(), info.interface)?);
                }
                (IPPROTO_IPV6, IPV6_PKTINFO, _) => {
                    if data.len() < offset_of!(In6Pktinfo, interface) {
                        return fail(Errno::EINVAL);
                    }
                    let In6Pktinfo { ip, interface } = abi::decode_padded(data);
                    let ip = Ipv6Addr::from(ip).to_canonical();
                    overrides.source = Some(self.check_source(ip, interface)?);
                }
                (IPPROTO_IP, IP_TTL, [1..=255, _, _, _]) => overrides.ttl = Some(byte?),
                (IPPROTO_IP, IP_TOS, [_] | [_, _, _, _]) => overrides.tos = Some(byte?),
                (IPPROTO_IP, IP_PKTINFO | IP_TTL | IP_TOS, _) => return fail(Errno::EINVAL),
                // -1 selects the default.
                (IPPROTO_IPV6, IPV6_HOPLIMIT, _) => overrides.hop_limit = byte.ok(),
                (IPPROTO_IPV6, IPV6_TCLASS, _) => overrides.traffic_class = byte.ok(),
                // The others concern routers and fragments, which traffic to `::1` never meets.
                (IPPROTO_IPV6, ..) => {}
                // No receiver sees them, because `SO_PASSCRED` is rejected.
                (SOL_SOCKET, SCM_CREDENTIALS, _) => {}
                _ => {
                    return unsupported(format!(
                        "control message {kind} of level {level} is not simulated"
                    ));
                }
            }
            control = control.get(len.next_multiple_of(8)..).unwrap_or_default();
        }
        Ok(envelope)
    }

    fn check_source(&self, ip: IpAddr, index: u32) -> Result<IpAddr> {
        if !self.kernel.is_local(ip) {
            return fail(if ip.is_ipv4() {
                Errno::ENETUNREACH
            } else {
                Errno::EINVAL
            });
        }
        if index != 0 && self.kernel.interfaces().iter().all(|it| it.index != index) {
            return fail(Errno::ENODEV);
        }
        Ok(ip)
    }

    /// Builds the control messages of a received message, and installs the files that it passes.
    pub(super) fn build_control(
        &self,
        socket: &Socket,
        envelope: Envelope,
        capacity: usize,
        flags: i32,
    ) -> Result<Control> {
        let fitting = capacity.saturating_sub(HEADER_BYTES) / 4;
        let mut control = Control {
            capacity,
            bytes: Vec::new(),
            is_truncated: envelope.files.len() > fitting,
        };
        let on_exec = if flags & MSG_CMSG_CLOEXEC != 0 {
            O_CLOEXEC
        } else {
            0
        };
        let mut fds = Vec::new();
        for file in envelope.files.into_iter().take(fitting) {
            fds.extend((self.add_file(file, 0, on_exec)? as u32).to_le_bytes());
        }
        if !fds.is_empty() {
            control.push(SOL_SOCKET, SCM_RIGHTS, &fds);
        }
        let Some((Packet { to, ttl, tos, .. }, wall_ns)) = envelope.arrival else {
            return Ok(control);
        };
        let [loopback, ethernet] = self.kernel.interfaces();
        let ip = to.ip();
        let interface = if ip.is_loopback() { loopback } else { ethernet };
        let timeval = abi::encode(Timeval::from_ns(wall_ns));
        let timespec = abi::encode(Timespec::from_ns(wall_ns));
        let ipv6_info = abi::encode(In6Pktinfo {
            ip: to_ipv6(ip).octets(),
            interface: interface.index,
        });
        let ttl = abi::encode(u32::from(ttl));
        let to = Address::Inet(to).encode();
        let mut messages = vec![
            (SOL_SOCKET, SO_TIMESTAMP, SCM_TIMESTAMP, timeval),
            (SOL_SOCKET, SO_TIMESTAMPNS, SCM_TIMESTAMPNS, timespec),
            (IPPROTO_IPV6, IPV6_RECVPKTINFO, IPV6_PKTINFO, ipv6_info),
        ];
        if let IpAddr::V4(ip) = ip {
            let ipv4_info = abi::encode(InPktinfo {
                interface: interface.index,
                local: ip.octets(),
                destination: ip.octets(),
            });
            messages.extend([
                (IPPROTO_IP, IP_PKTINFO, IP_PKTINFO, ipv4_info),
                (IPPROTO_IP, IP_RECVTTL, IP_TTL, ttl),
                (IPPROTO_IP, IP_RECVTOS, IP_TOS, vec![tos]),
                (IPPROTO_IP, IP_RECVORIGDSTADDR, IP_ORIGDSTADDR, to),
            ]);
        } else {
            let class = abi::encode(u32::from(tos));
            messages.extend([
                (IPPROTO_IPV6, IPV6_RECVHOPLIMIT, IPV6_HOPLIMIT, ttl),
                (IPPROTO_IPV6, IPV6_RECVTCLASS, IPV6_TCLASS, class),
            ]);
        }
        for (level, option, kind, data) in messages {
            if socket.option(level, option) != 0 {
                control.push(level, kind, &data);
            }
        }
        Ok(control)
    }
}
