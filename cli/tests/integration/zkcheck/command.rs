//! End-to-end tests of zkcheck: the exit code is the verdict, errors are one line, and memory is
//! bounded.

use std::fs;
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Address space limit for runs with hostile input, in KiB.
const MEMORY_KIB_MAX: u32 = 1_500_000;

const HEADER: &str = r#"{"type":"header","version":1}"#;
const REQUEST: &str =
    r#"{"type":"invoke","process":1,"time":10,"session":"0x1","xid":1,"f":"get","path":"/a"}"#;
const RESPONSE: &str = r#"{"type":"fail","process":1,"time":20,"xid":1,"zxid":9,"error":"NoNode"}"#;
const SECOND_REQUEST: &str =
    r#"{"type":"invoke","process":1,"time":30,"session":"0x1","xid":2,"f":"get","path":"/a"}"#;
const STALE_RESPONSE: &str =
    r#"{"type":"fail","process":1,"time":40,"xid":2,"zxid":8,"error":"NoNode"}"#;

/// A temporary directory that is removed when dropped.
struct TempDir(tempfile::TempDir);

impl TempDir {
    fn new() -> TempDir {
        TempDir(tempfile::tempdir().unwrap())
    }

    fn file(&self, name: &str, bytes: impl AsRef<[u8]>) -> PathBuf {
        let file = self.0.path().join(name);
        fs::write(&file, bytes).unwrap();
        file
    }
}

fn lines(lines: &[&str]) -> String {
    lines.iter().map(|line| format!("{line}\n")).collect()
}

fn valid() -> String {
    lines(&[HEADER, REQUEST, RESPONSE])
}

fn invalid() -> String {
    lines(&[HEADER, REQUEST, RESPONSE, SECOND_REQUEST, STALE_RESPONSE])
}

fn zkcheck() -> Command {
    Command::new(env!("CARGO_BIN_EXE_zkcheck"))
}

fn run(arguments: &[&str], files: &[&Path]) -> Output {
    zkcheck().args(arguments).args(files).output().unwrap()
}

/// Runs zkcheck with `bytes` on standard input, under a memory limit.
fn run_piped(arguments: &[&str], bytes: &[u8]) -> Output {
    let limited = format!("ulimit -v {MEMORY_KIB_MAX}; exec \"$0\" \"$@\"");
    let mut child = Command::new("sh")
        .args(["-c", &limited, env!("CARGO_BIN_EXE_zkcheck")])
        .args(arguments)
        .arg("-")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    // zkcheck may exit before it has read all of the input.
    let _ = child.stdin.take().unwrap().write_all(bytes);
    child.wait_with_output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Asserts exit code 2, one error line that contains `named`, and no other output.
fn assert_rejected(what: &str, output: &Output, named: &str) {
    let error_line = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{what}: {error_line}");
    assert_eq!(error_line.lines().count(), 1, "{what}: {error_line}");
    assert!(error_line.contains(named), "{what}: {error_line}");
    assert!(!error_line.contains("panicked"), "{what}: {error_line}");
    assert!(error_line.len() < 1000, "{what}: {error_line}");
    assert!(!error_line.trim_end().contains(char::is_control), "{what}");
    assert!(output.stdout.is_empty(), "{what}: {}", text(&output.stdout));
}

/// Returns small hostile inputs, each with a substring that its error must contain.
fn hostile() -> Vec<(&'static str, Vec<u8>, &'static str)> {
    let with = |line: &str| lines(&[HEADER, REQUEST, line]).into_bytes();
    let truncated = valid().trim_end().as_bytes()[..valid().len() - 12].to_vec();
    let garbage: Vec<u8> = (0..20_000u32)
        .map(|i| (i.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect();
    let mut not_utf8 = valid().into_bytes();
    let at = not_utf8.len() - 20;
    not_utf8[at] = 0xff;
    let nested = format!(
        r#"{{"type":"invoke","ops":{}"#,
        r#"[{"ops":"#.repeat(100_000)
    );
    let truncated_header = HEADER.as_bytes()[..12].to_vec();
    let no_header = lines(&[REQUEST, RESPONSE]).into_bytes();
    let future = br#"{"type":"header","version":999}"#.to_vec();
    let no_xid = with(r#"{"type":"fail","process":1,"time":20,"zxid":9}"#);
    let no_request = lines(&[HEADER, RESPONSE]).into_bytes();
    let mut inputs = vec![
        ("empty", Vec::new(), "empty"),
        ("only blank lines", b"\n\n\n".to_vec(), "empty"),
        ("truncated in a record", truncated, "line 3"),
        ("truncated in the header", truncated_header, "line 1"),
        ("garbage", garbage, "zkcheck: -: "),
        ("zeros", vec![0; 100_000], "zkcheck: -: "),
        ("invalid UTF-8", not_utf8, "line 3 is not valid UTF-8"),
        ("no header", no_header, "line 1"),
        ("a future version", future, "version"),
        ("a field missing", no_xid, "line 3, field `xid`"),
        ("deep nesting", with(&nested), "line 3"),
        ("a response without a request", no_request, "record 1"),
    ];
    for (what, valid, invalid, named) in [
        ("a wrong type", "20", "\"soon\"", "line 3, field `time`"),
        ("a negative time", "20", "-20", "line 3, field `time`"),
        ("a number too large", ":9", ":9e99", "line 3, field `zxid`"),
        (
            "an unknown code",
            "NoNode",
            "NoLuck",
            "line 3, field `error`",
        ),
        ("time going backwards", "20", "5", "record 2"),
    ] {
        inputs.push((what, with(&RESPONSE.replace(valid, invalid)), named));
    }
    inputs
}

#[test]
fn malformed_input_is_rejected_in_one_line() {
    for (what, bytes, named) in hostile() {
        assert_rejected(what, &run_piped(&[], &bytes), named);
    }
}

#[test]
fn json_error_is_one_object() {
    for (what, bytes, _) in hostile() {
        let output = run_piped(&["--json"], &bytes);
        assert_eq!(output.status.code(), Some(2), "{what}");
        let object: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(object["verdict"], "unreadable", "{what}");
    }
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored huge_lines_are_rejected_with_bounded_memory"]
fn huge_lines_are_rejected_with_bounded_memory() {
    let long = [HEADER.as_bytes(), b"\n", &vec![b'a'; 40 << 20]].concat();
    assert_rejected("a long line", &run_piped(&[], &long), "line 2: longer than");
    let no_lines = vec![b'{'; 40 << 20];
    assert_rejected("no line at all", &run_piped(&[], &no_lines), "line 1");
    for (field, item) in [
        ("results", "{},"),
        ("ops", "{},"),
        ("acl", "[],"),
        ("names", "\"\","),
    ] {
        let items = item.repeat((15 << 20) / item.len());
        let line =
            format!(r#"{{"type":"ok","process":1,"time":20,"xid":1,"zxid":9,"{field}":[{items}"#);
        let bytes = lines(&[HEADER, REQUEST, &line]);
        assert_rejected(field, &run_piped(&[], bytes.as_bytes()), "line 3");
    }
}

#[test]
fn open_errors_name_the_file() {
    let directory = TempDir::new();
    let missing = directory.0.path().join("missing.jsonl");
    assert_rejected("a missing file", &run(&[], &[&missing]), "missing.jsonl");
    assert_rejected(
        "a directory",
        &run(&[], &[directory.0.path()]),
        "is a directory",
    );
    let odd = directory.0.path().join("odd\u{1b}[31m\nname");
    assert_rejected("an odd name", &run(&[], &[&odd]), "name");
}

#[test]
fn the_worst_of_several_files_is_the_exit_code() {
    let directory = TempDir::new();
    let good = directory.file("good.jsonl", valid());
    let bad = directory.file("bad.jsonl", invalid());
    let broken = directory.file("broken.jsonl", "nothing");
    let code = |files: &[&Path]| run(&["--json"], files).status.code();
    assert_eq!(code(&[&good]), Some(0));
    assert_eq!(code(&[&good, &bad, &good]), Some(1));
    assert_eq!(code(&[&bad, &broken, &good]), Some(2));
    let output = run(&["--json"], &[&good, &broken, &bad]);
    let verdicts: Vec<serde_json::Value> = text(&output.stdout)
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap()["verdict"].clone())
        .collect();
    assert_eq!(verdicts, ["valid", "unreadable", "invalid"]);
}

#[test]
fn standard_input_is_checked_like_a_file() {
    assert_eq!(run_piped(&[], valid().as_bytes()).status.code(), Some(0));
    let output = run_piped(&[], invalid().as_bytes());
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stdout).contains("P5 monotonic-reads"));
    assert!(output.stderr.is_empty());
}

#[test]
fn usage_errors_are_one_line_with_a_hint() {
    let directory = TempDir::new();
    let good = directory.file("good.jsonl", valid());
    assert_rejected("an unknown flag", &run(&["--jsno"], &[&good]), "--json");
    assert_rejected("nothing to do", &run(&[], &[]), "zkcheck FILE");
    assert_rejected(
        "a contradiction",
        &run(&["--open", "--closed"], &[&good]),
        "--closed",
    );
    let two = run(&["--reduce", "out"], &[&good, &good]);
    assert_rejected("one output for two", &two, "--reduce");
    let bad = directory.file("bad.jsonl", invalid());
    let nowhere = directory.0.path().join("no").join("such").join("directory");
    let output = run(&["--reduce", nowhere.to_str().unwrap()], &[&bad]);
    assert_rejected("an unwritable output", &output, "directory");
}

#[test]
fn reduced_history_is_private_and_replaces_only_another() {
    let directory = TempDir::new();
    let bad = directory.file("bad.jsonl", invalid());
    let other = directory.file("other.jsonl", valid());
    let [small, link] = ["small.jsonl", "link"].map(|name| directory.0.path().join(name));
    let reduce = |to: &Path, from: &Path| run(&["--reduce", to.to_str().unwrap()], &[from]);
    for _ in 0..2 {
        assert_eq!(reduce(&small, &bad).status.code(), Some(1));
        assert_eq!(small.metadata().unwrap().mode() & 0o777, 0o600);
    }
    fs::hard_link(&small, &link).unwrap();
    assert_rejected("the input", &reduce(&bad, &bad), "is an input");
    assert_rejected("a link to the input", &reduce(&link, &small), "is an input");
    assert_rejected(
        "a recording",
        &reduce(&other, &bad),
        "not a reduced history",
    );
    assert_eq!(fs::read_to_string(bad).unwrap(), invalid());
    assert_eq!(fs::read_to_string(other).unwrap(), valid());
}

#[test]
fn violation_is_explained_and_reduced() {
    let directory = TempDir::new();
    let bad = directory.file("bad.jsonl", invalid());
    let small = directory.0.path().join("small.jsonl");
    let arguments = ["--reduce", small.to_str().unwrap()];
    let output = run(&arguments, &[&bad]);
    assert_eq!(output.status.code(), Some(1));
    let printed = text(&output.stdout);
    for word in [
        "P5 monotonic-reads",
        "evidence",
        "zxid 0x9",
        "zxid 0x8",
        "reduced",
    ] {
        assert!(printed.contains(word), "{word}: {printed}");
    }
    assert_eq!(run(&[], &[&small]).status.code(), Some(1));
    let object = run(&["--json", "--explain"], &[&bad]);
    let object: serde_json::Value = serde_json::from_slice(&object.stdout).unwrap();
    assert_eq!(object["reduced"]["timeline"].as_array().unwrap().len(), 2);
    assert_eq!(object["evidence"][1]["zxid"], 8);
}

#[test]
fn closed_standard_output_does_not_panic() {
    let directory = TempDir::new();
    let bad = directory.file("bad.jsonl", invalid());
    let mut child = zkcheck()
        .arg(&bad)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    assert!(output.stderr.is_empty());
}

#[test]
fn help_covers_examples_exit_codes_and_options() {
    let help = text(&run(&["--help"], &[]).stdout);
    for word in [
        "Examples",
        "Exit code",
        "--explain",
        "--reduce",
        "zkcheck -",
    ] {
        assert!(help.contains(word), "{word}");
    }
    let properties = text(&run(&["properties"], &[]).stdout);
    assert_eq!(properties.lines().count(), 20);
}

/// Returns the first fenced code block of the given kind in a document.
fn block<'a>(document: &'a str, kind: &str) -> &'a str {
    let (_, rest) = document.split_once(&format!("```{kind}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

#[test]
fn guide_matches_the_actual_output() {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/sim/checker.md");
    let guide = fs::read_to_string(guide).unwrap();
    let directory = TempDir::new();
    directory.file("lost.jsonl", block(&guide, "jsonl"));
    let printed = |file: &str| {
        let mut run = zkcheck();
        let run = run
            .args(["--explain", file])
            .current_dir(directory.0.path());
        text(&run.output().unwrap().stdout)
    };
    assert_eq!(printed("lost.jsonl"), block(&guide, "text"));
    for line in text(&run(&["properties"], &[]).stdout).lines() {
        let mut words = line.split_whitespace();
        let code = words.next().unwrap();
        let name = words.next().unwrap();
        assert!(guide.contains(&format!("| {code} | {name} |")), "{line}");
    }
}

#[test]
fn history_without_a_response_is_unknown() {
    for empty in [lines(&[HEADER]), lines(&[HEADER, REQUEST])] {
        let output = run_piped(&[], empty.as_bytes());
        let printed = text(&output.stdout);
        assert_eq!(output.status.code(), Some(3), "{printed}");
        assert!(printed.contains("nothing was checked"), "{printed}");
    }
}

#[test]
fn jepsen_history_is_referred_to_histcheck() {
    let output = run_piped(&[], b"{:process 0, :type :invoke, :f :write, :value 1}\n");
    assert_rejected("EDN", &output, "`histcheck`");
}
