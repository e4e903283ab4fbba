//! Resolves system files, Compose projects and images to the description of a system.

pub mod action;
pub mod command;
pub mod compose;
pub mod config;
pub mod container;
pub mod image;
pub mod templates;
pub mod wiring;
