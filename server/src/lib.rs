//! Runs a [`Machine`](gamekeeper_core::server::Machine) on sockets, disk and clock.
//!
//! The crate is generic over the runtime, so the simulator runs it unchanged. [`serve()`] starts a
//! server and executes the state machine's outputs in order. The event loop that does this is
//! called the driver. This crate handles framing, flow control and connection identity. Of a request it
//! reads only the opcode, to size its memory and to let pings overtake the requests that wait.
//!
//! ```text
//!  client socket ── reader task ─┐
//!  peer socket ──── reader task ─┤ bounded                ┌─► output buffers ── one write per wake-up
//!  accept, dial ─── short tasks ─┴─ channels ─► driver ◄──┼─► disk operations
//!                                               (machine) └── timer
//! ```
//!
//! | module | purpose |
//! |---|---|
//! | [`config`], [`credentials`] | addresses, limits, and the passwords between servers |
//! | [`monitor`] | observes events and outputs; can crash the server between two outputs |
//! | [`wire`] | framing, for clients and between servers |
//! | [`log`] | log messages for the operator |
//! | `outbound`, `lingering` | the output of open connections, and of closed links and four-letter commands |
//! | `clients` | client connections: their input, their queues and the memory policy |
//! | [`peers`] | links between servers |
//! | `port`, `accept` | listeners that follow reconfigurations |
//! | `driver` | the event loop that drives the state machine |
//!
//! The modules form no cycle, and neither of `clients` and `peers` imports the other.

mod accept;
mod clients;
pub mod config;
pub mod credentials;
mod driver;
mod lingering;
pub mod log;
pub mod monitor;
mod outbound;
pub mod peers;
mod port;
mod serve;
pub mod wire;

pub use config::HostConfig;
pub use driver::Halted;
pub use monitor::{Flow, Monitor, Query, Report};
pub use peers::probe::{probe, probe_accepted};
pub use port::quorum_addr;
pub use serve::{ServeError, serve};
