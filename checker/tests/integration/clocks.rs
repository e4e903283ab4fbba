//! Tests the header's `sync` guarantee and clock tolerances, just inside and just outside each
//! limit.

use crate::handwritten;
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Property, Verdict};
use handwritten::*;

fn verdict(header: Header, lines: &[Line]) -> Verdict {
    verify(&history(header, lines))
}

fn is_valid(header: &Header, lines: &[Line]) {
    let verdict = verdict(header.clone(), lines);
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

fn violates(header: &Header, lines: &[Line], property: Property) -> String {
    match verdict(header.clone(), lines) {
        Verdict::Invalid(violation) => {
            assert_eq!(violation.property, property, "{violation}");
            violation.reason
        }
        other => panic!("{other}"),
    }
}

fn of(sync: SyncGuarantee) -> Header {
    Header { sync, ..start() }
}

const SECOND_EPOCH: i64 = 1 << 32 | 1;

/// Session 1 completes a write at `zxid`. Session 2 sends a sync `later` ms afterwards, and its
/// next read misses the write.
fn missed(zxid: i64, later: u64) -> Vec<Line> {
    let sent = 10 + later;
    vec![
        connected(2, 0, 4000),
        set(1, (1, 10), "/a", "1", stat(1, zxid, 1, "1")),
        synced(2, (sent, sent + 1)),
        get(2, (sent + 2, sent + 3), "/a", "0", A0, 4),
    ]
}

#[test]
fn p8_quorum_sync_sees_every_completed_write() {
    let header = of(SyncGuarantee::Quorum);
    let reason = violates(&header, &missed(5, 1), Property::SyncThenRead);
    assert!(!reason.contains("leader"), "{reason}");
    // A deposed leader may be the cause, but with `sync = quorum` the stale read is still a
    // violation.
    let reason = violates(&header, &missed(SECOND_EPOCH, 1), Property::SyncThenRead);
    assert!(reason.contains("may still have been serving"), "{reason}");
    // The write completed at the same instant as the sync was sent, so the read need not see it.
    is_valid(&header, &missed(5, 0));
}

#[test]
fn p8_leader_sync_holds_while_there_is_one_leader() {
    let header = of(SyncGuarantee::Leader);
    let reason = violates(&header, &missed(5, 2001), Property::SyncThenRead);
    assert!(reason.contains("the only leader"), "{reason}");
    // Apache's leader may lag behind a follower, but by less than a tick.
    let Verdict::Valid(summary) = verdict(header, &missed(5, 2000)) else {
        panic!("a known bug must not be a violation");
    };
    assert_eq!(
        summary
            .known_bugs
            .iter()
            .map(|bug| bug.first.property)
            .collect::<Vec<_>>(),
        [Property::SyncThenRead]
    );
}

/// The old leader may serve for 2 * (syncLimit + 1) ticks, here 24 s, plus the session timeout of 4
/// s. That period starts at the new leader's first reply.
#[test]
fn p8_deposed_leader_serves_for_a_bounded_time() {
    let header = of(SyncGuarantee::Leader);
    let after = |ms| missed(SECOND_EPOCH, ms);
    is_valid(&header, &after(1));
    is_valid(&header, &after(28_000));
    let reason = violates(&header, &after(28_001), Property::SyncThenRead);
    assert!(reason.contains("stepped down"), "{reason}");
    // Clock drift and clock errors extend the period in which the old leader may serve.
    let drifting = Header {
        clock_drift_ppm: 1000,
        ..header.clone()
    };
    is_valid(&drifting, &after(28_028));
    violates(&drifting, &after(28_029), Property::SyncThenRead);
    let clock_error = Header {
        clock_error_ns: MS,
        ..header
    };
    is_valid(&clock_error, &after(28_002));
    violates(&clock_error, &after(28_003), Property::SyncThenRead);
}

#[test]
fn p8_is_not_checked_without_a_sync_guarantee() {
    is_valid(&of(SyncGuarantee::None), &missed(5, 1));
    is_valid(&of(SyncGuarantee::None), &missed(SECOND_EPOCH, 90_000));
}

/// A deposed leader may have served the first sync, but not the second one 40 s later.
#[test]
fn p8_a_later_sync_is_not_excused_by_an_earlier_one() {
    let mut lines = missed(SECOND_EPOCH, 1);
    lines.push(synced(2, (40_000, 40_001)));
    lines.push(get(2, (40_002, 40_003), "/a", "0", A0, 4));
    violates(&of(SyncGuarantee::Leader), &lines, Property::SyncThenRead);
}

fn clock_error(ms: u64) -> Header {
    Header {
        clock_error_ns: ms * MS,
        ..start()
    }
}

/// Each recorded time may be off by the clock error, so the order of two times is certain only if
/// they differ by more than twice the error.
#[test]
fn w1_times_within_the_clock_error_are_unordered() {
    let apart = |ms: u64| {
        [
            create(1, (0, 10), "/m", 6),
            create(2, (10 + ms, 50), "/n", 5),
        ]
    };
    violates(&clock_error(0), &apart(1), Property::LinearizableWrites);
    violates(&clock_error(10), &apart(21), Property::LinearizableWrites);
    is_valid(&clock_error(10), &apart(20));
    is_valid(&clock_error(0), &apart(0));
}

#[test]
fn r3_read_may_precede_its_write_within_the_clock_error() {
    let one = stat(1, 5, 1, "1");
    let apart = |ms: u64| {
        [
            get(2, (0, 10), "/a", "1", one, 5),
            set(1, (10 + ms, 50), "/a", "1", one),
        ]
    };
    violates(&clock_error(0), &apart(1), Property::NoFutureReads);
    violates(&clock_error(10), &apart(21), Property::NoFutureReads);
    is_valid(&clock_error(10), &apart(20));
}

#[test]
fn r4_sync_covers_writes_that_certainly_completed_before_it() {
    violates(&clock_error(10), &missed(5, 21), Property::SyncThenRead);
    is_valid(&clock_error(10), &missed(5, 20));
}

fn expired(time: u64) -> Vec<Line> {
    let expiry = session_event(1, time, SessionEvent::Expired { session: 1 });
    vec![connected(1, 0, 10_000), ephemeral(1, (1, 2), 5), expiry]
}

/// The session is renewed at 1 ms and has a timeout of 10 s.
#[test]
fn p14_expiry_allows_for_clock_drift_and_error() {
    let exact = start();
    is_valid(&exact, &expired(10_001));
    violates(&exact, &expired(10_000), Property::NoEarlyExpiry);
    let drifting = Header {
        clock_drift_ppm: 500,
        ..start()
    };
    is_valid(&drifting, &expired(9_996));
    violates(&drifting, &expired(9_995), Property::NoEarlyExpiry);
    is_valid(&clock_error(10), &expired(9_981));
    violates(&clock_error(10), &expired(9_980), Property::NoEarlyExpiry);
}

/// The tolerance for clock drift also applies if the expiry is visible only because an ephemeral
/// node disappears.
#[test]
fn p14_ephemeral_deletion_allows_for_clock_drift() {
    let gone = |time: u64| {
        [
            connected(1, 0, 10_000),
            ephemeral(1, (1, 2), 5),
            exists(2, (time - 1, time), "/e", 9, Err(ErrorCode::NO_NODE)),
        ]
    };
    let drifting = Header {
        clock_drift_ppm: 500,
        ..start()
    };
    is_valid(&start(), &gone(10_001));
    violates(&start(), &gone(10_000), Property::NoEarlyExpiry);
    is_valid(&drifting, &gone(9_996));
    violates(&drifting, &gone(9_995), Property::NoEarlyExpiry);
}

/// With `sync = leader`, a write does not prove that the leader renewed its session.
#[test]
fn p14_write_does_not_renew_a_session_on_apache_zookeeper() {
    is_valid(&of(SyncGuarantee::Leader), &expired(5_000));
}
