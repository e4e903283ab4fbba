//! A partial scenario, and its text.

use super::mutate::is_repeatable;
use crate::System;
use crate::plan::PlannedFault;
use crate::scenario::{Scenario, ScenarioFile};
use serde::Serialize;
use std::collections::BTreeSet;
use toml::{Table, Value};

/// The number of seeds with which a key must make no difference to be omitted.
const REDUNDANCY_SEEDS: u64 = 48;
/// A table with a longer line becomes a section.
const LINE_CHARS_MAX: usize = 120;
/// The keys that come first in a table. The others are sorted.
const LEADING_KEYS: [&str; 7] = [
    "at_ms",
    "trigger",
    "event",
    "for_ms",
    "kind",
    "target",
    "warmup_ms",
];

pub const PLAN: &str = "plan";
pub const PHASES: &str = "phases";
/// The key that marks the features of `profile` as contained in the file. It is written with `profile`.
const APPLIED: &str = "applied";
/// Required probes describe the original scenario, most of which the search removes.
const NEVER_PINNED: [&str; 3] = ["seed", "probes", APPLIED];
/// The groups of keys that few bugs depend on.
const ENVIRONMENT: [&str; 3] = ["network", "disk", "clock"];
/// The most keys that a group can have without making a file hard to read.
pub const SHORT_GROUP_KEYS: usize = 12;

/// A top-level key of a scenario file, or a key in a top-level table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Key {
    pub group: String,
    pub name: Option<String>,
}

impl Key {
    /// Lists the keys of a scenario that the search may pin.
    pub fn all<T: Serialize>(scenario: &Scenario<T>) -> BTreeSet<Key> {
        let mut keys = BTreeSet::new();
        for (group, value) in scenario.to_table() {
            if let Value::Table(table) = value {
                keys.extend(table.keys().map(|name| Key::nested(&group, name)));
            } else if !NEVER_PINNED.contains(&&*group) {
                keys.insert(Key { group, name: None });
            }
        }
        keys
    }

    pub fn nested(group: &str, name: &str) -> Key {
        Key {
            group: group.into(),
            name: Some(name.into()),
        }
    }
}

/// A scenario of which only some values are written to the file.
#[derive(Clone, Debug)]
pub struct Candidate<T> {
    /// The source of the values. Its plan and its fault phase are those of one round.
    pub scenario: Scenario<T>,
    /// The keys that the file sets. Each seed generates the others.
    pub pinned: BTreeSet<Key>,
    /// The number of times that the fault phase is repeated.
    pub rounds: u64,
}

impl<T: Clone + PartialEq + Serialize> Candidate<T> {
    /// Creates a candidate that pins everything.
    pub fn new(scenario: Scenario<T>) -> Candidate<T> {
        Candidate {
            pinned: Key::all(&scenario),
            scenario,
            rounds: 1,
        }
    }

    pub fn has_plan(&self) -> bool {
        self.pinned.iter().any(|key| key.group == PLAN)
    }

    /// Returns a copy in which seeds generate these groups of keys.
    pub fn without(&self, groups: &[&str]) -> Candidate<T> {
        let mut copy = self.clone();
        copy.pinned.retain(|key| !groups.contains(&&*key.group));
        copy
    }

    /// Returns a copy in which seeds generate the latencies, the clocks and all long groups.
    pub fn without_details(&self) -> Candidate<T> {
        let size = |group: &str| self.pinned.iter().filter(|key| key.group == group).count();
        let mut copy = self.without(&ENVIRONMENT);
        copy.pinned
            .retain(|key| size(&key.group) <= SHORT_GROUP_KEYS);
        copy
    }

    /// Takes the generated values from a run that has failed, so that mutations can pin them.
    pub fn learn_from(&mut self, mut failing: Scenario<T>) {
        failing.phases.faults_ms = self.scenario.phases.faults_ms;
        if self.has_plan() {
            failing.plan = std::mem::take(&mut self.scenario.plan);
        }
        self.scenario = failing;
    }

    /// Returns the scenario with the faults of all rounds.
    pub fn unrolled(&self) -> Scenario<T> {
        let mut scenario = self.scenario.clone();
        let round_ms = scenario.phases.faults_ms;
        scenario.phases.faults_ms *= self.rounds;
        for round in 1..self.rounds {
            let repeated = self
                .scenario
                .plan
                .iter()
                .filter(|it| is_repeatable(&it.fault));
            scenario.plan.extend(repeated.map(|it| PlannedFault {
                at_ms: it.at_ms + round * round_ms,
                ..it.clone()
            }));
        }
        scenario
    }

    /// Returns the scenario file, with one line for each fault.
    pub fn text(&self) -> String {
        let mut unrolled = self.unrolled();
        unrolled.clear_ignored_durations();
        let mut table = unrolled.to_table();
        table.retain(|_, value| value.as_table().is_none_or(|table| !table.is_empty()));
        table.retain(|group, value| {
            if let Value::Table(inner) = value {
                inner.retain(|name, _| self.pinned.contains(&Key::nested(group, name)));
            }
            let has_features =
                group == APPLIED && value.as_array().is_some_and(|it| !it.is_empty());
            let group = if has_features { "profile" } else { group };
            self.pinned.iter().any(|key| key.group == group)
        });
        let mut lines = String::new();
        let mut sections = String::new();
        for (group, value) in ordered(&table) {
            let line = assignment(&group, value);
            match value {
                Value::Table(inner) if line.len() > LINE_CHARS_MAX => {
                    sections += &format!("\n[{group}]\n");
                    sections.extend(ordered(inner).map(|(name, value)| assignment(&name, value)));
                }
                _ => lines += &line,
            }
        }
        lines + &sections
    }

    pub fn file(&self) -> ScenarioFile {
        ScenarioFile::parse(&self.text()).expect("a candidate is written as TOML")
    }

    /// True if the file gives a valid scenario with each of the first `seeds` seeds.
    pub fn is_valid(&self, system: &impl System<Settings = T>, seeds: u64) -> bool {
        let file = self.file();
        (0..seeds).all(|seed| file.resolve(system, Some(seed), None).is_ok())
    }

    /// Unpins those of `keys` whose values are generated anyway.
    pub fn unpin_redundant(&mut self, system: &impl System<Settings = T>, keys: BTreeSet<Key>) {
        let resolve_all = |file: ScenarioFile| {
            (0..REDUNDANCY_SEEDS).map(move |seed| file.resolve(system, Some(seed), None).ok())
        };
        let expected = Vec::from_iter(resolve_all(self.file()));
        // The plan stays even if it is empty, because a file must set something.
        for key in keys.into_iter().filter(|key| key.group != PLAN) {
            if self.pinned.len() > 1
                && self.pinned.remove(&key)
                && resolve_all(self.file()).ne(expected.iter().cloned())
            {
                self.pinned.insert(key);
            }
        }
    }
}

/// Returns the entries of a table in reading order, with their keys quoted if necessary.
fn ordered(table: &Table) -> impl Iterator<Item = (String, &Value)> {
    let mut entries = Vec::from_iter(table);
    entries.sort_by_key(|(key, value)| {
        let rank = LEADING_KEYS.iter().position(|it| it == key);
        (rank.is_none(), rank, value.is_array())
    });
    entries.into_iter().map(|(key, value)| {
        if key
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
        {
            (key.clone(), value)
        } else {
            (Value::from(&**key).to_string(), value)
        }
    })
}

fn assignment(key: &str, value: &Value) -> String {
    match value {
        Value::Array(items) if items.iter().any(Value::is_table) => {
            let lines = String::from_iter(items.iter().map(|it| format!("    {},\n", inline(it))));
            format!("{key} = [\n{lines}]\n")
        }
        _ => format!("{key} = {}\n", inline(value)),
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::Table(table) => {
            let entries = ordered(table).map(|(key, value)| format!("{key} = {}", inline(value)));
            format!("{{ {} }}", Vec::from_iter(entries).join(", "))
        }
        Value::Array(items) => format!("[{}]", Vec::from_iter(items.iter().map(inline)).join(", ")),
        scalar => scalar.to_string(),
    }
}
