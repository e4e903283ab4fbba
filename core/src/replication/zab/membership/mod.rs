//! How servers create, join, rejoin and change an ensemble.

mod addresses;
pub mod bootstrap;
mod change;
pub mod client_port;
pub mod problems;
pub mod reconfiguration;
pub mod repair;
