//! Reads the status of other servers, without taking part in their election.

use super::addresses::KnownAddresses;
use super::auth::{self, Failures, LinkKeys};
use super::dial::{Established, connect, within};
use super::error::LinkError;
use super::guess::{self, Guess};
use super::hello::{HELLO_BYTES, Hello, HelloError};
use super::records::RecordReader;
use crate::config::HostConfig;
use crate::wire::PEER_HEADER_BYTES;
use bytes::Buf;
use gamekeeper_core::base::{LinkKind, ServerId};
use gamekeeper_core::replication::zab::{message::Message, status::Status, wire};
use gamekeeper_runtime::{Accepted, Runtime};
use std::io;
use std::sync::Arc;
use tokio::io::AsyncReadExt;

/// Asks a server for its status.
///
/// # Errors
/// If the server is unreachable or sends no status.
pub async fn probe<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    to: ServerId,
    address: &Arc<str>,
) -> Result<Arc<Status>, String> {
    let hello = Hello::dialling(config, to, LinkKind::Election);
    let known = KnownAddresses::default();
    let connected = connect(runtime, config, &known, hello, address, None, || ()).await;
    let Established {
        read,
        write: _write,
        keys,
        ..
    } = connected.map_err(|(_, error)| error.to_string())?;
    let status = read_status::<R>(config, read, keys);
    let status = within(runtime, config.hello_ms_max, status).await;
    status.map_err(|error| error.to_string())
}

/// Reads the status of a server that has dialled this one. Returns `None` for any other connection,
/// such as a health check. The names in a certificate are not checked, so the status does not prove
/// the sender's server id.
///
/// # Errors
/// If the handshake fails because the other side has another version or other security settings.
pub async fn probe_accepted<R: Runtime>(
    runtime: &R,
    config: &HostConfig,
    Accepted {
        mut read,
        mut write,
        addr,
    }: Accepted<R::Read, R::Write>,
) -> Result<Option<Arc<Status>>, String> {
    let status = async {
        let mut bytes = [0; HELLO_BYTES];
        read.read_exact(&mut bytes).await?;
        let hello = Hello::decode(&bytes)?;
        hello.check_dialled(config.me)?;
        let auth = config.peer_auth.as_ref();
        let failures = &Failures::default();
        let ip = addr.ip();
        let clock = || runtime.now();
        let keys = auth::accept(&mut read, &mut write, hello, auth, failures, ip, clock).await?;
        // A probe sends no status, so it may accept a dial that was meant for any process.
        if hello.has_expectation(&hello.reply()) {
            Guess::read(&mut read).await?;
            guess::reply(&mut write, true).await?;
        }
        read_status::<R>(config, read, keys).await
    };
    match within(runtime, config.hello_ms_max, status).await {
        Ok(status) => Ok(Some(status)),
        Err(LinkError::Hello(HelloError::Magic | HelloError::Addressee { .. })) => Ok(None),
        Err(error) if error.is_misconfiguration() => Err(error.to_string()),
        Err(_) => Ok(None),
    }
}

/// Reads the first message of an election link.
async fn read_status<R: Runtime>(
    config: &HostConfig,
    read: R::Read,
    keys: LinkKeys,
) -> Result<Arc<Status>, LinkError> {
    let mut read = RecordReader::new(read, keys.receive);
    let mut header = [0; PEER_HEADER_BYTES];
    read.read_exact(&mut header).await?;
    let length = (&header[..]).get_u32() as usize;
    let mut body = vec![0; length.min(config.peer_frame_bytes_max)];
    read.read_exact(&mut body).await?;
    let Ok(Message::Status(status)) = wire::decode(&body.into()) else {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the peer sent no status").into());
    };
    Ok(status)
}
