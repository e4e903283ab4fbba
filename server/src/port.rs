//! A listening socket that is rebound when a reconfiguration changes this server's `server.N` line.

use crate::peers::{LinkEvent, Shared};
use gamekeeper_core::members::{Member, join_host};
use gamekeeper_runtime::{Accepted, Either, Listener, Runtime, race};
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use tokio::sync::mpsc;
use tracing::{error, info};

/// Delay after a failed accept, ms. If the process is out of file descriptors, an immediate retry
/// would fail too.
const ACCEPT_RETRY_MS: u64 = 50;

#[derive(Clone, Copy, Debug)]
pub(crate) enum PortKind {
    Clients,
    Quorum,
}

pub(crate) struct Port<R: Runtime> {
    listener: R::Listener,
    kind: PortKind,
    own_line: mpsc::UnboundedReceiver<Member>,
    shared: Arc<Shared<R>>,
}

impl<R: Runtime> Port<R> {
    /// `own_line` receives the `server.N` line whenever it changes.
    pub(crate) fn new(
        listener: R::Listener,
        kind: PortKind,
        own_line: mpsc::UnboundedReceiver<Member>,
        shared: Arc<Shared<R>>,
    ) -> Port<R> {
        Port {
            listener,
            kind,
            own_line,
            shared,
        }
    }

    /// Returns the next connection, or `None` once the server's event loop (the driver) has ended.
    pub(crate) async fn accept(&mut self) -> Option<Accepted<R::Read, R::Write>> {
        let shared = self.shared.clone();
        loop {
            let next = race(self.own_line.recv(), self.listener.accept());
            match race(shared.events.closed(), next).await {
                Either::First(()) => return None,
                Either::Second(Either::First(line)) => {
                    let line = line?;
                    if let Err(error) = self.follow(&shared.runtime, &line).await {
                        error!(
                            port = ?self.kind,
                            %line,
                            %error,
                            "cannot listen at the reconfigured address; the old port stays open \
                             and the files are not rewritten"
                        );
                    } else {
                        let _ended = shared.events.send(LinkEvent::PortMoved { line }).await;
                    }
                }
                Either::Second(Either::Second(Ok(accepted))) => return Some(accepted),
                Either::Second(Either::Second(Err(error))) => {
                    let now = shared.runtime.now();
                    shared.link_log().not_accepted(now, &error);
                    let at = now.mono.plus_ms(ACCEPT_RETRY_MS);
                    race(shared.events.closed(), shared.runtime.sleep_until(at)).await;
                }
            }
        }
    }

    /// Rebinds the listener to the address in `line`. Open connections stay open.
    async fn follow(&mut self, runtime: &R, line: &Member) -> io::Result<()> {
        let old = self.listener.local_addr()?;
        // A server without a plaintext port listens only on its TLS port, which does not move.
        let is_secure = line
            .secure_client
            .as_ref()
            .is_some_and(|(_, port)| *port == old.port());
        let new = match (self.kind, &line.client) {
            (PortKind::Quorum, _) if old.ip().is_unspecified() => {
                SocketAddr::new(old.ip(), line.port)
            }
            (PortKind::Quorum, _) => quorum_addr(line),
            (PortKind::Clients, _) if is_secure => old,
            (PortKind::Clients, None) => old,
            (PortKind::Clients, Some((None, port))) => SocketAddr::new(old.ip(), *port),
            (PortKind::Clients, Some((Some(host), port))) => {
                let found = runtime.resolve(&join_host(host, *port)).await?;
                *found.first().ok_or(io::ErrorKind::AddrNotAvailable)?
            }
        };
        let is_covered = old.ip().is_unspecified() && old.port() == new.port();
        if new != old && !is_covered {
            runtime.rebind(&mut self.listener, new).await?;
            info!(port = ?self.kind, %old, %new, "moved a listener");
        }
        Ok(())
    }
}

/// The address to bind for the quorum port of this line. For a host name it is the wildcard
/// address, because the name may resolve differently later.
pub fn quorum_addr(line: &Member) -> SocketAddr {
    let ip = match line.host.as_str() {
        "localhost" => IpAddr::from([127, 0, 0, 1]),
        host => host.parse().unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
    };
    SocketAddr::new(ip, line.port)
}
