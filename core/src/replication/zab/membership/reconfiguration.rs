//! Drafts the configuration that a leader proposes on its own initiative. A new configuration finishes
//! a joint one, adopts the membership in the servers' files, admits a new incarnation, or updates
//! addresses.
//!
//! Safety depends only on which replicas vote next, which this module decides.
//! [`change`](super::change) decides when, and [`addresses`](super::addresses) the rest of the entry.

use super::addresses::refresh_addresses;
use super::change::{Change, choose_change};
use crate::base::{Incarnation, ReplicaId, ServerId};
use crate::members::Configuration;
use crate::replication::zab::local_state::LocalState;
use std::collections::BTreeMap;

/// Drafts the configuration that follows `current`, which must be committed. `synced` are the
/// replicas that are caught up, the leader included, and `admissible` are those of them that may
/// become voters. Returns `None` if nothing has to change, or if the change must wait.
pub fn next_configuration(
    local: &LocalState,
    current: &Configuration,
    synced: &[ReplicaId],
    admissible: &BTreeMap<ServerId, Incarnation>,
) -> Option<Configuration> {
    // Invariant 7. Each draft keeps the incoming voters of `current`, as its only or as its outgoing
    // voters, so it satisfies `Configuration::may_succeed`.
    let mut next = match choose_change(local, current, synced, admissible) {
        Change::Wait => current.clone(),
        Change::Finish => current.finished(),
        Change::Recall(roles) => {
            let wanted = current.joint(&roles, admissible);
            current.finished().with_former_members_of(&wanted)
        }
        Change::Begin(roles) => current.joint(&roles, admissible),
    };
    let has_own_addresses =
        local.has_own_addresses(current) || current.zxid.epoch() == local.epochs.current();
    refresh_addresses(&mut next, has_own_addresses, local, synced);
    (next != *current).then_some(next)
}
