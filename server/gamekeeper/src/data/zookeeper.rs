//! The files of Apache ZooKeeper: `log.N`, `snapshot.N`, `acceptedEpoch` and `currentEpoch`.
//!
//! In ZooKeeper: `FileTxnLog`, `FileSnap`, `SnapStream` and `SerializeUtils`.

use bytes::Bytes;
use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::jute::{JuteError, Reader, Record, Writer};
use gamekeeper_core::proto::Acl;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::tree::StoredStat;
use gamekeeper_core::txn::{self, Txn, TxnHeader};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const LOG_MAGIC: &[u8; 4] = b"ZKLG";
const SNAPSHOT_MAGIC: &[u8; 4] = b"ZKSN";
const VERSION: i32 = 2;
/// Follows every record of a log.
const RECORD_END: u8 = b'B';
/// The ACL reference that denotes the open ACL.
const OPEN_ACL: i64 = -1;

/// One znode as it is stored.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredNode {
    pub data: Option<Bytes>,
    pub acl: Arc<Vec<Acl>>,
    pub stat: StoredStat,
}

/// The content of a fuzzy snapshot, which may include some transactions after its zxid.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Snapshot {
    pub nodes: BTreeMap<Arc<str>, StoredNode>,
    /// The ephemeral nodes of each session.
    pub ephemerals: BTreeMap<SessionId, BTreeSet<Arc<str>>>,
    /// Timeouts in ms.
    pub sessions: BTreeMap<SessionId, u32>,
}

impl Snapshot {
    /// Adds or replaces a node, whether it has a parent or not.
    pub fn insert(&mut self, path: Arc<str>, node: StoredNode) {
        let session = node.stat.session();
        if session != SessionId::NONE {
            let owned = self.ephemerals.entry(session).or_default();
            owned.insert(Arc::clone(&path));
        }
        self.nodes.insert(path, node);
    }
}

/// The files of a directory whose name is `prefix`, a dot and a zxid, ascending. Compressed
/// snapshots have one more suffix.
pub fn files(dir: &Path, prefix: &str) -> io::Result<Vec<(Zxid, PathBuf)>> {
    let mut files = Vec::new();
    for entry in dir.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut parts = name.split('.');
        if parts.next() == Some(prefix)
            && let Some(Ok(zxid)) = parts.next().map(|hex| u64::from_str_radix(hex, 16))
        {
            files.push((Zxid(zxid), path));
        }
    }
    files.sort();
    Ok(files)
}

/// Reads a snapshot, plain or gzip.
///
/// # Errors
/// If the snapshot is incomplete or corrupt, as it may be after a crash.
pub fn read_snapshot(path: &Path) -> Result<Snapshot, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let bytes = match path.extension().and_then(|end| end.to_str()) {
        Some("gz") => {
            let mut plain = Vec::new();
            let read = flate2::read::GzDecoder::new(&bytes[..]).read_to_end(&mut plain);
            read.map_err(|error| error.to_string())?;
            plain
        }
        Some("snappy") => {
            let hint = "start ZooKeeper once with snapshot.compression.method empty";
            return Err(format!("Snappy is not supported: {hint}"));
        }
        _ => bytes,
    };
    parse_snapshot(&bytes)
}

fn parse_snapshot(bytes: &[u8]) -> Result<Snapshot, String> {
    let from = content(bytes, SNAPSHOT_MAGIC)?;
    read_body(bytes, from).map_err(|error| error.to_string())
}

fn read_body(bytes: &[u8], mut from: Reader<'_>) -> Result<Snapshot, JuteError> {
    let mut snapshot = Snapshot::default();
    for _ in 0..from.int()? {
        let session = SessionId(from.long()?);
        let timeout_ms = u32::try_from(from.int()?).unwrap_or(0);
        snapshot.sessions.insert(session, timeout_ms);
    }
    let open = Arc::new(Acl::open());
    let mut acls = BTreeMap::from([(OPEN_ACL, Arc::clone(&open))]);
    for _ in 0..from.int()? {
        let number = from.long()?;
        acls.insert(number, Arc::new(from.records()?.unwrap_or_default()));
    }
    loop {
        let path = from.shared()?;
        if &*path == "/" {
            break;
        }
        let data = from.buffer()?;
        let number = from.long()?;
        // The ACL is missing if the node was created after the ACL table was written
        // (ZOOKEEPER-4846). Log replay restores it. An empty ACL marks such a node, because
        // ZooKeeper rejects empty ACLs.
        let acl = acls.get(&number).cloned().unwrap_or_default();
        let stat = StoredStat::read(&mut from)?;
        // The root is stored as the empty path.
        let path = if path.is_empty() { "/".into() } else { path };
        snapshot.insert(path, StoredNode { data, acl, stat });
    }
    let sum = adler2::adler32_slice(&bytes[..bytes.len() - from.left()]);
    if from.long()? != i64::from(sum) {
        return Err(JuteError::BadValue(i64::from(sum), "checksum"));
    }
    Ok(snapshot)
}

/// The content of a snapshot file from which Apache ZooKeeper starts.
pub fn snapshot_of(database: &Database) -> Bytes {
    let mut out = Writer::new();
    out.raw(SNAPSHOT_MAGIC);
    out.int(VERSION);
    out.long(-1);
    let sessions: Vec<_> = database.sessions().iter().collect();
    out.vector(&sessions, |out, (session, timeout_ms)| {
        out.long(session.0);
        out.int(*timeout_ms as i32);
    });
    // Equal ACLs are interned, so a pointer identifies an ACL.
    let mut lists = Vec::new();
    let mut numbers = BTreeMap::new();
    let nodes = database.tree().nodes();
    for node in &nodes {
        numbers.entry(Arc::as_ptr(node.acl())).or_insert_with(|| {
            lists.push(node.acl());
            lists.len() as i64
        });
    }
    out.count(lists.len());
    for (at, list) in lists.iter().enumerate() {
        out.long(at as i64 + 1);
        out.records(Some(&list[..]));
    }
    for node in nodes {
        // The root is stored as the empty path; `/` ends the list.
        out.string(if node.path() == "/" { "" } else { node.path() });
        out.buffer(node.data());
        out.long(numbers[&Arc::as_ptr(node.acl())]);
        node.stored().write(&mut out);
    }
    out.string("/");
    let body = out.finish();
    let mut out = Writer::with_capacity(body.len() + 13);
    out.raw(&body);
    out.long(i64::from(adler2::adler32_slice(&body)));
    out.string("/");
    out.finish()
}

/// A log file without transactions.
pub fn empty_log() -> Bytes {
    let mut out = Writer::new();
    out.raw(LOG_MAGIC);
    out.int(VERSION);
    out.long(0);
    out.finish()
}

/// The transactions of a log file, in order. The file may end with an incomplete record.
///
/// # Errors
/// If a record is corrupt.
pub fn read_log(path: &Path) -> Result<Vec<(TxnHeader, Txn)>, String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    // A server that stopped before it wrote the header leaves an empty file.
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut from = content(&bytes, LOG_MAGIC)?;
    let mut txns = Vec::new();
    let mut at = bytes.len() - from.left();
    while let Some((sum, payload)) = next_record(&mut from) {
        at = bytes.len() - from.left();
        if sum != i64::from(adler2::adler32_slice(payload)) {
            return Err(format!("the record that ends at byte {at} is corrupt"));
        }
        let txn = txn::decode(payload);
        txns.push(txn.map_err(|error| format!("the record that ends at byte {at}: {error}"))?);
    }
    if contains_record(&bytes[at..]) {
        return Err(format!(
            "the log is corrupt at byte {at}, and continues afterwards: use the data of another server, or \
             truncate the file to {at} bytes to accept the loss"
        ));
    }
    Ok(txns)
}

/// True if an intact record begins at any offset.
fn contains_record(bytes: &[u8]) -> bool {
    // Skip the preallocated zeros at the end of the file.
    let end = bytes.iter().rposition(|byte| *byte == RECORD_END);
    (0..end.unwrap_or(0)).any(|at| {
        next_record(&mut Reader::new(&bytes[at..])).is_some_and(|(sum, payload)| {
            u32::try_from(sum).is_ok_and(|sum| sum == adler2::adler32_slice(payload))
        })
    })
}

/// Returns the next record's checksum and payload, or `None` at the end of the log: zeros, or a
/// torn record.
fn next_record<'a>(from: &mut Reader<'a>) -> Option<(i64, &'a [u8])> {
    let sum = from.long().ok()?;
    let payload = from.slice().ok()??;
    let whole = !payload.is_empty() && from.byte() == Ok(RECORD_END);
    whole.then_some((sum, payload))
}

/// Checks the file header and returns a reader positioned after it.
fn content<'a>(bytes: &'a [u8], magic: &[u8; 4]) -> Result<Reader<'a>, String> {
    let mut from = Reader::new(bytes);
    if from.take(4) != Ok(magic) || from.int() != Ok(VERSION) || from.long().is_err() {
        return Err("not a log or snapshot file".into());
    }
    Ok(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_round_trips_and_every_corrupt_byte_is_detected() {
        let database = Database::new();
        let bytes = snapshot_of(&database);
        let snapshot = parse_snapshot(&bytes).expect("the snapshot is intact");
        assert_eq!(snapshot.nodes.len(), database.tree().node_count());
        let root = database.tree().get("/").expect("there is a root");
        assert_eq!(snapshot.nodes["/"].stat, *root.stored());
        // Skip the database id (bytes 8 to 15) and the end marker (the last five bytes).
        for at in (0..8).chain(16..bytes.len() - 5) {
            let mut bad = bytes.to_vec();
            bad[at] ^= 1;
            assert!(parse_snapshot(&bad).is_err(), "byte {at}");
        }
    }
}
