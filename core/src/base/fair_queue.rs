//! Fair queueing of client requests that exceed the available capacity.
//!
//! The queue is fair among client addresses, and among the connections of each address, weighted by
//! request size. Each request has a cost, and the address with the lowest accumulated cost is
//! served next. A client therefore cannot exceed its share by opening many connections or by
//! sending large requests.
//!
//! The algorithm is self-clocked fair queueing.

use super::ConnId;
use crate::base::{Inventory, Owner};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

#[derive(Debug, Default)]
pub struct FairQueue {
    /// The queued connections by virtual finish time: the accumulated cost of their address,
    /// including this request.
    waiting: BTreeMap<(u64, ConnId), IpAddr>,
    /// The finish time of the last queued connection of each address.
    last: BTreeMap<IpAddr, u64>,
    /// The virtual time: the finish time of the connection served last. An idle address starts from
    /// here.
    now: u64,
}

impl FairQueue {
    /// Enqueues a connection, which must not be queued already.
    pub fn wait(&mut self, conn: ConnId, addr: IpAddr, cost: usize) {
        let addr = client_key(addr);
        let last = self.last.entry(addr).or_insert(self.now);
        *last += cost as u64;
        self.waiting.insert((*last, conn), addr);
    }

    /// Dequeues the connection to serve next.
    pub fn take_next(&mut self) -> Option<ConnId> {
        let ((at, conn), addr) = self.waiting.pop_first()?;
        self.now = at;
        if self.last.get(&addr) == Some(&at) {
            self.last.remove(&addr);
        }
        Some(conn)
    }

    pub fn len(&self) -> usize {
        self.waiting.len()
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn add_to(&self, inventory: &mut Inventory) {
        let FairQueue {
            waiting,
            last,
            now: _,
        } = self;
        inventory.add(
            "fair_queue.waiting",
            |(_, conn)| Owner::Conn(conn),
            waiting.keys(),
        );
        inventory.add("fair_queue.last", Owner::Address, last.keys());
    }

    pub fn conns(&self) -> impl Iterator<Item = ConnId> {
        self.waiting.keys().map(|(_, conn)| *conn)
    }
}

/// Maps an IPv6 address to its /64 prefix, because one client can own the whole prefix.
pub fn client_key(addr: IpAddr) -> IpAddr {
    match addr.to_canonical() {
        IpAddr::V6(addr) => Ipv6Addr::from_bits(addr.to_bits() >> 64 << 64).into(),
        addr @ IpAddr::V4(_) => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps every connection queued, and counts how often each one is served.
    fn requests_served(clients: &[(u64, &str, usize)], rounds: usize) -> BTreeMap<u64, usize> {
        let mut fair_queue = FairQueue::default();
        let wait = |fair_queue: &mut FairQueue, (conn, addr, cost): (u64, &str, usize)| {
            fair_queue.wait(ConnId(conn), addr.parse().unwrap(), cost);
        };
        for client in clients {
            wait(&mut fair_queue, *client);
        }
        let mut had = BTreeMap::new();
        for _ in 0..rounds {
            let ConnId(next) = fair_queue.take_next().expect("every connection is queued");
            *had.entry(next).or_default() += 1;
            let client = clients.iter().find(|(conn, ..)| *conn == next);
            wait(&mut fair_queue, *client.unwrap());
        }
        had
    }

    #[test]
    fn queueing_is_fair_among_addresses_and_among_their_connections() {
        let clients = [
            (1, "10.0.0.1", 1),
            (2, "10.0.0.1", 1),
            (3, "10.0.0.1", 1),
            (4, "::ffff:10.0.0.1", 1),
            (5, "10.0.0.2", 1),
        ];
        let expected = [(1, 10), (2, 10), (3, 10), (4, 10), (5, 40)];
        assert_eq!(requests_served(&clients, 80), expected.into());
    }

    #[test]
    fn an_ipv6_prefix_counts_as_one_client() {
        let clients = [
            (1, "2001:db8::1", 1),
            (2, "2001:db8::ffff:0:0:2", 1),
            (3, "2001:db8:0:1::1", 1),
        ];
        assert_eq!(
            requests_served(&clients, 40),
            [(1, 10), (2, 10), (3, 20)].into()
        );
    }

    #[test]
    fn large_requests_are_served_less_often() {
        let clients = [(1, "10.0.0.1", 1000), (2, "10.0.0.2", 10)];
        assert_eq!(requests_served(&clients, 101), [(1, 1), (2, 100)].into());
    }

    #[test]
    fn a_late_client_is_served_promptly_but_has_no_saved_credit() {
        let mut fair_queue = FairQueue::default();
        let addr = |last| IpAddr::from([10, 0, 0, last]);
        for conn in 0..100 {
            fair_queue.wait(ConnId(conn), addr(1), 5);
        }
        for conn in 0..50 {
            assert_eq!(fair_queue.take_next(), Some(ConnId(conn)));
        }
        fair_queue.wait(ConnId(100), addr(2), 5);
        fair_queue.wait(ConnId(101), addr(2), 5);
        let next = [(); 4].map(|()| fair_queue.take_next().unwrap().0);
        assert_eq!(next, [50, 100, 51, 101]);
    }
}
