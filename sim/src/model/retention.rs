//! Compares a server's files with what a completed purge leaves. The conductor waits for a purge that
//! seems to be in flight, and `BoundedDisk` requires that it completes.

use super::servers::ServerModel;
use crate::scenario::{LOG_PREFIX, SNAPSHOT_PREFIX, Sizes, UNFINISHED_SUFFIX};
use crate::setup::disk_corruption::Segment;
use crate::setup::exemption::{Exemption, ExemptionSet};
use gamekeeper_core::base::Zxid;

/// Unfinished files that may exist at any time: a snapshot, a snapshot from the leader, a segment,
/// an epoch record and the high-water mark.
const UNFINISHED_MAX: usize = 5;
/// The active segment is kept even if a snapshot covers all of its records.
const OBSOLETE_SEGMENTS_MAX: usize = 1;

/// A difference between a server's files and what a purge leaves.
pub struct Unpurged {
    /// What the server keeps.
    pub what: String,
    pub exemptions: ExemptionSet,
}

/// Returns a difference from what a purge with these limits leaves, and if possible one without an exemption.
pub fn find_unpurged(sizes: &Sizes, server: &ServerModel) -> Option<Unpurged> {
    let disk = server.process.disk();
    let (unfinished, names): (Vec<String>, Vec<String>) = disk
        .files()
        .into_iter()
        .map(|(name, _)| name)
        .partition(|name| name.ends_with(UNFINISHED_SUFFIX));
    let mut found = Vec::new();
    let mut report = |exemptions, what| found.push(Unpurged { what, exemptions });
    let never = ExemptionSet::NONE;
    if unfinished.len() > UNFINISHED_MAX {
        report(never, format!("{} temporary files", unfinished.len()));
    }
    if let Some(name) = names.iter().find(|name| name.starts_with("corrupt.")) {
        report(never, format!("{name} although it has caught up"));
    }
    let snapshots = Vec::from_iter(names.iter().filter_map(|name| parse_snapshot(name)));
    let count = snapshots.len();
    let kept = sizes.snapshots_kept as usize;
    // One more snapshot may be about to be deleted.
    if count > kept + 1 {
        report(never, format!("{count} snapshots"));
    }
    // A snapshot from the leader starts a new generation, which makes all earlier ones useless.
    if snapshots
        .array_windows()
        .any(|[older, newer]| older.0 != newer.0)
    {
        report(
            never,
            "a snapshot that one from the leader has superseded".into(),
        );
    }

    // The search of the store checks the segments of a damaged disk.
    let if_damaged = Exemption::DamagedDisk.when(server.disk.was_damaged);
    // A server with little space retains only its newest snapshot. It may still have an older one
    // whose log is gone, because a power loss can undo the deletion of that snapshot.
    let if_damaged_or_low = if_damaged | Exemption::DiskWasLow.when(server.disk.was_limited);
    let segments = names.iter().filter(|name| name.starts_with(LOG_PREFIX));
    let base_of = |name: &String| disk.inspect_visible(name, Segment::base)?;
    let bases = Vec::from_iter(segments.clone().filter_map(base_of));
    // The log extends back to the oldest retained snapshot. `BoundedLog` limits the distance
    // between snapshots.
    let oldest = snapshots
        .get(count.saturating_sub(kept))
        .map_or(Zxid::ZERO, |(_, zxid)| *zxid);
    if count < kept {
        // Nothing may have been purged yet, so the log still begins where its generation began.
        let is_beginning = |base: &Zxid| *base == Zxid::ZERO || *base == oldest;
        if !bases.is_empty() && !bases.iter().any(is_beginning) {
            report(
                if_damaged_or_low,
                format!("only {count} of {kept} snapshots, but has purged its log"),
            );
        }
    } else {
        if let Some(base) = bases.first().filter(|base| **base > oldest) {
            report(
                if_damaged_or_low,
                format!("snapshot {oldest}, but its log starts after {base}"),
            );
        }
        let zxids_in =
            |name: &str| disk.inspect_visible(name, |bytes| Segment::read(bytes).zxids())?;
        let obsolete = segments
            .filter(|name| zxids_in(name).is_some_and(|(_, last)| last < oldest))
            .count();
        if obsolete > OBSOLETE_SEGMENTS_MAX {
            report(
                if_damaged,
                format!("{obsolete} log segments that end before its oldest snapshot, {oldest}"),
            );
        }
    }
    found
        .into_iter()
        .min_by_key(|unpurged| unpurged.exemptions != never)
}

/// Returns the generation and the zxid in the name of a snapshot.
fn parse_snapshot(name: &str) -> Option<(&str, Zxid)> {
    let (generation, zxid) = name.strip_prefix(SNAPSHOT_PREFIX)?.split_once('.')?;
    Some((generation, Zxid(u64::from_str_radix(zxid, 16).ok()?)))
}
