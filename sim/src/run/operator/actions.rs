//! Turns an action into steps, and decides whether it is safe at the moment.

use super::Operator;
use super::Step;
use super::transfer::Transfer;
use crate::model::cluster::ClusterModel;
use crate::model::observation::Fact;
use crate::model::voter_sets::VoterSet;
use crate::run::commands::Commands;
use crate::scenario::{Action, HealthProbe, PlannedAction, Scenario, Stranger, election_ms_max};
use crate::setup::config::disk_reserve_bytes;
use crate::setup::deployment::{Deployment, Replacement, Roster, ServerFile};
use crate::setup::exemption::Exemption;
use crate::setup::reconfig::Change;
use gamekeeper_core::base::{FeatureLevel, ServerId};
use gamekeeper_runner::nemesis::Nemesis;
use gamekeeper_runner::plan::{Fault, KillMode, Target};
use gamekeeper_world::random::{RandomStream, fork};
use std::collections::BTreeSet;

const VOTERS_MAX: usize = 7;
/// How long a rolling restart waits for a server before it continues with the next one.
const READY_MS_MAX: u64 = 1_500;

/// Why an action is not executed.
pub enum Obstacle {
    Temporary(&'static str),
    Lasting(&'static str),
}

const NO_QUORUM: Obstacle = Obstacle::Temporary("no quorum would remain");
const WRONG_SIZE: Obstacle = Obstacle::Lasting("not possible with this number of voters");

const CRASH_ALL: Fault = Fault::KillAll {
    mode: KillMode::Crash,
};

type Steps = Result<Vec<Step>, Obstacle>;

/// The circumstances in which an action begins.
struct Situation<'s> {
    scenario: &'s Scenario,
    model: &'s ClusterModel,
    commands: &'s Commands,
    /// The deployment with the decisions of this action, and the limitation that it has avoided.
    planned: Deployment,
    avoided: Option<Exemption>,
    nemesis: &'s Nemesis,
    /// The action's random stream. It depends only on the seed and the action, so it does not
    /// change when the shrinker removes other actions.
    rng: RandomStream,
    current: Roster,
}

impl Operator {
    pub(super) fn expand(&self, planned: &PlannedAction, nemesis: &Nemesis) -> Steps {
        let scenario = &self.builder.scenario;
        let model = self.model();
        let mut situation = Situation {
            scenario,
            current: model.deployment().desired.clone(),
            model: &model,
            commands: &self.builder.commands,
            planned: model.deployment().clone(),
            avoided: None,
            nemesis,
            rng: fork(scenario.seed, &format!("operator {:?}", planned.action)),
        };
        let steps = situation.expand(planned.action);
        let Situation {
            planned, avoided, ..
        } = situation;
        drop(model);
        self.report(Fact::Deployed(&planned));
        if let Some(exemption) = avoided {
            self.report(Fact::Exempted(exemption));
        }
        steps
    }
}

impl Situation<'_> {
    fn expand(&mut self, action: Action) -> Steps {
        match action {
            Action::Move { target } => Ok(self.move_one(self.member(target))),
            Action::MoveAll {} => Ok(self.move_all()),
            _ if !self.model.voters().has_desired_membership() => {
                Err(Obstacle::Temporary("no ensemble yet"))
            }
            Action::ReuseAddress { target, restored } => {
                self.reuse_address(self.member(target), restored)
            }
            Action::ReuseIp { target, stranger } => self.reuse_ip(self.member(target), stranger),
            Action::Add { count, absentee } => self.add(count, absentee),
            Action::Remove {
                target,
                count,
                stop_first,
            } => self.remove(self.member(target), count, stop_first),
            Action::ChangeRole { target } => self.change_role(self.member(target)),
            Action::StartRemoved { all } => self.start_removed(all),
            Action::ReplaceDisk { target } => self.replace_disk(self.member(target)),
            Action::ReplaceAllDisks { probe, failover } => self.replace_all_disks(probe, failover),
            Action::Standalone {
                target,
                starts,
                wipe,
            } => self.standalone(self.member(target), starts, wipe),
            Action::RestoreCopy {} => Ok(vec![
                Step::StartCopy,
                Step::AwaitCopy,
                Step::Sleep(1_000),
                Step::StopCopy,
            ]),
            Action::CorruptCandidate {} => self.corrupt_candidate(),
            Action::Transfer { target } => self.transfer(ServerId(self.nemesis.resolve(target))),
            Action::LowDisk { target, all } => Ok(self.low_disk(self.member(target), all)),
            Action::Upgrade { count } => Ok(self.install(FeatureLevel::LATEST, count)),
            Action::Rollback { .. } if self.planned.releases.is_confirmed => {
                Err(Obstacle::Lasting("the upgrade is confirmed"))
            }
            Action::Rollback { .. } if self.planned.releases.is_above_first_level => Err(
                Obstacle::Lasting("the ensemble started at a higher feature level"),
            ),
            Action::Rollback { count } => Ok(self.install(FeatureLevel::FIRST, count)),
            Action::RaiseLevel { rollbacks } => Ok(self.raise_level(rollbacks)),
        }
    }

    /// Resolves a target to a member.
    fn member(&self, target: Target) -> ServerId {
        let server = ServerId(self.nemesis.resolve(target));
        if self.current.contains(server) {
            server
        } else {
            ServerId(self.nemesis.resolve(Target::Leader))
        }
    }

    fn shuffled(&mut self, servers: impl IntoIterator<Item = ServerId>) -> Vec<ServerId> {
        let mut servers: Vec<ServerId> = servers.into_iter().collect();
        self.rng.shuffle(&mut servers);
        servers
    }

    fn shuffled_members(&mut self) -> Vec<ServerId> {
        self.shuffled(Vec::from_iter(self.current.members()))
    }

    /// The machines that are not members, in random order.
    fn outsiders(&mut self) -> Vec<ServerId> {
        let outsiders: Vec<ServerId> = (1..=self.scenario.cluster.servers())
            .map(ServerId)
            .filter(|id| !self.current.contains(*id))
            .collect();
        self.shuffled(outsiders)
    }

    fn followers(&mut self) -> Vec<ServerId> {
        let mut voters = self.shuffled(self.current.voters.clone());
        voters.retain(|id| Some(*id) != self.model.servers().leader());
        voters
    }

    fn can_lose(&self, servers: &[ServerId]) -> bool {
        self.model
            .voters()
            .survives(|id| servers.contains(&id) || self.nemesis.is_corrupt(id.0))
    }

    fn downtime(&mut self) -> Step {
        Step::Sleep(self.rng.log_range(5, 600))
    }

    /// Restarts a server, performing `step` while it is down.
    fn restart(&mut self, server: ServerId, step: Step) -> [Step; 5] {
        let ready = Step::AwaitServing(server, self.rng.log_range(50, READY_MS_MAX));
        [
            Step::Stop(server),
            step,
            self.downtime(),
            Step::Start(server),
            ready,
        ]
    }

    fn add(&mut self, count: u16, absentee: bool) -> Steps {
        let mut outsiders = self.outsiders();
        // Most runs prefer former members, whose return takes more steps than a spare's.
        if fork(self.scenario.seed, "former members").chance(700) {
            outsiders.sort_by_key(|id| !self.model.server(*id).has_served);
        }
        outsiders.sort_by_key(|id| self.nemesis.is_corrupt(id.0));
        let count = usize::from(count).min(VOTERS_MAX.saturating_sub(self.current.voters.len()));
        let mut next = self.current.clone();
        next.voters.extend(outsiders.into_iter().take(count));
        let mut absent = self.followers();
        absent.truncate(usize::from(absentee && self.current.voters.len() > 2));
        let mut steps = self.reconfigure(next, &absent)?;
        for server in absent {
            steps.extend([Step::Failover, Step::Sleep(500), Step::Start(server)]);
        }
        Ok(steps)
    }

    fn remove(&mut self, server: ServerId, count: u16, stop_first: bool) -> Steps {
        let mut leaving = self.shuffled(self.current.voters.clone());
        leaving.retain(|id| *id != server);
        leaving.insert(0, server);
        leaving.truncate(usize::from(count).min(self.current.voters.len() / 2).max(1));
        let mut next = self.current.clone();
        next.voters.retain(|id| !leaving.contains(id));
        next.observers.remove(&server);
        let absent = if stop_first && self.can_lose(&leaving) {
            &leaving[..]
        } else {
            &[]
        };
        let mut steps = self.reconfigure(next, absent)?;
        // The operator forgets to stop some of the removed servers.
        leaving.retain(|_| self.rng.chance(700));
        steps.extend(leaving.into_iter().map(Step::Stop));
        Ok(steps)
    }

    fn change_role(&mut self, server: ServerId) -> Steps {
        let mut next = self.current.clone();
        if next.voters.remove(&server) {
            next.observers.insert(server);
        } else {
            next.observers.remove(&server);
            next.voters.insert(server);
        }
        self.reconfigure(next, &[])
    }

    /// Changes the membership while the servers in `absent` are stopped.
    fn reconfigure(&mut self, next: Roster, absent: &[ServerId]) -> Steps {
        let settings = &self.planned.settings;
        let by_request = settings.reconfig_enabled;
        let voters_min = if by_request && settings.standalone_enabled {
            2
        } else {
            1
        };
        let is_standalone = voters_min == 2 && self.current.members().count() == 1;
        if next == self.current
            || is_standalone
            || !(voters_min..=VOTERS_MAX).contains(&next.voters.len())
        {
            return Err(WRONG_SIZE);
        }
        let sets =
            [&self.current, &next].map(|roster| VoterSet::majority_of(roster.voters.clone()));
        // The servers whose files are updated. They must form a quorum of both the old and the new
        // voters. A removed server keeps its old file, so it does not count.
        let mut updated: BTreeSet<ServerId> =
            next.members().filter(|id| !absent.contains(id)).collect();
        let suffice = |updated: &BTreeSet<ServerId>| {
            sets.iter()
                .all(|set| set.is_met(|id| updated.contains(&id)))
        };
        if !by_request && !suffice(&updated) {
            return Err(WRONG_SIZE);
        }
        let is_available = |id: ServerId| !absent.contains(&id) && !self.nemesis.is_corrupt(id.0);
        if !self.can_lose(absent)
            || !self
                .model
                .voters()
                .survives_change_to(&next.voters, is_available)
        {
            return Err(NO_QUORUM);
        }
        self.planned.desired = next.clone();
        self.planned.absent = absent.iter().copied().collect();
        let mut steps: Vec<Step> = absent.iter().copied().map(Step::Stop).collect();
        if by_request {
            steps.extend(self.by_request(&next, absent));
        } else {
            for stale in self.shuffled_members() {
                if self.rng.chance(300) && updated.remove(&stale) && !suffice(&updated) {
                    updated.insert(stale);
                }
            }
            for server in self.shuffled(updated) {
                steps.extend(self.restart(server, Step::UpdateFile(server)));
            }
        }
        steps.push(Step::AwaitMembership);
        Ok(steps)
    }

    fn by_request(&mut self, next: &Roster, absent: &[ServerId]) -> Vec<Step> {
        let mut steps = Vec::new();
        let joining: Vec<ServerId> = next
            .members()
            .filter(|id| !self.current.contains(*id))
            .collect();
        for server in joining {
            let mut file = self.planned.current_file(server);
            // The file of a new server need not list every member, so sometimes list only one.
            if self.rng.chance(400) {
                let known = self
                    .shuffled(self.current.voters.clone())
                    .into_iter()
                    .find(|id| !absent.contains(id))
                    .expect("a quorum is running");
                file.lines.retain(|id, _| [server, known].contains(id));
            }
            steps.extend(self.restart(server, Step::Write(server, file)));
        }
        let deployment = &self.planned;
        let change = Change::new(&self.current, next, &deployment.hosts, self.rng.chance(600));
        steps.extend([Step::Reconfig(change), Step::AwaitClient]);
        steps
    }

    fn start_removed(&mut self, all: bool) -> Steps {
        let mut removed = self.outsiders();
        removed.retain(|id| {
            self.model.server(*id).process.number > 0 && self.nemesis.is_stopped(id.0)
        });
        if removed.is_empty() {
            return Err(Obstacle::Lasting("no removed server is stopped"));
        }
        if !all {
            removed.truncate(1);
        }
        let mut steps = vec![Step::Inject(CRASH_ALL, self.rng.log_range(5, 300))];
        steps.extend(removed.into_iter().map(Step::Start));
        Ok(steps)
    }

    fn move_one(&mut self, server: ServerId) -> Vec<Step> {
        let mut steps = vec![
            Step::SetMoving(Some(server)),
            Step::Stop(server),
            Step::Rename(server),
        ];
        for member in self.shuffled_members() {
            steps.extend(self.restart(member, Step::UpdateFile(member)));
        }
        steps.extend([
            Step::SetMoving(None),
            Step::PublishAddresses,
            Step::AwaitClient,
        ]);
        steps
    }

    fn reuse_address(&mut self, server: ServerId, restored: bool) -> Steps {
        // A server recognises its deployment by the other servers' addresses, so require two
        // voters.
        if self.current.voters.len() < 2 {
            return Err(WRONG_SIZE);
        }
        let sets = self.model.voters().needed_for_progress();
        if sets.iter().any(|set| set.intact.len() < 2) {
            return Err(Obstacle::Temporary("the second voter is not admitted yet"));
        }
        let mut steps = self.move_one(server);
        let others = steps.split_off(3);
        let old_name = self.planned.hosts[&server].clone();
        steps.extend([
            Step::StartAtReusedAddress {
                server,
                old_name,
                restored,
            },
            self.downtime(),
            Step::UpdateFile(server),
            Step::Start(server),
            Step::Sleep(self.rng.log_range(500, 5_000)),
        ]);
        steps.extend(others);
        steps.push(Step::StopCopy);
        Ok(steps)
    }

    fn reuse_ip(&mut self, server: ServerId, stranger: Stranger) -> Steps {
        // A copy of a lone server could have its original's file, and then looks like a restart.
        if self.current.voters.len() < 2 {
            return Err(WRONG_SIZE);
        }
        // A lone stranger bootstraps after `syncLimit`, and is dialled before and after that.
        let timing = &self.scenario.settings.timing;
        let sync_limit_ms = timing.sync_limit * timing.tick_ms;
        Ok(vec![
            Step::Stop(server),
            Step::StartStranger(server, stranger),
            Step::Sleep(self.rng.range(sync_limit_ms / 2, 2 * sync_limit_ms)),
            Step::StopStranger,
            Step::Start(server),
        ])
    }

    fn move_all(&mut self) -> Vec<Step> {
        let members = self.shuffled_members();
        let each = |step: fn(ServerId) -> Step| members.iter().copied().map(step);
        let mut steps: Vec<Step> = each(Step::Stop)
            .chain(each(Step::Rename))
            .chain(each(Step::UpdateFile))
            .collect();
        for start in each(Step::Start) {
            steps.extend([self.downtime(), start]);
        }
        steps
    }

    fn replace_disk(&mut self, target: ServerId) -> Steps {
        let files = &self.planned.files;
        let lone = self
            .current
            .members()
            .find(|id| files[id].lines.len() == 1 && files[id].reconfig_enabled);
        let server = lone.unwrap_or(target);
        let file = ServerFile {
            is_hidden: true,
            ..files[&server].clone()
        };
        if self.current.voters.len() < 3 && self.current.voters.contains(&server) {
            return Err(WRONG_SIZE);
        }
        if !self.can_lose(&[server]) {
            return Err(NO_QUORUM);
        }
        // An empty server whose file lists only itself could bootstrap its own ensemble. The steps
        // below test that the members prevent this by dialling the server. With `standaloneEnabled`
        // the members cannot prevent it, so that case gets a plain disk replacement.
        if lone.is_none() || file.standalone_enabled {
            return Ok(self.restart(server, Step::Wipe(server)).into());
        }
        let witness = self
            .current
            .voters
            .iter()
            .copied()
            .find(|id| {
                *id != server && self.model.server(*id).serves() && self.nemesis.is_reachable(id.0)
            })
            .ok_or(Obstacle::Temporary("no member is reachable"))?;
        let mut steps = vec![
            Step::Stop(server),
            Step::Write(server, file),
            Step::Wipe(server),
            self.downtime(),
            Step::Start(server),
            Step::AwaitClaim { server, witness },
        ];
        steps.extend(self.reinstate(server));
        Ok(steps)
    }

    /// Begins a rollout on an intact ensemble. From then on only the probe protects the quorum.
    fn replace_all_disks(&mut self, probe: HealthProbe, failover: bool) -> Steps {
        let voters = self.shuffled(self.current.voters.clone());
        if voters.len() < 3 {
            return Err(WRONG_SIZE);
        }
        let has_data =
            |id: &ServerId| self.model.server(*id).has_served && !self.nemesis.is_corrupt(id.0);
        if !self.model.voters().are_voters_admitted() || !voters.iter().all(has_data) {
            return Err(Obstacle::Temporary("a voter lacks data"));
        }
        let mut steps = Vec::new();
        for server in voters {
            let replacement = Replacement { server, probe };
            steps.extend([
                Step::Stop(server),
                Step::UpdateFile(server),
                Step::Replace(replacement),
                self.downtime(),
                Step::Start(server),
            ]);
            if failover {
                steps.extend([Step::AwaitJoint(server), Step::Failover]);
            }
            steps.push(Step::AwaitProbe(replacement));
        }
        Ok(steps)
    }

    fn standalone(&mut self, server: ServerId, starts: u16, wipe: bool) -> Steps {
        if self.current.voters.len() < 2 {
            return Err(WRONG_SIZE);
        }
        // Wipe only if every member has data. The wiped server bootstraps a new ensemble, and
        // an empty member would join that ensemble if it could reach no other server with data.
        // This is a documented limitation.
        let has_data = |id: &ServerId| self.model.server(*id).has_served;
        let is_any_empty = !self.current.members().all(|id| has_data(&id));
        let may_wipe = wipe && self.can_lose(&[server]);
        self.avoided = (may_wipe && is_any_empty).then_some(Exemption::OtherMemberEmpty);
        let wipe = may_wipe && !is_any_empty;
        // A server that is already empty would also bootstrap a new ensemble, which another empty
        // member could join.
        let is_other_empty = |id: ServerId| id != server && !has_data(&id);
        if !has_data(&server) && self.current.members().any(is_other_empty) {
            self.avoided = Some(Exemption::OtherMemberEmpty);
            return Err(Obstacle::Temporary("several members are empty"));
        }
        // If an empty server bootstraps its own ensemble, the original ensemble loses a voter, as
        // it does when a disk is wiped.
        if !has_data(&server) && !self.can_lose(&[server]) {
            return Err(NO_QUORUM);
        }
        let mistake = ServerFile {
            standalone_enabled: true,
            is_hidden: true,
            ..ServerFile::default()
        };
        let mut steps = vec![Step::Stop(server), Step::Write(server, mistake)];
        if wipe {
            steps.push(Step::Wipe(server));
        }
        steps.push(Step::AllowBootstrapIfEmpty(server));
        let writes = wipe && self.rng.chance(700);
        for _ in 0..starts {
            steps.push(Step::Start(server));
            steps.extend(writes.then_some(Step::WriteStandalone(server)));
            steps.extend([
                Step::Sleep(self.rng.range(100, 500)),
                Step::StopClient,
                Step::Stop(server),
            ]);
        }
        let corrected = ServerFile {
            is_hidden: true,
            ..self.planned.current_file(server)
        };
        steps.extend([Step::Write(server, corrected), Step::Start(server)]);
        if self.rng.chance(500) {
            steps.extend([Step::Sleep(self.rng.range(0, 500)), Step::Failover]);
        }
        let election_ms = election_ms_max(&self.scenario.settings.timing);
        steps.push(Step::AwaitServing(server, election_ms / 2));
        steps.extend(self.reinstate(server));
        // A member that has lost its disk in the meantime may have joined the new ensemble.
        steps.extend(
            self.current
                .members()
                .filter(|id| *id != server)
                .map(Step::ResetIfInOtherEnsemble),
        );
        Ok(steps)
    }

    /// Puts a server back into service. The server may have bootstrapped an ensemble of its own.
    fn reinstate(&mut self, server: ServerId) -> [Step; 6] {
        [
            Step::Stop(server),
            Step::WipeIfInOtherEnsemble(server),
            Step::ForbidBootstrap(server),
            Step::UpdateFile(server),
            self.downtime(),
            Step::Start(server),
        ]
    }

    fn transfer(&mut self, to: ServerId) -> Steps {
        let transfer = Transfer::begin(to, self.model, self.commands, self.nemesis);
        Ok(vec![Step::AwaitTransfer(
            transfer.ok_or(Obstacle::Temporary("no leader"))?,
        )])
    }

    fn low_disk(&mut self, target: ServerId, all: bool) -> Vec<Step> {
        let mut servers = self.shuffled_members();
        servers.retain(|server| all || *server == target);
        let reserve = disk_reserve_bytes(self.scenario);
        let mut steps = Vec::new();
        for server in &servers {
            // Base the limit on only a part of the used space, because a purge will free most of
            // that space.
            let used_permille = self.rng.log_range(1, 1000);
            let spare_bytes = self.rng.log_range(reserve / 4, reserve * 3);
            steps.push(Step::LimitDisk(*server, Some((used_permille, spare_bytes))));
        }
        steps.push(Step::Sleep(self.rng.range(1_500, 8_000)));
        steps.extend(servers.iter().map(|server| Step::LimitDisk(*server, None)));
        steps.push(Step::AwaitGrowth);
        steps
    }

    /// Switches up to `count` members to the release whose highest feature level is `level_max`.
    fn install(&mut self, level_max: FeatureLevel, count: u16) -> Vec<Step> {
        let mut members = self.shuffled_members();
        members.retain(|id| self.planned.releases.level_max(*id) != level_max);
        let restart = |server| self.restart(server, Step::Install(server, level_max));
        members
            .into_iter()
            .take(count.into())
            .flat_map(restart)
            .collect()
    }

    fn raise_level(&mut self, rollbacks: u16) -> Vec<Step> {
        self.planned.releases.is_confirmed = true;
        let mut steps = vec![Step::RaiseLevel(READY_MS_MAX), self.downtime()];
        let mut mistaken = self.shuffled_members();
        mistaken.truncate(rollbacks.into());
        for &server in &mistaken {
            let install = Step::Install(server, FeatureLevel::FIRST);
            steps.extend([Step::Stop(server), install, Step::Start(server)]);
        }
        steps.push(Step::Sleep(self.rng.log_range(100, 4_000)));
        for server in self.shuffled_members() {
            let level_max = self.planned.releases.level_max(server);
            if level_max < FeatureLevel::LATEST || mistaken.contains(&server) {
                steps.extend(self.restart(server, Step::Install(server, FeatureLevel::LATEST)));
            }
        }
        // A removed server that is still running keeps the previous release until it restarts.
        steps.extend(
            self.outsiders()
                .into_iter()
                .map(|server| Step::Install(server, FeatureLevel::LATEST)),
        );
        steps.push(Step::RaiseLevel(2 * READY_MS_MAX));
        steps
    }

    fn corrupt_candidate(&mut self) -> Steps {
        let voters = self.current.voters.len();
        if voters < 3 {
            return Err(WRONG_SIZE);
        }
        // Never pause the voter with the highest id, because it wins an election among equal logs.
        let mut paused = self.shuffled(self.current.voters.clone().into_iter().take(voters - 1));
        paused.truncate((voters - 1) / 2);
        let timing = self.scenario.settings.timing;
        let lead_ms = timing.recovery_ms_max + self.rng.range(1_000, 2_500);
        let pause_ms = lead_ms + self.rng.log_range(20, 500);
        let pause = |id: &ServerId| {
            let target = Target::Server(id.0);
            Step::Inject(Fault::Pause { target }, pause_ms)
        };
        let mut steps = vec![
            Step::Inject(CRASH_ALL, 1),
            Step::Sleep(self.rng.log_range(10, 400)),
        ];
        steps.extend(paused.iter().map(pause));
        steps.extend([Step::Sleep(lead_ms), Step::CorruptLeader(paused)]);
        Ok(steps)
    }
}
