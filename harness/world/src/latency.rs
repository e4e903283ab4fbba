//! Latency distributions.

use gamekeeper_io::simulated::Key;

/// A distribution of latencies: `base`, plus up to `spread`, plus up to `tail` in some cases. All
/// parts are uniformly distributed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LatencyModel {
    pub base_ns: u64,
    pub spread_ns: u64,
    /// The probability that the tail is added, in thousandths.
    pub tail_permille: u64,
    pub tail_ns: u64,
}

impl LatencyModel {
    /// `base` to `base + spread` microseconds, without a tail.
    pub const fn us(base: u64, spread: u64) -> LatencyModel {
        LatencyModel {
            base_ns: base * 1000,
            spread_ns: spread * 1000,
            tail_permille: 0,
            tail_ns: 0,
        }
    }

    pub(super) fn sample(&self, key: Key) -> u64 {
        let tail = if key.and(1).chance(self.tail_permille) {
            key.and(2).upto(self.tail_ns)
        } else {
            0
        };
        self.base_ns + key.upto(self.spread_ns) + tail
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_stays_within_its_bounds() {
        let latency = LatencyModel {
            base_ns: 10,
            spread_ns: 3,
            tail_permille: 100,
            tail_ns: 1000,
        };
        let generated: Vec<u64> = (0..5000)
            .map(|n| latency.sample(Key::new(1, "test").and(n)))
            .collect();
        assert_eq!(generated.iter().min(), Some(&10));
        assert!(*generated.iter().max().unwrap() <= 1013);
        let tails = generated.iter().filter(|ns| **ns > 13).count();
        assert!((300..700).contains(&tails), "{tails}");
    }
}
