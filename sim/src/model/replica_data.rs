//! The data of a replica, listed without the server's digests, which could omit a field.

use gamekeeper_core::base::work::Meter;
use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::committed_log::Lineage;
use gamekeeper_core::proto::{Acl, Password};
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::tree::StoredStat;
use std::sync::Arc;

/// One part of the state that a snapshot must restore.
#[derive(Clone, PartialEq, Debug)]
pub enum DataItem {
    Applied(Zxid),
    Lineage(Lineage),
    Session {
        id: SessionId,
        timeout_ms: u32,
        password: Password,
    },
    Node {
        path: String,
        data_crc: Option<u32>,
        acl: Vec<Acl>,
        stat: StoredStat,
        children: usize,
    },
    /// An entry in the index by which a session's nodes are deleted.
    Ephemeral(SessionId, Arc<str>),
    /// An entry in the index of container and TTL nodes.
    Expiring(Arc<str>),
}

/// Lists a database in an order that depends only on its content.
pub fn list_data(mut database: Database) -> Vec<DataItem> {
    // A copy shares the meter of its server, whose step must not pay for these lookups.
    database.set_meter(Meter::default());
    let tree = database.tree();
    let sessions = database.sessions();
    let mut items = vec![
        DataItem::Applied(database.last_zxid()),
        DataItem::Lineage(database.lineage().clone()),
    ];
    for (id, timeout_ms) in sessions.iter() {
        let password = sessions.password(id);
        items.push(DataItem::Session {
            id,
            timeout_ms,
            password,
        });
    }
    for node in tree.nodes() {
        items.push(DataItem::Node {
            path: node.path().into(),
            data_crc: node.data().map(crc32fast::hash),
            acl: node.acl().to_vec(),
            stat: *node.stored(),
            children: node.child_count(),
        });
    }
    for owner in tree.owners() {
        for path in tree.ephemerals(owner) {
            items.push(DataItem::Ephemeral(owner, path.clone()));
        }
    }
    for (path, _) in tree.expiring_after(&Arc::from("")) {
        items.push(DataItem::Expiring(path.clone()));
    }
    items
}
