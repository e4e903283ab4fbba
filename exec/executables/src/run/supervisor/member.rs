//! One machine of a run, with the state of its command.

use crate::run::job::{Exit, Job};
use crate::run::output::Transcript;
use crate::run::recorded_setup::Entry;
use crate::spec::command::Command;
use crate::spec::machine::{MachineSpec, Role};
use crate::spec::start::RestartPolicy;
use gamekeeper_io::time::NS_PER_S;
use gamekeeper_linux::disk::Disk;
use gamekeeper_linux::kernel::Machine;
use gamekeeper_reports::rundir::{Citation, Evidence, Source};
use regex_lite::Regex;
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// A server that exits sooner may merely have started before a server that it depends on.
const STARTED_NS: u64 = NS_PER_S;

/// Whether a machine runs its command when it is up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Enabled,
    /// An operator action has sent `SIGTERM`.
    Stopping,
    Stopped,
}

/// A machine and its command. Only the supervisor changes it.
pub struct Member {
    /// The position among the machines of the system.
    pub index: usize,
    pub machine: Rc<Machine>,
    /// Its placeholders have been replaced.
    pub spec: MachineSpec,
    pub placeholders: Vec<(String, String)>,
    pub leader_pattern: Option<Regex>,
    pub service: Service,
    /// When the command was last started, or when the faults ended if that was later.
    pub started_ns: u64,
    /// When the command was last started.
    pub launched_ns: u64,
    /// True until the first start of the whole system has ended.
    pub is_in_first_start: bool,
    /// Whether the server's latest stop in this phase was an intended one, after it had started.
    pub has_recycled: bool,
    /// Whether the command has ended since it was last started.
    pub has_ended: bool,
    /// Whether the supervisor has given up on the server. A run survives that if it is a known failure.
    pub is_abandoned: bool,
    /// For a server: whether its latest stop was an exit with 0.
    pub has_exited_cleanly: bool,
    /// How long the command had been running at its latest unexpected exit.
    pub failed_after_ns: u64,
    /// What the command and the steps of actions have printed since the start.
    pub output: Transcript,
    /// Decides about restarts until the first start has ended or a fault has been injected.
    pub(super) restart_policy: Option<RestartPolicy>,
    /// Whether the server can still turn out to be a job.
    pub(super) may_be_job: bool,
    pub(super) env: Vec<String>,
    /// The number of consecutive unexpected exits, which is used to detect a crash loop.
    pub(super) exits: u32,
    /// The disk on which the set-up has succeeded. A replaced disk needs another set-up.
    pub(super) set_up_disk: Weak<Disk>,
    /// The shared result of the set-up, until the first start.
    pub(super) prepared: Option<Arc<Entry>>,
}

impl Member {
    pub fn now_ns(&self) -> u64 {
        self.machine.true_ns()
    }

    pub fn is_server(&self) -> bool {
        self.spec.role == Role::Server
    }

    /// The number by which faults and reports name a server.
    pub fn server_id(&self) -> u16 {
        assert!(self.is_server(), "only a server has an id");
        self.index as u16 + 1
    }

    /// True while the machine has a kernel, even if its command has ended.
    pub fn is_up(&self) -> bool {
        self.machine.kernel().is_some()
    }

    /// True if the machine's own command is running, as `docker exec` requires.
    pub fn accepts_commands(&self) -> bool {
        self.is_up() && !self.has_ended && self.service == Service::Enabled
    }

    /// True if the `setup` of a server, or the command of a set-up machine, has succeeded.
    pub fn is_set_up(&self) -> bool {
        self.set_up_disk.as_ptr() == Rc::as_ptr(&self.machine.disk())
    }

    /// The set-up command, until it has completed on the machine's disk.
    pub fn pending_setup(&self) -> Option<&str> {
        self.spec.setup.as_deref().filter(|_| !self.is_set_up())
    }

    /// True if the nemesis or the operator has sent `SIGTERM`.
    pub fn is_terminating(&self) -> bool {
        self.machine.is_terminating() || self.service == Service::Stopping
    }

    pub fn has_corrupt_files(&self) -> bool {
        self.machine.disk().has_corrupt_files.get()
    }

    /// True if the checks after the faults do not require this server to run.
    pub fn may_stay_down(&self) -> bool {
        self.has_corrupt_files() || self.is_abandoned
    }

    /// True if the main process has failed although nothing has asked it to stop.
    pub fn fails_with(&self, exit: &Exit) -> bool {
        exit.is_main && !exit.is_success() && !self.is_terminating()
    }

    /// True if a server counts as stopped from this exit on. A main process that exits with 0 may
    /// have left a daemon running.
    pub fn ends_with(&self, exit: &Exit) -> bool {
        !self.has_ended && (exit.is_last || self.fails_with(exit))
    }

    /// True if the command was started too recently to count as running.
    pub fn has_just_launched(&self) -> bool {
        self.now_ns() - self.launched_ns < STARTED_NS
    }

    /// True for an exit with 0 under a restart policy, as of a worker that limits its lifetime.
    pub fn intends(&self, exit: &Exit) -> bool {
        exit.is_success() && self.spec.has_restart_policy()
    }

    /// Whether the restart policy restarts the command after an exit, or `None` if none applies.
    pub fn policy_restarts(&self, has_failed: bool) -> Option<bool> {
        Some(
            self.restart_policy?
                .restarts(has_failed, self.machine.starts()),
        )
    }

    /// True if this exit shows that a supposed server is a job, which runs only once.
    pub fn completes_job(&self, exit: &Exit) -> bool {
        self.may_be_job && self.exits_like_job(exit)
    }

    /// True if this exit would complete a job, provided that the stack is not yet up.
    pub fn exits_like_job(&self, exit: &Exit) -> bool {
        self.spec.start.may_be_job
            && exit.is_main
            && exit.is_success()
            && !self.is_terminating()
            && self.spec.start.restart != RestartPolicy::Always
            && !self.machine.activity().has_listened
    }

    /// Starts a command with the environment and the working directory of the machine's own. The
    /// machine must be up. An error is one line.
    pub fn start(&self, job: Job, command: &Command) -> Result<(), String> {
        let kernel = self.machine.kernel().expect("the machine is up");
        job.start(&kernel, command, &self.env, self.spec.working_directory())
    }

    /// Kills the processes of a job, if there are any.
    pub fn kill(&self, job: Job) {
        self.machine.kernel().inspect(|it| it.kill(job.into()));
    }

    /// Cites what happens on this machine at `time`.
    pub fn cite(&self, time: u64, what: impl Into<Evidence>) -> Evidence {
        let label = self.machine.label();
        let source = Source::of_host(&self.machine.name);
        Evidence {
            machine: (label != self.machine.name).then(|| label.into()),
            cites: source.map(|source| Citation { time, source }),
            ..what.into()
        }
    }
}
