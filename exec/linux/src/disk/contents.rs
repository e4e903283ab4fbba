//! The contents of a regular file, as system calls and mappings see them.
//!
//! A change has a [`Stamp`] if the file is on the disk, and is then passed on to its [`Durability`].

use super::Stamp;
use super::durability::{Durability, WHOLE_FILE};
use super::lower::LowerData;
use super::sectors::{PAGE_BYTES, Sectors, split, within};
use super::states::Part;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::random::RandomStream;
use nix::errno::Errno;
use nix::unistd::{Whence, lseek};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

const MIRROR: &str = "the simulator has memory for a mapped file";

#[derive(Default)]
pub struct Contents {
    pub(super) live: Sectors,
    /// Replaces `live` until the file is copied up.
    pub(super) lower: Option<LowerData>,
    pub(super) durability: Durability,
    /// A real file in memory with the same bytes as `live`, which processes map or execute.
    mirror: Option<Rc<File>>,
    /// Whether the mirror may have changes that are not in `live`.
    pub(super) is_mapped_writable: bool,
    /// Whether a machine other than the disk's may store to the mirror. A power cut then loses
    /// nothing of the file, because the stores of two machines cannot be told apart.
    pub(super) has_remote_mapping: bool,
    /// Whether stores through a mapping have been detected since the modification time was last
    /// updated.
    pub(super) is_mtime_stale: bool,
    /// The end of the space that `fallocate` has reserved, which may be beyond the length.
    pub reserved: u64,
    pub(super) failed_syncs: u64,
}

impl Contents {
    pub fn size(&self) -> u64 {
        self.lower.as_ref().map_or(self.live.len, |it| it.len)
    }

    pub(super) fn durable_size(&self) -> u64 {
        self.durability.durable.len
    }

    /// The memory that the data and the unsynced changes use.
    pub fn stored_bytes(&self) -> u64 {
        self.live.stored_bytes() + self.durability.pending_bytes()
    }

    /// Reads up to `len` bytes.
    pub fn read(&self, offset: u64, len: u64) -> Vec<u8> {
        let Some(mirror) = self.mirror.as_ref().filter(|_| self.is_mapped_writable) else {
            return self.live.read(offset, len);
        };
        let mut bytes = vec![0; len.min(self.live.len.saturating_sub(offset)) as usize];
        mirror.read_exact_at(&mut bytes, offset).expect(MIRROR);
        bytes
    }

    pub(super) fn write(&mut self, offset: u64, data: &[u8], stamp: Option<Stamp>) {
        // Earlier stores to the same pages reach the disk no later than this write.
        let end = offset + data.len() as u64;
        self.absorb_stores(
            offset / PAGE_BYTES * PAGE_BYTES..end.next_multiple_of(PAGE_BYTES),
            stamp,
        );
        if let Some(mirror) = &self.mirror {
            mirror.write_all_at(data, offset).expect(MIRROR);
        }
        if let Some(stamp) = stamp {
            self.durability.write(stamp, offset, data, self.live.len);
        }
        self.live.write(offset, data);
    }

    pub(super) fn resize(&mut self, len: u64, stamp: Option<Stamp>) {
        if len == self.live.len {
            return;
        }
        if len < self.live.len {
            // The truncation must not apply to the stores that follow it.
            self.absorb_mapped_writes(stamp);
            self.reserved = 0;
        }
        if let Some(mirror) = &self.mirror {
            mirror.set_len(len).expect(MIRROR);
        }
        if let Some(stamp) = stamp {
            self.durability.resize(stamp, self.live.len, len);
        }
        self.live.resize(len);
    }

    /// Makes the data and the length durable, as they are at `stamp`.
    pub(super) fn persist(&mut self, stamp: Stamp) {
        self.absorb_mapped_writes(Some(stamp));
        self.durability.sync(WHOLE_FILE, stamp.sequence);
    }

    /// Starts to write all data, if some of it has no block yet (`ext4_alloc_da_blocks`).
    pub(super) fn flush(&mut self, stamp: Stamp) {
        self.absorb_mapped_writes(Some(stamp));
        if self.live.len > self.reserved.next_multiple_of(PAGE_BYTES) {
            self.durability.flush(stamp, self.live.len);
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
        self.live
            .stored()
            .try_for_each(|(offset, bytes)| file.write_all_at(bytes, offset))?;
        let writes = self.mapped_writes(0..self.live.len);
        writes
            .iter()
            .try_for_each(|(offset, bytes)| file.write_all_at(bytes, *offset))
    }

    /// Finds the sectors within `bytes` that processes have changed through a mapping.
    fn mapped_writes(&self, bytes: Range<u64>) -> Vec<(u64, Vec<u8>)> {
        const CHUNK_BYTES: u64 = 1 << 16;
        let Some(mirror) = self.mirror.as_deref().filter(|_| self.is_mapped_writable) else {
            return Vec::new();
        };
        let mut writes = Vec::new();
        let mut offset = bytes.start;
        while offset < bytes.end
            && let Ok(start) = lseek(mirror, offset as i64, Whence::SeekData)
            && (start as u64) < bytes.end
        {
            let start = start as u64;
            let len = CHUNK_BYTES.min(bytes.end - start);
            let old = self.live.read(start, len);
            let new = self.read(start, len);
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

    /// Notices all changes that were made through mappings before `stamp`.
    pub(super) fn absorb_mapped_writes(&mut self, stamp: Option<Stamp>) {
        self.absorb_stores(0..self.live.len, stamp);
        if let Some(stamp) = stamp {
            self.durability.scanned = stamp.sequence;
            self.note_touched_pages();
        }
    }

    /// The mirror has holes wherever no process has accessed it.
    fn note_touched_pages(&mut self) {
        let Some(mirror) = self.mirror.as_deref().filter(|_| self.is_mapped_writable) else {
            return;
        };
        let mut end = 0;
        while let Ok(start) = lseek(mirror, end, Whence::SeekData) {
            end = lseek(mirror, start, Whence::SeekHole).expect(MIRROR);
            self.durability.touch(start as u64..end as u64);
        }
    }

    fn absorb_stores(&mut self, bytes: Range<u64>, stamp: Option<Stamp>) {
        for (offset, data) in self.mapped_writes(bytes) {
            self.is_mtime_stale = true;
            self.live.write(offset, &data);
            if let Some(stamp) = stamp {
                self.durability.store(stamp.true_ns, offset, data);
            }
        }
    }

    /// Flips a bit of a durable byte that is not zero, because zeros are mostly padding. Returns the
    /// byte's offset. Reads see the change unless the byte has been overwritten in the page cache.
    pub(super) fn flip_bit(&mut self, rng: &mut RandomStream) -> Option<u64> {
        let used = || {
            self.durability
                .durable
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
        self.durability.durable.write(offset, &new);
        if !self.durability.is_dirty(offset) && self.read(offset, 1) == [old] {
            self.live.write(offset, &new);
            if let Some(mirror) = &self.mirror {
                mirror.write_all_at(&new, offset).expect(MIRROR);
            }
        }
        Some(offset)
    }

    /// Returns the dirty pages or sectors that differ from their durable version.
    pub(super) fn changed_parts(&self, part_bytes: u64) -> Vec<Part> {
        let mut parts = Vec::new();
        for Part { sequence, bytes } in self.durability.dirty_pages() {
            for start in bytes.step_by(part_bytes as usize) {
                let new = self.live.read(start, part_bytes);
                let mut old = self.durability.durable.read(start, part_bytes);
                old.resize(new.len(), 0);
                if old != new {
                    let bytes = start..start + part_bytes;
                    parts.push(Part { sequence, bytes });
                }
            }
        }
        parts
    }

    /// Discards the page cache and the mappings after a power cut. The mappings of a shared file
    /// stay, because they may belong to other machines, and show the contents that have survived.
    pub(super) fn reload(&mut self, is_shared: bool) {
        let mirror = self.mirror.take().filter(|_| is_shared);
        let is_mapped_writable = self.is_mapped_writable;
        *self = Contents {
            live: self.durability.durable.clone(),
            durability: std::mem::take(&mut self.durability),
            lower: self.lower.take(),
            has_remote_mapping: self.has_remote_mapping,
            ..Contents::default()
        };
        if let Some(mirror) = mirror {
            // Truncating the mirror would also discard the private pages of its mappings.
            self.copy_to(&mirror).expect(MIRROR);
            self.mirror = Some(mirror.clone());
            self.is_mapped_writable = true;
            for (offset, lost) in self.mapped_writes(0..self.live.len) {
                let kept = self.live.read(offset, lost.len() as u64);
                mirror.write_all_at(&kept, offset).expect(MIRROR);
            }
            self.is_mapped_writable = is_mapped_writable;
        }
    }
}
