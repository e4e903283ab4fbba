//! `SingleEnsemble`: only the ensemble that clients use elects a leader, unless the operator has allowed
//! a server to bootstrap another one. A server whose file may predate a `reconfig` first waits for that ensemble.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{Event, Probe};
use gamekeeper_io::time::NS_PER_MS;

#[derive(Default)]
struct SingleEnsemble;

inventory::submit!(
    Registration::new::<SingleEnsemble>(
        &[Invariant::SingleEnsemble],
        Lifetime::Run,
        &[FactKind::Event]
    )
    .with_topics(&[])
);

impl Check for SingleEnsemble {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let ensembles = model.ensembles();
        if let Fact::Event(Event::Established { .. }) = seen.fact
            && ensembles.first_leader != seen.source()
            && let Some(id) = ensembles.id_of(seen.server())
        {
            let exemptions = ensembles
                .may_bootstrap
                .get(&seen.server())
                .copied()
                .unwrap_or_default();
            let is_main = !ensembles.is_in_other_ensemble(seen.server());
            findings.require_unless(Invariant::SingleEnsemble, exemptions, is_main, || {
                seen.cite(format!(
                    "leads ensemble {id}, which is not the ensemble that clients use"
                ))
            });
        }
    }
}

/// With `reconfigEnabled`, a file that lists only its own server as a voter may have outlived the growth of
/// the ensemble. Only time lets that ensemble reach the empty server.
#[derive(Default)]
struct BootstrapWaits {
    started_ns: u64,
}

inventory::submit!(
    Registration::new::<BootstrapWaits>(
        &[Invariant::SingleEnsemble],
        Lifetime::Process,
        &[FactKind::Started, FactKind::Event]
    )
    .with_topics(&[Topic::Probe])
);

impl Check for BootstrapWaits {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        match seen.fact {
            Fact::Started(_) => self.started_ns = seen.at_ns,
            Fact::Event(Event::Probe(Probe::Bootstrapped)) => {
                let config = &model.process(seen).config().zab;
                let lines = &config.file.members().0;
                let voters = lines.iter().filter(|(_, line)| !line.observes);
                if config.file.reconfig_enabled && voters.map(|(id, _)| *id).eq([seen.server()]) {
                    let waited_ms = (seen.at_ns - self.started_ns) / NS_PER_MS;
                    // The server's clock may run fast by the tolerated drift.
                    let has_waited = waited_ms >= config.sync_limit * config.tick_ms * 99 / 100;
                    findings.require(Invariant::SingleEnsemble, has_waited, || {
                        seen.cite(format!(
                            "bootstraps alone {waited_ms} ms after its start, which is less than syncLimit"
                        ))
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::exemption::Exemption;
    use gamekeeper_core::base::ServerId;
    use gamekeeper_core::members::Members;
    use gamekeeper_core::replication::zab::ServerFile;

    #[test]
    fn server_that_lists_only_itself_waits_before_it_bootstraps() {
        let bootstrap_after = |waited_ms| {
            let mut script = Script::checking(Invariant::SingleEnsemble);
            script.restart(1, |config, _| {
                config.zab.file = ServerFile::new(ServerId(1), Members::numbered(1, 0));
                config.zab.file.reconfig_enabled = true;
                config.zab.tick_ms = 200;
                config.zab.sync_limit = 5;
            });
            script.advance_ms(waited_ms);
            script.event(1, Event::Probe(Probe::Bootstrapped));
            script
        };
        bootstrap_after(1_000).assert_holds(Invariant::SingleEnsemble);
        bootstrap_after(900).assert_violates(Invariant::SingleEnsemble);
    }

    #[test]
    fn second_ensemble_leads_only_if_it_is_allowed() {
        let mut script = Script::checking(Invariant::SingleEnsemble);
        script.elect(1, 1, &[2]);
        script.elect(2, 2, &[1]);
        script.assert_holds(Invariant::SingleEnsemble);
        script.recover(3, |found| found.ensemble = Some(20));
        script.recover(4, |found| found.ensemble = Some(30));
        script.report(Fact::MayBootstrap(
            ServerId(3),
            Exemption::EmptyStandalone.into(),
        ));
        script.elect(3, 1, &[]);
        script.assert_exempt(Invariant::SingleEnsemble, Exemption::EmptyStandalone);
        script.elect(4, 1, &[]);
        script.assert_violates(Invariant::SingleEnsemble);
    }
}
