//! Reads what processes print. [`read`] decides once what each line is, and the rest of a run sees
//! only the result. Plain text then goes to the [`Transcript`] of its job, which recognises the
//! crash reports that span several lines.

pub mod certificate;
mod defects;
pub mod processor;
pub mod sanitizer;
mod symptom;
mod transcript;

pub use defects::Defect;
pub use transcript::{Ending, Transcript};

use crate::run::assertions::{Assertion, is_setup_complete};
use crate::run::history::OperationLine;
use gamekeeper_reports::rundir::Verdict;
use regex_lite::Regex;

/// Where lines come from, which decides what they can mean.
#[derive(Clone, Copy)]
pub enum Stream<'a> {
    /// A machine's command, a step of an action, or a test command.
    Workload {
        /// Matches the line with which a server announces its leadership.
        leader: Option<&'a Regex>,
    },
    /// A health command. It may print assertions, but it is no part of the history.
    Health,
    /// The device for assertions, on which all other lines are ignored.
    Sdk,
    /// A `[test]`, which prints only text.
    Test,
}

/// The lines of one write.
#[derive(Default)]
pub struct Printed {
    pub operations: Vec<OperationLine>,
    pub others: Vec<Line>,
}

/// A line that is no part of the history.
pub enum Line {
    /// The error is the verdict on a malformed assertion.
    Assertion(Result<Assertion, Verdict>),
    /// The event that an SDK's `setup_complete` sends.
    SetupComplete,
    Text(Text),
}

/// A line for the timeline and for the evidence of a failure.
pub struct Text {
    pub text: String,
    /// The kind of error, if the line begins the report of a sanitizer.
    pub finding: Option<String>,
    pub leadership: Option<Leadership>,
}

/// A server's announcement that it has become the leader.
#[derive(Clone, Copy)]
pub struct Leadership {
    pub term: Option<u64>,
}

/// Interprets the lines of one write.
pub fn read(stream: Stream<'_>, lines: Vec<String>) -> Printed {
    let mut printed = Printed::default();
    for mut line in lines {
        // Any process that shares the stream may begin its output with a byte order mark.
        if line.starts_with('\u{feff}') {
            line.remove(0);
        }
        if let Stream::Workload { .. } = stream
            && let Some(operations) = OperationLine::parse(&line)
        {
            printed.operations.push(operations);
        } else {
            printed.others.extend(read_other(stream, line));
        }
    }
    printed
}

fn read_other(stream: Stream<'_>, text: String) -> Option<Line> {
    if !matches!(stream, Stream::Test) {
        if is_setup_complete(&text) {
            return Some(Line::SetupComplete);
        }
        if let Some(assertion) = Assertion::parse(&text) {
            return Some(Line::Assertion(assertion));
        }
    }
    let announcement = match stream {
        Stream::Sdk => return None,
        Stream::Workload { .. } | Stream::Test if text.trim().is_empty() => return None,
        Stream::Workload { leader } => leader.and_then(|pattern| pattern.captures(&text)),
        Stream::Health | Stream::Test => None,
    };
    Some(Line::Text(Text {
        finding: sanitizer::finding(&text).map(String::from),
        leadership: announcement.map(|found| Leadership {
            term: found.get(1).and_then(|term| term.as_str().parse().ok()),
        }),
        text,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_decides_what_a_line_can_mean() {
        let lines = [
            r#"{"type":"invoke","f":"read"}"#,
            r#"{"antithesis_setup":{"status":"complete"}}"#,
            r#"{"level":"info"}"#,
        ];
        let meanings = |stream| {
            let printed = read(stream, lines.map(String::from).into());
            let others = printed.others.iter().map(|line| match line {
                Line::Assertion(_) | Line::SetupComplete => "sdk",
                Line::Text(_) => "text",
            });
            Vec::from_iter(printed.operations.iter().map(|_| "operation").chain(others))
        };
        assert_eq!(
            meanings(Stream::Workload { leader: None }),
            ["operation", "sdk", "text"]
        );
        assert_eq!(meanings(Stream::Health), ["text", "sdk", "text"]);
        assert_eq!(meanings(Stream::Sdk), ["sdk"]);
        assert_eq!(meanings(Stream::Test), ["text", "text", "text"]);
    }
}
