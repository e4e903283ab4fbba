//! Runs a [`Machine`](gamekeeper_core::server::Machine) on sockets, disk and clock.
//!
//! It is generic over the runtime, so the simulator runs it unchanged. [`serve()`] opens a server and
//! carries out the machine's outputs in order. Framing, flow control and the identity of connections are
//! handled here; what the frames mean is not known here.
//!
//! ```text
//!  client socket ── reader task ─┐
//!  peer socket ──── reader task ─┤ bounded                ┌─► output buffers ── one write per wake-up
//!  accept, dial ─── short tasks ─┴─ channels ─► driver ◄──┼─► disk operations
//!                                               (machine) └── timer
//! ```
//!
//! | module | what it does |
//! |---|---|
//! | [`config`] | addresses and limits |
//! | [`monitor`] | receives events and outputs; can stop the server between two of them |
//! | [`hello`] | how servers introduce themselves to each other |
//! | [`wire`] | framing, for clients and between servers |
//! | [`log`] | log messages for the operator |
//! | `shared` | what all tasks of a server use, and what they tell the driver |
//! | `read_control` | lets the driver pause or end the reading of a connection |
//! | `reader` | turns what a socket receives into batches of frames |
//! | `accept`, `dial` | how connections are established |
//! | `port` | a listener that follows reconfigurations |
//! | `pending_links` | limits the connections of servers that have not introduced themselves |
//! | `client_slots` | limits clients' connections, and the memory for what they do not read |
//! | `write_buffer`, `client_socket` | the writing side of a connection; what the driver knows of a client's |
//! | `driver` | the loop that runs the machine |

mod accept;
mod client_slots;
mod client_socket;
pub mod config;
mod dial;
mod driver;
pub mod hello;
pub mod log;
pub mod monitor;
mod pending_links;
mod port;
mod read_control;
mod reader;
mod serve;
mod shared;
pub mod wire;
mod write_buffer;

pub use accept::CONNECTIONS_REJECTED;
pub use config::HostConfig;
pub use dial::probe;
pub use driver::Halted;
pub use monitor::{Flow, Monitor, Question};
pub use port::quorum_addr;
pub use serve::{ServeError, serve};
