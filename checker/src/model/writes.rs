//! What each write does to the tree.
//!
//! Each write is validated in the same order as on a server (parent, permission, node, version), so
//! that it fails with the same error. Nodes change only after all checks have passed. `touch` saves
//! a node in the undo log before a change, and `fire` records the watch events afterwards.

use super::acl::{ADMIN, Access, AclId, CREATE, ClientIdentities, DELETE, OPEN, READ, WRITE};
use super::eval::Diff;
use super::paths::{NO_PATH, PathId};
use super::quota::QuotaWrite;
use super::tree::{
    ABSENT, BugKind, BugOccurrence, Event, NO_SESSION, Node, SessionIndex, TIME_UNKNOWN, Tree,
    Undo, is_written_by_servers,
};
use crate::history::{ErrorCode, EventType, Op, ServerDeletion, Value};
use crate::property::Property;

/// The client on whose behalf a write is applied.
#[derive(Clone, Copy)]
pub struct Caller {
    pub session: SessionIndex,
    pub identities: ClientIdentities,
    /// Whether to grant a permission that the client may or may not have had.
    pub lenient: bool,
}

impl Tree<'_> {
    /// Applies one write in the current transaction, and returns the path that was created or
    /// changed. A failed write changes nothing.
    ///
    /// # Errors
    /// The error that the server must return.
    pub fn apply(&mut self, op: &Op, id: PathId, caller: Caller) -> Result<PathId, ErrorCode> {
        let Caller {
            session,
            identities,
            ..
        } = caller;
        match op {
            Op::Create {
                data,
                acl,
                ephemeral,
                server_deletion,
                sequential,
                ..
            } => {
                let new_node = Node {
                    exists: true,
                    data: data.clone(),
                    owner: if *ephemeral { session } else { NO_SESSION },
                    server_deletion: *server_deletion,
                    acl: self.acls.normalised(acl, identities),
                    ..ABSENT
                };
                self.create(id, new_node, *sequential, caller)
            }
            Op::Delete { version, .. } => self.delete(id, *version, caller).map(|()| id),
            Op::Set { data, version, .. } => {
                self.set(id, data.as_ref(), *version, caller).map(|()| id)
            }
            Op::SetAcl { acl, version, .. } => {
                let acl = self.acls.normalised(acl, identities);
                self.set_acl(id, acl, *version, caller).map(|()| id)
            }
            Op::Check { version, .. } => {
                self.existing(id)?;
                self.permit(id, READ, caller)?;
                self.expect_version(*version, self.node(id).version)
                    .map(|()| id)
            }
            Op::Close => {
                self.end(session);
                Ok(NO_PATH)
            }
            Op::Multi { ops } => self
                .multi(ops, |_| caller, |_, _| {})
                .map(|()| NO_PATH)
                .map_err(|(_, code)| code),
            Op::Exists { .. } | Op::Get { .. } | Op::Children { .. } | Op::GetAcl { .. } => Ok(id),
            Op::Sync { .. } | Op::AddWatch { .. } | Op::RemoveWatches { .. } => Ok(id),
            Op::CheckWatches { .. }
            | Op::AllChildrenNumber { .. }
            | Op::Ephemerals { .. }
            | Op::WhoAmI => Ok(id),
        }
    }

    /// Applies a multi atomically, and calls `on_applied` with the path of each part after applying
    /// it. `caller_of` takes the index of a part, because [`Caller::lenient`] can differ between
    /// parts.
    ///
    /// # Errors
    /// The part that fails, and the error.
    pub fn multi(
        &mut self,
        ops: &[Op],
        caller_of: impl Fn(usize) -> Caller,
        mut on_applied: impl FnMut(&mut Self, PathId),
    ) -> Result<(), (usize, ErrorCode)> {
        let mark = self.undo.len();
        self.in_multi = true;
        for (index, op) in ops.iter().enumerate() {
            let id = match op.path() {
                Some(path) => self.paths.id_of(path),
                None => NO_PATH,
            };
            self.grow();
            match self.apply(op, id, caller_of(index)) {
                Ok(id) => on_applied(self, id),
                Err(code) => {
                    self.undo_to(mark);
                    self.in_multi = false;
                    return Err((index, code));
                }
            }
        }
        self.in_multi = false;
        Ok(())
    }

    /// Rolls back the current transaction to the point where the undo log had length `mark`.
    pub(super) fn undo_to(&mut self, mark: usize) {
        while self.undo.len() > mark {
            self.undo_last();
        }
        self.fired.clear();
    }

    /// Ends a session in the current transaction: its ephemeral nodes are deleted.
    pub fn end(&mut self, session: SessionIndex) {
        let gone: Vec<PathId> = self.ephemerals_of(session).collect();
        for id in gone {
            if self.node(id).exists {
                self.remove_ephemeral(id);
            }
        }
        self.mark_ended(session);
    }

    /// Ends a session in the current transaction, but deletes only the ephemeral nodes in `batch`.
    ///
    /// # Errors
    /// The first node that the session does not own.
    pub fn close_batch(&mut self, session: SessionIndex, batch: &[PathId]) -> Result<(), Diff> {
        for &id in batch {
            let node = self.node(id);
            if !node.exists || node.owner != session {
                return Err(Diff::should_fail(id, ErrorCode::NO_NODE));
            }
            self.remove_ephemeral(id);
        }
        self.mark_ended(session);
        Ok(())
    }

    fn remove_ephemeral(&mut self, id: PathId) {
        self.remove(id);
        for changed in [id, self.paths.parent(id)] {
            self.nodes[changed as usize].shows_session_end = true;
        }
    }

    fn mark_ended(&mut self, session: SessionIndex) {
        if let Some(&old @ i64::MAX) = self.ended.get(session as usize) {
            self.undo.push((self.zxid, Undo::End { session, old }));
            self.ended[session as usize] = self.zxid;
        }
    }

    /// Deletes a container or TTL node on behalf of the servers, in the current transaction. This
    /// method does not check that a TTL has elapsed. If `unused` is set, a container that never had
    /// a child may be deleted too.
    ///
    /// # Errors
    /// Why the node cannot be removed; nothing has changed then.
    pub fn delete_by_server(&mut self, id: PathId, unused: bool) -> Result<(), Diff> {
        let node = self.node(id);
        if !node.exists {
            return Err(Diff::should_fail(id, ErrorCode::NO_NODE));
        }
        match node.server_deletion {
            None => Err(Diff::should_fail(id, ErrorCode::NO_NODE)),
            Some(_) if node.children > 0 => Err(Diff::should_fail(id, ErrorCode::NOT_EMPTY)),
            Some(ServerDeletion::Container) if node.creates == 0 && !unused => Err(Diff::Stat {
                path: id,
                field: "children created",
                expected: 0,
                got: 1,
            }),
            Some(ServerDeletion::Container | ServerDeletion::Ttl(_)) => {
                self.remove(id);
                Ok(())
            }
        }
    }

    fn create(
        &mut self,
        id: PathId,
        new_node: Node,
        sequential: bool,
        caller: Caller,
    ) -> Result<PathId, ErrorCode> {
        let parent = self.paths.parent(id);
        if parent == NO_PATH {
            return Err(ErrorCode::NODE_EXISTS);
        }
        self.existing(parent)?;
        self.permit(parent, CREATE, caller)?;
        let id = if sequential {
            self.numbered(id, parent)
        } else {
            id
        };
        if self.node(id).exists {
            return Err(ErrorCode::NODE_EXISTS);
        }
        if self.node(parent).owner != NO_SESSION {
            return Err(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
        }
        self.permit_quota(id, QuotaWrite::Create(&new_node), caller)?;
        let zxid = self.zxid;
        let owner = new_node.owner;
        let acl = new_node.acl;
        self.touch(id);
        self.nodes[id as usize] = Node {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            opaque: is_written_by_servers(self.paths.name(id)),
            ..new_node
        };
        self.track_restricted(id, acl);
        self.touch(parent);
        let node = &mut self.nodes[parent as usize];
        node.creates = node.creates.wrapping_add(1);
        node.children += 1;
        node.pzxid = zxid;
        let parent_acl = node.acl;
        if let Some(list) = self.ephemerals.get_mut(owner as usize)
            && self.ephemeral_known.insert((owner, id))
        {
            list.push(id);
        }
        self.fire(EventType::NodeCreated, id, acl);
        self.fire(EventType::NodeChildrenChanged, parent, parent_acl);
        Ok(id)
    }

    fn delete(&mut self, id: PathId, version: i32, caller: Caller) -> Result<(), ErrorCode> {
        let parent = self.paths.parent(id);
        if parent == NO_PATH {
            return Err(ErrorCode::BAD_ARGUMENTS);
        }
        self.existing(parent)?;
        self.permit(parent, DELETE, caller)?;
        self.existing(id)?;
        self.permit_quota(id, QuotaWrite::SetOrDelete, caller)?;
        self.expect_version(version, self.node(id).version)?;
        let node = self.node(id);
        if node.children > 0 || self.is_rejected_as_not_empty && self.counts_deleted_child(id) {
            return Err(ErrorCode::NOT_EMPTY);
        }
        self.remove(id);
        Ok(())
    }

    fn remove(&mut self, id: PathId) {
        let zxid = self.zxid;
        let parent = self.paths.parent(id);
        let acl = self.node(id).acl;
        self.touch(id);
        self.nodes[id as usize].exists = false;
        self.nodes[id as usize].shows_session_end = false;
        self.touch(parent);
        let node = &mut self.nodes[parent as usize];
        node.children -= 1;
        node.pzxid = zxid;
        let parent_acl = node.acl;
        self.fire(EventType::NodeDeleted, id, acl);
        self.fire(EventType::NodeChildrenChanged, parent, parent_acl);
    }

    fn set(
        &mut self,
        id: PathId,
        data: Option<&Value>,
        version: i32,
        caller: Caller,
    ) -> Result<(), ErrorCode> {
        self.existing(id)?;
        self.permit(id, WRITE, caller)?;
        self.permit_quota(id, QuotaWrite::SetOrDelete, caller)?;
        self.expect_version(version, self.node(id).version)?;
        let zxid = self.zxid;
        self.touch(id);
        let node = &mut self.nodes[id as usize];
        node.data = data.cloned();
        node.version = next(node.version, self.skips_minus_one);
        node.mzxid = zxid;
        node.mtime = TIME_UNKNOWN;
        let acl = node.acl;
        self.fire(EventType::NodeDataChanged, id, acl);
        Ok(())
    }

    fn set_acl(
        &mut self,
        id: PathId,
        acl: AclId,
        version: i32,
        caller: Caller,
    ) -> Result<(), ErrorCode> {
        self.existing(id)?;
        self.permit(id, ADMIN, caller)?;
        self.permit_quota(id, QuotaWrite::SetAcl(acl), caller)?;
        self.expect_version(version, self.node(id).aversion)?;
        if self.applied != i64::MAX {
            let old = (self.zxid, self.node(id).acl);
            self.replaced_acls.entry(id).or_default().push(old);
            self.undo.push((self.zxid, Undo::ReplacedAcl { id }));
        }
        self.touch(id);
        self.track_restricted(id, acl);
        let node = &mut self.nodes[id as usize];
        node.acl = acl;
        node.aversion = next(node.aversion, self.skips_minus_one);
        Ok(())
    }

    fn track_restricted(&mut self, id: PathId, acl: AclId) {
        if acl != OPEN && !self.acls.world_readable(acl) {
            self.restricted.insert(id);
        }
    }

    fn existing(&self, id: PathId) -> Result<(), ErrorCode> {
        if self.node(id).exists {
            Ok(())
        } else {
            Err(ErrorCode::NO_NODE)
        }
    }

    /// Evaluates the ACL of a node.
    pub(super) fn access(
        &mut self,
        id: PathId,
        wanted: i32,
        identities: ClientIdentities,
    ) -> Access {
        let acl = self.node(id).acl;
        let access = self.acls.access(acl, wanted, identities);
        self.comparison
            .note_if(acl != OPEN, Property::AccessControl);
        self.comparison.has_uncertain_access |= access == Access::Uncertain;
        access
    }

    fn permit(&mut self, id: PathId, wanted: i32, caller: Caller) -> Result<(), ErrorCode> {
        let lenient = caller.lenient;
        let permits = |access| match access {
            Access::Yes => true,
            Access::Uncertain => lenient,
            Access::No => false,
        };
        let mut permitted = permits(self.access(id, wanted, caller.identities));
        // `lenient` is set if the response shows that the write was permitted. If the current ACL
        // contradicts that, Apache ZooKeeper's leader may have used an ACL that was just replaced.
        if permitted != lenient
            && let Some(replaced) = self.replaced_acls.get(&id)
            && let Some(&(missed, _)) = replaced
                .iter()
                .rev()
                .take_while(|(missed, _)| *missed > self.applied && *missed >= self.node(id).czxid)
                .find(|(_, acl)| {
                    permits(self.acls.access(*acl, wanted, caller.identities)) == lenient
                })
        {
            permitted = lenient;
            self.record_bug(id, missed, BugKind::OldAcl);
        }
        permitted.then_some(()).ok_or(ErrorCode::NO_AUTH)
    }

    /// Returns true, and records a known bug, if the session that owned an ephemeral child of `id`
    /// ended so recently that Apache ZooKeeper's leader may still count the deleted child.
    fn counts_deleted_child(&mut self, id: PathId) -> bool {
        let is_late = |end: i64| end != i64::MAX && end > self.applied;
        let end = self
            .ended
            .iter()
            .zip(&self.ephemerals)
            .find(|(end, ephemerals)| {
                is_late(**end)
                    && ephemerals
                        .iter()
                        .any(|&child| self.paths.parent(child) == id)
            });
        let missed = end.map(|(end, _)| *end);
        if let Some(missed) = missed {
            self.record_bug(id, missed, BugKind::StaleChildCount);
        }
        missed.is_some()
    }

    fn record_bug(&mut self, path: PathId, missed: i64, kind: BugKind) {
        let zxid = self.zxid;
        self.bugs.push(BugOccurrence {
            zxid,
            path,
            missed,
            kind,
        });
    }

    fn expect_version(&mut self, wanted: i32, actual: i32) -> Result<(), ErrorCode> {
        self.comparison
            .note_if(wanted != -1, Property::ConditionalWrites);
        if wanted == -1 || wanted == actual {
            Ok(())
        } else {
            Err(ErrorCode::BAD_VERSION)
        }
    }

    /// The path that a sequential create under `parent` gets now.
    fn numbered(&mut self, id: PathId, parent: PathId) -> PathId {
        let path = format!("{}{:010}", self.paths.name(id), self.node(parent).creates);
        let id = self.paths.id_of(&path);
        self.grow();
        id
    }

    #[inline]
    pub(super) fn touch(&mut self, id: PathId) {
        if self.keep_undo || self.in_multi {
            self.keep_old(id);
        }
    }

    fn keep_old(&mut self, id: PathId) {
        let old = self.nodes[id as usize].clone();
        self.undo.push((self.zxid, Undo::Node { id, old }));
    }

    #[inline]
    fn fire(&mut self, event: EventType, id: PathId, acl: AclId) {
        self.fired.push((event, id));
        if !self.events.is_empty() {
            self.add_event(event, id, acl);
        }
    }

    fn add_event(&mut self, event: EventType, id: PathId, acl: AclId) {
        let below = &self.below;
        if !below.is_empty() && self.paths.upwards(id).any(|above| below.contains(&above)) {
            self.watch(id);
        }
        if let Some(events) = self.events.get_mut(&id) {
            events.push(Event {
                zxid: self.zxid,
                event,
                acl,
            });
            self.undo.push((self.zxid, Undo::Event { id }));
        }
    }
}

fn next(version: i32, skips_minus_one: bool) -> i32 {
    match version.wrapping_add(1) {
        -1 if skips_minus_one => 0,
        next => next,
    }
}
