//! A proxy in front of a real server that breaks connections and ends sessions.

use gamekeeper_protocol::ids::SessionId;
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{ConnectRequest, Request, WriteRequest};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// The faults that the proxy injects.
#[derive(Clone, Copy)]
pub struct ConnectionFaults {
    /// The proxy breaks each connection at the client's n-th frame. 0 disables this fault.
    pub frames_max: u64,
    /// On every n-th reconnect, the proxy first closes the client's session. 0 disables this fault.
    pub close_session_every: u64,
}

struct Proxy {
    server: SocketAddr,
    faults: ConnectionFaults,
    reconnects: AtomicU64,
}

/// Starts listeners that all lead to `server`.
pub async fn start(ports: u32, server: SocketAddr, faults: ConnectionFaults) -> Vec<SocketAddr> {
    let reconnects = AtomicU64::new(0);
    let proxy = Arc::new(Proxy {
        server,
        faults,
        reconnects,
    });
    let mut addrs = Vec::new();
    for _ in 0..ports {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        addrs.push(listener.local_addr().expect("address"));
        let proxy = proxy.clone();
        tokio::spawn(async move {
            loop {
                let (client, _) = listener.accept().await.expect("accept");
                tokio::spawn(proxy.clone().relay(client));
            }
        });
    }
    addrs
}

impl Proxy {
    async fn relay(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        let handshake = read_frame(&mut client).await?;
        let request = ConnectRequest::from_slice(&handshake).expect("a handshake");
        if request.session != SessionId::NONE {
            let count = self.reconnects.fetch_add(1, Ordering::Relaxed) + 1;
            if count.is_multiple_of(self.faults.close_session_every) {
                // This fails if the session has already ended.
                let _ = self.close_session(&handshake).await;
            }
        }
        let mut server = self.connect(&handshake).await?;
        client.set_nodelay(true)?;
        let (mut from_client, mut to_client) = client.split();
        let (mut from_server, mut to_server) = server.split();
        let requests = async {
            for _ in (2..).take_while(|number| *number != self.faults.frames_max) {
                write_frame(&mut to_server, &read_frame(&mut from_client).await?).await?;
            }
            // The last request is lost, together with all responses that are in flight.
            read_frame(&mut from_client).await.map(drop)
        };
        tokio::select! {
            result = requests => result,
            result = tokio::io::copy(&mut from_server, &mut to_client) => result.map(drop),
        }
    }

    async fn connect(&self, handshake: &[u8]) -> io::Result<TcpStream> {
        let mut server = TcpStream::connect(self.server).await?;
        server.set_nodelay(true)?;
        write_frame(&mut server, handshake).await?;
        Ok(server)
    }

    /// Takes over the client's session and closes it, so that the client finds it expired.
    async fn close_session(&self, handshake: &[u8]) -> io::Result<()> {
        let mut server = self.connect(handshake).await?;
        read_frame(&mut server).await?;
        let close = Request::Write(WriteRequest::CloseSession);
        write_frame(&mut server, &close.frame(1)).await?;
        server.read_to_end(&mut Vec::new()).await.map(drop)
    }
}

async fn read_frame(from: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; from.read_u32().await? as usize];
    from.read_exact(&mut frame).await?;
    Ok(frame)
}

async fn write_frame(to: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let length = (frame.len() as u32).to_be_bytes();
    to.write_all(&[&length, frame].concat()).await
}
