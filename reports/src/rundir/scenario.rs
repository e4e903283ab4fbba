//! The sections of `scenario.toml` that are needed to interpret the other files.

use super::counted;
use serde::{Deserialize, Serialize};

/// The size of the cluster. Voters have server ids 1 to `voters`, followed by observers and spares.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cluster {
    /// The number of voters, from 1 to 9.
    pub voters: u16,
    /// The number of observers, from 0 to 9.
    pub observers: u16,
    /// Machines that are initially stopped and belong to no cluster; 0 to 9.
    #[serde(default)]
    pub spares: u16,
}

impl Cluster {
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
    /// Time allowed after the faults end for the cluster to commit and for all trees to converge.
    pub recovery_ms: u64,
    /// When the faults end, keep up to f voters down, so that a bare quorum has to recover alone.
    pub bare_quorum: bool,
}
