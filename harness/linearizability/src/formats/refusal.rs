//! Decides whether a lock, a queue or a set may have had a reason to refuse an operation.
//!
//! Such refusals are no part of the checked history, because many correct objects refuse spuriously
//! under contention. One refusal is explained if the history stays linearizable when that refusal
//! counts as an observation of the state.

use super::edn::Form;
use super::events::{Call, Completion};
use super::{File, FormatError, ModelHistory, Operations, jepsen};
use crate::{Budget, Model, Verdict, check_within};

/// What a model says about an operation that has failed with `:refused true`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// A possible state explains the refusal, or the object is no lock, queue or set.
    Accepted,
    /// No possible state explains the refusal.
    Unexplained,
    /// The search has exceeded its budget.
    Undecided,
}

impl File {
    /// Judges the refused operation whose invocation is on `line`.
    ///
    /// # Errors
    /// That line begins no refused operation of the model.
    pub fn judge_refusal(&self, line: usize, budget: &Budget) -> Result<Refusal, FormatError> {
        let refused = self
            .calls
            .iter()
            .find(|it| it.line == line && it.is_refused)
            .ok_or_else(|| FormatError::new(line, ":refused", "is missing"))?;
        // Line 0 has the initial state of every object.
        let is_relevant = |it: &&Call| {
            it.line == 0
                || it.line == line
                || it.key == refused.key && it.completion != Completion::Fail
        };
        let calls = self.calls.iter().filter(is_relevant).cloned();
        let completed_as = |completion: Completion| {
            let mut calls = Vec::from_iter(calls.clone());
            for call in calls.iter_mut().filter(|it| it.is_refused) {
                call.completion = completion.clone();
            }
            calls
        };
        Ok(match (&self.operations, refused.f.as_str()) {
            (Operations::Mutex(_), _) => judge(
                &jepsen::mutexes(&completed_as(Completion::Declined))?,
                budget,
            ),
            (Operations::Lock(_), _) => {
                judge(&jepsen::locks(&completed_as(Completion::Declined))?, budget)
            }
            (Operations::Queue(_), "dequeue") => judge(
                &jepsen::queues(&completed_as(Completion::Ok(Form::Nil)))?,
                budget,
            ),
            (Operations::Set(_), "add" | "remove") => {
                let calls = calls.filter_map(|it| restrict_to(&refused.argument, it));
                judge(&jepsen::sets(&Vec::from_iter(calls))?, budget)
            }
            (Operations::Queue(_) | Operations::Set(_), _) => Refusal::Unexplained,
            (Operations::Register(_) | Operations::KeyValue(_) | Operations::Counter(_), _) => {
                Refusal::Accepted
            }
        })
    }
}

/// Reduces a call on a set to what it says about one element. The search would otherwise try every
/// subset of the indeterminate additions.
fn restrict_to(element: &Form, call: Call) -> Option<Call> {
    let is_present = match (call.f.as_str(), &call.completion) {
        (f, _) if call.is_refused => f == "add",
        ("read", Completion::Ok(Form::Seq(all) | Form::Set(all))) => all.contains(element),
        ("read", Completion::Ok(_)) => false,
        _ => return (call.argument == *element).then_some(call),
    };
    Some(Call {
        f: "contains".to_owned(),
        argument: element.clone(),
        completion: Completion::Ok(Form::Atom(is_present.to_string())),
        ..call
    })
}

fn judge<M: Model>(case: &ModelHistory<M>, budget: &Budget) -> Refusal {
    match check_within(&case.model, &case.history, budget).0 {
        Verdict::Valid(_) => Refusal::Accepted,
        Verdict::Invalid(_) => Refusal::Unexplained,
        Verdict::Unknown(_) | Verdict::Malformed { .. } => Refusal::Undecided,
    }
}
