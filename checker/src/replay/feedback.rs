//! Repeats the search until its order explains the whole history.
//!
//! The search finds an order that explains the responses. Notifications and, in a strict check,
//! known bugs are checked against that order afterwards. A mismatch there is a violation only if no
//! other order avoids it, so the replay learns to reject it, and the search starts again.

use super::apply::Replay;
use super::watches::{self, Unexplained, Watched};
use super::{known_bugs, search};
use crate::verdict::{Verdict, Violation};

/// How the reason of an unknown verdict begins if the search has neither avoided nor confirmed a
/// mismatch. `ci/nightly/report.py` looks for these words.
pub const POSSIBLE_VIOLATION: &str = "possible violation of";

/// Replays the history in an order that explains its responses and notifications. The searches after
/// the first share one budget of `steps_max`.
///
/// # Errors
/// The verdict, if it is not valid.
pub fn search(
    replay: &mut Replay<'_, '_>,
    steps_max: u64,
    steps: &mut u64,
) -> Result<Watched, Verdict> {
    search::find_order(replay, steps_max, steps)?;
    let last_step = steps.saturating_add(steps_max);
    loop {
        let first_new = replay.objections.len();
        let mut mismatch = match watches::check(replay) {
            Ok(watched) => {
                let Some(bug) = find_rejected_bug(replay) else {
                    return Ok(watched);
                };
                replay.reject_known_bugs();
                bug
            }
            Err(Unexplained::Violation(violation)) => return Err(Verdict::Invalid(violation)),
            Err(Unexplained::Objections(objections)) => {
                replay.require(objections);
                replay.objections[first_new].violation.clone()
            }
        };
        let Some(steps_left) = last_step.checked_sub(*steps) else {
            return Err(undecided(&mismatch));
        };
        replay.reset();
        replay.furthest_unmet = None;
        let Err(verdict) = search::find_order(replay, steps_left, steps) else {
            continue;
        };
        // Of several new objections, cite the one at which the search got stuck.
        if let Some((_, index)) = replay.furthest_unmet
            && index as usize >= first_new
        {
            mismatch.clone_from(&replay.objections[index as usize].violation);
        }
        return Err(match verdict {
            Verdict::Invalid(_) => Verdict::Invalid(mismatch),
            _ => undecided(&mismatch),
        });
    }
}

/// Returns the first known bug that the order needs, if the check is strict and other orders exist.
pub fn find_rejected_bug(replay: &Replay<'_, '_>) -> Option<Box<Violation>> {
    let mut bugs = Vec::new();
    if replay.options.strict && replay.uncertain {
        known_bugs::collect(replay, &mut bugs);
    }
    Some(Box::new(bugs.into_iter().next()?.first))
}

/// Builds the verdict for a mismatch that the search has neither avoided nor confirmed.
pub fn undecided(mismatch: &Violation) -> Verdict {
    let record = mismatch.records.last().map_or(0, |(index, _)| index + 1);
    Verdict::Unknown(format!(
        "{POSSIBLE_VIOLATION} {} {} at record {record} ({}): the search reached its limit before it had tried every order",
        mismatch.property.code(),
        mismatch.property.name(),
        mismatch.reason
    ))
}
