//! Limits the real cost of a run, and shows the progress of a long one.

use crate::spec::system::SystemSpec;
use gamekeeper_linux::kernel::Shared;
use gamekeeper_reports::cli::print_error;
use gamekeeper_reports::rundir::seconds;
use std::io::{IsTerminal, stderr};
use std::time::Duration;

/// Measuring the CPU time reads a file for each process.
const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(15);

/// Why a run ends without a verdict.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overrun {
    /// The only reason that a replay reproduces exactly.
    SystemCalls,
    CpuTime,
    Interrupted,
}

impl Overrun {
    pub(super) fn describe(self, spec: &SystemSpec, shared: &Shared) -> String {
        let reason = match self {
            Overrun::SystemCalls => format!(
                "exceeded its budget (`syscall_limit` = {})",
                spec.syscall_limit
            ),
            Overrun::CpuTime => {
                format!("exceeded its budget (`cpu_limit_s` = {})", spec.cpu_limit_s)
            }
            Overrun::Interrupted => "was interrupted".into(),
        };
        format!("the run {reason} after {}", progress(shared))
    }
}

#[derive(Default)]
pub(super) struct Budget {
    measured: Duration,
    shown: Duration,
    pub(super) overrun: Option<Overrun>,
}

impl Budget {
    /// Updates `overrun`, and prints the progress if that is due.
    pub(super) fn account(&mut self, spec: &SystemSpec, shared: &Shared, calls_max: Option<u64>) {
        if shared.calls() >= spec.syscall_limit.get() {
            self.overrun = Some(Overrun::SystemCalls);
        }
        // Debugging costs CPU time, so the replay may go as far as one without a debugger did.
        if let Some(calls_max) = calls_max {
            if shared.calls() > calls_max {
                self.overrun = Some(Overrun::CpuTime);
            }
            return;
        }
        let now = shared.tracer.real_time();
        if now - self.measured < MEASURE_INTERVAL {
            return;
        }
        self.measured = now;
        if gamekeeper_runner::cli::is_interrupted() {
            self.overrun = Some(Overrun::Interrupted);
        } else if shared.tracer.cpu_time().as_secs() >= spec.cpu_limit_s.get() {
            self.overrun = Some(Overrun::CpuTime);
        } else if now - self.shown >= PROGRESS_INTERVAL {
            self.shown = now;
            // Erase a progress bar, which is drawn again below this line.
            let erase = if stderr().is_terminal() {
                "\r\x1b[K"
            } else {
                ""
            };
            print_error(&format!(
                "{erase}seed {}: {}",
                shared.options.seed,
                progress(shared)
            ));
        }
    }
}

fn progress(shared: &Shared) -> String {
    let machines = shared.machines();
    let busiest = machines.iter().max_by_key(|it| it.activity().calls);
    let busiest = busiest.expect("a run has a server");
    format!(
        "{} of virtual time and {} system calls, {} of them on {}",
        seconds(shared.world.now_ns()),
        shared.calls(),
        busiest.activity().calls,
        busiest.label()
    )
}
