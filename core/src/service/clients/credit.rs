//! Flow control between a server and the leader.
//!
//! Each server has credit for a limited number of requests and bytes that the leader has not yet
//! handled. When half of the credit is used, the server sends a *mark*, an empty message that the
//! leader acknowledges once it has handled all earlier requests. That acknowledgement returns their
//! credit.

use crate::base::limits::Limits;

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    requests: usize,
    bytes: usize,
}

#[derive(Debug)]
pub struct Credit {
    limit: Load,
    /// The credit used since the last mark.
    unmarked: Load,
    /// The credit used before a mark that the leader has not yet acknowledged.
    marked: Option<Load>,
}

impl Credit {
    pub fn new(limits: &Limits) -> Credit {
        Credit {
            limit: Load {
                requests: limits.backlog,
                bytes: limits.backlog_bytes,
            },
            unmarked: Load::default(),
            marked: None,
        }
    }

    /// True if another request may be forwarded.
    pub fn is_available(&self) -> bool {
        let marked = self.marked.unwrap_or_default();
        self.unmarked.requests + marked.requests < self.limit.requests
            && self.unmarked.bytes + marked.bytes < self.limit.bytes
    }

    pub fn spend(&mut self, bytes: usize) {
        self.unmarked.requests += 1;
        self.unmarked.bytes += bytes;
    }

    /// Begins a mark if one is due. If the result is true, the caller has to send it.
    pub fn try_mark(&mut self) -> bool {
        let is_half_used = 2 * self.unmarked.requests >= self.limit.requests
            || 2 * self.unmarked.bytes >= self.limit.bytes;
        let is_due = is_half_used && self.marked.is_none();
        if is_due {
            self.marked = Some(std::mem::take(&mut self.unmarked));
        }
        is_due
    }

    /// Releases the credit that was used before the mark, once the leader has acknowledged that
    /// mark.
    pub fn refund(&mut self) {
        self.marked = None;
    }

    /// True while the leader has not acknowledged a mark.
    pub(crate) fn awaits_refund(&self) -> bool {
        self.marked.is_some()
    }
}
