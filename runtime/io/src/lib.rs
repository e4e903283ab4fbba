//! Disk operations and time as plain values: the outputs and inputs of a sans-I/O state machine.

pub mod disk;
pub mod time;

pub use disk::{DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue};
pub use time::{Mono, Now, earlier};
