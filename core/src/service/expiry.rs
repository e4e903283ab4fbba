//! Finds the container and TTL nodes that have expired.
//!
//! Every server measures on its monotonic clock how long these nodes have been unchanged, and keeps
//! its measurements when it becomes the leader. Only the leader deletes them. The timestamps in the
//! tree cannot be used, because wall clocks jump and differ between servers.
//!
//! In ZooKeeper: `ContainerManager`.

use crate::base::limits::{EXPIRY_PAUSE_MS, FRAME_BYTES_MAX};
use crate::base::time::NS_PER_MS;
use crate::base::{Mono, Zxid};
use crate::service::tree::DataTree;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

#[derive(Debug)]
pub struct Expiry {
    /// Time between two searches, in ms.
    check_ms: u64,
    /// Maximum number of nodes in one batch of a search.
    batch_nodes: usize,
    /// The time at which the next batch of the search is due, and the path after which it starts.
    next: (Mono, Arc<str>),
    /// For each node, its mzxid and the time at which that mzxid was first seen.
    unchanged: BTreeMap<Arc<str>, (Zxid, Mono)>,
}

impl Expiry {
    pub fn new(check_ms: u64, batch_nodes: usize) -> Expiry {
        Expiry {
            check_ms,
            batch_nodes,
            next: (Mono(0), "".into()),
            unchanged: BTreeMap::new(),
        }
    }

    /// The time at which [`Expiry::search`] must next be called.
    pub fn deadline(&self) -> Mono {
        self.next.0
    }

    /// Continues the search and returns the expired nodes. One call visits a limited number of
    /// nodes.
    pub fn search(&mut self, now: Mono, tree: &DataTree) -> Vec<Arc<str>> {
        // This pass also removes deleted nodes from `unchanged`, so they count toward the batch.
        let known = self
            .unchanged
            .range((Excluded(self.next.1.clone()), Unbounded));
        let known_end = self.batch_end(known.map(|(path, _)| path));
        let listed_end = self.batch_end(tree.expiring_after(&self.next.1).map(|(path, _)| path));
        let last = known_end.into_iter().chain(listed_end).min();
        let mut expired = Vec::new();
        let listed = tree.expiring_after(&self.next.1);
        for (path, node) in
            listed.take_while(|(path, _)| last.as_ref().is_none_or(|last| *path <= last))
        {
            let mzxid = node.stored().mzxid;
            let seen = self.unchanged.entry(path.clone()).or_insert((mzxid, now));
            if seen.0 != mzxid {
                *seen = (mzxid, now);
            }
            if node.is_expired((now.0 - seen.1.0) / NS_PER_MS) {
                expired.push(path.clone());
            }
        }
        let end = last.clone().map_or(Unbounded, Included);
        let searched = (Excluded(self.next.1.clone()), end);
        let is_gone = |path: &Arc<str>, _: &mut _| tree.get(path).is_none();
        self.unchanged.extract_if(searched, is_gone).for_each(drop);
        self.next = match last {
            Some(path) => (now.plus_ms(EXPIRY_PAUSE_MS), path),
            None => (now.plus_ms(self.check_ms), "".into()),
        };
        expired
    }

    /// The last path that one step may visit; `None` if the step may visit all of them.
    fn batch_end<'a>(&self, paths: impl Iterator<Item = &'a Arc<str>>) -> Option<Arc<str>> {
        let mut bytes = 0;
        let is_last = |(count, path): &(usize, &Arc<str>)| {
            bytes += path.len();
            *count == self.batch_nodes || bytes > FRAME_BYTES_MAX
        };
        (1..).zip(paths).find(is_last).map(|(_, path)| path.clone())
    }
}
