//! Finds a sum outside the bounds that the additions allow, if no amount is negative.
//!
//! Indeterminate additions of different amounts have too many combinations for the search to rule out.
//! The bounds take one pass. A history within them may still be invalid.

use super::{View, events_of, view_all};
use crate::{Model, OperationOf, Violation};

#[derive(Clone, Copy)]
struct Addition {
    amount: i64,
    observed: Option<i64>,
}

/// A sum that the counter has certainly reached.
#[derive(Clone, Copy)]
struct Floor {
    sum: i64,
    /// The operation that has observed a part of the sum. The rest was invoked after its return.
    observer: Option<u32>,
}

/// Returns the first violation of a bound in `history`, which concerns only the object `key`.
pub(crate) fn find_violation<M: Model>(
    model: &M,
    key: &M::Key,
    history: &[&OperationOf<M>],
) -> Option<Violation> {
    let addition = |view| match view {
        View::Sum {
            added: amount @ 0..,
            observed,
        } => Some(Addition { amount, observed }),
        _ => None,
    };
    let start = model.start(key);
    let start = addition(model.view_state(&start)?)?.observed?;
    let additions: Vec<Addition> = view_all(model, history)?
        .into_iter()
        .map(addition)
        .collect::<Option<_>>()?;
    // A sum that wraps around has no bounds.
    additions
        .iter()
        .try_fold(start, |sum, one| sum.checked_add(one.amount))?;

    let mut ceiling = start;
    let mut floor = Floor {
        sum: start,
        observer: None,
    };
    let mut floors_at_call = vec![floor; history.len()];
    for (_, returns, index) in events_of::<M>(history) {
        let Addition { amount, observed } = additions[index];
        if !returns {
            ceiling += amount;
            floors_at_call[index] = floor;
            continue;
        }
        let earlier = floors_at_call[index];
        // An addition that overlaps the observer may be a part of the observed sum already.
        if earlier.observer == floor.observer {
            floor.sum = floor.sum.saturating_add(amount);
        }
        let Some(sum) = observed else {
            continue;
        };
        if sum > ceiling {
            let reason = "the sum exceeds all additions that had been invoked";
            return Some(Violation::new(&[index as u32], reason));
        }
        if sum < earlier.sum.saturating_add(amount) {
            let operations = Vec::from_iter([index as u32].into_iter().chain(earlier.observer));
            let reason = "the sum lacks additions that had been acknowledged or observed";
            return Some(Violation::new(&operations, reason));
        }
        if sum > floor.sum {
            floor = Floor {
                sum,
                observer: Some(index as u32),
            };
        }
    }
    None
}
