//! Zab: leader election, discovery, synchronisation and broadcast. The transactions are opaque
//! bytes to it.
//!
//! Zab is a pure state machine. It owns the votes, the in-memory tail of the log ([`recent_log`])
//! and the links between servers. It does not own the disk: it requests appends, truncations and
//! epoch records, and is notified when they are durable. It is also independent of the service: it
//! emits committed entries in order, and requests a snapshot when a learner needs one.
//!
//! # Terms
//!
//! An *epoch* is Raft's term, and a *zxid* is an epoch with a counter. A *learner* is a follower or an
//! observer. A *replica* is a server with one *incarnation* of its data, which ends when recovery detects a
//! loss. A *vote* is only a hint. The binding step is a *promise*, and unlike in Raft, its receiver compares
//! the logs. It does so by *position*: a server's current epoch, then its last zxid. An epoch is
//! *established* once a quorum has stored it with its leader's log.
//! An entry is *delivered* once it is committed and handed to the service.
//!
//! # Invariants
//!
//! The lines that enforce an invariant cite its number.
//!
//! 1. A server sends a vote, a promise or an acknowledgement only when the state behind it is durable.
//! 2. A replica promises each epoch at most once, so each epoch is established at most once.
//! 3. A replica stores a current epoch only after it durably holds the history that the epoch's leader
//!    inherited.
//! 4. The history of an established epoch contains everything that was delivered in earlier epochs.
//! 5. All servers deliver prefixes of one sequence, and never truncate a delivered transaction.
//! 6. A server uses the last configuration in its log, whether or not it is committed.
//! 7. The voters change only once the previous change is committed, and the last incoming voters remain a
//!    side (`Configuration::may_succeed`).
//!
//! The others serve invariant 4. An entry that epoch E commits is durable on a quorum whose current epoch
//! is E (`Leader::try_commit`, `Leader::establish`). A later leader has a promise from one of these voters,
//! and is not behind it (`Leader::epoch_acked`). So its log either reaches as far in E, or continues with the
//! history of a leader in between, which has the entry by induction. Likewise, synchronisation never takes
//! the entry from a voter, even if a crash interrupts it (`syncplan::plan`).
//!
//! The induction covers every leader that begins to synchronise, whether or not it becomes established.
//!
//! By invariant 7, the quorums of a committed configuration and of its successors overlap. A candidate may
//! lack a change that is committed, and then need not meet the latest quorums. But that change was first
//! committed with a majority of the candidate's own incoming voters, so the candidate needs a promise from one
//! of them, and finds that voter ahead.
//!
//! For example, {1, 2, 3} becomes {3, 4, 5} through the joint configuration of both. If {3, 4, 5} were
//! proposed before the joint one is committed, 4 and 5 could elect a leader with it, while 1 and 2, which
//! have seen neither, elect another.
//!
//! The argument concerns one ensemble id. It assumes that peers follow the protocol, that an interrupted
//! truncation or installation keeps the common prefix (see `log`), and that no disk returns undetected to an
//! earlier state.
//!
//! # Modules
//!
//! Each module imports only those before it.
//!
//! | modules | content |
//! |---|---|
//! | `messages`, `config`, `io`, `step_down` | the vocabulary, and the reasons for which a role ends |
//! | `links` | the connections to the peers, and their statuses |
//! | `liveness` | timeouts and heuristics |
//! | `boot`, `recent_log`, `syncplan`, `history`, `epochs` | **what a server has stored and promised** |
//! | `local_state` | all state that outlives a role |
//! | `membership` | bootstrap, reconfiguration and repair |
//! | `election`, `learner`, `leader` | **the protocol**; start at `leader/sync.rs` |
//! | `roles` | the dispatch of inputs, and the transitions |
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
