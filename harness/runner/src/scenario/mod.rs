//! A scenario: everything that a run depends on, as plain data.
//!
//! The scenario is complete before the run starts. It is the scenario, not the seed, that is run,
//! saved and shrunk. The same seed, file and intensity give the same scenario in every build, and a
//! scenario survives a round trip through a file unchanged.

mod check;
mod file;
mod print;
mod sample;
mod saved;
mod setting;
mod source;
mod types;
mod world;

pub use check::{DRIFT_PPM_MAX, MS_MAX, Problems, SIZE_MAX, similar_names};
pub use file::{ScenarioError, ScenarioFile};
pub use print::{binary_name, own_command, permille, quoted, started_name};
pub use sample::WALL_OFFSET_MS_MAX;
pub use saved::add_defaults;
pub use setting::{Setting, Variation};
pub use source::ScenarioSource;
pub use types::{
    ClockSkew, DiskLatency, INTENSITY_NORMAL, INTENSITY_PERMILLE_MAX, Latency, Link, Network,
    Scenario,
};
