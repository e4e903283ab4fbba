//! Reads a connection, finds the complete frames and sends them to the driver, one batch per read.
//!
//! A batch is the bytes as received, including headers. The driver splits it into frames as slices,
//! so a frame costs no allocation. A retained frame keeps the whole batch in memory, so the state
//! machine should copy long-lived data.

use crate::client_slots::ClientSlot;
use crate::read_control::{ReadAction, ReadPermit};
use crate::records::RecordReader;
use crate::shared::{IoEvent, ReadEnd, Shared};
use crate::spill::Spill;
use crate::wire::{ClientFraming, FrameError, Framing, PeerFraming};
use bytes::{Bytes, BytesMut};
use gamekeeper_core::base::{ConnId, LinkId, ServerId};
use gamekeeper_runtime::{Runtime, race};
use std::future::{Future, pending, poll_fn};
use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, copy, sink};
use tokio::sync::mpsc;
use tracing::debug;

/// The size of a batch after which a client's buffer is freed immediately, in bytes. Smaller buffers
/// are reused until the driver asks to shrink them.
const LARGE_BATCH_BYTES: usize = 256 << 10;

/// Reads frames from one connection.
pub(crate) struct FrameReader<R, F> {
    read: R,
    permit: ReadPermit,
    framing: F,
    buffer: BytesMut,
    /// The bytes between the buffer and the socket. Only clients have a spill.
    spill: Option<Spill>,
    /// Size of the next read. It grows while reads fill the buffer, so an idle connection uses
    /// little memory and a busy one needs few system calls.
    read_bytes: usize,
    read_bytes_min: usize,
    read_bytes_max: usize,
    /// The size of the last batch after which the buffer was freed, or 0.
    large_batch_bytes: usize,
    /// Length of the next frame as far as it is known.
    need: usize,
    /// A framing error that was found after valid frames. It is held back until those frames have
    /// been returned.
    error: Option<FrameError>,
}

impl<R: AsyncRead + Unpin, F: Framing> FrameReader<R, F> {
    pub(crate) fn new(
        read: R,
        permit: ReadPermit,
        framing: F,
        read_bytes: (usize, usize),
        spill: Option<Spill>,
    ) -> FrameReader<R, F> {
        FrameReader {
            read,
            permit,
            framing,
            buffer: BytesMut::new(),
            spill,
            read_bytes: read_bytes.0,
            read_bytes_min: read_bytes.0,
            read_bytes_max: read_bytes.1,
            large_batch_bytes: 0,
            need: 0,
            error: None,
        }
    }

    /// Returns the next batch; see [`Framing::REPORTS_PROGRESS`] for empty batches. Waits while the
    /// read-ahead limit is reached.
    pub(crate) async fn batch(&mut self) -> Result<Bytes, ReadEnd> {
        loop {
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
            if found.whole > 0 || F::REPORTS_PROGRESS {
                self.permit.read(found.whole);
                let batch = self.buffer.split_to(found.whole).freeze();
                let is_client = self.spill.is_some();
                if is_client && batch.len() > LARGE_BATCH_BYTES {
                    self.large_batch_bytes = batch.len();
                    self.free_spare_capacity();
                }
                return Ok(batch);
            }
        }
    }

    /// Reserves space for the next read. The buffer at most doubles or regains its recent size, so a
    /// header that claims a huge length cannot force a huge allocation.
    fn reserve_space(&mut self) {
        let spare = self.buffer.capacity() - self.buffer.len();
        let missing = self.need.saturating_sub(self.buffer.len());
        let growth_max = self.buffer.len().max(self.large_batch_bytes);
        let wanted = missing.min(growth_max).max(self.read_bytes);
        if spare < wanted / 4 || spare < missing.min(wanted) {
            self.buffer.reserve(wanted);
        }
    }

    /// Replaces the buffer with one that just holds its content.
    fn free_spare_capacity(&mut self) {
        self.buffer = BytesMut::from(&self.buffer[..]);
    }

    /// Returns to the buffer size of a new connection, unless a long frame is arriving.
    fn shrink(&mut self) {
        if self.buffer.len() <= self.read_bytes_min {
            self.read_bytes = self.read_bytes_min;
            self.large_batch_bytes = 0;
            self.free_spare_capacity();
            self.reserve_space();
        }
    }

    /// Appends received bytes to the buffer. Returns their number, or 0 at the end of the stream.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, ReadEnd>> {
        loop {
            match ready!(self.permit.poll_action(cx)) {
                ReadAction::Read => break,
                ReadAction::Spill => {
                    if let Some(spill) = &mut self.spill {
                        ready!(spill.poll_fill(cx, &mut self.read));
                    }
                    self.permit.stop_spilling();
                }
                ReadAction::Shrink => self.shrink(),
                ReadAction::End => return Poll::Ready(Err(ReadEnd::ClosedLocally)),
            }
        }
        let result = match self.spill.as_mut().and_then(|it| it.read(&mut self.buffer)) {
            Some(spilled) => spilled,
            None => ready!(pin!(self.read.read_buf(&mut self.buffer)).poll(cx)),
        };
        let count = result.map_err(ReadEnd::Io)?;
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
    let framing = ClientFraming {
        bytes_max: shared.config.client_frame_bytes_max,
    };
    let spill = Spill::new(shared.spills.clone(), addr);
    let read_bytes = shared.config.read_buffer_bytes;
    let reader = FrameReader::new(&mut read, permit, framing, read_bytes, Some(spill));
    let batch = |frames| IoEvent::ClientFrames {
        conn,
        frames,
        received: shared.runtime.now().mono,
    };
    if let Some(end) = read_all(&shared.client_events, reader, batch).await {
        let gone = IoEvent::ClientGone { conn, end };
        let _ = shared.client_events.send(gone).await;
    } else {
        wait_for_client_close(&shared, read).await;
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
    let reader = FrameReader::new(read, permit, framing, shared.config.read_buffer_bytes, None);
    let batch = |frames| IoEvent::LinkFrames { link, frames };
    if let Some(end) = read_all(&shared.link_events, reader, batch).await {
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
async fn read_all<R: AsyncRead + Unpin, W, F: Framing>(
    events: &mpsc::Sender<IoEvent<W>>,
    mut reader: FrameReader<R, F>,
    batch: impl Fn(Bytes) -> IoEvent<W>,
) -> Option<ReadEnd> {
    loop {
        match reader.batch().await {
            Ok(frames) => events.send(batch(frames)).await.ok()?,
            Err(ReadEnd::ClosedLocally) => return None,
            Err(end) => return Some(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read_control::permit;
    use crate::spill::SpillPool;
    use crate::wire::put_client_frame;
    use tokio::io::{AsyncWriteExt, duplex};

    /// Whether a waiting reader has let go of the buffer of its last request.
    async fn frees_buffer(request_bytes: usize, is_asked_to_shrink: bool) -> bool {
        let mut input = Vec::new();
        put_client_frame(&mut input, &vec![0; request_bytes]);
        // The start of the next frame must not keep the buffer alive.
        input.push(0);
        let (mut client, socket) = duplex(input.len());
        client.write_all(&input).await.unwrap();
        let (control, permit) = permit(usize::MAX);
        let framing = ClientFraming { bytes_max: 1 << 20 };
        let spill = Spill::new(SpillPool::default(), [10, 0, 0, 1].into());
        let mut reader = FrameReader::new(socket, permit, framing, (4096, 64 << 10), Some(spill));
        let batch = reader.batch().await.unwrap();
        if is_asked_to_shrink {
            control.shrink(4096);
        }
        race(reader.batch(), async {}).await;
        assert_eq!(reader.buffer[..], [0]);
        batch.is_unique()
    }

    #[tokio::test]
    async fn a_large_buffer_is_freed_immediately_and_a_smaller_one_on_request() {
        assert!(frees_buffer(900_000, false).await);
        assert!(!frees_buffer(40_000, false).await);
        assert!(frees_buffer(40_000, true).await);
    }
}
