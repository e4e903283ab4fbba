//! The resources that the traced processes of one simulation share.

use crate::debug::Debugging;
use crate::sites::Sites;
use crate::spin::Loops;
use crate::{Cpu, Process, Result, Symbols, errno_of, stub};
use nix::sched::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::mman::{MapFlags, ProtFlags, mmap, munmap};
use nix::sys::resource::{Resource, UsageWho, getrlimit, getrusage, setrlimit};
use nix::sys::signal::{
    SaFlags, SigAction, SigEvent, SigHandler, SigSet, SigevNotify, Signal, sigaction,
};
use nix::sys::time::TimeValLike;
use nix::sys::timer::{Expiration, Timer, TimerSetTimeFlags};
use nix::time::ClockId;
use nix::unistd::{Pid, gettid};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::num::NonZeroUsize;
use std::os::unix::fs::MetadataExt;
use std::ptr::NonNull;
use std::rc::{Rc, Weak};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const PAGE_BYTES: NonZeroUsize = NonZeroUsize::new(4096).unwrap();
/// The period of the real timer that interrupts the wait for a thread that does not stop.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// The virtual time that a reading of a clock takes, including the computation before it.
///
/// A program that times a short computation measures this value, and a smaller one suggests an
/// impossibly fast processor. For example, .NET enlarges a batch of `pause` instructions until it
/// takes 4 µs, and scales all of its spin-waits by the result.
pub const READING_NS: u64 = 5_000;
/// After this many readings through the vDSO, the next is a system call. A loop that waits for a
/// time thus lets other threads run.
pub const READINGS_PER_STOP: u64 = 128;
/// The number of ticks between two measurements of the memory in use.
const MEMORY_TICKS: u64 = 5;

thread_local! {
    /// The number of timer ticks that this thread has received.
    static TICKS: AtomicU64 = const { AtomicU64::new(0) };
}

/// The CPU of each live tracer in this process.
static CPUS_IN_USE: Mutex<Vec<usize>> = Mutex::new(Vec::new());

/// Identifies the contents of a file without reading them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct FileVersion {
    device: u64,
    inode: u64,
    modified_s: i64,
    modified_ns: i64,
}

pub(crate) fn version_of(status: &Metadata) -> Option<FileVersion> {
    Some(FileVersion {
        device: status.dev(),
        inode: status.ino(),
        modified_s: status.mtime(),
        modified_ns: status.mtime_nsec(),
    })
}

/// The page from which traced processes read the time. The code in `stub` depends on this layout.
#[repr(C)]
pub(crate) struct ClockPage {
    reads_left: AtomicU64,
    monotonic_ns: AtomicU64,
    wall_offset_ns: AtomicU64,
}

/// The real resources that the processes of a tracer may use.
#[derive(Clone, Copy, Default)]
pub struct Limits {
    /// The CPU time of a thread between two system calls; see [`crate::Stop::Computing`].
    pub compute: Duration,
    /// The resident memory of all processes together; see [`crate::Thread::resume`].
    pub memory_bytes: u64,
}

/// Starts and controls processes. A tracer belongs to the thread that created it, as ptrace
/// requires.
pub struct Tracer {
    pub(crate) clock_file: File,
    clock: NonNull<ClockPage>,
    pub limits: Limits,
    pub(crate) processes: RefCell<Vec<Weak<Process>>>,
    /// The CPU time of the processes that have ended, by owner.
    pub(crate) ended_cpu: RefCell<BTreeMap<String, Duration>>,
    /// The state of the emulated `rdrand`.
    pub(crate) rdrand: Cell<u64>,
    profile: Cell<Cpu>,
    pub(crate) empty_program: File,
    /// The value of `TICKS` when the memory in use was last measured.
    measured_ticks: Cell<u64>,
    pub(crate) loops: Loops,
    pub(crate) debugging: Debugging,
    /// The symbols of the files that exist only in this run.
    pub(crate) symbols: RefCell<BTreeMap<FileVersion, Option<Arc<Symbols>>>>,
    /// The sites of the files that exist only in this run.
    pub(crate) sites: RefCell<BTreeMap<FileVersion, Arc<Sites>>>,
    cpu: usize,
    _tick: Timer,
}

impl Tracer {
    /// Creates a tracer, and pins the calling thread to one CPU. Traced processes inherit that CPU,
    /// because a switch between tracer and tracee is several times faster on the same CPU.
    pub fn new(limits: Limits) -> Result<Rc<Tracer>> {
        // The caller keeps a descriptor for each file that a traced process has open or mapped.
        let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max)?;
        let tick = start_ticks()?;
        let clock_file = Tracer::memory_file()?;
        clock_file
            .set_len(PAGE_BYTES.get() as u64)
            .map_err(errno_of)?;
        let empty_program = stub::create_empty_program()?;
        let cpu = pin_to_least_used_cpu()?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the kernel chooses the address, so the mapping replaces nothing.
        let clock = unsafe {
            mmap(
                None,
                PAGE_BYTES,
                access,
                MapFlags::MAP_SHARED,
                &clock_file,
                0,
            )
        }?;
        Ok(Rc::new(Tracer {
            clock_file,
            clock: clock.cast(),
            limits,
            processes: RefCell::default(),
            ended_cpu: RefCell::default(),
            rdrand: Cell::default(),
            profile: Cell::default(),
            empty_program,
            measured_ticks: Cell::default(),
            loops: Loops::default(),
            debugging: Debugging::default(),
            symbols: RefCell::default(),
            sites: RefCell::default(),
            cpu,
            _tick: tick,
        }))
    }

    /// Chooses the processor that programs see. Call this before [`Tracer::spawn`].
    pub fn set_profile(&self, profile: Cpu) {
        self.profile.set(profile);
    }

    pub fn profile(&self) -> Cpu {
        self.profile.get()
    }

    /// Creates an empty file in memory, which traced processes can map or execute.
    pub fn memory_file() -> Result<File> {
        memfd_create(c"simulated", MFdFlags::MFD_CLOEXEC).map(File::from)
    }

    fn clock(&self) -> &ClockPage {
        // SAFETY: the page stays mapped until `drop`, and its file is never truncated. Other
        // processes write to it, but all fields are atomics, for which every value is valid.
        unsafe { self.clock.as_ref() }
    }

    /// Sets the time that the next thread reads. The wall clock is the sum of the two arguments.
    pub fn set_clock(&self, monotonic_ns: u64, wall_offset_ns: u64) {
        let clock = self.clock();
        clock.reads_left.store(READINGS_PER_STOP, Relaxed);
        clock.monotonic_ns.store(monotonic_ns, Relaxed);
        clock.wall_offset_ns.store(wall_offset_ns, Relaxed);
    }

    /// Reads the monotonic time on behalf of a thread, as the vDSO does.
    pub(crate) fn read_clock(&self) -> u64 {
        let before_ns = self.clock().monotonic_ns.fetch_add(READING_NS, Relaxed);
        before_ns.wrapping_add(READING_NS)
    }

    /// Returns the number of readings, by the vDSO and by `rdtsc`, since the clock was set to
    /// `monotonic_ns` for a thread that has now stopped.
    pub fn readings_since(&self, monotonic_ns: u64) -> u64 {
        let last_ns = self.clock().monotonic_ns.load(Relaxed);
        // The process can write any value to the page. One `rdtsc` may follow the vDSO's readings.
        (last_ns.saturating_sub(monotonic_ns) / READING_NS).min(READINGS_PER_STOP + 1)
    }

    /// Measures the memory of all processes if that is due. Returns true if it exceeds the limit.
    pub(crate) fn measure_memory(&self) -> bool {
        if ticks() - self.measured_ticks.get() < MEMORY_TICKS {
            return false;
        }
        let mut known = self.processes.borrow_mut();
        known.retain(|process| process.strong_count() > 0);
        let all = || known.iter().filter_map(Weak::upgrade);
        let exceeds = |size: fn(&Process) -> u64| {
            all().map(|process| size(&process)).sum::<u64>() > self.limits.memory_bytes
        };
        // Check the resident size first because it is cheap to read, although it counts a shared
        // page once for each process.
        let is_exceeded = exceeds(Process::resident_bytes) && exceeds(Process::proportional_bytes);
        self.measured_ticks.set(ticks());
        is_exceeded
    }

    /// Returns roughly how long the tracer has existed. Within a simulation, `Instant` is virtual.
    pub fn real_time(&self) -> Duration {
        TICK * ticks() as u32
    }

    /// Returns the real CPU time of the tracer's thread and of all its processes.
    pub fn cpu_time(&self) -> Duration {
        let own_us = getrusage(UsageWho::RUSAGE_THREAD).map_or(0, |usage| {
            (usage.user_time() + usage.system_time()).num_microseconds()
        });
        self.cpu_time_by_owner().values().sum::<Duration>() + Duration::from_micros(own_us as u64)
    }

    /// Returns the real CPU time of the processes of each [`crate::Program::owner`].
    pub fn cpu_time_by_owner(&self) -> BTreeMap<String, Duration> {
        let mut times = self.ended_cpu.borrow().clone();
        for process in self.processes.borrow().iter().filter_map(Weak::upgrade) {
            *times.entry(process.owner.clone()).or_default() += process.cpu_time();
        }
        times
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // SAFETY: `new` mapped this page, and references to it borrow `self`.
        let _ = unsafe { munmap(self.clock.cast(), PAGE_BYTES.get()) };
        let mut in_use = CPUS_IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(index) = in_use.iter().position(|cpu| *cpu == self.cpu) {
            in_use.swap_remove(index);
        }
    }
}

fn ticks() -> u64 {
    TICKS.with(|ticks| ticks.load(Relaxed))
}

fn pin_to_least_used_cpu() -> Result<usize> {
    let this_thread = Pid::from_raw(0);
    let allowed = sched_getaffinity(this_thread)?;
    let current = sched_getcpu()?;
    let mut in_use = CPUS_IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
    let users = |cpu: usize| in_use.iter().filter(|used| **used == cpu).count();
    let cpus = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true));
    // Among equally used CPUs, keep the one that the operating system chose.
    let cpu = cpus.min_by_key(|cpu| (users(*cpu), *cpu != current));
    let cpu = cpu.unwrap_or(current);
    let mut only = CpuSet::new();
    only.set(cpu)?;
    sched_setaffinity(this_thread, &only)?;
    in_use.push(cpu);
    Ok(cpu)
}

/// Starts a timer that periodically interrupts the blocking calls of this thread.
fn start_ticks() -> Result<Timer> {
    extern "C" fn count(_: i32) {
        TICKS.with(|ticks| ticks.fetch_add(1, Relaxed));
    }
    let action = SigAction::new(
        SigHandler::Handler(count),
        SaFlags::empty(),
        SigSet::empty(),
    );
    // SAFETY: the handler only increments an atomic. That thread-local variable is initialised by
    // a constant and has no destructor, so accessing it neither allocates nor takes a lock. The
    // previous action is discarded without being called.
    unsafe { sigaction(Signal::SIGALRM, &action) }?;
    SigSet::from(Signal::SIGALRM).thread_unblock()?;
    let event = SigEvent::new(SigevNotify::SigevThreadId {
        signal: Signal::SIGALRM,
        thread_id: gettid().as_raw(),
        si_value: 0,
    });
    let mut timer = Timer::new(ClockId::CLOCK_MONOTONIC, event)?;
    timer.set(
        Expiration::Interval(TICK.into()),
        TimerSetTimeFlags::empty(),
    )?;
    Ok(timer)
}
