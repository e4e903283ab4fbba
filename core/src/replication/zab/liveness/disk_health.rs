//! Whether this server's disk is fit for a role.

use crate::base::Mono;
use crate::base::event::Role;
use crate::replication::zab::config::ZabConfig;

#[derive(Clone, Debug, Default)]
pub struct DiskHealth {
    is_full: bool,
    is_low: bool,
    keeps_up: bool,
    is_overdue: bool,
    waiting_since: Option<Mono>,
}

impl DiskHealth {
    /// True if the disk has completed no write for `syncLimit` ticks, or `initLimit` during
    /// synchronisation. Such a server steps down, and is unavailable until its writes are durable. It
    /// would otherwise keep its clients, because it still answers pings (ZOOKEEPER-2247).
    ///
    /// A sole voter has no successor, so it also waits for the longest session timeout.
    pub fn is_stalled(
        &self,
        role: Role,
        leads_alone: impl FnOnce() -> bool,
        config: &ZabConfig,
        now: Mono,
    ) -> bool {
        let ticks = if matches!(role, Role::Electing { .. }) {
            config.init_limit
        } else {
            config.sync_limit
        };
        self.waiting_since.is_some_and(|since| {
            config.after_ticks(since, ticks) <= now
                && (!leads_alone() || since.plus_ms(config.session_ms_max) <= now)
        })
    }

    /// When the disk last made progress, or `None` while no write is outstanding.
    pub fn waiting_since(&self) -> Option<Mono> {
        self.waiting_since
    }

    /// Records that a write is outstanding. An earlier wait continues.
    pub fn begin_wait(&mut self, now: Mono) {
        self.waiting_since.get_or_insert(now);
    }

    pub fn end_wait(&mut self) {
        self.waiting_since = None;
    }

    /// Restarts the wait, if there is one.
    pub fn record_progress(&mut self, now: Mono) {
        if let Some(since) = &mut self.waiting_since {
            *since = now;
        }
    }

    /// True if the entries that are not durable are waiting for space.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    pub fn set_full(&mut self, is_full: bool) {
        self.is_full = is_full;
    }

    /// True while the free space is below the reserve.
    pub fn is_low(&self) -> bool {
        self.is_low
    }

    pub fn set_low(&mut self, is_low: bool) {
        self.is_low = is_low;
    }

    /// True if committed entries may be delivered before they are durable on this server.
    pub fn keeps_up(&self) -> bool {
        self.keeps_up
    }

    pub fn set_keeps_up(&mut self, keeps_up: bool) {
        self.keeps_up = keeps_up;
    }

    /// True from when this server stops leading because of its slow disk until its log is durable.
    pub fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    pub fn set_overdue(&mut self, is_overdue: bool) {
        self.is_overdue = is_overdue;
    }
}
