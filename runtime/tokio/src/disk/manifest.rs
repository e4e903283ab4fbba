//! The list of a server's files at a clean stop. It detects two mistakes of an operator: moving the
//! files into a directory that contains leftover files, and copying them incompletely. Recovery
//! could take the result for a different valid log, and would then delete the real files.
//!
//! The manifest check tolerates missing files, except for the last segment, because operators
//! delete old snapshots and segments. The server checks separately that it has the files that it
//! needs.

use super::{files_of, is_epoch, is_log, is_state};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The length of one slot of the high-water mark (`docs/internals/formats.md`).
const MARK_SLOT_BYTES: u64 = 56;

/// False for unfinished files and for an operator's files, such as `log.1.json` or `mark.bak`.
fn is_store_file(name: &str) -> bool {
    let mut parts = name.split('.');
    let is_hex = |part: &str| part.bytes().all(|byte| byte.is_ascii_hexdigit());
    matches!(parts.next(), Some("log" | "snap" | "epoch" | "mark")) && parts.all(is_hex)
}

/// The finished files of the store, each with its line in the manifest: the name, followed by the
/// content of an epoch file or the length of any other file.
fn entries(dir: &Path, log: &Path) -> io::Result<Vec<(PathBuf, String)>> {
    let mut entries = Vec::new();
    for (dir, is_wanted) in [(dir, is_state as fn(&str) -> bool), (log, is_log)] {
        for (name, length) in files_of(dir)? {
            if !is_wanted(&name) || !is_store_file(&name) {
                continue;
            }
            let path = dir.join(&name);
            let line = if is_epoch(&name) {
                // Recovery handles unreadable files, and the error may be transient.
                let Ok(content) = fs::read(&path) else {
                    continue;
                };
                let digits: String = content.iter().map(|byte| format!("{byte:02x}")).collect();
                format!("{name} {digits}")
            } else if name == "mark" {
                // The first of its two slots is enough for recovery.
                format!("{name} {}", length.min(MARK_SLOT_BYTES))
            } else {
                format!("{name} {length}")
            };
            entries.push((path, line));
        }
    }
    Ok(entries)
}

/// Lists the files after making them durable, so that the list is still true after a power loss.
pub(super) fn create(dir: &Path, log: &Path) -> io::Result<String> {
    let (paths, lines): (Vec<_>, Vec<_>) = entries(dir, log)?.into_iter().unzip();
    for path in paths.iter().map(PathBuf::as_path).chain([dir, log]) {
        File::open(path)?.sync_all()?;
    }
    Ok(lines.join("\n") + "\n")
}

/// Describes how the files contradict the manifest, if they do. A single changed epoch file is
/// tolerated, because it may just be corrupt, and recovery repairs it from the other one.
pub(super) fn find_difference(
    manifest: &str,
    dir: &Path,
    log: &Path,
) -> io::Result<Option<String>> {
    let names = manifest.lines().filter_map(|line| line.split(' ').next());
    let last = names.clone().filter(|name| name.starts_with("log.")).max();
    let Some(last) = last else {
        return Ok(None);
    };
    let (same, changed): (Vec<_>, Vec<_>) = entries(dir, log)?
        .into_iter()
        .partition(|(_, line)| manifest.lines().any(|it| it == line));
    // A copy that was unreadable at the stop may be the unchanged one.
    let is_listed = |line: &&str| is_epoch(line);
    let has_epochs = same.iter().any(|(_, line)| is_epoch(line))
        || manifest.lines().filter(is_listed).count() < 2;
    let Some((path, line)) = changed
        .into_iter()
        .find(|(_, line)| !(has_epochs && is_epoch(line)))
    else {
        let last = log.join(last);
        return Ok((!last.exists()).then(|| format!("{} is missing.", last.display())));
    };
    let shown = path.display();
    let changed_name = line.split(' ').next();
    Ok(Some(if names.clone().any(|it| Some(it) == changed_name) {
        format!(
            "{shown} has changed since the server last stopped: it is an incomplete or outdated copy. Copy it \
             again from the original."
        )
    } else {
        format!(
            "{shown} did not exist when the server last stopped: it is a leftover. Move it out of the directory."
        )
    }))
}
