//! Decides whether the exit of a process is a crash of its server.
//!
//! An exit that was not requested is a crash, unless a recorded fact excuses it. The output of the
//! server can name the failure and rule out excuses, but never provides one.

use super::causes::Circumstances;
use super::evidence::failure_with_symptom;
use crate::run::job::Exit;
use crate::run::output::Ending;
use crate::run::properties::SERVER_CRASHED;
use crate::run::supervisor::Member;
use crate::spec::start::FirstStart;
use crate::spec::stops::StopCause;
use crate::spec::system::SystemSpec;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Evidence, Symptom, Verdict};
use libc::{SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGTERM};

/// A wrapper that fails within this time of the death of a child passes that failure on.
const WRAPPER_NS: u64 = 100 * NS_PER_MS;

/// How a process has stopped, which decides what can excuse it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Manner {
    /// An exit with any code.
    Exit,
    /// An exit after the report of an uncaught exception.
    Exception,
    /// Like [`Manner::Exception`], for an assertion error or an accident such as a `KeyError`.
    ProgrammingError,
    /// A panic or an abort, which includes a failed assertion in C.
    Panic,
    /// A signal such as `SIGPIPE`.
    Signal,
    MemoryError,
}

impl Manner {
    /// Returns the causes that could excuse such a stop now, the most specific first.
    fn causes(self, member: &Member, now: Circumstances) -> impl Iterator<Item = StopCause> {
        let is_exit = matches!(self, Manner::Exit | Manner::Exception);
        let causes = [
            StopCause::DiskError,
            StopCause::ConnectionFailure,
            StopCause::Anything,
        ];
        causes.into_iter().filter(move |cause| match cause {
            StopCause::DiskError => self.is_deliberate() && now.has_disk_error(member),
            StopCause::ConnectionFailure => is_exit && now.has_connection_failure(member),
            StopCause::Anything => self.is_deliberate() || self == Manner::Signal,
        })
    }

    fn is_deliberate(self) -> bool {
        matches!(self, Manner::Exit | Manner::Exception | Manner::Panic)
    }

    /// Why any process on the machine may stop in this manner now, if it may.
    pub(super) fn excuse(self, member: &Member, now: Circumstances) -> Option<&'static str> {
        let accepted = member.spec.stop_causes();
        match self.causes(member, now).find(|it| accepted.contains(it)) {
            Some(StopCause::DiskError) => Some("after a disk fault"),
            Some(StopCause::ConnectionFailure) => Some("after a connection failure"),
            Some(StopCause::Anything) => Some("as `stops_after` allows"),
            None => (self.is_deliberate() && member.has_corrupt_files())
                .then_some("after file corruption"),
        }
    }

    /// Names the narrowest setting that would declare such a stop as intended, if there is one.
    pub(super) fn remedy(self, server: &Member, now: Circumstances) -> Option<String> {
        let causes = match self.causes(server, now).next()? {
            StopCause::Anything => vec![StopCause::Anything],
            cause => [server.spec.stop_causes(), &[cause]].concat(),
        };
        let names = Vec::from_iter(causes.iter().map(StopCause::to_string));
        Some(format!(
            "if this stop is intended, set `stops_after = {names:?}` in the [[server]] section, or that list in `x-sim.services.NAME`"
        ))
    }
}

/// The end of a process that needs an excuse.
pub(super) struct Stop {
    pub(super) manner: Manner,
    pub(super) what: Evidence,
    /// Set if the report of an exception identifies the failure.
    symptom: Option<Symptom>,
}

impl Stop {
    fn new(manner: Manner, what: Evidence) -> Stop {
        Stop {
            manner,
            what,
            symptom: None,
        }
    }

    /// Why the server may stop like this, if it may.
    pub(super) fn excuse(
        &self,
        spec: &SystemSpec,
        server: &Member,
        exit: &Exit,
        now: Circumstances,
    ) -> Option<&'static str> {
        let is_starting = is_starting(spec, server, exit, now);
        self.manner
            .excuse(server, now)
            .or_else(|| match self.manner {
                Manner::Signal | Manner::MemoryError => None,
                // Many programs wait for a dependency by panicking until it is up.
                _ if server.policy_restarts(true) == Some(true) => {
                    Some("in its first start, with `restart`")
                }
                Manner::Exit | Manner::Exception if server.intends(exit) => Some("with `restart`"),
                // Raising an exception is a common way to leave the main loop from a signal handler.
                Manner::Exception if server.is_terminating() => Some("after SIGTERM"),
                Manner::Exception if !now.has_connection_failure(server) => None,
                Manner::Exit | Manner::Exception => is_starting.then_some("in its first start"),
                Manner::Panic | Manner::ProgrammingError => None,
            })
    }

    pub(super) fn into_verdict(self, server: &Member) -> Verdict {
        failure_with_symptom(
            server,
            &server.output,
            SERVER_CRASHED,
            self.what,
            self.symptom,
        )
    }
}

/// True if the exit belongs to the first start, in which the supervisor limits the attempts.
fn is_starting(spec: &SystemSpec, server: &Member, exit: &Exit, now: Circumstances) -> bool {
    if now.faults.have_begun() {
        server.is_in_first_start && server.spec.has_restart_policy()
    } else if server.is_in_first_start {
        server.has_just_launched() || exit.is_success()
    } else {
        server.has_just_launched() && !awaits_servers(spec)
    }
}

/// True if the first start of the system lasts until its servers are up.
pub(super) fn awaits_servers(spec: &SystemSpec) -> bool {
    spec.first_start != FirstStart::Declared || spec.ready.is_some()
}

/// What the exits of a server's processes have shown since its start.
#[derive(Clone, Default)]
pub(super) struct CrashDetector {
    /// The latest process that was killed by a signal.
    signalled: Option<Signalled>,
}

#[derive(Clone)]
struct Signalled {
    what: Evidence,
    signal: i32,
    at_ns: u64,
}

impl Signalled {
    /// True if the death of this process is why the server ends with `exit`.
    fn explains(&self, server: &Member, exit: &Exit) -> bool {
        // A server stops its workers before it exits, and start scripts have pipelines such as `yes | head`.
        let is_routine = matches!(self.signal, SIGHUP | SIGINT | SIGKILL | SIGQUIT | SIGTERM)
            || server.has_just_launched();
        match exit.status {
            Status::Signal(signal) => signal == self.signal,
            // A shell exits with 128 plus the signal that has killed its command.
            Status::Code(code) if i32::from(code) == 128 + self.signal => true,
            Status::Code(code) => {
                code != 0 && !is_routine && server.now_ns() - self.at_ns <= WRAPPER_NS
            }
        }
    }
}

impl CrashDetector {
    /// Returns the stop that an exit amounts to, unless it is requested or that of a mere child.
    pub(super) fn examine(&mut self, server: &Member, exit: &Exit) -> Option<Stop> {
        let what = exit.describe();
        let has_ended = server.ends_with(exit);
        match (
            server
                .output
                .ending(exit.status, has_ended, server.now_ns()),
            exit.status,
        ) {
            (Ending::Defect, Status::Signal(_)) => {
                return Some(Stop::new(Manner::MemoryError, what));
            }
            (Ending::Defect, _) => {
                return Some(Stop::new(
                    Manner::MemoryError,
                    what.followed_by(" after a runtime error"),
                ));
            }
            (Ending::Panic, _) => {
                return Some(Stop::new(
                    Manner::Panic,
                    what.followed_by(" after a panic or abort"),
                ));
            }
            (Ending::Exit, Status::Signal(signal)) => {
                self.signalled = Some(Signalled {
                    what,
                    signal,
                    at_ns: server.now_ns(),
                });
            }
            (Ending::Exit, _) => {}
        }
        has_ended.then(|| self.examine_end(server, exit))?
    }

    fn examine_end(&self, server: &Member, exit: &Exit) -> Option<Stop> {
        let is_requested = server.is_terminating();
        let exception = server.output.fatal_exception(server.now_ns(), is_requested);
        if let Some(signalled) = &self.signalled
            && signalled.explains(server, exit)
            && !is_requested
            && exception.as_ref().is_none_or(|it| it.defect.is_none())
        {
            return Some(Stop::new(Manner::Signal, signalled.what.clone()));
        }
        let what = exit.describe();
        match exception {
            Some(exception) => Some(Stop {
                manner: match exception.defect {
                    Some(_) => Manner::ProgrammingError,
                    None => Manner::Exception,
                },
                what: what.followed_by(" after an uncaught exception"),
                symptom: exception.symptom,
            }),
            None if is_requested || server.completes_job(exit) => None,
            None => Some(Stop::new(Manner::Exit, what)),
        }
    }
}
