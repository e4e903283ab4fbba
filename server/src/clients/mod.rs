//! Connections with clients.

pub(crate) mod arrivals;
pub(crate) mod client;
pub(crate) mod memory_queue;
pub(crate) mod overflow;
pub(crate) mod policy;
pub(crate) mod read_control;
pub(crate) mod reader;
pub(crate) mod shared;
pub(crate) mod slots;
pub(crate) mod spill;
pub(crate) mod task;

pub(crate) use policy::Thresholds;
pub(crate) use shared::{ClientEvent, Shared};

use client::Client;
use gamekeeper_core::base::fair_queue::FairQueue;
use gamekeeper_core::base::invariant::{Inconsistency, require};
use gamekeeper_core::base::memory::MemoryPool;
use gamekeeper_core::base::{ConnId, Limit};
use memory_queue::MemoryQueue;
use policy::{Need, Shortage};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::io::AsyncWrite;

/// The open connections, and the queues in which they wait.
pub(crate) struct Clients<W> {
    pub(crate) pool: MemoryPool,
    pub(crate) limits: Arc<Thresholds>,
    pub(crate) table: BTreeMap<ConnId, Client<W>>,
    /// Clients with requests to handle. Every time slice has the same weight, because the size of a
    /// request does not predict its CPU time.
    pub(crate) ready: FairQueue,
    /// Clients whose next response needs a step of its own. If there is no memory for it when their turn
    /// comes, they move to `awaiting_memory`.
    pub(crate) awaiting_capacity: FairQueue,
    pub(crate) awaiting_memory: MemoryQueue,
    /// Clients whose pause state has changed. They are queued behind the newly arrived requests of
    /// other clients.
    pub(crate) resumed: Vec<ConnId>,
    /// Clients for which [`Client::is_full`] may have changed.
    pub(crate) fill_changes: BTreeSet<ConnId>,
}

impl<W: AsyncWrite + Unpin> Clients<W> {
    pub(crate) fn new(pool: MemoryPool, limits: Arc<Thresholds>) -> Clients<W> {
        Clients {
            table: BTreeMap::new(),
            ready: FairQueue::default(),
            awaiting_capacity: FairQueue::default(),
            awaiting_memory: MemoryQueue::new(pool.clone(), limits.clone()),
            pool,
            limits,
            resumed: Vec::new(),
            fill_changes: BTreeSet::new(),
        }
    }

    /// See [`policy::victims`].
    pub(crate) fn victims(&self, shortage: &Shortage) -> Vec<(ConnId, Limit)> {
        let holders = Vec::from_iter(self.table.iter().map(|(conn, it)| it.holder(*conn)));
        policy::victims(&holders, shortage, &self.limits)
    }

    /// See [`policy::spill_victim`].
    pub(crate) fn spill_victim(&self) -> Option<ConnId> {
        let spilling = self.table.iter().filter(|(_, it)| it.spill_limit.is_some());
        let holders = Vec::from_iter(spilling.map(|(conn, it)| it.holder(*conn)));
        policy::spill_victim(&holders, &self.limits)
    }

    /// Checks that each client is in the queues that will wake it.
    pub(crate) fn check_invariants(&self) -> Result<(), Inconsistency> {
        let ready = BTreeSet::from_iter(self.ready.conns().chain(self.resumed.iter().copied()));
        let waiters = self
            .awaiting_memory
            .waiters
            .iter()
            .filter(|it| matches!(it.need, Need::Response(_)));
        let deferred = BTreeSet::from_iter(
            waiters
                .map(|it| it.conn)
                .chain(self.awaiting_capacity.conns()),
        );
        for (conn, client) in &self.table {
            // With more output, readiness depends on the pool, and the next write looks again.
            let is_ready =
                client.is_ready() && client.buffer.backlog() < client.account.pool().small_bytes();
            require(
                "a ready client is scheduled",
                !is_ready || ready.contains(conn),
            )?;
            require(
                "a deferred response is queued",
                client.needs_capacity == deferred.contains(conn),
            )?;
        }
        Ok(())
    }

    /// Adds a client to the fair queue if it is ready. Call this whenever a client may have
    /// become ready.
    pub(crate) fn schedule(&mut self, conn: ConnId) {
        if let Some(client) = self.table.get_mut(&conn)
            && !client.is_scheduled
            && client.is_ready()
        {
            client.is_scheduled = true;
            self.ready.wait(conn, client.addr.ip(), 1);
        }
    }
}
