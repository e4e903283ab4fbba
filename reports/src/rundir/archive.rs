//! Reads the run directory within an archive of `sim-exec pack`.
//!
//! An archive is a tar file that is compressed as two gzip members. The first has only the run
//! directory, so a report can verify its checksum without decompressing the programs.

use super::{Error, FILE_BYTES_MAX, FILES};
use flate2::read::GzDecoder;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub const SUFFIX: &str = ".simpack";
/// The prefix of the entries that are files of the run directory.
pub const RUN: &str = "run/";
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// True for the name of an archive, even if it is missing, and for a file that starts like one.
pub fn is_archive(path: &Path) -> bool {
    let is_compressed = || {
        let mut magic = [0; 2];
        let read = File::open(path).and_then(|mut file| file.read_exact(&mut magic));
        read.is_ok() && magic == GZIP_MAGIC
    };
    let has_suffix = path.to_string_lossy().ends_with(SUFFIX);
    (has_suffix && !path.is_dir()) || (path.is_file() && is_compressed())
}

/// Describes an archive that cannot be decoded.
pub fn corrupt(reason: impl ToString) -> String {
    // The reason may quote the archive.
    let reason = reason.to_string().replace(char::is_control, "?");
    format!(
        "the archive is corrupt or truncated ({reason}); copy it again, or repeat `sim-exec pack`"
    )
}

/// Returns the files of the run directory by name.
pub(super) fn read(path: &Path) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let file = File::open(path).map_err(|error| Error::file(path, error))?;
    decode(file).map_err(|error| Error::file(path, corrupt(error)))
}

fn decode(file: File) -> io::Result<BTreeMap<String, Vec<u8>>> {
    let mut archive = tar::Archive::new(GzDecoder::new(file));
    let mut files = BTreeMap::new();
    // Extension headers are not interpreted, because their size has no limit.
    for entry in archive.entries()?.raw(true) {
        let mut entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let name = match path.strip_prefix(RUN) {
            Some(name) if FILES.contains(&name) && entry.size() <= FILE_BYTES_MAX => name,
            _ => return Err(io::Error::other(format!("unexpected entry `{path}`"))),
        };
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes)?;
        files.insert(name.into(), bytes);
    }
    // The checksum follows the data.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(files)
}
