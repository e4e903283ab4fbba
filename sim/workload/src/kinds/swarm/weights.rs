//! Random distributions that are themselves sampled for each run.

use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// A weighted choice. Each option appears as often as its weight.
pub(super) struct Weights<T>(Vec<T>);

impl<T: Copy> Weights<T> {
    /// Omits about a quarter of the options, but never all, and weights the others unequally.
    pub(super) fn sample(rng: &mut ChaCha8Rng, options: &[T]) -> Weights<T> {
        let mut weighted = vec![pick(rng, options)];
        for option in options {
            weighted.extend(std::iter::repeat_n(*option, pick(rng, &[0, 1, 3, 9])));
        }
        Weights(weighted)
    }

    pub(super) fn uniform(options: &[T]) -> Weights<T> {
        Weights(options.to_vec())
    }

    pub(super) fn choose(&self, rng: &mut ChaCha8Rng) -> T {
        pick(rng, &self.0)
    }
}

/// Chooses one of the options, which must not be empty, uniformly.
pub(crate) fn pick<T: Copy>(rng: &mut ChaCha8Rng, options: &[T]) -> T {
    options[rng.random_range(0..options.len())]
}

/// Samples from `min..=max`, where `min` is positive, so that each power of two is equally likely.
pub(super) fn log_uniform(rng: &mut ChaCha8Rng, min: u64, max: u64) -> u64 {
    let low = min << rng.random_range(0..=(max / min).ilog2());
    rng.random_range(low..=max.min(2 * low - 1))
}
