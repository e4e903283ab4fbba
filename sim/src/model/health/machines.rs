//! Which machines and links work, at the latest tick and at the one before it.

use crate::model::observation::{ClusterHealth, Tick};
use crate::model::servers::Servers;
use crate::setup::config;
use crate::setup::deployment::Deployment;
use crate::setup::exemption::{Exemption, Exemptions};
use gamekeeper_core::base::ServerId;
use gamekeeper_runner::nemesis::LinkFault;

#[derive(Default)]
pub struct Machines {
    pub now: ClusterHealth,
    pub before: ClusterHealth,
}

impl Machines {
    pub fn are_linked(&self, a: ServerId, b: ServerId) -> bool {
        self.link_faults(a, b).next().is_none()
    }

    pub fn link_faults(&self, a: ServerId, b: ServerId) -> impl Iterator<Item = LinkFault> {
        self.now[&a.0]
            .links
            .iter()
            .filter_map(move |(other, fault)| (*other == b.0).then_some(*fault))
    }

    /// Begins a tick with the effects of the nemesis's faults, and returns them.
    pub(in crate::model) fn advance(&mut self, tick: &Tick) -> &mut ClusterHealth {
        self.before = std::mem::replace(&mut self.now, tick.machines.clone());
        &mut self.now
    }

    /// Adds what the nemesis cannot know to the effects of its faults.
    pub(super) fn tick(
        &mut self,
        tick: &Tick,
        servers: &Servers,
        deployment: &Deployment,
        exemptions: &mut Exemptions,
    ) {
        if tick.has_name_outage {
            self.add_unresolved(servers, deployment, exemptions);
        }
        for (server, name) in &tick.lagging_names {
            let named = deployment.hosts.iter().find(|(_, host)| *host == name);
            if let Some((other, _)) = named.filter(|(other, _)| *other != server) {
                exemptions.grant(Exemption::NameOutage);
                for (from, to) in [(server, other), (other, server)] {
                    let health = self
                        .now
                        .get_mut(&from.0)
                        .expect("every server has a machine");
                    health.links.insert((to.0, LinkFault::Unresolved));
                }
            }
        }
        for (id, health) in &mut self.now {
            let is_too_old = deployment.releases.is_too_old(ServerId(*id));
            let is_exiting = servers[ServerId(*id)].process.is_exiting;
            health.works = health.works
                && !exemptions.grant_if(is_too_old, Exemption::ReleaseTooOld)
                && !exemptions.grant_if(is_exiting, Exemption::Exiting);
            health.is_refusing &= !is_too_old && !is_exiting;
        }
    }

    /// Marks the links that a name resolution outage affects. During such an outage, a process can dial
    /// only the peers that it has reached before.
    fn add_unresolved(
        &mut self,
        servers: &Servers,
        deployment: &Deployment,
        exemptions: &mut Exemptions,
    ) {
        let knows = |a: u16, b: u16| {
            let host = &deployment.hosts[&ServerId(b)];
            let name = format!("{host}:{}", config::PEER_PORT);
            servers[ServerId(a)]
                .process
                .links
                .reached
                .contains(name.as_str())
        };
        let ids: Vec<u16> = self.now.keys().copied().collect();
        for (id, health) in &mut self.now {
            let unresolved = ids
                .iter()
                .filter(|other| *other != id)
                .filter(|other| !knows(*id, **other) || !knows(**other, *id));
            for other in unresolved {
                exemptions.grant(Exemption::NameOutage);
                health.links.insert((*other, LinkFault::Unresolved));
            }
        }
    }
}
