//! Generates the operator's files and plan.

use super::feature::Feature;
use super::operator::{Action, Divergence, HealthProbe, Operator, PlannedAction, Stranger};
use super::types::Scenario;
use gamekeeper_reports::rundir::Cluster;
use gamekeeper_runner::plan::Target;
use gamekeeper_runner::scenario::{MS_MAX, Problems, ScenarioFile};
use gamekeeper_world::random::{RandomStream, fork};

/// Share of the seeds that have an operator plan, unless their profile is calm.
const OPERATED_PERMILLE: u64 = 800;
/// Share of the operator plans whose run has no warm-up.
const NO_WARMUP_PERMILLE: u64 = 120;
/// Share of the operator plans that have upgrades.
const UPGRADE_PERMILLE: u64 = 400;
/// Share of the operator plans that replace all disks.
const ROLLOUT_PERMILLE: u64 = 120;
/// The same share in read-only mode, in which a server can pass `srvr` without a leader.
const READ_ONLY_ROLLOUT_PERMILLE: u64 = 600;
/// Share of the operator plans with a rollout that waits only for the client port.
const PORT_ROLLOUT_PERMILLE: u64 = 150;
/// Share of the operator plans that give a member's IP address to another deployment.
const STRANGER_PERMILLE: u64 = 150;
/// Maximum number of actions in a generated plan. A limit is needed because the plan is generated
/// before the length of the fault phase is validated.
const ACTIONS_MAX: usize = 1_000;
/// The share of the plans without a divergence that end with a twin.
const TWIN_PERMILLE: u64 = 500;
/// Maximum number of machines in a generated scenario.
const MACHINES_MAX: u16 = 8;

/// Generates the settings of the configuration files, without a plan.
pub(super) fn generate_files(seed: u64) -> Operator {
    let mut rng = fork(seed, "files");
    let reconfig_enabled = rng.chance(550);
    Operator {
        reconfig_enabled,
        standalone_enabled: rng.chance(if reconfig_enabled { 200 } else { 700 }),
        files_writable: rng.chance(500),
        wildcard: rng.chance(200),
        previous_release: Vec::new(),
        recover: false,
        divergence: Divergence::None,
        twin: false,
        full_disk_ms: 0,
        plan: Vec::new(),
    }
}

/// Generates the operator's plan for most storms, and for a file whose `[operator]` table has none.
/// `named` are the features that the file names, which the operator must not undo.
pub(super) fn add_plan(scenario: &mut Scenario, file: &ScenarioFile, named: &[Feature]) {
    let is_explicit = file.has_key("plan") || file.has_key("operator.plan");
    if is_explicit || named.iter().any(|feature| feature.excludes_operator()) {
        return;
    }
    // The operator could remove a server on which the file relies.
    let names_servers = names_servers(scenario, file);
    let is_generated = !names_servers
        && !file.has_key("expect")
        && !scenario.settings.has(Feature::Calm)
        && scenario.intensity_permille > 0
        && fork(scenario.seed, "operated").chance(OPERATED_PERMILLE);
    if is_generated || file.has_key("operator") {
        let keeps_voters = names_servers || named.iter().any(|feature| feature.depends_on_voters());
        let is_set = |key: &str| file.has_key(key) || key == "cluster.voters" && keeps_voters;
        generate_plan(scenario, &is_set);
        add_rollout(scenario);
    }
    if is_generated {
        add_stranger(scenario);
    }
}

/// Reports an `add` in the file's plan for which there can be too few machines.
pub(crate) fn check_spares(scenario: &Scenario, problems: &mut Problems) {
    let spares = u64::from(scenario.cluster.spares);
    // Removed servers can be added again.
    let mut available = spares;
    for (index, planned) in scenario.settings.operator.plan.iter().enumerate() {
        match planned.action {
            Action::Remove { count, .. } => available += u64::from(count),
            Action::Add { count, .. } if u64::from(count) > available => {
                let needed = spares + u64::from(count) - available;
                let what = format!("`add` has too few servers; set `cluster.spares` to {needed}");
                return problems.add(format!("operator.plan[{index}].action"), what);
            }
            Action::Add { count, .. } => available -= u64::from(count),
            _ => {}
        }
    }
}

/// Generates the operator's plan. Also generates a matching cluster and warm-up, unless the
/// scenario file sets them.
fn generate_plan(scenario: &mut Scenario, is_set: &dyn Fn(&str) -> bool) {
    let rng = &mut fork(scenario.seed, "operator");
    let voters = 1 + rng.weighted(&[5, 4, 8, 3, 3, 1, 1]) as u16;
    let cluster = &mut scenario.cluster;
    if !is_set("cluster.voters") {
        cluster.voters = voters;
        if !is_set("cluster.observers") {
            cluster.observers = cluster.observers.min(MACHINES_MAX - 1 - voters);
        }
    }
    if !is_set("cluster.spares") {
        cluster.spares = MACHINES_MAX.saturating_sub(cluster.members()).min(3);
    }
    let cluster = *cluster;
    let operator = &mut scenario.settings.operator;
    // As in ZooKeeper, a standalone server cannot be reconfigured.
    if operator.reconfig_enabled && cluster.voters < 3 && !is_set("operator.standalone_enabled") {
        operator.standalone_enabled = false;
    }
    if !is_set("operator.recover") && operator.full_disk_ms == 0 {
        operator.recover = fork(scenario.seed, "recover").chance(250);
    }
    if !is_set("operator.divergence") && operator.full_disk_ms == 0 && !operator.twin {
        let kinds = [Divergence::None, Divergence::Rollback, Divergence::Clone];
        operator.divergence = kinds[fork(scenario.seed, "diverge").weighted(&[4, 1, 1])];
    }
    if !is_set("operator.twin") && operator.full_disk_ms == 0 {
        operator.twin = operator.divergence == Divergence::None
            && fork(scenario.seed, "has twin").chance(TWIN_PERMILLE);
    }
    let mut at_ms = rng.log_range(1, 8_000);
    // An import takes place at bootstrap, and must not be interrupted.
    let is_import = scenario.settings.start.epoch > 0;
    if rng.chance(NO_WARMUP_PERMILLE) && !is_import && !is_set("phases.warmup_ms") {
        scenario.phases.warmup_ms = 1;
    }
    let faults_ms = scenario.phases.faults_ms.min(MS_MAX);
    let mut actions = opening(rng, cluster).into_iter();
    let pause_ms = rng.range(4_000, 20_000);
    while at_ms < faults_ms && operator.plan.len() < ACTIONS_MAX {
        let action = actions
            .next()
            .unwrap_or_else(|| generate_action(rng, cluster));
        operator.plan.push(PlannedAction { at_ms, action });
        at_ms += rng.range(pause_ms / 4, pause_ms * 7 / 4);
    }
    undo_removals(&mut fork(scenario.seed, "undo"), &mut operator.plan);
    let rotation = &mut fork(scenario.seed, "rotation");
    // Each change by files takes a rolling restart, which leaves little time for other actions.
    if rotation.chance(if operator.reconfig_enabled { 250 } else { 50 }) {
        operator
            .plan
            .extend(generate_rotation(rotation, cluster, faults_ms));
        operator.plan.sort_by_key(|planned| planned.at_ms);
    }
    let upgrades = &mut fork(scenario.seed, "upgrades");
    if upgrades.chance(UPGRADE_PERMILLE) {
        if !is_set("operator.previous_release") {
            if upgrades.chance(600) {
                operator.previous_release = (1..=cluster.servers()).collect();
            } else {
                // One member makes the ensemble start at the first level, and is upgraded quickly.
                let member =
                    fork(scenario.seed, "old member").range(1, cluster.members().max(1).into());
                operator.previous_release = vec![member as u16];
                let action = Action::Upgrade { count: 1 };
                operator.plan.insert(0, PlannedAction { at_ms: 0, action });
            }
        }
        operator.plan.extend(generate_upgrade(upgrades, faults_ms));
        operator.plan.sort_by_key(|planned| planned.at_ms);
    }
    // Sometimes add a voter just before the faults end. If a server then cannot find the leader, no
    // later fault causes a failover that would hide the bug.
    if rng.chance(250) {
        let at_ms = faults_ms.saturating_sub(500);
        operator.plan.retain(|planned| planned.at_ms <= at_ms);
        let action = Action::Add {
            count: 1,
            absentee: true,
        };
        operator.plan.push(PlannedAction { at_ms, action });
    }
}

/// Adds a rollout of empty disks to some plans. It begins early, while most ensembles are intact.
fn add_rollout(scenario: &mut Scenario) {
    let rng = &mut fork(scenario.seed, "rollout");
    let permille = if scenario.settings.has(Feature::ReadOnlyMode) {
        READ_ONLY_ROLLOUT_PERMILLE
    } else {
        ROLLOUT_PERMILLE
    };
    let faults_ms = scenario.phases.faults_ms.min(MS_MAX);
    let waits_for_port = fork(scenario.seed, "port probe").chance(PORT_ROLLOUT_PERMILLE);
    if scenario.cluster.voters < 3 || faults_ms == 0 || !(rng.chance(permille) || waits_for_port) {
        return;
    }
    let probe = if waits_for_port {
        HealthProbe::Port
    } else {
        rng.pick(&HealthProbe::STRICT)
    };
    let failover = rng.chance(500);
    let plan = &mut scenario.settings.operator.plan;
    plan.push(PlannedAction {
        at_ms: rng.range(0, faults_ms / 4),
        action: Action::ReplaceAllDisks { probe, failover },
    });
    plan.sort_by_key(|planned| planned.at_ms);
}

/// Adds the reuse of a member's IP address to some plans.
fn add_stranger(scenario: &mut Scenario) {
    let rng = &mut fork(scenario.seed, "stranger");
    let faults_ms = scenario.phases.faults_ms.min(MS_MAX);
    if scenario.cluster.voters < 2 || faults_ms == 0 || !rng.chance(STRANGER_PERMILLE) {
        return;
    }
    let target = generate_target(rng, scenario.cluster);
    let stranger = rng.pick(&Stranger::ALL);
    let plan = &mut scenario.settings.operator.plan;
    plan.push(PlannedAction {
        at_ms: rng.range(0, faults_ms / 2),
        action: Action::ReuseIp { target, stranger },
    });
    plan.sort_by_key(|planned| planned.at_ms);
}

/// Follows some removals with an addition, because few independent actions undo each other.
fn undo_removals(rng: &mut RandomStream, plan: &mut Vec<PlannedAction>) {
    for planned in std::mem::take(plan) {
        plan.push(planned);
        if let Action::Remove { count, .. } = planned.action
            && rng.chance(300)
        {
            let absentee = false;
            let action = Action::Add { count, absentee };
            plan.push(PlannedAction { action, ..planned });
        }
    }
}

/// Generates a move to other machines: the operator adds several voters, removes as many one at a
/// time, and starts the old machines again. Independent actions seldom leave several servers removed.
fn generate_rotation(
    rng: &mut RandomStream,
    cluster: Cluster,
    faults_ms: u64,
) -> Vec<PlannedAction> {
    let count = rng.pick(&[2, 2, 3]);
    let absentee = false;
    let mut actions = vec![Action::Add { count, absentee }];
    actions.extend((0..count).map(|_| Action::Remove {
        target: generate_target(rng, cluster),
        count: 1,
        stop_first: rng.chance(400),
    }));
    actions.push(Action::StartRemoved {
        all: rng.chance(700),
    });
    let at_ms = rng.range(0, faults_ms / 2);
    let planned = |action| PlannedAction { at_ms, action };
    actions.into_iter().map(planned).collect()
}

/// True if the scenario file has values that depend on the size of the cluster.
pub(super) fn names_servers(scenario: &Scenario, file: &ScenarioFile) -> bool {
    let keys = [
        "plan",
        "operator.plan",
        "operator.previous_release",
        "network.links",
    ];
    keys.iter().any(|key| file.has_key(key)) || pins_clients(scenario)
}

/// True if some clients know only certain servers.
pub(super) fn pins_clients(scenario: &Scenario) -> bool {
    let workloads = &scenario.settings.workloads;
    workloads
        .iter()
        .any(|workload| !workload.servers.is_empty())
}

/// The first actions of a plan: a sequence that is risky for a cluster of this size, or none.
fn opening(rng: &mut RandomStream, cluster: Cluster) -> Vec<Action> {
    let remove = |target, stop_first| Action::Remove {
        target,
        count: 1,
        stop_first,
    };
    match cluster.voters {
        _ if rng.chance(300) => Vec::new(),
        1 => vec![
            Action::Add {
                count: 2,
                absentee: false,
            },
            Action::ReplaceDisk {
                target: Target::Server(1),
            },
        ],
        2 => vec![remove(Target::Leader, false)],
        _ if rng.chance(500) => vec![Action::CorruptCandidate {}],
        _ => vec![
            remove(Target::Follower(1), true),
            Action::StartRemoved { all: false },
        ],
    }
}

fn generate_target(rng: &mut RandomStream, cluster: Cluster) -> Target {
    match rng.below(3) {
        0 => Target::Leader,
        1 => Target::Follower(rng.range(1, 4) as u16),
        _ => Target::Server(rng.range(1, cluster.servers().max(1).into()) as u16),
    }
}

pub(super) fn generate_action(rng: &mut RandomStream, cluster: Cluster) -> Action {
    let target = generate_target(rng, cluster);
    let count = rng.pick(&[1, 1, 2]);
    let absentee = rng.chance(250);
    let stop_first = rng.chance(400);
    let restored = rng.chance(600);
    let starts = rng.log_range(1, 12) as u16;
    let wipe = rng.chance(750);
    let remove = Action::Remove {
        target,
        count,
        stop_first,
    };
    let standalone = Action::Standalone {
        target,
        starts,
        wipe,
    };
    let actions = [
        (8, Action::Add { count, absentee }),
        (7, remove),
        (3, Action::ChangeRole { target }),
        (3, Action::StartRemoved { all: count > 1 }),
        (3, Action::Move { target }),
        (3, Action::ReuseAddress { target, restored }),
        (1, Action::MoveAll {}),
        (2, Action::ReplaceDisk { target }),
        (4, standalone),
        (2, Action::RestoreCopy {}),
        (2, Action::CorruptCandidate {}),
        (7, Action::Transfer { target }),
        (
            5,
            Action::LowDisk {
                target,
                all: rng.chance(700),
            },
        ),
    ];
    actions[rng.weighted(&actions.map(|(weight, _)| weight))].1
}

/// Generates upgrades and rollbacks, after which the operator usually raises the feature level.
fn generate_upgrade(rng: &mut RandomStream, faults_ms: u64) -> Vec<PlannedAction> {
    let mut plan = Vec::new();
    let mut at_ms = 0;
    for index in 0..rng.range(0, 3) {
        at_ms += rng.range(0, faults_ms / 6);
        let count = rng.pick(&[1, 2, MACHINES_MAX, MACHINES_MAX]);
        let action = if index % 2 == 0 {
            Action::Upgrade { count }
        } else {
            Action::Rollback { count }
        };
        plan.push(PlannedAction { at_ms, action });
    }
    if rng.chance(800) {
        at_ms += rng.range(0, faults_ms / 6);
        let rollbacks = rng.pick(&[0, 1, 2, MACHINES_MAX]);
        let action = Action::RaiseLevel { rollbacks };
        plan.push(PlannedAction { at_ms, action });
    }
    plan
}
