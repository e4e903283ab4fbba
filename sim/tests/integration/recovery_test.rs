//! Tests that a correct server passes the recovery test. `ci/mutants.sh --regressions 25d 37e` shows
//! that a stuck one fails it.

use gamekeeper_reports::rundir::{Outcome, Verdict};
use gamekeeper_runner::{Keep, System};
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::ScenarioFile;

/// The leader is isolated until the faults end, and a later fault is planned.
const ISOLATED_LEADER: &str = "
    profile = []
    cluster = { voters = 3, observers = 0, spares = 0 }
    timing = { tick_ms = 2000, init_limit = 3, sync_limit = 3, session_timeout_ms = 10000 }
    phases = { warmup_ms = 15000, faults_ms = 12000 }
    workloads = [{ kind = 'register', clients = 2, think_ms_min = 100, think_ms_max = 200 }]
    plan = [
        { at_ms = 6000, for_ms = 6000, fault = { kind = 'isolate', target = 'leader' } },
        { at_ms = 11000, for_ms = 500, fault = { kind = 'pause', target = 'server 1' } },
    ]";

fn run(settings: &str) -> Outcome {
    let system = Gamekeeper::default();
    let file = ScenarioFile::parse(&format!("{settings}{ISOLATED_LEADER}")).unwrap();
    let scenario = file.resolve(&system, Some(0), None).unwrap();
    let outcome = system.run(&scenario, Keep::Outcome).outcome;
    assert_eq!(outcome.verdict, Verdict::Valid, "{settings}");
    outcome
}

#[test]
fn forced_test_ends_the_plan_and_stops_the_unhealthy_voter() {
    for kind in ["storm", "episode"] {
        let outcome = run(&format!("kind = '{kind}'\nforce_recovery_test = true"));
        assert!(outcome.recovery_test_ns.is_some(), "{kind}");
        assert_eq!(Vec::from_iter(outcome.faults.keys()), ["isolate"], "{kind}");
        assert_eq!(outcome.bare_quorum_kills, 1, "{kind}");
        assert!(outcome.has_held("Convergence"), "{kind}");
    }
}

#[test]
fn ordinary_failover_begins_no_test() {
    let outcome = run("");
    assert_eq!(outcome.recovery_test_ns, None);
    assert_eq!(outcome.faults.len(), 2);
}

#[test]
fn forced_test_is_rejected_beside_expectations() {
    let text = "force_recovery_test = true\nexpect.elections_max = 1";
    let file = ScenarioFile::parse(text).unwrap();
    let error = file.resolve(&Gamekeeper::default(), Some(0), None);
    assert!(error.unwrap_err().to_string().contains("remove one"));
}
