//! The statistics of failure rates.

use std::fmt;

/// The probability with which a recommended sweep may miss the bug.
const MISS_PROBABILITY: f64 = 0.01;
const SIGNIFICANCE: f64 = 0.05;
/// The passing runs that the search adds to each rate, so that one lucky seed does not make a
/// candidate the best. Upper bounds get fewer, or a new candidate could not challenge a good one.
const PRIOR_RUNS_BELOW: f64 = 3.0;
const PRIOR_RUNS: f64 = 1.0;

/// The results of one scenario file with different seeds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rate {
    pub runs: u32,
    /// The runs with the failure that is being amplified.
    pub failures: u32,
    /// The runs with another violation.
    pub other_failures: u32,
    /// The unknown and vacuous runs.
    pub inconclusive: u32,
}

impl Rate {
    pub fn mean(self) -> f64 {
        f64::from(self.failures) / f64::from(self.runs.max(1))
    }

    /// Returns the end of the Wilson score interval that is `z` standard deviations above the
    /// estimate, or below it if `z` is negative.
    pub(super) fn bound(self, z: f64) -> f64 {
        let prior = if z < 0.0 {
            PRIOR_RUNS_BELOW
        } else {
            PRIOR_RUNS
        };
        let runs = f64::from(self.runs) + prior;
        let failures = f64::from(self.failures);
        let spread = (failures * (runs - failures) / runs + z * z / 4.0).sqrt();
        (failures + z * z / 2.0 + z * spread) / (runs + z * z)
    }

    /// Returns the number of further seeds of which one fails with 99% confidence, unless no run
    /// has failed.
    ///
    /// The true rate may be lower than the measured one, so this is an exact prediction bound: if
    /// all these seeds pass, the chance that the failures have all fallen among the measured runs
    /// is at most 1%, whatever the rate.
    pub fn seeds_to_catch(self) -> Option<u32> {
        if self.failures == 0 {
            return None;
        }
        let mut miss = 1.0;
        (1..).find(|seeds| {
            miss *= 1.0 - f64::from(self.failures) / f64::from(self.runs + seeds);
            miss <= MISS_PROBABILITY
        })
    }

    /// True if this rate is significantly higher, by Fisher's one-sided exact test.
    pub fn exceeds(self, other: Rate) -> bool {
        let failures = self.failures + other.failures;
        let as_extreme: f64 = (self.failures..=failures.min(self.runs))
            .map(|own| choose(self.runs, own) * choose(other.runs, failures - own))
            .sum();
        as_extreme / choose(self.runs + other.runs, failures) < SIGNIFICANCE
    }
}

/// The binomial coefficient.
fn choose(n: u32, k: u32) -> f64 {
    (0..k)
        .map(|i| f64::from(n - i) / f64::from(k - i))
        .product()
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.failures, self.runs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(failures: u32, runs: u32) -> Rate {
        Rate {
            runs,
            failures,
            ..Rate::default()
        }
    }

    #[test]
    fn recommended_sweep_misses_at_most_one_percent_whatever_the_true_rate() {
        for runs in [3, 20, 100] {
            for p in [0.01_f64, 0.05, 0.2, 0.5, 0.9] {
                let misses = (1..=runs).map(|failures| {
                    let seeds = rate(failures, runs).seeds_to_catch().unwrap();
                    let passes = runs - failures + seeds;
                    choose(runs, failures) * p.powi(failures as i32) * (1.0 - p).powi(passes as i32)
                });
                assert!(misses.sum::<f64>() <= 0.01, "{runs} runs at {p}");
            }
        }
        assert_eq!(rate(50, 100).seeds_to_catch(), Some(8));
        assert_eq!(rate(5, 10).seeds_to_catch(), Some(12));
        assert_eq!(rate(0, 100).seeds_to_catch(), None);
    }

    #[test]
    fn small_samples_show_no_difference() {
        // Fisher's tea tasting: p = 1/70 and p = 17/70.
        assert!(rate(4, 4).exceeds(rate(0, 4)));
        assert!(!rate(3, 4).exceeds(rate(1, 4)));
        assert!(!rate(9, 9).exceeds(rate(0, 0)));
        assert!(!rate(100, 100).exceeds(rate(100, 100)));
    }
}
