//! When TCP retransmits lost data, as on Linux (RFC 6298 and RFC 8985).
//!
//! `exec/ci/tcp/backoff.py` measures Linux, and a test compares simulated connections with its results.

use gamekeeper_io::simulated::Key;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};

/// The least retransmission timeout (RTO), in addition to a round trip (`TCP_RTO_MIN`).
pub const RTO_NS_MIN: u64 = 200 * NS_PER_MS;
/// `TCP_RTO_MAX`.
const RTO_NS_MAX: u64 = 120 * NS_PER_S;
/// The lowest value of the socket option `TCP_RTO_MAX_MS`.
const CAP_NS_MIN: u64 = NS_PER_S;
/// The most by which the kernel's coarse timers are late, in thousandths.
const SLACK_PERMILLE_MAX: u64 = 80;

/// The retransmission timeouts of one sender.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    round_trip_ns: u64,
    rto_ns_max: u64,
    slack_permille: u64,
}

impl Backoff {
    /// `key` decides how late the timers are, and thus which sender is first after a partition.
    pub fn new(round_trip_ns: u64, key: Key) -> Backoff {
        Backoff {
            round_trip_ns,
            rto_ns_max: RTO_NS_MAX,
            slack_permille: key.upto(SLACK_PERMILLE_MAX),
        }
    }

    /// About the longest wait for a retransmission after a partition of this length.
    pub fn wait_ns_max(partition_ns: u64) -> u64 {
        let wait_ns = (partition_ns + RTO_NS_MIN).min(RTO_NS_MAX);
        wait_ns + wait_ns * SLACK_PERMILLE_MAX / 1000
    }

    /// Limits each wait to two round trips, or to a second if that is longer. A server also adds the
    /// round trip's variation, which this model lacks.
    pub(super) fn capped(self) -> Backoff {
        Backoff {
            rto_ns_max: (2 * self.round_trip_ns).clamp(CAP_NS_MIN, RTO_NS_MAX),
            ..self
        }
    }

    /// The wait after this many lost retransmissions. The first is a tail loss probe, whose loss does
    /// not double the wait.
    pub fn wait_ns(self, retransmissions: u32) -> u64 {
        let factor = 2u64.saturating_pow(retransmissions.saturating_sub(1));
        let rto_ns = RTO_NS_MIN + self.round_trip_ns;
        let wait_ns = rto_ns.saturating_mul(factor).min(self.rto_ns_max);
        wait_ns + wait_ns * self.slack_permille / 1000
    }
}

/// The retransmission timer of a pipe. It schedules only the retransmission that succeeds.
#[derive(Clone, Copy, Debug)]
pub(super) struct RetransmissionTimer {
    backoff: Backoff,
    loss: Option<Loss>,
}

#[derive(Clone, Copy, Debug)]
struct Loss {
    since_ns: u64,
    /// The first retransmission after the path has recovered, if it has.
    due_ns: Option<u64>,
}

impl RetransmissionTimer {
    pub(super) fn new(backoff: Backoff) -> RetransmissionTimer {
        RetransmissionTimer {
            backoff,
            loss: None,
        }
    }

    /// Records that the path drops the sender's data. The back-off continues if earlier data still
    /// awaits its retransmission.
    pub(super) fn record_loss(&mut self, now_ns: u64) {
        let earlier = self
            .loss
            .filter(|loss| loss.due_ns.is_none_or(|due_ns| now_ns < due_ns));
        self.loss = Some(Loss {
            since_ns: earlier.map_or(now_ns, |loss| loss.since_ns),
            due_ns: None,
        });
    }

    /// Records that the path works, and returns for how long the sender does not use it yet.
    pub(super) fn resume(&mut self, now_ns: u64) -> u64 {
        let Some(loss) = &mut self.loss else { return 0 };
        let due_ns = loss.due_ns.get_or_insert_with(|| {
            let mut at_ns = loss.since_ns;
            let mut retransmissions = 0;
            while at_ns <= now_ns {
                at_ns += self.backoff.wait_ns(retransmissions);
                retransmissions += 1;
            }
            at_ns
        });
        due_ns.saturating_sub(now_ns)
    }

    /// The time of the last retransmission that was scheduled, unless the path has failed again.
    pub(super) fn due_ns(&self) -> Option<u64> {
        self.loss?.due_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cap_follows_a_long_round_trip() {
        let waits_ms = |round_trip_ms| {
            let backoff = Backoff {
                round_trip_ns: round_trip_ms * NS_PER_MS,
                rto_ns_max: RTO_NS_MAX,
                slack_permille: 0,
            };
            [0, 9].map(|lost| backoff.capped().wait_ns(lost) / NS_PER_MS)
        };
        assert_eq!(waits_ms(10), [210, 1_000]);
        assert_eq!(waits_ms(2_000), [2_200, 4_000]);
    }
}
