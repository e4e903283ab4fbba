//! Chooses DIFF, TRUNC or SNAP by comparing the histories of learner and leader.
//!
//! A *history* here is a summary of a log, produced by [`super::recent_log::RecentLog`]. It starts
//! with a zxid up to which everything is delivered, and then lists the last zxid of each epoch that
//! has entries after that point. The zxids of one epoch are contiguous from counter 1 and come from
//! one leader, so two logs that contain the same zxid contain the same transactions of that epoch
//! up to it. The last common zxid is therefore computed, not inferred from lying "between min and
//! max" (ZOOKEEPER-1154, ZOOKEEPER-2832).
//!
//! Imported data comes from no leader, so a server that has only such data reports an empty history.
//!
//! In ZooKeeper: `LearnerHandler.syncFollower`.

use crate::base::{Epoch, Zxid};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPlan {
    /// The learner's log is a prefix of the leader's: send the rest.
    Diff { from: Zxid },
    /// The learner has entries that the leader does not have: truncate them, then send the rest.
    Trunc { after: Zxid },
    /// The last common zxid is no longer in the log: send a snapshot.
    Snap,
}

pub fn plan(learner: &[Zxid], leader: &[Zxid]) -> SyncPlan {
    let (Some(learner_floor), Some(leader_floor)) = (learner.first(), leader.first()) else {
        return SyncPlan::Snap;
    };
    let ours = ends(leader);
    // Invariant 5. A zxid within the leader's range may belong to an epoch that the leader has
    // skipped. A learner that kept it would deliver an entry that no other server has.
    let common = ends(learner)
        .iter()
        .filter_map(|(epoch, theirs)| ours.get(epoch).map(|ours| *ours.min(theirs)))
        .max();
    let last = learner.iter().max().expect("has a floor");
    match common {
        Some(point) if point >= *leader_floor && point >= *learner_floor => {
            if point == *last {
                SyncPlan::Diff { from: point }
            } else {
                SyncPlan::Trunc { after: point }
            }
        }
        // Invariant 4. A snapshot replaces the learner's whole log with the leader's delivered
        // state. That is safe only here, where the common prefix ends before that state. Choosing
        // it because it is cheaper would destroy acknowledged copies of entries that the leader has
        // not delivered yet.
        Some(_) | None => SyncPlan::Snap,
    }
}

fn ends(history: &[Zxid]) -> BTreeMap<Epoch, Zxid> {
    let mut ends = BTreeMap::new();
    for zxid in history {
        let end = ends.entry(zxid.epoch()).or_insert(*zxid);
        *end = (*end).max(*zxid);
    }
    ends
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn z(epoch: u32, counter: u32) -> Zxid {
        Zxid::new(Epoch(epoch), counter)
    }

    const ZERO: Zxid = Zxid::ZERO;

    #[test]
    fn a_learner_whose_log_is_a_prefix_gets_a_diff() {
        let diff = |from| SyncPlan::Diff { from };
        assert_eq!(plan(&[ZERO, z(1, 3)], &[ZERO, z(1, 3)]), diff(z(1, 3)));
        assert_eq!(plan(&[ZERO, z(1, 3)], &[ZERO, z(1, 9)]), diff(z(1, 3)));
        assert_eq!(plan(&[ZERO], &[ZERO, z(1, 9)]), diff(ZERO));
    }

    #[test]
    fn entries_that_the_leader_lacks_are_truncated() {
        let trunc = |after| SyncPlan::Trunc { after };
        assert_eq!(plan(&[ZERO, z(1, 9)], &[ZERO, z(1, 3)]), trunc(z(1, 3)));
        // The extra entry is from an epoch that the leader skipped (ZOOKEEPER-1154, 2832).
        let leader = [ZERO, z(1, 3), z(3, 4)];
        assert_eq!(plan(&[ZERO, z(1, 3), z(2, 1)], &leader), trunc(z(1, 3)));
        // The last common zxid is the first one in the learner's history.
        let leader = [ZERO, z(1, 9), z(2, 4)];
        assert_eq!(plan(&[z(1, 5), z(3, 2)], &leader), trunc(z(1, 5)));
    }

    #[test]
    fn a_learner_behind_the_recent_log_gets_a_snapshot() {
        let snap = SyncPlan::Snap;
        assert_eq!(plan(&[ZERO], &[z(1, 4), z(1, 9)]), snap);
        assert_eq!(plan(&[ZERO, z(1, 3), z(2, 7)], &[z(3, 1), z(3, 9)]), snap);
        assert_eq!(plan(&[z(2, 3)], &[z(2, 5), z(3, 1)]), snap);
    }

    /// Generates complete logs by simulating a series of leaders. Each leader keeps its own log,
    /// copies a prefix of it to some servers, and truncates the rest of their logs.
    fn logs() -> impl Strategy<Value = Vec<Vec<Zxid>>> {
        let step = (0_usize..3, 1_u32..5, prop::collection::vec(0_usize..8, 3));
        prop::collection::vec(step, 1..8).prop_map(|steps| {
            let mut logs = vec![Vec::new(); 3];
            for (epoch, (leader, writes, copied)) in (1..).zip(steps) {
                let start: Vec<Zxid> = logs[leader].clone();
                logs[leader].extend((1..=writes).map(|c| z(epoch, c)));
                for (other, n) in copied.into_iter().enumerate() {
                    if other != leader && n > 0 {
                        let mut log = start.clone();
                        log.extend((1..=writes.min(n as u32 - 1)).map(|c| z(epoch, c)));
                        logs[other] = log;
                    }
                }
            }
            logs
        })
    }

    fn history(log: &[Zxid], floor: usize) -> Vec<Zxid> {
        let floor = floor.min(log.len());
        let mut history = vec![if floor == 0 { ZERO } else { log[floor - 1] }];
        for zxid in &log[floor..] {
            if history.len() > 1 && history.last().unwrap().epoch() == zxid.epoch() {
                history.pop();
            }
            history.push(*zxid);
        }
        history
    }

    proptest! {
        /// Checks the plan against an entry-by-entry comparison of the two logs.
        #[test]
        fn agrees_with_comparing_whole_logs(logs in logs(), floor in 0_usize..6) {
            let learner = &logs[0];
            let leader = &logs[1];
            let shared = learner.iter().zip(leader).take_while(|(a, b)| a == b).count();
            let point = if shared == 0 { ZERO } else { learner[shared - 1] };
            let last = learner.last().copied().unwrap_or(ZERO);
            // The leader has dropped its first `leader_floor` entries from memory. A learner that
            // shares fewer entries with the leader needs a snapshot.
            let leader_floor = floor.min(leader.len());
            let learner_history = history(learner, 0);
            let leader_history = history(leader, leader_floor);
            let expected = if shared < leader_floor {
                SyncPlan::Snap
            } else if point == last {
                SyncPlan::Diff { from: point }
            } else {
                SyncPlan::Trunc { after: point }
            };
            prop_assert_eq!(plan(&learner_history, &leader_history), expected);
        }
    }
}
