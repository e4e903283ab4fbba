//! Performs operator actions, one at a time. A step runs on all of its machines concurrently, and
//! waits for those that are down. The machine of a stopped server stays up, so faults still hit it.

use crate::run::faults::{ActionRequest, Faults};
use crate::run::job::Job;
use crate::run::judge::evidence::{command_failure, with_stacks};
use crate::run::judge::{Checked, Judge, unknown};
use crate::run::properties::ACTION_FAILED;
use crate::run::supervisor::{Member, Service, Supervisor, Timer};
use crate::spec::action::{Command, Machines, OperatorAction, Step, Work};
use crate::spec::image::{install_for_user, install_text};
use crate::spec::machine::{Role, expand};
use crate::spec::system::SystemSpec;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::{Kernel, Status};
use gamekeeper_reports::rundir::{Evidence, TraceKind, Verdict};
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::rc::Rc;

const RETRY_NS: u64 = 500 * NS_PER_MS;
/// Ends every action, so that no server stays stopped.
static LAST_STEP: Step = Step {
    on: Machines::All,
    work: Work::Start,
};

/// Performs the actions that the nemesis requests.
pub struct Operator<'a> {
    spec: &'a SystemSpec,
    procedure: Option<Procedure<'a>>,
}

impl<'a> Operator<'a> {
    pub fn new(spec: &'a SystemSpec) -> Operator<'a> {
        Operator {
            spec,
            procedure: None,
        }
    }

    pub fn is_busy(&self) -> bool {
        self.procedure.is_some()
    }

    /// The time of the next retry or timeout.
    pub fn next_ns(&self, now_ns: u64) -> Option<u64> {
        self.procedure
            .as_ref()?
            .pending
            .values()
            .filter_map(|progress| match *progress {
                Progress::Due { at_ns } => Some(at_ns),
                Progress::Begun { deadline_ns, .. } => Some(deadline_ns),
                Progress::Exited(_) => None,
            })
            .filter(|at_ns| *at_ns > now_ns)
            .min()
    }

    /// Advances the action that the nemesis has requested, as far as it can without waiting.
    pub fn advance(
        &mut self,
        supervisor: &mut Supervisor,
        faults: &mut Faults,
        judge: &mut Judge,
    ) -> Checked {
        let Some(mut procedure) = self
            .procedure
            .take()
            .or_else(|| self.begin_action(supervisor, faults))
        else {
            return Ok(());
        };
        loop {
            for (index, progress) in std::mem::take(&mut procedure.pending) {
                let next = match &procedure.steps[0].0.work {
                    Work::Stop => procedure.stop_service(supervisor, index, progress),
                    Work::Start => procedure.start_service(supervisor, index, progress),
                    Work::Run(command) => {
                        procedure.run_command(supervisor, command, index, progress)?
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
                judge.record_action(procedure.action, !procedure.is_abandoned);
                faults.end_action();
                return Ok(());
            }
            let passed = if procedure.is_abandoned { left } else { 1 };
            procedure.steps.drain(..passed);
            procedure.number += passed;
            procedure.begin_step(self.spec, supervisor, faults);
        }
    }

    fn begin_action(&self, supervisor: &Supervisor, faults: &mut Faults) -> Option<Procedure<'a>> {
        let request = faults.action()?.clone();
        let action = self
            .spec
            .action(&request.name)
            .expect("the name was checked");
        // A job keeps the id that it had as a server.
        let steps = action
            .sequence(request.target, self.spec.servers().count() as u16)
            .filter(|(_, target)| supervisor.server(*target).is_server());
        let mut procedure = Procedure {
            action,
            steps: steps.chain([(&LAST_STEP, request.target)]).collect(),
            request,
            number: 1,
            pending: BTreeMap::new(),
            outputs: BTreeMap::new(),
            is_abandoned: false,
        };
        procedure.begin_step(self.spec, supervisor, faults);
        Some(procedure)
    }

    /// Records that the command of a step has ended on the machine at `index`.
    pub fn record_exit(&mut self, index: usize, status: Status) {
        if let Some(procedure) = &mut self.procedure {
            procedure.pending.insert(index, Progress::Exited(status));
        }
    }

    /// Cancels the fault that would interrupt a later step.
    pub fn cancel_interruption(&mut self) {
        if let Some(procedure) = &mut self.procedure {
            procedure.request.interrupt = None;
        }
    }

    /// Fails if an action is still in progress after `finish_ms`. Only file corruption excuses that.
    pub fn check_finished(&self, supervisor: &Supervisor) -> Checked {
        let limit_ms = self.spec.phases.finish_ms;
        match &self.procedure {
            Some(procedure) if !supervisor.servers().any(Member::has_corrupt_files) => {
                let index = procedure.pending.keys().next().expect("a step is pending");
                let cause = format!("{} has not succeeded", procedure.describe_step());
                let what = format!("{cause} within {limit_ms} ms of the last fault (`finish_ms`)");
                let late = &supervisor[*index];
                let verdict =
                    command_failure(late, ACTION_FAILED, Evidence::from(what).with_cause(cause));
                Err(with_stacks(verdict, late, supervisor.members()))
            }
            _ => Ok(()),
        }
    }
}

/// An action in progress.
struct Procedure<'a> {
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
            match &member.spec.container {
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
        member.start(Job::Step, &command)
    }

    fn begin_step(&mut self, spec: &SystemSpec, supervisor: &Supervisor, faults: &mut Faults) {
        let (step, target) = self.steps[0];
        let at_ns = supervisor.server(target).now_ns();
        let interruption = self.request.interrupt.filter(|it| it.step == self.number);
        for member in supervisor.members() {
            let server = match (member.spec.role, step.on) {
                (Role::Operator, Machines::Operator) => target,
                (Role::Server, Machines::All) => member.server_id(),
                (Role::Server, Machines::Target) if member.server_id() == target => target,
                (Role::Server, Machines::Others) if member.server_id() != target => {
                    member.server_id()
                }
                _ => continue,
            };
            self.pending.insert(member.index, Progress::Due { at_ns });
            if let Some(interruption) = interruption
                && spec.fault_targets().contains(&server)
            {
                let fault = interruption.by.sample(server, self.request.random);
                faults.inject(&fault);
            }
        }
    }

    fn begun(&self, member: &Member) -> Progress {
        Progress::Begun {
            start: member.machine.starts(),
            deadline_ns: member.now_ns() + self.action.timeout_ms * NS_PER_MS,
        }
    }

    /// Advances a `stop` step on one machine. Returns `None` once it has ended.
    fn stop_service(
        &self,
        supervisor: &mut Supervisor,
        index: usize,
        progress: Progress,
    ) -> Option<Progress> {
        let member = &supervisor[index];
        let now_ns = member.now_ns();
        match (member.service, progress) {
            (Service::Stopped, _) => return None,
            (Service::Enabled, _) => {
                self.log(member, "stops the server");
                supervisor.stop_service(index);
            }
            (Service::Stopping, Progress::Begun { deadline_ns, .. }) if now_ns >= deadline_ns => {
                self.log(member, "times out, and kills the server");
                supervisor.schedule(index, 0, Timer::Restart);
            }
            (Service::Stopping, _) => return Some(progress),
        }
        Some(self.begun(&supervisor[index]))
    }

    /// Advances a `start` step on one machine. Returns `None` once it has ended.
    fn start_service(
        &self,
        supervisor: &mut Supervisor,
        index: usize,
        progress: Progress,
    ) -> Option<Progress> {
        if supervisor[index].service == Service::Enabled {
            return None;
        }
        if !supervisor.is_available(index) {
            return Some(progress);
        }
        self.log(&supervisor[index], "starts the server");
        supervisor.start_service(index);
        None
    }

    /// Advances a `run` step on one machine. Returns `None` once it has ended.
    fn run_command(
        &mut self,
        supervisor: &Supervisor,
        command: &Command,
        index: usize,
        progress: Progress,
    ) -> Result<Option<Progress>, Verdict> {
        let member = &supervisor[index];
        let now_ns = member.now_ns();
        let failure = match (progress, member.machine.kernel()) {
            (Progress::Due { at_ns }, Some(kernel))
                if now_ns >= at_ns && supervisor.is_available(index) =>
            {
                let launched = self.launch(command, member, &kernel);
                launched.map_err(unknown)?;
                return Ok(Some(self.begun(member)));
            }
            (Progress::Due { .. }, _) => return Ok(Some(progress)),
            (Progress::Begun { start, deadline_ns }, Some(_))
                if start == member.machine.starts() =>
            {
                if now_ns < deadline_ns {
                    return Ok(Some(progress));
                }
                self.log(member, "times out");
                member.kill(Job::Step);
                return Ok(Some(self.begun(member)));
            }
            (Progress::Exited(Status::Code(0)), Some(kernel)) => {
                if let Some(path) = &command.output {
                    let path = self.expand(path, member);
                    let contents = kernel.fs().read_whole(&path).ok_or_else(|| {
                        let step = self.describe_step();
                        command_failure(
                            member,
                            ACTION_FAILED,
                            format!("{step} has not written its `output`, {path}"),
                        )
                    })?;
                    self.outputs.insert(path, contents);
                }
                return Ok(None);
            }
            (Progress::Exited(status), Some(_)) => status.to_string(),
            (Progress::Begun { .. } | Progress::Exited(_), _) => "was interrupted".into(),
        };
        if command.retry {
            self.log(member, &format!("{failure}, and will be retried"));
            return Ok(Some(Progress::Due {
                at_ns: now_ns + RETRY_NS,
            }));
        }
        self.log(member, &format!("{failure}, so the action is abandoned"));
        self.is_abandoned = true;
        Ok(None)
    }
}
