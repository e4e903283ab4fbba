//! The hook through which a recorder observes every output of a session's state machine, in order.
//!
//! A session's recorded history consists of exactly these outputs. They carry no timestamps, so
//! that a tap can use its own clock. In the simulator that clock is the true time, not the drifting
//! clock of the client's host.

use crate::session::Output;
use std::io;

/// Observes one session. The driver calls the tap synchronously. The tap sees an [`Output::Send`]
/// before the first byte is sent. It sees a reply after the last byte has arrived, but before the
/// reply is returned to the caller.
pub trait Tap: Send + 'static {
    /// Called once for each output. It must not block, because the session waits for it.
    fn on_output(&mut self, output: &Output);

    /// Called when a server could not be reached, or its connection has failed.
    fn on_error(&mut self, _error: &io::Error) {}
}

impl Tap for () {
    fn on_output(&mut self, _output: &Output) {}
}
