//! Reads a link, finds the complete frames and sends them to the driver, one batch per read.
//!
//! A batch is the bytes as received, including headers. The driver splits it into frames as slices,
//! so a frame costs no allocation. A retained frame keeps the whole batch in memory, so the state
//! machine should copy long-lived data.

use super::read_ahead::{ReadAction, ReadPermit};
use super::records::RecordReader;
use super::shared::{LinkEvent, Shared};
use crate::wire::{FrameError, PeerFraming, ReadEnd};
use bytes::{Bytes, BytesMut};
use gamekeeper_core::base::{LinkId, ServerId};
use gamekeeper_runtime::Runtime;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt};
use tracing::debug;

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
        self.permit.read(found.whole);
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
            match ready!(self.permit.poll_action(cx)) {
                ReadAction::Read => break,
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
        let _ = shared.events.send(LinkEvent::Gone { link }).await;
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
                .events
                .send(LinkEvent::Frames { link, frames })
                .await
                .ok()?,
            Err(ReadEnd::ClosedLocally) => return None,
            Err(end) => return Some(end),
        }
    }
}
