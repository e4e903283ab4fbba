//! Tests which watches each transaction fires.

use crate::database::{create, create_with, delete, header, set};
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::limits::WatchLimits;
use gamekeeper_core::base::work::Meter;
use gamekeeper_core::proto::EventType::{
    self, NodeChildrenChanged, NodeCreated, NodeDataChanged, NodeDeleted,
};
use gamekeeper_core::proto::{Acl, Id, perms};
use gamekeeper_core::service::tree::DataTree;
use gamekeeper_core::service::watch::WatchKind::{self, Child, Data};
use gamekeeper_core::service::watch::WatchTable;
use gamekeeper_core::txn::Txn;

const C1: ConnId = ConnId(1);
const C2: ConnId = ConnId(2);
const C3: ConnId = ConnId(3);

/// A tree and its watches.
struct WatchedTree {
    tree: DataTree,
    watches: WatchTable,
    notified: Vec<(u64, EventType, String)>,
}

impl WatchedTree {
    fn new() -> WatchedTree {
        let mut watches = WatchTable::new(WatchLimits::default(), 7, Meter::default());
        for conn in [C1, C2, C3] {
            watches.add_conn(conn, [127, 0, 0, 1].into());
        }
        WatchedTree {
            tree: DataTree::new(),
            watches,
            notified: Vec::new(),
        }
    }

    fn apply(&mut self, txn: Txn) {
        let header = header(self.tree.last_zxid().counter() + 1, 7);
        let previous = self.tree.last_zxid();
        for event in self.tree.apply(&header, &txn).unwrap().events {
            self.watches.publish(&event, header.zxid, previous);
            for conn in [C1, C2, C3] {
                if self.watches.pass_event(conn).is_some() {
                    self.notified
                        .push((conn.0, event.kind, event.path.to_string()));
                }
            }
        }
    }

    fn notifications(&mut self) -> Vec<(u64, EventType, String)> {
        std::mem::take(&mut self.notified)
    }

    fn watch(&mut self, conn: ConnId, kind: WatchKind, path: &str) {
        self.watches
            .add(conn, &path.into(), kind)
            .expect("the watch is within the limits");
    }
}

#[test]
fn an_exist_watch_fires_once_on_creation() {
    let mut tree = WatchedTree::new();
    tree.watch(C1, Data, "/a");
    tree.apply(create("/a"));
    assert_eq!(tree.notifications(), [(1, NodeCreated, "/a".into())]);
    tree.apply(set("/a", 1));
    assert_eq!(tree.notifications(), []);
}

#[test]
fn a_data_watch_fires_on_a_change() {
    let mut tree = WatchedTree::new();
    tree.apply(create("/a"));
    tree.watch(C1, Data, "/a");
    tree.apply(set("/a", 1));
    assert_eq!(tree.notifications(), [(1, NodeDataChanged, "/a".into())]);
}

#[test]
fn a_deletion_notifies_a_client_with_both_watches_once() {
    let mut tree = WatchedTree::new();
    tree.apply(create("/a"));
    tree.watch(C1, Data, "/a");
    tree.watch(C1, Child, "/a");
    tree.watch(C2, Child, "/a");
    tree.watch(C3, Child, "/");
    tree.apply(delete("/a"));
    let expected = [
        (1, NodeDeleted, "/a".into()),
        (2, NodeDeleted, "/a".into()),
        (3, NodeChildrenChanged, "/".into()),
    ];
    assert_eq!(tree.notifications(), expected);
    assert!(tree.watches.is_empty());
}

#[test]
fn a_child_watch_fires_on_children_and_not_on_their_data() {
    let mut tree = WatchedTree::new();
    tree.apply(create("/a"));
    tree.watch(C1, Child, "/a");
    tree.apply(create("/a/b"));
    assert_eq!(
        tree.notifications(),
        [(1, NodeChildrenChanged, "/a".into())]
    );
    tree.watch(C1, Child, "/a");
    tree.apply(set("/a/b", 1));
    tree.apply(create("/a/b/c"));
    tree.apply(set("/a", 1));
    assert_eq!(tree.notifications(), []);
    tree.apply(delete("/a/b/c"));
    tree.apply(delete("/a/b"));
    assert_eq!(
        tree.notifications(),
        [(1, NodeChildrenChanged, "/a".into())]
    );
}

#[test]
fn create_and_delete_in_one_multi_both_fire() {
    let mut tree = WatchedTree::new();
    tree.watch(C1, Data, "/a");
    tree.watch(C1, Child, "/");
    tree.watch(C2, Child, "/a");
    tree.apply(Txn::Multi(vec![create("/a"), delete("/a")]));
    let expected = [
        (1, NodeCreated, "/a".into()),
        (1, NodeChildrenChanged, "/".into()),
        (2, NodeDeleted, "/a".into()),
    ];
    assert_eq!(tree.notifications(), expected);
}

#[test]
fn failed_writes_checks_and_acl_changes_fire_nothing() {
    let mut tree = WatchedTree::new();
    tree.apply(create("/a"));
    tree.watch(C1, Data, "/a");
    tree.watch(C1, Child, "/a");
    tree.apply(Txn::Error { code: -101 });
    tree.apply(Txn::SetAcl {
        path: "/a".into(),
        acl: Acl::read_only(),
        version: 1,
    });
    tree.apply(Txn::Multi(vec![Txn::Error { code: 0 }]));
    tree.apply(Txn::Multi(vec![Txn::Check {
        path: "/a".into(),
        version: 0,
    }]));
    assert_eq!(tree.notifications(), []);
    assert_eq!(tree.watches.len(), 2);
}

#[test]
fn closing_a_session_fires_the_watches_of_its_ephemeral_nodes() {
    let mut tree = WatchedTree::new();
    for path in ["/a", "/b"] {
        tree.apply(create_with(path, Acl::open(), true));
    }
    tree.watch(C1, Data, "/b");
    tree.watch(C2, Child, "/");
    tree.apply(Txn::CloseSession {
        paths: Some(vec!["/b".into(), "/a".into()]),
    });
    let expected = [
        (1, NodeDeleted, "/b".into()),
        (2, NodeChildrenChanged, "/".into()),
    ];
    assert_eq!(tree.notifications(), expected);
}

/// Before it sends an event, the server checks the ACL of the node or of its parent. This applies
/// to deleted nodes too.
#[test]
fn every_event_has_the_acl_that_decides_who_gets_it() {
    let mut tree = DataTree::new();
    let secret = vec![Acl::new(perms::ALL, Id::new("digest", "u:h"))];
    let steps = [
        (create_with("/s", secret.clone(), false), NodeCreated),
        (delete("/s"), NodeDeleted),
    ];
    for (i, (txn, kind)) in steps.into_iter().enumerate() {
        let header = header(i as u32 + 1, 7);
        let events = tree.apply(&header, &txn).unwrap().events;
        let notified: Vec<_> = events
            .iter()
            .map(|e| (e.kind, &*e.path, e.acl.to_vec()))
            .collect();
        let expected = [
            (kind, "/s", secret.clone()),
            (NodeChildrenChanged, "/", Acl::open()),
        ];
        assert_eq!(notified, expected);
    }
}
