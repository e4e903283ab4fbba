//! The handshake of a link that another server has dialled.

use super::auth::{self, LinkKeys};
use super::dial::{check_certificate, within};
use super::error::LinkError;
use super::guess::{self, Guess};
use super::hello::{HELLO_BYTES, Hello};
use super::read_ahead::permit;
use super::reader::read_link;
use super::records::RecordReader;
use super::shared::{LinkEvent, Shared};
use gamekeeper_core::base::{LinkId, ServerId};
use gamekeeper_runtime::{Either, Runtime, race};
use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, oneshot};
use tracing::debug;

/// Handles an accepted link: exchanges hellos, then reads messages until the link closes.
pub(crate) async fn handle_link<R: Runtime>(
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
            Either::First(_) if shared.events.is_closed() => return,
            Either::First(_) => return too_many(),
            Either::Second(Ok(identity)) => identity,
            // Probably a port scan or a health check, so it is logged only at debug level.
            Either::Second(Err(error)) if !error.is_misconfiguration() => {
                debug!(%addr, %error, "quorum port connection ended during the handshake");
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
    let up = LinkEvent::Up {
        link,
        peer,
        kind: hello.kind,
        cipher: keys.send,
        remote: addr,
        write,
        control: Some(control),
    };
    if shared.events.send(up).await.is_ok() {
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
    if hello.has_expectation(&hello.reply()) {
        check_guess(shared, read, write, hello.from).await?;
    }
    Ok((hello, keys))
}

/// Fails unless `peer`, which has guessed this server's address, expects this process.
async fn check_guess<R: Runtime>(
    shared: &Shared<R>,
    read: &mut R::Read,
    write: &mut R::Write,
    peer: ServerId,
) -> Result<(), LinkError> {
    let guess = Guess::read(read).await?;
    let Some(own) = shared.identity().clone() else {
        // A recovering server closes every link. After a rejection, the peer would not retry until its
        // lookup has ended, which takes long in a DNS outage.
        guess::reply(write, true).await?;
        return Err(LinkError::Closed);
    };
    if guess.is_met_by(&own) {
        return guess::reply(write, true).await;
    }
    if guess.may_mean(&own) {
        let has_other_voters = guess.has_other_voters();
        let rejected = LinkEvent::GuessRejected {
            peer,
            has_other_voters,
        };
        let _ = shared.events.send(rejected).await;
    }
    guess::reply(write, false).await?;
    Err(LinkError::Unexpected)
}
