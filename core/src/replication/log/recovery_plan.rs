//! Decides from the files found whether the log is complete, torn or damaged. A pure function.
//!
//! The log is the chain of segments to which the active segment leads back (see `segment`). It is
//! followed from the newest good snapshot on, record by record, where each zxid must follow the one
//! before. The point where this stops is either the end of the log or a gap:
//!
//! | it stops | meaning |
//! |---|---|
//! | in a closed segment before its end | damage: a segment is closed only when it is durable |
//! | in the active segment, and something proves that more was durable | damage (row D3) |
//! | in the active segment, at unreadable bytes | damage: unreadable is not the same as torn |
//! | in the active segment, otherwise | the end of the log: nothing after it was reported durable, so it is removed |
//! | anywhere, but the snapshot covers what is missing | harmless: continue after the gap |
//!
//! Three things prove how far the active segment was durable: `sealed` in its header, the
//! `synced_upto` of any good record, and the high-water mark. A damaged header of the active
//! segment is damage and not a crash while it was created, because a segment gets its name only
//! when its header is durable. Damage that is reported without need only costs time, but a lost
//! acknowledgement that is not noticed can lose data. So whatever a single fault can have caused
//! counts as damage.

use super::epochs::{self, EpochCopy};
use super::high_water_mark::HighWaterMark;
use super::record::LogPosition;
use super::segment::{FoundRecord, HEADER_BYTES, Scan, SegmentHeader};
use super::writer::{Closed, Indexed};
use super::{Entry, EpochRecord};
use crate::base::event::DiskCondition;
use crate::base::ids::{Epoch, Incarnation, Zxid};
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
    /// By number; `None` for a damaged header.
    pub segments: BTreeMap<u64, Option<SegmentHeader>>,
    /// By generation and zxid; false for those found damaged.
    pub snapshots: BTreeMap<(u64, Zxid), bool>,
    pub chosen: Option<ChosenSnapshot>,
    /// `None` when the file is missing or damaged.
    pub mark: Option<HighWaterMark>,
    pub copies: [Option<EpochCopy>; 2],
    /// True when the second epoch file exists, damaged or not: promises were made.
    pub second_copy: bool,
    /// The records of the segments that were read.
    pub scans: BTreeMap<u64, Scan>,
    /// No generation from this one on was ever used.
    pub next_generation: u64,
}

/// How the store continues.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RecoveryPlan {
    /// Closed segments that stay, oldest first.
    pub closed: Vec<Closed>,
    /// The position that the new active segment follows.
    pub follows: LogPosition,
    /// The zxid before the new segment's first record.
    pub base: Zxid,
    /// The generation of the new segment.
    pub generation: u64,
    /// Records that are written again into the new segment: those that are not proven to be durable,
    /// and all of a short segment.
    pub carried: Vec<Entry>,
    /// Records after the snapshot that stay where they are.
    pub index: Vec<Indexed>,
    /// The position at which the snapshot's last transaction ends, if the log contains it.
    pub floor_end: LogPosition,
    pub snapshot: Option<(Zxid, Bytes)>,
    pub tail: Vec<Entry>,
    pub epochs: Option<EpochCopy>,
    pub condition: DiskCondition,
    pub probes: Vec<&'static str>,
}

impl RecoveryPlan {
    /// The zxid of the snapshot, or zero.
    pub fn floor(&self) -> Zxid {
        self.snapshot.as_ref().map_or(Zxid::ZERO, |(zxid, _)| *zxid)
    }

    pub fn last(&self) -> Zxid {
        self.tail.last().map_or(self.floor(), |e| e.zxid)
    }
}

/// The log as far as it could be followed.
struct ChainWalk {
    last: Zxid,
    end: LogPosition,
    floor_end: LogPosition,
    tail: Vec<Entry>,
    index: Vec<Indexed>,
    in_segment: Vec<FoundRecord>,
    stopped_in: usize,
    damaged: bool,
    covered_hole: bool,
}

impl DiskContents {
    /// The segment with the greatest number, and its header unless that is damaged.
    pub fn active_segment(&self) -> Option<(u64, Option<&SegmentHeader>)> {
        let (id, header) = self.segments.last_key_value()?;
        Some((*id, header.as_ref()))
    }

    /// Snapshots to read, newest first: those of the log's generation, or all when the active
    /// segment is damaged or missing.
    pub fn candidates(&self) -> Vec<(u64, Zxid)> {
        let keys = self.snapshots.keys().rev().copied();
        match self.active_segment() {
            Some((_, Some(head))) => keys.filter(|(g, _)| *g == head.generation).collect(),
            Some((_, None)) | None => keys.collect(),
        }
    }

    /// The active segment and those it leads back to, oldest first.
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

    /// The segments needed from the chosen snapshot on; empty when the log does not reach back to
    /// it.
    pub fn needed(&self) -> Vec<ChainSegment> {
        let floor = self.floor();
        let mut segments = self.chain();
        let first = segments.iter().rposition(|l| l.header.base <= floor);
        first.map_or(Vec::new(), |first| segments.split_off(first))
    }

    /// Segments to read, and how far. An active segment with a damaged header is read as well, for
    /// the zxids in it.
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

    /// How far the active segment is proven to have been durable; `None` when not even its name is.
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
            damaged: false,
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
                    walk.damaged = proven > at || scan.unreadable_end > at;
                }
                Some(limit) => {
                    let next = segments[n + 1].header.base;
                    if through && walk.end.offset == limit && walk.last == next {
                        continue;
                    }
                    if next > floor {
                        walk.damaged = true;
                        return walk;
                    }
                    walk.covered_hole = true;
                    walk.last = next;
                    walk.floor_end = LogPosition::NONE;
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
        let zxids = headers.chain(scans).chain(snapshots);
        zxids.max().unwrap_or_default().max(mark.zxid)
    }

    /// Makes the plan. All segments of [`DiskContents::to_scan`] must have been read. If the last one has
    /// at most `moved_bytes_max`, the new one replaces it, so that restarts do not add files. A directory that
    /// has lost something gets the new `incarnation`.
    pub fn plan_recovery(&self, moved_bytes_max: u64, incarnation: Incarnation) -> RecoveryPlan {
        let segments = self.needed();
        let lost_segment = match self.active_segment() {
            Some((id, _)) => self.mark.is_none_or(|m| m.position.segment > id),
            None => !self.pristine(),
        };
        let (mut plan, damaged) = if segments.is_empty() {
            (self.new_log(), !self.pristine())
        } else {
            let walk = self.walk(&segments);
            let damaged = walk.damaged;
            (self.continue_log(&segments, walk, moved_bytes_max), damaged)
        };
        if self.snapshots.values().any(|good| !good) {
            plan.probes.push("log: a damaged snapshot is skipped");
        }
        plan.condition = self.condition(&plan, damaged || lost_segment);
        if plan.condition.lacks_data() {
            plan.probes.push("log: damage found");
            let last = plan.last().epoch();
            let copy = plan.epochs.get_or_insert_default();
            copy.seq += 1;
            copy.record.incarnation = Some(incarnation);
            copy.record.accepted = copy.record.accepted.max(last);
            // The log may lack the history of the old current epoch.
            copy.record.current = Epoch::ZERO;
        }
        plan
    }

    fn condition(&self, plan: &RecoveryPlan, is_log_damaged: bool) -> DiskCondition {
        if is_log_damaged {
            let mark = self.known().max(successor(plan.last()));
            return DiskCondition::Damaged { mark };
        }
        // As `gamekeeper import` leaves it: a snapshot, but no part in any ensemble yet.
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
            DiskCondition::PromisesLost
        } else {
            DiskCondition::Whole
        }
    }

    /// A new log that starts from the chosen snapshot.
    fn new_log(&self) -> RecoveryPlan {
        let snapshot = self.chosen.as_ref();
        RecoveryPlan {
            closed: Vec::new(),
            follows: LogPosition::NONE,
            base: self.floor(),
            // Without a good snapshot no old one may be used later.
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

    /// Continues the log where it could be followed to.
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
            plan.probes.push("log: a hole is covered by the snapshot");
        }
        let proven = match stopped.limit {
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
        let joined = match carried.first() {
            Some(first) => base.precedes(first.entry.zxid),
            None => base == walk.last,
        };
        if !joined || walk.last < self.floor() {
            // The log ends before the snapshot, or there is a gap: start a new log after the
            // snapshot.
            plan.probes.push("log: begins anew after the snapshot");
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
            // The record of the snapshot's last transaction is written again, so its old position
            // is void.
            plan.floor_end = LogPosition::NONE;
        }
        plan.closed = self.closed_upto(follows);
        plan
    }

    fn closed_upto(&self, follows: LogPosition) -> Vec<Closed> {
        let mut closed = Vec::new();
        for segment in self.chain() {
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
    /// Follows one segment. False when it stopped before the last good record.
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
                // The first record of a later epoch would not show whether the hole had records of the
                // old one after the snapshot.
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
