//! What a server has promised: its epoch record.
//!
//! [`Epochs`] enforces the local part of [invariants](super#invariants) 1 to 3. It sees no clock. Its
//! callers must reject a message that would violate an assertion.

use super::boot::Boot;
use super::history::History;
use super::io::ZabOutput;
use crate::base::{Epoch, Zxid};
use crate::replication::log::{EpochRecord, StoreCommand};

#[derive(Clone, Debug)]
pub struct Epochs {
    /// The record on disk; the default before the first one.
    durable: EpochRecord,
    /// The record being written. The next one waits in `next`, as does that of an unrepaired server.
    writing: Option<EpochRecord>,
    next: Option<EpochRecord>,
    /// The greatest accepted epoch that a learner has reported.
    highest_reported: Epoch,
    is_unrepaired: bool,
}

impl Epochs {
    pub fn new(boot: &Boot) -> Epochs {
        Epochs {
            durable: boot.epochs,
            writing: None,
            next: None,
            highest_reported: Epoch::ZERO,
            is_unrepaired: boot.is_unrepaired,
        }
    }

    /// Begins to store the promise never to follow a leader of an earlier epoch.
    pub fn promise(&mut self, epoch: Epoch, out: &mut Vec<ZabOutput>) {
        let mut record = self.newest();
        // Invariant 2. Two leaders may choose the same epoch. If both got a quorum of promises, they
        // would give the same zxids to different entries.
        assert!(epoch > record.accepted, "an epoch is promised twice");
        record.accepted = epoch;
        self.write(record, out);
    }

    /// Begins to store `epoch` as the current epoch. The history that its leader has inherited ends at
    /// or before `inherited`.
    pub fn make_current(
        &mut self,
        epoch: Epoch,
        inherited: Zxid,
        history: &History,
        out: &mut Vec<ZabOutput>,
    ) {
        // Invariant 3. Positions compare the current epoch first. If it reached the disk before its
        // history, a crash could leave a short log that outranks a complete one (ZOOKEEPER-4643).
        assert!(
            history.durable() >= inherited,
            "an epoch precedes its history"
        );
        self.assert_accepted(epoch);
        let mut record = self.newest();
        record.current = record.current.max(epoch);
        self.write(record, out);
    }

    /// Begins to store a change of the fields other than the two epochs.
    pub fn update(&mut self, change: impl FnOnce(&mut EpochRecord), out: &mut Vec<ZabOutput>) {
        let newest = self.newest();
        let mut record = newest;
        change(&mut record);
        assert_eq!(record.accepted, newest.accepted);
        assert_eq!(record.current, newest.current);
        self.write(record, out);
    }

    /// Writes one record at a time, so that an older one cannot overwrite a promise.
    fn write(&mut self, record: EpochRecord, out: &mut Vec<ZabOutput>) {
        if record != self.newest() {
            self.next = Some(record);
            self.write_next(out);
        }
    }

    /// Begins to write the waiting record, if the disk is free for it.
    pub fn write_next(&mut self, out: &mut Vec<ZabOutput>) {
        if self.writing.is_none()
            && !self.is_unrepaired
            && let Some(record) = self.next.take()
        {
            self.writing = Some(record);
            out.push(StoreCommand::SaveEpochs(record.into()).into());
        }
    }

    /// Records that the disk has confirmed `record`, and returns the previous one. The caller then
    /// calls [`Epochs::write_next`].
    pub fn mark_durable(&mut self, record: EpochRecord) -> EpochRecord {
        let writing = self.writing.take();
        assert_eq!(writing, Some(record), "a record that was not being written");
        // Invariant 1. Only now do `accepted` and `current` change. A promise that was sent earlier
        // could be forgotten in a crash, after which an old leader could commit again (ZOOKEEPER-2307).
        std::mem::replace(&mut self.durable, record)
    }

    /// Asserts invariant 1 before a message that relies on the promise of `epoch`.
    pub fn assert_accepted(&self, epoch: Epoch) {
        assert_eq!(self.accepted(), epoch, "the promise is not durable");
    }

    /// Asserts invariant 1 before a message that relies on the history of `epoch`.
    pub fn assert_current(&self, epoch: Epoch) {
        assert_eq!(self.current(), epoch, "the epoch is not current");
    }

    /// Records the accepted epoch of a learner.
    pub fn record_reported(&mut self, accepted: Epoch) {
        self.highest_reported = self.highest_reported.max(accepted);
    }

    /// The greatest epoch that this server or one of its learners has accepted.
    pub fn highest_known(&self) -> Epoch {
        self.highest_reported.max(self.accepted())
    }

    /// The last epoch whose promise is durable. In Raft: `currentTerm`.
    pub fn accepted(&self) -> Epoch {
        self.durable.accepted
    }

    /// The last epoch whose inherited history has been durable. A later leader may have truncated its
    /// uncommitted part. It ranks a log as the last entry's term does in Raft.
    pub fn current(&self) -> Epoch {
        self.durable.current
    }

    pub fn durable(&self) -> &EpochRecord {
        &self.durable
    }

    /// The record as it will be once all writes are complete. No message may rely on it.
    pub fn newest(&self) -> EpochRecord {
        self.next.or(self.writing).unwrap_or(self.durable)
    }

    pub fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// True if the files are corrupt or unreadable. Such a server writes and promises nothing.
    pub fn is_unrepaired(&self) -> bool {
        self.is_unrepaired
    }
}
