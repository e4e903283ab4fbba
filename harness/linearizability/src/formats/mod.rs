//! Reads and checks histories in the formats of other tools.
//!
//! | format | module | models |
//! |---|---|---|
//! | tab-separated registers | `tsv` | registers |
//! | Jepsen's events as EDN or JSON, Porcupine's key-value logs | `edn`, `events`, `jepsen`, `list_append`, `log` | all |
//! | Knossos' text log | `edn`, `events`, `jepsen` | registers |
//!
//! Input that is not a history gives one [`FormatError`] with the line and field. The formats are
//! described in the README.
//!
//! ```
//! use gamekeeper_linearizability::formats::{FormatError, Settings, check};
//!
//! let lost_write = b"
//!     {:process 0, :type :invoke, :f :write, :value 1}
//!     {:process 0, :type :ok, :f :write, :value 1}
//!     {:process 1, :type :invoke, :f :read, :value nil}
//!     {:process 1, :type :ok, :f :read, :value nil}";
//! let report = check(lost_write, &Settings::default())?;
//! assert_eq!(report.verdict.word(), "invalid");
//!
//! let error = check(b"{:process 0, :f :read}", &Settings::default()).unwrap_err();
//! assert_eq!(error.field, ":type");
//! # Ok::<(), FormatError>(())
//! ```

mod edn;
mod events;
mod explain;
mod explanation;
mod failed;
mod jepsen;
mod list_append;
mod literals;
mod log;
mod read;
mod refusal;
mod report;
mod start;
mod text;
mod tsv;

pub use crate::reduce::Budget as ReductionBudget;
pub use events::{has_result, takes_argument};
pub use explanation::{Entry, Evidence, Explanation, Reduced};
pub use read::{File, Format, ModelName, Operations, Parsed, Settings, check, read};
pub use refusal::Refusal;
pub use report::Report;
pub use text::decode;

use crate::{Model, OperationOf};

/// A history with the model that it is checked against.
#[derive(Debug, Clone)]
pub struct ModelHistory<M: Model> {
    /// The model's name in reports, such as `register`.
    pub name: &'static str,
    /// The specification, with the names of the file's values.
    pub model: M,
    /// The operations, in the form that [`check`](crate::check) takes.
    pub history: Vec<OperationOf<M>>,
    /// The line number of each operation in the file, starting at 1.
    pub lines: Vec<u32>,
}

/// An error in a field of a line, or in a command-line option such as `--start`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {reason}", self.place())]
pub struct FormatError {
    /// The line in the file, starting at 1.
    pub line: usize,
    /// The key, column or option, such as `:type`.
    pub field: String,
    /// What is wrong with the field, and what was expected.
    pub reason: String,
}

impl FormatError {
    fn new(line: usize, field: impl Into<String>, reason: impl Into<String>) -> Self {
        FormatError {
            line,
            field: field.into(),
            reason: reason.into(),
        }
    }

    fn place(&self) -> String {
        if self.field.starts_with("--") {
            self.field.clone()
        } else {
            format!("line {}, {}", self.line, self.field)
        }
    }
}

/// Maximum number of characters of an invalid value that an error message quotes.
const QUOTED_CHARS_MAX: usize = 60;

/// Quotes an invalid value for safe printing: truncated, on one line, with invalid bytes replaced.
fn quoted(bytes: impl AsRef<[u8]>) -> String {
    let bytes = bytes.as_ref();
    let text = String::from_utf8_lossy(&bytes[..bytes.len().min(QUOTED_CHARS_MAX * 4)]);
    let letters = text.chars().take(QUOTED_CHARS_MAX);
    let escape = |letter: char| match letter {
        '"' | '\'' | '\\' => letter.to_string(),
        _ => letter.escape_debug().to_string(),
    };
    let truncated: String = letters.map(escape).collect();
    if text.chars().count() > QUOTED_CHARS_MAX {
        format!("`{truncated}…`")
    } else {
        format!("`{truncated}`")
    }
}

/// Makes text safe to print on one line, by replacing control characters with U+FFFD.
pub(crate) fn printable(text: &str) -> String {
    text.replace(char::is_control, "\u{fffd}")
}
