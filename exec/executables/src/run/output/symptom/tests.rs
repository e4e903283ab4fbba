//! The symptoms of typical output.

use super::Tail;

/// Returns the symptom of a command that prints `output`. An empty line is a pause of half a second.
fn symptom(output: &str) -> String {
    let mut tail = Tail::default();
    let mut now_ns = 0;
    for line in output.lines() {
        if line.is_empty() {
            now_ns += 500_000_000;
        } else {
            tail.push(line, now_ns);
        }
    }
    tail.symptom("exit".into(), None, now_ns).to_string()
}

const TRACEBACK: &str = "Traceback (most recent call last):
  File \"/home/a/db.py\", line 9, in main
    check(k)
  File \"/home/a/db.py\", line 2, in check";

#[test]
fn runtime_report_gives_its_place_without_the_values_of_the_run() {
    for (output, expected) in [
        (
            "db: src/a.c:4: put: Assertion `n > 0' failed.",
            "a.c:4: put: Assertion `n > 0' failed",
        ),
        (
            "thread 'w1' (7) panicked at src/a.rs:3:9:\nlost apple\nthread 'main' panicked at src/b.rs:1:1:\nvalue: Any { .. }",
            "panicked at src/a.rs:3",
        ),
        (
            "thread 'main' panicked at src/a.rs:3:9:\nopen: Corrupt(17)",
            "panicked at src/a.rs:3: open: Corrupt(#)",
        ),
        (
            "panic: page 7 freed\ngoroutine 9 [running]:\npanic({0x1})\n\t/a.go:1\nmain.(*db).free(0xc0)",
            "panic: page # freed, in main.(*db).free",
        ),
        (
            &format!("{TRACEBACK}\nAssertionError: apple"),
            "AssertionError, in check (db.py:2) < main (db.py:9)",
        ),
        (
            &format!("{TRACEBACK}\nsqlite3.Error: bad page 3"),
            "sqlite3.Error: bad page #, in check (db.py:2)",
        ),
        (
            "java.io.IOException: start\n\tat A.main(A.java:1)\nCaused by: java.io.EOFException\n\tat java.base/X.y(X.java:2)\n\tat Log.read(Log.java:3)\nERROR Exiting",
            "java.io.EOFException, in Log.read(Log.java:3)",
        ),
        (
            "TypeError: no function\n    at put (/app/db.js:3:7)\nNode.js v20",
            "TypeError: no function, in put (db.js:3:7)",
        ),
    ] {
        assert_eq!(symptom(output), expected);
    }
}

#[test]
fn message_is_the_cause_and_not_the_noise_around_it() {
    for (output, expected) in [
        (
            "starting\nbad magic at 7\nFATAL: exiting with code 1",
            "exit: bad magic at #",
        ),
        (
            "error: short read\nerror: cannot open the log\nINFO closed",
            "exit: error: short read; error: cannot open the log",
        ),
        (
            "error: no peer\n\nerror: bad magic",
            "exit: error: bad magic",
        ),
        (
            "FAIL: 1 is lost\nFAIL: 2 is lost\n2 problems found",
            "exit: FAIL: # is lost",
        ),
        (
            r#"{"level":"fatal","ts":1,"msg":"no WAL","error":"EOF"}"#,
            "exit: no WAL: EOF",
        ),
        (
            &format!("{TRACEBACK}\nOSError: reset\n\nfatal: bad magic"),
            "exit: fatal: bad magic",
        ),
        (
            &format!("{TRACEBACK}\nOSError: reset\na write is lost"),
            "exit: OSError: reset; a write is lost",
        ),
        (
            &format!(
                "{TRACEBACK}\nEOFError\nThe above exception was the direct cause:\n{TRACEBACK}\nOSError"
            ),
            "EOFError, in check (db.py:2)",
        ),
        (r#"{"ok":false,"errors":["lost"]}"#, "exit: [lost]"),
        ("ready\n\n\n\n\n", "exit"),
    ] {
        assert_eq!(symptom(output), expected);
    }
}
