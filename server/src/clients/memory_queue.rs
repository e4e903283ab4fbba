//! The clients that wait for memory. [`policy`] decides, and this module applies its decisions.
//!
//! Clients wait in the order of their arrival, but one to which the pool's rule of fairness gives no
//! room does not block those behind it.

use super::client::Client;
use super::inbound::Mode;
use super::policy::{
    self, Claim, FrameSize, Grant, Need, PoolUsage, REVIEW_MS, Room, Shortage, Thresholds,
};
use gamekeeper_core::base::memory::{Account, MemoryPool, Use};
use gamekeeper_core::base::{ConnId, Mono};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::io::AsyncWrite;

pub(crate) struct Waiter {
    pub(crate) conn: ConnId,
    pub(crate) need: Need,
    /// The number of reviews at which the client had read all its output.
    reviews: u64,
}

/// The result of a review.
#[derive(Default)]
pub(crate) struct Review {
    /// The waiting clients whose sessions must be renewed, because their pings may be unread.
    pub(crate) renewed: Vec<ConnId>,
    /// The clients whose reservations must lapse.
    pub(crate) lapsed: Vec<ConnId>,
    pub(crate) shortage: Option<Shortage>,
}

pub(super) struct MemoryQueue {
    pool: MemoryPool,
    limits: Arc<Thresholds>,
    /// Oldest first.
    pub(super) waiters: VecDeque<Waiter>,
    /// The connection whose frame has last exceeded the pool.
    overdrawing: Option<Account>,
    review_at: Mono,
}

impl MemoryQueue {
    pub(super) fn new(pool: MemoryPool, limits: Arc<Thresholds>) -> MemoryQueue {
        MemoryQueue {
            pool,
            limits,
            waiters: VecDeque::new(),
            overdrawing: None,
            review_at: Mono(0),
        }
    }

    pub(super) fn push(&mut self, conn: ConnId, need: Need) {
        self.waiters.push_back(Waiter {
            conn,
            need,
            reviews: 0,
        });
    }

    /// Returns true if a client's next frame may reserve its memory, which the caller must then do.
    pub(super) fn admit_frame<W: AsyncWrite + Unpin>(
        &mut self,
        client: &Client<W>,
        size: FrameSize,
    ) -> bool {
        // A connection with a steady pipeline always has requests, long after its overdraft.
        self.overdrawing.take_if(|account| {
            account.usage()[Use::Requests] == 0 || !self.pool.is_under_pressure()
        });
        let room = Room::of(&client.account, Use::Requests);
        let is_due = client.is_due(Need::Frame(size));
        match policy::grant_frame(size, room, is_due, self.overdrawing.is_some()) {
            Grant::Wait => return false,
            Grant::WithinRoom => {}
            Grant::Overdraft => self.overdrawing = Some(client.account.clone()),
        }
        true
    }

    /// Returns the capacity for a client's next response, or `None` if the client must wait.
    pub(super) fn grant_response<W: AsyncWrite + Unpin>(
        &self,
        client: &mut Client<W>,
        bytes: usize,
    ) -> Option<usize> {
        if let Some(capacity) = client.response_capacity(bytes) {
            return Some(capacity);
        }
        if !client.is_due(Need::Response(bytes)) {
            return None;
        }
        let capacity = policy::response_overdraft(bytes, &PoolUsage::of(&self.pool), &self.limits)?;
        client.buffer.begin_overdraft();
        Some(capacity)
    }

    /// The time at which [`MemoryQueue::review`] must be called next.
    pub(super) fn deadline(&self) -> Option<Mono> {
        (!self.waiters.is_empty() || self.pool.is_overdrawn()).then_some(self.review_at)
    }

    pub(super) fn review<W: AsyncWrite + Unpin>(
        &mut self,
        now: Mono,
        clients: &mut BTreeMap<ConnId, Box<Client<W>>>,
    ) -> Review {
        self.review_at = now.plus_ms(REVIEW_MS);
        let mut review = Review::default();
        let mut arriving_bytes = 0;
        for client in clients.values_mut() {
            if client.inbound().review() {
                review.lapsed.push(client.conn);
            }
            if client.is_refused() {
                let held = client.account.usage();
                client.output_pace.review(held.total(), held[Use::Spills]);
            } else if client.inbound().is_frame_arriving() {
                arriving_bytes += client.account.usage()[Use::Requests];
            }
        }
        let mut claims = Vec::new();
        for waiter in &mut self.waiters {
            let Some(client) = clients
                .get(&waiter.conn)
                .filter(|client| client.buffer.backlog() == 0)
            else {
                continue;
            };
            waiter.reviews += 1;
            if client.inbound().mode() == Mode::Stop && policy::renews_session(waiter.reviews) {
                review.renewed.push(waiter.conn);
            }
            if client.is_due(waiter.need) {
                claims.push(Claim {
                    need: waiter.need,
                    reviews: waiter.reviews,
                    address_bytes: client.account.address_usage().total(),
                });
            }
        }
        review.shortage = Shortage::assess(
            &claims,
            arriving_bytes,
            &PoolUsage::of(&self.pool),
            &self.limits,
        );
        review
    }
}
