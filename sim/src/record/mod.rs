//! Turns the observations and the model into what a run directory stores. Nothing here affects the
//! servers, the fingerprint or the verdict.

pub mod client_records;
pub mod cluster_state;
pub mod event;
pub mod event_log;
pub mod impact;
pub mod message_counts;
pub mod tally;
