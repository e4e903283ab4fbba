//! Until when each connection may be served.

use super::conn::Conn;
use super::leader_wait::LeaderWait;
use crate::base::limits::SESSIONLESS_CONN_MS_MAX;
use crate::base::{ConnId, Inventory, Mono, Owner, Zxid, earlier};
use crate::service::lease::Freshness;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug)]
pub struct Deadlines {
    freshness: Freshness,
    /// When to check each connection for expiry; never later than its actual deadline.
    expiries: BTreeSet<(Mono, ConnId)>,
}

impl Deadlines {
    pub fn new(staleness_ms_max: u64) -> Deadlines {
        Deadlines {
            freshness: Freshness::new(staleness_ms_max),
            expiries: BTreeSet::new(),
        }
    }

    pub fn of(&self, c: &Conn, wait: &LeaderWait, is_read_only: bool) -> (Mono, &'static str) {
        let Some(session) = c.session() else {
            let wait_ms = SESSIONLESS_CONN_MS_MAX.max(c.timeout_ms().map_or(0, u64::from));
            return (c.opened_at.plus_ms(wait_ms), "the handshake timed out");
        };
        let timeout_ms = session.lease.timeout_ms();
        let lease = session.lease.expires_at();
        let freshness = self.freshness.expires_at();
        let leaderless = earlier(
            wait.conn_deadline(timeout_ms),
            wait.move_deadline(&session.lease, timeout_ms),
        );
        if let Some(end) = leaderless.filter(|end| *end < lease.min(freshness)) {
            (end, "this server has no leader")
        } else if lease <= freshness || is_read_only {
            (lease, "the session lease has expired")
        } else {
            (freshness, "this server may be more than syncLimit behind")
        }
    }

    pub fn schedule(&mut self, at: Mono, conn: ConnId) {
        self.expiries.insert((at, conn));
    }

    pub fn reschedule(&mut self, expiries: BTreeSet<(Mono, ConnId)>) {
        self.expiries = expiries;
    }

    pub fn earliest(&self) -> Option<Mono> {
        self.expiries.first().map(|(at, _)| *at)
    }

    pub fn take_due(&mut self, now: Mono) -> Option<ConnId> {
        self.earliest().filter(|at| *at <= now)?;
        self.expiries.pop_first().map(|(_, conn)| conn)
    }

    pub fn freshness(&self) -> &Freshness {
        &self.freshness
    }

    /// See [`Freshness::confirm`].
    pub fn confirm(&mut self, at: Mono, committed: Zxid, applied: Zxid) {
        self.freshness.confirm(at, committed, applied);
    }

    pub fn applied(&mut self, zxid: Zxid) {
        self.freshness.applied(zxid);
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let Deadlines { expiries, freshness: _ } = self;
        inventory.add("expiries", |(_, conn)| Owner::Conn(conn), expiries);
    }

    /// The time of the next check of each of these connections. After an outage, most checks are
    /// those of closed connections.
    pub fn next_checks(&self, mut conns: BTreeSet<ConnId>) -> BTreeMap<ConnId, Mono> {
        let mut checks = BTreeMap::new();
        for (at, conn) in &self.expiries {
            if conns.is_empty() {
                break;
            }
            if conns.remove(conn) {
                checks.insert(*conn, *at);
            }
        }
        checks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_due_once() {
        let mut deadlines = Deadlines::new(1_000);
        deadlines.schedule(Mono(5), ConnId(1));
        let due = [4, 5, 6].map(|now| deadlines.take_due(Mono(now)));
        assert_eq!(due, [None, Some(ConnId(1)), None]);
    }
}
