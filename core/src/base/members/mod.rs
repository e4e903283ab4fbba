//! Membership: the `server.N` lines of `zoo.cfg`, and the [`Configuration`] in the log.
//!
//! In ZooKeeper: `QuorumPeer.QuorumServer` and `QuorumVerifier`.

mod configuration;

pub use configuration::{Configuration, MemberEntries, MemberEntry};

use crate::base::{ProcessId, ServerId, Zxid};
use gamekeeper_protocol::jute::{JuteError, Reader, Writer};
use sha1::{Digest, Sha1};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

pub use gamekeeper_protocol::path::CONFIG;

/// Maximum length of a DNS name, in bytes.
const HOST_BYTES_MAX: usize = 255;

/// A host and a port for clients. A host of `None` is the wildcard address.
pub type ClientAddress = (Option<String>, u16);

/// A server line: `host:port:electionPort[:participant|:observer][;[CLIENT][;SECURE_CLIENT]]`, where
/// each client address is `[address:]port`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub host: String,
    /// The quorum port, which also carries the election.
    pub port: u16,
    /// The election port. It is never opened, only displayed as configured.
    pub election_port: u16,
    /// True for an observer.
    pub observes: bool,
    /// The plaintext client address, if the line has one.
    pub client: Option<ClientAddress>,
    /// The TLS client address, if the line has one.
    pub secure_client: Option<ClientAddress>,
}

impl Member {
    /// Parses the value of a server line. If it has several addresses, the first is used. Returns
    /// `None` if the text is malformed. Every result round-trips through `Display`.
    pub fn parse(text: &str) -> Option<Member> {
        let mut parts = text.split(';').map(str::trim_ascii);
        let (host, rest) = split_host(parts.next()?.split('|').next()?)?;
        let mut rest = rest.split(':');
        let port = rest.next()?.parse().ok()?;
        let election_port = rest.next()?.parse().ok()?;
        let observes = match rest.next().map(str::to_lowercase).as_deref() {
            None | Some("participant") => false,
            Some("observer") => true,
            Some(_) => return None,
        };
        if rest.next().is_some() {
            return None;
        }
        let mut address = || {
            let (host, port) = match parts.next() {
                None | Some("") => return Some(None),
                Some(text) => {
                    split_host(text).map_or((None, text), |(host, port)| (Some(host), port))
                }
            };
            Some(Some((
                host.filter(|host| host != "0.0.0.0"),
                port.parse().ok()?,
            )))
        };
        let client = address()?;
        let secure_client = address()?;
        if parts.any(|part| !part.is_empty()) {
            return None;
        }
        Some(Member {
            host,
            port,
            election_port,
            observes,
            client,
            secure_client,
        })
    }

    /// The plaintext and TLS client addresses that the line has.
    pub fn client_addresses(&self) -> impl Iterator<Item = &ClientAddress> {
        self.client.iter().chain(&self.secure_client)
    }

    /// Copies the client addresses of `other` if this line has none. The plaintext and TLS
    /// addresses are copied only as a pair, so that a line with only a TLS address never gains a
    /// plaintext one.
    pub fn inherit_client_addresses(&mut self, other: Option<&Member>) {
        if let Some(other) = other
            && self.client_addresses().next().is_none()
        {
            self.client.clone_from(&other.client);
            self.secure_client.clone_from(&other.secure_client);
        }
    }

    /// The quorum address as `host:port`, with brackets around an IPv6 address.
    pub fn name(&self) -> String {
        join_host(&self.host, self.port)
    }

    /// True if the host is `0.0.0.0` or `::`, which identifies no machine.
    pub fn is_wildcard(&self) -> bool {
        is_wildcard(&self.host)
    }

    /// Every host and port that the line uses, except wildcard addresses. A wildcard or loopback
    /// client address counts as the line's own host.
    fn endpoints(&self) -> impl Iterator<Item = (String, u16)> {
        let client = self.client_addresses().map(|(host, port)| {
            let host = host
                .as_ref()
                .filter(|host| !is_wildcard(host) && !is_loopback(host));
            (host.unwrap_or(&self.host), *port)
        });
        let all = [(&self.host, self.port), (&self.host, self.election_port)];
        all.into_iter()
            .chain(client)
            .filter(|(host, _)| !is_wildcard(host))
            .map(|(host, port)| (host.to_lowercase(), port))
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Member, JuteError> {
        Member::parse(&from.string()?).ok_or(JuteError::BadValue(0, "server line"))
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.observes {
            "observer"
        } else {
            "participant"
        };
        write!(f, "{}:{}:{role}", self.name(), self.election_port)?;
        let text =
            |(host, port): &ClientAddress| join_host(host.as_deref().unwrap_or("0.0.0.0"), *port);
        match (
            self.client.as_ref().map(text),
            self.secure_client.as_ref().map(text),
        ) {
            (None, None) => Ok(()),
            (Some(client), None) => write!(f, ";{client}"),
            (client, Some(secure)) => write!(f, ";{};{secure}", client.unwrap_or_default()),
        }
    }
}

fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

fn is_wildcard(host: &str) -> bool {
    // The first character rules out most hosts without parsing them.
    host.starts_with(['0', ':'])
        && host
            .parse::<IpAddr>()
            .is_ok_and(|ip| ip.to_canonical().is_unspecified())
}

/// `host:port`, with brackets around an IPv6 address.
pub fn join_host(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Splits `host:rest` or `[address]:rest`. Returns `None` unless the host is a name or an IP address.
fn split_host(text: &str) -> Option<(String, &str)> {
    let (host, rest) = match text.strip_prefix('[') {
        Some(text) => text.split_once("]:")?,
        None => text.split_once(':')?,
    };
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._:%".contains(&byte);
    let is_valid = (1..=HOST_BYTES_MAX).contains(&host.len()) && host.bytes().all(is_allowed);
    is_valid.then(|| (host.to_string(), rest))
}

/// The ids of the voters and of the observers, without addresses.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Roles {
    pub voters: BTreeSet<ServerId>,
    pub observers: BTreeSet<ServerId>,
}

impl Roles {
    /// True if `holds` is true of more than half of the voters.
    pub fn has_majority(&self, holds: impl Fn(ServerId) -> bool) -> bool {
        self.voters.iter().filter(|voter| holds(**voter)).count() > self.voters.len() / 2
    }
}

impl FromIterator<(ServerId, bool)> for Roles {
    /// Collects pairs of a server id and a flag that is true for an observer.
    fn from_iter<I: IntoIterator<Item = (ServerId, bool)>>(servers: I) -> Roles {
        let mut roles = Roles::default();
        for (server, observes) in servers {
            if observes {
                roles.observers.insert(server);
            } else {
                roles.voters.insert(server);
            }
        }
        roles
    }
}

impl fmt::Display for Roles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "voters={}", id_list(&self.voters))?;
        if !self.observers.is_empty() {
            write!(f, " observers={}", id_list(&self.observers))?;
        }
        Ok(())
    }
}

/// Formats server ids as `[1,2,3]`.
pub fn id_list<'a>(ids: impl IntoIterator<Item = &'a ServerId>) -> String {
    let ids: Vec<String> = ids.into_iter().map(ServerId::to_string).collect();
    format!("[{}]", ids.join(","))
}

/// A hash of the server lines of one file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fingerprint(pub u64);

/// The versions of a server's `zoo.cfg` that belong to the same deployment as the addresses in its
/// log. Each server keeps its own list on its own disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct KnownFiles {
    /// The [`Configuration::deployment`] to which the files belong.
    pub deployment: Option<ProcessId>,
    /// The file that the operator wrote, and then the server's own rewrites, newest first.
    pub fingerprints: [Option<Fingerprint>; 8],
    /// True while the operator's file contradicts the log. The server does not overwrite it.
    pub is_disputed: bool,
}

impl KnownFiles {
    pub fn contains(&self, file: Fingerprint) -> bool {
        self.fingerprints.contains(&Some(file))
    }

    /// Adds a rewrite in place of the oldest one. The operator's file is kept, because a container
    /// may be recreated with it.
    pub fn add_rewrite(&mut self, file: Fingerprint) {
        let rewrites = &mut self.fingerprints[1..];
        let known = rewrites.iter().position(|known| *known == Some(file));
        let replaced = known.unwrap_or(rewrites.len() - 1);
        rewrites[..=replaced].rotate_right(1);
        rewrites[0] = Some(file);
    }
}

/// Server lines by server id.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Members(pub BTreeMap<ServerId, Member>);

impl Members {
    /// Parses parts of the form `server.N=…` or `N=…`, and ignores `version=…`. Returns `None` if a part is
    /// malformed.
    pub fn parse<'t>(parts: impl IntoIterator<Item = &'t str>) -> Option<Members> {
        let parts = parts
            .into_iter()
            .map(str::trim_ascii)
            .filter(|part| !part.is_empty() && !part.starts_with("version="));
        let member = |part: &str| {
            let (id, member) = part.split_once('=')?;
            let id = ServerId(id.strip_prefix("server.").unwrap_or(id).parse().ok()?);
            if id > ServerId::MAX {
                return None;
            }
            Some((id, Member::parse(member)?))
        };
        parts.map(member).collect::<Option<_>>().map(Members)
    }

    /// Lines for voters `1..=voters` and for the observers after them, on hosts named `s1`, `s2` and so on.
    pub fn numbered(voters: u16, observers: u16) -> Members {
        let member = |id| Member {
            host: format!("s{id}"),
            port: 2888,
            election_port: 3888,
            observes: id > voters,
            client: None,
            secure_client: None,
        };
        let ids = 1..=voters + observers;
        Members(ids.map(|id| (ServerId(id), member(id))).collect())
    }

    pub fn roles(&self) -> Roles {
        self.0
            .iter()
            .map(|(id, member)| (*id, member.observes))
            .collect()
    }

    /// The servers whose line uses a host and port twice, or shares one with another line.
    pub fn conflicts(&self) -> BTreeSet<ServerId> {
        let mut owners = BTreeMap::new();
        let mut conflicts = BTreeSet::new();
        for (id, member) in &self.0 {
            for endpoint in member.endpoints() {
                conflicts.extend(
                    owners
                        .insert(endpoint, *id)
                        .into_iter()
                        .flat_map(|other| [other, *id]),
                );
            }
        }
        conflicts
    }

    /// The content of `/zookeeper/config`. It is empty on a standalone server, as in ZooKeeper.
    pub fn text(&self, version: Zxid) -> String {
        if self.0.is_empty() {
            return String::new();
        }
        format!("{self}version={:x}", version.0)
    }

    pub fn fingerprint(&self) -> Fingerprint {
        let hash = Sha1::digest(self.to_string());
        let first = hash.first_chunk().expect("SHA-1 has 20 bytes");
        Fingerprint(u64::from_be_bytes(*first))
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        out.string(&self.to_string());
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Members, JuteError> {
        Members::parse(from.string()?.lines()).ok_or(JuteError::BadValue(0, "server line"))
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0
            .iter()
            .try_for_each(|(id, member)| writeln!(f, "server.{id}={member}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn members_round_trip_through_their_text() {
        let text = "server.1=a:2888:3888:participant;0.0.0.0:2181\nserver.7=[::1]:1:2:observer\nserver.8=b:1:2:participant;;c:3\nserver.9=c:1:2:participant;0.0.0.0:3;0.0.0.0:4\nversion=100000007";
        let members = Members::parse(text.lines()).unwrap();
        assert_eq!(members.text(Zxid(0x1_0000_0007)), text);
        assert_eq!(members.roles().observers, [ServerId(7)].into());
    }

    #[test]
    fn malformed_lines_are_rejected() {
        for line in [
            "1=a:1",
            "1=[[a]:1:2",
            "1=a b:1:2",
            "32768=a:1:2",
            "1=:1:2",
            "1=a:1:2;3;b",
        ] {
            assert_eq!(Members::parse([line]), None, "{line}");
        }
    }

    #[test]
    fn shared_endpoints_are_conflicts() {
        for (line, conflicts) in [
            ("2=b:1:2;3", false),
            ("2=0.0.0.0:1:2;3", false),
            ("2=A:2:4;5", true),
            ("2=a:4:5;3", true),
            ("2=b:4:4;5", true),
            ("2=b:1:2;3;3", true),
            ("2=b:1:2;127.0.0.1:9", false),
        ] {
            let members = Members::parse(["1=a:1:2;3", "3=c:1:2;127.0.0.1:9", line]).unwrap();
            assert_eq!(
                members.conflicts().contains(&ServerId(2)),
                conflicts,
                "{line}"
            );
        }
    }

    #[test]
    fn only_an_unspecified_address_is_a_wildcard() {
        let is_wildcard = |host| Member::parse(&format!("{host}:1:2")).unwrap().is_wildcard();
        assert_eq!(["0.0.0.0", "[::]"].map(is_wildcard), [true; 2]);
        assert_eq!(["0.zk.example", "[::1]"].map(is_wildcard), [false; 2]);
    }

    #[test]
    fn the_operators_file_and_the_last_seven_rewrites_stay_known() {
        let mut files = KnownFiles::default();
        files.fingerprints[0] = Some(Fingerprint(0));
        for rewrite in [1, 2, 3, 4, 5, 6, 7, 1, 8, 8] {
            files.add_rewrite(Fingerprint(rewrite));
        }
        let forgotten = (0..=8).filter(|file| !files.contains(Fingerprint(*file)));
        assert_eq!(Vec::from_iter(forgotten), [2]);
    }

    #[test]
    fn client_addresses_are_inherited_together() {
        let parse = |clients| Member::parse(&format!("a:1:2{clients}")).unwrap();
        for (own, expected) in [("", ";3;4"), (";;5", ";;5"), (";5", ";5")] {
            let mut line = parse(own);
            line.inherit_client_addresses(Some(&parse(";3;4")));
            assert_eq!(line, parse(expected));
        }
    }

    proptest! {
        #[test]
        fn every_accepted_line_round_trips(
            text in r"[\[\]a:.0 ]{1,8}:1:2(:observer)?(;(([\[\]a:.0]{0,8}:)?3)?){0,2}"
        ) {
            if let Some(member) = Member::parse(&text) {
                prop_assert_eq!(Member::parse(&member.to_string()), Some(member));
            }
        }
    }
}
