//! Conducts one run of a system, and decides its verdict.
//!
//! | module | role |
//! |---|---|
//! | `scenario`, `plan` | what a seed chooses, including its faults |
//! | `saved` | completes the scenarios of earlier versions |
//! | `simulation`, `setup`, `attempts` | start a run, with cached set-ups, and repeat it if a loop must yield |
//! | `phases` | what the run waits for, in which order and for how long |
//! | `conductor` | the event loop, which connects the parts below |
//! | `engine` | runs the kernels within a budget |
//! | `supervisor` | starts, stops and restarts the commands of the machines |
//! | `operator`, `health`, `test_commands` | run further jobs on those machines |
//! | `faults`, `crash_points`, `sites`, `aimed_cuts`, `events` | inject faults at planned times, at random calls, at counted calls, in states of a disk and at replies |
//! | `output` | reads what processes print |
//! | `judge`, `properties`, `history`, `answers`, `assertions` | decide the verdict |
//! | `replay_options`, `observers`, `recorder` | show a replay to a subcommand |

pub mod aimed_cuts;
pub mod answers;
pub mod assertions;
pub mod attempts;
pub mod conductor;
pub mod crash_points;
pub mod directory;
pub mod engine;
pub mod events;
pub mod faults;
pub mod health;
pub mod history;
pub mod job;
mod json;
pub mod judge;
pub mod observers;
pub mod operator;
pub mod output;
pub mod phases;
pub mod plan;
pub mod platform;
pub mod properties;
pub mod recorded_setup;
pub mod recorder;
pub mod replay_options;
pub mod roles;
pub mod saved;
pub mod scenario;
pub mod setup;
pub mod simulation;
pub mod sites;
pub mod supervisor;
pub mod test_commands;
