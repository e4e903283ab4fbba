//! Scenarios as TOML files. What a file does not set is drawn from the seed.
//!
//! Everything that is wrong with a file is reported at once, each with its line. A file written by
//! [`Scenario::to_toml`] reads back equal.

use super::check::{Problem, Problems, check, check_effects, check_servers};
use super::types::{INTENSITY_NORMAL, Scenario};
use crate::System;
use gamekeeper_rundir::Cluster;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::de::Error as _;
use std::collections::BTreeMap;
use std::fmt;
use thiserror::Error;
use toml::de::{DeTable, DeValue};
use toml::{Table, Value};

/// Why a file cannot be used as a scenario: one line for each mistake.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub struct ScenarioError(Vec<String>);

impl ScenarioError {
    pub fn lines(&self) -> &[String] {
        &self.0
    }
}

impl fmt::Display for ScenarioError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.as_slice() {
            [single] => f.write_str(single),
            several => write!(f, "{} mistakes\n  {}", several.len(), several.join("\n  ")),
        }
    }
}

/// The content of a scenario file.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct ScenarioFile {
    table: Table,
    /// Where each key is, with its tables: `plan[2].fault.target`.
    lines: BTreeMap<String, usize>,
}

impl ScenarioFile {
    /// Parses the text. Keys are checked later, by [`ScenarioFile::complete`].
    pub fn parse(text: &str) -> Result<ScenarioFile, ScenarioError> {
        let line = |error: &toml::de::Error| line_of(text, error.span().map_or(0, |at| at.start));
        let malformed = |mut errors: Vec<toml::de::Error>| {
            // What follows in a line is mostly a consequence.
            errors.dedup_by_key(|error| line(error));
            let texts = errors.iter();
            let texts = texts.map(|e| format!("line {}: {}", line(e), one_line(e.message())));
            ScenarioError(texts.collect())
        };
        let (spanned, errors) = DeTable::parse_recoverable(text);
        if !errors.is_empty() {
            return Err(malformed(errors));
        }
        let mut lines = BTreeMap::new();
        find_lines(text, "", spanned.get_ref(), &mut lines);
        let table = toml::from_str(text).map_err(|error| malformed(vec![error]))?;
        Ok(ScenarioFile { table, lines })
    }

    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    pub fn seed(&self, system: &impl System) -> Result<Option<u64>, ScenarioError> {
        self.number(system, "seed", |scenario| scenario.seed)
    }

    pub fn intensity_permille(&self, system: &impl System) -> Result<Option<u32>, ScenarioError> {
        let key = "intensity_permille";
        self.number(system, key, |scenario| scenario.intensity_permille)
    }

    fn number<S: System, T>(
        &self,
        system: &S,
        key: &str,
        get: impl Fn(&Scenario<S::Settings>) -> T,
    ) -> Result<Option<T>, ScenarioError> {
        let Some(value) = self.table.get(key) else {
            return Ok(None);
        };
        let only = Table::from_iter([(key.to_string(), value.clone())]);
        let drawn = table_of(&system.draw(0));
        // The whole file, so that its other mistakes are reported, too.
        let read = overlay(&drawn, &only);
        let read = read.or_else(|_| self.complete(system, 0, INTENSITY_NORMAL))?;
        Ok(Some(get(&read)))
    }

    /// The scenario with the values of the file, and everything else drawn from `seed`.
    ///
    /// The plan is generated last, for the cluster and phases that the file asks for. A list
    /// (`workloads`, `plan`) replaces the drawn one as a whole.
    pub fn complete<S: System>(
        &self,
        system: &S,
        seed: u64,
        intensity_permille: u32,
    ) -> Result<Scenario<S::Settings>, ScenarioError> {
        let (mut scenario, mut problems) = self.read(system, seed, intensity_permille)?;
        let is_set = |key: &str| self.lines.contains_key(key);
        system.adjust(&mut scenario, &is_set);
        let phases = &mut scenario.phases;
        if !is_set("phases.chaos_ms") {
            let ends = (scenario.plan.iter()).map(|p| p.at_ms.saturating_add(p.for_ms.max(1)));
            phases.chaos_ms = phases.chaos_ms.max(ends.max().unwrap_or(0));
        }
        let mut cluster = system.smallest_cluster();
        if is_set("cluster.voters") {
            cluster.voters = scenario.cluster.voters;
        }
        if is_set("cluster.spares") {
            cluster.spares = scenario.cluster.spares;
        }
        if is_set("cluster.observers") {
            cluster.observers = scenario.cluster.observers;
        }
        if !is_set("network.links") && !scenario.network.links.is_empty() {
            // The links were generated for this cluster.
            cluster = scenario.cluster;
        }
        check_all(system, &scenario, cluster, &mut problems);
        let crash_points = system.subject(&scenario).crash_points;
        check_effects(&scenario, cluster, crash_points, &mut problems);
        system.check_sense(&scenario, cluster, &mut problems);
        if !problems.0.is_empty() {
            return Err(self.error(&problems.0));
        }
        if !self.table.contains_key("plan") {
            scenario.plan = system.plan(&scenario);
        }
        scenario.plan.sort_by_key(|planned| planned.at_ms);
        Ok(scenario)
    }

    /// The drawn scenario with the values of the file, except for those of a wrong type.
    fn read<S: System>(
        &self,
        system: &S,
        seed: u64,
        intensity_permille: u32,
    ) -> Result<(Scenario<S::Settings>, Problems), ScenarioError> {
        let drawn = table_of(&system.draw(seed));
        let mut problems = Vec::new();
        let mut scenario = match overlay(&drawn, &self.table) {
            Ok(scenario) => scenario,
            Err(error) => {
                problems = mistakes::<S::Settings>(&drawn, &self.table);
                if problems.is_empty() {
                    return Err(ScenarioError(vec![in_plain_words(error.message())]));
                }
                let mut rest = self.table.clone();
                for problem in &problems {
                    take_out(&mut rest, &problem.key);
                }
                overlay(&drawn, &rest).map_err(|_| self.error(&problems))?
            }
        };
        scenario.seed = seed;
        scenario.intensity_permille = intensity_permille;
        Ok((scenario, Problems(problems)))
    }

    /// Sorted by line. A missing key has the line of its table.
    fn error(&self, problems: &[Problem]) -> ScenarioError {
        let line_of = |key: &str| {
            let ends = key.match_indices(['.', '[']).map(|(at, _)| at);
            let tables = ends.map(|end| &key[..end]).chain([key]).rev();
            tables.filter_map(|key| self.lines.get(key)).next()
        };
        let mut sorted: Vec<_> = problems.iter().map(|p| (line_of(&p.key), p)).collect();
        sorted.sort_by_key(|(line, _)| *line);
        let texts = sorted.iter().map(|(line, problem)| match line {
            Some(line) => format!("line {line}: {problem}"),
            None => problem.to_string(),
        });
        ScenarioError(texts.collect())
    }
}

impl<T: Serialize + DeserializeOwned> Scenario<T> {
    /// A file that sets every value.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("a scenario is made of numbers, names, tables and lists")
    }

    /// Reads a file that sets every value. It may be older than what [`System::check_sense`] demands.
    pub fn from_toml(
        system: &impl System<Settings = T>,
        text: &str,
    ) -> Result<Scenario<T>, ScenarioError> {
        let file = ScenarioFile::parse(text)?;
        let seed = file.seed(system)?.unwrap_or(0);
        let intensity = file.intensity_permille(system)?.unwrap_or(INTENSITY_NORMAL);
        let (scenario, mut problems) = file.read(system, seed, intensity)?;
        add_missing("", &table_of(&scenario), &file.table, &mut problems);
        check_all(system, &scenario, scenario.cluster, &mut problems);
        match problems.0.is_empty() {
            true => Ok(scenario),
            false => Err(file.error(&problems.0)),
        }
    }
}

/// Adds every value that a file should have and does not. A missing list is an empty one.
fn add_missing(path: &str, whole: &Table, file: &Table, problems: &mut Problems) {
    for (name, value) in whole {
        match (value, file.get(name)) {
            (Value::Table(whole), Some(Value::Table(file))) => {
                add_missing(&format!("{path}{name}."), whole, file, problems);
            }
            (Value::Array(list), None) if list.is_empty() && (path, &**name) != ("", "plan") => {}
            (_, None) => problems.add(format!("{path}{name}"), MISSING),
            (_, Some(_)) => {}
        }
    }
}

fn check_all<S: System>(
    system: &S,
    scenario: &Scenario<S::Settings>,
    cluster: Cluster,
    problems: &mut Problems,
) {
    check(scenario, problems);
    check_servers(scenario, cluster, problems);
    system.check(scenario, cluster, problems);
}

fn table_of<T: Serialize>(scenario: &Scenario<T>) -> Table {
    Table::try_from(scenario).expect("a struct is written as a table")
}

/// The drawn scenario with the values of `file`.
///
/// # Errors
///
/// The first mistake in the file.
fn overlay<T: DeserializeOwned>(
    drawn: &Table,
    file: &Table,
) -> Result<Scenario<T>, toml::de::Error> {
    fn replace(drawn: &mut Table, file: &Table) -> Result<(), toml::de::Error> {
        for (key, value) in file {
            match (drawn.get_mut(key), value) {
                (None, _) => {
                    let known: Vec<String> = drawn.keys().map(|key| format!("`{key}`")).collect();
                    let known = known.join(", ");
                    // As the decoder says it.
                    return Err(toml::de::Error::custom(format!(
                        "unknown field `{key}`, expected one of {known}"
                    )));
                }
                (Some(Value::Table(inner)), Value::Table(over)) => replace(inner, over)?,
                (Some(old), new) => *old = new.clone(),
            }
        }
        Ok(())
    }
    let mut whole = drawn.clone();
    replace(&mut whole, file)?;
    Value::Table(whole).try_into()
}

/// Every value of a file that is wrong by itself, and every incomplete element of a list.
fn mistakes<T: DeserializeOwned>(drawn: &Table, file: &Table) -> Vec<Problem> {
    let mut problems: Vec<Problem> = Vec::new();
    for (key, part) in parts(file) {
        let Err(error) = overlay::<T>(drawn, &part) else {
            continue;
        };
        let is_element = key.ends_with(']');
        let problem = Problem::new(key, in_plain_words(error.message()));
        let is_known = problems.iter().any(|known| match is_element {
            true => known.key.starts_with(&problem.key),
            // An unknown `kind` is found again with every value beside it.
            false => {
                let table = known.key.strip_suffix("kind");
                table.is_some_and(|table| problem.key.starts_with(table))
                    && known.what == problem.what
            }
        });
        if !is_known && (is_element || !problem.what.ends_with(MISSING)) {
            problems.push(problem);
        }
    }
    problems
}

/// Each value of a table by itself, and after the values of a list's element the element. The `kind`
/// of a table comes first, and stays beside each of its values.
fn parts(table: &Table) -> Vec<(String, Table)> {
    let kind = table.get_key_value("kind");
    let others = table.iter().filter(|(key, _)| *key != "kind");
    let mut all = Vec::new();
    for (key, value) in kind.into_iter().chain(others) {
        let mut add = |path: String, value: Value| {
            let beside = kind.map(|(kind, value)| (kind.clone(), value.clone()));
            let part = beside.into_iter().chain([(key.clone(), value)]);
            all.push((path, part.collect()));
        };
        match value {
            Value::Table(inner) if !inner.is_empty() => {
                for (path, part) in parts(inner) {
                    add(format!("{key}.{path}"), Value::Table(part));
                }
            }
            Value::Array(elements) if elements.iter().any(Value::is_table) => {
                for (index, element) in elements.iter().enumerate() {
                    let inner = element.as_table().map(parts).unwrap_or_default();
                    for (path, part) in inner {
                        let part = Value::Array(vec![Value::Table(part)]);
                        add(format!("{key}[{index}].{path}"), part);
                    }
                    add(
                        format!("{key}[{index}]"),
                        Value::Array(vec![element.clone()]),
                    );
                }
            }
            other => add(key.clone(), other.clone()),
        }
    }
    all
}

/// Removes a value, so that the rest can be checked. In the plan and in the links, which need most of
/// their values, the whole element is replaced by one that fits every scenario.
fn take_out(table: &mut Table, key: &str) {
    const FAULT: &str = "at_ms = 0\nfor_ms = 1\nfault = { kind = 'partition-ring' }";
    const LINK: &str = "servers = []\nround_trip_ms = 0";
    let (first, rest) = key.split_once('.').unwrap_or((key, ""));
    let (name, index) = first.split_once('[').unwrap_or((first, ""));
    let index = index.trim_end_matches(']').parse::<usize>();
    let value = match (table.get_mut(name), index) {
        (Some(Value::Array(elements)), Ok(index)) => elements.get_mut(index),
        (value, _) => value,
    };
    match (value, name) {
        (Some(fault), "plan") => *fault = Value::Table(toml::from_str(FAULT).expect("it is TOML")),
        (Some(link), "links") => *link = Value::Table(toml::from_str(LINK).expect("it is TOML")),
        (Some(Value::Table(inner)), _) if !rest.is_empty() => take_out(inner, rest),
        _ => _ = table.remove(name),
    }
}

const MISSING: &str = "is missing";

/// The decoder speaks of Rust's types.
fn in_plain_words(message: &str) -> String {
    let message = one_line(message);
    if let Some(key) = message.strip_prefix("missing field ") {
        return format!("{key} {MISSING}");
    }
    let Some((found, expected)) = message.split_once(", expected ") else {
        return message;
    };
    let expected = match expected {
        "u16" => "an integer from 0 to 65535",
        "u32" | "u64" => "an integer from 0",
        "i64" => "an integer",
        "a sequence" => "a list",
        _ if expected.starts_with("struct") || expected.contains("enum") => "a table",
        other => other,
    };
    match found.split_once('`') {
        Some(("unknown field ", _)) => format!("no such key, only {expected}"),
        Some(("unknown variant ", name)) => format!("must be {expected}, not `{name}"),
        _ => {
            let found = found.split_once(": ").map_or(found, |(_, value)| value);
            format!("must be {expected}, not {found}")
        }
    }
}

fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn line_of(text: &str, at: usize) -> usize {
    let before = text.as_bytes().iter().take(at);
    before.filter(|byte| **byte == b'\n').count() + 1
}

fn find_lines(text: &str, path: &str, table: &DeTable<'_>, lines: &mut BTreeMap<String, usize>) {
    for (key, value) in table {
        let path = format!("{path}{}", key.get_ref());
        lines.insert(path.clone(), line_of(text, key.span().start));
        match value.get_ref() {
            DeValue::Table(inner) => find_lines(text, &format!("{path}."), inner, lines),
            DeValue::Array(elements) => {
                for (index, element) in elements.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    lines.insert(path.clone(), line_of(text, element.span().start));
                    if let DeValue::Table(inner) = element.get_ref() {
                        find_lines(text, &format!("{path}."), inner, lines);
                    }
                }
            }
            _ => {}
        }
    }
}
