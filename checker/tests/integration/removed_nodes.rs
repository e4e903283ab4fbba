//! Tests of containers and TTL nodes, which the servers delete without a client request.

use crate::{handwritten, op};
use gamekeeper_checker::history::*;
use handwritten::*;

fn create(server_deletion: Option<ServerDeletion>) -> Op {
    Op::Create {
        path: "/c".into(),
        data: Some("".into()),
        acl: Acl::open(),
        ephemeral: false,
        server_deletion,
        sequential: false,
        stat: false,
    }
}

fn made(server_deletion: Option<ServerDeletion>) -> Line {
    let op = create(server_deletion);
    request(1, (0, 10), op, 5, Ok(Reply::Path("/c".into())))
}

/// Builds a history in which a node is created at zxid 5 and missing at zxid 8.
fn made_and_missed(server_deletion: Option<ServerDeletion>) -> History {
    let missed = exists(2, (400, 500), "/c", 8, Err(ErrorCode::NO_NODE));
    history(start(), &[made(server_deletion), missed])
}

/// Adds a log in which the servers delete `/c` at `zxid`.
fn with_log(zxid: i64, mut history: History) -> History {
    history.txns.push(Txn {
        zxid,
        session: 0,
        xid: 0,
        kind: TxnKind::DeleteContainer("/c".into()),
    });
    history
}

#[test]
fn node_whose_deletion_is_logged_may_be_missing() {
    let history = with_log(7, made_and_missed(Some(ServerDeletion::Ttl(100))));
    let verdict = verify(&history);
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

/// Regression test: when an indeterminate create recreated a node with a shorter TTL, the checker
/// still used the TTL of the deleted node.
#[test]
fn node_from_an_indeterminate_create_has_its_own_ttl() {
    let delete = op::delete("/c", -1);
    let deleted = request(1, (11, 12), delete, 6, Ok(Reply::Done));
    let again = indeterminate(1, (13, 20), create(Some(ServerDeletion::Ttl(100))));
    let missed = exists(2, (400, 500), "/c", 9, Err(ErrorCode::NO_NODE));
    let seen = exists(2, (30, 40), "/c", 7, Ok(stat(7, 7, 0, "")));
    let lines = [
        made(Some(ServerDeletion::Ttl(4000))),
        deleted,
        again,
        seen,
        missed,
    ];
    let history = with_log(8, history(start(), &lines));
    let verdict = verify(&history);
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

/// Without a log, the servers may have deleted the node as soon as it was eligible. A container is
/// eligible only once it has had a child.
#[test]
fn without_a_log_a_node_may_be_missing_after_its_ttl() {
    for (server_deletion, word) in [
        (ServerDeletion::Ttl(100), "valid"),
        (ServerDeletion::Ttl(10_000), "invalid"),
        (ServerDeletion::Container, "invalid"),
    ] {
        let verdict = verify(&made_and_missed(Some(server_deletion)));
        assert_eq!(verdict.word(), word, "{verdict}");
    }
}

/// Regression test: every violation was reported as unknown if the start state had a node that
/// might be a container.
#[test]
fn violations_are_found_despite_nodes_of_unknown_kind() {
    let mut header = start();
    let Start::Nodes { nodes, .. } = &mut header.start else {
        unreachable!("it starts with nodes")
    };
    for node in nodes {
        node.server_deletion = Some(ServerDeletion::Ttl(0));
    }
    let gone = exists(1, (1, 2), "/a", 6, Err(ErrorCode::NO_NODE));
    let verdict = |line: Line| {
        let lines = [set(2, (0, 1), "/x", "1", stat(2, 5, 1, "1")), line];
        verify(&history(header.clone(), &lines))
    };
    assert_eq!(verdict(gone).word(), "valid");
    let changed = get(1, (3, 4), "/x", "2", stat(2, 5, 1, "2"), 5);
    assert_eq!(verdict(changed).word(), "invalid");
}

#[test]
fn a_plain_node_is_never_removed_by_the_servers() {
    for history in [made_and_missed(None), with_log(7, made_and_missed(None))] {
        let verdict = verify(&history);
        assert_eq!(verdict.word(), "invalid", "{verdict}");
    }
}
