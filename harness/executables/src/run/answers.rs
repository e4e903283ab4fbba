//! Tracks which kinds of operations get answers, for the recovery check.
//!
//! An *answer* is an `ok`, or a `fail` that the client has marked as `refused` and that the checker
//! accepts. The text of an error decides nothing.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The kinds of operations of a history.
#[derive(Default)]
pub struct Answers {
    pub kinds: BTreeMap<String, Kind>,
    /// By process.
    in_flight: BTreeMap<usize, Invocation>,
}

/// The beginning of an operation.
#[derive(Clone)]
pub struct Invocation {
    /// The index of its line in the history.
    pub line: usize,
    pub at_ns: u64,
    pub host: String,
    /// The start count of the machine.
    pub start: u64,
    pub kind: String,
}

/// What has become of an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Response {
    Pending,
    Answer,
    /// A refusal that the checker has yet to judge.
    Refusal,
    /// A refusal that no possible state explains.
    UnexplainedRefusal,
    Fail,
    Info,
}

/// The operations with one `f`. Transactions that write and those that only read are two kinds.
#[derive(Default)]
pub struct Kind {
    /// The latest invocation time of an operation that was answered.
    pub answered_ns: Option<u64>,
    /// When the latest answer was printed.
    answer_printed_ns: Option<u64>,
    /// The operations without an answer, by the line of their invocation.
    pub attempts: BTreeMap<usize, Attempt>,
}

/// An operation that is in flight, or has ended without an answer.
#[derive(Clone)]
pub struct Attempt {
    pub call: Invocation,
    pub response: Response,
    /// The index and the time of its latest line in the history.
    pub line: usize,
    pub printed_ns: u64,
}

/// Names the kind of an operation.
pub fn kind_of(f: &str, argument: &Value) -> String {
    let mut steps = argument.as_array().into_iter().flatten();
    match f {
        "txn" if steps.any(|step| step[0] == "append") => "writing txn".into(),
        "txn" => "read-only txn".into(),
        f => f.into(),
    }
}

impl Kind {
    /// True if an operation that was invoked at `since_ns` or later has been answered.
    pub fn has_answer(&self, since_ns: u64) -> bool {
        self.answered_ns >= Some(since_ns)
    }

    /// Returns the operations for which the kind still owes an answer after the faults have ended at
    /// `healed_ns`. `is_live` says whether the invoking command still runs.
    pub fn owed(&self, healed_ns: u64, is_live: impl Fn(&Invocation) -> bool) -> Vec<&Attempt> {
        if self.has_answer(healed_ns) {
            return Vec::new();
        }
        // A late answer to an earlier operation says nothing about those that follow the faults.
        let has_late_answer = self.answer_printed_ns >= Some(healed_ns);
        let is_owed = |it: &&Attempt| match it.response {
            _ if it.call.at_ns >= healed_ns => true,
            Response::Pending => is_live(&it.call),
            _ => it.printed_ns >= healed_ns && !has_late_answer,
        };
        self.attempts.values().filter(is_owed).collect()
    }
}

impl Answers {
    pub fn invoke(&mut self, process: usize, call: Invocation) {
        let attempt = Attempt {
            call: call.clone(),
            response: Response::Pending,
            line: call.line,
            printed_ns: call.at_ns,
        };
        let kind = self.kinds.entry(call.kind.clone()).or_default();
        kind.attempts.insert(call.line, attempt);
        self.in_flight.insert(process, call);
    }

    /// Records the `line` that completes the operation of a process.
    pub fn complete(&mut self, process: usize, line: usize, now_ns: u64, response: Response) {
        let call = self
            .in_flight
            .remove(&process)
            .expect("the history is well-formed");
        self.update(Attempt {
            call,
            response,
            line,
            printed_ns: now_ns,
        });
    }

    /// Replaces the record of an operation.
    pub fn update(&mut self, attempt: Attempt) {
        let kind = self.kinds.entry(attempt.call.kind.clone()).or_default();
        if attempt.response == Response::Answer {
            kind.answered_ns = kind.answered_ns.max(Some(attempt.call.at_ns));
            kind.answer_printed_ns = kind.answer_printed_ns.max(Some(attempt.printed_ns));
            kind.attempts.remove(&attempt.call.line);
        } else {
            kind.attempts.insert(attempt.call.line, attempt);
        }
    }

    pub fn in_flight(&self) -> impl Iterator<Item = &Invocation> {
        self.in_flight.values()
    }

    /// The lines of the operations whose outcome is unknown.
    pub fn indeterminate_lines(&self) -> BTreeSet<usize> {
        let attempts = self.kinds.values().flat_map(|it| it.attempts.values());
        attempts
            .filter(|it| matches!(it.response, Response::Pending | Response::Info))
            .flat_map(|it| [it.call.line, it.line])
            .collect()
    }

    /// Counts the kinds with an answer to an operation that was invoked at `since_ns` or later.
    pub fn count_answered(&self, since_ns: u64) -> usize {
        self.kinds
            .values()
            .filter(|it| it.has_answer(since_ns))
            .count()
    }
}
