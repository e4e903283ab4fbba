//! The status that servers exchange on election links.
//!
//! In ZooKeeper: `FastLeaderElection.Notification`.

use crate::base::identity::Identity;
use crate::base::{
    Addresses, EnsembleId, Epoch, FeatureLevel, Incarnation, ProcessId, ReplicaId, ServerId, Zxid,
};
use crate::jute::{JuteError, Reader, Writer};
use crate::members::Members;
use std::collections::BTreeMap;
use std::fmt;

/// How recent a log is. Positions are compared by current epoch, then by last zxid (ZOOKEEPER-1419).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Position {
    pub current: Epoch,
    pub last: Zxid,
}

/// Checksums of the imported state as of selected zxids in the old ensemble's history.
pub type Checksums = BTreeMap<Zxid, u64>;

/// Where imported data comes from.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origin {
    /// The position that the data had in its old ensemble.
    pub position: Position,
    /// True if the data comes from `gamekeeper import`, so it may be a copy of another voter's.
    /// False if a takeover has read this server's own files.
    pub is_manual: bool,
    /// Empty unless the data comes from the directories of Apache ZooKeeper.
    pub checksums: Checksums,
}

/// A server's part in the election. In ZooKeeper: `QuorumPeer.ServerState`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerState {
    /// The server is waiting for its disk or for a peer with data, is backing off, or is retired or
    /// claimed.
    Unavailable,
    /// The server has not received a leader's epoch yet. A server that votes for itself is a
    /// candidate.
    Looking {
        position: Position,
        vote: Option<ReplicaId>,
    },
    Following {
        leader: ServerId,
    },
    /// The server still follows, but suspects that its leader has failed. In Raft: a pre-vote.
    Suspecting {
        leader: ServerId,
    },
    /// The server has won an election, but its epoch is not established yet.
    Elected {
        position: Position,
    },
    Leading {
        epoch: Epoch,
    },
    /// The server keeps its established epoch, but no synchronised quorum has responded for a
    /// leader timeout.
    LostQuorum {
        epoch: Epoch,
    },
}

impl PeerState {
    /// True for the winner of an election, whether or not its epoch is established.
    pub fn is_leader(self) -> bool {
        matches!(self, PeerState::Elected { .. }) || self.established_epoch().is_some()
    }

    /// The epoch of an established leader, with or without a quorum.
    pub fn established_epoch(self) -> Option<Epoch> {
        match self {
            PeerState::Leading { epoch } | PeerState::LostQuorum { epoch } => Some(epoch),
            PeerState::Unavailable
            | PeerState::Looking { .. }
            | PeerState::Following { .. }
            | PeerState::Suspecting { .. }
            | PeerState::Elected { .. } => None,
        }
    }

    /// The epoch that the sender claims to have reached.
    pub fn epoch(self) -> Epoch {
        match self {
            PeerState::Looking { position, .. } | PeerState::Elected { position } => {
                position.current
            }
            PeerState::Leading { epoch } | PeerState::LostQuorum { epoch } => epoch,
            PeerState::Unavailable | PeerState::Following { .. } | PeerState::Suspecting { .. } => {
                Epoch::ZERO
            }
        }
    }
}

/// Everything that a server reports to its peers about itself. Each status replaces the previous
/// one.
#[derive(Clone, PartialEq, Eq)]
pub struct Status {
    pub process: ProcessId,
    /// Orders the statuses of one process, which travel on several links.
    pub sequence: u64,
    /// The sender. Its incarnation is durable unless the state is [`PeerState::Unavailable`].
    pub replica: ReplicaId,
    /// `None` while the sender is empty.
    pub ensemble: Option<EnsembleId>,
    /// The ensembles that the sender's ensemble has replaced.
    pub retired: Vec<EnsembleId>,
    /// The origin of the sender's imported data, while the sender is empty.
    pub origin: Option<Origin>,
    pub state: PeerState,
    /// The zxid of the last configuration in the sender's log, or zero.
    pub configuration: Zxid,
    /// The feature level of that configuration.
    pub level: FeatureLevel,
    /// The highest level that the sender's release supports.
    pub level_max: FeatureLevel,
    /// The members of that configuration. If the sender is empty, it has no configuration, and this
    /// field holds the peers that have reported the sender as a member of their ensemble.
    pub members: Vec<ServerId>,
    /// The members that vote.
    pub voters: Vec<ServerId>,
    /// The `server.N` lines of the sender's `zoo.cfg`.
    pub file: Members,
    /// The deployment to which the sender's `zoo.cfg` is known to belong.
    pub deployment: Option<ProcessId>,
    /// The addresses that the sender may relay, its own included.
    pub addresses: Addresses,
    /// The processes whose links the sender has accepted although they have no address in common
    /// with the sender.
    pub recognised: Vec<ProcessId>,
    /// The removed servers that the sender excludes.
    pub excluded: Vec<ServerId>,
    /// True once the sender's process has served as a member.
    pub has_served: bool,
}

/// Shows the fields that decide an election.
impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Status")
            .field("process", &self.process)
            .field("replica", &self.replica)
            .field("ensemble", &self.ensemble)
            .field("state", &self.state)
            .field("members", &self.members)
            .finish_non_exhaustive()
    }
}

impl Status {
    /// True if the sender and a server of `ensemble` both have data, but belong to different
    /// ensembles.
    pub fn is_outside_of(&self, ensemble: Option<EnsembleId>) -> bool {
        self.ensemble
            .zip(ensemble)
            .is_some_and(|(theirs, ours)| theirs != ours)
    }

    pub(crate) fn identity(&self) -> Identity {
        Identity {
            process: self.process,
            incarnation: self.replica.incarnation,
            ensemble: self.ensemble,
            deployment: self.deployment,
            has_other_voters: self
                .voters
                .iter()
                .any(|voter| *voter != self.replica.server),
        }
    }

    /// The replica that the sender votes for.
    pub fn vote(&self) -> Option<ReplicaId> {
        match self.state {
            PeerState::Looking { vote, .. } => vote,
            PeerState::Unavailable
            | PeerState::Following { .. }
            | PeerState::Suspecting { .. }
            | PeerState::Elected { .. }
            | PeerState::Leading { .. }
            | PeerState::LostQuorum { .. } => None,
        }
    }

    pub(crate) fn write(&self, out: &mut Writer) {
        out.long(self.process.to_wire());
        out.long(self.sequence as i64);
        write_replica(self.replica, out);
        out.long(self.ensemble.map_or(0, EnsembleId::to_wire));
        out.vector(&self.retired, |out, id| out.long(id.to_wire()));
        write_origin(self.origin.as_ref(), out);
        write_state(self.state, out);
        self.level.write(out);
        self.level_max.write(out);
        out.vector(&self.members, |out, id| out.int(id.0.into()));
        out.vector(&self.voters, |out, id| out.int(id.0.into()));
        self.file.write(out);
        out.long(self.deployment.map_or(0, ProcessId::to_wire));
        out.count(self.addresses.len());
        for (id, addresses) in &self.addresses {
            out.int(id.0.into());
            out.strings(addresses);
        }
        out.vector(&self.recognised, |out, id| out.long(id.to_wire()));
        out.long(self.configuration.to_wire());
        out.vector(&self.excluded, |out, id| out.int(id.0.into()));
        out.bool(self.has_served);
    }

    pub(crate) fn read(from: &mut Reader<'_>) -> Result<Status, JuteError> {
        Ok(Status {
            process: read_id(from, ProcessId::from_wire)?,
            sequence: from.long()? as u64,
            replica: read_replica(from)?,
            ensemble: EnsembleId::from_wire(from.long()?),
            retired: read_list(from, |from| read_id(from, EnsembleId::from_wire))?,
            origin: read_origin(from)?,
            state: read_state(from)?,
            level: FeatureLevel::read(from)?,
            level_max: FeatureLevel::read(from)?,
            members: read_list(from, ServerId::read)?,
            voters: read_list(from, ServerId::read)?,
            file: Members::read(from)?,
            deployment: ProcessId::from_wire(from.long()?),
            addresses: read_list(from, |from| {
                Ok((ServerId::read(from)?, from.strings()?.unwrap_or_default()))
            })?,
            recognised: read_list(from, |from| read_id(from, ProcessId::from_wire))?,
            configuration: Zxid::from_wire(from.long()?),
            excluded: read_list(from, ServerId::read)?,
            has_served: from.bool()?,
        })
    }
}

fn read_list<T, C: FromIterator<T>>(
    from: &mut Reader<'_>,
    read: impl FnMut(&mut Reader<'_>) -> Result<T, JuteError>,
) -> Result<C, JuteError> {
    Ok(from.vector(read)?.into_iter().flatten().collect())
}

fn read_id<T>(from: &mut Reader<'_>, from_wire: fn(i64) -> Option<T>) -> Result<T, JuteError> {
    from_wire(from.long()?).ok_or(JuteError::BadValue(0, "id"))
}

fn write_replica(replica: ReplicaId, out: &mut Writer) {
    out.int(replica.server.0.into());
    out.long(replica.incarnation.to_wire());
}

fn read_replica(from: &mut Reader<'_>) -> Result<ReplicaId, JuteError> {
    Ok(ReplicaId {
        server: ServerId::read(from)?,
        incarnation: read_id(from, Incarnation::from_wire)?,
    })
}

fn write_position(position: Position, out: &mut Writer) {
    out.int(position.current.0 as i32);
    out.long(position.last.to_wire());
}

fn read_position(from: &mut Reader<'_>) -> Result<Position, JuteError> {
    Ok(Position {
        current: Epoch(from.int()? as u32),
        last: Zxid::from_wire(from.long()?),
    })
}

fn write_origin(origin: Option<&Origin>, out: &mut Writer) {
    let Some(origin) = origin else {
        return out.byte(0);
    };
    let has_checksums = !origin.checksums.is_empty();
    out.byte(1 + u8::from(origin.is_manual) + 2 * u8::from(has_checksums));
    write_position(origin.position, out);
    if has_checksums {
        out.count(origin.checksums.len());
        for (zxid, checksum) in &origin.checksums {
            out.long(zxid.to_wire());
            out.long(*checksum as i64);
        }
    }
}

fn read_origin(from: &mut Reader<'_>) -> Result<Option<Origin>, JuteError> {
    let flags = match from.byte()? {
        0 => return Ok(None),
        kind @ 1..=4 => kind - 1,
        other => return Err(JuteError::BadValue(other.into(), "kind of origin")),
    };
    let is_manual = flags & 1 != 0;
    let has_checksums = flags & 2 != 0;
    let position = read_position(from)?;
    let checksums = if has_checksums {
        read_list(from, |from| {
            Ok((Zxid::from_wire(from.long()?), from.long()? as u64))
        })?
    } else {
        Checksums::new()
    };
    Ok(Some(Origin {
        position,
        is_manual,
        checksums,
    }))
}

fn write_state(state: PeerState, out: &mut Writer) {
    match state {
        PeerState::Unavailable => out.byte(0),
        PeerState::Looking { position, vote } => {
            out.byte(1);
            write_position(position, out);
            out.bool(vote.is_some());
            if let Some(vote) = vote {
                write_replica(vote, out);
            }
        }
        PeerState::Following { leader } => {
            out.byte(2);
            out.int(leader.0.into());
        }
        PeerState::Elected { position } => {
            out.byte(3);
            write_position(position, out);
        }
        PeerState::Leading { epoch } => {
            out.byte(4);
            out.int(epoch.0 as i32);
        }
        PeerState::Suspecting { leader } => {
            out.byte(5);
            out.int(leader.0.into());
        }
        PeerState::LostQuorum { epoch } => {
            out.byte(6);
            out.int(epoch.0 as i32);
        }
    }
}

fn read_state(from: &mut Reader<'_>) -> Result<PeerState, JuteError> {
    Ok(match from.byte()? {
        0 => PeerState::Unavailable,
        1 => PeerState::Looking {
            position: read_position(from)?,
            vote: from.bool()?.then(|| read_replica(from)).transpose()?,
        },
        2 => PeerState::Following {
            leader: ServerId::read(from)?,
        },
        3 => PeerState::Elected {
            position: read_position(from)?,
        },
        4 => PeerState::Leading {
            epoch: Epoch(from.int()? as u32),
        },
        5 => PeerState::Suspecting {
            leader: ServerId::read(from)?,
        },
        6 => PeerState::LostQuorum {
            epoch: Epoch(from.int()? as u32),
        },
        other => return Err(JuteError::BadValue(other.into(), "peer state")),
    })
}
