//! A lock that is released when its holder's session ends, as in ZooKeeper's lock recipe with
//! ephemeral nodes.
//!
//! Unlike a [`Mutex`](super::Mutex), it tracks its holder, so the end of another session does not
//! release it.

use super::{Symbol, Symbols};
use crate::Model;
use std::sync::Arc;

/// One lock, free at the start.
#[derive(Debug, Clone)]
pub struct Lock {
    /// Names of the holders, for descriptions.
    pub symbols: Arc<Symbols>,
}

/// A lock operation, with the holder that it refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LockOp {
    /// An attempt to become the holder, which succeeds only if the lock is free.
    Acquire(Symbol),
    /// A release. The holder may already have lost the lock because its session ended.
    Release(Symbol),
    /// The end of the holder's session.
    Expire(Symbol),
}

impl Model for Lock {
    type Op = LockOp;
    /// Whether the operation succeeded. A failed acquire shows that the lock was held, and any other
    /// failure that the named holder did not have it.
    type Outcome = bool;
    type State = Option<Symbol>;
    type Key = ();

    fn start(&self, _key: &()) -> Option<Symbol> {
        None
    }

    fn step(
        &self,
        held: &Option<Symbol>,
        op: &LockOp,
        outcome: Option<&bool>,
    ) -> Option<Option<Symbol>> {
        let has_failed = outcome == Some(&false);
        match *op {
            LockOp::Acquire(_) if has_failed => held.is_some().then_some(*held),
            LockOp::Release(by) | LockOp::Expire(by) if has_failed => {
                (*held != Some(by)).then_some(*held)
            }
            LockOp::Acquire(by) => held.is_none().then_some(Some(by)),
            LockOp::Release(by) | LockOp::Expire(by) => Some(held.filter(|holder| *holder != by)),
        }
    }

    fn key(&self, _op: &LockOp) {}

    fn describe_operation(&self, op: &LockOp, outcome: Option<&bool>) -> String {
        let (request, by) = match op {
            LockOp::Acquire(by) => ("acquire by", by),
            LockOp::Release(by) => ("release by", by),
            LockOp::Expire(by) => ("end of the session of", by),
        };
        let end = match outcome {
            Some(true) => "",
            Some(false) => " -> failed",
            None => " -> indeterminate",
        };
        format!("{request} {}{end}", self.symbols.name(*by))
    }

    fn describe_state(&self, held: &Option<Symbol>) -> String {
        match held {
            Some(by) => format!("the lock held by {}", self.symbols.name(*by)),
            None => "the lock free".to_owned(),
        }
    }
}
