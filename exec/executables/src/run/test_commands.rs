//! Starts and tracks the commands of a [test template](crate::spec::templates).

use crate::run::job::Job;
use crate::run::judge::evidence::{failure_with_symptom, quote, with_stacks};
use crate::run::judge::{Checked, Circumstances, Judge, unknown};
use crate::run::output::Transcript;
use crate::run::properties::TEST_COMMAND_FAILED;
use crate::run::supervisor::Member;
use crate::spec::command::Command;
use crate::spec::templates::{Kind, Selection, Templates, TestCommand};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Evidence, TraceKind, Verdict};
use gamekeeper_world::random::{RandomStream, fork};
use std::collections::BTreeMap;

/// Each run has one of these mean pauses between two starts.
const MEAN_PAUSES_MS: [u64; 3] = [100, 250, 600];
const PARALLEL_DRIVERS_MAX: u64 = 4;
const ANYTIME_COMMANDS_MAX: usize = 2;
/// The chance per pause that a command stops waiting for its turn. Without it, a driver that never
/// ends would keep a serial driver waiting, and all other commands behind that one.
const YIELD_PERMILLE: u64 = 100;

struct Running {
    command: TestCommand,
    /// The start count of its machine.
    start: u64,
    output: Transcript,
}

/// Decides when the repeated commands start.
struct Pacer {
    rng: RandomStream,
    mean_pause_ms: u64,
    parallel_drivers_max: usize,
    /// `None` before the warm-up and after the recovery phase.
    next_ns: Option<u64>,
    /// The command that waits for its turn.
    queued: Option<TestCommand>,
}

/// The state of a run's test commands.
pub struct TestCommands {
    selection: Selection,
    pacer: Pacer,
    running: BTreeMap<u32, Running>,
    last_number: u32,
    /// Whether a driver has started.
    has_driven: bool,
    /// The commands that have ended with their machine, or have failed because of a disk fault.
    interrupted: Vec<TestCommand>,
}

impl TestCommands {
    /// Chooses among the commands on the machines that are up. Fails as vacuous if none can run.
    pub fn select(
        seed: u64,
        members: &[Member],
        judge: &mut Judge,
    ) -> Result<TestCommands, Verdict> {
        let mut rng = fork(seed, "test commands");
        let selection = select_commands(members, judge, &mut rng)?;
        Ok(TestCommands {
            selection,
            pacer: Pacer {
                mean_pause_ms: rng.pick(&MEAN_PAUSES_MS),
                parallel_drivers_max: rng.range(1, PARALLEL_DRIVERS_MAX) as usize,
                rng,
                next_ns: None,
                queued: None,
            },
            running: BTreeMap::new(),
            last_number: 0,
            has_driven: false,
            interrupted: Vec::new(),
        })
    }

    /// Removes the `first_` command.
    pub fn take_first(&mut self) -> Option<TestCommand> {
        self.selection.first.take()
    }

    /// Lets the drivers and the `anytime_` commands start from now on.
    pub fn begin_workload(&mut self, now_ns: u64) {
        self.pacer.next_ns = Some(now_ns);
    }

    /// When [`Self::advance`] next starts a command.
    pub fn next_ns(&self) -> Option<u64> {
        self.pacer.next_ns
    }

    /// Counts the running commands of some kinds.
    pub fn count(&self, selects: impl Fn(Kind) -> bool) -> usize {
        self.running
            .values()
            .filter(|it| selects(it.command.kind))
            .count()
    }

    fn may_start(&self, kind: Kind) -> bool {
        let same = self.count(|it| it == kind);
        let drivers = self.count(Kind::is_driver);
        match kind {
            Kind::Anytime => same < ANYTIME_COMMANDS_MAX,
            Kind::Parallel => same == drivers && same < self.pacer.parallel_drivers_max,
            _ => drivers == 0,
        }
    }

    /// Returns the next command, if it may start now.
    fn take_due(&mut self, members: &[Member]) -> Option<TestCommand> {
        let is_up = |command: &TestCommand| members[command.member].accepts_commands();
        if let Some(singleton) = self.selection.singleton.take_if(|it| is_up(it)) {
            return Some(singleton);
        }
        let pacer = &mut self.pacer;
        if pacer.queued.is_none() || pacer.rng.chance(YIELD_PERMILLE) {
            let candidates = Vec::from_iter(self.selection.repeated.iter().filter(|it| is_up(it)));
            pacer.queued = (!candidates.is_empty()).then(|| pacer.rng.pick(&candidates).clone());
        }
        let queued = self.pacer.queued.as_ref()?;
        if is_up(queued) && self.may_start(queued.kind) {
            return self.pacer.queued.take();
        }
        // Only a serial driver needs the other commands to wait.
        self.pacer.queued.take_if(|it| it.kind != Kind::Serial);
        None
    }

    /// Forgets the commands that have ended with their machine, and starts one that is due.
    pub fn advance(&mut self, members: &[Member], now_ns: u64) -> Checked {
        let is_lost = |_: &u32, running: &mut Running| {
            let member = &members[running.command.member];
            member.has_ended || !member.is_up() || member.machine.starts() != running.start
        };
        for (_, Running { command, .. }) in self.running.extract_if(.., is_lost) {
            let machine = &members[command.member].machine;
            machine.log(format_args!("`{}` ends with its machine", command.name));
            self.interrupted.push(command);
        }
        if self.pacer.next_ns.is_none_or(|at_ns| now_ns < at_ns) {
            return Ok(());
        }
        let pacer = &mut self.pacer;
        let pause_ms = pacer.rng.range(1, 2 * pacer.mean_pause_ms);
        pacer.next_ns = Some(now_ns + pause_ms * NS_PER_MS);
        let Some(command) = self.take_due(members) else {
            return Ok(());
        };
        self.has_driven |= command.kind.is_driver();
        self.launch(command, members)
    }

    /// Starts a command. Fails if its service has stopped.
    pub fn launch(&mut self, command: TestCommand, members: &[Member]) -> Checked {
        if !members[command.member].accepts_commands() {
            return Err(stopped_service(&command, members));
        }
        self.last_number += 1;
        let job = self.last_number;
        let member = &members[command.member];
        member.machine.log(format_args!("runs `{}`", command.name));
        let program = Command::Exec(vec![command.path()]);
        member
            .start(Job::TestCommand(job), &program)
            .map_err(unknown)?;
        let running = Running {
            command,
            start: member.machine.starts(),
            output: Transcript::default(),
        };
        self.running.insert(job, running);
        Ok(())
    }

    /// Starts no further driver. Fails if the workload has never begun, or a client with a part of
    /// it has exited.
    pub fn end_workload(&mut self, members: &[Member]) -> Checked {
        self.pacer.next_ns = None;
        let selection = &self.selection;
        let is_missed = |command: &&TestCommand| {
            let has_live_copy = |other: &TestCommand| {
                other.name == command.name && members[other.member].accepts_commands()
            };
            command.kind.is_driver() && !self.has_driven
                || !selection.repeated.iter().any(has_live_copy)
        };
        let mut pending = selection.singleton.iter().chain(&selection.repeated);
        match pending.find(is_missed) {
            Some(missed) if !members[missed.member].has_corrupt_files() => {
                Err(stopped_service(missed, members))
            }
            _ => Ok(()),
        }
    }

    /// Kills the running commands of some kinds, and returns them.
    pub fn kill(&mut self, members: &[Member], selects: impl Fn(Kind) -> bool) -> Vec<TestCommand> {
        let running = &mut self.running;
        let killed = Vec::from_iter(running.extract_if(.., |_, it| selects(it.command.kind)));
        for (job, Running { command, .. }) in &killed {
            let member = &members[command.member];
            member.machine.log(format_args!("kills `{}`", command.name));
            member.kill(Job::TestCommand(*job));
        }
        killed.into_iter().map(|(_, it)| it.command).collect()
    }

    /// Keeps a line of a test command for the evidence of its failure.
    pub fn record_output(&mut self, job: u32, line: &str, now_ns: u64) {
        if let Some(running) = self.running.get_mut(&job) {
            running.output.push(line, now_ns);
        }
    }

    /// Handles the end of a command on `member`. Fails if the command has, unless a fault excuses it.
    pub fn handle_exit(
        &mut self,
        member: &Member,
        job: u32,
        status: Status,
        now: Circumstances,
        judge: &mut Judge,
    ) -> Checked {
        let now_ns = member.now_ns();
        let Some(mut running) = self.running.remove(&job) else {
            return Ok(());
        };
        let what = format!("`{}` {status}", running.command.name);
        member
            .machine
            .log_as(TraceKind::Note, format_args!("{what}"));
        if status == Status::Code(0) {
            return Ok(());
        }
        if member.has_ended {
            self.interrupted.push(running.command);
            return Ok(());
        }
        // The last command runs when all faults have ended, so an earlier fault does not excuse it.
        let runs_under_faults =
            running.command.kind.is_driver() || running.command.kind == Kind::Anytime;
        if runs_under_faults && now.has_disk_error(member) {
            self.interrupted.push(running.command);
            judge.excuse(
                format!("{what} after a disk fault"),
                &running.output,
                now_ns,
            );
            return Ok(());
        }
        running.output.note_exit(status, now_ns);
        let what = Evidence::from(&what).with_cause(what);
        Err(failure_with_symptom(
            member,
            &running.output,
            TEST_COMMAND_FAILED,
            what,
            None,
        ))
    }

    /// Fails if a command was interrupted, or with `property` if it still runs after `limit`.
    pub fn check_ended(
        &self,
        command: &TestCommand,
        members: &[Member],
        property: &str,
        limit: &str,
    ) -> Checked {
        if self.interrupted.contains(command) {
            return Err(stopped_service(command, members));
        }
        let Some(late) = self
            .running
            .values()
            .find(|it| it.command.kind == command.kind)
        else {
            return Ok(());
        };
        let member = &members[command.member];
        let what = format!("`{}` has not exited within {limit}", command.name);
        let records = quote(member, &late.output, what.into());
        Err(with_stacks(
            Verdict::invalid(property, records),
            member,
            members,
        ))
    }

    /// True if the last command does not wait for the drivers.
    pub fn kills_drivers(&self) -> bool {
        self.selection
            .last
            .as_ref()
            .is_some_and(|it| it.kind == Kind::Eventually)
    }

    /// Removes the last command. `finally_` requires that all others have completed, which the
    /// `unfinished` drivers have not within `limit`. Fails if nothing can replace it then.
    pub fn take_last(
        &mut self,
        unfinished: &[TestCommand],
        limit: &str,
        judge: &mut Judge,
    ) -> Result<Option<TestCommand>, Verdict> {
        let mut last = self.selection.last.take();
        if (!self.interrupted.is_empty() || !unfinished.is_empty())
            && let Some(skipped) = last.take_if(|it| it.kind == Kind::Finally)
        {
            last = self.selection.fallback.take();
            match unfinished.first().filter(|_| last.is_none()) {
                Some(driver) => {
                    let why = format!(
                        "`{}` cannot run, because `{}` has not exited within {limit}",
                        skipped.name, driver.name
                    );
                    return Err(Verdict::Unknown { why });
                }
                None => judge.note(format!(
                    "`{}` was skipped, because an earlier test command was interrupted",
                    skipped.name
                )),
            };
        }
        let interrupted = &self.interrupted;
        if let Some(singleton) = interrupted.iter().find(|it| it.kind == Kind::Singleton) {
            let note = format!(
                "`{}` was interrupted, so its last checks did not run",
                singleton.name
            );
            judge.note(note);
        }
        Ok(last)
    }
}

fn select_commands(
    members: &[Member],
    judge: &mut Judge,
    rng: &mut RandomStream,
) -> Result<Selection, Verdict> {
    let vacuous = |why| Verdict::Vacuous { why };
    let mut templates = Templates::default();
    let mut stopped = Templates::default();
    for (index, member) in members.iter().enumerate() {
        let found = if member.accepts_commands() {
            &mut templates
        } else {
            &mut stopped
        };
        if let Some(kernel) = member.machine.kernel() {
            found.discover(index, kernel.fs()).map_err(vacuous)?;
        }
    }
    // Services often share an image, so another one may have the same commands.
    let is_missing = |it: &&TestCommand| templates.iter().all(|other| other.name != it.name);
    if let Some(missing) = stopped.iter().find(is_missing) {
        return Err(stopped_service(missing, members));
    }
    for name in &templates.misnamed {
        judge.note(format!(
            "`{name}` never runs, because its name has no prefix of a test command"
        ));
    }
    templates.select(rng).map_err(vacuous)
}

fn stopped_service(command: &TestCommand, members: &[Member]) -> Verdict {
    let name = &command.name;
    let service = members[command.member].machine.label();
    Verdict::Vacuous {
        why: format!(
            "`{name}` could not run, because {service} has stopped; keep that service running"
        ),
    }
}
