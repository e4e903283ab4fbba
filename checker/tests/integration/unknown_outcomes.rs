//! Tests how the checker resolves indeterminate writes without the servers' log, from what clients
//! saw later.
//!
//! Each history is a reduced run of the simulator or of a real ensemble on which the checker was
//! once undecided or wrong.

use crate::{handwritten, op};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{POSSIBLE_VIOLATION, check_verified};
use handwritten::*;

fn verdict(lines: &[Line]) -> &'static str {
    verify(&history(start(), lines)).word()
}

/// Asserts that the search finds an order after trying at most `tries_max` zxids.
fn assert_valid_within(tries_max: u64, lines: &[Line]) {
    let verdict = check_verified(&history(start(), lines), &with_tries(tries_max));
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

fn unacked(session: i64, op: Op) -> Line {
    let time = (session as u64, session as u64 + 10);
    Indeterminate { session, time, op }
}

/// A read of `/q` at `zxid`, when the node has had `creates` children in total and currently has
/// `children`.
fn parent(zxid: i64, creates: i32, children: i32, pzxid: i64) -> Line {
    let stat = Stat {
        cversion: 2 * creates - children,
        num_children: children,
        pzxid,
        ..stat(4, 4, 0, "")
    };
    exists(9, (5000, 5001), "/q", zxid, Ok(stat))
}

fn listed(zxid: i64, names: &[&str]) -> Line {
    let reply = Reply::Names(names.iter().map(|&name| name.into()).collect());
    request(9, (5010, 5011), op::children("/q"), zxid, Ok(reply))
}

fn numbered(session: i64, time: (u64, u64), number: i32, zxid: i64) -> Line {
    let reply = Reply::Path(format!("/q/n-{number:010}").into());
    let op = create_with("/q/n-", true, true);
    request(session, time, op, zxid, Ok(reply))
}

/// No client saw the ephemeral node, but the counters of its parent show that it existed.
#[test]
fn parent_stat_reveals_an_unacked_ephemeral_and_its_session_end() {
    let unacked = unacked(1, create_with("/q/e", true, false));
    let last = create(2, (4000, 4001), "/q/z", 9);
    assert_eq!(verdict(&[unacked.clone(), parent(8, 4, 0, 6)]), "valid");
    assert_eq!(verdict(&[unacked.clone(), parent(8, 4, 1, 6)]), "valid");
    let unseen = [unacked.clone(), last.clone(), parent(9, 5, 1, 9)];
    assert_eq!(verdict(&unseen), "valid");
    // Invalid: the counters show more creates than were sent, or that one node was deleted twice.
    let twice = [unacked.clone(), last.clone(), parent(9, 6, 1, 9)];
    assert_eq!(verdict(&twice), "invalid");
    let gone = Stat {
        cversion: 10,
        num_children: 1,
        pzxid: 9,
        ..stat(4, 4, 0, "")
    };
    let gone = exists(9, (5000, 5001), "/q", 9, Ok(gone));
    assert_eq!(verdict(&[unacked, last, gone]), "invalid");
}

/// The servers overwrite the data of a `zookeeper_stats` node with the current quota usage.
#[test]
fn quota_usage_may_differ_from_the_data_of_its_unacked_create() {
    let stats = "/zookeeper/quota/q/zookeeper_stats";
    let usage = "count=1,bytes=0";
    let lines = [
        create(2, (0, 1), "/zookeeper/quota/q", 8),
        unacked(5, create_with(stats, false, false)),
        get(9, (5000, 5001), stats, usage, stat(9, 9, 0, usage), 9),
    ];
    assert_eq!(verdict(&lines), "valid");
}

/// The sequence number of a new node reveals earlier indeterminate creates, even if their ephemeral
/// nodes have since been deleted by session expiry.
#[test]
fn next_sequence_number_reveals_unacked_sequential_creates() {
    let queue = |number: i32| {
        let mut lines: Vec<Line> = (1..=3)
            .map(|session| unacked(session, create_with("/q/n-", true, true)))
            .collect();
        lines.push(numbered(5, (4000, 4001), number, 20));
        lines.push(listed(20, &[&format!("n-{number:010}")]));
        verdict(&lines)
    };
    assert_eq!([3, 4, 6].map(queue), ["valid"; 3]);
    assert_eq!(queue(7), "invalid");
}

/// The sequence number of a node from an indeterminate create shows that earlier children existed.
#[test]
fn sequence_number_requires_earlier_unacked_creates() {
    let scenario = |name: &str| {
        verdict(&[
            unacked(1, create_with("/q/e", true, false)),
            unacked(1, create_with("/q/f", true, false)),
            unacked(2, create_with("/q/n-", false, true)),
            create(3, (4000, 4001), "/q/z", 20),
            listed(20, &[name, "z"]),
        ])
    };
    assert_eq!(scenario("n-0000000003"), "valid");
    assert_eq!(scenario("n-0000000005"), "valid");
    assert_eq!(scenario("n-0000000006"), "invalid");
}

/// A Stat has no zxid for the last change of the ACL, but its aversion counts the changes.
#[test]
fn aversion_and_final_acl_reveal_unacked_acl_changes() {
    let acl = |perms: i32| Acl::new(perms, "world", "anyone");
    let scenario = |perms: i32, aversion: i32| {
        let mut lines: Vec<Line> = [17, 19, 21]
            .map(|perms| op::set_acl("/a", &[acl(perms)], -1))
            .map(|op| unacked(1, op))
            .into();
        lines.push(set(2, (4000, 4001), "/y", "1", stat(3, 20, 1, "1")));
        let acl = vec![acl(perms)];
        let stat = Stat { aversion, ..A0 };
        let op = Op::GetAcl { path: "/a".into() };
        let reply = Reply::Acl { acl, stat };
        lines.push(request(9, (5000, 5001), op, 20, Ok(reply)));
        verdict(&lines)
    };
    assert_eq!(scenario(17, 1), "valid");
    assert_eq!(scenario(21, 2), "valid");
    assert_eq!(scenario(21, 3), "valid");
    // If two changes took effect, the final ACL cannot be the one that was sent first.
    assert_eq!(scenario(17, 2), "invalid");
    assert_eq!(scenario(21, 4), "invalid");
}

/// Session 1's two indeterminate creates must have zxids 5 and 6. Session 2's indeterminate set
/// could also have one of these zxids, so the search must assign it a later one.
#[test]
fn indeterminate_write_gets_a_later_zxid_if_other_writes_need_the_earlier_ones() {
    let lines = [
        unacked(1, create_with("/q/e", false, false)),
        unacked(1, create_with("/q/f", false, false)),
        unacked(2, op::set("/x", "lost", -1)),
        set(1, (100, 101), "/y", "1", stat(3, 7, 1, "1")),
        set(3, (200, 201), "/x", "2", stat(2, 20, 2, "2")),
        listed(20, &["e", "f"]),
    ];
    assert_eq!(verdict(&lines), "valid");
}

/// A completed create of an ephemeral node at `zxid`.
fn made(session: i64, time: u64, path: &str, zxid: i64) -> Line {
    let op = create_with(path, true, false);
    let reply = Reply::Path(path.into());
    request(session, (time, time + 1), op, zxid, Ok(reply))
}

fn deleted(session: i64, time: u64, path: &str, zxid: i64) -> Line {
    let op = op::delete(path, -1);
    request(session, (time, time + 1), op, zxid, Ok(Reply::Done))
}

/// Only a combination of changes explains the parent's counters: the five indeterminate creates of
/// two sessions, and the end of the first session, which deletes six nodes. Many other sessions
/// could have ended too.
#[test]
fn indeterminate_creates_and_session_end_together_explain_the_parent_stat() {
    let mut lines = Vec::new();
    for session in 20..60 {
        let zxid = 4 * session;
        let path = format!("/q/own-{session}");
        let time = 10 * session as u64;
        lines.push(made(session, time, &path, zxid));
        lines.push(deleted(session, time + 2, &path, zxid + 2));
    }
    for (path, zxid) in [("/q/a", 301), ("/q/b", 303), ("/q/c", 305)] {
        lines.push(made(1, 700 + zxid as u64, path, zxid));
    }
    // This write completes before the creates below are sent, so their zxids must be above 311. The
    // lower bound for the end of session 1 stays below 311.
    lines.push(set(3, (1050, 1051), "/y", "1", stat(3, 311, 1, "1")));
    for (session, path) in [
        (1, "/q/d"),
        (1, "/q/e"),
        (1, "/q/f"),
        (2, "/q/g"),
        (2, "/q/h"),
    ] {
        let op = create_with(path, true, false);
        let time = (1100, 2000);
        lines.push(Indeterminate { session, time, op });
    }
    let seen = |creates: i32, children: i32| {
        let seen = parent(340, creates, children, 330);
        verdict(&[lines.as_slice(), &[seen]].concat())
    };
    // `/q` has had 3 children before the history, 40 from sessions 20 to 59, and 3 from session 1.
    let before = 3 + 40 + 3;
    assert_eq!(seen(before + 5, 2), "valid");
    assert_eq!(seen(before + 4, 1), "valid");
}

/// A delete of an ephemeral node fails with NoNode, which shows that the owning session had ended.
/// The search finds this quickly, although many indeterminate creates touch the same node. (From a
/// recorded ensemble, in which there were too many to try them all.)
#[test]
fn rejected_delete_implies_the_end_of_the_owning_session() {
    let mut lines = vec![
        made(1, 100, "/q/e", 6),
        set(4, (4000, 4001), "/x", "1", stat(2, 10, 1, "1")),
    ];
    for session in 20..30 {
        let time = (4100, 4200);
        let op = create_with("/q/e", true, false);
        lines.push(Indeterminate { session, time, op });
    }
    let op = op::delete("/q/e", -1);
    lines.push(request(5, (5000, 5001), op, 30, Err(ErrorCode::NO_NODE)));
    assert_valid_within(10, &lines);
}

/// Nine pipelined sets of one session got no response, but later versions show that all took
/// effect. The session therefore cannot have ended at zxid 18, where a child of `/q` disappeared,
/// because only seven free zxids would remain for the sets. Another session's indeterminate delete
/// removed the child. (From a recorded ensemble. Without a good ordering of alternatives this takes
/// more than 10,000 tries.)
#[test]
fn pipelined_sets_are_placed_where_all_of_them_fit() {
    let sets = |paths: &[&str]| -> Vec<Op> {
        paths
            .iter()
            .map(|&path| op::set(path, "lost", -1))
            .collect()
    };
    let mut lines = vec![
        made(1, 100, "/q/own", 6),
        made(2, 102, "/q/e", 7),
        set(1, (104, 105), "/x", "1", stat(2, 10, 1, "1")),
    ];
    for session in [5, 6] {
        let time = (90, 91);
        let ops = sets(&["/x", "/y"]);
        let op = Op::Multi { ops };
        lines.push(Indeterminate { session, time, op });
    }
    for op in sets(&["/x", "/x", "/y", "/x", "/y", "/x", "/x", "/x", "/y"]) {
        let session = 1;
        let time = (200, 300);
        lines.push(Indeterminate { session, time, op });
    }
    lines.push(indeterminate(3, (200, 300), op::delete("/q/e", -1)));
    lines.push(set(4, (4000, 4001), "/y", "2", stat(3, 30, 4, "2")));
    lines.push(set(4, (4002, 4003), "/x", "2", stat(2, 31, 8, "2")));
    lines.push(parent(31, 5, 1, 18));
    assert_valid_within(1_000, &lines);
}

/// Pipelined sets without a response take the free zxids in order, and the final state shows how
/// many there were.
#[test]
fn pipelined_sets_fill_the_gaps_between_other_writes() {
    let mut lines = Vec::new();
    for turn in 0..16 {
        let op = op::set(["/x", "/y"][turn % 2], &format!("lost {turn}"), -1);
        let session = 1;
        let time = (200, 300);
        lines.push(Indeterminate { session, time, op });
    }
    for turn in 0..16_u64 {
        let path = format!("/q/other-{turn}");
        lines.push(made(2, 210 + 4 * turn, &path, 8 + 3 * turn as i64));
    }
    lines.push(set(4, (4000, 4001), "/x", "2", stat(2, 60, 9, "2")));
    lines.push(set(4, (4002, 4003), "/y", "2", stat(3, 61, 9, "2")));
    assert_valid_within(40, &lines);
}

/// Half of the sessions expire together. Only the listings show which, because no create completed.
#[test]
fn listings_of_unacked_ephemerals_show_which_sessions_ended() {
    let names: Vec<String> = (10..26).map(|session| format!("e{session}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let create =
        |(session, name)| unacked(session, create_with(&format!("/q/{name}"), true, false));
    let mut lines: Vec<Line> = (10..).zip(&names).map(create).collect();
    let all = Reply::Names(names.iter().map(|&name| name.into()).collect());
    let survivors: Vec<&str> = names.into_iter().step_by(2).collect();
    lines.push(request(9, (100, 101), op::children("/q"), 20, Ok(all)));
    lines.extend([parent(28, 19, 8, 28), listed(28, &survivors)]);
    assert_valid_within(100, &lines);
}

#[test]
fn logs_are_advised_for_both_servers() {
    let lines = [
        unacked(1, create_with("/q/e", true, false)),
        parent(8, 4, 0, 6),
    ];
    for sync in [SyncGuarantee::Quorum, SyncGuarantee::Leader] {
        let verdict = check_verified(&history(Header { sync, ..start() }, &lines), &with_tries(0));
        assert_eq!(verdict.word(), "unknown");
        assert!(verdict.to_string().contains("--log"), "{verdict}");
    }
}

fn acl_change(session: i64) -> Line {
    let acl = [Acl::new(31, "world", "anyone")];
    unacked(session, op::set_acl("/a", &acl, -1))
}

fn aversion_at(zxid: i64, aversion: i32) -> Line {
    exists(99, (5000, 5001), "/a", zxid, Ok(Stat { aversion, ..A0 }))
}

/// Only the reply to a setWatches shows how far the first epoch got.
#[test]
fn unacked_write_may_follow_the_zxid_of_set_watches() {
    let done = SessionEvent::SetWatchesDone { zxid: 1000 };
    let lines = [
        connected(2, 0, 30_000),
        session_event(2, 1, done),
        acl_change(50),
        aversion_at(1 << 32, 1),
    ];
    assert_eq!(verdict(&lines), "valid");
}

/// Only the order of the three changes matters, and not which of a million zxids they have.
#[test]
fn violation_after_a_large_gap_takes_few_tries() {
    let mut lines = Vec::from_iter((1..=3).map(acl_change));
    lines.push(aversion_at(1_000_000, 4));
    let history = history(start(), &lines);
    let verdict_within = |tries_max| check_verified(&history, &with_tries(tries_max));
    let verdict = verdict_within(20_000);
    assert_eq!(verdict.word(), "invalid", "{verdict}");
    // A budget that suffices only for the sample of the zxids proves nothing.
    let cited = format!("{POSSIBLE_VIOLATION} P17");
    assert!((4..12).any(|power| verdict_within(1 << power).to_string().contains(&cited)));
}
