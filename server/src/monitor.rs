//! A monitor observes the state machine and can crash the server between two outputs.
//!
//! In production the monitor writes the audit log and responds to the operator's commands. In the
//! simulator it checks invariants, writes the trace and crashes servers at chosen points ("between
//! append and sync").

use gamekeeper_core::base::{Event, Inconsistency, Now};
use gamekeeper_core::server::{Input, Output, Server};
use std::net::SocketAddr;
use std::task::{Context, Poll};

/// A closure from another task that inspects the server between two steps. An input that it returns
/// is passed to the state machine.
pub type Query = Box<dyn FnOnce(&Server, Now) -> Option<Input> + Send>;

/// The response to a four-letter command. It can be larger than the server's memory allows, so the
/// driver asks for the next chunk only when the client has accepted the previous one.
pub trait Report: Send {
    /// Appends the next chunk, which may be empty. Its size and its cost must be bounded. Returns
    /// true if more chunks follow.
    fn write_chunk(&mut self, server: &Server, now: Now, out: &mut Vec<u8>) -> bool;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flow {
    Continue,
    /// Stop forever at this point, as if the process had crashed. Earlier outputs have reached
    /// disk and network; this one and all later ones are dropped. The future of `serve` stays
    /// pending and keeps its sockets until it is dropped.
    Crash,
}

/// Observes one server. Its methods run in the server's event loop, so they must be fast.
pub trait Monitor: Send + 'static {
    /// Called once the data directory is open, before the first step.
    fn starting(&mut self) {}

    /// Called once all ports are bound, which is after [`Output::OpenClientPort`]. `peer` is `None`
    /// if there is no quorum port.
    fn listening(&mut self, client: SocketAddr, peer: Option<SocketAddr>) {
        let _ = (client, peer);
    }

    /// Called for each event, in order with the other outputs.
    fn event(&mut self, now: Now, event: &Event);

    /// Called before each output is executed, including events.
    fn before(&mut self, now: Now, output: &Output) -> Flow {
        let _ = (now, output);
        Flow::Continue
    }

    /// Polls for the next query from another task.
    fn poll_query(&mut self, cx: &mut Context<'_>) -> Poll<Query> {
        let _ = cx;
        Poll::Pending
    }

    /// Returns the response to a four-letter command and an optional input for the state machine,
    /// or `None` if the command is unknown.
    fn four_letter_command(
        &mut self,
        word: [u8; 4],
        server: &Server,
        now: Now,
    ) -> Option<(Box<dyn Report>, Option<Input>)> {
        let _ = (word, server, now);
        None
    }

    /// Called whenever the driver yields. `check` verifies the state of all client connections, which
    /// is too slow for production.
    fn yielding(&mut self, check: impl FnOnce() -> Result<(), Inconsistency>) {
        let _ = check;
    }

    /// Called with the number of inputs that the state machine has handled since the last call.
    fn stepped(&mut self, count: u64) -> Flow {
        let _ = count;
        Flow::Continue
    }
}

impl Monitor for () {
    fn event(&mut self, _now: Now, _event: &Event) {}
}
