//! Sends a snapshot as the client reads it, so that the output is never in memory.

use super::{Chunks, Page, text};
use bytes::Bytes;
use gamekeeper_core::base::{Now, Problem, Zxid};
use gamekeeper_core::server::Server;
use gamekeeper_data::Download;
use hyper::StatusCode;
use hyper::body::Frame;
use std::io::{self, BufWriter, Write};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

const CHUNK_BYTES: usize = 64 << 10;

/// How long a client may accept nothing, while its download holds a copy of the tree.
const STALL_TIME_MAX: Duration = Duration::from_secs(60);

/// The response of a server whose snapshot may be outdated. `reason` continues "this server".
pub(super) fn reject_outdated(reason: &str) -> Page {
    let why = format!(
        "this server {reason}, so its snapshot may lack acknowledged writes. Download one from another member that \
         serves clients. To save this server's data anyway, run `gamekeeper export ZOO.CFG --to DIR --allow-outdated` \
         on its host"
    );
    text(StatusCode::SERVICE_UNAVAILABLE, &why)
}

/// The last applied zxid, unless other servers may have acknowledged writes without this one.
pub(super) fn current_zxid(server: &Server, now: Now) -> Option<Zxid> {
    let has_quorum = server.reported_role().serves()
        && server.zab().is_some_and(|zab| zab.has_quorum_contact(now));
    let is_own_quorum = server.roles().voters.len() == 1
        && server.is_participant()
        && !server.problems(now).contains(&Problem::Claimed);
    (has_quorum || is_own_quorum).then(|| server.database().last_zxid())
}

/// The blocking end of a response's body.
pub(super) struct BodyWriter {
    chunks: mpsc::Sender<Result<Frame<Bytes>, &'static str>>,
    runtime: Handle,
}

impl BodyWriter {
    pub(super) fn new() -> (BodyWriter, Chunks) {
        let (chunks, body) = mpsc::channel(2);
        let runtime = Handle::current();
        (BodyWriter { chunks, runtime }, Chunks(body))
    }

    /// Sends the snapshot. After an error, the body is shorter than its announced length.
    pub(super) fn send(self, download: Download, permit: impl Sized) -> io::Result<()> {
        let mut writer = BufWriter::with_capacity(CHUNK_BYTES, self);
        let written = download.write_to(&mut writer);
        // The last bytes wait for this, so that the client can begin its next download immediately.
        drop(download);
        drop(permit);
        let sent = written.and_then(|()| writer.flush());
        // Dropping the writer as a whole would wait for a stalled client again.
        drop(writer.into_parts());
        sent
    }
}

impl Write for BodyWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let len = bytes.len().min(CHUNK_BYTES);
        let frame = Frame::data(Bytes::copy_from_slice(&bytes[..len]));
        let sent = self.chunks.send_timeout(Ok(frame), STALL_TIME_MAX);
        match self.runtime.block_on(sent) {
            Ok(()) => Ok(len),
            Err(_) => Err(io::Error::other("the client has left or is too slow")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
