//! A minimal pipelined ZooKeeper session. Unlike a client library, it never reconnects, and it
//! decodes little but reply headers, to use as little CPU time as possible.

use bytes::{Buf, BufMut, BytesMut};
use gamekeeper_protocol::jute::{Reader, Record};
use gamekeeper_protocol::{
    ConnectRequest, ConnectResponse, ErrorCode, FRAME_BYTES_MAX, FRAME_HEADER_BYTES, OpCode,
    ReplyHeader, Request, frame_bytes,
};
use std::collections::VecDeque;
use std::io::{Error, Result};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The session timeout, and the longest wait for a server.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time between two requests. The session sends no pings, so it could otherwise expire.
pub const IDLE_MAX: Duration = Duration::from_secs(10);
const READ_BYTES: usize = 16 << 10;

pub struct Session {
    connection: Connection,
    last_xid: i32,
    in_flight: VecDeque<Sent>,
}

struct Sent {
    xid: i32,
    op: OpCode,
    due: Instant,
}

impl Session {
    pub async fn open(server: &str) -> Result<Session> {
        let mut connection = Connection::new(TcpStream::connect(server).await?)?;
        let request = ConnectRequest {
            timeout_ms: TIMEOUT.as_millis() as i32,
            password: Some(vec![0; 16].into()),
            read_only: Some(false),
            ..ConnectRequest::default()
        };
        connection.send(&request.to_bytes());
        let frame = connection.receive().await?;
        let response = ConnectResponse::from_slice(&frame).map_err(Error::other)?;
        if response.timeout_ms <= 0 {
            return Err(Error::other("the server rejected the session"));
        }
        Ok(Session {
            connection,
            last_xid: 0,
            in_flight: VecDeque::new(),
        })
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight.len()
    }

    /// Queues a request, which is written when [`Session::receive`] next has to wait.
    pub fn send(&mut self, request: &Request) {
        self.send_due(request, Instant::now());
    }

    /// Queues a request whose latency counts from `due`.
    pub fn send_due(&mut self, request: &Request, due: Instant) {
        // Negative xids are reserved.
        self.last_xid = self.last_xid % i32::MAX + 1;
        self.connection.send(&request.frame(self.last_xid));
        self.in_flight.push_back(Sent {
            xid: self.last_xid,
            op: request.op(),
            due,
        });
    }

    /// Waits for the reply to the oldest request in flight. This method is cancel safe.
    pub async fn receive(&mut self) -> Result<Reply> {
        let frame = self.connection.receive().await?;
        let sent = self.in_flight.pop_front().expect("a request in flight");
        let header = ReplyHeader::from_slice(&frame).map_err(Error::other)?;
        if header.xid != sent.xid {
            let message = format!("expected a reply to xid {}, got {}", sent.xid, header.xid);
            return Err(Error::other(message));
        }
        let code = ErrorCode::from_wire(header.err)
            .ok_or_else(|| Error::other(format!("unknown error code {}", header.err)))?;
        Ok(Reply {
            op: sent.op,
            code,
            latency: sent.due.elapsed(),
            frame,
        })
    }

    /// Sends a request on an idle session and waits for its reply.
    pub async fn call(&mut self, request: &Request) -> Result<Reply> {
        self.send(request);
        self.receive().await
    }
}

#[must_use]
pub struct Reply {
    op: OpCode,
    pub code: ErrorCode,
    latency: Duration,
    frame: BytesMut,
}

impl Reply {
    /// Returns the path of the new znode, if this is the reply to a successful `create`.
    pub fn created_path(&self) -> Option<String> {
        let mut reader = Reader::new(&self.frame);
        ReplyHeader::read(&mut reader).ok()?;
        Some(reader.string().ok()?.into_owned())
    }

    /// True if the server has applied a `multi`. The header of a failed one may report success,
    /// but each of its results then has the type `Error`.
    pub fn is_successful_multi(&self) -> bool {
        let mut reader = Reader::new(&self.frame);
        let first_type = ReplyHeader::read(&mut reader).and_then(|_| reader.int());
        self.code == ErrorCode::Ok && first_type.is_ok_and(|op| op != OpCode::Error.to_wire())
    }

    /// Returns the latency of the request, or an error if the request failed.
    pub fn check(self) -> Result<Duration> {
        let Reply {
            op, code, latency, ..
        } = self;
        if code != ErrorCode::Ok {
            return Err(Error::other(format!("{op:?} failed with {code:?}")));
        }
        Ok(latency)
    }
}

/// A buffered stream of length-prefixed frames.
pub struct Connection {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
}

impl Connection {
    pub fn new(stream: TcpStream) -> Result<Connection> {
        stream.set_nodelay(true)?;
        Ok(Connection {
            stream,
            input: BytesMut::new(),
            output: BytesMut::new(),
        })
    }

    pub fn send(&mut self, frame: &[u8]) {
        self.output.put_u32(frame.len() as u32);
        self.output.put_slice(frame);
    }

    pub async fn receive(&mut self) -> Result<BytesMut> {
        loop {
            let length = frame_bytes(&self.input, 0..=FRAME_BYTES_MAX)
                .map_err(|length| Error::other(format!("invalid frame length {length}")))?;
            if self.input.len() >= length {
                self.input.advance(FRAME_HEADER_BYTES);
                return Ok(self.input.split_to(length - FRAME_HEADER_BYTES));
            }
            self.transfer().await?;
        }
    }

    /// Writes or reads, whichever is possible first. Writing everything before reading could
    /// deadlock, because a server stops reading from a client that does not read its replies.
    async fn transfer(&mut self) -> Result<()> {
        self.input.reserve(READ_BYTES);
        let (mut reader, mut writer) = self.stream.split();
        let bytes = tokio::select! {
            biased;
            written = writer.write_buf(&mut self.output), if !self.output.is_empty() => written?,
            read = reader.read_buf(&mut self.input) => read?,
            () = tokio::time::sleep(TIMEOUT) => {
                return Err(Error::other(format!("the server did not reply within {TIMEOUT:?}")));
            }
        };
        if bytes == 0 {
            return Err(Error::other("the server closed the connection"));
        }
        Ok(())
    }
}
