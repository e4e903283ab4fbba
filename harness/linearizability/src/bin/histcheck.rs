//! histcheck: checks the histories of Jepsen, Knossos, Porcupine and Elle.

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use gamekeeper_linearizability::cli::{self, CommonArguments, EXIT_CODES, Input, Outcome, Status};
use gamekeeper_linearizability::formats::{self, File, Format, ModelName, Parsed, Settings};
use gamekeeper_linearizability::transactions::{self, Isolation};
use gamekeeper_linearizability::{Budget, Verdict, log};
use std::io::{self, Read};
use std::process::ExitCode;
use std::str::FromStr;
use strum::VariantNames;

const PROGRAM: &str = "histcheck";

/// Maximum size of a history in bytes. The whole file is held in memory.
const BYTES_MAX: u64 = 1_000_000_000;
/// The first buffer for a stream. It grows by doubling, so a power of two never exceeds 1 GiB.
const STREAM_BUFFER_BYTES: u64 = 1 << 16;

const EXAMPLES: &str = "\
Examples:
  histcheck store/latest/history.edn          check a history for linearizability
  histcheck --isolation strict-serializable history.edn
                                              check list-append transactions
  histcheck --model log history.jsonl         check a replicated log for lost values
  histcheck --start 0 history.edn             check registers whose initial value is 0
  histcheck --explain history.edn             explain a violation with a reduced history
  histcheck --json store/*/*/history.edn      print one JSON object per file, for scripts
  zstdcat history.edn.zst | histcheck -       check standard input";

/// Check a history for linearizability, transaction isolation, or the anomalies of a log.
///
/// Reads the histories of Jepsen, Knossos, Porcupine and Elle, with operations on registers, maps,
/// sets, queues, locks and counters, list-append transactions, or replicated logs. For a ZooKeeper
/// history from `zkcli` or `sim`, use `zkcheck`.
#[derive(Parser, Debug)]
#[command(name = PROGRAM, version, after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
struct Arguments {
    /// Check list-append transactions against this isolation level. Required for transactions.
    #[arg(long, value_name = "LEVEL", value_parser = one_of::<Isolation>())]
    isolation: Option<Isolation>,
    /// Check against this model instead of inferring it from the operations.
    #[arg(long, value_parser = one_of::<ModelName>())]
    model: Option<ModelName>,
    /// Read the file in this format instead of detecting the format.
    #[arg(long, value_parser = one_of::<Format>())]
    format: Option<Format>,
    /// Set the initial state of every object, as EDN: 0, "text", [1 2], #{1 2}, or `nil` for empty.
    /// For a lock, give the holder.
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    start: Option<String>,
    /// Infer the initial state of each key.
    #[arg(long, conflicts_with = "start")]
    any_start: bool,
    /// Ignore the zxids in a tab-separated history.
    #[arg(long)]
    ignore_zxid: bool,
    /// Stop the search after it has visited this many states.
    #[arg(long, value_name = "COUNT", default_value_t = Budget::default().configurations)]
    configurations: u64,
    #[command(flatten)]
    common: CommonArguments,
}

/// Returns a parser for the names of an enum, which `--help` and errors list.
fn one_of<T>() -> impl TypedValueParser<Value = T>
where
    T: VariantNames + FromStr<Err = strum::ParseError> + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(T::VARIANTS).try_map(|name| name.parse::<T>())
}

fn main() -> ExitCode {
    cli::run(PROGRAM, |arguments: Arguments| {
        arguments
            .common
            .check_files(PROGRAM, |input| check(input, &arguments))
    })
}

fn check(mut input: Input, arguments: &Arguments) -> Result<Outcome, String> {
    let bytes = read(&mut input).map_err(|error| error.to_string())?;
    let settings = Settings {
        format: arguments.format,
        model: arguments.model,
        start: arguments.start.clone(),
        any_start: arguments.any_start,
        ignore_zxid: arguments.ignore_zxid,
        budget: Budget {
            configurations: arguments.configurations,
            ..Budget::default()
        },
    };
    match formats::read(&bytes, &settings) {
        Ok(Parsed::Objects(_) | Parsed::Log(_)) if arguments.isolation.is_some() => {
            Err("--isolation applies only to list-append transactions; omit it".into())
        }
        Ok(Parsed::Objects(file)) => check_objects(&file, &settings, arguments),
        Ok(Parsed::Transactions(history)) => check_transactions(history, arguments),
        Ok(Parsed::Log(history)) => check_log(&history, arguments),
        Err(_) if formats::decode(&bytes).is_ok_and(|text| has_zookeeper_header(&text)) => {
            Err("is a ZooKeeper history; check it with `zkcheck`".into())
        }
        Err(error) => Err(error.to_string()),
    }
}

fn read(input: &mut Input) -> io::Result<Vec<u8>> {
    let too_large = || {
        let limit = BYTES_MAX / 1_000_000_000;
        io::Error::other(format!(
            "is larger than the limit of {limit} GB; check a prefix of it"
        ))
    };
    let capacity = input.length().unwrap_or(STREAM_BUFFER_BYTES);
    if capacity > BYTES_MAX {
        return Err(too_large());
    }
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(capacity as usize)?;
    if input.bytes()?.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(too_large());
    }
    Ok(bytes)
}

fn has_zookeeper_header(text: &str) -> bool {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<serde_json::Value>();
    // A file that is one array could be too large to parse.
    text.trim_ascii_start().starts_with('{')
        && matches!(values.next(), Some(Ok(first)) if first["type"] == "header")
}

fn check_objects(
    file: &File,
    settings: &Settings,
    arguments: &Arguments,
) -> Result<Outcome, String> {
    let report = file.check(settings);
    if report.operations == report.indeterminate {
        return Ok(Outcome::empty());
    }
    if let Verdict::Invalid(violation) = &report.verdict
        && let Some(budget) = arguments.common.explanation_budget()
    {
        let explanation = file.explain(violation, budget);
        if let Some(reduced) = &explanation.reduced {
            arguments.common.write_reduced(&reduced.file)?;
        }
        return Ok(Outcome {
            status: Status::Invalid,
            text: explanation.to_string(),
            json: explanation.json(),
        });
    }
    let status = match report.verdict {
        Verdict::Valid(_) => Status::Valid,
        Verdict::Invalid(_) => Status::Invalid,
        Verdict::Unknown(_) | Verdict::Malformed { .. } => Status::Unknown,
    };
    Ok(Outcome {
        status,
        text: report.to_string(),
        json: report.json(),
    })
}

fn check_log(history: &log::History, arguments: &Arguments) -> Result<Outcome, String> {
    if arguments.common.reduce.is_some() {
        return Err("--reduce does not apply to a log, because each anomaly lists only the operations involved; omit it".into());
    }
    let report = history.check();
    let status = match report.verdict() {
        log::Verdict::Valid => Status::Valid,
        log::Verdict::Invalid(_) => Status::Invalid,
        log::Verdict::Unknown(_) => Status::Unknown,
    };
    Ok(Outcome {
        status,
        text: report.to_string(),
        json: report.json(),
    })
}

fn check_transactions(
    history: transactions::History,
    arguments: &Arguments,
) -> Result<Outcome, String> {
    let Some(isolation) = arguments.isolation else {
        let levels = Isolation::VARIANTS.join(", ");
        return Err(format!(
            "transactions need an isolation level; pass --isolation with one of {levels}. Elle's default is strict-serializable"
        ));
    };
    if arguments.common.reduce.is_some() {
        return Err("--reduce does not apply to transactions, because each anomaly lists only those involved; omit it".into());
    }
    let report = history.check(isolation);
    let status = match report.verdict() {
        transactions::Verdict::Valid => Status::Valid,
        transactions::Verdict::Invalid(_) => Status::Invalid,
        transactions::Verdict::Unknown(_) => Status::Unknown,
    };
    Ok(Outcome {
        status,
        text: report.to_string(),
        json: report.json(),
    })
}
