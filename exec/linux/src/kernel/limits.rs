//! Resource limits (`getrlimit(2)`). A process may set any of them.
//!
//! The limits on descriptors, processes and file sizes are enforced. Those on memory, CPU time and
//! queued signals end the run when they would take effect, because the simulator does not account
//! for these resources as Linux does. The others restrict nothing that is simulated.

use super::abi::Rlimit;
use super::process::Process;
use super::task::Task;
use super::{MEMORY_BYTES, Result, fail};
use crate::disk::PAGE_BYTES;
use gamekeeper_io::time::NS_PER_S;
use gamekeeper_tracee::{STACK, Stop};
use libc::*;
use nix::errno::Errno;
use std::collections::BTreeMap;
use std::ops::Range;
use syscalls::Sysno;

/// The size of the main thread's stack, whatever the limit is.
const STACK_BYTES: u64 = STACK.end - STACK.start;
/// A fault within this distance below the stack is an overflow. Nothing is mapped there.
const STACK_GAP_BYTES: u64 = 120 << 20;
/// The first signal that is queued rather than merged.
const REALTIME_SIGNAL_MIN: i32 = 32;
/// Scanning a limited stack is slow, so it is measured once in this many stops.
const STOPS_PER_MEASUREMENT: u64 = 256;
const MAPPING_LIMITS: [u32; 2] = [RLIMIT_AS, RLIMIT_DATA];

/// The name and the unit of each resource in `/proc/PID/limits`, by number.
const RESOURCES: [(&str, &str); 16] = [
    ("cpu time", "seconds"),
    ("file size", "bytes"),
    ("data size", "bytes"),
    ("stack size", "bytes"),
    ("core file size", "bytes"),
    ("resident set", "bytes"),
    ("processes", "processes"),
    ("open files", "files"),
    ("locked memory", "bytes"),
    ("address space", "bytes"),
    ("file locks", "locks"),
    ("pending signals", "signals"),
    ("msgqueue size", "bytes"),
    ("nice priority", ""),
    ("realtime priority", ""),
    ("realtime timeout", "us"),
];

/// The limits of a process, by the number of the resource.
#[derive(Clone)]
pub(super) struct Limits([Rlimit; RESOURCES.len()]);

impl Limits {
    /// The limits with which a command starts.
    pub(super) fn initial(is_container: bool) -> Limits {
        Limits(std::array::from_fn(|resource| {
            let (soft, hard) = match resource as u32 {
                RLIMIT_STACK => (STACK_BYTES, RLIM_INFINITY),
                RLIMIT_NOFILE if is_container => (65_536, 1 << 20),
                RLIMIT_NOFILE => (65_536, 65_536),
                RLIMIT_CORE => (0, RLIM_INFINITY),
                RLIMIT_NICE | RLIMIT_RTPRIO => (0, 0),
                _ => (RLIM_INFINITY, RLIM_INFINITY),
            };
            Rlimit { soft, hard }
        }))
    }

    /// Returns the text of `/proc/PID/limits`.
    pub(super) fn format(&self) -> String {
        let format_value = |value| match value {
            RLIM_INFINITY => "unlimited".into(),
            _ => u64::to_string(&value),
        };
        let mut text = format!(
            "{:<26}{:<21}{:<21}Units\n",
            "Limit", "Soft Limit", "Hard Limit"
        );
        for ((name, unit), limit) in RESOURCES.iter().zip(self.0) {
            let soft = format_value(limit.soft);
            let hard = format_value(limit.hard);
            text += &format!("Max {name:<22}{soft:<21}{hard:<21}{unit:<10}\n");
        }
        text
    }
}

/// What a process has used of the resources that only its limits need counted.
#[derive(Default)]
pub(super) struct Usage {
    stops: u64,
    /// Disjoint ranges of locked pages.
    locked: Vec<Range<u64>>,
    /// The mapped bytes when each of `MAPPING_LIMITS` was set. A limit only prevents growth.
    tolerated_bytes: BTreeMap<u32, u64>,
}

impl Usage {
    /// Returns the number of bytes that are locked afterwards.
    fn lock(&mut self, pages: Range<u64>) -> u64 {
        self.unlock(&pages);
        self.locked.push(pages);
        let count: u64 = self.locked.iter().map(|it| it.end - it.start).sum();
        count.saturating_mul(PAGE_BYTES).min(MEMORY_BYTES)
    }

    fn unlock(&mut self, pages: &Range<u64>) {
        let remainders = |old: &Range<u64>| {
            [
                old.start..old.end.min(pages.start),
                old.start.max(pages.end)..old.end,
            ]
        };
        self.locked = self
            .locked
            .iter()
            .flat_map(remainders)
            .filter(|it| !it.is_empty())
            .collect();
    }
}

impl Task {
    /// The soft and the hard limit of a resource.
    pub(super) fn limit(&self, resource: u32) -> Rlimit {
        self.process.state.borrow().limits.0[resource as usize]
    }

    fn is_limited(&self, resource: u32) -> bool {
        self.limit(resource).soft < i64::MAX as u64
    }

    pub(super) fn sys_prlimit(
        &self,
        id: i32,
        resource: u32,
        new: Option<u64>,
        old: Option<u64>,
    ) -> Result {
        let process = self.process_or_self(id)?;
        if process.id != self.process.id && !self.has_ids_of(&process) {
            return fail(Errno::EPERM);
        }
        if resource as usize >= RESOURCES.len() {
            return fail(Errno::EINVAL);
        }
        let before = process.state.borrow().limits.0[resource as usize];
        if let Some(new) = new {
            let limit: Rlimit = self.read(new)?;
            if limit.soft > limit.hard {
                return fail(Errno::EINVAL);
            }
            // Even root in a container lacks `CAP_SYS_RESOURCE`.
            if limit.hard > before.hard {
                return fail(Errno::EPERM);
            }
            process.state.borrow_mut().limits.0[resource as usize] = limit;
            if MAPPING_LIMITS.contains(&resource) {
                let bytes = mapped_bytes(&process, resource);
                process
                    .usage
                    .borrow_mut()
                    .tolerated_bytes
                    .insert(resource, bytes);
            }
        }
        self.write_optional(old, before)
    }

    /// Sums a quantity over the processes of the caller's real user.
    fn total_of_user(&self, count: impl Fn(&Process) -> usize) -> u64 {
        let user = self.credentials().user.real;
        let owned = self
            .kernel
            .processes_where(|it| it.state.borrow().credentials.user.real == user);
        owned.iter().map(|it| count(it) as u64).sum()
    }

    /// Fails with `EAGAIN` if `RLIMIT_NPROC` forbids another thread or process. Root is exempt, and
    /// zombies count (`copy_process`).
    pub(super) fn check_process_limit(&self) -> Result<()> {
        if self.is_limited(RLIMIT_NPROC)
            && self.credentials().user.real != 0
            && self.total_of_user(|it| it.threads.borrow().len().max(1))
                >= self.limit(RLIMIT_NPROC).soft
        {
            return fail(Errno::EAGAIN);
        }
        Ok(())
    }

    /// Raises `SIGXFSZ` and fails with `EFBIG` if `RLIMIT_FSIZE` forbids a file of `len` bytes.
    pub(super) fn check_file_limit(&self, len: u64) -> Result<()> {
        if len > self.limit(RLIMIT_FSIZE).soft {
            self.raise(SIGXFSZ);
            return fail(Errno::EFBIG);
        }
        Ok(())
    }

    /// Returns how many of `len` bytes `RLIMIT_FSIZE` allows at an offset. Only a write that cannot
    /// even begin fails (`generic_write_check_limits`).
    pub(super) fn limit_write(&self, at: u64, len: u64) -> Result {
        self.check_file_limit(at.saturating_add(1))?;
        Ok(len.min(self.limit(RLIMIT_FSIZE).soft - at))
    }

    /// Describes the limit or timer because of which Linux would not let the thread continue from
    /// this stop as the simulator does, if there is one.
    pub(super) fn find_unenforced_limit(
        &self,
        stop: &std::result::Result<Stop, Errno>,
    ) -> Option<String> {
        let resource = match stop {
            _ if self.process.cpu_ns.get() / NS_PER_S >= self.limit(RLIMIT_CPU).soft => RLIMIT_CPU,
            Ok(Stop::Computing) if self.is_limited(RLIMIT_CPU) => RLIMIT_CPU,
            Ok(Stop::Computing) if self.process.timers.borrow().awaits_cpu_time() => {
                return Some(
                    "has a timer on CPU time, which cannot interrupt a computation".into(),
                );
            }
            Ok(Stop::Computing) => self.find_exceeded_memory()?,
            Ok(Stop::Fault(info)) if self.is_in_missing_stack(info) => {
                return Some(format!(
                    "needs a stack of more than {} MiB",
                    STACK_BYTES >> 20
                ));
            }
            Ok(Stop::Fault(_)) => self.find_exceeded_memory()?,
            Ok(Stop::Syscall { number, args }) => {
                // Small allocations are not intercepted, and any call may be the last or block forever.
                self.find_exceeded_mappings()
                    .or_else(|| self.find_limit_of_call(Sysno::new(*number as usize)?, args))?
            }
            // The process is gone, so its memory can no longer be measured.
            Err(Errno::ENOMEM) => MAPPING_LIMITS.into_iter().find(|it| {
                self.limit(*it).soft <= self.kernel.machine.tracer().limits.memory_bytes
            })?,
            _ => return None,
        };
        let (name, _) = RESOURCES[resource as usize];
        Some(format!(
            "has reached its limit on {name} (`ulimit`), which is not enforced"
        ))
    }

    fn find_limit_of_call(&self, call: Sysno, args: &[u64; 6]) -> Option<u32> {
        let usage = &self.process.usage;
        usage.borrow_mut().stops += 1;
        let pages = match call {
            Sysno::mlockall | Sysno::munlockall => 0..u64::MAX,
            _ => args[0] / PAGE_BYTES..args[0].saturating_add(args[1]).div_ceil(PAGE_BYTES),
        };
        match call {
            Sysno::mlock | Sysno::mlock2 | Sysno::mlockall => {
                let locked_bytes = usage.borrow_mut().lock(pages);
                (locked_bytes > self.limit(RLIMIT_MEMLOCK).soft).then_some(RLIMIT_MEMLOCK)
            }
            Sysno::munlock | Sysno::munlockall | Sysno::munmap => {
                usage.borrow_mut().unlock(&pages);
                None
            }
            _ if self.is_limited(RLIMIT_SIGPENDING) && queues_signal(call, args) => {
                let queued = self.total_of_user(count_queued_signals);
                (queued >= self.limit(RLIMIT_SIGPENDING).soft).then_some(RLIMIT_SIGPENDING)
            }
            // These calls may destroy the evidence.
            Sysno::exit
            | Sysno::exit_group
            | Sysno::execve
            | Sysno::execveat
            | Sysno::kill
            | Sysno::tkill
            | Sysno::tgkill
            | Sysno::setrlimit
            | Sysno::prlimit64 => self.find_exceeded_stack(),
            _ if usage.borrow().stops.is_multiple_of(STOPS_PER_MEASUREMENT) => {
                self.find_exceeded_stack()
            }
            _ => None,
        }
    }

    fn find_exceeded_memory(&self) -> Option<u32> {
        self.find_exceeded_mappings()
            .or_else(|| self.find_exceeded_stack())
    }

    fn find_exceeded_stack(&self) -> Option<u32> {
        self.has_exceeded_stack().then_some(RLIMIT_STACK)
    }

    fn find_exceeded_mappings(&self) -> Option<u32> {
        MAPPING_LIMITS
            .into_iter()
            .filter(|it| self.is_limited(*it))
            .find(|resource| {
                let tolerated = self
                    .process
                    .usage
                    .borrow()
                    .tolerated_bytes
                    .get(resource)
                    .copied();
                let allowed = self.limit(*resource).soft.max(tolerated.unwrap_or(0));
                let bound = self
                    .process
                    .tracee
                    .borrow()
                    .mapped_bytes_max(*resource == RLIMIT_DATA);
                bound.is_none_or(|it| it > allowed)
                    && mapped_bytes(&self.process, *resource) > allowed
            })
    }

    /// True if the main thread has written to its stack beyond a lowered limit.
    fn has_exceeded_stack(&self) -> bool {
        let forbidden_bytes = STACK_BYTES.saturating_sub(self.limit(RLIMIT_STACK).soft);
        forbidden_bytes > 0
            && self
                .read_bytes(STACK.start, forbidden_bytes)
                .is_ok_and(|bytes| bytes != vec![0; bytes.len()])
    }

    /// True for a fault at an address to which a raised limit would let the stack grow.
    fn is_in_missing_stack(&self, info: &gamekeeper_tracee::SignalInfo) -> bool {
        // `si_addr` is the third word of a `siginfo_t`.
        let [_, _, address, ..]: [u64; 16] = bytemuck::cast(*info);
        let missing_bytes = self.limit(RLIMIT_STACK).soft.saturating_sub(STACK_BYTES);
        (STACK.start - missing_bytes.min(STACK_GAP_BYTES)..STACK.start).contains(&address)
    }
}

/// Measures what one of `MAPPING_LIMITS` limits.
fn mapped_bytes(process: &Process, resource: u32) -> u64 {
    let mut regions = process.tracee.borrow().regions().unwrap_or_default();
    // Linux maps only the part of the stack that is used.
    regions.retain(|it| !STACK.contains(&it.addresses.start));
    if resource == RLIMIT_DATA {
        regions.retain(|it| it.access.contains('w') && it.access.ends_with('p'));
    }
    regions
        .iter()
        .map(|it| it.addresses.end - it.addresses.start)
        .sum()
}

/// True for a call that fails at `RLIMIT_SIGPENDING` (`__send_signal_locked`).
fn queues_signal(call: Sysno, args: &[u64; 6]) -> bool {
    match call {
        Sysno::rt_sigqueueinfo | Sysno::rt_tgsigqueueinfo | Sysno::timer_create => true,
        Sysno::tkill => args[1] as i32 >= REALTIME_SIGNAL_MIN,
        Sysno::tgkill => args[2] as i32 >= REALTIME_SIGNAL_MIN,
        _ => false,
    }
}

/// Counts what `RLIMIT_SIGPENDING` limits. Every timer reserves a signal (`timer_create(2)`).
fn count_queued_signals(process: &Process) -> usize {
    let threads = process.threads.borrow();
    let of_threads: usize = threads.iter().map(|it| it.pending.borrow().len()).sum();
    of_threads + process.pending.borrow().len() + process.timers.borrow().created.len()
}
