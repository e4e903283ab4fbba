//! Closed links and four-letter commands that still have output to send: buffered bytes, or the rest
//! of a [`Report`].
//!
//! A connection is dropped when its output is sent, or when the other side has read nothing for the
//! linger timeout. A report (the response to a four-letter command) is produced in chunks, and at
//! most one of its chunks is in memory at a time.

use crate::monitor::Report;
use crate::outbound::Outgoing;
use gamekeeper_core::base::memory::Account;
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_core::server::Server;
use std::collections::VecDeque;
use std::task::{Context, Poll};
use tokio::io::AsyncWrite;

/// The most connections without a slot in each of their stages: waiting for the command, waiting for the
/// driver, and lingering.
pub(crate) const OVERFLOW_MAX: usize = 16;

struct Closed<W> {
    outgoing: Outgoing<W>,
    /// The output that follows the buffered bytes.
    rest: Option<Box<dyn Report>>,
    /// The deadline at which the connection is dropped unless it has made progress.
    until: Mono,
    /// Whether the other side has accepted bytes since `until` was set.
    has_progressed: bool,
    /// The value of [`Lingering::chunks`] when this connection last got a chunk.
    served: u64,
}

impl<W: AsyncWrite + Unpin> Closed<W> {
    fn needs_chunk(&self) -> bool {
        self.rest.is_some() && self.outgoing.backlog() == 0
    }
}

pub(crate) struct Lingering<W> {
    /// The closed connections, ordered by [`Closed::until`].
    sockets: VecDeque<Closed<W>>,
    timeout_ms: u64,
    /// The number of chunks produced so far.
    chunks: u64,
}

impl<W: AsyncWrite + Unpin> Lingering<W> {
    pub(crate) fn new(timeout_ms: u64) -> Lingering<W> {
        Lingering {
            sockets: VecDeque::new(),
            timeout_ms,
            chunks: 0,
        }
    }

    /// Takes over a connection, or drops it if it has no output left.
    pub(crate) fn add(&mut self, now: Mono, outgoing: Outgoing<W>, rest: Option<Box<dyn Report>>) {
        if outgoing.backlog() > 0 || rest.is_some() {
            if outgoing.is_overflow() {
                self.limit_overflow();
            }
            self.sockets.push_back(Closed {
                outgoing,
                rest,
                until: now.plus_ms(self.timeout_ms),
                has_progressed: false,
                served: self.chunks,
            });
        }
    }

    /// Makes room for a connection without a slot. The oldest yields, so that clients that do not read can
    /// neither use up the file descriptors nor keep monitoring out.
    fn limit_overflow(&mut self) {
        let mut newest_first = (0..self.sockets.len())
            .rev()
            .filter(|at| self.sockets[*at].outgoing.is_overflow());
        if let Some(oldest) = newest_first.nth(OVERFLOW_MAX - 1) {
            self.sockets.remove(oldest);
        }
    }

    /// The time at which [`Lingering::expire`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        self.sockets.front().map(|closed| closed.until)
    }

    /// Drops the connections whose other side has stopped reading.
    pub(crate) fn expire(&mut self, now: Mono) {
        while let Some(mut closed) = self.sockets.pop_front_if(|closed| closed.until <= now) {
            if closed.has_progressed || closed.needs_chunk() {
                closed.until = now.plus_ms(self.timeout_ms);
                closed.has_progressed = false;
                self.sockets.push_back(closed);
            }
        }
    }

    /// Drops the clients whose memory others need.
    pub(crate) fn evict(&mut self, is_victim: impl Fn(&Account) -> bool) {
        self.sockets.retain(|closed| {
            !closed
                .outgoing
                .account()
                .is_some_and(|account| is_victim(&account))
        });
    }

    /// Writes what the sockets accept.
    pub(crate) fn write(&mut self, cx: &mut Context<'_>) {
        self.sockets.retain_mut(|closed| {
            if closed.needs_chunk() {
                return true;
            }
            let before = closed.outgoing.backlog();
            let written = closed.outgoing.poll_write(cx);
            closed.has_progressed |= closed.outgoing.backlog() < before;
            match written {
                Poll::Pending => true,
                Poll::Ready(result) => result.is_ok() && closed.rest.is_some(),
            }
        });
    }

    /// Produces one chunk, for the report that has waited longest. Returns false if no report needs
    /// one.
    pub(crate) fn refill(&mut self, server: &Server, now: Now) -> bool {
        let waiting = self
            .sockets
            .iter_mut()
            .filter(|closed| closed.needs_chunk());
        let Some(closed) = waiting.min_by_key(|closed| closed.served) else {
            return false;
        };
        self.chunks += 1;
        closed.served = self.chunks;
        let outgoing = &mut closed.outgoing;
        closed
            .rest
            .take_if(|rest| !outgoing.append(|out| rest.write_chunk(server, now, out)));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outbound::{Slot, WriteBuffer};
    use gamekeeper_core::base::ConnId;
    use gamekeeper_core::base::memory::{MemoryPool, Use};
    use std::sync::Arc;

    #[test]
    fn only_the_newest_clients_without_a_slot_linger() {
        let pool = MemoryPool::new(32 << 20);
        let account = pool.account(ConnId(1), [10, 0, 0, 1].into());
        let mut lingering = Lingering::new(0);
        let mut add = |at, charge, slot: Option<Slot>| {
            let mut buffer = WriteBuffer::new(tokio::io::sink(), charge, 1 << 10, slot);
            buffer.stage(|out| out.push(0));
            lingering.add(Mono(at), buffer.into_outgoing(), None);
        };
        add(0, pool.charge(Use::Replication), None);
        add(1, account.charge(Use::Responses), Some(Arc::new(())));
        for at in 2..100 {
            add(at, account.charge(Use::Responses), None);
        }
        let kept = Vec::from_iter(lingering.sockets.iter().map(|closed| closed.until.0));
        assert_eq!(kept, Vec::from_iter((0..2).chain(84..100)));
    }
}
