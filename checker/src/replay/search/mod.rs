//! Searches for an assignment of zxids to *candidates* (writes without a response, and session
//! ends) under which every response agrees with the tree. The search is needed only if the servers'
//! log does not provide these zxids.
//!
//! 1. At a mismatch, `alternatives` lists the candidates that could explain it, each with possible
//!    zxids.
//! 2. One of them is assigned, and the replay continues from there.
//! 3. If no alternative is left, the search returns to the last decision that is related to the
//!    conflict (conflict-directed backjumping) and tries its next alternative.
//! 4. A decision lists only a sample of the zxids. If all alternatives fail and an omitted zxid could
//!    have mattered, the search is repeated and tries such zxids too.
//!
//! | module | what it does |
//! |---|---|
//! | `alternatives` | lists what could explain a mismatch, the likeliest first |
//! | `needed_changes` | the changes that could explain a difference, and what it depends on |
//! | `free_zxids`, `likely_zxid` | the zxids that a candidate can have |
//! | `omissions` | which of the zxids that were not listed could resolve a conflict |
//! | `guide`, `sightings` | in the first attempts, guesses from what clients saw before and after a mismatch |
//! | `restarts` | lets those attempts guess again where they are stuck |
//! | `index`, `session_ends` | lookup tables and zxid bounds that are computed once per history |

mod alternatives;
mod free_zxids;
mod guide;
mod index;
mod likely_zxid;
mod needed_changes;
mod omissions;
mod restarts;
mod session_ends;
mod sightings;

use super::apply::{ItemKind, Mismatch, Replay};
use super::candidates::{CandidateIndex, Placements};
use super::changes::{
    Aspect, child_list, create_counter, each_change, existence, node_state, session_end,
};
use super::{feedback, violated_property};
use crate::model::{Diff, PathId};
use crate::verdict::{Verdict, Violation};
use free_zxids::FreeZxids;
use guide::Guide;
use index::SearchIndex;
use needed_changes::{aspects, depends_on, diff_depends_on};
use restarts::Restarts;
use rustc_hash::FxHashMap;

/// The alternatives that stand for the unlisted zxids directly below them, each with the exclusive
/// lower bound of those zxids.
type Omitted = FxHashMap<(CandidateIndex, i64), i64>;

/// A mismatch and the alternatives that could explain it.
struct Decision {
    /// The untried pairs of a candidate and a zxid, with the most likely pair last.
    rest: Vec<(CandidateIndex, i64)>,
    omitted: Omitted,
    /// The alternative that is being tried.
    current: Option<(CandidateIndex, i64)>,
    /// The sorted aspects of the state that `current` changes.
    changed: Vec<Aspect>,
    /// Why the alternatives tried so far failed.
    conflict: Conflict,
    /// The item with the mismatch.
    at: usize,
    /// The zxid of the mismatch.
    place: i64,
    /// The length of the chain of earlier decisions that caused this mismatch.
    depth: u32,
    /// Whether some alternatives were pruned, in which case failure here proves nothing.
    pruned: bool,
}

/// The causes of a failure. An earlier decision is worth revisiting only if it changed one of these
/// aspects or assigned one of these candidates.
#[derive(Clone)]
struct Conflict {
    /// The lowest and the highest zxid of the mismatches.
    first: i64,
    last: i64,
    /// The sorted aspects of the state that the mismatches depend on.
    relevant: Vec<Aspect>,
    /// The assigned candidates that block a zxid which another candidate needs, sorted. A candidate
    /// blocks a zxid either by occupying it, or because the requests of a session must take effect
    /// in the order sent.
    holders: Vec<CandidateIndex>,
    /// The candidates for which the mismatches needed a zxid, sorted.
    rivals: Vec<CandidateIndex>,
    /// Whether a zxid that was not tried could have avoided the failure.
    has_omission: bool,
}

impl Conflict {
    fn join(&mut self, other: Conflict) {
        self.first = self.first.min(other.first);
        self.last = self.last.max(other.last);
        self.relevant.extend(other.relevant);
        self.holders.extend(other.holders);
        self.rivals.extend(other.rivals);
        self.has_omission |= other.has_omission;
        self.sort();
    }

    fn sort(&mut self) {
        self.relevant.sort_unstable();
        self.relevant.dedup();
        self.holders.sort_unstable();
        self.holders.dedup();
        self.rivals.sort_unstable();
        self.rivals.dedup();
    }
}

impl Decision {
    /// True if another choice here could resolve the conflict.
    fn is_relevant_to(&self, conflict: &Conflict) -> bool {
        self.current.is_some_and(|(number, _)| {
            conflict.holders.binary_search(&number).is_ok()
                || intersects(&self.changed, &conflict.relevant)
        })
    }
}

/// The limits of an [`Attempt`].
#[derive(Clone, Copy)]
enum Level {
    /// A guided attempt, with this many restarts without progress for each 100 candidates.
    Guided(u32),
    /// An attempt that can try every order, with the maximum [`Decision::depth`] and the maximum
    /// number of zxids to try.
    Complete(u32, u64),
}

/// The successive attempts of the search. Small limits come first, because a search that begins with a
/// wrong zxid seldom recovers.
const LEVELS: [Level; 16] = [
    Level::Guided(10),
    Level::Complete(0, 1_000),
    Level::Complete(1, 1_000),
    Level::Complete(2, 1_000),
    Level::Complete(5, 1_000),
    Level::Guided(200),
    Level::Complete(0, 10_000),
    Level::Complete(1, 10_000),
    Level::Complete(2, 10_000),
    Level::Complete(5, 10_000),
    Level::Complete(0, 100_000),
    Level::Complete(1, 100_000),
    Level::Complete(2, 100_000),
    Level::Complete(5, 100_000),
    Level::Complete(5, u64::MAX),
    Level::Complete(u32::MAX, u64::MAX),
];

/// The maximum [`Decision::depth`] of a guided attempt.
const GUIDED_DEPTH_MAX: u32 = 4;

/// The maximum number of zxids that a guided attempt tries.
const GUIDED_TRIES_MAX: u64 = 100_000;

/// The result of an [`Attempt`] that reached its limits without a verdict.
const INCONCLUSIVE: Verdict = Verdict::Unknown(String::new());

/// The cost of trying a zxid, in replayed items.
const TRY_STEPS: u64 = 50;

/// One run of the search from the start of the history, with one entry of [`LEVELS`] as its limits.
#[derive(Default)]
struct Attempt {
    /// The decisions, in the order made.
    decisions: Vec<Decision>,
    is_guided: bool,
    restarts_max: u32,
    /// Limit for [`Decision::depth`].
    depth_max: u32,
    tries_max: u64,
    /// The lowest zxid to which trials have rewound the tree at the current mismatch.
    rewound_to: i64,
    /// Items replayed.
    steps: u64,
    tries: u64,
    /// Whether alternatives were pruned on the way here, in which case failure is not a violation.
    pruned: bool,
    /// [`Conflict::has_omission`] of the last decision that failed.
    has_omission: bool,
    /// The latest item in the replay that had a mismatch without alternatives, and its violation.
    furthest: Option<(usize, Box<Violation>)>,
    /// The latest item whose alternatives have all failed, and the zxids assigned at that time.
    exhausted: Option<(usize, Placements)>,
}

struct Search<'r, 'c, 'h> {
    replay: &'r mut Replay<'c, 'h>,
    free_zxids: FreeZxids,
    /// Built at the first mismatch.
    index: Option<SearchIndex>,
    guide: Option<Guide<'h>>,
    restarts: Restarts,
    /// Whether decisions also try the zxids that they have omitted, where these could matter.
    is_exhaustive: bool,
    /// The search stops after this many steps.
    steps_max: u64,
    attempt: Attempt,
    /// Total steps, including those of abandoned attempts. Each zxid tried counts as [`TRY_STEPS`].
    steps: u64,
}

/// Replays the whole history, and assigns zxids to the candidates that the responses need. Adds to
/// `steps` how many items were replayed and, weighted by their cost, how many zxids were tried.
///
/// # Errors
/// The verdict, if it is not valid.
pub fn find_order(
    replay: &mut Replay<'_, '_>,
    steps_max: u64,
    steps: &mut u64,
) -> Result<(), Verdict> {
    let mut search = Search {
        free_zxids: FreeZxids::of(replay),
        replay,
        index: None,
        guide: None,
        restarts: Restarts::default(),
        is_exhaustive: false,
        steps_max,
        attempt: Attempt::default(),
        steps: 0,
    };
    let outcome = search.run();
    *steps += search.steps;
    outcome
}

impl Search<'_, '_, '_> {
    /// Searches a sample of the zxids, which finds most orders sooner, and then the omitted ones.
    fn run(&mut self) -> Result<(), Verdict> {
        let mismatch = match self.run_levels() {
            // To report this mismatch would accuse a server that an omitted zxid explains.
            Err(Verdict::Invalid(mismatch)) if self.attempt.has_omission => mismatch,
            outcome => return outcome,
        };
        self.is_exhaustive = true;
        self.replay.reset();
        self.run_levels().map_err(|verdict| match verdict {
            Verdict::Invalid(_) => verdict,
            _ => feedback::undecided(&mismatch),
        })
    }

    /// Runs the search repeatedly, with the increasing limits of [`LEVELS`].
    fn run_levels(&mut self) -> Result<(), Verdict> {
        let candidates = self.replay.candidates.list.len() as u32;
        for level in LEVELS {
            let (depth_max, tries_max, restarts_max) = match level {
                Level::Guided(_) if self.is_exhaustive => continue,
                Level::Guided(restarts) => (
                    GUIDED_DEPTH_MAX,
                    GUIDED_TRIES_MAX,
                    restarts.saturating_mul(candidates) / 100,
                ),
                Level::Complete(depth_max, tries_max) => (depth_max, tries_max, 0),
            };
            self.attempt = Attempt {
                is_guided: matches!(level, Level::Guided(_)),
                restarts_max,
                depth_max,
                tries_max: tries_max.min(self.replay.options.tries_max),
                ..Attempt::default()
            };
            match self.replay_all() {
                // The budget ran out before all alternatives were tried; more depth would not help.
                Err(Verdict::Unknown(_))
                    if tries_max == u64::MAX && !self.attempt.decisions.is_empty() =>
                {
                    break;
                }
                Err(Verdict::Unknown(_)) => {
                    if self.attempt.is_guided {
                        for decision in &self.attempt.decisions {
                            self.restarts.save(decision);
                        }
                    }
                    self.replay.reset();
                }
                outcome => return outcome,
            }
        }
        Err(self.unknown_verdict())
    }

    fn replay_all(&mut self) -> Result<(), Verdict> {
        let mut at = 0;
        while at < self.replay.items.len() {
            self.attempt.steps += 1;
            self.steps += 1;
            match self.replay.step(at) {
                Ok(()) => at += 1,
                Err((place, why)) => at = self.repair(at, place, why)?,
            }
        }
        Ok(())
    }

    /// Handles a mismatch at zxid `place`: assigns a zxid to a candidate, or revises an earlier
    /// decision. Returns the item to continue from.
    fn repair(&mut self, at: usize, place: i64, why: Mismatch) -> Result<usize, Verdict> {
        let (_, item) = self.replay.items[at];
        if self.attempt.is_guided {
            self.restarts.note_mismatch(at);
        }
        if self.replay.uncertain && self.index.is_none() {
            self.index = Some(SearchIndex::of(self.replay));
            self.guide = Some(self.build_guide());
        }
        if let (ItemKind::Transaction(_), Mismatch::Differs(Diff::Outcome { expected: None, .. })) =
            (item, &why)
        {
            // Undo the write itself before looking for alternatives.
            self.replay.tree.rewind(place);
        }
        let mut conflict = self.conflict(place, item, &why);
        // If the previous decision caused this mismatch, the new decision is one level deeper.
        let depth = self.attempt.decisions.last().map_or(0, |last| {
            let deeper = matches!(why, Mismatch::Misplaced(..)) || at < last.at;
            if self.attempt.is_guided && (at, place) == (last.at, last.place) {
                last.depth
            } else if deeper {
                last.depth + 1
            } else if at == last.at {
                last.depth
            } else {
                0
            }
        });
        self.attempt.pruned = false;
        self.attempt.rewound_to = place;
        let mut rest = Vec::new();
        let mut omitted = Omitted::default();
        if depth <= self.attempt.depth_max {
            rest = self.alternatives(place, item, &why, &mut conflict, &mut omitted);
        } else {
            self.attempt.pruned = true;
        }
        if rest.is_empty()
            && !(self.attempt.is_guided && self.attempt.pruned)
            && self
                .attempt
                .furthest
                .as_ref()
                .is_none_or(|(known, _)| *known < at)
        {
            let violation = violated_property::of_mismatch(self.replay, place, item, &why);
            self.attempt.furthest = Some((at, violation));
        }
        conflict.sort();
        self.attempt.decisions.push(Decision {
            rest,
            omitted,
            current: None,
            changed: Vec::new(),
            conflict,
            at,
            place,
            depth,
            pruned: self.attempt.pruned,
        });
        self.advance(self.attempt.rewound_to)
    }

    /// Tries the next alternative of the most recent decision that has any left. The replay
    /// continues at the zxid `back_to` or earlier.
    fn advance(&mut self, mut back_to: i64) -> Result<usize, Verdict> {
        while let Some(last) = self.attempt.decisions.last_mut() {
            if self.attempt.is_guided {
                self.restarts.forget(last);
            }
            let undone = last.current.take();
            last.current = last.rest.pop();
            let next = last.current;
            back_to = back_to.min(self.remove_placed(undone));
            if let Some((number, place)) = next {
                back_to = back_to.min(place);
                self.place(number, place);
                self.attempt.tries += 1;
                self.steps += TRY_STEPS;
                if self.attempt.tries > self.attempt.tries_max
                    || self.attempt.steps > self.steps_max
                {
                    return Err(INCONCLUSIVE);
                }
                return Ok(self.replay.go_back(back_to));
            }
            self.backtrack(&mut back_to);
            let is_stuck = if self.attempt.decisions.is_empty() {
                self.attempt.pruned
            } else {
                self.restarts.is_due()
            };
            if self.attempt.is_guided && is_stuck {
                let lowest = self.restart().ok_or(INCONCLUSIVE)?;
                return Ok(self.replay.go_back(back_to.min(lowest)));
            }
        }
        match (self.attempt.pruned, self.attempt.furthest.take()) {
            (false, Some((at, violation))) => Err(Verdict::Invalid(
                self.violation_of_exhausted(at).unwrap_or(violation),
            )),
            (_, furthest) => {
                self.attempt.furthest = furthest;
                Err(INCONCLUSIVE)
            }
        }
    }

    /// Builds the unknown verdict after the last attempt, stating what is indeterminate and where
    /// the search got stuck.
    fn unknown_verdict(&mut self) -> Verdict {
        let unacked = self
            .replay
            .candidates
            .list
            .iter()
            .filter(|candidate| candidate.request.is_some())
            .count();
        let what = match unacked {
            0 => "sessions may have ended at several points".to_string(),
            1 => "1 write has an unknown outcome".to_string(),
            unacked => format!("{unacked} writes have unknown outcomes"),
        };
        let exhausted = self.violation_of_exhausted(0);
        let furthest = self.attempt.furthest.take().map(|(_, violation)| violation);
        let stuck = exhausted.or(furthest).map_or(String::new(), |violation| {
            let record = violation.records.last().map_or(0, |(index, _)| index + 1);
            format!(" at record {record} ({})", violation.reason)
        });
        Verdict::Unknown(format!("{what}, and the search reached its limit{stuck}"))
    }

    /// Drops the last decision, which has no alternatives left. Also drops the preceding decisions
    /// that are unrelated to the conflict.
    fn backtrack(&mut self, back_to: &mut i64) {
        let Some(failed) = self.attempt.decisions.pop() else {
            return;
        };
        self.attempt.pruned = failed.pruned;
        self.attempt.has_omission = failed.conflict.has_omission;
        if self.attempt.is_guided {
            self.restarts.note_failure(&failed.conflict);
        }
        let further = |known: &(usize, Placements)| known.0 < failed.at;
        if self.attempt.exhausted.as_ref().is_none_or(further) {
            self.attempt.exhausted = Some((failed.at, self.replay.assigned.clone()));
        }
        self.jump_back(failed.conflict, back_to);
    }

    /// Undoes decisions, most recent first, until it reaches one that could resolve the conflict.
    fn jump_back(&mut self, mut conflict: Conflict, back_to: &mut i64) {
        while let Some(mut last) = self.attempt.decisions.pop() {
            if last.is_relevant_to(&conflict) {
                if !self.is_confirmed(&last, &conflict) {
                    last.pruned |= self.attempt.pruned;
                    self.revisit_omitted(&mut last, &mut conflict);
                    last.conflict.join(conflict);
                    return self.attempt.decisions.push(last);
                }
                self.attempt.pruned = true;
            }
            if self.attempt.is_guided {
                self.restarts.save(&last);
            }
            *back_to = (*back_to).min(self.remove_placed(last.current));
        }
    }

    /// Returns the violation at the latest item whose alternatives all failed, if that item comes
    /// after item `at`. That violation is the one to report, because the earlier failures resulted
    /// only from trying wrong alternatives.
    fn violation_of_exhausted(&mut self, at: usize) -> Option<Box<Violation>> {
        let (_, placed) = self
            .attempt
            .exhausted
            .take()
            .filter(|(item, _)| *item > at)?;
        self.replay.reset();
        violated_property::replay_with(self.replay, &placed).err()
    }

    /// Assigns a zxid to a candidate, for the last decision.
    fn place(&mut self, number: CandidateIndex, place: i64) {
        self.replay.assign(number, place);
        let mut changed = Vec::new();
        self.changed(number, &mut changed);
        changed.sort_unstable();
        changed.dedup();
        if let Some(last) = self.attempt.decisions.last_mut() {
            last.changed = changed;
        }
    }

    /// Unassigns a candidate and returns the zxid that it had.
    fn remove_placed(&mut self, placed: Option<(CandidateIndex, i64)>) -> i64 {
        let Some((number, place)) = placed else {
            return i64::MAX;
        };
        self.replay.assigned.remove(&place);
        self.replay.candidates.list[number as usize].assigned = None;
        place
    }

    /// Returns what a mismatch depends on. A decision that affects none of this cannot resolve the
    /// mismatch.
    fn conflict(&mut self, place: i64, item: ItemKind, why: &Mismatch) -> Conflict {
        let mut relevant = Vec::new();
        let mut holders = Vec::new();
        let prepared = self.replay.prepared;
        let op = |request: u32| prepared.request(request).op;
        let paths = &mut self.replay.tree.paths;
        match (why, item) {
            (Mismatch::Misplaced(number, _), _) => {
                // The mismatch is in the assigned candidate, not in the item that follows it.
                holders.push(*number);
                let candidate = &self.replay.candidates.list[*number as usize];
                match candidate.removed {
                    Some(path) => relevant.extend(removal_touches(path, paths.parent(path))),
                    None => relevant.push(session_end(candidate.session)),
                }
                if let Some(request) = candidate.request {
                    depends_on(op(request), paths, &mut relevant);
                }
            }
            (Mismatch::AfterEnd, ItemKind::Transaction(request)) => {
                relevant.push(session_end(prepared.request(request).session));
            }
            // No state of the tree gives such a response.
            (Mismatch::Differs(Diff::Kind | Diff::MultiForm), _) => {}
            (Mismatch::Differs(diff), ItemKind::Transaction(request)) => {
                depends_on(op(request), paths, &mut relevant);
                diff_depends_on(diff, paths, &mut relevant);
            }
            (Mismatch::Differs(diff), ItemKind::Read(request)) => {
                relevant.push(node_state(prepared.request(request).path));
                diff_depends_on(diff, paths, &mut relevant);
            }
            (
                Mismatch::Differs(_) | Mismatch::OtherChange(_),
                ItemKind::Unattributed(unattributed),
            ) => {
                let (zxid, seen) = &self.replay.unattributed[unattributed as usize];
                for observation in seen {
                    let parent = paths.parent(observation.path);
                    relevant.extend([node_state(observation.path), child_list(observation.path)]);
                    relevant.extend([create_counter(observation.path), create_counter(parent)]);
                }
                if let Some(&number) = self.replay.assigned.get(zxid) {
                    holders.push(number);
                    self.touched(number, &mut relevant);
                }
            }
            // `alternatives` adds the candidates that could have made this change but are assigned
            // to other zxids.
            (Mismatch::NothingPlaced, _) => {}
            (&Mismatch::Unmet(index), _) => {
                let required = &self.replay.objections[index as usize].required;
                holders.extend(self.replay.influences(required).harmful);
            }
            (Mismatch::AfterEnd | Mismatch::OtherChange(_) | Mismatch::Differs(_), _) => {
                unreachable!("this kind of item cannot have this mismatch")
            }
        }
        Conflict {
            first: place,
            last: place,
            relevant,
            holders,
            rivals: Vec::new(),
            has_omission: false,
        }
    }

    /// Adds to `changed` the aspects that a candidate changes.
    fn changed(&mut self, number: CandidateIndex, changed: &mut Vec<Aspect>) {
        match self.replay.candidate_op(number) {
            Some(op) => each_change(op, &mut self.replay.tree.paths, &mut |change| {
                changed.extend(change.aspects());
            }),
            None => self.touched(number, changed),
        }
    }

    /// Adds to `touched` the aspects that a candidate changes or depends on.
    fn touched(&mut self, number: CandidateIndex, touched: &mut Vec<Aspect>) {
        let op = self.replay.candidate_op(number);
        let candidate = &self.replay.candidates.list[number as usize];
        let tree = &mut self.replay.tree;
        match (op, candidate.removed) {
            (Some(op), _) => aspects(op, &mut tree.paths, touched),
            (None, Some(path)) => touched.extend(removal_touches(path, tree.paths.parent(path))),
            (None, None) => {
                touched.push(session_end(candidate.session));
                for path in tree.ephemerals_ever(candidate.session) {
                    touched.extend([node_state(path), existence(path)]);
                    touched.push(child_list(tree.paths.parent(path)));
                }
            }
        }
    }
}

/// Returns the aspects that the removal of a container or TTL node changes or depends on.
fn removal_touches(path: PathId, parent: PathId) -> [Aspect; 6] {
    [
        node_state(path),
        existence(path),
        child_list(path),
        create_counter(path),
        child_list(parent),
        node_state(parent),
    ]
}

fn intersects(left: &[Aspect], right: &[Aspect]) -> bool {
    left.iter().any(|path| right.binary_search(path).is_ok())
}
