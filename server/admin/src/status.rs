//! `gamekeeper status`: the role, replication lag and voting status that each member reports.

use crate::four_letter_commands::PROBLEM;
use crate::server_stats::NOT_SERVING;
use gamekeeper_config::{MEMBERSHIP, ZooCfg};
use gamekeeper_core::base::{Problem, ServerId, Zxid};
use gamekeeper_core::members::{Member, Members};
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::tls::Tls;
use gamekeeper_tokio::{Encrypted, TokioRuntime};
use nix::sys::utsname::uname;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::lookup_host;
use tokio::time::timeout;

/// Timeout for connecting to a member and reading its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

const NEEDS_CREDENTIALS: &str = "to use TLS, pass a client's properties file with \
                                 zookeeper.client.secure=true to --client-configuration";

/// Returns one line per member, and whether all members serve clients, can vote if they are voters,
/// and report no problem.
///
/// The membership comes from the first server that responds to `conf`, or else from `zoo.cfg`.
///
/// # Errors
/// If the client port requires TLS and `tls` is `None`.
pub async fn status(cfg: &ZooCfg, tls: Option<Arc<Tls>>) -> Result<(String, bool), String> {
    let local = Endpoint::local(cfg, tls.as_ref())?;
    let endpoint = |id: &ServerId, line: &Member| Endpoint::of(*id, line, cfg, tls.as_ref());
    let mut current = None;
    for (id, line) in &cfg.members().0 {
        let conf = endpoint(id, line).ask("conf").await.unwrap_or_default();
        current = conf
            .split_once(MEMBERSHIP)
            .and_then(|(_, lines)| Members::parse(lines.lines()));
        if let Some(members) = &mut current {
            // A server may list itself with a wildcard address, which would lead to this host.
            if let Some(own) = members.0.get_mut(id).filter(|own| own.is_wildcard()) {
                own.host.clone_from(&line.host);
            }
            break;
        }
    }
    let mut servers = current.map_or_else(|| cfg.members().0, |members| members.0);
    let mut problems = Vec::new();
    if !cfg.may_reconfigure && !cfg.is_standalone() {
        let file = cfg.members().roles();
        let ensemble = Members(servers.clone()).roles();
        if file != ensemble {
            problems.push((
                "this file".to_string(),
                Problem::MembershipDiffers { file, ensemble }.to_string(),
            ));
        }
        // Prefer the file's lines: their addresses are the ones that work from this host, and they
        // include servers that are not members yet.
        let listed = cfg.servers.iter().filter(|(_, line)| !line.is_wildcard());
        servers.extend(listed.map(|(id, line)| (*id, line.clone())));
    }
    let voters: Vec<String> = servers
        .iter()
        .filter(|(_, line)| !line.observes)
        .map(|(id, _)| id.to_string())
        .collect();
    let mut members: Vec<_> = servers
        .iter()
        .map(|(id, line)| (id.to_string(), endpoint(id, line)))
        .collect();
    if members.is_empty() {
        members.push((cfg.me.to_string(), local));
    }
    let mut responses = Vec::new();
    for (id, at) in members {
        let response = at.ask("srvr").await.and_then(|srvr| {
            let reported = srvr.lines().filter_map(|line| line.strip_prefix(PROBLEM));
            problems.extend(reported.map(|problem| (format!("server {id}"), problem.to_string())));
            let (role, zxid) = state(&srvr)?;
            if role == "observer" && voters.contains(&id) {
                let problem = "this server has not yet learned that it was promoted to a voter";
                problems.push((format!("server {id}"), problem.to_string()));
            }
            if !is_gamekeeper(&srvr) {
                let problem = "Apache ZooKeeper still runs at this address";
                problems.push((format!("server {id}"), problem.to_string()));
            }
            if role == "standalone" && !cfg.is_standalone() {
                let problem = "it runs standalone, with its own tree: correct its server.N lines";
                problems.push((format!("server {id}"), problem.to_string()));
            }
            Ok((role, zxid))
        });
        responses.push((id, at, response));
    }
    let newest = responses
        .iter()
        .filter_map(|(_, _, state)| state.as_ref().ok())
        .map(|(_, zxid)| *zxid)
        .max()
        .unwrap_or(Zxid::ZERO);
    let mut text = String::new();
    for (id, at @ Endpoint { host, port, .. }, response) in &responses {
        let state = match response {
            Ok((role, zxid)) if *zxid == newest => format!("{role}, {zxid}"),
            Ok((role, zxid)) if zxid.epoch() == newest.epoch() => {
                let behind = newest.counter() - zxid.counter();
                format!("{role}, {zxid}, {behind} transactions behind")
            }
            Ok((role, zxid)) => format!("{role}, {zxid}, behind"),
            Err(error) => at.describe(error, cfg),
        };
        text += &format!("server {id} at {host}:{port}: {state}\n");
    }
    for (who, problem) in &problems {
        text += &format!("warning: {who}: {problem}\n");
    }
    let is_healthy = |(role, _): &(String, Zxid)| role != "read-only";
    let all = responses
        .iter()
        .all(|(_, _, state)| state.as_ref().is_ok_and(is_healthy));
    Ok((text, all && problems.is_empty()))
}

/// What a Gamekeeper server reports about its service.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Service {
    /// The server has a quorum, and has applied the transactions up to this zxid.
    Writable(Zxid),
    /// The server serves no clients, or only in read-only mode.
    WithoutQuorum,
}

const TLS_ONLY: &str = "the server has no clientPort without TLS at which to ask it";

/// Asks the server of `cfg` on this host.
///
/// # Errors
/// Why the server cannot be asked.
pub async fn ask_local(cfg: &ZooCfg) -> Result<Service, String> {
    let endpoint = Endpoint::local(cfg, None).map_err(|_| TLS_ONLY)?;
    endpoint.ask_service(cfg).await
}

/// Asks a member at the address in its line.
///
/// # Errors
/// Why the member cannot be asked.
pub async fn ask_member(cfg: &ZooCfg, id: ServerId, line: &Member) -> Result<Service, String> {
    if is_tls_only(cfg) {
        return Err(TLS_ONLY.into());
    }
    Endpoint::of(id, line, cfg, None).ask_service(cfg).await
}

/// The mode that the server of `cfg` on this host reports, such as `follower`.
///
/// # Errors
/// Why the server does not serve clients, or cannot be asked.
pub async fn local_mode(cfg: &ZooCfg, tls: Option<Arc<Tls>>) -> Result<String, String> {
    let srvr = Endpoint::local(cfg, tls.as_ref())?.ask("srvr").await;
    let state = srvr.and_then(|srvr| state(&srvr));
    Ok(state.map_err(|error| format!("srvr: {error}"))?.0)
}

fn secure_addr(cfg: &ZooCfg) -> Option<SocketAddr> {
    cfg.client_tls.as_ref()?.addr
}

fn is_tls_only(cfg: &ZooCfg) -> bool {
    secure_addr(cfg) == Some(cfg.client_addr)
}

/// The client port of a server.
struct Endpoint {
    host: String,
    port: u16,
    tls: Option<Arc<Tls>>,
    /// The host in the server's line, which its certificate may name instead of `host`.
    member_host: String,
}

impl Endpoint {
    /// The server of `cfg`. Like `zkServer.sh status`, it uses TLS only if it has to.
    fn local(cfg: &ZooCfg, tls: Option<&Arc<Tls>>) -> Result<Endpoint, String> {
        if is_tls_only(cfg) && tls.is_none() {
            return Err(format!(
                "the server has no plaintext client port: {NEEDS_CREDENTIALS}"
            ));
        }
        let ip = Some(cfg.client_addr.ip()).filter(|ip| !ip.is_unspecified());
        let line = cfg.servers.get(&cfg.me);
        Ok(Endpoint {
            host: ip.map_or("localhost".to_string(), |ip| ip.to_string()),
            port: cfg.client_addr.port(),
            tls: if is_tls_only(cfg) { tls.cloned() } else { None },
            member_host: line.map_or("localhost", |line| &line.host).to_string(),
        })
    }

    /// A member, whose port defaults to that of this server.
    fn of(id: ServerId, member: &Member, cfg: &ZooCfg, tls: Option<&Arc<Tls>>) -> Endpoint {
        let secure = if tls.is_some() {
            secure_addr(cfg)
        } else {
            None
        };
        let own = secure.unwrap_or(cfg.client_addr);
        let listed = [member]
            .into_iter()
            .chain(cfg.servers.get(&id))
            .find_map(|line| secure.map_or(&line.client, |_| &line.secure_client).clone());
        let (host, port) = listed.unwrap_or((None, own.port()));
        let is_local = |ip: IpAddr| ip.is_unspecified() || ip.is_loopback();
        let host = if id == cfg.me && !own.ip().is_unspecified() {
            Some(own.ip().to_string())
        } else {
            host.filter(|host| host != "localhost" && !host.parse().is_ok_and(is_local))
        };
        Endpoint {
            host: host.unwrap_or_else(|| member.host.clone()),
            port,
            tls: secure.and(tls).cloned(),
            member_host: member.host.clone(),
        }
    }

    /// Describes a failure. Only the server's own response shows that it is not serving.
    fn describe(&self, error: &io::Error, cfg: &ZooCfg) -> String {
        if error.kind() == io::ErrorKind::Other {
            format!("not serving: {error}")
        } else if self.tls.is_none() && secure_addr(cfg).is_some() {
            format!("no response: {error}; {NEEDS_CREDENTIALS}")
        } else {
            format!("no response: {error}")
        }
    }

    /// Asks with `srvr`, which no whitelist disables.
    async fn ask_service(&self, cfg: &ZooCfg) -> Result<Service, String> {
        let failed = |error| format!("srvr: {error}");
        let srvr = self.ask("srvr").await.map_err(failed)?;
        if srvr.starts_with(NOT_SERVING) {
            return Ok(Service::WithoutQuorum);
        }
        let (mode, zxid) = state(&srvr).map_err(failed)?;
        match mode.as_str() {
            _ if !is_gamekeeper(&srvr) => Err("Apache ZooKeeper runs at this address".into()),
            "standalone" if cfg.members().0.len() > 1 => {
                Err("a standalone server runs at this address".into())
            }
            "read-only" => Ok(Service::WithoutQuorum),
            _ => Ok(Service::Writable(zxid)),
        }
    }

    /// Sends a four-letter command to each address of the host, until one accepts the connection.
    async fn ask(&self, word: &str) -> io::Result<String> {
        let mut response = Err(io::ErrorKind::HostUnreachable.into());
        for addr in lookup_host((self.host.as_str(), self.port)).await? {
            let asked = timeout(RESPONSE_TIMEOUT, self.ask_at(addr, word)).await;
            response = asked.unwrap_or_else(|elapsed| Err(elapsed.into()));
            if !response
                .as_ref()
                .is_err_and(|error| error.kind() != io::ErrorKind::InvalidData)
            {
                break;
            }
        }
        response
    }

    async fn ask_at(&self, addr: SocketAddr, word: &str) -> io::Result<String> {
        let runtime = TokioRuntime::with_tls(Encrypted {
            connect: self.tls.clone(),
            ..Encrypted::default()
        });
        let (mut read, mut write) = runtime.connect(addr).await?;
        let kernel = uname()?;
        let mut names = vec![&*self.host, &self.member_host];
        if addr.ip().is_loopback() || addr.ip().is_unspecified() {
            names.extend(kernel.nodename().to_str().into_iter().chain(["localhost"]));
        }
        TokioRuntime::check_host(&write, &names).map_err(|named| {
            let error = format!("the certificate names {named}, not {}", self.host);
            io::Error::new(io::ErrorKind::InvalidData, error)
        })?;
        write.write_all(word.as_bytes()).await?;
        write.flush().await?;
        let mut response = Vec::new();
        match read.read_to_end(&mut response).await {
            // A server may close a TLS connection without a closing alert.
            Err(error) if error.kind() != io::ErrorKind::UnexpectedEof => Err(error),
            _ if response.is_empty() => Err(io::ErrorKind::ConnectionAborted.into()),
            _ => Ok(String::from_utf8_lossy(&response).into_owned()),
        }
    }
}

fn is_gamekeeper(srvr: &str) -> bool {
    srvr.contains("-gamekeeper-")
}

/// Parses the role and the last zxid.
fn state(srvr: &str) -> io::Result<(String, Zxid)> {
    let value = |key| srvr.lines().find_map(|line| line.strip_prefix(key));
    let zxid = value("Zxid: 0x").and_then(|zxid| u64::from_str_radix(zxid, 16).ok());
    let (Some(mode), Some(zxid)) = (value("Mode: "), zxid) else {
        return Err(io::Error::other(srvr.lines().next().unwrap_or_default()));
    };
    Ok((mode.to_string(), Zxid(zxid)))
}
