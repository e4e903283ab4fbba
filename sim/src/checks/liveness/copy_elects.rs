//! `CopyElects`: an ensemble that is restored from a backup elects a leader of its own.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};

#[derive(Default)]
struct CopyElects;

inventory::submit!(Registration::new::<CopyElects>(
    &[Invariant::CopyElects],
    Lifetime::Run,
    &[FactKind::CopyAwaited]
));

impl Check for CopyElects {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        if let Fact::CopyAwaited {
            has_leader,
            deadline,
            statuses,
        } = seen.fact
        {
            findings.require(Invariant::CopyElects, has_leader, || {
                let what = "the restored copy elected no leader".into();
                [&[what, deadline.explain()], statuses].concat()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::deadline::Deadline;

    #[test]
    fn copy_must_have_a_leader_after_the_wait() {
        let deadline = Deadline::after("the start", 0);
        let awaited = |has_leader| Fact::CopyAwaited {
            has_leader,
            deadline: &deadline,
            statuses: &[],
        };
        let mut script = Script::checking(Invariant::CopyElects);
        script.report(awaited(true));
        script.assert_holds(Invariant::CopyElects);
        script.report(awaited(false));
        script.assert_violates(Invariant::CopyElects);
    }
}
