//! A small text file that has checksums and a second copy, so that damage to one copy is harmless.
//!
//! A copy consists of sections. Each ends with a line that holds the checksum of all bytes before it,
//! and a reader ignores everything from the first invalid section on. A copy is *intact* if its first
//! section is valid. An in-place write therefore need not truncate the file, and a long second
//! section cannot damage a first one that fits into a sector.

use crate::file_system::FileSystem;
use crate::names::{COPY_SUFFIX, temp};
use gamekeeper_tokio::disk::file_system::at;
use std::io;
use std::path::Path;

/// Number of failed reads after which a copy counts as unreadable.
const READS_MAX: usize = 3;

/// The valid sections of an intact copy. There is at least one, and each ends with a newline.
pub type Sections = Vec<String>;

pub(crate) fn copy_names(name: &str) -> [String; 2] {
    [name.into(), format!("{name}{COPY_SUFFIX}")]
}

/// True if either copy exists, even if it is damaged.
///
/// # Errors
/// If the directory cannot be searched.
pub fn exists(fs: &impl FileSystem, dir: &Path, name: &str) -> io::Result<bool> {
    let [first, second] = copy_names(name).map(|copy| dir.join(copy));
    Ok(fs.exists(&first)? || fs.exists(&second)?)
}

/// Returns the intact copies. They differ if a write was interrupted.
///
/// # Errors
/// If no copy is intact and one is unreadable, because that error may be transient.
pub fn read(fs: &impl FileSystem, dir: &Path, name: &str) -> io::Result<Vec<Sections>> {
    let mut intact = Vec::new();
    let mut failure = None;
    for copy in copy_names(name) {
        match read_copy(fs, &dir.join(copy)) {
            Ok(sections) => intact.extend(sections),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if intact.is_empty() => Err(error),
        Some(_) | None => Ok(intact),
    }
}

/// Makes `sections` durable in both copies. The names in `dir` must be durable.
///
/// # Errors
/// If a copy cannot be written. One that was intact remains, with the old or the new content.
pub fn write(
    fs: &mut impl FileSystem,
    dir: &Path,
    name: &str,
    sections: &[String],
) -> io::Result<()> {
    let content = encode(sections);
    let [first, second] = write_order(fs, dir, name);
    for (copy, other) in [(&first, &second), (&second, &first)] {
        match replace(fs, dir, copy, &content) {
            Ok(()) => fs.sync_dirs(&[dir])?,
            // A server must be able to start and stop even when the disk is full.
            Err(error) if is_full(&error) && fs.exists(&dir.join(copy)).unwrap_or(false) => {
                // The other copy may be intact only in the page cache. Writing the same bytes again
                // cannot tear it.
                if let Ok(Some(sections)) = read_copy(fs, &dir.join(other)) {
                    overwrite(fs, &dir.join(other), &encode(&sections))?;
                }
                overwrite(fs, &dir.join(copy), &content)?;
            }
            Err(error) => return Err(at(&dir.join(copy), &error)),
        }
    }
    Ok(())
}

/// Puts a damaged copy first, so that a torn write never hits the only intact one.
pub(crate) fn write_order(fs: &impl FileSystem, dir: &Path, name: &str) -> [String; 2] {
    let mut names = copy_names(name);
    if !matches!(read_copy(fs, &dir.join(&names[1])), Ok(Some(_))) {
        names.reverse();
    }
    names
}

pub(crate) fn encode(sections: &[String]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for section in sections {
        bytes.extend(section.bytes());
        bytes.extend(checksum_line(&bytes).bytes());
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<Sections> {
    let mut sections = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for line in bytes.split_inclusive(|byte| *byte == b'\n') {
        if line.starts_with(b"crc ") && line == checksum_line(&bytes[..end]).as_bytes() {
            sections.push(String::from_utf8_lossy(&bytes[start..end]).into_owned());
            start = end + line.len();
        }
        end += line.len();
    }
    (!sections.is_empty()).then_some(sections)
}

fn checksum_line(bytes: &[u8]) -> String {
    format!("crc {:08x}\n", crc32fast::hash(bytes))
}

/// Returns `None` if the copy is missing or corrupt.
fn read_copy(fs: &impl FileSystem, path: &Path) -> io::Result<Option<Sections>> {
    match (1..READS_MAX).fold(fs.read(path), |read, _| read.or_else(|_| fs.read(path))) {
        Ok(bytes) => Ok(decode(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path, &error)),
    }
}

fn replace(fs: &mut impl FileSystem, dir: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let temp = temp(name);
    let file = fs.create(&dir.join(&temp))?;
    fs.write(&file, content)?;
    fs.sync(&file)?;
    fs.rename(dir, &temp, name)
}

fn overwrite(fs: &mut impl FileSystem, path: &Path, content: &[u8]) -> io::Result<()> {
    let file = fs.open(path)?;
    if fs.count_links(&file)? > 1 {
        return Err(io::Error::other(format!(
            "the disk is full, and overwriting {} would also change its other hard links: free some space",
            path.display()
        )));
    }
    fs.write(&file, content)?;
    fs.sync(&file)
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::Host;

    #[test]
    fn damage_invalidates_its_section_and_the_later_ones() {
        let sections = ["a\nb\n".to_owned(), "c\n".to_owned()];
        let bytes = encode(&sections);
        assert_eq!(decode(&bytes), Some(sections.to_vec()));
        for bit in 0..bytes.len() * 8 {
            let at = bit / 8;
            let rest = (at >= encode(&sections[..1]).len()).then(|| sections[..1].to_vec());
            let mut flipped = bytes.clone();
            flipped[at] ^= 1 << (bit % 8);
            assert_eq!(decode(&flipped), rest, "bit {bit}");
            assert_eq!(decode(&bytes[..at]), rest, "{at} bytes");
        }
    }

    #[test]
    fn overwriting_leaves_no_old_section_and_spares_a_hard_link() {
        let dir = tempfile::tempdir().expect("makes a directory");
        let path = dir.path().join("file");
        write(
            &mut Host,
            dir.path(),
            "file",
            &["old\n".into(), "rest\n".into()],
        )
        .expect("writes");
        let new = vec!["new\n".to_owned()];
        overwrite(&mut Host, &path, &encode(&new)).expect("writes");
        assert_eq!(read_copy(&Host, &path).expect("reads"), Some(new));
        std::fs::hard_link(&path, dir.path().join("backup")).expect("links");
        overwrite(&mut Host, &path, b"").expect_err("would change the backup");
    }
}
