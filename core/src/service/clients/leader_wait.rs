//! The timers of a server without a leader: how long its clients wait, and when it becomes
//! read-only.

use crate::base::limits::{early_leader_wait_ms, leader_wait_ms};
use crate::base::{Mono, earlier};
use crate::committed_log::LeaderProspect;

#[derive(Debug)]
pub struct LeaderWait {
    tick_ms: u64,
    /// How long to wait before entering read-only mode, in ms; `None` disables it.
    read_only_wait_ms: Option<u64>,
    prospect: LeaderProspect,
    /// When this server lost its leader. It is cleared once a new leader has renewed the leases.
    since: Option<Mono>,
    /// When this server then first learned of a new established leader. Losing the link to the new
    /// leader does not reset this time.
    established_at: Option<Mono>,
    /// When to disconnect the waiting clients.
    release_at: Option<Mono>,
    read_only_at: Option<Mono>,
}

impl LeaderWait {
    pub fn new(tick_ms: u64, read_only_wait_ms: Option<u64>) -> LeaderWait {
        LeaderWait {
            tick_ms,
            read_only_wait_ms,
            prospect: LeaderProspect::None,
            since: None,
            established_at: None,
            release_at: None,
            read_only_at: None,
        }
    }

    pub fn record_loss(&mut self, now: Mono) {
        self.since.get_or_insert(now);
        let read_only_at = self.read_only_wait_ms.map(|ms| now.plus_ms(ms));
        self.read_only_at = self.read_only_at.or(read_only_at);
    }

    pub fn record_leader(&mut self) {
        self.read_only_at = None;
    }

    /// Records that a new leader has renewed the leases.
    pub fn record_renewal(&mut self) {
        self.since = None;
        self.established_at = None;
    }

    pub fn set_prospect(&mut self, prospect: LeaderProspect, now: Mono) {
        self.prospect = prospect;
        self.release_at = None;
        self.established_at = match prospect {
            LeaderProspect::None | LeaderProspect::Removed | LeaderProspect::Unknown => {
                self.established_at
            }
            LeaderProspect::Election => None,
            LeaderProspect::Established => self.since.and(self.established_at.or(Some(now))),
        };
    }

    pub fn is_removed(&self) -> bool {
        self.prospect == LeaderProspect::Removed
    }

    /// Records that clients are waiting. If this server does not expect a leader soon, it starts a
    /// timer that disconnects them, because another server may have a leader.
    pub fn hold(&mut self, now: Mono) {
        let wait_ms = match self.prospect {
            LeaderProspect::None | LeaderProspect::Removed => leader_wait_ms(self.tick_ms),
            LeaderProspect::Unknown => early_leader_wait_ms(self.tick_ms),
            LeaderProspect::Election | LeaderProspect::Established => return,
        };
        self.release_at.get_or_insert(now.plus_ms(wait_ms));
    }

    /// Returns the time at which a server without a leader disconnects the client, even if the
    /// session lease is still valid.
    ///
    /// A new leader restarts every session's timeout, but this server cannot report the client's
    /// activity until it has caught up. It therefore waits for at most two thirds of the timeout,
    /// which leaves the client one third to reach another server. Once this server knows that a new
    /// leader is established, it waits for at most one third from then on. The other two thirds are
    /// a safety margin: if this server freezes instead of closing the connection, the client takes
    /// that long to notice.
    pub fn conn_deadline(&self, timeout_ms: u32) -> Option<Mono> {
        let timeout_ms = u64::from(timeout_ms);
        let end = self.since?.plus_ms(timeout_ms * 2 / 3);
        let catch_up_end = self.established_at.map(|at| at.plus_ms(timeout_ms / 3));
        earlier(Some(end), catch_up_end)
    }

    pub fn deadline(&self) -> Option<Mono> {
        earlier(self.release_at, self.read_only_at)
    }

    /// Returns true once when the waiting clients must be disconnected.
    pub fn take_release(&mut self, now: Mono) -> bool {
        self.release_at.take_if(|at| *at <= now).is_some()
    }

    /// Returns true once when read-only mode begins. It is postponed while sessions wait for a
    /// leader, because it would disconnect them.
    pub fn take_read_only(&mut self, now: Mono, has_sessions: bool) -> bool {
        if self.read_only_at.take_if(|at| *at <= now).is_none() {
            return false;
        }
        if has_sessions {
            let later = now.plus_ms(leader_wait_ms(self.tick_ms));
            self.read_only_at = self.release_at.or(Some(later));
        } else {
            self.release_at = None;
            self.since = None;
            self.established_at = None;
        }
        !has_sessions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono(0).plus_ms(ms)
    }

    #[test]
    fn an_established_leader_shortens_the_wait() {
        let mut wait = LeaderWait::new(2000, None);
        wait.record_loss(at(0));
        assert_eq!(wait.conn_deadline(9000), Some(at(6000)));
        wait.set_prospect(LeaderProspect::Established, at(500));
        assert_eq!(wait.conn_deadline(9000), Some(at(3500)));
        wait.record_renewal();
        assert_eq!(wait.conn_deadline(9000), None);
    }

    #[test]
    fn read_only_mode_waits_until_the_sessions_are_released() {
        let mut wait = LeaderWait::new(2000, Some(100));
        wait.record_loss(at(0));
        wait.hold(at(0));
        assert!(!wait.take_read_only(at(100), true));
        assert_eq!(wait.deadline(), Some(at(1000)));
        assert!(wait.take_release(at(1000)) && wait.take_read_only(at(1000), false));
    }
}
