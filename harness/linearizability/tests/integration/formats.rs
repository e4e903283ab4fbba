//! Tests of history formats: the documented examples, the errors for malformed input,
//! and that no input makes the parser panic.

use crate::README;
use crate::generate::{self, Values, generate};
use gamekeeper_linearizability::Budget;
use gamekeeper_linearizability::formats::{Format, ModelName, Settings, check};
use proptest::prelude::*;
use strum::IntoEnumIterator;

fn verdict(text: &str) -> &'static str {
    let report = check(text.as_bytes(), &Settings::default());
    let report = report.unwrap_or_else(|error| panic!("{error}: {text}"));
    report.verdict.word()
}

#[test]
fn documented_examples_get_their_stated_verdicts() {
    let mut lines = README.lines();
    let mut found = 0;
    while let Some(line) = lines.next() {
        let Some((format, expected)) = line
            .strip_prefix("```")
            .and_then(|info| info.split_once(' '))
        else {
            continue;
        };
        let Ok(format) = format.parse::<Format>() else {
            continue;
        };
        let mut example = String::new();
        for line in lines.by_ref().take_while(|line| *line != "```") {
            example.push_str(line);
            example.push('\n');
        }
        assert_eq!(
            Format::recognise(example.as_bytes()),
            Some(format),
            "{example}"
        );
        assert_eq!(verdict(&example), expected, "{example}");
        found += 1;
    }
    assert!(found >= 9, "{found} examples");
}

/// Checks a malformed history and returns the line, field and reason of the error.
pub fn parse_error(text: &str) -> (usize, String, String) {
    let error = check(text.as_bytes(), &Settings::default()).expect_err(text);
    assert!(!error.to_string().contains('\n'), "{error}");
    (error.line, error.field, error.reason)
}

#[test]
fn malformed_line_is_reported_with_number_and_field() {
    let good = "# x\n0\t1\t2\tr\tk\t-\t-\t-\t-1\n";
    assert_eq!(verdict(good), "valid");
    for (line, field) in [
        ("x\t1\t2\tr\tk\t-\t-\t-\t-1", "field client"),
        ("0\t-1\t2\tr\tk\t-\t-\t-\t-1", "field call"),
        ("0\t1\t-2\tr\tk\t-\t-\t-\t-1", "field return"),
        ("0\t5\t2\tr\tk\t-\t-\t-\t-1", "field return"),
        ("0\t1\t2\tq\tk\t-\t-\t-\t-1", "field f"),
        ("0\t1\t2\tr\t\t-\t-\t-\t-1", "field key"),
        ("0\t1\t2\tw\tk\t\t-\t-\t-1", "field arg1"),
        ("0\t1\t2\tc\tk\ta\t\t1\t-1", "field arg2"),
        ("0\t1\t2\tc\tk\ta\tb\tyes\t-1", "field out"),
        ("0\t1\t2\tr\tk\t-\t-\t-\t-2", "field zxid"),
        ("0\t1\t2\tr\tk\t-\t-\t-", "field zxid"),
        ("0\t1\t2\tr\tk\t-\t-\t-\t-1\t7", "after field zxid"),
        (
            "0\t1\t99999999999999999999\tr\tk\t-\t-\t-\t-1",
            "field return",
        ),
    ] {
        let (number, named, _) = parse_error(&format!("{good}{line}\n"));
        assert_eq!((number, named.as_str()), (3, field), "{line}");
    }
}

#[test]
fn malformed_events_are_reported_with_line_and_field() {
    for (text, line, field) in [
        (
            "{:process 0 :type :ok :f :read :value 1}\n{:process 1 :type :invoke :f :read}",
            1,
            ":type",
        ),
        ("{:process 0 :type :begin :f :read}", 1, ":type"),
        ("{:process -1 :type :invoke :f :read}", 1, ":process"),
        ("{:type :invoke :f :read}", 1, ":process"),
        ("\n{:process 0 :type :invoke}", 2, ":f"),
        ("{:process 0 :type :invoke :f :dance}", 1, ":f"),
        (
            "{:process 0 :type :invoke :f :read}\n{:process 0 :type :ok :f :write}",
            2,
            ":f",
        ),
        (
            "{:process 0 :type :invoke :f :add :value 1}\n{:process 1 :type :invoke :f :cas :value [1 2]}",
            2,
            ":f",
        ),
        ("{:process 0 :type :invoke :f :cas :value 3}", 1, ":value"),
        ("{:process 0 :type :invoke :f :get :value nil}", 1, ":key"),
        ("[{:process 0 :type :invoke :f :read}\n", 2, "form"),
        ("[{:process 0 :type :invoke :f :read}]\n[]", 2, "form"),
        (
            "[{\"process\": 0, \"type\": \"invoke\", \"f\": \"read\"},",
            1,
            "form",
        ),
        ("INFO  jepsen.util - 3\t:invoke\t:cas", 1, "value"),
        ("INFO  jepsen.util - 3\t:sang\t:cas\t[1 2]", 1, ":type"),
        ("nothing known", 1, "beginning"),
        ("", 1, "beginning"),
    ] {
        let (number, named, reason) = parse_error(text);
        assert_eq!((number, named.as_str()), (line, field), "{text}: {reason}");
    }
}

#[test]
fn zookeeper_histories_are_not_detected() {
    let own = r#"{"type":"header","version":1,"world":"closed"}"#;
    assert_eq!(Format::recognise(own.as_bytes()), None);
    let record =
        r#"{"type":"invoke","process":1,"time":5,"session":"0x1","xid":1,"f":"get","path":"/"}"#;
    assert_eq!(Format::recognise(record.as_bytes()), None);
}

#[test]
fn model_that_does_not_support_the_operations_is_an_error() {
    let settings = |model| Settings {
        model: Some(model),
        ..Settings::default()
    };
    let queue = "{:process 0 :type :invoke :f :enqueue :value 1}";
    let error = check(queue.as_bytes(), &settings(ModelName::Register)).unwrap_err();
    assert_eq!(error.field, ":f");
    let error = check(b"# x\n", &settings(ModelName::Queue)).unwrap_err();
    assert_eq!(error.field, "--model");
}

#[test]
fn zxids_are_rejected_unless_they_are_explicitly_ignored() {
    let text = "# x\n0\t1\t2\tw\tk\ta\t-\t-\t5\n";
    let (line, field, reason) = parse_error(text);
    assert_eq!((line, field.as_str()), (2, "field zxid"));
    assert!(reason.contains("--ignore-zxid"), "{reason}");
    for (ignore_zxid, model) in [(true, None), (false, Some(ModelName::Register))] {
        let settings = Settings {
            ignore_zxid,
            model,
            ..Settings::default()
        };
        assert_eq!(
            check(text.as_bytes(), &settings).unwrap().verdict.word(),
            "valid"
        );
    }
}

#[test]
fn process_may_invoke_again_without_completing_its_previous_operation() {
    let text = "{:process 0 :type :invoke :f :write :value 1}\n{:process 0 :type :invoke :f :read :value nil}\n{:process 0 :type :ok :f :read :value 1}";
    assert_eq!(verdict(text), "valid");
}

#[test]
fn independent_keys_are_checked_separately() {
    let text = "{:process 0 :type :invoke :f :write :value [7 1]}\n{:process 0 :type :ok :f :write :value [7 1]}\n\
                {:process 0 :type :invoke :f :read :value [8 nil]}\n{:process 0 :type :ok :f :read :value [8 nil]}\n\
                {:process 0 :type :invoke :f :cas :value [7 [1 2]]}\n{:process 0 :type :ok :f :cas :value [7 [1 2]]}";
    assert_eq!(verdict(text), "valid");
}

#[test]
fn generated_histories_get_the_expected_verdicts() {
    for seed in 0..8 {
        for values in [Values::Few, Values::Distinct] {
            for indeterminate in [0, 10] {
                for (broken, stale) in [(false, false), (true, false), (false, true)] {
                    let settings = generate::Settings {
                        clients: 6,
                        operations: 400,
                        seed,
                        values,
                        indeterminate,
                        broken,
                        stale,
                        ..generate::Settings::default()
                    };
                    let file = generate::tsv(&generate(&settings));
                    let expected = if broken || stale { "invalid" } else { "valid" };
                    assert_eq!(verdict(&file), expected, "{settings:?}");
                }
            }
        }
    }
}

/// Generates almost valid files by mutating the documented examples. These reach parser code that
/// purely random bytes would rarely reach.
fn nearly_valid() -> impl Strategy<Value = Vec<u8>> {
    let mut examples: Vec<Vec<u8>> = Vec::new();
    for block in README.split("```").skip(1).step_by(2) {
        if let Some((_, example)) = block.split_once('\n') {
            examples.push(example.as_bytes().to_vec());
        }
    }
    let edit = (any::<prop::sample::Index>(), any::<u8>(), 0..4u8);
    (
        prop::sample::select(examples),
        prop::collection::vec(edit, 0..6),
    )
        .prop_map(|(mut bytes, edits)| {
            for (at, byte, how) in edits {
                if bytes.is_empty() {
                    break;
                }
                let at = at.index(bytes.len());
                match how {
                    0 => bytes[at] = byte,
                    1 => bytes.truncate(at),
                    2 => bytes.insert(at, byte),
                    _ => drop(bytes.remove(at)),
                }
            }
            bytes
        })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn arbitrary_bytes_never_make_the_reader_panic(bytes in prop_oneof![nearly_valid(), prop::collection::vec(any::<u8>(), 0..200)]) {
        let budget = Budget { configurations: 10_000, ..Budget::default() };
        let _ = check(&bytes, &Settings { budget, ..Settings::default() });
        for format in Format::iter() {
            for model in ModelName::iter() {
                let settings = Settings { format: Some(format), model: Some(model), budget, ..Settings::default() };
                if let Err(error) = check(&bytes, &settings) {
                    prop_assert!(error.line >= 1);
                    prop_assert!(!error.to_string().contains('\n'), "{}", error);
                }
            }
        }
    }
}

#[test]
fn failed_cas_in_a_text_log_only_has_no_effect() {
    for logger in [
        "jepsen.util - ",
        "jepsen.util: ",
        "jepsen.print: ",
        "jepsen.print ",
        "jepsen.util -  ",
    ] {
        for error in [
            "",
            " \r",
            "\t:connection-refused",
            " [:no-leader 3]",
            "\t; a comment in EDN",
            "\tcan't reach \"n1: (down",
        ] {
            let failure = format!("1\t:fail\t:cas\t[1 2]{error}");
            for (read, expected) in [
                ("0\t:ok\t:read\t1", "valid"),
                ("0\t:ok\t:read\t2", "invalid"),
            ] {
                let events = [
                    "0\t:invoke\t:write\t1",
                    "0\t:ok\t:write\t1",
                    "1\t:invoke\t:cas\t[1 2]",
                    &failure,
                    "0\t:invoke\t:read\tnil",
                    read,
                ];
                let log = events.map(|event| format!("INFO {logger}{event}\n"));
                assert_eq!(verdict(&log.concat()), expected, "{log:?}");
            }
        }
    }
}
