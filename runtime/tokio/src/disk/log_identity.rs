//! Ties a data directory to its transaction log. A voter would lose acknowledged transactions if
//! its log were missing, outdated or from another server.
//!
//! The log has a random id, which is stored beside the log and moves with it. The data directory
//! records the id that it expects. The id is renewed at every start and every clean stop, so an
//! earlier copy of either directory no longer matches the other. Neither file name begins with a
//! dot, so that `mv *` and `cp *` include both files. Both are [`mirrored`].

use super::file_system::{sync_dir, sync_together};
use super::mirrored::{self, Sections};
use super::{files_of, is_epoch, is_log, is_state, manifest};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use strum::{EnumString, IntoStaticStr};

/// The file beside the log that holds the fields of [`LogIds`], one per line.
const ID_FILE: &str = "log-id";

/// The file in the data directory that holds the fields of [`Expected`], one per line.
const EXPECTED_FILE: &str = "expected-log";

const EXPORT_REMEDY: &str = "Otherwise this may be the last copy of the data: keep the files, and save what is left \
    with `gamekeeper export ZOO.CFG --to DIR --accept-loss`. If neither a snapshot nor the start of the log is left, \
    follow docs/operating/restore.md";

/// The stage of a data directory's life, which determines what missing epoch files mean.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
enum Stage {
    /// The directory is new, so the server might not have written the epoch files yet.
    New,
    /// An import has begun. An import writes the epoch files last, so it is incomplete if they are
    /// missing.
    Importing,
    /// The directory has had epoch files, so missing ones were lost.
    Used,
}

/// One copy of [`ID_FILE`]. The ids differ only during a renewal.
struct LogIds {
    current: String,
    next: String,
}

impl LogIds {
    fn read(log: &Path) -> io::Result<Vec<LogIds>> {
        let parse = |sections: &Sections| {
            let mut lines = sections[0].lines();
            Some(LogIds {
                current: lines.next()?.into(),
                next: lines.next()?.into(),
            })
        };
        let copies = read(log, ID_FILE)?;
        Ok(copies.iter().filter_map(parse).collect())
    }

    fn contains(&self, id: &str) -> bool {
        self.current == id || self.next == id
    }

    /// Reads the log's ids if they match the data directory. All intact copies of both files must agree,
    /// so that a leftover copy cannot vouch for another log.
    fn read_matching(dir: &Path, log: &Path) -> io::Result<Option<LogIds>> {
        let expected = Expected::read(dir)?;
        let mut copies = LogIds::read(log)?;
        let is_listed = |id: &str| copies.iter().all(|it| it.contains(id));
        let is_match = !expected.is_empty() && expected.iter().all(|it| is_listed(&it.id));
        Ok(copies.pop().filter(|_| is_match))
    }
}

/// One copy of [`EXPECTED_FILE`].
struct Expected {
    id: String,
    stage: Stage,
    /// The log's directory at the last renewal.
    log: PathBuf,
    /// The second section: the [`manifest`], if the last run ended in a clean stop.
    manifest: Option<String>,
}

impl Expected {
    fn first_section(id: &str, stage: Stage, log: &Path) -> String {
        let stage: &str = stage.into();
        format!("{id}\n{stage}\n{}\n", log.display())
    }

    fn read(dir: &Path) -> io::Result<Vec<Expected>> {
        let parse = |sections: &Sections| {
            let mut lines = sections[0].lines();
            Some(Expected {
                id: lines.next()?.into(),
                stage: lines.next()?.parse().ok()?,
                log: lines.next()?.into(),
                manifest: sections.get(1).cloned(),
            })
        };
        let copies = read(dir, EXPECTED_FILE)?;
        Ok(copies.iter().filter_map(parse).collect())
    }
}

/// The manifest of the last clean stop. Either copy's is true, because a start removes both before the
/// store changes a file.
fn read_manifest(dir: &Path) -> io::Result<Option<String>> {
    let mut complete = Expected::read(dir)?
        .into_iter()
        .filter(|it| it.stage != Stage::Importing);
    Ok(complete.find_map(|it| it.manifest))
}

fn stage(dir: &Path) -> io::Result<Stage> {
    if has_file(dir, is_epoch)? {
        return Ok(Stage::Used);
    }
    if !mirrored::exists(dir, EXPECTED_FILE)? {
        return Ok(Stage::New);
    }
    let latest = Expected::read(dir)?.iter().map(|it| it.stage).max();
    Ok(latest.unwrap_or(Stage::Used))
}

pub(super) fn has_incomplete_import(dir: &Path) -> bool {
    stage(dir).is_ok_and(|stage| stage == Stage::Importing)
}

/// Checks that the log, if there is one, belongs to the data directory `dir`, and that the files
/// match the manifest. A mismatch has the kind `InvalidData`.
pub(super) fn check_owner(dir: &Path, log: &Path) -> io::Result<()> {
    let shown_dir = dir.display();
    let shown_log = log.display();
    if log != dir && has_file(dir, is_log)? {
        return Err(io::Error::other(format!(
            "the log is in {shown_dir}: remove dataLogDir or, if {shown_log} contains no log, move log.*, mark \
             and {ID_FILE}* there"
        )));
    }
    if log != dir && has_file(log, is_state)? {
        return Err(io::Error::other(format!(
            "{shown_log} contains snap.* or epoch.* files, which belong in {shown_dir}. If {shown_dir} already \
             has epoch.a, they are leftovers: move them out of both directories. Otherwise move them there \
             without overwriting any file, or correct zoo.cfg if dataDir and dataLogDir are swapped"
        )));
    }
    for entry in fs::read_dir(dir)
        .into_iter()
        .chain(fs::read_dir(log))
        .flatten()
    {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if (is_state(&name) || is_log(&name)) && entry.file_type()?.is_symlink() {
            return Err(io::Error::other(format!(
                "{} is a symbolic link: replace it with the file that it points to",
                entry.path().display()
            )));
        }
    }
    if !has_file(log, is_segment)? {
        return Ok(());
    }
    let problem = if is_own(dir, log)? {
        let manifest = read_manifest(dir)?.unwrap_or_default();
        match manifest::find_difference(&manifest, dir, log)? {
            Some(difference) => difference,
            None => return Ok(()),
        }
    } else if has_file(dir, is_state)? {
        format!(
            "the log in {shown_log} does not belong to {shown_dir}: one of them is another server's or an \
             outdated copy (are the right disks mounted?), or {ID_FILE} or {EXPECTED_FILE} is missing or \
             corrupt in both copies, or was moved without its `.copy`."
        )
    } else {
        format!(
            "{shown_dir} is empty, but {shown_log} holds a log: is the disk of dataDir mounted?"
        )
    };
    let error = with_remedy(&problem, dir, log)?;
    Err(io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Checks that a server may start with these directories. Changes nothing.
pub(super) fn check(dir: &Path, log: &Path) -> io::Result<()> {
    check_owner(dir, log)?;
    let shown_dir = dir.display();
    let shown_log = log.display();
    let stage = stage(dir)?;
    if stage == Stage::Importing {
        return Err(io::Error::other(format!(
            "an import into {shown_dir} did not finish: run the same `gamekeeper import` command again"
        )));
    }
    // The first start creates the ids, the high-water mark, a segment and the epoch files, in this
    // order, before it stores any transaction.
    let problem = if has_file(log, is_log)? && !mirrored::exists(dir, EXPECTED_FILE)? {
        format!("{EXPECTED_FILE} and its copy are missing from {shown_dir}.")
    } else if !has_file(dir, is_epoch)? {
        if stage == Stage::New && !has_file(dir, is_state)? {
            return Ok(());
        }
        format!(
            "epoch.a and epoch.b are missing from {shown_dir}, although this server has stored data."
        )
    } else if !has_file(log, is_segment)? || !has_file(log, |name| name == "mark")? {
        format!("the log is missing from {shown_log}, or is incomplete: is its disk mounted?")
    } else {
        return Ok(());
    };
    Err(io::Error::other(with_remedy(&problem, dir, log)?))
}

/// True if the data directory has been used, and there is no log in `log` or where the log last
/// was. Changes nothing.
pub(super) fn is_lost(dir: &Path, log: &Path) -> io::Result<bool> {
    if !has_file(dir, is_epoch)? || has_file(log, is_segment)? {
        return Ok(false);
    }
    check_owner(dir, log)?;
    let copies = Expected::read(dir)?;
    for last in &copies {
        if has_file(&last.log, is_segment)? {
            // A log whose id is unreadable may still be this server's.
            let ids = LogIds::read(&last.log)?;
            if ids.is_empty() || ids.iter().any(|it| it.contains(&last.id)) {
                return Ok(false);
            }
        }
    }
    Ok(!copies.is_empty() || !mirrored::exists(dir, EXPECTED_FILE)?)
}

/// A process's exclusive use of the data and log directories, while it holds their locks.
#[derive(Debug)]
pub(super) struct Claim {
    dir: PathBuf,
    log: PathBuf,
    id: String,
    stage: Stage,
    /// True if the previous process left files without a manifest, as after a crash.
    pub(super) needs_recovery: bool,
}

impl Claim {
    /// Checks that a server may start with these directories, and renews the id.
    pub(super) fn new(dir: &Path, log: &Path) -> io::Result<Claim> {
        check(dir, log)?;
        let needs_recovery = read_manifest(dir)?.is_none() && has_file(log, is_segment)?;
        Ok(Claim {
            needs_recovery,
            ..Claim::renewed(dir, log, stage(dir)?)?
        })
    }

    /// Prepares the replacement of a lost log. The new id makes the lost log outdated, because that
    /// log would lack what the server acknowledges from now on.
    pub(super) fn for_replacement(dir: &Path, log: &Path) -> io::Result<Claim> {
        if !is_lost(dir, log)? {
            return Err(io::Error::other(
                "a log has appeared since the server started without one: restart the server",
            ));
        }
        if log != dir {
            // Recovery has not listed this directory, so it would not delete the temporary files
            // of an interrupted replacement.
            remove_files(log, |name| is_log(name) && name.ends_with(".tmp"))?;
        }
        Ok(Claim {
            needs_recovery: true,
            ..Claim::renewed(dir, log, Stage::Used)?
        })
    }

    /// Prepares empty directories for an import, and deletes the files of an incomplete one.
    pub(super) fn for_import(dir: &Path, log: &Path) -> io::Result<Claim> {
        if has_incomplete_import(dir) {
            check_owner(dir, log)?;
            remove_files(log, is_log)?;
            remove_files(dir, is_state)?;
        } else {
            check(dir, log)?;
            if has_file(log, is_segment)? {
                return Err(io::Error::other("it already contains data"));
            }
        }
        Claim::renewed(dir, log, Stage::Importing)
    }

    fn renewed(dir: &Path, log: &Path, stage: Stage) -> io::Result<Claim> {
        Ok(Claim {
            dir: dir.into(),
            log: log.into(),
            id: renew(dir, log, stage, None)?,
            stage,
            needs_recovery: false,
        })
    }

    /// Ends the stage `new` if the epoch files exist. Call this before they are reported durable, so
    /// that their loss is detected even if the first run ends in a crash.
    pub(super) fn update_stage(&mut self) -> io::Result<()> {
        if self.stage == Stage::New && has_file(&self.dir, is_epoch)? {
            sync_dir(&self.dir)?;
            let fields = Expected::first_section(&self.id, Stage::Used, &self.log);
            match mirrored::write(&self.dir, EXPECTED_FILE, &[fields]) {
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
    pub(super) fn release(self) {
        self.release_with(manifest::create);
    }

    /// Renews the id but records no manifest. After a failed sync, a second sync may succeed
    /// without making the file durable, so a power loss could change the recorded file lengths.
    pub(super) fn release_without_manifest(self, reason: &str) {
        self.release_with(|_, _| Err(io::Error::other(reason)));
    }

    fn release_with(self, list: impl FnOnce(&Path, &Path) -> io::Result<String>) {
        let dir = &self.dir;
        let log = &self.log;
        let renewed = LogIds::read_matching(dir, log).and_then(|ids| match ids {
            Some(ids) if ids.next == self.id => {
                let stage = stage(dir)?;
                let recorded =
                    list(dir, log).and_then(|manifest| renew(dir, log, stage, Some(manifest)));
                recorded.or_else(|error| {
                    tracing::warn!(dir = %dir.display(), %error, "cannot record the list of files");
                    renew(dir, log, stage, None)
                })?;
                Ok(())
            }
            Some(_) | None => Ok(()),
        });
        if let Err(error) = renewed {
            tracing::warn!(dir = %dir.display(), %error, "cannot renew the log's id");
        }
    }
}

/// One durable write of a renewal.
struct Step<'a> {
    dir: &'a Path,
    name: &'static str,
    sections: Sections,
}

/// Returns the writes that give the log the id `new`. Every id that a copy of [`EXPECTED_FILE`] has, or
/// may have after a power loss, is in both copies of [`ID_FILE`] throughout.
fn plan_renewal<'a>(
    dir: &'a Path,
    log: &'a Path,
    new: &str,
    stage: Stage,
    manifest: Option<String>,
) -> io::Result<Vec<Step<'a>>> {
    let write_ids = |current: &str, next: &str| Step {
        dir: log,
        name: ID_FILE,
        sections: vec![format!("{current}\n{next}\n")],
    };
    let expect = |id: &str, manifest: Option<String>| {
        let fields = Expected::first_section(id, stage, log);
        Step {
            dir,
            name: EXPECTED_FILE,
            sections: [fields].into_iter().chain(manifest).collect(),
        }
    };
    let mut steps = Vec::new();
    let ids = LogIds::read_matching(dir, log)?;
    // Finish an interrupted renewal first. Repeat its writes instead of only syncing them, because a
    // second sync would not report that the first one failed.
    if let Some(ids) = ids.as_ref().filter(|ids| ids.current != ids.next) {
        steps.push(write_ids(&ids.current, &ids.next));
        steps.push(expect(&ids.next, None));
    }
    steps.push(write_ids(ids.as_ref().map_or(new, |ids| &ids.next), new));
    steps.push(expect(new, manifest));
    steps.push(write_ids(new, new));
    Ok(steps)
}

/// Gives the log a new id, and returns it. A crash, a power loss or a failed write at any point is
/// harmless.
fn renew(dir: &Path, log: &Path, stage: Stage, manifest: Option<String>) -> io::Result<String> {
    // The stage must not become durable before the epoch files from which it was derived. And an
    // earlier renewal may have stopped between a rename in the log's directory and its sync.
    sync_together(&[dir, log], |dir| sync_dir(dir))?;
    let new = format!("{:016x}", RandomState::new().hash_one(SystemTime::now()));
    for step in plan_renewal(dir, log, &new, stage, manifest)? {
        mirrored::write(step.dir, step.name, &step.sections)?;
    }
    Ok(new)
}

fn remove_files(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<()> {
    for (name, _) in files_of(dir)?.iter().filter(|(name, _)| is_wanted(name)) {
        fs::remove_file(dir.join(name))?;
    }
    sync_dir(dir)
}

fn is_own(dir: &Path, log: &Path) -> io::Result<bool> {
    if !mirrored::exists(dir, EXPECTED_FILE)? {
        // A backup of a single directory can be read without any id, although no server starts on it.
        return Ok(log == dir && !mirrored::exists(log, ID_FILE)?);
    }
    Ok(LogIds::read_matching(dir, log)?.is_some())
}

/// Appends the remedies to an error message. Each remedy is safe even if every server has the same
/// problem.
pub(super) fn with_remedy(problem: &str, dir: &Path, log: &Path) -> io::Result<String> {
    let moved = Expected::read(dir)?
        .into_iter()
        .find(|it| it.log != log && it.log.is_dir());
    let moved = moved.map_or_else(String::new, |it| {
        format!(
            " This server's log was last in {}: set dataLogDir accordingly if it is still there.",
            it.log.display()
        )
    });
    let shown_dir = dir.display();
    let shown_log = log.display();
    let both = if log == dir {
        shown_dir.to_string()
    } else {
        format!("{shown_dir} and {shown_log}")
    };
    Ok(format!(
        "{problem}{moved} The server needs the files with which it last ran: epoch.*, snap.* and {EXPECTED_FILE}* \
         in {shown_dir}, and log.*, mark and {ID_FILE}* in {shown_log}. Correct zoo.cfg or the mounts, or move \
         the files back without overwriting any. If they are lost or corrupt and the other servers have a \
         leader, move {both} away and start this server, so that it rejoins. {EXPORT_REMEDY}"
    ))
}

/// True for the id files, which are not part of the store.
pub(super) fn is_id_file(name: &str) -> bool {
    name.starts_with(ID_FILE) || name.starts_with(EXPECTED_FILE)
}

fn is_segment(name: &str) -> bool {
    name.starts_with("log.")
}

/// True if the directory has a file that satisfies `is_wanted`, ignoring `*.tmp` files.
fn has_file(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<bool> {
    if !dir.try_exists()? {
        return Ok(false);
    }
    let mut names = files_of(dir)?.into_iter().map(|(name, _)| name);
    Ok(names.any(|name| is_wanted(&name) && !name.ends_with(".tmp")))
}

/// Reads the intact copies of an id file. A read error has the kind `InvalidData`, like a mismatch.
fn read(dir: &Path, name: &str) -> io::Result<Vec<Sections>> {
    mirrored::read(dir, name).map_err(|error| {
        if error.kind() == io::ErrorKind::PermissionDenied {
            return error;
        }
        let message = format!(
            "cannot read {error}. Fix the disk and try again. If the file stays unreadable and the other \
             servers have a leader, move the directory `gamekeeper` out of dataDir and dataLogDir and start \
             this server, so that it rejoins. {EXPORT_REMEDY}"
        );
        io::Error::new(io::ErrorKind::InvalidData, message)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;
    use tempfile::TempDir;

    const LOG: [&str; 4] = ["log.1", "mark", ID_FILE, "log-id.copy"];

    fn dirs<const N: usize>() -> [TempDir; N] {
        std::array::from_fn(|_| tempfile::tempdir().expect("makes a directory"))
    }

    fn start(dir: &TempDir, log: &TempDir) -> io::Result<()> {
        Claim::new(dir.path(), log.path()).map(drop)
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
    fn a_moved_log_is_accepted_only_if_it_is_complete_and_belongs_to_this_server() {
        for (from, to) in [(0, 1), (1, 0), (1, 2)] {
            let all = dirs::<3>();
            let [other, aside] = dirs();
            let dir = &all[0];
            let from = &all[from];
            let to = &all[to];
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

    /// Performs a renewal in place, and stops after `halves` half writes of a copy.
    fn interrupt_renewal(dir: &Path, log: &Path, new: &str, mut halves: usize) {
        for step in plan_renewal(dir, log, new, Stage::Used, None).expect("reads") {
            let content = mirrored::encode(&step.sections);
            for copy in mirrored::write_order(step.dir, step.name) {
                let file = fs::File::options().write(true).open(step.dir.join(copy));
                let written = &content[..content.len() * halves.min(2) / 2];
                file.and_then(|it| it.write_all_at(written, 0))
                    .expect("writes");
                halves = halves.saturating_sub(2);
            }
        }
    }

    #[test]
    fn three_interrupted_renewals_do_not_block_the_next_start() {
        /// Five steps write two copies each.
        const HALVES: usize = 20;
        let [dir, log] = dirs();
        create(&dir, &log);
        for case in (0..HALVES.pow(3)).step_by(7) {
            let points = [
                case % HALVES,
                case / HALVES % HALVES,
                case / HALVES / HALVES,
                HALVES,
            ];
            for (nth, halves) in points.into_iter().enumerate() {
                let new = nth.to_string().repeat(16);
                interrupt_renewal(dir.path(), log.path(), &new, halves);
                assert!(is_own(dir.path(), log.path()).expect("reads"), "{points:?}");
            }
        }
    }

    #[test]
    fn an_interrupted_renewal_keeps_both_ids_until_the_expected_one_is_durable() {
        let [dir, log] = dirs();
        mirrored::write(log.path(), ID_FILE, &["1\n2\n".into()]).expect("writes");
        mirrored::write(dir.path(), EXPECTED_FILE, &["2\nused\n/\n".into()]).expect("writes");
        let steps = plan_renewal(dir.path(), log.path(), "3", Stage::Used, None).expect("reads");
        assert_eq!(steps[0].sections, ["1\n2\n"]);
        assert!(steps[1].sections[0].starts_with("2\nused\n"));
    }

    #[test]
    fn a_copy_from_before_a_start_or_a_stop_is_rejected_at_the_same_path() {
        for is_stop in [false, true] {
            for name in &[ID_FILE, EXPECTED_FILE].map(mirrored::copy_names).concat() {
                let [dir, log] = dirs();
                create(&dir, &log);
                let claim = Claim::new(dir.path(), log.path()).expect("has its log");
                let copied = if name.starts_with(ID_FILE) {
                    &log
                } else {
                    &dir
                };
                let copy = fs::read_to_string(copied.path().join(name)).expect("reads");
                if is_stop {
                    claim.release();
                } else {
                    start(&dir, &log).expect("restarts");
                }
                write(copied, name, &copy);
                assert_rejected(&dir, &log, "outdated copy");
            }
        }
    }

    #[test]
    fn a_damaged_copy_is_repaired_and_hides_no_leftover() {
        for name in &[ID_FILE, EXPECTED_FILE].map(mirrored::copy_names).concat() {
            let [dir, aside] = dirs();
            create(&dir, &dir);
            let claim = Claim::new(dir.path(), dir.path()).expect("has its log");
            claim.release();
            write(&dir, "log.2", "");
            let whole = fs::read_to_string(dir.path().join(name)).expect("reads");
            for length in 0..whole.len() {
                write(&dir, name, &whole[..length]);
                assert_rejected(&dir, &dir, "it is a leftover");
            }
            move_files(&["log.2", name], &dir, &aside);
            start(&dir, &dir).expect("has the other copy");
            let copies = mirrored::read(dir.path(), name.trim_end_matches(".copy"));
            assert_eq!(copies.expect("reads").len(), 2);
        }
    }

    #[test]
    fn only_the_last_segment_of_a_clean_stop_is_required() {
        let [dir, log, aside] = dirs();
        create(&dir, &log);
        write(&log, "log.2", "");
        let claim = Claim::new(dir.path(), log.path()).expect("has its log");
        claim.release();
        move_files(&["log.2"], &log, &aside);
        assert_rejected(&dir, &log, "log.2 is missing");
        move_files(&["log.2"], &aside, &log);
        move_files(&["log.1"], &log, &aside);
        write(&log, "log.2.json", "a dump");
        start(&dir, &log).expect("has the end of its log");
    }

    #[test]
    fn a_snapshot_in_the_log_directory_is_rejected() {
        let [dir, log] = dirs();
        create(&dir, &log);
        write(&log, "snap.1", "");
        assert_rejected(&dir, &log, "which belong in");
    }

    #[test]
    fn files_that_differ_from_those_of_the_last_clean_stop_are_rejected() {
        let changes: [&[&str]; 5] = [
            &["log.9"],
            &["snap.9"],
            &["mark"],
            &["log.1"],
            &["epoch.a", "epoch.b"],
        ];
        for changed in changes {
            let [dir, log] = dirs();
            create(&dir, &log);
            write(&dir, "epoch.b", "");
            let claim = Claim::new(dir.path(), log.path()).expect("has its log");
            claim.release();
            write(&dir, "epoch.a", "corrupt");
            check(dir.path(), log.path()).expect("the other epoch file is intact");
            for name in changed {
                write(if is_log(name) { &log } else { &dir }, name, "other");
            }
            assert_rejected(&dir, &log, "last stopped");
        }
    }

    #[test]
    fn an_id_that_is_damaged_in_both_copies_is_no_match() {
        for name in [ID_FILE, EXPECTED_FILE] {
            let [dir] = dirs();
            create(&dir, &dir);
            for copy in mirrored::copy_names(name) {
                write(&dir, &copy, "garbage");
            }
            assert_rejected(&dir, &dir, "in both copies");
            // Every read of a directory fails.
            fs::remove_file(dir.path().join(name)).expect("removes");
            fs::create_dir(dir.path().join(name)).expect("creates");
            assert_rejected(&dir, &dir, "so that it rejoins");
            let plan = plan_renewal(dir.path(), dir.path(), "1", Stage::Used, None);
            assert!(plan.is_err(), "the renewal would drop the unreadable id");
            let error = check_owner(dir.path(), dir.path()).expect_err("is rejected");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        }
    }

    #[test]
    fn a_log_is_not_lost_because_an_id_is_unreadable() {
        for name in [ID_FILE, EXPECTED_FILE] {
            let [dir, log, mistyped] = dirs();
            create(&dir, &log);
            for copy in mirrored::copy_names(name) {
                write(if name == ID_FILE { &log } else { &dir }, &copy, "garbage");
            }
            assert!(!is_lost(dir.path(), mistyped.path()).expect("reads"));
        }
    }

    #[test]
    fn a_single_directory_needs_its_ids_too() {
        let [dir, aside] = dirs();
        create(&dir, &dir);
        move_files(&[EXPECTED_FILE, "expected-log.copy"], &dir, &aside);
        assert_rejected(&dir, &dir, "does not belong");
        for names in [[ID_FILE, "log-id.copy"], ["epoch.a", "log.1"]] {
            move_files(&names, &dir, &aside);
            assert_rejected(&dir, &dir, "and its copy are missing");
        }
    }

    #[test]
    fn a_symbolic_link_is_rejected() {
        let [dir, log] = dirs();
        create(&dir, &log);
        std::os::unix::fs::symlink("epoch.a", dir.path().join("snap.1")).expect("links");
        assert_rejected(&dir, &log, "symbolic link");
    }

    #[test]
    fn an_incomplete_import_blocks_the_start_and_can_be_repeated() {
        let [dir, log] = dirs();
        let import = || Claim::for_import(dir.path(), log.path());
        for _ in 0..2 {
            let claim = import().expect("may import");
            assert!(!log.path().join("log.1").exists() && !dir.path().join("snap.1").exists());
            assert_rejected(&dir, &log, "did not finish");
            write(&log, "log.1", "");
            write(&dir, "snap.1", "");
            claim.release();
            assert_rejected(&dir, &log, "did not finish");
        }
        fill(&dir, &log);
        import().expect_err("the import is complete");
        start(&dir, &log).expect("has its data");
    }
}
