//! The result for one file: its exit code, and how it is printed.

use crate::EXIT_UNREADABLE;
use gamekeeper_checker::explain::{Explanation, describe};
use gamekeeper_checker::history::World;
use gamekeeper_checker::{KnownBug, Verdict, Violation};
use gamekeeper_cli::{console, third_party as operations};
use gamekeeper_linearizability::transactions;
use serde_json::{Value, json};
use std::io::{self, Write};
use std::path::Path;

const UNKNOWN_HINT: &str = "The checker could not reach a verdict within its budget; this does not indicate a violation. \
To get a verdict, record fewer indeterminate requests on the same nodes, end the history by reading \
everything after the faults have healed, or check a prefix of the file (`head -n N FILE | zkcheck -`).";

/// The reason given for a history without a completed request.
const EMPTY: &str = "nothing was checked: every request failed or got no response";
const EMPTY_HINT: &str =
    "Did the recorder reach the servers, and did clients send anything while it ran?";

/// The result for one file.
pub enum Outcome {
    /// No request received a response, so a valid verdict would be meaningless.
    Empty,
    /// A ZooKeeper history; never [`Verdict::Malformed`].
    Checked(Verdict),
    /// A third-party history.
    ThirdParty(Box<operations::Checked>),
    /// A history of list-append transactions.
    Transactions(transactions::Report),
    /// An invalid ZooKeeper history, with an explanation.
    Explained(Box<Explanation>),
    /// The input is not a history. Holds a one-line reason that names the file.
    Unreadable(String),
}

impl Outcome {
    /// The exit code for this file alone.
    pub fn code(&self) -> u8 {
        match self {
            Outcome::Checked(Verdict::Valid(_)) => 0,
            Outcome::Checked(Verdict::Invalid(_)) | Outcome::Explained(_) => 1,
            Outcome::Checked(Verdict::Malformed { .. }) | Outcome::Unreadable(_) => EXIT_UNREADABLE,
            Outcome::Checked(Verdict::Unknown(_)) | Outcome::Empty => 3,
            Outcome::ThirdParty(checked) => checked.report.code(),
            Outcome::Transactions(report) => u8::from(!report.anomalies.is_empty()),
        }
    }

    /// Prints the result for one file.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub fn print(&self, file: &Path, json: bool) -> io::Result<()> {
        let mut output = io::stdout().lock();
        if json {
            let mut object = json_of(self);
            object["file"] = file.display().to_string().into();
            return writeln!(output, "{object}");
        }
        let file = file.display();
        match self {
            Outcome::Checked(verdict @ Verdict::Unknown(_)) => {
                writeln!(output, "{file}: {verdict}\n  {UNKNOWN_HINT}")
            }
            Outcome::Checked(verdict) => writeln!(output, "{file}: {verdict}"),
            Outcome::Empty => writeln!(output, "{file}: unknown: {EMPTY}\n  {EMPTY_HINT}"),
            Outcome::ThirdParty(checked) => match &checked.explanation {
                None => writeln!(output, "{file}: {}", checked.report),
                Some(explanation) => writeln!(output, "{file}: {explanation}"),
            },
            Outcome::Transactions(report) => writeln!(output, "{file}: {report}"),
            Outcome::Explained(explanation) => writeln!(output, "{file}: {explanation}"),
            Outcome::Unreadable(reason) => {
                console::print_error(&format!("zkcheck: {}", describe::plain(reason)));
                Ok(())
            }
        }
    }
}

fn json_of(outcome: &Outcome) -> Value {
    match outcome {
        Outcome::Unreadable(reason) => {
            json!({ "verdict": "unreadable", "reason": describe::plain(reason) })
        }
        Outcome::ThirdParty(checked) => match &checked.explanation {
            None => checked.report.json(),
            Some(explanation) => json_of_explanation(explanation),
        },
        Outcome::Transactions(report) => report.json(),
        Outcome::Explained(explanation) => json_of_explanation(explanation),
        Outcome::Empty => json!({ "verdict": "unknown", "reason": EMPTY, "fix": EMPTY_HINT }),
        Outcome::Checked(Verdict::Valid(summary)) => {
            let mut object = json!({
                "verdict": "valid", "world": summary.world,
                "requests": summary.requests, "transactions": summary.transactions,
                "reads": summary.reads, "sessions": summary.sessions,
                "notifications": summary.notifications, "indeterminate": summary.indeterminate,
            });
            // The checker resolves indeterminate requests only in a closed history.
            if summary.world == World::Closed {
                object["resolved"] = summary.resolved.into();
            }
            let bugs = summary.known_bugs.iter().map(json_of_bug);
            object["known_bugs"] = bugs.collect();
            object
        }
        Outcome::Checked(Verdict::Invalid(violation)) => json_of_violation(violation),
        Outcome::Checked(Verdict::Unknown(reason)) => {
            json!({ "verdict": "unknown", "reason": reason, "fix": UNKNOWN_HINT })
        }
        Outcome::Checked(Verdict::Malformed { record, reason }) => {
            json!({ "verdict": "unreadable", "record": record + 1, "reason": reason })
        }
    }
}

fn json_of_bug(bug: &KnownBug) -> Value {
    let first = json_of_violation(&bug.first);
    json!({ "cause": bug.cause, "count": bug.count, "first": first })
}

fn json_of_violation(violation: &Violation) -> Value {
    let record =
        |(index, text): &(usize, String)| json!({ "record": index + 1, "description": text });
    json!({
        "verdict": "invalid",
        "property": violation.property.code(), "name": violation.property.name(),
        "reason": violation.reason,
        "records": violation.records.iter().map(record).collect::<Vec<_>>(),
        "state_before": violation.state_before,
    })
}

fn json_of_explanation(explanation: &Explanation) -> Value {
    let mut object = json!(explanation);
    object["verdict"] = "invalid".into();
    object
}
