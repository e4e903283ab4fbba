//! The JSON that processes print.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::fmt;

/// A key or a value of an operation. Unlike a [`Value`], it keeps an integer of any size exact.
#[derive(Serialize)]
pub struct Exact(Box<RawValue>);

impl Exact {
    pub fn is_null(&self) -> bool {
        self.0.get() == "null"
    }

    /// Returns the value with its numbers rounded, or null if a [`Value`] cannot hold it.
    pub fn to_value(&self) -> Value {
        serde_json::from_str(self.0.get()).unwrap_or_default()
    }
}

impl<'de> Deserialize<'de> for Exact {
    /// Normalises the text, unless that could round a number.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Exact, D::Error> {
        let printed = Box::<RawValue>::deserialize(deserializer)?;
        Ok(Exact(match serde_json::from_str(printed.get()) {
            Ok(value) if !has_float(&value) => to_raw_value(&value).expect("a value serializes"),
            _ => printed,
        }))
    }
}

impl fmt::Display for Exact {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Array(elements) => elements.iter().any(has_float),
        Value::Object(entries) => entries.values().any(has_float),
        scalar => scalar.is_f64(),
    }
}

/// Returns whether a line is UTF-16, and has this key. Such a line must not pass as plain text,
/// because nothing would check it.
pub fn is_utf16_with(line: &str, key: &str) -> bool {
    line.contains('\0') && line.contains(&widen(&format!("\"{key}\"")))
}

/// Returns ASCII text as it appears within a line of UTF-16.
fn widen(text: &str) -> String {
    Vec::from_iter(text.chars().map(String::from)).join("\0")
}

/// Says why a line cannot be parsed. The kernel has replaced each malformed byte with `\xNN`.
pub fn describe_error(line: &str, error: &serde_json::Error) -> String {
    if line.contains(&widen("\":")) {
        "the line is UTF-16; print UTF-8".into()
    } else if line.contains("\\x") {
        format!("{error}; `\\xNN` may stand for a byte that is not UTF-8")
    } else {
        error.to_string()
    }
}
