//! Compares a server's files with what a completed purge leaves. The conductor waits for a purge that
//! seems to be in flight, and `BoundedDisk` requires that it completes.

use super::disk::HeaderReads;
use super::servers::ServerModel;
use super::views::DiskView;
use crate::scenario::{LOG_PREFIX, SNAPSHOT_PREFIX, Sizes, UNFINISHED_SUFFIX};
use crate::setup::disk_corruption::Segment;
use gamekeeper_core::base::Zxid;

/// Unfinished files that may exist at any time: a snapshot, a snapshot from the leader, a segment,
/// an epoch record and the high-water mark.
const UNFINISHED_MAX: usize = 5;
/// The active segment is kept even if a snapshot covers all of its records.
const OBSOLETE_SEGMENTS_MAX: usize = 1;

/// The faults that change what a purge leaves.
#[derive(Clone, Copy, Default)]
pub struct DiskFaults<'a> {
    /// The disk space was limited, so the server needs to retain only its newest snapshot. It may still
    /// have an older snapshot whose log segments are gone, because a power loss can undo the deletion
    /// of that snapshot.
    pub was_limited: bool,
    /// Corruption has destroyed a part of the log, so the log may start at this snapshot, from which
    /// the server then recovered.
    pub repaired_from: Option<Zxid>,
    /// A segment's header names its predecessor. While a snapshot needs a segment whose header was
    /// unreadable, the server therefore keeps all earlier ones.
    pub headers: Option<&'a HeaderReads>,
}

impl DiskFaults<'_> {
    pub fn of(server: &ServerModel) -> DiskFaults<'_> {
        DiskFaults {
            was_limited: server.disk.was_limited,
            repaired_from: server.disk.repaired_from,
            headers: Some(&server.process.io.headers),
        }
    }
}

/// Describes the first files that a purge with these limits would not have left.
pub fn find_unpurged(sizes: &Sizes, disk: &dyn DiskView, faults: DiskFaults<'_>) -> Option<String> {
    let files = disk.files();
    let names = files.iter().map(|(name, _)| name);
    let is_unfinished = |name: &&String| name.ends_with(UNFINISHED_SUFFIX);
    let unfinished = names.clone().filter(is_unfinished).count();
    if unfinished > UNFINISHED_MAX {
        return Some(format!("{unfinished} temporary files"));
    }
    if let Some(name) = names.clone().find(|name| name.starts_with("corrupt.")) {
        return Some(format!("{name} although it has caught up"));
    }
    let is_snapshot = |name: &&String| name.starts_with(SNAPSHOT_PREFIX);
    let snapshots = names.clone().filter(is_snapshot).count() as u64;
    // Allow two extra snapshots: one that is about to be deleted, and an unfinished one.
    if snapshots > sizes.snapshots_kept + 2 {
        return Some(format!("{snapshots} snapshots"));
    }
    // A snapshot from the leader starts a new generation, which makes all earlier ones useless.
    let generations = names
        .clone()
        .filter(|name| !is_unfinished(name))
        .filter_map(|name| Some(name.strip_prefix(SNAPSHOT_PREFIX)?.split_once('.')?.0));
    if generations.clone().min() != generations.max() {
        return Some("a snapshot that one from the leader has superseded".into());
    }
    // The log extends back to the oldest retained snapshot. `BoundedLog` limits the distance
    // between snapshots.
    let zxid_of = |name: &String| {
        let zxid = name.strip_prefix(SNAPSHOT_PREFIX)?.split('.').nth(1)?;
        u64::from_str_radix(zxid, 16).ok().map(Zxid)
    };
    let mut newest_first = names.clone().filter_map(zxid_of).rev();
    let oldest = newest_first.nth(sizes.snapshots_kept as usize - 1)?;
    let zxids_in = |name: &str| disk.inspect_visible(name, |bytes| Segment::read(bytes).zxids())?;
    let base_of = |name: &str| disk.inspect_visible(name, Segment::base)?;
    let segments: Vec<&String> = names.filter(|name| name.starts_with(LOG_PREFIX)).collect();
    if let Some(base) = segments.first().and_then(|name| base_of(name))
        && base > oldest
        && !faults.was_limited
        && Some(base) != faults.repaired_from
    {
        return Some(format!(
            "snapshot {oldest}, but its log starts after {base}"
        ));
    }
    // A segment ends where its successor continues the log, even if it has no record.
    let hides_earlier = |[segment, successor]: &[&String; 2]| {
        faults
            .headers
            .is_some_and(|reads| reads.is_unreadable(segment))
            && base_of(successor).is_some_and(|end| end > oldest)
    };
    let hidden = segments
        .array_windows()
        .rposition(hides_earlier)
        .unwrap_or(0);
    let obsolete = segments[hidden..]
        .iter()
        .filter(|name| zxids_in(name).is_some_and(|(_, last)| last < oldest))
        .count();
    if obsolete > OBSOLETE_SEGMENTS_MAX {
        let what = format!("{obsolete} log segments that end before its oldest snapshot, {oldest}");
        return Some(what);
    }
    None
}
