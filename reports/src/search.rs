//! What a systematic search has listed and tried. Its runs are numbered *trials*, and are otherwise
//! stored and summarised like those of a sweep.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

const SITES_LISTED: usize = 5;

/// The part of a result that only a trial has.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct TrialRecord {
    /// The position in the search, from 0.
    pub number: u64,
    /// `None` for a fault-free run.
    pub attempt: Option<Attempt>,
    /// What the search has learnt from this run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub listed: Vec<ListedSite>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Attempt {
    /// A [`ListedSite::number`].
    pub site: usize,
    /// A key of [`ListedSite::states`].
    pub state: String,
    /// The same, with a mention of a worse fault elsewhere in the trial.
    pub faults: String,
}

/// A place at which faults can be tried, as one run has seen it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedSite {
    pub number: usize,
    pub call: String,
    /// The innermost callers, if they have symbols.
    pub functions: String,
    pub occurrences: u64,
    /// The number of possible trials for each kind of fault.
    pub states: BTreeMap<String, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct StateCounts {
    pub listed: u64,
    pub tried: u64,
    pub failed: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SiteSummary {
    pub call: String,
    pub functions: String,
    pub occurrences: u64,
    pub states: StateCounts,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SearchSummary {
    pub command: String,
    /// In the order of their discovery.
    pub sites: Vec<SiteSummary>,
    /// By kind of fault.
    pub states: BTreeMap<String, StateCounts>,
    /// The commands of the shards that have no results.
    pub missing_shards: Vec<String>,
}

/// Aggregates the trials of one search, in any order.
#[derive(Debug, Default)]
pub(crate) struct SearchTally {
    sites: BTreeMap<usize, SiteSummary>,
    states: BTreeMap<String, StateCounts>,
}

impl SearchTally {
    pub(crate) fn add(&mut self, trial: &TrialRecord, has_failed: bool) {
        for listed in &trial.listed {
            let site = self.sites.entry(listed.number).or_default();
            site.call.clone_from(&listed.call);
            site.functions.clone_from(&listed.functions);
            site.occurrences += listed.occurrences;
            for (state, count) in &listed.states {
                site.states.listed += count;
                self.states.entry(state.clone()).or_default().listed += count;
            }
        }
        if let Some(Attempt { site, state, .. }) = &trial.attempt {
            let of_site = &mut self.sites.entry(*site).or_default().states;
            for counts in [of_site, self.states.entry(state.clone()).or_default()] {
                counts.tried += 1;
                counts.failed += u64::from(has_failed);
            }
        }
    }

    pub(crate) fn summary(&self, command: String, missing_shards: Vec<String>) -> SearchSummary {
        SearchSummary {
            command,
            sites: self.sites.values().cloned().collect(),
            states: self.states.clone(),
            missing_shards,
        }
    }
}

impl SearchSummary {
    /// Describes how far the search has come: `12 of 40 sites and 30 of 9000 states`.
    pub fn progress(&self) -> String {
        let sites = self.sites.len();
        let tried_sites = sites - self.untried_sites().count();
        let tried: u64 = self.states.values().map(|counts| counts.tried).sum();
        let listed: u64 = self.states.values().map(|counts| counts.listed).sum();
        format!("{tried_sites} of {sites} sites and {tried} of {listed} states")
    }

    fn untried_sites(&self) -> impl Iterator<Item = &SiteSummary> {
        self.sites.iter().filter(|site| site.states.tried == 0)
    }

    /// Explains why the search is incomplete. An exhausted budget is its normal end.
    pub(crate) fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::from_iter(
            self.missing_shards
                .iter()
                .map(|command| format!("a shard is missing: `{command}`")),
        );
        if self.states.is_empty() {
            gaps.push(
                "there is nothing to try: a fault-free run must be valid and write to a server's \
                 `data` directory, and `kill-at` or a disk error must be enabled"
                    .into(),
            );
        } else if self.states.values().all(|counts| counts.tried == 0) {
            gaps.push("no fault was tried; raise the budget".into());
        }
        gaps
    }
}

impl fmt::Display for SearchSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "tried      {}", self.progress())?;
        for (
            state,
            StateCounts {
                listed,
                tried,
                failed,
            },
        ) in &self.states
        {
            write!(f, "           {tried:>5} of {listed:<7} {state}")?;
            match failed {
                0 => writeln!(f)?,
                _ => writeln!(f, ": {failed} failed")?,
            }
        }
        let mut untried = self.untried_sites();
        for site in untried.by_ref().take(SITES_LISTED) {
            writeln!(f, "not tried  {}", site.call)?;
        }
        match untried.count() {
            0 => Ok(()),
            more => writeln!(
                f,
                "           and {more} more, which the page and --json list"
            ),
        }
    }
}
