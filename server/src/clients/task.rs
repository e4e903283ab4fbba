//! The task that reads a client.

use super::read_control::ReadPermit;
use super::reader::{ClientReader, Received};
use super::shared::{ClientEvent, Shared};
use super::slots::ClientSlot;
use crate::wire::ReadEnd;
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_runtime::{Runtime, race};
use std::future::{pending, poll_fn};
use std::net::IpAddr;
use std::sync::Arc;
use std::task::Poll;
use tokio::io::{AsyncReadExt, copy, sink};

/// The least time between two reports of bytes without a frame, which bypass fair queueing. Arrivals
/// in between are dropped, because a late report would prolong the session of a dead client.
const ARRIVAL_REPORT_MS: u64 = 5;

/// Reads a client until its connection ends.
pub(crate) async fn read_client<R: Runtime>(
    shared: Arc<Shared<R>>,
    mut read: R::Read,
    permit: ReadPermit,
    conn: ConnId,
    addr: IpAddr,
    _slot: Arc<ClientSlot>,
) {
    let account = shared.memory.account(conn, addr);
    let mut reader = ClientReader::new(&mut read, permit, account, shared.limits.clone());
    let mut report_at = Mono(0);
    let end = loop {
        let next = poll_fn(|cx| {
            let polled = reader.poll_next(cx);
            if polled.is_pending()
                && reader.take_arrival()
                && let now = shared.runtime.now().mono
                && now >= report_at
            {
                report_at = now.plus_ms(ARRIVAL_REPORT_MS);
                return Poll::Ready(Ok(None));
            }
            polled.map_ok(Some)
        });
        let event = match next.await {
            Ok(None) => ClientEvent::Active { conn },
            Ok(Some(Received::Frames(frames))) => ClientEvent::Frames {
                conn,
                frames,
                received: shared.runtime.now().mono,
                has_arrival: reader.take_arrival(),
            },
            Ok(Some(Received::NeedsMemory(size))) => ClientEvent::NeedsMemory { conn, size },
            Ok(Some(Received::Spilled)) => {
                shared.runtime.yield_now().await;
                continue;
            }
            Err(end) => break end,
        };
        if shared.events.send(event).await.is_err() {
            return;
        }
    };
    drop(reader);
    if matches!(end, ReadEnd::ClosedLocally) {
        wait_for_client_close(&shared, read).await;
    } else {
        let _ = shared.events.send(ClientEvent::Gone { conn, end }).await;
    }
}

/// Keeps a socket open until the client closes its side, a timeout expires, or the server halts. If
/// a request arrived at a closed socket, the kernel would reset the connection and discard the
/// responses that it has not sent yet (RFC 9112, section 9.6).
async fn wait_for_client_close<R: Runtime>(shared: &Shared<R>, read: R::Read) {
    let runtime = &shared.runtime;
    let config = &shared.config;
    let deadline = runtime.now().mono.plus_ms(config.half_closed_ms_max);
    // Read only a limited amount, because this work bypasses fair queueing.
    let mut input = read.take(config.read_ahead_bytes as u64);
    let closed = async {
        let _discarded = copy(&mut input, &mut sink()).await;
        if input.limit() == 0 {
            pending::<()>().await;
        }
    };
    // The timer comes first, because reading can use up the task's cooperative budget.
    let ended = race(runtime.sleep_until(deadline), shared.events.closed());
    race(ended, closed).await;
}
