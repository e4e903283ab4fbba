//! Counts the bytes that a server holds for one client connection: those that have passed its socket
//! but not the state machine, or the reverse, and the requests that have no response.

use super::{Allowances, KEPT_OUTPUT_BYTES};
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::limits::ACL_ENTRIES_MAX;
use gamekeeper_core::base::memory::{Account, Usage, Use};
use gamekeeper_core::jute::Record;
use gamekeeper_core::proto::{
    Acl, DecodeError, OpCode, ReplyHeader, Request, RequestHeader, WriteRequest, xid,
};
use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::ops::RangeInclusive;

const LENGTH_BYTES: usize = 4;
/// The length, the xid and the opcode.
const HEADER_BYTES: usize = 12;
const PING_BYTES: usize = 12;
/// The most that a queued frame may cost in addition to its content.
const OVERHEAD_BYTES: usize = 768;
/// Decoding may multiply the size of a list of operations or paths by this much.
const LIST_FACTOR: usize = 24;
/// The multiples of its length that a list may reserve. The shortest paths need the first.
const RESERVED_FACTORS: RangeInclusive<usize> = 8..=10;
/// The most that a decoded ACL entry may cost in addition to its text.
const ACL_ENTRY_BYTES: usize = 160;
/// The unused space at both ends of a spill.
const SPILL_SLACK_BYTES: usize = 32 << 10;

fn is_list(op: OpCode) -> bool {
    use OpCode::{Multi, MultiRead, SetWatches, SetWatches2};
    matches!(op, Multi | MultiRead | SetWatches | SetWatches2)
}

fn has_acl(op: OpCode) -> bool {
    use OpCode::{Create, Create2, CreateContainer, CreateTtl, SetAcl};
    matches!(op, Create | Create2 | CreateContainer | CreateTtl | SetAcl)
}

/// The bounds of the memory that the ACL of a create or `setACL` takes in addition to its text.
fn acl_bytes(op: Option<OpCode>, body: &[u8]) -> RangeInclusive<usize> {
    let request = op
        .filter(|op| has_acl(*op))
        .and_then(|op| Request::decode(op.to_wire(), body).ok());
    let acl = match request {
        Some(Request::Write(WriteRequest::Create(create))) => create.acl,
        Some(Request::Write(WriteRequest::SetAcl(set))) => set.acl,
        _ => None,
    };
    let acl = acl.unwrap_or_default();
    let entries = acl.len();
    // The server may drop duplicates, and the entries beyond the limit.
    let distinct = BTreeSet::from_iter(acl.iter().filter(|it| it.id.scheme != "auth"));
    let kept = distinct.len().min(ACL_ENTRIES_MAX);
    kept * size_of::<Acl>()..=entries.min(2 * ACL_ENTRIES_MAX) * ACL_ENTRY_BYTES
}

/// A frame's length with its header, and its operation if that is known.
#[derive(Clone, Copy)]
pub struct Frame {
    bytes: usize,
    op: Option<OpCode>,
}

impl Frame {
    /// The least that a reservation for this frame must charge.
    pub fn reserved_bytes_min(self, pool_bytes: usize) -> usize {
        let factor = if self.op.is_some_and(is_list) {
            *RESERVED_FACTORS.start()
        } else {
            1
        };
        (factor * self.bytes).min(pool_bytes / 4).max(self.bytes)
    }

    /// The most that a reservation for this frame may charge.
    fn reserved_bytes_max(self) -> usize {
        let bytes = RESERVED_FACTORS.end() * self.bytes;
        match self.op {
            Some(op) if is_list(op) => bytes,
            Some(op) if has_acl(op) => {
                bytes.min(self.bytes + 2 * ACL_ENTRIES_MAX * ACL_ENTRY_BYTES)
            }
            _ => self.bytes,
        }
    }

    /// The most that may be reserved for decoding this frame.
    fn growth_bytes_max(self, allowances: &Allowances) -> usize {
        if self.bytes > allowances.buffer_bytes_min {
            (self.reserved_bytes_max() - self.bytes).min(allowances.pool_bytes / 4)
        } else {
            0
        }
    }
}

/// The frame that is being read from a socket.
#[derive(Default)]
pub struct PartialFrame {
    header: [u8; HEADER_BYTES],
    /// False for the connect request.
    has_op: bool,
    pub received_bytes: usize,
}

impl PartialFrame {
    /// The length with the header, as far as it is known.
    pub fn bytes(&self) -> usize {
        if self.received_bytes < LENGTH_BYTES {
            LENGTH_BYTES
        } else {
            LENGTH_BYTES + u32::from_be_bytes(self.field(0)) as usize
        }
    }

    fn field(&self, index: usize) -> [u8; 4] {
        self.header.as_chunks().0[index]
    }

    pub fn describe(&self) -> Frame {
        let op = OpCode::from_wire(i32::from_be_bytes(self.field(2)));
        Frame {
            bytes: self.bytes(),
            op: op.filter(|_| self.has_op && self.received_bytes >= HEADER_BYTES),
        }
    }

    pub fn missing_bytes(&self) -> usize {
        self.bytes() - self.received_bytes
    }

    /// Consumes the next bytes of the stream, and returns the frames that they complete.
    fn advance(&mut self, mut data: &[u8]) -> Vec<Frame> {
        let mut frames = Vec::new();
        while !data.is_empty() {
            let (part, rest) = data.split_at(self.missing_bytes().min(data.len()));
            for (to, from) in self.header.iter_mut().skip(self.received_bytes).zip(part) {
                *to = *from;
            }
            self.received_bytes += part.len();
            if self.missing_bytes() == 0 {
                frames.push(self.describe());
                self.has_op = true;
                self.received_bytes = 0;
            }
            data = rest;
        }
        frames
    }
}

/// A request without a response, and the bounds of its memory.
struct Pending {
    xid: i32,
    bytes_min: usize,
    bytes_max: usize,
    sets_watches: bool,
}

/// The connection as the state machine knows it.
pub struct Opened {
    pub conn: ConnId,
    pub account: Account,
}

/// What a client waits for, with its size in bytes.
#[derive(Clone, Copy, Debug, strum::Display)]
pub enum Need {
    #[strum(to_string = "a request of {0} bytes")]
    Frame(usize),
    /// A complete frame, which has no reason to wait.
    #[strum(to_string = "a decoded request")]
    Decoding,
    #[strum(to_string = "a response of {0} bytes")]
    Response(usize),
}

#[derive(Default)]
pub(super) struct Client {
    pub addr: Option<SocketAddr>,
    pub opened: Option<Opened>,
    pub is_read_closed: bool,
    pub is_write_closed: bool,
    /// The state machine has closed the connection, or has learned of its end.
    pub is_closed: bool,
    /// The server may discard further requests.
    is_ending: bool,
    pub is_paused: bool,
    /// The number of audits in a row at which the client has waited without a reason.
    pub needless_waits: u32,

    pub frame: PartialFrame,
    /// The server has allocated a buffer for exactly this frame.
    pub is_reserved: bool,
    /// The last read has found no data.
    pub is_drained: bool,
    /// See [`MemoryCount::take_arrival`](super::MemoryCount::take_arrival).
    pub has_arrival: bool,
    /// The most that the read buffer is known to have held.
    buffer_bytes: usize,
    /// The input that the state machine has not received, and its complete frames.
    unhandled_bytes: usize,
    pub unhandled_frames: VecDeque<Frame>,

    has_connect_request: bool,
    has_connect_response: bool,
    /// The size of the credentials, whose identities every write carries.
    credential_bytes: usize,
    pending: VecDeque<Pending>,
    /// The size of a response that the state machine has deferred.
    pub deferred_bytes: Option<usize>,

    /// The client has been granted a response for which the pool had no room, and none of it is sent.
    pub must_overdraw: bool,
    pub unsent_bytes: usize,
    /// The output since nothing was last unsent, and its maximum.
    burst_bytes: usize,
    burst_bytes_max: usize,
    /// The socket has refused output, or the gate has held it, at some time.
    pub was_blocked: bool,
    has_spilled: bool,
}

impl Client {
    pub fn new(addr: SocketAddr) -> Client {
        Client {
            addr: Some(addr),
            ..Client::default()
        }
    }

    pub fn name(&self) -> String {
        let conn = self.opened.as_ref().map_or(0, |it| it.conn.0);
        let from = self.addr.map(|addr| format!(" from {addr}"));
        format!("connection {conn}{}", from.unwrap_or_default())
    }

    /// What the pool charges to this connection.
    pub fn usage(&self) -> Usage {
        self.opened
            .as_ref()
            .map(|it| it.account.usage())
            .unwrap_or_default()
    }

    /// True while the server keeps what it reads.
    pub fn is_reading(&self) -> bool {
        self.opened.is_some() && !self.is_closed && !self.is_read_closed && !self.is_write_closed
    }

    pub fn is_gone(&self) -> bool {
        self.is_read_closed && self.is_write_closed
    }

    /// Records a read into `space` bytes.
    pub fn record_read(&mut self, space: usize, data: &[u8]) {
        self.buffer_bytes = self.buffer_bytes.max(self.frame.received_bytes + space);
        let frames = self.frame.advance(data);
        self.is_reserved &= frames.is_empty();
        self.unhandled_frames.extend(frames);
        self.unhandled_bytes += data.len();
        self.is_drained = data.is_empty();
        self.has_arrival |= !data.is_empty();
        self.has_spilled |= (self.was_blocked || self.is_paused) && self.usage()[Use::Spills] > 0;
        self.needless_waits = 0;
    }

    pub fn record_write(&mut self, offered: usize, accepted: usize) {
        self.was_blocked |= accepted < offered;
        self.unsent_bytes = self.unsent_bytes.saturating_sub(accepted);
        if self.unsent_bytes == 0 {
            self.burst_bytes = 0;
        }
    }

    pub fn record_ping(&mut self) {
        if let Some(at) = self
            .unhandled_frames
            .iter()
            .position(|it| it.bytes == PING_BYTES)
        {
            self.unhandled_frames.remove(at);
        }
        self.unhandled_bytes -= PING_BYTES;
    }

    pub fn record_request(&mut self, frame: &[u8]) {
        self.needless_waits = 0;
        self.unhandled_frames.pop_front();
        self.unhandled_bytes -= LENGTH_BYTES + frame.len();
        if !std::mem::replace(&mut self.has_connect_request, true) {
            return;
        }
        let Ok((header, body)) = RequestHeader::split(frame) else {
            return;
        };
        let op = OpCode::from_wire(header.op);
        match op {
            Some(OpCode::Ping) => return,
            Some(OpCode::Auth | OpCode::Sasl) => {
                self.credential_bytes += frame.len() + OVERHEAD_BYTES
            }
            _ => {}
        }
        let sets_watches = matches!(op, Some(OpCode::SetWatches | OpCode::SetWatches2));
        let factor = if op.is_some_and(is_list) {
            LIST_FACTOR
        } else {
            1
        };
        let acl = acl_bytes(op, body);
        self.pending.push_back(Pending {
            xid: header.xid,
            bytes_min: if self.is_ending {
                0
            } else {
                frame.len() + acl.start()
            },
            bytes_max: factor * frame.len() + acl.end() + self.credential_bytes + OVERHEAD_BYTES,
            sets_watches,
        });
        self.is_ending |= op == Some(OpCode::CloseSession)
            || matches!(
                Request::decode(header.op, &[]),
                Err(DecodeError::Unimplemented(_))
            );
    }

    /// Records a frame for the client. Returns true for the notification of an event that was queued,
    /// as opposed to one that `setWatches` triggers.
    pub fn record_sent(&mut self, frame: &[u8]) -> bool {
        self.unsent_bytes += LENGTH_BYTES + frame.len();
        self.burst_bytes += LENGTH_BYTES + frame.len();
        self.burst_bytes_max = self.burst_bytes_max.max(self.burst_bytes);
        if !std::mem::replace(&mut self.has_connect_response, true) {
            return false;
        }
        let Ok(header) = ReplyHeader::from_slice(frame) else {
            return false;
        };
        if header.xid == xid::NOTIFICATION && header.err == 0 {
            return !self.pending.iter().any(|it| it.sets_watches);
        }
        if let Some(at) = self.pending.iter().position(|it| it.xid == header.xid) {
            self.pending.remove(at);
        }
        false
    }

    /// What the client waits for, unless its own unread output or its earlier requests explain that.
    pub fn need(&self) -> Option<Need> {
        if self.is_closed || self.is_write_closed || self.unsent_bytes > 0 {
            return None;
        }
        if let Some(bytes) = self.deferred_bytes {
            return Some(Need::Response(bytes));
        }
        if !self.is_reading() || self.is_paused {
            return None;
        }
        // A frame that was spilled still needs a buffer.
        let has_spill = self.usage()[Use::Spills] > 0;
        match self.unhandled_frames.front() {
            Some(frame) if has_spill => Some(Need::Frame(frame.reserved_bytes_max())),
            Some(_) => Some(Need::Decoding),
            None => (has_spill || !self.is_drained)
                .then(|| Need::Frame(self.frame.describe().reserved_bytes_max())),
        }
    }

    /// The bounds of the memory for the connection's input and pending requests.
    pub fn input_bytes(&self, allowances: &Allowances) -> RangeInclusive<usize> {
        let mut least = 0;
        if self.is_reading() {
            least += self.unhandled_bytes;
            least += self.pending.iter().map(|it| it.bytes_min).sum::<usize>();
        }
        let mut most: usize = self.pending.iter().map(|it| it.bytes_max).sum();
        if !self.pending.is_empty() {
            most += allowances.unasked_output_bytes;
        }
        if !self.is_gone() {
            most += self.unhandled_bytes + (self.unhandled_frames.len() + 1) * OVERHEAD_BYTES;
            // The buffer may have doubled since the last read, and is charged for a copy as well.
            // The first batch also keeps its handled frames.
            most += 5 * self.buffer_bytes;
            if self.frame.received_bytes >= allowances.buffer_bytes_min {
                most += self.frame.missing_bytes();
                most += self.frame.describe().growth_bytes_max(allowances);
            }
            for frame in &self.unhandled_frames {
                most += frame.growth_bytes_max(allowances);
            }
            if self.has_spilled {
                most += SPILL_SLACK_BYTES + 3 * allowances.buffer_bytes_max;
            }
        }
        least..=most
    }

    /// The bounds of the memory for the connection's output, whose buffer grows by doubling.
    pub fn output_bytes(&self) -> RangeInclusive<usize> {
        if self.is_write_closed {
            return 0..=0;
        }
        let kept_bytes = KEPT_OUTPUT_BYTES.min(2 * self.burst_bytes_max);
        self.unsent_bytes..=kept_bytes.max(2 * self.burst_bytes)
    }
}
