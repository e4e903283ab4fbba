//! The way from a failure to a regression test, on the command line.

use super::identity::expect;
use super::system;
use std::fs;

/// A server that cannot start twice. A plain sweep has only network faults, and misses that.
const STALE_LOCK: &str = r#"
themes = ["network"]
phases = { warmup_ms = 100, faults_ms = 100, recovery_ms = 100 }
[[server]]
count = 2
command = 'test -e lock && kill -SEGV $$; : > lock; exec sleep 1000'
"#;
const KILL: &str =
    "plan = [{ at_ms = 9, for_ms = 9, fault = { kind = 'kill', target = 'server 1' } }]";

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored inputs_are_protected_and_a_pass_after_an_edit_proves_no_fix"]
fn inputs_are_protected_and_a_pass_after_an_edit_proves_no_fix() {
    let Some((_, dir)) = system("amplify", STALE_LOCK) else {
        return;
    };
    fs::write(dir.join("kill.toml"), KILL).unwrap();
    expect(
        &dir,
        "--system system.toml --scenario kill.toml --out run",
        1,
        "SIGSEGV",
    );
    expect(
        &dir,
        "shrink run --runs 1 --out small.toml",
        0,
        "amplify run ",
    );
    fs::write(dir.join("Cargo.toml"), "[workspace]").unwrap();
    for command in ["amplify", "shrink"] {
        for (out, why) in [
            ("system.toml", "is an input"),
            ("run/scenario.toml", "is an input"),
            ("Cargo.toml", "is not a scenario"),
        ] {
            expect(&dir, &format!("{command} run --out {out}"), 2, why);
        }
    }
    for scenario in ["kill.toml", "small.toml"] {
        expect(
            &dir,
            &format!("shrink run --runs 1 --out {scenario}"),
            0,
            "shrunk to",
        );
    }
    expect(
        &dir,
        "--system system.toml amplify --seed 0",
        2,
        "seed 0 is valid",
    );

    fs::write(
        dir.join("system.toml"),
        STALE_LOCK.replace("-e lock", "-d lock"),
    )
    .unwrap();
    for args in ["replay run", "--system system.toml --scenario small.toml"] {
        expect(&dir, args, 0, "proves no fix");
        expect(&dir, args, 0, "amplify run\n");
    }
    expect(
        &dir,
        "amplify run --budget 1s --out kept.toml",
        3,
        "nothing better than a plain sweep",
    );
    assert!(!dir.join("kept.toml").exists());
    expect(
        &dir,
        "--system system.toml sweep --seeds 0..1000000 --budget 1s",
        3,
        "not run",
    );
}
