//! IPv6 sockets, as on a machine whose interfaces have no IPv6 address (`disable_ipv6`).
//!
//! Such a socket can bind to `::`, and exchanges IPv4 traffic through IPv4-mapped addresses. It is
//! therefore modelled as an IPv4 socket whose addresses are translated at the system call.

use super::abi::{self, SockaddrIn6};
use super::socket::{Address, Endpoint, Socket};
use super::{Result, fail, unsupported};
use libc::*;
use nix::errno::Errno;
use std::mem::offset_of;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4};

/// The purpose for which a process passes an address to the kernel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressUse {
    Local,
    Destination,
}

impl Socket {
    pub(super) fn is_ipv6_only(&self) -> bool {
        self.option(IPPROTO_IPV6, IPV6_V6ONLY) != 0
    }

    /// Returns the endpoints that binding to `address` occupies. `::` occupies the port in both
    /// families.
    pub(super) fn endpoints(&self, address: SocketAddrV4) -> Vec<Endpoint> {
        let ipv4 = (!self.is_ipv6_only()).then_some(Endpoint::Inet(self.kind, address));
        let ipv6 = (self.is_ipv6.get() && address.ip().is_unspecified())
            .then_some(Endpoint::Inet6(self.kind, address.port()));
        ipv4.into_iter().chain(ipv6).collect()
    }

    /// Translates a `sockaddr_in6`, whose scope is optional.
    pub(super) fn decode_ipv6(&self, bytes: &[u8], purpose: AddressUse) -> Result<Address> {
        if bytes.len() < offset_of!(SockaddrIn6, scope) {
            return fail(Errno::EINVAL);
        }
        let given: SockaddrIn6 = abi::decode_padded(bytes);
        let ip = Ipv6Addr::from(given.ip);
        let is_local = purpose == AddressUse::Local;
        let ip = match ip.to_ipv4_mapped() {
            Some(_) if self.is_ipv6_only() && is_local => return fail(Errno::EINVAL),
            Some(_) if self.is_ipv6_only() => return fail(Errno::ENETUNREACH),
            Some(Ipv4Addr::UNSPECIFIED) if is_local => {
                return unsupported("binding to ::ffff:0.0.0.0 is not simulated");
            }
            Some(mapped) => mapped,
            None if is_local && ip.is_unspecified() => Ipv4Addr::UNSPECIFIED,
            None if is_local || ip.is_unspecified() || ip.is_loopback() => {
                return fail(Errno::EADDRNOTAVAIL);
            }
            None => return fail(Errno::ENETUNREACH),
        };
        let port = u16::from_be_bytes(given.port);
        Ok(Address::Inet(SocketAddrV4::new(ip, port)))
    }

    /// Returns the `sockaddr` with which this socket reports an address.
    pub(super) fn encode(&self, address: &Address) -> Vec<u8> {
        let (Address::Inet(inet), true) = (address, self.is_ipv6.get()) else {
            return address.encode();
        };
        let ip = match *inet.ip() {
            Ipv4Addr::UNSPECIFIED => Ipv6Addr::UNSPECIFIED,
            ip => ip.to_ipv6_mapped(),
        };
        abi::encode(SockaddrIn6 {
            family: AF_INET6 as u16,
            port: inet.port().to_be_bytes(),
            ip: ip.octets(),
            ..Default::default()
        })
    }
}
