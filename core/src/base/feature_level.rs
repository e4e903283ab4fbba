//! The feature level of an ensemble, which decides what its servers may write to their logs and
//! snapshots. `docs/operating/upgrading.md` has the policy.
//!
//! In Kafka: `metadata.version`. In etcd: the cluster version.

use gamekeeper_protocol::jute::{JuteError, Reader, Writer};
use std::fmt;

/// The tag and the magic number of a snapshot body's first record. They follow the record's length
/// and precede the version in every release.
const SNAPSHOT_BEGIN: &[u8] = b"\x01GKSB";

/// Returns the version of the snapshot body that begins with these bytes, whichever release wrote it.
pub(crate) fn snapshot_body_version(body: &[u8]) -> Option<u32> {
    let version = body.get(4..)?.strip_prefix(SNAPSHOT_BEGIN)?.first_chunk()?;
    Some(u32::from_be_bytes(*version))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level that every release supports.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// Snapshots omit the fields of a node's stat that have their initial values.
    pub const COMPACT_STATS: FeatureLevel = FeatureLevel(2);
    /// The highest level that this release supports.
    pub const LATEST: FeatureLevel = FeatureLevel::COMPACT_STATS;

    /// The version of a snapshot body that is written at this level.
    pub const fn snapshot_version(self) -> i32 {
        self.0 as i32 + 2
    }

    /// Returns the feature level that is required to load a snapshot body. This works even if a
    /// later release wrote the snapshot.
    pub fn of_snapshot(body: &[u8]) -> FeatureLevel {
        snapshot_body_version(body)
            .and_then(FeatureLevel::of_snapshot_version)
            .unwrap_or_default()
    }

    /// The inverse of [`FeatureLevel::snapshot_version`]. The versions before that of the first
    /// level are older than feature levels, and have none.
    pub fn of_snapshot_version(version: u32) -> Option<FeatureLevel> {
        let level = FeatureLevel(version.saturating_sub(2));
        (level >= FeatureLevel::FIRST).then_some(level)
    }

    pub(crate) fn write(self, out: &mut Writer) {
        out.int(self.0 as i32);
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<FeatureLevel, JuteError> {
        match from.int()? {
            level @ 1.. => Ok(FeatureLevel(level as u32)),
            other => Err(JuteError::BadValue(other.into(), "feature level")),
        }
    }
}

impl Default for FeatureLevel {
    fn default() -> FeatureLevel {
        FeatureLevel::FIRST
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
