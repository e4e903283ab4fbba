//! Tests how the checker reads Gamekeeper's log segments.

use crate::handwritten::*;
use gamekeeper_checker::Options;
use gamekeeper_checker::history::*;
use gamekeeper_checker::txnlog::{LogError, Server, add_log, orders, read_segment};
use std::process::Command;

const EPOCH: i64 = 1 << 32;
const CREATE: i32 = 1;

/// Builds a segment from records of session, zxid, type and body.
fn segment(number: u64, base: i64, records: &[(i64, i64, i32, Vec<u8>)]) -> Vec<u8> {
    let crc = |bytes: &[u8]| crc32fast::hash(bytes).to_le_bytes();
    let number = number.to_le_bytes();
    let mut bytes = [
        b"\0GKLOG1\0".as_slice(),
        &1u64.to_le_bytes(),
        &number,
        &[0; 24],
        &base.to_le_bytes(),
        &[0; 8],
    ]
    .concat();
    bytes.extend(crc(&bytes));
    bytes.resize(96, 0);
    for (session, zxid, kind, body) in records {
        let payload = [
            &session.to_be_bytes()[..],
            &[0; 4],
            &zxid.to_be_bytes(),
            &[0; 8],
            &kind.to_be_bytes(),
            body,
        ]
        .concat();
        let fields = [
            &(payload.len() as u32).to_le_bytes()[..],
            &zxid.to_le_bytes(),
            &[0; 8],
            &crc(&payload),
        ]
        .concat();
        let offset = (bytes.len() as u64).to_le_bytes();
        let sum = crc(&[b"1RKG".as_slice(), &number, &offset, &fields].concat());
        bytes.extend([b"1RKG".as_slice(), &fields, &sum, &payload].concat());
        bytes.resize(bytes.len().next_multiple_of(8), 0);
    }
    bytes.extend([0; 64]);
    bytes
}

fn writes(number: u64, base: i64, zxids: &[i64]) -> Vec<u8> {
    let records: Vec<_> = zxids
        .iter()
        .map(|&zxid| (1, zxid, CREATE, vec![7]))
        .collect();
    segment(number, base, &records)
}

fn server(segments: &[Vec<u8>]) -> Server {
    let mut server = Server::default();
    for bytes in segments {
        server.segment(read_segment(bytes).unwrap());
    }
    server
}

#[test]
fn log_of_a_release_is_read() {
    let archive = "../server/gamekeeper/tests/releases/0.2.0-level-2.tar.gz";
    let arguments = ["-xzOf", archive, "gamekeeper/log.0000000000000002"];
    let file = Command::new("tar").args(arguments).output().unwrap().stdout;
    let orders = orders(&[server(&[file])]);
    let count = |kind| orders[0].txns.iter().filter(|txn| txn.kind == kind).count();
    // `gamekeeper dump` shows these numbers.
    assert_eq!(
        [TxnKind::Open, TxnKind::Close, TxnKind::Rejected].map(count),
        [11, 9, 2]
    );
    assert_eq!((orders.len(), orders[0].after), (1, 0));
}

#[test]
fn truncated_transactions_are_not_in_the_order() {
    let segments = [writes(1, 0, &[1, 2, 3]), writes(2, 2, &[EPOCH + 1])];
    let orders = orders(&[server(&segments)]);
    let zxids: Vec<i64> = orders[0].txns.iter().map(|txn| txn.zxid).collect();
    assert_eq!((zxids, orders[0].after), (vec![1, 2, EPOCH + 1], 0));
}

#[test]
fn corruption_never_yields_a_wrong_transaction() {
    let intact = writes(1, 0, &[1, 2]);
    let txns = read_segment(&intact).unwrap().txns;
    assert_eq!(txns.len(), 2);
    for at in 0..intact.len() {
        let mut flipped = intact.clone();
        flipped[at] ^= 1;
        for bytes in [&flipped, &intact[..at]] {
            match read_segment(bytes) {
                Ok(read) => assert!(read.base == 0 && txns.starts_with(&read.txns), "byte {at}"),
                Err(LogError::UnknownSegmentFormat | LogError::Corrupt { offset: 0, .. }) => {}
                Err(error) => panic!("byte {at}: {error}"),
            }
        }
    }
}

#[test]
fn batches_are_attributed_to_the_owner_among_the_closing_sessions() {
    let marker = |session, zxid| (session, zxid, -10, vec![0; 4]);
    let batch = |zxid, path: &str| {
        let numbers = [1, 2, 4 + path.len() as i32, path.len() as i32].map(i32::to_be_bytes);
        (
            0,
            zxid,
            14,
            [numbers.as_flattened(), path.as_bytes()].concat(),
        )
    };
    let records = [
        (1, 5, CREATE, Vec::new()),
        (2, 6, CREATE, Vec::new()),
        marker(1, 7),
        marker(2, 8),
        batch(9, "/e"),
        batch(10, "/f"),
    ];
    let second = create_with("/f", true, false);
    let lines = [
        ephemeral(1, (1, 2), 5),
        request(2, (3, 4), second, 6, Ok(Reply::Path("/f".into()))),
        exists(3, (30, 40), "/e", 9, Err(ErrorCode::NO_NODE)),
        exists(3, (41, 42), "/f", 10, Err(ErrorCode::NO_NODE)),
    ];
    let mut history = history(start(), &lines);
    history.header.sync = SyncGuarantee::Quorum;
    let orders = orders(&[server(&[segment(1, 4, &records)])]);
    add_log(&mut history, &orders, &Options::default());
    let sessions: Vec<i64> = history.txns.iter().map(|txn| txn.session).collect();
    assert_eq!(sessions, [1, 2, 1, 2, 1, 2]);
    assert_eq!(verify(&history).word(), "valid");
}
