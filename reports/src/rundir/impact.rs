//! What the faults of a run have cost its clients, whatever the verdict.

use super::{counted, seconds};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name in a verdict of an expectation that a scenario file states and that its run has missed.
pub const EXPECTATION: &str = "Expectation";

/// A time in which a client awaited a write or a connection, and no write of its workload was
/// committed and answered. Both ends are in nanoseconds since the start of the run.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WriteGap {
    pub from_ns: u64,
    pub until_ns: u64,
}

impl WriteGap {
    pub fn ns(self) -> u64 {
        self.until_ns.saturating_sub(self.from_ns)
    }
}

/// What the clients of one `[[workloads]]` entry have observed after the warm-up.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct WorkloadImpact {
    /// The entry's position in the scenario, from 0.
    pub index: usize,
    /// Its kind and its servers, such as `register at [1, 2]`.
    pub workload: String,
    /// The longest gap. `None` if the entry does not write.
    pub write_gap: Option<WriteGap>,
    /// When the expiry of each session was committed that its client had not given up.
    pub expiries_ns: Vec<u64>,
    /// The lost connections whose handshake had completed.
    pub disconnections: u64,
}

impl WorkloadImpact {
    /// The entry as a scenario's errors name it, with its description.
    pub fn name(&self) -> String {
        format!("workloads[{}] ({})", self.index, self.workload)
    }
}

/// The figures of all entries together.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ImpactTotals {
    /// The longest gap of any entry. `None` if no entry writes.
    pub write_gap_ns: Option<u64>,
    pub expired_sessions: u64,
    pub disconnections: u64,
}

impl fmt::Display for ImpactTotals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(ns) = self.write_gap_ns {
            write!(f, "longest write gap {}, ", seconds(ns))?;
        }
        let expired = counted(self.expired_sessions, "expired session");
        let disconnections = counted(self.disconnections, "disconnection");
        write!(f, "{expired}, {disconnections}")
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClientImpact {
    #[serde(flatten)]
    pub totals: ImpactTotals,
    /// The entries whose clients are recorded in the history.
    pub workloads: Vec<WorkloadImpact>,
}

impl ClientImpact {
    pub fn of(workloads: Vec<WorkloadImpact>) -> ClientImpact {
        let mut totals = ImpactTotals::default();
        for workload in &workloads {
            totals.write_gap_ns = totals
                .write_gap_ns
                .max(workload.write_gap.map(WriteGap::ns));
            totals.expired_sessions += workload.expiries_ns.len() as u64;
            totals.disconnections += workload.disconnections;
        }
        ClientImpact { totals, workloads }
    }

    /// The longest gap, and the entry that had it.
    pub fn longest_gap(&self) -> Option<(&WorkloadImpact, WriteGap)> {
        self.workloads
            .iter()
            .filter_map(|workload| Some((workload, workload.write_gap?)))
            .max_by_key(|(_, gap)| gap.ns())
    }
}
