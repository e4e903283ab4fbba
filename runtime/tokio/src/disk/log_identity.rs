//! Ties a data directory to its transaction log. With a missing, foreign or outdated log, a voter
//! would lose acknowledged transactions.
//!
//! The log has a random id, which is stored beside the log and moves with it. The data directory
//! records the id that it expects. The id is renewed whenever the log's location changes, so the
//! copy that a move leaves behind no longer matches.

use super::{files_of, is_log};
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::Path;
use std::time::SystemTime;

/// Beside the log: its id, and on a second line its previous id.
const ID_FILE: &str = ".log-id";

/// In the data directory: the log's id, and on a second line the separate log directory, if any.
const EXPECTED_FILE: &str = ".expected-log";

/// Written by earlier versions: the same random number in both directories.
const OLD_PAIR_FILE: &str = ".pair";

/// Written by earlier versions: the separate log directory.
const OLD_LOCATION_FILE: &str = ".log-dir";

/// The content of [`EXPECTED_FILE`].
struct Expected {
    id: String,
    /// Empty if the log is in the data directory.
    location: String,
}

impl Expected {
    fn read(dir: &Path) -> io::Result<Option<Expected>> {
        Ok(read(dir, EXPECTED_FILE)?.map(|text| {
            let (id, location) = text.split_once('\n').unwrap_or((&text, ""));
            Expected {
                id: id.into(),
                location: location.into(),
            }
        }))
    }

    fn matches(&self, log: &Path) -> io::Result<bool> {
        Ok(read(log, ID_FILE)?.is_some_and(|ids| ids.lines().any(|id| id == self.id)))
    }
}

/// Checks that the log, if there is one, belongs to the data directory `dir`.
pub(super) fn check(dir: &Path, log_dir: Option<&Path>) -> io::Result<()> {
    let log = log_dir.unwrap_or(dir);
    let (shown_dir, shown_log) = (dir.display(), log.display());
    let error = if log != dir && has_file(dir, is_log)? {
        format!(
            "the log is in {shown_dir}: remove dataLogDir, or move log.*, mark and {ID_FILE} to {shown_log}"
        )
    } else if !has_file(log, is_segment)? || is_own(dir, log)? {
        return Ok(());
    } else if has_file(dir, is_state)? {
        format!(
            "the log in {shown_log} does not belong to {shown_dir}, or is an outdated copy: are the right disks \
             mounted? {}",
            remedy(dir, log)?
        )
    } else {
        format!(
            "{shown_dir} is empty, but {shown_log} holds a log: is the disk of dataDir mounted? If it was \
             replaced, and other servers have the data, move {shown_log} away"
        )
    };
    Err(io::Error::other(error))
}

/// Checks that a server may start with this log, and gives a new or moved log a new id. The caller
/// holds the locks of both directories.
pub(super) fn claim(dir: &Path, log_dir: Option<&Path>) -> io::Result<()> {
    check(dir, log_dir)?;
    let log = log_dir.unwrap_or(dir);
    // The first start creates a segment and the high-water mark before any other state.
    let is_complete = has_file(log, is_segment)? && has_file(log, |name| name == "mark")?;
    if !is_complete && has_file(dir, is_state)? {
        return Err(io::Error::other(format!(
            "the log is missing from {}, or is incomplete: is its disk mounted? {}. If no other server has the \
             data, save what is left with `gamekeeper export --accept-loss`",
            log.display(),
            remedy(dir, log)?
        )));
    }
    let location = log_dir.map_or_else(String::new, |log| log.display().to_string());
    let previous = match Expected::read(dir)? {
        Some(expected) if expected.matches(log)? => Some(expected),
        Some(_) | None => None,
    };
    if previous.as_ref().is_some_and(|it| it.location == location) {
        return Ok(());
    }
    // The log keeps its previous id, so that it still matches after a crash between the two writes.
    let previous = previous.map(|expected| expected.id).unwrap_or_default();
    let id = RandomState::new().hash_one(SystemTime::now());
    write_atomically(log, ID_FILE, &format!("{id}\n{previous}"))?;
    write_atomically(dir, EXPECTED_FILE, &format!("{id}\n{location}"))?;
    for name in [OLD_PAIR_FILE, OLD_LOCATION_FILE] {
        let _absent = fs::remove_file(dir.join(name));
    }
    Ok(())
}

fn is_own(dir: &Path, log: &Path) -> io::Result<bool> {
    if let Some(expected) = Expected::read(dir)? {
        return expected.matches(log);
    }
    // An earlier version wrote the directory.
    Ok(match read(dir, OLD_PAIR_FILE)? {
        _ if log == dir => true,
        Some(pair) => read(log, OLD_PAIR_FILE)? == Some(pair),
        None => read(dir, OLD_LOCATION_FILE)?.is_some_and(|old| Path::new(&old) == log),
    })
}

/// Tells the operator how to give the data directory its own log.
fn remedy(dir: &Path, log: &Path) -> io::Result<String> {
    let (shown_dir, shown_log) = (dir.display(), log.display());
    let restore = match Expected::read(dir)? {
        Some(Expected { location, .. }) => {
            let last = if location.is_empty() {
                dir
            } else {
                Path::new(&location)
            };
            if last == log {
                format!("Put this server's log.*, mark and {ID_FILE} back there")
            } else {
                format!(
                    "This server's log was last in {}: set dataLogDir accordingly, or move log.*, mark and \
                     {ID_FILE} from there to {shown_log}",
                    last.display()
                )
            }
        }
        None => "Start the server once with its previous dataLogDir before you move its log".into(),
    };
    Ok(format!(
        "{restore}. If that log is lost and other servers have the data, move {shown_dir} and any log away"
    ))
}

fn is_segment(name: &str) -> bool {
    name.starts_with("log.")
}

fn is_state(name: &str) -> bool {
    name.starts_with("epoch.") || name.starts_with("snap.")
}

/// True if the directory has a finished file of this kind.
fn has_file(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<bool> {
    let mut names = files_of(dir)?.into_iter().map(|(name, _)| name);
    Ok(names.any(|name| is_wanted(&name) && !name.ends_with(".tmp")))
}

/// Reads a small file, or returns `None` if it does not exist.
fn read(dir: &Path, name: &str) -> io::Result<Option<String>> {
    match fs::read(dir.join(name)) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Replaces a small file atomically and durably.
fn write_atomically(dir: &Path, name: &str, content: &str) -> io::Result<()> {
    let temp = dir.join(format!("{name}.tmp"));
    fs::write(&temp, content)?;
    File::open(&temp)?.sync_all()?;
    fs::rename(temp, dir.join(name))?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::TempDir;

    const LOG: [&str; 3] = ["log.1", "mark", ID_FILE];

    fn dirs<const N: usize>() -> [TempDir; N] {
        std::array::from_fn(|_| tempfile::tempdir().expect("makes a directory"))
    }

    fn start(dir: &TempDir, log: &TempDir) -> io::Result<()> {
        let log_dir = Some(log.path()).filter(|log| *log != dir.path());
        claim(dir.path(), log_dir)
    }

    fn write(dir: &TempDir, name: &str, content: &str) {
        fs::write(dir.path().join(name), content).expect("writes");
    }

    fn fill(dir: &TempDir, log: &TempDir) {
        for (dir, name) in [(log, "log.1"), (log, "mark"), (dir, "epoch.a")] {
            write(dir, name, "");
        }
    }

    fn create(dir: &TempDir, log: &TempDir) {
        start(dir, log).expect("is empty");
        fill(dir, log);
    }

    fn move_files(names: &[&str], from: &TempDir, to: &TempDir) {
        for name in names {
            fs::rename(from.path().join(name), to.path().join(name)).expect("moves");
        }
    }

    #[track_caller]
    fn assert_rejected(dir: &TempDir, log: &TempDir, expected: &str) {
        let error = start(dir, log).expect_err("is rejected").to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn only_the_complete_own_log_is_accepted_at_a_new_location() {
        for (from, to) in [(0, 1), (1, 0), (1, 2)] {
            let (all, [other, aside]) = (dirs::<3>(), dirs());
            let (dir, from, to) = (&all[0], &all[from], &all[to]);
            create(dir, from);
            create(&other, &other);
            move_files(&LOG, from, &aside);
            assert_rejected(dir, to, "the log is missing");
            move_files(&LOG, &other, to);
            assert_rejected(dir, to, "does not belong");
            move_files(&LOG, to, &other);
            move_files(&["log.1", ID_FILE], &aside, to);
            assert_rejected(dir, to, "incomplete");
            move_files(&["mark"], &aside, to);
            start(dir, to).expect("has its log");
            start(dir, to).expect("restarts");
        }
    }

    #[test]
    fn the_copy_that_a_move_leaves_behind_is_rejected() {
        let [dir, old, new] = dirs();
        create(&dir, &old);
        for name in LOG {
            fs::copy(old.path().join(name), new.path().join(name)).expect("copies");
        }
        start(&dir, &new).expect("has its log");
        assert_rejected(&dir, &old, "outdated copy");
    }

    #[test]
    fn a_crash_during_the_renewal_does_not_block_the_next_start() {
        let [dir, log] = dirs();
        create(&dir, &dir);
        move_files(&LOG, &dir, &log);
        let before = fs::read_to_string(dir.path().join(EXPECTED_FILE)).expect("reads");
        for _ in 0..3 {
            start(&dir, &log).expect("has its log");
            write(&dir, EXPECTED_FILE, &before);
        }
    }

    #[test]
    fn directories_of_earlier_versions_are_checked_and_converted() {
        let [dir, log, foreign, single] = dirs();
        for (log, pair) in [(&log, "1"), (&foreign, "2")] {
            fill(&dir, log);
            write(log, OLD_PAIR_FILE, pair);
        }
        write(&dir, OLD_PAIR_FILE, "1");
        fill(&single, &single);
        for _ in 0..2 {
            assert_rejected(&dir, &foreign, "does not belong");
            start(&dir, &log).expect("has its log");
            start(&single, &single).expect("has its log");
        }
    }
}
