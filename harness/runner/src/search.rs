//! Runs the trials of a systematic search, with the jobs, shards and results of a sweep.

use crate::scenario::Scenario;
use crate::sweep::{Job, SweepOptions, run_jobs};
use crate::{Run, System};
use gamekeeper_reports::search::TrialRecord;
use gamekeeper_reports::sweep::SweepSummary;
use std::time::Duration;

pub struct Trial<S> {
    pub scenario: Scenario<S>,
    pub record: TrialRecord,
    /// The run with [`crate::Keep::Everything`], if later trials depend on it. Every shard has it.
    pub run: Option<Run>,
}

#[derive(Clone, Copy, Debug)]
pub struct SearchOptions {
    pub seed: u64,
    /// No trial is started once the finished ones of this shard, including resumed ones, have used
    /// this CPU time.
    pub budget: Option<Duration>,
}

/// Runs the trials of a shard until they or the budget end. All shards must be given the same trials.
pub fn search<S: System>(
    system: &S,
    options: &SweepOptions,
    search: SearchOptions,
    trials: impl Iterator<Item = Trial<S::Settings>> + Send,
) -> Result<SweepSummary, String> {
    let (shard, shards) = options.shard;
    let own = trials.filter(|it| it.run.is_some() || it.record.number % shards == shard);
    run_jobs(
        system,
        options,
        Some(search),
        own.map(|it| Job::Trial(Box::new(it))),
    )
}
