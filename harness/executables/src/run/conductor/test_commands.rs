//! Runs the commands of a [test template](crate::spec::templates) within the phases of a run.
//!
//! `first_` ends the set-up. The drivers and `anytime_` run from the warm-up to the end of the
//! recovery phase. `eventually_` or `finally_` precedes the final check.

use super::members::{Member, Part, Service};
use super::output::Output;
use super::{Checked, Conductor, SETUP_FAILED, TIMEOUT};
use crate::run::job::Job;
use crate::spec::command::Command;
use crate::spec::templates::{Kind, Selection, Templates, TestCommand};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Evidence, TraceKind, Verdict};
use gamekeeper_world::random::{RandomStream, fork};
use std::collections::BTreeMap;

pub(super) const TEST_COMMAND_FAILED: &str = "test command failed";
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
    output: Output,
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
pub(super) struct TestCommands {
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
    pub(super) fn next_ns(&self) -> Option<u64> {
        self.pacer.next_ns
    }

    fn count(&self, selects: impl Fn(Kind) -> bool) -> usize {
        let running = self.running.values();
        running.filter(|it| selects(it.command.kind)).count()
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
}

impl Member {
    /// True if the machine's own command is running, as `docker exec` requires.
    fn accepts_commands(&self) -> bool {
        self.machine.kernel().is_some() && !self.has_ended && self.service == Service::Enabled
    }
}

impl Conductor<'_> {
    /// Chooses the commands of the run, runs the `first_` command, and lets the others begin.
    pub(super) async fn begin_test_commands(&mut self) -> Checked {
        if !self.config.has_templates {
            return Ok(());
        }
        let limit_ms = self.config.phases.setup_ms;
        let end_ns = self.now_ns() + limit_ms * NS_PER_MS;
        let is_starting = |member: &Member| match member.part {
            Part::Server(_) => !member.accepts_commands(),
            part => part == Part::Client && member.machine.kernel().is_none(),
        };
        self.run_until(end_ns, |it| !it.members.iter().any(is_starting))
            .await?;
        let mut rng = fork(self.scenario.seed, "test commands");
        let mut selection = self.select_commands(&mut rng)?;
        let first = selection.first.take();
        self.test_commands = Some(TestCommands {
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
        });
        if let Some(first) = first {
            self.run_alone(first, SETUP_FAILED, limit_ms, "setup_ms")
                .await?;
        }
        self.commands().pacer.next_ns = Some(self.now_ns());
        Ok(())
    }

    fn select_commands(&mut self, rng: &mut RandomStream) -> Result<Selection, Verdict> {
        let vacuous = |why| Verdict::Vacuous { why };
        let mut templates = Templates::default();
        let mut stopped = Templates::default();
        for (index, member) in self.members.iter().enumerate() {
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
            return Err(self.stopped_service(missing.member, &missing.name));
        }
        for name in &templates.misnamed {
            self.notes.insert(format!(
                "`{name}` never runs, because its name has no prefix of a test command"
            ));
        }
        templates.select(rng).map_err(vacuous)
    }

    fn commands(&mut self) -> &mut TestCommands {
        let commands = self.test_commands.as_mut();
        commands.expect("the run has test commands")
    }

    fn count_commands(&self, selects: impl Fn(Kind) -> bool) -> usize {
        self.test_commands
            .as_ref()
            .map_or(0, |it| it.count(selects))
    }

    /// Forgets the commands that have ended with their machine, and starts one that is due.
    pub(super) fn advance_test_commands(&mut self) -> Checked {
        let now_ns = self.now_ns();
        let Some(commands) = &mut self.test_commands else {
            return Ok(());
        };
        let is_lost = |_: &u32, running: &mut Running| {
            let member = &self.members[running.command.member];
            let machine = &member.machine;
            member.has_ended || machine.kernel().is_none() || machine.starts() != running.start
        };
        for (_, Running { command, .. }) in commands.running.extract_if(.., is_lost) {
            let machine = &self.members[command.member].machine;
            machine.log(format_args!("`{}` ends with its machine", command.name));
            commands.interrupted.push(command);
        }
        if commands.pacer.next_ns.is_none_or(|at_ns| now_ns < at_ns) {
            return Ok(());
        }
        let pacer = &mut commands.pacer;
        let pause_ms = pacer.rng.range(1, 2 * pacer.mean_pause_ms);
        pacer.next_ns = Some(now_ns + pause_ms * NS_PER_MS);
        let Some(command) = commands.take_due(&self.members) else {
            return Ok(());
        };
        commands.has_driven |= command.kind.is_driver();
        self.launch(command)
    }

    fn launch(&mut self, command: TestCommand) -> Checked {
        self.commands().last_number += 1;
        let job = self.commands().last_number;
        let member = &self.members[command.member];
        let kernel = member.machine.kernel().expect("the machine is up");
        member.machine.log(format_args!("runs `{}`", command.name));
        let program = Command::Exec(vec![command.path()]);
        Job::TestCommand(job)
            .start(&kernel, &program, &member.env, &member.node.data[0])
            .map_err(|why| Verdict::Unknown { why })?;
        let running = Running {
            command,
            start: member.machine.starts(),
            output: Output::default(),
        };
        self.commands().running.insert(job, running);
        Ok(())
    }

    /// Runs a command to its end. Fails with `property` after `limit_ms`, the value of `limit_key`.
    async fn run_alone(
        &mut self,
        command: TestCommand,
        property: &str,
        limit_ms: u64,
        limit_key: &str,
    ) -> Checked {
        let TestCommand { member, kind, name } = command.clone();
        let end_ns = self.now_ns() + limit_ms * NS_PER_MS;
        if !self.members[member].accepts_commands() {
            return Err(self.stopped_service(member, &name));
        }
        self.launch(command.clone())?;
        self.run_until(end_ns, |it| it.count_commands(|it| it == kind) == 0)
            .await?;
        if self.commands().interrupted.contains(&command) {
            return Err(self.stopped_service(member, &name));
        }
        let running = self.test_commands.iter().flat_map(|it| it.running.values());
        let Some(late) = running.into_iter().find(|it| it.command.kind == kind) else {
            return Ok(());
        };
        let member = &self.members[member];
        let what = format!("`{name}` has not exited within {limit_ms} ms (`{limit_key}`)");
        let records = self.evidence(member, &late.output, what.into());
        Err(self.with_stacks(Verdict::invalid(property, records), member))
    }

    fn stopped_service(&self, member: usize, command: &str) -> Verdict {
        let service = self.members[member].machine.label();
        Verdict::Vacuous {
            why: format!(
                "`{command}` could not run, because {service} has stopped; keep that service running"
            ),
        }
    }

    /// Ends the drivers, and runs the `eventually_` or the `finally_` command.
    pub(super) async fn finish_test_commands(&mut self) -> Checked {
        let Some(commands) = &mut self.test_commands else {
            return Ok(());
        };
        commands.pacer.next_ns = None;
        self.check_workload()?;
        let limit_ms = self.config.phases.finish_ms;
        let mut last = self.commands().selection.last.take();
        // A singleton driver usually checks its results at its end, so it always gets the time.
        let kills_drivers = last.as_ref().is_some_and(|it| it.kind == Kind::Eventually);
        let is_awaited = |kind: Kind| kind == Kind::Singleton || kind.is_driver() && !kills_drivers;
        self.await_commands(is_awaited).await?;
        let unfinished = self.kill_commands(Kind::is_driver);
        let commands = self.commands();
        if (!commands.interrupted.is_empty() || !unfinished.is_empty())
            && let Some(skipped) = last.take_if(|it| it.kind == Kind::Finally)
        {
            last = commands.selection.fallback.take();
            match unfinished.first().filter(|_| last.is_none()) {
                Some(driver) => {
                    let why = format!(
                        "`{}` cannot run, because `{}` has not exited within {limit_ms} ms (`finish_ms`)",
                        skipped.name, driver.name
                    );
                    return Err(Verdict::Unknown { why });
                }
                None => self.notes.insert(format!(
                    "`{}` was skipped, because an earlier test command was interrupted",
                    skipped.name
                )),
            };
        }
        let interrupted = &self.commands().interrupted;
        if let Some(singleton) = interrupted.iter().find(|it| it.kind == Kind::Singleton) {
            let note = format!(
                "`{}` was interrupted, so its last checks did not run",
                singleton.name
            );
            self.notes.insert(note);
        }
        self.note_unfinished(unfinished.iter().filter(|it| is_awaited(it.kind)));
        if let Some(last) = last {
            self.run_alone(last, TIMEOUT, limit_ms, "finish_ms").await?;
        }
        self.await_commands(|_| true).await?;
        let unfinished = self.kill_commands(|_| true);
        self.note_unfinished(unfinished.iter());
        Ok(())
    }

    /// Fails if the workload has never begun, or a client with a part of it has exited.
    fn check_workload(&self) -> Checked {
        let Some(commands) = &self.test_commands else {
            return Ok(());
        };
        let selection = &commands.selection;
        let is_missed = |command: &&TestCommand| {
            let has_live_copy = |other: &TestCommand| {
                other.name == command.name && self.members[other.member].accepts_commands()
            };
            command.kind.is_driver() && !commands.has_driven
                || !selection.repeated.iter().any(has_live_copy)
        };
        let mut pending = selection.singleton.iter().chain(&selection.repeated);
        match pending.find(is_missed) {
            Some(missed) if !self.members[missed.member].has_bit_rot() => {
                Err(self.stopped_service(missed.member, &missed.name))
            }
            _ => Ok(()),
        }
    }

    async fn await_commands(&mut self, selects: impl Fn(Kind) -> bool) -> Checked {
        let end_ns = self.now_ns() + self.config.phases.finish_ms * NS_PER_MS;
        self.run_until(end_ns, |it| it.count_commands(&selects) == 0)
            .await
    }

    /// Kills the running commands of some kinds, and returns them.
    fn kill_commands(&mut self, selects: impl Fn(Kind) -> bool) -> Vec<TestCommand> {
        let running = &mut self.commands().running;
        let killed = Vec::from_iter(running.extract_if(.., |_, it| selects(it.command.kind)));
        for (job, Running { command, .. }) in &killed {
            let machine = &self.members[command.member].machine;
            machine.log(format_args!("kills `{}`", command.name));
            machine
                .kernel()
                .inspect(|it| it.kill(Job::TestCommand(*job).into()));
        }
        killed.into_iter().map(|(_, it)| it.command).collect()
    }

    fn note_unfinished<'c>(&mut self, commands: impl Iterator<Item = &'c TestCommand>) {
        self.notes.extend(commands.map(|it| {
            format!(
                "`{}` was killed after `finish_ms`, so its last checks did not run",
                it.name
            )
        }));
    }

    /// Keeps a line of a test command for the evidence of its failure.
    pub(super) fn record_command_output(&mut self, job: u32, line: &str) {
        let now_ns = self.now_ns();
        if let Some(running) = self.commands().running.get_mut(&job) {
            running.output.push(line, now_ns);
        }
    }

    pub(super) fn handle_command_exit(&mut self, job: u32, status: Status) -> Checked {
        let now_ns = self.now_ns();
        let Some(mut running) = self.commands().running.remove(&job) else {
            return Ok(());
        };
        let member = &self.members[running.command.member];
        let what = format!("`{}` {status}", running.command.name);
        member
            .machine
            .log_as(TraceKind::Note, format_args!("{what}"));
        if status == Status::Code(0) {
            return Ok(());
        }
        if member.has_ended {
            self.commands().interrupted.push(running.command);
            return Ok(());
        }
        // The last command runs when all faults have ended, so an earlier fault does not excuse it.
        let runs_under_faults =
            running.command.kind.is_driver() || running.command.kind == Kind::Anytime;
        if runs_under_faults && member.machine.diagnostics().has_seen_disk_fault {
            self.commands().interrupted.push(running.command);
            self.record_excuse(
                format!("{what} after a disk fault"),
                running.output.reason(now_ns).cloned(),
            );
            return Ok(());
        }
        if let Status::Code(code) = status {
            running.output.tail.note_exit(code, now_ns);
        }
        let what = Evidence::from(&what).with_cause(what);
        Err(self.failure_with_symptom(member, &running.output, TEST_COMMAND_FAILED, what, None))
    }
}
