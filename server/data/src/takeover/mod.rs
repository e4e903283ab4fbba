//! The takeover (`gamekeeper.takeover`): a server without data replaces the Apache ZooKeeper server
//! that used its directories.
//!
//! The server binds ZooKeeper's ports, fences ZooKeeper's files, and only then imports them.
//! Bootstrap compares the [`origin`] of each server's import, and chooses the most recent one.
//!
//! Invariants: a server never runs on Apache ZooKeeper's data before the fence is in the stage
//! `Stage::Imported`, so an interrupted takeover can start over. From that stage on, deleting
//! this server's own directory does not cause another import, because ZooKeeper's files may be
//! outdated by then. Nothing is deleted on a server that may have joined an epoch.

mod apache;
mod fence;
pub mod origin;

pub use fence::is_fence;

use crate::owner::roots;
use crate::{APACHE_DIR, at};
use anyhow::{anyhow, bail};
use fence::Stage;
use gamekeeper_config::{ZooCfg, inherited, own_dir};
use gamekeeper_core::base::Epoch;
use gamekeeper_core::members::Member;
use gamekeeper_core::replication::log::{StoreConfig, read_epochs};
use gamekeeper_core::replication::zab::status::Origin;
use gamekeeper_directory::names::{
    ACCEPTED_LOSS, EPOCH_A, EPOCH_B, MANUAL_IMPORT, TAKEOVER, is_data,
};
use gamekeeper_directory::{self as directory, Host, mirrored};
use gamekeeper_tokio::disk::{DirectoryLock, create_dir_durably};
use gamekeeper_tokio::properties::{self, Property};
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// The temporary name under which the takeover writes each file before renaming it. (ZooKeeper
/// would take `log.N.tmp` for a transaction log.)
const TEMPORARY_FILE: &str = "takeover.tmp";

/// The number of ZooKeeper's elections that this server may have missed. After a rollback, a takeover
/// begins this many quarter hours ahead of the clock, so a larger number would delay the time at which a
/// restore overtakes it.
const MISSED_EPOCHS_MAX: u32 = 100;

/// Precedes advice that discards an import.
const SAVE_IMPORT: &str = "If the source of the import is gone, the directory `gamekeeper` is the last copy of that data, \
    so back it up first";

/// The end of the log line of a finished takeover.
const OLD_SCRIPTS: &str = "The directory version-2 gets no further writes, so replace any script that backs it up or \
    deletes it. `gamekeeper export` makes backups";

/// True if [`take_over`] must run before the server starts. Changes nothing.
///
/// # Errors
/// If the server must not start.
pub fn is_due(cfg: &ZooCfg) -> anyhow::Result<bool> {
    let apache = cfg.data_dir.join(APACHE_DIR);
    if !cfg.takes_over && !fence::exists(cfg) {
        return Ok(false);
    }
    let stage = fence::read(cfg)?;
    if is_data_missing(cfg)? {
        report_missing_data(cfg)?;
    }
    if has_joined(cfg) {
        if stage.is_some() || !apache::has_files(cfg)? {
            return Ok(false);
        }
        bail!(
            "{} is not fenced, but this server already has data, so Apache ZooKeeper may have run since. Each may \
             have the last copy of some writes. To keep Gamekeeper's data, remove gamekeeper.takeover. To take over \
             ZooKeeper's data instead, save Gamekeeper's with `gamekeeper export --allow-outdated`, and move the \
             directory `gamekeeper` out of dataDir and dataLogDir on every server",
            apache.display()
        );
    }
    let has_log = apache::has_log(cfg)?;
    let is_due = match stage {
        // A missing directory may mean that the disk is not mounted. The caller reports that case.
        None => cfg.creates_dir || apache.exists(),
        Some(Stage::Fenced) => has_log || cfg.takes_over,
        // Import again if ZooKeeper's files have changed since the import. That happens if the
        // takeover failed to detect a running ZooKeeper process, or if a missing log has appeared.
        Some(Stage::Imported) => match read_text(&imported_file(cfg))? {
            Some(imported) => has_log && imported != apache::fingerprint(cfg)?,
            None => false,
        },
    };
    if is_due && !cfg.takes_over {
        let hint = "set gamekeeper.takeover=true, or run `gamekeeper undo-takeover ZOO.CFG`";
        return Err(at(&apache, format!("the takeover is unfinished: {hint}")));
    }
    if is_due {
        check_flags(cfg)?;
    }
    if is_due && has_log {
        check_membership(cfg)?;
        manual_import(cfg)?;
    }
    // If a manual import is behind ZooKeeper's files, the takeover marks it as incomplete. The
    // takeover cannot do so if it has already run, and the mark is useless if no peer can supply a
    // more recent import. In those cases, refuse to start.
    let own = own_dir(&cfg.data_dir);
    let is_unchecked = !(is_due && cfg.has_several_voters() || imported_file(cfg).exists());
    if is_unchecked
        && origin::read(cfg)?.is_some_and(|origin| origin.is_manual)
        && !directory::has_incomplete_import(&own)
        && !own.join(ACCEPTED_LOSS).exists()
        && origin_if_behind(cfg)?.is_some()
    {
        return Err(at(
            &own,
            format!(
                "this manual import may lack writes that Apache ZooKeeper has logged here. {SAVE_IMPORT}. Move that \
                 directory out of dataDir and dataLogDir, and import this server's own files, with --allow-outdated if \
                 they are fenced. To use the older data anyway, follow \"Accepting a loss\" in \
                 docs/operating/stalled-migration.md on every server"
            ),
        ));
    }
    Ok(is_due)
}

/// True if the fence says that the takeover has finished, but `dataDir` has neither an import nor the
/// data of an ensemble. An empty log does not count, because every start creates one.
fn is_data_missing(cfg: &ZooCfg) -> anyhow::Result<bool> {
    if fence::read(cfg)? != Some(Stage::Imported) || imported_file(cfg).exists() {
        return Ok(false);
    }
    // The log in a separate `dataLogDir` is useless without the rest.
    let has_joined = own_dir(&cfg.data_dir).exists() && has_joined(cfg);
    Ok(!has_joined && origin::read(cfg)?.is_none())
}

/// Stops a sole voter, which would otherwise serve an empty tree. Any other server only warns, because
/// its disk may have been replaced. It cannot create an empty ensemble; see [`origin::reported`].
fn report_missing_data(cfg: &ZooCfg) -> anyhow::Result<()> {
    let problem = format!(
        "the takeover has finished, but its data is missing from {}. {APACHE_DIR} has only the data from before the \
         takeover. If dataDir was moved, look for the directory `gamekeeper` in the previous dataDir and dataLogDir, \
         and put it in place of the present one. Otherwise check the mounts",
        own_dir(&cfg.data_dir).display()
    );
    if !crate::has_other_voter(cfg) {
        bail!("{problem}. If the data is lost, follow docs/operating/restore.md");
    }
    warn!(
        "{problem}. If the data is lost, this server can fetch it once the other voters have a leader, \
         provided that gamekeeper.takeover is still set. With a new dataDir, also move {APACHE_DIR} out of dataLogDir"
    );
    Ok(())
}

/// Warns if this server's data came from a takeover whose fence has gone. An old script may have
/// deleted `version-2` in order to reset the server.
pub fn warn_if_unfenced(cfg: &ZooCfg) {
    let file = imported_file(cfg);
    if file.exists() && fence::is_incomplete(cfg) {
        warn!(
            "the fence of the takeover is gone. Deleting {APACHE_DIR} resets nothing, because the data is in {}, and \
             Apache ZooKeeper may now start beside it. If that was intended, delete {} to end this warning",
            own_dir(&cfg.data_dir).display(),
            file.display()
        );
    }
}

/// Reads the files that a takeover would import, and returns a summary. ZooKeeper may be running.
pub fn dry_run(cfg: &ZooCfg) -> anyhow::Result<String> {
    if !apache::has_log(cfg)? {
        let dir = apache::log_dir(cfg);
        return Ok(describe(
            &dir,
            "there is no transaction log to take over, but a majority of the voters must have a log. Check \
             dataLogDir. If this server has just received a snapshot, write to any znode so that ZooKeeper \
             creates a log",
        ));
    }
    if manual_import(cfg)?.is_some() {
        let own = own_dir(&cfg.data_dir);
        return Ok(describe(&own, "the takeover will keep this manual import"));
    }
    let nodes = crate::count_nodes(cfg, &apache::dir(cfg), &apache::log_dir(cfg))?;
    Ok(describe(
        &apache::dir(cfg),
        format!("{nodes} nodes can be taken over"),
    ))
}

/// Rejects a `zoo.cfg` that lacks a setting from ZooKeeper's JVM flags, as far as they can be found.
pub fn check_flags(cfg: &ZooCfg) -> anyhow::Result<()> {
    let running = apache::find_writer(cfg)?;
    inherited::check_scripts(cfg, inherited::DEBIAN_CFG.as_ref())?;
    if let Some(pid) = running {
        inherited::check_process(cfg, &pid)?;
    }
    Ok(())
}

/// Rejects a `zoo.cfg` with which the takeover could not finish, or would miss some of the old
/// voters.
fn check_membership(cfg: &ZooCfg) -> anyhow::Result<()> {
    if !cfg.may_bootstrap {
        let why = "cannot take over Apache ZooKeeper's data, because this server may not create an ensemble";
        bail!("{why}: remove gamekeeper.bootstrap=false");
    }
    let epoch = cfg.data_dir.join(APACHE_DIR).join("currentEpoch");
    if cfg.is_standalone() && epoch.exists() && cfg.data_dir.join("myid").exists() {
        bail!(
            "{} shows that Apache ZooKeeper ran in an ensemble, but zoo.cfg lists no other server: add the \
             ensemble's server.N lines. If ZooKeeper last ran standalone, delete that file",
            epoch.display()
        );
    }
    if !cfg.may_reconfigure {
        return Ok(());
    }
    let Some(path) = &cfg.path else {
        return Ok(());
    };
    let next = PathBuf::from(format!("{}.dynamic.next", path.display()));
    let adds_voter = |Property { key, value, .. }: &Property| {
        let id = key.strip_prefix("server.")?;
        let is_voter = cfg
            .servers
            .iter()
            .any(|(at, member)| at.to_string() == id && !member.observes);
        Some(!is_voter && !Member::parse(value.trim())?.observes)
    };
    let text = read_text(&next)?.unwrap_or_default();
    let lines = properties::read(text.as_bytes()).map_err(|error| at(&next, error))?;
    if lines.iter().any(|line| adds_voter(line) == Some(true)) {
        bail!(
            "{} holds a reconfiguration that adds voters and may have been committed: run Apache ZooKeeper until \
             the `config` command of zkCli.sh shows the same members as this server's server.N lines. If they \
             already match, delete the .dynamic.next file",
            next.display()
        );
    }
    Ok(())
}

/// Fences Apache ZooKeeper's files and imports them. Call this only if [`is_due`].
#[tokio::main(flavor = "current_thread")]
pub async fn take_over(cfg: &ZooCfg, store: StoreConfig) -> anyhow::Result<()> {
    // A ZooKeeper process that has already read its files does not see the fence. It fails to bind
    // these ports instead.
    let _ports = apache::wait_until_stopped(cfg).await?;
    crate::become_owner(cfg)?;
    if !apache::has_log(cfg)? {
        return fence_without_import(cfg);
    }
    if let Some(fingerprint) = manual_import(cfg)? {
        let _lock = lock(cfg)?;
        fence::write(cfg, Stage::Fenced)?;
        demote_if_behind(cfg)?;
        finish(cfg, &fingerprint)?;
        info!("fenced Apache ZooKeeper's data, and kept the manual import. {OLD_SCRIPTS}");
        return Ok(());
    }
    drop(reset(cfg)?);
    info!(dir = %apache::dir(cfg).display(), "fenced Apache ZooKeeper's data");
    import(cfg, store).await.map_err(|error| {
        anyhow!(
            "{error:#}. The takeover is unfinished: fix the cause and start the server again. If a majority of the \
             voters has intact data, you can instead move this server's log.* files out of {APACHE_DIR}. Otherwise, \
             see docs/operating/stalled-migration.md"
        )
    })
}

/// Returns the origin of the manual import if that import is *behind*: it may lack writes that the
/// local ZooKeeper server has acknowledged, for example because it came from a lagging server.
fn origin_if_behind(cfg: &ZooCfg) -> anyhow::Result<Option<Origin>> {
    let Some(origin) = origin::read(cfg)? else {
        return Ok(None);
    };
    if !crate::has_data(cfg) || is_after_takeover(cfg, &origin)? {
        return Ok(None);
    }
    let is_behind = if apache::has_log(cfg)? {
        !crate::has_log_within(&apache::log_dir(cfg), origin.position.last)
            || apache::last_snapshot(cfg)? > origin.position.last
            || apache_epoch(cfg)? > origin.position.current.0
    } else {
        apache::has_files(cfg)?
    };
    Ok(is_behind.then_some(origin))
}

/// ZooKeeper's `currentEpoch`. A corrupt file counts as the highest epoch.
fn apache_epoch(cfg: &ZooCfg) -> anyhow::Result<u32> {
    let text = read_text(&apache::dir(cfg).join("currentEpoch"))?;
    Ok(text.map_or(0, |text| text.trim().parse().unwrap_or(u32::MAX)))
}

/// True if the imported data was written by Gamekeeper after the takeover, and not by another
/// ZooKeeper server.
fn is_after_takeover(cfg: &ZooCfg, origin: &Origin) -> anyhow::Result<bool> {
    Ok(origin.position.last.epoch() > last_epoch_before(cfg)?)
}

/// The last epoch that can stem from before the takeover. An import for the takeover gets a later one.
/// The clock alone would not ensure that, because ZooKeeper may itself have started from an export.
pub(crate) fn last_epoch_before(cfg: &ZooCfg) -> anyhow::Result<Epoch> {
    let known = apache_epoch(cfg)?.max(apache::last_snapshot(cfg)?.epoch().0);
    Ok(Epoch(known.saturating_add(MISSED_EPOCHS_MAX)))
}

/// Marks a manual import as incomplete if it is [behind](origin_if_behind).
fn demote_if_behind(cfg: &ZooCfg) -> anyhow::Result<()> {
    let Some(mut origin) = origin_if_behind(cfg)? else {
        return Ok(());
    };
    warn!(zxid = %origin.position.last, "the manual import may lack writes that Apache ZooKeeper has logged here");
    origin.position.current = Epoch::ZERO;
    let own = own_dir(&cfg.data_dir);
    origin::write(&own, &origin).map_err(|error| at(&own, error))
}

/// Rejects an import of ZooKeeper's files if one of their directories has the fence of a finished
/// takeover. With the operator's consent, it only warns.
pub(crate) fn check_not_taken_over(
    dirs: &[&Path],
    options: crate::ReadOptions,
) -> anyhow::Result<()> {
    const OUTDATED: &str = "the source has the fence of a finished takeover, so it lacks every write that \
        Gamekeeper has acknowledged since, however recent this copy is";
    let Some(dir) = dirs.iter().find(|dir| fence::is_finished(dir)) else {
        return Ok(());
    };
    if !options.allows_outdated() {
        bail!(
            "{}: {OUTDATED}. Import an export or a copy of the directory `gamekeeper` instead, and replace any script \
             that backs up {APACHE_DIR}. To import the data from before the takeover anyway, repeat the command with \
             --allow-outdated",
            dir.display()
        );
    }
    warn!(dir = %dir.display(), "{OUTDATED}");
    Ok(())
}

/// Runs the operator's `import`, and marks its result so that a takeover does not replace it.
pub async fn import_manually(
    cfg: &ZooCfg,
    options: crate::ReadOptions,
    import: impl Future<Output = anyhow::Result<String>>,
) -> anyhow::Result<String> {
    // Tolerate unreadable ZooKeeper directories, because the import may not need them.
    if let Err(error) = apache::sync_files(cfg) {
        warn!(error = %format_args!("{error:#}"), "cannot make the files of Apache ZooKeeper durable");
    }
    let fingerprint = apache::fingerprint(cfg).unwrap_or_default();
    let report = import.await?;
    // A finished takeover does not run again, so check here whether this import is behind.
    if matches!(fence::read(cfg), Ok(Some(Stage::Imported))) {
        demote_if_behind(cfg)?;
        if let Some(origin) = origin::read(cfg)?
            && !is_after_takeover(cfg, &origin)?
        {
            warn!(
                zxid = %origin.position.last,
                "this import predates the takeover, so it lacks every write that Gamekeeper has acknowledged since. \
                 If Gamekeeper has served clients, do not start the ensemble from this import: restore the previous \
                 directory `gamekeeper`, or import a backup that Gamekeeper made"
            );
        }
    }
    if options.cuts_log() {
        let file = own_dir(&cfg.data_dir).join(ACCEPTED_LOSS);
        write_text(&file, "").map_err(|error| at(&file, error))?;
    }
    let own = own_dir(&cfg.data_dir);
    mirrored::write(&mut Host, &own, MANUAL_IMPORT, &[fingerprint + "\n"])?;
    Ok(report)
}

/// The fingerprint of ZooKeeper's files, if this server has a manual import. Fails if they have
/// changed since, because that import may lack acknowledged writes.
fn manual_import(cfg: &ZooCfg) -> anyhow::Result<Option<String>> {
    let own = own_dir(&cfg.data_dir);
    if !crate::has_data(cfg) || directory::has_incomplete_import(&own) {
        return Ok(None);
    }
    if !mirrored::exists(&Host, &own, MANUAL_IMPORT).map_err(|error| at(&own, error))? {
        return Ok(None);
    }
    let copies = mirrored::read(&Host, &own, MANUAL_IMPORT)?;
    let fingerprint = apache::fingerprint(cfg)?;
    if !copies.contains(&vec![format!("{fingerprint}\n")]) {
        return Err(at(
            &own,
            format!(
                "Apache ZooKeeper's files have changed since this manual import. {SAVE_IMPORT}. Run `gamekeeper \
                 undo-takeover ZOO.CFG` on this server. If that directory remains, move it out of dataDir and \
                 dataLogDir. The next start imports the current files"
            ),
        ));
    }
    Ok(Some(fingerprint))
}

/// Fences a server that has no transaction log to import. It must get its data from its peers.
fn fence_without_import(cfg: &ZooCfg) -> anyhow::Result<()> {
    let is_incomplete = directory::has_incomplete_import(&own_dir(&cfg.data_dir));
    if is_incomplete && fence::read(cfg)?.is_some() {
        drop(reset(cfg)?);
    }
    fence::write(cfg, Stage::Fenced)?;
    demote_if_behind(cfg)?;
    let dir = apache::log_dir(cfg);
    warn!(dir = %dir.display(), "found no transaction log of Apache ZooKeeper to import");
    if !apache::has_files(cfg)? {
        return Ok(());
    }
    // This server can now take part in the bootstrap; see `origin::reported`.
    let own = own_dir(&cfg.data_dir);
    create_dir_durably(&own).map_err(|error| at(&own, error))?;
    finish(cfg, &apache::fingerprint(cfg)?)?;
    info!("fenced Apache ZooKeeper's data. {OLD_SCRIPTS}");
    Ok(())
}

async fn import(cfg: &ZooCfg, store: StoreConfig) -> anyhow::Result<()> {
    let fingerprint = apache::fingerprint(cfg)?;
    let logs = cfg.log_dir.as_ref().unwrap_or(&cfg.data_dir);
    let options = crate::ReadOptions::default();
    let result = crate::import(
        cfg,
        store,
        &cfg.data_dir,
        logs,
        crate::Purpose::Takeover,
        options,
    )
    .await?;
    if apache::fingerprint(cfg)? != fingerprint {
        let why = "the files changed during the import, so Apache ZooKeeper is still running";
        return Err(at(&apache::log_dir(cfg), why));
    }
    finish(cfg, &fingerprint)?;
    info!(%result, "took over Apache ZooKeeper's data. {OLD_SCRIPTS}");
    Ok(())
}

fn finish(cfg: &ZooCfg, fingerprint: &str) -> anyhow::Result<()> {
    apache::sync_files(cfg)?;
    let file = imported_file(cfg);
    write_text(&file, fingerprint).map_err(|error| at(&file, error))?;
    fence::write(cfg, Stage::Imported)
}

/// Deletes the import and lifts the fence. If interrupted, it can be repeated.
pub fn undo(cfg: &ZooCfg, accepts_loss: bool) -> anyhow::Result<String> {
    let dir = apache::dir(cfg);
    let Some(stage) = fence::read(cfg)? else {
        if has_joined(cfg) {
            return Err(cannot_undo(JOINED));
        }
        require_log(cfg, accepts_loss)?;
        return Ok(describe(&dir, "not fenced, so there is nothing to undo"));
    };
    if stage == Stage::Imported && !imported_file(cfg).exists() {
        return Err(cannot_undo(&format!(
            "the import is no longer in {}, so this server may have joined an epoch",
            own_dir(&cfg.data_dir).display()
        )));
    }
    // If the server has joined an epoch, `reset` reports the error below.
    if !has_joined(cfg) {
        require_log(cfg, accepts_loss)?;
    }
    crate::become_owner(cfg)?;
    let _lock = reset(cfg)?;
    fence::remove(cfg)?;
    for own in roots(cfg).map(own_dir) {
        // Only the lock file is left. The directory itself may be a mount point.
        let _kept = remove_files(&own, |_| true).and_then(|()| fs::remove_dir(&own));
    }
    Ok(describe(&dir, "lifted the fence and deleted the import"))
}

/// Lifts the fence on a server that may have joined an epoch, and moves Gamekeeper's files aside.
/// ZooKeeper's files are kept, because this server may be the only member of a future ZooKeeper
/// quorum that has the last writes. If interrupted, the undo can be repeated.
pub fn undo_after_majority(cfg: &ZooCfg, accepts_loss: bool) -> anyhow::Result<String> {
    require_log(cfg, accepts_loss)?;
    crate::become_owner(cfg)?;
    let _lock = lock(cfg)?;
    let mut report = describe(&apache::dir(cfg), "lifted the fence");
    for root in roots(cfg) {
        let own = own_dir(root);
        let mut files = own.read_dir().into_iter().flatten().flatten();
        if !files.any(|file| !file.file_name().to_string_lossy().starts_with('.')) {
            continue;
        }
        let mut names = (1_u32..).map(|n| root.join(format!("gamekeeper.undone.{n}")));
        let aside = names.find(|path| !path.exists()).expect("a name is free");
        let moved = fs::rename(&own, &aside).and_then(|()| File::open(root)?.sync_all());
        let hint = "move its content to a directory that you keep, and repeat the command";
        moved.map_err(|error| at(&own, format!("cannot rename it: {error}: {hint}")))?;
        report += &format!("; moved {} to {}", own.display(), aside.display());
    }
    fence::remove(cfg)?;
    Ok(report)
}

/// Fails if ZooKeeper has lost its files here. A ZooKeeper voter without its log could help to
/// elect a leader that lacks acknowledged writes. The fence must therefore stay, and the operator
/// must not count this server among those on which the undo succeeded.
fn require_log(cfg: &ZooCfg, accepts_loss: bool) -> anyhow::Result<()> {
    let dir = apache::dir(cfg);
    let log_dir = apache::log_dir(cfg);
    let (path, why) = if cfg.has_several_voters() && !dir.join("currentEpoch").exists() {
        (
            &dir,
            "currentEpoch is missing, so the snapshots may come from another server",
        )
    } else if !apache::has_log(cfg)? {
        (&log_dir, "ZooKeeper has no transaction log here")
    } else if !accepts_loss && !crate::is_intact(&dir, &log_dir) {
        if !cfg.has_several_voters() {
            return Err(at(
                &log_dir,
                "cannot undo the takeover, because ZooKeeper's files are corrupt or have a gap. Check zoo.cfg and the \
                 mounts. To let ZooKeeper start from these files anyway, repeat the command with --accept-loss",
            ));
        }
        (&log_dir, "ZooKeeper's files are corrupt or have a gap")
    } else {
        return Ok(());
    };
    Err(at(
        path,
        format!(
            "cannot undo the takeover, because {why}. Check zoo.cfg and the mounts. If they are correct, do not count \
             this server among the voters on which the undo succeeded, and see \
             docs/operating/undo-migration.md"
        ),
    ))
}

/// The error of an undo on a server whose ZooKeeper data may be outdated.
fn cannot_undo(why: &str) -> anyhow::Error {
    anyhow!(
        "cannot undo the takeover: {why}. Leave {APACHE_DIR} in place. If the other voters that you can reach are \
         a majority, run this command on each of them without --majority-undone.\n\
         * If it succeeds on more than half of all voters: Gamekeeper has committed no write. Repeat the command \
         here with --majority-undone.\n\
         * Otherwise: ZooKeeper's data may be outdated, so do not start ZooKeeper. Follow \"Rolling back\" in \
         docs/operating/undo-migration.md"
    )
}

const JOINED: &str = "this server has joined an epoch";

fn lock(cfg: &ZooCfg) -> anyhow::Result<DirectoryLock> {
    let dir = own_dir(&cfg.data_dir);
    let log_dir = cfg.log_dir.as_deref().map(own_dir);
    let lock = DirectoryLock::acquire(&dir, log_dir.as_deref());
    lock.map_err(|error| match error.kind() {
        io::ErrorKind::ResourceBusy => anyhow!("{error}: stop it first"),
        _ => at(&dir, error),
    })
}

/// Resets the fence to [`Stage::Fenced`], and deletes Gamekeeper's files.
fn reset(cfg: &ZooCfg) -> anyhow::Result<DirectoryLock> {
    let lock = lock(cfg)?;
    if has_joined(cfg) {
        return Err(cannot_undo(JOINED));
    }
    fence::write(cfg, Stage::Fenced)?;
    // Delete the data first, because data without epoch files would make `has_joined` true.
    let is_visible = |name: &str| !name.starts_with('.');
    for is_wanted in [is_data, is_visible] {
        for own in roots(cfg).map(own_dir) {
            remove_files(&own, is_wanted).map_err(|error| at(&own, error))?;
        }
    }
    Ok(lock)
}

fn remove_files(dir: &Path, is_wanted: fn(&str) -> bool) -> io::Result<()> {
    for entry in dir.read_dir()? {
        let entry = entry?;
        if is_wanted(&entry.file_name().to_string_lossy()) && entry.file_type()?.is_file() {
            fs::remove_file(entry.path())?;
        }
    }
    File::open(dir)?.sync_all()
}

/// True unless this server's files prove that it has never joined an epoch. A server joins when it
/// has accepted the epoch and holds its ensemble's data. One intact copy of the epoch record is
/// enough to prove that the server has not joined, because a server acts on a new record only once
/// both copies are durable.
fn has_joined(cfg: &ZooCfg) -> bool {
    let dir = own_dir(&cfg.data_dir);
    let records = read_epochs(|name| fs::read(dir.join(name)).ok());
    if records.is_empty() {
        let has_epochs = [EPOCH_A, EPOCH_B]
            .iter()
            .any(|name| dir.join(name).exists());
        // An epoch file gets its name only once it is durable, so an interrupted import cannot
        // leave a corrupt one behind.
        if has_epochs {
            return true;
        }
        // A first start creates an empty log before the epoch files, and may stop in between.
        let is_new = crate::check_files(cfg).is_ok();
        return crate::has_data(cfg) && !directory::has_incomplete_import(&dir) && !is_new;
    }
    records.iter().any(|record| {
        record.has_lost_data
            || record.current > Epoch::ZERO
            || record.accepted > Epoch::ZERO && record.ensemble.is_some()
    })
}

fn imported_file(cfg: &ZooCfg) -> PathBuf {
    own_dir(&cfg.data_dir).join(TAKEOVER)
}

fn describe(path: &Path, what: impl Display) -> String {
    format!("{}: {what}", path.display())
}

/// The content of a file, or `None` if it does not exist.
fn read_text(path: &Path) -> anyhow::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path, error)),
    }
}

/// Replaces a file atomically and durably.
fn write_text(path: &Path, text: &str) -> io::Result<()> {
    let dir = path.parent().expect("a file is in a directory");
    let temporary = dir.join(TEMPORARY_FILE);
    // Root may write here although ZooKeeper's user owns `version-2`. `File::create` would follow a
    // link of that user.
    let _absent = fs::remove_file(&temporary);
    let mut file = File::create_new(&temporary)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(dir)?.sync_all()
}
