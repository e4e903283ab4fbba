//! The metric for the expiry of the server's certificates.

use gamekeeper_tokio::tls::Tls;
use gamekeeper_tokio::{Encrypted, Encryption};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

const NAME: &str = "tls_certificate_expiry_timestamp_seconds";

/// The key stores and trust stores of all ports.
#[derive(Clone, Default)]
pub struct Certificates(Arc<Mutex<Vec<Arc<Tls>>>>);

impl Certificates {
    /// Collects the stores of the client ports and the quorum port.
    pub fn of(encrypted: &Encrypted) -> Certificates {
        let certificates = Certificates::default();
        for (_, port) in encrypted.listen.values().flatten() {
            certificates.add(port);
        }
        certificates
    }

    pub(crate) fn add(&self, port: &Encryption) {
        if let Encryption::Tls(tls) | Encryption::Both(tls) = port {
            let mut ports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            ports.push(Arc::clone(tls));
        }
    }

    /// Formats one series for each store. Blocks while it reads the stores' files.
    pub(crate) fn prometheus(&self) -> String {
        let ports = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut stores = BTreeMap::new();
        for expiry in ports.iter().flat_map(|tls| tls.expiries()) {
            let earliest = stores.entry(expiry.store).or_insert(u64::MAX);
            *earliest = expiry.unix_seconds.min(*earliest);
        }
        let mut out =
            format!("# HELP {NAME} when a key store or trust store expires\n# TYPE {NAME} gauge\n");
        for (path, seconds) in stores {
            let label = path.to_string_lossy().replace(['\\', '"', '\n'], "_");
            out += &format!("{NAME}{{store=\"{label}\"}} {seconds}\n");
        }
        out
    }
}
