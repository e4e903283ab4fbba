//! Converts what version 1 of run directories and of results has stored to the current keys.

use crate::rundir::{Evidence, Symptom, Wording};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::path::Path;

pub(crate) type Object = Map<String, Value>;

/// Converts the keys of `scenario.toml` that reports read.
pub(crate) fn upgrade_scenario(scenario: &mut toml::Table) {
    let Some(toml::Value::Table(phases)) = scenario.get_mut("phases") else {
        return;
    };
    for (former, current) in [
        ("chaos_ms", "faults_ms"),
        ("converge_ms_max", "recovery_ms"),
        ("heal_core_only", "bare_quorum"),
    ] {
        if let Some(value) = phases.remove(former) {
            phases.insert(current.into(), value);
        }
    }
}

pub(crate) fn upgrade_outcome(outcome: &mut Object) {
    rename(outcome, "chaos_ns", "faults_ns");
    rename(outcome, "program", "binary");
    // A run named only the assertions that had not held, so they cannot be counted over a sweep.
    if let Some(Value::Array(messages)) = outcome.remove("unmet_assertions") {
        let describe = |message| format!("the assertion {message} has not held in this run");
        outcome.insert("notes".into(), messages.iter().map(describe).collect());
    }
    if !outcome.contains_key("evidence")
        && let Some(Value::Array(records)) = outcome.get("records")
    {
        let evidence = records.iter().map(|text| json!({ "text": text })).collect();
        outcome.insert("evidence".into(), evidence);
    }
    let symptom = json!(find_symptom(outcome));
    outcome.entry("symptom").or_insert(symptom);
}

/// Derives the symptom from the location of a panic, or else from the first record.
fn find_symptom(outcome: &Object) -> Symptom {
    let first = outcome
        .get("evidence")
        .and_then(|evidence| Evidence::deserialize(evidence.get(0)?).ok());
    let Some(location) = outcome.get("place").and_then(Value::as_str) else {
        let text = first.as_ref().map(Evidence::signature).unwrap_or_default();
        return Symptom::Message { text };
    };
    let message = first.as_ref().and_then(|first| first.text.split_once(": "));
    Symptom::Panic {
        location: location.into(),
        error: None,
        wording: Wording::of_message(message.map_or("", |(_, message)| message)),
    }
}

/// Converts the first line of a results file, which had its options only within its command.
pub(crate) fn upgrade_sweep(sweep: &mut Object) {
    let text = |key| sweep.get(key).and_then(Value::as_str).unwrap_or_default();
    let words = shlex::split(text("command")).unwrap_or_default();
    let option = |name: &str| words.iter().skip_while(|word| *word != name).nth(1);
    let (revision, files_hash) = split_revision(text("revision"));
    // The names of the files in a directory are not known, so the directory stands for them.
    let scenarios = option("--scenario").map(|path| (base_name(path), json!(files_hash)));
    let intensity = option("--intensity").and_then(|number| number.parse::<f64>().ok());
    let current = [
        ("revision", json!(revision)),
        (
            "system",
            json!(option("--system").map(|path| base_name(path))),
        ),
        ("scenarios", json!(Object::from_iter(scenarios))),
        (
            "intensity_permille",
            json!(intensity.map(|factor| (factor * 1000.0).round() as u32)),
        ),
    ];
    sweep.extend(current.map(|(key, value)| (key.into(), value)));
}

/// Separates the commit and the hash of the binary from the hashes of files that may follow them.
fn split_revision(revision: &str) -> (String, String) {
    let parts = Vec::from_iter(revision.split('-'));
    let is_hash = |part: &&str| part.len() == 8 && u32::from_str_radix(part, 16).is_ok();
    let binary = parts.iter().skip(1).position(is_hash);
    let (own, files) = parts.split_at(binary.map_or(parts.len(), |index| index + 2));
    (own.join("-"), files.join("-"))
}

/// Converts any other line of a results file.
pub(crate) fn upgrade_run(run: &mut Object) {
    upgrade_outcome(run);
    rename(run, "not_kept", "save_error");
    if let Some(Value::String(path)) = run.get_mut("scenario") {
        *path = base_name(path);
    }
}

fn rename(object: &mut Object, former: &str, current: &str) {
    if let Some(value) = object.remove(former) {
        object.insert(current.into(), value);
    }
}

fn base_name(path: &str) -> String {
    let name = Path::new(path).file_name();
    name.map_or(path.into(), |name| name.to_string_lossy().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::{Sweep, SweepRun};

    fn read<T: serde::de::DeserializeOwned>(line: Value, upgrade: fn(&mut Object)) -> T {
        let mut object = Object::deserialize(line).unwrap();
        upgrade(&mut object);
        serde_json::from_value(object.into()).unwrap()
    }

    #[test]
    fn options_of_a_sweep_are_taken_from_its_command() {
        let line = json!({
            "version": 1, "revision": "0123456789ab-modified-0000beef-11111111-22222222",
            "command": "sim-exec --system 'my dir/etcd.toml' sweep --seeds 0..4 --scenario a/cases/ --intensity 0.25",
            "seeds": [0, 4], "files": 3, "shard": [0, 2], "probes": [], "messages": [],
        });
        let sweep: Sweep = read(line, upgrade_sweep);
        assert_eq!(sweep.revision, "0123456789ab-modified-0000beef");
        assert_eq!(sweep.system.as_deref(), Some("etcd.toml"));
        assert_eq!(sweep.scenarios["cases"], "11111111-22222222");
        assert_eq!(sweep.intensity_permille, Some(250));
        assert_eq!(sweep.runs(0), Some(6));
    }

    #[test]
    fn run_keeps_its_panic_its_sentences_and_its_assertions() {
        let line = json!({
            "seed": 3, "verdict": "invalid", "property": "panic", "place": "a.rs:4",
            "records": ["panics at a.rs:4: no leader"], "fingerprint": "", "commits": 0, "events": 0,
            "virtual_ns": 9, "chaos_ns": 7, "elections": 0, "crashes": 0, "recoveries": 0,
            "faults": {}, "skipped": {}, "ops": {"ok": 0, "failed": 0, "unknown": 0}, "probes": {},
            "unmet_assertions": ["splits"], "scenario": "cases/a.toml", "coverage": [], "replay": "",
            "not_kept": "disk full",
        });
        let run: SweepRun = read(line, upgrade_run);
        let outcome = run.outcome;
        let signature = outcome.verdict.signature();
        assert_eq!(signature, "panic: panicked at a.rs: no leader");
        assert_eq!(outcome.records(), ["panics at a.rs:4: no leader"]);
        assert_eq!(outcome.faults_ns, 7);
        assert!(outcome.notes[0].contains("\"splits\" has not held"));
        assert_eq!(run.scenario.as_deref(), Some("a.toml"));
        assert_eq!(run.save_error.as_deref(), Some("disk full"));
    }
}
