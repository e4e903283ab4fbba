//! Reads a snapshot without keeping the znodes' data, which may not fit into memory.

use super::window::Window;
use crate::earlier_formats::upgrade_body_version;
use crate::zookeeper::{self, Snapshot};
use anyhow::{anyhow, ensure};
use gamekeeper_core::base::SessionId;
use gamekeeper_core::jute::{JuteError, Reader};
use gamekeeper_core::proto::Acl;
use gamekeeper_core::replication::log::SnapshotEnvelope;
use gamekeeper_core::service::snapshot_body::{BodyItem, BodyReader, SnapshotError};
use gamekeeper_core::service::tree::StoredStat;
use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;
use std::sync::Arc;

const CORRUPT: &str = "the snapshot is corrupt: its checksum is wrong";

/// The content of an intact snapshot, in the order of the file.
#[derive(Default)]
pub struct Outline {
    pub sessions: Vec<(SessionId, u32)>,
    pub nodes: Vec<OutlineNode>,
}

pub struct OutlineNode {
    pub path: Arc<str>,
    /// The position of the data in the file.
    pub data: Option<Range<u64>>,
    pub acl: Arc<[Acl]>,
    pub stat: StoredStat,
}

/// Returns where a node's data is. In both formats, it follows the path.
fn locate(node_offset: u64, path_len: usize, data: Option<&[u8]>) -> Option<Range<u64>> {
    let start = node_offset + (4 + path_len + 4) as u64;
    data.map(|data| start..start + data.len() as u64)
}

/// Drops the error's source, which its message repeats.
fn describe(error: SnapshotError) -> anyhow::Error {
    anyhow!("the snapshot is unreadable: {error}")
}

fn skip_record(from: &mut Reader<'_>) -> Result<(), JuteError> {
    from.slice()?.map(drop).ok_or(JuteError::UnexpectedNull)
}

impl Outline {
    /// Reads a Gamekeeper snapshot of `file_len` bytes.
    pub fn of_gamekeeper(
        file: impl Read,
        file_len: u64,
        envelope: SnapshotEnvelope,
    ) -> anyhow::Result<Outline> {
        let mut window = Window::new(file);
        let header = envelope.header();
        let ((), found) = window.parse(|from| from.take(header.len()).map(drop))?;
        ensure!(
            found == header,
            "the header is not that of a snapshot with this name: the file is renamed or corrupt"
        );
        let mut outline = Outline::default();
        let mut crc = crc32fast::Hasher::new();
        let ((), begin) = window.parse(skip_record)?;
        crc.update(begin);
        let mut reader = BodyReader::begin(&begin[4..], upgrade_body_version).map_err(describe)?;
        while window.offset() + SnapshotEnvelope::TRAILER_BYTES < file_len {
            // A record's length and tag precede its content.
            let content_offset = window.offset() + 5;
            let ((), record) = window.parse(skip_record)?;
            crc.update(record);
            match reader.read(&record[4..]).map_err(describe)? {
                BodyItem::Session { id, timeout_ms } => outline.sessions.push((id, timeout_ms)),
                BodyItem::Node(node) => outline.nodes.push(OutlineNode {
                    data: locate(content_offset, node.path.len(), node.data),
                    path: node.path.into(),
                    acl: node.acl,
                    stat: node.stat,
                }),
                BodyItem::Other => {}
            }
        }
        let trailer = envelope.trailer(window.offset() - header.len() as u64, crc.finalize());
        let ((), found) = window.parse(|from| from.take(trailer.len()).map(drop))?;
        ensure!(found == trailer, CORRUPT);
        Ok(outline)
    }

    /// Reads an uncompressed snapshot of Apache ZooKeeper.
    pub fn of_zookeeper(file: impl Read) -> anyhow::Result<Outline> {
        let mut window = Window::new(file);
        let mut sum = adler2::Adler32::new();
        let ((), header) = window.parse(|from| from.take(zookeeper::HEADER_BYTES).map(drop))?;
        zookeeper::content(header, zookeeper::SNAPSHOT_MAGIC)?;
        sum.write_slice(header);
        let (tables, bytes) = window.parse(Snapshot::read_tables)?;
        sum.write_slice(bytes);
        let mut outline = Outline {
            sessions: tables.sessions.iter().collect(),
            nodes: Vec::new(),
        };
        // The nodes borrow their ACLs from the table, so an address identifies an ACL.
        let mut acls = BTreeMap::new();
        loop {
            let offset = window.offset();
            let (node, bytes) = window.parse(|from| {
                let mut ahead = *from;
                let path_len = ahead.slice()?.map_or(0, <[u8]>::len);
                Ok(tables.next_node(from)?.map(|(path, node)| {
                    let acl = acls.entry((node.acl.as_ptr(), node.acl.len()));
                    OutlineNode {
                        path: path.into(),
                        data: locate(offset, path_len, node.data),
                        acl: Arc::clone(acl.or_insert_with(|| node.acl.into())),
                        stat: node.stat,
                    }
                }))
            })?;
            sum.write_slice(bytes);
            let Some(node) = node else { break };
            outline.nodes.push(node);
        }
        let (found, _) = window.parse(|from| from.long())?;
        ensure!(found == i64::from(sum.checksum()), CORRUPT);
        Ok(outline)
    }
}
