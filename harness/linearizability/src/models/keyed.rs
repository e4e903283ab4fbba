//! A map from keys to independent objects of the same model.

use super::{NIL, Symbol, Symbols};
use crate::builtin::View;
use crate::{Access, Class, Model};
use std::sync::Arc;

/// A map of objects, each of which is checked separately. Requests are `(key, request)`.
/// Descriptions omit the nil key.
#[derive(Debug, Clone)]
pub struct Keyed<M: Model> {
    /// The model of each object.
    pub model: M,
    /// Names of the keys, for descriptions.
    pub symbols: Arc<Symbols>,
    /// The initial state of each object, if it differs from that of `model`.
    pub start: Option<M::State>,
}

impl<M: Model<Key = ()>> Model for Keyed<M> {
    type Op = (Symbol, M::Op);
    type Outcome = M::Outcome;
    type State = M::State;
    type Key = Symbol;

    fn start(&self, _key: &Symbol) -> M::State {
        let start = self.start.clone();
        start.unwrap_or_else(|| self.model.start(&()))
    }

    fn step(
        &self,
        state: &M::State,
        op: &(Symbol, M::Op),
        outcome: Option<&M::Outcome>,
    ) -> Option<M::State> {
        self.model.step(state, &op.1, outcome)
    }

    fn apply(
        &self,
        state: &mut M::State,
        op: &(Symbol, M::Op),
        outcome: Option<&M::Outcome>,
    ) -> bool {
        self.model.apply(state, &op.1, outcome)
    }

    fn bytes(&self, state: &M::State) -> usize {
        self.model.bytes(state)
    }

    fn key(&self, op: &(Symbol, M::Op)) -> Symbol {
        op.0
    }

    fn class(&self, op: &(Symbol, M::Op), outcome: Option<&M::Outcome>) -> Class {
        self.model.class(&op.1, outcome)
    }

    fn access(&self, op: &(Symbol, M::Op), outcome: Option<&M::Outcome>) -> Option<Access> {
        // The sorting-based checks assume that objects start empty.
        let begins_empty = self.start.is_none();
        begins_empty.then(|| self.model.access(&op.1, outcome))?
    }

    fn view<'a>(
        &'a self,
        op: &'a (Symbol, M::Op),
        outcome: Option<&'a M::Outcome>,
    ) -> Option<View<'a>> {
        self.model.view(&op.1, outcome)
    }

    fn view_state<'a>(&'a self, state: &'a M::State) -> Option<View<'a>> {
        self.model.view_state(state)
    }

    fn describe_operation(&self, op: &(Symbol, M::Op), outcome: Option<&M::Outcome>) -> String {
        let words = self.model.describe_operation(&op.1, outcome);
        match op.0 {
            NIL => words,
            key => format!("{}: {words}", self.symbols.name(key)),
        }
    }

    fn describe_state(&self, state: &M::State) -> String {
        self.model.describe_state(state)
    }
}
