//! A register with compare-and-set.
//!
//! Spec: Jepsen's and Knossos' `cas-register`.

use super::{NIL, Symbol, Symbols};
use crate::{Access, Class, Model};
use std::sync::Arc;

/// One register; [`Keyed`](super::Keyed) makes it a map of registers.
#[derive(Debug, Clone, Default)]
pub struct Register {
    /// Names of the values, for descriptions.
    pub symbols: Arc<Symbols>,
}

/// A request to a [`Register`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RegisterOp {
    /// Returns the value, which is [`NIL`] before the first write.
    Read,
    /// Replaces the value unconditionally.
    Write(Symbol),
    /// Expected and new value.
    Cas(Symbol, Symbol),
}

/// The response to a [`RegisterOp`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RegisterOutcome {
    /// What a read returned.
    Value(Symbol),
    /// A write was acknowledged.
    Done,
    /// Whether a compare-and-set found the expected value.
    Swapped(bool),
}

impl Model for Register {
    type Op = RegisterOp;
    type Outcome = RegisterOutcome;
    type State = Symbol;
    type Key = ();

    fn start(&self, _key: &()) -> Symbol {
        NIL
    }

    fn step(
        &self,
        state: &Symbol,
        op: &RegisterOp,
        outcome: Option<&RegisterOutcome>,
    ) -> Option<Symbol> {
        let (holds, after) = match (*op, outcome) {
            (RegisterOp::Read, None) => (true, *state),
            (RegisterOp::Read, Some(RegisterOutcome::Value(value))) => (value == state, *state),
            (RegisterOp::Write(value), None | Some(RegisterOutcome::Done)) => (true, value),
            (RegisterOp::Cas(from, to), None) => (true, if from == *state { to } else { *state }),
            (RegisterOp::Cas(from, to), Some(RegisterOutcome::Swapped(true))) => {
                (from == *state, to)
            }
            (RegisterOp::Cas(from, _), Some(RegisterOutcome::Swapped(false))) => {
                (from != *state, *state)
            }
            // The outcome belongs to a different kind of operation.
            (RegisterOp::Read | RegisterOp::Write(_) | RegisterOp::Cas(..), Some(_)) => {
                (false, *state)
            }
        };
        holds.then_some(after)
    }

    fn key(&self, _op: &RegisterOp) {}

    fn class(&self, op: &RegisterOp, outcome: Option<&RegisterOutcome>) -> Class {
        match (op, outcome) {
            (RegisterOp::Read, _)
            | (RegisterOp::Cas(..), Some(RegisterOutcome::Swapped(false))) => Class::ReadOnly,
            (RegisterOp::Cas(from, to), _) if from == to => Class::ReadOnly,
            (RegisterOp::Write(_), None | Some(RegisterOutcome::Done)) => Class::Overwrite,
            (RegisterOp::Write(_) | RegisterOp::Cas(..), _) => Class::Update,
        }
    }

    fn access(&self, op: &RegisterOp, outcome: Option<&RegisterOutcome>) -> Option<Access> {
        Some(match (op, outcome) {
            (RegisterOp::Read, None) => Access::Nothing,
            (RegisterOp::Read, Some(RegisterOutcome::Value(value))) => Access::Read(value.0),
            // A write of nil is indistinguishable from the initial state.
            (RegisterOp::Write(value), None | Some(RegisterOutcome::Done)) if *value != NIL => {
                Access::Write(value.0)
            }
            (RegisterOp::Cas(..), Some(RegisterOutcome::Swapped(false))) => return None,
            (RegisterOp::Write(value) | RegisterOp::Cas(value, _), _) => Access::Other(value.0),
            (RegisterOp::Read, Some(_)) => return None,
        })
    }

    fn describe_operation(&self, op: &RegisterOp, outcome: Option<&RegisterOutcome>) -> String {
        let name = |symbol: &Symbol| self.symbols.name(*symbol);
        let request = match op {
            RegisterOp::Read => "read".to_owned(),
            RegisterOp::Write(value) => format!("write {}", name(value)),
            RegisterOp::Cas(from, to) => format!("compare-and-set {} to {}", name(from), name(to)),
        };
        match outcome {
            Some(RegisterOutcome::Value(value)) => format!("{request} -> {}", name(value)),
            Some(RegisterOutcome::Done) => format!("{request} -> done"),
            Some(RegisterOutcome::Swapped(true)) => format!("{request} -> swapped"),
            Some(RegisterOutcome::Swapped(false)) => format!("{request} -> failed"),
            None => format!("{request} -> indeterminate"),
        }
    }

    fn describe_state(&self, state: &Symbol) -> String {
        format!("the value {}", self.symbols.name(*state))
    }
}
