//! Signals: masks, actions, sending and delivery.

use super::abi::{Sigaction, Siginfo, SignalfdSiginfo};
use super::descriptors::{Buffers, Object};
use super::event::JobId;
use super::process::{INIT, Process, Status, ThreadState};
use super::task::{Task, Wait, optional, without_restart};
use super::time::Deadline;
use super::{Failure, Kernel, Result, USER, check_flags, fail};
use gamekeeper_tracee::Handler;
use libc::*;
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

const SIGNAL_MAX: i32 = 64;
/// Signals from this number on are queued. A lower signal is pending at most once (`signal(7)`).
const FIRST_REAL_TIME: i32 = 32;
const UNBLOCKABLE: u64 = bit(SIGKILL) | bit(SIGSTOP);
/// The signals for which the stack of the thread is reported.
const CRASHES: [i32; 7] = [SIGSEGV, SIGABRT, SIGBUS, SIGILL, SIGFPE, SIGTRAP, SIGSYS];
const SIGNALFD_INFO_BYTES: u64 = size_of::<SignalfdSiginfo>() as u64;

const fn bit(signal: i32) -> u64 {
    assert!(
        1 <= signal && signal <= SIGNAL_MAX,
        "the caller validates the signal"
    );
    1 << (signal - 1)
}

/// The fields of a [`Siginfo`] that the simulator uses.
#[derive(Clone, Copy, Default)]
pub(super) struct SignalInfo {
    pub(super) signal: i32,
    code: i32,
    sender: i32,
    user_or_overruns: u32,
    value: u64,
}

impl SignalInfo {
    pub(super) fn new(signal: i32, code: i32, sender: i32, value: u64) -> SignalInfo {
        SignalInfo {
            signal,
            code,
            sender,
            user_or_overruns: if code == SI_TIMER { 0 } else { USER },
            value,
        }
    }

    /// Adds `count` to a timer signal's overrun count, which is the number of expirations that did
    /// not produce a signal of their own.
    pub(super) fn with_overruns(mut self, count: u64) -> SignalInfo {
        let overruns = u64::from(self.user_or_overruns)
            .saturating_add(count)
            .min(i32::MAX as u64);
        if self.timer().is_some() {
            self.user_or_overruns = overruns as u32;
        }
        self
    }

    /// The id of the timer that has sent the signal.
    fn timer(self) -> Option<i32> {
        (self.code == SI_TIMER).then_some(self.sender)
    }
}

impl From<Siginfo> for SignalInfo {
    fn from(info: Siginfo) -> SignalInfo {
        SignalInfo {
            signal: info.signal,
            code: info.code,
            sender: info.sender,
            user_or_overruns: info.user_or_overruns,
            value: info.value,
        }
    }
}

impl From<SignalInfo> for Siginfo {
    fn from(info: SignalInfo) -> Siginfo {
        Siginfo {
            signal: info.signal,
            code: info.code,
            sender: info.sender,
            user_or_overruns: info.user_or_overruns,
            value: info.value,
            ..Default::default()
        }
    }
}

impl From<SignalInfo> for SignalfdSiginfo {
    fn from(info: SignalInfo) -> SignalfdSiginfo {
        let mut record = SignalfdSiginfo {
            signal: info.signal,
            code: info.code,
            ..Default::default()
        };
        match info.timer() {
            Some(timer) => {
                record.timer = timer;
                record.overruns = info.user_or_overruns;
            }
            None => {
                record.process = info.sender;
                record.user = info.user_or_overruns;
            }
        }
        if info.signal == SIGCHLD && info.code > 0 {
            record.status = info.value as u32;
        } else {
            record.integer = info.value as u32;
            record.pointer = info.value;
        }
        record
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct Action {
    handler: Handler,
    mask: u64,
}

impl Action {
    pub(super) fn is_ignore(self) -> bool {
        self.handler.address == SIG_IGN as u64
    }

    fn is_default(self) -> bool {
        self.handler.address == SIG_DFL as u64
    }

    fn has_flag(self, flag: i32) -> bool {
        self.handler.flags & u64::from(flag as u32) != 0
    }

    /// For the action of `SIGCHLD`: true if children do not become zombies.
    pub(super) fn discards_children(self) -> bool {
        self.is_ignore() || self.has_flag(SA_NOCLDWAIT)
    }
}

impl Process {
    pub(super) fn action(&self, signal: i32) -> Action {
        self.state
            .borrow()
            .actions
            .get(&signal)
            .copied()
            .unwrap_or_default()
    }

    /// Describes a signal that this process causes.
    pub(super) fn signal_info(&self, signal: i32, code: i32, value: u64) -> SignalInfo {
        SignalInfo {
            user_or_overruns: self.state.borrow().credentials.user.real,
            ..SignalInfo::new(signal, code, self.id, value)
        }
    }

    /// True if the signal has no effect because process 1 has no handler for it
    /// (`sig_task_ignored`).
    fn is_immune_to(&self, info: &SignalInfo) -> bool {
        let is_forced = match info.signal {
            SIGKILL => info.sender == 0,
            // On Linux, `abort` would continue to a faulting instruction, which hides the cause.
            SIGABRT => info.code == SI_TKILL,
            _ => false,
        };
        self.id == INIT && !is_forced && self.action(info.signal).is_default()
    }

    fn ignores(&self, signal: i32) -> bool {
        let action = self.action(signal);
        action.is_ignore()
            || action.is_default() && matches!(signal, SIGCHLD | SIGURG | SIGWINCH | SIGCONT)
    }
}

fn enqueue(pending: &RefCell<Vec<SignalInfo>>, info: SignalInfo) {
    let mut pending = pending.borrow_mut();
    // A timer has at most one pending signal (`timer_getoverrun(2)`).
    if info.timer().is_some()
        && let Some(queued) = pending
            .iter_mut()
            .find(|it| (it.signal, it.timer()) == (info.signal, info.timer()))
    {
        *queued = queued.with_overruns(1 + u64::from(info.user_or_overruns));
        return;
    }
    let is_merged =
        info.signal < FIRST_REAL_TIME && pending.iter().any(|it| it.signal == info.signal);
    if info.signal != 0 && !is_merged {
        pending.push(info);
    }
}

/// Removes the lowest signal in `set`.
fn dequeue(pending: &RefCell<Vec<SignalInfo>>, set: u64) -> Option<SignalInfo> {
    let mut pending = pending.borrow_mut();
    let wanted = (0..pending.len()).filter(|index| set & bit(pending[*index].signal) != 0);
    let index = wanted.min_by_key(|index| pending[*index].signal)?;
    Some(pending.remove(index))
}

fn set_of(pending: &RefCell<Vec<SignalInfo>>) -> u64 {
    pending
        .borrow()
        .iter()
        .fold(0, |set, info| set | bit(info.signal))
}

impl Kernel {
    /// Sends `SIGTERM` to every process, as a service manager does. In a container, sends the stop
    /// signal to process 1.
    pub fn terminate(&self) {
        if let Some(container) = self.container.get() {
            let info = SignalInfo {
                signal: container.stop_signal,
                ..SignalInfo::default()
            };
            if let Some(Ok(main)) = self.main_id().map(|id| self.process(id)) {
                self.signal_process(&main, info);
            }
            return;
        }
        for process in self.processes_where(|_| true) {
            self.signal_process(&process, SignalInfo::new(SIGTERM, SI_USER, 1, 0));
        }
    }

    /// Sends `SIGKILL` to all processes of a job.
    pub fn kill(&self, job: JobId) {
        self.kill_jobs(|it| it == job);
    }

    pub(super) fn kill_jobs(&self, selects: impl Fn(JobId) -> bool) {
        for process in self.processes_where(|it| selects(it.state.borrow().job)) {
            self.signal_process(
                &process,
                SignalInfo::new(SIGKILL, SI_USER, self.supervisor(), 0),
            );
        }
    }

    /// Sends a signal to a process. Signal 0 has no effect.
    pub(super) fn signal_process(&self, process: &Process, info: SignalInfo) {
        enqueue(&process.pending, info);
        self.signals_sent.update(|count| count + 1);
        self.wake_for_signals(process);
    }

    pub(super) fn signal_thread(&self, thread: &ThreadState, info: SignalInfo) {
        enqueue(&thread.pending, info);
        self.signals_sent.update(|count| count + 1);
        self.wake(thread);
    }

    pub(super) fn wake_for_signals(&self, process: &Process) {
        if !process.pending.borrow().is_empty() {
            process
                .threads
                .borrow()
                .iter()
                .for_each(|thread| self.wake(thread));
        }
    }
}

impl Task {
    pub(super) fn pending_signals(&self) -> u64 {
        set_of(&self.thread.pending) | set_of(&self.process.pending)
    }

    /// Discards the pending signals that are ignored. Returns the signals that this thread may take
    /// from its own queue and from that of the process. As on Linux, a signal for the process is
    /// handled by the oldest thread that does not block it.
    fn deliverable(&self) -> (u64, u64) {
        assert!(
            self.thread.mask.get() & UNBLOCKABLE == 0,
            "SIGKILL and SIGSTOP are never blocked"
        );
        let own = !self.thread.mask.get();
        let threads = self.process.threads.borrow();
        let shared = threads
            .iter()
            .take_while(|other| !Rc::ptr_eq(other, &self.thread))
            .fold(own, |set, other| set & other.mask.get())
            | bit(SIGKILL);
        for (pending, set) in [(&self.thread.pending, own), (&self.process.pending, shared)] {
            // A blocked signal stays, because its action may still change (`sig_ignored`).
            let is_kept = |info: &SignalInfo| {
                set & bit(info.signal) == 0
                    || !(self.process.ignores(info.signal) || self.process.is_immune_to(info))
            };
            pending.borrow_mut().retain(is_kept);
        }
        (own, shared)
    }

    pub(super) fn has_signal(&self) -> bool {
        if self.pending_signals() == 0 {
            return false;
        }
        let (own, shared) = self.deliverable();
        set_of(&self.thread.pending) & own | set_of(&self.process.pending) & shared != 0
    }

    /// Acts on the pending signals that are not blocked. `interrupted` is the number of a call that
    /// has just been interrupted and can be restarted.
    pub(super) fn deliver_signals(&self, mut interrupted: Option<u64>) {
        loop {
            while !self.thread.has_exited.get() && self.has_signal() {
                let (own, shared) = self.deliverable();
                let info = dequeue(&self.thread.pending, own);
                let info = info.or_else(|| dequeue(&self.process.pending, shared));
                let info = info.expect("a signal is deliverable");
                let restarts = self.process.action(info.signal).has_flag(SA_RESTART);
                if let Some(number) = interrupted.take().filter(|_| restarts) {
                    self.tracee.borrow_mut().restart(number);
                }
                self.deliver(info);
            }
            match self.thread.saved_mask.take() {
                Some(mask) => self.set_mask(mask),
                None => return,
            }
        }
    }

    /// Restores the signal mask that a temporary mask replaced. A signal that was unblocked only by
    /// the temporary mask stays pending.
    pub(super) fn restore_mask(&self) {
        if let Some(mask) = self.thread.saved_mask.take() {
            self.set_mask(mask);
        }
    }

    /// Records the overruns of a timer whose signal the process receives.
    fn note_overruns(&self, info: SignalInfo) {
        let timers = self.process.timers.borrow();
        if let Some(alarm) = info.timer().and_then(|id| timers.created.get(&id)) {
            alarm.overruns.set(info.user_or_overruns.into());
        }
    }

    fn deliver(&self, info: SignalInfo) {
        self.note_overruns(info);
        let signal = info.signal;
        let action = self.process.action(info.signal);
        self.print_line(|| format!("--- signal {signal} ---"));
        assert!(
            !self.process.ignores(signal),
            "an ignored signal is discarded before delivery"
        );
        if action.is_default() {
            if matches!(signal, SIGSTOP | SIGTSTP | SIGTTIN | SIGTTOU) {
                let what = "was stopped by a signal, but job control is not simulated";
                self.kernel.machine.report(self.unsupported_event(what));
            }
            // `sys_kill` has recorded the sender's stack, which explains more.
            let is_own_kill = (info.code, info.sender) == (SI_USER, self.process.id);
            if CRASHES.contains(&signal) && !is_own_kill {
                self.record_backtrace();
            }
            return self.exit_process(Status::Signal(signal));
        }
        let mask = self.thread.mask.get();
        let saved = self.thread.saved_mask.take().unwrap_or(mask);
        let bytes = bytemuck::cast(Siginfo::from(info));
        let entered = self
            .tracee
            .borrow_mut()
            .enter_handler(action.handler, &bytes, saved);
        // The stack has no space for the signal frame (`signal_setup_done`).
        if entered.is_err() {
            self.record_backtrace();
            return self.exit_process(Status::Signal(SIGSEGV));
        }
        let own = if action.has_flag(SA_NODEFER) {
            0
        } else {
            bit(signal)
        };
        self.set_mask(mask | action.mask | own);
        if action.has_flag(SA_RESETHAND) {
            self.process.state.borrow_mut().actions.remove(&signal);
        }
    }

    /// Handles a signal that an instruction has raised. It cannot be blocked or ignored
    /// (`force_sig_info_to_task`).
    pub(super) fn raise_fault(&self, bytes: gamekeeper_tracee::SignalInfo) {
        let info = SignalInfo::from(bytemuck::cast::<_, Siginfo>(bytes));
        let action = self.process.action(info.signal);
        let is_blocked = self.thread.mask.get() & bit(info.signal) != 0;
        if is_blocked || action.is_ignore() || action.is_default() {
            let (process, position) = (self.describe(), self.tracee.borrow().location());
            self.record_backtrace();
            self.kernel
                .machine
                .log(format_args!("{process} faults in {position}"));
            return self.exit_process(Status::Signal(info.signal));
        }
        let fault = bit(info.signal) & (bit(SIGSEGV) | bit(SIGBUS));
        self.deliver(info);
        self.thread
            .handled_fault
            .set(fault & self.thread.mask.get());
    }

    /// Sends a signal to this thread.
    pub(super) fn raise(&self, signal: i32) {
        enqueue(
            &self.thread.pending,
            self.process.signal_info(signal, SI_USER, 0),
        );
    }

    fn set_mask(&self, mask: u64) {
        self.thread.mask.set(mask & !UNBLOCKABLE);
        // Both `rt_sigreturn` and `siglongjmp` leave a handler by unblocking its signal.
        self.thread.handled_fault.update(|fault| fault & mask);
        self.kernel.wake_for_signals(&self.process);
    }

    /// Replaces the mask until the current call returns, if the call has one.
    pub(super) fn use_temporary_mask(&self, address: Option<u64>) -> Result<()> {
        if let Some(address) = address {
            let mask: u64 = self.read(address)?;
            self.thread.saved_mask.set(Some(self.thread.mask.get()));
            self.set_mask(mask);
        }
        Ok(())
    }

    pub(super) fn sys_rt_sigaction(&self, signal: i32, new: u64, old: u64) -> Result {
        if !(1..=SIGNAL_MAX).contains(&signal) || new != 0 && bit(signal) & UNBLOCKABLE != 0 {
            return fail(Errno::EINVAL);
        }
        let before = self.process.action(signal);
        if new != 0 {
            let Sigaction {
                handler: address,
                flags,
                restorer,
                mask,
            } = self.read(new)?;
            let handler = Handler {
                address,
                flags,
                restorer,
            };
            self.process
                .state
                .borrow_mut()
                .actions
                .insert(signal, Action { handler, mask });
            // Ignoring a signal discards it even if it is blocked (`do_sigaction`).
            if self.process.ignores(signal) {
                let threads = self.process.threads.borrow();
                for pending in threads
                    .iter()
                    .map(|it| &it.pending)
                    .chain([&self.process.pending])
                {
                    pending.borrow_mut().retain(|info| info.signal != signal);
                }
            }
        }
        let before = Sigaction {
            handler: before.handler.address,
            flags: before.handler.flags,
            restorer: before.handler.restorer,
            mask: before.mask,
        };
        self.write_optional(optional(old), before)
    }

    pub(super) fn sys_rt_sigpending(&self, address: u64, len: u64) -> Result {
        let set = (self.pending_signals() & self.thread.mask.get()).to_ne_bytes();
        self.write_bytes(address, set.get(..len as usize).ok_or(Errno::EINVAL)?)?;
        Ok(0)
    }

    pub(super) fn sys_rt_sigprocmask(&self, how: i32, new: u64, old: u64) -> Result {
        let before = self.thread.mask.get();
        if new != 0 {
            let set: u64 = self.read(new)?;
            self.set_mask(match how {
                SIG_BLOCK => before | set,
                SIG_UNBLOCK => before & !set,
                SIG_SETMASK => set,
                _ => return fail(Errno::EINVAL),
            });
        }
        self.write_optional::<u64>(optional(old), before)
    }

    pub(super) fn sys_rt_sigreturn(&self) -> Result {
        let mask = self.tracee.borrow_mut().return_from_handler();
        match mask {
            Ok(mask) => self.set_mask(mask),
            Err(_) => self.exit_process(Status::Signal(SIGSEGV)),
        }
        Err(Failure::NoReturn)
    }

    /// `rt_sigsuspend`, or `pause` without a mask.
    pub(super) async fn sys_rt_sigsuspend(&self, mask: Option<u64>) -> Result {
        self.use_temporary_mask(mask)?;
        without_restart(
            self.wait(Wait::Sleep, Deadline::Never, || fail(Errno::EAGAIN))
                .await,
        )
    }

    fn take_signal(&self, set: u64) -> Result<SignalInfo> {
        let set = set & !UNBLOCKABLE;
        let info =
            dequeue(&self.thread.pending, set).or_else(|| dequeue(&self.process.pending, set));
        Ok(info
            .inspect(|info| self.note_overruns(*info))
            .ok_or(Errno::EAGAIN)?)
    }

    pub(super) async fn sys_rt_sigtimedwait(&self, set: u64, info: u64, timeout: u64) -> Result {
        let set = self.read::<u64>(set)?;
        let deadline = self.deadline_after(timeout)?;
        self.end_call_at_pause();
        let taken = without_restart(
            self.wait(Wait::Sleep, deadline, || self.take_signal(set))
                .await,
        )?;
        self.write_optional(optional(info), Siginfo::from(taken))?;
        Ok(taken.signal as u64)
    }

    /// Builds the signal that this process sends. `info` is the address of a `siginfo_t`.
    fn outgoing(&self, signal: i32, code: i32, info: Option<u64>) -> Result<SignalInfo> {
        if !(0..=SIGNAL_MAX).contains(&signal) {
            return fail(Errno::EINVAL);
        }
        let Some(info) = info else {
            return Ok(self.process.signal_info(signal, code, 0));
        };
        Ok(SignalInfo {
            signal,
            ..self.read::<Siginfo>(info)?.into()
        })
    }

    pub(super) fn sys_kill(&self, selector: i32, signal: i32, info: Option<u64>) -> Result {
        let info = self.outgoing(signal, SI_USER, info)?;
        // An init forwards what it can catch to its child.
        let selector = match self.kernel.main_id() {
            Some(main)
                if selector == INIT && main != INIT && matches!(signal, SIGKILL | SIGSTOP) =>
            {
                return Ok(0);
            }
            Some(main) if selector == INIT => main,
            // Process 1 ignores the signals for which it has no handler.
            None if selector == INIT => return Ok(0),
            _ => selector,
        };
        let mut targets = self
            .kernel
            .processes_where(|other| self.selects(selector, other));
        if targets.is_empty() {
            return fail(Errno::ESRCH);
        }
        targets.retain(|it| self.may_signal(it));
        if CRASHES.contains(&signal) && targets.iter().any(|it| it.id == self.process.id) {
            self.record_backtrace();
        }
        targets
            .iter()
            .for_each(|target| self.kernel.signal_process(target, info));
        // A broadcast does not report `EPERM` (`kill_something_info`).
        if targets.is_empty() && selector != -1 {
            fail(Errno::EPERM)
        } else {
            Ok(0)
        }
    }

    pub(super) fn find_thread(&self, id: i32) -> Result<Rc<ThreadState>> {
        let processes = self.kernel.processes.borrow();
        let mut threads = processes
            .values()
            .chain(self.kernel.idle_init.get())
            .flat_map(|process| process.threads.borrow().clone());
        Ok(threads
            .find(|thread| thread.id.get() == id)
            .ok_or(Errno::ESRCH)?)
    }

    /// Sends a signal to a thread, which must belong to `process` if that is given.
    pub(super) fn sys_tkill(
        &self,
        process: Option<i32>,
        id: i32,
        signal: i32,
        info: Option<u64>,
    ) -> Result {
        if id <= 0 || process.is_some_and(|process| process <= 0) {
            return fail(Errno::EINVAL);
        }
        if let Some(process) = process
            && !self
                .kernel
                .process(process)?
                .threads
                .borrow()
                .iter()
                .any(|thread| thread.id.get() == id)
        {
            return fail(Errno::ESRCH);
        }
        let info = self.outgoing(signal, SI_TKILL, info)?;
        self.kernel.signal_thread(&*self.find_thread(id)?, info);
        Ok(0)
    }

    pub(super) fn sys_signalfd(&self, fd: i32, set: u64, flags: i32) -> Result {
        check_flags(flags, SFD_CLOEXEC | SFD_NONBLOCK)?;
        let set: u64 = self.read(set)?;
        if fd == -1 {
            return self.add_object(Object::Signals(Cell::new(set)), O_RDWR | flags);
        }
        let Object::Signals(old) = &self.file(fd)?.object else {
            return fail(Errno::EINVAL);
        };
        old.set(set);
        Ok(fd as u64)
    }

    pub(super) fn read_signalfd(&self, set: u64, into: &Buffers) -> Result {
        if into.len() < SIGNALFD_INFO_BYTES {
            return fail(Errno::EINVAL);
        }
        let first = self.take_signal(set)?;
        let records = [first]
            .into_iter()
            .chain(std::iter::from_fn(|| self.take_signal(set).ok()))
            .take((into.len() / SIGNALFD_INFO_BYTES) as usize)
            .map(SignalfdSiginfo::from);
        self.scatter(into, 0, bytemuck::cast_slice(&Vec::from_iter(records)))
    }
}
