//! Reads Jepsen's events from EDN, JSON or Knossos' text log, and pairs them into calls.
//!
//! By default, the order of events in the file is taken as their real-time order. If the events
//! have a `:time` and are not sorted by it, the timestamps are used instead. If a process invokes
//! an operation while another is pending, the pending one is indeterminate. The nemesis is not a
//! client, and neither is a named process that only has `:info` events.
//!
//! Spec: Jepsen's and Knossos' histories (`knossos.history`).

use super::edn::{self, Form};
use super::{FormatError, list_append, quoted};
use rustc_hash::FxHashMap;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Completion {
    /// The operation took effect and returned this value.
    Ok(Form),
    /// The operation had no effect because of the state that it observed, as when a
    /// compare-and-set finds a different value.
    Declined,
    /// The operation had no effect.
    Fail,
    /// The operation is indeterminate: it may have taken effect, or may still do so.
    Info,
}

/// An invocation and its completion.
#[derive(Debug, Clone)]
pub(super) struct Call {
    /// Line of the invocation.
    pub(super) line: usize,
    /// Line of the completion, or of the invocation if there is none.
    pub(super) end_line: usize,
    pub(super) process: u32,
    /// The positions of the invocation and the completion in the order of events.
    pub(super) call: i64,
    pub(super) ret: Option<i64>,
    pub(super) f: String,
    pub(super) key: Option<Form>,
    pub(super) argument: Form,
    pub(super) completion: Completion,
    /// Whether the completion is a `:fail` with `:refused true`.
    pub(super) is_refused: bool,
}

impl Call {
    /// Creates a synthetic call on line 0 that sets up the initial state of an object.
    pub(super) fn at_start(f: &str, value: Form) -> Call {
        Call {
            line: 0,
            end_line: 0,
            process: 0,
            call: 0,
            ret: None,
            f: f.to_owned(),
            key: Some(Form::Nil),
            argument: value,
            completion: Completion::Info,
            is_refused: false,
        }
    }

    /// Returns whether the call returned a single value where a set would return a list. In a
    /// history of additions, this identifies a counter.
    pub(super) fn returns_sum(&self) -> bool {
        matches!(self.f.as_str(), "read" | "increment")
            && matches!(self.completion, Completion::Ok(Form::Atom(_)))
    }
}

/// Returns the calls that took effect or may have. Each becomes one operation, in this order.
pub(super) fn effective(calls: &[Call]) -> impl Iterator<Item = &Call> {
    calls
        .iter()
        .filter(|call| call.completion != Completion::Fail && call.line > 0)
}

/// Parses EDN maps or JSON objects as events, either consecutive or in one vector or list.
pub(super) fn of_edn(text: &str) -> Result<Vec<Call>, FormatError> {
    let mut events = Vec::new();
    edn::read(text, 1, |line, form| {
        events.push(of_map(form.into_untagged(), line)?);
        Ok(())
    })?;
    let first = events.first().map(|event| event.line);
    let calls = paired(events)?;
    match first {
        Some(line) if calls.is_empty() => {
            let reason = "no process invokes an operation, so there is nothing to check";
            Err(FormatError::new(line, ":process", reason))
        }
        _ => Ok(calls),
    }
}

/// Parses the events of a text log, with lines like `INFO  jepsen.util - 3 :invoke :cas [4 2]`.
pub(super) fn of_log(text: &str) -> Result<Vec<Call>, FormatError> {
    let mut events = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        events.extend(of_log_line(line, number)?);
    }
    let calls = paired(events)?;
    if calls.is_empty() {
        let reason = "no line contains an event such as `INFO  jepsen.util - 0 :invoke :read nil`";
        return Err(FormatError::new(1, "first event", reason));
    }
    Ok(calls)
}

/// Formats calls as EDN events, one per line, in time order.
pub(super) fn to_edn<'a>(calls: impl Iterator<Item = &'a Call>) -> Vec<u8> {
    let mut lines: Vec<(i64, String)> = Vec::new();
    for call in calls {
        let line = |kind: &str, value: &Form| {
            let key = call
                .key
                .as_ref()
                .map_or(String::new(), |key| format!(", :key {}", key.show()));
            let process = call.process;
            let f = &call.f;
            let value = value.show();
            format!("{{:process {process}, :type :{kind}, :f :{f}{key}, :value {value}}}\n")
        };
        lines.push((call.call, line("invoke", &call.argument)));
        if let (Completion::Ok(response), Some(ret)) = (&call.completion, call.ret) {
            lines.push((ret, line("ok", response)));
        }
    }
    lines.sort_by_key(|(event, _)| *event);
    lines
        .into_iter()
        .map(|(_, line)| line)
        .collect::<String>()
        .into_bytes()
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    pub(super) fn of_name(name: &str) -> Option<Kind> {
        Some(match name {
            "invoke" => Kind::Invoke,
            "ok" => Kind::Ok,
            "fail" => Kind::Fail,
            "info" => Kind::Info,
            _ => return None,
        })
    }
}

struct Event {
    line: usize,
    process: u32,
    /// The name of a process that has no number in the file.
    name: Option<String>,
    kind: Kind,
    time: Option<Form>,
    f: String,
    key: Option<Form>,
    value: Option<Form>,
    is_refused: bool,
}

/// Returns whether the invocation of the operation `f` must have a value, which may be nil.
pub fn takes_argument(f: &str) -> bool {
    matches!(
        f,
        "write"
            | "cas"
            | "put"
            | "append"
            | "add"
            | "remove"
            | "contains"
            | "enqueue"
            | "txn"
            | "final-read"
            | "poll"
            | "final-poll"
    )
}

/// Returns whether the `ok` of the operation `f` must have a value, which may be nil.
pub fn has_result(f: &str) -> bool {
    matches!(
        f,
        "read"
            | "get"
            | "contains"
            | "dequeue"
            | "drain"
            | "txn"
            | "final-read"
            | "poll"
            | "final-poll"
    )
}

impl Event {
    /// Rejects a key or a value that the checker would have to guess.
    fn validate(&self) -> Result<(), FormatError> {
        let (is_required, what) = match self.kind {
            Kind::Invoke => (takes_argument(&self.f), "argument"),
            Kind::Ok => (has_result(&self.f), "result"),
            Kind::Fail | Kind::Info => return Ok(()),
        };
        // If it counted as nil, a field with another name would make every read agree with every write.
        if is_required && self.value.is_none() {
            let f = &self.f;
            let reason = format!(
                "is missing; it must hold the {what} of the :{f}, even if that is nil or null"
            );
            return Err(FormatError::new(self.line, ":value", reason));
        }
        for (field, form) in [(":key", &self.key), (":value", &self.value)] {
            if let Some(escape) = form.as_ref().and_then(Form::find_unknown_escape) {
                let reason = format!("{} begins no escape of JSON or EDN", quoted(escape));
                return Err(FormatError::new(self.line, field, reason));
            }
        }
        Ok(())
    }
}

/// Pairs events into calls.
fn paired(mut events: Vec<Event>) -> Result<Vec<Call>, FormatError> {
    number_clients(&mut events);
    let mut calls = Calls::default();
    for (event, time) in in_order(events)? {
        calls.push(event, time)?;
    }
    Ok(calls.calls)
}

/// Assigns numbers to named clients, and removes the events of all other named processes.
fn number_clients(events: &mut Vec<Event>) {
    let mut taken = BTreeSet::new();
    let mut clients = BTreeSet::new();
    for event in &*events {
        match &event.name {
            None => {
                taken.insert(event.process);
            }
            Some(name) if event.kind != Kind::Info && name != "nemesis" => {
                clients.insert(name.clone());
            }
            Some(_) => {}
        }
    }
    let free = (0..=u32::MAX).filter(|number| !taken.contains(number));
    let numbers: FxHashMap<String, u32> = clients.into_iter().zip(free).collect();
    events.retain_mut(|event| {
        let number = match &event.name {
            Some(name) => numbers.get(name).copied(),
            None => Some(event.process),
        };
        event.process = number.unwrap_or_default();
        number.is_some()
    });
}

/// Returns the events in time order, each with its position. If the file is already in time order,
/// positions are unique. Otherwise events with the same `:time` share a position.
fn in_order(events: Vec<Event>) -> Result<Vec<(Event, i64)>, FormatError> {
    let times: Result<Vec<Option<i128>>, FormatError> = events
        .iter()
        .map(|event| (event, event.time.as_ref()))
        .map(|(event, time)| time.map(|time| nanoseconds(event, time)).transpose())
        .collect();
    let times = times?;
    if times.iter().flatten().is_sorted() {
        return Ok(events.into_iter().zip(1..).collect());
    }
    if let Some(without) = times.iter().position(Option::is_none) {
        let reason = "is missing, but is required because the events are not sorted by time";
        return Err(FormatError::new(events[without].line, ":time", reason));
    }
    let mut sorted: Vec<(Option<i128>, Event)> = times.into_iter().zip(events).collect();
    sorted.sort_by_key(|(time, _)| *time);
    let mut place = 0;
    let mut last = None;
    Ok(sorted
        .into_iter()
        .map(|(time, event)| {
            place += i64::from(last != time);
            last = time;
            (event, place)
        })
        .collect())
}

/// Parses a time in any unit. The result is scaled by 10^9, so that fractional times can be
/// compared as integers.
fn nanoseconds(event: &Event, time: &Form) -> Result<i128, FormatError> {
    const SCALE: i128 = 1_000_000_000;
    let text = match time.untagged() {
        Form::Atom(text) | Form::Text(text) => text,
        _ => "",
    };
    let whole = text.parse::<i64>().map(|whole| i128::from(whole) * SCALE);
    let fraction = || text.parse::<f64>().ok().filter(|time| time.is_finite());
    let fraction = || fraction().map(|time| (time * SCALE as f64) as i128);
    whole.ok().or_else(fraction).ok_or_else(|| {
        let shown = quoted(time.show());
        let reason =
            format!("{shown} is not a number; omit the times to use the order of the lines");
        FormatError::new(event.line, ":time", reason)
    })
}

#[derive(Default)]
struct Calls {
    calls: Vec<Call>,
    open: FxHashMap<u32, usize>,
}

impl Calls {
    fn push(&mut self, event: Event, time: i64) -> Result<(), FormatError> {
        event.validate()?;
        let process = event.process;
        let value = event.value.unwrap_or(Form::Nil);
        if event.kind == Kind::Invoke {
            self.open.insert(process, self.calls.len());
            self.calls.push(Call {
                line: event.line,
                end_line: event.line,
                process,
                call: time,
                ret: None,
                f: event.f,
                key: event.key,
                argument: value,
                completion: Completion::Info,
                is_refused: false,
            });
            return Ok(());
        }
        let Some(open) = self.open.remove(&process) else {
            // A process may report `:info` more than once.
            if event.kind == Kind::Info {
                return Ok(());
            }
            let reason = format!("process {process} has no pending invocation to complete");
            return Err(FormatError::new(event.line, ":type", reason));
        };
        let call = &mut self.calls[open];
        if call.f != event.f {
            let [end, begin] = [&event.f, &call.f].map(|f| quoted(format!(":{f}")));
            let reason = format!(
                "completion {end} does not match invocation {begin} on line {}",
                call.line
            );
            return Err(FormatError::new(event.line, ":f", reason));
        }
        let is_other = |key: &Form| !key.is_equivalent(call.key.as_ref().unwrap_or(&Form::Nil));
        if event.kind == Kind::Ok && event.key.as_ref().is_some_and(is_other) {
            let reason = format!(
                "differs from the key of the invocation on line {}",
                call.line
            );
            return Err(FormatError::new(event.line, ":key", reason));
        }
        call.end_line = event.line;
        call.is_refused = event.is_refused;
        call.completion = match event.kind {
            Kind::Info | Kind::Invoke => return Ok(()),
            Kind::Ok => Completion::Ok(value),
            Kind::Fail if call.is_refused && call.f == "cas" => Completion::Declined,
            Kind::Fail => Completion::Fail,
        };
        call.ret = Some(time);
        Ok(())
    }
}

/// Parses an event from a map with `:process`, `:type`, `:f`, `:value` and optionally `:key`.
fn of_map(form: Form, line: usize) -> Result<Event, FormatError> {
    let invalid = |field, reason: &str| Err(FormatError::new(line, field, reason));
    if !matches!(form, Form::Map(_)) {
        let reason = format!("expected a map, found {}", quoted(form.show()));
        return invalid("event", &reason);
    }
    let (process, name) = match form.get("process") {
        None | Some(Form::Nil) => return invalid(":process", "is missing"),
        Some(Form::Atom(token)) if token.parse::<i64>().is_ok() => match token.parse::<u32>() {
            Ok(number) => (number, None),
            Err(_) => return invalid(":process", "is not a number from 0 to 2^32 - 1"),
        },
        // Some recorders write every value as a string.
        Some(form) => {
            let name = form.name().map_or_else(|| form.show(), str::to_owned);
            let number = name.parse::<u32>().ok();
            (number.unwrap_or_default(), number.is_none().then_some(name))
        }
    };
    let Some(kind) = form
        .get("type")
        .and_then(Form::name)
        .and_then(Kind::of_name)
    else {
        return invalid(":type", "must be one of :invoke, :ok, :fail, :info");
    };
    let f = match form.get("f").and_then(Form::name) {
        Some(f) => f.to_owned(),
        None if name.is_some() => String::new(),
        // Elle does not require `:f`.
        None if form.get("value").is_some_and(list_append::is_transaction) => "txn".to_owned(),
        None => return invalid(":f", "is missing or is not a keyword"),
    };
    let is_refused = match form.get("refused") {
        None | Some(Form::Nil) => false,
        Some(Form::Atom(token)) if token == "false" => false,
        Some(Form::Atom(token)) if token == "true" && kind == Kind::Fail => true,
        Some(_) => return invalid(":refused", "must be false, or true with the type :fail"),
    };
    Ok(Event {
        is_refused,
        line,
        process,
        name,
        kind,
        time: form.get("time").filter(|time| **time != Form::Nil).cloned(),
        f,
        key: form.get("key").filter(|key| **key != Form::Nil).cloned(),
        value: form.into_value("value"),
    })
}

/// Returns the text after the name of the logger that prints operations, which is `jepsen.print` in
/// current releases of Jepsen.
pub(super) fn after_logger(text: &str) -> Option<&str> {
    text.match_indices("jepsen.").find_map(|(at, prefix)| {
        let name = &text[at + prefix.len()..];
        name.strip_prefix("util").or(name.strip_prefix("print"))
    })
}

/// Parses a line of a text log. Returns `None` if the line is not an event.
fn of_log_line(line: &str, number: usize) -> Result<Option<Event>, FormatError> {
    // The layouts of Knossos' logs, of `jepsen.log`, and of the console.
    let separators = [" - ", ": ", " "];
    let Some(rest) = after_logger(line)
        .and_then(|rest| separators.iter().find_map(|one| rest.strip_prefix(one)))
    else {
        return Ok(None);
    };
    let mut words = rest.split_ascii_whitespace();
    let (Some(process), Some(kind)) = (words.next(), words.next()) else {
        return Ok(None);
    };
    let is_number = process.bytes().all(|byte| byte.is_ascii_digit());
    // Skip other log lines and the nemesis, which neither invoke nor complete operations.
    if !is_number && !matches!(kind, ":invoke" | ":ok" | ":fail") {
        return Ok(None);
    }
    // The line holds the values of an event map without the keys. An error may follow them as plain
    // text, which need not be valid EDN.
    let mut names = ["process", "type", "f", "value"].into_iter();
    let mut entries = Vec::new();
    let read = edn::read(rest, number, |_, form| {
        entries.extend(names.next().map(|name| (Form::Text(name.to_owned()), form)));
        Ok(())
    });
    if let Some(name) = names.next() {
        read?;
        return Err(FormatError::new(number, name, "is missing"));
    }
    of_map(Form::Map(entries), number).map(Some)
}
