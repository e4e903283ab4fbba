//! The interface to the outside: tasks, time, network, disk.
//!
//! `server` and `client` are generic over [`Runtime`] and use no executor, socket or file directly.
//! There are two implementations: `runtime/tokio` for production, and the simulator's in `sim`. Both
//! must pass the tests in `conformance`.

pub mod conformance;
pub mod race;

pub use race::{Either, race};

use gamekeeper_io::{DiskDone, DiskRequest, Mono, Now};
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite};

/// What one process can use.
pub trait Runtime: Clone + Send + Sync + 'static {
    type Read: AsyncRead + Unpin + Send + 'static;
    /// Dropping both halves closes the connection; what was written and flushed before still
    /// arrives, then the end of the stream.
    type Write: AsyncWrite + Unpin + Send + 'static;
    type Listener: Listener<Read = Self::Read, Write = Self::Write>;
    type Timer: Timer;
    type Disk: Disk;

    /// Runs a task until it or its process ends.
    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static);

    fn now(&self) -> Now;

    /// Returns at once when the time has passed.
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

    /// The addresses of `host:port`, resolved anew each time.
    fn resolve(&self, name: &str) -> impl Future<Output = io::Result<Vec<SocketAddr>>> + Send;

    /// Connects. This may never return when the other side is unreachable: the caller must limit
    /// the time.
    fn connect(
        &self,
        addr: SocketAddr,
    ) -> impl Future<Output = io::Result<(Self::Read, Self::Write)>> + Send;

    /// Whom the certificate of the other side names, in the form of RFC 2253. Known once something
    /// was read from it.
    fn subject(connection: &Self::Write) -> Option<&str> {
        let _ = connection;
        None
    }

    /// Checks that the certificate of the other side names one of these hosts, if it has to name the
    /// right one. Possible once something was read from it.
    ///
    /// # Errors
    /// What it names instead.
    fn check_host(connection: &Self::Write, wanted: &[&str]) -> Result<(), String> {
        let _ = (connection, wanted);
        Ok(())
    }

    /// Opens a server's directory and creates it if necessary. With `log_dir` the log is stored
    /// there.
    ///
    /// # Errors
    /// [`io::ErrorKind::ResourceBusy`] while another server uses it. Other errors do not pass by
    /// waiting.
    fn disk(&self, dir: &str, log_dir: Option<&str>) -> io::Result<Self::Disk>;
}

pub trait Listener: Send + 'static {
    type Read;
    type Write;

    /// The next connection and the address of its other side.
    fn accept(
        &mut self,
    ) -> impl Future<Output = io::Result<(Self::Read, Self::Write, SocketAddr)>> + Send;

    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// A timer that can be set and polled often at little cost.
pub trait Timer: Send + Unpin + 'static {
    /// Makes the timer fire at `at` or before. A set timer keeps an earlier time: deadlines mostly
    /// move later, and one timer that fires early is cheaper than one that is moved with each.
    fn arm(&mut self, at: Mono);

    /// Ready once when the time has come. Then the timer is stopped.
    fn poll_due(&mut self, cx: &mut Context<'_>) -> Poll<()>;
}

/// A server's directory. `gamekeeper_io::disk` says what each operation guarantees.
pub trait Disk: Send + Unpin + 'static {
    /// Submits an operation. Never blocks.
    fn submit(&mut self, request: DiskRequest);

    fn poll_done(&mut self, cx: &mut Context<'_>) -> Poll<DiskDone>;
}
