//! Chooses which of the connections whose responses wait for notifications is preferred in a step.
//! With only an equal share, each would stay behind for as long as all other watchers do.

use crate::base::ConnId;
use std::collections::BTreeSet;

/// The most consecutive steps in which one connection is preferred. Without this limit, a client
/// that stays behind on purpose would block the others.
const STEPS_MAX: usize = 32;

#[derive(Debug, Default)]
pub struct CatchUp {
    waiting: BTreeSet<ConnId>,
    /// The round-robin position in `waiting`, and the steps spent there.
    position: u64,
    steps: usize,
}

impl CatchUp {
    pub fn insert(&mut self, conn: ConnId) {
        self.waiting.insert(conn);
    }

    pub fn remove(&mut self, conn: ConnId) {
        self.waiting.remove(&conn);
    }

    pub fn waiting(&self) -> &BTreeSet<ConnId> {
        &self.waiting
    }

    pub fn preferred(&self) -> Option<ConnId> {
        let next = self.waiting.range(ConnId(self.position)..).next();
        next.or(self.waiting.first()).copied()
    }

    /// Records that the preferred connection has had its step.
    pub fn record_step(&mut self, conn: ConnId) {
        self.position = conn.0;
        self.steps += 1;
        if !self.waiting.contains(&conn) || self.steps == STEPS_MAX {
            self.position = conn.0 + 1;
            self.steps = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_never_catches_up_yields_to_the_next() {
        let mut catch_up = CatchUp::default();
        (1..=2).for_each(|conn| catch_up.insert(ConnId(conn)));
        for conn in [1, 2, 1].map(|conn| [ConnId(conn); STEPS_MAX]).concat() {
            assert_eq!(catch_up.preferred(), Some(conn));
            catch_up.record_step(conn);
        }
    }
}
