//! Third-party histories from Jepsen and other tools: format detection, `--format`, `--model` and
//! `--ignore-zxid`.

use crate::explain::ExplainArguments;
use crate::input::Input;
use crate::outcome::Outcome;
use clap::Args;
use clap::builder::PossibleValuesParser;
use gamekeeper_cli::third_party as operations;
use gamekeeper_linearizability::Budget;
use gamekeeper_linearizability::formats::{self, Format, ModelName, Parsed, Settings};
use gamekeeper_linearizability::transactions::Isolation;
use std::io::{self, Read};

/// Maximum size of a third-party history in bytes. The whole file is held in memory.
const BYTES_MAX: u64 = 2 << 30;

pub const NO_TRANSACTIONS: &str = "--isolation applies only to list-append transactions; omit it";
const NO_REDUCTION: &str = "--reduce does not apply to transactions, because each anomaly lists only those involved; omit it";

#[derive(Args, Debug)]
pub struct ThirdPartyArguments {
    /// Read the file in this format instead of detecting the format.
    #[arg(long, value_parser = PossibleValuesParser::new(Format::ALL.map(Format::name)))]
    format: Option<String>,
    /// Check a third-party history against this model. By default, the model is inferred from the
    /// format and the operations.
    #[arg(long, value_parser = PossibleValuesParser::new(ModelName::ALL.map(ModelName::name)))]
    model: Option<String>,
    /// Check list-append transactions against this isolation level. The default is serializable.
    #[arg(long, value_name = "LEVEL", value_parser = PossibleValuesParser::new(Isolation::ALL.map(Isolation::name)))]
    pub isolation: Option<String>,
    /// Set the initial state of every object in a third-party history, as EDN: 0, "text", [1 2],
    /// #{1 2}, or `nil` for empty. For a lock, give the holder.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    pub start: Option<String>,
    /// Infer the initial state of each key in a third-party history.
    #[arg(long, conflicts_with = "start")]
    pub any_start: bool,
    /// Ignore the zxids in a tab-separated history, and check it for linearizability.
    #[arg(long)]
    pub ignore_zxid: bool,
    /// Stop the search in a third-party history after it has visited this many states.
    #[arg(long, value_name = "COUNT")]
    pub configurations: Option<u64>,
}

impl ThirdPartyArguments {
    fn settings(&self) -> Settings {
        let budget = Budget::default();
        Settings {
            format: self.format.as_deref().and_then(Format::of_name),
            model: self.model.as_deref().and_then(ModelName::of_name),
            start: self.start.clone(),
            any_start: self.any_start,
            ignore_zxid: self.ignore_zxid,
            budget: Budget {
                configurations: self.configurations.unwrap_or(budget.configurations),
                ..budget
            },
        }
    }
}

/// Returns whether `input` is a third-party history.
pub fn is_third_party(input: &Input, arguments: &ThirdPartyArguments) -> bool {
    arguments.format.is_some() || Format::recognise(input.beginning()).is_some()
}

/// Checks `input`, and explains a violation if requested. Returns `None`, without consuming any
/// input, if it is not a third-party history.
///
/// # Errors
/// The reduced history cannot be written. The message names the file.
pub fn check(
    input: &mut Input,
    arguments: &ThirdPartyArguments,
    explain: &ExplainArguments,
) -> Result<Option<Outcome>, String> {
    if !is_third_party(input, arguments) {
        return Ok(None);
    }
    let settings = arguments.settings();
    let bytes = read(input);
    let named = |reason: String| {
        let reason = format!("{}: {reason}", input.name().display());
        Ok(Some(Outcome::Unreadable(reason)))
    };
    let bytes = match bytes {
        Ok(bytes) if bytes.len() as u64 > BYTES_MAX => {
            return named(format!("larger than {} MiB", BYTES_MAX >> 20));
        }
        Ok(bytes) => bytes,
        Err(error) => return named(error.to_string()),
    };
    let isolation = arguments.isolation.as_deref().and_then(Isolation::of_name);
    let file = match formats::read(&bytes, &settings) {
        Ok(Parsed::Objects(_)) if isolation.is_some() => return named(NO_TRANSACTIONS.into()),
        Ok(Parsed::Objects(file)) => file,
        Ok(Parsed::Transactions(_)) if explain.reduce.is_some() => {
            return named(NO_REDUCTION.into());
        }
        Ok(Parsed::Transactions(history)) => {
            let report = history.check(isolation.unwrap_or(Isolation::DEFAULT));
            return Ok(Some(match report.committed() {
                0 => Outcome::Empty,
                _ => Outcome::Transactions(report),
            }));
        }
        Err(error) => return named(error.to_string()),
    };
    let checked = operations::check(&file, &settings, explain.wanted().then(|| explain.budget()));
    if checked.report.operations == checked.report.indeterminate {
        return Ok(Some(Outcome::Empty));
    }
    if let Some(explanation) = &checked.explanation {
        explain.write(explanation)?;
    }
    Ok(Some(Outcome::ThirdParty(Box::new(checked))))
}

fn read(input: &mut Input) -> io::Result<Vec<u8>> {
    let length = input.length().unwrap_or_default().min(BYTES_MAX);
    let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or_default());
    input.bytes()?.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
