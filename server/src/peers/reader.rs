//! Reads a connection, finds the complete frames and sends them to the driver, one batch per read.
//!
//! A batch is the bytes as received, including headers. The driver splits it into frames as slices,
//! so a frame costs no allocation. A retained frame keeps the whole batch in memory, so the state
//! machine should copy long-lived data.

use crate::clients::read_control::{ReadAction, ReadPermit};
use crate::clients::reader::{ClientReader, Received};
use crate::clients::slots::ClientSlot;
use crate::peers::records::RecordReader;
use crate::peers::shared::{IoEvent, ReadEnd, Shared};
use crate::wire::{FrameError, PeerFraming};
use bytes::{Bytes, BytesMut};
use gamekeeper_core::base::{ConnId, LinkId, Mono, ServerId};
use gamekeeper_runtime::{Runtime, race};
use std::future::{Future, pending, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};
use tracing::debug;

/// The least time between two reports of bytes without a frame, which bypass fair queueing. Arrivals
/// in between are dropped, because a late report would prolong the session of a dead client.
const ARRIVAL_REPORT_MS: u64 = 5;

/// Reads frames from a peer. The replication window bounds what a peer sends.
struct LinkReader<R> {
    read: R,
    permit: ReadPermit,
    framing: PeerFraming,
    buffer: BytesMut,
    /// Size of the next read. It grows while reads fill the buffer, so an idle connection uses
    /// little memory and a busy one needs few system calls.
    read_bytes: usize,
    read_bytes_min: usize,
    read_bytes_max: usize,
    /// Length of the next frame as far as it is known.
    need: usize,
    /// A framing error that was found after valid frames. It is held back until those frames have
    /// been returned.
    error: Option<FrameError>,
}

impl<R: AsyncRead + Unpin> LinkReader<R> {
    fn new(
        read: R,
        permit: ReadPermit,
        framing: PeerFraming,
        read_bytes: (usize, usize),
    ) -> LinkReader<R> {
        LinkReader {
            read,
            permit,
            framing,
            buffer: BytesMut::new(),
            read_bytes: read_bytes.0,
            read_bytes_min: read_bytes.0,
            read_bytes_max: read_bytes.1,
            need: 0,
            error: None,
        }
    }

    /// Returns the next batch, which is empty if only a part of a frame has arrived. Waits while the
    /// read-ahead limit is reached.
    async fn batch(&mut self) -> Result<Bytes, ReadEnd> {
        if let Some(error) = self.error {
            return Err(error.into());
        }
        self.reserve_space();
        if poll_fn(|cx| self.poll_fill(cx)).await? == 0 {
            return Err(ReadEnd::Eof);
        }
        let found = self.framing.find_frames(&self.buffer);
        match found.next {
            Ok(need) => self.need = need,
            Err(error) => self.error = Some(error),
        }
        self.permit
            .read(found.whole, self.buffer.len() - found.whole);
        Ok(self.buffer.split_to(found.whole).freeze())
    }

    /// Reserves space for the next read. The buffer at most doubles, so a header
    /// that claims a huge length cannot force a huge allocation.
    fn reserve_space(&mut self) {
        let spare = self.buffer.capacity() - self.buffer.len();
        let missing = self.need.saturating_sub(self.buffer.len());
        let wanted = missing.min(self.buffer.len()).max(self.read_bytes);
        if spare < wanted / 4 || spare < missing.min(wanted) {
            self.buffer.reserve(wanted);
        }
    }

    /// Returns to the buffer size of a new connection, unless a long frame is arriving.
    fn shrink(&mut self) {
        if self.buffer.len() <= self.read_bytes_min {
            self.read_bytes = self.read_bytes_min;
            self.buffer = BytesMut::from(&self.buffer[..]);
            self.reserve_space();
        }
    }

    /// Appends received bytes to the buffer. Returns their number, or 0 at the end of the stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, ReadEnd>> {
        loop {
            match ready!(self.permit.poll_action(cx, usize::MAX)) {
                ReadAction::Read => break,
                action @ (ReadAction::Spill(_) | ReadAction::Reserve(_) | ReadAction::Lapse) => {
                    unreachable!("{action:?} is for clients")
                }
                ReadAction::Shrink => self.shrink(),
                ReadAction::End => return Poll::Ready(Err(ReadEnd::ClosedLocally)),
            }
        }
        let count = ready!(pin!(self.read.read_buf(&mut self.buffer)).poll(cx))?;
        if count >= self.read_bytes {
            self.read_bytes = (self.read_bytes * 2).min(self.read_bytes_max);
        }
        Poll::Ready(Ok(count))
    }
}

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
    let mut reader = ClientReader::new(&mut read, permit, account, &shared.config);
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
            Ok(None) => IoEvent::ClientActive { conn },
            Ok(Some(Received::Frames(frames))) => IoEvent::ClientFrames {
                conn,
                frames,
                received: shared.runtime.now().mono,
                has_arrival: reader.take_arrival(),
            },
            Ok(Some(Received::NeedsMemory(size))) => IoEvent::ClientNeedsMemory { conn, size },
            Ok(Some(Received::Spilled)) => {
                shared.runtime.yield_now().await;
                continue;
            }
            Err(end) => break end,
        };
        if shared.client_events.send(event).await.is_err() {
            return;
        }
    };
    drop(reader);
    if matches!(end, ReadEnd::ClosedLocally) {
        wait_for_client_close(&shared, read).await;
    } else {
        let _ = shared
            .client_events
            .send(IoEvent::ClientGone { conn, end })
            .await;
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
    let ended = race(runtime.sleep_until(deadline), shared.client_events.closed());
    race(ended, closed).await;
}

/// Reads a link until it ends.
pub(crate) async fn read_link<R: Runtime>(
    shared: &Shared<R>,
    read: RecordReader<R::Read>,
    permit: ReadPermit,
    link: LinkId,
    peer: ServerId,
) {
    let framing = PeerFraming {
        bytes_max: shared.config.peer_frame_bytes_max,
        sequence: 0,
    };
    let reader = LinkReader::new(read, permit, framing, shared.config.read_buffer_bytes);
    if let Some(end) = read_all(shared, reader, link).await {
        match end {
            ReadEnd::Wire(error) => {
                shared
                    .link_log()
                    .invalid(shared.runtime.now(), peer, &error);
            }
            ReadEnd::Io(error) if error.kind() == io::ErrorKind::InvalidData => {
                shared
                    .link_log()
                    .invalid(shared.runtime.now(), peer, &error);
            }
            ReadEnd::ClosedLocally | ReadEnd::Eof | ReadEnd::Io(_) => {
                debug!(%peer, ?link, reason = %end, "peer link closed");
            }
        }
        let _ = shared.link_events.send(IoEvent::LinkGone { link }).await;
    }
}

/// Sends every batch to the driver. Returns why reading ended, or `None` if the driver closed the
/// connection.
async fn read_all<R: Runtime>(
    shared: &Shared<R>,
    mut reader: LinkReader<RecordReader<R::Read>>,
    link: LinkId,
) -> Option<ReadEnd> {
    loop {
        match reader.batch().await {
            Ok(frames) => shared
                .link_events
                .send(IoEvent::LinkFrames { link, frames })
                .await
                .ok()?,
            Err(ReadEnd::ClosedLocally) => return None,
            Err(end) => return Some(end),
        }
    }
}
