//! Counts and latencies for `stat`, `cons` and `mntr`.
//!
//! In ZooKeeper: `ServerStats` and the statistics of `ServerCnxn`.

use super::namespaces::Namespaces;
use crate::base::{Mono, Now, Zxid};
use crate::proto::OpCode;
use hdrhistogram::Histogram;
use std::collections::BTreeMap;
use std::fmt;

/// Length of one window of the quantile histograms, in ms.
const RECENT_MS: u64 = 60_000;

/// Latency statistics: totals since the start, and histograms for recent quantiles.
#[derive(Clone)]
pub struct Durations {
    /// The totals since the server started.
    pub all: Latency,
    /// Latencies in µs, for the most recent minute that had samples and the one before.
    recent: [Histogram<u64>; 2],
    minute_began: Mono,
}

impl fmt::Debug for Durations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all.fmt(f)
    }
}

impl Default for Durations {
    fn default() -> Durations {
        let empty = Histogram::new(2).expect("two significant digits are a valid precision");
        Durations {
            all: Latency::default(),
            recent: [empty.clone(), empty],
            minute_began: Mono::default(),
        }
    }
}

impl Durations {
    pub fn add(&mut self, since: Mono, now: Mono) {
        if now.ms_since(self.minute_began) >= RECENT_MS {
            self.minute_began = now;
            self.recent.swap(0, 1);
            self.recent[0].clear();
        }
        let ns = now.0.saturating_sub(since.0);
        self.all.add(ns);
        let recorded = self.recent[0].record(ns / 1000);
        recorded.expect("the histogram grows with its values");
    }

    /// The quantile `part` of the recent latencies in ms, accurate to 1%; 0 if there are none.
    pub fn quantile_ms(&self, part: f64) -> f64 {
        let [mut recent, before] = self.recent.clone();
        recent
            .add(before)
            .expect("the histogram grows with its values");
        recent.value_at_quantile(part) as f64 / 1e3
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latency {
    pub count: u64,
    pub total_ns: u64,
    /// 0 before the first request.
    pub min_ns: u64,
    pub max_ns: u64,
}

impl Latency {
    fn add(&mut self, ns: u64) {
        self.min_ns = if self.count == 0 {
            ns
        } else {
            self.min_ns.min(ns)
        };
        self.max_ns = self.max_ns.max(ns);
        self.total_ns = self.total_ns.saturating_add(ns);
        self.count += 1;
    }
}

/// Counts of one connection, or of the whole server.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Traffic {
    pub received: u64,
    pub sent: u64,
    pub latency: Latency,
}

/// Counts of all connections since the start.
#[derive(Debug, Default)]
pub struct ServerTraffic {
    pub all: Traffic,
    /// Excludes the length prefixes of frames.
    pub bytes_received: u64,
    pub connect_requests: u64,
    /// The connect requests that were for an existing session.
    pub reconnects: u64,
    /// Authentication attempts that failed or looked like guesses.
    pub auth_failures: u64,
    /// Authentication attempts that were delayed or rejected unchecked.
    pub auth_throttled: u64,
    /// Connections that were closed by the client or failed.
    pub dropped: u64,
    /// Requests that needed no transaction.
    pub reads: Durations,
    pub updates: Durations,
    /// Completed requests by type. Unknown types are not counted.
    pub ops: BTreeMap<OpCode, u64>,
    pub slow_requests: u64,
    pub namespaces: Namespaces,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LastResponse {
    /// The type as on the wire.
    pub op: i32,
    pub xid: i32,
    pub zxid: Zxid,
    pub at: Mono,
    pub latency_ns: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ConnTraffic {
    /// When the connection was opened, in Unix ms.
    pub opened_ms: i64,
    pub all: Traffic,
    pub last: Option<LastResponse>,
}

impl ConnTraffic {
    pub fn new(now: Now) -> ConnTraffic {
        ConnTraffic {
            opened_ms: now.wall_ms,
            all: Traffic::default(),
            last: None,
        }
    }

    /// Counts a completed request, both for this connection and in the totals of `server`.
    pub fn completed(&mut self, last: LastResponse, was_write: bool, server: &mut ServerTraffic) {
        self.all.latency.add(last.latency_ns);
        server.all.latency.add(last.latency_ns);
        let received_at = Mono(last.at.0 - last.latency_ns);
        if was_write {
            server.updates.add(received_at, last.at)
        } else {
            server.reads.add(received_at, last.at)
        }
        if let Some(op) = OpCode::from_wire(last.op) {
            *server.ops.entry(op).or_default() += 1;
        }
        self.last = Some(last);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_match_the_recorded_durations() {
        let mut durations = Durations::default();
        assert_eq!(durations.quantile_ms(0.5), 0.0);
        for ms in 1..=100 {
            durations.add(Mono(7), Mono(7).plus_ms(ms));
        }
        assert_eq!(
            (durations.all.count, durations.all.max_ns),
            (100, 100_000_000)
        );
        for (part, ms) in [(0.0, 1.0), (0.5, 50.0), (0.99, 99.0), (1.0, 100.0)] {
            let found = durations.quantile_ms(part);
            assert!((found - ms).abs() <= ms / 100.0, "{part}: {found}");
        }
        for minute in 1..=2 {
            let now = Mono(0).plus_ms(minute * RECENT_MS);
            durations.add(now, now);
        }
        assert_eq!(durations.quantile_ms(1.0), 0.0, "old samples are discarded");
        durations.add(Mono(0), Mono(u64::MAX));
    }
}
