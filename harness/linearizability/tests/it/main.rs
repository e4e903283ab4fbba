//! The integration tests of the crate, in one binary so that it is linked only once.

mod brute_force;
mod formats;
mod jepsen;
mod linear;
mod simulated;
mod transactions;

#[path = "../generate/database.rs"]
mod database;
#[path = "../generate/mod.rs"]
mod generate;

use generate::rng;
