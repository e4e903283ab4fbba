//! The section "What clients observe" of `docs/server/guarantees.md`.
//!
//! The inputs are the scenario, the causes, what the clients recorded, and the times of commits. No
//! condition depends on a server's role or other state, so a server cannot excuse itself by being
//! confused. `ConnectedAfterExpiry` applies to every run, and the others to episodes.
//!
//! `TimelyFailover` and `Succession` are about leaders, so they also read the servers' roles.

mod client_released;
mod client_view;
mod connected_after_expiry;
mod connection_kept;
mod session_kept;
mod session_sockets;
mod succession;
#[cfg(test)]
mod testing;
mod timely_failover;
