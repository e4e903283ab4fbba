//! `Liveness` of clients: servers that no fault disturbs answer them, and keep their connections.
//!
//! * Once the leader, the server and a quorum that follows have been undisturbed for a while, every request is
//!   answered before its client gives up.
//! * An undisturbed server closes no connection of a patient client, unless it got a snapshot from its leader,
//!   found none for long, or a server leads that a fault disturbs.

use super::run_state::{RunState, ServerStatus};
use super::undisturbed_quorum::UndisturbedQuorum;
use crate::scenario::Scenario;
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::limits::LEADER_WAIT_MS_MAX;
use gamekeeper_workload::LostConnection;
use std::collections::BTreeMap;
use std::iter::once;
use std::mem::{replace, take};

const NS_PER_MS: u64 = 1_000_000;
/// A busy server with one of the usual disks may take as long to answer. Some clients are less patient.
const ANSWER_NS_MAX: u64 = 300 * NS_PER_MS;
/// The slowest sync of a usual disk. Nor is a message slower in a usual network.
const SYNC_US_MAX: u64 = 12_000;
/// Rare ones take up to this much longer.
const TAIL_US_MAX: u64 = 120_000;
/// How often an answer may wait for what is slower than usual: the way to the server, on to the leader and to a
/// quorum, each there and back, behind another request.
const WAYS: u64 = 8;
/// Clients with such a session timeout are kept while a leader is silent and the next one is elected.
const PATIENT_MS: u64 = 2_000;
/// A little less than clients wait for a leader.
const WAIT_NS: u64 = (LEADER_WAIT_MS_MAX - 100) * NS_PER_MS;

#[derive(Debug)]
pub struct UndisturbedClients {
    /// A server may take as long to answer.
    answer_ns_max: u64,
    /// The role in which each voter of the undisturbed quorum serves clients, and since when.
    roles: BTreeMap<ServerId, (Option<Role>, u64)>,
    /// When a server was last seen that had not served clients for almost as long as these wait.
    waited: BTreeMap<ServerId, u64>,
    /// Since when every client reaches every server.
    reached_since_ns: Option<u64>,
    /// How many snapshots servers got from their leader, and when the last one was seen.
    snapshots: (u64, u64),
    /// When a server was last seen that leads although a fault disturbs it. It may not hear which clients are
    /// alive, and then nobody may answer them.
    disturbed_leader_ns: u64,
}

impl UndisturbedClients {
    pub fn new(scenario: &Scenario) -> UndisturbedClients {
        let (network, disk) = (&scenario.network, &scenario.disk);
        let sync_us = (disk.sync.base_us + disk.sync.spread_us).max(SYNC_US_MAX);
        let tails = [network.peers, network.clients, disk.write, disk.sync]
            .map(|latency| latency.tail_us * latency.tail_permille.min(1));
        let slow_us =
            [network.peers, network.clients].map(|latency| latency.base_us + latency.spread_us);
        let far_us = network.links.iter().map(|link| link.round_trip_ms * 1_000);
        let beyond_us = (slow_us.into_iter().map(|us| us.saturating_sub(SYNC_US_MAX)))
            .chain(tails.map(|us| us.saturating_sub(TAIL_US_MAX)))
            .chain(far_us.max())
            .sum::<u64>();
        UndisturbedClients {
            answer_ns_max: ANSWER_NS_MAX * sync_us / SYNC_US_MAX + WAYS * beyond_us * 1_000,
            roles: BTreeMap::new(),
            waited: BTreeMap::new(),
            reached_since_ns: None,
            snapshots: (0, 0),
            disturbed_leader_ns: 0,
        }
    }

    /// To be called after [`UndisturbedQuorum::check`]. `cut_off`: a fault keeps a client from some server.
    /// Returns what is wrong with one of the connections that were `lost` since the last call.
    pub(super) fn check(
        &mut self,
        now_ns: u64,
        quorum: &UndisturbedQuorum,
        cut_off: bool,
        lost: Vec<LostConnection>,
        state: &RunState,
    ) -> Option<Vec<String>> {
        self.update_roles(now_ns, quorum, state);
        let snapshots = state.probes.get("snapshot from the leader");
        let snapshots = snapshots.copied().unwrap_or_default();
        if replace(&mut self.snapshots.0, snapshots) != snapshots {
            self.snapshots.1 = now_ns;
        }
        let mut leaders = state.statuses.iter().filter(|(_, status)| {
            let role = status.role;
            matches!(role, Some(Role::Leading { .. }))
        });
        if leaders.any(|(leader, _)| !quorum.members().contains_key(leader)) {
            self.disturbed_leader_ns = now_ns;
        }
        let reached_since_ns = self.reached_since_ns.unwrap_or(now_ns);
        self.reached_since_ns = (!cut_off).then_some(reached_since_ns);
        let reached_since_ns = self.reached_since_ns?;
        // What waited for the end of a fault has to be caught up first.
        let settle_ns = quorum.bound_ns() / 4;
        let lost = lost.into_iter().find(|lost| {
            let quiet_since_ns = match lost.since == lost.until {
                true => self.had_to_be_kept_since(lost, quorum),
                false => self.had_to_be_answered_since(lost, quorum),
            };
            let since_ns = quiet_since_ns.map(|since_ns| since_ns.max(reached_since_ns));
            since_ns.is_some_and(|since_ns| lost.since >= since_ns + settle_ns)
        })?;
        let (client, server) = (lost.process, lost.server);
        let what = match lost.until - lost.since {
            0 => format!("server {server} closed the connection of client {client}"),
            silent_ns => format!(
                "client {client} had no answer of server {server} for {} ms",
                silent_ns / NS_PER_MS
            ),
        };
        let what = format!("{what}, although no fault disturbed them");
        // The report finds what the client did by this sentence.
        let (s, us) = (lost.until / 1_000_000_000, lost.until / 1_000 % 1_000_000);
        let when = format!(
            "process {client} at {s}.{us:06} s: lost its connection to server {server}, session {:#x}",
            lost.session
        );
        let statuses = state.statuses.iter().map(ServerStatus::line);
        Some(once(what).chain(once(when)).chain(statuses).collect())
    }

    /// Since when no fault may have made the server close this connection.
    fn had_to_be_kept_since(
        &self,
        lost: &LostConnection,
        quorum: &UndisturbedQuorum,
    ) -> Option<u64> {
        if lost.timeout_ms < PATIENT_MS {
            return None;
        }
        let server = ServerId(lost.server as u16);
        let waited_ns = self.waited.get(&server).copied().unwrap_or_default();
        let undisturbed_ns = *quorum.members().get(&server)?;
        let all = [
            undisturbed_ns,
            waited_ns,
            self.snapshots.1,
            self.disturbed_leader_ns,
        ];
        all.into_iter().max()
    }

    /// Since when no fault may have delayed an answer on this connection. `None` also if the server, or the
    /// quorum that it needs, does not follow the present leader for long enough.
    fn had_to_be_answered_since(
        &self,
        lost: &LostConnection,
        quorum: &UndisturbedQuorum,
    ) -> Option<u64> {
        let leads = |role: &Option<Role>| matches!(role, Some(Role::Leading { .. }));
        let mut roles = self.roles.iter();
        let (leader, _) = roles.find(|(_, (role, _))| leads(role))?;
        let follows = |role: &Option<Role>| match role {
            Some(Role::Following { leader: other, .. }) => other == leader,
            role => leads(role),
        };
        let involved = [*leader, ServerId(lost.server as u16)];
        let followed = |member| {
            let (role, since_ns) = self.roles.get(&member)?;
            follows(role).then_some(*since_ns)
        };
        let followed_ns = quorum.since(followed, &involved)?;
        let undisturbed = |member| quorum.members().get(&member).copied();
        let is_due = lost.until - lost.since >= self.answer_ns_max
            && followed_ns + 2 * self.answer_ns_max <= lost.until;
        quorum.since(undisturbed, &involved).filter(|_| is_due)
    }

    fn update_roles(&mut self, now_ns: u64, quorum: &UndisturbedQuorum, state: &RunState) {
        let before = take(&mut self.roles);
        for member in quorum.members().keys() {
            let role = state.statuses[member].role.filter(|role| role.serves());
            let (had, had_since_ns) = before.get(member).copied().unwrap_or((role, now_ns));
            if had.is_none() && now_ns - had_since_ns >= WAIT_NS {
                self.waited.insert(*member, now_ns);
            }
            let since_ns = if had == role { had_since_ns } else { now_ns };
            self.roles.insert(*member, (role, since_ns));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::undisturbed_quorum::tests::{bootstrapped, undisturbed};
    use super::*;
    use crate::Gamekeeper;
    use crate::invariants::EventSource;
    use gamekeeper_core::base::{Epoch, Event};
    use gamekeeper_runner::System;

    #[test]
    fn a_client_that_loses_its_server_without_a_fault_is_found() {
        let state = bootstrapped();
        for (server, role) in [
            (1, Role::Leading { epoch: Epoch(1) }),
            (
                2,
                Role::Following {
                    leader: ServerId(1),
                    epoch: Epoch(1),
                },
            ),
        ] {
            let by = EventSource {
                at_ns: 0,
                server: ServerId(server),
                incarnation: state.begin(ServerId(server)),
            };
            state.event(by, &Event::Role(role));
        }
        let mut scenario = Gamekeeper::default().generate(1, 0);
        scenario.cluster.voters = 3;
        let finds = |server, since, until, disturbed| {
            let (mut quorum, state) = (UndisturbedQuorum::new(&scenario), state.lock());
            let mut clients = UndisturbedClients::new(&scenario);
            let late = 10 * ANSWER_NS_MAX + quorum.bound_ns();
            assert_eq!(quorum.check(0, undisturbed(), &state), None);
            assert_eq!(clients.check(0, &quorum, disturbed, vec![], &state), None);
            assert_eq!(quorum.check(late, undisturbed(), &state), None);
            let lost = LostConnection {
                process: 1,
                server,
                session: 1,
                connects: 1,
                timeout_ms: PATIENT_MS,
                since: since * late / 10,
                until: until * late / 10,
            };
            let wrong = clients.check(late, &quorum, disturbed, vec![lost], &state);
            wrong.is_some()
        };
        assert!(finds(2, 9, 10, false) && finds(2, 10, 10, false));
        assert!(!finds(2, 1, 10, false), "it had just begun to serve");
        assert!(!finds(3, 9, 10, false), "it does not serve");
        assert!(!finds(2, 9, 10, true), "the way to it is cut");
    }
}
