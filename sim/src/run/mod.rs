//! Runs a scenario, from bootstrap to the verdict.
//!
//! | module | content |
//! |---|---|
//! | [`config`] | addresses, servers and clients of a scenario |
//! | `execute` | a run in the simulated world, and its result |
//! | `phases` | the conductor, which drives warm-up, faults, recovery and final reads |
//! | `hosts` | the processes of servers and clients |
//! | [`deployment`] | configuration files, host names and the desired membership |
//! | [`releases`] | which release each machine has, and what it may receive and store |
//! | `operator` | executes the operator's plan |
//! | `divergence` | disk rollbacks and clones, whose effect the servers must report |
//! | `offline` | import and recovery on the disk of a stopped server |
//! | `voter_sets` | which servers the ensemble needs |
//! | `health_probes` | when `srvr` and `/readyz` pass |
//! | `file_faults` | corrupts the files of a server |
//! | [`disk_corruption`] | which durable bytes may be corrupted |
//! | `disk_use` | what servers may keep on their disks |
//! | `file_writes` | the last write to a place that a server reports as corrupt |
//! | `last_copies` | what servers must keep on their disks |
//! | [`start_state`] | disks of servers that do not start empty |
//! | `healthy_quorum`, `healthy_clients` | liveness: there is a leader; clients stay connected and get responses; the ensemble is stable |
//! | `causes`, `client_promises` | what clients may observe, given the faults and actions so far |
//! | `healthy_learners`, `sync_checks` | liveness: learners catch up, and the leader retains what they need |
//! | `reconfig_checks`, `watch_checks` | the state justifies each rejection |
//! | `removed_servers` | a removed server receives no data |
//! | `session_timeouts` | liveness: sessions expire neither late nor early |
//! | `hindrances` | why a server holds back requests, for liveness reports |
//! | `limit_checks` | the limits that divide a leader's work |
//! | `memory` | the memory pool, against a count of the bytes held |
//! | `leaks` | what servers may keep in memory for clients |
//! | `service_checks` | leases, staleness, stuck disks and the length of the log, checked at each step |
//! | [`server_monitor`] | what one server reports and sends; crash points |
//! | `log_writes` | whether acknowledged transactions are durable |
//! | [`run_state`] | invariants, counts and signals of all servers |
//! | [`server_io`] | messages between servers and failed disk operations, for the run directory |
//! | [`server_log`] | which transactions were committed, for the checker |
//! | [`message_counts`] | which messages were delivered |
//! | `evaluate` | the verdict |
//! | [`sim_machine`] | a server whose inputs and outputs are monitored |
//! | `cpu` | the CPU time of servers, and how long clients wait for each other |

mod causes;
mod client_promises;
pub mod config;
mod cpu;
mod delivery_check;
pub mod deployment;
pub mod disk_corruption;
mod disk_use;
mod divergence;
mod evaluate;
mod execute;
mod file_faults;
mod file_writes;
mod health_probes;
mod healthy_clients;
mod healthy_learners;
mod healthy_quorum;
mod heartbeat_check;
mod hindrances;
mod hosts;
mod last_copies;
mod late_response;
mod leaks;
mod limit_checks;
pub mod log_first;
mod log_writes;
pub(crate) mod memory;
pub mod message_counts;
mod offline;
mod operator;
mod peer_checks;
mod pending_syncs;
mod phases;
mod reconfig_checks;
mod rejoin_check;
pub mod releases;
mod removed_servers;
pub mod run_state;
pub mod server_io;
pub mod server_log;
pub mod server_monitor;
mod service_checks;
mod session_timeouts;
pub mod sim_machine;
pub mod start_state;
mod sync_checks;
mod voter_sets;
mod watch_checks;

pub use hosts::WorldBuilder;
pub use operator::copy::RestoredCopy;
pub use run_state::RunStateHandle;

pub(crate) use evaluate::explain_history;
pub(crate) use execute::{run, unrecorded_run};
pub(crate) use hosts::ClientMain;
pub(crate) use server_monitor::CRASH_POINTS;
