//! All integration tests of the crate, in one binary so that it is linked only once.

mod cli;
mod determinism;
mod forbidden_words;
mod layers;
mod negative_scenarios;
mod rare_situations;
mod regressions;
mod sweep;
mod workflow;
