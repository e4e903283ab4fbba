//! Lists the state that a server keeps for its clients.

use super::ClientConnections;
use crate::base::{Inventory, Owner};

impl ClientConnections {
    /// All entries except those of [`ClientConnections::queued_for_leader`], and those of the
    /// password throttle, which must outlive the clients.
    pub fn inventory(&self) -> Inventory {
        #[rustfmt::skip]
        let ClientConnections {
            conns, by_session, disconnected, watches, blocked_readers, congesting, paced, expiries,
            queued_bytes, me: _, timeouts: _, limits: _, meter: _, session_ids: _, serving: _,
            prospect: _, established_at: _, release_at: _, tick_ms: _, leaderless_since: _,
            leads: _, leader_serves: _, deployment: _, may_be_standalone: _, freshness: _,
            report_at: _, read_only_wait_ms: _, reads_from: _, stopping: _, next_reader: _,
            catch_up_steps: _, descendant_counts: _, next_request: _, credit: _, fair_queue: _,
            syncing: _, step: _, scheduled: _, urgent_work: _, congesting_until: _,
            paced_write_at: _, touched: _, traffic: _, slow_request_ms: _, audit: _,
            authenticator: _,
        } = self;
        let mut inventory = Inventory::default();
        inventory.add("conns", Owner::Conn, conns.keys());
        inventory.add("by_session", Owner::Session, by_session.keys());
        inventory.add("by_session", Owner::Conn, by_session.values());
        inventory.add("disconnected", |(_, conn)| Owner::Conn(conn), disconnected);
        inventory.add("blocked_readers", Owner::Conn, blocked_readers);
        inventory.add("congesting", Owner::Session, congesting.keys());
        inventory.add("paced", Owner::Conn, paced.keys());
        inventory.add("expiries", |(_, conn)| Owner::Conn(conn), expiries);
        let owned_bytes: usize = conns.values().map(|c| c.queue.bytes()).sum();
        inventory.add_unowned_if("queued_bytes", *queued_bytes > owned_bytes);
        watches.add_to(&mut inventory);
        inventory
    }

    /// The entries that are removed only when this server hears from a leader.
    pub fn queued_for_leader(&self) -> Inventory {
        let mut inventory = Inventory::default();
        inventory.add("touched", Owner::Session, &self.touched);
        inventory.add("syncing", |(_, conn)| Owner::Conn(conn), &self.syncing);
        self.fair_queue.add_to(&mut inventory);
        self.audit.add_to(&mut inventory);
        inventory
    }
}
