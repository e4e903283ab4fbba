//! One direction of a connection: data with arrival times, and a flow-control window.
//!
//! A pipe never drops, duplicates or reorders data, and arrival times never decrease. At most
//! `window` bytes are unread or in flight. A severed pipe still delivers the prefix that it has
//! kept, and discards everything written later.
//!
//! A pipe with a bandwidth delivers its data in segments, each no sooner after the previous one than
//! its transmission takes.

use super::backoff::{Backoff, RetransmissionTimer};
use super::timers::{NEVER, Timers, Waiter};
use gamekeeper_io::simulated::Key;
use std::collections::VecDeque;
use std::num::NonZeroU64;
use tokio::io::ReadBuf;

/// A segment holds at most the data that a pipe transmits in this fraction of a second, so that a long
/// write does not look like silence.
const SEGMENTS_PER_S: u64 = 50;

fn transmission_ns(bytes: usize, bytes_per_s: Option<NonZeroU64>) -> u64 {
    bytes_per_s.map_or(0, |rate| bytes as u64 * 1_000_000_000 / rate)
}

/// Data that arrives together. `due_ns` is [`NEVER`] while the route is blocked.
#[derive(Clone, Copy, Debug)]
struct Delivery {
    due_ns: u64,
    len: usize,
    fin: bool,
}

/// The result of reading from a pipe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ReadResult {
    /// This many bytes were read.
    Bytes(usize),
    /// The end of the stream.
    End,
    /// Nothing has arrived yet; the next data arrives at this time, which may be [`NEVER`].
    Nothing(u64),
}

pub(super) struct Pipe {
    bytes: VecDeque<u8>,
    deliveries: VecDeque<Delivery>,
    /// Bytes that count against the window: in flight, unread, or read but not yet acknowledged.
    taken: usize,
    /// Bytes that have been read but not acknowledged, because the return route is blocked.
    unacked: usize,
    window: usize,
    /// The bandwidth, if it is limited.
    pub(super) bytes_per_s: Option<NonZeroU64>,
    last_due_ns: u64,
    pub(super) retransmission: RetransmissionTimer,
    /// The key prefix for this pipe's random numbers.
    pub(super) key: Key,
    pub(super) chunks: u64,
    /// The writer has closed the pipe.
    shut: bool,
    /// Data written from now on is lost.
    severed: bool,
    /// The writer has reset the connection, and retransmits nothing.
    is_abandoned: bool,
    ended: bool,
    pub(super) reader: Waiter,
    pub(super) writer: Waiter,
}

impl Pipe {
    pub(super) fn new(key: Key, window: usize, backoff: Backoff) -> Pipe {
        assert!(window > 0, "the window must be at least one byte");
        Pipe {
            bytes: VecDeque::new(),
            deliveries: VecDeque::new(),
            taken: 0,
            unacked: 0,
            window,
            bytes_per_s: None,
            last_due_ns: 0,
            retransmission: RetransmissionTimer::new(backoff),
            key,
            chunks: 0,
            shut: false,
            severed: false,
            is_abandoned: false,
            ended: false,
            reader: Waiter::default(),
            writer: Waiter::default(),
        }
    }

    /// The free capacity of the window, in bytes.
    pub(super) fn free_capacity(&self) -> usize {
        self.window.saturating_sub(self.taken)
    }

    /// True if data is unread or in flight.
    pub(super) fn holds_bytes(&self) -> bool {
        !self.bytes.is_empty()
    }

    /// True if the other side has not acknowledged everything.
    pub(super) fn awaits_ack(&self) -> bool {
        self.taken > 0
    }

    /// True if data or the end of the stream waits for a blocked route.
    pub(super) fn is_held(&self) -> bool {
        self.deliveries
            .back()
            .is_some_and(|delivery| delivery.due_ns == NEVER)
    }

    /// When the data that a healed partition has dropped is retransmitted, unless that has happened.
    pub(super) fn pending_retransmission_ns(&self, now_ns: u64) -> Option<u64> {
        let due_ns = self.retransmission.due_ns()?;
        (now_ns < due_ns && due_ns <= self.deliveries.back()?.due_ns).then_some(due_ns)
    }

    pub(super) fn is_shut(&self) -> bool {
        self.shut
    }

    pub(super) fn is_severed(&self) -> bool {
        self.severed
    }

    /// When the last data arrives, if the route is not blocked.
    pub(super) fn last_due_ns(&self) -> u64 {
        self.last_due_ns
    }

    /// Sends data, which arrives after `latency_ns`. With `None`, the data is held until the route
    /// is unblocked. Returns the arrival time of the first bytes.
    pub(super) fn push(&mut self, data: &[u8], now_ns: u64, latency_ns: Option<u64>) -> u64 {
        assert!(
            data.len() <= self.free_capacity(),
            "the data exceeds the free window"
        );
        self.taken += data.len();
        self.chunks += 1;
        if self.severed {
            return NEVER;
        }
        self.bytes.extend(data);
        let Some(rate) = self.bytes_per_s else {
            return self.add_delivery(now_ns, latency_ns, data.len(), false);
        };
        let mut first_ns = NEVER;
        for segment in data.chunks(rate.get().div_ceil(SEGMENTS_PER_S) as usize) {
            first_ns = first_ns.min(self.add_delivery(now_ns, latency_ns, segment.len(), false));
        }
        first_ns
    }

    /// Discards written data, which still counts against the window.
    pub(super) fn discard(&mut self, len: usize) {
        self.taken += len;
        self.chunks += 1;
    }

    pub(super) fn shut(&mut self, now_ns: u64, latency_ns: Option<u64>) -> u64 {
        let was_shut = std::mem::replace(&mut self.shut, true);
        if was_shut || self.severed {
            return NEVER;
        }
        self.add_delivery(now_ns, latency_ns, 0, true)
    }

    fn add_delivery(&mut self, now_ns: u64, latency_ns: Option<u64>, len: usize, fin: bool) -> u64 {
        // Data behind held data is held as well.
        let due_ns = match latency_ns {
            Some(latency_ns) if !self.is_held() => {
                self.last_due_ns = self.last_due_ns.max(now_ns + latency_ns);
                self.last_due_ns += transmission_ns(len, self.bytes_per_s);
                self.last_due_ns
            }
            Some(_) | None => NEVER,
        };
        self.deliveries.push_back(Delivery { due_ns, len, fin });
        due_ns
    }

    /// Reads everything that has arrived and fits.
    pub(super) fn take(&mut self, now_ns: u64, into: &mut ReadBuf<'_>) -> ReadResult {
        if self.ended {
            return ReadResult::End;
        }
        let mut count = 0;
        while let Some(delivery) = self.deliveries.front_mut() {
            if delivery.due_ns > now_ns || (delivery.fin && count > 0) {
                break;
            }
            if delivery.fin {
                self.ended = true;
                return ReadResult::End;
            }
            let fits = delivery.len.min(into.remaining() - count);
            count += fits;
            delivery.len -= fits;
            if delivery.len > 0 {
                break;
            }
            self.deliveries.pop_front();
        }
        if count == 0 {
            return ReadResult::Nothing(self.next_due_ns());
        }
        let (head, tail) = self.bytes.as_slices();
        let from_head = head.len().min(count);
        into.put_slice(&head[..from_head]);
        into.put_slice(&tail[..count - from_head]);
        self.bytes.drain(..count);
        ReadResult::Bytes(count)
    }

    pub(super) fn next_due_ns(&self) -> u64 {
        self.deliveries
            .front()
            .map_or(NEVER, |delivery| delivery.due_ns)
    }

    /// Acknowledges bytes that were read, which frees window capacity after `latency_ns`, or when
    /// the return route is unblocked. A waiting writer is woken only when half the window is free,
    /// like TCP's silly window avoidance.
    pub(super) fn acknowledge(
        &mut self,
        timers: &Timers,
        now_ns: u64,
        len: usize,
        latency_ns: Option<u64>,
    ) {
        self.unacked += len;
        if let Some(latency_ns) = latency_ns {
            self.taken -= std::mem::take(&mut self.unacked);
            if self.taken <= self.window / 2 {
                self.writer.wake_at(timers, now_ns, now_ns + latency_ns);
            }
        }
    }

    /// Holds the data in flight because the route is blocked.
    pub(super) fn hold(&mut self, now_ns: u64) {
        for delivery in self.deliveries.iter_mut().rev() {
            if delivery.due_ns <= now_ns {
                break;
            }
            delivery.due_ns = NEVER;
        }
        if self.is_abandoned {
            self.drop_after(now_ns);
        }
    }

    /// Drops the data that has not left its writer, whose reset would arrive at `reset_ns`. Returns
    /// the time by which the rest has arrived.
    pub(super) fn abandon(&mut self, now_ns: u64, reset_ns: Option<u64>) -> u64 {
        let last_due_ns = match reset_ns {
            None => now_ns,
            Some(_) if self.pending_retransmission_ns(now_ns).is_some() => now_ns,
            Some(reset_ns) if self.bytes_per_s.is_some() => reset_ns,
            Some(_) => self.last_due_ns.max(now_ns),
        };
        self.is_abandoned = true;
        self.drop_after(last_due_ns);
        last_due_ns
    }

    fn drop_after(&mut self, at_ns: u64) {
        self.severed = true;
        self.bytes.truncate(self.arrived(at_ns));
        self.deliveries.retain(|delivery| delivery.due_ns <= at_ns);
    }

    /// Releases held data after the route is unblocked. Chunks leave with the next retransmission if
    /// they were lost, and arrive in order, each after the latency that `latency_ns` returns for it.
    pub(super) fn release(
        &mut self,
        timers: &Timers,
        now_ns: u64,
        mut latency_ns: impl FnMut(u64) -> u64,
    ) {
        // Preserve the order: a released chunk must not arrive before an earlier chunk, including
        // one that was never held.
        let mut last_ns = now_ns;
        for (nth, delivery) in self.deliveries.iter_mut().enumerate() {
            if delivery.due_ns == NEVER {
                let sent_ns = now_ns + self.retransmission.resume(now_ns);
                delivery.due_ns = last_ns.max(sent_ns + latency_ns(nth as u64));
                delivery.due_ns += transmission_ns(delivery.len, self.bytes_per_s);
            }
            last_ns = last_ns.max(delivery.due_ns);
        }
        self.last_due_ns = last_ns;
        self.reader.wake_at(timers, now_ns, self.next_due_ns());
    }

    /// Keeps the first `keep` unread bytes and drops the rest.
    pub(super) fn sever(&mut self, keep: usize) {
        self.severed = true;
        let mut left = keep.min(self.bytes.len());
        self.bytes.truncate(left);
        self.deliveries.retain_mut(|delivery| {
            delivery.len = delivery.len.min(left);
            left -= delivery.len;
            delivery.len > 0
        });
    }

    /// The number of unread bytes that have arrived.
    pub(super) fn arrived(&self, now_ns: u64) -> usize {
        self.deliveries
            .iter()
            .take_while(|delivery| delivery.due_ns <= now_ns)
            .map(|delivery| delivery.len)
            .sum()
    }

    pub(super) fn unread(&self) -> usize {
        self.bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pipe(window: usize) -> Pipe {
        let key = Key::new(1, "test");
        Pipe::new(key, window, Backoff::new(0, key))
    }

    fn take(pipe: &mut Pipe, now_ns: u64) -> (ReadResult, Vec<u8>) {
        let mut buffer = [0; 64];
        let mut into = ReadBuf::new(&mut buffer);
        let found = pipe.take(now_ns, &mut into);
        (found, into.filled().to_vec())
    }

    #[test]
    fn chunks_arrive_in_order_even_when_a_later_one_is_faster() {
        let mut pipe = pipe(100);
        assert_eq!(pipe.push(b"slow", 0, Some(50)), 50);
        assert_eq!(pipe.push(b"fast", 1, Some(5)), 50);
        pipe.shut(2, Some(1));
        assert_eq!(take(&mut pipe, 49).0, ReadResult::Nothing(50));
        assert_eq!(
            take(&mut pipe, 50),
            (ReadResult::Bytes(8), b"slowfast".to_vec())
        );
        assert_eq!(take(&mut pipe, 50).0, ReadResult::End);
        assert_eq!(take(&mut pipe, 50).0, ReadResult::End);
    }

    #[test]
    fn bandwidth_spreads_a_write_and_delays_the_next() {
        const MS: u64 = 1_000_000;
        let mut pipe = pipe(1_000);
        pipe.bytes_per_s = NonZeroU64::new(1_000);
        assert_eq!(pipe.push(&[0; 100], 0, Some(5 * MS)), 25 * MS);
        assert_eq!(pipe.push(b"ping", MS, Some(5 * MS)), 109 * MS);
        assert_eq!(pipe.arrived(65 * MS), 60);
        assert_eq!(pipe.push(b"ping", 200 * MS, Some(5 * MS)), 209 * MS);
    }

    #[test]
    fn held_data_blocks_what_follows() {
        let mut pipe = pipe(100);
        pipe.push(b"a", 0, Some(10));
        pipe.push(b"b", 0, Some(30));
        pipe.hold(20);
        assert_eq!(pipe.push(b"c", 21, Some(1)), NEVER);
        assert_eq!(take(&mut pipe, 1000), (ReadResult::Bytes(1), b"a".to_vec()));
        assert_eq!(take(&mut pipe, 1000).0, ReadResult::Nothing(NEVER));
    }

    #[test]
    fn severed_pipe_delivers_a_prefix() {
        let mut pipe = pipe(10);
        pipe.push(b"abcd", 0, Some(1));
        pipe.push(b"efgh", 0, Some(2));
        pipe.sever(5);
        assert_eq!(pipe.push(b"x", 3, Some(1)), NEVER);
        assert_eq!(
            take(&mut pipe, 9),
            (ReadResult::Bytes(5), b"abcde".to_vec())
        );
        assert_eq!(take(&mut pipe, 9).0, ReadResult::Nothing(NEVER));
        assert_eq!(pipe.free_capacity(), 1);
    }

    #[test]
    fn a_reset_drops_what_has_not_left_and_what_a_partition_then_loses() {
        let abandoned = || {
            let mut pipe = pipe(100);
            pipe.push(b"arrived", 0, Some(10));
            pipe.push(b" in flight", 15, Some(10));
            assert_eq!(pipe.abandon(20, Some(30)), 25);
            pipe
        };
        assert_eq!(take(&mut abandoned(), 25).1, b"arrived in flight");
        let mut partitioned = abandoned();
        partitioned.hold(21);
        assert_eq!(partitioned.unread(), b"arrived".len());

        const MS: u64 = 1_000_000;
        let mut thin = pipe(1_000);
        thin.bytes_per_s = NonZeroU64::new(1_000);
        thin.push(&[0; 500], 0, Some(0));
        thin.abandon(100 * MS, Some(100 * MS));
        assert_eq!(thin.unread(), 100);
    }

    #[test]
    fn unread_data_uses_the_window() {
        let mut pipe = pipe(6);
        pipe.push(b"abcd", 0, Some(1));
        assert_eq!(pipe.free_capacity(), 2);
        assert_eq!(take(&mut pipe, 1).0, ReadResult::Bytes(4));
        assert_eq!(
            pipe.free_capacity(),
            2,
            "the window is freed only by an acknowledgement"
        );
    }
}
