//! Binding IP sockets to ports, and finding the socket that receives traffic for an address.

use super::socket::{Address, Endpoint, Socket};
use super::{Kernel, Result, fail};
use gamekeeper_io::simulated::mix;
use libc::*;
use nix::errno::Errno;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::rc::Rc;

/// The default of `ip_local_port_range`.
const EPHEMERAL_PORTS: (u16, u16) = (32_768, 60_999);

/// Chooses the socket that receives traffic from `from`, among sockets that are listed oldest first.
/// A connected socket is preferred, and then one with a specific address. Among equals, those with
/// `SO_REUSEPORT` share the traffic by its source, and otherwise the newest receives it
/// (`compute_score`, `reuseport_select_sock`).
pub(super) fn choose_receiver(
    mut sockets: Vec<Rc<Socket>>,
    from: SocketAddrV4,
) -> Option<Rc<Socket>> {
    let rank = |socket: &Rc<Socket>| {
        let is_specific =
            matches!(*socket.local.borrow(), Address::Inet(it) if !it.ip().is_unspecified());
        (socket.peer.borrow().is_some(), is_specific)
    };
    let best = sockets.iter().map(rank).max()?;
    sockets.retain(|socket| rank(socket) == best);
    if sockets.last()?.option(SOL_SOCKET, SO_REUSEPORT) != 0 {
        let hash = mix(u64::from(from.ip().to_bits()) << 16 | u64::from(from.port()));
        sockets.truncate(1 + hash as usize % sockets.len());
    }
    sockets.pop()
}

fn overlaps(a: &Endpoint, b: &Endpoint) -> bool {
    match (a, b) {
        (Endpoint::Inet(a_kind, a), Endpoint::Inet(b_kind, b)) => {
            let is_wildcard = a.ip().is_unspecified() || b.ip().is_unspecified();
            (a_kind, a.port()) == (b_kind, b.port()) && (is_wildcard || a.ip() == b.ip())
        }
        _ => a == b,
    }
}

impl Kernel {
    /// The sockets whose endpoints overlap `endpoint`, oldest first.
    pub(super) fn bound_to(&self, endpoint: &Endpoint) -> Vec<Rc<Socket>> {
        let mut bindings = self.bindings.borrow_mut();
        bindings.retain(|(_, socket)| socket.strong_count() > 0);
        let matching = bindings
            .iter()
            .filter(|(bound, _)| overlaps(bound, endpoint));
        matching
            .filter_map(|(_, socket)| socket.upgrade())
            .collect()
    }

    pub(super) fn is_local(&self, ip: Ipv4Addr) -> bool {
        ip.is_loopback() || ip.is_unspecified() || ip == self.machine.ip
    }

    /// Binds a socket. Only an explicit `bind` avoids the ports in `TIME_WAIT`, because a port that
    /// `connect` chooses can serve several peers.
    pub(super) fn bind_inet(
        &self,
        socket: &Rc<Socket>,
        mut address: SocketAddrV4,
        is_explicit: bool,
    ) -> Result {
        let is_waiting = |address| is_explicit && socket.conflicts_with_time_wait(address);
        if !self.is_local(*address.ip()) && socket.option(libc::IPPROTO_IP, libc::IP_FREEBIND) == 0
        {
            return fail(Errno::EADDRNOTAVAIL);
        }
        if address.port() == 0 {
            let (low, high) = EPHEMERAL_PORTS;
            let is_free = |port: &u16| {
                let any = SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, *port);
                (socket.endpoints(any).iter()).all(|it| self.bound_to(it).is_empty())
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
        if !(endpoints.iter()).all(|it| self.bound_to(it).iter().all(may_share)) {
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
        Ok(0)
    }

    /// Gives an IP socket a port if it has none. Returns the source address for traffic to `to`.
    pub(super) fn source_address(&self, socket: &Rc<Socket>, to: Ipv4Addr) -> Result<SocketAddrV4> {
        let local = socket.local.borrow().clone();
        let Address::Inet(mut local) = local else {
            return fail(Errno::EAFNOSUPPORT);
        };
        if local.port() == 0 {
            self.bind_inet(socket, local, false)?;
            local.set_port(self.last_port.get());
        }
        if local.ip().is_unspecified() {
            local.set_ip(if to.is_loopback() {
                Ipv4Addr::LOCALHOST
            } else {
                self.machine.ip
            });
        }
        Ok(local)
    }
}
