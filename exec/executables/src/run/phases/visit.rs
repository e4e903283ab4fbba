//! Ends a replay early, and runs the user's command on one of its machines.

use crate::run::conductor::Conductor;
use crate::run::job::{Job, ProcessEvidence};
use crate::run::replay_options::{Visit, Visited};
use crate::spec::command::Command;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::{Event, Status};
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::seconds;

/// Runs the command of a visit after the end of the run, and sends its result.
pub(super) async fn perform(conductor: &mut Conductor<'_>, visit: &Visit) {
    let mut output = String::new();
    let exit_code = run_visit(conductor, visit, &mut output).await;
    if let Err(why) = conductor.engine.shared().inputs.borrow().check_available() {
        print_error(&format!("warning: {why}"));
    }
    let sent = visit.result.send(Visited { output, exit_code });
    sent.expect("the observer outlives the run");
}

fn start_visit(conductor: &mut Conductor<'_>, visit: &Visit) -> Result<(), String> {
    if visit.at_ns > Some(conductor.now_ns()) {
        return Err(format!(
            "the run ends at {}; choose an earlier --at, or omit it",
            seconds(conductor.now_ns())
        ));
    }
    conductor.faults.heal_devices();
    conductor.engine.begin_visit();
    for member in conductor.members() {
        conductor.faults.disarm(&member.machine);
        if let Some(kernel) = member.machine.kernel() {
            kernel.set_paused(false);
            if !(visit.is_live && member.is_server()) {
                kernel.freeze();
            }
        }
    }
    let member = conductor
        .members()
        .iter()
        .find(|it| it.machine.name == visit.host);
    let member = member.expect("the name was checked");
    if !member.is_up() {
        let name = member.machine.label();
        return Err(format!(
            "{name} is down at that time; choose another --at, or use `export --at`"
        ));
    }
    // An image may have no shell.
    let command = match member.spec.container {
        Some(_) => visit.command.clone(),
        None => Command::Shell(visit.command.to_script()),
    };
    member.start(Job::Visit, &command)
}

async fn run_visit(
    conductor: &mut Conductor<'_>,
    visit: &Visit,
    output: &mut String,
) -> Result<u8, String> {
    start_visit(conductor, visit)?;
    let limit_ms = conductor.spec.phases.finish_ms;
    let end_ns = conductor.now_ns() + limit_ms * NS_PER_MS;
    while conductor.now_ns() < end_ns {
        conductor.engine.run(end_ns).await;
        // A machine that was about to start stays down.
        conductor.engine.take_boots();
        for (_, event) in conductor.engine.take_events() {
            match event {
                Event::Output { job, lines } if job == Job::Visit.into() => {
                    output.extend(lines.into_iter().map(|it| it + "\n"))
                }
                Event::Exited {
                    job,
                    is_main: true,
                    status,
                    ..
                } if job == Job::Visit.into() => {
                    return Ok(match status {
                        Status::Code(code) => code,
                        Status::Signal(signal) => 128 + signal as u8,
                    });
                }
                Event::Unsupported { process, what } => {
                    return Err(process.did(what).to_string());
                }
                _ => {}
            }
        }
        conductor.engine.check_budget()?;
    }
    let remedy = if visit.is_live {
        ""
    } else {
        "; if it queries a server, add --live"
    };
    Err(format!(
        "the command has not exited within {limit_ms} ms (`finish_ms`){remedy}"
    ))
}
