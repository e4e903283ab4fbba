//! The disk of one server in a [`TestCluster`](super::cluster::TestCluster).

use crate::base::event::DiskCondition;
use crate::base::{Epoch, Incarnation, ServerId, Zxid};
use crate::committed_log::{Entry, Lineage};
use crate::members::Configuration;
use crate::replication::log::{EpochRecord, Recovered};
use crate::replication::zab::Boot;
use crate::replication::zab::status::Origin;
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;

/// An operation on the log that is not durable yet.
#[derive(Clone, Debug)]
pub enum LogOp {
    Append(Entry),
    /// Truncate after this zxid.
    Truncate(Zxid),
    /// A snapshot from the leader replaces everything.
    Install(Vec<Entry>),
}

/// One server's disk: the durable state and the operations in flight.
#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub epochs: Option<EpochRecord>,
    pub snapshot: Vec<Entry>,
    pub log: Vec<Entry>,
    pub ops: VecDeque<LogOp>,
    pub saves: VecDeque<EpochRecord>,
    /// The stored commit index.
    pub committed: Zxid,
    /// Records that were durable are missing.
    pub lacks_records: bool,
    /// The snapshot is an import.
    pub imported: bool,
    /// See [`crate::replication::zab::ZabConfig::origin`].
    pub origin: Option<Origin>,
}

pub fn last_of(entries: &[Entry]) -> Zxid {
    entries.last().map_or(Zxid::ZERO, |entry| entry.zxid)
}

impl Disk {
    pub fn durable_last(&self) -> Zxid {
        last_of(&self.snapshot).max(last_of(&self.log))
    }

    pub fn holds(&self, zxid: Zxid) -> bool {
        zxid <= last_of(&self.snapshot) || self.log.binary_search_by_key(&zxid, |e| e.zxid).is_ok()
    }

    pub fn incarnation(&self) -> Option<Incarnation> {
        self.epochs?.incarnation
    }

    pub fn logged(&self) -> Vec<Entry> {
        let mut disk = self.clone();
        while disk.finish_op().is_some() {}
        disk.snapshot.append(&mut disk.log);
        disk.snapshot
    }

    pub fn finish_op(&mut self) -> Option<LogOp> {
        let op = self.ops.pop_front()?;
        match &op {
            LogOp::Append(entry) => self.log.push(entry.clone()),
            LogOp::Truncate(after) => self.log.retain(|entry| entry.zxid <= *after),
            LogOp::Install(entries) => {
                self.snapshot = entries.clone();
                self.log.clear();
                self.imported = false;
            }
        }
        Some(op)
    }

    /// Recovers as the store does (`log::recovery_plan`).
    pub fn recover(&mut self, id: ServerId, new_incarnation: Incarnation) -> Boot {
        let last = self.durable_last();
        let lacks_epochs = self.epochs.is_none() && !self.imported && last > Zxid::ZERO;
        if std::mem::take(&mut self.lacks_records) || lacks_epochs {
            let record = self.epochs.get_or_insert_default();
            record.incarnation = Some(new_incarnation);
            record.accepted = record.accepted.max(last.epoch());
            record.current = Epoch::ZERO;
        }
        self.committed = self.committed.min(last);
        let found = Recovered {
            epochs: self.epochs.unwrap_or_default(),
            snapshot: Some((last_of(&self.snapshot), Bytes::new())),
            tail: self.log.clone(),
            committed: self.committed,
            condition: DiskCondition::Empty,
            unrepaired: false,
        };
        let mut lineage = lineage_of(&self.snapshot);
        if self.imported {
            lineage.configuration = None;
        }
        Boot::new(id, new_incarnation, found, lineage).expect("configurations parse")
    }
}

/// The last configuration among the entries.
pub fn configuration_of(entries: &[Entry]) -> Option<Arc<Configuration>> {
    entries
        .iter()
        .rev()
        .find_map(|entry| entry.configuration().expect("it parses"))
}

pub fn lineage_of(state: &[Entry]) -> Lineage {
    let mut lineage = Lineage {
        configuration: configuration_of(state),
        ..Lineage::default()
    };
    for pair in state.windows(2) {
        lineage.advance(pair[0].zxid, pair[1].zxid);
    }
    lineage
}
