//! A lock.
//!
//! Spec: Knossos' `mutex` model. As in Knossos, the holder is not part of the state, so a release
//! by a different client is not a violation.

use crate::{Class, Model};

/// One lock, free at the start.
#[derive(Debug, Clone, Copy, Default)]
pub struct Mutex;

/// A request to a [`Mutex`]. It names no holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MutexOp {
    /// Succeeds only if the lock is free.
    Acquire,
    /// Succeeds only if the lock is held, by any client.
    Release,
}

impl Model for Mutex {
    type Op = MutexOp;
    /// Whether the operation succeeded. A failed acquire shows that the lock was held, and a failed
    /// release shows that it was free. Neither has any effect.
    type Outcome = bool;
    type State = bool;
    type Key = ();

    fn start(&self, _key: &()) -> bool {
        false
    }

    fn step(&self, held: &bool, op: &MutexOp, outcome: Option<&bool>) -> Option<bool> {
        let wanted = *op == MutexOp::Acquire;
        let works = *held != wanted;
        // Whether or not the operation succeeded, the lock is held after an acquire and free after
        // a release.
        outcome
            .is_none_or(|worked| *worked == works)
            .then_some(wanted)
    }

    fn key(&self, _op: &MutexOp) {}

    fn class(&self, _op: &MutexOp, outcome: Option<&bool>) -> Class {
        match outcome {
            Some(false) => Class::ReadOnly,
            Some(true) => Class::Update,
            None => Class::Overwrite,
        }
    }

    fn describe_operation(&self, op: &MutexOp, outcome: Option<&bool>) -> String {
        let request = match op {
            MutexOp::Acquire => "acquire",
            MutexOp::Release => "release",
        };
        match outcome {
            Some(true) => request.to_owned(),
            Some(false) => format!("{request} -> failed"),
            None => format!("{request} -> indeterminate"),
        }
    }

    fn describe_state(&self, held: &bool) -> String {
        format!("the lock {}", if *held { "held" } else { "free" })
    }
}
