//! Numbers the requests for the leader, and shares the leader's credit among the connections.

use super::conn::Conn;
use super::credit::Credit;
use super::table::ConnTable;
use crate::base::fair_queue::FairQueue;
use crate::base::invariant::{Inconsistency, require, require_eq};
use crate::base::limits::{Limits, REQUEST_OVERHEAD_BYTES};
use crate::base::{ConnId, Inventory, Owner, Zxid};
use crate::service::StepContext;
use crate::service::forwarding::{ForwardedRequest, RequestId};
use std::collections::BTreeSet;
use std::mem::replace;

#[derive(Debug)]
pub struct Forwarder {
    next_request: u32,
    credit: Credit,
    /// Fair queue of the connections whose next request waits for credit from the leader.
    fair_queue: FairQueue,
    /// Connections with a confirmed sync that waits until this zxid is applied.
    syncing: BTreeSet<(Zxid, ConnId)>,
}

impl Forwarder {
    pub fn new(limits: &Limits) -> Forwarder {
        Forwarder {
            next_request: 0,
            credit: Credit::new(limits),
            fair_queue: FairQueue::default(),
            syncing: BTreeSet::new(),
        }
    }

    pub fn next_id(&mut self, conn: ConnId) -> RequestId {
        self.next_request = self.next_request.wrapping_add(1);
        let number = self.next_request;
        RequestId { conn, number }
    }

    pub fn forward(&mut self, request: ForwardedRequest, bytes: usize, out: &mut StepContext<'_>) {
        out.requests.push(request);
        self.credit.spend(bytes);
        self.mark(out);
    }

    /// Sends a flow-control mark to the leader if one is due. The leader's reply returns the credit
    /// of all earlier requests.
    fn mark(&mut self, out: &mut StepContext<'_>) {
        if self.credit.try_mark() {
            out.requests.push(ForwardedRequest::Mark);
        }
    }

    /// Handles the leader's reply to a mark.
    pub fn marked(&mut self, out: &mut StepContext<'_>) {
        self.credit.refund();
        self.mark(out);
    }

    pub fn has_credit(&self) -> bool {
        self.credit.is_available()
    }

    pub fn reset_credit(&mut self, limits: &Limits) {
        self.credit = Credit::new(limits);
    }

    /// Queues a connection for credit if it has a request to forward.
    pub fn wait(&mut self, conn: ConnId, c: &mut Conn) {
        if let Some(bytes) = c.waits_to_send()
            && !replace(&mut c.in_fair_queue, true)
        {
            self.fair_queue
                .wait(conn, c.addr.ip(), bytes + REQUEST_OVERHEAD_BYTES);
        }
    }

    /// The connection whose turn it is, if there is credit.
    pub fn take_next(&mut self) -> Option<ConnId> {
        self.has_credit().then(|| self.fair_queue.take_next())?
    }

    pub fn clear_queue(&mut self) {
        self.fair_queue = FairQueue::default();
    }

    pub fn await_sync(&mut self, conn: ConnId, upto: Zxid) {
        self.syncing.insert((upto, conn));
    }

    pub fn take_synced(&mut self, applied: Zxid) -> Option<ConnId> {
        self.syncing.first().filter(|(upto, _)| *upto <= applied)?;
        self.syncing.pop_first().map(|(_, conn)| conn)
    }

    pub fn clear_syncs(&mut self) {
        self.syncing.clear();
    }

    pub fn add_to(&self, inventory: &mut Inventory) {
        #[rustfmt::skip]
        let Forwarder { syncing, fair_queue, next_request: _, credit: _ } = self;
        inventory.add("syncing", |(_, conn)| Owner::Conn(conn), syncing);
        fair_queue.add_to(inventory);
    }

    pub fn is_syncing(&self, conn: ConnId, upto: Zxid) -> bool {
        self.syncing.contains(&(upto, conn))
    }

    /// Checks that each connection that waits for credit will get its turn.
    pub fn check_invariants(
        &self,
        conns: &ConnTable,
        serves_writes: bool,
    ) -> Result<(), Inconsistency> {
        // The entry of a closed connection stays until its turn.
        let mut queued = Vec::from_iter(
            self.fair_queue
                .conns()
                .filter(|conn| conns.contains_key(conn)),
        );
        queued.sort_unstable();
        let flagged = conns.iter().filter(|(_, c)| c.in_fair_queue);
        require_eq(
            "in_fair_queue matches the fair queue",
            flagged.map(|(conn, _)| *conn).collect(),
            queued,
        )?;
        if self.has_credit() {
            require(
                "no connection waits for available credit",
                !serves_writes || self.fair_queue.is_empty(),
            )
        } else {
            require(
                "a mark will return exhausted credit",
                self.credit.awaits_refund(),
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invariant::assert_violates;

    #[test]
    fn a_sync_waits_for_its_zxid() {
        let mut forwarder = Forwarder::new(&Limits::default());
        forwarder.await_sync(ConnId(1), Zxid::from_wire(5));
        let taken = [4, 5, 6].map(|zxid| forwarder.take_synced(Zxid::from_wire(zxid)));
        assert_eq!(taken, [None, Some(ConnId(1)), None]);
    }

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut Forwarder)| {
            let mut forwarder = Forwarder::new(&Limits::default());
            let conns = ConnTable::default();
            assert_eq!(forwarder.check_invariants(&conns, true), Ok(()));
            corrupt(&mut forwarder);
            assert_violates(forwarder.check_invariants(&conns, true), words);
        };
        check("a mark", |forwarder| forwarder.credit.spend(usize::MAX));
        check("available credit", |forwarder| {
            forwarder
                .fair_queue
                .wait(ConnId(1), [10, 0, 0, 1].into(), 1)
        });
    }
}
