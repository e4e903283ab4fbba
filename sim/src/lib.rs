//! Gamekeeper in the deterministic simulator: one seed is one run of a whole ensemble.
//!
//! [`Gamekeeper`] is the system under test for `gamekeeper_runner`, and [`testing`] runs your own
//! client code in it. `docs/sim/` is the manual.
//!
//! Each of these layers imports only those before it. The other modules connect them to the runner.
//!
//! | Layer | Content |
//! |---|---|
//! | [`scenario`] | what a seed expands to: settings, workloads, faults and the operator's plan |
//! | `setup` | the configurations, addresses and disks that follow from a scenario |
//! | `model` | the observations of a run, and what they make true of the cluster |
//! | `record` | the events and counts that a run directory stores |
//! | `checks` | the invariants, which read the observations and the model |
//! | `run` | the servers, clients, operator and conductor, which emit the observations |

mod caveats;
mod checks;
mod coverage_goals;
mod interpreter;
mod meaning;
mod model;
mod record;
mod replay_log;
mod run;
pub mod scenario;
mod setup;
pub mod supervisor;
mod system;
pub mod testing;

pub use system::{Checks, Gamekeeper};
