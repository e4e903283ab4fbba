//! Resolves system files, Compose projects and images to the description of a system.

pub mod action;
pub mod command;
pub mod compose;
pub mod container;
pub mod faults;
pub mod file;
pub mod image;
pub mod machine;
pub mod start;
pub mod start_time;
pub mod stops;
pub mod system;
pub mod templates;
pub mod voters;
pub mod wiring;
