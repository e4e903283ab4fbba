//! Ends a replay early, and runs the user's command on one of its machines.

use super::Conductor;
use super::members::Part;
use crate::run::job::{Job, ProcessEvidence};
use crate::run::observation::{Visit, Visited};
use crate::spec::command::Command;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::{Event, Status};
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::seconds;

impl Conductor<'_> {
    /// A timer would change the schedule. Instead, the run ends before the first event that follows
    /// the requested time.
    pub(super) fn is_visit_due(&self) -> bool {
        let at_ns = self.visit.as_ref().and_then(|it| it.at_ns);
        at_ns.is_some_and(|at_ns| at_ns < self.now_ns())
    }

    pub(super) async fn perform_visit(&mut self) {
        if let Some(visit) = self.visit.take() {
            let mut output = String::new();
            let exit_code = self.run_visit(&visit, &mut output).await;
            if let Err(why) = self.shared.inputs.borrow().check_available() {
                print_error(&format!("warning: {why}"));
            }
            let sent = visit.result.send(Visited { output, exit_code });
            sent.expect("the observer outlives the run");
        }
    }

    fn start_visit(&mut self, visit: &Visit) -> Result<(), String> {
        if visit.at_ns > Some(self.now_ns()) {
            return Err(format!(
                "the run ends at {}; choose an earlier --at, or omit it",
                seconds(self.now_ns())
            ));
        }
        self.injector.heal();
        self.budget = Default::default();
        self.shared.reset_calls();
        self.shared.take_events();
        for member in &self.members {
            self.injector.disarm(&member.machine);
            if let Some(kernel) = member.machine.kernel() {
                kernel.set_paused(false);
                if !(visit.is_live && matches!(member.part, Part::Server(_))) {
                    kernel.freeze();
                }
            }
        }
        let member = self.members.iter().find(|it| it.machine.name == visit.host);
        let member = member.expect("the name was checked");
        let kernel = member.machine.kernel().ok_or_else(|| {
            let name = member.machine.label();
            format!("{name} is down at that time; choose another --at, or use `export --at`")
        })?;
        // An image may have no shell.
        let command = match member.node.container {
            Some(_) => visit.command.clone(),
            None => Command::Shell(visit.command.to_script()),
        };
        Job::Visit.start(&kernel, &command, &member.env, &member.node.data[0])
    }

    async fn run_visit(&mut self, visit: &Visit, output: &mut String) -> Result<u8, String> {
        self.start_visit(visit)?;
        let limit_ms = self.config.phases.finish_ms;
        let end_ns = self.now_ns() + limit_ms * NS_PER_MS;
        while self.now_ns() < end_ns {
            self.run_machines(end_ns).await;
            // A machine that was about to start stays down.
            gamekeeper_world::lock(&self.booted).runtimes.clear();
            for (_, event) in self.shared.take_events() {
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
            if let Some(overrun) = self.budget.overrun {
                return Err(overrun.describe(self.config, &self.shared));
            }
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
}
