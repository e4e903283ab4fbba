//! What a process can learn about its machine and its resources.

use super::abi::{self, Rusage, Sysinfo, TimeValue, Timeval, Tms, Utsname};
use super::process::ThreadState;
use super::task::{Task, optional};
use super::{Result, fail, unimplemented};
use gamekeeper_io::time::NS_PER_S;
use libc::*;
use nix::errno::Errno;

/// The user id and group id of every process on a machine without an image.
pub const USER: u32 = 1000;
/// The number of CPUs and the memory size that every machine reports.
pub const CPUS: u32 = 2;
pub const MEMORY_BYTES: u64 = 4 << 30;

const TIMER_SLACK_NS: u64 = 50_000;
const NAME_BYTES: usize = 16;

impl Task {
    /// Writes a `struct rusage`.
    pub(super) fn write_usage(&self, address: u64, cpu_ns: u64) -> Result {
        let usage = Rusage {
            user: Timeval::from_ns(cpu_ns),
            ..Default::default()
        };
        self.write(address, usage)
    }

    pub(super) fn sys_times(&self, address: u64) -> Result {
        const NS_PER_TICK: u64 = 10_000_000;
        let times = Tms {
            user: self.process.cpu_ns.get() / NS_PER_TICK,
            children_user: self.process.children_cpu_ns.get() / NS_PER_TICK,
            ..Default::default()
        };
        self.write_optional(optional(address), times)?;
        Ok(self.kernel.monotonic_ns() / NS_PER_TICK)
    }

    pub(super) fn sys_uname(&self, address: u64) -> Result {
        let text = |text: &str| abi::decode_padded(text.as_bytes());
        let names = Utsname {
            system: text("Linux"),
            host: text(self.kernel.machine.image.hostname()),
            release: text("6.1.0"),
            version: text("#1 SMP"),
            machine: text("x86_64"),
            domain: text("(none)"),
        };
        self.write_bytes(address, &abi::encode(names))?;
        Ok(0)
    }

    pub(super) fn sys_sysinfo(&self, address: u64) -> Result {
        let info = Sysinfo {
            uptime_s: self.kernel.monotonic_ns() / NS_PER_S,
            total_memory: MEMORY_BYTES,
            free_memory: MEMORY_BYTES / 4 * 3,
            processes: 1,
            unit_bytes: 1,
            ..Default::default()
        };
        self.write(address, info)
    }

    pub(super) fn sys_getrandom(&self, address: u64, len: u64) -> Result {
        let bytes = self.kernel.machine.random_bytes(len.min(32 << 20) as usize);
        self.write_bytes(address, &bytes)?;
        Ok(bytes.len() as u64)
    }

    /// The name of a thread. The first thread of a machine has the name of its executable.
    pub(super) fn name_of(&self, thread: &ThreadState) -> Vec<u8> {
        let mut name = thread.name.borrow().clone();
        if name.is_empty() {
            name = self.process.name().into_bytes();
        }
        name.truncate(NAME_BYTES - 1);
        name
    }

    pub(super) fn sys_getrusage(&self, who: i32, address: u64) -> Result {
        let cpu_ns = match who {
            RUSAGE_SELF => &self.process.cpu_ns,
            RUSAGE_CHILDREN => &self.process.children_cpu_ns,
            RUSAGE_THREAD => &self.thread.cpu_ns,
            _ => return fail(Errno::EINVAL),
        };
        self.write_usage(address, cpu_ns.get())
    }

    pub(super) fn sys_prctl(&self, option: i32, argument: u64, second: u64) -> Result {
        let state = || self.process.state.borrow_mut();
        match option {
            PR_SET_NAME => drop(self.thread.name.replace(self.read_path(argument)?)),
            PR_GET_NAME => {
                let mut name = self.name_of(&self.thread);
                name.resize(NAME_BYTES, 0);
                self.write_bytes(argument, &name)?;
            }
            PR_SET_PDEATHSIG if argument <= 64 => {
                self.process.parent_death_signal.set(argument as i32)
            }
            PR_GET_PDEATHSIG => {
                return self.write(argument, self.process.parent_death_signal.get() as u32);
            }
            PR_SET_DUMPABLE if argument <= 1 => state().is_dumpable = argument == 1,
            PR_GET_DUMPABLE => return Ok(state().is_dumpable.into()),
            PR_SET_THP_DISABLE => state().is_thp_disabled = argument != 0,
            PR_GET_THP_DISABLE => return Ok(state().is_thp_disabled.into()),
            PR_SET_KEEPCAPS if argument <= 1 => state().keeps_capabilities = argument == 1,
            PR_GET_KEEPCAPS => return Ok(state().keeps_capabilities.into()),
            PR_SET_TIMERSLACK => state().timer_slack_ns = (argument > 0).then_some(argument),
            PR_GET_TIMERSLACK => return Ok(state().timer_slack_ns.unwrap_or(TIMER_SLACK_NS)),
            PR_SET_CHILD_SUBREAPER => self.process.is_subreaper.set(argument != 0),
            PR_GET_CHILD_SUBREAPER => {
                return self.write::<u32>(argument, self.process.is_subreaper.get().into());
            }
            PR_CAPBSET_READ | PR_CAPBSET_DROP | PR_CAP_AMBIENT | PR_GET_SECUREBITS
            | PR_SET_SECUREBITS => {
                return self.control_capabilities(option, argument, second);
            }
            PR_SET_PDEATHSIG | PR_SET_DUMPABLE | PR_SET_KEEPCAPS => {
                return fail(Errno::EINVAL);
            }
            PR_GET_SECCOMP => return Ok(SECCOMP_MODE_DISABLED.into()),
            PR_GET_NO_NEW_PRIVS => return Ok(1),
            // These settings have no effect that a simulated process could observe.
            PR_SET_NO_NEW_PRIVS
            | PR_SET_PTRACER
            | PR_MCE_KILL
            | PR_TASK_PERF_EVENTS_DISABLE
            | PR_TASK_PERF_EVENTS_ENABLE => {}
            // Linux returns this for options that it does not know.
            _ => return self.reject(unimplemented::prctl(option), Errno::EINVAL),
        }
        Ok(0)
    }
}
