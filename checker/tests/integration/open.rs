//! Tests of open histories, in which only a contradiction that no unrecorded client can explain is
//! a violation.

use crate::handwritten::verify;
use crate::op;
use crate::{recorded_client, reference_service};
use gamekeeper_checker::history::{Body, ErrorCode, History, Op, Reply, Stat, World};
use gamekeeper_checker::{Options, Property, Verdict, check};
use recorded_client::{RecordedClient, seen, session, stat};
use reference_service::{Workload, valid_history};
use std::collections::BTreeSet;

/// Returns a valid history that contains only some of the clients, and only the records after a
/// certain time.
fn with_some_clients(seed: u64) -> History {
    let mut history = valid_history(seed, Workload::default());
    history.header.world = World::Open;
    let last = history.records.last().map_or(0, |record| record.time);
    let from = last * (seed % 4) / 8;
    // Keep only clients whose first record is not before `from`, because the watches and
    // credentials of the others would be unknown.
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
        match verify(&with_some_clients(seed)) {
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
        .violates(Property::ConditionalWrites);
}

#[test]
fn p7_same_mzxid_implies_same_data() {
    seen()
        .get(25, "y", stat(12, 2))
        .violates(Property::NoFutureReads);
    let written = || seen().set(-1, "y", 25, stat(25, 3));
    written()
        .get(26, "z", stat(25, 3))
        .violates(Property::NoFutureReads);
    let made = Stat {
        czxid: 25,
        pzxid: 25,
        ..stat(25, 0)
    };
    let create = || RecordedClient::new().create("/p/a", 25);
    create().get(27, "x", made).valid();
    create()
        .get(27, "y", made)
        .violates(Property::NoFutureReads);
}

/// The first part of a multi returns the Stat of a node, and the second part creates a child of
/// that node, so the Stat does not count the child yet. The checker must accept that, and still
/// check the fields that are unrelated to children. (Recorded on an Apache ensemble, where a client
/// created a container and its child in one multi.)
#[test]
fn p17_stat_within_a_multi_excludes_its_later_operations() {
    let child = |client: RecordedClient, stat: Stat| {
        let create = op::create("/p/a/b", "x");
        let set = op::set("/p/a", "y", -1);
        let ops = vec![set, create];
        let results = vec![Ok(Reply::Stat(stat)), Ok(Reply::Path("/p/a/b".into()))];
        client.ask(Op::Multi { ops }, 25, Ok(Reply::Multi(results)))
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
        .violates(Property::NoFutureReads);
    child(seen(), stat(24, 3)).violates(Property::StatArithmetic);
}

#[test]
fn p9_node_that_exists_before_and_after_exists_in_between() {
    let after = |client: RecordedClient| client.get(30, "x", stat(12, 2));
    after(seen().gone(25)).violates(Property::Durability);
    after(RecordedClient::new().gone(25)).violates(Property::Durability);
    after(seen().names(25, &["b"])).violates(Property::Durability);
    after(seen().names(25, &["b", "a"])).valid();
}

#[test]
fn p13_an_ephemeral_of_a_closed_session_is_gone() {
    let mut client = RecordedClient::new();
    client.0.push(2, 2, session(7));
    let session = 7;
    let xid = 1;
    let op = Op::Close;
    let zxid = 15;
    let result = Ok(Reply::Done);
    client.0.push(2, 3, Body::Invoke { session, xid, op });
    client.0.push(2, 4, Body::Return { xid, zxid, result });
    let owned = Stat {
        ephemeral_owner: 7,
        ..stat(12, 2)
    };
    client.get(20, "x", owned).violates(Property::EphemeralsEnd);
}

#[test]
fn p17_consecutive_stats_are_consistent() {
    let changed = |change: fn(&mut Stat)| {
        let mut stat = stat(12, 2);
        change(&mut stat);
        stat
    };
    for wrong in [
        stat(12, 3),
        stat(11, 2),
        stat(18, 3),
        stat(24, 2),
        stat(24, 1),
        changed(|stat| stat.pzxid = 24),
        changed(|stat| stat.cversion = 1),
        changed(|stat| stat.ctime = 5),
        changed(|stat| stat.data_length = 2),
        changed(|stat| stat.mzxid = 26),
        // This Stat shows a new node with czxid 15, although the client still saw the old node at
        // zxid 20.
        Stat {
            czxid: 15,
            pzxid: 15,
            ..stat(15, 0)
        },
    ] {
        seen()
            .get(25, "x", wrong)
            .violates(Property::StatArithmetic);
    }
    seen().get(25, "y", stat(24, 3)).valid();
    // `/p/a` cannot have mzxid 12, because that is the zxid of the client's create of `/p/b`.
    let made = || RecordedClient::new().create("/p/b", 12);
    made()
        .get(20, "x", stat(12, 2))
        .violates(Property::StatArithmetic);
    made().get(20, "x", stat(13, 2)).valid();
}

#[test]
fn p18_reads_at_the_same_zxid_see_the_same_state() {
    seen().get(20, "x", stat(12, 2)).valid();
    seen()
        .get(20, "x", stat(11, 1))
        .violates(Property::ReplicasAgree);
    seen().gone(20).violates(Property::ReplicasAgree);
}

#[test]
fn p19_two_writes_cannot_share_a_zxid() {
    let mut client = RecordedClient::new().create("/p/a", 25);
    client.0.push(2, 5, session(8));
    let session = 8;
    let xid = 1;
    let op = op::create("/p/b", "x");
    let zxid = 25;
    let result = Ok(Reply::Path("/p/b".into()));
    client.0.push(2, 10, Body::Invoke { session, xid, op });
    client.0.push(2, 15, Body::Return { xid, zxid, result });
    client.violates(Property::ZxidSanity);
}

#[test]
fn p13_closed_session_cannot_write() {
    let closed = RecordedClient::new().ask(Op::Close, 15, Ok(Reply::Done));
    closed.create("/p/a", 16).violates(Property::EphemeralsEnd);
}

#[test]
fn p16_a_multi_fails_as_a_whole() {
    let multi = |results: Vec<Result<Reply, ErrorCode>>| {
        let ops = vec![op::check("/p/a", 1); 3];
        RecordedClient::new().ask(Op::Multi { ops }, 20, Ok(Reply::Multi(results)))
    };
    let bad = ErrorCode::BAD_VERSION;
    let ok = ErrorCode::OK;
    let rest = ErrorCode::RUNTIME_INCONSISTENCY;
    multi(vec![Err(ok), Err(bad), Err(rest)]).valid();
    multi(vec![Ok(Reply::Done), Ok(Reply::Done), Ok(Reply::Done)]).valid();
    for wrong in [
        vec![Ok(Reply::Done), Err(bad), Err(rest)],
        vec![Err(ok), Err(bad), Err(bad)],
        vec![Err(ok), Err(ok), Err(ok)],
        vec![Err(ok), Err(bad)],
    ] {
        multi(wrong).violates(Property::MultiAtomic);
    }
}

#[test]
fn p19_start_of_an_epoch_is_not_a_transaction() {
    seen()
        .get(1 << 33, "y", stat(1 << 32, 3))
        .violates(Property::ZxidSanity);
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
    let read = |client: RecordedClient, mtime| {
        let stat = Stat {
            mtime,
            ..Stat::default()
        };
        client.ask(op::exists("/zookeeper/config"), 5, Ok(Reply::Stat(stat)))
    };
    read(read(RecordedClient::new(), 1), 2).valid();
}

#[test]
fn verdict_mentions_indeterminate_writes_only_if_there_are_any() {
    let workload = Workload {
        losses: 0,
        watches: 0,
        ..Workload::default()
    };
    let verdict = check(&valid_history(1, workload), &Options::default()).to_string();
    assert!(verdict.ends_with("in one order"), "{verdict}");
    let lossy = check(&valid_history(1, Workload::default()), &Options::default()).to_string();
    assert!(lossy.contains("indeterminate writes"), "{lossy}");
}
