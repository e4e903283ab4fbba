//! Buffers the requests of a client that does not read while it writes.
//!
//! The server handles no requests of a client that has many unread responses. If it also stopped
//! reading them, a client that blocks in a write, such as kazoo, would never read again. While a
//! socket refuses responses, its reader therefore *spills* the incoming bytes into memory. The spill
//! only extends the kernel's receive buffer: it changes no order and renews no session. Buffering
//! more responses instead would let a few short requests occupy much memory.
//!
//! Spills borrow the memory that watches do not use. An address gets at most half of what the others
//! leave. At that limit the client blocks; a request whose turn has come needs no spill, so it can
//! always be read to its end. If watches grow, spills stop growing but keep their memory, because
//! evicting them would let one client disconnect another.

use bytes::{BufMut, BytesMut};
use gamekeeper_core::base::fair_queue::client_key;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The unit in which a spill is allocated and charged, in bytes.
const CHUNK_BYTES: usize = 16 << 10;

/// The borrowed memory, in chunks. The map has no zero values.
#[derive(Default)]
struct Accounts {
    limit: usize,
    total: usize,
    by_host: BTreeMap<IpAddr, usize>,
}

impl Accounts {
    fn has_capacity(&self, addr: IpAddr) -> bool {
        let own = self.by_host.get(&client_key(addr)).copied().unwrap_or(0);
        own < self.limit.saturating_sub(self.total + 1)
    }
}

/// The memory for the spills of one server. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct SpillPool(Arc<Mutex<Accounts>>);

impl SpillPool {
    fn lock(&self) -> MutexGuard<'_, Accounts> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a client at `addr` may spill more.
    pub(crate) fn has_capacity(&self, addr: IpAddr) -> bool {
        self.lock().has_capacity(addr)
    }

    /// Sets the size of the pool. Existing spills may exceed it.
    pub(crate) fn resize(&self, bytes: usize) {
        self.lock().limit = bytes / CHUNK_BYTES;
    }
}

/// The spilled bytes of one connection. Dropping it returns their memory to the pool.
pub(crate) struct Spill {
    pool: SpillPool,
    addr: IpAddr,
    /// All chunks but the last are full. The last may be empty.
    chunks: VecDeque<Vec<u8>>,
    /// The end of the stream or the error that follows the chunks.
    end: Option<io::Result<usize>>,
}

impl Spill {
    pub(crate) fn new(pool: SpillPool, addr: IpAddr) -> Spill {
        Spill {
            pool,
            addr,
            chunks: VecDeque::new(),
            end: None,
        }
    }

    /// Spills what `read` has. Ready only if the pool has no capacity for more.
    pub(crate) fn poll_fill(
        &mut self,
        cx: &mut Context<'_>,
        read: &mut (impl AsyncRead + Unpin),
    ) -> Poll<()> {
        if self.end.is_some() {
            return Poll::Pending;
        }
        let is_full = self.chunks.back().is_none_or(|it| it.len() == CHUNK_BYTES);
        if is_full && !self.add_chunk() {
            return Poll::Ready(());
        }
        let chunk = self.chunks.back_mut().expect("a chunk has space");
        let space = CHUNK_BYTES - chunk.len();
        match ready!(pin!(read.read_buf(&mut chunk.limit(space))).poll(cx)) {
            // Yield after every read, because this work bypasses fair queueing.
            Ok(1..) => cx.waker().wake_by_ref(),
            end => self.end = Some(end),
        }
        Poll::Pending
    }

    /// Moves the oldest chunk to `buffer`, with the result of a read. Returns `None` if the spill is
    /// empty, so that the socket is next.
    pub(crate) fn read(&mut self, buffer: &mut BytesMut) -> Option<io::Result<usize>> {
        if let Some(chunk) = self.chunks.pop_front() {
            self.release(1);
            if self.chunks.is_empty() {
                self.chunks.shrink_to_fit();
            }
            if !chunk.is_empty() {
                buffer.extend_from_slice(&chunk);
                return Some(Ok(chunk.len()));
            }
        }
        self.end.take()
    }

    /// Borrows a chunk. Returns false if the pool has no capacity.
    fn add_chunk(&mut self) -> bool {
        let mut accounts = self.pool.lock();
        if !accounts.has_capacity(self.addr) {
            return false;
        }
        accounts.total += 1;
        *accounts.by_host.entry(client_key(self.addr)).or_default() += 1;
        self.chunks.push_back(Vec::with_capacity(CHUNK_BYTES));
        true
    }

    fn release(&self, chunks: usize) {
        let mut accounts = self.pool.lock();
        accounts.total -= chunks;
        let host = client_key(self.addr);
        if let Some(count) = accounts.by_host.get_mut(&host) {
            *count -= chunks;
            if *count == 0 {
                accounts.by_host.remove(&host);
            }
        }
    }
}

impl Drop for Spill {
    fn drop(&mut self) {
        self.release(self.chunks.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    fn pool(chunks: usize) -> SpillPool {
        let pool = SpillPool::default();
        pool.resize(chunks * CHUNK_BYTES);
        pool
    }

    /// Spills `input` until it ends or the pool has no capacity.
    fn spill(pool: &SpillPool, host: u8, mut input: &[u8]) -> Spill {
        let mut spill = Spill::new(pool.clone(), [10, 0, 0, host].into());
        let mut cx = Context::from_waker(Waker::noop());
        while spill.end.is_none() && spill.poll_fill(&mut cx, &mut input).is_pending() {}
        spill
    }

    #[test]
    fn the_end_of_the_stream_follows_the_spilled_bytes() {
        let pool = pool(16);
        for bytes in [0, 1, CHUNK_BYTES, 3 * CHUNK_BYTES + 1] {
            let input: Vec<u8> = (0..251).cycle().take(bytes).collect();
            let mut spill = spill(&pool, 1, &input);
            let mut output = BytesMut::new();
            while spill.read(&mut output).unwrap().unwrap() > 0 {}
            assert_eq!(output, input);
            assert_eq!(pool.lock().total, 0);
        }
    }

    #[test]
    fn an_address_borrows_half_of_the_rest_and_a_shrunk_pool_lends_no_more() {
        let pool = pool(16);
        let input = vec![0; 20 * CHUNK_BYTES];
        let spills = [1, 1, 2, 3].map(|host| spill(&pool, host, &input));
        assert_eq!(spills.each_ref().map(|it| it.chunks.len()), [8, 0, 4, 2]);
        pool.resize(5 * CHUNK_BYTES);
        assert!(spill(&pool, 4, &input).chunks.is_empty());
        drop(spills);
        let accounts = pool.lock();
        assert!(accounts.by_host.is_empty());
        assert_eq!(accounts.total, 0);
    }
}
