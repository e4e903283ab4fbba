//! Converts Jepsen's calls into histories of the models.
//!
//! With `:key`, or if every value is a pair `[key value]` (`jepsen.independent`), each key is a
//! separate object.
//!
//! Spec: the corresponding workloads of Jepsen and Knossos, and Porcupine's key-value logs.

use super::edn::{self, Form};
use super::events::{Call, Completion, effective};
use super::read::ModelName;
use super::{FormatError, ModelHistory, quoted};
use crate::log::Function;
use crate::models::{
    Counter, Keyed, Lock, LockOp, Mutex, MutexOp, NIL, Queue, QueueOp, QueueOutcome, Register,
    RegisterOp, RegisterOutcome, Set, SetOp, SetOutcome, Symbol, Symbols, Text, TextOp,
    TextOutcome,
};
use crate::{Model, Operation};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use strum::VariantNames;

/// The operations that each model supports.
const REQUESTS: [(ModelName, &[&str]); 9] = [
    (ModelName::Register, &["read", "write", "cas"]),
    (ModelName::KeyValue, &["get", "put", "append"]),
    (ModelName::Set, &["add", "remove", "contains", "read"]),
    (ModelName::Queue, &["enqueue", "dequeue", "drain"]),
    (ModelName::Mutex, &["acquire", "release"]),
    (ModelName::Lock, &["acquire", "release", "expire"]),
    (ModelName::Counter, &["add", "increment", "read"]),
    (ModelName::ListAppend, &["txn"]),
    (ModelName::Log, Function::VARIANTS),
];

/// Returns the operation that is used to set up the initial state of an object.
fn init_operation(model: ModelName) -> &'static str {
    match model {
        ModelName::Register => "write",
        ModelName::KeyValue => "put",
        ModelName::Set | ModelName::Counter => "add",
        ModelName::Queue => "enqueue",
        ModelName::Mutex | ModelName::Lock => "acquire",
        ModelName::ListAppend => "txn",
        ModelName::Log => "append",
    }
}

/// Returns the calls that initialise an object of `model` to `start`, an EDN form.
pub(super) fn at_start(model: ModelName, start: &str) -> Result<Vec<Call>, FormatError> {
    let mut forms = Vec::new();
    // Wrap the value in a list, so that a list value is read as one form.
    edn::read(&format!("({start}\n)"), 1, |_, form| {
        forms.push(form);
        Ok(())
    })
    .map_err(start_error)?;
    let put = |value: Form| Call::at_start(init_operation(model), value);
    let holds_many = matches!(model, ModelName::Set | ModelName::Queue);
    Ok(match <[Form; 1]>::try_from(forms) {
        Ok([Form::Nil]) => Vec::new(),
        Ok([Form::Seq(all) | Form::Set(all)]) if holds_many => all.into_iter().map(put).collect(),
        Ok([one]) => vec![put(one)],
        Err(_) => {
            let reason = format!("{} is not a single value", quoted(start));
            return Err(FormatError::new(1, "--start", reason));
        }
    })
}

fn start_error(error: FormatError) -> FormatError {
    FormatError::new(1, "--start", error.reason)
}

/// Operations that take no argument.
const WITHOUT_ARGUMENT: [&str; 5] = ["read", "dequeue", "drain", "acquire", "release"];

/// Infers the model that supports all of the calls.
pub(super) fn model_of(calls: &[Call]) -> Result<ModelName, FormatError> {
    if calls.iter().any(|call| call.f == "txn") {
        return Ok(ModelName::ListAppend);
    }
    if calls.iter().any(|call| call.f == "final-read") {
        return Ok(ModelName::Log);
    }
    // Sets and counters both have `:add` and `:read`, but reading a set returns a list.
    let counts = calls.iter().any(Call::returns_sum);
    let model = REQUESTS.iter().find(|(model, requests)| {
        (*model != ModelName::Set || !counts)
            && calls.iter().all(|call| requests.contains(&&*call.f))
    });
    if let Some((model, _)) = model {
        return Ok(*model);
    }
    let Some(first) = calls.iter().find(|call| call.f != "read") else {
        return Ok(ModelName::Register);
    };
    let Some((model, requests)) = REQUESTS.iter().find(|(_, fs)| fs.contains(&&*first.f)) else {
        let known = REQUESTS.map(|(model, fs)| format!("{model} (:{})", fs.join(", :")));
        let f = quoted(format!(":{}", first.f));
        let known = known.join(", ");
        let reason = format!("{f} is not an operation of any known model; the models are: {known}");
        return Err(invalid(first, ":f", reason));
    };
    match calls.iter().find(|call| !requests.contains(&&*call.f)) {
        Some(other) => {
            let line = first.line;
            let f = quoted(format!(":{}", other.f));
            let reason = format!(
                "{f} is not an operation of a {model}, which line {line} implies; select the model with --model"
            );
            Err(invalid(other, ":f", reason))
        }
        None => Ok(*model),
    }
}

fn invalid(call: &Call, field: &str, reason: impl Into<String>) -> FormatError {
    FormatError::new(call.line, field, reason)
}

/// Builds the error for a completion that has an invalid value.
fn invalid_result(call: &Call, reason: impl Into<String>) -> FormatError {
    FormatError::new(call.end_line, ":value", reason)
}

/// Normalises calls. Splits each value `[key value]` of a `jepsen.independent` history into key and
/// value. Expands each `:drain` into one concurrent `:dequeue` per returned element.
pub(super) fn normalise(mut calls: Vec<Call>) -> Result<Vec<Call>, FormatError> {
    if is_independent(&calls)? {
        calls.iter_mut().try_for_each(split_key)?;
    }
    calls.iter().try_for_each(check_completion)?;
    if calls.iter().any(|call| call.f == "drain") {
        expand_drains(calls)
    } else {
        Ok(calls)
    }
}

/// Returns whether the values include a key. They do if operations such as `:read` are invoked with
/// `[key nil]`. In a history without such operations, they do if every `:cas` has a key.
///
/// # Errors
/// Only some of the reads look as if they had a key, so that either interpretation is a guess.
fn is_independent(calls: &[Call]) -> Result<bool, FormatError> {
    if calls.iter().any(|call| call.key.is_some()) {
        return Ok(false);
    }
    let with_f = |names: &'static [&str]| calls.iter().filter(move |it| names.contains(&&*it.f));
    let asks_key = |call: &Call| matches!(elements_of(&call.argument), [_, Form::Nil]);
    if with_f(&WITHOUT_ARGUMENT).next().is_none() {
        let has_key = |cas: &Call| match elements_of(&cas.argument) {
            [_, _, _] => true,
            [key, change] if is_scalar(key) => elements_of(change).len() == 2,
            _ => false,
        };
        return Ok(with_f(&["cas"]).next().is_some() && with_f(&["cas"]).all(has_key));
    }
    if with_f(&WITHOUT_ARGUMENT).all(asks_key) {
        return Ok(true);
    }
    let reads = || with_f(&["read", "dequeue", "drain"]);
    let is_pair = |call: &Call| elements_of(&call.argument).len() == 2;
    let may_have_keys = reads().any(asks_key) || reads().all(is_pair);
    match reads().find(|call| may_have_keys && !asks_key(call)) {
        Some(call) => {
            let reason = format!(
                "{} leaves it open whether the values include a key; invoke every :{} with [key nil] if they do, and with nil otherwise",
                quoted(call.argument.show()),
                call.f
            );
            Err(invalid(call, ":value", reason))
        }
        None => Ok(false),
    }
}

/// Returns the elements of a list or vector, or an empty slice for any other form.
pub(super) fn elements_of(form: &Form) -> &[Form] {
    match form.untagged() {
        Form::Seq(elements) => elements,
        _ => &[],
    }
}

pub(super) fn is_scalar(form: &Form) -> bool {
    matches!(form.untagged(), Form::Atom(_) | Form::Text(_))
}

/// Moves the key out of a call's values: `[key value]`, or `[key old new]` for a `:cas`.
fn split_key(call: &mut Call) -> Result<(), FormatError> {
    let is_cas = call.f == "cas";
    let split = |form: &Form, line: usize| match elements_of(form) {
        [key, change @ ..] if is_cas && change.len() == 2 => {
            Ok((key.clone(), Form::Seq(change.to_vec())))
        }
        _ => pair(form, line),
    };
    let (key, argument) = split(&call.argument, call.line)?;
    if let Completion::Ok(response) = &call.completion {
        let (returned, response) = split(response, call.end_line)?;
        if !returned.is_equivalent(&key) {
            let returned = quoted(returned.show());
            let line = call.line;
            let reason = format!("{returned} is not the key of the invocation on line {line}");
            return Err(invalid_result(call, reason));
        }
        call.completion = Completion::Ok(response);
    }
    call.key = Some(key);
    call.argument = argument;
    Ok(())
}

/// Rejects an `:ok` completion that contradicts its invocation, because the models would ignore its
/// value.
fn check_completion(call: &Call) -> Result<(), FormatError> {
    let Completion::Ok(response) = &call.completion else {
        return Ok(());
    };
    let is_false = matches!(response, Form::Atom(token) if token == "false");
    match call.f.as_str() {
        "cas" | "acquire" if is_false => {
            let reason = "an operation with the type :ok has succeeded, but its value is false; use the type :fail if it had no effect";
            Err(invalid_result(call, reason))
        }
        "write" | "put" | "append" | "add" | "enqueue"
            if call.argument == Form::Nil && *response != Form::Nil =>
        {
            let value = quoted(response.show());
            let line = call.line;
            let reason = format!(
                "is {value}, but nil in the invocation on line {line}; put the written value in both events"
            );
            Err(invalid_result(call, reason))
        }
        _ => Ok(()),
    }
}

fn pair(form: &Form, line: usize) -> Result<(Form, Form), FormatError> {
    match elements_of(form) {
        [first, second] => Ok((first.clone(), second.clone())),
        _ => {
            let reason = format!("{} is not a pair", quoted(form.show()));
            Err(FormatError::new(line, ":value", reason))
        }
    }
}

fn expand_drains(argument: Vec<Call>) -> Result<Vec<Call>, FormatError> {
    let mut fresh = argument.iter().map(|call| call.process).max().unwrap_or(0);
    // The dequeues overlap, so each needs its own process.
    let mut dequeue = |drain: &Call, completion: Completion| {
        fresh = fresh.saturating_add(1);
        Call {
            f: "dequeue".to_owned(),
            process: fresh,
            argument: Form::Nil,
            completion,
            ..drain.clone()
        }
    };
    let queue_of = |call: &Call| call.key.as_ref().map(Form::show);
    let mut calls = Vec::with_capacity(argument.len());
    // For each queue, the first indeterminate drain and the number of elements that it may have
    // taken.
    let mut indeterminate: BTreeMap<Option<String>, (Call, i64)> = BTreeMap::new();
    for mut call in argument {
        if call.f != "drain" {
            calls.push(call);
            continue;
        }
        // The result is taken out, because each dequeue is a copy of the rest.
        let completion = match std::mem::replace(&mut call.completion, Completion::Info) {
            Completion::Ok(result) => Completion::Ok(result.into_untagged()),
            other => other,
        };
        match completion {
            Completion::Fail if call.is_refused => calls.push(dequeue(&call, Completion::Fail)),
            Completion::Fail | Completion::Declined | Completion::Ok(Form::Nil) => {}
            Completion::Ok(Form::Seq(elements)) => {
                calls.extend(
                    elements
                        .into_iter()
                        .map(|element| dequeue(&call, Completion::Ok(element))),
                );
            }
            Completion::Ok(other) => {
                let found = quoted(other.show());
                let reason = format!("expected a list as the result, found {found}");
                return Err(invalid_result(&call, reason));
            }
            Completion::Info => drop(indeterminate.entry(queue_of(&call)).or_insert((call, 0))),
        }
    }
    // The first indeterminate drain of a queue may have taken every element that no other operation
    // took, at any time after its call, so later indeterminate drains make no difference.
    for call in effective(&calls) {
        if let Some((_, left)) = indeterminate.get_mut(&queue_of(call)) {
            *left += match (call.f.as_str(), &call.completion) {
                ("enqueue", _) => 1,
                ("dequeue", Completion::Ok(element)) if *element != Form::Nil => -1,
                _ => 0,
            };
        }
    }
    for (drain, left) in indeterminate.values() {
        calls.extend((0..*left).map(|_| dequeue(drain, Completion::Info)));
    }
    Ok(calls)
}

pub(super) fn symbol(symbols: &mut Symbols, form: &Form) -> Symbol {
    match form {
        Form::Nil => NIL,
        Form::Atom(token) => symbols.number(token),
        form => symbols.number(&form.show()),
    }
}

/// The request of a call, and its outcome if known.
type Converted<M> = Result<(<M as Model>::Op, Option<<M as Model>::Outcome>), FormatError>;

/// Builds the history for a model. `convert` turns a call and its result into an operation. Calls
/// that had no effect are omitted.
fn model_history<M: Model<Key = ()>>(
    name: ModelName,
    calls: &[Call],
    model: impl FnOnce(Arc<Symbols>) -> M,
    mut convert: impl FnMut(&mut Symbols, &Call, Option<&Form>) -> Converted<M>,
) -> Result<ModelHistory<Keyed<M>>, FormatError> {
    let mut symbols = Symbols::default();
    let mut history = Vec::with_capacity(calls.len());
    let mut lines = Vec::new();
    let at_start: Result<Vec<M::Op>, FormatError> = calls
        .iter()
        .filter(|call| call.line == 0)
        .map(|call| convert(&mut symbols, call, None).map(|(op, _)| op))
        .collect();
    let at_start = at_start.map_err(start_error)?;
    let requests = REQUESTS
        .iter()
        .find(|(model, _)| *model == name)
        .map_or(&[][..], |(_, requests)| requests);
    for call in effective(calls) {
        if !requests.contains(&&*call.f) {
            let f = quoted(format!(":{}", call.f));
            let reason = format!("{f} is not an operation of a {name}");
            return Err(invalid(call, ":f", reason));
        }
        let key = call
            .key
            .as_ref()
            .map_or(NIL, |key| symbol(&mut symbols, key));
        let response = match &call.completion {
            Completion::Ok(response) => Some(response),
            Completion::Declined => Some(&call.argument),
            Completion::Info | Completion::Fail => None,
        };
        let (op, outcome) = convert(&mut symbols, call, response)?;
        history.push(Operation {
            client: call.process,
            call: call.call,
            ret: call.ret,
            op: (key, op),
            outcome,
        });
        lines.push(u32::try_from(call.line).unwrap_or(u32::MAX));
    }
    let symbols = Arc::new(symbols);
    let model = model(symbols.clone());
    let put = |state, op| model.step(&state, op, None).unwrap_or(state);
    let start = at_start.iter().fold(model.start(&()), put);
    Ok(ModelHistory {
        name: name.into(),
        model: Keyed {
            model,
            symbols,
            start: (!at_start.is_empty()).then_some(start),
        },
        history,
        lines,
    })
}

pub(super) fn registers(calls: &[Call]) -> Result<ModelHistory<Keyed<Register>>, FormatError> {
    let name = ModelName::Register;
    let model = |symbols| Register { symbols };
    model_history(name, calls, model, |symbols, call, response| {
        let op = match call.f.as_str() {
            "read" => RegisterOp::Read,
            "write" => RegisterOp::Write(symbol(symbols, &call.argument)),
            _ => {
                let (from, to) = pair(&call.argument, call.line)?;
                RegisterOp::Cas(symbol(symbols, &from), symbol(symbols, &to))
            }
        };
        let outcome = response.map(|response| match op {
            RegisterOp::Read => RegisterOutcome::Value(symbol(symbols, response)),
            RegisterOp::Write(_) => RegisterOutcome::Done,
            RegisterOp::Cas(..) => {
                RegisterOutcome::Swapped(call.completion != Completion::Declined)
            }
        });
        Ok((op, outcome))
    })
}

pub(super) fn texts(calls: &[Call]) -> Result<ModelHistory<Keyed<Text>>, FormatError> {
    let text = |form: &Form| -> Arc<str> {
        match form {
            Form::Text(text) => text.as_str().into(),
            Form::Nil => "".into(),
            form => form.show().into(),
        }
    };
    let name = ModelName::KeyValue;
    let model = |_| Text;
    model_history(name, calls, model, |_, call, response| {
        if call.key.is_none() {
            return Err(invalid(call, ":key", "is missing"));
        }
        let op = match call.f.as_str() {
            "get" => TextOp::Get,
            "put" => TextOp::Put(text(&call.argument)),
            _ => TextOp::Append(text(&call.argument)),
        };
        let outcome = response.map(|response| match op {
            TextOp::Get => TextOutcome::Text(text(response)),
            TextOp::Put(_) | TextOp::Append(_) => TextOutcome::Done,
        });
        Ok((op, outcome))
    })
}

pub(super) fn sets(calls: &[Call]) -> Result<ModelHistory<Keyed<Set>>, FormatError> {
    let model = |symbols| Set { symbols };
    model_history(ModelName::Set, calls, model, |symbols, call, response| {
        let op = match call.f.as_str() {
            "read" => SetOp::Read,
            "add" => SetOp::Add(symbol(symbols, &call.argument)),
            "remove" => SetOp::Remove(symbol(symbols, &call.argument)),
            _ => SetOp::Contains(symbol(symbols, &call.argument)),
        };
        let outcome = match (&op, response.map(Form::untagged)) {
            (_, None) => None,
            (SetOp::Read, Some(Form::Nil)) => Some(elements(symbols, &[])),
            (SetOp::Add(_) | SetOp::Remove(_), Some(_)) => Some(SetOutcome::Done),
            (SetOp::Contains(_), Some(Form::Atom(observed)))
                if observed == "true" || observed == "false" =>
            {
                Some(SetOutcome::Returned(observed == "true"))
            }
            (SetOp::Read, Some(Form::Seq(list) | Form::Set(list))) => Some(elements(symbols, list)),
            (SetOp::Contains(_) | SetOp::Read, Some(response)) => {
                let reason = format!(
                    "{} is not a valid result for a set; for a counter, use --model counter",
                    quoted(response.show())
                );
                return Err(invalid_result(call, reason));
            }
        };
        Ok((op, outcome))
    })
}

fn elements(symbols: &mut Symbols, list: &[Form]) -> SetOutcome {
    let mut elements = BTreeSet::new();
    for element in list {
        let element = symbol(symbols, element);
        if !elements.insert(element) {
            return SetOutcome::Repeated(element);
        }
    }
    SetOutcome::Elements(elements)
}

pub(super) fn queues(calls: &[Call]) -> Result<ModelHistory<Keyed<Queue>>, FormatError> {
    let model = |symbols| Queue { symbols };
    model_history(ModelName::Queue, calls, model, |symbols, call, response| {
        let op = match call.f.as_str() {
            "enqueue" => QueueOp::Enqueue(symbol(symbols, &call.argument)),
            _ => QueueOp::Dequeue,
        };
        let outcome = response.map(|response| match (&op, response) {
            (QueueOp::Enqueue(_), _) => QueueOutcome::Done,
            (QueueOp::Dequeue, Form::Nil) => QueueOutcome::Empty,
            (QueueOp::Dequeue, first) => QueueOutcome::Element(symbol(symbols, first)),
        });
        Ok((op, outcome))
    })
}

pub(super) fn mutexes(calls: &[Call]) -> Result<ModelHistory<Keyed<Mutex>>, FormatError> {
    let name = ModelName::Mutex;
    let model = |_| Mutex;
    model_history(name, calls, model, |_, call, response| {
        let op = match call.f.as_str() {
            "acquire" => MutexOp::Acquire,
            _ => MutexOp::Release,
        };
        Ok((op, response.map(|_| !call.is_refused)))
    })
}

/// Builds a lock history. The holder is the `:value` of the acquire, or the process if there is
/// none.
///
/// A release or session expiry can identify the holder by that value, by the acquiring process, or
/// by the result of the acquire. A release or expiry without a value refers to the holder in the
/// same process's most recent acquire.
pub(super) fn locks(calls: &[Call]) -> Result<ModelHistory<Keyed<Lock>>, FormatError> {
    let process = |number: u32| format!("process {number}");
    // The holders whose acquire had no value, keyed by process number and by the acquire's result.
    let mut unnamed: BTreeMap<String, String> = BTreeMap::new();
    let mut named: BTreeSet<String> = BTreeSet::new();
    for call in effective(calls).filter(|call| call.f == "acquire") {
        match (&call.argument, &call.completion) {
            (Form::Nil, completion) => {
                unnamed.insert(call.process.to_string(), process(call.process));
                if let Completion::Ok(response) = completion {
                    unnamed.insert(response.show(), process(call.process));
                }
            }
            (name, _) => {
                named.insert(name.show());
            }
        }
    }
    let mut last: BTreeMap<u32, String> = BTreeMap::new();
    let model = |symbols| Lock { symbols };
    model_history(ModelName::Lock, calls, model, |symbols, call, response| {
        // An acquire from `--start`, which has line 0, may identify its holder by process number.
        let takes = call.f == "acquire" && call.line > 0;
        let by = match call.argument.show() {
            _ if call.argument == Form::Nil && takes => process(call.process),
            _ if call.argument == Form::Nil => last
                .get(&call.process)
                .cloned()
                .unwrap_or_else(|| process(call.process)),
            name if takes || named.contains(&name) => name,
            name => unnamed.get(&name).cloned().unwrap_or(name),
        };
        if takes && !call.is_refused {
            last.insert(call.process, by.clone());
        }
        let by = symbols.number(&by);
        let op = match call.f.as_str() {
            "acquire" => LockOp::Acquire(by),
            "release" => LockOp::Release(by),
            _ => LockOp::Expire(by),
        };
        Ok((op, response.map(|_| !call.is_refused)))
    })
}

/// Builds a counter history. `:add` has the amount as its value, as in Jepsen. `:increment` may
/// have an amount, and may return the new sum. A result that merely echoes the request is ignored.
pub(super) fn counters(calls: &[Call]) -> Result<ModelHistory<Keyed<Counter>>, FormatError> {
    let name = ModelName::Counter;
    let model = |_| Counter;
    model_history(name, calls, model, |_, call, response| {
        let observed = match response {
            None => None,
            Some(_) if call.f == "add" => Some(None),
            Some(Form::Nil) => Some((call.f == "read").then_some(0)),
            Some(same) if call.f == "increment" && *same == call.argument => Some(None),
            Some(sum) => Some(Some(number(sum, call.end_line)?)),
        };
        let added = match call.f.as_str() {
            "add" => number(&call.argument, call.line)?,
            "increment" if call.argument == Form::Nil => 1,
            "increment" => number(&call.argument, call.line)?,
            _ => 0,
        };
        Ok((added, observed))
    })
}

fn number(form: &Form, line: usize) -> Result<i64, FormatError> {
    if let Form::Atom(token) = form.untagged()
        && let Ok(number) = token.parse()
    {
        return Ok(number);
    }
    let reason = format!("{} is not an integer", quoted(form.show()));
    Err(FormatError::new(line, ":value", reason))
}
