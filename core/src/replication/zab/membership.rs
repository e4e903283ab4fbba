//! Who belongs to the ensemble, who votes, and what is a majority. Everything that depends on it asks
//! here.
//!
//! Only voters count in a majority, never observers or unknown servers (ZOOKEEPER-769, ZOOKEEPER-2959).
//!
//! In ZooKeeper: `QuorumVerifier` and `QuorumMaj`.

use crate::base::{DataId, ServerId};
use crate::members::{Configuration, Members};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All servers of an ensemble. While the members change, a quorum needs a majority of the old and one of the
/// next voters.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    voters: BTreeSet<ServerId>,
    /// The directories whose votes count. Those of founders are not listed.
    data: BTreeMap<ServerId, DataId>,
    /// See [`Membership::majorities`].
    majorities: Vec<BTreeSet<ServerId>>,
    observers: BTreeSet<ServerId>,
    /// See [`Configuration::ensemble`].
    pub ensemble: u64,
    /// `host:port` of each server, if the log says it.
    names: BTreeMap<ServerId, Arc<str>>,
}

impl Membership {
    /// # Panics
    /// When there are no voters.
    pub fn new(
        voters: impl IntoIterator<Item = ServerId>,
        observers: impl IntoIterator<Item = ServerId>,
    ) -> Membership {
        let voters: BTreeSet<ServerId> = voters.into_iter().collect();
        let members = Membership {
            majorities: vec![voters.clone()],
            voters,
            data: BTreeMap::new(),
            observers: observers.into_iter().collect(),
            ensemble: 0,
            names: BTreeMap::new(),
        };
        assert!(!members.voters.is_empty(), "an ensemble without voters");
        members
    }

    pub fn of(configuration: &Configuration) -> Membership {
        let (present, next) = (&configuration.members, configuration.next.as_ref());
        let next = next.map(|change| &change.members);
        let mut servers = present.0.clone();
        servers.extend(next.into_iter().flat_map(|next| next.0.clone()));
        let mut voters = present.voters();
        voters.extend(next.map(Members::voters).into_iter().flatten());
        // Who has no data directory, or another one by now, acknowledges nothing. Its place stays.
        let places = |members: &Members| {
            let acknowledges = |id: &ServerId| {
                let data = members.0[id].data;
                data != DataId::NONE && data == servers[id].data
            };
            let place = |id: ServerId| match acknowledges(&id) {
                true => id,
                false => id.without_data(),
            };
            members.voters().into_iter().map(place).collect()
        };
        let majorities = [Some(present), next].into_iter().flatten();
        let majorities = majorities.map(places).collect();
        let others = servers.keys().filter(|id| !voters.contains(id));
        Membership {
            observers: others.copied().collect(),
            data: voters.iter().map(|id| (*id, servers[id].data)).collect(),
            voters,
            majorities,
            ensemble: configuration.ensemble,
            names: servers
                .iter()
                .map(|(id, member)| (*id, member.name().into()))
                .collect(),
        }
    }

    /// The event that reports this configuration.
    pub fn event(&self, since: crate::base::Zxid) -> crate::base::Event {
        crate::base::Event::Members {
            since,
            majorities: self.majorities.clone(),
            data: self.data.clone(),
            observers: self.observers.clone(),
        }
    }

    pub fn name(&self, server: ServerId) -> Option<Arc<str>> {
        self.names.get(&server).cloned()
    }

    /// The voters of whom more than half make a quorum; while the members change, of the present and of the next
    /// ones.
    pub fn majorities(&self) -> &[BTreeSet<ServerId>] {
        &self.majorities
    }

    pub fn contains(&self, server: ServerId) -> bool {
        self.is_voter(server) || self.is_observer(server)
    }

    pub fn is_voter(&self, server: ServerId) -> bool {
        self.voters.contains(&server)
    }

    /// True if the votes and acknowledgements of this server count when it has this directory.
    pub fn counts(&self, server: ServerId, data: DataId) -> bool {
        let voting = self.data.get(&server).unwrap_or(&DataId::FOUNDER);
        self.is_voter(server) && *voting == data
    }

    pub fn is_observer(&self, server: ServerId) -> bool {
        self.observers.contains(&server)
    }

    pub fn voters(&self) -> &BTreeSet<ServerId> {
        &self.voters
    }

    pub fn servers(&self) -> impl Iterator<Item = ServerId> {
        self.voters.union(&self.observers).copied()
    }

    /// True when more than half of the voters are among `servers`.
    pub fn is_quorum(&self, servers: &BTreeSet<ServerId>) -> bool {
        let mut majorities = self.majorities().iter();
        majorities.all(|voters| voters.intersection(servers).count() > voters.len() / 2)
    }

    /// The greatest value that a quorum has reached.
    pub fn reached<T: Ord>(&self, value_of: impl Fn(ServerId) -> T) -> T {
        let majorities = self.majorities().iter();
        let reached = majorities.map(|voters| {
            let mut values: Vec<T> = voters.iter().map(|voter| value_of(*voter)).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.swap_remove(voters.len() / 2)
        });
        reached.min().expect("there is a majority")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn ids(ids: &[u16]) -> BTreeSet<ServerId> {
        ids.iter().map(|id| ServerId(*id)).collect()
    }

    #[test]
    fn half_is_not_a_majority() {
        for (voters, servers, is_quorum) in [
            (&[1, 2, 3, 4][..], &[1, 2][..], false),
            (&[1, 2, 3, 4], &[1, 2, 3], true),
            (&[1], &[1], true),
            // Observers and unknown servers.
            (&[1, 2, 3], &[1, 7, 8, 9], false),
        ] {
            let members = Membership::new(ids(voters), ids(&[7]));
            assert_eq!(members.is_quorum(&ids(servers)), is_quorum, "{servers:?}");
        }
    }

    #[test]
    fn a_change_needs_a_majority_of_both() {
        let text = b"server.1=a:1:2\nnext=0,0\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2";
        let members = Membership::of(&Configuration::parse(text).unwrap());
        for (servers, is_quorum) in [(&[1][..], false), (&[2, 3], false), (&[1, 3], true)] {
            assert_eq!(members.is_quorum(&ids(servers)), is_quorum, "{servers:?}");
        }
        assert_eq!(
            members.reached(|voter| [7, 5, 3][usize::from(voter.0) - 1]),
            5
        );
        assert_eq!(
            members.reached(|voter| [1, 5, 3][usize::from(voter.0) - 1]),
            1
        );
    }

    /// What a majority has reached when voters 1, 2, … have these values.
    fn reached(values: &[u32]) -> u32 {
        let voters = (1..).map(ServerId).take(values.len());
        Membership::new(voters, [ServerId(99)]).reached(|voter| values[usize::from(voter.0) - 1])
    }

    #[test]
    fn the_committed_zxid_is_held_by_a_majority() {
        for (held, committed) in [
            (&[5][..], 5),
            (&[5, 3], 3),
            (&[5, 3, 0], 3),
            (&[5, 5, 0], 5),
            (&[9, 7, 5, 3], 5),
            (&[9, 7, 5, 3, 1], 5),
        ] {
            assert_eq!(reached(held), committed, "{held:?}");
        }
    }

    proptest! {
        /// A slower implementation to compare with: tries every value and counts the voters that
        /// reached it.
        #[test]
        fn agrees_with_counting(held in prop::collection::vec(0_u32..20, 1..8)) {
            let slow = (0..20)
                .rev()
                .find(|v| held.iter().filter(|value| *value >= v).count() > held.len() / 2)
                .unwrap();
            prop_assert_eq!(reached(&held), slow);
        }
    }
}
