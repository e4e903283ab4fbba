//! The permissions for the nodes under `/zookeeper/quota`, in addition to their own ACLs.
//!
//! The *limited node* is the node to whose subtree a quota applies. Command-line clients such as
//! `zkCli.sh` create the quota nodes with an open ACL, so the ACL of the limited node decides who
//! may change a quota. Any client may create and delete intermediate nodes that are not part of a
//! quota, because the command-line clients do so for the ancestors of the limited node.

use super::check_acl;
use crate::base::limits::QUOTA_DEPTH_MAX;
use crate::proto::{Acl, CreateOp, CreateRequest, ErrorCode, Id, perms};
use crate::service::auth::{self, Identities};
use crate::service::forwarding::ForwardedWrite;
use crate::service::proposer::outstanding_changes::Draft;
use crate::service::tree::quota::QuotaNode;
use crate::service::tree::{AclList, path};

/// Checks the creation of `node` with this ACL.
pub(super) fn check_create(
    draft: &mut Draft<'_>,
    node: &str,
    request: &CreateRequest,
    acl: &[Acl],
    requester: &ForwardedWrite,
) -> Result<(), ErrorCode> {
    if QuotaNode::of(node).is_none() {
        return Ok(());
    }
    check_write(draft, node, requester)?;
    // An additional node next to `zookeeper_limits` would make `delquota` fail, so creating one
    // needs the same permission as changing the limits.
    if let Some(parent) = path::parent(node).filter(|parent| *parent != path::QUOTA) {
        let limits = format!("{parent}/zookeeper_limits");
        if draft.record(&limits).is_some() {
            check_write(draft, &limits, requester)?;
        }
    }
    let is_open = acl.contains(&Acl::new(perms::ALL, Id::anyone()));
    let is_persistent =
        matches!(request.op, CreateOp::Create | CreateOp::Create2) && !request.mode()?.ephemeral;
    if is_open && is_persistent {
        Ok(())
    } else {
        check_admin(draft, node, acl, requester)
    }
}

/// Checks a change of a quota's limits or usage. The client needs WRITE permission on the limited
/// node or, if that node does not exist, CREATE permission on its nearest ancestor.
pub(super) fn check_write(
    draft: &mut Draft<'_>,
    node: &str,
    requester: &ForwardedWrite,
) -> Result<(), ErrorCode> {
    let has_effect = |node: &QuotaNode<'_>| {
        node.is_content && node.limited.matches('/').count() <= QUOTA_DEPTH_MAX
    };
    let Some(QuotaNode { mut limited, .. }) = QuotaNode::of(node).filter(has_effect) else {
        return Ok(());
    };
    let mut needed = perms::WRITE;
    loop {
        if let Some(node) = draft.record(limited) {
            return check_acl(draft, &node.acl, needed, requester);
        }
        limited = path::parent(limited).unwrap_or(path::ROOT);
        needed = perms::CREATE;
    }
}

/// Checks a change that can exclude other clients from a quota node, or can cause that node to be
/// deleted automatically later. `acl` is the node's new ACL. The client needs ADMIN permission on
/// the limited node. If the limited node does not exist, its owner is not known yet, and only a
/// superuser passes.
///
/// A quota node outlives the limited node. If `acl` does not grant ADMIN permission to everyone,
/// the next owner of the limited path might be unable to change the quota node. In that case the
/// client also needs ADMIN permission on the root or, if the root grants ADMIN permission to
/// everyone, must be a superuser.
pub(super) fn check_admin(
    draft: &mut Draft<'_>,
    node: &str,
    acl: &[Acl],
    requester: &ForwardedWrite,
) -> Result<(), ErrorCode> {
    let Some(QuotaNode { limited, .. }) = QuotaNode::of(node) else {
        return Ok(());
    };
    let Some(limited) = draft.record(limited) else {
        return check_super_user(draft, requester);
    };
    check_acl(draft, &limited.acl, perms::ADMIN, requester)?;
    let is_revocable = |entry: &Acl| entry.id == Id::anyone() && entry.perms & perms::ADMIN != 0;
    if acl.iter().any(is_revocable) || node == path::QUOTA {
        return Ok(());
    }
    let root = draft.record(path::ROOT).ok_or(ErrorCode::NoNode)?;
    if auth::is_admin(&root.acl, &Identities::default(), draft.meter()) {
        check_super_user(draft, requester)
    } else {
        check_acl(draft, &root.acl, perms::ADMIN, requester)
    }
}

fn check_super_user(draft: &mut Draft<'_>, requester: &ForwardedWrite) -> Result<(), ErrorCode> {
    let nobody = AclList::new(&[Acl::new(0, Id::anyone())]);
    check_acl(draft, &nobody, perms::ADMIN, requester)
}
