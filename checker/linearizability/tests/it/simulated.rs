//! Long simulated histories are always valid.
//!
//! Each operation in these single-object histories takes effect at a point within its interval, so
//! they are valid for any number of clients, latency, values and lost responses. Long histories
//! reach complex interleavings that the short random histories of `linear.rs` rarely contain.
//!
//! ```sh
//! SIMULATED=0..5000 cargo test --release -p gamekeeper-linearizability --test it simulated    # more of them
//! ```

use crate::dice;
use gamekeeper_linearizability::models::{
    Register, RegisterOp, RegisterOutcome, Symbol, Text, TextOp, TextOutcome,
};
use gamekeeper_linearizability::{Model, Operation, OperationOf, Verdict, check};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::sync::Arc;

/// The number of operations per history.
const OPERATIONS: usize = 1000;

/// Seeds for each object in an ordinary run.
const SEEDS: Range<u64> = 0..12;

/// The parameters of a simulated workload.
struct Workload {
    clients: usize,
    /// Maximum latency of an ordinary operation.
    latency_max: i64,
    /// One in this many responses is lost.
    lost_one_in: u32,
    /// The number of distinct values.
    values: u32,
    /// The percentages of reads and of other operations that depend on the state.
    reads: u32,
    depend: u32,
}

impl Workload {
    fn generated(dice: &mut SmallRng) -> Self {
        let mut one_of = |from: &[u32]| from[dice.random_range(0..from.len())];
        Workload {
            clients: one_of(&[2, 3, 5, 5, 8]) as usize,
            latency_max: i64::from(one_of(&[3, 20, 300])),
            lost_one_in: one_of(&[500, u32::MAX]),
            values: one_of(&[2, 3, 5, 100]),
            reads: one_of(&[10, 30, 50]),
            depend: one_of(&[5, 10, 30, 45]),
        }
    }

    /// Returns the linearization point, client, call and return of each operation, in point order.
    fn intervals(&self, dice: &mut SmallRng) -> Vec<(i64, u32, i64, i64)> {
        let mut free = vec![0; self.clients];
        let mut generated = Vec::with_capacity(OPERATIONS);
        for _ in 0..OPERATIONS {
            let (client, _) = free.iter().enumerate().min_by_key(|(_, at)| **at).unwrap();
            let slow = if dice.random_ratio(1, 8) { 10 } else { 1 };
            let call: i64 = free[client] + 1;
            let ret = call + dice.random_range(0..=self.latency_max * slow);
            free[client] = ret;
            generated.push((dice.random_range(call..=ret), client as u32, call, ret));
        }
        generated.sort();
        generated
    }
}

/// Simulates the model's object with the operations that `ask` generates.
fn simulate<M: Model<Key = ()>>(
    model: &M,
    workload: &Workload,
    dice: &mut SmallRng,
    ask: impl Fn(&M::State, &mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) -> Vec<OperationOf<M>> {
    let mut state = model.start(&());
    let mut history = Vec::with_capacity(OPERATIONS);
    for (_, client, call, ret) in workload.intervals(dice) {
        let op = ask(&state, dice);
        let outcome = respond(&state, &op);
        let lost = dice.random_ratio(1, workload.lost_one_in);
        if !lost || dice.random() {
            state = model
                .step(&state, &op, Some(&outcome))
                .expect("the model accepts its own outcome");
        }
        history.push(Operation {
            client,
            call,
            ret: (!lost).then_some(ret),
            op,
            outcome: (!lost).then_some(outcome),
        });
    }
    history
}

fn symbol(workload: &Workload, dice: &mut SmallRng) -> Symbol {
    Symbol(dice.random_range(1..=workload.values))
}

#[test]
fn registers_are_valid() {
    for seed in dice::seeds("SIMULATED", SEEDS) {
        let mut dice = SmallRng::seed_from_u64(seed);
        let workload = Workload::generated(&mut dice);
        let ask = |state: &Symbol, dice: &mut SmallRng| match dice.random_range(0..100) {
            percent if percent < workload.reads => RegisterOp::Read,
            percent if percent < workload.reads + workload.depend => {
                let from = if dice.random() {
                    *state
                } else {
                    symbol(&workload, dice)
                };
                RegisterOp::Cas(from, symbol(&workload, dice))
            }
            _ => RegisterOp::Write(symbol(&workload, dice)),
        };
        let respond = |state: &Symbol, op: &RegisterOp| match op {
            RegisterOp::Read => RegisterOutcome::Value(*state),
            RegisterOp::Write(_) => RegisterOutcome::Done,
            RegisterOp::Cas(from, _) => RegisterOutcome::Swapped(from == state),
        };
        let history = simulate(&Register::default(), &workload, &mut dice, ask, respond);
        let verdict = check(&Register::default(), &history);
        assert!(
            matches!(verdict, Verdict::Valid(_)),
            "seed {seed}: {verdict:?}"
        );
    }
}

#[test]
fn texts_are_valid() {
    for seed in dice::seeds("SIMULATED", SEEDS) {
        let mut dice = SmallRng::seed_from_u64(seed);
        let workload = Workload::generated(&mut dice);
        let word = |dice: &mut SmallRng| symbol(&workload, dice).0.to_string().into();
        let ask = |state: &Arc<str>, dice: &mut SmallRng| match dice.random_range(0..100) {
            percent if percent < workload.reads => TextOp::Get,
            // Limit appends, so that the string does not grow without bound.
            percent if percent < workload.reads + workload.depend && state.len() < 6 => {
                TextOp::Append(word(dice))
            }
            _ => TextOp::Put(word(dice)),
        };
        let respond = |state: &Arc<str>, op: &TextOp| match op {
            TextOp::Get => TextOutcome::Text(state.clone()),
            TextOp::Put(_) | TextOp::Append(_) => TextOutcome::Done,
        };
        let history = simulate(&Text, &workload, &mut dice, ask, respond);
        let verdict = check(&Text, &history);
        assert!(
            matches!(verdict, Verdict::Valid(_)),
            "seed {seed}: {verdict:?}"
        );
    }
}

/// Client 0 overwrites the register with its current value. That looks like a no-op, but it hides
/// client 3's write, which would otherwise make the second compare-and-set fail. Found by a long
/// run with five clients and five values.
#[test]
fn an_overwrite_that_changes_nothing_hides_others() {
    let did = |client, call, ret, op, outcome| Operation {
        client,
        call,
        ret: Some(ret),
        op,
        outcome: Some(outcome),
    };
    let write = |value| RegisterOp::Write(Symbol(value));
    let swap = |from, to| RegisterOp::Cas(Symbol(from), Symbol(to));
    let history = [
        did(0, 0, 60, write(2), RegisterOutcome::Done),
        did(1, 10, 30, swap(3, 2), RegisterOutcome::Swapped(true)),
        did(2, 11, 29, write(3), RegisterOutcome::Done),
        did(4, 12, 40, swap(2, 3), RegisterOutcome::Swapped(true)),
        did(3, 31, 50, write(7), RegisterOutcome::Done),
        did(
            5,
            70,
            80,
            RegisterOp::Read,
            RegisterOutcome::Value(Symbol(3)),
        ),
    ];
    let verdict = check(&Register::default(), &history);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}
