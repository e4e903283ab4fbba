//! Random commands that respect the preconditions of the store.

use super::process::{Phase, Process};
use bytes::Bytes;
use gamekeeper_core::base::ids::{EnsembleId, Epoch, ProcessId, ServerId, Zxid};
use gamekeeper_core::committed_log::Entry;
use gamekeeper_core::members::{Fingerprint, KnownFiles};
use gamekeeper_core::replication::log::testing::disk::Prng;
use gamekeeper_core::replication::log::testing::promises::{LogState, Verdict, require};
use gamekeeper_core::replication::log::{EpochRecord, LogCommand, StoreCommand};

/// The probability that a snapshot is submitted without other commands between its chunks.
const WHOLE_SNAPSHOT_PERCENT: u64 = 70;

#[derive(Clone, Copy)]
enum Command {
    Append,
    Truncate,
    Commit,
    Snapshot,
    Install,
    AbortInstall,
    SaveEpochs,
    DeleteCorruptFiles,
    KeepReserve,
}

/// A leader's snapshot whose last chunk has not been submitted.
struct Incoming {
    state: LogState,
    last_chunk: Bytes,
}

pub struct Workload {
    /// The commands of this life, each repeated according to its weight.
    commands: Vec<Command>,
    new_epoch_percent: u64,
    payload_bytes_max: u64,
    /// The last chunk of the local snapshot, until it is submitted.
    last_chunk: Option<Bytes>,
    incoming: Option<Incoming>,
}

impl Workload {
    /// Samples a workload that omits some kinds of commands (swarm testing).
    pub fn sample(rng: &mut Prng) -> Workload {
        let mut commands = Vec::new();
        let mut add =
            |command, weights: &[usize]| commands.extend(vec![command; rng.pick(weights)]);
        add(Command::Append, &[4, 8]);
        add(Command::Truncate, &[0, 2, 4]);
        add(Command::Commit, &[0, 1]);
        add(Command::Snapshot, &[0, 2, 4]);
        add(Command::Install, &[0, 0, 1, 3]);
        add(Command::AbortInstall, &[0, 0, 1]);
        add(Command::SaveEpochs, &[0, 1, 4]);
        add(Command::DeleteCorruptFiles, &[0, 1]);
        add(Command::KeepReserve, &[0, 2]);
        Workload {
            commands,
            new_epoch_percent: rng.pick(&[0, 15, 50]),
            payload_bytes_max: rng.pick(&[16, 256, 1024]),
            last_chunk: None,
            incoming: None,
        }
    }

    /// Submits a random command, unless the state of the store forbids it.
    pub fn submit(&mut self, process: &mut Process, rng: &mut Prng) -> Verdict {
        let promises = &process.machine.promises;
        // A server stores nothing else until it has an incarnation.
        if promises.last_epochs().incarnation.is_none() {
            return save_epochs(process, rng);
        } else if promises.durable_epochs().incarnation.is_none() {
            return Ok(());
        }
        let is_installing = promises.is_installing();
        let may_commit = !is_installing && self.incoming.is_none();
        match rng.pick(&self.commands) {
            Command::Append => self.append(process, rng)?,
            Command::Truncate => truncate(process, rng)?,
            Command::Commit if may_commit => _ = commit(process, rng),
            Command::Snapshot if process.store.snapshot_busy() => self.end_snapshot(process)?,
            Command::Snapshot => {
                let state = if may_commit {
                    commit(process, rng)
                } else {
                    committed_state(process)
                };
                self.begin_snapshot(state, process, rng)?
            }
            Command::Install if self.incoming.is_some() && rng.percent(70) => {
                self.end_install(process)?
            }
            Command::Install if !is_installing => self.begin_install(process, rng)?,
            Command::AbortInstall => self.abort_install(process)?,
            Command::SaveEpochs => save_epochs(process, rng)?,
            Command::DeleteCorruptFiles => {
                process.call(|store, out| store.delete_corrupt_files(out))?
            }
            Command::KeepReserve => process.keep_reserve()?,
            Command::Commit | Command::Install => {}
        }
        if process.phase == Phase::Running {
            let last = process.machine.promises.last().zxid;
            require!(
                process.store.last() == last,
                "the last zxid includes all commands",
                last
            );
        }
        Ok(())
    }

    /// Ends the snapshots that would otherwise wait for more chunks.
    pub fn finish(&mut self, process: &mut Process) -> Verdict {
        self.end_snapshot(process)?;
        self.abort_install(process)
    }

    /// Replaces all retained snapshots of an idle store. There must be no more faults.
    pub fn renew_snapshots(&mut self, process: &mut Process, rng: &mut Prng) -> Verdict {
        let is_idle = |process: &Process| {
            process.machine.promises.is_all_durable() && !process.store.snapshot_busy()
        };
        if process.machine.promises.last_epochs().incarnation.is_none() {
            save_epochs(process, rng)?;
            process.run_until(is_idle)?;
        }
        for _ in 0..process.machine.config.snapshots_kept {
            self.append(process, rng)?;
            let state = process.machine.promises.last();
            commit_up_to(process, state);
            self.begin_snapshot(state, process, rng)?;
            self.end_snapshot(process)?;
            process.run_until(is_idle)?;
        }
        Ok(())
    }

    /// Appends entries. They may reuse the zxids of removed entries, with other payloads.
    fn append(&self, process: &mut Process, rng: &mut Prng) -> Verdict {
        for _ in 0..=rng.log_uniform(8) {
            let last = process.machine.promises.last();
            let epoch = last.zxid.epoch().0 + u32::from(rng.percent(self.new_epoch_percent));
            let len = rng.log_uniform(self.payload_bytes_max) as usize;
            // Zeroes resemble preallocated space.
            let byte = if rng.percent(10) { 0 } else { rng.next() as u8 };
            let entry = Entry {
                zxid: last.next_zxid(Epoch(epoch.max(1))),
                payload: vec![byte; len].into(),
            };
            process.machine.promises.append(&entry);
            process.call(|store, out| store.log(LogCommand::Append(entry), out))?;
        }
        process
            .recorder
            .note(|| format!("  Append up to {:?}", process.machine.promises.last().zxid));
        let now = process.now;
        if rng.percent(80) {
            process.call(|store, out| store.timer(now, out))?;
        }
        Ok(())
    }

    fn begin_snapshot(
        &mut self,
        state: LogState,
        process: &mut Process,
        rng: &mut Prng,
    ) -> Verdict {
        if state.zxid == Zxid::ZERO {
            return Ok(());
        }
        process
            .recorder
            .note(|| format!("  SnapshotBegin at {:?}", state.zxid));
        let mut chunk = state.snapshot(process.machine.snapshot_bytes);
        self.last_chunk = Some(chunk.split_off(chunk.len() / 2));
        process.call(|store, out| {
            store.snapshot_begin(state.zxid, out);
            store.snapshot_chunk(chunk, out);
        })?;
        if rng.percent(WHOLE_SNAPSHOT_PERCENT) {
            self.end_snapshot(process)?;
        }
        Ok(())
    }

    fn end_snapshot(&mut self, process: &mut Process) -> Verdict {
        let Some(chunk) = self.last_chunk.take() else {
            return Ok(());
        };
        process.recorder.note(|| "  SnapshotEnd".into());
        process.call(|store, out| {
            store.snapshot_chunk(chunk, out);
            store.snapshot_end(out);
        })
    }

    /// Starts to receive a snapshot, which may be behind the log or ahead of it.
    fn begin_install(&mut self, process: &mut Process, rng: &mut Prng) -> Verdict {
        let shared = choose_state(process, rng).zxid;
        let epoch = Epoch(shared.epoch().0.max(1) + rng.pick(&[0, 0, 1]));
        let zxid = Zxid::new(epoch, shared.counter().max(1) + rng.pick(&[0, 1, 20]));
        let state = LogState {
            zxid,
            hash: rng.next(),
        };
        process
            .recorder
            .note(|| format!("  InstallBegin at {zxid:?}"));
        let mut chunk = state.snapshot(process.machine.snapshot_bytes);
        let last_chunk = chunk.split_off(chunk.len() / 2);
        self.incoming = Some(Incoming { state, last_chunk });
        process.command(StoreCommand::InstallBegin { zxid })?;
        process.command(StoreCommand::InstallChunk(chunk))?;
        if rng.percent(WHOLE_SNAPSHOT_PERCENT) {
            self.end_install(process)?;
        }
        Ok(())
    }

    fn end_install(&mut self, process: &mut Process) -> Verdict {
        let Incoming { state, last_chunk } = self.incoming.take().expect("an install has begun");
        process.recorder.note(|| "  Install".into());
        process.command(StoreCommand::InstallChunk(last_chunk))?;
        process.machine.promises.install(state);
        process.call(|store, out| store.log(LogCommand::Install { zxid: state.zxid }, out))
    }

    fn abort_install(&mut self, process: &mut Process) -> Verdict {
        process.recorder.note(|| "  InstallAbort".into());
        self.incoming = None;
        process.command(StoreCommand::InstallAbort)
    }
}

/// Chooses a state of the log that includes all committed entries.
fn choose_state(process: &Process, rng: &mut Prng) -> LogState {
    let log = process.machine.promises.log();
    let first = log.partition_point(|state| state.zxid < process.machine.committed);
    if rng.percent(25) {
        log[first]
    } else {
        rng.pick(&log[first..])
    }
}

/// The state that a server has applied, and may write as a snapshot while it receives the leader's.
fn committed_state(process: &Process) -> LogState {
    let log = process.machine.promises.applied_log();
    log[log.partition_point(|state| state.zxid < process.machine.committed)]
}

fn commit(process: &mut Process, rng: &mut Prng) -> LogState {
    let state = if rng.percent(40) {
        process.machine.promises.last()
    } else {
        choose_state(process, rng)
    };
    commit_up_to(process, state);
    state
}

fn commit_up_to(process: &mut Process, state: LogState) {
    process
        .recorder
        .note(|| format!("  Commit up to {:?}", state.zxid));
    process.machine.committed = state.zxid;
    process.machine.promises.commit(state.zxid);
    process.store.set_committed(state.zxid, process.now);
}

fn truncate(process: &mut Process, rng: &mut Prng) -> Verdict {
    let after = choose_state(process, rng).zxid;
    process
        .recorder
        .note(|| format!("  Truncate after {after:?}"));
    process.machine.promises.truncate(after);
    process.call(|store, out| store.log(LogCommand::Truncate { after }, out))
}

fn save_epochs(process: &mut Process, rng: &mut Prng) -> Verdict {
    let last = process.machine.promises.last_epochs();
    let accepted = Epoch(last.accepted.0 + rng.pick(&[0, 1]));
    let record = EpochRecord {
        accepted,
        current: rng.pick(&[last.current, accepted]),
        server: rng.percent(50).then_some(ServerId(rng.next() as u16)),
        incarnation: last
            .incarnation
            .or(Some(process.machine.config.new_incarnation)),
        ensemble: rng.percent(50).then_some(EnsembleId::new(rng.next())),
        is_sole_voter: rng.percent(50),
        has_met_peers: rng.percent(50),
        was_member: rng.percent(50),
        is_claimed: rng.percent(50),
        is_retired: rng.percent(50),
        has_lost_data: last.has_lost_data,
        files: KnownFiles {
            deployment: Some(ProcessId::new(rng.next())),
            fingerprints: std::array::from_fn(|_| {
                rng.percent(50).then_some(Fingerprint(rng.next()))
            }),
            is_disputed: rng.percent(50),
        },
    };
    process
        .recorder
        .note(|| format!("  SaveEpochs accepted={}", accepted.0));
    process.machine.promises.save_epochs(record);
    process.command(StoreCommand::SaveEpochs(record.into()))
}
