//! IPv6 sockets, as in a container whose only IPv6 address is `::1`.
//!
//! An IPv6 socket reaches other machines through IPv4-mapped addresses. Those are translated at the
//! system call, so inside the kernel the type of an address is the protocol of its traffic.

use super::abi::{self, SockaddrIn6};
use super::socket::{Address, Endpoint, Socket};
use super::{Result, fail};
use libc::*;
use nix::errno::Errno;
use std::mem::offset_of;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The purpose for which a process passes an address to the kernel.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressUse {
    Local,
    Destination,
}

/// Returns the address as an IPv6 socket reports it.
pub(super) fn to_ipv6(ip: IpAddr) -> Ipv6Addr {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    }
}

impl Socket {
    pub(super) fn is_ipv6_only(&self) -> bool {
        self.option(IPPROTO_IPV6, IPV6_V6ONLY) != 0
    }

    /// The address of an IP socket that is not bound.
    pub(super) fn unbound_address(&self) -> SocketAddr {
        if self.is_ipv6.get() {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv4Addr::UNSPECIFIED, 0).into()
        }
    }

    /// Returns the endpoints that binding to `address` occupies, starting with its own. Without
    /// `IPV6_V6ONLY`, `::` includes `0.0.0.0`.
    pub(super) fn endpoints(&self, address: SocketAddr) -> Vec<Endpoint> {
        let mut endpoints = vec![Endpoint::Inet(self.kind, address)];
        if address.ip() == Ipv6Addr::UNSPECIFIED && !self.is_ipv6_only() {
            let ipv4 = (Ipv4Addr::UNSPECIFIED, address.port());
            endpoints.push(Endpoint::Inet(self.kind, ipv4.into()));
        }
        endpoints
    }

    /// Translates a `sockaddr_in6`, whose scope is optional.
    pub(super) fn decode_ipv6(&self, bytes: &[u8], purpose: AddressUse) -> Result<Address> {
        if bytes.len() < offset_of!(SockaddrIn6, scope) {
            return fail(Errno::EINVAL);
        }
        let given: SockaddrIn6 = abi::decode_padded(bytes);
        let is_local = purpose == AddressUse::Local;
        let has_ipv4_source = matches!(*self.local.borrow(), Address::Inet(SocketAddr::V4(_)));
        let ip = match Ipv6Addr::from(given.ip).to_canonical() {
            IpAddr::V4(_) if self.is_ipv6_only() && is_local => return fail(Errno::EINVAL),
            IpAddr::V4(_) if self.is_ipv6_only() => return fail(Errno::ENETUNREACH),
            ip if is_local || ip.is_ipv4() || ip.is_loopback() => ip,
            // As a destination, `::` means the loopback address (`tcp_v6_connect`).
            ip if ip.is_unspecified() && has_ipv4_source => Ipv4Addr::LOCALHOST.into(),
            ip if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            _ => return fail(Errno::ENETUNREACH),
        };
        let port = u16::from_be_bytes(given.port);
        Ok(Address::Inet(SocketAddr::new(ip, port)))
    }

    /// Returns the `sockaddr` with which this socket reports an address.
    pub(super) fn encode(&self, address: &Address) -> Vec<u8> {
        match address {
            Address::Inet(inet) if self.is_ipv6.get() => {
                Address::Inet((to_ipv6(inet.ip()), inet.port()).into()).encode()
            }
            _ => address.encode(),
        }
    }
}
