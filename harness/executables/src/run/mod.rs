//! Conducts one run of a system, and decides its verdict.

pub mod assertions;
pub mod attempts;
pub mod conductor;
pub mod crash_points;
pub mod faults;
pub mod history;
pub mod job;
pub mod observers;
pub mod plan;
pub mod platform;
pub mod sanitizer;
pub mod setup;
pub mod sites;
pub mod symptom;
pub mod system;
