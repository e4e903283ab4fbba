//! The cached addresses of peers, with which an ensemble survives a DNS outage.

use gamekeeper_core::base::ServerId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// For each peer, the name that was last dialled successfully.
#[derive(Default)]
pub(crate) struct KnownAddresses(Mutex<BTreeMap<ServerId, Resolved>>);

struct Resolved {
    name: Arc<str>,
    /// The address that last worked comes first.
    addrs: Vec<SocketAddr>,
}

impl KnownAddresses {
    pub(super) fn get(&self, peer: ServerId, name: &Arc<str>) -> Vec<SocketAddr> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = all.get(&peer).filter(|known| known.name == *name);
        known.map_or_else(Vec::new, |known| known.addrs.clone())
    }

    pub(crate) fn set(&self, peer: ServerId, name: &Arc<str>, addrs: Vec<SocketAddr>) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let name = name.clone();
        all.insert(peer, Resolved { name, addrs });
    }
}
