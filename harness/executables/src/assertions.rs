//! Assertions in the local output format of the Antithesis SDKs
//! (`ANTITHESIS_SDK_LOCAL_OUTPUT`): one JSON object per line.

use crate::history::shortened;
use gamekeeper_reports::rundir::{Evidence, Outcome, Verdict};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Line {
    antithesis_assert: Assertion,
}

#[derive(Deserialize)]
struct Assertion {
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

/// For each assertion that must hold at least once in a sweep, the number of times that it has
/// held, keyed by its message.
#[derive(Default)]
pub struct Assertions(BTreeMap<String, u64>);

impl Assertions {
    /// Records a line. Returns `Ok(false)` if the line is not an assertion. If the assertion fails,
    /// returns the verdict as an error. `origin` is the first record of that verdict.
    pub fn record(
        &mut self,
        line: &str,
        origin: impl FnOnce() -> Evidence,
    ) -> Result<bool, Verdict> {
        if !line.contains("\"antithesis_assert\"") {
            return Ok(false);
        }
        let assertion = match serde_json::from_str::<Line>(line) {
            Ok(line) => line.antithesis_assert,
            Err(error) => {
                return Err(Verdict::invalid(
                    "malformed assertion",
                    vec![error.to_string().into(), shortened(line).into()],
                ));
            }
        };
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
            return Err(Verdict::invalid(format!("assertion `{message}`"), records));
        }
        if must_hit {
            self.count(message, hit && holds);
        }
        Ok(true)
    }

    /// Evaluates an assertion that must hold at least once in a sweep.
    pub fn count(&mut self, message: String, holds: bool) {
        *self.0.entry(message).or_default() += u64::from(holds);
    }

    pub fn add_to(&self, outcome: &mut Outcome) {
        for (message, count) in self.0.clone() {
            if count == 0 {
                outcome.unmet_assertions.push(message);
            } else {
                outcome.probes.insert(message, count);
            }
        }
    }
}
