//! The sockets of one process to its clients: the bytes that have passed a socket but not the state
//! machine, or the reverse.

use super::connections::Connections;
use super::observation::{Fact, Observation, SocketId};
use super::views::{AccountView, ProcessSetup};
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::memory::Usage;
use gamekeeper_core::proto::OpCode;
use gamekeeper_core::server::Input;
use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::net::SocketAddr;

const LENGTH_BYTES: usize = 4;
/// The length, the xid and the opcode.
const HEADER_BYTES: usize = 12;
const PING_BYTES: usize = 12;

/// The sockets that are open or still have a charge.
#[derive(Default)]
pub struct ClientSockets {
    pub all: BTreeMap<SocketId, ClientSocket>,
    by_conn: BTreeMap<ConnId, SocketId>,
    /// The largest read buffer and the longest frame for a client so far.
    pub request_bytes_max: usize,
    pub response_bytes_max: usize,
}

impl ClientSockets {
    pub fn id_of(&self, conn: ConnId) -> Option<SocketId> {
        self.by_conn.get(&conn).copied()
    }

    pub fn of(&self, conn: ConnId) -> Option<&ClientSocket> {
        self.all.get(&self.id_of(conn)?)
    }

    #[inline(always)]
    pub(super) fn apply(
        &mut self,
        seen: &Observation<'_>,
        setup: &ProcessSetup,
        connections: &Connections,
    ) {
        match seen.fact {
            Fact::SocketOpened {
                socket,
                client: Some(addr),
            } => {
                self.all.insert(socket, ClientSocket::new(addr));
            }
            Fact::Input(&Input::ClientOpened { conn, addr }) => {
                if let Some((id, socket)) =
                    self.all.iter_mut().rfind(|(_, socket)| socket.addr == addr)
                {
                    socket.opened = Some((conn, setup.pool.account(conn, addr.ip())));
                    self.by_conn.insert(conn, *id);
                }
            }
            Fact::SocketRead {
                socket,
                space,
                data,
            } => {
                if let Some(socket) = self.all.get_mut(&socket) {
                    let (_, buffer_bytes_max) = setup.host.read_buffer_bytes;
                    socket.input.read(space, data, buffer_bytes_max);
                    self.request_bytes_max = self
                        .request_bytes_max
                        .max(socket.input.last_read.allocated_bytes);
                }
            }
            Fact::Request { conn, frame, .. } => {
                self.update_conn(conn, |socket| socket.input.hand_over(frame.bytes.len()))
            }
            Fact::Input(&Input::ClientPing { conn }) => {
                self.update_conn(conn, |socket| socket.input.hand_over_ping())
            }
            Fact::Input(&Input::ClientActive { conn }) => self.update_conn(conn, |socket| {
                socket.input.confirms_activity = take(&mut socket.input.has_arrival)
            }),
            Fact::Response { conn, frame, .. } => {
                self.response_bytes_max = self.response_bytes_max.max(frame.bytes.len());
                // The state machine still answers the requests that were pending when the connection
                // ended. Those responses are discarded, even while the socket sends earlier ones.
                let is_discarded = connections
                    .get(conn)
                    .is_some_and(|connection| connection.is_closed);
                if !is_discarded {
                    self.update_conn(conn, |socket| {
                        socket.output.unsent_bytes += LENGTH_BYTES + frame.bytes.len()
                    });
                }
            }
            Fact::SocketWritten { socket, accepted } => self.update(socket, |socket| {
                let output = &mut socket.output;
                output.unsent_bytes = output.unsent_bytes.saturating_sub(accepted.len())
            }),
            Fact::ReaderClosed(socket) => {
                self.update(socket, |socket| socket.input.is_closed = true)
            }
            Fact::WriterClosed(socket) => {
                self.update(socket, |socket| socket.output.is_closed = true)
            }
            Fact::Idle => self.forget_released(),
            _ => {}
        }
    }

    fn forget_released(&mut self) {
        self.all.retain(|_, socket| {
            let is_needed = !socket.is_gone() || socket.usage().total() > 0;
            if !is_needed && let Some(conn) = socket.conn() {
                self.by_conn.remove(&conn);
            }
            is_needed
        });
    }

    fn update(&mut self, socket: SocketId, change: impl FnOnce(&mut ClientSocket)) {
        if let Some(socket) = self.all.get_mut(&socket) {
            change(socket);
        }
    }

    fn update_conn(&mut self, conn: ConnId, change: impl FnOnce(&mut ClientSocket)) {
        if let Some(socket) = self.id_of(conn) {
            self.update(socket, change);
        }
    }
}

pub struct ClientSocket {
    pub addr: SocketAddr,
    /// `None` until the state machine knows the connection.
    opened: Option<(ConnId, AccountView)>,
    pub input: SocketInput,
    pub output: SocketOutput,
}

impl ClientSocket {
    fn new(addr: SocketAddr) -> ClientSocket {
        ClientSocket {
            addr,
            opened: None,
            input: SocketInput::default(),
            output: SocketOutput::default(),
        }
    }

    pub fn conn(&self) -> Option<ConnId> {
        self.opened.as_ref().map(|(conn, _)| *conn)
    }

    pub fn name(&self) -> String {
        format!(
            "connection {} from {}",
            self.conn().map_or(0, |conn| conn.0),
            self.addr
        )
    }

    /// What the pool charges to this connection.
    pub fn usage(&self) -> Usage {
        self.opened
            .as_ref()
            .map(|(_, account)| account.usage())
            .unwrap_or_default()
    }

    pub fn is_gone(&self) -> bool {
        self.input.is_closed && self.output.is_closed
    }
}

#[derive(Default)]
pub struct SocketInput {
    pub is_closed: bool,
    pub frame: PartialFrame,
    pub last_read: LastRead,
    /// The server has allocated a buffer for exactly the incomplete frame.
    pub is_reserved: bool,
    /// The last read has found no data.
    pub is_drained: bool,
    /// The input that the state machine has not received, and its complete frames.
    pub unhandled_bytes: usize,
    pub unhandled_frames: VecDeque<FrameShape>,
    /// Bytes have been read since the last [`Input::ClientActive`].
    has_arrival: bool,
    /// Bytes were read between that input and the one before it.
    pub confirms_activity: bool,
}

/// The read buffer as the latest read found it.
#[derive(Clone, Copy, Default)]
pub struct LastRead {
    pub allocated_bytes: usize,
    /// The buffer was allocated for exactly the incomplete frame: at this read, and before it.
    pub is_reserved: bool,
    pub was_reserved: bool,
}

impl SocketInput {
    fn read(&mut self, space: usize, data: &[u8], buffer_bytes_max: usize) {
        let allocated_bytes = self.frame.received_bytes + space;
        self.last_read = LastRead {
            allocated_bytes,
            is_reserved: space == self.frame.missing_bytes() && allocated_bytes > buffer_bytes_max,
            was_reserved: self.is_reserved,
        };
        let complete = self.unhandled_frames.len();
        self.frame.advance(data, &mut self.unhandled_frames);
        self.is_reserved = self.last_read.is_reserved && self.unhandled_frames.len() == complete;
        self.unhandled_bytes += data.len();
        self.is_drained = data.is_empty();
        self.has_arrival |= !data.is_empty();
    }

    fn hand_over(&mut self, frame_bytes: usize) {
        self.unhandled_frames.pop_front();
        self.unhandled_bytes -= LENGTH_BYTES + frame_bytes;
    }

    /// A ping may overtake the frames that are waiting.
    fn hand_over_ping(&mut self) {
        if let Some(at) = self
            .unhandled_frames
            .iter()
            .position(|frame| frame.bytes == PING_BYTES)
        {
            self.unhandled_frames.remove(at);
        }
        self.unhandled_bytes -= PING_BYTES;
    }
}

#[derive(Default)]
pub struct SocketOutput {
    pub is_closed: bool,
    pub unsent_bytes: usize,
}

/// A frame's length with its header, and its operation if that is known.
#[derive(Clone, Copy, Default)]
pub struct FrameShape {
    pub bytes: usize,
    pub op: Option<OpCode>,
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

    pub fn shape(&self) -> FrameShape {
        let op = OpCode::from_wire(i32::from_be_bytes(self.field(2)));
        FrameShape {
            bytes: self.bytes(),
            op: if self.has_op && self.received_bytes >= HEADER_BYTES {
                op
            } else {
                None
            },
        }
    }

    pub fn missing_bytes(&self) -> usize {
        self.bytes() - self.received_bytes
    }

    /// Consumes the next bytes of the stream, and appends the frames that they complete.
    fn advance(&mut self, mut data: &[u8], frames: &mut VecDeque<FrameShape>) {
        while !data.is_empty() {
            let (part, rest) = data.split_at(self.missing_bytes().min(data.len()));
            for (to, from) in self.header.iter_mut().skip(self.received_bytes).zip(part) {
                *to = *from;
            }
            self.received_bytes += part.len();
            if self.missing_bytes() == 0 {
                frames.push_back(self.shape());
                self.has_op = true;
                self.received_bytes = 0;
            }
            data = rest;
        }
    }
}
