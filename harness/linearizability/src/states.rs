//! Interns the states of an object, so that the search compares indices instead of states.
//!
//! If states own heap memory, the result of each `Update` step is cached to avoid calling the model
//! again.

use super::builtin::View;
use super::evidence::describe_observation;
use super::{Class, Model, OperationOf};
use hashbrown::HashTable;
use rustc_hash::{FxBuildHasher, FxHashMap};
use std::hash::BuildHasher;

/// The result of an illegal step.
pub(super) const ILLEGAL: u32 = u32::MAX;

/// Not computed yet.
const NOT_COMPUTED: u32 = u32::MAX - 1;

/// Approximate size of a table entry, in bytes.
const ENTRY_BYTES: usize = 24;

/// Unused states are garbage-collected only once all states together exceed this size.
const COLLECTED_BYTES_MIN: usize = 16 << 20;

/// The search's view of one object, in which states and operations are indices. It hides the type
/// of the model, so that the search is compiled once instead of once per model.
pub(super) trait Object {
    /// The start state.
    fn start(&mut self) -> u32;
    /// True if it is time to call [`Object::collect`].
    fn is_full(&self) -> bool;
    /// Removes all states except those in `kept`, and renumbers the remaining states.
    fn collect(&mut self, kept: &mut dyn Iterator<Item = &mut u32>);
    /// The state after operation `op` in `state`, or [`ILLEGAL`].
    fn step(&mut self, state: u32, op: u32, class: Class) -> u32;
    /// The memory in use.
    fn bytes(&self) -> usize;
    /// True if two operations have the same arguments and outcome.
    fn are_equal(&self, a: u32, b: u32) -> bool;
    /// What an operation does, if the model is built in.
    fn view(&self, op: u32) -> Option<View<'_>>;
    fn view_state(&self, state: u32) -> Option<View<'_>>;
    fn describe_state(&self, state: u32) -> String;
    /// Describes the process, the arguments and the outcome of an operation.
    fn describe_observation(&self, op: u32) -> String;
}

/// The interned states of one object, and the operations on it.
pub(super) struct States<'a, M: Model> {
    model: &'a M,
    key: &'a M::Key,
    history: &'a [&'a OperationOf<M>],
    states: Vec<M::State>,
    numbers: HashTable<u32>,
    /// For each overwrite, the state after it.
    overwrites: Vec<u32>,
    /// Cached step results, used only for states that own heap memory.
    step_cache: Option<FxHashMap<(u32, u32), u32>>,
    /// The size of the states and cached results, in bytes.
    held: usize,
    collect_at: usize,
}

impl<'a, M: Model> States<'a, M> {
    /// State 0 is the start state of `key`.
    pub(super) fn new(model: &'a M, key: &'a M::Key, history: &'a [&'a OperationOf<M>]) -> Self {
        let mut states = States {
            model,
            key,
            history,
            states: Vec::new(),
            numbers: HashTable::new(),
            overwrites: vec![NOT_COMPUTED; history.len()],
            step_cache: std::mem::needs_drop::<M::State>().then(FxHashMap::default),
            held: 0,
            collect_at: COLLECTED_BYTES_MIN,
        };
        states.start();
        states
    }

    fn call_model(&self, state: u32, op: u32) -> Option<M::State> {
        let operation = &self.history[op as usize];
        let outcome = operation.outcome.as_ref();
        self.model
            .step(&self.states[state as usize], &operation.op, outcome)
    }

    fn after(&mut self, state: u32, op: u32) -> u32 {
        match self.call_model(state, op) {
            Some(after) if after == self.states[state as usize] => state,
            Some(after) => self.number(after),
            None => ILLEGAL,
        }
    }

    fn number(&mut self, state: M::State) -> u32 {
        let states = &self.states;
        let hash = FxBuildHasher.hash_one(&state);
        let is_it = |number: &u32| states[*number as usize] == state;
        if let Some(number) = self.numbers.find(hash, is_it) {
            return *number;
        }
        let number = states.len() as u32;
        assert!(number < NOT_COMPUTED, "states are numbered with 32 bits");
        let rehash = |number: &u32| FxBuildHasher.hash_one(&states[*number as usize]);
        self.numbers.insert_unique(hash, number, rehash);
        self.held += self.model.bytes(&state) + ENTRY_BYTES;
        self.states.push(state);
        number
    }
}

impl<M: Model> Object for States<'_, M> {
    fn start(&mut self) -> u32 {
        self.number(self.model.start(self.key))
    }

    fn is_full(&self) -> bool {
        self.held >= self.collect_at
    }

    fn collect(&mut self, kept: &mut dyn Iterator<Item = &mut u32>) {
        let old = std::mem::take(&mut self.states);
        self.numbers.clear();
        self.overwrites.fill(NOT_COMPUTED);
        self.step_cache.iter_mut().for_each(FxHashMap::clear);
        self.held = 0;
        for number in kept {
            *number = self.number(old[*number as usize].clone());
        }
        self.collect_at = (self.held * 2).max(COLLECTED_BYTES_MIN);
    }

    fn step(&mut self, state: u32, op: u32, class: Class) -> u32 {
        match class {
            Class::ReadOnly => match self.call_model(state, op) {
                Some(_) => state,
                None => ILLEGAL,
            },
            Class::Overwrite => {
                if self.overwrites[op as usize] == NOT_COMPUTED {
                    self.overwrites[op as usize] = self.after(state, op);
                }
                self.overwrites[op as usize]
            }
            Class::Update => {
                let known = self.step_cache.as_ref();
                if let Some(known) = known.and_then(|step_cache| step_cache.get(&(state, op))) {
                    return *known;
                }
                let after = self.after(state, op);
                if let Some(step_cache) = &mut self.step_cache {
                    step_cache.insert((state, op), after);
                    self.held += ENTRY_BYTES;
                }
                after
            }
        }
    }

    fn bytes(&self) -> usize {
        self.held + self.overwrites.capacity() * 4
    }

    fn are_equal(&self, a: u32, b: u32) -> bool {
        let a = self.history[a as usize];
        let b = self.history[b as usize];
        a.op == b.op && a.outcome == b.outcome
    }

    fn view(&self, op: u32) -> Option<View<'_>> {
        let operation = self.history[op as usize];
        self.model.view(&operation.op, operation.outcome.as_ref())
    }

    fn view_state(&self, state: u32) -> Option<View<'_>> {
        self.model.view_state(&self.states[state as usize])
    }

    fn describe_state(&self, state: u32) -> String {
        self.model.describe_state(&self.states[state as usize])
    }

    fn describe_observation(&self, op: u32) -> String {
        describe_observation(self.model, self.history[op as usize])
    }
}
