//! A runtime that reports the use of a server's sockets to its [`MemoryChecks`] and its
//! [`HeartbeatCheck`].

use super::MemoryChecks;
use crate::run::config::PEER_PORT;
use crate::run::heartbeat_check::{HeartbeatCheck, LinkTap};
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_runtime::{Accepted, Listener, Runtime};
use gamekeeper_world::SimRuntime;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

type SimRead = <SimRuntime as Runtime>::Read;
type SimWrite = <SimRuntime as Runtime>::Write;

/// The number of a socket within its process.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SocketId(pub(super) u64);

#[derive(Clone)]
pub struct MeteredRuntime {
    pub inner: SimRuntime,
    pub checks: MemoryChecks,
    pub heartbeats: HeartbeatCheck,
}

pub struct MeteredListener {
    inner: <SimRuntime as Runtime>::Listener,
    checks: MemoryChecks,
    heartbeats: HeartbeatCheck,
}

pub struct MeteredRead {
    inner: SimRead,
    socket: SocketId,
    checks: MemoryChecks,
}

pub struct MeteredWrite {
    inner: SimWrite,
    tap: Option<LinkTap>,
    socket: SocketId,
    checks: MemoryChecks,
}

/// `client` is `None` for a connection to another server.
fn meter(
    checks: &MemoryChecks,
    heartbeats: &HeartbeatCheck,
    read: SimRead,
    write: SimWrite,
    client: Option<SocketAddr>,
) -> (MeteredRead, MeteredWrite) {
    let socket = checks.lock().add_socket(client);
    let read = MeteredRead {
        inner: read,
        socket,
        checks: checks.clone(),
    };
    let write = MeteredWrite {
        inner: write,
        tap: client.is_none().then(|| heartbeats.tap()),
        socket,
        checks: checks.clone(),
    };
    (read, write)
}

impl Runtime for MeteredRuntime {
    type Read = MeteredRead;
    type Write = MeteredWrite;
    type Listener = MeteredListener;
    type Timer = <SimRuntime as Runtime>::Timer;
    type Disk = <SimRuntime as Runtime>::Disk;

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.inner.spawn(name, task);
    }

    fn now(&self) -> Now {
        self.inner.now()
    }

    async fn sleep_until(&self, at: Mono) {
        self.inner.sleep_until(at).await;
    }

    fn timer(&self) -> Self::Timer {
        self.inner.timer()
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<MeteredListener> {
        Ok(MeteredListener {
            inner: self.inner.listen(addr).await?,
            checks: self.checks.clone(),
            heartbeats: self.heartbeats.clone(),
        })
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve(name).await
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(MeteredRead, MeteredWrite)> {
        let (read, write) = self.inner.connect(addr).await?;
        Ok(meter(&self.checks, &self.heartbeats, read, write, None))
    }

    fn disk(&self, dir: &str, log_dir: Option<&str>) -> io::Result<Self::Disk> {
        self.inner.disk(dir, log_dir)
    }
}

impl Listener for MeteredListener {
    type Read = MeteredRead;
    type Write = MeteredWrite;

    async fn accept(&mut self) -> io::Result<Accepted<MeteredRead, MeteredWrite>> {
        let Accepted { read, write, addr } = self.inner.accept().await?;
        let client = (self.local_addr()?.port() != PEER_PORT).then_some(addr);
        let (read, write) = meter(&self.checks, &self.heartbeats, read, write, client);
        Ok(Accepted { read, write, addr })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.inner.local_addr()
    }
}

impl AsyncRead for MeteredRead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = into.filled().len();
        let space = into.remaining();
        let polled = Pin::new(&mut self.inner).poll_read(cx, into);
        self.checks
            .lock()
            .record_read(self.socket, space, &into.filled()[start..]);
        polled
    }
}

impl Drop for MeteredRead {
    fn drop(&mut self) {
        self.checks.lock().end_reading(self.socket);
    }
}

impl AsyncWrite for MeteredWrite {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, data);
        let accepted = match polled {
            Poll::Ready(Ok(count)) => count,
            Poll::Ready(Err(_)) | Poll::Pending => 0,
        };
        self.checks
            .lock()
            .record_write(self.socket, data.len(), accepted);
        if let Some(tap) = &mut self.tap {
            tap.record_write(&data[..accepted]);
        }
        polled
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

impl Drop for MeteredWrite {
    fn drop(&mut self) {
        self.checks.lock().end_writing(self.socket);
    }
}
