//! Lists the state that a server keeps for its clients.

use super::ClientConnections;
use crate::base::{Inventory, Owner};

impl ClientConnections {
    /// All entries except those of [`ClientConnections::queued_for_leader`], and those of the
    /// password throttle, which must outlive the clients.
    pub fn inventory(&self) -> Inventory {
        #[rustfmt::skip]
        let ClientConnections {
            conns, by_session, disconnected, watches, catch_up, pacer, expiries, queued_bytes,
            me: _, timeouts: _, limits: _, meter: _, session_ids: _, serving: _, leader_wait: _,
            leads: _, leader_serves: _, deployment: _, may_be_standalone: _, freshness: _,
            stopping: _, descendant_counts: _, next_request: _, credit: _, fair_queue: _,
            syncing: _, step: _, scheduled: _, urgent_work: _, heartbeats: _, traffic: _,
            slow_request_ms: _, audit: _, authenticator: _,
        } = self;
        let mut inventory = Inventory::default();
        inventory.add("conns", Owner::Conn, conns.keys());
        inventory.add("by_session", Owner::Session, by_session.keys());
        inventory.add("by_session", Owner::Conn, by_session.values());
        inventory.add("disconnected", |(_, conn)| Owner::Conn(conn), disconnected);
        inventory.add("catch_up", Owner::Conn, catch_up.waiting());
        pacer.add_to(&mut inventory);
        inventory.add("expiries", |(_, conn)| Owner::Conn(conn), expiries);
        let owned_bytes: usize = conns.values().map(|c| c.queue.bytes()).sum();
        inventory.add_unowned_if("queued_bytes", *queued_bytes > owned_bytes);
        watches.add_to(&mut inventory);
        inventory
    }

    /// The entries that are removed only when this server hears from a leader.
    pub fn queued_for_leader(&self) -> Inventory {
        let mut inventory = Inventory::default();
        inventory.add("touched", Owner::Session, self.heartbeats.unreported());
        inventory.add("syncing", |(_, conn)| Owner::Conn(conn), &self.syncing);
        self.fair_queue.add_to(&mut inventory);
        self.audit.add_to(&mut inventory);
        inventory
    }
}
