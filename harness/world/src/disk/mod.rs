//! A simulated disk: one directory of a host, with latencies and faults.
//!
//! A disk has no task of its own. Each operation has a completion time, and any access to the disk
//! first applies, in order, all operations whose time has passed. Completion times refer to the
//! disk's own clock, which stops while the disk is stuck. A directory outlives the processes of its
//! host; rows D1 and D2 in `docs/sim/fault-model.md` define which unsynced data
//! survives.
//!
//! A *lane* is a queue of operations that take effect in order; different lanes are independent.
//! The operations of a dead process have no effect. Random choices depend only on the host, the
//! directory and the sequence number of the operation.

pub(super) mod control;
pub(super) mod handle;

use super::conn::Env;
use super::host_id::HostId;
use super::latency::LatencyModel;
use super::timers::{NEVER, Waiter};
use gamekeeper_io::disk::{DiskSpace, Volume};
use gamekeeper_io::simulated::{Error, Key, PAGE_BYTES, Store};
use gamekeeper_io::{DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskValue};
use gamekeeper_reports::rundir::TraceKind;
use std::collections::{BTreeSet, VecDeque};

/// Maximum file size. A larger file indicates a bug in the system under test, and must not exhaust
/// the simulator's memory.
const FILE_BYTES_MAX: u64 = 1 << 30;

/// The size of the file system that a disk reports.
const VOLUME_BYTES: u64 = 1 << 40;

/// Latencies without faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DiskConfig {
    pub write: LatencyModel,
    /// Syncs of files and of the directory.
    pub sync: LatencyModel,
}

impl Default for DiskConfig {
    fn default() -> DiskConfig {
        DiskConfig {
            write: LatencyModel::us(5, 20),
            sync: LatencyModel::us(300, 1_500),
        }
    }
}

/// An error for the next matching operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskFault {
    /// The sync of a file fails (row D5). Each pending write is kept or dropped at random, and none
    /// remains pending.
    SyncError,
    /// The sync of the directory fails with `EIO` or `ENOSPC`. The volume then either continues with
    /// its directory changes still pending, or fails every write until it is remounted. The remount
    /// follows the end of the process, and acts as a power loss.
    SyncDirError,
    /// A write fails without writing anything (row D6).
    WriteError,
    /// A write fails after writing a prefix of the data (row D6).
    ShortWrite,
    ReadError,
    // The following operations fail without any effect.
    CreateError,
    TruncateError,
    /// Matches the old name of the file.
    RenameError,
    DeleteError,
    ListError,
    /// The measurement of the free space fails.
    SpaceError,
}

struct Armed {
    fault: DiskFault,
    prefix: String,
    /// The number of matching operations that still succeed.
    spared: u64,
    /// The true time at which the fault is dropped if no operation has hit it.
    until_ns: u64,
}

struct Queued {
    /// The completion time, on the disk's clock.
    due_ns: u64,
    /// The part of the latency that is caused by a slow-disk fault.
    extra_ns: u64,
    number: u64,
    session: u64,
    request: DiskRequest,
}

#[derive(Default)]
struct Lane {
    queue: VecDeque<Queued>,
    last_due_ns: u64,
}

pub(super) struct Directory {
    pub(super) host: HostId,
    pub(super) name: String,
    key: Key,
    config: DiskConfig,
    store: Store,
    lanes: [Lane; DiskLane::ALL.len()],
    done: VecDeque<DiskDone>,
    waiter: Waiter,
    /// The number of the handle that has the directory open. Each opening gets a new number.
    open: Option<u64>,
    sessions: u64,
    operations: u64,
    power_losses: u64,
    /// See [`DiskFault::SyncDirError`].
    needs_remount: bool,
    stuck_since_ns: Option<u64>,
    stuck_ns: u64,
    extra_ns: u64,
    armed: Vec<Armed>,
    /// See [`control::DiskControl::set_read_errors`].
    read_errors: Option<(String, u64)>,
    space_bytes: Option<u64>,
    /// See [`control::DiskControl::set_soft_limit`].
    soft_limit_bytes: Option<u64>,
    faults_hit: u64,
}

impl Directory {
    pub(super) fn new(host: HostId, name: &str, key: Key, config: DiskConfig) -> Directory {
        Directory {
            host,
            name: name.to_string(),
            key,
            config,
            store: Store::default(),
            lanes: Default::default(),
            done: VecDeque::new(),
            waiter: Waiter::default(),
            open: None,
            sessions: 0,
            operations: 0,
            power_losses: 0,
            needs_remount: false,
            stuck_since_ns: None,
            stuck_ns: 0,
            extra_ns: 0,
            armed: Vec::new(),
            read_errors: None,
            space_bytes: None,
            soft_limit_bytes: None,
            faults_hit: 0,
        }
    }

    /// Opens the directory. Returns `None` if it is already open.
    pub(super) fn open(&mut self, env: &mut Env<'_>) -> Option<u64> {
        self.complete_due(env);
        if self.open.is_some() {
            return None;
        }
        self.sessions += 1;
        self.open = Some(self.sessions);
        self.done.clear();
        self.open
    }

    pub(super) fn close(&mut self, session: u64) {
        if self.open == Some(session) {
            self.open = None;
            self.done.clear();
            self.waiter.forget();
        }
    }

    fn clock_ns(&self, now_ns: u64) -> u64 {
        self.stuck_since_ns.unwrap_or(now_ns) - self.stuck_ns
    }

    /// Converts from the disk's clock to true time.
    fn true_ns(&self, due_ns: u64) -> u64 {
        match self.stuck_since_ns {
            Some(_) => NEVER,
            None => due_ns + self.stuck_ns,
        }
    }

    pub(super) fn submit(&mut self, env: &mut Env<'_>, session: u64, request: DiskRequest) {
        if self.open != Some(session) {
            return;
        }
        self.complete_due(env);
        let clock_ns = self.clock_ns(env.now_ns);
        self.operations += 1;
        let number = self.operations;
        let key = self.key.and(number);
        let latency = match &request.op {
            DiskOp::Sync { .. } | DiskOp::SyncDir => &self.config.sync,
            DiskOp::Create { .. }
            | DiskOp::Write { .. }
            | DiskOp::Truncate { .. }
            | DiskOp::Rename { .. }
            | DiskOp::Delete { .. }
            | DiskOp::Read { .. }
            | DiskOp::Space
            | DiskOp::List => &self.config.write,
        };
        let extra_ns = key.and(3).upto(self.extra_ns);
        let takes_ns = latency.sample(key) + extra_ns;
        let lane = &mut self.lanes[request.lane as usize];
        lane.last_due_ns = lane.last_due_ns.max(clock_ns) + takes_ns;
        let due_ns = lane.last_due_ns;
        let numbers = [request.token.0, number, due_ns];
        env.trace
            .numbers(env.now_ns, self.host.0, TraceKind::Submit, numbers);
        lane.queue.push_back(Queued {
            due_ns,
            extra_ns,
            number,
            session,
            request,
        });
        let at_ns = self.next_ns();
        self.waiter.wake_at(env.timers, env.now_ns, at_ns);
    }

    /// Removes the extra latency from queued operations after a slow-disk fault has ended.
    fn catch_up(&mut self, env: &mut Env<'_>) {
        self.complete_due(env);
        let clock_ns = self.clock_ns(env.now_ns);
        for lane in &mut self.lanes {
            let mut saved_ns = 0;
            for queued in &mut lane.queue {
                saved_ns += queued.extra_ns;
                queued.extra_ns = 0;
                queued.due_ns = (queued.due_ns - saved_ns).max(clock_ns);
                lane.last_due_ns = queued.due_ns;
            }
        }
        let at_ns = self.next_ns();
        if at_ns != NEVER {
            self.waiter.wake_at(env.timers, env.now_ns, at_ns);
        }
    }

    fn next_ns(&self) -> u64 {
        let first = self
            .lanes
            .iter()
            .filter_map(|lane| lane.queue.front())
            .map(|queued| queued.due_ns)
            .min();
        first.map_or(NEVER, |due_ns| self.true_ns(due_ns))
    }

    pub(super) fn poll_done(
        &mut self,
        env: &mut Env<'_>,
        session: u64,
        cx: &mut std::task::Context<'_>,
    ) -> std::task::Poll<DiskDone> {
        if self.open != Some(session) {
            return std::task::Poll::Pending;
        }
        self.complete_due(env);
        if let Some(done) = self.done.pop_front() {
            return std::task::Poll::Ready(done);
        }
        let at_ns = self.next_ns();
        self.waiter.wait(env.timers, cx, env.now_ns, at_ns);
        std::task::Poll::Pending
    }

    /// Performs every operation whose completion time has passed.
    pub(super) fn complete_due(&mut self, env: &mut Env<'_>) {
        let clock_ns = self.clock_ns(env.now_ns);
        while let Some(queued) = self.take_due(clock_ns) {
            let at_ns = queued.due_ns + self.stuck_ns;
            self.execute_op(env, at_ns, queued);
        }
    }

    fn take_due(&mut self, clock_ns: u64) -> Option<Queued> {
        let first = (0..self.lanes.len())
            .filter_map(|lane| {
                let front = self.lanes[lane].queue.front()?;
                (front.due_ns <= clock_ns).then_some((front.due_ns, front.number, lane))
            })
            .min()?;
        self.lanes[first.2].queue.pop_front()
    }

    fn execute_op(&mut self, env: &mut Env<'_>, at_ns: u64, queued: Queued) {
        let key = self.key.and(queued.number).and(7);
        self.armed.retain(|armed| at_ns < armed.until_ns);
        let result = self.perform(&queued.request.op, key).map_err(disk_error);
        let code = match &result {
            Ok(_) => 0,
            Err(error) => 1 + *error as u64,
        };
        let numbers = [queued.request.token.0, queued.number, code];
        env.trace
            .numbers(at_ns, self.host.0, TraceKind::Disk, numbers);
        if self.open == Some(queued.session) {
            let token = queued.request.token;
            self.done.push_back(DiskDone { token, result });
        }
    }

    fn perform(&mut self, op: &DiskOp, key: Key) -> Result<DiskValue, Error> {
        let is_read = matches!(op, DiskOp::Read { .. } | DiskOp::List | DiskOp::Space);
        if self.needs_remount && !is_read {
            return Err(Error::Io);
        }
        if let Some((fault, file)) = fault_without_effect(op)
            && self.take_armed_fault(fault, file)
        {
            return Err(Error::Io);
        }
        match op {
            DiskOp::Create { file } => self.create(file),
            DiskOp::Write { file, offset, data } => {
                let end = offset.saturating_add(data.len() as u64);
                assert!(
                    end <= FILE_BYTES_MAX,
                    "{file}: a write ending at {end} exceeds the file size limit"
                );
                self.write(file, *offset, data, key)
            }
            DiskOp::Sync { file } => self.sync(file, key),
            DiskOp::Truncate { file, len } => {
                assert!(
                    *len <= FILE_BYTES_MAX,
                    "{file}: truncation to {len} exceeds the file size limit"
                );
                self.store.truncate(file, *len).map(|()| DiskValue::Done)
            }
            DiskOp::Rename { from, to } => self.store.rename(from, to).map(|()| DiskValue::Done),
            DiskOp::Delete { file } => self.store.delete(file).map(|()| DiskValue::Done),
            DiskOp::SyncDir => self.sync_dir(key),
            DiskOp::Read { file, offset, len } => {
                if self.store.visible(file).is_ok()
                    && self.take_armed_fault(DiskFault::ReadError, file)
                {
                    return Err(Error::Io);
                }
                if let Some((prefix, permille)) = &self.read_errors
                    && file.starts_with(prefix)
                    && key.chance(*permille)
                {
                    self.faults_hit += 1;
                    return Err(Error::Io);
                }
                self.store.read(file, *offset, *len).map(DiskValue::Bytes)
            }
            DiskOp::List => Ok(DiskValue::Listing(self.store.list())),
            DiskOp::Space => {
                let limit = self
                    .space_bytes
                    .into_iter()
                    .chain(self.soft_limit_bytes)
                    .min()
                    .unwrap_or(VOLUME_BYTES);
                let data = Volume {
                    free_bytes: limit.saturating_sub(self.store.used()),
                    total_bytes: VOLUME_BYTES,
                };
                Ok(DiskValue::Space(DiskSpace { data, log: None }))
            }
        }
    }

    fn create(&mut self, file: &str) -> Result<DiskValue, Error> {
        let exists = self.store.visible(file).is_ok();
        let full = |space: u64| space <= self.store.used();
        if !exists && self.space_bytes.is_some_and(full) {
            self.faults_hit += 1;
            return Err(Error::NoSpace);
        }
        self.store.create(file).map(|()| DiskValue::Done)
    }

    fn write(
        &mut self,
        file: &str,
        offset: u64,
        data: &bytes::Bytes,
        key: Key,
    ) -> Result<DiskValue, Error> {
        let length = self.store.visible(file)?.len() as u64;
        if self.take_armed_fault(DiskFault::WriteError, file) {
            return Err(Error::Io);
        }
        if self.take_armed_fault(DiskFault::ShortWrite, file) {
            let part = key.upto((data.len() as u64).saturating_sub(1));
            self.store
                .write(file, offset, data.slice(..part as usize))?;
            return Err(Error::Io);
        }
        let grows = (offset + data.len() as u64).saturating_sub(length);
        let capacity = |space: u64| space.saturating_sub(self.store.used());
        if let Some(capacity) = self.space_bytes.map(capacity)
            && grows > capacity
            && !data.is_empty()
        {
            self.faults_hit += 1;
            // The write may be partial. A gap between the end of the file and `offset` also
            // consumes space.
            let fits = (length + capacity).saturating_sub(offset);
            let part = fits.min(key.upto(fits)) as usize;
            self.store.write(file, offset, data.slice(..part))?;
            return Err(Error::NoSpace);
        }
        let written = self.store.write(file, offset, data.clone());
        written.map(|()| DiskValue::Done)
    }

    fn sync(&mut self, file: &str, key: Key) -> Result<DiskValue, Error> {
        self.store.visible(file)?;
        if self.take_armed_fault(DiskFault::SyncError, file) {
            let keeps = |nth| key.and(nth).chance(500);
            self.store.fail_sync(file, keeps)?;
            return Err(Error::Io);
        }
        self.store.sync(file).map(|()| DiskValue::Done)
    }

    fn sync_dir(&mut self, key: Key) -> Result<DiskValue, Error> {
        if self.take_armed_fault(DiskFault::SyncDirError, "") {
            self.needs_remount = key.and(0).chance(500);
            let is_full = key.and(u64::MAX).chance(500);
            return Err(if is_full { Error::NoSpace } else { Error::Io });
        }
        self.store.sync_dir();
        Ok(DiskValue::Done)
    }

    /// Consumes an armed fault that matches this file. Returns false if there is none.
    fn take_armed_fault(&mut self, fault: DiskFault, file: &str) -> bool {
        let waits = |armed: &Armed| armed.fault == fault && file.starts_with(&armed.prefix);
        match self.armed.iter().position(waits) {
            Some(index) if self.armed[index].spared > 0 => {
                self.armed[index].spared -= 1;
                false
            }
            Some(index) => {
                self.armed.remove(index);
                self.faults_hit += 1;
                true
            }
            None => false,
        }
    }

    /// Handles the death of the process (row D1). Written data stays visible. The current operation
    /// of each lane may or may not take effect, and a write may end at a page boundary. The
    /// operations queued behind it have no effect.
    pub(super) fn process_died(&mut self, env: &mut Env<'_>) {
        self.complete_due(env);
        self.open = None;
        self.done.clear();
        self.waiter.forget();
        for lane in 0..self.lanes.len() {
            let queue = std::mem::take(&mut self.lanes[lane].queue);
            self.lanes[lane].last_due_ns = 0;
            let Some(mut first) = queue.into_iter().next() else {
                continue;
            };
            // An unfinished sync is dropped. Completing it would add no new outcome, because a
            // later power loss may keep the unsynced data anyway.
            let syncs = matches!(first.request.op, DiskOp::Sync { .. } | DiskOp::SyncDir);
            let key = self.key.and(first.number).and(8);
            if !syncs && self.stuck_since_ns.is_none() && key.chance(500) {
                if let DiskOp::Write { offset, data, .. } = &mut first.request.op {
                    data.truncate(bytes_before_kill(*offset, data.len() as u64, key) as usize);
                }
                let at_ns = env.now_ns;
                self.execute_op(env, at_ns, first);
            }
        }
        if std::mem::take(&mut self.needs_remount) {
            self.lose_unsynced(env);
        }
    }

    /// Handles a power loss (row D2).
    pub(super) fn lose_power(&mut self, env: &mut Env<'_>) {
        self.process_died(env);
        self.lose_unsynced(env);
    }

    /// Keeps, drops or tears each change that is not durable.
    fn lose_unsynced(&mut self, env: &mut Env<'_>) {
        self.power_losses += 1;
        let key = self.key.and(u64::MAX).and(self.power_losses);
        let lost: BTreeSet<String> = self.store.lose_power(key).into_iter().collect();
        if !lost.is_empty() {
            let lost = Vec::from_iter(lost).join(", ");
            let text = format_args!("loses unsynced changes: {lost}");
            env.trace
                .log_line(env.now_ns, self.host.0, TraceKind::Loss, text);
        }
    }

    /// Drops the waker, which keeps a task alive.
    pub(super) fn clear(&mut self) {
        self.waiter.forget();
    }
}

/// The fault that makes `op` fail whatever the disk contains, and the name that it must match.
fn fault_without_effect(op: &DiskOp) -> Option<(DiskFault, &str)> {
    match op {
        DiskOp::Create { file } => Some((DiskFault::CreateError, file)),
        DiskOp::Truncate { file, .. } => Some((DiskFault::TruncateError, file)),
        DiskOp::Rename { from, .. } => Some((DiskFault::RenameError, from)),
        DiskOp::Delete { file } => Some((DiskFault::DeleteError, file)),
        DiskOp::List => Some((DiskFault::ListError, "")),
        DiskOp::Space => Some((DiskFault::SpaceError, "")),
        DiskOp::Write { .. } | DiskOp::Sync { .. } | DiskOp::SyncDir | DiskOp::Read { .. } => None,
    }
}

fn disk_error(error: Error) -> DiskError {
    match error {
        Error::Io => DiskError::Io,
        Error::NoSpace => DiskError::NoSpace,
        Error::NotFound => DiskError::NotFound,
        Error::Exists => DiskError::Exists,
    }
}

/// Chooses how much of a write a dying process completes. Linux checks for a fatal signal before it
/// copies each page (`generic_perform_write`).
fn bytes_before_kill(offset: u64, len: u64, key: Key) -> u64 {
    let next_page = offset / PAGE_BYTES + 1;
    let boundaries = (offset + len)
        .div_ceil(PAGE_BYTES)
        .saturating_sub(next_page);
    if boundaries == 0 || key.and(1).chance(500) {
        return len;
    }
    (next_page + key.and(2).below(boundaries)) * PAGE_BYTES - offset
}
