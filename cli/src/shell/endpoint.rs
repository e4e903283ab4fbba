//! Connects to the hosts of a connect string.
//!
//! As in ZooKeeper's `StaticHostProvider`, the hosts are tried in random order, and every attempt
//! resolves its host again and picks a random address. In addition, an address is not picked again
//! until the host's other addresses have been tried.

use crate::hosts::Host;
use gamekeeper_client::{Address, Dial};
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::tls::Tls;
use gamekeeper_tokio::{Encrypted, TokioRuntime};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A host that a session can connect to. Clones share their state.
#[derive(Clone, Debug)]
pub struct Endpoint {
    host: Host,
    tls: Option<Arc<Tls>>,
    round: Arc<Mutex<Round>>,
}

/// One pass over the addresses of a host, in which each address is tried once.
#[derive(Debug, Default)]
struct Round {
    tried: BTreeSet<SocketAddr>,
    /// Whether a round has ended since [`Endpoint::forget_attempts`].
    has_ended: bool,
}

impl Round {
    /// Picks one of the host's current addresses.
    fn pick(&mut self, addresses: &[SocketAddr]) -> SocketAddr {
        let is_untried = |addr: &&SocketAddr| !self.tried.contains(addr);
        let mut untried: BTreeSet<&SocketAddr> = addresses.iter().filter(is_untried).collect();
        if untried.is_empty() {
            untried.extend(addresses);
        }
        let random = RandomState::new();
        let picked = untried.iter().min_by_key(|addr| random.hash_one(addr));
        let picked = **picked.expect("a resolved host has an address");
        self.tried.insert(picked);
        if untried.len() == 1 {
            self.tried.clear();
            self.has_ended = true;
        }
        picked
    }
}

impl Endpoint {
    /// Returns the endpoints of these hosts, in random order.
    pub fn shuffled(hosts: Vec<Host>, tls: Option<Arc<Tls>>) -> Vec<Endpoint> {
        let endpoint = |host| Endpoint {
            host,
            tls: tls.clone(),
            round: Arc::default(),
        };
        let mut endpoints: Vec<Endpoint> = hosts.into_iter().map(endpoint).collect();
        let random = RandomState::new();
        endpoints.sort_by_key(|one| random.hash_one((&one.host.name, one.host.port)));
        endpoints
    }

    /// Returns whether every address has been tried since [`Endpoint::forget_attempts`].
    pub fn is_exhausted(&self) -> bool {
        self.round().has_ended
    }

    pub fn forget_attempts(&self) {
        *self.round() = Round::default();
    }

    fn round(&self) -> MutexGuard<'_, Round> {
        self.round.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Address<TokioRuntime> for Endpoint {
    fn dial(&self, _: &TokioRuntime) -> Dial<TokioRuntime> {
        let endpoint = self.clone();
        // Mark the round as ended until the lookup succeeds, because the host has no further
        // address to try if the lookup fails or times out.
        let had_ended = std::mem::replace(&mut self.round().has_ended, true);
        Box::pin(async move {
            let addresses = endpoint.host.resolve().await?;
            endpoint.round().has_ended = had_ended;
            let addr = endpoint.round().pick(&addresses);
            let runtime = TokioRuntime::with_tls(Encrypted {
                connect: endpoint.tls,
                hosts: [(addr, endpoint.host.name)].into(),
                ..Encrypted::default()
            });
            runtime.connect(addr).await
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_tries_each_current_address_once() {
        let addr = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let all: Vec<SocketAddr> = (1..=9).map(addr).collect();
        let mut round = Round::default();
        let mut picked: Vec<SocketAddr> = (0..8).map(|_| round.pick(&all)).collect();
        assert!(!round.has_ended);
        picked.push(round.pick(&all));
        picked.sort_unstable();
        assert_eq!((&picked, round.has_ended), (&all, true));
        // DNS changes: the name first resolves only to the address just tried, then to a new one.
        let last = round.pick(&all);
        assert_eq!(round.pick(&[last]), last);
        assert_eq!(round.pick(&[addr(10)]), addr(10));
    }
}
