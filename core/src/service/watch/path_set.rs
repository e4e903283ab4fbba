//! The paths that one connection watches. Their numbers tend to be adjacent, so the set stores bitmaps.

use super::PathNumber;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::iter::successors;

#[derive(Clone, Debug, Default)]
pub(super) struct PathSet {
    /// Bitmaps by the number of their lowest bit. None is zero.
    words: BTreeMap<u32, u32>,
    len: usize,
}

/// The key of a number's word, and its bit in that word.
fn locate(number: PathNumber) -> (u32, u32) {
    let offset = number.0 % u32::BITS;
    (number.0 - offset, 1 << offset)
}

impl PathSet {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn insert(&mut self, number: PathNumber) {
        let (key, bit) = locate(number);
        let word = self.words.entry(key).or_default();
        self.len += usize::from(*word & bit == 0);
        *word |= bit;
    }

    pub fn remove(&mut self, number: PathNumber) {
        let (key, bit) = locate(number);
        if let Entry::Occupied(mut word) = self.words.entry(key) {
            self.len -= usize::from(word.get() & bit != 0);
            *word.get_mut() &= !bit;
            if *word.get() == 0 {
                word.remove();
            }
        }
    }

    pub fn last(&self) -> Option<PathNumber> {
        let (key, word) = self.words.last_key_value()?;
        Some(PathNumber(key + word.ilog2()))
    }

    /// The numbers above `after`, or all, in ascending order.
    pub fn after(&self, after: Option<PathNumber>) -> impl Iterator<Item = PathNumber> + use<'_> {
        let (first_key, _) = locate(after.unwrap_or_default());
        self.words
            .range(first_key..)
            .flat_map(|(&key, &word)| {
                let without_lowest = |bits: &u32| Some(bits & (bits - 1)).filter(|rest| *rest != 0);
                successors(Some(word), without_lowest)
                    .map(move |bits| PathNumber(key + bits.trailing_zeros()))
            })
            .skip_while(move |number| Some(*number) <= after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn a_path_set_equals_a_set(
            steps in prop::collection::vec((0..100u32, any::<bool>()), 0..200),
            after in prop::option::of(0..100u32),
        ) {
            let mut set = PathSet::default();
            let mut model = BTreeSet::new();
            for (number, is_inserted) in steps {
                let number = PathNumber(number);
                if is_inserted {
                    set.insert(number);
                    model.insert(number);
                } else {
                    set.remove(number);
                    model.remove(&number);
                }
                prop_assert_eq!((set.len(), set.last()), (model.len(), model.last().copied()));
            }
            let after = after.map(PathNumber);
            model.retain(|number| Some(*number) > after);
            prop_assert_eq!(Vec::from_iter(set.after(after)), Vec::from_iter(model));
        }
    }
}
