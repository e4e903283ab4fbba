//! Decides whether an uncaught exception that has ended a server fails the run.

use super::events::SERVER_CRASHED;
use super::members::{Member, Part};
use super::{Checked, Conductor};
use crate::run::symptom::ExceptionKind;
use gamekeeper_reports::rundir::Evidence;

impl Conductor<'_> {
    /// Fails the run or lists the stop, if an exception has ended the server. `what` is its exit.
    pub(super) fn judge_exception(&mut self, index: usize, what: &Evidence) -> Checked {
        let server = &self.members[index];
        let tail = &server.output.tail;
        let Some(exception) = tail.fatal_exception(self.now_ns(), server.is_terminating()) else {
            return Ok(());
        };
        let Some(excuse) = server
            .excuse()
            .or(self.exception_excuse(server, exception.kind))
        else {
            let what = what.followed_by(" after an uncaught exception (see `allow_panics`)");
            return Err(self.failure_with_symptom(
                server,
                &server.output,
                SERVER_CRASHED,
                what,
                exception.symptom,
            ));
        };
        self.members[index].has_panicked = true;
        self.excuse(index, format!("{what} on an uncaught exception {excuse}"));
        Ok(())
    }

    fn exception_excuse(&self, server: &Member, kind: ExceptionKind) -> Option<&'static str> {
        if kind == ExceptionKind::Assertion {
            return None;
        }
        // Raising an exception is a common way to leave the main loop from a signal handler.
        if server.is_terminating() {
            return Some("after SIGTERM");
        }
        let connections = &server.machine.diagnostics().connections;
        // Runtimes implement the timeouts of sockets themselves, so the kernel sees no error.
        let has_timed_out = kind == ExceptionKind::Timeout && connections.has_used_network;
        let has_lost_peer = self.members.iter().any(|peer| {
            let start = connections.closed_by.get(&peer.machine.ip);
            start.is_some_and(|start| has_stopped(peer, *start))
        });
        (connections.has_failed || has_timed_out || has_lost_peer)
            .then_some("after a connection failure")
    }
}

/// Whether the command with this start count has stopped, other than by finishing its work.
fn has_stopped(peer: &Member, start: u64) -> bool {
    let machine = &peer.machine;
    match peer.part {
        Part::Server(_) => {
            peer.has_ended
                || peer.is_terminating()
                || machine.is_stopping()
                || machine.starts() != start
        }
        Part::Client => machine.is_stopping() && !peer.has_ended,
        Part::Check | Part::Setup | Part::Operator => false,
    }
}
