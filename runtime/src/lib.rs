//! The runtime abstraction: tasks, time, network and disk.
//!
//! `server` and `client` are generic over [`Runtime`] and use no executor, socket or file directly.
//! There are two implementations: `runtime/tokio` for production, and `harness/world` for the
//! simulator. Both must pass the tests in `conformance`.

pub mod conformance;
pub mod race;

pub use race::{Either, race};

use gamekeeper_io::{DiskDone, DiskRequest, Mono, Now};
use std::future::{Future, poll_fn};
use std::io;
use std::mem;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite};

/// The tasks, clocks, network and disk available to one process.
pub trait Runtime: Clone + Send + Sync + 'static {
    type Read: AsyncRead + Unpin + Send + 'static;
    /// The write half of a connection. When it is dropped, the other side receives all flushed
    /// bytes, then the end of the stream. With TLS, the end of the stream may be delayed until the
    /// read half is dropped too.
    type Write: AsyncWrite + Unpin + Send + 'static;
    type Listener: Listener<Read = Self::Read, Write = Self::Write>;
    type Timer: Timer;
    type Disk: Disk;

    /// Runs a task until it or its process ends.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static);

    /// Lets the other tasks run, including those whose sockets or timers have become ready.
    ///
    /// The default only wakes the task again. That is not enough for an executor that polls its
    /// ready tasks many times before it looks for I/O, as tokio does.
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        let mut has_yielded = false;
        poll_fn(move |cx| {
            if mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    fn now(&self) -> Now;

    /// Sleeps until `at`. Returns immediately if that time has passed.
    fn sleep_until(&self, at: Mono) -> impl Future<Output = ()> + Send;

    fn timer(&self) -> Self::Timer;

    fn listen(&self, addr: SocketAddr) -> impl Future<Output = io::Result<Self::Listener>> + Send;

    /// Moves a listener to another address. After an error it still listens on the old one.
    fn rebind(
        &self,
        listener: &mut Self::Listener,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<()>> + Send {
        async move {
            *listener = self.listen(addr).await?;
            Ok(())
        }
    }

    /// Resolves `host:port`. Results are not cached.
    fn resolve(&self, name: &str) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + Send;

    /// Connects to `addr`. This may never return if the address is unreachable, so the caller must
    /// apply a timeout.
    fn connect(
        &self,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<(Self::Read, Self::Write)>> + Send;

    /// Like [`Runtime::connect`], for a link between servers. Its socket buffers little unsent data,
    /// because heartbeats cannot overtake that data.
    fn connect_link(
        &self,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<(Self::Read, Self::Write)>> + Send {
        self.connect(addr)
    }

    /// Lets the kernel hold only what the other side reads in a short time, because it keeps sending
    /// that data if this process freezes.
    fn shorten_send_queue(connection: &mut Self::Write) {
        let _ = connection;
    }

    /// Drops the read half, and makes the connection end with a reset as soon as the write half is
    /// dropped too. Written bytes that have not left this host by then are never sent.
    fn reset(read: Self::Read);

    /// True if this host is known to hold written bytes that the other side has not received. Call this
    /// after the write half has been dropped.
    fn is_sending(read: &Self::Read) -> bool;

    /// The subject of the peer's certificate, in RFC 2253 form. Available after the first read from
    /// the connection.
    fn subject(connection: &Self::Write) -> Option<&str> {
        let _ = connection;
        None
    }

    /// Checks that the peer's certificate names one of these hosts, if hostname verification is
    /// enabled. Call this after the first read from the connection.
    ///
    /// # Errors
    /// The certificate names none of them. The error lists the hosts that it does name.
    fn check_host(connection: &Self::Write, wanted: &[&str]) -> Result<(), String> {
        let _ = (connection, wanted);
        Ok(())
    }

    /// Opens a server's directory and creates it if necessary. If `log_dir` is given, the
    /// transaction log is stored there instead.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] while another server uses the directory. Other errors are
    /// permanent.
    fn disk(&self, dir: &str, log_dir: Option<&str>) -> io::Result<Self::Disk>;
}

/// A connection that a [`Listener`] has accepted.
pub struct Accepted<R, W> {
    pub read: R,
    pub write: W,
    /// The address of the other side.
    pub addr: SocketAddr,
}

pub trait Listener: Send + 'static {
    type Read;
    type Write;

    /// Waits for the next connection.
    fn accept(
        &mut self,
    ) -> impl Future<Output = io::Result<Accepted<Self::Read, Self::Write>>> + Send;

    /// Gives the connections that are accepted from now on the settings of [`Runtime::connect_link`].
    fn configure_for_links(&mut self) {}

    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A timer that is cheap to set and poll repeatedly.
pub trait Timer: Send + Unpin + 'static {
    /// Makes the timer fire no later than `at`. If the timer is already set to an earlier time, it
    /// keeps that time. Deadlines mostly move later, and one early wake-up is cheaper than
    /// resetting the timer whenever a deadline moves.
    fn arm(&mut self, at: Mono);

    /// Returns `Ready` when the armed time is reached, and disarms the timer.
    fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A server's directory. `gamekeeper_io::disk` says what each operation guarantees.
pub trait Disk: Send + Unpin + 'static {
    /// Submits an operation, which may not start until the next flush or poll. Never blocks.
    fn submit(&mut self, request: DiskRequest);

    /// Starts the submitted operations. Never blocks.
    fn flush(&mut self) {}

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<DiskDone>;
}
