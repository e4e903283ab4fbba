//! Conducts one run of a system, and decides its verdict.

pub mod assertions;
pub mod attempts;
pub mod conductor;
pub mod crash_points;
pub mod directory;
pub mod faults;
pub mod history;
pub mod job;
pub mod observation;
pub mod observers;
pub mod plan;
pub mod platform;
pub mod recorder;
pub mod sanitizer;
pub mod scenario;
pub mod setup;
pub mod simulation;
pub mod sites;
pub mod symptom;
