//! `RemovedLeaderReplies`: a healthy leader applies its own removal before any other server does, so that
//! it can reply to the `reconfig`, unless its disk lags by more than a leader timeout.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Tick};
use crate::model::servers::ServerModel;
use crate::model::source::EventSource;
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::{Event, Zxid};
use gamekeeper_io::time::NS_PER_MS;

#[derive(Default)]
struct RemovedLeaderReplies;

inventory::submit!(
    Registration::new::<RemovedLeaderReplies>(
        &[Invariant::RemovedLeaderReplies],
        Lifetime::Run,
        &[FactKind::Event, FactKind::Tick]
    )
    .with_topics(&[Topic::Delivered])
);

impl Check for RemovedLeaderReplies {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let progress = model.progress();
        match seen.fact {
            Fact::Event(&Event::Delivered { zxid, .. }) => {
                let is_first = progress.delivered == zxid && progress.delivered_by == seen.source();
                if is_first
                    && let Some(ensemble) = model.ensembles().of(seen.server())
                    && let Some(proposer) = ensemble.leaders.get(&zxid.epoch())
                    && let Some(last) = &model.process(seen).reported.configuration
                    && last.zxid == zxid
                    && last.member(proposer.server).is_none()
                {
                    // The next tick judges a leader that another server has overtaken.
                    let is_deposed =
                        model.servers().leadership() != Some((proposer.server, zxid.epoch()));
                    if is_deposed || proposer.server == seen.server() {
                        let exemptions = Exemption::SlowRemovedLeader.when(is_deposed);
                        findings.count(Invariant::RemovedLeaderReplies, exemptions);
                    }
                }
            }
            Fact::Tick(tick) => {
                // A leader that had applied its removal would have stepped down.
                if let Some((leader, epoch)) = model.servers().leadership()
                    && epoch == progress.delivered.epoch()
                    && removed_at(model.server(leader))
                        .is_some_and(|zxid| zxid <= progress.delivered)
                {
                    check_overtaken(model.source(leader, seen.at_ns), tick, model, findings);
                }
            }
            _ => {}
        }
    }
}

/// The zxid of the last configuration in a server's log, if it does not list the server.
fn removed_at(server: &ServerModel) -> Option<Zxid> {
    let last = server.process.reported.configuration.as_ref()?;
    last.member(server.id).is_none().then_some(last.zxid)
}

fn check_overtaken(
    leader: EventSource,
    tick: &Tick,
    model: &ClusterModel,
    findings: &mut Findings,
) {
    let health = model.health();
    let logged_ns = model.server(leader.server).process.reported.configured_ns;
    // The margin allows for clock drift.
    let wait_ns = health.bounds.delays.leader_timeout_ms * NS_PER_MS * 98 / 100;
    let healthy_since = health.availability.servers[&leader.server].healthy_since;
    let is_slow = healthy_since.is_none_or(|since| since + wait_ns > logged_ns)
        || leader.at_ns >= logged_ns + wait_ns;
    let what =
        "was a healthy leader, but its removal took effect before it could reply to the reconfig";
    findings.require_unless(
        Invariant::RemovedLeaderReplies,
        Exemption::SlowRemovedLeader.when(is_slow),
        false,
        || with_cluster_state(vec![leader.cite(what)], model, &tick.outstanding),
    );
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::Role;

    /// Server 1 proposes its own removal, which `first` delivers first. The leader timeout is 1 s.
    fn removes_leader(first: u16, after_ms: u64) -> Script {
        let mut script = Script::checking(Invariant::RemovedLeaderReplies);
        script.elect(1, 1, &[2, 3]);
        script.wait_s(10);
        script.events(1, [proposed(z(1, 1), 0), configured(z(1, 1), &[2, 3])]);
        script.advance_ms(after_ms);
        script.event(first, delivered(z(1, 1), 0));
        script.event(first, Event::Role(Role::Looking));
        script.tick();
        script
    }

    #[test]
    fn leader_applies_its_removal_first() {
        removes_leader(1, 900).assert_holds(Invariant::RemovedLeaderReplies);
        removes_leader(2, 900).assert_violates(Invariant::RemovedLeaderReplies);
    }

    #[test]
    fn leader_that_has_stopped_is_counted() {
        let mut script = Script::checking(Invariant::RemovedLeaderReplies);
        script.elect(1, 1, &[2, 3]);
        script.report_of(1, Fact::Killed);
        script.events(2, [configured(z(1, 1), &[2, 3]), delivered(z(1, 1), 0)]);
        script.assert_exempt(
            Invariant::RemovedLeaderReplies,
            Exemption::SlowRemovedLeader,
        );
    }

    #[test]
    fn follower_may_overtake_after_a_leader_timeout() {
        removes_leader(2, 1_000).assert_exempt(
            Invariant::RemovedLeaderReplies,
            Exemption::SlowRemovedLeader,
        );
    }
}
