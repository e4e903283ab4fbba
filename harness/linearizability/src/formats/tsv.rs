//! Registers as tab-separated lines, which any script can write.
//!
//! The first line begins with `#`. Each other line is one operation with nine fields; see
//! the README.

use super::{FormatError, ModelHistory, quoted};
use crate::models::{Keyed, NIL, Register, RegisterOp, RegisterOutcome, Symbol, Symbols};
use crate::{Operation, OperationOf};
use std::fmt::Write;
use std::sync::Arc;

const FIELDS: [&str; 9] = [
    "client", "call", "return", "f", "key", "arg1", "arg2", "out", "zxid",
];

/// Why a file with zxids is rejected by default: it probably comes from ZooKeeper, whose reads may be
/// stale, so a linearizability violation would be misleading.
const HAS_ZXID: &str = "is a zxid, but this format is checked only for linearizability, which ZooKeeper's reads do not \
    guarantee; pass --ignore-zxid to check that anyway, or record a native history with `zkcli proxy` to check \
    ZooKeeper's guarantees";

pub(super) fn read(
    text: &str,
    start: Option<&str>,
    ignore_zxid: bool,
) -> Result<ModelHistory<Keyed<Register>>, FormatError> {
    if !text.starts_with('#') {
        return Err(FormatError::new(1, "first line", "must begin with `#`"));
    }
    let mut history = Vec::new();
    let mut lines = Vec::new();
    let mut symbols = Symbols::default();
    for (line, number) in text.lines().zip(1..).skip(1) {
        let line = line.trim_ascii_end();
        if !line.is_empty() {
            let line = Line::split(line, number)?;
            history.push(line.operation(&mut symbols)?);
            let zxid = line.number(8, -1, i64::MAX, "a zxid, or -1 if unknown")?;
            if zxid >= 0 && !ignore_zxid {
                return Err(line.error(8, HAS_ZXID));
            }
            lines.push(u32::try_from(number).unwrap_or(u32::MAX));
        }
    }
    let start = start
        .filter(|start| !["nil", "-"].contains(start))
        .map(|start| symbols.number(start));
    let symbols = Arc::new(symbols);
    let model = Register {
        symbols: symbols.clone(),
    };
    Ok(ModelHistory {
        name: "register",
        model: Keyed {
            model,
            symbols,
            start,
        },
        history,
        lines,
    })
}

struct Line<'a> {
    number: usize,
    fields: Vec<&'a str>,
}

impl<'a> Line<'a> {
    fn split(line: &'a str, number: usize) -> Result<Self, FormatError> {
        let fields: Vec<&str> = line.split('\t').collect();
        let field = match fields.len() {
            9 => return Ok(Line { number, fields }),
            count @ 0..9 => format!("field {}", FIELDS[count]),
            _ => "after field zxid".to_owned(),
        };
        let reason = format!("expected 9 tab-separated fields, found {}", fields.len());
        Err(FormatError::new(number, field, reason))
    }

    fn operation(
        &self,
        symbols: &mut Symbols,
    ) -> Result<OperationOf<Keyed<Register>>, FormatError> {
        let client = self.number(0, 0, i64::from(u32::MAX), "a number from 0 to 2^32 - 1")? as u32;
        let call = self.number(1, 0, i64::MAX, "nanoseconds, 0 or more")?;
        let ret = self.number(2, -1, i64::MAX, "nanoseconds, or -1 for never")?;
        let ret = (ret >= 0).then_some(ret);
        if ret.is_some_and(|ret| ret < call) {
            return Err(self.error(2, "is before the call"));
        }
        let key = match self.fields[4] {
            "" => return Err(self.error(4, "must not be empty")),
            key => symbols.number(key),
        };
        let mut value = |field: usize| match self.fields[field] {
            "-" => Ok(NIL),
            "" => Err(self.error(field, "must not be empty (`-` is nil)")),
            value => Ok(symbols.number(value)),
        };
        let (op, outcome) = match self.fields[3] {
            "r" => (RegisterOp::Read, RegisterOutcome::Value(value(7)?)),
            "w" => (RegisterOp::Write(value(5)?), RegisterOutcome::Done),
            "c" => {
                let swapped = match self.fields[7] {
                    "1" => true,
                    "0" => false,
                    _ if ret.is_none() => false,
                    _ => return Err(self.error(7, "is neither 1 (swapped) nor 0 (failed)")),
                };
                let op = RegisterOp::Cas(value(5)?, value(6)?);
                (op, RegisterOutcome::Swapped(swapped))
            }
            _ => return Err(self.error(3, "must be one of r, w, c")),
        };
        Ok(Operation {
            client,
            call,
            ret,
            op: (key, op),
            outcome: ret.map(|_| outcome),
        })
    }

    fn number(&self, field: usize, min: i64, max: i64, what: &str) -> Result<i64, FormatError> {
        match self.fields[field].parse::<i64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(number),
            _ => Err(self.error(field, &format!("is not {what}"))),
        }
    }

    fn error(&self, field: usize, reason: &str) -> FormatError {
        let reason = format!("{} {reason}", quoted(self.fields[field]));
        FormatError::new(self.number, format!("field {}", FIELDS[field]), reason)
    }
}

/// Serializes the operations with the given indices as a tab-separated file.
pub(super) fn part(input: &ModelHistory<Keyed<Register>>, kept: &[u32]) -> Vec<u8> {
    let name = |symbol: Symbol| match symbol {
        NIL => "-".to_owned(),
        _ => field(&input.model.symbols.name(symbol)),
    };
    let mut file = format!("# {}\n", FIELDS.join("\t"));
    for index in kept.iter().map(|index| *index as usize) {
        let operation = &input.history[index];
        let (f, arg1, arg2) = match operation.op.1 {
            RegisterOp::Read => ('r', NIL, NIL),
            RegisterOp::Write(value) => ('w', value, NIL),
            RegisterOp::Cas(from, to) => ('c', from, to),
        };
        let out = match operation.outcome {
            Some(RegisterOutcome::Value(value)) => name(value),
            Some(RegisterOutcome::Swapped(swapped)) => u8::from(swapped).to_string(),
            Some(RegisterOutcome::Done) | None => name(NIL),
        };
        let client = operation.client;
        let call = operation.call;
        let ret = operation.ret.unwrap_or(-1);
        let key = name(operation.op.0);
        let arg1 = name(arg1);
        let arg2 = name(arg2);
        let line = format_args!("{client}\t{call}\t{ret}\t{f}\t{key}\t{arg1}\t{arg2}\t{out}\t-1");
        writeln!(file, "{line}").expect("writing to a String cannot fail");
    }
    file.into_bytes()
}

/// Escapes a name from any format so that it contains no tab or newline and cannot be read as nil.
fn field(name: &str) -> String {
    match name {
        "-" => "'-'".to_owned(),
        name if name.contains(char::is_control) => name.escape_debug().to_string(),
        name => name.to_owned(),
    }
}
