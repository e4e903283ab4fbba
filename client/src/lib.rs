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
//!
//! # Example
//!
//! A versioned write does not overwrite a concurrent update. After a lost connection its outcome is
//! unknown, so the caller must decide whether a retry is safe.
//!
//! ```no_run
//! use gamekeeper_client::{Acl, Client, ClientConfig, ClientError, CreateMode, ErrorCode};
//! use gamekeeper_tokio::TokioRuntime;
//!
//! #[tokio::main(flavor = "current_thread")]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let config = ClientConfig::new(vec!["127.0.0.1:2181".parse()?], 30_000);
//!     let (client, _events) = Client::open(&TokioRuntime::new(), config, ());
//!
//!     match client.create("/config", "old", CreateMode::default(), Acl::open()).await {
//!         Ok(_) | Err(ClientError::Server(ErrorCode::NodeExists)) => {}
//!         Err(error) => return Err(error.into()),
//!     }
//!     let (_data, stat) = client.get("/config", false).await?;
//!     match client.set("/config", "new", stat.version).await {
//!         Ok(stat) => println!("wrote version {}", stat.version),
//!         Err(ClientError::Server(ErrorCode::BadVersion)) => println!("another client was first"),
//!         Err(ClientError::ConnectionLoss) => println!("the write may have taken effect"),
//!         Err(error) => return Err(error.into()),
//!     }
//!     client.close().await?;
//!     Ok(())
//! }
//! ```

#![warn(missing_docs)]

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
pub use bytes::Bytes;
pub use error::ClientError;
pub use gamekeeper_protocol::ids::{SessionId, Xid, Zxid};
pub use gamekeeper_protocol::{
    self as protocol, Acl, CreateMode, ErrorCode, EventType, Id, MultiOp, MultiResult, Request,
    Response, Stat, WatcherEvent, WriteRequest, perms,
};
pub use gamekeeper_runtime::Runtime;
pub use handle::{Client, InFlight};
pub use session::{
    ClientConfig, ClientSession, Input, Outcome, Output, Reason, ReceivedEvent, RequestId, Sent,
    State, WatchLists,
};
pub use shared::Events;
pub use tap::Tap;
