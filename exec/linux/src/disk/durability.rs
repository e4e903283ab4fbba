//! What the disk holds of one file, and what else it may hold after a power cut.
//!
//! Data and metadata reach the disk independently. The kernel writes any dirty page at any time.
//! The length and the allocation of blocks go through the journal, which holds all changes up to
//! its last commit. Each rule that loses data has a name, under which the reference's table of
//! disk rules gives its source. `differential.rs` compares the result with real file systems.

use super::choices::{Choices, Position};
use super::sectors::{PAGE_BYTES, SECTOR_BYTES, Sectors, split, split_pages, within};
use super::states::{Part, Unsynced};
use super::{COMMIT_INTERVAL_NS, DiskModel, Stamp};
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_reports::rundir::counted;
use gamekeeper_reports::timeline::seconds;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// Linux writes a dirty page after 30 s (`vm.dirty_expire_centisecs`), and looks for such pages
/// every 5 s. A new block is then visible after the next commit.
const WRITE_BACK_NS: u64 = 35 * NS_PER_S + COMMIT_INTERVAL_NS;
/// A write-back that has begun is committed after this time.
const FLUSH_NS: u64 = NS_PER_S + COMMIT_INTERVAL_NS;
/// The modification time has the resolution of the kernel's tick, at worst that of `HZ=100`.
const TICK_NS: u64 = 10 * NS_PER_MS;
/// The kernel writes whole folios, of up to this many pages.
const FOLIO_PAGES_MAX: usize = 512;
/// The range of every byte of a file.
pub const WHOLE_FILE: Range<u64> = 0..u64::MAX;

/// The part of a write that is in one page.
struct PageWrite {
    stamp: Stamp,
    offset: u64,
    data: Vec<u8>,
    /// False for stores through a mapping, whose order is unknown.
    is_system_call: bool,
}

impl PageWrite {
    fn range(&self) -> Range<u64> {
        self.offset..self.offset + self.data.len() as u64
    }

    fn position(&self) -> Position {
        Position {
            sequence: self.stamp.sequence,
            end: self.range().end,
        }
    }
}

/// A length that a system call has put into the journal.
#[derive(Clone, Copy)]
struct Resize {
    stamp: Stamp,
    len: u64,
    kind: ResizeKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ResizeKind {
    Truncation,
    Extension,
    /// The start of a write-back of the whole file, which allocates its blocks.
    Flush,
}

#[derive(Default)]
pub(super) struct Durability {
    /// The bytes and the length that every power cut keeps, unless later changes replace them.
    pub(super) durable: Sectors,
    /// The pages that durably have a written block. Holes and preallocated blocks read as zeros.
    pub(super) written: BTreeSet<u64>,
    /// The unsynced writes to each page, oldest first. No list is empty.
    dirty: BTreeMap<u64, VecDeque<PageWrite>>,
    dirty_bytes: u64,
    resizes: VecDeque<Resize>,
    /// The lengths that a write-back may put into the journal, in the order of their changes.
    lengths: VecDeque<Position>,
    /// The latest flush that is committed, but whose data may not have been written.
    flush: Option<Stamp>,
    /// The change that has created the file.
    created: u64,
    /// The latest change to the inode that only `fsync` commits: of its names or its times.
    pub(super) inode_changed: u64,
    /// The time of the latest write.
    modified_ns: u64,
    /// The write that has begun the current period of one tick.
    tick: Stamp,
    /// The stores through mappings that have not been noticed yet follow this change.
    pub(super) scanned: u64,
}

impl Durability {
    /// The memory that the unsynced changes use.
    pub(super) fn pending_bytes(&self) -> u64 {
        self.dirty_bytes + (self.lengths.len() * size_of::<Position>()) as u64
    }

    /// Records that the file was created, or has gained or lost a name.
    pub(super) fn relink(&mut self, stamp: Stamp) {
        if self.created == 0 {
            self.created = stamp.sequence;
        }
        self.inode_changed = stamp.sequence;
    }

    /// Records a write to a file that has had `old_len` bytes.
    pub(super) fn write(&mut self, stamp: Stamp, offset: u64, data: &[u8], old_len: u64) {
        self.update_time(stamp);
        let end = offset + data.len() as u64;
        // Rule `short-append`: `mpage_map_and_submit_extent` raises the length on the disk only to
        // the end of the pages that it writes.
        for (_, hole) in
            split_pages(old_len..offset / PAGE_BYTES * PAGE_BYTES).take(FOLIO_PAGES_MAX)
        {
            self.allow_length(stamp, hole.end);
        }
        for (_, part) in split_pages(offset..end) {
            // Direct I/O ends at a sector.
            if part.end > old_len || part.end.is_multiple_of(SECTOR_BYTES) {
                self.allow_length(stamp, part.end);
            }
            self.add(PageWrite {
                stamp,
                offset: part.start,
                data: data[within(&part, offset)].to_vec(),
                is_system_call: true,
            });
        }
    }

    /// Rule `inode-sync`: `file_update_time` changes the inode only once per tick.
    fn update_time(&mut self, stamp: Stamp) {
        if stamp.true_ns >= self.tick.true_ns + TICK_NS {
            // Some write since the start of the period has changed the inode. After a pause, this one has.
            let follows_pause = stamp.true_ns >= self.modified_ns + TICK_NS;
            let change = if follows_pause { stamp } else { self.tick };
            self.inode_changed = self.inode_changed.max(change.sequence);
            self.tick = stamp;
        }
        self.modified_ns = stamp.true_ns;
    }

    /// Records that a mapping may have stored zeros to these bytes. That is invisible, but gives them
    /// blocks, so a later sync of them needs no commit.
    pub(super) fn touch(&mut self, bytes: Range<u64>) {
        let pages = split_pages(bytes).map(|(page, _)| page);
        self.written
            .extend(pages.filter(|page| !self.dirty.contains_key(page)));
    }

    /// Records stores to one sector through a mapping, which have been noticed at `true_ns`.
    pub(super) fn store(&mut self, true_ns: u64, offset: u64, data: Vec<u8>) {
        // The time of the stores is unknown. The earliest possible one allows the most states.
        let previous = self
            .dirty
            .get(&(offset / PAGE_BYTES))
            .and_then(VecDeque::back);
        let stamp = Stamp::after(
            previous.map_or(0, |it| it.stamp.sequence).max(self.scanned),
            true_ns,
        );
        self.add(PageWrite {
            stamp,
            offset,
            data,
            is_system_call: false,
        });
    }

    fn add(&mut self, write: PageWrite) {
        self.dirty_bytes += write.data.len() as u64;
        self.dirty
            .entry(write.offset / PAGE_BYTES)
            .or_default()
            .push_back(write);
    }

    /// Records that the length on the disk may rise to `end` from now on.
    pub(super) fn allow_length(&mut self, stamp: Stamp, end: u64) {
        self.lengths.push_back(Position {
            sequence: stamp.sequence,
            end,
        });
    }

    pub(super) fn resize(&mut self, stamp: Stamp, old_len: u64, len: u64) {
        let kind = if len < old_len {
            ResizeKind::Truncation
        } else {
            ResizeKind::Extension
        };
        self.resizes.push_back(Resize { stamp, len, kind });
        // Rule `zeroed-tail`: `ext4_block_truncate_page` clears the rest of the last block in place,
        // and that write may precede the commit.
        let tail = len
            .next_multiple_of(PAGE_BYTES)
            .min(old_len)
            .saturating_sub(len);
        if tail > 0 {
            self.add(PageWrite {
                stamp,
                offset: len,
                data: vec![0; tail as usize],
                is_system_call: true,
            });
        }
    }

    /// Records the start of a write-back of the whole file, which has `len` bytes.
    pub(super) fn flush(&mut self, stamp: Stamp, len: u64) {
        self.resizes.push_back(Resize {
            stamp,
            len,
            kind: ResizeKind::Flush,
        });
    }

    /// Returns the numbers of the changes that are not durable, if the journal holds `committed`.
    pub(super) fn unsynced(&self, committed: u64) -> BTreeSet<u64> {
        let writes = self.dirty.values().flatten();
        let mut unsynced = BTreeSet::from_iter(writes.map(|it| it.stamp.sequence));
        for sequence in self.resizes.iter().map(|it| it.stamp.sequence) {
            if sequence > committed {
                unsynced.insert(sequence);
            } else {
                // A truncation also counts as a write, which clears the rest of its last block.
                unsynced.remove(&sequence);
            }
        }
        unsynced
    }

    /// The unsynced writes to each page that overlaps `bytes`.
    fn dirty_within(&self, bytes: &Range<u64>) -> impl Iterator<Item = &VecDeque<PageWrite>> {
        let pages = bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES);
        self.dirty.range(pages).map(|(_, writes)| writes)
    }

    /// True if a sync of `bytes` would write one of these changes.
    pub(super) fn has_writes(&self, bytes: &Range<u64>, changes: &Range<u64>) -> bool {
        let mut writes = self.dirty_within(bytes).flatten();
        writes.any(|it| changes.contains(&it.stamp.sequence))
    }

    /// Predicts whether [`Self::sync`] of `bytes` needs the journal to commit one of these changes.
    pub(super) fn needs_commit(&self, bytes: &Range<u64>, changes: &Range<u64>) -> bool {
        let is_among = |stamp: Stamp| changes.contains(&stamp.sequence);
        let resizes = |it: &Resize| it.kind != ResizeKind::Flush && is_among(it.stamp);
        let grows = |it: &PageWrite| it.range().end > self.durable.len && is_among(it.stamp);
        let allocates = |it: &PageWrite| {
            !self.written.contains(&(it.offset / PAGE_BYTES)) && is_among(it.stamp)
        };
        changes.contains(&self.created)
            || self.resizes.iter().any(resizes)
            || self
                .dirty_within(bytes)
                .any(|writes| allocates(&writes[0]) || writes.iter().any(grows))
    }

    pub(super) fn is_dirty(&self, offset: u64) -> bool {
        self.dirty
            .get(&(offset / PAGE_BYTES))
            .into_iter()
            .flatten()
            .any(|write| write.range().contains(&offset))
    }

    pub(super) fn add_unsynced(&self, total: &mut Unsynced) {
        let is_overwrite = |(page, writes): (&u64, &VecDeque<PageWrite>)| {
            self.written.contains(page) && writes[0].offset < self.durable.len
        };
        let growth = self.lengths.iter().filter(|it| it.end > self.durable.len);
        total.names += self.resizes.len() as u32;
        total.pages += self.dirty.len() as u32;
        total.lengths += growth.count() as u32;
        total.has_overwrites |= self.dirty.iter().any(is_overwrite);
    }

    /// Returns each dirty page with its latest write.
    pub(super) fn dirty_pages(&self) -> impl Iterator<Item = Part> {
        self.dirty.iter().map(|(page, writes)| Part {
            sequence: writes.back().map_or(0, |it| it.stamp.sequence),
            bytes: page * PAGE_BYTES..(page + 1) * PAGE_BYTES,
        })
    }

    /// Whether the sectors of the page at `offset` reach the disk independently.
    pub(super) fn can_tear(&self, model: DiskModel, offset: u64) -> bool {
        model == DiskModel::Posix || self.written.contains(&(offset / PAGE_BYTES))
    }

    /// Returns the tails that a file of `len` bytes can lose, starting with the shortest.
    pub(super) fn tails(&self, len: u64) -> Vec<Part> {
        let resize = self.resizes.back();
        let mut kept = resize.map_or(self.durable.len, |it| it.len);
        let resized = resize.map_or(0, |it| it.stamp.sequence);
        let mut tails = Vec::new();
        for length in &self.lengths {
            if length.sequence > resized && length.end > kept {
                tails.push(Part {
                    sequence: length.sequence,
                    bytes: kept..len,
                });
                kept = length.end;
            }
        }
        tails.reverse();
        tails
    }

    /// Removes the writes up to `sequence` from the pages that overlap `bytes`.
    fn take_writes(&mut self, bytes: Range<u64>, sequence: u64) -> Vec<PageWrite> {
        self.take_writes_except(bytes, sequence, &BTreeSet::new())
    }

    /// Like [`Self::take_writes`], but leaves an `omitted` write unless a later one to its page is taken.
    fn take_writes_except(
        &mut self,
        bytes: Range<u64>,
        sequence: u64,
        omitted: &BTreeSet<u64>,
    ) -> Vec<PageWrite> {
        let mut taken = Vec::new();
        let pages = bytes.start / PAGE_BYTES..bytes.end.div_ceil(PAGE_BYTES);
        let emptied = self.dirty.extract_if(pages, |_, writes| {
            let mut count = writes.partition_point(|it| it.stamp.sequence <= sequence);
            while count > 0 && omitted.contains(&writes[count - 1].stamp.sequence) {
                count -= 1;
            }
            taken.extend(writes.drain(..count));
            writes.is_empty()
        });
        emptied.for_each(drop);
        self.dirty_bytes -= taken.iter().map(|it| it.data.len() as u64).sum::<u64>();
        taken
    }

    fn put_back(&mut self, write: PageWrite) {
        self.dirty_bytes += write.data.len() as u64;
        self.dirty
            .entry(write.offset / PAGE_BYTES)
            .or_default()
            .push_front(write);
    }

    /// Applies the resizes up to `sequence`. Returns the last one that has certainly changed the
    /// inode, or 0.
    fn commit(&mut self, sequence: u64) -> u64 {
        let mut changed = 0;
        while let Some(resize) = self
            .resizes
            .pop_front_if(|it| it.stamp.sequence <= sequence)
        {
            let earlier = self
                .lengths
                .partition_point(|it| it.sequence <= resize.stamp.sequence);
            self.lengths.drain(..earlier);
            self.durable.resize(resize.len);
            if resize.kind == ResizeKind::Flush {
                self.flush = Some(resize.stamp);
            } else {
                changed = resize.stamp.sequence;
            }
            if resize.kind == ResizeKind::Truncation {
                self.free_blocks(resize);
            }
        }
        changed
    }

    /// Forgets the data that a committed truncation has removed.
    fn free_blocks(&mut self, Resize { stamp, len, .. }: Resize) {
        self.written.split_off(&len.div_ceil(PAGE_BYTES));
        let writes = self.take_writes(len..u64::MAX, stamp.sequence);
        for mut write in writes.into_iter().rev().filter(|it| it.offset < len) {
            write.data.truncate((len - write.offset) as usize);
            self.put_back(write);
        }
    }

    /// Makes the pages that overlap `bytes` durable as they were at `sequence` (rule `range-sync`:
    /// `vfs_fsync_range`). Returns the change up to which the journal must be committed for that
    /// (rule `inode-sync`: `i_datasync_tid` in `ext4_fsync_journal`).
    pub(super) fn sync(&mut self, bytes: Range<u64>, sequence: u64) -> u64 {
        self.sync_except(bytes, sequence, &BTreeSet::new())
    }

    /// Like [`Self::sync`], without the writes whose numbers are `omitted`. Rule `write-in-flight`: a
    /// flush of the disk's cache covers only the writes that have completed.
    pub(super) fn sync_except(
        &mut self,
        bytes: Range<u64>,
        sequence: u64,
        omitted: &BTreeSet<u64>,
    ) -> u64 {
        let mut needed = self.commit(sequence).max(self.created);
        let old_len = self.durable.len;
        for write in self.take_writes_except(bytes, sequence, omitted) {
            if self.written.insert(write.offset / PAGE_BYTES) {
                needed = needed.max(write.stamp.sequence);
            }
            self.durable.write(write.offset, &write.data);
        }
        let len = self.durable.len;
        if len > old_len
            && let Some(growth) = self.lengths.iter().find(|it| it.end >= len)
        {
            needed = needed.max(growth.sequence);
        }
        self.lengths
            .retain(|it| it.sequence > sequence || it.end > len);
        needed
    }

    /// Rule `failed-sync`: the pages remain readable, but are marked as clean and never written.
    /// Returns the writes that are dropped.
    pub(super) fn fail_sync(&mut self, bytes: Range<u64>, sequence: u64) -> Vec<LostPart> {
        let mut dropped = Losses::default();
        self.commit(sequence);
        for write in self.take_writes(bytes, sequence).into_iter().rev() {
            self.durable.resize(self.durable.len.max(write.range().end));
            // Storing the same bytes again would dirty the page unnoticed, so assume that it happens.
            if write.is_system_call {
                dropped.add(Rule::FailedSync, write.stamp, write.range());
            } else {
                self.put_back(write);
            }
        }
        dropped.parts
    }

    /// Makes durable what Linux has written on its own by `true_ns`.
    pub(super) fn write_back(&mut self, true_ns: u64) {
        let is_older = |stamp: &Stamp, age_ns| stamp.true_ns + age_ns <= true_ns;
        let committed = self
            .resizes
            .iter()
            .rfind(|it| is_older(&it.stamp, FLUSH_NS));
        self.commit(committed.map_or(0, |it| it.stamp.sequence));
        let flushed = self.flush.take_if(|stamp| is_older(stamp, FLUSH_NS));
        let old = self
            .dirty
            .values()
            .flatten()
            .map(|it| it.stamp)
            .filter(|stamp| is_older(stamp, WRITE_BACK_NS))
            .chain(flushed);
        if let Some(sequence) = old.map(|stamp| stamp.sequence).max() {
            self.sync(WHOLE_FILE, sequence);
        }
    }

    /// The first and the last change that may alter the length on the disk, if there is one.
    pub(super) fn length_changes(&self) -> Option<(u64, u64)> {
        let all = self
            .resizes
            .iter()
            .map(|it| it.stamp.sequence)
            .chain(self.lengths.iter().map(|it| it.sequence));
        all.clone().min().zip(all.max())
    }

    /// Simulates a power cut that keeps the metadata up to the change `committed`.
    pub(super) fn lose_power(
        &mut self,
        model: DiskModel,
        committed: u64,
        choices: &mut dyn Choices,
    ) -> Losses {
        self.commit(committed);
        // Rule `unwritten-block` also applies to `auto_da_alloc`, which does not wait for the data.
        if let Some(flush) = self.flush.take()
            && !self.dirty.is_empty()
            && choices.ends_write_back()
        {
            self.sync(WHOLE_FILE, flush.sequence);
        }
        let mut positions = Vec::from_iter(self.dirty.values().flatten().map(PageWrite::position));
        positions.sort_unstable();
        choices.begin_file(&positions);
        let old_len = self.durable.len;
        let len = self.choose_length(committed, choices);
        self.durable.resize(len);
        let mut losses = Losses::default();
        for resize in self
            .resizes
            .iter()
            .filter(|it| it.kind != ResizeKind::Flush)
        {
            losses.add(
                Rule::UncommittedResize,
                resize.stamp,
                resize.len..resize.len,
            );
        }
        for (page, writes) in std::mem::take(&mut self.dirty) {
            let writes = Vec::from(writes);
            let mut open = self.reachable_writes(page, &writes, len, &mut losses);
            let Some(first) = open.first() else {
                continue;
            };
            if model == DiskModel::Posix {
                self.expose_stale_sectors(open, old_len, choices);
            } else if !self.written.contains(&page) {
                // Rule `unwritten-block`: with `dioread_nolock`, a new block reads as zeros until
                // the journal records that all of it has been written (`ext4_end_io_end`).
                choices.announce_offset(page * PAGE_BYTES);
                if first.stamp.sequence > committed || choices.kept_writes(&[first.position()]) == 0
                {
                    losses.add_writes(Rule::UnwrittenBlock, open);
                    continue;
                }
                if first.is_system_call {
                    self.durable.write(first.offset, &first.data);
                    open = &open[1..];
                }
            }
            self.written.insert(page);
            self.tear_page(open, len, choices, &mut losses);
        }
        self.durable.resize(len);
        self.resizes.clear();
        self.lengths.clear();
        self.dirty_bytes = 0;
        losses
    }

    fn choose_length(&self, committed: u64, choices: &mut dyn Choices) -> u64 {
        let mut lengths = Vec::from(self.lengths.clone());
        lengths.retain(|it| it.sequence <= committed && it.end > self.durable.len);
        lengths.sort_by_key(|it| it.end);
        lengths.dedup_by_key(|it| it.end);
        let kept = &lengths[..choices.kept_lengths(&lengths)];
        kept.last().map_or(self.durable.len, |it| it.end)
    }

    /// Returns the writes to a page that may be visible in a file of `len` bytes.
    fn reachable_writes<'a>(
        &self,
        page: u64,
        writes: &'a [PageWrite],
        len: u64,
        losses: &mut Losses,
    ) -> &'a [PageWrite] {
        let start = page * PAGE_BYTES;
        // After a truncation that is lost, writes have gone to a block that the file does not have.
        let freed = self
            .resizes
            .iter()
            .find(|it| it.kind == ResizeKind::Truncation && it.len <= start);
        let freed = freed.map_or(u64::MAX, |it| it.stamp.sequence);
        let (before, after) =
            writes.split_at(writes.partition_point(|it| it.stamp.sequence < freed));
        losses.add_writes(Rule::UncommittedResize, after);
        for write in before.iter().filter(|it| it.range().end > len) {
            losses.add(
                Rule::ShortAppend,
                write.stamp,
                write.offset.max(len)..write.range().end,
            );
        }
        if start < len { before } else { &[] }
    }

    /// Rule `stale-block`: without ordering, the length can cover a block's former contents.
    fn expose_stale_sectors(
        &mut self,
        writes: &[PageWrite],
        old_len: u64,
        choices: &mut dyn Choices,
    ) {
        for write in writes {
            for (sector, part) in split(write.range()) {
                if sector * SECTOR_BYTES >= old_len
                    && let Some(stale) = choices.stale_sector()
                {
                    self.durable
                        .write(part.start, &stale[within(&part, sector * SECTOR_BYTES)]);
                }
            }
        }
    }

    /// Rule `lost-sector`: each sector keeps a prefix of its writes, whatever the others keep.
    fn tear_page(
        &mut self,
        writes: &[PageWrite],
        len: u64,
        choices: &mut dyn Choices,
        losses: &mut Losses,
    ) {
        let mut by_sector: BTreeMap<u64, Vec<(&PageWrite, Range<u64>)>> = BTreeMap::new();
        for write in writes {
            for (sector, part) in split(write.offset..write.range().end.min(len)) {
                by_sector.entry(sector).or_default().push((write, part));
            }
        }
        for (sector, mut parts) in by_sector {
            // A write that leaves the sector as it is cannot be lost.
            let start = sector * SECTOR_BYTES;
            let mut bytes = self.durable.read(start, SECTOR_BYTES);
            parts.retain(|(write, part)| {
                let old = &mut bytes[within(part, start)];
                let new = &write.data[within(part, write.offset)];
                let differs = old != new;
                old.copy_from_slice(new);
                differs
            });
            let positions = Vec::from_iter(parts.iter().map(|(write, _)| write.position()));
            choices.announce_offset(start);
            let (kept, lost) = parts.split_at(choices.kept_writes(&positions));
            for (write, part) in kept {
                self.durable
                    .write(part.start, &write.data[within(part, write.offset)]);
            }
            for (write, part) in lost {
                losses.add(Rule::LostSector, write.stamp, part.clone());
            }
        }
    }
}

/// The rule by which a change to a file is lost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
#[strum(serialize_all = "kebab-case")]
pub(super) enum Rule {
    LostSector,
    UnwrittenBlock,
    ShortAppend,
    UncommittedResize,
    FailedSync,
}

/// A part of a change that does not reach the disk.
pub(super) struct LostPart {
    pub(super) rule: Rule,
    pub(super) stamp: Stamp,
    pub(super) bytes: Range<u64>,
}

/// What a file loses.
#[derive(Default)]
pub(super) struct Losses {
    pub(super) parts: Vec<LostPart>,
}

impl Losses {
    fn add(&mut self, rule: Rule, stamp: Stamp, bytes: Range<u64>) {
        self.parts.push(LostPart { rule, stamp, bytes });
    }

    fn add_writes(&mut self, rule: Rule, writes: &[PageWrite]) {
        for write in writes {
            self.add(rule, write.stamp, write.range());
        }
    }

    /// Sums up the losses of a file that now has `len` bytes, if there are any.
    pub(super) fn describe(&self, len: u64) -> Option<String> {
        let parts = || self.parts.iter();
        let bytes =
            parts().map(|it| it.bytes.start).min()?..parts().map(|it| it.bytes.end).max()?;
        let times = BTreeMap::from_iter(parts().map(|it| (it.stamp.sequence, it.stamp.true_ns)));
        let since = seconds(*times.values().min()?);
        let changes = counted(times.len() as u64, "change");
        let rules = BTreeSet::from_iter(parts().map(|it| it.rule));
        let rules = Vec::from_iter(rules.iter().map(Rule::to_string)).join(", ");
        Some(format!(
            "{changes} to bytes {bytes:?}, made since {since} s; the length is now {len} ({rules})"
        ))
    }
}
