//! Tracks which kinds of operations get answers, for the recovery check.
//!
//! An *answer* is an `ok`, or a `fail` that the state of the model explains. That state is estimated
//! from the completions so far, because the checker sees the history only after the run.

use regex_lite::Regex;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

/// The kinds of operations of a history, and the objects on which they operate.
#[derive(Default)]
pub struct Answers {
    kinds: BTreeMap<String, Kind>,
    /// By key.
    objects: BTreeMap<String, Object>,
    /// By process.
    in_flight: BTreeMap<usize, Invocation>,
    last_answer_ns: Option<u64>,
    /// A counter also has `add`, and a log has `remove`, but only a set can refuse them.
    is_set: bool,
}

/// The beginning of an operation.
pub struct Invocation {
    /// The index of its line in the history.
    pub line: usize,
    pub at_ns: u64,
    pub host: String,
    pub f: String,
    pub key: String,
    pub argument: Value,
}

/// The end of an operation.
#[derive(Clone, Copy)]
pub enum Response<'a> {
    Ok { value: &'a Value },
    Fail { error: Option<&'a Value> },
    Info,
}

/// The operations with one `f`. Transactions that write and those that only read are two kinds.
#[derive(Default)]
pub struct Kind {
    has_succeeded: bool,
    /// The latest invocation time of an operation that was answered.
    pub answered_ns: u64,
    /// The operations without an answer, by the line of their invocation.
    pub attempts: BTreeMap<usize, Attempt>,
}

/// An operation that is in flight, or has ended without an answer.
pub struct Attempt {
    pub host: String,
    /// The index and the time of its latest line in the history.
    pub line: usize,
    pub printed_ns: u64,
}

impl Answers {
    pub fn new(model: Option<&str>) -> Answers {
        Answers {
            is_set: model == Some("set"),
            ..Answers::default()
        }
    }

    pub fn invoke(&mut self, process: usize, call: Invocation) {
        let attempt = Attempt {
            host: call.host.clone(),
            line: call.line,
            printed_ns: call.at_ns,
        };
        let kind = self.kinds.entry(call.kind()).or_default();
        kind.attempts.insert(call.line, attempt);
        self.in_flight.insert(process, call);
    }

    /// Records the `line` that completes the operation of a process.
    pub fn complete(&mut self, process: usize, line: usize, now_ns: u64, response: Response) {
        let call = self
            .in_flight
            .remove(&process)
            .expect("the history is well-formed");
        let kind = self.kinds.entry(call.kind()).or_default();
        let object = self.objects.entry(call.key.clone()).or_default();
        let answer = match response {
            Response::Ok { value } => {
                kind.has_succeeded = true;
                object.apply(process, &call, line, value);
                Answer::Certain
            }
            Response::Fail { error } if error.is_some_and(|it| reports_outage(&call.f, it)) => {
                Answer::None
            }
            Response::Fail { .. } => object.explain(process, &call, self.is_set),
            Response::Info => {
                object.doubt(&call);
                Answer::None
            }
        };
        if answer == Answer::Certain {
            self.last_answer_ns = self.last_answer_ns.max(Some(call.at_ns));
        }
        if answer != Answer::None {
            kind.answered_ns = kind.answered_ns.max(call.at_ns);
            kind.attempts = kind.attempts.split_off(&(call.line + 1));
        } else if let Some(attempt) = kind.attempts.get_mut(&call.line) {
            attempt.line = line;
            attempt.printed_ns = now_ns;
        }
    }

    /// Makes the operations in flight on a machine indeterminate, because it has restarted.
    pub fn abandon(&mut self, host: &str) {
        for (_, call) in self.in_flight.extract_if(.., |_, call| call.host == host) {
            self.objects
                .entry(call.key.clone())
                .or_default()
                .doubt(&call);
        }
    }

    /// True if an operation that was invoked at `since_ns` or later has certainly been answered.
    pub fn has_any(&self, since_ns: u64) -> bool {
        self.last_answer_ns >= Some(since_ns)
    }

    /// The kinds that used to succeed, but have no answer to an operation invoked since `since_ns`.
    pub fn missing(&self, since_ns: u64) -> impl Iterator<Item = (&String, &Kind)> {
        self.kinds
            .iter()
            .filter(move |(_, kind)| kind.has_succeeded && kind.answered_ns < since_ns)
    }
}

impl Invocation {
    fn kind(&self) -> String {
        let mut steps = self.argument.as_array().into_iter().flatten();
        match self.f.as_str() {
            "txn" if steps.any(|step| step[0] == "append") => "writing txn".into(),
            "txn" => "read-only txn".into(),
            f => f.into(),
        }
    }
}

/// True if the `error` of a `fail` says that the system could not evaluate the operation.
fn reports_outage(f: &str, error: &Value) -> bool {
    static OUTAGE: LazyLock<Regex> = LazyLock::new(|| {
        let pattern = concat!(
            r"(?i)connect(ed|ing)?\b|connect(ion)?.?(error|exception)|(no|lost|closed|bad) connection",
            r"|connection.*(refused|reset|closed|los[st]|fail|abort|broken|timed)|econn|unreachable|broken ?pipe",
            r"|(errno|os error) (5|28|30)\b|\be(io|nospc|pipe|rofs)\b|(i/?o|input/output) error|no space|\bdisk\b",
            r"|read.?only|not?.?(the )?(leader|primary)|quorum",
        );
        Regex::new(pattern).expect("the pattern is well-formed")
    });
    static NO_RESULT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new("(?i)timed? ?out|deadline|unavailable").expect("the pattern is well-formed")
    });
    // The wait for a held lock or an empty queue ends with the same words.
    let may_wait = matches!(f, "acquire" | "dequeue" | "drain");
    let text = error.to_string();
    OUTAGE.is_match(&text) || !may_wait && NO_RESULT.is_match(&text)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    None,
    /// A refusal that is right if an indeterminate operation has taken effect.
    Possible,
    Certain,
}

/// The state of one key. Each model uses one of the first four fields.
#[derive(Default)]
struct Object {
    /// The value of a register, once an operation has shown it.
    value: Option<Value>,
    /// For each element of a queue, its acknowledged enqueues minus its dequeues. That is negative
    /// if the enqueue is in flight or indeterminate.
    queued: BTreeMap<String, i64>,
    holder: Option<Holder>,
    /// The elements of a set.
    elements: BTreeSet<String>,
    /// How many indeterminate changes may explain a refusal.
    doubts: i64,
}

/// The process that holds a lock.
#[derive(Clone, Copy)]
struct Holder {
    process: usize,
    /// The index of the line that completes its `acquire`.
    line: usize,
}

impl Object {
    /// Records the `ok` on `line`.
    fn apply(&mut self, process: usize, call: &Invocation, line: usize, result: &Value) {
        match call.f.as_str() {
            "read" => {
                self.observe(result);
                let elements = result.as_array().into_iter().flatten();
                self.elements = elements.map(Value::to_string).collect();
            }
            "contains" if *result == true => _ = self.elements.insert(call.argument.to_string()),
            "contains" => _ = self.elements.remove(&call.argument.to_string()),
            "write" => self.observe(&call.argument),
            "cas" => self.observe(&call.argument[1]),
            "enqueue" => self.count(&call.argument, 1),
            "dequeue" if !result.is_null() => self.count(result, -1),
            "dequeue" | "drain" => *self = Object::default(),
            "acquire" => {
                self.holder = Some(Holder { process, line });
                self.doubts = 0;
            }
            "release" | "expire" if self.is_held_by(process) => self.holder = None,
            // Any process can release a mutex, but an earlier release belongs to the previous holder.
            "release" => _ = self.holder.take_if(|it| it.line < call.line),
            "add" => _ = self.elements.insert(call.argument.to_string()),
            "remove" => _ = self.elements.remove(&call.argument.to_string()),
            _ => {}
        }
    }

    fn is_held_by(&self, process: usize) -> bool {
        self.holder.is_some_and(|it| it.process == process)
    }

    fn count(&mut self, element: &Value, change: i64) {
        let element = element.to_string();
        let count = self.queued.remove(&element).unwrap_or(0) + change;
        if count != 0 {
            self.queued.insert(element, count);
        }
    }

    /// The number of acknowledged elements that no dequeue has returned.
    fn length(&self) -> i64 {
        self.queued.values().filter(|count| **count > 0).sum()
    }

    fn observe(&mut self, value: &Value) {
        self.value = Some(value.clone());
        self.doubts = 0;
    }

    /// Records an operation that may have taken effect.
    fn doubt(&mut self, call: &Invocation) {
        match call.f.as_str() {
            "write" | "cas" | "dequeue" | "acquire" | "release" | "expire" => self.doubts += 1,
            "drain" => self.doubts = self.doubts.max(self.length()),
            "add" => _ = self.elements.insert(call.argument.to_string()),
            "remove" => _ = self.elements.remove(&call.argument.to_string()),
            _ => {}
        }
    }

    /// Returns whether the state explains why an operation has failed.
    fn explain(&self, process: usize, call: &Invocation, is_set: bool) -> Answer {
        let has_element = || self.elements.contains(&call.argument.to_string());
        match call.f.as_str() {
            "cas" if self.value.is_none() => Answer::Possible,
            "cas" if self.value.as_ref() != Some(&call.argument[0]) => Answer::Certain,
            "dequeue" | "drain" if self.length() == 0 => Answer::Certain,
            "dequeue" | "drain" if self.length() <= self.doubts => Answer::Possible,
            "acquire" if self.holder.is_some() => Answer::Certain,
            "release" | "expire" if !self.is_held_by(process) => Answer::Possible,
            "cas" | "acquire" | "release" if self.doubts > 0 => Answer::Possible,
            "add" if is_set && has_element() => Answer::Possible,
            "remove" if is_set && !has_element() => Answer::Possible,
            _ => Answer::None,
        }
    }
}
