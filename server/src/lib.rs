//! Runs a [`Machine`](gamekeeper_core::server::Machine) on sockets, disk and clock.
//!
//! The crate is generic over the runtime, so the simulator runs it unchanged. [`serve()`] starts a
//! server and executes the state machine's outputs in order. The event loop that does this is
//! called the driver. This crate handles framing, flow control and connection identity; it does not
//! interpret frames.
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
//! | [`config`] | addresses and limits |
//! | [`monitor`] | observes events and outputs; can crash the server between two outputs |
//! | [`hello`], [`peer_auth`] | the handshake between peers, and password authentication |
//! | [`wire`] | framing, for clients and between servers |
//! | `records` | encrypts links that are authenticated by password |
//! | [`log`] | log messages for the operator |
//! | `shared` | state shared by a server's tasks, and their events for the driver |
//! | `read_control` | lets the driver pause or end the reading of a connection |
//! | `reader`, `client_reader` | turn received bytes into batches of frames |
//! | `spill` | buffers the input of a client whose requests cannot be handled yet |
//! | `arrivals` | notices the bytes that renew a client's session |
//! | `accept`, `dial` | connection establishment |
//! | `probe` | reads the status of peers for offline commands |
//! | `port` | a listener that follows reconfigurations |
//! | `peer_link` | sends data in parts, so that heartbeats can overtake it |
//! | `pending_links` | limits peer connections that have not completed the hello |
//! | `client_slots` | limits client connections |
//! | `overflow` | serves monitoring commands when no connection slot is left |
//! | `lingering` | sends the remaining output of closed connections |
//! | `write_buffer`, `client_socket` | the write side of a connection; per-client state |
//! | `memory_queue`, `slowness` | the clients that wait for memory, and the deadlines of those that hold it |
//! | `driver` | the event loop that drives the state machine |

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
