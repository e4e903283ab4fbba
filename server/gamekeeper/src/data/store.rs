//! Reads and writes the data directory of a server that is not running.

use gamekeeper_core::base::event::DiskCondition;
use gamekeeper_core::base::{Epoch, Incarnation, Mono};
use gamekeeper_core::replication::log::{
    EpochRecord, LogCommand, LogEvent, Recovered, Store, StoreCommand, StoreConfig, StoreEvent,
    StoreOut,
};
use gamekeeper_core::service::database::Database;
use gamekeeper_runtime::{Disk, Either, Runtime, race};
use gamekeeper_tokio::TokioRuntime;
use gamekeeper_tokio::disk::TokioDisk;
use std::future::{pending, poll_fn};
use std::io;
use std::path::Path;
use tracing::warn;

/// Bytes of a snapshot given to the store at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// The state of a stopped server: its database, its accepted and current epochs, and its
/// incarnation.
pub struct ServerData {
    pub database: Database,
    pub accepted: Epoch,
    pub current: Epoch,
    pub incarnation: Option<Incarnation>,
}

/// Reads a copy of a data directory. Recovery may repair its files.
///
/// The whole log is applied, including transactions that may be uncommitted, because a stopped
/// server does not know which are committed.
///
/// A corrupt log is an error unless `accept_loss` is set, in which case it is read up to the
/// corruption.
pub async fn read(
    dir: &Path,
    config: StoreConfig,
    accept_loss: bool,
) -> Result<ServerData, String> {
    let (_, recovered) = OpenStore::open(dir, TokioDisk::open_copy(dir), config).await?;
    match recovered.condition {
        DiskCondition::Intact | DiskCondition::Empty | DiskCondition::PromisesLost => {}
        DiskCondition::Corrupt { mark } if accept_loss => {
            warn!(
                logged_zxid = %mark,
                "the transaction log is corrupt; transactions up to this zxid may be lost"
            );
        }
        DiskCondition::Corrupt { mark } => {
            let hint = "use another server's data, or accept the loss with --accept-loss";
            return Err(format!("the log is corrupt before zxid {mark}: {hint}"));
        }
    }
    let mut database = match &recovered.snapshot {
        Some((_, body)) => Database::load(body).map_err(|error| error.to_string())?,
        None => Database::new(),
    };
    for entry in &recovered.tail {
        let applied = database.apply(entry.zxid, &entry.payload);
        applied.map_err(|error| error.to_string())?;
    }
    let epochs = recovered.epochs;
    let last = database.last_zxid().epoch();
    Ok(ServerData {
        accepted: epochs.accepted.max(last),
        current: epochs.current.max(last),
        incarnation: epochs.incarnation,
        database,
    })
}

/// Replaces the content of a data directory. When this returns, it is durable.
pub async fn write(
    dir: &Path,
    disk: io::Result<TokioDisk>,
    config: StoreConfig,
    mut database: Database,
    record: EpochRecord,
) -> Result<(), String> {
    let (mut open, found) = OpenStore::open(dir, disk, config).await?;
    if found.unrepaired {
        return Err(format!(
            "{} is corrupt and is the only copy, so it is left as it is: use `gamekeeper export --accept-loss` and \
             `gamekeeper import`",
            dir.display()
        ));
    }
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
        return Err(format!(
            "{}: the snapshot was not written: {hint}",
            dir.display()
        ));
    }
    // Save the epochs last, because they mark an import as complete.
    open.command(StoreCommand::SaveEpochs(record));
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
    async fn open(
        dir: &Path,
        disk: io::Result<TokioDisk>,
        config: StoreConfig,
    ) -> Result<(OpenStore, Recovered), String> {
        let disk = disk.map_err(|error| format!("cannot use {}: {error}", dir.display()))?;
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
    async fn run_until_idle(&mut self) -> Result<Vec<StoreEvent>, String> {
        let mut events = Vec::new();
        let mut in_flight = 0_usize;
        loop {
            for request in self.out.disk.drain(..) {
                self.disk.submit(request);
                in_flight += 1;
            }
            for event in self.out.events.drain(..) {
                match event {
                    StoreEvent::Failed { reason } => return Err(reason.to_string()),
                    StoreEvent::Log(LogEvent::Full(true)) => return Err("the disk is full".into()),
                    event => events.push(event),
                }
            }
            let deadline = self.store.deadline();
            if in_flight == 0 && deadline.is_none() {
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
                    in_flight -= 1;
                    self.store.step(now, done, &mut self.out);
                }
                Either::Second(()) => self.store.timer(now, &mut self.out),
            }
        }
    }
}
