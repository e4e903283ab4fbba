//! The log writes of one process that have not yet been seen to be durable.

use crate::model::observation::LogWrite;
use crate::model::views::DiskView;
use crate::scenario::{LOG_PREFIX, UNFINISHED_SUFFIX};
use crate::setup::disk_corruption::Segment;
use gamekeeper_core::base::{Event, Zxid};
use std::collections::BTreeMap;
use std::ops::Range;

/// The log writes of one process.
#[derive(Debug, Default)]
pub struct LogWrites {
    /// File and range of each write that no acknowledgement has covered yet, by its first zxid.
    unacked: BTreeMap<Zxid, (String, Range<u64>)>,
    /// The last zxid in the log.
    last: Zxid,
}

impl LogWrites {
    pub fn wrote(&mut self, write: &LogWrite<'_>) {
        let Some((first, last)) = write.records.zxids() else {
            return;
        };
        // Forget earlier writes of these records, because the server repeats a write if the disk
        // was full.
        self.unacked.split_off(&first);
        // Record the write under the final file name, because a new segment is renamed later.
        let file = write.file.trim_end_matches(UNFINISHED_SUFFIX).to_string();
        let range = write.offset..write.offset + write.data.len() as u64;
        self.unacked.insert(first, (file, range));
        self.last = last;
    }

    pub fn record_event(&mut self, event: &Event, disk: &dyn DiskView) {
        match event {
            // Reread the log. After a restart, what the earlier process wrote may be visible
            // without being durable. After a truncation, some recorded writes no longer exist.
            Event::Recovered { last: zxid, .. } | Event::Truncated { zxid } => {
                self.read(*zxid, disk);
            }
            Event::SnapshotInstalled { zxid, .. } => self.last = self.last.max(*zxid),
            _ => {}
        }
    }

    /// Finds the segment that contains `last`, and tracks its bytes through that record as one
    /// unacknowledged write. Older segments need no tracking, because they were synced before this
    /// segment was created.
    fn read(&mut self, last: Zxid, disk: &dyn DiskView) {
        self.last = last;
        self.unacked.clear();
        for file in disk
            .files()
            .into_iter()
            .rev()
            .map(|(name, _)| name)
            .filter(|name| name.starts_with(LOG_PREFIX) && !name.ends_with(UNFINISHED_SUFFIX))
        {
            let segment = disk.inspect_visible(&file, Segment::read);
            if let Some(end) = segment.and_then(|segment| segment.end_of(last)) {
                self.unacked.insert(Zxid::ZERO, (file, 0..end));
                return;
            }
        }
    }

    /// The last zxid in the log.
    pub fn last(&self) -> Zxid {
        self.last
    }

    /// Returns why the log is not durable up to `zxid`, or `None` if it is.
    pub fn why_not_durable(&mut self, zxid: Zxid, disk: &dyn DiskView) -> Option<String> {
        if zxid > self.last {
            return Some(format!("its log ends at zxid {}", self.last));
        }
        if let Some((file, range)) = self
            .unacked
            .range(..=zxid)
            .map(|(_, write)| write)
            .find(|(file, range)| !disk.is_durable(file, range.clone()))
        {
            return Some(format!("bytes {range:?} of {file} are not durable"));
        }
        self.unacked = self.unacked.split_off(&Zxid(zxid.0 + 1));
        None
    }
}
