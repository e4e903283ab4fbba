//! Compares the generic search with an enumerator that tries every order.
//!
//! The tests generate thousands of small random histories for every model, and mutate half of them.
//! The verdicts must be equal, and the order of every valid verdict must satisfy the enumerator's
//! own rules.

use crate::dice;
use crate::generate::{Settings, Values, generate};
use gamekeeper_linearizability::models::{
    Mutex, MutexOp, NIL, Queue, QueueOp, QueueOutcome, Register, RegisterOp, RegisterOutcome, Set,
    SetOp, SetOutcome, Symbol, Text, TextOp, TextOutcome,
};
use gamekeeper_linearizability::{
    Budget, Class, Model, Operation, OperationOf, Verdict, check, check_within,
};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};

/// The environment variable that selects the seeds, as `A..B`.
const SEEDS: &str = "LINEAR_SEEDS";

/// Maximum number n of operations per random history. The enumerator tries up to n! orders.
const OPERATIONS_MAX: usize = 6;

fn completed<O, R>(client: u32, (call, ret): (i64, i64), op: O, outcome: R) -> Operation<O, R> {
    Operation {
        client,
        call,
        ret: Some(ret),
        op,
        outcome: Some(outcome),
    }
}

/// Decides linearizability directly from the definition, by trying every order.
fn naive<M: Model<Key = ()>>(model: &M, history: &[OperationOf<M>]) -> bool {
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

/// Simulates a random history of an object. `ask` generates a request, and `respond` computes the
/// object's response to it.
fn simulate<M: Model<Key = ()>>(
    model: &M,
    dice: &mut SmallRng,
    operations_max: usize,
    ask: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) -> Vec<OperationOf<M>> {
    let count = dice.random_range(1..=operations_max);
    let span = dice.random_range(2..30);
    let mut points: Vec<(i64, OperationOf<M>)> = (0..count)
        .map(|client| {
            let call = dice.random_range(0..span);
            let ret = call + dice.random_range(0..8);
            let op = ask(dice);
            let operation = Operation {
                client: client as u32,
                call,
                ret: Some(ret),
                op,
                outcome: None,
            };
            (dice.random_range(call..=ret), operation)
        })
        .collect();
    points.sort_by_key(|(point, _)| *point);
    let mut state = model.start(&());
    for (_, operation) in &mut points {
        let lost = dice.random_ratio(1, 5);
        if lost {
            operation.ret = None;
        }
        if lost && dice.random() {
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
fn mutate<M: Model>(history: &mut [OperationOf<M>], dice: &mut SmallRng) {
    let at = dice.random_range(0..history.len());
    let other = dice.random_range(0..history.len());
    match dice.random_range(0..3) {
        0 => {
            history[at].outcome = history[other]
                .outcome
                .clone()
                .filter(|_| history[at].ret.is_some())
        }
        1 => {
            let shift = dice.random_range(-6..=6);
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
fn assert_trial(valid: u64, invalid: u64) {
    assert!(
        valid > 200 && invalid > 30 || std::env::var_os(SEEDS).is_some(),
        "{valid} valid, {invalid} invalid"
    );
}

/// Checks one history per seed with both the search and the enumerator.
fn agree<M: Model<Key = ()>>(
    model: &M,
    ask: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) {
    let (mut valid, mut invalid) = (0, 0);
    for seed in dice::seeds(SEEDS, 0..2500) {
        let mut dice = SmallRng::seed_from_u64(seed);
        let mut history = simulate(model, &mut dice, OPERATIONS_MAX, &ask, &respond);
        if seed % 2 == 1 {
            mutate::<M>(&mut history, &mut dice);
        }
        let truth = naive(model, &history);
        assert_verdict(model, &history, truth, seed);
        *(if truth { &mut valid } else { &mut invalid }) += 1;
    }
    assert_trial(valid, invalid);
}

/// Asserts that the checker finds the history valid exactly if `truth` is set.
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
        for earlier in &order[..place] {
            assert!(
                operation
                    .ret
                    .is_none_or(|ret| ret >= history[*earlier as usize].call)
            );
        }
        let after = model.step(&state, &operation.op, operation.outcome.as_ref());
        state = after.expect("a legal order");
    }
    let completed = history
        .iter()
        .filter(|operation| operation.ret.is_some())
        .count();
    assert!(order.len() >= completed);
}

/// Wraps a model to disable sorting. If `classified` is set, the search still gets operation
/// classes.
struct Searched<M> {
    model: M,
    classified: bool,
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
fn zones_and_searches_agree_on_busy_registers() {
    let base = Settings {
        clients: 5,
        operations: 40,
        ..Settings::default()
    };
    let (mut valid, mut invalid) = (0, 0);
    for seed in dice::seeds(SEEDS, 0..300) {
        let mut dice = SmallRng::seed_from_u64(seed);
        let settings = Settings {
            seed,
            values: if dice.random() {
                Values::Distinct
            } else {
                Values::Few
            },
            cas_percent: if dice.random() { 0 } else { 10 },
            indeterminate: dice.random_range(0..4),
            ..base
        };
        let mut history = generate(&settings);
        if seed % 2 == 1 {
            mutate::<Register>(&mut history, &mut dice);
        }
        let all = check(&Register::default(), &history).word();
        for classified in [false, true] {
            let model = Register::default();
            let searched = check(&Searched { model, classified }, &history);
            assert_eq!(
                all,
                searched.word(),
                "seed {seed}, classified: {classified}"
            );
        }
        match all {
            "valid" => valid += 1,
            _ => invalid += 1,
        }
    }
    assert_trial(valid, invalid);
}

fn symbol(dice: &mut SmallRng) -> Symbol {
    Symbol(dice.random_range(1..4))
}

#[test]
fn registers_agree_with_the_enumerator() {
    let ask = |dice: &mut SmallRng| match dice.random_range(0..10) {
        0..4 => RegisterOp::Read,
        4..8 => RegisterOp::Write(symbol(dice)),
        _ => RegisterOp::Cas(symbol(dice), symbol(dice)),
    };
    let respond = |state: &Symbol, op: &RegisterOp| match op {
        RegisterOp::Read => RegisterOutcome::Value(*state),
        RegisterOp::Write(_) => RegisterOutcome::Done,
        RegisterOp::Cas(from, _) => RegisterOutcome::Swapped(from == state),
    };
    agree(&Register::default(), ask, respond);
}

#[test]
fn registers_without_cas_agree_with_the_enumerator() {
    let ask = |dice: &mut SmallRng| match dice.random_range(0..2) {
        0 => RegisterOp::Read,
        _ => RegisterOp::Write(Symbol(dice.random_range(1..1000))),
    };
    let respond = |state: &Symbol, op: &RegisterOp| match op {
        RegisterOp::Read => RegisterOutcome::Value(*state),
        RegisterOp::Write(_) | RegisterOp::Cas(..) => RegisterOutcome::Done,
    };
    agree(&Register::default(), ask, respond);
}

#[test]
fn texts_agree_with_the_enumerator() {
    let word = |dice: &mut SmallRng| ["a", "b", "c"][dice.random_range(0..3)].into();
    let ask = |dice: &mut SmallRng| match dice.random_range(0..10) {
        0..4 => TextOp::Get,
        4..6 => TextOp::Put(word(dice)),
        _ => TextOp::Append(word(dice)),
    };
    let respond = |state: &std::sync::Arc<str>, op: &TextOp| match op {
        TextOp::Get => TextOutcome::Text(state.clone()),
        TextOp::Put(_) | TextOp::Append(_) => TextOutcome::Done,
    };
    agree(&Text, ask, respond);
}

#[test]
fn sets_agree_with_the_enumerator() {
    let ask = |dice: &mut SmallRng| match dice.random_range(0..8) {
        0..3 => SetOp::Add(symbol(dice)),
        3..5 => SetOp::Remove(symbol(dice)),
        5 => SetOp::Contains(symbol(dice)),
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
    agree(&Set::default(), ask, respond);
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
    let ask = |dice: &mut SmallRng| {
        if dice.random() {
            QueueOp::Dequeue
        } else {
            QueueOp::Enqueue(symbol(dice))
        }
    };
    agree(&Queue::default(), ask, queue_response);
}

/// Checks histories of distinct values, which sorting decides. Half of them have mutated outcomes
/// and times. Short histories are compared with the enumerator, and longer ones with the search.
fn sorting_agrees<M: Model<Key = ()> + Default>(
    ask: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
    other: impl Fn(&mut SmallRng, &M::Op, &[OperationOf<M>]) -> M::Outcome,
) {
    let (mut valid, mut invalid) = (0, 0);
    for seed in dice::seeds(SEEDS, 0..8_000) {
        let mut dice = SmallRng::seed_from_u64(seed);
        let few = seed % 4 < 2;
        let operations_max = if few { OPERATIONS_MAX } else { 9 };
        let mut history = simulate(&M::default(), &mut dice, operations_max, &ask, &respond);
        if seed % 2 == 1 {
            mutate::<M>(&mut history, &mut dice);
            for at in 0..history.len() {
                if history[at].ret.is_some() && dice.random_ratio(1, 6) {
                    history[at].outcome = Some(other(&mut dice, &history[at].op, &history));
                }
            }
        }
        let truth = if few {
            naive(&M::default(), &history)
        } else {
            let (model, classified) = (M::default(), true);
            check(&Searched { model, classified }, &history).word() == "valid"
        };
        assert_verdict(&M::default(), &history, truth, seed);
        *(if truth { &mut valid } else { &mut invalid }) += 1;
    }
    assert_trial(valid, invalid);
}

#[test]
fn sorting_agrees_with_the_search_on_queues() {
    let next = Cell::new(0u32);
    let ask = |dice: &mut SmallRng| {
        if dice.random() {
            QueueOp::Dequeue
        } else {
            next.set(next.get() + 1);
            QueueOp::Enqueue(Symbol(next.get()))
        }
    };
    let other = |dice: &mut SmallRng, op: &QueueOp, history: &[OperationOf<Queue>]| match (
        op,
        &history[dice.random_range(0..history.len())].op,
    ) {
        (QueueOp::Enqueue(_), _) => QueueOutcome::Done,
        (QueueOp::Dequeue, QueueOp::Enqueue(element)) => QueueOutcome::Element(*element),
        (QueueOp::Dequeue, QueueOp::Dequeue) => QueueOutcome::Empty,
    };
    sorting_agrees::<Queue>(ask, queue_response, other);
}

#[test]
fn sorting_agrees_with_the_search_on_sets() {
    let next = Cell::new(0u32);
    let ask = |dice: &mut SmallRng| match dice.random_range(0..2) {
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
    let other = |dice: &mut SmallRng, op: &SetOp, history: &[OperationOf<Set>]| match op {
        SetOp::Read => {
            let added = history.iter().filter_map(|operation| match operation.op {
                SetOp::Add(element) => Some(element),
                SetOp::Remove(_) | SetOp::Contains(_) | SetOp::Read => None,
            });
            SetOutcome::Elements(added.filter(|_| dice.random_ratio(2, 3)).collect())
        }
        SetOp::Contains(_) => SetOutcome::Returned(dice.random()),
        SetOp::Add(_) | SetOp::Remove(_) => SetOutcome::Done,
    };
    sorting_agrees::<Set>(ask, respond, other);
}

/// Ten thousand operations, ten at a time: more orders than a search could hold.
#[test]
fn busy_queues_of_distinct_values_are_decided_without_a_search() {
    const CONCURRENCY: u32 = 10;
    let mut history = Vec::new();
    for number in 0..5_000 {
        let (client, round) = (number % CONCURRENCY, i64::from(number / CONCURRENCY) * 100);
        let element = Symbol(number);
        history.push(completed(
            client,
            (round, round + 10),
            QueueOp::Enqueue(element),
            QueueOutcome::Done,
        ));
        history.push(Operation {
            client,
            call: round + 20 + 2 * i64::from(CONCURRENCY - client),
            ret: Some(round + 21 + 2 * i64::from(CONCURRENCY - client)),
            op: QueueOp::Dequeue,
            outcome: Some(QueueOutcome::Element(element)),
        });
    }
    assert_eq!(check(&Queue::default(), &history).word(), "valid");
    let (first, second) = (Symbol(5_000), Symbol(5_001));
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
    let ask = |dice: &mut SmallRng| {
        if dice.random() {
            MutexOp::Acquire
        } else {
            MutexOp::Release
        }
    };
    let respond = |held: &bool, op: &MutexOp| *held != (*op == MutexOp::Acquire);
    agree(&Mutex, ask, respond);
}

#[test]
fn intervals_are_closed() {
    let write = completed(
        0,
        (0, 5),
        RegisterOp::Write(Symbol(1)),
        RegisterOutcome::Done,
    );
    let read = |call| completed(1, (call, 9), RegisterOp::Read, RegisterOutcome::Value(NIL));
    let model = Register::default();
    assert_eq!(check(&model, &[write.clone(), read(5)]).word(), "valid");
    assert_eq!(check(&model, &[write, read(6)]).word(), "invalid");
}

#[test]
fn exhausted_budget_gives_an_unknown_verdict() {
    let history: Vec<_> = (0..40)
        .map(|client| Operation {
            client,
            call: 0,
            ret: Some(10),
            // One element is enqueued twice, so that sorting cannot decide the history.
            op: QueueOp::Enqueue(Symbol(client.max(1))),
            outcome: Some(QueueOutcome::Done),
        })
        .collect();
    let budget = Budget {
        configurations: 5_000,
        ..Budget::default()
    };
    let mut history = history;
    history.push(completed(
        99,
        (11, 12),
        QueueOp::Dequeue,
        QueueOutcome::Element(Symbol(1000)),
    ));
    let verdict = check_within(&Queue::default(), &history, &budget).0;
    assert_eq!(verdict, Verdict::Unknown("5000 configurations".into()));
}

#[test]
fn hundreds_in_flight_are_no_reason_to_panic() {
    let write = |client, call, ret, value| Operation {
        client,
        call,
        ret,
        op: RegisterOp::Write(Symbol(value)),
        outcome: ret.map(|_| RegisterOutcome::Done),
    };
    for crowd in [60, 100, 200, 1000, 4000, 5000] {
        // These writes never return, and one of them must have overwritten the last write.
        let mut history: Vec<_> = (0..crowd).map(|client| write(client, 0, None, 1)).collect();
        history.push(write(crowd, 1, Some(2), 2));
        history.push(Operation {
            client: crowd,
            call: 11,
            ret: Some(12),
            op: RegisterOp::Cas(Symbol(1), Symbol(3)),
            outcome: Some(RegisterOutcome::Swapped(true)),
        });
        let verdict = check(&Register::default(), &history);
        match crowd {
            0..4096 => assert_eq!(verdict.word(), "valid", "{crowd}"),
            _ => assert_eq!(
                verdict,
                Verdict::Unknown("5001 concurrent operations".into())
            ),
        }
    }
}

/// Builds a register operation, which has an outcome only if it returned.
fn operation(
    client: u32,
    call: i64,
    ret: Option<i64>,
    op: RegisterOp,
    outcome: RegisterOutcome,
) -> OperationOf<Register> {
    Operation {
        client,
        call,
        ret,
        op,
        outcome: ret.map(|_| outcome),
    }
}

#[test]
fn equal_writes_in_flight_are_not_tried_in_every_combination() {
    const WRITERS: u32 = 20;
    // Each round overwrites the value and then reads it again, which consumes one writer.
    let rounds_of = |rounds: u32| {
        let (written, read) = (RegisterOutcome::Done, RegisterOutcome::Value(Symbol(1)));
        let mut history = Vec::new();
        for client in 0..WRITERS {
            let ret = (client % 3 > 0).then(|| 1000 - i64::from(client));
            let write = RegisterOp::Write(Symbol(1));
            history.push(operation(client, 0, ret, write, written));
        }
        for round in 0..rounds {
            let (client, from) = (WRITERS, 10 + 10 * i64::from(round));
            let hide = RegisterOp::Write(Symbol(2));
            history.push(completed(client, (from, from + 1), hide, written));
            history.push(completed(
                client,
                (from + 3, from + 4),
                RegisterOp::Read,
                read,
            ));
        }
        history
    };
    let Verdict::Valid(order) = check(&Register::default(), &rounds_of(WRITERS)) else {
        panic!("each writer has a round of its own");
    };
    let (visited, steps) = (order.visited, 4 * u64::from(WRITERS));
    assert!(visited <= 3 * steps, "{visited} configurations");
    let more = check(&Register::default(), &rounds_of(WRITERS + 1));
    assert_eq!(more.word(), "invalid");
}

#[test]
fn search_cost_is_independent_of_file_order() {
    let cas_failed = RegisterOutcome::Swapped(false);
    let mut history = Vec::new();
    for round in 0..12 {
        let (client, from) = (2 * round + 1, 100 * i64::from(round));
        for (client, value) in [(client, 1), (client + 1, 3)] {
            let write = RegisterOp::Write(Symbol(value));
            history.push(operation(client, from, None, write, RegisterOutcome::Done));
        }
        // The failed compare-and-set needs one of these writes, or an earlier indeterminate one.
        let hide = RegisterOp::Write(Symbol(2));
        history.push(completed(
            0,
            (from + 10, from + 11),
            hide,
            RegisterOutcome::Done,
        ));
        let cas = RegisterOp::Cas(Symbol(2), Symbol(5));
        history.push(completed(0, (from + 20, from + 21), cas, cas_failed));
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
