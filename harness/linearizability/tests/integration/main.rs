//! The integration tests of the crate, in one binary so that it is linked only once.

mod brute_force;
#[cfg(feature = "cli")]
mod command;
mod explain;
mod formats;
mod jepsen;
mod linear;
mod log;
mod reduce;
mod refusals;
mod shortcuts;
mod simulated;
mod transactions;

#[path = "../generate/cluster.rs"]
mod cluster;
#[path = "../generate/database.rs"]
mod database;
#[path = "../generate/mod.rs"]
mod generate;

use generate::rng;

const README: &str = include_str!("../../README.md");

/// Selects the size of a slow test, like `gamekeeper_testing::size`. That crate is not published, so
/// the tests in this crate's package cannot use it.
fn size<T>(small: T, full: T) -> T {
    if std::env::var_os("FULL_TESTS").is_some() {
        full
    } else {
        small
    }
}
