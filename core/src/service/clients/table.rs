//! The connections of one server, with their indexes.

use super::conn::{Conn, ConnectionStage};
use super::request_queue::PendingRequest;
use crate::base::cached_map::CachedMap;
use crate::base::fair_queue::client_key;
use crate::base::invariant::{Inconsistency, require_eq};
use crate::base::limits::{DISCONNECTED_CONNS_MAX, Limits};
use crate::base::{ConnId, Inventory, Outbox, Owner, SessionId};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::Deref;

#[derive(Debug, Default)]
pub struct ConnTable {
    conns: CachedMap<ConnId, Conn>,
    by_session: CachedMap<SessionId, ConnId>,
    /// The connections in the stage [`ConnectionStage::Disconnected`], by [`client_key`].
    disconnected: BTreeSet<(IpAddr, ConnId)>,
}

/// Read access only: removals must update the indexes.
impl Deref for ConnTable {
    type Target = CachedMap<ConnId, Conn>;

    fn deref(&self) -> &Self::Target {
        &self.conns
    }
}

impl ConnTable {
    pub fn insert(&mut self, conn: ConnId, c: Conn) {
        self.conns.insert(conn, c);
    }

    pub fn get_mut(&mut self, conn: &ConnId) -> Option<&mut Conn> {
        self.conns.get_mut(conn)
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&ConnId, &mut Conn)> {
        self.conns.iter_mut()
    }

    pub fn sessions(&self) -> &CachedMap<SessionId, ConnId> {
        &self.by_session
    }

    pub fn of_session(&mut self, session: SessionId) -> Option<(ConnId, &mut Conn)> {
        let conn = *self.by_session.get(&session)?;
        let c = self.conns.get_mut(&conn);
        Some((conn, c.expect("a session's connection exists")))
    }

    /// Sets a session's connection, and returns the previous one.
    pub fn bind(&mut self, session: SessionId, conn: Option<ConnId>) -> Option<ConnId> {
        match conn {
            Some(conn) => self.by_session.insert(session, conn),
            None => self.by_session.remove(&session),
        }
    }

    /// Queues a request, and pauses the connection if its queue is full.
    pub fn push(
        &mut self,
        conn: ConnId,
        request: PendingRequest,
        limits: &Limits,
        outbox: &mut Outbox,
    ) {
        let c = self.conns.get_mut(&conn).expect("a known connection");
        c.queue.push(request);
        c.charge_requests();
        let full = c.queue.len() >= limits.conn_requests
            || c.queue.bytes() >= limits.conn_bytes
            || !c.may_pipeline();
        if full {
            c.set_paused(conn, true, outbox);
        }
    }

    pub fn pop(&mut self, conn: ConnId) -> (&mut Conn, PendingRequest) {
        let c = self.conns.get_mut(&conn).expect("the connection exists");
        let done = c.queue.pop().expect("the connection has a request");
        c.charge_requests();
        (c, done)
    }

    /// Keeps only the writes of a connection that its client has closed. Returns whether the
    /// connection is over a limit, or `None` if it is unknown or has no session.
    pub fn orphan(&mut self, conn: ConnId) -> Option<bool> {
        let c = self.conns.get_mut(&conn)?;
        let session = *c.session()?;
        let key = client_key(c.addr.ip());
        let disconnected = self
            .disconnected
            .range((key, ConnId(0))..=(key, ConnId(u64::MAX)));
        let is_over_limit = !c.may_pipeline() || disconnected.count() >= DISCONNECTED_CONNS_MAX;
        self.disconnected.insert((key, conn));
        c.stage = ConnectionStage::Disconnected(session);
        c.queue.retain_writes();
        c.charge_requests();
        Some(is_over_limit)
    }

    pub fn remove(&mut self, conn: ConnId) -> Option<Conn> {
        let c = self.conns.remove(&conn)?;
        self.disconnected.remove(&(client_key(c.addr.ip()), conn));
        if self.by_session.get(&c.session_id()) == Some(&conn) {
            self.by_session.remove(&c.session_id());
        }
        Some(c)
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let ConnTable { conns, by_session, disconnected } = self;
        inventory.add("conns", Owner::Conn, conns.keys());
        inventory.add("by_session", Owner::Session, by_session.keys());
        inventory.add("by_session", Owner::Conn, by_session.values());
        inventory.add("disconnected", |(_, conn)| Owner::Conn(conn), disconnected);
    }

    /// Recomputes the indexes.
    pub fn check_invariants(&self) -> Result<(), Inconsistency> {
        let mut sessions = 0;
        let mut disconnected = BTreeSet::new();
        for (conn, c) in self.conns.iter() {
            if let Some(session) = c.session() {
                require_eq(
                    "a session is bound to its connection",
                    self.by_session.get(&session.id),
                    Some(conn),
                )?;
                sessions += 1;
            }
            if c.is_disconnected() {
                disconnected.insert((client_key(c.addr.ip()), *conn));
            }
        }
        require_eq(
            "only connected sessions are bound",
            self.by_session.len(),
            sessions,
        )?;
        require_eq(
            "disconnected clients are indexed",
            &self.disconnected,
            &disconnected,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::memory::MemoryPool;
    use crate::service::clients::conn::ConnSession;
    use crate::service::lease::SessionLease;

    #[test]
    fn removal_keeps_the_newer_connection_of_a_session() {
        use crate::base::{Mono, Now};
        use crate::service::clients::request_queue::RequestQueue;
        let mut table = ConnTable::default();
        let mono = Mono(0);
        let addr = ([127, 0, 0, 1], 1).into();
        let now = Now { mono, wall_ms: 0 };
        for conn in [ConnId(1), ConnId(2)] {
            let account = MemoryPool::new(1 << 20).account(conn, [10, 0, 0, 1].into());
            let mut c = Conn::new(addr, now, RequestQueue::new(100), account);
            c.stage = ConnectionStage::Open(ConnSession {
                id: SessionId(1),
                lease: SessionLease::new(mono, 1000),
            });
            table.insert(conn, c);
            table.bind(table[&conn].session_id(), Some(conn));
        }
        assert_eq!(table.orphan(ConnId(1)), Some(false));
        table.remove(ConnId(1));
        assert!(table.sessions().values().eq([&ConnId(2)]));
        table.remove(ConnId(2));
        assert!(table.sessions().is_empty() && table.disconnected.is_empty());
    }
}
