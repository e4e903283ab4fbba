//! Compares the response to one request with the tree, and returns the first difference as a
//! [`Diff`].

use super::acl::{ADMIN, Access, ClientIdentities, READ};
use super::paths::{NO_PATH, PathId};
use super::tree::{SessionIndex, Tree};
use super::writes::Caller;
use crate::history::{Acl, ErrorCode, Op, Path, Reply, Stat, is_selected_by};
use crate::property::Property;

/// A completed request.
#[derive(Clone, Copy)]
pub struct CompletedRequest<'h> {
    pub op: &'h Op,
    pub path: PathId,
    pub session: SessionIndex,
    /// The identities of the client.
    pub identities: ClientIdentities,
    pub reply: &'h Result<Reply, ErrorCode>,
}

impl CompletedRequest<'_> {
    fn caller(&self, lenient: bool) -> Caller {
        let session = self.session;
        let identities = self.identities;
        Caller {
            session,
            identities,
            lenient,
        }
    }

    /// Returns the permissions that allow this read. Any one of them is sufficient.
    fn read_permissions(&self) -> i32 {
        match self.op {
            Op::GetAcl { .. } => READ | ADMIN,
            _ => READ,
        }
    }
}

/// How a response differs from the tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Diff {
    /// The node exists, but the response says that it does not.
    Missing(PathId),
    /// The node does not exist, but the response says that it does.
    Extra(PathId),
    /// Different data.
    Data(PathId),
    Stat {
        /// The node that the Stat describes.
        path: PathId,
        /// The name of the field.
        field: &'static str,
        /// The value in the model.
        expected: i64,
        /// The value in the response.
        got: i64,
    },
    /// The child list of `path` lacks `child`, which is [`NO_PATH`] if it is unknown.
    NameMissing { path: PathId, child: PathId },
    /// The child list of `path` contains `child`, which does not exist.
    NameExtra { path: PathId, child: PathId },
    /// The child list of `path` contains `child` twice.
    NameTwice { path: PathId, child: PathId },
    /// A different number of descendants.
    Descendants {
        path: PathId,
        expected: i64,
        got: i64,
    },
    /// A getEphemerals lists a node that the session does not own, or that lacks the prefix.
    NotSelected(PathId),
    /// Different ACL.
    Acl(PathId),
    /// The server allowed a request that the ACL forbids, or denied one that the ACL permits.
    Access {
        /// The node whose ACL applies.
        path: PathId,
        /// True if the client was allowed.
        was_allowed: bool,
    },
    /// The outcome of a write differs from the model's.
    Outcome {
        /// The outcome in the model; None is success.
        expected: Option<ErrorCode>,
        /// The outcome in the response; None is success.
        got: Option<ErrorCode>,
        /// Path of the write.
        path: PathId,
        /// Index in the multi.
        part: Option<usize>,
        /// True if the request named an expected version.
        conditional: bool,
    },
    /// A create returned a path that it cannot have created.
    Name {
        /// The path in the model.
        expected: PathId,
        /// The path in the response.
        got: String,
    },
    /// The results of a multi contradict each other.
    MultiForm,
    /// The response does not belong to this kind of request.
    Kind,
}

impl Diff {
    /// The difference for a change that was assumed to succeed, but fails with `expected`.
    pub fn should_fail(path: PathId, expected: ErrorCode) -> Diff {
        Diff::Outcome {
            expected: Some(expected),
            got: None,
            path,
            part: None,
            conditional: false,
        }
    }
}

/// True for errors that depend on the tree. Other errors, such as BadArguments and SessionExpired,
/// reveal nothing about the tree.
pub fn is_decided_by_state(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NO_NODE
            | ErrorCode::NO_AUTH
            | ErrorCode::BAD_VERSION
            | ErrorCode::NO_CHILDREN_FOR_EPHEMERALS
            | ErrorCode::NODE_EXISTS
            | ErrorCode::NOT_EMPTY
    )
}

impl Tree<'_> {
    /// Applies a completed write in the current transaction and compares its response.
    ///
    /// # Errors
    /// The first difference. The write may then be applied in part and must be undone.
    pub fn write(&mut self, request: &CompletedRequest<'_>) -> Result<(), Diff> {
        self.is_rejected_as_not_empty = self.applied != i64::MAX
            && match request.reply {
                Ok(Reply::Multi(results)) => results.contains(&Err(ErrorCode::NOT_EMPTY)),
                reply => *reply == Err(ErrorCode::NOT_EMPTY),
            };
        if let Op::Multi { ops } = request.op {
            return self.write_multi(ops, request);
        }
        if let Err(code) = request.reply
            && !is_decided_by_state(*code)
        {
            // The write was rejected for a reason unrelated to the tree, and had no effect.
            return Ok(());
        }
        let lenient = !matches!(request.reply, Err(code) if *code == ErrorCode::NO_AUTH);
        let outcome = self.apply(request.op, request.path, request.caller(lenient));
        self.comparison.note(Property::LinearizableWrites);
        match (outcome, request.reply) {
            (Ok(path), Ok(reply)) => self.check_written(request.op, path, reply),
            (Err(expected), Err(got)) if expected == *got => Ok(()),
            (outcome, got) => {
                let got = got.as_ref().err().copied();
                Err(outcome_diff(request, outcome.err(), got, None))
            }
        }
    }

    /// Compares the response to a successful write with the node's state after that write.
    fn check_written(&mut self, op: &Op, path: PathId, reply: &Reply) -> Result<(), Diff> {
        match (op, reply) {
            (Op::Create { .. }, Reply::Path(created)) => self.same_path(op, path, created),
            (
                Op::Create { .. },
                Reply::Created {
                    path: created,
                    stat,
                },
            ) => {
                self.same_path(op, path, created)?;
                self.same_stat(path, stat)
            }
            (Op::Set { .. } | Op::SetAcl { .. }, Reply::Stat(stat)) => self.same_stat(path, stat),
            (Op::Delete { .. } | Op::Check { .. } | Op::Close, Reply::Done) => Ok(()),
            (_, _) => Err(Diff::Kind),
        }
    }

    fn write_multi(&mut self, ops: &[Op], request: &CompletedRequest<'_>) -> Result<(), Diff> {
        let results = match request.reply {
            Ok(Reply::Multi(results)) => results,
            Ok(_) => return Err(Diff::Kind),
            Err(code) if is_decided_by_state(*code) => {
                return self.check_rejected_multi(ops, request, *code);
            }
            Err(_) => return Ok(()),
        };
        self.comparison.note(Property::MultiAtomic);
        if results.len() != ops.len() {
            return Err(Diff::MultiForm);
        }
        let Some(failed) = results
            .iter()
            .position(|result| matches!(result, Err(code) if *code != ErrorCode::OK))
        else {
            return self.check_successful_multi(ops, request, results);
        };
        let after = &results[failed + 1..];
        if results[..failed].iter().any(Result::is_ok)
            || after
                .iter()
                .any(|result| *result != Err(ErrorCode::RUNTIME_INCONSISTENCY))
        {
            return Err(Diff::MultiForm);
        }
        match &results[failed] {
            Err(code) if is_decided_by_state(*code) => {
                self.check_failed_multi(ops, request, failed, *code)
            }
            Err(_) | Ok(_) => self.check_leading_parts(&ops[..failed], request),
        }
    }

    /// Checks the earlier parts of a multi in which one part failed for a reason unrelated to the
    /// tree.
    fn check_leading_parts(
        &mut self,
        ops: &[Op],
        request: &CompletedRequest<'_>,
    ) -> Result<(), Diff> {
        let mark = self.undo.len();
        let outcome = self.multi(ops, |_| request.caller(true), |_, _| {});
        self.undo_to(mark);
        outcome.map_err(|(part, code)| self.part_diff(ops, request, part, Some(code), None))
    }

    /// Checks a multi that succeeded.
    fn check_successful_multi(
        &mut self,
        ops: &[Op],
        request: &CompletedRequest<'_>,
        results: &[Result<Reply, ErrorCode>],
    ) -> Result<(), Diff> {
        if results.iter().any(Result::is_err) {
            return Err(Diff::MultiForm);
        }
        let mut index = 0;
        let mut first = None;
        let compare = |tree: &mut Self, path| {
            if let (None, Ok(reply)) = (&first, &results[index]) {
                first = tree.check_written(&ops[index], path, reply).err();
            }
            index += 1;
        };
        let outcome = self.multi(ops, |_| request.caller(true), compare);
        self.comparison.note(Property::LinearizableWrites);
        match (outcome, first) {
            (Ok(()), None) => Ok(()),
            (Ok(()), Some(diff)) => Err(diff),
            (Err((part, code)), _) => Err(self.part_diff(ops, request, part, Some(code), None)),
        }
    }

    /// Checks a multi that failed at part `failed`.
    fn check_failed_multi(
        &mut self,
        ops: &[Op],
        request: &CompletedRequest<'_>,
        failed: usize,
        code: ErrorCode,
    ) -> Result<(), Diff> {
        let caller = |part| request.caller(part < failed || code != ErrorCode::NO_AUTH);
        self.comparison.note(Property::LinearizableWrites);
        match self.multi(ops, caller, |_, _| {}) {
            Err((part, expected)) if part == failed && expected == code => Ok(()),
            Err((part, expected)) if part <= failed => {
                let got = if part == failed { Some(code) } else { None };
                Err(self.part_diff(ops, request, part, Some(expected), got))
            }
            Ok(()) | Err(_) => Err(self.part_diff(ops, request, failed, None, Some(code))),
        }
    }

    /// Checks a failed multi for which the client library reported only the first error.
    fn check_rejected_multi(
        &mut self,
        ops: &[Op],
        request: &CompletedRequest<'_>,
        code: ErrorCode,
    ) -> Result<(), Diff> {
        self.comparison.note(Property::LinearizableWrites);
        match self.multi(
            ops,
            |_| request.caller(code != ErrorCode::NO_AUTH),
            |_, _| {},
        ) {
            Err((_, expected)) if expected == code => Ok(()),
            Err((part, expected)) => {
                Err(self.part_diff(ops, request, part, Some(expected), Some(code)))
            }
            Ok(()) => Err(self.part_diff(ops, request, 0, None, Some(code))),
        }
    }

    fn part_diff(
        &mut self,
        ops: &[Op],
        request: &CompletedRequest<'_>,
        part: usize,
        expected: Option<ErrorCode>,
        got: Option<ErrorCode>,
    ) -> Diff {
        let path = match ops.get(part).and_then(Op::path) {
            Some(path) => self.paths.id_of(path),
            None => NO_PATH,
        };
        let op = ops.get(part).unwrap_or(request.op);
        let request = CompletedRequest {
            op,
            path,
            ..*request
        };
        outcome_diff(&request, expected, got, Some(part))
    }

    /// Compares the response to a read with the current tree. `strict_acls` is set for servers that
    /// require READ permission for `exists`, and that hide password hashes from clients without
    /// ADMIN permission. Older servers do neither.
    ///
    /// # Errors
    /// The first difference.
    pub fn read(&mut self, request: &CompletedRequest<'_>, strict_acls: bool) -> Result<(), Diff> {
        if request.op.ignores_tree() {
            return match request.reply {
                // The identities have been checked before the replay.
                Ok(Reply::Identities(_)) if *request.op == Op::WhoAmI => Ok(()),
                Ok(Reply::Done) => Ok(()),
                Ok(_) | Err(_) => Err(Diff::Kind),
            };
        }
        self.next_generation();
        if let Op::Ephemerals { prefix } = request.op {
            return match request.reply {
                Ok(Reply::Paths(paths)) => self.same_ephemerals(request.session, prefix, paths),
                Ok(_) | Err(_) => Err(Diff::Kind),
            };
        }
        if !matches!(request.reply, Err(ErrorCode::NO_AUTH)) {
            self.note_read(request.path);
        }
        let node = self.node(request.path);
        match request.reply {
            Err(code) => self.check_read_error(request, *code),
            Ok(_) if !node.exists => Err(Diff::Extra(request.path)),
            Ok(reply) => {
                let needs_permission = strict_acls || !matches!(request.op, Op::Exists { .. });
                if needs_permission {
                    self.check_read_access(request, true)?;
                }
                if let Reply::Acl { acl, .. } = reply
                    && strict_acls
                    && acl.iter().any(shows_hash)
                    && self.access(request.path, ADMIN, request.identities) == Access::No
                {
                    return Err(Diff::Acl(request.path));
                }
                self.read_reply(request, reply)
            }
        }
    }

    /// Notes the changes that a read of `path` must show.
    fn note_read(&mut self, path: PathId) {
        let node = self.node(path);
        let shows_session_end = node.shows_session_end;
        self.comparison.shown_zxid = Some(if node.exists && !node.opaque {
            node.mzxid.max(node.pzxid)
        } else {
            0
        });
        self.comparison
            .note_if(shows_session_end, Property::EphemeralsEnd);
    }

    /// Checks that the node's ACL is consistent with whether the read `was_allowed`.
    fn check_read_access(
        &mut self,
        request: &CompletedRequest<'_>,
        was_allowed: bool,
    ) -> Result<(), Diff> {
        let path = request.path;
        let wanted = request.read_permissions();
        match (self.access(path, wanted, request.identities), was_allowed) {
            (Access::No, true) | (Access::Yes, false) => Err(Diff::Access { path, was_allowed }),
            _ => Ok(()),
        }
    }

    fn check_read_error(
        &mut self,
        request: &CompletedRequest<'_>,
        code: ErrorCode,
    ) -> Result<(), Diff> {
        let node = self.node(request.path);
        match code {
            ErrorCode::NO_NODE if node.exists => Err(Diff::Missing(request.path)),
            ErrorCode::NO_NODE => Ok(()),
            ErrorCode::NO_AUTH if !node.exists => Err(Diff::Extra(request.path)),
            ErrorCode::NO_AUTH => self.check_read_access(request, false),
            // Reads have no other errors that depend on the tree.
            _ => Err(Diff::Kind),
        }
    }

    fn read_reply(&mut self, request: &CompletedRequest<'_>, reply: &Reply) -> Result<(), Diff> {
        let node = self.node(request.path);
        match (request.op, reply) {
            (Op::Exists { .. }, Reply::Stat(stat)) => self.same_stat(request.path, stat),
            (Op::Get { .. }, Reply::Data { data, stat }) => {
                let same = node.opaque || node.data == *data;
                // If the mzxid differs too, the read saw another version of the node. The Stat then
                // describes the difference better than the data does.
                if !same && stat.mzxid == node.mzxid {
                    return Err(Diff::Data(request.path));
                }
                self.comparison
                    .note_if(!node.opaque, Property::NoFutureReads);
                self.same_stat(request.path, stat)?;
                same.then_some(()).ok_or(Diff::Data(request.path))
            }
            (Op::Children { .. }, Reply::Names(names)) => self.same_names(request.path, names),
            (Op::Children { .. }, Reply::NamesStat { names, stat }) => {
                self.same_names(request.path, names)?;
                self.same_stat(request.path, stat)
            }
            (Op::AllChildrenNumber { .. }, Reply::Number(number)) => {
                self.same_descendants(request.path, i64::from(*number))
            }
            (Op::GetAcl { .. }, Reply::Acl { acl, stat }) => {
                self.same_stat(request.path, stat)?;
                let node = self.node(request.path);
                if node.opaque || self.acls.shows_as(node.acl, acl) {
                    Ok(())
                } else {
                    Err(Diff::Acl(request.path))
                }
            }
            (_, _) => Err(Diff::Kind),
        }
    }

    fn same_names(&mut self, path: PathId, names: &[Path]) -> Result<(), Diff> {
        for name in names {
            let child = self.paths.child(path, name);
            if !self.mark(child) {
                return Err(Diff::NameTwice { path, child });
            }
            if !self.node(child).exists {
                return Err(Diff::NameExtra { path, child });
            }
        }
        if names.len() as i64 != i64::from(self.node(path).children) {
            return Err(Diff::NameMissing {
                path,
                child: self.unmarked_child(path).unwrap_or(NO_PATH),
            });
        }
        Ok(())
    }

    fn same_descendants(&mut self, path: PathId, got: i64) -> Result<(), Diff> {
        self.comparison.note(Property::StatArithmetic);
        let expected = self
            .paths
            .parents_in_subtree(path)
            .flat_map(|parent| self.paths.children(parent))
            .filter(|&&id| self.node(id).exists)
            .count() as i64;
        if expected == got {
            Ok(())
        } else {
            Err(Diff::Descendants {
                path,
                expected,
                got,
            })
        }
    }

    /// Checks the response to a getEphemerals, which requires no permission.
    fn same_ephemerals(
        &mut self,
        session: SessionIndex,
        prefix: &str,
        listed: &[Path],
    ) -> Result<(), Diff> {
        for name in listed {
            let id = self.paths.id_of(name);
            if !self.mark(id) {
                let path = self.paths.parent(id);
                return Err(Diff::NameTwice { path, child: id });
            }
            if !self.node(id).exists {
                return Err(Diff::Extra(id));
            }
            if self.node(id).owner != session || !is_selected_by(prefix, name) {
                return Err(Diff::NotSelected(id));
            }
        }
        let missing = self.ephemerals_of(session).find(|&id| {
            self.marks[id as usize] != self.generation
                && is_selected_by(prefix, self.paths.name(id))
        });
        missing.map_or(Ok(()), |id| Err(Diff::Missing(id)))
    }

    fn same_path(&mut self, op: &Op, expected: PathId, got: &Path) -> Result<(), Diff> {
        let is_sequential = matches!(op, Op::Create { sequential, .. } if *sequential);
        self.comparison
            .note_if(is_sequential, Property::SequentialNames);
        if self.paths.name(expected) == &**got {
            Ok(())
        } else {
            Err(Diff::Name {
                expected,
                got: got.to_string(),
            })
        }
    }

    fn same_stat(&mut self, path: PathId, stat: &Stat) -> Result<(), Diff> {
        self.stat_differs(path, stat).map_or(Ok(()), Err)
    }
}

/// True if the hash of a password is not hidden.
fn shows_hash(entry: &Acl) -> bool {
    &*entry.identity.scheme == "digest" && !entry.identity.id.ends_with(":x")
}

fn outcome_diff(
    request: &CompletedRequest<'_>,
    expected: Option<ErrorCode>,
    got: Option<ErrorCode>,
    part: Option<usize>,
) -> Diff {
    if expected == Some(ErrorCode::NO_AUTH) || got == Some(ErrorCode::NO_AUTH) {
        return Diff::Access {
            path: request.path,
            was_allowed: got != Some(ErrorCode::NO_AUTH),
        };
    }
    let conditional = !matches!(request.op.expected_version(), None | Some(-1));
    Diff::Outcome {
        expected,
        got,
        path: request.path,
        part,
        conditional,
    }
}
