//! Decides from samples of a run's thread that the run will not end.
//!
//! Wall time does not count, so a busy machine or a suspended process causes no alarm.

use gamekeeper_world::steps::Progress;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// Compares each sample with the first one of the same step.
pub(super) struct Watchdog {
    limits: Limits,
    step_begun: Option<Sample>,
    second_begun: Option<Sample>,
    /// The consecutive samples of the current step in which the thread was blocked.
    blocked_samples: u32,
}

/// What a worker may consume before its watchdog ends it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Limits {
    /// The CPU time for one step.
    pub step_cpu: Duration,
    /// The growth of resident memory in one step.
    pub step_bytes: u64,
    /// A run has one thread and does no I/O, so a thread that stays blocked has deadlocked.
    pub blocked_samples: u32,
    /// The CPU time for one second of virtual time.
    pub second_cpu: Duration,
    /// The resident memory of the worker.
    pub run_bytes: u64,
    /// The virtual memory of the worker. mimalloc grants a reservation of any size, such as for a
    /// length that a client has sent, and that memory does not become resident.
    pub address_space_bytes: u64,
}

impl Limits {
    /// How much slower than a release build this build may be.
    const SLOWDOWN: u64 = if cfg!(debug_assertions) { 10 } else { 1 };

    pub const DEFAULT: Limits = Limits {
        step_cpu: Duration::from_secs(3 * Limits::SLOWDOWN),
        step_bytes: 1 << 30,
        blocked_samples: 600,
        second_cpu: Duration::from_secs(60 * Limits::SLOWDOWN),
        run_bytes: 4 << 30,
        address_space_bytes: 16 << 30,
    };
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) enum Alarm {
    /// The step with this number spins, allocates without bound, or has deadlocked. The cases are
    /// not distinguished, because the machine determines which limit a loop reaches first.
    Step(u64),
    /// Steps end, but virtual time hardly advances.
    Clock,
    /// The memory has grown over many steps.
    Memory,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// `None` if a step began while the sample was taken.
    step: Option<u64>,
    /// Virtual time.
    second: u64,
    pub cpu: Duration,
    resident_bytes: u64,
    /// The thread waits for something other than a CPU or a page of memory.
    is_blocked: bool,
}

impl Watchdog {
    pub fn new(limits: Limits) -> Watchdog {
        Watchdog {
            limits,
            step_begun: None,
            second_begun: None,
            blocked_samples: 0,
        }
    }

    pub fn check(&mut self, now: Sample) -> Option<Alarm> {
        self.step_begun.take_if(|begun| begun.step != now.step);
        self.second_begun
            .take_if(|begun| begun.second != now.second);
        if now.is_blocked && self.step_begun.is_some() {
            self.blocked_samples += 1;
        } else {
            self.blocked_samples = 0;
        }
        let step_begun = *self.step_begun.get_or_insert(now);
        let second_begun = *self.second_begun.get_or_insert(now);
        let is_endless = now.cpu > step_begun.cpu + self.limits.step_cpu
            || now.resident_bytes > step_begun.resident_bytes + self.limits.step_bytes
            || self.blocked_samples > self.limits.blocked_samples;
        if is_endless && let Some(step) = now.step {
            Some(Alarm::Step(step))
        } else if now.cpu > second_begun.cpu + self.limits.second_cpu {
            Some(Alarm::Clock)
        } else {
            (now.resident_bytes > self.limits.run_bytes).then_some(Alarm::Memory)
        }
    }
}

/// The directory of a run's thread in `/proc`.
pub(super) struct RunThread(PathBuf);

impl RunThread {
    pub fn current() -> io::Result<RunThread> {
        Path::new("/proc/thread-self").canonicalize().map(RunThread)
    }

    /// Returns `None` if the thread is in no step, or has ended.
    pub fn sample(&self, progress: &Progress) -> Option<Sample> {
        // See proc_pid_stat(5). The fields are counted from the one after the thread's name.
        const STATE: usize = 0;
        const USER_TICKS: usize = 11;
        const SYSTEM_TICKS: usize = 12;
        const TICK: Duration = Duration::from_millis(10);
        let read_usage = || {
            let stat = fs::read_to_string(self.0.join("stat")).ok()?;
            let fields = Vec::from_iter(stat.rsplit_once(')')?.1.split_whitespace());
            let ticks = |index: usize| fields.get(index)?.parse::<u32>().ok();
            let status = fs::read_to_string(self.0.join("status")).ok()?;
            let resident_kib = status.split_once("VmRSS:")?.1.split_whitespace().next()?;
            Some(Sample {
                cpu: TICK * (ticks(USER_TICKS)? + ticks(SYSTEM_TICKS)?),
                resident_bytes: resident_kib.parse::<u64>().ok()? * 1024,
                is_blocked: fields[STATE] == "S",
                ..Sample::default()
            })
        };
        // This thread may be descheduled at any point. Two samples therefore have the same step
        // only if that step lasted from before the first one until after the second one.
        let before = progress.step()?;
        let second = progress.second();
        let usage = read_usage()?;
        let step = (progress.step()? == before).then_some(before);
        Some(Sample {
            step,
            second,
            ..usage
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits::DEFAULT;

    fn first_alarm(sample: impl Fn(u32) -> Sample) -> Option<Alarm> {
        let mut watchdog = Watchdog::new(LIMITS);
        (0..10_000).find_map(|number| watchdog.check(sample(number)))
    }

    fn slow_step(number: u32) -> Sample {
        Sample {
            step: Some((number / 2).into()),
            second: (number / 2).into(),
            cpu: LIMITS.step_cpu * number,
            ..Sample::default()
        }
    }

    #[test]
    fn neither_a_long_run_nor_a_starved_thread_causes_an_alarm() {
        assert_eq!(first_alarm(slow_step), None);
        assert_eq!(first_alarm(|_| slow_step(7)), None);
    }

    #[test]
    fn steps_that_end_may_neither_stop_the_clock_nor_exhaust_the_memory() {
        let frozen = |number| Sample {
            second: 0,
            ..slow_step(number)
        };
        assert_eq!(first_alarm(frozen), Some(Alarm::Clock));
        let leaking = |number| Sample {
            resident_bytes: u64::from(number) << 20,
            ..slow_step(number)
        };
        assert_eq!(first_alarm(leaking), Some(Alarm::Memory));
    }
}
