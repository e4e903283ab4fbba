//! Counts the runs of a scenario file that have reached the probes which it requires.

use crate::rundir::{Outcome, counted};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct RequiredProbes {
    pub runs: u64,
    /// The runs that reached all required probes.
    pub complete_runs: u64,
    /// The number of runs that missed each probe.
    pub missed: BTreeMap<String, u64>,
}

impl RequiredProbes {
    pub fn add(&mut self, outcome: &Outcome) {
        let missed = outcome.missed_probes();
        self.runs += 1;
        self.complete_runs += u64::from(missed.is_empty());
        for probe in missed {
            *self.missed.entry(probe.into()).or_default() += 1;
        }
    }
}

impl fmt::Display for RequiredProbes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let complete = self.complete_runs;
        let runs = counted(self.runs, "run");
        let percent = 100 * complete / self.runs.max(1);
        write!(
            f,
            "{complete} of {runs} ({percent} %) reached all its probes"
        )?;
        for (probe, runs) in &self.missed {
            write!(f, "; {runs} missed `{probe}`")?;
        }
        Ok(())
    }
}
