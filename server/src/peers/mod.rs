//! Links between servers.
//!
//! | module | purpose |
//! |---|---|
//! | `accept`, `dial`, `addresses` | establish a link |
//! | [`hello`], `auth`, `records` | the handshake, password authentication, and encryption |
//! | `guess` | the end of the handshake at a cached address or a source address |
//! | `pending` | limits the connections that have not completed the hello |
//! | `reader`, `read_ahead` | the task that turns received bytes into batches of frames |
//! | `link` | the driver's end, which sends data in parts so that heartbeats can overtake it |
//! | `shared` | what the tasks share, and their events for the driver |
//! | `error`, `log` | failures |
//! | `probe` | reads the status of peers for offline commands |

pub(crate) mod accept;
mod addresses;
mod auth;
pub(crate) mod dial;
mod error;
mod guess;
pub mod hello;
pub(crate) mod link;
mod log;
pub(crate) mod pending;
pub(crate) mod probe;
pub(crate) mod read_ahead;
mod reader;
mod records;
mod shared;

pub(crate) use shared::{LinkEvent, Shared};
