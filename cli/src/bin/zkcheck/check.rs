//! `zkcheck FILE…`: reads, checks and prints each file.

use crate::arguments::CheckArguments;
use crate::input::Input;
use crate::outcome::Outcome;
use crate::{EXIT_UNREADABLE, source, third_party};
use gamekeeper_checker::txnlog::{self, Order};
use gamekeeper_checker::{Options, Verdict, check, check_verified};
use gamekeeper_cli::console;
use std::path::PathBuf;

/// Checks all files. Returns the exit code.
///
/// # Errors
/// No file was given, or standard output cannot be written.
pub fn run(arguments: &CheckArguments) -> Result<u8, String> {
    if arguments.files.is_empty() {
        return Err("no history given; `zkcheck FILE…` checks files, and `zkcheck -` checks standard input (see `zkcheck --help`)".into());
    }
    if arguments.explain.reduce.is_some() && arguments.files.len() > 1 {
        return Err("--reduce writes a single file, so it accepts only one history; run zkcheck once per history".into());
    }
    let is_stdin = |file: &&PathBuf| file.as_os_str() == "-";
    if arguments.files.iter().filter(is_stdin).count() > 1 {
        return Err("standard input can be read only once; pass `-` at most once".into());
    }
    let options = arguments.options();
    let orders = arguments.logs.orders()?;
    let mut worst = 0;
    for file in &arguments.files {
        let outcome = match Input::open(file) {
            Ok(input) => outcome_of(input, &options, arguments, &orders)?,
            Err(reason) => Outcome::Unreadable(reason),
        };
        console::check_output(outcome.print(file, arguments.json))?;
        worst = worse(worst, outcome.code());
    }
    Ok(worst)
}

fn outcome_of(
    mut input: Input,
    options: &Options,
    arguments: &CheckArguments,
    orders: &[Order],
) -> Result<Outcome, String> {
    if !orders.is_empty() && third_party::is_third_party(&input, &arguments.third_party) {
        let file = input.name().display();
        let reason = format!("{file}: --log does not apply to third-party histories");
        return Ok(Outcome::Unreadable(reason));
    }
    match third_party::check(&mut input, &arguments.third_party, &arguments.explain)? {
        Some(outcome) => Ok(outcome),
        None => check_history(input, options, arguments, orders),
    }
}

fn check_history(
    mut input: Input,
    options: &Options,
    arguments: &CheckArguments,
    orders: &[Order],
) -> Result<Outcome, String> {
    if arguments.third_party.isolation.is_some() {
        return Err(third_party::NO_TRANSACTIONS.into());
    }
    if arguments.third_party.ignore_zxid {
        return Err(
            "--ignore-zxid applies only to registers; without zxids, the writes of a tree have no known order"
                .into(),
        );
    }
    if arguments.third_party.start.is_some() || arguments.third_party.any_start {
        return Err(
            "--start and --any-start apply only to third-party histories; the header of this history defines its initial state"
                .into(),
        );
    }
    let mut history = match source::read(&mut input) {
        Ok(history) => history,
        Err(reason) => return Ok(Outcome::Unreadable(reason)),
    };
    let file = input.name();
    if !orders.is_empty() {
        if !txnlog::covers_sessions(orders, &history) {
            let reason = format!(
                "{}: none of its sessions is in the servers' logs: the logs belong to another ensemble or do not reach back far enough",
                file.display()
            );
            return Ok(Outcome::Unreadable(reason));
        }
        txnlog::add_log(&mut history, orders, options);
    }
    let checker = if arguments.no_verify {
        check
    } else {
        check_verified
    };
    let verdict = match checker(&history, options) {
        Verdict::Malformed { record, reason } => {
            let location = source::location(&mut input, record);
            let reason = format!("{}: {location}: {reason}", input.name().display());
            return Ok(Outcome::Unreadable(reason));
        }
        Verdict::Valid(summary) if summary.transactions + summary.reads == 0 => {
            return Ok(Outcome::Empty);
        }
        verdict => verdict,
    };
    let explained = if arguments.explain.wanted() {
        arguments.explain.apply(&history, options, &verdict)?
    } else {
        None
    };
    Ok(match explained {
        Some(explanation) => Outcome::Explained(Box::new(explanation)),
        None => Outcome::Checked(verdict),
    })
}

/// Returns the worse of two exit codes. From worst to best: unreadable, invalid, unknown, valid.
fn worse(left: u8, right: u8) -> u8 {
    let rank = |code: u8| match code {
        EXIT_UNREADABLE => 3,
        1 => 2,
        3 => 1,
        _ => 0,
    };
    std::cmp::max_by_key(left, right, |code| rank(*code))
}

#[cfg(test)]
mod tests {
    use super::worse;

    #[test]
    fn unreadable_outranks_invalid_outranks_unknown_outranks_valid() {
        for (left, right, worst) in [(0, 3, 3), (3, 1, 1), (1, 2, 2), (2, 0, 2), (1, 3, 1)] {
            assert_eq!(worse(left, right), worst);
            assert_eq!(worse(right, left), worst);
        }
    }
}
