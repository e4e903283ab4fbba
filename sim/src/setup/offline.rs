//! Operates on the data directory of a stopped server, as `gamekeeper import` and
//! `gamekeeper recover` do.

use bytes::Bytes;
use gamekeeper_core::base::{EnsembleId, ReplicaId, ServerId, Zxid};
use gamekeeper_core::replication::log::{
    EpochRecord, LogCommand, Recovered, Store, StoreCommand, StoreConfig, StoreEvent, StoreOut,
};
use gamekeeper_core::server::recover::force_new_ensemble;
use gamekeeper_core::service::database::Database;
use gamekeeper_runtime::{Disk, Runtime};
use gamekeeper_world::{SimDisk, SimRuntime};
use std::future::poll_fn;
use std::mem::take;

pub struct OfflineStore {
    runtime: SimRuntime,
    disk: SimDisk,
    store: Store,
    out: StoreOut,
}

impl OfflineStore {
    pub async fn open(
        runtime: &SimRuntime,
        dir: &str,
        config: StoreConfig,
    ) -> (OfflineStore, Recovered) {
        let mut out = StoreOut::default();
        let mut open = OfflineStore {
            runtime: runtime.clone(),
            disk: runtime.disk(dir, None).expect("the server is stopped"),
            store: Store::open(config, &mut out),
            out,
        };
        let found = open
            .settle()
            .await
            .into_iter()
            .find_map(|event| match event {
                StoreEvent::Recovered(found) => Some(found),
                _ => None,
            });
        (open, found.expect("no fault hits an offline store"))
    }

    /// Replaces the content of the directory with a snapshot, and then saves the record.
    pub async fn install(&mut self, zxid: Zxid, snapshot: Bytes, record: EpochRecord) {
        for command in [
            StoreCommand::InstallBegin { zxid },
            StoreCommand::InstallChunk(snapshot),
        ] {
            self.store.command(command, &mut self.out);
        }
        self.store.log(LogCommand::Install { zxid }, &mut self.out);
        self.settle().await;
        self.store
            .command(StoreCommand::SaveEpochs(record.into()), &mut self.out);
        self.settle().await;
    }

    /// Runs until no disk operation is in flight, and returns what the store has reported.
    async fn settle(&mut self) -> Vec<StoreEvent> {
        let mut in_flight = 0;
        loop {
            for request in take(&mut self.out.disk) {
                in_flight += 1;
                self.disk.submit(request);
            }
            if in_flight == 0 {
                return take(&mut self.out.events);
            }
            let done = poll_fn(|cx| self.disk.poll_done(cx)).await;
            in_flight -= 1;
            self.store
                .step(self.runtime.now().mono, done, &mut self.out);
        }
    }
}

/// Turns the directory of `server` into the ensemble `id`, with that server as its only voter.
pub async fn recover(
    runtime: &SimRuntime,
    dir: &str,
    config: StoreConfig,
    server: ServerId,
    id: EnsembleId,
) {
    let (mut store, found) = OfflineStore::open(runtime, dir, config).await;
    let mut database = found
        .snapshot
        .map(|(_, body)| Database::load(&body))
        .unwrap_or_else(|| Ok(Database::new()))
        .expect("the snapshot loads");
    for entry in &found.tail {
        database
            .apply(entry.zxid, &entry.payload)
            .expect("the log applies");
    }
    let incarnation = found.epochs.incarnation.unwrap_or(config.new_incarnation);
    let survivor = ReplicaId {
        server,
        incarnation,
    };
    let record = force_new_ensemble(
        &mut database,
        survivor,
        found.epochs.accepted,
        id,
        runtime.now().wall_ms,
    );
    let record = record.expect("the survivor has the data of an ensemble");
    let snapshot = database.snapshot_begin();
    let (body, is_last) = database.snapshot_next(snapshot, usize::MAX);
    assert!(is_last, "an unlimited chunk holds the whole snapshot");
    store.install(database.last_zxid(), body, record).await;
}
