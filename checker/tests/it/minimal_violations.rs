//! A small history for each property that violates it. Without any one of its lines it is valid, or
//! violates the property given here.

use crate::handwritten;
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, check_verified};
use handwritten::*;

/// Checks `context` and `lines` together, and then without each line in turn. `left[i]` is the
/// property that is violated without line i.
fn violates(property: Property, context: &[Line], lines: &[Line], left: &[Option<Property>]) {
    assert_eq!(lines.len(), left.len());
    let checked = |lines: &[Line]| {
        let all = [context, lines].concat();
        check_verified(&history(start(), &all), &Options::default())
    };
    let verdict = checked(lines);
    assert_eq!(verdict.property(), Some(property), "{verdict}");
    for (index, left) in left.iter().enumerate() {
        let mut rest = lines.to_vec();
        rest.remove(index);
        let verdict = checked(&rest);
        let word = if left.is_some() { "invalid" } else { "valid" };
        assert_eq!(
            (verdict.word(), verdict.property()),
            (word, *left),
            "without line {index}: {verdict}"
        );
    }
}

fn one(path_created: i64, zxid: i64) -> Stat {
    after_set(path_created, zxid, 1, "1")
}

#[test]
fn p1_writes_linearizable() {
    let lines = [create(1, (0, 10), "/m", 6), create(2, (20, 30), "/n", 5)];
    violates(Property::LinearizableWrites, &[], &lines, &[None, None]);
}

#[test]
fn p2_conditional_operations() {
    let conditional = |session, time, data: &str, zxid| Request {
        session,
        time,
        zxid,
        op: set_op("/a", data, 0),
        result: Ok(Answer::Stat(after_set(1, zxid, 1, data))),
    };
    let lines = [
        conditional(1, (0, 10), "x", 5),
        conditional(2, (1, 11), "y", 6),
    ];
    violates(Property::ConditionalWrites, &[], &lines, &[None, None]);
}

#[test]
fn p3_session_fifo() {
    let lines = [
        set(1, (0, 10), "/a", "1", one(1, 6)),
        set(1, (1, 11), "/x", "1", one(2, 5)),
    ];
    violates(Property::SessionFifo, &[], &lines, &[None, None]);
}

#[test]
fn p4_read_your_writes() {
    let unseen = exists(1, (11, 20), "/m", 4, Err(ErrorCode::NO_NODE));
    let lines = [create(1, (0, 10), "/m", 5), unseen];
    violates(Property::ReadYourWrites, &[], &lines, &[None, None]);
}

#[test]
fn p5_monotonic_reads() {
    let two = after_set(1, 6, 2, "2");
    let context = [
        set(9, (0, 1), "/a", "1", one(1, 5)),
        set(9, (2, 3), "/a", "2", two),
    ];
    let lines = [
        get(1, (4, 5), "/a", "2", two, 6),
        get(1, (9, 12), "/a", "1", one(1, 5), 5),
    ];
    violates(Property::MonotonicReads, &context, &lines, &[None, None]);
}

#[test]
fn p6_one_order_for_all() {
    let lines = [
        set(1, (0, 30), "/a", "1", one(1, 5)),
        get(2, (10, 20), "/a", "0", A0, 5),
    ];
    violates(Property::OneOrder, &[], &lines, &[None, None]);
}

#[test]
fn p7_no_future_reads() {
    let lines = [
        get(2, (0, 5), "/a", "1", one(1, 5), 5),
        set(1, (10, 15), "/a", "1", one(1, 5)),
    ];
    let invented = Some(Property::NoFutureReads);
    violates(Property::NoFutureReads, &[], &lines, &[None, invented]);
}

#[test]
fn p8_sync_then_read() {
    let sync = Request {
        session: 2,
        time: (11, 12),
        zxid: 4,
        op: Op::Sync { path: "/a".into() },
        result: Ok(Answer::Done),
    };
    let lines = [
        set(1, (0, 10), "/a", "1", one(1, 5)),
        sync,
        get(2, (13, 14), "/a", "0", A0, 4),
    ];
    violates(Property::SyncThenRead, &[], &lines, &[None, None, None]);
}

#[test]
fn p9_durability() {
    let unseen = exists(2, (90, 99), "/m", 5, Err(ErrorCode::NO_NODE));
    let lines = [create(1, (0, 10), "/m", 5), unseen];
    violates(Property::Durability, &[], &lines, &[None, None]);
}

#[test]
fn p10_watch_before_data() {
    let lines = [
        get_watching(1, (0, 1), "/a", "0", A0, 4, true),
        set(2, (2, 3), "/a", "1", one(1, 5)),
        get(1, (4, 5), "/a", "1", one(1, 5), 5),
        notify(1, 6, EventType::NodeDataChanged, "/a", -1),
    ];
    let unasked = Some(Property::WatchNotSpurious);
    let invented = Some(Property::NoFutureReads);
    let missing = Some(Property::WatchBeforeData);
    violates(
        Property::WatchBeforeData,
        &[],
        &lines,
        &[unasked, invented, None, missing],
    );
}

#[test]
fn p11_one_shot() {
    let two = after_set(1, 6, 2, "2");
    let context = [
        set(2, (2, 3), "/a", "1", one(1, 5)),
        set(2, (4, 5), "/a", "2", two),
    ];
    let lines = [
        get_watching(1, (0, 1), "/a", "0", A0, 4, true),
        notify(1, 6, EventType::NodeDataChanged, "/a", 5),
        notify(1, 7, EventType::NodeDataChanged, "/a", 6),
    ];
    // The second change alone cannot be notified, because the first change consumed the watch.
    let spurious = Some(Property::WatchNotSpurious);
    violates(
        Property::WatchOneShot,
        &context,
        &lines,
        &[spurious, spurious, None],
    );
}

#[test]
fn p12_no_spurious_notification() {
    let op = Op::Exists {
        path: "/m".into(),
        watch: true,
    };
    let (session, time, zxid, result) = (1, (0, 1), 4, Err(ErrorCode::NO_NODE));
    let watching = Request {
        session,
        time,
        zxid,
        op,
        result,
    };
    let lines = [watching, notify(1, 3, EventType::NodeCreated, "/m", 5)];
    let unasked = Some(Property::WatchNotSpurious);
    violates(Property::WatchNotSpurious, &[], &lines, &[unasked, None]);
}

#[test]
fn p13_ephemerals_end_with_the_session() {
    let left = Stat {
        ephemeral_owner: 1,
        ..stat(5, 5, 0, "")
    };
    let lines = [
        ephemeral(1, (0, 10), 5),
        closed(1, (11, 20), 7),
        exists(2, (50, 51), "/e", 8, Ok(left)),
    ];
    // On its own, the Stat refers to a transaction that no client sent.
    let unexplained = Some(Property::StatArithmetic);
    violates(
        Property::EphemeralsEnd,
        &[],
        &lines,
        &[unexplained, None, None],
    );
}

#[test]
fn p14_no_early_expiry() {
    let lines = [
        connected(1, 0, 100),
        ephemeral(1, (0, 1), 5),
        exists(2, (60, 61), "/e", 9, Err(ErrorCode::NO_NODE)),
    ];
    violates(Property::NoEarlyExpiry, &[], &lines, &[None, None, None]);
}

#[test]
fn p15_sequential_names() {
    let made = |session, zxid| Request {
        session,
        time: (0, 10),
        zxid,
        op: create_with("/q/n-", false, true),
        result: Ok(Answer::Path("/q/n-0000000003".into())),
    };
    violates(
        Property::SequentialNames,
        &[],
        &[made(1, 8), made(2, 9)],
        &[None, None],
    );
}

#[test]
fn p16_multi_is_atomic() {
    let (x, y) = (one(2, 5), one(3, 5));
    let context = [both(
        vec![Ok(Answer::Stat(x)), Ok(Answer::Stat(y))],
        (0, 10),
    )];
    let lines = [
        get(2, (20, 21), "/x", "1", x, 5),
        get(2, (22, 23), "/y", "0", stat(3, 3, 0, "0"), 5),
    ];
    // The second read is at the multi's own zxid, so it misses its part even without the first
    // read.
    let parted = Some(Property::MultiAtomic);
    violates(Property::MultiAtomic, &context, &lines, &[parted, None]);
}

#[test]
fn p17_stat_arithmetic() {
    let lines = [
        set(1, (0, 10), "/a", "1", one(1, 5)),
        get(2, (11, 12), "/a", "1", after_set(1, 5, 0, "1"), 5),
    ];
    let invented = Some(Property::NoFutureReads);
    violates(Property::StatArithmetic, &[], &lines, &[invented, None]);
}

#[test]
fn p18_replicas_agree() {
    let lines = [
        get(1, (0, 1), "/a", "0", A0, 4),
        exists(2, (0, 1), "/a", 4, Err(ErrorCode::NO_NODE)),
    ];
    // On its own, the second read shows a node that disappeared without a delete.
    let gone = Some(Property::OneOrder);
    violates(Property::ReplicasAgree, &[], &lines, &[gone, None]);
}

#[test]
fn p19_zxid_sanity() {
    let lines = [create(1, (0, 10), "/m", 5), create(2, (1, 11), "/n", 5)];
    violates(Property::ZxidSanity, &[], &lines, &[None, None]);
}
