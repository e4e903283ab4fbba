//! Tests histories whose responses fit several orders, of which only some explain the notifications.
//!
//! Session 1 is closed at zxid 20, and session 2 watches.

use crate::{handwritten, op};
use gamekeeper_checker::history::EventType::{NodeChildrenChanged, NodeDataChanged, NodeDeleted};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, Verdict, check_verified, check_with_certificate};
use handwritten::*;

const CLOSE: i64 = 20;

fn lost(session: i64, op: Op) -> Line {
    indeterminate(session, (12, 14), op)
}

fn lost_ephemeral(path: &str) -> Line {
    lost(1, create_with(path, true, path.ends_with('-')))
}

fn watch(path: &str, mode: WatchMode, zxid: i64) -> Line {
    let op = op::add_watch(path, mode);
    request(2, (20, 21), op, zxid, Ok(Reply::Done))
}

fn close() -> Line {
    closed(1, (30, 31), CLOSE)
}

fn at_close(event: EventType, path: &str) -> Line {
    notify(2, 32, event, path, CLOSE)
}

/// A response to the watcher, before which all its notifications must have arrived.
fn caught_up() -> Line {
    exists(2, (40, 41), "/a", CLOSE, Ok(A0))
}

/// Keeps session 1 from expiring before its close.
fn with_timeout(lines: &[Line]) -> Vec<Line> {
    let connecting = SessionEvent::Connecting {
        session: 0,
        last_zxid_seen: 0,
    };
    [
        &[session_event(1, 0, connecting), connected(1, 1, 30_000)],
        lines,
    ]
    .concat()
}

#[test]
fn close_deletes_the_node_of_an_unanswered_create() {
    for (created, watched, mode, event, path) in [
        ("/e", "/e", WatchMode::Persistent, NodeDeleted, "/e"),
        ("/q/e", "/q", WatchMode::Recursive, NodeDeleted, "/q/e"),
        (
            "/q/e",
            "/q",
            WatchMode::Persistent,
            NodeChildrenChanged,
            "/q",
        ),
        (
            "/q/e-",
            "/",
            WatchMode::Recursive,
            NodeDeleted,
            "/q/e-0000000003",
        ),
    ] {
        for zxid in [CLOSE, -1] {
            let notified = notify(2, 32, event, path, zxid);
            let mut lines = [
                lost_ephemeral(created),
                watch(watched, mode, 10),
                close(),
                notified,
            ];
            assert_valid(&lines);
            assert_violates(Property::WatchNotSpurious, &lines[1..], &[]);
            lines[0] = lost(1, op::create("/x/other", ""));
            assert_violates(Property::WatchNotSpurious, &lines, &[]);
        }
    }
}

#[test]
fn unanswered_create_explains_a_deletion_only_if_the_responses_allow_it() {
    let lines = [
        lost_ephemeral("/e"),
        watch("/e", WatchMode::Persistent, 10),
        exists(3, (25, 26), "/e", CLOSE - 1, Err(ErrorCode::NO_NODE)),
        close(),
        at_close(NodeDeleted, "/e"),
    ];
    assert_violates(Property::WatchNotSpurious, &lines, &[2]);
}

#[test]
fn sequential_name_in_a_notification_needs_earlier_creates() {
    for close in [close(), indeterminate(1, (30, 31), Op::Close)] {
        let lines = |path| {
            [
                lost_ephemeral("/q/e-"),
                lost(3, op::create("/q/other", "")),
                watch("/q", WatchMode::Recursive, 10),
                close.clone(),
                at_close(NodeDeleted, path),
            ]
        };
        assert_valid(&lines("/q/e-0000000004"));
        assert_violates(Property::WatchNotSpurious, &lines("/q/e-0000000005"), &[]);
    }
}

#[test]
fn each_notification_of_a_parent_needs_a_child() {
    let mut lines = vec![
        lost_ephemeral("/q/e"),
        lost_ephemeral("/q/f"),
        watch("/q", WatchMode::Persistent, 10),
        close(),
    ];
    lines.extend(vec![at_close(NodeChildrenChanged, "/q"); 2]);
    assert_valid(&lines);
    lines.push(at_close(NodeChildrenChanged, "/q"));
    assert_violates(Property::WatchOneShot, &lines, &[]);
}

#[test]
fn unanswered_delete_excuses_a_notification_only_if_it_precedes_the_watch() {
    let lines = |watched_at| {
        with_timeout(&[
            ephemeral(1, (5, 6), 5),
            lost(3, op::delete("/e", -1)),
            watch("/e", WatchMode::Persistent, watched_at),
            close(),
            caught_up(),
        ])
    };
    assert_valid(&lines(6));
    assert_violates(Property::WatchOneShot, &lines(5), &[]);
}

#[test]
fn notifications_without_zxids_are_counted() {
    let child = |session, path: &str, zxid| {
        let op = create_with(path, true, false);
        request(session, (5, 6), op, zxid, Ok(Reply::Path(path.into())))
    };
    let lines = |watched_at, notifications| {
        let mut lines = vec![
            child(1, "/q/e", 5),
            child(4, "/q/f", 6),
            lost(3, op::delete("/q/e", -1)),
            watch("/q", WatchMode::Persistent, watched_at),
            close(),
            request(
                4,
                (33, 34),
                op::delete("/q/f", -1),
                CLOSE + 1,
                Ok(Reply::Done),
            ),
            exists(2, (40, 41), "/a", CLOSE + 1, Ok(A0)),
        ];
        let notified = notify(2, 35, NodeChildrenChanged, "/q", -1);
        lines.extend(vec![notified; notifications]);
        with_timeout(&lines)
    };
    assert_valid(&lines(6, 2));
    assert_violates(Property::WatchOneShot, &lines(6, 1), &[]);
    // The unanswered delete can precede this watch, unless a response rules that out.
    let mut later = lines(7, 1);
    assert_valid(&later);
    let names = Reply::Names(["e", "f"].map(Into::into).into());
    later.push(request(5, (22, 23), op::children("/q"), 7, Ok(names)));
    assert_violates(Property::WatchOneShot, &later, &[]);
}

#[test]
fn deletion_without_a_zxid_needs_a_session_that_can_have_ended() {
    let lines = |notified_at| {
        with_timeout(&[
            lost_ephemeral("/e"),
            watch("/e", WatchMode::Persistent, 10),
            close(),
            notify(2, notified_at, NodeDeleted, "/e", -1),
        ])
    };
    assert_valid(&lines(32));
    assert_violates(Property::WatchNotSpurious, &lines(25), &[]);
}

#[test]
fn unanswered_create_hides_a_node_only_if_it_can_have_succeeded() {
    let restricted = |time| {
        let mut create = op::create("/x", "");
        if let Op::Create { acl, .. } = &mut create {
            *acl = [Acl::new(31 - 1, "world", "anyone")].into();
        }
        indeterminate(3, time, create)
    };
    let lines = |before: &[Line]| {
        let unnotified = [
            watch("/x", WatchMode::Persistent, 10),
            request(4, (30, 31), op::delete("/x", -1), CLOSE, Ok(Reply::Done)),
            create(4, (32, 33), "/x", CLOSE + 1),
            exists(2, (40, 41), "/a", CLOSE, Ok(A0)),
        ];
        [before, &unnotified].concat()
    };
    let delete = || indeterminate(5, (5, 6), op::delete("/x", -1));
    assert_valid(&lines(&[delete(), restricted((7, 8))]));
    assert_violates(Property::WatchOneShot, &lines(&[restricted((7, 8))]), &[]);
    let too_late = lines(&[delete(), restricted((50, 51))]);
    assert_violates(Property::WatchOneShot, &too_late, &[]);
}

#[test]
fn complete_log_rules_out_the_order_that_would_excuse_a_notification() {
    let lines = with_timeout(&[
        ephemeral(1, (5, 6), 5),
        lost(3, op::delete("/e", -1)),
        watch("/e", WatchMode::Persistent, 6),
        close(),
        caught_up(),
    ]);
    let mut history = history(start(), &lines);
    let txn = |(zxid, kind)| Txn {
        zxid,
        session: 1,
        xid: 0,
        kind,
    };
    history.txns = [(5, TxnKind::Write), (CLOSE, TxnKind::Close)]
        .map(txn)
        .into();
    assert_eq!(verify(&history).word(), "valid");
    history.header.txns = Some(2);
    assert_eq!(verify(&history).property(), Some(Property::WatchOneShot));
}

#[test]
fn close_of_a_node_that_was_seen_needs_no_search() {
    let stat = Stat {
        ephemeral_owner: 1,
        ..stat(10, 10, 0, "")
    };
    for create in [ephemeral(1, (5, 6), 10), lost_ephemeral("/e")] {
        let lines = with_timeout(&[
            indeterminate(3, (2, 3), op::delete("/e", -1)),
            create,
            get_watching(2, (20, 21), "/e", "", stat, 15, true),
            close(),
            caught_up(),
        ]);
        let mut steps = 0;
        let (verdict, _) =
            check_with_certificate(&history(start(), &lines), &Options::default(), &mut steps);
        assert_eq!(
            verdict.property(),
            Some(Property::WatchBeforeData),
            "{verdict}"
        );
        assert!(steps < 100, "{steps}");
    }
}

#[test]
fn later_notification_may_skip_a_close_that_deleted_nothing() {
    for zxid in [CLOSE + 1, -1] {
        let lines = with_timeout(&[
            ephemeral(1, (5, 6), 5),
            lost(3, op::delete("/e", -1)),
            watch("/", WatchMode::Recursive, 10),
            close(),
            set(4, (35, 36), "/x", "1", stat(2, CLOSE + 1, 1, "1")),
            notify(2, 37, NodeDataChanged, "/x", zxid),
        ]);
        assert_valid(&lines);
        let without_delete = [&lines[..3], &lines[4..]].concat();
        assert_violates(Property::WatchOneShot, &without_delete, &[]);
    }
}

#[test]
fn unanswered_set_acl_may_permit_a_notification() {
    let restricted = [Acl::new(31 - 1, "world", "anyone")];
    let stat = Stat { aversion: 1, ..A0 };
    let restrict = op::set_acl("/a", &restricted, -1);
    let lines = [
        request(3, (5, 6), restrict, 5, Ok(Reply::Stat(stat))),
        lost(3, op::set_acl("/a", &Acl::open(), -1)),
        watch("/a", WatchMode::Persistent, 10),
        request(4, (30, 31), op::delete("/a", -1), 20, Ok(Reply::Done)),
        notify(2, 32, NodeDeleted, "/a", 20),
    ];
    assert_valid(&lines);
    assert_violates(
        Property::AccessControl,
        &[&lines[..1], &lines[2..]].concat(),
        &[],
    );
}

#[test]
fn strict_check_prefers_an_order_without_a_known_bug() {
    let strict = Options {
        strict: true,
        ..Options::default()
    };
    let header = Header {
        sync: SyncGuarantee::Leader,
        ..start()
    };
    let child = create_with("/q/e", true, false);
    let lines = [
        lost(3, op::create("/q/other", "")),
        request(1, (5, 6), child, 5, Ok(Reply::Path("/q/e".into()))),
        close(),
        request(
            2,
            (32, 33),
            op::delete("/q", -1),
            CLOSE + 1,
            Err(ErrorCode::NOT_EMPTY),
        ),
    ];
    let verdict = |lines| check_verified(&history(header.clone(), lines), &strict);
    assert_eq!(verdict(&lines).word(), "valid");
    assert_eq!(
        verdict(&lines[1..]).property(),
        Some(Property::LinearizableWrites)
    );
}

#[test]
fn exhausted_budget_cites_the_mismatch_unless_a_violation_is_certain() {
    let mut lines = vec![
        lost_ephemeral("/e"),
        watch("/e", WatchMode::Persistent, 10),
        close(),
        at_close(NodeDeleted, "/e"),
    ];
    let verdict = check_verified(&history(start(), &lines), &with_tries(0));
    let cited = "possible violation of P12 watch-not-spurious at record 7 (the notification of NodeDeleted on /e";
    assert!(
        matches!(&verdict, Verdict::Unknown(reason) if reason.starts_with(cited)),
        "{verdict}"
    );
    let op = op::add_watch("/x", WatchMode::Persistent);
    lines.push(request(3, (20, 21), op, 10, Ok(Reply::Done)));
    lines.push(notify(3, 33, NodeDeleted, "/x", CLOSE));
    let verdict = check_verified(&history(start(), &lines), &with_tries(0));
    assert_eq!(verdict.property(), Some(Property::WatchNotSpurious));
}
