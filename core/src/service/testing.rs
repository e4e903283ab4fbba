//! A small leader whose state the tests of `check_invariants` corrupt.

use super::{Service, ServiceConfig, TimeoutBounds};
use crate::base::invariant::assert_violates;
use crate::base::limits::Limits;
use crate::base::{ConnId, Epoch, Now, Outbox, ServerId};
use crate::committed_log::{Command, Update};
use crate::jute::Record;
use crate::proto::{ConnectRequest, Request};

/// A connection with a session and no request.
pub const IDLE: ConnId = ConnId(1);
/// A connection with a large write that is proposed.
pub const WRITER: ConnId = ConnId(2);
/// A connection whose session is proposed.
pub const HANDSHAKING: ConnId = ConnId(3);

pub fn leader() -> Service {
    let config = ServiceConfig {
        timeouts: TimeoutBounds {
            min_ms: 2_000,
            max_ms: 20_000,
        },
        frame_bytes_max: 1 << 20,
        expiry_check_ms: 60_000,
        enforces_quotas: false,
        leader_serves: true,
        accounts: Default::default(),
        members: Default::default(),
        read_only_wait_ms: None,
        audit: None,
        slow_request_ms: None,
        session_seed: 1,
        hash_key: 1,
    };
    let mut service = Service::new(ServerId(1), 1_000, 5, Limits::default(), config);
    let now = Now::default();
    let out = &mut Outbox::new();
    let lead = Update::Lead {
        epoch: Epoch(1),
        elected_at: now.mono,
        configuration: None,
        synced: [].into(),
    };
    service.update(now, lead, out).unwrap();
    for conn in [IDLE, WRITER, HANDSHAKING] {
        if let Some(Command::Propose(entry)) = service.commands.pop() {
            service.update(now, Update::Committed(entry), out).unwrap();
        }
        service.client_opened(now, conn, ([10, 0, 0, 1], 1).into());
        let connect = ConnectRequest::default().to_bytes();
        service.client_frame(now, conn, connect, now.mono, out);
    }
    let write = Request::set_data("/", vec![0; 10_000].into(), -1);
    service.client_frame(now, WRITER, write.frame(1), now.mono, out);
    service
}

/// Asserts that a corruption of a consistent leader violates the invariant with these words.
#[track_caller]
pub fn assert_reported(words: &str, corrupt: impl FnOnce(&mut Service)) {
    let mut service = leader();
    assert_eq!(service.check_invariants(), Ok(()));
    corrupt(&mut service);
    assert_violates(service.check_invariants(), words);
}
