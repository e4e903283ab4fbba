//! The parameters of [`Fault::IoError`](super::Fault::IoError).

use super::KillMode;
use serde::{Deserialize, Serialize};

/// A kind of disk operation.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Debug,
    Serialize,
    Deserialize,
    strum::Display,
    strum::VariantArray,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum DiskOperation {
    Create,
    Write,
    Sync,
    Truncate,
    Rename,
    Delete,
    Read,
    SyncDirectory,
    List,
    /// The measurement of the free space.
    Space,
}

impl DiskOperation {
    /// False for the operations on the whole directory.
    pub fn has_file(self) -> bool {
        !matches!(
            self,
            DiskOperation::SyncDirectory | DiskOperation::List | DiskOperation::Space
        )
    }
}

/// A restart that follows an I/O error. It is skipped if the server is down at that moment.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Restart {
    #[serde(default)]
    pub mode: KillMode,
    /// The time from the error to the kill.
    #[serde(default)]
    pub delay_ms: u64,
}
