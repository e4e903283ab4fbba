//! Compares the values that a sweep with `--vary` has given to one key of a scenario.

use crate::impact_spread::{Figure, ImpactSpread};
use crate::results::Variant;
use crate::rundir::{Outcome, Verdict};
use crate::timeline::printable;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// The heading of [`Row::share`].
pub(crate) const MET: &str = "met expectations";

/// The values of one key in one scenario file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Comparison {
    /// The base name of the scenario file, if there is one.
    pub file: Option<String>,
    pub key: String,
    /// In the order of the command line.
    pub rows: Vec<Row>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Row {
    /// The value as TOML.
    pub value: String,
    pub runs: u64,
    /// The runs that have met every expectation, and violated no property.
    pub valid: u64,
    /// The runs that are unknown or vacuous, and so say nothing about the value.
    pub undecided: u64,
    pub clients: ImpactSpread,
}

impl Row {
    pub(crate) fn add(&mut self, outcome: &Outcome) {
        self.runs += 1;
        match outcome.verdict {
            Verdict::Valid => self.valid += 1,
            Verdict::Invalid { .. } => {}
            Verdict::Unknown { .. } | Verdict::Vacuous { .. } => self.undecided += 1,
        }
    }

    /// Formats the share of the runs that have met the expectations.
    pub(crate) fn share(&self) -> String {
        let share = format!("{} of {}", self.valid, self.runs);
        match self.undecided {
            0 => share,
            undecided => format!("{share}, {undecided} undecided"),
        }
    }
}

/// Groups the variants by their file and key. `counts` and `clients` are keyed by the names of
/// scenarios. The figures of the variants move from `clients` to the rows.
pub(crate) fn compare<'a>(
    variants: impl Iterator<Item = &'a Variant>,
    mut counts: BTreeMap<String, Row>,
    clients: &mut BTreeMap<String, ImpactSpread>,
) -> Vec<Comparison> {
    let mut groups: BTreeMap<_, Vec<Row>> = BTreeMap::new();
    let mut names = BTreeSet::new();
    // Merged sweeps can have a variant in common.
    for variant in variants.filter(|variant| names.insert(&variant.name)) {
        let group = groups.entry((variant.file.clone(), variant.key.clone()));
        group.or_default().push(Row {
            value: variant.value.clone(),
            clients: clients.remove(&variant.name).unwrap_or_default(),
            ..counts.remove(&variant.name).unwrap_or_default()
        });
    }
    groups
        .into_iter()
        .map(|((file, key), rows)| Comparison { file, key, rows })
        .collect()
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_measured = |figure: &Figure| {
            self.rows
                .iter()
                .any(|row| row.clients.get(*figure).is_some())
        };
        let figures = Vec::from_iter(Figure::ALL.into_iter().filter(is_measured));
        let mut heading = vec![printable(&self.key), MET.into()];
        heading.extend(figures.iter().map(|figure| figure.name().into()));
        let mut lines = vec![heading];
        for row in &self.rows {
            let mut cells = vec![printable(&row.value), row.share()];
            cells.extend(figures.iter().map(|&figure| {
                row.clients.get(figure).map_or("-".into(), |spread| {
                    let [median, worst] = [spread.median, spread.worst].map(|n| figure.format(n));
                    format!("{median} / {worst}")
                })
            }));
            lines.push(cells);
        }
        let file = self.file.as_deref().unwrap_or("generated scenarios");
        let legend = if figures.is_empty() {
            ""
        } else {
            " (figures are median / worst)"
        };
        writeln!(f, "settings   of {}{legend}", printable(file))?;
        let width = |column: usize| {
            lines
                .iter()
                .map(|cells| cells[column].chars().count())
                .max()
        };
        let widths = Vec::from_iter((0..lines[0].len()).filter_map(width));
        for cells in &lines {
            let padded = cells
                .iter()
                .zip(&widths)
                .map(|(cell, width)| format!("{cell:<width$}  "));
            writeln!(f, "           {}", String::from_iter(padded).trim_end())?;
        }
        Ok(())
    }
}
