//! Decides every invariant, from the stream of observations and the model.
//!
//! [`pipeline`] passes each observation to the model, to the recorders and, through the
//! [`dispatcher`], to each [`check`] that reads it. The checks report to [`findings`].
//!
//! A new invariant takes an entry in [`invariant`], and a file in the directory of its subject with
//! the check, its registration and its tests. `replication/agreement.rs` is a short example.

pub mod check;
pub mod dispatcher;
pub mod findings;
pub mod history;
pub mod invariant;
pub mod liveness;
pub mod membership;
pub mod memory_probe;
pub mod pipeline;
pub mod promises;
pub mod replication;
pub mod resources;
pub mod sessions;
pub mod storage;
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;
pub mod topic;
