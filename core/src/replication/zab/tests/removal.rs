//! Removed servers lose their rights, and regain them when they are added again.

use super::cluster::{Item, TestCluster};
use super::disk::{Disk, configuration_of};
use crate::base::event::Role;
use crate::base::{Addresses, EnsembleId, Epoch, LinkId, Output, Problem, ServerId, Zxid};
use crate::committed_log::Update;
use crate::members::{Members, Roles};
use crate::replication::zab::message::{LearnerInfo, Message};
use crate::replication::zab::status::{PeerState, Status};
use crate::replication::zab::{LinkKind, Zab, ZabInput, ZabOutput};

const ONE: ServerId = ServerId(1);
const TWO: ServerId = ServerId(2);
const THREE: ServerId = ServerId(3);
const FOUR: ServerId = ServerId(4);

fn zab(cluster: &TestCluster, id: ServerId) -> &Zab {
    cluster.servers[&id].zab.as_ref().expect("it runs")
}

fn four_voters(identifies_peers: bool) -> TestCluster {
    let mut cluster = TestCluster::new(4, 0);
    cluster.reconfig_enabled = true;
    cluster.identifies_peers = identifies_peers;
    cluster.start_all();
    cluster.wait(1_000);
    cluster
}

pub(super) fn roles(ids: &[u16]) -> Roles {
    ids.iter().map(|id| (ServerId(*id), false)).collect()
}

fn reconfigure(cluster: &mut TestCluster, ids: &[u16]) {
    let leader = cluster.leader().expect("there is a leader");
    // As the service does, add removed servers as observers first.
    let last = zab(cluster, leader).configuration().expect("it leads");
    if ids.iter().any(|id| cluster.is_removed(ServerId(*id))) {
        let draft = last.with_former_members_of(&last.joint(&roles(ids), &Default::default()));
        assert!(cluster.reconfigure(leader, &draft.roles()));
        cluster.wait(2_000);
    }
    assert!(cluster.reconfigure(leader, &roles(ids)));
    cluster.wait(2_000);
}

fn restart(cluster: &mut TestCluster, id: ServerId) {
    cluster.crash(id, 0, 0);
    cluster.start(id);
    cluster.wait(2_000);
}

#[track_caller]
fn assert_excluded(cluster: &mut TestCluster, id: ServerId) {
    let leader = cluster.leader().expect("there is a leader");
    let zxid = cluster.propose(leader).expect("it serves");
    cluster.wait(500);
    assert_eq!(zab(cluster, leader).delivered(), zxid);
    assert!(!cluster.servers[&id].disk.holds(zxid));
    assert!(!zab(cluster, id).role().serves());
    assert_eq!(
        zab(cluster, id).problems(cluster.clock()),
        [Problem::Removed]
    );
}

#[test]
fn a_removed_server_is_excluded_until_it_is_re_added() {
    for identifies_peers in [false, true] {
        for (removed, others) in [(ONE, [2, 3, 4]), (FOUR, [1, 2, 3])] {
            let mut cluster = four_voters(identifies_peers);
            reconfigure(&mut cluster, &others);
            assert_excluded(&mut cluster, removed);
            restart(&mut cluster, removed);
            assert_excluded(&mut cluster, removed);
            cluster.crash(removed, 0, 0);
            cluster.corrupt(removed, |disk| *disk = Disk::default());
            cluster.start(removed);
            cluster.wait(2_000);
            assert_excluded(&mut cluster, removed);
            reconfigure(&mut cluster, &[1, 2, 3, 4]);
            assert!(cluster.is_serving() && zab(&cluster, removed).may_vote());
        }
    }
}

#[test]
fn a_removed_empty_server_does_not_adopt_the_data_of_a_standalone_server() {
    let mut cluster = four_voters(false);
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(FOUR, 0, 0);
    cluster.corrupt(FOUR, |disk| *disk = Disk::default());
    let stray = Status {
        sequence: u64::MAX,
        ensemble: Some(EnsembleId::new(99)),
        state: PeerState::Leading { epoch: Epoch(1) },
        members: vec![ONE],
        excluded: Vec::new(),
        ..zab(&cluster, ONE).status().clone()
    };
    cluster.start(FOUR);
    cluster.wait(2_000);
    let (&link, _) = cluster.servers[&FOUR]
        .ends
        .iter()
        .find(|(_, end)| end.peer == ONE)
        .expect("it has a link");
    let message = Message::Status(stray.into());
    cluster.step(FOUR, ZabInput::Message { link, message });
    cluster.finish_save(FOUR);
    assert_eq!(zab(&cluster, FOUR).role(), Role::Looking);
}

#[test]
fn a_server_that_missed_its_removal_learns_of_it() {
    let mut cluster = four_voters(true);
    cluster.crash(ONE, 0, 0);
    reconfigure(&mut cluster, &[2, 3, 4]);
    cluster.start(ONE);
    cluster.wait(2_000);
    assert_excluded(&mut cluster, ONE);
}

/// Only the old leader logs the final configuration. After its restart it has delivered neither that
/// nor the joint one. The cluster checks in every step that it uses the last one in its log.
#[test]
fn a_server_returns_to_the_joint_configuration_if_the_final_one_is_truncated() {
    for entries_between in [0, 1] {
        let mut cluster = four_voters(false);
        cluster.is_blocked = |end| {
            matches!(end.inbox.front(), Some(Item::Message(Message::Propose(entries)))
                if configuration_of(entries).is_some_and(|next| !next.is_joint()))
        };
        assert!(cluster.reconfigure(FOUR, &roles(&[2, 3, 4])));
        for _ in 0..entries_between {
            cluster.must_propose(FOUR);
        }
        cluster.run_until_idle();
        let truncated = cluster.server(FOUR).disk.durable_last();
        cluster.break_all_links(FOUR);
        cluster.crash(FOUR, 0, 0);
        cluster.is_blocked = |_| false;
        cluster.wait(2_000);
        cluster.start(FOUR);
        cluster.wait(2_000);
        assert!(!cluster.server(FOUR).disk.holds(truncated));
        assert!(cluster.is_serving() && cluster.all_vote());
    }
}

#[test]
fn an_edited_file_is_rewritten_only_once_its_conflicting_member_is_removed() {
    let problems = |cluster: &TestCluster| zab(cluster, ONE).problems(cluster.clock());
    let mut cluster = four_voters(false);
    let file = cluster.files.get_mut(&ONE).expect("a member");
    file.0.get_mut(&TWO).expect("it is listed").port += 1;
    restart(&mut cluster, ONE);
    reconfigure(&mut cluster, &[1, 2, 4]);
    assert_eq!(problems(&cluster), [Problem::AddressesDiffer(vec![TWO])]);
    reconfigure(&mut cluster, &[1, 4]);
    // The server has requested a rewrite, which the test cluster never performs.
    assert_eq!(problems(&cluster), [Problem::FileOutdated]);
}

/// Server 3 knows the address of server 4 only from the log. It must keep that address, because
/// server 4 may need the vote or the log of server 3 to complete the removal.
#[test]
fn a_server_keeps_the_stored_addresses_until_it_knows_that_its_removal_is_committed() {
    let mut cluster = TestCluster::new(3, 0);
    cluster.reconfig_enabled = true;
    cluster.start_all();
    cluster.wait(1_000);
    cluster.add_server(FOUR);
    cluster.start(FOUR);
    cluster.wait(2_000);
    reconfigure(&mut cluster, &[3, 4]);
    reconfigure(&mut cluster, &[4]);
    cluster.crash(THREE, 0, 0);
    cluster.start(THREE);
    assert!(zab(&cluster, THREE).status().addresses.contains_key(&FOUR));
}

/// Server 4 is removed, and added again while server 1 is down. In the end only servers 1 and 4
/// run. They are a majority, but the log of server 1 still says that server 4 is removed.
#[test]
fn a_re_added_server_and_a_voter_that_missed_the_addition_elect_a_leader() {
    let mut cluster = four_voters(false);
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(ONE, 0, 0);
    reconfigure(&mut cluster, &[1, 2, 3, 4]);
    reconfigure(&mut cluster, &[1, 2, 4]);
    cluster.crash(TWO, 0, 0);
    cluster.crash(THREE, 0, 0);
    cluster.start(ONE);
    cluster.run_until(5_000, "both serve", TestCluster::is_serving);
}

#[test]
fn with_certificates_a_re_added_server_votes_once_all_voters_know_of_the_addition() {
    let mut cluster = four_voters(true);
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(ONE, 0, 0);
    assert!(cluster.reconfigure(THREE, &Members::numbered(3, 1).roles()));
    cluster.wait(2_000);
    assert!(cluster.is_serving() && cluster.draft(THREE, &roles(&[2, 4])).is_none());
    cluster.start(ONE);
    cluster.wait(2_000);
    reconfigure(&mut cluster, &[1, 2, 3, 4]);
    assert!(cluster.is_serving() && zab(&cluster, FOUR).may_vote());
}

#[test]
fn with_certificates_observer_promotion_waits_until_it_knows_of_a_re_added_server() {
    let observer = ServerId(5);
    let mut cluster = TestCluster::new(4, 1);
    cluster.config.sync_limit = 50;
    cluster.reconfig_enabled = true;
    cluster.identifies_peers = true;
    cluster.start_all();
    cluster.wait(1_000);
    let change = |cluster: &mut TestCluster, voters: &[u16]| {
        let mut roles = roles(voters);
        if !roles.voters.contains(&observer) {
            roles.observers.insert(observer);
        }
        assert!(cluster.reconfigure(FOUR, &roles));
        cluster.wait(200);
    };
    let votes = |cluster: &TestCluster, id: ServerId| {
        let last = configuration_of(&cluster.servers[&FOUR].disk.logged());
        last.is_some_and(|last| last.members[&id].incarnation.is_some())
    };
    change(&mut cluster, &[2, 3, 4]);
    cluster.wait(2_000);
    cluster.paused_disks.insert(observer);
    change(&mut cluster, &[1, 2, 3, 4]);
    cluster.run_until(400, "server 1 votes", |cluster| votes(cluster, ONE));
    change(&mut cluster, &[1, 4, 5]);
    assert!(!votes(&cluster, observer));
    cluster.paused_disks.clear();
    cluster.run_until(5_000, "server 5 votes", |cluster| votes(cluster, observer));
}

#[test]
fn a_voter_that_was_never_admitted_is_not_reported_as_missing_or_lost() {
    let mut cluster = four_voters(false);
    reconfigure(&mut cluster, &[3, 4]);
    cluster.crash(ONE, 0, 0);
    reconfigure(&mut cluster, &[1, 3, 4]);
    cluster.crash(THREE, 0, 0);
    cluster.start(ONE);
    cluster.wait(5_000);
    let reports = |cluster: &TestCluster, problem| {
        let problems = zab(cluster, FOUR).problems(cluster.clock());
        assert!(problems.contains(&problem), "{problems:?}");
    };
    reports(&cluster, Problem::VotesMissing(vec![THREE]));
    cluster.corrupt(THREE, |disk| *disk = Disk::default());
    cluster.start(THREE);
    cluster.wait(5_000);
    reports(&cluster, Problem::QuorumLost(vec![THREE]));
}

#[test]
fn a_crashed_voter_that_blocks_the_admission_of_re_added_servers_can_be_removed() {
    let mut cluster = TestCluster::new(5, 0);
    cluster.reconfig_enabled = true;
    cluster.identifies_peers = true;
    cluster.start_all();
    cluster.wait(1_000);
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(THREE, 0, 0);
    cluster.wait(2_000);
    reconfigure(&mut cluster, &[1, 2]);
    reconfigure(&mut cluster, &[1, 2, 4, 5]);
    assert!(cluster.is_serving() && zab(&cluster, FOUR).may_vote());
}

/// Five voters with certificates and without `reconfigEnabled`, of which 4 and 5 were removed.
fn scaled_down() -> TestCluster {
    let mut cluster = TestCluster::new(5, 0);
    cluster.identifies_peers = true;
    cluster.start_all();
    cluster.wait(1_000);
    restart_with(&mut cluster, &[1, 2, 3], &[1, 2, 3]);
    assert_excluded(&mut cluster, FOUR);
    cluster
}

fn restart_with(cluster: &mut TestCluster, servers: &[u16], listed: &[u16]) {
    let mut lines = Members::numbered(5, 0);
    lines.0.retain(|id, _| listed.contains(&id.0));
    for id in servers.iter().copied().map(ServerId) {
        cluster.files.insert(id, lines.clone());
        restart(cluster, id);
    }
}

#[test]
fn without_reconfig_admission_of_a_re_added_server_waits_for_every_voter() {
    let mut cluster = scaled_down();
    cluster.crash(ONE, 0, 0);
    restart_with(&mut cluster, &[2, 3, 4, 5], &[1, 2, 3, 4, 5]);
    assert!(cluster.is_serving() && !zab(&cluster, FOUR).may_vote());
    cluster.start(ONE);
    cluster.wait(2_000);
    assert!(cluster.is_serving() && zab(&cluster, FOUR).may_vote());
}

#[test]
fn re_added_servers_can_replace_a_majority_of_the_voters() {
    let mut cluster = scaled_down();
    restart_with(&mut cluster, &[3, 4, 5, 2], &[3, 4, 5]);
    let voters = [1, 2, 3, 4, 5].map(|id| zab(&cluster, ServerId(id)).may_vote());
    assert_eq!(voters[2..], [true; 3], "{}", cluster.roles());
    assert_excluded(&mut cluster, ONE);
}

#[test]
fn without_reconfig_a_removed_server_rejoins_by_a_restart_unless_there_are_certificates() {
    for identifies_peers in [false, true] {
        let mut cluster = TestCluster::new(4, 0);
        cluster.identifies_peers = identifies_peers;
        cluster.start_all();
        cluster.wait(1_000);
        for id in [ONE, TWO, THREE] {
            cluster.files.insert(id, Members::numbered(3, 0));
            restart(&mut cluster, id);
        }
        assert_excluded(&mut cluster, FOUR);
        restart(&mut cluster, FOUR);
        if identifies_peers {
            assert_excluded(&mut cluster, FOUR);
            cluster.files.insert(ONE, Members::numbered(4, 0));
            restart(&mut cluster, ONE);
        }
        assert!(cluster.is_serving(), "{}", cluster.roles());
    }
}

/// Passes inputs to a copy of a server, and returns the copy and its outputs.
pub(super) fn try_inputs(
    cluster: &TestCluster,
    id: ServerId,
    inputs: Vec<ZabInput>,
) -> (Zab, Vec<ZabOutput>) {
    let mut copy = zab(cluster, id).clone();
    let mut out = Vec::new();
    for input in inputs {
        copy.step(cluster.clock(), input, &mut out);
    }
    (copy, out)
}

fn link_from_four(number: u64, kind: LinkKind, message: Message) -> [ZabInput; 2] {
    let link = LinkId(1 << 40 | number);
    let up = ZabInput::LinkUp {
        link,
        peer: FOUR,
        kind,
        remote: ([10, 0, 0, 1], 2888).into(),
    };
    [up, ZabInput::Message { link, message }]
}

#[test]
fn a_removed_server_cannot_rejoin_with_forged_messages() {
    let mut cluster = four_voters(true);
    let honest = zab(&cluster, FOUR).status().clone();
    cluster.crash(ONE, 0, 0);
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(FOUR, 0, 0);
    // Server 1 has missed the removal, and cannot synchronise while its disk hangs.
    cluster.start(ONE);
    cluster.paused_disks.insert(ONE);
    cluster.wait(200);
    let mut addresses = honest.addresses.clone();
    addresses.extend(Addresses::from([(ServerId(9), vec!["four:1".into()])]));
    let claims_to_lead = Status {
        sequence: u64::MAX,
        state: PeerState::Leading { epoch: Epoch(50) },
        configuration: Zxid::new(Epoch(50), 1),
        has_served: false,
        origin: None,
        addresses,
        ..honest.clone()
    };
    let retires = Status {
        ensemble: Some(EnsembleId::new(99)),
        retired: honest.ensemble.into_iter().collect(),
        ..honest.clone()
    };
    let slanders = Status {
        excluded: vec![ONE, TWO, THREE],
        ..claims_to_lead.clone()
    };
    let info = Message::LearnerInfo(LearnerInfo {
        process: honest.process,
        incarnation: honest.replica.incarnation,
        ensemble: honest.ensemble,
        accepted: Epoch(50),
    });
    for (forged, targets) in [
        (claims_to_lead, &[ONE, TWO, THREE][..]),
        (retires, &[TWO, THREE]),
        (slanders, &[TWO, THREE]),
    ] {
        for &id in targets {
            let status = link_from_four(
                0,
                LinkKind::Election,
                Message::Status(forged.clone().into()),
            );
            let learner = link_from_four(1, LinkKind::Learner, info.clone());
            // A link is trusted once a dial to the server's address has failed.
            let (mut copy, mut out) = try_inputs(&cluster, id, [status, learner].concat());
            let dials = out.iter().filter_map(|output| match output {
                ZabOutput::Out(Output::Dial { link, to: FOUR, .. }) => Some(*link),
                _ => None,
            });
            for link in dials.collect::<Vec<_>>() {
                copy.step(cluster.clock(), ZabInput::LinkDown { link }, &mut out);
            }
            assert_eq!(copy.role(), zab(&cluster, id).role());
            assert!(!copy.problems(cluster.clock()).contains(&Problem::Removed));
            let is_harmful = |output: &ZabOutput| match output {
                ZabOutput::Out(Output::PeerAddresses(all)) => all.contains_key(&ServerId(9)),
                ZabOutput::Out(_) => false,
                ZabOutput::Send { message, .. } => !matches!(message, Message::Status(_)),
                ZabOutput::Service(update) => !matches!(update, Update::Synced { .. }),
                _ => true,
            };
            assert!(!out.iter().any(is_harmful), "s{id}: {out:?}");
        }
    }
}

#[test]
fn an_empty_server_ignores_addresses_of_other_peers_sent_by_a_removed_server() {
    let mut cluster = four_voters(true);
    let mut forged = zab(&cluster, FOUR).status().clone();
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(FOUR, 0, 0);
    cluster.crash(ONE, 0, 0);
    cluster.corrupt(ONE, |disk| *disk = Disk::default());
    cluster.files.insert(ONE, Members::numbered(3, 0));
    cluster.start(ONE);
    forged.ensemble = Some(EnsembleId::new(99));
    forged.addresses.insert(ServerId(9), vec!["four:1".into()]);
    let status = link_from_four(0, LinkKind::Election, Message::Status(forged.into()));
    let (_, out) = try_inputs(&cluster, ONE, status.into());
    let learns = |server| {
        out.iter().any(|output| {
            matches!(output, ZabOutput::Out(Output::PeerAddresses(all)) if all.contains_key(&server))
        })
    };
    assert!(learns(FOUR) && !learns(ServerId(9)), "{out:?}");
}

#[test]
fn a_removed_server_is_limited_to_one_election_link_and_no_learner_link() {
    let mut cluster = four_voters(true);
    let status = Message::Status(zab(&cluster, FOUR).status().clone().into());
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(FOUR, 0, 0);
    cluster.wait(200);
    for (kind, kept) in [(LinkKind::Election, 1), (LinkKind::Learner, 0)] {
        let links = (0..20).map(|number| link_from_four(number, kind, status.clone()));
        let (_, out) = try_inputs(&cluster, THREE, links.map(|[up, _]| up).collect());
        let is_close =
            |output: &&ZabOutput| matches!(output, ZabOutput::Out(Output::LinkClose { .. }));
        assert_eq!(out.iter().filter(is_close).count(), 20 - kept);
    }
}

#[test]
fn a_new_sole_voter_stays_alone_if_its_election_links_break_during_the_reconfiguration() {
    const FIVE: ServerId = ServerId(5);
    let mut cluster = four_voters(false);
    cluster.add_server(FIVE);
    cluster.start(FIVE);
    cluster.wait(2_000);
    assert!(cluster.reconfigure(FOUR, &roles(&[5])));
    cluster.is_blocked = |end| end.kind == LinkKind::Election && end.dialling;
    for (link, end) in cluster.servers[&FIVE].ends.clone() {
        if end.kind == LinkKind::Election {
            cluster.break_link(FIVE, link, (0, 0));
        }
    }
    cluster.wait(200);
    cluster.is_blocked = |_| false;
    cluster.wait(5_000);
    assert_eq!(cluster.leader(), Some(FIVE));
    let configuration = zab(&cluster, FIVE).configuration().expect("it has one");
    assert_eq!(configuration.roles(), roles(&[5]));
}

#[test]
fn a_sole_voter_with_an_unrecorded_file_waits_only_for_voters_that_it_has_not_removed() {
    let mut elsewhere = Members::numbered(3, 0);
    elsewhere.0.get_mut(&TWO).expect("it is listed").host = "elsewhere".into();
    for (file, serves) in [
        (Members::numbered(3, 0), true),
        (Members::numbered(5, 0), false),
        (elsewhere, false),
    ] {
        let mut cluster = four_voters(false);
        cluster.add_server(ServerId(5));
        reconfigure(&mut cluster, &[1]);
        for id in [TWO, THREE, FOUR] {
            cluster.crash(id, 0, 0);
        }
        cluster.files.insert(ONE, file);
        restart(&mut cluster, ONE);
        assert_eq!(zab(&cluster, ONE).role().serves(), serves);
    }
}

#[test]
fn the_original_file_and_its_rewrite_stay_known_across_restarts() {
    let mut cluster = four_voters(false);
    reconfigure(&mut cluster, &[1, 2, 3]);
    for (listed, is_known) in [(4, true), (3, true), (4, true), (2, false)] {
        cluster.crash(ONE, 0, 0);
        cluster.files.insert(ONE, Members::numbered(listed, 0));
        cluster.start(ONE);
        assert_eq!(zab(&cluster, ONE).status().deployment.is_some(), is_known);
        cluster.wait(2_000);
    }
}

#[test]
fn a_sole_voter_whose_file_lists_removed_servers_never_serves_alone() {
    let mut cluster = scaled_down();
    restart_with(&mut cluster, &[1, 2], &[1, 2]);
    for id in [ONE, TWO] {
        cluster.files.insert(id, Members::numbered(1, 1));
        restart(&mut cluster, id);
    }
    restart_with(&mut cluster, &[1], &[1, 4, 5]);
    let before = cluster.servers[&ONE].state.len();
    restart_with(&mut cluster, &[4], &[1, 4, 5]);
    let first = configuration_of(&cluster.servers[&ONE].state[before..=before]);
    assert!(first.is_some_and(|first| first.members[&FOUR].incarnation.is_some()));
}

#[test]
fn an_empty_server_ignores_the_exclusions_of_a_peer_without_a_leader() {
    let mut cluster = four_voters(true);
    reconfigure(&mut cluster, &[1, 2, 3]);
    cluster.crash(THREE, 0, 0);
    cluster.wait(2_000);
    reconfigure(&mut cluster, &[1, 2]);
    reconfigure(&mut cluster, &[4]);
    cluster.crash(ONE, 0, 0);
    cluster.crash(TWO, 0, 0);
    cluster.start(THREE);
    cluster.add_server(ServerId(5));
    cluster.start(ServerId(5));
    cluster.wait(3_000);
    assert!(
        zab(&cluster, ServerId(5)).role().serves(),
        "{}",
        cluster.roles()
    );
}

/// The disks of a copy may have been taken at different times, so a server's log can have a later
/// configuration of the original than the one for which its peers vouch.
#[test]
fn a_known_file_does_not_vouch_for_a_later_configuration_of_another_deployment() {
    let cluster = four_voters(false);
    let one = zab(&cluster, ONE);
    let mut later = one.configuration().expect("it serves").clone();
    later.zxid = Zxid::new(Epoch(9), 1);
    assert!(one.file().trusts(&later));
    later.deployment = Some(crate::base::ProcessId::new(u64::MAX));
    assert!(!one.file().trusts(&later));
}

#[test]
fn a_growing_sole_voter_does_not_know_its_file_before_it_has_committed_the_new_voters() {
    let mut cluster = TestCluster::new(1, 1);
    cluster.reconfig_enabled = true;
    cluster.start_all();
    cluster.run_until(60_000, "both serve", TestCluster::is_serving);
    cluster.wait(1_000);
    cluster.add_server(THREE);
    cluster.add_server(FOUR);
    restart_with(&mut cluster, &[1], &[1, 3, 4]);
    cluster.files.insert(THREE, cluster.files[&ONE].clone());
    cluster.start(THREE);
    // Run everything until server 1 proposes the joint configuration, which server 3 then never logs.
    let is_joint = |cluster: &TestCluster| {
        zab(cluster, ONE)
            .configuration()
            .is_some_and(|last| last.is_joint())
    };
    for id in [ONE, TWO, THREE].repeat(1_000) {
        if let Some(&link) = cluster.ready(id).first() {
            cluster.receive_next(id, link);
        } else if let Some(input) = cluster.server(id).local.pop_front() {
            cluster.step(id, input);
        }
        if is_joint(&cluster) {
            break;
        }
        cluster.finish_save(id);
        cluster.finish_ops(id, 3);
    }
    cluster.paused_disks.insert(THREE);
    cluster.wait(100);
    assert!(is_joint(&cluster) && zab(&cluster, ONE).status().deployment.is_none());
}

#[test]
fn a_removed_server_finds_a_leader_that_its_file_does_not_list() {
    let mut cluster = four_voters(false);
    reconfigure(&mut cluster, &[2, 3, 4]);
    restart_with(&mut cluster, &[1], &[1, 2]);
    assert!(
        cluster.servers[&ONE]
            .ends
            .iter()
            .any(|(link, end)| link.is_dialled() && end.peer == FOUR)
    );
    assert_excluded(&mut cluster, ONE);
}
