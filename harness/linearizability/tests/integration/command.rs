//! End-to-end tests of `histcheck`.

use crate::README;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

const REGISTERS: &str = "# h\n1\t0\t10\tw\tx\ta\t-\t-\t-1\n2\t20\t30\tr\tx\t-\t-\ta\t-1\n";
const EVENTS: &str = "{:process 0, :type :invoke, :f :write, :value 1}\n{:process 0, :type :ok, :f :write, :value 1}\n";
const JSON: &str = "{\"process\": 0, \"type\": \"invoke\", \"f\": \"write\", \"value\": 1}\n{\"process\": 0, \"type\": \"ok\", \"f\": \"write\", \"value\": 1}\n";
const LOG: &str =
    "INFO  jepsen.util - 0\t:invoke\t:write\t1\nINFO  jepsen.util - 0\t:ok\t:write\t1\n";

/// One history in each text format.
const FORMATS: [(&str, &str); 4] = [
    ("registers.tsv", REGISTERS),
    ("events.edn", EVENTS),
    ("events.json", JSON),
    ("events.log", LOG),
];

fn file(name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("histcheck");
    fs::create_dir_all(&directory).unwrap();
    let file = directory.join(name);
    fs::write(&file, bytes).unwrap();
    file
}

fn run(arguments: &[&str], file: &Path) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_histcheck"));
    command.args(arguments).arg(file).output().unwrap()
}

/// Runs a shell command in which `$0` is histcheck and `$1` is the file.
#[cfg(unix)]
fn shell(line: &str, file: &Path) -> Output {
    let mut command = Command::new("bash");
    command.args(["-c", line, env!("CARGO_BIN_EXE_histcheck")]);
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

#[cfg(unix)]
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
fn the_way_in_which_a_file_was_saved_does_not_change_the_report() {
    let stale = [
        "2\t40\t50\tr\tx\t-\t-\té\t-1\n",
        "{:process 0, :type :invoke, :f :read}\n{:process 0, :type :ok, :f :read, :value \"é\"}\n",
        "{\"process\": 0, \"type\": \"invoke\", \"f\": \"read\"}\n{\"process\": 0, \"type\": \"ok\", \"f\": \"read\", \"value\": \"é\"}\n",
        "INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t\"é\"\n",
    ];
    for ((name, valid), stale) in FORMATS.into_iter().zip(stale) {
        let check = |bytes: &[u8]| run(&[], &file(&format!("saved-{name}"), bytes));
        let invalid = format!("{valid}{stale}");
        for (text, code) in [(valid, 0), (&invalid, 1)] {
            let plain = check(text.as_bytes());
            assert_eq!(plain.status.code(), Some(code), "{plain:?}");
            let marked = format!("\u{feff}{text}");
            let little_endian = Vec::from_iter(marked.encode_utf16().flat_map(u16::to_le_bytes));
            assert_rejected(
                &check(&little_endian[..little_endian.len() - 1]),
                &["UTF-16"],
            );
            for bytes in [
                little_endian,
                marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                marked.into(),
                text.replace('\n', "\r\n").into(),
                text.replace('\n', " \t\n").into(),
                format!("{text}\n \n\r\n").into(),
                text.trim_end().into(),
            ] {
                assert_eq!(check(&bytes), plain, "{}", bytes.escape_ascii());
            }
        }
        let unmarked = Vec::from_iter(valid.encode_utf16().flat_map(u16::to_le_bytes));
        assert_rejected(&check(&unmarked), &["UTF-16 without a byte order mark"]);
        let latin_1 = Vec::from_iter(invalid.chars().map(|letter| letter as u8));
        assert_rejected(&check(&latin_1), &["line 4", "not valid UTF-8"]);
    }
}

#[cfg(target_os = "linux")]
#[test]
fn a_file_beyond_the_limit_is_rejected_unread() {
    let path = file("huge.edn", "");
    let output = shell(r#"truncate -s 8G "$1"; ulimit -v 500000; "$0" "$1""#, &path);
    fs::remove_file(path).unwrap();
    assert_rejected(&output, &["limit of 1 GB"]);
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

/// Returns the first fenced code block of the given kind.
fn block<'a>(document: &'a str, kind: &str) -> &'a str {
    let (_, rest) = document.split_once(&format!("```{kind}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

#[test]
fn readme_matches_the_actual_output() {
    for (kind, name, flags) in [
        ("tsv", "stale.tsv", "--explain"),
        ("edn", "skew.edn", "--isolation serializable"),
        ("jsonl", "replicas.jsonl", "--model log"),
    ] {
        let (_, after) = README
            .split_once(&format!("`histcheck {flags} {name}`"))
            .unwrap();
        let file = file(name, block(README, kind));
        let output = run(&flags.split(' ').collect::<Vec<_>>(), &file);
        let printed = printed_text(&output).replace(file.to_str().unwrap(), name);
        assert_eq!(printed, block(after, "text"));
        assert_eq!(output.status.code(), Some(1));
    }
}

#[test]
fn transactions_need_an_isolation_level() {
    let skew = file("level.edn", block(README, "edn"));
    assert_rejected(&run(&[], &skew), &["--isolation", "strict-serializable"]);
    let level = ["--isolation", "snapshot-isolation"];
    assert_eq!(run(&level, &skew).status.code(), Some(0));
    assert_rejected(&run(&level, &file("level.tsv", REGISTERS)), &["omit it"]);
}

#[test]
fn history_that_observed_nothing_is_unknown() {
    let appends = EVENTS.replace(":write, :value 1", ":txn, :value [[:append 1 1]]");
    for (arguments, text) in [
        (&[][..], "# no operations\n"),
        (&[], EVENTS.lines().next().unwrap()),
        (&["--isolation", "serializable"], &appends),
    ] {
        let output = run(arguments, &file("nothing", text));
        assert_eq!(output.status.code(), Some(3), "{text}");
        assert!(printed_text(&output).contains("unknown: nothing was checked"));
    }
}

#[test]
fn errors_are_one_short_line_with_a_remedy() {
    let header = file("zookeeper.jsonl", r#"{"type":"header","version":1}"#);
    assert_rejected(&run(&[], &header), &["`zkcheck`"]);
    assert_rejected(&run(&["--format", "json"], &header), &["`zkcheck`"]);
    assert_rejected(&run(&["--jsn"], &header), &["`--json`", "histcheck --help"]);
    assert_rejected(&run(&["--model", "foo"], &header), &["register, kv, set"]);
    assert_rejected(&run(&[], &file("prose", "hello")), &["--format"]);
    let long = file("long.edn", EVENTS.replace("write", &"x".repeat(1_000_000)));
    let output = run(&[], &long);
    assert_rejected(&output, &["line 1"]);
    assert!(printed_text(&output).len() < 1000);
}

#[test]
fn worst_result_is_the_exit_code() {
    let best_to_worst = [
        (file("valid", EVENTS), 0),
        (file("unknown", "[]"), 3),
        (file("invalid", block(README, "edn invalid")), 1),
        (file("unreadable", ""), 2),
    ];
    for ((better, _), (worse, code)) in best_to_worst.iter().zip(&best_to_worst[1..]) {
        let output = run(&[better.to_str().unwrap(), worse.to_str().unwrap()], better);
        assert_eq!(output.status.code(), Some(*code));
    }
}

#[test]
fn violation_is_explained_and_reduced() {
    for kind in ["tsv", "edn", "log"] {
        let bad = file("bad", block(README, &format!("{kind} invalid")));
        let small = file("small", "");
        let output = run(&["--reduce", small.to_str().unwrap()], &bad);
        let printed = printed_text(&output);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        for word in ["invalid: linearizability", "evidence", "before", "reduced"] {
            assert!(printed.contains(word), "{word}: {printed}");
        }
        let output = run(&["--json", "--explain"], &small);
        assert_eq!(output.status.code(), Some(1), "{printed}");
        let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(object["reduced"]["minimal"], true);
        assert!(object["evidence"][0]["line"].is_u64(), "{object}");
    }
}

#[cfg(unix)]
#[test]
fn reduced_history_replaces_only_another() {
    let counter = "{:process 0, :type :invoke, :f :increment}\n{:process 0, :type :ok, :f :increment, :value 1}\n";
    for text in [block(README, "tsv invalid").to_string(), counter.repeat(2)] {
        let bad = file("replace", &text);
        let small = file("replace.small", "");
        for line in [
            r#""$0" --reduce "$1.small" "$1""#,
            r#""$0" --reduce "$1.small" "$1""#,
            r#""$0" "$1.small""#,
            r#"! "$0" --reduce /dev/stdout "$1" | grep -c Reduced"#,
        ] {
            let output = shell(line, &bad);
            assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
        }
        let output = shell(r#""$0" --reduce "$1" - < "$1""#, &small);
        assert_rejected(&output, &["is an input"]);
        let output = shell(r#"cat "$1" | "$0" --reduce "$1" -"#, &bad);
        assert_rejected(&output, &["not a reduced history"]);
        assert_eq!(fs::read_to_string(bad).unwrap(), text);
    }
}

#[test]
fn json_has_the_documented_keys() {
    let valid = block(README, "tsv valid");
    let invalid = block(README, "tsv invalid");
    for (flags, text, row) in [
        ("", valid, "valid"),
        ("", invalid, "invalid"),
        ("--explain", invalid, "invalid, with `--explain`"),
        ("--configurations 0", valid, "unknown"),
        ("", "[]", "unknown, without any response"),
        ("", "", "unreadable"),
        (
            "--isolation serializable",
            block(README, "edn"),
            "valid, invalid or unknown transactions",
        ),
    ] {
        let arguments: Vec<&str> = flags.split_whitespace().chain(["--json"]).collect();
        let output = run(&arguments, &file("keys", text));
        let object: serde_json::Value = serde_json::from_slice(&output.stdout).expect(row);
        let documented = README
            .lines()
            .find_map(|line| line.strip_prefix(&format!("| {row} |")))
            .expect(row);
        let mut keys: Vec<&str> = documented.split('`').skip(1).step_by(2).collect();
        keys.extend(["file", "verdict"]);
        keys.sort_unstable();
        assert!(object.as_object().unwrap().keys().eq(keys), "{object}");
        assert!(
            row.split([' ', ',']).any(|word| object["verdict"] == word),
            "{object}"
        );
    }
}
