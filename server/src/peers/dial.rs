//! Connects to peers. Each dial is a separate task with a timeout, so an unreachable peer never
//! delays a connection to another (ZOOKEEPER-822).

use super::addresses::KnownAddresses;
use super::auth::{self, LinkKeys};
use super::error::LinkError;
use super::guess::Guess;
use super::hello::Hello;
use super::read_ahead::ReadPermit;
use super::reader::read_link;
use super::records::RecordReader;
use super::shared::{LinkEvent, Shared};
use crate::config::HostConfig;
use gamekeeper_core::base::identity::Expectation;
use gamekeeper_core::base::{LinkId, ServerId};
use gamekeeper_runtime::{Either, Runtime, race};
use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

/// Checks that the peer's certificate names `peer` or the host of one of its `addresses`. Succeeds
/// on a connection without TLS.
pub(crate) fn check_certificate<R: Runtime>(
    write: &R::Write,
    peer: ServerId,
    addresses: &[Arc<str>],
) -> Result<(), LinkError> {
    let hosts: Vec<&str> = addresses
        .iter()
        .filter_map(|address| address.rsplit_once(':'))
        .map(|(host, _port)| host)
        .collect();
    let by_id = format!("server.{peer}");
    let checked = R::check_host(write, &[&hosts[..], &[&by_id]].concat());
    checked.map_err(|named| LinkError::Certificate {
        peer,
        host: hosts
            .first()
            .unwrap_or(&"the host in its server line")
            .to_string(),
        named,
    })
}

/// Runs a future with a timeout of `ms`.
pub(crate) async fn within<R: Runtime, T>(
    runtime: &R,
    ms: u64,
    future: impl Future<Output = Result<T, LinkError>>,
) -> Result<T, LinkError> {
    let deadline = runtime.now().mono.plus_ms(ms);
    match race(future, runtime.sleep_until(deadline)).await {
        Either::First(result) => result,
        Either::Second(()) => Err(LinkError::Timeout(ms)),
    }
}

/// Handles a dialled link: connects, exchanges hellos, then reads messages until the link ends.
/// `name` is resolved, and the cache is used or changed, only if `resolved` is empty. See
/// [`Output::Dial`](gamekeeper_core::base::Output::Dial) for `expectation`.
pub(crate) async fn dial<R: Runtime>(
    shared: Arc<Shared<R>>,
    permit: ReadPermit,
    link: LinkId,
    hello: Hello,
    name: Arc<str>,
    mut resolved: Vec<SocketAddr>,
    expectation: Option<Expectation>,
) {
    let peer = hello.to;
    let refresh = || {
        let task = refresh_address(shared.clone(), peer, name.clone());
        shared.runtime.spawn("resolve", task);
    };
    let runtime = &shared.runtime;
    let known = &shared.known_addresses;
    let config = &shared.config;
    let connecting = async {
        if resolved.is_empty() {
            connect(runtime, config, known, hello, &name, expectation, refresh).await
        } else {
            connect_to_any(runtime, config, hello, &name, expectation, &mut resolved).await
        }
    };
    let Established {
        read,
        write,
        keys,
        remote,
    } = match race(permit.closed(), connecting).await {
        Either::First(()) => return,
        Either::Second(Ok(halves)) => halves,
        Either::Second(Err((addr, error))) => {
            shared.link_log().failed(peer, &addr, &error);
            let _ = shared.events.send(LinkEvent::Gone { link }).await;
            return;
        }
    };
    shared.link_log().connected(peer);
    let up = LinkEvent::Up {
        link,
        peer,
        kind: hello.kind,
        remote,
        write,
        control: None,
        cipher: keys.send,
    };
    if shared.events.send(up).await.is_ok() {
        let read = RecordReader::new(read, keys.receive);
        read_link(&shared, read, permit, link, peer).await;
    }
}

/// How long a dial waits for the name server before it tries the cached addresses, ms.
const RESOLVE_WAIT_MS: u64 = 100;

/// How long a connection attempt runs before the name's next address is tried too, ms. This is the
/// "Connection Attempt Delay" of RFC 8305.
const ATTEMPT_DELAY_MS: u64 = 50;

async fn look_up<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    name: &str,
) -> Result<Vec<SocketAddr>, LinkError> {
    let resolve = async { Ok(runtime.resolve(name).await?) };
    match within(runtime, config.lookup_ms_max, resolve).await {
        Err(LinkError::Timeout(ms)) => Err(LinkError::LookupTimeout(ms)),
        result => result,
    }
}

/// Looks up `name` for the state machine. The cache is not changed, because an address in the answer
/// may be that of a rejected process, which a later dial must not reach without DNS.
pub(crate) async fn resolve<R: Runtime>(
    shared: Arc<Shared<R>>,
    link: LinkId,
    peer: ServerId,
    name: Arc<str>,
) {
    let lookup = look_up(&shared.runtime, &shared.config, &name);
    if let Either::First(result) = race(lookup, shared.events.closed()).await {
        let resolved = LinkEvent::Resolved {
            link,
            peer,
            addresses: result.unwrap_or_default(),
        };
        let _ = shared.events.send(resolved).await;
    }
}

/// Updates the cached addresses of a peer if its name no longer resolves to them. Without
/// this, slow DNS would make every dial use a cached address, at which a server of another
/// deployment may be listening by now.
async fn refresh_address<R: Runtime>(shared: Arc<Shared<R>>, peer: ServerId, name: Arc<str>) {
    let runtime = &shared.runtime;
    let known = &shared.known_addresses;
    let addrs = look_up(runtime, &shared.config, &name)
        .await
        .unwrap_or_default();
    let cached = known.get(peer, &name);
    if !addrs.is_empty() && cached.iter().any(|addr| !addrs.contains(addr)) {
        known.set(peer, &name, addrs);
    }
}

/// A link whose handshake has succeeded.
pub(crate) struct Established<R: Runtime> {
    pub read: R::Read,
    pub write: R::Write,
    pub keys: LinkKeys,
    pub remote: SocketAddr,
}

/// Connects to one of the addresses of `name`. If the name does not resolve promptly, its cached
/// addresses are tried meanwhile with the `expectation`, so an ensemble survives a DNS outage. `refresh`
/// is called if a cached address connects while the lookup is still pending. An error includes the
/// address that failed.
pub(crate) async fn connect<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    known: &KnownAddresses,
    hello: Hello,
    name: &Arc<str>,
    expectation: Option<Expectation>,
    refresh: impl FnOnce(),
) -> Result<Established<R>, (String, LinkError)> {
    let mut resolve = pin!(look_up(runtime, config, name));
    let mut resolved = None;
    let mut cached = known.get(hello.to, name);
    let mut rejection = None;
    if !cached.is_empty() && expectation.is_some() {
        let wait = runtime.sleep_until(runtime.now().mono.plus_ms(RESOLVE_WAIT_MS));
        if let Either::First(result) = race(resolve.as_mut(), wait).await {
            resolved = Some(result);
        }
        if !matches!(resolved, Some(Ok(_))) {
            match connect_to_any(runtime, config, hello, name, expectation, &mut cached).await {
                Ok(halves) => {
                    if resolved.is_none() {
                        refresh();
                    }
                    return Ok(halves);
                }
                Err(failure @ (_, LinkError::Unexpected)) => rejection = Some(failure),
                Err(_) => {}
            }
        }
    }
    let addrs = match resolved {
        Some(result) => result,
        None => resolve.await,
    };
    let mut addrs = addrs.map_err(|error| rejection.unwrap_or((name.to_string(), error)))?;
    addrs.sort_by_key(|addr| cached.first() != Some(addr));
    let halves = connect_to_any(runtime, config, hello, name, None, &mut addrs).await?;
    known.set(hello.to, name, addrs);
    Ok(halves)
}

/// Establishes a link at one of `addrs`, and moves that address to the front. Only one handshake
/// runs at a time, because a second link would replace the first at the peer.
async fn connect_to_any<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    hello: Hello,
    name: &Arc<str>,
    expectation: Option<Expectation>,
    addrs: &mut [SocketAddr],
) -> Result<Established<R>, (String, LinkError)> {
    let mut left = addrs.to_vec();
    let mut failure = (
        name.to_string(),
        LinkError::Io(io::ErrorKind::AddrNotAvailable.into()),
    );
    while !left.is_empty() {
        let (addr, connected) = race_connections(runtime, config, &left).await;
        let link =
            async { handshake(runtime, config, hello, name, expectation, addr, connected?).await };
        match link.await {
            Ok(halves) => {
                addrs.sort_by_key(|other| *other != addr);
                return Ok(halves);
            }
            // An unreachable address must not hide, for example, a rejected certificate.
            Err(_) if failure.1.is_misconfiguration() => {}
            Err(error) if addr.to_string() == **name => failure = (name.to_string(), error),
            Err(error) => failure = (format!("{name} ({})", addr.ip()), error),
        }
        left.retain(|other| *other != addr);
    }
    Err(failure)
}

/// Starts a connection attempt for each address, [`ATTEMPT_DELAY_MS`] apart. Returns the first
/// attempt that ends, whether it has succeeded or failed, and cancels the others.
async fn race_connections<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    addrs: &[SocketAddr],
) -> (SocketAddr, Result<(R::Read, R::Write), LinkError>) {
    let mut attempts = Vec::new();
    for (index, &addr) in (0..).zip(addrs) {
        attempts.push(Box::pin(async move {
            if index > 0 {
                let start = runtime.now().mono.plus_ms(index * ATTEMPT_DELAY_MS);
                runtime.sleep_until(start).await;
            }
            let connect = async { Ok(runtime.connect_link(addr).await?) };
            (addr, within(runtime, config.connect_ms_max, connect).await)
        }));
    }
    poll_fn(|cx| {
        attempts
            .iter_mut()
            .map(|attempt| attempt.as_mut().poll(cx))
            .find(Poll::is_ready)
            .unwrap_or(Poll::Pending)
    })
    .await
}

/// Verifies the peer's certificate and performs the handshake.
async fn handshake<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    hello: Hello,
    name: &Arc<str>,
    expectation: Option<Expectation>,
    remote: SocketAddr,
    (mut read, mut write): (R::Read, R::Write),
) -> Result<Established<R>, LinkError> {
    check_certificate::<R>(&write, hello.to, std::slice::from_ref(name))?;
    let auth = config.peer_auth.as_ref();
    let is_guess = expectation.is_some();
    let hello = Hello { is_guess, ..hello };
    let handshake = async {
        let (reply, keys) = auth::dial(&mut read, &mut write, hello, auth, runtime.now()).await?;
        // A peer of version 14 is not asked, or a rollback during a DNS outage would cut it off.
        if let Some(expectation) = expectation
            && hello.has_expectation(&reply)
        {
            let guess = Guess::new(expectation, name);
            guess.confirm(&mut read, &mut write).await?;
        }
        Ok(keys)
    };
    let keys = within(runtime, config.hello_ms_max, handshake).await?;
    Ok(Established {
        read,
        write,
        keys,
        remote,
    })
}
