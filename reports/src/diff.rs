//! Compares two sweeps by their failures and by the fingerprint and verdict of each run.

use crate::results::{Sweep, SweepRun};
use crate::rundir::{Error, counted};
use crate::sweep::{Failure, SweepSummary, merge};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

const RUNS_LISTED: usize = 8;

#[derive(Debug, Serialize)]
pub struct Difference {
    pub old: SweepSummary,
    /// The summary of the new sweep. The `seen` field of each of its failures records whether `old`
    /// has that failure too.
    pub new: SweepSummary,
    /// Failures that only `old` has.
    pub gone: Vec<Failure>,
    /// The number of runs that are in both sweeps.
    pub in_both: u64,
    /// Replay commands of the common runs whose fingerprint or verdict changed.
    pub changed: Vec<String>,
}

/// Identifies a run, wherever the simulator and the system are installed.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RunKey {
    number: u64,
    search: Option<u64>,
    scenario: Option<String>,
    system: Option<String>,
    intensity_permille: Option<u32>,
}

impl RunKey {
    fn of(sweep: &Sweep, run: &SweepRun) -> RunKey {
        RunKey {
            number: run.number(),
            search: sweep.search,
            scenario: run.scenario.clone(),
            system: sweep.system.clone(),
            intensity_permille: sweep.intensity_permille,
        }
    }
}

impl Difference {
    pub fn between(old_path: &Path, new_path: &Path) -> Result<Difference, Error> {
        let result_of = |run: &SweepRun| {
            let outcome = &run.outcome;
            (outcome.fingerprint.clone(), outcome.verdict.signature())
        };
        let mut before = BTreeMap::new();
        let old = merge(&[old_path], |sweep, run| {
            before.insert(RunKey::of(sweep, run), result_of(run));
        })?;
        let mut in_both = 0;
        let mut changed = Vec::new();
        let mut new = merge(&[new_path], |sweep, run| {
            if let Some(before) = before.remove(&RunKey::of(sweep, run)) {
                in_both += 1;
                changed
                    .extend((before != result_of(run)).then(|| (run.number(), run.replay.clone())));
            }
        })?;
        changed.sort();
        new.compare(&[old.nightly_run(&old_path.display().to_string())], &[]);
        // `gone` already lists the failures that only `old` has, with more detail.
        new.absent.clear();
        for index in 0..new.failures.len() {
            if is_only_in(&new.failures[index], &new, &old) {
                new.failures[index].seen = None;
            }
        }
        let is_gone = |failure: &&Failure| is_only_in(failure, &old, &new);
        Ok(Difference {
            gone: old.failures.iter().filter(is_gone).cloned().collect(),
            old,
            new,
            in_both,
            changed: changed.into_iter().map(|(_, replay)| replay).collect(),
        })
    }

    /// Returns 1 if the failures differ or any run changed, like `diff`. Otherwise returns 3 if
    /// a run could not be compared, and 0 if every run was.
    pub fn exit_code(&self) -> u8 {
        let mut failures = self.new.failures.iter();
        let is_same = self.gone.is_empty() && failures.all(|failure| failure.seen.is_some());
        if !is_same || !self.changed.is_empty() {
            1
        } else if self.gaps().is_empty() {
            0
        } else {
            3
        }
    }

    /// Describes the runs that could not be compared.
    fn gaps(&self) -> Vec<String> {
        let mut gaps = Vec::new();
        for (name, sweep) in [("old", &self.old), ("new", &self.new)] {
            if !sweep.is_complete() {
                gaps.push(format!("the {name} sweep is incomplete"));
            }
            if sweep.runs > self.in_both {
                let runs = counted(sweep.runs - self.in_both, "run");
                gaps.push(format!("only the {name} sweep has {runs}"));
            }
        }
        gaps
    }
}

/// Whether `other` lacks a failure of `sweep`. Equal statements have one signature, so a failure
/// counts as moved unless `other` has that signature in fewer positions.
fn is_only_in(failure: &Failure, sweep: &SweepSummary, other: &SweepSummary) -> bool {
    let [ours, theirs] = [sweep, other].map(|summary| {
        let alike = summary
            .failures
            .iter()
            .filter(|it| it.signature == failure.signature);
        Vec::from_iter(alike.map(|it| &it.position))
    });
    theirs.len() < ours.len() && !theirs.contains(&&failure.position)
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.new)?;
        writeln!(f, "before     {}", self.old.speed())?;
        for failure in &self.gone {
            writeln!(f, "gone       {failure}")?;
        }
        let changed = self.changed.len();
        let both = self.in_both;
        writeln!(f, "changed    {changed} of {both} common runs")?;
        for replay in self.changed.iter().take(RUNS_LISTED) {
            writeln!(f, "           {replay}")?;
        }
        for gap in self.gaps() {
            writeln!(f, "unmatched  {gap}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::results::ResultsWriter;
    use crate::rundir::Verdict;
    use crate::testing::{Directory, sweep_run};

    fn results(first: u64, failures: [&str; 3]) -> Directory {
        let dir = Directory::new();
        let sweep = Sweep::new("sim sweep".into(), "abc", (first, first + 3), (0, 1));
        let mut writer = ResultsWriter::open(dir.path(), &sweep, false, |_| Ok(())).unwrap();
        for (seed, property) in (first..).zip(failures) {
            let run = sweep_run(seed, Verdict::invalid(property, Vec::new()));
            writer.add(&run).unwrap();
        }
        dir
    }

    fn between(old: &Directory, new: &Directory) -> Difference {
        Difference::between(old.path(), new.path()).unwrap()
    }

    #[test]
    fn sweeps_are_equal_only_if_every_run_was_compared() {
        let old = results(0, ["P1"; 3]);
        for first in [1, 3] {
            let difference = between(&old, &results(first, ["P1"; 3]));
            assert_eq!(difference.exit_code(), 3, "{difference}");
        }
        let unstarted = Directory::new();
        let sweep = Sweep::new("sim sweep".into(), "abc", (0, 3), (0, 1));
        ResultsWriter::open(unstarted.path(), &sweep, false, |_| Ok(())).unwrap();
        assert_eq!(between(&unstarted, &unstarted).exit_code(), 3);
    }

    #[test]
    fn sweep_diff_reports_resolved_failures_and_changed_runs() {
        let old = results(0, ["P1", "P2", "P3"]);
        let mut new = results(1, ["P2", "P3", "P2"]);
        let same = between(&old, &old);
        assert_eq!((same.in_both, same.exit_code()), (3, 0));
        let gone = between(&old, &new);
        assert_eq!((gone.gone.len(), gone.in_both, gone.exit_code()), (1, 2, 1));
        assert!(gone.changed.is_empty(), "{gone}");
        new = results(0, ["P1", "P3", "P2"]);
        let changed = between(&old, &new);
        assert_eq!((changed.gone.len(), changed.exit_code()), (0, 1));
        assert_eq!(changed.changed, ["replay 1", "replay 2"]);
    }
}
