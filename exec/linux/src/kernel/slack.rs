//! Timer slack: how late the timeouts of a thread expire.
//!
//! Linux promises only that a timeout does not expire early. Language runtimes poll with sleeps of
//! microseconds, and each sleep costs a ptrace stop, so late timeouts make a run much cheaper. A
//! thread that works between its sleeps keeps nearly its pace, because it may be the workload.

use std::cell::Cell;

/// A timeout of a working thread is late by at most this fraction of its length.
const WORKING_DIVISOR: u64 = 8;

pub(super) struct TimerSlack {
    max_ns: u64,
    /// Whether the thread has only polled since its last timeout expired.
    is_idle: Cell<bool>,
}

impl TimerSlack {
    pub(super) fn new(max_ns: u64) -> TimerSlack {
        let is_idle = Cell::new(false);
        TimerSlack { max_ns, is_idle }
    }

    /// Returns how late a timeout of this length expires.
    pub(super) fn delay_ns(&self, timeout_ns: u64) -> u64 {
        if self.is_idle.get() && timeout_ns > 0 {
            self.max_ns
        } else {
            self.max_ns.min(timeout_ns / WORKING_DIVISOR)
        }
    }

    pub(super) fn record_timeout(&self) {
        self.is_idle.set(true);
    }

    pub(super) fn record_work(&self) {
        self.is_idle.set(false);
    }
}
