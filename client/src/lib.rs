//! ZooKeeper client sessions.
//!
//! There are two layers. [`ClientSession`] is the protocol as a pure state machine: it takes an
//! input and the current time, and returns outputs. [`Client`] is what an application uses: a
//! driver task connects the state machine to the runtime, and a [`Tap`] sees all its outputs in
//! order.
//!
//! ```text
//!   Client (handles) ──commands──▶ driver ──Input──▶ ClientSession
//!      ▲  outcomes, events           │ ◀──Output────────┘
//!      └─────────────────────────────┤
//!                                    └── every Output ──▶ Tap
//! ```
//!
//! A request is never sent twice, no decision depends on the wall clock, and sockets and the
//! executor are accessed only through `gamekeeper_runtime`.

mod address;
mod driver;
pub mod error;
pub mod frame;
pub mod handle;
pub mod limits;
pub mod session;
mod shared;
pub mod tap;

pub use address::{Address, Dial};
pub use error::ClientError;
pub use handle::{Client, InFlight};
pub use session::{
    ClientConfig, ClientSession, Input, Outcome, Output, Reason, ReceivedEvent, RequestId, Sent,
    State, WatchLists,
};
pub use shared::Events;
pub use tap::Tap;
