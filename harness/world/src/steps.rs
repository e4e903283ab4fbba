//! Numbers the steps of a run, so that another thread can notice a step that never ends.
//!
//! A *step* begins with each poll of a task, and wherever a task calls [`begin_step`]. The numbers
//! are deterministic. A thread cannot be interrupted, but a second run of the same seed can stop
//! just before the step that the first run did not finish.

use madsim::time::TimeHandle;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// The message of the panic that stops a run at [`StepCounter::stop_at`].
pub const ENDLESS_STEP: &str = "begins a step that never ends";
/// The message of the panic that stops a run in which a task keeps waking itself.
pub const ENDLESS_TASK: &str = "has a task that runs without ever waiting";

/// A batch of this many steps must take at least [`BATCH_DURATION_MIN`] of virtual time. The
/// executor charges at most 100 ns for a poll, so tasks that never wait take less.
const BATCH_STEPS: u64 = 1 << 20;
const BATCH_DURATION_MIN: Duration = Duration::from_millis(125);
/// The clock is read once in this many steps, because reading it takes a lock.
const CLOCK_STEPS: u64 = 64;

thread_local! {
    static COUNTER: RefCell<Option<Counting>> = const { RefCell::new(None) };
}

/// How far a run has come. Other threads may read it.
#[derive(Debug, Default)]
pub struct Progress {
    step: AtomicU64,
    second: AtomicU64,
    is_exempt: AtomicBool,
}

impl Progress {
    /// The number of the current step, from 1, or `None` during [`unwatched`].
    pub fn step(&self) -> Option<u64> {
        (!self.is_exempt.load(SeqCst)).then(|| self.step.load(Relaxed))
    }

    /// A number that changes with each second of virtual time.
    pub fn second(&self) -> u64 {
        self.second.load(Relaxed)
    }
}

/// Counts the steps of one run.
#[derive(Default)]
pub struct StepCounter {
    pub progress: Arc<Progress>,
    /// The step at whose beginning the run stops.
    pub stop_at: Option<u64>,
    /// Receives the number of each step that begins.
    pub on_step: Option<Box<dyn FnMut(u64) + Send>>,
}

impl StepCounter {
    /// Attaches the counter to the calling thread, which is about to execute a run.
    pub fn install(self) {
        COUNTER.set(Some(Counting {
            counter: self,
            batch_begun: Duration::ZERO,
            stopped_by: None,
        }));
    }
}

struct Counting {
    counter: StepCounter,
    /// The virtual time at which the current batch began.
    batch_begun: Duration,
    stopped_by: Option<&'static str>,
}

impl Counting {
    /// Counts a step. Returns the reason if the step must not run.
    fn count(&mut self) -> Option<&'static str> {
        let progress = &self.counter.progress;
        let step = progress.step.load(Relaxed) + 1;
        progress.step.store(step, Relaxed);
        if let Some(on_step) = &mut self.counter.on_step {
            on_step(step);
        }
        if self.counter.stop_at == Some(step) {
            self.stopped_by = Some(ENDLESS_STEP);
        }
        if step.is_multiple_of(CLOCK_STEPS) {
            let now = TimeHandle::current().elapsed();
            progress.second.fetch_max(now.as_secs(), Relaxed);
            if step.is_multiple_of(BATCH_STEPS) {
                if now - self.batch_begun < BATCH_DURATION_MIN {
                    self.stopped_by = Some(ENDLESS_TASK);
                }
                self.batch_begun = now;
            }
        }
        self.stopped_by
    }
}

/// Begins a step. Does nothing on a thread without a [`StepCounter`].
///
/// # Panics
/// With [`ENDLESS_STEP`] or [`ENDLESS_TASK`], to stop the run.
pub fn begin_step() {
    if let Some(reason) = COUNTER.with_borrow_mut(|counting| counting.as_mut()?.count()) {
        panic!("{reason}");
    }
}

/// Does work that belongs to no step and may take any time, such as checking a history.
pub fn unwatched<T>(work: impl FnOnce() -> T) -> T {
    let progress = COUNTER
        .with_borrow(|it| Some(it.as_ref()?.counter.progress.clone()))
        .unwrap_or_default();
    progress.is_exempt.store(true, SeqCst);
    let result = work();
    // Otherwise the work would be charged to the step and the second that it has interrupted.
    progress.step.fetch_add(1, SeqCst);
    progress.second.fetch_add(1, SeqCst);
    progress.is_exempt.store(false, SeqCst);
    result
}

/// Whether the counter has stopped the run.
pub(super) fn is_stopped() -> bool {
    COUNTER.with_borrow(|counting| counting.as_ref().is_some_and(|it| it.stopped_by.is_some()))
}
