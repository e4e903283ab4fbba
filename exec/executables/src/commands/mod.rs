//! The subcommands of `sim-exec`.

pub mod archive;
pub mod cli;
pub mod debug;
pub mod exec;
pub mod explore;
pub mod export;
mod generated;
mod output;
pub mod pack;
mod private;
pub mod run;
pub mod system;
pub mod zookeeper;
