//! The history: the operations that processes print as JSON lines, in Jepsen's terms.

use crate::run::answers::{Answers, Attempt, Invocation, Response, kind_of};
use crate::run::json::{self, Exact};
use crate::run::properties::{LOG, RECOVERY};
use crate::spec::system::SystemSpec;
use gamekeeper_linearizability::formats::{self, Format, Parsed, Refusal};
use gamekeeper_linearizability::{Budget, Verdict as Checked};
use gamekeeper_linearizability::{log, transactions};
use gamekeeper_reports::rundir::{Error, Evidence, File, MachineNames, Ops, Symptom, Verdict};
use gamekeeper_reports::system::{
    ClientRecord, Completion, Generic, Interpreter, Meaning, RecordKind,
};
use gamekeeper_reports::timeline::{Actor, seconds};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const CONFIGURATIONS_MAX: u64 = 20_000_000;
/// Longer texts are shortened in verdicts and timelines.
const SHOWN_CHARS_MAX: usize = 240;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Type {
    Invoke,
    Ok,
    Fail,
    Info,
}

/// One line of the history. Processes omit `time` and `host`, and may omit `process`.
#[derive(Serialize, Deserialize)]
struct Event {
    #[serde(default)]
    process: Value,
    r#type: Type,
    f: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key: Option<Exact>,
    /// `None` if the field is missing. The stored history has null instead.
    #[serde(default, deserialize_with = "deserialize_present")]
    value: Option<Exact>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    error: Option<Exact>,
    /// Whether the system has evaluated a failed operation, and has declined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused: Option<bool>,
    #[serde(default)]
    time: Value,
    #[serde(default)]
    host: Value,
}

/// Keeps an explicit null apart from a missing field.
fn deserialize_present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Exact>, D::Error> {
    Exact::deserialize(field).map(Some)
}

impl Event {
    /// Returns what the missing `value` should have held, if the operation needs it.
    fn missing_value(&self) -> Option<&'static str> {
        match self.r#type {
            _ if self.value.is_some() => None,
            Type::Invoke if formats::takes_argument(&self.f) => Some("argument"),
            Type::Ok if formats::has_result(&self.f) => Some("result"),
            _ => None,
        }
    }

    fn is_refused(&self) -> bool {
        self.refused == Some(true)
    }

    /// True for an `ok`, and for a refusal whether or not the checker accepts it.
    fn claims_answer(&self) -> bool {
        self.r#type == Type::Ok || self.is_refused()
    }

    fn time_ns(&self) -> u64 {
        self.time.as_u64().unwrap_or_default()
    }

    fn record(&self) -> ClientRecord {
        let mut record = self.unabridged_record();
        record.text = shortened(&record.text);
        record
    }

    fn unabridged_record(&self) -> ClientRecord {
        let completed = |completion| RecordKind::Complete { id: 0, completion };
        let (word, kind) = match self.r#type {
            Type::Invoke => (
                "invoke",
                RecordKind::Invoke {
                    id: 0,
                    name: self.f.clone(),
                    class: "operations".into(),
                },
            ),
            Type::Ok => ("ok", completed(Completion::Ok)),
            Type::Fail => ("fail", completed(Completion::Failed)),
            Type::Info => ("info", completed(Completion::Unknown)),
        };
        let key = self
            .key
            .as_ref()
            .map_or(String::new(), |key| format!(" key {key}"));
        let error = self
            .error
            .as_ref()
            .map_or(String::new(), |error| format!(": {error}"));
        // A null value is meaningful only as the result of an operation.
        let value = match &self.value {
            Some(value) if !value.is_null() => format!(" {value}"),
            _ if self.r#type == Type::Ok => " null".into(),
            _ => String::new(),
        };
        let refused = if self.is_refused() { " (refused)" } else { "" };
        ClientRecord {
            process: self.process.as_u64().unwrap_or_default() as u32,
            time: self.time_ns(),
            owner: self
                .host
                .as_str()
                .and_then(|host| host.strip_prefix('c')?.parse().ok())
                .map(Actor::Machine),
            server: None,
            kind,
            text: format!("{word} {}{key}{value}{refused}{error}", self.f),
        }
    }
}

/// A printed line that belongs to the history, or that was evidently meant to.
pub struct OperationLine {
    line: String,
    /// Threads that print concurrently may put several objects on one line.
    events: serde_json::Result<Vec<Event>>,
}

impl OperationLine {
    /// Returns `None` for any other line, such as one of a log in JSON.
    pub fn parse(line: &str) -> Option<OperationLine> {
        let is_utf16 = || json::is_utf16_with(line, "f") && json::is_utf16_with(line, "type");
        if !line.trim_start().starts_with('{') && !is_utf16() {
            return None;
        }
        let events: Result<_, _> = serde_json::Deserializer::from_str(line)
            .into_iter::<Event>()
            .collect();
        let is_operation = events.is_ok() || resembles_operation(line) || is_utf16();
        is_operation.then(|| OperationLine {
            line: line.into(),
            events,
        })
    }
}

/// True if a line has the keys of an operation. In valid JSON, nested keys and values do not count.
fn resembles_operation(line: &str) -> bool {
    let has_key = |key: &str| {
        // Python prints a dictionary with single quotes.
        (line.contains(&format!("\"{key}\"")) || line.contains(&format!("'{key}':")))
            && !serde_json::from_str::<Value>(line).is_ok_and(|it| it.get(key).is_none())
    };
    has_key("f") && (has_key("type") || line.contains("\"invoke\""))
}

/// Lists the operations that were acknowledged by `at_ns`, and those whose outcome was unknown then.
/// `history` comes from [`History::to_json_lines`].
pub fn operations_at(history: &[u8], at_ns: u64) -> String {
    let mut acknowledged = String::new();
    let mut unknown = String::new();
    let mut in_flight = BTreeMap::<u32, String>::new();
    for event in serde_json::Deserializer::from_slice(history).into_iter::<Event>() {
        let event = event.expect("the simulator has written the history");
        let ClientRecord {
            time,
            process,
            text,
            ..
        } = event.unabridged_record();
        let line = format!("{:>10}  process {process}  {text}\n", seconds(time));
        let invocation = in_flight.remove(&process);
        match event.r#type {
            // A response can reach its client after the server has crashed.
            _ if time > at_ns => unknown.extend(invocation.map(|invocation| invocation + &line)),
            Type::Invoke => _ = in_flight.insert(process, line),
            Type::Ok => acknowledged += &line,
            Type::Info => unknown.extend(invocation),
            Type::Fail => {}
        }
    }
    unknown.extend(in_flight.into_values());
    let time = seconds(at_ns);
    format!(
        "# Acknowledged by {time} s:\n{acknowledged}\n# Unknown outcome at that time, each with its later result if it has one:\n{unknown}"
    )
}

/// Returns the machine that has printed a record. `history` comes from [`History::to_json_lines`].
pub fn host_of_record(history: &[u8], index: usize) -> Option<String> {
    let line = history.split(|byte| *byte == b'\n').nth(index)?;
    let event: Event = serde_json::from_slice(line).ok()?;
    event.host.as_str().map(String::from)
}

/// Keeps both ends of a long text.
pub fn shortened(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let head = SHOWN_CHARS_MAX * 2 / 3;
    let tail = SHOWN_CHARS_MAX / 3;
    if chars.len() <= SHOWN_CHARS_MAX {
        return text.into();
    }
    chars[..head]
        .iter()
        .chain(&['…'])
        .chain(&chars[chars.len() - tail..])
        .collect()
}

/// Shortens the observation and the possible states separately. A cut that joined them would read
/// as if the client had observed the end of a state.
fn shorten_reason(reason: &str) -> String {
    const BETWEEN: &str = ", but every order";
    match reason.split_once(BETWEEN) {
        Some((observed, states)) => {
            format!("{}{BETWEEN}{}", shortened(observed), shortened(states))
        }
        None => shortened(reason),
    }
}

/// What identifies a history process.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ProcessName {
    host: String,
    /// The machine's start count.
    start: u64,
    /// The `process` value that the process prints.
    printed: String,
}

#[derive(Default)]
pub struct History {
    /// Whether a limit of the simulator or a known failure has kept the workload from finishing.
    pub is_interrupted: bool,
    /// Why the run is `unknown` unless it has a violation.
    pub doubt: Option<String>,
    names: MachineNames,
    events: Vec<Event>,
    /// The number of each history process.
    processes: BTreeMap<ProcessName, usize>,
    /// The processes with an operation in flight, and the time of its invocation.
    pending: BTreeMap<usize, u64>,
    /// By process: a line that has the completion of its pending operation behind other text.
    buried: BTreeMap<usize, String>,
    /// By the name of the machine.
    activity: BTreeMap<String, Activity>,
    last_success_ns: Option<u64>,
    answers: Answers,
}

/// The last line of the history that a machine has printed.
pub struct Activity {
    /// The index of the line.
    pub last: usize,
    pub printed_ns: u64,
    /// Whether the line is an `ok`.
    pub has_succeeded: bool,
    /// The start count of the machine, and the operations that were in flight in that start.
    pub start: u64,
    pub in_flight: u64,
}

impl History {
    pub fn new(spec: &SystemSpec) -> History {
        History {
            names: spec.names.clone(),
            ..History::default()
        }
    }

    /// Records the operations that a machine has printed with one write.
    ///
    /// # Errors
    ///
    /// If an operation is malformed, if a process's invocations and completions do not alternate,
    /// or if an invocation is printed together with its completion, which makes its time
    /// unreliable.
    pub fn record(
        &mut self,
        host: &str,
        start: u64,
        time_ns: u64,
        lines: Vec<OperationLine>,
    ) -> Result<(), Verdict> {
        let label = self.names.get(host).unwrap_or(host).to_string();
        let malformed = |what: &str, line: &str| {
            Verdict::invalid(
                "malformed history",
                vec![format!("{label} {what}").into(), shortened(line).into()],
            )
        };
        let mut invoked = BTreeSet::new();
        for OperationLine { line, events } in lines {
            let events = events.map_err(|error| {
                let error = json::describe_error(&line, &error);
                malformed(
                    &format!("printed an operation that cannot be parsed: {error}"),
                    &line,
                )
            })?;
            for mut event in events {
                if event.is_refused() && event.r#type != Type::Fail {
                    let what = "printed `refused` without the type `fail`; use it only for an operation that had no effect";
                    return Err(malformed(what, &line));
                }
                // If it counted as null, a field with another name would make every read agree with every write.
                if let Some(content) = event.missing_value() {
                    let f = &event.f;
                    let what = format!(
                        "printed no `value`; it must hold the {content} of the `{f}`, even if that is null"
                    );
                    return Err(malformed(&what, &line));
                }
                let name = ProcessName {
                    host: host.to_string(),
                    start,
                    printed: event.process.to_string(),
                };
                let next = self.processes.len();
                let process = *self.processes.entry(name).or_insert(next);
                if event.r#type == Type::Invoke {
                    invoked.insert(process);
                    if self.pending.insert(process, time_ns).is_some() {
                        let what = "invoked an operation while another was in flight; give each thread its own `process`, \
                                    and print `info` after a timeout";
                        return Err(malformed(what, &line));
                    }
                } else if !self.pending.contains_key(&process) {
                    return Err(malformed(
                        "completed an operation that it had not invoked",
                        &line,
                    ));
                } else if invoked.contains(&process) {
                    let what = "printed an invocation together with its completion; print and flush the invocation \
                                before the operation starts";
                    return Err(malformed(what, &line));
                }
                event.process = process.into();
                event.time = time_ns.into();
                event.host = host.into();
                self.track_answer(host, start, time_ns, process, &event);
                self.track(host, start, time_ns, process, event.r#type);
                self.events.push(event);
            }
        }
        Ok(())
    }

    /// Examines a line that is no operation. If it contains a completion, it is either a harmless copy
    /// in a log, or the completion itself behind an unterminated line. Only a copy has an original.
    pub fn record_text(&mut self, host: &str, start: u64, line: &str) {
        if self.pending.is_empty() || !line.contains("\"f\"") {
            return;
        }
        let events = line.match_indices('{').filter_map(|(at, _)| {
            Event::deserialize(&mut serde_json::Deserializer::from_str(&line[at..])).ok()
        });
        for event in events.filter(|it| it.r#type != Type::Invoke) {
            let name = ProcessName {
                host: host.into(),
                start,
                printed: event.process.to_string(),
            };
            if let Some(process) = self.processes.get(&name)
                && self.pending.contains_key(process)
            {
                self.buried.insert(*process, shortened(line));
            }
        }
    }

    /// Says why a history without a violation is not `valid`, if there is a reason.
    pub fn reason_to_doubt(&self) -> Option<String> {
        match self.buried.values().next() {
            Some(line) => Some(format!(
                "a result was not checked, because other text precedes it; print it on a line of its own: {line}"
            )),
            None => self.doubt.clone(),
        }
    }

    fn track(&mut self, host: &str, start: u64, time_ns: u64, process: usize, r#type: Type) {
        let before = self.activity(host).filter(|it| it.start == start);
        let mut in_flight = before.map_or(0, |it| it.in_flight);
        let has_succeeded = r#type == Type::Ok;
        if r#type == Type::Invoke {
            in_flight += 1;
        } else {
            in_flight -= 1;
            self.buried.remove(&process);
            let invoked_ns = self.pending.remove(&process).filter(|_| has_succeeded);
            self.last_success_ns = self.last_success_ns.max(invoked_ns);
        }
        let activity = Activity {
            last: self.events.len(),
            printed_ns: time_ns,
            has_succeeded,
            start,
            in_flight,
        };
        self.activity.insert(host.into(), activity);
    }

    fn track_answer(&mut self, host: &str, start: u64, at_ns: u64, process: usize, event: &Event) {
        let line = self.events.len();
        let response = match event.r#type {
            Type::Ok => Response::Answer,
            Type::Fail if !event.is_refused() => Response::Fail,
            // The check for linearizability covers it.
            Type::Fail if event.f == "cas" => Response::Answer,
            Type::Fail => Response::Refusal,
            Type::Info => Response::Info,
            Type::Invoke => {
                let argument = event.value.as_ref().map(Exact::to_value);
                let call = Invocation {
                    line,
                    at_ns,
                    host: host.into(),
                    start,
                    kind: kind_of(&event.f, &argument.unwrap_or_default()),
                    addressed: BTreeSet::new(),
                    responder: None,
                };
                return self.answers.invoke(process, call);
            }
        };
        self.answers.complete(process, line, at_ns, response);
    }

    /// Lets the checker judge refusals of one kind, until one of them is an answer.
    /// Returns a note if that answer rests on an indeterminate operation.
    pub fn judge_refusals(&mut self, refusals: Vec<Attempt>, spec: &SystemSpec) -> Option<String> {
        let settings = checker_settings(spec);
        let read = |lines: Vec<u8>| formats::read(&lines, &settings).ok();
        let judge = |parsed: Option<&Parsed>, call: &Invocation| match parsed {
            Some(Parsed::Objects(file)) => file
                .judge_refusal(call.line + 1, &settings.budget)
                .unwrap_or(Refusal::Unexplained),
            Some(Parsed::Log(_) | Parsed::Transactions(_)) => Refusal::Accepted,
            None => Refusal::Unexplained,
        };
        let parsed = read(self.to_json_lines());
        for mut attempt in refusals {
            let refusal = judge(parsed.as_ref(), &attempt.call);
            let kind = &attempt.call.kind;
            if refusal == Refusal::Undecided {
                self.doubt = Some(format!(
                    "the checker exceeded its budget on a refused {kind}"
                ));
            }
            if refusal != Refusal::Unexplained {
                let unknown = self.answers.indeterminate_lines();
                let certain =
                    read(self.select_lines((0..self.len()).filter(|it| !unknown.contains(it))));
                let is_assumed = judge(certain.as_ref(), &attempt.call) == Refusal::Unexplained;
                let note = is_assumed.then(|| format!("a refused {kind} counted as an answer, assuming that an operation with an unknown outcome took effect"));
                attempt.response = Response::Answer;
                self.answers.update(attempt);
                return note;
            }
            attempt.response = Response::UnexplainedRefusal;
            self.answers.update(attempt);
        }
        None
    }

    /// True if this machine has begun the final reads or polls of a log.
    pub fn has_final_reads(&self, host: &str) -> bool {
        self.events
            .iter()
            .filter(|it| it.host == host)
            .any(|it| it.f == "final-read" || it.f == "final-poll")
    }

    pub fn answers(&self) -> &Answers {
        &self.answers
    }

    pub fn answers_mut(&mut self) -> &mut Answers {
        &mut self.answers
    }

    /// When each `ok` and each refusal was printed, in order.
    pub fn answer_times_ns(&self) -> impl Iterator<Item = u64> {
        self.events
            .iter()
            .filter(|it| it.claims_answer())
            .map(Event::time_ns)
    }

    /// True if an operation has failed in a period, or was in flight at its middle.
    pub fn has_unanswered(&self, period_ns: Range<u64>) -> bool {
        let middle_ns = period_ns.start.midpoint(period_ns.end);
        let earlier = self
            .events
            .iter()
            .take_while(|it| it.time_ns() <= middle_ns);
        let invoked = earlier
            .clone()
            .filter(|it| it.r#type == Type::Invoke)
            .count();
        let completed = earlier.count() - invoked;
        let mut within = self
            .events
            .iter()
            .filter(|it| period_ns.contains(&it.time_ns()));
        invoked > completed || within.any(|it| it.r#type != Type::Invoke && !it.claims_answer())
    }

    pub fn activity(&self, host: &str) -> Option<&Activity> {
        self.activity.get(host)
    }

    /// The latest invocation time of a successful operation.
    pub fn last_success_ns(&self) -> Option<u64> {
        self.last_success_ns
    }

    /// The names of the operations whose `ok` is not among the first `lines` lines.
    pub fn successes_since(&self, lines: usize) -> impl Iterator<Item = &str> {
        self.events[lines..]
            .iter()
            .filter(|it| it.r#type == Type::Ok)
            .map(|it| it.f.as_str())
    }

    pub fn len(&self) -> usize {
        self.events.len()
    }

    pub fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Cites a line of the history in a verdict.
    pub fn cite(&self, index: usize) -> Evidence {
        Evidence::record(index, &self.events[index].record())
    }

    pub fn to_json_lines(&self) -> Vec<u8> {
        let line = |event| serde_json::to_string(event).expect("an event always serializes") + "\n";
        self.events
            .iter()
            .map(line)
            .collect::<String>()
            .into_bytes()
    }

    pub fn ops(&self) -> Ops {
        let count = |wanted| {
            self.events
                .iter()
                .filter(|event| event.r#type == wanted)
                .count() as u64
        };
        let ok = count(Type::Ok);
        let failed = count(Type::Fail);
        Ops {
            ok,
            failed,
            unknown: count(Type::Invoke) - ok - failed,
        }
    }

    /// Checks the history against its model. An empty history is valid unless a model is set.
    /// A new violation takes precedence over a known one.
    pub fn check(&self, spec: &SystemSpec) -> Verdict {
        let verdict = self.check_lines(&self.to_json_lines(), spec);
        // Only transactions span keys.
        if !spec.is_known(&verdict) || spec.isolation.is_some() {
            return verdict;
        }
        let mut verdicts = self
            .split_by_key()
            .map(|lines| self.check_lines(&lines, spec));
        let is_new = |it: &Verdict| {
            // One key may have too few operations to reveal the model.
            matches!(it, Verdict::Invalid { property, .. } if property != "malformed history")
                && !spec.is_known(it)
        };
        verdicts.find(is_new).unwrap_or(verdict)
    }

    /// Returns the history of each key.
    fn split_by_key(&self) -> impl Iterator<Item = Vec<u8>> {
        let mut invoked = BTreeMap::new();
        let mut keys = BTreeMap::<String, Vec<usize>>::new();
        for (index, event) in self.events.iter().enumerate() {
            // A completion need not repeat its key.
            if event.r#type == Type::Invoke {
                invoked.insert(event.process.as_u64(), &event.key);
            }
            if let Some(key) = invoked[&event.process.as_u64()] {
                keys.entry(key.to_string()).or_default().push(index);
            }
        }
        keys.into_values().map(|indices| self.select_lines(indices))
    }

    /// Returns a part of the history. Empty lines replace the rest, to keep the line numbers.
    fn select_lines(&self, indices: impl IntoIterator<Item = usize>) -> Vec<u8> {
        let mut lines = Vec::new();
        let mut previous = 0;
        for index in indices {
            lines.resize(lines.len() + index - previous, b'\n');
            serde_json::to_writer(&mut lines, &self.events[index])
                .expect("an event always serializes");
            previous = index;
        }
        lines
    }

    fn check_lines(&self, lines: &[u8], spec: &SystemSpec) -> Verdict {
        if self.events.is_empty() && spec.model.is_none() {
            return Verdict::Valid;
        }
        if self.ops().ok == 0 {
            let why = "no operation succeeded; see the output of the clients in the report".into();
            return Verdict::Vacuous { why };
        }
        let settings = checker_settings(spec);
        let report = match formats::read(lines, &settings) {
            Ok(Parsed::Objects(file)) => file.check(&settings),
            Ok(Parsed::Log(_)) if spec.model.is_none() => {
                let why = "the operations of a log need `model = \"log\"` in the system file";
                return Verdict::Unknown { why: why.into() };
            }
            Ok(Parsed::Log(history)) => return self.check_log(history, spec),
            Ok(Parsed::Transactions(history)) => {
                let isolation = spec.isolation.as_deref().and_then(|name| name.parse().ok());
                let Some(isolation) = isolation else {
                    let why = "transactions need `model = \"list-append\"` and `isolation` in the system file";
                    return Verdict::Unknown { why: why.into() };
                };
                let mut report = history.check(isolation);
                let anomalies = std::mem::take(&mut report.anomalies);
                return judge_anomalies(spec, anomalies, |selected| {
                    report.anomalies = selected;
                    self.judge(&report)
                });
            }
            Err(error) => {
                return Verdict::invalid(
                    "malformed history",
                    vec![format!("history.jsonl: {error}").into()],
                );
            }
        };
        match report.verdict {
            Checked::Valid(_) => Verdict::Valid,
            Checked::Unknown(why) => Verdict::Unknown {
                why: why.to_string(),
            },
            Checked::Malformed { reason: why, .. } => Verdict::Unknown { why },
            Checked::Invalid(violation) => {
                // If the linearizability search found the violation, the other operations in the
                // report were merely in flight at the time. (Every earlier `info` operation counts
                // as in flight.) Of those operations, cite only the preceding write.
                let writer = violation.preceding_writer();
                let is_involved = violation
                    .with
                    .iter()
                    .map(|(other, _)| violation.returned.is_none() || Some(*other) == writer);
                let mut cited: Vec<usize> = report
                    .records
                    .iter()
                    .zip([true].into_iter().chain(is_involved))
                    .filter(|(_, is_involved)| *is_involved)
                    .filter_map(|((line, _), _)| self.completion_of(*line))
                    .collect();
                cited.sort_unstable();
                let first = format!("no order of the operations is valid for a {}", report.model);
                let records = [first.into(), shorten_reason(&violation.reason).into()]
                    .into_iter()
                    .chain(cited.into_iter().map(|index| self.cite(index)));
                Verdict::invalid("linearizability", records.collect())
            }
        }
    }

    /// Returns the verdict on transactions, which explains the most severe anomaly.
    fn judge(&self, report: &transactions::Report) -> Verdict {
        let anomaly = match report.verdict() {
            transactions::Verdict::Valid => return Verdict::Valid,
            transactions::Verdict::Unknown(why) => {
                return Verdict::Unknown {
                    why: why.to_string(),
                };
            }
            transactions::Verdict::Invalid(anomaly) => anomaly,
        };
        let history = &report.history;
        let involved = &anomaly.transactions;
        let definition = format!("{}: {}", anomaly.name(), anomaly.kind.definition());
        let cited = involved.iter().enumerate().map(|(position, index)| {
            let record = self.completion_of(history.line(*index) as u32);
            Evidence {
                cites: record.and_then(|record| self.cite(record).cites),
                dependency: anomaly.cycle.get(position).map(ToString::to_string),
                ..shortened(&history.describe(*index)).into()
            }
        });
        let state = |line: &String| Evidence::from(shortened(line));
        let evidence = [state(&definition), state(&report.reason())]
            .into_iter()
            .chain(cited)
            .chain(anomaly.explanation.iter().map(state));
        let name = anomaly.name().to_string();
        Verdict::with_symptom("isolation", Symptom::Anomaly { name }, evidence.collect())
    }

    fn check_log(&self, mut history: log::History, spec: &SystemSpec) -> Verdict {
        if self.is_interrupted {
            history.allow_final_lag();
        }
        let mut report = history.check();
        let anomalies = std::mem::take(&mut report.anomalies);
        judge_anomalies(spec, anomalies, |selected| {
            report.anomalies = selected;
            self.judge_log(&report)
        })
    }

    /// Returns the verdict on a log, which explains every anomaly and is identified by the first.
    fn judge_log(&self, report: &log::Report) -> Verdict {
        let name = match report.verdict() {
            log::Verdict::Valid => return Verdict::Valid,
            log::Verdict::Unknown(why) => {
                return Verdict::Unknown {
                    why: format!("history.jsonl: {why}"),
                };
            }
            log::Verdict::Invalid(anomaly) => anomaly.kind.to_string(),
        };
        let mut evidence: Vec<Evidence> = Vec::new();
        for anomaly in &report.anomalies {
            evidence.push(format!("{}: {}", anomaly.kind, anomaly.kind.definition()).into());
            evidence.push(shortened(&anomaly.extent()).into());
            for (line, description) in &anomaly.records {
                let record = self.completion_of(*line as u32);
                evidence.push(Evidence {
                    cites: record.and_then(|record| self.cite(record).cites),
                    ..shortened(description).into()
                });
            }
        }
        Verdict::with_symptom(LOG, Symptom::Anomaly { name }, evidence)
    }

    /// The index of the record that completes the invocation on `line`, or of the invocation itself
    /// if it never completed.
    fn completion_of(&self, line: u32) -> Option<usize> {
        let index = (line as usize).checked_sub(1)?;
        let is_same = |later: &usize| self.events[*later].process == self.events[index].process;
        Some(
            (index + 1..self.events.len())
                .find(is_same)
                .unwrap_or(index),
        )
    }
}

fn checker_settings(spec: &SystemSpec) -> formats::Settings {
    formats::Settings {
        format: Some(Format::Json),
        model: spec.model.as_deref().and_then(|name| name.parse().ok()),
        start: Some(
            spec.initial_value
                .as_ref()
                .map_or("nil".into(), Value::to_string),
        ),
        any_start: false,
        ignore_zxid: false,
        budget: Budget {
            configurations: CONFIGURATIONS_MAX,
            ..Budget::default()
        },
    }
}

/// Returns the verdict of `judge` on the new anomalies, or on all if none is new. Each is matched
/// alone, because a verdict names all of its anomalies.
fn judge_anomalies<A: Clone>(
    spec: &SystemSpec,
    all: Vec<A>,
    mut judge: impl FnMut(Vec<A>) -> Verdict,
) -> Verdict {
    let mut new = all.clone();
    new.retain(|it| !spec.is_known(&judge(vec![it.clone()])));
    judge(if new.is_empty() { all } else { new })
}

/// Interprets the run directories of executables for reports.
pub struct JsonHistory;

impl Interpreter for JsonHistory {
    fn history(&self, file: &File) -> Result<Vec<ClientRecord>, Error> {
        file.parse_lines(|line| {
            Ok(serde_json::from_str::<Event>(line)
                .map_err(|error| error.to_string())?
                .record())
        })
    }

    fn meaning(&self, property: &str) -> Option<Meaning> {
        let (requires, usual_cause) = match property {
            "linearizability" => (
                "every operation appears to take effect at one instant between its invocation and its completion",
                "a response that was sent before the data was durable or replicated, or a client that prints `fail` for an operation whose outcome is unknown",
            ),
            "isolation" => (
                "the transactions have no anomaly that the level `isolation` forbids",
                "a bug in concurrency control or recovery, a database that runs at a weaker level, or a client that prints `fail` for a commit whose outcome is unknown",
            ),
            LOG => (
                "every replica ends with each committed value that was not removed, once and in order, and every subscriber receives it",
                "an acknowledgement before the value was durable on a majority, a bug in recovery or in the transfer of a snapshot, or final reads that did not wait for a replica to catch up",
            ),
            "server cannot start" => (
                "every server keeps running while there are no faults",
                "a wrong command, or recovery code that rejects the files that a crash has left",
            ),
            "server crashed" => (
                "no server exits without a request, except after a recent fault that `stops_after` accepts",
                "a failed assertion, a memory error, or an intended exit that the system does not declare",
            ),
            RECOVERY => (
                "each kind of operation that the workload keeps trying after the faults gets an answer within `recovery_limit_ms`",
                "a deadlock, an election that cannot end, or a client that never times out or reconnects",
            ),
            "client failed" => (
                "no client crashes or exits with an error",
                "an error of the server that the client does not handle",
            ),
            "check failed" => (
                "the command of `[check]` succeeds after the faults",
                "data that a crash has lost or corrupted",
            ),
            "setup failed" => (
                "every set-up command succeeds within `setup_ms`",
                "a wrong command, or a server that does not start",
            ),
            "action failed" => (
                "every step of an operator action succeeds, unless a fault interferes",
                "a wrong command, or a procedure that cannot resume after a fault",
            ),
            "timeout" => (
                "the final check and the clients with `wait` exit within `finish_ms`",
                "a deadlock, or a request without a timeout",
            ),
            "out of memory" => (
                "the processes and the files of a run fit into `memory_limit_mb`",
                "a memory leak, an unbounded queue or log, or a limit that is too low",
            ),
            "endless computation" => (
                "every thread makes a system call from time to time",
                "an infinite loop, or a spin loop that counts its iterations while it waits for another thread",
            ),
            "determinism" => (
                "a scenario always produces the same run",
                "generated code that uses `rdrand` or `cpuid`, or a real file that has changed",
            ),
            _ => return Generic.meaning(property),
        };
        Some(Meaning {
            requires,
            usual_cause: Some(usual_cause),
        })
    }
}
