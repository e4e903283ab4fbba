//! HTTP endpoints for operators and their tools.
//!
//! | path | response |
//! |---|---|
//! | `/commands`, `/commands/NAME` | the commands of ZooKeeper's admin server, as JSON; 503 until the client port is open |
//! | `/commands/snapshot` | all data, as an Apache ZooKeeper snapshot; 503 without a quorum |
//! | `/commands/transfer_leadership`, `/commands/set_log_level` | see `control` |
//! | `/commands/raise_feature_level` | confirms an upgrade |
//! | `/metrics` | Prometheus metrics |
//! | `/healthz` | 200 as long as the process responds |
//! | `/readyz` | 200 while this server serves clients and, if it is a voter, can vote; else 503 |
//!
//! The server's event loop (the driver) computes the responses between two steps of the state
//! machine. It produces a long response in chunks, as the client reads it. A snapshot is read from
//! disk.

mod control;
mod download;
mod feature_level;

use crate::certificates::Certificates;
use crate::listing::{CHUNK_BYTES, Listing};
use crate::{admin_commands, metrics};
use bytes::Bytes;
use download::BodyWriter;
use gamekeeper_config::{Commands, HttpPort, ZooCfg};
use gamekeeper_core::base::{Input, Now};
use gamekeeper_core::replication::log::StoreConfig;
use gamekeeper_core::replication::zab::Zab;
use gamekeeper_core::server::Server;
use gamekeeper_core::service::auth::digest_id;
use gamekeeper_data as data;
use gamekeeper_server::{Query, Report};
use gamekeeper_tokio::tls::{Connection, Tls};
use gamekeeper_tokio::{Encryption, ListeningSocket};
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::{sleep, timeout};

/// Maximum number of connections per port. A further connection evicts the oldest.
const CONNECTIONS_MAX: usize = 128;

/// Timeout for the TLS handshake and for reading the request headers.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// Maximum lifetime of a connection, which carries one request. It is long enough for a snapshot
/// download.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(600);

/// Timeout for the driver's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Limit on the request headers, and on the response bytes that a connection buffers before it asks
/// for the next chunk.
const BUFFER_BYTES_MAX: usize = 64 << 10;

const NOT_RESPONDING: &str = "the server is not responding";

#[derive(Clone)]
pub struct Admin {
    pub queries: mpsc::Sender<Query>,
    pub cfg: Arc<ZooCfg>,
    pub store: StoreConfig,
    pub certificates: Certificates,
    /// Allows one snapshot download at a time, because building a snapshot takes as much memory as
    /// the server itself.
    pub snapshots: Arc<Semaphore>,
    /// Why the server is waiting to start, if it is.
    pub obstacle: watch::Sender<Option<String>>,
}

/// The permit of the snapshot that a connection downloads, for as long as that download runs.
type Download = Arc<OnceLock<Weak<OwnedSemaphorePermit>>>;

/// A response whose only header is its content type.
struct Page {
    status: StatusCode,
    content_type: &'static str,
    body: Content,
}

type Content = Either<Full<Bytes>, Chunks>;

/// A body that is produced on demand. An error aborts the connection, so that the client can tell that the
/// response is incomplete.
struct Chunks(mpsc::Receiver<Result<Frame<Bytes>, &'static str>>);

impl Body for Chunks {
    type Data = Bytes;
    type Error = &'static str;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, &'static str>>> {
        self.0.poll_recv(cx)
    }
}

fn whole(bytes: impl Into<Bytes>) -> Content {
    Either::Left(Full::new(bytes.into()))
}

impl Admin {
    /// Opens a port and serves it as long as the process runs.
    ///
    /// # Errors
    /// If the port cannot be opened, unless it is optional and in use.
    pub async fn listen(&self, port: &HttpPort) -> Result<(), String> {
        let addr = port.addr;
        let commands = port.commands;
        let encryption = encryption(port)?;
        let key = port.key;
        let listener = match ListeningSocket::bind(addr, self.cfg.prefers_ipv4).await {
            Ok(listener) => listener,
            Err(error) if port.is_optional && error.kind() == io::ErrorKind::AddrInUse => {
                tracing::warn!(%addr, %error, "running without the admin server: set {key} to a free port");
                return Ok(());
            }
            Err(error) => {
                let setting = format!("{key}={}", addr.port());
                return Err(format!(
                    "{setting}: cannot listen on {addr}: {error}: choose another port"
                ));
            }
        };
        self.certificates.add(&encryption);
        tracing::info!(url = %port.url(), "serving HTTP");
        let admin = self.clone();
        tokio::spawn(async move {
            // The connections are ordered oldest first. Snapshot downloads are exempt from
            // eviction.
            let mut open = VecDeque::<(AbortHandle, Download)>::new();
            loop {
                let Ok((stream, client)) = poll_fn(|cx| listener.poll_accept(cx)).await else {
                    // Usually the process is out of file descriptors.
                    sleep(Duration::from_millis(50)).await;
                    continue;
                };
                open.retain(|(task, _)| !task.is_finished());
                let is_evictable = |(_, download): &(AbortHandle, Download)| {
                    download
                        .get()
                        .is_none_or(|permit| permit.strong_count() == 0)
                };
                if open.len() == CONNECTIONS_MAX
                    && let Some(index) = open.iter().position(is_evictable)
                    && let Some((oldest, _)) = open.remove(index)
                {
                    oldest.abort();
                }
                let admin = admin.clone();
                let download = Download::default();
                let stream = wrap(stream, &encryption);
                let shared = Arc::clone(&download);
                let task = tokio::spawn(async move {
                    let served = admin.serve(stream, client, commands, &shared);
                    let _ = timeout(CONNECTION_TIME_MAX, served).await;
                });
                open.push_back((task.abort_handle(), download));
            }
        });
        Ok(())
    }

    async fn serve(
        &self,
        stream: Box<dyn Stream>,
        client: SocketAddr,
        offered: Commands,
        download: &Download,
    ) {
        let commands = offered != Commands::None;
        let service = service_fn(|request: Request<Incoming>| async move {
            let page = match request.uri().path() {
                "/commands/snapshot" | "/commands/snap" if commands => {
                    self.snapshot(&request, client, download).await
                }
                "/commands/transfer_leadership" | "/commands/set_log_level" if commands => {
                    Err(self.control(&request, client).await)
                }
                "/commands/raise_feature_level" if commands => {
                    Err(self.raise_level(&request, client).await)
                }
                _ => Err(self.page(&request, client, offered).await),
            };
            let response = page.unwrap_or_else(|page| {
                let response = Response::builder()
                    .status(page.status)
                    .header(CONTENT_TYPE, page.content_type);
                let response = response.body(page.body);
                response.expect("status and header are valid")
            });
            Ok::<_, Infallible>(response)
        });
        let mut http = http1::Builder::new();
        let served = http
            .keep_alive(false)
            .half_close(true)
            .max_buf_size(BUFFER_BYTES_MAX)
            .timer(TokioTimer::new())
            .header_read_timeout(REQUEST_TIME_MAX)
            .serve_connection(TokioIo::new(stream), service);
        // An error affects only this client.
        let _ = served.await;
    }

    async fn page(
        &self,
        request: &Request<Incoming>,
        client: SocketAddr,
        offered: Commands,
    ) -> Page {
        let commands = offered != Commands::None;
        if ![Method::GET, Method::HEAD, Method::POST].contains(request.method()) {
            return text(StatusCode::METHOD_NOT_ALLOWED, "use GET");
        }
        let path = request.uri().path().trim_end_matches('/');
        if path != "/healthz"
            && let Some(reason) = &*self.obstacle.borrow()
        {
            return text(StatusCode::SERVICE_UNAVAILABLE, reason);
        }
        if commands
            && path.starts_with("/commands")
            && let Err(rejection) = self.check_client_port().await
        {
            return rejection;
        }
        match path {
            "/healthz" => text(StatusCode::OK, "ok"),
            "/readyz" => match self.ask(|server, now| (server.readiness(now), None)).await {
                Some(Ok(())) => text(StatusCode::OK, "ok"),
                Some(Err(reason)) => text(StatusCode::SERVICE_UNAVAILABLE, &reason),
                None => not_responding(),
            },
            "/metrics" => {
                let body = self.ask(|server, now| (metrics::prometheus(server, now), None));
                let kind = "text/plain; version=0.0.4; charset=utf-8";
                let Some(mut body) = body.await else {
                    return not_responding();
                };
                let certificates = self.certificates.clone();
                body.extend(spawn_blocking(move || certificates.prometheus()).await);
                Page {
                    status: StatusCode::OK,
                    content_type: kind,
                    body: whole(body),
                }
            }
            "/commands" if commands => Page {
                status: StatusCode::OK,
                content_type: "text/html; charset=utf-8",
                body: whole(links()),
            },
            _ => match path.strip_prefix("/commands/") {
                Some(name) if commands => {
                    let action = "run this command, unless admin.serverAddress is set";
                    if offered == Commands::Public
                        && admin_commands::is_confidential(name)
                        && let Err(rejection) = self.authorize(request, client, action).await
                    {
                        return rejection;
                    }
                    self.command(name.to_string()).await
                }
                _ => text(StatusCode::NOT_FOUND, &format!("not found: {path}")),
            },
        }
    }

    /// Fails while the client port is closed, because probes use the commands as they use the
    /// four-letter commands.
    async fn check_client_port(&self) -> Result<(), Page> {
        let checked = self.ask(|server, now| {
            let is_open = server.zab().is_some_and(Zab::is_client_port_open);
            let checked = if is_open {
                Ok(())
            } else {
                server.readiness(now)
            };
            (checked, None)
        });
        let checked = checked.await.ok_or_else(not_responding)?;
        checked.map_err(|reason| text(StatusCode::SERVICE_UNAVAILABLE, &reason))
    }

    /// Checks that the request carries the super user's password.
    async fn authorize(
        &self,
        request: &Request<Incoming>,
        client: SocketAddr,
        action: &str,
    ) -> Result<(), Page> {
        let rejected = |status, reason: &str| Err(text(status, reason));
        let Some(credential) = request.headers().get(AUTHORIZATION) else {
            let hint = "add the header Authorization: digest super:PASSWORD";
            let why = format!("only the super user may {action}: {hint}");
            return rejected(StatusCode::UNAUTHORIZED, &why);
        };
        let user = credential
            .as_bytes()
            .strip_prefix(b"digest ")
            .map(digest_id);
        let is_right = user.is_some() && user == self.cfg.accounts.super_digest;
        // A throttled address is rejected whether or not its password is right.
        let is_throttled = self.ask(move |server, now| {
            let is_throttled = server
                .clients()
                .throttle()
                .is_throttled(client.ip(), now.mono);
            let rejection = Input::AdminRejected { addr: client };
            (
                is_throttled,
                (is_throttled || !is_right).then_some(rejection),
            )
        });
        if is_throttled.await.ok_or_else(not_responding)? {
            let why = "this address has tried too many passwords: retry later";
            return rejected(StatusCode::TOO_MANY_REQUESTS, why);
        }
        if !is_right {
            let why = format!(
                "only the super user may {action}: see DigestAuthenticationProvider.superDigest in zoo.cfg"
            );
            return rejected(StatusCode::FORBIDDEN, &why);
        }
        Ok(())
    }

    async fn snapshot(
        &self,
        request: &Request<Incoming>,
        client: SocketAddr,
        download: &Download,
    ) -> Result<Response<Content>, Page> {
        let rejected = |status, reason: &str| Err(text(status, reason));
        if !self.cfg.serves_snapshots {
            let why = "snapshots are disabled by admin.snapshot.enabled in zoo.cfg";
            return rejected(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        self.authorize(request, client, "download a snapshot")
            .await?;
        let Ok(permit) = Arc::clone(&self.snapshots).try_acquire_owned() else {
            let why = "another snapshot is in progress: retry later";
            return rejected(StatusCode::TOO_MANY_REQUESTS, why);
        };
        let permit = Arc::new(permit);
        let _first = download.set(Arc::downgrade(&permit));
        let cfg = Arc::clone(&self.cfg);
        let store = self.store;
        let runtime = Handle::current();
        let applied = self.ask(|server, now| (download::current_zxid(server, now), None));
        let Some(applied) = applied.await.ok_or_else(not_responding)? else {
            return Err(download::reject_outdated("is not in contact with a quorum"));
        };
        let (writer, body) = BodyWriter::new();
        let (respond, response) = oneshot::channel();
        // One thread builds the tree and frees it, so that the allocator can release that memory.
        spawn_blocking(move || {
            let taken = runtime.block_on(data::snapshot(&cfg, store, applied));
            let response = match &taken {
                Ok(Some(taken)) => Ok(snapshot_response(taken, body)),
                Ok(None) => Err(download::reject_outdated(data::SLOW_LOG)),
                Err(error) => Err(text(
                    StatusCode::INTERNAL_SERVER_ERROR,
                    &format!("{error:#}"),
                )),
            };
            if respond.send(response).is_ok()
                && let Ok(Some(taken)) = taken
                && let Err(error) = writer.send(taken, permit)
            {
                tracing::warn!(addr = %client, %error, "a snapshot download is incomplete");
            }
        });
        response.await.map_err(|_| not_responding())?
    }

    async fn command(&self, name: String) -> Page {
        let cfg = Arc::clone(&self.cfg);
        let response =
            self.ask(move |server, now| admin_commands::respond(&name, &cfg, server, now));
        let body = async { self.content(response.await?).await };
        let page = |body| Page {
            status: StatusCode::OK,
            content_type: "application/json",
            body,
        };
        body.await.map_or_else(not_responding, page)
    }

    /// Returns a short listing as a whole, and a long one as chunks that are produced on demand.
    async fn content(&self, listing: Listing) -> Option<Content> {
        let (first, mut rest) = self.next_chunk(listing).await?;
        if rest.is_none() {
            return Some(whole(first));
        }
        let admin = self.clone();
        let (chunks, body) = mpsc::channel(1);
        chunks
            .try_send(Ok(Frame::data(first)))
            .expect("the channel is empty");
        tokio::spawn(async move {
            while let Some(listing) = rest.take()
                && let Ok(capacity) = chunks.reserve().await
            {
                let chunk = admin.next_chunk(listing).await.ok_or(NOT_RESPONDING);
                capacity.send(chunk.map(|(chunk, more)| {
                    rest = more;
                    Frame::data(chunk)
                }));
            }
        });
        Some(Either::Right(Chunks(body)))
    }

    /// Returns the next chunk and the rest of the listing. Every chunk but the last has at least
    /// [`CHUNK_BYTES`].
    async fn next_chunk(&self, listing: Listing) -> Option<(Bytes, Option<Listing>)> {
        let mut bytes = Vec::new();
        let mut rest = Some(listing);
        while let Some(mut listing) = rest.take_if(|_| bytes.len() < CHUNK_BYTES) {
            let written = self.ask(move |server, now| {
                let has_more = listing.write_chunk(server, now, &mut bytes);
                ((bytes, has_more.then_some(listing)), None)
            });
            (bytes, rest) = written.await?;
        }
        Some((bytes.into(), rest))
    }

    /// Runs a query on the driver. Returns `None` if the driver does not respond, because it is
    /// still opening the data directory or has ended.
    async fn ask<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Server, Now) -> (T, Option<Input>) + Send + 'static,
    ) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let query: Query = Box::new(move |server, now| {
            let (value, input) = query(server, now);
            let _ = sender.send(value);
            input
        });
        let asked = async {
            self.queries.send(query).await.ok()?;
            receiver.await.ok()
        };
        timeout(RESPONSE_TIMEOUT, asked).await.ok()?
    }
}

fn snapshot_response(taken: &data::Download, body: Chunks) -> Response<Content> {
    // The length lets a client detect a truncated download, even with HTTP/1.0.
    Response::builder()
        .header(CONTENT_TYPE, "application/octet-stream")
        .header(CONTENT_LENGTH, taken.bytes)
        .header("last_zxid", taken.zxid.to_string())
        .header("snapshot_size", taken.bytes)
        .body(Either::Right(body))
        .expect("the headers are valid")
}

/// Loads the port's TLS keystore and truststore, if it uses TLS.
pub fn encryption(port: &HttpPort) -> Result<Encryption, String> {
    let Some(settings) = &port.tls else {
        return Ok(Encryption::Plain);
    };
    let tls = Arc::new(Tls::load(settings.files.clone())?);
    Ok(if settings.accepts_plaintext {
        Encryption::Both(tls)
    } else {
        Encryption::Tls(tls)
    })
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// Adds TLS to an accepted connection. The handshake runs on the thread of the HTTP ports, so that
/// it does not delay the handshakes of clients and peers.
fn wrap(stream: TcpStream, encryption: &Encryption) -> Box<dyn Stream> {
    let accepts_plaintext = matches!(encryption, Encryption::Both(_));
    match encryption {
        Encryption::Plain => Box::new(stream),
        Encryption::Tls(tls) | Encryption::Both(tls) => {
            let tls = Arc::clone(tls);
            let here = Handle::current();
            Box::new(Connection::accepted(stream, tls, accepts_plaintext, here))
        }
    }
}

/// A plain-text page with one line.
fn text(status: StatusCode, line: &str) -> Page {
    Page {
        status,
        content_type: "text/plain; charset=utf-8",
        body: whole(format!("{line}\n")),
    }
}

fn not_responding() -> Page {
    text(StatusCode::SERVICE_UNAVAILABLE, NOT_RESPONDING)
}

fn links() -> String {
    admin_commands::COMMANDS
        .iter()
        .map(|names| names[0])
        .map(|name| format!("<a href=\"/commands/{name}\">{name}</a><br/>\n"))
        .collect()
}
