//! A string with put and append operations.
//!
//! Spec: Porcupine's key-value test model (get, put, append; a text starts empty).

use crate::builtin::View;
use crate::{Class, Model};
use std::sync::Arc;

/// One string; `Keyed<Text>` is a key-value store.
#[derive(Debug, Clone, Copy, Default)]
pub struct Text;

/// A request to a [`Text`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TextOp {
    /// Returns the whole string, which is empty at the start.
    Get,
    /// Replaces the whole string.
    Put(Arc<str>),
    /// Adds a suffix, without a separator.
    Append(Arc<str>),
}

/// The response to a [`TextOp`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TextOutcome {
    /// What a get returned.
    Text(Arc<str>),
    /// A put or an append was acknowledged.
    Done,
}

impl Model for Text {
    type Op = TextOp;
    type Outcome = TextOutcome;
    type State = Arc<str>;
    type Key = ();

    fn start(&self, _key: &()) -> Arc<str> {
        "".into()
    }

    fn step(
        &self,
        state: &Arc<str>,
        op: &TextOp,
        outcome: Option<&TextOutcome>,
    ) -> Option<Arc<str>> {
        match (op, outcome) {
            (TextOp::Get, None) => Some(state.clone()),
            (TextOp::Get, Some(TextOutcome::Text(text))) => (text == state).then(|| state.clone()),
            (TextOp::Put(text), None | Some(TextOutcome::Done)) => Some(text.clone()),
            (TextOp::Append(more), None | Some(TextOutcome::Done)) => {
                Some([&**state, &**more].concat().into())
            }
            (TextOp::Get, Some(TextOutcome::Done))
            | (TextOp::Put(_) | TextOp::Append(_), Some(TextOutcome::Text(_))) => None,
        }
    }

    fn key(&self, _op: &TextOp) {}

    fn class(&self, op: &TextOp, outcome: Option<&TextOutcome>) -> Class {
        match (op, outcome) {
            (TextOp::Get, _) => Class::ReadOnly,
            (TextOp::Put(_), None | Some(TextOutcome::Done)) => Class::Overwrite,
            (TextOp::Put(_) | TextOp::Append(_), _) => Class::Update,
        }
    }

    fn view<'a>(&'a self, op: &'a TextOp, outcome: Option<&'a TextOutcome>) -> Option<View<'a>> {
        match (op, outcome) {
            (TextOp::Get, None) => Some(View::Nothing),
            (TextOp::Get, Some(TextOutcome::Text(text))) => Some(View::Text(text)),
            (TextOp::Put(text), None | Some(TextOutcome::Done)) => Some(View::Put(text)),
            (TextOp::Append(more), None | Some(TextOutcome::Done)) => Some(View::Append(more)),
            (_, Some(_)) => None,
        }
    }

    fn view_state<'a>(&'a self, state: &'a Arc<str>) -> Option<View<'a>> {
        Some(View::Text(state))
    }

    fn describe_operation(&self, op: &TextOp, outcome: Option<&TextOutcome>) -> String {
        let suffix = outcome.map_or(" -> indeterminate", |_| "");
        match (op, outcome) {
            (TextOp::Get, Some(TextOutcome::Text(text))) => format!("get -> {text:?}"),
            (TextOp::Get, _) => "get -> indeterminate".to_owned(),
            (TextOp::Put(text), _) => format!("put {text:?}{suffix}"),
            (TextOp::Append(more), _) => format!("append {more:?}{suffix}"),
        }
    }

    fn describe_state(&self, state: &Arc<str>) -> String {
        format!("the text {state:?}")
    }
}
