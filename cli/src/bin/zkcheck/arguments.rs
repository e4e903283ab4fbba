//! The command line of zkcheck.

use crate::PROGRAM;
use crate::logs::LogArguments;
use clap::{Args, Parser, Subcommand};
use gamekeeper_checker::Options;
use gamekeeper_checker::history::World;
use gamekeeper_linearizability::cli::{CommonArguments, EXIT_CODES};

const EXAMPLES: &str = "\
Examples:
  zkcheck history.jsonl                     check one history
  zkcheck runs/*/history.jsonl              check many; the exit code is the worst verdict
  zstdcat soak.jsonl.zst | zkcheck -        check standard input
  zkcheck --json a.jsonl b.jsonl            print one JSON object per file, for scripts
  zkcheck --log data1 --log data2 --log data3 history.jsonl
                                            use the transaction logs of the servers
  zkcheck --open history.jsonl              allow for writes by unrecorded clients
  zkcheck --explain history.jsonl           explain a violation with a reduced history
  zkcheck --reduce small.jsonl history.jsonl
                                            write the reduced history
  zkcheck properties                        list the checked properties, P1 to P20";

/// Check recorded histories of a ZooKeeper service.
///
/// A history records what clients observed: every request, response, notification and session event
/// with its time and zxid, one JSON object per line. The checker searches for a single order of
/// writes that explains all responses. The verdict is valid, invalid (with the conflicting records)
/// or unknown (with the reason). For the histories of Jepsen and similar tools, use `histcheck`.
#[derive(Parser, Debug)]
#[command(
    name = PROGRAM,
    version = gamekeeper_version::version!(),
    args_conflicts_with_subcommands = true,
    disable_help_subcommand = true,
    after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}")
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
    #[command(flatten)]
    pub common: CommonArguments,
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
