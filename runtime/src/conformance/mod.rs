//! Tests that every [`Runtime`](crate::Runtime) must pass.
//!
//! `runtime/tokio` runs them on tokio, and `sim` in the simulator. They do not test what the trait
//! does not guarantee: speed, the fragmentation of received bytes, and how a crashed host appears
//! to its peer. The functions panic on failure.

pub mod disk;
pub mod network;
pub mod timers;

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::task::Poll;

/// Waits for both futures and polls the left one first.
async fn both<A: Future, B: Future>(left: A, right: B) -> (A::Output, B::Output) {
    let mut left = pin!(left);
    let mut right = pin!(right);
    let mut left_value = None;
    let mut right_value = None;
    poll_fn(move |cx| {
        if left_value.is_none()
            && let Poll::Ready(value) = left.as_mut().poll(cx)
        {
            left_value = Some(value);
        }
        if right_value.is_none()
            && let Poll::Ready(value) = right.as_mut().poll(cx)
        {
            right_value = Some(value);
        }
        match (left_value.take(), right_value.take()) {
            (Some(left), Some(right)) => Poll::Ready((left, right)),
            (left, right) => {
                left_value = left;
                right_value = right;
                Poll::Pending
            }
        }
    })
    .await
}
