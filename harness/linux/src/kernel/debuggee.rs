//! A debugger's view of a process. Nothing here changes the run.

use super::Kernel;
use super::process::Process;
use super::task::Task;
use crate::commands::debug::{Fate, Lifetime};
use crate::fs::Kind;
use gamekeeper_tracee::{self as tracee, Region, RegisterFile, Thread};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::rc::Rc;

pub struct Debuggee {
    kernel: Rc<Kernel>,
    process: Rc<Process>,
}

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
        if let Some(agent) = machine.debug_agent() {
            let debuggee = Debuggee {
                kernel: self.kernel.clone(),
                process: self.process.clone(),
            };
            let debugger = agent.begin_turn(debuggee, self.thread.id.get());
            machine.tracer().set_debugger(debugger);
        }
    }
}

impl Kernel {
    /// Tells the debugger, if there is one, that the memory and the threads of a process are about
    /// to be destroyed.
    pub(super) fn announce_end(&self, process: &Process, fate: Fate) {
        if let Some(agent) = self.machine.debug_agent() {
            agent.end_process(&process.tracee.borrow(), fate);
            self.machine.tracer().set_debugger(None);
        }
    }
}

impl Debuggee {
    pub fn tracee(&self) -> Rc<tracee::Process> {
        self.process.tracee.borrow().clone()
    }

    /// Describes a process that has not run yet.
    pub fn begin_lifetime(&self) -> Lifetime {
        let state = self.process.state.borrow();
        Lifetime {
            host: self.kernel.machine.name.clone(),
            label: self.kernel.machine.label().into(),
            id: self.process.id,
            parent: self.process.parent.get(),
            name: self.process.name(),
            executable: state.executable.clone(),
            command: String::from_utf8_lossy(&state.args.join(&b' ')).into_owned(),
            auxiliary_vector: self.tracee().auxiliary_vector().to_vec(),
            turns: Vec::new(),
            ended_ns: u64::MAX,
            fate: Fate::Stopped,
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
        let directory = self.process.state.borrow().directory.clone();
        let inode = self.kernel.fs.peek(&directory, path)?;
        match &inode.kind {
            _ if let Some(backing) = inode.backing() => {
                let file = self.kernel.open_backing(&inode, &backing).ok()?;
                let mut bytes = vec![0; inode.size() as usize];
                file.read_exact_at(&mut bytes, 0).ok().map(|()| bytes)
            }
            Kind::File(contents) => Some(contents.borrow().read(0, inode.size())),
            _ => None,
        }
    }
}
