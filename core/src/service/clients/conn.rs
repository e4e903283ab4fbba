//! One client connection: the state of its handshake, its lease and its pending requests.
//!
//! Pings, `auth` and SASL get an immediate reply. All other requests go through the
//! [`RequestQueue`].

use super::request_queue::RequestQueue;
use super::traffic::ConnTraffic;
use crate::base::invariant::{Inconsistency, require};
use crate::base::limits::{Limits, PENDING_REQUEST_BYTES};
use crate::base::memory::{Account, Charge, Use};
use crate::base::{ConnId, Mono, Now, Outbox, Output, SessionId, Zxid};
use crate::service::auth::{Identities, gssapi};
use crate::service::forwarding::RequestId;
use crate::service::lease::SessionLease;
use bytes::Bytes;
use std::net::SocketAddr;

/// The session that a connection owns or has requested.
#[derive(Clone, Copy, Debug)]
pub struct ConnSession {
    pub id: SessionId,
    /// The lease, which includes the negotiated timeout.
    pub lease: SessionLease,
}

#[derive(Debug)]
pub enum ConnectionStage {
    /// The client has sent no connect request, or that request is throttled.
    New,
    /// The connect request waits for a leader or for credit.
    Queued {
        connect: Bytes,
        /// The session that was requested from a previous leader. Its timeout still extends the
        /// deadline of the handshake.
        requested: Option<ConnSession>,
    },
    /// The connection is waiting for the transaction that makes it the owner of its session.
    Handshaking {
        /// The request that was forwarded to the leader.
        id: RequestId,
        /// The connect request, which is handled again after a failover.
        connect: Bytes,
        session: ConnSession,
    },
    Open(ConnSession),
    /// The client has closed its session, or a request was rejected; further requests are ignored.
    Closing(ConnSession),
    /// The client has disconnected. Its writes still take effect.
    Disconnected(ConnSession),
}

#[derive(Debug)]
pub struct Conn {
    pub stage: ConnectionStage,
    pub addr: SocketAddr,
    /// True when the connect request had the read-only field; then the response must have it, too.
    pub read_only_byte: bool,
    pub identities: Identities,
    /// The nonce of the SASL challenge that awaits the client's response.
    pub sasl_nonce: Option<String>,
    /// The Kerberos exchange that awaits the client's next token.
    pub gssapi: Option<Box<dyn gssapi::Exchange>>,
    /// An authentication attempt that waits in the [`Throttle`](super::throttle::Throttle). The
    /// connection is paused meanwhile.
    pub throttled_frame: Option<Bytes>,
    /// When the last frame arrived.
    pub received_at: Mono,
    /// The zxid of the last reply; initially the zxid in the connect request.
    pub seen_zxid: Zxid,
    pub opened_at: Mono,
    pub queue: RequestQueue,
    /// The connection is in the fair queue for forwarding to the leader.
    pub in_fair_queue: bool,
    /// See [`Conn::set_paused`].
    paused: bool,
    /// The capacity in bytes that the deferred read at the front of the queue needs; 0 if that read
    /// waits only for a separate step.
    pub needed_bytes: usize,
    pub account: Account,
    /// See [`Conn::charge_requests`].
    charge: Charge,
    pub traffic: ConnTraffic,
    /// The number of the last step that responded to this connection, and the work that the step
    /// spent on those responses.
    pub served: (u64, usize),
}

impl Conn {
    pub fn new(addr: SocketAddr, now: Now, queue: RequestQueue, account: Account) -> Conn {
        Conn {
            stage: ConnectionStage::New,
            addr,
            read_only_byte: false,
            identities: Identities::of_address(addr.ip()),
            sasl_nonce: None,
            gssapi: None,
            throttled_frame: None,
            received_at: now.mono,
            seen_zxid: Zxid::ZERO,
            opened_at: now.mono,
            queue,
            in_fair_queue: false,
            paused: false,
            needed_bytes: 0,
            charge: account.charge(Use::Requests),
            account,
            traffic: ConnTraffic::new(now),
            served: (0, 0),
        }
    }

    /// Updates the pool after a change of `queue`, `stage` or `throttled_frame`.
    pub fn charge_requests(&mut self) {
        let frames = self
            .connect_request()
            .into_iter()
            .chain(&self.throttled_frame);
        self.charge
            .set(self.queue.memory_bytes() + frames.map(Bytes::len).sum::<usize>());
    }

    /// True if the pool lets this connection add to its pending requests. A short pipeline always may,
    /// so that one client cannot slow down all others.
    pub fn may_pipeline(&self) -> bool {
        self.charge.bytes() == 0 || self.account.may_pipeline()
    }

    /// True once the handshake is complete.
    pub fn has_session(&self) -> bool {
        self.session().is_some()
    }

    /// The session that this connection owns; `None` until the handshake is complete.
    pub fn session(&self) -> Option<&ConnSession> {
        match &self.stage {
            ConnectionStage::New
            | ConnectionStage::Queued { .. }
            | ConnectionStage::Handshaking { .. } => None,
            ConnectionStage::Open(session)
            | ConnectionStage::Closing(session)
            | ConnectionStage::Disconnected(session) => Some(session),
        }
    }

    pub fn session_mut(&mut self) -> Option<&mut ConnSession> {
        match &mut self.stage {
            ConnectionStage::New
            | ConnectionStage::Queued { .. }
            | ConnectionStage::Handshaking { .. } => None,
            ConnectionStage::Open(session)
            | ConnectionStage::Closing(session)
            | ConnectionStage::Disconnected(session) => Some(session),
        }
    }

    /// The session that this connection owns or has requested from a leader.
    pub fn requested_session(&self) -> Option<&ConnSession> {
        match &self.stage {
            ConnectionStage::Queued { requested, .. } => requested.as_ref(),
            ConnectionStage::Handshaking { session, .. } => Some(session),
            _ => self.session(),
        }
    }

    /// The id of the owned or requested session, or else [`SessionId::NONE`].
    pub fn session_id(&self) -> SessionId {
        self.requested_session()
            .map_or(SessionId::NONE, |session| session.id)
    }

    /// The session timeout in ms, once it has been negotiated.
    pub fn timeout_ms(&self) -> Option<u32> {
        self.requested_session()
            .map(|session| session.lease.timeout_ms())
    }

    /// The connect request, until the handshake completes.
    pub fn connect_request(&self) -> Option<&Bytes> {
        match &self.stage {
            ConnectionStage::Queued { connect, .. }
            | ConnectionStage::Handshaking { connect, .. } => Some(connect),
            _ => None,
        }
    }

    pub fn is_open(&self) -> bool {
        matches!(self.stage, ConnectionStage::Open(_))
    }

    pub fn is_disconnected(&self) -> bool {
        matches!(self.stage, ConnectionStage::Disconnected(_))
    }

    /// Makes an open connection ignore further requests.
    pub fn begin_closing(&mut self) {
        if let ConnectionStage::Open(session) = self.stage {
            self.stage = ConnectionStage::Closing(session);
        }
    }

    pub fn is_paused(&self) -> bool {
        self.paused
    }

    /// Pauses or resumes the requests of this connection, and reports a change to the driver.
    pub fn set_paused(&mut self, conn: ConnId, pause: bool, outbox: &mut Outbox) {
        if self.paused != pause {
            self.paused = pause;
            outbox.push(Output::ClientPause { conn, pause });
        }
    }

    /// The size that is charged for the next request to forward to the leader; `None` if there is
    /// none or it is blocked.
    pub fn waits_to_send(&mut self) -> Option<usize> {
        if let ConnectionStage::Queued { connect, .. } = &self.stage {
            return Some(connect.len());
        }
        self.queue.skip_to_next()
    }

    /// Checks the queue, the charge, and the reason for a pause.
    pub(crate) fn check_invariants(
        &self,
        limits: &Limits,
        is_stopping: bool,
    ) -> Result<(), Inconsistency> {
        let queue = &self.queue;
        queue.check_invariants(!self.is_disconnected())?;
        let bytes = queue
            .iter()
            .map(|request| request.bytes + PENDING_REQUEST_BYTES)
            .sum::<usize>()
            + queue.evaluated_bytes()
            + self.connect_request().map_or(0, Bytes::len)
            + self.throttled_frame.as_ref().map_or(0, Bytes::len);
        self.charge
            .check("a connection's requests are charged", bytes)?;
        if !self.has_session() {
            require("only a session has requests", queue.is_empty())?;
        } else if is_stopping || !self.is_open() {
            require("a connection ends with its last request", !queue.is_empty())?;
        }
        let must_pause = self.connect_request().is_some()
            || self.throttled_frame.is_some()
            || is_stopping && self.has_session()
            || queue.len() >= limits.conn_requests
            || queue.bytes() >= limits.conn_bytes;
        require(
            "a connection that can accept no frame is paused",
            self.paused || !must_pause,
        )?;
        // Any request can be the reason, because the pool may have been full when it arrived. Its
        // response resumes the connection.
        require(
            "a paused connection has a reason",
            !self.paused || must_pause || !queue.is_empty(),
        )
    }
}
