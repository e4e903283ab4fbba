//! Converts Jepsen's calls into transactions, whose values look like `[[:append 1 5] [:r 2 [3]]]`.
//!
//! Spec: `elle.list-append`.

use super::edn::Form;
use super::events::{Call, Completion};
use super::jepsen::{elements_of, symbol};
use super::{FormatError, quoted};
use crate::models::Symbols;
use crate::transactions::{History, Op, Outcome, Transaction};
use rustc_hash::FxHashMap;

/// Returns whether a value begins with an append or a read.
pub(super) fn is_transaction(value: &Form) -> bool {
    let first = elements_of(value).first().and_then(split_op);
    matches!(first, Some([f, _, _]) if matches!(f.name(), Some("append" | "r")))
}

/// Returns the function, key and value of an operation. As in Elle, `[:r k]` means `[:r k nil]`.
fn split_op(op: &Form) -> Option<[&Form; 3]> {
    match elements_of(op) {
        [f, key, value] => Some([f, key, value]),
        [f, key] if f.name() == Some("r") => Some([f, key, &Form::Nil]),
        _ => None,
    }
}

pub(super) fn read(calls: Vec<Call>) -> Result<History, FormatError> {
    let mut history = History::default();
    let mut appended_on = FxHashMap::default();
    for call in calls {
        let transaction = transaction(&mut history.symbols, &call)?;
        for op in &transaction.ops {
            if let Op::Append { key, element } = *op
                && let Some(line) = appended_on.insert((key, element), call.line)
            {
                let [key, element] = [key, element].map(|it| quoted(history.symbols.name(it)));
                let reason = format!(
                    "line {line} has already appended {element} to key {key}; use a new element for every append, even in a retry"
                );
                return Err(FormatError::new(call.line, ":value", reason));
            }
        }
        history.transactions.push(transaction);
    }
    Ok(history)
}

fn transaction(symbols: &mut Symbols, call: &Call) -> Result<Transaction, FormatError> {
    if call.key.is_some() {
        let reason = "does not apply to a transaction, whose operations name their keys; remove it";
        return Err(FormatError::new(call.line, ":key", reason));
    }
    let mut ops = parse_ops(symbols, &call.argument, call.line)?;
    let outcome = if let (Completion::Ok(value), Some(ret)) = (&call.completion, call.ret) {
        let completed = parse_ops(symbols, value, call.end_line)?;
        let is_same = |pair: (&Op, &Op)| match pair {
            (Op::Read { key, .. }, Op::Read { key: other, .. }) => key == other,
            (invoked, completed) => invoked == completed,
        };
        if ops.len() != completed.len() || !ops.iter().zip(&completed).all(is_same) {
            let reason = format!(
                "differs from the invocation on line {}; repeat its operations, with the results of the reads",
                call.line
            );
            return Err(FormatError::new(call.end_line, ":value", reason));
        }
        ops = completed;
        Outcome::Committed { ret }
    } else {
        ops.retain(|op| matches!(op, Op::Append { .. }));
        if call.completion == Completion::Fail {
            Outcome::Aborted
        } else {
            Outcome::Indeterminate
        }
    };
    Ok(Transaction {
        line: call.line,
        process: call.process,
        call: call.call,
        outcome,
        ops,
    })
}

fn parse_ops(symbols: &mut Symbols, value: &Form, line: usize) -> Result<Vec<Op>, FormatError> {
    let invalid = |form: &Form| {
        let reason = format!(
            "found {}, but a list-append transaction is a list of [:append key element] and [:r key list]",
            quoted(form.show())
        );
        FormatError::new(line, ":value", reason)
    };
    let Form::Seq(ops) = value.untagged() else {
        return Err(invalid(value));
    };
    ops.iter()
        .map(|op| parse_op(symbols, op).ok_or_else(|| invalid(op)))
        .collect()
}

fn parse_op(symbols: &mut Symbols, op: &Form) -> Option<Op> {
    let [f, key, value] = split_op(op)?;
    let key = symbol(symbols, key);
    match (f.name()?, value) {
        ("append", element) => Some(Op::Append {
            key,
            element: symbol(symbols, element),
        }),
        ("r", list) if matches!(list.untagged(), Form::Nil | Form::Seq(_)) => {
            let list = elements_of(value)
                .iter()
                .map(|it| symbol(symbols, it))
                .collect();
            Some(Op::Read { key, list })
        }
        _ => None,
    }
}
