//! The virtual time that clock readings take. The assertions are in `clocks.c`.

use super::system;
use gamekeeper_reports::rundir::Verdict;
use gamekeeper_runner::scenario::ScenarioFile;
use gamekeeper_runner::{Keep, System};
use std::process::Command;

const ALL_MEANS: &str = "vdso rdtsc syscall";

/// Runs a case once for each means of reading the clock, without faults or clock skew.
fn check(case: &str, means: &str) {
    let text = format!(
        "[[server]]\ncommand = '{{dir}}/clocks serve vdso'\n\
         [check]\ncommand = 'for it in {means}; do {{dir}}/clocks {case} $it || exit; done'"
    );
    expect_valid(case, &text, "");
}

fn expect_valid(case: &str, text: &str, scenario: &str) {
    let Some((system, dir)) = system(&format!("clocks-{case}"), text) else {
        return;
    };
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clocks/clocks.c");
    let built = Command::new("cc")
        .args([source, "-pthread", "-o"])
        .arg(dir.join("clocks"))
        .status();
    assert!(built.unwrap().success());
    let file = ScenarioFile::parse(scenario).unwrap();
    let scenario = file.resolve(&system, Some(1), Some(0)).unwrap();
    let run = system.run(&scenario, Keep::Everything);
    assert_eq!(run.outcome.verdict, Verdict::Valid, "{}", run.trace);
}

#[test]
fn reading_takes_microseconds_in_a_thread_that_times_its_work() {
    check("time-items", ALL_MEANS);
}

#[test]
fn readings_do_not_hide_a_polling_loop() {
    check("yield", ALL_MEANS);
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored busy_wait_on_a_clock_takes_growing_steps"]
fn busy_wait_on_a_clock_takes_growing_steps() {
    check("wait", "rdtsc");
}

#[test]
fn busy_waits_share_one_clock_and_do_not_starve_a_working_thread() {
    check("work", "vdso rdtsc");
}

#[test]
fn message_arrives_after_the_time_at_which_it_was_sent() {
    check("compare", "vdso");
}

#[test]
fn clock_does_not_go_back_in_a_quick_restart() {
    let text = "server = [{ command = '{dir}/clocks publish vdso' }]\ncheck = { command = ':' }";
    let kill = "{ kind = 'kill', target = 'server 1', mode = 'crash' }";
    let scenario = format!("plan = [{{ at_ms = 0, for_ms = 1, fault = {kill} }}]");
    expect_valid("publish", text, &scenario);
}
