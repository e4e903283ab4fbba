//! Timeouts and heuristics.

pub mod disk_lag;
pub mod failure_detector;
