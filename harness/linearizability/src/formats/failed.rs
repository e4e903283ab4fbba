//! Finds the failed operation whose value another operation observed: an aborted read.
//!
//! Failed operations are not part of the checked history, so the search cannot cite them in a
//! violation.

use super::edn::Form;
use super::events::{Call, Completion, effective};
use super::quoted;
use std::cell::OnceCell;
use std::collections::BTreeMap;

pub(super) struct FailedWrites<'a> {
    calls: &'a [Call],
    /// Built on first use, because most histories are valid.
    index: OnceCell<Index<'a>>,
}

struct Index<'a> {
    /// The call of each operation in the history.
    operations: Vec<&'a Call>,
    /// The failed calls by key and by the value that they would have written, oldest first. A
    /// failed addition to a counter is also listed under the sum of the failed additions so far.
    failed: BTreeMap<(String, String), Vec<&'a Call>>,
    /// For each key and value, the invocation time of the first call that may have written that
    /// value.
    written: BTreeMap<(String, String), i64>,
}

impl<'a> FailedWrites<'a> {
    pub(super) fn new(calls: &'a [Call]) -> Self {
        let index = OnceCell::new();
        FailedWrites { calls, index }
    }

    fn index(&self) -> &Index<'a> {
        self.index.get_or_init(|| Index::new(self.calls))
    }

    /// Describes a failed call that would have written `value` before the operation with index
    /// `observer` returned.
    pub(super) fn describe_writer(&self, observer: usize, value: &str) -> Option<String> {
        let index = self.index();
        let observer = *index.operations.get(observer)?;
        let failed = index
            .failed
            .get(&(key(observer), value.to_owned()))
            .or_else(|| index.find_appends(observer, value))?;
        let mut in_time = failed.iter().filter(|call| Some(call.call) <= observer.ret);
        // A compare-and-set cannot have taken effect unless the key held the expected value.
        let writer = in_time.rfind(|call| match &call.argument {
            Form::Seq(pair) if call.f == "cas" => pair
                .first()
                .is_some_and(|from| *from == Form::Nil || index.may_hold(observer, from)),
            _ => true,
        })?;
        Some(format!(
            "the {} of {} on line {} failed, but line {} observed its effect",
            writer.f,
            quoted(writer.argument.show()),
            writer.line,
            observer.line
        ))
    }

    /// If an operation observed a value that only a failed call can have written, describes that
    /// call.
    pub(super) fn describe_only_writer(&self, observer: usize) -> Option<String> {
        let index = self.index();
        let call = *index.operations.get(observer)?;
        let Completion::Ok(response) = &call.completion else {
            return None;
        };
        let observed: Vec<&Form> = match (call.f.as_str(), &call.argument, response) {
            ("cas", Form::Seq(pair), _) => pair.iter().take(1).collect(),
            ("contains", element, Form::Atom(found)) if found == "true" => vec![element],
            ("read", _, Form::Seq(all) | Form::Set(all)) => all.iter().chain([response]).collect(),
            ("read" | "get" | "dequeue", _, _) => vec![response],
            _ => return None,
        };
        observed.into_iter().find_map(|value| {
            let is_unwritten = *value != Form::Nil && !index.may_hold(call, value);
            is_unwritten.then(|| self.describe_writer(observer, &value.show()))?
        })
    }
}

impl<'a> Index<'a> {
    fn new(calls: &'a [Call]) -> Self {
        let mut index = Index {
            operations: effective(calls).collect(),
            failed: BTreeMap::new(),
            written: BTreeMap::new(),
        };
        let is_counter = calls.iter().any(Call::returns_sum);
        let mut sums: BTreeMap<String, i64> = BTreeMap::new();
        for call in calls {
            let Some(value) = written_value(call) else {
                continue;
            };
            if !matches!(call.completion, Completion::Fail | Completion::Declined) {
                let first = index.written.entry((key(call), value)).or_insert(call.call);
                *first = call.call.min(*first);
                continue;
            }
            let is_addition = matches!(call.f.as_str(), "add" | "increment");
            let amount = value.parse::<i64>().ok();
            let sum = amount.filter(|_| is_counter && is_addition).map(|amount| {
                let sum = sums.entry(key(call)).or_default();
                *sum = sum.wrapping_add(amount);
                sum.to_string()
            });
            for value in sum.into_iter().chain([value]) {
                index
                    .failed
                    .entry((key(call), value))
                    .or_default()
                    .push(call);
            }
        }
        index
    }

    /// If the quoted string `value` is a concatenation of failed appends, returns the calls that
    /// would have appended its first part.
    fn find_appends(&self, observer: &Call, value: &str) -> Option<&Vec<&'a Call>> {
        let key = key(observer);
        let text = unquoted(value)?;
        let parts: Vec<_> = self
            .failed
            .range((key.clone(), String::new())..)
            .take_while(|((other, _), _)| *other == key)
            .filter(|(_, calls)| calls.iter().any(|call| call.f == "append"))
            .filter_map(|((_, part), calls)| Some((unquoted(part)?, calls)))
            .filter(|(part, _)| !part.is_empty())
            .collect();
        // For each prefix of `text` that is a concatenation of failed appends, maps the length of
        // the prefix to the calls that would have appended its first part.
        let mut prefixes = BTreeMap::from([(0, None)]);
        while let Some((end, first)) = prefixes.pop_first() {
            if end == text.len() {
                return first;
            }
            for (part, calls) in parts
                .iter()
                .filter(|(part, _)| text[end..].starts_with(part))
            {
                prefixes.insert(end + part.len(), first.or(Some(*calls)));
            }
        }
        None
    }

    /// Returns whether a call that did not fail, or `--start`, may have written `value` before
    /// `observer` returned.
    fn may_hold(&self, observer: &Call, value: &Form) -> bool {
        let first = |key: String| self.written.get(&(key, value.show())).copied();
        first(key(observer)).is_some_and(|first| Some(first) <= observer.ret)
            || first(Form::Nil.show()) == Some(0)
    }
}

fn unquoted(text: &str) -> Option<&str> {
    text.strip_prefix('"')?.strip_suffix('"')
}

fn key(call: &Call) -> String {
    call.key.as_ref().unwrap_or(&Form::Nil).show()
}

/// Returns the value, element or amount that a call writes if it takes effect.
fn written_value(call: &Call) -> Option<String> {
    match (call.f.as_str(), &call.argument) {
        ("cas", Form::Seq(pair)) => pair.get(1).map(Form::show),
        ("increment", Form::Nil) => Some("1".to_owned()),
        ("put" | "append", Form::Atom(token)) => Some(format!("{token:?}")),
        ("write" | "put" | "append" | "add" | "enqueue" | "increment", value) => Some(value.show()),
        _ => None,
    }
}
