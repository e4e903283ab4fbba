//! Reads and writes the data directory of a server that is not running.

use super::{ReadOptions, StoreDirs, Until};
use anyhow::{Context as _, bail};
use gamekeeper_core::base::event::DiskCondition;
use gamekeeper_core::base::{DiskError, DiskOp, Epoch, Incarnation, Mono, Zxid};
use gamekeeper_core::committed_log::Entry;
use gamekeeper_core::members::KnownFiles;
use gamekeeper_core::replication::log::{
    EpochRecord, LogCommand, LogEvent, Recovered, Store, StoreCommand, StoreConfig, StoreEvent,
    StoreOut,
};
use gamekeeper_core::service::database::Database;
use gamekeeper_core::txn;
use gamekeeper_directory as directory;
use gamekeeper_runtime::{Disk, Either, Runtime, race};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_tokio::disk::TokioDisk;
use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::io;
use std::path::{Path, PathBuf};
use tracing::warn;

/// Bytes of a snapshot given to the store at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// A server would wait for space, but a command fails after this many attempts.
const NO_SPACE_MAX: usize = 3;

/// The state of a stopped server: its database, its accepted and current epochs, and its
/// incarnation.
pub struct ServerData {
    pub database: Database,
    pub accepted: Epoch,
    pub current: Epoch,
    pub incarnation: Option<Incarnation>,
    /// True if no other server can have acknowledged a write without this one.
    pub is_own_quorum: bool,
    pub files: KnownFiles,
    /// The time of the database's last transaction, in Unix ms. If that transaction is not in the
    /// log, this is the latest `mtime` of any node, which may be earlier.
    pub time_ms: i64,
    /// The last zxid of the log, which is after that of the database if the read stopped early.
    pub log_end: Zxid,
    /// True if the server has never synchronized with a leader. Any data that it has was imported.
    pub is_unjoined: bool,
    /// True if the files may hold transactions that the database lacks.
    pub is_partial: bool,
}

/// Reads a copy of a data directory. Recovery may repair its files.
///
/// The log is applied up to `bound` or its end, including transactions that may be uncommitted,
/// because a stopped server does not know which are committed.
///
/// A corrupt log, or a transaction that cannot be applied, is an error unless `accept_loss` is set,
/// in which case the log is read up to that point.
pub async fn read(
    dir: &Path,
    config: StoreConfig,
    bound: Option<Zxid>,
    options: ReadOptions,
) -> anyhow::Result<ServerData> {
    let accept_loss = options.accept_loss;
    let disk =
        directory::open_copy(dir).with_context(|| format!("cannot use {}", dir.display()))?;
    let (_, recovered) = OpenStore::open(disk, config).await?;
    let start = recovered.snapshot.as_ref().map(|(zxid, _)| *zxid);
    let log_end = recovered.tail.last().map(|entry| entry.zxid).or(start);
    let log_end = log_end.unwrap_or(Zxid::ZERO);
    let needs_successor = options.until.is_some_and(Until::needs_successor);
    let is_readable = |bound| bound < log_end || (bound == log_end && !needs_successor);
    match recovered.condition {
        DiskCondition::Intact | DiskCondition::Empty | DiskCondition::EpochsLost => {}
        DiskCondition::Corrupt { .. } if bound.is_some_and(is_readable) => {}
        DiskCondition::Corrupt { mark } if accept_loss => {
            warn!(
                logged_zxid = %mark,
                "the transaction log is corrupt; transactions up to this zxid may be lost"
            );
        }
        DiskCondition::Corrupt { mark } => {
            bail!(
                "the log is incomplete or corrupt before zxid {mark}. A copy that was made while the server was \
                 running can lack the writes of that time. Use another server's data, or accept the loss with --accept-loss"
            );
        }
    }
    let snapshot = recovered.snapshot.as_ref().map(|(_, body)| &body[..]);
    let is_wanted = |entry: &Entry| bound.is_none_or(|bound| entry.zxid <= bound);
    let log = &recovered.tail[..recovered.tail.partition_point(is_wanted)];
    let database = replay(snapshot, log, accept_loss)?;
    let epochs = recovered.epochs;
    let last = database.last_zxid();
    let entry = log.iter().rfind(|entry| entry.zxid == last);
    let time_ms = match entry.map(|entry| txn::decode(&entry.payload)) {
        Some(Ok((header, _))) => header.time_ms,
        Some(Err(_)) | None => database
            .tree()
            .nodes()
            .into_iter()
            .map(|node| node.stored().mtime)
            .max()
            .unwrap_or(0),
    };
    Ok(ServerData {
        files: epochs.files,
        accepted: epochs.accepted.max(log_end.epoch()),
        current: epochs.current.max(last.epoch()),
        incarnation: epochs.incarnation,
        is_own_quorum: epochs.is_sole_voter && !epochs.is_claimed,
        time_ms,
        log_end,
        is_unjoined: epochs.current == Epoch::ZERO && !recovered.condition.lacks_data(),
        is_partial: last < log_end || epochs.has_lost_data && epochs.current == Epoch::ZERO,
        database,
    })
}

/// Applies the log to the snapshot.
fn replay(snapshot: Option<&[u8]>, log: &[Entry], accept_loss: bool) -> anyhow::Result<Database> {
    let mut database = match snapshot {
        // The message already includes its source, which `?` alone would repeat.
        Some(body) => Database::load(body).map_err(anyhow::Error::msg)?,
        None => Database::new(),
    };
    for (index, Entry { zxid, payload }) in log.iter().enumerate() {
        let Err(error) = database.apply(*zxid, payload) else {
            continue;
        };
        if !accept_loss {
            let hint = "use another server's data, or stop before it with --accept-loss";
            bail!("cannot apply transaction {zxid}: {error}: {hint}");
        }
        let lost = log.len() - index;
        warn!(%zxid, %error, lost, "cannot apply a transaction; it and all later ones are lost");
        // The transaction may be partially applied, so start again.
        drop(database);
        return replay(snapshot, &log[..index], false);
    }
    Ok(database)
}

/// Replaces the content of a data directory. The new content is durable when this function returns.
pub async fn write(
    dirs: &StoreDirs,
    disk: io::Result<TokioDisk>,
    config: StoreConfig,
    mut database: Database,
    record: EpochRecord,
) -> anyhow::Result<()> {
    let dir = &dirs.dir;
    let disk = disk.with_context(|| match &dirs.log_dir {
        Some(log_dir) => format!(
            "cannot use {} with its log in {}",
            dir.display(),
            log_dir.display()
        ),
        None => format!("cannot use {}", dir.display()),
    })?;
    let (mut open, found) = OpenStore::open(disk, config).await?;
    if found.unrepaired && found.epochs.is_sole_voter {
        bail!(
            "{} is corrupt and is the only copy, so it is left as it is: use `gamekeeper export --accept-loss` and \
             `gamekeeper import`",
            dir.display()
        );
    }
    open.command(StoreCommand::Repair);
    open.run_until_idle().await?;
    let snapshot = database.snapshot_begin();
    let zxid = database.last_zxid();
    open.command(StoreCommand::InstallBegin { zxid });
    loop {
        let (chunk, last) = database.snapshot_next(snapshot, CHUNK_BYTES);
        open.command(StoreCommand::InstallChunk(chunk));
        if last {
            break;
        }
        open.run_until_idle().await?;
    }
    open.store.log(LogCommand::Install { zxid }, &mut open.out);
    let installed = open.run_until_idle().await?;
    if !installed.contains(&LogEvent::Installed { zxid }.into()) {
        let hint = "check that the disk has enough free space";
        bail!("{}: the snapshot was not written: {hint}", dir.display());
    }
    // Save the epochs last, because they mark an import as complete.
    open.command(StoreCommand::SaveEpochs(record.into()));
    open.run_until_idle().await?;
    Ok(())
}

struct OpenStore {
    runtime: TokioRuntime,
    disk: TokioDisk,
    store: Store,
    out: StoreOut,
}

impl OpenStore {
    async fn open(disk: TokioDisk, config: StoreConfig) -> anyhow::Result<(OpenStore, Recovered)> {
        let mut out = StoreOut::default();
        let mut open = OpenStore {
            runtime: TokioRuntime::new(),
            disk,
            store: Store::open(config, &mut out),
            out,
        };
        let events = open.run_until_idle().await?;
        let recovered = events.into_iter().find_map(|event| match event {
            StoreEvent::Recovered(recovered) => Some(recovered),
            _ => None,
        });
        Ok((
            open,
            recovered.expect("recovery ends with this event or fails"),
        ))
    }

    fn command(&mut self, command: StoreCommand) {
        self.store.command(command, &mut self.out);
    }

    /// Runs until the store has nothing more to do, and returns what it reported.
    async fn run_until_idle(&mut self) -> anyhow::Result<Vec<StoreEvent>> {
        let mut events = Vec::new();
        let mut in_flight = BTreeMap::new();
        let mut full_paths: Vec<PathBuf> = Vec::new();
        loop {
            for request in self.out.disk.drain(..) {
                in_flight.insert(request.token, self.disk.path_of(written_file(&request.op)));
                self.disk.submit(request);
            }
            for event in self.out.events.drain(..) {
                match event {
                    StoreEvent::Failed { reason } => bail!("{reason}"),
                    event => events.push(event),
                }
            }
            let is_full =
                full_paths.len() >= NO_SPACE_MAX || events.contains(&LogEvent::Full(true).into());
            if is_full && let Some(path) = full_paths.last() {
                bail!("cannot write {}: the disk is full", path.display());
            }
            let deadline = self.store.deadline();
            if in_flight.is_empty() && deadline.is_none() {
                return Ok(events);
            }
            let timeout = async {
                match deadline {
                    Some(at) => self.runtime.sleep_until(at).await,
                    None => pending().await,
                }
            };
            let done = poll_fn(|cx| self.disk.poll_done(cx));
            let woken = race(done, timeout).await;
            let now: Mono = self.runtime.now().mono;
            match woken {
                Either::First(done) => {
                    let path = in_flight.remove(&done.token);
                    if done.result == Err(DiskError::NoSpace) {
                        full_paths.extend(path);
                    }
                    self.store.step(now, done, &mut self.out);
                }
                Either::Second(()) => self.store.timer(now, &mut self.out),
            }
        }
    }
}

/// The file for which an operation needs space. The empty name is the directory itself.
fn written_file(op: &DiskOp) -> &str {
    match op {
        DiskOp::Create { file }
        | DiskOp::Write { file, .. }
        | DiskOp::Sync { file }
        | DiskOp::Rename { to: file, .. } => file,
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::SessionId;
    use gamekeeper_core::proto::{Acl, CreateOp};
    use gamekeeper_core::txn::{CreateTxn, Txn, TxnHeader, encode};

    fn create(path: &str) -> Txn {
        Txn::Create(CreateTxn {
            op: CreateOp::Create,
            path: path.into(),
            data: None,
            acl: Acl::open(),
            ephemeral: false,
            parent_cversion: -1,
        })
    }

    #[test]
    fn accepting_loss_stops_before_a_transaction_that_applies_only_in_part() {
        let bad = Txn::Multi(vec![create("/partial"), create("/no/parent")]);
        let entry = |(txn, counter)| {
            let zxid = Zxid::new(Epoch(1), counter);
            let header = TxnHeader {
                session: SessionId::NONE,
                cxid: 0,
                zxid,
                time_ms: 0,
            };
            let payload = encode(&header, &txn);
            Entry { zxid, payload }
        };
        let txns = [create("/before"), bad, create("/after")];
        let log: Vec<Entry> = txns.into_iter().zip(1..).map(entry).collect();
        let error = format!("{:#}", replay(None, &log, false).unwrap_err());
        assert!(error.contains("--accept-loss"), "{error}");
        let database = replay(None, &log, true).unwrap();
        let exists = |path| database.tree().get(path).is_some();
        let found = ["/before", "/partial", "/after"].map(exists);
        assert_eq!(found, [true, false, false]);
        assert_eq!(database.last_zxid(), log[0].zxid);
    }
}
