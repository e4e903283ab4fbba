//! Describes the messages between servers, for timelines and for liveness reports.

use super::configuration::PublishedConfiguration;
use super::messages::{LinkMessage, ServiceMessage};
use bytes::Bytes;
use gamekeeper_core::base::Zxid;
use gamekeeper_core::proto::ErrorCode;
use gamekeeper_core::replication::zab::message::Message;
use gamekeeper_core::replication::zab::status::PeerState;
use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply};
use gamekeeper_core::txn::{self, Txn};

/// Describes a message as one line that begins with its type. Returns `None` for heartbeats and
/// snapshot chunks.
pub fn describe_message(message: &LinkMessage) -> Option<String> {
    let history = |zxids: &[Zxid]| zxids.last().copied().unwrap_or_default();
    Some(match message.decoded()? {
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
            PeerState::Suspecting { leader } => format!("Status: Suspecting server {leader}"),
            PeerState::LostQuorum { .. } => "Status: LostQuorum".into(),
            // Omit these statuses, because they are resent every tick.
            PeerState::Following { .. } | PeerState::Leading { .. } => return None,
        },
        Message::Duplicate => {
            "Duplicate: rejects the receiver because another process has its server id".into()
        }
        Message::DiskLow(true) => "DiskLow: the free space is below the reserve".into(),
        Message::DiskLow(false) => "DiskLow: the free space has recovered".into(),
        Message::Successor(replica) => format!("Successor: elect server {} next", replica.server),
        Message::LearnerInfo(info) => format!("LearnerInfo: accepted epoch {}", info.accepted),
        Message::LeaderInfo(info) => format!("LeaderInfo: new epoch {}", info.epoch),
        Message::AckEpoch {
            promised,
            current,
            history: zxids,
        } => {
            let promised = if *promised { "" } else { " again" };
            let last = history(zxids);
            format!(
                "AckEpoch: accepts the epoch{promised}, current epoch {current}, history up to \
                 {last}"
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
        Message::App(_) => match message.service()? {
            ServiceMessage::Request(request) => describe_request(request)?,
            ServiceMessage::Reply(reply) => describe_reply(reply)?,
            ServiceMessage::Digest(_) => return None,
        },
        Message::SnapChunk(_)
        | Message::SnapAck { .. }
        | Message::Ping { .. }
        | Message::Pong { .. } => return None,
    })
}

fn describe_request(request: &ForwardedRequest) -> Option<String> {
    Some(match request {
        ForwardedRequest::Begin { .. } => "Begin: starts forwarding requests; the leader drops \
                                           any earlier ones from this server"
            .into(),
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
            let published = PublishedConfiguration::of(configuration);
            format!("{kind} configuration with {published}")
        }
        Txn::Check { path, .. } => format!("check {path}"),
        Txn::Multi(parts) => {
            let parts: Vec<String> = parts.iter().map(describe_txn).collect();
            format!("multi [{}]", parts.join(", "))
        }
    }
}
