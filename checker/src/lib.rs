//! Decides whether a recorded history is consistent with ZooKeeper's guarantees.
//!
//! The checker shares no code with the service that it checks. Its model of a znode tree was
//! written from ZooKeeper's documentation, so a misreading in either the checker or the service
//! shows up as a violation. The checker uses no clock, network or global state: the same history
//! and options always give the same verdict.

pub mod certificate;
pub mod certify;
mod evaluations;
pub mod explain;
pub mod history;
mod model;
mod partial_history;
mod property;
mod replay;
pub mod txnlog;
mod verdict;

pub use evaluations::{Evaluations, Exemption};
pub use history::{Header, History, Record};
pub use replay::{Options, POSSIBLE_VIOLATION, check, check_verified, check_with_certificate};
pub use verdict::{KnownBug, Property, Summary, Verdict, Violation, describe};
