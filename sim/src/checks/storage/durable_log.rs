//! The moments at which a server's log must be durable. Each is compared with the simulated disk,
//! because `DurableAck` finds a false promise only if the server loses power before its next sync.
//!
//! * `AckedLogIsDurable`: when the server acknowledges it, and when it has chosen a leader. Discovery then
//!   compares its position, which a crash must not change.
//! * `EpochHasHistory`: when the server stores a current epoch, up to the end of that epoch's history.
//!   Elections compare current epochs first, so a replica that breaks this rule can win with a short log.
//! * `LogIsFirst`: before the server gives its own snapshot a name, and before it acts on a committed
//!   configuration. It may apply other committed transactions earlier, but nothing else on its disk
//!   may get ahead of the log.

use super::log_writes::LogWrites;
use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::checks::topic::Topic;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation};
use crate::model::per_server::PerServer;
use crate::model::replicas::acknowledged;
use crate::scenario::SNAPSHOT_PREFIX;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{DiskOp, EnsembleId, Epoch, Event, Probe, Zxid};
use gamekeeper_core::server::Output;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

#[derive(Default)]
struct DurableLog {
    processes: PerServer<ProcessLog>,
    /// A lower bound for the end of each epoch's history. Of several servers that propose the same
    /// epoch at most one succeeds, so this is the end of the shortest of their logs.
    histories: BTreeMap<(EnsembleId, Epoch), Zxid>,
}

#[derive(Default)]
struct ProcessLog {
    writes: LogWrites,
    /// The server is elected but not yet established.
    is_candidate: bool,
    /// A crash could restore the entries that the server has dropped.
    is_truncating: bool,
    delivered: Zxid,
    /// The configurations that are logged but not delivered.
    configurations: BTreeSet<Zxid>,
}

inventory::submit!(
    Registration::new::<DurableLog>(
        &[
            Invariant::AckedLogIsDurable,
            Invariant::EpochHasHistory,
            Invariant::LogIsFirst
        ],
        Lifetime::Run,
        &[
            FactKind::Started,
            FactKind::LogWritten,
            FactKind::Transmitted,
            FactKind::Executing,
            FactKind::Event
        ]
    )
    .with_topics(&[
        Topic::Acked,
        Topic::Delivered,
        Topic::Probe,
        Topic::Ack,
        Topic::Disk
    ])
);

impl Check for DurableLog {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let server = seen.server();
        let log = self.processes.or_default(server);
        let mut require_durable =
            |log: &mut ProcessLog, invariant, zxid, act: fmt::Arguments<'_>| {
                let lack = log.writes.why_not_durable(zxid, model.process(seen).disk());
                findings.forbid(
                    invariant,
                    lack.map(|lack| seen.cite(format!("{act} zxid {zxid}, but {lack}"))),
                );
            };
        if let Some(zxid) = acknowledged(&seen.fact) {
            require_durable(
                log,
                Invariant::AckedLogIsDurable,
                zxid,
                format_args!("acknowledged"),
            );
        }
        match seen.fact {
            Fact::Started(_) => *log = ProcessLog::default(),
            Fact::LogWritten(write) => log.writes.wrote(write),
            Fact::Executing(output) => {
                if let Some((act, zxid)) = log.requirement(output) {
                    require_durable(log, Invariant::LogIsFirst, zxid, format_args!("{act} at"));
                }
            }
            Fact::Event(&Event::Role(role)) => {
                log.is_candidate = role == Role::Electing { leader: server };
                if let Role::Electing { .. } = role {
                    let last = log.writes.last();
                    let act = format_args!("ends an election with a log up to");
                    require_durable(log, Invariant::AckedLogIsDurable, last, act);
                    findings.require(Invariant::AckedLogIsDurable, !log.is_truncating, || {
                        seen.cite("ends an election before its truncation is durable")
                    });
                }
            }
            Fact::Event(Event::Probe(Probe::LogTruncated)) => log.is_truncating = true,
            Fact::Event(&Event::EpochAccepted(epoch)) if log.is_candidate => {
                if let Some(ensemble) = model.ensembles().id_of(server) {
                    let last = log.writes.last();
                    let end = self.histories.entry((ensemble, epoch)).or_insert(last);
                    *end = last.min(*end);
                }
            }
            Fact::Event(&Event::EpochCurrent(epoch)) => {
                if let Some(ensemble) = model.ensembles().id_of(server)
                    && let Some(end) = self.histories.get(&(ensemble, epoch))
                {
                    let act = format_args!("stored current epoch {epoch}, whose history ends at");
                    require_durable(log, Invariant::EpochHasHistory, *end, act);
                }
            }
            Fact::Event(event) => {
                log.is_truncating &= !matches!(event, Event::Truncated { .. });
                log.writes.record_event(event, model.process(seen).disk());
            }
            _ => {}
        }
    }
}

impl ProcessLog {
    /// Returns what the output does and up to which zxid the log must be durable, if it must.
    fn requirement(&mut self, output: &Output) -> Option<(&'static str, Zxid)> {
        match output {
            Output::Event(Event::Configuration(configuration)) => {
                self.configurations.insert(configuration.zxid);
                None
            }
            Output::Event(Event::Delivered { zxid, .. }) => {
                self.delivered = *zxid;
                let is_configuration = self.configurations.remove(zxid);
                is_configuration.then_some(("applies the configuration", *zxid))
            }
            Output::Disk(request) => {
                let DiskOp::Rename { to, .. } = &request.op else {
                    return None;
                };
                let (_generation, zxid) = to.strip_prefix(SNAPSHOT_PREFIX)?.split_once('.')?;
                let zxid = Zxid(u64::from_str_radix(zxid, 16).ok()?);
                // A later snapshot comes from the leader, and replaces the log.
                (zxid <= self.delivered).then_some(("completes the snapshot", zxid))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::ServerId;
    use gamekeeper_core::replication::zab::message::Message;

    /// Writes two entries, and syncs only the first.
    fn write_two(script: &mut Script, server: u16) {
        script.emit(
            server,
            &[write_log(z(1, 1), b"a"), write_log(z(1, 2), b"b")],
        );
        script.emit(server, &[sync_file(&segment_of(z(1, 1)))]);
    }

    #[test]
    fn acknowledgement_before_the_sync_or_the_write_is_a_violation() {
        for zxid in [z(1, 2), z(1, 3)] {
            for ack in [
                Output::Event(acked(zxid)),
                message_to(2, &Message::Ack { zxid }),
            ] {
                let mut script = Script::checking(Invariant::AckedLogIsDurable);
                write_two(&mut script, 1);
                script.event(1, acked(z(1, 1)));
                script.assert_holds(Invariant::AckedLogIsDurable);
                script.emit(1, &[ack]);
                script.assert_violates(Invariant::AckedLogIsDurable);
            }
        }
    }

    #[test]
    fn election_ends_only_with_a_durable_log() {
        let leader = ServerId(2);
        let electing = Event::Role(Role::Electing { leader });
        let truncating = Event::Probe(Probe::LogTruncated);
        let mut script = Script::checking(Invariant::AckedLogIsDurable);
        write_two(&mut script, 1);
        let truncated = Event::Truncated { zxid: z(1, 1) };
        script.events(1, [truncating.clone(), truncated, electing.clone()]);
        script.assert_holds(Invariant::AckedLogIsDurable);
        script.events(1, [truncating, electing.clone()]);
        script.assert_violates(Invariant::AckedLogIsDurable);

        let mut script = Script::checking(Invariant::AckedLogIsDurable);
        write_two(&mut script, 1);
        script.event(1, electing);
        script.assert_violates(Invariant::AckedLogIsDurable);
    }

    #[test]
    fn current_epoch_needs_the_shortest_log_of_its_proposers() {
        let mut script = Script::checking(Invariant::EpochHasHistory);
        script.emit(1, &[write_log(z(1, 1), b"a")]);
        script.emit(1, &[sync_file(&segment_of(z(1, 1)))]);
        write_two(&mut script, 2);
        script.emit(2, &[sync_file(&segment_of(z(1, 2)))]);
        for id in [1, 2] {
            let leader = ServerId(id);
            script.event(id, Event::Role(Role::Electing { leader }));
            script.event(id, Event::EpochAccepted(Epoch(2)));
        }
        script.event(2, Event::EpochCurrent(Epoch(2)));
        script.assert_holds(Invariant::EpochHasHistory);
        script.event(3, Event::EpochCurrent(Epoch(2)));
        script.assert_violates(Invariant::EpochHasHistory);
    }

    #[test]
    fn snapshot_must_not_get_ahead_of_the_log() {
        let mut script = Script::checking(Invariant::LogIsFirst);
        write_two(&mut script, 1);
        script.event(1, delivered(z(1, 2), 0));
        let complete = |zxid: Zxid| {
            disk_op(DiskOp::Rename {
                from: "snap.tmp".into(),
                to: format!("snap.1.{:x}", zxid.0),
            })
        };
        script.emit(1, &[complete(z(1, 1))]);
        script.assert_holds(Invariant::LogIsFirst);
        script.emit(1, &[complete(z(1, 2))]);
        script.assert_violates(Invariant::LogIsFirst);
    }

    #[test]
    fn configuration_must_not_get_ahead_of_the_log() {
        let mut script = Script::checking(Invariant::LogIsFirst);
        write_two(&mut script, 1);
        let apply = |zxid| [configured(zxid, &[1, 2]), delivered(zxid, 0)];
        script.events(1, apply(z(1, 1)));
        script.assert_holds(Invariant::LogIsFirst);
        script.events(1, apply(z(1, 2)));
        script.assert_violates(Invariant::LogIsFirst);
    }

    #[test]
    fn restart_does_not_make_a_write_durable() {
        let mut script = Script::checking(Invariant::AckedLogIsDurable);
        write_two(&mut script, 1);
        script.recover(1, |found| found.last = z(1, 2));
        script.event(1, acked(z(1, 2)));
        script.assert_violates(Invariant::AckedLogIsDurable);
        script.assert_cites("not durable");
    }
}
