//! Every byte of a client between its socket and the state machine. This module performs no I/O.
//!
//! ```text
//!  socket ─┬──────────────┬─► ReadBuffer ─────────► FrameQueue ─────► state machine
//!          └─► Spill ─────┘   the incomplete frame  complete frames
//! ```
//!
//! The reader task fills [`Inbound::space`], and the driver empties [`Inbound::next_input`].
//! **[`Inbound::mode`] decides whether the socket is read.**

mod arrivals;
mod frame_queue;
mod read_buffer;
mod spill;

pub(super) use arrivals::Arrival;
pub(super) use frame_queue::Intake;

use super::policy::{self, FrameSize, InputPace, SpillLimit, Thresholds};
use crate::wire::ReadEnd;
use arrivals::Arrivals;
use frame_queue::FrameQueue;
use gamekeeper_core::base::memory::{Account, Use};
use gamekeeper_core::base::{ConnId, Inconsistency, Mono};
use gamekeeper_core::server::Input;
use read_buffer::ReadBuffer;
use spill::Spill;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

/// What the reader does with the socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    Read,
    /// The bytes are only stored, so that pings keep arriving.
    Spill,
    /// The socket is not read, so pings go unnoticed.
    Stop,
    Ended,
}

/// Whether the reader has changed something that the driver must settle.
#[derive(Clone, Copy, PartialEq, Eq)]
enum News {
    None,
    Unannounced,
    /// An event is on its way to the driver, and covers later changes too.
    Announced,
}

/// A reader that waits for the socket or for the driver.
struct Parked {
    waker: Waker,
    /// The mode in which it waits, or `None` if its buffer has been resized since.
    mode: Option<Mode>,
}

pub(crate) struct Inbound {
    account: Account,
    limits: Arc<Thresholds>,
    spill: Spill,
    buffer: ReadBuffer,
    frames: FrameQueue,
    /// Why no further frame will follow `frames`.
    end: Option<ReadEnd>,
    /// [`policy::read_ahead_limit`], as of the reader's last attempt.
    read_ahead_bytes: usize,
    pace: InputPace,
    arrivals: Arrivals,
    news: News,
    reader: Option<Parked>,
}

/// The driver owns an [`Inbound`]. Its reader has only a weak reference, so closing a connection frees
/// its input immediately.
pub(super) fn lock(inbound: &Mutex<Inbound>) -> MutexGuard<'_, Inbound> {
    inbound.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Inbound {
    pub(super) fn new(account: Account, limits: Arc<Thresholds>) -> Inbound {
        Inbound {
            spill: Spill::new(account.clone(), limits.clone()),
            buffer: ReadBuffer::new(account.clone(), limits.clone()),
            frames: FrameQueue::new(&account),
            end: None,
            read_ahead_bytes: limits.small_bytes,
            pace: InputPace::default(),
            arrivals: Arrivals::default(),
            news: News::None,
            reader: None,
            account,
            limits,
        }
    }

    /// Reading is held up for one of two reasons:
    ///
    /// * Enough complete frames wait, for the client's turn or for a reason in `Client::intake`.
    /// * The next frame waits for memory; see [`policy::grant_frame`].
    ///
    /// The reader then spills, if `Client::spill_limit` allows it and [`policy::may_spill`] finds room.
    pub(super) fn mode(&self) -> Mode {
        let is_held_up =
            self.frames.bytes() >= self.read_ahead_bytes || self.buffer.awaited().is_some();
        if self.end.is_some() {
            Mode::Ended
        } else if !is_held_up {
            Mode::Read
        } else if self.spill.is_open() {
            Mode::Spill
        } else {
            Mode::Stop
        }
    }

    pub(super) fn check_invariants(&self) -> Result<(), Inconsistency> {
        self.spill.check_invariants()?;
        self.buffer.check_invariants()?;
        self.frames.check_invariants()
    }
}

/// The reader's side. It passes a `clock`, because most calls do not need the time.
impl Inbound {
    /// Returns the buffer into whose spare capacity the socket must be read, or `None` if it must not be
    /// read. Spilled bytes are older than those in the socket, so this first turns them into frames.
    pub(super) fn space(&mut self, clock: &impl Fn() -> Mono) -> Option<&mut Vec<u8>> {
        loop {
            self.buffer.reallocate();
            let has_room = self.account.has_ample_room(Use::ReadAhead);
            self.read_ahead_bytes =
                policy::read_ahead_limit(self.buffer.is_reserved(), has_room, &self.limits);
            match self.mode() {
                Mode::Read if self.buffer.is_full() => {
                    self.buffer.request_memory();
                    if self.buffer.awaited().is_some() {
                        self.arrivals.skip_waiting();
                        self.add_news();
                    }
                }
                Mode::Read => match self.spill.read(self.buffer.space()) {
                    Some(result) => self.record_buffered(result, clock),
                    None => return Some(self.buffer.space()),
                },
                Mode::Spill => {
                    if self.spill.grow() {
                        return self.spill.space();
                    }
                    self.arrivals.skip_waiting();
                }
                Mode::Stop | Mode::Ended => return None,
            }
        }
    }

    /// Records the result of a read into [`Inbound::space`]. The caller must have kept the lock.
    pub(super) fn received(&mut self, result: io::Result<usize>, clock: &impl Fn() -> Mono) {
        let has_bytes = matches!(result, Ok(1..));
        if has_bytes {
            self.arrivals.record_bytes();
        }
        if self.mode() == Mode::Read {
            self.record_buffered(result, clock);
        } else if !has_bytes {
            self.spill.finish(result);
        }
    }

    /// Records that a read has found the socket empty.
    pub(super) fn record_drained(&mut self) {
        self.arrivals.record_drained();
    }

    fn record_buffered(&mut self, result: io::Result<usize>, clock: &impl Fn() -> Mono) {
        match result {
            Ok(0) => return self.finish(ReadEnd::Eof),
            Err(error) => return self.finish(error.into()),
            Ok(_) => {}
        }
        if let Some(frames) = self.buffer.take_frames() {
            self.frames.push(frames, clock());
            self.pace = InputPace::default();
            self.arrivals.record_frames();
            self.add_news();
        }
        if let Some(error) = self.buffer.error() {
            self.finish(error.into());
        }
    }

    /// Ends the stream, and frees everything but its complete frames.
    pub(super) fn finish(&mut self, end: ReadEnd) {
        self.end = Some(end);
        self.spill.clear();
        self.buffer.clear();
        self.add_news();
    }

    /// Records that the reader waits. It is woken when it has more to do, and when `self` is dropped.
    pub(super) fn park(&mut self, waker: &Waker, clock: &impl Fn() -> Mono) {
        self.reader = Some(Parked {
            waker: waker.clone(),
            mode: Some(self.mode()),
        });
        if self.arrivals.record_pause(clock) {
            self.add_news();
        }
    }

    fn add_news(&mut self) {
        if self.news == News::None {
            self.news = News::Unannounced;
        }
    }

    /// Returns true if the reader must send an event to the driver.
    pub(super) fn announce(&mut self) -> bool {
        let must_announce = self.news == News::Unannounced;
        if must_announce {
            self.news = News::Announced;
        }
        must_announce
    }
}

/// The driver's side. Every change is charged immediately.
impl Inbound {
    /// True until the driver has received the reader's event.
    pub(super) fn is_announced(&self) -> bool {
        self.news == News::Announced
    }

    pub(super) fn acknowledge(&mut self) {
        self.news = News::None;
    }

    /// True if the reader waits although it has something else to do.
    pub(super) fn must_wake_reader(&self) -> bool {
        let mode = self.mode();
        let is_outdated = |parked| parked != mode && mode != Mode::Stop;
        self.reader
            .as_ref()
            .is_some_and(|reader| reader.mode.is_none_or(is_outdated))
    }

    pub(super) fn take_waker(&mut self) -> Option<Waker> {
        self.reader.take().map(|reader| reader.waker)
    }

    pub(super) fn frames(&self) -> &FrameQueue {
        &self.frames
    }

    pub(super) fn buffer(&self) -> &ReadBuffer {
        &self.buffer
    }

    pub(super) fn spill(&self) -> &Spill {
        &self.spill
    }

    /// Removes the next frame or ping that `intake` admits.
    pub(super) fn next_input(&mut self, conn: ConnId, intake: Intake) -> Option<Input> {
        let input = self.frames.pop(conn, intake)?;
        // A frame renews the session, which saves a step.
        if matches!(input, Input::ClientFrame { .. }) && self.arrival() == Some(Arrival::WithFrames)
        {
            self.clear_arrival();
        }
        Some(input)
    }

    /// The arrival that the state machine does not know of yet.
    pub(super) fn arrival(&self) -> Option<Arrival> {
        self.arrivals.unreported
    }

    pub(super) fn clear_arrival(&mut self) {
        self.arrivals.unreported = None;
    }

    /// True if the stream began with an invalid length, as a four-letter command does.
    pub(super) fn may_be_command(&self) -> bool {
        matches!(self.end, Some(ReadEnd::Wire(_))) && !self.buffer.has_seen_frame()
    }

    /// Returns why the stream has ended, if it has. Nothing is read afterwards.
    pub(super) fn take_end(&mut self) -> Option<ReadEnd> {
        self.end.replace(ReadEnd::ClosedLocally)
    }

    pub(super) fn set_spill_limit(&mut self, limit: Option<SpillLimit>) {
        self.spill.set_limit(limit);
    }

    pub(super) fn resume_spill(&mut self) {
        self.spill.resume();
    }

    /// Reserves the memory for which the next frame waits.
    pub(super) fn grant(&mut self, size: FrameSize) {
        self.buffer.reserve(size);
        self.pace.record_grant();
        self.record_new_buffer();
    }

    /// True if the server waits for the rest of a frame.
    pub(super) fn is_frame_arriving(&self) -> bool {
        self.buffer.partial_bytes() > 0 && self.mode() == Mode::Read
    }

    /// Counts a review, and returns true if the caller must [`lapse`](Inbound::lapse) the frame.
    pub(super) fn review(&mut self) -> bool {
        self.is_frame_arriving()
            && self
                .pace
                .review(self.buffer.partial_bytes(), self.buffer.is_inflated())
    }

    pub(super) fn is_late(&self) -> bool {
        self.pace.is_late()
    }

    /// Frees the unfilled part of the buffer, even if it is reserved.
    pub(super) fn lapse(&mut self) {
        self.buffer.lapse();
        self.record_new_buffer();
    }

    /// Frees the unfilled part of a buffer that may have grown.
    pub(super) fn shrink(&mut self) {
        if self.buffer.shrink() {
            self.record_new_buffer();
        }
    }

    /// The reader must reallocate the buffer, and its limit on read-ahead may have changed.
    fn record_new_buffer(&mut self) {
        if let Some(reader) = &mut self.reader {
            reader.mode = None;
        }
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        if let Some(waker) = self.take_waker() {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests;
