//! Reads ZooKeeper histories.

use anyhow::bail;
use gamekeeper_checker::history::{self, Entry, History, Reader};
use gamekeeper_linearizability::cli::Input;
use gamekeeper_linearizability::formats::Format;
use std::io::{self, BufRead, BufReader};

/// Bytes read at a time.
const BUFFER_BYTES: usize = 1 << 18;

/// Reads a whole history.
///
/// # Errors
/// The input is unreadable or malformed. The message names the line and the field.
pub fn read(input: &mut Input) -> anyhow::Result<History> {
    if let Some(format) = Format::recognise(input.beginning()) {
        bail!("is not a ZooKeeper history; check the format `{format}` with `histcheck`");
    }
    // The message already includes its source, which `?` would repeat.
    history::read(open_text(input)?).map_err(anyhow::Error::msg)
}

fn open_text(input: &mut Input) -> io::Result<impl BufRead + use<>> {
    let bytes = BufReader::with_capacity(BUFFER_BYTES, input.bytes()?);
    Ok(gamekeeper_text::Reader::new(bytes))
}

/// Returns the line number of a record, or its record number if the input cannot be reread.
pub fn location(input: &mut Input, record: usize) -> String {
    let line = input.length().and_then(|_| line_of(input, record));
    match line {
        Some(line) => format!("line {line}"),
        None => format!("record {}", record + 1),
    }
}

fn line_of(input: &mut Input, record: usize) -> Option<u64> {
    let mut reader = Reader::new(open_text(input).ok()?).ok()?;
    let mut left = record + 1;
    while left > 0 {
        match reader.entry().ok()?? {
            Entry::Record(_) => left -= 1,
            Entry::Txn(_) => {}
        }
    }
    Some(reader.line())
}
