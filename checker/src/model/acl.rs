//! ACLs, and the identities of clients.
//!
//! A server authenticates a connection when the auth packet arrives, independently of the request
//! queue. The client therefore knows only bounds: the identities that were certainly added before a
//! request was sent, and those that may have been added before it completed. If a permission
//! depends on the difference, either response is valid.

use crate::history::{Acl, Identity};
use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;

pub const READ: i32 = 1;
pub const WRITE: i32 = 2;
pub const CREATE: i32 = 4;
pub const DELETE: i32 = 8;
pub const ADMIN: i32 = 16;

pub type AclId = u32;

/// `world:anyone` with all permissions.
pub const OPEN: AclId = 0;

/// `world:anyone` with READ, as `/zookeeper/config` has it.
pub const READ_ONLY: AclId = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Yes,
    No,
    /// Depends on what the client cannot know.
    Unclear,
}

/// Identifies an interned set of identities.
pub type IdentitiesId = u32;

/// The identities with which a request was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClientIdentities {
    /// The identities that the client certainly had.
    pub surely: IdentitiesId,
    /// The identities that the client may have had, including the certain ones.
    pub perhaps: IdentitiesId,
    /// If the address is unknown, ACL entries with scheme `ip` are inconclusive.
    address: Address,
}

/// Whether a client's address is known. Four bytes, because a single byte makes copying a request
/// slower.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u32)]
enum Address {
    #[default]
    Known,
    Unknown,
}

impl ClientIdentities {
    /// Combines the identities when a request was sent (`self`) with those when it completed
    /// (`completed`).
    pub fn until(self, completed: ClientIdentities) -> ClientIdentities {
        ClientIdentities {
            surely: self.surely,
            perhaps: completed.perhaps,
            address: match self.address {
                Address::Known => completed.address,
                Address::Unknown => Address::Unknown,
            },
        }
    }
}

/// Tracks the identities of one client across its connections.
#[derive(Clone, Default)]
pub struct Credentials {
    surely: Vec<Identity>,
    perhaps: Vec<Identity>,
    sent: VecDeque<Identity>,
    address: Address,
    who: ClientIdentities,
}

impl Credentials {
    /// The identities of a request that is sent now.
    pub fn who(&self) -> ClientIdentities {
        self.who
    }

    /// Starts a connection. `address` is the client's address, if known.
    pub fn connected(&mut self, address: Option<&str>, new_session: bool, table: &mut AclTable) {
        if new_session {
            self.perhaps.clear();
        }
        self.surely.clear();
        self.sent.clear();
        self.address = match address {
            Some(_) => Address::Known,
            None => Address::Unknown,
        };
        if let Some(address) = address {
            let identity = Identity::new("ip", address);
            self.surely.push(identity.clone());
            self.perhaps.push(identity);
        }
        self.renew(table);
    }

    pub fn disconnected(&mut self, table: &mut AclTable) {
        self.surely.clear();
        self.sent.clear();
        self.renew(table);
    }

    /// Records that an auth packet was sent.
    pub fn authenticate(&mut self, identity: &Identity, table: &mut AclTable) {
        self.sent.push_back(identity.clone());
        self.perhaps.push(identity.clone());
        self.renew(table);
    }

    /// Completes the oldest pending auth packet. Returns its identity if it was rejected and no
    /// server limit explains the rejection.
    pub fn authenticated(&mut self, ok: bool, table: &mut AclTable) -> Option<Identity> {
        let identity = self.sent.pop_front()?;
        if !ok {
            let is_small = self.perhaps.len() <= 10 && identity.id.len() <= 1000;
            return is_small.then_some(identity);
        }
        self.surely.push(identity);
        self.renew(table);
        None
    }

    fn renew(&mut self, table: &mut AclTable) {
        for list in [&mut self.surely, &mut self.perhaps] {
            list.sort();
            list.dedup();
        }
        self.who = ClientIdentities {
            surely: table.identities_id(&self.surely),
            perhaps: table.identities_id(&self.perhaps),
            address: self.address,
        };
    }
}

#[derive(Clone)]
struct AclEntry {
    list: Vec<Acl>,
    /// An entry of scheme `auth` was expanded to identities that are not known with certainty.
    unclear: bool,
}

/// Interns all ACLs and identity sets of a history.
#[derive(Clone)]
pub struct AclTable {
    acls: Vec<AclEntry>,
    acl_ids: BTreeMap<(Vec<Acl>, bool), AclId>,
    identities: Vec<Vec<Identity>>,
    identities_ids: BTreeMap<Vec<Identity>, IdentitiesId>,
}

impl AclTable {
    /// Creates a table with the open ACL, the read-only ACL and the empty identity set.
    pub fn new() -> Self {
        let mut table = AclTable {
            acls: Vec::new(),
            acl_ids: BTreeMap::new(),
            identities: Vec::new(),
            identities_ids: BTreeMap::new(),
        };
        table.intern(vec![Acl::new(31, "world", "anyone")], false);
        table.intern(vec![Acl::new(READ, "world", "anyone")], false);
        table.identities_id(&[]);
        table
    }

    /// Interns a set of identities.
    pub fn identities_id(&mut self, identities: &[Identity]) -> IdentitiesId {
        if let Some(&id) = self.identities_ids.get(identities) {
            return id;
        }
        let id = self.identities.len() as IdentitiesId;
        self.identities.push(identities.to_vec());
        self.identities_ids.insert(identities.to_vec(), id);
        id
    }

    /// Returns the identities of an interned set.
    pub fn identities(&self, id: IdentitiesId) -> &[Identity] {
        &self.identities[id as usize]
    }

    /// Interns an ACL in the form in which the server stores it when `who` sends it: without
    /// duplicates, and with `auth` expanded to the sender's identities.
    pub fn normalised(&mut self, acl: &[Acl], who: ClientIdentities) -> AclId {
        if Acl::is_open(acl) {
            return OPEN;
        }
        if let [only] = acl
            && only.perms == 31
            && &*only.identity.scheme == "world"
        {
            return OPEN;
        }
        let (mut list, mut unclear) = (Vec::new(), false);
        for entry in acl {
            if &*entry.identity.scheme == "auth" {
                unclear |= who.surely != who.perhaps;
                let known = self
                    .identities(who.surely)
                    .iter()
                    .filter(|identity| &*identity.scheme != "ip");
                list.extend(known.map(|identity| Acl {
                    perms: entry.perms,
                    identity: identity.clone(),
                }));
            } else {
                list.push(entry.clone());
            }
        }
        let mut seen = Vec::new();
        list.retain(|entry| {
            let fresh = !seen.contains(entry);
            seen.push(entry.clone());
            fresh
        });
        self.intern(list, unclear)
    }

    /// Returns the known entries of an interned ACL.
    pub fn entries(&self, acl: AclId) -> &[Acl] {
        &self.acls[acl as usize].list
    }

    /// Returns whether an ACL grants `who` at least one of the permissions in `wanted`.
    #[inline]
    pub fn access(&self, acl: AclId, wanted: i32, who: ClientIdentities) -> Access {
        match acl {
            OPEN => Access::Yes,
            acl => self.access_to_closed(acl, wanted, who),
        }
    }

    fn access_to_closed(&self, acl: AclId, wanted: i32, who: ClientIdentities) -> Access {
        let AclEntry { list, unclear } = &self.acls[acl as usize];
        if list.is_empty() && !unclear {
            return Access::Yes;
        }
        let allows = |identities: IdentitiesId| {
            let identities = self.identities(identities);
            identities
                .iter()
                .any(|identity| &*identity.scheme == "super")
                || list.iter().any(|entry| {
                    entry.perms & wanted != 0 && matches_any(&entry.identity, identities)
                })
        };
        if allows(who.surely) {
            return Access::Yes;
        }
        let hidden_address = who.address == Address::Unknown
            && list.iter().any(|entry| &*entry.identity.scheme == "ip");
        if *unclear || hidden_address || allows(who.perhaps) {
            Access::Unclear
        } else {
            Access::No
        }
    }

    /// True if every client may read under this ACL.
    pub fn world_readable(&self, acl: AclId) -> bool {
        self.access(acl, READ, ClientIdentities::default()) == Access::Yes
    }

    /// True if getACL may return `shown` for this ACL: the same entries, possibly with digest
    /// hashes masked.
    pub fn shows_as(&self, acl: AclId, shown: &[Acl]) -> bool {
        let AclEntry { list, unclear } = &self.acls[acl as usize];
        let hidden = |identity: &Identity| {
            let user = identity.id.split(':').next().unwrap_or_default();
            Identity::new(&identity.scheme, &format!("{user}:x"))
        };
        let fits = |mine: &Acl, other: &Acl| {
            mine.perms == other.perms
                && (mine.identity == other.identity
                    || &*mine.identity.scheme == "digest"
                        && hidden(&mine.identity) == other.identity)
        };
        // Compare as sets, because the order in which `auth` is expanded is unspecified.
        *unclear
            || list.len() == shown.len()
                && list
                    .iter()
                    .all(|mine| shown.iter().any(|other| fits(mine, other)))
                && shown
                    .iter()
                    .all(|other| list.iter().any(|mine| fits(mine, other)))
    }

    fn intern(&mut self, list: Vec<Acl>, unclear: bool) -> AclId {
        let key = (list, unclear);
        if let Some(&id) = self.acl_ids.get(&key) {
            return id;
        }
        let id = self.acls.len() as AclId;
        self.acls.push(AclEntry {
            list: key.0.clone(),
            unclear,
        });
        self.acl_ids.insert(key, id);
        id
    }
}

fn matches_any(wanted: &Identity, identities: &[Identity]) -> bool {
    match &*wanted.scheme {
        "world" => true,
        "ip" => identities
            .iter()
            .any(|identity| &*identity.scheme == "ip" && address_matches(&wanted.id, &identity.id)),
        _ => identities.contains(wanted),
    }
}

/// `10.0.0.0/8` against `10.1.2.3`; what is not IPv4 must be equal.
fn address_matches(pattern: &str, address: &str) -> bool {
    let (network, bits) = match pattern.split_once('/') {
        Some((network, bits)) => (network, bits.parse().unwrap_or(32u32).min(32)),
        None => (pattern, 32),
    };
    match (network.parse::<Ipv4Addr>(), address.parse::<Ipv4Addr>()) {
        (Ok(network), Ok(address)) => {
            let differing = u32::from(network) ^ u32::from(address);
            bits == 0 || differing >> (32 - bits) == 0
        }
        (Ok(_), Err(_)) | (Err(_), Ok(_)) | (Err(_), Err(_)) => pattern == address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permission_is_unclear_only_between_the_two_bounds() {
        let mut table = AclTable::new();
        let (me, you) = (
            Identity::new("digest", "me:1"),
            Identity::new("digest", "you:2"),
        );
        let (none, mine) = (
            table.identities_id(&[]),
            table.identities_id(std::slice::from_ref(&me)),
        );
        let acl = table.normalised(
            &[Acl {
                perms: READ | WRITE,
                identity: me.clone(),
            }],
            ClientIdentities::default(),
        );
        let who = |surely, perhaps| ClientIdentities {
            surely,
            perhaps,
            address: Address::Known,
        };
        assert_eq!(table.access(acl, READ, who(mine, mine)), Access::Yes);
        assert_eq!(table.access(acl, READ, who(none, mine)), Access::Unclear);
        assert_eq!(table.access(acl, READ, who(none, none)), Access::No);
        assert_eq!(table.access(acl, DELETE, who(mine, mine)), Access::No);
        let yours = table.identities_id(&[you]);
        assert_eq!(table.access(acl, READ, who(yours, yours)), Access::No);
        let creator = table.normalised(&[Acl::new(31, "auth", "")], who(mine, mine));
        assert!(table.shows_as(
            creator,
            &[Acl {
                perms: 31,
                identity: me
            }]
        ));
        assert!(table.shows_as(creator, &[Acl::new(31, "digest", "me:x")]));
        assert!(!table.shows_as(creator, &[Acl::new(31, "digest", "you:x")]));
    }

    #[test]
    fn addresses_match_by_prefix() {
        assert!(address_matches("10.0.0.0/8", "10.200.3.4"));
        assert!(!address_matches("10.0.0.0/8", "11.0.0.1"));
        assert!(address_matches("10.0.0.1", "10.0.0.1"));
        assert!(address_matches("0.0.0.0/0", "1.2.3.4"));
    }
}
