//! Timers on the true time of the simulation.
//!
//! All timers share one madsim `Sleep`, because a new `Sleep` lasts at least 1 ms, whereas an
//! existing `Sleep` can be reset to any deadline. Each pending poll registers a timer that cannot
//! be cancelled, so the `Sleep` is polled only once per timer. A [`Waiter`] remembers its earliest
//! timer and registers no second one for a later time.

use madsim::time::{Instant, Sleep, TimeHandle};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// A time that never comes.
pub(super) const NEVER: u64 = u64::MAX;

/// Locks a mutex and ignores poisoning. Only one thread uses these locks, and a panic while one is
/// held is reported elsewhere.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct Timers {
    time: TimeHandle,
    origin: Instant,
    sleep: Mutex<Sleep>,
    /// The time of the poll in [`Timers::during_poll`], or else [`NEVER`].
    poll_ns: AtomicU64,
}

impl Timers {
    /// Creates the timers. Must be called inside the executor's context.
    pub(super) fn new() -> Timers {
        let time = TimeHandle::current();
        let origin = time.now_instant() - time.elapsed();
        let sleep = Mutex::new(time.sleep(Duration::ZERO));
        Timers {
            time,
            origin,
            sleep,
            poll_ns: AtomicU64::new(NEVER),
        }
    }

    /// True time since the start of the simulation.
    #[inline]
    pub(super) fn now_ns(&self) -> u64 {
        match self.poll_ns.load(Relaxed) {
            NEVER => self.read_clock_ns(),
            now_ns => now_ns,
        }
    }

    fn read_clock_ns(&self) -> u64 {
        self.time.elapsed().as_nanos() as u64
    }

    /// Polls a task with one reading of madsim's clock, which takes a lock and advances only between
    /// polls. `poll` must not unwind, or the time would stay as it is.
    pub(super) fn during_poll<T>(&self, poll: impl FnOnce() -> T) -> T {
        self.poll_ns.store(self.read_clock_ns(), Relaxed);
        let polled = poll();
        self.poll_ns.store(NEVER, Relaxed);
        polled
    }

    /// Waits until a point in true time.
    pub(super) async fn sleep_until(&self, at_ns: u64) {
        let mut waiter = Waiter::default();
        poll_fn(|cx| {
            let now_ns = self.now_ns();
            if now_ns >= at_ns {
                return Poll::Ready(());
            }
            waiter.wait(self, cx, now_ns, at_ns);
            Poll::Pending
        })
        .await;
    }

    /// Wakes a task at a point in true time, or immediately if that time has passed.
    pub(super) fn wake_at(&self, at_ns: u64, waker: &Waker) {
        if at_ns == NEVER {
            return;
        }
        let mut sleep = lock(&self.sleep);
        let mut sleep = Pin::new(&mut *sleep);
        sleep
            .as_mut()
            .reset(self.origin + Duration::from_nanos(at_ns));
        if sleep.poll(&mut Context::from_waker(waker)).is_ready() {
            waker.wake_by_ref();
        }
    }
}

/// A waiting task, and the earliest timer that is set for it.
#[derive(Debug, Default)]
pub(super) struct Waiter {
    waker: Option<Waker>,
    fires_ns: u64,
}

impl Waiter {
    /// Registers the task, which is woken at `at_ns` at the latest.
    pub(super) fn wait(&mut self, timers: &Timers, cx: &Context<'_>, now_ns: u64, at_ns: u64) {
        match &self.waker {
            Some(known) if known.will_wake(cx.waker()) => {}
            Some(_) | None => {
                self.waker = Some(cx.waker().clone());
                self.fires_ns = 0;
            }
        }
        self.wake_at(timers, now_ns, at_ns);
    }

    /// Wakes the task, if there is one, at `at_ns`.
    pub(super) fn wake_at(&mut self, timers: &Timers, now_ns: u64, at_ns: u64) {
        let armed = self.fires_ns > now_ns && self.fires_ns <= at_ns;
        if let Some(waker) = &self.waker
            && !armed
            && at_ns != NEVER
        {
            self.fires_ns = at_ns;
            timers.wake_at(at_ns, waker);
        }
    }

    pub(super) fn forget(&mut self) {
        self.fires_ns = 0;
        self.waker = None;
    }
}
