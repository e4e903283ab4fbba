//! Determines which servers an ensemble needs. The corruption budget and the liveness checks use
//! the result.

use super::configuration::{PublishedConfiguration, Replica, majority};
use super::ensembles::Ensembles;
use crate::setup::deployment::{Deployment, Roster};
use crate::setup::exemption::Exemption;
use gamekeeper_core::base::ServerId;
use std::collections::BTreeSet;

/// A set of voters, of which the ensemble needs `needed`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VoterSet {
    /// The voters that still have the incarnation with which they were admitted.
    pub intact: BTreeSet<ServerId>,
    pub needed: usize,
}

impl VoterSet {
    pub fn majority_of(voters: BTreeSet<ServerId>) -> VoterSet {
        VoterSet {
            needed: voters.len() / 2 + 1,
            intact: voters,
        }
    }

    pub fn is_met(&self, is_available: impl Fn(ServerId) -> bool) -> bool {
        self.intact.iter().filter(|id| is_available(**id)).count() >= self.needed
    }
}

/// The voters that the ensemble has, and those that the operator wants.
#[derive(Clone, Copy)]
pub struct Voters<'a> {
    pub(super) ensembles: &'a Ensembles,
    pub(super) deployment: &'a Deployment,
}

impl Voters<'_> {
    fn in_force(&self) -> impl Iterator<Item = &PublishedConfiguration> {
        self.ensembles
            .main()
            .into_iter()
            .flat_map(|ensemble| ensemble.replicas.in_force())
    }

    /// One line for each configuration that may be in force.
    pub fn describe_configurations(&self) -> impl Iterator<Item = String> {
        self.in_force()
            .map(|configuration| format!("configuration: {configuration}"))
    }

    /// True if every configuration that may be in force lists this server.
    pub fn is_member(&self, server: ServerId) -> bool {
        self.in_force().all(|configuration| {
            configuration.observers.contains(&server)
                || configuration
                    .voter_sets
                    .iter()
                    .flatten()
                    .any(|voter| voter.server == server)
        })
    }

    /// True if every configuration that may be in force has this server as its only voter.
    pub fn is_sole_voter(&self, server: ServerId) -> bool {
        let sets = self.voter_sets();
        !sets.is_empty() && sets.iter().all(|set| set.is_met(|id| id == server))
    }

    /// The voters of every configuration that may be in force.
    fn voter_sets(&self) -> Vec<VoterSet> {
        self.voter_sets_among(|_| true)
    }

    fn voter_sets_among(&self, remains: impl Fn(ServerId) -> bool) -> Vec<VoterSet> {
        let main = self.ensembles.main();
        let exists = |replica: &&Replica| main.is_some_and(|main| main.replicas.exists(replica));
        self.in_force()
            .flat_map(|configuration| &configuration.voter_sets)
            .map(|voters| {
                let mut voters = voters.clone();
                voters.retain(|voter| remains(voter.server));
                VoterSet {
                    intact: voters
                        .iter()
                        .filter(exists)
                        .map(|replica| replica.server)
                        .collect(),
                    needed: majority(&voters),
                }
            })
            .collect()
    }

    /// True if the available servers are a quorum after a reconfiguration to `voters`. A remaining
    /// voter that is not admitted does not count, because it may not catch up before the change.
    pub fn survives_change_to(
        &self,
        voters: &BTreeSet<ServerId>,
        is_available: impl Fn(ServerId) -> bool,
    ) -> bool {
        let mut sets = self.voter_sets_among(|id| voters.contains(&id));
        // A set that loses no server is safe, because the leader waits until it has a quorum.
        sets.retain(|set| !set.intact.iter().all(|id| is_available(*id)));
        sets.push(VoterSet::majority_of(voters.clone()));
        sets.iter().all(|set| set.is_met(&is_available))
    }

    /// The servers that must be healthy for the ensemble to make progress.
    pub fn needed_for_progress(&self) -> Vec<VoterSet> {
        let deployment = &self.deployment;
        if self.ensembles.elections() == 0 {
            // Bootstrap needs every listed voter.
            let intact = deployment.desired.voters.clone();
            return vec![VoterSet {
                needed: intact.len(),
                intact,
            }];
        }
        let mut sets = self.voter_sets();
        sets.extend(self.growing_sole_voter_exemption(&sets));
        sets
    }

    /// Why the ensemble need not make progress with these servers, which do not meet
    /// [`Voters::needed_for_progress`] or are not connected.
    pub fn excuse_stall(&self, works: impl Fn(ServerId) -> bool) -> Exemption {
        let sets = self.voter_sets();
        if self.ensembles.elections() == 0 {
            Exemption::Bootstrap
        } else if sets.iter().all(|set| set.is_met(&works))
            && self.growing_sole_voter_exemption(&sets).is_some()
        {
            Exemption::GrowingSoleVoter
        } else {
            Exemption::NoHealthyQuorum
        }
    }

    /// The one case in which a majority of the published participants does not suffice. A sole voter
    /// whose `zoo.cfg` lists other voters must not acknowledge a write on one disk, so it also needs
    /// a majority of those. A listed voter counts only once its own file has the same list.
    fn growing_sole_voter_exemption(&self, published: &[VoterSet]) -> Option<VoterSet> {
        if self.deployment.settings.reconfig_enabled {
            return None;
        }
        let files = &self.deployment.files;
        let listed = published
            .iter()
            .filter(|set| set.needed == 1)
            .flat_map(|set| &set.intact)
            .find(|sole| files[sole].voters().any(|id| id != **sole))
            .map(|sole| &files[sole])?;
        let mut set = VoterSet::majority_of(listed.voters().collect());
        set.intact.retain(|id| files[id].has_same_roles(listed));
        Some(set)
    }

    /// True if every configuration that may be in force has a quorum of intact replicas.
    pub fn has_intact_quorum(&self) -> bool {
        self.voter_sets().iter().all(|set| set.is_met(|_| true))
    }

    /// True if the current and the desired voters keep a quorum without the servers that are lost.
    pub fn survives(&self, is_lost: impl Fn(ServerId) -> bool) -> bool {
        let is_available = |id| !is_lost(id) && !self.deployment.absent.contains(&id);
        self.voter_sets().iter().all(|set| set.is_met(is_available))
            && self.survives_change_to(&self.deployment.desired.voters, is_available)
    }

    /// True if every configuration that may be in force has the desired ids and roles.
    pub fn has_desired_membership(&self) -> bool {
        let Roster { voters, observers } = &self.deployment.desired;
        let has_voters =
            |set: &BTreeSet<Replica>| set.iter().map(|replica| &replica.server).eq(voters);
        let is_desired = |configuration: &PublishedConfiguration| {
            configuration.observers == *observers && configuration.voter_sets.iter().all(has_voters)
        };
        self.ensembles.elections() > 0 && self.in_force().all(is_desired)
    }

    /// True if every voter of every configuration that may be in force has its admitted
    /// incarnation.
    pub fn are_voters_admitted(&self) -> bool {
        let voters = &self.deployment.desired.voters;
        self.voter_sets().iter().all(|set| set.intact == *voters)
    }
}
