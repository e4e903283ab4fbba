//! Futexes, and the robust futexes that a thread releases when it dies.

use super::abi::{self, RobustListHead};
use super::process::{Process, ThreadState};
use super::task::{Task, Wait, without_restart};
use super::time::Deadline;
use super::{Failure, Kernel, Result, fail};
use crate::disk::InodeId;
use libc::*;
use nix::errno::Errno;
use std::cell::Cell;
use std::rc::Rc;

const ANY: u32 = u32::MAX;
/// Linux stops following a robust list after this many entries (`ROBUST_LIST_LIMIT`).
const ROBUST_ENTRIES_MAX: usize = 2048;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Key {
    /// A futex that is used with `FUTEX_PRIVATE_FLAG`. Such a futex never matches an operation
    /// without the flag (`get_futex_key`).
    Local {
        process: i32,
        address: u64,
    },
    Private {
        process: i32,
        address: u64,
    },
    Shared {
        inode: InodeId,
        offset: u64,
    },
}

pub(super) struct Waiter {
    /// `None` after the waiter has been woken.
    key: Cell<Option<Key>>,
    bits: u32,
    thread: Rc<ThreadState>,
}

fn key_of(process: &Process, address: u64) -> Key {
    match process.shared_location(address) {
        Some((file, offset)) => Key::Shared {
            inode: file.inode.id,
            offset,
        },
        None => Key::Private {
            process: process.id,
            address,
        },
    }
}

impl Kernel {
    /// Returns up to `count` waiters on a futex, oldest first.
    fn futex_waiters(&self, key: Key, bits: u32, count: u32) -> Vec<Rc<Waiter>> {
        assert!(bits != 0, "an empty bit set is rejected");
        let mut all = self.futexes.borrow_mut();
        all.retain(|waiter| waiter.strong_count() > 0);
        all.iter()
            .filter_map(|waiter| waiter.upgrade())
            .filter(|it| it.key.get() == Some(key) && it.bits & bits != 0)
            .take(count as usize)
            .collect()
    }

    fn wake_futex(&self, key: Key, bits: u32, count: u32) -> u64 {
        let waiters = self.futex_waiters(key, bits, count);
        for waiter in &waiters {
            waiter.key.set(None);
            self.wake(&waiter.thread);
        }
        waiters.len() as u64
    }

    /// Wakes one waiter.
    pub(super) fn wake_futex_at(&self, process: &Process, address: u64) {
        self.wake_futex(key_of(process, address), ANY, 1);
    }

    /// Sets `FUTEX_OWNER_DIED` in the robust mutexes that a dying thread holds, and wakes a waiter
    /// on each.
    pub(super) fn release_robust_futexes(
        &self,
        process: &Process,
        thread: &ThreadState,
    ) -> Option<()> {
        let head = Some(thread.robust_list.take()).filter(|head| *head != 0)?;
        let memory = process.tracee.borrow().clone();
        let read = |address: u64, len| memory.read(address, len).ok();
        let list: RobustListHead = abi::decode(&read(head, size_of::<RobustListHead>())?)?;
        // Bit 0 of a link marks priority inheritance (`fetch_robust_entry`).
        let next = |entry: &u64| {
            abi::decode::<u64>(&read(*entry, 8)?)
                .map(|next| next & !1)
                .filter(|next| *next != head)
        };
        let held = std::iter::successors(next(&head), next).take(ROBUST_ENTRIES_MAX);
        for entry in held.chain((list.in_progress != 0).then_some(list.in_progress)) {
            let address = entry.wrapping_add(list.futex_offset);
            let word: u32 = abi::decode(&read(address, 4)?)?;
            if word & FUTEX_TID_MASK == thread.id.get() as u32 {
                let word = word & FUTEX_WAITERS | FUTEX_OWNER_DIED;
                memory.write(address, &word.to_le_bytes()).ok()?;
                self.wake_futex_at(process, address);
            }
        }
        Some(())
    }
}

impl Task {
    pub(super) async fn sys_futex(
        &self,
        [address, op, value, timeout, other, extra]: [u64; 6],
    ) -> Result {
        let kernel = &self.kernel;
        let op = op as i32;
        let value = value as u32;
        let extra = extra as u32;
        let key_at = |address| match op & FUTEX_PRIVATE_FLAG {
            0 => key_of(&self.process, address),
            _ => Key::Local {
                process: self.process.id,
                address,
            },
        };
        let key = key_at(address);
        if let Key::Shared { inode, .. } = key {
            kernel.claim_channel(inode, "a futex")?;
        }
        match op & FUTEX_CMD_MASK {
            _ if address % 4 != 0 => fail(Errno::EINVAL),
            FUTEX_WAIT_BITSET | FUTEX_WAKE_BITSET if extra == 0 => fail(Errno::EINVAL),
            FUTEX_WAIT => {
                self.wait_on_futex(key, address, value, ANY, self.deadline_after(timeout)?)
                    .await
            }
            FUTEX_WAIT_BITSET => {
                let clock = if op & FUTEX_CLOCK_REALTIME != 0 {
                    CLOCK_REALTIME
                } else {
                    CLOCK_MONOTONIC
                };
                self.wait_on_futex(
                    key,
                    address,
                    value,
                    extra,
                    self.deadline_at(clock, timeout)?,
                )
                .await
            }
            // `futex_wake` compares the count after each wake-up, so 0 acts like 1.
            FUTEX_WAKE => Ok(kernel.wake_futex(key, ANY, value.max(1))),
            FUTEX_WAKE_BITSET => Ok(kernel.wake_futex(key, extra, value.max(1))),
            FUTEX_CMP_REQUEUE if self.read::<u32>(address)? != extra => fail(Errno::EAGAIN),
            FUTEX_REQUEUE | FUTEX_CMP_REQUEUE => {
                let woken = kernel.wake_futex(key, ANY, value);
                // This operation takes a count in place of the timeout (`val2` in `futex(2)`).
                let moved = kernel.futex_waiters(key, ANY, timeout as u32);
                let target = Some(key_at(other));
                moved.iter().for_each(|waiter| waiter.key.set(target));
                Ok(woken + moved.len() as u64)
            }
            FUTEX_WAKE_OP => {
                let wakes_other = self.modify_futex(other, extra)?;
                let count = if wakes_other {
                    (timeout as u32).max(1)
                } else {
                    0
                };
                let woken = kernel.wake_futex(key, ANY, value.max(1));
                Ok(woken + kernel.wake_futex(key_at(other), ANY, count))
            }
            // Behave like a kernel that was built without priority inheritance.
            FUTEX_LOCK_PI | FUTEX_UNLOCK_PI | FUTEX_TRYLOCK_PI => {
                self.reject("futex with priority inheritance", Errno::ENOSYS)
            }
            other => self.reject(format!("futex({other})"), Errno::ENOSYS),
        }
    }

    /// Applies the encoded operation of `FUTEX_WAKE_OP`, and returns the result of its comparison.
    fn modify_futex(&self, address: u64, encoded: u32) -> Result<bool> {
        let operation = (encoded >> 28) as i32;
        let comparison = (encoded >> 24 & 15) as i32;
        // Both are signed fields of 12 bits (`futex_atomic_op_inuser`).
        let mut operand = (encoded as i32) << 8 >> 20;
        let bound = (encoded as i32) << 20 >> 20;
        if operation & FUTEX_OP_OPARG_SHIFT != 0 {
            operand = 1 << (operand & 31);
        }
        let old = self.read::<u32>(address)? as i32;
        let new = match operation & !FUTEX_OP_OPARG_SHIFT {
            FUTEX_OP_SET => operand,
            FUTEX_OP_ADD => old.wrapping_add(operand),
            FUTEX_OP_OR => old | operand,
            FUTEX_OP_ANDN => old & !operand,
            FUTEX_OP_XOR => old ^ operand,
            _ => return fail(Errno::ENOSYS),
        };
        self.write(address, new as u32)?;
        match comparison {
            FUTEX_OP_CMP_EQ => Ok(old == bound),
            FUTEX_OP_CMP_NE => Ok(old != bound),
            FUTEX_OP_CMP_LT => Ok(old < bound),
            FUTEX_OP_CMP_LE => Ok(old <= bound),
            FUTEX_OP_CMP_GT => Ok(old > bound),
            FUTEX_OP_CMP_GE => Ok(old >= bound),
            _ => fail(Errno::ENOSYS),
        }
    }

    async fn wait_on_futex(
        &self,
        key: Key,
        address: u64,
        expected: u32,
        bits: u32,
        deadline: Deadline,
    ) -> Result {
        // No other thread runs between the comparison and the queueing, so no wake-up is lost.
        if self.read::<u32>(address)? != expected {
            return fail(Errno::EAGAIN);
        }
        let key = Cell::new(Some(key));
        let waiter = Rc::new(Waiter {
            key,
            bits,
            thread: self.thread.clone(),
        });
        {
            let mut all = self.kernel.futexes.borrow_mut();
            all.retain(|waiter| waiter.strong_count() > 0);
            all.push(Rc::downgrade(&waiter));
        }
        let is_woken = || waiter.key.get().map_or(Ok(0), |_| fail(Errno::EAGAIN));
        match self.wait(Wait::Sleep, deadline, is_woken).await {
            Err(Failure::Errno(Errno::EAGAIN)) => fail(Errno::ETIMEDOUT),
            result if deadline == Deadline::Never => result,
            // `futex_wait` returns `ERESTART_RESTARTBLOCK`, which ignores `SA_RESTART`.
            result => without_restart(result),
        }
    }
}
