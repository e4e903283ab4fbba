//! Finds the indeterminate operations whose effect no result shows.
//!
//! If such an operation took effect, nothing read the effect before it was overwritten. The same order
//! without the operation is then valid too, so omitting it changes no verdict. The search would
//! otherwise try it again at every later step.

use super::{Membership, View, compared, view_all};
use crate::{Model, OperationOf};
use rustc_hash::FxHashSet;
use std::collections::BTreeSet;

/// Returns the positions of the operations to omit from `history`, which concerns one object.
pub(crate) fn find<M: Model>(model: &M, history: &[&OperationOf<M>]) -> FxHashSet<usize> {
    let Some(views) = view_all(model, history) else {
        return FxHashSet::default();
    };
    let indeterminate = || (0..history.len()).filter(|at| history[*at].ret.is_none());
    let mut unseen = Effects::default();
    indeterminate().for_each(|at| unseen.insert(views[at]));
    let mut previous: &[u8] = &[];
    for view in &views {
        match *view {
            View::Member(
                element,
                Membership {
                    before: Some(true), ..
                },
            ) => {
                unseen.elements.remove(&element.0);
            }
            View::Members(elements, _) if !unseen.elements.is_empty() => {
                for element in elements {
                    unseen.elements.remove(&element.0);
                }
            }
            View::Text(text) if !unseen.lengths.is_empty() => {
                unseen.remove_parts(text.as_bytes(), previous);
                previous = text.as_bytes();
            }
            _ => {}
        }
    }
    indeterminate()
        .filter(|at| unseen.contains(views[*at]))
        .collect()
}

#[derive(Default)]
struct Effects<'a> {
    elements: FxHashSet<u32>,
    /// The beginnings of the strings that are put, of those that are appended, and their lengths.
    prefixes: FxHashSet<&'a [u8]>,
    parts: FxHashSet<&'a [u8]>,
    lengths: BTreeSet<usize>,
}

/// What a write leaves in the state.
enum Effect<'a> {
    Element(u32),
    Prefix(&'a [u8]),
    Part(&'a [u8]),
}

fn effect_of(view: View<'_>) -> Option<Effect<'_>> {
    match view {
        View::Member(
            element,
            Membership {
                after: Some(true), ..
            },
        ) => Some(Effect::Element(element.0)),
        View::Put(text) if !text.is_empty() => Some(Effect::Prefix(compared(text))),
        View::Append(text) if !text.is_empty() => Some(Effect::Part(compared(text))),
        _ => None,
    }
}

impl<'a> Effects<'a> {
    fn insert(&mut self, write: View<'a>) {
        match effect_of(write) {
            Some(Effect::Element(element)) => _ = self.elements.insert(element),
            Some(Effect::Prefix(prefix)) => {
                self.prefixes.insert(prefix);
                self.lengths.insert(prefix.len());
            }
            Some(Effect::Part(part)) => {
                self.parts.insert(part);
                self.lengths.insert(part.len());
            }
            None => {}
        }
    }

    fn contains(&self, write: View<'a>) -> bool {
        match effect_of(write) {
            Some(Effect::Element(element)) => self.elements.contains(&element),
            Some(Effect::Prefix(prefix)) => self.prefixes.contains(prefix),
            Some(Effect::Part(part)) => self.parts.contains(part),
            None => false,
        }
    }

    /// Removes the strings that `text` shows. Those in `previous` have been removed already.
    fn remove_parts(&mut self, text: &[u8], previous: &[u8]) {
        let common = text
            .iter()
            .zip(previous)
            .take_while(|(one, other)| one == other)
            .count();
        for length in self.lengths.range(..=text.len()) {
            self.prefixes.remove(&text[..*length]);
            for part in text[common.saturating_sub(*length)..].windows(*length) {
                self.parts.remove(part);
            }
        }
    }
}
