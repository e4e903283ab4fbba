//! The command line of zkcheck.

use crate::explain::ExplainArguments;
use crate::logs::LogArguments;
use crate::third_party::ThirdPartyArguments;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, Parser, Subcommand};
use gamekeeper_checker::Options;
use gamekeeper_checker::history::World;
use std::path::PathBuf;

const EXAMPLES: &str = "\
Examples:
  zkcheck history.jsonl                     check one history
  zkcheck runs/*/history.jsonl              check many; the exit code is the worst verdict
  zstdcat soak.jsonl.zst | zkcheck -        check standard input
  zkcheck --json a.jsonl b.jsonl            print one JSON object per file, for scripts
  zkcheck --log data1 --log data2 --log data3 history.jsonl
                                            use the transaction logs of the ZooKeeper servers
  zkcheck --open history.jsonl              allow for writes by unrecorded clients
  zkcheck --ignore-zxid registers.tsv       check registers for linearizability, ignoring zxids
  zkcheck --isolation snapshot-isolation history.edn
                                            check Jepsen's list-append transactions
  zkcheck --explain history.jsonl           explain a violation with a reduced history
  zkcheck --reduce small.jsonl history.jsonl
                                            write the reduced history
  zkcheck --reduce small.tsv registers.tsv  reduce a third-party history
  zkcheck properties                        list the checked properties, P1 to P20

Exit code:
  0 valid    1 invalid    2 usage, input or output error    3 unknown: the budget ran out
  With several files, the worst result wins: 2, then 1, then 3.";

/// Check recorded histories of a ZooKeeper service.
///
/// A history records what clients observed: every request, response, notification and session event
/// with its time and zxid, one JSON object per line. The checker searches for a single order of
/// writes that explains all responses. The verdict is valid, invalid (with the conflicting records)
/// or unknown (with the reason).
#[derive(Parser, Debug)]
#[command(
    name = "zkcheck",
    version = env!("GAMEKEEPER_VERSION"),
    args_conflicts_with_subcommands = true,
    disable_help_subcommand = true,
    after_help = EXAMPLES
)]
pub struct Arguments {
    #[command(subcommand)]
    pub command: Option<Command>,
    /// What to check, and how.
    #[command(flatten)]
    pub check: CheckArguments,
}

#[derive(Subcommand, Debug)]
pub enum Command {
    /// List the checked properties, P1 to P20, one per line.
    Properties,
}

/// What to check, and how.
#[derive(Args, Debug)]
pub struct CheckArguments {
    /// Histories: JSON lines, or the formats of other tools; `-` reads standard input.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Print one JSON object per file instead of text.
    #[arg(long)]
    pub json: bool,
    /// Assume that unrecorded clients may have written too, regardless of the header.
    #[arg(long)]
    pub open: bool,
    /// Assume that every client was recorded, regardless of the header.
    #[arg(long, conflicts_with = "open")]
    pub closed: bool,
    /// Treat known bugs of Apache ZooKeeper as violations. By default they are only listed with the
    /// verdict.
    #[arg(long)]
    pub strict: bool,
    /// Skip the second, independent check that confirms a valid verdict.
    #[arg(long)]
    pub no_verify: bool,
    #[command(flatten)]
    pub logs: LogArguments,
    #[command(flatten)]
    pub third_party: ThirdPartyArguments,
    #[command(flatten)]
    pub explain: ExplainArguments,
}

impl CheckArguments {
    /// Returns the checker options.
    pub fn options(&self) -> Options {
        let world = match (self.open, self.closed) {
            (true, _) => Some(World::Open),
            (_, true) => Some(World::Closed),
            (false, false) => None,
        };
        Options {
            world,
            strict: self.strict,
            ..Options::default()
        }
    }
}

/// Formats a command-line error as one line: the problem, a suggestion, and a pointer to the help.
pub fn format_error(error: &clap::Error) -> String {
    let text = |kind| match error.get(kind) {
        Some(ContextValue::String(text)) => Some(text.clone()),
        Some(ContextValue::Strings(texts)) => texts.first().cloned(),
        _ => None,
    };
    let rendered = error.to_string();
    let first = rendered.lines().next().unwrap_or_default();
    let first = first.strip_prefix("error: ").unwrap_or(first);
    let suggestion = text(ContextKind::SuggestedArg)
        .or_else(|| text(ContextKind::SuggestedValue))
        .or_else(|| text(ContextKind::SuggestedSubcommand));
    let values = match error.get(ContextKind::ValidValue) {
        Some(ContextValue::Strings(values)) if !values.is_empty() => Some(values.join(", ")),
        _ => None,
    };
    let hint = match (suggestion, error.kind()) {
        (Some(suggestion), _) => format!("; did you mean `{suggestion}`?"),
        (None, _) if let Some(values) = values => format!("; expected one of {values}"),
        (None, ErrorKind::UnknownArgument) => {
            "; to pass a file of that name, write `./NAME`".into()
        }
        (None, _) => String::new(),
    };
    format!("{first}{hint} (see `zkcheck --help`)")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn error_line(words: &[&str]) -> String {
        let words = ["zkcheck"].iter().chain(words);
        format_error(&Arguments::try_parse_from(words).unwrap_err())
    }

    #[test]
    fn command_line_definition_is_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn unknown_flag_gives_one_line_with_a_suggestion() {
        let line = error_line(&["--jsn", "x"]);
        assert!(
            line.contains("--jsn") && line.contains("`--json`"),
            "{line}"
        );
        assert_eq!(line.lines().count(), 1);
    }

    #[test]
    fn invalid_value_lists_the_valid_values() {
        let line = error_line(&["--model", "foo", "x"]);
        assert!(line.contains("register, kv, set, queue, mutex"), "{line}");
    }

    #[test]
    fn files_and_subcommands_are_parsed_independently() {
        let files = Arguments::try_parse_from(["zkcheck", "--json", "a", "-"]).unwrap();
        assert!(files.command.is_none());
        assert_eq!(files.check.files.len(), 2);
        let command = Arguments::try_parse_from(["zkcheck", "properties"]).unwrap();
        assert!(matches!(command.command, Some(Command::Properties)));
    }
}
