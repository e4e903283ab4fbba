//! The system calls that have changed a disk, and the fate of each change, for an observer.
//!
//! The log stays empty unless the kernel begins calls in it. Nothing in a run depends on it.

use super::Stamp;
use super::durability::{LostPart, Rule};
use super::{Inode, InodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::rc::{Rc, Weak};

/// What has become of the change that a call has made.
#[derive(Clone, Copy, PartialEq, Eq, Default, strum::Display)]
pub enum Fate {
    /// The change is durable, or the call has made none.
    #[default]
    #[strum(serialize = "")]
    Durable,
    #[strum(serialize = "UNSYNCED")]
    Unsynced,
    #[strum(serialize = "UNSYNCED, kept")]
    Kept,
    #[strum(serialize = "UNSYNCED, TORN")]
    Torn,
    #[strum(serialize = "UNSYNCED, LOST")]
    Lost,
    /// The file has no name after the power cut.
    #[strum(serialize = "UNSYNCED, gone")]
    Gone,
    /// A failed sync has marked the pages as clean.
    #[strum(serialize = "DROPPED")]
    Dropped,
}

#[derive(Clone, Default)]
pub struct LoggedCall {
    pub began_ns: u64,
    /// The process, the call and its arguments.
    pub text: String,
    /// `None` if the call has not returned.
    pub result: Option<String>,
    /// Whether the call has stopped at a crash point.
    pub awaits_kill: bool,
    pub fate: Fate,
    written: Option<Range<u64>>,
    /// Sorted and disjoint.
    lost: Vec<Range<u64>>,
    rules: BTreeSet<Rule>,
    /// Whether this entry stands for stores through a mapping, which are not calls.
    is_store: bool,
}

impl LoggedCall {
    fn lose(&mut self, part: &LostPart) {
        self.rules.insert(part.rule);
        let mut merged = part.bytes.clone();
        let touches =
            |it: &mut Range<u64>| it.start <= part.bytes.end && part.bytes.start <= it.end;
        for other in self.lost.extract_if(.., touches) {
            merged = merged.start.min(other.start)..merged.end.max(other.end);
        }
        let index = self.lost.partition_point(|it| it.start < merged.start);
        self.lost.insert(index, merged);
        self.fate = match &self.written {
            _ if part.rule == Rule::FailedSync => Fate::Dropped,
            Some(written) if self.lost[0] != *written => Fate::Torn,
            _ => Fate::Lost,
        };
    }
}

impl fmt::Display for LoggedCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = match &self.result {
            Some(result) => &format!(" = {result}"),
            None if self.is_store => "",
            None if !self.awaits_kill => " = ? (has not returned)",
            None if self.written.is_some() => " = ? (KILLED during this call)",
            None => " = ? (KILLED before this call)",
        };
        write!(f, "{}{result}", self.text)?;
        if let Some(written) = &self.written {
            write!(f, "; wrote bytes {written:?}")?;
        }
        if !self.lost.is_empty() && (self.written.is_some() || self.is_store) {
            let rules = Vec::from_iter(self.rules.iter().map(Rule::to_string));
            write!(f, "; lost {:?} ({})", self.lost, rules.join(", "))?;
        }
        Ok(())
    }
}

struct Change {
    /// An index into [`CallLog::calls`].
    call: usize,
    /// `None` for a change to a directory.
    file: Option<InodeId>,
}

#[derive(Default)]
pub struct CallLog {
    pub calls: Vec<LoggedCall>,
    /// The index of the call to which the next change belongs.
    pub current: Option<usize>,
    /// The changes since the last power cut, by their numbers.
    changes: BTreeMap<u64, Change>,
    /// The files that have lost a name since then, which a power cut may restore.
    unlinked: Vec<Weak<Inode>>,
}

impl CallLog {
    /// Adds a call, and returns its index.
    pub fn begin(&mut self, began_ns: u64, text: String) -> usize {
        self.calls.push(LoggedCall {
            began_ns,
            text,
            ..LoggedCall::default()
        });
        self.calls.len() - 1
    }

    pub(super) fn record_change(&mut self, stamp: Stamp, file: Option<InodeId>) {
        if let Some(call) = self.current {
            self.changes.insert(stamp.sequence, Change { call, file });
        }
    }

    pub(super) fn record_write(&mut self, bytes: Range<u64>) {
        if let Some(call) = self.current {
            self.calls[call].written = Some(bytes);
        }
    }

    pub(super) fn record_unlink(&mut self, inode: &Rc<Inode>) {
        if self.current.is_some() {
            self.unlinked.push(Rc::downgrade(inode));
        }
    }

    pub(super) fn unlinked(&self) -> impl Iterator<Item = Rc<Inode>> {
        self.unlinked.iter().filter_map(Weak::upgrade)
    }

    /// Marks the changes with these numbers as unsynced, and the others as durable.
    pub(super) fn mark_unsynced(&mut self, unsynced: &BTreeSet<u64>) {
        for call in self.calls.iter_mut().filter(|it| it.fate == Fate::Unsynced) {
            call.fate = Fate::Durable;
        }
        for change in unsynced.iter().filter_map(|it| self.changes.get(it)) {
            self.calls[change.call].fate = Fate::Unsynced;
        }
    }

    pub(super) fn lose_name(&mut self, stamp: Stamp) {
        if let Some(change) = self.changes.get(&stamp.sequence) {
            self.calls[change.call].fate = Fate::Lost;
        }
    }

    pub(super) fn lose_data(&mut self, parts: &[LostPart]) {
        for part in parts {
            if let Some(change) = self.changes.get(&part.stamp.sequence) {
                self.calls[change.call].lose(part);
            }
        }
    }

    /// Adds an entry for those losses of a file that were stored through a mapping.
    pub(super) fn lose_stores(&mut self, true_ns: u64, path: &Path, parts: &[LostPart]) {
        let mut stores = parts
            .iter()
            .filter(|it| it.stamp.is_between_changes())
            .peekable();
        if !self.calls.is_empty() && stores.peek().is_some() {
            let index = self.begin(
                true_ns,
                format!("earlier stores through a mapping of {path:?}"),
            );
            self.calls[index].is_store = true;
            stores.for_each(|part| self.calls[index].lose(part));
        }
    }

    /// Settles the unsynced changes that a power cut has not lost. `named` are the inodes after it.
    pub(super) fn end_power_cut(&mut self, named: &BTreeSet<InodeId>) {
        self.current = None;
        self.unlinked.clear();
        for change in std::mem::take(&mut self.changes).into_values() {
            let call = &mut self.calls[change.call];
            if call.fate == Fate::Unsynced {
                let exists = change.file.is_none_or(|file| named.contains(&file));
                call.fate = if exists { Fate::Kept } else { Fate::Gone };
            }
        }
    }
}
