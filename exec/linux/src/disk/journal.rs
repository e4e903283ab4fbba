//! Stalls the journal at a change of names, so that syncs which need no commit can overtake it.
//!
//! A stall only delays syncs. It has no say in what is durable, and so adds no state to a model.

use super::{Disk, DiskModel, PendingSync};

#[derive(Clone, Copy)]
pub(super) struct Stall {
    /// The first change that is not committed.
    sequence: u64,
    is_overtaken: bool,
}

/// What has become of the change at which the journal stalled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StalledChange {
    Unsynced,
    /// The change is unsynced, but a later write is durable.
    Overtaken,
}

impl Disk {
    /// Holds back the syncs that would make the latest change of names durable.
    pub fn stall_journal(&self) {
        let stall = self.name_changes.borrow().last().map(|change| Stall {
            sequence: change.stamp.sequence,
            is_overtaken: false,
        });
        self.stall.set(stall);
    }

    /// Ends the stall. Returns `None` if there was none, or if its change can no longer be lost.
    pub fn resume_journal(&self) -> Option<StalledChange> {
        let stall = self.stall.take()?;
        let changes = self.name_changes.borrow();
        let is_unsynced = changes.iter().any(|it| it.stamp.sequence == stall.sequence);
        is_unsynced.then_some(if stall.is_overtaken {
            StalledChange::Overtaken
        } else {
            StalledChange::Unsynced
        })
    }

    /// True if a sync cannot end before the stall does.
    pub(crate) fn awaits_journal(&self, sync: &PendingSync) -> bool {
        let Some(stall) = self.stall.get().filter(|it| it.sequence < sync.sequence) else {
            return false;
        };
        if self.model == DiskModel::Posix && !sync.is_whole_disk {
            let changes = self.name_changes.borrow();
            return changes
                .iter()
                .filter(|it| it.stamp.sequence == stall.sequence)
                .flat_map(|it| &it.edits)
                .any(|it| it.directory.id == sync.inodes[0].id);
        }
        let later = stall.sequence..sync.sequence;
        let mut files = sync.inodes.iter().filter_map(|it| it.contents());
        sync.commits >= stall.sequence
            || files.any(|it| it.durability.needs_commit(&sync.bytes, &later))
    }

    /// Records whether a sync that is about to end overtakes the stalled change.
    pub(super) fn note_overtaking(&self, sync: &PendingSync) {
        if let Some(mut stall) = self.stall.get() {
            let later = stall.sequence..sync.sequence;
            let mut files = sync.inodes.iter().filter_map(|it| it.contents());
            stall.is_overtaken |= files.any(|it| it.durability.has_writes(&sync.bytes, &later));
            self.stall.set(Some(stall));
        }
    }
}
