//! Lets a run continue after the failures that `[[known]]` lists, and tells their consequences from
//! new failures.

use crate::run::output::{Defect, Ending};
use crate::run::properties::{
    ACTION_FAILED, CANNOT_START, FAILOVER, RECOVERY, SERVER_UNHEALTHY, SETUP_FAILED,
    TEST_COMMAND_FAILED, TIMEOUT, failed_property,
};
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use crate::spec::system::SystemSpec;
use gamekeeper_io::time::NS_PER_MS;
use gamekeeper_linux::kernel::Status;
use gamekeeper_reports::rundir::{Symptom, Verdict};
use std::collections::BTreeMap;

/// The time that a process has to exit after it has reported a failure. The JVM can take 300 ms.
const ABORT_NS: u64 = 500 * NS_PER_MS;
/// ThreadSanitizer and Go's race detector let a process finish, and then replace its exit code.
const RACE_DETECTED: Status = Status::Code(66);
/// The violations after which a part of the system does not work.
const OUTAGES: [&str; 6] = [
    ACTION_FAILED,
    CANNOT_START,
    RECOVERY,
    SERVER_UNHEALTHY,
    SETUP_FAILED,
    TIMEOUT,
];

/// The known failures of a run.
pub struct KnownFailures<'a> {
    spec: &'a SystemSpec,
    /// The verdict of the run, unless a new failure follows.
    first: Option<Verdict>,
    has_outage: bool,
    /// By the index of the machine, and then by signature. A restart clears them.
    reports: Vec<BTreeMap<String, Report>>,
}

/// What has shown a failure on a machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Assertion,
    Sanitizer,
    Exit,
}

/// A known failure that may be about to end a command.
#[derive(Clone)]
struct Report {
    /// The entry of `[[known]]`, or `None` for the consequence of an outage.
    name: Option<String>,
    origin: Origin,
    at_ns: u64,
    /// Whether a process has failed immediately afterwards.
    is_fatal: bool,
}

impl Report {
    fn is_recent(&self, member: &Member) -> bool {
        member.now_ns() - self.at_ns <= ABORT_NS
    }
}

impl<'a> KnownFailures<'a> {
    pub(super) fn new(spec: &'a SystemSpec) -> Self {
        KnownFailures {
            spec,
            first: None,
            has_outage: false,
            reports: vec![BTreeMap::new(); spec.machines.len()],
        }
    }

    pub(super) fn first(&self) -> Option<&Verdict> {
        self.first.as_ref()
    }

    /// Returns a failure as an error, unless it is known or follows from a known outage.
    pub fn tolerate(&mut self, verdict: Verdict) -> Result<(), Verdict> {
        if self.spec.is_known(&verdict) {
            self.has_outage |= violates(&verdict, &OUTAGES);
            self.first.get_or_insert(verdict);
            return Ok(());
        }
        let dependents = [
            FAILOVER,
            failed_property(Role::Client),
            failed_property(Role::Check),
            TEST_COMMAND_FAILED,
        ];
        let needs_system = violates(&verdict, &OUTAGES) || violates(&verdict, &dependents);
        if self.has_outage && needs_system {
            Ok(())
        } else {
            Err(verdict)
        }
    }

    /// Like [`Self::tolerate`], for simultaneous failures, none of which follows from another.
    pub fn tolerate_all(&mut self, mut verdicts: Vec<Verdict>) -> Result<(), Verdict> {
        verdicts.sort_by_key(|it| self.spec.is_known(it));
        verdicts.into_iter().try_for_each(|it| self.tolerate(it))
    }

    /// Like [`Self::tolerate`], for a failure after which the command of a machine may abort.
    pub(super) fn tolerate_report(
        &mut self,
        member: &Member,
        origin: Origin,
        verdict: Verdict,
    ) -> Result<(), Verdict> {
        let signature = verdict.signature();
        let name = self.spec.known_finding(&verdict);
        self.tolerate(verdict)?;
        let reports = &mut self.reports[member.index];
        // A program that has survived a failure once does not abort on its repetitions.
        if reports.get(&signature).is_none_or(|it| it.is_fatal) {
            let report = Report {
                name,
                origin,
                at_ns: member.now_ns(),
                is_fatal: origin == Origin::Exit,
            };
            reports.insert(signature, report);
        }
        Ok(())
    }

    /// Like [`Self::tolerate`], for the end of a process, which may be a known failure's own abort.
    pub(super) fn tolerate_exit(
        &mut self,
        member: &Member,
        status: Status,
        mut verdict: Verdict,
    ) -> Result<(), Verdict> {
        let is_deliberate = member.output.ending(status, false, member.now_ns()) != Ending::Defect
            && !is_accident(&verdict);
        let is_cause = |report: &Report| match report.origin {
            Origin::Assertion => report.is_recent(member) && is_deliberate,
            Origin::Sanitizer => report.is_recent(member) || status == RACE_DETECTED,
            // Test commands share a machine, but none passes on the status of another.
            Origin::Exit => report.is_recent(member) && !violates(&verdict, &[TEST_COMMAND_FAILED]),
        };
        if self.reports[member.index].values().any(is_cause) {
            self.has_outage |= violates(&verdict, &OUTAGES);
            return Ok(());
        }
        // A program that has survived an assertion may have logged it, in words that match the pattern.
        let name = self.spec.known_finding(&verdict);
        if self.reports[member.index]
            .values()
            .any(|it| it.origin == Origin::Assertion && it.name == name)
        {
            omit_old_output(&mut verdict, member);
        }
        // The outage of another machine cannot stop a server that has not noticed it.
        let is_unaffected = member
            .machine
            .diagnostics()
            .connections
            .failures_ns
            .is_empty();
        if is_unaffected && violates(&verdict, &[CANNOT_START]) && !self.spec.is_known(&verdict) {
            return Err(verdict);
        }
        self.tolerate_report(member, Origin::Exit, verdict)
    }

    /// Records that any process of a machine has ended with an error.
    pub fn record_failed_process(&mut self, member: &Member) {
        for report in self.reports[member.index].values_mut() {
            report.is_fatal |= report.is_recent(member);
        }
    }

    pub(super) fn record_start(&mut self, member: &Member) {
        self.reports[member.index].clear();
    }
}

/// Removes the quoted lines that are too old to have announced this exit.
fn omit_old_output(verdict: &mut Verdict, member: &Member) {
    let since_ns = member.now_ns().saturating_sub(ABORT_NS);
    let recent = Vec::from_iter(member.output.quote_since(since_ns));
    let old = Vec::from_iter(member.output.quote().filter(|it| !recent.contains(it)));
    if let Verdict::Invalid { records, .. } = verdict {
        records.retain(|it| !old.contains(&it.text));
    }
}

fn violates(verdict: &Verdict, properties: &[&str]) -> bool {
    matches!(verdict, Verdict::Invalid { property, .. } if properties.contains(&property.as_str()))
}

fn is_accident(verdict: &Verdict) -> bool {
    let Verdict::Invalid {
        symptom: Symptom::Frames { what, .. },
        ..
    } = verdict
    else {
        return false;
    };
    Defect::Accident.is_reported_by(what)
}
