//! The sessions of the committed log, and what the leader can know of their clients.
//!
//! The leader learns of a client's activity with a delay, so a session has two clocks: the last moment
//! at which the leader *may* have learned of activity, and the last heartbeat that it *must* have
//! learned of. Both depend on what servers have received, so they hold while clients are partitioned.

use super::frames::ClientFrame;
use super::health::availability::Availability;
use super::observation::{Commit, Fact, Observation, Step};
use super::process::Process;
use super::servers::ServerModel;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::event::Role;
use gamekeeper_core::base::{ConnId, Epoch, Event, ServerId, SessionId};
use gamekeeper_core::proto::{ConnectRequest, OpCode, Password, xid};
use gamekeeper_core::server::Input;
use gamekeeper_core::service::forwarding::ForwardedRequest;
use gamekeeper_core::txn::Txn;
use gamekeeper_io::time::NS_PER_MS;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

#[derive(Debug, Default)]
pub struct Session {
    pub password: Option<Password>,
    pub timeout_ns: u64,
    /// The longest timeout that the leader may use. A reattachment can raise the timeout without
    /// being committed.
    pub timeout_ns_max: u64,
    /// The last event that may have restarted the timeout.
    pub active_ns: u64,
    /// When a leader last received a request or an activity report from a learner.
    reported_ns: u64,
    /// The last heartbeat that must have restarted the timeout.
    pub live_ns: u64,
    /// Later heartbeats, each with the time by which its server must have reported it.
    heartbeats: VecDeque<(ServerId, Range<u64>)>,
    /// The client has asked to close the session.
    pub is_closing: bool,
}

impl Session {
    fn confirm_heartbeats(&mut self, now_ns: u64) {
        while let Some((_, report)) = self
            .heartbeats
            .pop_front_if(|(_, interval)| interval.end <= now_ns)
        {
            self.live_ns = report.start;
        }
    }
}

/// The time in which the leader of one epoch could hear clients.
#[derive(Default)]
pub struct Tenure {
    pub established_ns: u64,
    pub pauses: Vec<Range<u64>>,
}

impl Tenure {
    /// For how long the leader has noticed being paused since `start_ns`.
    pub fn paused_ns(&self, start_ns: u64) -> u64 {
        let overlap = |pause: &Range<u64>| pause.end.saturating_sub(pause.start.max(start_ns));
        self.pauses.iter().map(overlap).sum()
    }
}

#[derive(Default)]
pub struct Sessions {
    pub open: BTreeMap<SessionId, Session>,
    /// When the end of each former session was committed.
    pub ended_ns: BTreeMap<SessionId, u64>,
    /// Sessions that a leader has begun to expire, each with that leader's epoch. A deposed leader
    /// may begin to expire a session that its client then closes in a later epoch.
    pub expiring: BTreeSet<(Epoch, SessionId)>,
    /// Sessions whose expiry is committed, in that order, each with the time of the commit.
    pub expired: Vec<(SessionId, u64)>,
    pub tenures: BTreeMap<Epoch, Tenure>,
    /// The connection and the xid of the request that the current step handles.
    request: Option<(ConnId, i32)>,
}

impl Sessions {
    /// When the expiry of a session was committed, if it has expired.
    pub fn expired_ns(&self, session: SessionId) -> Option<u64> {
        self.expired
            .iter()
            .find(|(id, _)| *id == session)
            .map(|(_, at_ns)| *at_ns)
    }

    /// The last time at which any leader can have restarted the timeout of a learner's session.
    /// `None` if the session has ended, or its client has asked to close it.
    pub fn reported_ns(&self, id: SessionId) -> Option<u64> {
        let session = self.open.get(&id).filter(|session| !session.is_closing)?;
        let (_, tenure) = self.tenures.last_key_value()?;
        Some(session.reported_ns.max(tenure.established_ns))
    }

    /// Applies a fact about one process. Returns the exemption with which it postpones an expiry.
    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        seen: &Observation<'_>,
        server: &ServerModel,
        availability: &Availability,
        is_in_other_ensemble: bool,
    ) -> Option<Exemption> {
        let now_ns = seen.at_ns;
        let process = &server.process;
        let grant = |conn| process.connections.grant(conn);
        match seen.fact {
            Fact::Request { conn, frame, .. } => match &frame.connect {
                Some(connect) => self.connect(now_ns, connect, process),
                None => self.receive(now_ns, conn, grant(conn)?.session, frame),
            },
            Fact::Input(Input::ClientReads { conn } | Input::ClientScheduled { conn, .. }) => {
                self.touch(now_ns, grant(*conn)?.session)
            }
            // A full socket accepts output again only after its client has read.
            Fact::Input(&Input::ClientSocketFull { conn, is_full }) if !is_full => {
                self.touch(now_ns, grant(conn)?.session)
            }
            // Only the socket is believed, so a session that waiting data renews becomes overdue.
            Fact::Input(&Input::ClientActive { conn })
                if process.client_sockets.of(conn)?.input.confirms_activity =>
            {
                self.touch(now_ns, grant(conn)?.session)
            }
            Fact::Response { conn, frame, .. } => {
                // A client cannot ping before the end of its handshake, which restarts the timeout.
                if let Some(connect) = &frame.connect
                    && connect.read_only != Some(true)
                {
                    self.touch(now_ns, connect.session);
                }
                let header = frame
                    .header
                    .filter(|header| header.xid != xid::NOTIFICATION)?;
                // The server also completes the requests of a client that has disconnected.
                let grant = process.connections.get(conn)?.grant;
                let grant = grant.filter(|grant| !grant.is_read_only)?;
                let session = self.open.get_mut(&grant.session)?;
                // A request that was queued may restart the timeout until it is complete.
                session.active_ns = now_ns;
                if header.err == 0
                    && self.request == Some((conn, header.xid))
                    && availability.is_prompt(server.id)
                {
                    session
                        .heartbeats
                        .push_back((server.id, now_ns..now_ns + availability.report_ns()));
                }
            }
            Fact::StepEnded(_) => self.request = None,
            Fact::Received {
                step,
                link,
                message,
            } if matches!(step.before.role, Role::Leading { .. }) => {
                let request = message.forwarded()?;
                return self.forward(
                    now_ns,
                    availability.is_prompt(process.links.peer(link)?),
                    request,
                );
            }
            _ if is_in_other_ensemble => {}
            Fact::StepBegan(step) => return self.detect_pause(now_ns, step, process),
            Fact::Committed(commit) => self.commit(now_ns, commit),
            Fact::Event(Event::Established { epoch, .. }) => {
                self.tenures.entry(*epoch).or_default().established_ns = now_ns
            }
            Fact::Event(Event::SessionExpiring(id)) => {
                self.expiring.insert((server.led_epoch()?, *id));
                self.open.get_mut(id)?.confirm_heartbeats(now_ns);
            }
            _ => {}
        }
        None
    }

    /// Drops the heartbeats that their servers may no longer report in time.
    pub(super) fn tick(&mut self, now_ns: u64, availability: &Availability) {
        for session in self.open.values_mut() {
            session.confirm_heartbeats(now_ns);
            session
                .heartbeats
                .retain(|(at, _)| availability.is_prompt(*at));
        }
    }

    /// Records a connect request. A leader honours its timeout before that is committed.
    fn connect(&mut self, now_ns: u64, request: &ConnectRequest, process: &Process) {
        if let Some(session) = self.open.get_mut(&request.session) {
            let limits = &process.config().service.timeouts;
            let timeout_ms =
                i64::from(request.timeout_ms).clamp(limits.min_ms.into(), limits.max_ms.into());
            session.timeout_ns_max = session.timeout_ns_max.max(timeout_ms as u64 * NS_PER_MS);
            session.active_ns = now_ns;
        }
    }

    fn receive(&mut self, now_ns: u64, conn: ConnId, id: SessionId, frame: &ClientFrame<'_>) {
        self.request = frame.header.map(|header| (conn, header.xid));
        if let Some(session) = self.open.get_mut(&id) {
            session.active_ns = now_ns;
            session.is_closing |= frame.op() == Some(OpCode::CloseSession);
        }
    }

    /// A running leader takes a step at least once per tick.
    fn detect_pause(
        &mut self,
        now_ns: u64,
        step: &Step<'_>,
        process: &Process,
    ) -> Option<Exemption> {
        let last = &process.last_step;
        if let Role::Leading { epoch } = step.before.role
            && step.now.mono > last.at.plus_ms(process.config().zab.tick_ms)
        {
            self.tenures
                .entry(epoch)
                .or_default()
                .pauses
                .push(last.at_ns..now_ns);
            return Some(Exemption::LeaderPaused);
        }
        None
    }

    fn commit(&mut self, now_ns: u64, commit: &Commit) {
        let header = &commit.header;
        let id = header.session;
        if commit.ends_session() {
            let was_expiring = self.expiring.remove(&(header.zxid.epoch(), id)) && header.cxid == 0;
            if self.open.remove(&id).is_some() && was_expiring {
                self.expired.push((id, now_ns));
            }
            self.ended_ns.insert(id, now_ns);
        } else if let Txn::CreateSession {
            timeout_ms,
            password,
            ..
        } = commit.txn
        {
            let session = self.open.entry(id).or_default();
            // An attachment logs the password that its client gave, so only the first one is believed.
            let password = password.unwrap_or(Password::computed(id));
            session.password.get_or_insert(password);
            session.timeout_ns = timeout_ms as u64 * NS_PER_MS;
            self.attach(now_ns, id, timeout_ms as u64);
        } else {
            self.touch(now_ns, id);
        }
    }

    fn attach(&mut self, now_ns: u64, id: SessionId, timeout_ms: u64) {
        if let Some(session) = self.open.get_mut(&id) {
            session.timeout_ns_max = session.timeout_ns_max.max(timeout_ms * NS_PER_MS);
            session.active_ns = now_ns;
            session.reported_ns = now_ns;
        }
    }

    /// Records an event that may restart the timeout.
    fn touch(&mut self, now_ns: u64, id: SessionId) {
        if let Some(session) = self.open.get_mut(&id) {
            session.active_ns = now_ns;
        }
    }

    /// Records a request that a leader has received from a learner.
    fn forward(
        &mut self,
        now_ns: u64,
        is_prompt: bool,
        request: &ForwardedRequest,
    ) -> Option<Exemption> {
        let reported = match request {
            ForwardedRequest::Write(write) => std::slice::from_ref(&write.session),
            ForwardedRequest::Sync { session, .. } => std::slice::from_ref(session),
            ForwardedRequest::Touch { sessions, .. } => sessions.as_slice(),
            _ => &[],
        };
        for id in reported {
            self.open
                .entry(*id)
                .and_modify(|session| session.reported_ns = now_ns);
        }
        match request {
            ForwardedRequest::Write(write) => self.touch(now_ns, write.session),
            ForwardedRequest::Sync { session, .. } => self.touch(now_ns, *session),
            ForwardedRequest::AttachSession {
                session,
                timeout_ms,
                ..
            } => {
                self.attach(now_ns, *session, (*timeout_ms).into());
            }
            // The report of a prompt server is not believed: the activity itself has been recorded.
            ForwardedRequest::Touch { sessions, .. } if !is_prompt => {
                sessions.iter().for_each(|id| self.touch(now_ns, *id));
                return sessions.first().map(|_| Exemption::LateActivityReport);
            }
            _ => {}
        }
        None
    }
}
