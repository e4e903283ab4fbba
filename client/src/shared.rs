//! The data that a driver shares with its session's handles: the session state, and the queue of
//! watch events for the application.
//!
//! This uses plain mutexes and wakes waiting tasks in FIFO order. Library channels may choose the
//! order at random, which would make simulator runs irreproducible.

use crate::limits::EVENTS_MAX;
use crate::session::{ReceivedEvent, State};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

#[derive(Debug)]
pub(crate) struct Shared {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    state: State,
    state_waiters: Vec<Waker>,
    events: VecDeque<ReceivedEvent>,
    events_wanted: bool,
    event_reader: Option<Waker>,
    event_writer: Option<Waker>,
}

impl Shared {
    pub(crate) fn new() -> Arc<Shared> {
        Arc::new(Shared {
            inner: Mutex::new(Inner {
                state: State::Connecting,
                state_waiters: Vec::new(),
                events: VecDeque::new(),
                events_wanted: true,
                event_reader: None,
                event_writer: None,
            }),
        })
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // The data is consistent after every statement, so it can be used after a panic.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn state(&self) -> State {
        self.lock().state
    }

    /// Publishes a state. A final state also ends the event stream.
    pub(crate) fn set_state(&self, state: State) {
        let mut inner = self.lock();
        inner.state = state;
        let mut wake = std::mem::take(&mut inner.state_waiters);
        if state.is_over() {
            wake.extend(inner.event_reader.take());
        }
        drop(inner);
        wake.into_iter().for_each(Waker::wake);
    }

    /// Waits until `wanted` is true for the state, or the state is final.
    pub(crate) async fn wait_state(&self, wanted: impl Fn(State) -> bool) -> State {
        poll_fn(|cx| {
            let mut inner = self.lock();
            if inner.state.is_over() || wanted(inner.state) {
                return Poll::Ready(inner.state);
            }
            if !inner.state_waiters.iter().any(|w| w.will_wake(cx.waker())) {
                inner.state_waiters.push(cx.waker().clone());
            }
            Poll::Pending
        })
        .await
    }

    /// True if the event queue has capacity. Otherwise the caller is woken once it does.
    pub(crate) fn has_capacity(&self, cx: &Context<'_>) -> bool {
        let mut inner = self.lock();
        let capacity = inner.events.len() < EVENTS_MAX;
        inner.event_writer = (!capacity).then(|| cx.waker().clone());
        capacity
    }

    /// Queues an event. The caller must first check [`Shared::has_capacity`].
    pub(crate) fn push_event(&self, event: ReceivedEvent) {
        let mut inner = self.lock();
        if !inner.events_wanted {
            return;
        }
        assert!(inner.events.len() < EVENTS_MAX, "the event queue is full");
        inner.events.push_back(event);
        let wake = inner.event_reader.take();
        drop(inner);
        wake.into_iter().for_each(Waker::wake);
    }
}

/// The watch events of one session, in the order in which the server sent them.
///
/// Consume the events or drop this stream: once [`EVENTS_MAX`] events are queued, the session stops
/// reading from its connection.
#[derive(Debug)]
pub struct Events {
    pub(crate) shared: Arc<Shared>,
}

impl Events {
    /// Returns the next event, or `None` once the session has ended and the queue is empty.
    pub async fn next(&mut self) -> Option<ReceivedEvent> {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// Polls for the next event.
    pub fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Option<ReceivedEvent>> {
        let mut inner = self.shared.lock();
        if let Some(event) = inner.events.pop_front() {
            let wake = inner.event_writer.take();
            drop(inner);
            wake.into_iter().for_each(Waker::wake);
            return Poll::Ready(Some(event));
        }
        if inner.state.is_over() {
            return Poll::Ready(None);
        }
        inner.event_reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl Drop for Events {
    /// Discards all queued and future events.
    fn drop(&mut self) {
        let mut inner = self.shared.lock();
        inner.events_wanted = false;
        inner.events.clear();
        let wake = inner.event_writer.take();
        drop(inner);
        wake.into_iter().for_each(Waker::wake);
    }
}
