//! Accepts connections from clients and servers, and starts a task for each.
//!
//! Only `accept` itself waits without a timeout. Every task ends when the server's event loop (the
//! driver) does, because the driver's channels close.

use crate::clients::ClientEvent;
use crate::clients::overflow::Overflow;
use crate::clients::reader::read_client;
use crate::clients::slots::ClientSlots;
use crate::log::RateLimiter;
use crate::peers::accept::handle_link;
use crate::peers::pending::PendingLinks;
use crate::port::Port;
use crate::{clients, peers};
use gamekeeper_core::base::{ConnId, Limit, LinkId, Offender};
use gamekeeper_runtime::{Accepted, Runtime};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Accepts clients until the driver has ended.
pub(crate) async fn clients<R: Runtime>(shared: Arc<clients::Shared<R>>, mut port: Port<R>) {
    let mut connections = ClientSlots::of_connections(&shared.config);
    let mut sockets = ClientSlots::of_sockets(&shared.config);
    let mut limiter = RateLimiter::default();
    let mut overflow = Overflow::new();
    let mut accepted = 0;
    while let Some(Accepted { read, write, addr }) = port.accept().await {
        accepted += 1;
        let conn = ConnId(accepted);
        let (connection, socket) = match (connections.take(addr.ip()), sockets.take(addr.ip())) {
            (Ok(connection), Ok(socket)) => (connection, socket),
            (Err(limit), _) | (_, Err(limit)) => {
                limiter.exceeded(shared.runtime.now(), limit, Offender::Address(addr));
                if limit != Limit::AddressConnections {
                    overflow.add(&shared, conn, addr, read, write);
                }
                continue;
            }
        };
        let slots = Arc::new([connection, socket.clone()]);
        let mut client = shared.create_client(conn, addr, write, Some(slots));
        let inbound = client.share_inbound();
        let flushed = client.watch_flush();
        if shared
            .events
            .send(ClientEvent::Opened(client))
            .await
            .is_err()
        {
            return;
        }
        let reader = read_client(shared.clone(), conn, read, inbound, flushed, socket);
        shared.runtime.spawn("client", reader);
    }
}

/// Accepts connections from peers until the driver has ended.
pub(crate) async fn links<R: Runtime>(shared: Arc<peers::Shared<R>>, mut port: Port<R>) {
    let free_slots = Arc::new(Semaphore::new(shared.config.links_accepted_max));
    let mut pending = PendingLinks::default();
    let mut accepted = 0;
    while let Some(Accepted { read, write, addr }) = port.accept().await {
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
