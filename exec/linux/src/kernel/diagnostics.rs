//! What a machine records so that the conductor can explain a failure. No process can observe it.

use gamekeeper_tracee::Location;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

/// What has gone wrong on a machine since its last boot.
#[derive(Default)]
pub struct Diagnostics {
    /// When a process last saw a fault of the disk.
    pub disk_fault_ns: Option<u64>,
    /// The stack of the latest thread that has crashed or computed endlessly.
    pub backtrace: Option<Backtrace>,
    pub connections: ConnectionHistory,
}

/// What the processes of a machine have done during the whole run.
#[derive(Clone, Copy, Default)]
pub struct Activity {
    /// The number of system calls.
    pub calls: u64,
    /// The number of syncs that have begun.
    pub syncs: u64,
    /// When a process last called `connect`.
    pub connected_ns: Option<u64>,
    /// Whether a process has tried to reach another machine.
    pub has_addressed_neighbour: bool,
    /// Whether a process has listened on any socket, or has bound a UDP port of its own choice.
    pub has_listened: bool,
    /// Whether a request has failed because it is not simulated.
    pub has_rejected_request: bool,
}

/// What has happened to the connections of a machine since its command was started.
#[derive(Default)]
pub struct ConnectionHistory {
    /// The machines that this one has addressed, and those that have addressed it.
    pub peers: BTreeSet<Ipv4Addr>,
    /// When this machine last sent data or a connection request to each other one.
    pub addressed_ns: BTreeMap<Ipv4Addr, u64>,
    /// When data last arrived from each other machine.
    pub received_ns: BTreeMap<Ipv4Addr, u64>,
    /// The times at which a connection to another machine was refused or reset or timed out, and at
    /// which a process learned of that.
    pub failures_ns: Vec<u64>,
    /// The machines that have closed a connection, each with its start count when that was opened.
    /// A peer closes its sockets before it exits, so only later is it known to have stopped.
    pub closed_by: BTreeMap<Ipv4Addr, u64>,
    /// By the peer: the times at which the end of a stream arrived, and at which a process read it.
    pub ends_ns: BTreeMap<Ipv4Addr, Vec<u64>>,
}

/// The stack of a thread, innermost frame first.
pub struct Backtrace {
    pub title: String,
    pub frames: Vec<Location>,
    pub at_ns: u64,
}

impl Backtrace {
    /// Formats the stack with one line for each frame.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        let frames = self
            .frames
            .iter()
            .map(|frame| format!("  in {}", frame.with_source_line()));
        [self.title.clone()].into_iter().chain(frames)
    }
}
