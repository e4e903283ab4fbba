//! `Convergence`: once the faults have ended, everything that the conductor waits for happens in time.
//!
//! A timeout says only that the cluster did not recover. It is therefore reported last, when neither
//! another invariant nor the checker has found something more specific.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::record::cluster_state::with_cluster_state;
use crate::setup::exemption::ExemptionSet;
use gamekeeper_reports::rundir::{Evidence, seconds};

#[derive(Default)]
struct Convergence {
    timeout: Option<Vec<Evidence>>,
}

inventory::submit!(Registration::new::<Convergence>(
    &[Invariant::Convergence],
    Lifetime::Run,
    &[
        FactKind::TimedOut,
        FactKind::WroteAfterDivergence,
        FactKind::HistoryAccepted
    ]
));

impl Check for Convergence {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::TimedOut {
                what,
                since_ns,
                deadline,
                outstanding,
            } => {
                let mut records = vec![what.into(), Evidence::stall(since_ns), deadline.explain()];
                records.extend(model.recovery_test().map(|test| {
                    let spared = Vec::from_iter(test.spared.iter().map(|id| id.0));
                    let at = seconds(test.began_ns);
                    format!("a stall began the recovery test at {at}, which spared the servers {spared:?}").into()
                }));
                records.extend(outstanding.iter().map(|request| request.to_string().into()));
                self.timeout = Some(with_cluster_state(records, model, outstanding));
            }
            Fact::WroteAfterDivergence { has_committed } => {
                findings.require(Invariant::Convergence, has_committed, || {
                    Evidence::from("no write was committed after the servers had diverged")
                })
            }
            Fact::HistoryAccepted => {
                // Only a run that has timed out needs the exemption, which makes its verdict `unknown`.
                let exemptions = match self.timeout {
                    Some(_) => model.health().bounds.progress_exemption(),
                    None => ExemptionSet::NONE,
                };
                findings.forbid_unless(Invariant::Convergence, exemptions, self.timeout.take());
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::deadline::Deadline;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::base::event::{HaltKind, Role};
    use gamekeeper_core::base::{Event, Probe, ServerId};
    use gamekeeper_core::server::Output;

    #[test]
    fn run_without_a_timeout_has_converged() {
        let mut script = Script::checking(Invariant::Convergence);
        script.report(Fact::HistoryAccepted);
        script.assert_holds(Invariant::Convergence);
    }

    #[test]
    fn ensemble_must_commit_after_a_divergence() {
        let mut script = Script::checking(Invariant::Convergence);
        script.report(Fact::WroteAfterDivergence {
            has_committed: false,
        });
        script.assert_violates(Invariant::Convergence);
    }

    #[test]
    fn timeout_is_reported_after_the_checker_has_accepted_the_history() {
        let mut script = Script::checking(Invariant::Convergence);
        script.report(Fact::TimedOut {
            what: "server 2 did not catch up",
            since_ns: 0,
            deadline: &Deadline::after("the start", 0),
            outstanding: &[],
        });
        assert_eq!(script.violation(), None);
        script.report(Fact::HistoryAccepted);
        script.assert_violates(Invariant::Convergence);
    }

    #[test]
    fn timeout_is_exempt_on_links_that_are_too_thin_for_an_election() {
        let mut script = Script::checking_in(Invariant::Convergence, |scenario| {
            scenario.settings.peer_links.bytes_per_s = 500;
        });
        script.report(Fact::TimedOut {
            what: "server 2 did not catch up",
            since_ns: 0,
            deadline: &Deadline::after("the start", 0),
            outstanding: &[],
        });
        script.report(Fact::HistoryAccepted);
        script.assert_exempt(Invariant::Convergence, Exemption::TimingConditions);
    }

    #[test]
    fn halt_of_a_server_that_has_since_been_wiped_is_omitted() {
        let mut script = Script::checking(Invariant::Convergence);
        for id in [1, 2] {
            let kind = HaltKind::Disk;
            let reason = format!("disk {id} has failed");
            script.event(id, Event::Halted { kind, reason });
        }
        script.report(Fact::DiskReplaced(ServerId(1)));
        script.report(Fact::TimedOut {
            what: "no write has committed",
            since_ns: 0,
            deadline: &Deadline::after("the start", 0),
            outstanding: &[],
        });
        script.report(Fact::HistoryAccepted);
        script.assert_cites("disk 2 has failed");
        let records = &script.violation().unwrap().grounds.records;
        assert!(records.iter().all(|record| !record.text.contains("disk 1")));
        assert_eq!(
            records
                .iter()
                .filter(|record| record.cause.is_some())
                .count(),
            1
        );
    }

    #[test]
    fn probe_that_a_step_repeats_is_cited_once() {
        let mut script = Script::checking(Invariant::Convergence);
        script.elect(1, 1, &[2, 3]);
        let probe = Output::Event(Event::Probe(Probe::CounterExhausted));
        let looking = Output::Event(Event::Role(Role::Looking));
        script.emit(1, &[probe.clone(), probe, looking]);
        script.report(Fact::TimedOut {
            what: "no write has committed",
            since_ns: 0,
            deadline: &Deadline::after("the start", 0),
            outstanding: &[],
        });
        script.report(Fact::HistoryAccepted);
        script.assert_cites("a timer fired (zxid counter exhausted)\"");
    }
}
