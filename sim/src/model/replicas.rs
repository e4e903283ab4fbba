//! The replicas of one ensemble: what each has on disk, and which configurations count on it.
//!
//! Quorums consist of replicas, and are taken from the configuration in the log of the leader that
//! made the decision. An acknowledgement from another incarnation of the same server does not count.

use super::configuration::{LogTree, PublishedConfiguration, Replica};
use super::observation::Fact;
use gamekeeper_core::base::{Epoch, Event, ServerId, Zxid};
use gamekeeper_core::replication::zab::message::Message;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

#[derive(Default)]
pub struct Replicas {
    pub logs: LogTree,
    pub committed: Zxid,
    /// The current replica of each server.
    replicas: BTreeMap<ServerId, Replica>,
    /// The last durable zxid and the current epoch of every replica that ever existed.
    pub durable: BTreeMap<Replica, Zxid>,
    pub current: BTreeMap<Replica, Epoch>,
    /// The configuration that each server uses, and the zxid from which it applies.
    pub used: BTreeMap<ServerId, (Zxid, PublishedConfiguration)>,
    proposed: BTreeMap<ServerId, Zxid>,
    /// The value of `committed` before the latest event.
    pub committed_before: Zxid,
    /// The end of the durable log that was last truncated, or replaced by a snapshot, before that.
    pub durable_before: Zxid,
}

impl Replicas {
    /// True if the replica's server still has the replica's incarnation, according to the server's
    /// latest report.
    pub fn exists(&self, replica: &Replica) -> bool {
        self.replicas.get(&replica.server) == Some(replica)
    }

    /// True if either side of the last committed configuration has a lost replica of this server.
    pub fn counts_on_lost_replica(&self, server: ServerId) -> bool {
        self.logs
            .configuration_at(self.committed)
            .into_iter()
            .flat_map(|(_, configuration)| &configuration.voter_sets)
            .flatten()
            .any(|voter| voter.server == server && !self.exists(voter))
    }

    /// Whether the server is an incoming voter of the last configuration in its log, if it has one.
    pub fn is_voter_in_own_log(&self, server: ServerId) -> Option<bool> {
        let (_, used) = self.used.get(&server)?;
        Some(
            used.voter_sets
                .last()?
                .iter()
                .any(|voter| voter.server == server),
        )
    }

    pub fn configuration_count(&self) -> usize {
        self.logs.configurations.len()
    }

    /// The configurations that may be in force: the last committed one, and later ones that a
    /// leader may still commit.
    pub fn in_force(&self) -> impl Iterator<Item = &PublishedConfiguration> {
        let last_epoch = self.logs.parents.keys().next_back();
        let epoch = last_epoch.copied().unwrap_or_default();
        self.since(self.committed, self.committed.max(Zxid::new(epoch, 0)))
    }

    /// The configuration at `zxid`, and all configurations after `after`.
    pub fn since(&self, zxid: Zxid, after: Zxid) -> impl Iterator<Item = &PublishedConfiguration> {
        let later = self.logs.configurations.range((Excluded(after), Unbounded));
        self.logs
            .configuration_at(zxid)
            .into_iter()
            .chain(later)
            .map(|(_, configuration)| configuration)
    }

    /// Forgets the replica of a server that has lost its data directory.
    pub(super) fn forget(&mut self, server: ServerId) {
        self.replicas.remove(&server);
        self.used.remove(&server);
    }

    pub(super) fn apply(&mut self, server: ServerId, event: &Event) {
        self.committed_before = self.committed;
        match *event {
            Event::Recovered {
                last,
                current,
                incarnation,
                ..
            } => {
                let replica = Replica {
                    server,
                    incarnation: Some(incarnation.to_wire() as u64),
                };
                self.replicas.insert(server, replica);
                self.used.remove(&server);
                self.proposed.remove(&server);
                self.durable.insert(replica, last);
                self.current.insert(replica, current);
            }
            Event::Configuration(ref last) => {
                let used = PublishedConfiguration::of(last);
                let known = &mut self.logs.configurations;
                if self.proposed.get(&server) == Some(&last.zxid) || known.is_empty() {
                    known.entry(last.zxid).or_insert_with(|| used.clone());
                }
                self.used.insert(server, (last.zxid, used));
            }
            Event::Proposed { zxid, .. } => _ = self.proposed.insert(server, zxid),
            Event::EpochCurrent(epoch) => {
                if let Some(replica) = self.replicas.get(&server) {
                    self.current.insert(*replica, epoch);
                }
            }
            Event::Acked { zxid } => _ = self.set_durable(server, |durable| durable.max(zxid)),
            Event::SnapshotInstalled { zxid, .. } => {
                self.durable_before = self.set_durable(server, |_| zxid)
            }
            Event::Truncated { zxid } => {
                self.durable_before = self.set_durable(server, |durable| durable.min(zxid))
            }
            Event::Established {
                epoch,
                history_last,
            } => {
                self.logs.parents.insert(epoch, history_last);
                // `EpochHasHistory` ensures that a quorum with this epoch has the whole history.
                self.committed = self.committed.max(history_last);
            }
            Event::Delivered { zxid, .. } => self.committed = self.committed.max(zxid),
            _ => {}
        }
    }

    /// Returns the previous end of the server's durable log.
    fn set_durable(&mut self, server: ServerId, change: impl FnOnce(Zxid) -> Zxid) -> Zxid {
        let Some(replica) = self.replicas.get(&server) else {
            return Zxid::ZERO;
        };
        let durable = self.durable.entry(*replica).or_default();
        std::mem::replace(durable, change(*durable))
    }
}

/// The zxid that a fact acknowledges as durable. An acknowledgement counts once it is transmitted,
/// even if the server does not yet know that it is a voter, and therefore reports no event.
pub fn acknowledged(fact: &Fact<'_>) -> Option<Zxid> {
    match fact {
        Fact::Event(Event::Acked { zxid }) => Some(*zxid),
        Fact::Transmitted(message) => match message.control()? {
            Message::Ack { zxid } => Some(*zxid),
            _ => None,
        },
        _ => None,
    }
}
