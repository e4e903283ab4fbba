//! What the store has promised to its caller. [`Promises`] sees only commands and events, and
//! outlives the processes.
//!
//! Recovery must return the result of some prefix of the commands, and that prefix must include all
//! that were reported durable. Only damage excuses a loss, and a loss must change the incarnation.

use crate::base::event::DiskCondition;
use crate::base::ids::{Epoch, Incarnation, Zxid};
use crate::committed_log::Entry;
use crate::replication::log::interface::{EpochRecord, LogEvent, Recovered, StoreEvent};
use bytes::Bytes;
use gamekeeper_io::simulated::mix;
use std::collections::VecDeque;

/// A broken promise. Shrinking preserves `promise`, whereas `details` may change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub promise: &'static str,
    pub details: String,
}

pub type Verdict<T = ()> = Result<T, Violation>;

/// Returns a [`Violation`] of the promise, with the values that follow it, unless the condition holds.
#[macro_export]
macro_rules! require {
    ($condition:expr, $promise:literal $(, $value:expr)* $(,)?) => {
        let holds: bool = $condition;
        if !holds {
            let values: &[String] = &[$(format!("{} = {:?}", stringify!($value), $value)),*];
            return Err($crate::replication::log::testing::promises::Violation {
                promise: $promise,
                details: values.join("\n"),
            });
        }
    };
}
pub use require;

/// A state of the log: its last zxid, and a hash of its whole history.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogState {
    pub zxid: Zxid,
    pub hash: u64,
}

impl LogState {
    fn after(self, entry: &Entry) -> LogState {
        let payload = u64::from(crc32fast::hash(&entry.payload));
        LogState {
            zxid: entry.zxid,
            hash: mix(self.hash ^ mix(entry.zxid.0) ^ payload),
        }
    }

    /// A snapshot of this state. Any change to its bytes makes it the snapshot of an unknown state.
    pub fn snapshot(self, padding_bytes: usize) -> Bytes {
        let mut body = vec![b's'; padding_bytes];
        let word = self.hash ^ u64::from(crc32fast::hash(&body));
        body.extend_from_slice(&word.to_le_bytes());
        body.into()
    }

    fn from_snapshot((zxid, body): &(Zxid, Bytes)) -> LogState {
        let (padding, word) = body.split_last_chunk().expect("the snapshot has a hash");
        LogState {
            zxid: *zxid,
            hash: u64::from_le_bytes(*word) ^ u64::from(crc32fast::hash(padding)),
        }
    }

    /// The zxid of the next entry, if the leader of `epoch` proposes it.
    pub fn next_zxid(self, epoch: Epoch) -> Zxid {
        if self.zxid.epoch() >= epoch {
            Zxid(self.zxid.0 + 1)
        } else {
            Zxid::new(epoch, 1)
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Append,
    Truncate,
    Install,
}

/// A command that has not been reported durable.
#[derive(Clone, Copy, Debug)]
struct Pending {
    change: Change,
    result: LogState,
}

/// What the next recovery may lose because of damage. Each variant includes the earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum MayLose {
    #[default]
    Nothing,
    /// A snapshot or a commit index, but no entry.
    Redundancy,
    Entries,
    Epochs,
    /// Without the newest segment, an obsolete one may pass for the log. Recovery must still report the loss.
    NewestSegment,
}

#[derive(Clone, Debug, Default)]
pub struct Promises {
    /// Every state that the log has had.
    known: Vec<LogState>,
    /// The log after all commands, starting at the recovered or installed snapshot.
    log: Vec<LogState>,
    /// The log that remains if the pending installation fails.
    before_install: Option<Vec<LogState>>,
    durable: LogState,
    pending: VecDeque<Pending>,
    epochs: EpochRecord,
    pending_epochs: VecDeque<EpochRecord>,
    /// The zxid of the newest durable snapshot.
    snapshot: Zxid,
    /// The bounds of the commit index on the disk.
    committed_min: Zxid,
    committed_max: Zxid,
    pub may_lose: MayLose,
    /// True if damage has removed a whole file since the last complete recovery.
    pub has_lost_file: bool,
}

impl Promises {
    pub fn log(&self) -> &[LogState] {
        &self.log
    }

    /// The log of the state that the caller holds. An installation replaces that only when it is reported.
    pub fn applied_log(&self) -> &[LogState] {
        self.before_install.as_ref().unwrap_or(&self.log)
    }

    /// The state after all commands.
    pub fn last(&self) -> LogState {
        self.log.last().copied().unwrap_or_default()
    }

    pub fn durable_snapshot(&self) -> Zxid {
        self.snapshot
    }

    pub fn durable_epochs(&self) -> EpochRecord {
        self.epochs
    }

    pub fn last_epochs(&self) -> EpochRecord {
        *self.pending_epochs.back().unwrap_or(&self.epochs)
    }

    pub fn is_installing(&self) -> bool {
        self.before_install.is_some()
    }

    pub fn is_all_durable(&self) -> bool {
        self.pending.is_empty() && self.pending_epochs.is_empty()
    }

    pub fn append(&mut self, entry: &Entry) {
        self.log.push(self.last().after(entry));
        self.submit(Change::Append);
    }

    pub fn truncate(&mut self, after: Zxid) {
        self.log.retain(|state| state.zxid <= after);
        self.submit(Change::Truncate);
    }

    pub fn install(&mut self, state: LogState) {
        self.before_install = Some(std::mem::replace(&mut self.log, vec![state]));
        self.submit(Change::Install);
    }

    fn submit(&mut self, change: Change) {
        let result = self.last();
        self.known.push(result);
        self.pending.push_back(Pending { change, result });
    }

    pub fn save_epochs(&mut self, record: EpochRecord) {
        self.pending_epochs.push_back(record);
    }

    pub fn commit(&mut self, zxid: Zxid) {
        self.committed_max = zxid;
    }

    /// Records that the store has had the time to write its commit index.
    pub fn expect_commit_index(&mut self) {
        self.committed_min = self.committed_max;
    }

    /// Excuses a loss until the next complete recovery.
    pub fn excuse(&mut self, loss: MayLose) {
        self.may_lose = self.may_lose.max(loss);
    }

    /// Checks an event, and records what it promises.
    pub fn observe(&mut self, event: &StoreEvent) -> Verdict {
        match event {
            StoreEvent::Recovered(found) => self.observe_recovery(found)?,
            StoreEvent::Log(event) => self.observe_log(event)?,
            StoreEvent::SnapshotDurable { zxid } => {
                require!(
                    *zxid <= self.durable.zxid,
                    "a snapshot waits for the log",
                    zxid,
                    self.durable
                );
                self.snapshot = *zxid;
            }
            StoreEvent::Corruption(_)
            | StoreEvent::SnapshotFailed { .. }
            | StoreEvent::Failed { .. }
            | StoreEvent::Probe(_) => {}
        }
        Ok(())
    }

    fn observe_log(&mut self, event: &LogEvent) -> Verdict {
        match *event {
            LogEvent::Durable { upto } => {
                // A failed installation may repeat the last report.
                if upto != self.durable.zxid {
                    self.acknowledge(Change::Append, upto)?;
                }
                require!(
                    self.log.contains(&self.durable),
                    "a removed entry is not reported durable",
                    upto
                );
            }
            LogEvent::Truncated { last } => self.acknowledge(Change::Truncate, last)?,
            LogEvent::Installed { zxid } => {
                self.acknowledge(Change::Install, zxid)?;
                self.before_install = None;
                self.snapshot = zxid;
            }
            LogEvent::InstallFailed { .. } => {
                self.log = self.before_install.take().expect("an install is pending");
                let earlier = self
                    .pending
                    .iter()
                    .take_while(|command| command.change != Change::Install);
                self.pending.truncate(earlier.count());
            }
            LogEvent::EpochsDurable(record) => {
                let oldest = self.pending_epochs.pop_front();
                require!(
                    oldest == Some(record),
                    "epoch records are reported in order",
                    record,
                    oldest
                );
                self.epochs = record;
            }
            LogEvent::Full(_) => {}
        }
        Ok(())
    }

    /// Marks a command as durable, along with the appends before it.
    fn acknowledge(&mut self, change: Change, zxid: Zxid) -> Verdict {
        loop {
            let oldest = self.pending.pop_front();
            if let Some(command) =
                oldest.filter(|command| command.change == change && command.result.zxid == zxid)
            {
                self.durable = command.result;
                return Ok(());
            }
            let is_append = oldest.is_some_and(|command| command.change == Change::Append);
            require!(
                is_append,
                "commands are reported in order",
                change,
                zxid,
                oldest
            );
        }
    }

    fn observe_recovery(&mut self, found: &Recovered) -> Verdict {
        let root = found
            .snapshot
            .as_ref()
            .map(LogState::from_snapshot)
            .unwrap_or_default();
        let mut last = root;
        let mut log = vec![root];
        for entry in &found.tail {
            last = last.after(entry);
            log.push(last);
        }
        let is_known = last == LogState::default() || self.known.contains(&last);
        require!(
            is_known || self.may_lose == MayLose::NewestSegment,
            "recovery returns a state that the log once had",
            last
        );
        require!(
            found.committed <= self.committed_max.min(last.zxid),
            "the commit index is a lower bound",
            found.committed
        );
        let is_empty = found.condition == DiskCondition::Empty;
        require!(
            is_empty == found.epochs.incarnation.is_none(),
            "a disk is empty until it has an incarnation"
        );
        let is_saved = found.epochs == self.epochs || self.pending_epochs.contains(&found.epochs);
        let is_intact = is_empty || found.condition == DiskCondition::Intact;
        if is_saved && is_intact && !found.unrepaired {
            self.check_complete(found, root, last)?;
        } else {
            self.check_loss(found, last)?;
        }
        if !found.unrepaired {
            self.known.push(last);
            *self = Promises {
                known: std::mem::take(&mut self.known),
                log,
                durable: last,
                epochs: found.epochs,
                snapshot: root.zxid,
                committed_min: found.committed,
                committed_max: found.committed,
                ..Promises::default()
            };
        }
        Ok(())
    }

    fn check_complete(&self, found: &Recovered, root: LogState, last: LogState) -> Verdict {
        let is_kept =
            last == self.durable || self.pending.iter().any(|command| command.result == last);
        require!(
            is_kept,
            "durable commands survive, or the loss is reported",
            last,
            self.durable
        );
        if self.may_lose == MayLose::Nothing {
            require!(
                root.zxid >= self.snapshot,
                "a durable snapshot survives",
                self.snapshot
            );
            require!(
                found.committed >= self.committed_min,
                "the commit index survives",
                self.committed_min
            );
        }
        Ok(())
    }

    /// Checks a recovery that reports a loss, or that follows an interrupted repair.
    fn check_loss(&self, found: &Recovered, last: LogState) -> Verdict {
        let record = found.epochs;
        // The tests issue incarnations in ascending order.
        let age = |record: EpochRecord| record.incarnation.map(Incarnation::to_wire);
        require!(
            age(record) > age(self.epochs),
            "the epoch record survives, or the incarnation is new",
            record,
            self.epochs
        );
        require!(
            self.may_lose >= MayLose::Entries,
            "only damage causes a loss",
            found.condition
        );
        require!(
            record.has_lost_data && record.current == Epoch::ZERO,
            "the epoch record shows a loss",
            record
        );
        if found.condition != DiskCondition::Intact {
            require!(
                record.accepted >= last.zxid.epoch(),
                "the accepted epoch covers a repaired log",
                record
            );
        }
        if let DiskCondition::Corrupt { mark } = found.condition {
            require!(mark > last.zxid, "a corrupt log ends before its mark", mark);
        }
        let is_origin = |saved: &EpochRecord| {
            record
                == EpochRecord {
                    accepted: record.accepted.max(saved.accepted),
                    current: record.current,
                    incarnation: record.incarnation,
                    has_lost_data: true,
                    ..*saved
                }
        };
        let is_kept = is_origin(&self.epochs) || self.pending_epochs.iter().any(is_origin);
        require!(
            is_kept || self.may_lose >= MayLose::Epochs,
            "a repair keeps the rest of the epoch record",
            record,
            self.epochs
        );
        Ok(())
    }
}
