//! The purposes for which the conductor starts commands, which the kernel knows only as numbers.

use crate::spec::command::Command;
use gamekeeper_linux::kernel::{JobId, Kernel, Launch, ProcessName, Status};
use gamekeeper_reports::rundir::Evidence;
use std::fmt;
use std::rc::Rc;

/// The command from which a process descends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Job {
    /// The machine's own command, or its set-up.
    Main,
    /// A step of an operator action.
    Step,
    /// The health command of a server.
    Health,
    /// A command of a test template. The commands of a run are numbered.
    TestCommand(u32),
    /// The command of `sim-exec exec`.
    Visit,
}

impl Job {
    /// Runs `command` in `directory`. Returns a one-line error if it cannot be started.
    pub fn start(
        self,
        kernel: &Rc<Kernel>,
        command: &Command,
        env: &[String],
        directory: &str,
    ) -> Result<(), String> {
        let launch = Launch {
            program: command.program(),
            args: &command.args(),
            env,
            directory,
        };
        kernel
            .start(self.into(), launch)
            .map_err(|error| error.to_string())
    }
}

impl From<Job> for JobId {
    fn from(job: Job) -> JobId {
        match job {
            Job::Main => JobId::Main,
            Job::Health => JobId::Attached(0),
            Job::TestCommand(number) => JobId::Attached(u64::from(number) + 1),
            // An operator also works on a server that is stopped.
            Job::Step => JobId::Detached(0),
            Job::Visit => JobId::Detached(1),
        }
    }
}

impl From<JobId> for Job {
    fn from(id: JobId) -> Job {
        match id {
            JobId::Main => Job::Main,
            JobId::Attached(0) => Job::Health,
            JobId::Attached(number) => Job::TestCommand((number - 1) as u32),
            JobId::Detached(0) => Job::Step,
            JobId::Detached(_) => Job::Visit,
        }
    }
}

/// The end of a process.
pub struct Exit {
    pub process: ProcessName,
    pub status: Status,
    /// Whether this is the first process of its job.
    pub is_main: bool,
    /// Whether its job has no process left.
    pub is_last: bool,
}

impl Exit {
    pub fn is_success(&self) -> bool {
        self.status == Status::Code(0)
    }

    /// Describes the exit. The main process is not named, because it is usually the shell.
    pub fn describe(&self) -> Evidence {
        match self.status {
            Status::Code(_) if self.is_main => {
                let what = format!("the command {}", self.status);
                Evidence::from(&what).with_cause(what)
            }
            status => self.process.did(status),
        }
    }
}

/// Statements about a process for a verdict.
pub trait ProcessEvidence {
    /// States what the process did. The cause omits the pid, which differs between runs.
    fn did(&self, what: impl fmt::Display) -> Evidence;

    /// Says where in its code the process is. The cause is the binary alone.
    fn at(&self, location: &str) -> Evidence;
}

impl ProcessEvidence for ProcessName {
    fn did(&self, what: impl fmt::Display) -> Evidence {
        Evidence::from(format!("{self} {what}")).with_cause(format!("{} {what}", self.binary))
    }

    fn at(&self, location: &str) -> Evidence {
        Evidence::from(format!("{self} in {location}")).with_cause(&self.binary)
    }
}
