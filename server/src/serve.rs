//! Server startup and shutdown: sockets, disk, driver and tasks.

use crate::accept;
use crate::config::HostConfig;
use crate::driver::{Driver, Halted};
use crate::monitor::Monitor;
use crate::port::{Port, PortKind};
use crate::shared::Shared;
use gamekeeper_core::server::Machine;
use gamekeeper_runtime::{Either, Listener, Runtime, race};
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use thiserror::Error;
use tokio::sync::mpsc;
use tracing::info;

/// Capacity of the driver's channels, in batches. Connections are not read while their channel is
/// full.
const QUEUE_MAX: usize = 1024;

/// Retry interval for the data directory lock, ms.
const LOCK_RETRY_MS: u64 = 50;

#[derive(Debug, Error)]
pub enum ServeError {
    #[error("cannot listen on {addr}: {error}")]
    Listen { addr: SocketAddr, error: io::Error },
    #[error("cannot use the data directory {dir}: {error}")]
    Directory { dir: String, error: io::Error },
}

/// Runs a state machine until it halts. When `stop` completes, the state machine is asked to shut
/// down.
///
/// Opens the data directory, the client port and the quorum port (if configured), then runs the
/// state machine. Returns when it has halted and all tasks and sockets are gone, so the same
/// addresses and directory can be reused. Dropping the future acts like a crash of this server; its
/// tasks end by themselves.
///
/// # Errors
/// If a port or the directory cannot be opened. This happens only before the first step.
pub async fn serve<R: Runtime, M: Machine, H: Monitor>(
    runtime: R,
    config: HostConfig,
    machine: M,
    mut monitor: H,
    stop: impl Future<Output = ()>,
) -> Result<Halted, ServeError> {
    let mut stop = pin!(stop);
    let disk = match race(stop.as_mut(), disk(&runtime, &config)).await {
        Either::First(()) => return Ok(Halted { reason: None }),
        Either::Second(disk) => disk?,
    };
    let (client_addr, clients) = listen(&runtime, config.client_addr).await?;
    let links = match config.peer_addr {
        Some(addr) => Some(listen(&runtime, addr).await?),
        None => None,
    };
    monitor.listening(client_addr, links.as_ref().map(|(addr, _)| *addr));

    let (link_events, links_inbox) = mpsc::channel(QUEUE_MAX);
    let (client_events, clients_inbox) = mpsc::channel(QUEUE_MAX);
    let (alive, mut ended) = mpsc::channel(1);
    let shared = Arc::new(Shared {
        runtime,
        config,
        link_events,
        client_events,
        link_log: Mutex::default(),
        peers: Mutex::default(),
        is_recovering: true.into(),
        known_addresses: Default::default(),
        auth_failures: Default::default(),
        spills: Default::default(),
        ports: Mutex::default(),
        _alive: alive,
    });
    let runtime = shared.runtime.clone();
    let clients = Port::new(&shared, clients, PortKind::Clients);
    runtime.spawn("accept-clients", accept::clients(shared.clone(), clients));
    if let Some((_, links)) = links {
        let links = Port::new(&shared, links, PortKind::Quorum);
        runtime.spawn("accept-links", accept::links(shared.clone(), links));
    }

    let mut driver = Driver::new(shared, disk, machine, monitor, links_inbox, clients_inbox);
    let mut stopping = false;
    let halted = poll_fn(|cx| {
        if !stopping && stop.as_mut().poll(cx).is_ready() {
            stopping = true;
            driver.stop();
        }
        driver.poll(cx)
    });
    let halted = halted.await;
    drop(driver);
    let none: Option<Infallible> = ended.recv().await;
    assert!(none.is_none(), "nothing is sent on this channel");
    Ok(halted)
}

/// Opens the data directory. Waits while another server holds its lock, usually one that was just
/// killed.
async fn disk<R: Runtime>(runtime: &R, config: &HostConfig) -> Result<R::Disk, ServeError> {
    let deadline = runtime.now().mono.plus_ms(config.lock_ms_max);
    let mut logged = false;
    loop {
        match runtime.disk(&config.data_dir, config.log_dir.as_deref()) {
            Ok(disk) => return Ok(disk),
            Err(error) => {
                let now = runtime.now().mono;
                if error.kind() != io::ErrorKind::ResourceBusy || now >= deadline {
                    let dir = config.data_dir.clone();
                    return Err(ServeError::Directory { dir, error });
                }
                if !std::mem::replace(&mut logged, true) {
                    info!(%error, "waiting for the data directory lock");
                }
                runtime.sleep_until(now.plus_ms(LOCK_RETRY_MS)).await;
            }
        }
    }
}

async fn listen<R: Runtime>(
    runtime: &R,
    addr: SocketAddr,
) -> Result<(SocketAddr, R::Listener), ServeError> {
    let failed = |error| ServeError::Listen { addr, error };
    let listener = runtime.listen(addr).await.map_err(failed)?;
    Ok((listener.local_addr().map_err(failed)?, listener))
}
