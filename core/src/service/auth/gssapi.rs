//! The interface to SASL's mechanism GSSAPI (Kerberos), which the binary supplies.
//!
//! The implementation owns the keys and the replay cache, so `core` and the simulator do not depend
//! on Kerberos. It runs within a step, and therefore must not block, perform I/O or read a clock,
//! and must bound its work for each token.

use bytes::Bytes;
use std::fmt::Debug;
use std::sync::Arc;

pub trait Acceptor: Send + Sync {
    /// Begins the authentication of one client.
    fn begin(&self) -> Box<dyn Exchange>;
}

pub trait Exchange: Debug + Send + Sync {
    /// Handles the client's next token at the Unix time `wall_ms`.
    fn step(&mut self, token: &[u8], wall_ms: i64) -> Result<Step, Rejection>;
}

/// The result of an accepted token.
#[derive(Debug)]
pub enum Step {
    /// The exchange continues with this token for the client.
    Challenge(Bytes),
    /// The client has authenticated, and has this id in the scheme `sasl`.
    Authenticated(String),
}

#[derive(Debug)]
pub struct Rejection {
    /// The class of the failure, as a phrase for the log.
    pub reason: &'static str,
    pub detail: String,
    /// True if a later attempt can succeed. The server then closes the connection without a reply,
    /// because clients treat AuthFailed as final.
    pub is_transient: bool,
}

/// An acceptor that can be stored in the configuration. Two values are equal only if one is a clone
/// of the other.
#[derive(Clone)]
pub struct SharedAcceptor(pub Arc<dyn Acceptor>);

impl PartialEq for SharedAcceptor {
    fn eq(&self, other: &SharedAcceptor) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SharedAcceptor {}
