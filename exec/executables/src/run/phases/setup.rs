//! The only phase of a simulation that records a server's set-up for other runs.

use crate::run::conductor::Conductor;
use crate::run::judge::unknown;
use crate::run::recorded_setup::{Entry, RecordedOutput, RecordedSetup};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::inputs::Observed;
use gamekeeper_linux::kernel::{Event, Status};
use gamekeeper_reports::rundir::Verdict;

/// How the simulation of a set-up has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Succeeded,
    /// The command has effects beyond its files and its output, or waits for another machine.
    NotIsolated,
    Failed,
}

/// A set-up that has just been simulated.
pub struct Simulated {
    pub entry: Entry,
    pub has_failed: bool,
}

/// Runs only the set-up of one server, whose wall clock is `lag_ms` behind.
///
/// # Errors
///
/// If it reaches a limit of the simulator. Most limits are not deterministic, so they must not
/// decide how a run continues.
pub async fn record(
    mut conductor: Conductor<'_>,
    index: usize,
    lag_ms: u64,
) -> Result<Simulated, Verdict> {
    let machine = conductor.supervisor[index].machine.clone();
    conductor.engine.shared().inputs.borrow_mut().observed = Some(Observed::default());
    conductor
        .engine
        .shared()
        .world
        .jump_wall(machine.host, -(lag_ms as i64));
    conductor.supervisor.start_machine(index);
    let mut output = Vec::new();
    let ending = run_setup(&mut conductor, index, &mut output).await?;
    let kernel = machine.kernel().filter(|_| ending == Ending::Succeeded);
    let entry = Entry {
        setup: kernel.map(|kernel| RecordedSetup {
            files: kernel.fs().take_snapshot(),
            output,
            ended_ns: conductor.now_ns(),
            last_id: kernel.last_id(),
            digest: conductor.engine.shared().digest(),
            unimplemented: conductor.engine.shared().take_unimplemented(),
        }),
        observed: conductor
            .engine
            .shared()
            .inputs
            .take()
            .observed
            .unwrap_or_default(),
    };
    Ok(Simulated {
        entry,
        has_failed: ending == Ending::Failed,
    })
}

async fn run_setup(
    conductor: &mut Conductor<'_>,
    index: usize,
    output: &mut Vec<RecordedOutput>,
) -> Result<Ending, Verdict> {
    let end_ns = conductor.spec.phases.setup_ms * NS_PER_MS;
    while conductor.now_ns() < end_ns {
        conductor.engine.run(end_ns).await;
        conductor.boot_machines()?;
        if conductor.supervisor[index]
            .machine
            .activity()
            .has_addressed_neighbour
        {
            break;
        }
        conductor.engine.check_budget().map_err(unknown)?;
        let mut ending = None;
        for (_, event) in conductor.engine.take_events() {
            if let Event::Output { lines, .. } | Event::Assertions(lines) = &event {
                output.push(RecordedOutput {
                    at_ns: conductor.now_ns(),
                    is_assertion: matches!(event, Event::Assertions(_)),
                    lines: lines.clone(),
                });
            }
            ending = ending.or(handle_setup_event(conductor, index, event)?);
        }
        if let Some(ending) = ending {
            return Ok(ending);
        }
    }
    Ok(Ending::NotIsolated)
}

fn handle_setup_event(
    conductor: &mut Conductor<'_>,
    index: usize,
    event: Event,
) -> Result<Option<Ending>, Verdict> {
    match event {
        Event::Exited {
            status: Status::Code(0),
            is_main: true,
            is_last,
            ..
        } => {
            let is_isolated = is_last && !conductor.judge.has_excuses();
            Ok(Some(if is_isolated {
                Ending::Succeeded
            } else {
                Ending::NotIsolated
            }))
        }
        Event::Unsupported { .. } | Event::Computing { .. } | Event::OutOfMemory(_) => {
            conductor.handle(index, event).map(|()| None)
        }
        _ => Ok(conductor
            .handle(index, event)
            .is_err()
            .then_some(Ending::Failed)),
    }
}
