//! Clients whose notifications the recorder omitted: everything except their watches is checked.

use crate::{dice, reference_service};
use dice::Dice;
use gamekeeper_checker::history::{Body, History, SessionEvent, World};
use gamekeeper_checker::{Options, Verdict, check_verified};
use reference_service::{Shape, valid_history};
use std::collections::BTreeSet;

const LEFT_OUT: Body = Body::Session(SessionEvent::WatchesLeftOut);

/// Returns the history as a recorder would write it that stops recording most clients' watches at a
/// random point. If `says_so` is set, the recorder marks that point.
fn unwatched(history: &History, seed: u64, says_so: bool) -> History {
    let mut dice = Dice(seed);
    let mut reported = History::new(history.header.clone());
    let mut lost = BTreeSet::new();
    for record in &history.records {
        let process = record.process;
        let leave_out = |reported: &mut History| {
            if says_so {
                reported.push(process, record.time, LEFT_OUT);
            }
        };
        if !lost.contains(&process) && process % 4 != 0 && dice.one_in(8) {
            lost.insert(process);
            leave_out(&mut reported);
        }
        let of_watches = matches!(
            record.body,
            Body::Notify { .. }
                | Body::Session(
                    SessionEvent::SetWatches { .. } | SessionEvent::SetWatchesDone { .. }
                )
        );
        if of_watches && lost.contains(&process) {
            continue;
        }
        reported.records.push(record.clone());
        let connected = matches!(record.body, Body::Session(SessionEvent::Connected { .. }));
        if connected && lost.contains(&process) {
            leave_out(&mut reported);
        }
    }
    reported.txns = history.txns.clone();
    reported
}

fn valid(history: &History) -> bool {
    matches!(
        check_verified(history, &Options::default()),
        Verdict::Valid(_)
    )
}

#[test]
fn omitted_watches_are_not_checked() {
    let mut invalid = 0;
    for seed in 0..60 {
        let shape = Shape {
            notify_zxid: seed % 2 == 0,
            losses: if seed % 3 == 0 { 0 } else { 40 },
            ..Shape::default()
        };
        let history = valid_history(seed, shape);
        let mut reported = unwatched(&history, seed, true);
        assert!(valid(&reported), "seed {seed}");
        reported.header.world = World::Open;
        assert!(valid(&reported), "seed {seed}, with unrecorded clients");
        invalid += usize::from(!valid(&unwatched(&history, seed, false)));
    }
    assert!(
        invalid > 20,
        "unmarked omissions must be violations: {invalid}"
    );
}
