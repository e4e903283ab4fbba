//! The delayed authentication attempts of one address.
//!
//! The claimed user names are served round-robin, so that clients with an outdated password delay
//! another user by only two attempts. A new name goes last, and names that do not exist are treated
//! like all others. A name's turn lasts until one of its attempts adds debt, but covers only the
//! attempts that were waiting when the turn began. Every second turn goes to the oldest attempts
//! instead, because a user among many failing names would otherwise wait a round for each earlier
//! attempt with its own name.

use crate::base::ConnId;
use crate::base::invariant::{Inconsistency, require, require_eq};
use std::collections::BTreeMap;

/// A keyed hash of a claimed user name.
pub type User = u32;

/// A position in the order of arrival.
type Ticket = u64;

#[derive(Debug)]
struct Waiting {
    /// The user's key in [`AttemptQueue::order`].
    place: Ticket,
    conns: BTreeMap<Ticket, ConnId>,
}

#[derive(Debug, Default)]
pub struct AttemptQueue {
    order: BTreeMap<Ticket, User>,
    by_user: BTreeMap<User, Waiting>,
    by_conn: BTreeMap<ConnId, (User, Ticket)>,
    arrivals: BTreeMap<Ticket, ConnId>,
    serves_oldest: bool,
    last_ticket: Ticket,
    /// The last ticket that the first user's turn covers, once that turn has begun.
    turn: Option<Ticket>,
}

impl AttemptQueue {
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }

    pub fn push(&mut self, user: User, conn: ConnId) {
        self.last_ticket += 1;
        let ticket = self.last_ticket;
        let waiting = self.by_user.entry(user).or_insert(Waiting {
            place: ticket,
            conns: BTreeMap::new(),
        });
        waiting.conns.insert(ticket, conn);
        self.order.insert(waiting.place, user);
        self.arrivals.insert(ticket, conn);
        self.by_conn.insert(conn, (user, ticket));
    }

    pub fn remove(&mut self, conn: ConnId) {
        let Some((user, ticket)) = self.by_conn.remove(&conn) else {
            return;
        };
        let waiting = self.by_user.get_mut(&user).expect("the user is waiting");
        waiting.conns.remove(&ticket);
        self.arrivals.remove(&ticket);
        if waiting.conns.is_empty() {
            if self.order.values().next() == Some(&user) {
                self.turn = None;
            }
            self.order.remove(&waiting.place);
            self.by_user.remove(&user);
        }
    }

    pub fn pop(&mut self) -> Option<ConnId> {
        if self.serves_oldest {
            let conn = *self.arrivals.values().next()?;
            self.remove(conn);
            return Some(conn);
        }
        let (ticket, _) = self.first()?;
        if self.turn.is_some_and(|last| last < ticket) {
            self.rotate();
        }
        self.turn.get_or_insert(self.last_ticket);
        let (_, conn) = self.first()?;
        self.remove(conn);
        Some(conn)
    }

    /// Called when an attempt has added debt.
    pub fn end_turn(&mut self) {
        self.rotate();
        self.serves_oldest = !self.serves_oldest;
    }

    /// Moves the user whose turn has begun, if any, to the end of the queue.
    fn rotate(&mut self) {
        if self.turn.take().is_some()
            && let Some((_, user)) = self.order.pop_first()
        {
            self.last_ticket += 1;
            let waiting = self.by_user.get_mut(&user).expect("the user is waiting");
            waiting.place = self.last_ticket;
            self.order.insert(waiting.place, user);
        }
    }

    fn first(&self) -> Option<(Ticket, ConnId)> {
        let user = self.order.values().next()?;
        let (&ticket, &conn) = self.by_user[user].conns.first_key_value()?;
        Some((ticket, conn))
    }

    pub fn conns(&self) -> impl Iterator<Item = ConnId> {
        self.arrivals.values().copied()
    }

    /// Recomputes the indexes from `by_user`.
    pub fn check_invariants(&self) -> Result<(), Inconsistency> {
        let mut order = BTreeMap::new();
        let mut by_conn = BTreeMap::new();
        let mut arrivals = BTreeMap::new();
        for (&user, waiting) in &self.by_user {
            require("a throttled user has an attempt", !waiting.conns.is_empty())?;
            order.insert(waiting.place, user);
            for (&ticket, &conn) in &waiting.conns {
                by_conn.insert(conn, (user, ticket));
                arrivals.insert(ticket, conn);
            }
        }
        require_eq("each throttled user has one turn", &self.order, &order)?;
        require_eq(
            "attempts are indexed by connection",
            &self.by_conn,
            &by_conn,
        )?;
        require_eq("attempts are indexed by arrival", &self.arrivals, &arrivals)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invariant::assert_violates;

    /// The tens of each connection's number are its user.
    fn queue_of(conns: &[u32]) -> AttemptQueue {
        let mut queue = AttemptQueue::default();
        for &conn in conns {
            queue.push(conn / 10, ConnId(conn.into()));
        }
        queue
    }

    #[test]
    fn a_failure_ends_a_turn_and_a_success_does_not() {
        let mut queue = queue_of(&[10, 11, 12, 40, 20, 21, 30, 22]);
        queue.remove(ConnId(40));
        let mut served = Vec::new();
        while let Some(ConnId(conn)) = queue.pop() {
            served.push(conn);
            if conn / 10 != 2 {
                queue.end_turn();
            }
        }
        assert_eq!(served, [10, 11, 20, 21, 22, 30, 12]);
        assert!(queue.by_user.is_empty() && queue.by_conn.is_empty());
    }

    #[test]
    fn later_attempts_neither_extend_a_turn_nor_overtake() {
        let mut queue = queue_of(&[10, 11, 20]);
        assert_eq!(queue.pop(), Some(ConnId(10)));
        queue.push(1, ConnId(12));
        queue.push(3, ConnId(30));
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(rest, [11, 20, 30, 12].map(ConnId));
    }

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut AttemptQueue)| {
            let mut queue = AttemptQueue::default();
            queue.push(1, ConnId(1));
            assert_eq!(queue.check_invariants(), Ok(()));
            corrupt(&mut queue);
            assert_violates(queue.check_invariants(), words);
        };
        check("turn", |queue| queue.order.clear());
        check("connection", |queue| queue.by_conn.clear());
        check("arrival", |queue| queue.arrivals.clear());
    }
}
