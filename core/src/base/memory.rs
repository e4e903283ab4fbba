//! The memory pool, to which a server charges its queues, buffers and watches.
//!
//! A connection's *room* is the number of bytes that it may still allocate for one use. Requests
//! and responses can wait, so their owners check [`Account::room`] before they allocate.
//! Replication cannot wait, so it allocates regardless, which reduces the room of all connections.
//! A quarter of the pool is reserved as replication's floor. Watches and their events are recorded
//! here, but have a separate cap and reduce no room, because a client may keep its watches forever.
//!
//! The state machine shares the pool with the tasks that read and write its sockets. They run on one
//! thread, so the simulator replays their charges in the same order.

use super::ConnId;
use super::fair_queue::client_key;
use super::limits::FRAME_BYTES_MAX;
use crate::base::invariant::{Inconsistency, require, require_eq};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Index;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, MutexGuard, PoisonError};

/// The largest [`MemoryPool::small_bytes`], which every budget of a real server reaches.
const SMALL_BYTES_MAX: usize = 4096;
/// Under pressure, what a connection already holds counts this many times as much as what it asks
/// for. Connections therefore get their first item before any gets its second.
const HELD_WEIGHT: usize = 16;

/// What memory is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Use {
    /// Read buffers, and short frames that the state machine has not received yet.
    ReadAhead,
    /// Long frames from their reservation on, and the requests that wait for their responses.
    Requests,
    /// The input that is read from clients whose requests cannot be handled yet.
    Spills,
    /// The output that clients have not read.
    Responses,
    /// The one response that may exceed the pool, so that a full pool cannot deadlock.
    Overdraft,
    Watches,
    /// Undelivered watch events.
    Events,
    /// The entries that are not yet applied or not yet durable, and the output for peers.
    Replication,
    /// The entries that are kept only for lagging members. They yield to all other uses.
    History,
}

impl Use {
    pub const ALL: [Use; 9] = [
        Use::ReadAhead,
        Use::Requests,
        Use::Spills,
        Use::Responses,
        Use::Overdraft,
        Use::Watches,
        Use::Events,
        Use::Replication,
        Use::History,
    ];
}

/// The bytes that are charged for each [`Use`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage([usize; Use::ALL.len()]);

impl Index<Use> for Usage {
    type Output = usize;

    fn index(&self, purpose: Use) -> &usize {
        &self.0[purpose as usize]
    }
}

impl Usage {
    pub fn total(&self) -> usize {
        self.0.iter().sum()
    }

    fn inbound(&self) -> usize {
        self[Use::ReadAhead] + self[Use::Requests]
    }

    fn replace(&mut self, purpose: Use, old_bytes: usize, new_bytes: usize) {
        self.0[purpose as usize] = self[purpose] - old_bytes + new_bytes;
    }
}

/// The rule of fairness, for `size` bytes of which `free` are unused. Returns the most that a
/// connection may add to what it and its address hold.
///
/// An address must leave as much free as it holds, and so must each of its connections. These
/// margins end at an eighth and a sixteenth of the size, so the rule has no effect while more is free.
/// It is a dynamic threshold (Choudhury and Hahne, 1998) on two levels.
pub fn fair_room(size: usize, free: usize, address_bytes: usize, conn_bytes: usize) -> usize {
    let conn_bytes = conn_bytes.saturating_mul(HELD_WEIGHT).min(size);
    // A margin is either at its maximum, or grows with the addition.
    let both_grow = free.saturating_sub(address_bytes + conn_bytes) / 3;
    let address_grows = free.saturating_sub(address_bytes + size / 16) / 2;
    let conn_grows = free.saturating_sub(size / 8 + conn_bytes) / 2;
    let neither_grows = free.saturating_sub(size / 8 + size / 16);
    both_grow
        .max(address_grows)
        .max(conn_grows)
        .max(neither_grows)
}

/// A client connection, and the [`client_key`] of its address.
#[derive(Clone, Copy, Debug)]
struct Holder {
    conn: ConnId,
    address: IpAddr,
}

/// Who holds what. The maps have no empty entries.
#[derive(Debug, Default)]
struct Ledger {
    all: Usage,
    addresses: BTreeMap<IpAddr, Usage>,
    conns: BTreeMap<ConnId, Usage>,
    /// The sums over all addresses of their [first bytes](MemoryPool::first_room) of each kind.
    first_inbound_bytes: usize,
    first_response_bytes: usize,
    first_spill_bytes: usize,
}

impl Ledger {
    fn update_address(&mut self, address: IpAddr, first_bytes: usize, update: impl Fn(&mut Usage)) {
        update_entry(&mut self.addresses, address, |usage| {
            self.first_inbound_bytes -= usage.inbound().min(first_bytes);
            self.first_response_bytes -= usage[Use::Responses].min(first_bytes);
            self.first_spill_bytes -= usage[Use::Spills].min(first_bytes);
            update(usage);
            self.first_inbound_bytes += usage.inbound().min(first_bytes);
            self.first_response_bytes += usage[Use::Responses].min(first_bytes);
            self.first_spill_bytes += usage[Use::Spills].min(first_bytes);
        });
    }
}

fn update_entry<K: Ord + Copy>(
    map: &mut BTreeMap<K, Usage>,
    key: K,
    update: impl FnOnce(&mut Usage),
) {
    let usage = map.entry(key).or_default();
    update(usage);
    if usage.total() == 0 {
        map.remove(&key);
    }
}

#[derive(Debug)]
struct PoolState {
    size: usize,
    small_bytes: usize,
    /// [`MemoryPool::is_under_pressure`], which nearly every request asks for.
    is_under_pressure: AtomicBool,
    #[expect(
        clippy::disallowed_types,
        reason = "only so that a server can move between threads"
    )]
    ledger: std::sync::Mutex<Ledger>,
}

/// The memory of one server. Clones share it.
#[derive(Clone, Debug)]
pub struct MemoryPool(Arc<PoolState>);

impl MemoryPool {
    /// Creates an empty pool of `size` bytes.
    pub fn new(size: usize) -> MemoryPool {
        MemoryPool(Arc::new(PoolState {
            size,
            small_bytes: (size / 8192).next_power_of_two().min(SMALL_BYTES_MAX),
            is_under_pressure: false.into(),
            ledger: Ledger::default().into(),
        }))
    }

    pub fn size(&self) -> usize {
        self.0.size
    }

    /// The bytes that replication can use whatever the clients hold.
    pub fn floor_bytes(&self) -> usize {
        self.size() / 4
    }

    /// The unit to which charges are rounded down. Every connection can thus hold this much in each
    /// of its buffers, and pings and small requests never wait.
    pub fn small_bytes(&self) -> usize {
        self.0.small_bytes
    }

    /// The threshold for *ample* room. With less, the server limits a connection's read-ahead and
    /// pipelining, which only improve throughput. This is also the size of an address's first
    /// bytes.
    pub fn ample_bytes(&self) -> usize {
        (self.size() / 32).min(FRAME_BYTES_MAX)
    }

    /// False if every connection has [ample](MemoryPool::ample_bytes) room for every use.
    pub fn is_under_pressure(&self) -> bool {
        self.0.is_under_pressure.load(Relaxed)
    }

    pub fn usage(&self) -> Usage {
        self.ledger().all
    }

    /// The bytes that remain for all clients together.
    pub fn free_bytes(&self) -> usize {
        self.size()
            .saturating_sub(self.committed_bytes(&self.usage()))
    }

    /// The address whose connections hold the most, without their watches.
    pub fn largest_holder(&self) -> Option<(IpAddr, Usage)> {
        let ledger = self.ledger();
        let largest = ledger
            .addresses
            .iter()
            .max_by_key(|(_, usage)| usage.total());
        largest.map(|(address, usage)| (*address, *usage))
    }

    /// True if allocations that cannot wait, such as the responses to reads that a write overtakes,
    /// exceed the pool by a quarter. The part of an overdraft that only a raised `jute.maxbuffer`
    /// permits does not count.
    pub fn is_overdrawn(&self) -> bool {
        let held_bytes =
            |all: Usage| self.committed_bytes(&all) + all[Use::Overdraft].min(self.size() / 3);
        self.is_under_pressure() && held_bytes(self.usage()) > self.size() + self.size() / 4
    }

    /// Creates an empty charge that belongs to no connection.
    pub fn charge(&self, purpose: Use) -> Charge {
        Charge {
            pool: self.clone(),
            holder: None,
            purpose,
            bytes: 0,
        }
    }

    /// Returns the account of a client connection.
    pub fn account(&self, conn: ConnId, address: IpAddr) -> Account {
        Account {
            pool: self.clone(),
            holder: Holder {
                conn,
                address: client_key(address),
            },
        }
    }

    /// The bytes that are not available to clients. The overdraft does not count, because one slow
    /// reader of a huge response would otherwise stop all others. Neither do the requests beyond their
    /// cap, because reservations that are never filled would get readers evicted.
    fn committed_bytes(&self, all: &Usage) -> usize {
        let requests = all.inbound().min(self.request_cap());
        let clients = requests + all[Use::Spills] + all[Use::Responses];
        clients + all[Use::Replication].max(self.floor_bytes())
    }

    /// Requests have a cap, because a longer queue would not be served faster. It includes the
    /// reservations that are not filled yet.
    fn request_cap(&self) -> usize {
        self.size() / 8 * 3
    }

    fn inbound_free_bytes(&self, all: &Usage) -> usize {
        let free = self.size().saturating_sub(self.committed_bytes(all));
        free.min(self.request_cap().saturating_sub(all.inbound()))
    }

    /// The unused part of an address's *first bytes*: the minimum that it may allocate even in a
    /// full pool. The margins of [`fair_room`] cannot guarantee a minimum, because one address can
    /// consume them with an overdraft and with requests that grow when they are decoded. The sum
    /// over all addresses is capped, so that many addresses cannot exhaust the process's memory.
    fn first_room(&self, purpose: Use, address: &Usage) -> usize {
        let (own_bytes, all_bytes) = match purpose {
            Use::Requests => (address.inbound(), self.ledger().first_inbound_bytes),
            Use::Responses => (address[purpose], self.ledger().first_response_bytes),
            Use::Spills => (address[purpose], self.ledger().first_spill_bytes),
            _ => return 0,
        };
        let all_bytes_max = (self.size() / 8).min(8 * self.ample_bytes());
        let own_room = self.ample_bytes().saturating_sub(own_bytes);
        own_room.min(all_bytes_max.saturating_sub(all_bytes))
    }

    fn room(&self, purpose: Use, all: &Usage, address: &Usage, conn: &Usage) -> usize {
        let size = self.size();
        let free = size.saturating_sub(self.committed_bytes(all));
        // Each direction has its own margins, because requests release their memory only once their
        // responses have got some.
        match purpose {
            Use::ReadAhead | Use::Requests => {
                let free = self.inbound_free_bytes(all);
                fair_room(size, free, address.inbound(), conn.inbound())
            }
            Use::Responses => fair_room(size, free, address[purpose], conn[purpose]),
            _ => fair_room(size, free, address.total(), conn.total()),
        }
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.0.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Recomputes the sums of the ledger.
    pub(crate) fn check_invariants(&self) -> Result<(), Inconsistency> {
        let ledger = self.ledger();
        let addresses = || ledger.addresses.values();
        for purpose in Use::ALL {
            let of_conns: usize = ledger.conns.values().map(|usage| usage[purpose]).sum();
            let of_addresses = addresses().map(|usage| usage[purpose]).sum();
            require_eq(
                "addresses are charged for their connections",
                of_addresses,
                of_conns,
            )?;
            require(
                "the pool's total includes all connections",
                ledger.all[purpose] >= of_conns,
            )?;
        }
        let first = |bytes: fn(&Usage) -> usize| -> usize {
            addresses()
                .map(|usage| bytes(usage).min(self.ample_bytes()))
                .sum()
        };
        require_eq(
            "the pool counts the first bytes of each address",
            [
                ledger.first_inbound_bytes,
                ledger.first_response_bytes,
                ledger.first_spill_bytes,
            ],
            [
                first(Usage::inbound),
                first(|usage| usage[Use::Responses]),
                first(|usage| usage[Use::Spills]),
            ],
        )
    }
}

/// One connection's view of the pool.
#[derive(Clone, Debug)]
pub struct Account {
    pool: MemoryPool,
    holder: Holder,
}

impl Account {
    pub fn pool(&self) -> &MemoryPool {
        &self.pool
    }

    /// Creates an empty charge.
    pub fn charge(&self, purpose: Use) -> Charge {
        let mut charge = self.pool.charge(purpose);
        charge.holder = Some(self.holder);
        charge
    }

    pub fn usage(&self) -> Usage {
        self.pool
            .ledger()
            .conns
            .get(&self.holder.conn)
            .copied()
            .unwrap_or_default()
    }

    pub fn address_usage(&self) -> Usage {
        self.pool
            .ledger()
            .addresses
            .get(&self.holder.address)
            .copied()
            .unwrap_or_default()
    }

    /// The part of [`Account::room`] that remains in a full pool.
    pub fn first_room(&self, purpose: Use) -> usize {
        self.pool.first_room(purpose, &self.address_usage())
    }

    /// The most bytes that the connection may add for this use now.
    pub fn room(&self, purpose: Use) -> usize {
        let address = self.address_usage();
        let room = self
            .pool
            .room(purpose, &self.pool.usage(), &address, &self.usage());
        room.max(self.pool.first_room(purpose, &address))
    }

    pub fn has_ample_room(&self, purpose: Use) -> bool {
        !self.pool.is_under_pressure() || self.room(purpose) >= self.pool.ample_bytes()
    }

    /// True if the connection may add a request to those that are pending. That needs ample room,
    /// or unused first bytes of its address. Without the second case, a full pool would slow a
    /// light client indefinitely: the client would never wait for memory, and so trigger no
    /// eviction.
    pub fn may_pipeline(&self) -> bool {
        self.has_ample_room(Use::Requests)
            || self.pool.first_room(Use::Requests, &self.address_usage()) > 0
    }

    /// Limits output that is produced without asking first. Small responses always fit.
    pub fn limit_output(&self, bytes: usize) -> usize {
        if self.pool.is_under_pressure() {
            bytes.min(self.room(Use::Responses).max(self.pool.small_bytes()))
        } else {
            bytes
        }
    }
}

/// Memory that is charged to a pool until this value is dropped.
#[derive(Debug)]
pub struct Charge {
    pool: MemoryPool,
    holder: Option<Holder>,
    purpose: Use,
    bytes: usize,
}

impl Charge {
    /// The amount, rounded down to [`MemoryPool::small_bytes`].
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn pool(&self) -> &MemoryPool {
        &self.pool
    }

    /// The account of the connection that holds this charge, if any.
    pub fn account(&self) -> Option<Account> {
        Some(Account {
            pool: self.pool.clone(),
            holder: self.holder?,
        })
    }

    pub fn purpose(&self) -> Use {
        self.purpose
    }

    /// Moves the charge to another use.
    pub fn set_purpose(&mut self, purpose: Use) {
        let bytes = self.bytes;
        self.set(0);
        self.purpose = purpose;
        self.set(bytes);
    }

    /// Changes the amount, whether or not the pool has room.
    #[inline]
    pub fn set(&mut self, bytes: usize) {
        let bytes = bytes & !(self.pool.small_bytes() - 1);
        if bytes != self.bytes {
            self.update_ledger(bytes);
        }
    }

    fn update_ledger(&mut self, bytes: usize) {
        let pool = &self.pool;
        let mut ledger = pool.ledger();
        let update = |usage: &mut Usage| usage.replace(self.purpose, self.bytes, bytes);
        update(&mut ledger.all);
        if let Some(Holder { conn, address }) = self.holder {
            update_entry(&mut ledger.conns, conn, update);
            ledger.update_address(address, pool.ample_bytes(), update);
        }
        self.bytes = bytes;
        let size = pool.size();
        let free = pool.inbound_free_bytes(&ledger.all);
        let room_min = fair_room(size, free, size, size);
        pool.0
            .is_under_pressure
            .store(room_min < pool.ample_bytes(), Relaxed);
    }

    /// Checks that this is the charge for `bytes`.
    pub fn check(&self, invariant: &'static str, bytes: usize) -> Result<(), Inconsistency> {
        require_eq(
            invariant,
            self.bytes,
            bytes - bytes % self.pool.small_bytes(),
        )
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::invariant::assert_violates;
    use proptest::prelude::*;

    const MIB: usize = 1 << 20;

    fn account(pool: &MemoryPool, conn: u64, host: u8) -> Account {
        pool.account(ConnId(conn), [10, 0, 0, host].into())
    }

    /// Lets 100 connections of one address take items of 1 MiB until none has room.
    fn fill(pool: &MemoryPool, purpose: Use) -> Vec<Charge> {
        let accounts = (0..100)
            .cycle()
            .take(300)
            .map(|conn| account(pool, conn, 1));
        let take = |account: Account| {
            let mut charge = account.charge(purpose);
            charge.set(MIB);
            charge
        };
        accounts
            .filter(|account| account.room(purpose) >= MIB)
            .map(take)
            .collect()
    }

    #[test]
    fn a_greedy_address_leaves_room_for_other_addresses_and_for_its_own_light_connections() {
        let pool = MemoryPool::new(96 * MIB);
        let charges = fill(&pool, Use::Responses);
        assert_eq!(charges.len(), 59);
        assert!(pool.is_under_pressure());
        assert_eq!(account(&pool, 100, 1).room(Use::Responses), MIB / 2);
        assert!(account(&pool, 101, 2).room(Use::Responses) > 4 * MIB);
        drop(charges);
        assert!(!pool.is_under_pressure());
        assert_eq!(pool.usage().total(), 0);
        assert!(pool.largest_holder().is_none() && pool.ledger().conns.is_empty());
    }

    #[test]
    fn input_leaves_room_for_its_own_responses() {
        for purpose in [Use::Requests, Use::Spills] {
            let pool = MemoryPool::new(96 * MIB);
            let _charges = fill(&pool, purpose);
            assert!(account(&pool, 0, 1).room(Use::Responses) > 4 * MIB);
        }
    }

    #[test]
    fn watches_and_events_take_no_room() {
        for purpose in [Use::Watches, Use::Events] {
            let pool = MemoryPool::new(96 * MIB);
            let mut charge = pool.charge(purpose);
            charge.set(54 * MIB);
            assert_eq!(pool.free_bytes(), 72 * MIB);
        }
    }

    proptest! {
        #[test]
        fn fair_room_is_the_most_that_leaves_both_margins(free in 0..1600usize, address in 0..400usize, conn in 0..12usize) {
            let fits = |more: &usize| more + (address + more).min(200) + (16 * conn + more).min(100) <= free;
            prop_assert_eq!(fair_room(1600, free, address, conn), (0..1600).rfind(fits).unwrap_or(0));
        }
    }

    #[test]
    fn corrupt_state_is_reported() {
        let check = |words, corrupt: fn(&mut MemoryPool)| {
            let mut pool = MemoryPool::new(1 << 20);
            assert_eq!(pool.check_invariants(), Ok(()));
            corrupt(&mut pool);
            assert_violates(pool.check_invariants(), words);
        };
        check("first bytes", |pool| pool.ledger().first_spill_bytes += 1);
        check("addresses", |pool| {
            pool.ledger().conns.entry(ConnId(1)).or_default().0[0] = 1;
        });
    }
}
