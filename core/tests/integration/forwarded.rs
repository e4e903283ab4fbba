//! Whatever a peer forwards, the leader proposes only transactions that every server can apply.

use crate::testbed::config;
use gamekeeper_core::base::limits::{FRAME_BYTES_CEILING, txn_bytes_max};
use gamekeeper_core::base::{ConnId, Epoch, Mono, Now, Outbox, ServerId, SessionId};
use gamekeeper_core::committed_log::{Command, Entry, Update};
use gamekeeper_core::members::Members;
use gamekeeper_core::proto::{
    Acl, CreateOp, CreateRequest, DeleteRequest, MultiOp, Password, WriteRequest,
};
use gamekeeper_core::service::Service;
use gamekeeper_core::service::auth::Identities;
use gamekeeper_core::service::database::Database;
use gamekeeper_core::service::forwarding::{ForwardedRequest, ForwardedWrite, RequestId};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::VecDeque;

const CLIENT: RequestId = RequestId {
    conn: ConnId(1),
    number: 1,
};

/// A leader's service, and the database of a follower.
struct Leader {
    service: Service,
    follower: Database,
    proposed: VecDeque<Entry>,
}

impl Leader {
    fn new() -> Leader {
        let me = ServerId(1);
        let config = config(me, Members::numbered(3, 0));
        let mut leader = Leader {
            service: Service::new(me, 2000, 5, config.zab.limits, config.service),
            follower: Database::new(),
            proposed: VecDeque::new(),
        };
        leader.update(Update::Lead {
            epoch: Epoch(1),
            elected_at: Mono(0),
            configuration: None,
            synced: [].into(),
        });
        leader
    }

    fn update(&mut self, update: Update) {
        let updated = self
            .service
            .update(Now::default(), update, &mut Outbox::new());
        updated.expect("the leader can apply its transaction");
        assert_eq!(self.service.check_invariants(), Ok(()));
        for command in self.service.commands.drain(..) {
            if let Command::Propose(entry) = command {
                assert!(entry.payload.len() <= txn_bytes_max(FRAME_BYTES_CEILING));
                self.proposed.push_back(entry);
            }
        }
    }

    fn receive(&mut self, request: &ForwardedRequest) {
        self.receive_from(ServerId(2), request);
    }

    fn receive_from(&mut self, from: ServerId, request: &ForwardedRequest) {
        let message = request.encode();
        self.update(Update::Message {
            from,
            message,
            confirmed: None,
        });
    }

    fn commit_all(&mut self) {
        while let Some(entry) = self.proposed.pop_front() {
            let applied = self.follower.apply(entry.zxid, &entry.payload);
            applied.expect("the follower can apply the transaction");
            self.update(Update::Committed(entry));
        }
        assert!(self.follower == *self.service.database());
        let sessions = self.follower.sessions();
        assert!(
            self.follower
                .tree()
                .owners()
                .all(|owner| sessions.contains(owner))
        );
    }
}

fn open(id: RequestId, session: SessionId, timeout_ms: u32) -> ForwardedRequest {
    ForwardedRequest::OpenSession {
        id,
        session,
        timeout_ms,
        password: None,
    }
}

fn write(id: RequestId, session: SessionId, request: WriteRequest) -> ForwardedRequest {
    let write = ForwardedWrite {
        id,
        session,
        cxid: 1,
        identities: Identities::default(),
        request,
        bytes: 0,
    };
    ForwardedRequest::Write(write.into())
}

fn create(path: &str, flags: i32) -> CreateRequest {
    CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: None,
        acl: Some(Acl::open()),
        flags,
    }
}

fn delete(path: &str) -> DeleteRequest {
    let path = path.into();
    let version = -1;
    DeleteRequest { path, version }
}

/// An ordinary session id, and the ids that equal the `ephemeralOwner` values of a persistent node,
/// a container and a TTL node.
const SESSIONS: [SessionId; 4] = [
    SessionId(7),
    SessionId::NONE,
    SessionId(i64::MIN),
    SessionId(-1 << 56 | 5),
];

fn request() -> impl Strategy<Value = ForwardedRequest> {
    let path = || select(&["/a", "/a/b", "/b", "/", "", "/a/", "/zookeeper"][..]);
    let creation = move || (path(), -1..8).prop_map(|(path, flags)| create(path, flags));
    let op = prop_oneof![
        creation().prop_map(MultiOp::Create),
        path().prop_map(|path| MultiOp::Delete(delete(path))),
    ];
    let body = prop_oneof![
        3 => creation().prop_map(WriteRequest::Create),
        1 => path().prop_map(|path| WriteRequest::Delete(delete(path))),
        1 => prop::collection::vec(op, 0..3).prop_map(WriteRequest::Multi),
        1 => Just(WriteRequest::CloseSession),
    ];
    let id = select(&[CLIENT, RequestId::LEADER][..]);
    let timeout_ms = select(&[0, 4000, u32::MAX >> 1][..]);
    (0..5, id, select(&SESSIONS[..]), timeout_ms, body).prop_map(
        |(kind, id, session, timeout_ms, body)| match kind {
            0 => open(id, session, timeout_ms),
            1 => ForwardedRequest::AttachSession {
                id,
                session,
                timeout_ms,
                password: Password::computed(session),
            },
            _ => write(id, session, body),
        },
    )
}

proptest! {
    #[test]
    fn any_sequence_of_forwarded_requests_applies(
        requests in prop::collection::vec((request(), any::<bool>()), 0..60),
    ) {
        let mut leader = Leader::new();
        for (request, commits) in requests {
            leader.receive(&request);
            if commits {
                leader.commit_all();
            }
        }
        leader.commit_all();
    }
}

#[test]
fn only_an_open_session_with_an_ordinary_id_gets_an_ephemeral_node() {
    for session in SESSIONS {
        for id in [CLIENT, RequestId::LEADER] {
            let mut leader = Leader::new();
            leader.receive(&open(id, session, 4000));
            leader.receive(&write(id, session, WriteRequest::Create(create("/e", 1))));
            leader.commit_all();
            let is_valid = session == SESSIONS[0] && id == CLIENT;
            let exists = leader.follower.tree().get("/e").is_some();
            assert_eq!(exists, is_valid, "{session} {id:?}");
        }
    }
}

/// A learner that reconnects resends the writes that were not proposed. Other learners do not.
#[test]
fn queued_writes_apply_once_if_a_learner_reconnects() {
    let learners = [(ServerId(2), SessionId(2)), (ServerId(3), SessionId(3))];
    let sequential = |session| write(CLIENT, session, WriteRequest::Create(create("/e", 3)));
    let mut leader = Leader::new();
    for (server, session) in learners {
        leader.receive_from(server, &open(CLIENT, session, 4000));
    }
    leader.commit_all();
    leader.update(Update::Pause(true));
    for (server, session) in learners {
        leader.receive_from(server, &sequential(session));
    }
    assert!(leader.proposed.is_empty());
    let (server, session) = learners[0];
    leader.receive_from(server, &ForwardedRequest::Begin { at: Mono(0) });
    leader.receive_from(server, &sequential(session));
    leader.update(Update::Pause(false));
    leader.commit_all();
    let tree = leader.follower.tree();
    assert_eq!(tree.node_count() - Database::new().tree().node_count(), 2);
    assert_eq!(tree.owners().count(), 2);
}

#[test]
fn a_multi_whose_failure_would_not_fit_into_the_log_is_rejected() {
    let count = txn_bytes_max(FRAME_BYTES_CEILING) / 12;
    let multi = WriteRequest::Multi(vec![MultiOp::Delete(delete("")); count]);
    assert_eq!(write(CLIENT, SESSIONS[0], multi).invalid_id(), Some(CLIENT));
}
