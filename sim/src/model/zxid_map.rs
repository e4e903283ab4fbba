//! A map from zxids to the value that was inserted first.
//!
//! Within an epoch, counters are consecutive, so each epoch has a list that is indexed by the
//! counter. A counter far beyond the end of its list is stored in a sorted map instead, because a
//! buggy server may report any zxid, and memory use must depend only on the number of events.

use gamekeeper_core::base::{Epoch, Zxid};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Maximum number of empty entries that one insertion adds to a list.
const GAP_MAX: usize = 1 << 12;

#[derive(Debug)]
pub struct ZxidMap<T> {
    epochs: BTreeMap<Epoch, Vec<Option<T>>>,
    stray: BTreeMap<Zxid, T>,
    count: u64,
}

impl<T> Default for ZxidMap<T> {
    fn default() -> ZxidMap<T> {
        ZxidMap {
            epochs: BTreeMap::new(),
            stray: BTreeMap::new(),
            count: 0,
        }
    }
}

impl<T> ZxidMap<T> {
    /// How many zxids have a value.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Inserts `value` if the zxid has none yet.
    pub fn get_or_insert(&mut self, zxid: Zxid, value: T) -> &T {
        let counter = zxid.counter() as usize;
        let list = self.epochs.entry(zxid.epoch()).or_default();
        if counter >= list.len() {
            if counter - list.len() > GAP_MAX || self.stray.contains_key(&zxid) {
                return self.stray.entry(zxid).or_insert_with(|| {
                    self.count += 1;
                    value
                });
            }
            list.resize_with(counter + 1, || None);
        }
        let place = &mut list[counter];
        if place.is_none() {
            // The zxid may have been inserted into `stray` while the list was shorter.
            *place = Some(match self.stray.remove(&zxid) {
                Some(earlier) => earlier,
                None => {
                    self.count += 1;
                    value
                }
            });
        }
        place.as_ref().expect("the entry was just filled")
    }

    pub fn get(&self, zxid: Zxid) -> Option<&T> {
        let list = self.epochs.get(&zxid.epoch())?;
        list.get(zxid.counter() as usize)
            .and_then(Option::as_ref)
            .or_else(|| self.stray.get(&zxid))
    }

    /// Returns the greatest zxid in `range` for which the map has a value.
    pub fn last_of(&self, range: RangeInclusive<Zxid>) -> Option<Zxid> {
        let first = *range.start();
        let last = *range.end();
        if first > last {
            return None;
        }
        let listed = self
            .epochs
            .range(first.epoch()..=last.epoch())
            .rev()
            .find_map(|(epoch, list)| {
                let end = if *epoch == last.epoch() {
                    list.len().min(last.counter() as usize + 1)
                } else {
                    list.len()
                };
                let begin = if *epoch == first.epoch() {
                    end.min(first.counter() as usize)
                } else {
                    0
                };
                let at = list[begin..end].iter().rposition(Option::is_some)?;
                Some(Zxid::new(*epoch, (begin + at) as u32))
            });
        let stray = self.stray.range(range).next_back().map(|(zxid, _)| *zxid);
        listed.max(stray)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn z(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    #[test]
    fn very_large_counter_does_not_extend_the_list() {
        let mut zxid_map = ZxidMap::default();
        zxid_map.get_or_insert(z(1, u32::MAX), 7);
        assert!(zxid_map.epochs[&Epoch(1)].is_empty());
        assert_eq!(zxid_map.get(z(1, u32::MAX)), Some(&7));
        assert_eq!(zxid_map.last_of(Zxid::ZERO..=z(2, 0)), Some(z(1, u32::MAX)));
    }

    /// Generates zxids that are mostly close together, so that the ends of ranges often have a
    /// value.
    fn place() -> impl Strategy<Value = (u32, u32)> {
        (0u32..4, prop_oneof![3 => 0u32..30, 1 => 0u32..20_000])
    }

    proptest! {
        #[test]
        fn zxid_map_equals_a_sorted_map(
            inserted in prop::collection::vec(place(), 0..60),
            ranges in prop::collection::vec((place(), place()), 20),
        ) {
            let mut zxid_map = ZxidMap::default();
            let mut map = BTreeMap::new();
            for (n, (epoch, counter)) in inserted.into_iter().enumerate() {
                let zxid = z(epoch, counter);
                let expected = *map.entry(zxid).or_insert(n);
                prop_assert_eq!(*zxid_map.get_or_insert(zxid, n), expected);
            }
            prop_assert_eq!(zxid_map.count(), map.len() as u64);
            for ((e1, c1), (e2, c2)) in ranges {
                let from = z(e1, c1);
                let to = z(e2, c2);
                prop_assert_eq!(zxid_map.get(from), map.get(&from));
                let last = (from <= to)
                    .then(|| map.range(from..=to).next_back().map(|(zxid, _)| *zxid))
                    .flatten();
                prop_assert_eq!(zxid_map.last_of(from..=to), last);
            }
        }
    }
}
