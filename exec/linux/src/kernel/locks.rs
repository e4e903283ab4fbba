//! Advisory file locks: `flock`, and the record locks of `fcntl`.
//!
//! The locks of one owner never overlap, and those of different owners overlap only if both are
//! read locks.

use super::abi::Flock;
use super::descriptors::OpenFile;
use super::task::{Task, Wait};
use super::time::Deadline;
use super::{Failure, Kernel, Result, fail};
use crate::disk::{InodeId, Volume};
use gamekeeper_io::time::NS_PER_MS;
use libc::*;
use nix::errno::Errno;
use std::ops::Range;
use std::rc::{Rc, Weak};

const END: u64 = 1 << 63;
/// Linux follows a chain of waiting processes only this far (`MAX_DEADLK_ITERATIONS`).
const DEADLOCK_STEPS_MAX: usize = 10;
/// How often a thread retries a lock in a shared volume. Another machine's release does not wake it.
const SHARED_RETRY_NS: u64 = 2 * NS_PER_MS;

#[derive(Clone)]
pub(super) struct Lock {
    inode: InodeId,
    owner: Owner,
    /// Locks of `flock` and of `fcntl` do not conflict with each other.
    is_flock: bool,
    range: Range<u64>,
    /// `F_RDLCK`, `F_WRLCK`, or `F_UNLCK` in a request.
    kind: i32,
}

#[derive(Clone)]
enum Owner {
    Process(i32),
    /// The lock ends when the open file is dropped.
    File(Weak<OpenFile>),
}

impl Lock {
    fn is_shared(&self) -> bool {
        matches!(self.inode, (Volume::Shared(_), _))
    }

    fn overlaps(&self, other: &Lock) -> bool {
        (self.inode, self.is_flock) == (other.inode, other.is_flock)
            && self.range.start < other.range.end
            && other.range.start < self.range.end
    }

    fn has_owner_of(&self, other: &Lock) -> bool {
        match (&self.owner, &other.owner) {
            (Owner::Process(a), Owner::Process(b)) => a == b,
            (Owner::File(a), Owner::File(b)) => a.ptr_eq(b),
            _ => false,
        }
    }
}

impl Kernel {
    /// Releases the record locks of a process on an inode. Closing any descriptor of the file does
    /// that, even one that was not used for locking (`fcntl(2)`).
    pub(super) fn release_process_locks(&self, process: i32, inode: InodeId) {
        self.locks.borrow_mut().retain(|lock| {
            let is_own = matches!(lock.owner, Owner::Process(owner) if owner == process);
            !is_own || inode != lock.inode
        });
    }

    /// Returns a lock of any machine that prevents `request`.
    fn conflicting_lock(&self, request: &Lock) -> Option<Lock> {
        let own = self.local_conflict(request);
        if own.is_some() || !request.is_shared() {
            return own;
        }
        // Linux reports the id 0 for a process in another PID namespace. No process here has it.
        let hide_owner = |lock: &Lock| Lock {
            owner: Owner::Process(0),
            ..lock.clone()
        };
        let others = self.machine.other_kernels();
        let held = others
            .iter()
            .find_map(|kernel| kernel.local_conflict(&hide_owner(request)));
        held.as_ref().map(hide_owner)
    }

    fn local_conflict(&self, request: &Lock) -> Option<Lock> {
        let mut locks = self.locks.borrow_mut();
        locks.retain(|lock| !matches!(&lock.owner, Owner::File(file) if file.strong_count() == 0));
        let conflicts = |held: &&Lock| {
            let is_exclusive =
                request.kind != F_UNLCK && [held.kind, request.kind].contains(&F_WRLCK);
            is_exclusive && held.overlaps(request) && !held.has_owner_of(request)
        };
        locks
            .iter()
            .filter(conflicts)
            .min_by_key(|held| held.range.start)
            .cloned()
    }

    /// True if a process would wait for a process that waits for it, directly or through others.
    fn would_deadlock(&self, request: &Lock) -> bool {
        let requests = self.lock_requests.borrow();
        let next = |holder: &Lock| {
            self.conflicting_lock(
                &*requests
                    .iter()
                    .filter_map(Weak::upgrade)
                    .find(|wanted| wanted.has_owner_of(holder))?,
            )
        };
        let holders = std::iter::successors(self.conflicting_lock(request), next);
        holders
            .take(DEADLOCK_STEPS_MAX)
            .any(|holder| holder.has_owner_of(request))
    }

    /// Replaces the owner's locks in the range of the request.
    fn try_lock(&self, request: &Lock) -> Result {
        assert!(
            !request.range.is_empty() && request.range.end <= END,
            "the caller validates the range"
        );
        if self.conflicting_lock(request).is_some() {
            return fail(Errno::EAGAIN);
        }
        let mut locks = self.locks.borrow_mut();
        let is_replaced = |held: &mut Lock| held.overlaps(request) && held.has_owner_of(request);
        for held in Vec::from_iter(locks.extract_if(.., is_replaced)) {
            let rest = [
                held.range.start..request.range.start,
                request.range.end..held.range.end,
            ];
            let rest = rest.into_iter().filter(|range| !range.is_empty());
            locks.extend(rest.map(|range| Lock {
                range,
                ..held.clone()
            }));
        }
        // Adjacent locks of one owner and kind become one lock.
        let mut merged = request.clone();
        let Range { start, end } = request.range.clone();
        let is_adjacent = |held: &mut Lock| {
            (held.inode, held.is_flock, held.kind)
                == (request.inode, request.is_flock, request.kind)
                && held.has_owner_of(request)
                && (held.range.end == start || held.range.start == end)
        };
        for held in locks.extract_if(.., is_adjacent) {
            merged.range =
                merged.range.start.min(held.range.start)..merged.range.end.max(held.range.end);
        }
        assert!(
            !locks
                .iter()
                .any(|held| held.overlaps(&merged) && held.has_owner_of(&merged)),
            "the locks of one owner are disjoint"
        );
        locks.extend((request.kind != F_UNLCK).then_some(merged));
        self.waiters.notify_all();
        Ok(0)
    }
}

impl Task {
    async fn acquire(&self, request: &Lock, blocks: bool) -> Result {
        let deadline = if blocks {
            Deadline::Never
        } else {
            Deadline::Now
        };
        let kernel = &self.kernel;
        let request = Rc::new(request.clone());
        // Linux detects no deadlocks among locks of open files (`posix_locks_deadlock`).
        let detects_deadlock = blocks && matches!(request.owner, Owner::Process(_));
        if detects_deadlock {
            let mut requests = kernel.lock_requests.borrow_mut();
            requests.retain(|request| request.strong_count() > 0);
            requests.push(Rc::downgrade(&request));
        }
        let attempt = || {
            if detects_deadlock && kernel.would_deadlock(&request) {
                fail(Errno::EDEADLK)
            } else {
                kernel.try_lock(&request)
            }
        };
        while blocks && request.is_shared() {
            let retry = Deadline::Monotonic(kernel.monotonic_ns() + SHARED_RETRY_NS);
            match self.wait(Wait::Io, retry, attempt).await {
                Err(Failure::Errno(Errno::EAGAIN)) => {}
                result => return result,
            }
        }
        self.wait(Wait::Io, deadline, attempt).await
    }

    pub(super) async fn sys_flock(&self, fd: i32, operation: i32) -> Result {
        let file = self.file_for_io(fd)?;
        let kind = match operation & !LOCK_NB {
            LOCK_SH => F_RDLCK,
            LOCK_EX => F_WRLCK,
            LOCK_UN => F_UNLCK,
            _ => return fail(Errno::EINVAL),
        };
        let inode = file.node()?.location.inode.id;
        let owner = Owner::File(Rc::downgrade(&file));
        let request = Lock {
            inode,
            owner,
            is_flock: true,
            range: 0..END,
            kind,
        };
        // Converting a lock is not atomic: the old lock is released first (`flock(2)`).
        self.kernel.try_lock(&Lock {
            kind: F_UNLCK,
            ..request.clone()
        })?;
        self.acquire(&request, operation & LOCK_NB == 0).await
    }

    /// Executes a locking command of `fcntl` with the `struct flock` at `address`.
    pub(super) async fn lock_range(
        &self,
        file: &Rc<OpenFile>,
        command: i32,
        address: u64,
    ) -> Result {
        let node = file.node()?;
        let given = self.read::<Flock>(address)?;
        let kind = i32::from(given.kind);
        let len = given.len;
        let base = match i32::from(given.whence) {
            SEEK_SET => 0,
            SEEK_CUR => node.position.get(),
            SEEK_END => node.location.inode.size(),
            _ => return fail(Errno::EINVAL),
        };
        let start = base.wrapping_add(given.start);
        // A negative length selects the bytes before the start (`flock_to_posix_lock`).
        let other_end = if len == 0 {
            END
        } else {
            start.wrapping_add_signed(len)
        };
        let range = start.min(other_end)..start.max(other_end);
        if start < END && len > 0 && range.end > END {
            return fail(Errno::EOVERFLOW);
        }
        let is_known = matches!(kind, F_RDLCK | F_WRLCK) || kind == F_UNLCK && command != F_GETLK;
        if start >= END || range.end > END || !is_known {
            return fail(Errno::EINVAL);
        }
        let owner = match command {
            F_GETLK | F_SETLK | F_SETLKW => Owner::Process(self.process.id),
            _ if given.process != 0 => return fail(Errno::EINVAL),
            _ => Owner::File(Rc::downgrade(file)),
        };
        let request = Lock {
            inode: node.location.inode.id,
            owner,
            is_flock: false,
            range,
            kind,
        };
        if matches!(command, F_GETLK | F_OFD_GETLK) {
            return self.write_conflict(address, self.kernel.conflicting_lock(&request));
        }
        if kind == F_RDLCK && !file.is_readable() || kind == F_WRLCK && !file.is_writable() {
            return fail(Errno::EBADF);
        }
        self.acquire(&request, matches!(command, F_SETLKW | F_OFD_SETLKW))
            .await
    }

    fn write_conflict(&self, address: u64, conflict: Option<Lock>) -> Result {
        let Some(Lock {
            owner, range, kind, ..
        }) = conflict
        else {
            // Only the first field changes.
            return self.write(address, F_UNLCK as i16);
        };
        let process = match owner {
            Owner::Process(process) => process,
            Owner::File(_) => -1,
        };
        let len = if range.end == END {
            0
        } else {
            range.end - range.start
        };
        let conflict = Flock {
            kind: kind as i16,
            whence: SEEK_SET as i16,
            start: range.start,
            len: len as i64,
            process,
            ..Default::default()
        };
        self.write(address, conflict)
    }
}
