//! Tests a session against a scripted server: what is sent, in which order, and when.
//!
//! Time is virtual. A session has three servers and a timeout of 6 s. Connecting and the handshake
//! therefore time out after 2 s each, a ping is sent after 2 s without requests, and the client
//! disconnects from an unresponsive server after 4 s.

use super::*;
use gamekeeper_protocol::jute::Record;
use gamekeeper_protocol::{
    AddWatchMode, ConnectRequest, ConnectResponse, EventType, ReadRequest, ReplyHeader,
    RequestHeader, Stat, WatcherEvent, xid,
};

const SESSION: SessionId = SessionId(0x0100_0000_0000_0007);

/// A session and its outputs.
struct TestSession {
    session: ClientSession,
    now: Mono,
    outputs: Vec<Output>,
    ids: u64,
}

impl TestSession {
    fn new() -> TestSession {
        let config = ClientConfig {
            backoff_ms: 500,
            ..ClientConfig::new(vec![([127, 0, 0, 1], 2181).into(); 3], 6000)
        };
        let mut client = TestSession {
            session: ClientSession::new(config),
            now: Mono(0),
            outputs: Vec::new(),
            ids: 0,
        };
        client.step(Input::Start);
        client
    }

    /// A session connected to server 0, without pending outputs.
    fn attached() -> TestSession {
        let mut client = TestSession::new();
        client.step(Input::Connected);
        client.accept_handshake();
        client.outputs();
        client
    }

    fn step(&mut self, input: Input) {
        self.session.step(self.now, input, &mut self.outputs);
    }

    fn accept_handshake(&mut self) {
        self.accept_handshake_as(SESSION);
    }

    fn accept_handshake_as(&mut self, session: SessionId) {
        self.frame(&ConnectResponse {
            protocol_version: 0,
            timeout_ms: 6000,
            session,
            password: Bytes::from_static(b"sixteen bytes ok"),
            read_only: Some(false),
        });
    }

    fn frame(&mut self, record: &impl Record) {
        self.step(Input::Frame(record.to_bytes()));
    }

    fn submit(&mut self, request: Request) -> RequestId {
        self.ids += 1;
        let id = RequestId(self.ids);
        self.step(Input::Submit { id, request });
        id
    }

    fn reply(&mut self, xid: i32, zxid: u64, response: Response) {
        self.step(Input::Frame(response.frame(xid, Zxid(zxid))));
    }

    fn bare_reply(&mut self, xid: i32, zxid: u64, code: ErrorCode) {
        self.frame(&ReplyHeader::new(xid, Zxid(zxid), code));
    }

    /// The outputs since the last call, one line each.
    fn outputs(&mut self) -> Vec<String> {
        self.outputs.drain(..).map(|output| line(&output)).collect()
    }

    /// Advances the time to the session's deadline, and returns that time in ms.
    fn sleep(&mut self) -> u64 {
        self.now = self.session.deadline().expect("there is a deadline");
        self.step(Input::Timer);
        self.now.ms_since(Mono(0))
    }
}

fn line(output: &Output) -> String {
    match output {
        Output::Connect { server } => format!("connect {server}"),
        Output::Send { frame, what } => format!("send {}", sent(frame, what)),
        Output::Drop { reason, .. } => format!("drop {reason:?}"),
        Output::Reply {
            id, zxid, result, ..
        } => match result {
            Ok(_) => format!("reply {} ok at {}", id.0, zxid.0),
            Err(code) => format!("reply {} {code:?} at {}", id.0, zxid.0),
        },
        Output::Lost { id, .. } => format!("lost {}", id.0),
        Output::Rejected { id, error } => format!("rejected {} {error:?}", id.0),
        Output::AuthReply { id, error } => {
            format!("auth {:?} {error:?}", id.map(|id| id.0))
        }
        Output::SetWatchesReply { .. } => "watches set".into(),
        Output::PingReply { .. } => "pong".into(),
        Output::Event(watched) => format!("{:?} {}", watched.event.kind, watched.event.path),
        Output::State(State::Connected { reattached, .. }) if *reattached => "reattached".into(),
        Output::State(State::Connected { .. }) => "new session".into(),
        Output::State(state) => format!("{state:?}").to_lowercase(),
    }
}

/// Checks that the frame's bytes match `what`, and returns a description of the frame.
fn sent(frame: &Bytes, what: &Sent) -> String {
    let (length, body) = frame.split_at(4);
    assert_eq!(length, (body.len() as u32).to_be_bytes());
    if let Sent::Connect {
        session,
        last_zxid_seen,
    } = what
    {
        let request = ConnectRequest::from_slice(body).expect("a handshake");
        assert_eq!(request.session, *session);
        assert_eq!(request.last_zxid_seen, last_zxid_seen.to_wire());
        assert_eq!(request.read_only, Some(false));
        return format!("handshake {} seen {}", session.0 & 0xff, last_zxid_seen.0);
    }
    let (header, body) = RequestHeader::split(body).expect("a header");
    let request = Request::decode(header.op, body).expect("a request");
    match what {
        Sent::Connect { .. } => unreachable!("handled above"),
        Sent::Request {
            xid,
            request: expected,
        } => {
            assert_eq!((header.xid, &request), (xid.0, &**expected));
            format!("{:?} as {}", request.op(), xid.0)
        }
        Sent::SetWatches { relative, lists } => {
            assert_eq!(header.xid, xid::SET_WATCHES);
            let Request::SetWatches(sent) = request else {
                panic!("{request:?}")
            };
            assert_eq!(
                (sent.persistent, sent.recursive),
                (lists.persistent.clone(), lists.recursive.clone())
            );
            format!("{} watches since {}", lists.len(), relative.0)
        }
        Sent::Auth { scheme, .. } => {
            assert_eq!(header.xid, xid::AUTH);
            format!("auth {scheme}")
        }
        Sent::Ping => {
            assert_eq!((header.xid, request), (xid::PING, Request::Ping));
            "ping".into()
        }
    }
}

fn delete(path: &str) -> Request {
    Request::delete(path, -1)
}

fn data() -> Response {
    let data = None;
    let stat = Stat::default();
    Response::GetData { data, stat }
}

#[test]
fn a_new_session_connects() {
    let mut client = TestSession::new();
    assert_eq!(client.outputs(), ["connecting", "connect 0"]);
    client.step(Input::Connected);
    assert_eq!(client.outputs(), ["send handshake 0 seen 0"]);
    client.accept_handshake();
    assert_eq!(client.outputs(), ["new session"]);
}

#[test]
fn requests_submitted_before_the_handshake_wait_for_it() {
    let mut client = TestSession::new();
    client.submit(delete("/a"));
    client.step(Input::Connected);
    client.outputs();
    client.accept_handshake();
    assert_eq!(client.outputs(), ["new session", "send Delete as 1"]);
}

#[test]
fn requests_on_a_lost_connection_are_never_resent() {
    let mut client = TestSession::attached();
    for path in ["/a", "/b", "/c"] {
        client.submit(delete(path));
    }
    client.reply(1, 5, Response::Empty);
    client.outputs();
    client.step(Input::Disconnected);
    assert_eq!(
        client.outputs(),
        [
            "drop Broken",
            "lost 2",
            "lost 3",
            "disconnected",
            "connect 1"
        ]
    );
    client.step(Input::Connected);
    client.accept_handshake();
    assert_eq!(client.outputs(), ["send handshake 7 seen 5", "reattached"]);
    assert_eq!(client.session.outstanding(), 0);
    client.submit(delete("/d"));
    assert_eq!(client.outputs(), ["send Delete as 4"], "xids are not reset");
}

#[test]
fn a_moved_session_sends_the_last_zxid_seen_to_the_next_server() {
    let mut client = TestSession::attached();
    client.submit(delete("/a"));
    client.reply(1, 5, Response::Empty);
    client.outputs();
    client.step(Input::SwitchServer);
    assert_eq!(
        client.outputs(),
        ["drop Switched", "disconnected", "connect 1"]
    );
    client.step(Input::SwitchServer);
    assert_eq!(
        client.outputs(),
        [""; 0],
        "the session is already connecting"
    );
    client.step(Input::Connected);
    client.accept_handshake();
    assert_eq!(client.outputs(), ["send handshake 7 seen 5", "reattached"]);
}

#[test]
fn expiry_fails_all_waiting_requests() {
    let mut client = TestSession::attached();
    client.step(Input::Disconnected);
    client.submit(delete("/a"));
    client.step(Input::Connected);
    client.outputs();
    client.frame(&ConnectResponse::expired(true));
    assert_eq!(
        client.outputs(),
        ["drop Expired", "rejected 1 SessionExpired", "expired"]
    );
    assert!(client.session.is_over());
    assert_eq!(client.session.deadline(), None);
    client.submit(delete("/b"));
    assert_eq!(client.outputs(), ["rejected 2 SessionExpired"]);
}

#[test]
fn a_response_with_another_session_means_that_ours_has_expired() {
    let mut client = TestSession::attached();
    client.step(Input::Disconnected);
    client.step(Input::Connected);
    client.outputs();
    client.accept_handshake_as(SessionId(99));
    assert_eq!(client.outputs(), ["drop Expired", "expired"]);
}

#[test]
fn lagging_servers_are_skipped_with_a_backoff_after_the_last() {
    let mut client = TestSession::attached();
    client.submit(delete("/a"));
    client.reply(1, 9, Response::Empty);
    client.step(Input::Disconnected);
    client.step(Input::Connected);
    client.outputs();
    // The server closes the connection because it has not applied zxid 9.
    client.step(Input::Disconnected);
    assert_eq!(client.outputs(), ["drop Broken", "connect 2"]);
    client.step(Input::Disconnected);
    assert_eq!(
        client.outputs(),
        ["drop Broken"],
        "the session backs off after trying every server"
    );
    assert_eq!(client.sleep(), 500);
    assert_eq!(client.outputs(), ["connect 0"]);
    client.step(Input::Connected);
    assert_eq!(client.outputs(), ["send handshake 7 seen 9"]);
}

#[test]
fn reconnect_sends_credentials_then_watches_at_one_zxid_then_requests() {
    let mut client = TestSession::attached();
    let id = RequestId(100);
    let scheme = "digest".into();
    let secret = Bytes::from_static(b"ann:owl");
    client.step(Input::AddAuth { id, scheme, secret });
    client.bare_reply(xid::AUTH, 0, ErrorCode::Ok);
    assert_eq!(
        client.outputs(),
        ["send auth digest", "auth Some(100) None"]
    );
    let long = "x".repeat(1000);
    for i in 0..200 {
        client.submit(Request::get_data(&format!("/{i:03}{long}"), true));
        client.reply(i + 1, 40 + i as u64, data());
    }
    client.step(Input::Disconnected);
    client.submit(delete("/a"));
    client.step(Input::Connected);
    client.outputs();
    client.accept_handshake();
    assert_eq!(
        client.outputs(),
        [
            "reattached",
            "send auth digest",
            "send 130 watches since 239",
            "send 70 watches since 239",
            "send Delete as 201"
        ]
    );
    client.bare_reply(xid::AUTH, 0, ErrorCode::Ok);
    client.bare_reply(xid::SET_WATCHES, 300, ErrorCode::Ok);
    assert_eq!(client.outputs(), ["auth None None", "watches set"]);
    // The connection is lost between the two setWatches responses. The first response (zxid 300)
    // must not raise the last zxid seen, so both lists are resent relative to 239.
    client.step(Input::Disconnected);
    client.step(Input::Connected);
    assert_eq!(client.outputs().pop().unwrap(), "send handshake 7 seen 239");
    client.accept_handshake();
    assert_eq!(
        client.outputs()[2..],
        ["send 130 watches since 239", "send 70 watches since 239"]
    );
}

#[test]
fn fired_watches_are_not_registered_again_but_persistent_ones_are() {
    let mut client = TestSession::attached();
    client.submit(Request::get_data("/a", true));
    client.submit(Request::exists("/b", true));
    client.submit(Request::get_children("/c", true));
    client.reply(1, 5, data());
    client.bare_reply(2, 5, ErrorCode::NoNode);
    client.bare_reply(3, 5, ErrorCode::NoNode);
    let path = "/a".into();
    let mode = AddWatchMode::Persistent;
    client.submit(Request::Read(ReadRequest::AddWatch { path, mode }));
    client.reply(4, 5, Response::AddWatch);
    let kind = EventType::NodeDataChanged;
    let path = "/a".into();
    client.step(Input::Frame(WatcherEvent { kind, path }.frame(6)));
    assert_eq!(client.outputs().pop().unwrap(), "NodeDataChanged /a");
    client.step(Input::Disconnected);
    client.step(Input::Connected);
    client.accept_handshake();
    let lists = client.outputs.iter().find_map(|output| match output {
        Output::Send {
            what: Sent::SetWatches { lists, .. },
            ..
        } => Some(lists.clone()),
        _ => None,
    });
    let expected = WatchLists {
        exist: vec!["/b".into()],
        persistent: vec!["/a".into()],
        ..WatchLists::default()
    };
    assert_eq!(lists, Some(expected));
}

#[test]
fn only_replies_to_requests_raise_last_zxid_seen() {
    let mut client = TestSession::attached();
    let seen = |client: &TestSession| client.session.last_zxid_seen.0;
    client.step(Input::Timer);
    client.bare_reply(xid::PING, 70, ErrorCode::Ok);
    let kind = EventType::NodeCreated;
    let path = "/a".into();
    client.step(Input::Frame(WatcherEvent { kind, path }.frame(80)));
    assert_eq!(seen(&client), 0);
    client.submit(delete("/a"));
    client.bare_reply(1, 9, ErrorCode::NoNode);
    assert_eq!(seen(&client), 9, "an error reply counts too");
    client.submit(delete("/a"));
    let xid = 2;
    let zxid = -1;
    let err = 0;
    client.frame(&ReplyHeader { xid, zxid, err });
    assert_eq!(seen(&client), 9);
}

#[test]
fn an_idle_session_pings_and_disconnects_from_an_unresponsive_server() {
    let mut client = TestSession::attached();
    assert_eq!(client.sleep(), 2000);
    assert_eq!(client.outputs(), ["send ping"]);
    client.bare_reply(xid::PING, 1, ErrorCode::Ok);
    client.outputs();
    assert_eq!(client.sleep(), 4000);
    assert_eq!(client.outputs(), ["send ping"]);
    // The server ignores this ping. The client received its last frame at 2 s, so it disconnects
    // 4 s later, at 6 s.
    assert_eq!(client.sleep(), 6000);
    assert_eq!(
        client.outputs(),
        ["drop ReadTimeout", "disconnected", "connect 1"]
    );
}

#[test]
fn a_request_delays_the_next_ping() {
    let mut client = TestSession::attached();
    client.now = client.now.plus_ms(1500);
    client.submit(delete("/a"));
    client.reply(1, 5, Response::Empty);
    client.outputs();
    assert_eq!(client.sleep(), 3500);
    assert_eq!(client.outputs(), ["send ping"]);
}

#[test]
fn connecting_and_the_handshake_time_out() {
    let mut client = TestSession::new();
    client.outputs();
    assert_eq!(client.sleep(), 2000);
    assert_eq!(client.outputs(), ["drop ConnectTimeout", "connect 1"]);
    client.now = client.now.plus_ms(1000);
    client.step(Input::Connected);
    client.outputs();
    assert_eq!(client.sleep(), 5000);
    assert_eq!(client.outputs(), ["drop ConnectTimeout", "connect 2"]);
}

#[test]
fn a_request_that_finds_no_connection_for_a_whole_timeout_is_not_sent() {
    let mut client = TestSession::new();
    client.submit(delete("/a"));
    let mut now_ms = 0;
    while !client.outputs().contains(&"rejected 1 NotSent".into()) {
        now_ms = client.sleep();
    }
    assert_eq!(now_ms, 6000);
}

#[test]
fn an_out_of_order_response_closes_the_connection() {
    let mut client = TestSession::attached();
    client.submit(delete("/a"));
    client.submit(delete("/b"));
    client.outputs();
    client.reply(2, 5, Response::Empty);
    assert_eq!(
        client.outputs()[..3],
        ["drop OutOfOrder", "lost 1", "lost 2"]
    );
}

#[test]
fn an_unexpected_set_watches_reply_makes_every_pending_request_lost() {
    let mut client = TestSession::attached();
    client.submit(delete("/a"));
    client.submit(delete("/b"));
    client.outputs();
    client.bare_reply(xid::SET_WATCHES, 5, ErrorCode::Ok);
    assert_eq!(
        client.outputs()[..3],
        ["drop OutOfOrder", "lost 1", "lost 2"]
    );
}

#[test]
fn an_undecodable_response_makes_its_request_lost() {
    let mut client = TestSession::attached();
    client.submit(Request::get_data("/a", true));
    client.submit(delete("/b"));
    client.outputs();
    client.reply(1, 5, Response::Empty);
    assert_eq!(
        client.outputs()[..3],
        ["lost 1", "drop Malformed", "lost 2"]
    );
}

#[test]
fn close_is_sent_after_earlier_requests_and_completes_with_its_response() {
    let mut client = TestSession::attached();
    client.submit(delete("/a"));
    client.step(Input::Close { id: RequestId(50) });
    client.submit(delete("/b"));
    assert_eq!(
        client.outputs(),
        [
            "send Delete as 1",
            "send CloseSession as 2",
            "rejected 2 Closed"
        ]
    );
    client.reply(1, 5, Response::Empty);
    client.reply(2, 6, Response::Empty);
    assert_eq!(
        client.outputs(),
        [
            "reply 1 ok at 5",
            "reply 50 ok at 6",
            "drop Closed",
            "closed"
        ]
    );
}

#[test]
fn a_session_ends_when_the_response_to_close_is_lost() {
    let mut client = TestSession::attached();
    client.step(Input::Close { id: RequestId(50) });
    client.outputs();
    client.step(Input::Disconnected);
    assert_eq!(client.outputs(), ["drop Broken", "lost 50", "closed"]);
}

#[test]
fn a_rejected_credential_makes_the_session_unusable() {
    let mut client = TestSession::attached();
    client.submit(delete("/a"));
    let id = RequestId(100);
    let scheme = "nonsense".into();
    let secret = Bytes::new();
    client.step(Input::AddAuth { id, scheme, secret });
    client.outputs();
    client.bare_reply(xid::AUTH, 0, ErrorCode::AuthFailed);
    assert_eq!(
        client.outputs(),
        [
            "auth Some(100) Some(AuthFailed)",
            "drop AuthFailed",
            "lost 1",
            "authfailed"
        ]
    );
}

#[test]
fn pings_and_oversized_requests_are_rejected() {
    let mut client = TestSession::attached();
    client.submit(Request::Ping);
    client.submit(delete(&"x".repeat(FRAME_BYTES_MAX)));
    assert_eq!(
        client.outputs(),
        ["rejected 1 NotARequest", "rejected 2 TooLarge"]
    );
}

#[test]
fn xids_wrap_to_one() {
    let mut client = TestSession::attached();
    client.session.next_xid = i32::MAX;
    client.submit(delete("/a"));
    client.submit(delete("/b"));
    assert_eq!(
        client.outputs(),
        ["send Delete as 2147483647", "send Delete as 1"]
    );
}
