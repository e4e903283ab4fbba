//! Computes the tree after a prefix of a history, so that a reduced history can start there.

use super::apply::Replay;
use super::prepared_history;
use super::search;
use super::times::Times;
use super::{Options, Verdict};
use crate::history::{History, StartNode};

pub struct EndState {
    /// Sorted by path.
    pub nodes: Vec<StartNode>,
    /// Records of the indeterminate writes that took effect.
    pub placed: Vec<u32>,
}

/// The tree after a whole history.
///
/// # Errors
/// The verdict, if there is no order that explains the history.
pub fn end_state_of(
    history: &History,
    options: &Options,
    steps: &mut u64,
) -> Result<EndState, Verdict> {
    if options.is_partial(history) {
        return Err(Verdict::Unknown(
            "unrecorded clients may also have written".into(),
        ));
    }
    let mut prepared = prepared_history::prepare(history)?;
    let times = Times::of(&prepared);
    let mut replay = Replay::new(&mut prepared, &times, options);
    let steps_max = options.steps_max(replay.items.len());
    search::find_order(&mut replay, steps_max, steps)?;
    let placed = replay
        .candidates
        .list
        .iter()
        .filter(|candidate| candidate.assigned.is_some())
        .filter_map(|candidate| candidate.request)
        .map(|request| replay.prepared.request(request).invoke)
        .collect();
    Ok(EndState {
        nodes: replay.tree.start_nodes(),
        placed,
    })
}
