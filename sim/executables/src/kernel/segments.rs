//! System V shared memory. A segment is a file in memory without a name, and attaching maps it.

use super::task::{Task, pair};
use super::{Kernel, MEMORY_BYTES, Result, USER, fail, unsupported};
use crate::fs::{Inode, Kind, Volume};
use libc::*;
use nix::errno::Errno;
use std::cell::RefMut;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The bit in the mode of a segment that is destroyed when its last process detaches.
const SHM_DEST: u32 = 0o1000;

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
    /// Unix time of the creation, in seconds.
    created_s: u64,
    inode: Rc<Inode>,
}

impl Kernel {
    /// Returns the segments, after destroying those that are removed and no longer attached.
    fn segments(&self) -> RefMut<'_, Segments> {
        let mut segments = self.machine.segments.borrow_mut();
        (segments.by_id).retain(|_, it| it.mode & SHM_DEST == 0 || self.attachments(it) > 0);
        segments
    }

    fn attachments(&self, segment: &Segment) -> usize {
        let processes = self.processes.borrow();
        let counts = processes.values().map(|it| it.mappings_of(&segment.inode));
        counts.sum()
    }
}

impl Task {
    pub(super) fn sys_shmget(&self, key: i32, len: u64, flags: i32) -> Result {
        let (mut segments, has) = (self.kernel.segments(), |flag: i32| flags & flag == flag);
        let mut named = segments.by_id.iter().filter(|_| key != IPC_PRIVATE);
        match named.find(|(_, segment)| segment.key == key) {
            Some(_) if has(IPC_CREAT | IPC_EXCL) => return fail(Errno::EEXIST),
            Some((_, segment)) if len > segment.len => return fail(Errno::EINVAL),
            Some((id, _)) => return Ok(*id as u64),
            None if key != IPC_PRIVATE && !has(IPC_CREAT) => return fail(Errno::ENOENT),
            None if len == 0 => return fail(Errno::EINVAL),
            None if len > MEMORY_BYTES || has(SHM_HUGETLB) => return fail(Errno::ENOMEM),
            None => {}
        }
        let (fs, id) = (self.kernel.fs(), segments.next_id);
        let segment = Segment {
            key,
            mode: flags as u32 & 0o777,
            len,
            creator: self.process.id,
            created_s: self.kernel.wall_ns() / 1_000_000_000,
            inode: fs.inode(Volume::Memory, Kind::file(), 0),
        };
        fs.resize(&segment.inode, len);
        segments.by_id.insert(id, segment);
        segments.next_id += 1;
        Ok(id as u64)
    }

    pub(super) fn sys_shmat(&self, id: i32, address: u64, flags: i32) -> Result {
        if flags & !SHM_RDONLY != 0 {
            return unsupported("the only flag that is simulated is SHM_RDONLY");
        }
        let segments = self.kernel.segments();
        let segment = segments.by_id.get(&id).ok_or(Errno::EINVAL)?;
        match self.map_whole(&segment.inode, address, flags & SHM_RDONLY == 0) {
            Err(failure) if failure == Errno::EEXIST.into() => fail(Errno::EINVAL),
            result => result,
        }
    }

    pub(super) fn sys_shmdt(&self, address: u64) -> Result {
        let Some((inode, 0)) = self.process.shared_location(address) else {
            return fail(Errno::EINVAL);
        };
        let segments = self.kernel.segments();
        let segment = segments.by_id.values().find(|it| it.inode.id == inode.id);
        self.unmap(address, segment.ok_or(Errno::EINVAL)?.len)
    }

    pub(super) fn sys_shmctl(&self, id: i32, command: i32, status: u64) -> Result {
        if !matches!(command, IPC_RMID | IPC_STAT | SHM_LOCK | SHM_UNLOCK) {
            return unsupported(format!("command {command} is not simulated"));
        }
        let mut segments = self.kernel.segments();
        let segment = segments.by_id.get_mut(&id).ok_or(Errno::EINVAL)?;
        if command == IPC_RMID {
            (segment.key, segment.mode) = (IPC_PRIVATE, segment.mode | SHM_DEST);
        } else if command == IPC_STAT {
            let (key, owner) = (pair(segment.key as u32, USER), pair(USER, USER));
            let permissions = [key, owner, pair(USER, segment.mode), 0, 0, 0];
            // The times and the process of the last attach and detach are not recorded.
            let (creator, count) = (segment.creator as u64, self.kernel.attachments(segment));
            let rest = [
                segment.len,
                0,
                0,
                segment.created_s,
                creator,
                count as u64,
                0,
                0,
            ];
            self.write_words(status, &[&permissions[..], &rest].concat())?;
        }
        Ok(0)
    }
}
