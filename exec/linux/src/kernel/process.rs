//! Processes and threads: `clone`, `exit` and `wait`.
//!
//! A process is live while it has a thread. It is then a zombie, which has a status and no
//! descriptors, until its parent reaps it.

use super::abi::Siginfo;
use super::aio::AioContext;
use super::credentials::Credentials;
use super::debuggee::Fate;
use super::descriptors::Descriptor;
use super::event::JobId;
use super::executor::TaskId;
use super::limits::{Limits, Usage};
use super::memory::Mapping;
use super::scheduling::Scheduling;
use super::signal::{Action, SignalInfo};
use super::task::{Task, Wait, optional};
use super::time::{Deadline, ProcessTimers};
use super::{Event, Failure, Kernel, Result, check_flags, fail, unsupported};
use crate::schedule::Visits;
use crate::stalls::Points;
use crate::vfs::Location;
use gamekeeper_tracee::{self as tracee, CloneRequest};
use libc::*;
use nix::errno::Errno;
use nix::sys::signal::Signal;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::rc::{Rc, Weak};
use syscalls::Sysno;

/// The process that adopts orphans: the command of a container without `init`, and otherwise the
/// [supervisor](Kernel::supervisor).
pub(super) const INIT: i32 = 1;
/// The options that `wait4` and `waitid` have in common.
const WAIT_OPTIONS: i32 = WNOHANG | WUNTRACED | WCONTINUED | __WNOTHREAD | __WCLONE | __WALL;
/// Limits the real processes and threads that one machine can create.
const THREADS_MAX: usize = 2_000;

/// How a process has ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    Code(u8),
    Signal(i32),
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Status::Code(code) => write!(f, "exited with code {code}"),
            Status::Signal(number) => match Signal::try_from(*number) {
                Ok(signal) => write!(f, "was killed by {signal}"),
                Err(_) => write!(f, "was killed by signal {number}"),
            },
        }
    }
}

/// The state of a process that a child inherits.
#[derive(Clone)]
pub(super) struct Inherited {
    pub(super) job: JobId,
    pub(super) group: i32,
    pub(super) session: i32,
    pub(super) root: Location,
    pub(super) directory: Location,
    pub(super) umask: u32,
    /// The credentials that a thread has set last, which are those that other processes see.
    pub(super) credentials: Credentials,
    /// The file name that the executable had when it was started.
    pub(super) name: String,
    pub(super) program: Location,
    pub(super) args: Vec<Vec<u8>>,
    /// Settings of `prctl` that have no effect except that they can be read back.
    pub(super) is_dumpable: bool,
    pub(super) is_thp_disabled: bool,
    pub(super) keeps_capabilities: bool,
    pub(super) timer_slack_ns: Option<u64>,
    pub(super) limits: Limits,
    /// The signal actions that the process has set.
    pub(super) actions: BTreeMap<i32, Action>,
    /// The shared memory mappings.
    pub(super) mappings: Vec<Mapping>,
}

pub(super) struct Process {
    pub(super) id: i32,
    pub(super) parent: Cell<i32>,
    pub(super) is_main: bool,
    pub(super) tracee: RefCell<Rc<tracee::Process>>,
    pub(super) points: RefCell<Points>,
    pub(super) visits: RefCell<Visits>,
    pub(super) state: RefCell<Inherited>,
    pub(super) descriptors: RefCell<BTreeMap<i32, Descriptor>>,
    /// The contexts of Linux AIO, by the addresses of their rings.
    pub(super) aio: RefCell<BTreeMap<u64, Rc<AioContext>>>,
    /// The threads that have not exited, oldest first.
    pub(super) threads: RefCell<Vec<Rc<ThreadState>>>,
    /// Signals that any thread may handle.
    pub(super) pending: RefCell<Vec<SignalInfo>>,
    pub(super) timers: RefCell<ProcessTimers>,
    pub(super) usage: RefCell<Usage>,
    pub(super) parent_death_signal: Cell<i32>,
    /// Whether the process adopts its orphaned descendants.
    pub(super) is_subreaper: Cell<bool>,
    /// Virtual CPU time.
    pub(super) cpu_ns: Cell<u64>,
    /// The virtual CPU time of the children that have been reaped, and of their children.
    pub(super) children_cpu_ns: Cell<u64>,
    /// Whether the parent waits in `vfork` for this process to execute a program or exit.
    pub(super) holds_parent: Cell<bool>,
    /// Set when the process has ended.
    pub(super) status: Cell<Option<Status>>,
}

#[derive(Default)]
pub(super) struct ThreadState {
    pub(super) id: Cell<i32>,
    pub(super) task: Cell<Option<TaskId>>,
    pub(super) served_by: RefCell<Weak<Task>>,
    /// The system call that has begun and not yet returned.
    pub(super) pending_call: Cell<Option<Sysno>>,
    pub(super) credentials: RefCell<Credentials>,
    pub(super) has_exited: Cell<bool>,
    pub(super) name: RefCell<Vec<u8>>,
    /// The blocked signals; bit 0 is signal 1.
    pub(super) mask: Cell<u64>,
    /// The mask to restore after a call with a temporary mask, such as `ppoll`.
    pub(super) saved_mask: Cell<Option<u64>>,
    pub(super) pending: RefCell<Vec<SignalInfo>>,
    /// The bit in `mask` of the `SIGSEGV` or `SIGBUS` whose handler the thread is running, or 0.
    pub(super) handled_fault: Cell<u64>,
    /// The futex to clear and wake when the thread exits.
    pub(super) clear_on_exit: Cell<u64>,
    pub(super) robust_list: Cell<u64>,
    pub(super) scheduling: Cell<Scheduling>,
    pub(super) cpu_ns: Cell<u64>,
}

impl ThreadState {
    pub(super) fn new(id: i32, credentials: Credentials) -> Rc<ThreadState> {
        let id = Cell::new(id);
        Rc::new(ThreadState {
            id,
            credentials: RefCell::new(credentials),
            ..ThreadState::default()
        })
    }
}

/// Names a process in reports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProcessName {
    /// The file name of the executable.
    pub binary: String,
    pub id: i32,
}

impl fmt::Display for ProcessName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (pid {})", self.binary, self.id)
    }
}

impl Process {
    /// The file name of the executable.
    pub(super) fn name(&self) -> String {
        self.state.borrow().name.clone()
    }

    pub(super) fn describe(&self) -> ProcessName {
        ProcessName {
            binary: self.name(),
            id: self.id,
        }
    }

    /// The signal that the parent receives after the process has ended.
    fn child_signal(&self) -> Option<SignalInfo> {
        let (code, status) = match self.status.get()? {
            Status::Code(code) => (CLD_EXITED, code.into()),
            Status::Signal(signal) => (CLD_KILLED, signal as u64),
        };
        Some(self.signal_info(SIGCHLD, code, status))
    }
}

impl Kernel {
    fn new_process(
        &self,
        id: i32,
        parent: Option<i32>,
        tracee: &tracee::Thread,
        state: Inherited,
    ) -> Rc<Process> {
        Rc::new(Process {
            id,
            parent: Cell::new(parent.unwrap_or(self.supervisor())),
            is_main: parent.is_none(),
            tracee: RefCell::new(tracee.process().clone()),
            points: RefCell::default(),
            visits: RefCell::default(),
            state: RefCell::new(state),
            descriptors: RefCell::default(),
            aio: RefCell::default(),
            threads: RefCell::default(),
            pending: RefCell::default(),
            timers: RefCell::default(),
            usage: RefCell::default(),
            parent_death_signal: Cell::new(0),
            is_subreaper: Cell::new(false),
            cpu_ns: Cell::new(0),
            children_cpu_ns: Cell::new(0),
            holds_parent: Cell::new(false),
            status: Cell::new(None),
        })
    }

    /// Creates process 1 as the parent of the first command, unless the command takes that place.
    /// Having no real process of its own, it refers to that of the command.
    pub(super) fn create_idle_init(&self, tracee: &tracee::Thread, command: &Inherited) {
        if self.supervisor() != INIT {
            return;
        }
        self.idle_init.get_or_init(|| {
            let state = Inherited {
                group: INIT,
                session: INIT,
                directory: self.fs.root.clone(),
                name: "init".into(),
                program: self.fs.root.clone(),
                args: vec![b"init".into()],
                ..command.clone()
            };
            let init = self.new_process(INIT, Some(0), tracee, state);
            init.threads
                .replace(vec![ThreadState::new(INIT, command.credentials.clone())]);
            init
        });
    }

    /// Like [`Self::process`], but also finds the idle init.
    pub(super) fn visible_process(&self, id: i32) -> Result<Rc<Process>> {
        match self.idle_init.get() {
            Some(init) if id == INIT => Ok(init.clone()),
            _ => self.process(id),
        }
    }

    pub(super) fn add_process(
        &self,
        id: i32,
        parent: Option<i32>,
        tracee: &tracee::Thread,
        state: Inherited,
    ) -> Rc<Process> {
        let process = self.new_process(id, parent, tracee, state);
        let previous = self.processes.borrow_mut().insert(id, process.clone());
        assert!(previous.is_none(), "the process id {id} is in use");
        process
    }

    /// True if some process has not ended.
    pub fn has_live_process(&self) -> bool {
        !self
            .processes_where(|it| it.status.get().is_none())
            .is_empty()
    }

    /// Returns the processes that match, including those that have ended and are not reaped yet.
    pub(super) fn processes_where(&self, matches: impl Fn(&Process) -> bool) -> Vec<Rc<Process>> {
        let all = self.processes.borrow();
        all.values().filter(|it| matches(it)).cloned().collect()
    }

    pub(super) fn process(&self, id: i32) -> Result<Rc<Process>> {
        let process = self.processes.borrow().get(&id).cloned();
        Ok(process.ok_or(Errno::ESRCH)?)
    }

    pub(super) fn wake(&self, thread: &ThreadState) {
        thread.task.get().inspect(|task| self.executor.wake(*task));
    }

    /// Stops serving a thread, and releases the futexes that it owns.
    pub(super) fn end_thread(&self, process: &Process, thread: &Rc<ThreadState>) {
        assert!(!thread.has_exited.get(), "a thread exits once");
        thread.has_exited.set(true);
        process
            .threads
            .borrow_mut()
            .retain(|other| !Rc::ptr_eq(other, thread));
        self.release_robust_futexes(process, thread);
        thread
            .task
            .take()
            .inspect(|task| self.executor.cancel(*task));
    }

    /// Kills the real process and closes its descriptors.
    pub(super) fn release(&self, process: &Process) {
        process.tracee.borrow().kill();
        process.aio.take();
        for descriptor in process.descriptors.take().into_values() {
            self.closing(process.id, &descriptor.file);
        }
        process.timers.take();
        process.state.borrow_mut().mappings.clear();
        self.count_attachments(process.id);
        process.holds_parent.set(false);
    }

    /// Sends `SIGCHLD` if the process has ended.
    fn notify_parent(&self, process: &Process) {
        if let (Ok(parent), Some(signal)) =
            (self.process(process.parent.get()), process.child_signal())
        {
            if !parent.action(SIGCHLD).is_ignore() {
                self.signal_process(&parent, signal);
            }
            // Such a child does not become a zombie (`wait(2)`, NOTES).
            if parent.action(SIGCHLD).discards_children() {
                process.parent.set(self.supervisor());
            }
        }
    }

    pub(super) fn end_process(&self, process: &Rc<Process>, status: Status) {
        assert!(process.status.get().is_none(), "a process ends once");
        self.note_jit(process);
        self.announce_end(process, Fate::Ended(status));
        for thread in process.threads.take() {
            self.end_thread(process, &thread);
        }
        self.release(process);
        process.status.set(Some(status));
        if Some(process.id) == self.main_id() {
            self.end_container();
        }
        // Orphans go to the nearest subreaper, and otherwise to init (`find_new_reaper`).
        let init = self
            .process(INIT)
            .ok()
            .filter(|it| it.status.get().is_none());
        let parent_of = |child: &Rc<Process>| self.process(child.parent.get()).ok();
        let reaper = std::iter::successors(parent_of(process), parent_of)
            .find(|it| it.is_subreaper.get())
            .or(init);
        for child in self.processes_where(|other| other.parent.get() == process.id) {
            child
                .parent
                .set(reaper.as_ref().map_or(self.supervisor(), |it| it.id));
            self.notify_parent(&child);
            let signal = child.parent_death_signal.get();
            self.signal_process(&child, process.signal_info(signal, SI_USER, 0));
        }
        self.notify_parent(process);
        let mut all = self.processes.borrow_mut();
        let is_reaped =
            |it: &Process| it.status.get().is_some() && it.parent.get() == self.supervisor();
        all.retain(|_, other| !is_reaped(other));
        self.waiters.notify_all();
        let job = process.state.borrow().job;
        self.machine.report(Event::Exited {
            job,
            process: process.describe(),
            status,
            is_main: process.is_main,
            is_last: all.values().all(|it| it.state.borrow().job != job),
        });
    }
}

impl Task {
    pub(super) async fn sys_clone(
        &self,
        flags: i32,
        stack: u64,
        parent_tid: u64,
        child_tid: u64,
        tls: u64,
    ) -> Result {
        const THREAD: i32 = CLONE_THREAD | CLONE_VM | CLONE_SIGHAND | CLONE_FILES | CLONE_FS;
        const OPTIONS: i32 = CLONE_SETTLS
            | CLONE_PARENT_SETTID
            | CLONE_CHILD_SETTID
            | CLONE_CHILD_CLEARTID
            | CLONE_SYSVSEM
            | CLONE_DETACHED
            | CLONE_IO
            | CLONE_PTRACE
            | CLONE_UNTRACED
            | CSIGNAL;
        const NAMESPACES: i32 = CLONE_NEWCGROUP
            | CLONE_NEWIPC
            | CLONE_NEWNET
            | CLONE_NEWNS
            | CLONE_NEWPID
            | CLONE_NEWUSER
            | CLONE_NEWUTS;
        const VFORK: i32 = CLONE_VM | CLONE_VFORK;
        // Docker denies this too, so sandboxes probe for it.
        if flags & NAMESPACES != 0 {
            return self.reject("clone with namespaces", Errno::EPERM);
        }
        if !matches!(flags & !OPTIONS, 0 | THREAD | VFORK | CLONE_VFORK) {
            return unsupported(format!("the flags {flags:#x} are not simulated"));
        }
        if flags & CLONE_THREAD == 0 && flags & CSIGNAL != SIGCHLD {
            return unsupported("a child's exit signal must be SIGCHLD");
        }
        let kernel = &self.kernel;
        let has = |flag: i32| flags & flag != 0;
        let threads = |process: &Rc<Process>| process.threads.borrow().len();
        if kernel
            .processes
            .borrow()
            .values()
            .map(threads)
            .sum::<usize>()
            >= THREADS_MAX
        {
            return fail(Errno::EAGAIN);
        }
        self.check_process_limit()?;
        let request = CloneRequest {
            is_thread: has(CLONE_THREAD),
            shares_memory: has(CLONE_VM),
            stack,
            tls: has(CLONE_SETTLS).then_some(tls),
        };
        let child = self.tracee.borrow_mut().create_child(&request);
        let child =
            child.or_else(|errno| unsupported(format!("the real kernel returned {errno}")))?;
        let id = kernel.next_id();
        let thread = ThreadState::new(id, self.credentials());
        thread.mask.set(self.thread.mask.get());
        thread
            .scheduling
            .set(self.thread.scheduling.get().for_child());
        thread.name.replace(self.thread.name.borrow().clone());
        // Linux ignores invalid addresses here (`kernel_clone`, `schedule_tail`).
        if has(CLONE_PARENT_SETTID) {
            let _ = self.write(parent_tid, id as u32);
        }
        if has(CLONE_CHILD_SETTID) {
            let _ = child.process().write(child_tid, &id.to_le_bytes());
        }
        if has(CLONE_CHILD_CLEARTID) {
            thread.clear_on_exit.set(child_tid);
        }
        if request.is_thread {
            Task::spawn(kernel, self.process.clone(), thread, child);
            return Ok(id as u64);
        }
        let mut state = self.process.state.borrow().clone();
        state.credentials = self.credentials();
        let process = kernel.add_process(id, Some(self.process.id), &child, state);
        process
            .descriptors
            .replace(self.process.descriptors.borrow().clone());
        kernel.count_attachments(self.process.id);
        process.holds_parent.set(has(CLONE_VFORK));
        Task::spawn(kernel, process.clone(), thread, child);
        // The parent handles signals only after the child has released it (`vfork(2)`).
        let is_released = || {
            if process.holds_parent.get() {
                fail(Errno::EAGAIN)
            } else {
                Ok(id as u64)
            }
        };
        self.wait(Wait::Uninterruptible, Deadline::Never, is_released)
            .await
    }

    pub(super) fn sys_exit(&self, code: u8) -> Result {
        if self.process.threads.borrow().len() == 1 {
            return self.sys_exit_group(code);
        }
        self.kernel.end_thread(&self.process, &self.thread);
        self.tracee.borrow_mut().exit();
        // `pthread_join` waits on this futex (`set_tid_address(2)`).
        let address = self.thread.clear_on_exit.get();
        if address != 0 && self.write::<u32>(address, 0).is_ok() {
            self.kernel.wake_futex_at(&self.process, address);
        }
        // Another thread may now be the one to handle a pending signal.
        self.kernel.wake_for_signals(&self.process);
        Err(Failure::NoReturn)
    }

    pub(super) fn sys_exit_group(&self, code: u8) -> Result {
        self.exit_process(Status::Code(code));
        Err(Failure::NoReturn)
    }

    /// Waits for a child. `selector` has the meaning of the first argument of `waitpid`. Returns
    /// `None` if `WNOHANG` is set and no child has ended.
    async fn wait_for_child(&self, selector: i32, options: i32) -> Result<Option<Rc<Process>>> {
        let attempt = || {
            let children = self.kernel.processes_where(|other| {
                let is_wanted = options & WEXITED != 0 || other.status.get().is_none();
                is_wanted && other.parent.get() == self.process.id && self.selects(selector, other)
            });
            let errno = if children.is_empty() {
                Errno::ECHILD
            } else {
                Errno::EAGAIN
            };
            let ended = children
                .into_iter()
                .find(|child| child.status.get().is_some());
            Ok(ended.ok_or(errno)?)
        };
        let deadline = if options & WNOHANG != 0 {
            Deadline::Now
        } else {
            Deadline::Never
        };
        let child = match self.wait(Wait::Io, deadline, attempt).await {
            Err(Failure::Errno(Errno::EAGAIN)) => return Ok(None),
            other => other?,
        };
        assert!(child.threads.borrow().is_empty(), "a zombie has no threads");
        assert!(
            child.descriptors.borrow().is_empty(),
            "a zombie has no descriptors"
        );
        if options & WNOWAIT == 0 {
            self.kernel.processes.borrow_mut().remove(&child.id);
            self.process
                .children_cpu_ns
                .update(|ns| ns + child.cpu_ns.get() + child.children_cpu_ns.get());
        }
        Ok(Some(child))
    }

    /// True if `selector`, the first argument of `kill` or `waitpid`, refers to `other`.
    pub(super) fn selects(&self, selector: i32, other: &Process) -> bool {
        let group = other.state.borrow().group;
        match selector {
            -1 => other.id != self.process.id && other.id != INIT,
            0 => group == self.process.state.borrow().group,
            ..0 => group == selector.wrapping_neg(),
            _ => other.id == selector,
        }
    }

    pub(super) async fn sys_wait4(
        &self,
        selector: i32,
        status: u64,
        options: i32,
        usage: u64,
    ) -> Result {
        check_flags(options, WAIT_OPTIONS)?;
        let Some(child) = self.wait_for_child(selector, options | WEXITED).await? else {
            return Ok(0);
        };
        let word = match child.status.get() {
            Some(Status::Signal(signal)) => signal as u32,
            Some(Status::Code(code)) => u32::from(code) << 8,
            None => unreachable!("the child has ended"),
        };
        self.write_optional::<u32>(optional(status), word)?;
        if let Some(usage) = optional(usage) {
            self.write_usage(usage, child.cpu_ns.get())?;
        }
        Ok(child.id as u64)
    }

    pub(super) async fn sys_waitid(&self, kind: u32, id: i32, info: u64, options: i32) -> Result {
        check_flags(options, WAIT_OPTIONS | WEXITED | WNOWAIT)?;
        let selector = match kind {
            _ if options & (WEXITED | WSTOPPED | WCONTINUED) == 0 => return fail(Errno::EINVAL),
            P_ALL => -1,
            P_PID => id,
            P_PGID => id.wrapping_neg(),
            _ => return fail(Errno::EINVAL),
        };
        let child = self.wait_for_child(selector, options).await?;
        // If no child has ended, Linux clears `si_pid` and `si_signo` (`waitid(2)`).
        let signal = child.and_then(|child| child.child_signal());
        self.write_optional(optional(info), Siginfo::from(signal.unwrap_or_default()))
    }

    /// Returns the process with this id, or the caller for 0.
    pub(super) fn process_or_self(&self, id: i32) -> Result<Rc<Process>> {
        self.kernel
            .visible_process(if id == 0 { self.process.id } else { id })
    }

    pub(super) fn sys_setpgid(&self, id: i32, group: i32) -> Result {
        let process = self.process_or_self(id)?;
        let (session, group) = (
            process.state.borrow().session,
            if group == 0 { process.id } else { group },
        );
        let is_member = |other: &Process| {
            let state = other.state.borrow();
            (state.group, state.session) == (group, session)
        };
        if group < 0 {
            return fail(Errno::EINVAL);
        }
        if ![process.id, process.parent.get()].contains(&self.process.id) {
            return fail(Errno::ESRCH);
        }
        let exists = group == process.id || !self.kernel.processes_where(is_member).is_empty();
        // A group stays within its session, and a session leader in its group (`setpgid(2)`).
        if !exists || session == process.id || session != self.process.state.borrow().session {
            return fail(Errno::EPERM);
        }
        process.state.borrow_mut().group = group;
        Ok(0)
    }

    pub(super) fn sys_setsid(&self) -> Result {
        let (mut state, id) = (self.process.state.borrow_mut(), self.process.id);
        if state.group == id {
            return fail(Errno::EPERM);
        }
        state.group = id;
        state.session = id;
        Ok(id as u64)
    }
}
