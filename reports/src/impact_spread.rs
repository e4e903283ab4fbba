//! The median and the worst of what the clients have observed in the runs of a scenario file.

use crate::rundir::{ImpactTotals, seconds};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Spread {
    /// Of an even number of runs, the higher of the two in the middle.
    pub median: u64,
    pub worst: u64,
    /// The lowest seed with the worst figure.
    pub worst_seed: u64,
}

impl Spread {
    fn of(runs: &[SeedImpact], figure: fn(&ImpactTotals) -> Option<u64>) -> Option<Spread> {
        let mut figures: Vec<(u64, Reverse<u64>)> = runs
            .iter()
            .filter_map(|run| Some((figure(&run.totals)?, Reverse(run.seed))))
            .collect();
        figures.sort_unstable();
        let &(worst, Reverse(worst_seed)) = figures.last()?;
        Some(Spread {
            median: figures[figures.len() / 2].0,
            worst,
            worst_seed,
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct SeedImpact {
    pub seed: u64,
    pub totals: ImpactTotals,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ImpactSpread {
    pub write_gap_ns: Option<Spread>,
    pub expired_sessions: Option<Spread>,
    pub disconnections: Option<Spread>,
}

impl ImpactSpread {
    pub(crate) fn of(runs: &[SeedImpact]) -> ImpactSpread {
        ImpactSpread {
            write_gap_ns: Spread::of(runs, |totals| totals.write_gap_ns),
            expired_sessions: Spread::of(runs, |totals| Some(totals.expired_sessions)),
            disconnections: Spread::of(runs, |totals| Some(totals.disconnections)),
        }
    }

    /// One line for each figure.
    pub fn lines(&self) -> Vec<String> {
        let line = |name: &str, spread: Option<Spread>, format: fn(u64) -> String| {
            let spread = spread?;
            let median = format(spread.median);
            let worst = format(spread.worst);
            let seed = spread.worst_seed;
            Some(format!(
                "{name}: median {median}, worst {worst} (seed {seed})"
            ))
        };
        [
            line("write gap", self.write_gap_ns, seconds),
            line("expired sessions", self.expired_sessions, |n| n.to_string()),
            line("disconnections", self.disconnections, |n| n.to_string()),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_worst_figure_names_its_lowest_seed() {
        let runs = [(7, 9), (3, 1), (5, 9), (4, 2), (6, 0)].map(|(seed, disconnections)| {
            let totals = ImpactTotals {
                disconnections,
                ..ImpactTotals::default()
            };
            SeedImpact { seed, totals }
        });
        assert_eq!(
            ImpactSpread::of(&runs).lines(),
            [
                "expired sessions: median 0, worst 0 (seed 3)",
                "disconnections: median 2, worst 9 (seed 5)"
            ]
        );
    }
}
