//! The facilities that a machine lacks on purpose, as a container usually does.
//!
//! Many programs probe for them and continue, so an attempt to use one merely fails. This module
//! lists the attempts that look like an ordinary missing file or route among the rejected requests.

use super::abi::SockaddrIn6;
use super::task::Task;
use nix::errno::Errno;
use std::net::Ipv6Addr;
use syscalls::Sysno;

impl Task {
    /// Records the lookup of a path, if it belongs to a facility.
    pub(super) fn note_lookup(&self, path: &[u8], exists: bool) {
        if !exists && path.ends_with(b"/docker.sock") {
            self.note_unimplemented("docker.sock");
        }
    }

    /// Records the error of the current system call, if a missing facility has caused it.
    pub(super) fn note_error(&self, call: Sysno, args: [u64; 6], errno: Errno) {
        let address = match call {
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
