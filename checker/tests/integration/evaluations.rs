//! Tests that a valid history evaluates only the properties that it could have violated.

use crate::handwritten::*;
use crate::op;
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Evaluations, Exemption, Property, Verdict};

fn evaluations_in(history: &History) -> Evaluations {
    match verify(history) {
        Verdict::Valid(summary) => *summary.evaluations,
        verdict => panic!("{verdict}"),
    }
}

fn evaluations(lines: &[Line]) -> Evaluations {
    evaluations_in(&history(start(), lines))
}

fn write() -> Line {
    set(1, (10, 11), "/a", "1", stat(1, 5, 1, "1"))
}

/// A read that shows [`write`].
fn read(session: i64, time: u64) -> Line {
    get(session, (time, time + 1), "/a", "1", stat(1, 5, 1, "1"), 5)
}

/// Returns a history that evaluates the property, but not without its last line.
fn shortest_history(property: Property) -> Vec<Line> {
    let write_then = |op, reply| vec![write(), request(1, (20, 21), op, 6, Ok(reply))];
    match property {
        Property::LinearizableWrites | Property::ZxidSanity => {
            vec![get(1, (0, 1), "/a", "0", A0, 4), write()]
        }
        Property::ConditionalWrites => write_then(op::delete("/a", 1), Reply::Done),
        Property::SessionFifo => write_then(op::delete("/a", -1), Reply::Done),
        Property::ReadYourWrites => vec![write(), read(2, 20), read(1, 30)],
        Property::MonotonicReads => vec![write(), read(1, 20), read(1, 30)],
        Property::OneOrder | Property::ReplicasAgree => vec![write(), read(1, 20), read(2, 30)],
        Property::NoFutureReads => vec![write(), read(1, 20)],
        Property::SyncThenRead => vec![write(), synced(2, (12, 13)), read(1, 20), read(2, 30)],
        Property::Durability => vec![write(), read(2, 10), read(2, 20)],
        Property::WatchBeforeData | Property::WatchOneShot | Property::WatchNotSpurious => vec![
            get_watching(2, (0, 1), "/a", "0", A0, 4, true),
            write(),
            read(1, 12),
            notify(2, 20, EventType::NodeDataChanged, "/a", 5),
        ],
        Property::EphemeralsEnd => vec![
            ephemeral(1, (0, 1), 5),
            closed(1, (2, 3), 6),
            exists(2, (4, 5), "/m", 6, Err(ErrorCode::NO_NODE)),
            exists(2, (6, 7), "/e", 6, Err(ErrorCode::NO_NODE)),
        ],
        Property::NoEarlyExpiry => vec![
            connected(1, 0, 100),
            write(),
            read(1, 12),
            session_event(1, 200, SessionEvent::Expired { session: 1 }),
        ],
        Property::SequentialNames => {
            let reply = Reply::Path("/q/n-0000000003".into());
            vec![
                create(1, (0, 1), "/m", 5),
                request(1, (2, 3), create_with("/q/n-", false, true), 6, Ok(reply)),
            ]
        }
        Property::MultiAtomic => {
            let ops = vec![op::delete("/x", -1), op::delete("/y", -1)];
            write_then(Op::Multi { ops }, Reply::Multi(vec![Ok(Reply::Done); 2]))
        }
        Property::StatArithmetic => vec![
            create(1, (0, 1), "/m", 5),
            exists(1, (2, 3), "/a", 5, Ok(A0)),
        ],
        Property::AccessControl => vec![
            connected_from(1, 0, 4000, Some("10.0.0.1")),
            write(),
            read(1, 12),
            request(1, (20, 21), op::get("/secret"), 5, Err(ErrorCode::NO_AUTH)),
        ],
    }
}

#[test]
fn every_property_is_evaluated_only_by_a_history_that_concerns_it() {
    for property in Property::ALL {
        let mut lines = shortest_history(property);
        assert_eq!(evaluations(&lines).evaluated(property), 1, "{property:?}");
        lines.pop();
        assert_eq!(evaluations(&lines).evaluated(property), 0, "{property:?}");
    }
}

#[test]
fn one_server_is_not_compared_with_itself() {
    let mut history = history(start(), &shortest_history(Property::ReplicasAgree));
    for servers in [1, 2] {
        for record in &mut history.records {
            record.server = Some(record.process % servers);
        }
        let evaluated = evaluations_in(&history).evaluated(Property::ReplicasAgree);
        assert_eq!(evaluated, u64::from(servers - 1));
    }
}

#[test]
fn backtracking_counts_no_response_twice() {
    // Only the last write reveals the first one, so the search replays all responses again.
    let lines = [
        indeterminate(1, (0, 1), op::set("/a", "1", -1)),
        set(1, (2, 3), "/x", "1", stat(2, 6, 1, "1")),
        set(2, (4, 5), "/a", "2", stat(1, 7, 2, "2")),
    ];
    assert_eq!(evaluations(&lines).evaluated(Property::StatArithmetic), 2);
}

#[test]
fn excused_response_is_exempt_and_not_evaluated() {
    let assert_exempt = |lines: &[Line], property, exemption| {
        let header = Header {
            low_disk_until_ns: 10 * MS,
            ..start()
        };
        let counts = evaluations_in(&history(header, lines));
        assert_eq!(Vec::from_iter(counts.exempt(property)), [(exemption, 1)]);
        assert_eq!(counts.evaluated(property), 0, "{exemption}");
    };
    let limits = "/zookeeper/quota/a/zookeeper_limits";
    for (time, code, exemption) in [
        (2, ErrorCode::QUOTA_EXCEEDED, Exemption::LowDiskRejection),
        (20, ErrorCode::QUOTA_EXCEEDED, Exemption::UnmodelledQuota),
        (2, ErrorCode::MARSHALLING_ERROR, Exemption::UnmodelledLimit),
    ] {
        let lines = [
            exists(1, (0, 1), limits, 4, Err(ErrorCode::NO_NODE)),
            request(1, (time, time + 1), op::set("/a", "1", -1), 5, Err(code)),
        ];
        assert_exempt(&lines, Property::LinearizableWrites, exemption);
    }
    let lines = [request(
        1,
        (0, 1),
        op::set_acl("/a", &[], -1),
        5,
        Err(ErrorCode::INVALID_ACL),
    )];
    assert_exempt(&lines, Property::AccessControl, Exemption::UnmodelledAcl);
    let lines = [
        auth(1, 0, "owner:hash"),
        get(1, (1, 2), "/secret", "s", stat(4, 4, 0, "s"), 4),
    ];
    assert_exempt(
        &lines,
        Property::AccessControl,
        Exemption::UncertainIdentity,
    );
    let lines = [exists(1, (0, 1), "/zookeeper/config", 4, Ok(A0))];
    assert_exempt(
        &lines,
        Property::StatArithmetic,
        Exemption::ServerWrittenNode,
    );

    let notified = notify(2, 20, EventType::NodeDataChanged, "/a", -1);
    let lines = [
        indeterminate(2, (0, 1), op::exists_watching("/a")),
        write(),
        notified.clone(),
    ];
    assert_exempt(
        &lines,
        Property::WatchNotSpurious,
        Exemption::UncertainWatch,
    );
    let lines = [
        get_watching(2, (0, 1), "/a", "0", A0, 4, true),
        indeterminate(1, (2, 3), op::set("/a", "1", -1)),
        notified,
    ];
    assert_exempt(
        &lines,
        Property::WatchOneShot,
        Exemption::OptionalNotification,
    );
}
