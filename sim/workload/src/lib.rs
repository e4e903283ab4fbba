//! Workloads for the simulator and for real clusters.
//!
//! The workloads are generic over the runtime, so simulated and real clusters get exactly the same
//! requests. A recorder writes a history of what the clients observed, for the checker. A client's
//! requests depend only on its specification, its random stream and the responses.
//!
//! | module | content |
//! |---|---|
//! | [`spec`] | the specification of a workload |
//! | [`mod@run`] | runs the clients of a workload |
//! | `actor` | one client |
//! | `application` | checks the client library against what the application submitted |
//! | `time_limit` | timeouts for a client's waits |
//! | `kinds` | a module for each kind of workload |
//! | [`chroot`] | the subtree in which a run works |
//! | [`recorder`] | records the history |
//! | [`convert`] | from the client's types to the checker's |
//! | [`final_reads`](mod@final_reads) | reads all data from all servers at the end |

mod actor;
mod application;
pub mod chroot;
pub mod convert;
pub mod final_reads;
mod kinds;
pub mod recorder;
mod requests;
pub mod run;
pub mod spec;
mod time_limit;

pub use actor::{Server, Stats, Stop};
pub use chroot::Chroot;
pub use final_reads::{FinalReads, final_reads, final_reads_below};
pub use kinds::acls::USERS;
pub use kinds::caches::bulk_change_bytes;
pub use kinds::costly::COSTLY_ROOTS;
pub use kinds::hostile::CROWD_FRAME_BYTES_MAX;
pub use kinds::logins::SASL_USERS;
pub use kinds::members::{SUPER_CREDENTIALS, super_identity};
pub use kinds::mix::TTL_MS_MAX;
pub use recorder::{
    ConnectionWait, LostConnection, Outstanding, PingingSession, ProtocolError, Recorder,
    SessionRecorder,
};
pub use run::{ClientTask, client_stream, run, run_below, run_client};
pub use spec::{WorkloadKind, WorkloadSpec};
