//! An ensemble starts at a feature level, or rises to it, only if every member supports it. A server
//! whose release is too old neither joins the ensemble nor disturbs it.

use super::cluster::TestCluster;
use super::disk::{Disk, configuration_of};
use crate::base::{Epoch, FeatureLevel, LinkId, Output, Problem, ServerId, Zxid};
use crate::committed_log::Entry;
use crate::replication::zab::message::{LearnerInfo, Message};
use crate::replication::zab::{LinkKind, RaiseError, Zab, ZabInput, ZabOutput};

const OLD: FeatureLevel = FeatureLevel(1);
const NEW: FeatureLevel = FeatureLevel(2);

const ONE: ServerId = ServerId(1);
const TWO: ServerId = ServerId(2);
const LEADER: ServerId = ServerId(3);
const OBSERVER: ServerId = ServerId(4);

/// The epoch of an [`upgraded`] cluster.
const EPOCH: Epoch = Epoch(2);

fn zab(cluster: &TestCluster, id: ServerId) -> &Zab {
    cluster.servers[&id].zab.as_ref().expect("it runs")
}

/// Three voters and an observer, which bootstrapped with the old release and now run the new one.
fn upgraded() -> TestCluster {
    let mut cluster = TestCluster::new(3, 1);
    cluster.config.level_max = OLD;
    cluster.start_all();
    cluster.wait(1_000);
    for id in cluster.ids() {
        cluster.crash(id, 0, 0);
    }
    cluster.config.level_max = NEW;
    cluster.start_all();
    cluster.wait(1_000);
    assert_eq!(cluster.leader(), Some(LEADER));
    cluster
}

fn start_as(cluster: &mut TestCluster, id: ServerId, level_max: FeatureLevel) {
    cluster.config.level_max = level_max;
    cluster.start(id);
    cluster.wait(2_000);
}

fn restart_as(cluster: &mut TestCluster, id: ServerId, level_max: FeatureLevel) {
    cluster.crash(id, 0, 0);
    start_as(cluster, id, level_max);
}

/// The level in the log of each server.
fn levels(cluster: &TestCluster) -> Vec<u32> {
    let level = |disk: &Disk| configuration_of(&disk.logged()).map_or(0, |last| last.level.0);
    cluster
        .servers
        .values()
        .map(|server| level(&server.disk))
        .collect()
}

fn raise(cluster: &mut TestCluster, id: ServerId, level: FeatureLevel) -> Result<(), RaiseError> {
    let checked = zab(cluster, id).check_raise(level);
    cluster.step(id, ZabInput::RaiseLevel(level));
    cluster.wait(500);
    checked
}

/// Returns a cluster whose leader has logged the new feature level. The servers in `stopped`
/// crashed before they could receive that entry.
fn raised_without(stopped: &[ServerId]) -> TestCluster {
    let mut cluster = upgraded();
    for id in stopped {
        cluster.leave_half_open(*id);
        cluster.crash(*id, 0, 0);
    }
    assert_eq!(raise(&mut cluster, LEADER, NEW), Ok(()));
    cluster
}

#[track_caller]
fn assert_commits(cluster: &mut TestCluster) -> Zxid {
    let leader = cluster.leader().expect("there is a leader");
    let zxid = cluster.propose(leader).expect("it serves");
    cluster.wait(500);
    assert_eq!(zab(cluster, leader).delivered(), zxid);
    zxid
}

#[test]
fn a_new_ensemble_starts_at_the_highest_level_that_all_members_support() {
    for old in [None, Some(ONE), Some(LEADER), Some(OBSERVER)] {
        let mut cluster = TestCluster::new(3, 1);
        for id in [OBSERVER, LEADER, TWO, ONE] {
            start_as(&mut cluster, id, if old == Some(id) { OLD } else { NEW });
        }
        let expected = if old.is_some() { OLD } else { NEW };
        assert_eq!(levels(&cluster), [expected.0; 4], "{old:?}");
        assert_eq!(assert_commits(&mut cluster), Zxid::new(Epoch(1), 1));
    }
}

#[test]
fn a_sole_voter_starts_at_the_level_of_its_release() {
    for level_max in [OLD, NEW] {
        let mut cluster = TestCluster::new(1, 0);
        start_as(&mut cluster, ONE, level_max);
        assert_eq!(levels(&cluster), [level_max.0]);
        restart_as(&mut cluster, ONE, NEW);
        assert_eq!(levels(&cluster), [level_max.0]);
    }
}

#[test]
fn an_observer_that_misses_the_bootstrap_can_join_with_any_release() {
    for level_max in [OLD, NEW] {
        let mut cluster = TestCluster::new(3, 1);
        for id in [ONE, TWO, LEADER] {
            start_as(&mut cluster, id, NEW);
        }
        start_as(&mut cluster, OBSERVER, level_max);
        assert_eq!(levels(&cluster), [1; 4]);
    }
}

#[test]
fn the_feature_level_rises_only_on_request_and_if_every_member_supports_it() {
    let mut cluster = upgraded();
    for member in [ONE, OBSERVER] {
        restart_as(&mut cluster, member, OLD);
        let unsupported = RaiseError::Unsupported(vec![member], NEW);
        assert_eq!(raise(&mut cluster, LEADER, NEW), Err(unsupported));
        cluster.crash(member, 0, 0);
        cluster.wait(100);
        let absent = RaiseError::Absent(vec![member]);
        assert_eq!(raise(&mut cluster, LEADER, NEW), Err(absent));
        start_as(&mut cluster, member, NEW);
    }
    let not_leader = RaiseError::NotLeader(LEADER);
    assert_eq!(raise(&mut cluster, ONE, NEW), Err(not_leader));
    let unknown = RaiseError::Unsupported(cluster.ids(), FeatureLevel(3));
    assert_eq!(raise(&mut cluster, LEADER, FeatureLevel(3)), Err(unknown));
    assert_eq!(levels(&cluster), [1; 4]);

    assert_eq!(raise(&mut cluster, LEADER, NEW), Ok(()));
    let reached = RaiseError::Reached(NEW);
    assert_eq!(raise(&mut cluster, LEADER, OLD), Err(reached));
    assert_eq!(levels(&cluster), [2; 4]);
}

#[test]
fn a_server_too_old_for_the_feature_level_gets_no_data_and_reports_why() {
    for is_wiped in [false, true] {
        let mut cluster = raised_without(&[ONE]);
        if is_wiped {
            cluster.corrupt(ONE, |disk| *disk = Disk::default());
        }
        let before = cluster.servers[&ONE].disk.logged();
        start_as(&mut cluster, ONE, OLD);
        let epoch = assert_commits(&mut cluster).epoch();
        assert_eq!(epoch, EPOCH, "the leader was not disturbed");
        assert_eq!(cluster.servers[&ONE].disk.logged(), before);
        let problem = |id| zab(&cluster, id).problems(cluster.clock()).remove(0);
        let level = NEW;
        let level_max = OLD;
        assert_eq!(problem(ONE), Problem::ReleaseTooOld { level, level_max });
        assert_eq!(problem(LEADER), Problem::PeersTooOld(vec![ONE], NEW));
        restart_as(&mut cluster, ONE, NEW);
        assert_eq!(levels(&cluster), [2; 4]);
    }
}

#[test]
fn a_majority_that_is_rolled_back_before_the_commit_discards_the_new_level() {
    let mut cluster = raised_without(&[ONE, TWO]);
    assert_eq!(levels(&cluster), [1, 1, 2, 1]);
    start_as(&mut cluster, ONE, OLD);
    assert_eq!(cluster.leader(), None);
    cluster.paused_disks.insert(LEADER);
    start_as(&mut cluster, TWO, OLD);
    assert_commits(&mut cluster);
    assert_eq!(zab(&cluster, LEADER).status().level, NEW);
    assert_eq!(zab(&cluster, ONE).problems(cluster.clock()), []);
    cluster.paused_disks.clear();
    cluster.wait(2_000);
    assert_eq!(levels(&cluster), [1; 4]);
}

#[test]
fn a_leader_disconnects_a_learner_that_is_too_old() {
    let mut cluster = raised_without(&[ONE]);
    start_as(&mut cluster, ONE, OLD);
    let old = zab(&cluster, ONE).status();
    let message = Message::LearnerInfo(LearnerInfo {
        process: old.process,
        incarnation: old.replica.incarnation,
        ensemble: old.ensemble,
        accepted: EPOCH,
    });
    let link = LinkId(1_000);
    cluster.link_up(LEADER, link, ONE, LinkKind::Learner);
    let mut leader = zab(&cluster, LEADER).clone();
    let mut out = Vec::new();
    let input = ZabInput::Message { link, message };
    leader.step(cluster.clock(), input, &mut out);
    assert!(out.contains(&Output::LinkClose { link }.into()), "{out:?}");
}

#[test]
fn a_proposed_configuration_of_a_later_release_only_closes_the_link() {
    let cluster = upgraded();
    let mut later = zab(&cluster, ONE)
        .configuration()
        .expect("it has one")
        .clone();
    later.zxid = Zxid::new(EPOCH, 1);
    later.level = FeatureLevel(3);
    let whole = Entry::of_configuration(later, 0);
    let malformed = Entry {
        payload: whole.payload.slice(..whole.payload.len() - 1),
        ..whole.clone()
    };
    for entry in [whole, malformed] {
        let mut follower = zab(&cluster, ONE).clone();
        let mut out = Vec::new();
        let zxid = Zxid::new(Epoch(EPOCH.0 + 1), 1);
        let link = follower.app_link(LEADER).expect("it follows");
        let message = Message::Propose(vec![Entry { zxid, ..entry }]);
        let input = ZabInput::Message { link, message };
        follower.step(cluster.clock(), input, &mut out);
        assert!(out.contains(&Output::LinkClose { link }.into()), "{out:?}");
        let is_harmful = |output| matches!(output, &ZabOutput::Log(_) | &ZabOutput::Halt { .. });
        assert!(!out.iter().any(is_harmful), "{out:?}");
    }
}
