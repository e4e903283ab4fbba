//! The rules of the memory pool, as the sizing guide states them.

use super::request_sizes::reserved_bytes_max;
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::client_sockets::ClientSocket;
use crate::model::observation::Observation;
use crate::model::process::Process;
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::ConnId;
use gamekeeper_core::base::memory::{Usage, Use};

/// The pool of one process at one moment.
pub struct Pool<'a> {
    process: &'a Process,
    pub allowances: Allowances,
    pub charges: Usage,
}

impl<'a> Pool<'a> {
    pub fn of(process: &'a Process) -> Pool<'a> {
        Pool {
            process,
            allowances: Allowances::of(process),
            charges: process.setup().pool.usage(),
        }
    }

    pub fn request_cap(&self) -> usize {
        self.allowances.pool_bytes * 3 / 8
    }

    /// The history yields to clients, but a quarter of the pool is reserved for replication.
    /// Watches and events have only their own cap, and requests count only up to theirs.
    pub fn free_bytes(&self) -> usize {
        let size = self.allowances.pool_bytes;
        let requests =
            (self.charges[Use::ReadAhead] + self.charges[Use::Requests]).min(self.request_cap());
        let clients = requests + self.charges[Use::Spills] + self.charges[Use::Responses];
        size.saturating_sub(clients + self.charges[Use::Replication].max(size / 4))
    }

    /// True if even the greediest client must get this memory, because it leaves a fifth of the pool.
    pub fn has_room(&self, need: Need) -> bool {
        let margin = self.allowances.pool_bytes / 5;
        match need {
            Need::Decoding => true,
            Need::Response(bytes) => bytes + margin <= self.free_bytes(),
            Need::Frame(bytes) => {
                let requests = self.charges[Use::ReadAhead] + self.charges[Use::Requests];
                bytes + margin <= self.free_bytes()
                    && requests + bytes + margin <= self.request_cap()
            }
        }
    }

    pub fn describe_free(&self) -> String {
        format!(
            "{} of {} bytes are free",
            self.free_bytes(),
            self.allowances.pool_bytes
        )
    }

    /// True if the pool may keep a client's unread output from growing, however small it is.
    pub fn is_nearly_full(&self) -> bool {
        !self.has_room(Need::Response(self.allowances.pool_bytes / 32))
    }

    /// True if the pool is full, or if some client waits for memory that it need not get.
    pub fn is_short(&self) -> bool {
        self.free_bytes() <= self.charges[Use::Overdraft]
            || self
                .process
                .client_sockets
                .all
                .values()
                .filter_map(|socket| need_of(socket, self.process))
                .any(|need| !self.has_room(need))
    }

    /// The connections to which a lack of memory applies backpressure: those with unread output.
    pub fn under_backpressure(&self) -> impl Iterator<Item = ConnId> {
        let stops_readers = self.charges[Use::Overdraft] > 0 || self.is_nearly_full();
        self.process
            .client_sockets
            .all
            .values()
            .take_while(move |_| stops_readers)
            .filter(|socket| socket.output.unsent_bytes > 0)
            .filter_map(ClientSocket::conn)
    }
}

/// The sizes of a process, in bytes.
pub struct Allowances {
    pub pool_bytes: usize,
    /// The cap on watches and events together.
    pub event_bytes: usize,
    /// The most by which a charge may be rounded down.
    pub rounding_bytes: usize,
    /// The part of a read buffer that is not charged.
    pub buffer_bytes_min: usize,
    /// The cap on one connection's unread output.
    pub backlog_bytes: usize,
    /// The responses that a connection may get without asking for memory, because a write follows them.
    pub unasked_output_bytes: usize,
}

impl Allowances {
    pub fn of(process: &Process) -> Allowances {
        let limits = &process.config().zab.limits;
        let host = &process.setup().host;
        let (buffer_bytes_min, _) = host.read_buffer_bytes;
        Allowances {
            pool_bytes: limits.budget_bytes,
            event_bytes: limits.watches.log_bytes as usize,
            rounding_bytes: (limits.budget_bytes / 4096).min(4096),
            buffer_bytes_min,
            backlog_bytes: host.client_backlog_bytes_max,
            unasked_output_bytes: host.client_backlog_bytes_max / 8,
        }
    }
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

/// What a client waits for, unless its own unread output or its earlier requests explain that.
pub fn need_of(socket: &ClientSocket, process: &Process) -> Option<Need> {
    let connection = &process.connections[socket.conn()?];
    if connection.is_closed || socket.output.is_closed || socket.output.unsent_bytes > 0 {
        return None;
    }
    if let Some(bytes) = connection.deferred_bytes {
        return Some(Need::Response(bytes));
    }
    let input = &socket.input;
    if input.is_closed || connection.is_paused {
        return None;
    }
    // A frame that was spilled still needs a buffer.
    let has_spill = socket.usage()[Use::Spills] > 0;
    match input.unhandled_frames.front() {
        Some(frame) if has_spill => Some(Need::Frame(reserved_bytes_max(*frame))),
        Some(_) => Some(Need::Decoding),
        None => (has_spill || !input.is_drained)
            .then(|| Need::Frame(reserved_bytes_max(input.frame.shape()))),
    }
}

/// True while the server keeps what it reads from a socket.
pub fn is_reading(socket: &ClientSocket, process: &Process) -> bool {
    !socket.input.is_closed
        && !socket.output.is_closed
        && socket
            .conn()
            .is_some_and(|conn| !process.connections[conn].is_closed)
}

/// [`Findings::forbid`] for a rule of the pool, none of which binds a process that is stopping.
pub fn forbid_while_running(
    invariant: Invariant,
    found: Option<String>,
    seen: &Observation<'_>,
    process: &Process,
    findings: &mut Findings,
) {
    findings.forbid_unless(
        invariant,
        Exemption::Stopping.when(process.is_stopping),
        found.map(|what| seen.cite(what)),
    );
}
