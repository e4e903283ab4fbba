//! Server startup and shutdown: sockets, disk, driver and tasks.

use crate::clients::{Clients, Thresholds};
use crate::config::HostConfig;
use crate::driver::{Driver, Halted};
use crate::monitor::Monitor;
use crate::port::{Port, PortKind};
use crate::{accept, clients, peers};
use gamekeeper_core::server::Machine;
use gamekeeper_runtime::{Either, Listener, Runtime, race};
use std::convert::Infallible;
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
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
/// Opens the data directory and the quorum port (if configured), then runs the state machine, which
/// decides when the client port opens. Returns when it has halted and all tasks and sockets are
/// gone, so the same addresses and directory can be reused. Dropping the future acts like a crash of
/// this server; its tasks end by themselves.
///
/// # Errors
/// If a port or the directory cannot be opened. Only the client port can fail after the first step,
/// which ends the state machine as a crash would.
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
    let links = match config.peer_addr {
        Some(addr) => Some(listen(&runtime, addr).await?),
        None => None,
    };
    let peer_addr = links.as_ref().map(|(addr, _)| *addr);
    monitor.starting();

    let (link_events, links_inbox) = mpsc::channel(QUEUE_MAX);
    let (client_events, clients_inbox) = mpsc::channel(QUEUE_MAX);
    let (alive, mut ended) = mpsc::channel(1);
    let memory = machine.memory();
    let limits = Arc::new(Thresholds::new(&memory, &config));
    let clients = Arc::new(clients::Shared {
        runtime: runtime.clone(),
        config: config.clone(),
        events: client_events,
        memory: memory.clone(),
        limits: limits.clone(),
        _alive: alive.clone(),
    });
    let peers = Arc::new(peers::Shared {
        runtime: runtime.clone(),
        config,
        events: link_events,
        link_log: Mutex::default(),
        peers: Mutex::default(),
        identity: Mutex::default(),
        is_recovering: true.into(),
        known_addresses: Default::default(),
        auth_failures: Default::default(),
        _alive: alive,
    });
    let mut driver = Driver::new(
        peers.clone(),
        Clients::new(memory, limits),
        disk,
        machine,
        monitor,
        links_inbox,
        clients_inbox,
    );
    // A reconfiguration may move the client port before it is open.
    let own_line = driver.watch_own_line();
    if let Some((_, mut listener)) = links {
        listener.configure_for_links();
        let port = Port::new(
            listener,
            PortKind::Quorum,
            driver.watch_own_line(),
            peers.clone(),
        );
        runtime.spawn("accept-links", accept::links(peers.clone(), port));
    }

    let mut stopping = false;
    let mut poll = |driver: &mut Driver<R, M, H>, cx: &mut Context<'_>| {
        if !stopping && stop.as_mut().poll(cx).is_ready() {
            stopping = true;
            driver.stop();
        }
        driver.poll(cx)
    };
    let run = async {
        let halted_early = poll_fn(|cx| match poll(&mut driver, cx) {
            Poll::Pending if driver.wants_client_port => Poll::Ready(None),
            polled => polled.map(Some),
        });
        if let Some(halted) = halted_early.await {
            return Ok(halted);
        }
        let (client_addr, listener) = listen(&runtime, clients.config.client_addr).await?;
        driver.monitor.listening(client_addr, peer_addr);
        let port = Port::new(listener, PortKind::Clients, own_line, peers.clone());
        runtime.spawn("accept-clients", accept::clients(clients.clone(), port));
        Ok(poll_fn(|cx| poll(&mut driver, cx)).await)
    };
    let result = run.await;
    drop(peers);
    // The links end first, so that no slow client delays the failover.
    let closing = driver.into_closing();
    drop(clients);
    closing.drain(&runtime).await;
    let none: Option<Infallible> = ended.recv().await;
    assert!(none.is_none(), "nothing is sent on this channel");
    result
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
