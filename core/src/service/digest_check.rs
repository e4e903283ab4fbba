//! Detects divergence: once a second, a learner compares its digest with the leader's at an equal
//! zxid. A mismatch is only reported, because neither server can know which tree is the right one.
//!
//! Under load, two servers are rarely at the same zxid, and either one may be ahead. Each server
//! therefore keeps a *checkpoint*, a zxid with its digest, for every second of its recent history.
//! The transactions' timestamps delimit the seconds, so all servers choose the same zxids.
//!
//! In ZooKeeper: `DataTree.compareDigest`, with a digest in every transaction.

use super::database::Database;
use super::forwarding::DigestMessage;
use crate::base::event::{DigestMismatch, Notice};
use crate::base::{Event, Mono, Outbox, Output, ServerId, Zxid};
use std::collections::VecDeque;

/// The time between two comparisons, and between two checkpoints.
const INTERVAL_MS: u64 = 1_000;
/// Limits the lag at which servers can still be compared to 17 minutes.
const CHECKPOINTS_MAX: usize = 1_024;
/// A lasting mismatch is logged again after this many comparisons.
const MISMATCHES_PER_NOTICE: u64 = 60;

#[derive(Debug, Default)]
pub struct DigestCheck {
    /// Zxids with their digests, oldest first.
    checkpoints: VecDeque<(Zxid, u64)>,
    /// The number of the interval that contains the last transaction's timestamp.
    interval: Option<i64>,
    request_at: Mono,
    mismatch: Option<DigestMismatch>,
    mismatch_count: u64,
}

impl DigestCheck {
    /// The result of the last comparison, if the digests differed.
    pub fn mismatch(&self) -> Option<DigestMismatch> {
        self.mismatch
    }

    /// The number of comparisons in which the digests differed.
    pub fn mismatch_count(&self) -> u64 {
        self.mismatch_count
    }

    /// Must be called before a transaction with this timestamp is applied.
    pub(super) fn advance(&mut self, time_ms: i64, database: &Database) {
        let interval = time_ms / INTERVAL_MS as i64;
        if self.interval.replace(interval) != Some(interval) {
            if self.checkpoints.len() == CHECKPOINTS_MAX {
                self.checkpoints.pop_front();
            }
            self.checkpoints.push_back(current(database));
        }
    }

    /// Forgets a database that a snapshot has replaced.
    pub(super) fn reset(&mut self) {
        *self = DigestCheck {
            mismatch_count: self.mismatch_count,
            ..DigestCheck::default()
        };
    }

    /// Ends this server's report when it becomes the leader. The learners that differ from it
    /// report the mismatch from now on.
    pub(super) fn lead(&mut self) {
        self.mismatch = None;
    }

    /// Returns a learner's next request, if one is due.
    pub(super) fn request(&mut self, now: Mono, database: &Database) -> Option<DigestMessage> {
        if now < self.request_at {
            return None;
        }
        self.request_at = now.plus_ms(INTERVAL_MS);
        Some(DigestMessage::Request(database.last_zxid()))
    }

    /// Returns the leader's reply to a learner that has applied this zxid.
    pub(super) fn reply(&self, applied: Zxid, database: &Database) -> Option<DigestMessage> {
        // The latest digest may be that of the current state, which is of use only if the learner
        // is at the same zxid. The one before it is always a checkpoint.
        let mut known = self.known(database).filter(|(zxid, _)| *zxid <= applied);
        let latest = known.next()?;
        let previous = known.next().unwrap_or(latest);
        Some(DigestMessage::Reply([latest, previous]))
    }

    /// Compares a learner's digest with the leader's, at the latest zxid for which it has both.
    pub(super) fn compare(
        &mut self,
        leader: ServerId,
        digests: [(Zxid, u64); 2],
        database: &Database,
        out: &mut Outbox,
    ) {
        let common = digests.into_iter().find_map(|(zxid, leader_digest)| {
            let (_, digest) = self.known(database).find(|(own, _)| *own == zxid)?;
            Some((zxid, digest == leader_digest))
        });
        let Some((zxid, is_equal)) = common else {
            return;
        };
        if is_equal {
            // A checkpoint may precede the divergence.
            self.mismatch.take_if(|mismatch| mismatch.zxid <= zxid);
            return;
        }
        let mismatch = DigestMismatch { leader, zxid };
        let is_new = self.mismatch.replace(mismatch).is_none();
        self.mismatch_count += 1;
        if is_new || self.mismatch_count.is_multiple_of(MISMATCHES_PER_NOTICE) {
            out.push(Output::Event(Event::Notice(Notice::DigestMismatch(
                mismatch,
            ))));
        }
    }

    /// The digests of the current state and of the checkpoints, newest first.
    fn known(&self, database: &Database) -> impl Iterator<Item = (Zxid, u64)> {
        std::iter::once(current(database)).chain(self.checkpoints.iter().rev().copied())
    }
}

fn current(database: &Database) -> (Zxid, u64) {
    (database.last_zxid(), database.digest())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{Epoch, SessionId};
    use crate::txn::{Txn, TxnHeader};

    #[derive(Default)]
    struct Replica {
        check: DigestCheck,
        database: Database,
        /// The counter of a transaction that this replica applies incorrectly.
        diverges_at: Option<u32>,
        out: Outbox,
    }

    impl Replica {
        /// Applies a history with 100 transactions per second, up to this counter.
        fn apply_upto(&mut self, last: u32) {
            for counter in self.database.last_zxid().counter() + 1..=last {
                let header = TxnHeader {
                    session: SessionId(counter.into()),
                    cxid: 0,
                    zxid: Zxid::new(Epoch(1), counter),
                    time_ms: i64::from(counter) * 10,
                };
                let txn = Txn::CreateSession {
                    timeout_ms: 1 + i32::from(self.diverges_at == Some(counter)),
                    password: None,
                    owner: None,
                };
                self.check.advance(header.time_ms, &self.database);
                self.database.apply_txn(header.zxid, header, txn).unwrap();
            }
        }

        /// Runs one comparison, during which this learner applies `progress` transactions.
        fn compare_with(&mut self, leader: &Replica, progress: u32) {
            let applied = self.database.last_zxid();
            let reply = leader.check.reply(applied, &leader.database).unwrap();
            let Ok(DigestMessage::Reply(digests)) = DigestMessage::decode(&reply.encode()) else {
                panic!("{reply:?} does not decode as a reply");
            };
            self.apply_upto(applied.counter() + progress);
            self.check
                .compare(ServerId(1), digests, &self.database, &mut self.out);
        }
    }

    fn replica(last: u32, diverges_at: Option<u32>) -> Replica {
        let mut replica = Replica {
            diverges_at,
            ..Replica::default()
        };
        replica.apply_upto(last);
        replica
    }

    #[test]
    fn one_comparison_decides_whichever_server_lags() {
        let positions = [199, 200, 250, 251, 6_000];
        for leader in positions.map(|last| replica(last, None)) {
            for last in positions {
                for progress in [0, 1, 500] {
                    for diverges_at in [None, Some(50)] {
                        let mut learner = replica(last, diverges_at);
                        learner.compare_with(&leader, progress);
                        assert_eq!(learner.check.mismatch().is_some(), diverges_at.is_some());
                    }
                }
            }
        }
    }

    #[test]
    fn mismatch_lasts_until_a_later_state_is_equal() {
        let leader = replica(250, None);
        let mut learner = replica(250, Some(250));
        (0..3).for_each(|_| learner.compare_with(&leader, 0));
        assert_eq!((learner.check.mismatch_count(), learner.out.len()), (3, 1));
        learner.compare_with(&leader, 1);
        assert!(learner.check.mismatch().is_some());
        learner.compare_with(&replica(251, Some(250)), 0);
        assert_eq!(learner.check.mismatch(), None);
    }

    #[test]
    fn checkpoints_of_a_replaced_database_are_not_compared() {
        let mut leader = replica(250, None);
        let mut learner = replica(250, Some(1));
        learner.compare_with(&leader, 0);
        learner.database = leader.database.clone();
        learner.check.reset();
        leader.apply_upto(251);
        learner.compare_with(&leader, 0);
        assert_eq!(learner.check.mismatch(), None);
        assert_eq!(learner.check.mismatch_count(), 1);
    }
}
