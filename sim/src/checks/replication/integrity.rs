//! `Integrity`: every delivered transaction has the same content as a leader's proposal at that
//! zxid.
//!
//! Its scope is `Always`, because `CompleteLog` applies even outside the fault model. The
//! comparison of events does not, and so adds the exemptions of `FaultModel` itself.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::zxid_map::ZxidMap;
use gamekeeper_core::base::{Event, Zxid};
use gamekeeper_reports::rundir::Evidence;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
struct Integrity {
    /// The content that was proposed first at each zxid.
    proposed: ZxidMap<u32>,
    /// Other contents proposed at the same zxid later; that is a violation of `LocalPrimaryOrder`,
    /// not of this invariant.
    again: BTreeSet<(Zxid, u32)>,
}

inventory::submit!(
    Registration::new::<Integrity>(
        &[Invariant::Integrity],
        Lifetime::Ensemble,
        &[FactKind::Event]
    )
    .with_topics(&[Topic::Proposed, Topic::Delivered])
);

impl Check for Integrity {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Event(&Event::Proposed { zxid, ref payload }) => {
                let hash = payload.hash();
                let first = *self.proposed.get_or_insert(zxid, hash);
                if first != hash {
                    self.again.insert((zxid, hash));
                }
            }
            Fact::Event(&Event::Delivered { zxid, ref payload }) => {
                let hash = payload.hash();
                let is_proposed =
                    self.proposed.get(zxid) == Some(&hash) || self.again.contains(&(zxid, hash));
                findings.require_unless(
                    Invariant::Integrity,
                    findings.outside(Scope::FaultModel),
                    is_proposed,
                    || {
                        seen.cite(format!(
                            "delivered zxid {zxid} with content {hash:08x}, which was never \
                             proposed"
                        ))
                    },
                );
            }
            _ => {}
        }
    }
}

/// Requires the same of the bytes that servers have sent and written, which no event can fake.
#[derive(Default)]
struct CompleteLog;

inventory::submit!(Registration::new::<CompleteLog>(
    &[Invariant::Integrity],
    Lifetime::Run,
    &[FactKind::History]
));

impl Check for CompleteLog {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        if let Fact::History(history, _) = seen.fact {
            let what = "a server delivered a transaction that no server had logged or proposed";
            findings.require(Invariant::Integrity, history.has_complete_log(), || {
                Evidence::from(what)
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_checker::history::History;

    #[test]
    fn delivery_without_a_proposal_is_a_violation() {
        for invented in [delivered(z(1, 2), 7), delivered(z(1, 1), 8)] {
            let mut script = Script::checking(Invariant::Integrity);
            script.events(1, [proposed(z(1, 1), 7), delivered(z(1, 1), 7)]);
            script.assert_holds(Invariant::Integrity);
            script.event(2, invented);
            script.assert_violates(Invariant::Integrity);
        }
    }

    #[test]
    fn delivery_of_unseen_bytes_is_a_gap_in_the_log() {
        let mut script = Script::checking(Invariant::Integrity);
        let mut history = History::default();
        script.open_session(1, SESSION, 10_000);
        script.model().log().add_to(&mut history);
        script.end_with(&history);
        script.events(1, [proposed(z(1, 2), 7), delivered(z(1, 2), 7)]);
        script.assert_holds(Invariant::Integrity);
        script.model().log().add_to(&mut history);
        script.end_with(&history);
        script.assert_violates(Invariant::Integrity);
    }
}
