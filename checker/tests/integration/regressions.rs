//! Minimal histories for which the checker once gave a wrong verdict.
//!
//! They were found by the enumerator (`agree.rs`), by mutating runs of the simulator
//! (`mutators.rs`), or by recording real servers. Each comment starts with the wrong result, and
//! then gives its cause.

use crate::{handwritten, op};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, check_with_certificate};
use handwritten::*;

fn assert_violates(property: Property, lines: &[Line]) {
    handwritten::assert_violates(property, lines, &[]);
}

fn completed(op: Op, zxid: i64, result: Result<Reply, ErrorCode>) -> Line {
    request(1, (20, 21), op, zxid, result)
}

/// Wrongly valid: the checker accepted reads that failed with an error that only writes return.
#[test]
fn reads_and_syncs_cannot_fail_with_write_errors() {
    let path: Path = "/a".into();
    let get = op::get(path.clone());
    let rejected = |op, code| [completed(op, 4, Err(code))];
    let kind = Property::LinearizableWrites;
    assert_violates(kind, &rejected(get, ErrorCode::BAD_VERSION));
    assert_violates(kind, &rejected(Op::Sync { path }, ErrorCode::NO_NODE));
}

/// Panic: the checker looked for the path of a close, which has none.
#[test]
fn close_cannot_fail_with_a_tree_error() {
    let lines = [completed(Op::Close, 5, Err(ErrorCode::NO_NODE))];
    assert_violates(Property::LinearizableWrites, &lines);
}

/// Wrongly valid: an indeterminate write got a zxid from before the history.
#[test]
fn an_indeterminate_delete_does_not_explain_the_state_before_it() {
    let unacked = indeterminate(2, (0, 10), op::delete("/a", -1));
    let get = op::get("/a");
    let gone = |zxid| completed(get.clone(), zxid, Err(ErrorCode::NO_NODE));
    assert_violates(Property::OneOrder, &[unacked.clone(), gone(4)]);
    assert_valid(&[unacked, gone(5)]);
}

/// Wrongly valid: the node once had an ACL that denied the client read access, so the checker
/// assumed that the notification might have been suppressed. But the notification did arrive, and
/// was late.
#[test]
fn delivered_notification_is_not_treated_as_suppressed() {
    let acl = |acl: Vec<Acl>| op::set_acl("/a", &acl, -1);
    let shown = |aversion, stat: Stat| Ok(Reply::Stat(Stat { aversion, ..stat }));
    let changed = Stat {
        aversion: 2,
        ..stat(1, 7, 1, "1")
    };
    let closing = acl(vec![Acl::new(31, "digest", "owner:hash")]);
    let lines = [
        connected_from(3, 0, 0, Some("10.0.0.1")),
        auth(3, 0, "owner:hash"),
        session_event(3, 1, SessionEvent::AuthDone { ok: true }),
        request(3, (2, 3), closing, 5, shown(1, A0)),
        request(3, (4, 5), acl(Acl::open().to_vec()), 6, shown(2, A0)),
        get_watching(1, (6, 7), "/a", "0", Stat { aversion: 2, ..A0 }, 6, true),
        set(2, (8, 9), "/a", "1", changed),
        get(1, (10, 11), "/a", "1", changed, 7),
        notify(1, 12, EventType::NodeDataChanged, "/a", 7),
    ];
    assert_violates(Property::WatchBeforeData, &lines);
}

/// Wrongly valid: an indeterminate create got a zxid with the counter 0.
#[test]
fn no_transaction_has_a_zxid_with_counter_zero() {
    let unacked = indeterminate(2, (0, 10), create_with("/a/k", false, false));
    let parent = Stat {
        num_children: 1,
        cversion: 1,
        pzxid: 1 << 32,
        ..A0
    };
    let lines = [unacked, exists(1, (20, 21), "/a", 1 << 32 | 1, Ok(parent))];
    assert_violates(Property::ZxidSanity, &lines);
}

/// Wrongly invalid: the checker took the Stat of a multi's first part for the state after the whole
/// multi. It then attributed the extra version to the second part, instead of to the indeterminate
/// set before the multi.
#[test]
fn an_indeterminate_set_is_counted_before_a_multi_that_sets_twice() {
    let shown = |version| Ok(Reply::Stat(stat(1, 6, version, "1")));
    let ops = vec![op::set("/a", "1", -1); 2];
    let reply = Reply::Multi(vec![shown(2), shown(3)]);
    let lines = [
        get(1, (0, 1), "/a", "0", A0, 4),
        indeterminate(2, (2, 3), op::set("/a", "9", -1)),
        request(1, (4, 5), Op::Multi { ops }, 6, Ok(reply)),
    ];
    assert_valid(&lines);
}

/// Wrongly invalid: a notification without a zxid was matched with the completed create, although
/// an indeterminate create may have caused it. Another notification therefore seemed to be late.
#[test]
fn indeterminate_write_may_explain_an_earlier_notification() {
    let watching = |path: &str, time| {
        let op = op::exists_watching(path);
        request(1, time, op, 4, Err(ErrorCode::NO_NODE))
    };
    let unacked = |op, time| indeterminate(2, time, op);
    let gone = op::delete("/a/x", -1);
    let lines = [
        watching("/a/x", (0, 1)),
        watching("/a/k", (0, 1)),
        unacked(create_with("/a/x", false, false), (2, 9)),
        unacked(gone, (3, 9)),
        create(3, (4, 5), "/a/k", 7),
        create(3, (6, 7), "/a/x", 8),
        notify(1, 10, EventType::NodeCreated, "/a/x", -1),
        notify(1, 11, EventType::NodeCreated, "/a/k", -1),
    ];
    assert_valid(&lines);
}

/// Wrongly valid: the checker let an indeterminate delete explain a read, although the same session
/// had sent the delete after the read.
#[test]
fn indeterminate_write_is_ordered_after_earlier_requests_of_its_session() {
    let delete = |session, time| indeterminate(session, time, op::delete("/a", -1));
    let lines = [
        exists(1, (10, 30), "/a", 6, Err(ErrorCode::NO_NODE)),
        delete(1, (11, 40)),
        delete(2, (12, 40)),
    ];
    assert_valid(&lines);
    assert_violates(Property::OneOrder, &lines[..2]);
    // The same holds if the deletes are abandoned before the read completes.
    let mut lines = lines;
    lines[0] = exists(1, (10, 50), "/a", 6, Err(ErrorCode::NO_NODE));
    assert_valid(&lines);
    assert_violates(Property::OneOrder, &lines[..2]);
}

/// Wrongly unknown: the search spent its budget on indeterminate writes, although no state of the
/// tree can produce this response.
#[test]
fn indeterminate_writes_cannot_explain_an_impossible_response() {
    let unacked = |session, op| indeterminate(session, (0, 10), op);
    let delete = |version| op::delete("/a", version);
    let lines = [
        unacked(2, delete(-1)),
        unacked(2, delete(1)),
        unacked(3, create_with("/a", true, false)),
        unacked(3, op::set("/a", "1", 1)),
        unacked(3, create_with("/a", true, false)),
        exists(1, (20, 21), "/a", 1 << 32 | 2, Err(ErrorCode::BAD_VERSION)),
    ];
    assert_violates(Property::LinearizableWrites, &lines);
}

/// Wrongly unknown: the search stopped at a depth of six, although there were few candidates.
#[test]
fn indeterminate_writes_without_a_delete_cannot_explain_a_missing_node() {
    let unacked = |session, op| indeterminate(session, (0, 10), op);
    let twice = Op::Multi {
        ops: vec![
            create_with("/a", true, false),
            create_with("/a", false, false),
        ],
    };
    let set = |version| op::set("/a", "1", version);
    let lines = [
        unacked(3, create_with("/a", false, false)),
        unacked(3, twice),
        unacked(2, set(0)),
        unacked(1, create_with("/a", false, false)),
        unacked(2, set(-1)),
        unacked(2, set(0)),
        request(3, (20, 21), set(-1), 11, Err(ErrorCode::NO_NODE)),
    ];
    let verdict = verify(&history(start(), &lines));
    assert_eq!(verdict.word(), "invalid", "{verdict}");
}

/// Wrongly invalid: one multi creates a node, sets it, deletes it and creates it again. The version
/// of the first node says nothing about the second, although both have the same zxid.
#[test]
fn version_restarts_when_a_multi_recreates_a_node() {
    let unacked = |session, op| indeterminate(session, (3, 10), op);
    let make = create_with("/q/n", false, false);
    let set = op::set("/q/n", "", -1);
    let delete = op::delete("/q/n", -1);
    let made = Ok(Reply::Path("/q/n".into()));
    let was_set = |version| Ok(Reply::Stat(stat(5, 5, version, "")));
    let ops = vec![make.clone(), set.clone(), set.clone(), delete, make];
    let results = vec![made.clone(), was_set(1), was_set(2), Ok(Reply::Done), made];
    let twice = request(1, (1, 2), Op::Multi { ops }, 5, Ok(Reply::Multi(results)));
    let seen = |stat: Stat| exists(9, (5000, 5001), "/q/n", 9, Ok(stat));
    let acl = op::set_acl("/q/n", &Acl::open(), -1);
    let once = Stat {
        aversion: 1,
        ..stat(5, 5, 0, "")
    };
    let unacked_acl = [twice.clone(), unacked(2, acl), seen(once)];
    let unacked_sets = [
        twice,
        unacked(2, set.clone()),
        unacked(3, set),
        seen(stat(5, 8, 2, "")),
    ];
    for lines in [&unacked_acl[..], &unacked_sets[..]] {
        let (verdict, _) =
            check_with_certificate(&history(start(), lines), &Options::default(), &mut 0);
        assert_eq!(verdict.word(), "valid", "{verdict}");
    }
}

/// Wrongly valid: an indeterminate multi that deletes a node got a zxid at which the node had a
/// child.
#[test]
fn indeterminate_multi_cannot_delete_a_node_while_it_has_a_child() {
    let recreate = vec![
        op::delete("/x", -1),
        create_with("/x", false, false),
        op::set("/x", "1", -1),
    ];
    let completed = |time, zxid, op| request(1, time, op, zxid, Ok(Reply::Done));
    let lines = [
        indeterminate(3, (0, 30), Op::Multi { ops: recreate }),
        create(1, (1, 2), "/x/k", 5),
        completed((3, 4), 7, op::delete("/x/k", -1)),
        completed((20, 21), 8, op::delete("/x", 1)),
    ];
    assert_violates(Property::ConditionalWrites, &lines);
}

/// Asserts that `lines` are valid together with the following history. A client's removeWatches is
/// lost, so its recursive watch may still be registered. The client is notified that indeterminate
/// requests deleted and created `/a`. Much later, a completed request deletes `/a`.
fn assert_valid_with_uncertain_watch(lines: Vec<Line>) {
    let served = |op| request(9, (1, 2), op, 4, Ok(Reply::Done));
    let unacked = |session, time, op| Indeterminate { session, time, op };
    let path: Path = "/".into();
    let mode = WatchMode::Recursive;
    let watches = WatchKind::Any;
    let delete = op::delete("/a", -1);
    let deleted = request(6, (60, 61), delete.clone(), 60, Ok(Reply::Done));
    let mut scenario = vec![
        served(op::add_watch(path.clone(), mode)),
        unacked(9, (3, 4), op::remove_watches(path.clone(), watches)),
        unacked(2, (5, 9), delete),
        unacked(3, (5, 9), create_with("/a", false, false)),
        unacked(4, (5, 9), op::set("/x", "never", -1)),
        notify(9, 7, EventType::NodeDeleted, "/a", -1),
        notify(9, 8, EventType::NodeCreated, "/a", -1),
        deleted,
        set(5, (90, 91), "/y", "2", stat(3, 90, 2, "2")),
    ];
    scenario.extend(lines);
    assert_valid(&scenario);
}

/// Wrongly invalid (P7, no-future-reads): when a watch had too many cursors (possible positions in
/// its list of events), the checker kept only the last. The next notification then seemed to
/// precede the write it reported.
#[test]
fn cursor_overflow_keeps_earlier_matches_possible() {
    let event = EventType::NodeDataChanged;
    let x = |at: u64, version: i32| set(1, (at, at), "/x", "1", stat(2, at as i64, version, "1"));
    let mut lines: Vec<Line> = (10..22)
        .zip(1..)
        .map(|(at, version)| x(at, version))
        .collect();
    lines.extend((10..22).map(|at| notify(9, at + 1, event, "/x", -1)));
    lines.push(set(5, (30, 31), "/y", "1", stat(3, 30, 1, "1")));
    lines.push(notify(9, 31, event, "/y", -1));
    lines.extend((70..82).zip(13..).map(|(at, version)| x(at, version)));
    assert_valid_with_uncertain_watch(lines);
}

/// Wrongly invalid (P7, no-future-reads): the checker assumed that a watch had fired for every
/// write, although the watch might not have been registered.
#[test]
fn uncertain_watch_may_not_have_fired() {
    let was = stat(2, 10, 1, "1");
    let again = indeterminate(9, (14, 20), op::add_watch("/", WatchMode::Recursive));
    assert_valid_with_uncertain_watch(vec![
        set(1, (10, 11), "/x", "1", was),
        get(9, (12, 13), "/x", "1", was, 10),
        again,
        set(5, (30, 31), "/y", "1", stat(3, 30, 1, "1")),
        notify(9, 31, EventType::NodeDataChanged, "/y", -1),
    ]);
}

fn add_watch(path: &str, mode: WatchMode, time: (u64, u64), zxid: i64) -> Line {
    let path = path.into();
    request(1, time, Op::AddWatch { path, mode }, zxid, Ok(Reply::Done))
}

/// Wrongly invalid: for a persistent watch that may have been removed, the checker kept only the
/// last cursor (possible position in the list of events). The next notification therefore looked
/// like a duplicate.
#[test]
fn notification_of_an_indeterminate_write_need_not_advance_the_cursor() {
    let unacked = |op| indeterminate(2, (2, 99), op);
    let delete = op::delete("/k", -1);
    let remove = op::remove_watches("/", WatchKind::Data);
    let set_a = |version: i32, zxid| {
        let time = (zxid as u64, zxid as u64 + 1);
        set(3, time, "/a", "1", stat(1, zxid, version, "1"))
    };
    let mut lines = vec![
        add_watch("/", WatchMode::Recursive, (0, 1), 4),
        request(1, (1, 2), remove, 4, Ok(Reply::Done)),
        unacked(create_with("/k", false, false)),
        unacked(delete),
        unacked(op::set("/a", "2", -1)),
    ];
    lines.extend((1..15).map(|version| set_a(version, 6 + i64::from(version))));
    lines.push(set(3, (21, 22), "/x", "1", stat(2, 21, 1, "1")));
    lines.push(create(3, (22, 23), "/k", 22));
    lines.extend((15..30).map(|version| set_a(version, 8 + i64::from(version))));
    // The indeterminate create and delete took effect first.
    let notified = |event, path| notify(1, 100, event, path, -1);
    lines.push(notified(EventType::NodeCreated, "/k"));
    lines.push(notified(EventType::NodeDeleted, "/k"));
    lines.extend((1..15).map(|_| notified(EventType::NodeDataChanged, "/a")));
    lines.push(notified(EventType::NodeDataChanged, "/x"));
    assert_valid(&lines);
}

/// Wrongly invalid: it was uncertain when a watch had been registered. The checker matched its
/// notification with the first possible event, so the notification seemed to be late.
#[test]
fn watch_with_an_unknown_zxid_may_match_a_later_change() {
    let lines = [
        set(3, (0, 1), "/a", "1", stat(1, 5, 1, "1")),
        add_watch("/a", WatchMode::Persistent, (2, 3), 0),
        get_watching(1, (4, 5), "/y", "0", stat(3, 3, 0, "0"), 5, true),
        set(3, (6, 7), "/y", "1", stat(3, 6, 1, "1")),
        set(3, (8, 9), "/a", "2", stat(1, 7, 2, "2")),
        notify(1, 10, EventType::NodeDataChanged, "/y", -1),
        notify(1, 11, EventType::NodeDataChanged, "/a", -1),
    ];
    assert_valid(&lines);
}
