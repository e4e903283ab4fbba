//! Tests of the `history` module.

use super::super::{Until, read_apache};
use super::*;
use gamekeeper_config::ZooCfg;
use gamekeeper_core::base::SessionId;
use gamekeeper_core::jute::Writer;
use gamekeeper_core::proto::{Acl, CreateOp};
use gamekeeper_core::server::recover::close_sessions;
use gamekeeper_core::service::tree::path;
use gamekeeper_core::txn::{self, CreateTxn, Txn, TxnHeader};
use std::fs;
use tempfile::TempDir;

const EPOCH: u64 = 1 << 32;

fn log(zxids: &[u64]) -> Vec<u8> {
    let mut out = Writer::new();
    out.raw(&zookeeper::log_header());
    for zxid in zxids {
        let header = TxnHeader {
            session: SessionId(1),
            cxid: 0,
            zxid: Zxid(*zxid),
            time_ms: 0,
        };
        let payload = txn::encode(&header, &Txn::Error { code: -101 });
        out.long(i64::from(adler2::adler32_slice(&payload)));
        out.buffer(Some(&payload[..]));
        out.raw(b"B");
    }
    out.raw(&[0; 64]);
    out.finish().to_vec()
}

/// Imports an intact snapshot, the `corrupt` snapshots and the logs. Returns the error, or an
/// empty string.
fn error_of(snapshot: u64, corrupt: &[u64], logs: &[(u64, Vec<u8>)]) -> String {
    let dir = tempfile::tempdir().expect("makes a directory");
    let write = |prefix: &str, zxid: u64, bytes: &[u8]| {
        fs::write(dir.path().join(format!("{prefix}.{zxid:x}")), bytes).expect("writes");
    };
    write(
        "snapshot",
        snapshot,
        &zookeeper::snapshot_of(&Database::new()),
    );
    for zxid in corrupt {
        write("snapshot", *zxid, b"ZKSN");
    }
    for (zxid, bytes) in logs {
        write("log", *zxid, bytes);
    }
    read_apache(
        &ZooCfg::without_file(),
        dir.path(),
        dir.path(),
        ReadOptions::default(),
        false,
    )
    .err()
    .map(|error| format!("{error:#}"))
    .unwrap_or_default()
}

fn logs(all: &[&[u64]]) -> Vec<(u64, Vec<u8>)> {
    all.iter().map(|zxids| (zxids[0], log(zxids))).collect()
}

#[test]
fn complete_logs_are_imported() {
    for (snapshot, corrupt, logs) in [
        (0, vec![], logs(&[&[1, 2], &[3]])),
        (0, vec![], logs(&[&[EPOCH + 1, 3 * EPOCH + 1]])),
        (EPOCH - 2, vec![], logs(&[&[EPOCH - 1, EPOCH, EPOCH + 1]])),
        // The snapshot came from a leader.
        (7, vec![], logs(&[&[1, 2, 8]])),
        (EPOCH, vec![], logs(&[&[1], &[EPOCH + 1]])),
        (0, vec![2], logs(&[&[1, 2], &[EPOCH + 1]])),
    ] {
        assert_eq!(error_of(snapshot, &corrupt, &logs), "");
    }
}

#[test]
fn a_torn_record_at_the_end_of_a_log_is_ignored() {
    let mut torn = log(&[1, 2]);
    torn.truncate(torn.len() - 70);
    assert_eq!(error_of(0, &[], &[(1, torn), (2, log(&[2]))]), "");
}

#[test]
fn logs_with_a_gap_are_rejected() {
    let mut zeroed = log(&[1, 2, 3]);
    let second = log(&[1]).len() - 64;
    zeroed[second..second + 16].fill(0);
    for (corrupt, logs, expected) in [
        (vec![], logs(&[&[1], &[3]]), "between zxids 0x1 and 0x3"),
        (vec![], logs(&[&[1], &[EPOCH + 2]]), "are missing"),
        (vec![EPOCH], logs(&[&[1, EPOCH + 1]]), "do not contain its"),
        (vec![5], logs(&[&[5, 6]]), "are missing"),
        (vec![5], logs(&[&[1, 2]]), "do not contain its zxid 0x5"),
        (
            vec![5],
            logs(&[&[EPOCH + 1]]),
            "do not contain its zxid 0x5",
        ),
        (vec![], vec![(1, log(&[EPOCH + 1]))], "its name says 0x1"),
        (vec![], vec![(1, zeroed)], "continues afterwards"),
    ] {
        let error = error_of(0, &corrupt, &logs);
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[test]
fn a_log_without_a_complete_header_is_empty() {
    for unwritten in [vec![], b"ZKL".to_vec(), vec![0; 5000]] {
        assert_eq!(error_of(0, &[], &[(1, log(&[1])), (2, unwritten)]), "");
    }
}

/// Writes files as a ZooKeeper server does, with digests.
struct Apache {
    dir: TempDir,
    database: Database,
}

impl Apache {
    fn new() -> Apache {
        Apache {
            dir: tempfile::tempdir().expect("makes a directory"),
            database: Database::new(),
        }
    }

    fn file(&self, prefix: &str, zxid: u64) -> PathBuf {
        self.dir.path().join(format!("{prefix}.{zxid:x}"))
    }

    /// Writes the current state as a snapshot with the given zxid. Pass an earlier zxid to simulate
    /// a fuzzy snapshot.
    fn snapshot(&self, zxid: u64) {
        let bytes = zookeeper::snapshot_of(&self.database);
        fs::write(self.file("snapshot", zxid), bytes).expect("writes");
    }

    /// Writes a log file. The time of a transaction in seconds is the counter of its zxid.
    fn log(&mut self, first: u64, txns: &[Txn]) {
        let mut out = Writer::new();
        out.raw(&zookeeper::log_header());
        for (zxid, txn) in (first..).map(Zxid).zip(txns) {
            let header = TxnHeader {
                session: SessionId(1),
                cxid: 0,
                zxid,
                time_ms: i64::from(zxid.counter()) * 1000,
            };
            let applied = self.database.apply_txn(zxid, header, txn.clone());
            applied.expect("applies");
            let state = State::from(&self.database);
            let parts = state.nodes().map(|(path, node)| node.digest(path));
            let digest = parts.sum::<u64>().to_be_bytes();
            let payload = [&txn::encode(&header, txn)[..], &[0, 0, 0, 2], &digest].concat();
            out.long(i64::from(adler2::adler32_slice(&payload)));
            out.buffer(Some(&payload[..]));
            out.raw(b"B");
        }
        fs::write(self.file("log", first), out.finish()).expect("writes");
    }

    fn import(&self, until: Option<&str>, accept_loss: bool) -> anyhow::Result<Database> {
        let until = until.map(|text| text.parse::<Until>().expect("is valid"));
        let dir = self.dir.path();
        read_apache(
            &ZooCfg::without_file(),
            dir,
            dir,
            ReadOptions {
                until,
                accept_loss,
                allow_outdated: false,
            },
            false,
        )
        .map(|imported| imported.database)
    }

    fn checksums(&self) -> Checksums {
        let dir = self.dir.path();
        let imported = read_apache(
            &ZooCfg::without_file(),
            dir,
            dir,
            ReadOptions::default(),
            false,
        );
        imported.expect("imports").origin.checksums
    }

    /// The imported nodes that the test has created, or the error.
    fn names(&self, until: Option<&str>, accept_loss: bool) -> String {
        let names = self.import(until, accept_loss).map(|database| {
            let tree = database.tree();
            let names = tree.child_names(tree.get("/").expect("there is a root"));
            names.concat().replace("zookeeper", "")
        });
        names.unwrap_or_else(|error| format!("{error:#}"))
    }
}

fn create(path: &str) -> Txn {
    Txn::Create(CreateTxn {
        op: CreateOp::Create,
        path: path.into(),
        data: None,
        acl: Acl::open(),
        ephemeral: false,
        parent_cversion: -1,
    })
}

fn delete(path: &str) -> Txn {
    Txn::Delete { path: path.into() }
}

#[test]
fn the_digest_of_an_export_reveals_that_the_next_log_is_missing() {
    let mut apache = Apache::new();
    apache.log(EPOCH + 1, &[create("/a")]);
    apache.snapshot(EPOCH);
    let log = zookeeper::log_ending_at(Zxid(EPOCH + 1), 0);
    fs::write(apache.file("log", EPOCH + 1), log).expect("writes");
    apache.log(2 * EPOCH + 1, &[create("/b")]);
    apache.log(3 * EPOCH + 1, &[create("/c")]);
    assert_eq!(apache.names(None, false), "abc");
    fs::remove_file(apache.file("log", 2 * EPOCH + 1)).expect("deletes");
    let error = apache.names(None, false);
    assert!(error.contains("before zxid 0x300000001"), "{error}");
}

#[test]
fn digests_reveal_that_the_last_log_of_an_epoch_is_missing() {
    let mut apache = Apache::new();
    apache.snapshot(0);
    apache.log(EPOCH + 1, &[create("/a")]);
    apache.log(EPOCH + 2, &[create("/b")]);
    apache.log(2 * EPOCH + 1, &[create("/c")]);
    assert_eq!(apache.names(None, false), "abc");
    fs::remove_file(apache.file("log", EPOCH + 2)).expect("deletes");
    let error = apache.names(None, false);
    assert!(error.contains("before zxid 0x200000001"), "{error}");
    assert_eq!(apache.names(None, true), "ac");
}

#[test]
fn only_a_log_from_the_first_transaction_needs_no_snapshot() {
    let mut apache = Apache::new();
    apache.log(1, &[create("/a")]);
    apache.log(EPOCH + 1, &[create("/b")]);
    assert_eq!(apache.names(None, false), "ab");
    fs::remove_file(apache.file("log", 1)).expect("deletes");
    assert!(apache.names(None, true).contains("no snapshot found"));
}

#[test]
fn the_log_must_reach_the_end_of_a_fuzzy_snapshot() {
    let mut apache = Apache::new();
    apache.log(1, &[create("/a")]);
    // This transaction changes an ACL, so no node's stat records its zxid.
    let path = "/a".into();
    let acl = Acl::read_only();
    let version = 1;
    apache.log(2, &[Txn::SetAcl { path, acl, version }]);
    apache.snapshot(1);
    assert_eq!(apache.names(None, false), "a");
    fs::remove_file(apache.file("log", 2)).expect("deletes");
    assert!(apache.names(None, false).contains("must reach 0x2"));
}

#[test]
fn a_snapshot_of_another_server_does_not_hide_a_gap_in_the_log() {
    let mut apache = Apache::new();
    apache.log(EPOCH + 1, &[create("/a"), create("/b")]);
    apache.snapshot(EPOCH + 1);
    apache.log(2 * EPOCH + 1, &[create("/c")]);
    let dir = apache.dir.path();
    let counts = || {
        let origin = read_apache(
            &ZooCfg::without_file(),
            dir,
            dir,
            ReadOptions::default(),
            true,
        )
        .expect("imports")
        .origin;
        origin != Default::default()
    };
    assert!(!counts());
    fs::write(dir.join("currentEpoch"), "2").expect("writes");
    assert!(counts());
    fs::remove_file(apache.file("log", EPOCH + 1)).expect("deletes");
    assert!(apache.names(None, false).contains("the log skips"));
}

#[test]
fn a_restore_uses_a_snapshot_that_was_complete_at_the_target_zxid_or_time() {
    let mut apache = Apache::new();
    apache.log(1, &[create("/a"), create("/b")]);
    apache.snapshot(2);
    apache.log(3, &[create("/c"), delete("/a"), delete("/b")]);
    apache.snapshot(3);
    apache.log(6, &[create("/d")]);
    fs::remove_file(apache.file("log", 1)).expect("deletes");
    for (until, expected) in [
        ("0x2", "ab"),
        ("0x3", "abc"),
        ("1970-01-01T00:00:04.5Z", "bc"),
        ("0x5", "c"),
        ("2000-01-01T00:00:00Z", "cd"),
    ] {
        assert_eq!(apache.names(Some(until), false), expected, "{until}");
    }
    assert!(apache.names(Some("0x1"), false).contains("no snapshot was"));
    assert!(
        apache
            .names(Some("0x7"), false)
            .contains("ends at zxid 0x6")
    );
}

#[test]
fn import_keeps_the_acl_of_the_config_node_but_not_its_data() {
    let mut apache = Apache::new();
    let set_data = Txn::SetData {
        path: path::CONFIG.into(),
        data: Some("server.1=old:1:2".into()),
        version: -1,
    };
    let path = path::CONFIG.into();
    let acl = Acl::open();
    let version = 0;
    apache.log(1, &[set_data, Txn::SetAcl { path, acl, version }]);
    let database = apache.import(None, false).expect("imports");
    let config = database.tree().get(path::CONFIG).expect("always exists");
    assert_eq!(
        (config.data_len(), &config.acl()[..]),
        (0, &Acl::open()[..])
    );
}

#[test]
fn extreme_zxids_are_rejected_or_usable() {
    // The takeover's fence uses the file names of the two largest positive zxids.
    for zxid in [u64::MAX, (u64::MAX >> 1) - 2, 0x7fff_ffff_0000_0001] {
        let error = error_of(zxid, &[], &[(zxid, log(&[]))]);
        assert!(error.contains("leaves no epochs"), "{zxid:x}: {error}");
    }
    let mut apache = Apache::new();
    let open = Txn::CreateSession {
        timeout_ms: 4000,
        password: None,
        owner: None,
    };
    apache.log(1, &[open]);
    apache.snapshot(EPOCH - 1);
    let mut database = apache.import(None, true).expect("imports");
    close_sessions(&mut database, 0);
    assert!(database.sessions().is_empty());
}

#[test]
fn a_time_in_a_gap_of_the_log_is_rejected() {
    for next in [None, Some(4)] {
        let mut apache = Apache::new();
        apache.log(1, &[create("/a")]);
        apache.log(2, &[create("/b"), create("/c")]);
        apache.snapshot(3);
        fs::remove_file(apache.file("log", 2)).expect("deletes");
        if let Some(zxid) = next {
            apache.log(zxid, &[create("/d")]);
        }
        let error = apache.names(Some("1970-01-01T00:00:01.5Z"), false);
        assert!(error.contains("after zxid 0x1 are missing"), "{error}");
        assert_eq!(apache.names(Some("0x1"), false), "a");
    }
}

#[test]
fn a_restore_does_not_skip_what_only_a_leaders_snapshot_contains() {
    let mut apache = Apache::new();
    apache.snapshot(0);
    apache.log(EPOCH + 1, &[create("/a")]);
    apache.log(EPOCH + 2, &[create("/b"), create("/c")]);
    fs::remove_file(apache.file("log", EPOCH + 2)).expect("deletes");
    apache.log(2 * EPOCH + 1, &[create("/d"), create("/e")]);
    apache.snapshot(2 * EPOCH);
    let error = apache.names(Some("0x100000002"), true);
    assert!(error.contains("after zxid 0x100000001"), "{error}");
    let error = apache.names(Some("0x200000001"), false);
    assert!(error.contains("do not contain its zxid"), "{error}");
}

#[test]
fn an_import_with_a_gap_ranks_below_an_older_complete_one() {
    let origin = |apache: &Apache| {
        let dir = apache.dir.path();
        let until = None;
        let accept_loss = true;
        let imported = read_apache(
            &ZooCfg::without_file(),
            dir,
            dir,
            ReadOptions {
                until,
                accept_loss,
                allow_outdated: false,
            },
            false,
        );
        imported.expect("the loss is accepted").origin.position
    };
    let mut apache = Apache::new();
    apache.snapshot(0);
    apache.log(EPOCH + 1, &[create("/a")]);
    apache.log(EPOCH + 2, &[create("/b")]);
    let older = origin(&apache);
    apache.log(2 * EPOCH + 1, &[create("/c")]);
    assert!(origin(&apache) > older);
    fs::remove_file(apache.file("log", EPOCH + 2)).expect("deletes");
    assert!(origin(&apache) < older);
}

#[test]
fn a_torn_log_before_a_new_epoch_is_rejected_even_if_the_digests_match() {
    let whole = log(&[1, 2]);
    let next = (EPOCH + 1, log(&[EPOCH + 1]));
    for length in [0, whole.len() - 70] {
        let error = error_of(0, &[], &[(1, whole[..length].to_vec()), next.clone()]);
        assert!(error.contains("is incomplete"), "{error}");
    }
    let mut apache = Apache::new();
    apache.log(1, &[create("/a")]);
    apache.log(EPOCH + 1, &[create("/b")]);
    let first = fs::read(apache.file("log", 1)).expect("reads");
    fs::write(apache.file("log", 1), [&first[..], b"torn"].concat()).expect("writes");
    assert!(apache.names(None, false).contains("is incomplete"));
    assert_eq!(apache.names(None, true), "ab");
    let is_within = |zxid| crate::has_log_within(apache.dir.path(), Zxid(zxid));
    assert_eq!([EPOCH, EPOCH + 1].map(is_within), [false, true]);
}

#[test]
fn a_log_that_ends_before_the_snapshot_is_rejected_or_ranks_last() {
    for named in [2, EPOCH] {
        let mut apache = Apache::new();
        apache.log(1, &[create("/a")]);
        apache.log(2, &[create("/b")]);
        apache.snapshot(named);
        assert_eq!(apache.names(None, false), "ab");
        fs::remove_file(apache.file("log", 2)).expect("deletes");
        assert!(apache.names(None, false).contains("before the snapshot"));
        let dir = apache.dir.path();
        fs::write(dir.join("currentEpoch"), "1").expect("writes");
        let origin = read_apache(
            &ZooCfg::without_file(),
            dir,
            dir,
            ReadOptions::default(),
            true,
        )
        .expect("imports")
        .origin;
        assert_eq!(origin, Default::default());
    }
}

#[test]
fn import_with_accept_loss_stops_at_a_corrupt_record_and_needs_no_log() {
    let mut apache = Apache::new();
    apache.log(1, &[create("/a"), create("/b")]);
    apache.log(3, &[create("/c")]);
    let mut bytes = fs::read(apache.file("log", 1)).expect("reads");
    *bytes.iter_mut().nth_back(1).expect("is not empty") ^= 1;
    fs::write(apache.file("log", 1), bytes).expect("writes");
    assert!(apache.names(None, false).contains("is corrupt"));
    assert_eq!(apache.names(None, true), "a");
    apache.snapshot(3);
    assert_eq!(apache.names(None, false), "abc");
    assert!(!crate::is_intact(apache.dir.path(), apache.dir.path()));
    for zxid in [1, 3] {
        fs::remove_file(apache.file("log", zxid)).expect("deletes");
    }
    assert!(apache.names(None, false).contains("no transaction log"));
    assert_eq!(apache.names(None, true), "abc");
}

#[test]
fn checksums_reveal_the_losses_that_digests_miss() {
    let session = Txn::CreateSession {
        timeout_ms: 9000,
        password: None,
        owner: None,
    };
    let mut lock = create("/lock");
    if let Txn::Create(create) = &mut lock {
        create.ephemeral = true;
    }
    for (lost, later) in [
        (session, lock),
        (create("/zookeeper/quota/a"), create("/b")),
    ] {
        let mut apache = Apache::new();
        apache.snapshot(0);
        apache.log(EPOCH + 1, &[create("/a")]);
        apache.log(EPOCH + 2, &[lost]);
        apache.log(2 * EPOCH + 1, &[later]);
        let intact = apache.checksums();
        let last = Zxid(2 * EPOCH + 1);
        fs::remove_file(apache.file("log", EPOCH + 2)).expect("deletes");
        assert_ne!(apache.checksums()[&last], intact[&last]);
    }
}

#[test]
fn voters_with_different_snapshots_and_logs_share_a_recent_checksum() {
    let txns: Vec<Txn> = (0..100).map(|n| create(&format!("/{n}"))).collect();
    let checksums = |snapshot_end: usize, last: usize| {
        let mut apache = Apache::new();
        apache.log(1, &txns[..snapshot_end]);
        apache.snapshot(1);
        apache.log(snapshot_end as u64 + 1, &txns[snapshot_end..last]);
        apache.checksums()
    };
    let recent = checksums(1, 100);
    assert!(recent.len() < 16);
    for lag in 0..20 {
        let mut common = checksums(40, 100 - lag);
        common.retain(|zxid, _| recent.contains_key(zxid));
        assert!(
            common
                .iter()
                .all(|(zxid, checksum)| recent[zxid] == *checksum)
        );
        assert!(common.keys().any(|zxid| zxid.0 >= 100 - 3 * lag as u64));
    }
}

#[test]
fn a_fuzzy_snapshot_without_a_digest_yields_no_wrong_checksum() {
    let mut apache = Apache::new();
    let path = "/a".into();
    let acl = Acl::read_only();
    let version = 1;
    apache.log(1, &[create("/a"), Txn::SetAcl { path, acl, version }]);
    let exact = apache.checksums();
    apache.snapshot(1);
    let dir = apache.dir.path();
    let mut history = History::read(dir, dir, ReadOptions::default()).expect("reads");
    history.snapshot.digest = None;
    let checksums = history.replay().expect("replays").checksums;
    assert_eq!(checksums, [(Zxid(2), exact[&Zxid(2)])].into());
}
