//! `certificate`: an independent verifier confirms the order of writes that the checker has found.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_checker::certify::certify;

/// The checker's certificate is verified in the runs whose seed is a multiple of this number.
const CERTIFIED_SEED_INTERVAL: u64 = 4;

#[derive(Default)]
struct Certificate;

inventory::submit!(Registration::new::<Certificate>(
    &[Invariant::Certificate],
    Lifetime::Run,
    &[FactKind::HistoryChecked]
));

impl Check for Certificate {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        if let Fact::HistoryChecked {
            history,
            certificate: Some(order),
            ..
        } = seen.fact
            && model
                .scenario()
                .seed
                .is_multiple_of(CERTIFIED_SEED_INTERVAL)
        {
            let what =
                "the checker found the history valid, but the verifier rejected its certificate";
            let rejection = certify(history, order).err();
            findings.forbid(
                Invariant::Certificate,
                rejection.map(|rejection| vec![what.into(), rejection.to_string().into()]),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_checker::certificate::{Effect, Step};
    use gamekeeper_checker::{History, Options, check};

    #[test]
    fn order_with_a_write_that_no_client_sent_is_rejected() {
        let history = &History::default();
        let verdict = &check(history, &Options::default());
        let invented = [Step {
            zxid: 1,
            effect: Effect::Request(0),
        }];
        let checked = |order| Fact::HistoryChecked {
            history,
            verdict,
            certificate: Some(order),
        };
        let mut script = Script::checking_in(Invariant::Certificate, |scenario| {
            scenario.seed = CERTIFIED_SEED_INTERVAL
        });
        script.report(checked(&[]));
        script.assert_holds(Invariant::Certificate);
        script.report(checked(&invented));
        script.assert_violates(Invariant::Certificate);
    }
}
