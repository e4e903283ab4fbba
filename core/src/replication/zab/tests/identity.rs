//! Two processes with one server id, as a third server sees them.

use super::cluster::TestCluster;
use super::disk::Disk;
use super::removal::try_inputs;
use crate::base::identity::Expectation;
use crate::base::problem::DuplicateProcess;
use crate::base::{Incarnation, LinkId, LinkKind, Mono, Output, Problem, ProcessId, ServerId};
use crate::members::Members;
use crate::replication::zab::links::{Links, OwnEnsemble};
use crate::replication::zab::message::Message;
use crate::replication::zab::messages::status::{PeerState, Status};
use crate::replication::zab::{Zab, ZabInput, ZabOutput};
use std::net::SocketAddr;
use std::sync::Arc;

const FOLLOWER: ServerId = ServerId(1);
const LEADER: ServerId = ServerId(3);
const TICK_MS: u64 = 100;
const OLD: u8 = 3;
const NEW: u8 = 9;
const ELSEWHERE: u8 = 8;
const OTHER_DEPLOYMENT: ProcessId = ProcessId::new(0x77);

fn address(host: u8) -> SocketAddr {
    ([10, 0, 0, host], 2888).into()
}

fn serving() -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    cluster.start_all();
    cluster.run_until(2_000, "all serve", TestCluster::is_serving);
    cluster
}

fn zab(cluster: &TestCluster, id: ServerId) -> &Zab {
    cluster.servers[&id].zab.as_ref().expect("it runs")
}

/// The status of another process with the same server id and disk.
fn clone_of(status: &Status) -> Status {
    let position = Default::default();
    Status {
        process: ProcessId::new(0x99),
        state: PeerState::Looking {
            position,
            vote: None,
        },
        ..status.clone()
    }
}

/// The links of a follower whose only peer is its leader, at the address `OLD`.
struct Follower {
    links: Links,
    now: Mono,
    out: Vec<ZabOutput>,
    old: Arc<Status>,
    new: Arc<Status>,
    /// The links that the follower has dialled to the old process.
    election: LinkId,
    learner: LinkId,
}

impl Follower {
    fn new() -> Follower {
        let cluster = serving();
        let old = zab(&cluster, LEADER).status().clone();
        let mut new = clone_of(&old);
        new.replica.incarnation = Incarnation::new(0x99);
        let mut addresses = old.addresses.clone();
        addresses.retain(|server, _| *server == LEADER);
        let mut follower = Follower {
            links: Links::new(&cluster.config),
            now: cluster.now,
            out: Vec::new(),
            old: old.into(),
            new: new.into(),
            election: LinkId(0),
            learner: LinkId(0),
        };
        follower.links.configure(OwnEnsemble {
            id: follower.old.ensemble,
            addresses,
            deployment: follower.old.deployment,
            has_wildcard_line: false,
        });
        follower.reconcile();
        follower.connect(LinkId(1), OLD, follower.old.clone());
        follower.election = follower.answer_dial(OLD, follower.old.clone());
        follower.learner = follower.dial_leader();
        follower
    }

    /// The new process connects, but the redial that this causes still reaches the old one.
    fn with_duplicate(mut self) -> Follower {
        self.connect(LinkId(2), NEW, self.new.clone());
        self.election = self.answer_dial(OLD, self.old.clone());
        self.receive(LinkId(2), self.new.clone());
        assert_eq!(self.links.duplicates().len(), 1);
        self
    }

    /// Like [`Follower::with_duplicate`], for a process with a copy of the leader's disk.
    fn with_clone(mut self) -> Follower {
        self.new = clone_of(&self.old).into();
        self.with_duplicate()
    }

    /// Ends all election links. Then a new process with the data of `status` connects from `host`, and
    /// the member's address does not respond.
    fn trusts_without_a_dial(&mut self, host: u8, status: &Status) -> bool {
        for link in [LinkId(1), LinkId(2), self.election] {
            self.links.down(link, self.now);
        }
        let restarted = Arc::new(Status {
            process: ProcessId::new(0x9a),
            ..clone_of(status)
        });
        self.connect(LinkId(3), host, restarted.clone());
        let (redial, _) = self.take_dial().expect("it redials");
        self.links.down(redial, self.now);
        for _ in 0..2 {
            self.now = self.now.plus_ms(10 * TICK_MS);
            self.receive(LinkId(3), restarted.clone());
        }
        self.trusted().is_some()
    }

    fn reconcile(&mut self) {
        self.links.reconcile(self.now, &mut self.out);
    }

    fn receive(&mut self, link: LinkId, status: Arc<Status>) {
        self.links.received(link, status, self.now, &mut self.out);
        self.reconcile();
    }

    fn connect(&mut self, link: LinkId, host: u8, status: Arc<Status>) {
        let kind = LinkKind::Election;
        assert!(self.links.up(link, LEADER, kind, address(host), self.now));
        self.receive(link, status);
    }

    /// Removes the outputs, and returns the last dial among them.
    fn take_dial(&mut self) -> Option<(LinkId, Vec<SocketAddr>)> {
        self.out.drain(..).rev().find_map(|output| match output {
            ZabOutput::Out(Output::Dial {
                link,
                to: LEADER,
                resolved,
                ..
            }) => Some((link, resolved)),
            _ => None,
        })
    }

    fn take_remembered(&mut self) -> Option<Vec<SocketAddr>> {
        let remembered = |output: &ZabOutput| match output {
            ZabOutput::Out(Output::RememberAddress { remotes, .. }) => Some(remotes.clone()),
            _ => None,
        };
        let last = self.out.iter().rev().find_map(remembered);
        self.out.retain(|output| remembered(output).is_none());
        last
    }

    fn answer_dial(&mut self, host: u8, status: Arc<Status>) -> LinkId {
        let (link, _) = self.take_dial().expect("it dials");
        self.connect(link, host, status);
        link
    }

    fn dial_leader(&mut self) -> LinkId {
        self.links.dial_leader(LEADER, self.now, &mut self.out);
        let (link, resolved) = self.take_dial().expect("it dials");
        assert_eq!(resolved, [address(OLD)], "a lookup could lead elsewhere");
        let kind = LinkKind::Learner;
        self.links.up(link, LEADER, kind, resolved[0], self.now);
        link
    }

    /// Returns the link that the next lookup checks, if there is one within 20 ticks.
    fn await_lookup(&mut self) -> Option<LinkId> {
        self.out.clear();
        (0..20).find_map(|_| {
            self.now = self.now.plus_ms(TICK_MS);
            self.links.recheck_names(TICK_MS, self.now, &mut self.out);
            self.out.drain(..).find_map(|output| match output {
                ZabOutput::Out(Output::Resolve { link, .. }) => Some(link),
                _ => None,
            })
        })
    }

    /// Answers the next lookup, and returns the learner links that must end.
    fn resolve_to(&mut self, hosts: &[u8]) -> Vec<LinkId> {
        let link = self.await_lookup().expect("it resolves the name");
        let addresses = hosts.iter().copied().map(address).collect();
        self.links
            .resolved(link, LEADER, addresses, self.now, &mut self.out)
    }

    fn trusted(&self) -> Option<ProcessId> {
        self.links.peer(LEADER).map(|status| status.process)
    }

    fn warning(&self) -> String {
        let duplicates = self.links.duplicates();
        duplicates.iter().map(DuplicateProcess::to_string).collect()
    }
}

#[test]
fn no_name_is_resolved_again_without_a_duplicate() {
    assert_eq!(Follower::new().await_lookup(), None);
}

#[test]
fn a_hanging_lookup_a_failed_one_and_an_answer_with_the_trusted_address_change_nothing() {
    let mut follower = Follower::new().with_duplicate();
    for hosts in [&[][..], &[OLD], &[NEW, OLD]] {
        assert_eq!(follower.resolve_to(hosts), []);
        assert_eq!(
            follower.take_remembered(),
            (!hosts.is_empty()).then(|| vec![address(OLD)])
        );
        assert_eq!(follower.out, []);
    }
    assert!(follower.await_lookup().is_some());
    assert_eq!(follower.await_lookup(), None);
    assert_eq!(follower.trusted(), Some(follower.old.process));
}

#[test]
fn a_wrong_record_ends_no_link() {
    let mut follower = Follower::new().with_duplicate();
    follower.resolve_to(&[77]);
    let (challenger, _) = follower.take_dial().expect("it tries the answer");
    follower.links.down(challenger, follower.now);
    follower.reconcile();
    assert_eq!(follower.out, []);
    assert!(follower.links.can_dial(LEADER));
    assert_eq!(follower.trusted(), Some(follower.old.process));
}

#[test]
fn a_process_without_a_common_address_displaces_no_member() {
    for is_empty in [false, true] {
        let mut follower = Follower::new().with_duplicate();
        follower.resolve_to(&[NEW]);
        let mut status = Status::clone(&follower.new);
        status.addresses.clear();
        status.ensemble.take_if(|_| is_empty);
        let link = follower.answer_dial(NEW, status.into());
        assert_eq!(follower.out, [Output::LinkClose { link }.into()]);
        assert_eq!(follower.trusted(), Some(follower.old.process));
    }
}

#[test]
fn a_fresh_answer_moves_the_election_link_and_the_next_one_ends_the_learner_link() {
    let mut follower = Follower::new().with_duplicate();
    assert_eq!(follower.resolve_to(&[NEW]), []);
    assert!(follower.warning().ends_with("stop the process at 10.0.0.3"));
    follower.answer_dial(NEW, follower.new.clone());
    assert_eq!(follower.trusted(), Some(follower.new.process));
    assert_eq!(follower.take_remembered(), Some(vec![address(NEW)]));
    follower.receive(LinkId(1), follower.old.clone());

    assert_eq!(follower.resolve_to(&[OLD, NEW]), []);
    assert!(!follower.warning().contains("stop the process at"));
    assert_eq!(follower.resolve_to(&[NEW]), [follower.learner]);
    assert!(follower.warning().ends_with("stop the process at 10.0.0.3"));
}

#[test]
fn a_duplicate_stays_rejected_if_it_restarts_while_the_member_is_unreachable() {
    for host in [NEW, ELSEWHERE] {
        let mut follower = Follower::new().with_clone();
        let status = follower.new.clone();
        assert!(!follower.trusts_without_a_dial(host, &status));
        assert!(follower.warning().contains("do not stop"));
    }
}

#[test]
fn a_member_can_move_to_the_host_of_a_former_duplicate() {
    let mut follower = Follower::new().with_duplicate();
    let status = follower.old.clone();
    assert!(follower.trusts_without_a_dial(NEW, &status));
}

#[test]
fn a_clone_stays_rejected_however_long_it_was_down() {
    let mut follower = Follower::new().with_clone();
    follower.links.down(LinkId(2), follower.now);
    follower.await_lookup();
    follower.receive(follower.election, follower.old.clone());
    follower.await_lookup();
    let status = follower.new.clone();
    assert!(!follower.trusts_without_a_dial(NEW, &status));
}

#[test]
fn a_dispute_keeps_the_other_addresses_of_the_member() {
    let mut follower = Follower::new().with_duplicate();
    follower.resolve_to(&[ELSEWHERE, NEW, OLD]);
    let expected = vec![address(OLD), address(ELSEWHERE)];
    assert_eq!(follower.take_remembered(), Some(expected));
}

#[test]
fn the_warning_drops_an_answer_that_a_later_dial_has_overtaken() {
    let mut follower = Follower::new().with_duplicate();
    follower.resolve_to(&[OLD]);
    follower.links.down(follower.election, follower.now);
    follower.now = follower.now.plus_ms(TICK_MS);
    follower.reconcile();
    follower.answer_dial(NEW, follower.new.clone());
    follower.receive(LinkId(1), follower.old.clone());
    assert!(follower.warning().contains("Stop neither process"));
}

#[test]
fn an_answer_for_a_link_that_has_ended_is_ignored() {
    let mut follower = Follower::new().with_duplicate();
    let link = follower.await_lookup().expect("it resolves the name");
    let Follower {
        links, now, out, ..
    } = &mut follower;
    links.down(link, *now);
    links.resolved(link, LEADER, vec![address(NEW)], *now, out);
    assert_eq!(follower.out, []);
}

#[test]
fn a_process_that_rejects_this_one_is_checked_too() {
    let mut follower = Follower::new();
    follower.links.rejected(follower.election, follower.now);
    follower.resolve_to(&[NEW]);
    follower.answer_dial(NEW, follower.new.clone());
    assert_eq!(follower.trusted(), Some(follower.new.process));
}

#[test]
fn a_copy_of_the_leaders_disk_is_no_peer_while_the_original_leads() {
    let mut follower = Follower::new().with_clone();
    follower.resolve_to(&[NEW]);
    follower.answer_dial(NEW, follower.new.clone());
    follower.receive(LinkId(1), follower.old.clone());
    assert_eq!(follower.trusted(), None);
    assert!(follower.warning().contains("ignores both"));

    let stepped_down = Status {
        state: PeerState::Unavailable,
        ..(*follower.old).clone()
    };
    follower.receive(LinkId(1), stepped_down.into());
    assert_eq!(follower.trusted(), Some(follower.new.process));
}

#[test]
fn a_learner_link_that_is_closed_again_and_again_is_retried_ever_later() {
    let mut follower = Follower::new();
    let mut waits_ms = Vec::new();
    for _ in 0..5 {
        let Follower {
            links, now, out, ..
        } = &mut follower;
        links.learner_link_failed(LEADER, true, *now, out);
        links.reconcile(*now, out);
        let failed_at = *now;
        while !follower.links.can_dial(LEADER) {
            follower.now = follower.now.plus_ms(1);
            follower.reconcile();
            if let Some((link, _)) = follower.take_dial() {
                follower.connect(link, OLD, follower.old.clone());
            }
        }
        waits_ms.push(follower.now.ms_since(failed_at));
    }
    assert_eq!(waits_ms, [0, 20, 40, 80, 100]);
}

#[test]
fn a_leader_sends_a_duplicate_no_status() {
    let mut cluster = serving();
    let status = Arc::new(clone_of(zab(&cluster, FOLLOWER).status()));
    let link = LinkId(1 << 40);
    let message = Message::Status(status);
    let received = ZabInput::Message { link, message };
    cluster.link_up(LEADER, link, FOLLOWER, LinkKind::Election);
    cluster.step(LEADER, received.clone());
    cluster.run_until_idle();

    let mut out = Vec::new();
    let mut leader = zab(&cluster, LEADER).clone();
    leader.step(cluster.clock(), received, &mut out);
    assert_eq!(leader.problems(cluster.clock()).len(), 1);
    let is_status = |output: &ZabOutput| matches!(output, ZabOutput::Send { link: to, message: Message::Status(_) } if *to == link);
    assert!(!out.iter().any(is_status), "{out:?}");
}

/// A serving cluster in which each server lists itself with a wildcard address.
fn serving_with_wildcards() -> TestCluster {
    let mut cluster = TestCluster::new(3, 0);
    for (id, file) in &mut cluster.files {
        file.0.get_mut(id).expect("it lists itself").host = "0.0.0.0".into();
    }
    cluster.start_all();
    cluster.run_until(2_000, "all serve", TestCluster::is_serving);
    cluster.wait(1_000);
    cluster
}

/// True if the follower keeps the link from a process with the leader's disk and this deployment id,
/// which lists every server at another address.
fn accepts_deployment(cluster: &TestCluster, deployment: Option<ProcessId>) -> bool {
    let mut status = clone_of(zab(cluster, LEADER).status());
    status.deployment = deployment;
    for (server, addresses) in &mut status.addresses {
        *addresses = vec![format!("staging{server}:2888").into()];
    }
    let link = LinkId(1 << 40);
    let up = ZabInput::LinkUp {
        link,
        peer: LEADER,
        kind: LinkKind::Election,
        remote: address(NEW),
    };
    let message = Message::Status(status.into());
    let inputs = vec![up, ZabInput::Message { link, message }];
    let (_, out) = try_inputs(cluster, FOLLOWER, inputs);
    !out.contains(&Output::LinkClose { link }.into())
}

#[track_caller]
fn assert_accepts_only_its_deployment(cluster: &TestCluster) {
    let own = zab(cluster, LEADER).status().deployment;
    assert!(accepts_deployment(cluster, own));
    assert!(!accepts_deployment(cluster, Some(OTHER_DEPLOYMENT)));
    assert!(!accepts_deployment(cluster, None));
}

/// Bug 337.
#[test]
fn a_server_with_a_wildcard_line_rejects_a_copy_in_another_deployment() {
    assert_accepts_only_its_deployment(&serving_with_wildcards());
}

/// Bug 338.
#[test]
fn an_empty_server_rejects_a_copy_of_its_peers_in_another_deployment() {
    let mut cluster = serving_with_wildcards();
    cluster.crash(FOLLOWER, 0, 0);
    cluster.corrupt(FOLLOWER, |disk| *disk = Disk::default());
    cluster.paused_disks.insert(FOLLOWER);
    cluster.start(FOLLOWER);
    cluster.wait(200);
    assert_eq!(zab(&cluster, FOLLOWER).status().ensemble, None);
    assert_accepts_only_its_deployment(&cluster);
}

/// Fails the follower's dials for a while. Returns where each was to connect, and what it expected.
fn failed_dials(follower: &mut Follower) -> Vec<(Vec<SocketAddr>, Option<Expectation>)> {
    follower.links.down(follower.election, follower.now);
    let mut dials = Vec::new();
    for _ in 0..4 {
        follower.now = follower.now.plus_ms(100 * TICK_MS);
        follower.reconcile();
        for output in std::mem::take(&mut follower.out) {
            if let ZabOutput::Out(Output::Dial {
                link,
                to: LEADER,
                resolved,
                expectation,
                ..
            }) = output
            {
                follower.links.down(link, follower.now);
                dials.push((resolved, expectation.as_deref().copied()));
            }
        }
    }
    assert!(!dials.is_empty());
    dials
}

#[test]
fn a_cached_address_may_lead_to_the_last_peer_and_to_a_replacement_that_has_connected() {
    let mut follower = Follower::new();
    follower.connect(LinkId(2), NEW, follower.new.clone());
    for (_, expectation) in failed_dials(&mut follower) {
        let Expectation { reached, inbound } = expectation.expect("it has had a peer");
        assert_eq!(reached.map(|peer| peer.process), Some(follower.old.process));
        assert_eq!(inbound, Some(follower.new.process));
    }
}

#[test]
fn neither_a_duplicate_nor_a_stranger_that_has_responded_is_expected() {
    let mut follower = Follower::new().with_duplicate();
    follower.links.down(LinkId(1), follower.now);
    follower.links.down(follower.election, follower.now);
    follower.now = follower.now.plus_ms(100 * TICK_MS);
    follower.reconcile();
    let mut stranger = clone_of(&follower.old);
    stranger.process = OTHER_DEPLOYMENT;
    stranger.addresses.clear();
    follower.election = follower.answer_dial(ELSEWHERE, stranger.into());
    for (_, expectation) in failed_dials(&mut follower) {
        let Expectation { reached, inbound } = expectation.expect("it has had a peer");
        assert_eq!(reached.map(|peer| peer.process), Some(follower.old.process));
        assert_eq!(inbound, None);
    }
}

#[test]
fn a_source_address_is_a_guess_and_an_empty_server_uses_it_only_without_another() {
    for (is_empty, has_address) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut follower = Follower::new();
        let mut status = Status::clone(&follower.old);
        status.sequence += 1;
        status.file.0.get_mut(&LEADER).expect("it is listed").host = "0.0.0.0".into();
        status
            .addresses
            .retain(|server, _| *server != LEADER || has_address);
        follower.links.configure(OwnEnsemble {
            id: if is_empty { None } else { status.ensemble },
            addresses: status.addresses.clone(),
            deployment: None,
            has_wildcard_line: false,
        });
        follower.receive(LinkId(1), status.into());
        let mut to_source = failed_dials(&mut follower);
        to_source.retain(|(resolved, _)| !resolved.is_empty());
        assert_eq!(to_source.is_empty(), is_empty && has_address);
        for (resolved, expectation) in to_source {
            assert_eq!(resolved[0].ip(), address(OLD).ip());
            let inbound = expectation.and_then(|expectation| expectation.inbound);
            assert_eq!(inbound, Some(follower.old.process));
        }
    }
}

#[test]
fn a_rejected_guess_prevents_only_the_bootstrap_of_a_lone_server() {
    for voters in [1, 3] {
        let mut cluster = TestCluster::new(voters, 0);
        cluster.reconfig_enabled = true;
        cluster.start(FOLLOWER);
        let peer = ServerId(4);
        cluster.step(
            FOLLOWER,
            ZabInput::GuessRejected {
                peer,
                has_other_voters: false,
            },
        );
        (2..=voters).for_each(|id| cluster.start(ServerId(id.into())));
        cluster.wait(10 * cluster.config.sync_limit_ms());
        assert_eq!(cluster.is_serving(), voters > 1);
        let problems = zab(&cluster, FOLLOWER).problems(cluster.clock());
        let is_explained = problems.contains(&Problem::BootstrapExpected(vec![peer]));
        assert_eq!(is_explained, voters == 1);
    }
}

#[test]
fn a_rejected_guess_stops_a_lone_server_only_in_the_process_that_has_bootstrapped() {
    for (host, reconfig_enabled, has_other_voters, is_at_risk) in [
        (None, true, true, true),
        (None, false, true, true),
        (Some("0.0.0.0"), true, true, true),
        (Some("0.0.0.0"), false, true, false),
        // An observer of this server's previous ensemble is still running.
        (None, true, false, false),
    ] {
        let mut cluster = TestCluster::new(1, 0);
        cluster.reconfig_enabled = reconfig_enabled;
        let mut file = Members::numbered(1, 0);
        if let Some(host) = host {
            file.0.get_mut(&FOLLOWER).expect("it is listed").host = host.into();
        }
        cluster.files.insert(FOLLOWER, file);
        for stops in [is_at_risk, false] {
            cluster.start(FOLLOWER);
            cluster.run_until(5_000, "it serves", TestCluster::is_serving);
            let peer = ServerId(4);
            cluster.step(
                FOLLOWER,
                ZabInput::GuessRejected {
                    peer,
                    has_other_voters,
                },
            );
            cluster.wait(3 * cluster.config.sync_limit_ms());
            assert_eq!(cluster.is_serving(), !stops, "{host:?} {reconfig_enabled}");
            let problems = zab(&cluster, FOLLOWER).problems(cluster.clock());
            let is_explained = problems.contains(&Problem::SoleVoterExpected(vec![peer]));
            assert_eq!(is_explained, stops);
            cluster.crash(FOLLOWER, 0, 0);
        }
    }
}

#[test]
fn a_rejected_guess_is_forgotten_once_the_server_has_other_voters() {
    let mut cluster = TestCluster::new(3, 0);
    cluster.reconfig_enabled = true;
    cluster.start_all();
    cluster.step(
        LEADER,
        ZabInput::GuessRejected {
            peer: ServerId(4),
            has_other_voters: true,
        },
    );
    cluster.run_until(2_000, "all serve", TestCluster::is_serving);
    let mut alone = Members::numbered(3, 0);
    alone.0.retain(|server, _| *server == LEADER);
    assert!(cluster.reconfigure(LEADER, &alone.roles()));
    cluster.wait(3 * cluster.config.sync_limit_ms());
    let voters = &zab(&cluster, LEADER).status().voters;
    assert!(voters.iter().eq([&LEADER]));
    assert!(zab(&cluster, LEADER).role().serves());
}
