//! Runs a system in the simulated world and searches for faults that it does not tolerate.
//!
//! A seed is expanded to a [`scenario`], with a [`plan`] of faults that the [`nemesis`] injects.
//! [`sweep`] runs many seeds, [`shrink`] minimizes a failing scenario, [`amplify`] makes it fail
//! with many seeds, [`rundir`] saves a run, and [`cli`] is the command-line interface.
//! A system under test implements [`System`].

pub mod amplify;
pub mod build_info;
pub mod cli;
pub mod nemesis;
pub mod plan;
pub mod progress;
pub mod rundir;
pub mod scenario;
pub mod search;
pub mod shrink;
pub mod sweep;
mod system;
#[cfg(test)]
mod testing;

pub use system::{CoverageGoals, Explanation, Keep, Run, System, SystemParams, panicked};
/// For [`System::upgrade`].
pub use toml;
