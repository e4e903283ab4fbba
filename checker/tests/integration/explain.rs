//! Tests of explanations: the reduced history can be read back, fails in the same way with the same
//! records, and is minimal.

use crate::handwritten::*;
use crate::op;
use crate::reference_service;
use gamekeeper_checker::explain::{Budget, Explanation, Reduction, explain, reduce};
use gamekeeper_checker::history::{self, Body, ErrorCode, Header, History, Reply};
use gamekeeper_checker::{Options, Property, Verdict, Violation, check};
use reference_service::{Workload, valid_history};

/// Generates a valid history and lets `corrupt` change one record in its last third. Every fourth
/// seed has lost responses.
fn corrupted(seed: u64, corrupt: impl Fn(&mut Body) -> bool) -> Option<History> {
    let losses = if seed.is_multiple_of(4) {
        Workload::default().losses
    } else {
        0
    };
    let workload = Workload {
        losses,
        acls: false,
        ..Workload::default()
    };
    let mut history = valid_history(seed, workload);
    let third = history.records.len() / 3;
    history
        .records
        .iter_mut()
        .skip(third * 2)
        .any(|record| corrupt(&mut record.body))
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

const CORRUPTIONS: [fn(&mut Body) -> bool; 3] = [deny, count_wrong, invent];

/// Returns the corrupted histories of these seeds that the checker finds invalid.
fn invalid(seeds: std::ops::Range<u64>) -> impl Iterator<Item = (History, Box<Violation>)> {
    seeds
        .flat_map(|seed| CORRUPTIONS.map(|corrupt| corrupted(seed, corrupt)))
        .flatten()
        .filter_map(|history| match check(&history, &Options::default()) {
            Verdict::Invalid(violation) => Some((history, violation)),
            _ => None,
        })
}

fn reduced(history: &History, violation: &Violation) -> Reduction {
    try_reduce(history, violation).expect("the whole history fails")
}

/// Returns None if reproducing the violation in the whole history takes too many steps.
fn try_reduce(history: &History, violation: &Violation) -> Option<Reduction> {
    reduce(history, &Options::default(), violation, Budget::default())
}

/// Returns the indices of the conflicting records in the original history.
fn places(violation: &Violation, origin: &[usize]) -> Vec<usize> {
    violation
        .records
        .iter()
        .map(|(index, _)| origin[*index])
        .collect()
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
        .filter_map(|(history, violation)| try_reduce(&history, &violation))
        .map(|reduction| reduction.history.records.len())
        .collect();
    assert!(sizes.len() > 60, "only {} were reduced", sizes.len());
    sizes.sort_unstable();
    let median = sizes[sizes.len() / 2];
    let most = sizes[sizes.len() * 9 / 10];
    assert!(
        median <= 6 && most <= 24,
        "median {median}, p90 {most}: {sizes:?}"
    );
}

#[test]
fn minimal_history_cannot_be_reduced_further() {
    let mut seen = 0;
    for (history, violation) in invalid(80..90) {
        let Some(first) = try_reduce(&history, &violation) else {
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
        let Some(limited) = reduce(&history, &options, &violation, budget) else {
            continue;
        };
        assert!(limited.checks <= 9 + 1);
        assert_eq!(check(&limited.history, &options).word(), "invalid");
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
            let report = explanation.to_string();
            assert!(report.contains("the step budget ran out"), "{report}");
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
    let report = |history: &History, violation: &Violation| -> Explanation {
        explain(history, &Options::default(), violation, Budget::default())
    };
    let mut with_expected = 0;
    for (history, violation) in invalid(0..10) {
        let explanation = report(&history, &violation);
        let text = explanation.to_string();
        assert!(
            text.contains(&violation.reason) && text.contains("evidence"),
            "{text}"
        );
        with_expected += explanation
            .evidence
            .iter()
            .filter(|one| !one.expected.is_empty())
            .count();
    }
    assert!(with_expected > 5, "{with_expected}");
}

/// A violation usually involves the most recent writes, including failed writes and writes in
/// flight.
#[test]
fn explanation_shows_recent_writes_including_rejected_and_in_flight_ones() {
    let unacked = |data| indeterminate(2, (50, 90), op::set("/x", data, -1));
    let op = op::set("/y", "rejected", 7);
    let rejected = request(1, (40, 41), op, 9, Err(ErrorCode::BAD_VERSION));
    let mut lines: Vec<Line> = (5..9)
        .map(|zxid| create(1, (zxid, zxid + 1), &format!("/n{zxid}"), zxid as i64))
        .collect();
    lines.extend([rejected, unacked("running")]);
    lines.push(create(1, (70, 71), "/later", 10));
    lines.push(get(3, (60, 80), "/a", "wrong", A0, 9));
    let history = history(start(), &lines);
    let options = Options::default();
    let Verdict::Invalid(violation) = check(&history, &options) else {
        panic!("the history must be invalid");
    };
    let report = explain(&history, &options, &violation, Budget::default()).to_string();
    let (_, report) = report
        .split_once("\n  writes ")
        .expect("a section of writes");
    let (report, _) = report.split_once("\n\n").expect("a reduced history");
    let words = ["/n6", "/n7", "/n8", "rejected", "running"];
    let lines: Vec<&str> = report.lines().collect();
    assert_eq!(lines.len(), words.len(), "{report}");
    for (line, word) in lines.iter().zip(words) {
        assert!(line.contains(word), "{report}");
    }
    assert!(report.contains("→ BadVersion") && report.contains("outcome unknown"));
}

#[test]
fn hostile_path_is_escaped_for_the_terminal() {
    let hostile = "/\"><script>alert('x')</script>\u{1b}[31m\u{0}&";
    let odd = |c: char| c.is_control() && c != '\n';
    let options = Options::default();
    // The second read has an older zxid than the first.
    let read = |time, zxid| request(1, time, op::get(hostile), zxid, Err(ErrorCode::NO_NODE));
    let history = history(Header::default(), &[read((0, 1), 9), read((2, 3), 8)]);
    let Verdict::Invalid(violation) = check(&history, &options) else {
        panic!("the history must be invalid");
    };
    let report = explain(&history, &options, &violation, Budget::default());
    assert!(!report.to_string().contains(odd) && !violation.to_string().contains(odd));
}
