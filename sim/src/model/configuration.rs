//! The simulator's own model of configurations and quorums. It shares no quorum rule with the server.
//!
//! The voters are the participants in the text of `/zookeeper/config`, because an operator counts
//! those when deciding how many servers may fail.

use gamekeeper_core::base::{Epoch, ServerId, Zxid};
use gamekeeper_core::members::{Configuration, MemberEntries, id_list};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::iter::zip;

/// A server id and the incarnation of its data directory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Replica {
    pub server: ServerId,
    /// `None` for a voter whose incarnation the configuration does not know.
    pub incarnation: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PublishedConfiguration {
    /// The voters; in a joint configuration the outgoing and the incoming ones.
    pub voter_sets: Vec<BTreeSet<Replica>>,
    pub observers: BTreeSet<ServerId>,
    /// For each set of voters, the requested ones that are not admitted yet. They do not vote, and
    /// are published as observers.
    unadmitted: Vec<BTreeSet<ServerId>>,
}

impl PublishedConfiguration {
    pub fn of(reported: &Configuration) -> PublishedConfiguration {
        let mut configuration = PublishedConfiguration {
            voter_sets: Vec::new(),
            observers: BTreeSet::new(),
            unadmitted: Vec::new(),
        };
        for members in reported.outgoing.iter().chain([&reported.members]) {
            let text = published(reported, members);
            let replica = |server| Replica {
                server,
                incarnation: members[&server].incarnation.map(|id| id.to_wire() as u64),
            };
            // A standalone server publishes nothing.
            let voters = if text.is_empty() {
                members.keys().copied().map(replica).collect()
            } else {
                with_role(&text, ":participant").map(replica).collect()
            };
            configuration.voter_sets.push(voters);
            configuration.observers = with_role(&text, ":observer").collect();
            let mut unadmitted = configuration.observers.clone();
            unadmitted.retain(|server| !members[server].observes);
            configuration.unadmitted.push(unadmitted);
        }
        configuration
    }

    /// True if `holds` is true for a majority of each set of voters.
    pub fn is_quorum(&self, holds: impl Fn(&Replica) -> bool) -> bool {
        self.voter_sets
            .iter()
            .all(|voters| voters.iter().filter(|voter| holds(voter)).count() >= majority(voters))
    }
}

/// The text of `/zookeeper/config` while `members` are the only members.
fn published(reported: &Configuration, members: &MemberEntries) -> String {
    Configuration::first(reported.zxid, reported.ensemble, members.clone()).text()
}

/// The servers whose line in the text of `/zookeeper/config` has this role.
fn with_role(text: &str, role: &str) -> impl Iterator<Item = ServerId> {
    text.lines().filter_map(move |line| {
        let (id, rest) = line.strip_prefix("server.")?.split_once('=')?;
        if !rest.contains(role) {
            return None;
        }
        id.parse().ok().map(ServerId)
    })
}

/// The size of a majority of these voters.
pub fn majority(voters: &BTreeSet<Replica>) -> usize {
    voters.len() / 2 + 1
}

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.incarnation {
            Some(incarnation) => write!(f, "{}/{incarnation:x}", self.server),
            None => write!(f, "{}/unknown", self.server),
        }
    }
}

impl fmt::Display for PublishedConfiguration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&ReplicaNames::new(&BTreeSet::new(), [self]).describe(self))
    }
}

/// Formats the replicas of one verdict, with an incarnation only where a server has several.
pub struct ReplicaNames(BTreeSet<Replica>);

impl ReplicaNames {
    /// Takes all replicas and configurations that the verdict names.
    pub fn new<'c>(
        replicas: &BTreeSet<Replica>,
        configurations: impl IntoIterator<Item = &'c PublishedConfiguration>,
    ) -> ReplicaNames {
        let mut all = replicas.clone();
        for configuration in configurations {
            all.extend(configuration.voter_sets.iter().flatten());
        }
        ReplicaNames(all)
    }

    fn name(&self, replica: &Replica) -> String {
        let is_namesake = |other: &Replica| other.server == replica.server && other != replica;
        if self.0.iter().any(is_namesake) {
            replica.to_string()
        } else {
            replica.server.to_string()
        }
    }

    /// Formats replicas as `[1,2/77ab]`.
    pub fn list(&self, replicas: &BTreeSet<Replica>) -> String {
        let names = replicas.iter().map(|replica| self.name(replica));
        format!("[{}]", Vec::from_iter(names).join(","))
    }

    /// Formats a configuration as the server's log does: `voters=[1,2 (not admitted)] observers=[3]`.
    /// A joint configuration has the outgoing and the incoming voters.
    pub fn describe(&self, configuration: &PublishedConfiguration) -> String {
        let mut lists = Vec::new();
        let mut observers = configuration.observers.clone();
        for (voters, unadmitted) in zip(&configuration.voter_sets, &configuration.unadmitted) {
            let mut names = BTreeMap::new();
            names.extend(voters.iter().map(|voter| (voter.server, self.name(voter))));
            names.extend(
                unadmitted
                    .iter()
                    .map(|id| (*id, format!("{id} (not admitted)"))),
            );
            lists.push(format!(
                "[{}]",
                Vec::from_iter(names.into_values()).join(",")
            ));
        }
        if let Some(unadmitted) = configuration.unadmitted.last() {
            observers.retain(|id| !unadmitted.contains(id));
        }
        let mut text = format!("voters={}", lists.join(" and "));
        if !observers.is_empty() {
            text += &format!(" observers={}", id_list(&observers));
        }
        text
    }
}

/// All logs of an ensemble as one tree. An epoch continues the history with which its leader was
/// established, so the last zxid of a log determines all of its entries.
#[derive(Debug, Default)]
pub struct LogTree {
    /// The last zxid before each established epoch.
    pub(super) parents: BTreeMap<Epoch, Zxid>,
    pub(super) configurations: BTreeMap<Zxid, PublishedConfiguration>,
}

impl LogTree {
    /// The last zxid of each epoch in the log that ends at `last`, newest first.
    fn epoch_ends(&self, last: Zxid) -> impl Iterator<Item = Zxid> {
        let parent = |end: &Zxid| self.parents.get(&end.epoch()).copied().filter(|p| p < end);
        std::iter::successors(Some(last), parent)
    }

    pub fn is_established(&self, epoch: Epoch) -> bool {
        self.parents.contains_key(&epoch)
    }

    pub fn has_had_leader(&self) -> bool {
        !self.parents.is_empty()
    }

    /// The last configuration entry in the log that ends at `last`.
    pub fn configuration_at(&self, last: Zxid) -> Option<(&Zxid, &PublishedConfiguration)> {
        let in_epoch = |end: Zxid| {
            self.configurations
                .range(Zxid::new(end.epoch(), 0)..=end)
                .next_back()
        };
        self.epoch_ends(last).find_map(in_epoch)
    }

    /// The last entry that the logs ending at `a` and at `b` have in common.
    pub fn common_prefix(&self, a: Zxid, b: Zxid) -> Zxid {
        let shared = |end: Zxid| {
            let other = self
                .epoch_ends(b)
                .find(|other| other.epoch() <= end.epoch())?;
            (other.epoch() == end.epoch()).then(|| end.min(other))
        };
        self.epoch_ends(a).find_map(shared).unwrap_or(Zxid::ZERO)
    }
}
