//! Computes the verdict of a run.
//!
//! If there are several failures, the most specific one is reported. A broken rule comes first,
//! because it identifies one event. An invalid history comes next, because it identifies some
//! operations, and then `Convergence`, which says only that the cluster did not recover. A missed
//! service level comes last, so that it hides no other failure. A run without a failure is valid if
//! it tested something, and vacuous otherwise.

use crate::checks::findings::{Findings, Grounds, Violation};
use crate::checks::invariant::Invariant;
use crate::checks::pipeline::Pipeline;
use crate::model::client_history::ClientConnections;
use crate::model::observation::{Fact, Observation};
use crate::record::client_records::cite;
use crate::scenario::Scenario;
use crate::setup::config;
use crate::setup::exemption::Exemption;
use gamekeeper_checker::explain::{Budget, explain};
use gamekeeper_checker::history::{self, Body, History, Op, TxnKind};
use gamekeeper_checker::{
    Options, POSSIBLE_VIOLATION, Property, Verdict as CheckerVerdict, check,
    check_with_certificate, describe,
};
use gamekeeper_core::base::Zxid;
use gamekeeper_reports::rundir::{Evaluations, Evidence, Outcome, Symptom, Verdict, seconds};
use gamekeeper_runner::Explanation;
use gamekeeper_workload::ProtocolError;
use std::collections::BTreeSet;

/// Computes the verdict of a run that ended without a panic, apart from its service levels, and stores
/// the checker's counts.
pub fn verdict_of(
    pipeline: &mut Pipeline,
    history: &History,
    protocol_error: Option<&ProtocolError>,
    outcome: &mut Outcome,
) -> Verdict {
    let planned = planned_faults(pipeline.model().scenario());
    let end_ns = outcome.virtual_ns;
    // Returns the verdict if a rule is broken, by this fact or before it.
    let mut report = |fact: Fact<'_>| {
        if pipeline.findings().broken_rule().is_none() {
            pipeline.observe(&Observation::at(end_ns, fact));
        }
        Some(invalid(pipeline.findings().broken_rule()?, history))
    };
    if let Some(invalid) = report(Fact::History(history, &ClientConnections::of(history))) {
        return invalid;
    }
    let (checked, certificate) = check_with_certificate(history, &Options::default(), &mut 0);
    report(Fact::HistoryChecked {
        history,
        verdict: &checked,
        certificate: certificate.as_deref(),
    });
    add_checker_evaluations(outcome, &checked);
    let otherwise = match checked {
        CheckerVerdict::Invalid(violation) => return violated(history, &violation),
        CheckerVerdict::Unknown(why) => Verdict::Unknown { why },
        CheckerVerdict::Valid(_) | CheckerVerdict::Malformed { .. } => vacuous(planned, outcome)
            .map_or(Verdict::Valid, |why| Verdict::Vacuous { why: why.into() }),
    };
    report(Fact::HistoryAccepted);
    if let Some(invalid) = report(Fact::ClientsReported(protocol_error)) {
        return invalid;
    }
    unless_stalled(otherwise, pipeline.findings())
}

/// Makes a run unknown if it has skipped its final reads, because it could hide a lost write.
fn unless_stalled(verdict: Verdict, findings: &Findings) -> Verdict {
    // The checker's reason may be a possible violation, which must fail a nightly run.
    if matches!(verdict, Verdict::Unknown { .. }) {
        return verdict;
    }
    let has_stalled = |invariant| findings.was_exempt(invariant, Exemption::TimingConditions);
    if has_stalled(Invariant::Convergence) || has_stalled(Invariant::TwinIsReplaced) {
        let why = "the ensemble did not recover in time, but the scenario is far outside the timing \
                   conditions; raise `timing.tick_ms`, or use faster links and disks";
        return Verdict::Unknown { why: why.into() };
    }
    verdict
}

fn planned_faults(scenario: &Scenario) -> usize {
    // A trigger may miss an operator's action, and the action is still tested.
    let is_operated = !scenario.settings.operator.plan.is_empty();
    scenario
        .plan
        .iter()
        .filter(|planned| planned.trigger.is_none() || !is_operated)
        .count()
}

fn add_checker_evaluations(outcome: &mut Outcome, checked: &CheckerVerdict) {
    let CheckerVerdict::Valid(summary) = checked else {
        return;
    };
    for property in Property::ALL.iter().copied() {
        let exempt = summary.evaluations.exempt(property);
        let counts = Evaluations {
            evaluated: summary.evaluations.evaluated(property),
            exempt: exempt
                .map(|(exemption, count)| (exemption.to_string(), count))
                .collect(),
        };
        if counts.occasions() > 0 {
            outcome.evaluations.insert(verdict_name(property), counts);
        }
    }
}

/// Stores the counts of the invariants, and derives from all counts what the run has not checked.
pub fn add_evaluations(outcome: &mut Outcome, findings: &Findings) {
    outcome.probes.extend(
        findings
            .probes()
            .iter()
            .map(|(name, count)| (name.to_string(), *count)),
    );
    let all = &mut outcome.evaluations;
    all.extend(findings.evaluations());
    if outcome.events > 0 {
        for name in [Invariant::Termination.name(), "panic"] {
            all.entry(name.into()).or_default().evaluated = outcome.events;
        }
    }
    outcome.unchecked = properties();
    outcome
        .unchecked
        .retain(|name| all.get(name).is_none_or(|counts| counts.evaluated == 0));
    outcome.exemptions.extend(
        all.values()
            .flat_map(|counts| counts.exempt.keys().cloned()),
    );
    outcome.exemptions.sort();
    outcome.exemptions.dedup();
}

/// Returns the name in verdicts of a property of the checker.
fn verdict_name(property: Property) -> String {
    format!("{} {}", property.code(), property.name())
}

/// Returns the names of all properties and invariants.
pub fn properties() -> Vec<String> {
    let invariants = Invariant::ALL
        .iter()
        .map(|invariant| invariant.name().to_string());
    Property::ALL
        .iter()
        .copied()
        .map(verdict_name)
        .chain(invariants)
        .chain(["panic".into()])
        .collect()
}

/// Makes the first missed service level the verdict of a run that has no other failure. Otherwise it
/// is appended to that failure's evidence. A possible violation counts as a failure, because it fails a
/// nightly run and a rare miss does not.
pub fn add_missed_service_level(outcome: &mut Outcome, findings: &Findings, history: &History) {
    let Some(missed) = findings.missed_service_level() else {
        return;
    };
    let name = missed.invariant.name();
    let at = seconds(missed.at_ns);
    let note = format!("the run also missed the service level {name}, at {at}");
    match &mut outcome.verdict {
        Verdict::Invalid { records, .. } => records.push(note.into()),
        Verdict::Unknown { why } if why.starts_with(POSSIBLE_VIOLATION) => {
            *why = format!("{why}; {note}");
        }
        Verdict::Valid | Verdict::Unknown { .. } | Verdict::Vacuous { .. } => {
            outcome.verdict = invalid(missed, history);
            outcome.missed_ns = Some(missed.at_ns);
        }
    }
}

/// The verdict for a violated invariant.
fn invalid(violation: &Violation, history: &History) -> Verdict {
    let Grounds {
        mut records,
        transaction,
    } = violation.grounds.clone();
    records.extend(
        transaction
            .and_then(|zxid| describe_transaction(history, zxid))
            .map(Evidence::from),
    );
    match violation.invariant {
        Invariant::Convergence => not_converged(&records),
        invariant if invariant.is_service_level() => Verdict::missed(invariant.name(), records),
        invariant => Verdict::invalid(invariant.name(), records),
    }
}

/// Describes a transaction, if it is in the log of the cluster.
fn describe_transaction(history: &History, zxid: Zxid) -> Option<String> {
    let txn = history.txns.iter().find(|txn| txn.zxid == zxid.to_wire())?;
    let what = match &txn.kind {
        TxnKind::Open => format!("session {:#x} was opened", txn.session),
        TxnKind::Close => format!("session {:#x} ended", txn.session),
        TxnKind::CloseBatch(_) => format!("a batch of the close of session {:#x}", txn.session),
        TxnKind::DeleteContainer(path) => format!("the servers removed {path}"),
        TxnKind::Write | TxnKind::Rejected => {
            let request = history.records.iter().rfind(|record| {
                matches!(record.body, Body::Invoke { session, xid, .. }
                    if (session, xid) == (txn.session, txn.xid))
            });
            describe(request?)
        }
    };
    Some(format!("zxid {zxid}: {what}"))
}

/// Explains an invalid history. `None` if it is valid or cannot be read.
pub fn explain_history(history: &[u8]) -> Option<Explanation> {
    let history = history::read(history).ok()?;
    let options = Options::default();
    let CheckerVerdict::Invalid(violation) = check(&history, &options) else {
        return None;
    };
    let explanation = explain(&history, &options, &violation, Budget::default());
    Some(Explanation {
        text: format!("{explanation}\n"),
        reduced_text: explanation
            .reduced
            .as_ref()
            .map(|reduced| reduced.to_string()),
        reduced: explanation.reduced.map(|reduced| reduced.file),
    })
}

/// The symptom includes the reasons for which servers have halted, because many bugs end in an
/// ensemble that does not commit.
fn not_converged(records: &[Evidence]) -> Verdict {
    let halts: BTreeSet<String> = records
        .iter()
        .filter_map(|evidence| evidence.cause.clone())
        .collect();
    let first = records.iter().take(1).map(Evidence::signature);
    let text = Vec::from_iter(first.chain(halts)).join("; ");
    Verdict::with_symptom("Convergence", Symptom::Message { text }, records.to_vec())
}

/// If the run tested nothing, returns the reason.
fn vacuous(planned: usize, outcome: &Outcome) -> Option<&'static str> {
    if outcome.elections == 0 {
        Some("no leader was elected")
    } else if outcome.commits == 0 {
        Some("nothing was committed")
    } else if outcome.ops.ok == 0 {
        Some("no operation succeeded")
    } else if planned > 0 && outcome.faults.is_empty() {
        Some("no planned fault was injected")
    } else {
        None
    }
}

/// Returns the host number of a client that has at most opened and closed sessions. [`vacuous`] does
/// not notice such a client, because the simulator's own writer and reader make requests too.
pub fn find_idle_client(scenario: &Scenario, history: &History) -> Option<u32> {
    let requests = history
        .records
        .iter()
        .filter_map(|record| match &record.body {
            Body::Invoke { session, op, .. } if !matches!(op, Op::Close) => Some(*session),
            _ => None,
        });
    let sessions = BTreeSet::from_iter(requests);
    let busy = ClientConnections::of(history)
        .all
        .into_iter()
        .filter(|connection| sessions.contains(&connection.session));
    let addresses = BTreeSet::from_iter(busy.filter_map(|connection| connection.address));
    (0..)
        .take(config::clients_of(scenario).len())
        .find(|number| !addresses.contains(&*config::client_ip(*number).to_string()))
}

fn violated(history: &History, violation: &gamekeeper_checker::Violation) -> Verdict {
    let mut records = vec![Evidence::from(&violation.reason)];
    records.extend(
        violation
            .records
            .iter()
            .map(|(index, _)| *index)
            .map(|index| cite(history, index)),
    );
    if !violation.state_before.is_empty() {
        let state = &violation.state_before;
        records.push(format!("state before the violation: {state}").into());
    }
    let property = violation.property;
    Verdict::invalid(verdict_name(property), records)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_checker::history::Txn;

    #[test]
    fn missed_service_level_is_reported_only_if_nothing_else_has_failed() {
        let mut findings = Findings::default();
        findings.require(Invariant::TimelyExpiry, false, Vec::new);
        findings.require(Invariant::NoDisconnect, false, Vec::new);
        assert_eq!(findings.broken_rule(), None);
        let conclude = |verdict| {
            let mut outcome = Outcome::new(1);
            outcome.verdict = verdict;
            add_missed_service_level(&mut outcome, &findings, &History::default());
            outcome
        };
        for verdict in [Verdict::Valid, Verdict::default()] {
            let missed = Verdict::missed("TimelyExpiry", Vec::new());
            assert_eq!(conclude(verdict).verdict, missed);
        }
        let broken = Verdict::invalid("P5", Vec::new());
        let outcome = conclude(broken.clone());
        assert_eq!(outcome.verdict.signature(), broken.signature());
        assert_eq!(outcome.verdict.missed_service_level(), None);
        assert!(outcome.records()[0].contains("also missed the service level TimelyExpiry"));

        findings.require(Invariant::Agreement, false, Vec::new);
        let rule = findings.broken_rule().map(|broken| broken.invariant);
        assert_eq!(rule, Some(Invariant::Agreement));
    }

    #[test]
    fn possible_violation_is_hidden_by_neither_a_stall_nor_a_missed_service_level() {
        let mut findings = Findings::default();
        findings.count(Invariant::Convergence, Exemption::TimingConditions.into());
        findings.require(Invariant::TimelyExpiry, false, Vec::new);
        let stalled = unless_stalled(Verdict::Valid, &findings).to_string();
        assert!(stalled.starts_with("unknown: the ensemble did not recover"));

        let why = "possible violation of P12".into();
        let mut outcome = Outcome::new(1);
        outcome.verdict = unless_stalled(Verdict::Unknown { why }, &findings);
        add_missed_service_level(&mut outcome, &findings, &History::default());
        let verdict = outcome.verdict.to_string();
        let expected = "unknown: possible violation of P12; the run also missed the service level TimelyExpiry";
        assert!(verdict.starts_with(expected), "{verdict}");
    }

    #[test]
    fn transaction_description_includes_the_request_and_its_path() {
        let mut history = History::default();
        let session = 0x11;
        let xid = 7;
        let zxid = 1 << 32 | 5;
        let op = Op::Delete {
            path: "/a".into(),
            version: -1,
        };
        history.push(1, 0, Body::Invoke { session, xid, op });
        let kind = TxnKind::Write;
        history.txns = vec![Txn {
            zxid,
            session,
            xid,
            kind,
        }];
        let zxid = Zxid::from_wire(zxid);
        assert_eq!(
            describe_transaction(&history, zxid).unwrap(),
            "zxid 0x100000005: process 1 at 0.000000 s: session 0x11 sends delete /a (xid 7)"
        );
    }

    #[test]
    fn run_that_tested_nothing_is_vacuous() {
        let mut outcome = Outcome::new(1);
        assert_eq!(vacuous(1, &outcome), Some("no leader was elected"));
        outcome.elections = 1;
        outcome.commits = 5;
        outcome.ops.ok = 5;
        assert_eq!(vacuous(1, &outcome), Some("no planned fault was injected"));
        assert_eq!(vacuous(0, &outcome), None, "no fault was planned");
        outcome.faults.insert("kill".into(), 1);
        assert_eq!(vacuous(1, &outcome), None);
    }
}
