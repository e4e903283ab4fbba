//! The bytes that a process has written to a socket, and that its kernel still holds.

use std::io;
use std::task::Poll;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;

/// How much unsent data the kernel may hold for a client, and for another server, in bytes. Data in
/// flight does not count, and Linux may add one buffer of up to 64 KiB.
pub(crate) const CLIENT_UNSENT_BYTES: u32 = 256 << 10;
pub(crate) const LINK_UNSENT_BYTES: u32 = 64 << 10;

/// An [`UnsentLimit`] allows what the peer has read in this time, but at least these bytes.
const PERIOD: Duration = Duration::from_millis(100);
const UNSENT_BYTES_MIN: u32 = 16 << 10;

/// A limit on the unsent data that follows the pace of the peer. A short queue would slow down a fast
/// reader, because a busy server refills it only once per round.
#[derive(Debug)]
pub struct UnsentLimit {
    bytes: u32,
    /// When the socket first refused a write in this measurement. What it has accepted by a later
    /// refusal has replaced as much in its queue.
    full_at: Option<Instant>,
    accepted_bytes: u64,
}

impl UnsentLimit {
    pub(crate) fn new(stream: &TcpStream) -> UnsentLimit {
        limit_unsent(stream, UNSENT_BYTES_MIN);
        UnsentLimit {
            bytes: UNSENT_BYTES_MIN,
            full_at: None,
            accepted_bytes: 0,
        }
    }

    pub(crate) fn record_write(&mut self, stream: &TcpStream, written: &Poll<io::Result<usize>>) {
        match written {
            Poll::Ready(Ok(bytes)) => self.accepted_bytes += *bytes as u64,
            Poll::Pending if self.accepted_bytes > 0 => {
                let before = self.bytes;
                self.record_refusal(Instant::now());
                if self.bytes != before {
                    limit_unsent(stream, self.bytes);
                }
            }
            Poll::Ready(Err(_)) | Poll::Pending => {}
        }
    }

    fn record_refusal(&mut self, now: Instant) {
        if let Some(full_at) = self.full_at {
            let elapsed = now - full_at;
            if elapsed < PERIOD {
                return;
            }
            let bytes = self.accepted_bytes as f64 * PERIOD.div_duration_f64(elapsed);
            self.bytes = (bytes as u32).clamp(UNSENT_BYTES_MIN, CLIENT_UNSENT_BYTES);
        }
        self.full_at = Some(now);
        self.accepted_bytes = 0;
    }
}

/// Keeps the kernel from queueing megabytes for a slow reader. They would count toward a container's
/// memory, delay heartbeats, and hide the reader's progress until a third of them is sent.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub(crate) fn limit_unsent(stream: &TcpStream, bytes: u32) {
    // A sandbox may lack the option.
    #[cfg(target_os = "linux")]
    let _unsupported = socket2::SockRef::from(stream).set_tcp_notsent_lowat(bytes);
}

/// Makes the close of this socket discard the queue, and send a reset.
pub(crate) fn discard_on_close(stream: &TcpStream) {
    // Some systems reject the option for a connection that has already ended.
    let _ended = stream.set_zero_linger();
}

/// True if the kernel reports that it may still send data on a stream that has been shut down.
#[cfg(target_os = "linux")]
#[expect(unsafe_code)]
pub(crate) fn has_data(stream: &TcpStream) -> bool {
    use nix::libc::{TIOCOUTQ, c_int, ioctl};
    use std::os::fd::AsRawFd;

    /// The count includes the end of the stream.
    const FIN_BYTES: c_int = 1;
    let mut bytes: c_int = 0;
    // SAFETY: the stream keeps its descriptor open, and the kernel writes only an int.
    let result = unsafe { ioctl(stream.as_raw_fd(), TIOCOUTQ, &raw mut bytes) };
    // A connection that has been reset keeps its count, but has no peer.
    result == 0 && bytes > FIN_BYTES && stream.peer_addr().is_ok()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn has_data(_: &TcpStream) -> bool {
    false
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::yield_now;

    #[test]
    fn the_limit_follows_what_the_peer_reads_after_the_socket_has_filled() {
        let mut limit = UnsentLimit {
            bytes: UNSENT_BYTES_MIN,
            full_at: None,
            accepted_bytes: 0,
        };
        let start = Instant::now();
        for (at_ms, accepted_kib, limit_kib) in [
            (0, 5_000, 16),
            (50, 100, 16),
            (200, 100, 100),
            (300, 5_000, 256),
            (4_300, 128, 16),
        ] {
            limit.accepted_bytes += accepted_kib << 10;
            limit.record_refusal(start + Duration::from_millis(at_ms));
            assert_eq!(limit.bytes >> 10, limit_kib, "at {at_ms} ms");
        }
    }

    #[tokio::test]
    async fn the_queue_has_data_until_the_peer_has_received_it_or_is_gone() {
        for reads in [true, false] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let addr = listener.local_addr().unwrap();
            let mut stream = TcpStream::connect(addr).await.unwrap();
            let (mut peer, _) = listener.accept().await.unwrap();
            stream.writable().await.unwrap();
            while stream.try_write(&[0; 1 << 16]).is_ok() {}
            stream.shutdown().await.unwrap();
            assert!(has_data(&stream));
            if reads {
                peer.read_to_end(&mut Vec::new()).await.unwrap();
            } else {
                drop(peer);
            }
            while has_data(&stream) {
                yield_now().await;
            }
        }
    }
}
