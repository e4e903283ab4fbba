//! Tests that the checker accepts an error only if a server may return it. The tests try every
//! error code on requests that must succeed.

use crate::handwritten::*;
use crate::op;
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, Verdict, check};
use std::collections::BTreeSet;

/// Returns one request of every kind that is valid in the start state.
fn requests() -> Vec<Op> {
    let path = || Path::from("/a");
    let version = 0;
    let acl = Acl::open();
    let writes = vec![
        create_with("/m", false, false),
        create_with("/m", true, false),
        create_with("/q/n-", false, true),
        op::set("/a", "1", -1),
        op::set("/a", "1", 0),
        op::delete(path(), version),
    ];
    // Each multi is tested with an error for the whole request, and with an error in its first
    // part.
    let multi = |op: &Op| Op::Multi {
        ops: vec![op.clone(), op::set("/x", "1", -1)],
    };
    let others = vec![
        op::set_acl(path(), &acl, version),
        Op::Close,
        op::get("/a"),
        op::exists("/a"),
        op::children("/a"),
        Op::GetAcl { path: path() },
        Op::Sync { path: path() },
        op::add_watch(path(), WatchMode::Recursive),
        op::remove_watches(path(), WatchKind::Any),
    ];
    let multis: Vec<Op> = writes.iter().map(multi).collect();
    [writes, multis, others].concat()
}

fn connecting(session: i64, time: u64) -> Line {
    let event = SessionEvent::Connecting {
        session,
        last_zxid_seen: 4,
    };
    session_event(1, time, event)
}

fn add_watch(time: (u64, u64)) -> Line {
    let op = op::add_watch("/a", WatchMode::Persistent);
    request(1, time, op, 4, Ok(Reply::Done))
}

fn completed(time: (u64, u64), op: &Op, result: Result<Reply, ErrorCode>) -> Line {
    let zxid = if op.is_transaction() { 5 } else { 4 };
    request(1, time, op.clone(), zxid, result)
}

/// Builds a history in which a request is rejected at 3 ms, soon after the client has connected and
/// watched `/a`.
fn scenario(op: &Op, result: Result<Reply, ErrorCode>) -> Vec<Line> {
    let connected = connected(1, 1, 4000);
    let watching = add_watch((1, 2));
    vec![
        connecting(0, 1),
        connected,
        watching,
        completed((3, 4), op, result),
    ]
}

/// Returns one line for each error code that the checker considers valid for some request. The line
/// contains the error code and the names of those requests.
fn accepted(header: Header) -> Vec<String> {
    let mut accepted = Vec::new();
    for code in (-130..=0).rev().map(ErrorCode) {
        let mut names = BTreeSet::new();
        let mut wrong = 0;
        for op in requests() {
            let mut replies = vec![("", Err(code))];
            if matches!(op, Op::Multi { .. }) {
                let parts = vec![Err(code), Err(ErrorCode::RUNTIME_INCONSISTENCY)];
                replies.push((" part", Ok(Reply::Multi(parts))));
            }
            for (part, reply) in replies {
                let lines = scenario(&op, reply);
                match check(&history(header.clone(), &lines), &Options::default()) {
                    Verdict::Valid(_) => drop(names.insert(format!("{}{part}", op.name()))),
                    _ => wrong += 1,
                }
            }
        }
        let names: Vec<String> = names.into_iter().collect();
        match (names.is_empty(), wrong) {
            (true, _) => {}
            (false, 0) => accepted.push(format!("{code}: all")),
            (false, _) => accepted.push(format!("{code}: {}", names.join(" "))),
        }
    }
    accepted
}

/// A transaction may be larger than the servers allow.
const TOO_LARGE: &str = "MarshallingError: create delete multi multi part set set_acl";

#[test]
fn unjustified_rejections_are_violations() {
    assert_eq!(accepted(start()), [TOO_LARGE]);
}

#[test]
fn apache_may_reject_for_more_reasons() {
    let sync = SyncGuarantee::Leader;
    // ClickHouse Keeper returns these errors when it does not know the outcome.
    let any = "add_watch children close create delete exists get get_acl multi remove_watches set \
               set_acl sync";
    let expected = [
        &*format!("ConnectionLoss: {any}"),
        "MarshallingError: all",
        "Unimplemented: add_watch remove_watches",
        &*format!("OperationTimeout: {any}"),
        "UnknownSession: all",
        "NotReadOnly: create delete multi multi part set set_acl sync",
        "EphemeralOnLocalSession: create multi multi part",
        "SessionClosedRequireSaslAuth: all",
        "QuotaExceeded: create multi multi part set",
        "ThrottledOp: all",
    ];
    assert_eq!(accepted(Header { sync, ..start() }), expected);
}

#[test]
fn unrecorded_writes_explain_only_errors_that_depend_on_the_tree() {
    let world = World::Open;
    let expected = [
        TOO_LARGE,
        "NoNode: children create delete exists get get_acl multi multi part set set_acl",
        "NoAuth: children create delete exists get get_acl multi multi part set set_acl",
        "BadVersion: delete multi multi part set set_acl",
        "NoChildrenForEphemerals: create multi multi part",
        "NodeExists: create multi multi part",
        "NotEmpty: delete multi multi part",
    ];
    assert_eq!(accepted(Header { world, ..start() }), expected);
}

fn assert_wrong(property: Property, lines: &[Line]) {
    assert_violates(property, lines, &[lines.len() - 1]);
}

#[test]
fn a_session_has_moved_only_if_it_was_attached_again() {
    let op = op::set("/a", "1", -1);
    let moved = |time| completed((time, time + 1), &op, Err(ErrorCode::SESSION_MOVED));
    let begin = connected(1, 0, 4000);
    let again = connecting(1, 5);
    assert_wrong(Property::LinearizableWrites, &[begin.clone(), moved(3)]);
    assert_valid(&[begin, again, moved(6)]);
    // Nothing is known about a session whose start was not recorded.
    assert_valid(&[moved(3)]);
}

#[test]
fn a_watch_may_exceed_the_memory_limit_only_after_many_others() {
    let op = op::add_watch("/b", WatchMode::Persistent);
    let after = |watches: u64| {
        let mut lines: Vec<Line> = (0..watches)
            .map(|n| add_watch((2 * n, 2 * n + 1)))
            .collect();
        lines.push(completed((300, 301), &op, Err(ErrorCode::QUOTA_EXCEEDED)));
        lines
    };
    assert_wrong(Property::LinearizableWrites, &after(99));
    assert_valid(&after(100));
}

#[test]
fn quota_exceeded_requires_a_quota() {
    let op = op::set("/a", "1", -1);
    let exceeded = completed((2, 3), &op, Err(ErrorCode::QUOTA_EXCEEDED));
    let limits = |path: &str| {
        let op = op::set(format!("/zookeeper/quota{path}/zookeeper_limits"), "", -1);
        completed((0, 1), &op, Err(ErrorCode::NO_NODE))
    };
    assert_valid(&[limits("/a"), exceeded.clone()]);
    assert_wrong(Property::LinearizableWrites, &[limits("/q"), exceeded]);
    let sibling = op::create("/ab", "1");
    let exceeded = completed((2, 3), &sibling, Err(ErrorCode::QUOTA_EXCEEDED));
    assert_valid(&[limits("/ab"), exceeded.clone()]);
    assert_wrong(Property::LinearizableWrites, &[limits("/a"), exceeded]);
}

#[test]
fn a_low_disk_explains_quota_exceeded_for_writes_that_can_grow_the_data() {
    let is_valid = |op: &Op, low_disk_until_ns| {
        let mut history = history(
            start(),
            &[completed((2, 3), op, Err(ErrorCode::QUOTA_EXCEEDED))],
        );
        history.header.low_disk_until_ns = low_disk_until_ns;
        verify(&history).word() == "valid"
    };
    assert!(is_valid(&op::set("/a", "1", -1), u64::MAX));
    assert!(!is_valid(&op::set("/a", "1", -1), 1));
    assert!(!is_valid(&op::delete("/a", -1), u64::MAX));
}

#[test]
fn the_acl_of_the_limited_node_explains_no_auth_on_a_quota_node() {
    let limits = "/zookeeper/quota/a/zookeeper_limits";
    let closed = [Acl::new(1, "world", "anyone")];
    for op in [
        op::delete(limits, -1),
        op::set(limits, "", -1),
        op::set_acl(limits, &[Acl::new(31, "world", "anyone")], -1),
        op::create("/zookeeper/quota/a/inner", ""),
    ] {
        let verdict = |closed_node: &str| {
            let lines = [
                create(1, (4, 5), "/zookeeper/quota/a", 5),
                create(1, (6, 7), limits, 6),
                indeterminate(2, (8, 9), op::set_acl(closed_node, &closed, -1)),
                request(1, (20, 21), op.clone(), 8, Err(ErrorCode::NO_AUTH)),
            ];
            verify(&history(start(), &lines)).word()
        };
        assert_eq!(verdict("/a"), "valid", "{op:?}");
        assert_eq!(verdict("/x"), "invalid", "{op:?}");
    }
}

#[test]
fn an_open_root_explains_no_auth_for_a_restrictive_acl_on_a_quota_node() {
    let dir = "/zookeeper/quota/a";
    for (perms, expected) in [(1, "valid"), (31, "invalid")] {
        let op = op::set_acl(dir, &[Acl::new(perms, "world", "anyone")], -1);
        let lines = [
            create(1, (4, 5), dir, 5),
            request(1, (20, 21), op, 6, Err(ErrorCode::NO_AUTH)),
        ];
        assert_eq!(verify(&history(start(), &lines)).word(), expected);
    }
}

#[test]
fn a_session_has_expired_only_after_its_timeout_or_its_close() {
    let op = op::exists("/a");
    let expired = |time| completed((time, time + 1), &op, Err(ErrorCode::SESSION_EXPIRED));
    let lines = [connected(1, 0, 100), create(1, (10, 11), "/m", 5)];
    let with = |more: &[Line]| [&lines, more].concat();
    assert_wrong(Property::NoEarlyExpiry, &with(&[expired(50)]));
    assert_valid(&with(&[expired(110)]));
    assert_valid(&with(&[closed(1, (20, 30), 6), expired(50)]));
    // The leader that was expiring the session may be replaced by one that is unaware of the
    // expiry.
    assert_valid(&with(&[expired(110), create(1, (120, 121), "/n", 6)]));
}

#[test]
fn bad_arguments_requires_an_invalid_path() {
    let delete = |path: &str| op::delete(path, -1);
    let reply = |op: &Op| [completed((0, 1), op, Err(ErrorCode::BAD_ARGUMENTS))];
    for path in ["", "m", "/a/", "/a//m", "/./m", "/a/..", "/\u{7f}", "/😀"] {
        assert_valid(&reply(&create_with(path, false, false)));
    }
    for path in ["/", "/zookeeper/quota"] {
        assert_valid(&reply(&delete(path)));
    }
    for (path, sequential) in [("/a/...", false), ("/a/", true), ("/a/.", true)] {
        let op = create_with(path, false, sequential);
        assert_wrong(Property::LinearizableWrites, &reply(&op));
    }
    assert_wrong(Property::LinearizableWrites, &reply(&delete("/a")));
}

#[test]
fn invalid_acl_requires_a_possibly_invalid_acl() {
    let set_acl = |acl: &[Acl]| op::set_acl("/a", acl, -1);
    let reply = |acl: &[Acl]| completed((2, 3), &set_acl(acl), Err(ErrorCode::INVALID_ACL));
    let done = session_event(1, 1, SessionEvent::AuthDone { ok: true });
    let known = [auth(1, 1, "ann:hash"), done];
    let lines = |acl: &[Acl]| [&[connected(1, 0, 4000)], &known[..], &[reply(acl)]].concat();
    let creator = [Acl::new(31, "auth", "")];
    for acl in [
        &[][..],
        &[Acl::new(31, "digest", "ann")],
        &[Acl::new(31, "sasl", "ann")],
    ] {
        assert_valid(&lines(acl));
    }
    assert_valid(&[reply(&creator)]);
    for acl in [&creator[..], &[Acl::new(1, "digest", "bob:hash")]] {
        assert_wrong(Property::AccessControl, &lines(acl));
    }
}

#[test]
fn digest_authentication_always_succeeds() {
    let lines = |scheme, ok| {
        let identity = Identity::new(scheme, "ann:hash");
        let events = [
            SessionEvent::Auth { identity },
            SessionEvent::AuthDone { ok },
        ];
        events.map(|event| session_event(1, 1, event))
    };
    assert_violates(Property::AccessControl, &lines("digest", false), &[0]);
    assert_valid(&lines("digest", true));
    assert_valid(&lines("sasl", false));
}

#[test]
fn a_registered_watch_is_found() {
    let op = |watches| op::remove_watches("/a", watches);
    let none = |time, watches| completed(time, &op(watches), Err(ErrorCode::NO_WATCHER));
    let once = |time| get_watching(1, time, "/a", "0", A0, 4, true);
    for (line, found, other) in [
        (add_watch((1, 2)), WatchKind::Persistent, WatchKind::Data),
        (once((1, 2)), WatchKind::Data, WatchKind::Children),
    ] {
        for kind in [found, WatchKind::Any] {
            let lines = [connected(1, 0, 4000), line.clone(), none((3, 4), kind)];
            assert_violates(Property::WatchOneShot, &lines, &[1, 2]);
        }
        assert_valid(&[connected(1, 0, 4000), line.clone(), none((3, 4), other)]);
        let removed = completed((3, 4), &op(WatchKind::Any), Ok(Reply::Done));
        assert_valid(&[
            connected(1, 0, 4000),
            line,
            removed,
            none((5, 6), WatchKind::Any),
        ]);
    }
}

#[test]
fn failed_multi_must_report_its_first_failing_operation() {
    let ops = |version| Op::Multi {
        ops: vec![
            op::set("/a", "1", version),
            create_with("/a//m", false, false),
        ],
    };
    let parts = vec![Err(ErrorCode::OK), Err(ErrorCode::BAD_ARGUMENTS)];
    let reply = |version| completed((0, 1), &ops(version), Ok(Reply::Multi(parts.clone())));
    assert_wrong(Property::ConditionalWrites, &[reply(7)]);
    // No part of the multi is applied.
    assert_valid(&[reply(0), get(1, (2, 3), "/a", "0", A0, 5)]);
}
