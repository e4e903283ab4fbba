//! A counter.
//!
//! Spec: Jepsen's `counter` workload, in which an `add` does not return the sum.

use crate::builtin::View;
use crate::{Class, Model};

/// A counter that starts at 0. A request is the amount to add, and 0 is a read.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counter;

impl Model for Counter {
    type Op = i64;
    /// The sum after the operation, if it was returned.
    type Outcome = Option<i64>;
    type State = i64;
    type Key = ();

    fn start(&self, _key: &()) -> i64 {
        0
    }

    fn step(&self, sum: &i64, added: &i64, outcome: Option<&Option<i64>>) -> Option<i64> {
        let after = sum.wrapping_add(*added);
        outcome
            .copied()
            .flatten()
            .is_none_or(|observed| observed == after)
            .then_some(after)
    }

    fn key(&self, _added: &i64) {}

    fn class(&self, added: &i64, _outcome: Option<&Option<i64>>) -> Class {
        match added {
            0 => Class::ReadOnly,
            _ => Class::Update,
        }
    }

    fn view<'a>(&'a self, op: &'a i64, outcome: Option<&'a Option<i64>>) -> Option<View<'a>> {
        Some(View::Sum {
            added: *op,
            observed: outcome.copied().flatten(),
        })
    }

    fn view_state<'a>(&'a self, state: &'a i64) -> Option<View<'a>> {
        Some(View::Sum {
            added: 0,
            observed: Some(*state),
        })
    }

    fn describe_operation(&self, added: &i64, outcome: Option<&Option<i64>>) -> String {
        let request = match added {
            0 => "read".to_owned(),
            added => format!("add {added}"),
        };
        match outcome {
            Some(Some(observed)) => format!("{request} -> {observed}"),
            Some(None) => request,
            None => format!("{request} -> indeterminate"),
        }
    }

    fn describe_state(&self, sum: &i64) -> String {
        format!("the sum {sum}")
    }
}
