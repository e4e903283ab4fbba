//! What outlives a process: the disk, the settings and the promises.

use super::directories::Directories;
use super::recorder::Recorder;
use gamekeeper_core::base::FeatureLevel;
use gamekeeper_core::base::ids::{Incarnation, Zxid};
use gamekeeper_core::replication::log::testing::disk::{PowerLoss, Prng, TestDisk};
use gamekeeper_core::replication::log::testing::promises::{MayLose, Promises};
use gamekeeper_core::replication::log::{MissingFile, StoreConfig, check_complete};
use gamekeeper_io::simulated::Key;
use std::collections::{BTreeMap, BTreeSet};

/// The bit that is set in the seeds of a machine that runs a server.
pub const SERVER_BIT: u64 = 1 << 63;

#[derive(Clone)]
pub struct Machine {
    /// The seeds of the lives so far.
    pub path: Vec<u64>,
    pub disk: TestDisk,
    /// `None` if the machine runs the store alone. A server's start syncs the directories, which would
    /// hide the states that the store must handle in the simulator.
    pub directories: Option<Directories>,
    pub promises: Promises,
    pub config: StoreConfig,
    pub snapshot_bytes: usize,
    /// The number of processes that have started.
    pub starts: u64,
    /// The caller must not remove the entries up to this zxid.
    pub committed: Zxid,
    /// For each segment, the offset before which its own content proves that it was durable (row D3).
    pub proven: BTreeMap<String, u64>,
    /// The files that may still be damaged.
    pub damaged: BTreeSet<String>,
    pub was_ever_damaged: bool,
    /// True if the store was idle, and there has been neither a new segment nor damage since.
    pub is_settled: bool,
    /// True if a snapshot has been taken since the log was last replaced or repaired.
    pub has_local_snapshot: bool,
    /// The store must survive the loss of one snapshot after this zxid (row D11).
    pub redundant_after: Option<Zxid>,
}

impl Machine {
    /// A machine with an empty disk.
    pub fn new(seed: u64) -> Machine {
        let mut rng = Prng(Key::new(seed, "machine").word());
        Machine {
            path: Vec::new(),
            disk: TestDisk::new(seed),
            directories: (seed & SERVER_BIT != 0)
                .then(|| Directories::new(Prng(Key::new(seed, "directories").word()))),
            promises: Promises::default(),
            config: sample_config(&mut rng),
            snapshot_bytes: rng.pick(&[0, 0, 0, 600, 600, 600, 600, 16_000]),
            starts: 0,
            committed: Zxid::ZERO,
            proven: BTreeMap::new(),
            damaged: BTreeSet::new(),
            was_ever_damaged: false,
            is_settled: false,
            has_local_snapshot: false,
            redundant_after: None,
        }
    }

    pub fn record_damage(&mut self, loss: MayLose) {
        self.promises.excuse(loss);
        self.was_ever_damaged = true;
        self.is_settled = false;
        self.redundant_after = None;
    }

    /// Runs the check with which a server refuses an incomplete directory.
    pub fn check_complete(&self) -> Result<(), MissingFile> {
        let files = &self.disk.files;
        let names: Vec<String> = files.list().into_iter().map(|(name, _)| name).collect();
        let read = |name: &str, len| files.read(name, 0, len as u64).unwrap_or_default().into();
        check_complete(&names, read)
    }

    pub fn limit_space(&mut self, free_bytes: u64) {
        self.disk.bytes_max = self.disk.files.used().saturating_add(free_bytes);
    }

    pub fn lose_power(&mut self, loss: PowerLoss, recorder: &mut Recorder) {
        let mut lost = self.disk.lose_power(loss.clone());
        if let Some(directories) = &mut self.directories {
            lost.extend(directories.lose_power(loss.clone()));
        }
        recorder.note(|| match loss {
            PowerLoss::Drop => "power loss, which undoes all unsynced changes".into(),
            PowerLoss::Keep | PowerLoss::Mix(_) => format!("power loss, which undoes {lost:?}"),
        });
    }
}

/// Samples limits that are small enough for one life to reach them.
pub fn sample_config(rng: &mut Prng) -> StoreConfig {
    StoreConfig {
        segment_bytes: rng.pick(&[300, 700, 3000]),
        batch_bytes_max: rng.pick(&[100, 300, 2000]),
        large_batch_bytes: rng.pick(&[1, 300, 300]),
        snapshots_kept: rng.pick(&[2, 2, 3]),
        read_bytes: rng.pick(&[1500, 8192, 8192]),
        new_incarnation: Incarnation::new(1),
        level_max: FeatureLevel::LATEST,
    }
}
