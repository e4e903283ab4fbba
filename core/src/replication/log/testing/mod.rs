//! What the scripted tests of the store share with its search (`docs/sim/store-search.md`).
//!
//! The search is in `server/directory`, so this module is public. A feature would make `cargo test`
//! and `cargo run` build this crate and all its users twice.

pub mod disk;
pub mod promises;
