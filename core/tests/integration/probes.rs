//! A voter with an empty disk passes no health probe until the next disk can be replaced.

use crate::testbed::Cluster;
use gamekeeper_core::base::ServerId;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::limits::LOG_MARK_MS;
use gamekeeper_core::members::Members;
use gamekeeper_core::replication::zab::{ServerFile, Zab};
use gamekeeper_core::server::Mode;

fn replace_disk(c: &mut Cluster, id: ServerId) {
    c.crash(id);
    c.disk(id).files.clear();
    c.boot(id);
}

/// Runs up to the first step after which the condition holds.
#[track_caller]
fn run_to(c: &mut Cluster, holds: impl Fn(&Cluster) -> bool) {
    for _ in 0..60_000 {
        if c.run_until(&holds) {
            return;
        }
        c.advance_clock(1);
    }
    panic!("the condition never holds");
}

/// Stops all servers, and starts one alone. Returns whether it reports that it awaits admission.
fn awaits_admission_alone(c: &mut Cluster, id: ServerId) -> bool {
    for other in c.others(id) {
        c.crash(other);
    }
    c.crash(id);
    c.boot(id);
    c.run(30_000);
    assert!(c.server(id).readiness(c.now()).is_err());
    assert_eq!(c.server(id).mode(), None);
    c.server(id).awaits_admission()
}

#[test]
fn a_rollout_that_waits_only_for_a_mode_keeps_the_quorum() {
    for order in [[1, 2, 3], [1, 3, 2], [3, 1, 2], [3, 2, 1]] {
        let (mut c, _) = Cluster::with_leader(3);
        for id in order.map(ServerId) {
            replace_disk(&mut c, id);
            run_to(&mut c, |c| c.server(id).role().serves());
            assert!(c.server(id).awaits_admission());
            assert!(c.server(id).readiness(c.now()).is_err());
            run_to(&mut c, |c| c.server(id).mode().is_some());
            assert_eq!(c.server(id).mode(), Some(Mode::Follower));
        }
    }
}

/// Replaces a follower's disk, and runs until the leader has proposed the final configuration of the
/// admission. Returns the follower.
fn begin_admission(c: &mut Cluster, leader: ServerId) -> ServerId {
    let id = c.others(leader)[0];
    replace_disk(c, id);
    run_to(c, |c| is_joint(c, leader));
    run_to(c, |c| !is_joint(c, leader));
    id
}

fn is_joint(c: &Cluster, id: ServerId) -> bool {
    let last = c.server(id).zab().and_then(Zab::configuration);
    last.is_some_and(|last| last.is_joint())
}

#[test]
fn the_leaders_disk_can_be_replaced_while_a_voter_has_only_the_joint_configuration() {
    let (mut c, leader) = Cluster::with_leader(3);
    let replaced = begin_admission(&mut c, leader);
    let behind = c.others(leader)[1];
    c.crash(behind);
    run_to(&mut c, |c| c.server(replaced).mode().is_some());
    replace_disk(&mut c, leader);
    c.boot(behind);
    run_to(&mut c, |c| c.server(behind).role() != Role::Recovering);
    assert!(is_joint(&c, behind));
    run_to(&mut c, |c| c.server(leader).mode() == Some(Mode::Follower));
}

#[test]
fn a_voter_that_is_elected_during_its_admission_has_no_mode_until_it_is_complete() {
    let (mut c, _) = Cluster::with_leader(3);
    // The highest id wins an election among equal logs.
    let id = ServerId(3);
    replace_disk(&mut c, id);
    run_to(&mut c, |c| is_joint(c, id));
    let previous = c.leader().expect("it leads");
    c.crash(previous);
    c.boot(previous);
    run_to(&mut c, |c| c.leader() == Some(id));
    assert_eq!(c.server(id).mode(), None);
    assert!(c.server(id).readiness(c.now()).is_err());
    run_to(&mut c, |c| c.server(id).mode() == Some(Mode::Leader));
}

#[test]
fn an_initial_voter_needs_no_admission_even_if_it_has_recorded_no_commit() {
    let mut c = Cluster::new(3);
    let id = ServerId(1);
    run_to(&mut c, |c| c.server(id).role().serves());
    assert!(!awaits_admission_alone(&mut c, id));
}

#[test]
fn a_readmitted_voter_needs_no_admission() {
    let (mut c, leader) = Cluster::with_leader(3);
    let id = begin_admission(&mut c, leader);
    run_to(&mut c, |c| c.server(id).mode().is_some());
    c.run(2 * LOG_MARK_MS);
    assert!(!awaits_admission_alone(&mut c, id));
}

#[test]
fn a_voter_whose_admission_may_be_uncommitted_still_awaits_it() {
    let (mut c, leader) = Cluster::with_leader(3);
    let id = begin_admission(&mut c, leader);
    run_to(&mut c, |c| !is_joint(c, id));
    c.pause(leader);
    c.run(2 * LOG_MARK_MS);
    assert!(awaits_admission_alone(&mut c, id));
    assert!(!is_joint(&c, id));
}

#[test]
fn an_empty_server_needs_admission_unless_it_is_an_observer() {
    for (id, expected) in [(ServerId(3), true), (ServerId(4), false)] {
        let mut c = Cluster::configured(4, |config| {
            config.zab.file = ServerFile::new(config.zab.me, Members::numbered(3, 1));
        });
        run_to(&mut c, |c| {
            c.server(ServerId(4)).mode() == Some(Mode::Observer)
        });
        c.disk(id).files.clear();
        assert_eq!(awaits_admission_alone(&mut c, id), expected);
    }
}

#[test]
fn a_voter_that_is_isolated_during_its_admission_has_no_mode_in_read_only_mode() {
    let (mut c, leader) = Cluster::with_leader(3);
    let id = begin_admission(&mut c, leader);
    for other in c.others(id) {
        c.crash(other);
    }
    run_to(&mut c, |c| c.server(id).clients().is_read_only());
    assert_eq!(c.server(id).mode(), None);
}
