//! `zkcli proxy`: records the connections of existing clients.
//!
//! Clients in any language connect to the proxy instead of the servers. The proxy forwards all
//! bytes unchanged and records requests, responses, sessions and watch events with their zxids,
//! including those that client libraries hide.
//!
//! | module | content |
//! |---|---|
//! | [`decoder`] | decodes the bytes of a connection |
//! | [`session_registry`] | assigns connections to sessions and writes the history |
//! | `relay` | forwards one connection |
//! | `start` | reads the initial znode tree before recording starts, for `--exclusive` |
//!
//! TLS is not supported. The servers check ACLs of the scheme `ip` against the proxy's address, not
//! the client's.

pub mod decoder;
mod relay;
pub mod session_registry;
mod start;

pub use session_registry::ProxySummary;

use crate::arguments::ProxyArguments;
use crate::console::print_error;
use crate::history_file::HistoryFile;
use crate::hosts::{self, Host};
use crate::stop::until_stopped;
use anyhow::{Context as _, bail};
use gamekeeper_checker::history::{Start, World};
use gamekeeper_tokio::TokioRuntime;
use relay::relay;
use session_registry::SessionRegistry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// Maximum number of concurrent connections. Further clients wait until one is closed.
pub const CONNECTIONS_MAX: usize = 4096;
/// How often records are written to the file.
const WRITE_EVERY: Duration = Duration::from_millis(200);
/// Pause after a failed accept; the usual reason is too many open files.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub struct Proxy {
    /// The listen addresses, in the order of the arguments.
    pub addrs: Vec<SocketAddr>,
    registry: SessionRegistry,
    tasks: JoinSet<()>,
}

impl Proxy {
    /// Starts listening and recording.
    ///
    /// # Errors
    ///
    /// An address cannot be used, the file cannot be written, or the tree cannot be read.
    pub async fn open(arguments: &ProxyArguments) -> anyhow::Result<Proxy> {
        let mut routes = Vec::new();
        for route in &arguments.listen {
            let Some((listen_addr, server)) = route.split_once('=') else {
                bail!("--listen: {route:?} is not ADDRESS=HOST:PORT, as in 127.0.0.1:3181=h1:2181");
            };
            let listen_addr = Host::parse(listen_addr)?.resolve_one_family().await?[0];
            let server = Host::parse(server)?;
            let listener = TcpListener::bind(listen_addr).await;
            let listener =
                listener.with_context(|| format!("--listen: cannot listen on {listen_addr}"))?;
            routes.push((listener, server));
        }
        HistoryFile::check_writable(&arguments.out)?;
        let rt = TokioRuntime::new();
        let servers: Vec<Host> = routes.iter().map(|(_, server)| server.clone()).collect();
        let servers = hosts::resolve(&servers).await?;
        let servers: Vec<SocketAddr> = servers.iter().map(|server| server.addr).collect();
        let (world, start) = if arguments.exclusive {
            let file = arguments.auth_file.as_deref();
            let credentials = file.map_or(Ok(Vec::new()), start::credentials)?;
            let start = start::read_tree(&rt, &servers, &credentials).await?;
            (World::Closed, start)
        } else {
            (World::Open, Start::Fresh)
        };
        let file = HistoryFile::create(&arguments.out, arguments.service.header(world, start))?;
        let registry = SessionRegistry::new(file, rt);
        let mut proxy = Proxy {
            addrs: Vec::new(),
            registry,
            tasks: JoinSet::new(),
        };
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        for (id, (listener, server)) in (1..).zip(routes) {
            let listen_addr = listener.local_addr();
            let listen_addr = listen_addr.context("--listen")?;
            proxy.addrs.push(listen_addr);
            let registry = proxy.registry.clone();
            let accepting = accept(listener, server, id, registry, permits.clone());
            proxy.tasks.spawn(accepting);
        }
        let registry = proxy.registry.clone();
        proxy.tasks.spawn(async move {
            loop {
                tokio::time::sleep(WRITE_EVERY).await;
                if let Err(error) = registry.flush() {
                    // The proxy stops recording, but keeps forwarding connections.
                    print_error(&format!("zkcli: {error:#}; recording has stopped"));
                    return;
                }
            }
        });
        Ok(proxy)
    }

    /// Ends the recording and drops all connections.
    ///
    /// # Errors
    ///
    /// The history could not be written completely.
    pub async fn close(mut self) -> anyhow::Result<ProxySummary> {
        let summary = self.registry.finish();
        self.tasks.shutdown().await;
        summary
    }
}

/// Accepts connections for one server.
async fn accept(
    listener: TcpListener,
    server: Host,
    id: u32,
    registry: SessionRegistry,
    permits: Arc<Semaphore>,
) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let permit = permits.clone().acquire_owned().await;
        match listener.accept().await {
            Ok((client, _)) => {
                let server = server.clone();
                let registry = registry.clone();
                connections.spawn(async move {
                    relay(client, server, id, registry).await;
                    drop(permit);
                });
            }
            Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
        }
    }
}

/// Records until the time limit is reached or a signal arrives.
///
/// # Errors
///
/// As [`Proxy::open`] and [`Proxy::close`].
pub async fn run(arguments: ProxyArguments) -> anyhow::Result<ProxySummary> {
    let proxy = Proxy::open(&arguments).await?;
    for (listen_addr, route) in proxy.addrs.iter().zip(&arguments.listen) {
        let server = route.split_once('=').map_or("", |(_, server)| server);
        print_error(&format!("zkcli: {listen_addr} forwards to {server}"));
    }
    until_stopped(arguments.seconds).await;
    proxy.close().await
}
