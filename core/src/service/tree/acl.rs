//! Access-control lists. Each distinct list is stored once.
//!
//! Most nodes share a few lists. A node holds a reference, and the table counts the references; a
//! list is removed with its last node. The table is keyed by content, not by hash, because clients
//! can construct lists with colliding hashes.
//!
//! In ZooKeeper: `ReferenceCountedACLCache`.

use super::digest::Mix;
use crate::proto::Acl;
use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

/// A shared list and its hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AclList {
    entries: Arc<[Acl]>,
    hash: u64,
}

impl AclList {
    pub fn new(entries: &[Acl]) -> AclList {
        AclList {
            hash: hash(entries),
            entries: entries.into(),
        }
    }

    pub fn hash(&self) -> u64 {
        self.hash
    }
}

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
pub(super) struct AclTable(BTreeMap<Arc<[Acl]>, (Arc<AclList>, usize)>);

impl AclTable {
    /// Returns the shared list with these entries and counts one use.
    pub fn intern(&mut self, entries: &[Acl]) -> Arc<AclList> {
        if let Some((list, uses)) = self.0.get_mut(entries) {
            *uses += 1;
            return Arc::clone(list);
        }
        let list = Arc::new(AclList::new(entries));
        let used = (Arc::clone(&list), 1);
        self.0.insert(Arc::clone(&list.entries), used);
        list
    }

    pub fn release(&mut self, list: &AclList) {
        let used = self.0.get_mut(&list.entries);
        let (_, uses) = used.expect("a node's list is in the table");
        *uses -= 1;
        if *uses == 0 {
            self.0.remove(&list.entries);
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::Id;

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
    fn order_matters() {
        let a = Acl::new(1, Id::anyone());
        let b = Acl::new(2, Id::anyone());
        let ab = AclList::new(&[a.clone(), b.clone()]);
        let ba = AclList::new(&[b, a]);
        assert_ne!(ab.hash(), ba.hash());
    }
}
