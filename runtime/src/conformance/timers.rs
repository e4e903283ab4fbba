//! Conformance tests for timers and clocks.

use crate::{Runtime, Timer};
use gamekeeper_io::Mono;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// Runs all tests of this module.
pub async fn all<R: Runtime>(runtime: &R) {
    clock_goes_forward(runtime).await;
    sleep_is_never_early(runtime).await;
    unset_timer_does_not_fire(runtime).await;
    timer_in_the_past_fires_immediately(runtime).await;
    timer_fires_once_and_not_early(runtime).await;
    timer_fires_at_the_earliest_time_set(runtime).await;
}

/// The monotonic clock never goes back, and advances during a sleep.
pub async fn clock_goes_forward<R: Runtime>(runtime: &R) {
    let before = runtime.now().mono;
    assert!(runtime.now().mono >= before);
    runtime.sleep_until(before.plus_ms(2)).await;
    assert!(runtime.now().mono > before);
}

/// A sleep lasts until its deadline, and returns immediately if that has passed.
pub async fn sleep_is_never_early<R: Runtime>(runtime: &R) {
    let until = runtime.now().mono.plus_ms(20);
    runtime.sleep_until(until).await;
    assert!(runtime.now().mono >= until);
    runtime.sleep_until(Mono(0)).await;
}

/// A new timer does not fire.
pub async fn unset_timer_does_not_fire<R: Runtime>(runtime: &R) {
    assert_eq!(poll_once(&mut runtime.timer()), Poll::Pending);
}

/// A timer set to a past time fires immediately, even if that time is zero.
pub async fn timer_in_the_past_fires_immediately<R: Runtime>(runtime: &R) {
    let mut timer = runtime.timer();
    for past in [runtime.now().mono, Mono(0)] {
        timer.arm(past);
        wait_until_due(&mut timer).await;
    }
}

/// A timer fires once and not early.
pub async fn timer_fires_once_and_not_early<R: Runtime>(runtime: &R) {
    let mut timer = runtime.timer();
    let at = runtime.now().mono.plus_ms(20);
    timer.arm(at);
    assert_eq!(poll_once(&mut timer), Poll::Pending, "it fired 20 ms early");
    wait_until_due(&mut timer).await;
    assert!(runtime.now().mono >= at);
    assert_eq!(poll_once(&mut timer), Poll::Pending, "it fired twice");
}

/// A timer fires at the earliest time that was set, whether that was set first or last.
pub async fn timer_fires_at_the_earliest_time_set<R: Runtime>(runtime: &R) {
    let mut timer = runtime.timer();
    let soon = 20;
    let late = 3_600_000;
    for order in [[late, soon], [soon, late]] {
        let now = runtime.now().mono;
        for ms in order {
            timer.arm(now.plus_ms(ms));
            assert_eq!(poll_once(&mut timer), Poll::Pending);
        }
        wait_until_due(&mut timer).await;
        let fired = runtime.now().mono;
        assert!(fired >= now.plus_ms(soon) && fired < now.plus_ms(late));
    }
}

async fn wait_until_due(timer: &mut impl Timer) {
    poll_fn(|cx| timer.poll_due(cx)).await;
}

fn poll_once(timer: &mut impl Timer) -> Poll<()> {
    timer.poll_due(&mut Context::from_waker(Waker::noop()))
}
