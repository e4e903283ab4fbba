//! The operator: executes the actions of the scenario's plan, one at a time.
//!
//! When an action is due, [`actions`] turns it into steps for the membership of that moment. The
//! operator then performs the steps in order, while the nemesis injects faults. An action that
//! would endanger a quorum is postponed, and skipped after a while. When the faults end, only the
//! current action is finished.

mod actions;
mod client;
mod copy;
mod recovery;
mod stranger;
mod transfer;

use super::hosts::WorldBuilder;
use crate::model::cluster::ClusterModel;
use crate::model::observation::Fact;
use crate::model::servers::ServerModel;
use crate::scenario::{Action, PlannedAction, Stranger, election_ms_max};
use crate::setup::config::name_lag_ms_max;
use crate::setup::deadline::Deadline;
use crate::setup::deployment::{Deployment, Line, Replacement, Roster, ServerFile};
use crate::setup::exemption::{Exemption, ExemptionSet};
use crate::setup::reconfig::Change;
use copy::RestoredCopy;
use gamekeeper_core::base::{FeatureLevel, ServerId};
use gamekeeper_core::members::Roles;
use gamekeeper_core::server::Input;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::TraceKind;
use gamekeeper_runner::nemesis::{FaultInjector, Nemesis};
use gamekeeper_runner::plan::{Fault, KillMode, PlannedFault, Target};
use gamekeeper_workload::Recorder;
use gamekeeper_world::{HostId, lock};
use std::collections::VecDeque;
use std::ops::Deref;
use stranger::ReusedIp;

/// How often the operator checks a condition that it waits for.
const POLL_MS: u64 = 50;
/// How long an action may be postponed.
const POSTPONE_MS_MAX: u64 = 4_000;

/// The handles for stopping and starting servers and injecting faults.
pub struct Controls<'c> {
    pub nemesis: &'c mut Nemesis,
    pub injector: &'c mut dyn FaultInjector,
    /// The plan waits for a stalled server, which the operator must not heal.
    pub is_plan_waiting: bool,
}

#[derive(Clone, Debug)]
enum Step {
    Stop(ServerId),
    Start(ServerId),
    Wipe(ServerId),
    /// Wipes a stopped server in a rollout, without asking whether a quorum remains.
    Replace(Replacement),
    /// Waits until the replaced server has logged the joint configuration of its admission.
    AwaitJoint(ServerId),
    /// Waits without a timeout until the replaced server passes its probe.
    AwaitProbe(Replacement),
    /// Wipes a stopped server if its directory belongs to another ensemble.
    WipeIfInOtherEnsemble(ServerId),
    /// Restarts a server with an empty directory if it has joined another ensemble.
    ResetIfInOtherEnsemble(ServerId),
    /// Replaces a server's `zoo.cfg`.
    Write(ServerId, ServerFile),
    /// Writes the desired members and their current host names to a server's file.
    UpdateFile(ServerId),
    /// Gives a machine a new host name. The old one no longer resolves.
    Rename(ServerId),
    /// Installs the release with this highest feature level, for the machine's next start.
    Install(ServerId, FeatureLevel),
    /// Asks the leader to raise the feature level. Repeats the request until the leader has logged
    /// the new level, or until this many milliseconds have passed.
    RaiseLevel(u64),
    SetMoving(Option<ServerId>),
    ForbidBootstrap(ServerId),
    /// Allows a server to bootstrap if it is empty. Without `server.N` lines an empty server cannot
    /// know its ensemble, which is a documented limitation.
    AllowBootstrapIfEmpty(ServerId),
    Sleep(u64),
    /// Waits until the server serves clients, for at most this many milliseconds.
    AwaitServing(ServerId, u64),
    /// Like `AwaitServing`, for an empty server whose file lists only itself. `witness` is a member
    /// that serves clients and should dial the empty server. The empty server is therefore allowed
    /// to bootstrap only if a fault affects one of the two.
    AwaitClaim {
        server: ServerId,
        witness: ServerId,
    },
    /// Sends `reconfig` requests until the ensemble has the desired membership.
    Reconfig(Change),
    /// Like `Reconfig`, for the current host names.
    PublishAddresses,
    /// Creates a node on a server that runs standalone.
    WriteStandalone(ServerId),
    AwaitClient,
    StopClient,
    AwaitMembership,
    /// Stops the leader, and restarts it after another server has had time to take over.
    Failover,
    /// Injects a fault for this many milliseconds, unless the faults have ended.
    Inject(Fault, u64),
    /// Corrupts the leader's log, and crashes all voters except the listed ones.
    CorruptLeader(Vec<ServerId>),
    /// The next start of this machine runs `gamekeeper recover`.
    SetRecovering(Option<ServerId>),
    /// Waits until the process on this machine has ended.
    AwaitExit(ServerId),
    /// Checks that the recovered ensemble has this node, and commits a write.
    Verify(String),
    StartCopy,
    /// Starts a server of another deployment under a name that a member no longer uses.
    StartAtReusedAddress {
        server: ServerId,
        old_name: String,
        restored: bool,
    },
    AwaitCopy,
    StopCopy,
    /// Removes a stopped server's DNS record, and starts a stranger at its IP address.
    StartStranger(ServerId, Stranger),
    /// Stops the stranger, and gives the address and the record back.
    StopStranger,
    AwaitTransfer(transfer::Transfer),
    /// Limits the capacity that a disk uses to compute its free space. The pair is
    /// `(permille, spare)`, and the limit is `permille` thousandths of the used space plus `spare`
    /// bytes. `None` removes the limit.
    LimitDisk(ServerId, Option<(u64, u64)>),
    /// Waits until no leader rejects writes that grow the data.
    AwaitGrowth,
}

impl Step {
    fn may_end_stall(&self) -> bool {
        matches!(
            self,
            Step::Stop(_)
                | Step::Start(_)
                | Step::Failover
                | Step::Inject(..)
                | Step::CorruptLeader(_)
                | Step::Reconfig(_)
        )
    }
}

pub struct Operator {
    builder: WorldBuilder,
    servers: Vec<HostId>,
    recorder: Recorder,
    plan: VecDeque<PlannedAction>,
    steps: VecDeque<Step>,
    /// The time at which the current step began or the last action ended.
    since_ns: u64,
    /// The actions that have begun since [`Operator::take_begun`].
    begun: Vec<Action>,
    are_faults_over: bool,
    /// The host of the most recent client.
    client: Option<HostId>,
    copy: Option<RestoredCopy>,
    reused_ip: Option<ReusedIp>,
    /// Makes new host names and addresses unique.
    serial: u16,
}

impl Operator {
    pub fn new(builder: WorldBuilder, servers: Vec<HostId>, recorder: Recorder) -> Operator {
        Operator {
            plan: builder.scenario.settings.operator.plan.clone().into(),
            builder,
            servers,
            recorder,
            steps: VecDeque::new(),
            since_ns: 0,
            begun: Vec::new(),
            are_faults_over: false,
            client: None,
            copy: None,
            reused_ip: None,
            serial: 0,
        }
    }

    pub fn is_busy(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Returns the actions that have begun since the last call.
    pub fn take_begun(&mut self) -> Vec<Action> {
        std::mem::take(&mut self.begun)
    }

    /// What the operator is doing, for a report.
    pub fn describe(&self) -> String {
        let Roster { voters, observers } = self.model().deployment().desired.clone();
        let desired = Roles { voters, observers };
        match self.steps.front() {
            Some(Step::AwaitMembership) => format!("waits for {desired}"),
            Some(Step::AwaitClient) => {
                format!("waits for its requests to complete (desired: {desired})")
            }
            Some(Step::AwaitProbe(Replacement { server, probe })) => {
                format!("waits for server {server} to pass the probe `{probe}`")
            }
            step => format!("performs {step:?}"),
        }
    }

    /// The time that the remaining steps may spend in bounded waits.
    pub fn waits_ms(&self) -> u64 {
        self.steps
            .iter()
            .filter_map(|step| self.wait_ms(step))
            .sum()
    }

    /// Drops the actions that have not begun, and injects no more faults.
    pub fn end_plan(&mut self) {
        // A generated plan is longer than its run on purpose.
        if self.builder.scenario.settings.has_expectations() {
            for planned in &self.plan {
                let kind = planned.action.kind();
                let reason = "`phases.faults_ms` has ended first";
                self.report(Fact::Skipped { kind, reason });
            }
        }
        self.plan.clear();
        self.are_faults_over = true;
        // A rollout ends with its current server, because the time for recovery covers only one.
        let is_probe = |step: &Step| matches!(step, Step::AwaitProbe(_));
        if let Some(at) = self.steps.iter().position(is_probe) {
            self.steps.truncate(at + 1);
        }
    }

    /// The time at which [`Operator::step`] must be called next.
    pub fn next_ns(&self) -> Option<u64> {
        let now_ns = self.now_ns();
        let poll_ns = now_ns + POLL_MS * NS_PER_MS;
        match self.steps.front() {
            Some(Step::Sleep(ms)) => Some(self.since_ns + ms * NS_PER_MS),
            Some(_) => Some(poll_ns),
            None => {
                let due_ns = self.due_ns(self.plan.front()?);
                Some(if due_ns > now_ns { due_ns } else { poll_ns })
            }
        }
    }

    /// Performs all steps that are due.
    pub fn step(&mut self, controls: &mut Controls<'_>) {
        loop {
            if let Some(step) = self.steps.pop_front() {
                let must_wait = controls.is_plan_waiting && step.may_end_stall();
                if must_wait || !self.perform(&step, controls) {
                    return self.steps.push_front(step);
                }
                self.since_ns = self.now_ns();
            } else if controls.is_plan_waiting || !self.begin_action(controls) {
                return;
            }
        }
    }

    fn model(&self) -> impl Deref<Target = ClusterModel> {
        self.builder.stream.model()
    }

    fn report(&self, fact: Fact<'_>) {
        self.builder.stream.report(fact);
    }

    fn deploy(&self, change: impl FnOnce(&mut Deployment)) {
        self.builder.stream.deploy(change);
    }

    fn now_ns(&self) -> u64 {
        self.builder.world.now_ns()
    }

    fn host(&self, server: ServerId) -> HostId {
        self.servers[usize::from(server.0) - 1]
    }

    fn due_ns(&self, planned: &PlannedAction) -> u64 {
        let warmup_ms = self.builder.scenario.phases.warmup_ms;
        let waited_ns = lock(&self.builder.waits).total_ns();
        self.since_ns
            .max((warmup_ms + planned.at_ms) * NS_PER_MS + waited_ns)
    }

    /// Begins or skips the next action. Returns false if there is nothing to do yet.
    fn begin_action(&mut self, controls: &mut Controls<'_>) -> bool {
        let now_ns = self.now_ns();
        let Some(planned) = self
            .plan
            .front()
            .copied()
            .filter(|planned| self.due_ns(planned) <= now_ns)
        else {
            return false;
        };
        let kind = planned.action.kind();
        match self.expand(&planned, controls.nemesis) {
            Ok(steps) => {
                if steps.is_empty() {
                    let reason = "it changes nothing";
                    self.report(Fact::Skipped { kind, reason });
                } else {
                    let mode = if self.model().deployment().settings.reconfig_enabled {
                        "reconfig"
                    } else {
                        "files"
                    };
                    let reconfigures = steps
                        .iter()
                        .any(|step| matches!(step, Step::AwaitMembership));
                    let name = if reconfigures {
                        format!("{kind}-by-{mode}")
                    } else {
                        kind.into()
                    };
                    self.report(Fact::Performed(&name));
                }
                self.log(HostId::CONDUCTOR, format_args!("{:?}", planned.action));
                self.steps = steps.into();
                self.begun.push(planned.action);
            }
            Err(actions::Obstacle::Temporary(_))
                if now_ns < self.due_ns(&planned) + POSTPONE_MS_MAX * NS_PER_MS =>
            {
                return false;
            }
            Err(actions::Obstacle::Temporary(reason) | actions::Obstacle::Lasting(reason)) => {
                self.report(Fact::Skipped { kind, reason });
            }
        }
        self.plan.pop_front();
        self.since_ns = now_ns;
        true
    }

    fn log(&self, host: HostId, what: std::fmt::Arguments<'_>) {
        self.builder
            .world
            .log_line(host, TraceKind::Note, format_args!("operator: {what}"));
    }

    fn election_ms(&self) -> u64 {
        election_ms_max(&self.builder.scenario.settings.timing)
    }

    /// The maximum duration of a step, if it waits for a bounded time.
    fn wait_ms(&self, step: &Step) -> Option<u64> {
        match step {
            Step::Sleep(ms) | Step::AwaitServing(_, ms) | Step::RaiseLevel(ms) => Some(*ms),
            Step::AwaitClaim { .. } | Step::AwaitTransfer(_) => Some(self.election_ms()),
            Step::AwaitCopy => Some(3 * self.election_ms()),
            _ => None,
        }
    }

    /// Performs a step. Returns false if it has to wait.
    fn perform(&mut self, step: &Step, controls: &mut Controls<'_>) -> bool {
        let waited_ms = (self.now_ns() - self.since_ns) / NS_PER_MS;
        let is_over = self.wait_ms(step).is_some_and(|ms| waited_ms >= ms);
        let Controls {
            nemesis, injector, ..
        } = controls;
        match step {
            Step::Stop(server) => {
                let world = &self.builder.world;
                let host = self.host(*server);
                if world.is_up(host) {
                    world.log_line(
                        host,
                        TraceKind::Stop,
                        format_args!("is stopped by the operator"),
                    );
                }
                nemesis.stop_server(server.0, *injector);
            }
            Step::Start(server) => nemesis.start_server(server.0, *injector),
            Step::Wipe(server) => nemesis.wipe(server.0, *injector),
            Step::Replace(replacement) => {
                nemesis.wipe(replacement.server.0, *injector);
                self.deploy(|deployment| deployment.replacement = Some(*replacement));
                self.builder
                    .stream
                    .report_of(replacement.server, Fact::WipedByRollout);
            }
            Step::AwaitJoint(server) => {
                let rollout = self.model().server(*server).process.rollout;
                return rollout.is_being_admitted || rollout.has_passed_probe;
            }
            Step::AwaitProbe(Replacement { server, probe }) => {
                let rollout = self.model().server(*server).process.rollout;
                if !rollout.has_passed_probe {
                    return false;
                }
                if rollout.was_cut_off {
                    self.report(Fact::Exempted(Exemption::ReplacementCutOff));
                }
                self.deploy(|deployment| deployment.replacement = None);
                self.log(self.host(*server), format_args!("`{probe}` passes"));
            }
            Step::WipeIfInOtherEnsemble(server) => {
                if self.model().is_in_other_ensemble(*server) {
                    self.report(Fact::Exempted(Exemption::OtherEnsembleWiped));
                    nemesis.wipe(server.0, *injector);
                }
            }
            Step::ResetIfInOtherEnsemble(server) => {
                if self.model().is_in_other_ensemble(*server) {
                    self.report(Fact::Exempted(Exemption::OtherEnsembleWiped));
                    nemesis.stop_server(server.0, *injector);
                    nemesis.wipe(server.0, *injector);
                    nemesis.start_server(server.0, *injector);
                }
            }
            Step::Write(server, file) => self.write(*server, file.clone()),
            Step::UpdateFile(server) => {
                let file = self.model().deployment().current_file(*server);
                self.write(*server, file);
            }
            Step::Rename(server) => self.rename(*server),
            Step::Install(server, level_max) => {
                let what = format_args!("installs the release with feature level {level_max}");
                self.log(self.host(*server), what);
                self.deploy(|deployment| deployment.releases.install(*server, *level_max));
            }
            Step::RaiseLevel(_) => {
                if is_over {
                    return true;
                }
                let model = self.model();
                let Some(leader) = model.servers().leader() else {
                    return false;
                };
                let logged = model.server(leader).process.reported.configuration.as_ref();
                if logged.is_none_or(|configuration| configuration.level < FeatureLevel::LATEST) {
                    let raise = Input::RaiseLevel(FeatureLevel::LATEST);
                    self.builder
                        .commands
                        .requests(leader, |requests| requests.input = Some(raise));
                    return false;
                }
            }
            Step::SetMoving(server) => self.deploy(|deployment| deployment.moving = *server),
            Step::ForbidBootstrap(server) => {
                self.report(Fact::MayBootstrap(*server, ExemptionSet::NONE))
            }
            Step::AllowBootstrapIfEmpty(server) => {
                let is_empty = self.model().ensembles().of(*server).is_none();
                // Until a server has served, its first configuration may not be durable.
                if is_empty || !self.model().server(*server).has_served {
                    self.report(Fact::MayBootstrap(
                        *server,
                        Exemption::EmptyStandalone.into(),
                    ));
                }
            }
            Step::Sleep(_) => return is_over,
            Step::AwaitServing(server, _) => {
                return is_over || self.model().server(*server).serves();
            }
            Step::AwaitClaim { server, witness } => {
                if !nemesis.is_reachable(server.0) || !nemesis.is_reachable(witness.0) {
                    self.report(Fact::MayBootstrap(
                        *server,
                        Exemption::UnclaimedServer.into(),
                    ));
                }
                return is_over || self.model().server(*server).serves();
            }
            Step::Reconfig(change) => self.start_reconfig(change.clone()),
            Step::PublishAddresses => self.start_publishing(),
            Step::WriteStandalone(server) => self.start_standalone_write(*server),
            Step::AwaitClient => {
                return !self
                    .client
                    .is_some_and(|host| self.builder.world.is_up(host));
            }
            Step::StopClient => self.stop_client(),
            Step::AwaitMembership => {
                if !self.model().voters().has_desired_membership() {
                    return false;
                }
                self.deploy(|deployment| deployment.absent.clear());
                nemesis.set_voters(self.model().deployment().desired.voter_ids());
            }
            Step::Failover => {
                let leader = self.model().servers().leader();
                if let Some(id) = leader {
                    for step in [Step::Start(id), Step::Sleep(100), Step::Stop(id)] {
                        self.steps.push_front(step);
                    }
                }
            }
            Step::Inject(fault, for_ms) => self.inject(fault.clone(), *for_ms, controls),
            Step::CorruptLeader(untouched) => self.corrupt_leader(untouched, controls),
            Step::SetRecovering(server) => {
                self.deploy(|deployment| deployment.recovering = *server)
            }
            Step::AwaitExit(server) => return !self.builder.world.is_up(self.host(*server)),
            Step::Verify(path) => self.start_verification(path.clone()),
            Step::StartCopy => {
                self.serial += 1;
                let copy = RestoredCopy::start(&self.builder, &self.servers, self.serial);
                self.copy = Some(copy);
            }
            Step::StartAtReusedAddress {
                server,
                old_name,
                restored,
            } => {
                self.serial += 1;
                let disk = restored.then(|| self.host(*server));
                let builder = &self.builder;
                let serial = self.serial;
                let copy =
                    RestoredCopy::start_at_reused_address(builder, *server, disk, old_name, serial);
                self.copy = Some(copy);
            }
            Step::AwaitCopy if nemesis.has_name_outage() => {
                self.since_ns = self.now_ns();
                return false;
            }
            Step::AwaitCopy => {
                let deadline = Deadline::after(
                    "the copy's start, or the end of a DNS outage",
                    self.since_ns,
                )
                .plus_ms("three elections", self.wait_ms(step).unwrap_or(0));
                return self
                    .copy
                    .as_ref()
                    .is_none_or(|copy| copy.poll_election(&deadline, is_over));
            }
            Step::AwaitTransfer(transfer) => {
                return transfer.poll(&self.builder, nemesis) || is_over;
            }
            Step::LimitDisk(server, limit) => {
                let disk = self.builder.world.disk(self.host(*server));
                let bytes = |(permille, spare)| disk.used_bytes() * permille / 1000 + spare;
                disk.set_soft_limit(limit.map(bytes));
            }
            Step::AwaitGrowth => {
                let rejects =
                    |server: &ServerModel| server.process.last_step.service.rejects_growth;
                return !self.model().servers().iter().any(rejects);
            }
            Step::StopCopy => self.copy.take().into_iter().for_each(RestoredCopy::stop),
            Step::StartStranger(server, stranger) => {
                self.serial += 1;
                let member = self.host(*server);
                let reused =
                    ReusedIp::begin(&self.builder, *server, member, *stranger, self.serial);
                self.reused_ip = Some(reused);
            }
            Step::StopStranger => self.reused_ip.take().into_iter().for_each(ReusedIp::end),
        }
        true
    }

    fn write(&self, server: ServerId, file: ServerFile) {
        let describe = |(id, line): (&ServerId, &Line)| {
            let role = if line.observes { ":observer" } else { "" };
            format!("{id}={}{role}", line.host)
        };
        let lines: Vec<String> = file.lines.iter().map(describe).collect();
        self.log(
            self.host(server),
            format_args!("zoo.cfg lists [{}]", lines.join(", ")),
        );
        self.deploy(|deployment| _ = deployment.files.insert(server, file));
    }

    fn rename(&mut self, server: ServerId) {
        self.serial += 1;
        let name = format!("zk{server}-{}", self.serial);
        let world = &self.builder.world;
        let lag_ms_max = name_lag_ms_max(&self.builder.scenario);
        world.move_alias(&name, Some(self.host(server)), lag_ms_max);
        let old = self.model().deployment().hosts[&server].clone();
        world.move_alias(&old, None, lag_ms_max);
        self.deploy(|deployment| _ = deployment.hosts.insert(server, name));
    }

    fn inject(&self, fault: Fault, for_ms: u64, controls: &mut Controls<'_>) {
        let now_ns = self.now_ns();
        let at_ms = now_ns / NS_PER_MS;
        if !self.are_faults_over {
            let planned = PlannedFault::new(at_ms, for_ms, fault);
            controls.nemesis.inject(now_ns, &planned, controls.injector);
        }
    }

    fn corrupt_leader(&self, untouched: &[ServerId], controls: &mut Controls<'_>) {
        let leader = self.model().servers().leader();
        let voters = self.model().deployment().desired.voters.clone();
        for voter in voters.into_iter().filter(|id| !untouched.contains(id)) {
            let target = Target::Server(voter.0);
            let mode = KillMode::Crash;
            if Some(voter) == leader {
                self.inject(Fault::CorruptLog { target }, 1, controls);
            } else {
                let for_ms = self.election_ms() / 2;
                self.inject(Fault::Kill { target, mode }, for_ms, controls);
            }
        }
    }
}
