//! Access-control lists. Each distinct list is stored once.
//!
//! Most nodes share a few lists. A node holds a reference, and the table counts the references; a
//! list is removed with its last node. The table finds a list by its hash under a secret key,
//! because clients can construct lists whose digests collide. A list may be as large as a request,
//! so the table reads its entries only when the list is added. All other operations identify the
//! list by its serial number.
//!
//! In ZooKeeper: `ReferenceCountedACLCache`.

use super::PathHasher;
use super::digest::Mix;
use crate::base::limits::SNAPSHOT_ACLS_MAX;
use crate::base::work::{self, Meter};
use crate::proto::{Acl, Id};
use crate::service::auth::grants::Grants;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// The memory of an entry without the text of its id, in bytes.
const ENTRY_BYTES: usize = 128;

/// A shared list, with its hash and its index.
#[derive(Clone, Debug)]
pub struct AclList {
    entries: Box<[Acl]>,
    hash: u64,
    /// The total length of the ids.
    bytes: usize,
    grants: Grants,
    /// Unique among the lists that a table has ever held; 0 for a list outside of a table.
    serial: u64,
    /// The keyed hash under which a table holds the list.
    key: u64,
}

impl AclList {
    pub fn new(entries: &[Acl]) -> AclList {
        AclList {
            hash: hash(entries),
            bytes: entries.iter().map(|entry| entry.id.id.len()).sum(),
            grants: Grants::new(entries),
            entries: entries.into(),
            serial: 0,
            key: 0,
        }
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The total length of the ids.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The approximate memory of the list, in bytes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<AclList>() + self.len() * ENTRY_BYTES + self.bytes
    }

    /// An upper bound of the size of the list in a snapshot, in bytes.
    pub fn encoded_bytes(&self) -> usize {
        // The encoding has an entry count, and each entry has permissions, two lengths and a
        // scheme.
        4 + self.len() * (12 + "digest".len()) + self.bytes
    }

    /// The work of freeing the list.
    pub fn free_work(&self) -> usize {
        self.len() * work::ACL_ENTRY + work::scan(self.bytes)
    }

    pub fn serial(&self) -> u64 {
        self.serial
    }

    /// See [`Grants::of_anyone`].
    pub fn perms_of_anyone(&self) -> i32 {
        self.grants.of_anyone()
    }

    /// See [`Grants::of`].
    pub fn perms_of(&self, id: &Id, meter: &Meter) -> Option<i32> {
        self.grants.of(&self.entries, id, meter)
    }
}

impl PartialEq for AclList {
    fn eq(&self, other: &AclList) -> bool {
        self.entries == other.entries
    }
}

impl Eq for AclList {}

impl Deref for AclList {
    type Target = [Acl];

    fn deref(&self) -> &[Acl] {
        &self.entries
    }
}

fn hash(entries: &[Acl]) -> u64 {
    entries
        .iter()
        .fold(Mix::new(TAG_ACL).word(entries.len() as u64), |mix, acl| {
            mix.long(i64::from(acl.perms))
                .bytes(acl.id.scheme.as_bytes())
                .bytes(acl.id.id.as_bytes())
        })
        .finish()
}

const TAG_ACL: u64 = 2;

/// Every list in use, and the number of nodes that use it.
#[derive(Clone, Debug, Default)]
pub(super) struct AclTable {
    /// Each list with its reference count, indexed by its keyed hash and its serial number.
    lists: BTreeMap<(u64, u64), (Arc<AclList>, usize)>,
    /// The encoded size of all lists. `distinct_bytes` counts each list once, and `used_bytes`
    /// counts it once for each use.
    distinct_bytes: usize,
    used_bytes: usize,
    last_serial: u64,
    hash_key: u64,
}

impl AclTable {
    pub fn new(hash_key: u64) -> AclTable {
        AclTable {
            hash_key,
            ..AclTable::default()
        }
    }

    /// Returns the shared list with these entries and counts one use.
    pub fn intern(&mut self, entries: &[Acl]) -> Arc<AclList> {
        let mut hasher = PathHasher(self.hash_key).build_hasher();
        for Acl { perms, id } in entries {
            (perms, &id.scheme, &id.id).hash(&mut hasher);
        }
        let key = hasher.finish();
        let known = self
            .lists
            .range((key, 0)..=(key, u64::MAX))
            .map(|(_, (list, _))| list)
            .find(|list| *list.entries == *entries)
            .cloned();
        let list = known.unwrap_or_else(|| {
            self.last_serial += 1;
            Arc::new(AclList {
                serial: self.last_serial,
                key,
                ..AclList::new(entries)
            })
        });
        self.share(list)
    }

    /// Counts another use of a list that this table has created.
    pub fn share(&mut self, list: Arc<AclList>) -> Arc<AclList> {
        let (_, uses) = self
            .lists
            .entry((list.key, list.serial))
            .or_insert_with(|| (list.clone(), 0));
        if *uses == 0 {
            self.distinct_bytes += list.encoded_bytes();
        }
        *uses += 1;
        self.used_bytes += list.encoded_bytes();
        list
    }

    /// Removes one use of a list. Returns the work of freeing it, or 0 if it is still in use.
    pub fn release(&mut self, list: &AclList) -> usize {
        let entry = self.lists.get_mut(&(list.key, list.serial));
        let (_, uses) = entry.expect("a node's list is in the table");
        *uses -= 1;
        self.used_bytes -= list.encoded_bytes();
        if *uses > 0 {
            return 0;
        }
        self.lists.remove(&(list.key, list.serial));
        self.distinct_bytes -= list.encoded_bytes();
        list.free_work()
    }

    /// An upper bound of the size of all lists in a snapshot, in bytes.
    pub fn snapshot_bytes(&self) -> usize {
        if self.len() <= SNAPSHOT_ACLS_MAX as usize {
            self.distinct_bytes
        } else {
            self.used_bytes
        }
    }

    /// Returns two sizes of the lists in a snapshot: with full deduplication, and with none.
    pub fn snapshot_bytes_limits(&self) -> [usize; 2] {
        [self.distinct_bytes, self.used_bytes]
    }

    pub fn len(&self) -> usize {
        self.lists.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_removed_with_its_last_node() {
        let mut table = AclTable::default();
        let one = table.intern(&Acl::open());
        let two = table.intern(&Acl::open());
        assert!(Arc::ptr_eq(&one, &two));
        let other = table.intern(&[Acl::new(1, Id::anyone())]);
        assert_eq!(table.len(), 2);
        table.release(&one);
        assert_eq!(table.len(), 2);
        table.release(&two);
        table.release(&other);
        assert_eq!(table.len(), 0);
    }

    #[test]
    fn the_snapshot_size_upper_bound_holds_when_the_acl_table_overflows() {
        let mut table = AclTable::default();
        let large = table.intern(&[Acl::new(1, Id::new("sasl", "u".repeat(1000)))]);
        (0..1000).for_each(|_| drop(table.share(large.clone())));
        for number in 0..=SNAPSHOT_ACLS_MAX {
            let [_, most] = table.snapshot_bytes_limits();
            let added = table.intern(&[Acl::new(number, Id::anyone())]);
            assert!(table.snapshot_bytes() <= most + added.encoded_bytes());
        }
        assert!(table.snapshot_bytes_limits()[0] + 1_000_000 < table.snapshot_bytes());
    }

    #[test]
    fn acl_hash_depends_on_the_order_of_entries() {
        let a = Acl::new(1, Id::anyone());
        let b = Acl::new(2, Id::anyone());
        let ab = AclList::new(&[a.clone(), b.clone()]);
        let ba = AclList::new(&[b, a]);
        assert_ne!(ab.hash(), ba.hash());
    }
}
