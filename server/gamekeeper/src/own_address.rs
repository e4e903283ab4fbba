//! Keeps a cloned machine from starting in place of the original.
//!
//! A clone has the data and the `zoo.cfg` of the original, so it could vote a second time. Only its
//! IP address differs. A server therefore does not start while the host name in its own `server.N`
//! line resolves only to other machines. It waits instead of exiting, because DNS may still return
//! the previous address of a machine that has moved.
//!
//! While the name does not resolve, its last known address decides. That address is stored with the
//! data, so that the original can restart during a DNS outage and a clone cannot.

use crate::notify_systemd;
use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_directory::names::OWN_ADDRESS;
use std::fs;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;
use tempfile::NamedTempFile;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Waits while the server's own name belongs to another machine, and reports the reason in
/// `obstacle` meanwhile. Returns the name's local address, if one is known.
pub async fn wait_until_local(
    cfg: &ZooCfg,
    lookup_timeout: Duration,
    obstacle: &watch::Sender<Option<String>>,
) -> Option<SocketAddr> {
    let name = cfg.own_name()?;
    let mut addrs = Vec::from_iter(load(cfg, name));
    loop {
        if let Ok(Ok(found)) = timeout(lookup_timeout, lookup_host((name, 0))).await {
            addrs = found.collect();
        }
        let local = addrs.iter().find(|addr| TcpListener::bind(addr).is_ok());
        let (None, Some(other)) = (local, addrs.iter().min()) else {
            obstacle.send_replace(None);
            return local.copied();
        };
        let reason = format!(
            "{name}, the host of server.{}, last resolved to {}, which is not an address of this machine. If \
             this machine is a clone, stop it. If the server has moved, correct DNS or wait for the DNS cache to \
             expire; while DNS is down, delete gamekeeper/{OWN_ADDRESS} from dataDir and restart. Behind \
             NAT or a proxy, set quorumListenOnAllIPs=true",
            cfg.me,
            other.ip()
        );
        if obstacle.borrow().as_ref() != Some(&reason) {
            warn!(%reason, "waiting to start");
            obstacle.send_replace(Some(reason));
            notify_systemd();
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn load(cfg: &ZooCfg, name: &str) -> Option<SocketAddr> {
    let text = fs::read_to_string(own_dir(&cfg.data_dir).join(OWN_ADDRESS)).ok()?;
    let addr = text.strip_prefix(name)?.strip_prefix(' ')?;
    addr.trim_end().parse().ok()
}

/// Stores the result of [`wait_until_local`]. The caller holds the lock of the data directory.
pub fn save(cfg: &ZooCfg, addr: SocketAddr) -> io::Result<()> {
    if let Some(name) = cfg.own_name().filter(|name| load(cfg, name) != Some(addr)) {
        let dir = own_dir(&cfg.data_dir);
        let mut file = NamedTempFile::new_in(&dir)?;
        writeln!(file, "{name} {addr}")?;
        file.as_file().sync_all()?;
        file.persist(dir.join(OWN_ADDRESS))?;
    }
    Ok(())
}
