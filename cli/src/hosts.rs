//! Parses and resolves connect strings: `host[:port][,host[:port]][/chroot]`.
//!
//! In ZooKeeper: `ConnectStringParser`.

use crate::console::print_error;
use anyhow::{Context as _, anyhow, bail};
use gamekeeper_protocol::path;
use gamekeeper_text::java;
use gamekeeper_workload::Server;
use std::net::{Ipv6Addr, SocketAddr};
use std::{fmt, io};
use tokio::net::lookup_host;

pub const HOSTS_MAX: usize = 256;
const DEFAULT_PORT: u16 = 2181;

/// One entry of a connect string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Host {
    /// A host name, or an IP address without brackets.
    pub name: String,
    pub port: u16,
}

impl Host {
    /// Parses `host`, `host:port`, `[address]` or `[address]:port`. As in ZooKeeper, an empty host
    /// means the local host. If an IPv6 address has no brackets, the text after its last colon is
    /// the port, unless that would leave an invalid address, as with `::1`.
    ///
    /// # Errors
    ///
    /// The brackets or the port are malformed.
    pub fn parse(text: &str) -> anyhow::Result<Host> {
        let invalid = || anyhow!("{text:?} is not host:port, as in localhost:2181 or [::1]:2181");
        let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
        let (name, port) = match (text.strip_prefix('['), text.rsplit_once(':')) {
            (Some(bracketed), _) => match bracketed.split_once(']') {
                Some((name, "")) if !name.is_empty() => (name, ""),
                Some((name, rest)) if !name.is_empty() && rest != ":" => {
                    (name, rest.strip_prefix(':').ok_or_else(invalid)?)
                }
                Some(_) | None => return Err(invalid()),
            },
            (None, Some((name, _))) if is_ipv6(text) && !is_ipv6(name) => (text, ""),
            (None, split) => split.unwrap_or((text, "")),
        };
        Ok(Host {
            name: if name.is_empty() { "localhost" } else { name }.to_owned(),
            port: match port {
                "" => DEFAULT_PORT,
                port => port.parse().map_err(|_| invalid())?,
            },
        })
    }

    /// Returns the current addresses of the host. There is at least one.
    ///
    /// # Errors
    ///
    /// The name cannot be resolved. The error has the kind `NotFound` and names the host.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        let found = lookup_host((self.name.as_str(), self.port)).await;
        let reason = match found.map(Vec::from_iter) {
            Ok(found) if !found.is_empty() => return Ok(found),
            Ok(_) => "it has no address".to_owned(),
            Err(error) => error.to_string(),
        };
        let error = format!("cannot resolve {:?}: {reason}", self.name);
        Err(io::Error::new(io::ErrorKind::NotFound, error))
    }

    /// Returns the IPv4 addresses of the host or, if it has none, its IPv6 addresses, so that a
    /// server with both is returned once.
    ///
    /// # Errors
    ///
    /// The name cannot be resolved.
    pub async fn resolve_one_family(&self) -> anyhow::Result<Vec<SocketAddr>> {
        let mut found = self.resolve().await?;
        if found.iter().any(SocketAddr::is_ipv4) {
            found.retain(SocketAddr::is_ipv4);
        }
        found.sort_unstable();
        found.dedup();
        Ok(found)
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.name.contains(':') {
            write!(f, "[{}]:{}", self.name, self.port)
        } else {
            write!(f, "{}:{}", self.name, self.port)
        }
    }
}

#[derive(PartialEq, Eq, Debug)]
pub struct ConnectString {
    /// At least one host.
    pub hosts: Vec<Host>,
    /// An absolute path, or the empty string for the root.
    pub chroot: String,
}

impl ConnectString {
    /// Parses a connect string. Empty entries are ignored, and so are spaces around an entry.
    ///
    /// # Errors
    ///
    /// An entry or the chroot is malformed, or there are no entries or too many.
    pub fn parse(text: &str) -> anyhow::Result<ConnectString> {
        let (hosts, chroot) = text.split_at(text.find('/').unwrap_or(text.len()));
        let chroot = if chroot == "/" { "" } else { chroot };
        if !chroot.is_empty() {
            let checked = path::validate(chroot);
            checked.with_context(|| format!("invalid chroot {chroot:?}"))?;
        }
        let hosts: Vec<Host> = hosts
            .split(',')
            .map(java::trim)
            .filter(|entry| !entry.is_empty())
            .map(Host::parse)
            .collect::<Result<_, _>>()?;
        if hosts.is_empty() || hosts.len() > HOSTS_MAX {
            bail!("{text:?} must list 1 to {HOSTS_MAX} servers as host:port,host:port");
        }
        let chroot = chroot.to_owned();
        Ok(ConnectString { hosts, chroot })
    }
}

/// Resolves hosts for a recorder. Each address is a server, with ids from 1 in the order given. A
/// host that cannot be resolved still uses up one id, and is skipped with a warning.
///
/// # Errors
///
/// No host can be resolved.
pub async fn resolve(hosts: &[Host]) -> anyhow::Result<Vec<Server>> {
    let mut servers = Vec::new();
    let mut errors = Vec::new();
    for host in hosts {
        let first = (servers.len() + errors.len()) as u32 + 1;
        match host.resolve_one_family().await {
            Ok(found) => servers.extend((first..).zip(found).map(|(id, addr)| Server { id, addr })),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    if servers.is_empty() {
        bail!(errors.join("; "));
    }
    for error in errors {
        print_error(&format!(
            "zkcli: {error}; continuing with the other servers"
        ));
    }
    Ok(servers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_strings_are_parsed_as_in_zookeeper() {
        for (text, expected) in [
            ("a", "a:2181"),
            ("a:/", "a:2181"),
            (" a:1 ,, b,/x/y", "a:1,b:2181/x/y"),
            (":7", "localhost:7"),
            ("\x01a\u{3000}", "a\u{3000}:2181"),
            ("[::1],[::2]:7/a,b:c", "[::1]:2181,[::2]:7/a,b:c"),
            ("0:0:0:0:0:0:0:1:7,::1:7", "[0:0:0:0:0:0:0:1]:7,[::1]:7"),
            ("::1,2001:db8::a", "[::1]:2181,[2001:db8::a]:2181"),
            ("[fe80::1%eth0]:7", "[fe80::1%eth0]:7"),
        ] {
            let parsed = ConnectString::parse(text).expect(text);
            let hosts: Vec<String> = parsed.hosts.iter().map(Host::to_string).collect();
            assert_eq!(hosts.join(",") + &parsed.chroot, expected);
        }
    }

    #[test]
    fn error_explains_what_is_malformed() {
        for bad in [
            "", ",/a", "a:x", "a:65536", "[::1", "[]", "[::1]7", "[::1]:",
        ] {
            let error = format!("{:#}", ConnectString::parse(bad).expect_err(bad));
            assert!(error.contains("host:port"), "{error}");
        }
        for bad in ["a/b/", "a//b", "a/b/.."] {
            let error = format!("{:#}", ConnectString::parse(bad).expect_err(bad));
            assert!(error.starts_with("invalid chroot"), "{error}");
        }
    }

    #[tokio::test]
    async fn servers_keep_their_ids_if_a_name_does_not_resolve() {
        let hosts = ConnectString::parse("127.0.0.1,no\0name,[::1]:2182").unwrap();
        let servers = resolve(&hosts.hosts).await.unwrap();
        let servers: Vec<_> = servers.iter().map(|s| (s.id, s.addr.port())).collect();
        assert_eq!(servers, [(1, 2181), (3, 2182)]);
        assert!(resolve(&hosts.hosts[1..2]).await.is_err());
    }
}
