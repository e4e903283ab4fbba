//! Keyed random numbers, which depend on a key and not on the order in which they are generated.
//!
//! Each number is a hash of the seed and a key, such as a route, a connection and the index of a
//! chunk. Removing one connection or one disk operation from a run therefore changes no other
//! random choice. Only integer arithmetic is used, so every build generates the same numbers.

const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// The finalizer of SplitMix64: a bijection in which every output bit depends on every input bit.
pub fn mix(word: u64) -> u64 {
    let mut z = word;
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// The key that identifies a random number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Key(u64);

impl Key {
    /// Creates the common prefix of all keys of one consumer.
    pub fn new(seed: u64, label: &str) -> Key {
        label
            .bytes()
            .fold(Key(mix(seed ^ GOLDEN)), |key, byte| key.and(byte.into()))
    }

    /// Extends this key by one word.
    pub fn and(self, word: u64) -> Key {
        Key(mix(
            self.0.wrapping_add(GOLDEN) ^ mix(word.wrapping_add(GOLDEN))
        ))
    }

    pub fn word(self) -> u64 {
        mix(self.0.wrapping_add(GOLDEN))
    }

    /// A number below `bound`, which must be positive.
    pub fn below(self, bound: u64) -> u64 {
        assert!(bound > 0, "the bound must be positive");
        ((u128::from(self.word()) * u128::from(bound)) >> 64) as u64
    }

    /// A number in `0..=max`.
    pub fn upto(self, max: u64) -> u64 {
        match max.checked_add(1) {
            Some(bound) => self.below(bound),
            None => self.word(),
        }
    }

    /// True with probability `permille` / 1000.
    pub fn chance(self, permille: u64) -> bool {
        permille > 0 && self.below(1000) < permille
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_number_depends_on_its_key() {
        let key = Key::new(7, "network").and(1).and(2);
        assert_eq!(key.word(), Key::new(7, "network").and(1).and(2).word());
        assert_ne!(key.word(), Key::new(7, "network").and(2).and(1).word());
        assert_ne!(key.word(), Key::new(8, "network").and(1).and(2).word());
        assert_ne!(key.word(), Key::new(7, "disk").and(1).and(2).word());
    }
}
