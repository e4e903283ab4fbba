//! The condition of a machine's disk: full, slow, stuck or failing. The conductor or a fault policy
//! sets it, and system calls get their errors from it.

use super::ReadError;
use super::machine::Machine;
use crate::disk::{FileCorruption, PendingSync, SECTOR_BYTES};
use crate::vfs::Location;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_world::random::RandomStream;
use nix::errno::Errno;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

const NS_PER_US: u64 = 1000;

/// A way in which a disk begins to fail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskError {
    Write,
    /// Half of a write succeeds, and the next write fails.
    ShortWrite,
    Full,
    Sync,
    Read,
}

/// The faults that currently affect a disk.
#[derive(Default)]
pub struct DiskFaults {
    /// No sync completes.
    pub is_stuck: bool,
    /// The maximum latency that is added to a sync.
    pub extra_ns: u64,
    /// While the disk is full, how much files may still grow.
    pub spare_bytes: Option<u64>,
    pub fails_next_sync: bool,
    pub read_error: Option<ReadError>,
    /// A pending write error. The next write is a short write of this many thousandths of its data,
    /// and the write after it fails. If that fraction is less than one byte, the next write itself
    /// fails.
    pub fails_next_write: Option<u64>,
}

impl DiskFaults {
    /// Makes the next call fail that the error applies to.
    pub fn begin(&mut self, error: DiskError) {
        match error {
            DiskError::Write => self.fails_next_write = Some(0),
            DiskError::ShortWrite => self.fails_next_write = Some(500),
            DiskError::Full => self.spare_bytes = Some(0),
            DiskError::Sync => self.fails_next_sync = true,
            DiskError::Read => self.read_error = Some(ReadError::new(0, 0, 1)),
        }
    }

    fn allocate(&mut self, bytes: u64) -> Result<(), Errno> {
        let left = self
            .spare_bytes
            .map(|spare| spare.checked_sub(bytes).ok_or(Errno::ENOSPC));
        left.transpose().map(|left| self.spare_bytes = left)
    }

    fn admit_write(&mut self, offset: u64, len: u64, existing: u64) -> Result<u64, Errno> {
        let mut len = len.min(existing.saturating_add(self.spare_bytes.unwrap_or(u64::MAX)));
        if len == 0 {
            return Err(Errno::ENOSPC);
        }
        if let Some(permille) = self.fails_next_write.take() {
            assert!(permille < 1000, "a short write is incomplete");
            len = len * permille / 1000;
            // Linux never overwrites a part of a sector, and logs in preallocated files rely on that.
            if len < existing {
                len = len.saturating_sub((offset + len) % SECTOR_BYTES);
            }
            if len == 0 {
                return Err(Errno::EIO);
            }
            self.fails_next_write = Some(0);
        }
        self.allocate(len.saturating_sub(existing)).map(|()| len)
    }
}

impl Machine {
    /// Takes space on the disk for a new file or a larger one.
    pub(super) fn allocate(&self, bytes: u64) -> Result<(), Errno> {
        let allocated = self.disk_faults().allocate(bytes);
        allocated.inspect_err(|_| self.note_disk_fault())
    }

    /// Returns how many bytes of a write the disk accepts. The first `existing` bytes need no space.
    pub(super) fn admit_write(&self, offset: u64, len: u64, existing: u64) -> Result<u64, Errno> {
        let admitted = self.disk_faults().admit_write(offset, len, existing);
        if admitted != Ok(len) {
            self.note_disk_fault();
        }
        admitted
    }

    pub(super) fn sample_sync_latency_ns(&self) -> u64 {
        let latency = self.shared.options.sync_latency;
        let mut rng = self.timing();
        let tail_us = if rng.chance(latency.tail_permille) {
            rng.range(0, latency.tail_ns / NS_PER_US)
        } else {
            0
        };
        let spread_us = rng.range(0, latency.spread_ns / NS_PER_US);
        let extra_ns = rng.range(0, self.disk_faults().extra_ns);
        latency.base_ns + (spread_us + tail_us) * NS_PER_US + extra_ns
    }

    /// True while no sync completes.
    pub fn holds_syncs(&self) -> bool {
        self.disk_faults().is_stuck
            || self
                .hooks()
                .fault_policies
                .iter()
                .any(|it| it.holds_syncs(self))
    }

    /// True while this sync cannot complete.
    pub(super) fn holds_sync(&self, sync: &PendingSync) -> bool {
        self.holds_syncs() || self.disk().awaits_journal(sync)
    }

    /// Counts a read of data on the disk, which fails if a read error is due.
    pub(super) fn admit_read(&self, file: &Location, offset: u64) -> Result<(), Errno> {
        let is_due = |error: &mut ReadError| {
            let path = &file.path();
            !self.image.has_file(Path::new(OsStr::from_bytes(path))) && error.count_read(path)
        };
        if !self.disk_faults().read_error.as_mut().is_some_and(is_due) {
            return Ok(());
        }
        self.note_disk_fault();
        let path = file.path();
        let path = path.escape_ascii();
        self.log_as(
            TraceKind::Fault,
            format_args!("a read of `{path}` at byte {offset} fails with EIO"),
        );
        Err(Errno::EIO)
    }

    /// Corrupts files that this stopped machine has written, and logs each.
    pub fn corrupt_files(&self, corruption: FileCorruption) {
        assert!(self.kernel().is_none(), "no process has the files open");
        let is_eligible = |path: &Path| !self.image.has_file(path);
        let changes = corruption.apply(&self.disk(), self.true_ns(), is_eligible);
        if changes.is_empty() {
            self.log_as(TraceKind::Fault, format_args!("has no data to corrupt"));
        }
        for change in changes {
            self.log_as(TraceKind::Fault, format_args!("{change}"));
        }
    }

    /// Flips a durable bit in a file that the machine has written. Returns false if there is none.
    pub fn flip_bit(&self, rng: &mut RandomStream) -> bool {
        let flipped = self.disk().flip_bit(rng, |path| !self.image.has_file(path));
        if let Some((path, offset)) = &flipped {
            self.log_as(
                TraceKind::Fault,
                format_args!("bit rot in byte {offset} of `{}`", path.display()),
            );
        }
        flipped.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_overwrite_ends_at_a_sector_boundary() {
        let half = |offset, existing| {
            DiskFaults {
                fails_next_write: Some(500),
                ..DiskFaults::default()
            }
            .admit_write(offset, 100, existing)
        };
        assert_eq!(half(500, 4096), Ok(12));
        assert_eq!(half(600, 4096), Err(Errno::EIO));
        assert_eq!(half(600, 0), Ok(50));
    }
}
