//! Memory mappings. The real kernel manages the memory. The simulator supplies the files, and
//! tracks shared mappings for `msync` and for futexes between processes.

use super::process::Process;
use super::procfs::shown_path;
use super::task::Task;
use super::{Result, check_flags, fail};
use crate::disk::{Device, Inode, Kind, PAGE_BYTES, Volume};
use crate::vfs::Location;
use gamekeeper_tracee::{MapRequest, MappedFile};
use libc::*;
use nix::errno::Errno;
use std::ops::Range;

/// Noticing stores reads whole files. Those beyond this total are left to syncs and write-back.
const WATCHED_BYTES_MAX: u64 = 64 << 10;

/// A shared mapping. Anonymous memory has a file that only serves as its identity.
#[derive(Clone)]
pub(super) struct Mapping {
    addresses: Range<u64>,
    pub(super) file: Location,
    offset: u64,
}

fn pages(address: u64, len: u64) -> Range<u64> {
    address..address.saturating_add(len.div_ceil(PAGE_BYTES).saturating_mul(PAGE_BYTES))
}

impl Process {
    /// Returns the file and the offset that an address in a shared mapping refers to.
    pub(super) fn shared_location(&self, address: u64) -> Option<(Location, u64)> {
        let state = self.state.borrow();
        let mapping = state
            .mappings
            .iter()
            .find(|it| it.addresses.contains(&address))?;
        Some((
            mapping.file.clone(),
            mapping.offset + address - mapping.addresses.start,
        ))
    }

    pub(super) fn mappings_of(&self, inode: &Inode) -> usize {
        let mappings = &self.state.borrow().mappings;
        mappings
            .iter()
            .filter(|it| it.file.inode.id == inode.id)
            .count()
    }

    /// Records that `addresses` now refer to `shared`, or to no shared memory.
    fn remap(&self, addresses: Range<u64>, shared: Option<(Location, u64)>) {
        assert!(
            addresses.start.is_multiple_of(PAGE_BYTES),
            "the real kernel has accepted the range"
        );
        let mappings = &mut self.state.borrow_mut().mappings;
        for old in std::mem::take(mappings) {
            let Range { start, end } = old.addresses;
            for part in [
                start..end.min(addresses.start),
                start.max(addresses.end)..end,
            ] {
                if !part.is_empty() {
                    let file = old.file.clone();
                    let offset = old.offset + part.start - start;
                    mappings.push(Mapping {
                        addresses: part,
                        file,
                        offset,
                    });
                }
            }
        }
        mappings.extend(shared.map(|(file, offset)| Mapping {
            addresses,
            file,
            offset,
        }));
    }
}

impl Task {
    fn remap(&self, addresses: Range<u64>, shared: Option<(Location, u64)>) {
        self.process.remap(addresses, shared);
        self.kernel.count_attachments(self.process.id);
    }

    /// Makes the current contents of this process's small mapped files a state that a power cut can
    /// leave, even if later stores overwrite them.
    pub(super) fn notice_stores(&self) {
        let mut left = WATCHED_BYTES_MAX;
        for Mapping { file, .. } in self.process.state.borrow().mappings.iter().rev() {
            let inode = &file.inode;
            if inode.is_stored_on_disk() && inode.size() <= left {
                left -= inode.size();
                file.notice_mapped_writes(self.kernel.now());
            }
        }
    }

    /// Lets the real kernel execute the current call.
    fn execute(&self) -> Result {
        Ok(self.tracee.borrow_mut().execute()?)
    }

    pub(super) fn sys_mmap(
        &self,
        [address, len, protection, flags, fd, offset]: [u64; 6],
    ) -> Result {
        let protection = protection as i32;
        let flags = flags as i32;
        // Anonymous memory ignores the offset (`do_mmap`), which can therefore have any size.
        let offset = if flags & MAP_ANONYMOUS == 0 {
            offset
        } else {
            0
        };
        let is_shared = flags & MAP_TYPE != MAP_PRIVATE;
        // Linux gives anonymous shared memory this name (`shmem_zero_setup`).
        let create_memory = || {
            self.kernel
                .fs
                .create_unnamed(self.kernel.now(), b"dev/zero")
        };
        let (address, file) = if flags & MAP_ANONYMOUS != 0 {
            (self.execute()?, create_memory())
        } else {
            let file = self.file(fd as i32)?;
            let node = file.node().or(fail(Errno::ENODEV))?;
            let is_writable = is_shared && file.is_writable();
            if !file.is_readable() || is_shared && protection & PROT_WRITE != 0 && !is_writable {
                return fail(Errno::EACCES);
            }
            // A volume is no overlay: a mapping must show the writes that follow it.
            if is_shared && matches!(node.location.inode.volume(), Volume::Shared(_)) {
                self.kernel.copy_up(&node.location.inode)?;
            }
            if is_writable {
                node.location
                    .storage()
                    .note_writable_mapping(&node.location.inode);
            }
            let mut mapped = node.location.clone();
            let real = match (&node.location.inode.kind, &node.host) {
                (_, Some(host)) if node.location.inode.backing().is_some() => host.clone(),
                (Kind::File(contents), _) => contents.borrow_mut().mirror(is_writable)?,
                (Kind::Device(Device::Zero), _) => {
                    // Each mapping of `/dev/zero` gets its own memory.
                    mapped = create_memory();
                    mapped.resize(self.kernel.now(), pages(offset, len).end.min(1 << 47));
                    let Kind::File(contents) = &mapped.inode.kind else {
                        unreachable!("the inode is a file")
                    };
                    contents.borrow_mut().mirror(is_writable)?
                }
                _ => return fail(Errno::ENODEV),
            };
            let request = MapRequest {
                address,
                len,
                protection,
                flags,
                offset,
                is_writable,
            };
            let source = MappedFile {
                file: real,
                path: String::from_utf8_lossy(&shown_path(&node.location)).into_owned(),
            };
            (
                self.tracee.borrow_mut().map_file(&source, &request)?,
                mapped,
            )
        };
        self.remap(pages(address, len), is_shared.then_some((file, offset)));
        Ok(address)
    }

    /// Creates a shared mapping of a whole file at `address`, which must be free. If `address` is
    /// 0, the real kernel chooses the address.
    pub(super) fn map_whole(&self, file: &Location, address: u64, is_writable: bool) -> Result {
        let Kind::File(contents) = &file.inode.kind else {
            return fail(Errno::ENODEV);
        };
        let request = MapRequest {
            address,
            len: file.inode.size(),
            protection: PROT_READ | if is_writable { PROT_WRITE } else { 0 },
            flags: MAP_SHARED | if address == 0 { 0 } else { MAP_FIXED_NOREPLACE },
            offset: 0,
            is_writable,
        };
        let source = MappedFile {
            file: contents.borrow_mut().mirror(is_writable)?,
            path: String::from_utf8_lossy(&shown_path(file)).into_owned(),
        };
        let address = self.tracee.borrow_mut().map_file(&source, &request)?;
        self.remap(pages(address, request.len), Some((file.clone(), 0)));
        Ok(address)
    }

    /// Removes mappings as part of a call other than `munmap`.
    pub(super) fn unmap(&self, address: u64, len: u64) -> Result {
        self.tracee.borrow_mut().unmap(address, len)?;
        self.remap(pages(address, len), None);
        Ok(0)
    }

    pub(super) fn sys_munmap(&self, address: u64, len: u64) -> Result {
        if self.process.shared_location(address).is_some() {
            self.notice_stores();
        }
        self.execute()
            .inspect(|_| self.remap(pages(address, len), None))
    }

    pub(super) fn sys_mremap(&self, old: u64, old_len: u64, new_len: u64) -> Result {
        let shared = self.process.shared_location(old);
        let new = self.execute()?;
        self.process.remap(pages(old, old_len), None);
        self.remap(pages(new, new_len), shared);
        Ok(new)
    }

    pub(super) fn sys_madvise(&self, advice: i32) -> Result {
        match advice {
            MADV_DONTFORK | MADV_DOFORK | MADV_WIPEONFORK | MADV_KEEPONFORK => self.execute(),
            // Hints that a kernel may ignore. `MADV_FREE` is ignored because it takes effect at a
            // nondeterministic time.
            MADV_NORMAL | MADV_RANDOM | MADV_SEQUENTIAL | MADV_WILLNEED | MADV_FREE
            | MADV_HUGEPAGE | MADV_NOHUGEPAGE | MADV_DONTDUMP | MADV_DODUMP | MADV_COLD
            | MADV_PAGEOUT | MADV_MERGEABLE | MADV_UNMERGEABLE => Ok(0),
            _ => self.reject(format!("madvise({advice})"), Errno::EINVAL),
        }
    }

    /// Syncs the pages of files that are mapped in the range.
    pub(super) async fn sys_msync(&self, address: u64, len: u64, flags: i32) -> Result {
        check_flags(flags, MS_SYNC | MS_ASYNC | MS_INVALIDATE)?;
        if !address.is_multiple_of(PAGE_BYTES) || flags & MS_SYNC != 0 && flags & MS_ASYNC != 0 {
            return fail(Errno::EINVAL);
        }
        self.check_mapped(address, len)?;
        let (range, mappings) = (
            pages(address, len),
            self.process.state.borrow().mappings.clone(),
        );
        for Mapping {
            addresses,
            file,
            offset,
        } in mappings
        {
            // `MS_ASYNC` does nothing, because Linux tracks dirty pages anyway (`msync(2)`).
            if flags & MS_SYNC != 0 && addresses.start < range.end && range.start < addresses.end {
                let start = offset + range.start.saturating_sub(addresses.start);
                let end = offset + range.end.min(addresses.end) - addresses.start;
                self.sync_file(&file, start..end, true).await?;
            }
        }
        Ok(0)
    }

    /// Reports every mapped page as resident.
    pub(super) fn sys_mincore(&self, address: u64, len: u64, vector: u64) -> Result {
        if !address.is_multiple_of(PAGE_BYTES) {
            return fail(Errno::EINVAL);
        }
        self.check_mapped(address, len)?;
        self.write_bytes(vector, &vec![1; len.div_ceil(PAGE_BYTES) as usize])?;
        Ok(0)
    }

    /// Fails with `ENOMEM` unless the whole range is mapped.
    pub(super) fn check_mapped(&self, address: u64, len: u64) -> Result<()> {
        let Range { mut start, end } = pages(address, len);
        let state = self.process.state.borrow();
        let covers = |it: &Mapping| it.addresses.start <= start && end <= it.addresses.end;
        if state.mappings.iter().any(covers) {
            return Ok(());
        }
        for region in self.process.tracee.borrow().regions()? {
            if region.addresses.contains(&start) {
                start = region.addresses.end;
            }
        }
        if start < end {
            fail(Errno::ENOMEM)
        } else {
            Ok(())
        }
    }
}
