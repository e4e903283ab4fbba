//! The quorum rule. It shares no code with the server's, so that a check does not inherit its bugs.

use gamekeeper_core::base::{ReplicaId, Zxid};
use gamekeeper_core::members::{Configuration, MemberEntries};

/// The admitted participants.
fn voters(members: &MemberEntries) -> impl Iterator<Item = ReplicaId> {
    members.iter().filter_map(|(id, member)| {
        Some(ReplicaId {
            server: *id,
            incarnation: member.incarnation?,
        })
    })
}

/// The members, and in a joint configuration also the outgoing members.
fn sides(configuration: &Configuration) -> impl Iterator<Item = &MemberEntries> {
    configuration
        .outgoing
        .iter()
        .chain([&configuration.members])
}

/// True if more than half of the voters of each side agree.
pub fn is_quorum(configuration: &Configuration, agrees: impl Fn(ReplicaId) -> bool) -> bool {
    sides(configuration)
        .all(|side| 2 * voters(side).filter(|voter| agrees(*voter)).count() > voters(side).count())
}

/// The last zxid that is durable on a quorum.
pub fn commit_index(configuration: &Configuration, durable_on: impl Fn(ReplicaId) -> Zxid) -> Zxid {
    sides(configuration)
        .flat_map(voters)
        .map(&durable_on)
        .filter(|end| is_quorum(configuration, |voter| durable_on(voter) >= *end))
        .max()
        .unwrap_or(Zxid::ZERO)
}
