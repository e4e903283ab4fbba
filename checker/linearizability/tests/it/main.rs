//! The integration tests of the crate, in one binary so that it is linked only once.

mod formats;
mod jepsen;
mod linear;
mod simulated;

#[allow(dead_code)] // Only `seeds` is used.
#[path = "../../../tests/it/dice/mod.rs"]
mod dice;
#[path = "../generate/mod.rs"]
mod generate;
