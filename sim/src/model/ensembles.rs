//! The ensembles of a run, and the one to which each data directory belongs.
//!
//! Usually there is one. An empty server may bootstrap another, and `gamekeeper recover` replaces it.

use super::observation::{Fact, Observation};
use super::per_server::PerServer;
use super::removals::MembershipHistory;
use super::replicas::{Replicas, acknowledged};
use super::source::EventSource;
use super::zxid_map::ZxidMap;
use crate::setup::exemption::{Exemption, ExemptionSet, Exemptions};
use gamekeeper_core::base::event::{DiskCondition, Role};
use gamekeeper_core::base::{
    EnsembleId, Epoch, Event, FeatureLevel, Incarnation, Output, ServerId,
};
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Ensembles {
    by_id: BTreeMap<EnsembleId, Ensemble>,
    /// The ensembles that `recover` has replaced, followed by the one that clients use. Empty until
    /// a leader is established.
    lineage: Vec<EnsembleId>,
    /// The establishment that began the lineage.
    pub first_leader: Option<EventSource>,
    directories: PerServer<Directory>,
    /// Servers that may bootstrap an ensemble of their own.
    pub may_bootstrap: BTreeMap<ServerId, ExemptionSet>,
    pub memberships: BTreeMap<EnsembleId, MembershipHistory>,
    /// The feature level of each ensemble's first configuration. A recovered ensemble is not new, so
    /// it has the value of the one that it replaces.
    initial_levels: BTreeMap<EnsembleId, FeatureLevel>,
    pub is_rolled_back: bool,
}

#[derive(Debug, Default)]
struct Directory {
    /// `None` while the directory is empty.
    ensemble: Option<EnsembleId>,
    /// The events of an empty server since its start, buffered until it joins an ensemble.
    pending: Vec<(EventSource, Event)>,
    /// The ensemble of the leader with which the server synchronises.
    leader_ensemble: Option<EnsembleId>,
}

#[derive(Default)]
pub struct Ensemble {
    /// Frozen after a rollback, because the logs then no longer form a tree.
    pub replicas: Replicas,
    /// The first leader that was established in each epoch.
    pub leaders: BTreeMap<Epoch, EventSource>,
    /// The first delivery of each zxid, with the CRC-32 of the transaction.
    pub delivered: ZxidMap<(u32, EventSource)>,
    /// The latest delivery was the first of its zxid.
    pub is_first_delivery: bool,
    recoveries: BTreeMap<ServerId, (Incarnation, DiskCondition)>,
}

impl Ensemble {
    /// The condition of the disk at a server's latest recovery.
    pub fn disk_condition(&self, server: ServerId) -> DiskCondition {
        self.recoveries[&server].1
    }

    fn apply(&mut self, by: EventSource, event: &Event) {
        match *event {
            Event::Recovered {
                incarnation,
                mut condition,
                ..
            } => {
                // A new incarnation means that the server has lost data, even if it reports an intact
                // disk: an earlier process may have detected the corruption and died before reporting it.
                let before = self.recoveries.get(&by.server);
                if condition == DiskCondition::Intact
                    && before.is_some_and(|(previous, _)| *previous != incarnation)
                {
                    condition = DiskCondition::EpochsLost;
                }
                self.recoveries.insert(by.server, (incarnation, condition));
            }
            Event::Established { epoch, .. } => _ = self.leaders.entry(epoch).or_insert(by),
            Event::Delivered { zxid, ref payload } => {
                let known = self.delivered.count();
                self.delivered.get_or_insert(zxid, (payload.hash(), by));
                self.is_first_delivery = self.delivered.count() > known;
            }
            _ => {}
        }
    }
}

impl Ensembles {
    /// The ensemble that clients use.
    pub fn main(&self) -> Option<&Ensemble> {
        self.by_id.get(self.lineage.last()?)
    }

    /// The ensemble to which a server's directory belongs.
    pub fn of(&self, server: ServerId) -> Option<&Ensemble> {
        self.by_id.get(&self.id_of(server)?)
    }

    #[inline]
    pub fn id_of(&self, server: ServerId) -> Option<EnsembleId> {
        self.directories.get(server)?.ensemble
    }

    /// True if the server's directory belongs to an ensemble that clients do not use.
    #[inline]
    pub fn is_in_other_ensemble(&self, server: ServerId) -> bool {
        self.id_of(server).is_some_and(|id| self.is_other(id))
    }

    /// True if clients use another ensemble than this one.
    #[inline]
    pub fn is_other(&self, id: EnsembleId) -> bool {
        self.lineage.last().is_some_and(|main| id != *main)
    }

    /// The feature level at which an ensemble started. Without an id, this is the highest such
    /// level, because an empty server may be joining any ensemble.
    pub fn initial_level(&self, id: Option<EnsembleId>) -> FeatureLevel {
        let level = match id {
            Some(id) => self.initial_levels.get(&id),
            None => self.initial_levels.values().max(),
        };
        level.copied().unwrap_or_default()
    }

    /// How many configuration entries servers have created.
    pub fn configuration_count(&self) -> usize {
        self.by_id
            .values()
            .map(|of| of.replicas.configuration_count())
            .sum()
    }

    /// Every ensemble that clients have used.
    fn used(&self) -> impl Iterator<Item = &Ensemble> {
        self.lineage.iter().filter_map(|id| self.by_id.get(id))
    }

    /// The ensemble of the leader with which a server synchronises.
    pub fn id_of_leader(&self, server: ServerId) -> Option<EnsembleId> {
        self.directories.get(server)?.leader_ensemble
    }

    pub fn count(&self) -> usize {
        self.by_id.len()
    }

    /// The number of distinct delivered transactions.
    pub fn commits(&self) -> u64 {
        self.used().map(|ensemble| ensemble.delivered.count()).sum()
    }

    /// How many leaders were established.
    pub fn elections(&self) -> u64 {
        self.used()
            .map(|ensemble| ensemble.leaders.len() as u64)
            .sum()
    }

    /// The events of an empty server that no ensemble has adopted yet.
    pub fn unattributed(&self, server: ServerId) -> &[(EventSource, Event)] {
        self.directories
            .get(server)
            .map_or(&[], |directory| &directory.pending)
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>, exemptions: &mut Exemptions) {
        match seen.fact {
            Fact::Event(event) => {
                if let Event::Recovered { ensemble, .. } = event {
                    self.reopen(seen.server(), *ensemble, exemptions);
                }
                self.attribute(seen.by(), event);
            }
            Fact::Output(_, Output::Event(Event::Configuration(logged))) => {
                let level = match logged.retired.first() {
                    Some(replaced) => self.initial_level(Some(*replaced)),
                    None => logged.level,
                };
                self.initial_levels.entry(logged.ensemble).or_insert(level);
            }
            Fact::Adopted(id, event) => self.apply_to(id, seen.by(), event),
            Fact::Transmitted(_) if !self.is_rolled_back => {
                if let Some(zxid) = acknowledged(&seen.fact)
                    && let Some(ensemble) = self.of_mut(seen.server())
                {
                    ensemble
                        .replicas
                        .apply(seen.server(), &Event::Acked { zxid });
                }
            }
            Fact::StepHandled(step) => {
                if let Some(applied) = step.server.applied_configuration() {
                    self.memberships
                        .entry(applied.ensemble)
                        .or_default()
                        .record(applied);
                }
            }
            Fact::DiskReplaced(server) => {
                *self.directories.or_default(server) = Directory::default();
                for ensemble in self.by_id.values_mut() {
                    ensemble.replicas.forget(server);
                    ensemble.recoveries.remove(&server);
                }
            }
            Fact::MayBootstrap(server, reasons) => _ = self.may_bootstrap.insert(server, reasons),
            Fact::EnsembleReplaced(id) => self.lineage.push(id),
            Fact::RolledBack => self.is_rolled_back = true,
            _ => {}
        }
    }

    fn of_mut(&mut self, server: ServerId) -> Option<&mut Ensemble> {
        self.by_id.get_mut(&self.id_of(server)?)
    }

    /// Records the ensemble that recovery has found in a server's directory.
    fn reopen(&mut self, server: ServerId, found: Option<EnsembleId>, exemptions: &mut Exemptions) {
        let before = self.id_of(server);
        if found != before
            && let Some(left) = self.of_mut(server)
        {
            left.replicas.forget(server);
        }
        *self.directories.or_default(server) = Directory {
            ensemble: found,
            ..Directory::default()
        };
        if let Some(left) = before
            && found.is_none()
        {
            self.end_if_unused(left, exemptions);
        }
    }

    /// True from the establishment of the clients' ensemble, unless it is discarded unused.
    pub(super) fn has_lineage(&self) -> bool {
        !self.lineage.is_empty()
    }

    /// Forgets that clients use this ensemble, so that the servers may bootstrap a new one. This
    /// applies only if the ensemble has lost all its data directories and has committed nothing but
    /// its first configuration.
    fn end_if_unused(&mut self, id: EnsembleId, exemptions: &mut Exemptions) {
        let is_held = self
            .directories
            .values()
            .any(|directory| directory.ensemble == Some(id));
        if self.lineage == [id] && !is_held && self.commits() <= 1 {
            self.lineage.clear();
            exemptions.grant(Exemption::UnusedBootstrap);
        }
    }

    /// Applies an event to its server's ensemble, or buffers it while there is none.
    fn attribute(&mut self, by: EventSource, event: &Event) {
        let leader_ensemble = match event {
            Event::Role(Role::Electing { leader }) => self.id_of(*leader),
            _ => None,
        };
        let directory = self.directories.or_default(by.server);
        match event {
            Event::Role(Role::Electing { .. } | Role::Looking) => {
                directory.leader_ensemble = leader_ensemble
            }
            Event::Configuration(first) => _ = directory.ensemble.get_or_insert(first.ensemble),
            _ => {}
        }
        let Some(id) = directory.ensemble else {
            return directory.pending.push((by, event.clone()));
        };
        if matches!(event, Event::Established { .. }) && self.lineage.is_empty() {
            self.lineage.push(id);
            self.first_leader = Some(by);
        }
        self.apply_to(id, by, event);
    }

    fn apply_to(&mut self, id: EnsembleId, by: EventSource, event: &Event) {
        let directory = self.directories.or_default(by.server);
        directory.ensemble = Some(id);
        directory.pending.clear();
        let ensemble = self.by_id.entry(id).or_default();
        ensemble.apply(by, event);
        if !self.is_rolled_back {
            ensemble.replicas.apply(by.server, event);
        }
    }
}
