//! Decides from a [`Survey`] whether a server starts, waits or refuses. Performs no I/O.

use crate::log_identity::Stage;
use crate::names::{
    COPY_SUFFIX, EPOCH_A, EPOCH_B, EPOCH_PREFIX, EXPECTED_LOG, LOG_ID, MARK, SEGMENT_PREFIX,
    SNAPSHOT_PREFIX, is_epoch, is_log, is_segment, is_state, is_store,
};
use crate::refusal::Refusal;
use crate::survey::Survey;

/// What a server does if it has lost its whole log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LostLog {
    Refuse,
    /// Only for a member whose data another voter has too.
    Wait,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Decision {
    Start(Start),
    /// The server runs without a log, and waits for a leader. Both directories stay unchanged until
    /// its first write, so that the log is still valid if it was only not mounted.
    Wait,
    Refuse(Refusal),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Start {
    pub(crate) stage: Stage,
    /// True if the previous process left files without a manifest, as after a crash.
    pub(crate) needs_recovery: bool,
}

pub fn decide(survey: &Survey, lost_log: LostLog) -> Decision {
    if lost_log == LostLog::Wait && is_lost(survey) == Ok(true) {
        return Decision::Wait;
    }
    check(survey).map_or_else(Decision::Refuse, Decision::Start)
}

/// Checks that a server may start with its log.
pub(crate) fn check(survey: &Survey) -> Result<Start, Refusal> {
    check_owner(survey)?;
    let Survey { data, log, .. } = survey;
    let expected = &survey.identity.expected;
    let shown_dir = survey.dirs.data.display();
    let shown_log = survey.dirs.log.display();
    let stage = survey.stage()?;
    if stage == Stage::Importing {
        return Err(Refusal::new(format!(
            "an import into {shown_dir} did not finish: run the same `gamekeeper import` command again"
        )));
    }
    // The first start creates the ids, the high-water mark, a segment and the epoch files, in this
    // order, before it stores any transaction.
    let has_epochs = data.has(is_epoch);
    let problem = if log.has(is_log) && !expected.exists()? {
        format!("{EXPECTED_LOG} and its copy are missing from {shown_dir}.")
    } else if !has_epochs && (stage != Stage::New || data.has(is_state)) {
        format!(
            "{EPOCH_A} and {EPOCH_B} are missing from {shown_dir}, although this server has stored data."
        )
    } else if has_epochs && !(log.has(is_segment) && log.has(|name| name == MARK)) {
        format!("the log is missing from {shown_log}, or is incomplete: is its disk mounted?")
    } else {
        return Ok(Start {
            stage,
            needs_recovery: expected.manifest()?.is_none() && log.has(is_segment),
        });
    };
    Err(Refusal::missing(problem))
}

/// Checks that the log, if there is one, belongs to the data directory, and that the files match the
/// manifest.
pub(crate) fn check_owner(survey: &Survey) -> Result<(), Refusal> {
    check_placement(survey)?;
    if !survey.log.has(is_segment) {
        return Ok(());
    }
    let shown_dir = survey.dirs.data.display();
    let shown_log = survey.dirs.log.display();
    let problem = if is_own(survey)? {
        let recorded = survey.identity.expected.manifest()?.unwrap_or_default();
        match survey.current.find_difference(recorded, &survey.dirs.log) {
            Some(difference) => difference,
            None => return Ok(()),
        }
    } else if survey.data.has(is_state) {
        format!(
            "the log in {shown_log} does not belong to {shown_dir}: one of them is another server's or an \
             outdated copy (are the right disks mounted?), or {LOG_ID} or {EXPECTED_LOG} is missing or \
             corrupt in both copies, or was moved without its `{COPY_SUFFIX}`."
        )
    } else {
        format!(
            "{shown_dir} is empty, but {shown_log} holds a log: is the disk of dataDir mounted?"
        )
    };
    Err(Refusal::mismatch(problem))
}

/// Checks that each file of the store is a regular file in the right directory.
fn check_placement(survey: &Survey) -> Result<(), Refusal> {
    let Survey {
        dirs, data, log, ..
    } = survey;
    let shown_dir = dirs.data.display();
    let shown_log = dirs.log.display();
    if dirs.are_separate() && data.has(is_log) {
        return Err(Refusal::new(format!(
            "the log is in {shown_dir}: remove dataLogDir or, if {shown_log} contains no log, move \
             {SEGMENT_PREFIX}*, {MARK} and {LOG_ID}* there"
        )));
    }
    if dirs.are_separate() && log.has(is_state) {
        return Err(Refusal::new(format!(
            "{shown_log} contains {SNAPSHOT_PREFIX}* or {EPOCH_PREFIX}* files, which belong in {shown_dir}. If \
             {shown_dir} already has {EPOCH_A}, they are leftovers: move them out of both directories. Otherwise \
             move them there without overwriting any file, or correct zoo.cfg if dataDir and dataLogDir are swapped"
        )));
    }
    for (dir, listing) in [(&dirs.data, data), (&dirs.log, log)] {
        if let Some(link) = listing
            .0
            .iter()
            .find(|entry| entry.is_symlink && is_store(&entry.name))
        {
            return Err(Refusal::new(format!(
                "{} is a symbolic link: replace it with the file that it points to",
                dir.join(&link.name).display()
            )));
        }
    }
    Ok(())
}

fn is_own(survey: &Survey) -> Result<bool, Refusal> {
    let identity = &survey.identity;
    if !identity.expected.exists()? {
        // A backup of a single directory can be read without any id, although no server starts on it.
        return Ok(!survey.dirs.are_separate() && !identity.ids.exists()?);
    }
    Ok(identity.matching_ids()?.is_some())
}

/// True if the data directory has been used, and there is no log in its place or where it last was.
pub(crate) fn is_lost(survey: &Survey) -> Result<bool, Refusal> {
    if !survey.data.has(is_epoch) || survey.log.has(is_segment) {
        return Ok(false);
    }
    check_placement(survey)?;
    let expected = &survey.identity.expected;
    let copies = expected.copies()?;
    for former in &survey.former_logs {
        if former
            .listing
            .as_ref()
            .map_err(Refusal::clone)?
            .has(is_segment)
        {
            // A log whose id is unreadable may still be this server's.
            let ids = former.ids.copies()?;
            if ids.is_empty() || ids.iter().any(|ids| ids.contains(&former.expected_id)) {
                return Ok(false);
            }
        }
    }
    Ok(!copies.is_empty() || !expected.exists()?)
}
