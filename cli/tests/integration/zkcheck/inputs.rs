//! Tests input handling. A history can come from a file, a pipe or standard input, and may have a
//! byte order mark or CRLF line endings. Other input is rejected with its position and a hint.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const NATIVE: &str = r#"{"type":"header","version":1}
{"type":"invoke","process":1,"time":10,"session":"0x1","xid":1,"f":"get","path":"/a"}
{"type":"fail","process":1,"time":20,"xid":1,"zxid":9,"error":"NoNode"}
"#;
const REGISTERS: &str = "# h\n1\t0\t10\tw\tx\ta\t-\t-\t-1\n2\t20\t30\tr\tx\t-\t-\ta\t-1\n";
const EVENTS: &str = "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 1}\n";
const JSON: &str = "{\"process\": 0, \"type\": \"invoke\", \"f\": \"write\", \"value\": 1}\n{\"process\": 0, \"type\": \"ok\", \"f\": \"write\", \"value\": 1}\n";
const LOG: &str =
    "INFO  jepsen.util - 0\t:invoke\t:write\t1\nINFO  jepsen.util - 0\t:ok\t:write\t1\n";

/// One history in each text format.
const FORMATS: [(&str, &str); 5] = [
    ("own.jsonl", NATIVE),
    ("registers.tsv", REGISTERS),
    ("events.edn", EVENTS),
    ("events.json", JSON),
    ("events.log", LOG),
];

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
fn streams_are_checked_like_files() {
    for (name, text) in FORMATS {
        let file = file(name, text);
        let verdict = |output: &Output| {
            let printed = printed_text(output);
            let (_, verdict) = printed.split_once(": ").expect(name);
            (output.status.code(), verdict.to_owned())
        };
        let printed = verdict(&run(&[], &file));
        assert_eq!(printed.0, Some(0), "{}", printed.1);
        for line in [
            r#""$0" <(cat "$1")"#,
            r#"cat "$1" | "$0" /dev/stdin"#,
            r#"cat "$1" | "$0" -"#,
            r#"{ head -c 5 "$1"; sleep 0.1; tail -c +6 "$1"; } | "$0" -"#,
            r#"rm -f "$1.pipe"; mkfifo "$1.pipe"; cat "$1" > "$1.pipe" & "$0" "$1.pipe""#,
        ] {
            assert_eq!(verdict(&shell(line, &file)), printed, "{name}: {line}");
        }
    }
}

#[test]
fn byte_order_marks_and_line_endings_do_not_change_the_verdict() {
    for (name, text) in FORMATS {
        for (kind, bytes) in [
            ("bom", format!("\u{feff}{text}")),
            ("windows", text.replace('\n', "\r\n")),
            ("blank", format!("{text}\n\n\r\n")),
            ("no-final-newline", text.trim_end().to_owned()),
        ] {
            let output = run(&[], &file(&format!("{kind}-{name}"), bytes));
            let printed = printed_text(&output);
            assert_eq!(output.status.code(), Some(0), "{kind} {name}: {printed}");
        }
    }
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
    assert_rejected(&run(&[], &other), &["line 1", "header", "--format"]);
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
    let events = format!("{{:process 0 :type :invoke :f :{long} :value nil}}\n");
    for (name, text) in [("header.jsonl", header), ("long.edn", events)] {
        let output = run(&[], &file(name, text));
        assert_rejected(&output, &["line 1"]);
        assert!(printed_text(&output).len() < 1000);
    }
}

#[test]
fn history_without_client_events_is_not_valid() {
    let of = |process: &str| EVENTS.replace(":process 0", &format!(":process {process}"));
    for (name, client) in [("named.edn", ":first"), ("texts.edn", "\"0\"")] {
        let output = run(&[], &file(name, of(client)));
        assert_eq!(output.status.code(), Some(0), "a client may have any name");
    }
    let nemesis = of(":nemesis") + EVENTS;
    assert_eq!(
        run(&[], &file("nemesis.edn", nemesis)).status.code(),
        Some(0)
    );
    let other = file("other.log", "INFO  jepsen.util - nothing yet\n");
    assert_rejected(&run(&[], &other), &["no line contains an event"]);
    let empty = file("empty.edn", "[]");
    assert_eq!(run(&[], &empty).status.code(), Some(3));
}

#[test]
fn inconsistent_record_is_reported_with_its_line() {
    let (header, rest) = NATIVE.split_once('\n').unwrap();
    let log = r#"{"type":"txn","zxid":3,"session":"0x1","xid":1,"f":"write"}"#;
    let again = rest.lines().last().unwrap();
    let twice = file("twice.jsonl", format!("{header}\n{log}\n\n{rest}{again}\n"));
    assert_rejected(&run(&[], &twice), &["line 6: ", "xid 1"]);
}

#[test]
fn events_in_an_array_are_reported_with_their_first_line() {
    let array = "[\n  {\"process\": 0,\n   \"type\": \"invoke\", \"f\": \"write\", \"value\": 1},\n\n  {\"process\": 0, \"type\": \"ok\", \"f\": \"write\", \"value\": 1}";
    let whole = file("array.json", format!("{array}\n]\n"));
    assert_eq!(run(&[], &whole).status.code(), Some(0));
    for (tail, named) in [
        (",\n {\"process\": 0}]", "line 6, :type"),
        (",\n {\"process\": 0,\n  \"type\": }]", "line 7, form"),
        ("\n {", "line 6, form: the input ends inside"),
        ("\n", "ends inside a sequence"),
        ("]\n\n7", "line 7, form: unexpected data"),
    ] {
        let array = file("array.json", format!("{array}{tail}"));
        assert_rejected(&run(&[], &array), &[named]);
    }
}

#[test]
fn maps_and_sets_are_compared_regardless_of_order() {
    let events = "{:process 0, :type :invoke, :f :write, :value {:a 1, :b #{1 2}}}\n\
        {:process 0, :type :ok, :f :write, :value {:a 1, :b #{1 2}}}\n\
        {:process 1, :type :invoke, :f :read, :value nil}\n";
    for (read, code) in [
        ("{:b #{2 1}, :a 1}", 0),
        ("{:b #{2 1}, :a 2}", 1),
        ("{:b 1, :a #{1 2}}", 1),
    ] {
        let read = format!("{events}{{:process 1, :type :ok, :f :read, :value {read}}}\n");
        let output = run(&[], &file("values.edn", &read));
        assert_eq!(output.status.code(), Some(code), "{read}");
    }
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
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/CHECKER.md");
    let guide = fs::read_to_string(guide).unwrap();
    let guide = guide.split_once("### As JSON").unwrap().1;
    let wrong = file("wrong.jsonl", older());
    let swap = "1\t40\t50\tc\tx\ta\tb\t1\t-1\n";
    let stale = REGISTERS.replace("\ta\t-1", "\tb\t-1");
    let wrong_tsv = file("wrong.tsv", &stale);
    let own = file("json.jsonl", NATIVE);
    let without_zxids = r#"{"type":"header","version":1}
{"type":"invoke","process":1,"time":1,"session":"0x1","xid":1,"f":"create","path":"/a"}
{"type":"ok","process":1,"time":2,"xid":1,"zxid":0,"reply":"path","path":"/a"}"#;
    let without_zxids = file("without-zxids.jsonl", without_zxids);
    let other = file("json.tsv", REGISTERS);
    let undecided = file("undecided.tsv", format!("{REGISTERS}{swap}"));
    let empty = file("empty", "");
    for (arguments, file, row) in [
        ("", &own, "| valid | "),
        ("", &wrong, "| invalid | "),
        ("--explain", &wrong, "| invalid, with"),
        ("", &without_zxids, "| unknown | "),
        ("", &empty, "| unreadable | "),
        ("", &other, "| valid, third-party | "),
        ("", &wrong_tsv, "| invalid, third-party | "),
        ("--explain", &wrong_tsv, "| invalid, third-party, with"),
        (
            "--configurations 0",
            &undecided,
            "| unknown, third-party | ",
        ),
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
        let records = object.as_array().unwrap().iter();
        records
            .map(|one| one["record"].as_u64().unwrap())
            .collect::<Vec<_>>()
    };
    assert_eq!(records(&object(&["--json"])["records"]), [1, 2, 3, 4]);
    let object = object(&["--json", "--explain"]);
    assert_eq!(object["evidence"][0]["records"], serde_json::json!([1, 2]));
    assert_eq!(object["evidence"][1]["session"], "0x1");
}
