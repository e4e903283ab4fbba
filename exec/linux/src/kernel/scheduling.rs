//! Priorities, policies and affinities. A thread can read back what it has set, but the seed alone
//! decides the schedule.

use super::abi::{self, SchedAttr, TimeValue, Timespec};
use super::process::ThreadState;
use super::task::{Task, optional};
use super::time::TICK_NS;
use super::{CPUS, Result, fail};
use libc::*;
use nix::errno::Errno;
use std::ops::RangeInclusive;
use std::rc::Rc;

const ALL_CPUS: u64 = (1 << CPUS) - 1;
const IOPRIO_WHO_PROCESS: i32 = 1;
const IOPRIO_CLASS_SHIFT: u32 = 13;

#[derive(Clone, Copy, Default)]
pub(super) struct Scheduling {
    nice: i32,
    policy: i32,
    io_priority: i32,
    excluded_cpus: u64,
    resets_on_fork: bool,
}

impl Scheduling {
    /// `SCHED_RESET_ON_FORK` has only itself to reset, because no thread can raise its priority.
    pub(super) fn for_child(self) -> Scheduling {
        Scheduling {
            resets_on_fork: false,
            ..self
        }
    }

    /// An unprivileged user can only lower a priority. `denied` is the error otherwise.
    fn with_nice(self, nice: i32, denied: Errno) -> Result<Scheduling> {
        if nice < self.nice {
            return fail(denied);
        }
        Ok(Scheduling {
            nice: nice.min(19),
            ..self
        })
    }

    fn with_policy(self, policy: i32, priority: u32, resets_on_fork: bool) -> Result<Scheduling> {
        if policy == SCHED_DEADLINE || !priorities(policy)?.contains(&priority.into()) {
            return fail(Errno::EINVAL);
        }
        let leaves_idle = self.policy == SCHED_IDLE && policy != SCHED_IDLE;
        if priority > 0 || leaves_idle || self.resets_on_fork && !resets_on_fork {
            return fail(Errno::EPERM);
        }
        Ok(Scheduling {
            policy,
            resets_on_fork,
            ..self
        })
    }
}

/// Returns the static priorities of a policy.
pub(super) fn priorities(policy: i32) -> Result<RangeInclusive<u64>> {
    match policy {
        SCHED_FIFO | SCHED_RR => Ok(1..=99),
        SCHED_OTHER | SCHED_BATCH | SCHED_IDLE | SCHED_DEADLINE => Ok(0..=0),
        _ => fail(Errno::EINVAL),
    }
}

impl Task {
    fn thread_or_self(&self, id: i32) -> Result<Rc<ThreadState>> {
        match id {
            0 => Ok(self.thread.clone()),
            _ => self.find_thread(id),
        }
    }

    fn scheduling(&self, id: i32) -> Result<Scheduling> {
        Ok(self.thread_or_self(id)?.scheduling.get())
    }

    fn reschedule(&self, id: i32, change: impl FnOnce(&mut Scheduling)) -> Result {
        let mut scheduling = self.scheduling(id)?;
        change(&mut scheduling);
        self.thread_or_self(id)?.scheduling.set(scheduling);
        Ok(0)
    }

    /// Returns one thread, or all those of a process group or a user. The result is not empty.
    fn select_threads(&self, which: u32, id: i32) -> Result<Vec<Rc<ThreadState>>> {
        let processes = match which {
            PRIO_PROCESS => return Ok(vec![self.thread_or_self(id)?]),
            PRIO_PGRP => {
                let group = if id == 0 {
                    self.process.state.borrow().group
                } else {
                    id
                };
                self.kernel
                    .processes_where(|it| it.state.borrow().group == group)
            }
            PRIO_USER => {
                let user = if id == 0 {
                    self.credentials().user.real
                } else {
                    id as u32
                };
                self.kernel
                    .processes_where(|it| it.state.borrow().credentials.user.real == user)
            }
            _ => return fail(Errno::EINVAL),
        };
        let threads = Vec::from_iter(processes.iter().flat_map(|it| it.threads.borrow().clone()));
        if threads.is_empty() {
            return fail(Errno::ESRCH);
        }
        Ok(threads)
    }

    /// Like `select_threads`, whose selectors the calls for I/O number from 1.
    fn select_io_threads(&self, which: i32, id: i32) -> Result<Vec<Rc<ThreadState>>> {
        self.select_threads(which.wrapping_sub(IOPRIO_WHO_PROCESS) as u32, id)
    }

    pub(super) fn sys_getpriority(&self, which: u32, id: i32) -> Result {
        let threads = self.select_threads(which, id)?;
        let nice = threads.iter().map(|it| it.scheduling.get().nice).min();
        Ok((20 - nice.expect("a thread is selected")) as u64)
    }

    pub(super) fn sys_setpriority(&self, which: u32, id: i32, nice: i32) -> Result {
        let mut result = Ok(0);
        for thread in self.select_threads(which, id)? {
            match thread.scheduling.get().with_nice(nice, Errno::EACCES) {
                Ok(new) => thread.scheduling.set(new),
                Err(failure) => result = Err(failure),
            }
        }
        result
    }

    pub(super) fn sys_ioprio_get(&self, which: i32, id: i32) -> Result {
        let threads = self.select_io_threads(which, id)?;
        let best = threads
            .iter()
            .map(|it| it.scheduling.get().io_priority)
            .min();
        Ok(best.expect("a thread is selected") as u64)
    }

    pub(super) fn sys_ioprio_set(&self, which: i32, id: i32, io_priority: i32) -> Result {
        // The classes are none, real time, best effort and idle (`ioprio_set(2)`).
        match io_priority >> IOPRIO_CLASS_SHIFT {
            0 | 2 | 3 => {}
            1 => return fail(Errno::EPERM),
            _ => return fail(Errno::EINVAL),
        }
        for thread in self.select_io_threads(which, id)? {
            thread
                .scheduling
                .update(|old| Scheduling { io_priority, ..old });
        }
        Ok(0)
    }

    pub(super) fn sys_sched_getscheduler(&self, id: i32) -> Result {
        let scheduling = self.scheduling(id)?;
        let flag = if scheduling.resets_on_fork {
            SCHED_RESET_ON_FORK
        } else {
            0
        };
        Ok((scheduling.policy | flag) as u64)
    }

    /// `sched_setscheduler`, or `sched_setparam` without a policy.
    pub(super) fn sys_sched_setscheduler(&self, id: i32, policy: Option<i32>, at: u64) -> Result {
        let policy = policy.unwrap_or(self.sys_sched_getscheduler(id)? as i32);
        let resets_on_fork = policy & SCHED_RESET_ON_FORK != 0;
        let new = self.scheduling(id)?.with_policy(
            policy & !SCHED_RESET_ON_FORK,
            self.read(at)?,
            resets_on_fork,
        )?;
        self.reschedule(id, |it| *it = new)
    }

    pub(super) fn sys_sched_getattr(&self, id: i32, at: u64, capacity: u32) -> Result {
        let len = size_of::<SchedAttr>() as u32;
        if capacity < len {
            return fail(Errno::EINVAL);
        }
        let scheduling = self.scheduling(id)?;
        let attributes = SchedAttr {
            len,
            policy: scheduling.policy,
            flags: scheduling.resets_on_fork.into(),
            nice: scheduling.nice,
            ..Default::default()
        };
        self.write(at, attributes)
    }

    pub(super) fn sys_sched_setattr(&self, id: i32, at: u64) -> Result {
        let SchedAttr {
            policy,
            flags,
            nice,
            priority,
            ..
        } = self.read(at)?;
        const KNOWN: i32 =
            SCHED_FLAG_RESET_ON_FORK | SCHED_FLAG_KEEP_POLICY | SCHED_FLAG_KEEP_PARAMS;
        if flags & !(KNOWN as u64) != 0 {
            return self.reject(format!("sched_setattr({flags:#x})"), Errno::EOPNOTSUPP);
        }
        let has = |flag: i32| flags & flag as u64 != 0;
        let old = self.scheduling(id)?;
        let mut new = if has(SCHED_FLAG_KEEP_POLICY) {
            old.with_policy(old.policy, priority, old.resets_on_fork)?
        } else {
            old.with_policy(policy, priority, has(SCHED_FLAG_RESET_ON_FORK))?
        };
        if has(SCHED_FLAG_KEEP_PARAMS) {
            // The policy is one of the parameters (`__setscheduler_params`).
            new.policy = old.policy;
        } else if new.policy != SCHED_IDLE {
            new = new.with_nice(nice, Errno::EPERM)?;
        }
        self.reschedule(id, |it| *it = new)
    }

    pub(super) fn sys_sched_rr_get_interval(&self, id: i32, at: u64) -> Result {
        self.scheduling(id)?;
        self.write(at, Timespec::from_ns(TICK_NS))
    }

    pub(super) fn sys_sched_getaffinity(&self, id: i32, len: u32, at: u64) -> Result {
        if len == 0 || !len.is_multiple_of(8) {
            return fail(Errno::EINVAL);
        }
        self.write::<u64>(at, ALL_CPUS & !self.scheduling(id)?.excluded_cpus)?;
        Ok(8)
    }

    pub(super) fn sys_sched_setaffinity(&self, id: i32, len: u32, at: u64) -> Result {
        match abi::decode_padded::<u64>(&self.read_bytes(at, len.min(8).into())?) & ALL_CPUS {
            0 => fail(Errno::EINVAL),
            cpus => self.reschedule(id, |it| it.excluded_cpus = !cpus),
        }
    }

    pub(super) fn sys_getcpu(&self, cpu_at: u64, node_at: u64) -> Result {
        self.write_optional::<u32>(
            optional(cpu_at),
            self.scheduling(0)?.excluded_cpus.trailing_ones(),
        )?;
        self.write_optional::<u32>(optional(node_at), 0)
    }
}
