//! Connections with clients.
//!
//! | module | purpose |
//! |---|---|
//! | [`inbound`] | all input of a client, and whether its socket is read |
//! | [`client`] | one connection, and which of its requests are handled |
//! | [`policy`] | the thresholds, who gets memory, and who is evicted |
//! | [`memory_queue`] | the clients that wait for memory |
//! | [`reader`], [`shared`] | the task that moves bytes, and its events for the driver |
//! | [`closing`] | the last output of a closed connection, and its reset |
//! | [`slots`], [`overflow`] | limits on connections, and monitoring commands beyond them |
//!
//! Every change to a client marks it as unsettled. [`Clients::settle`] then derives the rest: whether the
//! client may spill, which queue it belongs in, whether its socket is full, and whether it has ended.

mod client;
mod closing;
mod inbound;
mod memory_queue;
pub(crate) mod overflow;
mod policy;
pub(crate) mod reader;
mod shared;
pub(crate) mod slots;

pub(crate) use client::Client;
pub(crate) use closing::Closing;
pub(crate) use policy::{Eviction, Need, Thresholds};
pub(crate) use shared::{ClientEvent, Shared};

use crate::wire::ReadEnd;
use client::{Change, Pause, Turn};
use gamekeeper_core::base::fair_queue::FairQueue;
use gamekeeper_core::base::invariant::{Inconsistency, require_eq};
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_core::base::{ConnId, Mono};
use gamekeeper_core::server::Input;
use memory_queue::{MemoryQueue, Review, Waiter};
use policy::{FrameSize, Shortage};
use std::collections::{BTreeMap, VecDeque};
use std::mem::{replace, take};
use std::sync::Arc;
use tokio::io::AsyncWrite;

/// What the driver must do for [`Clients::settle`].
pub(crate) enum Action {
    Report(Input),
    /// The first frame is complete: prepare the socket for a session, and report any certificate.
    Certify(ConnId),
    /// Close a connection whose input has ended and has been handled.
    Close(ConnId, ReadEnd),
}

/// The open connections, and the queues in which they wait. A queue may still name a closed one.
pub(crate) struct Clients<W> {
    pub(crate) pool: MemoryPool,
    pub(crate) limits: Arc<Thresholds>,
    table: BTreeMap<ConnId, Box<Client<W>>>,
    /// The clients that have changed. It is a stack, so that a socket that a step has filled is reported
    /// before the steps for other clients can add to it.
    unsettled: Vec<ConnId>,
    /// See [`Turn::Yielding`].
    yielding: Vec<ConnId>,
    /// Clients with requests to handle. Every turn has the same weight, because the size of a request
    /// does not predict its CPU time.
    ready: FairQueue,
    /// Clients whose next response needs a step of its own. If there is no memory for it when their turn
    /// comes, they move to `awaiting_memory`.
    deferred: FairQueue,
    awaiting_memory: MemoryQueue,
}

impl<W: AsyncWrite + Unpin> Clients<W> {
    pub(crate) fn new(pool: MemoryPool, limits: Arc<Thresholds>) -> Clients<W> {
        Clients {
            table: BTreeMap::new(),
            unsettled: Vec::new(),
            yielding: Vec::new(),
            ready: FairQueue::default(),
            deferred: FairQueue::default(),
            awaiting_memory: MemoryQueue::new(pool.clone(), limits.clone()),
            pool,
            limits,
        }
    }

    pub(crate) fn insert(&mut self, client: Box<Client<W>>) {
        let conn = client.conn;
        let previous = self.table.insert(conn, client);
        assert!(previous.is_none(), "{conn:?} was opened twice");
        self.unsettled.push(conn);
    }

    pub(crate) fn remove(&mut self, conn: ConnId) -> Option<Box<Client<W>>> {
        self.table.remove(&conn)
    }

    /// Returns a client for a change, and marks it as unsettled.
    pub(crate) fn change(&mut self, conn: ConnId) -> Option<&mut Client<W>> {
        if self.unsettled.last() != Some(&conn) {
            self.unsettled.push(conn);
        }
        self.table.get_mut(&conn).map(Box::as_mut)
    }

    /// Brings the changed clients up to date. The driver performs the returned action and calls again,
    /// until it gets `None`.
    pub(crate) fn settle(&mut self) -> Option<Action> {
        while let Some(&conn) = self.unsettled.last() {
            let mut open = self.table.get_mut(&conn);
            while let Some(client) = &mut open
                && let Some(change) = client.next_change()
            {
                match change {
                    Change::ReportFull(is_full) => {
                        client.is_reported_full = is_full;
                        return Some(Action::Report(Input::ClientSocketFull { conn, is_full }));
                    }
                    Change::ReportCertificate => {
                        client.has_sent_frame = true;
                        return Some(Action::Certify(conn));
                    }
                    Change::ReportReading => {
                        client.read_bytes = 0;
                        return Some(Action::Report(Input::ClientReads { conn }));
                    }
                    Change::ReportArrival => {
                        client.inbound().clear_arrival();
                        return Some(Action::Report(Input::ClientActive { conn }));
                    }
                    Change::LimitSpill(limit) => client.inbound().set_spill_limit(limit),
                    Change::ResumeSpill => client.inbound().resume_spill(),
                    Change::WakeReader => {
                        // The lock is released first, because a waker may run scheduler code.
                        let waker = client.inbound().take_waker();
                        waker.expect("the reader is parked").wake();
                    }
                    Change::AwaitMemory(size) => {
                        client.is_frame_queued = true;
                        self.awaiting_memory.push(conn, Need::Frame(size));
                    }
                    Change::Schedule => {
                        client.turn = Turn::Queued;
                        self.ready.wait(conn, client.addr.ip(), 1);
                    }
                    Change::FinishTurn => client.turn = Turn::Idle,
                    Change::Close => {
                        let end = client.inbound().take_end().expect("the input has ended");
                        return Some(Action::Close(conn, end));
                    }
                }
            }
            self.unsettled.pop();
        }
        None
    }

    /// False if the driver needs another round before it may sleep.
    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled.is_empty() && self.yielding.is_empty()
    }

    /// Checks that the charges equal the buffers, that settling again would change nothing, and that each
    /// waiting client is in the queue that will wake it.
    pub(crate) fn check_invariants(&self) -> Result<(), Inconsistency> {
        let waiters = |is_frame| {
            self.awaiting_memory
                .waiters
                .iter()
                .filter(move |waiter| matches!(waiter.need, Need::Frame(_)) == is_frame)
                .map(|waiter| waiter.conn)
        };
        self.check_queue(
            "a yielding client is listed",
            self.yielding.iter().copied(),
            |client| client.turn == Turn::Yielding,
        )?;
        self.check_queue(
            "a client with a turn is queued",
            self.ready.conns(),
            |client| matches!(client.turn, Turn::Queued | Turn::Running),
        )?;
        self.check_queue("a waiting frame is queued", waiters(true), |client| {
            client.is_frame_queued
        })?;
        let responses = self.deferred.conns().chain(waiters(false));
        self.check_queue("a deferred response is queued", responses, |client| {
            client.deferred_bytes.is_some()
        })?;
        for (conn, client) in &self.table {
            client
                .check_invariants(self.unsettled.contains(conn))
                .map_err(|error| error.about(conn))?;
        }
        Ok(())
    }

    fn check_queue(
        &self,
        invariant: &'static str,
        queue: impl Iterator<Item = ConnId>,
        belongs: impl Fn(&Client<W>) -> bool,
    ) -> Result<(), Inconsistency> {
        let mut queued = Vec::from_iter(queue.filter(|conn| self.table.contains_key(conn)));
        queued.sort();
        let members = self.table.values().filter(|client| belongs(client));
        require_eq(
            invariant,
            queued,
            members.map(|client| client.conn).collect(),
        )
    }
}

/// Requests and their turns.
impl<W: AsyncWrite + Unpin> Clients<W> {
    /// Records a [`ClientEvent::Readable`].
    pub(crate) fn acknowledge(&mut self, conn: ConnId) {
        if let Some(client) = self.change(conn) {
            client.inbound().acknowledge();
        }
    }

    pub(crate) fn set_paused(&mut self, conn: ConnId, is_paused: bool) {
        let Some(client) = self.change(conn) else {
            return;
        };
        client.pause = if is_paused { Pause::Brief } else { Pause::None };
        if client.turn == Turn::Idle {
            client.turn = Turn::Yielding;
            self.yielding.push(conn);
        }
    }

    /// Lets the yielding clients queue, once the new requests of this round have.
    pub(crate) fn end_yields(&mut self) {
        // The oldest ends up on top of the stack.
        while let Some(conn) = self.yielding.pop() {
            self.set_turn(conn, Turn::Idle);
        }
    }

    pub(crate) fn ready_count(&self) -> usize {
        self.ready.len()
    }

    pub(crate) fn begin_turn(&mut self) -> Option<ConnId> {
        let conn = self.ready.take_next()?;
        self.set_turn(conn, Turn::Running);
        Some(conn)
    }

    /// Removes the next request or ping of the client whose turn it is.
    pub(crate) fn next_input(&mut self, conn: ConnId) -> Option<Input> {
        self.table.get_mut(&conn)?.next_input()
    }

    pub(crate) fn end_turn(&mut self, conn: ConnId) {
        self.set_turn(conn, Turn::Finishing);
    }

    fn set_turn(&mut self, conn: ConnId, turn: Turn) {
        if let Some(client) = self.change(conn) {
            client.turn = turn;
        }
    }
}

/// Deferred responses and memory.
impl<W: AsyncWrite + Unpin> Clients<W> {
    pub(crate) fn defer_response(&mut self, conn: ConnId, bytes: usize) {
        if let Some(client) = self.change(conn)
            && client.deferred_bytes.replace(bytes).is_none()
        {
            let addr = client.addr.ip();
            self.deferred.wait(conn, addr, 1);
        }
    }

    pub(crate) fn deferred_count(&self) -> usize {
        self.deferred.len()
    }

    /// Dequeues a deferred response, and returns its connection and capacity. Returns `None` if the
    /// response must wait for memory, or its connection is closed.
    pub(crate) fn take_deferred(&mut self) -> Option<(ConnId, usize)> {
        let conn = self.deferred.take_next()?;
        let client = self.change(conn)?;
        let bytes = client.deferred_bytes.expect("the client was queued");
        let Some(capacity) = client.response_capacity(bytes) else {
            self.awaiting_memory.push(conn, Need::Response(bytes));
            return None;
        };
        client.deferred_bytes = None;
        Some((conn, capacity))
    }

    pub(crate) fn waiter_count(&self) -> usize {
        self.awaiting_memory.waiters.len()
    }

    /// Lends out the clients that wait for memory, so that the driver can step between two grants.
    pub(crate) fn take_waiters(&mut self) -> VecDeque<Waiter> {
        let mut waiters = take(&mut self.awaiting_memory.waiters);
        waiters.retain(|waiter| self.table.contains_key(&waiter.conn));
        waiters
    }

    /// Puts back those that still wait, ahead of any that have come since.
    pub(crate) fn restore_waiters(&mut self, waiters: VecDeque<Waiter>) {
        let newer = replace(&mut self.awaiting_memory.waiters, waiters);
        self.awaiting_memory.waiters.extend(newer);
    }

    /// Reserves the memory for a client's next frame. Returns false if the client must wait.
    pub(crate) fn grant_frame(&mut self, conn: ConnId, size: FrameSize) -> bool {
        let client = self.table.get(&conn);
        let is_granted =
            client.is_some_and(|client| self.awaiting_memory.admit_frame(client, size));
        if is_granted && let Some(client) = self.change(conn) {
            client.is_frame_queued = false;
            client.inbound().grant(size);
        }
        is_granted
    }

    /// Returns the capacity for a client's deferred response, or `None` if the client must wait.
    pub(crate) fn grant_response(&mut self, conn: ConnId, bytes: usize) -> Option<usize> {
        let capacity = self
            .awaiting_memory
            .grant_response(self.table.get_mut(&conn)?, bytes)?;
        self.change(conn)?.deferred_bytes = None;
        Some(capacity)
    }

    /// The time at which [`Clients::review`] must be called next.
    pub(crate) fn review_deadline(&self) -> Option<Mono> {
        self.awaiting_memory.deadline()
    }

    pub(crate) fn review(&mut self, now: Mono) -> Review {
        // An overdrawn pool evicts immediately, so first free the buffers that are mostly sent.
        if self.pool.is_overdrawn() {
            for client in self.table.values_mut() {
                client.buffer.compact();
            }
        }
        self.awaiting_memory.review(now, &mut self.table)
    }

    /// Frees the unfilled part of a client's reservation.
    pub(crate) fn lapse(&mut self, conn: ConnId) {
        if let Some(client) = self.change(conn) {
            client.inbound().lapse();
        }
    }

    /// See [`policy::victims`].
    pub(crate) fn victims(&self, shortage: &Shortage) -> Vec<(ConnId, Eviction)> {
        let holders = Vec::from_iter(self.table.values().map(|client| client.holder()));
        policy::victims(&holders, shortage, &self.limits)
    }

    /// See [`policy::spill_victim`].
    pub(crate) fn spill_victim(&self) -> Option<ConnId> {
        let spilling = self
            .table
            .values()
            .filter(|client| client.spill_limit().is_some());
        let holders = Vec::from_iter(spilling.map(|client| client.holder()));
        policy::spill_victim(&holders, &self.limits)
    }

    /// The periodic check. It frees unused capacity, notices long pauses, and lets each client catch up
    /// with the pool. Busy connections need no exception, because regrowing this rarely is cheap.
    pub(crate) fn reclaim(&mut self) {
        for client in self.table.values_mut() {
            client.buffer.shrink(self.limits.buffer_bytes_min);
            client.inbound().shrink();
            if client.pause == Pause::Brief {
                client.pause = Pause::Stalled;
            }
            // A spill may get the memory that the rest of this loop frees.
            if client.spill_limit().is_some() || client.next_change().is_some() {
                self.unsettled.push(client.conn);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::memory::Use;
    use std::task::{Context, Waker};

    /// A long response is one chunk, which stays charged in full until it is compacted.
    #[test]
    fn output_that_a_client_has_read_does_not_get_it_evicted() {
        let conn = ConnId(1);
        for (read_mib, expected) in [(1, vec![(conn, Eviction::LargeAddress)]), (7, vec![])] {
            let pool = MemoryPool::new(32 << 20);
            let mut others = pool.charge(Use::Replication);
            others.set(2 * pool.size());
            let limits = Arc::new(Thresholds::of(&pool));
            let (socket, _peer) = tokio::io::duplex(read_mib << 20);
            let addr = ([10, 0, 0, 1], 1).into();
            let mut client = Client::new(conn, addr, socket, None, &pool, limits.clone());
            client.buffer.stage_client_frame(vec![0; 8 << 20].into());
            let written = client.poll_write(&mut Context::from_waker(Waker::noop()));
            assert!(written.is_pending());
            let mut clients = Clients::new(pool, limits);
            clients.insert(Box::new(client));
            let shortage = clients.review(Mono(0)).shortage.unwrap();
            assert_eq!(clients.victims(&shortage), expected);
        }
    }
}
