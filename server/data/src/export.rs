//! Converts this server's data into a snapshot of Apache ZooKeeper.

use super::copy::{StoreDirs, TempDir, read_start};
use super::owner::{become_owner_of, find_foreign_link, is_inside, roots};
use super::store::ServerData;
use super::until::{Until, format_time};
use super::{
    APACHE_DIR, ReadOptions, SNAPSHOT_COPY, at, become_owner, earlier_formats, require_data,
    zookeeper,
};
use anyhow::bail;
use bytes::Bytes;
use gamekeeper_config::{ZooCfg, own_dir};
use gamekeeper_core::base::{ServerId, Zxid};
use gamekeeper_core::replication::log::StoreConfig;
use gamekeeper_core::server::recover::{close_sessions, finish_closing_sessions};
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::tree::Owner;
use gamekeeper_tokio::disk::create_dir_durably;
use jiff::{SignedDuration, Timestamp};
use nix::unistd::Uid;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::sleep;
use tracing::warn;

/// The prefix of an export's temporary directories.
const EXPORT_COPY: &str = "gamekeeper-export.";

/// The file that marks an export which was cut with `--until` or `--accept-loss`. It holds the export's
/// last zxid, because the file stays if ZooKeeper continues in that directory.
const CUT_FILE: &str = "gamekeeper-cut";

/// The waits for a running server's log. They are few, because each attempt copies and replays all files.
const LOG_WAITS: [Duration; 3] = [
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(3),
];

/// Describes a server whose log has not caught up within a few seconds. It continues "this server".
pub const SLOW_LOG: &str = "has applied transactions that its slow or full disk has not logged";

/// What is known about whether a server's files have the recent writes.
pub enum Freshness {
    /// The server answers that it has a quorum, and has applied the transactions up to this zxid.
    Current(Zxid),
    /// The server answers that it has no quorum.
    WithoutQuorum,
    /// The server is stopped, and this member reports a leader.
    LeftBehind(ServerId),
    /// Why neither is known.
    Unknown(String),
}

/// Writes a snapshot for Apache ZooKeeper into `to/version-2`. The server may be running, and its
/// files may have an earlier format.
///
/// With `accept_loss`, the log is exported up to the first record that is corrupt or cannot be
/// applied, and a log whose id does not match the data directory is accepted. Data that
/// `assess_freshness` shows to be outdated needs the operator's consent.
pub async fn export(
    cfg: &ZooCfg,
    config: StoreConfig,
    to: &Path,
    options: ReadOptions,
    assess_freshness: impl AsyncFnOnce(&ZooCfg) -> Freshness,
) -> anyhow::Result<String> {
    require_data(cfg)?;
    // Through a link, the owner of the directories could have root export data that only root may read.
    let is_redirected = roots(cfg).any(|root| find_foreign_link(&own_dir(root)).is_some());
    if is_redirected || is_inside(cfg, to) {
        become_owner(cfg)?;
    }
    become_owner_of(cfg, &[to])?;
    if let Some(link) = find_foreign_link(to) {
        bail!(
            "{} is a symbolic link of another user, who could redirect the export: choose a path without it with --to",
            link.display()
        );
    }
    let dir = to.join(APACHE_DIR);
    create_dir_durably(to).map_err(|error| at(to, error))?;
    if dir.read_dir().is_ok_and(|mut files| files.next().is_some()) {
        bail!(
            "{} is not empty: choose another directory with --to",
            dir.display()
        );
    }
    check_exclusive(to)?;
    // Query the server first, so that the copy is at least as recent as its response.
    let freshness = assess_freshness(cfg).await;
    let dirs = StoreDirs::of(cfg);
    let read = || earlier_formats::read_copy(&dirs, config, to, EXPORT_COPY, options);
    let mut data = match freshness {
        // A log that is read up to a corrupt record never catches up.
        Freshness::Current(applied) if !options.accept_loss => read_running(applied, read).await?,
        _ => read().await?,
    };
    check_freshness(freshness, &data, options)?;
    // Operators compare this zxid between servers, so read it before the code below advances it by
    // closing sessions.
    let logged = data.database.last_zxid();
    // Finish closing any partially closed session. Otherwise ZooKeeper would let a client resume a
    // session that has lost some of its ephemeral nodes.
    finish_closing_sessions(&mut data.database, data.time_ms);
    // Clients may hold locks whose znodes were in the omitted part of the log.
    if options.cuts_log() {
        close_sessions(&mut data.database, data.time_ms);
    }
    let zxid = data.database.last_zxid();
    let mut files = vec![
        ("acceptedEpoch".into(), data.accepted.0.to_string().into()),
        ("currentEpoch".into(), data.current.0.to_string().into()),
        // The log also signals to a later import that no log files are missing.
        (
            format!("log.{:x}", zxid.0),
            zookeeper::log_ending_at(zxid, data.time_ms),
        ),
    ];
    if options.cuts_log() {
        files.push((CUT_FILE.into(), format!("{:x}\n", zxid.0).into()));
    }
    write_dir(&dir, &files, &data.database).map_err(|error| at(&dir, error))?;
    let nodes = data.database.tree().node_count();
    let sessions = data.database.sessions().len();
    let dir = dir.display();
    let time = format_time(data.time_ms);
    if let Some(stored) = data.database.configuration().map(|last| last.roles())
        && !cfg.servers.is_empty()
        && stored
            != cfg
                .servers
                .iter()
                .map(|(id, line)| (*id, line.observes))
                .collect()
    {
        warn!(
            membership = %stored,
            "zoo.cfg lists a different membership; correct it before you start ZooKeeper or restore this export"
        );
    }
    for flag in required_flags(&data.database) {
        warn!(%flag, "if you start Apache ZooKeeper from this export, it needs this JVM flag on every server");
    }
    for reason in find_incompatibilities(&data.database) {
        warn!(
            reason,
            "Apache ZooKeeper may be unable to start from this export: see \"Rolling back\" in \
             docs/operating/undo-migration.md"
        );
    }
    Ok(format!(
        "exported {nodes} nodes and {sessions} sessions up to zxid {logged} ({time}) to {dir}"
    ))
}

/// Rejects data that is known to be outdated, and warns of data that may be.
fn check_freshness(
    freshness: Freshness,
    data: &ServerData,
    options: ReadOptions,
) -> anyhow::Result<()> {
    let has_reached_until = match options.until {
        Some(Until::Zxid(_)) => true,
        Some(Until::Time(_)) => data.database.last_zxid() < data.log_end,
        None => false,
    };
    if has_reached_until {
        return Ok(());
    }
    let (reason, is_outdated) = match freshness {
        Freshness::Current(applied) if data.log_end >= applied => return Ok(()),
        Freshness::Current(applied) if options.allows_outdated() => {
            warn!(%applied, logged = %data.log_end, "the export is outdated: this server {SLOW_LOG}");
            return Ok(());
        }
        Freshness::Current(_) => (format!("this server {SLOW_LOG}"), true),
        Freshness::WithoutQuorum | Freshness::Unknown(_) if data.is_own_quorum => return Ok(()),
        Freshness::WithoutQuorum => ("this server answers that it has no quorum".into(), true),
        Freshness::LeftBehind(peer) => {
            let reason = format!("this server is stopped while server {peer} reports a leader");
            (reason, true)
        }
        Freshness::Unknown(reason) => (reason, false),
    };
    if is_outdated && !options.allows_outdated() {
        bail!(
            "{reason}, so it may lack every write since {}. Export on another member that serves clients. To save \
             this server's data anyway, repeat the command with --allow-outdated",
            format_time(data.time_ms)
        );
    }
    warn!(%reason, "{}", describe_staleness(data.time_ms));
    Ok(())
}

/// True if the data in `dir`, which ends at `last`, is an export that was cut.
pub fn is_cut(dir: &Path, last: Zxid) -> bool {
    const LINE_BYTES_MAX: usize = 17;
    let line = read_start(&dir.join(CUT_FILE), LINE_BYTES_MAX);
    u64::from_str_radix(String::from_utf8_lossy(&line).trim(), 16).is_ok_and(|end| last.0 <= end)
}

fn has_ttl_nodes(database: &Database) -> bool {
    database.tree().nodes().into_iter().any(|node| {
        matches!(
            Owner::of_stored(node.stored().ephemeral_owner),
            Owner::Ttl { .. }
        )
    })
}

/// Describes any data that makes ZooKeeper fail even if it runs with the [`required_flags`].
fn find_incompatibilities(database: &Database) -> Vec<&'static str> {
    let tree = database.tree();
    let mut found = Vec::new();
    let highest_id = database
        .configuration()
        .and_then(|last| last.members.keys().max());
    if highest_id.is_some_and(|id| id.0 > 254) && has_ttl_nodes(database) {
        found.push("there are TTL nodes, which ZooKeeper supports only with server ids up to 254");
    }
    if tree
        .nodes()
        .iter()
        .any(|node| node.path().starts_with("/zookeeper/quota/zookeeper_limits"))
    {
        found.push("a path begins with /zookeeper/quota/zookeeper_limits");
    }
    if tree
        .nodes()
        .iter()
        .any(|node| node.path().matches('/').count() > 1000)
    {
        found.push("a path has more than 1,000 components, which can overflow ZooKeeper's stack");
    }
    found
}

/// The JVM flags without which ZooKeeper would delete some of this data, or stop.
fn required_flags(database: &Database) -> Vec<String> {
    const DEFAULT_MAX_BUFFER: usize = 0xf_ffff;
    /// Covers the header and the fixed fields of a transaction.
    const HEADER_BYTES: usize = 1024;
    let tree = database.tree();
    let mut flags = Vec::new();
    let nodes = tree.nodes();
    if has_ttl_nodes(database) {
        flags.push("-Dzookeeper.extendedTypesEnabled=true".into());
    }
    let node_bytes = nodes
        .iter()
        .map(|node| node.path().len() + node.data().map_or(0, <[u8]>::len));
    // ZooKeeper closes a session with one transaction that lists all of its paths (ZOOKEEPER-4306).
    let close_bytes = database.sessions().iter().map(|(session, _)| {
        tree.ephemerals(session)
            .map(|path| size_of::<i32>() + path.len())
            .sum()
    });
    let largest = node_bytes.chain(close_bytes).max().unwrap_or(0);
    if largest > DEFAULT_MAX_BUFFER {
        flags.push(format!("-Djute.maxbuffer={}", largest + HEADER_BYTES));
    }
    flags
}

/// Returns a warning that states how stale an export may be, for a server that is not known to have
/// a quorum.
fn describe_staleness(time_ms: i64) -> String {
    let age_ms = Timestamp::now().as_millisecond().saturating_sub(time_ms);
    let age = SignedDuration::from_secs(age_ms.max(0) / 1000);
    let time = format_time(time_ms);
    format!(
        "the export may be up to {age:#} old: this server is not known to have a quorum, so it may lack every \
         write since {time}"
    )
}

/// Rejects a directory in which another user could replace the exported files.
pub fn check_exclusive(dir: &Path) -> anyhow::Result<()> {
    let hint = "choose a directory that you own with --to";
    // With a trailing slash, `lstat` would follow the last link.
    let dir: &PathBuf = &dir.components().collect();
    for found in [dir.symlink_metadata(), dir.metadata()] {
        let found = found.map_err(|error| at(dir, error))?;
        let shown = dir.display();
        if ![0, Uid::effective().as_raw()].contains(&found.uid()) {
            bail!("{shown} belongs to another user: {hint}");
        }
        // A world-writable directory is safe with the sticky bit, as on /tmp: users can rename only
        // their own files.
        if found.is_dir() && found.mode() & 0o1002 == 0o002 {
            bail!("other users can rename files in {shown}: {hint}");
        }
    }
    Ok(())
}

/// Creates a directory with these files and a snapshot. It appears atomically, once all of them are durable.
fn write_dir(dir: &Path, files: &[(String, Bytes)], database: &Database) -> io::Result<()> {
    let parent = dir.parent().expect("the directory has a parent");
    let new = TempDir::create(parent, EXPORT_COPY)?;
    for (name, bytes) in files {
        let mut file = File::create_new(new.path().join(name))?;
        file.write_all(bytes)?;
        file.sync_all()?;
    }
    // The first ZooKeeper leader to start from the export writes a snapshot named after its
    // last zxid, and overwrites any file of that name in place. Name the exported snapshot
    // after the previous zxid, so that it survives a crash during that write.
    let name = format!("snapshot.{:x}", database.last_zxid().0.saturating_sub(1));
    let mut snapshot = File::create_new(new.path().join(name))?;
    zookeeper::write_snapshot(database, &mut snapshot)?;
    snapshot.sync_all()?;
    File::open(new.path())?.sync_all()?;
    fs::rename(new.path(), dir)?;
    File::open(parent)?.sync_all()
}

/// A snapshot for Apache ZooKeeper, with the zxid of its last transaction.
pub struct Download {
    pub zxid: Zxid,
    /// The length of the snapshot.
    pub bytes: u64,
    database: Database,
}

impl Download {
    pub fn write_to(&self, file: &mut dyn Write) -> io::Result<()> {
        zookeeper::write_snapshot(&self.database, file).map(drop)
    }
}

/// Takes a snapshot of a running server. Returns `None` if its log does not reach `applied` in time.
pub async fn snapshot(
    cfg: &ZooCfg,
    config: StoreConfig,
    applied: Zxid,
) -> anyhow::Result<Option<Download>> {
    // Remove copies left behind by a killed process.
    for left in cfg.data_dir.read_dir().into_iter().flatten().flatten() {
        let name = left.file_name();
        if name.to_string_lossy().starts_with(SNAPSHOT_COPY) {
            let _removed = fs::remove_dir_all(left.path());
        }
    }
    let dirs = StoreDirs::of(cfg);
    let options = ReadOptions::default();
    let read = || dirs.read_copy(config, &cfg.data_dir, SNAPSHOT_COPY, options);
    let mut data = read_running(applied, read).await?;
    let zxid = data.database.last_zxid();
    if zxid < applied {
        return Ok(None);
    }
    finish_closing_sessions(&mut data.database, data.time_ms);
    Ok(Some(Download {
        zxid,
        bytes: zookeeper::write_snapshot(&data.database, &mut io::sink())
            .expect("a sink accepts every write"),
        database: data.database,
    }))
}

/// Reads the files of a running server, and retries briefly until its log has reached `applied`.
///
/// A server applies what a quorum has logged, even if its own disk has not. The target stays the
/// same, so later writes cannot keep a busy server from reaching it.
async fn read_running<F: Future<Output = anyhow::Result<ServerData>>>(
    applied: Zxid,
    read: impl Fn() -> F,
) -> anyhow::Result<ServerData> {
    let mut delays = LOG_WAITS.into_iter();
    loop {
        let data = match read().await {
            Ok(data) => data,
            // The server overwrites preallocated zeroes, so a concurrent copy can contain a record and
            // miss the one before it. That looks like corruption, so retry once.
            Err(_) => read().await?,
        };
        match delays.next() {
            Some(delay) if data.log_end < applied => {
                drop(data);
                sleep(delay).await;
            }
            Some(_) | None => return Ok(data),
        }
    }
}
