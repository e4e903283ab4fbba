//! Open worlds: only what no unrecorded client can explain is a violation.

use crate::op;
use crate::{recorded_client, reference_service};
use gamekeeper_checker::history::{Body, ErrorCode, History, Op, Reply, Stat, World};
use gamekeeper_checker::{Options, Property, Verdict, check, check_verified};
use recorded_client::{RecordedClient, beside, seen, session, stat};
use reference_service::{Shape, valid_history};
use std::collections::BTreeSet;

/// A valid history with only some of the clients, and only the records after some time.
fn overheard(seed: u64) -> History {
    let mut history = valid_history(seed, Shape::default());
    history.header.world = World::Open;
    let last = history.records.last().map_or(0, |record| record.time);
    let from = last * (seed % 4) / 8;
    // Without the beginning of a client, its watches and credentials are unknown.
    let begun_later = |process: u32| {
        let first = history.records.iter().find(|r| r.process == process);
        first.is_some_and(|first| first.time >= from)
    };
    let kept: BTreeSet<u32> = history
        .records
        .iter()
        .map(|record| record.process)
        .filter(|&process| from == 0 || begun_later(process))
        .filter(|&process| (seed >> 2 >> (process % 8)) & 1 == 0)
        .collect();
    history.records.retain(|r| kept.contains(&r.process));
    history
}

#[test]
fn subset_of_clients_is_valid_in_an_open_world() {
    let mut requests = 0;
    for seed in 0..600 {
        match check_verified(&overheard(seed), &Options::default()) {
            Verdict::Valid(summary) => requests += summary.requests,
            other => panic!("seed {seed}: {other}"),
        }
    }
    assert!(requests > 10_000, "too few requests: {requests}");
}

#[test]
fn unrecorded_clients_may_make_any_valid_write() {
    let later = Stat {
        czxid: 40,
        pzxid: 40,
        ..stat(41, 1)
    };
    seen()
        .get(22, "x", stat(12, 2))
        .names(23, &["a", "b"])
        .set(-1, "y", 25, stat(25, 7))
        .get(26, "y", stat(25, 7))
        .get(30, "z", stat(28, 9))
        .gone(35)
        .names(36, &[])
        .get(45, "w", later)
        .valid();
}

#[test]
fn p2_conditional_set_returns_the_next_version() {
    seen().set(2, "y", 25, stat(25, 3)).valid();
    seen()
        .set(2, "y", 25, stat(25, 4))
        .breaks(Property::ConditionalWrites);
}

#[test]
fn p7_one_mzxid_is_one_value() {
    seen()
        .get(25, "y", stat(12, 2))
        .breaks(Property::NoFutureReads);
    let written = || seen().set(-1, "y", 25, stat(25, 3));
    written()
        .get(26, "z", stat(25, 3))
        .breaks(Property::NoFutureReads);
    let made = Stat {
        czxid: 25,
        pzxid: 25,
        ..stat(25, 0)
    };
    let create = || RecordedClient::new().create("/p/a", 25);
    create().get(27, "x", made).valid();
    create().get(27, "y", made).breaks(Property::NoFutureReads);
}

/// The first part of a multi returns the Stat of a node before the second part creates a child
/// under it; the other fields are still checked. (Recorded on an Apache ensemble, where a client
/// created a container and its child in one multi.)
#[test]
fn p17_later_parts_of_a_multi_show_in_the_next_stat() {
    let child = |talk: RecordedClient, stat: Stat| {
        let made = RecordedClient::new()
            .create("/p/a/b", 0)
            .0
            .records
            .remove(1)
            .body;
        let Body::Invoke { op: create, .. } = made else {
            panic!("{made:?}")
        };
        let set = op::set("/p/a", "y", -1);
        let ops = vec![set, create];
        let results = vec![Ok(Reply::Stat(stat)), Ok(Reply::Path("/p/a/b".into()))];
        talk.ask(Op::Multi { ops }, 25, Ok(Reply::Multi(results)))
    };
    let after = |version: i32, cversion: i32| Stat {
        pzxid: 25,
        cversion,
        num_children: 1,
        ..stat(25, version)
    };
    let made = child(seen(), stat(25, 3));
    made.get(26, "y", after(3, 1)).valid();
    child(seen(), stat(25, 3))
        .get(26, "z", after(3, 1))
        .breaks(Property::NoFutureReads);
    child(seen(), stat(24, 3)).breaks(Property::StatArithmetic);
}

#[test]
fn p9_node_that_exists_before_and_after_exists_in_between() {
    let after = |talk: RecordedClient| talk.get(30, "x", stat(12, 2));
    after(seen().gone(25)).breaks(Property::Durability);
    after(RecordedClient::new().gone(25)).breaks(Property::Durability);
    after(seen().names(25, &["b"])).breaks(Property::Durability);
    after(seen().names(25, &["b", "a"])).valid();
}

#[test]
fn p13_an_ephemeral_of_a_closed_session_is_gone() {
    let mut talk = RecordedClient::new();
    talk.0.push(2, 2, session(7));
    let (session, xid) = (7, 1);
    let (op, zxid, result) = (Op::Close, 15, Ok(Reply::Done));
    talk.0.push(2, 3, Body::Invoke { session, xid, op });
    talk.0.push(2, 4, Body::Return { xid, zxid, result });
    let owned = Stat {
        ephemeral_owner: 7,
        ..stat(12, 2)
    };
    talk.get(20, "x", owned).breaks(Property::EphemeralsEnd);
}

#[test]
fn p17_consecutive_stats_are_consistent() {
    for wrong in [
        stat(12, 3),
        stat(11, 2),
        stat(18, 3),
        stat(24, 2),
        stat(24, 1),
        Stat {
            pzxid: 24,
            ..stat(12, 2)
        },
        Stat {
            cversion: 1,
            ..stat(12, 2)
        },
        Stat {
            ctime: 5,
            ..stat(12, 2)
        },
        Stat {
            data_length: 2,
            ..stat(12, 2)
        },
        Stat {
            mzxid: 26,
            ..stat(12, 2)
        },
        // Another node at the path, created while this one was still seen.
        Stat {
            czxid: 15,
            pzxid: 15,
            ..stat(15, 0)
        },
    ] {
        seen().get(25, "x", wrong).breaks(Property::StatArithmetic);
    }
    seen().get(25, "y", stat(24, 3)).valid();
    // The zxid belongs to the client's own write of another node.
    let made = || RecordedClient::new().create("/p/b", 12);
    made()
        .get(20, "x", stat(12, 2))
        .breaks(Property::StatArithmetic);
    made().get(20, "x", stat(13, 2)).valid();
}

#[test]
fn p18_one_zxid_is_one_state() {
    seen().get(20, "x", stat(12, 2)).valid();
    seen()
        .get(20, "x", stat(11, 1))
        .breaks(Property::ReplicasAgree);
    seen().gone(20).breaks(Property::ReplicasAgree);
}

#[test]
fn p19_two_requests_are_not_one_transaction() {
    let talk = beside(RecordedClient::new().create("/p/a", 25), "/p/b", 25);
    talk.breaks(Property::ZxidSanity);
}

#[test]
fn p13_closed_session_cannot_write() {
    let closed = RecordedClient::new().ask(Op::Close, 15, Ok(Reply::Done));
    closed.create("/p/a", 16).breaks(Property::EphemeralsEnd);
}

#[test]
fn p16_a_multi_fails_as_a_whole() {
    let multi = |results: Vec<Result<Reply, ErrorCode>>| {
        let check = || Op::Check {
            path: "/p/a".into(),
            version: 1,
        };
        let ops = vec![check(), check(), check()];
        RecordedClient::new().ask(Op::Multi { ops }, 20, Ok(Reply::Multi(results)))
    };
    let (bad, ok, rest) = (
        ErrorCode::BAD_VERSION,
        ErrorCode::OK,
        ErrorCode::RUNTIME_INCONSISTENCY,
    );
    multi(vec![Err(ok), Err(bad), Err(rest)]).valid();
    multi(vec![Ok(Reply::Done), Ok(Reply::Done), Ok(Reply::Done)]).valid();
    for wrong in [
        vec![Ok(Reply::Done), Err(bad), Err(rest)],
        vec![Err(ok), Err(bad), Err(bad)],
        vec![Err(ok), Err(ok), Err(ok)],
        vec![Err(ok), Err(bad)],
    ] {
        multi(wrong).breaks(Property::MultiAtomic);
    }
}

#[test]
fn p19_start_of_an_epoch_is_not_a_transaction() {
    seen()
        .get(1 << 33, "y", stat(1 << 32, 3))
        .breaks(Property::ZxidSanity);
}

#[test]
fn open_world_verdict_claims_no_order() {
    let verdict = check(&seen().gone(30).0, &Options::default()).to_string();
    assert!(
        verdict.starts_with("valid: unrecorded clients may also have written"),
        "{verdict}"
    );
    assert!(!verdict.contains("one order"), "{verdict}");
}

#[test]
fn servers_write_below_zookeeper_without_a_transaction() {
    let config = |mtime, zxid| {
        let path = "/zookeeper/config".into();
        let op = Op::Exists { path, watch: false };
        (
            op,
            zxid,
            Ok(Reply::Stat(Stat {
                mtime,
                ..Stat::default()
            })),
        )
    };
    let ((a, x, b), (c, y, d)) = (config(1, 5), config(2, 5));
    RecordedClient::new().ask(a, x, b).ask(c, y, d).valid();
}

#[test]
fn verdict_mentions_indeterminate_writes_only_if_there_are_any() {
    let shape = Shape {
        losses: 0,
        watches: 0,
        ..Shape::default()
    };
    let verdict = check(&valid_history(1, shape), &Options::default()).to_string();
    assert!(verdict.ends_with("in one order"), "{verdict}");
    let lossy = check(&valid_history(1, Shape::default()), &Options::default()).to_string();
    assert!(lossy.contains("indeterminate writes"), "{lossy}");
}
