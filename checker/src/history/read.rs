//! Reads the JSON lines of a history.
//!
//! Each line is one object, and the first is the header. Unknown keys are ignored, so that a
//! recorder may add its own. Only one line is in memory at a time. Errors name the line and the
//! key.

use super::line::{Fault, Line};
use super::{FORMAT_VERSION, Header, History, Record, Txn};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::io::{self, BufRead, Read};

/// Maximum length of a line. The largest multi that a server accepts fits, even encoded as base64.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// Maximum number of objects in a line (nodes of a start state, parts of a multi). A two-byte
/// object becomes a struct of hundreds of bytes, so [`LINE_BYTES_MAX`] alone would allow gigabytes.
const OBJECTS_MAX: usize = 1 << 18;

/// Maximum length of the reason in an error message, in characters. The reason may quote hostile
/// input.
const REASON_CHARS_MAX: usize = 300;

/// Some editors write this at the start of a file.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// Why a history could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("{0}")]
    Io(#[from] io::Error),
    /// A line does not conform to the format.
    #[error("line {line}{}: {reason}", field.as_ref().map(|f| format!(", field `{f}`")).unwrap_or_default())]
    Line {
        /// The line number, starting at 1.
        line: u64,
        /// The invalid key, if the error is specific to one.
        field: Option<String>,
        reason: String,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    Record(Record),
    Txn(Txn),
}

/// Reads a history line by line.
pub struct Reader<B> {
    header: Header,
    input: B,
    buffer: Vec<u8>,
    line: u64,
}

#[derive(Deserialize)]
#[serde(expecting = "an object")]
struct Kind {
    r#type: String,
    version: Option<u32>,
}

impl<B: BufRead> Reader<B> {
    /// Reads the header.
    ///
    /// # Errors
    /// The header is missing or malformed.
    pub fn new(mut input: B) -> Result<Self, ReadError> {
        if input.fill_buf()?.starts_with(BYTE_ORDER_MARK) {
            input.consume(BYTE_ORDER_MARK.len());
        }
        let mut reader = Reader {
            header: Header::default(),
            input,
            buffer: Vec::new(),
            line: 0,
        };
        if !reader.advance()? {
            return Err(reader.reject("the file is empty, a header was expected"));
        }
        let text = reader.text()?;
        if !text.trim_start().starts_with('{') {
            return Err(reader.reject("not a history header: a ZooKeeper history begins with {\"type\":\"header\",\"version\":1}; check other histories with `histcheck`"));
        }
        let kind: Kind = reader.parse(text)?;
        let fault = match kind {
            Kind { r#type, .. } if r#type != "header" => (
                "type",
                format!(
                    "the first line must be of type \"header\", not {:?} (check other histories with `histcheck`)",
                    r#type
                ),
            ),
            Kind { version, .. } if version != Some(FORMAT_VERSION) => {
                let known = format!("only version {FORMAT_VERSION} is known");
                let found = version.map_or(String::new(), |found| format!(", not {found}"));
                ("version", known + &found)
            }
            Kind { .. } => {
                reader.header = reader.parse(text)?;
                return Ok(reader);
            }
        };
        Err(reader.wrong(fault))
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the number of the last line read, starting at 1.
    pub fn line(&self) -> u64 {
        self.line
    }

    /// Returns the next record or transaction, or None at the end of the input.
    ///
    /// # Errors
    /// Reading failed, or the line is malformed.
    pub fn entry(&mut self) -> Result<Option<Entry>, ReadError> {
        if !self.advance()? {
            return Ok(None);
        }
        let entry = self
            .parsed()
            .map_err(|error| self.explain_truncation(error));
        entry.map(Some)
    }

    fn parsed(&self) -> Result<Entry, ReadError> {
        let mut line: Line<'_> = self.parse(self.text()?)?;
        line.entry().map_err(|fault| self.wrong(fault))
    }

    /// Reads the next non-empty line. Returns false at the end of the input.
    fn advance(&mut self) -> Result<bool, ReadError> {
        loop {
            self.buffer.clear();
            self.line += 1;
            let bytes = (&mut self.input)
                .take(LINE_BYTES_MAX as u64 + 1)
                .read_until(b'\n', &mut self.buffer)?;
            if bytes > LINE_BYTES_MAX {
                return Err(self.reject(&format!("longer than {LINE_BYTES_MAX} bytes")));
            }
            if bytes == 0 || !self.buffer.trim_ascii_end().is_empty() {
                return Ok(bytes > 0);
            }
        }
    }

    fn text(&self) -> Result<&str, ReadError> {
        let text = std::str::from_utf8(&self.buffer).map_err(|error| {
            self.reject(&format!("invalid UTF-8 at byte {}", error.valid_up_to()))
        })?;
        if holds_too_many_objects(text) {
            return Err(self.reject(&format!("more than {OBJECTS_MAX} objects")));
        }
        Ok(text)
    }

    fn parse<'l, T: Deserialize<'l>>(&self, text: &'l str) -> Result<T, ReadError> {
        serde_json::from_str(text).map_err(|error| {
            // Strip serde's "at line 1 column n", which would be mistaken for the line in the file.
            let message = error.to_string();
            let reason = message.split(" at line ").next().unwrap_or_default();
            let reason = if error.is_syntax() {
                format!("not JSON: {reason}")
            } else {
                reason.to_string()
            };
            self.error(key_before(text, error.column()), &reason)
        })
    }

    /// Replaces the error with advice if the last line is truncated.
    fn explain_truncation(&self, error: ReadError) -> ReadError {
        let read = serde_json::from_slice::<IgnoredAny>(&self.buffer);
        if self.buffer.ends_with(b"\n") || !read.is_err_and(|error| error.is_eof()) {
            return error;
        }
        self.reject("the file ends in the middle of this line because the recording was truncated; remove the line (head -n -1 FILE) to check the rest")
    }

    fn reject(&self, reason: &str) -> ReadError {
        self.error(None, reason)
    }

    fn wrong(&self, (key, reason): Fault) -> ReadError {
        self.error(Some(key), &reason)
    }

    fn error(&self, key: Option<&str>, reason: &str) -> ReadError {
        let truncate = |text: &str| match text.char_indices().nth(REASON_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &text[..end]),
            None => text.to_string(),
        };
        ReadError::Line {
            line: self.line,
            field: key.map(truncate),
            reason: truncate(reason),
        }
    }
}

/// True if the line has more than [`OBJECTS_MAX`] objects. Braces within strings do not count.
fn holds_too_many_objects(line: &str) -> bool {
    if line.len() <= OBJECTS_MAX {
        return false;
    }
    let mut objects = 0;
    let mut quoted = false;
    let mut escaped = false;
    for byte in line.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            b'{' if !quoted => objects += 1,
            _ => {}
        }
    }
    objects > OBJECTS_MAX
}

/// Returns the last key that begins before `column`, which is the key that a JSON error refers to.
fn key_before(text: &str, column: usize) -> Option<&str> {
    let head = &text[..text.floor_char_boundary(column)];
    let (head, _) = head.rsplit_once("\":")?;
    head.rsplit_once('"').map(|(_, key)| key)
}

/// Reads a whole history.
///
/// # Errors
/// A [`ReadError`] for the first malformed line, or if reading fails.
pub fn read(input: impl BufRead) -> Result<History, ReadError> {
    let mut reader = Reader::new(input)?;
    let mut history = History::new(reader.header.clone());
    while let Some(entry) = reader.entry()? {
        match entry {
            Entry::Record(record) => history.records.push(record),
            Entry::Txn(txn) => history.txns.push(txn),
        }
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_within_strings_are_not_objects() {
        let braces = "{".repeat(OBJECTS_MAX * 2);
        assert!(holds_too_many_objects(&braces));
        assert!(!holds_too_many_objects(&format!(
            "{{\"a\":\"\\\"{braces}\"}}"
        )));
    }
}
