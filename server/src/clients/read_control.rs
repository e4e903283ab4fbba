//! Lets the server's event loop (the driver) end the task that reads a connection, and limits how
//! far that task reads ahead.
//!
//! The driver holds the [`ReadControl`], the reader the [`ReadPermit`]. Dropping the control stops
//! the reader, so no frame is read once the connection has left the driver's tables.

use super::policy::{FrameSize, SpillLimit};
use gamekeeper_core::base::memory::Charge;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The default read-ahead limit.
pub(crate) const READ_AHEAD_BYTES: usize = 128 << 10;

#[derive(Default)]
struct ReadState {
    /// Bytes read but not yet handled.
    ahead: usize,
    /// The read-ahead limit: the connection is not read while this many bytes are unhandled.
    ahead_max: usize,
    /// The limit in force, which is lower while memory is scarce.
    ahead_limit: usize,
    /// The bytes of an incomplete frame that have arrived.
    partial: usize,
    /// The reader waits for the memory of a frame, which the driver puts into `grant`.
    awaits_grant: bool,
    grant: Option<Charge>,
    must_lapse: bool,
    /// The incomplete frame reserves far more than its length.
    is_inflated: bool,
    /// How much the reader may [spill](crate::clients::spill) beyond the read-ahead limit.
    spill_limit: Option<SpillLimit>,
    is_spill_full: bool,
    /// Bytes read since the reader was last asked to shrink its buffer.
    read_since_shrink: usize,
    must_shrink: bool,
    closed: bool,
    waker: Option<Waker>,
}

impl ReadState {
    fn may_read(&self) -> bool {
        self.ahead < self.ahead_limit && !self.awaits_grant
    }

    fn allowed_spill(&self) -> Option<SpillLimit> {
        self.spill_limit.filter(|_| !self.is_spill_full)
    }
}

/// What the reader must do next.
#[derive(Debug)]
pub(super) enum ReadAction {
    Read,
    Spill(SpillLimit),
    Shrink,
    /// Allocate the buffer for a long frame.
    Reserve(Charge),
    /// Give up the unfilled part of a reservation.
    Lapse,
    End,
}

type SharedReadState = Arc<Mutex<ReadState>>;

pub(crate) struct ReadControl(SharedReadState);

pub(crate) struct ReadPermit(SharedReadState);

/// Creates a control and its permit. The reader may read immediately.
pub(crate) fn permit(ahead_max: usize) -> (ReadControl, ReadPermit) {
    let shared = SharedReadState::default();
    lock(&shared).ahead_max = ahead_max;
    (ReadControl(shared.clone()), ReadPermit(shared))
}

impl ReadControl {
    /// Records that the driver has handled a batch of this length.
    pub(crate) fn handled(&self, bytes: usize) {
        let mut state = lock(&self.0);
        let was_full = state.ahead >= state.ahead_limit;
        state.ahead -= bytes;
        let waker = (was_full && state.ahead < state.ahead_limit).then(|| state.waker.take());
        drop(state);
        wake(waker.flatten());
    }

    /// Sets how much the reader may spill while it may not read. Without room for another chunk, it
    /// still fills its last one.
    pub(super) fn set_spill_limit(&self, limit: Option<SpillLimit>, has_room: bool) {
        let mut state = lock(&self.0);
        let was_stopped = !state.may_read() && state.allowed_spill().is_none();
        state.spill_limit = limit;
        state.is_spill_full &= !has_room;
        let starts = was_stopped && state.allowed_spill().is_some();
        let waker = state.waker.take_if(|_| starts);
        drop(state);
        wake(waker);
    }

    /// True if the socket is not being read, so that pings would go unnoticed.
    pub(crate) fn is_stopped(&self) -> bool {
        let state = lock(&self.0);
        !state.may_read() && state.allowed_spill().is_none()
    }

    /// The received part of an incomplete frame, in bytes, if the reader is waiting for its rest.
    pub(crate) fn partial_bytes(&self) -> Option<usize> {
        let state = lock(&self.0);
        (state.partial > 0 && state.may_read()).then_some(state.partial)
    }

    /// True if the incomplete frame reserves far more than its length, for its decoding.
    pub(crate) fn is_inflated(&self) -> bool {
        lock(&self.0).is_inflated
    }

    /// See [`ReadAction::Reserve`].
    pub(crate) fn grant(&self, charge: Charge) {
        self.signal(|state| state.grant = Some(charge));
    }

    /// See [`ReadAction::Lapse`].
    pub(crate) fn lapse(&self) {
        self.signal(|state| state.must_lapse = true);
    }

    fn signal(&self, change: impl FnOnce(&mut ReadState)) {
        let mut state = lock(&self.0);
        change(&mut state);
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Asks the reader to shrink its buffer, unless it has read too little for the buffer to have
    /// grown beyond `kept_bytes`.
    pub(crate) fn shrink(&self, kept_bytes: usize) {
        let mut state = lock(&self.0);
        if state.read_since_shrink >= kept_bytes {
            state.read_since_shrink = 0;
            state.must_shrink = true;
            let waker = state.waker.take();
            drop(state);
            wake(waker);
        }
    }
}

impl Drop for ReadControl {
    fn drop(&mut self) {
        self.signal(|state| state.closed = true);
    }
}

impl ReadPermit {
    /// Records that a batch of this length is being sent to the driver, and that `partial` bytes of
    /// the next frame remain.
    pub(crate) fn read(&self, bytes: usize, partial: usize) {
        let mut state = lock(&self.0);
        state.partial = partial;
        state.ahead += bytes;
        state.is_inflated &= bytes == 0;
        state.read_since_shrink += bytes;
    }

    /// Records the size of the incomplete frame, which is about to reserve its memory.
    pub(crate) fn record_size(&self, size: FrameSize) {
        lock(&self.0).is_inflated = size.is_inflated();
    }

    /// Stops reading until the driver grants memory.
    pub(crate) fn await_grant(&self) {
        lock(&self.0).awaits_grant = true;
    }

    /// Stops spilling until the driver finds room.
    pub(crate) fn stop_spilling(&self) {
        lock(&self.0).is_spill_full = true;
    }

    /// Pending while the read-ahead limit is reached and the reader has nothing else to do.
    /// `ahead_max` can lower that limit.
    pub(super) fn poll_action(&self, cx: &mut Context<'_>, ahead_max: usize) -> Poll<ReadAction> {
        let mut state = lock(&self.0);
        register(&mut state, cx);
        state.ahead_limit = state.ahead_max.min(ahead_max);
        if state.closed {
            Poll::Ready(ReadAction::End)
        } else if std::mem::take(&mut state.must_shrink) {
            Poll::Ready(ReadAction::Shrink)
        } else if std::mem::take(&mut state.must_lapse) {
            Poll::Ready(ReadAction::Lapse)
        } else if let Some(charge) = state.grant.take() {
            state.awaits_grant = false;
            Poll::Ready(ReadAction::Reserve(charge))
        } else if state.may_read() {
            Poll::Ready(ReadAction::Read)
        } else if let Some(limit) = state.allowed_spill() {
            Poll::Ready(ReadAction::Spill(limit))
        } else {
            Poll::Pending
        }
    }

    /// Waits until the control is dropped.
    pub(crate) async fn closed(&self) {
        poll_fn(|cx| {
            let mut state = lock(&self.0);
            register(&mut state, cx);
            if state.closed {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
    }
}

fn register(state: &mut ReadState, cx: &Context<'_>) {
    match &mut state.waker {
        Some(waker) => waker.clone_from(cx.waker()),
        empty => *empty = Some(cx.waker().clone()),
    }
}

/// Wakes the reader, if it is waiting. Call this after releasing the lock, because a waker may run
/// scheduler code.
fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn lock(shared: &SharedReadState) -> MutexGuard<'_, ReadState> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pass(permit: &ReadPermit) -> Poll<ReadAction> {
        permit.poll_action(&mut Context::from_waker(Waker::noop()), usize::MAX)
    }

    #[test]
    fn a_reader_waits_for_the_driver_and_ends_with_its_connection() {
        let (control, permit) = permit(READ_AHEAD_BYTES);
        permit.read(READ_AHEAD_BYTES - 1, 0);
        assert!(matches!(pass(&permit), Poll::Ready(ReadAction::Read)));
        permit.read(1, 0);
        assert!(matches!(pass(&permit), Poll::Pending));
        control.handled(1);
        assert!(matches!(pass(&permit), Poll::Ready(ReadAction::Read)));
        permit.read(1, 0);
        drop(control);
        assert!(matches!(pass(&permit), Poll::Ready(ReadAction::End)));
    }
}
