//! Tests of the `log` model: short histories for each rule, and those of a simulated cluster.

use crate::cluster::{Cluster, REPLICAS};
use crate::rng::{Rng, seeds};
use gamekeeper_linearizability::formats::{FormatError, ModelName, Parsed, Settings, read};
use gamekeeper_linearizability::log::{Kind, Report, Verdict};
use serde_json::json;

fn check(history: &str) -> Result<Report, FormatError> {
    let settings = Settings {
        model: Some(ModelName::Log),
        ..Settings::default()
    };
    let Parsed::Log(history) = read(history.as_bytes(), &settings)? else {
        panic!("not read as a log");
    };
    Ok(history.check())
}

/// Expands sequential operations such as `append 1 = [5 1]; remove 1 = info` into two lines each.
fn expand(script: &str) -> String {
    let events = |operation: &str| {
        let (request, result) = operation.split_once(" = ").unwrap_or((operation, "nil"));
        let (f, argument) = request.split_once(' ').unwrap();
        let (kind, result) = match result {
            "info" | "fail" => (result, "nil"),
            _ => ("ok", result),
        };
        format!(
            "{{:process 0 :type :invoke :f :{f} :value {argument}}}\n\
             {{:process 0 :type :{kind} :f :{f} :value {result}}}\n"
        )
    };
    script.split("; ").map(events).collect()
}

/// Yields the two columns of each row.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table
        .trim()
        .lines()
        .map(|row| row.trim().split_once(" | ").unwrap())
}

#[test]
fn each_anomaly_is_named_with_its_operations() {
    let table = "
        unexpected [0] | read a = [1]
        unexpected [0, 1] | append 1 = fail; poll s = [1]
        unexpected [0, 1] | read a = [1]; append 1
        unexpected [1] | append 1 :key :x; read a :key :y = [1]
        lost [0, 1, 2] | append 1; final-read a = []; final-read b = []
        lost [0, 1, 2] | append 1 = info; poll s = [1]; final-read a = []
        lost [0, 2] | append 1; final-read a = [1]; final-read a = []
        lost [0, 2] | append 1; remove 1 = fail; final-read a = []
        lost [1, 2] | remove 1; append 1; final-read a = []
        lost [0, 1] | append 1; final-read a = []; remove 1
        lost [0, 1] | append 1; final-read a = []; final-read b = info
        divergent-position [0, 1] | append 1 = [5 1]; append 2 = [5 2]
        divergent-position [2, 3] | append 1; append 2; read a = [[5 1]]; poll s = [[5 2]]
        duplicated [1] | append 1; read a = [1 1]
        duplicated [0, 1] | append 1 = [5 1]; poll s = [[6 1]]
        reordered [0, 1] | append 1 = [6 1]; append 2 = [5 2]
        reordered [0, 1, 2] | append 1; append 2; read a = [[5 2] [6 1]]
        reordered [1, 2] | append 1 = info; read a = [[6 1]]; append 2 = [5 2]
        reordered [2] | append 1; append 2; read a = [[6 2] [5 1]]
        resurrected [0, 1, 3] | append 1; remove 1; final-read a = []; final-read b = [1]
        divergent [0, 1, 2] | append 1; final-read a = []; final-read b = [1]
        divergent [0, 1, 2] | append 1 = info; final-read a = [1]; final-read b = []
        divergent [0, 2, 3] | append 1 = info; append 2; final-read a = [[6 2]]; final-read b = [[5 1] [6 2]]
        divergent [0, 1, 2, 3] | append 1; remove 1 = info; final-read a = []; final-read b = [1]
        divergent [0, 1, 2, 3, 4] | append 1; remove 1 = info; final-read b = []; final-read a = [1]; final-read b = []
        undelivered [0, 2] | append 1; final-poll s = [1]; final-poll t = []";
    for (expected, script) in rows(table) {
        let report = check(&expand(script)).unwrap();
        let [anomaly] = &report.anomalies[..] else {
            panic!("{script}\n{report}");
        };
        let cited: Vec<usize> = anomaly.records.iter().map(|(line, _)| line / 2).collect();
        assert_eq!(format!("{} {cited:?}", anomaly.kind), expected, "{script}");
    }
}

#[test]
fn effects_of_a_correct_log_are_valid() {
    let table = "
        redelivery | append 1; append 2; poll s = [[6 2] [5 1]]; final-poll s = [[5 1] [5 1]]; final-read a = [1 2]
        lag | append 1; read a = [1]; read a = []; final-read a = []; final-read a = [1]
        lagging removal | append 1; remove 1; read nil = [1]; final-read a = []; final-poll s = []
        gap | append 1 = [-1 1]; append 2 = [18446744073709551615 2]; final-read a = [1 [nil 2]]
        late append | append 1 = info; append 2; append 3 = info; final-read a = #{[6 1] [5 2]}
        indeterminate removals | append 1; append 2; remove 1 = info; remove 2 = info; final-read a = [2]
        overtaken append | append 1 = info; remove 1; final-read a = [1]";
    for (effect, script) in rows(table) {
        let report = check(&expand(script)).unwrap();
        assert!(
            matches!(report.verdict(), Verdict::Valid),
            "{effect}: {report}"
        );
    }
}

#[test]
fn history_that_could_hide_a_loss_is_unknown() {
    let table = "
        nothing was checked | append 1 = info; final-read a = []
        no `final-read` | append 1; read nil = [1]
        no `final-read` | append 1 :key :x; append 1 :key :y; final-read a :key :x = [1]
        names a replica | append 1; read b = [1]; final-read a = [1]
        names a replica | append 1; final-read a = [1]; final-read b = fail
        names a subscriber | append 1; poll s = []; final-read a = [1]
        may precede | final-read a = []; append 1
        may precede | final-poll s = []; append 1; final-read a = [1]
        may precede | append 1; final-read a = [1]; remove 1
        may precede | append 1 = info; final-read a = []; final-read b = [1]
        may precede | append 1; remove 1 = info; final-read a = [1]; final-read b = []";
    for (expected, script) in rows(table) {
        let report = check(&expand(script)).unwrap();
        let is_expected =
            matches!(report.verdict(), Verdict::Unknown(why) if why.contains(expected));
        assert!(is_expected, "{script}\n{report}");
    }
}

#[test]
fn interrupted_test_proves_no_loss() {
    let text = expand("append 1; final-read a = []; final-poll s = []");
    let Ok(Parsed::Log(mut history)) = read(text.as_bytes(), &Settings::default()) else {
        panic!("not recognised as a log");
    };
    history.allow_final_lag();
    assert!(matches!(history.check().verdict(), Verdict::Unknown(_)));
}

#[test]
fn malformed_operation_is_an_error_with_a_remedy() {
    let table = "
        line 1, :f: `scan` is not an operation of a log; use one of append | scan a
        line 3, :value: line 1 has already appended `1` | append 1 = fail; append 1
        identifies the value | append [1 2]
        identifies the replica | final-read nil = []
        identifies the subscriber | poll nil = []
        line 2, :value: expected the value that line 1 appends | append 1 = 5
        line 2, :value: expected a list | final-read a
        integer position, but found `[1.5 1]` | read a = [[1.5 1]]
        integer position, but found `[1 2 3]` | read a = [[1 2 3]]";
    for (expected, script) in rows(table) {
        let error = check(&expand(script)).unwrap_err().to_string();
        assert!(error.contains(expected), "{script}\n{error}");
    }
}

fn correct_history(mut cluster: Cluster) -> String {
    cluster.read_with_lag("final-read");
    cluster.poll("final-poll");
    let replicas = vec![cluster.entries(); REPLICAS];
    cluster.finish(&replicas)
}

#[test]
fn generated_histories_of_a_correct_log_are_valid() {
    let mut has_all_effects = false;
    for seed in seeds("LOG_SEEDS", 0..100) {
        let keys = [2 * seed, 2 * seed + 1].map(|key| Cluster::run(key, 300));
        let effects = &keys[0].effects;
        let counts = [
            effects.redeliveries,
            effects.lagging_reads,
            effects.gaps,
            effects.late_writes,
        ];
        has_all_effects |= !counts.contains(&0);
        let report = check(&keys.map(correct_history).concat()).unwrap();
        assert!(
            matches!(report.verdict(), Verdict::Valid),
            "seed {seed}: {report}"
        );
    }
    assert!(has_all_effects);
}

#[test]
fn long_history_is_valid() {
    let steps = std::env::var("LOG_STEPS").map_or(30_000, |it| it.parse().unwrap());
    let report = check(&correct_history(Cluster::run(0, steps))).unwrap();
    assert!(matches!(report.verdict(), Verdict::Valid), "{report}");
}

/// Returns a generated history with one anomaly, and the affected value.
fn plant(kind: Kind, seed: u64) -> (String, usize) {
    let mut rng = Rng(!seed);
    let mut cluster = Cluster::run(seed, 200);
    cluster.poll("poll");
    let removed = rng.pick(&cluster.entries()).unwrap();
    cluster.remove(removed.1);
    let first = cluster.append();
    let second = cluster.append();
    let delivered = if kind == Kind::Undelivered {
        json!([second.1])
    } else {
        json!([first.1, second.1])
    };
    cluster.call("final-poll", json!("subscriber"), delivered);

    let mut entries = cluster.entries();
    let end = entries.len();
    let unused = second.0 + 1;
    let mut affected = first.1;
    match kind {
        Kind::Unexpected => {
            affected = usize::MAX;
            entries.push((unused, affected));
        }
        Kind::Lost | Kind::Divergent => entries.retain(|it| *it != first),
        Kind::DivergentPosition => entries[end - 1].0 = first.0,
        Kind::Duplicated => {
            affected = rng.pick(&entries).unwrap().1;
            entries.push((unused, affected));
        }
        Kind::Reordered => {
            affected = second.1;
            entries[end - 2].0 = unused;
        }
        Kind::Resurrected => {
            affected = removed.1;
            entries.push(removed);
        }
        Kind::Undelivered => {}
    }
    entries.sort_unstable();
    let mut replicas = vec![cluster.entries(); REPLICAS];
    if matches!(kind, Kind::Lost | Kind::DivergentPosition | Kind::Reordered) {
        replicas.fill(entries);
    } else {
        replicas[rng.below(REPLICAS)] = entries;
    }
    (cluster.finish(&replicas), affected)
}

#[test]
fn planted_anomaly_is_the_only_one_found() {
    for seed in seeds("LOG_SEEDS", 0..25) {
        for kind in [
            Kind::Unexpected,
            Kind::Lost,
            Kind::DivergentPosition,
            Kind::Duplicated,
            Kind::Reordered,
            Kind::Resurrected,
            Kind::Divergent,
            Kind::Undelivered,
        ] {
            let (history, value) = plant(kind, seed);
            let found: Vec<_> = check(&history)
                .unwrap()
                .anomalies
                .into_iter()
                .map(|it| (it.kind, it.values))
                .collect();
            assert_eq!(found, [(kind, vec![value.to_string()])], "seed {seed}");
        }
    }
}
