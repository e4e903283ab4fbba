//! The sections of `scenario.toml` that say how to read the other files.

use serde::{Deserialize, Serialize};

/// Voters are servers 1 to `voters`; observers have the ids after them, and spares the last ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Cluster {
    /// 1 to 9.
    pub voters: u16,
    /// 0 to 9.
    pub observers: u16,
    /// Machines that are stopped at first and belong to no ensemble; 0 to 9.
    #[serde(default)]
    pub spares: u16,
}

impl Cluster {
    /// All machines, including spares.
    pub fn servers(&self) -> u16 {
        self.members().saturating_add(self.spares)
    }

    /// The initial members.
    pub fn members(&self) -> u16 {
        self.voters.saturating_add(self.observers)
    }

    /// `f`: how many voters may fail while the others form a quorum.
    pub fn tolerated(&self) -> u16 {
        self.voters.saturating_sub(1) / 2
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Timing {
    /// `tickTime`.
    pub tick_ms: u64,
    /// `initLimit`, ticks.
    pub init_limit: u64,
    /// `syncLimit`, ticks.
    pub sync_limit: u64,
    /// What clients ask for.
    pub session_timeout_ms: u64,
    /// How long a candidate with a quorum of votes waits for a better vote.
    pub finalize_wait_ms: u64,
    /// First wait between notifications.
    pub notify_wait_ms_min: u64,
    /// Longest wait between notifications.
    pub notify_wait_ms_max: u64,
    /// How long after a server halted itself it is started again.
    pub restart_ms: u64,
    /// Longest time that a server computes while it reads its data at the start. It answers nobody then.
    #[serde(default)]
    pub recovery_ms_max: u64,
}

/// The phases of a run, in virtual time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Phases {
    /// Time without faults at the beginning.
    pub warmup_ms: u64,
    /// Time with faults. The times in a plan count from the start of this phase.
    pub chaos_ms: u64,
    /// How long the cluster may take after the faults end until it commits and all trees are equal.
    pub converge_ms_max: u64,
    /// When the faults end, start only f + 1 voters again and leave the others down.
    pub heal_core_only: bool,
}
