//! How servers create, join, rejoin and change an ensemble.

pub mod bootstrap;
pub mod problems;
pub mod reconfiguration;
pub mod repair;
