//! Runs the command of a `[test]` once. Its exit code is the verdict.

use crate::run::conductor::Conductor;
use crate::run::judge::Checked;
use crate::run::judge::evidence::{failure, with_stacks};
use crate::run::properties::DEADLOCK;
use gamekeeper_io::time::{NS_PER_MS, NS_PER_S};
use gamekeeper_linux::kernel::Machine;
use gamekeeper_linux::schedule::{Schedule, Scheduler};
use gamekeeper_reports::rundir::{Evidence, Outcome, Verdict};

const VIRTUAL_NS_MAX: u64 = 7 * 86_400 * NS_PER_S;

pub(super) async fn run(conductor: &mut Conductor<'_>, schedule: Schedule) -> Checked {
    let machine = conductor.supervisor[0].machine.clone();
    if conductor.scenario.intensity_permille > 0 {
        machine.set_scheduler(Scheduler::new(schedule, conductor.scenario.seed));
    }
    conductor.supervisor.start_machine(0);
    while conductor.now_ns() < VIRTUAL_NS_MAX {
        // A deadlock lasts, so the checks can become rarer.
        let check_ns = conductor.now_ns() + NS_PER_MS.max(conductor.now_ns() / 64);
        conductor
            .run_until(check_ns, |it| it.supervisor[0].has_ended)
            .await?;
        let member = &conductor.supervisor[0];
        if member.has_ended {
            return Ok(());
        }
        if machine.kernel().is_some_and(|it| it.is_deadlocked()) {
            let what = "every thread waits without a timeout";
            machine.log(format_args!("{what}"));
            let verdict = failure(member, DEADLOCK, Evidence::from(what).with_cause(what));
            return Err(with_stacks(verdict, member, conductor.members()));
        }
    }
    let why = "the run exceeded its budget of a week of virtual time".into();
    Err(Verdict::Unknown { why })
}

/// Reports the preemptions of a test, and the code that they could not reach.
pub(super) fn describe_schedule(machine: &Machine, outcome: &mut Outcome) {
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
