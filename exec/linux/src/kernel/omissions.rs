//! The facilities that a machine lacks on purpose, as a container usually does.
//!
//! Many programs probe for them and continue, so an attempt to use one merely fails. This module
//! lists the attempts that look like an ordinary missing file or route among the rejected requests.

use super::abi::{self, Sockaddr, SockaddrIn, SockaddrIn6};
use super::task::Task;
use super::unimplemented::BROADCAST;
use nix::errno::Errno;
use std::net::{IpAddr, Ipv6Addr};
use syscalls::Sysno;

impl Task {
    /// Records the lookup of a path, if it belongs to a facility.
    pub(super) fn note_lookup(&self, path: &[u8], exists: bool) {
        if !exists && path.ends_with(b"/docker.sock") {
            self.note_unimplemented("docker.sock");
        }
    }

    /// Records the `sockaddr` that a datagram socket binds or addresses, if it is one of a broadcast or
    /// of a multicast group.
    pub(super) fn note_datagram_address(&self, bytes: &[u8]) {
        let ip = match abi::decode_padded::<Sockaddr>(bytes).family.into() {
            libc::AF_INET => IpAddr::from(abi::decode_padded::<SockaddrIn>(bytes).ip),
            libc::AF_INET6 => IpAddr::from(abi::decode_padded::<SockaddrIn6>(bytes).ip),
            _ => return,
        };
        let ip = ip.to_canonical();
        let machine = &self.kernel.machine;
        // This covers the subnet of the machines, and the one in which the program usually runs.
        let is_broadcast = matches!(ip, IpAddr::V4(ip)
            if ip.octets()[3] == u8::MAX && machine.neighbour(ip).is_none());
        if ip.is_multicast() || is_broadcast && !self.kernel.is_local(ip) {
            self.note_unimplemented(BROADCAST);
        }
    }

    /// Records the error of the current system call, if a missing facility has caused it.
    pub(super) fn note_error(&self, call: Sysno, args: [u64; 6], errno: Errno) {
        let address = match call {
            Sysno::setsockopt if is_multicast_option(args[1] as i32, args[2] as i32) => {
                return self.note_unimplemented(BROADCAST);
            }
            Sysno::bind | Sysno::connect => args[1],
            Sysno::sendto => args[4],
            _ => return,
        };
        if matches!(errno, Errno::ENETUNREACH | Errno::EADDRNOTAVAIL)
            && self.is_remote_ipv6(address)
        {
            self.note_unimplemented("IPv6 routing");
        }
    }

    /// True if the `sockaddr` at this address needs an IPv6 network.
    fn is_remote_ipv6(&self, address: u64) -> bool {
        self.read::<SockaddrIn6>(address).is_ok_and(|it| {
            let ip = Ipv6Addr::from(it.ip);
            i32::from(it.family) == libc::AF_INET6
                && !ip.is_loopback()
                && ip.to_ipv4_mapped().is_none()
        })
    }
}

/// Returns whether a socket option joins a multicast group, or chooses the interface for one.
fn is_multicast_option(level: i32, name: i32) -> bool {
    use libc::{IPPROTO_IP, IPPROTO_IPV6};
    matches!(
        (level, name),
        (
            IPPROTO_IP,
            libc::IP_ADD_MEMBERSHIP | libc::IP_ADD_SOURCE_MEMBERSHIP | libc::IP_MULTICAST_IF
        ) | (
            IPPROTO_IPV6,
            libc::IPV6_ADD_MEMBERSHIP | libc::IPV6_MULTICAST_IF
        ) | (
            IPPROTO_IP | IPPROTO_IPV6,
            libc::MCAST_JOIN_GROUP | libc::MCAST_JOIN_SOURCE_GROUP
        )
    )
}
