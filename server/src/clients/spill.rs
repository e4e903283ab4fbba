//! Buffers the input of a client whose requests cannot be handled yet.
//!
//! The server handles no requests of a client that has many unread responses. If it also stopped
//! reading them, a client that blocks in a write, such as kazoo, would never read again, and no ping
//! would arrive. The reader therefore *spills* the incoming bytes into memory. The spill changes no
//! order, and its bytes count as [arrivals](crate::clients::arrivals) only when they enter it. Buffering
//! more responses instead would let a few short requests occupy much memory.
//!
//! Spills are charged to the memory pool. If it has no room, the client blocks.

use super::policy::{self, Room, SpillLimit, Thresholds};
use super::read_control::READ_AHEAD_BYTES;
use bytes::BufMut;
use gamekeeper_core::base::memory::{Account, Charge, Use};
use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt};

/// How much a connection may spill before the driver must get a turn. Spilling bypasses fair
/// queueing and touches new pages, so it gets no more than an ordinary reader.
const TURN_BYTES: usize = READ_AHEAD_BYTES;

/// Why a spill takes no more bytes for now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SpillStop {
    PoolFull,
    /// It has taken [`TURN_BYTES`] since its last turn ended.
    TurnEnded,
}

/// Whether a connection may add a chunk.
pub(super) fn has_room(limit: SpillLimit, account: &Account, limits: &Thresholds) -> bool {
    let room = Room::of(account, Use::Spills);
    policy::may_spill(
        limit,
        room,
        account.usage()[Use::Spills],
        account.pool().free_bytes(),
        limits,
    )
}

/// The spilled bytes of one connection. Dropping it returns their memory to the pool.
pub(super) struct Spill {
    account: Account,
    limits: Arc<Thresholds>,
    charge: Charge,
    /// The bytes of the first chunk that have been read.
    start: usize,
    /// All chunks but the last are full. The last may be empty.
    chunks: VecDeque<Vec<u8>>,
    /// The end of the stream or the error that follows the chunks.
    end: Option<io::Result<usize>>,
    /// The bytes spilled in the current turn.
    turn_bytes: usize,
}

impl Spill {
    pub(super) fn new(account: Account, limits: Arc<Thresholds>) -> Spill {
        Spill {
            charge: account.charge(Use::Spills),
            account,
            limits,
            start: 0,
            chunks: VecDeque::new(),
            end: None,
            turn_bytes: 0,
        }
    }

    /// Spills what `read` has, until it must stop.
    pub(super) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        read: &mut (impl AsyncRead + Unpin),
        limit: SpillLimit,
    ) -> Poll<SpillStop> {
        if self.end.is_some() {
            return Poll::Pending;
        }
        let is_full = self
            .chunks
            .back()
            .is_none_or(|it| it.len() == self.limits.spill_chunk_bytes);
        if is_full && !self.add_chunk(limit) {
            return Poll::Ready(SpillStop::PoolFull);
        }
        let chunk = self.chunks.back_mut().expect("a chunk has space");
        let space = self.limits.spill_chunk_bytes - chunk.len();
        match ready!(pin!(read.read_buf(&mut chunk.limit(space))).poll(cx)) {
            Ok(count @ 1..) => {
                self.turn_bytes += count;
                if self.turn_bytes >= TURN_BYTES {
                    self.turn_bytes = 0;
                    return Poll::Ready(SpillStop::TurnEnded);
                }
                // The other readers go first, so that many spills together still make a short round.
                cx.waker().wake_by_ref();
            }
            end => self.end = Some(end),
        }
        Poll::Pending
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
            self.charge
                .set(self.chunks.len() * self.limits.spill_chunk_bytes);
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

    /// Borrows a chunk. Returns false if the pool has no capacity.
    fn add_chunk(&mut self, limit: SpillLimit) -> bool {
        if !has_room(limit, &self.account, &self.limits) {
            return false;
        }
        self.charge
            .set((self.chunks.len() + 1) * self.limits.spill_chunk_bytes);
        self.chunks
            .push_back(Vec::with_capacity(self.limits.spill_chunk_bytes));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::ConnId;
    use gamekeeper_core::base::memory::MemoryPool;
    use std::task::Waker;

    const CHUNK_BYTES: usize = 16 << 10;

    /// Spills `input` until it ends or the pool has no capacity.
    fn spill(pool: &MemoryPool, host: u8, mut input: &[u8]) -> Spill {
        let mut spill = Spill::new(
            pool.account(ConnId(host.into()), [10, 0, 0, host].into()),
            Thresholds::of(pool).into(),
        );
        let mut cx = Context::from_waker(Waker::noop());
        while spill.end.is_none()
            && spill.poll_fill(&mut cx, &mut input, SpillLimit::Pool)
                != Poll::Ready(SpillStop::PoolFull)
        {}
        spill
    }

    #[test]
    fn an_endless_stream_is_spilled_in_turns() {
        let pool = MemoryPool::new(32 << 20);
        let mut spill = Spill::new(
            pool.account(ConnId(1), [10, 0, 0, 1].into()),
            Thresholds::of(&pool).into(),
        );
        let mut cx = Context::from_waker(Waker::noop());
        let mut input = tokio::io::repeat(0);
        for turns in 1..=3 {
            while spill
                .poll_fill(&mut cx, &mut input, SpillLimit::Pool)
                .is_pending()
            {}
            assert_eq!(pool.usage().total(), turns * (128 << 10));
        }
    }

    #[test]
    fn the_end_of_the_stream_follows_the_spilled_bytes() {
        let pool = MemoryPool::new(32 * CHUNK_BYTES);
        for bytes in [0, 1, CHUNK_BYTES, 3 * CHUNK_BYTES + 1] {
            let input: Vec<u8> = (0..251).cycle().take(bytes).collect();
            let mut spill = spill(&pool, 1, &input);
            let mut output = Vec::with_capacity(1000);
            while spill.read(&mut output).unwrap().unwrap() > 0 {
                output.reserve_exact(1000);
            }
            assert_eq!(output, input);
            assert_eq!(pool.usage().total(), 0);
        }
    }

    #[test]
    fn a_spill_leaves_the_first_bytes_to_the_other_connections_of_its_address() {
        let pool = MemoryPool::new(64 * CHUNK_BYTES);
        let _neighbour = spill(&pool, 1, &vec![0; pool.size()]);
        let account = pool.account(ConnId(2), [10, 0, 0, 1].into());
        let mut unread = account.charge(Use::Responses);
        unread.set(pool.ample_bytes());
        let mut spill = Spill::new(account, Thresholds::of(&pool).into());
        while spill.add_chunk(SpillLimit::Pool) {}
        assert_eq!(spill.charge.bytes(), pool.ample_bytes());
    }

    #[test]
    fn a_few_addresses_can_spill_in_a_full_pool() {
        let pool = MemoryPool::new(64 * CHUNK_BYTES);
        let mut others = pool.charge(Use::Responses);
        others.set(pool.size());
        let input = vec![0; 3 * CHUNK_BYTES];
        let spills = [1, 1, 2, 3, 4, 5].map(|host| spill(&pool, host, &input));
        assert_eq!(
            spills.each_ref().map(|it| it.chunks.len()),
            [2, 0, 2, 2, 2, 0]
        );
    }

    #[test]
    fn a_spill_leaves_room_for_other_addresses() {
        let pool = MemoryPool::new(32 * CHUNK_BYTES);
        let input = vec![0; 20 * CHUNK_BYTES];
        let spills = [1, 1, 2].map(|host| spill(&pool, host, &input));
        assert_eq!(spills.each_ref().map(|it| it.chunks.len()), [18, 0, 2]);
    }
}
