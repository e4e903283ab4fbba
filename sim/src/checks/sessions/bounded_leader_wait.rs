//! `BoundedLeaderWait`: a server without a leader serves a client for at most two thirds of the
//! session timeout.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::setup::deadline::Deadline;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::Mono;
use gamekeeper_io::time::NS_PER_MS;

#[derive(Default)]
struct BoundedLeaderWait {
    /// The time since which the server has had no leader, measured on the server's clock.
    leaderless_since: Option<Mono>,
}

inventory::submit!(Registration::new::<BoundedLeaderWait>(
    &[Invariant::BoundedLeaderWait],
    Lifetime::Process,
    &[FactKind::StepEnded]
));

impl Check for BoundedLeaderWait {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::StepEnded(step) = seen.fact else {
            return;
        };
        if step.server.role().serves() {
            self.leaderless_since = None;
            return;
        }
        let now = step.now.mono;
        let waited_ms = now.ms_since(*self.leaderless_since.get_or_insert(now));
        if let Some(first) = model
            .process(seen)
            .connections
            .served()
            .values()
            .min_by_key(|grant| (grant.is_read_only, grant.timeout_ms))
        {
            let exemptions = Exemption::ReadOnlyMode.when(first.is_read_only);
            let is_in_time = waited_ms <= first.timeout_ms * 2 / 3;
            findings.require_unless(Invariant::BoundedLeaderWait, exemptions, is_in_time, || {
                let what = format!(
                    "keeps the connection of session {:#x}, whose timeout is {} ms, after \
                     {waited_ms} ms without a leader",
                    first.session.0, first.timeout_ms
                );
                let since_ns = seen.at_ns.saturating_sub(waited_ms * NS_PER_MS);
                let deadline = Deadline::after("the loss of its leader", since_ns)
                    .plus_ms("two thirds of the timeout", first.timeout_ms * 2 / 3);
                vec![seen.cite(what), deadline.explain()]
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::sessions::testing::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::Event;
    use gamekeeper_core::base::event::Role;

    #[test]
    fn a_client_waits_for_two_thirds_of_its_timeout_after_the_loss_of_the_leader() {
        let (mut script, _) = client_of_follower(Invariant::BoundedLeaderWait);
        script.advance_ms(5_000);
        script.event(2, Event::Role(Role::Looking));
        script.advance_ms(20_000);
        script.emit(2, &[]);
        script.assert_holds(Invariant::BoundedLeaderWait);
        script.advance_ms(1);
        script.emit(2, &[]);
        script.assert_violates(Invariant::BoundedLeaderWait);
    }

    #[test]
    fn a_read_only_client_may_stay_but_excuses_no_other() {
        let mut script = Script::checking(Invariant::BoundedLeaderWait);
        connect_read_only(&mut script, 2);
        script.advance_ms(60_000);
        script.emit(2, &[]);
        script.assert_exempt(Invariant::BoundedLeaderWait, Exemption::ReadOnlyMode);
        script.connect(2, SESSION, 40_000);
        script.assert_violates(Invariant::BoundedLeaderWait);
    }
}
