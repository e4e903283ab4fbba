//! System V shared memory. A segment is a file in memory without a name, and attaching maps it.

use super::abi::{IpcPerm, ShmidDs};
use super::task::Task;
use super::{Kernel, MEMORY_BYTES, Result, fail, unsupported};
use crate::disk::Owner;
use crate::vfs::Location;
use gamekeeper_io::time::NS_PER_S;
use libc::*;
use nix::errno::Errno;
use std::cell::RefMut;
use std::collections::BTreeMap;

/// The mode bit that marks a segment for destruction once the last process has detached.
const SHM_DEST: u32 = 0o1000;
const SHM_LOCKED: u32 = 0o2000;

/// The segments of a machine. They outlive its processes, but not a power cut.
#[derive(Default)]
pub struct Segments {
    by_id: BTreeMap<i32, Segment>,
    next_id: i32,
}

struct Segment {
    key: i32,
    mode: u32,
    len: u64,
    creator: i32,
    owner: Owner,
    /// Unix time of the creation, in seconds.
    created_s: u64,
    attachments: usize,
    /// The Unix times of the last attach and the last detach, and the process that attached or
    /// detached most recently.
    attached_s: u64,
    detached_s: u64,
    last_user: i32,
    file: Location,
}

impl Segment {
    /// Checks the permission bits. `wanted` has the same layout as a mode.
    fn check_permission(&self, task: &Task, wanted: u32) -> Result<()> {
        let wanted = (wanted >> 6 | wanted >> 3 | wanted) & 0o7;
        let caller = task.credentials().caller();
        if wanted & !caller.select_bits(self.owner, self.mode) == 0 {
            Ok(())
        } else {
            fail(Errno::EACCES)
        }
    }
}

impl Kernel {
    fn segments(&self) -> RefMut<'_, Segments> {
        self.machine.volatile.segments.borrow_mut()
    }

    /// Updates the segments after `process` may have changed the mappings. Destroys those that are
    /// removed and no longer attached.
    pub(super) fn count_attachments(&self, process: i32) {
        self.segments().by_id.retain(|_, segment| {
            let processes = self.processes.borrow();
            let count = processes
                .values()
                .map(|it| it.mappings_of(&segment.file.inode))
                .sum();
            let before = std::mem::replace(&mut segment.attachments, count);
            if count != before {
                let time_s = if count > before {
                    &mut segment.attached_s
                } else {
                    &mut segment.detached_s
                };
                *time_s = self.wall_ns() / NS_PER_S;
                segment.last_user = process;
            }
            segment.mode & SHM_DEST == 0 || count > 0
        });
    }
}

impl Task {
    pub(super) fn sys_shmget(&self, key: i32, len: u64, flags: i32) -> Result {
        let mut segments = self.kernel.segments();
        let has = |flag: i32| flags & flag == flag;
        let mut named = segments.by_id.iter().filter(|_| key != IPC_PRIVATE);
        match named.find(|(_, segment)| segment.key == key) {
            Some(_) if has(IPC_CREAT | IPC_EXCL) => return fail(Errno::EEXIST),
            Some((_, segment)) if len > segment.len => return fail(Errno::EINVAL),
            Some((id, segment)) => {
                return segment
                    .check_permission(self, flags as u32 & 0o777)
                    .map(|()| *id as u64);
            }
            None if key != IPC_PRIVATE && !has(IPC_CREAT) => return fail(Errno::ENOENT),
            None if len == 0 => return fail(Errno::EINVAL),
            None if len > MEMORY_BYTES || has(SHM_HUGETLB) => return fail(Errno::ENOMEM),
            None => {}
        }
        let now = self.kernel.now();
        let id = segments.next_id;
        let segment = Segment {
            key,
            mode: flags as u32 & 0o777,
            len,
            creator: self.process.id,
            owner: self.credentials().owner(),
            created_s: self.kernel.wall_ns() / NS_PER_S,
            attachments: 0,
            attached_s: 0,
            detached_s: 0,
            last_user: 0,
            file: self.kernel.fs.create_unnamed(now, b"SYSV00000000"),
        };
        segment.file.resize(now, len);
        let previous = segments.by_id.insert(id, segment);
        assert!(previous.is_none(), "segment ids are not reused");
        segments.next_id += 1;
        Ok(id as u64)
    }

    pub(super) fn sys_shmat(&self, id: i32, address: u64, flags: i32) -> Result {
        if flags & !(SHM_RDONLY | SHM_RND) != 0 {
            return unsupported("SHM_REMAP and SHM_EXEC are not simulated");
        }
        let address = if flags & SHM_RND == 0 {
            address
        } else {
            address - address % crate::disk::PAGE_BYTES
        };
        let segments = self.kernel.segments();
        let is_writable = flags & SHM_RDONLY == 0;
        let segment = segments.by_id.get(&id).ok_or(Errno::EINVAL)?;
        segment.check_permission(self, if is_writable { 0o600 } else { 0o400 })?;
        let file = segment.file.clone();
        drop(segments);
        match self.map_whole(&file, address, is_writable) {
            Err(failure) if failure == Errno::EEXIST.into() => fail(Errno::EINVAL),
            result => result,
        }
    }

    pub(super) fn sys_shmdt(&self, address: u64) -> Result {
        let Some((file, 0)) = self.process.shared_location(address) else {
            return fail(Errno::EINVAL);
        };
        let segments = self.kernel.segments();
        let segment = segments
            .by_id
            .values()
            .find(|it| it.file.inode.id == file.inode.id);
        let len = segment.ok_or(Errno::EINVAL)?.len;
        drop(segments);
        self.unmap(address, len)
    }

    pub(super) fn sys_shmctl(&self, id: i32, command: i32, status: u64) -> Result {
        let mut segments = self.kernel.segments();
        let segment = segments.by_id.get_mut(&id).ok_or(Errno::EINVAL);
        match command {
            IPC_RMID => {
                let segment = segment?;
                // The key is free immediately, while the memory lasts until the last detach
                // (`do_shm_rmid`).
                segment.key = IPC_PRIVATE;
                segment.mode |= SHM_DEST;
                drop(segments);
                self.kernel.count_attachments(self.process.id);
            }
            SHM_LOCK => segment?.mode |= SHM_LOCKED,
            SHM_UNLOCK => segment?.mode &= !SHM_LOCKED,
            IPC_STAT => {
                let segment = segment?;
                segment.check_permission(self, 0o400)?;
                let permissions = IpcPerm {
                    key: segment.key,
                    user: segment.owner.user,
                    group: segment.owner.group,
                    creator_user: segment.owner.user,
                    creator_group: segment.owner.group,
                    mode: segment.mode,
                    ..Default::default()
                };
                let description = ShmidDs {
                    permissions,
                    len: segment.len,
                    attached_s: segment.attached_s,
                    detached_s: segment.detached_s,
                    changed_s: segment.created_s,
                    creator: segment.creator,
                    last_user: segment.last_user,
                    attachments: segment.attachments as u64,
                    ..Default::default()
                };
                self.write(status, description)?;
            }
            _ => return unsupported(format!("command {command} is not simulated")),
        }
        Ok(0)
    }
}
