//! Tests clients whose notifications the recorder omitted. The checker must still verify everything
//! except their watches.

use crate::handwritten::verify;
use crate::{reference_service, rng};
use gamekeeper_checker::history::{Body, History, SessionEvent, World};
use reference_service::{Workload, valid_history};
use rng::Rng;
use std::collections::BTreeSet;

const OMITTED: Body = Body::Session(SessionEvent::WatchesOmitted);

/// Simulates a recorder that stops recording the watches of most clients at a random point. If
/// `is_marked` is set, the history has a `WatchesOmitted` event at that point.
fn unwatched(history: &History, seed: u64, is_marked: bool) -> History {
    let mut rng = Rng(seed);
    let mut recorded = History::new(history.header.clone());
    let mut unwatched = BTreeSet::new();
    for record in &history.records {
        let process = record.process;
        let mark_omission = |recorded: &mut History| {
            if is_marked {
                recorded.push(process, record.time, OMITTED);
            }
        };
        if !unwatched.contains(&process) && process % 4 != 0 && rng.one_in(8) {
            unwatched.insert(process);
            mark_omission(&mut recorded);
        }
        let of_watches = matches!(
            record.body,
            Body::Notify { .. }
                | Body::Session(
                    SessionEvent::SetWatches { .. } | SessionEvent::SetWatchesDone { .. }
                )
        );
        if of_watches && unwatched.contains(&process) {
            continue;
        }
        recorded.records.push(record.clone());
        let connected = matches!(record.body, Body::Session(SessionEvent::Connected { .. }));
        if connected && unwatched.contains(&process) {
            mark_omission(&mut recorded);
        }
    }
    recorded.txns = history.txns.clone();
    recorded
}

fn valid(history: &History) -> bool {
    verify(history).word() == "valid"
}

#[test]
fn omitted_watches_are_not_checked() {
    let mut invalid = 0;
    for seed in 0..60 {
        let workload = Workload {
            notify_zxid: seed % 2 == 0,
            losses: if seed % 3 == 0 { 0 } else { 40 },
            ..Workload::default()
        };
        let history = valid_history(seed, workload);
        let mut recorded = unwatched(&history, seed, true);
        assert!(valid(&recorded), "seed {seed}");
        recorded.header.world = World::Open;
        assert!(valid(&recorded), "seed {seed}, with unrecorded clients");
        invalid += usize::from(!valid(&unwatched(&history, seed, false)));
    }
    assert!(
        invalid > 20,
        "unmarked omissions must be violations: {invalid}"
    );
}
