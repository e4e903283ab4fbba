//! The contents of a regular file, and what remains of them after a power cut.
//!
//! A file consists of its live bytes, which reads return, its durable bytes, and the list of
//! pending changes that leads from the durable bytes to the live ones. The page cache writes each
//! sector as a whole, so after a power cut each sector reflects a prefix of that list. Different
//! sectors may reflect different prefixes.

use super::disk::{PowerCut, Stamp};
use super::sectors::{SECTOR_BYTES, Sectors, split, within};
use gamekeeper_reports::timeline::seconds;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::random::RandomStream;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

const PAGE_BYTES: u64 = 4096;
/// Linux writes a dirty page after 30 s, and checks for such pages every 5 s.
const WRITEBACK_NS: u64 = 35_000_000_000;
const MIRROR: &str = "the simulator has memory for a mapped file";

#[derive(Default)]
pub struct Contents {
    live: Sectors,
    durable: Sectors,
    pending: Vec<Change>,
    /// A real file in memory with the same bytes as `live`, which processes map or execute.
    mirror: Option<Rc<File>>,
    /// Whether the mirror may have changes that are not in `live`.
    is_mapped_writable: bool,
    /// Whether stores through a mapping have been detected since the modification time was last
    /// updated.
    pub(super) is_mtime_stale: bool,
    /// The bytes of the writes in `pending`.
    pending_bytes: u64,
    /// The end of the space that `fallocate` has reserved, which may be beyond the length.
    pub reserved: u64,
}

struct Change {
    stamp: Stamp,
    kind: ChangeKind,
}

enum ChangeKind {
    Write {
        offset: u64,
        data: Vec<u8>,
    },
    Extend {
        len: u64,
    },
    Truncate {
        len: u64,
    },
    /// All earlier changes become durable before any later change of metadata does.
    Flush,
}

impl ChangeKind {
    fn apply(&self, to: &mut Sectors) {
        match self {
            ChangeKind::Write { offset, data } => to.write(*offset, data),
            ChangeKind::Extend { len } | ChangeKind::Truncate { len } => to.resize(*len),
            ChangeKind::Flush => {}
        }
    }

    /// The bytes that the change writes. For a change of length, an empty range at the new end.
    fn range(&self) -> Range<u64> {
        match self {
            ChangeKind::Write { offset, data } => *offset..offset + data.len() as u64,
            ChangeKind::Extend { len } | ChangeKind::Truncate { len } => *len..*len,
            ChangeKind::Flush => 0..0,
        }
    }
}

impl Contents {
    pub fn size(&self) -> u64 {
        self.live.len
    }

    pub(super) fn durable_size(&self) -> u64 {
        self.durable.len
    }

    /// The memory that the data and the unsynced changes use.
    pub fn stored_bytes(&self) -> u64 {
        self.live.stored_bytes() + self.pending_bytes
    }

    /// Reads up to `len` bytes.
    pub fn read(&self, offset: u64, len: u64) -> Vec<u8> {
        let mut bytes = self.live.read(offset, len);
        if let Some(mirror) = self.mirror.as_ref().filter(|_| self.is_mapped_writable) {
            mirror.read_exact_at(&mut bytes, offset).expect(MIRROR);
        }
        bytes
    }

    pub(super) fn write(&mut self, offset: u64, data: Vec<u8>, stamp: Option<Stamp>) {
        if self.is_mapped_writable {
            // This write may cover its first and last sector only in part. Record earlier changes
            // made to those sectors through a memory mapping, because they reach the disk with this
            // write.
            for edge in [offset, offset + data.len() as u64] {
                let offset = edge / SECTOR_BYTES * SECTOR_BYTES;
                let data = self.read(offset, SECTOR_BYTES);
                if data != self.live.read(offset, SECTOR_BYTES) {
                    self.record(ChangeKind::Write { offset, data }, stamp);
                }
            }
        }
        if let Some(mirror) = &self.mirror {
            mirror.write_all_at(&data, offset).expect(MIRROR);
        }
        self.record(ChangeKind::Write { offset, data }, stamp);
    }

    pub(super) fn resize(&mut self, len: u64, stamp: Option<Stamp>) {
        if let Some(mirror) = &self.mirror {
            mirror.set_len(len).expect(MIRROR);
        }
        if len < self.live.len {
            self.reserved = 0;
            self.record(ChangeKind::Truncate { len }, stamp);
        } else if len > self.live.len {
            self.record(ChangeKind::Extend { len }, stamp);
        }
    }

    pub(super) fn flush_before_commit(&mut self, stamp: Option<Stamp>) {
        self.absorb_mapped_writes(|| stamp);
        self.record(ChangeKind::Flush, stamp);
    }

    fn record(&mut self, kind: ChangeKind, stamp: Option<Stamp>) {
        kind.apply(&mut self.live);
        if let Some(stamp) = stamp {
            self.pending_bytes += kind.range().count() as u64;
            self.pending.push(Change { stamp, kind });
        }
    }

    /// Returns a real file whose contents are kept identical to those of this simulated file.
    pub fn mirror(&mut self, is_writable: bool) -> Result<Rc<File>, Errno> {
        self.is_mapped_writable |= is_writable;
        if let Some(mirror) = &self.mirror {
            return Ok(mirror.clone());
        }
        let mirror = Tracer::memory_file()?;
        self.copy_to(&mirror).expect(MIRROR);
        Ok(self.mirror.insert(Rc::new(mirror)).clone())
    }

    /// Writes the contents to an empty real file.
    pub(super) fn copy_to(&self, file: &File) -> io::Result<()> {
        file.set_len(self.live.len)?;
        (self.live.stored()).try_for_each(|(offset, bytes)| file.write_all_at(bytes, offset))?;
        let writes = self.mapped_writes();
        (writes.iter()).try_for_each(|(offset, bytes)| file.write_all_at(bytes, *offset))
    }

    /// Finds the sectors that processes have changed through a mapping.
    fn mapped_writes(&self) -> Vec<(u64, Vec<u8>)> {
        const CHUNK_BYTES: u64 = 1 << 16;
        let Some(mirror) = self.mirror.as_deref().filter(|_| self.is_mapped_writable) else {
            return Vec::new();
        };
        let mut writes = Vec::new();
        let mut offset = 0;
        while let Ok(start) = lseek(mirror, offset as i64, Whence::SeekData) {
            let start = start as u64;
            let old = self.live.read(start, CHUNK_BYTES);
            let new = self.read(start, CHUNK_BYTES);
            for (_, part) in split(start..start + new.len() as u64) {
                let indices = within(&part, start);
                if old[indices.clone()] != new[indices.clone()] {
                    writes.push((part.start, new[indices].to_vec()));
                }
            }
            offset = start + CHUNK_BYTES;
        }
        writes
    }

    /// Turns the changes that were made through mappings into ordinary writes.
    pub(super) fn absorb_mapped_writes(&mut self, stamp: impl Fn() -> Option<Stamp>) {
        for (offset, data) in self.mapped_writes() {
            self.is_mtime_stale = true;
            self.record(ChangeKind::Write { offset, data }, stamp());
        }
    }

    /// Makes the changes up to `sequence` durable.
    pub(super) fn sync(&mut self, sequence: u64) {
        let count = self
            .pending
            .partition_point(|it| it.stamp.sequence <= sequence);
        self.persist(count);
    }

    fn persist(&mut self, count: usize) {
        for change in self.pending.drain(..count) {
            self.pending_bytes -= change.kind.range().count() as u64;
            change.kind.apply(&mut self.durable);
        }
    }

    /// Does what the kernel's periodic writeback does: notices stores through mappings, and writes
    /// the changes that are old enough.
    pub(super) fn write_back(&mut self, true_ns: u64, stamp: impl Fn() -> Stamp) {
        self.absorb_mapped_writes(|| Some(stamp()));
        self.persist(
            self.pending
                .partition_point(|it| it.stamp.true_ns + WRITEBACK_NS <= true_ns),
        );
    }

    /// Flips a bit of a durable byte that is not zero, because zeros are mostly padding. Returns the
    /// byte's offset. Reads see the change unless the byte has been overwritten in the page cache.
    pub(super) fn flip_bit(&mut self, rng: &mut RandomStream) -> Option<u64> {
        let used = || {
            self.durable
                .stored()
                .filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0))
        };
        let (start, bytes) = used().nth(rng.below(used().count().max(1) as u64) as usize)?;
        let candidates = Vec::from_iter(
            (start..)
                .zip(bytes.iter().copied())
                .filter(|(_, byte)| *byte != 0),
        );
        let (offset, old) = rng.pick(&candidates);
        let new = [old ^ 1 << rng.below(8)];
        self.durable.write(offset, &new);
        let is_dirty = self
            .pending
            .iter()
            .any(|it| it.kind.range().contains(&offset));
        if !is_dirty && self.read(offset, 1) == [old] {
            self.live.write(offset, &new);
            if let Some(mirror) = &self.mirror {
                mirror.write_all_at(&new, offset).expect(MIRROR);
            }
        }
        Some(offset)
    }

    /// Simulates a failed sync as Linux handles it: the data remains readable, but is marked as
    /// clean and is never written.
    pub(super) fn drop_dirty_pages(&mut self) {
        self.pending.clear();
        self.pending_bytes = 0;
        self.durable.resize(self.live.len);
    }

    /// Simulates a power cut. Returns a description of the lost changes, if there are any.
    pub(super) fn lose_power(&mut self, cut: &PowerCut, rng: &mut RandomStream) -> Option<String> {
        self.absorb_mapped_writes(|| Some(cut.stamp));
        let metadata = self.choose_metadata_prefix(cut, rng);
        // Changes cannot be reordered across a truncation, which frees the blocks.
        let is_barrier = |change: &Change| {
            matches!(change.kind, ChangeKind::Truncate { .. } | ChangeKind::Flush)
        };
        let is_old = |change: &Change| {
            cut.committed.is_some() && change.stamp.true_ns + WRITEBACK_NS <= cut.stamp.true_ns
        };
        let complete = self.pending[..metadata]
            .iter()
            .rposition(|it| is_barrier(it) || is_old(it));
        let complete = complete.map_or(0, |index| index + 1);
        self.persist(complete);
        let lost = self.persist_some_sectors(metadata - complete, cut, rng);
        let description = self.describe(&lost);
        *self = Contents {
            live: self.durable.clone(),
            durable: self.durable.clone(),
            ..Contents::default()
        };
        description
    }

    /// Chooses how many of the pending changes the file's length reflects.
    fn choose_metadata_prefix(&self, cut: &PowerCut, rng: &mut RandomStream) -> usize {
        let Some(committed) = cut.committed else {
            let most = if cut.is_total { 0 } else { self.pending.len() };
            return biased(rng, 0, most as u64) as usize;
        };
        // The journal has everything up to `committed`, except for increases of the file length
        // whose appended data has not been written yet.
        let most = self
            .pending
            .partition_point(|it| it.stamp.sequence <= committed);
        let is_required = |change: &Change| {
            !matches!(change.kind, ChangeKind::Write { .. })
                || change.stamp.true_ns + WRITEBACK_NS <= cut.stamp.true_ns
        };
        let least = self.pending[..most].iter().rposition(is_required);
        biased(rng, least.map_or(0, |index| index as u64 + 1), most as u64) as usize
    }

    /// Makes some sectors of the pending writes durable. `metadata` is the number of pending
    /// changes, oldest first, that the file's length must reflect. Returns the indices of the
    /// changes that are lost wholly or in part.
    fn persist_some_sectors(
        &mut self,
        mut metadata: usize,
        cut: &PowerCut,
        rng: &mut RandomStream,
    ) -> BTreeSet<usize> {
        let is_truncation = |change: &Change| matches!(change.kind, ChangeKind::Truncate { .. });
        let end = self
            .pending
            .iter()
            .position(is_truncation)
            .unwrap_or(self.pending.len());
        let ranges: Vec<Range<u64>> = self.pending[..end]
            .iter()
            .map(|it| it.kind.range())
            .collect();
        let old_len = self.durable.len;
        let mut len = ranges[..metadata]
            .iter()
            .fold(old_len, |len, range| len.max(range.end));
        // The length may also end at a page boundary within the next write.
        if let Some(next) = ranges.get(metadata).filter(|next| !next.is_empty()) {
            let boundary = rng.range(next.start, next.end) / PAGE_BYTES * PAGE_BYTES;
            if boundary > len.max(next.start) {
                len = boundary;
                metadata = metadata + 1;
            }
        }
        let mut by_sector: BTreeMap<u64, Vec<(usize, Range<u64>)>> = BTreeMap::new();
        for (index, range) in ranges.iter().enumerate() {
            for (number, part) in split(range.clone()) {
                by_sector.entry(number).or_default().push((index, part));
            }
        }
        let beyond_end = (0..end).filter(|index| ranges[*index].end > len);
        let mut lost: BTreeSet<usize> = beyond_end.chain(end..self.pending.len()).collect();
        let is_in_order = cut.is_total || rng.chance(500);
        for (number, writes) in by_sector {
            // ext4 writes appended data before the length that makes it visible (`data=ordered`).
            let is_required = |(index, part): &(usize, Range<u64>)| {
                *index < metadata && (is_in_order || cut.committed.is_some() && part.end > old_len)
            };
            let least = writes.iter().rposition(is_required).map_or(0, |at| at + 1);
            let most = if is_in_order { least } else { writes.len() };
            let (kept, dropped) = writes.split_at(rng.range(least as u64, most as u64) as usize);
            for (index, part) in kept {
                if let ChangeKind::Write { offset, data } = &self.pending[*index].kind {
                    self.durable.write(part.start, &data[within(part, *offset)]);
                }
            }
            lost.extend(dropped.iter().map(|(index, _)| *index));
            // The length can become durable before the data, so a new block may expose stale data.
            let start = number * SECTOR_BYTES;
            if cut.committed.is_none() && kept.is_empty() && start >= old_len && rng.chance(125) {
                let words = (0..SECTOR_BYTES / 8).flat_map(|_| rng.word().to_le_bytes());
                self.durable.write(start, &words.collect::<Vec<u8>>());
            }
        }
        self.durable.resize(len);
        lost
    }

    fn describe(&self, lost: &BTreeSet<usize>) -> Option<String> {
        let lost = lost.iter().map(|index| &self.pending[*index]);
        let lost: Vec<&Change> = lost
            .filter(|it| !matches!(it.kind, ChangeKind::Flush))
            .collect();
        let since = seconds(lost.first()?.stamp.true_ns);
        let ranges = lost.iter().map(|change| change.kind.range());
        let start = ranges.clone().map(|range| range.start).min()?;
        let end = ranges.map(|range| range.end).max()?;
        let count = lost.len();
        let len = self.durable.len;
        let changes = if count == 1 { "change" } else { "changes" };
        Some(format!(
            "{count} {changes} to bytes {start}..{end}, made since {since} s; the length is now {len}"
        ))
    }
}

/// Samples from `low..=high`, preferring both ends.
pub(super) fn biased(rng: &mut RandomStream, low: u64, high: u64) -> u64 {
    let between = rng.range(low, high);
    rng.pick(&[low, low, between, between, between, high])
}
