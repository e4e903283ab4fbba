//! The content of a snapshot: writing a database to bytes, and loading it.
//!
//! A snapshot is a sequence of framed records (`docs/internals/formats.md`): Begin, Lineage, every
//! session, every node, End. A snapshot on disk and one sent to a learner have the same content;
//! the file and the link add checksums. A Pad record is written when a step would otherwise return
//! no bytes.
//!
//! Invariants: [`Database::load`] accepts only a complete snapshot whose sessions and nodes match
//! the digests in it. Malformed bytes are a [`SnapshotError`], never a panic.

use super::database::Database;
use crate::base::limits::SNAPSHOT_RECORD_BYTES_MAX;
use crate::base::{FeatureLevel, SessionId, Zxid};
use crate::committed_log::Lineage;
use crate::jute::{JuteError, Reader, Writer};
use crate::members::Configuration;
use crate::proto::{Acl, Password};
use crate::service::session::SessionTable;
use crate::service::tree::point_in_time::{LoadError, NodeReader, NodeRecord, StoredAcl};
use crate::service::tree::{DataTree, SnapshotId, TreeLoader};
use bytes::Bytes;
use std::sync::Arc;

const MAGIC: i32 = 0x474b_5342;

const TAG_PAD: u8 = 0;
const TAG_BEGIN: u8 = 1;
const TAG_SESSION: u8 = 2;
const TAG_NODE: u8 = 3;
const TAG_END: u8 = 4;
const TAG_LINEAGE: u8 = 5;

/// Why a snapshot cannot be loaded.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error("malformed record: {0}")]
    Malformed(#[from] JuteError),
    #[error("not a snapshot")]
    NotASnapshot,
    #[error("unsupported snapshot version {0}: use the build that wrote the snapshot")]
    Version(i32),
    #[error("invalid record length: {0} bytes")]
    RecordLength(u32),
    #[error("unexpected bytes after the last record")]
    TrailingBytes,
    /// A record that is not allowed here.
    #[error("unexpected record {place} (tag {tag})")]
    Unexpected { tag: u8, place: &'static str },
    #[error(transparent)]
    Tree(#[from] LoadError),
    #[error("the sessions do not match their digest")]
    Sessions,
    #[error("the snapshot has the configuration of a later zxid, {0}")]
    LaterConfiguration(Zxid),
    #[error("the snapshot is incomplete")]
    Truncated,
}

/// The largest chunk for which memory is allocated in advance, in bytes.
const CHUNK_RESERVE_MAX: usize = 64 << 10;

#[derive(Clone, Debug)]
pub(super) struct BodyWriter {
    digest: u64,
    /// Bytes that are encoded but have not been returned yet.
    pending: Bytes,
    ended: bool,
}

impl BodyWriter {
    /// Starts a snapshot and encodes all sessions. The caller opens the tree's snapshot in the same
    /// step.
    pub fn begin(tree: &DataTree, sessions: &SessionTable, lineage: &Lineage) -> BodyWriter {
        let digest = tree.digest().wrapping_add(sessions.digest());
        let mut out = Writer::new();
        out.framed(|out| {
            out.byte(TAG_BEGIN);
            out.int(MAGIC);
            out.int(lineage.level().snapshot_version());
            out.long(tree.last_zxid().to_wire());
            out.long(wire_count(sessions.len()));
            out.long(sessions.digest() as i64);
            out.long(wire_count(tree.node_count()));
            out.long(tree.digest() as i64);
        });
        out.framed(|out| {
            out.byte(TAG_LINEAGE);
            out.vector(&lineage.epoch_ends, |out, end| out.long(end.to_wire()));
            out.bool(lineage.configuration.is_some());
            if let Some(configuration) = &lineage.configuration {
                configuration.write(out);
            }
        });
        for session in sessions.stored() {
            out.framed(|out| {
                out.byte(TAG_SESSION);
                out.long(session.id.0);
                out.int(session.timeout_ms as i32);
                Password::write(session.password, out);
            });
        }
        BodyWriter {
            digest,
            pending: out.finish(),
            ended: false,
        }
    }

    /// Returns the next bytes, between 1 and `bytes_max`.
    pub fn next(&mut self, id: SnapshotId, bytes_max: usize, tree: &mut DataTree) -> Bytes {
        assert!(bytes_max > 0, "a step must return bytes");
        if self.pending.len() < bytes_max && !self.ended {
            // The last node of a chunk extends beyond `bytes_max`.
            let mut out = Writer::with_capacity(2 * bytes_max.min(CHUNK_RESERVE_MAX));
            out.raw(&self.pending);
            self.ended = tree.snapshot_step(id, &mut out, bytes_max, |out, node| {
                out.framed(|out| {
                    out.byte(TAG_NODE);
                    node(out);
                });
            });
            if self.ended {
                out.framed(|out| {
                    out.byte(TAG_END);
                    out.long(self.digest as i64);
                });
            }
            if out.is_empty() {
                // This step visited only empty slots.
                out.framed(|out| out.byte(TAG_PAD));
            }
            self.pending = out.finish();
            // Backpressure counts only a chunk's length, so a short one must not keep the reservation.
            if self.pending.len() < bytes_max.min(CHUNK_RESERVE_MAX) {
                self.pending = Bytes::copy_from_slice(&self.pending);
            }
        }
        self.pending.split_to(bytes_max.min(self.pending.len()))
    }

    pub fn is_done(&self) -> bool {
        self.ended && self.pending.is_empty()
    }
}

fn wire_count(n: usize) -> i64 {
    i64::try_from(n).expect("counts fit into 63 bits")
}

#[derive(Clone, Debug)]
struct BodyHeader {
    sessions: i64,
    sessions_digest: u64,
    nodes: i64,
    digest: u64,
}

/// Builds a database from the records of a snapshot.
#[derive(Debug, Default)]
pub(super) struct DatabaseLoader {
    started: Option<(BodyHeader, TreeLoader)>,
    sessions: SessionTable,
    last_session: Option<SessionId>,
    lineage: Lineage,
    ended: bool,
    hash_key: u64,
}

impl DatabaseLoader {
    pub fn load(body: &[u8], hash_key: u64) -> Result<Database, SnapshotError> {
        let mut loader = DatabaseLoader {
            hash_key,
            ..DatabaseLoader::default()
        };
        let used = loader.take_records(body)?;
        loader.finish(&body[used..])
    }

    /// Loads the complete records at the front of `bytes` and returns their length.
    fn take_records(&mut self, bytes: &[u8]) -> Result<usize, SnapshotError> {
        let mut used = 0;
        while let Some((len, rest)) = bytes[used..].split_first_chunk::<4>() {
            let len = u32::from_be_bytes(*len);
            if len == 0 || len as usize > SNAPSHOT_RECORD_BYTES_MAX {
                return Err(SnapshotError::RecordLength(len));
            }
            let Some(record) = rest.get(..len as usize) else {
                break;
            };
            self.record(record[0], &mut Reader::new(&record[1..]))?;
            used += 4 + record.len();
        }
        Ok(used)
    }

    fn record(&mut self, tag: u8, from: &mut Reader<'_>) -> Result<(), SnapshotError> {
        let unexpected = |place| SnapshotError::Unexpected { tag, place };
        if self.ended {
            return Err(unexpected("after the end"));
        }
        let Some((header, tree)) = &mut self.started else {
            self.started = Some(read_begin(tag, from, self.hash_key)?);
            return Ok(());
        };
        match tag {
            TAG_PAD => {}
            TAG_BEGIN => return Err(unexpected("after the first Begin record")),
            TAG_LINEAGE => {
                let ends = from.vector(|from| from.long().map(Zxid::from_wire))?;
                let configuration = from.bool()?.then(|| Configuration::read(from));
                self.lineage = Lineage {
                    configuration: configuration.transpose()?.map(Into::into),
                    epoch_ends: ends.unwrap_or_default(),
                };
            }
            TAG_SESSION => {
                let session = SessionId(from.long()?);
                let timeout_ms = from.int()? as u32;
                if tree.node_count() > 0 || self.last_session.is_some_and(|last| last >= session) {
                    return Err(unexpected("out of order"));
                }
                self.last_session = Some(session);
                self.sessions
                    .open(session, timeout_ms, Password::read(from));
            }
            TAG_NODE => tree.node(from)?,
            TAG_END => {
                if from.long()? as u64 != header.digest {
                    return Err(unexpected("whose digest differs from the Begin record's"));
                }
                self.ended = true;
            }
            _ => return Err(unexpected("of an unknown kind")),
        }
        if from.left() > 0 {
            return Err(unexpected("with trailing bytes"));
        }
        Ok(())
    }

    /// Verifies and returns the loaded database. `rest` is what follows the last complete record.
    fn finish(self, rest: &[u8]) -> Result<Database, SnapshotError> {
        if !self.ended {
            return Err(SnapshotError::Truncated);
        }
        let (header, tree) = self.started.ok_or(SnapshotError::Truncated)?;
        if !rest.is_empty() {
            return Err(SnapshotError::TrailingBytes);
        }
        let sessions = self.sessions;
        if wire_count(sessions.len()) != header.sessions
            || sessions.digest() != header.sessions_digest
        {
            return Err(SnapshotError::Sessions);
        }
        if wire_count(tree.node_count()) != header.nodes {
            return Err(LoadError::Incomplete.into());
        }
        let database = Database::of_parts(tree.finish()?, sessions, self.lineage);
        // A later entry could get the same zxid, and a draft would then not name its predecessor.
        if let Some(last) = database.configuration()
            && last.zxid > database.last_zxid()
        {
            return Err(SnapshotError::LaterConfiguration(last.zxid));
        }
        Ok(database)
    }
}

/// What a record of a snapshot holds, for inspection.
#[derive(Debug)]
pub enum BodyItem<'a> {
    Session { id: SessionId, timeout_ms: u32 },
    Node(NodeRecord<'a, Arc<[Acl]>>),
    Other,
}

/// Decodes the records of a snapshot one by one, without building or verifying a database.
#[derive(Debug)]
pub struct BodyReader(NodeReader<Arc<[Acl]>>);

impl BodyReader {
    /// Takes the first record. `upgrade` maps the version of an earlier format to a current one.
    pub fn begin(record: &[u8], upgrade: fn(i32) -> i32) -> Result<BodyReader, SnapshotError> {
        let from = &mut Reader::new(record);
        let version = read_version(from.byte()?, from)?;
        Ok(BodyReader(NodeReader::new(level_of(upgrade(version))?)))
    }

    pub fn read<'a>(&mut self, record: &'a [u8]) -> Result<BodyItem<'a>, SnapshotError> {
        let from = &mut Reader::new(record);
        Ok(match from.byte()? {
            TAG_SESSION => BodyItem::Session {
                id: SessionId(from.long()?),
                timeout_ms: from.int()? as u32,
            },
            TAG_NODE => BodyItem::Node(self.0.read(from, |acl| match acl {
                StoredAcl::Known(known) => known.clone(),
                StoredAcl::New(entries) => entries.into(),
            })?),
            _ => BodyItem::Other,
        })
    }
}

fn read_version(tag: u8, from: &mut Reader<'_>) -> Result<i32, SnapshotError> {
    if tag != TAG_BEGIN || from.int()? != MAGIC {
        return Err(SnapshotError::NotASnapshot);
    }
    Ok(from.int()?)
}

fn level_of(version: i32) -> Result<FeatureLevel, SnapshotError> {
    FeatureLevel::of_snapshot_version(version as u32)
        .filter(|level| *level <= FeatureLevel::LATEST)
        .ok_or(SnapshotError::Version(version))
}

fn read_begin(
    tag: u8,
    from: &mut Reader<'_>,
    hash_key: u64,
) -> Result<(BodyHeader, TreeLoader), SnapshotError> {
    let level = level_of(read_version(tag, from)?)?;
    let zxid = Zxid::from_wire(from.long()?);
    let sessions = from.long()?;
    let sessions_digest = from.long()? as u64;
    let nodes = from.long()?;
    let tree_digest = from.long()? as u64;
    let header = BodyHeader {
        sessions,
        sessions_digest,
        nodes,
        digest: tree_digest.wrapping_add(sessions_digest),
    };
    if from.left() > 0 {
        return Err(SnapshotError::NotASnapshot);
    }
    Ok((header, TreeLoader::new(zxid, tree_digest, level, hash_key)))
}
