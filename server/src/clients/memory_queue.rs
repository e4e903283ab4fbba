//! Decides which waiting client gets memory next, and which client must give its memory up.
//!
//! Clients wait in the order of their arrival, but one to which the pool's rule of fairness gives no
//! room does not block those behind it. One request and one response at a time may exceed the pool.
//! Otherwise connections that each hold some memory and need more could wait for each other forever.

use super::client::Client;
use super::slowness::REVIEW_MS;
use crate::wire::FrameSize;
use gamekeeper_core::base::limits::SMALL_RESPONSE_BYTES;
use gamekeeper_core::base::memory::{Account, MemoryPool, Use};
use gamekeeper_core::base::{ConnId, Limit, Mono};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use tokio::io::AsyncWrite;

/// After this wait, a client gets the memory of connections that have missed a deadline.
const DELAYED_REVIEWS: u64 = 200 / REVIEW_MS;
/// After this wait, it also gets the memory of an address that holds far more than its own.
const STARVED_REVIEWS: u64 = 10_000 / REVIEW_MS;
/// The longest wait that renews a session. The server cannot see whether the client is still alive,
/// and must not keep a dead client's locks forever.
const RENEWED_REVIEWS_MAX: u64 = 40_000 / REVIEW_MS;

/// What a client waits for, with its size in bytes.
#[derive(Clone, Copy)]
pub(crate) enum Need {
    Frame(FrameSize),
    Response(usize),
}

impl Need {
    fn bytes(self) -> usize {
        match self {
            Need::Frame(size) => size.bytes,
            Need::Response(bytes) => bytes,
        }
    }

    /// True if nothing but memory keeps the client waiting.
    fn is_due<W: AsyncWrite + Unpin>(self, client: &Client<W>) -> bool {
        client.buffer.backlog() == 0
            && match self {
                Need::Frame(_) => !client.paused && !client.needs_capacity && !client.has_input(),
                Need::Response(_) => true,
            }
    }
}

pub(crate) struct Waiter {
    pub(crate) conn: ConnId,
    pub(crate) need: Need,
    /// The number of reviews at which the client had read all its output.
    reviews: u64,
}

/// The memory that delayed clients lack.
#[derive(Default)]
pub(crate) struct Shortage {
    bytes: usize,
    /// False if only the cap on requests delays them, so that freeing output would not help.
    concerns_output: bool,
    /// Incomplete frames hold most of the memory for requests. Their own deadlines will free it.
    is_due_to_senders: bool,
    /// The least that a starved client's address would hold with the memory that it needs.
    poorest_bytes: Option<usize>,
    /// The least that a delayed client's address holds. An address with less is never blamed, so that
    /// a client cannot disconnect others by exhausting its own room.
    blameless_bytes: usize,
}

impl Shortage {
    /// True if a connection's address holds far more than that of a starved client.
    pub(crate) fn is_caused_by(&self, account: &Account) -> bool {
        let holds_more =
            |bytes| account.address_usage().total() > 2 * bytes + account.pool().size() / 16;
        self.poorest_bytes.is_some_and(holds_more)
    }

    /// The limit that a client has exceeded, if it must give up its memory.
    fn blame<W>(&self, client: &Client<W>) -> Option<Limit> {
        let account = &client.account;
        let limit = if client.input_pace.is_late() {
            Limit::RequestDeadline
        } else if client.is_refused && self.blames_reader(client) {
            Limit::ResponseMemory
        } else {
            return None;
        };
        (account.usage().total() > 0 && account.address_usage().total() >= self.blameless_bytes)
            .then_some(limit)
    }

    fn blames_reader<W>(&self, client: &Client<W>) -> bool {
        let held = client.account.usage();
        // Requests stay in memory while their client does not read.
        let useful_bytes = if self.concerns_output {
            held.total()
        } else if self.is_due_to_senders {
            return false;
        } else {
            held[Use::Requests] + held[Use::ReadAhead]
        };
        useful_bytes >= client.account.pool().ample_bytes() / 16
            && (client.output_pace.is_late() || self.is_caused_by(&client.account))
    }

    /// The connections to close: the largest of the largest addresses, until the shortage ends.
    pub(crate) fn choose_victims<W>(
        &self,
        clients: &BTreeMap<ConnId, Client<W>>,
    ) -> Vec<(ConnId, Limit)> {
        let blamed = clients
            .iter()
            .filter_map(|(conn, client)| Some((*conn, self.blame(client)?)));
        let mut victims = Vec::from_iter(blamed);
        victims.sort_by_cached_key(|(conn, _)| {
            let account = &clients[conn].account;
            Reverse((account.address_usage().total(), account.usage().total()))
        });
        // Far smaller holders are spared, because the next review may find that the shortage has ended.
        let held_bytes = |conn: &ConnId| clients[conn].account.usage().total();
        let bytes_min = victims.first().map_or(0, |(conn, _)| held_bytes(conn) / 2);
        victims.retain(|(conn, _)| held_bytes(conn) >= bytes_min);
        let mut freed_bytes = 0;
        victims.retain(|(conn, _)| {
            let is_needed = freed_bytes < self.bytes;
            freed_bytes += held_bytes(conn);
            is_needed
        });
        victims
    }
}

/// The result of a review.
#[derive(Default)]
pub(crate) struct Review {
    /// The waiting clients whose sessions must be renewed, because their pings may be unread.
    pub(crate) renewed: Vec<ConnId>,
    pub(crate) shortage: Shortage,
}

pub(crate) struct MemoryQueue {
    pool: MemoryPool,
    /// The largest frame of a client, which also bounds the data of a znode.
    frame_bytes_max: usize,
    /// Oldest first.
    pub(crate) waiters: VecDeque<Waiter>,
    /// The connection whose frame has last exceeded the pool.
    overdrawing: Option<Account>,
    review_at: Mono,
}

impl MemoryQueue {
    pub(crate) fn new(pool: MemoryPool, frame_bytes_max: usize) -> MemoryQueue {
        MemoryQueue {
            pool,
            frame_bytes_max,
            waiters: VecDeque::new(),
            overdrawing: None,
            review_at: Mono(0),
        }
    }

    pub(crate) fn push(&mut self, conn: ConnId, need: Need) {
        self.waiters.push_back(Waiter {
            conn,
            need,
            reviews: 0,
        });
    }

    /// Reserves the memory for a client's next frame. Returns false if the client must wait.
    pub(crate) fn grant_frame<W: AsyncWrite + Unpin>(
        &mut self,
        client: &mut Client<W>,
        size: FrameSize,
    ) -> bool {
        // A connection with a steady pipeline always has requests, long after its overdraft.
        self.overdrawing.take_if(|account| {
            account.usage()[Use::Requests] == 0 || !self.pool.is_under_pressure()
        });
        if !size.fits(&client.account) {
            if self.overdrawing.is_some() || !Need::Frame(size).is_due(client) {
                return false;
            }
            self.overdrawing = Some(client.account.clone());
        }
        let mut charge = client.account.charge(Use::Requests);
        charge.set(size.reserved_bytes);
        client.control.grant(charge);
        client.input_pace.record_grant();
        true
    }

    /// Returns the capacity for a client's next response, or `None` if the client must wait.
    pub(crate) fn grant_response<W: AsyncWrite + Unpin>(
        &self,
        client: &mut Client<W>,
        bytes: usize,
    ) -> Option<usize> {
        if let Some(capacity) = client.response_capacity(bytes) {
            return Some(capacity);
        }
        let usage = self.pool.usage();
        if usage[Use::Overdraft] > 0 || !Need::Response(bytes).is_due(client) {
            return None;
        }
        // A huge response can wait for other responses, because those need no memory to drain.
        let capacity = if usage[Use::Responses] > self.pool.size() / 4 || self.pool.is_overdrawn() {
            self.frame_bytes_max + SMALL_RESPONSE_BYTES
        } else {
            usize::MAX
        };
        if bytes > capacity {
            return None;
        }
        client.buffer.begin_overdraft();
        Some(capacity)
    }

    /// The time at which [`MemoryQueue::review`] must be called next.
    pub(crate) fn deadline(&self) -> Option<Mono> {
        (!self.waiters.is_empty() || self.pool.is_overdrawn()).then_some(self.review_at)
    }

    pub(crate) fn review<W: AsyncWrite + Unpin>(
        &mut self,
        now: Mono,
        clients: &mut BTreeMap<ConnId, Client<W>>,
    ) -> Review {
        self.review_at = now.plus_ms(REVIEW_MS);
        let mut arriving_bytes = 0;
        for client in clients.values_mut() {
            client.input_pace.review(&client.control);
            if client.is_refused {
                client.output_pace.review(&client.account.usage());
            } else if client.control.partial_bytes().is_some() {
                arriving_bytes += client.account.usage()[Use::Requests];
            }
        }
        let mut review = Review::default();
        let shortage = &mut review.shortage;
        shortage.concerns_output = self.pool.free_bytes() < self.pool.size() / 16;
        let usage = self.pool.usage();
        shortage.is_due_to_senders =
            2 * arriving_bytes > usage[Use::Requests] + usage[Use::ReadAhead];
        shortage.blameless_bytes = usize::MAX;
        if self.pool.is_overdrawn() {
            shortage.concerns_output = true;
            shortage.blameless_bytes = 0;
            shortage.bytes = self.pool.size() / 16;
            shortage.poorest_bytes = Some(0);
        }
        for waiter in &mut self.waiters {
            let Some(client) = clients
                .get(&waiter.conn)
                .filter(|it| it.buffer.backlog() == 0)
            else {
                continue;
            };
            waiter.reviews += 1;
            if client.control.is_stopped() && waiter.reviews <= RENEWED_REVIEWS_MAX {
                review.renewed.push(waiter.conn);
            }
            if waiter.reviews <= DELAYED_REVIEWS || !waiter.need.is_due(client) {
                continue;
            }
            shortage.bytes += waiter.need.bytes();
            shortage.concerns_output |= matches!(waiter.need, Need::Response(_));
            let held_bytes = client.account.address_usage().total();
            shortage.blameless_bytes = shortage.blameless_bytes.min(held_bytes);
            if waiter.reviews > STARVED_REVIEWS {
                let bytes = held_bytes + waiter.need.bytes();
                shortage.poorest_bytes = Some(
                    shortage
                        .poorest_bytes
                        .map_or(bytes, |least| least.min(bytes)),
                );
            }
        }
        review
    }
}
