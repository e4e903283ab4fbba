//! All integration tests of the crate, in one binary so that it is linked only once.

mod backoff;
mod conformance;
mod determinism;
mod disk;
mod traps;
