//! The schedule of an open loop, in which requests are due at a fixed rate regardless of the replies.

use std::num::NonZeroU32;
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

/// The times at which one client's requests are due. Each arrives once it has passed.
pub type DueTimes = UnboundedReceiver<Instant>;

#[derive(Clone, Copy)]
pub struct Schedule {
    /// Requests per second, over all clients.
    pub rate: NonZeroU32,
    pub duration: Duration,
    pub clients: usize,
}

impl Schedule {
    /// Returns the time in which this many requests become due.
    pub fn time_for(&self, requests: u64) -> Duration {
        Duration::from_secs(requests) / self.rate.get()
    }

    /// Starts a thread that assigns the requests to the clients, round-robin.
    ///
    /// Tokio's timers round up to milliseconds, which would exceed the latency of a read. A
    /// sleeping thread is typically late by only 0.1 ms.
    pub fn spawn(self, start: Instant) -> Vec<DueTimes> {
        let (senders, receivers): (Vec<_>, Vec<_>) =
            (0..self.clients).map(|_| unbounded_channel()).unzip();
        thread::spawn(move || {
            let offsets = (1..)
                .map(|requests| self.time_for(requests))
                .take_while(|offset| *offset <= self.duration);
            for (offset, client) in offsets.zip(senders.iter().cycle()) {
                let due = start + offset;
                thread::sleep(due.saturating_duration_since(Instant::now()));
                if client.send(due).is_err() {
                    // The client has failed, which ends the run.
                    return;
                }
            }
        });
        receivers
    }
}
