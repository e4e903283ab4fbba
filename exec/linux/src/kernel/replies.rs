//! Recognises the replies on TCP connections between machines, for the fault policies.
//!
//! A *request* is what the accepting end of a connection reads, and its next write is the *reply*.
//! The kernel knows no protocol, so it tells replies apart by a [`ReplyKind`].

use super::hooks::Traffic;
use super::task::Task;
use super::tcp_table::ControlBlock;
use super::{Machine, PausedThread};
use gamekeeper_world::HostId;
use std::rc::{Rc, Weak};

/// The length of the prefix in which the command of a request is expected.
const HEAD_BYTES: usize = 32;
/// A prefix with more bytes outside ASCII is binary or encrypted, so that its words are accidents.
const BINARY_BYTES_MAX: usize = 2;
const COMMAND_LETTERS_MIN: usize = 3;

/// What the replies to similar requests have in common, even on different connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyKind {
    pub sender: HostId,
    pub receiver: HostId,
    /// The port on which the sender listens.
    pub port: u16,
    /// The first word of the request, such as `COMMIT` or `POST`.
    pub command: Option<String>,
    /// The binary logarithms of the lengths.
    pub request_scale: u32,
    pub reply_scale: u32,
    /// Whether the sender has begun a sync since it read the request.
    pub follows_sync: bool,
}

impl ReplyKind {
    /// Names the request in the trace.
    pub fn describe_request(&self) -> String {
        match &self.command {
            Some(command) => format!("`{command}`"),
            None => "a request".into(),
        }
    }
}

/// A reply, with the connection that carries it.
#[derive(Clone)]
pub struct Reply {
    pub kind: ReplyKind,
    sender: Weak<ControlBlock>,
    receiver: Weak<ControlBlock>,
    /// The thread that has read the reply, if any.
    reader: Weak<Task>,
}

impl Reply {
    /// True if the receiver still has the connection.
    pub fn can_arrive(&self) -> bool {
        self.receiver
            .upgrade()
            .is_some_and(|it| !it.endpoint().has_ended())
    }

    /// Pauses the thread that has read the reply. Returns `None` if that thread has ended.
    pub fn pause_reader(&self) -> Option<PausedThread> {
        let occasion = format!(
            "after it has read the reply to {}",
            self.kind.describe_request()
        );
        Some(self.reader.upgrade()?.pause(&occasion))
    }

    /// Resets both ends of the connection, so that the data in flight never arrives.
    pub fn reset_connection(&self) {
        for end in [&self.sender, &self.receiver] {
            end.upgrade().inspect(|it| it.reset());
        }
    }
}

/// All that has been read since the previous reply, in however many parts.
struct Request {
    head: Vec<u8>,
    len: u64,
    /// The machine's count of syncs when the request was read.
    syncs: u64,
}

/// What one end of a connection has yet to do.
#[derive(Default)]
pub(super) struct Exchange {
    unanswered: Option<Request>,
    unread: Option<Reply>,
}

impl ControlBlock {
    /// Called before `reader` consumes `data`, which must not be empty.
    pub(super) fn note_read(&self, reader: &Task, data: &[u8]) {
        if self.is_local() {
            return;
        }
        let machine = &reader.kernel.machine;
        let len = data.len() as u64;
        let unread_bytes = self.endpoint().unread_bytes();
        let mut exchange = self.exchange.borrow_mut();
        if self.flow.is_server {
            let request = exchange.unanswered.get_or_insert_with(|| Request {
                head: Vec::new(),
                len: 0,
                syncs: machine.activity().syncs,
            });
            let missing = HEAD_BYTES - request.head.len();
            request.head.extend(data.iter().take(missing));
            request.len += len;
        } else if let Some(mut reply) = exchange.unread.take_if(|_| len == unread_bytes) {
            reply.reader = reader.thread.served_by.borrow().clone();
            machine.announce_traffic(Traffic::ReplyRead(&reply));
        }
    }

    /// Called after a process has written `len` bytes.
    pub(super) fn note_write(self: &Rc<Self>, machine: &Machine, len: u64) {
        let Some(request) = self.exchange.borrow_mut().unanswered.take() else {
            return;
        };
        let peer = machine.shared.peer_of(self);
        let Some(peer) = peer.filter(|it| it.has_socket()) else {
            return;
        };
        let reply = Reply {
            kind: ReplyKind {
                sender: machine.host,
                receiver: self.flow.there.host,
                port: self.flow.here.address.port(),
                command: find_command(&request.head),
                request_scale: request.len.ilog2(),
                reply_scale: len.max(1).ilog2(),
                follows_sync: machine.activity().syncs > request.syncs,
            },
            sender: Rc::downgrade(self),
            receiver: Rc::downgrade(&peer),
            reader: Weak::new(),
        };
        machine.announce_traffic(Traffic::ReplySent(&reply));
        peer.exchange.borrow_mut().unread = Some(reply);
    }
}

/// Returns the first word in the prefix of a request.
fn find_command(head: &[u8]) -> Option<String> {
    if head.iter().filter(|byte| !byte.is_ascii()).count() > BINARY_BYTES_MAX {
        return None;
    }
    // A run of letters and digits is more likely an id than a command.
    head.split(|byte| !byte.is_ascii_alphanumeric())
        .filter(|word| word.len() >= COMMAND_LETTERS_MIN)
        .find(|word| word.iter().all(u8::is_ascii_alphabetic))
        .map(|word| word.escape_ascii().to_string())
}
