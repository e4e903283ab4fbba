//! Runs the trials of a systematic search, with the jobs, shards and results of a sweep.

use crate::scenario::Scenario;
use crate::sweep::{Job, SweepOptions, run_jobs};
use crate::{Run, System};
use gamekeeper_reports::search::TrialRecord;
use gamekeeper_reports::sweep::SweepSummary;

pub struct Trial<S> {
    pub scenario: Scenario<S>,
    pub record: TrialRecord,
    /// The run with [`crate::Keep::Everything`], if later trials depend on it. Every shard has it.
    pub run: Option<Run>,
}

/// Runs the trials of a shard until they or the budget end. All shards must be given the same trials.
pub fn search<S: System>(
    system: &S,
    options: &SweepOptions,
    seed: u64,
    trials: impl Iterator<Item = Trial<S::Settings>> + Send,
) -> anyhow::Result<SweepSummary> {
    let (shard, shards) = options.shard;
    let own = trials.filter(|it| it.run.is_some() || it.record.number % shards == shard);
    run_jobs(
        system,
        options,
        Some(seed),
        own.map(|it| Job::Trial(Box::new(it))),
    )
}
