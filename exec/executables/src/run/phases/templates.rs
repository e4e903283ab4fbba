//! Runs the commands of a [test template](crate::spec::templates) within the phases of a run.
//!
//! `first_` ends the set-up. The drivers and `anytime_` run from the warm-up to the end of the
//! recovery phase. `eventually_` or `finally_` precedes the final check.

use crate::run::conductor::Conductor;
use crate::run::judge::{Checked, Judge};
use crate::run::properties::{SETUP_FAILED, TIMEOUT};
use crate::run::supervisor::Member;
use crate::run::test_commands::TestCommands;
use crate::spec::machine::Role;
use crate::spec::templates::{Kind, TestCommand};

/// Chooses the commands of the run, runs the `first_` command, and lets the others begin.
pub(super) async fn begin(conductor: &mut Conductor<'_>) -> Checked {
    if !conductor.spec.has_templates {
        return Ok(());
    }
    let limit_ms = conductor.spec.phases.setup_ms;
    let is_starting = |member: &Member| match member.spec.role {
        Role::Server => !member.accepts_commands(),
        role => role == Role::Client && !member.is_up(),
    };
    conductor
        .run_for(limit_ms, |it| !it.members().iter().any(is_starting))
        .await?;
    let members = conductor.supervisor.members();
    let selected = TestCommands::select(conductor.scenario.seed, members, &mut conductor.judge)?;
    if let Some(first) = conductor.test_commands.insert(selected).take_first() {
        run_alone(conductor, first, SETUP_FAILED, limit_ms, "setup_ms").await?;
    }
    let now_ns = conductor.now_ns();
    begun(&mut conductor.test_commands).begin_workload(now_ns);
    Ok(())
}

/// Ends the drivers, and runs the `eventually_` or the `finally_` command.
pub(super) async fn finish(conductor: &mut Conductor<'_>) -> Checked {
    let Some(commands) = &mut conductor.test_commands else {
        return Ok(());
    };
    commands.end_workload(conductor.supervisor.members())?;
    let limit_ms = conductor.spec.phases.finish_ms;
    // A singleton driver usually checks its results at its end, so it always gets the time.
    let kills_drivers = commands.kills_drivers();
    let is_awaited = |kind: Kind| kind == Kind::Singleton || kind.is_driver() && !kills_drivers;
    wait(conductor, limit_ms, is_awaited).await?;

    let commands = begun(&mut conductor.test_commands);
    let mut unfinished = commands.kill(conductor.supervisor.members(), Kind::is_driver);
    let limit = format!("{limit_ms} ms (`finish_ms`)");
    let last = commands.take_last(&unfinished, &limit, &mut conductor.judge)?;
    unfinished.retain(|it| is_awaited(it.kind));
    note_unfinished(&mut conductor.judge, &unfinished);
    if let Some(last) = last {
        run_alone(conductor, last, TIMEOUT, limit_ms, "finish_ms").await?;
    }

    wait(conductor, limit_ms, |_| true).await?;
    let commands = begun(&mut conductor.test_commands);
    let unfinished = commands.kill(conductor.supervisor.members(), |_| true);
    note_unfinished(&mut conductor.judge, &unfinished);
    Ok(())
}

fn begun(commands: &mut Option<TestCommands>) -> &mut TestCommands {
    commands.as_mut().expect("the run has test commands")
}

/// Runs a command to its end. Fails with `property` after `limit_ms`, the value of `limit_key`.
async fn run_alone(
    conductor: &mut Conductor<'_>,
    command: TestCommand,
    property: &str,
    limit_ms: u64,
    limit_key: &str,
) -> Checked {
    begun(&mut conductor.test_commands).launch(command.clone(), conductor.supervisor.members())?;
    wait(conductor, limit_ms, |kind| kind == command.kind).await?;
    let limit = format!("{limit_ms} ms (`{limit_key}`)");
    let members = conductor.supervisor.members();
    begun(&mut conductor.test_commands).check_ended(&command, members, property, &limit)
}

/// Runs until no command of the selected kinds does, or for `limit_ms`.
async fn wait(
    conductor: &mut Conductor<'_>,
    limit_ms: u64,
    selects: impl Fn(Kind) -> bool,
) -> Checked {
    let have_ended = |it: &Conductor| it.test_commands.iter().all(|it| it.count(&selects) == 0);
    conductor.run_for(limit_ms, have_ended).await
}

fn note_unfinished(judge: &mut Judge, commands: &[TestCommand]) {
    for TestCommand { name, .. } in commands {
        judge.note(format!(
            "`{name}` was killed after `finish_ms`, so its last checks did not run"
        ));
    }
}
