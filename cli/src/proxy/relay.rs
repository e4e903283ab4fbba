//! Forwards one connection in both directions and records it.
//!
//! Every chunk is recorded before it is forwarded. A request is therefore in the history before the
//! server can receive it, and a response is in the history before the client can receive it. The
//! order of the history thus respects real time. A half-close is propagated to the other side, and
//! an error closes both directions.

use super::decoder::Decoder;
use super::session_registry::SessionRegistry;
use crate::hosts::Host;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

/// Size of a chunk, which is also the limit on buffered bytes in each direction.
const CHUNK_BYTES: usize = 16 << 10;
/// Timeout for connecting to a server.
const DIAL_WAIT: Duration = Duration::from_secs(5);
/// How long one direction stays open after the other was closed.
const LINGER: Duration = Duration::from_secs(10);

/// The sender of the bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Side {
    Client,
    Server,
}

/// Shared by both directions of a connection.
#[derive(Clone)]
struct ConnectionRecorder {
    decoder: Arc<Mutex<Decoder>>,
    registry: SessionRegistry,
    connection: u64,
}

impl ConnectionRecorder {
    fn record(&self, from: Side, bytes: &[u8]) {
        // One lock for decoding and recording, so that the two directions stay in order.
        let mut decoder = self.decoder.lock().unwrap_or_else(PoisonError::into_inner);
        let decoded = match from {
            Side::Client => decoder.from_client(bytes),
            Side::Server => decoder.from_server(bytes),
        };
        self.registry.record_decoded(self.connection, decoded);
    }
}

/// Forwards until both directions are closed.
pub(super) async fn relay(client: TcpStream, server: Host, id: u32, registry: SessionRegistry) {
    // The name is resolved for every connection, because the server may have moved.
    let connect = TcpStream::connect((server.name, server.port));
    let Ok(Ok(upstream)) = timeout(DIAL_WAIT, connect).await else {
        // Closing the connection signals to the client that the server is unreachable.
        return;
    };
    // TCP_NODELAY affects only latency, so errors are ignored.
    let _ = (client.set_nodelay(true), upstream.set_nodelay(true));
    let connection = registry.begin(id);
    let recorder = ConnectionRecorder {
        decoder: Arc::default(),
        registry: registry.clone(),
        connection,
    };
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = upstream.into_split();
    let requests = pump(Side::Client, from_client, to_server, recorder.clone());
    let responses = pump(Side::Server, from_server, to_client, recorder.clone());
    tokio::pin!(requests, responses);
    tokio::select! {
        biased;
        done = &mut requests => {
            if done.is_ok() {
                // The client has closed its direction; the server may still send.
                let _ = timeout(LINGER, responses).await;
            }
        }
        done = &mut responses => {
            if done.is_ok() {
                let _ = timeout(LINGER, requests).await;
            }
        }
    }
    registry.end(connection);
}

/// Forwards one direction until its sender closes it.
async fn pump(
    from: Side,
    mut source: OwnedReadHalf,
    mut sink: OwnedWriteHalf,
    recorder: ConnectionRecorder,
) -> io::Result<()> {
    let mut chunk = vec![0; CHUNK_BYTES];
    loop {
        match source.read(&mut chunk).await? {
            0 => {
                if from == Side::Server {
                    // The server has closed the connection, so further requests have no effect.
                    recorder.registry.end(recorder.connection);
                }
                return sink.shutdown().await;
            }
            n => {
                recorder.record(from, &chunk[..n]);
                sink.write_all(&chunk[..n]).await?;
            }
        }
    }
}
