//! The task that moves bytes from a client's socket into its [`Inbound`]. It is a task of its own,
//! because the runtime's cooperative budget bounds the cost of TLS records, and the driver has none.

use super::client::FlushReceiver;
use super::closing::release_socket;
use super::inbound::{Inbound, Mode, lock};
use super::shared::{ClientEvent, Shared};
use crate::outbound::Slot;
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_runtime::Runtime;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt};

/// How much a connection may spill before the driver must get a turn. Spilling bypasses fair
/// queueing and touches new pages, so it gets no more than the default read-ahead.
const SPILL_TURN_BYTES: usize = 128 << 10;

/// Why the reader has stopped moving bytes.
#[derive(PartialEq, Eq, Debug)]
enum Progress {
    /// The driver must settle the client.
    News,
    /// It has spilled [`SPILL_TURN_BYTES`].
    TurnEnded,
    /// The stream has ended before its first frame, as that of a four-letter command does.
    EndedWithoutFrame,
    /// The stream has ended after a frame, so the client may have a session.
    Ended,
    /// The driver has closed the connection.
    Closed,
}

struct Reader<S> {
    socket: S,
    inbound: Weak<Mutex<Inbound>>,
    /// The bytes spilled in the current turn.
    spilled_bytes: usize,
}

impl<S: AsyncRead + Unpin> Reader<S> {
    fn poll_read(&mut self, cx: &mut Context<'_>, clock: &impl Fn() -> Mono) -> Poll<Progress> {
        if self.spilled_bytes >= SPILL_TURN_BYTES {
            self.spilled_bytes = 0;
            return Poll::Ready(Progress::TurnEnded);
        }
        let Some(inbound) = self.inbound.upgrade() else {
            return Poll::Ready(Progress::Closed);
        };
        let mut inbound = lock(&inbound);
        while let Some(space) = inbound.space(clock) {
            let Poll::Ready(result) = pin!(self.socket.read_buf(space)).poll(cx) else {
                inbound.record_drained();
                break;
            };
            if inbound.mode() == Mode::Spill {
                self.spilled_bytes += result.as_ref().unwrap_or(&0);
                inbound.received(result, clock);
                // The other readers go first, so that many spills together still make a short round.
                cx.waker().wake_by_ref();
                break;
            }
            inbound.received(result, clock);
            // Further reads could use up the cooperative budget, which would delay the event.
            if inbound.mode() != Mode::Ended && inbound.announce() {
                return Poll::Ready(Progress::News);
            }
        }
        inbound.park(cx.waker(), clock);
        let has_news = inbound.announce();
        if inbound.mode() == Mode::Ended && !inbound.buffer().has_seen_frame() {
            Poll::Ready(Progress::EndedWithoutFrame)
        } else if inbound.mode() == Mode::Ended {
            Poll::Ready(Progress::Ended)
        } else if has_news {
            Poll::Ready(Progress::News)
        } else {
            Poll::Pending
        }
    }
}

/// Reads a client until its connection ends.
pub(crate) async fn read_client<R: Runtime>(
    shared: Arc<Shared<R>>,
    conn: ConnId,
    socket: R::Read,
    inbound: Weak<Mutex<Inbound>>,
    flushed: FlushReceiver,
    _slot: Slot,
) {
    let clock = || shared.runtime.now().mono;
    let mut reader = Reader {
        socket,
        inbound,
        spilled_bytes: 0,
    };
    let announce = || async {
        // A driver that has ended has dropped the input, which the next read notices.
        let _ended = shared.events.send(ClientEvent::Readable { conn }).await;
    };
    loop {
        match poll_fn(|cx| reader.poll_read(cx, &clock)).await {
            Progress::News => announce().await,
            Progress::EndedWithoutFrame => return announce().await,
            Progress::Ended => break announce().await,
            Progress::TurnEnded => shared.runtime.yield_now().await,
            Progress::Closed => break,
        }
    }
    release_socket(&shared, reader.socket, flushed).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::policy::{SpillLimit, Thresholds};
    use gamekeeper_core::base::memory::{MemoryPool, Use};
    use std::task::Waker;

    #[test]
    fn an_endless_stream_is_spilled_in_turns_until_the_driver_closes_it() {
        let pool = MemoryPool::new(32 << 20);
        let account = pool.account(ConnId(1), [10, 0, 0, 1].into());
        let inbound = Arc::new(Mutex::new(Inbound::new(
            account,
            Thresholds::of(&pool).into(),
        )));
        lock(&inbound).set_spill_limit(Some(SpillLimit::Pool));
        // The first frame exceeds the read-ahead.
        let length = 200_000u32.to_be_bytes();
        let mut reader = Reader {
            socket: length.chain(tokio::io::repeat(0)),
            inbound: Arc::downgrade(&inbound),
            spilled_bytes: 0,
        };
        let mut poll = || reader.poll_read(&mut Context::from_waker(Waker::noop()), &|| Mono(0));
        for turns in 1..=3 {
            assert!((0..100).any(|_| poll() == Poll::Ready(Progress::TurnEnded)));
            assert_eq!(pool.usage()[Use::Spills], turns * (128 << 10));
        }
        drop(inbound);
        assert_eq!(pool.usage().total(), 0);
        assert_eq!(poll(), Poll::Ready(Progress::Closed));
    }
}
