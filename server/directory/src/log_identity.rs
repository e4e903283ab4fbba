//! Ties a data directory to its transaction log. A voter would lose acknowledged transactions if
//! its log were missing, outdated or from another server.
//!
//! The log has a random id, which is stored beside the log and moves with it. The data directory
//! records the id that it expects. The id is renewed at every start and every clean stop, so an
//! earlier copy of either directory no longer matches the other. Neither file name begins with a
//! dot, so that `mv *` and `cp *` include both files. Both are [`mirrored`].

use crate::file_system::{Dirs, FileSystem};
use crate::mirrored::{self, Sections};
use crate::names::{EXPECTED_LOG, LOG_ID};
use crate::refusal::{EXPORT_REMEDY, Refusal};
use std::io;
use std::path::{Path, PathBuf};
use strum::{EnumString, IntoStaticStr};

/// The stage of a data directory's life, which determines what missing epoch files mean.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Stage {
    /// The directory is new, so the server might not have written the epoch files yet.
    New,
    /// An import has begun. An import writes the epoch files last, so it is incomplete if they are
    /// missing.
    Importing,
    /// The directory has had epoch files, so missing ones were lost.
    Used,
}

/// One copy of [`LOG_ID`], with a field on each line. The ids differ only during a renewal.
#[derive(Debug)]
pub(crate) struct LogIds {
    current: String,
    pub next: String,
}

impl LogIds {
    pub fn read(fs: &impl FileSystem, log: &Path) -> IdFile<LogIds> {
        IdFile::read(fs, log, LOG_ID, |sections| {
            let mut lines = sections[0].lines();
            Some(LogIds {
                current: lines.next()?.into(),
                next: lines.next()?.into(),
            })
        })
    }

    pub fn contains(&self, id: &str) -> bool {
        self.current == id || self.next == id
    }
}

/// One copy of [`EXPECTED_LOG`], with a field on each line.
#[derive(Debug)]
pub(crate) struct Expected {
    pub id: String,
    stage: Stage,
    /// The log's directory at the last renewal.
    pub log: PathBuf,
    /// The second section: the manifest, if the last run ended in a clean stop.
    manifest: Option<String>,
}

impl Expected {
    pub fn first_section(id: &str, stage: Stage, log: &Path) -> String {
        let stage: &str = stage.into();
        format!("{id}\n{stage}\n{}\n", log.display())
    }

    pub fn read(fs: &impl FileSystem, dir: &Path) -> IdFile<Expected> {
        IdFile::read(fs, dir, EXPECTED_LOG, |sections| {
            let mut lines = sections[0].lines();
            Some(Expected {
                id: lines.next()?.into(),
                stage: lines.next()?.parse().ok()?,
                log: lines.next()?.into(),
                manifest: sections.get(1).cloned(),
            })
        })
    }
}

/// What was read of both copies of an id file. An error counts only once a decision needs the value.
#[derive(Debug)]
pub(crate) struct IdFile<T> {
    exists: Result<bool, Refusal>,
    copies: Result<Vec<T>, Refusal>,
}

impl<T> IdFile<T> {
    fn read(
        fs: &impl FileSystem,
        dir: &Path,
        name: &str,
        parse: fn(&Sections) -> Option<T>,
    ) -> IdFile<T> {
        IdFile {
            exists: mirrored::exists(fs, dir, name).map_err(Refusal::from),
            copies: mirrored::read(fs, dir, name)
                .map(|copies| copies.iter().filter_map(parse).collect())
                .map_err(refuse_unreadable),
        }
    }

    /// True if either copy exists, even if it is damaged.
    pub fn exists(&self) -> Result<bool, Refusal> {
        self.exists.clone()
    }

    /// The intact copies.
    pub fn copies(&self) -> Result<&[T], Refusal> {
        self.copies.as_deref().map_err(Refusal::clone)
    }
}

impl IdFile<Expected> {
    /// The stage of a directory that has no epoch files.
    pub fn stage(&self) -> Result<Stage, Refusal> {
        if !self.exists()? {
            return Ok(Stage::New);
        }
        let latest = self.copies()?.iter().map(|copy| copy.stage).max();
        Ok(latest.unwrap_or(Stage::Used))
    }

    /// The manifest of the last clean stop. Either copy's is true, because a start removes both before
    /// the store changes a file.
    pub fn manifest(&self) -> Result<Option<&str>, Refusal> {
        Ok(self
            .copies()?
            .iter()
            .filter(|copy| copy.stage != Stage::Importing)
            .find_map(|copy| copy.manifest.as_deref()))
    }
}

/// A read error has the kind `InvalidData`, like a mismatch.
fn refuse_unreadable(error: io::Error) -> Refusal {
    if error.kind() == io::ErrorKind::PermissionDenied {
        return error.into();
    }
    let message = format!(
        "cannot read {error}. Fix the disk and try again. If the file stays unreadable and the other \
         servers have a leader, move the directory `gamekeeper` out of dataDir and dataLogDir and start \
         this server, so that it rejoins. {EXPORT_REMEDY}"
    );
    io::Error::new(io::ErrorKind::InvalidData, message).into()
}

/// Both id files.
#[derive(Debug)]
pub(crate) struct Identity {
    pub expected: IdFile<Expected>,
    pub ids: IdFile<LogIds>,
}

/// One durable write of a renewal.
pub(crate) struct Step<'a> {
    pub dir: &'a Path,
    pub name: &'static str,
    pub sections: Sections,
}

impl Identity {
    pub fn read(fs: &impl FileSystem, dirs: &Dirs) -> Identity {
        Identity {
            expected: Expected::read(fs, &dirs.data),
            ids: LogIds::read(fs, &dirs.log),
        }
    }

    /// The log's ids, if they match the data directory. All intact copies of both files must agree,
    /// so that a leftover copy cannot vouch for another log.
    pub fn matching_ids(&self) -> Result<Option<&LogIds>, Refusal> {
        let expected = self.expected.copies()?;
        let copies = self.ids.copies()?;
        let is_listed = |expected: &Expected| copies.iter().all(|ids| ids.contains(&expected.id));
        let is_match = !expected.is_empty() && expected.iter().all(is_listed);
        Ok(if is_match { copies.last() } else { None })
    }

    /// Returns the writes that give the log the id `new`. Every id that a copy of [`EXPECTED_LOG`] has,
    /// or may have after a power loss, is in both copies of [`LOG_ID`] throughout.
    pub fn plan_renewal<'a>(
        &self,
        dirs: &'a Dirs,
        new: &str,
        stage: Stage,
        manifest: Option<String>,
    ) -> Result<Vec<Step<'a>>, Refusal> {
        let write_ids = |current: &str, next: &str| Step {
            dir: &dirs.log,
            name: LOG_ID,
            sections: vec![format!("{current}\n{next}\n")],
        };
        let expect = |id: &str, manifest: Option<String>| {
            let fields = Expected::first_section(id, stage, &dirs.log);
            Step {
                dir: &dirs.data,
                name: EXPECTED_LOG,
                sections: [fields].into_iter().chain(manifest).collect(),
            }
        };
        let mut steps = Vec::new();
        let ids = self.matching_ids()?;
        // Finish an interrupted renewal first. Repeat its writes instead of only syncing them, because a
        // second sync would not report that the first one failed.
        if let Some(ids) = ids.filter(|ids| ids.current != ids.next) {
            steps.push(write_ids(&ids.current, &ids.next));
            steps.push(expect(&ids.next, None));
        }
        steps.push(write_ids(ids.map_or(new, |ids| &ids.next), new));
        steps.push(expect(new, manifest));
        steps.push(write_ids(new, new));
        Ok(steps)
    }
}

/// Gives the log a new id, and returns it. A crash, a power loss or a failed write at any point is
/// harmless.
pub(crate) fn renew(
    fs: &mut impl FileSystem,
    dirs: &Dirs,
    stage: Stage,
    manifest: Option<String>,
) -> io::Result<String> {
    // The stage must not become durable before the epoch files from which it was derived. And an
    // earlier renewal may have stopped between a rename in the log's directory and its sync.
    fs.sync_dirs(&[&dirs.data, &dirs.log])?;
    let new = format!("{:016x}", fs.generate_id());
    for step in Identity::read(fs, dirs).plan_renewal(dirs, &new, stage, manifest)? {
        mirrored::write(fs, step.dir, step.name, &step.sections)?;
    }
    Ok(new)
}
