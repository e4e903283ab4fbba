//! Human-readable descriptions of requests with their responses, notifications and session events.

use super::describe;
use crate::history::{Body, History, SessionEvent};
use rustc_hash::FxHashMap;
use serde::{Serialize, Serializer};

/// The kind of an effect, which determines how it is rendered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A request that succeeded.
    Ok,
    /// A request that failed with an error.
    Failed,
    /// A request without a reply.
    Indeterminate,
    /// A notification.
    Notified,
    /// A session or connection event, or a completed ping.
    Session,
}

/// A request with its response, a notification, or a session event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Effect {
    pub kind: Kind,
    pub process: u32,
    /// The session id, or 0 if it is unknown.
    #[serde(serialize_with = "session_text")]
    pub session: i64,
    /// The server of the connection, if known.
    pub server: Option<u32>,
    /// When the request was sent or the event occurred, in nanoseconds.
    pub from: u64,
    /// When the request completed or was abandoned.
    pub until: Option<u64>,
    pub zxid: Option<i64>,
    /// The request or event, such as `set /a to "x", expecting version 3`.
    pub what: String,
    /// The response, such as `version 4, czxid …`; empty for notifications and events.
    pub reply: String,
    /// The numbers of the effect's records in the history, counted from 1.
    pub records: Vec<usize>,
}

#[expect(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
fn session_text<S: Serializer>(session: &i64, serializer: S) -> Result<S::Ok, S::Error> {
    match session {
        0 => serializer.serialize_none(),
        session => serializer.collect_str(&format_args!("{session:#x}")),
    }
}

impl Effect {
    pub(super) fn of(history: &History, unit: &Unit) -> Effect {
        let record = &history.records[unit.first as usize];
        let reply = unit.second.map(|second| &history.records[second as usize]);
        let (kind, what, response) = match (&record.body, reply.map(|reply| &reply.body)) {
            (Body::Invoke { op, .. }, Some(Body::Return { result, .. })) => {
                let kind = result.as_ref().map_or(Kind::Failed, |_| Kind::Ok);
                (kind, describe::op(op), describe::outcome(result))
            }
            (Body::Invoke { op, .. }, reply) => {
                let response = reply.map_or("no response", |_| "abandoned, outcome unknown");
                (Kind::Indeterminate, describe::op(op), response.into())
            }
            (body @ Body::Notify { .. }, _) => {
                (Kind::Notified, describe::body(body), String::new())
            }
            (body, _) => (Kind::Session, describe::body(body), String::new()),
        };
        Effect {
            kind,
            process: record.process,
            session: unit.session,
            server: reply.and_then(|reply| reply.server).or(record.server),
            from: record.time,
            until: reply.map(|reply| reply.time),
            zxid: unit.zxid,
            what,
            reply: response,
            records: unit.records().map(|record| record as usize + 1).collect(),
        }
    }

    /// Describes the client: `process 4, session 0x11, at server 2`.
    pub fn who(&self) -> String {
        let mut who = format!("process {}", self.process);
        if self.session != 0 {
            who += &format!(", session {:#x}", self.session);
        }
        if let Some(server) = self.server {
            who += &format!(", at server {server}");
        }
        who
    }

    /// Describes the time and the zxid: `2.500000 s to 2.500812 s, zxid 0x5`.
    pub fn when(&self) -> String {
        let mut when = describe::time(self.from);
        if let Some(until) = self.until {
            when += &format!(" to {}", describe::time(until));
        }
        if let Some(zxid) = self.zxid {
            when += &format!(", zxid {zxid:#x}");
        }
        when
    }

    /// Describes the location in the file: `records 3 and 8`.
    pub fn place(&self) -> String {
        match self.records.as_slice() {
            [first, second] => format!("records {first} and {second}"),
            records => format!("record {}", records[0]),
        }
    }

    /// Formats the effect as one line, without its record numbers.
    pub fn line(&self) -> String {
        format!("{}: {}: {}", self.when(), self.who(), self.summary())
    }

    /// Describes the request and its response: `get /a → "1", version 0`.
    pub fn summary(&self) -> String {
        match self.reply.as_str() {
            "" => self.what.clone(),
            reply => format!("{} → {reply}", self.what),
        }
    }
}

/// The records of an [`Effect`]. A reduction keeps or drops them together, so that no reply loses
/// its request.
#[derive(Debug, Clone, Copy)]
pub struct Unit {
    pub first: u32,
    /// If `first` is a request, the record of its reply or abandonment.
    pub second: Option<u32>,
    /// The zxid of the reply.
    pub zxid: Option<i64>,
    /// The session id, or 0 if it is unknown.
    pub session: i64,
}

impl Unit {
    pub fn records(&self) -> impl Iterator<Item = u32> {
        std::iter::once(self.first).chain(self.second)
    }

    /// Returns a history with only these units and without the servers' log, together with the
    /// original index of each record.
    pub fn extract<'u>(
        history: &History,
        units: impl Iterator<Item = &'u Unit>,
    ) -> (History, Vec<usize>) {
        let mut origin: Vec<usize> = units
            .flat_map(Unit::records)
            .map(|record| record as usize)
            .collect();
        origin.sort_unstable();
        let mut extract = History::new(history.header.clone());
        extract.header.txns = None;
        extract.records = origin
            .iter()
            .map(|&record| &history.records[record])
            .cloned()
            .collect();
        (extract, origin)
    }

    /// All units, sorted by their first record.
    pub fn all(history: &History) -> Vec<Unit> {
        let mut units: Vec<Unit> = Vec::with_capacity(history.records.len() / 2 + 1);
        let mut open: FxHashMap<(u32, i32), usize> = FxHashMap::default();
        let mut sessions: FxHashMap<u32, i64> = FxHashMap::default();
        for (index, record) in (0..).zip(&history.records) {
            let mut zxid = None;
            match &record.body {
                Body::Invoke { session, xid, .. } => {
                    sessions.insert(record.process, *session);
                    open.insert((record.process, *xid), units.len());
                }
                Body::Return { xid, .. } | Body::Indeterminate { xid } => {
                    if let Some(unit_index) = open.remove(&(record.process, *xid)) {
                        units[unit_index].second = Some(index);
                        if let Body::Return { zxid, .. } = record.body {
                            units[unit_index].zxid = Some(zxid).filter(|&zxid| zxid > 0);
                        }
                        continue;
                    }
                }
                Body::Notify { zxid: cause, .. } => zxid = Some(*cause).filter(|&zxid| zxid > 0),
                Body::Session(
                    SessionEvent::Connecting { session, .. }
                    | SessionEvent::Connected { session, .. },
                ) if *session != 0 => drop(sessions.insert(record.process, *session)),
                Body::Session(_) | Body::Ping { .. } | Body::Final => {}
            }
            units.push(Unit {
                first: index,
                second: None,
                zxid,
                session: sessions.get(&record.process).copied().unwrap_or(0),
            });
        }
        units
    }
}
