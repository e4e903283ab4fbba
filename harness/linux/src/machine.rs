//! A simulated machine: the state that outlives its processes, and the services that its kernel
//! needs from the rest of the run.

use crate::commands::debug::Agent;
use crate::commands::export::{Occasion, Recorder};
use crate::fs::{Disk, DiskModel, FileSystem, Inode, InodeId, SECTOR_BYTES, SharedVolume, Time};
use crate::inputs::Inputs;
use crate::kernel::{
    ConnectionHistory, Event, Kernel, Rejection, Segments, SyscallFilter, TimeWait, Unimplemented,
    Watchers,
};
use crate::run::crash_points::{CrashPoints, Kill};
use crate::run::read_error::ReadError;
use crate::run::setup::RecordedSetup;
use crate::run::sites::{Access, Call, Counter, Effect, SiteFault};
use crate::run::symptom::Backtrace;
use crate::schedule::Scheduler;
use crate::spec::image::Image;
use crate::stalls::CpuFaults;
use gamekeeper_io::simulated::mix;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::cli::print;
use gamekeeper_reports::rundir::{MachineNames, TraceKind};
use gamekeeper_reports::timeline::seconds;
use gamekeeper_runner::plan::{CrashPoint, StallPlace};
use gamekeeper_runner::scenario::Latency;
use gamekeeper_runtime::Runtime;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::random::{RandomStream, fork};
use gamekeeper_world::{HostId, SimRuntime, World};
use nix::errno::Errno;
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::task::Waker;

/// The number of bytes written between two checks of the total file size. Each write counts as at
/// least one page.
const UNCHECKED_BYTES_MAX: u64 = 16 << 20;
const WRITE_BYTES_MIN: u64 = 4096;

/// What all machines of a run share.
pub struct Shared {
    pub names: MachineNames,
    pub world: World,
    pub tracer: Rc<Tracer>,
    pub seed: u64,
    pub disk_model: DiskModel,
    pub sync_latency: Latency,
    pub timer_slack_ns: u64,
    /// Added to the wall clocks of the world.
    pub wall_offset_ms: i64,
    pub debug_agent: Option<Rc<Agent>>,
    pub recorder: Option<Arc<Recorder>>,
    pub printed_calls: Option<SyscallFilter>,
    pub printed_messages: Option<String>,
    pub stalled_places: Option<Sender<StallPlace>>,
    pub machines: RefCell<BTreeMap<Ipv4Addr, Weak<Machine>>>,
    pub events: RefCell<VecDeque<(HostId, Event)>>,
    /// A hash of every system call, its result, and the data that it wrote.
    pub digest: Cell<u64>,
    pub calls: Cell<u64>,
    /// The real files and directories that were read.
    pub inputs: Rc<RefCell<Inputs>>,
    pub written: RefCell<Written>,
    pub volumes: Rc<[SharedVolume]>,
    pub watchers: Rc<Watchers>,
    pub sites: RefCell<Counter>,
    pub unimplemented: RefCell<Unimplemented>,
}

/// The files that processes have written. Their data is in the simulator's memory.
#[derive(Default)]
pub struct Written {
    files: BTreeMap<(Ipv4Addr, InodeId), Weak<Inode>>,
    /// The bytes that were written since the total size was last checked.
    unchecked_bytes: u64,
}

/// The faults that currently affect a disk.
#[derive(Default)]
pub struct DiskFaults {
    /// No sync completes.
    pub is_stuck: bool,
    /// The maximum latency that is added to a sync.
    pub extra_ns: u64,
    /// While the disk is full, how much files may still grow.
    pub spare_bytes: Option<u64>,
    pub fails_next_sync: bool,
    pub read_error: Option<ReadError>,
    /// A pending write error. The next write is a short write of this many thousandths of its data,
    /// and the write after it fails. If that fraction is less than one byte, the next write itself
    /// fails.
    pub fails_next_write: Option<u64>,
}

impl DiskFaults {
    /// Makes the next call fail that a disk error applies to. A crash has no effect here.
    pub fn begin(&mut self, effect: Effect) {
        match effect {
            Effect::WriteError => self.fails_next_write = Some(0),
            Effect::ShortWrite => self.fails_next_write = Some(500),
            Effect::DiskFull => self.spare_bytes = Some(0),
            Effect::FsyncError => self.fails_next_sync = true,
            Effect::ReadError => self.read_error = Some(ReadError::new(0, 0, 1)),
            Effect::Kill | Effect::KillInWrite(_) | Effect::PowerCut(_) => {}
        }
    }

    fn allocate(&mut self, bytes: u64) -> Result<(), Errno> {
        let left = self
            .spare_bytes
            .map(|spare| spare.checked_sub(bytes).ok_or(Errno::ENOSPC));
        left.transpose().map(|left| self.spare_bytes = left)
    }

    fn admit_write(&mut self, offset: u64, len: u64, existing: u64) -> Result<u64, Errno> {
        let mut len = len.min(existing.saturating_add(self.spare_bytes.unwrap_or(u64::MAX)));
        if len == 0 {
            return Err(Errno::ENOSPC);
        }
        if let Some(permille) = self.fails_next_write.take() {
            len = len * permille / 1000;
            // Linux never overwrites a part of a sector, and logs in preallocated files rely on that.
            if len < existing {
                len = len.saturating_sub((offset + len) % SECTOR_BYTES);
            }
            if len == 0 {
                return Err(Errno::EIO);
            }
            self.fails_next_write = Some(0);
        }
        self.allocate(len.saturating_sub(existing)).map(|()| len)
    }
}

pub struct Machine {
    pub name: String,
    pub ip: Ipv4Addr,
    pub host: HostId,
    /// True from the time that the nemesis sends `SIGTERM` until the machine is stopped.
    pub is_terminating: Cell<bool>,
    /// Whether a process has seen a fault of the disk since the machine's command was started.
    pub has_seen_disk_fault: Cell<bool>,
    /// Whether the `setup` command has completed on this disk.
    pub is_set_up: Cell<bool>,
    /// Whether a process has tried to reach another machine.
    pub has_addressed_neighbour: Cell<bool>,
    /// When a process last called `connect`.
    pub connected_ns: Cell<Option<u64>>,
    /// The number of system calls.
    pub calls: Cell<u64>,
    /// The stack of the latest thread that has crashed or computed endlessly since the
    /// machine's command was started.
    pub backtrace: RefCell<Option<Backtrace>>,
    /// The latest request since that start which was rejected because it is not simulated.
    pub rejection: RefCell<Option<Rejection>>,
    pub connections: RefCell<ConnectionHistory>,
    pub segments: RefCell<Segments>,
    pub time_wait: RefCell<TimeWait>,
    /// Set on the machine of a `[test]`.
    pub scheduler: RefCell<Option<Scheduler>>,
    shared: Rc<Shared>,
    image: Image,
    disk: RefCell<Rc<Disk>>,
    /// `None` while the power is off.
    file_system: RefCell<Option<Rc<FileSystem>>>,
    kernel: RefCell<Option<Rc<Kernel>>>,
    disk_faults: RefCell<DiskFaults>,
    cpu_faults: RefCell<CpuFaults>,
    crash_points: RefCell<CrashPoints>,
    /// Separate random streams for the processes, the schedule and the faults.
    random: RefCell<RandomStream>,
    timing: RefCell<RandomStream>,
    chance: RefCell<RandomStream>,
}

impl Machine {
    pub fn new(
        shared: &Rc<Shared>,
        name: &str,
        ip: Ipv4Addr,
        host: HostId,
        image: Image,
    ) -> Rc<Machine> {
        let stream =
            |purpose: &str| RefCell::new(fork(shared.seed, &format!("{purpose} of {name}")));
        let machine = Rc::new(Machine {
            name: name.into(),
            ip,
            host,
            is_terminating: Cell::new(false),
            has_seen_disk_fault: Cell::new(false),
            is_set_up: Cell::new(false),
            has_addressed_neighbour: Cell::new(false),
            connected_ns: Cell::new(None),
            calls: Cell::new(0),
            backtrace: RefCell::default(),
            rejection: RefCell::default(),
            connections: RefCell::default(),
            segments: RefCell::default(),
            time_wait: RefCell::default(),
            scheduler: RefCell::default(),
            shared: shared.clone(),
            image,
            disk: RefCell::new(Rc::new(Disk::new(shared.disk_model))),
            file_system: RefCell::default(),
            kernel: RefCell::default(),
            disk_faults: RefCell::default(),
            cpu_faults: RefCell::default(),
            crash_points: RefCell::new(CrashPoints::new(stream("crash points").into_inner())),
            random: stream("randomness"),
            timing: stream("timing"),
            chance: stream("faults"),
        });
        shared
            .machines
            .borrow_mut()
            .insert(ip, Rc::downgrade(&machine));
        machine.store_volumes();
        machine
    }

    /// Puts the volumes that this server alone writes on its new disk.
    fn store_volumes(&self) {
        for index in self.image.stored_volumes() {
            self.shared.volumes[usize::from(*index)].store_on(self.disk());
        }
    }

    /// Preempts threads with `scheduler`, and gives processes the same random bytes with every seed.
    pub fn vary_only(&self, scheduler: Scheduler) {
        self.scheduler.replace(Some(scheduler));
        self.random.replace(fork(0, "randomness of a test"));
    }

    /// Creates a kernel, and mounts the file system if the power was off.
    pub fn boot(
        self: &Rc<Self>,
        runtime: SimRuntime,
        conductor: Waker,
    ) -> Result<(Rc<Kernel>, Rc<FileSystem>), String> {
        let wall_ns = (runtime.now().wall_ms + self.wall_offset_ms()).max(0) as u64 * NS_PER_MS;
        let now = Time {
            true_ns: runtime.true_ns(),
            wall_ns,
        };
        let fs = match self.file_system.take() {
            Some(fs) => self.image.remount(&fs).map(|()| fs),
            None => {
                let mut fs = FileSystem::new(self.disk(), now, self.shared.inputs.clone());
                fs.volumes = self.shared.volumes.clone();
                self.image.mount(fs).map(Rc::new)
            }
        };
        let fs = fs.map_err(|why| format!("{why} (on {})", self.label()))?;
        self.file_system.replace(Some(fs.clone()));
        self.has_seen_disk_fault.set(false);
        self.backtrace.take();
        self.rejection.take();
        self.connections.take();
        let kernel = Kernel::new(self.clone(), fs.clone(), runtime, conductor);
        if let Some(container) = self.image.container() {
            kernel.set_container(container.process.clone());
        }
        self.kernel.replace(Some(kernel.clone()));
        Ok((kernel, fs))
    }

    /// `None` while the machine is stopped.
    pub fn kernel(&self) -> Option<Rc<Kernel>> {
        self.kernel.borrow().clone()
    }

    /// True if the processes have been killed or asked to terminate.
    pub fn is_stopping(&self) -> bool {
        self.is_terminating.get() || self.kernel.borrow().is_none()
    }

    /// Kills all processes.
    pub fn stop(&self) {
        self.is_terminating.set(false);
        self.kernel.take().inspect(|kernel| kernel.shut_down());
    }

    /// Applies a power cut to the files of a stopped machine, and logs what is lost.
    pub fn lose_power(&self) {
        const LOGGED_MAX: usize = 12;
        self.file_system.take();
        self.segments.take();
        self.time_wait.take();
        let losses = self
            .disk()
            .lose_power(self.shared.world.now_ns(), &mut self.chance.borrow_mut());
        let mut counts: BTreeMap<&String, u64> = BTreeMap::new();
        for loss in &losses {
            *counts.entry(loss).or_default() += 1;
        }
        // If there are too many losses to log, omit the first ones, because lost file contents are
        // listed last and should be shown.
        let omitted = counts.len().saturating_sub(LOGGED_MAX);
        let distinct = losses.iter().filter_map(|loss| counts.remove_entry(loss));
        for (loss, count) in distinct.skip(omitted) {
            match count {
                1 => self.log_as(TraceKind::Loss, format_args!("loses {loss}")),
                _ => self.log_as(
                    TraceKind::Loss,
                    format_args!("loses {loss} ({count} times)"),
                ),
            }
        }
        if omitted > 0 {
            self.log_as(
                TraceKind::Loss,
                format_args!("loses {omitted} more unsynced changes"),
            );
        }
    }

    /// Gives a stopped machine an empty disk.
    pub fn replace_disk(&self) {
        self.is_set_up.set(false);
        self.file_system.take();
        self.segments.take();
        self.time_wait.take();
        self.disk
            .replace(Rc::new(Disk::new(self.shared.disk_model)));
        self.store_volumes();
    }

    /// Gives a stopped machine the files of a set-up, which becomes a part of the fingerprint.
    pub fn restore(&self, setup: &RecordedSetup) {
        let mut fs = setup.files.restore(self.shared.inputs.clone());
        fs.image = self.image.container().map(|it| it.image.rootfs.clone());
        self.disk.replace(fs.disk.clone());
        self.file_system.replace(Some(Rc::new(fs)));
        self.shared
            .digest
            .update(|digest| mix(digest ^ setup.digest));
        self.unimplemented().add_all(&setup.unimplemented);
    }

    pub fn disk(&self) -> Rc<Disk> {
        self.disk.borrow().clone()
    }

    pub fn disk_faults(&self) -> RefMut<'_, DiskFaults> {
        self.disk_faults.borrow_mut()
    }

    /// Returns the faults that affect the threads now.
    pub fn cpu_faults(&self) -> RefMut<'_, CpuFaults> {
        let mut faults = self.cpu_faults.borrow_mut();
        if faults.is_active() {
            faults.expire(self.true_ns());
        }
        faults
    }

    pub fn record_stall(&self, place: impl FnOnce() -> Option<StallPlace>) {
        if let Some(observer) = &self.shared.stalled_places
            && let Some(place) = place()
        {
            observer.send(place).expect("the observer outlives the run");
        }
    }

    /// Takes space on the disk for a new file or a larger one.
    pub fn allocate(&self, bytes: u64) -> Result<(), Errno> {
        let allocated = self.disk_faults().allocate(bytes);
        allocated.inspect_err(|_| self.has_seen_disk_fault.set(true))
    }

    /// Returns how many bytes of a write the disk accepts. The first `existing` bytes need no space.
    pub fn admit_write(&self, offset: u64, len: u64, existing: u64) -> Result<u64, Errno> {
        let admitted = self.disk_faults().admit_write(offset, len, existing);
        (self.has_seen_disk_fault).update(|seen| seen || admitted != Ok(len));
        admitted
    }

    /// Accounts for a write, and ends the run if the files of all machines need too much memory.
    pub fn count_write(&self, inode: &Rc<Inode>, len: u64) {
        let mut written = self.shared.written.borrow_mut();
        written
            .files
            .insert((self.ip, inode.id), Rc::downgrade(inode));
        written.unchecked_bytes += len.max(WRITE_BYTES_MIN);
        if written.unchecked_bytes < UNCHECKED_BYTES_MAX {
            return;
        }
        written.unchecked_bytes = 0;
        written.files.retain(|_, file| file.strong_count() > 0);
        let files = written.files.values().filter_map(Weak::upgrade);
        if files.map(|file| file.stored_bytes()).sum::<u64>() > self.tracer().limits.memory_bytes {
            let what = "the files of all machines and their unsynced changes";
            self.report(Event::OutOfMemory(what.into()));
        }
    }

    pub fn sync_latency_ns(&self) -> u64 {
        let latency = self.shared.sync_latency;
        let mut rng = self.timing();
        let tail_us = if rng.chance(latency.tail_permille) {
            rng.range(0, latency.tail_us)
        } else {
            0
        };
        (rng.range(latency.base_us, latency.usual_us()) + tail_us) * 1000
            + rng.range(0, self.disk_faults().extra_ns)
    }

    pub fn arm(&self, point: Option<CrashPoint>) {
        let was_holding = self.holds_syncs();
        self.crash_points.borrow_mut().arm(point);
        if was_holding {
            self.kernel().inspect(|kernel| kernel.reconsider_waits());
        }
    }

    /// True while no sync completes.
    pub fn holds_syncs(&self) -> bool {
        self.disk_faults().is_stuck || self.crash_points.borrow().holds_syncs()
    }

    /// Passes an event to the crash points. Returns true if the machine is to be killed because of it.
    pub fn pass_crash_point(&self, event: impl FnOnce(&mut CrashPoints) -> Option<Kill>) -> bool {
        let Some(Kill { delay_ns, place }) = event(&mut self.crash_points.borrow_mut()) else {
            return false;
        };
        self.log_as(TraceKind::Fault, format_args!("a kill follows {place}"));
        // A premature reply shows only if its data is lost. The other kills may tear the data.
        self.disk()
            .loses_all
            .set(delay_ns > 0 && self.chance.borrow_mut().chance(650));
        self.report(Event::CrashPoint(delay_ns));
        true
    }

    /// Counts a call that is about to access the disk. Returns the site fault if it is due.
    pub fn pass_site(&self, access: Access, describe: impl FnOnce() -> Call) -> Option<SiteFault> {
        let server = self.host.index() as u16;
        let fault =
            self.shared
                .sites
                .borrow_mut()
                .count_call(self.true_ns(), server, access, describe)?;
        self.disk_faults().begin(fault.fault);
        self.report(Event::SiteFault);
        Some(fault)
    }

    /// Chooses after how many pages a kill ends a write that crosses this many page boundaries.
    /// Returns `None` if the kill precedes the write.
    pub fn pages_before_kill(&self, boundaries: u64) -> Option<u64> {
        let mut rng = self.chance.borrow_mut();
        let has_space = self.disk_faults().spare_bytes.is_none();
        (has_space && rng.chance(700)).then(|| rng.log_range(1, boundaries))
    }

    /// Records that the machine has sent a message, which may depend on unsynced data.
    pub fn note_message_sent(&self) {
        if self.disk().has_unsynced_changes() {
            self.pass_crash_point(CrashPoints::send_with_unsynced_changes);
        }
    }

    /// Counts a read of data on the disk, which fails if a read error is due.
    pub fn admit_read(&self, path: &[u8], offset: u64) -> Result<(), Errno> {
        let is_due = |error: &mut ReadError| {
            !self.image.has_file(Path::new(OsStr::from_bytes(path))) && error.count_read(path)
        };
        if !self.disk_faults().read_error.as_mut().is_some_and(is_due) {
            return Ok(());
        }
        self.has_seen_disk_fault.set(true);
        let path = path.escape_ascii();
        self.log_as(
            TraceKind::Fault,
            format_args!("a read of `{path}` at byte {offset} fails with EIO"),
        );
        Err(Errno::EIO)
    }

    /// Flips a durable bit in a file that the machine has written. Returns false if there is none.
    pub fn flip_bit(&self, rng: &mut RandomStream) -> bool {
        let flipped = self.disk().flip_bit(rng, |path| !self.image.has_file(path));
        if let Some((path, offset)) = &flipped {
            self.log_as(
                TraceKind::Fault,
                format_args!("bit rot in byte {offset} of `{}`", path.display()),
            );
        }
        flipped.is_some()
    }

    pub fn neighbour(&self, ip: Ipv4Addr) -> Option<Rc<Machine>> {
        self.shared.machines.borrow().get(&ip)?.upgrade()
    }

    /// The kernels of the other machines that are up.
    pub fn other_kernels(&self) -> Vec<Rc<Kernel>> {
        let machines = self.shared.machines.borrow();
        let others = machines.iter().filter(|(ip, _)| **ip != self.ip);
        others
            .filter_map(|(_, it)| it.upgrade()?.kernel())
            .collect()
    }

    /// The inotify instances of all machines.
    pub fn all_watchers(&self) -> Rc<Watchers> {
        self.shared.watchers.clone()
    }

    pub fn is_container(&self) -> bool {
        self.image.container().is_some()
    }

    /// The name that `uname` returns.
    pub fn hostname(&self) -> &str {
        &self.image.names.hostname
    }

    /// What the name server knows, in the format of `/etc/hosts`.
    pub fn dns_records(&self) -> &str {
        &self.image.names.dns_records
    }

    /// Returns the kernel that a datagram reaches and its latency, or `None` if it is lost.
    pub fn datagram_route(&self, to: Ipv4Addr) -> Option<(Rc<Kernel>, u64)> {
        let there = self.neighbour(to)?;
        self.has_addressed_neighbour.set(true);
        let latency_ns =
            self.shared
                .world
                .datagram_latency_ns(self.host, there.host, self.timing().word());
        there.kernel().zip(latency_ns)
    }

    /// How often the machine's command has been started.
    pub fn starts(&self) -> u64 {
        self.shared.world.pid(self.host)
    }

    /// The name that reports use.
    pub fn label(&self) -> &str {
        self.shared.names.get(&self.name).unwrap_or(&self.name)
    }

    pub fn true_ns(&self) -> u64 {
        self.shared.world.now_ns()
    }

    pub fn wall_offset_ms(&self) -> i64 {
        self.shared.wall_offset_ms
    }

    pub fn tracer(&self) -> &Rc<Tracer> {
        &self.shared.tracer
    }

    pub fn timing(&self) -> RefMut<'_, RandomStream> {
        self.timing.borrow_mut()
    }

    pub fn timer_slack_ns(&self) -> u64 {
        self.shared.timer_slack_ns
    }

    pub fn random_bytes(&self, len: usize) -> Vec<u8> {
        let mut rng = self.random.borrow_mut();
        std::iter::repeat_with(|| rng.word().to_le_bytes())
            .flatten()
            .take(len)
            .collect()
    }

    /// `None` unless the run is being debugged.
    pub fn debug_agent(&self) -> Option<&Rc<Agent>> {
        self.shared.debug_agent.as_ref()
    }

    /// `None` unless the run is being exported.
    pub fn recorder(&self) -> Option<&Recorder> {
        self.shared.recorder.as_deref()
    }

    /// Saves the disk, if the run is being exported.
    pub fn export_state(&self, occasion: Occasion) {
        if let Some(recorder) = self.recorder() {
            recorder.save(self, occasion);
        }
    }

    pub fn prints_calls_of(&self, process: i32) -> bool {
        let filter = self.shared.printed_calls.as_ref();
        filter
            .is_some_and(|it| it.has_host(&self.name) && it.process.is_none_or(|id| id == process))
    }

    /// Prints a datagram or a part of a stream, if the replay asks for this machine's messages.
    pub fn print_message(&self, verb: &str, [from, to]: [SocketAddrV4; 2], data: &[u8]) {
        if self.shared.printed_messages.as_ref() != Some(&self.name) {
            return;
        }
        let [from, to] = [from, to].map(|address| match self.neighbour(*address.ip()) {
            Some(machine) => format!("{}:{}", machine.label(), address.port()),
            None => address.to_string(),
        });
        let time = seconds(self.true_ns());
        let text = data.escape_ascii();
        // The reader of a pipe, such as `head`, may close it early.
        let _ = print(&format!("{time:>10} {verb:<8} {from} > {to} \"{text}\"\n"));
    }

    pub fn report(&self, event: Event) {
        self.shared
            .events
            .borrow_mut()
            .push_back((self.host, event));
    }

    /// Adds a line to the timeline.
    pub fn log(&self, text: fmt::Arguments<'_>) {
        self.log_as(TraceKind::Note, text);
    }

    pub fn log_as(&self, kind: TraceKind, text: fmt::Arguments<'_>) {
        self.shared.world.log_line(self.host, kind, text);
    }

    pub fn record_call(&self, thread: i32, number: u64, result: i64) {
        let place = (self.host.index() as u64) << 48 | (thread as u64) << 16 | number;
        self.shared
            .digest
            .update(|digest| mix(mix(digest ^ place) ^ result as u64));
        self.shared.calls.update(|calls| calls + 1);
        self.calls.update(|calls| calls + 1);
    }

    pub fn record_data(&self, data: &[u8]) {
        self.shared
            .digest
            .update(|digest| mix(digest ^ u64::from(crc32fast::hash(data))));
    }

    pub fn unimplemented(&self) -> RefMut<'_, Unimplemented> {
        self.shared.unimplemented.borrow_mut()
    }

    pub fn record_input(&self, path: &Path) {
        self.shared.inputs.borrow_mut().record(path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_overwrite_ends_at_a_sector_boundary() {
        let half = |offset, existing| {
            DiskFaults {
                fails_next_write: Some(500),
                ..DiskFaults::default()
            }
            .admit_write(offset, 100, existing)
        };
        assert_eq!(half(500, 4096), Ok(12));
        assert_eq!(half(600, 4096), Err(Errno::EIO));
        assert_eq!(half(600, 0), Ok(50));
    }
}
