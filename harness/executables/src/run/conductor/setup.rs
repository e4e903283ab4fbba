//! Records a server's set-up, and replays it in other runs. See [`crate::run::setup`].

use super::Conductor;
use crate::run::setup::{Entry, Prepared, RecordedOutput, RecordedSetup};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::fs::Snapshot;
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

impl Conductor<'_> {
    /// Makes the servers replay these set-ups at their first start.
    pub fn with_setups(mut self, prepared: &Prepared) -> Self {
        for (index, entry) in prepared {
            self.shared.inputs.borrow_mut().record_all(&entry.observed);
            self.members[*index].prepared = Some(entry.clone());
        }
        self
    }

    /// Runs only the set-up of one server, whose wall clock is `lag_ms` behind.
    ///
    /// # Errors
    ///
    /// If it reaches a limit of the simulator. Most limits are not deterministic, so they must not
    /// decide how a run continues.
    pub async fn record_setup(mut self, index: usize, lag_ms: u64) -> Result<Entry, Verdict> {
        let machine = self.members[index].machine.clone();
        self.shared.inputs.borrow_mut().observed = Some(Observed::default());
        self.shared.world.jump_wall(machine.host, -(lag_ms as i64));
        self.shared.world.start(machine.host);
        let mut output = Vec::new();
        let ending = self.run_setup(index, &mut output).await?;
        let kernel = machine.kernel().filter(|_| ending == Ending::Succeeded);
        Ok(Entry {
            setup: kernel.map(|kernel| RecordedSetup {
                files: Snapshot::take(kernel.fs()),
                output,
                ended_ns: self.now_ns(),
                last_id: kernel.last_id(),
                digest: self.shared.digest(),
                unimplemented: self.shared.take_unimplemented(),
            }),
            observed: self.shared.inputs.take().observed.unwrap_or_default(),
            has_failed: ending == Ending::Failed,
        })
    }

    async fn run_setup(
        &mut self,
        index: usize,
        output: &mut Vec<RecordedOutput>,
    ) -> Result<Ending, Verdict> {
        let end_ns = self.config.phases.setup_ms * NS_PER_MS;
        while self.now_ns() < end_ns {
            self.run_machines(end_ns).await;
            self.boot_machines()?;
            if self.members[index]
                .machine
                .activity()
                .has_addressed_neighbour
            {
                break;
            }
            if let Some(overrun) = self.budget.overrun {
                let why = overrun.describe(self.config, &self.shared);
                return Err(Verdict::Unknown { why });
            }
            let mut ending = None;
            for (_, event) in self.shared.take_events() {
                if let Event::Output { lines, .. } | Event::Assertions(lines) = &event {
                    output.push(RecordedOutput {
                        at_ns: self.now_ns(),
                        is_assertion: matches!(event, Event::Assertions(_)),
                        lines: lines.clone(),
                    });
                }
                ending = ending.or(self.handle_setup_event(index, event)?);
            }
            if let Some(ending) = ending {
                return Ok(ending);
            }
        }
        Ok(Ending::NotIsolated)
    }

    fn handle_setup_event(
        &mut self,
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
                let is_isolated = is_last && self.excused.is_empty();
                Ok(Some(if is_isolated {
                    Ending::Succeeded
                } else {
                    Ending::NotIsolated
                }))
            }
            Event::Unsupported { .. } | Event::Computing { .. } | Event::OutOfMemory(_) => {
                self.handle(index, event).map(|()| None)
            }
            _ => Ok(self.handle(index, event).is_err().then_some(Ending::Failed)),
        }
    }
}
