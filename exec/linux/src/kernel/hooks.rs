//! The interfaces through which tools take part in a run. The tools depend on the kernel, and the
//! kernel knows only these traits.
//!
//! The kernel calls a hook in the middle of its own work, so a hook must not start, stop or run a
//! machine. It can [report](Machine::report) an event instead, which the conductor receives before
//! any other thread runs.

use super::machine::Machine;
use super::{Debuggee, DiskError, DiskOperation, Fate, Reply};
use gamekeeper_tracee::{Debugger, Process};
use gamekeeper_world::{HostId, StallPlace};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

/// The tools of one run.
#[derive(Default)]
pub struct Hooks {
    pub observers: Vec<Arc<dyn Observer>>,
    /// The kernel asks these in order, until one decides something other than to proceed.
    pub fault_policies: Vec<Rc<dyn FaultPolicy>>,
    pub control: Option<Rc<dyn ProcessControl>>,
}

/// Watches a run. A run must be the same with and without an observer, so an implementation neither
/// changes a machine nor uses its random streams.
pub trait Observer {
    /// Selects the processes for [`Self::observe_call`]. Decoding a call is too slow to do for all.
    fn traces(&self, _machine: &Machine, _process: i32) -> bool {
        false
    }

    /// Receives a system call that has returned, or a signal, in a format like that of strace.
    fn observe_call(&self, _machine: &Machine, _process: i32, _thread: i32, _text: &str) {}

    /// Receives a datagram, or a part of a stream between two machines.
    fn observe_message(&self, _machine: &Machine, _message: &Message<'_>) {}

    /// Receives the place at which a thread stalls, unless that is in generated code.
    fn observe_stall(&self, _place: &StallPlace) {}

    /// Whether each disk should log the calls that change it. That log is never truncated.
    fn needs_disk_log(&self) -> bool {
        false
    }

    /// Receives the log entry of a call that a disk fault has failed. This requires
    /// [`Self::needs_disk_log`].
    fn observe_disk_error(&self, _machine: &Machine, _call: &str) {}
}

/// Data on the network.
pub struct Message<'a> {
    pub direction: Direction,
    pub from: SocketAddr,
    pub to: SocketAddr,
    pub data: &'a [u8],
}

/// What the observed machine has done with a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Sent,
    Received,
}

/// Places disk errors and crashes at exact points of a program.
///
/// Only the conductor kills a machine. A policy that decides on a crash reports an event to that
/// end, and the kernel holds the thread back until the conductor has seen it.
pub trait FaultPolicy {
    /// Called once before each read, change or sync of a machine's own disk.
    fn decide(&self, operation: &DiskOperation<'_>) -> Decision;

    /// Called at the other points at which a crash is likely to expose a bug. Returns true if one
    /// follows.
    fn pass(&self, _machine: &Machine, _point: &FaultPoint<'_>) -> bool {
        false
    }

    /// Called when a process of `machine` has exchanged data with another machine.
    fn observe_traffic(&self, _machine: &Machine, _traffic: Traffic<'_>) {}

    /// Whether the syncs of a machine hang, so that its data is still unsynced at a later crash.
    fn holds_syncs(&self, _machine: &Machine) -> bool {
        false
    }
}

/// A point in the communication of two machines at which a fault can begin.
#[derive(Clone, Copy)]
pub enum Traffic<'a> {
    /// A process has written a reply, of which nothing has arrived yet.
    ReplySent(&'a Reply),
    /// A process has read all that has arrived of a reply.
    ReplyRead(&'a Reply),
    Datagram {
        from: HostId,
        to: HostId,
    },
}

/// What becomes of a [`DiskOperation`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Decision {
    Proceed,
    /// The disk develops an error, which hits the first operation to which it applies.
    Fail(DiskError),
    /// The machine crashes after at most this many pages of a write, and before its last page.
    Tear {
        pages: u64,
    },
    /// The machine crashes before the operation changes the disk.
    Crash,
}

/// What a [`DiskOperation`] does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Access {
    Write {
        /// The number of page boundaries at which a kill can end the write.
        boundaries: u64,
        overwrites: bool,
        needs_space: bool,
    },
    /// A new name, or `fallocate`.
    Allocation,
    /// A removal, a rename or a new length.
    Metadata,
    Sync {
        is_of_file: bool,
    },
    Read,
}

/// A point for a crash that does not precede a disk operation.
pub enum FaultPoint<'a> {
    /// A sync has begun, and nothing of it is durable yet.
    SyncBegun(&'a DiskOperation<'a>),
    /// A file or a directory on the machine's own disk has been renamed.
    Renamed { from: &'a [u8], to: &'a [u8] },
    /// A file with durable data has been removed from the machine's own disk.
    Removed(&'a [u8]),
    /// The machine has sent a message while its disk has unsynced changes.
    UnsyncedMessage,
    /// A stalled thread is about to continue.
    StallEnded,
}

/// Controls processes for a debugger. Either method may block, which halts all machines and virtual
/// time.
pub trait ProcessControl {
    /// Called before any thread runs to its next stop. Returns the debugger that sets breakpoints
    /// for this turn.
    fn begin_turn(self: Rc<Self>, process: Debuggee, thread: i32) -> Option<Rc<dyn Debugger>>;

    /// Called before the memory and the threads of a process are destroyed.
    fn end_process(&self, process: &Rc<Process>, fate: Fate);
}
