//! Rebuilds the state of an Apache ZooKeeper server from a snapshot and the log after it.
//!
//! The snapshot is fuzzy: it is taken while transactions are applied, so it may already contain
//! some of the transactions in the log. Replay is therefore idempotent.
//!
//! In ZooKeeper: `FileTxnSnapLog.restore` and `DataTree.processTxn`.

use super::zookeeper::{Snapshot, StoredNode};
use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::proto::CreateOp;
use gamekeeper_core::service::tree::{Owner, StoredStat, path};
use gamekeeper_core::txn::{CreateTxn, Txn, TxnHeader};
use std::sync::Arc;

impl Snapshot {
    pub fn apply(&mut self, header: &TxnHeader, txn: &Txn) {
        match txn {
            Txn::CreateSession { timeout_ms, .. } => {
                let timeout_ms = u32::try_from(*timeout_ms).unwrap_or(0);
                self.sessions.insert(header.session, timeout_ms);
            }
            Txn::CloseSession { .. } => {
                self.sessions.remove(&header.session);
                self.end_session(header.session, header.zxid);
            }
            Txn::Create(create) => self.create(header, create),
            Txn::Delete { path } | Txn::DeleteContainer { path } => self.delete(path, header.zxid),
            Txn::SetData {
                path,
                data,
                version,
            } => {
                if let Some(node) = self.nodes.get_mut(path) {
                    node.data = data.clone();
                    node.stat.version = *version;
                    node.stat.mzxid = header.zxid;
                    node.stat.mtime = header.time_ms;
                }
            }
            Txn::SetAcl { path, acl, version } => {
                if let Some(node) = self.nodes.get_mut(path) {
                    node.acl = Arc::new(acl.clone());
                    node.stat.aversion = *version;
                }
            }
            Txn::Multi(parts) => {
                let failed = |part: &Txn| matches!(part, Txn::Error { .. });
                if !parts.iter().any(failed) {
                    parts.iter().for_each(|part| self.apply(header, part));
                }
            }
            Txn::Error { .. } | Txn::Check { .. } | Txn::Configuration(_) => {}
        }
    }

    fn create(&mut self, header: &TxnHeader, create: &CreateTxn) {
        let parent = path::parent(&create.path).and_then(|parent| self.nodes.get_mut(parent));
        let Some(parent) = parent else {
            // The parent was deleted while the snapshot was being written. This node was deleted
            // before its parent, so the create can be skipped.
            return;
        };
        let counter = match create.parent_cversion {
            // Old logs lack the parent's cversion, and a replayed create must not count twice.
            -1 if header.zxid > { parent.stat.pzxid } => parent.stat.cversion.wrapping_add(1),
            counter => counter,
        };
        if counter > parent.stat.cversion {
            parent.stat.cversion = counter;
            parent.stat.pzxid = parent.stat.pzxid.max(header.zxid);
        }
        let owner = match create.op {
            CreateOp::CreateContainer => Owner::Container,
            CreateOp::CreateTtl { ttl_ms } => Owner::Ttl { ttl_ms },
            _ if create.ephemeral => Owner::Session(header.session),
            _ => Owner::None,
        };
        if let Some(node) = self.nodes.get_mut(&create.path) {
            node.acl = Arc::new(create.acl.clone());
            return;
        }
        let node = StoredNode {
            data: create.data.clone(),
            acl: Arc::new(create.acl.clone()),
            stat: StoredStat {
                czxid: header.zxid,
                mzxid: header.zxid,
                pzxid: header.zxid,
                ctime: header.time_ms,
                mtime: header.time_ms,
                ephemeral_owner: owner.to_stored(),
                ..StoredStat::default()
            },
        };
        self.insert(Arc::clone(&create.path), node);
    }

    fn delete(&mut self, path: &Arc<str>, zxid: Zxid) {
        if let Some(node) = self.nodes.remove(path)
            && let Some(owned) = self.ephemerals.get_mut(&node.stat.session())
        {
            owned.remove(path);
        }
        if let Some(parent) = path::parent(path).and_then(|parent| self.nodes.get_mut(parent)) {
            parent.stat.pzxid = parent.stat.pzxid.max(zxid);
        }
    }

    fn end_session(&mut self, session: SessionId, zxid: Zxid) {
        for path in self.ephemerals.remove(&session).unwrap_or_default() {
            self.delete(&path, zxid);
        }
    }

    /// Deletes the ephemeral nodes of sessions that no longer exist.
    pub fn end_lost_sessions(&mut self, zxid: Zxid) {
        let owners: Vec<SessionId> = self.ephemerals.keys().copied().collect();
        for session in owners {
            if !self.sessions.contains_key(&session) {
                self.end_session(session, zxid);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::proto::Acl;

    fn create(path: &str, ephemeral: bool, parent_cversion: i32) -> Txn {
        Txn::Create(CreateTxn {
            op: CreateOp::Create,
            path: path.into(),
            data: None,
            acl: Acl::open(),
            ephemeral,
            parent_cversion,
        })
    }

    /// A fuzzy snapshot may contain any part of the replayed log, up to all of it.
    #[test]
    fn replay_is_idempotent() {
        let set = |path: &str, version| Txn::SetData {
            path: path.into(),
            data: Some(vec![version as u8].into()),
            version,
        };
        let delete = |path: &str| Txn::Delete { path: path.into() };
        let txns = [
            Txn::CreateSession {
                timeout_ms: 9000,
                password: None,
                owner: None,
            },
            create("/a", false, 1),
            create("/a/b", false, 1),
            set("/a", 1),
            delete("/a/b"),
            delete("/a"),
            create("/a", false, 2),
            create("/a/e", true, 1),
            set("/a", 1),
            set("/a", 2),
            Txn::Multi(vec![create("/m", false, 3), delete("/a/e")]),
            Txn::Multi(vec![Txn::Error { code: 0 }, Txn::Error { code: -110 }]),
            create("/a/f", true, 2),
            Txn::CloseSession { paths: None },
        ];
        let root = StoredNode {
            data: None,
            acl: Arc::default(),
            stat: StoredStat::default(),
        };
        let mut state = Snapshot::default();
        state.insert("/".into(), root);
        let replay = |state: &mut Snapshot| {
            for (zxid, txn) in (1..).map(Zxid).zip(&txns) {
                let header = TxnHeader {
                    session: SessionId(7),
                    cxid: 0,
                    zxid,
                    time_ms: zxid.0 as i64,
                };
                state.apply(&header, txn);
            }
        };
        replay(&mut state);
        let once = state.nodes.clone();
        let paths: Vec<&str> = once.keys().map(|path| &**path).collect();
        assert_eq!(paths, ["/", "/a", "/m"]);
        let a = once["/a"].stat;
        assert_eq!((a.czxid, a.version, a.cversion), (Zxid(7), 2, 2));
        replay(&mut state);
        assert_eq!(state.nodes, once);
        assert!(state.sessions.is_empty());
    }
}
