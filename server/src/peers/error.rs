//! Why a link to a peer could not be established.

use super::hello::HelloError;
use gamekeeper_core::base::ServerId;
use std::io;
use thiserror::Error;

#[derive(Debug, Error)]
pub(crate) enum LinkError {
    #[error("{0}")]
    Io(io::Error),
    #[error("the peer closed the connection; if it is a member of this ensemble, check its log")]
    Closed,
    #[error("timed out after {0} ms")]
    Timeout(u64),
    #[error("the DNS lookup timed out after {0} ms")]
    LookupTimeout(u64),
    #[error(
        "another process has the peer's last known IP address; waiting for its name to resolve"
    )]
    Unexpected,
    /// The peer's hello was rejected.
    #[error("{0}")]
    Hello(#[from] HelloError),
    #[error("{0}")]
    Auth(#[from] AuthError),
    /// The certificate does not name the peer. It may belong to another server or to a client.
    #[error(
        "the peer's certificate names {named}, but the certificate of server {peer} must name \
         {host} or server.{peer} (ssl.quorum.hostnameVerification=false disables this check)"
    )]
    Certificate {
        peer: ServerId,
        host: String,
        named: String,
    },
}

impl From<io::Error> for LinkError {
    fn from(error: io::Error) -> LinkError {
        match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => LinkError::Closed,
            _ => LinkError::Io(error),
        }
    }
}

impl LinkError {
    /// Whether the error indicates misconfiguration. Timeouts and closed connections are routine.
    pub(crate) fn is_misconfiguration(&self) -> bool {
        match self {
            LinkError::Timeout(_)
            | LinkError::LookupTimeout(_)
            | LinkError::Closed
            | LinkError::Unexpected => false,
            // A TLS error, such as a rejected certificate.
            LinkError::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            LinkError::Hello(_) | LinkError::Auth(_) | LinkError::Certificate { .. } => true,
        }
    }
}

/// Why password authentication failed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum AuthError {
    #[error(
        "server {0} did not authenticate, but this server has quorum.auth.serverRequireSasl=true: \
         set quorum.auth.learnerRequireSasl=true on every server"
    )]
    Required(ServerId),
    #[error(
        "server {0} requires authentication: set quorum.auth.enableSasl=true and \
         quorum.auth.learnerRequireSasl=true on this server"
    )]
    Demanded(ServerId),
    #[error(
        "server {0} does not have quorum.auth.enableSasl=true: set it on every server before \
         quorum.auth.learnerRequireSasl"
    )]
    Disabled(ServerId),
    #[error(
        "authentication of server {0} failed: its QuorumLearner user is not in this server's \
         QuorumServer section"
    )]
    UnknownUser(ServerId),
    #[error(
        "authentication of server {peer} failed: its password for user {user} differs from the one \
         in this server's QuorumServer section"
    )]
    WrongPassword { peer: ServerId, user: String },
    #[error(
        "the peer closed the connection during authentication: check that its QuorumServer section \
         has the user {0} with this server's password"
    )]
    Rejected(String),
    #[error("the peer does not know the password of user {0}: check which host has its address")]
    Impostor(String),
    #[error("too many failed authentications from this address; the login was not checked")]
    Throttled,
}
