//! Priorities, policies and affinities. A thread can read back what it has set, but the seed alone
//! decides the schedule.

use super::abi;
use super::process::ThreadState;
use super::task::{Task, optional};
use super::{CPUS, Result, fail, unsupported};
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

    /// Like `scheduling`, for the calls that can also select a process group or a user.
    fn scheduling_of_one(&self, is_one: bool, id: i32) -> Result<Scheduling> {
        if !is_one {
            return unsupported("the priorities of process groups and users are not simulated");
        }
        self.scheduling(id)
    }

    pub(super) fn sys_getpriority(&self, which: u32, id: i32) -> Result {
        Ok((20 - self.scheduling_of_one(which == PRIO_PROCESS, id)?.nice) as u64)
    }

    /// Implements `setpriority`. An unprivileged user can only lower a priority.
    pub(super) fn sys_setpriority(&self, which: u32, id: i32, nice: i32) -> Result {
        if nice < self.scheduling_of_one(which == PRIO_PROCESS, id)?.nice {
            return fail(Errno::EACCES);
        }
        self.reschedule(id, |it| it.nice = nice.min(19))
    }

    pub(super) fn sys_ioprio_get(&self, which: i32, id: i32) -> Result {
        Ok(self
            .scheduling_of_one(which == IOPRIO_WHO_PROCESS, id)?
            .io_priority as u64)
    }

    pub(super) fn sys_ioprio_set(&self, which: i32, id: i32, priority: i32) -> Result {
        self.scheduling_of_one(which == IOPRIO_WHO_PROCESS, id)?;
        // The classes are none, real time, best effort and idle (`ioprio_set(2)`).
        match priority >> IOPRIO_CLASS_SHIFT {
            0 | 2 | 3 => self.reschedule(id, |it| it.io_priority = priority),
            1 => fail(Errno::EPERM),
            _ => fail(Errno::EINVAL),
        }
    }

    pub(super) fn sys_sched_getscheduler(&self, id: i32) -> Result {
        Ok(self.scheduling(id)?.policy as u64)
    }

    /// `sched_setscheduler`, or `sched_setparam` without a policy.
    pub(super) fn sys_sched_setscheduler(&self, id: i32, policy: Option<i32>, at: u64) -> Result {
        let old = self.scheduling(id)?.policy;
        let policy = policy.unwrap_or(old);
        let priority = self.read::<u32>(at)?;
        if policy & SCHED_RESET_ON_FORK != 0 {
            return unsupported("SCHED_RESET_ON_FORK is not simulated");
        }
        if policy == SCHED_DEADLINE || !priorities(policy)?.contains(&priority.into()) {
            return fail(Errno::EINVAL);
        }
        if priority > 0 || old == SCHED_IDLE && policy != SCHED_IDLE {
            return fail(Errno::EPERM);
        }
        self.reschedule(id, |it| it.policy = policy)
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
