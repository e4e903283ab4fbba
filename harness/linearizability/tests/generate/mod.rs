//! Generates histories of a register shared by busy clients, from a seed.
//!
//! The generator is deterministic across machines, and is used by benchmarks and tests. It
//! simulates a register in which every operation takes effect at a point within its interval, so a
//! history is linearizable unless `broken` or `stale` is set.

#![allow(dead_code)] // Not every test uses all of it.

pub mod rng;

use gamekeeper_linearizability::Operation;
use gamekeeper_linearizability::models::{NIL, RegisterOp, RegisterOutcome, Symbol};
use rng::Rng;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// The number of values for [`Values::Few`].
const FEW: u32 = 5;

/// Which values are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Values {
    /// Each write chooses one of five values.
    Few,
    /// A unique value per write.
    Distinct,
}

/// The parameters of the generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The number of clients, at least one. Each always has an operation in flight.
    pub clients: u32,
    /// The number of operations.
    pub operations: u32,
    /// The seed of the random number generator.
    pub seed: u64,
    /// Which values are written.
    pub values: Values,
    /// The number of indeterminate writes. Half of them take effect.
    pub indeterminate: u32,
    /// The percentage of operations that are compare-and-set operations.
    pub cas_percent: u32,
    /// Inserts one illegal read near the end.
    pub broken: bool,
    /// Serves reads from a lagging replica, which ZooKeeper allows but linearizability does not.
    pub stale: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            clients: 5,
            operations: 1000,
            seed: 1,
            values: Values::Few,
            indeterminate: 0,
            cas_percent: 10,
            broken: false,
            stale: false,
        }
    }
}

pub type Row = Operation<RegisterOp, RegisterOutcome>;

/// Generates a history. Values are symbols from 1 up, and rows are sorted by call time.
pub fn generate(settings: &Settings) -> Vec<Row> {
    let mut world = World::new(settings);
    while let Some(Reverse((_, step, index))) = world.agenda.pop() {
        match step {
            Step::Effect => world.effect(index),
            Step::Return => world.start_next(index),
        }
    }
    let mut rows = world.rows;
    if settings.broken {
        break_late(&mut rows);
    }
    rows.sort_by_key(|operation| operation.call);
    rows
}

/// The rows as tab-separated lines of one key, as the README describes them.
pub fn tsv(rows: &[Row]) -> String {
    let mut file = "# a register\n".to_owned();
    for operation in rows {
        let name = |symbol: Symbol| match symbol {
            NIL => "-".to_owned(),
            Symbol(number) => number.to_string(),
        };
        let request = match operation.op {
            RegisterOp::Read => "r\tx\t-\t-".to_owned(),
            RegisterOp::Write(value) => format!("w\tx\t{}\t-", name(value)),
            RegisterOp::Cas(from, to) => format!("c\tx\t{}\t{}", name(from), name(to)),
        };
        let response = match operation.outcome {
            Some(RegisterOutcome::Value(value)) => name(value),
            Some(RegisterOutcome::Swapped(swapped)) => u8::from(swapped).to_string(),
            Some(RegisterOutcome::Done) | None => "-".to_owned(),
        };
        let client = operation.client;
        let call = operation.call;
        let ret = operation.ret.unwrap_or(-1);
        file += &format!("{client}\t{call}\t{ret}\t{request}\t{response}\t-1\n");
    }
    file
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Effect,
    Return,
}

struct World<'a> {
    settings: &'a Settings,
    rng: Rng,
    rows: Vec<Row>,
    agenda: BinaryHeap<Reverse<(i64, Step, usize)>>,
    /// The value of the register after each write.
    past: Vec<Symbol>,
    /// The newest index into `past` that each client has seen.
    seen: Vec<usize>,
    written: u32,
    lost: u32,
    clients: u32,
}

impl<'a> World<'a> {
    fn new(settings: &'a Settings) -> Self {
        let mut world = World {
            settings,
            rng: Rng(settings.seed),
            rows: Vec::with_capacity(settings.operations as usize),
            agenda: BinaryHeap::new(),
            past: vec![NIL],
            seen: Vec::new(),
            written: 0,
            lost: 0,
            clients: 0,
        };
        for _ in 0..settings.clients {
            let begin = i64::from(world.below(100));
            world.enter(begin);
        }
        world
    }

    fn below(&mut self, bound: u32) -> u32 {
        self.rng.below(bound as usize) as u32
    }

    /// Adds a new client.
    fn enter(&mut self, at: i64) {
        let client = self.clients;
        self.clients += 1;
        self.seen.push(0);
        self.start(client, at);
    }

    fn start_next(&mut self, index: usize) {
        let operation = &self.rows[index];
        let client = operation.client;
        let ret = operation.ret.expect("the operation has returned");
        self.start(client, ret + 1);
    }

    fn start(&mut self, client: u32, call: i64) {
        if self.rows.len() >= self.settings.operations as usize {
            return;
        }
        let op = self.generate_op();
        let ret = call + 100 + i64::from(self.below(1000));
        let point = call + i64::from(self.below((ret - call) as u32 + 1));
        let index = self.rows.len();
        let left = self.settings.operations - index as u32;
        let lose = matches!(op, RegisterOp::Write(_))
            && self.lost < self.settings.indeterminate
            && (self.below(left) < 3 * (self.settings.indeterminate - self.lost));
        self.rows.push(Operation {
            client,
            call,
            ret: (!lose).then_some(ret),
            op,
            outcome: None,
        });
        if lose {
            self.lost += 1;
            if self.below(2) == 0 {
                let late = i64::from(self.below(20_000));
                self.agenda
                    .push(Reverse((point + late, Step::Effect, index)));
            }
            // The client of a lost write is replaced by a new client.
            self.enter(ret + 1);
            return;
        }
        self.agenda.push(Reverse((point, Step::Effect, index)));
        self.agenda.push(Reverse((ret, Step::Return, index)));
    }

    fn generate_op(&mut self) -> RegisterOp {
        let percent = self.below(100);
        if percent < 50 {
            return RegisterOp::Read;
        }
        if percent >= 50 + self.settings.cas_percent {
            return RegisterOp::Write(self.value());
        }
        let from = match self.settings.values {
            Values::Few => Symbol(1 + self.below(FEW)),
            Values::Distinct => *self.past.last().expect("there is an initial value"),
        };
        RegisterOp::Cas(from, self.value())
    }

    fn value(&mut self) -> Symbol {
        match self.settings.values {
            Values::Few => Symbol(1 + self.below(FEW)),
            Values::Distinct => {
                self.written += 1;
                Symbol(self.written)
            }
        }
    }

    fn effect(&mut self, index: usize) {
        let now = *self.past.last().expect("there is an initial value");
        let operation = &mut self.rows[index];
        let client = operation.client as usize;
        let outcome = match operation.op {
            RegisterOp::Read => {
                let newest = self.past.len() - 1;
                let lag = if self.settings.stale {
                    self.rng.below(6)
                } else {
                    0
                };
                let at = newest.saturating_sub(lag).max(self.seen[client]);
                self.seen[client] = at;
                operation.outcome = Some(RegisterOutcome::Value(self.past[at]));
                return;
            }
            RegisterOp::Write(value) => {
                self.past.push(value);
                RegisterOutcome::Done
            }
            RegisterOp::Cas(from, to) => {
                self.past.push(if from == now { to } else { now });
                RegisterOutcome::Swapped(from == now)
            }
        };
        if operation.ret.is_some() {
            operation.outcome = Some(outcome);
            self.seen[client] = self.past.len() - 1;
        }
    }
}

/// Makes a read in the last tenth of the history return a value that was definitely overwritten
/// before its call.
fn break_late(rows: &mut [Row]) {
    let from = rows.len() * 9 / 10;
    let Some(victim) = (from..rows.len()).find(|at| rows[*at].op == RegisterOp::Read) else {
        return;
    };
    let call = rows[victim].call;
    let ret = rows[victim].ret.expect("reads always complete");
    let value_of = |op: &RegisterOp| match op {
        RegisterOp::Read => None,
        RegisterOp::Write(value) | RegisterOp::Cas(_, value) => Some(*value),
    };
    // A write may be visible to the read unless it returned more than twice the maximum latency
    // before the read was called, or was called after the read returned.
    let visible = |row: &&Row| row.call <= ret && row.ret.is_none_or(|ret| ret >= call - 2200);
    let seen: Vec<Symbol> = rows
        .iter()
        .filter(visible)
        .filter_map(|row| value_of(&row.op))
        .collect();
    let older = rows
        .iter()
        .filter_map(|row| value_of(&row.op))
        .find(|value| !seen.contains(value));
    let stale = older.unwrap_or(Symbol(u32::MAX));
    rows[victim].outcome = Some(RegisterOutcome::Value(stale));
}
