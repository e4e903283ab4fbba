//! `RejoinsBeforeListening`: a rollout may take an open client port as permission to replace the
//! next server. A server that has lost data must therefore not listen until it has a leader's
//! history and no quorum counts on its lost incarnation, even if it restarts in between.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use gamekeeper_core::base::{Epoch, Event, Incarnation, ServerId};
use gamekeeper_core::members::Configuration;
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
struct RejoinsBeforeListening {
    servers: BTreeMap<ServerId, Rejoin>,
}

inventory::submit!(
    Registration::new::<RejoinsBeforeListening>(
        &[Invariant::RejoinsBeforeListening],
        Lifetime::Run,
        &[FactKind::Started, FactKind::Event, FactKind::Listening]
    )
    .with_topics(&[])
);

impl Check for RejoinsBeforeListening {
    fn observe(&mut self, seen: &Observation<'_>, _: &ClusterModel, findings: &mut Findings) {
        let rejoin = self.servers.entry(seen.server()).or_default();
        match seen.fact {
            Fact::Started(_) => *rejoin = rejoin.restarted(),
            Fact::Event(event) => rejoin.record(event),
            Fact::Listening if !rejoin.is_intact() => {
                let found = rejoin
                    .objection(seen.server())
                    .map(|why| seen.cite(format!("opens its client port, although {why}")));
                findings.forbid(Invariant::RejoinsBeforeListening, found);
            }
            _ => {}
        }
    }
}

/// How far one server has come since it lost data.
#[derive(Clone, Debug, Default)]
struct Rejoin {
    /// The incarnation that the last repair has created, in any process.
    repaired: Option<Incarnation>,
    /// `None` until the running process has recovered usable files.
    incarnation: Option<Incarnation>,
    has_history: bool,
    configuration: Option<Arc<Configuration>>,
}

impl Rejoin {
    /// The state with which the server's next process begins.
    fn restarted(&self) -> Rejoin {
        Rejoin {
            repaired: self.repaired,
            ..Rejoin::default()
        }
    }

    fn record(&mut self, event: &Event) {
        match event {
            Event::Recovered {
                incarnation,
                current,
                condition,
                ..
            } => {
                self.incarnation = Some(*incarnation);
                self.has_history = *current > Epoch::ZERO && !condition.lacks_data();
                if condition.lacks_data() {
                    self.repaired = self.incarnation;
                }
            }
            Event::EpochCurrent(_) => self.has_history = true,
            Event::Configuration(last) => self.configuration = Some(last.clone()),
            _ => {}
        }
    }

    /// True if the process has recovered an incarnation that no repair has created.
    fn is_intact(&self) -> bool {
        self.incarnation.is_some() && self.incarnation != self.repaired
    }

    /// Returns the reason why `server` must not listen for clients yet, if there is one.
    fn objection(&self, server: ServerId) -> Option<&'static str> {
        let Some(own) = self.incarnation else {
            return Some("it has neither found its files intact nor repaired them");
        };
        if !self.has_history {
            return Some("no leader has replaced the data that it has lost");
        }
        self.configuration
            .iter()
            .flat_map(|last| last.sides())
            .filter_map(|side| side.get(&server)?.incarnation)
            .any(|incarnation| incarnation != own)
            .then_some("its vote still belongs to the incarnation that it has lost")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::event::DiskCondition;

    /// Server 1 has repaired its files, and is now incarnation 2.
    fn repaired() -> Script {
        let mut script = Script::checking(Invariant::RejoinsBeforeListening);
        script.recover(1, |found| {
            found.incarnation = 2;
            found.condition = DiskCondition::EpochsLost;
        });
        script
    }

    #[test]
    fn port_stays_closed_during_recovery() {
        let mut script = Script::checking(Invariant::RejoinsBeforeListening);
        script.restart(1, |_, _| ());
        script.report_of(1, Fact::Listening);
        script.assert_violates(Invariant::RejoinsBeforeListening);
        script.assert_cites("nor repaired them");
    }

    #[test]
    fn restart_does_not_replace_the_history_of_a_leader() {
        let mut script = repaired();
        script.recover(1, |found| found.incarnation = 2);
        script.report_of(1, Fact::Listening);
        script.assert_violates(Invariant::RejoinsBeforeListening);
        script.assert_cites("no leader has replaced");
    }

    #[test]
    fn port_opens_after_the_final_configuration_of_the_readmission() {
        let listen_after = |mut last: Configuration| {
            last.members.entry(ServerId(1)).or_default().incarnation = Some(Incarnation::new(2));
            let mut script = repaired();
            script.elect(2, 1, &[1, 3]);
            script.event(1, Event::Configuration(last.into()));
            script.report_of(1, Fact::Listening);
            script
        };
        listen_after(configuration(z(1, 2), &[1, 2, 3]))
            .assert_holds(Invariant::RejoinsBeforeListening);
        listen_after(joint(z(1, 1), &[1, 2, 3])).assert_violates(Invariant::RejoinsBeforeListening);
    }
}
