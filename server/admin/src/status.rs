//! `gamekeeper status`: the role, replication lag and voting status that each member reports.

use crate::four_letter_commands::PROBLEM;
use gamekeeper_config::{MEMBERSHIP, ZooCfg};
use gamekeeper_core::base::{Problem, ServerId, Zxid};
use gamekeeper_core::members::{Member, Members};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Timeout for connecting to a member and for reading its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns one line per member, and whether all members serve clients, can vote if they are voters,
/// and report no problem.
///
/// The membership comes from the first server that responds to `conf`, or else from `zoo.cfg`.
///
/// # Errors
/// If there is no plaintext client port for four-letter commands.
pub fn status(cfg: &ZooCfg) -> Result<(String, bool), String> {
    let tls = cfg.client_tls.as_ref().and_then(|tls| tls.addr);
    if tls == Some(cfg.client_addr) {
        let hint = "query each server's /readyz or admin server instead";
        return Err(format!("status needs a clientPort without TLS: {hint}"));
    }
    let current = cfg.servers.iter().find_map(|(id, line)| {
        let conf = ask(&client_address(*id, line, cfg), "conf").ok()?;
        Members::parse(conf.split_once(MEMBERSHIP)?.1.lines())
    });
    let mut servers = current.map_or_else(|| cfg.servers.clone(), |members| members.0);
    let mut problems = Vec::new();
    if !cfg.may_reconfigure && !cfg.is_standalone() {
        let (file, ensemble) = (cfg.members().roles(), Members(servers.clone()).roles());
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
    let voters = servers.iter().filter(|(_, line)| !line.observes);
    let voters: Vec<String> = voters.map(|(id, _)| id.to_string()).collect();
    let members = servers.iter();
    let members = members.map(|(id, line)| (id.to_string(), client_address(*id, line, cfg)));
    let mut members: Vec<_> = members.collect();
    if members.is_empty() {
        let (ip, port) = (cfg.client_addr.ip(), cfg.client_addr.port());
        let host = if ip.is_unspecified() {
            "localhost".to_string()
        } else {
            ip.to_string()
        };
        members.push((cfg.me.to_string(), (host, port)));
    }
    let responses = members.into_iter().map(|(id, at)| {
        let response = ask(&at, "srvr").and_then(|srvr| {
            let reported = srvr.lines().filter_map(|line| line.strip_prefix(PROBLEM));
            problems.extend(reported.map(|problem| (format!("server {id}"), problem.to_string())));
            let (role, zxid) = state(&srvr)?;
            if role == "observer" && voters.contains(&id) {
                let problem = "this server has not yet learned that it was promoted to a voter";
                problems.push((format!("server {id}"), problem.to_string()));
            }
            Ok((role, zxid))
        });
        (id, at, response)
    });
    let responses: Vec<_> = responses.collect();
    let states = responses
        .iter()
        .filter_map(|(_, _, state)| state.as_ref().ok());
    let newest = states.map(|(_, zxid)| *zxid).max().unwrap_or(Zxid::ZERO);
    let mut text = String::new();
    for (id, (host, port), response) in &responses {
        let state = match response {
            Ok((role, zxid)) if *zxid == newest => format!("{role}, {zxid}"),
            Ok((role, zxid)) if zxid.epoch() == newest.epoch() => {
                let behind = newest.counter() - zxid.counter();
                format!("{role}, {zxid}, {behind} transactions behind")
            }
            Ok((role, zxid)) => format!("{role}, {zxid}, behind"),
            Err(error) => format!("not serving: {error}"),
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

/// Checks that the server of `cfg` runs on this host and has a quorum.
///
/// # Errors
/// Why that is not the case, or cannot be determined.
pub fn check_quorum(cfg: &ZooCfg) -> Result<(), String> {
    if cfg.client_tls.as_ref().and_then(|tls| tls.addr) == Some(cfg.client_addr) {
        return Err("the server has no clientPort without TLS at which to ask it".into());
    }
    let ip = Some(cfg.client_addr.ip()).filter(|ip| !ip.is_unspecified());
    let ip = ip.unwrap_or([127, 0, 0, 1].into());
    let srvr = ask(&(ip.to_string(), cfg.client_addr.port()), "srvr");
    match srvr.and_then(|srvr| state(&srvr)) {
        Ok((mode, _)) if mode == "read-only" => Err("the server is in read-only mode".into()),
        Ok(_) => Ok(()),
        Err(error) => Err(format!("srvr: {error}")),
    }
}

/// The client address of a member. The port defaults to this server's client port.
fn client_address(id: ServerId, member: &Member, cfg: &ZooCfg) -> (String, u16) {
    let in_file = cfg.servers.get(&id).and_then(|line| line.client.as_ref());
    let port = member.client.as_ref().or(in_file).map(|(_, port)| *port);
    let port = port.unwrap_or(cfg.client_addr.port());
    (member.host.clone(), port)
}

/// Sends a four-letter command and returns the response.
fn ask(at: &(String, u16), word: &str) -> io::Result<String> {
    let mut connected = Err(io::Error::other("the host name resolves to no address"));
    for addr in (at.0.as_str(), at.1).to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&addr, RESPONSE_TIMEOUT));
    }
    let mut stream = connected?;
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
    stream.write_all(word.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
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
