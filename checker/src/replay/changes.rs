//! The changes that a write makes if it succeeds, and what they can affect.
//!
//! The search uses these changes to find the writes that are related to a mismatch. This module
//! does not decide whether a write succeeds; the tree does.

use crate::history::{EventType, Op};
use crate::model::{PathId, Paths, SessionIndex};

/// A change of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Change {
    Created(PathId),
    Deleted(PathId),
    DataChanged(PathId),
    AclChanged(PathId),
    ChildCreated(PathId),
    ChildDeleted(PathId),
}

/// A part of the state that a search decision can change and a mismatch can depend on, encoded as
/// one integer: either a part of a node, or whether a session has ended.
pub type Aspect = u64;

/// The aspect for a node's existence, data, version, ACL and owner.
pub fn node_state(path: PathId) -> Aspect {
    u64::from(path) * 3
}

/// The aspect for the names and number of a node's children, and its pzxid.
pub fn child_list(path: PathId) -> Aspect {
    u64::from(path) * 3 + 1
}

/// The aspect for the number of children ever created under a node, which gives sequence numbers.
pub fn create_counter(path: PathId) -> Aspect {
    u64::from(path) * 3 + 2
}

/// The aspect for whether a node exists, and which create made it.
pub fn existence(path: PathId) -> Aspect {
    1 << 41 | u64::from(path)
}

/// The aspect for whether a session has ended.
pub fn session_end(session: SessionIndex) -> Aspect {
    1 << 40 | u64::from(session)
}

impl Change {
    pub fn aspects(self) -> impl Iterator<Item = Aspect> {
        let (first, second) = match self {
            Change::Created(path) | Change::Deleted(path) => {
                (node_state(path), Some(existence(path)))
            }
            Change::DataChanged(path) | Change::AclChanged(path) => (node_state(path), None),
            Change::ChildCreated(path) => (child_list(path), Some(create_counter(path))),
            Change::ChildDeleted(path) => (child_list(path), None),
        };
        std::iter::once(first).chain(second)
    }
}

/// The changes that cause an event on a path.
pub fn causes(event: EventType, path: PathId) -> Vec<Change> {
    match event {
        EventType::NodeCreated => vec![Change::Created(path)],
        EventType::NodeDeleted => vec![Change::Deleted(path)],
        EventType::NodeDataChanged => vec![Change::DataChanged(path)],
        EventType::NodeChildrenChanged => {
            vec![Change::ChildCreated(path), Change::ChildDeleted(path)]
        }
    }
}

/// Visits the changes that a write makes if it succeeds, for each part of a multi. The name of a
/// sequential node is not known in advance.
pub fn each_change<'h>(op: &'h Op, paths: &mut Paths<'h>, visit: &mut impl FnMut(Change)) {
    if let Op::Multi { ops } = op {
        return ops.iter().for_each(|op| each_change(op, paths, visit));
    }
    let Some(path) = op.path() else { return };
    let path = paths.id(path);
    match op {
        Op::Create { sequential, .. } => {
            if !sequential {
                visit(Change::Created(path));
            }
            visit(Change::ChildCreated(paths.parent(path)));
        }
        Op::Delete { .. } => {
            visit(Change::Deleted(path));
            visit(Change::ChildDeleted(paths.parent(path)));
        }
        Op::Set { .. } => visit(Change::DataChanged(path)),
        Op::SetAcl { .. } => visit(Change::AclChanged(path)),
        Op::Exists { .. }
        | Op::Get { .. }
        | Op::Children { .. }
        | Op::GetAcl { .. }
        | Op::Check { .. }
        | Op::Multi { .. }
        | Op::Sync { .. }
        | Op::AddWatch { .. }
        | Op::RemoveWatches { .. }
        | Op::CheckWatches { .. }
        | Op::AllChildrenNumber { .. }
        | Op::Ephemerals { .. }
        | Op::WhoAmI
        | Op::Close => {}
    }
}

/// True if a create, or a part of a multi, could have made the sequential node with this name.
pub fn may_create_name(op: &Op, name: &str) -> bool {
    match op {
        Op::Create {
            path,
            sequential: true,
            ..
        } => is_numbered(path, name),
        Op::Multi { ops } => ops.iter().any(|op| may_create_name(op, name)),
        _ => false,
    }
}

/// Returns the parts of a write that could have created the node with this name.
pub fn creates_of<'o>(op: &'o Op, name: &str) -> impl Iterator<Item = &'o Op> {
    op.parts().iter().filter(move |part| match part {
        Op::Create {
            path,
            sequential: false,
            ..
        } => **path == *name,
        part => may_create_name(part, name),
    })
}

/// True if a name is `prefix` and a number.
fn is_numbered(prefix: &str, name: &str) -> bool {
    let number = name.strip_prefix(prefix);
    number.is_some_and(|number| number.parse::<i32>().is_ok())
}

/// True if a create, or a part of a multi, creates an ephemeral node.
pub fn creates_ephemeral(op: &Op) -> bool {
    match op {
        Op::Create { ephemeral, .. } => *ephemeral,
        Op::Multi { ops } => ops.iter().any(creates_ephemeral),
        _ => false,
    }
}
