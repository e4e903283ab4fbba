//! Performs operator actions, one at a time. A step runs on all of its machines concurrently, and
//! waits for those that are down. The machine of a stopped server stays up, so faults still hit it.

use super::members::{Member, Part, Service};
use super::output::Ending;
use super::{Action, Checked, Conductor};
use crate::run::faults::ActionRequest;
use crate::run::job::{Job, ProcessEvidence};
use crate::run::recorder::Occasion;
use crate::spec::action::{Command, Machines, OperatorAction, Step, Work};
use crate::spec::image::{install_for_user, install_text};
use crate::spec::machine::expand;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::{Kernel, ProcessName, Status};
use gamekeeper_reports::rundir::{Evidence, TraceKind, Verdict};
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::rc::Rc;

pub(super) const ACTION_FAILED: &str = "action failed";
const RETRY_NS: u64 = 500 * NS_PER_MS;
/// Ends every action, so that no server stays stopped.
static LAST_STEP: Step = Step {
    on: Machines::All,
    work: Work::Start,
};

/// An action in progress.
pub(super) struct Procedure<'a> {
    action: &'a OperatorAction,
    request: ActionRequest,
    /// The current step and the later ones, each with its target.
    steps: VecDeque<(&'a Step, u16)>,
    /// The number of the current step, from 1.
    number: usize,
    /// The members on which the current step has not ended, by index.
    pending: BTreeMap<usize, Progress>,
    /// The `output` files of the commands so far, by path.
    outputs: BTreeMap<String, Vec<u8>>,
    is_abandoned: bool,
}

/// The state of a step on one machine.
#[derive(Clone, Copy)]
enum Progress {
    Due {
        at_ns: u64,
    },
    /// `start` is the machine's start count, which reveals a reboot.
    Begun {
        start: u64,
        deadline_ns: u64,
    },
    Exited(Status),
}

impl Procedure<'_> {
    /// The time of the next retry or timeout.
    pub(super) fn next_ns(&self, now_ns: u64) -> Option<u64> {
        let times = self
            .pending
            .values()
            .filter_map(|progress| match *progress {
                Progress::Due { at_ns } => Some(at_ns),
                Progress::Begun { deadline_ns, .. } => Some(deadline_ns),
                Progress::Exited(_) => None,
            });
        times.filter(|at_ns| *at_ns > now_ns).min()
    }

    fn expand(&self, text: &str, member: &Member) -> String {
        let text = expand(text, &member.placeholders);
        expand(&text, &[("target".into(), self.steps[0].1.to_string())])
    }

    fn describe_step(&self) -> String {
        format!("step {} of `{}`", self.number, self.action.name)
    }

    fn log(&self, member: &Member, what: &str) {
        let step = self.describe_step();
        member
            .machine
            .log_as(TraceKind::Fault, format_args!("{step} {what}"));
    }

    fn launch(
        &self,
        command: &Command,
        member: &Member,
        kernel: &Rc<Kernel>,
    ) -> Result<(), String> {
        for (path, contents) in &self.outputs {
            match &member.node.container {
                Some(container) => {
                    install_for_user(kernel.fs(), Path::new(path), contents, container)?
                }
                None => install_text(kernel.fs(), Path::new(path), contents)?,
            }
        }
        let script = self.expand(&command.script, member);
        self.log(
            member,
            &format!(
                "runs `{}`",
                script.trim().lines().next().unwrap_or_default()
            ),
        );
        let command = crate::spec::command::Command::Shell(script);
        Job::Step.start(&kernel, &command, &member.env, &member.node.data[0])
    }
}

/// The message of the `sometimes` assertion that every action has.
pub(super) fn completion(action: &OperatorAction) -> String {
    format!("the action `{}` completes", action.name)
}

impl<'a> Conductor<'a> {
    /// Advances the action that the nemesis has requested, as far as it can without waiting.
    pub(super) fn operate(&mut self) -> Checked {
        let Some(mut procedure) = self.procedure.take().or_else(|| self.begin_action()) else {
            return Ok(());
        };
        loop {
            for (index, progress) in std::mem::take(&mut procedure.pending) {
                let next = match &procedure.steps[0].0.work {
                    Work::Stop => self.stop_service(&procedure, index, progress),
                    Work::Start => self.start_service(&procedure, index, progress),
                    Work::Run(command) => {
                        self.run_command(&mut procedure, command, index, progress)?
                    }
                };
                procedure.pending.extend(next.map(|next| (index, next)));
            }
            if !procedure.pending.is_empty() {
                self.procedure = Some(procedure);
                return Ok(());
            }
            let left = procedure.steps.len() - 1;
            if left == 0 {
                self.assertions
                    .count(completion(procedure.action), !procedure.is_abandoned);
                self.injector.action = None;
                return Ok(());
            }
            let passed = if procedure.is_abandoned { left } else { 1 };
            procedure.steps.drain(..passed);
            procedure.number += passed;
            self.begin_step(&mut procedure);
        }
    }

    fn begin_action(&mut self) -> Option<Procedure<'a>> {
        let request = self.injector.action.clone()?;
        let action = self
            .config
            .action(&request.name)
            .expect("the name was checked");
        let steps = action.sequence(request.target, self.scenario.cluster.voters);
        let mut procedure = Procedure {
            action,
            steps: steps.chain([(&LAST_STEP, request.target)]).collect(),
            request,
            number: 1,
            pending: BTreeMap::new(),
            outputs: BTreeMap::new(),
            is_abandoned: false,
        };
        self.begin_step(&mut procedure);
        Some(procedure)
    }

    fn begin_step(&mut self, procedure: &mut Procedure) {
        let (step, target) = procedure.steps[0];
        let at_ns = self.now_ns();
        let interruption = (procedure.request.interrupt).filter(|it| it.step == procedure.number);
        for (index, member) in self.members.iter().enumerate() {
            let server = match (member.part, step.on) {
                (Part::Operator, Machines::Operator) => target,
                (Part::Server(id), Machines::All) => id,
                (Part::Server(id), Machines::Target) if id == target => id,
                (Part::Server(id), Machines::Others) if id != target => id,
                _ => continue,
            };
            procedure.pending.insert(index, Progress::Due { at_ns });
            if let Some(interruption) = interruption
                && self.config.fault_targets().contains(&server)
            {
                let fault = interruption.by.sample(server, procedure.request.random);
                self.nemesis.inject(at_ns, &fault, &mut self.injector);
            }
        }
    }

    fn begun(&self, procedure: &Procedure, index: usize) -> Progress {
        Progress::Begun {
            start: self.members[index].machine.starts(),
            deadline_ns: self.now_ns() + procedure.action.timeout_ms * NS_PER_MS,
        }
    }

    /// True if the machine is up, and no restart or kill of it is imminent.
    fn is_available(&self, index: usize) -> bool {
        let Member { machine, part, .. } = &self.members[index];
        let mut scheduled = self.actions.iter();
        machine.kernel().is_some()
            && !scheduled.any(|action| {
                *part == Part::Server(action.server) && action.start == machine.starts()
            })
    }

    /// Advances a `stop` step on one machine. Returns `None` once it has ended.
    fn stop_service(
        &mut self,
        procedure: &Procedure,
        index: usize,
        progress: Progress,
    ) -> Option<Progress> {
        let now_ns = self.now_ns();
        let member = &mut self.members[index];
        match (member.service, progress) {
            (Service::Stopped, _) => return None,
            (Service::Enabled, _) => {
                procedure.log(member, "stops the server");
                member.service = Service::Stopping;
                member.machine.kernel().inspect(|kernel| kernel.terminate());
            }
            (Service::Stopping, Progress::Begun { deadline_ns, .. }) if now_ns >= deadline_ns => {
                procedure.log(member, "times out, and kills the server");
                self.schedule(index as u16 + 1, 0, Action::Restart);
            }
            (Service::Stopping, _) => return Some(progress),
        }
        Some(self.begun(procedure, index))
    }

    /// Advances a `start` step on one machine. Returns `None` once it has ended.
    fn start_service(
        &mut self,
        procedure: &Procedure,
        index: usize,
        progress: Progress,
    ) -> Option<Progress> {
        if self.members[index].service == Service::Enabled {
            return None;
        }
        if !self.is_available(index) {
            return Some(progress);
        }
        let member = &mut self.members[index];
        procedure.log(member, "starts the server");
        member.service = Service::Enabled;
        // This bypasses the nemesis, so that an armed crash point applies to the new process.
        self.shared.world.exit(member.machine.host);
        member.machine.stop();
        self.injector.export_state(&member.machine, Occasion::Exit);
        self.shared.world.start(member.machine.host);
        None
    }

    /// Advances a `run` step on one machine. Returns `None` once it has ended.
    fn run_command(
        &self,
        procedure: &mut Procedure,
        command: &Command,
        index: usize,
        progress: Progress,
    ) -> Result<Option<Progress>, Verdict> {
        let member = &self.members[index];
        let now_ns = self.now_ns();
        let failure = match (progress, member.machine.kernel()) {
            (Progress::Due { at_ns }, Some(kernel))
                if now_ns >= at_ns && self.is_available(index) =>
            {
                let launched = procedure.launch(command, member, &kernel);
                launched.map_err(|why| Verdict::Unknown { why })?;
                return Ok(Some(self.begun(procedure, index)));
            }
            (Progress::Due { .. }, _) => return Ok(Some(progress)),
            (Progress::Begun { start, deadline_ns }, Some(kernel))
                if start == member.machine.starts() =>
            {
                if now_ns < deadline_ns {
                    return Ok(Some(progress));
                }
                procedure.log(member, "times out");
                kernel.kill(Job::Step.into());
                return Ok(Some(self.begun(procedure, index)));
            }
            (Progress::Exited(Status::Code(0)), Some(kernel)) => {
                if let Some(path) = &command.output {
                    let path = procedure.expand(path, member);
                    let contents = kernel.fs().read_whole(&path).ok_or_else(|| {
                        let step = procedure.describe_step();
                        self.command_failure(
                            member,
                            ACTION_FAILED,
                            format!("{step} has not written its `output`, {path}"),
                        )
                    })?;
                    procedure.outputs.insert(path, contents);
                }
                return Ok(None);
            }
            (Progress::Exited(status), Some(_)) => status.to_string(),
            (Progress::Begun { .. } | Progress::Exited(_), _) => "was interrupted".into(),
        };
        if command.retry {
            procedure.log(member, &format!("{failure}, and will be retried"));
            return Ok(Some(Progress::Due {
                at_ns: now_ns + RETRY_NS,
            }));
        }
        procedure.log(member, &format!("{failure}, so the action is abandoned"));
        procedure.is_abandoned = true;
        Ok(None)
    }

    /// Handles the exit of a process of a step. A tool may fail, but like a server it must not crash.
    pub(super) fn handle_step_exit(
        &mut self,
        index: usize,
        process: &ProcessName,
        status: Status,
        is_main: bool,
    ) -> Checked {
        let member = &self.members[index];
        match (member.output.ending(status, false), member.excuse()) {
            (Ending::Defect, _) | (Ending::Panic, None) => {
                return Err(self.command_failure(member, ACTION_FAILED, process.did(status)));
            }
            (Ending::Panic, Some(excuse)) => {
                self.excuse(index, format!("{} {excuse}", process.did(status)))
            }
            (Ending::Exit, _) => {}
        }
        if is_main && let Some(procedure) = &mut self.procedure {
            procedure.pending.insert(index, Progress::Exited(status));
        }
        Ok(())
    }

    /// Runs until the action in progress has ended. Only bit rot may prevent that.
    pub(super) async fn finish_action(&mut self) -> Checked {
        let Some(procedure) = &mut self.procedure else {
            return Ok(());
        };
        procedure.request.interrupt = None;
        let limit_ms = self.config.phases.finish_ms;
        self.run_until(self.now_ns() + limit_ms * NS_PER_MS, |it| {
            it.procedure.is_none()
        })
        .await?;
        match &self.procedure {
            Some(procedure) if !self.servers().any(Member::has_bit_rot) => {
                let index = procedure.pending.keys().next().expect("a step is pending");
                let cause = format!("{} has not succeeded", procedure.describe_step());
                let what = format!("{cause} within {limit_ms} ms of the last fault (`finish_ms`)");
                let late = &self.members[*index];
                let verdict = self.command_failure(
                    late,
                    ACTION_FAILED,
                    Evidence::from(what).with_cause(cause),
                );
                Err(self.with_stacks(verdict, late))
            }
            _ => Ok(()),
        }
    }
}
