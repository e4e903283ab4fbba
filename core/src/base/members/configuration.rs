//! The configuration in the log: the ensemble id, the membership, and the definition of a quorum.
//!
//! A joint configuration has two *sides*, the incoming and the outgoing members; any other
//! configuration has one. A *draft* is a configuration that has not been proposed yet. A member's
//! *line* is its `server.N` line, and its *file* is its `zoo.cfg`.
//!
//! `docs/internals/zab.md` has the safety argument. In Raft: section 6, joint consensus. In etcd:
//! `quorum.JointConfig`.

use super::{Member, Members, Roles};
use crate::base::limits::MEMBERS_MAX;
use crate::base::{EnsembleId, FeatureLevel, Incarnation, ProcessId, ReplicaId, ServerId, Zxid};
use gamekeeper_protocol::jute::{JuteError, Reader, Writer};
use std::collections::BTreeMap;

/// How many earlier ensemble ids a recovered ensemble remembers.
const RETIRED_MAX: usize = 8;
/// The line that is published for a member whose address is unknown. The name never resolves
/// (RFC 2606), and ZooKeeper's parser requires two different ports.
const UNKNOWN_ADDRESS: &str = "unknown.invalid:0:1";

/// What a configuration records about one member: its role, its incarnation and its address.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemberEntry {
    /// True if the operator has requested an observer.
    pub observes: bool,
    /// The incarnation that votes. Observers have none. A requested participant has none either,
    /// and is published as an observer, until it has caught up and the leader has admitted it.
    pub incarnation: Option<Incarnation>,
    /// The member's addresses, if they are known.
    pub line: Option<Member>,
    /// True if a `reconfig` request set `line`, which then overrides the line in each server's
    /// file. Otherwise `line` was copied from one file and may not be valid on other hosts, for
    /// example behind NAT.
    pub is_requested: bool,
}

pub type MemberEntries = BTreeMap<ServerId, MemberEntry>;

/// A server that was removed from the ensemble.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FormerMember {
    pub server: ServerId,
    /// The server's last `server.N` line. The address is used only to check the server's
    /// certificate, and is never dialled.
    pub line: Option<Member>,
}

/// The bits of a configuration's flags.
const IS_JOINT: u8 = 1;
const HAS_REMOVED: u8 = 2;
const HAS_LEVEL: u8 = 4;
const HAS_DEPLOYMENT: u8 = 8;

/// The content of a configuration entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Configuration {
    /// The zxid of the entry. Until a draft is proposed, this is the zxid of the entry that it replaces.
    pub zxid: Zxid,
    /// The version that clients see: the zxid of the last entry that changed `/zookeeper/config`.
    pub version: Zxid,
    pub ensemble: EnsembleId,
    /// Identifies the deployment whose addresses these are, by the last process that took all of
    /// them from the files. A restored copy keeps the ensemble id, but replaces this one.
    pub deployment: Option<ProcessId>,
    /// The ensembles that `gamekeeper recover` replaced with this one, oldest first.
    pub retired: Vec<EnsembleId>,
    /// The feature level. Bootstrap chooses it, only the operator raises it, and it never decreases.
    pub level: FeatureLevel,
    /// The members. In a joint configuration these are the incoming members.
    pub members: MemberEntries,
    /// The previous members, in a joint configuration.
    pub outgoing: Option<MemberEntries>,
    /// The last [`MEMBERS_MAX`] servers that were removed and have not become voters again, oldest
    /// first.
    pub removed: Vec<FormerMember>,
}

impl Configuration {
    /// The first configuration of an ensemble.
    pub fn first(zxid: Zxid, ensemble: EnsembleId, members: MemberEntries) -> Configuration {
        Configuration {
            zxid,
            version: zxid,
            ensemble,
            deployment: None,
            retired: Vec::new(),
            level: FeatureLevel::FIRST,
            members,
            outgoing: None,
            removed: Vec::new(),
        }
    }

    /// The first configuration of an ensemble that replaces this one and has `survivor` as its only member.
    pub fn successor(&self, zxid: Zxid, id: EnsembleId, survivor: ReplicaId) -> Configuration {
        let member = MemberEntry {
            incarnation: Some(survivor.incarnation),
            ..MemberEntry::default()
        };
        let kept = self.retired.len().saturating_sub(RETIRED_MAX - 1);
        let mut removed = self.removed.clone();
        removed.retain(|former| former.server != survivor.server);
        Configuration {
            removed,
            level: self.level,
            retired: [&self.retired[kept..], &[self.ensemble]].concat(),
            ..Configuration::first(zxid, id, [(survivor.server, member)].into())
        }
    }

    /// True if a leader may append this configuration to a log whose last configuration is `last`,
    /// and whose last committed one is `committed`. The leader's epoch must be established.
    ///
    /// Only the voting replicas of each side matter, so observers, addresses and the feature level
    /// may change at any time. The rule makes the incoming voters of `committed` a side of every
    /// configuration that can follow it uncommitted, in any log. Any two of their quorums therefore
    /// share a replica.
    ///
    /// In etcd: `confchange.Changer`, and the check of `pendingConfIndex`.
    pub fn may_succeed(&self, last: &Configuration, committed: &Configuration) -> bool {
        if self.has_same_voters(last) {
            return true;
        }
        // Until the previous change is committed, a quorum of the voters before it can elect a leader
        // that lacks it. Two changes on, a quorum need not meet that one: both would commit, and one
        // of them would lose its acknowledged writes.
        let is_previous_committed = last.has_same_voters(committed);
        // Until this change is committed, `last` can elect a leader too. Without a majority of its
        // incoming voters, a quorum of this configuration could again commit beside that leader's.
        let kept = self.outgoing.as_ref().unwrap_or(&self.members);
        let keeps_incoming_voters = voters(kept).eq(voters(&last.members));
        is_previous_committed && keeps_incoming_voters
    }

    /// True if both configurations have the same sides, with the same voting replicas.
    fn has_same_voters(&self, other: &Configuration) -> bool {
        let mut pairs = self.sides().zip(other.sides());
        self.is_joint() == other.is_joint() && pairs.all(|(a, b)| voters(a).eq(voters(b)))
    }

    /// Drafts the joint configuration that leads to `roles`. `synced` lists the replicas that are
    /// caught up. A voter in that list gets the incarnation listed there, and any other voter keeps
    /// its current one.
    pub fn joint(&self, roles: &Roles, synced: &BTreeMap<ServerId, Incarnation>) -> Configuration {
        let member = |id: &ServerId| {
            let old = self.members.get(id).cloned().unwrap_or_default();
            let observes = !roles.voters.contains(id);
            let incarnation = synced.get(id).copied().or(old.incarnation);
            let member = MemberEntry {
                observes,
                incarnation: if observes { None } else { incarnation },
                line: old.line.map(|line| Member { observes, ..line }),
                ..old
            };
            (*id, member)
        };
        Configuration {
            members: roles.voters.union(&roles.observers).map(member).collect(),
            outgoing: Some(self.members.clone()),
            ..self.clone()
        }
    }

    /// Drafts the final configuration of a joint one, which has only the incoming members. For any
    /// other configuration, this is a copy.
    pub fn finished(&self) -> Configuration {
        Configuration {
            outgoing: None,
            ..self.clone()
        }
    }

    /// Drafts the configuration that adds the removed servers of `draft` again, as observers. They
    /// can catch up only after this step.
    pub fn with_former_members_of(&self, draft: &Configuration) -> Configuration {
        let mut next = self.clone();
        for (id, member) in draft
            .members
            .iter()
            .filter(|(id, _)| self.was_removed(**id))
        {
            let observes = true;
            let line = member.line.clone();
            next.members.entry(*id).or_insert(MemberEntry {
                observes,
                incarnation: None,
                line: line.map(|line| Member { observes, ..line }),
                ..*member
            });
        }
        next
    }

    /// Turns a draft into the entry at `zxid`, which follows `previous`.
    pub fn numbered(mut self, zxid: Zxid, previous: &Configuration) -> Configuration {
        self.zxid = zxid;
        if self.lines() != previous.lines() {
            self.version = zxid;
        }
        let mut removed = previous.removed.clone();
        let members = previous.sides().flatten();
        for (&server, member) in members.filter(|(server, _)| self.member(**server).is_none()) {
            let line = member.line.clone();
            removed.retain(|former| former.server != server);
            removed.push(FormerMember { server, line });
        }
        removed.retain(|former| voters(&self.members).all(|voter| voter.server != former.server));
        self.removed = removed.split_off(removed.len().saturating_sub(MEMBERS_MAX));
        self
    }

    /// True if the server was removed and has not become a voter again. It may have rejoined as a
    /// member that does not vote.
    pub fn was_removed(&self, server: ServerId) -> bool {
        self.removed.iter().any(|former| former.server == server)
    }

    /// The incoming members, then the outgoing members of a joint configuration.
    pub fn sides(&self) -> impl Iterator<Item = &MemberEntries> {
        // A quorum needs a majority of both sides. The old and the new majority could otherwise be
        // disjoint, and commit different entries (invariants 4 and 6 of Zab).
        std::iter::once(&self.members).chain(&self.outgoing)
    }

    pub fn is_joint(&self) -> bool {
        self.outgoing.is_some()
    }

    /// The entry of a member. If the member is on both sides, this is its incoming entry.
    pub fn member(&self, server: ServerId) -> Option<&MemberEntry> {
        self.sides().find_map(|members| members.get(&server))
    }

    /// The ids and roles of the incoming members.
    pub fn roles(&self) -> Roles {
        self.members
            .iter()
            .map(|(id, member)| (*id, member.observes))
            .collect()
    }

    /// True if the replica is a voter. In a joint configuration, it may be on either side.
    pub fn is_voter(&self, replica: ReplicaId) -> bool {
        self.sides().any(|members| has_voter(members, replica))
    }

    /// True if the replica is a voter. In a joint configuration, it must be on both sides.
    pub fn is_full_voter(&self, replica: ReplicaId) -> bool {
        self.sides().all(|members| has_voter(members, replica))
    }

    /// True if the replica is a quorum by itself.
    pub fn is_sole_voter(&self, replica: ReplicaId) -> bool {
        self.is_quorum(|voter| voter == replica)
    }

    /// True if the replicas for which `agrees` holds are a majority of the voters on every side.
    pub fn is_quorum(&self, agrees: impl Fn(ReplicaId) -> bool) -> bool {
        self.quorum_value(agrees)
    }

    /// True if these two replicas are a quorum. Unlike [`Self::is_quorum`], this does not allocate.
    pub fn is_quorum_of_two(&self, pair: [ReplicaId; 2]) -> bool {
        self.sides().all(|members| {
            let votes = voters(members).filter(|voter| pair.contains(voter)).count();
            2 * votes > voters(members).count()
        })
    }

    /// The greatest value `v` such that `value_of` is at least `v` for a quorum. For example, given
    /// each voter's last acknowledged zxid, this is the commit index.
    pub fn quorum_value<T: Ord>(&self, value_of: impl Fn(ReplicaId) -> T) -> T {
        let reached = self.sides().map(|members| {
            // A voter is a server id with an incarnation. An observer, or a server that has lost
            // its disk, would complete quorums that share no data with earlier ones.
            let mut values: Vec<T> = voters(members).map(&value_of).collect();
            values.sort_unstable();
            values.swap_remove((values.len() - 1) / 2)
        });
        reached.min().expect("there is at least one side")
    }

    /// The server lines that clients see. The participants are exactly the voters. During joint
    /// consensus these are the outgoing members, so clients see a reconfiguration only once it
    /// reaches its final configuration. A standalone server has no lines.
    pub fn lines(&self) -> Members {
        let members = self.outgoing.as_ref().unwrap_or(&self.members);
        let unknown = || {
            if members.len() > 1 {
                Member::parse(UNKNOWN_ADDRESS)
            } else {
                None
            }
        };
        let lines = members.iter().filter_map(|(id, member)| {
            let line = member.line.clone().or_else(unknown)?;
            let observes = member.incarnation.is_none();
            Some((*id, Member { observes, ..line }))
        });
        Members(lines.collect())
    }

    /// The content of `/zookeeper/config`.
    pub fn text(&self) -> String {
        self.lines().text(self.version)
    }

    /// Encodes the configuration as described in `docs/internals/formats.md`.
    pub fn write(&self, out: &mut Writer) {
        out.long(self.zxid.to_wire());
        out.long(self.version.to_wire());
        out.long(self.ensemble.to_wire());
        out.vector(&self.retired, |out, id| out.long(id.to_wire()));
        let has_removed = !self.removed.is_empty();
        let has_level = self.level > FeatureLevel::FIRST;
        out.byte(
            u8::from(self.is_joint()) * IS_JOINT
                + u8::from(has_removed) * HAS_REMOVED
                + u8::from(has_level) * HAS_LEVEL
                + u8::from(self.deployment.is_some()) * HAS_DEPLOYMENT,
        );
        if has_level {
            self.level.write(out);
        }
        if let Some(deployment) = self.deployment {
            out.long(deployment.to_wire());
        }
        for members in self.sides() {
            out.count(members.len());
            for (id, member) in members {
                out.int(id.0.into());
                member.write(out);
            }
        }
        if has_removed {
            out.vector(&self.removed, |out, former| {
                out.int(former.server.0.into());
                write_line(former.line.as_ref(), out);
            });
        }
    }

    /// Decodes only the feature level. The fields up to the level are the same in every release.
    ///
    /// # Errors
    /// If those fields are malformed.
    pub fn read_level(from: &mut Reader<'_>) -> Result<FeatureLevel, JuteError> {
        from.take(3 * 8)?;
        from.vector(|from| from.long())?;
        Ok(read_flags(from)?.1)
    }

    /// Decodes what [`Configuration::write`] wrote.
    ///
    /// # Errors
    /// If the bytes are malformed or a side has no voter.
    pub fn read(from: &mut Reader<'_>) -> Result<Configuration, JuteError> {
        let zxid = Zxid::from_wire(from.long()?);
        let version = Zxid::from_wire(from.long()?);
        let read_id = |from: &mut Reader<'_>| {
            EnsembleId::from_wire(from.long()?).ok_or(JuteError::BadValue(0, "ensemble id"))
        };
        let ensemble = read_id(from)?;
        let retired = from.vector(read_id)?.unwrap_or_default();
        let (flags, level) = read_flags(from)?;
        if flags & !(IS_JOINT | HAS_REMOVED | HAS_LEVEL | HAS_DEPLOYMENT) != 0 {
            return Err(JuteError::BadValue(flags.into(), "configuration flags"));
        }
        let is_joint = flags & IS_JOINT != 0;
        let has_removed = flags & HAS_REMOVED != 0;
        let deployment = (flags & HAS_DEPLOYMENT != 0)
            .then(|| from.long())
            .transpose()?;
        let read_former = |from: &mut Reader<'_>| {
            let server = ServerId::read(from)?;
            let line = read_line(from)?;
            Ok(FormerMember { server, line })
        };
        Ok(Configuration {
            zxid,
            version,
            ensemble,
            retired,
            level,
            deployment: deployment.and_then(ProcessId::from_wire),
            members: read_members(from)?,
            outgoing: is_joint.then(|| read_members(from)).transpose()?,
            removed: if has_removed {
                from.vector(read_former)?.unwrap_or_default()
            } else {
                Vec::new()
            },
        })
    }
}

impl MemberEntry {
    fn write(&self, out: &mut Writer) {
        out.bool(self.observes);
        out.long(self.incarnation.map_or(0, Incarnation::to_wire));
        write_line(self.line.as_ref(), out);
        out.bool(self.is_requested);
        out.count(0);
    }

    fn read(from: &mut Reader<'_>) -> Result<MemberEntry, JuteError> {
        let observes = from.bool()?;
        let incarnation = Incarnation::from_wire(from.long()?);
        let member = MemberEntry {
            observes,
            incarnation: if observes { None } else { incarnation },
            line: read_line(from)?,
            is_requested: from.bool()?,
        };
        // This list is unused, but it is part of the log's format and of the peer protocol.
        from.vector(|from| from.long())?;
        Ok(member)
    }
}

fn read_flags(from: &mut Reader<'_>) -> Result<(u8, FeatureLevel), JuteError> {
    let flags = from.byte()?;
    let level = (flags & HAS_LEVEL != 0).then(|| FeatureLevel::read(from));
    Ok((flags, level.transpose()?.unwrap_or_default()))
}

fn write_line(line: Option<&Member>, out: &mut Writer) {
    out.bool(line.is_some());
    if let Some(line) = line {
        out.string(&line.to_string());
    }
}

fn read_line(from: &mut Reader<'_>) -> Result<Option<Member>, JuteError> {
    from.bool()?.then(|| Member::read(from)).transpose()
}

/// The voting replicas of one side.
fn voters(members: &MemberEntries) -> impl Iterator<Item = ReplicaId> {
    members.iter().filter_map(|(&server, member)| {
        let incarnation = member.incarnation?;
        Some(ReplicaId {
            server,
            incarnation,
        })
    })
}

fn has_voter(members: &MemberEntries, replica: ReplicaId) -> bool {
    let incarnation = members
        .get(&replica.server)
        .and_then(|member| member.incarnation);
    incarnation.is_some_and(|incarnation| {
        replica
            == ReplicaId {
                incarnation,
                ..replica
            }
    })
}

fn read_members(from: &mut Reader<'_>) -> Result<MemberEntries, JuteError> {
    let members = from.vector(|from| Ok((ServerId::read(from)?, MemberEntry::read(from)?)))?;
    let members: MemberEntries = members.unwrap_or_default().into_iter().collect();
    if voters(&members).next().is_none() {
        return Err(JuteError::BadValue(0, "number of voters"));
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn replica(server: u16, incarnation: u64) -> ReplicaId {
        ReplicaId {
            server: ServerId(server),
            incarnation: Incarnation::new(incarnation),
        }
    }

    /// Every voter has incarnation 1.
    fn configuration(voters: u16, observers: u16) -> Configuration {
        let member = |(id, line): (ServerId, Member)| {
            let member = MemberEntry {
                observes: line.observes,
                incarnation: (!line.observes).then(|| Incarnation::new(1)),
                line: Some(line),
                is_requested: id.0 == 1,
            };
            (id, member)
        };
        let members = Members::numbered(voters, observers)
            .0
            .into_iter()
            .map(member);
        Configuration::first(Zxid(1), EnsembleId::new(9), members.collect())
    }

    fn is_quorum(configuration: &Configuration, replicas: &[(u16, u64)]) -> bool {
        configuration.is_quorum(|voter| replicas.iter().any(|(s, i)| replica(*s, *i) == voter))
    }

    #[test]
    fn a_quorum_is_a_majority_of_the_voting_replicas() {
        let four = configuration(4, 1);
        assert!(is_quorum(&four, &[(1, 1), (2, 1), (3, 1)]));
        assert!(!is_quorum(&four, &[(1, 1), (2, 1)]), "half");
        assert!(!is_quorum(&four, &[(1, 1), (2, 1), (5, 1)]), "observer");
        assert!(!is_quorum(&four, &[(1, 1), (2, 1), (3, 2)]), "new disk");
    }

    #[test]
    fn a_joint_configuration_needs_both_majorities() {
        let synced = [(ServerId(2), Incarnation::new(1))].into();
        let joint = configuration(1, 0).joint(&Members::numbered(3, 0).roles(), &synced);
        assert!(is_quorum(&joint, &[(1, 1), (2, 1)]));
        assert!(!is_quorum(&joint, &[(2, 1), (3, 1)]));
        assert!(!is_quorum(&joint, &[(1, 1), (3, 1)]), "3 is not admitted");
    }

    #[test]
    fn a_voter_that_is_not_admitted_does_not_enlarge_the_quorum() {
        let joint = configuration(3, 0).joint(&Members::numbered(4, 0).roles(), &BTreeMap::new());
        assert!(is_quorum(&joint, &[(1, 1), (2, 1)]));
    }

    #[test]
    fn the_published_participants_are_the_voters() {
        let mut three = configuration(3, 0);
        three.members.get_mut(&ServerId(2)).unwrap().line = None;
        three.members.get_mut(&ServerId(3)).unwrap().incarnation = None;
        let expected = "server.1=s1:2888:3888:participant\nserver.2=unknown.invalid:0:1:participant\n\
                        server.3=s3:2888:3888:observer\nversion=1";
        assert_eq!(three.text(), expected);
    }

    #[test]
    fn a_new_incarnation_does_not_count_in_the_majority_that_admits_it() {
        let old = configuration(3, 0);
        let joint = old.joint(&old.roles(), &[(ServerId(3), Incarnation::new(2))].into());
        assert!(!is_quorum(&joint, &[(1, 1), (3, 2)]));
        assert!(is_quorum(&joint, &[(1, 1), (2, 1)]));
    }

    /// Every set of voters in which each server has no vote, or one of two incarnations.
    fn all_sides(servers: u16) -> Vec<MemberEntries> {
        let mut sides = vec![MemberEntries::new()];
        for server in (1..=servers).map(ServerId) {
            for side in sides.clone() {
                for incarnation in [1, 2] {
                    let member = MemberEntry {
                        incarnation: Some(Incarnation::new(incarnation)),
                        ..MemberEntry::default()
                    };
                    let mut larger = side.clone();
                    larger.insert(server, member);
                    sides.push(larger);
                }
            }
        }
        sides.retain(|side| !side.is_empty());
        sides
    }

    /// A configuration, and whether each subset of the replicas is a quorum of it. The index of a
    /// subset has a bit for each replica.
    struct Quorums {
        configuration: Configuration,
        is_quorum: Vec<bool>,
    }

    impl Quorums {
        fn of_all_configurations(servers: u16) -> Vec<Quorums> {
            let bit = |voter: ReplicaId| {
                let is_second = voter.incarnation == Incarnation::new(2);
                1 << (2 * (voter.server.0 - 1) + u16::from(is_second))
            };
            let sides = all_sides(servers);
            let mut all = Vec::new();
            for members in &sides {
                for outgoing in sides.iter().cloned().map(Some).chain([None]) {
                    let configuration = Configuration {
                        outgoing,
                        ..Configuration::first(Zxid(1), EnsembleId::new(9), members.clone())
                    };
                    let is_quorum = (0..1_u32 << (2 * servers))
                        .map(|subset| configuration.is_quorum(|voter| subset & bit(voter) != 0))
                        .collect();
                    all.push(Quorums {
                        configuration,
                        is_quorum,
                    });
                }
            }
            all
        }

        #[track_caller]
        fn assert_intersect(&self, other: &Quorums) {
            // In reverse order, each subset meets its complement.
            let mut partitions = self.is_quorum.iter().zip(other.is_quorum.iter().rev());
            assert!(
                !partitions.any(|(one, rest)| *one && *rest),
                "disjoint quorums: {:?} and {:?}",
                self.configuration,
                other.configuration
            );
        }
    }

    #[test]
    fn quorums_intersect_in_all_chains_of_uncommitted_configurations() {
        let servers = gamekeeper_testing::size(2, 3);
        let all = Quorums::of_all_configurations(servers);
        let successors = |last: &Quorums, committed: &Quorums| {
            Vec::from_iter(all.iter().filter(|next| {
                next.configuration
                    .may_succeed(&last.configuration, &committed.configuration)
            }))
        };
        for committed in &all {
            let firsts = successors(committed, committed);
            // A copy, a joint configuration for each set of voters, and a final configuration.
            assert!(firsts.len() > all_sides(servers).len());
            for first in &firsts {
                committed.assert_intersect(first);
                for second in successors(first, committed) {
                    committed.assert_intersect(second);
                    // A longer chain therefore has no other voters than these.
                    let base = &committed.configuration;
                    assert!(second.configuration.may_succeed(base, base));
                    // Another leader may have continued `committed` with any of the others.
                    for other in &firsts {
                        other.assert_intersect(second);
                    }
                }
            }
        }
    }

    #[test]
    fn only_a_change_of_the_voters_waits_for_the_previous_one() {
        let old = configuration(3, 0);
        let joint = old.joint(&Members::numbered(2, 1).roles(), &BTreeMap::new());
        let raised = Configuration {
            level: FeatureLevel(7),
            ..joint.clone()
        };
        assert!(raised.may_succeed(&joint, &old));
        assert!(!joint.finished().may_succeed(&raised, &old));
        assert!(joint.finished().may_succeed(&raised, &joint));
        let observed = configuration(3, 2);
        assert!(observed.may_succeed(&old, &old));
        assert!(joint.may_succeed(&observed, &old));
    }

    #[test]
    fn a_server_is_listed_once_as_removed_until_it_votes_again() {
        let mut current = configuration(3, 0);
        // Server 3 leaves, returns as an observer, and leaves again.
        for (zxid, observers) in [(2, 0), (3, 1), (4, 0)] {
            current = configuration(2, observers).numbered(Zxid(zxid), &current);
            let removed = Vec::from_iter(current.removed.iter().map(|former| former.server));
            assert_eq!(removed, [ServerId(3)]);
        }
        let returned = configuration(3, 0).numbered(Zxid(5), &current);
        assert!(!returned.was_removed(ServerId(3)));
        for survivor in [1, 3] {
            let recovered = current.successor(Zxid(5), EnsembleId::new(3), replica(survivor, 1));
            assert_eq!(recovered.was_removed(ServerId(3)), survivor != 3);
        }
    }

    #[test]
    fn a_configuration_with_an_unknown_flag_or_a_side_without_voters_is_rejected() {
        // The flags follow three longs and an empty vector.
        const FLAGS_AT: usize = 3 * 8 + 4;
        let is_accepted = |configuration: &Configuration, extra_flags: u8| {
            let mut out = Writer::new();
            configuration.write(&mut out);
            let mut bytes = out.finish().to_vec();
            bytes[FLAGS_AT] |= extra_flags;
            Configuration::read(&mut Reader::new(&bytes)).is_ok()
        };
        let valid = configuration(3, 0);
        assert!(is_accepted(&valid, 0));
        assert!((4..8).all(|bit| !is_accepted(&valid, 1 << bit)));
        let observers = configuration(0, 2);
        assert!(!is_accepted(&observers, 0));
        let outgoing = Some(observers.members);
        assert!(!is_accepted(&Configuration { outgoing, ..valid }, 0));
    }

    #[test]
    fn a_configuration_round_trips_and_a_truncated_one_is_rejected() {
        let raised = Configuration {
            level: FeatureLevel(7),
            ..configuration(3, 1)
        };
        let old = raised.successor(Zxid(5), EnsembleId::new(3), replica(2, 8));
        let joint = old.joint(&Members::numbered(2, 1).roles(), &BTreeMap::new());
        assert_eq!(joint.level, raised.level);
        let deployment = Some(ProcessId::new(4));
        for configuration in [
            configuration(3, 1),
            Configuration {
                deployment,
                ..joint
            },
        ] {
            let mut out = Writer::new();
            configuration.write(&mut out);
            let bytes = out.finish();
            let read = |bytes| Configuration::read(&mut Reader::new(bytes));
            let level = Configuration::read_level(&mut Reader::new(&bytes));
            assert_eq!(level, Ok(configuration.level));
            assert_eq!(read(&bytes), Ok(configuration));
            assert!((0..bytes.len()).all(|len| read(&bytes[..len]).is_err()));
        }
    }

    proptest! {
        #[test]
        fn reached_returns_the_highest_value_that_a_majority_has_reached(held in prop::collection::vec(0_u32..20, 1..8)) {
            let counted = (0..20)
                .rev()
                .find(|v| held.iter().filter(|value| *value >= v).count() > held.len() / 2);
            let voters = configuration(held.len() as u16, 1);
            let reached = voters.quorum_value(|voter| held[usize::from(voter.server.0) - 1]);
            prop_assert_eq!(Some(reached), counted);
        }
    }
}
