//! Accepts connections from clients and servers, and reads from them.
//!
//! Only `accept` itself waits without a limit. Every task ends when the driver does, because its
//! channel is closed then.

use crate::client_slots::ClientSlots;
use crate::dial::{check_certificate, within};
use crate::hello::{HELLO_BYTES, Hello, LinkError};
use crate::log::Repeated;
use crate::pending_links::PendingLinks;
use crate::port::Port;
use crate::read_control::permit;
use crate::reader::{read_client, read_link};
use crate::shared::{IoEvent, Shared};
use gamekeeper_core::base::{ConnId, LinkId, ServerId};
use gamekeeper_core::replication::zab::LinkKind;
use gamekeeper_runtime::{Either, Runtime, race};
use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{Semaphore, oneshot};
use tracing::debug;

/// Clients that were refused because of a limit. The process is one server.
pub static CONNECTIONS_REJECTED: AtomicU64 = AtomicU64::new(0);

/// Accepts clients until the driver has ended.
pub(crate) async fn clients<R: Runtime>(shared: Arc<Shared<R>>, mut port: Port<R>) {
    let mut slots = ClientSlots::default();
    let mut repeated = Repeated::default();
    let mut accepted = 0;
    while let Some((read, write, addr)) = port.accept(&shared).await {
        let slot = match slots.take(addr.ip(), &shared.config) {
            Ok(slot) => slot,
            Err(reason) => {
                repeated.refused(shared.runtime.now(), addr, &reason);
                CONNECTIONS_REJECTED.fetch_add(1, Ordering::Relaxed);
                continue;
            }
        };
        accepted += 1;
        let conn = ConnId(accepted);
        let (control, permit) = permit();
        let opened = IoEvent::ClientOpened {
            conn,
            addr,
            write,
            control,
            slot: slot.clone(),
        };
        if shared.client_events.send(opened).await.is_err() {
            return;
        }
        let reader = read_client(shared.clone(), read, permit, conn, slot);
        shared.runtime.spawn("client", reader);
    }
}

/// Accepts other servers until the driver has ended.
pub(crate) async fn links<R: Runtime>(shared: Arc<Shared<R>>, mut port: Port<R>) {
    let free_slots = Arc::new(Semaphore::new(shared.config.links_accepted_max));
    let mut pending = PendingLinks::default();
    let mut accepted = 0;
    while let Some((read, write, addr)) = port.accept(&shared).await {
        accepted += 1;
        let link = LinkId(accepted);
        assert!(!link.is_dialled(), "accepted links have their own numbers");
        pending.resolve_members(&shared);
        let closed = pending.add(addr.ip());
        let slots = free_slots.clone();
        let task = introduce(shared.clone(), link, read, write, addr, closed, slots);
        shared.runtime.spawn("link", task);
    }
}

/// Handles an accepted link: reads its hello, answers it, then reads messages until the link ends.
async fn introduce<R: Runtime>(
    shared: Arc<Shared<R>>,
    link: LinkId,
    mut read: R::Read,
    mut write: R::Write,
    addr: SocketAddr,
    closed: oneshot::Receiver<Infallible>,
    free_slots: Arc<Semaphore>,
) {
    let refused = |error: &dyn Display| {
        let now = shared.runtime.now();
        shared.link_log().refused(now, addr, error);
    };
    let (peer, kind) = {
        let greeted = within(
            &shared.runtime,
            shared.config.hello_ms_max,
            greet(&shared, &mut read, &mut write),
        );
        // All are closed when the driver has ended.
        match race(closed, greeted).await {
            Either::First(_) => return,
            Either::Second(Ok(introduced)) => introduced,
            // A port scan or a health check.
            Either::Second(Err(error)) if !error.is_mistake() => {
                debug!("a connection to the port for servers from {addr} ended: {error}");
                return;
            }
            Either::Second(Err(error)) => return refused(&error),
        }
    };
    let Ok(_slot) = free_slots.try_acquire() else {
        return refused(&"too many are open");
    };
    let (control, permit) = permit();
    let up = IoEvent::LinkUp {
        link,
        peer,
        kind,
        source: Some(addr.ip().to_canonical()),
        write,
        control: Some(control),
    };
    if shared.link_events.send(up).await.is_ok() {
        read_link(&shared, read, permit, link, peer).await;
    }
}

async fn greet<R: Runtime>(
    shared: &Shared<R>,
    read: &mut R::Read,
    write: &mut R::Write,
) -> Result<(ServerId, LinkKind), LinkError> {
    let config = &shared.config;
    let mut bytes = [0; HELLO_BYTES];
    read.read_exact(&mut bytes).await?;
    let hello = Hello::decode(&bytes)?;
    hello.check_dialled(config.me)?;
    let addresses = shared.peers().get(&hello.from).cloned();
    check_certificate::<R>(write, hello.from, &addresses.unwrap_or_default())?;
    write.write_all(&hello.answer().encode()).await?;
    write.flush().await?;
    Ok((hello.from, hello.kind))
}
