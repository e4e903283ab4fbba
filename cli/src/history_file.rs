//! A history file that is written incrementally during a recording.
//!
//! The file always ends with a complete line, even if the disk is full. The first line is the
//! header. It states whether the history is closed (it contains every write) or open, and it is
//! rewritten in place as soon as an unrecorded write may have happened. After a write error nothing
//! more is written, and the recording fails.

use anyhow::{Context as _, anyhow, bail};
use gamekeeper_checker::history::{Header, Record, World, Writer};
use std::fmt;
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

const BUFFER_BYTES: usize = 64 << 10;

/// The file and the lines buffered for it.
#[derive(Debug)]
struct Output {
    file: File,
    lines: Vec<u8>,
    /// Length of the file, which ends with a complete line.
    written: u64,
}

impl Output {
    /// Writes the buffered lines. On an error, the lines that were written completely stay in the
    /// file.
    fn write_lines(&mut self) -> io::Result<()> {
        let mut done = 0;
        while done < self.lines.len() {
            match self.file.write(&self.lines[done..]) {
                Ok(0) => {
                    return Err(self.truncate_partial_line(done, io::ErrorKind::WriteZero.into()));
                }
                Ok(bytes) => done += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.truncate_partial_line(done, error)),
            }
        }
        self.written += done as u64;
        self.lines.clear();
        Ok(())
    }

    /// Removes the incomplete line after a failed write.
    fn truncate_partial_line(&mut self, done: usize, error: io::Error) -> io::Error {
        let whole = self.lines[..done]
            .iter()
            .rposition(|byte| *byte == b'\n')
            .map_or(0, |end| end + 1);
        self.written += whole as u64;
        self.lines.clear();
        // Truncation fails if the path is not a regular file. Ignore that, and return the write
        // error.
        let _ = self.file.set_len(self.written);
        error
    }
}

/// The output, shared by [`HistoryFile`] and the format's writer.
#[derive(Clone, Debug)]
struct SharedOutput(Arc<Mutex<Output>>);

impl SharedOutput {
    fn lock(&self) -> MutexGuard<'_, Output> {
        // No code panics in the middle of a line, so a poisoned lock still holds valid data.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Write for SharedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.lock().lines.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    /// Does nothing: only `HistoryFile` knows where a line ends.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub struct HistoryFile {
    path: PathBuf,
    header: Header,
    /// Length of the header line without the newline.
    header_bytes: usize,
    output: SharedOutput,
    writer: Writer<SharedOutput>,
    records: u64,
    failed: Option<String>,
}

impl HistoryFile {
    /// Checks that [`HistoryFile::create`] would succeed, before other work is done.
    ///
    /// # Errors
    ///
    /// The file has data, or cannot be written.
    pub fn check_writable(path: &Path) -> anyhow::Result<()> {
        gamekeeper_output::check_unused(path).map_err(|error| unusable(path, &error))
    }

    /// Creates a file with the mode 600, because a history has the data of protected znodes.
    ///
    /// # Errors
    ///
    /// The file has data, or cannot be written.
    pub fn create(path: &Path, header: Header) -> anyhow::Result<HistoryFile> {
        let name = || path.display().to_string();
        let file =
            gamekeeper_output::create_private(path).map_err(|error| unusable(path, &error))?;
        let header_bytes = header_line(&header).with_context(name)?.len();
        let output = SharedOutput(Arc::new(Mutex::new(Output {
            file,
            lines: Vec::with_capacity(2 * BUFFER_BYTES),
            written: 0,
        })));
        let writer = Writer::new(output.clone(), &header).with_context(name)?;
        output.lock().write_lines().with_context(name)?;
        Ok(HistoryFile {
            path: path.to_owned(),
            header,
            header_bytes,
            output,
            writer,
            records: 0,
            failed: None,
        })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    pub fn push(&mut self, record: &Record) {
        if self.failed.is_none() {
            self.records += 1;
            let mut written = self.writer.record(record);
            let mut output = self.output.lock();
            if written.is_ok() && output.lines.len() >= BUFFER_BYTES {
                written = output.write_lines();
            }
            drop(output);
            self.keep_first_error(written);
        }
    }

    /// Marks the history as open: unrecorded clients may have written too.
    pub fn mark_open(&mut self) {
        if self.header.world == World::Open {
            return;
        }
        self.header.world = World::Open;
        let amended = self.rewrite_header();
        self.keep_first_error(amended);
    }

    fn rewrite_header(&mut self) -> io::Result<()> {
        let mut line = header_line(&self.header)?;
        assert!(
            line.len() <= self.header_bytes,
            "the amended header must not be longer than the original"
        );
        line.resize(self.header_bytes, b' ');
        let mut output = self.output.lock();
        output.write_lines()?;
        let file = &mut output.file;
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&line)?;
        file.seek(SeekFrom::End(0)).map(|_| ())
    }

    /// Writes the buffered records.
    ///
    /// # Errors
    ///
    /// This write or an earlier one failed.
    pub fn flush(&mut self) -> anyhow::Result<()> {
        if self.failed.is_none() {
            let written = self.output.lock().write_lines();
            self.keep_first_error(written);
        }
        match &self.failed {
            Some(error) => bail!("{error}"),
            None => Ok(()),
        }
    }

    /// Flushes the file and returns the number of records.
    ///
    /// # Errors
    ///
    /// This write or an earlier one failed.
    pub fn finish(mut self) -> anyhow::Result<u64> {
        self.flush().map(|()| self.records)
    }

    fn keep_first_error(&mut self, written: io::Result<()>) {
        if let Err(error) = written
            && self.failed.is_none()
        {
            let path = self.path.display();
            self.failed = Some(format!(
                "{path}: {error}; the file contains only the records before this error"
            ));
        }
    }
}

impl fmt::Debug for HistoryFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HistoryFile")
            .field("path", &self.path)
            .field("records", &self.records)
            .finish_non_exhaustive()
    }
}

fn unusable(path: &Path, error: &io::Error) -> anyhow::Error {
    anyhow!("{}: {error}; choose another --out", path.display())
}

fn header_line(header: &Header) -> io::Result<Vec<u8>> {
    let mut line = Writer::new(Vec::new(), header)?.into_inner();
    assert_eq!(line.pop(), Some(b'\n'), "a header is one line");
    Ok(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_checker::history::{self as history, Body};
    use std::io::BufReader;

    fn final_mark() -> Record {
        Record {
            process: 0,
            time: 7,
            server: None,
            body: Body::Final,
        }
    }

    #[test]
    fn check_writable_leaves_no_file_and_changes_none() {
        let dir = tempfile::tempdir().unwrap();
        let [fresh, old] = ["fresh.jsonl", "old.jsonl"].map(|name| dir.path().join(name));
        std::fs::write(&old, "kept").unwrap();
        HistoryFile::check_writable(&fresh).unwrap();
        assert!(!fresh.exists());
        for bad in [old.as_path(), &dir.path().join("none/a.jsonl"), dir.path()] {
            let error = format!("{:#}", HistoryFile::check_writable(bad).unwrap_err());
            assert!(error.starts_with(&*bad.to_string_lossy()), "{error}");
        }
        assert_eq!(std::fs::read_to_string(&old).unwrap(), "kept");
    }

    #[test]
    fn mark_open_changes_the_header() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let mut file = HistoryFile::create(&path, Header::default()).unwrap();
        file.push(&final_mark());
        file.mark_open();
        file.mark_open();
        file.push(&final_mark());
        assert_eq!(file.finish().unwrap(), 2);
        let history = history::read(BufReader::new(File::open(&path).unwrap())).unwrap();
        assert_eq!(history.header.world, World::Open);
        assert_eq!(history.records, [final_mark(), final_mark()]);
    }

    /// A write to a full disk may store only part of a line.
    #[test]
    fn partial_line_is_removed_when_the_disk_is_full() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"one\ntwo\nthr").unwrap();
        let mut output = Output {
            file,
            lines: b"two\nthree\n".to_vec(),
            written: 4,
        };
        let full = output.truncate_partial_line(7, io::ErrorKind::StorageFull.into());
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        assert_eq!((output.written, output.lines.len()), (8, 0));
        assert_eq!(output.file.metadata().unwrap().len(), 8);
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
    #[test]
    fn write_error_fails_the_recording_and_keeps_earlier_records() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.jsonl");
        let mut file = HistoryFile::create(&path, Header::default()).unwrap();
        file.push(&final_mark());
        file.flush().unwrap();
        file.output.lock().file = File::create("/dev/full").unwrap();
        file.push(&final_mark());
        let error = format!("{:#}", file.flush().unwrap_err());
        assert!(error.contains("history.jsonl: No space"), "{error}");
        file.push(&final_mark());
        assert_eq!(format!("{:#}", file.finish().unwrap_err()), error);
        let history = history::read(BufReader::new(File::open(&path).unwrap())).unwrap();
        assert_eq!(history.records, [final_mark()]);
    }

    #[test]
    fn error_names_the_file() {
        let path = Path::new("/nowhere/x.jsonl");
        let error = format!(
            "{:#}",
            HistoryFile::create(path, Header::default()).unwrap_err()
        );
        assert!(error.starts_with("/nowhere/x.jsonl: "), "{error}");
    }
}
