//! The configuration of one server.

use crate::base::limits::{DISK_RESERVE_BYTES, FRAME_BYTES_MAX, Limits};
use crate::base::{EnsembleId, FeatureLevel, Incarnation, ProcessId, ServerId};
use crate::members::Members;
use crate::replication::log::StoreConfig;
use crate::replication::zab::{ServerFile, ZabConfig};
use crate::service::auth::Accounts;
use crate::service::proposer::reconfig::MemberConfig;
use crate::service::{ServiceConfig, TimeoutBounds};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerConfig {
    pub zab: ZabConfig,
    pub store: StoreConfig,
    /// Transactions between two snapshots.
    pub snapshot_txns: u64,
    /// Maximum log size between two snapshots, in bytes. A small tree is snapshotted more often.
    pub snapshot_log_bytes: u64,
    /// The free disk space to keep in addition to the space that the next snapshot needs, in bytes;
    /// 0 disables the reserve.
    pub disk_reserve_bytes: u64,
    pub service: ServiceConfig,
}

impl ServerConfig {
    /// Creates a configuration with ZooKeeper's defaults for the settings that ZooKeeper also has.
    /// `members` holds the `server.N` lines, and is empty for a standalone server. `session_seed`
    /// must differ in every process; the random ids are derived from it until
    /// [`ServerConfig::set_random_ids`] is called.
    pub fn new(me: ServerId, members: Members, tick_ms: u32, session_seed: u64) -> ServerConfig {
        ServerConfig {
            zab: ZabConfig {
                me,
                file: ServerFile::new(me, members),
                process: ProcessId::new(session_seed),
                new_ensemble: EnsembleId::new(session_seed),
                origin: None,
                level_max: FeatureLevel::LATEST,
                tick_ms: u64::from(tick_ms),
                init_limit: 10,
                sync_limit: 5,
                session_ms_min: 2 * u64::from(tick_ms),
                session_ms_max: 20 * u64::from(tick_ms),
                finalize_wait_ms: 200,
                redial_wait_ms: (100, 2_000),
                history_entries_max: Limits::default().history_entries(),
                history_bytes_max: Limits::default().history_bytes(),
                snapshot_chunk_bytes: 64 << 10,
                limits: Limits::default(),
            },
            store: StoreConfig {
                segment_bytes: 16 << 20,
                batch_bytes_max: 1 << 20,
                large_batch_bytes: 32 << 10,
                snapshots_kept: 3,
                read_bytes: 1 << 20,
                new_incarnation: Incarnation::new(session_seed),
                level_max: FeatureLevel::LATEST,
            },
            snapshot_txns: 100_000,
            snapshot_log_bytes: 4 << 30,
            disk_reserve_bytes: DISK_RESERVE_BYTES,
            service: ServiceConfig {
                timeouts: TimeoutBounds {
                    min_ms: tick_ms.saturating_mul(2),
                    max_ms: tick_ms.saturating_mul(20),
                },
                frame_bytes_max: FRAME_BYTES_MAX,
                expiry_check_ms: 60_000,
                enforces_quotas: false,
                leader_serves: true,
                accounts: Accounts::default(),
                members: MemberConfig::default(),
                read_only_wait_ms: None,
                audit: None,
                slow_request_ms: None,
                session_seed,
                hash_key: 0,
            },
        }
    }

    /// Sets the ids of the process, of a new incarnation and of a new ensemble.
    pub fn set_random_ids(&mut self, [process, incarnation, ensemble]: [u64; 3]) {
        self.zab.process = ProcessId::new(process);
        self.store.new_incarnation = Incarnation::new(incarnation);
        self.zab.new_ensemble = EnsembleId::new(ensemble);
    }
}
