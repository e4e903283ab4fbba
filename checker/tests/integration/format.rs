//! Tests of the JSON Lines format: histories survive a round trip, and invalid input is rejected
//! with a one-line error that gives the location.

use crate::op;
use gamekeeper_checker::history::*;
use gamekeeper_testing::size;
use std::sync::Arc;

/// Returns a history with one record of every kind.
fn sample() -> History {
    let stat = Stat {
        czxid: 1 << 32 | 5,
        mzxid: 1 << 32 | 6,
        version: 1,
        data_length: 3,
        ..Stat::default()
    };
    let mut history = History::new(Header {
        world: World::Open,
        sync: SyncGuarantee::Leader,
        container_unused_ms: 300_000,
        ..Header::default()
    });
    let session = 0x8100_0000_0000_0001u64 as i64;
    let invoke = |xid, op| Body::Invoke { session, xid, op };
    let ok = |xid, reply| Body::Return {
        xid,
        zxid: 77,
        result: Ok(reply),
    };
    let fail = |xid, code| Body::Return {
        xid,
        zxid: 78,
        result: Err(code),
    };
    let path: Path = "/a \"quoted\"/ü".into();
    let create = Op::Create {
        path: path.clone(),
        data: Some(Value::from(&b"\x00\xff"[..])),
        acl: Arc::from([
            Acl::new(1, "digest", "u:x="),
            Acl::new(31, "ip", "10.0.0.0/8"),
        ]),
        ephemeral: true,
        server_deletion: None,
        sequential: true,
        stat: true,
    };
    let set = Op::Set {
        path: path.clone(),
        data: None,
        version: 3,
    };
    let check = op::check(path.clone(), 3);
    let delete = op::delete(path.clone(), -1);
    let auto_deleted = |server_deletion| Op::Create {
        path: "/c".into(),
        data: None,
        acl: Acl::open(),
        ephemeral: false,
        server_deletion: Some(server_deletion),
        sequential: true,
        stat: true,
    };
    let container = auto_deleted(ServerDeletion::Container);
    let ttl = auto_deleted(ServerDeletion::Ttl(ServerDeletion::TTL_MS_MAX));
    let ops = vec![create.clone(), set.clone(), check, delete.clone(), ttl];
    let results = vec![
        Ok(Reply::Path(path.clone())),
        Ok(Reply::Stat(stat)),
        Ok(Reply::Done),
        Err(ErrorCode::RUNTIME_INCONSISTENCY),
    ];
    let set_watches = SessionEvent::SetWatches {
        relative_zxid: 9,
        data: vec![path.clone()],
        exist: vec![],
        child: vec!["/".into(), path.clone()],
        persistent: vec![],
    };
    let set_watches2 = SessionEvent::SetWatches {
        relative_zxid: 9,
        data: vec![],
        exist: vec![path.clone()],
        child: vec![],
        persistent: WatchMode::join(vec![path.clone()], vec!["/".into(), "/new".into()]),
    };
    let created = Reply::Created {
        path: path.clone(),
        stat,
    };
    let data = Some("x".into());
    let names = vec!["b".into()];
    let acl = Acl::open().to_vec();
    let bodies = vec![
        Body::Session(SessionEvent::Connecting {
            session: 0,
            last_zxid_seen: 0,
        }),
        Body::Session(SessionEvent::Connected {
            session,
            timeout_ms: 4000,
            reattached: false,
            address: Some("10.0.0.1".into()),
        }),
        invoke(1, create),
        ok(1, created),
        invoke(2, set),
        fail(2, ErrorCode::BAD_VERSION),
        invoke(3, delete),
        Body::Indeterminate { xid: 3 },
        invoke(4, Op::Multi { ops }),
        ok(4, Reply::Multi(results)),
        invoke(5, op::get_watching(path.clone())),
        ok(5, Reply::Data { data, stat }),
        invoke(6, op::children2(path.clone())),
        ok(6, Reply::NamesStat { names, stat }),
        invoke(7, op::children(path.clone())),
        ok(7, Reply::Names(vec![])),
        invoke(8, op::exists_watching(path.clone())),
        ok(8, Reply::Stat(stat)),
        invoke(9, Op::GetAcl { path: path.clone() }),
        ok(9, Reply::Acl { acl, stat }),
        invoke(10, op::set_acl(path.clone(), &Acl::open(), 0)),
        fail(10, ErrorCode(-999)),
        invoke(11, Op::Sync { path: path.clone() }),
        ok(11, Reply::Done),
        invoke(13, op::add_watch(path.clone(), WatchMode::Recursive)),
        ok(13, Reply::Done),
        invoke(14, op::remove_watches(path.clone(), WatchKind::Any)),
        fail(14, ErrorCode::NO_WATCHER),
        invoke(15, op::check_watches("/a", WatchKind::Data)),
        ok(15, Reply::Done),
        invoke(16, Op::AllChildrenNumber { path: path.clone() }),
        ok(16, Reply::Number(3)),
        invoke(17, Op::Ephemerals { prefix: "/".into() }),
        ok(17, Reply::Paths(vec![path.clone()])),
        invoke(18, Op::WhoAmI),
        ok(18, Reply::Identities(vec![digest_identity("u:p")])),
        Body::Notify {
            zxid: -1,
            event: EventType::NodeChildrenChanged,
            path: path.clone(),
        },
        Body::Ping { sent: 17 },
        Body::Session(SessionEvent::Disconnected),
        Body::Session(set_watches),
        Body::Session(set_watches2),
        Body::Session(SessionEvent::SetWatchesDone { zxid: 5 }),
        Body::Session(SessionEvent::Auth {
            identity: digest_identity("u:p"),
        }),
        Body::Session(SessionEvent::AuthDone { ok: true }),
        Body::Session(SessionEvent::WatchesOmitted),
        Body::Session(SessionEvent::Expired { session }),
        Body::Session(SessionEvent::Abandoned { session }),
        Body::Final,
        invoke(13, container),
        Body::Indeterminate { xid: 13 },
        invoke(12, Op::Close),
        ok(12, Reply::Done),
    ];
    for (time, body) in bodies.into_iter().enumerate() {
        history.push_at(7, time as u64, 2, body);
    }
    history.header.start = Start::Nodes {
        zxid: 4,
        nodes: vec![StartNode {
            path: "/s".into(),
            data: None,
            stat,
            acl: vec![Acl::new(1, "world", "anyone")],
            server_deletion: Some(ServerDeletion::Ttl(1)),
        }],
    };
    let kinds = [
        TxnKind::Open,
        TxnKind::Write,
        TxnKind::Rejected,
        TxnKind::DeleteContainer("/s".into()),
        TxnKind::CloseBatch(CloseBatch {
            paths: vec!["/e".into()],
        }),
        TxnKind::Close,
    ];
    history.txns = (1..)
        .zip(kinds)
        .map(|(xid, kind)| Txn {
            zxid: 1 << 32 | i64::from(xid),
            session,
            xid,
            kind,
        })
        .collect();
    history.header.txns = Some(history.txns.len() as u64);
    history
}

fn to_bytes(history: &History) -> Vec<u8> {
    let mut bytes = Vec::new();
    write(&mut bytes, history).unwrap();
    bytes
}

#[test]
fn every_kind_of_record_survives_writing_and_reading() {
    assert_eq!(read(&to_bytes(&sample())[..]).unwrap(), sample());
}

#[test]
fn log_with_a_missing_line_is_incomplete() {
    let history = sample();
    assert!(history.has_complete_log());
    let text = String::from_utf8(to_bytes(&history)).unwrap();
    let truncated = text
        .lines()
        .filter(|line| !line.contains("rejected"))
        .collect::<Vec<_>>()
        .join("\n");
    assert!(!read(truncated.as_bytes()).unwrap().has_complete_log());
    assert!(!History::default().has_complete_log(), "none was imported");
}

#[test]
fn truncated_history_is_read_or_rejected_with_a_one_line_error() {
    let bytes = to_bytes(&sample());
    for end in (0..bytes.len()).step_by(size(13, 1)) {
        if let Err(error) = read(&bytes[..end]) {
            assert!(!error.to_string().contains('\n'), "{error}");
        }
    }
}

/// The recorder was killed, or its disk filled up, in the middle of a line.
#[test]
fn truncated_recording_error_says_what_to_do() {
    let bytes = to_bytes(&sample());
    let whole = bytes.iter().rposition(|byte| *byte == b'\n').unwrap();
    let last = bytes[..whole].iter().rposition(|byte| *byte == b'\n');
    for end in last.unwrap() + 2..whole {
        let error = read(&bytes[..end]).unwrap_err().to_string();
        assert!(error.contains("head -n -1"), "{error}");
    }
    assert!(
        read(&bytes[..whole]).is_ok(),
        "only the final newline is missing"
    );
    assert!(read(&bytes[..last.unwrap()]).is_ok());
}

#[test]
fn format_errors_name_the_line_and_field() {
    let assert_error = |text: &str, place: &str| {
        let error = read(text.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with(place), "{text}\n -> {error}");
    };
    assert_error("", "line 1");
    assert_error("{}", "line 1");
    for (header, field) in [
        (r#"{"type":"invoke","version":1}"#, "type"),
        (r#"{"type":"header","version":99}"#, "version"),
        (r#"{"type":"header","version":1,"world":"flat"}"#, "world"),
    ] {
        assert_error(header, &format!("line 1, field `{field}`"));
    }
    let header = r#"{"type":"header","version":1}"#;
    assert_error(&format!("{header}\n[1,2]"), "line 2");
    let after_blank = format!("{header}\n\n{{\"type\":\"ok\",\"xid\":5}}");
    assert_error(&after_blank, "line 3, field `zxid`");
    let txn = r#""type":"txn","zxid":1,"session":"0x1","xid":1"#;
    let create =
        r#""type":"invoke","process":1,"time":1,"session":"0x1","xid":1,"f":"create2","path":"/a""#;
    for (valid, invalid, field) in [
        (r#""type":"ok""#, r#""xid":"five""#, "xid"),
        (r#""type":"invoke""#, r#""session":"12""#, "session"),
        (r#""time":1"#, r#""type":"dance""#, "type"),
        (txn, r#""f":"guess""#, "f"),
        (create, r#""ttl_ms":0"#, "ttl_ms"),
        (create, r#""ttl_ms":1099511627776"#, "ttl_ms"),
        (create, r#""container":true,"ttl_ms":1"#, "ttl_ms"),
        (create, r#""ephemeral":true,"ttl_ms":1"#, "ephemeral"),
        (r#""type":"final""#, r#""time":1"#, "process"),
        (r#""type":"final""#, r#""process":-1,"time":1"#, "process"),
    ] {
        let text = format!("{header}\n{{{valid},{invalid}}}");
        assert_error(&text, &format!("line 2, field `{field}`"));
    }
    let error = read(&b"{\"type\":\"header\",\"version\":1}\n\xff\xfe\n"[..])
        .unwrap_err()
        .to_string();
    assert!(error.starts_with("line 2: invalid UTF-8"), "{error}");
}

/// Returns the example blocks of the section "Checker histories" in `docs/internals/formats.md`.
fn documented() -> Vec<Vec<&'static str>> {
    let text = include_str!("../../../docs/internals/formats.md");
    let mut blocks = text
        .split("\n## Checker histories\n")
        .nth(1)
        .and_then(|rest| rest.split("\n## ").next())
        .expect("the section is there")
        .split("```jsonl\n");
    blocks.next();
    let lines = |block: &'static str| {
        let block = block.split("```").next().unwrap_or_default();
        block.lines().collect()
    };
    blocks.map(lines).collect()
}

#[test]
fn the_documented_examples_are_read_and_written_as_documented() {
    let mut kinds = std::collections::BTreeSet::new();
    for block in documented() {
        let alone = block[0].contains("\"type\":\"header\"");
        let header = if alone {
            String::new()
        } else {
            "{\"type\":\"header\",\"version\":1}\n".to_string()
        };
        let text = header + &block.join("\n");
        let history = read(text.as_bytes()).unwrap_or_else(|error| panic!("{error}\n{text}"));
        assert_eq!(read(&to_bytes(&history)[..]).unwrap(), history);
        for line in &block {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            for key in ["container", "ttl_ms"] {
                kinds.extend(line.get(key).map(|_| format!("f {key}")));
            }
            for key in ["type", "f", "reply", "event"] {
                kinds.extend(line[key].as_str().map(|name| format!("{key} {name}")));
            }
        }
    }
    // The documentation must have an example of every name that the reader accepts.
    for (key, names) in [
        (
            "type",
            "header invoke ok fail info notify ping final session txn",
        ),
        (
            "f",
            "create create2 container ttl_ms delete exists get set children children2 get_acl set_acl sync add_watch remove_watches multi close",
        ),
        (
            "reply",
            "done path created stat data names names_stat acl multi",
        ),
        (
            "event",
            "connecting connected disconnected expired abandoned set_watches set_watches_done auth auth_done watches_omitted",
        ),
    ] {
        for name in names.split(' ') {
            let kind = format!("{key} {name}");
            assert!(kinds.contains(&kind), "no example of {kind}");
        }
    }
}
