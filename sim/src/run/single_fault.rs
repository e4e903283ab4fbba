//! Measures a *single fault*: one that hits a settled ensemble and breaks no connection. If it is
//! short, it must disconnect no client, even on the server that it hits.

use super::healthy_quorum::ClusterHealth;
use gamekeeper_runner::plan::Fault;

#[derive(Debug)]
pub(super) struct SingleFault {
    start_ns: u64,
    /// The cluster's health before the fault, to which it returns when the fault ends.
    before: ClusterHealth,
    /// The longest time from the end of the fault until the ensemble has recovered.
    recovery_ns: u64,
    end_ns: Option<u64>,
}

impl SingleFault {
    /// Returns `None` if there is no fault, or one may break a connection. Faults that begin at the
    /// same instant count as one, such as the partitions of an outage of the whole network.
    pub fn begin(
        now_ns: u64,
        faults: &[Fault],
        before: &ClusterHealth,
        recovery_ns: u64,
    ) -> Option<SingleFault> {
        let lingers_us: u64 = faults.iter().map(lingers_us).sum::<Option<_>>()?;
        (!faults.is_empty()).then(|| SingleFault {
            start_ns: now_ns,
            before: before.clone(),
            recovery_ns: recovery_ns + 1000 * lingers_us,
            end_ns: None,
        })
    }

    pub fn observe(&mut self, now_ns: u64, health: &ClusterHealth) {
        let end_ns = self.end_ns.unwrap_or(now_ns);
        self.end_ns = (*health == self.before).then_some(end_ns);
    }

    /// How long the fault and the recovery had taken by `at_ns`. A server cannot know when a fault
    /// will end, so it must treat the beginning of a long fault like a short one.
    pub fn duration_ns(&self, at_ns: u64) -> u64 {
        let recovered_ns = self.end_ns.map_or(at_ns, |end| end + self.recovery_ns);
        at_ns.min(recovered_ns).saturating_sub(self.start_ns)
    }
}

/// How long an operation that began during a fault can outlast it, in µs. `None` if the fault may
/// break a connection or stop a process.
fn lingers_us(fault: &Fault) -> Option<u64> {
    match fault {
        Fault::LatencySpike { extra_us, .. } | Fault::SlowDisk { extra_us, .. } => Some(*extra_us),
        Fault::PartitionHalves { .. }
        | Fault::PartitionRing {}
        | Fault::PartitionBridge { .. }
        | Fault::Isolate { .. }
        | Fault::PartitionLink { .. }
        | Fault::PartitionClients { .. }
        | Fault::Clog { .. }
        | Fault::RefuseConnects { .. }
        | Fault::NameOutage { .. }
        | Fault::Pause { .. }
        | Fault::DiskFull { .. }
        | Fault::StuckDisk { .. }
        | Fault::WallJump { .. }
        | Fault::Drift { .. } => Some(0),
        _ => None,
    }
}
