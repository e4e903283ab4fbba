//! An index of an ACL, with which a permission check neither parses nor scans its ids.

use super::ip::{Network, Networks};
use crate::base::work::{self, Meter};
use crate::proto::{Acl, Id};

/// The permissions that an ACL grants, by kind of identity.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    /// The permissions of `world:anyone`.
    anyone: i32,
    networks: Networks,
    /// The combined permissions of all `sasl` entries. They are granted to the SASL user `super`.
    of_sasl: i32,
    /// The ids other than `world:anyone` and `ip` ids, stored as positions in the ACL and sorted by
    /// [`sort_key`]. Each id is listed once, with the permissions of all its entries.
    names: Vec<(usize, i32)>,
}

/// Orders ids by length first, so that most comparisons read no text.
fn sort_key(id: &Id) -> (usize, &str, &str) {
    (id.id.len(), &id.scheme, &id.id)
}

impl Grants {
    pub fn new(acl: &[Acl]) -> Grants {
        let mut grants = Grants::default();
        let mut networks = Vec::new();
        for (at, Acl { perms, id }) in acl.iter().enumerate() {
            grants.of_sasl |= if id.scheme == "sasl" { *perms } else { 0 };
            match &*id.scheme {
                "world" if id.id == "anyone" => grants.anyone |= perms,
                "ip" => networks.extend(Network::parse(&id.id).map(|net| (net, *perms))),
                _ => grants.names.push((at, *perms)),
            }
        }
        grants.networks = Networks::new(networks);
        grants.names.sort_by_key(|(at, _)| sort_key(&acl[*at].id));
        grants.names.dedup_by(|(later, more), (first, perms)| {
            let is_same = acl[*later].id == acl[*first].id;
            *perms |= if is_same { *more } else { 0 };
            is_same
        });
        grants
    }

    /// The permissions that every client has.
    pub fn of_anyone(&self) -> i32 {
        self.anyone
    }

    /// The permissions of the entries that match an identity, or `None` if there is no such entry.
    /// `acl` must be the list from which this index was built.
    pub fn of(&self, acl: &[Acl], id: &Id, meter: &Meter) -> Option<i32> {
        meter.charge(work::VISIT);
        if id.scheme == "sasl" && id.id == "super" {
            return (self.of_sasl != 0).then_some(self.of_sasl);
        }
        if id.scheme == "ip" {
            if self.networks.is_empty() {
                return None;
            }
            meter.charge(work::LOOKUP + 2 * self.networks.depth_max());
            return self.networks.perms_of(id.id.parse().ok()?);
        }
        let found = self.names.binary_search_by(|(at, _)| {
            let entry = &acl[*at].id;
            meter.charge(work::VISIT / 4 + work::scan(entry.id.len().min(id.id.len())));
            sort_key(entry).cmp(&sort_key(id))
        });
        Some(self.names[found.ok()?].1)
    }
}
