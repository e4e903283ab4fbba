//! One input: a file, a pipe or standard input.
//!
//! The first bytes are read in advance, to recognise the format. Some inputs can be read only once
//! (standard input, a pipe, `<(zcat soak.jsonl.gz)`), so these bytes are kept and put back in front
//! of the rest.

use std::fs::File;
use std::io::{self, Cursor, Read, Seek};
use std::path::{Path, PathBuf};

/// How many bytes are read in advance.
const BEGINNING_BYTES: usize = 4096;

/// Compressed formats: magic bytes, name, and the command that decompresses them.
const COMPRESSED: [(&[u8], &str, &str); 4] = [
    (b"\x1f\x8b", "gzip", "zcat"),
    (b"\x28\xb5\x2f\xfd", "zstd", "zstdcat"),
    (b"\xfd7zXZ\0", "xz", "xzcat"),
    (b"BZh", "bzip2", "bzcat"),
];

pub struct Input {
    name: PathBuf,
    /// The first bytes of the input. They include the whole first line, unless that line exceeds
    /// the read-ahead limit.
    beginning: Vec<u8>,
    /// The unread input, until [`Input::bytes`] takes it.
    unread: Option<Unread>,
    /// The length, for regular files only.
    length: Option<u64>,
}

enum Unread {
    /// A file, positioned at its start.
    Whole(File),
    /// A stream, positioned after `beginning`.
    Rest(Box<dyn Read>),
}

impl Input {
    /// Opens `name` (`-` is standard input) and reads the first bytes.
    ///
    /// # Errors
    /// The input cannot be read, is a directory, or is compressed. The message is one line that
    /// suggests how to run `program` instead.
    pub fn open(name: &Path, program: &str) -> Result<Input, String> {
        let mut input = Input {
            name: name.to_owned(),
            beginning: Vec::with_capacity(BEGINNING_BYTES),
            unread: None,
            length: None,
        };
        input.begin().map_err(|error| match error.kind() {
            io::ErrorKind::IsADirectory => format!(
                "is a directory; pass the history file in it, such as {}",
                name.join("history.jsonl").display()
            ),
            _ => error.to_string(),
        })?;
        let compressed = |(magic, ..): &&(&[u8], _, _)| input.beginning.starts_with(magic);
        match COMPRESSED.iter().find(compressed) {
            Some((_, kind, unpack)) if input.length.is_some() => Err(format!(
                "is compressed ({kind}); check it with `{unpack} {} | {program} -`",
                name.display()
            )),
            Some((_, kind, unpack)) => Err(format!(
                "is compressed ({kind}); pipe it through `{unpack}` first"
            )),
            None => Ok(input),
        }
    }

    fn begin(&mut self) -> io::Result<()> {
        if self.name.as_os_str() == "-" {
            return self.begin_stream(Box::new(io::stdin()));
        }
        let mut file = File::open(&self.name)?;
        let metadata = file.metadata()?;
        if metadata.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        if !metadata.is_file() {
            return self.begin_stream(Box::new(file));
        }
        file.by_ref()
            .take(BEGINNING_BYTES as u64)
            .read_to_end(&mut self.beginning)?;
        file.rewind()?;
        self.unread = Some(Unread::Whole(file));
        self.length = Some(metadata.len());
        Ok(())
    }

    /// Reads the first bytes of a stream. Stops once a full line has arrived, because a further
    /// read could block until the process that writes the stream sends more.
    fn begin_stream(&mut self, mut stream: Box<dyn Read>) -> io::Result<()> {
        let mut buffer = [0; BEGINNING_BYTES];
        while self.beginning.len() < BEGINNING_BYTES && !self.beginning.contains(&b'\n') {
            let remaining = BEGINNING_BYTES - self.beginning.len();
            match stream.read(&mut buffer[..remaining]) {
                Ok(0) => break,
                Ok(bytes) => self.beginning.extend_from_slice(&buffer[..bytes]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.unread = Some(Unread::Rest(stream));
        Ok(())
    }

    /// The first bytes, a few kilobytes at most.
    pub fn beginning(&self) -> &[u8] {
        &self.beginning
    }

    /// Returns the length of a regular file, or `None` for a stream, which cannot be read twice.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Returns a reader for the whole input. A stream is empty on the second call.
    ///
    /// # Errors
    /// The file cannot be reopened.
    pub fn bytes(&mut self) -> io::Result<Box<dyn Read>> {
        Ok(match self.unread.take() {
            Some(Unread::Whole(file)) => Box::new(file),
            Some(Unread::Rest(rest)) => Box::new(Cursor::new(self.beginning.clone()).chain(rest)),
            None if self.length.is_some() => Box::new(File::open(&self.name)?),
            None => Box::new(io::empty()),
        })
    }
}
