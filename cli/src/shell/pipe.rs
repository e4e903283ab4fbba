//! Splits the bytes of a pipe or a file into command lines.

use gamekeeper_text::{MIB, Reader};
use std::collections::VecDeque;
use std::io::{self, BufRead, Read};

/// The largest request that a server can accept fits, even in base64.
const LINE_BYTES_MAX: u64 = 128 * MIB;

pub(super) struct Pipe<R> {
    text: Reader<R>,
    /// The lines that have been read, but not returned.
    lines: VecDeque<String>,
}

impl<R: BufRead> Pipe<R> {
    pub(super) fn new(source: R) -> Pipe<R> {
        Pipe {
            text: Reader::new(source),
            lines: VecDeque::new(),
        }
    }

    /// Returns the next line that is not empty, or `None` at the end. As in Java, a carriage return
    /// also ends a line.
    pub(super) fn read_line(&mut self) -> io::Result<Option<String>> {
        while self.lines.is_empty() {
            let mut bytes = Vec::new();
            let mut limited = self.text.by_ref().take(LINE_BYTES_MAX + 1);
            if limited.read_until(b'\n', &mut bytes)? as u64 > LINE_BYTES_MAX {
                let limit = LINE_BYTES_MAX / MIB;
                return Err(io::Error::other(format!(
                    "a line is longer than {limit} MiB"
                )));
            }
            if bytes.is_empty() {
                break;
            }
            let text = String::from_utf8(bytes).expect("the reader returns UTF-8");
            let lines = text.split(['\r', '\n']).filter(|line| !line.is_empty());
            self.lines.extend(lines.map(str::to_owned));
        }
        Ok(self.lines.pop_front())
    }
}
