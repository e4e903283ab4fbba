//! Builds histories from a few handwritten lines: requests with their responses, and other events.

use crate::op;
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, Property, Verdict, check_verified};

pub const MS: u64 = 1_000_000;

/// One line of a handwritten history: a request with its response, or another observed event.
#[derive(Clone)]
pub enum Line {
    Request {
        session: i64,
        time: (u64, u64),
        zxid: i64,
        op: Op,
        result: Result<Reply, ErrorCode>,
    },
    Indeterminate {
        session: i64,
        time: (u64, u64),
        op: Op,
    },
    Note {
        session: i64,
        time: u64,
        body: Body,
    },
}

pub use Line::{Indeterminate, Note, Request};

/// Checks a history with the default options, and verifies the certificate of a valid verdict.
pub fn verify(history: &History) -> Verdict {
    check_verified(history, &Options::default())
}

/// Returns the default options with a limit on the zxids that the search may try.
pub fn with_tries(tries_max: u64) -> Options {
    Options {
        tries_max,
        ..Options::default()
    }
}

pub fn request(session: i64, time: (u64, u64), op: Op, zxid: i64, result: SubReply) -> Line {
    Request {
        session,
        time,
        zxid,
        op,
        result,
    }
}

/// A request that gets no response.
pub fn indeterminate(session: i64, time: (u64, u64), op: Op) -> Line {
    Indeterminate { session, time, op }
}

pub fn session_event(session: i64, time: u64, event: SessionEvent) -> Line {
    let body = Body::Session(event);
    Note {
        session,
        time,
        body,
    }
}

/// Returns a header with a start state at zxid 4. The nodes `/a`, `/x` and `/y` have the data "0",
/// `/q` has had three children, and only the owner of `/secret` may access that node.
pub fn start() -> Header {
    let node = |path: &str, data: &str, zxid: i64, creates: i32| StartNode {
        path: path.into(),
        data: Some(data.into()),
        stat: Stat {
            cversion: creates * 2,
            ..stat(zxid, zxid, 0, data)
        },
        acl: Vec::new(),
        server_deletion: None,
    };
    let mut nodes: Vec<StartNode> = ["/a", "/x", "/y"]
        .iter()
        .zip(1..)
        .map(|(path, zxid)| node(path, "0", zxid, 0))
        .collect();
    nodes.push(node("/q", "", 4, 3));
    nodes.push(StartNode {
        acl: vec![Acl::new(31, "digest", "owner:hash")],
        ..node("/secret", "s", 4, 0)
    });
    Header {
        start: Start::Nodes { zxid: 4, nodes },
        ..Header::default()
    }
}

pub fn stat(czxid: i64, mzxid: i64, version: i32, data: &str) -> Stat {
    Stat {
        czxid,
        mzxid,
        pzxid: czxid,
        version,
        data_length: data.len() as i32,
        ..Stat::default()
    }
}

/// Builds a history in which each session has its own process. The times in `lines` are in
/// milliseconds.
pub fn history(header: Header, lines: &[Line]) -> History {
    let mut history = History::new(header);
    let mut events = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let xid = index as i32 + 1;
        let invoke = |session: i64, op: &Op| Body::Invoke {
            session,
            xid,
            op: op.clone(),
        };
        match line {
            Request {
                session,
                time,
                zxid,
                op,
                result,
            } => {
                events.push((time.0 * MS, *session, invoke(*session, op)));
                let zxid = *zxid;
                let result = result.clone();
                events.push((time.1 * MS, *session, Body::Return { xid, zxid, result }));
            }
            Indeterminate { session, time, op } => {
                events.push((time.0 * MS, *session, invoke(*session, op)));
                events.push((time.1 * MS, *session, Body::Indeterminate { xid }));
            }
            Note {
                session,
                time,
                body,
            } => events.push((time * MS, *session, body.clone())),
        }
    }
    events.sort_by_key(|(time, _, _)| *time);
    for (time, session, body) in events {
        history.push(session as u32, time, body);
    }
    history
}

/// Asserts that `lines` violate `property`, and that removing any one line listed in `needed` makes
/// them valid.
pub fn assert_violates_in(header: Header, property: Property, lines: &[Line], needed: &[usize]) {
    let verdict = verify(&history(header.clone(), lines));
    assert_eq!(verdict.property(), Some(property), "{verdict}");
    for &index in needed {
        let mut rest = lines.to_vec();
        rest.remove(index);
        let verdict = verify(&history(header.clone(), &rest));
        assert_eq!(verdict.word(), "valid", "without line {index}: {verdict}");
    }
}

pub fn assert_violates(property: Property, lines: &[Line], needed: &[usize]) {
    assert_violates_in(start(), property, lines, needed);
}

pub fn assert_valid(lines: &[Line]) {
    let verdict = verify(&history(start(), lines));
    assert_eq!(verdict.word(), "valid", "{verdict}");
}

pub fn create_with(path: &str, ephemeral: bool, sequential: bool) -> Op {
    Op::Create {
        path: path.into(),
        data: Some("".into()),
        acl: Acl::open(),
        ephemeral,
        server_deletion: None,
        sequential,
        stat: false,
    }
}

pub fn create(session: i64, time: (u64, u64), path: &str, zxid: i64) -> Line {
    let op = op::create(path, "");
    request(session, time, op, zxid, Ok(Reply::Path(path.into())))
}

pub fn set(session: i64, time: (u64, u64), path: &str, data: &str, stat: Stat) -> Line {
    let op = op::set(path, data, -1);
    request(session, time, op, stat.mzxid, Ok(Reply::Stat(stat)))
}

pub fn get(session: i64, time: (u64, u64), path: &str, data: &str, stat: Stat, zxid: i64) -> Line {
    get_watching(session, time, path, data, stat, zxid, false)
}

pub fn get_watching(
    session: i64,
    time: (u64, u64),
    path: &str,
    data: &str,
    stat: Stat,
    zxid: i64,
    watch: bool,
) -> Line {
    let path = path.into();
    let data = Some(data.into());
    let reply = Reply::Data { data, stat };
    request(session, time, Op::Get { path, watch }, zxid, Ok(reply))
}

pub fn exists(
    session: i64,
    time: (u64, u64),
    path: &str,
    zxid: i64,
    result: Result<Stat, ErrorCode>,
) -> Line {
    let op = op::exists(path);
    request(session, time, op, zxid, result.map(Reply::Stat))
}

pub fn notify(session: i64, time: u64, event: EventType, path: &str, zxid: i64) -> Line {
    let path = path.into();
    let body = Body::Notify { zxid, event, path };
    Note {
        session,
        time,
        body,
    }
}

/// An auth packet that adds the digest identity `id`.
pub fn auth(session: i64, time: u64, id: &str) -> Line {
    let identity = Identity::new("digest", id);
    session_event(session, time, SessionEvent::Auth { identity })
}

pub fn connected(session: i64, time: u64, timeout_ms: u64) -> Line {
    connected_from(session, time, timeout_ms, None)
}

pub fn connected_from(session: i64, time: u64, timeout_ms: u64, address: Option<&str>) -> Line {
    let event = SessionEvent::Connected {
        session,
        timeout_ms,
        reattached: false,
        address: address.map(Into::into),
    };
    session_event(session, time, event)
}

/// A sync that is served in the start state.
pub fn synced(session: i64, time: (u64, u64)) -> Line {
    let op = Op::Sync { path: "/a".into() };
    request(session, time, op, 4, Ok(Reply::Done))
}

/// The Stat of `/a` in the [`start`] state.
pub const A0: Stat = Stat {
    czxid: 1,
    mzxid: 1,
    ctime: 0,
    mtime: 0,
    version: 0,
    cversion: 0,
    aversion: 0,
    ephemeral_owner: 0,
    data_length: 1,
    num_children: 0,
    pzxid: 1,
};

pub fn ephemeral(session: i64, time: (u64, u64), zxid: i64) -> Line {
    let op = create_with("/e", true, false);
    request(session, time, op, zxid, Ok(Reply::Path("/e".into())))
}

pub fn closed(session: i64, time: (u64, u64), zxid: i64) -> Line {
    request(session, time, Op::Close, zxid, Ok(Reply::Done))
}
