//! Determines which changes could explain a mismatch, and which earlier changes the mismatch
//! depends on.
//!
//! A mismatch requires a specific change: for example, a node must have been created or deleted, or
//! its data must have been set once more. Every explanation of the mismatch includes a candidate
//! that makes such a change, so only those candidates are tried. If the candidate itself depends on
//! another change, the replay fails again and the search handles that as the next mismatch.
//!
//! The dependencies determine which earlier decisions the search revisits. They are expressed as
//! [`Aspect`]s, so that two children of one parent do not count as related.

use crate::history::{ErrorCode, Op};
use crate::model::{Diff, NO_PATH, PathId, Paths, quota_guards};
use crate::replay::changes::{Aspect, Change, child_list, create_counter, each_change, node_state};

/// Adds to `aspects` every aspect that a write changes or that its outcome depends on.
pub fn aspects<'h>(op: &'h Op, paths: &mut Paths<'h>, aspects: &mut Vec<Aspect>) {
    each_change(op, paths, &mut |change| aspects.extend(change.aspects()));
    depends_on(op, paths, aspects);
}

/// Adds to `needed` the aspects that the outcome of a write depends on.
pub fn depends_on<'h>(op: &'h Op, paths: &mut Paths<'h>, needed: &mut Vec<Aspect>) {
    if let Op::Multi { ops } = op {
        return ops.iter().for_each(|op| depends_on(op, paths, needed));
    }
    let Some(path) = op.path() else { return };
    needed.extend(
        quota_guards(path)
            .into_iter()
            .map(|guard| node_state(paths.id_of(&guard))),
    );
    let path = paths.id(path);
    let parent = paths.parent(path);
    match op {
        Op::Create { sequential, .. } => {
            needed.push(node_state(parent));
            needed.push(if *sequential {
                create_counter(parent)
            } else {
                node_state(path)
            });
        }
        Op::Delete { .. } => {
            needed.extend([node_state(path), child_list(path), node_state(parent)])
        }
        Op::Set { .. } | Op::SetAcl { .. } | Op::Check { .. } => needed.push(node_state(path)),
        Op::Exists { .. }
        | Op::Get { .. }
        | Op::Children { .. }
        | Op::GetAcl { .. }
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

/// Adds to `needed` the aspects that `diff` depends on.
pub fn diff_depends_on(diff: &Diff, paths: &Paths<'_>, needed: &mut Vec<Aspect>) {
    // The name of a sequential node comes from its parent's counter.
    let existence = |path: PathId, needed: &mut Vec<Aspect>| {
        needed.push(node_state(path));
        if path != NO_PATH && number_of(paths.name(path)).is_some() {
            needed.push(create_counter(paths.parent(path)));
        }
    };
    match *diff {
        Diff::Missing(path)
        | Diff::Extra(path)
        | Diff::Data(path)
        | Diff::Acl(path)
        | Diff::NotSelected(path) => {
            existence(path, needed);
        }
        Diff::NameMissing {
            path,
            child: NO_PATH,
        } => needed.extend([child_list(path), create_counter(path)]),
        Diff::NameMissing { child, .. }
        | Diff::NameExtra { child, .. }
        | Diff::NameTwice { child, .. } => existence(child, needed),
        Diff::Stat { path, field, .. } => {
            existence(path, needed);
            match field {
                "children created" => needed.push(create_counter(path)),
                "numChildren" | "cversion" | "pzxid" => {
                    needed.extend([child_list(path), create_counter(path)])
                }
                _ => {}
            }
        }
        Diff::Access { path, .. } => {
            existence(path, needed);
            existence(paths.parent(path), needed);
            needed.extend(guards_of(path, paths).into_iter().map(node_state));
        }
        Diff::Name { expected, .. } => {
            let parent = paths.parent(expected);
            needed.extend([create_counter(parent), node_state(parent)]);
        }
        Diff::Outcome { path, .. } => {
            existence(path, needed);
            needed.push(child_list(path));
            if path != NO_PATH {
                existence(paths.parent(path), needed);
            }
        }
        Diff::Descendants { path, .. } => {
            needed.extend(paths.parents_in_subtree(path).map(child_list))
        }
        Diff::MultiForm | Diff::Kind => {}
    }
}

/// Returns the changes that could explain a difference. The result is empty if no unobserved change
/// can explain it.
pub fn needed_changes(diff: &Diff, paths: &Paths<'_>) -> Vec<Change> {
    match *diff {
        Diff::Missing(path) => vec![Change::Deleted(path)],
        Diff::Extra(path) => vec![Change::Created(path)],
        Diff::NameMissing {
            path,
            child: NO_PATH,
        } => vec![Change::ChildDeleted(path)],
        Diff::NameMissing { child, .. } => vec![Change::Deleted(child)],
        Diff::NameExtra { child, .. } => vec![Change::Created(child)],
        Diff::Stat {
            path,
            field,
            expected,
            got,
        } => match field {
            "version" if got > expected => vec![Change::DataChanged(path)],
            "aversion" if got > expected => vec![Change::AclChanged(path)],
            "children created" if got > expected => vec![Change::ChildCreated(path)],
            "numChildren" if got > expected => vec![Change::ChildCreated(path)],
            "numChildren" => vec![Change::ChildDeleted(path)],
            "cversion" => vec![Change::ChildCreated(path), Change::ChildDeleted(path)],
            _ => Vec::new(),
        },
        Diff::Name { expected, ref got } if number_of(got) > number_of(paths.name(expected)) => {
            vec![Change::ChildCreated(paths.parent(expected))]
        }
        Diff::Name { .. } => Vec::new(),
        Diff::Descendants {
            path,
            expected,
            got,
        } => {
            let change = if got > expected {
                Change::ChildCreated
            } else {
                Change::ChildDeleted
            };
            paths.parents_in_subtree(path).map(change).collect()
        }
        Diff::NotSelected(path) => vec![Change::Deleted(path), Change::Created(path)],
        Diff::Access { path, .. } => access_changes(path, paths).collect(),
        Diff::Outcome {
            expected,
            got,
            path,
            ..
        } => {
            let mut needed = Vec::new();
            undo_error(expected, path, paths, &mut needed);
            cause_error(got, path, paths, &mut needed);
            needed.sort_unstable();
            needed.dedup();
            needed
        }
        Diff::Data(_) | Diff::NameTwice { .. } | Diff::Acl(_) | Diff::MultiForm | Diff::Kind => {
            Vec::new()
        }
    }
}

/// Returns the changes that can alter the ACL of a node, of its parent, or of one of the nodes that
/// `quota_guards` returns for it.
fn access_changes(path: PathId, paths: &Paths<'_>) -> impl Iterator<Item = Change> {
    let changes = [Change::AclChanged, Change::Deleted, Change::Created];
    [path, paths.parent(path)]
        .into_iter()
        .chain(guards_of(path, paths))
        .flat_map(move |path| changes.map(|change| change(path)))
}

/// Returns the [`quota_guards`] of `path`, omitting those that do not occur in the history.
fn guards_of(path: PathId, paths: &Paths<'_>) -> Vec<PathId> {
    let guards = quota_guards(paths.name(path));
    guards
        .iter()
        .filter_map(|guard| paths.find(guard))
        .collect()
}

/// The number at the end of a sequential node's name.
pub fn number_of(name: &str) -> Option<i64> {
    let digits = name.len().checked_sub(10)?;
    name.get(digits..)?.parse().ok()
}

/// Collects the changes that could prevent a request from failing with this error.
fn undo_error(
    expected: Option<ErrorCode>,
    path: PathId,
    paths: &Paths<'_>,
    needed: &mut Vec<Change>,
) {
    let parent = paths.parent(path);
    match expected {
        Some(ErrorCode::NO_NODE) => needed.extend([Change::Created(path), Change::Created(parent)]),
        Some(ErrorCode::BAD_VERSION) => needed.extend([
            Change::DataChanged(path),
            Change::AclChanged(path),
            Change::Deleted(path),
        ]),
        Some(ErrorCode::NODE_EXISTS) => needed.push(Change::Deleted(path)),
        Some(ErrorCode::NOT_EMPTY) => needed.push(Change::ChildDeleted(path)),
        Some(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS) => needed.push(Change::Deleted(parent)),
        Some(ErrorCode::NO_AUTH) => needed.extend(access_changes(path, paths)),
        Some(_) | None => {}
    }
}

/// Collects the changes that could make a request fail with the error `got`.
fn cause_error(got: Option<ErrorCode>, path: PathId, paths: &Paths<'_>, needed: &mut Vec<Change>) {
    let parent = paths.parent(path);
    match got {
        Some(ErrorCode::NO_NODE) => needed.extend([Change::Deleted(path), Change::Deleted(parent)]),
        Some(ErrorCode::BAD_VERSION) => {
            needed.extend([
                Change::DataChanged(path),
                Change::AclChanged(path),
                Change::Deleted(path),
                Change::Created(path),
            ]);
        }
        Some(ErrorCode::NODE_EXISTS) => needed.push(Change::Created(path)),
        Some(ErrorCode::NOT_EMPTY) => {
            needed.extend([Change::ChildCreated(path), Change::Created(path)])
        }
        Some(ErrorCode::NO_CHILDREN_FOR_EPHEMERALS) => {
            needed.extend([Change::Deleted(parent), Change::Created(parent)])
        }
        Some(_) | None => {}
    }
}
