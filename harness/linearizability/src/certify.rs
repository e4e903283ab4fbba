//! Replays an order and checks that it explains a history.
//!
//! This module shares no code with the search, so a `Valid` verdict depends only on this file and
//! the model.
//!
//! Spec: Herlihy and Wing's definition, clause by clause.

use super::{Model, OperationOf};

/// Checks that `order` (indices into `history`) explains `history`, which concerns only the object
/// `key`.
///
/// # Errors
/// Returns the first operation that the order does not explain, and the reason.
pub(super) fn certify<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
    order: &[u32],
) -> Result<(), (u32, &'static str)> {
    let mut placed = vec![false; history.len()];
    let mut state = model.start(key);
    let mut latest_call = i64::MIN;
    for index in order {
        let operation = &history[*index as usize];
        if std::mem::replace(&mut placed[*index as usize], true) {
            return Err((*index, "occurs twice"));
        }
        latest_call = latest_call.max(operation.call);
        if operation.ret.is_some_and(|ret| ret < latest_call) {
            let reason = "returned before an operation ordered ahead of it was called";
            return Err((*index, reason));
        }
        if !model.apply(&mut state, &operation.op, operation.outcome.as_ref()) {
            return Err((*index, "has an outcome that the model does not allow"));
        }
    }
    for (index, (operation, placed)) in (0..).zip(history.iter().zip(placed)) {
        if operation.ret.is_some() && !placed {
            return Err((index, "completed but is missing"));
        }
    }
    Ok(())
}
