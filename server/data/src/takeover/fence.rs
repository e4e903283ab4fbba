//! The fence: a file in `version-2` that prevents Apache ZooKeeper from starting.
//!
//! The file is named like the last possible transaction log, and contains text. A ZooKeeper server,
//! standalone or not, reads every log that follows its snapshot, and exits at a wrong magic number.
//! ZooKeeper's own files stay unchanged.

use super::{TEMPORARY_FILE, read_text, roots, write_text};
use crate::{APACHE_DIR, at};
use gamekeeper_config::ZooCfg;
use gamekeeper_tokio::disk::create_dir_durably;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use strum::IntoStaticStr;

const FENCE_FILE: &str = "log.7fffffffffffffff";

/// A second file of the fence, whose name explains why ZooKeeper cannot start. ZooKeeper reads this
/// file first and prints the name, so an operator does not mistake the fence for a corrupt log. It
/// cannot be the only file, because old ZooKeeper versions ignore a name with two dots.
const NOTICE_FILE: &str = "log.7ffffffffffffffe.taken-over-by-gamekeeper-do-not-delete";

/// A marker file that exists in `dataDir/version-2` during [`Stage::Imported`], and overrides the
/// stage in [`FENCE_FILE`]. Without it, an operator who moves `log.*` away and back could reset the
/// stage by restoring an older [`FENCE_FILE`].
const FINISHED_FILE: &str = "gamekeeper-takeover-finished";

/// True for the files in `version-2` that belong to the fence.
pub fn is_fence(name: &str) -> bool {
    name == FENCE_FILE || name == NOTICE_FILE
}

const EXPLANATION: &str = "Gamekeeper has taken over this directory, and this file prevents Apache ZooKeeper \
    from starting.\nDo not delete it. To return to ZooKeeper, run `gamekeeper undo-takeover ZOO.CFG`.\n";

/// The progress of the takeover: the first line of the fence in `dataDir`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Stage {
    /// The import is unfinished or is being undone, or ZooKeeper has no files here.
    Fenced,
    /// The import was finished, or ZooKeeper has only snapshots here. The server may have run.
    Imported,
}

impl Stage {
    fn name(self) -> &'static str {
        self.into()
    }
}

/// True if there is a fence. Unlike [`read`], this tolerates an unreadable `version-2`, which a server
/// without a takeover does not need.
pub fn exists(cfg: &ZooCfg) -> bool {
    roots(cfg).any(|root| root.join(APACHE_DIR).join(FENCE_FILE).exists())
}

/// True if `dataDir` is known to have no fence, whether or not `dataLogDir` has one.
pub fn is_incomplete(cfg: &ZooCfg) -> bool {
    let fence = cfg.data_dir.join(APACHE_DIR).join(FENCE_FILE);
    matches!(fence.try_exists(), Ok(false))
}

/// Reads the stage, or returns `None` if there is no fence. Unrecognised text counts as
/// [`Stage::Imported`], which is the safe choice because it preserves all data.
pub fn read(cfg: &ZooCfg) -> anyhow::Result<Option<Stage>> {
    // Also look for the fence in `dataLogDir`, in case `dataDir` was lost.
    let mut texts = roots(cfg).map(|root| read_text(&root.join(APACHE_DIR).join(FENCE_FILE)));
    let text = texts.find_map(Result::transpose).transpose()?;
    Ok(text.map(|text| {
        if is_stage_fenced(&text) && !finished_file(cfg).exists() {
            Stage::Fenced
        } else {
            Stage::Imported
        }
    }))
}

/// True if `dir`, a `version-2` or a copy of one, has the fence of a finished takeover. As in
/// [`read`], only a fence that says so counts as unfinished.
pub fn is_finished(dir: &Path) -> bool {
    let fence = dir.join(FENCE_FILE);
    let is_unfinished = fs::read_to_string(&fence).is_ok_and(|text| is_stage_fenced(&text));
    dir.join(FINISHED_FILE).exists() || fence.exists() && !is_unfinished
}

fn is_stage_fenced(text: &str) -> bool {
    text.lines().next() == Some(Stage::Fenced.name())
}

/// Writes the fence into `dataDir`, and then into a separate `dataLogDir`. A missing `version-2` is
/// created, because ZooKeeper would otherwise start empty.
pub fn write(cfg: &ZooCfg, stage: Stage) -> anyhow::Result<()> {
    let text = format!("{}\n{EXPLANATION}", stage.name());
    for dir in roots(cfg).map(|root| root.join(APACHE_DIR)) {
        create_dir_durably(&dir)
            .and_then(|()| write_text(&dir.join(FENCE_FILE), &text))
            .and_then(|()| write_text(&dir.join(NOTICE_FILE), EXPLANATION))
            .map_err(|error| at(&dir, format!("cannot write the fence: {error}")))?;
    }
    let file = finished_file(cfg);
    let result = match stage {
        Stage::Fenced => remove_file(&file),
        Stage::Imported => write_text(&file, EXPLANATION),
    };
    result.map_err(|error| at(&file, error))
}

fn finished_file(cfg: &ZooCfg) -> PathBuf {
    cfg.data_dir.join(APACHE_DIR).join(FINISHED_FILE)
}

/// Removes a file durably, if it exists.
fn remove_file(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => File::open(path.parent().expect("a file is in a directory"))?.sync_all(),
    }
}

/// Removes the fence. The file in `dataDir` is removed last, because it records that there is a
/// fence.
pub fn remove(cfg: &ZooCfg) -> anyhow::Result<()> {
    for dir in roots(cfg).rev().map(|root| root.join(APACHE_DIR)) {
        remove_from(&dir).map_err(|error| at(&dir, format!("cannot remove the fence: {error}")))?;
    }
    Ok(())
}

fn remove_from(dir: &Path) -> io::Result<()> {
    if !dir.try_exists()? {
        return Ok(());
    }
    for name in [TEMPORARY_FILE, FINISHED_FILE, NOTICE_FILE, FENCE_FILE] {
        remove_file(&dir.join(name))?;
    }
    // Remove an empty directory that only its owner can access. `write` has probably created it,
    // and ZooKeeper could not use it if it runs as another user.
    if dir.metadata()?.mode() & 0o077 == 0 {
        let _not_empty = fs::remove_dir(dir);
    }
    Ok(())
}
