//! Tests that each violation injected into a simulator run is reduced to a history of only a few
//! records.

use crate::mutate;
use gamekeeper_checker::explain::{Budget, explain};
use gamekeeper_checker::history;
use gamekeeper_checker::{Options, Property, Verdict, check};
use mutate::{MUTATORS, Rng, Run};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Maximum median size of a reduced history, in records.
const MEDIAN_MAX: usize = 8;

/// Phrases that the explanation of a mutation must contain in order to be actionable.
const REQUIRED_PHRASES: [(&str, &[&str]); 3] = [
    (
        "a notification comes twice",
        &["setting a watch", "a second notification"],
    ),
    (
        "one part of a multi fails alone",
        &["part 1 of the multi failed (NoNode)"],
    ),
    (
        "a forbidden read is allowed",
        &["expected: NoAuth", ", ACL "],
    ),
];

/// `RUNS=FILE` replaces the stored fixture with another run. `TRIES=N` applies each mutator N
/// times.
#[test]
fn every_violation_reduces_to_a_few_records() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/runs/seed-1.jsonl");
    let file = std::env::var_os("RUNS").map_or(kept, PathBuf::from);
    let tries = std::env::var("TRIES").map_or(1, |tries| tries.parse().unwrap());
    let input =
        std::fs::File::open(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let whole = history::read(std::io::BufReader::new(input)).unwrap();
    let run = Run::of(&whole);
    let options = Options::default();
    let mut sizes: BTreeMap<(Property, &str), Vec<usize>> = BTreeMap::new();
    for (property, name, mutator) in MUTATORS {
        for seed in 0..tries {
            let Some(broken) = mutator(&run, &mut Rng(seed)) else {
                continue;
            };
            let Verdict::Invalid(violation) = check(&broken, &options) else {
                continue;
            };
            let explanation = explain(&broken, &options, &violation, Budget::default());
            let reduced = explanation
                .reduced
                .as_ref()
                .unwrap_or_else(|| panic!("{name}: {violation}"));
            let small = history::read(&reduced.file[..]).unwrap();
            let again = check(&small, &options).property();
            assert_eq!(again, Some(violation.property), "{name}");
            let reported = explanation.to_string();
            assert!(reported.contains(violation.property.name()), "{reported}");
            assert!(!reported.contains("(no path)"), "{reported}");
            assert!(!reported.contains("0xffff"), "{reported}");
            for word in REQUIRED_PHRASES
                .iter()
                .filter(|(broken, _)| *broken == name)
                .flat_map(|(_, words)| *words)
            {
                assert!(reported.contains(word), "{word}: {reported}");
            }
            assert!((1..=5).contains(&explanation.evidence.len()), "{reported}");
            let size = small.records.len();
            println!("{} {name}: {}", violation.property.code(), reduced.summary);
            sizes.entry((property, name)).or_default().push(size);
        }
    }
    assert!(sizes.len() > MUTATORS.len() / 2, "{sizes:?}");
    let mut all: Vec<usize> = sizes.into_values().flatten().collect();
    all.sort_unstable();
    assert!(all[all.len() / 2] <= MEDIAN_MAX, "{all:?}");
}
