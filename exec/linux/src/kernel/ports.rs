//! Binding IP sockets to ports, and finding the socket that receives traffic for an address.

use super::ipv6::to_ipv6;
use super::socket::{Address, Endpoint, Socket};
use super::{Kernel, Result, abi, fail};
use gamekeeper_io::simulated::mix;
use libc::*;
use nix::errno::Errno;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::Rc;

/// The default of `ip_local_port_range`.
const EPHEMERAL_PORTS: (u16, u16) = (32_768, 60_999);

/// Chooses the socket that receives traffic from `from`, among sockets that are listed oldest first.
/// A connected socket is preferred, then one with a specific address, then an IPv4 socket. Among
/// equals, those with `SO_REUSEPORT` share the traffic by its source, and otherwise the newest
/// receives it (`compute_score`, `reuseport_select_sock`).
pub(super) fn choose_receiver(
    mut sockets: Vec<Rc<Socket>>,
    from: SocketAddr,
) -> Option<Rc<Socket>> {
    let rank = |socket: &Rc<Socket>| {
        let is_specific =
            matches!(*socket.local.borrow(), Address::Inet(it) if !it.ip().is_unspecified());
        (
            socket.peer.borrow().is_some(),
            is_specific,
            !socket.is_ipv6.get(),
        )
    };
    let best = sockets.iter().map(rank).max()?;
    sockets.retain(|socket| rank(socket) == best);
    if sockets.last()?.option(SOL_SOCKET, SO_REUSEPORT) != 0 {
        let low_bits = to_ipv6(from.ip()).to_bits() as u32;
        let hash = mix(u64::from(low_bits) << 16 | u64::from(from.port()));
        sockets.truncate(1 + hash as usize % sockets.len());
    }
    sockets.pop()
}

/// True if some traffic matches both endpoints.
pub(super) fn overlaps(a: &Endpoint, b: &Endpoint) -> bool {
    match (a, b) {
        (Endpoint::Inet(a_kind, a), Endpoint::Inet(b_kind, b)) => {
            let is_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
            (a_kind, a.port()) == (b_kind, b.port())
                && a.is_ipv4() == b.is_ipv4()
                && (is_wildcard || a.ip() == b.ip())
        }
        _ => a == b,
    }
}

impl Kernel {
    /// The sockets whose endpoints overlap `endpoint`, oldest first.
    pub(super) fn bound_to(&self, endpoint: &Endpoint) -> Vec<Rc<Socket>> {
        let mut bindings = self.bindings.borrow_mut();
        bindings.retain(|(_, socket)| socket.strong_count() > 0);
        bindings
            .iter()
            .filter(|(bound, _)| overlaps(bound, endpoint))
            .filter_map(|(_, socket)| socket.upgrade())
            .collect()
    }

    pub(super) fn is_local(&self, ip: IpAddr) -> bool {
        ip.is_loopback() || ip.is_unspecified() || ip == self.machine.ip
    }

    /// Binds a socket. Only an explicit `bind` avoids the ports in `TIME_WAIT`, because a port that
    /// `connect` chooses can serve several peers.
    pub(super) fn bind_inet(
        &self,
        socket: &Rc<Socket>,
        mut address: SocketAddr,
        is_explicit: bool,
    ) -> Result {
        let is_waiting =
            |address| is_explicit && self.machine.volatile.tcp.is_occupied(socket, address);
        if !self.is_local(address.ip()) && socket.option(libc::IPPROTO_IP, libc::IP_FREEBIND) == 0 {
            return fail(Errno::EADDRNOTAVAIL);
        }
        if address.port() == 0 {
            let (low, high) = EPHEMERAL_PORTS;
            let is_free = |port: &u16| {
                let any = SocketAddr::new(socket.unbound_address().ip(), *port);
                socket
                    .endpoints(any)
                    .iter()
                    .all(|it| self.bound_to(it).is_empty())
                    && !is_waiting(any)
            };
            let free = (self.last_port.get() + 1..=high)
                .chain(low..=high)
                .find(is_free);
            self.last_port.set(free.ok_or(Errno::EADDRINUSE)?);
            address.set_port(self.last_port.get());
        }
        assert!(address.port() != 0, "a bound socket has a port");
        let endpoints = socket.endpoints(address);
        let may_share = |other: &Rc<Socket>| {
            let both = |name| {
                [socket, other]
                    .iter()
                    .all(|it| it.option(SOL_SOCKET, name) != 0)
            };
            // `SO_REUSEADDR` does not allow binding to the port of a listener (`socket(7)`).
            both(SO_REUSEPORT) || both(SO_REUSEADDR) && !other.is_listening()
        };
        if !endpoints
            .iter()
            .all(|it| self.bound_to(it).iter().all(may_share))
        {
            return fail(Errno::EADDRINUSE);
        }
        if is_waiting(address) {
            self.machine.log(format_args!(
                "cannot bind to {address}, because a connection is in TIME_WAIT; set SO_REUSEADDR"
            ));
            return fail(Errno::EADDRINUSE);
        }
        let bindings = endpoints.into_iter().map(|it| (it, Rc::downgrade(socket)));
        self.bindings.borrow_mut().extend(bindings);
        socket.local.replace(Address::Inet(address));
        if address.is_ipv6() && !address.ip().is_unspecified() {
            // A specific IPv6 address excludes IPv4 (`__inet6_bind`).
            let mut options = socket.options.borrow_mut();
            options.insert((IPPROTO_IPV6, IPV6_V6ONLY), abi::encode(1u32));
        }
        Ok(0)
    }

    /// Gives an IP socket a port if it has none. Returns its local address.
    pub(super) fn ensure_bound(&self, socket: &Rc<Socket>) -> Result<SocketAddr> {
        let local = socket.local.borrow().clone();
        let Address::Inet(mut local) = local else {
            return fail(Errno::EAFNOSUPPORT);
        };
        if local.port() == 0 {
            self.bind_inet(socket, local, false)?;
            local.set_port(self.last_port.get());
        }
        Ok(local)
    }

    /// Like [`Self::ensure_bound`], but returns the source address for traffic to `to`.
    pub(super) fn source_address(&self, socket: &Rc<Socket>, to: IpAddr) -> Result<SocketAddr> {
        let local = self.ensure_bound(socket)?;
        let ip: IpAddr = match (local.ip(), to) {
            // An IPv6 packet cannot have an IPv4-mapped source (`ip6_dst_lookup_tail`).
            (IpAddr::V4(_), IpAddr::V6(_)) => return fail(Errno::EAFNOSUPPORT),
            (IpAddr::V6(_), IpAddr::V6(_)) => Ipv6Addr::LOCALHOST.into(),
            (IpAddr::V4(ip), _) if !ip.is_unspecified() => ip.into(),
            _ if to.is_loopback() => Ipv4Addr::LOCALHOST.into(),
            _ => self.machine.ip.into(),
        };
        Ok(SocketAddr::new(ip, local.port()))
    }

    /// Forgets the source address that an earlier `connect` has chosen (`inet_reset_saddr`).
    pub(super) fn reset_source_address(&self, socket: &Rc<Socket>) {
        let bindings = self.bindings.borrow();
        let own = bindings
            .iter()
            .find(|(_, it)| it.as_ptr() == Rc::as_ptr(socket));
        if let Some((Endpoint::Inet(_, bound), _)) = own {
            socket.local.replace(Address::Inet(*bound));
        }
    }
}
