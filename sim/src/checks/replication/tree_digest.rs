//! `TreeDigest`: after the same zxid all trees and session tables are equal, whether a server built
//! them from transactions or from a snapshot.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::{Findings, Grounds};
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::source::EventSource;
use crate::model::zxid_map::ZxidMap;
use gamekeeper_core::base::Event;

#[derive(Debug, Default)]
struct TreeDigest {
    digests: ZxidMap<(u64, EventSource)>,
}

inventory::submit!(
    Registration::new::<TreeDigest>(
        &[Invariant::TreeDigest],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Applied])
);

impl Check for TreeDigest {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let Fact::Event(
            &(Event::Applied { zxid, digest } | Event::SnapshotInstalled { zxid, digest }),
        ) = seen.fact
        else {
            return;
        };
        let by = seen.by();
        let Some(&(first_digest, first)) = self.digests.get(zxid) else {
            self.digests.get_or_insert(zxid, (digest, by));
            return;
        };
        findings.require(Invariant::TreeDigest, first_digest == digest, || Grounds {
            records: vec![
                by.cite(format!("has digest {digest:016x} after zxid {zxid}")),
                first.cite(format!("had digest {first_digest:016x} after it")),
            ],
            transaction: Some(zxid),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;

    #[test]
    fn trees_that_differ_after_the_same_transaction_are_a_violation() {
        let mut script = Script::checking(Invariant::TreeDigest);
        let zxid = z(1, 1);
        script.event(1, Event::Applied { zxid, digest: 5 });
        script.event(2, Event::Applied { zxid, digest: 5 });
        script.assert_holds(Invariant::TreeDigest);
        script.event(3, Event::SnapshotInstalled { zxid, digest: 6 });
        script.assert_violates(Invariant::TreeDigest);
    }
}
