//! `PromptHeartbeat`: from the step that sends a [`Heartbeat`] until it enters its socket, that socket
//! accepts at most two quanta of data, plus as much data as it accepts of other messages.
//!
//! The check counts bytes, so it holds during faults and needs no timing condition.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, SocketId};
use crate::model::peer_sockets::{Heartbeat, Written};
use crate::setup::exemption::Exemption;
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
struct PromptHeartbeat {
    sockets: BTreeMap<SocketId, Waiting>,
}

/// The heartbeats that have not entered a socket, each with what it had accepted at their step.
type Waiting = VecDeque<(Heartbeat, Written)>;

inventory::submit!(Registration::new::<PromptHeartbeat>(
    &[Invariant::PromptHeartbeat],
    Lifetime::Process,
    &[
        FactKind::Sent,
        FactKind::SocketWritten,
        FactKind::WriterClosed
    ]
));

impl Check for PromptHeartbeat {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let process = model.process(seen);
        let quantum_bytes = process.setup().host.link_quantum_bytes;
        match seen.fact {
            Fact::Sent { link, message, .. } => {
                let Some(heartbeat) = Heartbeat::of(message.bytes()) else {
                    return;
                };
                let Some((id, socket)) =
                    process.links.peer(link).and(process.peer_sockets.of(link))
                else {
                    return findings
                        .count(Invariant::PromptHeartbeat, Exemption::UnknownSocket.into());
                };
                if socket.is_encrypted() {
                    return findings
                        .count(Invariant::PromptHeartbeat, Exemption::EncryptedLink.into());
                }
                let waiting = self.sockets.entry(*id).or_default();
                // An earlier heartbeat may never reach the socket.
                let late = find_late(waiting, socket.stream.written, quantum_bytes);
                findings.forbid(Invariant::PromptHeartbeat, late.map(|what| seen.cite(what)));
                waiting.push_back((heartbeat, socket.stream.written));
            }
            Fact::SocketWritten { socket, .. } => {
                let Some(waiting) = self.sockets.get_mut(&socket) else {
                    return;
                };
                for (heartbeat, written) in &process.peer_sockets.all[&socket].stream.heartbeats {
                    if let Some(late) = find_late(waiting, *written, quantum_bytes) {
                        findings.forbid(Invariant::PromptHeartbeat, Some(seen.cite(late)));
                    }
                    if let Some(index) = waiting.iter().position(|(queued, _)| queued == heartbeat)
                    {
                        waiting.remove(index);
                    }
                }
            }
            Fact::WriterClosed(socket) => _ = self.sockets.remove(&socket),
            _ => {}
        }
    }
}

/// Describes the oldest waiting heartbeat, if it is late.
fn find_late(waiting: &Waiting, written: Written, quantum_bytes: usize) -> Option<String> {
    let (Heartbeat { name, .. }, before) = waiting.front()?;
    let bytes = written.data - before.data;
    let bytes_max = 2 * quantum_bytes + written.other - before.other;
    (bytes > bytes_max).then(|| {
        format!("let its {name} wait behind {bytes} bytes of data; the bound is {bytes_max}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use gamekeeper_core::base::{LinkKind, Mono, ServerId, Zxid};
    use gamekeeper_core::replication::zab::message::Message;
    use gamekeeper_core::replication::zab::wire;
    use gamekeeper_core::service::forwarding::{ForwardedRequest, LeaderReply};
    use gamekeeper_server::peers::hello::{Hello, Versions};
    use gamekeeper_server::wire::{FrameKind, put_peer_frame};

    /// Sends a heartbeat behind a long message, of which `waiting_bytes` have not entered the socket.
    /// The heartbeat is then repeated.
    fn behind(heartbeat: &Message, waiting_bytes: usize, is_written: bool) -> Script {
        let mut script = Script::checking(Invariant::PromptHeartbeat);
        script.restart(1, |_, host| host.link_quantum_bytes = 100);
        let hello = Hello {
            dialled: true,
            from: ServerId(1),
            to: ServerId(2),
            kind: LinkKind::Learner,
            authenticates: false,
            versions: Versions::SUPPORTED,
            is_guess: false,
        };
        let mut bytes = hello.encode().to_vec();
        let data = wire::encode(&Message::SnapChunk(vec![0; 1_000].into()));
        put_peer_frame(&mut bytes, 0, FrameKind::Whole, &data);
        let mut waiting = bytes.split_off(bytes.len() - waiting_bytes);
        if is_written {
            put_peer_frame(&mut waiting, 1, FrameKind::Whole, &wire::encode(heartbeat));
        }
        let socket = SocketId(0);
        let write = |script: &mut Script, bytes: &[u8]| {
            for accepted in bytes.chunks(7) {
                script.report_of(1, Fact::SocketWritten { socket, accepted });
            }
        };
        script.report_of(
            1,
            Fact::SocketOpened {
                socket,
                client: None,
            },
        );
        write(&mut script, &bytes);
        script.link(1, 2);
        script.send(1, 2, heartbeat);
        write(&mut script, &waiting);
        script.send(1, 2, heartbeat);
        script
    }

    #[test]
    fn every_kind_of_heartbeat_may_wait_behind_two_quanta() {
        let zxid = Zxid::ZERO;
        let sent = Mono(1);
        let touch = ForwardedRequest::Touch {
            sessions: Vec::new(),
            at: sent,
        };
        let touched = LeaderReply::Touched {
            sessions: Vec::new(),
            at: sent,
            committed: zxid,
        };
        for heartbeat in [
            Message::Ping {
                round: 1,
                sent,
                has_lost_quorum: false,
            },
            Message::Pong { round: 1, sent },
            Message::Ack { zxid },
            Message::Commit { zxid },
            Message::App(touch.encode()),
            Message::App(touched.encode()),
        ] {
            for is_written in [true, false] {
                behind(&heartbeat, 200, is_written).assert_holds(Invariant::PromptHeartbeat);
                behind(&heartbeat, 201, is_written).assert_violates(Invariant::PromptHeartbeat);
            }
        }
    }
}
