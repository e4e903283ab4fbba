//! Decides whether the exit of a process is a crash of its server, and whether a fault excuses it.

use crate::run::job::Exit;
use crate::run::judge::evidence::{command_failure, failure_with_symptom};
use crate::run::output::{Ending, Exception, ExceptionKind};
use crate::run::properties::SERVER_CRASHED;
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Evidence, Verdict};

/// For this long, a connection failure excuses an exception that does not report one, such as an
/// error in parsing a truncated response.
const CONNECTION_EXCUSE_NS: u64 = 2_000 * NS_PER_MS;

/// The description of a stop that is excused, if there is one, or else the verdict on a crash.
type Finding = Result<Option<String>, Verdict>;

/// What the exits of a server's processes have shown since its start.
#[derive(Clone, Default)]
pub(super) struct CrashDetector {
    /// The latest process that was killed by a signal, with that signal.
    signalled: Option<(Evidence, i32)>,
    has_panicked: bool,
}

impl CrashDetector {
    /// True if a panic or an exception has been excused.
    pub(super) fn has_panicked(&self) -> bool {
        self.has_panicked
    }

    /// Looks for a fatal signal, a runtime error or a panic.
    pub(super) fn examine_status(&mut self, server: &Member, exit: &Exit) -> Finding {
        let status = exit.status;
        let what = exit.describe();
        let has_ended = server.ends_with(exit);
        let is_expected = server.is_terminating();
        let ending = server.output.ending(status, has_ended);
        if let (Status::Signal(signal), Ending::Exit) = (status, ending) {
            self.signalled = Some((what.clone(), signal));
        }
        // A shell exits with 128 plus the signal that has killed its command.
        let is_cause = |(_, signal): &(Evidence, i32)| {
            let is_passed_on =
                matches!(status, Status::Code(code) if i32::from(code) == 128 + signal);
            has_ended && !is_expected && (status == Status::Signal(*signal) || is_passed_on)
        };
        let crash = match (ending, panic_excuse(server)) {
            (Ending::Exit, _) => self
                .signalled
                .clone()
                .filter(is_cause)
                .map(|(cause, _)| cause),
            (Ending::Defect, _) if matches!(status, Status::Signal(_)) => Some(what.clone()),
            (Ending::Defect, _) => Some(what.followed_by(" after a runtime error")),
            (Ending::Panic, None) => {
                Some(what.followed_by(" after a panic or abort (see `allow_panics`)"))
            }
            (Ending::Panic, Some(excuse)) => {
                self.has_panicked = true;
                return Ok(Some(format!("{what} {excuse}")));
            }
        };
        crash.map_or(Ok(None), |what| {
            Err(command_failure(server, SERVER_CRASHED, what))
        })
    }

    /// Looks for an uncaught exception that has ended the server with this exit.
    pub(super) fn examine_exception(
        &mut self,
        server: &Member,
        exit: &Exit,
        members: &[Member],
    ) -> Finding {
        let Some(exception) = server
            .output
            .fatal_exception(server.now_ns(), server.is_terminating())
        else {
            return Ok(None);
        };
        let what = exit.describe();
        let Some(excuse) = panic_excuse(server).or(exception_excuse(server, &exception, members))
        else {
            let what = what.followed_by(" after an uncaught exception (see `allow_panics`)");
            return Err(failure_with_symptom(
                server,
                &server.output,
                SERVER_CRASHED,
                what,
                exception.symptom,
            ));
        };
        self.has_panicked = true;
        Ok(Some(format!("{what} on an uncaught exception {excuse}")))
    }
}

/// Why the server may panic now, if it may.
pub(super) fn panic_excuse(server: &Member) -> Option<&'static str> {
    if server.machine.diagnostics().has_seen_disk_fault {
        Some("after a disk fault")
    } else if server.has_corrupt_files() {
        Some("after file corruption")
    } else if server.policy_restarts(true) == Some(true) {
        // Many programs wait for a dependency by panicking until it is up.
        Some("in its first start, with `restart`")
    } else {
        server.spec.allow_panics.then_some("with `allow_panics`")
    }
}

fn exception_excuse(
    server: &Member,
    exception: &Exception,
    members: &[Member],
) -> Option<&'static str> {
    let kind = exception.kind;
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
    let ends_ns = members.iter().filter_map(|peer| {
        let start = connections.closed_by.get(&peer.machine.ip)?;
        connections
            .ends_ns
            .get(&peer.machine.ip)
            .filter(|_| has_stopped(peer, *start))
    });
    let mut failures_ns = ends_ns.flatten().chain(&connections.failures_ns);
    let recent_ns = exception.at_ns.saturating_sub(CONNECTION_EXCUSE_NS)..=exception.at_ns;
    let reports_failure = matches!(kind, ExceptionKind::Connection | ExceptionKind::Timeout);
    let is_cause = |at_ns| reports_failure || recent_ns.contains(at_ns);
    (has_timed_out || failures_ns.any(is_cause)).then_some("after a connection failure")
}

/// Whether the command with this start count has stopped, other than by finishing its work.
fn has_stopped(peer: &Member, start: u64) -> bool {
    let machine = &peer.machine;
    match peer.spec.role {
        Role::Server => {
            peer.has_ended
                || peer.is_terminating()
                || machine.is_stopping()
                || machine.starts() != start
        }
        Role::Client => machine.is_stopping() && !peer.has_ended,
        Role::Check | Role::Setup | Role::Operator => false,
    }
}
