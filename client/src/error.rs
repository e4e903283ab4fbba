//! Why a request failed, and what the caller can conclude.

use gamekeeper_protocol::ErrorCode;
use thiserror::Error;

/// Why a request failed.
///
/// | variant | did it take effect? |
/// |---|---|
/// | `Server` | no: the server rejected it |
/// | `ConnectionLoss` | **unknown**: it was sent, but the response never arrived |
/// | all others | no: it was never sent |
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ClientError {
    /// The server rejected the request, so nothing changed.
    #[error("the server returned {0:?}")]
    Server(ErrorCode),
    /// The request was sent, but the connection was lost before the response arrived. The client
    /// never resends it, because a write may have taken effect (see Jepsen's analysis of jetcd
    /// 0.8.2).
    #[error("connection lost before the response arrived; the outcome is unknown")]
    ConnectionLoss,
    /// There was no connection for a whole session timeout.
    #[error("request not sent: no connection within the session timeout")]
    NotSent,
    /// The request is larger than any server accepts.
    #[error("request not sent: it exceeds the maximum frame size")]
    TooLarge,
    /// Pings, auth packets and setWatches are sent by the session itself and cannot be submitted.
    #[error("request not sent: ping, auth and setWatches cannot be submitted directly")]
    NotARequest,
    /// The session already has the maximum number of credentials.
    #[error("credential not sent: the session has too many credentials")]
    TooManyCredentials,
    /// The ensemble has ended the session, which deletes its ephemeral nodes. Open a new session.
    #[error("the session has expired")]
    SessionExpired,
    /// A server has rejected one of the session's credentials, so the client has stopped.
    #[error("authentication failed")]
    AuthFailed,
    /// The client has closed the session.
    #[error("the session is closed")]
    Closed,
}
