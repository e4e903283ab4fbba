//! Tests input handling. A history can come from a file, a pipe or standard input, and may have a
//! byte order mark or CRLF line endings. Other input is rejected with its position and a hint.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const NATIVE: &str = r#"{"type":"header","version":1}
{"type":"invoke","process":1,"time":10,"session":"0x1","xid":1,"f":"get","path":"/a"}
{"type":"fail","process":1,"time":20,"xid":1,"zxid":9,"error":"NoNode"}
"#;

fn file(name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("inputs");
    fs::create_dir_all(&directory).unwrap();
    let file = directory.join(name);
    fs::write(&file, bytes).unwrap();
    file
}

fn run(arguments: &[&str], file: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_zkcheck"));
    command.args(arguments).arg(file).output().unwrap()
}

/// Runs a shell command in which `$0` is zkcheck and `$1` is the file.
fn shell(line: &str, file: &Path) -> Output {
    let mut command = Command::new("bash");
    command.args(["-c", line, env!("CARGO_BIN_EXE_zkcheck")]);
    command.arg(file).output().unwrap()
}

fn printed_text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into()
}

/// Asserts exit code 2 and one line of output that contains all of `named`.
fn assert_rejected(output: &Output, named: &[&str]) {
    let printed = printed_text(output);
    assert_eq!(output.status.code(), Some(2), "{printed}");
    assert_eq!(printed.lines().count(), 1, "{printed}");
    for named in named {
        assert!(printed.contains(named), "{named}: {printed}");
    }
}

#[test]
fn streams_byte_order_marks_and_line_endings_are_accepted() {
    for text in [
        format!("\u{feff}{NATIVE}"),
        NATIVE.replace('\n', "\r\n"),
        format!("{NATIVE}\n\n\r\n"),
        NATIVE.trim_end().to_owned(),
    ] {
        let file = file("endings.jsonl", &text);
        for line in [r#""$0" "$1""#, r#""$0" <(cat "$1")"#] {
            assert_eq!(shell(line, &file).status.code(), Some(0), "{line}: {text}");
        }
    }
}

#[test]
fn history_is_read_in_each_form() {
    gamekeeper_testing::forms::assert_read_as(NATIVE, "Some(0)", |bytes| {
        let output = run(&[], &file("forms.jsonl", bytes));
        match output.status.code() {
            Some(2) => Err(printed_text(&output)),
            code => Ok(format!("{code:?}")),
        }
    });
}

#[test]
fn standard_input_cannot_be_passed_twice() {
    let file = file("once.jsonl", NATIVE);
    assert_rejected(&shell(r#""$0" - - < "$1""#, &file), &["standard input"]);
}

#[test]
fn compressed_input_error_names_the_decompressor() {
    let packed = file("own.jsonl.zst", b"\x28\xb5\x2f\xfd\x04\x58");
    assert_rejected(&run(&[], &packed), &["zstd", "zstdcat", "| zkcheck -"]);
    let packed = file("own.jsonl.gz", b"\x1f\x8b\x08\x00");
    assert_rejected(&shell(r#""$0" - < "$1""#, &packed), &["gzip", "zcat"]);
}

#[test]
fn unrecognised_input_error_describes_the_expected_header() {
    let other = file("other.txt", "2024-01-01 INFO something\n");
    assert_rejected(&run(&[], &other), &["line 1", "header", "histcheck"]);
    let number = file("number", "{\"type\":\"header\",\"version\":1}\n7\n");
    assert_rejected(&run(&[], &number), &["line 2", "expected an object"]);
    let tail = file("tail.jsonl", NATIVE.split_once('\n').unwrap().1);
    assert_rejected(
        &run(&[], &tail),
        &["line 1", "first line must be", "invoke"],
    );
}

#[test]
fn errors_are_short_even_for_long_input() {
    let long = "x".repeat(1_000_000);
    for line in [
        format!("{{\"type\":\"{long}\"}}"),
        format!("{{\"{long}\":{{\"a\":}}}}"),
        format!("{{\"type\":\"final\",\"process\":\"{long}\"}}"),
    ] {
        let file = file(
            "long.jsonl",
            format!("{{\"type\":\"header\",\"version\":1}}\n{line}\n"),
        );
        let output = run(&[], &file);
        assert_rejected(&output, &["line 2"]);
        assert!(printed_text(&output).len() < 1000);
    }
    let header = format!("{{\"type\":\"header\",\"version\":1,\"world\":\"{long}\"}}\n");
    let output = run(&[], &file("header.jsonl", header));
    assert_rejected(&output, &["line 1"]);
    assert!(printed_text(&output).len() < 1000);
}

#[test]
fn inconsistent_record_is_reported_with_its_line() {
    let (header, rest) = NATIVE.split_once('\n').unwrap();
    let log = r#"{"type":"txn","zxid":3,"session":"0x1","xid":1,"f":"write"}"#;
    let again = rest.lines().last().unwrap();
    let twice = file("twice.jsonl", format!("{header}\n{log}\n\n{rest}{again}\n"));
    assert_rejected(&run(&[], &twice), &["line 6: ", "xid 1"]);
}

/// Returns the native history followed by a read of an older state.
fn older() -> String {
    let rest = NATIVE.split_once('\n').unwrap().1;
    let older = rest.replace("10", "30").replace("20", "40");
    let older = older
        .replace("\"xid\":1", "\"xid\":2")
        .replace(":9,", ":8,");
    format!("{NATIVE}{older}")
}

/// Returns the backticked keys in the guide's table row that starts with `row`.
fn keys_of(guide: &str, row: &str) -> Vec<String> {
    let row = guide.lines().find(|line| line.starts_with(row)).expect(row);
    let words = row.split('`').skip(1).step_by(2);
    let examples = ["P9", "durability"];
    let keys = words.filter(|word| !examples.contains(word) && !word.starts_with("--"));
    keys.map(str::to_owned).collect()
}

#[test]
fn json_has_the_documented_keys() {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/sim/checker.md");
    let guide = fs::read_to_string(guide).unwrap();
    let guide = guide.split_once("### As JSON").unwrap().1;
    let wrong = file("wrong.jsonl", older());
    let own = file("json.jsonl", NATIVE);
    let without_zxids = r#"{"type":"header","version":1}
{"type":"invoke","process":1,"time":1,"session":"0x1","xid":1,"f":"create","path":"/a"}
{"type":"ok","process":1,"time":2,"xid":1,"zxid":0,"reply":"path","path":"/a"}"#;
    let without_zxids = file("without-zxids.jsonl", without_zxids);
    let empty = file("empty", "");
    for (arguments, file, row) in [
        ("", &own, "| valid | "),
        ("", &wrong, "| invalid | "),
        ("--explain", &wrong, "| invalid, with"),
        ("", &without_zxids, "| unknown | "),
        ("", &empty, "| unreadable | "),
    ] {
        let arguments: Vec<&str> = arguments.split_whitespace().chain(["--json"]).collect();
        let output = run(&arguments, file);
        let object: serde_json::Value = serde_json::from_slice(&output.stdout).expect(row);
        let mut keys = keys_of(guide, row);
        keys.extend(["file".to_owned(), "verdict".to_owned()]);
        keys.sort();
        let printed: Vec<&String> = object.as_object().unwrap().keys().collect();
        assert_eq!(printed, keys.iter().collect::<Vec<_>>(), "{object}");
        let word = row.trim_start_matches("| ").split([' ', ',']).next();
        assert_eq!(object["verdict"].as_str(), word);
    }
}

#[test]
fn json_identifies_records_and_sessions_like_the_text_output() {
    let wrong = file("older.jsonl", older());
    let object = |arguments: &[&str]| -> serde_json::Value {
        serde_json::from_slice(&run(arguments, &wrong).stdout).unwrap()
    };
    let records = |object: &serde_json::Value| {
        object
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["record"].as_u64().unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(records(&object(&["--json"])["records"]), [1, 2, 3, 4]);
    let object = object(&["--json", "--explain"]);
    assert_eq!(object["evidence"][0]["records"], serde_json::json!([1, 2]));
    assert_eq!(object["evidence"][1]["session"], "0x1");
}
