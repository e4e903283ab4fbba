//! What the lanes of a disk pass their operations to.

use gamekeeper_io::{DiskError, DiskOp, DiskValue};
use std::fmt::Debug;
use std::path::PathBuf;

/// Executes operations, and may block. The threads of all lanes call it concurrently.
pub trait Executor: Debug + Send + Sync {
    /// # Errors
    /// If the operation has failed.
    fn execute(&self, op: &DiskOp) -> Result<DiskValue, DiskError>;

    fn path_of(&self, name: &str) -> PathBuf;

    /// Runs once, after the last operation.
    fn close(&self) {}
}

/// The files that an operation uses.
pub(super) fn names_of(op: &DiskOp) -> Vec<&str> {
    match op {
        DiskOp::Create { file }
        | DiskOp::Write { file, .. }
        | DiskOp::Sync { file }
        | DiskOp::Truncate { file, .. }
        | DiskOp::Delete { file }
        | DiskOp::Read { file, .. } => vec![file],
        DiskOp::Rename { from, to } => vec![from, to],
        DiskOp::SyncDir | DiskOp::List | DiskOp::Space => vec![],
    }
}
