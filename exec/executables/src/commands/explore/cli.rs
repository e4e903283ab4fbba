//! The subcommand `explore`.

use super::Explorer;
use crate::commands::system::Executables;
use anyhow::bail;
use gamekeeper_runner::System;
use gamekeeper_runner::cli::{BatchArgs, report_batch};
use gamekeeper_runner::search::search;
use std::time::Duration;

const DEFAULT_BUDGET: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
pub struct Arguments {
    /// Stop after this many trials over all shards. Unlike a budget, this is reproducible.
    /// Without either, the budget is 2m.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    trials: Option<u32>,
    /// Vary the schedules, the workload and the sampled states.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    #[command(flatten)]
    batch: BatchArgs,
}

impl Arguments {
    /// Searches, and returns the exit code.
    pub fn explore(&self, system: &mut Executables) -> anyhow::Result<u8> {
        if system.compose.as_ref().is_some_and(|it| it.spares_servers) {
            let why = "`explore` injects only kills and disk faults, which are off for an Antithesis set-up";
            bail!("{why}; add --all-faults");
        }
        self.batch.share_start_time(system);
        let seed = self.seed;
        let budget = self
            .batch
            .budget
            .or(self.trials.is_none().then_some(DEFAULT_BUDGET));
        let mut command = format!("{} explore --seed {seed}", system.command());
        command.extend(budget.map(|it| format!(" --budget {}s", it.as_secs())));
        command.extend(self.trials.map(|it| format!(" --trials {it}")));
        let mut options = self.batch.prepare(command, (0, 0).into())?;
        options.budget = budget;
        let trials =
            Explorer::new(system, seed).take(self.trials.map_or(usize::MAX, |it| it as usize));
        let summary = search(system, &options, seed, trials)?;
        report_batch(system, &self.batch, summary)
    }
}
