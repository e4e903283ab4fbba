//! The memory policy: what a client may hold, who gets memory next, and who is evicted.
//!
//! The rules are functions of plain data. They build on the [`Room`] that the pool gives each
//! connection, which `core` defines because the state machine needs it too.
//!
//! A client that lacks memory waits. [`Eviction`] lists the cases in which the driver closes a connection.
//!
//! Deadlines count the driver's periodic *reviews* instead of time, so that a pause of this server is
//! not held against its clients. Reviews run only while a client waits or the pool is overdrawn.

use crate::config::HostConfig;
use gamekeeper_core::base::limits::{
    DECODED_ACL_ENTRY_BYTES, PENDING_ACL_ENTRIES_MAX, SMALL_RESPONSE_BYTES,
    immediate_response_bytes, unread_bytes,
};
use gamekeeper_core::base::memory::{Account, MemoryPool, Use};
use gamekeeper_core::base::{ConnId, Limit};
use gamekeeper_core::proto::OpCode;
use std::cmp::Reverse;

/// The rules by which the driver evicts a client. The first three apply only in a [`Shortage`]: while
/// another client waits for memory, or while the pool is overdrawn. [`victims`] chooses among them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Eviction {
    /// The client has [missed the deadline](InputPace::is_late) of an incomplete request.
    LateSender,
    /// Its socket is full, and it [reads too slowly](OutputPace::review) for what it holds.
    LateReader,
    /// Its socket is full, and its address [holds far too much](Shortage::is_caused_by).
    LargeAddress,
    /// It has the largest spill, and another client is denied its first bytes ([`spill_victim`]).
    LargestSpill,
    /// A frame that cannot wait exceeds [`backlog_limit`]. This can happen even in an empty pool.
    Backlog,
}

impl Eviction {
    /// The limit that the warning and the metrics name.
    pub(crate) fn limit(self) -> Limit {
        match self {
            Eviction::LateSender => Limit::RequestDeadline,
            Eviction::LateReader
            | Eviction::LargeAddress
            | Eviction::LargestSpill
            | Eviction::Backlog => Limit::ResponseMemory,
        }
    }
}

/// The interval between two reviews, in ms.
pub(super) const REVIEW_MS: u64 = 100;
/// After this wait, a client gets the memory of connections that have missed a deadline.
const DELAYED_REVIEWS: u64 = 200 / REVIEW_MS;
/// After this wait, it also gets the memory of an address that holds far more than its own.
const STARVED_REVIEWS: u64 = 10_000 / REVIEW_MS;
/// The longest wait that renews a session. The server cannot see whether the client is still alive,
/// and must not keep a dead client's locks forever.
const RENEWED_REVIEWS_MAX: u64 = 40_000 / REVIEW_MS;

/// The part of a frame that counts as progress, so that single bytes cannot keep a reservation.
const PROGRESS_BYTES: usize = 16 << 10;
/// The time without progress after which the unfilled part of a reservation returns to the pool. It
/// is short, because the client keeps its connection and the bytes that it has sent.
const LAPSE_REVIEWS: u64 = 200 / REVIEW_MS;
/// The time without progress after which a frame is late. It allows for a few retransmissions.
const IDLE_REVIEWS_MAX: u64 = 1_500 / REVIEW_MS;
/// The time for a whole frame, because the least progress would stretch a long one over minutes.
const FRAME_REVIEWS_MAX: u64 = 10_000 / REVIEW_MS;

/// The period over which a reader's speed is measured. A socket accepts output in bursts.
const PERIOD_REVIEWS: u64 = 3_000 / REVIEW_MS;
/// A reader is late if it would need more periods than this for the memory that it holds.
const PERIODS_MAX: usize = 10;
/// What a client must read per session timeout to count as alive while its requests are blocked and
/// no ping arrives, for example because its spill is full.
pub(super) const READ_BYTES_MIN: usize = 64 << 10;

/// Decoding multiplies the size of a list of short paths, operations or ACL entries by about this much.
const LIST_FACTOR: usize = 10;

/// The sizes that derive from the pool and the configuration.
#[derive(Debug)]
pub(crate) struct Thresholds {
    /// What a connection may always hold in each direction, so that pings never wait.
    pub(super) small_bytes: usize,
    /// The largest payload of a request (`jute.maxbuffer`).
    pub(super) frame_bytes_max: usize,
    /// The read buffer that every connection has free of charge.
    pub(super) buffer_bytes_min: usize,
    /// The largest read buffer. A longer frame needs a reservation.
    pub(super) buffer_bytes_max: usize,
    /// The complete frames at which reading stops, because more would not be handled sooner.
    read_ahead_bytes: usize,
    /// Read buffers grow only while all read-ahead is below this, because the frames that fit into them
    /// are decoded without a reservation.
    growth_bytes_max: usize,
    /// The largest estimate for a decoded request. With a raised `jute.maxbuffer`, one estimate could
    /// otherwise take the room of all responses.
    estimate_bytes_max: usize,
    /// The total read-ahead up to which reservations may lapse. The received part of a lapsed frame
    /// becomes read-ahead, so without this limit partial frames could fill the pool, and none could
    /// complete.
    lapsed_bytes_max: usize,
    /// The size up to which a partial frame is exempt from `lapsed_bytes_max`, because it retains
    /// very little memory.
    short_part_bytes: usize,

    /// The unit in which a spill is allocated and charged.
    pub(super) spill_chunk_bytes: usize,
    /// The first bytes of a connection's spill: the input that it may buffer even if its address
    /// has no room. The clients of a proxy share an address, and one of them must not keep the
    /// server from reading the others' pings.
    first_spill_bytes: usize,
    /// The pool memory that must stay free when a [`SpillLimit::Short`] spill grows beyond the
    /// first bytes of its address. The margin is large because the server does not evict a client
    /// for such a spill, and so cannot reclaim the memory.
    short_spill_margin_bytes: usize,

    /// The unit in which sent output is freed.
    pub(crate) output_chunk_bytes: usize,
    /// The unread output above which notifications may stay in the event log, which all clients share.
    pub(super) full_bytes: usize,
    /// The unread output above which a client's requests wait.
    pub(super) unread_bytes_max: usize,
    /// The unread output above which a client is disconnected.
    backlog_bytes_max: usize,
    /// The unread output above which a client that lacks memory is disconnected. It allows for the
    /// output that the state machine sends without a grant: the responses that were unread when a
    /// request was accepted, and those that were reserved since.
    scarce_backlog_bytes_max: usize,
    /// The largest frame that may exceed a client's room while the pool is overdrawn. The only
    /// larger frame without a grant is the response to a read that a write has overtaken, and whose
    /// result has grown since the read was accepted.
    ungranted_bytes_max: usize,
    /// The total of unsent responses above which an overdraft is limited to the data of one znode.
    /// A larger response can wait for the others, because they need no further memory to drain.
    draining_bytes_max: usize,

    /// With less free memory, the pool counts as full. Spills leave this much, and an overdrawn pool
    /// frees this much at each review.
    margin_bytes: usize,
    /// What an address may hold beyond twice the memory of a starved one, so that small holders do not
    /// evict each other.
    tolerated_bytes: usize,
    /// The least memory for which it is worth evicting a reader.
    victim_bytes_min: usize,
}

impl Thresholds {
    pub(crate) fn new(pool: &MemoryPool, config: &HostConfig) -> Thresholds {
        let size = pool.size();
        // A partly used chunk is charged in full, which must not fill a small pool. Every budget of a
        // real server gets the largest chunks.
        let chunk_bytes = (size / 128).next_power_of_two();
        let (buffer_bytes_min, buffer_bytes_max) = config.read_buffer_bytes;
        let full_bytes = immediate_response_bytes(config.client_backlog_bytes_max);
        let unread_bytes_max = unread_bytes(config.client_backlog_bytes_max);
        Thresholds {
            small_bytes: pool.small_bytes(),
            frame_bytes_max: config.client_frame_bytes_max,
            buffer_bytes_min,
            buffer_bytes_max,
            read_ahead_bytes: config.read_ahead_bytes,
            growth_bytes_max: size / 32,
            estimate_bytes_max: size / 4,
            lapsed_bytes_max: size / 6,
            short_part_bytes: 4 * buffer_bytes_min,
            spill_chunk_bytes: chunk_bytes.min(16 << 10),
            first_spill_bytes: pool.ample_bytes(),
            short_spill_margin_bytes: size / 2,
            output_chunk_bytes: chunk_bytes.min(256 << 10),
            full_bytes,
            unread_bytes_max,
            backlog_bytes_max: config.client_backlog_bytes_max,
            scarce_backlog_bytes_max: 2 * (unread_bytes_max + full_bytes),
            ungranted_bytes_max: unread_bytes_max / 4,
            draining_bytes_max: size / 4,
            margin_bytes: size / 16,
            tolerated_bytes: size / 16,
            victim_bytes_min: pool.ample_bytes() / 16,
        }
    }

    /// The thresholds of the default configuration.
    #[cfg(test)]
    pub(super) fn of(pool: &MemoryPool) -> Thresholds {
        let me = gamekeeper_core::base::ServerId(1);
        Thresholds::new(
            pool,
            &HostConfig::new(me, ([10, 0, 0, 1], 0).into(), None, ""),
        )
    }
}

/// What the policy knows about the pool.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PoolUsage {
    free_bytes: usize,
    /// Read-ahead and requests.
    input_bytes: usize,
    response_bytes: usize,
    /// One response has been allowed to exceed the pool.
    has_overdraft: bool,
    /// See [`MemoryPool::is_overdrawn`].
    is_overdrawn: bool,
}

impl PoolUsage {
    pub(super) fn of(pool: &MemoryPool) -> PoolUsage {
        let usage = pool.usage();
        PoolUsage {
            free_bytes: pool.free_bytes(),
            input_bytes: usage[Use::ReadAhead] + usage[Use::Requests],
            response_bytes: usage[Use::Responses],
            has_overdraft: usage[Use::Overdraft] > 0,
            is_overdrawn: pool.is_overdrawn(),
        }
    }
}

/// The bytes that a connection may still allocate for one [`Use`].
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    bytes: usize,
    /// The part that an address gets even in a full pool.
    first_bytes: usize,
}

impl Room {
    pub(super) fn of(account: &Account, purpose: Use) -> Room {
        Room {
            bytes: account.room(purpose),
            first_bytes: account.first_room(purpose),
        }
    }
}

// What a client may hold.

/// The bytes of complete frames at which the server stops reading from a connection. The limit is
/// low without ample room, because read-ahead only improves throughput. A connection with a
/// reservation keeps the full limit, because its frame is already charged to the pool.
pub(super) fn read_ahead_limit(
    is_reserved: bool,
    has_ample_room: bool,
    limits: &Thresholds,
) -> usize {
    if is_reserved || has_ample_room {
        limits.read_ahead_bytes
    } else {
        limits.read_ahead_bytes.min(limits.small_bytes)
    }
}

/// Whether a read buffer may double, while all connections hold `read_ahead_bytes`.
pub(super) fn may_grow(has_ample_room: bool, read_ahead_bytes: usize, limits: &Thresholds) -> bool {
    has_ample_room && read_ahead_bytes < limits.growth_bytes_max
}

/// Whether a reservation may become `part_bytes` of read-ahead, while all connections hold
/// `read_ahead_bytes`.
pub(super) fn may_lapse(part_bytes: usize, read_ahead_bytes: usize, limits: &Thresholds) -> bool {
    part_bytes <= limits.short_part_bytes
        || read_ahead_bytes + part_bytes <= limits.lapsed_bytes_max
}

/// How much a connection may spill (`inbound/spill.rs`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SpillLimit {
    /// Up to the first bytes of the connection or its address. The client waits for this server, so
    /// it needs backpressure.
    Short,
    /// Up to the connection's room. The client does not read its responses, so the server can evict
    /// it to reclaim the memory.
    Pool,
}

/// Whether a spill of `spilled_bytes` may add a chunk, while the pool has `free_bytes`.
pub(super) fn may_spill(
    limit: SpillLimit,
    room: Room,
    spilled_bytes: usize,
    free_bytes: usize,
    limits: &Thresholds,
) -> bool {
    let (room_bytes, margin_bytes) = match limit {
        SpillLimit::Short => (room.first_bytes, limits.short_spill_margin_bytes),
        SpillLimit::Pool => (room.bytes, limits.margin_bytes),
    };
    room_bytes >= limits.spill_chunk_bytes
        || lacks_first_spill(spilled_bytes, limits)
            && free_bytes >= margin_bytes + limits.spill_chunk_bytes
}

/// True if another chunk would be among the first bytes of a connection's spill.
fn lacks_first_spill(spilled_bytes: usize, limits: &Thresholds) -> bool {
    spilled_bytes + limits.spill_chunk_bytes <= limits.first_spill_bytes
}

// Who gets memory.

/// The memory of a frame that does not fit into its read buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameSize {
    /// The length, with the header.
    pub(super) bytes: usize,
    /// An estimate for the decoded request, which is charged until the request is decoded.
    pub(super) reserved_bytes: usize,
}

impl FrameSize {
    pub(super) fn new(op: Option<OpCode>, bytes: usize, limits: &Thresholds) -> FrameSize {
        let decoded_bytes = match op {
            Some(OpCode::Multi | OpCode::MultiRead | OpCode::SetWatches | OpCode::SetWatches2) => {
                LIST_FACTOR * bytes
            }
            Some(
                OpCode::Create
                | OpCode::Create2
                | OpCode::CreateContainer
                | OpCode::CreateTtl
                | OpCode::SetAcl,
            ) => {
                (LIST_FACTOR * bytes).min(bytes + PENDING_ACL_ENTRIES_MAX * DECODED_ACL_ENTRY_BYTES)
            }
            Some(_) | None => bytes,
        };
        FrameSize {
            bytes,
            reserved_bytes: decoded_bytes.min(limits.estimate_bytes_max).max(bytes),
        }
    }

    /// True if the estimate for the decoded request fits into the room, or the payload alone fits
    /// into the first bytes of the address. Without the second case, one host that fills the pool
    /// could block every other host's long lists, whose estimates are many times their size.
    pub(super) fn fits(self, room: Room) -> bool {
        self.reserved_bytes <= room.bytes || self.bytes <= size_of::<i32>() + room.first_bytes
    }

    /// True if the frame reserves far more than its length.
    pub(super) fn is_inflated(self) -> bool {
        self.reserved_bytes > 2 * self.bytes
    }
}

/// What a client waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    Frame(FrameSize),
    /// A response of at least this many bytes.
    Response(usize),
}

impl Need {
    fn bytes(self) -> usize {
        match self {
            Need::Frame(size) => size.bytes,
            Need::Response(bytes) => bytes,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Grant {
    Wait,
    WithinRoom,
    /// One request and one response at a time may exceed the pool. Otherwise connections that each
    /// hold some memory and need more could wait for each other forever.
    Overdraft,
}

/// Decides on a waiting frame. A client *is due* if nothing but memory keeps it waiting. Any other
/// client might keep the overdraft for long.
pub(super) fn grant_frame(
    size: FrameSize,
    room: Room,
    is_due: bool,
    is_overdraft_taken: bool,
) -> Grant {
    if size.fits(room) {
        Grant::WithinRoom
    } else if is_due && !is_overdraft_taken {
        Grant::Overdraft
    } else {
        Grant::Wait
    }
}

/// The capacity of the [overdraft](Grant::Overdraft) for a client that is due and has no room for a
/// response of `bytes`, or `None` if it must wait.
pub(super) fn response_overdraft(
    bytes: usize,
    pool: &PoolUsage,
    limits: &Thresholds,
) -> Option<usize> {
    let capacity = if pool.response_bytes > limits.draining_bytes_max || pool.is_overdrawn {
        // This suffices for the data of any znode.
        limits.frame_bytes_max + SMALL_RESPONSE_BYTES
    } else {
        usize::MAX
    };
    (!pool.has_overdraft && bytes <= capacity).then_some(capacity)
}

/// Whether a wait of this many reviews renews the session of a client whose pings are not read.
pub(super) fn renews_session(reviews: u64) -> bool {
    reviews <= RENEWED_REVIEWS_MAX
}

// Who is late.

/// The progress of a client's incomplete frame.
#[derive(Default)]
pub(super) struct InputPace {
    /// The received part of the frame at its last progress.
    partial_bytes: usize,
    idle_reviews: u64,
    /// The reviews since the frame began or last got memory.
    reviews: u64,
}

impl InputPace {
    pub(super) fn record_grant(&mut self) {
        self.reviews = 0;
    }

    /// Counts a review at which the server waits for the rest of a frame. Returns true if the frame's
    /// reservation must *lapse*: its unfilled part returns to the pool until the client sends more.
    pub(super) fn review(&mut self, partial_bytes: usize, is_inflated: bool) -> bool {
        if partial_bytes >= self.partial_bytes + PROGRESS_BYTES {
            self.partial_bytes = partial_bytes;
            self.idle_reviews = 0;
        }
        self.idle_reviews += 1;
        self.reviews += 1;
        // Only a few lists fit into the pool, so a slow one must not keep the others waiting.
        let must_yield = is_inflated && self.reviews >= LAPSE_REVIEWS;
        must_yield || self.reviews.min(self.idle_reviews) > LAPSE_REVIEWS
    }

    pub(super) fn is_late(&self) -> bool {
        self.idle_reviews > IDLE_REVIEWS_MAX || self.reviews > FRAME_REVIEWS_MAX
    }
}

/// The progress of a client whose socket refuses output.
#[derive(Default)]
pub(super) struct OutputPace {
    /// The reviews of the current period, and the bytes that the client has read in it.
    reviews: u64,
    read_bytes: usize,
    /// The size of the spill when the period began.
    spilled_bytes: usize,
    is_late: bool,
}

impl OutputPace {
    pub(super) fn record_read(&mut self, bytes: usize) {
        self.read_bytes += bytes;
    }

    /// Counts a review. A client is late after a period in which it has moved too little of what it holds.
    pub(super) fn review(&mut self, held_bytes: usize, spilled_bytes: usize) {
        if self.reviews == 0 {
            self.read_bytes = 0;
            self.spilled_bytes = spilled_bytes;
        }
        self.reviews += 1;
        // A client that cannot read while it writes makes progress by writing.
        let moved_bytes = self.read_bytes + spilled_bytes.saturating_sub(self.spilled_bytes);
        if moved_bytes * PERIODS_MAX >= held_bytes {
            *self = OutputPace::default();
        } else if self.reviews > PERIOD_REVIEWS {
            self.reviews = 0;
            self.is_late = true;
        }
    }

    pub(super) fn is_late(&self) -> bool {
        self.is_late
    }
}

// Who is evicted.

/// What the policy knows about a client that is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    pub(super) need: Need,
    /// How long the client has waited.
    pub(super) reviews: u64,
    /// What all connections of its address hold.
    pub(super) address_bytes: usize,
}

/// What the policy knows about a client that it might evict.
#[derive(Clone, Copy, Debug)]
pub(super) struct Holder {
    pub(super) conn: ConnId,
    pub(super) held_bytes: usize,
    /// The part of `held_bytes` that is read-ahead and requests.
    pub(super) input_bytes: usize,
    /// The part of `held_bytes` that is spilled.
    pub(super) spilled_bytes: usize,
    /// What all connections of its address hold.
    pub(super) address_bytes: usize,
    /// Its socket refuses output.
    pub(super) is_refused: bool,
    /// It is not read, because its [`SpillLimit::Pool`] spill gets no further chunk.
    pub(super) is_spill_full: bool,
    pub(super) is_late_sender: bool,
    pub(super) is_late_reader: bool,
}

/// The memory that would help the delayed clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scarce {
    Any,
    /// Only the cap on requests delays them, so freeing output would not help.
    Requests,
    /// Incomplete frames hold most of that cap. Their own deadlines will free it.
    Reservations,
}

/// The memory that delayed clients lack.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Shortage {
    bytes: usize,
    scarce: Scarce,
    /// The least that a starved client's address would hold with the memory that it needs.
    poorest_bytes: Option<usize>,
    /// The least that a delayed client's address holds. An address with less is never blamed, so that
    /// a client cannot disconnect others by exhausting its own room.
    blameless_bytes: usize,
}

impl Shortage {
    /// Returns `None` if no client has to give up memory. `arriving_bytes` are the requests of the clients
    /// whose frames are incomplete.
    pub(super) fn assess(
        claims: &[Claim],
        arriving_bytes: usize,
        pool: &PoolUsage,
        limits: &Thresholds,
    ) -> Option<Shortage> {
        let delayed = || {
            claims
                .iter()
                .filter(|claim| claim.reviews > DELAYED_REVIEWS)
        };
        let bytes = delayed().map(|claim| claim.need.bytes()).sum();
        if pool.is_overdrawn {
            // The process itself is in danger, so the pool acts like a starved client that holds nothing.
            return Some(Shortage {
                bytes: bytes + limits.margin_bytes,
                scarce: Scarce::Any,
                poorest_bytes: Some(0),
                blameless_bytes: 0,
            });
        }
        let delays_response = delayed().any(|claim| matches!(claim.need, Need::Response(_)));
        let scarce = if delays_response || pool.free_bytes < limits.margin_bytes {
            Scarce::Any
        } else if 2 * arriving_bytes > pool.input_bytes {
            Scarce::Reservations
        } else {
            Scarce::Requests
        };
        let starved = delayed().filter(|claim| claim.reviews > STARVED_REVIEWS);
        Some(Shortage {
            bytes,
            scarce,
            poorest_bytes: starved
                .map(|claim| claim.address_bytes + claim.need.bytes())
                .min(),
            blameless_bytes: delayed().map(|claim| claim.address_bytes).min()?,
        })
    }

    /// True if an address holds far more than that of a starved client. Its closed connections then lose
    /// their unsent output too.
    pub(crate) fn is_caused_by(&self, address_bytes: usize, limits: &Thresholds) -> bool {
        self.poorest_bytes
            .is_some_and(|bytes| address_bytes > 2 * bytes + limits.tolerated_bytes)
    }

    /// The rule by which a client may be evicted, if any.
    fn blame(&self, holder: &Holder, limits: &Thresholds) -> Option<Eviction> {
        if holder.held_bytes == 0 || holder.address_bytes < self.blameless_bytes {
            return None;
        }
        if holder.is_late_sender {
            return Some(Eviction::LateSender);
        }
        let useful_bytes = match self.scarce {
            Scarce::Any => holder.held_bytes,
            // Requests stay in memory while their client does not read.
            Scarce::Requests => holder.input_bytes,
            Scarce::Reservations => return None,
        };
        if !holder.is_refused || useful_bytes < limits.victim_bytes_min {
            None
        } else if holder.is_late_reader {
            Some(Eviction::LateReader)
        } else {
            self.is_caused_by(holder.address_bytes, limits)
                .then_some(Eviction::LargeAddress)
        }
    }
}

/// The connections to close: the largest of the largest addresses, until the shortage ends.
pub(super) fn victims(
    holders: &[Holder],
    shortage: &Shortage,
    limits: &Thresholds,
) -> Vec<(ConnId, Eviction)> {
    let mut blamed = Vec::from_iter(
        holders
            .iter()
            .filter_map(|holder| Some((holder, shortage.blame(holder, limits)?))),
    );
    blamed.sort_by_key(|(holder, _)| Reverse((holder.address_bytes, holder.held_bytes)));
    // Far smaller holders are spared, because the next review may find that the shortage has ended.
    let bytes_min = blamed
        .first()
        .map_or(0, |(holder, _)| holder.held_bytes / 2);
    let mut victims = Vec::new();
    let mut freed_bytes = 0;
    for (holder, rule) in blamed {
        if holder.held_bytes >= bytes_min && freed_bytes < shortage.bytes {
            freed_bytes += holder.held_bytes;
            victims.push((holder.conn, rule));
        }
    }
    victims
}

/// The connection with the largest spill, if another is denied even the first bytes of its own. That
/// client's pings are unread, so its session would expire.
pub(super) fn spill_victim(holders: &[Holder], limits: &Thresholds) -> Option<ConnId> {
    let is_denied =
        |holder: &Holder| holder.is_spill_full && lacks_first_spill(holder.spilled_bytes, limits);
    let largest = holders
        .iter()
        .filter(|holder| holder.is_refused)
        .max_by_key(|holder| holder.spilled_bytes)?;
    (holders.iter().any(is_denied) && largest.spilled_bytes > limits.first_spill_bytes)
        .then_some(largest.conn)
}

/// The unread output up to which a client may get a frame of `frame_bytes`, or `None` if it may not get it
/// at all. The frame already exists and cannot wait, so the alternative is to disconnect the client.
///
/// `overdrawn_room` is the client's room, if the pool is overdrawn and the client has no overdraft.
pub(super) fn backlog_limit(
    frame_bytes: usize,
    has_memory: bool,
    overdrawn_room: Option<usize>,
    limits: &Thresholds,
) -> Option<usize> {
    let exceeds_room = overdrawn_room.is_some_and(|room| frame_bytes > room + SMALL_RESPONSE_BYTES);
    if exceeds_room && frame_bytes > limits.ungranted_bytes_max {
        None
    } else if has_memory {
        Some(limits.backlog_bytes_max)
    } else {
        Some(limits.scarce_backlog_bytes_max)
    }
}

#[cfg(test)]
mod tests;
