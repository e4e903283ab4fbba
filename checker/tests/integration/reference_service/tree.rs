//! The tree of the reference service: a map that is copied at every write.

use super::{Events, Node, ReferenceService, Tree};
use gamekeeper_checker::history::*;
use std::rc::Rc;

impl ReferenceService {
    pub(super) fn may(&self, client: usize, node: &Node) -> bool {
        node.only.is_none() || node.only == self.clients[client].identity
    }

    pub(super) fn read(&mut self, client: usize, op: &Op) -> Result<Reply, ErrorCode> {
        let one_mode = !self.workload.notify_zxid;
        if op.manages_watches() {
            let recursive_in_child_table = one_mode && self.rng.one_in(2);
            return self.clients[client].add_or_remove_watches(
                op,
                one_mode,
                recursive_in_child_table,
            );
        }
        if matches!(op, Op::Sync { .. }) {
            return Ok(Reply::Done);
        }
        let Some(path) = op.path() else {
            return Ok(Reply::Done);
        };
        let tree = self.log[self.clients[client].position].tree.clone();
        let found = tree.get(&**path);
        let may = found.is_none_or(|node| self.may(client, node));
        let me = &mut self.clients[client];
        if let Op::Exists { watch: true, .. } = op
            && may
        {
            me.data_watches.insert(path.to_string());
            me.persistent.replaced(path, false, one_mode);
        }
        let node = found.ok_or(ErrorCode::NO_NODE)?;
        if !may {
            return Err(ErrorCode::NO_AUTH);
        }
        let stat = shown(node);
        let names = || {
            let prefix = format!("{}/", path.trim_end_matches('/'));
            tree.keys()
                .filter_map(|key| key.strip_prefix(&prefix))
                .filter(|name| !name.is_empty() && !name.contains('/'))
                .map(Path::from)
                .collect::<Vec<_>>()
        };
        Ok(match op {
            Op::Get { watch, .. } => {
                if *watch {
                    me.data_watches.insert(path.to_string());
                    me.persistent.replaced(path, false, one_mode);
                }
                Reply::Data {
                    data: node.data.clone(),
                    stat,
                }
            }
            Op::Children {
                watch,
                stat: with_stat,
                ..
            } => {
                if *watch {
                    me.child_watches.insert(path.to_string());
                    me.persistent.replaced(path, true, one_mode);
                }
                let names = names();
                if *with_stat {
                    Reply::NamesStat { names, stat }
                } else {
                    Reply::Names(names)
                }
            }
            Op::GetAcl { .. } => {
                let acl = match &node.only {
                    Some(identity) => vec![Acl {
                        perms: 31,
                        identity: identity.clone(),
                    }],
                    None => vec![Acl::new(31, "world", "anyone")],
                };
                Reply::Acl { acl, stat }
            }
            _ => Reply::Stat(stat),
        })
    }

    pub(super) fn write(
        &mut self,
        client: usize,
        xid: i32,
        op: &Op,
    ) -> (i64, Result<Reply, ErrorCode>) {
        let zxid = self.zxid();
        let mut tree = (*self.log[self.head()].tree).clone();
        let mut events = Vec::new();
        let result = match op {
            Op::Multi { ops } => {
                let mut trial = tree.clone();
                let mut fired = Vec::new();
                let mut results = Vec::new();
                for op in ops {
                    match self.apply(client, op, zxid, &mut trial, &mut fired) {
                        Ok(reply) => results.push(Ok(reply)),
                        Err(code) => {
                            results = vec![Err(ErrorCode::OK); results.len()];
                            results.push(Err(code));
                            results.resize(ops.len(), Err(ErrorCode::RUNTIME_INCONSISTENCY));
                            break;
                        }
                    }
                }
                if results.iter().all(Result::is_ok) {
                    tree = trial;
                    events = fired;
                }
                Ok(Reply::Multi(results))
            }
            Op::Close => {
                let session = self.clients[client].session;
                end_session(session, zxid, &mut tree, &mut events);
                Ok(Reply::Done)
            }
            _ => self.apply(client, op, zxid, &mut tree, &mut events),
        };
        let session = self.clients[client].session;
        let kind = match (op, &result) {
            (Op::Close, _) => TxnKind::Close,
            (_, Ok(Reply::Multi(parts))) if parts.iter().any(Result::is_err) => TxnKind::Rejected,
            (_, Ok(_)) => TxnKind::Write,
            (_, Err(_)) => TxnKind::Rejected,
        };
        self.txns.push(Txn {
            zxid,
            session,
            xid,
            kind,
        });
        self.append(zxid, Rc::new(tree), events);
        (zxid, result)
    }

    /// Expires the client's session.
    pub(super) fn close_session(&mut self, client: usize) {
        let _ = self.write(client, 0, &Op::Close);
        self.clients[client].closing = true;
        self.clients[client].unacked_writes.clear();
    }

    pub(super) fn apply(
        &mut self,
        client: usize,
        op: &Op,
        zxid: i64,
        tree: &mut Tree,
        events: &mut Events,
    ) -> Result<Reply, ErrorCode> {
        let time = self.now as i64 / 1_000_000;
        let path = op.path().expect("single writes name a path").to_string();
        let parent = parent_of(&path);
        let accessible = |node: Option<&Node>| match node {
            None => Err(ErrorCode::NO_NODE),
            Some(node) if !self.may(client, node) => Err(ErrorCode::NO_AUTH),
            Some(node) => Ok(node.clone()),
        };
        let only = |acl: &[Acl]| {
            let identity = self.clients[client].identity.clone()?;
            if &*acl[0].identity.scheme == "auth" {
                Some(identity)
            } else {
                None
            }
        };
        let version_is = |wanted: i32, actual: i32| {
            if wanted == -1 || wanted == actual {
                Ok(())
            } else {
                Err(ErrorCode::BAD_VERSION)
            }
        };
        match op {
            Op::Create {
                data,
                acl,
                ephemeral,
                sequential,
                stat: with_stat,
                ..
            } => {
                let holder = accessible(tree.get(&parent))?;
                let path = if *sequential {
                    format!("{path}{:010}", holder.creates)
                } else {
                    path
                };
                if tree.contains_key(&path) {
                    return Err(ErrorCode::NODE_EXISTS);
                }
                if holder.stat.ephemeral_owner != 0 {
                    return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
                }
                let only = only(acl);
                let ephemeral_owner = if *ephemeral {
                    self.clients[client].session
                } else {
                    0
                };
                let stat = Stat {
                    czxid: zxid,
                    mzxid: zxid,
                    pzxid: zxid,
                    ctime: time,
                    mtime: time,
                    ephemeral_owner,
                    data_length: data.as_ref().map_or(0, |data| data.bytes().len() as i32),
                    ..Stat::default()
                };
                let made = Node {
                    data: data.clone(),
                    stat,
                    creates: 0,
                    only: only.clone(),
                };
                let created = path.as_str().into();
                let stat = shown(&made);
                let reply = if *with_stat {
                    Reply::Created {
                        path: created,
                        stat,
                    }
                } else {
                    Reply::Path(created)
                };
                tree.insert(path.clone(), made);
                let holder = tree.get_mut(&parent).expect("checked above");
                holder.creates += 1;
                holder.stat.num_children += 1;
                holder.stat.pzxid = zxid;
                events.push((EventType::NodeCreated, path, only));
                events.push((EventType::NodeChildrenChanged, parent, holder.only.clone()));
                Ok(reply)
            }
            Op::Delete { version, .. } => {
                accessible(tree.get(&parent))?;
                let node = tree.get(&path).ok_or(ErrorCode::NO_NODE)?;
                version_is(*version, node.stat.version)?;
                if node.stat.num_children > 0 {
                    return Err(ErrorCode::NOT_EMPTY);
                }
                remove(&path, zxid, tree, events);
                Ok(Reply::Done)
            }
            Op::Set { data, version, .. } => {
                let node = accessible(tree.get(&path))?;
                version_is(*version, node.stat.version)?;
                let node = tree.get_mut(&path).expect("checked above");
                node.data = data.clone();
                node.stat.version += 1;
                node.stat.mzxid = zxid;
                node.stat.mtime = time;
                node.stat.data_length = data.as_ref().map_or(0, |data| data.bytes().len() as i32);
                events.push((EventType::NodeDataChanged, path, node.only.clone()));
                Ok(Reply::Stat(shown(node)))
            }
            Op::SetAcl { acl, version, .. } => {
                let node = accessible(tree.get(&path))?;
                version_is(*version, node.stat.aversion)?;
                let only = only(acl);
                let node = tree.get_mut(&path).expect("checked above");
                node.only = only;
                node.stat.aversion += 1;
                Ok(Reply::Stat(shown(node)))
            }
            Op::Check { version, .. } => {
                let node = accessible(tree.get(&path))?;
                version_is(*version, node.stat.version)?;
                Ok(Reply::Done)
            }
            _ => unreachable!("not a single write"),
        }
    }
}

fn parent_of(path: &str) -> String {
    match path.rfind('/') {
        Some(0) | None => "/".into(),
        Some(slash) => path[..slash].into(),
    }
}

fn shown(node: &Node) -> Stat {
    Stat {
        cversion: node.creates * 2 - node.stat.num_children,
        ..node.stat
    }
}

fn remove(path: &str, zxid: i64, tree: &mut Tree, events: &mut Events) {
    let node = tree.remove(path).expect("only what exists is removed");
    let parent = parent_of(path);
    let holder = tree.get_mut(&parent).expect("parents outlive children");
    holder.stat.num_children -= 1;
    holder.stat.pzxid = zxid;
    events.push((EventType::NodeDeleted, path.to_string(), node.only));
    events.push((EventType::NodeChildrenChanged, parent, holder.only.clone()));
}

fn end_session(session: i64, zxid: i64, tree: &mut Tree, events: &mut Events) {
    let owned: Vec<String> = tree
        .iter()
        .filter(|(_, node)| node.stat.ephemeral_owner == session)
        .map(|(path, _)| path.clone())
        .collect();
    for path in owned {
        remove(&path, zxid, tree, events);
    }
}
