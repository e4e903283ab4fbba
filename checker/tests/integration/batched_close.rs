//! Tests of sessions that Gamekeeper closes in several transactions.

use crate::handwritten::*;
use gamekeeper_checker::Property;
use gamekeeper_checker::history::*;

/// Builds a history in which session 1 creates `/e` and `/f`, and its close deletes `batch` at
/// zxid 8 and the rest at zxid 10. Session 2 sees only `/f` at zxid 8, at about 40 ms.
fn closing(close_sent_ms: u64, batch: &[&str], more: &[Line]) -> History {
    let second = create_with("/f", true, false);
    let remaining = Stat {
        ephemeral_owner: 1,
        ..stat(6, 6, 0, "")
    };
    let mut lines = vec![
        connected(1, 0, 10_000),
        ephemeral(1, (1, 2), 5),
        request(1, (3, 4), second, 6, Ok(Reply::Path("/f".into()))),
        exists(2, (30, 40), "/e", 8, Err(ErrorCode::NO_NODE)),
        exists(2, (41, 42), "/f", 8, Ok(remaining)),
        closed(1, (close_sent_ms, 90), 10),
    ];
    lines.extend_from_slice(more);
    let mut history = history(start(), &lines);
    let batch_of = |paths: &[&str]| {
        let paths = paths.iter().map(|path| (*path).into()).collect();
        TxnKind::CloseBatch(CloseBatch { paths })
    };
    let kinds = [
        TxnKind::Write,
        TxnKind::Write,
        batch_of(&[]),
        batch_of(batch),
        TxnKind::Write,
        TxnKind::Close,
    ];
    let txn = |(zxid, kind)| Txn {
        zxid,
        session: 1,
        xid: 0,
        kind,
    };
    history.txns = (5..).zip(kinds).map(txn).collect();
    history.header.txns = Some(history.txns.len() as u64);
    history.header.sync = SyncGuarantee::Quorum;
    history
}

#[test]
fn batches_need_gamekeeper_and_its_log() {
    let batched = closing(20, &["/e"], &[]);
    assert_eq!(verify(&batched).word(), "valid");
    let mut apache = batched.clone();
    apache.header.sync = SyncGuarantee::Leader;
    assert_eq!(verify(&apache).word(), "invalid");
    let mut without_log = batched;
    without_log.txns.clear();
    assert_eq!(verify(&without_log).word(), "invalid");
}

#[test]
fn batch_of_a_live_session_is_a_violation() {
    let verdict = verify(&closing(60, &["/e"], &[]));
    assert_eq!(verdict.property(), Some(Property::NoEarlyExpiry));
}

#[test]
fn batch_deletes_only_its_listed_nodes() {
    let verdict = verify(&closing(20, &["/f"], &[]));
    assert_eq!(verdict.property(), Some(Property::NoEarlyExpiry));
}

#[test]
fn batch_deletes_only_nodes_of_its_session() {
    let verdict = verify(&closing(20, &["/e", "/a"], &[]));
    assert_eq!(verdict.property(), Some(Property::EphemeralsEnd));
}

#[test]
fn session_does_not_write_after_its_first_batch() {
    let verdict = verify(&closing(20, &["/e"], &[create(1, (10, 80), "/n", 9)]));
    assert_eq!(verdict.property(), Some(Property::EphemeralsEnd));
}
