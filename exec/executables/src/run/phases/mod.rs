//! The phases of a run: the start, the faults, the recovery and the final check. Each tells the
//! conductor what to wait for, and fails the run if that takes too long.

mod failover;
mod faults;
mod health;
mod liveness;
mod readiness;
mod recovery;
pub mod setup;
mod sides;
mod startup;
mod templates;
mod test;
mod visit;

use crate::run::conductor::Conductor;
use crate::run::history::History;
use crate::run::judge::Checked;
use crate::run::judge::evidence::{failure, with_stacks};
use crate::run::properties::{OUT_OF_MEMORY, TIMEOUT};
use crate::run::recorder::Occasion;
use crate::run::replay_options::{Recording, ReplayOptions};
use crate::run::scenario::faults_end_ms;
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use faults::FaultPhase;
use gamekeeper_io::simulated::mix;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::inputs::Inputs;
use gamekeeper_reports::rundir::{Evidence, Verdict};
use gamekeeper_runner::Run;
use liveness::{Liveness, may_be_unavailable};
use recovery::Recovery;
use startup::Startup;

pub struct Finished {
    /// The result of the run. Its verdict does not include the check of the history yet.
    pub run: Run,
    pub history: History,
    pub inputs: Inputs,
}

/// Runs until the end or the first new failure.
pub async fn run(mut conductor: Conductor<'_>, options: &ReplayOptions) -> Finished {
    let checked = match conductor.scenario.settings.schedule {
        Some(schedule) => test::run(&mut conductor, schedule).await,
        None => run_system(&mut conductor, options.recording.as_ref()).await,
    };
    conductor.engine.export_if_due(u64::MAX);
    if let Some(visit) = &options.visit {
        visit::perform(&mut conductor, visit).await;
    }
    if let Some(recorder) = &options.recorder {
        for server in conductor.supervisor.servers() {
            recorder.save(&server.machine, Occasion::End);
        }
    }
    conclude(conductor, checked)
}

async fn run_system(conductor: &mut Conductor<'_>, recording: Option<&Recording>) -> Checked {
    let mut startup = Startup::new(conductor);
    let ready = startup.become_ready(conductor).await;
    let setup_ns = conductor.now_ns();
    conductor.judge.record_setup_end(setup_ns);
    ready?;
    FaultPhase::new(conductor, &mut startup, recording)
        .run()
        .await?;
    startup.finish(conductor).await?;
    finish_action(conductor).await?;
    let mut liveness = Liveness::new(conductor, conductor.now_ns());
    recover_and_check(conductor, &mut liveness, setup_ns).await?;
    liveness.conclude(conductor);
    Ok(())
}

/// Runs all that follows the faults.
async fn recover_and_check(
    conductor: &mut Conductor<'_>,
    liveness: &mut Liveness,
    setup_ns: u64,
) -> Checked {
    // Corruption can keep an action from ending or a majority from starting. No check could pass then.
    if conductor.operator.is_busy() {
        return Ok(());
    }
    Recovery::begin(conductor).run().await?;
    if has_lost_majority(conductor) {
        return Ok(());
    }
    if conductor.scenario.settings.minority_outage.is_planned() {
        // A client with `wait` may rely on `SIM_FAULTS_END_MS` for its last checks.
        finish_clients(conductor, setup_ns).await?;
        liveness.await_late_kinds(conductor).await?;
        liveness.conclude(conductor);
        failover::run(conductor).await?;
        *liveness = Liveness::new(conductor, conductor.now_ns());
        Recovery::begin(conductor).run().await?;
        if has_lost_majority(conductor) {
            return Ok(());
        }
    }
    templates::finish(conductor).await?;
    finish_clients(conductor, setup_ns).await?;
    liveness.await_late_kinds(conductor).await?;
    for client in conductor.supervisor.with_role(Role::Client) {
        conductor.supervisor.stop_machine(client.index);
    }
    for check in conductor.supervisor.with_role(Role::Check) {
        check.machine.log(format_args!("starts the final check"));
        conductor.supervisor.start_machine(check.index);
    }
    wait_for(conductor, |member| member.spec.role == Role::Check).await?;
    liveness.await_late_kinds(conductor).await
}

fn has_lost_majority(conductor: &Conductor) -> bool {
    may_be_unavailable(conductor) && conductor.supervisor.servers().any(|it| it.has_ended)
}

/// Runs until the operator action in progress has ended.
async fn finish_action(conductor: &mut Conductor<'_>) -> Checked {
    conductor.operator.cancel_interruption();
    let limit_ms = conductor.spec.phases.finish_ms;
    conductor
        .run_for(limit_ms, |it| !it.operator.is_busy())
        .await?;
    conductor.operator.check_finished(&conductor.supervisor)
}

/// Waits for the clients that have `wait`.
async fn finish_clients(conductor: &mut Conductor<'_>, setup_ns: u64) -> Checked {
    let phases = conductor.scenario.phases;
    // A site fault ends the fault phase early, but a client may work until its planned end.
    let planned_ns =
        setup_ns + (faults_end_ms(conductor.scenario) + phases.recovery_ms) * NS_PER_MS;
    let is_working = |member: &Member| member.spec.wait && !member.has_ended;
    conductor
        .run_until(planned_ns, |it| !it.members().iter().any(is_working))
        .await?;
    wait_for(conductor, |member| member.spec.wait).await
}

/// Runs until the commands of the selected machines have ended.
async fn wait_for(conductor: &mut Conductor<'_>, selects: fn(&Member) -> bool) -> Checked {
    let is_late = |member: &Member| selects(member) && !member.has_ended;
    let limit_ms = conductor.spec.phases.finish_ms;
    conductor
        .run_for(limit_ms, |it| !it.members().iter().any(is_late))
        .await?;
    let late = conductor.members().iter().filter(|member| is_late(member));
    let verdicts = Vec::from_iter(late.map(|member| {
        let hint = if member.spec.wait {
            ", although it has `wait`"
        } else {
            ""
        };
        let verdict = failure(
            member,
            TIMEOUT,
            Evidence::from(format!(
                "has not exited within {limit_ms} ms (`finish_ms`){hint}"
            ))
            .with_cause(if member.spec.role == Role::Check {
                "the final check has not exited"
            } else {
                "a client has not exited"
            }),
        );
        with_stacks(verdict, member, conductor.members())
    }));
    conductor.judge.known.tolerate_all(verdicts)
}

fn conclude(conductor: Conductor, checked: Checked) -> Finished {
    let scenario = conductor.scenario;
    let supervisor = &conductor.supervisor;
    let shared = conductor.engine.shared();
    let mut run = Run::new(scenario.seed);
    conductor.roles.add_to(&mut run);
    let outcome = &mut run.outcome;
    conductor.faults.add_to(outcome);
    test::describe_schedule(&supervisor[0].machine, outcome);
    let history =
        conductor
            .judge
            .conclude(checked, supervisor.members(), &conductor.faults, outcome);
    // A run that exceeds the memory or CPU limit does not always end at the same system call,
    // because both are sampled in real time. To keep the fingerprint of such a run
    // reproducible, it is computed from the seed alone.
    let hash = match &outcome.verdict {
        Verdict::Invalid { property, .. } if property == OUT_OF_MEMORY => scenario.seed,
        _ if conductor.engine.has_exceeded_cpu_time() => scenario.seed,
        _ => shared.world.fingerprint() ^ shared.digest(),
    };
    outcome.fingerprint = format!("{:016x}", mix(hash));
    outcome.events = shared.calls();
    outcome.virtual_ns = shared.world.now_ns();
    outcome.faults_ns = scenario.faults_ns(outcome.virtual_ns - outcome.setup_ns);
    outcome.recoveries = supervisor
        .servers()
        .map(|it| it.machine.starts().saturating_sub(1))
        .sum();
    outcome.unimplemented = shared.take_unimplemented().describe();
    run.trace = shared.world.log();
    // A debugger still reads files when the machines stop.
    let inputs = shared.inputs.borrow().clone();
    Finished {
        run,
        history,
        inputs,
    }
}
