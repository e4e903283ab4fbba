//! What the tests of the memory checks share. All of them are about server 1.

use crate::checks::invariant::Invariant;
use crate::checks::testing::*;
use crate::model::observation::{Fact, SocketId};
use crate::setup::config::client_ip;
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::memory::{Charge, Use};
use gamekeeper_core::server::Output;

pub const KIB: usize = 1 << 10;

/// A leader with a pool of 1,024 KiB, of which clients may use 768.
pub fn small_pool(invariant: Invariant) -> Script {
    let mut script = Script::checking(invariant);
    script.restart(1, |config, host| {
        config.zab.limits.budget_bytes = 1_024 * KIB;
        config.zab.limits.watches.log_bytes = 64 << 10;
        host.read_buffer_bytes = (KIB, 4 * KIB);
        host.client_backlog_bytes_max = 256 * KIB;
    });
    script.events(
        1,
        [recovered(Found::default()), configured(z(0, 0), &[1, 2, 3])],
    );
    script.elect(1, 1, &[2, 3]);
    script
}

/// Connects a client, which reads its connect response.
pub fn add_client(script: &mut Script) -> ConnId {
    let conn = script.connect(1, SESSION, 30_000);
    write_socket(script, conn, 40);
    conn
}

pub fn charge_pool(script: &Script, purpose: Use, bytes: usize) -> Charge {
    let mut charge = script.pool(1).charge(purpose);
    charge.set(bytes);
    charge
}

pub fn charge_client(script: &Script, conn: ConnId, purpose: Use, bytes: usize) -> Charge {
    let mut charge = script.pool(1).account(conn, client_ip(0)).charge(purpose);
    charge.set(bytes);
    charge
}

pub fn response(conn: ConnId, bytes: usize) -> Output {
    let frame = vec![0; bytes].into();
    Output::ClientSend { conn, frame }
}

pub fn write_socket(script: &mut Script, conn: ConnId, bytes: usize) {
    let written = Fact::SocketWritten {
        socket: SocketId(conn.0),
        accepted: &vec![0; bytes],
    };
    script.report_of(1, written);
}

fn read_socket(script: &mut Script, conn: ConnId, space: usize, data: &[u8]) {
    let read = Fact::SocketRead {
        socket: SocketId(conn.0),
        space,
        data,
    };
    script.report_of(1, read);
}

/// Reads only the length of a frame.
pub fn begin_frame(script: &mut Script, conn: ConnId, bytes: usize) {
    read_socket(script, conn, KIB, &(bytes as u32).to_be_bytes());
}

/// Allocates the buffer for a frame whose content has not arrived.
pub fn reserve_frame(script: &mut Script, conn: ConnId, bytes: usize) {
    begin_frame(script, conn, bytes);
    read_socket(script, conn, bytes, &[]);
}

pub fn audit(script: &mut Script) {
    script.report_of(1, Fact::Idle);
}

/// Asserts a violation of the one rule of an invariant whose evidence has these words.
#[track_caller]
pub fn assert_reports(script: &Script, invariant: Invariant, words: &str) {
    script.assert_violates(invariant);
    let found = format!("{:?}", script.violation());
    assert!(found.contains(words), "{found}");
}
