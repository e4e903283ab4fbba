//! `LateResponse`: a learner that has lost its leader does not respond to a client of which that
//! leader has heard nothing for a third of the session timeout. The client would consider itself
//! connected for another two thirds, which is longer than its session is certain to last.
//!
//! The check lasts until the leader hears of the session again, also if the learner has rejoined
//! by then. It omits pipelines, in which a write can force a response, and learners that may be
//! taking part in an election.

use super::server_monitor::STATUS;
use super::session_timeouts::SessionTimeouts;
use gamekeeper_core::base::{ConnId, Epoch, LinkId, SessionId, event::Role};
use gamekeeper_core::jute::Record;
use gamekeeper_core::proto::{ConnectResponse, ReplyHeader, xid};
use gamekeeper_core::replication::zab::{message::Message, status::PeerState, wire};
use gamekeeper_core::server::{Input, Output};
use gamekeeper_io::time::NS_PER_MS;
use std::collections::{BTreeMap, BTreeSet};

struct Client {
    session: SessionId,
    timeout_ms: u64,
    /// The number of requests without a response.
    outstanding: u64,
    /// `None` if the client was waiting for a response at the loss, or has pipelined requests since.
    lost: Option<Loss>,
}

/// The server's last loss of a leader.
#[derive(Clone, Copy)]
struct Loss {
    epoch: Epoch,
    at_ns: u64,
}

/// The check of one process.
#[derive(Default)]
pub(super) struct LateResponse {
    /// `None` until the connect response.
    clients: BTreeMap<ConnId, Option<Client>>,
    /// The epoch in which the server was serving as a learner after its last step.
    followed: Option<Epoch>,
    /// The links whose peers last reported that they have no established leader.
    electing: BTreeSet<LinkId>,
}

impl LateResponse {
    pub fn input(&mut self, input: &Input) {
        match input {
            Input::ClientOpened { conn, .. } => drop(self.clients.insert(*conn, None)),
            Input::ClientClosed { conn } => drop(self.clients.remove(conn)),
            Input::ClientFrame { conn, .. } | Input::ClientPing { conn } => {
                if let Some(Some(client)) = self.clients.get_mut(conn) {
                    client.outstanding += 1;
                    client.lost.take_if(|_| client.outstanding > 1);
                }
            }
            Input::LinkMessage { link, message } if message.first() == Some(&STATUS) => {
                if let Ok(Message::Status(status)) = wire::decode(message)
                    && matches!(
                        status.state,
                        PeerState::Leading { .. } | PeerState::Following { .. }
                    )
                {
                    self.electing.remove(link);
                } else {
                    self.electing.insert(*link);
                }
            }
            Input::LinkDown { link } => drop(self.electing.remove(link)),
            _ => {}
        }
    }

    /// Call this with the outputs of each step. Returns the violation, if any.
    pub fn check(
        &mut self,
        now_ns: u64,
        role: Role,
        is_sole_voter: bool,
        outputs: &[Output],
        timeouts: &SessionTimeouts,
    ) -> Option<String> {
        let followed = match role {
            Role::Following { epoch, .. } | Role::Observing { epoch, .. } => Some(epoch),
            _ => None,
        };
        // A learner that has become the sole voter elects itself.
        let sees_no_election = followed.is_some()
            || role == Role::Looking && self.electing.is_empty() && !is_sole_voter;
        let mut late = BTreeMap::new();
        for output in outputs {
            match output {
                Output::ClientSend { conn, frame } => {
                    late.extend(
                        self.respond(now_ns, *conn, frame, timeouts)
                            .map(|it| (*conn, it)),
                    );
                }
                Output::ClientClose { conn } => {
                    self.clients.remove(conn);
                    late.remove(conn);
                }
                _ => {}
            }
        }
        let before = std::mem::replace(&mut self.followed, followed);
        if let Some(epoch) = before
            && followed.is_none()
        {
            let loss = Loss {
                epoch,
                at_ns: now_ns,
            };
            for client in self.clients.values_mut().flatten() {
                client.lost = (client.outstanding == 0).then_some(loss);
            }
        }
        late.into_values().next().filter(|_| sees_no_election)
    }

    /// Records a frame to a client, and describes it if it is late.
    fn respond(
        &mut self,
        now_ns: u64,
        conn: ConnId,
        frame: &[u8],
        timeouts: &SessionTimeouts,
    ) -> Option<String> {
        let slot = self.clients.get_mut(&conn)?;
        let Some(client) = slot else {
            let response = ConnectResponse::from_slice(frame).ok()?;
            *slot = Some(Client {
                session: response.session,
                timeout_ms: response.timeout_ms as u64,
                outstanding: 0,
                lost: None,
            });
            return None;
        };
        if ReplyHeader::from_slice(frame).ok()?.xid == xid::NOTIFICATION {
            return None;
        }
        client.outstanding = client.outstanding.saturating_sub(1);
        let loss = client.lost?;
        let reported_ns = timeouts.reported_ns(client.session, loss.epoch)?;
        let silent_ms = now_ns.saturating_sub(reported_ns) / NS_PER_MS;
        (reported_ns < loss.at_ns && silent_ms > client.timeout_ms / 3).then(|| {
            format!(
                "lost its leader, but responds to session {:#x}, whose timeout is {} ms, although \
                 the leader has heard nothing of it for {silent_ms} ms",
                client.session.0, client.timeout_ms
            )
        })
    }
}
