//! The client connections of one process, as its inputs and outputs show them.

use super::frames::{ClientFrame, ServerFrame};
use super::observation::{Fact, Observation};
use gamekeeper_core::base::{ConnId, Mono, SessionId};
use gamekeeper_core::proto::{ConnectRequest, OpCode};
use gamekeeper_core::server::{Input, Output};
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Index;

/// What a connect response granted.
#[derive(Clone, Copy)]
pub struct Grant {
    pub session: SessionId,
    pub timeout_ms: u64,
    pub is_read_only: bool,
    pub requested_ns: u64,
    pub granted_ns: u64,
}

/// The decision of a process to close a connection that has a session.
#[derive(Clone, Copy)]
pub struct SessionClose {
    pub grant: Grant,
    pub closed_ns: u64,
}

/// A request other than a ping that has no response yet.
#[derive(Clone, Copy)]
pub struct PendingRequest {
    /// The position among the frames of its connection. Unlike an xid, a client cannot repeat it.
    pub number: u64,
    pub xid: i32,
    pub op: Option<OpCode>,
    pub arrived_ns: u64,
}

pub struct Connection {
    pub addr: SocketAddr,
    pub connect: Option<ConnectRequest>,
    connect_ns: u64,
    pub grant: Option<Grant>,
    /// The number of frames from the client, and so the number of the latest request.
    pub frames_received: u64,
    pub frames_sent: u64,
    pub last_input_ns: u64,
    /// When the state machine got the latest of those frames, on the server's clock.
    pub last_frame_at: Mono,
    pub pending: VecDeque<PendingRequest>,
    /// The request to which the latest frame for the client has responded.
    pub answered: Option<PendingRequest>,
    /// The size of a response that the server has deferred.
    pub deferred_bytes: Option<usize>,
    pub is_paused: bool,
    pub is_gated: bool,
    /// The server has closed the connection, or has learned of its end.
    pub is_closed: bool,
}

impl Connection {
    fn new(addr: SocketAddr, now_ns: u64) -> Connection {
        Connection {
            addr,
            connect: None,
            connect_ns: now_ns,
            grant: None,
            frames_received: 0,
            frames_sent: 0,
            last_input_ns: now_ns,
            last_frame_at: Mono::default(),
            pending: VecDeque::new(),
            answered: None,
            deferred_bytes: None,
            is_paused: false,
            is_gated: false,
            is_closed: false,
        }
    }

    fn receive(&mut self, now_ns: u64, frame: &ClientFrame<'_>) {
        self.frames_received += 1;
        self.last_input_ns = now_ns;
        let op = frame.op();
        if frame.connect.is_some() {
            self.connect.clone_from(&frame.connect);
            self.connect_ns = now_ns;
        } else if let Some(header) = frame.header
            && op != Some(OpCode::Ping)
        {
            self.pending.push_back(PendingRequest {
                number: self.frames_received,
                xid: header.xid,
                op,
                arrived_ns: now_ns,
            });
        }
    }

    fn send(&mut self, now_ns: u64, frame: &ServerFrame<'_>) {
        self.frames_sent += 1;
        let header = if frame.is_notification() {
            None
        } else {
            frame.header
        };
        self.answered = header
            .and_then(|header| {
                self.pending
                    .iter()
                    .position(|request| request.xid == header.xid)
            })
            .and_then(|index| self.pending.remove(index));
        // A client that has already disconnected is granted nothing.
        if let Some(response) = &frame.connect
            && response.timeout_ms > 0
            && !self.is_closed
        {
            self.grant = Some(Grant {
                session: response.session,
                timeout_ms: response.timeout_ms as u64,
                is_read_only: response.read_only == Some(true),
                requested_ns: self.connect_ns,
                granted_ns: now_ns,
            });
        }
    }
}

/// Every connection that the process has had.
#[derive(Default)]
pub struct Connections {
    all: BTreeMap<ConnId, Connection>,
    /// An index of the connections that are open and have a session.
    served: BTreeMap<ConnId, Grant>,
    pub last_closes: BTreeMap<SessionId, SessionClose>,
}

impl Connections {
    pub fn get(&self, conn: ConnId) -> Option<&Connection> {
        self.all.get(&conn)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Connection> {
        self.all.values()
    }

    /// The session of a connection that is open.
    pub fn grant(&self, conn: ConnId) -> Option<Grant> {
        self.served.get(&conn).copied()
    }

    /// The connections that are open and have a session.
    pub fn served(&self) -> &BTreeMap<ConnId, Grant> {
        &self.served
    }

    /// See [`Connection::answered`].
    pub fn answered(&self, conn: ConnId) -> Option<PendingRequest> {
        self.get(conn)?.answered
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        let now_ns = seen.at_ns;
        match seen.fact {
            Fact::Input(&Input::ClientOpened { conn, addr }) => {
                self.all.insert(conn, Connection::new(addr, now_ns));
            }
            Fact::Request {
                step, conn, frame, ..
            } => self.update(conn, |connection| {
                connection.last_frame_at = step.now.mono;
                connection.receive(now_ns, frame);
            }),
            Fact::Response { conn, frame, .. } => {
                self.update(conn, |connection| connection.send(now_ns, frame));
                if frame.connect.is_some()
                    && let Some(grant) = self.get(conn).and_then(|connection| connection.grant)
                {
                    self.served.insert(conn, grant);
                }
            }
            Fact::Input(
                Input::ClientActive { conn }
                | Input::ClientPing { conn }
                | Input::ClientReads { conn },
            ) => self.update(*conn, |connection| connection.last_input_ns = now_ns),
            Fact::Output(_, &Output::ClientPause { conn, pause }) => {
                self.update(conn, |connection| connection.is_paused = pause)
            }
            Fact::Output(_, &Output::ClientNeedsCapacity { conn, bytes }) => {
                self.update(conn, |connection| connection.deferred_bytes = Some(bytes))
            }
            Fact::Input(&Input::ClientScheduled { conn, .. }) => {
                self.update(conn, |connection| connection.deferred_bytes = None)
            }
            Fact::Output(_, &Output::ClientGate { conn, gated }) => {
                self.update(conn, |connection| connection.is_gated = gated)
            }
            Fact::Input(&Input::ClientClosed { conn }) => {
                self.update(conn, |connection| connection.last_input_ns = now_ns);
                self.close(conn);
            }
            Fact::Output(_, &Output::ClientClose { conn, .. }) => {
                if let Some(grant) = self.close(conn) {
                    let close = SessionClose {
                        grant,
                        closed_ns: now_ns,
                    };
                    self.last_closes.insert(grant.session, close);
                }
            }
            _ => {}
        }
    }

    fn close(&mut self, conn: ConnId) -> Option<Grant> {
        self.update(conn, |connection| connection.is_closed = true);
        self.served.remove(&conn)
    }

    fn update(&mut self, conn: ConnId, change: impl FnOnce(&mut Connection)) {
        if let Some(connection) = self.all.get_mut(&conn) {
            change(connection);
        }
    }
}

impl Index<ConnId> for Connections {
    type Output = Connection;

    fn index(&self, conn: ConnId) -> &Connection {
        &self.all[&conn]
    }
}
