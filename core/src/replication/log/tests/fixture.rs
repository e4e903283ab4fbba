//! A store and its disk, for scripted tests. [`Promises`] checks the events.

use crate::base::disk::{DiskDone, DiskLane, DiskRequest};
use crate::base::event::DiskCondition;
use crate::base::ids::{Epoch, Incarnation, Zxid};
use crate::base::time::Mono;
use crate::committed_log::Entry;
use crate::replication::log::testing::disk::{PowerLoss, Prng, TestDisk};
use crate::replication::log::testing::promises::{LogState, MayLose, Promises};
use crate::replication::log::{
    EpochRecord, LogCommand, LogEvent, Recovered, Store, StoreCommand, StoreConfig, StoreEvent,
    StoreOut,
};
use bytes::Bytes;
use std::collections::VecDeque;

/// Limits that are small enough for the tests to reach every branch of the store.
pub const CONFIG: StoreConfig = StoreConfig {
    segment_bytes: 700,
    batch_bytes_max: 300,
    large_batch_bytes: 300,
    snapshots_kept: 2,
    read_bytes: 600,
    new_incarnation: Incarnation::new(77),
    level_max: crate::base::FeatureLevel::LATEST,
};

const SNAPSHOT_BYTES: usize = 700;

/// One step of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Appends this many records.
    Append(u32),
    /// Saves a record with the next epoch.
    Epochs,
    /// Truncates this many records, but none before a snapshot, and starts a new epoch.
    Truncate(usize),
    /// Returns to the epoch of the last record, so that appends reuse truncated zxids.
    ResumeEpoch,
    /// Writes a snapshot of the current state.
    Snapshot,
    /// Installs a snapshot from the leader.
    Install,
    /// Starts to install a snapshot from the leader and aborts.
    Abort,
    /// Executes this many disk operations.
    Run(u32),
    Tick,
    /// Executes all pending disk operations.
    RunUntilIdle,
}

/// A script that reaches every branch of the store.
pub const SCRIPT: &[Action] = &[
    Action::Epochs,
    Action::RunUntilIdle,
    Action::Append(3),
    Action::Run(3),
    Action::Append(9),
    Action::RunUntilIdle,
    Action::Tick,
    Action::RunUntilIdle,
    Action::Snapshot,
    Action::Append(4),
    Action::RunUntilIdle,
    Action::Epochs,
    Action::Append(5),
    Action::Run(1),
    Action::Truncate(7),
    Action::Append(6),
    Action::Run(2),
    Action::Snapshot,
    Action::RunUntilIdle,
    Action::Append(11),
    Action::Tick,
    Action::RunUntilIdle,
    Action::Truncate(1),
    Action::RunUntilIdle,
    Action::Snapshot,
    Action::RunUntilIdle,
    Action::Append(2),
    Action::Abort,
    Action::Install,
    Action::Append(3),
    Action::RunUntilIdle,
    Action::Tick,
    Action::Append(8),
    Action::Epochs,
    Action::Snapshot,
    Action::RunUntilIdle,
    Action::Append(2),
    Action::Install,
    Action::RunUntilIdle,
    Action::Truncate(1),
    Action::Append(4),
    Action::RunUntilIdle,
    Action::Snapshot,
    Action::Append(4),
    Action::RunUntilIdle,
    Action::Snapshot,
    Action::RunUntilIdle,
    Action::Append(3),
    Action::RunUntilIdle,
];

/// What every recovered store must still be able to do.
pub const SCRIPT_AFTER_RECOVERY: &[Action] = &[
    Action::Append(3),
    Action::Epochs,
    Action::Truncate(1),
    Action::Append(9),
    Action::Snapshot,
    Action::RunUntilIdle,
    Action::Append(1),
    Action::RunUntilIdle,
];

/// Why a run ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RunEnd {
    /// Nothing was left to do.
    Idle,
    /// The given operation number was reached.
    Limit,
    /// The store stopped itself.
    Failed,
}

/// A store with its simulated disk.
#[derive(Clone, Debug)]
pub struct StoreFixture {
    pub disk: TestDisk,
    pub store: Store,
    pub config: StoreConfig,
    pub now: Mono,
    pub events: Vec<StoreEvent>,
    pub recovered: Option<Recovered>,
    /// Stop after this many operations.
    pub limit: Option<u64>,
    /// The range of operations during which the disk is full. The fault ends early once the store
    /// has retried several times.
    pub full_between: Option<(u64, u64)>,
    retries: u32,
    is_full: bool,
    lanes: [VecDeque<DiskRequest>; 2],
    rng: Prng,
    promises: Promises,
    /// The zxid of the last snapshot. The log is not truncated before it.
    committed: Zxid,
    epoch: u32,
}

impl StoreFixture {
    /// A recovered store on an empty disk.
    pub fn new(seed: u64) -> StoreFixture {
        let mut fixture = StoreFixture::unopened(seed);
        fixture.recover();
        fixture
    }

    /// A store that has not read its empty disk yet.
    pub fn unopened(seed: u64) -> StoreFixture {
        let mut out = StoreOut::default();
        let store = Store::open(CONFIG, &mut out);
        let mut fixture = StoreFixture {
            disk: TestDisk::new(seed),
            store,
            config: CONFIG,
            now: Mono(0),
            events: Vec::new(),
            recovered: None,
            limit: None,
            full_between: None,
            retries: 0,
            is_full: false,
            lanes: [VecDeque::new(), VecDeque::new()],
            rng: Prng(seed ^ 0xabcd),
            promises: Promises::default(),
            committed: Zxid::ZERO,
            epoch: 0,
        };
        fixture.process_output(out);
        fixture
    }

    /// The state after every command.
    pub fn state(&self) -> LogState {
        self.promises.last()
    }

    /// True when every command was reported durable.
    pub fn all_durable(&self) -> bool {
        self.promises.is_all_durable()
    }

    /// The last epoch record that was reported durable.
    pub fn recovered_promise(&self) -> EpochRecord {
        self.promises.durable_epochs()
    }

    /// Runs a script until its end, the limit or a failure.
    pub fn run_script(&mut self, actions: &[Action]) -> RunEnd {
        for action in actions {
            let end = self.run_action(*action);
            if end != RunEnd::Idle {
                return end;
            }
        }
        RunEnd::Idle
    }

    /// Runs each action and all of its disk operations before the next one.
    pub fn complete(&mut self, actions: &[Action]) {
        for action in actions {
            self.run_script(&[*action, Action::RunUntilIdle]);
        }
    }

    /// Runs until the disk has executed `limit` operations in total.
    pub fn run_to(&mut self, limit: u64) -> RunEnd {
        self.limit = Some(limit);
        let end = self.run();
        self.limit = None;
        end
    }

    fn run_action(&mut self, action: Action) -> RunEnd {
        let mut out = StoreOut::default();
        match action {
            Action::Append(n) => {
                for _ in 0..n {
                    let entry = self.next_entry();
                    self.promises.append(&entry);
                    self.store.log(LogCommand::Append(entry), &mut out);
                }
                self.store.timer(self.now, &mut out);
            }
            Action::Epochs => {
                let last = self.promises.last_epochs();
                let record = EpochRecord {
                    accepted: Epoch(last.accepted.0 + 1),
                    current: last.accepted,
                    incarnation: last.incarnation.or(Some(Incarnation::new(1))),
                    ..EpochRecord::default()
                };
                self.promises.save_epochs(record);
                self.store
                    .command(StoreCommand::SaveEpochs(record.into()), &mut out);
            }
            Action::Truncate(n) => {
                let log = self.promises.log();
                let after = log[(log.len() - 1).saturating_sub(n)]
                    .zxid
                    .max(self.committed);
                self.promises.truncate(after);
                self.epoch += 1;
                self.store.log(LogCommand::Truncate { after }, &mut out);
                assert_eq!(self.store.last(), after);
            }
            Action::ResumeEpoch => self.epoch = self.state().zxid.epoch().0,
            Action::Snapshot => self.snapshot(&mut out),
            Action::Install => self.install(Zxid::new(Epoch(self.epoch + 1), 20), &mut out),
            Action::Abort => {
                let zxid = Zxid::new(Epoch(99), 9);
                self.store
                    .command(StoreCommand::InstallBegin { zxid }, &mut out);
                let half = Bytes::from_static(b"half");
                self.store
                    .command(StoreCommand::InstallChunk(half), &mut out);
                self.store.command(StoreCommand::InstallAbort, &mut out);
            }
            Action::Run(n) => {
                let before = self.limit;
                let stop = self.disk.executed + u64::from(n);
                self.limit = Some(before.map_or(stop, |l| l.min(stop)));
                let end = self.run();
                self.limit = before;
                let hit = before.is_some_and(|l| self.disk.executed >= l);
                return if end == RunEnd::Limit && !hit {
                    RunEnd::Idle
                } else {
                    end
                };
            }
            Action::Tick => {
                self.now = self.now.plus_ms(1000);
                self.store.timer(self.now, &mut out);
            }
            Action::RunUntilIdle => return self.run(),
        }
        self.process_output(out);
        RunEnd::Idle
    }

    fn next_entry(&mut self) -> Entry {
        let zxid = self.state().next_zxid(Epoch(self.epoch));
        let len = (zxid.0.wrapping_mul(2_654_435_761) >> 7) % 150;
        let fill = (zxid.0 ^ (zxid.0 >> 30)) as u8 | 1;
        Entry {
            zxid,
            payload: Bytes::from(vec![fill; len as usize]),
        }
    }

    fn snapshot(&mut self, out: &mut StoreOut) {
        let state = self.state();
        let zxid = state.zxid;
        if self.store.snapshot_busy() {
            return;
        }
        let body = state.snapshot(SNAPSHOT_BYTES);
        self.committed = zxid;
        self.store.snapshot_begin(zxid, out);
        for chunk in body.chunks(200) {
            self.store
                .snapshot_chunk(Bytes::copy_from_slice(chunk), out);
        }
        self.store.snapshot_end(out);
    }

    /// Installs a snapshot from the leader. The snapshot lacks this server's uncommitted entries.
    fn install(&mut self, zxid: Zxid, out: &mut StoreOut) {
        self.epoch += 1;
        let state = LogState { zxid, hash: zxid.0 };
        let body = state.snapshot(SNAPSHOT_BYTES);
        self.promises.install(state);
        self.store.command(StoreCommand::InstallBegin { zxid }, out);
        for chunk in body.chunks(300) {
            let chunk = Bytes::copy_from_slice(chunk);
            self.store.command(StoreCommand::InstallChunk(chunk), out);
        }
        self.store.log(LogCommand::Install { zxid }, out);
        assert_eq!(self.store.last(), zxid);
    }

    /// Executes operations until none is left. While the disk is full, time advances.
    pub fn run(&mut self) -> RunEnd {
        loop {
            if self.limit.is_some_and(|limit| self.disk.executed >= limit) {
                return RunEnd::Limit;
            }
            if !self.execute_next() && !self.retry_when_full() {
                return RunEnd::Idle;
            }
            if matches!(self.events.last(), Some(StoreEvent::Failed { .. })) {
                return RunEnd::Failed;
            }
        }
    }

    /// While the disk is full, advances time until the store retries.
    fn retry_when_full(&mut self) -> bool {
        if !self.is_full {
            return false;
        }
        self.retries += 1;
        if self.retries > 3 {
            self.full_between = None;
        }
        let deadline = self.store.deadline().expect("a full store has a deadline");
        self.now = self.now.max(deadline);
        let mut out = StoreOut::default();
        self.store.timer(self.now, &mut out);
        self.process_output(out);
        true
    }

    fn execute_next(&mut self) -> bool {
        let full = self.full_between;
        self.disk.full = full.is_some_and(|(from, to)| (from..to).contains(&self.disk.executed));
        let first = self.rng.below(2) as usize;
        for lane in [first, 1 - first] {
            if let Some(request) = self.lanes[lane].pop_front() {
                let result = self.disk.execute(&request.op);
                let token = request.token;
                let mut out = StoreOut::default();
                self.store
                    .step(self.now, DiskDone { token, result }, &mut out);
                self.process_output(out);
                return true;
            }
        }
        false
    }

    /// Handles the store's outputs and checks its events, except the result of recovery.
    pub fn process_output(&mut self, out: StoreOut) {
        for request in out.disk {
            let lane = usize::from(request.lane == DiskLane::Snapshot);
            self.lanes[lane].push_back(request);
        }
        for event in out.events {
            match &event {
                StoreEvent::Recovered(recovered) => self.recovered = Some(recovered.clone()),
                StoreEvent::Log(LogEvent::Full(is_full)) => self.is_full = *is_full,
                event => assert_eq!(self.promises.observe(event), Ok(())),
            }
            self.events.push(event);
        }
    }

    /// Restarts the process, after a power loss if `loss` is given.
    pub fn restart(&mut self, loss: Option<PowerLoss>) {
        self.restart_without_leader(loss);
        self.command(StoreCommand::Repair);
    }

    /// Like [`StoreFixture::restart`], but does not permit a repair.
    pub fn restart_without_leader(&mut self, loss: Option<PowerLoss>) {
        if let Some(loss) = loss {
            self.disk.lose_power(loss);
        }
        let mut out = StoreOut::default();
        self.store = Store::open(self.config, &mut out);
        self.lanes = [VecDeque::new(), VecDeque::new()];
        self.recovered = None;
        self.events.clear();
        self.is_full = false;
        self.process_output(out);
    }

    /// Completes recovery, and returns the result without checking it.
    pub fn run_recovery(&mut self) -> Recovered {
        assert_eq!(self.run(), RunEnd::Idle, "{:?}", self.events.last());
        self.recovered.clone().expect("recovery ended")
    }

    pub fn command(&mut self, command: StoreCommand) {
        let mut out = StoreOut::default();
        self.store.command(command, &mut out);
        self.process_output(out);
    }

    /// Completes recovery and checks the result. Later checks treat the recovered log as durable.
    pub fn recover(&mut self) -> DiskCondition {
        let recovered = self.run_recovery();
        let condition = recovered.condition;
        // Some tests damage a snapshot that the log makes redundant.
        self.promises.excuse(MayLose::Redundancy);
        assert_eq!(
            self.promises.observe(&StoreEvent::Recovered(recovered)),
            Ok(())
        );
        assert_eq!(self.store.last(), self.state().zxid);
        assert_eq!(self.store.durable(), self.store.last());
        self.committed = self.promises.durable_snapshot();
        self.epoch += 1;
        self.config.new_incarnation = Incarnation::new(1 + u64::from(self.epoch));
        condition
    }

    /// Like [`StoreFixture::recover`], but recovery may report a loss and return a prefix of the log.
    pub fn recover_corrupt(&mut self) -> Recovered {
        let log = self.promises.log().to_vec();
        self.promises.excuse(MayLose::Epochs);
        self.recover();
        let last = self.state();
        assert!(
            last.zxid < log[0].zxid || log.contains(&last),
            "{last:?} is not in {log:?}"
        );
        self.run_recovery()
    }

    /// Completes recovery, which must find no corruption.
    pub fn recover_intact(&mut self) {
        let condition = self.recover();
        assert!(
            matches!(condition, DiskCondition::Intact | DiskCondition::Empty),
            "{condition:?}"
        );
    }

    /// Restarts without a power loss and then with one, to check that recovery made durable
    /// everything that it reported.
    pub fn check_recovery_is_durable(&mut self) {
        self.restart(None);
        self.recover_intact();
        let reported = self.state();
        self.restart(Some(PowerLoss::Drop));
        self.recover_intact();
        assert_eq!(self.state(), reported, "a recovered record was not durable");
    }

    /// Checks that a recovered store still executes commands, and that their effects survive a
    /// power loss.
    pub fn check_still_works(&mut self) {
        assert_eq!(self.run_script(SCRIPT_AFTER_RECOVERY), RunEnd::Idle);
        assert!(self.all_durable(), "some commands never became durable");
        self.restart(Some(PowerLoss::Drop));
        let before = self.state();
        let condition = self.recover();
        assert_eq!(self.state(), before);
        assert_eq!(condition, DiskCondition::Intact);
    }
}
