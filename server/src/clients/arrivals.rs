//! Notices the bytes that arrive from a client, because they renew its session even if they cannot
//! be handled yet.

use std::io;
use std::mem::take;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, ReadBuf};

/// The reading side of a client's socket.
pub(crate) struct Arrivals<R> {
    read: R,
    has_arrival: bool,
    /// See [`Arrivals::skip_waiting`].
    is_behind: bool,
}

impl<R> Arrivals<R> {
    pub(crate) fn new(read: R) -> Arrivals<R> {
        Arrivals {
            read,
            has_arrival: false,
            is_behind: false,
        }
    }

    /// Returns true if bytes have arrived since the last call.
    pub(crate) fn take_arrival(&mut self) -> bool {
        take(&mut self.has_arrival)
    }

    /// Counts no bytes until the socket has been emptied. Bytes that wait for memory may be of any
    /// age, so they would renew a dead client's session each time that a little memory is freed.
    pub(crate) fn skip_waiting(&mut self) {
        self.is_behind = true;
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for Arrivals<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = into.filled().len();
        let polled = Pin::new(&mut self.read).poll_read(cx, into);
        if polled.is_pending() {
            self.is_behind = false;
        } else if into.filled().len() > start && !self.is_behind {
            self.has_arrival = true;
        }
        polled
    }
}
