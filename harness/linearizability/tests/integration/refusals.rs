//! Operations that fail with `:refused true`.

use gamekeeper_linearizability::formats::{File, Parsed, Refusal, Settings, read};

/// Reads sequential operations, each written as `F VALUE TYPE`.
fn parse(model: &str, operations: &str) -> (File, Settings) {
    let mut text = String::new();
    for (process, operation) in operations.split("; ").enumerate() {
        let (f, rest) = operation.split_once(' ').unwrap();
        let (value, end) = rest.rsplit_once(' ').unwrap();
        for kind in ["invoke", &end.replace("refused", "fail :refused true")] {
            text += &format!("{{:process {process} :f :{f} :value {value} :type :{kind}}}\n");
        }
    }
    let settings = Settings {
        model: model.parse().ok(),
        start: Some("nil".into()),
        ..Settings::default()
    };
    match read(text.as_bytes(), &settings).unwrap() {
        Parsed::Objects(file) => (file, settings),
        other => panic!("{other:?}"),
    }
}

#[test]
fn refused_cas_must_be_linearizable() {
    for (cas, expected) in [
        ("[1 2] refused", "invalid"),
        ("[1 2] fail", "valid"),
        ("[3 2] refused", "valid"),
    ] {
        let (file, settings) = parse("register", &format!("write 1 ok; cas {cas}"));
        assert_eq!(file.check(&settings).verdict.word(), expected, "{cas}");
    }
}

#[test]
fn other_refusals_are_no_violation_but_need_a_possible_state() {
    for (model, operations, is_explained) in [
        ("mutex", "acquire nil ok; acquire nil", true),
        ("mutex", "acquire nil info; acquire nil", true),
        ("mutex", "acquire nil refused; acquire nil", false),
        ("mutex", "acquire nil ok; release nil", false),
        ("lock", "acquire 7 ok; release 8 ok; acquire 9", true),
        ("lock", "acquire 7 ok; release 7 info; acquire 9", true),
        ("lock", "acquire 7 ok; expire 7 ok; acquire 9", false),
        ("lock", "acquire 7 ok; release 8", true),
        ("lock", "acquire 7 ok; release 7", false),
        ("queue", "enqueue 1 ok; dequeue nil", false),
        ("queue", "enqueue 1 ok; dequeue nil info; drain nil", true),
        ("queue", "enqueue 1 ok; drain nil", false),
        ("queue", "enqueue 1", false),
        ("set", "add 1 info; add 1", true),
        ("set", "add 1 info; read [1] ok; remove 1", false),
        ("set", "add 1 ok; add 2", false),
        ("set", "add 1 ok; remove 2", true),
        ("counter", "add 1", true),
    ] {
        let (file, settings) = parse(model, &format!("{operations} refused"));
        assert_eq!(file.check(&settings).verdict.word(), "valid");
        let line = 2 * operations.matches(';').count() + 1;
        let refusal = file.judge_refusal(line, &settings.budget).unwrap();
        assert_eq!(refusal == Refusal::Accepted, is_explained, "{operations}");
    }
}
