//! A runtime that reports the use of a server's sockets.

use super::stream::ProcessStream;
use crate::model::observation::{Fact, SocketId};
use crate::setup::config::PEER_PORT;
use gamekeeper_core::base::{Mono, Now};
use gamekeeper_runtime::{Accepted, Listener, Runtime};
use gamekeeper_world::SimRuntime;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

type SimRead = <SimRuntime as Runtime>::Read;

type SimWrite = <SimRuntime as Runtime>::Write;

#[derive(Clone)]
pub struct MeteredRuntime {
    inner: SimRuntime,
    meter: Meter,
}

impl MeteredRuntime {
    pub fn new(inner: SimRuntime, stream: ProcessStream) -> MeteredRuntime {
        let meter = Meter {
            stream,
            sockets: Arc::default(),
        };
        MeteredRuntime { inner, meter }
    }
}

pub struct MeteredListener {
    inner: <SimRuntime as Runtime>::Listener,
    meter: Meter,
}

pub struct MeteredRead {
    inner: SimRead,
    /// `None` for a connection to another server, whose reads no check needs.
    meter: Option<ReadMeter>,
}

struct ReadMeter {
    socket: SocketId,
    stream: ProcessStream,
}

pub struct MeteredWrite {
    inner: SimWrite,
    socket: SocketId,
    stream: ProcessStream,
}

#[derive(Clone)]
struct Meter {
    stream: ProcessStream,
    /// The number of sockets that the process has opened.
    sockets: Arc<AtomicU64>,
}

impl Meter {
    /// `client` is `None` for a connection to another server.
    fn attach(
        &self,
        read: SimRead,
        write: SimWrite,
        client: Option<SocketAddr>,
    ) -> (MeteredRead, MeteredWrite) {
        let socket = SocketId(self.sockets.fetch_add(1, Ordering::Relaxed));
        self.stream.report(Fact::SocketOpened { socket, client });
        let read = MeteredRead {
            inner: read,
            meter: client.map(|_| ReadMeter {
                socket,
                stream: self.stream.clone(),
            }),
        };
        let write = MeteredWrite {
            inner: write,
            socket,
            stream: self.stream.clone(),
        };
        (read, write)
    }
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
            meter: self.meter.clone(),
        })
    }

    async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve(name).await
    }

    async fn connect(&self, addr: SocketAddr) -> io::Result<(MeteredRead, MeteredWrite)> {
        let (read, write) = self.inner.connect(addr).await?;
        Ok(self.meter.attach(read, write, None))
    }

    fn reset(read: MeteredRead) {
        SimRuntime::reset(read.inner);
    }

    fn is_sending(read: &MeteredRead) -> bool {
        SimRuntime::is_sending(&read.inner)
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
        let (read, write) = self.meter.attach(read, write, client);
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
        if let Some(meter) = &self.meter {
            meter.stream.report(Fact::SocketRead {
                socket: meter.socket,
                space,
                data: &into.filled()[start..],
            });
        }
        polled
    }
}

impl Drop for ReadMeter {
    fn drop(&mut self) {
        self.stream.report(Fact::ReaderClosed(self.socket));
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
        self.stream.report(Fact::SocketWritten {
            socket: self.socket,
            accepted: &data[..accepted],
        });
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
        self.stream.report(Fact::WriterClosed(self.socket));
    }
}
