//! Converts Jepsen's calls into the operations of a replicated log.

use super::edn::Form;
use super::events::{Call, Completion};
use super::jepsen::{elements_of, is_scalar, symbol};
use super::{FormatError, quoted};
use crate::log::{Entry, Function, History, Operation, Outcome};
use crate::models::{NIL, Symbols};
use rustc_hash::FxHashMap;
use strum::VariantNames;

pub(super) fn read(calls: Vec<Call>) -> Result<History, FormatError> {
    let mut history = History::default();
    let mut appended_on = FxHashMap::default();
    for call in calls {
        let operation = parse_operation(&mut history.symbols, &call)?;
        if operation.function == Function::Append
            && let Some(line) = appended_on.insert((operation.key, operation.argument), call.line)
        {
            let value = quoted(call.argument.show());
            let reason = format!(
                "line {line} has already appended {value}; use a new value for every append, even in a retry"
            );
            return Err(FormatError::new(call.line, ":value", reason));
        }
        history.operations.push(operation);
    }
    Ok(history)
}

fn parse_operation(symbols: &mut Symbols, call: &Call) -> Result<Operation, FormatError> {
    let function: Function = call.f.parse().map_err(|_| {
        let known = Function::VARIANTS.join(", ");
        let reason = format!(
            "{} is not an operation of a log; use one of {known}",
            quoted(&call.f)
        );
        FormatError::new(call.line, ":f", reason)
    })?;
    let reads_any_replica = function == Function::Read && call.argument == Form::Nil;
    if !is_scalar(&call.argument) && !reads_any_replica {
        let argument = match function {
            Function::Append | Function::Remove => "value",
            Function::Read | Function::FinalRead => "replica",
            Function::Poll | Function::FinalPoll => "subscriber",
        };
        let expected = format!("a number or a string that identifies the {argument}");
        return Err(mismatch(call.line, &expected, &call.argument));
    }
    let (outcome, entries) = match (&call.completion, call.ret) {
        (Completion::Ok(result), Some(ret)) => (
            Outcome::Ok { ret },
            parse_result(symbols, call, function, result)?,
        ),
        (Completion::Fail | Completion::Declined, _) => (Outcome::Failed, Vec::new()),
        (Completion::Ok(_) | Completion::Info, _) => (Outcome::Indeterminate, Vec::new()),
    };
    Ok(Operation {
        line: call.line,
        call: call.call,
        key: call.key.as_ref().map_or(NIL, |key| symbol(symbols, key)),
        function,
        argument: symbol(symbols, &call.argument),
        outcome,
        entries,
    })
}

fn parse_result(
    symbols: &mut Symbols,
    call: &Call,
    function: Function,
    result: &Form,
) -> Result<Vec<Entry>, FormatError> {
    let line = call.end_line;
    match function {
        Function::Remove => Ok(Vec::new()),
        Function::Append => {
            let result = if *result == Form::Nil {
                &call.argument
            } else {
                result
            };
            let entry = parse_entry(symbols, result, line)?;
            if entry.value != symbol(symbols, &call.argument) {
                let expected = format!(
                    "the value that line {} appends, alone or as [position, value]",
                    call.line
                );
                return Err(mismatch(line, &expected, result));
            }
            Ok(vec![entry])
        }
        Function::Read | Function::FinalRead | Function::Poll | Function::FinalPoll => {
            let (Form::Seq(forms) | Form::Set(forms)) = result.untagged() else {
                return Err(mismatch(line, "a list of entries, or [] for none", result));
            };
            let mut entries = forms
                .iter()
                .map(|it| parse_entry(symbols, it, line))
                .collect::<Result<Vec<_>, _>>()?;
            // An EDN set is printed in an arbitrary order.
            if matches!(result.untagged(), Form::Set(_)) {
                entries.sort_by_key(|it| it.position);
            }
            Ok(entries)
        }
    }
}

fn parse_entry(symbols: &mut Symbols, form: &Form, line: usize) -> Result<Entry, FormatError> {
    let expected = "a value (a number or a string), or [position, value] with an integer position";
    let invalid = || mismatch(line, expected, form);
    let (position, value) = match elements_of(form) {
        [Form::Atom(position), value] => (Some(position.parse().map_err(|_| invalid())?), value),
        [Form::Nil, value] => (None, value),
        _ => (None, form),
    };
    if !is_scalar(value) {
        return Err(invalid());
    }
    let value = symbol(symbols, value);
    Ok(Entry { position, value })
}

fn mismatch(line: usize, expected: &str, found: &Form) -> FormatError {
    let reason = format!("expected {expected}, but found {}", quoted(found.show()));
    FormatError::new(line, ":value", reason)
}
