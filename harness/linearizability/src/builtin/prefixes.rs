//! Finds a read of a string that begins with no put which can have been the last one.
//!
//! The search has to rule out every order of the appends in a long history, whereas this takes one pass.
//! A history that passes may still be invalid.

use super::{COMPARED_BYTES_MAX, View, compared, events_of, view_all};
use crate::{Model, OperationOf, Violation};
use rustc_hash::FxHashMap;

/// Returns the first such read in `history`, which concerns only the object `key`.
pub(crate) fn find_violation<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
) -> Option<Violation> {
    let start = model.start(key);
    let View::Text(start) = model.view_state(&start)? else {
        return None;
    };
    let views = view_all(model, history)?;
    // For each string that an invoked operation puts, the latest time at which it can take effect.
    let mut deadlines = FxHashMap::default();
    deadlines.insert(compared(start), i64::MIN);
    // The call and the position of the last put to be invoked, of those that have returned.
    let mut overwrite: Option<(i64, u32)> = None;
    let mut overwrites_at_call = vec![None; history.len()];
    for (_, returns, index) in events_of::<M>(history) {
        let operation = history[index];
        match (views[index], returns) {
            (View::Put(text), false) => {
                let deadline = deadlines.entry(compared(text)).or_insert(i64::MIN);
                *deadline = operation.ret.unwrap_or(i64::MAX).max(*deadline);
            }
            (View::Put(_), true) => overwrite = overwrite.max(Some((operation.call, index as u32))),
            (View::Text(_), false) => overwrites_at_call[index] = overwrite,
            (View::Text(text), true) => {
                let earlier = overwrites_at_call[index];
                let may_be_last =
                    |deadline: &i64| earlier.is_none_or(|(call, _)| call <= *deadline);
                let is_explained = (0..=text.len().min(COMPARED_BYTES_MAX))
                    .filter_map(|length| deadlines.get(&text.as_bytes()[..length]))
                    .any(may_be_last);
                if !is_explained {
                    let put = earlier.map(|(_, put)| put);
                    let operations = Vec::from_iter([index as u32].into_iter().chain(put));
                    let reason = "the string begins with no value that can have been put last";
                    return Some(Violation::new(&operations, reason));
                }
            }
            _ => {}
        }
    }
    None
}
