//! An address for a server that starts later.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};

/// Returns an unused address, a different one on each call. The port is below the ephemeral range,
/// so no outgoing connection can take it before the server binds it.
#[allow(clippy::disallowed_types, reason = "it probes the real network")]
pub fn free_addr() -> SocketAddr {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    loop {
        let n = std::process::id() * 100 + GIVEN.fetch_add(1, Ordering::Relaxed);
        let addr = SocketAddr::from(([127, 0, 0, 1], 10_000 + (n % 20_000) as u16));
        // Test the port by connecting, not by binding. A child process that another thread is
        // spawning could inherit the listener and keep the port in use.
        if std::net::TcpStream::connect(addr).is_err() {
            return addr;
        }
    }
}
