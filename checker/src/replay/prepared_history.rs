//! Prepares a history for checking: pairs requests with replies, and numbers requests, sessions and
//! paths.
//!
//! Returns [`Verdict::Malformed`] for impossible records, such as a reply without a request.

use crate::history::{Body, ErrorCode, Header, History, Op, Reply, SessionEvent, SyncGuarantee};
use crate::model::{
    AclTable, ClientIdentities, CompletedRequest, Credentials, NO_PATH, NO_SESSION, PathId, Paths,
    SessionIndex, is_decided_by_state,
};
use crate::verdict::{Property, Verdict, Violation, describe};
use rustc_hash::FxHashMap;
use std::collections::VecDeque;

/// Requests are numbered in the order sent.
pub type RequestIndex = u32;

/// A request and its reply.
pub struct Request<'h> {
    /// Record of the request.
    pub invoke: u32,
    /// Index of the record that holds the reply or marks the request as indeterminate; equal to
    /// `invoke` if there is no such record.
    pub done: u32,
    pub session: SessionIndex,
    /// When the request was sent, in nanoseconds.
    pub call: u64,
    /// When the reply arrived, in nanoseconds; `u64::MAX` if it never did.
    pub ret: u64,
    /// Zxid of the reply's header.
    pub zxid: i64,
    pub op: &'h Op,
    pub reply: Option<&'h Result<Reply, ErrorCode>>,
    pub path: PathId,
    /// The identities of the client.
    pub identities: ClientIdentities,
    pub role: Role,
    /// Number of the connection on which the request was sent; `u32::MAX` if the client was not
    /// connected.
    pub connection: u32,
}

/// What a request says about the order of writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// A write with a reply. Failed ones have a zxid, too.
    Transaction,
    /// A read with a reply.
    Read,
    /// A completed sync.
    Sync,
    /// A write without a reply.
    Indeterminate,
    /// No information: a read without a reply, or an error that does not depend on the tree.
    Irrelevant,
}

/// A completed request, which shows that its session was alive.
#[derive(Debug, Clone, Copy)]
struct Activity {
    sent: u64,
    replied: u64,
    record: u32,
}

#[derive(Debug, Clone, Default)]
pub struct Session {
    pub id: i64,
    /// The negotiated timeout; 0 if it is not known.
    pub timeout_ns: u64,
    /// The smallest timeout that the session ever had. A new leader starts from the timeout
    /// negotiated when the session was created.
    pub timeout_ns_min: u64,
    /// When the client first sent a close.
    pub close_sent: Option<u64>,
    /// The time at which the client learned that the session had expired, and the index of that
    /// record.
    pub expired: Option<(u64, u32)>,
    /// When a client first tried to reattach to the session.
    pub reattached_at: Option<u64>,
    /// Latest time at which the client sent a request that certainly reached the leader.
    pub renewed: Option<u64>,
    /// The record of the request that determines `renewed`.
    pub renewed_record: u32,
    /// The send time of the latest request that a follower has certainly reported to the leader as
    /// session activity. A follower without a leader stops responding within [`lag_ns`], so a
    /// follower that was still responding that long after its reply must have reported the request.
    pub completed: Option<u64>,
    /// The record of the request that determines `completed`.
    pub reply_record: u32,
    /// Completed requests that the server has possibly not yet reported to the leader.
    unconfirmed: VecDeque<Activity>,
}

impl Session {
    /// Records that a request sent at `sent` completed at `time`.
    fn reply(&mut self, sent: u64, time: u64, record: u32, lag: u64) {
        while let Some(first) = self.unconfirmed.front().copied()
            && first.replied.saturating_add(lag) <= sent
        {
            self.unconfirmed.pop_front();
            if self.completed.is_none_or(|known| first.sent >= known) {
                self.completed = Some(first.sent);
                self.reply_record = first.record;
            }
        }
        self.unconfirmed.push_back(Activity {
            sent,
            replied: time,
            record,
        });
    }
}

/// Returns how long a follower can keep responding to clients after it has lost its leader.
///
/// In the worst case, only the direction towards the leader is partitioned. The leader then keeps
/// sending for `syncLimit` ticks before it drops the unresponsive follower, and the follower waits
/// equally long before it abandons the leader. Each may notice one tick late. The bound for
/// Gamekeeper adds a margin of one second, because its followers keep their clients during an
/// election.
pub fn lag_ns(header: &Header) -> u64 {
    let tick = header.tick_ms.saturating_mul(1_000_000);
    let wait = tick.saturating_mul(header.sync_limit.saturating_add(1));
    let next_leader = match header.sync {
        SyncGuarantee::Quorum => 1_000_000_000,
        SyncGuarantee::Leader | SyncGuarantee::None => 0,
    };
    wait.saturating_mul(2).saturating_add(next_leader)
}

/// A history prepared for checking.
pub struct PreparedHistory<'h> {
    pub history: &'h History,
    /// Indices of the records, sorted by time.
    pub order: Vec<u32>,
    pub requests: Vec<Request<'h>>,
    /// For each record, the request that it invokes or completes, or `u32::MAX` for other records.
    pub request_of: Vec<RequestIndex>,
    pub sessions: Vec<Session>,
    /// For each request that failed with SessionExpired, a copy of its session at that time.
    pub rejected_as_expired: Vec<Session>,
    /// The record of the first rejected `digest` identity.
    pub rejected_identity: Option<u32>,
    pub session_index: FxHashMap<i64, SessionIndex>,
    pub paths: Paths<'h>,
    pub acls: AclTable,
    /// The last zxid before the history.
    pub start_zxid: i64,
    /// The first two requests on one connection whose replies arrived in the wrong order.
    pub reordered_replies: Option<(RequestIndex, RequestIndex)>,
}

/// A request that awaits its response.
struct PendingRequest {
    xid: i32,
    number: RequestIndex,
    connection: u32,
}

#[derive(Default)]
struct Client {
    session: Option<SessionIndex>,
    connected: bool,
    connection: u32,
    last_time: u64,
    /// The time of the client's last connect request, and the index of that record.
    connecting: Option<(u64, u32)>,
    /// The pending requests.
    open: VecDeque<PendingRequest>,
    /// Requests sent before the session was established.
    before_session: Vec<RequestIndex>,
    last_returned: Option<RequestIndex>,
    credentials: Credentials,
}

struct Builder<'h> {
    prepared: PreparedHistory<'h>,
    clients: FxHashMap<u32, Client>,
}

/// # Errors
/// [`Verdict::Malformed`].
pub fn prepare(history: &History) -> Result<PreparedHistory<'_>, Verdict> {
    let count = history.records.len();
    let mut order: Vec<u32> = (0..count as u32).collect();
    if !history.records.is_sorted_by_key(|record| record.time) {
        order.sort_by_key(|&index| history.records[index as usize].time);
    }
    let prepared = PreparedHistory {
        history,
        order: Vec::new(),
        requests: Vec::with_capacity(count / 2 + 1),
        request_of: vec![u32::MAX; count],
        sessions: Vec::new(),
        rejected_as_expired: Vec::new(),
        rejected_identity: None,
        session_index: FxHashMap::default(),
        paths: Paths::new(),
        acls: AclTable::new(),
        start_zxid: history.header.start.zxid(),
        reordered_replies: None,
    };
    let mut builder = Builder {
        prepared,
        clients: FxHashMap::default(),
    };
    for node in history
        .header
        .start
        .nodes()
        .iter()
        .filter(|node| node.stat.ephemeral_owner != 0)
    {
        builder.session(node.stat.ephemeral_owner);
    }
    for index in 0..count as u32 {
        builder.take(index).map_err(|reason| Verdict::Malformed {
            record: index as usize,
            reason,
        })?;
    }
    builder.prepared.order = order;
    Ok(builder.prepared)
}

impl<'h> Builder<'h> {
    /// Returns the index of a session id, and adds the session if it is new.
    fn session(&mut self, id: i64) -> SessionIndex {
        let sessions = &mut self.prepared.sessions;
        *self.prepared.session_index.entry(id).or_insert_with(|| {
            sessions.push(Session {
                id,
                ..Session::default()
            });
            (sessions.len() - 1) as SessionIndex
        })
    }

    fn take(&mut self, index: u32) -> Result<(), String> {
        let history: &'h History = self.prepared.history;
        let record = &history.records[index as usize];
        let process = record.process;
        let time = record.time;
        let client = self.clients.entry(process).or_default();
        if time < client.last_time {
            return Err(format!("time runs backwards in process {process}"));
        }
        client.last_time = time;
        match &record.body {
            Body::Invoke { session, xid, op } => {
                self.invoke(index, process, time, *session, *xid, op)?
            }
            // ClickHouse Keeper returns these errors when it does not know the outcome of a
            // request.
            Body::Return {
                xid,
                result: Err(ErrorCode::CONNECTION_LOSS | ErrorCode::OPERATION_TIMEOUT),
                ..
            } if !self.prepared.is_gamekeeper() => {
                self.reply(index, process, time, *xid, 0, None)?
            }
            Body::Return { xid, zxid, result } => {
                self.reply(index, process, time, *xid, *zxid, Some(result))?
            }
            Body::Indeterminate { xid } => self.reply(index, process, time, *xid, 0, None)?,
            Body::Notify { .. } | Body::Final => {}
            Body::Ping { sent } => {
                if *sent > time {
                    return Err("the ping completed before it was sent".into());
                }
                if let Some(session) = client.session {
                    let session = &mut self.prepared.sessions[session as usize];
                    session.reply(*sent, time, index, lag_ns(&history.header));
                }
            }
            Body::Session(event) => self.session_event(index, process, time, event),
        }
        Ok(())
    }

    fn invoke(
        &mut self,
        index: u32,
        process: u32,
        time: u64,
        session_id: i64,
        xid: i32,
        op: &'h Op,
    ) -> Result<(), String> {
        let known = match session_id {
            0 => self.clients.get(&process).and_then(|client| client.session),
            id => Some(self.session(id)),
        };
        let request = self.prepared.requests.len() as RequestIndex;
        let path = op
            .path()
            .map_or(NO_PATH, |path| self.prepared.paths.id(path));
        let client = self.clients.entry(process).or_default();
        if client.open.iter().any(|open| open.xid == xid) {
            return Err(format!(
                "xid {xid} is reused while its first request is pending"
            ));
        }
        let connection = if client.connected {
            client.connection
        } else {
            u32::MAX
        };
        client.open.push_back(PendingRequest {
            xid,
            number: request,
            connection,
        });
        if known.is_none() {
            client.before_session.push(request);
        }
        if let (Op::Close, Some(session)) = (op, known) {
            self.prepared.sessions[session as usize]
                .close_sent
                .get_or_insert(time);
        }
        self.prepared.request_of[index as usize] = request;
        self.prepared.requests.push(Request {
            invoke: index,
            done: index,
            session: known.unwrap_or(NO_SESSION),
            call: time,
            ret: u64::MAX,
            zxid: 0,
            op,
            reply: None,
            path,
            identities: client.credentials.identities(),
            role: if op.is_transaction() {
                Role::Indeterminate
            } else {
                Role::Irrelevant
            },
            connection,
        });
        Ok(())
    }

    fn reply(
        &mut self,
        index: u32,
        process: u32,
        time: u64,
        xid: i32,
        zxid: i64,
        result: Option<&'h Result<Reply, ErrorCode>>,
    ) -> Result<(), String> {
        let client = self.clients.entry(process).or_default();
        let place = client.open.iter().position(|open| open.xid == xid);
        let PendingRequest {
            number, connection, ..
        } = place
            .and_then(|place| client.open.remove(place))
            .ok_or_else(|| {
                format!("xid {xid} of process {process} has a response but no request")
            })?;
        let is_gamekeeper = self.prepared.is_gamekeeper();
        let request = &mut self.prepared.requests[number as usize];
        self.prepared.request_of[index as usize] = number;
        request.done = index;
        // The identities are uncertain if the connection changed before the reply.
        let is_interrupted =
            connection != client.connection || !client.connected || result.is_none();
        if is_interrupted {
            request.identities.certain = 0;
        }
        // Gamekeeper guarantees that a later auth packet does not affect a request.
        if is_interrupted || !is_gamekeeper {
            request.identities = request.identities.until(client.credentials.identities());
        }
        let Some(result) = result else { return Ok(()) };
        request.ret = time;
        request.zxid = zxid;
        request.reply = Some(result);
        request.role = role(request.op, zxid, result);
        if let Some(last) = client.last_returned
            && last > number
            && self.prepared.reordered_replies.is_none()
        {
            self.prepared.reordered_replies = Some((last, number));
        }
        client.last_returned = client.last_returned.max(Some(number));
        let call = request.call;
        let role = request.role;
        let invoke = request.invoke;
        let rejection = request.rejection().map(|(_, code)| code);
        if let Some(session) = self.prepared.sessions.get_mut(request.session as usize) {
            if rejection == Some(ErrorCode::SESSION_EXPIRED) {
                // The session may be served again, because a new leader need not know that the old
                // leader ended it.
                self.prepared.rejected_as_expired.push(Session {
                    expired: Some((time, index)),
                    ..session.clone()
                });
                return Ok(());
            }
            let reached_leader = match role {
                Role::Transaction => true,
                Role::Sync => self.prepared.history.header.sync == SyncGuarantee::Quorum,
                Role::Read | Role::Irrelevant | Role::Indeterminate => false,
            };
            if reached_leader && session.renewed.is_none_or(|known| call >= known) {
                session.renewed = Some(call);
                session.renewed_record = invoke;
            }
            if role != Role::Irrelevant {
                let lag = lag_ns(&self.prepared.history.header);
                session.reply(call, time, invoke, lag);
            }
        }
        Ok(())
    }

    fn session_event(&mut self, index: u32, process: u32, time: u64, event: &SessionEvent) {
        match event {
            SessionEvent::Connecting { session, .. } => {
                self.clients.entry(process).or_default().connecting = Some((time, index));
                if let Some(&known) = self.prepared.session_index.get(session) {
                    let session = &mut self.prepared.sessions[known as usize];
                    session.reattached_at.get_or_insert(time);
                }
            }
            SessionEvent::Connected {
                session,
                timeout_ms,
                reattached,
                address,
            } => {
                let session = self.session(*session);
                let known = &mut self.prepared.sessions[session as usize];
                let client = self.clients.entry(process).or_default();
                if *reattached {
                    known.reattached_at.get_or_insert(time);
                } else if let (None, Some((sent, record))) = (known.completed, client.connecting) {
                    // The leader created the session after the client's connect request, so the
                    // timeout cannot have started earlier.
                    known.completed = Some(sent);
                    known.reply_record = record;
                }
                let timeout_ns = timeout_ms.saturating_mul(1_000_000);
                known.timeout_ns_min = match known.timeout_ns {
                    0 => timeout_ns,
                    _ => known.timeout_ns_min.min(timeout_ns),
                };
                known.timeout_ns = timeout_ns;
                // The new server does not know about session activity that the previous server had
                // not yet reported to the leader.
                known.unconfirmed.clear();
                for request in std::mem::take(&mut client.before_session) {
                    self.prepared.requests[request as usize].session = session;
                    if self.prepared.requests[request as usize].op == &Op::Close {
                        known.close_sent.get_or_insert(time);
                    }
                }
                let fresh = client.session != Some(session);
                client.session = Some(session);
                client.connected = true;
                client.connection += 1;
                client.last_returned = None;
                let table = &mut self.prepared.acls;
                client
                    .credentials
                    .connected(address.as_deref(), fresh, table);
            }
            SessionEvent::Disconnected => {
                let client = self.clients.entry(process).or_default();
                client.connected = false;
                client.credentials.disconnected(&mut self.prepared.acls);
            }
            SessionEvent::Expired { session } | SessionEvent::Abandoned { session } => {
                let session = self.session(*session);
                if matches!(event, SessionEvent::Expired { .. }) {
                    self.prepared.sessions[session as usize]
                        .expired
                        .get_or_insert((time, index));
                }
                let client = self.clients.entry(process).or_default();
                client.session = None;
                client.connected = false;
            }
            SessionEvent::SetWatches { .. }
            | SessionEvent::SetWatchesDone { .. }
            | SessionEvent::WatchesOmitted => {}
            SessionEvent::Auth { identity } => {
                let credentials = &mut self.clients.entry(process).or_default().credentials;
                credentials.authenticate(identity, &mut self.prepared.acls);
            }
            SessionEvent::AuthDone { ok } => {
                let credentials = &mut self.clients.entry(process).or_default().credentials;
                let rejected = credentials.authenticated(*ok, &mut self.prepared.acls);
                if rejected.is_some_and(|identity| &*identity.scheme == "digest") {
                    self.prepared.rejected_identity.get_or_insert(index);
                }
            }
        }
    }
}

/// The role of a completed request.
pub fn role(op: &Op, zxid: i64, result: &Result<Reply, ErrorCode>) -> Role {
    let is_state_independent = matches!(result, Err(code) if !is_decided_by_state(*code));
    match (op.is_transaction(), is_state_independent, op) {
        (_, true, _) => Role::Irrelevant,
        (true, false, _) => Role::Transaction,
        (false, false, Op::Sync { .. }) => Role::Sync,
        (false, false, op) if op.manages_watches() && zxid <= 0 => Role::Irrelevant,
        (false, false, _) => Role::Read,
    }
}

impl<'h> Request<'h> {
    /// Returns the records of the request and of its completion.
    pub fn records(&self) -> [u32; 2] {
        [self.invoke, self.done]
    }

    /// Returns the error in the response, and the operations that may have caused it.
    pub fn rejection(&self) -> Option<(&'h [Op], ErrorCode)> {
        match (self.op, self.reply?) {
            (op, Err(code)) => Some((op.parts(), *code)),
            (Op::Multi { ops }, Ok(Reply::Multi(results))) => {
                ops.iter()
                    .zip(results)
                    .find_map(|(op, result)| match result {
                        Err(code) if *code != ErrorCode::OK => {
                            Some((std::slice::from_ref(op), *code))
                        }
                        Ok(_) | Err(_) => None,
                    })
            }
            (_, Ok(_)) => None,
        }
    }

    /// Converts the request to the input type of the data tree model.
    ///
    /// # Panics
    /// If the request has no response.
    pub fn completed(&self) -> CompletedRequest<'h> {
        CompletedRequest {
            op: self.op,
            path: self.path,
            session: self.session,
            identities: self.identities,
            reply: self
                .reply
                .expect("only completed requests are in the order"),
        }
    }
}

impl<'h> PreparedHistory<'h> {
    pub fn request(&self, number: RequestIndex) -> &Request<'h> {
        &self.requests[number as usize]
    }

    /// Iterates over the requests with this role, in the order sent.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Request<'h>> {
        self.requests
            .iter()
            .filter(move |request| request.role == role)
    }

    /// True if the servers may have deleted containers or TTL nodes, for which no client receives a
    /// response.
    pub fn has_removable_nodes(&self) -> bool {
        self.history
            .header
            .start
            .nodes()
            .iter()
            .any(|node| node.server_deletion.is_some())
            || self
                .requests
                .iter()
                .flat_map(|request| request.op.parts())
                .any(|op| op.server_deletion().is_some())
    }

    /// True if a container or TTL node may have been created with a sequence number that no client
    /// learned.
    pub fn has_unnamed_removable_nodes(&self) -> bool {
        let is_sequential = |op: &Op| matches!(op, Op::Create { sequential, .. } if *sequential);
        let indeterminate = self.with_role(Role::Indeterminate);
        let mut ops = indeterminate.flat_map(|request| request.op.parts());
        ops.any(|op| is_sequential(op) && op.server_deletion().is_some())
    }

    /// Builds a violation from these records, without a tree state.
    pub fn violation(&self, property: Property, records: &[u32], reason: String) -> Box<Violation> {
        let mut records = records.to_vec();
        records.sort_unstable();
        records.dedup();
        let described = records.iter().map(|&index| {
            let index = index as usize;
            (index, describe(&self.history.records[index]))
        });
        Box::new(Violation {
            property,
            records: described.collect(),
            state_before: String::new(),
            reason,
        })
    }

    /// True if the service gives Gamekeeper's guarantees, which are stronger than Apache
    /// ZooKeeper's.
    pub fn is_gamekeeper(&self) -> bool {
        self.history.header.sync == SyncGuarantee::Quorum
    }

    /// Returns the index of a session id, or [`NO_SESSION`] if the id does not occur in the
    /// history.
    pub fn index_of_session(&self, id: i64) -> SessionIndex {
        self.session_index.get(&id).copied().unwrap_or(NO_SESSION)
    }

    /// Returns the xid of the request in a record.
    pub fn xid_of(&self, invoke: u32) -> Option<i32> {
        match self.history.records.get(invoke as usize)?.body {
            Body::Invoke { xid, .. } => Some(xid),
            _ => None,
        }
    }

    /// The earliest time at which a session can have expired; 0 if nothing is known.
    ///
    /// A completed write proves that Gamekeeper's leader renewed the session. Apache ZooKeeper's
    /// leader renews a session only through its followers' pings; a forwarded request does not
    /// renew it (`LearnerHandler`).
    pub fn earliest_expiry(&self, known: &Session) -> u64 {
        let timeout = known.timeout_ns_min;
        if timeout == 0 {
            return 0;
        }
        let header = &self.history.header;
        let drift = timeout / 1_000_000 * header.clock_drift_ppm.min(1_000_000);
        let timeout = timeout - drift.min(timeout);
        let renewed = if self.is_gamekeeper() {
            known.renewed
        } else {
            None
        };
        let tolerance = header.clock_tolerance_ns();
        renewed.max(known.completed).map_or(0, |base| {
            base.saturating_add(timeout).saturating_sub(tolerance)
        })
    }

    /// Returns the earliest time at which a session can have expired or been closed.
    pub fn earliest_end(&self, known: &Session) -> u64 {
        let expiry = self.earliest_expiry(known);
        known.close_sent.map_or(expiry, |sent| sent.min(expiry))
    }
}
