//! TLS for the sockets: certificates from PEM files, and connections.
//!
//! `trust` decides which certificates are accepted. Changed files are reloaded for the next
//! connection.
//!
//! A handshake costs as much as a thousand requests, and any host can start one, so handshakes run
//! on dedicated threads.

use crate::trust::{Identity, Trust, explained};
use rustls::client::Resumption;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};
use std::fs;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::SystemTime;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};
use tracing::warn;

/// Whether the peer must present a certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerCertificate {
    Needed,
    /// A certificate is optional, but is verified if the peer presents one.
    Wanted,
    Ignored,
}

/// The certificate files, and the requirements on the peer's certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsFiles {
    /// Private key and certificate chain, in one PEM file. Optional for a client.
    pub keys: Option<PathBuf>,
    /// Trusted peer certificates or CA certificates, in one PEM file.
    pub trust: Option<PathBuf>,
    /// Whether the peer must present a certificate. Applies only to accepted connections.
    pub peer: PeerCertificate,
    /// The peer is a member of the same ensemble, so its certificate must allow both server and
    /// client authentication.
    pub members: bool,
    /// Hostname verification: the certificate must name the host that the peer claims to be.
    pub names: bool,
}

/// The content of [`TlsFiles`], reloaded when the files change.
#[derive(Debug)]
pub struct Tls {
    files: TlsFiles,
    loaded: Mutex<Loaded>,
}

#[derive(Clone, Debug)]
struct Loaded {
    changed: [Option<SystemTime>; 2],
    trust: Arc<Trust>,
    /// `None` without a key.
    accept: Option<Arc<ServerConfig>>,
    connect: Arc<ClientConfig>,
}

impl Tls {
    /// Loads the certificate files.
    ///
    /// # Errors
    /// A one-line message that names the file.
    pub fn load(files: TlsFiles) -> Result<Tls, String> {
        let loaded = Mutex::new(load(&files)?);
        Ok(Tls { files, loaded })
    }

    fn current(&self) -> Loaded {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let changed = changed(&self.files);
        if loaded.changed != changed {
            match load(&self.files) {
                Ok(new) => *loaded = new,
                Err(error) => {
                    warn!(%error, "cannot reload the certificates; keeping the previous ones");
                    loaded.changed = changed;
                }
            }
        }
        loaded.clone()
    }

    async fn connect(&self, stream: TcpStream) -> io::Result<Secured> {
        let addr: SocketAddr = stream.peer_addr()?;
        let name = ServerName::IpAddress(addr.ip().into());
        let Loaded { connect, trust, .. } = self.current();
        let stream = TlsConnector::from(connect).connect(name, stream).await;
        Ok(identified(stream.map_err(explained)?.into(), &trust))
    }

    async fn accept(&self, stream: TcpStream) -> io::Result<Secured> {
        let Loaded { accept, trust, .. } = self.current();
        let acceptor = TlsAcceptor::from(accept.expect("an accepting side has a key"));
        let stream = acceptor.accept(stream).await;
        Ok(identified(stream.map_err(explained)?.into(), &trust))
    }
}

/// A connection after the handshake, and the identity in the peer's certificate.
type Secured = (Box<TlsStream<TcpStream>>, Option<Identity>);

fn identified(stream: TlsStream<TcpStream>, trust: &Trust) -> Secured {
    let identity = trust.identity(stream.get_ref().1.peer_certificates());
    (Box::new(stream), identity)
}

/// A handshake task, which is aborted when this is dropped.
struct Handshake(JoinHandle<io::Result<Secured>>);

impl Future for Handshake {
    type Output = io::Result<Secured>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<Secured>> {
        let done = ready!(Pin::new(&mut self.0).poll(cx));
        Poll::Ready(done.unwrap_or_else(|stopped| Err(stopped.into())))
    }
}

impl Drop for Handshake {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn changed(files: &TlsFiles) -> [Option<SystemTime>; 2] {
    [&files.keys, &files.trust]
        .map(|file| fs::metadata(file.as_ref()?).and_then(|m| m.modified()).ok())
}

fn load(files: &TlsFiles) -> Result<Loaded, String> {
    let changed = changed(files);
    #[expect(
        deprecated,
        reason = "its successor is a C library that takes minutes to build"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let algorithms = provider.signature_verification_algorithms;
    let trust = match &files.trust {
        None => Trust::new(Vec::new(), files, algorithms).expect("an empty store is valid"),
        Some(path) => {
            Trust::new(certificates(path)?, files, algorithms).map_err(|error| at(path, &error))?
        }
    };
    let trust = Arc::new(trust);
    let keys = match &files.keys {
        None => None,
        Some(path) => {
            let key = PrivateKeyDer::from_pem_file(path).map_err(|error| match error {
                pem::Error::NoItemsFound => at(path, &"no unencrypted private key found"),
                error => at(path, &error),
            })?;
            Some((path, certificates(path)?, key))
        }
    };
    let accept = match &keys {
        None => None,
        Some((path, chain, key)) => {
            let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
            let builder = builder.with_safe_default_protocol_versions();
            let builder = builder.map_err(|error| error.to_string())?;
            let builder = builder.with_client_cert_verifier(trust.clone());
            let config = builder.with_single_cert(chain.clone(), key.clone_key());
            let mut config = config.map_err(|error| at(path, &error))?;
            // Disable resumption, because a resumed session skips certificate verification
            // indefinitely.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
            Some(Arc::new(config))
        }
    };
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| error.to_string())?;
    let builder = builder.dangerous();
    let builder = builder.with_custom_certificate_verifier(trust.clone());
    let mut connect = match keys {
        None => builder.with_no_client_auth(),
        Some((path, chain, key)) => {
            let config = builder.with_client_auth_cert(chain, key);
            config.map_err(|error| at(path, &error))?
        }
    };
    connect.resumption = Resumption::disabled();
    Ok(Loaded {
        changed,
        trust,
        accept,
        connect: Arc::new(connect),
    })
}

fn at(path: &Path, error: &dyn std::fmt::Display) -> String {
    let hint = "expected PEM with X.509 v3 certificates";
    format!("{}: {error} ({hint})", path.display())
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let found = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
    let found: Vec<_> = found.map_err(|error| at(path, &error))?;
    if found.is_empty() {
        Err(at(path, &"no certificate found"))
    } else {
        Ok(found)
    }
}

/// The first byte of a TLS record that begins a handshake. No plaintext connection begins with this
/// byte: a client starts with a small frame length, and both four-letter commands and the hello
/// between servers start with a letter.
const HANDSHAKE: u8 = 22;

/// A connection on a port with TLS.
pub struct Connection {
    state: State,
    /// Set after the handshake, if the other side has a certificate.
    pub(crate) identity: Arc<OnceLock<Identity>>,
    /// The waker of a task that waits to write. Only reads advance the handshake, so the reader
    /// wakes this task afterwards.
    writer: Option<Waker>,
}

enum State {
    /// No bytes have been received yet.
    Accepted(Accepted),
    Handshake(Handshake),
    Tls(Box<TlsStream<TcpStream>>),
    Plain(TcpStream),
    Failed,
}

struct Accepted {
    stream: TcpStream,
    tls: Arc<Tls>,
    plain_too: bool,
    /// Where the handshake runs.
    handshakes: Handle,
}

impl Connection {
    /// Performs the TLS handshake on an outgoing connection, which verifies the peer's certificate.
    pub(crate) async fn connect(
        stream: TcpStream,
        tls: Arc<Tls>,
        handshakes: &Handle,
    ) -> io::Result<Connection> {
        let handshake = handshakes.spawn(async move { tls.connect(stream).await });
        let mut connection = Connection::new(State::Failed);
        connection.state = connection.secured(Handshake(handshake).await?);
        Ok(connection)
    }

    /// Wraps an accepted connection. The TLS handshake is part of the first read. If `plain_too` is
    /// set, the peer may use plaintext instead.
    pub(crate) fn accepted(
        stream: TcpStream,
        tls: Arc<Tls>,
        plain_too: bool,
        handshakes: Handle,
    ) -> Connection {
        Connection::new(State::Accepted(Accepted {
            stream,
            tls,
            plain_too,
            handshakes,
        }))
    }

    fn new(state: State) -> Connection {
        Connection {
            state,
            identity: Arc::default(),
            writer: None,
        }
    }

    fn secured(&self, (stream, identity): Secured) -> State {
        if let Some(identity) = identity {
            self.identity.get_or_init(|| identity);
        }
        State::Tls(stream)
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        loop {
            let next = match &mut self.state {
                State::Accepted(accepted) => {
                    let mut first = [0];
                    ready!((accepted.stream).poll_peek(cx, &mut ReadBuf::new(&mut first)))?;
                    let State::Accepted(Accepted {
                        stream,
                        tls,
                        plain_too,
                        handshakes,
                    }) = std::mem::replace(&mut self.state, State::Failed)
                    else {
                        unreachable!("the state was just matched")
                    };
                    if plain_too && first[0] != HANDSHAKE {
                        State::Plain(stream)
                    } else {
                        let handshake = async move { tls.accept(stream).await };
                        State::Handshake(Handshake(handshakes.spawn(handshake)))
                    }
                }
                State::Handshake(handshake) => match ready!(Pin::new(handshake).poll(cx)) {
                    Ok(secured) => self.secured(secured),
                    Err(error) => {
                        self.state = State::Failed;
                        self.wake_writer();
                        return Poll::Ready(Err(error));
                    }
                },
                State::Tls(_) | State::Plain(_) | State::Failed => return Poll::Ready(Ok(())),
            };
            self.state = next;
            self.wake_writer();
        }
    }

    fn wake_writer(&mut self) {
        if let Some(writer) = self.writer.take() {
            writer.wake();
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_handshake(cx))?;
        match &mut self.state {
            State::Tls(stream) => match ready!(Pin::new(stream).poll_read(cx, buf)) {
                // Many clients close without a TLS `close_notify`. That is safe to accept, because
                // frames are length-prefixed and truncation is detected.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
                read => Poll::Ready(read.map_err(explained)),
            },
            State::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            _ => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
        }
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.state {
            State::Tls(stream) => Pin::new(stream).poll_write(cx, bytes),
            State::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            State::Failed => Poll::Ready(Err(io::ErrorKind::NotConnected.into())),
            State::Accepted(_) | State::Handshake(_) => {
                self.writer = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Tls(stream) => Pin::new(stream).poll_flush(cx),
            _ => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Tls(stream) => Pin::new(stream).poll_shutdown(cx),
            State::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            _ => Poll::Ready(Ok(())),
        }
    }
}
