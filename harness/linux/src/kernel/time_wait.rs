//! TCP's `TIME_WAIT`: the side that closes a connection first keeps its port occupied.

use super::ports::overlaps;
use super::socket::{Address, Endpoint, Socket, State};
use libc::*;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const TIME_WAIT_NS: u64 = 60_000_000_000;
/// Expired connections are removed whenever the table has grown by this many.
const PRUNE_INTERVAL: usize = 1024;

/// The closed connections of a machine. They outlive its processes, but not a power cut.
#[derive(Default)]
pub struct TimeWait {
    connections: BTreeMap<Endpoints, Closed>,
}

/// The addresses of a connection, ordered by local port first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Endpoints {
    local_port: u16,
    local_ip: IpAddr,
    peer: SocketAddr,
}

struct Closed {
    until_ns: u64,
    reuse: [bool; 2],
}

impl TimeWait {
    /// The local address and the peer of each connection that is in `TIME_WAIT` at a true time.
    pub(super) fn addresses(&self, now_ns: u64) -> impl Iterator<Item = [SocketAddr; 2]> {
        let waiting = self
            .connections
            .iter()
            .filter(move |(_, closed)| now_ns < closed.until_ns);
        waiting.map(|(ends, _)| [(ends.local_ip, ends.local_port).into(), ends.peer])
    }
}

impl Socket {
    /// Whether `SO_REUSEADDR` and `SO_REUSEPORT` are set.
    fn reuse(&self) -> [bool; 2] {
        [SO_REUSEADDR, SO_REUSEPORT].map(|name| self.option(SOL_SOCKET, name) != 0)
    }

    /// The local address and the peer of a TCP connection.
    fn ends(&self) -> Option<(SocketAddr, SocketAddr)> {
        match (&*self.local.borrow(), &*self.peer.borrow(), self.kind) {
            (Address::Inet(local), Some(Address::Inet(peer)), SOCK_STREAM) => Some((*local, *peer)),
            _ => None,
        }
    }

    /// Keeps the port occupied if this socket, which is being closed, ends its stream first.
    pub(super) fn enter_time_wait(&self) -> Option<()> {
        let is_first = self.has_ended_first.get() || !self.incoming.is_write_closed.get();
        if !is_first || self.state.get() != State::Connected {
            return None;
        }
        let (local, peer) = self.ends()?;
        let machine = self.machine.upgrade()?;
        let now_ns = machine.true_ns();
        let reuse = self.reuse();
        let connections = &mut machine.volatile.time_wait.borrow_mut().connections;
        let until_ns = now_ns + TIME_WAIT_NS;
        connections.insert(
            Endpoints {
                local_port: local.port(),
                local_ip: local.ip(),
                peer,
            },
            Closed { until_ns, reuse },
        );
        if connections.len().is_multiple_of(PRUNE_INTERVAL) {
            connections.retain(|_, closed| now_ns < closed.until_ns);
        }
        Some(())
    }

    /// Ends the `TIME_WAIT` state of the peer's closed socket, which frees its port. This happens
    /// when the peer receives a reset or more data.
    pub(super) fn end_time_wait_of_peer(&self) -> Option<()> {
        let (local, peer) = self.ends()?;
        let mut machine = self.machine.upgrade()?;
        if let IpAddr::V4(ip) = peer.ip()
            && !ip.is_loopback()
        {
            machine = machine.neighbour(ip)?;
        }
        let connections = &mut machine.volatile.time_wait.borrow_mut().connections;
        connections
            .remove(&Endpoints {
                local_port: peer.port(),
                local_ip: peer.ip(),
                peer: local,
            })
            .map(drop)
    }

    /// True if a closed connection keeps this socket from binding to `address`.
    pub(super) fn conflicts_with_time_wait(&self, address: SocketAddr) -> bool {
        let has_conflicts = self.kind == SOCK_STREAM;
        let Some(machine) = self.machine.upgrade().filter(|_| has_conflicts) else {
            return false;
        };
        let time_wait = machine.volatile.time_wait.borrow();
        let wanted = self.endpoints(address);
        let any = Ipv4Addr::UNSPECIFIED.into();
        let first = Endpoints {
            local_port: address.port(),
            local_ip: any,
            peer: SocketAddr::new(any, 0),
        };
        let now_ns = machine.true_ns();
        let reuse = self.reuse();
        (time_wait.connections.range(first..))
            .take_while(|(ends, _)| ends.local_port == address.port())
            .filter(|(ends, _)| {
                let occupied = Endpoint::Inet(SOCK_STREAM, (ends.local_ip, ends.local_port).into());
                wanted.iter().any(|it| overlaps(it, &occupied))
            })
            .any(|(_, closed)| {
                let is_shared = (0..2).any(|index| reuse[index] && closed.reuse[index]);
                now_ns < closed.until_ns && !is_shared
            })
    }
}
