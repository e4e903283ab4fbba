//! Accepts connections from clients and servers, and reads from them.
//!
//! Only `accept` itself waits without a timeout. Every task ends when the server's event loop (the
//! driver) does, because the driver's channels close.

use crate::clients::overflow::Overflow;
use crate::clients::read_control::permit;
use crate::clients::slots::ClientSlots;
use crate::log::RateLimiter;
use crate::peers::auth::{self, LinkKeys};
use crate::peers::dial::{check_certificate, within};
use crate::peers::hello::{HELLO_BYTES, Hello, LinkError};
use crate::peers::pending::PendingLinks;
use crate::peers::reader::{read_client, read_link};
use crate::peers::records::RecordReader;
use crate::peers::shared::{IoEvent, Shared};
use crate::port::Port;
use gamekeeper_core::base::{ConnId, Limit, LinkId, Offender};
use gamekeeper_runtime::{Accepted, Either, Runtime, race};
use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, oneshot};
use tracing::debug;

/// Accepts clients until the driver has ended.
pub(crate) async fn clients<R: Runtime>(shared: Arc<Shared<R>>, mut port: Port<R>) {
    let mut slots = ClientSlots::default();
    let mut limiter = RateLimiter::default();
    let mut overflow = Overflow::new();
    let mut accepted = 0;
    while let Some(Accepted { read, write, addr }) = port.accept(&shared).await {
        accepted += 1;
        let conn = ConnId(accepted);
        let slot = match slots.take(addr.ip(), &shared.config) {
            Ok(slot) => slot,
            Err(limit) => {
                limiter.exceeded(shared.runtime.now(), limit, Offender::Address(addr));
                if limit != Limit::AddressConnections {
                    overflow.add(&shared, conn, addr, read, write);
                }
                continue;
            }
        };
        let (control, permit) = permit(shared.config.read_ahead_bytes);
        let opened = IoEvent::ClientOpened {
            conn,
            addr,
            write,
            control,
            slot: Some(slot.clone()),
        };
        if shared.client_events.send(opened).await.is_err() {
            return;
        }
        let reader = read_client(shared.clone(), read, permit, conn, addr.ip(), slot);
        shared.runtime.spawn("client", reader);
    }
}

/// Accepts connections from peers until the driver has ended.
pub(crate) async fn links<R: Runtime>(shared: Arc<Shared<R>>, mut port: Port<R>) {
    let free_slots = Arc::new(Semaphore::new(shared.config.links_accepted_max));
    let mut pending = PendingLinks::default();
    let mut accepted = 0;
    while let Some(Accepted { read, write, addr }) = port.accept(&shared).await {
        accepted += 1;
        let link = LinkId(accepted);
        assert!(
            !link.is_dialled(),
            "accepted and dialled link ids must not overlap"
        );
        pending.resolve_members(&shared);
        let closed = pending.add(addr.ip());
        let slots = free_slots.clone();
        let task = handle_link(shared.clone(), link, read, write, addr, closed, slots);
        shared.runtime.spawn("link", task);
    }
}

/// Handles an accepted link: exchanges hellos, then reads messages until the link closes.
async fn handle_link<R: Runtime>(
    shared: Arc<Shared<R>>,
    link: LinkId,
    mut read: R::Read,
    mut write: R::Write,
    addr: SocketAddr,
    closed: oneshot::Receiver<Infallible>,
    free_slots: Arc<Semaphore>,
) {
    let rejected = |error: &dyn Display| {
        let now = shared.runtime.now();
        shared.link_log().rejected(now, addr, error);
    };
    let too_many = || shared.link_log().too_many(shared.runtime.now(), addr);
    let (hello, keys) = {
        let handshake = within(
            &shared.runtime,
            shared.config.hello_ms_max,
            exchange_hellos(&shared, &mut read, &mut write, addr),
        );
        // `closed` also fires for every pending link when the driver has ended.
        match race(closed, handshake).await {
            Either::First(_) if shared.link_events.is_closed() => return,
            Either::First(_) => return too_many(),
            Either::Second(Ok(identity)) => identity,
            // Probably a port scan or a health check, so it is logged only at debug level.
            Either::Second(Err(error)) if !error.is_misconfiguration() => {
                debug!(%addr, %error, "quorum port connection ended before the hello");
                return;
            }
            // During recovery the server does not know its peers' hosts yet, so even a valid
            // certificate can fail the check.
            Either::Second(Err(LinkError::Certificate { .. }))
                if shared.is_recovering.load(Ordering::Relaxed) =>
            {
                debug!(%addr, "cannot verify a peer's certificate during recovery");
                return;
            }
            Either::Second(Err(error)) => return rejected(&error),
        }
    };
    let Ok(_slot) = free_slots.try_acquire() else {
        return too_many();
    };
    let peer = hello.from;
    let (control, permit) = permit(shared.config.read_ahead_bytes);
    let up = IoEvent::LinkUp {
        link,
        peer,
        kind: hello.kind,
        cipher: keys.send,
        source: Some(addr.ip().to_canonical()),
        write,
        control: Some(control),
    };
    if shared.link_events.send(up).await.is_ok() {
        let read = RecordReader::new(read, keys.receive);
        read_link(&shared, read, permit, link, peer).await;
    }
}

async fn exchange_hellos<R: Runtime>(
    shared: &Shared<R>,
    read: &mut R::Read,
    write: &mut R::Write,
    addr: SocketAddr,
) -> Result<(Hello, LinkKeys), LinkError> {
    let config = &shared.config;
    let mut bytes = [0; HELLO_BYTES];
    read.read_exact(&mut bytes).await?;
    let hello = Hello::decode(&bytes)?;
    hello.check_dialled(config.me)?;
    let addresses = shared.peers().get(&hello.from).cloned();
    check_certificate::<R>(write, hello.from, &addresses.unwrap_or_default())?;
    let auth = config.peer_auth.as_ref();
    let failures = &shared.auth_failures;
    let clock = || shared.runtime.now();
    let keys = auth::accept(read, write, hello, auth, failures, addr.ip(), clock).await?;
    Ok((hello, keys))
}
