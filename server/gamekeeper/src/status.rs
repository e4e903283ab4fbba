//! `gamekeeper status`: who leads, who lags and who has no vote, as every member says of itself.

use crate::four_letter_commands::PROBLEM;
use crate::zoo_cfg::{MEMBERSHIP, ZooCfg};
use gamekeeper_core::base::{Problem, ServerId, Zxid};
use gamekeeper_core::members::{Member, Members};
use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

/// Longest wait for a member.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// One line for each member, and whether all of them serve clients, have their vote and report no problem.
///
/// The members are those that a server names (`conf`), or else those of `zoo.cfg`.
///
/// # Errors
/// Without a port for four-letter words.
pub fn status(cfg: &ZooCfg) -> Result<(String, bool), String> {
    let tls = cfg.client_tls.as_ref().and_then(|tls| tls.addr);
    if tls == Some(cfg.client_addr) {
        let cure = "ask each server's /readyz, or its admin server";
        return Err(format!("status needs a clientPort without TLS: {cure}"));
    }
    let present = cfg.servers.iter().find_map(|(id, line)| {
        let conf = ask(&client_address(*id, line, cfg), "conf").ok()?;
        Members::parse(conf.split_once(MEMBERSHIP)?.1.lines())
    });
    let mut servers = present.map_or_else(|| cfg.servers.clone(), |members| members.0);
    let mut problems = Vec::new();
    if !cfg.may_reconfigure && !cfg.members().0.is_empty() {
        let (file, ensemble) = (cfg.members().roles(), Members(servers.clone()).roles());
        if file != ensemble {
            problems.push((
                "this file".to_string(),
                Problem::MembershipDiffers { file, ensemble }.to_string(),
            ));
        }
        // The file has the addresses that are valid here, and the servers that wait to be added.
        let listed = cfg.servers.iter().filter(|(_, line)| !line.is_wildcard());
        servers.extend(listed.map(|(id, line)| (*id, line.clone())));
    }
    let members = servers.iter();
    let members = members.map(|(id, line)| (id.to_string(), client_address(*id, line, cfg)));
    let mut members: Vec<_> = members.collect();
    if members.is_empty() {
        let (ip, port) = (cfg.client_addr.ip(), cfg.client_addr.port());
        let host = match ip.is_unspecified() {
            true => "localhost".to_string(),
            false => ip.to_string(),
        };
        members.push((cfg.me.to_string(), (host, port)));
    }
    let answers = members.into_iter().map(|(id, at)| {
        let answer = ask(&at, "srvr").and_then(|srvr| {
            let reported = srvr.lines().filter_map(|line| line.strip_prefix(PROBLEM));
            problems.extend(reported.map(|problem| (format!("server {id}"), problem.to_string())));
            state(&srvr, &ask(&at, "mntr")?)
        });
        (id, at, answer)
    });
    let answers: Vec<_> = answers.collect();
    let states = answers
        .iter()
        .filter_map(|(_, _, state)| state.as_ref().ok());
    let newest = states.map(|(_, zxid)| *zxid).max().unwrap_or(Zxid::ZERO);
    let mut text = String::new();
    for (id, (host, port), answer) in &answers {
        let state = match answer {
            Ok((role, zxid)) if *zxid == newest => format!("{role}, {zxid}"),
            Ok((role, zxid)) if zxid.epoch() == newest.epoch() => {
                let behind = newest.counter() - zxid.counter();
                format!("{role}, {zxid}, {behind} transactions behind")
            }
            Ok((role, zxid)) => format!("{role}, {zxid}, behind"),
            Err(error) => format!("does not serve: {error}"),
        };
        text += &format!("server {id} at {host}:{port}: {state}\n");
    }
    for (who, problem) in &problems {
        text += &format!("warning: {who}: {problem}\n");
    }
    let sound = |(role, _): &(String, Zxid)| !role.ends_with("without a vote");
    let all = answers
        .iter()
        .all(|(_, _, state)| state.as_ref().is_ok_and(sound));
    Ok((text, all && problems.is_empty()))
}

/// Where a member serves clients: on the same port as this server, unless its line says another one.
fn client_address(id: ServerId, member: &Member, cfg: &ZooCfg) -> (String, u16) {
    let in_file = cfg.servers.get(&id).and_then(|line| line.client.as_ref());
    let port = member.client.as_ref().or(in_file).map(|(_, port)| *port);
    let port = port.unwrap_or(cfg.client_addr.port());
    (member.host.clone(), port)
}

/// The answer to a four-letter word.
fn ask(at: &(String, u16), word: &str) -> io::Result<String> {
    let unknown = || io::Error::other("its name has no address");
    let addr = (at.0.as_str(), at.1)
        .to_socket_addrs()?
        .next()
        .ok_or_else(unknown)?;
    let mut stream = TcpStream::connect_timeout(&addr, ANSWER_TIME_MAX)?;
    stream.set_read_timeout(Some(ANSWER_TIME_MAX))?;
    stream.write_all(word.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Role and last zxid. Only `mntr` tells that a voter has no vote yet, if it is allowed.
fn state(srvr: &str, mntr: &str) -> io::Result<(String, Zxid)> {
    let value = |key| srvr.lines().find_map(|line| line.strip_prefix(key));
    let zxid = value("Zxid: 0x").and_then(|zxid| u64::from_str_radix(zxid, 16).ok());
    let (Some(mode), Some(zxid)) = (value("Mode: "), zxid) else {
        return Err(io::Error::other(srvr.lines().next().unwrap_or_default()));
    };
    let lost = mode == "follower" && mntr.contains("\tobserving - ");
    let vote = if lost { " without a vote" } else { "" };
    Ok((format!("{mode}{vote}"), Zxid(zxid)))
}
