//! A set.
//!
//! Spec: Jepsen's `set` workload (add, read all) and Knossos' `set` model.

use super::{Symbol, Symbols};
use crate::builtin::{Membership, View};
use crate::{Access, Class, Model};
use std::collections::BTreeSet;
use std::sync::Arc;

/// One set, empty at the start.
#[derive(Debug, Clone, Default)]
pub struct Set {
    /// Names of the elements, for descriptions.
    pub symbols: Arc<Symbols>,
}

/// A request to a [`Set`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetOp {
    /// Inserts an element, unless it is present.
    Add(Symbol),
    /// Deletes an element, if it is present.
    Remove(Symbol),
    /// Tests for one element. Its outcome is [`SetOutcome::Returned`].
    Contains(Symbol),
    /// All elements.
    Read,
}

/// The response to a [`SetOp`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetOutcome {
    /// An add or remove completed, regardless of the previous state.
    Done,
    /// Whether an add or remove changed the set, or whether the set contains the element.
    Returned(bool),
    /// What a read returned, which must be the whole set.
    Elements(BTreeSet<Symbol>),
    /// A read that returned this element twice, which no set allows.
    Repeated(Symbol),
}

impl Model for Set {
    type Op = SetOp;
    type Outcome = SetOutcome;
    type State = BTreeSet<Symbol>;
    type Key = ();

    fn start(&self, _key: &()) -> BTreeSet<Symbol> {
        BTreeSet::new()
    }

    fn step(
        &self,
        state: &BTreeSet<Symbol>,
        op: &SetOp,
        outcome: Option<&SetOutcome>,
    ) -> Option<BTreeSet<Symbol>> {
        let mut after = state.clone();
        self.apply(&mut after, op, outcome).then_some(after)
    }

    fn apply(
        &self,
        state: &mut BTreeSet<Symbol>,
        op: &SetOp,
        outcome: Option<&SetOutcome>,
    ) -> bool {
        let response = match op {
            SetOp::Add(element) => Some(state.insert(*element)),
            SetOp::Remove(element) => Some(state.remove(element)),
            SetOp::Contains(element) => Some(state.contains(element)),
            SetOp::Read => None,
        };
        match (op, outcome) {
            (_, None) => true,
            (SetOp::Add(_) | SetOp::Remove(_), Some(SetOutcome::Done)) => true,
            (_, Some(SetOutcome::Returned(observed))) => response == Some(*observed),
            (SetOp::Read, Some(SetOutcome::Elements(elements))) => *elements == *state,
            (SetOp::Contains(_) | SetOp::Read, Some(SetOutcome::Done)) => false,
            (_, Some(SetOutcome::Elements(_) | SetOutcome::Repeated(_))) => false,
        }
    }

    fn bytes(&self, state: &BTreeSet<Symbol>) -> usize {
        // Assume that B-tree nodes are two-thirds full.
        std::mem::size_of_val(state) + state.len() * std::mem::size_of::<Symbol>() * 3 / 2
    }

    fn key(&self, _op: &SetOp) {}

    fn class(&self, op: &SetOp, outcome: Option<&SetOutcome>) -> Class {
        match (op, outcome) {
            (SetOp::Contains(_) | SetOp::Read, _) => Class::ReadOnly,
            (SetOp::Add(_) | SetOp::Remove(_), Some(SetOutcome::Returned(false))) => {
                Class::ReadOnly
            }
            (SetOp::Add(_) | SetOp::Remove(_), _) => Class::Update,
        }
    }

    fn access(&self, op: &SetOp, outcome: Option<&SetOutcome>) -> Option<Access> {
        Some(match (op, outcome) {
            (SetOp::Add(element), None | Some(SetOutcome::Done | SetOutcome::Returned(true))) => {
                Access::Add(element.0)
            }
            (SetOp::Add(element) | SetOp::Remove(element) | SetOp::Contains(element), _) => {
                Access::Other(element.0)
            }
            (SetOp::Read, Some(SetOutcome::Elements(elements))) => {
                Access::Elements(elements.iter().map(|one| one.0).collect())
            }
            (SetOp::Read, None) => Access::Nothing,
            (SetOp::Read, Some(_)) => return None,
        })
    }

    fn view<'a>(&'a self, op: &'a SetOp, outcome: Option<&'a SetOutcome>) -> Option<View<'a>> {
        let (element, before, after) = match (op, outcome) {
            (SetOp::Read | SetOp::Contains(_), None) => return Some(View::Nothing),
            (SetOp::Read, Some(SetOutcome::Elements(all))) => return self.view_state(all),
            (SetOp::Add(element), None | Some(SetOutcome::Done)) => (element, None, Some(true)),
            (SetOp::Remove(element), None | Some(SetOutcome::Done)) => (element, None, Some(false)),
            (SetOp::Add(element), Some(SetOutcome::Returned(is_new))) => {
                (element, Some(!is_new), Some(true))
            }
            (SetOp::Remove(element), Some(SetOutcome::Returned(found))) => {
                (element, Some(*found), Some(false))
            }
            (SetOp::Contains(element), Some(SetOutcome::Returned(found))) => {
                (element, Some(*found), None)
            }
            (_, Some(_)) => return None,
        };
        Some(View::Member(*element, Membership { before, after }))
    }

    fn view_state<'a>(&'a self, state: &'a BTreeSet<Symbol>) -> Option<View<'a>> {
        Some(View::Members(state, &self.symbols))
    }

    fn describe_operation(&self, op: &SetOp, outcome: Option<&SetOutcome>) -> String {
        let request = match op {
            SetOp::Add(element) => format!("add {}", self.symbols.name(*element)),
            SetOp::Remove(element) => format!("remove {}", self.symbols.name(*element)),
            SetOp::Contains(element) => format!("contains {}?", self.symbols.name(*element)),
            SetOp::Read => "read".to_owned(),
        };
        match outcome {
            None => format!("{request} -> indeterminate"),
            Some(SetOutcome::Done) => request,
            Some(SetOutcome::Repeated(element)) => {
                format!("{request} -> {} twice", self.symbols.name(*element))
            }
            Some(SetOutcome::Returned(observed)) => format!("{request} -> {observed}"),
            Some(SetOutcome::Elements(elements)) => format!("{request} -> {}", self.list(elements)),
        }
    }

    fn describe_state(&self, state: &BTreeSet<Symbol>) -> String {
        format!("the elements {}", self.list(state))
    }
}

impl Set {
    /// Maximum number of elements listed. The rest are only counted.
    const LISTED_MAX: usize = 20;

    fn list(&self, elements: &BTreeSet<Symbol>) -> String {
        let names = elements
            .iter()
            .take(Self::LISTED_MAX)
            .map(|element| self.symbols.name(*element))
            .collect::<Vec<_>>()
            .join(" ");
        match elements.len() {
            0..=Self::LISTED_MAX => format!("{{{names}}}"),
            more => format!("{{{names} and {} more}}", more - Self::LISTED_MAX),
        }
    }
}
