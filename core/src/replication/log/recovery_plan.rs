//! A pure function that decides from the files found whether the log is complete, torn or corrupt.
//!
//! The log is the chain of segments that ends in the active segment (see `segment`). Recovery walks
//! it record by record from the newest valid snapshot, and requires each zxid to follow the
//! previous one. The walk stops either at the end of the log or at a gap:
//!
//! | the walk stops | meaning |
//! |---|---|
//! | in a closed segment before its end | corruption: a segment is closed only when it is durable |
//! | in the active segment, and more is proven to have been durable | corruption (row D3 in `docs/sim/fault-model.md`) |
//! | in the active segment, at unreadable bytes | corruption: unreadable is not the same as torn |
//! | in the active segment, otherwise | the end of the log: nothing after it was reported durable, so it is removed |
//! | anywhere, but the snapshot covers what is missing | harmless: continue after the gap |
//!
//! Three things prove how far the active segment was durable: `sealed` in its header, the
//! `synced_upto` of any valid record, and the high-water mark. An invalid header in the active
//! segment indicates corruption rather than a crash during creation, because a segment gets its
//! name only when its header is durable. A false report of corruption only costs time, whereas an
//! undetected loss of an acknowledged record can lose data. Recovery therefore reports corruption
//! whenever a single disk fault could explain what it finds. The exception is the last batch before a
//! crash: until the mark covers it, its corruption looks like a torn tail (row D3 of the fault model).

use super::epochs::{self, EpochCopy};
use super::high_water_mark::HighWaterMark;
use super::interface::EpochRecord;
use super::names;
use super::record::LogPosition;
use super::segment::{FoundRecord, HEADER_BYTES, Scan, SegmentHeader};
use super::writer::{Closed, Indexed};
use crate::base::Probe;
use crate::base::event::{CorruptionSite, DiskCondition};
use crate::base::ids::{Epoch, Incarnation, Zxid};
use crate::committed_log::Entry;
use bytes::Bytes;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ChosenSnapshot {
    pub generation: u64,
    pub zxid: Zxid,
    pub body: Bytes,
}

/// A segment that belongs to the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ChainSegment {
    pub header: SegmentHeader,
    /// The offset at which the next segment continues; `None` for the active one.
    pub limit: Option<u64>,
}

/// Everything found in the directory.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskContents {
    /// The segment headers by segment id; `None` for a corrupt header.
    pub segments: BTreeMap<u64, Option<SegmentHeader>>,
    /// The snapshots by generation and zxid; false for those found corrupt.
    pub snapshots: BTreeMap<(u64, Zxid), bool>,
    pub chosen: Option<ChosenSnapshot>,
    /// The high-water mark; `None` if the file is missing or corrupt.
    pub mark: Option<HighWaterMark>,
    pub copies: [Option<EpochCopy>; 2],
    /// True if the second epoch file exists, corrupt or not, which proves that promises were made.
    pub second_copy: bool,
    /// The records of the segments that were read.
    pub scans: BTreeMap<u64, Scan>,
    /// The first generation that has never been used.
    pub next_generation: u64,
}

/// The state from which the store resumes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RecoveryPlan {
    /// The closed segments that are retained, oldest first.
    pub closed: Vec<Closed>,
    /// The position that the new active segment follows.
    pub follows: LogPosition,
    /// The zxid before the new segment's first record.
    pub base: Zxid,
    /// The generation of the new segment.
    pub generation: u64,
    /// Records that are rewritten into the new segment: those that are not proven to be durable,
    /// and the usable records of a short or corrupt segment.
    pub carried: Vec<Entry>,
    /// Records after the snapshot that stay where they are.
    pub index: Vec<Indexed>,
    /// The position at which the snapshot's last transaction ends, if the log contains it.
    pub floor_end: LogPosition,
    pub snapshot: Option<(Zxid, Bytes)>,
    pub tail: Vec<Entry>,
    pub epochs: Option<EpochCopy>,
    pub condition: DiskCondition,
    pub probes: Vec<Probe>,
}

impl RecoveryPlan {
    /// The floor of the log: the zxid of the snapshot, or zero if there is no snapshot.
    pub fn floor(&self) -> Zxid {
        self.snapshot.as_ref().map_or(Zxid::ZERO, |(zxid, _)| *zxid)
    }

    pub fn last(&self) -> Zxid {
        self.tail.last().map_or(self.floor(), |e| e.zxid)
    }
}

/// The result of walking the log to its end or to its first gap.
struct ChainWalk {
    /// The last zxid that the walk reached, and the position at which its record ends.
    last: Zxid,
    end: LogPosition,
    floor_end: LogPosition,
    tail: Vec<Entry>,
    index: Vec<Indexed>,
    /// The records of the segment in which the walk stopped, and that segment's index in the chain.
    in_segment: Vec<FoundRecord>,
    stopped_in: usize,
    corrupt: bool,
    /// True if records are missing, but the snapshot contains their effects.
    covered_hole: bool,
}

impl DiskContents {
    /// The segment with the greatest id, and its header unless that is corrupt.
    pub fn active_segment(&self) -> Option<(u64, Option<&SegmentHeader>)> {
        let (id, header) = self.segments.last_key_value()?;
        Some((*id, header.as_ref()))
    }

    /// The snapshots to read, newest first: those of the log's generation, or all of them if the
    /// active segment is corrupt or missing.
    pub fn candidates(&self) -> Vec<(u64, Zxid)> {
        let keys = self.snapshots.keys().rev().copied();
        match self.active_segment() {
            Some((_, Some(head))) => keys.filter(|(g, _)| *g == head.generation).collect(),
            Some((_, None)) | None => keys.collect(),
        }
    }

    /// The active segment and its chain of predecessors, oldest first.
    pub fn chain(&self) -> Vec<ChainSegment> {
        let mut segments = Vec::new();
        let mut next = self
            .active_segment()
            .and_then(|(_, header)| header.copied());
        let mut limit = None;
        while let Some(header) = next {
            segments.push(ChainSegment { header, limit });
            limit = Some(header.follows.offset);
            let earlier = header.follows.segment;
            let is_valid = earlier < header.id && header.follows.offset >= HEADER_BYTES;
            next = if is_valid {
                self.segments.get(&earlier).copied().flatten()
            } else {
                None
            };
        }
        segments.reverse();
        segments
    }

    /// The segments that hold the log after the chosen snapshot. The result is empty if the log
    /// does not reach back to that snapshot.
    pub fn needed(&self) -> Vec<ChainSegment> {
        let floor = self.floor();
        let mut segments = self.chain();
        let first = segments.iter().rposition(|l| l.header.base <= floor);
        first.map_or(Vec::new(), |first| segments.split_off(first))
    }

    /// The segments to scan, each with its end offset. An active segment with a corrupt header is
    /// scanned too, to find the zxids in it.
    pub fn to_scan(&self) -> Vec<(u64, u64)> {
        if let Some((id, None)) = self.active_segment() {
            return vec![(id, u64::MAX)];
        }
        let limit = |l: &ChainSegment| (l.header.id, l.limit.unwrap_or(u64::MAX));
        self.needed().iter().map(limit).collect()
    }

    fn floor(&self) -> Zxid {
        self.chosen.as_ref().map_or(Zxid::ZERO, |c| c.zxid)
    }

    /// True when nothing was ever promised or logged on this disk.
    fn pristine(&self) -> bool {
        let mark = self.mark.unwrap_or_default();
        self.segments.is_empty()
            && self.snapshots.is_empty()
            && self.copies == [None, None]
            && !self.second_copy
            && mark.position == LogPosition::NONE
    }

    /// The offset up to which the active segment is proven to have been durable; `None` if not even
    /// its directory entry is proven durable.
    fn proven(&self, head: &SegmentHeader) -> Option<u64> {
        let scan = &self.scans[&head.id];
        let position = self.mark.unwrap_or_default().position;
        let marked = (position.segment == head.id).then_some(position.offset);
        let named = scan.appended() || marked.is_some();
        named.then(|| head.sealed.max(scan.synced).max(marked.unwrap_or(0)))
    }

    fn walk(&self, segments: &[ChainSegment]) -> ChainWalk {
        let floor = self.floor();
        let first = segments[0].header;
        let mut walk = ChainWalk {
            last: first.base,
            end: first.follows,
            floor_end: if first.base == floor {
                first.follows
            } else {
                LogPosition::NONE
            },
            tail: Vec::new(),
            index: Vec::new(),
            in_segment: Vec::new(),
            stopped_in: 0,
            corrupt: false,
            covered_hole: false,
        };
        for (n, segment) in segments.iter().enumerate() {
            walk.stopped_in = n;
            let scan = &self.scans[&segment.header.id];
            let through = walk.follow_segment(segment, scan, floor);
            match segment.limit {
                None => {
                    let at = walk.end.offset;
                    let proven = self
                        .proven(&segment.header)
                        .unwrap_or(segment.header.sealed);
                    walk.corrupt = proven > at || scan.unreadable_end > at;
                }
                Some(limit) => {
                    let next = segments[n + 1].header.base;
                    // The snapshot cannot cover a gap here, because the walk starts in the last
                    // segment that reaches back to the snapshot.
                    if !through || walk.end.offset != limit || walk.last != next {
                        walk.corrupt = true;
                        return walk;
                    }
                }
            }
        }
        walk
    }

    /// The greatest zxid found anywhere on the disk.
    fn known(&self) -> Zxid {
        let headers = self.segments.values().flatten().map(|h| h.base);
        let scans = self.scans.values().map(|s| s.zxid_max);
        let snapshots = self.snapshots.keys().map(|(_, zxid)| *zxid);
        let mark = self.mark.unwrap_or_default();
        headers
            .chain(scans)
            .chain(snapshots)
            .max()
            .unwrap_or_default()
            .max(mark.zxid)
    }

    /// Computes the plan. All segments of [`DiskContents::to_scan`] must have been read. If the
    /// last segment holds at most `moved_bytes_max` bytes of records, they move to the new segment,
    /// so that restarts do not accumulate small files. Zero means that the disk is full. A
    /// directory that has lost data gets the new `incarnation`.
    pub fn plan_recovery(&self, moved_bytes_max: u64, incarnation: Incarnation) -> RecoveryPlan {
        let segments = self.needed();
        let lost_segment = match self.active_segment() {
            Some((id, _)) => self.mark.is_none_or(|m| m.position.segment > id),
            None => !self.pristine(),
        };
        let (mut plan, corrupt) = if segments.is_empty() {
            (self.new_log(), !self.pristine())
        } else {
            let walk = self.walk(&segments);
            let corrupt = walk.corrupt;
            (self.continue_log(&segments, walk, moved_bytes_max), corrupt)
        };
        if self.snapshots.values().any(|good| !good) {
            plan.probes.push(Probe::CorruptSnapshotSkipped);
        }
        // A snapshot gets its name only once the log is durable up to its zxid.
        let lost_tail = self
            .candidates()
            .iter()
            .any(|(_, zxid)| *zxid > plan.last());
        plan.condition = self.condition(&plan, corrupt || lost_segment || lost_tail);
        if plan.condition.lacks_data() {
            plan.probes.push(Probe::CorruptionDetected);
            let last = plan.last().epoch();
            let copy = plan.epochs.get_or_insert_default();
            copy.seq += 1;
            copy.record.has_lost_data = true;
            copy.record.incarnation = Some(incarnation);
            copy.record.accepted = copy.record.accepted.max(last);
            // Reset the current epoch. It implies that the log holds the history of that epoch's
            // leader, which may no longer be true after data was lost.
            copy.record.current = Epoch::ZERO;
        }
        plan
    }

    /// Where the data is lost, given a `condition` that lacks data.
    pub fn corruption_site(&self, condition: DiskCondition) -> CorruptionSite {
        let whole_file = |file: String| CorruptionSite { file, offset: 0 };
        if condition == DiskCondition::EpochsLost {
            return whole_file(names::EPOCH_A.into());
        }
        let Some(mark) = self.mark else {
            return whole_file(names::MARK.into());
        };
        match self.active_segment() {
            Some((id, None)) => return whole_file(names::segment(id)),
            Some((id, Some(_))) if id >= mark.position.segment => {}
            Some(_) | None => return whole_file(names::segment(mark.position.segment)),
        }
        let segments = self.needed();
        if !segments.is_empty() {
            let end = self.walk(&segments).end;
            return CorruptionSite {
                file: names::segment(end.segment),
                offset: end.offset,
            };
        }
        // The log does not reach back to a valid snapshot.
        let oldest = self.chain()[0].header;
        let invalid_snapshot = self.snapshots.iter().rfind(|(_, is_valid)| !**is_valid);
        whole_file(match invalid_snapshot {
            Some(((generation, zxid), _)) => names::snapshot(*generation, *zxid),
            None if oldest.follows == LogPosition::NONE => {
                names::snapshot(oldest.generation, oldest.base)
            }
            None => names::segment(oldest.follows.segment),
        })
    }

    fn condition(&self, plan: &RecoveryPlan, is_log_corrupt: bool) -> DiskCondition {
        if is_log_corrupt {
            let mark = self.known().max(successor(plan.last()));
            return DiskCondition::Corrupt { mark };
        }
        // `gamekeeper import` leaves a snapshot that belongs to no ensemble yet.
        let imported = plan
            .epochs
            .is_some_and(|c| c.record == EpochRecord::default())
            && plan.snapshot.is_some();
        let nothing = plan.epochs.is_none()
            && !self.second_copy
            && plan.snapshot.is_none()
            && plan.last() == Zxid::ZERO;
        if nothing || imported {
            DiskCondition::Empty
        } else if plan.epochs.is_none() {
            DiskCondition::EpochsLost
        } else {
            DiskCondition::Intact
        }
    }

    /// A new log that starts from the chosen snapshot.
    fn new_log(&self) -> RecoveryPlan {
        let snapshot = self.chosen.as_ref();
        RecoveryPlan {
            closed: Vec::new(),
            follows: LogPosition::NONE,
            base: self.floor(),
            // Without a valid snapshot, start a new generation, so that a later recovery never
            // combines this log with an old snapshot.
            generation: snapshot.map_or(self.next_generation, |c| c.generation),
            carried: Vec::new(),
            index: Vec::new(),
            floor_end: LogPosition::NONE,
            snapshot: snapshot.map(|c| (c.zxid, c.body.clone())),
            tail: Vec::new(),
            epochs: epochs::newest(self.copies[0], self.copies[1]),
            condition: DiskCondition::Empty,
            probes: Vec::new(),
        }
    }

    /// Plans to continue the log from where the walk stopped.
    fn continue_log(
        &self,
        segments: &[ChainSegment],
        walk: ChainWalk,
        moved_bytes_max: u64,
    ) -> RecoveryPlan {
        let stopped = &segments[walk.stopped_in];
        let mut plan = self.new_log();
        plan.generation = stopped.header.generation;
        plan.tail = walk.tail;
        if walk.covered_hole {
            plan.probes.push(Probe::HoleCoveredBySnapshot);
        }
        let proven = match stopped.limit {
            // The repair sets this segment aside, because intact records may follow the corrupt one.
            // Without space for a copy, the segment stays in the log and is not truncated.
            _ if walk.corrupt && moved_bytes_max > 0 => None,
            Some(_) => Some(u64::MAX),
            None if walk.end.offset <= HEADER_BYTES + moved_bytes_max => None,
            None => self.proven(&stopped.header),
        };
        let stay = walk
            .in_segment
            .partition_point(|f| proven.is_some_and(|p| f.start < p));
        let (stay, carried) = walk.in_segment.split_at(stay);
        let (follows, base) = match (proven, stay.last()) {
            (None, _) => (stopped.header.follows, stopped.header.base),
            (Some(_), None) => (
                LogPosition {
                    segment: stopped.header.id,
                    offset: HEADER_BYTES,
                },
                stopped.header.base,
            ),
            (Some(_), Some(found)) => (
                LogPosition {
                    segment: stopped.header.id,
                    offset: found.end,
                },
                found.entry.zxid,
            ),
        };
        // A copy would close a gap between the records. If the gap is at the end of an epoch, a
        // later recovery from an older snapshot could not detect it from the zxids.
        let start = stay.last().map_or(HEADER_BYTES, |found| found.end);
        let has_gap = carried.first().is_some_and(|first| first.start != start)
            || carried.windows(2).any(|pair| pair[0].end != pair[1].start);
        if has_gap || walk.last < self.floor() {
            // The log ends before the snapshot, or there is a gap: start a new log after the
            // snapshot.
            plan.probes.push(Probe::LogRestarted);
            plan.carried = plan.tail.clone();
            return plan;
        }
        plan.follows = follows;
        plan.base = base;
        plan.floor_end = walk.floor_end;
        plan.carried = carried.iter().map(|f| f.entry.clone()).collect();
        plan.index = walk.index;
        plan.index.retain(|i| i.zxid <= base);
        if plan.floor() > base {
            // The record of the snapshot's last transaction is rewritten, so its old position is
            // obsolete.
            plan.floor_end = LogPosition::NONE;
        }
        plan.closed = self.closed_upto(follows);
        plan
    }

    fn closed_upto(&self, follows: LogPosition) -> Vec<Closed> {
        let chain = self.chain();
        let first = chain[0].header;
        let mut closed = Vec::new();
        // An unreadable header hides the earlier segments. The error may be transient, so they are
        // retained until no snapshot needs them.
        if self.segments.get(&first.follows.segment) == Some(&None) {
            let hidden = self.segments.range(..=first.follows.segment);
            let base = first.base;
            closed.extend(hidden.map(|(&id, _)| Closed { id, base, end: 0 }));
        }
        for segment in chain {
            if segment.header.id > follows.segment {
                break;
            }
            let end = segment.limit.unwrap_or(follows.offset);
            closed.push(Closed {
                id: segment.header.id,
                base: segment.header.base,
                end: if segment.header.id == follows.segment {
                    follows.offset
                } else {
                    end
                },
            });
        }
        closed
    }
}

impl ChainWalk {
    /// Walks one segment. Returns false if the walk stopped before the last valid record.
    fn follow_segment(&mut self, segment: &ChainSegment, scan: &Scan, floor: Zxid) -> bool {
        self.in_segment.clear();
        self.end = LogPosition {
            segment: segment.header.id,
            offset: HEADER_BYTES,
        };
        for found in &scan.found {
            let zxid = found.entry.zxid;
            let follows = found.start == self.end.offset && self.last.precedes(zxid);
            if !follows {
                // A gap is harmless only if the snapshot provably covers it. If the next record
                // begins a later epoch, its zxid does not reveal how many records of the previous
                // epoch were lost.
                let reached = zxid <= floor || (self.last <= floor && zxid == successor(floor));
                if !reached || zxid <= self.last {
                    return false;
                }
                self.covered_hole = true;
            }
            self.last = zxid;
            self.end.offset = found.end;
            self.in_segment.push(found.clone());
            if zxid == floor {
                self.floor_end = self.end;
            } else if zxid > floor {
                self.tail.push(found.entry.clone());
                self.index.push(Indexed {
                    zxid,
                    end: self.end,
                });
            }
        }
        true
    }
}

/// The smallest zxid that can follow.
fn successor(zxid: Zxid) -> Zxid {
    match zxid.counter() {
        u32::MAX => Zxid::new(Epoch(zxid.epoch().0.saturating_add(1)), 1),
        counter => Zxid::new(zxid.epoch(), counter + 1),
    }
}
