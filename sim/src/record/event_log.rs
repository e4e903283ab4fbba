//! Writes `events.jsonl`: the servers' events, their messages, their deletions and renames, and
//! their failed disk operations.
//!
//! A message is one line, with its send and arrival times. Heartbeats and snapshot chunks are
//! omitted.

use super::event::{self as stored, MessageClass, PeerMessage};
use crate::model::cluster::ClusterModel;
use crate::model::configuration::PublishedConfiguration;
use crate::model::links::Links;
use crate::model::message_text::describe_message;
use crate::model::messages::LinkMessage;
use crate::model::observation::{Fact, Observation};
use crate::model::source::EventSource;
use bytes::Bytes;
use gamekeeper_core::base::event::{DiskCondition, Notice, Role};
use gamekeeper_core::base::{
    ConnId, DiskError, DiskOp, DiskToken, Event, Incarnation, ServerId, SessionId, Zxid,
};
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::server::{Input, Output};
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply};
use gamekeeper_reports::rundir;
use std::collections::BTreeMap;
use std::mem::take;

#[derive(Default)]
pub struct EventLog {
    lines: Vec<u8>,
    /// Messages in flight between servers with their send times, by sender and receiver.
    in_flight: BTreeMap<(ServerId, ServerId), Vec<(u64, Bytes)>>,
    /// The disk operations in flight.
    disk: BTreeMap<(ServerId, DiskToken), Submitted>,
    /// The session for which each connection has forwarded a request. A leader's reply names only the
    /// connection, but a timeline finds it by the session, even if that is never granted.
    sessions: BTreeMap<(ServerId, ConnId), SessionId>,
    /// A message shows its sender's incarnation only if that differs from this one.
    first_incarnations: BTreeMap<ServerId, Incarnation>,
}

struct Submitted {
    by: EventSource,
    operation: String,
    /// True for a deletion or a rename.
    is_file_change: bool,
}

impl EventLog {
    pub fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel) {
        if let Some(by) = seen.source()
            && let Some(event) = self.track(seen, &model.process(seen).links)
        {
            self.write(by, event);
        }
    }

    /// Returns the content of the file, with the messages that never arrived at the end.
    pub fn finish(mut self, model: &ClusterModel) -> Vec<u8> {
        self.end_disk_operations(|_| true);
        for ((from, to), messages) in take(&mut self.in_flight) {
            for (sent_ns, bytes) in messages {
                let message = recorded_message(&LinkMessage::new(&bytes)).unwrap_or_default();
                self.write(
                    model.source(from, sent_ns),
                    stored::Event::Lost { to: to.0, message },
                );
            }
        }
        self.lines
    }

    /// Records the deletions and renames whose completion some servers will never see. One that a
    /// crash has interrupted is a likely cause of a missing file.
    fn end_disk_operations(&mut self, has_ended: impl Fn(ServerId) -> bool) {
        let ended = self
            .disk
            .extract_if(.., |(server, _), _| has_ended(*server));
        for (_, submitted) in Vec::from_iter(ended) {
            if submitted.is_file_change {
                let event = stored::Event::FileChanged {
                    operation: submitted.operation,
                    has_completed: false,
                };
                self.write(submitted.by, event);
            }
        }
    }

    /// Returns the line that a fact about one process completes, if any.
    fn track(&mut self, seen: &Observation<'_>, links: &Links) -> Option<stored::Event> {
        let server = seen.server();
        match seen.fact {
            Fact::Event(event) => {
                if let Event::Recovered { incarnation, .. } = event {
                    self.first_incarnations
                        .entry(server)
                        .or_insert(*incarnation);
                }
                return recorded(event);
            }
            Fact::LogWritten(write) => {
                let (_, last) = write.records.zxids()?;
                return Some(stored::Event::Logged {
                    zxid: stored::Zxid(last.0),
                });
            }
            Fact::Sent { link, message, .. } if describe_message(message).is_some() => {
                if let Some((conn, session)) = forwarded_for(message) {
                    self.sessions.insert((server, conn), session);
                }
                let messages = self
                    .in_flight
                    .entry((server, links.get(link)?.peer))
                    .or_default();
                messages.push((seen.at_ns, message.bytes().clone()));
            }
            Fact::Received { link, message, .. } => {
                return self.receive(seen.by(), links.get(link)?.peer, message);
            }
            Fact::Output(_, Output::Disk(request)) => {
                let submitted = Submitted {
                    by: seen.by(),
                    operation: operation(&request.op),
                    is_file_change: matches!(
                        request.op,
                        DiskOp::Delete { .. } | DiskOp::Rename { .. }
                    ),
                };
                self.disk.insert((server, request.token), submitted);
            }
            Fact::Input(Input::Disk(done)) => {
                let submitted = self.disk.remove(&(server, done.token))?;
                let operation = submitted.operation;
                return match &done.result {
                    Ok(_) if submitted.is_file_change => Some(stored::Event::FileChanged {
                        operation,
                        has_completed: true,
                    }),
                    // Ignore `NotFound`, because servers also look for optional files.
                    Ok(_) | Err(DiskError::NotFound) => None,
                    Err(error) => Some(stored::Event::DiskFailed {
                        operation,
                        error: error.to_string(),
                    }),
                };
            }
            Fact::Started(_) => {
                self.end_disk_operations(|owner| owner == server);
                self.sessions.retain(|(owner, _), _| *owner != server);
            }
            _ => {}
        }
        None
    }

    fn receive(
        &mut self,
        by: EventSource,
        from: ServerId,
        message: &LinkMessage,
    ) -> Option<stored::Event> {
        let mut described = recorded_message(message)?;
        if let Some(conn) = replied_to(message)
            && let Some(session) = self.sessions.get(&(by.server, conn))
        {
            described.text += &format!(" (session {session})");
        }
        if let Some(Message::LearnerInfo(info)) = message.decoded()
            && self.first_incarnations.get(&from) != Some(&info.incarnation)
        {
            described.text += &format!(", later incarnation {}", info.incarnation);
        }
        let sent_ns = self.arrived(from, by.server, message.bytes());
        Some(stored::Event::Received {
            from: from.0,
            sent: sent_ns.unwrap_or(by.at_ns),
            message: described,
        })
    }

    /// Returns the send time of a message that has just arrived.
    fn arrived(&mut self, from: ServerId, to: ServerId, message: &Bytes) -> Option<u64> {
        let messages = self.in_flight.get_mut(&(from, to))?;
        let at = messages.iter().rposition(|(_, sent)| sent == message)?;
        Some(messages.remove(at).0)
    }

    fn write(&mut self, by: EventSource, event: stored::Event) {
        let line = rundir::ServerEvent {
            time: by.at_ns,
            server: by.server.0,
            process: by.process,
            event,
        };
        serde_json::to_writer(&mut self.lines, &line).expect("writing to a vector cannot fail");
        self.lines.push(b'\n');
    }
}

/// The client whose request a message forwards to the leader.
fn forwarded_for(message: &LinkMessage) -> Option<(ConnId, SessionId)> {
    match message.forwarded()? {
        ForwardedRequest::Write(write) => Some((write.id.conn, write.session)),
        ForwardedRequest::OpenSession { id, session, .. }
        | ForwardedRequest::AttachSession { id, session, .. }
        | ForwardedRequest::Sync { id, session } => Some((id.conn, *session)),
        _ => None,
    }
}

/// The connection to whose request a message of the leader replies.
fn replied_to(message: &LinkMessage) -> Option<ConnId> {
    match message.reply()? {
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
fn recorded_message(message: &LinkMessage) -> Option<PeerMessage> {
    let class = match message.decoded()? {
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
        Message::App(_) => match (message.reply(), message.forwarded()) {
            (Some(LeaderReply::Begun { .. }), _) | (_, Some(ForwardedRequest::Begin { .. })) => {
                MessageClass::Begin
            }
            _ => MessageClass::Routine,
        },
        Message::Status(_) | Message::Commit { .. } => MessageClass::Routine,
        _ => MessageClass::Other,
    };
    let text = describe_message(message)?;
    Some(PeerMessage { text, class })
}

/// Converts an event to its run directory form. Returns `None` for most notices, which are
/// redundant.
fn recorded(event: &Event) -> Option<stored::Event> {
    let id = |zxid: &Zxid| stored::Zxid(zxid.0);
    Some(match event {
        Event::Notice(Notice::Problem(problem)) => stored::Event::Problem {
            problem: problem.to_string(),
        },
        Event::Notice(Notice::DigestMismatch(mismatch)) => stored::Event::Problem {
            problem: mismatch.to_string(),
        },
        Event::Notice(Notice::RoleEnded(reason)) => stored::Event::RoleEnded {
            reason: reason.to_string(),
        },
        Event::Notice(_) | Event::RewriteFile { .. } => return None,
        Event::Recovered {
            snapshot,
            last,
            accepted,
            current,
            incarnation: _,
            ensemble: _,
            condition,
        } => stored::Event::Recovered {
            snapshot: id(snapshot),
            last: id(last),
            accepted: accepted.0,
            current: current.0,
            condition: match condition {
                DiskCondition::Intact => stored::DiskCondition::Intact,
                DiskCondition::Empty => stored::DiskCondition::Empty,
                DiskCondition::Corrupt { .. } => stored::DiskCondition::Corrupt,
                DiskCondition::EpochsLost => stored::DiskCondition::EpochsLost,
            },
        },
        Event::Role(role) => stored::Event::Role(match *role {
            Role::Recovering => rundir::Role::Recovering,
            Role::Looking => rundir::Role::Looking,
            Role::Electing { leader } => rundir::Role::Electing { leader: leader.0 },
            Role::Leading { epoch } => rundir::Role::Leading { epoch: epoch.0 },
            Role::Following { leader, epoch } => rundir::Role::Following {
                leader: leader.0,
                epoch: epoch.0,
            },
            Role::Observing { leader, epoch } => rundir::Role::Observing {
                leader: leader.0,
                epoch: epoch.0,
            },
            Role::Halted => rundir::Role::Halted,
        }),
        Event::EpochAccepted(epoch) => stored::Event::EpochAccepted { epoch: epoch.0 },
        Event::EpochCurrent(epoch) => stored::Event::EpochCurrent { epoch: epoch.0 },
        Event::Configuration(last) => stored::Event::Members {
            since: id(&last.zxid),
            members: PublishedConfiguration::of(last).to_string(),
        },
        Event::Established {
            epoch,
            history_last,
        } => stored::Event::Established {
            epoch: epoch.0,
            last: id(history_last),
        },
        Event::Proposed { zxid, payload } => stored::Event::Proposed {
            zxid: id(zxid),
            hash: payload.hash(),
        },
        Event::Acked { zxid } => stored::Event::Acked { zxid: id(zxid) },
        Event::Delivered { zxid, payload } => stored::Event::Delivered {
            zxid: id(zxid),
            hash: payload.hash(),
        },
        Event::Applied { zxid, digest } => stored::Event::Applied {
            zxid: id(zxid),
            digest: *digest,
        },
        Event::Truncated { zxid } => stored::Event::Truncated { zxid: id(zxid) },
        Event::SnapshotInstalled { zxid, digest } => stored::Event::SnapshotInstalled {
            zxid: id(zxid),
            digest: *digest,
        },
        Event::SnapshotTaken { zxid } => stored::Event::SnapshotTaken { zxid: id(zxid) },
        Event::SessionExpiring(session) => stored::Event::SessionExpiring {
            session: session.0 as u64,
        },
        Event::Probe(probe) => stored::Event::Probe {
            name: probe.to_string(),
        },
        Event::Halted { reason, .. } => stored::Event::Halted {
            reason: reason.clone(),
        },
    })
}
