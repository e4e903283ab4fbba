//! Tells which machines and operations can show whether a majority serves.

use crate::run::answers::Invocation;
use crate::run::conductor::Conductor;
use crate::run::faults::{Disruption, Outage};
use crate::run::supervisor::Member;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// The two sides of an outage.
pub(super) struct Sides {
    /// The servers of the outage, and the clients that are paused, or partitioned along with them.
    pub(super) minority: BTreeSet<Ipv4Addr>,
    /// All other servers, including those that do not vote.
    majority: BTreeSet<Ipv4Addr>,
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
        let was_paused = |member: &Member| {
            let mut recent = conductor.faults.disruptions().since(outage.during_ns.start);
            !member.is_server() && recent.any(|it| it == Disruption::Pause(member.index))
        };
        let members = conductor.members().iter();
        let labels = members
            .clone()
            .filter(|it| is_out(it))
            .map(|it| it.machine.label());
        let minority = members.filter(|it| is_out(it) || is_partitioned(it) || was_paused(it));
        Sides {
            minority: minority.map(|it| it.machine.ip).collect(),
            majority: majority.iter().map(|it| it.machine.ip).collect(),
            label: Vec::from_iter(labels).join(" and "),
        }
    }

    /// True if an operation has sent a request to the majority.
    pub(super) fn has_asked_majority(&self, call: &Invocation) -> bool {
        !call.addressed.is_disjoint(&self.majority)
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
        self.majority.contains(&ip)
            || !self.minority.contains(&ip)
                && latest_ns(&self.majority) > latest_ns(&self.minority).min(Some(since_ns))
    }
}
