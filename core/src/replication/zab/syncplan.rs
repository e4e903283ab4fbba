//! Chooses DIFF, TRUNC or SNAP by comparing the histories of learner and leader.
//!
//! [`super::recent_log::RecentLog`] produces a history: a base, up to which everything is in the
//! state (the leader's floor, or the learner's last delivered zxid), followed by the last zxid of
//! every later epoch. The zxids of one epoch are contiguous from counter 1 and come from one
//! leader, so two servers that have (epoch, counter) have the same transactions of that epoch up to
//! that counter. The last common zxid is therefore computed, not inferred from lying "between min
//! and max" (ZOOKEEPER-1154, ZOOKEEPER-2832).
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
    fn plans_for_typical_histories() {
        use SyncPlan::{Diff, Snap, Trunc};
        for (case, learner, leader, expected) in [
            (
                "equal",
                vec![ZERO, z(1, 3)],
                vec![ZERO, z(1, 3)],
                Diff { from: z(1, 3) },
            ),
            (
                "behind",
                vec![ZERO, z(1, 3)],
                vec![ZERO, z(1, 9)],
                Diff { from: z(1, 3) },
            ),
            (
                "empty",
                vec![ZERO],
                vec![ZERO, z(1, 9)],
                Diff { from: ZERO },
            ),
            (
                "empty, old log gone",
                vec![ZERO],
                vec![z(1, 4), z(1, 9)],
                Snap,
            ),
            (
                "stray tail",
                vec![ZERO, z(1, 9)],
                vec![ZERO, z(1, 3)],
                Trunc { after: z(1, 3) },
            ),
            (
                "stray entry of a middle epoch (1154, 2832)",
                vec![ZERO, z(1, 3), z(2, 1)],
                vec![ZERO, z(1, 3), z(3, 4)],
                Trunc { after: z(1, 3) },
            ),
            (
                "snapshot base inside the leader's log",
                vec![z(1, 5), z(3, 2)],
                vec![ZERO, z(1, 9), z(2, 4)],
                Trunc { after: z(1, 5) },
            ),
            (
                "own point below the leader's window",
                vec![ZERO, z(1, 3), z(2, 7)],
                vec![z(3, 1), z(3, 9)],
                Snap,
            ),
            (
                "an old epoch shared further than the floor",
                vec![z(2, 3)],
                vec![z(2, 5), z(3, 1)],
                Snap,
            ),
        ] {
            assert_eq!(plan(&learner, &leader), expected, "{case}");
        }
    }

    /// Full logs from zxid 0, made as leaders make them: each leader keeps its log, copies a prefix
    /// to some servers and truncates their tails.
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
        /// Compares the whole logs, entry by entry.
        #[test]
        fn agrees_with_comparing_whole_logs(logs in logs(), floor in 0_usize..6) {
            let (learner, leader) = (&logs[0], &logs[1]);
            let shared = learner.iter().zip(leader).take_while(|(a, b)| a == b).count();
            let point = if shared == 0 { ZERO } else { learner[shared - 1] };
            let last = learner.last().copied().unwrap_or(ZERO);
            // Only committed entries are dropped from memory, so for the learner the floor lies
            // within the common prefix.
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
