//! Logs the failures of links, without repeating them.

use super::error::LinkError;
use crate::log::{RateLimiter, printable};
use gamekeeper_core::base::{Limit, Now, Offender, ServerId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use tracing::{debug, info, warn};

/// Maximum number of distinct connection errors logged per unreachable peer.
const FAILURES_MAX: usize = 10;

/// Logs connection failures between peers.
#[derive(Debug, Default)]
pub(crate) struct LinkLog {
    rejected: RateLimiter,
    /// The errors logged for each peer since the last successful connection to it.
    failed: BTreeMap<ServerId, BTreeSet<String>>,
}

impl LinkLog {
    /// Logs a rejected peer connection. Rate-limited, because any host can trigger it.
    pub(crate) fn rejected(&mut self, now: Now, addr: SocketAddr, reason: &dyn Display) {
        if self.rejected.allow(now, "rejected_peer") {
            warn!(%addr, reason = %printable(reason), "rejected a peer connection");
        }
    }

    /// Counts and logs a connection that was closed because too many are open.
    pub(crate) fn too_many(&mut self, now: Now, addr: SocketAddr) {
        self.rejected
            .exceeded(now, Limit::PeerConnections, Offender::Address(addr));
    }

    /// Logs an invalid frame or record. Rate-limited, because the peer can reconnect and repeat it.
    pub(crate) fn invalid(&mut self, now: Now, peer: ServerId, error: &dyn Display) {
        if self.rejected.allow(now, "invalid_peer_data") {
            warn!(%peer, %error, "closed a peer link after invalid data");
        }
    }

    /// Logs a failed `accept`. Rate-limited, because the usual cause, running out of file
    /// descriptors, persists.
    pub(crate) fn not_accepted(&mut self, now: Now, error: &io::Error) {
        if self.rejected.allow(now, "accept_failed") {
            warn!(%error, "cannot accept a connection");
        }
    }

    /// Logs a failed connection to a peer. Repeats of the same error are logged at `debug`.
    pub(crate) fn failed(&mut self, peer: ServerId, addr: &str, error: &LinkError) {
        let text = format!("{addr}: {error}");
        match (self.is_new(peer, &text), error.is_misconfiguration()) {
            (false, _) => debug!(%peer, %addr, %error, "cannot connect to a peer"),
            (true, false) => info!(%peer, %addr, %error, "cannot connect to a peer"),
            (true, true) => warn!(%peer, %addr, %error, "cannot connect to a peer"),
        }
    }

    fn is_new(&mut self, server: ServerId, text: &str) -> bool {
        let logged = self.failed.entry(server).or_default();
        logged.len() < FAILURES_MAX && logged.insert(text.to_string())
    }

    pub(crate) fn connected(&mut self, server: ServerId) {
        self.failed.remove(&server);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_error_is_logged_once_until_a_connection_succeeds() {
        let mut log = LinkLog::default();
        let one = ServerId(1);
        let two = ServerId(2);
        assert!(log.is_new(one, "reset") && log.is_new(two, "reset"));
        assert!(log.is_new(one, "timed out") && !log.is_new(one, "reset"));
        log.connected(one);
        assert!(log.is_new(one, "reset") && !log.is_new(two, "reset"));
        let new = (0..100).filter(|n| log.is_new(one, &n.to_string()));
        assert_eq!(new.count(), FAILURES_MAX - 1);
    }
}
