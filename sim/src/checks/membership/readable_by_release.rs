//! `ReadableByRelease`: a server never receives or writes an entry or a snapshot of a higher feature
//! level than its release supports. Until the operator has confirmed the upgrade, no entry or
//! snapshot may exceed the level at which its ensemble started. A server that rejects its data directory
//! because the level is too high must do so before it writes to that directory.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::messages::MessageKind;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::snapshot_format::snapshot_level;
use gamekeeper_core::base::event::HaltKind;
use gamekeeper_core::base::{DiskOp, DiskRequest, Event, FeatureLevel};
use gamekeeper_core::server::Output;

#[derive(Default)]
struct ReadableByRelease {
    has_written: bool,
}

inventory::submit!(
    Registration::new::<ReadableByRelease>(
        &[Invariant::ReadableByRelease],
        Lifetime::Process,
        &[FactKind::Received, FactKind::Output]
    )
    .with_topics(&[Topic::Propose, Topic::Disk])
);

impl Check for ReadableByRelease {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let level_max = model.process(seen).config().zab.level_max;
        let is_previous = level_max < FeatureLevel::LATEST;
        let (action, level) = match seen.fact {
            Fact::Received { message, .. } if message.is(MessageKind::SnapChunk) => {
                ("received a snapshot", snapshot_level(message.bytes()))
            }
            Fact::Received { message, .. } if is_previous => {
                ("received an entry", message.proposed_level())
            }
            Fact::Output(_, Output::Disk(DiskRequest { op, .. })) => {
                self.has_written |=
                    !matches!(op, DiskOp::Read { .. } | DiskOp::List | DiskOp::Space);
                let DiskOp::Write { data, .. } = op else {
                    return;
                };
                ("wrote a snapshot", snapshot_level(data))
            }
            Fact::Output(_, Output::Event(Event::Configuration(last))) => {
                ("logged an entry", Some(last.level))
            }
            Fact::Output(_, Output::Event(Event::Halted { kind, reason }))
                if *kind == HaltKind::FeatureLevel =>
            {
                return findings.require(Invariant::ReadableByRelease, !self.has_written, || {
                    seen.cite(format!("wrote to its disk, and then halted: {reason}"))
                });
            }
            _ => return,
        };
        let Some(level) = level.filter(|level| is_previous || *level > FeatureLevel::FIRST) else {
            return;
        };
        let ensemble = match seen.fact {
            Fact::Output(_, Output::Event(Event::Configuration(last))) => Some(last.ensemble),
            _ => model.ensembles().id_of(seen.server()),
        };
        let initial = model.ensembles().initial_level(ensemble);
        let why = if level > level_max {
            Some("which its release cannot read")
        } else if level > initial && !model.deployment().releases.is_confirmed {
            Some("although the operator may still roll back")
        } else {
            None
        };
        let found = why.map(|why| seen.cite(format!("{action} of feature level {level}, {why}")));
        findings.forbid(Invariant::ReadableByRelease, found);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::EnsembleId;
    use gamekeeper_core::members::Configuration;
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::txn::Txn;
    use std::sync::Arc;

    /// A way in which data of a feature level reaches server 1.
    type Arrival = fn(&mut Script, FeatureLevel);

    fn snapshot(level: FeatureLevel) -> Vec<u8> {
        [&b"\x01GKSB"[..], &level.snapshot_version().to_be_bytes()].concat()
    }

    fn at_level(level: FeatureLevel) -> Arc<Configuration> {
        Arc::new(Configuration {
            level,
            ..upgraded(z(1, 1))
        })
    }

    fn receive_snapshot(script: &mut Script, level: FeatureLevel) {
        script.receive(1, 2, &Message::SnapChunk(snapshot(level).into()));
    }

    fn write_snapshot(script: &mut Script, level: FeatureLevel) {
        script.emit(1, &[write_file("snap.tmp", &snapshot(level))]);
    }

    fn receive_entry(script: &mut Script, level: FeatureLevel) {
        let proposal = entry(z(1, 1), SESSION, &Txn::Configuration(at_level(level)));
        script.receive(1, 2, &Message::Propose(vec![proposal]));
    }

    fn log_entry(script: &mut Script, level: FeatureLevel) {
        script.event(1, Event::Configuration(at_level(level)));
    }

    #[test]
    fn previous_release_gets_no_data_of_a_later_level() {
        let arrivals: [Arrival; 4] = [receive_snapshot, write_snapshot, receive_entry, log_entry];
        for arrive in arrivals {
            let mut script = Script::checking(Invariant::ReadableByRelease);
            script.deploy(|deployment| deployment.releases.is_confirmed = true);
            script.restart(1, |config, _| config.zab.level_max = FeatureLevel::FIRST);
            arrive(&mut script, FeatureLevel::FIRST);
            script.assert_holds(Invariant::ReadableByRelease);
            arrive(&mut script, FeatureLevel::LATEST);
            script.assert_violates(Invariant::ReadableByRelease);
            script.assert_cites("cannot read");
        }
    }

    #[test]
    fn later_level_needs_the_confirmation_of_the_operator() {
        let arrivals: [Arrival; 3] = [receive_snapshot, write_snapshot, log_entry];
        for arrive in arrivals {
            let mut script = Script::checking(Invariant::ReadableByRelease);
            script.deploy(|deployment| deployment.releases.is_confirmed = true);
            arrive(&mut script, FeatureLevel::LATEST);
            script.assert_holds(Invariant::ReadableByRelease);

            let mut script = Script::checking(Invariant::ReadableByRelease);
            arrive(&mut script, FeatureLevel::LATEST);
            script.assert_violates(Invariant::ReadableByRelease);
            script.assert_cites("may still roll back");
        }
    }

    #[test]
    fn only_a_new_ensemble_needs_no_confirmation() {
        let new = Configuration {
            ensemble: EnsembleId::new(2),
            ..upgraded(z(0, 1))
        };
        let recovered = Configuration {
            ensemble: EnsembleId::new(3),
            retired: vec![EnsembleId::new(1)],
            ..upgraded(z(1, 1))
        };
        for existing in [upgraded(z(1, 1)), recovered] {
            let mut script = Script::checking(Invariant::ReadableByRelease);
            script.event(4, Event::Configuration(new.clone().into()));
            script.assert_holds(Invariant::ReadableByRelease);
            script.event(1, Event::Configuration(existing.into()));
            script.assert_violates(Invariant::ReadableByRelease);
        }
    }

    #[test]
    fn rejected_directory_is_only_read() {
        let halted = Output::Event(Event::Halted {
            kind: HaltKind::FeatureLevel,
            reason: "the data is of feature level 2".into(),
        });
        let mut script = Script::checking(Invariant::ReadableByRelease);
        script.emit(1, &[disk_op(DiskOp::List), halted.clone()]);
        script.assert_holds(Invariant::ReadableByRelease);
        script.emit(2, &[write_file("mark", b""), halted]);
        script.assert_violates(Invariant::ReadableByRelease);
    }
}
