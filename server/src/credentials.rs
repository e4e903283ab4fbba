//! The secrets with which servers authenticate each other (`peers/auth.rs`).

use gamekeeper_core::base::Now;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A nonce, a hash, a proof or a key.
pub(crate) type Block = [u8; 32];

/// A user name and the key that is derived from its password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    pub user: String,
    pub key: [u8; 32],
}

/// Omits the key.
impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Login").field(&self.user).finish()
    }
}

/// The settings of a server that has `quorum.auth.enableSasl`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerAuth {
    /// The logins that this server accepts, by the hash of the user name.
    pub(crate) accepted: BTreeMap<Block, Login>,
    /// The login with which this server dials; `None` without `quorum.auth.learnerRequireSasl`.
    pub login: Option<Login>,
    /// `quorum.auth.serverRequireSasl`: a peer that dials this server must authenticate.
    pub is_required: bool,
    pub(crate) nonces: Nonces,
}

impl PeerAuth {
    /// Creates the settings for the first step of a rolling switch to passwords: the server accepts
    /// these logins, but dials without a password and does not require one from its peers. `seed`
    /// must be secret, random and different in every process.
    pub fn new(accepted: impl IntoIterator<Item = Login>, seed: [u8; 32]) -> PeerAuth {
        let by_hash = |login: Login| (hash_of(&login.user), login);
        PeerAuth {
            accepted: accepted.into_iter().map(by_hash).collect(),
            login: None,
            is_required: false,
            nonces: Nonces {
                seed,
                count: Arc::default(),
            },
        }
    }
}

/// Generates unpredictable nonces. Clones share the counter, so they never repeat a nonce.
#[derive(Clone)]
pub(crate) struct Nonces {
    seed: Block,
    count: Arc<AtomicU64>,
}

impl Nonces {
    /// Generates a nonce. The time is mixed in, so that nonces differ even if the process is
    /// resumed twice from one VM snapshot.
    pub(crate) fn generate(&self, now: Now) -> Block {
        let mut mac = keyed(&self.seed);
        mac.update(&self.count.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        mac.update(&now.mono.0.to_be_bytes());
        mac.update(&now.wall_ms.to_be_bytes());
        mac.finalize().into_bytes().into()
    }
}

impl PartialEq for Nonces {
    fn eq(&self, other: &Nonces) -> bool {
        self.seed == other.seed
    }
}

impl Eq for Nonces {}

impl fmt::Debug for Nonces {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Nonces")
    }
}

pub(crate) fn keyed(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC accepts a key of any length")
}

pub(crate) fn hash_of(user: &str) -> Block {
    Sha256::digest(user).into()
}
