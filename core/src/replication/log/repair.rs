//! What recovery writes before the store runs.
//!
//! Every start creates a new active segment and writes into it the records that are not proven to
//! be durable. They may only be visible because a process stopped after a sync that failed (row D5:
//! the pages look clean but the disk has the old bytes) or never happened (row D1). Syncing the old
//! file again would prove nothing. The same holds for the small files. The order:
//!
//! 1. Delete temporary files of earlier processes, and the zeroes at the end of the log: on a full disk
//!    they may have the space that the other steps need.
//! 2. Replace both epoch files. If something is lost, the directory has a new
//!    [`Incarnation`](crate::base::Incarnation) from here on.
//! 3. Replace the mark.
//! 4. Create the new segment. From here on any later start makes the same decision.
//! 5. Delete what is void.
//!
//! After a power cut between two of these, recovery comes to the same result. After a full disk
//! everything is repeated with another segment.

use super::epochs;
use super::high_water_mark::HighWaterMark;
use super::jobs::{JobStep, delete_files, replace_file};
use super::names::{self, MARK};
use super::record::LogPosition;
use super::recovery_plan::{DiskContents, RecoveryPlan};
use super::segment::SegmentHeader;
use super::writer::{Indexed, LogLayout, cut_file, open_steps};
use crate::base::disk::DiskOp;
use crate::base::ids::Zxid;
use std::collections::{BTreeMap, BTreeSet};

/// What the repair needs to know about the files.
#[derive(Clone, Debug, Default)]
pub(super) struct Listing {
    pub segments: BTreeMap<u64, u64>,
    pub temps: Vec<String>,
    /// No segment number from this one on was ever used.
    pub next_segment: u64,
    /// No serial number of a temporary snapshot from this one on was ever used.
    pub next_serial: u64,
}

/// One attempt to repair, and the state after it succeeds.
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
    let (header, data, ends) = header.encode_with(&plan.carried);
    let before = contents.mark.unwrap_or_default();
    let mark = HighWaterMark {
        seq: before.seq + 1,
        committed: before.committed.min(plan.last()),
        ..before
    };

    let mut steps = Vec::new();
    if !listing.temps.is_empty() {
        steps.push(delete_files(listing.temps.iter().cloned()));
        steps.push(JobStep::all(vec![DiskOp::SyncDir]));
    }
    if let Some((last, scan)) = contents.scans.last_key_value()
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
    if let Some(copy) = &plan.epochs {
        steps.extend(epochs::rewrite_steps(copy));
    }
    steps.extend(replace_file(MARK, names::temp(MARK), mark.file()));
    steps.extend(open_steps(&header, data));
    steps.extend(remove_void(listing, contents, plan));

    // If this attempt fails, the next one deletes these.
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

fn remove_void(listing: &Listing, contents: &DiskContents, plan: &RecoveryPlan) -> Vec<JobStep> {
    let mut steps = Vec::new();
    let follows = plan.follows;
    let longer = |len: &u64| *len > follows.offset;
    if listing.segments.get(&follows.segment).is_some_and(longer) {
        steps.push(cut_file(follows));
    }
    let kept = |id: &u64| plan.closed.iter().any(|c| c.id == *id);
    let segments = listing.segments.keys().filter(|id| !kept(id));
    let snapshots = kept_snapshots(contents, plan);
    let void = contents.snapshots.keys();
    let void = void.filter(|key| !snapshots.contains(key));
    let segments = segments.map(|id| names::segment(*id));
    let void = void.map(|(generation, zxid)| names::snapshot(*generation, *zxid));
    steps.push(delete_files(segments.chain(void)));
    steps.push(JobStep::all(vec![DiskOp::SyncDir]));
    steps
}

fn kept_snapshots(contents: &DiskContents, plan: &RecoveryPlan) -> BTreeSet<(u64, Zxid)> {
    let found = contents.snapshots.iter();
    found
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
