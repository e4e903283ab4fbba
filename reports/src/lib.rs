//! Reports on simulator runs, as text, JSON and HTML.
//!
//! [`read`] loads a run directory (`docs/SIMULATION.md`, "Run directories"), [`lanes`] groups its
//! events by server and client, [`summary`] summarises them and [`html`] renders them. The crate
//! depends only on the file formats, not on the simulator. The output is deterministic.
//!
//! [`results`] defines the results files of sweeps. [`sweep`] summarises any number of these files,
//! and [`diff`] compares two sweeps. [`nights`] keeps the failure history of nightly runs.

pub mod at;
pub mod ci;
pub mod cli;
pub mod diff;
pub mod elections;
pub mod evidence;
pub mod html;
pub mod lanes;
pub mod meaning;
pub mod nights;
pub mod perfetto;
pub mod read;
pub mod results;
pub mod scenario;
pub mod summary;
pub mod sweep;
#[cfg(test)]
mod testing;
pub mod timeline;
