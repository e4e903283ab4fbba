//! Reads a user's file up to a limit, and turns its bytes into text.
//!
//! Text is UTF-8, unless a byte order mark says that it is UTF-16. The mark is dropped, and line
//! ends are kept. An error names the cause, and the caller adds the name of the file.

pub mod java;

use encoding_rs::{Decoder, DecoderResult, UTF_8};
use std::fs::File;
use std::io::{self, BufRead, ErrorKind, Read};
use std::path::Path;

/// The unit in which limits are stated.
pub const MIB: u64 = 1 << 20;

/// The limit for a file of settings, which usually has a few kilobytes.
pub const SETTINGS_BYTES_MAX: u64 = MIB;

/// The limit for a file with the keys, certificates or passwords of many users.
pub const CREDENTIALS_BYTES_MAX: u64 = 16 * MIB;

const HAS_NUL: &str = "has a NUL character, as in UTF-16 without a byte order mark";

/// Reads the text of a file of at most `bytes_max` bytes.
pub fn read(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<String> {
    decode(&read_bytes(path, bytes_max)?)
}

/// Reads a file of at most `bytes_max` bytes.
pub fn read_bytes(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_to_end(File::open(path)?, bytes_max)
}

/// Reads a source of at most `bytes_max` bytes. A longer one, which may never end, is an error.
pub fn read_to_end(source: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut source = source.take(bytes_max.saturating_add(1));
    if source.read_to_end(&mut bytes)? as u64 > bytes_max {
        let limit = format_size(bytes_max);
        let message = format!("the file is larger than the limit of {limit}: check the path");
        return Err(io::Error::new(ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

fn format_size(bytes: u64) -> String {
    if bytes.is_multiple_of(MIB) {
        format!("{} MiB", bytes / MIB)
    } else {
        format!("{bytes} bytes")
    }
}

/// Turns the bytes of a whole file into text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    io::read_to_string(Reader::new(bytes))
}

/// Turns a stream of bytes into UTF-8. It returns the text that precedes a malformed byte or a NUL
/// character, and then an error that names the line.
pub struct Reader<R> {
    source: R,
    decoder: Decoder,
    /// The latest decoded text, of which the caller has taken `consumed` bytes.
    text: String,
    consumed: usize,
    /// The number of the line in which `text` ends.
    line: usize,
    /// What follows `text`.
    next: Next,
}

#[derive(Clone, Copy)]
enum Next {
    Text,
    End,
    Malformed,
    Truncated,
    /// No format allows this character, and UTF-16 without a mark would pass as UTF-8 with it.
    Nul,
}

impl<R: BufRead> Reader<R> {
    pub fn new(source: R) -> Reader<R> {
        Reader {
            source,
            decoder: UTF_8.new_decoder(),
            text: String::with_capacity(64 * 1024),
            consumed: 0,
            line: 1,
            next: Next::Text,
        }
    }

    fn decode_more(&mut self) -> io::Result<()> {
        let bytes = self.source.fill_buf()?;
        let is_last = bytes.is_empty();
        self.text.clear();
        self.consumed = 0;
        let (result, length) =
            self.decoder
                .decode_to_string_without_replacement(bytes, &mut self.text, is_last);
        self.source.consume(length);
        self.next = match result {
            DecoderResult::Malformed(..) if is_last => Next::Truncated,
            DecoderResult::Malformed(..) => Next::Malformed,
            DecoderResult::InputEmpty if is_last => Next::End,
            DecoderResult::InputEmpty | DecoderResult::OutputFull => Next::Text,
        };
        if let Some(position) = self.text.find('\0') {
            self.text.truncate(position);
            self.next = Next::Nul;
        }
        self.line += self.text.matches('\n').count();
        Ok(())
    }

    fn reject(&self, cause: &str) -> io::Error {
        let message = format!("line {} {cause}: it must be text in UTF-8", self.line);
        io::Error::new(ErrorKind::InvalidData, message)
    }
}

impl<R: BufRead> BufRead for Reader<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed == self.text.len() {
            match self.next {
                Next::Text => self.decode_more()?,
                Next::End => break,
                Next::Malformed => {
                    let encoding = self.decoder.encoding().name();
                    return Err(self.reject(&format!("is not valid {encoding}")));
                }
                Next::Truncated => {
                    return Err(self.reject("ends within a character, as in a truncated file"));
                }
                Next::Nul => return Err(self.reject(HAS_NUL)),
            }
        }
        Ok(&self.text.as_bytes()[self.consumed..])
    }

    fn consume(&mut self, length: usize) {
        self.consumed += length;
    }
}

impl<R: BufRead> Read for Reader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.fill_buf()?.read(buffer)?;
        self.consume(length);
        Ok(length)
    }
}

#[cfg(test)]
mod tests;
