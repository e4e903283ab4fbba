//! Checks that whoAmI lists every identity that the connection certainly has, and none that it
//! cannot have.
//!
//! In ZooKeeper: `AuthUtil.getClientInfos`. See P20 in `docs/sim/checker.md`.

use super::prepared_history::{PreparedHistory, Role};
use crate::evaluations::Evaluations;
use crate::history::{Identity, Op, Reply};
use crate::verdict::{Property, Violation};

/// # Errors
/// The first wrong response.
pub fn check(
    prepared: &PreparedHistory<'_>,
    evaluations: &mut Evaluations,
) -> Result<(), Box<Violation>> {
    let reads = prepared.with_role(Role::Read);
    for request in reads.filter(|request| matches!(request.op, Op::WhoAmI)) {
        let reason = match request.reply {
            // The connection may have authenticated before the recording began.
            Some(Ok(Reply::Identities(_))) if request.connection == u32::MAX => None,
            Some(Ok(Reply::Identities(listed))) => {
                evaluations.count(Property::AccessControl);
                let certain = prepared.acls.identities(request.identities.certain);
                let possible = prepared.acls.identities(request.identities.possible);
                find_difference(listed, &hide_hashes(certain), &hide_hashes(possible))
            }
            _ => Some("the response type does not match the request".into()),
        };
        if let Some(reason) = reason {
            return Err(prepared.violation(Property::AccessControl, &request.records(), reason));
        }
    }
    Ok(())
}

fn hide_hashes(identities: &[Identity]) -> Vec<Identity> {
    let hide = |identity: &Identity| match (&*identity.scheme, identity.id.split_once(':')) {
        ("digest", Some((user, _))) => Identity::new("digest", user),
        _ => identity.clone(),
    };
    identities.iter().map(hide).collect()
}

/// Compares the lists as multisets, because a user appears once for each of its passwords.
fn find_difference(
    listed: &[Identity],
    certain: &[Identity],
    possible: &[Identity],
) -> Option<String> {
    // A recorder that does not know the client's address sees only the traffic, which does not
    // reveal the identities that the server adds itself: `ip`, `super` and `x509`.
    let is_address = |identity: &Identity| &*identity.scheme == "ip" && !identity.id.is_empty();
    let knows_all_schemes = certain.iter().any(is_address);
    listed
        .iter()
        .chain(certain)
        .filter(|identity| knows_all_schemes || &*identity.scheme == "digest")
        .find_map(|identity| {
            let count = |list: &[Identity]| list.iter().filter(|other| *other == identity).count();
            let Identity { scheme, id } = identity;
            if count(listed) < count(certain) {
                Some(format!("whoAmI omits the identity {scheme}:{id}"))
            } else if count(listed) > count(possible) {
                Some(format!("whoAmI lists an extra identity {scheme}:{id}"))
            } else {
                None
            }
        })
}
