//! The result for one file, as text and JSON.

use crate::source;
use anyhow::bail;
use gamekeeper_checker::explain::Explanation;
use gamekeeper_checker::history::World;
use gamekeeper_checker::{KnownBug, Verdict, Violation};
use gamekeeper_linearizability::cli::{Input, Outcome, Status};
use serde_json::{Value, json};

const UNKNOWN_HINT: &str = "The checker could not reach a verdict within its budget; this does not indicate a violation. \
To get a verdict, record fewer indeterminate requests on the same nodes, end the history by reading \
everything after the faults have healed, or check a prefix of the file (`head -n N FILE | zkcheck -`).";

/// Describes the verdict on `input`.
///
/// # Errors
/// The history is malformed. The message names the line.
pub fn of_verdict(verdict: &Verdict, input: &mut Input) -> anyhow::Result<Outcome> {
    let text = verdict.to_string();
    match verdict {
        Verdict::Valid(summary) if summary.transactions + summary.reads == 0 => {
            Ok(Outcome::empty())
        }
        Verdict::Valid(summary) => {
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
            object["known_bugs"] = summary.known_bugs.iter().map(json_of_bug).collect();
            Ok(Outcome {
                status: Status::Valid,
                text,
                json: object,
            })
        }
        Verdict::Invalid(violation) => Ok(Outcome {
            status: Status::Invalid,
            text,
            json: json_of_violation(violation),
        }),
        Verdict::Unknown(reason) => Ok(Outcome::unknown(reason, UNKNOWN_HINT)),
        Verdict::Malformed { record, reason } => {
            bail!("{}: {reason}", source::location(input, *record))
        }
    }
}

/// Describes a violation with its explanation.
pub fn of_explanation(explanation: &Explanation) -> Outcome {
    let mut json = json!(explanation);
    json["verdict"] = "invalid".into();
    Outcome {
        status: Status::Invalid,
        text: explanation.to_string(),
        json,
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
