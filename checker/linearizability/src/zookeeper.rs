//! Registers with zxids, checked against ZooKeeper's guarantees: writes are linearizable, and reads
//! may lag but never go back. A client counts as a session.
//!
//! `gamekeeper-checker` cannot check these histories, because it needs a Stat and a zxid in every
//! response, and ZooKeeper has no compare-and-set by value.
//!
//! The zxid order is checked first: against real time, against each client's call order, and by
//! replaying it. Operations without a zxid (because there was no response, or the zxid was not
//! recorded) are then placed between the others by a search, key by key. Finally, the complete
//! order is checked again.
//!
//! | verdict | meaning |
//! |---|---|
//! | `Valid` | there is an order that passed all checks, even if the zxids were wrong |
//! | `Invalid` | the order of the zxids is wrong, or the operations of one key without a zxid do not fit into it. Without zxids another order may explain the responses |
//! | `Unknown` | the budget ran out, or each key has an order, but these contradict each other |

use super::models::{Keyed, Register, RegisterOp, RegisterOutcome, Symbol};
use super::{
    Budget, Linearization, Model, Operation, OperationOf, Property, Verdict, Violation,
    check_within, malformed,
};
use rustc_hash::FxHashMap;
use std::collections::BTreeMap;

/// An operation of a map of registers.
type Op = OperationOf<Keyed<Register>>;

/// An invalid or an unknown verdict.
type Failed = Box<Verdict>;

/// A position in the zxid order: `2 * zxid` for an operation that changes the state, and `2 * zxid
/// + 1` for one that only observes it.
type Place = i128;

/// Checks `history`. `zxids` has one entry per operation, `None` if it is unknown. Also returns the
/// number of visited configurations.
///
/// # Panics
/// If the lengths differ.
pub fn check_zookeeper(
    model: &Keyed<Register>,
    history: &[Op],
    zxids: &[Option<i64>],
    budget: &Budget,
) -> (Verdict, u64) {
    assert_eq!(
        history.len(),
        zxids.len(),
        "expected one zxid per operation"
    );
    if let Some(malformed) = malformed(history) {
        return (malformed, 0);
    }
    let (order, mut visited) = (
        ZxidOrder {
            model,
            history,
            zxids,
        },
        0,
    );
    let verdict = match order.find(budget, &mut visited) {
        Ok(operations) => Verdict::Valid(Linearization {
            operations,
            visited,
        }),
        Err(failed) => *failed,
    };
    (verdict, visited)
}

fn broken(property: Property, operations: &[u32], reason: impl Into<String>) -> Failed {
    let violation = Violation::new(property, operations, reason);
    Box::new(Verdict::Invalid(Box::new(violation)))
}

fn is_transaction(operation: &Op) -> bool {
    operation.op.1 != RegisterOp::Read
}

/// Returns true for a write that may have taken effect. A failed compare-and-set has its own zxid
/// in ZooKeeper, but some recorders report the zxid of the state that it observed, which need not
/// be unique.
fn is_effective(operation: &Op) -> bool {
    is_transaction(operation) && operation.outcome != Some(RegisterOutcome::Swapped(false))
}

struct ZxidOrder<'a> {
    model: &'a Keyed<Register>,
    history: &'a [Op],
    zxids: &'a [Option<i64>],
}

impl ZxidOrder<'_> {
    fn find(&self, budget: &Budget, visited: &mut u64) -> Result<Vec<u32>, Failed> {
        let all = 0..self.history.len() as u32;
        let (mut order, mut unplaced): (Vec<u32>, Vec<u32>) =
            all.partition(|index| self.place(*index).is_some());
        order.sort_by_key(|index| (self.place(*index), self.op(*index).call));
        let one_place = |pair: &&[u32]| self.place(pair[0]) == self.place(pair[1]);
        let mut same = order.windows(2).filter(one_place);
        if let Some(pair) = same.find(|pair| is_effective(self.op(pair[0]))) {
            let reason = "two transactions have the same zxid";
            return Err(broken(Property::ZxidSanity, &[pair[1], pair[0]], reason));
        }
        self.real_time(&order)?;
        let clients = self.sessions(&order)?;
        // A read without a response constrains nothing.
        unplaced.retain(|index| is_transaction(self.op(*index)) || self.op(*index).ret.is_some());
        if unplaced.is_empty() {
            self.replay(&order)?;
            return Ok(order);
        }
        let bounds = Bounds::new(self, &order, clients);
        self.place_all(&order, &unplaced, &bounds, budget, visited)
    }

    fn op(&self, index: u32) -> &Op {
        &self.history[index as usize]
    }

    /// Returns the place of a completed operation that has a zxid.
    fn place(&self, index: u32) -> Option<Place> {
        let (operation, zxid) = (self.op(index), self.zxids[index as usize]?);
        let place = 2 * Place::from(zxid) + Place::from(!is_effective(operation));
        operation.ret.map(|_| place)
    }

    /// Checks real-time order: a write is never placed before an operation that returned before the
    /// write was called.
    fn real_time(&self, order: &[u32]) -> Result<(), Failed> {
        let mut latest = (i64::MIN, 0);
        for index in order {
            let operation = self.op(*index);
            if is_transaction(operation) {
                latest = latest.max((operation.call, *index));
            }
            if operation.ret.is_some_and(|ret| ret < latest.0) {
                let property = if is_transaction(operation) {
                    Property::LinearizableWrites
                } else {
                    Property::NoFutureReads
                };
                let reason =
                    "it returned before the call of a transaction that precedes it in zxid order";
                return Err(broken(property, &[*index, latest.1], reason));
            }
        }
        Ok(())
    }

    /// Checks that each client's zxids never decrease, and that they increase at its writes. Calls
    /// with the same timestamp are unordered. Returns the calls of each client.
    fn sessions(&self, order: &[u32]) -> Result<Clients, Failed> {
        let mut clients = Clients::new();
        for index in order {
            let (operation, place) = (self.op(*index), self.place(*index));
            let calls = clients.entry(operation.client).or_default();
            calls.push((operation.call, place.expect("it is in the order"), *index));
        }
        for calls in clients.values_mut() {
            calls.sort_unstable();
            for pair in calls.windows(2) {
                let ((.., last), (.., index)) = (pair[0], pair[1]);
                let (before, now) = (pair[0].1 / 2, pair[1].1 / 2);
                if now > before || (now == before && !is_effective(self.op(index))) {
                    continue;
                }
                let property = match (self.op(last).op.1, self.op(index).op.1) {
                    (RegisterOp::Read, _) => Property::MonotonicReads,
                    (_, RegisterOp::Read) => Property::ReadYourWrites,
                    _ => Property::SessionFifo,
                };
                let reason =
                    format!("its zxid is {now}, but the client's previous call had zxid {before}");
                return Err(broken(property, &[index, last], reason));
            }
        }
        Ok(clients)
    }

    /// Replays the order and checks every outcome.
    fn replay(&self, order: &[u32]) -> Result<(), Failed> {
        // By key: the value, and the operation that wrote it.
        let mut states: FxHashMap<Symbol, (Symbol, Option<u32>)> = FxHashMap::default();
        for index in order {
            let operation = self.op(*index);
            let key = operation.op.0;
            let state = states.entry(key);
            let state = state.or_insert_with(|| (self.model.start(&key), None));
            let outcome = operation.outcome.as_ref();
            match self.model.step(&state.0, &operation.op, outcome) {
                Some(after) => state.0 = after,
                None => return Err(self.illegal(*index, state.0, state.1)),
            }
            if is_effective(operation) {
                state.1 = Some(*index);
            }
        }
        Ok(())
    }

    /// Builds the violation for operation `index`, whose outcome is illegal in `state`. `last`
    /// wrote or observed that state.
    fn illegal(&self, index: u32, state: Symbol, last: Option<u32>) -> Failed {
        let operation = self.op(index);
        let zxid = |index: u32| self.zxids[index as usize];
        let property = match last {
            Some(last) if !is_transaction(operation) && zxid(last) == zxid(index) => {
                Property::ReplicasAgree
            }
            _ => property_of(operation),
        };
        let words = self
            .model
            .describe_operation(&operation.op, operation.outcome.as_ref());
        let state = self.model.describe_state(&state);
        let place =
            zxid(index).map_or("at that point".to_owned(), |zxid| format!("at zxid {zxid}"));
        let client = operation.client;
        let reason =
            format!("{place} the register holds {state}, but client {client} observed {words}");
        let operations: Vec<u32> = [index].into_iter().chain(last).collect();
        let mut violation = Violation::new(property, &operations, reason);
        violation.states = vec![state];
        Box::new(Verdict::Invalid(Box::new(violation)))
    }

    /// Places the operations without a zxid, and checks the whole order.
    fn place_all(
        &self,
        order: &[u32],
        unplaced: &[u32],
        bounds: &Bounds,
        budget: &Budget,
        visited: &mut u64,
    ) -> Result<Vec<u32>, Failed> {
        let mut keys: BTreeMap<Symbol, [Vec<u32>; 2]> = BTreeMap::new();
        for (kind, indices) in [order, unplaced].into_iter().enumerate() {
            for index in indices {
                let key = self.op(*index).op.0;
                keys.entry(key).or_default()[kind].push(*index);
            }
        }
        let (mut placed, mut unknown) = (Vec::new(), None);
        for [fixed, unplaced] in keys.values() {
            if unplaced.is_empty() {
                self.replay(fixed)?;
                continue;
            }
            let left = Budget {
                configurations: budget.configurations.saturating_sub(*visited),
                ..*budget
            };
            match self.place_key(fixed, unplaced, bounds, &left, visited) {
                Ok(found) => placed.extend(found),
                Err(failed) => match *failed {
                    Verdict::Unknown(reason) => drop(unknown.get_or_insert(reason)),
                    invalid => return Err(Box::new(invalid)),
                },
            }
        }
        let count = unplaced.len();
        if let Some(reason) = unknown {
            let reason = format!("{reason}, placing {count} operations without zxid");
            return Err(Box::new(Verdict::Unknown(reason)));
        }
        // No operation comes before an earlier call of its client.
        placed.sort_by_key(|(_, index)| self.op(*index).call);
        let mut latest: FxHashMap<u32, Position> = FxHashMap::default();
        for (position, index) in &mut placed {
            let last = latest.entry(self.op(*index).client).or_insert(*position);
            *position = (*position).max(*last);
            *last = *position;
        }
        placed.extend(order.iter().map(|index| {
            let place = self.place(*index).expect("it is in the order");
            ((place, false, self.op(*index).call), *index)
        }));
        placed.sort_by_key(|(position, _)| *position);
        let order: Vec<u32> = placed.into_iter().map(|(_, index)| index).collect();
        if self.real_time(&order).is_ok()
            && self.in_session_order(&order)
            && self.replay(&order).is_ok()
        {
            Ok(order)
        } else {
            Err(Box::new(Verdict::Unknown(format!(
                "{count} operations have no zxid: each key has an order, but these are mutually inconsistent"
            ))))
        }
    }

    /// Returns true if the order respects each client's call order.
    fn in_session_order(&self, order: &[u32]) -> bool {
        // For each client, the latest calls so far: of reads and of writes.
        let mut latest: FxHashMap<u32, [i64; 2]> = FxHashMap::default();
        order.iter().all(|index| {
            let operation = self.op(*index);
            let [read, wrote] = latest.entry(operation.client).or_insert([i64::MIN; 2]);
            // An indeterminate operation gives no evidence of what its client has seen.
            let holds =
                *wrote <= operation.call && (operation.ret.is_none() || *read <= operation.call);
            let own = if is_transaction(operation) {
                wrote
            } else {
                read
            };
            *own = operation.call.max(*own);
            holds
        })
    }

    /// Places the operations of one key without a zxid, by a linearizability search. In that search
    /// the n-th zxid of the key is the time 4n, and the times between are for the operations to be
    /// placed.
    fn place_key(
        &self,
        fixed: &[u32],
        unplaced: &[u32],
        bounds: &Bounds,
        budget: &Budget,
        visited: &mut u64,
    ) -> Result<Vec<(Position, u32)>, Failed> {
        let (mut history, mut names, mut zxids) = (Vec::new(), Vec::new(), Vec::new());
        let mut add = |index: u32, call: i64, ret: Option<i64>| {
            let operation = self.op(index).clone();
            history.push(Operation {
                call,
                ret,
                ..operation
            });
            names.push(index);
        };
        for moment in fixed.chunk_by(|a, b| self.zxids[*a as usize] == self.zxids[*b as usize]) {
            let time = 4 * zxids.len() as i64;
            for index in self.agree(moment)? {
                add(index, time, Some(time));
            }
            zxids.push(2 * Place::from(self.zxids[moment[0] as usize].unwrap_or_default()));
        }
        for index in unplaced {
            let (low, high) = bounds.of(self, *index);
            let completed = self.op(*index).ret.is_some();
            if low < high {
                let after = zxids.partition_point(|zxid| *zxid <= low) as i64;
                let before = zxids.partition_point(|zxid| *zxid < high) as i64;
                add(*index, 4 * after - 3, completed.then_some(4 * before - 1));
            } else if completed {
                let reason = "no position in the zxid order lies between the operations that must precede it and those that must follow it";
                return Err(broken(Property::LinearizableWrites, &[*index], reason));
            }
        }
        let (verdict, more) = check_within(self.model, &history, budget);
        *visited += more;
        let found = match verdict {
            Verdict::Valid(found) => found.operations,
            Verdict::Invalid(mut violation) => {
                let with = violation.with.iter_mut().map(|(at, _)| at);
                for at in with.chain([&mut violation.operation]) {
                    *at = names[*at] as usize;
                }
                violation.property = property_of(&self.history[violation.operation]);
                violation.returned = None;
                return Err(Box::new(Verdict::Invalid(violation)));
            }
            undecided => return Err(Box::new(undecided)),
        };
        let mut position = (Place::MIN, false, i64::MIN);
        let mut placed = Vec::new();
        for at in found {
            let index = names[at as usize];
            if let Some(place) = self.place(index) {
                position = (place | 1, false, i64::MIN);
                continue;
            }
            let (low, _) = bounds.of(self, index);
            if position.0 < low | 1 {
                position = (low | 1, false, i64::MIN);
            }
            let operation = self.op(index);
            position.1 |= is_effective(operation);
            position.2 = position.2.max(operation.call);
            placed.push((position, index));
        }
        Ok(placed)
    }

    /// Checks that operations at the same zxid agree on the value of a key. Returns a subset that
    /// represents all of them.
    fn agree(&self, moment: &[u32]) -> Result<Vec<u32>, Failed> {
        let value = |index: &u32| match (self.op(*index).op.1, self.op(*index).outcome) {
            (RegisterOp::Read, Some(RegisterOutcome::Value(value))) => Some(value),
            (RegisterOp::Write(value), _) => Some(value),
            (RegisterOp::Cas(_, value), Some(RegisterOutcome::Swapped(true))) => Some(value),
            (RegisterOp::Read | RegisterOp::Cas(..), _) => None,
        };
        let witness = moment
            .iter()
            .find_map(|index| Some((*index, value(index)?)));
        let Some((first, state)) = witness else {
            return Ok(moment.to_vec());
        };
        for index in moment.iter().filter(|index| **index != first) {
            let operation = self.op(*index);
            let outcome = operation.outcome.as_ref();
            if self.model.step(&state, &operation.op, outcome).is_none() {
                return Err(self.illegal(*index, state, Some(first)));
            }
        }
        Ok(vec![first])
    }
}

/// Returns the property that is violated if the operation's outcome is illegal.
fn property_of(operation: &Op) -> Property {
    match operation.op.1 {
        RegisterOp::Cas(..) => Property::ConditionalWrites,
        RegisterOp::Write(_) => Property::LinearizableWrites,
        RegisterOp::Read => Property::OneOrder,
    }
}

/// For each client: time of call, place and index of its operations with a zxid, sorted by call.
type Clients = BTreeMap<u32, Vec<(i64, Place, u32)>>;

/// The position of a placed operation: its place, whether it comes after a write that was placed
/// there too, and the latest call there.
type Position = (Place, bool, i64);

/// The bounds for the places of operations without a zxid.
struct Bounds {
    /// The return times of completed operations, sorted, each with the greatest place so far.
    returned: Vec<(i64, Place)>,
    /// The call times of writes, sorted, each with the least place from there on.
    called: Vec<(i64, Place)>,
    clients: Clients,
}

impl Bounds {
    fn new(zxids: &ZxidOrder, order: &[u32], clients: Clients) -> Self {
        let (mut returned, mut called) = (Vec::with_capacity(order.len()), Vec::new());
        for index in order {
            let (operation, place) = (zxids.op(*index), zxids.place(*index).unwrap_or_default());
            returned.extend(operation.ret.map(|ret| (ret, place)));
            if is_transaction(operation) {
                called.push((operation.call, place));
            }
        }
        returned.sort_unstable();
        called.sort_unstable();
        let mut greatest = Place::MIN;
        for (_, place) in &mut returned {
            greatest = greatest.max(*place);
            *place = greatest;
        }
        let mut least = Place::MAX;
        for (_, place) in called.iter_mut().rev() {
            least = least.min(*place);
            *place = least;
        }
        Bounds {
            returned,
            called,
            clients,
        }
    }

    /// Returns the lower and upper bound for the place of operation `index`.
    fn of(&self, zxids: &ZxidOrder, index: u32) -> (Place, Place) {
        let operation = zxids.op(index);
        let (mut low, mut high) = (Place::MIN, Place::MAX - 1);
        if is_transaction(operation) {
            let before = self
                .returned
                .partition_point(|(ret, _)| *ret < operation.call);
            low = before
                .checked_sub(1)
                .map_or(low, |last| self.returned[last].1);
        }
        if let Some(ret) = operation.ret {
            let later = self.called.partition_point(|(call, _)| *call <= ret);
            high = self.called.get(later).map_or(high, |(_, place)| *place);
        }
        let calls = self
            .clients
            .get(&operation.client)
            .map_or(&[][..], Vec::as_slice);
        // Calls with the same timestamp are unordered.
        let earlier = calls.partition_point(|(call, ..)| *call < operation.call);
        let later = calls.partition_point(|(call, ..)| *call <= operation.call);
        if let Some(last) = earlier.checked_sub(1) {
            low = low.max(calls[last].1);
        }
        // An indeterminate operation gives no evidence of what its client has seen.
        let binds = |(.., next): &&(i64, Place, u32)| {
            operation.ret.is_some() || is_transaction(zxids.op(*next))
        };
        if let Some((_, place, _)) = calls[later..].iter().find(binds) {
            high = high.min(*place);
        }
        // A read fits between operations with the same zxid, but a write does not.
        if is_effective(operation) {
            (low | 1, high & !1)
        } else {
            (low & !1, high + (high & 1))
        }
    }
}
