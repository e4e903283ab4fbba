//! The server lines of `zoo.cfg`, and which addresses a server may use.
//!
//! Invariant: a server dials, relays or saves an address from the log only if its `zoo.cfg` is one
//! of its [`KnownFiles`]. A restored copy with another `zoo.cfg` therefore never contacts the
//! original ensemble.

use crate::base::{Addresses, ProcessId, ServerId};
use crate::members::{Configuration, Fingerprint, KnownFiles, Member, Members, Roles};

/// What `zoo.cfg` says about the membership.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ServerFile {
    me: ServerId,
    members: Members,
    /// [`KnownFiles::deployment`], if this file is known.
    deployment: Option<ProcessId>,
    /// See [`ServerFile::bind_to`].
    salt: u64,
    /// `reconfigEnabled`: if true, clients change the membership with `reconfig`. If false, the
    /// servers' `zoo.cfg` files determine it.
    pub reconfig_enabled: bool,
    /// `gamekeeper.bootstrap`: empty servers may create an ensemble.
    pub may_bootstrap: bool,
    /// `db.autocreate=false` without the file `initialize`: this server takes no part in creating an
    /// ensemble with an empty tree.
    pub needs_data: bool,
    /// `gamekeeper.takeover`: an ensemble is created only from the data of the ZooKeeper ensemble
    /// that it replaces.
    pub needs_imports: bool,
    /// True if a peer must prove its server id with a certificate. Otherwise a removed server could
    /// use any id, so nothing is gained by distrusting what it reports about itself.
    pub identifies_peers: bool,
}

impl ServerFile {
    /// The file of server `me`. A standalone server has no lines and no quorum port.
    pub fn new(me: ServerId, members: Members) -> ServerFile {
        ServerFile {
            me,
            deployment: None,
            salt: 0,
            members,
            reconfig_enabled: false,
            may_bootstrap: true,
            needs_data: false,
            needs_imports: false,
            identifies_peers: false,
        }
    }

    pub fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn deployment(&self) -> Option<ProcessId> {
        self.deployment
    }

    pub fn is_standalone(&self) -> bool {
        self.members.0.is_empty()
    }

    pub fn roles(&self) -> Roles {
        if self.is_standalone() {
            return [(self.me, false)].into_iter().collect();
        }
        self.members.roles()
    }

    pub fn lists_other_voters(&self) -> bool {
        self.roles().voters.iter().any(|voter| *voter != self.me)
    }

    /// Makes the fingerprint unique to this process if the file has only wildcard addresses. Such a
    /// file is the same in every deployment, so a matching fingerprint would not prove that the
    /// stored addresses belong to this one.
    pub(crate) fn bind_to(&mut self, process: ProcessId) {
        self.salt = process.to_wire() as u64;
    }

    pub(crate) fn fingerprint_of(&self, lines: &Members) -> Fingerprint {
        let mut fingerprint = lines.fingerprint();
        let is_generic = !lines.0.is_empty() && lines.0.values().all(Member::is_wildcard);
        if is_generic && self.reconfig_enabled {
            fingerprint.0 ^= self.salt;
        }
        fingerprint
    }

    /// Looks this file up in the server's durable record.
    pub fn look_up(&mut self, known: &KnownFiles) {
        if known.contains(self.fingerprint_of(&self.members)) {
            self.deployment = known.deployment;
        }
    }

    /// Records that this file belongs to the deployment of `current`. An edited file replaces the
    /// `known` ones.
    pub(crate) fn record(&self, known: &mut KnownFiles, current: &Configuration) {
        if self.deployment.is_some() {
            known.deployment = current.deployment;
            return;
        }
        // The first file of a new server may name its peers differently, as it may behind NAT.
        let is_edited = *known != KnownFiles::default();
        let own = |lines: &Members| lines.0.get(&self.me).map(Member::name);
        let would_move =
            own(&self.lines_of(current, true)).is_some_and(|name| Some(name) != own(&self.members));
        *known = KnownFiles {
            deployment: current.deployment,
            is_disputed: (is_edited || would_move) && !self.conflicts(current).is_empty(),
            ..KnownFiles::default()
        };
        known.fingerprints[0] = Some(self.fingerprint_of(&self.members));
    }

    /// The members for which this file and the log have different addresses, although only the log
    /// may decide. A wildcard host agrees with every host.
    pub(crate) fn conflicts(&self, configuration: &Configuration) -> Vec<ServerId> {
        let conflicts = configuration.members.iter().filter_map(|(id, member)| {
            let listed = self.members.0.get(id)?;
            let stored = member.line.as_ref()?;
            let is_moved = if listed.is_wildcard() || stored.is_wildcard() {
                member.is_requested && listed.port != stored.port
            } else {
                listed.name() != stored.name()
            };
            let is_new = |address| stored.client_addresses().all(|known| known != address);
            (is_moved || *id == self.me && listed.client_addresses().any(is_new)).then_some(*id)
        });
        if self.reconfig_enabled {
            conflicts.collect()
        } else {
            Vec::new()
        }
    }

    pub(crate) fn set_members(&mut self, members: Members) {
        self.members = members;
    }

    /// True if this server may use the addresses in the configuration.
    pub fn trusts(&self, configuration: &Configuration) -> bool {
        self.deployment.is_some() && self.deployment == configuration.deployment
    }

    /// True if this server's own line has a wildcard address.
    pub(crate) fn has_wildcard_line(&self) -> bool {
        let own = self.members.0.get(&self.me);
        own.is_some_and(Member::is_wildcard)
    }

    /// The addresses to dial for each server, this one included.
    pub fn addresses(&self, configuration: Option<&Configuration>) -> Addresses {
        self.collect_addresses(configuration, |_| true)
    }

    /// The addresses that may be relayed to peers.
    pub(crate) fn relayed_addresses(&self, configuration: Option<&Configuration>) -> Addresses {
        self.collect_addresses(configuration, |line| !line.is_wildcard())
    }

    fn collect_addresses(
        &self,
        configuration: Option<&Configuration>,
        is_wanted: impl Fn(&Member) -> bool,
    ) -> Addresses {
        let stored: Vec<_> = configuration
            .filter(|configuration| self.trusts(configuration))
            .into_iter()
            .flat_map(Configuration::sides)
            .flatten()
            .filter_map(|(id, member)| Some((id, member.line.as_ref()?)))
            .filter(|(_, line)| !line.is_wildcard())
            .collect();
        let listed = self.members.0.iter().filter(|(_, line)| is_wanted(line));
        let mut sources = [listed.collect(), stored];
        if self.reconfig_enabled {
            sources.reverse();
        }
        let mut all = Addresses::new();
        for (id, line) in sources.into_iter().flatten() {
            let addresses = all.entry(*id).or_default();
            let address = line.name().into();
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        all
    }

    /// The line of every member as this server sees it. A member whose address is unknown is left out.
    pub fn view(&self, configuration: &Configuration) -> Members {
        self.lines_of(configuration, self.trusts(configuration))
    }

    fn lines_of(&self, configuration: &Configuration, is_trusted: bool) -> Members {
        let lines = configuration.members.iter().filter_map(|(id, member)| {
            let listed = self.members.0.get(id);
            let stored = if is_trusted {
                member.line.as_ref()
            } else {
                None
            };
            let mut line = if self.reconfig_enabled && member.is_requested {
                stored.or(listed)?.clone()
            } else {
                listed.or(stored)?.clone()
            };
            if self.reconfig_enabled {
                line.inherit_client_addresses(stored);
            }
            line.observes = member.observes;
            if let Some(own) = listed
                && *id == self.me
            {
                // The address at which the peers reach this server may not be one that it can bind.
                if own.is_wildcard() {
                    line.host.clone_from(&own.host);
                }
                line.inherit_client_addresses(Some(own));
            }
            Some((*id, line))
        });
        Members(lines.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_with_only_a_wildcard_line_has_another_fingerprint_in_every_process() {
        let fingerprint = |line, process| {
            let members = Members::parse([line]).expect("it parses");
            let mut file = ServerFile::new(ServerId(1), members);
            file.reconfig_enabled = true;
            file.bind_to(ProcessId::new(process));
            file.fingerprint_of(&file.members)
        };
        let generic = "server.1=0.0.0.0:2888:3888";
        let named = "server.1=zk1:2888:3888";
        assert_ne!(fingerprint(generic, 1), fingerprint(generic, 2));
        assert_eq!(fingerprint(named, 1), fingerprint(named, 2));
    }
}
