//! Tracks which kinds of operations get answers, for the recovery check.
//!
//! An *answer* is an `ok`, or a `fail` that the client has marked as `refused` and that the checker
//! accepts. The text of an error decides nothing.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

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
    /// The machines to which the operation has sent requests, according to [`Answers::attribute`].
    pub addressed: BTreeSet<Ipv4Addr>,
    /// The machine whose data was the last to arrive before the completion.
    pub responder: Option<Ipv4Addr>,
}

/// What a machine has sent and received between two of its lines in the history.
pub struct Traffic {
    pub addressed: Vec<Ipv4Addr>,
    pub last_sender: Option<Ipv4Addr>,
}

/// Selects the answers that count.
pub struct Scope {
    /// The earliest invocation time.
    pub since_ns: u64,
    /// The responders that do not count.
    pub excluded: BTreeSet<Ipv4Addr>,
}

impl Scope {
    /// Selects the answers of all machines to the operations invoked at `since_ns` or later.
    pub fn since(since_ns: u64) -> Scope {
        Scope {
            since_ns,
            excluded: BTreeSet::new(),
        }
    }

    pub fn includes(&self, responder: Option<Ipv4Addr>) -> bool {
        responder.is_none_or(|it| !self.excluded.contains(&it))
    }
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
    /// By responder: the latest invocation time of an operation that was answered.
    answered_ns: BTreeMap<Option<Ipv4Addr>, u64>,
    /// The number of answers, by the host that has received them.
    pub answer_counts: BTreeMap<String, usize>,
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
    /// The latest invocation time of an operation that a responder in the scope has answered.
    pub fn answered_ns(&self, scope: &Scope) -> Option<u64> {
        self.answered_ns
            .iter()
            .filter_map(|(responder, at_ns)| scope.includes(*responder).then_some(*at_ns))
            .max()
    }

    pub fn has_answer(&self, scope: &Scope) -> bool {
        self.answered_ns(scope) >= Some(scope.since_ns)
    }

    /// Returns the operations for which the kind still owes an answer in the scope.
    /// `is_live` says whether the invoking command still runs.
    pub fn owed(&self, scope: &Scope, is_live: impl Fn(&Invocation) -> bool) -> Vec<&Attempt> {
        if self.has_answer(scope) {
            return Vec::new();
        }
        // A late answer to an earlier operation says nothing about those that follow the faults.
        let has_late_answer = self.answer_printed_ns >= Some(scope.since_ns);
        let is_owed = |it: &&Attempt| match it.response {
            _ if it.call.at_ns >= scope.since_ns => true,
            Response::Pending => is_live(&it.call),
            _ => it.printed_ns >= scope.since_ns && !has_late_answer,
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

    /// Attributes the traffic of a host to its operations in flight. A history names no servers, so
    /// this assumes that a request closely follows its invocation, and a completion its response.
    pub fn attribute(&mut self, host: &str, traffic: Traffic) {
        let mut calls = Vec::from_iter(self.in_flight.values_mut().filter(|it| it.host == host));
        for call in &mut calls {
            call.responder = traffic.last_sender;
        }
        if let Some(latest) = calls.into_iter().max_by_key(|it| it.line) {
            latest.addressed.extend(traffic.addressed);
        }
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
            let answered_ns = kind.answered_ns.entry(attempt.call.responder).or_default();
            *answered_ns = attempt.call.at_ns.max(*answered_ns);
            *kind.answer_counts.entry(attempt.call.host).or_default() += 1;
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
        self.kinds
            .values()
            .flat_map(|it| it.attempts.values())
            .filter(|it| matches!(it.response, Response::Pending | Response::Info))
            .flat_map(|it| [it.call.line, it.line])
            .collect()
    }

    /// Counts the kinds with an answer in the scope.
    pub fn count_answered(&self, scope: &Scope) -> usize {
        self.kinds
            .values()
            .filter(|it| it.has_answer(scope))
            .count()
    }
}
