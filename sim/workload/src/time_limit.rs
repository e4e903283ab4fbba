//! Timeouts that need no new timer for each wait.
//!
//! Most waits end long before their limit, and the simulator cannot cancel a timer. So all waits of
//! an actor share one timer, which stays set when a wait ends.

use gamekeeper_runtime::{Runtime, Timer};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;

pub(crate) struct TimeLimit<R: Runtime> {
    rt: R,
    timer: R::Timer,
}

impl<R: Runtime> TimeLimit<R> {
    pub(crate) fn new(rt: R) -> TimeLimit<R> {
        TimeLimit {
            timer: rt.timer(),
            rt,
        }
    }

    /// Waits for `work` for at most `ms`. Returns `None` on timeout.
    pub(crate) async fn run<T>(&mut self, ms: u64, work: impl Future<Output = T>) -> Option<T> {
        let deadline = self.rt.now().mono.plus_ms(ms);
        let mut work = pin!(work);
        poll_fn(|cx| {
            if let Poll::Ready(value) = work.as_mut().poll(cx) {
                return Poll::Ready(Some(value));
            }
            while self.rt.now().mono < deadline {
                self.timer.arm(deadline);
                if self.timer.poll_due(cx).is_pending() {
                    return Poll::Pending;
                }
            }
            Poll::Ready(None)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_tokio::TokioRuntime;
    use std::future::{pending, ready};

    #[tokio::test]
    async fn time_limit_returns_the_result_of_the_future_or_times_out() {
        let rt = TokioRuntime::new();
        let mut time_limit = TimeLimit::new(rt.clone());
        assert_eq!(time_limit.run(20, ready(7)).await, Some(7));
        let since = rt.now().mono;
        // The 50 ms wait must not time out early on a timer that an earlier wait has left set.
        let short = rt.sleep_until(since.plus_ms(10));
        assert_eq!(time_limit.run(30, short).await, Some(()));
        assert_eq!(time_limit.run(50, pending::<()>()).await, None);
        assert!(rt.now().mono.ms_since(since) >= 60);
        assert_eq!(time_limit.run(0, pending::<()>()).await, None);
    }
}
