//! Compares the generic search with an enumerator that tries every order.
//!
//! The tests generate thousands of small random histories for every model, and mutate half of them.
//! The verdicts must be equal, and the order of every valid verdict must satisfy the enumerator's
//! own rules.

use crate::generate::{Settings, Values, generate};
use crate::{rng, size};
use gamekeeper_linearizability::models::{
    Mutex, MutexOp, NIL, Queue, QueueOp, QueueOutcome, Register, RegisterOp, RegisterOutcome, Set,
    SetOp, SetOutcome, Symbol, Text, TextOp, TextOutcome,
};
use gamekeeper_linearizability::{
    Budget, Class, Inconclusive, Model, Operation, OperationOf, Verdict, check, check_within,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};

/// The environment variable that selects the seeds, as `A..B`.
pub const SEEDS: &str = "LINEAR_SEEDS";

/// Maximum number n of operations per random history. The enumerator tries up to n! orders.
const OPERATIONS_MAX: usize = 6;

/// Builds an operation, which has an outcome only if it returned.
fn operation<O, R>(client: u32, call: i64, ret: Option<i64>, op: O, outcome: R) -> Operation<O, R> {
    let outcome = ret.map(|_| outcome);
    Operation {
        client,
        call,
        ret,
        op,
        outcome,
    }
}

fn completed<O, R>(client: u32, (call, ret): (i64, i64), op: O, outcome: R) -> Operation<O, R> {
    operation(client, call, Some(ret), op, outcome)
}

/// A write of a register, which is indeterminate if `ret` is None.
pub fn write(client: u32, call: i64, ret: Option<i64>, value: u32) -> OperationOf<Register> {
    let op = RegisterOp::Write(Symbol(value));
    operation(client, call, ret, op, RegisterOutcome::Done)
}

pub fn read(client: u32, time: (i64, i64), value: u32) -> OperationOf<Register> {
    let outcome = RegisterOutcome::Value(Symbol(value));
    completed(client, time, RegisterOp::Read, outcome)
}

pub fn cas(client: u32, time: (i64, i64), from: u32, to: u32, ok: bool) -> OperationOf<Register> {
    let op = RegisterOp::Cas(Symbol(from), Symbol(to));
    completed(client, time, op, RegisterOutcome::Swapped(ok))
}

pub fn register_response(state: &Symbol, op: &RegisterOp) -> RegisterOutcome {
    match op {
        RegisterOp::Read => RegisterOutcome::Value(*state),
        RegisterOp::Write(_) => RegisterOutcome::Done,
        RegisterOp::Cas(from, _) => RegisterOutcome::Swapped(from == state),
    }
}

pub fn text_response(state: &std::sync::Arc<str>, op: &TextOp) -> TextOutcome {
    match op {
        TextOp::Get => TextOutcome::Text(state.clone()),
        TextOp::Put(_) | TextOp::Append(_) => TextOutcome::Done,
    }
}

/// Decides linearizability directly from the definition, by trying every order.
pub fn naive<M: Model<Key = ()>>(model: &M, history: &[OperationOf<M>]) -> bool {
    let mut placed = vec![false; history.len()];
    naive_from(model, history, &mut placed, &model.start(&()))
}

fn naive_from<M: Model<Key = ()>>(
    model: &M,
    history: &[OperationOf<M>],
    placed: &mut [bool],
    state: &M::State,
) -> bool {
    let left = |placed: &[bool]| {
        (0..history.len())
            .filter(|at| !placed[*at])
            .collect::<Vec<_>>()
    };
    if left(placed).iter().all(|at| history[*at].ret.is_none()) {
        return true;
    }
    for at in left(placed) {
        let after_another = |other: &usize| {
            history[*other]
                .ret
                .is_some_and(|ret| ret < history[at].call)
        };
        if left(placed).iter().any(after_another) {
            continue;
        }
        let operation = &history[at];
        if let Some(next) = model.step(state, &operation.op, operation.outcome.as_ref()) {
            placed[at] = true;
            let found = naive_from(model, history, placed, &next);
            placed[at] = false;
            if found {
                return true;
            }
        }
    }
    false
}

/// Simulates a random history of an object. `generate_op` generates a request, and `respond`
/// computes the object's response to it.
pub fn simulate<M: Model<Key = ()>>(
    model: &M,
    rng: &mut SmallRng,
    operations_max: usize,
    generate_op: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) -> Vec<OperationOf<M>> {
    let count = rng.random_range(1..=operations_max);
    let span = rng.random_range(2..30);
    let mut points: Vec<(i64, OperationOf<M>)> = (0..count)
        .map(|client| {
            let call = rng.random_range(0..span);
            let ret = call + rng.random_range(0..8);
            let op = generate_op(rng);
            let operation = Operation {
                client: client as u32,
                call,
                ret: Some(ret),
                op,
                outcome: None,
            };
            (rng.random_range(call..=ret), operation)
        })
        .collect();
    points.sort_by_key(|(point, _)| *point);
    let mut state = model.start(&());
    for (_, operation) in &mut points {
        let lost = rng.random_ratio(1, 5);
        if lost {
            operation.ret = None;
        }
        if lost && rng.random() {
            continue;
        }
        let outcome = respond(&state, &operation.op);
        state = model
            .step(&state, &operation.op, Some(&outcome))
            .expect("the model accepts its own outcome");
        operation.outcome = (!lost).then_some(outcome);
    }
    let mut history: Vec<_> = points.into_iter().map(|(_, operation)| operation).collect();
    history.sort_by_key(|operation| operation.client);
    history
}

/// Mutates the times or the outcome of one operation, which may invalidate the history.
pub fn mutate<M: Model>(history: &mut [OperationOf<M>], rng: &mut SmallRng) {
    let at = rng.random_range(0..history.len());
    let other = rng.random_range(0..history.len());
    match rng.random_range(0..3) {
        0 => history[at].outcome = history[at].ret.and(history[other].outcome.clone()),
        1 => {
            let shift = rng.random_range(-6..=6);
            history[at].call += shift;
            history[at].ret = history[at].ret.map(|ret| ret + shift);
        }
        _ => {
            if let Some(ret) = history[at].ret {
                history[at].call = ret;
            }
        }
    }
    if history[at].ret.is_some() && history[at].outcome.is_none() {
        history[at].outcome = history
            .iter()
            .find_map(|operation| operation.outcome.clone());
    }
}

/// Asserts that enough valid and invalid histories were tested.
pub fn assert_enough_cases(valid: u64, invalid: u64) {
    assert!(
        valid > 200 && invalid > 30 || std::env::var_os(SEEDS).is_some(),
        "{valid} valid, {invalid} invalid"
    );
}

/// Checks one history per seed with both the search and the enumerator.
fn agree<M: Model<Key = ()>>(
    model: &M,
    generate_op: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in rng::seeds(SEEDS, 0..2500) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut history = simulate(model, &mut rng, OPERATIONS_MAX, &generate_op, &respond);
        if seed % 2 == 1 {
            mutate::<M>(&mut history, &mut rng);
        }
        let truth = naive(model, &history);
        assert_verdict(model, &history, truth, seed);
        *(if truth { &mut valid } else { &mut invalid }) += 1;
    }
    assert_enough_cases(valid, invalid);
}

/// Asserts that the checker finds the history valid if and only if `truth` is set.
fn assert_verdict<M: Model<Key = ()>>(
    model: &M,
    history: &[OperationOf<M>],
    truth: bool,
    seed: u64,
) {
    match check(model, history) {
        Verdict::Valid(order) if truth => replay(model, history, &order.operations),
        Verdict::Invalid(found) if !truth => assert!(history[found.operation].ret.is_some()),
        verdict => panic!("seed {seed}: {verdict:?} of {history:?}"),
    }
}

/// Asserts that one order satisfies the enumerator's rules.
fn replay<M: Model<Key = ()>>(model: &M, history: &[OperationOf<M>], order: &[u32]) {
    let mut state = model.start(&());
    for (place, at) in order.iter().enumerate() {
        let operation = &history[*at as usize];
        assert!(
            order[..place]
                .iter()
                .map(|at| history[*at as usize].call)
                .all(|call| operation.ret.is_none_or(|ret| ret >= call))
        );
        let after = model.step(&state, &operation.op, operation.outcome.as_ref());
        state = after.expect("a legal order");
    }
    let completed = history
        .iter()
        .filter(|operation| operation.ret.is_some())
        .count();
    assert!(order.len() >= completed);
}

/// Wraps a model so that its histories are always decided by the search, never by sorting. If
/// `classified` is set, the search still gets operation classes.
pub struct Searched<M> {
    pub model: M,
    pub classified: bool,
}

impl<M: Model> Model for Searched<M> {
    type Op = M::Op;
    type Outcome = M::Outcome;
    type State = M::State;
    type Key = M::Key;

    fn start(&self, key: &M::Key) -> M::State {
        self.model.start(key)
    }

    fn step(&self, state: &M::State, op: &M::Op, outcome: Option<&M::Outcome>) -> Option<M::State> {
        self.model.step(state, op, outcome)
    }

    fn key(&self, op: &M::Op) -> M::Key {
        self.model.key(op)
    }

    fn class(&self, op: &M::Op, outcome: Option<&M::Outcome>) -> Class {
        if self.classified {
            self.model.class(op, outcome)
        } else {
            Class::Update
        }
    }
}

#[test]
fn register_fast_paths_agree_with_the_search_on_concurrent_histories() {
    let base = Settings {
        clients: 5,
        operations: 40,
        ..Settings::default()
    };
    let mut valid = 0;
    let mut invalid = 0;
    for seed in rng::seeds(SEEDS, 0..300) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let settings = Settings {
            seed,
            values: if rng.random() {
                Values::Distinct
            } else {
                Values::Few
            },
            cas_percent: if rng.random() { 0 } else { 10 },
            indeterminate: rng.random_range(0..4),
            ..base
        };
        let mut history = generate(&settings);
        if seed % 2 == 1 {
            mutate::<Register>(&mut history, &mut rng);
        }
        let all = check(&Register::default(), &history).word();
        for classified in [false, true] {
            let model = Register::default();
            let searched = check(&Searched { model, classified }, &history);
            let context = format!("seed {seed}, classified: {classified}");
            assert_eq!(all, searched.word(), "{context}");
        }
        match all {
            "valid" => valid += 1,
            _ => invalid += 1,
        }
    }
    assert_enough_cases(valid, invalid);
}

fn symbol(rng: &mut SmallRng) -> Symbol {
    Symbol(rng.random_range(1..4))
}

#[test]
fn registers_agree_with_the_enumerator() {
    let generate_op = |rng: &mut SmallRng| match rng.random_range(0..10) {
        0..4 => RegisterOp::Read,
        4..8 => RegisterOp::Write(symbol(rng)),
        _ => RegisterOp::Cas(symbol(rng), symbol(rng)),
    };
    agree(&Register::default(), generate_op, register_response);
}

#[test]
fn registers_without_cas_agree_with_the_enumerator() {
    let generate_op = |rng: &mut SmallRng| match rng.random_range(0..2) {
        0 => RegisterOp::Read,
        _ => RegisterOp::Write(Symbol(rng.random_range(1..1000))),
    };
    agree(&Register::default(), generate_op, register_response);
}

#[test]
fn text_model_agrees_with_the_enumerator() {
    let word = |rng: &mut SmallRng| ["a", "b", "c"][rng.random_range(0..3)].into();
    let generate_op = |rng: &mut SmallRng| match rng.random_range(0..10) {
        0..4 => TextOp::Get,
        4..6 => TextOp::Put(word(rng)),
        _ => TextOp::Append(word(rng)),
    };
    agree(&Text, generate_op, text_response);
}

#[test]
fn sets_agree_with_the_enumerator() {
    let generate_op = |rng: &mut SmallRng| match rng.random_range(0..8) {
        0..3 => SetOp::Add(symbol(rng)),
        3..5 => SetOp::Remove(symbol(rng)),
        5 => SetOp::Contains(symbol(rng)),
        _ => SetOp::Read,
    };
    let respond = |state: &BTreeSet<Symbol>, op: &SetOp| match op {
        SetOp::Add(element) if element.0 == 1 => SetOutcome::Done,
        SetOp::Add(element) => SetOutcome::Returned(!state.contains(element)),
        SetOp::Remove(element) if element.0 == 1 => SetOutcome::Done,
        SetOp::Remove(element) | SetOp::Contains(element) => {
            SetOutcome::Returned(state.contains(element))
        }
        SetOp::Read => SetOutcome::Elements(state.clone()),
    };
    agree(&Set::default(), generate_op, respond);
}

fn queue_response(state: &VecDeque<Symbol>, op: &QueueOp) -> QueueOutcome {
    match (op, state.front()) {
        (QueueOp::Enqueue(_), _) => QueueOutcome::Done,
        (QueueOp::Dequeue, Some(first)) => QueueOutcome::Element(*first),
        (QueueOp::Dequeue, None) => QueueOutcome::Empty,
    }
}

#[test]
fn queues_agree_with_the_enumerator() {
    let generate_op = |rng: &mut SmallRng| {
        if rng.random() {
            QueueOp::Dequeue
        } else {
            QueueOp::Enqueue(symbol(rng))
        }
    };
    agree(&Queue::default(), generate_op, queue_response);
}

/// Checks histories of distinct values, which sorting decides. Half of them have mutated outcomes
/// and times. Short histories are compared with the enumerator, and longer ones with the search.
fn sorting_agrees<M: Model<Key = ()> + Default>(
    generate_op: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
    other: impl Fn(&mut SmallRng, &M::Op, &[OperationOf<M>]) -> M::Outcome,
) {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in rng::seeds(SEEDS, 0..8_000) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let few = seed % 4 < 2;
        let operations_max = if few { OPERATIONS_MAX } else { 9 };
        let mut history = simulate(
            &M::default(),
            &mut rng,
            operations_max,
            &generate_op,
            &respond,
        );
        if seed % 2 == 1 {
            mutate::<M>(&mut history, &mut rng);
            for at in 0..history.len() {
                if history[at].ret.is_some() && rng.random_ratio(1, 6) {
                    history[at].outcome = Some(other(&mut rng, &history[at].op, &history));
                }
            }
        }
        let truth = if few {
            naive(&M::default(), &history)
        } else {
            let model = M::default();
            let classified = true;
            check(&Searched { model, classified }, &history).word() == "valid"
        };
        assert_verdict(&M::default(), &history, truth, seed);
        *(if truth { &mut valid } else { &mut invalid }) += 1;
    }
    assert_enough_cases(valid, invalid);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored sorting_agrees_with_the_search_on_queues"]
fn sorting_agrees_with_the_search_on_queues() {
    let next = Cell::new(0u32);
    let generate_op = |rng: &mut SmallRng| {
        if rng.random() {
            QueueOp::Dequeue
        } else {
            next.set(next.get() + 1);
            QueueOp::Enqueue(Symbol(next.get()))
        }
    };
    let other = |rng: &mut SmallRng, op: &QueueOp, history: &[OperationOf<Queue>]| match (
        op,
        history[rng.random_range(0..history.len())].op,
    ) {
        (QueueOp::Enqueue(_), _) => QueueOutcome::Done,
        (QueueOp::Dequeue, QueueOp::Enqueue(element)) => QueueOutcome::Element(element),
        (QueueOp::Dequeue, QueueOp::Dequeue) => QueueOutcome::Empty,
    };
    sorting_agrees::<Queue>(generate_op, queue_response, other);
}

#[test]
fn sorting_agrees_with_the_search_on_sets() {
    let next = Cell::new(0u32);
    let generate_op = |rng: &mut SmallRng| match rng.random_range(0..2) {
        0 => SetOp::Read,
        _ => {
            next.set(next.get() + 1);
            SetOp::Add(Symbol(next.get()))
        }
    };
    let respond = |state: &BTreeSet<Symbol>, op: &SetOp| match op {
        SetOp::Read => SetOutcome::Elements(state.clone()),
        SetOp::Contains(element) => SetOutcome::Returned(state.contains(element)),
        SetOp::Add(_) | SetOp::Remove(_) => SetOutcome::Done,
    };
    let other = |rng: &mut SmallRng, op: &SetOp, history: &[OperationOf<Set>]| match op {
        SetOp::Read => {
            let added = history.iter().filter_map(|operation| match operation.op {
                SetOp::Add(element) => Some(element),
                SetOp::Remove(_) | SetOp::Contains(_) | SetOp::Read => None,
            });
            SetOutcome::Elements(added.filter(|_| rng.random_ratio(2, 3)).collect())
        }
        SetOp::Contains(_) => SetOutcome::Returned(rng.random()),
        SetOp::Add(_) | SetOp::Remove(_) => SetOutcome::Done,
    };
    sorting_agrees::<Set>(generate_op, respond, other);
}

/// The history has ten thousand operations, with ten in flight at a time. That allows more orders
/// than a search could keep in memory.
#[test]
fn busy_queues_of_distinct_values_are_decided_without_a_search() {
    const CONCURRENCY: u32 = 10;
    let mut history = Vec::new();
    for number in 0..5_000 {
        let client = number % CONCURRENCY;
        let round = i64::from(number / CONCURRENCY) * 100;
        let element = Symbol(number);
        let op = QueueOp::Enqueue(element);
        let outcome = QueueOutcome::Done;
        history.push(completed(client, (round, round + 10), op, outcome));
        let call = round + 20 + 2 * i64::from(CONCURRENCY - client);
        let op = QueueOp::Dequeue;
        let outcome = QueueOutcome::Element(element);
        history.push(completed(client, (call, call + 1), op, outcome));
    }
    assert_eq!(check(&Queue::default(), &history).word(), "valid");
    let first = Symbol(5_000);
    let second = Symbol(5_001);
    let late = [
        (QueueOp::Enqueue(first), QueueOutcome::Done),
        (QueueOp::Enqueue(second), QueueOutcome::Done),
        (QueueOp::Dequeue, QueueOutcome::Element(second)),
        (QueueOp::Dequeue, QueueOutcome::Element(first)),
    ];
    for (call, (op, outcome)) in (1_000_000..).step_by(2).zip(late) {
        history.push(completed(0, (call, call + 1), op, outcome));
    }
    assert_eq!(check(&Queue::default(), &history).word(), "invalid");
}

#[test]
fn locks_agree_with_the_enumerator() {
    let generate_op = |rng: &mut SmallRng| {
        if rng.random() {
            MutexOp::Acquire
        } else {
            MutexOp::Release
        }
    };
    let respond = |held: &bool, op: &MutexOp| *held != (*op == MutexOp::Acquire);
    agree(&Mutex, generate_op, respond);
}

#[test]
fn operations_whose_intervals_share_an_endpoint_are_concurrent() {
    let history = |call| [write(0, 0, Some(5), 1), read(1, (call, 9), NIL.0)];
    assert_eq!(check(&Register::default(), &history(5)).word(), "valid");
    assert_eq!(check(&Register::default(), &history(6)).word(), "invalid");
}

#[test]
fn one_order_is_found_among_indeterminate_operations_with_repeated_values() {
    let budget = Budget {
        configurations: size(10_000, 50_000),
        ..Budget::default()
    };
    for broken in [false, true] {
        let mut history = generate(&Settings {
            operations: size(1000, 2000),
            cas_percent: 30,
            ..Settings::default()
        });
        for timed_out in history
            .iter_mut()
            .filter(|it| it.op != RegisterOp::Read)
            .step_by(10)
        {
            timed_out.ret = None;
            timed_out.outcome = None;
        }
        if broken {
            history.push(read(9, (i64::MAX, i64::MAX), 99));
        }
        let verdict = check_within(&Register::default(), &history, &budget).0;
        assert_eq!(verdict.word(), if broken { "unknown" } else { "valid" });
    }
}

#[test]
fn exhausted_budget_gives_an_unknown_verdict() {
    // One element is enqueued twice, so that sorting cannot decide the history.
    let enqueue = |client: u32| QueueOp::Enqueue(Symbol(client.max(1)));
    let enqueue = |client| completed(client, (0, 10), enqueue(client), QueueOutcome::Done);
    let mut history: Vec<_> = (0..40).map(enqueue).collect();
    let never_enqueued = QueueOutcome::Element(Symbol(1000));
    history.push(completed(99, (11, 12), QueueOp::Dequeue, never_enqueued));
    let budget = Budget {
        configurations: 5_000,
        ..Budget::default()
    };
    let verdict = check_within(&Queue::default(), &history, &budget).0;
    let reason = Inconclusive::Configurations { limit: 5000 };
    assert_eq!(verdict, Verdict::Unknown(reason));
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored thousands_of_concurrent_operations_do_not_panic"]
fn thousands_of_concurrent_operations_do_not_panic() {
    for clients in [60, 100, 200, 1000, 4000, 5000] {
        // These writes never return, and one of them must take effect after the write of 2 below.
        let mut history: Vec<_> = (0..clients)
            .map(|client| write(client, 0, None, 1))
            .collect();
        history.push(write(clients, 1, Some(2), 2));
        history.push(cas(clients, (11, 12), 1, 3, true));
        assert_eq!(check(&Register::default(), &history).word(), "valid");
        history.push(read(clients, (13, 14), 2));
        let verdict = check(&Register::default(), &history);
        match clients {
            0..4096 => assert_eq!(verdict.word(), "invalid", "{clients}"),
            _ => {
                let reason = Inconclusive::Concurrency { operations: 5001 };
                assert_eq!(verdict, Verdict::Unknown(reason));
            }
        }
    }
}

#[test]
fn equal_writes_in_flight_are_not_tried_in_every_combination() {
    const WRITERS: u32 = 20;
    // Each round writes 2 and then reads 1, so it needs one of the in-flight writes of 1.
    let rounds_of = |rounds: u32| {
        let mut history = Vec::new();
        for client in 0..WRITERS {
            let ret = (client % 3 > 0).then(|| 1000 - i64::from(client));
            history.push(write(client, 0, ret, 1));
        }
        for round in 0..rounds {
            let client = WRITERS;
            let from = 10 + 10 * i64::from(round);
            history.push(write(client, from, Some(from + 1), 2));
            history.push(read(client, (from + 3, from + 4), 1));
        }
        history
    };
    let Verdict::Valid(order) = check(&Register::default(), &rounds_of(WRITERS)) else {
        panic!("each writer has a round of its own");
    };
    let visited = order.visited;
    let steps = 4 * u64::from(WRITERS);
    assert!(visited <= 3 * steps, "{visited} configurations");
    let more = check(&Register::default(), &rounds_of(WRITERS + 1));
    assert_eq!(more.word(), "invalid");
}

#[test]
fn search_cost_is_independent_of_file_order() {
    let mut history = Vec::new();
    for round in 0..12 {
        let client = 2 * round + 1;
        let from = 100 * i64::from(round);
        history.extend([
            write(client, from, None, 1),
            write(client + 1, from, None, 3),
        ]);
        // The compare-and-set can fail only if an indeterminate write has overwritten the 2.
        history.push(write(0, from + 10, Some(from + 11), 2));
        history.push(cas(0, (from + 20, from + 21), 2, 5, false));
    }
    let visited = |history: &[_]| match check(&Register::default(), history) {
        Verdict::Valid(order) => order.visited,
        verdict => panic!("{verdict:?}"),
    };
    let in_time = visited(&history);
    history.reverse();
    assert_eq!(visited(&history), in_time);
}

/// A model of a remaining quota, where `None` is unlimited.
struct Quota;

impl Model for Quota {
    /// `Some` sets the quota, and `None` consumes one unit.
    type Op = Option<Option<u32>>;
    type Outcome = ();
    type State = Option<u32>;
    type Key = ();

    fn start(&self, _key: &()) -> Option<u32> {
        None
    }

    fn step(&self, state: &Option<u32>, op: &Self::Op, _: Option<&()>) -> Option<Option<u32>> {
        match (op, state) {
            (Some(set), _) => Some(*set),
            (None, None) => Some(None),
            (None, Some(left)) => left.checked_sub(1).map(Some),
        }
    }

    fn key(&self, _op: &Self::Op) {}

    fn class(&self, op: &Self::Op, _outcome: Option<&()>) -> Class {
        match op {
            Some(_) => Class::Overwrite,
            None => Class::Update,
        }
    }
}

#[test]
fn no_op_update_is_not_hidden_where_it_would_change_the_state() {
    let operation = |client, call, ret, op| completed(client, (call, ret), op, ());
    let history = [
        operation(1, 0, 50, None),
        operation(2, 0, 51, None),
        operation(3, 10, 11, Some(Some(1))),
        operation(3, 20, 21, Some(Some(5))),
    ];
    assert_eq!(check(&Quota, &history).word(), "valid");
}
