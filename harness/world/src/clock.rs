//! The clocks of one host, relative to the true time of the simulation.
//!
//! The monotonic clock never goes backwards, whatever faults are injected. The wall clock may.

use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_io::{Mono, Now};

const MILLION: i64 = 1_000_000;
/// Maximum clock drift, in parts per million.
const DRIFT_PPM_MAX: i64 = 100_000;
/// Unix time at the start of a simulation: 2024-01-01.
pub const EPOCH_WALL_MS: i64 = 1_704_067_200_000;
/// Initial value of the monotonic clock. It is not 0, because a real monotonic clock has an
/// arbitrary origin too.
const EPOCH_MONO_NS: u64 = 1_000_000_000;
/// The error beyond which ntpd steps a clock.
const STEP_THRESHOLD_MS: i64 = 128;

/// A monotonic clock with drift, and a wall clock derived from it.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostClock {
    since_true_ns: u64,
    since_mono_ns: u64,
    drift_ppm: i64,
    wall_offset_ms: i64,
}

impl Default for HostClock {
    fn default() -> HostClock {
        HostClock {
            since_true_ns: 0,
            since_mono_ns: EPOCH_MONO_NS,
            drift_ppm: 0,
            wall_offset_ms: 0,
        }
    }
}

impl HostClock {
    pub(super) fn mono(&self, true_ns: u64) -> Mono {
        let passed = true_ns.saturating_sub(self.since_true_ns);
        if self.drift_ppm == 0 {
            return Mono(self.since_mono_ns + passed);
        }
        // Whole milliseconds and the rest are scaled separately, because their sum times the rate
        // could overflow, and a division of 128 bits is slow.
        let rate = (MILLION + self.drift_ppm) as u64;
        let scaled_ns = passed / NS_PER_MS * rate + passed % NS_PER_MS * rate / NS_PER_MS;
        Mono(self.since_mono_ns + scaled_ns)
    }

    pub(super) fn now(&self, true_ns: u64) -> Now {
        let mono = self.mono(true_ns);
        let passed_ms = (mono.0 - EPOCH_MONO_NS) / NS_PER_MS;
        Now {
            mono,
            wall_ms: EPOCH_WALL_MS + passed_ms as i64 + self.wall_offset_ms,
        }
    }

    /// The earliest true time at which the monotonic clock reads `at` or later.
    pub(super) fn true_ns(&self, at: Mono) -> u64 {
        let ahead = at.0.saturating_sub(self.since_mono_ns);
        if self.drift_ppm == 0 {
            return self.since_true_ns.saturating_add(ahead);
        }
        let rate = (MILLION + self.drift_ppm) as u128;
        let passed = (u128::from(ahead) * MILLION as u128).div_ceil(rate);
        self.since_true_ns
            .saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    /// Makes the clocks run `ppm` fast from `true_ns` on, or slow if `ppm` is negative.
    pub(super) fn set_drift(&mut self, true_ns: u64, ppm: i64) {
        assert!(
            ppm.abs() <= DRIFT_PPM_MAX,
            "a drift of {ppm} ppm exceeds the limit"
        );
        self.since_mono_ns = self.mono(true_ns).0;
        self.since_true_ns = true_ns;
        self.drift_ppm = ppm;
    }

    pub(super) fn has_drift(&self) -> bool {
        self.drift_ppm != 0
    }

    /// The jump that corrects the wall clock. It is 0 if the clock has only drifted slightly.
    pub(super) fn correction_ms(&self, true_ns: u64) -> i64 {
        let by_ms = HostClock::default().now(true_ns).wall_ms - self.now(true_ns).wall_ms;
        if self.wall_offset_ms != 0 || by_ms.abs() > STEP_THRESHOLD_MS {
            by_ms
        } else {
            0
        }
    }

    pub(super) fn jump_wall(&mut self, by_ms: i64) {
        self.wall_offset_ms = self.wall_offset_ms.saturating_add(by_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_fires_as_soon_as_the_clock_reaches_its_deadline() {
        for ppm in [-50_000, -37, 0, 1, 499, 100_000] {
            let mut clock = HostClock::default();
            clock.set_drift(12_345, ppm);
            for ahead in [0, 1, 17, 999_999_999, 86_400_000_000_000] {
                let at = Mono(clock.mono(12_345).0 + ahead);
                let fires = clock.true_ns(at);
                assert!(clock.mono(fires) >= at, "{ppm} {ahead}");
                assert!(
                    fires == 12_345 || clock.mono(fires - 1) < at,
                    "{ppm} {ahead}"
                );
            }
        }
    }

    #[test]
    fn changed_drift_does_not_move_the_clock() {
        let mut clock = HostClock::default();
        clock.set_drift(0, 500);
        let before = clock.mono(1_000_000_000);
        clock.set_drift(1_000_000_000, -500);
        assert_eq!(clock.mono(1_000_000_000), before);
        assert_eq!(before.0, EPOCH_MONO_NS + 1_000_500_000);
    }

    #[test]
    fn jump_changes_only_the_wall_clock() {
        let mut clock = HostClock::default();
        let before = clock.now(5_000_000);
        clock.jump_wall(-3_600_000);
        let after = clock.now(5_000_000);
        assert_eq!(after.mono, before.mono);
        assert_eq!(after.wall_ms, before.wall_ms - 3_600_000);
        clock.jump_wall(7_200_000);
        assert_eq!(clock.now(5_000_000).wall_ms, before.wall_ms + 3_600_000);
    }
}
