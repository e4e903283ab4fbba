//! `zkcheck FILE…`: reads and checks each file.

use crate::arguments::CheckArguments;
use crate::{PROGRAM, outcome, source};
use anyhow::bail;
use gamekeeper_checker::explain::explain;
use gamekeeper_checker::txnlog::{self, Order};
use gamekeeper_checker::{Verdict, check, check_verified};
use gamekeeper_linearizability::cli::{Input, Outcome, Status};

/// Checks all files, and returns the worst status.
///
/// # Errors
/// No file was given, a log is unreadable, or standard output cannot be written.
pub fn run(arguments: &CheckArguments) -> Result<Status, String> {
    let orders = arguments
        .logs
        .orders()
        .map_err(|error| format!("{error:#}"))?;
    arguments.common.check_files(PROGRAM, |input| {
        check_history(input, arguments, &orders).map_err(|error| format!("{error:#}"))
    })
}

fn check_history(
    mut input: Input,
    arguments: &CheckArguments,
    orders: &[Order],
) -> anyhow::Result<Outcome> {
    let options = arguments.options();
    let mut history = source::read(&mut input)?;
    if !orders.is_empty() {
        if !txnlog::covers_sessions(orders, &history) {
            bail!(
                "none of its sessions is in the servers' logs: the logs belong to another ensemble or do not reach back far enough"
            );
        }
        txnlog::add_log(&mut history, orders, &options);
    }
    let verdict = if arguments.no_verify {
        check(&history, &options)
    } else {
        check_verified(&history, &options)
    };
    if let Verdict::Invalid(violation) = &verdict
        && let Some(budget) = arguments.common.explanation_budget()
    {
        let explanation = explain(&history, &options, violation, budget);
        if let Some(reduced) = &explanation.reduced {
            arguments
                .common
                .write_reduced(&reduced.file)
                .map_err(anyhow::Error::msg)?;
        }
        return Ok(outcome::of_explanation(&explanation));
    }
    outcome::of_verdict(&verdict, &mut input)
}
