//! The progress line of a single run.

use crate::System;
use indicatif::{ProgressBar, ProgressStyle};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

/// A shorter run shows no progress.
const DELAY: Duration = Duration::from_secs(2);
pub(crate) const INTERVAL: Duration = Duration::from_millis(200);

/// Calls `run`. If that takes long and standard error is a terminal, shows its progress meanwhile.
pub fn show<T>(system: &impl System, run: impl FnOnce() -> T) -> T {
    let style = ProgressStyle::with_template("running    for {elapsed}{msg}");
    let bar = ProgressBar::no_length().with_style(style.expect("the template is well-formed"));
    if bar.is_hidden() {
        return run();
    }
    let draw = || match system.virtual_second() {
        Some(second) => bar.set_message(format!(", at {second} s of virtual time")),
        None => bar.tick(),
    };
    let result = tick_during(DELAY, &draw, run);
    bar.finish_and_clear();
    result
}

/// Calls `tick` periodically, from `delay` after the start of `work` until its end.
fn tick_during<T>(delay: Duration, tick: &(dyn Fn() + Sync), work: impl FnOnce() -> T) -> T {
    thread::scope(|scope| {
        // The channel is disconnected when `work` returns or panics.
        let (_alive, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            let mut wait = delay;
            while ended.recv_timeout(wait) == Err(RecvTimeoutError::Timeout) {
                tick();
                wait = INTERVAL;
            }
        });
        work()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_that_outlasts_the_delay_has_ticks() {
        let (sender, ticks) = mpsc::channel();
        let tick = || sender.send(()).unwrap();
        tick_during(Duration::MAX, &tick, || ());
        assert_eq!(ticks.try_iter().count(), 0);
        assert!(tick_during(Duration::ZERO, &tick, || ticks.iter().nth(1)).is_some());
    }
}
