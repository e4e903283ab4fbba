//! Tests the explanations of violations: the reduced file is readable, fails at the same
//! operation, and is minimal.

use crate::generate::{self, Values, generate};
use crate::rng::Rng;
use gamekeeper_linearizability::Verdict;
use gamekeeper_linearizability::formats::{
    Explanation, Parsed, Reduced, ReductionBudget, Report, Settings, check, read,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

struct Checked {
    report: Report,
    explanation: Explanation,
}

/// Returns settings in which objects start empty.
fn empty() -> Settings {
    Settings {
        start: Some("nil".into()),
        ..Settings::default()
    }
}

fn explained(text: &str) -> Checked {
    explained_within(text, ReductionBudget::default())
}

fn explained_within(text: &str, budget: ReductionBudget) -> Checked {
    let Ok(Parsed::Objects(file)) = read(text.as_bytes(), &empty()) else {
        panic!("unreadable: {text}");
    };
    let report = file.check(&empty());
    let Verdict::Invalid(violation) = &report.verdict else {
        panic!("{report}: {text}");
    };
    let explanation = file.explain(violation, budget);
    Checked {
        report,
        explanation,
    }
}

fn reduced(checked: &Checked) -> &Reduced {
    checked
        .explanation
        .reduced
        .as_ref()
        .expect("it was reduced")
}

fn small(checked: &Checked) -> String {
    String::from_utf8(reduced(checked).file.clone()).unwrap()
}

/// Returns the failing operation of an invalid history, without its line number and time interval,
/// and the states that were possible before it.
fn evidence(checked: &Checked) -> (String, Vec<String>) {
    let Verdict::Invalid(found) = &checked.report.verdict else {
        panic!("not invalid: {}", checked.report);
    };
    let (who, what) = checked.report.records[0].1.split_once(']').unwrap();
    let client = who.split(' ').nth(1).unwrap();
    let more = (found.states_omitted > 0).then(|| "more".to_string());
    (
        sorted(&format!("{client}{what}")),
        found
            .states
            .iter()
            .map(|state| sorted(state))
            .chain(more)
            .collect(),
    )
}

/// Sorts the words, because set elements are printed in the order of their first use in the file.
fn sorted(text: &str) -> String {
    let mut words: Vec<&str> = text.split(['{', '}', ' ', ',', '[', ']']).collect();
    words.sort_unstable();
    words.join(" ")
}

/// A simulated object that responds to Jepsen requests in EDN.
enum Object {
    Queue(VecDeque<usize>),
    Set(BTreeSet<usize>),
    Mutex(Option<usize>),
    Texts(BTreeMap<usize, String>),
}

/// A request: its `:f`, its remaining EDN fields, and its numeric arguments.
struct Request {
    f: &'static str,
    rest: String,
    numbers: [usize; 2],
}

impl Object {
    fn generate_request(&self, rng: &mut Rng, process: usize, fresh: usize) -> Request {
        let request = |f, rest: String, numbers| Request { f, rest, numbers };
        let nil = || ":value nil".to_string();
        let key = rng.below(2);
        let half = rng.one_in(2);
        match self {
            Object::Queue(_) if half => request("enqueue", format!(":value {fresh}"), [fresh, 0]),
            Object::Queue(_) => request("dequeue", nil(), [0, 0]),
            Object::Set(_) if half => request("add", format!(":value {fresh}"), [fresh, 0]),
            Object::Set(_) => request("read", nil(), [0, 0]),
            Object::Mutex(Some(holder)) if *holder == process => request("release", nil(), [0, 0]),
            Object::Mutex(_) => request("acquire", nil(), [0, 0]),
            Object::Texts(_) if half => {
                let rest = format!(":key \"{key}\", :value \"{fresh}.\"");
                request("append", rest, [key, fresh])
            }
            Object::Texts(_) => request("get", format!(":key \"{key}\", :value nil"), [key, 0]),
        }
    }

    /// Applies the request and returns the response, or `None` if an acquire has to wait.
    fn respond(&mut self, request: &Request, process: usize) -> Option<String> {
        let [a, b] = request.numbers;
        Some(match (self, request.f) {
            (Object::Queue(queue), "enqueue") => {
                queue.push_back(a);
                request.rest.clone()
            }
            (Object::Queue(queue), _) => match queue.pop_front() {
                Some(first) => format!(":value {first}"),
                None => ":value nil".into(),
            },
            (Object::Set(set), "add") => {
                set.insert(a);
                request.rest.clone()
            }
            (Object::Set(set), _) => {
                let numbers: Vec<String> = set.iter().map(usize::to_string).collect();
                format!(":value #{{{}}}", numbers.join(" "))
            }
            (Object::Mutex(Some(_)), "acquire") => return None,
            (Object::Mutex(holder), f) => {
                *holder = (f == "acquire").then_some(process);
                request.rest.clone()
            }
            (Object::Texts(texts), "append") => {
                texts.entry(a).or_default().push_str(&format!("{b}."));
                request.rest.clone()
            }
            (Object::Texts(texts), _) => {
                let text = texts.get(&a).cloned().unwrap_or_default();
                format!(":key \"{a}\", :value \"{text}\"")
            }
        })
    }
}

/// Generates a history of `requests` requests by four concurrent processes.
fn history(mut object: Object, seed: u64, requests: usize) -> String {
    const PROCESSES: usize = 4;
    let mut rng = Rng(seed);
    let mut open: [Option<(Request, Option<String>)>; PROCESSES] = Default::default();
    let mut lines = Vec::new();
    let mut sent = 0;
    while sent < requests {
        let process = rng.below(PROCESSES);
        let line = |kind: &str, f: &str, rest: &str| {
            format!("{{:process {process}, :type :{kind}, :f :{f}, {rest}}}\n")
        };
        match open[process].take() {
            None => {
                sent += 1;
                let request = object.generate_request(&mut rng, process, sent);
                lines.push(line("invoke", request.f, &request.rest));
                open[process] = Some((request, None));
            }
            Some((request, None)) => {
                let response = object.respond(&request, process);
                open[process] = Some((request, response));
            }
            // Occasionally the response is lost.
            Some((request, Some(_))) if rng.one_in(30) => {
                lines.push(line("info", request.f, &request.rest));
            }
            Some((request, Some(response))) => lines.push(line("ok", request.f, &response)),
        }
    }
    lines.concat()
}

/// Swaps the results of two reads in the last third, or duplicates a completed acquire.
fn corrupt(text: &str, rng: &mut Rng) -> String {
    let mut lines: Vec<String> = text.lines().map(str::to_string).collect();
    let reads = |line: &String| {
        let observers = [":read", ":get", ":dequeue", ":acquire"];
        line.contains(":type :ok") && observers.iter().any(|f| line.contains(f))
    };
    let late = lines.len() * 2 / 3;
    let reads: Vec<usize> = (late..lines.len())
        .filter(|&at| reads(&lines[at]))
        .collect();
    let (Some(at), Some(other)) = (rng.pick(&reads), rng.pick(&reads)) else {
        return text.to_string();
    };
    if lines[at].contains(":acquire") {
        // A second process holds the lock at the same time.
        let invoke = "{:process 9, :type :invoke, :f :acquire, :value nil}".to_string();
        let ok = invoke.replace(":invoke", ":ok");
        lines.splice(at + 1..at + 1, [invoke, ok]);
    } else {
        let value = |line: &str| line[line.find(":value").unwrap()..].to_string();
        let left = value(&lines[at]);
        let right = value(&lines[other]);
        lines[at] = lines[at].replace(&left, &right);
        lines[other] = lines[other].replace(&right, &left);
    }
    lines.iter().map(|line| format!("{line}\n")).collect()
}

/// Generates invalid histories of one kind of object.
fn invalid(object: fn() -> Object, requests: usize) -> Vec<String> {
    let corrupted = |seed| corrupt(&history(object(), seed, requests), &mut Rng(!seed));
    let is_invalid = |text: &String| {
        let report = check(text.as_bytes(), &empty());
        report.is_ok_and(|report| report.verdict.word() == "invalid")
    };
    (0..24).map(corrupted).filter(is_invalid).collect()
}

/// Asserts the invariants of a reduction, and returns the number of remaining operations.
fn check_reduction(text: &str) -> usize {
    let checked = explained(text);
    assert!(reduced(&checked).minimal, "{text}");
    let small = small(&checked);
    let again = explained(&small);
    let (words, states) = evidence(&checked);
    let (words_again, states_again) = evidence(&again);
    assert_eq!(words, words_again, "{small}");
    // A truncated list of states cannot be compared.
    let all_listed = !states.iter().any(|state| state.contains("more"));
    assert!(
        !all_listed || states_again.iter().all(|state| states.contains(state)),
        "{states_again:?} of {states:?}: {small}"
    );
    let left = reduced(&checked).timeline.len();
    assert_eq!(reduced(&again).timeline.len(), left, "{small}");
    assert_eq!(small, self::small(&explained(text)));
    left
}

fn check_reductions(object: fn() -> Object, requests: usize, left_max: usize) {
    let mut left: Vec<usize> = invalid(object, requests)
        .iter()
        .map(|text| check_reduction(text))
        .collect();
    left.sort_unstable();
    assert!(left.len() >= 5, "only {} were invalid", left.len());
    assert!(left[left.len() / 2] <= left_max, "{left:?}");
}

#[test]
fn reduced_queues_fail_at_the_same_dequeue() {
    check_reductions(|| Object::Queue(VecDeque::new()), 40, 4);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored reduced_sets_fail_at_the_same_read"]
fn reduced_sets_fail_at_the_same_read() {
    check_reductions(|| Object::Set(BTreeSet::new()), 40, 16);
}

#[test]
fn reduced_locks_fail_at_the_same_acquire() {
    check_reductions(|| Object::Mutex(None), 40, 2);
}

#[test]
fn reduced_texts_fail_at_the_same_get() {
    check_reductions(|| Object::Texts(BTreeMap::new()), 40, 8);
}

/// Generates a register history.
fn generated(seed: u64, values: Values, broken: bool) -> String {
    let settings = generate::Settings {
        operations: 300,
        indeterminate: 6,
        seed,
        values,
        broken,
        stale: !broken,
        ..generate::Settings::default()
    };
    generate::tsv(&generate(&settings))
}

#[test]
fn reduced_registers_fail_at_the_same_operation() {
    let mut left = Vec::new();
    for seed in 0..6 {
        for values in [Values::Few, Values::Distinct] {
            for broken in [true, false] {
                left.push(check_reduction(&generated(seed, values, broken)));
            }
        }
    }
    left.sort_unstable();
    assert!(left[left.len() / 2] <= 6, "{left:?}");
}

#[test]
fn reduction_keeps_the_write_that_a_stale_read_observed() {
    let text = "# a register\n1\t0\t10\tw\tx\ta\t-\t-\t-1\n1\t20\t30\tw\tx\tb\t-\t-\t-1\n\
                2\t40\t50\tr\tx\t-\t-\ta\t-1\n3\t0\t50\tw\tx\tc\t-\t-\t-1\n";
    let small = small(&explained(text));
    assert!(small.contains("w\tx\ta"), "{small}");
    assert_eq!(small.lines().count(), 4, "{small}");
}

/// The reduction must not keep process 1's acquire while removing its release, because process 1
/// would then appear to still hold the lock.
#[test]
fn a_lock_that_was_released_is_not_blamed() {
    let event = |process, f| {
        let line = |kind| format!("{{:process {process}, :type :{kind}, :f :{f}, :value nil}}\n");
        [line("invoke"), line("ok")].concat()
    };
    let text = [
        event(1, "acquire"),
        event(1, "release"),
        event(2, "acquire"),
        event(3, "acquire"),
    ];
    let small = small(&explained(&text.concat()));
    assert_eq!(small, [event(2, "acquire"), event(3, "acquire")].concat());
}

#[test]
fn incomplete_reduction_names_the_exhausted_budget() {
    let text = generated(1, Values::Few, true);
    let short = |checks, steps| ReductionBudget { checks, steps };
    for (budget, word) in [
        (short(2, u64::MAX), "the check budget ran out"),
        (short(u32::MAX, 1_000), "the step budget ran out"),
    ] {
        let checked = explained_within(&text, budget);
        let summary = &reduced(&checked).summary;
        assert!(summary.contains(word), "{summary}");
        assert_eq!(explained(&small(&checked)).report.verdict.word(), "invalid");
    }
}

#[test]
fn hostile_value_is_escaped_for_the_terminal() {
    let hostile = "<script>alert('x')</script>\u{1b}[31m";
    let text = format!("# x\n1\t0\t10\tr\tx\t-\t-\t{hostile}\t-1\n");
    let explanation = explained(&text).explanation;
    let odd = |c: char| c.is_control() && c != '\n';
    let printed = explanation.to_string();
    assert!(
        printed.contains("alert(") && !printed.contains(odd),
        "{printed}"
    );
}
