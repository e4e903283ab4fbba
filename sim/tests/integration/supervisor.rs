//! Each test is its own worker. The loops are in a client's task, which the world polls like a
//! server's.

use gamekeeper_reports::rundir::Source;
use gamekeeper_runner::{Keep, System, rundir};
use gamekeeper_runtime::Runtime;
use gamekeeper_sim::Gamekeeper;
use gamekeeper_sim::scenario::{Scenario, ScenarioFile};
use gamekeeper_sim::supervisor::{Limits, Supervisor, TERMINATION};
use gamekeeper_world::steps::{ENDLESS_STEP, ENDLESS_TASK};
use std::ffi::OsString;
use std::future::poll_fn;
use std::hint::black_box;
use std::sync::Mutex;
use std::task::{Context, Poll};
use std::time::Duration;

const SCENARIO: &str = r#"
cluster = { voters = 1, observers = 0 }
phases = { faults_ms = 1000 }
workloads = [{ kind = "register", clients = 2 }]
"#;

const LITTLE_CPU: Limits = Limits {
    step_cpu: Duration::from_millis(500),
    ..Limits::DEFAULT
};

fn supervise(system: &Gamekeeper, limits: Limits) -> (Supervisor, Scenario) {
    system.serve_if_worker();
    let thread = std::thread::current();
    let args = [
        "worker",
        "--include-ignored",
        "--exact",
        thread.name().unwrap(),
    ];
    let args = args.map(OsString::from).into();
    let file = ScenarioFile::parse(SCENARIO).unwrap();
    let scenario = file.complete(system, 1, 0).unwrap();
    let supervisor = Supervisor {
        args,
        limits,
        second: Default::default(),
    };
    (supervisor, scenario)
}

/// Asserts that a run whose clients call `poll` has a reproducible verdict that cites a client.
fn assert_found(limits: Limits, text: &str, poll: fn(&Context<'_>)) {
    let system = Gamekeeper::with_clients(move || {
        move |task| async move {
            task.rt.sleep_until(task.rt.now().mono.plus_ms(50)).await;
            poll_fn(|cx| {
                poll(cx);
                Poll::Pending
            })
            .await
        }
    });
    let (supervisor, scenario) = supervise(&system, limits);
    let [first, again] =
        [Keep::Outcome, Keep::Everything].map(|keep| supervisor.run(&scenario, keep).unwrap().run);
    let verdict = &first.outcome.verdict;
    assert_eq!(verdict.signature(), format!("{TERMINATION}: {text}"));
    let cited = first.outcome.citations().next().unwrap();
    assert!(matches!(cited.source, Source::Machine { .. }));
    assert_eq!(*verdict, again.outcome.verdict);
    assert_eq!(first.outcome.fingerprint, again.outcome.fingerprint);
    assert!(!again.trace.is_empty());
}

fn spin() {
    loop {
        black_box(());
    }
}

#[test]
fn loop_is_found() {
    assert_found(LITTLE_CPU, ENDLESS_STEP, |_| spin());
}

#[test]
fn unbounded_allocation_is_found() {
    let limits = Limits {
        step_bytes: 16 << 20,
        run_bytes: 2 << 30,
        ..Limits::DEFAULT
    };
    assert_found(limits, ENDLESS_STEP, |_| {
        loop {
            black_box(vec![1_u8; 100].leak());
        }
    });
}

#[test]
fn huge_reservation_is_found() {
    assert_found(Limits::DEFAULT, ENDLESS_STEP, |_| {
        black_box(Vec::<u64>::with_capacity(u32::MAX as usize));
    });
}

#[test]
fn unbounded_recursion_is_found() {
    fn recurse() {
        if black_box(true) {
            recurse();
        }
        black_box(());
    }
    assert_found(Limits::DEFAULT, ENDLESS_STEP, |_| recurse());
}

#[test]
fn deadlock_is_found() {
    let limits = Limits {
        blocked_samples: 10,
        ..Limits::DEFAULT
    };
    assert_found(limits, ENDLESS_STEP, |_| {
        let mutex = Mutex::new(());
        let _guards = [mutex.lock(), mutex.lock()];
    });
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored task_that_keeps_waking_itself_is_found"]
fn task_that_keeps_waking_itself_is_found() {
    assert_found(Limits::DEFAULT, ENDLESS_TASK, |cx| cx.waker().wake_by_ref());
}

#[test]
fn loop_in_a_destructor_has_a_verdict_and_a_run_directory() {
    struct Endless;
    impl Drop for Endless {
        fn drop(&mut self) {
            spin();
        }
    }
    let system = Gamekeeper::with_clients(|| {
        |task| async move {
            let _endless = Endless;
            task.rt.sleep_until(task.rt.now().mono.plus_ms(50)).await;
            Default::default()
        }
    });
    let (supervisor, scenario) = supervise(&system, LITTLE_CPU);
    let run = supervisor.run(&scenario, Keep::Everything).err().unwrap();
    assert!(run.outcome.verdict.signature().starts_with(TERMINATION));
    let dir = tempfile::tempdir().unwrap();
    rundir::write(&system, dir.path(), &scenario, &run).unwrap();
    rundir::read(&system, dir.path()).unwrap();
}

#[test]
fn worker_does_not_change_the_run() {
    let system = Gamekeeper::default();
    let (supervisor, scenario) = supervise(&system, Limits::DEFAULT);
    let here = system.run(&scenario, Keep::Everything);
    let mut there = supervisor.run(&scenario, Keep::Everything).unwrap().run;
    there.outcome.cpu_ns = here.outcome.cpu_ns;
    there.outcome.checker_ns = here.outcome.checker_ns;
    assert!(here == there);
}

#[test]
fn generated_scenarios_reach_the_worker_unchanged() {
    for seed in 0..200 {
        let scenario = Gamekeeper::default().generate(seed, 1000);
        let line = serde_json::to_string(&scenario).unwrap();
        assert_eq!(serde_json::from_str::<Scenario>(&line).unwrap(), scenario);
    }
}
