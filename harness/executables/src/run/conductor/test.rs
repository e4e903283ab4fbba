//! Runs the command of a `[test]` once. Its exit code is the verdict.

use super::events::ENDLESS_COMPUTATION;
use super::{Checked, Conductor, OUT_OF_MEMORY};
use crate::run::job::ProcessEvidence;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_linux::kernel::{ProcessName, Status};
use gamekeeper_linux::schedule::{Schedule, Scheduler};
use gamekeeper_reports::rundir::{Evidence, Outcome, TraceKind, Verdict};

pub(super) const TEST_FAILED: &str = "test failed";
pub(super) const DEADLOCK: &str = "deadlock";
const VIRTUAL_NS_MAX: u64 = 7 * 86_400 * NS_PER_S;

impl Conductor<'_> {
    pub(super) async fn run_test(&mut self, mut schedule: Schedule) -> Checked {
        if self.scenario.intensity_permille == 0 {
            schedule.to_hit = 0;
        }
        let machine = self.members[0].machine.clone();
        machine.vary_only(Scheduler::new(schedule, self.scenario.seed));
        self.shared.world.start(machine.host);
        while self.now_ns() < VIRTUAL_NS_MAX {
            // A deadlock lasts, so the checks can become rarer.
            let check_ns = self.now_ns() + NS_PER_MS.max(self.now_ns() / 64);
            self.run_until(check_ns, |it| it.members[0].has_ended)
                .await?;
            let member = &self.members[0];
            if member.has_ended {
                return Ok(());
            }
            if machine.kernel().is_some_and(|it| it.is_deadlocked()) {
                let what = "every thread waits without a timeout";
                machine.log(format_args!("{what}"));
                let verdict = self.failure(member, DEADLOCK, Evidence::from(what).with_cause(what));
                return Err(self.with_stacks(verdict, member));
            }
        }
        let why = "the run exceeded its budget of a week of virtual time".into();
        Err(Verdict::Unknown { why })
    }

    pub(super) fn handle_test_exit(&mut self, process: &ProcessName, status: Status) -> Checked {
        let member = &mut self.members[0];
        let what = process.did(status);
        member.has_ended = true;
        member
            .machine
            .log_as(TraceKind::Stop, format_args!("exit: {what}"));
        if status == Status::Code(0) {
            self.sanitizer = None;
            return Ok(());
        }
        if let Status::Code(code) = status {
            member.output.tail.note_exit(code, member.machine.true_ns());
        }
        Err(self.command_failure(&self.members[0], TEST_FAILED, what))
    }

    /// Reports the preemptions of a test, and the code that they could not reach.
    pub(super) fn describe_schedule(&self, outcome: &mut Outcome) {
        let machine = &self.members[0].machine;
        if let Some(scheduler) = &*machine.scheduler() {
            outcome
                .faults
                .insert("preemption".into(), scheduler.preemptions);
        }
        if let Some(kernel) = machine.kernel() {
            let describe = |name| {
                format!(
                    "{name} has generated code at run time; JIT code cannot be preempted, so its races may be missed"
                )
            };
            outcome
                .notes
                .extend(kernel.programs_with_jit().into_iter().map(describe));
        }
    }
}

/// Makes the verdict of a test `unknown` if it is due to a limit. Unlike a server, a test may compute
/// for long or need much memory.
pub fn excuse_limits(verdict: &mut Verdict) {
    if let Verdict::Invalid {
        property, records, ..
    } = verdict
        && (property == ENDLESS_COMPUTATION || property == OUT_OF_MEMORY)
    {
        let why = format!("the run exceeded its budget: {}", records[0].text);
        *verdict = Verdict::Unknown { why };
    }
}
