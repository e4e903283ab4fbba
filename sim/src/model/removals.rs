//! The servers that an ensemble has removed.
//!
//! The removals are derived from the members of successive committed configurations. The list of
//! removed servers that a configuration carries is under test, and is not used.

use gamekeeper_core::base::{ServerId, Zxid};
use gamekeeper_core::members::Configuration;
use std::collections::{BTreeMap, BTreeSet};

/// The current and former members of one ensemble.
#[derive(Debug, Default)]
pub struct MembershipHistory {
    /// The zxid of the last configuration that any server has applied.
    configured_at: Zxid,
    members: BTreeSet<ServerId>,
    /// For each former member, the zxid of the first configuration without it.
    pub removed_at: BTreeMap<ServerId, Zxid>,
}

impl MembershipHistory {
    pub(super) fn record(&mut self, applied: &Configuration) {
        if applied.zxid <= self.configured_at {
            return;
        }
        let members = members_of(applied);
        for server in self.members.difference(&members) {
            self.removed_at.insert(*server, applied.zxid);
        }
        self.removed_at.retain(|id, _| !members.contains(id));
        self.members = members;
        self.configured_at = applied.zxid;
    }
}

pub fn members_of(configuration: &Configuration) -> BTreeSet<ServerId> {
    configuration
        .outgoing
        .iter()
        .chain([&configuration.members])
        .flat_map(BTreeMap::keys)
        .copied()
        .collect()
}
