//! `DivergenceIsReported` and `NoFalseMismatch`: exactly those servers report a digest mismatch whose
//! data differs from their leader's. Within the fault model there is no such server.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::{Invariant, Scope};
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::messages::ServiceMessage;
use crate::model::observation::{Comparison, Fact, FactKind, Observation};
use crate::setup::deadline::Deadline;
use gamekeeper_core::base::Event;
use gamekeeper_core::base::event::Notice;
use gamekeeper_core::service::forwarding::DigestMessage;
use gamekeeper_io::time::NS_PER_MS;

#[derive(Default)]
struct MismatchReports;

inventory::submit!(
    Registration::new::<MismatchReports>(
        &[Invariant::DivergenceIsReported, Invariant::NoFalseMismatch],
        Lifetime::Run,
        &[FactKind::Received, FactKind::Event, FactKind::Compared]
    )
    .with_topics(&[Topic::App])
);

impl Check for MismatchReports {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let rollback = findings.outside(Scope::FaultModel);
        match seen.fact {
            Fact::Received { link, message, .. } => {
                if let Some(ServiceMessage::Digest(DigestMessage::Reply(_))) = message.service()
                    && model.process(seen).links.peer(link).is_some()
                {
                    findings.count(Invariant::NoFalseMismatch, rollback);
                }
            }
            Fact::Event(Event::Notice(Notice::DigestMismatch(mismatch))) => findings
                .require_unless(Invariant::NoFalseMismatch, rollback, false, || {
                    seen.cite(format!(
                        "reports, although no disk was rolled back: {mismatch}"
                    ))
                }),
            Fact::Compared(comparison) => check_comparison(seen, comparison, findings),
            _ => {}
        }
    }
}

fn check_comparison(seen: &Observation<'_>, comparison: &Comparison<'_>, findings: &mut Findings) {
    let Comparison {
        leader,
        own,
        waited_ms,
        ..
    } = *comparison;
    let both = format!("and leader {leader}, at zxid {},", own.zxid);
    if !own.has_data_of(comparison.leaders) {
        let is_reported = own.reports_mismatch && comparison.has_logged_mismatch;
        findings.require(Invariant::DivergenceIsReported, is_reported, || {
            let what = format!(
                "{both} have different data, but no mismatch is reported after {waited_ms} ms"
            );
            let since_ns = seen.at_ns.saturating_sub(waited_ms * NS_PER_MS);
            let deadline = Deadline::after("the start of the wait for a report", since_ns)
                .plus_ms("the guarantee's bound", waited_ms);
            vec![seen.cite(what), deadline.explain()]
        });
    } else if seen.server() != leader || own.reports_mismatch {
        findings.require(Invariant::NoFalseMismatch, !own.reports_mismatch, || {
            seen.cite(format!(
                "{both} have equal data, but a mismatch is reported"
            ))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::model::inspection::Inspection;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::base::ServerId;
    use gamekeeper_core::base::event::DigestMismatch;
    use gamekeeper_core::replication::zab::message::Message;

    /// Compares server 2 with a leader that has no data.
    fn compare(script: &mut Script, own: &Inspection, has_logged_mismatch: bool) {
        let comparison = Comparison {
            leader: ServerId(1),
            own,
            leaders: &Inspection::default(),
            waited_ms: 10_000,
            has_logged_mismatch,
        };
        script.report_of(2, Fact::Compared(&comparison));
    }

    #[test]
    fn difference_must_be_both_logged_and_shown() {
        for is_logged in [false, true] {
            let mut script = Script::checking(Invariant::DivergenceIsReported);
            let mut own = Inspection::default();
            own.sessions.push((SESSION, 4_000));
            own.reports_mismatch = true;
            compare(&mut script, &own, true);
            script.assert_holds(Invariant::DivergenceIsReported);
            own.reports_mismatch = !is_logged;
            compare(&mut script, &own, is_logged);
            script.assert_violates(Invariant::DivergenceIsReported);
        }
    }

    #[test]
    fn equal_data_has_no_mismatch_even_after_a_rollback() {
        let mut script = Script::checking(Invariant::NoFalseMismatch);
        script.report(Fact::RolledBack);
        let mut own = Inspection::default();
        compare(&mut script, &own, false);
        script.assert_holds(Invariant::NoFalseMismatch);
        own.reports_mismatch = true;
        compare(&mut script, &own, true);
        script.assert_violates(Invariant::NoFalseMismatch);
    }

    #[test]
    fn only_a_rollback_explains_a_logged_mismatch() {
        let mismatch = Event::Notice(Notice::DigestMismatch(DigestMismatch {
            leader: ServerId(1),
            zxid: z(1, 1),
        }));
        let digests = DigestMessage::Reply([(z(1, 1), 7); 2]);
        let mut script = Script::checking(Invariant::NoFalseMismatch);
        script.elect(1, 1, &[2]);
        script.receive(2, 1, &Message::App(digests.encode()));
        script.assert_holds(Invariant::NoFalseMismatch);
        script.event(2, mismatch.clone());
        script.assert_violates(Invariant::NoFalseMismatch);

        let mut script = Script::checking(Invariant::NoFalseMismatch);
        script.report(Fact::RolledBack);
        script.event(2, mismatch);
        script.assert_exempt(Invariant::NoFalseMismatch, Exemption::DiskRollback);
    }
}
