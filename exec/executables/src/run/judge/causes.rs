//! The recent faults that may have caused an exit. The kernels and the injector have recorded them,
//! and no output of a process counts.

use crate::run::faults::{Disruption, Faults};
use crate::run::supervisor::Member;
use crate::spec::machine::Role;
use gamekeeper_io::time::NS_PER_S;

/// For this long, a fault can excuse an exit.
const RECENT_NS: u64 = 10 * NS_PER_S;

/// The state of a run when a process exits.
#[derive(Clone, Copy)]
pub struct Circumstances<'a> {
    pub members: &'a [Member],
    pub faults: &'a Faults,
}

impl Circumstances<'_> {
    /// True if a process on the machine has recently received an injected disk error.
    pub fn has_disk_error(self, member: &Member) -> bool {
        let fault_ns = member.machine.diagnostics().disk_fault_ns;
        fault_ns.is_some_and(|at_ns| self.is_recent(member, at_ns))
    }

    /// True if a connection of the server has recently failed, or a fault has made one unresponsive.
    pub(super) fn has_connection_failure(self, server: &Member) -> bool {
        let connections = &server.machine.diagnostics().connections;
        let ends_ns = self.members.iter().filter_map(|peer| {
            let start = connections.closed_by.get(&peer.machine.ip)?;
            connections
                .ends_ns
                .get(&peer.machine.ip)
                .filter(|_| has_stopped(peer, *start))
        });
        let latest_ns = ends_ns.flatten().chain(&connections.failures_ns).max();
        latest_ns.is_some_and(|at_ns| self.is_recent(server, *at_ns)) || self.is_disrupted(server)
    }

    fn is_recent(self, member: &Member, at_ns: u64) -> bool {
        let disruptions = self.faults.disruptions();
        disruptions.unstalled_ns(member.index, at_ns, member.now_ns()) <= RECENT_NS
    }

    fn is_disrupted(self, server: &Member) -> bool {
        let own = server.index;
        let disruptions = self.faults.disruptions();
        let since_ns = server.now_ns().saturating_sub(RECENT_NS);
        let mut recent = Vec::from_iter(disruptions.since(since_ns.max(server.launched_ns)));
        // A peer that was restarted before this server may still be recovering.
        let is_downtime = |it: &Disruption| matches!(it, Disruption::Downtime(_));
        recent.extend(disruptions.since(since_ns).filter(is_downtime));
        let is_own_or_peer = |index: usize| {
            index == own || self.members[index].is_server() && self.has_peer(own, index)
        };
        // Isolating one machine partitions it from all others, but concerns only its peers.
        let is_isolated = self
            .members
            .iter()
            .filter(|it| it.is_server() && it.index != own)
            .all(|it| {
                recent.contains(&Disruption::Partition(own, it.index))
                    || recent.contains(&Disruption::Partition(it.index, own))
            });
        let matters = |near: usize, far: usize| {
            near == own && is_isolated || is_own_or_peer(near) && self.has_peer(near, far)
        };
        recent.iter().any(|disruption| match *disruption {
            Disruption::Partition(from, to) => matters(from, to) || matters(to, from),
            Disruption::Pause(index) => index == own || self.has_peer(own, index),
            Disruption::Disconnection(index) => is_own_or_peer(index),
            Disruption::Downtime(index) => index != own && self.has_peer(own, index),
            Disruption::StuckDisk(_) => false,
        })
    }

    fn has_peer(self, index: usize, other: usize) -> bool {
        let connections = &self.members[index].machine.diagnostics().connections;
        connections.peers.contains(&self.members[other].machine.ip)
    }
}

/// Whether the command with this start count has stopped, other than by finishing its work.
fn has_stopped(peer: &Member, start: u64) -> bool {
    let machine = &peer.machine;
    match peer.spec.role {
        Role::Server => {
            peer.has_ended
                || peer.is_terminating()
                || machine.is_stopping()
                || machine.starts() != start
        }
        Role::Client => machine.is_stopping() && !peer.has_ended,
        Role::Check | Role::Setup | Role::Operator => false,
    }
}
