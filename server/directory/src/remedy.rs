//! Tells the operator what to do about a refusal.

use crate::file_system::{Dirs, FileSystem};
use crate::log_identity::Expected;
use crate::names::{EPOCH_PREFIX, EXPECTED_LOG, LOG_ID, MARK, SEGMENT_PREFIX, SNAPSHOT_PREFIX};
use crate::refusal::{EXPORT_REMEDY, Refusal};
use std::io;

/// Converts a refusal into the error for the operator.
pub(crate) fn to_error(fs: &impl FileSystem, dirs: &Dirs, refusal: Refusal) -> io::Error {
    if !refusal.needs_remedy {
        return refusal.into();
    }
    match append(fs, dirs, &refusal.problem) {
        Ok(message) => io::Error::new(refusal.kind, message),
        Err(error) => error,
    }
}

/// Appends the remedies to an error message. Each remedy is safe even if every server has the same
/// problem.
pub(crate) fn append(fs: &impl FileSystem, dirs: &Dirs, problem: &str) -> io::Result<String> {
    let moved = Expected::read(fs, &dirs.data)
        .copies()?
        .iter()
        .find(|copy| copy.log != dirs.log && fs.is_dir(&copy.log))
        .map_or_else(String::new, |copy| {
            format!(
                " This server's log was last in {}: set dataLogDir accordingly if it is still there.",
                copy.log.display()
            )
        });
    let shown_dir = dirs.data.display();
    let shown_log = dirs.log.display();
    let both = if dirs.are_separate() {
        format!("{shown_dir} and {shown_log}")
    } else {
        shown_dir.to_string()
    };
    Ok(format!(
        "{problem}{moved} The server needs the files with which it last ran: {EPOCH_PREFIX}*, {SNAPSHOT_PREFIX}* \
         and {EXPECTED_LOG}* in {shown_dir}, and {SEGMENT_PREFIX}*, {MARK} and {LOG_ID}* in {shown_log}. Correct \
         zoo.cfg or the mounts, or move the files back without overwriting any. If they are lost or corrupt and \
         the other servers have a leader, move {both} away and start this server, so that it rejoins. \
         {EXPORT_REMEDY}"
    ))
}
