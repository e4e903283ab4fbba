//! A server's start and stop around the store, and the checks of its decision to start, wait or refuse.
//! Nothing happens here on a machine that runs the store alone.

use super::directories::{Directories, Faults, Mounted, is_beside_log};
use super::files::Kind;
use super::machine::Machine;
use super::recorder::{Decision as Choice, Recorder};
use gamekeeper_core::base::disk::DiskOp;
use gamekeeper_core::replication::log::testing::disk::{PowerLoss, Prng};
use gamekeeper_core::replication::log::testing::promises::{Verdict, require};
use gamekeeper_core::replication::log::{EpochRecord, MissingFile};
use gamekeeper_directory::{Decision, Dirs, LostLog, Survey, Tenure, decide};
use std::io;

/// About as many steps as a start or a stop has, if it must first finish an interrupted one.
const RENEWAL_STEPS: u64 = 50;
/// The steps that record that a new directory has epoch files.
const STAGE_STEPS: u64 = 11;

fn directories(machine: &mut Machine) -> &mut Directories {
    machine
        .directories
        .as_mut()
        .expect("the machine runs a server")
}

fn mount<T>(
    machine: &mut Machine,
    faults: &mut Faults,
    recorder: &mut Recorder,
    action: impl FnOnce(&mut Mounted, &Dirs) -> T,
) -> T {
    let directories = machine
        .directories
        .as_mut()
        .expect("the machine runs a server");
    let dirs = directories.dirs.clone();
    let mut fs = Mounted {
        directories,
        disk: &mut machine.disk,
        faults,
        recorder,
    };
    action(&mut fs, &dirs)
}

fn sample_faults(rng: &mut Prng, steps: u64, recorder: &mut Recorder) -> Faults {
    let mut rng = rng.fork();
    if recorder.take(Choice::Fault(rng.0)) {
        Faults::sample(&mut rng, steps)
    } else {
        Faults::default()
    }
}

fn decide_on(machine: &mut Machine, lost_log: LostLog) -> Decision {
    mount(
        machine,
        &mut Faults::default(),
        &mut Recorder::default(),
        |fs, dirs| decide(&Survey::take(fs, dirs).expect("no listing fails"), lost_log),
    )
}

/// What a server does about a lost log, after its check for missing files.
fn choose_lost_log(machine: &Machine) -> LostLog {
    if machine.check_complete() == Err(MissingFile::ReplaceableLog) {
        LostLog::Wait
    } else {
        LostLog::Refuse
    }
}

/// True if damage has removed a file, or may have changed both epoch files since a clean stop.
fn may_refuse(machine: &Machine) -> bool {
    let is_damaged = |name: &&str| machine.damaged.contains(*name);
    machine.promises.has_lost_file || ["epoch.a", "epoch.b"].iter().all(is_damaged)
}

fn check_starts(machine: &mut Machine) -> Verdict {
    let decision = decide_on(machine, choose_lost_log(machine));
    require!(
        matches!(decision, Decision::Start(_)) || may_refuse(machine),
        "no crash keeps a server from starting",
        decision
    );
    Ok(())
}

fn is_refused(machine: &mut Machine) -> bool {
    matches!(decide_on(machine, LostLog::Refuse), Decision::Refuse(_))
}

/// A copy of the machine after a power loss.
fn copy_of(machine: &Machine, loss: PowerLoss) -> Machine {
    let mut copy = machine.clone();
    copy.lose_power(loss, &mut Recorder::default());
    copy
}

/// The part of a process that owns the directories.
pub struct Server {
    tenure: Tenure,
    faults: Faults,
    is_waiting: bool,
}

impl Server {
    /// Returns `None` if the server refuses to start, or if a fault ends the start.
    pub fn start(
        machine: &mut Machine,
        mut faults: Faults,
        recorder: &mut Recorder,
    ) -> Verdict<Option<Server>> {
        recorder.note(|| "the server starts".into());
        check_starts(machine)?;
        let lost_log = choose_lost_log(machine);
        let decision = decide_on(machine, lost_log);
        let begun = mount(machine, &mut faults, recorder, |fs, dirs| {
            Tenure::begin(fs, dirs, lost_log)
        });
        directories(machine).was_interrupted = faults.has_failed;
        let is_refused = matches!(decision, Decision::Refuse(_));
        require!(
            begun.is_ok() != (is_refused || faults.has_failed),
            "a start fails only at a refusal or a fault",
            begun,
            decision
        );
        Ok(begun.ok().map(|tenure| Server {
            tenure,
            faults: Faults::default(),
            is_waiting: decision == Decision::Wait,
        }))
    }

    /// Samples the faults of what the server writes while the store runs.
    pub fn sample_faults(&mut self, rng: &mut Prng, recorder: &mut Recorder) {
        self.faults = sample_faults(rng, STAGE_STEPS, recorder);
    }

    /// Runs before an operation of the store, which fails if this does.
    pub fn prepare(
        &mut self,
        machine: &mut Machine,
        op: &DiskOp,
        recorder: &mut Recorder,
    ) -> io::Result<()> {
        if self.tenure.must_replace_log(op) {
            // A failed replacement looks like any failed write, so `check_lost_log` has its faults.
            mount(machine, &mut Faults::default(), recorder, |fs, _| {
                self.tenure.replace_log(fs)
            })?;
            self.is_waiting = false;
        }
        Ok(())
    }

    /// Runs after an operation of the store, which fails if this does.
    pub fn observe(
        &mut self,
        machine: &mut Machine,
        op: &DiskOp,
        is_ok: bool,
        recorder: &mut Recorder,
    ) -> io::Result<()> {
        mount(machine, &mut self.faults, recorder, |fs, _| {
            self.tenure.observe(fs, op, is_ok)
        })
    }

    /// Stops cleanly, unless a fault interferes. `is_healthy` says that the store has recovered, and
    /// has had no fault.
    pub fn stop(
        self,
        machine: &mut Machine,
        is_healthy: bool,
        rng: &mut Prng,
        recorder: &mut Recorder,
    ) -> Verdict {
        recorder.note(|| "the server stops".into());
        let before = directories(machine).clone();
        let has_faults = rng.percent(50);
        let mut faults = if has_faults {
            sample_faults(rng, RENEWAL_STEPS, recorder)
        } else {
            Faults::default()
        };
        mount(machine, &mut faults, recorder, |fs, _| self.tenure.end(fs));
        directories(machine).was_interrupted = faults.has_failed;
        if faults.has_failed || self.is_waiting {
            return Ok(());
        }
        check_renewed(machine, &before, rng)?;
        if is_healthy && !self.faults.has_failed {
            let mut copy = copy_of(machine, PowerLoss::Drop);
            copy.disk.put_file("log.0000000000ffffff", Vec::new());
            require!(
                is_refused(&mut copy),
                "a leftover is refused after a clean stop"
            );
        }
        Ok(())
    }
}

/// Runs up to three starts that end before the store opens, with faults and power losses.
pub fn interrupt_starts(machine: &mut Machine, rng: &mut Prng, recorder: &mut Recorder) -> Verdict {
    for _ in 0..rng.below(4) {
        let mut rng = rng.fork();
        if !recorder.take(Choice::Command(rng.0)) {
            continue;
        }
        let before = directories(machine).clone();
        let faults = sample_faults(&mut rng, RENEWAL_STEPS, recorder);
        if Server::start(machine, faults, recorder)?.is_some_and(|server| !server.is_waiting) {
            check_renewed(machine, &before, &mut rng)?;
        }
        for loss in [PowerLoss::Drop, PowerLoss::Mix(rng.fork())] {
            let trace_len = recorder.trace.len();
            let mut copy = machine.clone();
            copy.lose_power(loss, recorder);
            check_starts(&mut copy)?;
            recorder.trace.truncate(trace_len);
        }
        let loss = rng.fork();
        if rng.percent(30) && recorder.take(Choice::PowerLoss(loss.0)) {
            machine.lose_power(PowerLoss::Mix(loss), recorder);
        }
    }
    Ok(())
}

/// Checks the directories after a complete start or stop. `before` is their state before it.
fn check_renewed(machine: &Machine, before: &Directories, rng: &mut Prng) -> Verdict {
    let mut copy = copy_of(machine, PowerLoss::Drop);
    let (index, name) = rng.pick(&[
        (0, "expected-log"),
        (0, "expected-log.copy"),
        (usize::from(before.dirs.are_separate()), "log-id"),
        (usize::from(before.dirs.are_separate()), "log-id.copy"),
    ]);
    let is_damaged = directories(&mut copy).ids[index].corrupt(name, 0..1, |bytes| bytes[0] ^= 1);
    require!(is_damaged, "both copies of an id file are durable", name);
    check_starts(&mut copy)?;

    if before.dirs.are_separate() && !Kind::Segment.select(&copy.disk.listing()).is_empty() {
        for (index, outdated) in before.ids.iter().enumerate() {
            let mut copy = copy_of(machine, PowerLoss::Drop);
            directories(&mut copy).ids[index] = outdated.clone();
            require!(
                is_refused(&mut copy),
                "an outdated directory is refused",
                index
            );
        }
    }
    Ok(())
}

/// Checks, on copies of the machine, that a server which has stored data notices an operator's mistakes.
pub fn check_losses(machine: &Machine, rng: &mut Prng) -> Verdict {
    if machine.promises.durable_epochs() == EpochRecord::default() || may_refuse(machine) {
        return Ok(());
    }
    let mut intact = copy_of(machine, PowerLoss::Mix(rng.fork()));
    let mut copy = intact.clone();
    copy.disk.files.lose_files(|name| !is_beside_log(name));
    require!(
        is_refused(&mut copy),
        "a used directory without epoch files is refused"
    );
    if directories(&mut intact).dirs.are_separate() {
        check_lost_log(intact, rng)?;
    }
    Ok(())
}

/// Unmounts the log's directory, and lets the server replace the log with faults.
fn check_lost_log(mut intact: Machine, rng: &mut Prng) -> Verdict {
    let mut lost = intact.clone();
    lost.disk.files.lose_files(is_beside_log);
    directories(&mut lost).ids[1] = Default::default();
    require!(
        is_refused(&mut lost),
        "a server without its log does not start"
    );

    let recorder = &mut Recorder::default();
    for mut faults in [Faults::sample(rng, RENEWAL_STEPS), Faults::default()] {
        let decision = decide_on(&mut lost, LostLog::Wait);
        require!(
            decision == Decision::Wait,
            "a member without its log waits",
            decision
        );
        let before = directories(&mut lost).ids.clone();
        let tenure = mount(&mut lost, &mut faults, recorder, |fs, dirs| {
            Tenure::begin(fs, dirs, LostLog::Wait).inspect(|tenure| tenure.end(fs))
        });
        let mut tenure = tenure.expect("the decision is to wait");
        require!(
            directories(&mut lost).ids == before,
            "a waiting server changes nothing"
        );
        let replaced = mount(&mut lost, &mut faults, recorder, |fs, _| {
            tenure.replace_log(fs)
        });
        require!(
            replaced.is_ok() || faults.has_failed,
            "a lost log can be replaced",
            replaced
        );
        lost.lose_power(PowerLoss::Mix(rng.fork()), recorder);
    }
    directories(&mut intact).ids[0] = directories(&mut lost).ids[0].clone();
    require!(
        is_refused(&mut intact),
        "a log that was replaced is refused"
    );
    Ok(())
}
