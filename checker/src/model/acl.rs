//! ACLs, and the identities of clients.
//!
//! A server authenticates a connection when the auth packet arrives, independently of the request
//! queue. The client therefore knows only bounds: the identities that were certainly added before a
//! request was sent, and those that may have been added before it completed. If a permission
//! depends on an identity that is only in the second set, the server may either grant or deny it.

use crate::history::{Acl, Identity};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;

pub const READ: i32 = 1;
pub const WRITE: i32 = 2;
pub const CREATE: i32 = 4;
pub const DELETE: i32 = 8;
pub const ADMIN: i32 = 16;

pub type AclId = u32;

/// `world:anyone` with all permissions.
pub const OPEN: AclId = 0;

/// `world:anyone` with READ permission only, which is the ACL of `/zookeeper/config`.
pub const READ_ONLY: AclId = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Yes,
    No,
    /// The history does not show whether the client had the required identity.
    Uncertain,
}

/// Identifies an interned set of identities.
pub type IdentitiesId = u32;

/// The identities with which a request was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ClientIdentities {
    /// The identities that the client certainly had.
    pub certain: IdentitiesId,
    /// The identities that the client may have had, including the certain ones.
    pub possible: IdentitiesId,
    /// If the address is unknown, ACL entries with scheme `ip` are inconclusive.
    address: Address,
}

/// Whether a client's address is known. The type has four bytes, like the other fields of
/// [`ClientIdentities`], because copying a request is slower with a one-byte field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(u32)]
enum Address {
    #[default]
    Known,
    Unknown,
}

impl ClientIdentities {
    /// Combines the identities that the client had when it sent a request (`self`) with those that
    /// it had when the request completed (`completed`).
    pub fn until(self, completed: ClientIdentities) -> ClientIdentities {
        let is_known = self.address == Address::Known;
        ClientIdentities {
            certain: self.certain,
            possible: completed.possible,
            address: if is_known {
                completed.address
            } else {
                self.address
            },
        }
    }
}

/// Tracks the identities of one client across its connections.
#[derive(Clone, Default)]
pub struct Credentials {
    certain: Vec<Identity>,
    possible: Vec<Identity>,
    sent: VecDeque<Identity>,
    address: Address,
    identities: ClientIdentities,
}

impl Credentials {
    /// The identities of a request that is sent now.
    pub fn identities(&self) -> ClientIdentities {
        self.identities
    }

    /// Starts a connection. `address` is the client's address, if known.
    pub fn connected(&mut self, address: Option<&str>, new_session: bool, table: &mut AclTable) {
        if new_session {
            self.possible.clear();
        }
        self.certain.clear();
        self.sent.clear();
        self.address = address.map_or(Address::Unknown, |_| Address::Known);
        if let Some(address) = address {
            let identity = Identity::new("ip", address);
            self.certain.push(identity.clone());
            self.possible.push(identity);
        }
        self.refresh(table);
    }

    pub fn disconnected(&mut self, table: &mut AclTable) {
        self.certain.clear();
        self.sent.clear();
        self.refresh(table);
    }

    /// Records that an auth packet was sent.
    pub fn authenticate(&mut self, identity: &Identity, table: &mut AclTable) {
        self.sent.push_back(identity.clone());
        self.possible.push(identity.clone());
        self.refresh(table);
    }

    /// Completes the oldest pending auth packet, and returns its identity if the server rejected
    /// it. Returns None if a server limit may explain the rejection, because the client has many
    /// identities or this identity is long.
    pub fn authenticated(&mut self, ok: bool, table: &mut AclTable) -> Option<Identity> {
        let identity = self.sent.pop_front()?;
        if !ok {
            let is_small = self.possible.len() <= 10 && identity.id.len() <= 1000;
            return is_small.then_some(identity);
        }
        self.certain.push(identity);
        self.refresh(table);
        None
    }

    fn refresh(&mut self, table: &mut AclTable) {
        for list in [&mut self.certain, &mut self.possible] {
            list.sort();
            list.dedup();
        }
        self.identities = ClientIdentities {
            certain: table.identities_id(&self.certain),
            possible: table.identities_id(&self.possible),
            address: self.address,
        };
    }
}

#[derive(Clone)]
struct AclEntry {
    list: Vec<Acl>,
    /// An entry of scheme `auth` was expanded to identities that are not known with certainty.
    uncertain: bool,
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

    /// Interns an ACL in the form in which the server stores it for this client: without
    /// duplicates, and with `auth` expanded to the sender's identities.
    pub fn normalised(&mut self, acl: &[Acl], identities: ClientIdentities) -> AclId {
        if let [only] = acl
            && only.perms == 31
            && &*only.identity.scheme == "world"
        {
            return OPEN;
        }
        let mut list = Vec::new();
        let mut uncertain = false;
        for entry in acl {
            if &*entry.identity.scheme == "auth" {
                uncertain |= identities.certain != identities.possible;
                let known = self
                    .identities(identities.certain)
                    .iter()
                    .filter(|identity| !matches!(&*identity.scheme, "ip" | "super"));
                list.extend(known.map(|identity| Acl {
                    perms: entry.perms,
                    identity: identity.clone(),
                }));
            } else {
                list.push(entry.clone());
            }
        }
        let mut seen = BTreeSet::new();
        list.retain(|entry| seen.insert(entry.clone()));
        self.intern(list, uncertain)
    }

    /// Returns the known entries of an interned ACL.
    pub fn entries(&self, acl: AclId) -> &[Acl] {
        &self.acls[acl as usize].list
    }

    /// Returns whether an ACL grants `identities` at least one of the permissions in `wanted`.
    #[inline]
    pub fn access(&self, acl: AclId, wanted: i32, identities: ClientIdentities) -> Access {
        match acl {
            OPEN => Access::Yes,
            acl => self.access_to_restricted(acl, wanted, identities),
        }
    }

    fn access_to_restricted(
        &self,
        acl: AclId,
        wanted: i32,
        identities: ClientIdentities,
    ) -> Access {
        let AclEntry { list, uncertain } = &self.acls[acl as usize];
        if list.is_empty() && !uncertain {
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
        if allows(identities.certain) {
            return Access::Yes;
        }
        let hidden_address = identities.address == Address::Unknown
            && list.iter().any(|entry| &*entry.identity.scheme == "ip");
        if *uncertain || hidden_address || allows(identities.possible) {
            Access::Uncertain
        } else {
            Access::No
        }
    }

    /// True if the ACL has the entry that grants every client all permissions.
    pub fn is_open(&self, acl: AclId) -> bool {
        acl == OPEN || self.acls[acl as usize].list.contains(&Acl::open()[0])
    }

    /// True if every client may read under this ACL.
    pub fn world_readable(&self, acl: AclId) -> bool {
        self.access(acl, READ, ClientIdentities::default()) == Access::Yes
    }

    /// True if getACL may return `shown` for this ACL: the same entries, possibly with digest
    /// hashes masked.
    pub fn shows_as(&self, acl: AclId, shown: &[Acl]) -> bool {
        let AclEntry { list, uncertain } = &self.acls[acl as usize];
        let hidden = |identity: &Identity| {
            let user = identity.id.split(':').next().unwrap_or_default();
            Identity::new(&identity.scheme, &format!("{user}:x"))
        };
        let fits = |own: &Acl, other: &Acl| {
            own.perms == other.perms
                && (own.identity == other.identity
                    || &*own.identity.scheme == "digest" && hidden(&own.identity) == other.identity)
        };
        // Compare as sets, because the order in which `auth` is expanded is unspecified.
        *uncertain
            || list.len() == shown.len()
                && list
                    .iter()
                    .all(|own| shown.iter().any(|other| fits(own, other)))
                && shown
                    .iter()
                    .all(|other| list.iter().any(|own| fits(own, other)))
    }

    fn intern(&mut self, list: Vec<Acl>, uncertain: bool) -> AclId {
        let key = (list, uncertain);
        if let Some(&id) = self.acl_ids.get(&key) {
            return id;
        }
        let id = self.acls.len() as AclId;
        self.acls.push(AclEntry {
            list: key.0.clone(),
            uncertain,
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

/// True if `address` matches an IPv4 address or network such as `10.0.0.0/8`. Anything other than
/// IPv4 is compared as text.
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
    fn access_is_uncertain_only_if_it_depends_on_a_pending_identity() {
        let mut table = AclTable::new();
        let none = table.identities_id(&[]);
        let own = table.identities_id(&[Identity::new("digest", "me:1")]);
        let yours = table.identities_id(&[Identity::new("digest", "you:2")]);
        let read_write = [Acl::new(READ | WRITE, "digest", "me:1")];
        let acl = table.normalised(&read_write, ClientIdentities::default());
        let identities = |certain, possible| ClientIdentities {
            certain,
            possible,
            address: Address::Known,
        };
        assert_eq!(table.access(acl, READ, identities(own, own)), Access::Yes);
        assert_eq!(
            table.access(acl, READ, identities(none, own)),
            Access::Uncertain
        );
        assert_eq!(table.access(acl, READ, identities(none, none)), Access::No);
        assert_eq!(table.access(acl, DELETE, identities(own, own)), Access::No);
        assert_eq!(
            table.access(acl, READ, identities(yours, yours)),
            Access::No
        );
        let creator = table.normalised(&[Acl::new(31, "auth", "")], identities(own, own));
        assert!(table.shows_as(creator, &[Acl::new(31, "digest", "me:1")]));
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
