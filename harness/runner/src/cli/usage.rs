//! Describes a wrong command line in one line.

use crate::scenario::binary_name;
use clap::Arg;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use gamekeeper_reports::cli::print_error;
use std::ffi::OsString;
use std::process::ExitCode;

const EXIT_USAGE: u8 = 2;

/// Passes a value such as `-1` to the option's parser, whose error says what it expects.
pub(super) fn accept_negative_numbers(arg: Arg) -> Arg {
    let has_value = arg.get_action().takes_values() && !arg.is_positional();
    arg.allow_negative_numbers(has_value)
}

pub(super) fn usage_error(error: &anyhow::Error) -> ExitCode {
    print_error(&format!("{}: {error:#}", binary_name()));
    ExitCode::from(EXIT_USAGE)
}

/// Formats the parser's error about the command line `words` as one line. What the command expects
/// replaces the usage text.
pub(super) fn parse_error_line(
    error: &clap::Error,
    root: &clap::Command,
    words: impl Iterator<Item = OsString>,
) -> String {
    let mut root = root.clone();
    root.build();
    let mut subcommands = words.skip(1).filter_map(|word| root.find_subcommand(word));
    let expected = describe_expected(error, subcommands.next().unwrap_or(&root));
    let text = error.to_string();
    let error_lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .take_while(|line| !line.starts_with("Usage:") && !line.starts_with("For more"))
        .filter(|line| !line.is_empty())
        .collect();
    let joined = error_lines.join(" ").replace(" tip: ", "; ");
    let message = joined.strip_prefix("error: ").unwrap_or(&joined);
    let expected = expected.map_or(String::new(), |help| format!("; {help}"));
    format!("{message}{expected} (see --help)")
}

/// Lists what `command` accepts instead of an unknown word, or describes its missing argument.
fn describe_expected(error: &clap::Error, command: &clap::Command) -> Option<String> {
    let mut args = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let suggestions = [ContextKind::SuggestedArg, ContextKind::SuggestedSubcommand];
    match error.kind() {
        _ if suggestions.iter().any(|kind| error.get(*kind).is_some()) => None,
        ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand => {
            let name = |arg: &Arg| {
                arg.get_long()
                    .map_or(arg.to_string(), |long| format!("--{long}"))
            };
            let subcommands = command
                .get_subcommands()
                .filter(|subcommand| !subcommand.is_hide_set());
            let names = subcommands
                .map(|subcommand| subcommand.get_name().into())
                .chain(args.map(name))
                .filter(|name| !matches!(name.as_str(), "help" | "--help" | "--version"));
            Some(format!("expected {}", Vec::from_iter(names).join(", ")))
        }
        ErrorKind::MissingRequiredArgument | ErrorKind::InvalidValue => {
            let name = match error.get(ContextKind::InvalidArg)? {
                ContextValue::Strings(names) => names.first()?.clone(),
                name => name.to_string(),
            };
            let help = args.find(|arg| arg.to_string() == name)?.get_help()?;
            Some(format!("{name}: {help}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::{CommandFactory, Parser};

    #[test]
    fn usage_error_is_one_line() {
        for args in [
            vec!["sim", "--sed", "3"],
            vec!["sim", "--seed", "x"],
            vec!["sim", "sweep", "--seeds", "9"],
            vec!["sim", "replay", "run", "--seed", "1"],
        ] {
            let error = Cli::<(), (), ()>::try_parse_from(&args).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{args:?}");
            let words = args.iter().map(OsString::from);
            let line = parse_error_line(&error, &Cli::<(), (), ()>::command(), words);
            assert!(!line.contains('\n') && line.len() > 20, "{line}");
        }
    }
}
