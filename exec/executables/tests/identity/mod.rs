//! The identity of a failure, and that of a sweep.

use super::{IDLE, run, system};
use gamekeeper_reports::diff::Difference;
use std::fs;
use std::path::Path;
use std::process::Command;

pub(super) const BRIEF: &str = "phases = { warmup_ms = 100, faults_ms = 100, recovery_ms = 100 }\n";

/// Runs `sim-exec` in `dir`, and checks its exit code and a part of its output.
#[track_caller]
pub(super) fn expect(dir: &Path, args: &str, code: i32, text: &str) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_sim-exec"));
    let output = command
        .current_dir(dir)
        .args(args.split(' '))
        .output()
        .unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{printed}");
    assert!(printed.contains(text), "{printed}");
}

#[test]
fn crash_is_identified_by_the_frames_below_its_handler() {
    let text = "[[server]]\ncommand = '{dir}/misbehave handled'";
    let Some((system, _)) = system("frames", text) else {
        return;
    };
    let signature = run(&system, "").outcome.verdict.signature();
    assert!(signature.contains(", in store::compare < "), "{signature}");
}

#[test]
fn stack_has_source_lines_unless_debug_information_is_missing_or_corrupt() {
    let Some((system, dir)) = system("lines", "[[server]]\ncommand = 'exec {dir}/crash'") else {
        return;
    };
    let source = "int *volatile nowhere;\nint main(void) {\n    return *nowhere;\n}\n";
    fs::write(dir.join("crash.c"), source).unwrap();
    let mut signatures = Vec::new();
    for (flags, has_line) in [
        ("", false),
        ("-g", true),
        ("-gdwarf-4 -gz", true),
        (
            "-g && objcopy --update-section .debug_line=crash.c crash",
            false,
        ),
    ] {
        let script = format!("cc crash.c -o crash {flags}");
        let built = Command::new("sh")
            .args(["-c", &script])
            .current_dir(&dir)
            .status();
        assert!(built.unwrap().success());
        let outcome = run(&system, "").outcome;
        let records = outcome.records().join("\n");
        assert_eq!(
            records.contains("in crash) at crash.c:3"),
            has_line,
            "{records}"
        );
        signatures.push(outcome.verdict.signature());
    }
    signatures.dedup();
    assert_eq!(signatures.len(), 1, "{signatures:?}");
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored signature_survives_a_moved_line_but_not_another_statement"]
fn signature_survives_a_moved_line_but_not_another_statement() {
    let text = format!("{BRIEF}{IDLE}[check]\ncommand = 'cat {{dir}}/output; false'");
    let Some((system, dir)) = system("moved", &text) else {
        return;
    };
    for report in [
        "db: a.c:LINE: put: Assertion `WORD' failed.",
        "Assertion failed: WORD (a.c: put: LINE)",
        "a.c:LINE:LINE: runtime error: WORD",
        "==1==ERROR: AddressSanitizer: WORD\n  #0 0xLINE (/bin/db+0xLINE)",
        "==1==ERROR: AddressSanitizer: SEGV\n  #0 0xLINE in WORD.part.LINE a.c:LINE",
        "thread 'main' panicked at src/a.rs:LINE:LINE:\nassertion failed: WORD",
        "thread 'main' panicked at src/a.rs:LINE:LINE:\nentry LINE is WORD",
        "panic: WORD\ngoroutine 1 [running]:\nmain.put.funcLINE()\n\t/a.go:LINE +0xLINE",
        "Traceback (most recent call last):\n  File \"db\", line LINE, in put\n    assert WORD  # LINE\nAssertionError",
        "java.lang.AssertionError: WORD\n\tat A.lambda$put$LINE(A.java:LINE)",
        "AssertionError [ERR_ASSERTION]: WORD\n    at /a.js:LINE:LINE",
        r#"{"antithesis_assert":{"assert_type":"always","message":"a.c:LINE: WORD"}}"#,
    ] {
        let signature = |line, word| {
            let output = report.replace("LINE", line).replace("WORD", word);
            fs::write(dir.join("output"), output + "\n").unwrap();
            run(&system, "").outcome.verdict.signature()
        };
        let original = signature("9", "lost");
        assert_eq!(original, signature("10", "lost"));
        assert_ne!(original, signature("9", "stale"));
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored equal_statements_are_separate_failures_that_can_move"]
fn equal_statements_are_separate_failures_that_can_move() {
    let sweep = |name, lines: &str| {
        let text = format!(
            "{BRIEF}settings.line = {lines}\n{IDLE}[check]\n\
             command = \"echo \\\"thread 'a' panicked at a.rs:{{line}}:1:\\\"; echo empty; false\""
        );
        let (_, dir) = system(name, &text)?;
        let args = "--system system.toml sweep --seeds 0..6 --intensity 0";
        expect(&dir, args, 1, "panicked at a.rs: empty");
        Some(dir.join("runs"))
    };
    let Some(before) = sweep("equal-before", "['1']") else {
        return;
    };
    for (lines, new) in [("['2']", 0), ("['1', '2']", 1)] {
        let after = sweep("equal-after", lines).unwrap();
        let text = Difference::between(&before, &after).unwrap().to_string();
        assert_eq!(text.matches("\nnew ").count(), new, "{text}");
        assert!(
            text.contains("at a.rs:2\n") && !text.contains("\ngone "),
            "{text}"
        );
    }
}

#[test]
fn sweep_has_one_group_for_each_symptom() {
    let text = format!(
        "settings.bug = ['lost', 'doubled']\n{IDLE}[check]\ncommand = 'echo order $(od -An -N2 /dev/urandom) is {{bug}}; false'"
    );
    let Some((_, dir)) = system("groups", &text) else {
        return;
    };
    expect(
        &dir,
        "--system system.toml sweep --seeds 0..8 --intensity 0",
        1,
        "order # is lost",
    );
    let summary = gamekeeper_reports::sweep::merge(&[dir], |_, _| ()).unwrap();
    assert_eq!(summary.failures.len(), 2, "{summary}");
}

#[test]
fn results_combine_across_paths_but_not_across_versions() {
    let Some((_, dir)) = system("versions", IDLE) else {
        return;
    };
    let text = format!(
        "copy = ['../check']\n{IDLE}[check]\ncommand = '[ -e {{dir}}/flag ]; . {{dir}}/library; sh check'"
    );
    for checkout in ["a", "b"].map(|name| dir.join(name)) {
        fs::create_dir_all(checkout.join("test")).unwrap();
        fs::write(checkout.join("test/system.toml"), &text).unwrap();
        fs::write(checkout.join("test/library"), "").unwrap();
        fs::write(checkout.join("check"), "").unwrap();
    }
    let sweep = |checkout, shard| {
        format!(
            "sweep --system {checkout}/test/system.toml --seeds 0..2 --intensity 0 --shard {shard}/2"
        )
    };
    let resume = sweep("b", 0) + " --resume";
    let results = || fs::read(dir.join("runs/results-0-of-2.jsonl")).unwrap();
    expect(&dir, &sweep("a", 0), 0, "valid 1");
    let recorded = results();
    for name in ["../check", "library", "flag", "system.toml"] {
        let path = dir.join("b/test").join(name);
        let original = fs::read_to_string(&path).ok();
        fs::write(&path, original.clone().unwrap_or_default() + "\n").unwrap();
        expect(&dir, &resume, 2, &format!("another version of {name}:"));
        expect(&dir, &sweep("b", 1), 0, "valid 1");
        expect(
            &dir,
            "merge runs",
            2,
            &format!("different versions of {name}:"),
        );
        assert_eq!(results(), recorded);
        match original {
            Some(text) => fs::write(path, text).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
    }
    expect(&dir, &resume, 0, "valid 1");
    expect(&dir, &sweep("b", 1), 0, "valid 1");
    expect(&dir, "merge runs", 0, "valid 2");
}

#[test]
fn failed_probe_for_a_missing_feature_explains_no_later_failure() {
    for rest in ["exit", "echo lost; false"] {
        let text = format!("{IDLE}[check]\ncommand = '{{dir}}/misbehave probe; {rest}'");
        let Some((system, _)) = system("probe", &text) else {
            return;
        };
        assert_eq!(run(&system, "").outcome.verdict.name(), "invalid", "{rest}");
    }
}
