//! A partition lasts until TCP has retransmitted what it dropped. Only this module accounts for that, so
//! no check has an allowance for the back-off.

use super::causes::{Cause, CauseKind};
use super::observation::{ClusterHealth, Retransmission, Route};
use gamekeeper_runner::nemesis::LinkFault;
use gamekeeper_runner::plan::Fault;

/// Counts a healed route as partitioned, and prolongs the causes that may have partitioned it.
pub(super) fn prolong_partition(
    pending: &Retransmission,
    machines: &mut ClusterHealth,
    causes: &mut [Cause],
) {
    for (&id, health) in machines {
        match pending.route {
            Route::Peers { from, to } if id == from => {
                health.links.insert((to, LinkFault::PartitionedTo));
            }
            Route::Peers { from, to } if id == to => {
                health.links.insert((from, LinkFault::PartitionedFrom));
            }
            Route::ClientOf(server) if id == server => health.reaches_clients = false,
            Route::Peers { .. } | Route::ClientOf(_) => {}
        }
    }
    for cause in causes {
        if pending.partitioned_ns <= cause.healed_ns && may_partition(cause, pending.route) {
            cause.end_ns = cause.end_ns.max(pending.due_ns);
        }
    }
}

fn may_partition(cause: &Cause, route: Route) -> bool {
    match (&cause.kind, route) {
        (CauseKind::Fault(Fault::LatencySpike { .. } | Fault::Clog { .. }), _) => false,
        (_, Route::ClientOf(server)) => cause.delays_clients_of(server),
        (CauseKind::Fault(Fault::Depose { .. }), Route::Peers { .. }) => true,
        (_, Route::Peers { .. }) => cause.is_partition(),
    }
}
