//! Tests the README's first command, which runs in an unoptimised build.

use gamekeeper_runner::plan::Family;
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::INTENSITY_NORMAL;

pub const README: &str = include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../README.md"));
/// An unoptimised build simulates this many events in a few seconds.
const EVENTS_MAX: u64 = 20_000;
/// The lines of the output that the README shows.
const LABELS: [&str; 5] = ["cluster ", "verdict ", "totals ", "faults ", "triggers "];
/// The README shows this many items of a list.
const ITEMS_MAX: usize = 7;

/// Returns the README's code block for the output of a run.
fn format_sample(output: &str) -> String {
    let mut sample = String::from("```text\n");
    for line in output.lines() {
        if LABELS.iter().any(|label| line.starts_with(label)) {
            let mut items = Vec::from_iter(line.split(", "));
            if items.len() > ITEMS_MAX {
                items.truncate(ITEMS_MAX);
                items.push("…");
            }
            sample.push_str(&items.join(", "));
            sample.push('\n');
        }
    }
    sample + "```"
}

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
    let sample = format_sample(&format!("{}\n{report}", scenario.headline()));
    assert!(
        README.contains(&sample),
        "the first output in README.md is outdated; replace it with:\n{sample}"
    );
}
