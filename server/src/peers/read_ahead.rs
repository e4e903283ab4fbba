//! Limits how far the reader of a link may be ahead of the driver.
//!
//! The driver holds the [`ReadControl`], the reader the [`ReadPermit`]. Dropping the control stops
//! the reader, so no frame is read once the link has left the driver's tables.

use std::future::poll_fn;
use std::mem::take;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

#[derive(Default)]
struct ReadState {
    /// The bytes that have been read but not handled.
    ahead_bytes: usize,
    ahead_bytes_max: usize,
    /// The bytes read since the reader was last asked to shrink its buffer.
    recent_bytes: usize,
    must_shrink: bool,
    is_closed: bool,
    waker: Option<Waker>,
}

impl ReadState {
    fn may_read(&self) -> bool {
        self.ahead_bytes < self.ahead_bytes_max
    }
}

/// What the reader must do next.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum ReadAction {
    Read,
    Shrink,
    End,
}

pub(crate) struct ReadControl(Arc<Mutex<ReadState>>);

pub(crate) struct ReadPermit(Arc<Mutex<ReadState>>);

/// Creates a control and its permit. The reader may read immediately.
pub(crate) fn permit(ahead_bytes_max: usize) -> (ReadControl, ReadPermit) {
    let state = Arc::new(Mutex::new(ReadState {
        ahead_bytes_max,
        ..ReadState::default()
    }));
    (ReadControl(state.clone()), ReadPermit(state))
}

impl ReadControl {
    /// Records that the driver has handled a batch of this length.
    pub(crate) fn handled(&self, bytes: usize) {
        let mut state = lock(&self.0);
        let was_stopped = !state.may_read();
        state.ahead_bytes -= bytes;
        if was_stopped && state.may_read() {
            wake(state);
        }
    }

    /// Asks the reader to shrink its buffer, unless it has read too little for the buffer to have
    /// grown beyond `kept_bytes`.
    pub(crate) fn shrink(&self, kept_bytes: usize) {
        let mut state = lock(&self.0);
        if state.recent_bytes >= kept_bytes {
            state.recent_bytes = 0;
            state.must_shrink = true;
            wake(state);
        }
    }
}

impl Drop for ReadControl {
    fn drop(&mut self) {
        let mut state = lock(&self.0);
        state.is_closed = true;
        wake(state);
    }
}

impl ReadPermit {
    /// Records that a batch of this length is being sent to the driver.
    pub(crate) fn read(&self, bytes: usize) {
        let mut state = lock(&self.0);
        state.ahead_bytes += bytes;
        state.recent_bytes += bytes;
    }

    /// Pending while the limit is reached and the reader has nothing else to do.
    pub(crate) fn poll_action(&self, cx: &mut Context<'_>) -> Poll<ReadAction> {
        let mut state = self.register(cx);
        if state.is_closed {
            Poll::Ready(ReadAction::End)
        } else if take(&mut state.must_shrink) {
            Poll::Ready(ReadAction::Shrink)
        } else if state.may_read() {
            Poll::Ready(ReadAction::Read)
        } else {
            Poll::Pending
        }
    }

    /// Waits until the control is dropped.
    pub(crate) async fn closed(&self) {
        poll_fn(|cx| {
            if self.register(cx).is_closed {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }

    fn register(&self, cx: &Context<'_>) -> MutexGuard<'_, ReadState> {
        let mut state = lock(&self.0);
        match &mut state.waker {
            Some(waker) => waker.clone_from(cx.waker()),
            empty => *empty = Some(cx.waker().clone()),
        }
        state
    }
}

/// Wakes the reader after releasing the lock, because a waker may run scheduler code.
fn wake(mut state: MutexGuard<'_, ReadState>) {
    let waker = state.waker.take();
    drop(state);
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn lock(state: &Mutex<ReadState>) -> MutexGuard<'_, ReadState> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reader_waits_for_the_driver_and_ends_with_its_link() {
        let (control, permit) = permit(100);
        let poll = || permit.poll_action(&mut Context::from_waker(Waker::noop()));
        permit.read(99);
        assert_eq!(poll(), Poll::Ready(ReadAction::Read));
        permit.read(1);
        assert_eq!(poll(), Poll::Pending);
        control.handled(1);
        assert_eq!(poll(), Poll::Ready(ReadAction::Read));
        permit.read(1);
        drop(control);
        assert_eq!(poll(), Poll::Ready(ReadAction::End));
    }
}
