//! Counts messages between servers by type, so that a sweep can list types that were never
//! delivered.

use crate::model::messages::MessageKind;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use strum::VariantArray;

/// Messages delivered to all servers of a run. Clones share the counts, so that those of a restored
/// copy are included.
#[derive(Clone, Default)]
pub struct MessageCounts(Arc<[AtomicU64; MessageKind::VARIANTS.len()]>);

impl MessageCounts {
    pub fn deliver(&self, kind: MessageKind) {
        self.0[kind as usize - 1].fetch_add(1, Ordering::Relaxed);
    }

    /// The counts by type, omitting types that were never delivered.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        MessageKind::VARIANTS
            .iter()
            .zip(self.0.iter())
            .map(|(name, count)| (name.to_string(), count.load(Ordering::Relaxed)))
            .filter(|(_, count)| *count > 0)
            .collect()
    }
}
