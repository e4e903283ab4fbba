//! Turns a write request into a transaction, after all checks, in ZooKeeper's order.
//!
//! These functions change only the [`Draft`], the leader's tentative record of the request's
//! effects. A rejected write becomes an error transaction, which has a zxid like any other.
//! Everything that can fail fails here, so applying a transaction never does.
//!
//! In ZooKeeper: `PrepRequestProcessor`.

mod quota_access;

use super::outstanding_changes::{ChangeRecord, Draft};
use crate::base::limits::CHANGE_BYTES;
use crate::base::{Limit, SessionId, work};
use crate::proto::{
    Acl, CheckRequest, CreateRequest, DeleteRequest, ErrorCode, MultiOp, SetAclRequest,
    SetDataRequest, WriteRequest, perms,
};
use crate::service::auth::{self, AclError};
use crate::service::forwarding::ForwardedWrite;
use crate::service::tree::quota::{self, Usage};
use crate::service::tree::{AclList, next_version, path};
use crate::txn::{CreateTxn, Txn};
use bytes::Bytes;
use std::sync::Arc;

/// In a multi each operation also has a type and a length.
const MULTI_PART_BYTES: usize = 8;

/// Checks a write. On `Ok` the draft holds its changes. `Err` holds the error transaction, and the
/// caller must undo the draft.
pub fn prepare(draft: &mut Draft<'_>, requester: &ForwardedWrite) -> Result<Txn, Txn> {
    let txn = match &requester.request {
        WriteRequest::Create(r) => create(draft, requester, r),
        WriteRequest::Delete(r) => delete(draft, requester, r),
        WriteRequest::SetData(r) => set_data(draft, requester, r),
        WriteRequest::SetAcl(r) => set_acl(draft, requester, r),
        WriteRequest::Multi(ops) => return multi(draft, requester, ops),
        WriteRequest::CloseSession => return Ok(close_session(draft, requester.session)),
        // `Proposer::reconfig` handles this request, because it needs the configuration.
        WriteRequest::Reconfig(_) => Err(ErrorCode::Unimplemented),
    };
    txn.and_then(|txn| charge_txn(draft, txn))
        .map_err(error_txn)
}

/// Charges the transaction's size to the request's budget.
fn charge_txn(draft: &mut Draft<'_>, txn: Txn) -> Result<Txn, ErrorCode> {
    draft.charge(MULTI_PART_BYTES + txn.encoded_len())?;
    Ok(txn)
}

/// Checks that the ACL grants one of the `perms_needed` bits to the requester.
fn check_acl(
    draft: &mut Draft<'_>,
    acl: &AclList,
    perms_needed: i32,
    requester: &ForwardedWrite,
) -> Result<(), ErrorCode> {
    auth::check(acl, perms_needed, &requester.identities, draft.meter())
}

/// Returns a request's ACL as it will be stored. The work is charged first, because the result can
/// be far larger than the request.
fn normalise_acl(
    draft: &Draft<'_>,
    acl: Option<&[Acl]>,
    requester: &ForwardedWrite,
) -> Result<Vec<Acl>, ErrorCode> {
    let acl = acl.unwrap_or_default();
    let identities = &requester.identities;
    draft.spend(auth::normalised_bytes_max(acl, identities) * work::ACL_BYTE)?;
    auth::normalise(acl, identities).map_err(|error| match error {
        AclError::Invalid => ErrorCode::InvalidAcl,
        AclError::TooLong => draft.reject(Limit::AclEntries, ErrorCode::InvalidAcl),
    })
}

/// Charges the work that the servers will do for a changed node: finding its quota and its
/// watchers, writing its audit record, and freeing `old_bytes`.
fn charge_change(draft: &Draft<'_>, path: &str, old_bytes: usize) {
    draft.meter().charge(draft.audit_work);
    draft
        .meter()
        .charge(work::levels(path) + work::scan(old_bytes));
}

/// Rejects a write that grows the data while disk space is low.
fn check_space(draft: &Draft<'_>, grows: bool) -> Result<(), ErrorCode> {
    if grows && draft.rejects_growth {
        return Err(draft.reject(Limit::DiskReserve, ErrorCode::QuotaExceeded));
    }
    Ok(())
}

fn error_txn(code: ErrorCode) -> Txn {
    Txn::Error {
        code: code.to_wire(),
    }
}

/// Deletes an expired container or TTL node in the draft.
pub fn delete_container(draft: &mut Draft<'_>, path: &Arc<str>) {
    remove_child(draft, path);
}

/// Closes a session and deletes its ephemeral nodes. If there are too many for one step, the
/// transaction deletes only the first batch, and the request must be prepared again. (In ZooKeeper,
/// the oversized transaction brings servers down: ZOOKEEPER-4306.)
fn close_session(draft: &mut Draft<'_>, session: SessionId) -> Txn {
    let mut bytes = 0;
    let bytes_max = draft.budget.min(draft.close_bytes_max);
    let has_capacity = |path: &&Arc<str>| {
        let is_first = bytes == 0;
        // The parent changes, too.
        bytes += 2 * (CHANGE_BYTES + path.len());
        is_first || bytes <= bytes_max
    };
    let mut paths: Vec<Arc<str>> = draft
        .ephemerals(session)
        .take_while(has_capacity)
        .cloned()
        .collect();
    paths.sort();
    // Large nodes and deep paths make a batch smaller.
    paths.retain(|path| {
        let is_affordable = draft.work() <= draft.work_max / 4;
        if is_affordable {
            remove_child(draft, path);
        }
        is_affordable
    });
    match draft.ephemerals(session).next() {
        None => Txn::CloseSession { paths: Some(paths) },
        Some(_) => Txn::Multi(paths.into_iter().map(|path| Txn::Delete { path }).collect()),
    }
}

/// Each operation sees the changes of those before it, and the first failure fails the whole multi.
/// The operations before the failed one then have the result 0, the failed operation has its error
/// code, and the later operations have RUNTIMEINCONSISTENCY.
fn multi(draft: &mut Draft<'_>, requester: &ForwardedWrite, ops: &[MultiOp]) -> Result<Txn, Txn> {
    let mut txns = Vec::with_capacity(ops.len());
    // Every operation has a result, even if an earlier one fails.
    draft.meter().charge(ops.len() * work::LOOKUP);
    for (i, op) in ops.iter().enumerate() {
        let result = match op {
            MultiOp::Create(r) => create(draft, requester, r),
            MultiOp::Delete(r) => delete(draft, requester, r),
            MultiOp::SetData(r) => set_data(draft, requester, r),
            MultiOp::Check(r) => check(draft, requester, r),
        };
        match result.and_then(|txn| charge_txn(draft, txn)) {
            Ok(txn) => txns.push(txn),
            Err(code) => return Err(failed_multi(i, code, ops.len())),
        }
    }
    Ok(Txn::Multi(txns))
}

fn failed_multi(failed: usize, code: ErrorCode, len: usize) -> Txn {
    let at = |i: usize| match i.cmp(&failed) {
        std::cmp::Ordering::Less => ErrorCode::Ok,
        std::cmp::Ordering::Equal => code,
        std::cmp::Ordering::Greater => ErrorCode::RuntimeInconsistency,
    };
    Txn::Multi((0..len).map(|i| error_txn(at(i))).collect())
}

fn create(
    draft: &mut Draft<'_>,
    requester: &ForwardedWrite,
    r: &CreateRequest,
) -> Result<Txn, ErrorCode> {
    let mode = r.mode()?;
    if !path::has_parent(&r.path) {
        return Err(ErrorCode::BadArguments);
    }
    let acl = normalise_acl(draft, r.acl.as_deref(), requester)?;
    let parent_path: Arc<str> = path::parent(&r.path).ok_or(ErrorCode::BadArguments)?.into();
    let mut parent = draft.record(&parent_path).ok_or(ErrorCode::NoNode)?;
    check_acl(draft, &parent.acl, perms::CREATE, requester)?;
    let name: Arc<str> = if mode.sequential {
        path::with_sequence(&r.path, parent.cversion).into()
    } else {
        r.path.clone()
    };
    path::validate(&name).map_err(|_| ErrorCode::BadArguments)?;
    if draft.record(&name).is_some() {
        return Err(ErrorCode::NodeExists);
    }
    if parent.owner != SessionId::NONE {
        return Err(ErrorCode::NoChildrenForEphemerals);
    }
    quota_access::check_create(draft, &name, r, &acl, requester)?;
    check_space(draft, true)?;
    if let Some(limited) = quota::limited_path(&name) {
        draft.count_nodes(limited)?;
    }
    let data_bytes = r.data.as_ref().map_or(0, Bytes::len);
    let bytes = data_bytes as i64;
    draft.use_quota(&name, Usage { count: 1, bytes })?;
    parent.cversion = parent.cversion.wrapping_add(1);
    parent.children += 1;
    let parent_cversion = parent.cversion;
    draft.set(&parent_path, parent);
    let owner = if mode.ephemeral {
        requester.session
    } else {
        SessionId::NONE
    };
    let record = ChangeRecord {
        version: 0,
        cversion: 0,
        aversion: 0,
        owner,
        children: 0,
        data_bytes,
        acl: Arc::new(AclList::new(&acl)),
    };
    charge_change(draft, &name, 0);
    draft.set(&name, record);
    Ok(Txn::Create(CreateTxn {
        op: r.op,
        path: name,
        data: r.data.clone(),
        acl,
        ephemeral: mode.ephemeral,
        parent_cversion,
    }))
}

fn delete(
    draft: &mut Draft<'_>,
    requester: &ForwardedWrite,
    r: &DeleteRequest,
) -> Result<Txn, ErrorCode> {
    if !path::has_parent(&r.path) || path::is_protected(&r.path) {
        return Err(ErrorCode::BadArguments);
    }
    let parent_path = path::parent(&r.path).ok_or(ErrorCode::BadArguments)?;
    let parent = draft.record(parent_path).ok_or(ErrorCode::NoNode)?;
    check_acl(draft, &parent.acl, perms::DELETE, requester)?;
    let node = draft.record(&r.path).ok_or(ErrorCode::NoNode)?;
    quota_access::check_write(draft, &r.path, requester)?;
    expect_version(r.version, node.version)?;
    if node.children > 0 {
        return Err(ErrorCode::NotEmpty);
    }
    remove_child(draft, &r.path);
    Ok(Txn::Delete {
        path: r.path.clone(),
    })
}

fn remove_child(draft: &mut Draft<'_>, path: &Arc<str>) {
    let parent_path: Arc<str> = path::parent(path)
        .expect("an existing node other than the root")
        .into();
    let node = draft.record(path);
    let (data_bytes, acl_work) =
        node.map_or((0, 0), |node| (node.data_bytes, node.acl.free_work()));
    charge_change(draft, path, data_bytes);
    // Always charge for freeing the ACL, because this node may be the last one that uses it.
    draft.meter().charge(acl_work);
    let freed = data_bytes as i64;
    let freed = Usage {
        count: -1,
        bytes: -freed,
    };
    draft
        .use_quota(path, freed)
        .expect("a delete cannot exceed a quota");
    let mut parent = draft
        .record(&parent_path)
        .expect("an existing node has a parent");
    parent.children -= 1;
    draft.set(&parent_path, parent);
    draft.remove(path);
}

fn set_data(
    draft: &mut Draft<'_>,
    requester: &ForwardedWrite,
    r: &SetDataRequest,
) -> Result<Txn, ErrorCode> {
    // Only a reconfig may change the membership.
    if path::validate(&r.path).is_err() || *r.path == *path::CONFIG {
        return Err(ErrorCode::BadArguments);
    }
    let mut node = draft.record(&r.path).ok_or(ErrorCode::NoNode)?;
    check_acl(draft, &node.acl, perms::WRITE, requester)?;
    quota_access::check_write(draft, &r.path, requester)?;
    let data_bytes = r.data.as_ref().map_or(0, Bytes::len);
    let bytes = data_bytes as i64 - node.data_bytes as i64;
    draft.use_quota(&r.path, Usage { count: 0, bytes })?;
    expect_version(r.version, node.version)?;
    check_space(draft, bytes > 0)?;
    charge_change(draft, &r.path, node.data_bytes);
    node.data_bytes = data_bytes;
    node.version = next_version(node.version);
    let version = node.version;
    draft.set(&r.path, node);
    Ok(Txn::SetData {
        path: r.path.clone(),
        data: r.data.clone(),
        version,
    })
}

fn set_acl(
    draft: &mut Draft<'_>,
    requester: &ForwardedWrite,
    r: &SetAclRequest,
) -> Result<Txn, ErrorCode> {
    path::validate(&r.path).map_err(|_| ErrorCode::BadArguments)?;
    let acl = normalise_acl(draft, r.acl.as_deref(), requester)?;
    let mut node = draft.record(&r.path).ok_or(ErrorCode::NoNode)?;
    check_acl(draft, &node.acl, perms::ADMIN, requester)?;
    quota_access::check_admin(draft, &r.path, &acl, requester)?;
    expect_version(r.version, node.aversion)?;
    // Each distinct ACL takes space. A single `world` entry is allowed, because a client may have
    // to relax a node's ACL before it can delete the node's children.
    check_space(
        draft,
        !matches!(&acl[..], [only] if &*only.id.scheme == "world"),
    )?;
    node.aversion = next_version(node.aversion);
    draft.meter().charge(node.acl.free_work());
    node.acl = Arc::new(AclList::new(&acl));
    let version = node.aversion;
    draft.set(&r.path, node);
    Ok(Txn::SetAcl {
        path: r.path.clone(),
        acl,
        version,
    })
}

fn check(
    draft: &mut Draft<'_>,
    requester: &ForwardedWrite,
    r: &CheckRequest,
) -> Result<Txn, ErrorCode> {
    path::validate(&r.path).map_err(|_| ErrorCode::BadArguments)?;
    let node = draft.record(&r.path).ok_or(ErrorCode::NoNode)?;
    check_acl(draft, &node.acl, perms::READ, requester)?;
    expect_version(r.version, node.version)?;
    Ok(Txn::Check {
        path: r.path.clone(),
        version: r.version,
    })
}

/// -1 matches any version.
fn expect_version(expected: i32, actual: i32) -> Result<(), ErrorCode> {
    if expected == -1 || expected == actual {
        Ok(())
    } else {
        Err(ErrorCode::BadVersion)
    }
}
