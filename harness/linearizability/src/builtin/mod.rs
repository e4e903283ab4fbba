//! Shortcuts that rest on the structure of the built-in sets, strings and counters.
//!
//! | module | shortcut |
//! |---|---|
//! | `elements` | checks each element of a set separately |
//! | `prefixes` | finds a read of a string that has certainly been overwritten |
//! | `sums` | finds a sum outside the bounds that the additions allow |
//! | `unobserved` | omits the indeterminate operations whose effect no result shows |

pub(crate) mod elements;
pub(crate) mod prefixes;
pub(crate) mod sums;
pub(crate) mod unobserved;

use crate::models::{Symbol, Symbols};
use crate::{Model, OperationOf};
use std::collections::BTreeSet;

/// A written string counts as observed if this many of its first bytes are.
const COMPARED_BYTES_MAX: usize = 32;

/// What an operation does to a built-in object. A state is viewed as the read that would return it.
#[derive(Debug, Clone, Copy)]
pub enum View<'a> {
    /// Tests or changes whether a set has this element.
    Member(Symbol, Membership),
    /// Reads all elements of a set, which have these names.
    Members(&'a BTreeSet<Symbol>, &'a Symbols),
    /// Reads a whole string.
    Text(&'a str),
    /// Replaces a string.
    Put(&'a str),
    /// Extends a string.
    Append(&'a str),
    /// Adds to a counter, and may observe the new sum.
    Sum { added: i64, observed: Option<i64> },
    /// Neither changes nor observes the state.
    Nothing,
}

/// What an operation observes about one element of a set, and what it sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Membership {
    pub before: Option<bool>,
    pub after: Option<bool>,
}

impl View<'_> {
    /// Returns whether the operation can only extend a string or raise a sum.
    pub(crate) fn is_monotonic(self) -> bool {
        matches!(
            self,
            View::Text(_) | View::Append(_) | View::Sum { added: 0.., .. } | View::Nothing
        )
    }

    /// Returns whether the operation shows a string or a sum.
    pub(crate) fn is_observation(self) -> bool {
        matches!(
            self,
            View::Text(_)
                | View::Sum {
                    observed: Some(_),
                    ..
                }
        )
    }

    /// Returns whether monotonic operations can no longer make `observation` legal in this state.
    pub(crate) fn is_past(self, observation: View<'_>) -> bool {
        match (self, observation) {
            (View::Text(state), View::Text(text)) => !text.starts_with(state),
            (
                View::Sum {
                    observed: Some(state),
                    ..
                },
                View::Sum {
                    added,
                    observed: Some(sum),
                },
            ) => state.saturating_add(added) > sum,
            _ => false,
        }
    }
}

/// Returns the view of each operation, if all have one.
fn view_all<'a, M: Model>(model: &'a M, history: &[&'a OperationOf<M>]) -> Option<Vec<View<'a>>> {
    history
        .iter()
        .map(|operation| model.view(&operation.op, operation.outcome.as_ref()))
        .collect()
}

fn compared(text: &str) -> &[u8] {
    &text.as_bytes()[..text.len().min(COMPARED_BYTES_MAX)]
}

/// Returns the time of each call and return, whether it is a return, and the position of its operation.
/// Calls come first at equal times, because intervals are closed.
fn events_of<M: Model>(history: &[&OperationOf<M>]) -> Vec<(i64, bool, usize)> {
    let mut events = Vec::with_capacity(history.len() * 2);
    for (index, operation) in history.iter().enumerate() {
        events.push((operation.call, false, index));
        events.extend(operation.ret.map(|ret| (ret, true, index)));
    }
    events.sort_unstable();
    events
}
