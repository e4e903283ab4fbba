//! The server as a state machine: no I/O, no clock, no threads.
//!
//! A [`server::Server`] takes [`server::Input`]s and returns [`server::Output`]s. The `server`
//! crate, the simulator and the tests all drive it this way. Time is part of the input. Disk
//! operations are outputs with a token, and their completions are inputs. There is no global state
//! and no unordered map is ever iterated, so equal inputs produce equal outputs.
//!
//! The server consists of two state machines that meet at the committed log. Each module depends
//! only on those above it in this table.
//!
//! | module | content |
//! |---|---|
//! | [`jute`], [`proto`] | ZooKeeper's encoding; requests and responses. Both come from the protocol crate. |
//! | [`base`] | identifiers, time, limits, the membership ([`members`]), disk operations, inputs, outputs and events |
//! | [`txn`] | transactions |
//! | [`committed_log`] | the interface between the two state machines |
//! | [`replication`] | replicates the log and persists it |
//! | [`service`] | applies the log, and serves clients |
//! | [`server`] | connects the two state machines |

pub mod base;
pub mod committed_log;
pub mod replication;
pub mod server;
pub mod service;
pub mod txn;

pub use base::members;
pub use gamekeeper_protocol::{self as proto, jute};
