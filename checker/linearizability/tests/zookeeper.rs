//! Compares the check of ZooKeeper's guarantees for registers with a dedicated enumerator.

#[allow(dead_code)] // Only `seeds` is used.
#[path = "../../tests/it/dice/mod.rs"]
mod dice;
mod generate;

use gamekeeper_linearizability::models::{
    Keyed, Register, RegisterOp, RegisterOutcome, Symbol, Symbols,
};
use gamekeeper_linearizability::zookeeper::check_zookeeper;
use gamekeeper_linearizability::{Budget, Model, Operation, OperationOf, Property, Verdict};
use generate::{Row, Settings, generate};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;

/// The environment variable that selects the seeds, as `A..B`.
const SEEDS: &str = "ZOOKEEPER_SEEDS";

type Op = OperationOf<Keyed<Register>>;

/// A history and its zxids.
#[derive(Debug, Clone)]
struct Case {
    history: Vec<Op>,
    zxids: Vec<Option<i64>>,
}

fn model() -> Keyed<Register> {
    let mut symbols = Symbols::default();
    for name in ["a", "b", "c", "d", "e", "f"] {
        symbols.number(name);
    }
    let symbols = Arc::new(symbols);
    Keyed {
        start: None,
        model: Register {
            symbols: symbols.clone(),
        },
        symbols,
    }
}

fn checked(case: &Case) -> Verdict {
    check_zookeeper(&model(), &case.history, &case.zxids, &Budget::default()).0
}

fn is_failed_cas(operation: &Op) -> bool {
    operation.outcome == Some(RegisterOutcome::Swapped(false))
}

fn writes(operation: &Op) -> bool {
    operation.op.1 != RegisterOp::Read
}

fn show(case: &Case) -> String {
    let row = |(operation, zxid): (&Op, &Option<i64>)| {
        let Op {
            client,
            call,
            ret,
            op,
            outcome,
        } = operation;
        format!("\n{client} [{call}, {ret:?}] {op:?} {outcome:?} zxid {zxid:?}")
    };
    case.history.iter().zip(&case.zxids).map(row).collect()
}

/// Tries every placement of the operations without a zxid among those with a zxid.
fn naive(case: &Case) -> bool {
    let cas_failed = |at: &usize| is_failed_cas(&case.history[*at]);
    let fixed = |at: &usize| case.zxids[*at].is_some() && case.history[*at].ret.is_some();
    let mut order: Vec<usize> = (0..case.history.len()).filter(fixed).collect();
    // A failed compare-and-set may carry the zxid of the state that it observed, and then acts as a
    // read. Reads at the same zxid can be in any order, so call order is used.
    let looks = |at: &usize| !writes(&case.history[*at]) || cas_failed(at);
    order.sort_by_key(|at| (case.zxids[*at], looks(at), case.history[*at].call));
    let took_effect = |at: &&usize| writes(&case.history[**at]) && !cas_failed(at);
    let zxids: Vec<_> = order
        .iter()
        .filter(took_effect)
        .map(|at| case.zxids[*at])
        .collect();
    if zxids.windows(2).any(|pair| pair[0] == pair[1]) {
        return false;
    }
    let loose: Vec<usize> = (0..case.history.len())
        .filter(|at| !fixed(at) && (case.history[*at].ret.is_some() || writes(&case.history[*at])))
        .collect();
    insert(case, order, &loose)
}

fn insert(case: &Case, order: Vec<usize>, loose: &[usize]) -> bool {
    let Some((first, rest)) = loose.split_first() else {
        return holds(case, &order);
    };
    if case.history[*first].ret.is_none() && insert(case, order.clone(), rest) {
        return true;
    }
    (0..=order.len()).any(|place| {
        let mut order = order.clone();
        order.insert(place, *first);
        insert(case, order, rest)
    })
}

/// Checks one complete order against the definition.
fn holds(case: &Case, order: &[usize]) -> bool {
    let model = model();
    let cas_failed = |at: &usize| is_failed_cas(&case.history[*at]);
    let mut states = std::collections::BTreeMap::new();
    for (place, at) in order.iter().enumerate() {
        let now = &case.history[*at];
        let state = states.entry(now.op.0).or_insert(Symbol(0));
        match model.step(state, &now.op, now.outcome.as_ref()) {
            Some(after) => *state = after,
            None => return false,
        }
        for (ahead, before) in order[..place].iter().enumerate() {
            let earlier = &case.history[*before];
            // W1 and R3.
            if writes(earlier) && now.ret.is_some_and(|ret| ret < earlier.call) {
                return false;
            }
            // W2 and R2. Reads at the same place commute, and an indeterminate operation constrains
            // only writes. A failed compare-and-set that shares the zxid of the state that it
            // observed acts as a read.
            let shares = |other: &usize| {
                case.zxids[*other].is_some() && case.zxids[*other] == case.zxids[*at]
            };
            let changes = |other: &usize| {
                writes(&case.history[*other]) && !(cas_failed(other) && shares(other))
            };
            let commute = !order[ahead..=place].iter().any(changes);
            let unbound = !writes(earlier) && now.ret.is_none();
            if earlier.client == now.client && earlier.call > now.call && !commute && !unbound {
                return false;
            }
            // A client's zxids never decrease, even if no operation lies between them.
            let fell = case.zxids[*before] < case.zxids[*at] && earlier.call > now.call;
            if fell && case.zxids[*before].is_some() && earlier.client == now.client {
                return false;
            }
            // No update lies between operations that share a zxid.
            let loose = order[ahead..place].iter().any(|at| {
                case.zxids[*at].is_none() && writes(&case.history[*at]) && !cas_failed(at)
            });
            if loose && case.zxids[*at].is_some() && case.zxids[*at] == case.zxids[*before] {
                return false;
            }
        }
        let seen = |before: &usize| {
            case.history[*before].client == now.client
                && case.zxids[*before].is_some()
                && case.zxids[*before] == case.zxids[*at]
                && case.history[*before].call < now.call
        };
        if writes(now) && !is_failed_cas(now) && case.zxids[*at].is_some() && order.iter().any(seen)
        {
            return false;
        }
    }
    true
}

/// Generates a small history of one register, with some zxids hidden and some outcomes lost.
fn generate_case(seed: u64) -> Case {
    let mut dice = SmallRng::seed_from_u64(seed);
    let settings = Settings {
        clients: dice.random_range(1..4),
        operations: dice.random_range(2..7),
        seed,
        stale: dice.random(),
        cas_percent: 25,
        indeterminate: dice.random_range(0..2),
        ..Settings::default()
    };
    let mut rows = generate(&settings);
    // Some recorders give a failed compare-and-set the zxid of the state that it observed.
    if dice.random() {
        let cas_failed = |outcome| outcome == Some(RegisterOutcome::Swapped(false));
        let changed = rows.iter().filter(|(operation, _)| {
            operation.op != RegisterOp::Read && !cas_failed(operation.outcome)
        });
        let changed: Vec<i64> = changed.filter_map(|(_, zxid)| *zxid).collect();
        for (_, zxid) in rows.iter_mut().filter(|(at, _)| cas_failed(at.outcome)) {
            *zxid = changed.iter().copied().filter(|at| Some(*at) < *zxid).max();
        }
    }
    let mut case = on_one_key(rows);
    for zxid in &mut case.zxids {
        *zxid = zxid.filter(|_| !dice.random_ratio(1, 8));
    }
    if seed % 2 == 1 {
        spoil(&mut case, &mut dice);
    }
    forget(&mut case);
    case
}

/// Converts a single-register history into a keyed history with one key.
fn on_one_key(rows: Vec<Row>) -> Case {
    let on_key = |one: Operation<RegisterOp, RegisterOutcome>| Op {
        client: one.client,
        call: one.call,
        ret: one.ret,
        op: (Symbol(1), one.op),
        outcome: one.outcome,
    };
    let rows = rows.into_iter().map(|(one, zxid)| (on_key(one), zxid));
    let (history, zxids) = rows.unzip();
    Case { history, zxids }
}

/// Removes the zxids of indeterminate operations.
fn forget(case: &mut Case) {
    for at in 0..case.history.len() {
        if case.history[at].ret.is_none() {
            case.zxids[at] = None;
        }
    }
}

/// Mutates the history, which may invalidate it.
fn spoil(case: &mut Case, dice: &mut SmallRng) {
    let at = dice.random_range(0..case.history.len());
    let other = dice.random_range(0..case.history.len());
    match dice.random_range(0..5) {
        0 => case.zxids.swap(at, other),
        1 => case.zxids[at] = case.zxids[at].map(|zxid| (zxid + dice.random_range(-1..=1)).max(0)),
        2 => case.history[at].client = case.history[other].client,
        3 => {
            let operation = &mut case.history[at];
            operation.call = (operation.call + dice.random_range(-6..=6)).max(0);
            operation.ret = operation.ret.map(|ret| ret.max(operation.call));
        }
        _ if case.history[at].op.1 == RegisterOp::Read && case.history[at].ret.is_some() => {
            let value = Symbol(dice.random_range(0..4));
            case.history[at].outcome = Some(RegisterOutcome::Value(value));
        }
        _ => {}
    }
}

/// Generates a history of one to three registers with many unknown zxids. Reads lag, responses are
/// lost, and a failed compare-and-set may have the zxid of the state that it observed.
fn generate_keyed_case(seed: u64) -> Case {
    let mut dice = SmallRng::seed_from_u64(seed);
    let (clients, keys) = (dice.random_range(1..4), dice.random_range(1..4u32));
    let (hidden, lost) = (dice.random_range(1..8u32), dice.random_range(0..3u32));
    let long = dice.random_range(3..20);
    let (shares, lags): (bool, bool) = (dice.random(), dice.random());
    let mut free = vec![0; clients as usize];
    // The linearization point, client, call and return of each operation.
    let mut plan: Vec<(f64, u32, i64, i64)> = Vec::new();
    for _ in 0..dice.random_range(2..7) {
        let client = dice.random_range(0..clients);
        let call = free[client as usize] + dice.random_range(0..4);
        let ret = call + dice.random_range(0..long);
        free[client as usize] = ret + dice.random_range(1..4);
        let point = call as f64 + dice.random::<f64>() * (ret - call) as f64;
        plan.push((point, client, call, ret));
    }
    plan.sort_by(|a, b| a.partial_cmp(b).expect("times are numbers"));
    let mut states = vec![(0, vec![Symbol(0); keys as usize])];
    let mut seen = vec![0; clients as usize];
    let (mut case, mut zxid) = (case(&[]), 0);
    for (_, client, call, ret) in plan {
        let key = dice.random_range(0..keys) as usize;
        let last = states.len() - 1;
        let from = if lags { seen[client as usize] } else { last };
        let (mut at, now) = (dice.random_range(from..=last), states[last].1[key]);
        let mut value = || Symbol(dice.random_range(1..4));
        let (op, outcome, after) = match value().0 {
            1 => (
                RegisterOp::Read,
                RegisterOutcome::Value(states[at].1[key]),
                None,
            ),
            2 => {
                let new = value();
                (RegisterOp::Write(new), RegisterOutcome::Done, Some(new))
            }
            _ => {
                let (old, new) = (if value().0 == 1 { value() } else { now }, value());
                let swapped = RegisterOutcome::Swapped(old == now);
                (
                    RegisterOp::Cas(old, new),
                    swapped,
                    (old == now).then_some(new),
                )
            }
        };
        let completed = !dice.random_ratio(lost, 6);
        if op != RegisterOp::Read {
            zxid += 1;
            at = last;
            let happened = completed || dice.random();
            if let (Some(after), true) = (after, happened) {
                states.push((zxid, states[last].1.clone()));
                at = last + 1;
                states[at].1[key] = after;
            } else if !shares {
                // The operation gets its own zxid.
                states.push((zxid, states[last].1.clone()));
                at = last + 1;
            }
        }
        if completed {
            seen[client as usize] = at;
        }
        case.zxids
            .push(Some(states[at].0).filter(|_| !dice.random_ratio(hidden, 8)));
        case.history.push(Op {
            client,
            call,
            ret: completed.then_some(ret),
            op: (Symbol(key as u32 + 1), op),
            outcome: completed.then_some(outcome),
        });
    }
    for _ in 0..4 * (seed % 2) {
        spoil(&mut case, &mut dice);
    }
    forget(&mut case);
    case
}

/// Asserts that the checker and the enumerator agree. Returns the numbers of valid, invalid and
/// undecided histories.
fn agree(seeds: std::ops::Range<u64>, generate_case: fn(u64) -> Case) -> (u32, u32, u32) {
    let (mut valid, mut invalid, mut undecided) = (0, 0, 0);
    for seed in seeds {
        let case = generate_case(seed);
        let truth = naive(&case);
        match checked(&case) {
            Verdict::Valid(_) => {
                assert!(truth, "seed {seed}: called valid: {}", show(&case));
                valid += 1;
            }
            Verdict::Invalid(broken) => {
                assert!(
                    !truth,
                    "seed {seed}: called invalid ({broken:?}): {}",
                    show(&case)
                );
                invalid += 1;
            }
            Verdict::Unknown(_) => undecided += 1,
            verdict @ Verdict::Malformed { .. } => panic!("seed {seed}: {verdict:?}"),
        }
    }
    (valid, invalid, undecided)
}

#[test]
fn zookeeper_guarantees_agree_with_the_enumerator() {
    let (valid, invalid, undecided) = agree(dice::seeds(SEEDS, 0..6000), generate_case);
    let trial = valid > 1500 && invalid > 300 && undecided < 60;
    assert!(
        trial || std::env::var_os(SEEDS).is_some(),
        "{valid}, {invalid}, {undecided}"
    );
}

#[test]
fn placement_without_zxids_agrees_with_the_enumerator() {
    let (valid, invalid, undecided) = agree(dice::seeds(SEEDS, 0..8000), generate_keyed_case);
    let trial = valid > 3000 && invalid > 800 && undecided < 1500;
    assert!(
        trial || std::env::var_os(SEEDS).is_some(),
        "{valid}, {invalid}, {undecided}"
    );
}

/// Builds a history from rows of client, call, return, request, outcome and zxid. A negative return
/// or zxid is unknown.
fn case(rows: &[(u32, i64, i64, RegisterOp, RegisterOutcome, i64)]) -> Case {
    let mut case = Case {
        history: Vec::new(),
        zxids: Vec::new(),
    };
    for (client, call, ret, op, outcome, zxid) in rows {
        case.history.push(Op {
            client: *client,
            call: *call,
            ret: Some(*ret).filter(|ret| *ret >= 0),
            op: (Symbol(1), *op),
            outcome: Some(*outcome).filter(|_| *ret >= 0),
        });
        case.zxids.push(Some(*zxid).filter(|zxid| *zxid >= 0));
    }
    case
}

fn property(case: &Case) -> Property {
    match checked(case) {
        Verdict::Invalid(broken) => broken.property,
        verdict => panic!("{verdict:?}"),
    }
}

#[test]
fn each_violated_guarantee_is_named() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b, nil] = [Symbol(2), Symbol(3), Symbol(0)];
    let violated = |rows: &[_]| property(&case(rows));
    // The later write has the smaller zxid.
    assert_eq!(
        violated(&[
            (0, 0, 10, Write(a), Done, 6),
            (1, 20, 30, Write(b), Done, 5)
        ]),
        Property::LinearizableWrites
    );
    assert_eq!(
        violated(&[(0, 0, 10, Write(a), Done, 5), (0, 0, 12, Write(b), Done, 5)]),
        Property::ZxidSanity
    );
    assert_eq!(
        violated(&[(0, 0, 10, Write(a), Done, 6), (0, 5, 30, Write(b), Done, 5)]),
        Property::SessionFifo
    );
    assert_eq!(
        violated(&[
            (0, 0, 10, Write(a), Done, 5),
            (0, 11, 12, Read, Value(nil), 4)
        ]),
        Property::ReadYourWrites
    );
    let written = [(0, 0, 1, Write(a), Done, 5), (0, 2, 3, Write(b), Done, 6)];
    let back = [(1, 4, 5, Read, Value(b), 6), (1, 9, 12, Read, Value(a), 5)];
    assert_eq!(
        violated(&[written, back].concat()),
        Property::MonotonicReads
    );
    assert_eq!(
        violated(&[(1, 0, 5, Read, Value(a), 5), (0, 10, 15, Write(a), Done, 5)]),
        Property::NoFutureReads
    );
    let lost = [
        (0, 0, 10, Cas(nil, a), Swapped(true), 5),
        (1, 1, 11, Cas(nil, b), Swapped(true), 6),
    ];
    assert_eq!(violated(&lost), Property::ConditionalWrites);
    let replica = [(0, 0, 1, Write(a), Done, 5), (1, 2, 3, Read, Value(b), 5)];
    assert_eq!(violated(&replica), Property::ReplicasAgree);
    // Reads by two different clients may lag, although the history is not linearizable.
    let lagging = case(
        &[
            written,
            [(1, 4, 5, Read, Value(b), 6), (2, 9, 12, Read, Value(a), 5)],
        ]
        .concat(),
    );
    let verdict = checked(&lagging);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}

/// An indeterminate write is either before or after zxid 2, so it cannot change the value between
/// two operations that observed zxid 2.
#[test]
fn no_write_comes_between_operations_that_share_a_zxid() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b, c] = [Symbol(1), Symbol(2), Symbol(3)];
    let rows = [
        (0, 2, 9, Write(a), Done, 2),
        (1, 3, -1, Write(c), Done, -1),
        (2, 9, 15, Cas(b, a), Swapped(false), 2),
        (3, 13, 16, Read, Value(c), 2),
    ];
    assert_eq!(property(&case(&rows)), Property::ReplicasAgree);
}

/// Client 1's read has no zxid. It returned before the call of the compare-and-set that failed at
/// zxid 1, and still observed the write at zxid 1.
#[test]
fn failed_cas_hides_nothing_from_earlier_reads() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b] = [Symbol(1), Symbol(2)];
    let rows = [
        (0, 1, 5, Write(a), Done, 1),
        (1, 5, 8, Read, Value(a), -1),
        (1, 11, 15, Cas(b, b), Swapped(false), 1),
    ];
    let case = case(&rows);
    let verdict = checked(&case);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}

/// Client 2 called one read before the compare-and-set and one after it. Both observed zxid 1, so
/// the failed compare-and-set did too, long before the first read returned.
#[test]
fn failed_cas_is_placed_between_reads_of_one_zxid() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b] = [Symbol(1), Symbol(2)];
    let rows = [
        (2, 0, 90, Read, Value(Symbol(0)), 1),
        (2, 10, 20, Cas(b, a), Swapped(false), -1),
        (2, 30, 40, Read, Value(Symbol(0)), 1),
        (1, 15, 80, Write(b), Done, -1),
    ];
    let case = case(&rows);
    assert!(naive(&case));
    let verdict = checked(&case);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}

/// Client 2's compare-and-set fails after a read of another key. That read shares its zxid with a
/// compare-and-set that has not been called yet.
#[test]
fn failed_cas_is_placed_after_a_read_of_another_key() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b] = [Symbol(1), Symbol(2)];
    let rows = [
        (1, 0, 5, Read, Value(Symbol(0)), 7),
        (2, 10, 20, Cas(a, b), Swapped(false), -1),
        (3, 100, 110, Cas(a, b), Swapped(false), 7),
        (2, 200, 210, Write(b), Done, -1),
    ];
    let mut case = case(&rows);
    for at in [0, 2] {
        case.history[at].op.0 = Symbol(2);
    }
    assert!(naive(&case));
    let verdict = checked(&case);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}

/// The read follows zxid 2 and therefore zxid 1, but the compare-and-set at zxid 1 was called after
/// the read returned.
#[test]
fn zxids_order_failed_cas_operations() {
    use RegisterOp::{Cas, Read};
    use RegisterOutcome::{Swapped, Value};
    let [a, b] = [Symbol(1), Symbol(2)];
    let rows = [
        (0, 0, 80, Cas(a, b), Swapped(false), 2),
        (0, 10, 40, Read, Value(Symbol(0)), -1),
        (1, 50, 60, Cas(a, b), Swapped(false), 1),
        (1, 70, 90, Read, Value(Symbol(0)), 1),
        (0, 81, 95, Cas(a, b), Swapped(false), 3),
    ];
    let case = case(&rows);
    assert!(!naive(&case));
    let verdict = checked(&case);
    assert!(matches!(verdict, Verdict::Invalid(_)), "{verdict:?}");
}

#[test]
fn no_write_to_another_key_comes_between_operations_that_share_a_zxid() {
    use RegisterOp::{Cas, Write};
    use RegisterOutcome::{Done, Swapped};
    let [a, b] = [Symbol(1), Symbol(2)];
    let mut case = case(&[
        (0, 0, 10, Write(a), Done, 5),
        (1, 20, 30, Write(b), Done, -1),
        (0, 40, 50, Cas(b, a), Swapped(false), 5),
    ]);
    case.history[1].op.0 = Symbol(2);
    assert_eq!(property(&case), Property::LinearizableWrites);
}

#[test]
fn contradiction_across_keys_is_undecided() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b] = [Symbol(1), Symbol(2)];
    let mut case = case(&[
        (0, 0, 10, Write(a), Done, 5),
        (1, 0, -1, Write(b), Done, -1),
        (0, 20, 30, Read, Value(b), -1),
        (2, 40, 50, Cas(b, a), Swapped(false), 5),
    ]);
    case.history[3].op.0 = Symbol(2);
    assert!(!naive(&case));
    let verdict = checked(&case);
    assert!(matches!(verdict, Verdict::Unknown(_)), "{verdict:?}");
}

/// If a recorder gives a failed compare-and-set the zxid of the state that it observed, earlier
/// reads may have the same zxid.
#[test]
fn failed_cas_may_share_its_zxid_with_earlier_reads() {
    use RegisterOp::{Cas, Read, Write};
    use RegisterOutcome::{Done, Swapped, Value};
    let [a, b] = [Symbol(1), Symbol(2)];
    let rows = [
        (0, 0, 10, Write(a), Done, 5),
        (1, 20, 30, Read, Value(a), 5),
        (1, 40, 50, Cas(b, a), Swapped(false), 5),
        (0, 60, 70, Cas(b, a), Swapped(false), 5),
    ];
    let case = case(&rows);
    let verdict = checked(&case);
    assert!(matches!(verdict, Verdict::Valid(_)), "{verdict:?}");
}
