//! Tests each property with a minimal history that violates it. The tests also remove single lines,
//! and check that the remaining history either is valid or violates the property that the test
//! specifies.

use crate::{handwritten, op};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, Verdict, check};
use handwritten::*;

/// For each pair `(index, property)` in `left`, asserts that the history violates `property` once
/// line `index` is removed.
fn assert_left(lines: &[Line], left: &[(usize, Property)]) {
    for &(index, property) in left {
        let mut rest = lines.to_vec();
        rest.remove(index);
        let verdict = verify(&history(start(), &rest));
        let found = verdict.property();
        assert_eq!(found, Some(property), "without line {index}: {verdict}");
    }
}

#[test]
fn p1_a_write_after_another_returned_is_ordered_after_it() {
    let lines = [create(1, (0, 10), "/m", 6), create(2, (20, 30), "/n", 5)];
    assert_violates(Property::LinearizableWrites, &lines, &[0, 1]);
}

#[test]
fn p2_only_one_conditional_write_succeeds_per_version() {
    let conditional = |session, time, data: &str, zxid, version| {
        let reply = Reply::Stat(stat(1, zxid, version, data));
        request(session, time, op::set("/a", data, 0), zxid, Ok(reply))
    };
    let lines = [
        conditional(1, (0, 10), "x", 5, 1),
        conditional(2, (1, 11), "y", 6, 1),
    ];
    assert_violates(Property::ConditionalWrites, &lines, &[0, 1]);
}

#[test]
fn p3_transactions_of_a_session_take_effect_as_sent() {
    let lines = [
        set(1, (0, 10), "/a", "1", stat(1, 6, 1, "1")),
        set(1, (1, 11), "/x", "1", stat(2, 5, 1, "1")),
    ];
    assert_violates(Property::SessionFifo, &lines, &[0, 1]);
}

#[test]
fn p3_responses_arrive_in_request_order() {
    let lines = [
        get(1, (0, 12), "/a", "0", A0, 4),
        get(1, (1, 11), "/a", "0", A0, 4),
    ];
    assert_violates(Property::SessionFifo, &lines, &[0, 1]);
}

#[test]
fn p4_a_session_reads_its_writes() {
    let lines = [
        create(1, (0, 10), "/m", 5),
        exists(1, (11, 20), "/m", 4, Err(ErrorCode::NO_NODE)),
    ];
    assert_violates(Property::ReadYourWrites, &lines, &[0, 1]);
}

#[test]
fn p5_reads_of_a_session_are_monotonic() {
    let one = stat(1, 5, 1, "1");
    let two = stat(1, 6, 2, "2");
    let lines = [
        set(9, (0, 1), "/a", "1", one),
        set(9, (2, 3), "/a", "2", two),
        get(1, (4, 5), "/a", "2", two, 6),
        get(1, (9, 12), "/a", "1", one, 5),
    ];
    assert_violates(Property::MonotonicReads, &lines, &[2, 3]);
    let mut of_two = lines.to_vec();
    of_two[3] = get(2, (9, 12), "/a", "1", one, 5);
    assert_valid(&of_two);
}

#[test]
fn p6_all_paths_are_read_in_one_order() {
    let lines = [
        set(1, (0, 30), "/x", "1", stat(2, 5, 1, "1")),
        set(3, (11, 19), "/y", "1", stat(3, 6, 1, "1")),
        get(2, (20, 21), "/y", "1", stat(3, 6, 1, "1"), 6),
        get(2, (22, 23), "/x", "0", stat(2, 2, 0, "0"), 6),
    ];
    assert_violates(Property::OneOrder, &lines, &[0, 3]);
    let same_zxid = [
        set(1, (0, 30), "/a", "1", stat(1, 5, 1, "1")),
        get(2, (10, 20), "/a", "0", A0, 5),
    ];
    assert_violates(Property::OneOrder, &same_zxid, &[0, 1]);
}

#[test]
fn p7_write_is_not_read_before_it_is_sent() {
    let one = stat(1, 5, 1, "1");
    let lines = [
        get(2, (0, 5), "/a", "1", one, 5),
        set(1, (10, 15), "/a", "1", one),
    ];
    assert_violates(Property::NoFutureReads, &lines, &[0]);
    assert_left(&lines, &[(1, Property::NoFutureReads)]);
}

#[test]
fn p7_unwritten_data_is_never_read() {
    let lines = [get(2, (0, 5), "/a", "invented", A0, 4)];
    assert_violates(Property::NoFutureReads, &lines, &[0]);
}

#[test]
fn p8_a_read_after_sync_is_fresh() {
    let lines = [
        set(1, (0, 10), "/a", "1", stat(1, 5, 1, "1")),
        synced(2, (11, 12)),
        get(2, (13, 14), "/a", "0", A0, 4),
    ];
    assert_violates(Property::SyncThenRead, &lines, &[0, 1, 2]);
}

#[test]
fn p9_acknowledged_write_is_durable() {
    let lines = [
        create(1, (0, 10), "/m", 5),
        exists(2, (90, 99), "/m", 5, Err(ErrorCode::NO_NODE)),
    ];
    assert_violates(Property::Durability, &lines, &[0, 1]);
}

#[test]
fn p10_the_notification_comes_before_newer_data() {
    let one = stat(1, 5, 1, "1");
    let lines = [
        get_watching(1, (0, 1), "/a", "0", A0, 4, true),
        set(2, (2, 3), "/a", "1", one),
        get(1, (4, 5), "/a", "1", one, 5),
        notify(1, 6, EventType::NodeDataChanged, "/a", -1),
    ];
    assert_violates(Property::WatchBeforeData, &lines, &[2]);
    assert_left(&lines, &[(0, Property::WatchNotSpurious)]);
    assert_left(&lines, &[(1, Property::NoFutureReads)]);
    let mut without_event = lines.to_vec();
    without_event.pop();
    assert_violates(Property::WatchBeforeData, &without_event, &[0, 2]);
}

#[test]
fn p11_one_registration_gives_one_notification() {
    let lines = [
        get_watching(1, (0, 1), "/a", "0", A0, 4, true),
        set(2, (2, 3), "/a", "1", stat(1, 5, 1, "1")),
        set(2, (4, 5), "/a", "2", stat(1, 6, 2, "2")),
        notify(1, 6, EventType::NodeDataChanged, "/a", 5),
        notify(1, 7, EventType::NodeDataChanged, "/a", 6),
    ];
    assert_violates(Property::WatchOneShot, &lines, &[4]);
    // Without the watch (line 0), or without the first notification (line 3), the violation is P12.
    // The second change cannot fire the watch, because the first change consumed it.
    let spurious = Property::WatchNotSpurious;
    assert_left(&lines, &[(0, spurious), (3, spurious)]);
}

#[test]
fn p12_every_notification_has_a_cause() {
    let op = op::exists_watching("/m");
    let watching = request(1, (0, 1), op, 4, Err(ErrorCode::NO_NODE));
    let lines = [
        watching.clone(),
        notify(1, 3, EventType::NodeCreated, "/m", 5),
    ];
    assert_violates(Property::WatchNotSpurious, &lines, &[1]);
    assert_left(&lines, &[(0, Property::WatchNotSpurious)]);
    let caused = [
        watching,
        create(2, (1, 2), "/m", 5),
        notify(1, 3, EventType::NodeCreated, "/m", 5),
    ];
    assert_valid(&caused);
    assert_violates(Property::WatchNotSpurious, &caused[1..], &[1]);
}

#[test]
fn p13_ephemerals_end_with_their_session() {
    let left = Stat {
        ephemeral_owner: 1,
        ..stat(5, 5, 0, "")
    };
    let lines = [
        ephemeral(1, (0, 10), 5),
        closed(1, (11, 20), 7),
        exists(2, (50, 51), "/e", 8, Ok(left)),
    ];
    assert_violates(Property::EphemeralsEnd, &lines, &[1, 2]);
    assert_left(&lines, &[(0, Property::StatArithmetic)]);
}

#[test]
fn p13_closed_session_cannot_write() {
    let lines = [
        closed(1, (0, 10), 5),
        set(1, (1, 12), "/a", "1", stat(1, 6, 1, "1")),
    ];
    assert_violates(Property::EphemeralsEnd, &lines, &[0, 1]);
}

#[test]
fn p14_ephemerals_exist_until_their_session_can_expire() {
    let gone = |time| exists(2, time, "/e", 9, Err(ErrorCode::NO_NODE));
    let lines = [
        connected(1, 0, 100),
        ephemeral(1, (1, 2), 5),
        gone((60, 61)),
    ];
    assert_violates(Property::NoEarlyExpiry, &lines, &[0, 1, 2]);
    assert_valid(&[lines[0].clone(), lines[1].clone(), gone((120, 121))]);
}

#[test]
fn p14_expiry_is_not_reported_early() {
    let reported = |time| session_event(1, time, SessionEvent::Expired { session: 1 });
    let lines = [connected(1, 0, 100), ephemeral(1, (1, 2), 5), reported(99)];
    assert_violates(Property::NoEarlyExpiry, &lines, &[0, 2]);
    assert_valid(&[lines[0].clone(), lines[1].clone(), reported(120)]);
    // A longer timeout that was negotiated on a reconnect does not count, because a new leader uses
    // the original one.
    let longer = connected(1, 10, 1000);
    assert_valid(&[lines[0].clone(), lines[1].clone(), longer, reported(120)]);
}

/// A follower that has lost its leader keeps responding to clients for at most 2 * (syncLimit + 1)
/// ticks plus 1 s, here 25 s. If the follower still responds more than 25 s after the first ping,
/// it had a leader at the time of that ping, and must have reported the session to that leader as
/// active.
#[test]
fn p14_follower_may_respond_without_renewing_the_session() {
    let ping = |sent, time| Note {
        session: 1,
        time,
        body: Body::Ping { sent: sent * MS },
    };
    let reported = session_event(1, 45_000, SessionEvent::Expired { session: 1 });
    let scenario = |last| {
        [
            connected(1, 0, 40_000),
            ephemeral(1, (1, 2), 5),
            ping(10_000, 10_001),
            ping(last, last + 1),
            reported.clone(),
        ]
    };
    assert_violates(Property::NoEarlyExpiry, &scenario(35_001), &[2, 3, 4]);
    assert_valid(&scenario(35_000));
}

#[test]
fn p14_an_expired_session_is_never_served_again() {
    let reported = session_event(1, 500, SessionEvent::Expired { session: 1 });
    let lines = [connected(1, 0, 100), reported, connected(1, 600, 100)];
    assert_violates(Property::NoEarlyExpiry, &lines, &[1, 2]);
}

#[test]
fn p15_sequence_numbers_count_creates() {
    let made = |session, zxid, name: &str| {
        let op = create_with("/q/n-", false, true);
        request(session, (0, 10), op, zxid, Ok(Reply::Path(name.into())))
    };
    let lines = [made(1, 8, "/q/n-0000000003"), made(2, 9, "/q/n-0000000003")];
    assert_violates(Property::SequentialNames, &lines, &[0, 1]);
    assert_valid(&[made(1, 8, "/q/n-0000000003"), made(2, 9, "/q/n-0000000004")]);
}

/// A multi that sets `/x` and `/y`.
fn both(results: Vec<SubReply>, time: (u64, u64)) -> Line {
    let ops = vec![op::set("/x", "1", 0), op::set("/y", "1", 0)];
    request(1, time, Op::Multi { ops }, 5, Ok(Reply::Multi(results)))
}

#[test]
fn p16_no_read_sees_part_of_a_multi() {
    let x = stat(2, 5, 1, "1");
    let y = stat(3, 5, 1, "1");
    let lines = [
        both(vec![Ok(Reply::Stat(x)), Ok(Reply::Stat(y))], (0, 10)),
        get(2, (20, 21), "/x", "1", x, 5),
        get(2, (22, 23), "/y", "0", stat(3, 3, 0, "0"), 5),
    ];
    assert_violates(Property::MultiAtomic, &lines, &[2]);
    assert_left(&lines, &[(1, Property::MultiAtomic)]);
}

#[test]
fn p16_failed_multi_reports_an_error_for_every_part() {
    let failed = vec![Err(ErrorCode::BAD_VERSION), Err(ErrorCode::OK)];
    assert_violates(Property::MultiAtomic, &[both(failed, (0, 10))], &[0]);
}

#[test]
fn p17_a_stat_follows_from_the_transactions() {
    let lines = [
        set(1, (0, 10), "/a", "1", stat(1, 5, 1, "1")),
        get(2, (11, 12), "/a", "1", stat(1, 5, 0, "1"), 5),
    ];
    assert_violates(Property::StatArithmetic, &lines, &[1]);
    assert_left(&lines, &[(0, Property::NoFutureReads)]);
}

#[test]
fn p18_two_replicas_at_one_zxid_agree() {
    let lines = [
        get(1, (0, 1), "/a", "0", A0, 4),
        exists(2, (0, 1), "/a", 4, Err(ErrorCode::NO_NODE)),
    ];
    assert_violates(Property::ReplicasAgree, &lines, &[1]);
    assert_left(&lines, &[(0, Property::OneOrder)]);
}

#[test]
fn p19_a_zxid_belongs_to_one_transaction() {
    let lines = [create(1, (0, 10), "/m", 5), create(2, (1, 11), "/n", 5)];
    assert_violates(Property::ZxidSanity, &lines, &[0, 1]);
    let lines = [create(1, (0, 10), "/m", 1 << 32)];
    assert_violates(Property::ZxidSanity, &lines, &[0]);
}

#[test]
fn p20_reads_require_permission() {
    let connected = connected_from(1, 0, 4000, Some("10.0.0.1"));
    let read = get(1, (0, 1), "/secret", "s", stat(4, 4, 0, "s"), 4);
    let lines = [connected.clone(), read.clone()];
    assert_violates(Property::AccessControl, &lines, &[1]);
    assert_valid(&[connected, auth(1, 0, "owner:hash"), read]);
    let denied = request(1, (0, 1), op::get("/a"), 4, Err(ErrorCode::NO_AUTH));
    assert_violates(Property::AccessControl, &[denied], &[0]);
}

#[test]
fn p20_a_later_identity_permits_notifications_but_no_earlier_read() {
    let gamekeeper = || Header {
        sync: SyncGuarantee::Quorum,
        ..start()
    };
    let connected = connected_from(1, 0, 4000, Some("10.0.0.1"));
    let later = auth(1, 2, "owner:hash");
    let read = get(1, (1, 3), "/secret", "s", stat(4, 4, 0, "s"), 4);
    let lines = [connected.clone(), read, later.clone()];
    assert_violates_in(gamekeeper(), Property::AccessControl, &lines, &[1]);

    let watch = op::add_watch("/", WatchMode::Recursive);
    let lines = [
        connected,
        request(1, (1, 3), watch, 4, Ok(Reply::Done)),
        later,
        auth(2, 0, "owner:hash"),
        set(2, (10, 20), "/secret", "t", stat(4, 5, 1, "t")),
        notify(1, 21, EventType::NodeDataChanged, "/secret", 5),
    ];
    let verdict = verify(&history(gamekeeper(), &lines));
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

#[test]
fn p20_a_notification_needs_one_readable_cause() {
    let create_for = |scheme: &str, id: &str| {
        let mut create = op::create("/n", "");
        if let Op::Create { acl, .. } = &mut create {
            *acl = [Acl::new(31, scheme, id)].into();
        }
        create
    };
    let hidden = create_for("digest", "owner:hash");
    let recreate = |second: Op| {
        let ops = vec![hidden.clone(), op::delete("/n", -1), second];
        let created = Ok(Reply::Path("/n".into()));
        let results = vec![created.clone(), Ok(Reply::Done), created];
        let watch = op::add_watch("/", WatchMode::Recursive);
        [
            connected_from(2, 0, 4000, Some("10.0.0.1")),
            request(2, (1, 2), watch, 4, Ok(Reply::Done)),
            request(1, (10, 20), Op::Multi { ops }, 5, Ok(Reply::Multi(results))),
            notify(2, 21, EventType::NodeCreated, "/n", 5),
        ]
    };
    assert_valid(&recreate(create_for("world", "anyone")));
    assert_violates(Property::AccessControl, &recreate(hidden.clone()), &[3]);
}

#[test]
fn each_part_of_a_multi_is_checked_against_the_known_identities() {
    // The auth packet is still in flight. Its identity permits the multi's `check`, but not its
    // `set`.
    let auth = auth(1, 0, "reader:hash");
    let mut header = start();
    let Start::Nodes { nodes, .. } = &mut header.start else {
        panic!("the start state names nodes");
    };
    nodes[0].acl = vec![Acl::new(1, "digest", "reader:hash")];
    let ops = vec![op::check("/a", 0), op::set("/a", "1", -1)];
    let results = vec![Err(ErrorCode::OK), Err(ErrorCode::NO_AUTH)];
    let multi = request(1, (1, 2), Op::Multi { ops }, 5, Ok(Reply::Multi(results)));
    let verdict = check(&history(header, &[auth, multi]), &Options::default());
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

#[test]
fn an_indeterminate_write_may_or_may_not_take_effect() {
    let one = stat(1, 5, 1, "1");
    let unacked = indeterminate(1, (0, 10), op::set("/a", "1", -1));
    assert_valid(&[unacked.clone(), get(2, (20, 21), "/a", "1", one, 5)]);
    assert_valid(&[unacked.clone(), get(2, (20, 21), "/a", "0", A0, 4)]);
    let hidden = set(2, (20, 21), "/a", "2", stat(1, 6, 2, "2"));
    assert_valid(&[unacked.clone(), hidden.clone()]);
    assert_violates(Property::StatArithmetic, &[hidden], &[]);
    let twice = [unacked, set(2, (20, 21), "/a", "2", stat(1, 7, 3, "2"))];
    assert_violates(Property::StatArithmetic, &twice, &[]);
}

#[test]
fn an_indeterminate_write_is_fenced_by_its_sessions_next_transaction() {
    let unacked = indeterminate(1, (0, 10), op::set("/a", "1", -1));
    let next = create(1, (11, 12), "/m", 5);
    let late = get(2, (20, 21), "/a", "1", stat(1, 6, 1, "1"), 6);
    assert_violates(Property::StatArithmetic, &[unacked, next, late], &[1]);
}

#[test]
fn response_without_a_request_is_malformed() {
    let mut history = History::new(Header::default());
    history.push(1, 0, Body::Indeterminate { xid: 1 });
    assert!(matches!(
        check(&history, &Options::default()),
        Verdict::Malformed { record: 0, .. }
    ));
}

#[test]
fn every_property_has_its_own_code_and_name() {
    let mut codes: Vec<_> = Property::ALL
        .iter()
        .map(|property| (property.code(), property.name()))
        .collect();
    codes.dedup();
    assert_eq!(codes.len(), 20);
}

#[test]
fn a_persistent_watch_may_fire_before_the_reply_to_its_set_watches() {
    let lines = |watched: &str, mode, relative_zxid| {
        let set_watches = SessionEvent::SetWatches {
            relative_zxid,
            data: Vec::new(),
            exist: Vec::new(),
            child: Vec::new(),
            persistent: vec![(watched.into(), mode)],
        };
        [
            connected(2, 1, 4000),
            session_event(2, 2, set_watches),
            set(1, (10, 20), "/a", "1", stat(1, 5, 1, "1")),
            notify(2, 21, EventType::NodeDataChanged, "/a", 5),
            session_event(2, 22, SessionEvent::SetWatchesDone { zxid: 5 }),
        ]
    };
    assert_valid(&lines("/", WatchMode::Recursive, 4));
    assert_valid(&lines("/a", WatchMode::Persistent, 4));
    for spurious in [
        lines("/", WatchMode::Persistent, 4),
        lines("/x", WatchMode::Recursive, 4),
        lines("/", WatchMode::Recursive, 5),
    ] {
        assert_violates(Property::WatchNotSpurious, &spurious, &[]);
    }
}
