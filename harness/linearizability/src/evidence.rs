//! The result of a search: the order that it found, or the reason why there is none.

use super::search::Search;
use super::verdict::{PRECEDING_WRITER, Violation};
use super::{Class, Model, OperationOf};

/// Maximum number of states that a violation stores.
const STATES_KEPT_MAX: usize = 256;
/// Maximum number of states that are listed in a violation's `reason`.
const STATES_NAMED_MAX: usize = 8;

/// Maximum number of other operations that a violation lists.
const OTHERS_NAMED_MAX: usize = 3;

/// Describes the process, the arguments and the outcome of an operation.
pub(super) fn describe_observation<M: Model>(model: &M, operation: &OperationOf<M>) -> String {
    let observed = model.describe_operation(&operation.op, operation.outcome.as_ref());
    format!("process {} observed {observed}", operation.client)
}

/// Says that none of the possible `states` explains an observation.
pub(super) fn describe_dead_end(observation: &str, states: &[String]) -> String {
    format!(
        "{observation}, but every order of the earlier operations leaves {}{}, and no operation in flight changes that",
        states[..states.len().min(STATES_NAMED_MAX)].join(" or "),
        match states.len() {
            0..=STATES_NAMED_MAX => "",
            _ => " or another state",
        },
    )
}

impl<const W: usize> Search<'_, W> {
    /// Returns the order that the search found. An operation whose effect was never observed is
    /// placed at the last position where it does not change the state, or directly before an
    /// overwrite.
    pub(super) fn order(&mut self) -> Vec<u32> {
        let steps = self.chains.read(self.best().chain);
        let seen: Vec<u32> = steps
            .iter()
            .filter(|step| !step.hidden)
            .map(|step| step.op)
            .collect();
        if seen.len() == steps.len() {
            return seen;
        }
        let mut states = vec![self.states.start()];
        for (at, op) in seen.iter().enumerate() {
            states.push(self.states.step(states[at], *op, self.class(*op)));
        }
        // The hidden operations to insert before each visible step. The first list has those that
        // leave the state unchanged there, and the second has overwrites.
        let mut gaps: Vec<[Vec<u32>; 2]> = vec![Default::default(); seen.len() + 1];
        let mut ahead = 0;
        for step in &steps {
            if !step.hidden {
                ahead += 1;
                continue;
            }
            let class = self.class(step.op);
            for gap in (0..=ahead).rev() {
                if self.states.step(states[gap], step.op, class) == states[gap] {
                    gaps[gap][0].push(step.op);
                    break;
                }
                // The operation would change the state here, so the next visible step must
                // overwrite its effect. The operation must also be an overwrite itself, because
                // other hidden operations in this gap may change the state before it runs.
                let overwrites = |class| class == Class::Overwrite;
                if overwrites(class) && gap < ahead && overwrites(self.class(seen[gap])) {
                    gaps[gap][1].push(step.op);
                    break;
                }
            }
        }
        let seen = seen.into_iter().map(Some).chain([None]);
        gaps.into_iter()
            .zip(seen)
            .flat_map(|(gap, op)| gap.into_iter().flatten().chain(op))
            .collect()
    }

    /// Builds the violation for `op`, which cannot be linearized. `returned` is the number of
    /// operations that returned before `op`.
    pub(super) fn violation(&self, op: u32, returned: usize) -> Violation {
        let mut states: Vec<u32> = self.live.iter().map(|entry| entry.state).collect();
        states.sort_unstable();
        states.dedup();
        let words: Vec<String> = states
            .iter()
            .take(STATES_KEPT_MAX)
            .map(|state| self.states.describe_state(*state))
            .collect();
        let reason = describe_dead_end(&self.states.describe_observation(op), &words);
        // Take one of the orders that are still valid, and report its last update as the operation
        // that produced the current state.
        let best = self.best();
        let last = self
            .chains
            .read(best.chain)
            .into_iter()
            .rev()
            .find(|step| !step.hidden && self.class(step.op) != Class::ReadOnly)
            .map(|step| step.op);
        let others = self
            .occupied
            .iter()
            .map(|slot| self.pending[slot].op)
            .filter(|other| {
                *other != op && Some(*other) != last && self.class(*other) != Class::ReadOnly
            })
            .take(OTHERS_NAMED_MAX - last.iter().len());
        let last = last.map(|last| (last as usize, PRECEDING_WRITER.to_owned()));
        let others =
            others.map(|op| (op as usize, "in flight, but does not explain it".to_owned()));
        Violation {
            operation: op as usize,
            with: last.into_iter().chain(others).collect(),
            reason,
            states_omitted: states.len() - words.len(),
            states: words,
            returned: Some(returned),
        }
    }
}
