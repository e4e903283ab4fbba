//! The transfer of the leadership.

use crate::server::create_node;
use crate::testbed::Cluster;
use gamekeeper_core::base::ServerId;
use gamekeeper_core::proto::{ReconfigRequest, Request, WriteRequest};
use gamekeeper_core::replication::zab::TransferError;
use gamekeeper_core::server::Input;

fn check(c: &Cluster, at: ServerId, to: ServerId) -> Result<(), TransferError> {
    let zab = c.server(at).zab().expect("it has recovered");
    zab.check_transfer(to, c.now())
}

#[test]
fn leadership_can_be_transferred_to_every_voter_while_all_clients_write() {
    for voters in [2, 3, 5] {
        let (mut c, _) = Cluster::with_leader(voters);
        let ids = c.others(ServerId(0));
        let conns: Vec<_> = ids.iter().map(|id| (*id, c.connect(*id).0)).collect();
        for (round, to) in ids.iter().chain(ids.iter().rev()).enumerate() {
            let leader = c.leader().expect("a leader");
            for xid in 1..=2 {
                for (id, conn) in &conns {
                    c.send(
                        *id,
                        *conn,
                        xid,
                        &create_node(&format!("/{round}-{id}-{xid}"), 0),
                    );
                }
                if xid == 1 {
                    c.input(leader, Input::TransferLeadership(*to));
                }
            }
            // The clock does not advance, which shows that the transfer needs no timeout.
            c.run_until_idle();
            assert_eq!(c.leader(), Some(*to), "{voters} voters, round {round}");
            for (_, conn) in &conns {
                for xid in 1..=2 {
                    let (header, _) = c.reply(*conn).expect("the connection is open");
                    assert_eq!((header.xid, header.err), (xid, 0));
                }
            }
        }
        assert!(c.agrees());
    }
}

#[test]
fn a_reconfig_sent_to_the_successor_during_a_leadership_transfer_succeeds() {
    let mut c = Cluster::configured(3, |config| {
        config.zab.file.reconfig_enabled = true;
        config.service.accounts.skips_acls = true;
    });
    c.run(2000);
    let leader = c.leader().expect("a leader");
    let to = c.others(leader)[0];
    let leaving = c.others(leader)[1];
    let (conn, ..) = c.connect(to);
    c.input(leader, Input::TransferLeadership(to));
    assert!(c.run_until(|c| c.leader().is_none()));
    let reconfig = Request::Write(WriteRequest::Reconfig(ReconfigRequest {
        joining: None,
        leaving: Some(leaving.to_string()),
        members: None,
        version: -1,
    }));
    c.expect_ok(to, conn, 1, &reconfig);
    assert_eq!(c.leader(), Some(to));
}

#[test]
fn a_transfer_to_a_server_that_lags_is_abandoned() {
    let (mut c, leader) = Cluster::with_leader(3);
    let slow = c.others(leader)[0];
    let (conn, ..) = c.connect(leader);
    let role = c.server(leader).role();
    c.pause(slow);
    c.expect_ok(leader, conn, 1, &create_node("/a", 0));
    c.input(leader, Input::TransferLeadership(slow));
    c.send(leader, conn, 2, &create_node("/b", 0));
    c.run_until_idle();
    assert!(c.reply(conn).is_none(), "the write waits");
    assert_eq!(check(&c, leader, slow), Err(TransferError::Busy));
    c.run(700);
    assert_eq!(c.reply(conn).expect("a response").0.err, 0);
    assert_eq!(c.server(leader).role(), role);
    assert_eq!(
        check(&c, leader, slow),
        Err(TransferError::Unavailable(slow))
    );
}

#[test]
fn a_successor_that_freezes_only_delays_the_election() {
    let (mut c, leader) = Cluster::with_leader(3);
    let to = c.others(leader)[0];
    c.input(leader, Input::TransferLeadership(to));
    assert!(c.run_until(|c| c.leader().is_none()));
    c.pause(to);
    c.run(1300);
    assert!(c.leader().is_some_and(|leader| leader != to));
}

#[test]
fn a_transfer_needs_the_leader_and_a_member() {
    let (c, leader) = Cluster::with_leader(3);
    let follower = c.others(leader)[0];
    let stranger = ServerId(9);
    assert_eq!(
        check(&c, follower, follower),
        Err(TransferError::NotLeader(leader))
    );
    assert_eq!(
        check(&c, leader, stranger),
        Err(TransferError::Unknown(stranger))
    );
    assert_eq!(check(&c, leader, follower), Ok(()));
}
