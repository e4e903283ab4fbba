//! A queue: first in, first out.
//!
//! Spec: Knossos' `fifo-queue` model.

use super::{Symbol, Symbols};
use crate::{Access, Class, Model};
use std::collections::VecDeque;
use std::sync::Arc;

/// One queue, empty at the start.
#[derive(Debug, Clone, Default)]
pub struct Queue {
    /// Names of the elements, for descriptions.
    pub symbols: Arc<Symbols>,
}

/// A request to a [`Queue`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QueueOp {
    /// Adds an element at the back.
    Enqueue(Symbol),
    /// Removes the oldest element, if there is one.
    Dequeue,
}

/// The response to a [`QueueOp`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum QueueOutcome {
    /// An enqueue was acknowledged.
    Done,
    /// The dequeued element.
    Element(Symbol),
    /// There was nothing to dequeue.
    Empty,
}

impl Model for Queue {
    type Op = QueueOp;
    type Outcome = QueueOutcome;
    type State = VecDeque<Symbol>;
    type Key = ();

    fn start(&self, _key: &()) -> VecDeque<Symbol> {
        VecDeque::new()
    }

    fn step(
        &self,
        state: &VecDeque<Symbol>,
        op: &QueueOp,
        outcome: Option<&QueueOutcome>,
    ) -> Option<VecDeque<Symbol>> {
        let mut after = state.clone();
        self.apply(&mut after, op, outcome).then_some(after)
    }

    fn apply(
        &self,
        state: &mut VecDeque<Symbol>,
        op: &QueueOp,
        outcome: Option<&QueueOutcome>,
    ) -> bool {
        let fits = match (op, outcome) {
            (_, None) | (QueueOp::Enqueue(_), Some(QueueOutcome::Done)) => true,
            (QueueOp::Dequeue, Some(QueueOutcome::Element(first))) => state.front() == Some(first),
            (QueueOp::Dequeue, Some(QueueOutcome::Empty)) => state.is_empty(),
            (QueueOp::Dequeue, Some(QueueOutcome::Done))
            | (QueueOp::Enqueue(_), Some(QueueOutcome::Element(_) | QueueOutcome::Empty)) => false,
        };
        match op {
            QueueOp::Enqueue(last) => state.push_back(*last),
            QueueOp::Dequeue => drop(state.pop_front()),
        }
        fits
    }

    fn bytes(&self, state: &VecDeque<Symbol>) -> usize {
        std::mem::size_of_val(state) + state.capacity() * std::mem::size_of::<Symbol>()
    }

    fn key(&self, _op: &QueueOp) {}

    fn class(&self, op: &QueueOp, outcome: Option<&QueueOutcome>) -> Class {
        match (op, outcome) {
            (QueueOp::Dequeue, Some(QueueOutcome::Empty)) => Class::ReadOnly,
            (QueueOp::Enqueue(_) | QueueOp::Dequeue, _) => Class::Update,
        }
    }

    fn access(&self, op: &QueueOp, outcome: Option<&QueueOutcome>) -> Option<Access> {
        Some(match (op, outcome) {
            (QueueOp::Enqueue(element), None | Some(QueueOutcome::Done)) => {
                Access::Enqueue(element.0)
            }
            (QueueOp::Dequeue, Some(QueueOutcome::Element(element))) => Access::Dequeue(element.0),
            (QueueOp::Dequeue, Some(QueueOutcome::Empty)) => Access::FindEmpty,
            (QueueOp::Dequeue, None) => Access::TakeAny,
            (QueueOp::Enqueue(_) | QueueOp::Dequeue, Some(_)) => return None,
        })
    }

    fn describe_operation(&self, op: &QueueOp, outcome: Option<&QueueOutcome>) -> String {
        let request = match op {
            QueueOp::Enqueue(last) => format!("enqueue {}", self.symbols.name(*last)),
            QueueOp::Dequeue => "dequeue".to_owned(),
        };
        match outcome {
            None => format!("{request} -> indeterminate"),
            Some(QueueOutcome::Done) => request,
            Some(QueueOutcome::Element(first)) => {
                format!("{request} -> {}", self.symbols.name(*first))
            }
            Some(QueueOutcome::Empty) => format!("{request} -> empty"),
        }
    }

    fn describe_state(&self, state: &VecDeque<Symbol>) -> String {
        const LISTED_MAX: usize = 8;
        let names: Vec<String> = state
            .iter()
            .take(LISTED_MAX)
            .map(|element| self.symbols.name(*element))
            .collect();
        let more = if state.len() > LISTED_MAX { " ..." } else { "" };
        format!("a queue of {} [{}{more}]", state.len(), names.join(" "))
    }
}
