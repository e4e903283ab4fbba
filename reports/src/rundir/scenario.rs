//! The sections of `scenario.toml` that are needed to interpret the other files.

use super::counted;
use serde::{Deserialize, Serialize};

/// The size of the cluster. Voters have server ids 1 to `voters`, followed by observers and spares.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "ClusterTable", into = "ClusterTable")]
pub struct Cluster {
    /// The number of voters, from 1 to 9, or more in a cluster without roles.
    pub voters: u16,
    /// The number of observers, from 0 to 9.
    pub observers: u16,
    /// Machines that are initially stopped and belong to no cluster; 0 to 9.
    pub spares: u16,
    /// False if the simulator does not know which servers vote. All of them then count as voters,
    /// and a scenario file has only the key `servers`.
    pub has_roles: bool,
}

/// A [`Cluster`] as a scenario file has it.
#[derive(Serialize, Deserialize)]
struct ClusterTable {
    servers: Option<u16>,
    voters: Option<u16>,
    observers: Option<u16>,
    spares: Option<u16>,
}

impl From<Cluster> for ClusterTable {
    fn from(cluster: Cluster) -> ClusterTable {
        ClusterTable {
            servers: (!cluster.has_roles).then_some(cluster.voters),
            voters: cluster.has_roles.then_some(cluster.voters),
            observers: cluster.has_roles.then_some(cluster.observers),
            spares: cluster.has_roles.then_some(cluster.spares),
        }
    }
}

impl TryFrom<ClusterTable> for Cluster {
    type Error = &'static str;

    fn try_from(table: ClusterTable) -> Result<Cluster, Self::Error> {
        match (table.servers, table.voters) {
            (Some(servers), None) => Ok(Cluster::without_roles(servers)),
            (None, Some(voters)) => Ok(Cluster {
                voters,
                observers: table.observers.unwrap_or(0),
                spares: table.spares.unwrap_or(0),
                has_roles: true,
            }),
            _ => Err("`cluster` needs either `servers` or `voters`"),
        }
    }
}

impl Cluster {
    /// The maximum size of a cluster without roles.
    pub const WITHOUT_ROLES_MAX: u16 = 50;

    /// Creates a cluster whose servers the simulator treats alike.
    pub fn without_roles(servers: u16) -> Cluster {
        Cluster {
            voters: servers,
            observers: 0,
            spares: 0,
            has_roles: false,
        }
    }

    /// Returns the number of machines, including spares.
    pub fn servers(&self) -> u16 {
        self.members().saturating_add(self.spares)
    }

    /// Returns the number of initial members.
    pub fn members(&self) -> u16 {
        self.voters.saturating_add(self.observers)
    }

    /// Describes the cluster at the start of a run: `3 servers`, or `3 voters, 1 observer`,
    /// followed by any spares.
    pub fn describe(&self) -> String {
        let mut text = match self.observers {
            0 => counted(self.voters, "server"),
            observers => {
                let voters = counted(self.voters, "voter");
                format!("{voters}, {}", counted(observers, "observer"))
            }
        };
        if self.spares > 0 {
            let spares = counted(self.spares, "spare server");
            text += &format!(" at the start, and {spares} that the operator may add");
        }
        text
    }

    /// Returns `f`, the number of voters that may fail while the others still form a quorum.
    pub fn tolerated(&self) -> u16 {
        self.voters.saturating_sub(1) / 2
    }
}

/// The phases of a run, in virtual time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Phases {
    /// Time without faults at the beginning.
    pub warmup_ms: u64,
    /// Time with faults. The times in a plan count from the start of this phase.
    pub faults_ms: u64,
    /// Time for the system to recover after the faults end.
    pub recovery_ms: u64,
    /// When the faults end, keep up to f voters down, so that a bare quorum has to recover alone.
    /// `None` for a cluster without roles, whose quorum is unknown.
    pub bare_quorum: Option<bool>,
}

impl Phases {
    /// True if some voters stay down when the faults end.
    pub fn has_bare_quorum(&self) -> bool {
        self.bare_quorum == Some(true)
    }
}
