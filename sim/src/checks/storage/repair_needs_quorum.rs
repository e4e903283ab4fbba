//! `RepairNeedsQuorum`: a server with missing, corrupt or unreadable files repairs them only if, since
//! its process started, a quorum without it has responded to a leader. Until then it changes no file.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, Step};
use crate::model::quorum::is_quorum;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Event, ServerId};
use gamekeeper_core::server::Output;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct RepairNeedsQuorum {
    /// The recovering servers that a quorum may still need, each with the start of its process.
    needed: BTreeMap<ServerId, u64>,
    /// The servers that have established an epoch, but do not serve yet. Such a leader can replace data,
    /// as a sole voter does while it waits for the other voters in its file.
    established: BTreeSet<ServerId>,
}

inventory::submit!(
    Registration::new::<RepairNeedsQuorum>(
        &[Invariant::RepairNeedsQuorum],
        Lifetime::Run,
        &[
            FactKind::Started,
            FactKind::Output,
            FactKind::StepEnded,
            FactKind::Event,
            FactKind::RanWithoutLog
        ]
    )
    .with_topics(&[])
);

impl Check for RepairNeedsQuorum {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Started(_) => {
                self.needed.insert(seen.server(), seen.at_ns);
                self.established.remove(&seen.server());
            }
            Fact::Output(_, Output::Event(Event::Role(_))) => {
                self.established.remove(&seen.server());
            }
            Fact::Output(_, Output::Event(Event::Established { .. })) => {
                self.established.insert(seen.server());
            }
            Fact::StepEnded(step) if !self.needed.is_empty() => self.release(seen, step, model),
            Fact::Event(Event::Recovered { condition, .. }) => {
                let is_needed = self.needed.remove(&seen.server()).is_some();
                if condition.lacks_data() {
                    // A bootstrap needs every voter, so no leader can precede the repair of an import.
                    let exemptions = Exemption::Bootstrap.when(model.ensembles().elections() == 0);
                    let what =
                        "repaired its files, although no leader had heard a quorum since its start";
                    findings.require_unless(
                        Invariant::RepairNeedsQuorum,
                        exemptions,
                        !is_needed,
                        || seen.cite(what),
                    );
                }
            }
            Fact::RanWithoutLog { has_changed_files } => {
                findings.require(Invariant::RepairNeedsQuorum, !has_changed_files, || {
                    seen.cite("changed its files without its log, although no leader had a quorum")
                });
            }
            _ => {}
        }
    }
}

impl RepairNeedsQuorum {
    /// If this is a leader's step, forgets the servers without which that leader has heard a quorum.
    fn release(&mut self, seen: &Observation<'_>, step: &Step<'_>, model: &ClusterModel) {
        let leads = matches!(step.server.role(), Role::Leading { .. })
            || self.established.contains(&seen.server())
                && !model.is_in_other_ensemble(seen.server());
        if leads && let Some(configuration) = step.server.logged_configuration() {
            let links = &model.process(seen).links;
            self.needed.retain(|&id, &mut started_ns| {
                !is_quorum(configuration, |voter| {
                    voter.server == seen.server()
                        || voter.server != id && links.has_heard(voter.server, started_ns)
                })
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::DiskCondition;

    #[test]
    fn files_must_be_unchanged() {
        let ran = |has_changed_files| Fact::RanWithoutLog { has_changed_files };
        let mut script = Script::checking(Invariant::RepairNeedsQuorum);
        script.report_of(1, ran(false));
        script.assert_holds(Invariant::RepairNeedsQuorum);
        script.report_of(2, ran(true));
        script.assert_violates(Invariant::RepairNeedsQuorum);
    }

    #[test]
    fn another_follower_must_have_responded_since_the_restart() {
        let repair_after_hearing = |follower| {
            let mut script = Script::checking(Invariant::RepairNeedsQuorum);
            script.elect(1, 1, &[2, 3]);
            script.hear(1, 3);
            script.advance_ms(1);
            script.restart(2, |_, _| ());
            script.hear(1, follower);
            let found = Found {
                condition: DiskCondition::EpochsLost,
                ..Found::default()
            };
            script.event(2, recovered(found));
            script
        };
        repair_after_hearing(3).assert_holds(Invariant::RepairNeedsQuorum);
        repair_after_hearing(2).assert_violates(Invariant::RepairNeedsQuorum);
    }

    #[test]
    fn leader_must_be_established_but_need_not_serve() {
        let repair_after = |events: Vec<Event>| {
            let mut script = Script::checking(Invariant::RepairNeedsQuorum);
            script.elect(1, 1, &[2, 3]);
            script.event(1, Event::Role(Role::Looking));
            script.advance_ms(1);
            script.restart(2, |_, _| ());
            let leader = ServerId(1);
            script.event(1, Event::Role(Role::Electing { leader }));
            script.events(1, events);
            script.hear(1, 3);
            let found = Found {
                condition: DiskCondition::EpochsLost,
                ..Found::default()
            };
            script.event(2, recovered(found));
            script
        };
        repair_after(vec![established(2, z(1, 0))]).assert_holds(Invariant::RepairNeedsQuorum);
        repair_after(Vec::new()).assert_violates(Invariant::RepairNeedsQuorum);
    }
}
