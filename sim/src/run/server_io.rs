//! Describes a server's peer messages and failed disk operations for `events.jsonl`.
//!
//! A message is one event, with its send and arrival times. Heartbeats, snapshot chunks and
//! successful disk operations are omitted. Nothing here affects the server or the fingerprint.

use super::run_state::RunStateHandle;
use crate::interpreter::event::{self as stored, Event, MessageClass, PeerMessage};
use bytes::Bytes;
use gamekeeper_core::base::{
    ConnId, DiskDone, DiskError, DiskOp, DiskRequest, DiskToken, LinkId, ServerId, SessionId, Zxid,
};
use gamekeeper_core::proto::ErrorCode;
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::replication::zab::status::PeerState;
use gamekeeper_core::replication::zab::wire;
use gamekeeper_core::server::{Input, Output};
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply};
use gamekeeper_core::txn::{self, Txn};
use gamekeeper_world::World;
use std::collections::BTreeMap;

pub struct ServerIo {
    server: ServerId,
    process: u32,
    state: RunStateHandle,
    world: World,
    links: BTreeMap<LinkId, ServerId>,
    /// Descriptions of the disk operations in flight.
    disk: BTreeMap<DiskToken, String>,
    /// The session of each connection that has forwarded a request. A leader's reply names only the
    /// connection, but a timeline finds it by the session.
    sessions: BTreeMap<ConnId, SessionId>,
}

impl ServerIo {
    pub fn new(server: ServerId, process: u32, state: RunStateHandle, world: World) -> ServerIo {
        ServerIo {
            server,
            process,
            state,
            world,
            links: BTreeMap::new(),
            disk: BTreeMap::new(),
            sessions: BTreeMap::new(),
        }
    }

    /// Call this with each input before the state machine receives it.
    pub fn input(&mut self, input: &Input) {
        let event = match input {
            Input::LinkUp { link, peer, .. } => {
                self.links.insert(*link, *peer);
                return;
            }
            Input::LinkMessage { link, message } => {
                let (Some(from), Some(mut text)) =
                    (self.links.get(link), describe_message(message))
                else {
                    return;
                };
                if let Some(session) = replied_to(message).and_then(|it| self.sessions.get(&it)) {
                    text.text += &format!(" (session {session})");
                }
                let sent = self.state.lock().arrived(*from, self.server, message);
                Event::Received {
                    from: from.0,
                    sent: sent.unwrap_or_else(|| self.world.now_ns()),
                    message: text,
                }
            }
            Input::Disk(DiskDone { token, result }) => match (self.disk.remove(token), result) {
                // Ignore `NotFound`, because servers also look for optional files.
                (Some(operation), Err(error)) if *error != DiskError::NotFound => {
                    let error = error.to_string();
                    Event::DiskFailed { operation, error }
                }
                (_, Ok(_) | Err(_)) => return,
            },
            _ => return,
        };
        let now_ns = self.world.now_ns();
        (self.state.lock()).record(now_ns, self.server, self.process, event);
    }

    /// Call this with the outputs of each step.
    pub fn outputs(&mut self, outputs: &[Output]) {
        for output in outputs {
            match output {
                Output::Dial { link, to, .. } => {
                    self.links.insert(*link, *to);
                }
                Output::LinkSend { link, message } if describe_message(message).is_some() => {
                    self.sessions.extend(forwarded_for(message));
                    if let Some(to) = self.links.get(link) {
                        let now_ns = self.world.now_ns();
                        (self.state.lock()).sent(now_ns, self.server, *to, message);
                    }
                }
                Output::Disk(DiskRequest { token, op, .. }) => {
                    self.disk.insert(*token, operation(op));
                }
                _ => {}
            }
        }
    }
}

/// The client whose request a message forwards to the leader.
fn forwarded_for(message: &Bytes) -> Option<(ConnId, SessionId)> {
    let Message::App(bytes) = wire::decode(message).ok()? else {
        return None;
    };
    match ForwardedRequest::decode(&bytes).ok()? {
        ForwardedRequest::Write(write) => Some((write.id.conn, write.session)),
        ForwardedRequest::OpenSession { id, session, .. }
        | ForwardedRequest::AttachSession { id, session, .. }
        | ForwardedRequest::Sync { id, session } => Some((id.conn, session)),
        _ => None,
    }
}

/// The connection to whose request a message of the leader replies.
fn replied_to(message: &Bytes) -> Option<ConnId> {
    let Message::App(bytes) = wire::decode(message).ok()? else {
        return None;
    };
    match LeaderReply::decode(&bytes).ok()? {
        LeaderReply::Rejected { id }
        | LeaderReply::SessionUnknown { id }
        | LeaderReply::Synced { id, .. } => Some(id.conn),
        _ => None,
    }
}

fn operation(op: &DiskOp) -> String {
    match op {
        DiskOp::Create { file } => format!("create {file}"),
        DiskOp::Write { file, data, .. } => format!("write {} bytes of {file}", data.len()),
        DiskOp::Sync { file } => format!("fsync {file}"),
        DiskOp::Truncate { file, len } => format!("truncate {file} to {len} bytes"),
        DiskOp::Rename { from, to } => format!("rename {from} to {to}"),
        DiskOp::Delete { file } => format!("delete {file}"),
        DiskOp::Read { file, .. } => format!("read {file}"),
        DiskOp::SyncDir => "fsync the directory".into(),
        DiskOp::List => "list the directory".into(),
        DiskOp::Space => "measure the free space".into(),
    }
}

/// Converts a message to its run directory form. Returns `None` if it is not recorded.
pub fn describe_message(message: &Bytes) -> Option<PeerMessage> {
    let message = wire::decode(message).ok()?;
    let class = match &message {
        Message::AckEpoch { history, .. } => {
            MessageClass::AckEpoch(stored::Zxid(history.last().map_or(0, |last| last.0)))
        }
        Message::LearnerInfo(_)
        | Message::LeaderInfo(_)
        | Message::Diff { .. }
        | Message::Trunc { .. }
        | Message::SnapBegin { .. }
        | Message::SnapEnd { .. }
        | Message::NewLeader { .. }
        | Message::AckNewLeader { .. } => MessageClass::Handshake,
        Message::UpToDate { .. } => MessageClass::UpToDate,
        Message::Propose(entries) => MessageClass::Propose(stored::Zxid(entries.last()?.zxid.0)),
        Message::Ack { .. } => MessageClass::Ack,
        Message::App(bytes) => {
            match (LeaderReply::decode(bytes), ForwardedRequest::decode(bytes)) {
                (Ok(LeaderReply::Begun { .. }), _) | (_, Ok(ForwardedRequest::Begin { .. })) => {
                    MessageClass::Begin
                }
                _ => MessageClass::Routine,
            }
        }
        Message::Status(_) | Message::Commit { .. } => MessageClass::Routine,
        _ => MessageClass::Other,
    };
    let text = text_of(message)?;
    Some(PeerMessage { text, class })
}

/// Describes a message as one line that begins with its type.
fn text_of(message: Message) -> Option<String> {
    let history = |zxids: &[Zxid]| zxids.last().copied().unwrap_or_default();
    Some(match message {
        Message::Status(status) => match status.state {
            PeerState::Looking { position, vote } => {
                let vote = vote.map_or("no vote".into(), |vote| {
                    format!("votes for server {}", vote.server)
                });
                format!(
                    "Status: Looking, {vote}, history up to {}, current epoch {}",
                    position.last, position.current
                )
            }
            PeerState::Elected { .. } => "Status: Elected".into(),
            PeerState::Unavailable => "Status: Unavailable".into(),
            // Omit these statuses, because they are resent every tick.
            PeerState::Following { .. } | PeerState::Leading { .. } => return None,
        },
        Message::Duplicate => {
            "Duplicate: rejects the receiver because another process has its server id".into()
        }
        Message::DiskLow(true) => "DiskLow: the free space is below the reserve".into(),
        Message::DiskLow(false) => "DiskLow: the free space has recovered".into(),
        Message::Successor(replica) => format!("Successor: elect server {} next", replica.server),
        Message::LearnerInfo(info) => format!(
            "LearnerInfo: accepted epoch {}, incarnation {}",
            info.accepted, info.incarnation
        ),
        Message::LeaderInfo(info) => format!("LeaderInfo: new epoch {}", info.epoch),
        Message::AckEpoch {
            promised,
            current,
            history: zxids,
        } => {
            let promised = if promised { "" } else { " again" };
            let last = history(&zxids);
            format!(
                "AckEpoch: accepts the epoch{promised}, current epoch {current}, history up to {last}"
            )
        }
        Message::Diff { from } => {
            format!("Diff: the learner's log is a prefix of the leader's, continue after {from}")
        }
        Message::Trunc { after } => format!("Trunc: truncate the log after {after}"),
        Message::SnapBegin { zxid } => format!("SnapBegin: a snapshot at {zxid} follows"),
        Message::SnapEnd { .. } => "SnapEnd".into(),
        Message::Propose(entries) => {
            let changes: Vec<String> = entries.iter().map(|entry| change(&entry.payload)).collect();
            let before = match entries.len() {
                0 | 1 => String::new(),
                count => format!("(last in a batch of {count}): "),
            };
            format!(
                "Propose {} {before}{}",
                entries.last()?.zxid,
                changes.join("; ")
            )
        }
        Message::NewLeader { epoch, last } => {
            format!("NewLeader: epoch {epoch}, its history ends at {last}")
        }
        Message::AckNewLeader { epoch } => {
            format!("AckNewLeader: has the history of epoch {epoch} on disk")
        }
        Message::UpToDate { committed } => format!("UpToDate: committed up to {committed}"),
        Message::Ack { zxid } => format!("Ack {zxid}"),
        Message::Commit { zxid } => format!("Commit {zxid}"),
        Message::App(bytes) => match LeaderReply::decode(&bytes) {
            Ok(reply) => describe_reply(&reply)?,
            Err(_) => describe_request(&ForwardedRequest::decode(&bytes).ok()?)?,
        },
        Message::SnapChunk(_)
        | Message::SnapAck { .. }
        | Message::Ping { .. }
        | Message::Pong { .. } => return None,
    })
}

fn describe_request(request: &ForwardedRequest) -> Option<String> {
    Some(match request {
        ForwardedRequest::Begin { .. } => {
            "Begin: starts forwarding requests; the leader drops any earlier ones from this server"
                .into()
        }
        ForwardedRequest::Write(write) => {
            let session = write.session;
            let xid = write.cxid;
            format!("Request: write of session {session} (xid {xid})")
        }
        ForwardedRequest::OpenSession {
            session,
            timeout_ms,
            ..
        } => format!("Request: open session {session}, timeout {timeout_ms} ms"),
        ForwardedRequest::AttachSession { session, .. } => {
            format!("Request: session {session} reattaches to the sender")
        }
        ForwardedRequest::Sync { session, .. } => format!("Request: sync of session {session}"),
        ForwardedRequest::Pace { session } => {
            format!("Request: pace (throttle) the writes of session {session}")
        }
        ForwardedRequest::Mark | ForwardedRequest::Touch { .. } => return None,
    })
}

fn describe_reply(reply: &LeaderReply) -> Option<String> {
    Some(match reply {
        LeaderReply::Begun { last_proposed, .. } => {
            format!("Begun: the leader's last proposal is {last_proposed}")
        }
        LeaderReply::Marked | LeaderReply::Touched { .. } => return None,
        LeaderReply::Pace { session } => {
            format!("Reply: pace (throttle) the writes of session {session}")
        }
        LeaderReply::Rejected { .. } => "Reply: rejected".into(),
        LeaderReply::SessionUnknown { .. } => "Reply: unknown session".into(),
        LeaderReply::Synced { upto, .. } => format!("Reply: synced up to {upto}"),
    })
}

/// Describes a transaction.
fn change(payload: &Bytes) -> String {
    let Ok((header, txn)) = txn::decode(payload) else {
        return "(cannot be decoded)".into();
    };
    let session = header.session;
    let xid = header.cxid;
    format!("{} (session {session}, xid {xid})", describe_txn(&txn))
}

fn describe_txn(txn: &Txn) -> String {
    match txn {
        Txn::CreateSession { timeout_ms, .. } => {
            format!("open or reattach session, timeout {timeout_ms} ms")
        }
        Txn::CloseSession { paths } => {
            let deletes = paths
                .iter()
                .flatten()
                .map(|path| format!(", delete {path}"));
            format!("close session{}", deletes.collect::<String>())
        }
        Txn::Error { code } => match ErrorCode::from_wire(*code) {
            Some(known) => format!("error {known:?}"),
            None => format!("error {code}"),
        },
        Txn::Create(create) => format!("create {}", create.path),
        Txn::Delete { path } | Txn::DeleteContainer { path } => format!("delete {path}"),
        Txn::SetData { path, version, .. } => format!("set {path} (new version {version})"),
        Txn::SetAcl { path, .. } => format!("set the ACL of {path}"),
        Txn::Configuration(configuration) => {
            let kind = if configuration.is_joint() {
                "joint"
            } else {
                "final"
            };
            format!("{kind} configuration with {}", configuration.roles())
        }
        Txn::Check { path, .. } => format!("check {path}"),
        Txn::Multi(parts) => {
            let parts: Vec<String> = parts.iter().map(describe_txn).collect();
            format!("multi [{}]", parts.join(", "))
        }
    }
}
