//! What a process writes at its start, when a new directory gets its epoch files, and at its stop.

use crate::decision::{self, Decision, LostLog, decide};
use crate::file_system::{Dirs, FileSystem, Listing};
use crate::log_identity::{Expected, Identity, Stage, renew};
use crate::names::{EPOCH_B, EXPECTED_LOG, is_epoch, is_log, is_segment, is_state, is_temp};
use crate::survey::{Survey, read_stage};
use crate::{manifest, mirrored, remedy};
use gamekeeper_io::DiskOp;
use std::io;
use std::path::Path;

/// A process's exclusive use of the data and log directories, while it holds their locks.
#[derive(Debug)]
pub struct Tenure {
    dirs: Dirs,
    /// The id that this process has given the log. `None` while it waits without a log.
    id: Option<String>,
    stage: Stage,
    /// True if the previous process has left no manifest, so that one of its syncs may have failed.
    needs_recovery: bool,
    has_synced: bool,
    /// Both epoch files are still those of the previous process, which may have overwritten them without a
    /// successful sync. Recovery replaces them, and `epoch.b` last.
    has_old_epochs: bool,
    has_failed_sync: bool,
}

impl Tenure {
    /// Surveys the directories, and acts on the decision: renews the log's id, waits or fails.
    ///
    /// # Errors
    /// If the decision is a refusal, or an operation fails.
    pub fn begin(fs: &mut impl FileSystem, dirs: &Dirs, lost_log: LostLog) -> io::Result<Tenure> {
        let survey = Survey::take(fs, dirs)?;
        match decide(&survey, lost_log) {
            Decision::Start(start) => Ok(Tenure {
                has_old_epochs: survey.data.has(|name| name == EPOCH_B),
                ..Tenure::claim(fs, dirs, start.stage, start.needs_recovery)?
            }),
            Decision::Wait => Ok(Tenure::without_log(dirs)),
            Decision::Refuse(refusal) => Err(remedy::to_error(fs, dirs, refusal)),
        }
    }

    /// Prepares empty directories for an import, and deletes the files of an incomplete one.
    pub(crate) fn begin_import(fs: &mut impl FileSystem, dirs: &Dirs) -> io::Result<Tenure> {
        let survey = Survey::take(fs, dirs)?;
        let to_error = |refusal| remedy::to_error(fs, dirs, refusal);
        if survey.stage() == Ok(Stage::Importing) {
            decision::check_owner(&survey).map_err(to_error)?;
            remove_files(fs, &dirs.log, is_log)?;
            remove_files(fs, &dirs.data, is_state)?;
        } else {
            decision::check(&survey).map_err(to_error)?;
            if survey.log.has(is_segment) {
                return Err(io::Error::other("it already contains data"));
            }
        }
        Tenure::claim(fs, dirs, Stage::Importing, false)
    }

    /// The result of [`Decision::Wait`].
    pub(crate) fn without_log(dirs: &Dirs) -> Tenure {
        Tenure {
            dirs: dirs.clone(),
            id: None,
            stage: Stage::Used,
            needs_recovery: true,
            has_synced: false,
            has_old_epochs: true,
            has_failed_sync: false,
        }
    }

    fn claim(
        fs: &mut impl FileSystem,
        dirs: &Dirs,
        stage: Stage,
        needs_recovery: bool,
    ) -> io::Result<Tenure> {
        Ok(Tenure {
            id: Some(renew(fs, dirs, stage, None)?),
            stage,
            needs_recovery,
            ..Tenure::without_log(dirs)
        })
    }

    pub(crate) fn dirs(&self) -> &Dirs {
        &self.dirs
    }

    /// True if [`Tenure::replace_log`] must succeed before the store's operation executes.
    pub fn must_replace_log(&self, op: &DiskOp) -> bool {
        self.id.is_none()
            && match op {
                // A directory sync has nothing to write before the replacement. It must not report one that
                // failed on a full disk, because the server would stop instead of waiting for space.
                DiskOp::Read { .. } | DiskOp::List | DiskOp::Space | DiskOp::SyncDir => false,
                // Deleting temporary files may free the space that the replacement needs.
                DiskOp::Delete { file } => !is_temp(file),
                DiskOp::Create { .. }
                | DiskOp::Write { .. }
                | DiskOp::Sync { .. }
                | DiskOp::Truncate { .. }
                | DiskOp::Rename { .. } => true,
            }
    }

    /// Prepares the replacement of a lost log. The new id makes the lost log outdated, because that
    /// log would lack what the server acknowledges from now on.
    ///
    /// # Errors
    /// If a log has appeared, or an operation fails. The caller may retry.
    pub fn replace_log(&mut self, fs: &mut impl FileSystem) -> io::Result<()> {
        let dirs = &self.dirs;
        if !decision::is_lost(&Survey::take(fs, dirs)?)? {
            return Err(io::Error::other(
                "a log has appeared since the server started without one: restart the server",
            ));
        }
        if dirs.are_separate() {
            // Recovery has not listed this directory, so it would not delete the temporary files
            // of an interrupted replacement.
            remove_files(fs, &dirs.log, |name| is_log(name) && is_temp(name))?;
        }
        self.id = Some(renew(fs, dirs, self.stage, None)?);
        Ok(())
    }

    /// Takes note of an operation that the store has executed. Call this before reporting the result.
    ///
    /// # Errors
    /// If the operation must be reported as failed, although it has succeeded.
    pub fn observe(
        &mut self,
        fs: &mut impl FileSystem,
        op: &DiskOp,
        is_ok: bool,
    ) -> io::Result<()> {
        let result = match op {
            DiskOp::Sync { .. } => {
                self.has_synced = true;
                Ok(())
            }
            DiskOp::Rename { to, .. } => {
                self.has_old_epochs &= !(is_ok && to == EPOCH_B);
                return Ok(());
            }
            DiskOp::SyncDir if is_ok => self.update_stage(fs),
            DiskOp::SyncDir => Ok(()),
            _ => return Ok(()),
        };
        self.has_failed_sync |= !is_ok || result.is_err();
        result
    }

    /// Ends the stage `new` if the epoch files exist. This happens before they are reported durable, so
    /// that their loss is detected even if the first run ends in a crash.
    fn update_stage(&mut self, fs: &mut impl FileSystem) -> io::Result<()> {
        let dir = &self.dirs.data;
        if self.stage == Stage::New
            && let Some(id) = &self.id
            && Listing::read(fs, dir)?.has(is_epoch)
        {
            fs.sync_dirs(&[dir])?;
            let fields = Expected::first_section(id, Stage::Used, &self.dirs.log);
            match mirrored::write(fs, dir, EXPECTED_LOG, &[fields]) {
                Ok(()) => self.stage = Stage::Used,
                // A full disk must not stop the server. The next call retries.
                Err(error) if mirrored::is_full(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Renews the id and records the manifest. Call this after the last write. Does nothing if
    /// either directory was replaced while this process was using it.
    pub fn end(&self, fs: &mut impl FileSystem) {
        if let Some(id) = &self.id
            && let Err(error) = self.release(fs, id)
        {
            tracing::warn!(dir = %self.dirs.data.display(), %error, "cannot renew the log's id");
        }
    }

    fn release(&self, fs: &mut impl FileSystem, id: &str) -> io::Result<()> {
        let dirs = &self.dirs;
        let identity = Identity::read(fs, dirs);
        if identity.matching_ids()?.is_none_or(|ids| ids.next != id) {
            return Ok(());
        }
        let stage = read_stage(fs, &dirs.data)?;
        let recorded = self
            .create_manifest(fs)
            .and_then(|manifest| renew(fs, dirs, stage, Some(manifest)));
        if let Err(error) = recorded {
            tracing::warn!(dir = %dirs.data.display(), %error, "cannot record the list of files");
            renew(fs, dirs, stage, None)?;
        }
        Ok(())
    }

    fn create_manifest(&self, fs: &mut impl FileSystem) -> io::Result<String> {
        // After a failed sync, a second sync may succeed without making the file durable, so a power
        // loss could change the recorded file lengths.
        if self.has_failed_sync {
            return Err(io::Error::other("a sync has failed since the start"));
        }
        if self.needs_recovery {
            if !self.has_synced || self.has_old_epochs {
                return Err(io::Error::other(
                    "the log has not been recovered since a crash",
                ));
            }
            manifest::rewrite_lengths(fs, &self.dirs.log)?;
        }
        manifest::create(fs, &self.dirs)
    }
}

fn remove_files(
    fs: &mut impl FileSystem,
    dir: &Path,
    is_wanted: fn(&str) -> bool,
) -> io::Result<()> {
    for file in Listing::read(fs, dir)?.files() {
        if is_wanted(&file.name) {
            fs.remove(&dir.join(&file.name))?;
        }
    }
    fs.sync_dirs(&[dir])
}
