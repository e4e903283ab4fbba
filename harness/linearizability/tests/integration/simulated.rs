//! Checks that the search accepts long histories of a simulated, correct object.
//!
//! Each operation in these single-object histories takes effect at a point within its interval, so
//! they are valid for any number of clients, latency, values and lost responses. Long histories
//! reach complex interleavings that the short random histories of `linear.rs` rarely contain.
//!
//! ```sh
//! SIMULATED=0..5000 cargo test --release -p gamekeeper-linearizability --test integration -- --include-ignored simulated    # more of them
//! ```

use crate::linear::{cas, read, register_response, text_response, write};
use crate::rng;
use gamekeeper_linearizability::models::{Register, RegisterOp, Symbol, Text, TextOp};
use gamekeeper_linearizability::{Model, Operation, OperationOf, Verdict, check};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::ops::Range;
use std::sync::Arc;

/// The number of operations per history.
const OPERATIONS: usize = 1000;

/// The default seeds for each kind of object.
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
    fn generated(rng: &mut SmallRng) -> Self {
        let mut one_of = |from: &[u32]| from[rng.random_range(0..from.len())];
        Workload {
            clients: one_of(&[2, 3, 5, 5, 8]) as usize,
            latency_max: i64::from(one_of(&[3, 20, 300])),
            lost_one_in: one_of(&[500, u32::MAX]),
            values: one_of(&[2, 3, 5, 100]),
            reads: one_of(&[10, 30, 50]),
            depend: one_of(&[5, 10, 30, 45]),
        }
    }

    /// Returns the linearization point, client, call and return of each operation, sorted by
    /// linearization point.
    fn intervals(&self, rng: &mut SmallRng) -> Vec<(i64, u32, i64, i64)> {
        let mut free = vec![0; self.clients];
        let mut generated = Vec::with_capacity(OPERATIONS);
        for _ in 0..OPERATIONS {
            let (client, _) = free.iter().enumerate().min_by_key(|(_, at)| **at).unwrap();
            let slow = if rng.random_ratio(1, 8) { 10 } else { 1 };
            let call: i64 = free[client] + 1;
            let ret = call + rng.random_range(0..=self.latency_max * slow);
            free[client] = ret;
            generated.push((rng.random_range(call..=ret), client as u32, call, ret));
        }
        generated.sort();
        generated
    }
}

/// Simulates the model's object with the operations that `generate_op` generates.
fn simulate<M: Model<Key = ()>>(
    model: &M,
    workload: &Workload,
    rng: &mut SmallRng,
    generate_op: impl Fn(&M::State, &mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) -> Vec<OperationOf<M>> {
    let mut state = model.start(&());
    let mut history = Vec::with_capacity(OPERATIONS);
    for (_, client, call, ret) in workload.intervals(rng) {
        let op = generate_op(&state, rng);
        let outcome = respond(&state, &op);
        let lost = rng.random_ratio(1, workload.lost_one_in);
        if !lost || rng.random() {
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

fn symbol(workload: &Workload, rng: &mut SmallRng) -> Symbol {
    Symbol(rng.random_range(1..=workload.values))
}

#[test]
fn registers_are_valid() {
    for seed in rng::seeds("SIMULATED", SEEDS) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let workload = Workload::generated(&mut rng);
        let generate_op = |state: &Symbol, rng: &mut SmallRng| match rng.random_range(0..100) {
            percent if percent < workload.reads => RegisterOp::Read,
            percent if percent < workload.reads + workload.depend => {
                let from = if rng.random() {
                    *state
                } else {
                    symbol(&workload, rng)
                };
                RegisterOp::Cas(from, symbol(&workload, rng))
            }
            _ => RegisterOp::Write(symbol(&workload, rng)),
        };
        let model = Register::default();
        let history = simulate(&model, &workload, &mut rng, generate_op, register_response);
        let verdict = check(&model, &history);
        assert_eq!(verdict.word(), "valid", "seed {seed}: {verdict:?}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored simulated_histories_of_the_text_model_are_valid"]
fn simulated_histories_of_the_text_model_are_valid() {
    for seed in rng::seeds("SIMULATED", SEEDS) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let workload = Workload::generated(&mut rng);
        let word = |rng: &mut SmallRng| symbol(&workload, rng).0.to_string().into();
        let generate_op = |state: &Arc<str>, rng: &mut SmallRng| match rng.random_range(0..100) {
            percent if percent < workload.reads => TextOp::Get,
            // Limit appends, so that the string does not grow without bound.
            percent if percent < workload.reads + workload.depend && state.len() < 6 => {
                TextOp::Append(word(rng))
            }
            _ => TextOp::Put(word(rng)),
        };
        let history = simulate(&Text, &workload, &mut rng, generate_op, text_response);
        let verdict = check(&Text, &history);
        assert_eq!(verdict.word(), "valid", "seed {seed}: {verdict:?}");
    }
}

/// Client 0 overwrites the register with its current value. That looks like a no-op, but it hides
/// client 3's write, which would otherwise make the second compare-and-set fail. A long run with
/// five clients and five values found this case.
#[test]
fn write_of_the_current_value_may_overwrite_a_concurrent_write() {
    let history = [
        write(0, 0, Some(60), 2),
        cas(1, (10, 30), 3, 2, true),
        write(2, 11, Some(29), 3),
        cas(4, (12, 40), 2, 3, true),
        write(3, 31, Some(50), 7),
        read(5, (70, 80), 3),
    ];
    let verdict = check(&Register::default(), &history);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}
