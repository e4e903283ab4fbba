//! Writes to standard output and standard error without panicking.

use std::io::{self, ErrorKind, Write};

/// Writes to standard output and flushes it.
///
/// # Errors
///
/// As [`check_output`].
pub fn print(bytes: impl AsRef<[u8]>) -> Result<(), String> {
    check_output(io::stdout().write_all(bytes.as_ref()))
}

/// Flushes standard output after a write to it.
///
/// # Errors
///
/// The write or the flush failed. A closed pipe is not an error, because a reader such as `head`
/// closes it once it has read enough.
pub fn check_output(written: io::Result<()>) -> Result<(), String> {
    match written.and_then(|()| io::stdout().flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(format!("cannot write to standard output: {error}"))
        }
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Writes a line to standard error. A failure is ignored, because there is nowhere to report it.
pub fn print_error(line: &str) {
    let _ = writeln!(io::stderr(), "{line}");
}
