//! Sessions: the replicated table of open sessions, and the leader's tracking of their timeouts.
//!
//! | type | runs on | changed by |
//! |---|---|---|
//! | [`SessionTable`] | every server, as part of the replicated state | committed transactions |
//! | [`SessionTracker`] | the established leader | time, and requests of the sessions; new in each epoch |
//! | [`SessionIds`] | every server process | each new session |
//!
//! Invariants: a session begins and ends with a committed transaction (although the leader tracks
//! it as soon as it is proposed); only the leader expires sessions; a closing session gets no
//! further transaction; a new leader restarts every timeout.

pub mod ids;
pub mod table;
pub mod tracker;

pub use ids::SessionIds;
pub use table::SessionTable;
pub use tracker::{SessionCheck, SessionTracker};
