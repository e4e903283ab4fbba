//! Buffers the input of a client whose requests cannot be handled yet.
//!
//! The server handles no requests of a client that has many unread responses. If it also stopped
//! reading them, a client that blocks in a write, such as kazoo, would never read again, and no ping
//! would arrive. The reader therefore *spills* the incoming bytes into memory, which changes no
//! order. Buffering more responses instead would let a few short requests occupy much memory.
//!
//! Spills are charged to the memory pool. If it has no room, the client blocks.

use crate::clients::policy::{self, Room, SpillLimit, Thresholds};
use gamekeeper_core::base::Inconsistency;
use gamekeeper_core::base::memory::{Account, Charge, Use};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

pub(crate) struct Spill {
    account: Account,
    limits: Arc<Thresholds>,
    /// `None` if the connection may not spill.
    limit: Option<SpillLimit>,
    /// The pool has denied a chunk, and the driver has not found room since.
    is_full: bool,
    /// All chunks but the last are full. The last may be empty.
    chunks: VecDeque<Vec<u8>>,
    charge: Charge,
    /// The bytes of the first chunk that have been read.
    start: usize,
    /// The end of the stream or the error that follows the chunks.
    end: Option<io::Result<usize>>,
}

impl Spill {
    pub(super) fn new(account: Account, limits: Arc<Thresholds>) -> Spill {
        Spill {
            limit: None,
            is_full: false,
            chunks: VecDeque::new(),
            charge: account.charge(Use::Spills),
            start: 0,
            end: None,
            account,
            limits,
        }
    }

    pub(crate) fn limit(&self) -> Option<SpillLimit> {
        self.limit
    }

    pub(super) fn set_limit(&mut self, limit: Option<SpillLimit>) {
        self.limit = limit;
    }

    pub(super) fn is_open(&self) -> bool {
        self.limit.is_some() && !self.is_full
    }

    /// True if the pool now has the chunk that it has denied.
    pub(crate) fn can_resume(&self) -> bool {
        self.is_full && self.has_room()
    }

    pub(super) fn resume(&mut self) {
        self.is_full = false;
    }

    fn has_room(&self) -> bool {
        self.limit.is_some_and(|limit| {
            let room = Room::of(&self.account, Use::Spills);
            let free_bytes = self.account.pool().free_bytes();
            policy::may_spill(limit, room, self.charge.bytes(), free_bytes, &self.limits)
        })
    }

    /// Adds a chunk if the next read needs one. Returns false if the pool denies it.
    pub(super) fn grow(&mut self) -> bool {
        if self.end.is_some()
            || self
                .chunks
                .back()
                .is_some_and(|chunk| chunk.len() < chunk.capacity())
        {
            return true;
        }
        if !self.has_room() {
            self.is_full = true;
            return false;
        }
        self.chunks
            .push_back(Vec::with_capacity(self.limits.spill_chunk_bytes));
        self.update_charge();
        true
    }

    /// The last chunk, unless the stream has ended.
    pub(super) fn space(&mut self) -> Option<&mut Vec<u8>> {
        if self.end.is_none() {
            self.chunks.back_mut()
        } else {
            None
        }
    }

    /// Stores the result of the read that has ended the stream.
    pub(super) fn finish(&mut self, result: io::Result<usize>) {
        self.end = Some(result);
    }

    /// Moves the oldest bytes into the spare capacity of `buffer`, with the result of a read. Returns
    /// `None` if the spill is empty, so that the socket is next.
    pub(super) fn read(&mut self, buffer: &mut Vec<u8>) -> Option<io::Result<usize>> {
        let Some(chunk) = self.chunks.front() else {
            return self.end.take();
        };
        let count = (chunk.len() - self.start).min(buffer.capacity() - buffer.len());
        buffer.extend_from_slice(&chunk[self.start..][..count]);
        self.start += count;
        if self.start == chunk.len() {
            self.start = 0;
            self.chunks.pop_front();
            self.update_charge();
            if self.chunks.is_empty() {
                self.chunks.shrink_to_fit();
            }
        }
        if count > 0 {
            Some(Ok(count))
        } else {
            self.end.take()
        }
    }

    pub(super) fn clear(&mut self) {
        self.chunks = VecDeque::new();
        self.start = 0;
        self.update_charge();
    }

    fn update_charge(&mut self) {
        self.charge
            .set(self.chunks.len() * self.limits.spill_chunk_bytes);
    }

    pub(super) fn check_invariants(&self) -> Result<(), Inconsistency> {
        self.charge.check(
            "a spill is charged",
            self.chunks.iter().map(Vec::capacity).sum(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::ConnId;
    use gamekeeper_core::base::memory::MemoryPool;

    const MIB: usize = 1 << 20;

    /// Opens a connection from each host, spills on it until the pool denies a chunk, and returns the
    /// sizes in KiB.
    fn fill<const N: usize>(pool: &MemoryPool, hosts: [u8; N]) -> [usize; N] {
        let spills: [Spill; N] = std::array::from_fn(|index| {
            let account = pool.account(ConnId(index as u64), [10, 0, 0, hosts[index]].into());
            let mut spill = Spill::new(account, Thresholds::of(pool).into());
            spill.set_limit(Some(SpillLimit::Pool));
            while spill.grow() {
                let chunk = spill.space().unwrap();
                chunk.resize(chunk.capacity(), 0);
            }
            spill
        });
        spills.map(|spill| spill.charge.bytes() >> 10)
    }

    #[test]
    fn a_spill_leaves_first_bytes_to_its_own_address_and_room_to_others() {
        assert_eq!(fill(&MemoryPool::new(2 * MIB), [1, 1, 2]), [1152, 64, 96]);
    }

    #[test]
    fn unread_responses_do_not_use_up_the_first_bytes() {
        let pool = MemoryPool::new(2 * MIB);
        let mut unread = pool
            .account(ConnId(1), [10, 0, 0, 1].into())
            .charge(Use::Responses);
        unread.set(pool.ample_bytes());
        assert_eq!(fill(&pool, [1, 1])[1], 64);
    }

    #[test]
    fn a_few_addresses_can_spill_in_a_full_pool() {
        let pool = MemoryPool::new(2 * MIB);
        let mut others = pool.charge(Use::Responses);
        others.set(pool.size());
        assert_eq!(fill(&pool, [1, 1, 2, 3, 4, 5]), [64, 0, 64, 64, 64, 0]);
    }
}
