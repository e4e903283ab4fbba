//! Histories that are consistent by construction are valid, whatever replies were lost.

use crate::{dice, mutate, reference_service};
use dice::Dice;
use gamekeeper_checker::history::{Body, History};
use gamekeeper_checker::{Options, Verdict, check, check_verified};
use reference_service::{Shape, valid_history};

fn assert_valid(seeds: std::ops::Range<u64>, shape: Shape) {
    for seed in seeds {
        let history = valid_history(seed, shape);
        let verdict = check(&history, &Options::default());
        assert!(
            matches!(verdict, Verdict::Valid(_)),
            "seed {seed}: {verdict}"
        );
    }
}

#[test]
fn histories_without_losses_are_valid() {
    assert_valid(
        0..300,
        Shape {
            losses: 0,
            watches: 0,
            acls: false,
            ..Shape::default()
        },
    );
}

#[test]
fn histories_with_lost_responses_and_expired_sessions_are_valid() {
    assert_valid(
        0..600,
        Shape {
            watches: 0,
            acls: false,
            ..Shape::default()
        },
    );
}

#[test]
fn histories_with_watches_are_valid() {
    assert_valid(
        0..600,
        Shape {
            acls: false,
            ..Shape::default()
        },
    );
    assert_valid(
        0..300,
        Shape {
            acls: false,
            notify_zxid: false,
            ..Shape::default()
        },
    );
}

#[test]
fn histories_with_acls_are_valid() {
    assert_valid(0..40, Shape::default());
}

#[test]
fn histories_with_persistent_watches_are_valid() {
    for (persistent_one_in, notify_zxid, losses) in
        [(3, true, 0), (3, false, 0), (2, true, 40), (2, false, 40)]
    {
        assert_valid(
            0..200,
            Shape {
                acls: false,
                persistent_one_in,
                notify_zxid,
                losses,
                ..Shape::default()
            },
        );
    }
    let persistent_one_in = 3;
    assert_valid(
        0..20,
        Shape {
            persistent_one_in,
            ..Shape::default()
        },
    );
}

/// Removes the zxids from notifications, as older servers do.
fn nameless(mut history: History) -> History {
    for record in &mut history.records {
        if let Body::Notify { zxid, .. } = &mut record.body {
            *zxid = -1;
        }
    }
    history
}

/// Swaps about 2% of the adjacent records of different processes.
fn shuffled(mut history: History) -> History {
    let mut dice = Dice(1);
    for at in 1..history.records.len() {
        let pair = &history.records[at - 1..=at];
        if pair[0].process != pair[1].process && dice.below(50) == 0 {
            history.records.swap(at - 1, at);
        }
    }
    history
}

#[test]
fn simulator_runs_are_valid_with_degraded_recordings() {
    for (file, run) in mutate::runs() {
        let mut logless = run.clone();
        (logless.txns, logless.header.txns) = (Vec::new(), None);
        for (which, history) in [
            ("without notification zxids", nameless(run.clone())),
            ("shuffled", shuffled(run)),
            ("without the servers' log", logless),
        ] {
            let verdict = check_verified(&history, &Options::default());
            let which = format!("{} {which}", file.display());
            assert!(matches!(verdict, Verdict::Valid(_)), "{which}: {verdict}");
        }
    }
}
