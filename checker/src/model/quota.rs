//! The permissions that Gamekeeper requires for writes under `/zookeeper/quota`, in addition to the
//! ACLs of those nodes.
//!
//! Apache ZooKeeper does not require them, so the model uses them only to explain a NoAuth error.

use super::acl::{ADMIN, Access, AclId, CREATE, ClientIdentities, WRITE};
use super::paths::PathId;
use super::tree::{NO_SESSION, Node, Tree};
use super::writes::Caller;
use crate::history::ErrorCode;

const QUOTA: &str = "/zookeeper/quota";

/// A write to a node.
#[derive(Clone, Copy)]
pub(super) enum QuotaWrite<'a> {
    Create(&'a Node),
    SetOrDelete,
    SetAcl(AclId),
}

/// Splits a path under `/zookeeper/quota` into the path that the quota applies to (empty for the
/// root) and the rest. The rest starts with `/zookeeper_limits` or `/zookeeper_stats`, or is empty
/// if the path names a quota directory.
fn split(path: &str) -> Option<(&str, &str)> {
    let below = path.strip_prefix(QUOTA)?;
    let is_content = |at: &usize| {
        let name = below[at + 1..].split('/').next();
        matches!(name, Some("zookeeper_limits" | "zookeeper_stats"))
    };
    let content = below.match_indices('/').map(|(at, _)| at).find(is_content);
    (below.is_empty() || below.starts_with('/'))
        .then(|| below.split_at(content.unwrap_or(below.len())))
}

/// A path and its ancestors, starting with the path.
fn upwards(path: &str) -> impl Iterator<Item = &str> {
    std::iter::once(path.len())
        .chain(path.rmatch_indices('/').map(|(at, _)| at))
        .map(|end| if end == 0 { "/" } else { &path[..end] })
}

/// The path of the `zookeeper_limits` node that has the same parent as `path`.
fn sibling_limits(path: &str) -> Option<String> {
    let (parent, _) = path.rsplit_once('/')?;
    (parent != QUOTA).then(|| format!("{parent}/zookeeper_limits"))
}

/// Returns the other nodes whose existence or ACL can determine whether a write to `path` is
/// permitted.
pub fn quota_guards(path: &str) -> Vec<String> {
    let Some((limited, _)) = split(path) else {
        return Vec::new();
    };
    upwards(limited)
        .map(str::to_owned)
        .chain(sibling_limits(path))
        .collect()
}

impl Tree<'_> {
    /// Checks the additional permissions for a write to a quota node. Returns NoAuth only if the
    /// recorded response is NoAuth and the client may have lacked one of these permissions.
    pub(super) fn permit_quota(
        &self,
        id: PathId,
        write: QuotaWrite<'_>,
        caller: Caller,
    ) -> Result<(), ErrorCode> {
        if caller.lenient {
            return Ok(());
        }
        let path = self.paths.name(id);
        let Some((limited, _)) = split(path) else {
            return Ok(());
        };
        let may_administer = || {
            upwards(limited)
                .next()
                .and_then(|path| self.find(path))
                .is_some_and(|node| {
                    self.acls.access(node.acl, ADMIN, caller.identities) == Access::Yes
                })
        };
        let may_use =
            |acl| self.everyone_administers(acl) || path == QUOTA || self.owns_root(caller);
        let is_permitted = match write {
            QuotaWrite::SetOrDelete => self.may_change_quota(path, caller),
            QuotaWrite::SetAcl(acl) => may_administer() && may_use(acl),
            QuotaWrite::Create(node) => {
                let limits = sibling_limits(path).filter(|limits| self.find(limits).is_some());
                let is_plain = self.acls.is_open(node.acl)
                    && node.owner == NO_SESSION
                    && node.server_deletion.is_none();
                self.may_change_quota(path, caller)
                    && limits.is_none_or(|limits| self.may_change_quota(&limits, caller))
                    && (is_plain || may_administer() && may_use(node.acl))
            }
        };
        is_permitted.then_some(()).ok_or(ErrorCode::NO_AUTH)
    }

    /// True if the root's ACL grants ADMIN permission to this client, but not to all clients.
    fn owns_root(&self, caller: Caller) -> bool {
        self.find("/").is_some_and(|root| {
            self.acls.access(root.acl, ADMIN, caller.identities) == Access::Yes
                && !self.everyone_administers(root.acl)
        })
    }

    fn everyone_administers(&self, acl: AclId) -> bool {
        self.acls.access(acl, ADMIN, ClientIdentities::default()) == Access::Yes
    }

    fn may_change_quota(&self, path: &str, caller: Caller) -> bool {
        let Some((limited, _)) = split(path).filter(|(_, content)| !content.is_empty()) else {
            return true;
        };
        let nearest = upwards(limited)
            .enumerate()
            .find_map(|(level, path)| Some((level, self.find(path)?)));
        nearest.is_some_and(|(level, node)| {
            let wanted = if level == 0 { WRITE } else { CREATE };
            self.acls.access(node.acl, wanted, caller.identities) == Access::Yes
        })
    }

    fn find(&self, path: &str) -> Option<&Node> {
        Some(self.node(self.paths.find(path)?)).filter(|node| node.exists)
    }
}
