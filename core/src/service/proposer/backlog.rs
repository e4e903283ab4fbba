//! The requests that wait at a saturated leader.

use crate::base::ServerId;
use crate::base::invariant::{Inconsistency, require_eq};
use crate::service::forwarding::ForwardedRequest;
use crate::service::request_memory::write_overhead_bytes;
use std::collections::VecDeque;

/// A request, and the server that forwarded it.
type Queued = (ServerId, ForwardedRequest);

/// A queue that counts its memory.
#[derive(Debug)]
pub struct Backlog {
    me: ServerId,
    queue: VecDeque<Queued>,
    memory_bytes: usize,
}

impl Backlog {
    pub fn new(me: ServerId) -> Backlog {
        Backlog {
            me,
            queue: VecDeque::new(),
            memory_bytes: 0,
        }
    }

    /// The memory of the queue, without the writes that it shares with this server's connections.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = &Queued> {
        self.queue.iter()
    }

    pub fn push_back(&mut self, queued: Queued) {
        self.memory_bytes += self.bytes_of(&queued);
        self.queue.push_back(queued);
    }

    pub fn push_front(&mut self, queued: Queued) {
        self.memory_bytes += self.bytes_of(&queued);
        self.queue.push_front(queued);
    }

    pub fn pop_front(&mut self) -> Option<Queued> {
        let queued = self.queue.pop_front()?;
        self.memory_bytes -= self.bytes_of(&queued);
        Some(queued)
    }

    pub fn retain(&mut self, keeps: impl FnMut(&Queued) -> bool) {
        self.queue.retain(keeps);
        self.memory_bytes = self.iter().map(|queued| self.bytes_of(queued)).sum();
    }

    fn bytes_of(&self, (origin, request): &Queued) -> usize {
        let mut bytes = size_of::<Queued>();
        if let ForwardedRequest::Write(write) = request
            && *origin != self.me
        {
            bytes += size_of_val(&**write) + write.bytes + write_overhead_bytes(&write.request);
        }
        bytes
    }

    /// Recomputes the memory.
    pub(crate) fn check_invariants(&self) -> Result<(), Inconsistency> {
        require_eq(
            "the backlog counts its memory",
            self.memory_bytes,
            self.iter().map(|queued| self.bytes_of(queued)).sum(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invariant::assert_violates;

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut Backlog)| {
            let mut backlog = Backlog::new(ServerId(1));
            backlog.push_back((ServerId(2), ForwardedRequest::Mark));
            assert_eq!(backlog.check_invariants(), Ok(()));
            corrupt(&mut backlog);
            assert_violates(backlog.check_invariants(), words);
        };
        check("memory", |backlog| backlog.queue.clear());
    }
}
