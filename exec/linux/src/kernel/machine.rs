//! A simulated machine: the state that outlives its processes.
//!
//! A machine has a [`Kernel`] from each boot until it is stopped, a file system until it loses
//! power, and a disk until that is replaced.

use super::hooks::{Direction, FaultPoint, Hooks, Message, Traffic};
use super::network::SplitFault;
use super::segments::Segments;
use super::tcp_table::TcpTable;
use super::{Activity, Container, Diagnostics, DiskFaults, Event, Kernel, Shared, Unimplemented};
use crate::datagram_faults::DatagramFault;
use crate::disk::{Disk, Inode, Snapshot, Time};
use crate::schedule::Scheduler;
use crate::source::Rootfs;
use crate::stalls::CpuFaults;
use crate::vfs::{FileSystem, Installer, Media};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runtime::Runtime;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::random::{RandomStream, fork};
use gamekeeper_world::{HostId, SimRuntime};
use std::cell::{Cell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

/// What is installed on a machine.
pub trait BootImage {
    /// Creates the file system at power-on. An empty disk receives its initial files.
    fn mount(&self, media: Media, now: Time) -> Result<FileSystem, Box<dyn Error>>;

    /// Prepares the file system for a boot that follows no power cut.
    fn remount(&self, files: Installer<'_>) -> Result<(), Box<dyn Error>>;

    /// The initial root directory of a container.
    fn rootfs(&self) -> Option<Arc<Rootfs>>;

    /// True for a configuration file, which read errors and bit rot spare.
    fn has_file(&self, path: &Path) -> bool;

    /// The indices of the shared volumes that are on this machine's disk.
    fn stored_volumes(&self) -> &[u16];

    /// `None` unless the machine is a container.
    fn container(&self) -> Option<&Container>;

    /// The name that `uname` returns.
    fn hostname(&self) -> &str;

    /// What the name server knows, in the format of `/etc/hosts`.
    fn dns_records(&self) -> &str;
}

/// A [`BootImage`] could not install its files.
#[derive(Debug, thiserror::Error)]
#[error("{cause} (on {machine})")]
pub struct BootError {
    machine: String,
    cause: Box<dyn Error>,
}

/// A host of the simulated world that runs Linux processes.
pub struct Machine {
    /// The name in the world, from which the machine's random streams are derived.
    pub name: String,
    pub ip: Ipv4Addr,
    pub host: HostId,
    label: String,
    pub(super) shared: Rc<Shared>,
    pub(super) image: Box<dyn BootImage>,
    disk: RefCell<Rc<Disk>>,
    pub(super) volatile: Volatile,
    kernel: RefCell<Option<Rc<Kernel>>>,
    is_terminating: Cell<bool>,
    disk_faults: RefCell<DiskFaults>,
    cpu_faults: RefCell<CpuFaults>,
    datagram_faults: RefCell<Vec<DatagramFault>>,
    split_faults: RefCell<Vec<SplitFault>>,
    /// If set, this preempts threads instead of the stalls in `cpu_faults`.
    pub(super) scheduler: RefCell<Option<Scheduler>>,
    pub(super) diagnostics: RefCell<Diagnostics>,
    pub(super) activity: RefCell<Activity>,
    /// The latest monotonic time that a thread has read. It may be ahead of the simulated world's
    /// clock; see `pace`.
    pub(super) last_reading_ns: Cell<u64>,
    streams: Streams,
}

/// The state that survives the machine's processes, but not a power cut.
#[derive(Default)]
pub(super) struct Volatile {
    /// `None` while the power is off.
    file_system: RefCell<Option<Rc<FileSystem>>>,
    pub(super) segments: RefCell<Segments>,
    pub(super) tcp: TcpTable,
}

/// The random streams are separate, so that a further sample from one does not shift the others.
struct Streams {
    /// The bytes that processes read.
    bytes: RefCell<RandomStream>,
    timing: RefCell<RandomStream>,
    faults: RefCell<RandomStream>,
}

impl Machine {
    /// Adds a stopped machine with an empty disk to a run. Messages call it `label`.
    ///
    /// # Panics
    ///
    /// If another machine has the same address.
    pub fn new(
        shared: &Rc<Shared>,
        name: &str,
        label: &str,
        ip: Ipv4Addr,
        host: HostId,
        image: impl BootImage + 'static,
    ) -> Rc<Machine> {
        let stream = |purpose: &str| {
            RefCell::new(fork(shared.options.seed, &format!("{purpose} of {name}")))
        };
        let machine = Rc::new(Machine {
            name: name.into(),
            ip,
            host,
            label: label.into(),
            shared: shared.clone(),
            image: Box::new(image),
            disk: RefCell::new(Rc::new(Disk::new(shared.options.disk_model))),
            volatile: Volatile::default(),
            kernel: RefCell::default(),
            is_terminating: Cell::new(false),
            disk_faults: RefCell::default(),
            cpu_faults: RefCell::default(),
            datagram_faults: RefCell::default(),
            split_faults: RefCell::default(),
            scheduler: RefCell::default(),
            diagnostics: RefCell::default(),
            activity: RefCell::default(),
            last_reading_ns: Cell::new(0),
            streams: Streams {
                bytes: stream("randomness"),
                timing: stream("timing"),
                faults: stream("faults"),
            },
        });
        shared.add_machine(&machine);
        machine.store_volumes();
        machine
    }

    /// Puts the volumes that this server alone writes on its new disk.
    fn store_volumes(&self) {
        for index in self.image.stored_volumes() {
            self.shared.volumes[usize::from(*index)].store_on(self.disk());
        }
    }

    /// Preempts threads with `scheduler`.
    pub fn set_scheduler(&self, scheduler: Scheduler) {
        self.scheduler.replace(Some(scheduler));
    }

    /// Creates a kernel, and mounts the file system if the power was off.
    pub fn boot(
        self: &Rc<Self>,
        runtime: SimRuntime,
        conductor: Waker,
    ) -> Result<Rc<Kernel>, BootError> {
        let wall_ns = (runtime.now().wall_ms + self.wall_offset_ms()).max(0) as u64 * NS_PER_MS;
        let now = Time {
            true_ns: runtime.true_ns(),
            wall_ns,
        };
        let fs = match self.volatile.file_system.take() {
            Some(fs) => self.image.remount(Installer { fs: &fs, now }).map(|()| fs),
            None => self.image.mount(self.media(), now).map(Rc::new),
        };
        let fs = fs.map_err(|cause| BootError {
            machine: self.label.clone(),
            cause,
        })?;
        self.volatile.file_system.replace(Some(fs.clone()));
        self.diagnostics.take();
        let kernel = Kernel::new(self.clone(), fs, runtime, conductor);
        if let Some(container) = self.image.container() {
            kernel.set_container(container.clone());
        }
        self.kernel.replace(Some(kernel.clone()));
        Ok(kernel)
    }

    fn media(&self) -> Media {
        Media {
            disk: self.disk(),
            inputs: self.shared.inputs.clone(),
            image: self.image.rootfs(),
            volumes: self.shared.volumes.clone(),
        }
    }

    /// `None` while the machine is stopped.
    pub fn kernel(&self) -> Option<Rc<Kernel>> {
        self.kernel.borrow().clone()
    }

    /// Asks the processes to stop, as [`Kernel::terminate`] does, and expects the machine to be stopped
    /// afterwards.
    pub fn terminate(&self) {
        self.is_terminating.set(true);
        self.kernel().inspect(|kernel| kernel.terminate());
        if self.is_container() {
            self.report(Event::StopRequested);
        }
    }

    /// True from [`Self::terminate`] until the machine is stopped.
    pub fn is_terminating(&self) -> bool {
        self.is_terminating.get()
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

    fn power_off(&self) {
        self.volatile.file_system.take();
        self.volatile.segments.take();
        self.volatile.tcp.clear();
    }

    /// Applies a power cut to the files of a stopped machine, and logs what is lost.
    pub fn lose_power(&self) {
        const LOGGED_MAX: usize = 12;
        assert!(self.kernel().is_none(), "no process outlives a power cut");
        self.power_off();
        let losses = self
            .disk()
            .lose_power(self.shared.world.now_ns(), &mut self.fault_stream());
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
        self.power_off();
        self.disk
            .replace(Rc::new(Disk::new(self.shared.options.disk_model)));
        self.store_volumes();
    }

    /// Gives a stopped machine the files that another run has left. The [digest](Shared::digest) and
    /// the rejected requests of that run become a part of this one.
    pub fn restore(&self, files: &Snapshot, digest: u64, unimplemented: &Unimplemented) {
        let fs = FileSystem::restore(self.media(), files);
        self.disk.replace(fs.media.disk.clone());
        self.volatile.file_system.replace(Some(Rc::new(fs)));
        self.shared.add_to_digest(digest);
        self.unimplemented().add_all(unimplemented);
    }

    /// What may explain a failure since the last boot.
    pub fn diagnostics(&self) -> Ref<'_, Diagnostics> {
        self.diagnostics.borrow()
    }

    /// What the machine has done during the whole run.
    pub fn activity(&self) -> Activity {
        *self.activity.borrow()
    }

    /// The scheduler that [`Self::set_scheduler`] has installed.
    pub fn scheduler(&self) -> Ref<'_, Option<Scheduler>> {
        self.scheduler.borrow()
    }

    /// The current disk.
    pub fn disk(&self) -> Rc<Disk> {
        self.disk.borrow().clone()
    }

    /// The faults that affect the disk now. After ending a hang, call [`Kernel::reconsider_waits`].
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

    pub(super) fn note_disk_fault(&self) {
        self.diagnostics.borrow_mut().disk_fault_ns = Some(self.true_ns());
    }

    /// Accounts for a write, and ends the run if the files of all machines need too much memory.
    pub(super) fn count_write(&self, inode: &Rc<Inode>, len: u64) {
        if !self.shared.count_write(self.ip, inode, len) {
            let what = "the files of all machines and their unsynced changes";
            self.report(Event::OutOfMemory(what.into()));
        }
    }

    /// Tells the fault policies that the machine has reached a point. Returns true if a crash follows.
    pub(super) fn pass(&self, point: &FaultPoint<'_>) -> bool {
        self.hooks()
            .fault_policies
            .iter()
            .any(|it| it.pass(self, point))
    }

    pub(super) fn announce_traffic(&self, traffic: Traffic<'_>) {
        for policy in &self.hooks().fault_policies {
            policy.observe_traffic(self, traffic);
        }
    }

    /// Records that the machine has sent a message, which may depend on unsynced data.
    pub fn note_message_sent(&self) {
        if self.disk().has_unsynced_changes() {
            self.pass(&FaultPoint::UnsyncedMessage);
        }
    }

    /// The machine of this run that has the address.
    pub fn neighbour(&self, ip: Ipv4Addr) -> Option<Rc<Machine>> {
        self.shared.machine(ip)
    }

    /// Records that a process has sent a datagram or a connection request to this address.
    pub(super) fn note_peer(&self, ip: Ipv4Addr) {
        if let Some(peer) = self.neighbour(ip) {
            self.activity.borrow_mut().has_addressed_neighbour = true;
            self.diagnostics.borrow_mut().connections.peers.insert(ip);
            self.note_traffic(Direction::Sent, ip.into());
            peer.diagnostics
                .borrow_mut()
                .connections
                .peers
                .insert(self.ip);
        }
    }

    /// Records traffic to or from an address, if that belongs to another machine.
    fn note_traffic(&self, direction: Direction, remote: IpAddr) {
        if let IpAddr::V4(ip) = remote.to_canonical()
            && let Some(peer) = self.neighbour(ip).filter(|it| it.ip != self.ip)
        {
            let connections = &mut self.diagnostics.borrow_mut().connections;
            match direction {
                Direction::Sent => _ = connections.addressed_ns.insert(peer.ip, self.true_ns()),
                Direction::Received => _ = connections.received_ns.insert(peer.ip, self.true_ns()),
            }
        }
    }

    /// The kernels of the other machines that are up.
    pub(super) fn other_kernels(&self) -> Vec<Rc<Kernel>> {
        self.shared
            .machines()
            .into_iter()
            .filter(|it| it.ip != self.ip)
            .filter_map(|it| it.kernel())
            .collect()
    }

    /// True if the main job runs as in a container.
    pub fn is_container(&self) -> bool {
        self.image.container().is_some()
    }

    /// The faults that split the TCP writes from and to this machine.
    pub fn split_faults(&self) -> RefMut<'_, Vec<SplitFault>> {
        self.split_faults.borrow_mut()
    }

    /// The faults of the datagrams that this machine exchanges with others.
    pub fn datagram_faults(&self) -> RefMut<'_, Vec<DatagramFault>> {
        self.datagram_faults.borrow_mut()
    }

    /// Logs a datagram for another machine, and returns its number.
    pub(super) fn log_datagram(&self, to: Ipv4Addr, port: u16, len: usize) -> u64 {
        let number = self.shared.number_datagram();
        if let Some(there) = self.neighbour(to) {
            let host = &there.name;
            self.log_as(
                TraceKind::Datagram,
                format_args!("{number} {host} {port} {len}"),
            );
        }
        number
    }

    /// Returns the kernel that a datagram reaches, and the latency in ns of each copy that arrives.
    /// Returns `None` if the destination is unreachable.
    pub(super) fn datagram_route(&self, to: Ipv4Addr) -> Option<(Rc<Kernel>, Vec<u64>)> {
        let there = self.neighbour(to)?;
        self.note_peer(to);
        self.announce_traffic(Traffic::Datagram {
            from: self.host,
            to: there.host,
        });
        let latency_ns =
            self.shared
                .world
                .datagram_latency_ns(self.host, there.host, self.timing().word())?;
        let mut delays_ns = vec![0];
        for end in [self, &there] {
            for fault in end.datagram_faults().iter_mut() {
                fault.apply(self.true_ns(), &mut delays_ns);
            }
        }
        let latencies_ns = delays_ns.into_iter().map(|delay_ns| latency_ns + delay_ns);
        Some((there.kernel()?, latencies_ns.collect()))
    }

    /// How often the machine's command has been started.
    pub fn starts(&self) -> u64 {
        self.shared.world.pid(self.host)
    }

    /// What the machines of this run have in common.
    pub fn shared(&self) -> &Shared {
        &self.shared
    }

    /// The name that reports use.
    pub fn label(&self) -> &str {
        &self.label
    }

    /// The virtual time since the start of the run, which no clock fault affects.
    pub fn true_ns(&self) -> u64 {
        self.shared.world.now_ns()
    }

    pub(super) fn wall_offset_ms(&self) -> i64 {
        self.shared.options.wall_offset_ms
    }

    pub(super) fn tracer(&self) -> &Rc<Tracer> {
        &self.shared.tracer
    }

    /// The random stream for latencies.
    pub fn timing(&self) -> RefMut<'_, RandomStream> {
        self.streams.timing.borrow_mut()
    }

    /// The random stream that decides what a crash destroys.
    pub fn fault_stream(&self) -> RefMut<'_, RandomStream> {
        self.streams.faults.borrow_mut()
    }

    pub(super) fn random_bytes(&self, len: usize) -> Vec<u8> {
        let mut rng = self.streams.bytes.borrow_mut();
        std::iter::repeat_with(|| rng.word().to_le_bytes())
            .flatten()
            .take(len)
            .collect()
    }

    pub(super) fn hooks(&self) -> &Hooks {
        &self.shared.hooks
    }

    pub(super) fn announce_message(
        &self,
        direction: Direction,
        [from, to]: [SocketAddr; 2],
        data: &[u8],
    ) {
        let remote = match direction {
            Direction::Sent => to,
            Direction::Received => from,
        };
        self.note_traffic(direction, remote.ip());
        let message = Message {
            direction,
            from,
            to,
            data,
        };
        for observer in &self.hooks().observers {
            observer.observe_message(self, &message);
        }
    }

    /// Queues an event for the conductor.
    pub fn report(&self, event: Event) {
        self.shared.report(self.host, event);
    }

    /// Adds a line to the timeline.
    pub fn log(&self, text: fmt::Arguments<'_>) {
        self.log_as(TraceKind::Note, text);
    }

    /// Adds a line of the given kind to the timeline.
    pub fn log_as(&self, kind: TraceKind, text: fmt::Arguments<'_>) {
        self.shared.world.log_line(self.host, kind, text);
    }

    pub(super) fn record_call(&self, thread: i32, number: u64, result: i64) {
        let place = (self.host.index() as u64) << 48 | (thread as u64) << 16 | number;
        self.shared.add_to_digest(place);
        self.shared.add_to_digest(result as u64);
        self.shared.count_call();
        self.activity.borrow_mut().calls += 1;
    }

    pub(super) fn record_data(&self, data: &[u8]) {
        self.shared.add_to_digest(crc32fast::hash(data).into());
    }

    pub(super) fn unimplemented(&self) -> RefMut<'_, Unimplemented> {
        self.shared.unimplemented.borrow_mut()
    }
}
