//! The sockets of one process to other servers, and the order in which messages enter them.
//!
//! The bytes are classified without the server's lanes. An encrypted link cannot be read.

use super::messages::MessageKind;
use super::observation::{Fact, Observation, SocketId};
use gamekeeper_core::base::{LinkId, LinkKind, ServerId};
use gamekeeper_core::server::Input;
use gamekeeper_server::peers::hello::{HELLO_BYTES, Hello};
use gamekeeper_server::wire::{FrameKind, PEER_HEADER_BYTES, split_peer_word};
use std::collections::BTreeMap;

// The second bytes of the service's messages.
const WRITE: u8 = 1;
const OPEN_SESSION: u8 = 2;
const ATTACH_SESSION: u8 = 3;
const SYNC: u8 = 4;
const TOUCH: u8 = 5;
const TOUCHED: u8 = 11;
const MARK: u8 = 12;

/// This prefix of a heartbeat includes its round, zxid or timestamp.
const PREFIX_BYTES: usize = 10;

/// The sockets that are open for writing.
#[derive(Default)]
pub struct PeerSockets {
    pub all: BTreeMap<SocketId, PeerSocket>,
}

impl PeerSockets {
    /// The socket of a learner link, if it is known.
    pub fn of(&self, link: LinkId) -> Option<(&SocketId, &PeerSocket)> {
        self.all
            .iter()
            .find(|(_, socket)| socket.link == Some(link))
    }

    #[inline(always)]
    pub(super) fn apply(&mut self, seen: &Observation<'_>) {
        match seen.fact {
            Fact::SocketOpened {
                socket,
                client: None,
            } => {
                self.all.insert(socket, PeerSocket::default());
            }
            Fact::SocketWritten { socket, accepted } => {
                if let Some(socket) = self.all.get_mut(&socket) {
                    socket.write(accepted);
                }
            }
            Fact::WriterClosed(socket) => _ = self.all.remove(&socket),
            Fact::Input(&Input::LinkUp {
                link,
                peer,
                kind: LinkKind::Learner,
                ..
            }) => self.claim(link, peer),
            _ => {}
        }
    }

    /// Finds the socket of a new link. If several fit, it stays unknown.
    fn claim(&mut self, link: LinkId, peer: ServerId) {
        let fits = |socket: &&mut PeerSocket| {
            socket.link.is_none() && socket.hello.is_some_and(|hello| hello.to == peer)
        };
        let mut candidates = self.all.values_mut().filter(fits);
        if let Some(only) = candidates.next()
            && candidates.next().is_none()
        {
            only.link = Some(link);
        }
    }
}

#[derive(Default)]
pub struct PeerSocket {
    pub stream: LearnerStream,
    link: Option<LinkId>,
    hello_bytes: Vec<u8>,
    /// The hello, if it has announced a learner link.
    hello: Option<Hello>,
}

impl PeerSocket {
    pub fn is_encrypted(&self) -> bool {
        self.hello.is_some_and(|hello| hello.authenticates)
    }

    fn write(&mut self, mut bytes: &[u8]) {
        if self.hello_bytes.len() < HELLO_BYTES
            && fill(&mut self.hello_bytes, &mut bytes, HELLO_BYTES)
            && let Some(Ok(hello)) = self.hello_bytes.first_chunk().map(Hello::decode)
            && hello.kind == LinkKind::Learner
        {
            self.hello = Some(hello);
        }
        if self.hello.is_some() && !self.is_encrypted() {
            self.stream.write(bytes);
        }
    }
}

/// Any message on which leases and the freshness of a learner depend.
#[derive(Clone, Copy, PartialEq)]
pub struct Heartbeat {
    pub name: &'static str,
    prefix: [u8; PREFIX_BYTES],
}

impl Heartbeat {
    pub fn of(message: &[u8]) -> Option<Heartbeat> {
        let name = match (MessageKind::of(message)?, message.get(1)) {
            (MessageKind::Ping, _) => "Ping",
            (MessageKind::Pong, _) => "Pong",
            (MessageKind::Ack, _) => "Ack",
            (MessageKind::Commit, _) => "Commit",
            (MessageKind::App, Some(&TOUCH)) => "Touch",
            (MessageKind::App, Some(&TOUCHED)) => "Touched",
            _ => return None,
        };
        let prefix = std::array::from_fn(|at| message.get(at).copied().unwrap_or(0));
        Some(Heartbeat { name, prefix })
    }
}

fn is_data(message: &[u8]) -> bool {
    match MessageKind::of(message) {
        Some(MessageKind::Propose | MessageKind::SnapChunk) => true,
        Some(MessageKind::App) => matches!(
            message,
            [_, WRITE | OPEN_SESSION | ATTACH_SESSION | SYNC | MARK, ..]
        ),
        _ => false,
    }
}

/// The bytes that a socket has accepted.
#[derive(Clone, Copy, Default)]
pub struct Written {
    pub data: usize,
    pub other: usize,
}

/// The output of one learner link, after its hello.
#[derive(Default)]
pub struct LearnerStream {
    pub written: Written,
    /// The heartbeats in the latest write, each with what the socket had accepted before it.
    pub heartbeats: Vec<(Heartbeat, Written)>,
    /// The incomplete header and prefix of the next frame.
    head: Vec<u8>,
    /// What remains of the current frame after its prefix.
    rest_bytes: usize,
    is_data: bool,
}

impl LearnerStream {
    fn write(&mut self, mut bytes: &[u8]) {
        self.heartbeats.clear();
        while !bytes.is_empty() {
            let skipped = self.rest_bytes.min(bytes.len());
            self.rest_bytes -= skipped;
            if self.is_data {
                self.written.data += skipped;
            } else {
                self.written.other += skipped;
            }
            bytes = &bytes[skipped..];
            if !fill(&mut self.head, &mut bytes, PEER_HEADER_BYTES) {
                break;
            }
            let word = u32::from_be_bytes(*self.head.first_chunk().expect("a whole header"));
            let (kind, length) = split_peer_word(word).expect("a server writes valid frames");
            let prefix_bytes = length.min(PREFIX_BYTES);
            if !fill(&mut self.head, &mut bytes, PEER_HEADER_BYTES + prefix_bytes) {
                break;
            }
            let prefix = &self.head[PEER_HEADER_BYTES..];
            self.rest_bytes = length - prefix_bytes;
            self.is_data = kind != FrameKind::Whole || is_data(prefix);
            if !self.is_data {
                if let Some(heartbeat) = Heartbeat::of(prefix) {
                    self.heartbeats.push((heartbeat, self.written));
                }
                self.written.other += self.head.len();
            }
            self.head.clear();
        }
    }
}

/// Moves bytes to `head` until it has at least this length. Returns false if they do not suffice.
fn fill(head: &mut Vec<u8>, bytes: &mut &[u8], length: usize) -> bool {
    let (moved, rest) = bytes.split_at(length.saturating_sub(head.len()).min(bytes.len()));
    head.extend_from_slice(moved);
    *bytes = rest;
    head.len() >= length
}
