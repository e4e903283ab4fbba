//! The files of Apache ZooKeeper: `log.N` and `snapshot.N`.
//!
//! In ZooKeeper: `FileTxnLog`, `FileSnap`, `SnapStream`, `SerializeUtils` and `DigestCalculator`.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::jute::{JuteError, Reader, Record, Writer};
use gamekeeper_core::proto::{Acl, OpCode};
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::session::SessionTable;
use gamekeeper_core::service::tree::{Node, StoredStat, path};
use gamekeeper_core::txn::{self, Txn, TxnError, TxnHeader};
use std::collections::BTreeMap;
use std::io::{self, Read as _, Write};
use std::iter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub const LOG_MAGIC: &[u8; 4] = b"ZKLG";
pub const SNAPSHOT_MAGIC: &[u8; 4] = b"ZKSN";
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";
const SNAPPY_MAGIC: &[u8] = b"\x82SNAPPY\0";
const VERSION: i32 = 2;
/// Length of the header of a log or a snapshot.
pub const HEADER_BYTES: usize = 16;
/// A snapshot is written in pieces of about this length.
const PIECE_BYTES: usize = 64 << 10;
/// The version of the digest in every release since 3.6.0.
const DIGEST_VERSION: i32 = 2;
/// The marker that follows every record of a log.
const RECORD_END: u8 = b'B';
/// The ACL reference that denotes the open ACL.
const OPEN_ACL: i64 = -1;

/// One znode as it is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StoredNode<'a> {
    pub data: Option<&'a [u8]>,
    /// Empty if the node was created after the snapshot's ACL table was written (ZOOKEEPER-4846).
    /// Log replay then restores it. ZooKeeper rejects empty ACLs, so there is no ambiguity.
    pub acl: &'a [Acl],
    pub stat: StoredStat,
}

impl<'a> From<&'a Node> for StoredNode<'a> {
    fn from(node: &'a Node) -> StoredNode<'a> {
        StoredNode {
            data: node.data(),
            acl: node.acl(),
            stat: *node.stored(),
        }
    }
}

/// The number of charsets in [`StoredNode::digest_per_charset`].
pub const CHARSETS: usize = 3;

impl StoredNode<'_> {
    /// The node's part of ZooKeeper's digest, which is the wrapping sum of these parts.
    pub fn digest(&self, path: &str) -> u64 {
        self.digest_of_encoded(stored_path(path).as_bytes())
    }

    /// The node's [digest](Self::digest) in UTF-8, US-ASCII and ISO-8859-1. ZooKeeper's
    /// `DigestCalculator` encodes the path in the JVM's default charset, which depends on the locale
    /// before Java 18. The charset of the logged digests can therefore change with the leader.
    pub fn digest_per_charset(&self, path: &str) -> [u64; CHARSETS] {
        if path.is_ascii() {
            return [self.digest(path); CHARSETS];
        }
        let [ascii, latin1] = ['\x7f', '\u{ff}'].map(|highest| {
            let encode = |c: char| if c <= highest { c as u8 } else { b'?' };
            self.digest_of_encoded(&path.chars().map(encode).collect::<Vec<u8>>())
        });
        [self.digest(path), ascii, latin1]
    }

    fn digest_of_encoded(&self, path: &[u8]) -> u64 {
        if path.starts_with(b"/zookeeper/") {
            return 0;
        }
        let stat = &self.stat;
        let zxids = [stat.czxid, stat.mzxid, stat.pzxid].map(Zxid::to_wire);
        let times = [stat.ctime, stat.mtime];
        let versions = [stat.version, stat.cversion, stat.aversion];
        let mut fields = [0; 60];
        fields[..24].copy_from_slice(zxids.map(i64::to_be_bytes).as_flattened());
        fields[24..40].copy_from_slice(times.map(i64::to_be_bytes).as_flattened());
        fields[40..52].copy_from_slice(versions.map(i32::to_be_bytes).as_flattened());
        fields[52..].copy_from_slice(&{ stat.ephemeral_owner }.to_be_bytes());
        let mut crc = crc32fast::Hasher::new();
        crc.update(path);
        crc.update(self.data.unwrap_or_default());
        crc.update(&fields);
        crc.finalize().into()
    }

    /// The node's part of the checksum by which voters compare their imports. Unlike ZooKeeper's
    /// digest, it covers quota limits. It omits what can differ between healthy ZooKeeper servers:
    /// `pzxid`, `cversion`, the membership and quota usage.
    pub fn checksum(&self, path: &str) -> u64 {
        if path == path::CONFIG {
            return 0;
        }
        let stat = &self.stat;
        let [czxid, mzxid] = [stat.czxid, stat.mzxid].map(Zxid::to_wire);
        let fields = [czxid, mzxid, stat.aversion.into(), stat.ephemeral_owner];
        let mut crc = crc32fast::Hasher::new();
        crc.update(path.as_bytes());
        if !(path.starts_with(path::QUOTA) && path.ends_with("/zookeeper_stats")) {
            crc.update(self.data.unwrap_or_default());
        }
        crc.update(fields.map(i64::to_be_bytes).as_flattened());
        crc.finalize().into()
    }
}

/// The root is stored as the empty path, because `/` ends the list of nodes.
fn stored_path(path: &str) -> &str {
    if path == path::ROOT { "" } else { path }
}

/// The digest that ZooKeeper's tree had after a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Digest {
    pub zxid: Zxid,
    pub value: u64,
}

/// An intact snapshot file. It is fuzzy: it may include some transactions after its zxid.
#[derive(Default)]
pub struct Snapshot {
    bytes: Vec<u8>,
    acls: BTreeMap<i64, Vec<Acl>>,
    /// The offset of the first node.
    nodes_at: usize,
    pub sessions: SessionTable,
    /// The digest at the moment when the last node had been written. ZooKeeper writes it since
    /// version 3.6.
    pub digest: Option<Digest>,
}

impl Snapshot {
    /// Reads a snapshot, which may be compressed with gzip or Snappy.
    ///
    /// # Errors
    /// If the snapshot is incomplete or corrupt, as it may be after a crash.
    pub fn read(path: &Path) -> anyhow::Result<Snapshot> {
        let bytes = std::fs::read(path).and_then(|bytes| decompress(bytes, usize::MAX));
        Snapshot::parse(bytes?)
    }

    pub fn parse(bytes: Vec<u8>) -> anyhow::Result<Snapshot> {
        let from = content(&bytes, SNAPSHOT_MAGIC)?;
        let snapshot = Snapshot::parse_body(&bytes, from)?;
        Ok(Snapshot { bytes, ..snapshot })
    }

    /// Reads what precedes the nodes. The result has no nodes, but [`Snapshot::next_node`] works.
    pub fn read_tables(from: &mut Reader<'_>) -> Result<Snapshot, JuteError> {
        let mut snapshot = Snapshot::default();
        for _ in 0..from.int()? {
            let session = SessionId(from.long()?);
            let timeout_ms = u32::try_from(from.int()?).unwrap_or(0);
            snapshot.sessions.open(session, timeout_ms, None);
        }
        snapshot.acls.insert(OPEN_ACL, Acl::open());
        for _ in 0..from.int()? {
            let number = from.long()?;
            let acl = from.records()?.unwrap_or_default();
            snapshot.acls.insert(number, acl);
        }
        Ok(snapshot)
    }

    fn parse_body(bytes: &[u8], mut from: Reader<'_>) -> Result<Snapshot, JuteError> {
        let mut snapshot = Snapshot::read_tables(&mut from)?;
        snapshot.nodes_at = bytes.len() - from.left();
        while snapshot.next_node(&mut from)?.is_some() {}
        let end = bytes.len() - from.left();
        let sum = adler2::adler32_slice(&bytes[..end]);
        if from.long()? != i64::from(sum) {
            return Err(JuteError::BadValue(i64::from(sum), "checksum"));
        }
        snapshot.digest = read_digest(&bytes[end..], sum);
        Ok(snapshot)
    }

    /// The nodes with their paths, parents first.
    pub fn nodes(&self) -> impl Iterator<Item = (&str, StoredNode<'_>)> {
        let mut from = Reader::new(&self.bytes[self.nodes_at..]);
        let next = move || self.next_node(&mut from).expect("the nodes were validated");
        iter::from_fn(next).fuse()
    }

    pub fn next_node<'a, 'bytes: 'a>(
        &'a self,
        from: &mut Reader<'bytes>,
    ) -> Result<Option<(&'a str, StoredNode<'a>)>, JuteError> {
        let path = match str::from_utf8(from.slice()?.ok_or(JuteError::UnexpectedNull)?) {
            Ok("/") => return Ok(None),
            Ok("") => path::ROOT,
            Ok(path) => path,
            Err(_) => return Err(JuteError::BadValue(0, "path")),
        };
        let node = StoredNode {
            data: from.slice()?,
            acl: self.acls.get(&from.long()?).map_or(&[], Vec::as_slice),
            stat: StoredStat::read(from)?,
        };
        Ok(Some((path, node)))
    }
}

/// Reads the digest from `trailer`, which begins with `sum`, the checksum of the nodes. Returns
/// `None` if the digest is absent, empty or corrupt, because the nodes are usable without it.
fn read_digest(trailer: &[u8], sum: u32) -> Option<Digest> {
    let mut from = Reader::new(trailer);
    from.long().and_then(|_| from.slice()).ok()?;
    let zxid = Zxid::from_wire(from.long().ok()?);
    let version = from.int().ok()?;
    let value = from.long().ok()? as u64;
    let mut sum = adler2::Adler32::from_checksum(sum);
    sum.write_slice(&trailer[..trailer.len() - from.left()]);
    let is_intact = from.long() == Ok(sum.checksum().into());
    (is_intact && version == DIGEST_VERSION && zxid != Zxid::ZERO).then_some(Digest { zxid, value })
}

pub fn is_compressed(start: &[u8]) -> bool {
    start.starts_with(GZIP_MAGIC) || start.starts_with(SNAPPY_MAGIC)
}

/// Decompresses a snapshot, and stops once it has at least `bytes_max`. Detects the format from the
/// content, as a download may have any name.
pub fn decompress(bytes: Vec<u8>, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut plain = Vec::new();
    if bytes.starts_with(GZIP_MAGIC) {
        flate2::read::GzDecoder::new(&bytes[..])
            .take(bytes_max as u64)
            .read_to_end(&mut plain)?;
    } else if let Some(stream) = bytes.strip_prefix(SNAPPY_MAGIC) {
        // The stream format of snappy-java: two version numbers, and then raw blocks as buffers.
        let mut from = Reader::new(stream);
        from.take(8).map_err(io::Error::other)?;
        while from.left() > 0 && plain.len() < bytes_max {
            let block = from.slice().map_err(io::Error::other)?.unwrap_or_default();
            // Snappy expands data less than 32-fold. Reject a larger length before allocating it.
            if snap::raw::decompress_len(block)? > 32 * block.len() {
                return Err(io::Error::other("a Snappy block is corrupt"));
            }
            plain.extend(snap::raw::Decoder::new().decompress_vec(block)?);
        }
    } else {
        return Ok(bytes);
    }
    Ok(plain)
}

/// Lists the files in `dir` that are named `PREFIX.ZXID`, in ascending order of their zxids.
/// Compressed snapshots have one more suffix.
pub fn files(dir: &Path, prefix: &str) -> io::Result<Vec<(Zxid, PathBuf)>> {
    let mut files = Vec::new();
    for entry in dir.read_dir()? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let mut parts = name.split('.');
        if !crate::takeover::is_fence(&name)
            && parts.next() == Some(prefix)
            && let Some(Ok(zxid)) = parts.next().map(|hex| u64::from_str_radix(hex, 16))
        {
            files.push((Zxid(zxid), path));
        }
    }
    files.sort();
    Ok(files)
}

/// The content of a snapshot file from which Apache ZooKeeper starts.
///
/// Returns the number of bytes written.
pub fn write_snapshot(database: &Database, file: &mut dyn Write) -> io::Result<u64> {
    let mut file = SealedFile {
        file,
        sum: adler2::Adler32::new(),
        bytes: 0,
    };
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
    let mut digest = 0_u64;
    for node in nodes {
        if out.len() >= PIECE_BYTES {
            file.write(std::mem::replace(&mut out, Writer::new()))?;
        }
        out.string(stored_path(node.path()));
        out.buffer(node.data());
        out.long(numbers[&Arc::as_ptr(node.acl())]);
        node.stored().write(&mut out);
        digest = digest.wrapping_add(StoredNode::from(node).digest(node.path()));
    }
    out.string("/");
    // The file ends after the digest, as in ZooKeeper 3.6 to 3.8. Third-party readers reject the
    // zxid that ZooKeeper 3.9 appends, and ZooKeeper does not need it.
    let mut trailer = Writer::new();
    trailer.long(database.last_zxid().to_wire());
    trailer.int(DIGEST_VERSION);
    trailer.long(digest as i64);
    for section in [out, trailer] {
        file.write(section)?;
        file.seal()?;
    }
    Ok(file.bytes)
}

/// A file whose sections end with the checksum of everything before them.
struct SealedFile<'a> {
    file: &'a mut dyn Write,
    sum: adler2::Adler32,
    bytes: u64,
}

impl SealedFile<'_> {
    fn write(&mut self, piece: Writer) -> io::Result<()> {
        let piece = piece.finish();
        self.sum.write_slice(&piece);
        self.bytes += piece.len() as u64;
        self.file.write_all(&piece)
    }

    fn seal(&mut self) -> io::Result<()> {
        let mut seal = Writer::new();
        seal.long(self.sum.checksum().into());
        seal.string("/");
        self.write(seal)
    }
}

/// Like [`write_snapshot`], but into memory.
pub fn snapshot_of(database: &Database) -> Bytes {
    let mut file = Vec::new();
    write_snapshot(database, &mut file).expect("a vector accepts every write");
    file.into()
}

/// A log file whose only transaction has the given zxid and changes nothing.
///
/// ZooKeeper's `FileTxnLog.truncate` keeps the first record at or after the requested zxid. Without
/// a record for the export's zxid, it would keep a later proposal that the leader has discarded.
pub fn log_ending_at(zxid: Zxid, time_ms: i64) -> Bytes {
    let header = TxnHeader {
        session: SessionId::NONE,
        cxid: 0,
        zxid,
        time_ms,
    };
    let payload = txn::encode(&header, &Txn::Error { code: 0 });
    let mut out = Writer::new();
    out.raw(&log_header());
    out.long(adler2::adler32_slice(&payload).into());
    out.buffer(Some(&payload[..]));
    out.raw(b"B");
    // Third-party readers need the zeros that end every log.
    out.raw(&[0; 4096]);
    out.finish()
}

pub fn log_header() -> Bytes {
    let mut out = Writer::new();
    out.raw(LOG_MAGIC);
    out.int(VERSION);
    out.long(0);
    out.finish()
}

/// One record of a log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LoggedTxn {
    pub header: TxnHeader,
    pub txn: Txn,
    /// The digest of the leader's tree after this transaction. ZooKeeper writes it since version
    /// 3.6.
    pub digest: Option<u64>,
}

/// The content of a log file.
pub struct Log {
    /// The transactions up to the first incomplete or corrupt record, in order.
    pub txns: Vec<LoggedTxn>,
    /// True if there is an incomplete record or header, which a crash can leave.
    pub is_torn: bool,
    /// Describes the corruption if a checksum is wrong, or intact records follow an incomplete one.
    pub corruption: Option<String>,
}

/// Reads a log file.
///
/// # Errors
/// If the file cannot be read, or its header or an intact record cannot be decoded.
pub fn read_log(path: &Path) -> anyhow::Result<Log> {
    parse_log(&std::fs::read(path)?)
}

/// Like [`read_log`], for the content of a file.
pub fn parse_log(bytes: &[u8]) -> anyhow::Result<Log> {
    // A server that stopped while it created the file leaves no complete header (ZOOKEEPER-2332).
    let is_unwritten = bytes.len() < HEADER_BYTES && log_header().starts_with(bytes);
    if is_unwritten || without_zeros(bytes).is_empty() {
        return Ok(Log {
            txns: Vec::new(),
            is_torn: true,
            corruption: None,
        });
    }
    content(bytes, LOG_MAGIC)?;
    parse_records(&bytes[HEADER_BYTES..], HEADER_BYTES as u64)
}

/// The length of the complete records at the front of `bytes`.
pub fn records_len(bytes: &[u8]) -> usize {
    let mut from = Reader::new(bytes);
    iter::from_fn(|| next_record(&mut from).map(|_| bytes.len() - from.left()))
        .last()
        .unwrap_or(0)
}

/// Parses the part of a log file that begins with the record at `offset`.
pub fn parse_records(bytes: &[u8], offset: u64) -> anyhow::Result<Log> {
    let mut from = Reader::new(bytes);
    let mut txns = Vec::new();
    let mut used = 0;
    while let Some((sum, payload)) = next_record(&mut from) {
        used = bytes.len() - from.left();
        let at = offset + used as u64;
        if sum != i64::from(adler2::adler32_slice(payload)) {
            return Ok(Log {
                txns,
                is_torn: true,
                corruption: Some(format!("the record that ends at byte {at} is corrupt")),
            });
        }
        let txn = decode(payload);
        txns.push(txn.with_context(|| format!("the record that ends at byte {at}"))?);
    }
    let at = offset + used as u64;
    let rest = without_zeros(&bytes[used..]);
    let corruption = || format!("the log is corrupt at byte {at}, and continues afterwards");
    Ok(Log {
        txns,
        is_torn: !rest.is_empty(),
        corruption: contains_record(rest).then(corruption),
    })
}

fn decode(payload: &[u8]) -> Result<LoggedTxn, TxnError> {
    const KIND_AT: usize = txn::HEADER_BYTES - 4;
    let digest_in = |bytes: &[u8]| {
        let value = bytes.strip_prefix(&DIGEST_VERSION.to_be_bytes())?;
        Some(u64::from_be_bytes(value.try_into().ok()?))
    };
    let mut from = Reader::new(payload);
    let start = from.take(KIND_AT)?;
    let kind = from.int()?;
    let body = from.rest();
    let (header, txn) = match OpCode::from_wire(kind) {
        // A reconfiguration is logged as a change of the data of `/zookeeper/config`.
        Some(OpCode::Reconfig) => {
            txn::decode(&[start, &OpCode::SetData.to_wire().to_be_bytes(), body].concat())?
        }
        // With `closeSessionTxn.enabled=false`, the digest takes the place of the list of paths. A
        // digest begins with its version, 2, which looks like the length of a list. There is no
        // ambiguity, because a list of two paths is always longer than a digest.
        Some(OpCode::CloseSession) if digest_in(body).is_some() => {
            txn::decode(&payload[..txn::HEADER_BYTES])?
        }
        _ => txn::decode(payload)?,
    };
    let digest = body.get(txn.encoded_len()..).and_then(digest_in);
    Ok(LoggedTxn {
        header,
        txn,
        digest,
    })
}

/// Removes the preallocated zeros from the end of a log.
fn without_zeros(mut bytes: &[u8]) -> &[u8] {
    while let Some(rest) = bytes.strip_suffix(&[0; 4096]) {
        bytes = rest;
    }
    let last = bytes.iter().rposition(|byte| *byte != 0);
    &bytes[..last.map_or(0, |at| at + 1)]
}

/// True if an intact record begins at any offset.
fn contains_record(bytes: &[u8]) -> bool {
    (0..bytes.len()).any(|at| {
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
pub fn content<'a>(bytes: &'a [u8], magic: &[u8; 4]) -> anyhow::Result<Reader<'a>> {
    let mut from = Reader::new(bytes);
    if from.take(4) != Ok(magic) || from.int() != Ok(VERSION) || from.long().is_err() {
        bail!("not a log or snapshot file");
    }
    Ok(from)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Length of a checksum and the end marker after it.
    const CHECKSUM_BYTES: usize = 13;
    /// Length of the digest, and of the checksum and end marker after it.
    const TRAILER_BYTES: usize = 20 + CHECKSUM_BYTES;

    fn database() -> Database {
        let mut database = Database::new();
        let header = header(Zxid(1));
        let applied = database.apply_txn(header.zxid, header, Txn::Error { code: -101 });
        applied.expect("applies");
        database
    }

    fn header(zxid: Zxid) -> TxnHeader {
        TxnHeader {
            session: SessionId(1),
            cxid: 0,
            zxid,
            time_ms: 0,
        }
    }

    #[test]
    fn snapshot_round_trips_and_every_corrupt_byte_is_detected() {
        let database = database();
        let bytes = snapshot_of(&database);
        let snapshot = Snapshot::parse(bytes.to_vec()).expect("the snapshot is intact");
        let nodes = database
            .tree()
            .nodes()
            .into_iter()
            .map(|node| (node.path(), StoredNode::from(node)));
        assert!(snapshot.nodes().eq(nodes));
        // This is the digest that ZooKeeper reports for an empty tree.
        let zxid = Zxid(1);
        let value = 1_371_985_504;
        assert_eq!(snapshot.digest, Some(Digest { zxid, value }));
        let trailer = bytes.len() - TRAILER_BYTES;
        let corrupt = |at: usize| {
            let mut bad = bytes.to_vec();
            bad[at] ^= 1;
            Snapshot::parse(bad)
        };
        // The end markers are the last five bytes of each section.
        for at in 0..trailer - 5 {
            assert!(corrupt(at).is_err(), "byte {at}");
        }
        for at in trailer - 5..bytes.len() - 5 {
            assert_eq!(corrupt(at).expect("has its nodes").digest, None, "{at}");
        }
    }

    #[test]
    fn compressed_snapshots_are_recognised_by_their_content() {
        let plain = snapshot_of(&database());
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&plain).expect("compresses");
        let mut snappy = Writer::new();
        snappy.raw(SNAPPY_MAGIC);
        snappy.raw(&[0, 0, 0, 1, 0, 0, 0, 1]);
        for block in plain.chunks(100) {
            let block = snap::raw::Encoder::new().compress_vec(block);
            snappy.buffer(Some(&block.expect("compresses")));
        }
        for mut bytes in [gzip.finish().expect("compresses"), snappy.finish().to_vec()] {
            assert_eq!(
                decompress(bytes.clone(), usize::MAX).expect("is intact"),
                plain
            );
            bytes.pop();
            assert!(decompress(bytes, usize::MAX).is_err());
        }
    }

    #[test]
    fn records_that_only_zookeeper_writes_are_decoded() {
        let set = Txn::SetData {
            path: path::CONFIG.into(),
            data: Some("version=1".into()),
            version: -1,
        };
        let close = |paths| (OpCode::CloseSession, Txn::CloseSession { paths });
        let two = vec!["/a".into(), "/b".into()];
        for (kind, txn) in [(OpCode::Reconfig, set), close(None), close(Some(two))] {
            for digest in [None, Some(7_u64), Some(7 << 32)] {
                let header = header(Zxid(1));
                let mut payload = txn::encode(&header, &txn).to_vec();
                payload[28..32].copy_from_slice(&kind.to_wire().to_be_bytes());
                if let Some(digest) = digest {
                    payload.extend(DIGEST_VERSION.to_be_bytes());
                    payload.extend(digest.to_be_bytes());
                }
                let decoded = decode(&payload).expect("decodes");
                assert_eq!((&decoded.txn, decoded.digest), (&txn, digest));
            }
        }
    }
}
