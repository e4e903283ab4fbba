//! Inputs and outputs of a [`ClientSession`](super::ClientSession).

use super::WatchLists;
use crate::error::ClientError;
use bytes::Bytes;
use gamekeeper_protocol::ids::{SessionId, Xid, Zxid};
use gamekeeper_protocol::{ErrorCode, Request, Response, WatcherEvent};
use std::net::SocketAddr;
use std::sync::Arc;

/// The servers and timeouts of a session.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClientConfig<A = SocketAddr> {
    /// The servers, in the order in which they are tried. Shuffle the list, because otherwise all
    /// clients connect to the first server.
    pub servers: Vec<A>,
    /// The requested session timeout, in ms.
    pub timeout_ms: u32,
    /// Backoff after every server has been tried without success, in ms.
    pub backoff_ms: u32,
    /// Allows connecting to a read-only server that has lost contact with the quorum.
    pub read_only: bool,
}

impl ClientConfig {
    /// Creates the configuration of a read-write session with a backoff of 100 ms.
    pub fn new(servers: Vec<SocketAddr>, timeout_ms: u32) -> ClientConfig {
        ClientConfig {
            servers,
            timeout_ms,
            backoff_ms: 100,
            read_only: false,
        }
    }
}

impl<A> ClientConfig<A> {
    /// Returns the settings for the state machine, which identifies a server only by its index.
    pub(crate) fn without_addresses(&self) -> ClientConfig<()> {
        ClientConfig {
            servers: vec![(); self.servers.len()],
            timeout_ms: self.timeout_ms,
            backoff_ms: self.backoff_ms,
            read_only: self.read_only,
        }
    }
}

/// Identifies a request to its caller; never sent to the server.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct RequestId(pub u64);

/// A command of the application, or an event of the connection or the timer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Input {
    /// Start connecting. Must be passed only once.
    Start,
    /// Send a request, or queue it until there is a connection.
    Submit {
        /// Returned with the result.
        id: RequestId,
        /// Sent at most once, even if the connection fails.
        request: Request,
    },
    /// Add a credential to this and every later connection.
    AddAuth {
        /// Returned with the first [`Output::AuthReply`] for this credential.
        id: RequestId,
        /// The authentication provider, such as `digest`.
        scheme: String,
        /// The credential in the scheme's format, such as `user:password`.
        secret: Bytes,
    },
    /// The connection that [`Output::Connect`] requested is open.
    Connected,
    /// A frame from the server, without its length prefix.
    Frame(Bytes),
    /// The connection has ended, or could not be opened.
    Disconnected,
    /// The deadline has passed. Passing this early is harmless.
    Timer,
    /// Close the session at the server.
    Close {
        /// Returned with the result.
        id: RequestId,
    },
    /// Move the session to the next server. Without a connection nothing happens.
    SwitchServer,
    /// Stop the client without closing the session, which is left to expire on the server.
    Abandon,
}

/// An action to execute or an event to report. Outputs are emitted in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Output {
    /// Connect to a server, then pass [`Input::Connected`] or [`Input::Disconnected`].
    Connect {
        /// The server's index.
        server: usize,
    },
    /// Send bytes; they include the frame's length.
    Send {
        /// The bytes to write to the connection, unchanged.
        frame: Bytes,
        /// The frame's content, so that a tap need not decode it.
        what: Sent,
    },
    /// Close the connection, or abort the connection attempt. Also emitted when the connection has
    /// already failed.
    Drop {
        /// The server's index in [`ClientConfig::servers`].
        server: usize,
        /// The cause, for logs and histories.
        reason: Reason,
    },
    /// The server replied to a request.
    Reply {
        /// The id that the caller chose for the request.
        id: RequestId,
        /// The request's number on the wire, as in [`Sent::Request`].
        xid: Xid,
        /// The zxid in the reply header.
        zxid: Zxid,
        /// The original request, so that a tap need not remember it.
        request: Arc<Request>,
        /// The decoded body, or the error code in the reply header.
        result: Result<Response, ErrorCode>,
    },
    /// A request was sent but will get no reply, so it is unknown whether it took effect.
    Lost {
        /// The id that the caller chose for the request.
        id: RequestId,
        /// The request's number on the wire, as in [`Sent::Request`].
        xid: Xid,
    },
    /// A request was never sent and will not be.
    Rejected {
        /// The id that the caller chose for the request.
        id: RequestId,
        /// Why the request could not be sent.
        error: ClientError,
    },
    /// The server replied to an auth packet.
    AuthReply {
        /// The waiting caller; `None` if it already got its reply on an earlier connection.
        id: Option<RequestId>,
        /// `None` if the credential was accepted.
        error: Option<ErrorCode>,
    },
    /// The server replied to the oldest pending setWatches frame.
    SetWatchesReply {
        /// The zxid in the reply header.
        zxid: Zxid,
    },
    /// The server replied to the oldest pending ping.
    PingReply {
        /// The zxid in the reply header.
        zxid: Zxid,
    },
    /// A watch has fired.
    Event(ReceivedEvent),
    /// The session has entered this state.
    State(State),
}

/// What a sent frame contains.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Sent {
    /// The first frame of a connection, which creates or resumes the session.
    Connect {
        /// `NONE` for a new session.
        session: SessionId,
        /// The server accepts the session only if it has applied this zxid.
        last_zxid_seen: Zxid,
    },
    /// A request of the application. It ends with [`Output::Reply`] or [`Output::Lost`].
    Request {
        /// The number that the server repeats in its reply.
        xid: Xid,
        /// The request before it was encoded.
        request: Arc<Request>,
    },
    /// Restores the session's watches on a new connection.
    SetWatches {
        /// The greatest zxid the client has seen.
        relative: Zxid,
        /// The watches in this frame. Many watches are split over several frames.
        lists: WatchLists,
    },
    /// A credential, which is sent again on every connection.
    Auth {
        /// The authentication provider, such as `digest`.
        scheme: String,
        /// The credential in plain text. A tap should not log it.
        secret: Bytes,
    },
    /// A heartbeat, which keeps an idle session alive.
    Ping,
}

/// Why a connection was closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The connection failed or could not be opened. A server also closes the connection if it lags
    /// behind this session or is not currently serving.
    Broken,
    /// The caller moved the session to another server.
    Switched,
    /// The connection or the connect response took too long.
    ConnectTimeout,
    /// Nothing arrived for two thirds of the session timeout.
    ReadTimeout,
    /// A frame could not be decoded.
    Malformed,
    /// A reply that did not belong to the oldest request.
    OutOfOrder,
    /// The server reported that the session no longer exists.
    Expired,
    /// The server rejected a credential.
    AuthFailed,
    /// The caller closed or abandoned the session.
    Closed,
}

/// A watch event with its zxid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReceivedEvent {
    /// The zxid of the triggering transaction, or -1 if the server does not send it.
    pub zxid: i64,
    /// The kind of change and the node's path. It does not include the new data.
    pub event: WatcherEvent,
}

/// The state of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum State {
    /// Connecting for the first time.
    Connecting,
    /// A server has accepted the session on the current connection.
    Connected {
        /// The server's index.
        server: usize,
        /// The id that the ensemble assigned, which is the owner of the session's ephemeral nodes.
        session: SessionId,
        /// The negotiated session timeout, which may differ from the requested one.
        timeout_ms: u64,
        /// False for a new session.
        reattached: bool,
    },
    /// The connection was lost, but the session may be alive. The client is trying another server.
    Disconnected,
    /// Final: the session has expired.
    Expired,
    /// Final: a credential was rejected. The session itself still exists.
    AuthFailed,
    /// Final: closed or abandoned by the client.
    Closed,
}

impl State {
    /// True for the three final states.
    pub fn is_over(self) -> bool {
        match self {
            State::Connecting | State::Connected { .. } | State::Disconnected => false,
            State::Expired | State::AuthFailed | State::Closed => true,
        }
    }

    /// The error for a request that cannot be sent because the session has ended in this state.
    pub(crate) fn request_error(self) -> ClientError {
        match self {
            State::Expired => ClientError::SessionExpired,
            State::AuthFailed => ClientError::AuthFailed,
            State::Connecting | State::Connected { .. } | State::Disconnected | State::Closed => {
                ClientError::Closed
            }
        }
    }
}
