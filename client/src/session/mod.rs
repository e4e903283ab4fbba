//! The client side of a ZooKeeper session, as a state machine.
//!
//! ```text
//!            Start               Connected                 connect response
//!   Idle ───────────▶ Dialing ───────────▶ Handshaking ─────────────────▶ Live
//!                      ▲   ▲      connection lost, deadline    │           │
//!                      │   └───────────────────────────────────┴───────────┤
//!                    Backoff  (after every server failed once)             │
//!                                                                          ▼
//!                              expired, auth failed, closed, abandoned:  Over
//! ```
//!
//! The caller passes an [`Input`] with the current time, executes every [`Output`] in order, and
//! passes [`Input::Timer`] at [`ClientSession::deadline`]. The state machine uses no socket, clock
//! or task. Servers are identified by their index in [`ClientConfig::servers`].
//!
//! Invariants:
//!
//! * A request is sent at most once. If the connection ends before its response, the result is
//!   [`Output::Lost`]: it is unknown whether the request took effect (see Jepsen's analysis of
//!   jetcd 0.8.2).
//! * On a new connection credentials are sent first, then all watches (in frames of limited size,
//!   all relative to the same zxid), then requests (ZOOKEEPER-204, ZOOKEEPER-706).
//! * Replies arrive in the order of the requests. Any other reply ends the connection.
//! * `last_zxid_seen` never decreases, and only replies to requests increase it. A server that is
//!   behind what this session has read must reject the session. A reply to setWatches does not
//!   increase it, because the watches may be split across several frames: if the connection were
//!   lost between two of them, the remaining watches would be registered relative to the later zxid
//!   and would miss the changes before it.
//!
//! In ZooKeeper: `ClientCnxn`.

mod types;
mod watches;
mod wire;

#[cfg(test)]
mod tests;

pub use types::{ClientConfig, Input, Output, Reason, ReceivedEvent, RequestId, Sent, State};
pub use watches::WatchLists;

use crate::error::ClientError;
use crate::limits::CREDENTIALS_MAX;
use bytes::Bytes;
use gamekeeper_io::Mono;
use gamekeeper_protocol::FRAME_BYTES_MAX;
use gamekeeper_protocol::ids::{SessionId, Xid, Zxid};
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{
    ConnectResponse, ErrorCode, ReplyHeader, Request, Response, WatcherEvent, WriteRequest, xid,
};
use std::collections::VecDeque;
use std::sync::Arc;
use watches::ActiveWatches;

/// The client's side of one session, across all its connections. It does no I/O and reads no clock:
/// the caller passes each [`Input`], and executes the resulting [`Output`]s in order.
#[derive(Debug)]
pub struct ClientSession {
    config: ClientConfig<()>,
    phase: ConnectionPhase,
    /// The session id, which is `NONE` before the first connect response.
    id: SessionId,
    password: Bytes,
    /// The negotiated timeout, or the requested one until the handshake completes.
    timeout_ms: u64,
    last_zxid_seen: Zxid,
    /// The server of the current or last attempt to connect.
    server: usize,
    /// Connection attempts since a server last responded to a request or ping.
    attempts: usize,
    next_xid: i32,
    /// Requests that wait for a connection.
    queue: VecDeque<Queued>,
    /// Requests that were sent, in the order in which the responses must arrive.
    pending: VecDeque<Pending>,
    /// Resent on every connection.
    credentials: Vec<Credential>,
    /// Indices of the credentials that await a response on this connection, oldest first.
    credentials_sent: VecDeque<usize>,
    watches: ActiveWatches,
    /// A closeSession was sent: further requests are rejected.
    closing: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ConnectionPhase {
    Idle,
    Dialing { since: Mono },
    Handshaking { since: Mono },
    Live { sent: Mono, received: Mono },
    Backoff { until: Mono },
    Terminated { state: State },
}

#[derive(Debug)]
struct Queued {
    id: RequestId,
    request: Arc<Request>,
    since: Mono,
}

#[derive(Debug)]
enum Pending {
    Request {
        id: RequestId,
        xid: Xid,
        request: Arc<Request>,
    },
    SetWatches,
}

#[derive(Debug)]
struct Credential {
    scheme: String,
    secret: Bytes,
    /// The caller that added the credential, while that caller is waiting for a server's response.
    waiter: Option<RequestId>,
}

impl ClientSession {
    /// Creates a session, which stays idle until [`Input::Start`].
    ///
    /// # Panics
    ///
    /// When there is no server.
    pub fn new<A>(config: ClientConfig<A>) -> ClientSession {
        assert!(!config.servers.is_empty(), "a session needs a server");
        ClientSession {
            phase: ConnectionPhase::Idle,
            id: SessionId::NONE,
            password: Bytes::from_static(&[0; 16]),
            timeout_ms: u64::from(config.timeout_ms),
            last_zxid_seen: Zxid::ZERO,
            server: 0,
            attempts: 0,
            next_xid: 1,
            queue: VecDeque::new(),
            pending: VecDeque::new(),
            credentials: Vec::new(),
            credentials_sent: VecDeque::new(),
            watches: ActiveWatches::default(),
            closing: false,
            config: config.without_addresses(),
        }
    }

    /// Number of requests that are queued or pending.
    pub fn outstanding(&self) -> usize {
        self.queue.len() + self.pending.len()
    }

    /// True once the session has ended.
    pub fn is_over(&self) -> bool {
        matches!(self.phase, ConnectionPhase::Terminated { .. })
    }

    /// The time at which the caller must next pass [`Input::Timer`], if any.
    pub fn deadline(&self) -> Option<Mono> {
        let own = match self.phase {
            ConnectionPhase::Idle | ConnectionPhase::Terminated { .. } => return None,
            ConnectionPhase::Dialing { since } | ConnectionPhase::Handshaking { since } => {
                since.plus_ms(self.connect_timeout_ms())
            }
            ConnectionPhase::Live { sent, received } => {
                self.ping_due(sent).min(self.read_timeout_due(received))
            }
            ConnectionPhase::Backoff { until } => until,
        };
        let queued = self.queue.front().map(|q| q.since.plus_ms(self.timeout_ms));
        Some(queued.map_or(own, |queued| queued.min(own)))
    }

    /// Handles one input and appends the outputs, which the caller must execute in order.
    pub fn step(&mut self, now: Mono, input: Input, out: &mut Vec<Output>) {
        if let ConnectionPhase::Terminated { state } = self.phase {
            return step_after_end(state, input, out);
        }
        match input {
            Input::Start => {
                assert!(self.phase == ConnectionPhase::Idle, "started twice");
                out.push(Output::State(State::Connecting));
                self.dial(now, out);
            }
            Input::Submit { id, request } => self.submit(now, id, Arc::new(request), out),
            Input::AddAuth { id, scheme, secret } => self.add_auth(now, id, scheme, secret, out),
            Input::Connected => self.send_handshake(now, out),
            Input::Frame(frame) => self.frame(now, frame, out),
            Input::Disconnected => self.connection_lost(now, Reason::Broken, out),
            Input::Timer => self.timer(now, out),
            Input::Close { id } => self.close(now, id, out),
            Input::SwitchServer => {
                if matches!(self.phase, ConnectionPhase::Live { .. }) {
                    self.connection_lost(now, Reason::Switched, out);
                }
            }
            Input::Abandon => self.end(State::Closed, Reason::Closed, out),
        }
    }

    fn connect_timeout_ms(&self) -> u64 {
        (self.timeout_ms / self.config.servers.len() as u64).max(1)
    }

    fn ping_due(&self, sent: Mono) -> Mono {
        sent.plus_ms((self.timeout_ms / 3).max(1))
    }

    fn read_timeout_due(&self, received: Mono) -> Mono {
        received.plus_ms((self.timeout_ms * 2 / 3).max(1))
    }

    fn dial(&mut self, now: Mono, out: &mut Vec<Output>) {
        self.phase = ConnectionPhase::Dialing { since: now };
        out.push(Output::Connect {
            server: self.server,
        });
    }

    /// Sends the connect request on a newly opened connection.
    fn send_handshake(&mut self, now: Mono, out: &mut Vec<Output>) {
        assert!(
            matches!(self.phase, ConnectionPhase::Dialing { .. }),
            "connected without dialling"
        );
        self.phase = ConnectionPhase::Handshaking { since: now };
        let frame = wire::connect(&self.config, self.id, &self.password, self.last_zxid_seen);
        let what = Sent::Connect {
            session: self.id,
            last_zxid_seen: self.last_zxid_seen,
        };
        out.push(Output::Send { frame, what });
    }

    fn frame(&mut self, now: Mono, frame: Bytes, out: &mut Vec<Output>) {
        match self.phase {
            ConnectionPhase::Handshaking { .. } => self.handshake_replied(now, frame, out),
            ConnectionPhase::Live { sent, .. } => {
                self.phase = ConnectionPhase::Live {
                    sent,
                    received: now,
                };
                if let Err(reason) = self.reply(frame, out) {
                    self.connection_lost(now, reason, out);
                }
            }
            ConnectionPhase::Idle
            | ConnectionPhase::Dialing { .. }
            | ConnectionPhase::Backoff { .. }
            | ConnectionPhase::Terminated { .. } => {
                unreachable!("a frame without a connection")
            }
        }
    }

    fn handshake_replied(&mut self, now: Mono, frame: Bytes, out: &mut Vec<Output>) {
        let Ok(response) = ConnectResponse::from_slice(&frame) else {
            return self.connection_lost(now, Reason::Malformed, out);
        };
        // A timeout of zero or less means that the session has expired.
        let timeout_ms = u64::try_from(response.timeout_ms).unwrap_or(0);
        if timeout_ms > 0 && response.session == SessionId::NONE {
            return self.connection_lost(now, Reason::Malformed, out);
        }
        let reattached = self.id != SessionId::NONE;
        // If the server responds with a different session id, treat the requested session as
        // expired, because the new session has none of its ephemeral nodes and watches (ClickHouse
        // #116690).
        if timeout_ms == 0 || (reattached && response.session != self.id) {
            return self.end(State::Expired, Reason::Expired, out);
        }
        self.id = response.session;
        self.password = response.password;
        self.timeout_ms = timeout_ms;
        self.phase = ConnectionPhase::Live {
            sent: now,
            received: now,
        };
        out.push(Output::State(State::Connected {
            server: self.server,
            session: self.id,
            timeout_ms: self.timeout_ms,
            reattached,
        }));
        (0..self.credentials.len()).for_each(|index| self.send_credential(now, index, out));
        self.send_watches(now, out);
        while let Some(queued) = self.queue.pop_front() {
            self.send_request(now, queued.id, queued.request, out);
        }
    }

    fn send_watches(&mut self, now: Mono, out: &mut Vec<Output>) {
        let relative = self.last_zxid_seen;
        for lists in self.watches.batches() {
            let frame = wire::set_watches(relative, &lists);
            self.pending.push_back(Pending::SetWatches);
            self.send(now, frame, Sent::SetWatches { relative, lists }, out);
        }
    }

    fn send_credential(&mut self, now: Mono, index: usize, out: &mut Vec<Output>) {
        let Credential { scheme, secret, .. } = &self.credentials[index];
        let frame = wire::auth(scheme, secret);
        let what = Sent::Auth {
            scheme: scheme.clone(),
            secret: secret.clone(),
        };
        self.credentials_sent.push_back(index);
        self.send(now, frame, what, out);
    }

    fn send_request(
        &mut self,
        now: Mono,
        id: RequestId,
        request: Arc<Request>,
        out: &mut Vec<Output>,
    ) {
        let xid = Xid(self.next_xid);
        self.next_xid = self.next_xid.checked_add(1).unwrap_or(1);
        let frame = wire::request(xid, &request);
        self.pending.push_back(Pending::Request {
            id,
            xid,
            request: request.clone(),
        });
        self.send(now, frame, Sent::Request { xid, request }, out);
    }

    fn send(&mut self, now: Mono, frame: Bytes, what: Sent, out: &mut Vec<Output>) {
        let ConnectionPhase::Live { sent, .. } = &mut self.phase else {
            unreachable!("sent without a connection")
        };
        *sent = now;
        out.push(Output::Send { frame, what });
    }

    fn submit(&mut self, now: Mono, id: RequestId, request: Arc<Request>, out: &mut Vec<Output>) {
        if self.closing {
            let error = ClientError::Closed;
            return out.push(Output::Rejected { id, error });
        }
        if let Err(error) = check_sendable(&request) {
            return out.push(Output::Rejected { id, error });
        }
        if *request == WriteRequest::CloseSession.into() {
            return self.close(now, id, out);
        }
        match self.phase {
            ConnectionPhase::Live { .. } => self.send_request(now, id, request, out),
            _ => self.queue.push_back(Queued {
                id,
                request,
                since: now,
            }),
        }
    }

    fn add_auth(
        &mut self,
        now: Mono,
        id: RequestId,
        scheme: String,
        secret: Bytes,
        out: &mut Vec<Output>,
    ) {
        if self.credentials.len() == CREDENTIALS_MAX {
            let error = ClientError::TooManyCredentials;
            return out.push(Output::Rejected { id, error });
        }
        self.credentials.push(Credential {
            scheme,
            secret,
            waiter: Some(id),
        });
        if matches!(self.phase, ConnectionPhase::Live { .. }) {
            self.send_credential(now, self.credentials.len() - 1, out);
        }
    }

    /// Asks the server to close the session, after everything already sent. Without a connection
    /// the session is left to expire.
    fn close(&mut self, now: Mono, id: RequestId, out: &mut Vec<Output>) {
        if self.closing || !matches!(self.phase, ConnectionPhase::Live { .. }) {
            let error = ClientError::Closed;
            out.push(Output::Rejected { id, error });
            return self.end(State::Closed, Reason::Closed, out);
        }
        self.closing = true;
        self.send_request(now, id, Arc::new(WriteRequest::CloseSession.into()), out);
    }

    fn timer(&mut self, now: Mono, out: &mut Vec<Output>) {
        while let Some(stale) = self
            .queue
            .pop_front_if(|q| now >= q.since.plus_ms(self.timeout_ms))
        {
            out.push(Output::Rejected {
                id: stale.id,
                error: ClientError::NotSent,
            });
        }
        match self.phase {
            ConnectionPhase::Idle | ConnectionPhase::Terminated { .. } => {}
            ConnectionPhase::Dialing { since } | ConnectionPhase::Handshaking { since } => {
                if now >= since.plus_ms(self.connect_timeout_ms()) {
                    self.connection_lost(now, Reason::ConnectTimeout, out);
                }
            }
            ConnectionPhase::Live { sent, received } => {
                if now >= self.read_timeout_due(received) {
                    self.connection_lost(now, Reason::ReadTimeout, out);
                } else if now >= self.ping_due(sent) {
                    self.send(now, wire::ping(), Sent::Ping, out);
                }
            }
            ConnectionPhase::Backoff { until } => {
                if now >= until {
                    self.dial(now, out);
                }
            }
        }
    }

    /// Handles a frame of an open connection. `Err` says why the connection must end.
    fn reply(&mut self, frame: Bytes, out: &mut Vec<Output>) -> Result<(), Reason> {
        let (header, body) = ReplyHeader::split(&frame).map_err(|_| Reason::Malformed)?;
        let code = ErrorCode::from_wire(header.err).ok_or(Reason::Malformed)?;
        let error = (code != ErrorCode::Ok).then_some(code);
        let zxid = Zxid::from_wire(header.zxid.max(0));
        match header.xid {
            xid::NOTIFICATION => {
                let event = WatcherEvent::from_slice(body).map_err(|_| Reason::Malformed)?;
                self.watches.on_event(event.kind, &event.path);
                let zxid = header.zxid;
                out.push(Output::Event(ReceivedEvent { zxid, event }));
            }
            xid::PING => {
                self.attempts = 0;
                out.push(Output::PingReply { zxid });
            }
            xid::AUTH => return self.auth_replied(error, out),
            xid::SET_WATCHES => match self.pending.front() {
                Some(Pending::SetWatches) => {
                    self.pending.pop_front();
                    out.push(Output::SetWatchesReply { zxid });
                }
                // The request stays pending, so that closing the connection reports it as lost.
                Some(Pending::Request { .. }) | None => return Err(Reason::OutOfOrder),
            },
            other => self.completed(Xid(other), zxid, error, body, out)?,
        }
        Ok(())
    }

    fn auth_replied(
        &mut self,
        error: Option<ErrorCode>,
        out: &mut Vec<Output>,
    ) -> Result<(), Reason> {
        let Some(index) = self.credentials_sent.pop_front() else {
            return Err(Reason::OutOfOrder);
        };
        let id = self.credentials[index].waiter.take();
        out.push(Output::AuthReply { id, error });
        if error.is_some() {
            self.end(State::AuthFailed, Reason::AuthFailed, out);
        }
        Ok(())
    }

    fn completed(
        &mut self,
        xid: Xid,
        zxid: Zxid,
        error: Option<ErrorCode>,
        body: &[u8],
        out: &mut Vec<Output>,
    ) -> Result<(), Reason> {
        let is_oldest =
            matches!(self.pending.front(), Some(Pending::Request { xid: x, .. }) if *x == xid);
        let Some(Pending::Request { id, request, .. }) = self.pending.pop_front_if(|_| is_oldest)
        else {
            return Err(Reason::OutOfOrder);
        };
        let result = match error {
            Some(error) => Err(error),
            None => match Response::decode(request.op(), body) {
                Ok(response) => Ok(response),
                Err(_) => {
                    // The response cannot be decoded, so the outcome is unknown.
                    out.push(Output::Lost { id, xid });
                    return Err(Reason::Malformed);
                }
            },
        };
        self.attempts = 0;
        self.last_zxid_seen = self.last_zxid_seen.max(zxid);
        self.watches.on_reply(&request, &result);
        let closed = *request == WriteRequest::CloseSession.into() && result.is_ok();
        out.push(Output::Reply {
            id,
            xid,
            zxid,
            request,
            result,
        });
        if closed {
            self.end(State::Closed, Reason::Closed, out);
        }
        Ok(())
    }

    /// Handles a connection that has ended or timed out: reports its pending requests as lost and
    /// tries the next server.
    fn connection_lost(&mut self, now: Mono, reason: Reason, out: &mut Vec<Output>) {
        assert!(self.has_connection(), "there was no connection");
        if self.closing {
            return self.end(State::Closed, reason, out);
        }
        let was_live = matches!(self.phase, ConnectionPhase::Live { .. });
        self.drop_connection(reason, out);
        if was_live {
            out.push(Output::State(State::Disconnected));
        }
        self.server = (self.server + 1) % self.config.servers.len();
        self.attempts += 1;
        if self.attempts.is_multiple_of(self.config.servers.len()) {
            let until = now.plus_ms(u64::from(self.config.backoff_ms.max(1)));
            self.phase = ConnectionPhase::Backoff { until };
        } else {
            self.dial(now, out);
        }
    }

    /// True while a connection is open or being opened.
    fn has_connection(&self) -> bool {
        match self.phase {
            ConnectionPhase::Dialing { .. }
            | ConnectionPhase::Handshaking { .. }
            | ConnectionPhase::Live { .. } => true,
            ConnectionPhase::Idle
            | ConnectionPhase::Backoff { .. }
            | ConnectionPhase::Terminated { .. } => false,
        }
    }

    /// Closes the connection, if any. Requests sent on it are lost.
    fn drop_connection(&mut self, reason: Reason, out: &mut Vec<Output>) {
        if self.has_connection() {
            out.push(Output::Drop {
                server: self.server,
                reason,
            });
        }
        for pending in self.pending.drain(..) {
            match pending {
                Pending::Request { id, xid, .. } => out.push(Output::Lost { id, xid }),
                Pending::SetWatches => {}
            }
        }
        self.credentials_sent.clear();
    }

    /// Ends the session and informs all waiting callers.
    fn end(&mut self, state: State, reason: Reason, out: &mut Vec<Output>) {
        self.drop_connection(reason, out);
        self.phase = ConnectionPhase::Terminated { state };
        let error = state.request_error();
        let waiters = self.credentials.iter_mut().filter_map(|c| c.waiter.take());
        for id in self.queue.drain(..).map(|q| q.id).chain(waiters) {
            out.push(Output::Rejected { id, error });
        }
        out.push(Output::State(state));
    }
}

/// Handles input after the session has ended: rejects requests and ignores everything else.
fn step_after_end(state: State, input: Input, out: &mut Vec<Output>) {
    match input {
        Input::Submit { id, .. } | Input::AddAuth { id, .. } | Input::Close { id } => {
            let error = state.request_error();
            out.push(Output::Rejected { id, error });
        }
        Input::Start
        | Input::Connected
        | Input::Frame(_)
        | Input::Disconnected
        | Input::Timer
        | Input::SwitchServer
        | Input::Abandon => {}
    }
}

/// Checks that the caller may submit this request.
fn check_sendable(request: &Request) -> Result<(), ClientError> {
    match request {
        Request::Ping | Request::Auth(_) | Request::SetWatches(_) => {
            return Err(ClientError::NotARequest);
        }
        Request::Read(_) | Request::Write(_) | Request::Sync { .. } => {}
    }
    if wire::frame_bytes(request) > FRAME_BYTES_MAX {
        return Err(ClientError::TooLarge);
    }
    Ok(())
}

/// The result of a request.
pub type Outcome = Result<(Zxid, Response), ClientError>;
