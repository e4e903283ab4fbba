//! Zab: leader election, discovery, synchronisation and broadcast. The transactions are opaque
//! bytes to it.
//!
//! Zab is a pure state machine. It owns the votes, the in-memory tail of the log ([`recent_log`])
//! and the links between servers. It does not own the disk: it requests appends, truncations and
//! epoch records, and is notified when they are durable. It is also independent of the service: it
//! emits committed entries in order, and requests a snapshot when a learner needs one.
//!
//! Invariants: an epoch promise, a vote or an acknowledgement is sent only when the data behind it
//! is durable; entries are delivered in zxid order, each once per process, and only after a quorum
//! of voters has them and the leader is established; a delivered entry is never truncated.
//!
//! In ZooKeeper: `QuorumPeer`, `FastLeaderElection`, `Leader`, `Learner`.

mod boot;
mod config;
mod election;
mod epochs;
mod history;
mod io;
mod leader;
mod learner;
mod links;
mod liveness;
mod local_state;
mod membership;
mod messages;
pub mod recent_log;
mod roles;
mod step_down;
pub mod syncplan;

#[cfg(test)]
mod tests;

pub use crate::base::LinkKind;
pub use boot::{Boot, BootError};
pub use config::ZabConfig;
pub use config::server_file::ServerFile;
pub use io::{ZabInput, ZabOutput};
pub use leader::{RaiseError, SyncedLearner, TransferError};
pub(super) use messages::status_cache::StatusCache;
pub use messages::{message, status, wire};
pub use roles::Zab;
