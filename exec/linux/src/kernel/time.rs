//! Clocks, sleeps and timers.

use super::abi::{Itimer, Sigevent, TimeValue, Timespec, Timeval, Timex};
use super::descriptors::{Counter, Object};
use super::executor::TaskId;
use super::signal::SignalInfo;
use super::task::{Task, Wait, optional, zero_at_deadline};
use super::{CPUS, Failure, Kernel, Result, check_flags, fail, unsupported};
use gamekeeper_io::Mono;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_runtime::{Runtime, Timer};
use libc::*;
use nix::errno::Errno;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::task::Poll;

/// The minimum period between wake-ups of a timer. The expirations of a faster timer are counted in
/// batches.
const EXPIRY_SPACING_NS: u64 = 100_000;
/// The greatest monotonic time that a deadline can have. A later time is never reached.
const FOREVER_NS: u64 = 1 << 60;
/// The length of a kernel tick. Linux checks CPU-time timers once per tick.
pub(super) const TICK_NS: u64 = 4_000_000;

/// Reads the CPU time of a thread or a process.
type CpuClock = Box<dyn Fn() -> u64>;

/// The time at which a wait ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Deadline {
    /// The call does not block.
    Now,
    Monotonic(u64),
    Wall(u64),
    /// A time on the [`CpuClock`] of an [`Alarm`].
    CpuTime(u64),
    #[default]
    Never,
}

impl Deadline {
    /// The monotonic time at which the deadline passes if the wall clock does not jump.
    pub(super) fn monotonic_ns(self, kernel: &Kernel) -> Option<u64> {
        let at_ns = match self {
            Deadline::Now => 0,
            Deadline::Monotonic(ns) => ns,
            Deadline::Wall(ns) => ns.saturating_sub(kernel.clocks().1),
            Deadline::CpuTime(_) | Deadline::Never => FOREVER_NS,
        };
        (at_ns < FOREVER_NS).then_some(at_ns)
    }

    fn on(clock: i32, ns: u64) -> Deadline {
        if is_wall(clock) {
            Deadline::Wall(ns)
        } else if is_cpu_time(clock) {
            Deadline::CpuTime(ns)
        } else {
            Deadline::Monotonic(ns)
        }
    }

    /// Returns the time until the deadline, or 0 for a deadline that has passed or never comes.
    pub(super) fn remaining_ns(self, kernel: &Kernel) -> u64 {
        self.monotonic_ns(kernel)
            .unwrap_or(0)
            .saturating_sub(kernel.monotonic_ns())
    }
}

fn is_wall(clock: i32) -> bool {
    matches!(
        clock,
        CLOCK_REALTIME | CLOCK_REALTIME_COARSE | CLOCK_REALTIME_ALARM | CLOCK_TAI
    )
}

/// True for a CPU-time clock. Negative ids are the CPU-time clocks of other threads and processes.
fn is_cpu_time(clock: i32) -> bool {
    matches!(
        clock,
        ..0 | CLOCK_PROCESS_CPUTIME_ID | CLOCK_THREAD_CPUTIME_ID
    )
}

fn check_clock(clock: i32) -> Result<()> {
    match clock {
        ..=CLOCK_BOOTTIME_ALARM | CLOCK_TAI => Ok(()),
        _ => fail(Errno::EINVAL),
    }
}

/// A timer that expires once or periodically. It stops when it is dropped.
pub(super) struct Alarm {
    clock: i32,
    cpu_clock: Option<CpuClock>,
    next: Cell<Deadline>,
    interval_ns: Cell<u64>,
    task: Cell<Option<TaskId>>,
    /// The expirations that were merged into the last signal that the process has received.
    pub(super) overruns: Cell<u64>,
    /// The task that implements `TFD_TIMER_CANCEL_ON_SET`.
    clock_watcher: Cell<Option<TaskId>>,
    /// Whether that task has seen a jump of the wall clock that no read has reported yet.
    pub(super) is_cancelled: Cell<bool>,
    expire: Box<Expire>,
}

/// The action of a timer, which receives the number of expirations.
type Expire = dyn Fn(&Kernel, u64);

#[derive(Default)]
pub(super) struct ProcessTimers {
    /// The timers of `setitimer`, by kind. `alarm` uses `ITIMER_REAL`.
    interval: BTreeMap<i32, Rc<Alarm>>,
    /// The timers of `timer_create`, by id.
    pub(super) created: BTreeMap<i32, Rc<Alarm>>,
}

impl ProcessTimers {
    /// True if a timer is armed on a CPU-time clock.
    pub(super) fn awaits_cpu_time(&self) -> bool {
        self.interval
            .values()
            .chain(self.created.values())
            .any(|it| matches!(it.next.get(), Deadline::CpuTime(_)))
    }
}

impl Alarm {
    fn new(
        clock: i32,
        cpu_clock: Option<CpuClock>,
        expire: impl Fn(&Kernel, u64) + 'static,
    ) -> Result<Rc<Alarm>> {
        if is_cpu_time(clock) && cpu_clock.is_none() {
            return fail(Errno::EINVAL);
        }
        check_clock(clock)?;
        let (next, interval_ns, task, overruns) = Default::default();
        Ok(Rc::new(Alarm {
            clock,
            cpu_clock,
            next,
            interval_ns,
            task,
            overruns,
            clock_watcher: Cell::new(None),
            is_cancelled: Cell::new(false),
            expire: Box::new(expire),
        }))
    }

    fn get<T: TimeValue>(&self, kernel: &Kernel) -> Itimer<T> {
        let remaining_ns = match (self.next.get(), &self.cpu_clock) {
            (Deadline::CpuTime(due_ns), Some(read)) => due_ns.saturating_sub(read()),
            (next, _) => next.remaining_ns(kernel),
        };
        Itimer {
            interval: T::from_ns(self.interval_ns.get()),
            value: T::from_ns(remaining_ns),
        }
    }

    fn set(self: &Rc<Self>, kernel: &Rc<Kernel>, next: Deadline, interval_ns: u64) {
        self.next.set(next);
        self.interval_ns.set(interval_ns);
        self.task
            .take()
            .inspect(|task| kernel.executor.cancel(*task));
        if let Deadline::CpuTime(_) = next {
            assert!(
                self.cpu_clock.is_some(),
                "the deadline is on the timer's clock"
            );
            let run = Alarm::run_on_cpu_time(Rc::downgrade(self), kernel.clone());
            self.task.set(Some(kernel.executor.spawn_background(run)));
        } else if next != Deadline::Never {
            let run = Alarm::run(Rc::downgrade(self), kernel.clone(), next, interval_ns);
            self.task.set(Some(kernel.executor.spawn_background(run)));
        }
    }

    /// Chooses whether a jump of the wall clock cancels the timer (`timerfd_create(2)`).
    fn set_cancellable(self: &Rc<Self>, kernel: &Rc<Kernel>, is_cancellable: bool) {
        self.is_cancelled.set(false);
        if let Some(task) = self.clock_watcher.take() {
            kernel.executor.cancel(task);
        }
        if !is_cancellable {
            return;
        }
        let alarm = Rc::downgrade(self);
        let watched = kernel.clone();
        let mut known_offset_ns = kernel.clocks().1;
        // A change of the clocks wakes every task.
        let watch = poll_fn(move |_| {
            let Some(alarm) = alarm.upgrade() else {
                return Poll::Ready(());
            };
            let offset_ns = watched.clocks().1;
            // The offset is rounded to milliseconds.
            if offset_ns.abs_diff(known_offset_ns) > NS_PER_MS {
                known_offset_ns = offset_ns;
                alarm.is_cancelled.set(true);
                (alarm.expire)(&watched, 1);
            }
            Poll::Pending
        });
        self.clock_watcher
            .set(Some(kernel.executor.spawn_background(watch)));
    }

    async fn run(alarm: Weak<Alarm>, kernel: Rc<Kernel>, mut next: Deadline, interval_ns: u64) {
        while let Some(due_ns) = kernel.sleep_until(next).await
            && let Some(alarm) = alarm.upgrade()
        {
            // For a wall-clock deadline, count the expirations on the wall clock, because the
            // deadline may precede the start of the monotonic clock.
            let (clock, due_ns, now_ns) = match next {
                Deadline::Wall(ns) => (CLOCK_REALTIME, ns, kernel.wall_ns()),
                _ => (CLOCK_MONOTONIC, due_ns, kernel.monotonic_ns()),
            };
            let late_ns = now_ns.saturating_sub(due_ns);
            let count = 1 + late_ns.checked_div(interval_ns).unwrap_or(0);
            next = match interval_ns {
                0 => Deadline::Never,
                _ => Deadline::on(
                    clock,
                    due_ns.saturating_add(count.saturating_mul(interval_ns)),
                ),
            };
            alarm.next.set(next);
            (alarm.expire)(&kernel, count);
            drop(alarm);
            if (1..EXPIRY_SPACING_NS).contains(&interval_ns) {
                let _pending = kernel.pending_timers.clone();
                kernel.sleep_ns(EXPIRY_SPACING_NS).await;
            }
        }
    }

    async fn run_on_cpu_time(alarm: Weak<Alarm>, kernel: Rc<Kernel>) {
        while let Some(left_ns) = alarm.upgrade().and_then(|it| it.check_cpu_time(&kernel)) {
            let soonest_ns = left_ns / u64::from(CPUS);
            kernel.sleep_ns(soonest_ns.clamp(TICK_NS, FOREVER_NS)).await;
        }
    }

    /// Expires a CPU-time timer if it is due. Returns the CPU time until the next expiration.
    fn check_cpu_time(&self, kernel: &Kernel) -> Option<u64> {
        let (Deadline::CpuTime(due_ns), Some(read)) = (self.next.get(), &self.cpu_clock) else {
            return None;
        };
        let now_ns = read();
        let interval_ns = self.interval_ns.get();
        if now_ns >= due_ns {
            self.next.set(match interval_ns {
                0 => Deadline::Never,
                _ => Deadline::CpuTime(due_ns.saturating_add(interval_ns)),
            });
            (self.expire)(kernel, 1);
        }
        Some(due_ns.saturating_sub(now_ns))
    }
}

impl Kernel {
    pub(super) async fn sleep_ns(&self, ns: u64) {
        self.runtime
            .sleep_until(Mono(self.runtime.now().mono.0 + ns))
            .await;
    }

    /// Waits until the world has reached every time that a thread has read so far.
    pub(super) async fn sleep_until_last_reading(&self) {
        let last = Mono(self.machine.last_reading_ns.get());
        if last > self.runtime.now().mono {
            self.runtime.sleep_until(last).await;
        }
    }

    /// Waits for a deadline, and returns its monotonic time. Returns `None` immediately for a
    /// deadline that never comes.
    async fn sleep_until(&self, deadline: Deadline) -> Option<u64> {
        let mut at_ns = deadline.monotonic_ns(self)?;
        let _pending = self.pending_timers.clone();
        poll_fn(|cx| {
            at_ns = deadline.monotonic_ns(self).unwrap_or(at_ns);
            let mut timer = self.runtime.timer();
            timer.arm(Mono(at_ns));
            timer.poll_due(cx)
        })
        .await;
        Some(at_ns)
    }

    pub(super) fn deadline_in(&self, ns: u64) -> Deadline {
        match ns {
            0 => Deadline::Now,
            _ => Deadline::Monotonic(self.monotonic_ns().saturating_add(ns)),
        }
    }
}

impl Task {
    pub(super) fn clock_ns(&self, clock: i32) -> Result {
        match clock {
            _ if is_cpu_time(clock) => Ok(self.cpu_clock(clock)?()),
            _ if is_wall(clock) => Ok(self.kernel.wall_ns()),
            ..=CLOCK_BOOTTIME_ALARM => Ok(self.kernel.monotonic_ns()),
            _ => fail(Errno::EINVAL),
        }
    }

    /// Returns a function that reads a CPU-time clock. `clock` must satisfy [`is_cpu_time`].
    fn cpu_clock(&self, clock: i32) -> Result<CpuClock> {
        const PER_THREAD: i32 = 4;
        assert!(is_cpu_time(clock), "clock {clock} measures no CPU time");
        // A negative clock encodes an id (`CPUCLOCK_PID`, `CPUCLOCK_PERTHREAD`).
        let (id, is_thread) = match clock {
            ..0 => (!(clock >> 3), clock & PER_THREAD != 0),
            _ => (0, clock == CLOCK_THREAD_CPUTIME_ID),
        };
        if is_thread {
            let id = if id == 0 { self.thread.id.get() } else { id };
            let thread = self.find_thread(id).or(fail(Errno::EINVAL))?;
            return Ok(Box::new(move || thread.cpu_ns.get()));
        }
        let process = self.process_or_self(id).or(fail(Errno::EINVAL))?;
        Ok(Box::new(move || process.cpu_ns.get()))
    }

    /// Reads a relative `timespec`. A null address means no timeout.
    pub(super) fn deadline_after(&self, address: u64) -> Result<Deadline> {
        if address == 0 {
            return Ok(Deadline::Never);
        }
        Ok(self
            .kernel
            .deadline_in(self.read::<Timespec>(address)?.to_ns()?))
    }

    /// Reads an absolute `timespec`. A null address means no timeout.
    pub(super) fn deadline_at(&self, clock: i32, address: u64) -> Result<Deadline> {
        if address == 0 {
            return Ok(Deadline::Never);
        }
        Ok(Deadline::on(
            clock,
            self.read::<Timespec>(address)?.to_ns()?,
        ))
    }

    /// Converts a timeout in milliseconds. A negative one means no timeout.
    pub(super) fn deadline_after_ms(&self, ms: i32) -> Deadline {
        u64::try_from(ms).map_or(Deadline::Never, |ms| {
            self.kernel.deadline_in(ms * NS_PER_MS)
        })
    }

    pub(super) async fn sys_clock_nanosleep(
        &self,
        clock: i32,
        flags: i32,
        time: u64,
        remaining: u64,
    ) -> Result {
        if is_cpu_time(clock) {
            return unsupported("sleeping on CPU time is not simulated");
        }
        check_clock(clock)?;
        if time == 0 {
            return fail(Errno::EFAULT);
        }
        // Setting the wall clock affects only an absolute sleep (`clock_nanosleep(2)`).
        let is_absolute = flags & TIMER_ABSTIME != 0;
        let deadline = if is_absolute {
            self.deadline_at(clock, time)?
        } else {
            self.deadline_after(time)?
        };
        let result = self
            .wait(Wait::Sleep, deadline, || fail(Errno::EAGAIN))
            .await;
        if result == Err(Failure::Interrupted) && !is_absolute {
            self.write_optional(
                optional(remaining),
                Timespec::from_ns(deadline.remaining_ns(&self.kernel)),
            )?;
        }
        zero_at_deadline(result)
    }

    /// Sets a timer from the `itimerspec` or `itimerval` at `new`, and writes its previous setting
    /// to `old`.
    fn exchange<T: TimeValue>(
        &self,
        alarm: &Rc<Alarm>,
        flags: i32,
        new: Option<u64>,
        old: Option<u64>,
    ) -> Result {
        let before = alarm.get::<T>(&self.kernel);
        if let Some(new) = new {
            let Itimer::<T> { interval, value } = self.read(new)?;
            let next = match value.to_ns()? {
                0 => Deadline::Never,
                ns if flags & TIMER_ABSTIME != 0 => Deadline::on(alarm.clock, ns),
                ns => match &alarm.cpu_clock {
                    Some(read) => Deadline::CpuTime(read().saturating_add(ns)),
                    None => self.kernel.deadline_in(ns),
                },
            };
            alarm.set(&self.kernel, next, interval.to_ns()?);
        }
        self.write_optional(old, before)
    }

    /// Creates a timer that sends a signal to this process, or to one of its threads.
    fn signalling_alarm(
        &self,
        clock: i32,
        info: SignalInfo,
        thread: Option<i32>,
    ) -> Result<Rc<Alarm>> {
        let process = Rc::downgrade(&self.process);
        let thread = thread.map(|id| self.find_thread(id)).transpose()?;
        let cpu_clock = is_cpu_time(clock).then(|| self.cpu_clock(clock));
        Alarm::new(clock, cpu_clock.transpose()?, move |kernel, count| {
            let info = info.with_overruns(count - 1);
            match (&thread, process.upgrade()) {
                (Some(thread), _) => kernel.signal_thread(thread, info),
                (None, Some(process)) => kernel.signal_process(&process, info),
                (None, None) => {}
            }
        })
    }

    fn interval_timer(&self, which: i32) -> Result<Rc<Alarm>> {
        let (clock, signal) = match which {
            ITIMER_REAL => (CLOCK_MONOTONIC, SIGALRM),
            // All virtual CPU time counts as user time.
            ITIMER_VIRTUAL => (CLOCK_PROCESS_CPUTIME_ID, SIGVTALRM),
            ITIMER_PROF => (CLOCK_PROCESS_CPUTIME_ID, SIGPROF),
            _ => return fail(Errno::EINVAL),
        };
        let new = self.signalling_alarm(clock, SignalInfo::new(signal, SI_KERNEL, 0, 0), None)?;
        let mut timers = self.process.timers.borrow_mut();
        Ok(timers.interval.entry(which).or_insert(new).clone())
    }

    pub(super) fn sys_setitimer(&self, which: i32, new: Option<u64>, old: Option<u64>) -> Result {
        let alarm = self.interval_timer(which)?;
        let result = self.exchange::<Timeval>(&alarm, 0, new.and_then(optional), old);
        // A null setting disarms the timer (`setitimer(2)`).
        if new == Some(0) {
            alarm.set(&self.kernel, Deadline::Never, 0);
        }
        // Disarming this timer also clears its interval (`do_setitimer`).
        if which == ITIMER_REAL && alarm.next.get() == Deadline::Never {
            alarm.interval_ns.set(0);
        }
        result
    }

    /// Reports a clock that no NTP daemon has synchronised, because faults break any bound on its error.
    pub(super) fn sys_adjtimex(&self, address: u64) -> Result {
        /// `NTP_PHASE_LIMIT`.
        const ERROR_US: u64 = 16_000_000;
        let modes = self.read::<Timex>(address)?.modes;
        if !matches!(modes, 0 | ADJ_OFFSET_SS_READ) {
            return fail(Errno::EPERM);
        }
        let state = Timex {
            modes,
            error_us_max: ERROR_US,
            estimated_error_us: ERROR_US,
            status: STA_UNSYNC,
            time: Timeval::from_ns(self.kernel.wall_ns()),
            tick_us: 10_000,
            ..Default::default()
        };
        self.write(address, state)?;
        Ok(TIME_ERROR as u64)
    }

    pub(super) fn sys_alarm(&self, seconds: u32) -> Result {
        let alarm = self.interval_timer(ITIMER_REAL)?;
        let kernel = &self.kernel;
        let remaining_ns = alarm.next.get().remaining_ns(kernel);
        let next = (seconds > 0).then(|| kernel.deadline_in(u64::from(seconds) * NS_PER_S));
        alarm.set(kernel, next.unwrap_or(Deadline::Never), 0);
        Ok(remaining_ns.div_ceil(NS_PER_S))
    }

    pub(super) fn sys_timer_create(&self, clock: i32, event: u64, id_address: u64) -> Result {
        let last = self
            .process
            .timers
            .borrow()
            .created
            .keys()
            .next_back()
            .copied();
        let id = last.map_or(0, |last| last + 1);
        let event = match event {
            0 => Sigevent {
                value: id as u64,
                signal: SIGALRM,
                notification: SIGEV_SIGNAL,
                ..Default::default()
            },
            address => self.read(address)?,
        };
        let signal = match event.notification {
            SIGEV_NONE => 0,
            _ => event.signal,
        };
        if !(0..=64).contains(&signal) {
            return fail(Errno::EINVAL);
        }
        let thread = (event.notification == SIGEV_THREAD_ID).then_some(event.thread);
        let info = SignalInfo::new(signal, SI_TIMER, id, event.value);
        let alarm = self.signalling_alarm(clock, info, thread)?;
        self.write(id_address, id as u32)?;
        self.process.timers.borrow_mut().created.insert(id, alarm);
        Ok(0)
    }

    pub(super) fn sys_timer_settime(
        &self,
        id: i32,
        flags: i32,
        new: Option<u64>,
        old: Option<u64>,
    ) -> Result {
        let alarm = self.process.timers.borrow().created.get(&id).cloned();
        self.exchange::<Timespec>(&alarm.ok_or(Errno::EINVAL)?, flags, new, old)
    }

    pub(super) fn sys_timer_getoverrun(&self, id: i32) -> Result {
        let timers = self.process.timers.borrow();
        Ok(timers.created.get(&id).ok_or(Errno::EINVAL)?.overruns.get())
    }

    pub(super) fn sys_timer_delete(&self, id: i32) -> Result {
        let alarm = self.process.timers.borrow_mut().created.remove(&id);
        Ok(alarm.map(|_| 0).ok_or(Errno::EINVAL)?)
    }

    pub(super) fn sys_timerfd_create(&self, clock: i32, flags: i32) -> Result {
        check_flags(flags, TFD_CLOEXEC | TFD_NONBLOCK)?;
        let counter = Rc::new(Counter::default());
        let expirations = counter.clone();
        let alarm = Alarm::new(clock, None, move |kernel, count| {
            expirations.add(kernel, count)
        })?;
        self.add_object(Object::Timer(counter, alarm), O_RDWR | flags)
    }

    pub(super) fn sys_timerfd_settime(
        &self,
        fd: i32,
        flags: i32,
        new: Option<u64>,
        old: Option<u64>,
    ) -> Result {
        let Object::Timer(counter, alarm) = &self.file(fd)?.object else {
            return fail(Errno::EINVAL);
        };
        check_flags(flags, TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET)?;
        if let Some(new) = new {
            self.read::<Itimer<Timespec>>(new)?;
            // A readable setting discards the unread expirations (`timerfd_setup`).
            counter.value.set(0);
            let is_cancellable =
                is_wall(alarm.clock) && flags == TFD_TIMER_ABSTIME | TFD_TIMER_CANCEL_ON_SET;
            alarm.set_cancellable(&self.kernel, is_cancellable);
        }
        self.exchange::<Timespec>(alarm, flags, new, old)
    }
}
