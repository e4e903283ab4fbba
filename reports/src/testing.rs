//! Test fixtures: a sweep run, and a small run directory with three servers, two clients and one
//! violation. The directory is deleted when dropped.

use crate::lanes::Lanes;
use crate::read::{Run, read};
use crate::results::SweepRun;
use crate::rundir::{Error, Evaluations, Evidence, File, Outcome, Verdict};
use crate::system::{
    ClientRecord, Generic, Interpreter, Meaning, RequestName, Subject, Vocabulary,
};
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// A string that injects a script into a page unless it is escaped.
pub const HOSTILE: &str = "<script>alert('x')&\"";

const SCENARIO: &str = r#"seed = 5
[cluster]
voters = 3
observers = 0
[timing]
tick_ms = 200
[phases]
warmup_ms = 1000
faults_ms = 2000
recovery_ms = 5000
bare_quorum = false
[[workloads]]
kind = "mix"
clients = 2
"#;

const OUTCOME: &str = r#"{"seed":5,"verdict":"invalid","symptom":{"kind":"message","text":""},"property":"P5 monotonic-reads","evidence":[{"text":"went back"},{"cites":{"time":2500000999,"source":"client","process":1,"record":7},"text":"notified of /HOSTILE at 0x200000001"}],"fingerprint":"abc","commits":2,"events":9,"virtual_ns":4000000000,"faults_ns":1,"elections":2,"crashes":1,"recoveries":1,"faults":{"kill":1},"skipped":{},"ops":{"ok":1,"failed":1,"unknown":1},"probes":{},"stops":0,"halts":0,"bare_quorum_kills":0,"messages":{},"setup_ns":0,"cpu_ns":0,"checker_ns":0}
"#;

const HISTORY: &str = r#"{"process":1,"time":100000000,"server":1,"kind":{"Connected":{"session":1}},"text":"connected"}
{"process":1,"time":1000000000,"server":1,"kind":{"Invoke":{"id":1,"name":"create","class":"writes"}},"text":"sends create /HOSTILE"}
{"process":1,"time":1100000000,"server":1,"kind":{"Complete":{"id":1,"completion":"Ok"}},"text":"created /HOSTILE"}
{"process":2,"time":1200000000,"server":1,"kind":{"Invoke":{"id":1,"name":"exists","class":"reads"}},"text":"sends exists /b"}
{"process":2,"time":1300000000,"server":1,"kind":{"Complete":{"id":1,"completion":"Failed"}},"text":"not found"}
{"process":2,"time":1900000000,"server":1,"kind":{"Invoke":{"id":2,"name":"delete","class":"writes"}},"text":"sends delete /HOSTILE"}
{"process":2,"time":2100000000,"server":1,"kind":{"Complete":{"id":2,"completion":"Unknown"}},"text":"abandoned"}
{"process":1,"time":2500000999,"server":2,"kind":"Notified","text":"notified of /HOSTILE at 0x200000001"}
"#;

const EVENTS: &str = r#"{"time":10000000,"server":1,"process":1,"event":"note","text":"recovered"}
{"time":10000000,"server":1,"process":1,"event":"role","role":"looking"}
{"time":10000000,"server":2,"process":1,"event":"role","role":"looking"}
{"time":10000000,"server":3,"process":1,"event":"role","role":"looking"}
{"time":500000000,"server":1,"process":1,"event":"established","epoch":1,"last":"0x0"}
{"time":500000000,"server":1,"process":1,"event":"role","role":"leading","epoch":1}
{"time":600000000,"server":2,"process":1,"event":"role","role":"following","leader":1,"epoch":1}
{"time":1050000000,"server":1,"process":1,"event":"delivered","epoch":1,"position":"0x100000001"}
{"time":1055000000,"server":2,"process":1,"event":"received","from":1,"sent":1050000000,"message":{"kind":"routine","text":"Propose 0x100000001 create /HOSTILE"}}
{"time":1050000000,"server":1,"process":1,"event":"lost","to":3,"message":{"kind":"routine","text":"Propose 0x100000001 create /HOSTILE"}}
{"time":1060000000,"server":2,"process":1,"event":"delivered","epoch":1,"position":"0x100000001"}
{"time":2100000000,"server":2,"process":1,"event":"role","role":"electing","leader":2}
{"time":2300000000,"server":2,"process":1,"event":"established","epoch":2,"last":"0x100000001"}
{"time":2300000000,"server":2,"process":1,"event":"role","role":"leading","epoch":2}
{"time":2400000000,"server":3,"process":1,"event":"role","role":"following","leader":2,"epoch":2}
{"time":2450000000,"server":2,"process":1,"event":"delivered","epoch":2,"position":"0x200000001"}
{"time":3000000000,"server":3,"process":1,"event":"halted","reason":"HOSTILE"}
{"time":3000000000,"server":3,"process":1,"event":"a-name-of-next-year"}
"#;

const TRACE: &str = "# 2 older lines were dropped
        0.000000  s1          start       1 0 0
        0.000000  s2          start       1 0 0
        0.000000  s3          start       1 0 0
        0.000001  c0          dial        2 2181 0
     2000.000000  s1          kill        1 0 0
     2000.000000  s1          injection   kill 1000
     3000.000000  s1          start       2 0 0
";

pub fn sweep_run(seed: u64, verdict: Verdict) -> SweepRun {
    SweepRun {
        trial: None,
        fails_like_control: false,
        outcome: Outcome {
            verdict,
            ..Outcome::new(seed)
        },
        scenario: None,
        file_triggers: Default::default(),
        coverage: Vec::new(),
        replay: format!("replay {seed}"),
        dir: None,
        save_error: None,
        inputs: Default::default(),
    }
}

/// A run that was killed from outside.
pub fn killed_run(seed: u64) -> SweepRun {
    let why = "killed".into();
    let mut run = sweep_run(seed, Verdict::Unknown { why });
    run.outcome.has_no_result = true;
    run
}

/// A valid run with counts for one property, whose exemption is `Paused`.
pub fn counted_run(seed: u64, property: &str, evaluated: u64, exempt: u64) -> SweepRun {
    let mut run = sweep_run(seed, Verdict::Valid);
    let exempt = [("Paused".into(), exempt)].into();
    run.outcome.evaluations = [(property.into(), Evaluations { evaluated, exempt })].into();
    run
}

/// Reads a history whose lines are [`ClientRecord`]s.
pub struct Records;

impl Interpreter for Records {
    fn history(&self, file: &File) -> Result<Vec<ClientRecord>, Error> {
        file.parse_lines(|line| serde_json::from_str(line).map_err(|error| error.to_string()))
    }

    fn meaning(&self, property: &str) -> Option<Meaning> {
        Generic.meaning(property)
    }

    fn vocabulary(&self) -> Vocabulary {
        Vocabulary {
            epoch: "epoch",
            identifiers: |text| {
                text.split(' ')
                    .filter(|word| word.starts_with(['/', '0']))
                    .collect()
            },
            subjects: subjects_in,
            changes: |text| subjects_in(text.split_once("changes ").unwrap_or_default().1),
            // `1#7` is request 7 of session 1, and `1#` is that session.
            requests: |text| {
                let parse = |word: &str| {
                    let (session, id) = word.split_once('#')?;
                    Some(RequestName {
                        session: session.parse().ok()?,
                        id: id.parse().ok(),
                    })
                };
                text.split(' ').filter_map(parse).collect()
            },
            sync_method: |text| (text == "Snapshot").then_some("SNAP"),
            liveness_properties: &["Progress"],
            storage_properties: &["Files"],
            ..Generic.vocabulary()
        }
    }
}

fn subjects_in(text: &str) -> Vec<Subject<'_>> {
    text.split(' ')
        .filter_map(|word| match word {
            "vote" => Some(Subject::Local(word)),
            "file" => Some(Subject::File(word)),
            "key" => Some(Subject::Shared(word)),
            _ => None,
        })
        .collect()
}

pub struct Directory(TempDir);

impl Directory {
    pub fn new() -> Directory {
        let dir = Directory(TempDir::new().unwrap());
        let quoted = serde_json::to_string(HOSTILE).unwrap();
        let hostile = &quoted[1..quoted.len() - 1];
        for (file, text) in [
            ("version", "2\n"),
            ("revision", "c0ffee-1234\n"),
            ("scenario.toml", SCENARIO),
            ("outcome.json", OUTCOME),
            ("history.jsonl", HISTORY),
            ("events.jsonl", EVENTS),
            ("trace.log", TRACE),
        ] {
            dir.put(file, &text.replace("HOSTILE", hostile));
        }
        dir
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn read(&self) -> Result<Run, Error> {
        read(self.path(), &Records)
    }

    pub fn lanes(&self) -> Lanes {
        Lanes::of(&self.read().unwrap())
    }

    /// Replaces every occurrence of `from` in a file, which must contain it.
    pub fn replace(&self, name: &str, from: &str, to: &str) {
        let text = fs::read_to_string(self.path().join(name)).unwrap();
        assert!(text.contains(from), "{from} is not in {name}");
        self.put(name, &text.replace(from, to));
    }

    pub fn set_evidence(&self, evidence: Vec<Evidence>) {
        let mut outcome = self.read().unwrap().outcome;
        outcome.verdict = Verdict::invalid("Protocol", evidence);
        self.put("outcome.json", &outcome.to_json());
    }

    pub fn put(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).unwrap();
    }

    pub fn remove(&self, name: &str) {
        fs::remove_file(self.path().join(name)).unwrap();
    }
}
