//! Checks a ZooKeeper history: is there one order of all writes, and a prefix of it for every read,
//! that explains every response?
//!
//! The cheap checks come first:
//!
//! | modules | what they do |
//! |---|---|
//! | `prepared_history` | pairs requests with replies; numbers requests, sessions and paths |
//! | `times`, `expiry` | compare zxids and times alone: P1 P3 P4 P5 P7 P8 P14 P19 |
//! | `rejections` | validates errors without a tree: P1 P2 P20 |
//! | `identities` | the responses to whoAmI: P20 |
//! | `apply` | applies the writes to a tree in the order of zxids and compares every response: P1 P2 P6 P7 P9 P13–P18 P20 |
//! | `candidates`, `observations` | *candidates* are writes without a response and session ends, which may have taken effect; *observations* are what clients saw of them |
//! | `server_log` | takes the candidates' zxids from the servers' transaction logs |
//! | `search` | without logs, searches for zxids at which the candidates explain the responses |
//! | `changes`, `causes` | what a write changes; which candidates could have caused a change |
//! | `known_bugs` | responses that only a known bug of Apache ZooKeeper explains |
//! | `watches` | notifications: P10 P11 P12 P20 |
//! | `requirements` | what notifications require of the order |
//! | `feedback` | repeats the search until its order explains the notifications too |
//! | `violated_property` | names the property that a mismatch violates |
//! | `end_state` | the tree after a part of a history, for explanations |

mod apply;
mod candidates;
mod causes;
pub(crate) mod changes;
mod end_state;
mod expiry;
mod feedback;
mod identities;
mod known_bugs;
pub(crate) mod observations;
mod options;
pub(crate) mod prepared_history;
mod rejections;
mod requirements;
mod search;
mod server_log;
mod times;
mod violated_property;
mod watches;

use crate::certificate::Step;
use crate::certify::certify;
use crate::evaluations::Evaluations;
use crate::history::{History, World};
use crate::partial_history;
use crate::verdict::{KnownBug, Property, Summary, Verdict, Violation};
use apply::Replay;
pub(crate) use end_state::{EndState, end_state_of};
pub use feedback::POSSIBLE_VIOLATION;
pub use options::Options;
use prepared_history::{PreparedHistory, Role};
use server_log::LogReading;
use times::Times;
use watches::{Unexplained, Watched};

/// If the servers' log already yields a verdict, the search's step budget is divided by this
/// number. The search still runs because a violation that it finds is explained by what clients
/// saw, which is easier to follow.
const BUDGET_DIVISOR: u64 = 16;

/// Checks a history. The check has no side effects, and the same history and options always give
/// the same verdict.
pub fn check(history: &History, options: &Options) -> Verdict {
    check_with_certificate(history, options, &mut 0).0
}

/// Like [`check`], but if a closed history is valid, also verifies that verdict independently with
/// [`crate::certify`].
pub fn check_verified(history: &History, options: &Options) -> Verdict {
    let (verdict, certificate) = check_with_certificate(history, options, &mut 0);
    match certificate.map(|certificate| certify(history, &certificate)) {
        None | Some(Ok(())) => verdict,
        Some(Err(rejection)) => Verdict::Unknown(format!(
            "bug in the checker: it found the history valid, but the verifier rejected its certificate: {rejection}"
        )),
    }
}

/// Like [`check`], but also returns the certificate if the history is closed and valid. Adds to
/// `steps` the number of requests replayed and, weighted by their cost, the number of zxids tried.
pub fn check_with_certificate(
    history: &History,
    options: &Options,
    steps: &mut u64,
) -> (Verdict, Option<Vec<Step>>) {
    let checked = if options.is_partial(history) {
        check_partial(history).map(|summary| (summary, None))
    } else {
        check_closed_world(history, options, steps)
            .map(|(summary, certificate)| (summary, Some(certificate)))
    };
    match checked {
        Ok((summary, _)) if options.strict && !summary.known_bugs.is_empty() => {
            (first_known_bug(summary), None)
        }
        Ok((summary, certificate)) => (Verdict::Valid(summary), certificate),
        // The search was inconclusive, but a history that is invalid as an open history is also
        // invalid as a closed one.
        Err(Verdict::Unknown(reason)) => match check_partial(history) {
            Err(wrong @ Verdict::Invalid(_)) => (wrong, None),
            Ok(summary) if options.strict && !summary.known_bugs.is_empty() => {
                (first_known_bug(summary), None)
            }
            Ok(_) | Err(_) => (Verdict::Unknown(reason), None),
        },
        Err(verdict) => (verdict, None),
    }
}

fn first_known_bug(mut summary: Summary) -> Verdict {
    Verdict::Invalid(Box::new(summary.known_bugs.swap_remove(0).first))
}

/// Reason for an unknown verdict on a history with containers or TTL nodes.
const UNOBSERVED_DELETION: &str = "servers remove containers and TTL nodes without a client request, which may explain the history";

/// Reason for an unknown verdict on a history in which a session closed in batches.
const UNEXPLAINED_BATCHES: &str = "a session closed in batches, which only the servers' log can order, but the log is incomplete or ambiguous";

/// Reason for an unknown verdict on a history without zxids, such as one that was recorded through
/// the API of a client library.
const NO_ZXIDS: &str = "no response has a zxid, so the order of writes is unknown; record the reply headers, as `zkcli record` and `zkcli proxy` do";

/// The checks that compare zxids, times and identities alone.
fn check_without_tree(
    prepared: &PreparedHistory<'_>,
    evaluations: &mut Evaluations,
) -> Result<(Times, Vec<KnownBug>), Verdict> {
    let has_zxids = prepared.requests.iter().any(|request| request.zxid > 0);
    if !has_zxids && prepared.with_role(Role::Transaction).next().is_some() {
        return Err(Verdict::Unknown(NO_ZXIDS.into()));
    }
    let times = Times::of(prepared);
    let bugs = times::check(prepared, &times, evaluations).map_err(Verdict::Invalid)?;
    expiry::check(prepared, evaluations).map_err(Verdict::Invalid)?;
    identities::check(prepared, evaluations).map_err(Verdict::Invalid)?;
    Ok((times, bugs))
}

/// Finds a total order of all writes. If there is none, the error is the verdict.
fn check_closed_world(
    history: &History,
    options: &Options,
    steps: &mut u64,
) -> Result<(Summary, Vec<Step>), Verdict> {
    let mut prepared = prepared_history::prepare(history)?;
    let mut evaluations = Box::<Evaluations>::default();
    let (times, mut known_bugs) = check_without_tree(&prepared, &mut evaluations)?;
    let rejected = rejections::check(&prepared, &mut evaluations).map_err(Verdict::Invalid);
    let summary = summary_of(&prepared);
    let mut replay = Replay::new(&mut prepared, &times, options);
    watches::watch_paths(&mut replay);
    replay
        .check_unique(&mut evaluations)
        .map_err(Verdict::Invalid)?;
    check_seen(&replay).map_err(Verdict::Invalid)?;
    let found = find_order(&mut replay, history, steps);
    // A mismatch may result from a server-side deletion that the checker does not know about. That
    // is possible if the log is incomplete, or if there is no log and no client learned the name of
    // the deleted node.
    let is_explained = !history.has_complete_log()
        && if history.txns.is_empty() {
            replay.prepared.has_unnamed_removable_nodes()
        } else {
            replay.prepared.has_removable_nodes()
        };
    if !matches!(found, Err(Verdict::Invalid(_))) || is_explained {
        // A server that has lost writes may return unjustified errors later. The lost writes are
        // the more informative violation, so they take precedence.
        rejected?;
    }
    let advice = if history.has_complete_log() {
        ""
    } else {
        "; pass the data directories of all servers with `--log`"
    };
    let unknown = |reason: &str| Verdict::Unknown(format!("{reason}{advice}"));
    match found {
        Ok(watched) => {
            known_bugs::collect(&replay, &mut known_bugs);
            replay.count_comparisons(&mut evaluations);
            evaluations.add(&watched.evaluations);
            let summary = Summary {
                resolved: replay.assigned.len(),
                notifications: watched.notifications,
                evaluations,
                known_bugs,
                ..summary
            };
            Ok((summary, replay.order()))
        }
        Err(Verdict::Invalid(_)) if is_explained => Err(unknown(UNOBSERVED_DELETION)),
        Err(Verdict::Unknown(reason)) => Err(unknown(&reason)),
        Err(verdict) => Err(verdict),
    }
}

/// Replays the history in the order of the servers' log. If there is no log, or the log does not
/// explain the history, searches for an order instead. Then checks the notifications.
fn find_order(
    replay: &mut Replay<'_, '_>,
    history: &History,
    steps: &mut u64,
) -> Result<Watched, Verdict> {
    let mut steps_max = replay.options.steps_max(replay.items.len());
    let mut contradicted = None;
    if replay.uncertain
        && let Some(log) = server_log::read_log(replay.prepared, &replay.candidates)
    {
        match order_from_log(replay, log, steps_max / BUDGET_DIVISOR, steps) {
            Ok(watched) => return Ok(watched),
            Err(found) if history.has_complete_log() => contradicted = found,
            Err(_) => {}
        }
    }
    // The search ends every session atomically, so it would blame the batches.
    if history.has_batched_close() {
        return Err(match contradicted {
            Some(Contradiction::Response(violation) | Contradiction::Notification(violation)) => {
                Verdict::Invalid(server_log::decided_by_log(violation))
            }
            None => Verdict::Unknown(UNEXPLAINED_BATCHES.into()),
        });
    }
    if contradicted.is_some() {
        steps_max /= BUDGET_DIVISOR;
    }
    match (feedback::search(replay, steps_max, steps), contradicted) {
        // Without the second pattern, an order that is known not to be the real one would excuse a
        // bug in watches.
        (Err(Verdict::Unknown(_)), Some(Contradiction::Response(violation)))
        | (Err(Verdict::Unknown(_)) | Ok(_), Some(Contradiction::Notification(violation))) => {
            Err(Verdict::Invalid(server_log::decided_by_log(violation)))
        }
        (found, _) => found,
    }
}

/// What the order of the servers' log does not explain.
enum Contradiction {
    Response(Box<Violation>),
    /// The log explains every response, which confirms it.
    Notification(Box<Violation>),
}

/// Replays the history in the order of the servers' log. `Err(Some)` is a violation that holds
/// regardless of how the log is matched to the requests, and `Err(None)` is inconclusive. After an
/// error, the replay is back in its previous state.
fn order_from_log(
    replay: &mut Replay<'_, '_>,
    log: LogReading,
    steps_max: u64,
    steps: &mut u64,
) -> Result<Watched, Option<Contradiction>> {
    let placed = log.placed.map_err(Contradiction::Response)?;
    let checked = violated_property::replay_with(replay, &placed)
        .map_err(Contradiction::Response)
        .and_then(|()| {
            watches::check(replay)
                .map_err(Unexplained::into_violation)
                .map_err(Contradiction::Notification)
        });
    let contradiction = match checked {
        Ok(watched) => match feedback::find_rejected_bug(replay) {
            // A write that is missing from the log may explain the response without the bug.
            Some(bug) if !replay.prepared.history.has_complete_log() => {
                Contradiction::Response(bug)
            }
            Some(_) | None => return Ok(watched),
        },
        Err(contradiction) => contradiction,
    };
    replay.reset();
    if log.ambiguous.is_empty() {
        return Err(Some(contradiction));
    }
    let candidates = replay.candidates.list.clone();
    replay.fix_logged(&placed, &log.ambiguous);
    feedback::search(replay, steps_max, steps).map_err(|_| {
        replay.candidates.list = candidates;
        replay.reset();
        // The search tries only zxids that clients' observations suggest, so its failure here
        // proves nothing.
        None
    })
}

/// Like [`check_closed_world`], for histories in which unrecorded clients also wrote, so that there
/// is no complete order.
fn check_partial(history: &History) -> Result<Summary, Verdict> {
    let prepared = prepared_history::prepare(history)?;
    let mut evaluations = Box::<Evaluations>::default();
    let (_, known_bugs) = check_without_tree(&prepared, &mut evaluations)?;
    partial_history::check(&prepared).map_err(Verdict::Invalid)?;
    rejections::check(&prepared, &mut evaluations).map_err(Verdict::Invalid)?;
    let watched = watches::check_partial(&prepared).map_err(Verdict::Invalid)?;
    evaluations.add(&watched.evaluations);
    Ok(Summary {
        notifications: watched.notifications,
        evaluations,
        known_bugs,
        world: World::Open,
        ..summary_of(&prepared)
    })
}

/// Checks P19 for changes that clients saw: their zxids must not have the counter 0.
fn check_seen(replay: &Replay<'_, '_>) -> Result<(), Box<Violation>> {
    let start_of_epoch = |zxid: i64| zxid & 0xffff_ffff == 0;
    let unattributed = replay
        .unattributed
        .iter()
        .find(|(zxid, _)| start_of_epoch(*zxid));
    let Some((zxid, observation)) = unattributed else {
        return Ok(());
    };
    let seen: Vec<u32> = observation.iter().map(|seen| seen.record).take(1).collect();
    let reason = format!(
        "a client saw a change at {zxid:#x}, but the start of an epoch is not a transaction"
    );
    let property = Property::ZxidSanity;
    Err(replay.prepared.violation(property, &seen, reason))
}

fn summary_of(prepared: &PreparedHistory<'_>) -> Summary {
    let count = |role| prepared.with_role(role).count();
    Summary {
        requests: prepared.requests.len(),
        transactions: count(Role::Transaction),
        reads: count(Role::Read),
        indeterminate: count(Role::Indeterminate),
        sessions: prepared.sessions.len(),
        ..Summary::default()
    }
}
