//! `TwinIsReplaced`: a member is the process that its name resolves to, even if another process with
//! the same server id keeps running.

use crate::checks::check::{Check, Lifetime, Registration};
use crate::checks::findings::Findings;
use crate::checks::invariant::Invariant;
use crate::model::cluster::ClusterModel;
use crate::model::observation::{Fact, FactKind, Observation, TwinOutcome, TwinProcess};
use crate::setup::exemption::ExemptionSet;
use gamekeeper_reports::rundir::{Evidence, seconds};

/// The replacement and the other fault can each cost a failover, which may need a few attempts.
const ELECTIONS_MAX: u64 = 8;

#[derive(Default)]
struct TwinIsReplaced;

inventory::submit!(Registration::new::<TwinIsReplaced>(
    &[Invariant::TwinIsReplaced],
    Lifetime::Run,
    &[FactKind::TwinEnded]
));

impl Check for TwinIsReplaced {
    fn observe(&mut self, seen: &Observation<'_>, model: &ClusterModel, findings: &mut Findings) {
        let Fact::TwinEnded(outcome) = seen.fact else {
            return;
        };
        let (exemptions, failure) = match outcome.missing.iter().flatten().next() {
            Some(path) => {
                let what = format!("the acknowledged znode {path} is missing from the final tree");
                (ExemptionSet::NONE, Some(what))
            }
            // Only a stall needs the exemption, which makes the verdict `unknown`.
            None => match find_stall(outcome) {
                Some(what) => (
                    model.health().bounds.progress_exemption(),
                    Some(what.into()),
                ),
                None => (ExemptionSet::NONE, None),
            },
        };
        let found = failure.map(|what| explain(what, outcome));
        findings.forbid_unless(Invariant::TwinIsReplaced, exemptions, found);
    }
}

fn find_stall(outcome: &TwinOutcome) -> Option<&'static str> {
    let mut all = outcome.named.iter().chain([&outcome.old]);
    if outcome.old.serves {
        Some("a process still serves after its name has moved")
    } else if !outcome.named.iter().all(|process| process.has_joined) {
        Some("a process has not joined, although its name resolves to it")
    } else if all.any(|process| process.elections > ELECTIONS_MAX) {
        Some("a process has taken part in too many elections after a name had moved")
    } else if outcome.missing.is_none() {
        Some("the final tree could not be read after a name had moved")
    } else {
        None
    }
}

fn explain(what: String, outcome: &TwinOutcome) -> Vec<Evidence> {
    let describe = |kind: &str, process: &TwinProcess| {
        let TwinProcess {
            ip,
            status,
            elections,
            ..
        } = process;
        format!("{kind} at {ip}, after {elections} elections: {status}")
    };
    let mut lines = vec![
        what,
        format!(
            "every host has resolved the names alike since {}",
            seconds(outcome.agreed_ns)
        ),
        outcome.deadline.explain().text,
        describe("the old process", &outcome.old),
    ];
    lines.extend(
        outcome
            .named
            .iter()
            .map(|process| describe("the member", process)),
    );
    lines.into_iter().map(Evidence::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::testing::*;
    use crate::setup::deadline::Deadline;

    fn ended(change: fn(&mut TwinOutcome)) -> Script {
        let process = |serves| TwinProcess {
            ip: [10, 5, 0, 1].into(),
            status: String::new(),
            serves,
            has_joined: serves,
            elections: ELECTIONS_MAX,
        };
        let mut outcome = TwinOutcome {
            agreed_ns: 0,
            deadline: Deadline::after("the start", 0),
            named: vec![process(true), process(true)],
            old: process(false),
            missing: Some(Vec::new()),
        };
        change(&mut outcome);
        let mut script = Script::checking(Invariant::TwinIsReplaced);
        script.report(Fact::TwinEnded(&outcome));
        script
    }

    #[test]
    fn only_the_named_processes_serve_and_they_have_every_write() {
        ended(|_| ()).assert_holds(Invariant::TwinIsReplaced);
        let failures: [fn(&mut TwinOutcome); 5] = [
            |outcome| outcome.old.serves = true,
            |outcome| outcome.old.elections += 1,
            |outcome| outcome.named[1].has_joined = false,
            |outcome| outcome.missing = None,
            |outcome| outcome.missing = Some(vec!["/lost".into()]),
        ];
        for failure in failures {
            ended(failure).assert_violates(Invariant::TwinIsReplaced);
        }
    }
}
