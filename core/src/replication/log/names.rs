//! File names of the store.
//!
//! Numbers are written as sixteen lower-case hex digits, so names sort like their numbers. The
//! store ignores files with any other name. A file whose name ends in `.tmp` was never relied on,
//! and recovery deletes it.

use crate::base::disk::CORRUPT_PREFIX;
use crate::base::ids::Zxid;

/// Exclusive upper bound of the numbers in file names, so that incrementing one cannot overflow. A
/// file with a greater number was not written by Gamekeeper.
pub(super) const NUMBER_END: u64 = 1 << 62;

/// The first copy of the epoch record.
pub const EPOCH_A: &str = "epoch.a";
/// The second copy of the epoch record.
pub const EPOCH_B: &str = "epoch.b";
/// The high-water mark.
pub const MARK: &str = "mark";
pub const SEGMENT_PREFIX: &str = "log.";
pub const SNAPSHOT_PREFIX: &str = "snap.";
/// What [`EPOCH_A`] and [`EPOCH_B`] have in common.
pub const EPOCH_PREFIX: &str = EPOCH_A.split_at(EPOCH_A.len() - 1).0;
const TEMP_SUFFIX: &str = ".tmp";

/// The kind of a file, according to its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileKind {
    Segment(u64),
    /// A log segment that was not finished.
    SegmentTemp(u64),
    /// A finished snapshot.
    Snapshot {
        /// The log's generation when the snapshot was taken.
        generation: u64,
        /// The last transaction in the snapshot.
        zxid: Zxid,
    },
    /// A snapshot that was not finished.
    SnapshotTemp {
        generation: u64,
        serial: u64,
    },
    /// An epoch file or the high-water mark.
    Small,
    /// An unfinished epoch file or high-water mark.
    SmallTemp,
    /// A segment or snapshot that a repair has set aside.
    Corrupt,
    Unknown,
}

pub(super) fn segment(id: u64) -> String {
    // Written without `format!` because it is needed for every batch.
    let mut name = String::with_capacity(SEGMENT_PREFIX.len() + 16);
    name.push_str(SEGMENT_PREFIX);
    for position in (0..16).rev() {
        let digit = (id >> (4 * position)) as u32 & 0xf;
        name.push(char::from_digit(digit, 16).expect("below sixteen"));
    }
    name
}

/// The temporary name of a segment.
pub(super) fn segment_temp(id: u64) -> String {
    temp(&segment(id))
}

pub(super) fn snapshot(generation: u64, zxid: Zxid) -> String {
    format!("{SNAPSHOT_PREFIX}{generation:016x}.{:016x}", zxid.0)
}

/// The temporary name of a snapshot.
pub(super) fn snapshot_temp(generation: u64, zxid: Zxid, serial: u64) -> String {
    temp(&format!("{}.{serial:016x}", snapshot(generation, zxid)))
}

/// The name under which the file `name` is written before it is renamed.
pub fn temp(name: &str) -> String {
    format!("{name}{TEMP_SUFFIX}")
}

/// True for a name that [`temp`] could have returned.
pub fn is_temp(name: &str) -> bool {
    name.ends_with(TEMP_SUFFIX)
}

/// The name under which a repair keeps the file `name`.
pub(super) fn corrupt(name: &str) -> String {
    format!("{CORRUPT_PREFIX}{name}")
}

pub(super) fn parse(file: &str) -> FileKind {
    if let Some(FileKind::Segment(_) | FileKind::Snapshot { .. }) =
        file.strip_prefix(CORRUPT_PREFIX).map(parse)
    {
        return FileKind::Corrupt;
    }
    let known = match file.strip_suffix(TEMP_SUFFIX) {
        Some(stem) => parse_temp(stem),
        None => parse_finished(file),
    };
    known.unwrap_or(FileKind::Unknown)
}

fn parse_finished(file: &str) -> Option<FileKind> {
    if [EPOCH_A, EPOCH_B, MARK].contains(&file) {
        return Some(FileKind::Small);
    }
    if let Some(id) = file.strip_prefix(SEGMENT_PREFIX) {
        return number(id).map(FileKind::Segment);
    }
    let (generation, zxid) = file.strip_prefix(SNAPSHOT_PREFIX)?.split_once('.')?;
    Some(FileKind::Snapshot {
        generation: number(generation)?,
        zxid: Zxid(hex(zxid)?),
    })
}

/// Parses a temporary name without its suffix.
fn parse_temp(stem: &str) -> Option<FileKind> {
    match parse_finished(stem) {
        Some(FileKind::Small) => return Some(FileKind::SmallTemp),
        Some(FileKind::Segment(id)) => return Some(FileKind::SegmentTemp(id)),
        Some(_) | None => {}
    }
    let (snapshot, serial) = stem.rsplit_once('.')?;
    let FileKind::Snapshot { generation, .. } = parse_finished(snapshot)? else {
        return None;
    };
    let serial = number(serial)?;
    Some(FileKind::SnapshotTemp { generation, serial })
}

fn number(text: &str) -> Option<u64> {
    hex(text).filter(|n| *n < NUMBER_END)
}

fn hex(text: &str) -> Option<u64> {
    let spelled = text.len() == 16
        && text
            .bytes()
            .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
    spelled.then(|| u64::from_str_radix(text, 16).ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_recognises_every_name() {
        let zxid = Zxid(0xab_0000_0001);
        assert_eq!(segment(0x0123_4567_89ab_cdef), "log.0123456789abcdef");
        assert_eq!(parse(&segment(7)), FileKind::Segment(7));
        assert_eq!(parse(&segment_temp(8)), FileKind::SegmentTemp(8));
        assert_eq!(
            parse(&snapshot(3, zxid)),
            FileKind::Snapshot {
                generation: 3,
                zxid
            }
        );
        assert_eq!(
            parse(&snapshot_temp(3, zxid, 9)),
            FileKind::SnapshotTemp {
                generation: 3,
                serial: 9
            }
        );
        assert_eq!(parse(EPOCH_A), FileKind::Small);
        assert_eq!(parse(&temp(MARK)), FileKind::SmallTemp);
    }

    #[test]
    fn other_names_are_not_recognised() {
        for name in [
            "log.7",
            "log.000000000000000G",
            "log.000000000000000A",
            "snap.0000000000000001",
            "log.ffffffffffffffff",
            "snap.0000000000000001.0000000000000001.tmp",
            "log.0000000000000001.0000000000000001.tmp",
            "lost+found",
            "",
            "log.0000000000000001.tmp.tmp",
        ] {
            assert_eq!(parse(name), FileKind::Unknown, "{name}");
        }
    }
}
