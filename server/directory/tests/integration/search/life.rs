//! One life: a process runs and crashes, copies of its disk are recovered, and the disk may then lose
//! power or be damaged. The copies reveal a loss that the work of a later life could hide.

use super::damage::Damage;
use super::faults::Faults;
use super::files::{self, Kind};
use super::machine::{Machine, sample_config};
use super::process::{LANES, Phase, Process};
use super::recorder::{Decision, Recorder};
use super::server;
use super::workload::Workload;
use gamekeeper_core::base::disk::{DiskOp, DiskSpace, Volume};
use gamekeeper_core::replication::log::StoreCommand;
use gamekeeper_core::replication::log::testing::disk::{PowerLoss, Prng};
use gamekeeper_core::replication::log::testing::promises::{Verdict, Violation, require};
use gamekeeper_io::simulated::Key;
use std::panic::{AssertUnwindSafe, catch_unwind};

const RECOVERY_STEPS_MAX: u64 = 300;
/// The number of steps for which a crash waits for its trigger.
const TRIGGER_STEPS_MAX: u64 = 40;
/// The time in which an idle store writes its high-water mark and retries its removals.
const IDLE_MS: u64 = 2000;
/// The space in which recovery must succeed, in addition to a copy of the log. It suffices for the
/// small files, but not for a large snapshot.
const RECOVERY_BYTES: u64 = 6000;

const TIGHT_SPACE: DiskSpace = DiskSpace {
    data: Volume {
        free_bytes: 5000,
        total_bytes: 1 << 20,
    },
    log: None,
};

const TIGHT_DISK_PERCENT: u64 = 15;
const NEW_CONFIG_PERCENT: u64 = 30;
const SMALL_DISK_PERCENT: u64 = 20;
const RECOVERY_FAULTS_PERCENT: u64 = 30;
const RUNNING_FAULTS_PERCENT: u64 = 60;
const AIMED_FAULTS_PERCENT: u64 = 30;
const FRAGILE_COPY_PERCENT: u64 = 30;
const SLOW_LANE_CHANGE_PERCENT: u64 = 3;
const SERVER_FAULTS_PERCENT: u64 = 30;
const CLEAN_STOP_PERCENT: u64 = 60;
const POWER_LOSS_PERCENT: u64 = 25;
const REMOUNT_PERCENT: u64 = 85;
const DAMAGE_PERCENT: u64 = 25;

/// When a process crashes, unless its store stops earlier.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Crash {
    InRecovery,
    Anywhere,
    AfterEvent,
    AfterFault,
    BeforeDirectorySync,
    WhenIdle,
}

/// Runs the life `seed`. A panic counts as a violation.
pub fn run(machine: &mut Machine, seed: u64, recorder: &mut Recorder) -> Verdict {
    machine.path.push(seed);
    recorder.note(|| format!("--- life {seed}"));
    let rng = Prng(Key::new(seed, "life").word());
    catch_unwind(AssertUnwindSafe(|| run_stages(machine, rng, recorder))).unwrap_or_else(|panic| {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let message = formatted.or(panic.downcast_ref::<&str>().copied());
        Err(Violation {
            promise: "the store does not panic",
            details: message.unwrap_or_default().into(),
        })
    })
}

fn run_stages(machine: &mut Machine, mut rng: Prng, recorder: &mut Recorder) -> Verdict {
    if rng.percent(NEW_CONFIG_PERCENT) {
        machine.config = sample_config(&mut rng);
    }
    machine.disk.aborts_journal = rng.percent(50);
    let is_small = rng.percent(SMALL_DISK_PERCENT);
    machine.limit_space(if is_small {
        4000 + rng.log_uniform(1 << 15)
    } else {
        u64::MAX
    });

    // A measurement may be pessimistic, so the store may purge although its writes succeed.
    let is_tight = rng.percent(TIGHT_DISK_PERCENT);
    machine.disk.space = is_tight.then_some(TIGHT_SPACE);

    if machine.directories.is_some() {
        server::interrupt_starts(machine, &mut rng.fork(), recorder)?;
    }
    let Some(process) = Process::start(machine, recorder)? else {
        // A disk that needs a remount gets one, so that the next life can start.
        machine.lose_power(PowerLoss::Drop, recorder);
        return Ok(());
    };
    let mut life = Life::new(process, &mut rng);
    life.run(&mut rng.fork())?;
    // A tight disk retains only one snapshot, and so does an installation.
    if life.process.has_failed_removal && machine.was_ever_damaged
        || is_small
        || is_tight
        || machine.promises.is_installing()
    {
        machine.redundant_after = None;
    }
    check_copy(machine, sample_loss(&mut rng), None, recorder)?;
    let loss = sample_loss(&mut rng);
    check_copy(machine, loss, Some(rng.fork()), recorder)?;

    let loss = rng.fork();
    let percent = if machine.disk.needs_remount {
        REMOUNT_PERCENT
    } else {
        POWER_LOSS_PERCENT
    };
    if rng.percent(percent) && recorder.take(Decision::PowerLoss(loss.0)) {
        machine.lose_power(PowerLoss::Mix(loss), recorder);
    }
    let damage_count = if rng.percent(DAMAGE_PERCENT) {
        rng.pick(&[1, 1, 2, 3])
    } else {
        0
    };
    for _ in 0..damage_count {
        let mut rng = rng.fork();
        if recorder.take(Decision::Damage(rng.0))
            && let Some(damage) = Damage::after_crash(machine, &mut rng)
        {
            damage.apply(machine, recorder);
        }
    }
    Ok(())
}

fn sample_loss(rng: &mut Prng) -> PowerLoss {
    let torn = PowerLoss::Mix(rng.fork());
    rng.pick(&[PowerLoss::Drop, torn])
}

/// Recovers a copy of the disk in little space, after a power loss and, with `damage_rng`, damage.
fn check_copy(
    machine: &Machine,
    loss: PowerLoss,
    damage_rng: Option<Prng>,
    recorder: &mut Recorder,
) -> Verdict {
    let trace_len = recorder.trace.len();
    recorder.note(|| "--- a copy of the disk".into());
    let mut copy = machine.clone();
    copy.lose_power(loss, recorder);
    if let Some(damage) = damage_rng.and_then(|mut rng| Damage::for_copy(&copy, &mut rng)) {
        damage.apply(&mut copy, recorder);
    }
    copy.limit_space(RECOVERY_BYTES + files::log_bytes(&copy.disk));
    let Some(mut process) = Process::start(&mut copy, recorder)? else {
        recorder.trace.truncate(trace_len);
        return Ok(());
    };
    process.check_no_file_is_missing()?;
    process.run_until(|process| process.phase != Phase::Recovering)?;
    // No later life sees the damage to a settled store, so check here that its repair lasts.
    if machine.is_settled && process.phase == Phase::Unrepaired {
        process.run_until(|process| process.phase == Phase::Running)?;
        check_copy(&copy, PowerLoss::Drop, None, recorder)?;
    }
    recorder.trace.truncate(trace_len);
    Ok(())
}

/// The scheduler of one process.
struct Life<'a> {
    process: Process<'a>,
    workload: Workload,
    faults: Option<Faults>,
    crash: Crash,
    /// A lane whose operations and completions are delayed.
    slow_lane: Option<usize>,
    /// The probability of a command or a timeout while the disk is busy.
    overlap_percent: u64,
}

impl<'a> Life<'a> {
    fn new(process: Process<'a>, rng: &mut Prng) -> Life<'a> {
        use Crash::*;
        Life {
            process,
            workload: Workload::sample(rng),
            faults: None,
            crash: rng.pick(&[
                InRecovery,
                Anywhere,
                AfterEvent,
                AfterFault,
                BeforeDirectorySync,
                WhenIdle,
            ]),
            slow_lane: rng.percent(50).then_some(rng.below(LANES as u64) as usize),
            overlap_percent: rng.pick(&[3, 15, 40]),
        }
    }

    /// Runs the process to its end. A server may then stop cleanly, with the store in any state.
    fn run(&mut self, rng: &mut Prng) -> Verdict {
        if let Some(server) = &mut self.process.server
            && rng.percent(SERVER_FAULTS_PERCENT)
        {
            server.sample_faults(rng, self.process.recorder);
        }
        self.run_until_crash(rng)?;
        let process = &mut self.process;
        let Some(server) = process.server.take() else {
            return Ok(());
        };
        let mut stop = rng.fork();
        if rng.percent(CLEAN_STOP_PERCENT) && process.recorder.take(Decision::Command(stop.0)) {
            let is_healthy =
                process.phase == Phase::Running && process.machine.disk.failed.is_empty();
            server.stop(process.machine, is_healthy, &mut stop, process.recorder)?;
        }
        server::check_losses(process.machine, rng)
    }

    fn run_until_crash(&mut self, rng: &mut Prng) -> Verdict {
        self.process.check_no_file_is_missing()?;
        self.sample_faults(RECOVERY_FAULTS_PERCENT, rng.fork());
        self.recover(rng.fork())?;
        if self.crash != Crash::InRecovery && self.process.phase == Phase::Running {
            self.sample_faults(RUNNING_FAULTS_PERCENT, rng.fork());
            self.serve(rng.fork())?;
        }
        if self.crash == Crash::WhenIdle {
            self.settle(rng.fork())?;
        }
        Ok(())
    }

    fn sample_faults(&mut self, percent: u64, mut rng: Prng) {
        let is_taken = self.process.recorder.take(Decision::AllFaults(rng.0));
        let is_aimed = rng.percent(AIMED_FAULTS_PERCENT);
        let faults = match self.process.machine.damaged.last() {
            // A device that has damaged a file is likely to fail on it again.
            Some(file) if is_aimed => Some(Faults::aimed_at(Kind::of(file), &mut rng)),
            Some(_) | None => rng.percent(percent).then(|| Faults::sample(&mut rng)),
        };
        self.faults = if is_taken { faults } else { None };
    }

    fn recover(&mut self, mut rng: Prng) -> Verdict {
        let steps = if self.crash == Crash::InRecovery {
            8 + rng.below(40)
        } else {
            RECOVERY_STEPS_MAX
        };
        for _ in 0..steps {
            let mut rng = rng.fork();
            let has_reported = matches!(self.process.phase, Phase::Unrepaired | Phase::Repairing);
            if self.process.awaits_command() || has_reported && rng.percent(5) {
                self.process
                    .resume(rng.pick(&[StoreCommand::RetryReads, StoreCommand::Repair]))?;
            }
            let lane = (0..LANES).find(|lane| self.process.is_busy(*lane));
            match (self.process.phase, lane) {
                (Phase::Running | Phase::Stopped, _) => break,
                (_, Some(lane)) => {
                    self.execute(lane, &mut rng)?;
                    self.process.complete(lane)?;
                }
                (_, None) if self.process.awaits_command() => {}
                (_, None) => {
                    require!(
                        self.process.store.deadline().is_some(),
                        "recovery does not hang"
                    );
                    if rng.percent(30) {
                        self.faults = None;
                        self.process.machine.limit_space(u64::MAX);
                    }
                    self.process.tick()?;
                }
            }
        }
        Ok(())
    }

    fn serve(&mut self, mut rng: Prng) -> Verdict {
        if self.process.machine.disk.space.is_some() {
            self.process.keep_reserve()?;
        }
        let steps_max = rng.pick(&[20, 80, 80, 300]);
        let steps = rng.below(steps_max);
        for step in 0..steps + TRIGGER_STEPS_MAX {
            let events = self.process.event_count;
            let faults = self.process.machine.disk.failed.len();
            self.step(&mut rng.fork())?;
            let process = &self.process;
            let is_triggered = step >= steps
                && match self.crash {
                    Crash::AfterEvent => process.event_count > events,
                    Crash::AfterFault => process.machine.disk.failed.len() > faults,
                    Crash::BeforeDirectorySync => {
                        (0..LANES).any(|lane| process.next_op(lane) == Some(&DiskOp::SyncDir))
                    }
                    Crash::InRecovery | Crash::Anywhere | Crash::WhenIdle => true,
                };
            if is_triggered || process.phase == Phase::Stopped && process.is_disk_idle() {
                break;
            }
        }
        Ok(())
    }

    /// Runs one disk operation, timeout or command.
    fn step(&mut self, rng: &mut Prng) -> Verdict {
        let mut command = rng.fork();
        let is_timeout = rng.percent(if self.process.is_full { 70 } else { 20 });
        if rng.percent(SLOW_LANE_CHANGE_PERCENT) {
            self.slow_lane = self.slow_lane.map(|lane| (lane + 1) % LANES);
        }
        let delayed = if self.slow_lane.is_some() && rng.percent(85) {
            self.slow_lane
        } else {
            None
        };
        let first = rng.below(LANES as u64) as usize;
        let mut lanes = (first..first + LANES).map(|lane| lane % LANES);
        if !rng.percent(self.overlap_percent)
            && let Some(lane) =
                lanes.find(|lane| Some(*lane) != delayed && self.process.is_busy(*lane))
        {
            self.execute(lane, rng)?;
            if Some(lane) != self.slow_lane || rng.percent(50) {
                self.process.complete(lane)?;
            }
        } else if is_timeout {
            self.process.tick()?;
        } else if self.process.recorder.take(Decision::Command(command.0)) {
            self.workload.submit(&mut self.process, &mut command)?;
        }
        Ok(())
    }

    fn execute(&mut self, lane: usize, rng: &mut Prng) -> Verdict {
        // A wrong order of operations shows only if the power fails before the next sync.
        let loss = PowerLoss::Mix(rng.fork());
        if rng.percent(FRAGILE_COPY_PERCENT) && self.process.is_fragile(lane) {
            check_copy(self.process.machine, loss, None, self.process.recorder)?;
        }

        let files = &self.process.machine.disk.files;
        let fault = match (&mut self.faults, self.process.next_op(lane)) {
            // Read errors could hide the first epoch record from one start and not from the next. That is harmless,
            // because a record without a second copy was never reported durable.
            (_, Some(DiskOp::Read { .. })) if files.durable("epoch.b").is_none() => None,
            (Some(faults), Some(op)) => faults.choose(op, rng),
            _ => None,
        };
        let fault = if fault.is_some() && self.process.recorder.take(Decision::Fault(rng.0)) {
            fault
        } else {
            None
        };
        self.process.execute(lane, fault);
        Ok(())
    }

    /// Ends the faults, and checks that the store finishes its work and leaks nothing.
    fn settle(&mut self, mut rng: Prng) -> Verdict {
        let process = &mut self.process;
        process.recorder.note(|| "  the faults end".into());
        process.machine.limit_space(u64::MAX);
        process.run_until(|process| process.phase == Phase::Running)?;
        self.workload.finish(process)?;
        process.run_until(|process| {
            process.machine.promises.is_all_durable()
                && !process.store.snapshot_busy()
                && !process.is_full
        })?;
        // A segment with a bad header, and those before it, may stay while a snapshot needs it.
        let may_hide_segments = process.machine.was_ever_damaged || process.has_failed_read;
        if may_hide_segments && process.phase == Phase::Running {
            self.workload.renew_snapshots(process, &mut rng)?;
        }
        process.keep_reserve()?;
        let end = process.now.plus_ms(IDLE_MS);
        process.run_until(|process| process.now >= end)?;
        if process.phase == Phase::Stopped {
            return Ok(());
        }
        let store = &process.store;
        let machine = &mut *process.machine;
        require!(
            store.durable() == machine.promises.last().zxid,
            "an idle log is durable",
            store.durable()
        );
        require!(
            store.unwritten_bytes() + store.snapshot_backlog_bytes() == 0,
            "an idle store has no backlog"
        );
        machine.promises.expect_commit_index();
        machine.is_settled = true;
        files::check_chain(&machine.disk)?;
        files::check_purge(&machine.disk, machine.config.snapshots_kept)?;
        files::check_retention(&machine.disk, machine.config.snapshots_kept)
    }
}
