//! Compares a server's files with what a completed purge leaves. The conductor waits for a purge that
//! seems to be in flight, and `BoundedDisk` requires that it completes.

use super::views::DiskView;
use crate::scenario::{LOG_PREFIX, SNAPSHOT_PREFIX, Sizes, UNFINISHED_SUFFIX};
use crate::setup::disk_corruption::Segment;
use gamekeeper_core::base::Zxid;

/// Unfinished files that may exist at any time: a snapshot, a snapshot from the leader, a segment,
/// an epoch record and the high-water mark.
const UNFINISHED_MAX: usize = 5;
/// The active segment is kept even if a snapshot covers all of its records.
const OBSOLETE_SEGMENTS_MAX: usize = 1;

/// Describes the first files that a purge with these limits would not have left.
///
/// A server whose disk space `was_limited` needs to retain only its newest snapshot. It may still
/// have an older snapshot whose log segments are gone, because a power loss can undo the deletion
/// of that snapshot. If corruption has destroyed a part of the log, the log may start at the
/// snapshot `repaired_from`, from which the server then recovered.
pub fn find_unpurged(
    sizes: &Sizes,
    disk: &dyn DiskView,
    was_limited: bool,
    repaired_from: Option<Zxid>,
) -> Option<String> {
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
    let first_segment = names.clone().find(|name| name.starts_with(LOG_PREFIX));
    if let Some(base) = first_segment.and_then(|name| disk.inspect_visible(name, Segment::base)?)
        && base > oldest
        && !was_limited
        && Some(base) != repaired_from
    {
        return Some(format!(
            "snapshot {oldest}, but its log starts after {base}"
        ));
    }
    let is_obsolete = |name: &&String| zxids_in(name).is_some_and(|(_, last)| last < oldest);
    let obsolete = names
        .filter(|name| name.starts_with(LOG_PREFIX))
        .filter(is_obsolete)
        .count();
    if obsolete > OBSOLETE_SEGMENTS_MAX {
        let what = format!("{obsolete} log segments that end before its oldest snapshot, {oldest}");
        return Some(what);
    }
    None
}
