//! Timeouts and heuristics: when to leave a role, and whom to prefer in an election.
//!
//! This module imports neither `Epochs` nor `History`, so it can change no promise and no entry. A wrong
//! guess here causes an election or delays one.

pub mod candidacy;
pub mod disk_health;
pub mod disk_lag;
pub mod failure_detector;
pub mod leader_watch;
pub mod peer_view;
pub mod quorum_watch;
