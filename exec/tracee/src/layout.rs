//! The address space of a process, which is the same on every kernel and file system.
//!
//! All kernels put a small mapping into the highest gap that fits. Only some of them align a large
//! one, so the tracer chooses its address.

use crate::{Process, Region, Result, stub};
use libc::{
    MAP_32BIT, MAP_FIXED, MAP_FIXED_NOREPLACE, MREMAP_DONTUNMAP, MREMAP_FIXED, MREMAP_MAYMOVE,
};
use nix::errno::Errno;
use std::fs::File;
use std::ops::Range;
use std::rc::Rc;

pub(crate) const PAGE_BYTES: u64 = 4096;
/// Where Linux loads a position-independent executable. The sanitizers rely on this range.
pub(crate) const EXECUTABLE: u64 = 0x5555_5555_4000;
/// The page of the simulator's vDSO. The heap of `brk` follows it.
pub(crate) const VDSO: u64 = 0x5600_0000_0000;
/// Covers the real vDSO, whose size varies. It ends where the kernel starts to search for gaps.
pub(crate) const RESERVED: Range<u64> = 0x7fff_f7f0_0000..0x7fff_f7ff_f000;
/// The stack of the main thread, which cannot grow.
pub const STACK: Range<u64> = 0x7fff_ff7f_f000..0x7fff_ffff_f000;
/// The longest mapping that no kernel aligns to a huge page.
pub(crate) const SMALL_BYTES_MAX: u64 = (2 << 20) - PAGE_BYTES;
/// The addresses for `MAP_32BIT`.
const LOW: Range<u64> = 1 << 30..2 << 30;

/// A real file that holds the contents of a simulated one.
#[derive(Clone)]
pub struct MappedFile {
    pub file: Rc<File>,
    /// The path in the simulated file system.
    pub path: String,
}

/// The files of an address space. An entry is stale if private anonymous memory has replaced it,
/// which the tracer does not see.
#[derive(Clone, Default)]
pub(crate) struct MappedFiles(Vec<(Range<u64>, MappedFile)>);

impl MappedFiles {
    pub(crate) fn at(&self, address: u64) -> Option<&MappedFile> {
        let (_, file) = self
            .0
            .iter()
            .find(|(addresses, _)| addresses.contains(&address))?;
        Some(file)
    }

    /// Records that the pages of a successful call now belong to `file`, or to no file.
    pub(crate) fn set(&mut self, start: u64, len: u64, file: Option<&MappedFile>) {
        let end = start + len.next_multiple_of(PAGE_BYTES);
        let replaced = self
            .0
            .extract_if(.., |(old, _)| old.start < end && start < old.end);
        for (old, file) in Vec::from_iter(replaced) {
            let rest = [old.start..start, end..old.end]
                .into_iter()
                .filter(|it| !it.is_empty());
            self.0
                .extend(rest.map(|addresses| (addresses, file.clone())));
        }
        self.0.extend(file.map(|file| (start..end, file.clone())));
    }
}

impl Process {
    /// Returns the memory mappings, ordered by address, without anything of the real machine.
    pub fn regions(&self) -> Result<Vec<Region>> {
        let files = self.files.borrow();
        let mut regions = Vec::<Region>::new();
        for mut region in self.real_regions()? {
            let start = region.addresses.start;
            if start == RESERVED.start {
                region.addresses = RESERVED;
            } else if RESERVED.contains(&start) || start >= STACK.end {
                continue;
            }
            if region.inode != 0 {
                let file = files.at(start);
                region.inode = file.is_some().into();
                region.path = file.map(|it| it.path.clone()).unwrap_or_default();
            }
            if start == VDSO {
                region.path = "[vdso]".into();
            }
            // Kernels differ in which neighbours they merge.
            match regions.last_mut() {
                Some(last) if last.is_continued_by(&region) => {
                    last.addresses.end = region.addresses.end
                }
                _ => regions.push(region),
            }
        }
        Ok(regions)
    }

    /// Returns the file that is mapped in a region.
    pub fn file_of(&self, region: &Region) -> Option<Rc<File>> {
        let files = self.files.borrow();
        let mapped = files.at(region.addresses.start)?;
        (region.inode != 0).then(|| mapped.file.clone())
    }

    /// Returns the unmapped parts of `within`, in ascending order.
    fn gaps(&self, within: Range<u64>) -> Result<Vec<Range<u64>>> {
        let between = |pair: &[Region]| {
            pair[0].addresses.end.max(within.start)..pair[1].addresses.start.min(within.end)
        };
        Ok(self
            .real_regions()?
            .windows(2)
            .map(between)
            .filter(|gap| !gap.is_empty())
            .collect())
    }

    /// Changes the arguments of `mmap`, so that the kernel has no choice for a large mapping.
    pub(crate) fn place_mmap(&self, args: &mut [u64; 6]) -> Result<()> {
        let [address, len, _, flags, ..] = args;
        if *len <= SMALL_BYTES_MAX || *flags as i32 & (MAP_FIXED | MAP_FIXED_NOREPLACE) != 0 {
            return Ok(());
        }
        let is_low = *flags as i32 & MAP_32BIT != 0;
        let gaps = self.gaps(if is_low {
            LOW
        } else {
            stub::END..RESERVED.start
        })?;
        *address -= *address % PAGE_BYTES;
        if !is_free(&gaps, *address..address.saturating_add(*len)) {
            *address = highest_fit(&gaps, *len)?;
        }
        *flags |= MAP_FIXED_NOREPLACE as u64;
        Ok(())
    }

    /// Like [`Process::place_mmap`], for `mremap`.
    pub(crate) fn place_mremap(&self, args: &mut [u64; 6]) -> Result<()> {
        let [old, old_len, len, flags, address, _] = args;
        if *len <= SMALL_BYTES_MAX
            || *flags as i32 & (MREMAP_MAYMOVE | MREMAP_FIXED) != MREMAP_MAYMOVE
        {
            return Ok(());
        }
        let gaps = self.gaps(stub::END..RESERVED.start)?;
        let old_len = old_len
            .checked_next_multiple_of(PAGE_BYTES)
            .ok_or(Errno::EINVAL)?;
        let growth = old.saturating_add(old_len)..old.saturating_add(*len);
        let fits_in_place = growth.is_empty() || is_free(&gaps, growth);
        if !fits_in_place || *flags as i32 & MREMAP_DONTUNMAP != 0 {
            *address = highest_fit(&gaps, *len)?;
            *flags |= MREMAP_FIXED as u64;
        }
        Ok(())
    }
}

impl Region {
    fn is_continued_by(&self, next: &Region) -> bool {
        let len = self.addresses.end - self.addresses.start;
        self.addresses.end == next.addresses.start
            && self.access == next.access
            && self.path == next.path
            && self.inode == next.inode
            && (self.inode == 0 || self.offset + len == next.offset)
    }
}

fn is_free(gaps: &[Range<u64>], wanted: Range<u64>) -> bool {
    gaps.iter()
        .any(|gap| gap.start <= wanted.start && wanted.end <= gap.end)
}

fn highest_fit(gaps: &[Range<u64>], len: u64) -> Result<u64> {
    let gap = gaps.iter().rfind(|gap| gap.end - gap.start >= len);
    Ok(gap.ok_or(Errno::ENOMEM)?.end - len.next_multiple_of(PAGE_BYTES))
}
