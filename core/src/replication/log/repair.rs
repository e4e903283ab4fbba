//! The writes that recovery performs before the store runs.
//!
//! Every start creates a new active segment and copies into it the records that are not proven to
//! be durable. Such records may exist only in the page cache, because the previous process crashed
//! before it synced them, or because the sync failed (rows D1 and D5 of the fault model in
//! `docs/sim/fault-model.md`). Syncing the old file again would prove nothing, because after a
//! failed sync the kernel marks the pages clean although the disk has the old bytes. The same
//! applies to the epoch files and the high-water mark, so they are rewritten too. The steps are:
//!
//! 1. Delete the temporary files of earlier processes, and the zeroes at the end of the log. On a
//!    full disk they may occupy the space that the other steps need.
//! 2. Replace both epoch files. If data was lost, this gives the directory a new
//!    [`Incarnation`](crate::base::Incarnation).
//! 3. Replace the high-water mark. Every replacement syncs the directory, so all names that recovery
//!    has listed are now durable. The later steps rely on that, and the earlier ones do not.
//! 4. Set aside the corrupt snapshots that are ahead of the log.
//! 5. Create the new segment. From this step on, every later recovery finds the same log.
//! 6. Delete obsolete files. If data was lost and no leader has replaced it yet, rename them
//!    instead, because they may hold the last copy of a committed transaction.
//!
//! After a power loss between two steps, recovery reaches the same result. After a disk-full error,
//! all steps are repeated with a new segment id. That retry plans from the files as they were first
//! read, so the last step, which alone removes data that a plan may use, ignores a full disk and
//! never causes a retry.

use super::epochs;
use super::high_water_mark::HighWaterMark;
use super::jobs::{JobStep, delete_files, replace_file};
use super::names::{self, FileKind, MARK};
use super::record::LogPosition;
use super::recovery_plan::{DiskContents, RecoveryPlan};
use super::segment::{EncodedSegment, SegmentHeader};
use super::writer::{Indexed, LogLayout, open_steps, truncate_file};
use crate::base::disk::DiskOp;
use crate::base::ids::{Epoch, Zxid};
use std::collections::{BTreeMap, BTreeSet};

/// What the repair needs to know about the files.
#[derive(Clone, Debug, Default)]
pub(super) struct Listing {
    pub segments: BTreeMap<u64, u64>,
    pub temps: Vec<String>,
    /// The files that this repair and earlier ones have set aside.
    pub corrupt: BTreeSet<String>,
    /// The first segment id that has never been used.
    pub next_segment: u64,
    /// The first serial number that no temporary snapshot has used.
    pub next_serial: u64,
}

/// One repair attempt, and the state after it succeeds.
#[derive(Clone, Debug)]
pub(super) struct Repair {
    pub steps: Vec<JobStep>,
    pub layout: LogLayout,
    pub mark: HighWaterMark,
    /// The remaining snapshots.
    pub snapshots: BTreeSet<(u64, Zxid)>,
}

/// Plans the next attempt and adds its segment to `listing`.
pub(super) fn plan_repair(
    listing: &mut Listing,
    contents: &DiskContents,
    plan: &RecoveryPlan,
) -> Repair {
    let id = listing.next_segment;
    listing.next_segment += 1;
    let header = SegmentHeader {
        id,
        generation: plan.generation,
        follows: plan.follows,
        base: plan.base,
        sealed: 0,
    };
    let EncodedSegment { header, data, ends } = header.encode_with(&plan.carried);
    let before = contents.mark.unwrap_or_default();
    let mark = HighWaterMark {
        seq: before.seq + 1,
        committed: before.committed.min(plan.last()),
        ..before
    };

    let mut steps = Vec::new();
    if !listing.temps.is_empty() {
        let is_reused = |file: &String| names::parse(file) == FileKind::SmallTemp;
        let (reused, others): (Vec<_>, Vec<_>) = listing.temps.drain(..).partition(is_reused);
        steps.push(delete_files(others));
        let deletions = reused.into_iter().map(|file| DiskOp::Delete { file });
        steps.push(JobStep::remove(deletions));
        steps.push(JobStep::all(vec![DiskOp::SyncDir]));
    }
    if let Some((last, scan)) = contents.scans.last_key_value()
        && !plan.condition.lacks_data()
        && let Some(len) = listing
            .segments
            .get_mut(last)
            .filter(|len| **len > scan.used)
    {
        *len = scan.used;
        let file = names::segment(*last);
        steps.push(JobStep::best_effort(vec![DiskOp::Truncate {
            file,
            len: *len,
        }]));
    }
    // After a loss, the new incarnation must be durable before the steps below remove the evidence.
    // Otherwise a crash would leave an intact but shorter log under the old incarnation, whose vote
    // could elect a leader that lacks committed entries.
    if let Some(copy) = &plan.epochs {
        steps.extend(epochs::rewrite_steps(copy));
    }
    steps.extend(replace_file(MARK, names::temp(MARK), mark.file()));
    steps.push(set_aside_later_snapshots(listing, contents, plan));
    steps.extend(open_steps(&header, data));
    // Removals come last, because until the new segment is durable the old one holds the only copy
    // of the carried records, which may have been acknowledged.
    steps.extend(
        remove_obsolete(listing, contents, plan)
            .into_iter()
            .map(JobStep::ignore_no_space),
    );

    // If this attempt fails, the next attempt deletes these temporary files.
    listing.temps = vec![
        names::temp(MARK),
        names::segment_temp(id),
        names::temp(names::EPOCH_A),
        names::temp(names::EPOCH_B),
    ];
    listing.segments.insert(id, header.sealed);
    Repair {
        steps,
        layout: layout(header, &ends, plan, id + 1),
        mark,
        snapshots: kept_snapshots(contents, plan),
    }
}

/// Sets aside the corrupt snapshots that are ahead of the repaired log. This must succeed, because
/// such a name proves a loss, and the next recovery could not distinguish it from a new loss.
fn set_aside_later_snapshots(
    listing: &mut Listing,
    contents: &DiskContents,
    plan: &RecoveryPlan,
) -> JobStep {
    let later = contents
        .snapshots
        .keys()
        .filter(|key| is_ahead_of_log(key, plan));
    JobStep::remove(later.map(|(generation, zxid)| {
        set_aside(names::snapshot(*generation, *zxid), &mut listing.corrupt)
    }))
}

fn is_ahead_of_log(&(generation, zxid): &(u64, Zxid), plan: &RecoveryPlan) -> bool {
    generation == plan.generation && zxid > plan.last()
}

fn set_aside(file: String, corrupt: &mut BTreeSet<String>) -> DiskOp {
    let to = names::corrupt(&file);
    corrupt.insert(to.clone());
    DiskOp::Rename { from: file, to }
}

fn remove_obsolete(
    listing: &mut Listing,
    contents: &DiskContents,
    plan: &RecoveryPlan,
) -> Vec<JobStep> {
    let mut steps = Vec::new();
    // The epoch record decides, because after an interrupted repair the log is intact again.
    let record = plan.epochs.unwrap_or_default().record;
    let awaits_leader = record.has_lost_data && record.current == Epoch::ZERO;
    let follows = plan.follows;
    let longer = |len: &u64| *len > follows.offset;
    if !awaits_leader && listing.segments.get(&follows.segment).is_some_and(longer) {
        steps.push(truncate_file(follows));
    }
    let kept = |id: &u64| plan.closed.iter().any(|c| c.id == *id);
    let segments = listing.segments.keys().filter(|id| !kept(id));
    let snapshots = kept_snapshots(contents, plan);
    let obsolete = contents
        .snapshots
        .keys()
        .filter(|key| !snapshots.contains(key) && !is_ahead_of_log(key, plan));
    let segments = segments.map(|id| names::segment(*id));
    let obsolete = obsolete.map(|(generation, zxid)| names::snapshot(*generation, *zxid));
    // The new segment supersedes an intact active segment, and those of failed attempts.
    let active = contents.active_segment().map_or(0, |(id, _)| id);
    let superseded = active + u64::from(plan.condition.lacks_data());
    let remove = |file: String| {
        let is_superseded =
            matches!(names::parse(&file), FileKind::Segment(id) if id >= superseded);
        if is_superseded || !awaits_leader {
            return DiskOp::Delete { file };
        }
        set_aside(file, &mut listing.corrupt)
    };
    steps.push(JobStep::best_effort(
        segments.chain(obsolete).map(remove).collect(),
    ));
    steps.push(JobStep::all(vec![DiskOp::SyncDir]));
    steps
}

fn kept_snapshots(contents: &DiskContents, plan: &RecoveryPlan) -> BTreeSet<(u64, Zxid)> {
    contents
        .snapshots
        .iter()
        .filter(|((generation, _), good)| *generation == plan.generation && **good)
        .map(|(key, _)| *key)
        .collect()
}

fn layout(
    header: SegmentHeader,
    ends: &[u64],
    plan: &RecoveryPlan,
    next_segment: u64,
) -> LogLayout {
    let floor = plan.floor();
    let mut layout = LogLayout {
        closed: plan.closed.clone(),
        active: header,
        active_end: header.sealed,
        index: plan.index.clone(),
        floor,
        floor_end: plan.floor_end,
        last: plan.last(),
        next_segment,
    };
    for (entry, end) in plan.carried.iter().zip(ends) {
        let end = LogPosition {
            segment: header.id,
            offset: *end,
        };
        let zxid = entry.zxid;
        if zxid == floor {
            layout.floor_end = end;
        } else if zxid > floor {
            layout.index.push(Indexed { zxid, end });
        }
    }
    layout
}
