//! `Liveness` of clients, checked during the whole run.
//!
//! A server is **available** while it, its leader and a quorum that follows that leader are healthy
//! and connected. The cluster is **stable** once its servers and the links between them have had no
//! fault, operator action or reconfiguration for some time. The checks are:
//!
//! * A healthy server closes no client connection. [`Exemption`] lists the exceptions.
//! * A [`SingleFault`] disconnects no client if it and the recovery take under half of `syncLimit`
//!   and a quarter of the session timeout. For a sole voter, only the second bound applies.
//! * An available server responds to pings and requests within a deadline. A leadership transfer
//!   pauses writes for up to a leader timeout and a ping interval; the deadline restarts after that.
//! * A healthy leader applies its own removal before any other server does, so that it can reply to
//!   the `reconfig`. A leader is exempt if its disk lags by more than a leader timeout.
//! * While the cluster is stable, no server stops serving.
//! * An available leader expires the session of an unresponsive client, and no leader expires a
//!   live session; see [`super::session_timeouts`].

use super::healthy_quorum::{ClusterHealth, HealthyQuorum};
use super::run_state::RunState;
use super::session_timeouts::{Deadline, SessionTimeouts};
use super::single_fault::SingleFault;
use crate::exemption::Exemption;
use crate::scenario::{Delays, Scenario, TIMEOUT_TICKS_MAX, election_ms_max, meets_conditions};
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{Epoch, Probe, ServerId, SessionId, Zxid};
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_reports::rundir::{Evidence, Source, seconds};
use gamekeeper_runner::plan::Fault;
use gamekeeper_workload::{LostConnection, Outstanding};
use std::collections::{BTreeMap, BTreeSet};

/// After a partition, held data is retransmitted within this time.
const RETRANSMIT_MS: u64 = 500;
/// How long a busy server may need for a response even if network and disk are fast.
const RESPONSE_MS_MIN: u64 = 300;
/// A request may wait behind this many commits, because the generated limits are small.
const COMMITS_PER_REQUEST_MAX: u64 = 8;
/// An election and a synchronisation take at most as long as this many commits.
const COMMITS_PER_ELECTION_MAX: u64 = 4;
/// The history that a leader retains whatever the size of the tree, unless its limits are lower.
const HISTORY_BYTES_MIN: u64 = 8 << 20;
const HISTORY_ENTRIES_MIN: u64 = 10_000;

/// An interval in which a server was unavailable, in nanoseconds.
#[derive(Clone, Copy, Debug)]
struct Outage {
    start: u64,
    /// `None` while the outage lasts.
    end: Option<u64>,
    /// The first reason for which the server need not keep its clients.
    exemption: Option<Exemption>,
    /// The server could take part in an election with a healthy quorum throughout.
    could_elect: bool,
}

impl Default for Outage {
    /// The outage with which a run begins.
    fn default() -> Outage {
        Outage {
            start: 0,
            end: None,
            exemption: Some(Exemption::Unavailable),
            could_elect: false,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct ServerHistory {
    breaks: u64,
    /// The last time at which the server was down, or a fault broke its connections.
    broken_ns: u64,
    snapshots: u64,
    /// The last zxid that the server had applied when the last fault began.
    applied: Zxid,
    /// The time at which the server became healthy. `reachable_since` is the time at which it also
    /// became reachable by all clients.
    healthy_since: Option<u64>,
    reachable_since: Option<u64>,
    /// Like `healthy_since`, except that a graceful shutdown does not count as a fault.
    faultless_since: Option<u64>,
    outage: Outage,
}

/// What has happened in the run since the last check.
pub(super) struct Observed<'a> {
    pub cluster_health: &'a ClusterHealth,
    /// The operator is in the middle of an action.
    pub is_operator_busy: bool,
    pub injected: Vec<Fault>,
    pub lost: Vec<LostConnection>,
    /// True if the server may have closed a connection because its session has moved.
    pub has_moved: &'a dyn Fn(&LostConnection) -> bool,
    pub outstanding: Vec<Outstanding>,
}

#[derive(Debug)]
pub struct HealthyClients {
    delays: Delays,
    tick_ms: u64,
    sync_limit_ms: u64,
    history_entries: u64,
    history_bytes: u64,
    /// How long the cluster must be free of faults before it is stable.
    settle_ns: u64,
    meets_conditions: bool,
    servers: BTreeMap<ServerId, ServerHistory>,
    /// When each pair of servers last had a link fault.
    link_fault_ns: BTreeMap<(ServerId, ServerId), u64>,
    /// The cluster's health at the last check.
    before: ClusterHealth,
    /// The number of events other than faults that justify a role change: reconfigurations,
    /// exhausted zxid counters and transfers of the leadership.
    causes: u64,
    /// The number of leadership transfers that have begun.
    transfers: u64,
    /// The time by which the last leadership transfer must have ended.
    transfer_deadline_ns: u64,
    /// The number of times that a server had stopped serving, as of the last check.
    role_losses: u64,
    /// The time of the last check, and the leader at that time.
    checked: (u64, Option<ServerId>),
    /// The most recent leader, even if it has stopped.
    last_leader: Option<ServerId>,
    /// The time of the last check before the current leader was established. `None` during an
    /// election.
    led_after_ns: Option<u64>,
    stable_since_ns: u64,
    /// What last made the cluster unstable.
    disturbance: Exemption,
    /// The last fault, if nothing else has disturbed the cluster shortly before it or since.
    single_fault: Option<SingleFault>,
}

impl HealthyClients {
    pub fn new(scenario: &Scenario) -> HealthyClients {
        let timing = &scenario.settings.timing;
        let sizes = &scenario.settings.sizes;
        HealthyClients {
            delays: Delays::of(scenario),
            tick_ms: timing.tick_ms,
            sync_limit_ms: timing.tick_ms * timing.sync_limit,
            history_entries: sizes.history_entries_max.min(HISTORY_ENTRIES_MIN),
            history_bytes: sizes.history_bytes_max.min(HISTORY_BYTES_MIN),
            settle_ns: election_ms_max(timing) / 2 * NS_PER_MS,
            meets_conditions: meets_conditions(scenario),
            servers: BTreeMap::new(),
            link_fault_ns: BTreeMap::new(),
            before: ClusterHealth::new(),
            causes: 0,
            transfers: 0,
            transfer_deadline_ns: 0,
            role_losses: 0,
            checked: (0, None),
            last_leader: None,
            led_after_ns: None,
            stable_since_ns: 0,
            disturbance: Exemption::RecentFault,
            single_fault: None,
        }
    }

    /// Runs the checks and returns the violation, if any. Call this after
    /// [`HealthyQuorum::check`].
    pub(super) fn check(
        &mut self,
        now_ns: u64,
        quorum: &HealthyQuorum,
        observed: &Observed<'_>,
        state: &RunState,
    ) -> Option<Vec<Evidence>> {
        self.update_single_fault(now_ns, observed, state);
        self.update_health(now_ns, observed, state);
        self.update_outages(now_ns, quorum, state);
        self.update_leader(now_ns, state.leader());
        let role_losses = std::mem::replace(&mut self.role_losses, state.role_losses.0);
        let mut lost = observed.lost.iter();
        let mut overdue = observed
            .outstanding
            .iter()
            .filter(|request| request.since + self.request_ns_max() <= now_ns);
        let excuse = |exemption| state.exemptions.grant_any(exemption);
        let mut records = if role_losses < state.role_losses.0 && !excuse(self.instability(now_ns))
        {
            let since = seconds(self.stable_since_ns);
            let what = format!("stopped serving, although there was no fault after {since}");
            vec![
                state
                    .source(ServerId(state.role_losses.1), now_ns)
                    .cite(what),
            ]
        } else if let Some(leader) = self.find_abandoned_leader(now_ns, state) {
            let what = "was a healthy leader, but its removal took effect before it could reply \
                        to the reconfig";
            vec![state.source(leader, now_ns).cite(what)]
        } else if let Some(lost) = lost.find(|lost| {
            !excuse(self.excuse_loss(lost, state))
                && !excuse((observed.has_moved)(lost).then_some(Exemption::LateConnect))
        }) {
            describe_lost(lost)
        } else if let Some(request) =
            overdue.find(|request| !excuse(self.excuse_wait(now_ns, request)))
        {
            let since = seconds(
                self.available_since(request.server, request.connected)
                    .ok()?,
            );
            let what = format!("that server has had a healthy leader and quorum since {since}");
            vec![
                format!("{request}, although {what}").into(),
                Evidence::stall(request.since),
            ]
        } else {
            vec![self.check_expiry(now_ns, state)?]
        };
        let sessions = observed.outstanding.iter();
        records.extend(state.describe(sessions.map(|request| SessionId(request.session))));
        Some(records)
    }

    /// The checks that are *armed*: those whose preconditions hold at the moment.
    pub fn armed(
        &self,
        now_ns: u64,
        state: &RunState,
    ) -> impl Iterator<Item = &'static str> + use<> {
        let mut servers = self.servers.values();
        let is_available = servers.any(|s| s.outage.end.is_some() && s.reachable_since.is_some());
        let checks = [
            (
                "clients kept and served",
                is_available && self.meets_conditions,
            ),
            ("stability", self.is_stable(now_ns)),
            ("expiry", self.expiring_leader(state).is_some()),
            (
                "live sessions kept",
                self.prompt(now_ns).next().is_some() && !state.invariants.is_suspended(),
            ),
        ];
        checks
            .into_iter()
            .filter(|(_, is)| *is)
            .map(|(name, _)| name)
    }

    fn update_leader(&mut self, now_ns: u64, leader: Option<ServerId>) {
        let (checked_ns, before) = std::mem::replace(&mut self.checked, (now_ns, leader));
        self.last_leader = leader.or(self.last_leader);
        if leader.is_some() && leader != before {
            self.led_after_ns = Some(checked_ns);
        } else if leader.is_none() && before.is_none() {
            self.led_after_ns = None;
        }
    }

    pub fn is_stable(&self, now_ns: u64) -> bool {
        self.instability(now_ns).is_none()
    }

    fn instability(&self, now_ns: u64) -> Option<Exemption> {
        first_of([
            (!self.meets_conditions, Exemption::TimingConditions),
            (
                now_ns < self.stable_since_ns + self.settle_ns,
                self.disturbance,
            ),
        ])
    }

    /// The servers that have been available for long enough to have no backlog from an outage.
    fn prompt(&self, now_ns: u64) -> impl Iterator<Item = ServerId> {
        self.servers.iter().filter_map(move |(id, history)| {
            let is_prompt = history.outage.end? + self.request_ns_max() <= now_ns;
            (is_prompt && self.meets_conditions).then_some(*id)
        })
    }

    /// Call this after [`HealthyClients::check`].
    pub fn publish_prompt(&self, now_ns: u64, timeouts: &mut SessionTimeouts) {
        let report_ns = self.renewal_ns() + RESPONSE_MS_MIN * NS_PER_MS;
        timeouts.set_prompt(now_ns, self.prompt(now_ns).collect(), report_ns);
    }

    /// Call this first, because it needs the cluster's condition before the new faults.
    fn update_single_fault(&mut self, now_ns: u64, observed: &Observed<'_>, state: &RunState) {
        if !observed.injected.is_empty() {
            let is_settled = |(server, history): (&ServerId, &ServerHistory)| {
                let since = [history.reachable_since, history.outage.end];
                let is_old = |ns: u64| ns + self.settle_ns / 2 <= now_ns;
                state.statuses[server].role.is_none()
                    || since.iter().all(|ns| ns.is_some_and(is_old))
            };
            let was_settled = self.is_stable(now_ns) && self.servers.iter().all(is_settled);
            let election_ms = COMMITS_PER_ELECTION_MAX * self.delays.commit_ms();
            let recovery_ns = self.aftermath_ns() + election_ms * NS_PER_MS;
            let fault = SingleFault::begin(now_ns, &observed.injected, &self.before, recovery_ns);
            self.single_fault = fault.filter(|_| was_settled);
            for (server, history) in &mut self.servers {
                history.applied = state.statuses[server].applied.unwrap_or_default().0;
            }
        }
        if let Some(fault) = &mut self.single_fault {
            fault.observe(now_ns, observed.cluster_health);
        }
    }

    /// How long a fault has consequences after its end: retransmissions, and timeouts that are
    /// about to fire.
    fn aftermath_ns(&self) -> u64 {
        (RETRANSMIT_MS + 2 * self.delays.leader_timeout_ms) * NS_PER_MS
    }

    fn update_health(&mut self, now_ns: u64, observed: &Observed<'_>, state: &RunState) {
        let mut is_stable = true;
        for (id, health) in observed.cluster_health {
            let server = ServerId(*id);
            let deployment = &state.deployment;
            let history = self.servers.entry(server).or_default();
            let is_broken = std::mem::replace(&mut history.breaks, health.breaks) != health.breaks;
            if is_broken || state.statuses[&server].is_exiting {
                self.single_fault = None;
            }
            let is_faultless = (health.works || health.is_stopping)
                && !is_broken
                && deployment.moving != Some(server)
                && !deployment.files[&server].is_hidden;
            let is_healthy = is_faultless && health.works;
            let since = |before: Option<u64>, holds: bool| holds.then(|| before.unwrap_or(now_ns));
            history.faultless_since = since(history.faultless_since, is_faultless);
            history.healthy_since = since(history.healthy_since, is_healthy);
            let is_reachable = is_healthy && health.reaches_clients;
            history.reachable_since = since(history.reachable_since, is_reachable);
            // A fault that has just ended counts as active until now.
            let before = self.before.get(id).into_iter().flat_map(|d| &d.links);
            for (other, _) in health.links.iter().chain(before) {
                self.link_fault_ns
                    .insert((server, ServerId(*other)), now_ns);
            }
            let is_down = state.statuses[&server].role.is_none();
            if is_down || is_broken {
                history.broken_ns = now_ns;
            }
            let is_unchanged = self.before.get(id).is_some_and(|before| {
                (before.works, before.is_stopping, &before.links)
                    == (health.works, health.is_stopping, &health.links)
            });
            is_stable &=
                is_unchanged && !is_broken && (is_down || is_healthy && health.links.is_empty());
        }
        self.before.clone_from(observed.cluster_health);
        let probe = |probe| state.probes.get(&probe).copied().unwrap_or_default();
        let transfers = probe(Probe::TransferBegan);
        if std::mem::replace(&mut self.transfers, transfers) != transfers {
            let pause_ms = self.delays.leader_timeout_ms + self.delays.ping_ms;
            self.transfer_deadline_ns = now_ns + pause_ms * NS_PER_MS;
        }
        let causes = state.invariants.configuration_count() as u64
            + probe(Probe::CounterExhausted)
            + probe(Probe::Transferred);
        let is_planned = std::mem::replace(&mut self.causes, causes) != causes;
        if is_planned || observed.is_operator_busy {
            self.single_fault = None;
        }
        if let Some(disturbance) = first_of([
            (is_planned, Exemption::PlannedRoleChange),
            (observed.is_operator_busy, Exemption::OperatorAction),
            (!is_stable, Exemption::RecentFault),
        ]) {
            self.stable_since_ns = now_ns;
            self.disturbance = disturbance;
        }
    }

    fn update_outages(&mut self, now_ns: u64, quorum: &HealthyQuorum, state: &RunState) {
        let recovered_ns = self.aftermath_ns();
        let is_healthy_for = |server: ServerId, ns: u64| {
            let since = self.servers[&server].healthy_since;
            since.is_some_and(|since| since + ns <= now_ns)
        };
        let is_linked_for = |a: ServerId, b: ServerId, ns: u64| {
            let last = self.link_fault_ns.get(&(a, b));
            last.is_none_or(|last| last + ns <= now_ns)
        };
        let follows = |server: ServerId, leader: ServerId| {
            let has_role = match state.statuses[&server].role {
                Some(Role::Leading { .. }) => server == leader,
                Some(Role::Following { leader: own, .. } | Role::Observing { leader: own, .. }) => {
                    own == leader
                }
                _ => false,
            };
            has_role
                && is_healthy_for(server, recovered_ns)
                && is_linked_for(server, leader, recovered_ns)
        };
        let leader = state.leader().filter(|leader| {
            follows(*leader, *leader) && quorum.is_met(|voter| follows(voter, *leader))
        });
        // Other voters may still follow a faulty leader, and so prevent an election.
        let is_leader_faulty = state.leader().is_some_and(|leader| {
            let mut links = self.before[&leader.0].links.iter();
            let since = self.servers[&leader].faultless_since;
            since.is_none_or(|since| since + recovered_ns > now_ns) || links.next().is_some()
        });
        // A voter that was partitioned from the last leader can miss that leader's crash. Such a
        // voter joins the election only after a timeout, so it does not count toward the quorum.
        let may_miss_crash = |voter| {
            (self.last_leader).is_some_and(|last| !is_linked_for(voter, last, self.settle_ns))
        };
        let can_elect = |server: ServerId| {
            let is_near = |voter| {
                is_healthy_for(voter, self.settle_ns)
                    && is_linked_for(server, voter, self.settle_ns)
            };
            let is_ready = |voter| is_near(voter) && !may_miss_crash(voter);
            !is_leader_faulty && is_ready(server) && quorum.is_met(is_ready)
        };
        let servers = self.servers.keys().copied();
        let available: BTreeSet<ServerId> = servers
            .clone()
            .filter(|server| leader.is_some_and(|leader| follows(*server, leader)))
            .collect();
        let electors: BTreeSet<ServerId> = servers.filter(|server| can_elect(*server)).collect();
        let renewal_ns = self.renewal_ns();
        for (server, history) in &mut self.servers {
            let outage = &mut history.outage;
            let snapshots = state.statuses[server].snapshots_installed;
            let has_installed = std::mem::replace(&mut history.snapshots, snapshots) != snapshots;
            if available.contains(server) && !has_installed {
                outage.end.get_or_insert(now_ns);
                continue;
            }
            // Two outages in quick succession count as one, because the server had no time to renew
            // its leases in between.
            if outage
                .end
                .take()
                .is_some_and(|end| end + renewal_ns < now_ns)
            {
                outage.start = now_ns;
                outage.exemption = None;
                outage.could_elect = true;
            }
            let is_member =
                state.deployment.desired.contains(*server) && state.statuses[server].is_member;
            let own = first_of([
                (has_installed, Exemption::SnapshotInstalled),
                (!is_member, Exemption::NotMember),
            ]);
            outage.exemption = outage.exemption.or(own);
            outage.could_elect &= electors.contains(server);
            if available.contains(server) {
                outage.end = Some(now_ns);
            }
        }
    }

    /// The time that an available server needs to renew its session leases and to confirm that it
    /// is not stale.
    fn renewal_ns(&self) -> u64 {
        (self.delays.renewal_ms() + self.delays.commit_ms()) * NS_PER_MS
    }

    /// The current or last outage of the server of a connection that began at `connected`.
    fn outage_of(&self, server: u32, connected: u64) -> Result<Outage, Exemption> {
        if !self.meets_conditions {
            return Err(Exemption::TimingConditions);
        }
        let history = self.servers.get(&ServerId(server as u16));
        // A client notices a broken connection within its session timeout.
        let notice_ns = TIMEOUT_TICKS_MAX * self.tick_ms * NS_PER_MS + self.settle_ns;
        let (now_ns, _) = self.checked;
        let is_intact = |since: u64| since <= connected || since + notice_ns <= now_ns;
        let intact = history.filter(|it| it.reachable_since.is_some_and(is_intact));
        Ok(intact.ok_or(Exemption::FaultOnConnection)?.outage)
    }

    /// The time at which the server of a connection that began at `connected` became available.
    fn available_since(&self, server: u32, connected: u64) -> Result<u64, Exemption> {
        self.outage_of(server, connected)?
            .end
            .ok_or(Exemption::Unavailable)
    }

    fn request_ns_max(&self) -> u64 {
        COMMITS_PER_REQUEST_MAX * self.response_ns_max()
    }

    fn response_ns_max(&self) -> u64 {
        let way_ms = self.delays.client_round_trip_ms + 2 * self.delays.network_tail_ms;
        (RESPONSE_MS_MIN + 2 * (way_ms + self.delays.commit_ms())) * NS_PER_MS
    }

    /// True if a connection must survive an outage of this length even without a quorum in reach.
    fn is_short(&self, outage_ns: u64, lost: &LostConnection, state: &RunState) -> bool {
        let total_ms = (outage_ns + self.renewal_ns()) / NS_PER_MS;
        let is_sole_voter = state.is_sole_voter(ServerId(lost.server as u16));
        total_ms < lost.timeout_ms / 4 && (is_sole_voter || total_ms < self.sync_limit_ms / 2)
    }

    /// True if the server has installed a snapshot, and had missed more than the history holds.
    fn needed_snapshot(&self, server: ServerId, state: &RunState) -> bool {
        let history = &self.servers[&server];
        let missed = state.ledger.sizes_after(history.applied);
        history.outage.exemption == Some(Exemption::SnapshotInstalled)
            && (missed.len() as u64 > self.history_entries
                || missed.sum::<u64>() > self.history_bytes)
    }

    /// Why the client was allowed to lose its connection, if it was.
    fn excuse_loss(&self, lost: &LostConnection, state: &RunState) -> Option<Exemption> {
        let server = ServerId(lost.server as u16);
        // A client may notice an earlier power loss only during the fault.
        if let Some(fault) = &self.single_fault
            && (self.servers.get(&server)).is_some_and(|it| it.broken_ns <= lost.connected)
            && self.is_short(fault.duration_ns(lost.until), lost, state)
        {
            return self
                .needed_snapshot(server, state)
                .then_some(Exemption::SnapshotInstalled);
        }
        let Outage {
            start,
            end,
            exemption,
            could_elect,
        } = match self.outage_of(lost.server, lost.connected) {
            Ok(outage) => outage,
            Err(exemption) => return Some(exemption),
        };
        if lost.since < lost.until {
            // The client has timed out on an unresponsive server.
            let is_recent = |ns: u64| ns + self.response_ns_max() > lost.until;
            return first_of([
                (
                    end.is_none_or(|end| is_recent(end + self.settle_ns / 2)),
                    Exemption::Unavailable,
                ),
                (is_recent(lost.since), Exemption::ImpatientClient),
                (is_recent(self.transfer_deadline_ns), Exemption::Transfer),
            ]);
        }
        if lost.timeout_ms < self.delays.session_ms_min() {
            return Some(Exemption::ShortSession);
        }
        // A slow client sees the close only after it has read the responses that precede it.
        let closes = &state.statuses[&server].closed_ns;
        let closed_ns = closes.get(&SessionId(lost.session)).copied();
        let closed_ns = closed_ns.filter(|ns| (lost.connected..lost.until).contains(ns));
        if end.is_some_and(|end| end + self.renewal_ns() < closed_ns.unwrap_or(lost.until)) {
            return None;
        }
        // The longest outage that a connection must survive. Up to a third of the session timeout
        // may have passed since the client's last ping, and up to an eighth of `syncLimit` since
        // the server last confirmed that it is not stale.
        let bridged_ms = (lost.timeout_ms * 65 / 100).min(self.sync_limit_ms * 7 / 8);
        let is_behind_leader = self.led_after_ns.is_some_and(|led_ns| {
            lost.until + self.renewal_ns() >= led_ns.max(start) + lost.timeout_ms * NS_PER_MS / 3
        });
        let is_long = lost.until + self.renewal_ns() >= start + bridged_ms * NS_PER_MS
            || !could_elect && !self.is_short(lost.until.saturating_sub(start), lost, state);
        exemption.or(first_of([
            (is_behind_leader, Exemption::BehindNewLeader),
            (is_long, Exemption::LongOutage),
        ]))
    }

    /// Why a request is allowed to wait beyond its deadline, if it is.
    fn excuse_wait(&self, now_ns: u64, request: &Outstanding) -> Option<Exemption> {
        let is_recent = |ns: u64| ns + self.request_ns_max() > now_ns;
        match self.available_since(request.server, request.connected) {
            Ok(since) => first_of([
                (is_recent(since), Exemption::Unavailable),
                (is_recent(self.transfer_deadline_ns), Exemption::Transfer),
            ]),
            Err(exemption) => Some(exemption),
        }
    }

    fn find_abandoned_leader(&self, now_ns: u64, state: &RunState) -> Option<ServerId> {
        let leader = state.leader_behind_its_removal()?;
        let logged_ns = state.statuses[&leader].configured_ns;
        // The margin allows for clock drift.
        let wait_ns = self.delays.leader_timeout_ms * NS_PER_MS * 98 / 100;
        let healthy_since = self.servers[&leader].healthy_since;
        let is_slow = healthy_since.is_none_or(|since| since + wait_ns > logged_ns)
            || now_ns >= logged_ns + wait_ns;
        (!state
            .exemptions
            .grant_if(is_slow, Exemption::SlowRemovedLeader))
        .then_some(leader)
    }

    /// The epoch of the leader that must expire sessions, and the time at which it became available.
    fn expiring_leader(&self, state: &RunState) -> Option<(Epoch, u64)> {
        let is_checked = self.meets_conditions && !state.invariants.is_suspended();
        let leader = state.leader().filter(|_| is_checked)?;
        let Role::Leading { epoch } = state.statuses[&leader].role? else {
            return None;
        };
        Some((epoch, self.servers[&leader].outage.end?))
    }

    /// Finds a session that has expired too early, or should have expired.
    fn check_expiry(&self, now_ns: u64, state: &RunState) -> Option<Evidence> {
        let timeouts = &state.ledger.timeouts;
        if timeouts.premature.is_some() && !state.invariants.is_suspended() {
            return timeouts.premature.clone();
        }
        let (epoch, available_ns) = self.expiring_leader(state)?;
        // One tick for rounding, and the grace after the loss of a learner.
        let late_ms = self.tick_ms + self.tick_ms.max(2 * self.delays.leader_timeout_ms);
        let available = Deadline {
            since_ns: available_ns.max(self.transfer_deadline_ns),
            decide_ns: late_ms * NS_PER_MS + self.renewal_ns() + self.response_ns_max(),
            commit_ns: self.request_ns_max(),
        };
        // A stable cluster has no backlog, so it gets no extra time to commit.
        let stable = Deadline {
            since_ns: available
                .since_ns
                .max(self.stable_since_ns + self.settle_ns),
            commit_ns: 0,
            ..available
        };
        let what = [available, stable]
            .into_iter()
            .find_map(|deadline| timeouts.find_overdue(now_ns, epoch, deadline))?;
        Some(state.source(state.leader()?, now_ns).cite(what))
    }
}

/// The first exemption whose condition holds.
fn first_of<const N: usize>(cases: [(bool, Exemption); N]) -> Option<Exemption> {
    cases
        .into_iter()
        .find_map(|(applies, exemption)| applies.then_some(exemption))
}

fn describe_lost(lost: &LostConnection) -> Vec<Evidence> {
    let client = lost.process;
    let server = lost.server;
    let what = match lost.until - lost.since {
        0 => format!("server {server} closed the connection of client process {client}"),
        ns => format!(
            "client process {client} had no response from server {server} for {}",
            seconds(ns)
        ),
    };
    let what = format!("{what}, although no fault explains it");
    let source = Source::Client {
        process: client,
        record: None,
    };
    let session = lost.session;
    let when = format!("lost its connection to server {server}, session {session:#x}");
    let when = Evidence::at(lost.until, source, when);
    let stall = (lost.since < lost.until).then(|| Evidence::stall(lost.since));
    [what.into(), when].into_iter().chain(stall).collect()
}

#[cfg(test)]
mod tests {
    use super::super::healthy_quorum::tests::{all_healthy, bootstrapped};
    use super::*;
    use crate::Gamekeeper;
    use crate::invariants::testing::source;
    use gamekeeper_core::base::Event;
    use gamekeeper_runner::System;

    const MINUTE_NS: u64 = 60_000 * NS_PER_MS;

    /// Runs the checks with server 1 leading and server 2 following for ten minutes, and then
    /// applies `observe`. Returns true if they find a violation.
    fn finds(change: impl Fn(&mut ClusterHealth), observe: impl Fn(&mut Observed<'_>)) -> bool {
        let state = bootstrapped();
        let leader = ServerId(1);
        let epoch = Epoch(1);
        for (id, role) in [
            (1, Role::Leading { epoch }),
            (2, Role::Following { leader, epoch }),
        ] {
            let by = source(id, state.begin(ServerId(id)));
            state.event(by, &Event::Role(role));
        }
        let scenario = Gamekeeper::default().generate(1, 0);
        let (mut quorum, state) = (HealthyQuorum::new(&scenario), state.lock());
        let mut clients = HealthyClients::new(&scenario);
        let mut cluster_health = all_healthy();
        change(&mut cluster_health);
        (0..=10).any(|minute| {
            let mut observed = Observed {
                cluster_health: &cluster_health,
                is_operator_busy: false,
                injected: Vec::new(),
                lost: Vec::new(),
                has_moved: &|_| false,
                outstanding: Vec::new(),
            };
            if minute == 10 {
                observe(&mut observed);
            }
            let now_ns = minute * MINUTE_NS;
            quorum.check(now_ns, &cluster_health, &state);
            clients.check(now_ns, &quorum, &observed, &state).is_some()
        })
    }

    fn lost(server: u32, since_minute: u64) -> LostConnection {
        LostConnection {
            process: 1,
            server,
            session: 1,
            connects: 1,
            timeout_ms: 60_000,
            connected: 0,
            since: since_minute * MINUTE_NS,
            until: 10 * MINUTE_NS,
        }
    }

    #[test]
    fn a_client_that_loses_its_server_without_a_fault_is_found() {
        assert!(!finds(|_| (), |_| ()));
        assert!(finds(|_| (), |seen| seen.lost.push(lost(2, 10))));
        assert!(finds(|_| (), |seen| seen.lost.push(lost(2, 9))));
        assert!(
            !finds(|_| (), |seen| seen.lost.push(lost(3, 10))),
            "server 3 does not serve"
        );
        let partition =
            |id| move |all: &mut ClusterHealth| all.get_mut(&id).unwrap().reaches_clients = false;
        assert!(!finds(partition(2), |seen| seen.lost.push(lost(2, 10))));
        assert!(
            finds(partition(1), |seen| seen.lost.push(lost(2, 10))),
            "the partition affects another server"
        );
    }

    #[test]
    fn a_request_without_a_response_is_found() {
        let request = |since| Outstanding {
            process: 1,
            server: 2,
            session: 1,
            connected: 0,
            xid: 7,
            op: gamekeeper_core::proto::OpCode::SetData,
            since,
        };
        assert!(finds(|_| (), |seen| seen.outstanding.push(request(0))));
        assert!(!finds(
            |_| (),
            |seen| seen.outstanding.push(request(10 * MINUTE_NS))
        ));
    }
}
