//! The accepting side of a TLS handshake, which signs only in its turn.

use crate::handshake_queue::{HandshakeQueue, Turn};
use crate::time_sliced::TimeSliced;
use gamekeeper_runtime::{Either, race};
use rustls::server::Acceptor;
use rustls::{HandshakeKind, ServerConfig};
use std::future::{Future, pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use tokio::io::{Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

type Stream = TimeSliced<TcpStream>;
type Accept = tokio_rustls::Accept<Stream>;

/// The first byte of a TLS record with an alert.
const ALERT: u8 = 21;

/// Where a connection waits, and when it was accepted.
#[derive(Clone, Copy)]
pub(crate) struct Ticket<'a> {
    pub(crate) queue: &'a Arc<HandshakeQueue>,
    pub(crate) accepted: Instant,
}

/// Performs the handshake. Without a ticket, it does not wait. `config` is called in the first turn,
/// because it reads the stores.
pub(crate) async fn accept(
    stream: TcpStream,
    ticket: Option<Ticket<'_>>,
    config: impl FnOnce() -> Arc<ServerConfig>,
) -> io::Result<TlsStream<Stream>> {
    let hello = LazyConfigAcceptor::new(Acceptor::default(), TimeSliced::new(stream)).await?;
    let Some(ticket) = ticket else {
        return hello.into_stream(config()).await;
    };
    let socket = hello.io.get_ref();
    let turn = match race(closed(socket), ticket.wait(socket)).await {
        Either::First(error) => return Err(error),
        Either::Second(turn) => turn?,
    };
    let mut kind = None;
    // This call signs, unless it asks for another ClientHello.
    let mut accept = hello.into_stream_with(config(), |tls| kind = tls.handshake_kind());
    // The turn must end before the wait for the client, which may never respond.
    drop(turn);
    if kind == Some(HandshakeKind::FullWithHelloRetryRequest)
        && let Some(failed) = ticket.read_second_hello(&mut accept).await
    {
        return failed;
    }
    accept.await
}

impl Ticket<'_> {
    /// Waits for a turn. Fails if the client has closed its connection by then, even after unread bytes.
    async fn wait(self, socket: &TcpStream) -> io::Result<Turn> {
        let turn = self.queue.wait(self.accepted).await?;
        match poll_once(pin!(socket.ready(Interest::READABLE))).await {
            Poll::Ready(Ok(ready)) if ready.is_read_closed() => {
                Err(io::ErrorKind::UnexpectedEof.into())
            }
            Poll::Ready(_) | Poll::Pending => Ok(turn),
        }
    }

    /// Sends the HelloRetryRequest, and then reads only in a turn until the server has responded. Returns
    /// the result of a handshake that has ended meanwhile.
    async fn read_second_hello(self, accept: &mut Accept) -> Option<io::Result<TlsStream<Stream>>> {
        let mut request_bytes = None;
        loop {
            // An `Accept` has its stream until it returns a result.
            accept.get_mut()?.set_paused(true);
            let has_input = poll_fn(|cx| {
                if let Poll::Ready(result) = Pin::new(&mut *accept).poll(cx) {
                    return Poll::Ready(Some(result));
                }
                let socket = accept.get_ref().expect("it is pending").get_ref();
                // The next read reports any error.
                let peeked = socket.poll_peek(cx, &mut ReadBuf::new(&mut [0]));
                peeked.map(|_| None)
            });
            if let Some(result) = has_input.await {
                return Some(result);
            }
            let stream = accept.get_mut()?;
            stream.set_paused(false);
            if stream.written_bytes() > *request_bytes.get_or_insert(stream.written_bytes()) {
                return None;
            }
            let _turn = match self.wait(stream.get_ref()).await {
                Ok(turn) => turn,
                Err(error) => return Some(Err(error)),
            };
            if let Poll::Ready(result) = poll_once(Pin::new(&mut *accept)).await {
                return Some(result);
            }
        }
    }
}

async fn poll_once<F: Future>(mut future: Pin<&mut F>) -> Poll<F::Output> {
    poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await
}

/// Waits until a client closes its connection. Java sends an alert first, so the next byte must begin a record.
async fn closed(socket: &TcpStream) -> io::Error {
    let mut first = [0];
    match socket.peek(&mut first).await {
        Ok(1) if first[0] != ALERT => pending().await,
        Ok(_) => io::ErrorKind::UnexpectedEof.into(),
        Err(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signature::PROVIDER;
    use rustls::crypto::CryptoProvider;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{ClientConfig, ClientConnection, RootCertStore};
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;
    use tokio::task::{JoinHandle, yield_now};

    /// A client that the test moves step by step, and the task that accepts it.
    struct Handshake {
        queue: Arc<HandshakeQueue>,
        socket: TcpStream,
        client: ClientConnection,
        server: JoinHandle<io::Result<TlsStream<Stream>>>,
    }

    impl Handshake {
        /// The server lacks the client's first key exchange group, so it asks for a second ClientHello.
        /// One connection may wait in its queue.
        async fn begin() -> Handshake {
            let issued = rcgen::generate_simple_self_signed(["server".into()]).unwrap();
            let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).unwrap();
            let provider = CryptoProvider {
                kx_groups: PROVIDER.kx_groups[1..].to_vec(),
                ..PROVIDER.clone()
            };
            let server = ServerConfig::builder_with_provider(provider.into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![issued.cert.der().clone()], key)
                .unwrap();
            let mut roots = RootCertStore::empty();
            roots.add(issued.cert.der().clone()).unwrap();
            let mut client = ClientConfig::builder_with_provider(PROVIDER.clone().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_root_certificates(roots)
                .with_no_client_auth();
            // Each ClientHello then contains this byte.
            client.alpn_protocols = vec![vec![ALERT]];
            let client = ClientConnection::new(client.into(), "server".try_into().unwrap());

            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let socket = TcpStream::connect(listener.local_addr().unwrap()).await;
            let (stream, _) = listener.accept().await.unwrap();
            let queue = Arc::new(HandshakeQueue::new(1, Duration::from_secs(600)));
            let shared = Arc::clone(&queue);
            let server = tokio::spawn(async move {
                let queue = &shared;
                let accepted = Instant::now();
                accept(stream, Some(Ticket { queue, accepted }), || server.into()).await
            });
            Handshake {
                queue,
                socket: socket.unwrap(),
                client: client.unwrap(),
                server,
            }
        }

        fn take_output(&mut self) -> Vec<u8> {
            let mut bytes = Vec::new();
            while self.client.wants_write() {
                self.client.write_tls(&mut bytes).unwrap();
            }
            bytes
        }

        async fn send(&mut self) {
            let bytes = self.take_output();
            self.socket.write_all(&bytes).await.unwrap();
        }

        /// Reads until the client has something to send.
        async fn receive(&mut self) {
            while !self.client.wants_write() {
                let mut bytes = Vec::with_capacity(1 << 16);
                assert_ne!(self.socket.read_buf(&mut bytes).await.unwrap(), 0);
                let mut unread = &bytes[..];
                while !unread.is_empty() {
                    self.client.read_tls(&mut unread).unwrap();
                    self.client.process_new_packets().unwrap();
                }
            }
        }

        async fn error(self) -> io::ErrorKind {
            self.server.await.unwrap().err().unwrap().kind()
        }
    }

    #[tokio::test]
    async fn a_handshake_with_a_second_hello_in_pieces_completes() {
        let mut handshake = Handshake::begin().await;
        handshake.socket.set_nodelay(true).unwrap();
        handshake.send().await;
        handshake.receive().await;
        let hello = handshake.take_output();
        let split = hello.iter().position(|byte| *byte == ALERT).unwrap();
        for piece in [&hello[..split], &hello[split..]] {
            // The server reads each piece in a turn of its own.
            let _turn = handshake.queue.wait(Instant::now()).await.unwrap();
            handshake.socket.write_all(piece).await.unwrap();
            while handshake.queue.waiting_count() == 0 {
                assert!(!handshake.server.is_finished());
                yield_now().await;
            }
        }
        while handshake.client.is_handshaking() {
            handshake.receive().await;
            handshake.send().await;
        }
        let stream = handshake.server.await.unwrap().unwrap();
        let kind = stream.get_ref().1.handshake_kind();
        assert_eq!(kind, Some(HandshakeKind::FullWithHelloRetryRequest));
    }

    #[tokio::test]
    async fn a_second_hello_needs_a_place_in_the_queue() {
        let mut handshake = Handshake::begin().await;
        handshake.send().await;
        handshake.receive().await;
        let queue = Arc::clone(&handshake.queue);
        let _turn = queue.wait(Instant::now()).await.unwrap();
        let _waiter = tokio::spawn(async move { queue.wait(Instant::now()).await });
        yield_now().await;
        handshake.send().await;
        assert_eq!(handshake.socket.read(&mut [0]).await.unwrap_or(0), 0);
        assert_eq!(handshake.error().await, io::ErrorKind::QuotaExceeded);
    }

    #[tokio::test]
    async fn a_client_that_closes_leaves_the_queue_without_a_turn() {
        for sends_alert in [false, true] {
            let mut handshake = Handshake::begin().await;
            let _turn = handshake.queue.wait(Instant::now()).await.unwrap();
            handshake.send().await;
            if sends_alert {
                handshake.client.send_close_notify();
                // An alert in the same read as the ClientHello would not be left in the socket.
                while handshake.queue.waiting_count() == 0 {
                    yield_now().await;
                }
                handshake.send().await;
            }
            handshake.socket.shutdown().await.unwrap();
            assert_eq!(handshake.error().await, io::ErrorKind::UnexpectedEof);
        }
    }
}
