//! A verdict does not depend on how a file was saved, or on how a program spells its output.

use super::{IDLE, common, run, system};
use gamekeeper_executables::Executables;
use std::fs;

const FALSE_ASSERTION: &str =
    r#"{"antithesis_assert": {"assert_type": "always", "message": "intact", "condition": false}}"#;

/// A text with a byte order mark, with CRLF, with trailing blanks, and as UTF-16.
pub fn saved_forms(text: &str) -> [Vec<u8>; 4] {
    let marked = format!("\u{feff}{text}");
    [
        marked.clone().into(),
        text.replace('\n', "\r\n").into(),
        text.replace('\n', " \t\n").into(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ]
}

/// Returns the verdict on a check that prints each of these with one write.
fn judge_output(name: &str, writes: &[Vec<u8>]) -> Option<String> {
    let text = format!("{IDLE}[check]\ncommand = 'for f in {{dir}}/*.out; do cat $f; done'");
    let (_, dir) = system(name, &text)?;
    for (number, bytes) in writes.iter().enumerate() {
        fs::write(dir.join(format!("{number}.out")), bytes).unwrap();
    }
    let system = common::open(&dir.join("system.toml"))?;
    Some(format!("{:?}", run(&system, "").outcome.verdict))
}

fn assert_output(name: &str, writes: &[Vec<u8>], expected: &str) {
    if let Some(verdict) = judge_output(name, writes) {
        assert!(verdict.contains(expected), "{expected}: {verdict}");
    }
}

/// The lines of a write and a later read. The arguments are their last fields.
fn write_and_read(written: &str, read: &str) -> [String; 4] {
    [
        format!(r#""invoke", "f": "write", {written}"#),
        r#""ok", "f": "write""#.into(),
        r#""invoke", "f": "read""#.into(),
        format!(r#""ok", "f": "read", {read}"#),
    ]
    .map(|fields| format!("{{\"type\": {fields}}}\n"))
}

#[test]
fn system_file_has_one_meaning_however_it_was_saved() {
    let text = format!(
        "{IDLE}[check]\ncommand = '''\nstate=corrupt\n[ $state = corrupt ] && echo '{FALSE_ASSERTION}'\ntrue\n'''\n"
    );
    let Some((plain, dir)) = system("saved", &text) else {
        return;
    };
    let expected = run(&plain, "").outcome.verdict.signature();
    assert!(expected.contains("intact"), "{expected}");
    let path = dir.join("system.toml");
    for bytes in saved_forms(&text) {
        fs::write(&path, &bytes).unwrap();
        let verdict = run(&Executables::open(&path).unwrap(), "").outcome.verdict;
        assert_eq!(verdict.signature(), expected, "{}", bytes.escape_ascii());
    }
}

#[test]
fn file_beyond_the_limit_is_rejected() {
    for name in ["huge.toml", "huge.yaml"] {
        let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::File::create(&path).unwrap().set_len(8 << 30).unwrap();
        let error = Executables::open(&path).err();
        fs::remove_file(path).unwrap();
        assert!(
            error.as_ref().unwrap().contains("limit of 4 MiB"),
            "{error:?}"
        );
    }
}

#[test]
fn printed_lines_are_read_or_rejected_for_their_encoding() {
    let stale = write_and_read(r#""value": "è""#, r#""value": "é""#);
    let assertion = [format!("{FALSE_ASSERTION}\n")];
    for (lines, plain) in [(&stale[..], "linearizability"), (&assertion, "intact")] {
        for (form, expected) in [plain, plain, plain, "UTF-16"].into_iter().enumerate() {
            let writes = lines.iter().map(|line| saved_forms(line)[form].clone());
            let writes = Vec::from_iter(writes);
            assert_output("printed", &writes, expected);
        }
    }
    let latin_1 = stale.map(|line| line.chars().map(|letter| letter as u8).collect());
    assert_output("printed", &latin_1, "not UTF-8");
}

#[test]
fn printed_values_are_required_and_compared_exactly() {
    for (written, read, expected) in [
        (r#""val": 1"#, r#""value": null"#, "no `value`"),
        (r#""value": null"#, r#""val": 1"#, "no `value`"),
        (r#""value": null"#, r#""value": null"#, "Valid"),
        (
            r#""value": ["\u00e9", 1.50]"#,
            r#""value": ["é",1.5]"#,
            "Valid",
        ),
        (
            r#""value": "\udc80""#,
            r#""value": "\uDC80", "error": "\ud800""#,
            "Valid",
        ),
        (
            r#""value": 18446744073709551617"#,
            r#""value": 18446744073709551618"#,
            "linearizability",
        ),
    ] {
        assert_output(
            "values",
            &write_and_read(written, read).map(Vec::from),
            expected,
        );
    }
}
