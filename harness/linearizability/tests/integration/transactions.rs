//! Tests of list-append histories: the textbook anomalies, Jepsen's files, and long histories.

use gamekeeper_linearizability::formats::{FormatError, Parsed, Settings, read};
use gamekeeper_linearizability::transactions::{Anomaly, History, Isolation};

pub fn parse(text: &str) -> Result<History, FormatError> {
    match read(text.as_bytes(), &Settings::default())? {
        Parsed::Transactions(history) => Ok(history),
        Parsed::Objects(_) | Parsed::Log(_) => panic!("not recognised as transactions: {text}"),
    }
}

fn anomalies(text: &str, isolation: Isolation) -> String {
    let report = parse(text).unwrap().check(isolation);
    let names: Vec<String> = report.anomalies.iter().map(Anomaly::name).collect();
    names.join(" ")
}

/// Expands `[:r 1 []]; fail [:append 1 2]` to consecutive transactions of different processes.
fn sequence(transactions: &str) -> String {
    let events = |(process, text): (usize, &str)| {
        let (outcome, ops) = text.split_at(text.find('[').unwrap());
        let outcome = outcome.split_whitespace().next().unwrap_or("ok");
        ["invoke", outcome]
            .map(|kind| format!("{{:process {process} :type :{kind} :value [{ops}]}}\n"))
    };
    transactions
        .split(';')
        .enumerate()
        .flat_map(events)
        .collect()
}

#[test]
fn each_anomaly_is_named_from_the_weakest_level_that_forbids_it() {
    use Isolation::{ReadCommitted, Serializable, Snapshot, StrictSerializable};
    for (names, weakest, transactions) in [
        ("garbage-read", ReadCommitted, "[:r x [1]]"),
        (
            "duplicate-elements",
            ReadCommitted,
            "[:append x 1]; [:r x [1 1]]",
        ),
        (
            "incompatible-order",
            ReadCommitted,
            "[:append x 1]; [:append x 2]; [:r x [1]]; [:r x [2]]",
        ),
        (
            "G0",
            ReadCommitted,
            "[:append x 1] [:append y 1]; [:append x 2] [:append y 2]; [:r x [1 2]] [:r y [2 1]]",
        ),
        ("G1a", ReadCommitted, "fail [:append x 1]; [:r x [1]]"),
        (
            "G1b",
            ReadCommitted,
            "[:append x 1] [:append x 2]; [:r x [1]]",
        ),
        (
            "G1c",
            ReadCommitted,
            "[:append x 1] [:r y [1]]; [:append y 1] [:r x [1]]",
        ),
        ("internal", ReadCommitted, "[:append x 1] [:r x nil]"),
        (
            "internal G-single",
            Snapshot,
            "[:append x 1]; [:r x []] [:r x [1]]",
        ),
        (
            "lost-update",
            Snapshot,
            "[:r x []] [:append x 1]; [:r x []] [:append x 2]",
        ),
        (
            "G-single",
            Snapshot,
            "info [:append x 1] [:append y 1]; [:r x [1]] [:r y []]",
        ),
        (
            "G-nonadjacent",
            Snapshot,
            "[:append x 1]; [:append y 1]; [:r x [1]] [:r y []]; [:r x []] [:r y [1]]",
        ),
        (
            "G2-item",
            Serializable,
            "[:r x []] [:append y 1]; [:r y []] [:append x 1]",
        ),
        (
            "G-single-realtime",
            StrictSerializable,
            "[:append x 1]; [:r x []]",
        ),
        (
            "G0-realtime",
            StrictSerializable,
            "[:append x 1]; [:append x 2]; [:r x [2 1]]",
        ),
        (
            "",
            StrictSerializable,
            "info [:append x 1]; [:r x []]; [:r x [1]]",
        ),
    ] {
        let text = sequence(transactions);
        assert_eq!(anomalies(&text, weakest), names, "{transactions}");
        for weaker in [ReadCommitted, Snapshot, Serializable]
            .into_iter()
            .take_while(|level| *level != weakest)
        {
            assert_eq!(anomalies(&text, weaker), "", "{transactions}");
        }
    }
}

#[test]
fn files_of_jepsen_are_read_with_their_nemesis_and_errors() {
    let edn = r#"#jepsen.history.Op{:index 0, :time 1, :type :info, :process :nemesis, :f :start-partition, :value [:isolated {"n1" #{"n2"}}]}
{:index 1, :time 2, :type :invoke, :process 0, :f :txn, :value [[:append 9 1] [:r 8 nil]]}
{:index 2, :time 3, :type :fail, :process 0, :f :txn, :value [[:append 9 1] [:r 8 nil]], :error [:abort "a\nb"]}
{:index 3, :time 4, :type :invoke, :process 1, :f :read, :value [[:r 9 nil] [:r 8 nil]]}
{:index 4, :time 5, :type :ok, :process 1, :f :read, :value [[:r 9 (1)] [:r 8 nil]]}"#;
    let json = r#"[{"type":"info","process":"nemesis","f":"kill","value":{"n1":"killed"}},
{"type":"invoke","process":0,"f":"txn","value":[["append",9,1]]},
{"type":"fail","process":0,"f":"txn","value":null},
{"type":"invoke","process":1,"f":"txn","value":[["r",9,null]]},
{"type":"ok","process":1,"f":"txn","value":[["r",9,[1]]]}]"#;
    for text in [edn, json] {
        let report = parse(text).unwrap().check(Isolation::Serializable).json();
        assert_eq!(report["anomalies"][0]["name"], "G1a");
        assert_eq!(report["anomalies"][0]["records"][0]["line"], 4);
        assert_eq!(
            anomalies(&text.replace("fail", "info"), Isolation::Serializable),
            ""
        );
    }
}

#[test]
fn read_without_a_value_is_a_read_of_nil() {
    let skew = sequence("[:r x] [:append y 1]; [:r y] [:append x 1]");
    assert_eq!(anomalies(&skew, Isolation::Serializable), "G2-item");
    let garbage = sequence("[:r x [1]]").replacen(" [1]", "", 1);
    assert_eq!(anomalies(&garbage, Isolation::Serializable), "garbage-read");
    assert!(parse(&sequence("[:r x] [:append x]")).is_err());
}

#[test]
fn history_is_valid_only_if_a_read_succeeded() {
    for (outcome, verdict) in [("ok", "valid"), ("fail", "unknown"), ("info", "unknown")] {
        let history = parse(&sequence(&format!("[:append x 1]; {outcome} [:r x [1]]"))).unwrap();
        assert_eq!(
            history.check(Isolation::Serializable).json()["verdict"],
            verdict
        );
    }
}

#[test]
fn ambiguous_transactions_are_rejected() {
    for (text, line, remedy) in [
        (
            sequence("fail [:append x 1]; [:append x 1]"),
            3,
            "use a new element",
        ),
        (sequence("[:r x 1]"), 1, "[:r key list]"),
        (
            sequence("[:r x []]").replacen('x', "y", 1),
            2,
            "repeat its operations",
        ),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(
            error.line == line && error.reason.contains(remedy),
            "{error}"
        );
    }
}

/// Every reader precedes every writer, which would be 100 million edges without junctions.
#[test]
#[ignore = "slow: cargo test --workspace -- --ignored long_history_that_loses_every_write_has_a_short_cycle"]
fn long_history_that_loses_every_write_has_a_short_cycle() {
    let pairs: Vec<String> = (0..10_000)
        .map(|n| format!("[:append x {n}]; [:r x []]"))
        .collect();
    let history = parse(&sequence(&pairs.join(";"))).unwrap();
    let report = history.check(Isolation::StrictSerializable);
    assert_eq!(report.anomalies[0].name(), "G-single-realtime");
    assert_eq!(report.anomalies[0].transactions.len(), 2);
}
