//! Decides histories whose values are all distinct by sorting, without a search.
//!
//! | object | file | decided if | cost |
//! |---|---|---|---|
//! | register | `register` | no value is written twice, no compare-and-set | n log n |
//! | queue | `queue` | no element is enqueued twice | n log n |
//! | set | `set` | no element is added twice, no remove or contains | n log n, and the length of all reads |
//!
//! The resulting order is replayed by [`certify()`](super::certify::certify), like an order found
//! by the search. A violation is reported as a small set of conflicting operations.

mod queue;
mod register;
mod set;

use super::{Access, Model, OperationOf};

/// The result for the operations on one object.
pub(super) enum Decision {
    /// Linearizable, in this order.
    Linearization(Vec<u32>),
    /// Not linearizable. The fields are the conflicting operations and the reason. The first
    /// operation in the list is never indeterminate.
    Violation(Vec<u32>, &'static str),
    /// Sorting cannot decide this history.
    NotApplicable,
}

struct Timed {
    call: i64,
    ret: Option<i64>,
    access: Access,
}

pub(super) fn decide<M: Model>(model: &M, history: &[&OperationOf<M>]) -> Decision {
    let Some(history) = history
        .iter()
        .map(|one| {
            let access = model.access(&one.op, one.outcome.as_ref())?;
            let call = one.call;
            let ret = one.ret;
            (!matches!(access, Access::Other(_))).then_some(Timed { call, ret, access })
        })
        .collect::<Option<Vec<Timed>>>()
    else {
        return Decision::NotApplicable;
    };
    match history
        .iter()
        .map(|one| &one.access)
        .find(|access| **access != Access::Nothing)
    {
        Some(Access::Add(_) | Access::Elements(_)) => set::decide(&history),
        None | Some(Access::Read(_) | Access::Write(_)) => register::decide(&history),
        Some(_) => queue::decide(&history),
    }
}

/// Reports two conflicting operations, starting with the one that returned last.
fn contradiction(history: &[Timed], pair: [u32; 2], reason: &'static str) -> Decision {
    let mut pair = pair.to_vec();
    pair.sort_by_key(|index| std::cmp::Reverse(history[*index as usize].ret));
    Decision::Violation(pair, reason)
}
