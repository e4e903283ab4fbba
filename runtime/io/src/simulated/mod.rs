//! The files of a simulated disk, and their state after a power loss.
//!
//! A [`Store`] tracks visible and durable content separately. It has no clock and makes no random
//! choice of its own: the caller decides when an operation takes effect or fails, and supplies a
//! [`Key`] for the random numbers.

mod key;
mod power_loss;
mod store;

pub use key::{Key, mix};
pub use power_loss::garbage;
pub use store::{Error, PAGE_BYTES, SECTOR_BYTES, Store};
