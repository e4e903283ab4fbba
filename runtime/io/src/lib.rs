//! Disk operations and time as plain values: the outputs and inputs of a sans-I/O state machine.
//! [`simulated`] is an in-memory file system on which tests and the simulator execute them.

pub mod disk;
pub mod simulated;
pub mod time;

pub use disk::{DiskDone, DiskError, DiskLane, DiskOp, DiskRequest, DiskToken, DiskValue};
pub use time::{Mono, Now, earlier};
