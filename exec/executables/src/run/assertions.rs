//! Assertions in the local output format of the Antithesis SDKs
//! (`ANTITHESIS_SDK_LOCAL_OUTPUT`): one JSON object per line.

use crate::run::history::shortened;
use crate::run::json;
use gamekeeper_reports::rundir::{
    AssertionCounts, AssertionKind, Evidence, Outcome, Symptom, Verdict,
};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Line {
    antithesis_assert: Assertion,
}

/// The declaration or one evaluation of an assertion.
#[derive(Deserialize)]
pub struct Assertion {
    assert_type: AssertType,
    message: String,
    #[serde(default)]
    condition: bool,
    /// False for a line that only declares the assertion.
    #[serde(default = "yes")]
    hit: bool,
    /// False for `AlwaysOrUnreachable` and `Unreachable`.
    #[serde(default = "yes")]
    must_hit: bool,
    #[serde(default)]
    location: Value,
    #[serde(default)]
    details: Value,
}

impl Assertion {
    /// Returns `None` if the line is not an assertion, and a verdict if it is a malformed one.
    pub fn parse(line: &str) -> Option<Result<Assertion, Verdict>> {
        if !line.contains("\"antithesis_assert\"")
            && !json::is_utf16_with(line, "antithesis_assert")
        {
            return None;
        }
        Some(match serde_json::from_str::<Line>(line) {
            Ok(line) => Ok(line.antithesis_assert),
            Err(error) => Err(Verdict::invalid(
                "malformed assertion",
                vec![
                    json::describe_error(line, &error).into(),
                    shortened(line).into(),
                ],
            )),
        })
    }
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum AssertType {
    Always,
    Sometimes,
    Reachability,
}

fn yes() -> bool {
    true
}

/// Returns whether the line is the event that an SDK's `setup_complete` sends.
pub fn is_setup_complete(line: &str) -> bool {
    line.contains("\"antithesis_setup\"")
        && serde_json::from_str::<Value>(line)
            .is_ok_and(|event| event["antithesis_setup"]["status"] == "complete")
}

/// The assertions that a run has declared or evaluated, by message.
#[derive(Default)]
pub struct Assertions(BTreeMap<String, AssertionCounts>);

impl Assertions {
    /// Counts an assertion. If it fails, returns the verdict, whose first record is `origin`.
    pub fn record(
        &mut self,
        assertion: Assertion,
        origin: impl FnOnce() -> Evidence,
    ) -> Result<(), Verdict> {
        let Assertion {
            assert_type,
            message,
            condition,
            hit,
            must_hit,
            location,
            details,
        } = assertion;
        let (holds, fails) = match assert_type {
            AssertType::Always => (condition, !condition),
            AssertType::Sometimes => (condition, false),
            AssertType::Reachability => (must_hit, !must_hit),
        };
        let kind = match (assert_type, must_hit) {
            (AssertType::Always, true) => AssertionKind::Always,
            (AssertType::Always, false) => AssertionKind::AlwaysOrUnreachable,
            (AssertType::Sometimes, _) => AssertionKind::Sometimes,
            (AssertType::Reachability, true) => AssertionKind::Reachable,
            (AssertType::Reachability, false) => AssertionKind::Unreachable,
        };
        let counts = self.declare(message.clone(), kind);
        counts.reached += u64::from(hit);
        counts.held += u64::from(hit && holds);
        counts.violated += u64::from(hit && fails);
        if hit && fails {
            let place = location["file"]
                .as_str()
                .map(|file| format!("at {file}:{}", location["begin_line"]));
            let details = (!details.is_null()).then(|| shortened(&format!("details: {details}")));
            let records = [
                Some(origin()),
                place.map(Evidence::from),
                details.map(Evidence::from),
            ]
            .into_iter()
            .flatten()
            .collect();
            let property = format!("assertion `{message}`");
            let symptom = Symptom::Assertion { text: message };
            return Err(Verdict::with_symptom(property, symptom, records));
        }
        Ok(())
    }

    /// Lists an assertion in the outcome even if it is never evaluated, and returns its counts.
    pub fn declare(&mut self, message: String, kind: AssertionKind) -> &mut AssertionCounts {
        self.0.entry(message).or_insert(AssertionCounts::new(kind))
    }

    /// Evaluates a `sometimes` assertion.
    pub fn count(&mut self, message: String, holds: bool) {
        let counts = self.declare(message, AssertionKind::Sometimes);
        counts.reached += 1;
        counts.held += u64::from(holds);
    }

    pub fn add_to(&self, outcome: &mut Outcome) {
        outcome.assertions = self.0.clone();
        for (message, counts) in &self.0 {
            if counts.kind.must_hold() && counts.held > 0 {
                outcome.probes.insert(message.clone(), counts.held);
            }
        }
    }
}
