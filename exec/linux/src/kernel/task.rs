//! The task that serves one thread: its main loop, its waits, and access to its memory.

use super::abi;
use super::diagnostics::Backtrace;
use super::disk_calls::DiskCall;
use super::event::JobId;
use super::executor::TaskKind;
use super::interleaving::Preemption;
use super::pace::{Pace, Progress, is_clock_reading, is_visible_outside};
use super::process::{Process, Status, ThreadState};
use super::slack::TimerSlack;
use super::socket::Socket;
use super::time::Deadline;
use super::{Event, Failure, Kernel, ProcessName, Result, fail};
use crate::stalls::Point;
use bytemuck::Pod;
use gamekeeper_io::Mono;
use gamekeeper_runtime::{Runtime, Timer};
use gamekeeper_tracee::{READING_NS, Stop, Thread};
use nix::errno::Errno;
use std::cell::{Cell, RefCell};
use std::future::{pending, poll_fn};
use std::rc::Rc;
use std::task::Poll;
use syscalls::Sysno;

/// The range of virtual time that a system call and the computation before it take.
const CALL_NS: (u64, u64) = (500, 3_000);
/// The probability that a thread is preempted after a call, in thousandths, and for how long.
const PREEMPTION_PERMILLE: u64 = 4;
const PREEMPTION_NS: (u64, u64) = (10_000, 2_000_000);
/// A thread that has waited this long is not in a busy loop.
const IDLE_THRESHOLD_NS: u64 = 50_000;
/// Limits the memory that one call can make the simulator allocate.
pub(super) const TRANSFER_BYTES_MAX: u64 = 1 << 30;
const PATH_BYTES_MAX: usize = 4096;

pub(super) struct Task {
    pub(super) kernel: Rc<Kernel>,
    pub(super) process: Rc<Process>,
    pub(super) thread: Rc<ThreadState>,
    pub(super) tracee: RefCell<Thread>,
    /// The strings and buffers of the current system call, by address. `None` unless the simulator
    /// prints this process's system calls.
    pub(super) decoded: Option<RefCell<Vec<(u64, String)>>>,
    /// The CRC-32 of the bytes that the current system call has written to the process, if the call
    /// is printed and has written any.
    pub(super) checksum: Cell<Option<u32>>,
    /// The number of the current system call.
    pub(super) call: Cell<u64>,
    pub(super) disk_call: Cell<DiskCall>,
    pub(super) preemption: RefCell<Option<Preemption>>,
    /// The number of `pause-thread` faults that hold the thread.
    pub(super) pauses: Cell<u32>,
    /// Whether the thread has created another since it last waited.
    pub(super) is_spawning: Cell<bool>,
    /// The deadline of the current wait, or `Now` outside one.
    pub(super) blocked_until: Cell<Deadline>,
    /// Whether the current system call continues after a pause that interrupts calls.
    survives_pause: Cell<bool>,
    pace: Pace,
    slack: TimerSlack,
}

/// The kind of a wait. It determines when the condition is checked, and whether a signal ends the
/// wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    /// The condition is checked whenever the kernel's condition variable (`Kernel::waiters`) is
    /// notified. A signal ends the wait.
    Io,
    /// The condition is checked when the thread is woken. A signal ends the wait.
    Sleep,
    /// Like `Io`, but signals are deferred, and the deadline has no timer slack.
    Uninterruptible,
}

impl Task {
    /// Starts to serve a thread.
    pub(super) fn spawn(
        kernel: &Rc<Kernel>,
        process: Rc<Process>,
        thread: Rc<ThreadState>,
        tracee: Thread,
    ) {
        assert!(process.status.get().is_none(), "a zombie creates no thread");
        assert!(thread.task.get().is_none(), "a thread has only one task");
        process.threads.borrow_mut().push(thread.clone());
        let task = Rc::new(Task {
            decoded: kernel
                .machine
                .hooks()
                .observers
                .iter()
                .any(|it| it.traces(&kernel.machine, process.id))
                .then(RefCell::default),
            kernel: kernel.clone(),
            process,
            thread: thread.clone(),
            tracee: RefCell::new(tracee),
            checksum: Cell::new(None),
            call: Cell::new(0),
            disk_call: Cell::default(),
            preemption: RefCell::default(),
            pauses: Cell::new(0),
            is_spawning: Cell::new(false),
            blocked_until: Cell::new(Deadline::Now),
            survives_pause: Cell::new(true),
            pace: Pace::default(),
            slack: TimerSlack::new(kernel.machine.shared.options.timer_slack_ns),
        });
        thread.served_by.replace(Rc::downgrade(&task));
        let id = kernel
            .executor
            .spawn(TaskKind::Thread, Box::pin(task.serve()));
        thread.task.set(Some(id));
    }

    async fn serve(self: Rc<Self>) {
        let mut progress = Progress::Worked;
        while !self.thread.has_exited.get() {
            self.pass_time(progress).await;
            self.slow_down().await;
            self.wait_while_paused().await;
            self.deliver_signals(None);
            if !self.thread.has_exited.get() {
                progress = self.run_to_next_stop().await;
            }
        }
    }

    /// Runs the thread and handles its stop.
    async fn run_to_next_stop(&self) -> Progress {
        let kernel = &self.kernel;
        assert!(self.process.status.get().is_none(), "a zombie does not run");
        let tracer = self.kernel.machine.tracer();
        let (monotonic_ns, wall_offset_ns) = kernel.clocks();
        tracer.set_clock(monotonic_ns, wall_offset_ns);
        self.announce_turn();
        let stop = self.resume();
        let is_reading = matches!(stop, Ok(Stop::Syscall { number, .. })
            if Sysno::new(number as usize).is_some_and(is_clock_reading));
        self.charge_readings(tracer.readings_since(monotonic_ns) + u64::from(is_reading));
        if let Some(what) = self.find_unenforced_limit(&stop) {
            return self.end_run(self.unsupported_event(&what)).await;
        }
        match stop {
            Ok(Stop::Syscall { number, args }) => return self.handle_call(number, args).await,
            Ok(Stop::Breakpoint(address)) => {
                if self.preemption.borrow().is_some() {
                    // The frequent preemptions of a test must not pass for a busy loop.
                    self.pace.discount_stop();
                }
                self.stall(Point::Instruction(address)).await;
                return Progress::Worked;
            }
            Ok(Stop::ReadTimestampCounter) => return Progress::ReadClock,
            Ok(Stop::Emulating) => {}
            Ok(Stop::Spinning) => self.pace.record_spinning(),
            Ok(Stop::Fault(info)) => self.raise_fault(info),
            Ok(Stop::Computing) => {
                self.record_backtrace();
                let event = Event::Computing {
                    process: self.describe(),
                    location: self.tracee.borrow().location().to_string(),
                };
                return self.end_run(event).await;
            }
            Err(Errno::ENOMEM) => {
                let what = format!(
                    "while {} runs, the processes of all machines",
                    self.describe()
                );
                return self.end_run(Event::OutOfMemory(what)).await;
            }
            Err(_) => {
                let what = "was killed by the real kernel: the real machine is out of memory, or \
                            the process has made a 32-bit system call";
                return self.end_run(self.unsupported_event(what)).await;
            }
        }
        Progress::Polled
    }

    /// Advances the machine's clock by the readings that the thread has made since it was resumed.
    fn charge_readings(&self, count: u64) {
        if count == 0 {
            return;
        }
        let kernel = &self.kernel;
        let cost_ns = count * READING_NS;
        let last_ns = kernel.monotonic_ns() + cost_ns;
        kernel.machine.last_reading_ns.set(last_ns);
        self.pace
            .record_readings(count, kernel.runtime.now().mono.0, last_ns);
        self.charge_cpu(cost_ns);
    }

    fn charge_cpu(&self, cost_ns: u64) {
        self.process.cpu_ns.update(|ns| ns + cost_ns);
        self.thread.cpu_ns.update(|ns| ns + cost_ns);
    }

    async fn handle_call(&self, number: u64, args: [u64; 6]) -> Progress {
        let machine = &self.kernel.machine;
        assert!(
            self.thread.pending_call.get().is_none(),
            "the previous call has returned"
        );
        assert!(
            self.thread.saved_mask.get().is_none(),
            "a temporary signal mask ends with its call"
        );
        let call = Sysno::new(number as usize);
        if call.is_some_and(is_visible_outside) {
            self.kernel.sleep_until_last_reading().await;
        }
        let began_ns = self.kernel.runtime.true_ns();
        let previous = self.call.replace(number);
        self.checksum.set(None);
        self.survives_pause.set(true);
        self.thread.pending_call.set(call);
        // The threads of a scheduler such as Go's cannot be joined, and their creator is no parent
        // of their work.
        let is_joinable = args[0] & libc::CLONE_CHILD_CLEARTID as u64 != 0;
        if call == Some(Sysno::clone3) || call == Some(Sysno::clone) && is_joinable {
            self.is_spawning.set(true);
        }
        let result = match call {
            Some(call) => {
                self.stall_if_due(Point::BeforeCall { call, previous })
                    .await;
                self.begin_call(args);
                let result = self.dispatch(call, args).await;
                self.end_call(&result);
                if let Err(Failure::Errno(errno)) = result {
                    self.note_error(call, args, errno);
                }
                if result.is_ok() && !self.thread.has_exited.get() {
                    self.stall_if_due(Point::AfterCall { call, previous }).await;
                }
                result
            }
            None if number == gamekeeper_tracee::SYS_SDK_EVENT => {
                self.sys_sdk_event(args[0], args[1])
            }
            None => self.dispatch_unknown(number),
        };
        self.thread.pending_call.set(None);
        if let Err(Failure::Errno(Errno::ECONNREFUSED | Errno::ECONNRESET)) = result
            && let Ok(socket) = self.socket(args[0] as i32)
        {
            self.note_connection_failure(&socket);
        }
        self.print_call(number, args, &result, began_ns);
        let value = match &result {
            Ok(value) => *value as i64,
            Err(Failure::Errno(errno)) => -(*errno as i64),
            Err(Failure::Interrupted) => -(Errno::EINTR as i64),
            Err(Failure::NoReturn) => 0,
            Err(Failure::Unsupported(what)) => {
                let name = call.map_or(format!("number {number}"), |call| format!("`{call}`"));
                let what = format!("made the system call {name}: {what}");
                return self.end_run(self.unsupported_event(&what)).await;
            }
        };
        machine.record_call(self.thread.id.get(), number, value);
        if result != Err(Failure::NoReturn) {
            self.tracee.borrow_mut().set_result(value);
        }
        // After an interruption, the temporary mask stays until the signal is delivered
        // (`restore_saved_sigmask_unless`).
        if value != -(Errno::EINTR as i64) {
            self.restore_mask();
        }
        self.deliver_signals((result == Err(Failure::Interrupted)).then_some(number));
        let progress = call.map_or(Progress::Worked, |call| Progress::of_call(call, value));
        if progress == Progress::Worked {
            self.slack.record_work();
        }
        if self.kernel.runtime.true_ns() - began_ns >= IDLE_THRESHOLD_NS {
            self.pace.record_wait();
            return Progress::Worked;
        }
        progress
    }

    /// Records a failed connection, if it leads from the main job to another machine.
    pub(super) fn note_connection_failure(&self, socket: &Socket) {
        if socket.tcp().is_some_and(|it| !it.is_local())
            && self.process.state.borrow().job == JobId::Main
        {
            self.kernel.note_connection_failure();
        }
    }

    pub(super) fn unsupported_event(&self, what: &str) -> Event {
        Event::Unsupported {
            process: self.describe(),
            what: what.into(),
        }
    }

    /// Reports an event that ends the run.
    async fn end_run<T>(&self, event: Event) -> T {
        self.kernel.machine.report(event);
        pending().await
    }

    /// Sleeps for the virtual time that the thread's last stop and its clock readings take.
    async fn pass_time(&self, progress: Progress) {
        let factor = self.pace.count_stop(progress);
        let (cost_ns, preempted_ns) = {
            let mut rng = self.kernel.machine.timing();
            let is_preempted = rng.chance(PREEMPTION_PERMILLE);
            let preempted_ns =
                is_preempted.then(|| rng.log_range(PREEMPTION_NS.0, PREEMPTION_NS.1));
            (
                rng.range(CALL_NS.0, CALL_NS.1) * factor,
                preempted_ns.unwrap_or(0),
            )
        };
        self.charge_cpu(cost_ns);
        let runtime = &self.kernel.runtime;
        let ready_ns = self.pace.ready_ns().max(runtime.now().mono.0);
        runtime
            .sleep_until(Mono(ready_ns + cost_ns + preempted_ns))
            .await;
    }

    /// Marks the current call as one that Linux does not restart after `SIGSTOP` and `SIGCONT`, even
    /// without a handler. These are the calls that `signal(7)` lists, and all partial transfers.
    pub(super) fn end_call_at_pause(&self) {
        self.survives_pause.set(false);
    }

    fn log_interruption(&self) {
        if let Some(call) = self.thread.pending_call.get() {
            let name = self.process.name();
            let machine = &self.kernel.machine;
            machine.log(format_args!("the pause has interrupted `{call}` in {name}"));
        }
    }

    /// Waits until `attempt` returns something other than `EAGAIN`. Fails with `EAGAIN` at the
    /// deadline, with [`Failure::Interrupted`] if a signal arrives, and with `EINTR` if a pause
    /// [ends the call](Self::end_call_at_pause).
    pub(super) async fn wait<T>(
        &self,
        kind: Wait,
        deadline: Deadline,
        mut attempt: impl FnMut() -> Result<T>,
    ) -> Result<T> {
        let kernel = &self.kernel;
        assert!(
            !matches!(deadline, Deadline::CpuTime(_)),
            "a waiting thread uses no CPU time"
        );
        let mut timer = None;
        let slack_ns = match (kind, deadline) {
            (Wait::Uninterruptible, _) | (_, Deadline::Now | Deadline::Never) => 0,
            _ => self.slack.delay_ns(deadline.remaining_ns(kernel)),
        };
        let mut pauses = kernel.interrupting_pauses.get();
        poll_fn(|cx| {
            self.blocked_until.set(Deadline::Now);
            let was_paused = pauses != kernel.interrupting_pauses.get();
            pauses = kernel.interrupting_pauses.get();
            // The call ended when the pause began, whatever has become ready since.
            if was_paused && kind != Wait::Uninterruptible && !self.survives_pause.get() {
                self.log_interruption();
                return Poll::Ready(fail(Errno::EINTR));
            }
            // As in `wait_event_interruptible`, success takes precedence over a signal.
            match attempt() {
                Err(Failure::Errno(Errno::EAGAIN)) => {}
                result => return Poll::Ready(result),
            }
            if deadline == Deadline::Now {
                return Poll::Ready(fail(Errno::EAGAIN));
            }
            if kind != Wait::Uninterruptible && self.has_signal() {
                return Poll::Ready(Err(Failure::Interrupted));
            }
            if let Some(at_ns) = deadline.monotonic_ns(kernel) {
                // The deadline moves if the wall clock jumps.
                timer.take_if(|(armed_ns, _)| *armed_ns != at_ns);
                let (_, timer) = timer.get_or_insert_with(|| (at_ns, kernel.runtime.timer()));
                timer.arm(Mono(at_ns + slack_ns));
                if timer.poll_due(cx).is_ready() {
                    self.slack.record_timeout();
                    return Poll::Ready(fail(Errno::EAGAIN));
                }
            }
            if kind != Wait::Sleep {
                kernel.waiters.listen(cx.waker());
            }
            self.blocked_until.set(deadline);
            self.is_spawning.set(false);
            Poll::Pending
        })
        .await
    }

    /// Names the process in reports: `redis-server (pid 1002)`.
    pub(super) fn describe(&self) -> ProcessName {
        self.process.describe()
    }

    /// Saves the stack of this thread in the machine's diagnostics.
    pub(super) fn record_backtrace(&self) {
        let title = format!(
            "the stack of thread {} of {}:",
            self.thread.id.get(),
            self.describe()
        );
        let tracee = self.tracee.borrow();
        let machine = &self.kernel.machine;
        machine.diagnostics.borrow_mut().backtrace = Some(Backtrace {
            title,
            frames: tracee.backtrace().collect(),
            at_ns: machine.true_ns(),
        });
    }

    /// Ends the process of this thread.
    pub(super) fn exit_process(&self, status: Status) {
        if self.thread.handled_fault.get() != 0 && status != Status::Code(0) {
            self.record_backtrace();
            self.kernel
                .machine
                .report(Event::FatalAccess(self.describe()));
        }
        self.kernel.end_process(&self.process, status);
    }

    pub(super) fn read_bytes(&self, address: u64, len: u64) -> Result<Vec<u8>> {
        if len > TRANSFER_BYTES_MAX {
            return fail(Errno::EFAULT);
        }
        Ok(self.process.tracee.borrow().read(address, len as usize)?)
    }

    pub(super) fn write_bytes(&self, address: u64, bytes: &[u8]) -> Result<()> {
        self.process.tracee.borrow().write(address, bytes)?;
        self.add_to_checksum(bytes);
        Ok(())
    }

    pub(super) fn read<T: Pod>(&self, address: u64) -> Result<T> {
        let mut value = T::zeroed();
        let bytes = bytemuck::bytes_of_mut(&mut value);
        self.process.tracee.borrow().read_into(address, bytes)?;
        Ok(value)
    }

    pub(super) fn read_array<T: Pod>(&self, address: u64, count: u64) -> Result<Vec<T>> {
        let bytes = self.read_bytes(address, count.saturating_mul(size_of::<T>() as u64))?;
        Ok(abi::decode_array(&bytes).collect())
    }

    /// Writes a value. Returns 0, the result of most such calls. A null address gives `EFAULT`, like
    /// any other that is not mapped.
    pub(super) fn write<T: Pod>(&self, address: u64, value: T) -> Result {
        self.write_bytes(address, bytemuck::bytes_of(&value))?;
        Ok(0)
    }

    /// Like [`Self::write`], for a result that the caller need not ask for.
    pub(super) fn write_optional<T: Pod>(&self, address: Option<u64>, value: T) -> Result {
        address.map_or(Ok(0), |address| self.write(address, value))
    }

    /// Reads a string of at most `len_max` bytes that ends with a zero byte.
    pub(super) fn read_string(&self, address: u64, len_max: usize) -> Result<Vec<u8>> {
        // An aligned chunk never crosses into an unmapped page.
        const CHUNK_BYTES: u64 = 256;
        let mut text = Vec::new();
        while text.len() < len_max {
            let at = address.wrapping_add(text.len() as u64);
            let chunk = self.read_bytes(at, CHUNK_BYTES - at % CHUNK_BYTES)?;
            text.extend(chunk.iter().take_while(|byte| **byte != 0));
            if chunk.contains(&0) {
                self.decode(address, || format!("\"{}\"", text.escape_ascii()));
                return Ok(text);
            }
        }
        fail(Errno::ENAMETOOLONG)
    }

    pub(super) fn read_path(&self, address: u64) -> Result<Vec<u8>> {
        self.read_string(address, PATH_BYTES_MAX)
    }
}

/// Decodes a pointer that Linux allows to be null.
pub(super) fn optional(address: u64) -> Option<u64> {
    (address != 0).then_some(address)
}

/// Converts an interrupted wait to `EINTR`. Used by calls that are never restarted after a signal
/// handler, which `signal(7)` lists.
pub(super) fn without_restart<T>(result: Result<T>) -> Result<T> {
    match result {
        Err(Failure::Interrupted) => fail(Errno::EINTR),
        other => other,
    }
}

/// Converts a wait that timed out to the result 0, and an interrupted wait to `EINTR`.
pub(super) fn zero_at_deadline(result: Result) -> Result {
    match result {
        Err(Failure::Errno(Errno::EAGAIN)) => Ok(0),
        other => without_restart(other),
    }
}
