//! Tests the README's first command, which runs in an unoptimised build.

use gamekeeper_runner::plan::Family;
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::INTENSITY_NORMAL;

const README: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md"));
/// An unoptimised build simulates this many events in a few seconds.
const EVENTS_MAX: u64 = 20_000;

#[test]
fn first_seed_is_cheap_and_shows_a_partition_a_crash_and_a_disk_fault() {
    let (_, rest) = README.split_once("cargo run --bin sim -- --seed ").unwrap();
    let seed = rest.split_whitespace().next().unwrap().parse().unwrap();
    let system = Gamekeeper::default();
    let scenario = system.generate(seed, INTENSITY_NORMAL);
    let outcome = system.run(&scenario, Keep::Outcome).outcome;
    let is_injected = |family| {
        scenario
            .plan
            .iter()
            .map(|planned| &planned.fault)
            .any(|fault| {
                fault.family() == family && outcome.faults.contains_key(&fault.kind().to_string())
            })
    };
    let report = outcome.print("", "");
    assert_eq!(outcome.verdict.name(), "valid", "{report}");
    let remedy = format!("choose another seed for the README:\n{report}");
    assert!(outcome.events <= EVENTS_MAX, "{remedy}");
    assert!(is_injected(Family::Partition), "{remedy}");
    assert!(is_injected(Family::Disk), "{remedy}");
    assert!(outcome.faults.contains_key("kill"), "{remedy}");
}
