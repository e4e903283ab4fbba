//! The state that all machines of a run have in common.

use super::hooks::Hooks;
use super::inotify::Watchers;
use super::machine::Machine;
use super::network::Network;
use super::{Event, Unimplemented};
use crate::disk::{DiskModel, Inode, InodeId};
use crate::inputs::Inputs;
use crate::vfs::SharedVolume;
use gamekeeper_io::simulated::mix;
use gamekeeper_tracee::Tracer;
use gamekeeper_world::{HostId, LatencyModel, World};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::rc::{Rc, Weak};

/// The number of bytes written between two checks of the total file size. Each write counts as at
/// least one page.
const UNCHECKED_BYTES_MAX: u64 = 16 << 20;
const WRITE_BYTES_MIN: u64 = 4096;

/// What all machines of a run share.
pub struct Shared {
    pub world: World,
    pub tracer: Rc<Tracer>,
    pub options: Options,
    /// The real files and directories that were read.
    pub inputs: Rc<RefCell<Inputs>>,
    pub(super) hooks: Hooks,
    pub(super) volumes: Rc<[SharedVolume]>,
    /// The inotify instances of all machines, because a change to a volume notifies them all.
    pub(super) watchers: Rc<Watchers>,
    pub(super) unimplemented: RefCell<Unimplemented>,
    pub(super) network: Network,
    machines: RefCell<BTreeMap<Ipv4Addr, Weak<Machine>>>,
    events: RefCell<Vec<(HostId, Event)>>,
    digest: Cell<u64>,
    calls: Cell<u64>,
    datagrams: Cell<u64>,
    written: RefCell<Written>,
}

/// The parameters of the model, which are constant during a run.
pub struct Options {
    pub seed: u64,
    pub disk_model: DiskModel,
    /// Sampled in whole microseconds.
    pub sync_latency: LatencyModel,
    /// The most by which the timeouts of an idle thread are delayed.
    pub timer_slack_ns: u64,
    /// Whether a pause ends the system calls that Linux does not restart after `SIGSTOP`.
    pub pauses_interrupt: bool,
    /// Whether TCP's retransmissions back off.
    pub tcp_backoff: bool,
    /// Added to the wall clocks of the world.
    pub wall_offset_ms: i64,
    /// Returns the lines of a write to a file that also count as output of the main job.
    pub output_in_write: fn(&[u8]) -> Option<Vec<String>>,
}

/// The files that processes have written. Their data is in the simulator's memory.
#[derive(Default)]
struct Written {
    files: BTreeMap<(Ipv4Addr, InodeId), Weak<Inode>>,
    /// The bytes that were written since the total size was last checked.
    unchecked_bytes: u64,
}

impl Shared {
    /// Creates a run without machines. [`Machine::new`] adds them.
    pub fn new(
        world: World,
        tracer: Rc<Tracer>,
        options: Options,
        hooks: Hooks,
        inputs: Inputs,
        volumes: Rc<[SharedVolume]>,
    ) -> Rc<Shared> {
        Rc::new(Shared {
            world,
            tracer,
            options,
            inputs: Rc::new(inputs.into()),
            hooks,
            volumes,
            watchers: Rc::default(),
            unimplemented: RefCell::default(),
            network: Network::default(),
            machines: RefCell::default(),
            events: RefCell::default(),
            digest: Cell::new(0),
            calls: Cell::new(0),
            datagrams: Cell::new(0),
            written: RefCell::default(),
        })
    }

    /// Returns the number by which the log refers to a new datagram.
    pub(super) fn number_datagram(&self) -> u64 {
        self.datagrams.update(|count| count + 1);
        self.datagrams.get()
    }

    /// The machines, ordered by address.
    pub fn machines(&self) -> Vec<Rc<Machine>> {
        self.machines
            .borrow()
            .values()
            .filter_map(Weak::upgrade)
            .collect()
    }

    /// True if the conductor has to handle events before it runs another task.
    pub fn has_events(&self) -> bool {
        !self.events.borrow().is_empty()
    }

    /// Removes and returns the events, oldest first.
    pub fn take_events(&self) -> Vec<(HostId, Event)> {
        self.events.take()
    }

    /// A hash of the thread, the number and the result of every system call, and of the data that
    /// processes have written. It omits arguments, because paths differ between checkouts.
    pub fn digest(&self) -> u64 {
        self.digest.get()
    }

    /// The number of system calls on all machines.
    pub fn calls(&self) -> u64 {
        self.calls.get()
    }

    /// Makes [`Self::calls`] count from now.
    pub fn reset_calls(&self) {
        self.calls.set(0);
    }

    /// Removes and returns the requests that were rejected because they are not simulated.
    pub fn take_unimplemented(&self) -> Unimplemented {
        self.unimplemented.take()
    }

    pub(super) fn add_machine(&self, machine: &Rc<Machine>) {
        let previous = self
            .machines
            .borrow_mut()
            .insert(machine.ip, Rc::downgrade(machine));
        assert!(previous.is_none(), "two machines have the same address");
    }

    pub(super) fn machine(&self, ip: Ipv4Addr) -> Option<Rc<Machine>> {
        self.machines.borrow().get(&ip)?.upgrade()
    }

    pub(super) fn report(&self, host: HostId, event: Event) {
        self.events.borrow_mut().push((host, event));
    }

    pub(super) fn add_to_digest(&self, value: u64) {
        self.digest.update(|digest| mix(digest ^ value));
    }

    pub(super) fn count_call(&self) {
        self.calls.update(|calls| calls + 1);
    }

    /// Accounts for a write. Returns false if the files of all machines exceed the memory limit.
    pub(super) fn count_write(&self, writer: Ipv4Addr, inode: &Rc<Inode>, len: u64) -> bool {
        let mut written = self.written.borrow_mut();
        written
            .files
            .insert((writer, inode.id), Rc::downgrade(inode));
        written.unchecked_bytes += len.max(WRITE_BYTES_MIN);
        if written.unchecked_bytes < UNCHECKED_BYTES_MAX {
            return true;
        }
        written.unchecked_bytes = 0;
        written.files.retain(|_, file| file.strong_count() > 0);
        written
            .files
            .values()
            .filter_map(Weak::upgrade)
            .map(|file| file.stored_bytes())
            .sum::<u64>()
            <= self.tracer.limits.memory_bytes
    }
}
