//! The first phase: starts the machines in the order of their dependencies, retries set-up machines
//! that fail, and waits until the system is ready.

use super::{health, templates};
use crate::run::conductor::Conductor;
use crate::run::health::Probe;
use crate::run::judge::Checked;
use crate::run::judge::evidence::{command_failure, failure, with_stacks};
use crate::run::properties::SETUP_FAILED;
use crate::run::supervisor::{Member, Supervisor};
use crate::spec::machine::Role;
use crate::spec::system::{Ready, SystemSpec};
use crate::spec::wiring::{Condition, Dependency};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::Verdict;
use std::collections::{BTreeMap, BTreeSet};

/// The delay before a set-up machine's command is retried, because the servers may still be starting.
const SETUP_RETRY_NS: u64 = 1_000 * NS_PER_MS;

/// Runs the set-up, starts the clients, waits for what `ready` names, and runs a `first_` command.
pub(super) async fn become_ready(conductor: &mut Conductor<'_>) -> Checked {
    let limit_ms = conductor.spec.phases.setup_ms;
    let end_ns = limit_ms * NS_PER_MS;
    let limit = format!("{limit_ms} ms (`setup_ms`)");
    set_up(conductor).await?;
    if conductor.spec.ready == Some(Ready::Health) {
        health::wait(conductor, end_ns, SETUP_FAILED, &limit).await?;
    }
    Startup::new(conductor, &[Role::Client, Role::Operator])
        .run(conductor)
        .await?;
    if conductor.spec.ready == Some(Ready::SetupComplete) {
        await_setup_complete(conductor, end_ns, &limit).await?;
    }
    templates::begin(conductor).await
}

/// Starts the servers, and runs until their set-up commands and then those of the set-up
/// machines have succeeded.
async fn set_up(conductor: &mut Conductor<'_>) -> Checked {
    let limit_ms = conductor.spec.phases.setup_ms;
    Startup::new(conductor, &[Role::Server])
        .run(conductor)
        .await?;
    let is_pending = |server: &Member| server.pending_setup().is_some();
    conductor
        .run_until(limit_ms * NS_PER_MS, |it| {
            !it.supervisor.servers().any(is_pending)
        })
        .await?;
    if let Some(server) = conductor
        .supervisor
        .servers()
        .find(|server| is_pending(server))
    {
        let late = format!("the set-up has not succeeded within {limit_ms} ms (`setup_ms`)");
        return Err(with_stacks(
            command_failure(server, SETUP_FAILED, late),
            server,
            conductor.members(),
        ));
    }
    Startup::new(conductor, &[Role::Setup]).run(conductor).await
}

async fn await_setup_complete(conductor: &mut Conductor<'_>, end_ns: u64, limit: &str) -> Checked {
    conductor
        .run_until(end_ns, |it| it.is_setup_complete())
        .await?;
    if conductor.is_setup_complete() {
        return Ok(());
    }
    // The event usually comes from the workload.
    let client = conductor
        .members()
        .iter()
        .find(|it| it.spec.role == Role::Client);
    let late = client.unwrap_or(&conductor.supervisor[0]);
    let what = format!("no process has sent `setup_complete` within {limit}");
    Err(with_stacks(
        failure(late, SETUP_FAILED, what),
        late,
        conductor.members(),
    ))
}

/// What must hold for the machine at `index` before another one starts.
#[derive(Clone, Copy)]
struct Requirement {
    index: usize,
    condition: Condition,
}

impl Requirement {
    fn holds(&self, conductor: &Conductor) -> bool {
        let member = &conductor.supervisor[self.index];
        match self.condition {
            Condition::Started => member.has_ended || member.is_up(),
            Condition::Healthy => conductor.probes[self.index].has_passed(),
            Condition::Completed if member.spec.role == Role::Setup => member.is_set_up(),
            Condition::Completed => member.has_ended,
        }
    }
}

/// Resolves the dependencies of the machine at `index`.
fn requirements(spec: &SystemSpec, index: usize) -> impl Iterator<Item = Requirement> {
    let resolve = |Dependency { machine, condition }: &Dependency| {
        let mut names = spec.machines.iter().map(|it| it.name.as_ref());
        let index = names.position(|name| name == Some(machine));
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

/// The first start of a group of machines.
struct Startup {
    /// The machines that have yet to start, by index, each with the earliest time for that.
    waiting: BTreeMap<usize, u64>,
    /// The set-up machines that have yet to succeed.
    setups: BTreeSet<usize>,
}

impl Startup {
    /// Selects the machines with these roles and all on which they depend, unless they have started.
    fn new(conductor: &Conductor, roles: &[Role]) -> Startup {
        let members = conductor.members();
        let mut waiting = BTreeMap::new();
        let selected = members.iter().filter(|it| roles.contains(&it.spec.role));
        let mut left = Vec::from_iter(selected.map(|it| it.index));
        while let Some(index) = left.pop() {
            if members[index].machine.starts() == 0 && waiting.insert(index, 0).is_none() {
                left.extend(requirements(conductor.spec, index).map(|it| it.index));
            }
        }
        let mut setups = BTreeSet::from_iter(waiting.keys().copied());
        setups.retain(|index| members[*index].spec.role == Role::Setup);
        Startup { waiting, setups }
    }

    /// Runs until the machines have been started, and those for the set-up have succeeded.
    async fn run(mut self, conductor: &mut Conductor<'_>) -> Checked {
        let end_ns = conductor.spec.phases.setup_ms * NS_PER_MS;
        loop {
            self.end_setup_attempts(&conductor.supervisor);
            let probe_ns = self.probe_dependencies(conductor)?;
            for index in self.unblocked(conductor) {
                self.waiting.remove(&index);
                conductor.supervisor.start_machine(index);
            }
            if self.waiting.is_empty() && self.setups.is_empty() {
                break;
            }
            let now_ns = conductor.now_ns();
            if now_ns >= end_ns {
                return Err(self.late_start(conductor));
            }
            let retries = self
                .waiting
                .values()
                .copied()
                .filter(|at_ns| *at_ns > now_ns);
            let next_ns = retries.chain(probe_ns).fold(end_ns, u64::min);
            let has_news = |it: &Conductor| {
                it.members().iter().any(has_ended_attempt)
                    || it.probes.iter().any(Probe::has_result)
                    || !self.unblocked(it).is_empty()
            };
            conductor.run_until(next_ns, has_news).await?;
        }
        conductor.abandon_probes();
        Ok(())
    }

    /// Returns the requirements of the waiting machines that do not hold.
    fn obstacles(&self, conductor: &Conductor) -> Vec<Requirement> {
        let all = self
            .waiting
            .keys()
            .flat_map(|index| requirements(conductor.spec, *index));
        all.filter(|it| !it.holds(conductor)).collect()
    }

    fn unblocked(&self, conductor: &Conductor) -> Vec<usize> {
        let is_free =
            |index: &usize| requirements(conductor.spec, *index).all(|it| it.holds(conductor));
        let due = self
            .waiting
            .iter()
            .filter(|(_, at_ns)| **at_ns <= conductor.now_ns());
        due.map(|(index, _)| *index).filter(is_free).collect()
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
        self.setups.retain(|index| !supervisor[*index].is_set_up());
    }

    /// Advances the health checks for which machines wait. Returns when the next one is due.
    fn probe_dependencies(&self, conductor: &mut Conductor) -> Result<Option<u64>, Verdict> {
        let mut due = Vec::new();
        for Requirement { index, condition } in self.obstacles(conductor) {
            if condition == Condition::Healthy {
                let probe = &mut conductor.probes[index];
                probe.advance(&conductor.supervisor[index])?;
                due.extend(probe.next_ns());
            }
        }
        Ok(due.into_iter().min())
    }

    /// Blames the first machine that has been started, and for which the run still waits.
    fn late_start(&self, conductor: &Conductor) -> Verdict {
        let limit = format!("{} ms (`setup_ms`)", conductor.spec.phases.setup_ms);
        let mut obstacles = self.obstacles(conductor);
        obstacles.extend(self.setups.iter().map(|&index| Requirement {
            index,
            condition: Condition::Completed,
        }));
        obstacles.sort_by_key(|it| conductor.supervisor[it.index].machine.starts() == 0);
        let Requirement { index, condition } = obstacles[0];
        let member = &conductor.supervisor[index];
        let verdict = if condition == Condition::Healthy {
            conductor.probes[index].unhealthy(member, SETUP_FAILED, &limit)
        } else {
            let what = format!("the set-up has not succeeded within {limit}");
            command_failure(member, SETUP_FAILED, what)
        };
        with_stacks(verdict, member, conductor.members())
    }
}
