//! Reads a file of any size through a buffer that is about as large as its largest record.

use gamekeeper_core::base::limits::SNAPSHOT_RECORD_BYTES_MAX;
use gamekeeper_core::jute::{JuteError, Reader};
use std::io::{self, Read};

const READ_BYTES_MIN: usize = 1 << 20;
const WINDOW_BYTES_MAX: usize = SNAPSHOT_RECORD_BYTES_MAX + READ_BYTES_MIN;

pub struct Window<R> {
    source: R,
    buffer: Vec<u8>,
    /// The length of the consumed part of `buffer`.
    consumed: usize,
    /// The position in the source of the first byte that is not consumed.
    offset: u64,
}

impl<R: Read> Window<R> {
    pub fn new(source: R) -> Window<R> {
        Window {
            source,
            buffer: Vec::new(),
            consumed: 0,
            offset: 0,
        }
    }

    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// The bytes that are read, but not consumed.
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.consumed..]
    }

    pub fn consume(&mut self, len: usize) -> &[u8] {
        self.consumed += len;
        self.offset += len as u64;
        &self.buffer[self.consumed - len..self.consumed]
    }

    /// Reads more bytes. Returns false at the end of the source, or if the window is full.
    pub fn grow(&mut self) -> io::Result<bool> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        let len = self.buffer.len();
        let more = len.max(READ_BYTES_MIN).min(WINDOW_BYTES_MAX - len);
        self.buffer.reserve_exact(more);
        let read = (&mut self.source)
            .take(more as u64)
            .read_to_end(&mut self.buffer)?;
        Ok(read > 0)
    }

    /// Consumes one value, and returns it with its bytes. Calls `parse` again while it lacks bytes.
    pub fn parse<T>(
        &mut self,
        mut parse: impl FnMut(&mut Reader<'_>) -> Result<T, JuteError>,
    ) -> anyhow::Result<(T, &[u8])> {
        loop {
            let mut from = Reader::new(self.bytes());
            let parsed = parse(&mut from);
            let len = self.bytes().len() - from.left();
            match parsed {
                Ok(value) => return Ok((value, self.consume(len))),
                Err(JuteError::Truncated { .. }) if self.grow()? => {}
                Err(error) => {
                    let offset = self.offset;
                    anyhow::bail!("the file is incomplete or corrupt at byte {offset}: {error}");
                }
            }
        }
    }
}
