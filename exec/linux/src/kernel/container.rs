//! What distinguishes the kernel of a machine with an image: a configured user, and process 1.

use super::Kernel;
use super::credentials::Credentials;
use super::debuggee::Fate;
use super::event::JobId;
use super::process::{INIT, Process};
use crate::disk::Owner;

/// The id that Docker's init usually gives to the command.
const CHILD_OF_INIT: i32 = 7;

/// The settings of an image that the kernel applies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Container {
    /// The user and the group of every command.
    pub owner: Owner,
    /// The supplementary groups.
    pub groups: Vec<u32>,
    pub stop_signal: i32,
    /// Whether process 1 is an init that only reaps orphans and forwards the stop signal.
    pub has_init: bool,
    /// Whether a read from the standard input of the main command blocks, instead of finding its end.
    pub has_open_input: bool,
}

impl Kernel {
    /// Makes the machine a container. Call this once, before the first command starts.
    pub(super) fn set_container(&self, container: Container) {
        assert!(
            self.processes.borrow().is_empty(),
            "no process has an id yet"
        );
        self.container
            .set(container)
            .expect("a kernel becomes a container once");
        self.last_id.update(|id| id.max(CHILD_OF_INIT));
    }

    pub(super) fn is_container(&self) -> bool {
        self.container.get().is_some()
    }

    /// The credentials with which a command starts.
    pub(super) fn initial_credentials(&self) -> Credentials {
        self.container
            .get()
            .map(Credentials::of_container)
            .unwrap_or_default()
    }

    /// The id of the process with which a container ends.
    pub(super) fn main_id(&self) -> Option<i32> {
        let has_init = self.container.get()?.has_init;
        Some(if has_init { CHILD_OF_INIT } else { INIT })
    }

    /// Assigns the id of a command's first process.
    pub(super) fn assign_first_id(&self, job: JobId) -> i32 {
        match self.main_id() {
            Some(id) if job == JobId::Main && self.process(id).is_err() => id,
            _ => self.next_id(),
        }
    }

    /// The id of the commands' parent, which never runs and reaps its children immediately.
    pub(super) fn supervisor(&self) -> i32 {
        if self.main_id() == Some(INIT) {
            0
        } else {
            INIT
        }
    }

    /// Kills the processes that end with the main process. Linux kills the whole namespace when its
    /// init exits (`pid_namespaces(7)`). Detached jobs count as outside of it.
    pub(super) fn end_container(&self) {
        let is_descendant =
            |it: &Process| Some(it.id) != self.main_id() && it.state.borrow().job == JobId::Main;
        for process in self.processes_where(is_descendant) {
            if process.status.get().is_none() {
                self.announce_end(&process, Fate::Stopped);
                for thread in process.threads.take() {
                    self.end_thread(&process, &thread);
                }
                self.release(&process);
            }
            self.processes.borrow_mut().remove(&process.id);
        }
        self.kill_jobs(|job| matches!(job, JobId::Attached(_)));
    }
}
