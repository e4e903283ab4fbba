//! The first start: starts the machines in the order of their dependencies, retries set-up machines
//! that fail, and waits until the system is up.

use super::readiness::{Readiness, may_be_temporary};
use super::templates;
use crate::run::conductor::Conductor;
use crate::run::judge::Checked;
use crate::run::judge::evidence::{command_failure, failure, with_stacks};
use crate::run::properties::SETUP_FAILED;
use crate::run::supervisor::{Member, Supervisor};
use crate::spec::machine::Role;
use crate::spec::start::FirstStart;
use crate::spec::system::{Ready, SystemSpec};
use crate::spec::wiring::{Condition, Dependency};
use gamekeeper_io::time::NS_PER_MS;
use std::collections::{BTreeMap, VecDeque};

/// The delay before a set-up machine's command is retried, because the servers may still be starting.
const SETUP_RETRY_NS: u64 = 1_000 * NS_PER_MS;
/// How often the servers of a Compose file are examined. A restart takes longer, so none is missed.
const POLL_NS: u64 = 50 * NS_PER_MS;
/// How long a service runs before those that depend on its start. Docker needs about this long to
/// start a container, and many files rely on a fast server being up by then.
const HEAD_START_NS: u64 = 500 * NS_PER_MS;

/// A part of the first start. Each begins when the previous one has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Starts the machines with these roles and all on which they depend, and awaits their set-up.
    Start(&'static [Role]),
    AwaitServers,
    AwaitSetupComplete,
}

fn stages(spec: &SystemSpec) -> VecDeque<Stage> {
    let clients = Stage::Start(&[Role::Client, Role::Operator]);
    let last: &[Stage] = match (spec.first_start, spec.ready) {
        (FirstStart::Declared, None) => &[clients],
        (FirstStart::Declared, Some(Ready::SetupComplete)) => &[clients, Stage::AwaitSetupComplete],
        // The workload may have to configure the servers.
        (FirstStart::Protected, Some(Ready::SetupComplete)) => {
            &[clients, Stage::AwaitSetupComplete, Stage::AwaitServers]
        }
        // The servers may not be up together until the faults have ended.
        (FirstStart::WithFaults, _) => &[clients, Stage::AwaitServers],
        (FirstStart::Declared, Some(Ready::Health)) | (FirstStart::Protected, _) => {
            &[Stage::AwaitServers, clients]
        }
    };
    let first = [Stage::Start(&[Role::Server]), Stage::Start(&[Role::Setup])];
    first.iter().chain(last).copied().collect()
}

/// The state of the first start, which can be interrupted and resumed.
pub(super) struct Startup {
    /// The current stage and the later ones.
    stages: VecDeque<Stage>,
    /// The machines that the stage has yet to start, by index, each with the earliest time for that.
    waiting: BTreeMap<usize, u64>,
    /// When each machine was first started, by index.
    started_ns: BTreeMap<usize, u64>,
    readiness: Readiness,
}

impl Startup {
    pub(super) fn new(conductor: &mut Conductor) -> Startup {
        for server in conductor.supervisor.servers() {
            conductor.faults.keep_down(server.server_id());
        }
        let mut startup = Startup {
            stages: stages(conductor.spec),
            waiting: BTreeMap::new(),
            started_ns: BTreeMap::new(),
            readiness: Readiness::default(),
        };
        startup.begin_stage(conductor);
        startup
    }

    /// Runs all that precedes the warm-up, including a `first_` command.
    pub(super) async fn become_ready(&mut self, conductor: &mut Conductor<'_>) -> Checked {
        if conductor.spec.first_start == FirstStart::WithFaults {
            return Ok(());
        }
        self.finish(conductor).await?;
        if conductor.spec.first_start == FirstStart::Protected {
            // Few entry points sync what they create, and Linux would write it back within a minute.
            for &index in self.started_ns.keys() {
                let disk = conductor.supervisor[index].machine.disk();
                disk.sync_all(conductor.now_ns());
            }
            let first = conductor.supervisor.server(conductor.faults.targets()[0]);
            first
                .machine
                .log(format_args!("the stack is up, and all disks are synced"));
        }
        templates::begin(conductor).await
    }

    /// Continues the first start, without a time limit, until it has ended or until `end_ns`.
    pub(super) async fn run_until(
        &mut self,
        conductor: &mut Conductor<'_>,
        end_ns: u64,
    ) -> Checked {
        loop {
            self.advance(conductor)?;
            if self.stages.is_empty() || conductor.now_ns() >= end_ns {
                return Ok(());
            }
            self.await_news(conductor, end_ns).await?;
        }
    }

    /// Runs the rest of the first start. No fault may be in effect.
    pub(super) async fn finish(&mut self, conductor: &mut Conductor<'_>) -> Checked {
        let since_ns = conductor.now_ns();
        loop {
            self.advance(conductor)?;
            if self.stages.is_empty() {
                return Ok(());
            }
            let mut end_ns = self.deadline_ns(conductor.spec, since_ns);
            if conductor.now_ns() >= end_ns {
                self.check_overdue(conductor)?;
                // Each remaining server either exits, or counts as up after a bounded time.
                end_ns = conductor.now_ns() + POLL_NS;
            }
            self.await_news(conductor, end_ns).await?;
        }
    }

    /// Returns when the time is up. In a Compose file, each service has a limit from its own start.
    /// The latest applies to all, because a service may be waiting for any other.
    fn deadline_ns(&self, spec: &SystemSpec, since_ns: u64) -> u64 {
        let setup_ns = spec.phases.setup_ms * NS_PER_MS;
        if spec.first_start == FirstStart::Declared {
            return setup_ns;
        }
        self.started_ns
            .iter()
            .map(|(&index, &started_ns)| {
                started_ns.max(since_ns) + spec.machines[index].start.allowance.total_ms * NS_PER_MS
            })
            .fold(since_ns, u64::max)
            + setup_ns
    }

    /// Does all that is due, and passes the stages that are complete.
    fn advance(&mut self, conductor: &mut Conductor) -> Checked {
        while let Some(&stage) = self.stages.front() {
            self.end_setup_attempts(&conductor.supervisor);
            self.advance_probes(conductor)?;
            for index in self.unblocked(conductor) {
                self.start(conductor, index);
            }
            self.readiness.observe(conductor);
            if !self.is_unobstructed(conductor) {
                break;
            }
            if stage == Stage::AwaitServers && conductor.spec.first_start != FirstStart::Declared {
                let Some(notes) = self.infer_readiness(conductor) else {
                    break;
                };
                notes.into_iter().for_each(|it| conductor.judge.note(it));
            }
            conductor.abandon_probes();
            self.stages.pop_front();
            self.begin_stage(conductor);
        }
        Ok(())
    }

    fn begin_stage(&mut self, conductor: &mut Conductor) {
        let roles = match self.stages.front() {
            Some(Stage::Start(roles)) => *roles,
            Some(Stage::AwaitServers | Stage::AwaitSetupComplete) => return,
            None => return conductor.supervisor.end_first_start(),
        };
        let selected = conductor
            .members()
            .iter()
            .filter(|it| roles.contains(&it.spec.role));
        let mut left = Vec::from_iter(selected.map(|it| it.index));
        while let Some(index) = left.pop() {
            if !self.started_ns.contains_key(&index) && self.waiting.insert(index, 0).is_none() {
                left.extend(requirements(conductor.spec, index).map(|it| it.index));
            }
        }
    }

    fn start(&mut self, conductor: &mut Conductor, index: usize) {
        self.waiting.remove(&index);
        self.started_ns.entry(index).or_insert(conductor.now_ns());
        let member = &conductor.supervisor[index];
        if member.is_server() {
            conductor.faults.start_server(member.server_id());
        } else {
            conductor.supervisor.start_machine(index);
        }
    }

    /// Runs until [`Self::advance`] may have something to do, or until `end_ns`.
    async fn await_news(&self, conductor: &mut Conductor<'_>, end_ns: u64) -> Checked {
        let now_ns = conductor.now_ns();
        let retries = self.waiting.values().copied().filter(|it| *it > now_ns);
        let probed = self.probed(conductor);
        let probes = probed
            .iter()
            .filter_map(|it| conductor.probes[*it].next_ns());
        let poll = (conductor.spec.first_start != FirstStart::Declared).then_some(now_ns + POLL_NS);
        let next_ns = retries.chain(probes).chain(poll).fold(end_ns, u64::min);
        let was_unobstructed = self.is_unobstructed(conductor);
        let has_news = |it: &Conductor| {
            it.members().iter().any(has_ended_attempt)
                || probed.iter().any(|index| it.probes[*index].has_result())
                || !self.unblocked(it).is_empty()
                || self.is_unobstructed(it) != was_unobstructed
        };
        conductor.run_until(next_ns, has_news).await
    }

    /// True if the stage waits for nothing that the user has declared.
    fn is_unobstructed(&self, conductor: &Conductor) -> bool {
        self.waiting.is_empty()
            && self.obstacles(conductor).is_empty()
            && !self.lacks_setup_complete(conductor)
    }

    fn lacks_setup_complete(&self, conductor: &Conductor) -> bool {
        self.stages[0] == Stage::AwaitSetupComplete && !conductor.is_setup_complete()
    }

    /// Returns a note for each server without a health check, if all of them count as up.
    fn infer_readiness(&self, conductor: &Conductor) -> Option<Vec<String>> {
        let describe = |server: &Member| {
            let why = self
                .readiness
                .infer(server, conductor.spec.phases.setup_ms)?;
            Some(format!("{} counted as up {why}", server.machine.label()))
        };
        let servers = conductor.supervisor.servers();
        servers
            .filter(|it| it.spec.health_command().is_none())
            .map(describe)
            .collect()
    }

    /// Returns the requirements of the waiting machines and of the stage that do not hold.
    fn obstacles(&self, conductor: &Conductor) -> Vec<Requirement> {
        let of_stage = self.started_ns.keys().filter_map(|&index| {
            let member = &conductor.supervisor[index];
            let condition = match self.stages[0] {
                Stage::Start(_) if has_setup(member) => Condition::Completed,
                Stage::AwaitServers
                    if member.is_server() && member.spec.health_command().is_some() =>
                {
                    Condition::Healthy
                }
                _ => return None,
            };
            Some(Requirement { index, condition })
        });
        self.waiting
            .keys()
            .flat_map(|index| requirements(conductor.spec, *index))
            .chain(of_stage)
            .filter(|it| !it.holds(conductor))
            .collect()
    }

    fn unblocked(&self, conductor: &Conductor) -> Vec<usize> {
        let is_free =
            |index: &usize| requirements(conductor.spec, *index).all(|it| it.holds(conductor));
        self.waiting
            .iter()
            .filter(|(_, at_ns)| **at_ns <= conductor.now_ns())
            .map(|(index, _)| *index)
            .filter(is_free)
            .collect()
    }

    /// Stops the set-up machines whose commands have ended, and queues those that have failed.
    fn end_setup_attempts(&mut self, supervisor: &Supervisor) {
        for member in supervisor
            .members()
            .iter()
            .filter(|it| has_ended_attempt(it))
        {
            supervisor.stop_machine(member.index);
            if !member.is_set_up() {
                self.waiting
                    .insert(member.index, member.now_ns() + SETUP_RETRY_NS);
            }
        }
    }

    /// Returns the indices of the machines whose health checks are awaited.
    fn probed(&self, conductor: &Conductor) -> Vec<usize> {
        self.obstacles(conductor)
            .into_iter()
            .filter(|it| it.condition == Condition::Healthy)
            .map(|it| it.index)
            .collect()
    }

    fn advance_probes(&self, conductor: &mut Conductor) -> Checked {
        // A server that has stopped must pass its health check again.
        for server in conductor.supervisor.servers() {
            let probe = &mut conductor.probes[server.index];
            if probe.has_passed() && !server.accepts_commands() {
                probe.repeat(server.now_ns());
            }
        }
        for index in self.probed(conductor) {
            let member = &conductor.supervisor[index];
            let probe = &mut conductor.probes[index];
            probe.advance(member)?;
            if probe.has_passed() && may_be_temporary(member, conductor.spec.phases.setup_ms) {
                member.machine.log(format_args!(
                    "is not up yet, because no other machine can connect"
                ));
                probe.repeat(member.now_ns());
            }
        }
        Ok(())
    }

    /// Blames a server in a crash loop, or else the first started machine for which the stage waits.
    fn check_overdue(&self, conductor: &Conductor) -> Checked {
        let members = conductor.members();
        let limit = |member: &Member| {
            let setup = format!("{} ms (`setup_ms`)", conductor.spec.phases.setup_ms);
            match member.spec.start.allowance.total_ms {
                0 => setup,
                ms => format!("{setup} plus {ms} ms (`start_period` and `retries`)"),
            }
        };
        if let Some(server) = conductor.supervisor.servers().find(|it| it.has_ended) {
            let what = format!("the server still exits after {}", limit(server));
            return Err(conductor.judge.cannot_start(server, what.into()));
        }
        if self.lacks_setup_complete(conductor) {
            // The event usually comes from the workload.
            let client = conductor.supervisor.with_role(Role::Client).next();
            let late = client.unwrap_or(&members[0]);
            let what = format!(
                "no process has sent `setup_complete` within {}",
                limit(late)
            );
            return Err(with_stacks(
                failure(late, SETUP_FAILED, what),
                late,
                members,
            ));
        }
        let first = self
            .obstacles(conductor)
            .into_iter()
            .min_by_key(|it| members[it.index].machine.starts() == 0);
        let Some(Requirement { index, condition }) = first else {
            return Ok(());
        };
        let member = &members[index];
        let verdict = if condition == Condition::Healthy {
            conductor.probes[index].unhealthy(member, SETUP_FAILED, &limit(member))
        } else {
            let what = format!("the set-up has not succeeded within {}", limit(member));
            command_failure(member, SETUP_FAILED, what)
        };
        Err(with_stacks(verdict, member, members))
    }
}

/// What must hold for the machine at `index` before another one starts, or a stage ends.
#[derive(Clone, Copy)]
struct Requirement {
    index: usize,
    condition: Condition,
}

impl Requirement {
    fn holds(&self, conductor: &Conductor) -> bool {
        let member = &conductor.supervisor[self.index];
        match self.condition {
            Condition::Started => {
                let is_ahead =
                    member.is_up() && member.now_ns() >= member.started_ns + HEAD_START_NS;
                is_ahead || member.has_ended || member.machine.starts() > 1
            }
            Condition::Healthy => conductor.probes[self.index].has_passed(),
            Condition::Completed if has_setup(member) => member.is_set_up(),
            Condition::Completed => member.has_ended,
        }
    }
}

/// Resolves the dependencies of the machine at `index`.
fn requirements(spec: &SystemSpec, index: usize) -> impl Iterator<Item = Requirement> {
    let resolve = |Dependency { machine, condition }: &Dependency| {
        let index = spec
            .machines
            .iter()
            .map(|it| it.name.as_ref())
            .position(|name| name == Some(machine));
        Requirement {
            index: index.expect("the name was checked"),
            condition: *condition,
        }
    };
    spec.machines[index].wiring.dependencies.iter().map(resolve)
}

/// True for a set-up machine whose command has ended, and which is still up.
fn has_ended_attempt(member: &Member) -> bool {
    member.spec.role == Role::Setup && member.has_ended && member.is_up()
}

fn has_setup(member: &Member) -> bool {
    member.spec.role == Role::Setup || member.spec.setup.is_some()
}
