//! Reads the histories that earlier commits have written. See `samples/README.md`.

use gamekeeper_checker::history::{self, History};
use gamekeeper_checker::{Options, Verdict, check};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../samples");

fn read(run: &str) -> String {
    std::fs::read_to_string(format!("{SAMPLES}/{run}/history.jsonl")).unwrap()
}

fn parse(text: &str) -> History {
    history::read(text.as_bytes()).unwrap()
}

#[test]
fn stored_histories_keep_their_lines_and_their_verdicts() {
    for (run, is_valid) in [
        ("ef6d2cd5/sim/valid", true),
        ("ef6d2cd5/sim/seed-1-rollback", false),
        ("c0a5cd42/sim/valid", true),
        ("c0a5cd42/sim/seed-1-rollback", false),
    ] {
        let text = read(run);
        let history = parse(&text);
        let lines = 1 + history.records.len() + history.txns.len();
        assert_eq!(lines, text.lines().count(), "{run}");
        match check(&history, &Options::default()) {
            Verdict::Invalid(violation) => assert!(!is_valid, "{run}: {violation}"),
            verdict => assert!(
                is_valid && matches!(verdict, Verdict::Valid { .. }),
                "{run}"
            ),
        }
    }
}

#[test]
fn former_keys_mean_the_same_events() {
    // Only a proxy records this event.
    let omitted = r#"{"type":"session","process":1,"time":10,"event":"watches_left_out"}"#;
    let former = read("ef6d2cd5/sim/valid") + omitted;
    let mut current = former.clone();
    for (old, new) in [
        (r#""answer":"#, r#""reply":"#),
        (r#""f":"refused""#, r#""f":"rejected""#),
        (r#""f":"lapse""#, r#""f":"delete_container""#),
        ("watches_left_out", "watches_omitted"),
    ] {
        assert!(current.contains(old), "{old}");
        current = current.replace(old, new);
    }
    assert_eq!(parse(&former), parse(&current));
}
