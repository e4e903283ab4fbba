//! What the operator controls: the servers' configuration files, their host names, and the desired
//! membership.

use super::exemption::Exemption;
use super::releases::Releases;
use crate::scenario::{HealthProbe, Operator};
use gamekeeper_core::base::ServerId;
use gamekeeper_core::members::{Member, Members};
use gamekeeper_reports::rundir::Cluster;
use std::collections::{BTreeMap, BTreeSet};

/// The host in a server's own line, with `operator.wildcard`.
pub const WILDCARD_HOST: &str = "0.0.0.0";

/// Server ids with their roles.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Roster {
    pub voters: BTreeSet<ServerId>,
    pub observers: BTreeSet<ServerId>,
}

impl Roster {
    pub fn members(&self) -> impl Iterator<Item = ServerId> {
        self.voters.union(&self.observers).copied()
    }

    pub fn voter_ids(&self) -> Vec<u16> {
        self.voters.iter().map(|id| id.0).collect()
    }

    pub fn contains(&self, server: ServerId) -> bool {
        self.voters.contains(&server) || self.observers.contains(&server)
    }
}

/// A `server.N` line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Line {
    pub host: String,
    pub observes: bool,
}

/// The `zoo.cfg` of a server. A process reads it when it starts.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ServerFile {
    pub lines: BTreeMap<ServerId, Line>,
    pub reconfig_enabled: bool,
    pub standalone_enabled: bool,
    /// The server listens on a client port that the workload does not know, because it may serve
    /// another tree.
    pub is_hidden: bool,
}

impl ServerFile {
    pub fn voters(&self) -> impl Iterator<Item = ServerId> {
        self.lines
            .iter()
            .filter(|(_, line)| !line.observes)
            .map(|(id, _)| *id)
    }

    /// True if both files list the same voters and observers, at any addresses.
    pub fn has_same_roles(&self, other: &ServerFile) -> bool {
        self.lines.keys().eq(other.lines.keys()) && self.voters().eq(other.voters())
    }
}

/// One step of a rollout: a server gets an empty disk, and must then pass a probe.
#[derive(Clone, Copy, Debug)]
pub struct Replacement {
    pub server: ServerId,
    pub probe: HealthProbe,
}

#[derive(Clone, Debug, Default)]
pub struct Deployment {
    pub settings: Operator,
    /// The membership that the operator has asked for.
    pub desired: Roster,
    /// The current host name of each machine.
    pub hosts: BTreeMap<ServerId, String>,
    pub files: BTreeMap<ServerId, ServerFile>,
    /// Voters that the operator keeps stopped until a reconfiguration is committed.
    pub absent: BTreeSet<ServerId>,
    /// A server whose new host name is still missing from some files.
    pub moving: Option<ServerId>,
    /// The machine that runs `gamekeeper recover` instead of the server at its next start.
    pub recovering: Option<ServerId>,
    /// The replacement for which a rollout waits.
    pub replacement: Option<Replacement>,
    pub releases: Releases,
}

impl Deployment {
    pub fn new(cluster: Cluster, settings: Operator) -> Deployment {
        let desired = Roster {
            voters: (1..=cluster.voters).map(ServerId).collect(),
            observers: (cluster.voters + 1..=cluster.members())
                .map(ServerId)
                .collect(),
        };
        Deployment {
            releases: Releases::new(settings.previous_release.iter().copied().map(ServerId)),
            ..Deployment::named("zk", cluster.servers(), desired, settings)
        }
    }

    /// A deployment whose host names start with `prefix`, and whose files list `desired`.
    pub fn named(prefix: &str, machines: u16, desired: Roster, settings: Operator) -> Deployment {
        let mut deployment = Deployment {
            settings,
            desired,
            hosts: (1..=machines)
                .map(|id| (ServerId(id), format!("{prefix}{id}")))
                .collect(),
            ..Deployment::default()
        };
        for server in (1..=machines).map(ServerId) {
            deployment.update_file(server);
        }
        deployment
    }

    /// A file for `server` that lists the desired members, and always the server itself.
    pub fn current_file(&self, server: ServerId) -> ServerFile {
        let line = |id: ServerId| {
            let is_wildcard = id == server && self.settings.wildcard;
            let host = if is_wildcard {
                WILDCARD_HOST.into()
            } else {
                self.hosts[&id].clone()
            };
            let observes = !self.desired.voters.contains(&id);
            (id, Line { host, observes })
        };
        ServerFile {
            lines: self.desired.members().chain([server]).map(line).collect(),
            reconfig_enabled: self.settings.reconfig_enabled,
            standalone_enabled: self.settings.standalone_enabled,
            is_hidden: false,
        }
    }

    pub fn update_file(&mut self, server: ServerId) {
        self.files.insert(server, self.current_file(server));
    }

    /// Rewrites a server's file after a `reconfig`, if the file is writable.
    pub fn rewrite_file(&mut self, server: ServerId, members: &Members) {
        if self.settings.files_writable {
            let line = |member: &Member| Line {
                host: member.host.clone(),
                observes: member.observes,
            };
            let lines = members.0.iter().map(|(id, member)| (*id, line(member)));
            let file = self
                .files
                .get_mut(&server)
                .expect("every machine has a file");
            file.lines = lines.collect();
            // The server adds `standaloneEnabled=false` to a file with one line.
            file.standalone_enabled &= file.lines.len() != 1;
        }
    }

    /// Records that a server has an empty disk. If its file lists no other current voter, the file
    /// is updated too, because empty servers that know only each other may bootstrap an ensemble,
    /// which is a documented limitation.
    pub fn disk_replaced(&mut self, server: ServerId) -> Option<Exemption> {
        let file = &self.files[&server];
        let is_peer = |id| id != server && self.desired.voters.contains(&id);
        if !file.is_hidden && !file.voters().any(is_peer) {
            self.update_file(server);
            return Some(Exemption::StaleFileUpdated);
        }
        None
    }
}
