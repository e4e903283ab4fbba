//! What a run is made of, and the limits within which it is judged: the configurations, addresses,
//! releases and disks that follow from a scenario.

pub mod config;
pub mod cpu_cost;
pub mod deadline;
pub mod deployment;
pub mod disk_corruption;
pub mod exemption;
pub mod offline;
pub mod reconfig;
pub mod releases;
pub mod start_state;
pub mod time_bounds;
