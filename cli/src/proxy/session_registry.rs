//! Assigns connections to sessions and writes the history of all connections of a proxy.
//!
//! Each session is one process (a logical client, as in Jepsen) in the history. A session that
//! moves to another connection, through any listener, remains the same process, and recording of
//! the old connection stops.
//!
//! All records are written under one lock, so they are ordered by time.

use super::decoder::{Decoded, Password, UnrecordedReason};
use crate::history_file::HistoryFile;
use gamekeeper_checker::history::{Body, Record, SessionEvent, World};
use gamekeeper_runtime::Runtime;
use gamekeeper_tokio::TokioRuntime;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of sessions tracked.
const SESSIONS_MAX: usize = 1 << 20;
/// Maximum number of pending pings tracked per connection.
const PINGS_MAX: usize = 64;

/// A summary of what the proxy recorded and what it left out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProxySummary {
    pub records: u64,
    pub connections: u64,
    pub processes: u32,
    pub skipped: u64,
    /// Sessions whose watches are not recorded, or are no longer recorded.
    pub watches_left_out: u64,
    /// Connections that are not recorded, or are no longer recorded, by reason.
    pub left_out: BTreeMap<UnrecordedReason, u64>,
    /// The history is open: unrecorded clients may have changed the tree too.
    pub open: bool,
}

impl fmt::Display for ProxySummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} records of {} sessions on {} connections; not recorded: {} requests, watches of {} sessions",
            self.records, self.processes, self.connections, self.skipped, self.watches_left_out
        )?;
        for (reason, count) in &self.left_out {
            write!(f, ", {count} connections ({reason})")?;
        }
        if self.open {
            write!(f, "; other clients may have changed the tree")
        } else {
            write!(f, "; no other client changed the tree")
        }
    }
}

#[derive(Debug, Default)]
struct Connection {
    server: u32,
    /// `None` before the client has requested a session, and after recording has stopped.
    process: Option<u32>,
    session: i64,
    watches_unknown: bool,
    /// The session password in the connect request.
    password: Password,
    /// The xids of the pending requests.
    pending: VecDeque<i32>,
    /// Times of the pending pings.
    pings: VecDeque<u64>,
}

/// A session and its latest connection.
#[derive(Debug, Clone, Copy)]
struct KnownSession {
    /// `None` if the session cannot be recorded.
    process: Option<u32>,
    connection: u64,
    watches_unknown: bool,
    password: Password,
}

struct Inner {
    file: Option<HistoryFile>,
    connections: BTreeMap<u64, Connection>,
    sessions: BTreeMap<i64, KnownSession>,
    summary: ProxySummary,
}

/// The connections and sessions of a proxy. Clones share the same registry.
#[derive(Clone)]
pub struct SessionRegistry {
    inner: Arc<Mutex<Inner>>,
    clock: TokioRuntime,
}

impl SessionRegistry {
    pub fn new(file: HistoryFile, clock: TokioRuntime) -> SessionRegistry {
        let open = file.header().world == World::Open;
        let inner = Inner {
            file: Some(file),
            connections: BTreeMap::new(),
            sessions: BTreeMap::new(),
            summary: ProxySummary {
                open,
                ..ProxySummary::default()
            },
        };
        SessionRegistry {
            inner: Arc::new(Mutex::new(inner)),
            clock,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        // Records are added atomically, so a panic elsewhere leaves a valid history.
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers a new connection to `server` and returns the connection's number.
    pub fn begin(&self, server: u32) -> u64 {
        let mut inner = self.lock();
        inner.summary.connections += 1;
        let number = inner.summary.connections;
        let conn = Connection {
            server,
            ..Connection::default()
        };
        inner.connections.insert(number, conn);
        number
    }

    pub fn record_decoded(&self, connection: u64, decoded: Vec<Decoded>) {
        if decoded.is_empty() {
            return;
        }
        let mut inner = self.lock();
        let time = self.clock.now().mono.0;
        for decoded in decoded {
            inner.record_decoded(connection, time, decoded);
        }
    }

    /// Records that the connection has ended, or that its server has closed it.
    pub fn end(&self, connection: u64) {
        let mut inner = self.lock();
        let time = self.clock.now().mono.0;
        inner.disconnect(connection, time);
        inner.connections.remove(&connection);
    }

    /// Writes the buffered records.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn flush(&self) -> anyhow::Result<()> {
        self.lock().file.as_mut().map_or(Ok(()), HistoryFile::flush)
    }

    /// Ends the history; later messages are not recorded.
    ///
    /// # Errors
    ///
    /// The history could not be written completely.
    pub fn finish(&self) -> anyhow::Result<ProxySummary> {
        let mut inner = self.lock();
        if let Some(file) = inner.file.take() {
            inner.summary.records = file.finish()?;
        }
        Ok(inner.summary.clone())
    }
}

impl fmt::Debug for SessionRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionRegistry").finish_non_exhaustive()
    }
}

impl Inner {
    fn write(&mut self, connection: u64, time: u64, body: Body) {
        let Some(conn) = self.connections.get(&connection) else {
            return;
        };
        if let (Some(process), Some(file)) = (conn.process, &mut self.file) {
            file.push(&Record {
                process,
                time,
                server: Some(conn.server),
                body,
            });
        }
    }

    fn record_decoded(&mut self, connection: u64, time: u64, decoded: Decoded) {
        match decoded {
            Decoded::Connecting {
                session,
                last_zxid_seen,
                password,
            } => {
                self.connecting(connection, time, session, password);
                let event = SessionEvent::Connecting {
                    session,
                    last_zxid_seen,
                };
                self.write(connection, time, Body::Session(event));
            }
            Decoded::Unrecorded(reason) => self.stop_recording(connection, time, reason),
            Decoded::Skipped { writes, op: _ } => {
                self.summary.skipped += 1;
                self.mark_open_if(writes);
            }
            Decoded::WatchesOmitted { op: _ } => {
                self.summary.skipped += 1;
                self.stop_recording_watches(connection, time);
            }
            Decoded::OtherProtocolReply => self.mark_open_if(true),
            decoded => self.record(connection, time, decoded),
        }
    }

    /// Records a message on a connection whose client has requested a session.
    fn record(&mut self, connection: u64, time: u64, decoded: Decoded) {
        let Some(conn) = self.connections.get_mut(&connection) else {
            return;
        };
        let Some(process) = conn.process else {
            // The session has moved to a newer connection, or cannot be recorded.
            let writes = matches!(&decoded, Decoded::Invoke { op, .. } if op.is_transaction());
            self.summary.skipped += u64::from(writes);
            self.mark_open_if(writes);
            return;
        };
        let watches_unknown = conn.watches_unknown;
        let body = match decoded {
            Decoded::Connected {
                session,
                timeout_ms,
                reattached,
                password,
            } => {
                conn.session = session;
                let known = KnownSession {
                    process: Some(process),
                    connection,
                    watches_unknown,
                    password,
                };
                self.sessions.insert(session, known);
                if self.sessions.len() > SESSIONS_MAX {
                    self.sessions.pop_first();
                }
                let event = SessionEvent::Connected {
                    session,
                    timeout_ms,
                    reattached,
                    address: None,
                };
                self.write(connection, time, Body::Session(event));
                if !watches_unknown {
                    return;
                }
                // The client will register its watches again, but the proxy still cannot record
                // them.
                Body::Session(SessionEvent::WatchesOmitted)
            }
            Decoded::Expired { session } => {
                if self.sessions.remove(&session).is_none() {
                    // The proxy does not know this session's password. Servers also respond
                    // "expired" to a wrong password, so the response does not prove an expiry.
                    return;
                }
                Body::Session(SessionEvent::Expired { session })
            }
            Decoded::Invoke { xid, op } => {
                if conn.pending.contains(&xid) {
                    let reason = UnrecordedReason::Malformed("a repeated xid");
                    return self.stop_recording(connection, time, reason);
                }
                conn.pending.push_back(xid);
                let session = conn.session;
                Body::Invoke { session, xid, op }
            }
            Decoded::Return {
                xid,
                zxid,
                result,
                closes,
            } => {
                let Some(index) = conn.pending.iter().position(|pending| *pending == xid) else {
                    return;
                };
                conn.pending.remove(index);
                if closes {
                    let session = conn.session;
                    self.sessions.remove(&session);
                }
                Body::Return { xid, zxid, result }
            }
            Decoded::Notify { .. }
            | Decoded::Session(
                SessionEvent::SetWatches { .. } | SessionEvent::SetWatchesDone { .. },
            ) if watches_unknown => return,
            Decoded::Session(event) => Body::Session(event),
            Decoded::Ping => {
                conn.pings.truncate(PINGS_MAX - 1);
                conn.pings.push_back(time);
                return;
            }
            Decoded::PingReply => match conn.pings.pop_front() {
                Some(sent) => Body::Ping { sent },
                None => return,
            },
            Decoded::Notify { zxid, event, path } => Body::Notify { zxid, event, path },
            Decoded::Connecting { .. }
            | Decoded::Unrecorded(_)
            | Decoded::OtherProtocolReply
            | Decoded::Skipped { .. }
            | Decoded::WatchesOmitted { .. } => unreachable!("handled by the caller"),
        };
        self.write(connection, time, body);
    }

    /// Handles a connect request for a known or a new session.
    fn connecting(&mut self, connection: u64, time: u64, session: i64, password: Password) {
        let known = self.sessions.get(&session).copied();
        if known.is_some_and(|known| known.password != password) {
            let reason = UnrecordedReason::WrongPassword;
            *self.summary.left_out.entry(reason).or_default() += 1;
            return;
        }
        let process = match known {
            Some(known) => {
                if known.connection != connection {
                    self.disconnect(known.connection, time);
                }
                known.process
            }
            None => {
                self.summary.processes += 1;
                Some(self.summary.processes)
            }
        };
        if let Some(known) = self.sessions.get_mut(&session) {
            known.connection = connection;
        }
        if let Some(conn) = self.connections.get_mut(&connection) {
            conn.process = process;
            conn.session = session;
            conn.password = password;
            conn.watches_unknown = known.is_some_and(|known| known.watches_unknown);
        }
    }

    /// Records the end of a connection.
    fn disconnect(&mut self, connection: u64, time: u64) {
        let Some(conn) = self.connections.get_mut(&connection) else {
            return;
        };
        for xid in std::mem::take(&mut conn.pending) {
            self.write(connection, time, Body::Indeterminate { xid });
        }
        let event = SessionEvent::Disconnected;
        self.write(connection, time, Body::Session(event));
        if let Some(conn) = self.connections.get_mut(&connection) {
            conn.process = None;
        }
    }

    /// Stops recording this session's watches. Everything else is still recorded.
    fn stop_recording_watches(&mut self, connection: u64, time: u64) {
        let Some(conn) = self.connections.get_mut(&connection) else {
            return;
        };
        if conn.watches_unknown || conn.process.is_none() {
            return;
        }
        conn.watches_unknown = true;
        if let Some(known) = self.sessions.get_mut(&conn.session) {
            known.watches_unknown = true;
        }
        self.summary.watches_left_out += 1;
        let event = SessionEvent::WatchesOmitted;
        self.write(connection, time, Body::Session(event));
    }

    /// Stops recording this connection and its session.
    fn stop_recording(&mut self, connection: u64, time: u64, reason: UnrecordedReason) {
        *self.summary.left_out.entry(reason).or_default() += 1;
        self.mark_open_if(reason.may_write());
        self.disconnect(connection, time);
        if let Some(conn) = self.connections.get(&connection)
            && conn.session != 0
        {
            let unknown = KnownSession {
                process: None,
                connection,
                watches_unknown: false,
                password: conn.password,
            };
            let known = self.sessions.entry(conn.session).or_insert(unknown);
            known.process = None;
        }
    }

    fn mark_open_if(&mut self, writes: bool) {
        if writes {
            self.summary.open = true;
            if let Some(file) = &mut self.file {
                file.mark_open();
            }
        }
    }
}
