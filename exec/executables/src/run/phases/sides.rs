//! Tells which machines and operations can show whether a majority serves.

use crate::run::answers::Invocation;
use crate::run::conductor::Conductor;
use crate::run::faults::{Disruption, Outage};
use crate::run::supervisor::Member;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// The two sides of an outage.
pub(super) struct Sides {
    /// The servers of the outage, and the clients that are partitioned along with them.
    pub(super) minority: BTreeSet<Ipv4Addr>,
    /// All other servers, including those that do not vote.
    majority: BTreeSet<Ipv4Addr>,
    /// Those of them that vote.
    voters: BTreeSet<Ipv4Addr>,
    /// Names the servers of the outage.
    pub(super) label: String,
}

impl Sides {
    pub(super) fn new(conductor: &Conductor, outage: &Outage) -> Sides {
        let is_out = |it: &Member| it.is_server() && outage.servers.contains(&it.server_id());
        let majority = Vec::from_iter(conductor.supervisor.servers().filter(|it| !is_out(it)));
        let current = Vec::from_iter(conductor.faults.disruptions().since(conductor.now_ns()));
        let is_partitioned = |member: &Member| {
            majority
                .iter()
                .all(|it| current.contains(&Disruption::Partition(member.index, it.index)))
        };
        let members = conductor.members().iter();
        let labels = members
            .clone()
            .filter(|it| is_out(it))
            .map(|it| it.machine.label());
        let minority = members.filter(|it| is_out(it) || is_partitioned(it));
        let voters = majority
            .iter()
            .filter(|it| conductor.spec.voters.contains(&it.server_id()));
        Sides {
            voters: voters.map(|it| it.machine.ip).collect(),
            minority: minority.map(|it| it.machine.ip).collect(),
            majority: majority.iter().map(|it| it.machine.ip).collect(),
            label: Vec::from_iter(labels).join(" and "),
        }
    }

    /// The servers through which a caller can reach the majority. A caller that addresses the minority
    /// uses no proxy, so its traffic with a server that does not vote is unrelated.
    fn entry_points(&self, addresses_minority: bool) -> &BTreeSet<Ipv4Addr> {
        if addresses_minority {
            &self.voters
        } else {
            &self.majority
        }
    }

    /// True if an operation has sent a request to the majority.
    pub(super) fn has_asked_majority(&self, call: &Invocation) -> bool {
        let addresses_minority = !call.addressed.is_disjoint(&self.minority);
        !call
            .addressed
            .is_disjoint(self.entry_points(addresses_minority))
    }

    /// True if a machine belongs to the majority, or has addressed it last or after `since_ns`.
    pub(super) fn waits_for_majority(&self, member: &Member, since_ns: u64) -> bool {
        let ip = member.machine.ip;
        let addressed_ns = &member.machine.diagnostics().connections.addressed_ns;
        let latest_ns = |side: &BTreeSet<Ipv4Addr>| {
            side.iter()
                .filter_map(|it| addressed_ns.get(it))
                .max()
                .copied()
        };
        let minority_ns = latest_ns(&self.minority);
        let majority_ns = latest_ns(self.entry_points(minority_ns.is_some()));
        self.majority.contains(&ip)
            || !self.minority.contains(&ip) && majority_ns > minority_ns.min(Some(since_ns))
    }
}
