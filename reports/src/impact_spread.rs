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

/// Something that the faults cost the clients.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Figure {
    WriteGap,
    ExpiredSessions,
    Disconnections,
}

impl Figure {
    pub(crate) const ALL: [Figure; 3] = [
        Figure::WriteGap,
        Figure::ExpiredSessions,
        Figure::Disconnections,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Figure::WriteGap => "write gap",
            Figure::ExpiredSessions => "expired sessions",
            Figure::Disconnections => "disconnections",
        }
    }

    pub(crate) fn format(self, value: u64) -> String {
        match self {
            Figure::WriteGap => seconds(value),
            Figure::ExpiredSessions | Figure::Disconnections => value.to_string(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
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

    /// Returns `None` if no run has measured the figure.
    pub(crate) fn get(&self, figure: Figure) -> Option<Spread> {
        match figure {
            Figure::WriteGap => self.write_gap_ns,
            Figure::ExpiredSessions => self.expired_sessions,
            Figure::Disconnections => self.disconnections,
        }
    }

    /// One line for each figure.
    pub fn lines(&self) -> Vec<String> {
        let line = |figure: Figure| {
            let spread = self.get(figure)?;
            Some(format!(
                "{}: median {}, worst {} (seed {})",
                figure.name(),
                figure.format(spread.median),
                figure.format(spread.worst),
                spread.worst_seed
            ))
        };
        Figure::ALL.into_iter().filter_map(line).collect()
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
