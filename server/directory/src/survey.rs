//! Everything that a decision about a server's directories rests on: their listings and small files.

use crate::file_system::{Dirs, FileSystem, Listing};
use crate::log_identity::{Expected, IdFile, Identity, LogIds, Stage};
use crate::manifest::Manifest;
use crate::names::{is_epoch, is_segment};
use crate::refusal::Refusal;
use std::io;
use std::path::Path;

#[derive(Debug)]
pub struct Survey {
    pub(crate) dirs: Dirs,
    pub(crate) identity: Identity,
    pub(crate) data: Listing,
    pub(crate) log: Listing,
    /// What a manifest would say now. It is empty unless there is a recorded one to compare it with.
    pub(crate) current: Manifest,
    /// Where the log last was. It is empty if `log` has a segment, because a disk that is no longer
    /// in use must not delay a start.
    pub(crate) former_logs: Vec<FormerLog>,
}

/// The directory that one copy of the expected id names.
#[derive(Debug)]
pub(crate) struct FormerLog {
    pub expected_id: String,
    pub listing: Result<Listing, Refusal>,
    pub ids: IdFile<LogIds>,
}

impl Survey {
    /// Reads the directories, and changes nothing.
    ///
    /// # Errors
    /// If a directory exists, but cannot be listed.
    pub fn take(fs: &impl FileSystem, dirs: &Dirs) -> io::Result<Survey> {
        let identity = Identity::read(fs, dirs);
        let data = Listing::read(fs, &dirs.data)?;
        let log = Listing::read(fs, &dirs.log)?;
        let current = match identity.expected.manifest() {
            Ok(Some(_)) => Manifest::read(fs, dirs, &data, &log),
            Ok(None) | Err(_) => Manifest::default(),
        };
        let read_former = |last: &Expected| FormerLog {
            expected_id: last.id.clone(),
            listing: Listing::read(fs, &last.log).map_err(Refusal::from),
            ids: LogIds::read(fs, &last.log),
        };
        let former_logs = match identity.expected.copies() {
            Ok(copies) if data.has(is_epoch) && !log.has(is_segment) => {
                copies.iter().map(read_former).collect()
            }
            Ok(_) | Err(_) => Vec::new(),
        };
        Ok(Survey {
            dirs: dirs.clone(),
            identity,
            data,
            log,
            current,
            former_logs,
        })
    }

    pub(crate) fn stage(&self) -> Result<Stage, Refusal> {
        if self.data.has(is_epoch) {
            return Ok(Stage::Used);
        }
        self.identity.expected.stage()
    }
}

/// Like [`Survey::stage`], but reads no more than it needs.
pub(crate) fn read_stage(fs: &impl FileSystem, dir: &Path) -> io::Result<Stage> {
    if Listing::read(fs, dir)?.has(is_epoch) {
        return Ok(Stage::Used);
    }
    Ok(Expected::read(fs, dir).stage()?)
}
