//! Connects to peers. Each dial is a separate task with a timeout, so an unreachable peer never
//! delays a connection to another (ZOOKEEPER-822).

use crate::config::HostConfig;
use crate::hello::{Hello, LinkError};
use crate::peer_auth::{self, LinkKeys};
use crate::read_control::ReadPermit;
use crate::reader::read_link;
use crate::records::RecordReader;
use crate::shared::{IoEvent, Shared};
use crate::wire::PEER_HEADER_BYTES;
use bytes::Buf;
use gamekeeper_core::base::{LinkId, LinkKind, ServerId};
use gamekeeper_core::replication::zab::{message::Message, status::Status, wire};
use gamekeeper_runtime::{Either, Runtime, race};
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::io::AsyncReadExt;

/// Checks that the peer's certificate names `peer` or the host of one of its `addresses`. Succeeds
/// on a connection without TLS.
pub(crate) fn check_certificate<R: Runtime>(
    write: &R::Write,
    peer: ServerId,
    addresses: &[Arc<str>],
) -> Result<(), LinkError> {
    let hosts = addresses
        .iter()
        .filter_map(|address| address.rsplit_once(':'));
    let hosts: Vec<&str> = hosts.map(|(host, _port)| host).collect();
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
pub(crate) async fn dial<R: Runtime>(
    shared: Arc<Shared<R>>,
    permit: ReadPermit,
    link: LinkId,
    hello: Hello,
    name: Arc<str>,
) {
    let peer = hello.to;
    let refresh = || {
        let task = refresh_address(shared.clone(), peer, name.clone());
        shared.runtime.spawn("resolve", task);
    };
    let (runtime, known) = (&shared.runtime, &shared.known_addresses);
    let connecting = connect(runtime, &shared.config, known, hello, &name, refresh);
    let (read, write, keys) = match race(permit.closed(), connecting).await {
        Either::First(()) => return,
        Either::Second(Ok(halves)) => halves,
        Either::Second(Err((addr, error))) => {
            shared.link_log().failed(peer, &addr, &error);
            let _ = shared.link_events.send(IoEvent::LinkGone { link }).await;
            return;
        }
    };
    shared.link_log().connected(peer);
    let up = IoEvent::LinkUp {
        link,
        peer,
        kind: hello.kind,
        source: None,
        write,
        control: None,
        cipher: keys.send,
    };
    if shared.link_events.send(up).await.is_ok() {
        let read = RecordReader::new(read, keys.receive);
        read_link(&shared, read, permit, link, peer).await;
    }
}

/// Asks a server for its status, without taking part in its election.
///
/// # Errors
/// If the server is unreachable or sends no status.
pub async fn probe<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    to: ServerId,
    address: &Arc<str>,
) -> Result<Arc<Status>, String> {
    let hello = config.hello(to, LinkKind::Election);
    let known = KnownAddresses::default();
    let connected = connect(runtime, config, &known, hello, address, || ()).await;
    let (read, _write, keys) = connected.map_err(|(_, error)| error.to_string())?;
    let mut read = RecordReader::new(read, keys.receive);
    let first_message = async {
        let mut frame = vec![0; PEER_HEADER_BYTES];
        read.read_exact(&mut frame).await?;
        let length = (&frame[..]).get_u32() as usize;
        let mut body = vec![0; length.min(config.peer_frame_bytes_max)];
        read.read_exact(&mut body).await?;
        Ok(wire::decode(&body.into()))
    };
    match within(runtime, config.hello_ms_max, first_message).await {
        Ok(Ok(Message::Status(status))) => Ok(status),
        Ok(_) => Err("the peer sent no status".into()),
        Err(error) => Err(error.to_string()),
    }
}

/// How long a dial waits for the name server before it tries the last address that worked, ms.
const RESOLVE_WAIT_MS: u64 = 100;

/// For each peer, the name that was last dialled successfully and the address that it resolved to.
#[derive(Default)]
pub(crate) struct KnownAddresses(Mutex<BTreeMap<ServerId, (Arc<str>, SocketAddr)>>);

impl KnownAddresses {
    fn get(&self, peer: ServerId, name: &Arc<str>) -> Option<SocketAddr> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (_, addr) = all.get(&peer).filter(|(known, _)| known == name)?;
        Some(*addr)
    }

    fn set(&self, peer: ServerId, name: &Arc<str>, addr: SocketAddr) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.insert(peer, (name.clone(), addr));
    }
}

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

/// Updates the cached address of a peer if its name no longer resolves to that address. Without
/// this, slow DNS would make every dial use the cached address, at which a server of another
/// deployment may be listening by now.
async fn refresh_address<R: Runtime>(shared: Arc<Shared<R>>, peer: ServerId, name: Arc<str>) {
    let (runtime, known) = (&shared.runtime, &shared.known_addresses);
    let addrs = look_up(runtime, &shared.config, &name).await;
    let addrs = addrs.unwrap_or_default();
    let is_outdated = known
        .get(peer, &name)
        .is_some_and(|addr| !addrs.contains(&addr));
    if let Some(addr) = addrs.first().filter(|_| is_outdated) {
        known.set(peer, &name, *addr);
    }
}

/// Tries the addresses of `name` in order. If the name does not resolve promptly, the last address
/// that worked is tried meanwhile, so an ensemble survives a DNS outage. `refresh` is called if the
/// cached address connects while the lookup is still pending. An error includes the address that
/// failed.
async fn connect<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    known: &KnownAddresses,
    hello: Hello,
    name: &Arc<str>,
    refresh: impl FnOnce(),
) -> Result<(R::Read, R::Write, LinkKeys), (String, LinkError)> {
    let mut resolve = pin!(look_up(runtime, config, name));
    let mut resolved = None;
    if let Some(addr) = known.get(hello.to, name) {
        let wait = runtime.sleep_until(runtime.now().mono.plus_ms(RESOLVE_WAIT_MS));
        if let Either::First(result) = race(resolve.as_mut(), wait).await {
            resolved = Some(result);
        }
        if !matches!(resolved, Some(Ok(_)))
            && let Ok(halves) = connect_and_handshake(runtime, config, hello, name, addr).await
        {
            if resolved.is_none() {
                refresh();
            }
            return Ok(halves);
        }
    }
    let addrs = match resolved {
        Some(result) => result,
        None => resolve.await,
    };
    let failed = |error| (name.to_string(), error);
    let mut last = failed(LinkError::Io(io::ErrorKind::AddrNotAvailable.into()));
    for addr in addrs.map_err(failed)? {
        match connect_and_handshake(runtime, config, hello, name, addr).await {
            Ok(halves) => {
                known.set(hello.to, name, addr);
                return Ok(halves);
            }
            Err(error) if addr.to_string() == **name => last = failed(error),
            Err(error) => last = (format!("{name} ({})", addr.ip()), error),
        }
    }
    Err(last)
}

/// Connects to one address, verifies the certificate and performs the handshake.
async fn connect_and_handshake<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    hello: Hello,
    name: &Arc<str>,
    addr: SocketAddr,
) -> Result<(R::Read, R::Write, LinkKeys), LinkError> {
    let connect = async { Ok(runtime.connect(addr).await?) };
    let (mut read, mut write) = within(runtime, config.connect_ms_max, connect).await?;
    check_certificate::<R>(&write, hello.to, std::slice::from_ref(name))?;
    let auth = config.peer_auth.as_ref();
    let handshake = peer_auth::dial(&mut read, &mut write, hello, auth, runtime.now());
    let keys = within(runtime, config.hello_ms_max, handshake).await?;
    Ok((read, write, keys))
}
