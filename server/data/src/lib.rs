//! Data migration from Apache ZooKeeper to Gamekeeper and back.
//!
//! `import` and `export` work on the directories that a `zoo.cfg` names. Within them, Apache
//! ZooKeeper keeps its files in `version-2` and Gamekeeper in `gamekeeper`.

mod copy;
mod dump;
mod earlier_formats;
mod export;
mod history;
mod owner;
mod past_epochs;
mod replay;
mod store;
pub mod takeover;
mod until;
mod zookeeper;

pub use copy::StoreDirs;
pub use dump::dump;
pub use export::{Download, Freshness, SLOW_LOG, export, snapshot};
pub use owner::become_owner;
pub use store::ServerData;
pub use until::Until;

use crate::takeover::origin;
use anyhow::{anyhow, bail};
use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_core::base::disk::SnapshotSize;
use gamekeeper_core::base::limits::{EPOCH_MAX, EPOCHS_AHEAD_MAX};
use gamekeeper_core::base::{Epoch, SessionId, Zxid};
use gamekeeper_core::replication::log::{EpochRecord, MissingFile, StoreConfig, import_bytes};
use gamekeeper_core::replication::zab::status::{Origin, Position};
use gamekeeper_core::server::recover::close_sessions;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::tree::{DataTree, ImportedNode, Owner, StoredStat, path};
use gamekeeper_directory as directory;
use gamekeeper_directory::names::{EPOCH_A, EPOCH_B};
use gamekeeper_tokio::disk::{DirectoryLock, volume_of};
use std::fmt::Display;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use tracing::{info, warn};

use history::{History, Replayed, snapshot_end};
use replay::State;
use zookeeper::{Snapshot, StoredNode};

/// Apache ZooKeeper's directory within `dataDir` and `dataLogDir`.
pub const APACHE_DIR: &str = "version-2";
/// The prefix of temporary directories in `dataDir`.
const SNAPSHOT_COPY: &str = "gamekeeper-snapshot.";

const CUT_WITH_SESSIONS: &str = "cannot keep the sessions of data that is cut with --until or --accept-loss, \
    because a client may hold a lock whose znode is in the omitted part: repeat the command without \
    --end-sessions=false";

/// The data to import.
struct Imported {
    database: Database,
    origin: Origin,
    /// The last zxid in the source. The database has a later epoch.
    last: Zxid,
    /// The time of that transaction in Unix ms, if the source has it.
    time_ms: Option<i64>,
}

/// Selects how much of a log is read, and which data is acceptable.
#[derive(Clone, Copy, Default)]
pub struct ReadOptions {
    pub until: Option<Until>,
    /// Continue with the data that is left if transactions are corrupt or missing.
    pub accept_loss: bool,
    /// Continue with intact data that is known to be outdated.
    pub allow_outdated: bool,
}

impl ReadOptions {
    /// True if the result may lack a part of the source's log.
    fn cuts_log(self) -> bool {
        self.accept_loss || self.until.is_some()
    }

    /// True if the operator has agreed that the source may lack acknowledged writes.
    fn allows_outdated(self) -> bool {
        self.allow_outdated || self.accept_loss
    }
}

/// Why data is imported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    Takeover,
    /// The operator has run `gamekeeper import`.
    Manual {
        ends_sessions: bool,
    },
}

/// True if a server has stored something in `dataDir` or `dataLogDir`.
pub fn has_data(cfg: &ZooCfg) -> bool {
    StoreDirs::of(cfg).has_data()
}

/// Describes a file of an earlier format, which only [`export`] and [`import`] read, and rejects the
/// formats of a later release. Changes nothing.
///
/// Call this before anything else reads, locks or changes the directories. Other functions could
/// take such files for corrupt ones, or for an unfinished import that they may delete.
pub fn find_earlier_format(cfg: &ZooCfg) -> anyhow::Result<Option<anyhow::Error>> {
    StoreDirs::of(cfg).find_earlier_format()
}

/// Checks that every file that recovery needs is present. Changes nothing.
pub fn check_files(cfg: &ZooCfg) -> anyhow::Result<()> {
    let dir = own_dir(&cfg.data_dir);
    let log_dir = cfg.log_dir.as_deref().map(own_dir);
    if directory::has_incomplete_import(&dir) {
        return require_data(cfg);
    }
    let Err(missing) = StoreDirs::of(cfg).check_complete() else {
        return Ok(());
    };
    // If the log belongs to another server, report that instead of the missing file.
    let explanation = directory::check_log(&dir, log_dir.as_deref()).and_then(|()| {
        let problem = format!("{missing}: are the right disks mounted?");
        directory::explain(&problem, &dir, log_dir.as_deref())
    });
    Err(at(
        &dir,
        explanation.unwrap_or_else(|error| error.to_string()),
    ))
}

/// True if the log is lost, and the server may start without it and wait for a leader. Offline
/// commands must use [`check_files`] regardless, because the remaining data is outdated.
pub fn may_replace_log(cfg: &ZooCfg) -> bool {
    let dirs = StoreDirs::of(cfg);
    cfg.creates_dir
        && cfg.servers.len() > 1
        && directory::is_log_lost(&dirs.dir, dirs.log_dir.as_deref())
        && dirs.check_complete() == Err(MissingFile::ReplaceableLog)
}

fn require_data(cfg: &ZooCfg) -> anyhow::Result<()> {
    StoreDirs::of(cfg).check_readable()?;
    let dir = own_dir(&cfg.data_dir);
    if directory::has_incomplete_import(&dir) {
        return Err(at(
            &dir,
            "an import did not finish: run the same `gamekeeper import` command again",
        ));
    }
    if has_data(cfg) {
        return Ok(());
    }
    bail!("{} contains no data", dir.display())
}

/// Converts the files of another server into this server's data.
///
/// `from` and `from_logs` each name a directory `version-2` or `gamekeeper`, or its parent. They
/// differ if the logs are stored separately. Alternatively, `from` is a single snapshot, as
/// returned by `/commands/snapshot`.
pub async fn import(
    cfg: &ZooCfg,
    config: StoreConfig,
    from: &Path,
    from_logs: &Path,
    purpose: Purpose,
    options: ReadOptions,
) -> anyhow::Result<String> {
    let ends_sessions = matches!(purpose, Purpose::Manual { ends_sessions } if ends_sessions);
    if !ends_sessions && options.cuts_log() {
        bail!(CUT_WITH_SESSIONS);
    }
    let dir = own_dir(&cfg.data_dir);
    let log_dir = cfg.log_dir.as_deref().map(own_dir);
    if has_data(cfg) && !directory::has_incomplete_import(&dir) {
        let occupied: Vec<_> = StoreDirs::of(cfg)
            .dirs_with_data()
            .into_iter()
            .map(|dir| format!("{} already contains data", dir.display()))
            .collect();
        bail!(
            "{}. That may be the last copy: to keep it in use, import into other directories. To replace it, move it \
             aside, and keep it until you have checked the import",
            occupied.join("; ")
        );
    }
    // The owner of `dataDir` could otherwise link a source to data that only root may read.
    for source in [from, from_logs] {
        let apache = source.join(APACHE_DIR);
        owner::become_owner_of(cfg, &[&apache, &own_dir(source), source])?;
    }
    let snapshots = match from.parent() {
        Some(parent) if from.is_file() => parent.into(),
        Some(_) | None => apache_dir(from),
    };
    let Imported {
        mut database,
        mut origin,
        last,
        time_ms,
    } = if from.is_file() {
        takeover::check_not_taken_over(&[&snapshots], options)?;
        read_single(cfg, from, options)?
    } else if let Some(dirs) = find_store(from, from_logs)? {
        read_store(cfg, config, &dirs, options).await?
    } else {
        let logs = apache_dir(from_logs);
        takeover::check_not_taken_over(&[&snapshots, &logs], options)?;
        read_apache(
            cfg,
            &snapshots,
            &logs,
            options,
            purpose == Purpose::Takeover && has_other_voter(cfg),
        )?
    };
    if !ends_sessions && purpose != Purpose::Takeover && export::is_cut(&snapshots, last) {
        return Err(at(&snapshots, CUT_WITH_SESSIONS));
    }
    // Clients may hold locks that they acquired after the restored point.
    if ends_sessions {
        if let Err(error) = check_sessions(&database) {
            warn!(error = %format_args!("{error:#}"), "delete the ephemeral nodes of server 255's sessions by hand");
        }
        let sessions = database.sessions().len();
        if sessions > 0 {
            info!(
                sessions,
                "ending the sessions, and deleting their ephemeral nodes"
            );
        }
        close_sessions(&mut database, 0);
    }
    check_sessions(&database)?;
    let nodes = database.tree().node_count();
    let sessions = database.sessions().len();
    if sessions > 0 && purpose != Purpose::Takeover {
        warn!(
            sessions,
            "imported sessions have passwords that anyone can compute from their ids, as in Apache ZooKeeper. If the \
             data comes from Gamekeeper, their owners cannot reconnect, but another client can attach to them and \
             keep their locks. To restore such data, import it without --end-sessions=false"
        );
    }
    match check_space(cfg, &database) {
        // Fail a takeover now, while it can still be undone. By the time the server rejects writes,
        // an undo is no longer possible.
        Err(error) if purpose == Purpose::Takeover => return Err(error),
        Err(error) => {
            warn!(error = %format_args!("{error:#}"), "this server may reject writes or be unable to join")
        }
        Ok(()) => {}
    }
    become_owner(cfg)?;
    let disk = directory::open_for_import(&dir, log_dir.as_deref());
    origin.is_manual = purpose != Purpose::Takeover;
    let disk = disk.and_then(|disk| origin::write(&dir, &origin).map(|()| disk));
    // The default record is that of a server that has never been in an ensemble.
    let written = store::write(
        &StoreDirs::of(cfg),
        disk,
        config,
        database,
        EpochRecord::default(),
    )
    .await;
    written.map_err(|error| {
        anyhow!("{error:#}. The import failed; fix the cause and repeat the command")
    })?;
    let to = dir.display();
    let time = time_ms.map_or_else(|| "time unknown".into(), until::format_time);
    Ok(format!(
        "imported {nodes} nodes and {sessions} sessions up to zxid {last} ({time}) to {to}"
    ))
}

/// True if the ensemble has another voter, whose import could replace this server's import.
fn has_other_voter(cfg: &ZooCfg) -> bool {
    !cfg.is_standalone()
        && cfg
            .servers
            .iter()
            .any(|(id, member)| *id != cfg.me && !member.observes)
}

/// Reads Apache ZooKeeper's directories like [`import`], but only counts the nodes.
pub fn count_nodes(cfg: &ZooCfg, dir: &Path, log_dir: &Path) -> anyhow::Result<usize> {
    let Imported { database, .. } = read_apache(
        cfg,
        dir,
        log_dir,
        ReadOptions::default(),
        has_other_voter(cfg),
    )?;
    check_sessions(&database)?;
    check_space(cfg, &database)?;
    Ok(database.tree().node_count())
}

/// True if Apache ZooKeeper's files have no corruption or gap that an import would detect.
/// A leader also sends the logs before the newest snapshot to lagging followers, so those are checked
/// for corruption too, but not for gaps.
pub fn is_intact(dir: &Path, log_dir: &Path) -> bool {
    let is_readable = |(_, path): &(Zxid, PathBuf)| {
        zookeeper::read_log(path).is_ok_and(|log| log.corruption.is_none())
    };
    zookeeper::files(log_dir, "log").is_ok_and(|logs| logs.iter().all(is_readable))
        && History::read(dir, log_dir, ReadOptions::default())
            .is_ok_and(|history| history.replay().is_ok())
}

/// True if Apache ZooKeeper's log in `log_dir` is known to end at `zxid` or earlier.
pub fn has_log_within(log_dir: &Path, zxid: Zxid) -> bool {
    let Ok(logs) = zookeeper::files(log_dir, "log") else {
        return false;
    };
    for (_, path) in logs.iter().rev() {
        let log = zookeeper::read_log(path).ok();
        let Some(log) = log.filter(|log| log.corruption.is_none()) else {
            return false;
        };
        if let Some(last) = log.txns.last() {
            return last.header.zxid <= zxid;
        }
    }
    true
}

/// Rejects a session whose id is also a valid encoding of a TTL.
fn check_sessions(database: &Database) -> anyhow::Result<()> {
    let is_ambiguous = |(id, _): &(SessionId, _)| Owner::of_stored(id.0) != Owner::Session(*id);
    match database.sessions().iter().find(is_ambiguous) {
        Some((session, _)) => bail!(
            "the ephemeral nodes of session {session} look like TTL nodes, because ZooKeeper server 255 created that \
             session: give that server another id and restart its clients, or end the sessions with `gamekeeper import`"
        ),
        None => Ok(()),
    }
}

/// Checks that the disks have space for an import of `database` and for the disk reserve.
fn check_space(cfg: &ZooCfg, database: &Database) -> anyhow::Result<()> {
    let log = cfg.log_dir.iter().map(|dir| (dir, SnapshotSize::default()));
    for (dir, size) in log.chain([(&cfg.data_dir, database.snapshot_size())]) {
        let own = own_dir(dir);
        let Some(volume) = own
            .ancestors()
            .find_map(|dir| volume_of(&fs::File::open(dir).ok()?).ok())
        else {
            continue;
        };
        let needed = import_bytes(cfg.disk_reserve_bytes, volume, size);
        if cfg.disk_reserve_bytes > 0 && volume.free_bytes < needed {
            let free = volume.free_bytes >> 20;
            let needed = needed.div_ceil(1 << 20);
            return Err(at(
                dir,
                format!(
                    "{free} MiB are free, but the data and the disk reserve need {needed} MiB: move other files to \
                 another file system, or enlarge this one"
                ),
            ));
        }
    }
    Ok(())
}

/// Replaces the data of a stopped server.
pub async fn replace(
    cfg: &ZooCfg,
    config: StoreConfig,
    database: Database,
    record: EpochRecord,
) -> anyhow::Result<()> {
    let dir = own_dir(&cfg.data_dir);
    let log_dir = cfg.log_dir.as_deref().map(own_dir);
    let disk = directory::open(&dir, log_dir.as_deref());
    store::write(&StoreDirs::of(cfg), disk, config, database, record).await
}

/// Locks the directory of a stopped server and reads a copy of it, up to the first corrupt record.
pub async fn read_stopped(
    cfg: &ZooCfg,
    config: StoreConfig,
) -> anyhow::Result<(DirectoryLock, ServerData)> {
    let dir = own_dir(&cfg.data_dir);
    let log_dir = cfg.log_dir.as_deref().map(own_dir);
    require_data(cfg)?;
    become_owner(cfg)?;
    let lock = directory::lock(&dir, log_dir.as_deref());
    let lock = lock.map_err(|error| match error.kind() {
        io::ErrorKind::ResourceBusy => at(&dir, format!("{error}; stop the server first")),
        _ => at(&dir, error),
    })?;
    check_files(cfg)?;
    let options = ReadOptions {
        accept_loss: true,
        ..ReadOptions::default()
    };
    let dirs = StoreDirs::of(cfg);
    let data = dirs
        .read_copy(config, &cfg.data_dir, SNAPSHOT_COPY, options)
        .await?;
    Ok((lock, data))
}

/// Prefixes `error` with `path`. Unlike `context`, this omits the source of a typed error, because
/// the messages of `gamekeeper_core` already include theirs.
fn at(path: &Path, error: impl Display) -> anyhow::Error {
    anyhow!("{}: {error:#}", path.display())
}

/// Returns `dir` if it holds Apache ZooKeeper's files itself, and otherwise its `version-2`.
fn apache_dir(dir: &Path) -> PathBuf {
    let has = |prefix| zookeeper::files(dir, prefix).is_ok_and(|files| !files.is_empty());
    let inner = dir.join(APACHE_DIR);
    if !inner.exists() && (has("snapshot") || has("log")) {
        dir.into()
    } else {
        inner
    }
}

/// Returns the directories of a Gamekeeper server, if `from` holds its files.
fn find_store(from: &Path, from_logs: &Path) -> anyhow::Result<Option<StoreDirs>> {
    let has_epochs = |dir: &Path| {
        [EPOCH_A, EPOCH_B]
            .iter()
            .any(|name| dir.join(name).exists())
    };
    let Some(dir) = [from.into(), own_dir(from)]
        .into_iter()
        .find(|dir: &PathBuf| has_epochs(dir))
    else {
        return Ok(None);
    };
    let apache = from.join(APACHE_DIR);
    if apache.exists() {
        let own = dir.display();
        let apache = apache.display();
        bail!(
            "both {own} and {apache} contain data, and one may be outdated: specify one of them with --from"
        );
    }
    let logs = Some(own_dir(from_logs))
        .filter(|logs| logs.is_dir())
        .unwrap_or_else(|| from_logs.into());
    if !zookeeper::files(&logs, "log").is_ok_and(|files| !files.is_empty()) {
        let hint = "specify the dataLogDir with --from-logs";
        return Err(at(&logs, format!("no transaction log found: {hint}")));
    }
    let log_dir = (logs != dir).then_some(logs);
    Ok(Some(StoreDirs { dir, log_dir }))
}

/// Reads the files of a Gamekeeper server. The result keeps nothing of the server's identity or its
/// ensemble, so a server that starts from it cannot be mistaken for the original.
async fn read_store(
    cfg: &ZooCfg,
    config: StoreConfig,
    dirs: &StoreDirs,
    options: ReadOptions,
) -> anyhow::Result<Imported> {
    let is_own = !owner::is_controlled_by_other(&cfg.data_dir)
        && export::check_exclusive(&cfg.data_dir).is_ok();
    let within = if is_own {
        cfg.data_dir.clone()
    } else {
        std::env::temp_dir()
    };
    let data = earlier_formats::read_copy(dirs, config, &within, SNAPSHOT_COPY, options).await?;
    let last = data.database.last_zxid();
    let zxid = Zxid::new(epoch_of_import(cfg, data.accepted), last.counter());
    let database = database_of(State::from(&data.database), zxid);
    Ok(Imported {
        database: database.map_err(|error| at(&dirs.dir, error))?,
        origin: origin_at(data.current, last),
        last,
        time_ms: Some(data.time_ms),
    })
}

fn read_single(cfg: &ZooCfg, file: &Path, options: ReadOptions) -> anyhow::Result<Imported> {
    if options.until.is_some() {
        let hint = "specify a directory with --from";
        return Err(at(file, format!("--until needs a transaction log: {hint}")));
    }
    let snapshot = Snapshot::read(file).map_err(|error| at(file, error))?;
    let state = State::of_snapshot(&snapshot, &[]);
    if snapshot
        .digest
        .is_some_and(|digest| !state.has_digest(digest.value))
    {
        warn!(
            file = %file.display(),
            "the snapshot does not match its digest, so it probably contains only some of the writes that were \
             made while it was taken; import its directory with the logs if you have them"
        );
    }
    let last = snapshot_end(&snapshot, &state);
    imported(cfg, state, last, file)
}

/// Reads Apache ZooKeeper's directories. An outdated log, which ends before the snapshot begins, is
/// an error unless `counts_logs` is set. A takeover sets that flag if there are other voters,
/// because bootstrap then requires a majority of the voters to have a current log.
fn read_apache(
    cfg: &ZooCfg,
    dir: &Path,
    log_dir: &Path,
    options: ReadOptions,
    counts_logs: bool,
) -> anyhow::Result<Imported> {
    let history = History::read(dir, log_dir, options)?;
    let replayed = history.replay();
    let Replayed {
        state,
        last,
        checksums,
    } = replayed.map_err(|error| at(log_dir, error))?;
    let has_outdated_log = history.has_outdated_log(&state);
    if has_outdated_log && (options.accept_loss || !counts_logs) {
        let hint = "specify the current log directory with dataLogDir or --from-logs, or import the data of another server";
        history.report_loss(at(
            log_dir,
            format!("the log ends before the snapshot begins: {hint}"),
        ))?;
    }
    let Imported {
        database,
        mut origin,
        ..
    } = imported(cfg, state, last, dir)?;
    origin.checksums = checksums;
    // Data with a gap may have a high last zxid and still lack writes. Epoch zero makes the
    // bootstrap prefer any complete import.
    if history.is_incomplete() {
        origin.position.current = Epoch::ZERO;
    } else if has_outdated_log {
        warn!(
            dir = %log_dir.display(),
            "the log ends before the snapshot begins, so this server counts as having no log; check that this is \
             the current log directory"
        );
        origin = Origin::default();
    } else if counts_logs && !dir.join("currentEpoch").exists() {
        warn!(
            dir = %dir.display(),
            "currentEpoch is missing, so the snapshots may come from another server, and this server counts as \
             having no log"
        );
        origin = Origin::default();
    }
    Ok(Imported {
        database,
        origin,
        last,
        time_ms: history.last_time_ms(),
    })
}

fn imported(
    cfg: &ZooCfg,
    mut state: State<'_>,
    last: Zxid,
    from: &Path,
) -> anyhow::Result<Imported> {
    let nodes = state.end_lost_sessions(last);
    if nodes > 0 {
        warn!(nodes, "deleted ephemeral nodes whose sessions have ended");
    }
    let epoch = |name: &str| {
        let text = fs::read_to_string(from.join(name)).unwrap_or_default();
        Epoch(text.trim().parse().unwrap_or(0))
    };
    let known = epoch("acceptedEpoch")
        .max(epoch("currentEpoch"))
        .max(last.epoch());
    let zxid = Zxid::new(epoch_of_import(cfg, known), last.counter());
    let database = database_of(state, zxid).map_err(|error| at(from, error))?;
    let current = epoch("currentEpoch").max(last.epoch());
    Ok(Imported {
        database,
        origin: origin_at(current, last),
        last,
        time_ms: None,
    })
}

fn origin_at(current: Epoch, last: Zxid) -> Origin {
    Origin {
        position: Position { current, last },
        ..Origin::default()
    }
}

/// Chooses the epoch for imported data: derived from the current time, but always above `known`
/// and above the epochs of the directories that were moved aside.
///
/// An import starts a new history. A server that still has the old history, or that of an earlier
/// import, must not mistake its own transactions for those of the new one.
fn epoch_of_import(cfg: &ZooCfg, mut known: Epoch) -> Epoch {
    // If ZooKeeper's files are unreadable or corrupt, no import counts as being after the takeover.
    // `gamekeeper.takeover` may be set only after a manual import, so it decides nothing here.
    if let Ok(before) = takeover::last_epoch_before(cfg)
        && before.0 < EPOCH_MAX
    {
        known = known.max(before);
    }
    // Without this, a second restore would issue the zxids of the first again.
    known = known.max(past_epochs::find_last(cfg));
    let unix = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now = Epoch::of_import(i64::try_from(unix.as_millis()).unwrap_or(0));
    now.max(Epoch(known.0.saturating_add(1)))
}

fn database_of(state: State<'_>, last: Zxid) -> anyhow::Result<Database> {
    let hint = "import the data of another server";
    if last.epoch().0 > EPOCH_MAX - EPOCHS_AHEAD_MAX {
        let epoch = last.epoch();
        bail!("the data needs epoch {epoch}, which leaves no epochs for elections: {hint}");
    }
    let initial = DataTree::new();
    // The new binding shortens the lifetime of the state to that of `initial`.
    let mut state: State<'_> = state;
    for node in initial.nodes() {
        let path = node.path();
        let new = StoredNode::from(node);
        match state.system_node(path) {
            // Old ZooKeeper versions lack some of the system nodes.
            None => state.insert(path, new),
            // The membership comes from the new `zoo.cfg`. Keep the imported ACL, because it
            // determines which clients may reconfigure the ensemble.
            Some(old) if path == path::CONFIG => {
                let stat = StoredStat {
                    version: new.stat.version,
                    mzxid: new.stat.mzxid,
                    mtime: new.stat.mtime,
                    ..old.stat
                };
                let acl = if old.acl.is_empty() { new.acl } else { old.acl };
                state.insert(path, StoredNode { acl, stat, ..new });
            }
            Some(_) => {}
        }
    }
    if let Some(path) = state.find_missing_acl() {
        bail!("the ACL of {path:?} is missing: {hint}");
    }
    let nodes = state.nodes();
    let nodes = nodes.map(|(path, node)| ImportedNode {
        path,
        data: node.data,
        acl: node.acl,
        stat: node.stat,
    });
    let database = Database::of_nodes(last, nodes, state.sessions.clone());
    database.map_err(|error| anyhow!("{error}: {hint}"))
}
