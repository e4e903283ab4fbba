//! getAllChildrenNumber, getEphemerals, whoAmI and checkWatches.

use crate::handwritten::*;
use crate::op;
use gamekeeper_checker::Property::{self, *};
use gamekeeper_checker::history::*;

/// Checks `before` and a read of session 1 after it. Returns None if the history is valid.
fn violated_in(
    header: Header,
    before: &[Line],
    op: Op,
    zxid: i64,
    result: SubReply,
) -> Option<Property> {
    let lines = [before, &[request(1, (100, 110), op, zxid, result)]].concat();
    let verdict = verify(&history(header, &lines));
    assert!(matches!(verdict.word(), "valid" | "invalid"), "{verdict}");
    verdict.property()
}

fn apache() -> Header {
    Header {
        sync: SyncGuarantee::Leader,
        ..start()
    }
}

fn count(
    before: &[Line],
    path: &str,
    zxid: i64,
    result: Result<i32, ErrorCode>,
) -> Option<Property> {
    let op = Op::AllChildrenNumber { path: path.into() };
    violated_in(start(), before, op, zxid, result.map(Reply::Number))
}

fn list(before: &[Line], prefix: &str, zxid: i64, paths: &[&str]) -> Option<Property> {
    let prefix = prefix.into();
    let reply = Reply::Paths(paths.iter().map(|&path| path.into()).collect());
    violated_in(start(), before, Op::Ephemerals { prefix }, zxid, Ok(reply))
}

fn who(header: Header, before: &[Line], listed: &str) -> Option<Property> {
    let identities = listed
        .split(' ')
        .map(|text| text.split_once(':').unwrap())
        .map(|(scheme, id)| Identity::new(scheme, id))
        .collect();
    violated_in(
        header,
        before,
        Op::WhoAmI,
        4,
        Ok(Reply::Identities(identities)),
    )
}

#[test]
fn count_includes_every_descendant_at_its_zxid() {
    let before = [
        create(2, (1, 2), "/a/b", 5),
        create(2, (3, 4), "/a/b/c", 6),
        create(2, (5, 6), "/ab", 7),
    ];
    for (path, zxid, number) in [("/a", 5, 1), ("/a", 7, 2), ("/ab", 7, 0), ("/", 7, 11)] {
        assert_eq!(count(&before, path, zxid, Ok(number)), None);
        for wrong in [number - 1, number + 1] {
            assert_eq!(count(&before, path, zxid, Ok(wrong)), Some(StatArithmetic));
        }
    }
}

#[test]
fn count_requires_a_readable_node() {
    assert_eq!(count(&[], "/secret", 4, Err(ErrorCode::NO_AUTH)), None);
    assert_eq!(count(&[], "/secret", 4, Ok(0)), Some(AccessControl));
    assert_eq!(count(&[], "/none", 4, Err(ErrorCode::NO_NODE)), None);
    assert_eq!(count(&[], "/none", 4, Ok(0)), Some(NoFutureReads));
}

#[test]
fn count_may_show_indeterminate_writes_and_session_ends() {
    let before = [
        ephemeral(3, (1, 2), 5),
        indeterminate(2, (3, 4), op::create("/a/b", "")),
        indeterminate(2, (5, 6), op::create("/a/b/c", "")),
    ];
    for number in 7..=12 {
        let is_valid = count(&before, "/", 9, Ok(number)).is_none();
        assert_eq!(is_valid, (8..=11).contains(&number), "{number}");
    }
}

#[test]
fn search_revises_the_write_that_explains_a_count() {
    for absent in ["/a/b", "/x/b"] {
        let before = [
            indeterminate(2, (1, 2), op::create("/a/b", "")),
            indeterminate(3, (1, 2), op::create("/x/b", "")),
            exists(4, (5, 6), absent, 9, Err(ErrorCode::NO_NODE)),
        ];
        assert_eq!(count(&before, "/", 7, Ok(9)), None);
        assert!(count(&before, "/", 7, Ok(10)).is_some());
    }
}

#[test]
fn ephemerals_are_those_of_the_session_with_the_prefix() {
    let op = create_with("/eel", true, false);
    let before = [
        request(1, (1, 2), op, 5, Ok(Reply::Path("/eel".into()))),
        ephemeral(2, (3, 4), 6),
    ];
    for prefix in ["", "/", "/e", "/eel"] {
        assert_eq!(list(&before, prefix, 6, &["/eel"]), None);
        assert_eq!(list(&before, prefix, 6, &[]), Some(NoEarlyExpiry));
        for extra in ["/e", "/eel", "/a", "/eels"] {
            assert!(
                list(&before, prefix, 6, &["/eel", extra]).is_some(),
                "{extra}"
            );
        }
    }
    assert_eq!(list(&before, "/eel/", 6, &[]), None);
    assert_eq!(list(&before, "/eel/", 6, &["/eel"]), Some(StatArithmetic));
}

#[test]
fn ephemerals_may_show_indeterminate_writes() {
    let before = [
        create(2, (1, 2), "/e", 5),
        indeterminate(2, (3, 4), op::delete("/e", -1)),
        indeterminate(1, (5, 6), create_with("/e", true, false)),
    ];
    assert_eq!(list(&before, "/", 7, &[]), None);
    assert_eq!(list(&before, "/", 7, &["/e"]), None);
    assert!(list(&before[..2], "/", 7, &["/e"]).is_some());
}

#[test]
fn who_am_i_lists_the_identities_without_hashes() {
    let before = [
        connected_from(1, 1, 4000, Some("10.0.0.1")),
        auth(1, 2, "u:one"),
        session_event(1, 3, SessionEvent::AuthDone { ok: true }),
        auth(1, 4, "u:pending"),
    ];
    for right in ["digest:u ip:10.0.0.1", "ip:10.0.0.1 digest:u digest:u"] {
        assert_eq!(who(start(), &before, right), None, "{right}");
    }
    for wrong in [
        "ip:10.0.0.1",
        "digest:u",
        "ip:10.0.0.1 digest:u:one",
        "ip:10.0.0.1 digest:u super:",
        "ip:10.0.0.1 digest:u digest:u digest:u",
    ] {
        assert_eq!(who(start(), &before, wrong), Some(AccessControl), "{wrong}");
    }
}

#[test]
fn only_apache_may_list_an_identity_that_was_sent_later() {
    let before = [connected(1, 1, 4000), auth(1, 105, "u:hash")];
    assert_eq!(who(start(), &before, "ip:::1"), None);
    assert_eq!(
        who(start(), &before, "ip:::1 digest:u"),
        Some(AccessControl)
    );
    assert_eq!(who(apache(), &before, "ip:::1 digest:u"), None);
}

#[test]
fn check_watches_finds_a_watch_until_it_fires() {
    use WatchKind::{Any, Children, Data};
    const FOUND: SubReply = Ok(Reply::Done);
    const ABSENT: SubReply = Err(ErrorCode::NO_WATCHER);
    let fired = [
        connected(1, 1, 4000),
        get_watching(1, (2, 3), "/a", "0", A0, 4, true),
        request(1, (4, 5), op::check_watches("/a", Any), 4, FOUND),
        set(2, (6, 7), "/a", "1", stat(1, 5, 1, "1")),
        notify(1, 8, EventType::NodeDataChanged, "/a", 5),
    ];
    let waiting = &fired[..3];
    let check = |header, before, kind, result| {
        violated_in(header, before, op::check_watches("/a", kind), 5, result)
    };
    assert_eq!(check(start(), waiting, Data, FOUND), None);
    assert_eq!(check(start(), waiting, Data, ABSENT), Some(WatchOneShot));
    for (before, kind) in [(waiting, Children), (&fired[..], Any)] {
        assert_eq!(check(start(), before, kind, ABSENT), None);
        assert_eq!(check(start(), before, kind, FOUND), Some(WatchNotSpurious));
        assert_eq!(check(apache(), before, kind, FOUND), None);
    }
}
