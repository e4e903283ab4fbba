//! Cursors over connections and sessions, for listings that take many steps. Each call costs a few
//! lookups, and a cursor stays valid whatever changes between two calls.

use super::ClientConnections;
use super::conn::Conn;
use crate::base::{ConnId, SessionId};
use std::ops::Bound::{Excluded, Unbounded};

impl ClientConnections {
    pub fn conn(&self, conn: ConnId) -> Option<&Conn> {
        self.conns.get(&conn)
    }

    /// The connection that follows `after`, or the first one.
    pub fn conn_after(&self, after: Option<ConnId>) -> Option<(ConnId, &Conn)> {
        self.conns
            .range((after.map_or(Unbounded, Excluded), Unbounded))
            .next()
            .map(|(conn, c)| (*conn, c))
    }

    /// The connected session that follows `after`, or the first one, with its connection.
    pub fn session_after(&self, after: Option<SessionId>) -> Option<(SessionId, ConnId)> {
        self.conns
            .sessions()
            .range((after.map_or(Unbounded, Excluded), Unbounded))
            .next()
            .map(|(session, conn)| (*session, *conn))
    }
}
