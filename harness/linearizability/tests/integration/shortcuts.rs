//! The shortcuts for sets, strings and counters change no verdict, and keep long histories cheap.

use crate::linear::{SEEDS, Searched, assert_enough_cases, mutate, naive, simulate, text_response};
use crate::{rng, size};
use gamekeeper_linearizability::formats::{self, Settings};
use gamekeeper_linearizability::models::{
    Counter, Keyed, NIL, Set, SetOp, SetOutcome, Symbol, Text, TextOp,
};
use gamekeeper_linearizability::{Budget, Model, Operation, check, check_within};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Compares the verdicts on short histories with the enumerator, and on longer ones with the plain
/// search. Some histories begin in the state `start`.
fn agree<M: Model<Key = ()> + Clone>(
    model: M,
    start: M::State,
    generate_op: impl Fn(&mut SmallRng) -> M::Op,
    respond: impl Fn(&M::State, &M::Op) -> M::Outcome,
) {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in rng::seeds(SEEDS, 0..size(600, 20_000)) {
        let mut rng = SmallRng::seed_from_u64(seed);
        let is_short = rng.random();
        let operations_max = if is_short { 6 } else { 10 };
        let mut history = simulate(&model, &mut rng, operations_max, &generate_op, &respond);
        for _ in 0..seed % 4 {
            mutate::<M>(&mut history, &mut rng);
        }
        let start = (seed % 5 == 0).then(|| start.clone());
        let plain = Started(model.clone(), start.clone().unwrap_or(model.start(&())));
        let truth = if is_short {
            naive(&plain, &history)
        } else {
            let searched = Searched {
                model: plain,
                classified: false,
            };
            check(&searched, &history).word() == "valid"
        };
        let expected = if truth { "valid" } else { "invalid" };
        let keyed = Keyed {
            model: model.clone(),
            symbols: Default::default(),
            start,
        };
        let history = Vec::from_iter(history.into_iter().map(|one| Operation {
            client: one.client,
            call: one.call,
            ret: one.ret,
            op: (NIL, one.op),
            outcome: one.outcome,
        }));
        assert_eq!(
            check(&keyed, &history).word(),
            expected,
            "seed {seed}: {history:?}"
        );
        // The remaining shortcuts apply only after the exhaustive search has run out of its budget.
        for configurations in [0, 30] {
            let budget = Budget {
                configurations,
                ..Budget::default()
            };
            let word = check_within(&keyed, &history, &budget).0.word();
            assert!(
                word == expected || word == "unknown",
                "seed {seed}: {word}: {history:?}"
            );
        }
        *(if truth { &mut valid } else { &mut invalid }) += 1;
    }
    assert_enough_cases(valid, invalid);
}

/// A model with another initial state, and without shortcuts.
struct Started<M: Model>(M, M::State);

impl<M: Model<Key = ()>> Model for Started<M> {
    type Op = M::Op;
    type Outcome = M::Outcome;
    type State = M::State;
    type Key = ();

    fn start(&self, _key: &()) -> M::State {
        self.1.clone()
    }

    fn step(&self, state: &M::State, op: &M::Op, outcome: Option<&M::Outcome>) -> Option<M::State> {
        self.0.step(state, op, outcome)
    }

    fn key(&self, _op: &M::Op) {}
}

#[test]
fn separate_elements_agree_with_the_whole_set() {
    let generate_op = |rng: &mut SmallRng| {
        let element = Symbol(rng.random_range(1..5));
        match rng.random_range(0..8) {
            0..3 => SetOp::Add(element),
            3 => SetOp::Remove(element),
            4 | 5 => SetOp::Contains(element),
            _ => SetOp::Read,
        }
    };
    let respond = |state: &BTreeSet<Symbol>, op: &SetOp| match op {
        SetOp::Add(_) | SetOp::Remove(_) => SetOutcome::Done,
        SetOp::Contains(element) => SetOutcome::Returned(state.contains(element)),
        SetOp::Read => SetOutcome::Elements(state.clone()),
    };
    agree(Set::default(), [Symbol(1)].into(), generate_op, respond);
}

#[test]
fn omitting_unobserved_strings_changes_no_verdict() {
    let word = |rng: &mut SmallRng| ["", "a", "ab", "ba", "c"][rng.random_range(0..5)].into();
    let generate_op = |rng: &mut SmallRng| match rng.random_range(0..10) {
        0..4 => TextOp::Get,
        4..7 => TextOp::Put(word(rng)),
        _ => TextOp::Append(word(rng)),
    };
    agree(Text, "a".into(), generate_op, text_response);
}

#[test]
fn bounds_of_a_counter_change_no_verdict() {
    let generate_op =
        |rng: &mut SmallRng| [-1, 0, 0, 0, 0, 0, 1, 1, 1, 2, 2, 3][rng.random_range(0..12)];
    let respond = |sum: &i64, added: &i64| (*added < 2).then_some(sum + added);
    agree(Counter, 1, generate_op, respond);
}

/// The objects of a correct system.
#[derive(Default)]
struct System {
    set: BTreeSet<u64>,
    text: String,
    sum: u64,
}

impl System {
    /// Performs an operation on `model`, and returns its result.
    fn perform(&mut self, model: &str, f: &str, number: u64) -> Value {
        match (model, f) {
            ("set", "add") => _ = self.set.insert(number),
            ("set", "remove") => _ = self.set.remove(&number),
            ("set", "contains") => return self.set.contains(&number).into(),
            ("set", _) => return json!(self.set),
            ("kv", "put") => self.text = number.to_string(),
            ("kv", "append") => self.text += &number.to_string(),
            ("kv", _) => return self.text.clone().into(),
            (_, "add") => self.sum += number,
            _ => return self.sum.into(),
        }
        number.into()
    }
}

/// Records rounds of three concurrent operations, of which 5% time out, and then a last one.
fn record(model: &str, functions: &[&str], rounds: u64, last: &str) -> String {
    let mut rng = SmallRng::seed_from_u64(1);
    let mut system = System::default();
    let mut lines = String::new();
    let line = |process: u64, kind: &str, f: &str, value: Value| {
        let event = json!({"process": process, "type": kind, "f": f, "key": 0, "value": value});
        format!("{event}\n")
    };
    for round in 0..rounds {
        let mut completions = Vec::new();
        for process in 0..3 {
            let f = functions[rng.random_range(0..functions.len())];
            let number = match (model, f) {
                ("counter", _) => rng.random_range(1..6),
                (_, "remove" | "contains") => 10_000 + rng.random_range(0..3 * round + 3),
                _ => 10_000 + 3 * round + process,
            };
            lines += &line(process, "invoke", f, number.into());
            let kind = if rng.random_ratio(1, 20) {
                "info"
            } else {
                "ok"
            };
            let has_effect = kind == "ok" || rng.random();
            let result = has_effect.then(|| system.perform(model, f, number));
            completions.push(line(process, kind, f, result.into()));
        }
        lines.extend(completions.into_iter().rev());
    }
    lines
        + &line(0, "invoke", last, Value::Null)
        + &line(0, "ok", last, system.perform(model, last, 0))
}

#[test]
fn long_histories_with_timeouts_are_decided_in_a_few_steps_per_operation() {
    let rounds = size(200, 3_000);
    let settings = Settings {
        start: Some("nil".into()),
        budget: Budget {
            configurations: 50 * rounds,
            ..Budget::default()
        },
        ..Settings::default()
    };
    for (model, functions, last) in [
        ("set", &["add", "add", "remove", "contains"][..], "read"),
        ("kv", &["get", "get", "put", "append", "append"], "get"),
        ("counter", &["add", "read"], "read"),
    ] {
        let valid = record(model, functions, rounds, last);
        let stale = format!(
            "{valid}{{:process 0 :type :invoke :f :{last} :key 0}}{{:process 0 :type :ok :f :{last} :key 0 :value nil}}"
        );
        for (text, expected) in [(valid, "valid"), (stale, "invalid")] {
            let report = formats::check(text.as_bytes(), &settings).unwrap();
            assert_eq!(report.verdict.word(), expected, "{model}: {report}");
        }
    }
}
