//! `TreeDigest`: after the same zxid all trees and session tables are equal, whether a server built
//! them from transactions or from a snapshot.

use super::zxid_map::ZxidMap;
use super::{EventSource, Invariant, Violation};
use gamekeeper_core::base::Zxid;

#[derive(Debug, Default)]
pub struct TreeDigest {
    digests: ZxidMap<(u64, EventSource)>,
}

impl Invariant for TreeDigest {
    fn applied(&mut self, by: EventSource, zxid: Zxid, digest: u64) -> Result<(), Violation> {
        let (first_digest, first) = *self.digests.get_or_insert(zxid, (digest, by));
        if first_digest == digest {
            return Ok(());
        }
        let records = vec![
            by.cite(format!("has digest {digest:016x} after zxid {zxid}")),
            first.cite(format!("had digest {first_digest:016x} after it")),
        ];
        Err(Violation {
            transaction: Some(zxid),
            ..Violation::new("TreeDigest", records)
        })
    }

    fn snapshot_installed(
        &mut self,
        by: EventSource,
        zxid: Zxid,
        digest: u64,
    ) -> Result<(), Violation> {
        self.applied(by, zxid, digest)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{observe_all, z};
    use super::*;
    use gamekeeper_core::base::Event;

    #[test]
    fn trees_that_differ_after_the_same_transaction_are_a_violation() {
        let applied = |digest| Event::Applied {
            zxid: z(1, 1),
            digest,
        };
        let installed = Event::SnapshotInstalled {
            zxid: z(1, 1),
            digest: 6,
        };
        let events = [(1, 1, applied(5)), (2, 1, applied(5)), (3, 1, installed)];
        assert!(observe_all(&mut TreeDigest::default(), &events[..2]).is_ok());
        assert!(observe_all(&mut TreeDigest::default(), &events).is_err());
    }
}
