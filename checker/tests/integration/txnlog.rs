//! Tests how the checker reads the transaction logs of ZooKeeper servers, merges them into one
//! order, and uses them to resolve indeterminate writes.

use crate::log_file::file;
use crate::{handwritten, op};
use gamekeeper_checker::history::*;
use gamekeeper_checker::txnlog::{LogError, Server, add_log, first_divergence, orders, read_log};
use gamekeeper_checker::{Options, Property, Verdict, check, check_verified};
use handwritten::*;
use proptest::prelude::{ProptestConfig, any, proptest};

const EPOCH: i64 = 1 << 32;

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as i32).to_be_bytes()[..], text.as_bytes()].concat()
}

fn multi(kinds: &[i32]) -> Vec<u8> {
    let part = |kind: &i32| [kind.to_be_bytes(), [0, 0, 0, 4], [7; 4]].concat();
    let parts: Vec<u8> = kinds.iter().flat_map(part).collect();
    [&(kinds.len() as i32).to_be_bytes()[..], &parts].concat()
}

/// Tests the reader on a log file in the format of ZooKeeper 3.8. When a multi fails, the leader
/// logs every part as an error, but followers log the parts before the failing one as ordinary
/// operations.
#[test]
fn every_kind_of_transaction_is_read() {
    let bodies = [
        (-10, vec![0, 0, 0x17, 0x70]),
        (1, text("/a")),
        (-1, vec![0xff, 0xff, 0xff, 0x9b]),
        (14, multi(&[5, 13])),
        (14, multi(&[-1, -1, -1])),
        (14, multi(&[1, 5, -1])),
        (20, text("/queue/c")),
        (-11, vec![0, 0, 0, 0]),
    ];
    let records = (1..)
        .zip(bodies)
        .map(|(at, (kind, body))| (0x1f, at, EPOCH + i64::from(at), kind, body));
    let read = read_log(&file(&records.collect::<Vec<_>>())[..]).unwrap();
    let kinds: Vec<TxnKind> = read.iter().map(|txn| txn.kind.clone()).collect();
    use TxnKind::*;
    let removal = DeleteContainer("/queue/c".into());
    assert_eq!(
        kinds,
        [
            Open, Write, Rejected, Write, Rejected, Rejected, removal, Close
        ]
    );
    assert_eq!(
        read[1],
        Txn {
            zxid: EPOCH + 2,
            session: 0x1f,
            xid: 2,
            kind: Write
        }
    );
}

#[test]
fn torn_log_tail_is_ignored_and_corruption_is_reported() {
    let records: Vec<_> = (1..4)
        .map(|at| (1, at, EPOCH + i64::from(at), 2, text("/a")))
        .collect();
    let whole = file(&records);
    assert_eq!(read_log(&whole[..]).unwrap().len(), 3);
    assert_eq!(read_log(&[][..]).unwrap().len(), 0);
    let last = whole.len() - 64 - 10;
    assert_eq!(read_log(&whole[..last]).unwrap().len(), 2, "truncated");
    let mut torn = whole.clone();
    torn[last..].fill(0);
    assert_eq!(read_log(&torn[..]).unwrap().len(), 2, "never written");

    let mut negative_length = whole.clone();
    negative_length[16 + 8] |= 0x80;
    assert!(read_log(&negative_length[..]).is_err());

    let mut corrupt = whole;
    corrupt[16 + 12 + 3] ^= 1;
    let error = read_log(&corrupt[..]).unwrap_err();
    assert!(
        matches!(error, LogError::Corrupt { offset: 16, .. }),
        "{error}"
    );
    assert!(matches!(read_log(&b"{}"[..]), Err(LogError::UnknownFormat)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn arbitrary_bytes_are_read_or_rejected(
        bytes in proptest::collection::vec(any::<u8>(), 0..80),
        kind in -12..22,
    ) {
        let _ = read_log(&[b"ZKLG\0\0\0\x02".as_slice(), &bytes].concat()[..]);
        let _ = read_log(&file(&[(1, 1, EPOCH + 1, kind, bytes)])[..]);
    }
}

fn write_at(zxid: i64) -> Txn {
    Txn {
        zxid,
        session: 1,
        xid: zxid as i32,
        kind: TxnKind::Write,
    }
}

/// A server with these ranges of transactions, and snapshots at these zxids.
fn server(ranges: &[(i64, i64)], snapshots: &[i64]) -> Server {
    let mut server = Server::default();
    for &(first, last) in ranges {
        server.log((first..=last).map(write_at));
    }
    snapshots.iter().for_each(|&zxid| server.snapshot(zxid));
    server
}

fn ends(order: &[Txn]) -> Vec<i64> {
    let last = |epoch| {
        order
            .iter()
            .map(|txn| txn.zxid)
            .filter(|zxid| zxid >> 32 == epoch)
            .max()
    };
    (1..4).filter_map(last).collect()
}

/// The third server led the first epoch and logged one transaction that was never committed. It
/// came back in the third epoch and got a snapshot. The second server missed the end of the second
/// epoch.
#[test]
fn servers_that_were_down_yield_the_same_order() {
    let second = 2 * EPOCH;
    let third = 3 * EPOCH;
    let servers = [
        server(
            &[
                (EPOCH + 1, EPOCH + 50),
                (second + 1, second + 40),
                (third + 1, third + 9),
            ],
            &[0],
        ),
        server(
            &[(EPOCH + 1, EPOCH + 50), (second + 1, second + 30)],
            &[0, third + 9],
        ),
        server(
            &[(EPOCH + 1, EPOCH + 51), (third + 1, third + 9)],
            &[0, second + 40],
        ),
    ];
    let found = orders(&servers);
    assert_eq!(found.len(), 1);
    assert_eq!(ends(&found[0].txns), [EPOCH + 50, second + 40, third + 9]);
    assert_eq!((found[0].txns.len(), found[0].after), (99, 0));
    assert_eq!(first_divergence(&found), None);

    // With only the third server's log, the order begins after that server's snapshot.
    let alone = orders(&servers[2..]);
    assert_eq!((alone[0].txns.len(), alone[0].after), (9, second + 40));
}

/// The result of ZOOKEEPER-4643: the second server leads epoch 2 although it lacks the last
/// transactions of epoch 1.
#[test]
fn servers_that_lost_transactions_yield_two_orders() {
    let second = 2 * EPOCH;
    let whole = server(&[(EPOCH + 1, EPOCH + 50), (second + 1, second + 9)], &[]);
    let short = server(&[(EPOCH + 1, EPOCH + 40), (second + 1, second + 9)], &[]);
    let found = orders(&[whole, short.clone(), short]);
    let lengths: Vec<usize> = found.iter().map(|order| order.txns.len()).collect();
    assert_eq!(lengths, [59, 49], "the most frequent order comes last");
    assert_eq!(first_divergence(&found), Some(EPOCH + 41));
}

/// The second server stopped in the middle of epoch 2. The third never joined epoch 2, and logged
/// three transactions of epoch 1 that were never committed.
#[test]
fn servers_that_never_rejoined_add_no_order() {
    let second = 2 * EPOCH;
    let servers = [
        server(&[(EPOCH + 1, EPOCH + 50), (second + 1, second + 9)], &[]),
        server(&[(EPOCH + 1, EPOCH + 50), (second + 1, second + 4)], &[]),
        server(&[(EPOCH + 1, EPOCH + 53)], &[]),
    ];
    for several in [&servers[..], &servers[1..]] {
        let found = orders(several);
        assert_eq!(found.len(), 1);
        assert_eq!(ends(&found[0].txns)[0], EPOCH + 50);
    }
}

/// Four indeterminate writes create and delete `/q/e` twice, which only the Stat of `/q` shows.
/// Without a log, the search must guess their zxids, so a limit of zero guesses gives `unknown`.
fn unacked_children() -> Vec<Line> {
    let unacked =
        |session: i64, op: Op| indeterminate(session, (session as u64, session as u64 + 10), op);
    let delete = || op::delete("/q/e", -1);
    let seen = Stat {
        cversion: 11,
        num_children: 1,
        pzxid: 9,
        ..stat(4, 4, 0, "")
    };
    vec![
        unacked(1, create_with("/q/e", false, false)),
        unacked(2, delete()),
        unacked(3, create_with("/q/e", false, false)),
        unacked(4, delete()),
        create(5, (4000, 4001), "/q/z", 9),
        exists(9, (5000, 5001), "/q", 9, Ok(seen)),
    ]
}

/// Builds a history and options for which the search immediately reaches its limit.
fn hard(lines: &[Line]) -> (History, Options) {
    let options = with_tries(0);
    let history = history(start(), lines);
    assert_eq!(check_verified(&history, &options).word(), "unknown");
    (history, options)
}

/// The servers' log of [`unacked_children`]: zxid, session and xid of each request.
const LOG: [(i64, i64, i32); 5] = [(5, 1, 1), (6, 2, 2), (7, 3, 3), (8, 4, 4), (9, 5, 5)];

fn logged(log: &[(i64, i64, i32)]) -> Server {
    let mut server = Server::default();
    server.log(log.iter().map(|&(zxid, session, xid)| Txn {
        zxid,
        session,
        xid,
        kind: TxnKind::Write,
    }));
    server
}

fn with_logs(history: &History, options: &Options, servers: &[Server]) -> History {
    let mut history = history.clone();
    add_log(&mut history, &orders(servers), options);
    history
}

#[test]
fn log_resolves_indeterminate_writes() {
    let (bare, options) = hard(&unacked_children());
    let found = with_logs(&bare, &options, &[logged(&LOG)]);
    assert_eq!(found.header.txns, Some(5));
    let verdict = check_verified(&found, &options);
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

#[test]
fn acknowledged_write_missing_from_the_log_is_a_violation_if_the_search_is_inconclusive() {
    let (bare, options) = hard(&unacked_children());
    let log = [(5, 2, 2), (6, 1, 1), (7, 4, 4), (8, 3, 3), (9, 77, 5)];
    let found = with_logs(&bare, &options, &[logged(&log)]);
    let verdict = check(&found, &options);
    assert_eq!(verdict.property(), Some(Property::Durability), "{verdict}");
    let reason = "has a transaction of session 0x4d at that zxid";
    assert!(verdict.to_string().contains(reason), "{verdict}");

    // With the default limits, the search finds a valid order by itself, and that verdict takes
    // precedence over the log.
    assert_eq!(check(&found, &Options::default()).word(), "valid");
    // A log proves nothing if it ends before the last zxid that clients saw.
    let found = with_logs(&bare, &options, &[logged(&log[..4])]);
    assert_eq!(found.header.txns, None);
    assert_eq!(check(&found, &options).word(), "unknown");
}

/// The servers' logs give two orders. The history is valid if either order explains the responses,
/// even the one that fewer servers have.
#[test]
fn history_is_valid_if_any_logged_order_explains_it() {
    let (bare, options) = hard(&unacked_children());
    let right = logged(&LOG);
    let wrong = logged(&[(5, 2, 2), (6, 1, 1), (7, 4, 4), (8, 3, 3), (9, 5, 5)]);
    for servers in [[&right, &right, &wrong], [&right, &wrong, &wrong]] {
        let servers = servers.map(Server::clone);
        assert_eq!(orders(&servers).len(), 2);
        let found = with_logs(&bare, &options, &servers);
        assert_eq!(check(&found, &options).word(), "valid");
    }
    let found = with_logs(&bare, &options, &[wrong]);
    assert_eq!(check(&found, &options).word(), "invalid");
}

/// Continues [`unacked_children`]: session 6 sends two indeterminate writes of `/x`, xids 7 and 9, and
/// a client reads "x" from `/x`, written at zxid 12 with version `version`. Finally, session 8
/// sends an indeterminate write with xid 12.
fn unacked_writes(data: [&str; 2], version: i32) -> Vec<Line> {
    let unacked = |session: i64, time: u64, data: &str| {
        indeterminate(session, (time, time + 10), op::set("/x", data, -1))
    };
    let other = |time: u64, zxid: i64, version: i32| {
        let stat = stat(3, zxid, version, "o");
        set(7, (time, time + 1), "/y", "o", stat)
    };
    let found = stat(2, 12, version, "x");
    let mut lines = unacked_children();
    lines.extend([
        unacked(6, 6000, data[0]),
        other(6100, 11, 1),
        unacked(6, 6200, data[1]),
        other(6300, 13, 2),
        get(8, (7000, 7001), "/x", "x", found, 13),
        unacked(8, 8000, "late"),
    ]);
    lines
}

/// The complete servers' log of [`unacked_writes`]; `ours` are the transactions of session 6.
fn log_of_writes(ours: &[(i64, i64, i32)]) -> Server {
    let others = [(10, 9, 0), (11, 7, 8), (12, 9, 0), (13, 7, 10)];
    let mut log = [ours, &LOG, &others].concat();
    log.sort_by_key(|txn| txn.0);
    log.dedup_by_key(|txn| txn.0);
    logged(&log)
}

#[test]
fn logged_write_at_an_impossible_zxid_is_a_violation() {
    let (bare, options) = hard(&unacked_writes(["-", "x"], 1));
    let verdict = |ours: &[(i64, i64, i32)]| {
        let history = with_logs(&bare, &options, &[log_of_writes(ours)]);
        check(&history, &options)
    };
    let right = verdict(&[(12, 6, 9)]);
    assert_eq!(right.word(), "valid", "{right}");
    let wrong = [
        (
            &[(10, 6, 9)][..],
            Property::LinearizableWrites,
            "took effect at 0xa, but a client had seen 0xb before the write was sent",
        ),
        (
            &[(12, 6, 9), (14, 6, 7)],
            Property::SessionFifo,
            "took effect at 0xe, after a write that its session sent later",
        ),
    ];
    for (ours, property, reason) in wrong {
        let verdict = verdict(ours);
        assert_eq!(verdict.property(), Some(property), "{verdict}");
        assert!(verdict.to_string().contains(reason), "{verdict}");
    }
}

/// Like [`unacked_writes`], from a client that restarts its xids on each connection, so that both
/// writes have xid 7.
fn verdict_with_same_xid(data: [&str; 2], version: i32, ours: &[(i64, i64, i32)]) -> Verdict {
    let (mut bare, _) = hard(&unacked_writes(data, version));
    for record in &mut bare.records {
        if let Body::Invoke { xid, .. } | Body::Indeterminate { xid } = &mut record.body
            && record.process == 6
        {
            *xid = 7;
        }
    }
    // The log cannot tell the two writes with xid 7 apart, so the search must guess their zxids.
    // The limit of four guesses is enough for that.
    let history = with_logs(&bare, &with_tries(4), &[log_of_writes(ours)]);
    check_verified(&history, &with_tries(4))
}

#[test]
fn requests_with_the_same_xid_are_distinguished() {
    let cases = [
        (["-", "x"], 1, &[(12, 6, 7)][..]),
        (["x", "-"], 1, &[(12, 6, 7)]),
        (["x", "x"], 2, &[(10, 6, 7), (12, 6, 7)]),
    ];
    for (data, version, ours) in cases {
        let verdict = verdict_with_same_xid(data, version, ours);
        assert_eq!(verdict.word(), "valid", "{data:?}: {verdict}");
    }
}

#[test]
fn violation_is_found_despite_requests_with_the_same_xid() {
    // The log puts session 8's write at zxid 10, but it was sent after a client had seen zxid 13.
    let verdict = verdict_with_same_xid(["x", "x"], 1, &[(10, 8, 12), (12, 6, 7)]);
    let property = Some(Property::LinearizableWrites);
    assert_eq!(verdict.property(), property, "{verdict}");
}
