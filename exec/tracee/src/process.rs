//! A traced process: its memory and its lifetime.

use crate::breakpoints::Breakpoints;
use crate::layout::{MappedFile, MappedFiles};
use crate::loader::Origin;
use crate::thread::reap;
use crate::{Result, Tracer, errno_of};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::uio::{RemoteIoVec, process_vm_readv, process_vm_writev};
use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;
use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{IoSlice, IoSliceMut};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

/// A real process. It is killed when the last reference to it is dropped.
pub struct Process {
    pub(crate) tracer: Rc<Tracer>,
    /// See [`crate::Program::owner`].
    pub(crate) owner: String,
    /// The threads that have not been reaped, starting with the thread group leader. Empty after
    /// `kill`.
    pub(crate) threads: RefCell<Vec<Pid>>,
    /// The number of counting loops for which the code of this process has been searched.
    pub(crate) watches_applied: Cell<usize>,
    /// Whether code has been mapped since the last search for declared loops.
    pub(crate) may_have_declared_loops: Cell<bool>,
    /// Shared by the processes of one address space.
    pub(crate) breakpoints: Rc<RefCell<Breakpoints>>,
    /// Shared like `breakpoints`.
    pub(crate) files: Rc<RefCell<MappedFiles>>,
    pub(crate) origin: Rc<Origin>,
}

/// A memory mapping.
pub struct Region {
    pub addresses: Range<u64>,
    /// Such as `r-xp`.
    pub access: String,
    pub offset: u64,
    /// 0 for anonymous memory, and 1 for a file.
    pub inode: u64,
    /// The simulated path, or a name such as `[stack]`.
    pub path: String,
}

impl Region {
    /// Parses a line of `/proc/PID/maps`.
    fn parse(line: &str) -> Option<Region> {
        let mut fields = line.splitn(6, ' ');
        let hex = |text| u64::from_str_radix(text, 16).ok();
        let (start, end) = fields.next()?.split_once('-')?;
        Some(Region {
            addresses: hex(start)?..hex(end)?,
            access: fields.next()?.into(),
            offset: hex(fields.next()?)?,
            inode: fields.nth(1)?.parse().ok()?,
            path: fields.next().unwrap_or_default().trim().into(),
        })
    }
}

impl Process {
    pub(crate) fn new(
        tracer: Rc<Tracer>,
        pid: Pid,
        owner: String,
        breakpoints: Rc<RefCell<Breakpoints>>,
        files: Rc<RefCell<MappedFiles>>,
        origin: Rc<Origin>,
    ) -> Rc<Process> {
        let threads = RefCell::new(vec![pid]);
        let process = Rc::new(Process {
            tracer,
            owner,
            threads,
            may_have_declared_loops: Cell::new(true),
            watches_applied: Cell::new(0),
            breakpoints,
            files,
            origin,
        });
        process
            .tracer
            .processes
            .borrow_mut()
            .push(Rc::downgrade(&process));
        process
    }

    /// Returns the real process id. Fails after `kill`, because the id may then belong to an
    /// unrelated process.
    pub(crate) fn pid(&self) -> Result<Pid> {
        self.threads.borrow().first().copied().ok_or(Errno::ESRCH)
    }

    /// Reads memory. Fails with `EFAULT` unless the whole range is readable.
    pub fn read(&self, address: u64, len: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.read_into(address, &mut bytes).map(|()| bytes)
    }

    pub fn read_into(&self, address: u64, bytes: &mut [u8]) -> Result<()> {
        let base = address as usize;
        let len = bytes.len();
        if len == 0 {
            return Ok(());
        }
        let local = IoSliceMut::new(bytes);
        let remote = RemoteIoVec { base, len };
        whole(process_vm_readv(self.pid()?, &mut [local], &[remote]), len)
    }

    /// Writes memory. Fails with `EFAULT` unless the whole range is writable.
    pub fn write(&self, address: u64, bytes: &[u8]) -> Result<()> {
        let base = address as usize;
        let len = bytes.len();
        if len == 0 {
            return Ok(());
        }
        let local = IoSlice::new(bytes);
        let remote = RemoteIoVec { base, len };
        whole(process_vm_writev(self.pid()?, &[local], &[remote]), len)
    }

    /// Returns the initial environment, in which each entry ends with a zero byte.
    pub fn environment(&self) -> Result<Vec<u8>> {
        let Range { start, end } = self.origin.environment;
        self.read(start, (end - start) as usize)
    }

    /// The initial auxiliary vector, in the format of `/proc/PID/auxv`.
    pub fn auxiliary_vector(&self) -> &[u8] {
        &self.origin.auxiliary_vector
    }

    pub fn executable(&self) -> &MappedFile {
        &self.origin.executable
    }

    /// Returns the memory mappings with their real paths and inodes, ordered by address.
    pub(crate) fn real_regions(&self) -> Result<Vec<Region>> {
        let maps = fs::read(format!("/proc/{}/maps", self.pid()?)).map_err(errno_of)?;
        Ok(String::from_utf8_lossy(&maps)
            .lines()
            .filter_map(Region::parse)
            .collect())
    }

    /// Returns fields of the real `/proc/PID/stat` by their numbers in proc(5). Returns zeros if
    /// the file cannot be read.
    fn stat_fields<const N: usize>(&self, numbers: [usize; N]) -> [u64; N] {
        let read = |pid| fs::read_to_string(format!("/proc/{pid}/stat")).ok();
        let stat = self.pid().ok().and_then(read).unwrap_or_default();
        // Field 2 is the name, which may contain spaces.
        let fields: Vec<&str> = stat
            .rsplit(") ")
            .next()
            .unwrap_or_default()
            .split(' ')
            .collect();
        numbers.map(|number| {
            fields
                .get(number - 3)
                .and_then(|it| it.parse().ok())
                .unwrap_or(0)
        })
    }

    /// The initial stack pointer of the first thread.
    pub fn stack_start(&self) -> u64 {
        self.origin.stack_pointer
    }

    /// The real CPU time of all threads, or zero after `kill`.
    pub(crate) fn cpu_time(&self) -> Duration {
        let mut time = libc::timespec {
            tv_sec: 0,
            tv_nsec: 0,
        };
        if let Ok(clock) = self.pid().and_then(clock_getcpuclockid) {
            // SAFETY: `time` is valid for writes. (A simulation replaces the C library's function.)
            unsafe { libc::syscall(libc::SYS_clock_gettime, clock.as_raw(), &raw mut time) };
        }
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    }

    /// Returns a cheap upper bound on the total size of [`Self::regions`], or of the private and
    /// writable ones. The bound depends on the host, so it may only serve to skip the exact sum.
    pub fn mapped_bytes_max(&self, is_data_only: bool) -> Option<u64> {
        let statm = fs::read_to_string(format!("/proc/{}/statm", self.pid().ok()?)).ok()?;
        let column = if is_data_only { 5 } else { 0 };
        let pages: u64 = statm.split(' ').nth(column)?.parse().ok()?;
        let reserved = crate::layout::RESERVED;
        Some(pages * 4096 + (reserved.end - reserved.start))
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.stat_fields([24])[0] * 4096
    }

    /// The proportional set size (PSS), or the resident set size if the PSS is unavailable.
    pub(crate) fn proportional_bytes(&self) -> u64 {
        let kilobytes = || {
            let text = fs::read_to_string(format!("/proc/{}/smaps_rollup", self.pid().ok()?));
            let text = text.ok()?;
            let value = text.lines().find_map(|line| line.strip_prefix("Pss:"))?;
            value.split_whitespace().next()?.parse::<u64>().ok()
        };
        kilobytes().map_or_else(|| self.resident_bytes(), |kilobytes| kilobytes * 1024)
    }

    /// Kills the process and reaps its threads. All later operations fail with `ESRCH`.
    pub fn kill(&self) {
        let Ok(pid) = self.pid() else {
            return;
        };
        let _ = kill(pid, Signal::SIGKILL);
        // The thread group leader can be reaped only after all other threads.
        for tid in self.threads.take().into_iter().skip(1) {
            reap(tid);
        }
        let mut ended = self.tracer.ended_cpu.borrow_mut();
        *ended.entry(self.owner.clone()).or_default() += reap(pid);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

fn whole(copied: Result<usize>, len: usize) -> Result<()> {
    if copied == Ok(len) {
        Ok(())
    } else {
        Err(Errno::EFAULT)
    }
}
