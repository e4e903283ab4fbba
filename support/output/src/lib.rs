//! Writes the file that an option such as `--out` names, without destroying another file.
//!
//! A command may write to a new or empty file, a pipe or a device, and may replace its own earlier
//! output. It never writes to one of its inputs. No error names the path, so the caller must.

use same_file::Handle;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Read, Write};
use std::path::Path;

/// Checks that a command may write to `path`, without changing or leaving a file.
///
/// `is_earlier_output` recognises a file that may be replaced, and `kind` names such a file, as in
/// "a scenario".
///
/// # Errors
///
/// If `path` is one of `inputs` or another kind of file, or is not writable.
pub fn check(
    path: &Path,
    inputs: &[impl AsRef<Path>],
    kind: &str,
    is_earlier_output: impl FnOnce() -> bool,
) -> io::Result<()> {
    check_not_input(path, inputs)?;
    if standard_stream(path).is_some() {
        return Ok(());
    }
    if has_data(path) && !is_earlier_output() {
        return Err(exists_error(kind));
    }
    check_writable(path)
}

/// Checks that [`create_private`] would succeed, without changing or leaving a file.
///
/// # Errors
///
/// If `path` has data or is not writable.
pub fn check_unused(path: &Path) -> io::Result<()> {
    if has_data(path) {
        return Err(exists_error("empty"));
    }
    check_writable(path)
}

/// Checks that `path` is none of the files `inputs`, whatever links lead to it.
///
/// # Errors
///
/// If it is one of them.
pub fn check_not_input(path: &Path, inputs: &[impl AsRef<Path>]) -> io::Result<()> {
    let Some(output) = identify(path) else {
        return Ok(());
    };
    let mut inputs = inputs.iter().filter_map(|input| identify(input.as_ref()));
    if inputs.any(|input| input == output) {
        return Err(io::Error::other("this is an input of the command"));
    }
    Ok(())
}

/// True if the file is readable and begins with `prefix`.
pub fn starts_with(path: &Path, prefix: &str) -> bool {
    let mut start = vec![0; prefix.len()];
    let read = File::open(path).and_then(|mut file| file.read_exact(&mut start));
    read.is_ok() && start == prefix.as_bytes()
}

/// Writes to a path that has passed [`check`].
///
/// # Errors
///
/// If the file cannot be written.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match standard_stream(path) {
        Some(stream) => stream.as_file().write_all(bytes),
        None => fs::write(path, bytes),
    }
}

/// Like [`write()`], but gives the file the mode 600.
///
/// # Errors
///
/// If the file cannot be written, or its mode cannot be changed.
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    if let Some(stream) = standard_stream(path) {
        return stream.as_file().write_all(bytes);
    }
    let mut file = private_options().open(path)?;
    if file.metadata()?.is_file() {
        make_private(&file)?;
        file.set_len(0)?;
    }
    file.write_all(bytes)
}

/// Opens a file with the mode 600 for data that cannot be made again. It replaces no data.
///
/// # Errors
///
/// If the file has data, is in use, or cannot be written.
pub fn create_private(path: &Path) -> io::Result<File> {
    let file = private_options().open(path)?;
    if file.metadata()?.is_file() {
        // Without the lock, two processes could both find the file empty, and overwrite each
        // other's data. Some file systems do not support locks.
        if let Err(TryLockError::WouldBlock) = file.try_lock() {
            return Err(io::Error::other("another process is writing to this file"));
        }
        if file.metadata()?.len() > 0 {
            return Err(exists_error("empty"));
        }
        make_private(&file)?;
    }
    Ok(file)
}

fn exists_error(kind: &str) -> io::Error {
    let reason = format!("this file exists, and is not {kind}");
    io::Error::new(ErrorKind::AlreadyExists, reason)
}

fn has_data(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > 0)
}

/// Returns the identity of a regular file. Opening a named pipe could block.
fn identify(path: &Path) -> Option<Handle> {
    path.is_file().then(|| Handle::from_path(path).ok())?
}

/// Returns standard output or error if it is redirected to the regular file `path`. Opening
/// `/dev/stdout` again would overwrite what that file already holds.
fn standard_stream(path: &Path) -> Option<Handle> {
    let file = identify(path)?;
    let streams = [Handle::stdout(), Handle::stderr()];
    streams.into_iter().flatten().find(|stream| *stream == file)
}

fn check_writable(path: &Path) -> io::Result<()> {
    match File::create_new(path) {
        Ok(_) => fs::remove_file(path),
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        Err(_) if path.is_file() || path.is_dir() => {
            File::options().append(true).open(path).map(drop)
        }
        // Opening and closing a named pipe would end its reader.
        Err(_) => Ok(()),
    }
}

/// Returns options that open a file without truncating it. A new file is private from the start,
/// because a later change of its mode would not affect a process that has already opened it.
fn private_options() -> OpenOptions {
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options
}

#[cfg(unix)]
fn make_private(file: &File) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    file.set_permissions(fs::Permissions::from_mode(0o600))
        .map_err(|error| io::Error::other(format!("cannot set the mode 600: {error}")))
}

/// Does nothing, because a file inherits the access list of its directory.
#[cfg(not(unix))]
fn make_private(_: &File) -> io::Result<()> {
    Ok(())
}

#[cfg(all(test, unix))]
mod tests;
