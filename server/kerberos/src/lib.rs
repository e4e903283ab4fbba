//! The server side of SASL GSSAPI (RFC 4752) with Kerberos 5 (RFC 4120, RFC 4121).
//!
//! An acceptor never contacts the KDC: it decrypts the client's ticket with a key from the keytab.
//! This crate performs no I/O and reads no clock, because the caller supplies the keytab, the time
//! and a random seed.
//!
//! ```text
//! client                                     server
//!   AP-REQ: ticket and authenticator    ──▶
//!                                       ◀──  AP-REP with a new subkey   ┐ only with mutual
//!   empty token                         ──▶                             ┘ authentication
//!                                       ◀──  wrap token: no security layer is offered
//!   wrap token: no layer is chosen      ──▶
//! ```
//!
//! Invariants:
//!
//! * The client's identity comes from the encrypted part of the ticket only, and is granted only
//!   after the client's last token.
//! * For each token, the acceptor tries only a few keys, and decrypts at most [`TOKEN_BYTES_MAX`]
//!   bytes with each key. Until a token has been authenticated, the acceptor changes no shared
//!   state, such as the replay cache, and does not match the token's principal names against the
//!   regular expressions of the mapping rules.

mod acceptor;
mod crypto;
mod keytab;
mod messages;
mod names;
mod rejection;
mod replay;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod wrap;

pub use acceptor::{Acceptor, Exchange, Settings, Step, TOKEN_BYTES_MAX};
pub use keytab::{Keytab, KeytabError};
pub use names::{Mapping, Principal, RuleError, Rules};
pub use rejection::{Reason, Rejection};
