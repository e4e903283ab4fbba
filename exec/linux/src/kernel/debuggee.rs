//! A debugger's view of a process. Nothing here changes the run.

use super::Kernel;
use super::machine::Machine;
use super::process::{Process, ProcessName, Status};
use super::task::Task;
use gamekeeper_tracee::{self as tracee, Region, RegisterFile, Thread};
use std::fmt;
use std::ops::Range;
use std::rc::Rc;

/// A handle through which a debugger inspects a process.
pub struct Debuggee {
    kernel: Rc<Kernel>,
    process: Rc<Process>,
}

/// Why a process no longer runs its program.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    Ended(Status),
    /// The process has executed another program.
    Replaced,
    /// A fault or the end of the run has stopped the machine.
    Stopped,
}

impl fmt::Display for Fate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fate::Ended(status) => status.fmt(f),
            Fate::Replaced => f.write_str("executed another program"),
            Fate::Stopped => f.write_str("was stopped with its machine"),
        }
    }
}

/// What `ps` shows of a process.
pub struct ProcessView {
    pub name: ProcessName,
    pub parent: i32,
    /// The path of the executable.
    pub executable: Vec<u8>,
    /// The arguments, separated by spaces.
    pub command: String,
}

/// A stopped thread.
pub struct ThreadView {
    pub id: i32,
    /// The name of the thread, and the system call in which it waits.
    pub description: String,
    pub registers: RegisterFile,
}

impl Task {
    /// Tells the debugger, if there is one, that this thread is about to run.
    pub(super) fn announce_turn(&self) {
        let machine = &self.kernel.machine;
        if let Some(control) = machine.hooks().control.clone() {
            let debuggee = Debuggee {
                kernel: self.kernel.clone(),
                process: self.process.clone(),
            };
            let debugger = control.begin_turn(debuggee, self.thread.id.get());
            machine.tracer().set_debugger(debugger);
        }
    }
}

impl Kernel {
    /// Tells the debugger, if there is one, that the memory and the threads of a process are about
    /// to be destroyed.
    pub(super) fn announce_end(&self, process: &Process, fate: Fate) {
        if let Some(control) = &self.machine.hooks().control {
            control.end_process(&process.tracee.borrow(), fate);
            self.machine.tracer().set_debugger(None);
        }
    }
}

impl Debuggee {
    /// The real process, which `execve` replaces.
    pub fn tracee(&self) -> Rc<tracee::Process> {
        self.process.tracee.borrow().clone()
    }

    /// The machine on which the process runs.
    pub fn machine(&self) -> &Machine {
        &self.kernel.machine
    }

    /// Describes the process as it is now.
    pub fn describe(&self) -> ProcessView {
        let state = self.process.state.borrow();
        ProcessView {
            name: self.process.describe(),
            parent: self.process.parent.get(),
            executable: state.program.path(),
            command: String::from_utf8_lossy(&state.args.join(&b' ')).into_owned(),
        }
    }

    /// Lists the threads. During a turn, the caller supplies the thread that is `running`, which its
    /// task has borrowed.
    pub fn threads(&self, running: Option<&Thread>) -> Vec<ThreadView> {
        let threads = self.process.threads.borrow();
        let views = threads.iter().filter_map(|thread| {
            let task = thread.served_by.borrow().upgrade()?;
            let tracee = task.tracee.try_borrow().ok();
            let name = String::from_utf8_lossy(&thread.name.borrow()).into_owned();
            let name = (!name.is_empty()).then_some(name);
            let call = thread.pending_call.get().map(|call| format!("in {call}"));
            Some(ThreadView {
                id: thread.id.get(),
                description: Vec::from_iter(name.into_iter().chain(call)).join(" "),
                registers: tracee.as_deref().or(running)?.register_file().ok()?,
            })
        });
        views.collect()
    }

    /// Returns the contents of a file that the machine has used.
    pub fn read_file(&self, path: &[u8]) -> Option<Vec<u8>> {
        // gdb asks for this file with a pid of its own.
        if path.starts_with(b"/proc/") && path.ends_with(b"/maps") {
            let describe = |it: Region| {
                let Range { start, end } = it.addresses;
                format!(
                    "{start:x}-{end:x} {} {:x} 00:00 0 {}\n",
                    it.access, it.offset, it.path
                )
            };
            let regions = self.tracee().regions().ok()?;
            return Some(String::from_iter(regions.into_iter().map(describe)).into());
        }
        let state = self.process.state.borrow();
        let fs = &self.kernel.fs;
        // The dynamic loader's paths start at the root that the process had when it loaded the file.
        let peek = |root| fs.peek(root, &state.directory, path);
        peek(&state.root)
            .or_else(|| peek(&fs.root))?
            .inode
            .read_whole()
    }
}
