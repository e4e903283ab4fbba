//! Simulated connections and listeners, as processes use them.
//!
//! Connecting takes one round trip. A request is refused if the machine is running but has no
//! listener on the port, and lost if the route is partitioned or the machine is off. A lost request
//! is retried with exponential backoff, as in TCP.

use super::conn::{ConnRef, Half};
use super::dial::{Dial, DialResult};
use super::host_id::HostId;
use super::state::Process;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runtime::{Accepted, Listener};
use std::future::{pending, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum number of times that a connection request is sent.
const DIAL_ATTEMPTS_MAX: u32 = 7;
/// The initial retry delay, which doubles after each attempt.
const DIAL_WAIT_NS: u64 = 1_000_000_000;

/// The read half of a connection.
#[derive(Debug)]
pub struct SimRead {
    process: Process,
    conn: ConnRef,
}

/// The write half of a connection. Dropping it closes this direction.
#[derive(Debug)]
pub struct SimWrite {
    process: Process,
    conn: ConnRef,
}

fn halves(process: &Process, conn: ConnRef) -> (SimRead, SimWrite) {
    let process = process.clone();
    let read = SimRead {
        process: process.clone(),
        conn,
    };
    (read, SimWrite { process, conn })
}

impl SimRead {
    pub(super) fn is_sending(&self) -> bool {
        let conn = self.conn;
        self.process
            .act(|state, env| state.net.is_sending(env, conn))
            == Some(true)
    }

    pub(super) fn reset(self) {
        let conn = self.conn;
        self.process.act(|state, _| state.net.reset_on_close(conn));
    }
}

impl AsyncRead for SimRead {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let conn = self.conn;
        self.process
            .act(|state, env| state.net.poll_read(env, conn, cx, into))
            .unwrap_or(Poll::Pending)
    }
}

impl Drop for SimRead {
    fn drop(&mut self) {
        let conn = self.conn;
        self.process
            .act(|state, env| state.net.drop_half(env, conn, Half::Read));
    }
}

impl AsyncWrite for SimWrite {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let conn = self.conn;
        self.process
            .act(|state, env| state.net.poll_write(env, conn, cx, data))
            .unwrap_or(Poll::Pending)
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let conn = self.conn;
        self.process.act(|state, env| state.net.shut(env, conn));
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimWrite {
    fn drop(&mut self) {
        let conn = self.conn;
        self.process
            .act(|state, env| state.net.drop_half(env, conn, Half::Write));
    }
}

#[derive(Debug)]
pub struct SimListener {
    process: Process,
    addr: SocketAddr,
    serial: u64,
}

pub(super) fn listen(process: &Process, addr: SocketAddr) -> io::Result<SimListener> {
    let bound = process.act(|state, _| {
        let ip = state.host(process.host).ip;
        if addr.ip() != ip && !addr.ip().is_unspecified() {
            return Err(io::Error::from(io::ErrorKind::AddrNotAvailable));
        }
        let (port, serial) = state.net.listen(process.host, addr.port())?;
        Ok((SocketAddr::new(ip, port), serial))
    });
    let dead = || Err(io::ErrorKind::NetworkDown.into());
    let (addr, serial) = bound.unwrap_or_else(dead)?;
    Ok(SimListener {
        process: process.clone(),
        addr,
        serial,
    })
}

impl Listener for SimListener {
    type Read = SimRead;
    type Write = SimWrite;

    async fn accept(&mut self) -> io::Result<Accepted<SimRead, SimWrite>> {
        let host = self.process.host;
        let port = self.addr.port();
        let serial = self.serial;
        let accepted = poll_fn(|cx| {
            self.process
                .act(|state, env| state.net.poll_accept(env, host, port, serial, cx))
                .unwrap_or(Poll::Pending)
        });
        let (conn, from) = accepted.await;
        let (read, write) = halves(&self.process, conn);
        Ok(Accepted {
            read,
            write,
            addr: from,
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.addr)
    }
}

impl Drop for SimListener {
    fn drop(&mut self) {
        let host = self.process.host;
        let port = self.addr.port();
        let serial = self.serial;
        self.process
            .act(|state, env| state.net.unlisten(env, host, port, serial));
    }
}

/// Connects from the host's next ephemeral port.
pub(super) async fn connect(
    process: &Process,
    addr: SocketAddr,
) -> io::Result<(SimRead, SimWrite)> {
    let dial = process.act(|state, env| {
        let to = state.hosts.iter().position(|host| host.ip == addr.ip());
        // As on Linux, the wildcard address reaches the dialling host.
        let to = if addr.ip().is_unspecified() {
            process.host
        } else {
            HostId::at(to?)
        };
        let from_ip = state.host(process.host).ip;
        let dial = state.net.dial(process.host, from_ip, to, addr.port());
        let numbers = [to.index() as u64, addr.port().into(), 0];
        env.trace
            .numbers(env.now_ns, process.host.0, TraceKind::Dial, numbers);
        Some(dial)
    });
    let Some(dial) = dial.unwrap_or_default() else {
        return Err(io::ErrorKind::HostUnreachable.into());
    };
    for attempt in 0..DIAL_ATTEMPTS_MAX {
        match send_request(process, &dial, attempt).await {
            (DialResult::Connected(conn, at_ns), _) => {
                let halves = halves(process, conn);
                process.inner.timers.sleep_until(at_ns).await;
                return Ok(halves);
            }
            (DialResult::Refused(at_ns), _) => {
                process.inner.timers.sleep_until(at_ns).await;
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            (DialResult::Lost, sent_ns) => {
                process
                    .inner
                    .timers
                    .sleep_until(sent_ns + (DIAL_WAIT_NS << attempt))
                    .await;
            }
        }
    }
    Err(io::ErrorKind::TimedOut.into())
}

/// Sends one connection request. Returns the result and the time at which it was sent.
async fn send_request(process: &Process, dial: &Dial, attempt: u32) -> (DialResult, u64) {
    let key = dial.key.and(attempt.into());
    let sent = process.act(|state, env| {
        let latency_ns = state.net.routes.latency(dial.from, dial.to, key.and(1));
        (env.now_ns, latency_ns)
    });
    let Some((now_ns, latency_ns)) = sent else {
        return pending().await;
    };
    let Some(latency_ns) = latency_ns else {
        return (DialResult::Lost, now_ns);
    };
    process.inner.timers.sleep_until(now_ns + latency_ns).await;
    let arrived = process.act(|state, env| {
        let verdict = state.net.arrive(env, dial);
        if verdict == DialResult::Lost {
            let numbers = [dial.to.index() as u64, dial.port.into(), attempt.into()];
            env.trace
                .numbers(env.now_ns, dial.from.0, TraceKind::Lost, numbers);
        }
        verdict
    });
    match arrived {
        Some(verdict) => (verdict, now_ns),
        None => pending().await,
    }
}
