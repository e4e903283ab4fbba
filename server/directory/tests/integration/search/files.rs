//! File names and formats as `docs/internals/formats.md` describes them, and the check for leaked
//! files.

use gamekeeper_core::base::disk::DiskOp;
use gamekeeper_core::base::ids::Zxid;
use gamekeeper_core::replication::log::testing::disk::TestDisk;
use gamekeeper_core::replication::log::testing::promises::{Verdict, require};
use std::collections::BTreeSet;

pub const RECORD_MAGIC: &[u8] = b"1RKG";
const RECORD_ALIGNMENT: usize = 8;
const RECORD_ZXID_AT: usize = 8;
const SEGMENT_FOLLOWS_AT: usize = 32;
const SEGMENT_BASE_AT: usize = 48;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Kind {
    Segment,
    Snapshot,
    Epochs,
    Mark,
    Temporary,
    SetAside,
}

impl Kind {
    pub fn of(name: &str) -> Kind {
        match name {
            _ if name.ends_with(".tmp") => Kind::Temporary,
            _ if name.starts_with("log.") => Kind::Segment,
            _ if name.starts_with("snap.") => Kind::Snapshot,
            _ if name.starts_with("corrupt.") => Kind::SetAside,
            "epoch.a" | "epoch.b" => Kind::Epochs,
            "mark" => Kind::Mark,
            _ => panic!("the file {name} is not documented"),
        }
    }

    /// The names of this kind in a listing, oldest first.
    pub fn select(self, listing: &[(String, u64)]) -> Vec<String> {
        listing
            .iter()
            .map(|(name, _)| name)
            .filter(|name| Kind::of(name) == self)
            .cloned()
            .collect()
    }
}

/// The file that an operation changes.
pub fn written_file(op: &DiskOp) -> Option<&str> {
    match op {
        DiskOp::Create { file }
        | DiskOp::Write { file, .. }
        | DiskOp::Sync { file }
        | DiskOp::Truncate { file, .. }
        | DiskOp::Rename { from: file, .. }
        | DiskOp::Delete { file } => Some(file),
        DiskOp::SyncDir | DiskOp::Read { .. } | DiskOp::List | DiskOp::Space => None,
    }
}

/// The temporary files that a process has asked to delete, and has not created again.
#[derive(Default)]
pub struct Discarded(BTreeSet<String>);

impl Discarded {
    /// Checks a submitted operation. If the deletion fails, a later rename would leak the file.
    pub fn observe(&mut self, op: &DiskOp) -> Verdict {
        let Some(file) = written_file(op).filter(|file| Kind::of(file) == Kind::Temporary) else {
            return Ok(());
        };
        match op {
            DiskOp::Create { .. } => _ = self.0.remove(file),
            DiskOp::Delete { .. } => _ = self.0.insert(file.to_owned()),
            _ => {
                require!(
                    !self.0.contains(file),
                    "a deleted temporary file is not used again",
                    op
                );
            }
        }
        Ok(())
    }
}

pub fn is_unfinished_snapshot(name: &str) -> bool {
    name.starts_with("snap.") && Kind::of(name) == Kind::Temporary
}

/// The generation of the snapshot that an operation starts to write, if it does.
pub fn started_generation(op: &DiskOp) -> Option<u64> {
    let DiskOp::Create { file } = op else {
        return None;
    };
    let (generation, _) = file.strip_prefix("snap.")?.split_once('.')?;
    u64::from_str_radix(generation, 16).ok()
}

/// True if `number` is the id of this segment, or the zxid of this snapshot.
pub fn has_number(name: &str, number: u64) -> bool {
    name.ends_with(&format!(".{number:016x}"))
}

fn read_u64(bytes: &[u8], at: usize) -> Option<u64> {
    bytes
        .get(at..)?
        .first_chunk()
        .copied()
        .map(u64::from_le_bytes)
}

/// The zxids of all records that an operator could find on the disk.
pub fn find_records(disk: &TestDisk) -> BTreeSet<Zxid> {
    let mut zxids = BTreeSet::new();
    for (name, _) in disk.listing() {
        if !matches!(Kind::of(&name), Kind::Segment | Kind::SetAside) {
            continue;
        }
        let bytes = disk.bytes(&name);
        for at in (0..bytes.len()).step_by(RECORD_ALIGNMENT) {
            if bytes[at..].starts_with(RECORD_MAGIC) {
                zxids.extend(read_u64(&bytes, at + RECORD_ZXID_AT).map(Zxid));
            }
        }
    }
    zxids
}

/// Checks that an idle store has deleted its temporary files and its old snapshots.
pub fn check_retention(disk: &TestDisk, snapshots_kept: usize) -> Verdict {
    let listing = disk.listing();
    require!(
        Kind::Temporary.select(&listing).is_empty(),
        "temporary files are deleted",
        listing
    );
    require!(
        Kind::Snapshot.select(&listing).len() <= snapshots_kept,
        "old snapshots are deleted",
        listing
    );
    Ok(())
}

/// Checks that every segment of an idle store belongs to the log.
pub fn check_chain(disk: &TestDisk) -> Verdict {
    for pair in Kind::Segment.select(&disk.listing()).windows(2) {
        let follows = read_u64(&disk.bytes(&pair[1]), SEGMENT_FOLLOWS_AT);
        require!(
            follows.is_some_and(|id| has_number(&pair[0], id)),
            "obsolete segments are deleted",
            pair
        );
    }
    Ok(())
}

/// Checks that an idle store with all its snapshots has deleted the segments that precede the oldest.
pub fn check_purge(disk: &TestDisk, snapshots_kept: usize) -> Verdict {
    let listing = disk.listing();
    let snapshots = Kind::Snapshot.select(&listing);
    let segments = Kind::Segment.select(&listing);
    if snapshots.len() == snapshots_kept
        && let Some(second) = segments.get(1)
    {
        let (_, zxid) = snapshots[0].rsplit_once('.').expect("the name has a zxid");
        let oldest = u64::from_str_radix(zxid, 16).ok();
        require!(
            read_u64(&disk.bytes(second), SEGMENT_BASE_AT) >= oldest,
            "segments that no snapshot needs are deleted",
            listing
        );
    }
    Ok(())
}

/// The size of all segments.
pub fn log_bytes(disk: &TestDisk) -> u64 {
    disk.listing()
        .into_iter()
        .filter(|(name, _)| Kind::of(name) == Kind::Segment)
        .map(|(_, len)| len)
        .sum()
}
