//! What the tests of the session checks share.

use crate::checks::invariant::Invariant;
use crate::checks::testing::*;
use gamekeeper_core::base::{ConnId, Zxid};
use gamekeeper_core::proto::{ConnectRequest, ConnectResponse, ErrorCode, xid};
use gamekeeper_core::server::Output;

/// Server 1 leads, and has committed [`SESSION`] with a timeout of 30 s. Its client is connected to
/// server 2, which has applied nothing.
pub fn client_of_follower(invariant: Invariant) -> (Script, ConnId) {
    client_of_drifting_follower(invariant, 0)
}

pub fn client_of_drifting_follower(invariant: Invariant, drift_ppm_max: u64) -> (Script, ConnId) {
    let mut script = Script::checking_in(invariant, |scenario| {
        scenario.clock.drift_ppm_max = drift_ppm_max
    });
    script.elect(1, 1, &[2, 3]);
    script.open_session(1, SESSION, 30_000);
    let conn = script.connect(2, SESSION, 30_000);
    (script, conn)
}

pub fn connect_read_only(script: &mut Script, id: u16) -> ConnId {
    let response = ConnectResponse {
        session: SESSION,
        timeout_ms: 30_000,
        read_only: Some(true),
        ..ConnectResponse::expired(true)
    };
    script.handshake(id, &ConnectRequest::default(), &response)
}

pub fn pong(conn: ConnId) -> Output {
    reply(conn, xid::PING, Zxid::ZERO, ErrorCode::Ok)
}
