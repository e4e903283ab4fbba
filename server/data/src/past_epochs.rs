//! Finds the epochs that earlier ensembles have used on this server's disks.
//!
//! A restore moves the old directories aside, under any name. Their zxids may be in use as fencing
//! tokens, so an import must begin above them.

use crate::copy::open_without_waiting;
use crate::earlier_formats::upgrade_epochs;
use crate::owner::{find_foreign_link, roots};
use crate::zookeeper;
use anyhow::{anyhow, ensure};
use gamekeeper_config::ZooCfg;
use gamekeeper_core::base::Epoch;
use gamekeeper_core::base::limits::{EPOCH_MAX, EPOCHS_AHEAD_MAX};
use gamekeeper_core::replication::log::{FileContent, read_epochs, read_file};
use gamekeeper_directory::names::{EPOCH_A, EPOCH_B};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use tracing::warn;

/// The number of elections that a member may have missed, for example while the others were being
/// stopped. A larger number would delay the time at which an import on other hosts overtakes this one.
const MISSED_EPOCHS_MAX: u32 = 10;

/// The greatest epoch after which an import leaves enough epochs for elections.
const OVERTAKABLE_MAX: Epoch = Epoch(EPOCH_MAX - EPOCHS_AHEAD_MAX - 1);

/// The greatest epoch that the files below `dataDir` and `dataLogDir` show to have been in use, in
/// Gamekeeper's or in ZooKeeper's format. Only warns of what it cannot read.
pub fn find_last(cfg: &ZooCfg) -> Epoch {
    let mut last = Epoch::ZERO;
    let mut pending: Vec<PathBuf> = roots(cfg).map(PathBuf::from).collect();
    while let Some(dir) = pending.pop() {
        let is_link = dir.is_symlink() && roots(cfg).all(|root| root != dir);
        let listing = match list(&dir, is_link) {
            Ok(listing) => listing,
            // Only root can list `lost+found` on an ext4 volume.
            Err(_) if matches!(dir.try_exists(), Ok(false)) || dir.ends_with("lost+found") => {
                continue;
            }
            Err(error) => {
                warn_of(&dir, &error);
                continue;
            }
        };
        last = last.max(read_last(&dir, &listing.files));
        // A link may have been moved aside in place of a directory. Searching below its target could
        // lead into a loop, or through the whole file system.
        if !is_link {
            pending.extend(listing.dirs);
        }
    }
    last
}

/// The greatest epoch in the files of one directory.
fn read_last(dir: &Path, files: &BTreeSet<PathBuf>) -> Epoch {
    let mut last = Epoch::ZERO;
    for epoch in [
        read_record(dir, files),
        read_text(dir, files, "acceptedEpoch"),
        read_text(dir, files, "currentEpoch"),
        read_logs(dir, files),
    ] {
        match epoch {
            // A restore is the remedy for exhausted epochs, so they must not make it fail.
            Ok(epoch) if epoch > OVERTAKABLE_MAX => {
                warn_of(
                    dir,
                    &anyhow!("epoch {epoch} leaves no epochs for elections"),
                );
            }
            Ok(epoch) => last = last.max(epoch),
            Err(error) => warn_of(dir, &error),
        }
    }
    last
}

fn warn_of(dir: &Path, error: &anyhow::Error) {
    warn!(
        dir = %dir.display(),
        error = %format_args!("{error:#}"),
        "the import may not overtake the epoch of this directory. If it holds the data of an earlier ensemble, \
         fencing tokens may go back: see docs/operating/restore.md"
    );
}

#[derive(Default)]
struct Listing {
    /// The regular files.
    files: BTreeSet<PathBuf>,
    /// The subdirectories, and the links to directories.
    dirs: Vec<PathBuf>,
}

fn list(dir: &Path, is_link: bool) -> anyhow::Result<Listing> {
    ensure!(
        !is_link || find_foreign_link(dir).is_none(),
        "it is a symbolic link of another user"
    );
    let mut listing = Listing::default();
    for entry in dir.read_dir()? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let path = entry.path();
        if kind.is_file() {
            listing.files.insert(path);
        } else if kind.is_dir() || path.is_dir() {
            listing.dirs.push(path);
        }
    }
    Ok(listing)
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    open_without_waiting(path)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Adds the elections that a member of an ensemble may have missed.
fn add_missed(epoch: Epoch) -> Epoch {
    let later = Epoch(epoch.0.saturating_add(MISSED_EPOCHS_MAX));
    later.min(OVERTAKABLE_MAX).max(epoch)
}

/// Reads Gamekeeper's epoch record.
fn read_record(dir: &Path, files: &BTreeSet<PathBuf>) -> anyhow::Result<Epoch> {
    let find = |name: &str| files.get(&dir.join(name));
    if find(EPOCH_A).or(find(EPOCH_B)).is_none() {
        return Ok(Epoch::ZERO);
    }
    read_epochs(|name| read(find(name)?).ok().map(upgrade_epochs))
        .iter()
        .map(|record| {
            let epoch = record.accepted.max(record.current);
            if record.is_sole_voter {
                epoch
            } else {
                add_missed(epoch)
            }
        })
        .max()
        .ok_or_else(|| anyhow!("{EPOCH_A} and {EPOCH_B} are corrupt or unreadable"))
}

/// Reads one of ZooKeeper's epoch files, which only a member of an ensemble writes.
fn read_text(dir: &Path, files: &BTreeSet<PathBuf>, name: &str) -> anyhow::Result<Epoch> {
    let Some(path) = files.get(&dir.join(name)) else {
        return Ok(Epoch::ZERO);
    };
    let bytes = read(path).map_err(|error| anyhow!("{name}: {error}"))?;
    let epoch = String::from_utf8_lossy(&bytes).trim().parse();
    let epoch = epoch.map_err(|error| anyhow!("{name}: {error}"))?;
    Ok(add_missed(Epoch(epoch)))
}

/// Reads the epoch of the last logged transaction, because a `dataLogDir` and a standalone ZooKeeper
/// have no epoch files. A file's name proves nothing, because `log.20260301093000` looks like a zxid.
fn read_logs(dir: &Path, files: &BTreeSet<PathBuf>) -> anyhow::Result<Epoch> {
    let mut failure = None;
    for (_, path) in zookeeper::files(dir, "log")?.iter().rev() {
        if !files.contains(path) {
            continue;
        }
        match read_log(path) {
            Ok(Some(epoch)) => return Ok(epoch),
            Ok(None) => {}
            Err(error) => failure = Some(crate::at(path, error)),
        }
    }
    failure.map_or(Ok(Epoch::ZERO), Err)
}

/// The epoch of the last intact transaction in a log of either format.
fn read_log(path: &Path) -> anyhow::Result<Option<Epoch>> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let bytes = read(path)?.into();
    let last = match read_file(&name, &bytes) {
        Some(FileContent::Log(entries)) if !bytes.starts_with(zookeeper::LOG_MAGIC) => {
            entries.iter().map(|entry| entry.zxid).max()
        }
        Some(_) | None => {
            let log = zookeeper::parse_log(&bytes)?;
            log.txns.iter().map(|txn| txn.header.zxid).max()
        }
    };
    Ok(last.map(|zxid| zxid.epoch()))
}
