//! Recognises a run whose workload has given the judge nothing to check.

use crate::run::history::History;
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use gamekeeper_reports::rundir::{AssertionKind, Outcome, Verdict};

const ONLY_CRASHES: &str = "only crashes were checked, because the workload printed no operation and no assertion that can fail";
/// These are notes, because the summary of a sweep masks the quoted words of a verdict.
const LINES_TO_ADD: [&str; 3] = [
    r#"an operation begins with a line such as {"type": "invoke", "f": "increment"}"#,
    r#"an operation ends with a line such as {"type": "ok", "f": "increment", "value": 7}"#,
    r#"or assert an invariant with a line such as {"antithesis_assert": {"assert_type": "always", "message": "one leader", "condition": true}}"#,
];

/// Makes a valid run without operations and assertions vacuous if the system expects a workload, or
/// else adds a note if the system asks for one.
pub(super) fn examine(spec: &SystemSpec, history: &History, outcome: &mut Outcome) {
    if outcome.verdict != Verdict::Valid || !history.is_empty() {
        return;
    }
    if spec.expects_workload && !has_asserted(outcome) && !has_conditional_assertion(outcome) {
        let why = ONLY_CRASHES.into();
        outcome.verdict = Verdict::Vacuous { why };
        outcome.notes.extend(LINES_TO_ADD.map(String::from));
    } else if spec.advice.notes_weak_checks && !has_asserted(outcome) && !spec.has(Role::Check) {
        let checked = if spec.has_templates || spec.has(Role::Client) {
            "crashes, health and exit codes"
        } else {
            "crashes and health"
        };
        outcome.notes.extend([format!(
            "only {checked} were checked; to check more, let a workload print a history or assertions"
        )]);
    }
}

fn has_asserted(outcome: &Outcome) -> bool {
    outcome.assertions.values().any(|counts| {
        counts.reached > 0
            && matches!(
                counts.kind,
                AssertionKind::Always | AssertionKind::AlwaysOrUnreachable
            )
    })
}

/// True if the workload has declared an assertion that a correct run need not reach.
fn has_conditional_assertion(outcome: &Outcome) -> bool {
    outcome
        .assertions
        .values()
        .any(|counts| !counts.kind.must_hold())
}
