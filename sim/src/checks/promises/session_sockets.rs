//! The sockets on which servers have granted sessions, and what became of each after its close.

use crate::model::client_history::ClientConnection;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, Observation, SocketId};
use crate::model::source::EventSource;
use gamekeeper_core::base::{ConnId, ServerId, SessionId};
use gamekeeper_core::proto::ErrorCode;
use std::collections::BTreeMap;

/// The errors after which a client library trusts its session no longer.
const DENIALS: [ErrorCode; 2] = [
    ErrorCode::AuthFailed,
    ErrorCode::SessionClosedRequireSaslAuth,
];

pub struct SessionSocket {
    conn: ConnId,
    pub session: SessionId,
    pub timeout_ms: u64,
    /// The connect response.
    granted: EventSource,
    /// The last write that the socket accepted after the server had closed the connection.
    pub late_write: Option<EventSource>,
    /// The server has rejected the client's credentials.
    pub is_denied: bool,
    /// When a live process dropped the socket of the closed connection.
    released_ns: Option<u64>,
}

/// The sockets of all processes of a run, except those of read-only sessions.
#[derive(Default)]
pub struct SessionSockets {
    pub all: Vec<SessionSocket>,
    /// The sockets that each server still has, as indexes into `all`.
    held: BTreeMap<(ServerId, SocketId), usize>,
}

impl SessionSockets {
    pub fn apply(&mut self, seen: &Observation<'_>, model: &ClusterModel) {
        let server = seen.server();
        let process = model.process(seen);
        let is_closed = |socket: &SessionSocket| process.connections[socket.conn].is_closed;
        match seen.fact {
            Fact::Response { conn, frame, .. } => {
                let is_denial = frame
                    .header
                    .is_some_and(|header| DENIALS.iter().any(|code| code.to_wire() == header.err));
                if (is_denial || frame.connect.is_some())
                    && let Some(id) = process.client_sockets.id_of(conn)
                    && let Some(grant) = process.connections.grant(conn)
                    && !grant.is_read_only
                {
                    let index = *self.held.entry((server, id)).or_insert_with(|| {
                        self.all.push(SessionSocket {
                            conn,
                            session: grant.session,
                            timeout_ms: grant.timeout_ms,
                            granted: seen.by(),
                            late_write: None,
                            is_denied: false,
                            released_ns: None,
                        });
                        self.all.len() - 1
                    });
                    self.all[index].is_denied |= is_denial;
                }
            }
            Fact::SocketWritten {
                socket,
                accepted: [_, ..],
                ..
            } => {
                if let Some(&index) = self.held.get(&(server, socket))
                    && is_closed(&self.all[index])
                {
                    self.all[index].late_write = Some(seen.by());
                }
            }
            Fact::ReaderClosed(id) | Fact::WriterClosed(id) => {
                let socket = process.client_sockets.all.get(&id);
                if socket.is_some_and(|socket| socket.is_gone())
                    && let Some(index) = self.held.remove(&(server, id))
                    && is_closed(&self.all[index])
                {
                    self.all[index].released_ns = Some(seen.at_ns);
                }
            }
            // The kernel of a dead process still sends what its sockets hold.
            Fact::Started(_) | Fact::ReachedCrashPoint | Fact::Killed => {
                self.held.retain(|(holder, _), _| *holder != server);
            }
            _ => {}
        }
    }

    /// The time by which the server had released every socket that can be this connection's.
    pub fn released_ns(&self, connection: &ClientConnection, began_ns: u64) -> Option<u64> {
        let released: Option<Vec<u64>> = self
            .all
            .iter()
            .filter(|socket| {
                socket.session.0 == connection.session
                    && socket.granted.server.0 == connection.server
                    && socket.granted.at_ns <= began_ns
            })
            .map(|socket| socket.released_ns)
            .collect();
        released?.into_iter().max()
    }
}
