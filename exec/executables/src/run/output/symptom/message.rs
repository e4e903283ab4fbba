//! Finds the message that explains a failure in free-form output.

use super::{Line, RECENT_NS};
use gamekeeper_reports::rundir::normalize;
use serde_json::Value;

/// Lines that are printed within this time belong to one report.
pub(super) const BURST_NS: u64 = 10_000_000;
/// A line with only these words, such as `FATAL: exiting with code 1`, says nothing about the cause.
const GENERIC_WORDS: &str = "abort aborted aborting assertion by bye cannot caused check checks code core done down due \
    dumped err error errors exit exited exiting fail failed failure failures fatal fault found giving in is jvm passed \
    problem problems process segmentation server shut shutting start startup status stopped stopping terminating \
    of rows test tests the to up verification with";

impl Line {
    /// The normalised text, or for a JSON log line its message and its error.
    pub(super) fn message(&self) -> String {
        let Ok(Value::Object(fields)) = serde_json::from_str(&self.text) else {
            return normalize(&self.text);
        };
        let keys = [
            "msg", "message", "error", "errors", "err", "reason", "attr", "fields",
        ];
        let mut values = Vec::from_iter(keys.iter().filter_map(|key| fields.get(*key)));
        if values.is_empty() {
            values.extend(fields.values());
        }
        let texts = values.iter().map(|value| {
            value
                .as_str()
                .map_or(value.to_string().replace('"', ""), String::from)
        });
        normalize(&Vec::from_iter(texts).join(": "))
    }

    fn is_error(&self) -> bool {
        regex!(r"(?i)(error|exception)\b|\b(fatal|panic|fail|cannot|corrupt|assert)|what\(\)")
            .is_match(&self.text)
    }

    /// False for a line below the level of errors, and for one that only announces the exit.
    fn may_name_cause(&self) -> bool {
        let routine = regex!(
            r#"\b(TRACE|DEBUG|INFO|NOTICE|WARN|WARNING)\b|\b(LOG|HINT|DETAIL|STATEMENT):|(?i:(^|\[|level"?[=:] ?"?)(trace|debug|info|note|notice|warn|warning)\b)"#
        );
        let is_generic = |word: &str| {
            word.is_empty()
                || GENERIC_WORDS
                    .split(' ')
                    .any(|it| it.eq_ignore_ascii_case(word))
        };
        !routine.is_match(&self.text)
            && !self
                .message()
                .split(|c: char| !c.is_alphabetic())
                .all(is_generic)
    }
}

/// The lines that may name a cause, the latest first.
pub(super) fn candidates<'a>(lines: &[&'a Line]) -> impl Iterator<Item = &'a Line> {
    lines
        .iter()
        .rev()
        .copied()
        .filter(|line| line.may_name_cause())
}

/// Returns the last message and the error before it, because programs often print the cause first
/// and then the operation that has failed.
pub(super) fn before_exit(lines: &[&Line], now_ns: u64) -> Option<String> {
    let mut candidates = candidates(lines);
    let Some(last) = candidates.next() else {
        return lines
            .last()
            .filter(|line| line.is_error())
            .map(|line| line.message());
    };
    let message = last.message();
    let window_ns = if last.is_error() { BURST_NS } else { RECENT_NS };
    let cause = candidates
        .take_while(|line| last.at_ns - line.at_ns <= window_ns)
        .find(|line| line.is_error() && line.message() != message);
    match cause {
        Some(cause) => Some(format!("{}; {message}", cause.message())),
        None => (last.is_error() || now_ns - last.at_ns <= RECENT_NS).then_some(message),
    }
}

/// Returns the error that immediately precedes an abort. A fatal one is preferred, because the
/// diagnostics of a crash handler may follow it.
pub(super) fn before_abort(lines: &[&Line], now_ns: u64) -> Option<String> {
    let burst = candidates(lines).take_while(|line| now_ns - line.at_ns <= BURST_NS);
    let errors = Vec::from_iter(burst.filter(|line| line.is_error()));
    let fatal = errors
        .iter()
        .find(|line| regex!(r"(?i)\b(fatal|panic|assertion)\b").is_match(&line.text));
    fatal.or(errors.first()).map(|line| line.message())
}
