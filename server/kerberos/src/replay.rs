//! The replay cache: the authenticators that this process has accepted.
//!
//! The cache is bounded and is lost in a restart, so it has a *horizon*: a time after which it has
//! a record of every accepted authenticator. It cannot tell whether an authenticator with an
//! earlier timestamp is a replay. The horizon is initially the start time of the process, and
//! advances when an entry is evicted. Entries do not expire, so a clock that is set back does not
//! allow a replay.
//!
//! The cache is partitioned by a keyed hash of the principal, and each partition has its own
//! horizon. A client that floods the cache with future timestamps therefore affects only the few
//! principals in its partition, and cannot choose who they are.

use crate::Principal;
use crate::crypto::prf;
use std::collections::BTreeSet;

const PARTITIONS: usize = 128;
pub(crate) const PARTITION_ENTRIES_MAX: usize = 2048;

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Freshness {
    Fresh,
    Replayed,
    /// The timestamp is not after the horizon.
    Unknown,
}

#[derive(Clone, Default)]
struct Partition {
    /// The timestamp and the hash of each authenticator.
    entries: BTreeSet<(i64, [u8; 16])>,
    /// The latest timestamp of an evicted entry.
    evicted_us: i64,
}

pub(crate) struct ReplayCache {
    secret: [u8; 32],
    started_us: i64,
    partitions: Vec<Partition>,
}

impl ReplayCache {
    pub(crate) fn new(secret: [u8; 32], now_us: i64) -> ReplayCache {
        ReplayCache {
            secret,
            started_us: now_us,
            partitions: vec![Partition::default(); PARTITIONS],
        }
    }

    /// Records a verified authenticator, given its timestamp and its ciphertext.
    pub(crate) fn record(
        &mut self,
        client: &Principal,
        time_us: i64,
        authenticator: &[u8],
        now_us: i64,
    ) -> Freshness {
        // If the clock was far ahead at startup and has been corrected, move the horizon back,
        // because it would otherwise lock clients out.
        self.started_us = self.started_us.min(now_us);
        let [index, ..] = prf(&self.secret, &[client.to_string().as_bytes()]);
        let partition = &mut self.partitions[usize::from(index) % PARTITIONS];
        let hash = prf(&self.secret, &[authenticator]);
        let hash = *hash.first_chunk().expect("a hash has 32 bytes");
        if !partition.entries.insert((time_us, hash)) {
            return Freshness::Replayed;
        }
        let horizon_us = self.started_us.max(partition.evicted_us);
        if partition.entries.len() > PARTITION_ENTRIES_MAX
            && let Some((oldest_us, _)) = partition.entries.pop_first()
        {
            partition.evicted_us = partition.evicted_us.max(oldest_us);
        }
        if time_us > horizon_us {
            Freshness::Fresh
        } else {
            Freshness::Unknown
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_bounded_allows_no_replay_and_spares_other_principals() {
        let [eve, bob] = ["eve", "bob"].map(|name| Principal::parse(name, "A").unwrap());
        let mut cache = ReplayCache::new([0; 32], 0);
        let last = 2 * PARTITION_ENTRIES_MAX as i64;
        for time in 10..=last {
            assert_eq!(cache.record(&eve, time, b"", 1), Freshness::Fresh);
        }
        for time in 10..=last {
            assert_ne!(cache.record(&eve, time, b"", 1), Freshness::Fresh);
        }
        let entries = cache
            .partitions
            .iter()
            .map(|partition| partition.entries.len());
        assert_eq!(entries.sum::<usize>(), PARTITION_ENTRIES_MAX);
        assert_eq!(cache.record(&eve, last, b"other", 1), Freshness::Fresh);
        assert_eq!(cache.record(&bob, 1, b"", 1), Freshness::Fresh);
    }

    #[test]
    fn replay_cache_accepts_new_authenticators_after_the_clock_is_set_back() {
        let bob = Principal::parse("bob", "A").unwrap();
        let mut cache = ReplayCache::new([0; 32], 1000);
        assert_eq!(cache.record(&bob, 9, b"", 10), Freshness::Unknown);
        assert_eq!(cache.record(&bob, 11, b"", 12), Freshness::Fresh);
    }
}
