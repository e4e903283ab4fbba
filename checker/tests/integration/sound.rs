//! Tests that the checker accepts histories that are consistent by construction.

use crate::handwritten::verify;
use crate::{mutate, reference_service, rng};
use gamekeeper_checker::history::{Body, History};
use gamekeeper_checker::{Options, check};
use gamekeeper_testing::size;
use reference_service::{Workload, valid_history};
use rng::Rng;

/// Checks the first `count` seeds. `change` adjusts the default workload, from which ACLs have been
/// removed.
fn assert_valid(count: u64, change: impl Fn(&mut Workload)) {
    let mut workload = Workload {
        acls: false,
        ..Workload::default()
    };
    change(&mut workload);
    for seed in 0..size(count.div_ceil(10), count) {
        let history = valid_history(seed, workload);
        let verdict = check(&history, &Options::default());
        assert_eq!(verdict.word(), "valid", "seed {seed}: {verdict}");
    }
}

#[test]
fn histories_without_losses_are_valid() {
    assert_valid(300, |workload| {
        workload.losses = 0;
        workload.watches = 0;
    });
}

#[test]
fn histories_with_lost_responses_and_expired_sessions_are_valid() {
    assert_valid(600, |workload| workload.watches = 0);
}

#[test]
fn histories_with_watches_are_valid() {
    assert_valid(600, |_| {});
    assert_valid(300, |workload| workload.notify_zxid = false);
}

#[test]
fn histories_with_acls_are_valid() {
    assert_valid(40, |workload| workload.acls = true);
}

#[test]
fn histories_with_persistent_watches_are_valid() {
    for (persistent_one_in, notify_zxid, losses) in
        [(3, true, 0), (3, false, 0), (2, true, 40), (2, false, 40)]
    {
        assert_valid(200, |workload| {
            workload.persistent_one_in = persistent_one_in;
            workload.notify_zxid = notify_zxid;
            workload.losses = losses;
        });
    }
    assert_valid(20, |workload| {
        workload.persistent_one_in = 3;
        workload.acls = true;
    });
}

/// Removes the zxids from notifications, as older servers do.
fn without_zxids(mut history: History) -> History {
    for record in &mut history.records {
        if let Body::Notify { zxid, .. } = &mut record.body {
            *zxid = -1;
        }
    }
    history
}

/// Swaps about 2% of the adjacent records of different processes.
fn shuffled(mut history: History) -> History {
    let mut rng = Rng(1);
    for at in 1..history.records.len() {
        let pair = &history.records[at - 1..=at];
        if pair[0].process != pair[1].process && rng.below(50) == 0 {
            history.records.swap(at - 1, at);
        }
    }
    history
}

#[test]
fn simulator_runs_are_valid_with_degraded_recordings() {
    for (file, run) in mutate::runs() {
        let mut logless = run.clone();
        logless.txns = Vec::new();
        logless.header.txns = None;
        for (which, history) in [
            ("without notification zxids", without_zxids(run.clone())),
            ("shuffled", shuffled(run)),
            ("without the servers' log", logless),
        ] {
            let verdict = verify(&history);
            let which = format!("{} {which}", file.display());
            assert_eq!(verdict.word(), "valid", "{which}: {verdict}");
        }
    }
}
