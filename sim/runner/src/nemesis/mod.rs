//! The nemesis: injects the faults of a plan at their times through a [`FaultInjector`].
//!
//! A state machine without a clock: [`Nemesis::next_ns`] returns when it has something to do,
//! [`Nemesis::step`] does it. The caller reports roles, recoveries, halts and crash points of the
//! servers.
//!
//! The damage budget is asked before any disk is damaged. A fault that cannot be injected is
//! counted as skipped, with the reason. The random choices of a fault depend only on the seed, its
//! time and its kind, so removing one fault from a plan does not change the others. After
//! [`Nemesis::heal`] no fault is active.

mod damage_budget;
mod fault_injector;
mod inject;
mod maintenance;
#[cfg(test)]
mod tests;
mod world;

pub use fault_injector::{Adjustment, Condition, Damage, Endpoint, FaultInjector};
pub use world::{ServerFaults, WorldFaultInjector};

use crate::Subject;
use crate::plan::{CrashPoint, Death, PlannedFault, Target};
use crate::scenario::Scenario;
use damage_budget::DamageBudget;
use gamekeeper_rundir::Outcome;
use gamekeeper_world::lock;
use gamekeeper_world::random::RandomStream;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

const NS_PER_MS: u64 = 1_000_000;
const NOT_REACHED: &str = "the server did not reach the crash point";
/// How long a server that was killed at a crash point may take to reach it again.
const ARMED_AGAIN_NS: u64 = 1_000 * NS_PER_MS;

/// What the faults do to a server at the moment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Disturbance {
    /// It runs with an intact disk, and no fault stops it or slows it down.
    pub works: bool,
    /// Faults of its links to other servers.
    pub links: BTreeSet<(u16, LinkFault)>,
    /// No client is cut off from it.
    pub reaches_clients: bool,
    /// How often its connections were broken.
    pub breaks: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum LinkFault {
    CutTo,
    CutFrom,
    Clogged,
    CorruptTo,
    CorruptFrom,
    /// One of the two cannot resolve the name of the other.
    Unresolved,
}

pub struct Nemesis {
    seed: u64,
    servers: u16,
    /// The servers that vote at the moment, sorted.
    voters: Vec<u16>,
    clients: u32,
    restart_ns: u64,
    /// After this time without an answer from its followers a leader gives up.
    leader_timeout_ns: u64,
    heal_core_only: bool,
    schedule: BTreeMap<(u64, u64), Action>,
    scheduled: u64,
    damage_budget: DamageBudget,
    tracked: BTreeMap<u16, TrackedServer>,
    conditions: BTreeMap<Condition, u32>,
    adjustments: BTreeMap<Adjustment, Vec<i64>>,
    counts: FaultCounts,
}

/// What a nemesis has done so far. Clones share it, and can be read after a panic.
#[derive(Clone, Default)]
pub struct FaultCounts(Arc<Mutex<Counts>>);

#[derive(Default)]
struct Counts {
    /// By kind.
    injected: BTreeMap<String, u64>,
    /// By kind and reason.
    skipped: BTreeMap<String, u64>,
    killed: u64,
}

impl FaultCounts {
    pub fn add_to(&self, outcome: &mut Outcome) {
        let counts = lock(&self.0);
        outcome.faults = counts.injected.clone();
        outcome.skipped = counts.skipped.clone();
        outcome.crashes = counts.killed;
    }

    fn inject(&self, kind: &str) {
        *lock(&self.0).injected.entry(kind.into()).or_default() += 1;
    }
}

/// What the nemesis knows of a server.
#[derive(Clone, Copy, Debug, Default)]
struct TrackedServer {
    down: bool,
    /// It is down until [`Nemesis::start_server`] is called.
    stopped: bool,
    /// It has received SIGTERM and has not exited yet.
    is_terminating: bool,
    /// The epoch in which it leads.
    leading: Option<u64>,
    armed: Option<Armed>,
    breaks: u64,
}

/// A kill that waits until the server reaches a point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Armed {
    point: CrashPoint,
    death: Death,
    /// How often, with this time.
    times: u64,
    /// Distinguishes it from a later one at the same point.
    until_ns: u64,
}

#[derive(Clone, Debug)]
enum Action {
    Inject(PlannedFault),
    End(Vec<Condition>),
    UndoAdjustment(Adjustment, i64),
    Start(u16),
    /// Kill the server of a crash loop again.
    Again {
        server: u16,
        death: Death,
        left: u64,
        up_ns: u64,
        down_ns: u64,
    },
    Arm(u16, Armed),
    Disarm(u16, Armed),
    /// Restore the disk that was remembered.
    Rollback(u16),
}

impl Nemesis {
    /// The times of the plan count from `chaos_ns`.
    pub fn new<S>(
        scenario: &Scenario<S>,
        subject: &Subject,
        clients: u32,
        chaos_ns: u64,
    ) -> Nemesis {
        let servers = scenario.cluster.servers();
        let negative = scenario
            .plan
            .iter()
            .any(|p| p.fault.is_outside_fault_model());
        let mut nemesis = Nemesis {
            seed: scenario.seed,
            servers,
            voters: (1..=scenario.cluster.voters).collect(),
            clients,
            restart_ns: subject.restart_ms * NS_PER_MS,
            leader_timeout_ns: subject.leader_timeout_ms * NS_PER_MS,
            heal_core_only: scenario.phases.heal_core_only,
            schedule: BTreeMap::new(),
            scheduled: 0,
            damage_budget: DamageBudget::new(scenario.cluster.voters, subject.tolerated, negative),
            tracked: (1..=servers)
                .map(|id| (id, TrackedServer::default()))
                .collect(),
            conditions: BTreeMap::new(),
            adjustments: BTreeMap::new(),
            counts: FaultCounts::default(),
        };
        for spare in scenario.cluster.members() + 1..=servers {
            let tracked = nemesis.server_mut(spare);
            (tracked.down, tracked.stopped) = (true, true);
        }
        for planned in &scenario.plan {
            let at_ns = chaos_ns + planned.at_ms * NS_PER_MS;
            nemesis.schedule_action(at_ns, Action::Inject(planned.clone()));
        }
        nemesis
    }

    /// Virtual time of the next action.
    pub fn next_ns(&self) -> Option<u64> {
        self.schedule.keys().next().map(|(at, _)| *at)
    }

    pub fn step(&mut self, now_ns: u64, injector: &mut dyn FaultInjector) {
        while let Some(entry) = self.schedule.first_entry()
            && entry.key().0 <= now_ns
        {
            // Times of follow-up actions count from when this one was due.
            let due_ns = entry.key().0;
            let action = entry.remove();
            self.perform(due_ns, action, injector);
        }
    }

    pub fn counts(&self) -> FaultCounts {
        self.counts.clone()
    }

    fn up(&self) -> Vec<u16> {
        let up = self.tracked.iter().filter(|(_, p)| !p.down);
        up.map(|(server, _)| *server).collect()
    }

    /// True while no host name resolves.
    pub fn has_name_outage(&self) -> bool {
        let mut conditions = self.conditions.keys();
        conditions.any(|condition| matches!(condition, Condition::NameOutage(_)))
    }

    pub fn disturbances(&self) -> BTreeMap<u16, Disturbance> {
        let disturbance = |(server, tracked): (&u16, &TrackedServer)| {
            let disturbance = Disturbance {
                works: !tracked.down
                    && !tracked.is_terminating
                    && !self.damage_budget.is_damaged(*server),
                reaches_clients: true,
                links: BTreeSet::new(),
                breaks: tracked.breaks,
            };
            (*server, disturbance)
        };
        let mut all: BTreeMap<_, _> = self.tracked.iter().map(disturbance).collect();
        let mut link = |a: u16, b: u16, to: LinkFault, from: LinkFault| {
            all.entry(a).and_modify(|d| _ = d.links.insert((b, to)));
            all.entry(b).and_modify(|d| _ = d.links.insert((a, from)));
        };
        let (mut slowed, mut cut_off) = (BTreeSet::new(), BTreeSet::new());
        for condition in self.conditions.keys() {
            match *condition {
                Condition::Cut(Endpoint::Server(a), Endpoint::Server(b)) => {
                    link(a, b, LinkFault::CutTo, LinkFault::CutFrom);
                }
                Condition::Clogged(a, b) => link(a, b, LinkFault::Clogged, LinkFault::Clogged),
                Condition::Corrupting(a, b) => {
                    link(a, b, LinkFault::CorruptTo, LinkFault::CorruptFrom);
                }
                Condition::Refusing(server)
                | Condition::Paused(server)
                | Condition::DiskFull(server)
                | Condition::DiskStuck(server) => _ = slowed.insert(server),
                Condition::Cut(Endpoint::Server(server), _)
                | Condition::Cut(_, Endpoint::Server(server)) => _ = cut_off.insert(server),
                Condition::Cut(..) | Condition::NameOutage(_) | Condition::Armed(..) => {}
            }
        }
        for (adjustment, amounts) in &self.adjustments {
            if !amounts.is_empty() {
                slowed.insert(adjustment.server());
            }
        }
        for server in slowed {
            all.entry(server).and_modify(|d| d.works = false);
        }
        for server in cut_off {
            all.entry(server).and_modify(|d| d.reaches_clients = false);
        }
        all
    }

    /// A running server leads, in this epoch, or not. `is_whole`: it has all data again that damage took, and a
    /// voter its vote.
    pub fn observe_role(
        &mut self,
        server: u16,
        leading: Option<u64>,
        is_whole: bool,
        injector: &dyn FaultInjector,
    ) {
        self.server_mut(server).leading = leading;
        if is_whole && self.damage_budget.is_damaged(server) {
            self.damage_budget
                .record_serving(server, !injector.has_damage(server));
        }
    }

    pub fn observe_recovery(&mut self, server: u16) {
        self.damage_budget.record_recovery(server);
    }

    /// A server halted itself. It is started again after a while, as by a supervisor.
    pub fn observe_halt(&mut self, now_ns: u64, server: u16, injector: &mut dyn FaultInjector) {
        if self.server_mut(server).down {
            return;
        }
        self.mark_down(server, injector);
        // The process has ended, but its host still has its connections.
        injector.kill(server, Death::Crash, 0);
        self.schedule_action(now_ns + self.restart_ns, Action::Start(server));
    }

    /// A server stopped at the point at which it is to be killed.
    pub fn observe_crash_point(
        &mut self,
        now_ns: u64,
        server: u16,
        injector: &mut dyn FaultInjector,
    ) {
        let Some(armed) = self.server_mut(server).armed.take() else {
            return;
        };
        self.end(&[Condition::Armed(server, armed.point)], injector);
        if self.server_mut(server).down {
            return;
        }
        self.counts.inject("kill-at");
        let draw = self.draw(now_ns / NS_PER_MS, "kill-at");
        self.mark_down(server, injector);
        injector.kill(server, armed.death, draw);
        let start_ns = now_ns + self.restart_ns;
        self.schedule_action(start_ns, Action::Start(server));
        if armed.times > 1 {
            let again = Armed {
                times: armed.times - 1,
                until_ns: start_ns + ARMED_AGAIN_NS,
                ..armed
            };
            self.schedule_action(start_ns, Action::Arm(server, again));
        }
    }

    /// Ends all faults. Starts every server again, or all but as many voters as may be missing, and
    /// returns the servers that have to work from now on.
    pub fn heal(&mut self, injector: &mut dyn FaultInjector) -> Vec<u16> {
        self.end_faults(self.heal_core_only, injector)
    }

    /// Ends all faults and starts every server that a fault has killed.
    pub fn heal_all(&mut self, injector: &mut dyn FaultInjector) {
        self.end_faults(false, injector);
    }

    fn end_faults(&mut self, core_only: bool, injector: &mut dyn FaultInjector) -> Vec<u16> {
        self.schedule.clear();
        for (condition, _) in std::mem::take(&mut self.conditions) {
            injector.set(condition, false);
        }
        for (adjustment, _) in std::mem::take(&mut self.adjustments) {
            injector.adjust(adjustment, 0);
        }
        let mut draws = gamekeeper_world::random::fork(self.seed, "core");
        let dead = if core_only {
            self.choose_dead(&mut draws, injector)
        } else {
            Vec::new()
        };
        // The others then know only what is durable, and none of them leads already.
        let power_fails = !dead.is_empty() && draws.chance(500);
        for server in self.all() {
            if self.server_mut(server).armed.take().is_some() {
                self.skip("kill-at", NOT_REACHED);
            }
            let death = match power_fails {
                true => Death::PowerCut,
                false => Death::Crash,
            };
            let dies =
                power_fails || dead.contains(&server) || self.server_mut(server).is_terminating;
            if !self.server_mut(server).down && dies {
                self.mark_down(server, injector);
                injector.kill(server, death, draws.word());
            }
            if self.server_mut(server).down && !dead.contains(&server) {
                self.start(server, injector);
            }
        }
        self.all()
            .into_iter()
            .filter(|s| !dead.contains(s))
            .collect()
    }

    /// Half of the time servers that are down already, else those that are up: then the others, which may
    /// be far behind, have to work with what is left. Never a damaged one: dead and damaged voters
    /// together must not be more than f.
    fn choose_dead(&self, draws: &mut RandomStream, injector: &dyn FaultInjector) -> Vec<u16> {
        let mut voters = self.voters.clone();
        draws.shuffle(&mut voters);
        voters.retain(|server| !self.damage_budget.is_damaged(*server));
        let chosen_down = draws.chance(500);
        voters.sort_by_key(|server| self.tracked[server].down != chosen_down);
        let mut dead = Vec::new();
        for server in voters {
            let is_lost = |id| self.damage_budget.is_damaged(id) || dead.contains(&id);
            if dead.len() < self.damage_budget.spare_voters()
                && injector.is_spared(server, &is_lost)
            {
                dead.push(server);
            }
        }
        dead
    }

    fn perform(&mut self, now_ns: u64, action: Action, injector: &mut dyn FaultInjector) {
        match action {
            Action::Inject(planned) => self.inject(now_ns, &planned, injector),
            Action::End(conditions) => self.end(&conditions, injector),
            Action::UndoAdjustment(adjustment, amount) => {
                self.undo_adjustment(adjustment, amount, injector)
            }
            Action::Start(server) => self.start(server, injector),
            Action::Again {
                server,
                death,
                left,
                up_ns,
                down_ns,
            } => {
                if !self.server_mut(server).down {
                    let draw = self.draw(now_ns / NS_PER_MS, "crash-loop");
                    self.mark_down(server, injector);
                    injector.kill(server, death, draw);
                    self.schedule_action(now_ns + down_ns, Action::Start(server));
                }
                if left > 0 {
                    let again = Action::Again {
                        server,
                        death,
                        left: left - 1,
                        up_ns,
                        down_ns,
                    };
                    self.schedule_action(now_ns + down_ns + up_ns, again);
                }
            }
            Action::Rollback(server) => {
                if !self.server_mut(server).down {
                    let draw = self.draw(now_ns / NS_PER_MS, "rollback");
                    self.mark_down(server, injector);
                    injector.kill(server, Death::PowerCut, draw);
                    self.schedule_action(now_ns + self.restart_ns, Action::Start(server));
                }
                injector.damage(server, Damage::Rollback, 0);
                injector.suspend_invariants();
            }
            Action::Arm(server, armed) => {
                let tracked = self.server_mut(server);
                if !tracked.down && tracked.armed.is_none() {
                    tracked.armed = Some(armed);
                    self.begin(&[Condition::Armed(server, armed.point)], injector);
                    self.schedule_action(armed.until_ns, Action::Disarm(server, armed));
                }
            }
            Action::Disarm(server, armed) => {
                if self.server_mut(server).armed == Some(armed) {
                    self.server_mut(server).armed = None;
                    self.end(&[Condition::Armed(server, armed.point)], injector);
                    self.skip("kill-at", NOT_REACHED);
                }
            }
        }
    }

    fn begin(&mut self, conditions: &[Condition], injector: &mut dyn FaultInjector) {
        for condition in conditions {
            let count = self.conditions.entry(*condition).or_default();
            *count += 1;
            if *count == 1 {
                injector.set(*condition, true);
            }
        }
    }

    fn end(&mut self, conditions: &[Condition], injector: &mut dyn FaultInjector) {
        for condition in conditions {
            // Conditions of a server end with its process.
            let Some(count) = self.conditions.get_mut(condition) else {
                continue;
            };
            *count -= 1;
            if *count == 0 {
                self.conditions.remove(condition);
                injector.set(*condition, false);
            }
        }
    }

    fn adjust(&mut self, adjustment: Adjustment, amount: i64, injector: &mut dyn FaultInjector) {
        let amounts = self.adjustments.entry(adjustment).or_default();
        amounts.push(amount);
        injector.adjust(adjustment, amounts.iter().sum());
    }

    fn undo_adjustment(
        &mut self,
        adjustment: Adjustment,
        amount: i64,
        injector: &mut dyn FaultInjector,
    ) {
        let amounts = self.adjustments.entry(adjustment).or_default();
        if let Some(at) = amounts.iter().position(|a| *a == amount) {
            amounts.remove(at);
        }
        injector.adjust(adjustment, amounts.iter().sum());
    }

    /// A pause or an armed crash point ends with the process.
    fn mark_down(&mut self, server: u16, injector: &mut dyn FaultInjector) {
        lock(&self.counts.0).killed += 1;
        let tracked = self.server_mut(server);
        tracked.down = true;
        tracked.breaks += 1;
        tracked.is_terminating = false;
        tracked.leading = None;
        if let Some(Armed { point, .. }) = tracked.armed.take() {
            self.end(&[Condition::Armed(server, point)], injector);
            self.skip("kill-at", "killed before it reached the crash point");
        }
        let paused = Condition::Paused(server);
        if self.conditions.remove(&paused).is_some() {
            injector.set(paused, false);
            // Else it would also end the next one.
            let is_end =
                |action: &Action| matches!(action, Action::End(ended) if *ended == [paused]);
            self.schedule.retain(|_, action| !is_end(action));
        }
    }

    fn start(&mut self, server: u16, injector: &mut dyn FaultInjector) {
        let tracked = self.server_mut(server);
        if !tracked.stopped && std::mem::take(&mut tracked.down) {
            injector.start(server);
        }
    }

    fn skip(&mut self, kind: &str, reason: &str) {
        let name = format!("{kind} ({reason})");
        *lock(&self.counts.0).skipped.entry(name).or_default() += 1;
    }

    fn schedule_action(&mut self, at_ns: u64, action: Action) {
        self.scheduled += 1;
        self.schedule.insert((at_ns, self.scheduled), action);
    }

    /// A random number for a fault: a function of seed, time and kind. The label must not change,
    /// or every seed becomes another run.
    fn draw(&self, at_ms: u64, kind: &str) -> u64 {
        gamekeeper_world::random::fork(self.seed, &format!("strike {kind} {at_ms}")).word()
    }

    fn all(&self) -> Vec<u16> {
        (1..=self.servers).collect()
    }

    fn server_mut(&mut self, server: u16) -> &mut TrackedServer {
        self.tracked
            .get_mut(&server)
            .expect("only servers of the scenario are reported")
    }

    /// The server that a target means at the moment. A fault for a server that was stopped for
    /// maintenance hits a voter instead.
    pub fn resolve(&self, target: Target) -> u16 {
        match target {
            Target::Server(id) if self.tracked[&id].stopped => {
                self.voters[usize::from(id) % self.voters.len()]
            }
            Target::Server(id) => id,
            Target::Leader => self.leader(),
            Target::Follower(nth) => {
                let leader = self.leader();
                let others: Vec<u16> = self
                    .voters
                    .iter()
                    .copied()
                    .filter(|s| *s != leader)
                    .collect();
                match others.len() {
                    0 => leader,
                    len => others[(usize::from(nth) - 1) % len],
                }
            }
        }
    }

    /// The leader with the latest epoch, or the first running voter if there is none.
    fn leader(&self) -> u16 {
        let led = self.tracked.iter().filter(|(_, p)| !p.down);
        let latest = led.max_by_key(|(_, p)| p.leading);
        match latest {
            Some((server, p)) if p.leading.is_some() => *server,
            Some(_) | None => (self.voters.iter().copied())
                .find(|s| !self.tracked[s].down)
                .unwrap_or(self.voters[0]),
        }
    }
}
