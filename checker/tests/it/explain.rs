//! Tests of explanations: the reduced history can be read back, fails in the same way with the same
//! records, and is minimal.

use crate::handwritten::*;
use crate::op;
use crate::reference_service;
use gamekeeper_checker::explain::{Budget, Explanation, Reduction, explain, reduce};
use gamekeeper_checker::history::{self, Body, ErrorCode, Header, History, Reply};
use gamekeeper_checker::{Options, Property, Verdict, Violation, check};
use reference_service::{Shape, valid_history};

/// Generates a valid history and lets `corrupt` change one record in its last third. Every fourth
/// seed has lost responses.
fn corrupted(seed: u64, corrupt: impl Fn(&mut Body) -> bool) -> Option<History> {
    let plain = Shape {
        losses: 0,
        ..Shape::default()
    };
    let shape = match seed % 4 {
        0 => Shape::default(),
        _ => plain,
    };
    let mut history = valid_history(
        seed,
        Shape {
            acls: false,
            ..shape
        },
    );
    let third = history.records.len() / 3;
    let mut late = history.records.iter_mut().skip(third * 2);
    late.any(|record| corrupt(&mut record.body))
        .then_some(history)
}

/// Changes a successful read to NoNode.
fn deny(body: &mut Body) -> bool {
    match body {
        Body::Return { result, .. } if matches!(result, Ok(Reply::Data { .. })) => {
            *result = Err(ErrorCode::NO_NODE);
            true
        }
        _ => false,
    }
}

/// Increments the version that a read returned.
fn count_wrong(body: &mut Body) -> bool {
    match body {
        Body::Return {
            result: Ok(Reply::Data { stat, .. }),
            ..
        } => {
            stat.version += 1;
            true
        }
        _ => false,
    }
}

/// Makes a read return data that was never written.
fn invent(body: &mut Body) -> bool {
    match body {
        Body::Return {
            result: Ok(Reply::Data { data, stat }),
            ..
        } => {
            *data = Some("invented".into());
            stat.data_length = 8;
            true
        }
        _ => false,
    }
}

const SPOILERS: [fn(&mut Body) -> bool; 3] = [deny, count_wrong, invent];

/// Returns the corrupted histories of these seeds that the checker finds invalid.
fn invalid(seeds: std::ops::Range<u64>) -> impl Iterator<Item = (History, Box<Violation>)> {
    seeds
        .flat_map(|seed| SPOILERS.map(|corrupt| corrupted(seed, corrupt)))
        .flatten()
        .filter_map(|history| match check(&history, &Options::default()) {
            Verdict::Invalid(violation) => Some((history, violation)),
            _ => None,
        })
}

fn reduced(history: &History, violation: &Violation) -> Reduction {
    reduced_soon(history, violation).expect("the whole history fails")
}

/// Returns None if reproducing the violation in the whole history takes too many steps.
fn reduced_soon(history: &History, violation: &Violation) -> Option<Reduction> {
    reduce(history, &Options::default(), violation, Budget::default())
}

/// Returns the indices of the conflicting records in the original history.
fn places(violation: &Violation, origin: &[usize]) -> Vec<usize> {
    let records = violation.records.iter();
    records.map(|(index, _)| origin[*index]).collect()
}

#[test]
fn reduced_history_fails_with_the_same_records_after_a_round_trip() {
    let mut seen = 0;
    for (history, violation) in invalid(0..24) {
        let reduction = reduced(&history, &violation);
        let mut file = Vec::new();
        history::write(&mut file, &reduction.history).unwrap();
        let read = history::read(&file[..]).unwrap();
        assert_eq!(read, reduction.history);
        let Verdict::Invalid(again) = check(&read, &Options::default()) else {
            panic!("the reduced history is not invalid");
        };
        assert_eq!(
            (again.property, &again.reason),
            (violation.property, &violation.reason)
        );
        let whole: Vec<usize> = violation.records.iter().map(|(index, _)| *index).collect();
        assert_eq!(places(&again, &reduction.origin), whole);
        for (place, record) in reduction.origin.iter().zip(&read.records) {
            assert_eq!(&history.records[*place], record);
        }
        seen += 1;
    }
    assert!(seen > 40, "only {seen} histories were invalid");
}

#[test]
fn reductions_are_small() {
    let mut sizes: Vec<usize> = invalid(40..64)
        .filter_map(|(history, violation)| reduced_soon(&history, &violation))
        .map(|reduction| reduction.history.records.len())
        .collect();
    assert!(sizes.len() > 60, "only {} were reduced", sizes.len());
    sizes.sort_unstable();
    let (median, most) = (sizes[sizes.len() / 2], sizes[sizes.len() * 9 / 10]);
    assert!(
        median <= 6 && most <= 24,
        "median {median}, p90 {most}: {sizes:?}"
    );
}

#[test]
fn minimal_history_cannot_be_reduced_further() {
    let mut seen = 0;
    for (history, violation) in invalid(80..90) {
        let Some(first) = reduced_soon(&history, &violation) else {
            continue;
        };
        assert_eq!(first.spent, None);
        let Verdict::Invalid(violation) = check(&first.history, &Options::default()) else {
            panic!("the reduced history is not invalid");
        };
        let second = reduced(&first.history, &violation);
        assert_eq!(second.history.records, first.history.records);
        seen += 1;
    }
    assert!(seen > 20, "only {seen} histories were reduced");
}

#[test]
fn reduction_is_deterministic_and_respects_its_budget() {
    for (history, violation) in invalid(90..94) {
        let first = reduced(&history, &violation);
        assert_eq!(first.history, reduced(&history, &violation).history);
        let budget = Budget {
            checks: 9,
            ..Budget::default()
        };
        let options = Options::default();
        let Some(hasty) = reduce(&history, &options, &violation, budget) else {
            continue;
        };
        assert!(hasty.checks <= 9 + 1);
        assert!(matches!(
            check(&hasty.history, &options),
            Verdict::Invalid(_)
        ));
    }
}

#[test]
fn exhausted_step_budget_is_reported() {
    let mut seen = 0;
    for (history, violation) in invalid(0..12) {
        let budget = Budget {
            steps: 300,
            ..Budget::default()
        };
        let explanation = explain(&history, &Options::default(), &violation, budget);
        let Some(reduced) = &explanation.reduced else {
            continue;
        };
        if !reduced.minimal {
            let reported = explanation.to_string();
            assert!(reported.contains("the step budget ran out"), "{reported}");
            seen += 1;
        }
    }
    assert!(seen > 5, "only {seen} ran out");
}

#[test]
fn different_violation_is_not_accepted_as_a_reduction() {
    let (history, violation) = invalid(0..5).next().unwrap();
    let other = Violation {
        property: Property::ZxidSanity,
        ..*violation
    };
    assert!(reduce(&history, &Options::default(), &other, Budget::default()).is_none());
}

#[test]
fn explanation_includes_the_expected_response() {
    let reported = |history: &History, violation: &Violation| -> Explanation {
        explain(history, &Options::default(), violation, Budget::default())
    };
    let mut rights = 0;
    for (history, violation) in invalid(0..10) {
        let explanation = reported(&history, &violation);
        let text = explanation.to_string();
        assert!(
            text.contains(&violation.reason) && text.contains("evidence"),
            "{text}"
        );
        let evidence = explanation.evidence.iter();
        rights += evidence.filter(|one| !one.expected.is_empty()).count();
    }
    assert!(rights > 5, "{rights}");
}

/// A violation usually involves the most recent writes, including failed writes and writes in
/// flight.
#[test]
fn explanation_shows_recent_writes_including_rejected_and_in_flight_ones() {
    let lost = |data| indeterminate(2, (50, 90), op::set("/x", data, -1));
    let rejected = request(
        1,
        (40, 41),
        op::set("/y", "rejected", 7),
        9,
        Err(ErrorCode::BAD_VERSION),
    );
    let mut lines: Vec<Line> = (5..9)
        .map(|zxid| create(1, (zxid, zxid + 1), &format!("/n{zxid}"), zxid as i64))
        .collect();
    lines.extend([rejected, lost("running")]);
    lines.push(create(1, (70, 71), "/later", 10));
    lines.push(get(3, (60, 80), "/a", "wrong", A0, 9));
    let history = history(start(), &lines);
    let options = Options::default();
    let Verdict::Invalid(violation) = check(&history, &options) else {
        panic!("valid");
    };
    let reported = explain(&history, &options, &violation, Budget::default()).to_string();
    let (_, reported) = reported
        .split_once("\n  writes ")
        .expect("there are writes");
    let (reported, _) = reported
        .split_once("\n\n")
        .expect("then the reduced history");
    let words = ["/n6", "/n7", "/n8", "rejected", "running"];
    let lines: Vec<&str> = reported.lines().collect();
    assert_eq!(lines.len(), words.len(), "{reported}");
    for (line, word) in lines.iter().zip(words) {
        assert!(line.contains(word), "{reported}");
    }
    assert!(reported.contains("→ BadVersion") && reported.contains("outcome unknown"));
}

/// Builds a history in which one session reads `path` twice, the second time at an older zxid.
fn back_in_time(path: &str) -> History {
    let mut history = History::new(Header::default());
    for (xid, time, zxid) in [(1, 10, 9), (2, 1_000_000_000, 8)] {
        let op = op::get(path);
        let invoke = Body::Invoke {
            session: 0x11,
            xid,
            op,
        };
        let result = Err(ErrorCode::NO_NODE);
        history.push(1, time, invoke);
        history.push(1, time + 5, Body::Return { xid, zxid, result });
    }
    history
}

#[test]
fn hostile_path_is_escaped_for_the_terminal() {
    let hostile = "/\"><script>alert('x')</script>\u{1b}[31m\u{0}&";
    let odd = |c: char| c.is_control() && c != '\n';
    let options = Options::default();
    let Verdict::Invalid(violation) = check(&back_in_time(hostile), &options) else {
        panic!("valid");
    };
    let reported = explain(
        &back_in_time(hostile),
        &options,
        &violation,
        Budget::default(),
    );
    assert!(!reported.to_string().contains(odd) && !violation.to_string().contains(odd));
}
