//! The integration tests of the crate, in one binary so that it is linked only once.

mod formats;
mod jepsen;
mod linear;
mod simulated;

#[path = "../generate/mod.rs"]
mod generate;

use generate::rng;
