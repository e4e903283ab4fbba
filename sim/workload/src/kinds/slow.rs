//! Clients that read a long pipeline slowly through a proxy, while they ping punctually.
//!
//! The proxy's buffer hides the client's progress from the server, and keeps feeding the client after
//! the server has closed the connection. Only the pings show that such a client is alive. Now and then
//! it dies without a close, and its session must expire although its requests still wait.
//!
//! The slow sessions bypass the client library and are not in the history, so their writes must fail.

use super::hostile::{self, Connection};
use crate::actor::{Actor, Server};
use crate::recorder::PingingSession;
use crate::requests::{self, Mode};
use crate::time_limit::TimeLimit;
use bytes::{Buf, BufMut, BytesMut};
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{ConnectRequest, ReplyHeader, Request, frame_bytes, xid};
use gamekeeper_runtime::{Runtime, race};
use rand::RngExt;
use std::future::poll_fn;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The probability that a client dies instead of sending its next ping.
const DEATH_PERCENT: u32 = 4;
/// The share of the sessions that have a neighbour, if the workload has any.
const NEIGHBOUR_PERCENT: u32 = 40;
/// The number of ping intervals without a frame after which a client times out.
const SILENT_INTERVALS_MAX: u32 = 2;

/// A connection with the buffers of a proxy.
struct Proxy<R: Runtime> {
    connection: Connection<R>,
    requests: BytesMut,
    responses: BytesMut,
    response_bytes_max: usize,
    /// As in TCP, a buffer that has filled up accepts more only once half of it is free.
    is_full: bool,
}

impl<R: Runtime> Proxy<R> {
    fn send(&mut self, request: &Request, xid: i32) {
        self.requests
            .extend_from_slice(&hostile::framed(&request.frame(xid)));
    }

    /// The length of the next response with its header, as far as it is known.
    fn next_bytes(&self) -> usize {
        frame_bytes(&self.responses, 0..=usize::MAX).expect("no length is negative")
    }

    fn receive(&mut self) -> Option<BytesMut> {
        let bytes = self.next_bytes();
        (bytes <= self.responses.len())
            .then(|| self.responses.split_to(bytes).split_off(size_of::<i32>()))
    }

    /// Moves bytes in both directions. Ready when the connection has ended.
    fn poll_relay(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.requests.is_empty() {
            match Pin::new(&mut self.connection.write).poll_write(cx, &self.requests) {
                Poll::Ready(Ok(count @ 1..)) => self.requests.advance(count),
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => break,
            }
        }
        loop {
            // The next response is in the client's own buffer.
            let capacity = self.next_bytes() + self.response_bytes_max;
            let space = capacity.saturating_sub(self.responses.len());
            self.is_full = space == 0 || self.is_full && space < self.response_bytes_max / 2;
            if self.is_full {
                return Poll::Pending;
            }
            let mut into = (&mut self.responses).limit(space);
            let read = ready!(pin!(self.connection.read.read_buf(&mut into)).poll(cx));
            if !matches!(read, Ok(1..)) {
                return Poll::Ready(());
            }
        }
    }
}

pub(super) async fn work<R: Runtime>(actor: &mut Actor<R>) {
    let path = format!("/slow{}", actor.index);
    let value = vec![b'.'; actor.spec.value_bytes_max as usize];
    actor
        .submit_until_response(requests::create(&path, value.into(), Mode::Persistent))
        .await;
    actor.close().await;
    // The last socket stays open, like that of a dead machine.
    let mut _abandoned = None;
    while actor.should_continue() {
        match run_session(actor, &path).await {
            Ok(connection) => _abandoned = connection,
            Err(error) => actor.recorder.report_protocol_error(error),
        }
        actor.think().await;
    }
}

/// Opens a session, and returns its connection once the client has stopped pinging.
async fn run_session<R: Runtime>(
    actor: &mut Actor<R>,
    path: &str,
) -> hostile::Checked<Option<Connection<R>>> {
    let mut limit = TimeLimit::new(actor.rt.clone());
    let hello = ConnectRequest {
        timeout_ms: actor.spec.timeout_ms as i32,
        ..ConnectRequest::default()
    };
    let server = actor.servers[actor.rng.random_range(0..actor.servers.len())];
    let _neighbour = open_neighbour(actor, &mut limit, server, path).await?;
    let connected = actor.recorder.now_ns();
    let Some(connection) =
        hostile::connect_to(actor, &mut limit, server, &hello.to_bytes()).await?
    else {
        return Ok(None);
    };
    let pinging = PingingSession {
        server: connection.server,
        session: connection.session.session,
        timeout_ms: connection.session.timeout_ms as u64,
        connected,
        until: None,
    };
    let mut proxy = Proxy {
        connection,
        requests: BytesMut::new(),
        responses: BytesMut::new(),
        response_bytes_max: actor.spec.proxy_bytes as usize,
        is_full: false,
    };
    actor.recorder.report_pinging(pinging);
    let checked = read_slowly(actor, &mut limit, &mut proxy, path).await;
    let until = Some(actor.recorder.now_ns());
    actor
        .recorder
        .report_pinging(PingingSession { until, ..pinging });
    checked.map(|()| Some(proxy.connection))
}

/// Sometimes opens another connection of the proxy, whose spill uses up the room of their address.
async fn open_neighbour<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    server: Server,
    path: &str,
) -> hostile::Checked<Option<Connection<R>>> {
    if actor.spec.neighbour_bytes == 0 || !actor.chance(NEIGHBOUR_PERCENT) {
        return Ok(None);
    }
    let hello = ConnectRequest {
        timeout_ms: i32::MAX,
        ..ConnectRequest::default()
    };
    let mut neighbour = hostile::connect_to(actor, limit, server, &hello.to_bytes()).await?;
    if let Some(connection) = &mut neighbour {
        let read = |path: &str| hostile::framed(&Request::get_data(path, false).frame(1));
        let long = read(&path.repeat(100));
        let mut bytes = read(path).repeat(actor.spec.pipeline as usize);
        bytes.extend(long.repeat((actor.spec.neighbour_bytes as usize).div_ceil(long.len())));
        // The server may have no memory for all the bytes.
        let write = race(connection.write.write_all(&bytes), actor.stop.wait());
        limit.run(u64::from(actor.spec.timeout_ms) / 3, write).await;
    }
    Ok(neighbour)
}

/// Sends a ping and reads a few frames in each third of the timeout.
async fn read_slowly<R: Runtime>(
    actor: &mut Actor<R>,
    limit: &mut TimeLimit<R>,
    proxy: &mut Proxy<R>,
    path: &str,
) -> hostile::Checked<()> {
    let interval_ms = proxy.connection.session.timeout_ms as u64 / 3;
    let frames_per_interval = 1_usize << actor.rng.random_range(0..5_u32);
    let mut pending = 1..1;
    let mut silent_intervals = 0;
    while actor.should_continue()
        && silent_intervals < SILENT_INTERVALS_MAX
        && !actor.chance(DEATH_PERCENT)
    {
        if pending.is_empty() {
            pending.end += actor.spec.pipeline as i32;
            send_pipeline(actor, proxy, path, pending.clone());
        }
        proxy.send(&Request::Ping, xid::PING);
        let relay = race(poll_fn(|cx| proxy.poll_relay(cx)), actor.stop.wait());
        let ended = limit.run(interval_ms, relay).await;
        if ended.is_some() {
            break;
        }
        silent_intervals += 1;
        for _ in 0..frames_per_interval {
            let Some(frame) = proxy.receive() else { break };
            silent_intervals = 0;
            match ReplyHeader::from_slice(&frame) {
                Ok(header) if header.xid == xid::PING => {}
                Ok(header) if header.xid == pending.start => pending.start += 1,
                other => {
                    return Err(format!(
                        "server {} sent {other:?} to a slow client that expected xid {}",
                        proxy.connection.server, pending.start
                    ));
                }
            }
        }
    }
    Ok(())
}

fn send_pipeline<R: Runtime>(
    actor: &mut Actor<R>,
    proxy: &mut Proxy<R>,
    path: &str,
    xids: Range<i32>,
) {
    let write_percent = actor.rng.random_range(0..3);
    for xid in xids {
        if actor.chance(write_percent) {
            proxy.send(&hostile::failing_write(), xid);
        } else {
            proxy.send(&Request::get_data(path, false), xid);
        }
    }
}
