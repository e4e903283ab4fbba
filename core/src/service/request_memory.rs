//! The memory of a decoded request, which can be many times the length of its frame.

use crate::base::limits::{
    DECODED_ACL_ENTRY_BYTES, DECODED_PATH_BYTES, MULTI_OP_BYTES, PENDING_ACL_ENTRIES_MAX,
};
use crate::proto::{Acl, MultiOp, ReadRequest, Request, WriteRequest};
use std::collections::BTreeSet;

/// The memory that a request takes in addition to the length of its frame, in bytes.
pub fn overhead_bytes(request: &Request) -> usize {
    match request {
        Request::SetWatches(lists) => {
            let one_shot = lists.data.len() + lists.exist.len() + lists.child.len();
            (one_shot + lists.persistent.len() + lists.recursive.len()) * DECODED_PATH_BYTES
        }
        Request::Read(ReadRequest::MultiRead(ops)) => ops.len() * DECODED_PATH_BYTES,
        Request::Write(write) => write_overhead_bytes(write),
        Request::Read(_) | Request::Sync { .. } | Request::Auth(_) | Request::Ping => 0,
    }
}

/// The [`overhead_bytes`] of a write.
pub fn write_overhead_bytes(write: &WriteRequest) -> usize {
    let op_bytes = |op: &MultiOp| match op {
        MultiOp::Create(create) => MULTI_OP_BYTES + acl_bytes(create.acl.as_deref()),
        MultiOp::Delete(_) | MultiOp::SetData(_) | MultiOp::Check(_) => MULTI_OP_BYTES,
    };
    match write {
        WriteRequest::Create(create) => acl_bytes(create.acl.as_deref()),
        WriteRequest::SetAcl(set) => acl_bytes(set.acl.as_deref()),
        WriteRequest::Multi(ops) => ops.iter().map(op_bytes).sum(),
        WriteRequest::Delete(_)
        | WriteRequest::SetData(_)
        | WriteRequest::CloseSession
        | WriteRequest::Reconfig(_) => 0,
    }
}

/// The overhead of an ACL. The fixed charge of a request or an operation covers the first entry.
fn acl_bytes(acl: Option<&[Acl]>) -> usize {
    acl.unwrap_or_default().len().saturating_sub(1) * DECODED_ACL_ENTRY_BYTES
}

/// Shortens each ACL of a request to at most [`PENDING_ACL_ENTRIES_MAX`] entries, without changing
/// what [`normalise`](super::auth::normalise) returns for it. Rejecting it is left to the leader,
/// because the order of the leader's checks determines the error.
pub fn shorten_acls(request: &mut Request) {
    let Request::Write(write) = request else {
        return;
    };
    match write {
        WriteRequest::Create(create) => shorten(&mut create.acl),
        WriteRequest::SetAcl(set) => shorten(&mut set.acl),
        WriteRequest::Multi(ops) => {
            for op in ops {
                if let MultiOp::Create(create) = op {
                    shorten(&mut create.acl);
                }
            }
        }
        WriteRequest::Delete(_)
        | WriteRequest::SetData(_)
        | WriteRequest::CloseSession
        | WriteRequest::Reconfig(_) => {}
    }
}

fn shorten(acl: &mut Option<Vec<Acl>>) {
    if let Some(entries) = acl
        && entries.len() > PENDING_ACL_ENTRIES_MAX
    {
        *entries = distinct(entries)
            .take(PENDING_ACL_ENTRIES_MAX)
            .cloned()
            .collect();
    }
}

/// The entries that repeat no earlier one. The id of an `auth` entry has no meaning.
fn distinct(acl: &[Acl]) -> impl Iterator<Item = &Acl> {
    let mut seen = BTreeSet::new();
    acl.iter().filter(move |&entry| {
        let id = (entry.id.scheme != "auth").then_some(&entry.id);
        seen.insert((entry.perms, id))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{Id, SetWatches};
    use crate::service::auth::{AclError, Identities, normalise};

    #[test]
    fn every_list_of_set_watches_is_charged() {
        let paths = |count| vec!["/".into(); count];
        let lists = SetWatches {
            relative_zxid: 0,
            data: paths(16),
            exist: paths(8),
            child: paths(4),
            persistent: paths(2),
            recursive: paths(1),
        };
        let request = Request::SetWatches(lists);
        assert_eq!(overhead_bytes(&request), 31 * DECODED_PATH_BYTES);
    }

    #[test]
    fn shortening_an_acl_does_not_change_its_result() {
        let me = Id::new("sasl", "me");
        let requester = Identities::from_iter([me.clone()]);
        let named = |count| Vec::from_iter((0..count).map(|perms| Acl::new(perms, me.clone())));
        let auth = |perms, id: i32| Acl::new(perms, Id::new("auth", id.to_string()));
        let repeated = Vec::from_iter((0..3000).map(|id| auth(0, id)));
        let overlapping = Vec::from_iter((0..3000).map(|n| auth(n % 1000, 0)));
        let invalid = vec![Acl::new(0, Id::new("x", "y"))];
        for (parts, expected) in [
            (vec![named(1000); 5], Ok(1000)),
            (vec![repeated.clone(), Acl::open()], Ok(2)),
            (vec![repeated, invalid.clone()], Err(AclError::Invalid)),
            (vec![named(3000), invalid], Err(AclError::TooLong)),
            (vec![overlapping.clone(), named(1000)], Ok(1000)),
            (vec![overlapping, named(1001)], Err(AclError::TooLong)),
        ] {
            let mut acl = Some(parts.concat());
            shorten(&mut acl);
            let acl = acl.unwrap();
            assert!(acl.len() <= PENDING_ACL_ENTRIES_MAX);
            let result = normalise(&acl, &requester);
            assert_eq!(result, normalise(&parts.concat(), &requester));
            assert_eq!(result.map(|stored| stored.len()), expected);
        }
    }
}
