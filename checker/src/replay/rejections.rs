//! Checks that every rejected request was rejected for a valid reason.
//!
//! This module runs on every history and covers the errors that can be checked without a tree. The
//! replay checks errors that depend on the tree, `expiry` checks SessionExpired against the session
//! timeout, and `watches` checks NoWatcher. A lost connection is not a rejection, because it may
//! happen at any time.
//!
//! Some errors only come from options and limits that Gamekeeper does not have, or from its
//! read-only mode, whose connections are not recorded. The checker accepts these errors unless the
//! header says `sync = quorum`, which identifies the service as Gamekeeper.
//!
//! In ZooKeeper: `PrepRequestProcessor`, `FinalRequestProcessor`, `ReadOnlyRequestProcessor`.

use super::prepared_history::{PreparedHistory, Request};
use crate::evaluations::{Evaluations, Exemption};
use crate::history::{Acl, ErrorCode, Op, Path};
use crate::model::is_decided_by_state;
use crate::verdict::{Property, Violation};

/// The number of ACL entries that every server accepts. A longer ACL may exceed a server's limit.
const ACL_ENTRIES_ALWAYS_ALLOWED: usize = 10;

/// The number of watches that every server accepts. More may exceed a server's memory limit.
const WATCHES_ALWAYS_ALLOWED: usize = 100;

/// # Errors
/// The first unjustified rejection.
pub fn check(
    prepared: &PreparedHistory<'_>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    let is_gamekeeper = prepared.is_gamekeeper();
    // Apache ZooKeeper can disable digest authentication (`DigestAuthenticationProvider.enabled`).
    if is_gamekeeper && let Some(record) = prepared.rejected_identity {
        let reason =
            "digest authentication was rejected, but every name and password is valid".into();
        return Err(prepared.violation(Property::AccessControl, &[record], reason));
    }
    for request in &prepared.requests {
        let Some((ops, code)) = request.rejection() else {
            continue;
        };
        if may_reject(prepared, request, request.op, code)
            || ops.iter().any(|op| may_reject(prepared, request, op, code))
        {
            count_accepted(prepared, request, code, evaluations);
            continue;
        }
        let op = ops.first().unwrap_or(request.op);
        let (property, why) = match code {
            ErrorCode::INVALID_ACL => (Property::AccessControl, "its ACL is valid"),
            ErrorCode::NO_AUTH => (Property::AccessControl, "it requires no permission"),
            ErrorCode::BAD_VERSION if op.expected_version().is_some() => {
                (Property::ConditionalWrites, "it has no expected version")
            }
            ErrorCode::BAD_ARGUMENTS => (Property::LinearizableWrites, "its path is valid"),
            ErrorCode::SESSION_MOVED => (
                Property::LinearizableWrites,
                "its session never moved to another connection",
            ),
            _ => (
                Property::LinearizableWrites,
                "that error is not valid for this request",
            ),
        };
        let of = op
            .path()
            .map_or(String::new(), |path| format!(" of {path}"));
        let reason = format!("the {}{of} was rejected with {code}, but {why}", op.name());
        return Err(prepared.violation(property, &request.records(), reason));
    }
    Ok(())
}

/// Counts a rejection that [`may_reject`] has accepted.
fn count_accepted(
    prepared: &PreparedHistory<'_>,
    request: &Request<'_>,
    code: ErrorCode,
    evaluations: &mut Evaluations,
) {
    let is_write = request.op.is_transaction();
    let property = match code {
        ErrorCode::INVALID_ACL => Property::AccessControl,
        _ => Property::LinearizableWrites,
    };
    let exemption = match code {
        ErrorCode::QUOTA_EXCEEDED if is_write && may_meet_low_disk(prepared, request) => {
            Exemption::LowDiskRejection
        }
        ErrorCode::QUOTA_EXCEEDED if is_write => Exemption::UnmodelledQuota,
        ErrorCode::QUOTA_EXCEEDED | ErrorCode::MARSHALLING_ERROR => Exemption::UnmodelledLimit,
        ErrorCode::INVALID_ACL => Exemption::UnmodelledAcl,
        // The replay counts the errors that depend on the tree.
        _ => return evaluations.count_if(is_write && !is_decided_by_state(code), property),
    };
    evaluations.count_exempt(property, exemption);
}

fn may_meet_low_disk(prepared: &PreparedHistory<'_>, request: &Request<'_>) -> bool {
    request.call < prepared.history.header.low_disk_until_ns
}

/// True if a server may reject `op`, which is the request or a part of it, with `code`.
fn may_reject(
    prepared: &PreparedHistory<'_>,
    request: &Request<'_>,
    op: &Op,
    code: ErrorCode,
) -> bool {
    let is_gamekeeper = prepared.is_gamekeeper();
    match code {
        ErrorCode::NO_NODE | ErrorCode::NO_AUTH => op.path().is_some() && !op.ignores_tree(),
        ErrorCode::BAD_VERSION => op.expected_version().is_some_and(|version| version != -1),
        ErrorCode::NODE_EXISTS | ErrorCode::NO_CHILDREN_FOR_EPHEMERALS => {
            matches!(op, Op::Create { .. })
        }
        ErrorCode::NOT_EMPTY => matches!(op, Op::Delete { .. }),
        ErrorCode::NO_WATCHER => matches!(op, Op::RemoveWatches { .. } | Op::CheckWatches { .. }),
        ErrorCode::QUOTA_EXCEEDED => match op {
            Op::Create { .. } | Op::Set { .. } | Op::SetAcl { .. }
                if may_meet_low_disk(prepared, request) =>
            {
                true
            }
            Op::Create { path, .. } | Op::Set { path, .. } => {
                !is_gamekeeper || may_have_quota(prepared, path)
            }
            // Gamekeeper limits the memory for watches.
            op if sets_watch(op) => {
                let mut watches = prepared
                    .requests
                    .iter()
                    .filter(|request| sets_watch(request.op));
                is_gamekeeper && watches.nth(WATCHES_ALWAYS_ALLOWED).is_some()
            }
            _ => false,
        },
        ErrorCode::BAD_ARGUMENTS => has_bad_path(op),
        ErrorCode::INVALID_ACL => match op {
            Op::Create { acl, .. } | Op::SetAcl { acl, .. } => {
                !is_certainly_valid(acl, prepared, request)
            }
            _ => false,
        },
        ErrorCode::SESSION_EXPIRED => *op != Op::Close,
        // Apache ZooKeeper closes the connection instead of returning this error, except in a multi
        // before 3.5.4 (ZOOKEEPER-2886). Any attempt to reattach may have moved the session, even
        // an attempt that got no response.
        ErrorCode::SESSION_MOVED => {
            let latest = request
                .ret
                .saturating_add(prepared.history.header.clock_tolerance_ns());
            prepared
                .sessions
                .get(request.session as usize)
                .is_none_or(|session| {
                    let is_start_recorded = session.timeout_ns > 0;
                    let again = session.reattached_at;
                    !is_start_recorded || again.is_some_and(|time| time <= latest)
                })
        }
        // The transaction exceeds the size limit. Apache returns this error after any exception.
        ErrorCode::MARSHALLING_ERROR => !is_gamekeeper || op.is_transaction() && *op != Op::Close,
        _ if is_gamekeeper => false,
        // The server predates the request type, or has extended types disabled.
        ErrorCode::UNIMPLEMENTED => match op {
            Op::Create {
                stat,
                server_deletion,
                ..
            } => *stat || server_deletion.is_some(),
            Op::AllChildrenNumber { .. } | Op::Ephemerals { .. } | Op::WhoAmI => true,
            op => op.manages_watches(),
        },
        ErrorCode::NOT_READ_ONLY => {
            op.is_transaction() && *op != Op::Close || matches!(op, Op::Sync { .. })
        }
        ErrorCode::EPHEMERAL_ON_LOCAL_SESSION => {
            matches!(op, Op::Create { ephemeral, .. } if *ephemeral)
        }
        ErrorCode::THROTTLED_OP
        | ErrorCode::UNKNOWN_SESSION
        | ErrorCode::SESSION_CLOSED_REQUIRE_SASL_AUTH => true,
        _ => false,
    }
}

fn sets_watch(op: &Op) -> bool {
    matches!(
        op,
        Op::Exists { watch: true, .. }
            | Op::Get { watch: true, .. }
            | Op::Children { watch: true, .. }
            | Op::AddWatch { .. }
    )
}

/// True if a quota for `path` existed in the start state, or a request referred to one.
fn may_have_quota(prepared: &PreparedHistory<'_>, path: &str) -> bool {
    let limits = |node: &Path| {
        let limited = node.strip_prefix("/zookeeper/quota")?;
        let limited = limited.strip_suffix("/zookeeper_limits")?;
        let below = path.strip_prefix(limited)?;
        Some(below.is_empty() || below.starts_with('/'))
    };
    let given = prepared
        .history
        .header
        .start
        .nodes()
        .iter()
        .map(|node| &node.path);
    let ops = prepared
        .requests
        .iter()
        .flat_map(|request| request.op.parts());
    given
        .chain(ops.filter_map(Op::path))
        .any(|node| limits(node) == Some(true))
}

/// True if a server may reject the path of an operation as invalid.
fn has_bad_path(op: &Op) -> bool {
    let Some(path) = op.path() else {
        return false;
    };
    let undeletable = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];
    let is_rejected = match op {
        Op::Delete { .. } => undeletable.contains(&&**path),
        // Apache ZooKeeper validates the data of quota nodes.
        Op::Create { .. } | Op::Set { .. } => path.starts_with("/zookeeper/quota/"),
        _ => false,
    };
    let number = match op {
        Op::Create { sequential, .. } if *sequential => "0",
        _ => "",
    };
    let path = format!("{path}{number}");
    let is_forbidden = |letter| matches!(letter, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let mut names = path.split('/').skip(1);
    is_rejected
        || !path.starts_with('/')
        || path.chars().any(is_forbidden)
        || path != "/" && names.any(|name| matches!(name, "" | "." | ".."))
}

/// True if every server accepts the ACL from this client.
fn is_certainly_valid(acl: &[Acl], prepared: &PreparedHistory<'_>, request: &Request<'_>) -> bool {
    let is_valid = |entry: &Acl| match &*entry.identity.scheme {
        "world" => &*entry.identity.id == "anyone",
        "auth" => {
            let known = prepared.acls.identities(request.identities.certain);
            known.iter().any(|identity| &*identity.scheme == "digest")
        }
        "digest" if prepared.is_gamekeeper() => {
            let parts: Vec<&str> = entry.identity.id.split(':').collect();
            parts.len() == 2 && !parts.contains(&"")
        }
        _ => false,
    };
    (1..=ACL_ENTRIES_ALWAYS_ALLOWED).contains(&acl.len()) && acl.iter().all(is_valid)
}
